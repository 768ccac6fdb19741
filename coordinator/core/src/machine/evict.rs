//! Eviction: finished tasks leave memory, oldest first, and stay in DuckDB.
//!
//! The hash of each evicted task is folded, in order, into a running hash that is part of the checksum. So if two nodes
//! evict different tasks, their checksums differ from then on. The `Evict` command also removes lost workers, named
//! leases and idempotency keys that have expired.
//!
//! Invariant: `evictable` and `evict` use the same functions to decide what is due. The leader proposes `Evict` for as
//! long as `evictable` is true, so if the two disagreed, it could write to the log for ever.

use super::checksum::Canon;
use super::effect::{Effect, EventKind};
use super::workers::{Worker, WorkerStatus};
use super::{Machine, event};
use crate::command::{Reply, Stamp};
use crate::upgrade::REPLACING_GONE_WORKERS;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of tasks that one call of `evict_surplus` evicts.
const MAX_SURPLUS: usize = 64;

/// All that the machine remembers of its evicted tasks: their number and a hash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EvictedTotals {
    pub(crate) tasks: u64,
    /// The running hash over all evicted tasks.
    pub(crate) hash: u128,
}

impl Machine {
    /// Applies an `Evict` command. The reply counts the tasks, workers and idempotency keys that were removed.
    pub(super) fn evict(
        &mut self,
        before_log_ms: u64,
        limit: u32,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        let workers_and_keys_before = self.workers.len() + self.request_keys();
        let mut count = 0;
        while count < limit as usize && self.task_is_due(before_log_ms) {
            self.evict_oldest_task();
            count += 1;
        }

        self.forget_workers(at, effects);
        self.forget_named_leases(at);
        self.forget_keys(at);
        let workers_and_keys_after = self.workers.len() + self.request_keys();
        Reply::Count(count + workers_and_keys_before - workers_and_keys_after)
    }

    /// Whether an `Evict` command with this `before_log_ms` would remove anything at `now_log_ms`. The caller passes
    /// the time because the machine's own log time stands still in an idle cluster.
    pub fn evictable(&self, before_log_ms: u64, now_log_ms: u64) -> bool {
        self.task_is_due(before_log_ms)
            || self.workers.values().any(|worker| self.worker_is_due(worker, now_log_ms))
            || self.has_expired_key(now_log_ms)
    }

    /// Whether the oldest finished task must be evicted, because it ended before `before_log_ms` or a limit is
    /// exceeded.
    fn task_is_due(&self, before_log_ms: u64) -> bool {
        self.has_surplus() || self.tasks.first_finished().is_some_and(|(ended, _)| ended < before_log_ms)
    }

    /// Whether the finished tasks exceed the limit on their number or on their size. Format 1 had no limit on the size.
    fn has_surplus(&self) -> bool {
        self.tasks.finished_len() > self.limits.finished_tasks
            || (self.tasks.finished_bytes() > self.limits.finished_bytes && !self.format1_rules)
    }

    /// Whether the worker has been gone for so long that its record must be removed.
    fn worker_is_due(&self, worker: &Worker, log_ms: u64) -> bool {
        worker.standing.is_gone()
            && worker.changed_log_ms.saturating_add(self.limits.lost_worker_ms) <= log_ms
    }

    /// Evicts the finished tasks that exceed the limits, but at most `MAX_SURPLUS` per call. After a limit was lowered,
    /// many tasks may have to go, and evicting them all in one command would block the machine.
    pub(super) fn evict_surplus(&mut self) {
        for _ in 0..MAX_SURPLUS {
            if !self.has_surplus() {
                return;
            }
            self.evict_oldest_task();
        }
    }

    fn evict_oldest_task(&mut self) {
        let Some((_, seq)) = self.tasks.first_finished() else { return };
        let Some(task) = self.tasks.remove(seq) else { return };
        self.queue.release(&task.spec.demand);
        self.records_hash = self.records_hash.wrapping_sub(task.hash);
        self.evicted.tasks += 1;
        let hash = if self.format1_rules { super::format1::task_hash(&task) } else { task.hash };
        self.evicted.hash = Canon::new(5).u128(self.evicted.hash).u128(hash).hash();
    }

    fn forget_workers(&mut self, at: Stamp, effects: &mut Vec<Effect>) {
        let due = self.workers.values().filter(|worker| self.worker_is_due(worker, at.log_ms));
        let old: Vec<Arc<str>> = due.map(|worker| Arc::clone(&worker.id)).collect();
        for id in old {
            self.forget_worker(&id, at, effects);
        }
    }

    /// At the limit of workers, forgets a worker that is gone. Returns the reason for a refusal if that makes no room.
    pub(super) fn make_room_for_worker(
        &mut self,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Result<(), String> {
        let limit = self.limits.workers as usize;
        if self.workers.len() < limit {
            return Ok(());
        }

        // There is more than one too many if the limit was lowered.
        let surplus = self.workers.len() + 1 - limit;
        let mut gone = Vec::from_iter(self.workers.values().filter(|worker| worker.standing.is_gone()));
        let refusal = format!("the limit of {limit} registered workers is reached (setting workers)");
        if gone.len() < surplus {
            return Err(refusal);
        }
        REPLACING_GONE_WORKERS.check(self.version).map_err(|why| format!("{refusal}; {why}"))?;

        // Lost workers go last, because they may return and incidents name them.
        gone.sort_by_key(|worker| (worker.standing == WorkerStatus::Lost, worker.changed_log_ms));
        let ids = Vec::from_iter(gone[..surplus].iter().map(|worker| Arc::clone(&worker.id)));
        for id in ids {
            self.forget_worker(&id, at, effects);
        }
        Ok(())
    }

    fn forget_worker(&mut self, id: &str, at: Stamp, effects: &mut Vec<Effect>) {
        let Some(worker) = self.workers.remove(id) else { return };
        self.records_hash = self.records_hash.wrapping_sub(worker.hash);
        self.past.note_forgotten(&worker);

        // An automatic hold ends with the record. An operator's hold stays, in case the worker returns.
        let has_automatic_hold = self.holds.trials(id).is_some();
        if has_automatic_hold {
            self.holds.by_worker.remove(id);
        }
        effects.push(event(EventKind::WorkerForgotten, id, String::new(), at));
    }
}
