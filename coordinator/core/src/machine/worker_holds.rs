//! Holds. A *hold* takes a worker out of service. An operator places it, or the leader does so automatically when
//! the worker does worse than its *peers*, the active workers. To *lift* a hold is to end it.
//!
//! An operator's hold lasts until an operator lifts it. A worker with an automatic hold is a *suspect*. A suspect gets
//! *trials*: one task at a time, if possible a task that has a retry. The hold usually begins unconfirmed.
//!
//! - One passed trial lifts an unconfirmed hold.
//! - A failed trial alone proves nothing, because the task may be at fault. It becomes a *proof* against the suspect
//!   when a peer then passes a task with the same demand.
//! - [`PROOFS_TO_CONFIRM`] proofs confirm the hold. The leader can also confirm it directly.
//! - It takes [`PASSES_TO_LIFT`] passed trials in a row to lift a confirmed hold.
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
use super::queue::Demand;
use super::survey::{Ending, Grade};
use super::version::HOLDS_SINCE;
use super::worker_backoff::NotRun;
use super::workers::WorkerStatus;
use super::{Machine, event, refused, unknown_worker};
use crate::command::{HoldChange, Reply, Stamp, WorkerSpec};
use api::ErrorCode;
use api::work::{BadWorker, Work};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of proofs that confirm an automatic hold.
const PROOFS_TO_CONFIRM: u32 = 3;
/// The number of passed trials in a row that lift a confirmed hold.
const PASSES_TO_LIFT: u32 = 3;
/// After a failure, a suspect pauses before its next trial. The pause doubles with each failed trial, between these
/// bounds.
const FIRST_PAUSE_MS: u64 = 1_000;
const LONGEST_PAUSE_MS: u64 = 20_000;
/// Under a confirmed hold, each failed trial adds this much to the extra pause before a trial that has no retry. See
/// [`Trials::due_ms`].
const EXTRA_PAUSE_STEP_MS: u64 = 10_000;
const LONGEST_EXTRA_PAUSE_MS: u64 = 300_000;
const MAX_HOLDS: usize = 5_000;
/// The reason for a hold is truncated to this length.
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
    /// The log time at which the current pause ends.
    next_ms: u64,
    /// The length of the pause between a failure and the next trial.
    pause_ms: u64,
    /// The number of failures that users are shown: those that led to the hold, and all since then.
    pub(crate) failures: u32,
    /// The number of failed trials. [`Trials::note_failure`] says which failures count as such.
    failed: u32,
    /// The latest failed trial. Only this one can still become a proof.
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
    /// How many proofs this trial yields if a peer passes: 1 or 2. The first comparison with a peer sets it to 0, so
    /// that the trial counts only once.
    weight: u32,
}

impl Trials {
    /// The log time from which the worker may get its next trial. `has_retry` says whether that task has a retry.
    ///
    /// A task without a retry would fail for good on a bad worker. So an extra pause follows the normal one before such
    /// a task is risked, unless the worker passed its last trial.
    pub(crate) fn due_ms(&self, has_retry: bool) -> u64 {
        let extra_pause_ms = if has_retry || self.passes_in_a_row > 0 {
            0
        } else if self.is_confirmed() {
            (EXTRA_PAUSE_STEP_MS * u64::from(self.failed.max(1))).min(LONGEST_EXTRA_PAUSE_MS)
        } else {
            FIRST_PAUSE_MS
        };
        self.next_ms.saturating_add(extra_pause_ms)
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.proofs >= PROOFS_TO_CONFIRM
    }

    /// Records that one of the suspect's attempts did not pass, and starts the pause before its next trial.
    ///
    /// The failure counts as a failed trial only if the attempt was assigned after the hold began, or if it timed out.
    /// Other failures are part of what raised the suspicion, so they must not also confirm it.
    fn note_failure(&mut self, ending: &Ending, log_ms: u64) {
        let timed_out = ending.grade == Grade::TimedOut;
        if timed_out || ending.assigned_ms > self.since_ms {
            // Several tasks can time out together, before any peer has a result. Only the last of them is kept, so it
            // is worth two proofs.
            let replaces_uncompared_trial = self.last_failed.is_some_and(|trial| trial.weight > 0);
            let weight = if timed_out && replaces_uncompared_trial { 2 } else { 1 };
            self.last_failed = Some(FailedTrial { seq: ending.seq, assigned_ms: ending.assigned_ms, weight });
            self.failed = self.failed.saturating_add(1);
            self.pause_ms = self.pause_ms.saturating_mul(2).min(LONGEST_PAUSE_MS);
        }

        self.failures = self.failures.saturating_add(1);
        self.passes_in_a_row = 0;
        self.next_ms = log_ms.saturating_add(self.pause_ms);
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
        let bytes = postcard::to_vec(self).unwrap_or_default();
        Canon::new(11).u128(xxhash_rust::xxh3::xxh3_128(&bytes)).hash()
    }

    pub(super) fn trials(&self, worker_id: &str) -> Option<Trials> {
        self.by_worker.get(worker_id)?.trials
    }

    fn trials_mut(&mut self, worker_id: &str) -> Option<&mut Trials> {
        self.by_worker.get_mut(worker_id)?.trials.as_mut()
    }
}

/// Returns the worker's *lineage*: a hash of its host and of what it offers, which stays the same across restarts.
///
/// Only a worker with a generated id has a lineage, because only such an id changes at each start. A generated id
/// consists of the host, a hyphen and eight random characters.
pub fn lineage(spec: &WorkerSpec) -> Option<u128> {
    let (host, random) = spec.worker_id.rsplit_once('-')?;
    let is_generated_id = spec.host.as_deref() == Some(host) && random.len() == 8;
    if !is_generated_id {
        return None;
    }

    // One label repeats the id, so it changes at each start too.
    let mut labels = spec.labels.clone();
    labels.remove(api::worker::ID_LABEL);
    let types = spec.types.join(",");
    Some(Canon::new(12).text(host).texts(&labels).amounts(&spec.resources).text(&types).hash())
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
            HoldChange::Hold { worker_id, why } => self.place_hold(worker_id, why, None, at, effects),
            HoldChange::Suspect { worker_id, why, failures, confirmed } => {
                self.place_or_confirm_automatic_hold(worker_id, why, *failures, *confirmed, at, effects)
            }
            HoldChange::Release { worker_id, why } => {
                self.lift_hold_and_forget_failures(worker_id, why, at, effects);
                Reply::Done
            }
            // The leader needs the worker. It may lift an automatic hold, but never an operator's.
            HoldChange::Reprieve { worker_id, why } => {
                if self.holds.trials(worker_id).is_some() {
                    self.lift_hold(worker_id, why, at, effects);
                }
                Reply::Done
            }
            HoldChange::Automatic { enabled } => {
                self.switch_automatic_hold(*enabled, at, effects);
                Reply::Done
            }
        }
    }

    /// Places an automatic hold on an active worker, unless automatic holds are off. If the worker has one already,
    /// the only possible change is that its hold becomes `confirmed`.
    fn place_or_confirm_automatic_hold(
        &mut self,
        worker_id: &str,
        why: &str,
        failures: u32,
        confirmed: bool,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        // A hold has no flag for "confirmed". The leader confirms it by granting it enough proofs.
        let proofs = if confirmed { PROOFS_TO_CONFIRM } else { 0 };
        if let Some(trials) = self.holds.trials_mut(worker_id) {
            trials.proofs = trials.proofs.max(proofs);
            return Reply::Done;
        }
        if self.holds.automatic_off || !self.has_standing(worker_id, WorkerStatus::Active) {
            return Reply::Done;
        }

        let trials = Trials {
            since_ms: at.log_ms,
            next_ms: at.log_ms.saturating_add(FIRST_PAUSE_MS),
            pause_ms: FIRST_PAUSE_MS,
            failures,
            proofs,
            ..Trials::default()
        };
        self.place_hold(worker_id, why, Some(trials), at, effects)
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

        let held: Vec<_> = self.workers.keys().filter(|id| self.is_held_automatically(id)).cloned().collect();
        for worker_id in held {
            self.lift_hold(&worker_id, "the automatic hold was turned off", at, effects);
        }
    }

    /// Whether the worker has an automatic hold or is throttled.
    fn is_held_automatically(&self, worker_id: &str) -> bool {
        match self.hold_of(worker_id) {
            Some(hold) => hold.trials.is_some(),
            None => self.has_standing(worker_id, WorkerStatus::Held),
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

        // A draining, stopped or lost worker keeps its status. The hold takes effect when it registers again.
        if matches!(worker.standing, WorkerStatus::Active | WorkerStatus::Held) {
            // The hold replaces any throttling. In both cases, the API shows `not_run.why` as the reason.
            self.change_worker(worker_id, |worker| worker.not_run = NotRun { in_a_row: 0, why: why.clone() });
            self.set_standing(worker_id, WorkerStatus::Held, at, effects);
        }
        effects.push(event(EventKind::WorkerHeld, worker_id, why, at));
        Reply::Done
    }

    /// Lifts a hold, and makes the leader disregard the worker's earlier failures when it next compares the workers.
    fn lift_hold_and_forget_failures(
        &mut self,
        worker_id: &str,
        why: &str,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) {
        self.lift_hold(worker_id, why, at, effects);
        self.record_release(worker_id, at.log_ms);
    }

    /// Lifts the worker's hold or ends its throttling, if it has either.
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
    /// its next trial is due at once. `is_new` says that the machine had no worker with this id.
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

    /// Returns the hold that a worker with a newly generated id inherits from a *predecessor*, which is a worker with
    /// the same lineage.
    fn inherit_hold(&mut self, spec: &WorkerSpec) -> Option<Hold> {
        let lineage = lineage(spec)?;
        let predecessors = || self.holds.by_worker.iter().filter(|(_, hold)| hold.lineage == Some(lineage));

        // If a predecessor is known to be gone, its hold moves to the new worker.
        let is_gone = |id: &str| self.workers.get(id).is_none_or(|worker| worker.standing.is_gone());
        if let Some(gone_id) = predecessors().map(|(id, _)| id).find(|id| is_gone(id)).cloned() {
            return self.holds.by_worker.remove(&gone_id);
        }

        // A killed predecessor is not yet known to be gone when the new worker registers. So the new worker gets a copy
        // of an automatic hold, unless another active worker on the host shows that the host works.
        let (_, automatic_hold) = predecessors().find(|(_, hold)| hold.trials.is_some())?;
        let host_works = self.workers.values().any(|other| {
            other.standing == WorkerStatus::Active
                && other.spec.host == spec.host
                && other.id() != spec.worker_id
        });
        if host_works { None } else { Some(automatic_hold.clone()) }
    }

    /// Updates the automatic holds after an attempt has ended. The attempt may be a suspect's trial, or a peer's
    /// attempt with which the failed trials are compared.
    pub(super) fn judge_trial(&mut self, ending: &Ending, at: Stamp, effects: &mut Vec<Effect>) {
        if self.holds.by_worker.is_empty() {
            return;
        }
        let Some(task) = self.tasks.get(ending.seq) else { return };
        // A task that names its workers allows no comparison with peers.
        if task.spec.demand.names_workers() {
            return;
        }

        if self.has_standing(&ending.worker_id, WorkerStatus::Active) {
            let demand = Arc::clone(&task.spec.demand);
            self.compare_failed_trials_with_peer(ending, &demand);
        } else {
            self.count_trial(ending, at, effects);
        }
    }

    /// Compares a peer's result with the last failed trial of each unconfirmed hold. The peer's task had `demand`.
    ///
    /// The two are comparable if they had the same demand, and the peer's attempt was not assigned before the trial. If
    /// the peer passed, the trial becomes a proof. Otherwise the tasks may be at fault, so the suspect's proofs are
    /// cleared.
    fn compare_failed_trials_with_peer(&mut self, peer_ending: &Ending, demand: &Arc<Demand>) {
        let peer_passed = peer_ending.grade == Grade::Passed;
        for trials in self.holds.by_worker.values_mut().filter_map(|hold| hold.trials.as_mut()) {
            if trials.is_confirmed() {
                continue;
            }
            let Some(trial) = trials.last_failed.as_mut() else { continue };
            let is_comparable = peer_ending.assigned_ms >= trial.assigned_ms
                && self.tasks.get(trial.seq).is_some_and(|task| task.spec.demand == *demand);
            if !is_comparable {
                continue;
            }

            trials.proofs = if peer_passed { trials.proofs.saturating_add(trial.weight) } else { 0 };
            // Each failed trial is counted only once.
            trial.weight = 0;
        }
    }

    /// Counts an attempt for or against its worker, if that worker is a suspect. Enough passes lift the hold.
    fn count_trial(&mut self, ending: &Ending, at: Stamp, effects: &mut Vec<Effect>) {
        let Some(trials) = self.holds.trials_mut(&ending.worker_id) else { return };
        if ending.grade != Grade::Passed {
            trials.note_failure(ending, at.log_ms);
            return;
        }

        trials.passes_in_a_row = trials.passes_in_a_row.saturating_add(1);
        if !trials.is_confirmed() || trials.passes_in_a_row >= PASSES_TO_LIFT {
            self.lift_hold_and_forget_failures(&ending.worker_id, "it passes tasks again", at, effects);
        }
    }
}
