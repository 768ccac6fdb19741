//! Detects tasks that wait because workers were lost.
//!
//! A lost worker matters only to the tasks that it could have run, and only if no other worker has replaced it. A
//! worker that was lost long before tasks began to wait is not blamed: the smaller fleet counts as normal by then.
//!
//! Losses that follow each other within `RETURN_MS` form one *wave*.

use crate::command::WorkerSpec;
use crate::machine::{Demand, Machine, Worker, WorkerStatus};
use api::past::LostCapacity;
use api::work::MAX_NAMED_WORKERS;
use std::collections::VecDeque;
use std::sync::Arc;

/// The maximum number of losses that are remembered.
const MAX_LOSSES: usize = 256;
/// An older loss is ignored.
const MAX_AGE_MS: u64 = 24 * 3_600_000;
/// If tasks begin to wait later than this after a loss, the loss is not considered the cause.
const CONSEQUENCE_MS: u64 = 10 * 60_000;
/// A worker that restarts is back within this time after it was declared lost.
const RETURN_MS: u64 = 10_000;
/// A shorter wait is not reported.
const MIN_WAIT_MS: u64 = 20_000;
/// A loss is reported only if at least `1 / MIN_LOST_ONE_IN` of the slots are gone.
const MIN_LOST_ONE_IN: u64 = 4;
/// The maximum numbers of queue classes and of waves of losses that are examined.
const MAX_CLASSES: usize = 64;
const MAX_WAVES: usize = 8;

/// A worker that was declared lost. Its times are log times.
#[derive(Debug)]
struct Loss {
    spec: Arc<WorkerSpec>,
    joined_ms: u64,
    lost_ms: u64,
    /// How many tasks were waiting when the worker was lost.
    waiting: u64,
}

/// The lost workers that have not returned, the earliest first.
#[derive(Debug, Default)]
pub(in crate::machine) struct Losses(VecDeque<Loss>);

impl Losses {
    pub(super) fn note(&mut self, worker: &Worker, waiting: u64, lost_ms: u64) {
        if self.0.len() == MAX_LOSSES {
            self.0.pop_front();
        }
        self.0.push_back(Loss {
            spec: Arc::clone(&worker.spec),
            joined_ms: worker.form.joined_ms,
            lost_ms,
            waiting,
        });
    }

    pub(super) fn note_return(&mut self, worker_id: &str) {
        self.0.retain(|loss| loss.spec.worker_id != worker_id);
    }

    /// Notes that no task waits at `log_ms`, and forgets the losses that are too old to be the cause of a later wait.
    pub(in crate::machine) fn note_empty_queue(&mut self, log_ms: u64) {
        while self.0.front().is_some_and(|loss| loss.lost_ms + CONSEQUENCE_MS < log_ms) {
            self.0.pop_front();
        }
    }
}

impl Machine {
    /// Returns the largest loss of slots that keeps tasks waiting.
    pub(super) fn lost_capacity(&self, now_ms: u64) -> Option<LostCapacity> {
        let is_current =
            |loss: &&Loss| (RETURN_MS..MAX_AGE_MS).contains(&now_ms.saturating_sub(loss.lost_ms));
        let losses = Vec::from_iter(self.past.losses.0.iter().filter(is_current));
        if losses.is_empty() {
            return None;
        }

        let mut found = Vec::new();
        for class in self.queue.ready(now_ms).into_iter().take(MAX_CLASSES) {
            let next_tasks = class.lanes.into_iter().filter_map(|mut lane| lane.next());
            let waited_ms =
                next_tasks.map(|(_, seq)| now_ms.saturating_sub(self.pending().ready_at_ms(seq))).max();
            if let Some(waited_ms) = waited_ms
                && waited_ms >= MIN_WAIT_MS
                && !class.demand.names_workers()
                && let Some(mut lost) = self.loss_for(class.demand, &losses, now_ms)
            {
                lost.waited_ms = waited_ms;
                found.push(lost);
            }
        }
        found.into_iter().max_by_key(|lost| (lost.slots_before - lost.slots_left, lost.waited_ms))
    }

    /// Returns the capacity that the tasks with this demand have lost. Returns `None` if the loss is small, or if no
    /// worker is left for these tasks, which is a different incident.
    fn loss_for(&self, demand: &Demand, losses: &[&Loss], now_ms: u64) -> Option<LostCapacity> {
        let losses = Vec::from_iter(losses.iter().copied().filter(|loss| loss.spec.would_take(demand)));
        let is_remaining =
            |worker: &&Worker| worker.standing == WorkerStatus::Active && worker.spec.would_take(demand);
        let remaining = Vec::from_iter(self.workers.values().filter(is_remaining));

        // Report nothing until a remaining worker has been active for `MIN_WAIT_MS`. After an outage the workers return
        // one by one, and those that are not back yet would look like a loss.
        if !remaining.iter().any(|worker| worker.changed_log_ms + MIN_WAIT_MS <= now_ms) {
            return None;
        }
        let slots_left: u64 = remaining.iter().map(|worker| u64::from(worker.spec.slots)).sum();

        // Reconstructs the fleet at the last sign of life of `losses[first]`. Returns that fleet's number of slots, and
        // its workers that were lost since. A worker that joined later is a replacement, and does not count even if it
        // was lost too.
        let fleet_before = |first: usize| {
            let last_contact_ms = losses[first].lost_ms.saturating_sub(self.limits.worker_lost_ms);
            let lost_since = losses[first..].iter().filter(move |loss| loss.joined_ms <= last_contact_ms);
            let stayed = remaining.iter().filter(|worker| worker.form.joined_ms <= last_contact_ms);
            let specs = lost_since.clone().map(|loss| &loss.spec).chain(stayed.map(|worker| &worker.spec));
            (specs.map(|spec| u64::from(spec.slots)).sum::<u64>(), lost_since)
        };

        // Reconstruct the fleet only before the first loss of each wave, to keep the time under the machine's lock
        // short.
        let begins_wave = |at: &usize| *at == 0 || losses[*at].lost_ms > losses[at - 1].lost_ms + RETURN_MS;
        let wave_starts = Vec::from_iter((0..losses.len()).filter(begins_wave).take(MAX_WAVES));

        // Compare with the largest of these fleets. On a tie, take the earliest fleet, which lists the most lost
        // workers.
        let (slots_before, lost_since) =
            wave_starts.into_iter().rev().map(fleet_before).max_by_key(|(slots, _)| *slots)?;
        let lost_since = Vec::from_iter(lost_since);
        if slots_before.saturating_sub(slots_left) * MIN_LOST_ONE_IN < slots_before {
            return None;
        }

        let mut lost = LostCapacity::default();
        lost.waiting_before = lost_since.first()?.waiting;
        lost.waiting = self.queue.waiting_len();
        lost.lost_workers = lost_since.len() as u64;
        lost.worker_ids =
            lost_since.iter().take(MAX_NAMED_WORKERS).map(|loss| loss.spec.worker_id.clone()).collect();
        lost.worker_ids.sort();
        lost.slots_before = slots_before;
        lost.slots_left = slots_left;
        Some(lost)
    }
}
