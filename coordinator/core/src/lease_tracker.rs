//! PURE. What the leader knows about workers beyond the log: when each worker last contacted it, which workers wait for
//! work, and which lease was sent in which answer.
//!
//! A *call* is a worker's request for tasks, which waits until there is work. A call is *open* until it ends. An open
//! call is *waiting* until leases have been put into its answer. In its calls and heartbeats, the worker *names* the
//! leases that it has, by listing their fencing tokens. Naming a lease renews it.
//!
//! Nothing here is replicated. A new leader starts with an empty tracker, and can't know what the previous leader
//! received. So it begins with a *takeover period*, in which nothing expires. The period lasts a full lease time and
//! two election timeouts (`takeover_ms`).
//!
//! The tracker answers three questions:
//!
//! - *Which workers want tasks?* [`LeaseTracker::offers`] lists the workers that have a waiting call.
//! - *Which lease goes into which answer?* [`LeaseTracker::distribute_leases`] gives each lease to one call. It sends
//!   the lease again if the worker began a call after that answer and still does not name the lease, because then the
//!   answer was lost or the worker has restarted. A call that began before the answer proves nothing, since the worker
//!   could not know of the lease yet.
//! - *What has expired?* [`LeaseTracker::overdue`] finds leases that were not renewed in time, attempts that are still
//!   running beyond their time limit, and workers that have stopped responding.
//!
//! Times come from a clock that stops while this process is stopped (see the module `awake`), so a leader does not
//! blame workers for its own pause. After a pause, a new takeover period begins ([`LeaseTracker::resume`]).
//!
//! Events are ordered by a counter, whose values are called *moments*. The clock could not order two events in the same
//! millisecond.
//!
//! Invariant: a lease is sent in at most one answer per call of its worker. After the start of a term and after a
//! pause, nothing expires until every worker has had `takeover_ms` to contact the leader.

use crate::command::ExpireReason;
use crate::machine::{LeaseView, Limits};
use crate::scheduler::Offer;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of open calls.
pub const MAX_WAITING_CALLS: usize = 20_000;
/// The maximum number of expired leases that [`LeaseTracker::overdue`] returns at once.
pub const MAX_EXPIRE: usize = 1000;
/// How long the token of an accepted result is remembered. A call may still name that token, if the worker sent the
/// call before it learned that the result was accepted.
const REMEMBER_ACCEPTED_MS: u64 = 5_000;
/// Bytes of a running test's name that are kept.
const MAX_TEST_BYTES: usize = 512;
/// The maximum number of lost workers that [`LeaseTracker::overdue`] returns at once.
pub const MAX_LOST: usize = 256;

/// Identifies an open call.
pub type CallId = u64;

/// The timeouts for leases and workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// A lease lasts this long without its worker naming it.
    pub lease_ttl_ms: u64,
    /// A worker is lost after this silence.
    pub lost_after_ms: u64,
    /// The extra time after an attempt's time limit, in which its processes can end and its result can arrive.
    pub timeout_grace_ms: u64,
    /// The length of a takeover period, in which the leader expires no lease and declares no worker lost.
    pub takeover_ms: u64,
    /// The minimum time before a lease is sent again, if its worker had several calls open when it was last sent.
    pub redeliver_after_ms: u64,
}

impl Timing {
    /// Takes the timeouts from the replicated limits, and derives `takeover_ms` from the node's election timeout.
    pub fn new(limits: &Limits, election_timeout_max_ms: u64) -> Self {
        Timing {
            lease_ttl_ms: limits.lease_ttl_ms,
            lost_after_ms: limits.worker_lost_ms,
            timeout_grace_ms: limits.kill_grace_ms.saturating_add(limits.timeout_grace_ms),
            takeover_ms: limits.lease_ttl_ms + 2 * election_timeout_max_ms,
            redeliver_after_ms: 1_000,
        }
    }
}

/// When a lease was put into an answer, and to which call.
#[derive(Debug, Clone, Copy)]
struct Sending {
    moment: u64,
    at_ms: u64,
    call: CallId,
    /// The worker had no other call open, so its next call must know of this lease.
    was_only_call: bool,
}

/// What is known of one lease.
#[derive(Debug, Clone, Copy)]
struct TrackedLease {
    /// When its worker last renewed it, or else when this leader first saw it.
    renewed_ms: u64,
    /// The moment at which its worker last named it; 0 if the worker has not named it yet.
    named_moment: u64,
    /// The last answer that the lease was put into.
    last_sent: Option<Sending>,
}

/// A worker's open request for tasks.
#[derive(Debug)]
struct Call {
    worker_id: String,
    /// How many more tasks the worker can take. It grows by one for each task in `running` whose result is accepted.
    slots: u32,
    /// The tokens of the tasks that the worker is running.
    running: BTreeSet<u64>,
    /// The tokens of the tasks that the worker has finished, and whose results it is sending or has sent.
    reporting: BTreeSet<u64>,
    /// The moment at which the call began.
    began_moment: u64,
    /// The tokens of the leases in the call's answer. The call waits while this is empty.
    sent_tokens: Vec<u64>,
}

impl Call {
    fn waits(&self) -> bool {
        self.sent_tokens.is_empty()
    }
}

/// The leases and workers that have timed out.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Overdue {
    /// The leases to end, as (task id, token, reason). The leases of the workers in `workers` are not listed.
    pub leases: Vec<(String, u64, ExpireReason)>,
    /// The workers to declare lost. Their leases end with them.
    pub workers: Vec<String>,
}

/// The leader's memory for one term.
#[derive(Debug)]
pub struct LeaseTracker {
    timing: Timing,
    term: u64,
    /// When the last takeover period began. No silence before this time is counted.
    listening_since_ms: u64,
    /// The counter that orders events.
    last_moment: u64,
    /// When each worker last contacted this leader.
    last_contact_ms: BTreeMap<String, u64>,
    /// When [`LeaseTracker::overdue`] last got the list of workers.
    listed_at_ms: u64,
    /// For each listed worker without a contact, the last time at which it was not listed yet. A registration is applied
    /// before its contact is noted, and the worker can't have been silent before it joined.
    joined_after_ms: BTreeMap<String, u64>,
    /// The live leases, by token.
    tracked: BTreeMap<u64, TrackedLease>,
    /// The open calls.
    calls: BTreeMap<CallId, Call>,
    /// The ids of each worker's open calls, by worker id.
    calls_of: BTreeMap<String, BTreeSet<CallId>>,
    last_call_id: CallId,
    /// The newest call when [`LeaseTracker::take_new_offers`] was last called.
    last_offered_call_id: CallId,
    /// The tokens of leases that their workers have received, but that the log does not yet record as delivered.
    deliveries_to_log: BTreeSet<u64>,
    /// The time at which each recent result was accepted, by token.
    accepted_at_ms: BTreeMap<u64, u64>,
    /// The test that runs now, by the token of its batch.
    tests: BTreeMap<u64, String>,
}

impl LeaseTracker {
    /// Creates an empty tracker for a term that begins at `now_ms`.
    pub fn open(term: u64, now_ms: u64, timing: Timing) -> Self {
        LeaseTracker {
            timing,
            term,
            listening_since_ms: now_ms,
            last_moment: 0,
            last_contact_ms: BTreeMap::new(),
            listed_at_ms: now_ms,
            joined_after_ms: BTreeMap::new(),
            tracked: BTreeMap::new(),
            calls: BTreeMap::new(),
            calls_of: BTreeMap::new(),
            last_call_id: 0,
            last_offered_call_id: 0,
            deliveries_to_log: BTreeSet::new(),
            accepted_at_ms: BTreeMap::new(),
            tests: BTreeMap::new(),
        }
    }

    /// The term it was opened for.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Notes that this process was paused until `now_ms`, and begins a new takeover period.
    ///
    /// Does nothing if the last takeover period began recently. Otherwise a leader that is paused again and again would
    /// never declare a dead worker lost.
    pub fn resume(&mut self, now_ms: u64) {
        // From the start of a takeover period, it takes this long until a dead worker can be declared lost.
        let detection_ms = self.timing.takeover_ms.max(self.timing.lost_after_ms);
        if now_ms >= self.listening_since_ms + 2 * detection_ms {
            self.listening_since_ms = now_ms;
        }
    }

    /// Begins a new takeover period, because the cluster has been refusing writes. Silence before `now_ms` then counts
    /// neither against a worker nor against a run's client.
    pub fn listen_anew(&mut self, now_ms: u64) {
        self.listening_since_ms = now_ms;
    }

    /// Records that the worker has contacted the leader, and renews the leases with these tokens.
    pub fn note_contact(&mut self, worker_id: &str, tokens: &[u64], now_ms: u64) {
        self.last_contact_ms.insert(worker_id.to_owned(), now_ms);
        let moment = self.next_moment();
        for token in tokens {
            // Ignore a token that belongs to no known lease.
            if let Some(tracked) = self.tracked.get_mut(token) {
                tracked.renewed_ms = now_ms;
                tracked.named_moment = moment;
            }
        }
    }

    /// Records which test is running in each batch. `tests` maps the token of a batch to the name of the test.
    pub fn note_running_tests(&mut self, tests: &BTreeMap<u64, String>) {
        for (token, test) in tests.iter().filter(|(token, _)| self.tracked.contains_key(token)) {
            let end = test.floor_char_boundary(MAX_TEST_BYTES);
            self.tests.insert(*token, test[..end].to_owned());
        }
    }

    /// The test that runs now in the batch with this token.
    pub fn running_test(&self, token: u64) -> Option<&str> {
        self.tests.get(&token).map(String::as_str)
    }

    /// How long this leader has been listening to workers without an interruption.
    pub fn listening_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.listening_since_ms)
    }

    /// Starts tracking the leases that are new to the tracker. They count as renewed at `now_ms`.
    pub fn track_new_leases(&mut self, leases: &[LeaseView], now_ms: u64) {
        for lease in leases {
            let new = TrackedLease { renewed_ms: now_ms, named_moment: 0, last_sent: None };
            self.tracked.entry(lease.token).or_insert(new);
        }
    }

    /// Milliseconds since the worker last contacted this leader; `None` if it has not done so in this term.
    pub fn contact_age_ms(&self, worker_id: &str, now_ms: u64) -> Option<u64> {
        self.last_contact_ms.get(worker_id).map(|at| now_ms.saturating_sub(*at))
    }

    /// How long the worker was silent while this leader listened.
    pub fn silent_ms(&self, worker_id: &str, now_ms: u64) -> u64 {
        let known_ms = self.last_contact_ms.get(worker_id).or_else(|| self.joined_after_ms.get(worker_id));
        let contact_ms = known_ms.copied().unwrap_or(self.listed_at_ms);
        now_ms.saturating_sub(contact_ms.max(self.listening_since_ms))
    }

    /// How long all workers were silent while this leader listened.
    pub fn all_silent_ms(&self, now_ms: u64) -> u64 {
        let contact_ms = self.last_contact_ms.values().copied().max().unwrap_or(0);
        now_ms.saturating_sub(contact_ms.max(self.listening_since_ms))
    }

    /// Replaces the timeouts.
    pub fn set_timing(&mut self, timing: Timing) {
        self.timing = timing;
    }

    /// Whether a result that came with this token was accepted lately.
    pub fn was_reported(&self, token: u64) -> bool {
        self.accepted_at_ms.contains_key(&token)
    }

    /// Records that the results with these tokens were accepted, which frees their slots in the worker's waiting calls.
    pub fn note_accepted_results(&mut self, worker_id: &str, tokens: &[u64], now_ms: u64) {
        self.accepted_at_ms.extend(tokens.iter().map(|token| (*token, now_ms)));
        for id in self.calls_of.get(worker_id).into_iter().flatten() {
            let Some(call) = self.calls.get_mut(id).filter(|call| call.waits()) else { continue };
            for token in tokens {
                if call.running.remove(token) {
                    call.slots = call.slots.saturating_add(1);
                    call.reporting.insert(*token);
                    // The call offers more than it did, so it counts as new.
                    self.last_offered_call_id = self.last_offered_call_id.min(id - 1);
                }
            }
        }
    }

    /// Lists each waiting call whose worker is running tasks, with the worker's id and the tokens of those tasks.
    pub fn waiting_holds(&self) -> impl Iterator<Item = (CallId, &str, &BTreeSet<u64>)> {
        let waiting = self.calls.iter().filter(|(_, call)| call.waits() && !call.running.is_empty());
        waiting.map(|(id, call)| (*id, &*call.worker_id, &call.running))
    }

    /// Opens a call. Returns `None` if too many calls are open.
    ///
    /// `tokens` are the leases that the worker is running, and `reporting` are the leases whose results it is sending.
    pub fn begin_call(
        &mut self,
        worker_id: &str,
        slots: u32,
        tokens: &[u64],
        reporting: &[u64],
    ) -> Option<CallId> {
        if self.calls.len() >= MAX_WAITING_CALLS {
            return None;
        }

        self.last_call_id += 1;
        // A task whose result was accepted already takes no slot, although the worker still lists it.
        let (accepted, running): (Vec<u64>, Vec<u64>) =
            tokens.iter().partition(|token| self.accepted_at_ms.contains_key(token));
        let call = Call {
            worker_id: worker_id.to_owned(),
            slots: slots.saturating_add(accepted.len() as u32),
            running: running.into_iter().collect(),
            reporting: reporting.iter().copied().chain(accepted).collect(),
            began_moment: self.next_moment(),
            sent_tokens: Vec::new(),
        };
        self.calls_of.entry(worker_id.to_owned()).or_default().insert(self.last_call_id);
        self.calls.insert(self.last_call_id, call);
        Some(self.last_call_id)
    }

    /// Ends a call. If its answer was never sent, the leases in that answer can go to the worker's next call.
    pub fn end_call(&mut self, id: CallId, answered: bool) {
        let Some(call) = self.calls.remove(&id) else { return };
        if let Some(open) = self.calls_of.get_mut(&call.worker_id) {
            open.remove(&id);
            if open.is_empty() {
                self.calls_of.remove(&call.worker_id);
            }
        }

        if answered {
            return;
        }
        for token in &call.sent_tokens {
            if let Some(tracked) = self.tracked.get_mut(token)
                && tracked.last_sent.is_some_and(|last_sent| last_sent.call == id)
            {
                tracked.last_sent = None;
            }
        }
    }

    /// This worker's calls that wait.
    pub fn waiting_calls_of(&self, worker_id: &str) -> Vec<CallId> {
        let open = self.calls_of.get(worker_id).into_iter().flatten().copied();
        open.filter(|id| self.calls.get(id).is_some_and(Call::waits)).collect()
    }

    /// Returns the number of free slots that each worker offers in its waiting calls.
    pub fn offers(&self) -> Vec<Offer> {
        self.offers_after(0)
    }

    /// Like [`LeaseTracker::offers`], but only for the calls that have begun since this was last called.
    pub fn take_new_offers(&mut self) -> Vec<Offer> {
        let known = std::mem::replace(&mut self.last_offered_call_id, self.last_call_id);
        self.offers_after(known)
    }

    fn offers_after(&self, call_id: CallId) -> Vec<Offer> {
        let calls = self.calls.range(call_id + 1..).map(|(_, call)| call);
        let mut slots: BTreeMap<&str, u32> = BTreeMap::new();
        for call in calls.filter(|call| call.waits() && call.slots > 0) {
            let sum = slots.entry(&call.worker_id).or_default();
            *sum = sum.saturating_add(call.slots);
        }
        slots.into_iter().map(|(id, slots)| Offer::new(id.to_owned(), slots)).collect()
    }

    /// Distributes a worker's live leases among its waiting calls, the oldest call first.
    ///
    /// Returns each call that got leases, with their tokens. Such a call stops waiting.
    pub fn distribute_leases(
        &mut self,
        worker_id: &str,
        leases: &[LeaseView],
        now_ms: u64,
    ) -> Vec<(CallId, Vec<u64>)> {
        self.track_new_leases(leases, now_ms);
        let open: Vec<CallId> = self.calls_of.get(worker_id).into_iter().flatten().copied().collect();
        let was_only_call = open.len() == 1;

        let mut answers = Vec::new();
        for id in open {
            let Some(call) = self.calls.get(&id).filter(|call| call.waits()) else { continue };
            let tokens: Vec<u64> = leases
                .iter()
                .map(|lease| lease.token)
                .filter(|token| self.may_send(*token, call, now_ms))
                .take(call.slots as usize)
                .collect();
            if tokens.is_empty() {
                continue;
            }

            let moment = self.next_moment();
            for token in &tokens {
                if let Some(tracked) = self.tracked.get_mut(token) {
                    tracked.last_sent = Some(Sending { moment, at_ms: now_ms, call: id, was_only_call });
                }
            }
            if let Some(call) = self.calls.get_mut(&id) {
                call.sent_tokens = tokens.clone();
            }
            answers.push((id, tokens));
        }
        answers
    }

    /// Whether the lease with this token may be put into the answer to `call`.
    fn may_send(&self, token: u64, call: &Call, now_ms: u64) -> bool {
        let Some(tracked) = self.tracked.get(&token) else { return false };

        // The worker has the lease already if it named the lease in this call, or after this call began.
        if call.running.contains(&token)
            || call.reporting.contains(&token)
            || tracked.named_moment > call.began_moment
        {
            return false;
        }
        let Some(last_sent) = tracked.last_sent else { return true };

        // The lease was sent before. It is sent again only to a call that began after that answer. If the worker had
        // several calls open, the answer may still be on its way, so `redeliver_after_ms` must have passed too.
        let began_after_answer = last_sent.moment < call.began_moment;
        let answer_should_have_arrived = last_sent.was_only_call
            || now_ms.saturating_sub(last_sent.at_ms) >= self.timing.redeliver_after_ms;
        began_after_answer && answer_should_have_arrived
    }

    /// Queues leases to be logged as delivered: their worker has named them, but the state machine does not know that
    /// yet.
    pub fn confirm(&mut self, tokens: impl IntoIterator<Item = u64>) {
        self.deliveries_to_log.extend(tokens);
    }

    /// Takes up to `limit` of the leases that [`LeaseTracker::confirm`] has queued. The caller logs them as delivered.
    pub fn take_undelivered(&mut self, limit: usize) -> Vec<u64> {
        let tokens: Vec<u64> = self.deliveries_to_log.iter().copied().take(limit).collect();
        for token in &tokens {
            self.deliveries_to_log.remove(token);
        }
        tokens
    }

    /// Returns the leases and workers that have timed out. `leases` must be all live leases, and `workers` all workers
    /// that are not gone.
    ///
    /// The tracker forgets every lease and worker that is not in these lists.
    pub fn overdue(
        &mut self,
        leases: &[LeaseView],
        workers: &[String],
        now_ms: u64,
        now_log_ms: u64,
    ) -> Overdue {
        self.forget_all_but(leases, workers);
        self.track_new_workers(workers, now_ms);
        self.accepted_at_ms.retain(|_, at| now_ms.saturating_sub(*at) < REMEMBER_ACCEPTED_MS);
        self.track_new_leases(leases, now_ms);

        let is_in_takeover_period = now_ms < self.listening_since_ms + self.timing.takeover_ms;
        if is_in_takeover_period {
            return Overdue::default();
        }

        let is_lost = |worker: &str| self.silent_ms(worker, now_ms) > self.timing.lost_after_ms;
        let mut lost: Vec<String> = workers.iter().filter(|worker| is_lost(worker)).cloned().collect();
        lost.truncate(MAX_LOST);

        // The leases of a lost worker end with that worker, so they are not expired one by one.
        let lost_ids: BTreeSet<&str> = lost.iter().map(String::as_str).collect();
        let mut expired = Vec::new();
        for lease in leases {
            if !lost_ids.contains(lease.worker_id.as_str())
                && let Some(reason) = self.expire_reason(lease, now_ms, now_log_ms)
            {
                expired.push((lease.task_id.clone(), lease.token, reason));
            }
        }
        expired.truncate(MAX_EXPIRE);
        Overdue { leases: expired, workers: lost }
    }

    fn track_new_workers(&mut self, workers: &[String], now_ms: u64) {
        let unheard = workers.iter().filter(|worker| !self.last_contact_ms.contains_key(*worker));
        let joined_after_ms = |worker| self.joined_after_ms.get(worker).copied().unwrap_or(self.listed_at_ms);

        self.joined_after_ms = unheard.map(|worker| (worker.clone(), joined_after_ms(worker))).collect();
        self.listed_at_ms = now_ms;
    }

    /// Forgets every lease and every worker that is not in these lists.
    fn forget_all_but(&mut self, leases: &[LeaseView], workers: &[String]) {
        let live: BTreeSet<u64> = leases.iter().map(|lease| lease.token).collect();
        self.tracked.retain(|token, _| live.contains(token));
        self.tests.retain(|token, _| live.contains(token));
        self.deliveries_to_log.retain(|token| live.contains(token));

        let known: BTreeSet<&str> = workers.iter().map(String::as_str).collect();
        self.last_contact_ms.retain(|worker, _| known.contains(worker.as_str()));
    }

    /// Returns why the lease must end, or `None` if it may go on.
    fn expire_reason(&self, lease: &LeaseView, now_ms: u64, now_log_ms: u64) -> Option<ExpireReason> {
        let tracked = self.tracked.get(&lease.token)?;

        // The attempt has timed out only if its worker renewed the lease after the deadline, which shows that the
        // attempt was still running. Otherwise the worker may be gone, and the task is not to blame.
        //
        // The deadline is in log time, and the renewal is on this leader's clock. So compare how long ago each was.
        let limit_ms = lease.timeout_ms.saturating_add(self.timing.timeout_grace_ms);
        let since_deadline_ms = now_log_ms.saturating_sub(lease.assigned_log_ms).saturating_sub(limit_ms);
        let since_renewal_ms = now_ms.saturating_sub(tracked.renewed_ms);
        let was_ever_named = tracked.named_moment > 0;
        if was_ever_named && since_renewal_ms < since_deadline_ms {
            return Some(ExpireReason::TimedOut);
        }

        let silent_ms = now_ms.saturating_sub(tracked.renewed_ms.max(self.listening_since_ms));
        (silent_ms > self.timing.lease_ttl_ms).then_some(ExpireReason::Silent)
    }

    fn next_moment(&mut self) -> u64 {
        self.last_moment += 1;
        self.last_moment
    }
}

/// Estimates the log time between two entries: the last entry's log time, plus the time since that entry was first
/// seen.
#[derive(Debug, Default, Clone, Copy)]
pub struct LogClock {
    log_ms: u64,
    since_ms: u64,
}

impl LogClock {
    /// Returns the estimated log time. `log_ms` is the state machine's log time, and `now_ms` is the monotonic clock.
    pub fn now(&mut self, log_ms: u64, now_ms: u64) -> u64 {
        if log_ms != self.log_ms {
            *self = LogClock { log_ms, since_ms: now_ms };
        }
        self.log_ms + now_ms.saturating_sub(self.since_ms)
    }
}

#[cfg(test)]
#[path = "lease_tracker_tests.rs"]
mod tests;
