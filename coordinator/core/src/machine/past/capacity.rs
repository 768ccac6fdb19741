//! Detects tasks that wait because workers were lost.
//!
//! A lost worker matters only to the tasks that it could have run, and only if no other worker has replaced it. A
//! worker that was lost long before tasks began to wait is not blamed: the smaller fleet counts as normal by then.
//!
//! For each *demand* (what a task requires of its worker), the code compares two numbers: the slots of the *fleet*,
//! which is the set of workers that would take such a task, and the slots that the fleet had before the losses. No
//! earlier fleet is stored. It is reconstructed from the times at which workers joined and were lost. A worker whose
//! replacement joined before it failed is not among the losses, or the fleet would seem to have had both.
//!
//! Losses that follow each other within `WAVE_GAP_MS` form one *wave*.

use crate::command::WorkerSpec;
use crate::machine::{Demand, Lane, Machine, Worker, WorkerStatus};
use api::past::LostCapacity;
use api::work::MAX_NAMED_WORKERS;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// A loss is ignored once it is this old.
const MAX_AGE_MS: u64 = 24 * 3_600_000;
/// If tasks begin to wait later than this after a loss, the loss is not considered the cause.
const CONSEQUENCE_MS: u64 = 10 * 60_000;
/// A loss is ignored until it is this old, because a worker that only restarts is back within this time.
const RETURN_MS: u64 = 10_000;
/// The longest time between two losses of one wave.
const WAVE_GAP_MS: u64 = RETURN_MS;
/// Nothing is reported until a task has waited this long.
const MIN_WAIT_MS: u64 = 20_000;
/// A run with this many waiting batches is short of slots. Fewer may only be about to start.
const MIN_QUEUED_BATCHES: u32 = 8;
/// A loss is reported only if at least `1 / MIN_LOST_ONE_IN` of the slots are gone.
const MIN_LOST_ONE_IN: u64 = 4;
/// The maximum number of classes that are examined. A *class* is a group of waiting tasks with the same demand.
const MAX_CLASSES: usize = 64;
/// The maximum number of waves that are examined for one class.
const MAX_WAVES: usize = 8;
/// How many tasks of one queue are searched for one that no worker has tried.
const MAX_PASSED_OVER: usize = 256;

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
    /// Remembers as many losses as the cluster may have workers. With fewer, a large loss would look small.
    pub(super) fn note(&mut self, worker: &Worker, waiting: u64, lost_ms: u64, max_workers: usize) {
        self.0.push_back(Loss {
            spec: Arc::clone(&worker.spec),
            joined_ms: worker.form.joined_ms,
            lost_ms,
            waiting,
        });
        self.0.drain(..self.0.len().saturating_sub(max_workers));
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

/// A fleet as it was before a wave of losses.
struct FormerFleet<'a> {
    slots: u64,
    /// Its workers that have been lost since, the earliest first.
    losses: Vec<&'a Loss>,
}

/// The positions in `losses` of the first wave and of the largest others, the earliest first.
fn waves_to_examine(losses: &[&Loss]) -> Vec<Range<usize>> {
    let mut waves: Vec<Range<usize>> = Vec::new();
    for wave in losses.chunk_by(|earlier, later| later.lost_ms <= earlier.lost_ms + WAVE_GAP_MS) {
        let start = waves.last().map_or(0, |previous| previous.end);
        waves.push(start..start + wave.len());
    }

    let slots_of =
        |wave: &Range<usize>| losses[wave.clone()].iter().map(|loss| u64::from(loss.spec.slots)).sum::<u64>();
    waves.sort_by_cached_key(|wave| (wave.start > 0, Reverse(slots_of(wave))));
    waves.truncate(MAX_WAVES);
    waves.sort_by_key(|wave| wave.start);
    waves
}

impl Machine {
    /// Returns the largest loss of slots that keeps tasks waiting.
    pub(super) fn lost_capacity(&self, now_ms: u64) -> Option<LostCapacity> {
        let is_relevant =
            |loss: &&Loss| (RETURN_MS..MAX_AGE_MS).contains(&now_ms.saturating_sub(loss.lost_ms));
        let losses = Vec::from_iter(self.past.losses.0.iter().filter(is_relevant));
        if losses.is_empty() {
            return None;
        }

        let mut found = Vec::new();
        for class in self.queue.ready(now_ms).into_iter().take(MAX_CLASSES) {
            // Tasks that ask for particular workers by id say nothing about the size of the fleet.
            if class.demand.names_workers() {
                continue;
            }
            let Some(waited_ms) = self.longest_wait_ms(class.lanes, now_ms) else { continue };
            if waited_ms >= MIN_WAIT_MS {
                found.extend(self.capacity_lost_for(class.demand, waited_ms, &losses, now_ms));
            }
        }
        found.into_iter().max_by_key(|lost| (lost.slots_before - lost.slots_left, lost.waited_ms))
    }

    /// The longest wait among the tasks that are next in line. A class has one queue for each run, called a *lane*.
    fn longest_wait_ms(&self, lanes: Vec<Lane<'_>>, now_ms: u64) -> Option<u64> {
        // A task that a worker could not start waits for another worker, and not for a free slot.
        let is_untried = |seq: u64| self.tasks.get(seq).is_some_and(|task| task.not_run_on.is_empty());
        let next_tasks =
            lanes.into_iter().filter_map(|lane| lane.take(MAX_PASSED_OVER).find(|(_, seq)| is_untried(*seq)));

        let waited_ms = |seq| now_ms.saturating_sub(self.pending().ready_at_ms(seq)) + self.held_back_ms(seq);
        next_tasks.map(|(_, seq)| waited_ms(seq)).max()
    }

    /// How long a batch's tests have waited in their client, which submits them only as earlier batches start.
    fn held_back_ms(&self, seq: u64) -> u64 {
        let Some(task) = self.tasks.get(seq) else { return 0 };
        let Some(run) = self.runs.get(task.spec.run) else { return 0 };

        let has_first_tries_left = run.outcomes.ended().saturating_sub(run.more_tests) < run.spec.tests;
        if !has_first_tries_left || run.tasks.waiting < MIN_QUEUED_BATCHES {
            return 0;
        }
        u64::try_from(task.spec.created_wall_ms - run.started_wall_ms).unwrap_or(0)
    }

    /// Returns the capacity that the tasks with this demand have lost. They have waited for `waited_ms`.
    ///
    /// Returns `None` if the loss is small, or if no worker is left for these tasks, which is a different incident.
    fn capacity_lost_for(
        &self,
        demand: &Demand,
        waited_ms: u64,
        losses: &[&Loss],
        now_ms: u64,
    ) -> Option<LostCapacity> {
        let losses = Vec::from_iter(losses.iter().copied().filter(|loss| loss.spec.would_take(demand)));
        let is_remaining =
            |worker: &&Worker| worker.standing == WorkerStatus::Active && worker.spec.would_take(demand);
        let remaining = Vec::from_iter(self.workers.values().filter(is_remaining));

        // Report nothing until a remaining worker has been active for `MIN_WAIT_MS`. After an outage the workers return
        // one by one, and those that are not back yet would look like a loss.
        if !remaining.iter().any(|worker| worker.changed_log_ms + MIN_WAIT_MS <= now_ms) {
            return None;
        }

        let former = self.largest_former_fleet(&losses, &remaining)?;
        let slots_left: u64 = remaining.iter().map(|worker| u64::from(worker.spec.slots)).sum();
        let slots_lost = former.slots.saturating_sub(slots_left);
        if slots_lost * MIN_LOST_ONE_IN < former.slots {
            return None;
        }

        let mut lost = LostCapacity::default();
        lost.waiting_before = former.losses.first()?.waiting;
        lost.waiting = self.queue.waiting_len();
        lost.waited_ms = waited_ms;
        lost.lost_workers = former.losses.len() as u64;
        lost.worker_ids =
            former.losses.iter().take(MAX_NAMED_WORKERS).map(|loss| loss.spec.worker_id.clone()).collect();
        lost.worker_ids.sort();
        lost.slots_before = former.slots;
        lost.slots_left = slots_left;
        Some(lost)
    }

    /// Reconstructs the fleet before some waves of `losses`, and returns the fleet with the most slots.
    ///
    /// Doing so before every single loss would hold the machine's lock for too long.
    fn largest_former_fleet<'a>(
        &self,
        losses: &[&'a Loss],
        remaining: &[&Worker],
    ) -> Option<FormerFleet<'a>> {
        // On a tie, the earliest fleet stays, because it lists the most lost workers.
        let mut largest: Option<FormerFleet<'a>> = None;
        for Range { start, .. } in waves_to_examine(losses) {
            let fleet = self.fleet_before(&losses[start..], remaining);
            if largest.as_ref().is_none_or(|so_far| fleet.slots > so_far.slots) {
                largest = Some(fleet);
            }
        }
        largest
    }

    /// Reconstructs the fleet as it was just before the first of `losses`, which must not be empty. `remaining` are the
    /// workers that are active at present.
    fn fleet_before<'a>(&self, losses: &[&'a Loss], remaining: &[&Worker]) -> FormerFleet<'a> {
        // A worker is declared lost only after `worker_lost_ms` of silence, so it failed that much earlier.
        let failed_ms = losses[0].lost_ms.saturating_sub(self.limits.worker_lost_ms);

        // A worker that joined after the failure is a replacement. It does not count, even if it was lost too.
        let lost = Vec::from_iter(losses.iter().copied().filter(|loss| loss.joined_ms <= failed_ms));
        let stayed = remaining.iter().filter(|worker| worker.form.joined_ms <= failed_ms);

        let slots_lost: u64 = lost.iter().map(|loss| u64::from(loss.spec.slots)).sum();
        let slots_stayed: u64 = stayed.map(|worker| u64::from(worker.spec.slots)).sum();
        FormerFleet { slots: slots_lost + slots_stayed, losses: lost }
    }
}
