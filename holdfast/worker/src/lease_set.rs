//! The leases that this worker holds.
//!
//! The worker keeps a lease from the moment it arrives until the coordinator has accepted or refused its result. A
//! lease is in one of three phases:
//!
//! - *Running*: the lease occupies a slot. Every lease call and heartbeat lists its token, so that the coordinator
//!   renews the lease and does not deliver the task again.
//! - *Reporting*: the task has ended, and its result is on its way. The token is still listed (lease calls have a
//!   separate field for it), but the lease occupies no slot.
//! - *Taken back*: the token is no longer listed, but the lease occupies its slot until the task's processes are gone.

use std::collections::BTreeMap;
use tokio_util::sync::CancellationToken;

/// The leases, by fencing token.
#[derive(Debug)]
pub struct LeaseSet {
    slots: usize,
    leases: BTreeMap<u64, Lease>,
}

#[derive(Debug)]
struct Lease {
    task_id: String,
    /// True once the task has ended and its result is on its way.
    reporting: bool,
    taken_back: CancellationToken,
}

/// What to do with a delivered lease.
#[derive(Debug)]
pub enum Admission {
    /// Run the task. The cancellation token fires when the lease is taken back.
    Run(CancellationToken),
    /// The worker already has this lease.
    Known,
    /// The worker has no free slot, so it can't run the task.
    Full,
}

impl LeaseSet {
    /// No leases, for a worker with `slots`.
    pub fn new(slots: usize) -> Self {
        LeaseSet { slots, leases: BTreeMap::new() }
    }

    /// Adds a delivered lease, and cancels any older lease of the same task.
    ///
    /// The lease is refused if every slot has a running lease. Leases that were taken back don't count toward that
    /// limit, because their processes end within seconds. They do count toward a second limit, of twice the slots.
    pub fn admit(&mut self, token: u64, task_id: &str) -> Admission {
        if self.leases.contains_key(&token) {
            return Admission::Known;
        }
        for older in self.leases.values().filter(|lease| lease.task_id == task_id) {
            older.taken_back.cancel();
        }

        if self.running_tokens().len() >= self.slots || self.occupied_slots() >= 2 * self.slots {
            return Admission::Full;
        }

        let taken_back = CancellationToken::new();
        let lease = Lease { task_id: task_id.to_owned(), reporting: false, taken_back: taken_back.clone() };
        self.leases.insert(token, lease);
        Admission::Run(taken_back)
    }

    /// The tokens of the running attempts.
    pub fn running_tokens(&self) -> Vec<u64> {
        self.listed_tokens(|lease| !lease.reporting)
    }

    /// The tokens of work that is done and whose result is on its way.
    pub fn reporting(&self) -> Vec<u64> {
        self.listed_tokens(|lease| lease.reporting)
    }

    /// The tokens of the leases that `is_wanted` accepts, without those that were taken back.
    fn listed_tokens(&self, is_wanted: impl Fn(&Lease) -> bool) -> Vec<u64> {
        let is_listed = |lease: &Lease| is_wanted(lease) && !lease.taken_back.is_cancelled();
        self.leases.iter().filter(|(_, lease)| is_listed(lease)).map(|(token, _)| *token).collect()
    }

    /// The number of leases whose processes may still run, including leases that were taken back.
    fn occupied_slots(&self) -> usize {
        self.leases.values().filter(|lease| !lease.reporting).count()
    }

    /// How many more tasks can be taken now.
    pub fn free_slots(&self) -> usize {
        self.slots.saturating_sub(self.occupied_slots())
    }

    /// Marks a lease as reporting, which frees its slot.
    pub fn mark_reporting(&mut self, token: u64) {
        if let Some(lease) = self.leases.get_mut(&token) {
            lease.reporting = true;
        }
    }

    /// Cancels a lease that the coordinator no longer knows. Returns the task's id if it is still running.
    ///
    /// A reporting lease is taken back in normal operation too. The coordinator forgets a lease when it accepts the
    /// result, and a heartbeat may reveal that before the answer to the result arrives. Whether the lease was revoked or
    /// its result was accepted, there is nothing more to deliver.
    pub fn take_back(&mut self, token: u64) -> Option<&str> {
        let lease = self.leases.get(&token).filter(|lease| !lease.taken_back.is_cancelled())?;
        lease.taken_back.cancel();
        (!lease.reporting).then_some(&*lease.task_id)
    }

    /// Removes a lease that has ended.
    pub fn release(&mut self, token: u64) {
        self.leases.remove(&token);
    }

    /// True if there is no lease in any phase.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// The number of leases in all phases.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// The token and the task id of every lease.
    pub fn tasks(&self) -> impl Iterator<Item = (u64, String)> {
        self.leases.iter().map(|(token, lease)| (*token, lease.task_id.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redelivered_token_is_known_until_it_is_released() {
        let mut held = LeaseSet::new(2);
        assert!(matches!(held.admit(7, "a"), Admission::Run(_)));
        assert!(matches!(held.admit(7, "a"), Admission::Known));
        assert_eq!((held.running_tokens(), held.free_slots()), (vec![7], 1));
        held.release(7);
        assert_eq!((held.running_tokens(), held.free_slots()), (vec![], 2));
        assert!(matches!(held.admit(7, "a"), Admission::Run(_)));
    }

    #[test]
    fn what_was_taken_back_keeps_its_slot_but_is_not_named() {
        let mut held = LeaseSet::new(1);
        let Admission::Run(taken_back) = held.admit(1, "a") else { panic!() };
        assert_eq!(held.take_back(1), Some("a"));
        assert!(taken_back.is_cancelled());
        assert_eq!(held.take_back(1), None, "said once");
        assert_eq!((held.running_tokens(), held.free_slots()), (vec![], 0));
        assert!(matches!(held.admit(2, "b"), Admission::Run(_)), "delivered before it was known");
        assert!(matches!(held.admit(3, "c"), Admission::Full));
    }

    #[test]
    fn a_lease_whose_result_is_on_its_way_has_no_work_to_end() {
        let mut held = LeaseSet::new(1);
        let Admission::Run(taken_back) = held.admit(1, "a") else { panic!() };
        held.mark_reporting(1);
        assert_eq!((held.running_tokens(), held.reporting()), (vec![], vec![1]), "still held, but no work");
        assert_eq!(held.free_slots(), 1);
        assert_eq!(held.take_back(1), None);
        assert!(taken_back.is_cancelled(), "the delivery ends");
    }

    #[test]
    fn a_newer_lease_of_the_same_task_ends_the_older() {
        let mut held = LeaseSet::new(2);
        let Admission::Run(older) = held.admit(1, "a") else { panic!() };
        let Admission::Run(newer) = held.admit(2, "a") else { panic!() };
        assert!(older.is_cancelled());
        assert!(!newer.is_cancelled());
    }
}
