//! Linearizable reads with Raft's ReadIndex. All waiting reads share one request. The request is identified by its
//! *context*: the Raft id, the boot nonce and a counter, which together are unique across nodes and restarts.
//!
//! raft-rs silently drops a request if there is no leader, or if the leader has not committed in its term. The
//! network can lose a request too. So each request is repeated at intervals until it expires.

use super::{OlderEntries, Replica, Tag};
use raft::StateRole;

/// Reads that share a context.
pub(super) struct PendingRead {
    pub(super) tags: Vec<Tag>,
    pub(super) age_ticks: u32,
}

/// An unanswered request is repeated after this many heartbeat intervals.
const READ_REPEAT_HEARTBEATS: u32 = 3;
/// An unanswered request expires after this many election timeouts.
const READ_EXPIRY_ELECTIONS: u32 = 12;

impl<O: OlderEntries> Replica<O> {
    /// Asks for an index that a linearizable read must have applied.
    pub fn read(&mut self, tag: Tag) {
        self.new_reads.push(tag);
    }

    /// Sends one request for all new reads. Without a leader, the reads keep waiting.
    pub(super) fn issue_reads(&mut self) {
        if self.new_reads.is_empty() || self.raw.raft.leader_id == 0 {
            return;
        }
        // A leader that has not committed in its term drops reads silently.
        if self.raw.raft.state == StateRole::Leader && !self.raw.raft.commit_to_current_term() {
            return;
        }
        let counter = self.next_read;
        self.next_read += 1;
        self.reads.insert(counter, PendingRead { tags: std::mem::take(&mut self.new_reads), age_ticks: 0 });
        self.raw.read_index(self.context_of(counter));
    }

    fn context_of(&self, counter: u64) -> Vec<u8> {
        let mut context = Vec::with_capacity(24);
        for part in [self.config.raft_id, self.config.boot_nonce, counter] {
            context.extend_from_slice(&part.to_be_bytes());
        }
        context
    }

    /// The counter in a context, or `None` if the context is from another process.
    pub(super) fn counter_of(&self, context: &[u8]) -> Option<u64> {
        let prefix = self.context_of(0);
        let counter = context.strip_prefix(&prefix[..16])?;
        counter.try_into().ok().map(u64::from_be_bytes)
    }

    /// Advances the requests by one tick. A request that is due to be repeated is sent again, or expires if it is too
    /// old.
    pub(super) fn age_reads(&mut self) {
        let repeat_ticks = READ_REPEAT_HEARTBEATS * self.config.heartbeat_ticks as u32;
        let expiry_ticks = READ_EXPIRY_ELECTIONS * self.longest_timeout_ticks() as u32;
        let mut due = Vec::new();
        for (counter, read) in &mut self.reads {
            read.age_ticks += 1;
            if read.age_ticks.is_multiple_of(repeat_ticks) {
                due.push(*counter);
            }
        }

        for counter in due {
            let Some(read) = self.reads.get(&counter) else { continue };
            if read.age_ticks > expiry_ticks {
                if let Some(read) = self.reads.remove(&counter) {
                    self.expired.extend(read.tags);
                }
            } else if self.raft_accepts_reads() {
                // Repeat the request with the same context. If the first request is still pending, Raft merges the
                // two.
                self.raw.read_index(self.context_of(counter));
            }
        }
    }

    /// Whether Raft would handle a request: a leader must have committed in its term, and any other replica must know
    /// a leader.
    fn raft_accepts_reads(&self) -> bool {
        let raft = &self.raw.raft;
        if raft.state == StateRole::Leader { raft.commit_to_current_term() } else { raft.leader_id != 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{Group, settle};

    #[test]
    fn a_follower_does_not_pass_on_the_read_of_another() {
        let mut group = Group::led_by_1();
        group.replicas.iter_mut().for_each(|replica| drop(settle(replica)));
        group.replicas[1].read(1);
        let mut misdirected = settle(&mut group.replicas[1]).pop().unwrap();
        misdirected.to = 3;
        group.replicas[2].step(misdirected);
        assert_eq!(settle(&mut group.replicas[2]), []);
    }
}
