//! Workers: what they can run, how much of that is in use, and their state.
//!
//! Heartbeats are not replicated. They stay in the leader's memory, and the leader logs a command only when they
//! stop.
//!
//! A worker's *standing* is its [`WorkerStatus`]. Its *instance* is an id of its process. A task's *demand* is what it
//! requires of a worker. `Machine::records_hash` is the sum of the hashes of all records, and is part of the machine's
//! checksum.

use super::attempts::AttemptEnd;
use super::checksum::Canon;
use super::effect::{Effect, EventKind};
use super::queue::Demand;
use super::survey::Form;
use super::tasks::Task;
use super::worker_backoff::{NotRun, PROBE_INTERVAL_MS};
use super::{Machine, event, refused, unknown_worker, wall};
use crate::command::{Reply, Stamp, WorkerSpec};
use api::ErrorCode;
use api::task::AttemptOutcome;
use api::worker::{WorkerRecord, WorkerState};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Whether a worker may be given work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkerStatus {
    Active,
    /// It finishes what it has.
    Draining,
    /// It has been silent for too long, and has no leases.
    Lost,
    /// It has drained and exited, and has no leases.
    Stopped,
    /// It is throttled or has a hold, and gets at most one task at a time.
    Held,
}

impl WorkerStatus {
    /// Whether the worker's process is lost or has stopped.
    pub const fn is_gone(self) -> bool {
        matches!(self, WorkerStatus::Lost | WorkerStatus::Stopped)
    }
}

/// A registered worker.
#[derive(Debug, Clone)]
pub struct Worker {
    pub(crate) id: Arc<str>,
    pub(crate) spec: Arc<WorkerSpec>,
    pub(crate) standing: WorkerStatus,
    pub(crate) registered_wall_ms: i64,
    /// Log time of the worker's last registration or change of status. While it is throttled, each task that it
    /// could not run also sets this time.
    pub(crate) changed_log_ms: u64,
    /// The resources that its leased tasks use. They are kept when the worker registers again.
    pub(crate) taken: BTreeMap<String, u64>,
    /// Its leases, as (fencing token, task `seq`).
    pub(crate) leases: BTreeSet<(u64, u64)>,
    /// Whether the worker runs a task that must run alone.
    pub(crate) alone: bool,
    /// The attempts in a row that the worker could not run.
    pub(crate) not_run: NotRun,
    /// The worker's recent results. They are not replicated.
    pub(crate) form: Form,
    /// The hash of this record, which is part of the machine's checksum.
    pub(crate) hash: u128,
}

impl Worker {
    pub(crate) fn new(spec: WorkerSpec, wall_ms: i64, log_ms: u64) -> Self {
        let mut worker = Worker {
            id: Arc::from(spec.worker_id.as_str()),
            spec: Arc::new(spec),
            standing: WorkerStatus::Active,
            registered_wall_ms: wall_ms,
            changed_log_ms: log_ms,
            taken: BTreeMap::new(),
            leases: BTreeSet::new(),
            alone: false,
            not_run: NotRun::default(),
            form: Form::default(),
            hash: 0,
        };
        worker.hash = worker.compute_hash();
        worker
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// What it registered as.
    pub fn spec(&self) -> &WorkerSpec {
        &self.spec
    }

    /// Whether it may be given work.
    pub fn standing(&self) -> WorkerStatus {
        self.standing
    }

    /// When it registered last, Unix milliseconds.
    pub fn registered_wall_ms(&self) -> i64 {
        self.registered_wall_ms
    }

    /// How many leases it holds.
    pub fn running(&self) -> u32 {
        self.leases.len() as u32
    }

    /// How many more tasks the worker may be given. An active worker gets none while it runs a task that must run
    /// alone. A worker with the status `Held` gets one task at a time.
    pub fn free_slots(&self) -> u32 {
        match self.standing {
            WorkerStatus::Active if self.alone => 0,
            WorkerStatus::Active => self.spec.slots.saturating_sub(self.running()),
            WorkerStatus::Held => u32::from(self.leases.is_empty()),
            WorkerStatus::Draining | WorkerStatus::Lost | WorkerStatus::Stopped => 0,
        }
    }

    /// The log time from which a throttled worker may get its next task. `None` unless the status is `Held`.
    pub fn probe_at_ms(&self) -> Option<u64> {
        let is_held = self.standing == WorkerStatus::Held;
        is_held.then(|| self.changed_log_ms.saturating_add(PROBE_INTERVAL_MS))
    }

    /// How much of a resource is left.
    pub fn free_resource(&self, name: &str) -> u64 {
        let have = self.spec.resources.get(name).copied().unwrap_or(0);
        have.saturating_sub(self.taken.get(name).copied().unwrap_or(0))
    }

    /// Whether the worker's types, labels and resources would meet the demand if the worker were idle.
    pub fn could_run(&self, demand: &Demand) -> bool {
        self.spec.could_run(demand)
    }

    /// Whether the worker may be given a task with this demand now. `alone` says that the task must run alone.
    pub fn can_take(&self, demand: &Demand, alone: bool) -> bool {
        self.free_slots() > 0
            && (!alone || self.leases.is_empty())
            && self.could_run(demand)
            && demand.resources.iter().all(|(k, n)| self.free_resource(k) >= *n)
    }

    /// Its state, as the API reports it.
    pub fn state(&self) -> WorkerState {
        match self.standing {
            WorkerStatus::Lost => WorkerState::Lost,
            WorkerStatus::Stopped => WorkerState::Stopped,
            WorkerStatus::Draining => WorkerState::Draining,
            WorkerStatus::Held => WorkerState::Held,
            WorkerStatus::Active if self.free_slots() == 0 => WorkerState::Busy,
            WorkerStatus::Active => WorkerState::Active,
        }
    }

    /// A copy that is cheap to make.
    pub fn view(&self) -> WorkerView {
        WorkerView {
            spec: Arc::clone(&self.spec),
            state: self.state(),
            running: self.running(),
            held_because: (self.standing == WorkerStatus::Held).then(|| self.not_run.why.clone()),
            registered_wall_ms: self.registered_wall_ms,
            changed_log_ms: self.changed_log_ms,
        }
    }

    /// Returns the worker as the API shows it.
    pub fn record(&self) -> WorkerRecord {
        self.view().record()
    }

    /// Carries over to this new record what outlasts a registration, from the `previous` record with the same id.
    fn carry_over(&mut self, previous: Worker) {
        // Attempts already share this copy of the id.
        self.id = previous.id;
        self.taken = previous.taken;
        self.leases = previous.leases;
        self.alone = previous.alone;
        self.form = previous.form;

        // If tasks find no worker later, the leader can then say that this worker used to meet their demand.
        let offer_changed = previous.spec.labels != self.spec.labels
            || previous.spec.resources != self.spec.resources
            || previous.spec.types != self.spec.types;
        if offer_changed {
            self.form.former = Some(Arc::clone(&previous.spec));
        }

        // The same process still can't run what it could not run before. A new process gets a fresh start.
        let is_same_process = self.spec.instance.is_some() && self.spec.instance == previous.spec.instance;
        if is_same_process {
            self.not_run = previous.not_run;
            if previous.standing == WorkerStatus::Held {
                self.standing = WorkerStatus::Held;
                self.changed_log_ms = previous.changed_log_ms;
            }
            // Nothing outside this branch has changed a value that the hash covers.
            self.hash = self.compute_hash();
        }
    }

    /// Records a new lease, and reserves the resources of its task.
    pub(crate) fn add_lease(&mut self, token: u64, task: &Task) {
        self.leases.insert((token, task.spec.seq));
        self.alone = task.must_run_alone();
        for (name, amount) in &task.spec.demand.resources {
            let taken = self.taken.entry(name.clone()).or_default();
            *taken = taken.saturating_add(*amount);
        }
    }

    /// Removes a lease, and frees the resources of its task.
    pub(crate) fn remove_lease(&mut self, token: u64, seq: u64, demand: &Demand) {
        if !self.leases.remove(&(token, seq)) {
            return;
        }
        self.alone = false;
        for (name, amount) in &demand.resources {
            if let Some(taken) = self.taken.get_mut(name) {
                *taken = taken.saturating_sub(*amount);
                if *taken == 0 {
                    self.taken.remove(name);
                }
            }
        }
    }

    /// Hashes the record without its leases, which are hashed with their tasks.
    pub(crate) fn compute_hash(&self) -> u128 {
        let mut canon = Canon::new(2);
        canon.text(&self.id).texts(&self.spec.labels).amounts(&self.spec.resources);
        canon.u64(u64::from(self.spec.slots)).u64(self.spec.types.len() as u64);
        for kind in &self.spec.types {
            canon.text(kind);
        }
        canon.maybe_text(self.spec.host.as_deref()).maybe_text(self.spec.instance.as_deref());
        canon.u8(match self.standing {
            WorkerStatus::Active => 0,
            WorkerStatus::Draining => 1,
            WorkerStatus::Lost => 2,
            WorkerStatus::Stopped => 3,
            WorkerStatus::Held => 4,
        });
        canon.u64(u64::from(self.not_run.in_a_row)).text(&self.not_run.why);
        canon.i64(self.registered_wall_ms).u64(self.changed_log_ms).hash()
    }
}

/// A worker at one moment, for use outside the machine's lock.
#[derive(Debug, Clone, PartialEq)]
pub struct WorkerView {
    /// What it registered as.
    pub spec: Arc<WorkerSpec>,
    pub state: WorkerState,
    pub(super) registered_wall_ms: i64,
    pub(super) changed_log_ms: u64,
    pub(super) running: u32,
    held_because: Option<String>,
}

impl WorkerView {
    /// Returns the worker as the API shows it. The leader fills in `last_seen_ms` afterwards.
    pub fn record(&self) -> WorkerRecord {
        let WorkerSpec { worker_id, labels, resources, slots, types, host, instance } = (*self.spec).clone();
        WorkerRecord {
            worker_id,
            state: self.state,
            labels,
            resources,
            slots,
            running: self.running,
            types,
            host,
            instance,
            held_because: self.held_because.clone(),
            registered_at: wall(self.registered_wall_ms),
            last_seen_ms: None,
        }
    }
}

impl Machine {
    /// Registers a worker. An id belongs to one process until that process is lost or has stopped, because two
    /// processes with one id would run the same tasks under the same tokens.
    pub(super) fn register_worker(
        &mut self,
        spec: &WorkerSpec,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        let id = spec.worker_id.as_str();
        let is_other_live_process =
            |worker: &Worker| !worker.standing.is_gone() && worker.spec.instance != spec.instance;
        if self.workers.get(id).is_some_and(is_other_live_process) {
            return refused(
                ErrorCode::WorkerIdTaken,
                format!("another process is registered as worker `{id}`"),
            );
        }
        self.remember_registration(spec, at.log_ms);

        // A worker that sends an `instance` keeps its leases, because the check above has shown that they belong to
        // this process. Without an `instance`, the worker is assumed to have restarted, and loses its leases. Log
        // entries of the old format 1 predate that rule.
        if spec.instance.is_none() && !self.format1_rules {
            self.lose_leases(id, "was restarted", at, effects);
        }

        let previous = self.workers.remove(id);
        if previous.is_none()
            && let Err(detail) = self.make_room_for_worker(at, effects)
        {
            return refused(ErrorCode::Overloaded, detail);
        }

        let mut worker = Worker::new(spec.clone(), at.wall_ms, at.log_ms);
        worker.form.joined_ms = at.log_ms;
        let is_new = previous.is_none();
        if let Some(previous) = previous {
            self.records_hash = self.records_hash.wrapping_sub(previous.hash);
            self.past.replacements.note_return(&previous, spec);
            worker.carry_over(previous);
        } else {
            self.past.replacements.note_arrival(&worker);
        }

        self.records_hash = self.records_hash.wrapping_add(worker.hash);
        let detail = format!("{} slots, types {}", spec.slots, spec.types.join(", "));
        effects.push(Effect::WorkerChanged { worker: Box::new(worker.clone()), wall_ms: at.wall_ms });
        effects.push(event(EventKind::WorkerRegistered, &worker.id, detail, at));
        self.workers.insert(Arc::clone(&worker.id), worker);
        self.resume_hold(spec, is_new, at, effects);
        Reply::Done
    }

    /// Stops assigning tasks to the worker, and ends the leases that it hands back so that their tasks are assigned
    /// again. A lost or stopped worker keeps its status.
    pub(super) fn drain_worker(
        &mut self,
        id: &str,
        hand_back: &[u64],
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        let Some(worker) = self.workers.get(id) else { return unknown_worker(id) };

        // Only the tokens of this worker's own leases count.
        let mut handed_back_seqs = Vec::new();
        for token in hand_back {
            if let Some(&seq) = self.leases.get(token)
                && worker.leases.contains(&(*token, seq))
            {
                handed_back_seqs.push(seq);
            }
        }

        if matches!(worker.standing, WorkerStatus::Active | WorkerStatus::Held) {
            self.set_standing(id, WorkerStatus::Draining, at, effects);
            effects.push(event(EventKind::WorkerDraining, id, String::new(), at));
        }
        for seq in handed_back_seqs {
            let error = format!("worker `{id}` stopped and returned it");
            let end = AttemptEnd::unreported(AttemptOutcome::HandedBack, Some(error), at);
            self.end_attempt(seq, end, at, effects);
        }
        Reply::Done
    }

    /// Records that the worker's process is gone. A draining worker without leases becomes `Stopped`, and any other
    /// becomes `Lost`.
    pub(super) fn worker_lost(
        &mut self,
        id: &str,
        instance: Option<&str>,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        let Some(worker) = self.workers.get(id) else { return unknown_worker(id) };
        // Another process may have registered under the id since the leader proposed this command.
        let is_other_process = worker.spec.instance.as_deref() != instance;
        if worker.standing.is_gone() || is_other_process {
            return Reply::Done;
        }

        if worker.standing == WorkerStatus::Draining && worker.leases.is_empty() {
            self.remember_stop(id, at.log_ms);
            self.set_standing(id, WorkerStatus::Stopped, at, effects);
            effects.push(event(EventKind::WorkerStopped, id, String::new(), at));
            return Reply::Done;
        }

        let detail = format!("held {} leases", worker.running());
        self.remember_loss(id, at.log_ms);
        self.set_standing(id, WorkerStatus::Lost, at, effects);
        effects.push(event(EventKind::WorkerLost, id, detail, at));
        self.lose_leases(id, "stopped responding (setting worker_lost_ms)", at, effects);
        Reply::Done
    }

    pub(super) fn set_standing(
        &mut self,
        id: &str,
        standing: WorkerStatus,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) {
        self.change_worker(id, |worker| {
            worker.standing = standing;
            worker.changed_log_ms = at.log_ms;
        });
        let worker = self.workers.get(id).map(|worker| Box::new(worker.clone()));
        effects.extend(worker.map(|worker| Effect::WorkerChanged { worker, wall_ms: at.wall_ms }));
    }

    /// Changes a worker and the checksum.
    pub(super) fn change_worker(&mut self, id: &str, change: impl FnOnce(&mut Worker)) {
        let Some(worker) = self.workers.get_mut(id) else { return };
        let old = worker.hash;
        change(worker);
        worker.hash = worker.compute_hash();
        let new = worker.hash;
        self.replace_hash(old, new);
    }
}
