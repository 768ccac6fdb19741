//! Holds. A *hold* takes a worker out of service. An operator places it, or the leader does so automatically when
//! the worker does worse than its *peers*, the active workers.
//!
//! An operator's hold lasts until an operator ends it. An automatic hold begins unconfirmed, and its worker is a
//! *suspect*. The worker then gets *trials*: one task at a time, if possible a task that has a retry.
//!
//! - One passed trial ends an unconfirmed hold.
//! - A failed trial becomes a *proof* against the worker when a peer then passes a task with the same demand.
//! - [`PROOFS`] proofs confirm the hold. After that, it takes [`PASSES`] passed trials in a row to end it.
//!
//! A task's *demand* is what it requires of a worker. A worker's *standing* is its [`WorkerStatus`]. A *throttled*
//! worker (see `worker_backoff`) has the status `Held` but no hold.
//!
//! Invariants:
//! - A hold outlasts the worker's process. A registered worker that has a hold is never active.
//! - Holds add nothing to the checksum or the snapshot until they are used. So a cluster that never uses them stays
//!   compatible with the software release that had no holds.

use super::checksum::Canon;
use super::effect::{Effect, EventKind};
use super::survey::{Ending, Grade};
use super::version::HOLDS_SINCE;
use super::worker_backoff::NotRun;
use super::workers::{Worker, WorkerStatus};
use super::{Machine, event, refused, unknown_worker};
use crate::command::{HoldChange, Reply, Stamp, WorkerSpec};
use api::ErrorCode;
use api::work::{BadWorker, Work};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The number of proofs that confirm an automatic hold.
const PROOFS: u32 = 3;
/// The number of passed trials in a row that end a confirmed hold.
const PASSES: u32 = 3;
/// The pause before a trial doubles with each failed one, between these bounds.
const FIRST_PAUSE_MS: u64 = 1_000;
const LONGEST_PAUSE_MS: u64 = 20_000;
/// Under a confirmed hold, each failed trial adds this much to the wait for a task that has no retry, up to
/// [`LONGEST_NO_RETRY_WAIT_MS`].
const NO_RETRY_WAIT_STEP_MS: u64 = 10_000;
const LONGEST_NO_RETRY_WAIT_MS: u64 = 300_000;
const MAX_HOLDS: usize = 5_000;
const MAX_WHY_BYTES: usize = 512;

/// All holds of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holds {
    /// Whether an operator has turned automatic holds off.
    pub(crate) automatic_off: bool,
    pub(crate) by_worker: BTreeMap<String, Hold>,
}

/// One worker's hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hold {
    why: String,
    /// Identifies the worker across restarts if its id changes with each start. See [`lineage()`].
    lineage: Option<u128>,
    /// None for an operator's hold.
    pub(crate) trials: Option<Trials>,
}

/// The progress of an automatic hold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trials {
    /// The log time at which the hold began.
    since_ms: u64,
    /// Log time from which the worker may get its next task.
    next_ms: u64,
    /// The pause between a failure and the next trial.
    pause_ms: u64,
    /// All failures of the worker that are reported, including those that led to the hold.
    pub(crate) failures: u32,
    /// The number of failed trials, which are a part of `failures`.
    failed: u32,
    last_failed: Option<FailedTrial>,
    /// The proofs against the worker. The count restarts when a peer also fails a task with the same demand.
    proofs: u32,
    passes_in_a_row: u32,
}

/// A failed trial. It is compared with the peers' later results on tasks with the same demand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct FailedTrial {
    /// The task's number.
    seq: u64,
    assigned_ms: u64,
    /// How many proofs this trial is worth: normally 1, but 2 if it timed out while an earlier failed trial was
    /// still uncounted, and 0 once it has been counted.
    weight: u32,
}

impl Trials {
    /// The log time from which the worker may get its next trial. A task without a retry would fail for good on a
    /// bad worker, so the wait for such a task is longer, unless the worker passed its last trial.
    pub(crate) fn due_ms(&self, has_retry: bool) -> u64 {
        let wait_ms = if has_retry || self.passes_in_a_row > 0 {
            0
        } else if self.is_confirmed() {
            (NO_RETRY_WAIT_STEP_MS * u64::from(self.failed.max(1))).min(LONGEST_NO_RETRY_WAIT_MS)
        } else {
            FIRST_PAUSE_MS
        };
        self.next_ms.saturating_add(wait_ms)
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.proofs >= PROOFS
    }
}

impl Holds {
    pub(super) fn is_unused(&self) -> bool {
        !self.automatic_off && self.by_worker.is_empty()
    }

    pub(super) fn hash(&self) -> u128 {
        if self.is_unused() {
            return 0;
        }
        let bytes = postcard::to_stdvec(self).unwrap_or_default();
        Canon::new(11).u128(xxhash_rust::xxh3::xxh3_128(&bytes)).hash()
    }

    pub(super) fn trials(&self, worker_id: &str) -> Option<Trials> {
        self.by_worker.get(worker_id)?.trials
    }

    fn trials_mut(&mut self, worker_id: &str) -> Option<&mut Trials> {
        self.by_worker.get_mut(worker_id)?.trials.as_mut()
    }
}

/// A hash of the worker's host and of what it offers, which stays the same across restarts. Returns `None` unless
/// the worker's id has the generated form: the host, a hyphen and eight random characters.
pub(super) fn lineage(spec: &WorkerSpec) -> Option<u128> {
    let (host, random) = spec.worker_id.rsplit_once('-')?;
    let mut labels = spec.labels.clone();
    labels.remove(api::worker::ID_LABEL);
    let hash =
        Canon::new(12).text(host).texts(&labels).amounts(&spec.resources).text(&spec.types.join(",")).hash();
    (spec.host.as_deref() == Some(host) && random.len() == 8).then_some(hash)
}

impl Machine {
    pub(crate) fn hold_of(&self, worker_id: &str) -> Option<&Hold> {
        self.holds.by_worker.get(worker_id)
    }

    /// Whether the worker has a hold (even while it is lost or stopped), or is throttled (see `worker_backoff`).
    pub fn is_held(&self, worker_id: &str) -> bool {
        self.hold_of(worker_id).is_some() || self.has_standing(worker_id, WorkerStatus::Held)
    }

    fn has_standing(&self, worker_id: &str, standing: WorkerStatus) -> bool {
        self.workers.get(worker_id).is_some_and(|worker| worker.standing == standing)
    }

    /// Reports the holds, which are the replicated part of [`Work`]. An automatic hold is left out while its worker
    /// is draining, stopped or lost.
    pub fn holds(&self) -> Work {
        let mut work = Work { automatic_hold_off: self.holds.automatic_off, ..Work::default() };
        for (worker_id, hold) in &self.holds.by_worker {
            match hold.trials {
                None => work.held_by_operator.push(worker_id.clone()),
                Some(trials) if self.has_standing(worker_id, WorkerStatus::Held) => {
                    work.bad_workers.push(BadWorker {
                        worker_id: worker_id.clone(),
                        evidence: hold.why.clone(),
                        failures: trials.failures,
                        confirmed: trials.is_confirmed(),
                        not_held_because: None,
                    })
                }
                Some(_) => {}
            }
        }
        work
    }

    /// Applies an operator's or the leader's change to the holds.
    pub(super) fn change_holds(
        &mut self,
        change: &HoldChange,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        if self.version < HOLDS_SINCE {
            return refused(ErrorCode::InvalidState, "workers can't be held until every member is upgraded");
        }

        match change {
            HoldChange::Hold { worker_id, why } => return self.place_hold(worker_id, why, None, at, effects),
            // The leader confirms an automatic hold, or places a new one.
            HoldChange::Suspect { worker_id, why, failures, confirmed } => {
                let proofs = if *confirmed { PROOFS } else { 0 };
                if let Some(trials) = self.holds.trials_mut(worker_id) {
                    trials.proofs = trials.proofs.max(proofs);
                } else if !self.holds.automatic_off && self.has_standing(worker_id, WorkerStatus::Active) {
                    let trials = Trials {
                        since_ms: at.log_ms,
                        next_ms: at.log_ms.saturating_add(FIRST_PAUSE_MS),
                        pause_ms: FIRST_PAUSE_MS,
                        failures: *failures,
                        proofs,
                        ..Trials::default()
                    };
                    return self.place_hold(worker_id, why, Some(trials), at, effects);
                }
            }
            HoldChange::Release { worker_id, why } => {
                self.lift_hold_and_forget_failures(worker_id, why, at, effects)
            }
            // The leader needs the worker. It may end an automatic hold, but never an operator's.
            HoldChange::Reprieve { worker_id, why } => {
                if self.holds.trials(worker_id).is_some() {
                    self.lift_hold(worker_id, why, at, effects);
                }
            }
            HoldChange::Automatic { enabled } => self.switch_automatic_hold(*enabled, at, effects),
        }
        Reply::Done
    }

    /// Turns automatic holds on or off. Turning them off releases the registered workers that are throttled or have an
    /// automatic hold.
    fn switch_automatic_hold(&mut self, enabled: bool, at: Stamp, effects: &mut Vec<Effect>) {
        self.holds.automatic_off = !enabled;
        let state = if enabled { "on" } else { "off" };
        effects.push(event(EventKind::SettingChanged, "automatic_hold", state.to_owned(), at));
        if enabled {
            return;
        }
        let is_automatic =
            |id: &str| self.is_held(id) && self.hold_of(id).is_none_or(|hold| hold.trials.is_some());
        let held: Vec<_> = self.workers.keys().filter(|id| is_automatic(id)).cloned().collect();
        for worker_id in held {
            self.lift_hold(&worker_id, "the automatic hold was turned off", at, effects);
        }
    }

    /// Places a hold, replacing any earlier one. `trials` is `None` for an operator's hold.
    fn place_hold(
        &mut self,
        worker_id: &str,
        why: &str,
        trials: Option<Trials>,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        let Some(worker) = self.workers.get(worker_id) else { return unknown_worker(worker_id) };
        if self.holds.by_worker.len() >= MAX_HOLDS && self.hold_of(worker_id).is_none() {
            return refused(
                ErrorCode::InvalidState,
                format!("{MAX_HOLDS} workers are held already; release some first"),
            );
        }

        let why = why[..why.floor_char_boundary(MAX_WHY_BYTES)].to_owned();
        let hold = Hold { why: why.clone(), lineage: lineage(&worker.spec), trials };
        self.holds.by_worker.insert(worker_id.to_owned(), hold);
        if matches!(worker.standing, WorkerStatus::Active | WorkerStatus::Held) {
            self.change_worker(worker_id, |worker| worker.not_run = NotRun { in_a_row: 0, why: why.clone() });
            self.set_standing(worker_id, WorkerStatus::Held, at, effects);
        }
        effects.push(event(EventKind::WorkerHeld, worker_id, why, at));
        Reply::Done
    }

    /// Ends a hold, and tells the leader's review to disregard the worker's earlier failures.
    fn lift_hold_and_forget_failures(
        &mut self,
        worker_id: &str,
        why: &str,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) {
        self.lift_hold(worker_id, why, at, effects);
        self.record_ending(Ending {
            worker_id: worker_id.into(),
            seq: 0,
            grade: Grade::Released,
            assigned_ms: at.log_ms,
            ended_ms: at.log_ms,
        });
    }

    /// Ends the worker's hold or throttling, if it has either.
    fn lift_hold(&mut self, worker_id: &str, why: &str, at: Stamp, effects: &mut Vec<Effect>) {
        if !self.is_held(worker_id) {
            return;
        }
        self.holds.by_worker.remove(worker_id);
        self.change_worker(worker_id, |worker| worker.not_run = NotRun::default());
        if self.has_standing(worker_id, WorkerStatus::Held) {
            self.set_standing(worker_id, WorkerStatus::Active, at, effects);
        }
        effects.push(event(EventKind::WorkerReleased, worker_id, why.to_owned(), at));
    }

    /// Applies an existing hold to a worker that has just registered. The restart may have repaired the worker, so
    /// its next trial is due at once.
    pub(super) fn resume_hold(
        &mut self,
        spec: &WorkerSpec,
        is_new: bool,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) {
        let mut hold = self.hold_of(&spec.worker_id).cloned();
        if hold.is_none() && is_new {
            hold = self.inherit_hold(spec);
        }
        let Some(hold) = hold else { return };

        let trials = hold.trials.map(|trials| Trials { next_ms: trials.next_ms.min(at.log_ms), ..trials });
        self.place_hold(&spec.worker_id, &hold.why, trials, at, effects);
    }

    /// Finds the hold of the worker that `spec` replaces under a newly generated id. If that predecessor is known
    /// to be gone, its hold is removed and returned.
    fn inherit_hold(&mut self, spec: &WorkerSpec) -> Option<Hold> {
        let lineage = lineage(spec)?;
        let same_lineage = || self.holds.by_worker.iter().filter(|(_, hold)| hold.lineage == Some(lineage));
        let is_gone = |id: &str| self.workers.get(id).is_none_or(|worker| worker.standing.is_gone());
        if let Some(gone) = same_lineage().map(|(id, _)| id).find(|id| is_gone(id)).cloned() {
            return self.holds.by_worker.remove(&gone);
        }

        // A killed worker is not yet known to be gone when its successor registers. So the new worker also gets a
        // copy of an automatic hold with the same lineage, unless another active worker on the host shows that the
        // host works.
        let (_, hold) = same_lineage().find(|(_, hold)| hold.trials.is_some())?;
        let is_active_on_same_host = |other: &Worker| {
            other.standing == WorkerStatus::Active
                && other.spec.host == spec.host
                && other.id() != spec.worker_id
        };
        (!self.workers.values().any(is_active_on_same_host)).then(|| hold.clone())
    }

    /// Updates the automatic holds of an attempt's worker and of the suspects that it is compared with.
    pub(super) fn judge_trial(&mut self, ending: &Ending, at: Stamp, effects: &mut Vec<Effect>) {
        if self.holds.by_worker.is_empty() {
            return;
        }
        // A task that names its workers allows no comparison with peers.
        let Some(task) = self.tasks.get(ending.seq).filter(|task| !task.spec.demand.names_workers()) else {
            return;
        };
        let has_passed = ending.grade == Grade::Passed;

        // An active worker is a peer. Its result is compared with each suspect's last failed trial, if that trial
        // had the same demand and was assigned no later. A pass turns the trial into a proof. A failure clears the
        // suspect's proofs, because then the tasks may be at fault.
        if self.has_standing(&ending.worker_id, WorkerStatus::Active) {
            for trials in self.holds.by_worker.values_mut().filter_map(|hold| hold.trials.as_mut()) {
                let is_alike = |failed: &&mut FailedTrial| {
                    ending.assigned_ms >= failed.assigned_ms
                        && self.tasks.get(failed.seq).is_some_and(|it| it.spec.demand == task.spec.demand)
                };
                if !trials.is_confirmed()
                    && let Some(failed) = trials.last_failed.as_mut().filter(is_alike)
                {
                    // Each failed trial is counted only once.
                    let weight = std::mem::take(&mut failed.weight);
                    trials.proofs = if has_passed { trials.proofs.saturating_add(weight) } else { 0 };
                }
            }
            return;
        }

        // Otherwise the attempt was a trial, if its worker is under an automatic hold.
        let Some(trials) = self.holds.trials_mut(&ending.worker_id) else { return };
        if has_passed {
            trials.passes_in_a_row = trials.passes_in_a_row.saturating_add(1);
            if !trials.is_confirmed() || trials.passes_in_a_row >= PASSES {
                self.lift_hold_and_forget_failures(&ending.worker_id, "it passes tasks again", at, effects);
            }
            return;
        }

        // A failure counts as a failed trial only if the attempt was assigned after the hold began, or if it timed
        // out. Other failures are part of what raised the suspicion, so they must not also confirm it.
        let timed_out = ending.grade == Grade::TimedOut;
        if timed_out || ending.assigned_ms > trials.since_ms {
            let has_uncounted_trial = trials.last_failed.is_some_and(|trial| trial.weight > 0);
            let weight = if timed_out && has_uncounted_trial { 2 } else { 1 };
            trials.last_failed =
                Some(FailedTrial { seq: ending.seq, assigned_ms: ending.assigned_ms, weight });
            trials.failed = trials.failed.saturating_add(1);
            trials.pause_ms = trials.pause_ms.saturating_mul(2).min(LONGEST_PAUSE_MS);
        }
        trials.failures = trials.failures.saturating_add(1);
        trials.passes_in_a_row = 0;
        trials.next_ms = at.log_ms.saturating_add(trials.pause_ms);
    }
}
