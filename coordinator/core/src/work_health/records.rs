//! Each worker's last results. They are kept by worker id, so a restart of the worker erases nothing.
//!
//! In this module, a worker is *released* when its hold ends. That clears its results. A *streak* is a series of
//! consecutive failures.

use crate::machine::survey::{ComparedTask, Grade};
use crate::machine::{Demand, Survey};
use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Weak};

/// Results that are kept of each worker: about 2 KB.
const MAX_SAMPLES: usize = 32;
/// A streak of failures that fills the record keeps this many of its first ones, which say when it began.
const STREAK_HEAD: usize = 8;
/// Releases of a worker are counted together if less than this time lies between them.
const RELAPSE_MS: u64 = 600_000;
/// Results that are older than this are dropped.
const MAX_AGE_MS: u64 = 6 * 3_600_000;
/// Passes in a row that end a confirmed charge.
const PASSES_TO_RECOVER: usize = 5;

/// The record of each worker, by worker id.
pub(super) type Records = BTreeMap<Arc<str>, Record>;

/// Tasks are alike if they have the same demand and belong to the same run.
pub(super) type Likeness = u64;

pub(super) fn likeness(task: &ComparedTask) -> Likeness {
    let mut hasher = xxhash_rust::xxh3::Xxh3::new();
    (task.run, &task.spec.demand).hash(&mut hasher);
    hasher.finish()
}

/// The result of one attempt on a worker.
pub(super) struct Sample {
    pub(super) like: Likeness,
    /// Lives for as long as any task in memory has this demand.
    pub(super) demand: Weak<Demand>,
    /// The task's number.
    pub(super) seq: u64,
    pub(super) grade: Grade,
    pub(super) assigned_ms: u64,
    pub(super) ended_ms: u64,
}

impl Sample {
    pub(super) fn failed(&self) -> bool {
        self.grade != Grade::Passed
    }

    pub(super) fn took_ms(&self) -> u64 {
        self.ended_ms.saturating_sub(self.assigned_ms)
    }

    /// Whether both tasks went down in the same crash, which counts once.
    pub(super) fn was_lost_with(&self, earlier: &Sample) -> bool {
        self.grade == Grade::Lost && earlier.grade == Grade::Lost && self.assigned_ms < earlier.ended_ms
    }
}

/// The evidence that a worker is bad. A charge that is not confirmed is a suspicion.
#[derive(Clone)]
pub(super) struct Charge {
    pub(super) evidence: String,
    pub(super) failures: u32,
    pub(super) confirmed: bool,
}

/// The last results of one worker, and any charge against it.
#[derive(Default)]
pub(super) struct Record {
    /// The oldest first.
    pub(super) samples: VecDeque<Sample>,
    /// The end of the last failure that was dropped from `samples` as part of a streak. Before that time, the worker
    /// would look better than it was, so other workers are not compared with it.
    pub(super) forgot_failures_ms: Option<u64>,
    pub(super) last_failed_task: Option<Arc<str>>,
    /// The log time at which the worker's last hold ended, or 0 if none has.
    pub(super) released_ms: u64,
    /// How many releases followed each other within `RELAPSE_MS`, up to the last one.
    releases: u32,
    pub(super) charge: Option<Charge>,
}

impl Record {
    /// How often the worker has been released in quick succession.
    pub(super) fn recent_releases(&self, now_ms: u64) -> u32 {
        if now_ms.saturating_sub(self.released_ms) < RELAPSE_MS { self.releases } else { 0 }
    }

    /// Replaces the worker's charge. A confirmed charge stays confirmed.
    pub(super) fn accuse(&mut self, charge: Charge) {
        let confirmed = charge.confirmed || self.charge.as_ref().is_some_and(|known| known.confirmed);
        self.charge = Some(Charge { confirmed, ..charge });
    }

    /// Whether the worker's last `PASSES_TO_RECOVER` results include no failure.
    pub(super) fn has_recovered(&self) -> bool {
        !self.samples.iter().rev().take(PASSES_TO_RECOVER).any(Sample::failed)
    }

    fn add(&mut self, sample: Sample) {
        if self.samples.back().is_some_and(|last| sample.was_lost_with(last)) {
            return;
        }
        if self.samples.len() == MAX_SAMPLES {
            // Drop the oldest sample. If all samples are failures, keep the first `STREAK_HEAD` and drop the next one.
            let streak = self.samples.iter().take_while(|sample| sample.failed()).count();
            let dropped = self.samples.remove(if streak == MAX_SAMPLES { STREAK_HEAD } else { 0 });
            if (3..MAX_SAMPLES).contains(&streak) {
                self.forgot_failures_ms = dropped.map(|sample| sample.ended_ms);
            }
        }
        self.samples.push_back(sample);
    }
}

/// Adds the attempts and holds that have ended, and drops what is outdated. Unless the worker is held, a suspicion lasts for one review.
pub(super) fn update(records: &mut Records, survey: &Survey) {
    for (ending, task) in &survey.endings {
        let record = records.entry(Arc::clone(&ending.worker_id)).or_default();
        if ending.grade == Grade::Released {
            *record = Record {
                released_ms: ending.ended_ms,
                releases: record.recent_releases(ending.ended_ms) + 1,
                ..Record::default()
            };
        }

        // A task for a chosen worker, such as the rerun of a failed test, is no fair sample.
        let Some(task) = task.as_ref().filter(|task| !task.spec.demand.names_workers()) else { continue };
        if ending.grade != Grade::Passed {
            record.last_failed_task = Some(Arc::clone(&task.spec.id));
        }
        record.add(Sample {
            like: likeness(task),
            demand: Arc::downgrade(&task.spec.demand),
            seq: ending.seq,
            grade: ending.grade,
            assigned_ms: ending.assigned_ms,
            ended_ms: ending.ended_ms,
        });
    }

    records.retain(|id, record| {
        let Some(worker) = survey.workers.get(id) else { return false };
        while record
            .samples
            .front()
            .is_some_and(|first| survey.now_ms.saturating_sub(first.ended_ms) > MAX_AGE_MS)
        {
            record.samples.pop_front();
        }

        // A charge stays while the worker is under an automatic hold, where trials may confirm it. Without such a hold,
        // only a confirmed charge stays, until the worker has recovered.
        let has_recovered = record.has_recovered();
        match (&mut record.charge, worker.trials) {
            (Some(charge), Some(trials)) => charge.confirmed |= trials.is_confirmed(),
            (Some(charge), None) if charge.confirmed && !has_recovered => {}
            (charge, _) => *charge = None,
        }
        true
    });
}
