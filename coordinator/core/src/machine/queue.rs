//! The queue of pending tasks, grouped so that the scheduler need not look at every task.
//!
//! - A [`Demand`] is what a task requires of its worker.
//! - [`Terms`] are further requirements that come from the task's earlier attempts, such as to avoid a worker.
//! - A *class* is the set of tasks with the same demand. The scheduler sees it split by terms, as one [`ReadyClass`]
//!   each. It looks for a worker once per class, so ten thousand tasks that no worker can run cost no more than one
//!   such task.
//! - A [`Lane`] has the tasks of one run within a class, ordered by priority and then by submission. Each run has its
//!   own lane, because runs take turns. It is unrelated to a project's lanes of serial tests.
//! - A *delayed* task waits for its retry time. It joins its class once the log time has reached that time.
//! - A task is *ready*, or *due*, if it waits only for a worker.
//!
//! Invariant: a pending task is either in its class or among the delayed tasks, never in both. Tasks in other states
//! are in neither.

use super::tasks::Task;
use api::task::Requirements;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::btree_set::Iter;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::sync::Arc;

/// What a task requires of its worker. Tasks with equal demands share one `Arc<Demand>`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Demand {
    pub kind: String,
    /// Labels the worker must carry.
    pub labels: BTreeMap<String, String>,
    /// Resources it takes from the worker.
    pub resources: BTreeMap<String, u64>,
    /// Alternative sets of labels: the worker must have all labels of at least one set. Empty means no such
    /// requirement.
    pub any_of: Vec<BTreeMap<String, String>>,
}

/// What a task requires of its next worker beyond its demand, because of how its earlier attempts ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Terms {
    /// Whether the task must be the only task on its worker.
    pub alone: bool,
    /// The workers on which an attempt ended badly, sorted by id. The scheduler prefers other workers.
    pub tried: Vec<Arc<str>>,
    /// Whether a worker in `tried` could not run the task at all. The task then waits much longer for another worker.
    pub not_run: bool,
}

impl Demand {
    /// Whether it asks for certain workers by their ids.
    pub(crate) fn names_workers(&self) -> bool {
        self.any_of.iter().chain([&self.labels]).any(|labels| labels.contains_key(api::worker::ID_LABEL))
    }

    /// The demand without its task type, in the API's form.
    pub fn requirements(&self) -> Requirements {
        Requirements {
            labels: self.labels.clone(),
            resources: self.resources.clone(),
            any_of: self.any_of.clone(),
        }
    }
}

/// A group of ready tasks with the same demand and terms, which at least one of the workers in `tried` could not start.
pub(crate) struct NotStarted {
    pub(crate) demand: Arc<Demand>,
    pub(crate) tried: Vec<Arc<str>>,
    pub(crate) tasks: u64,
}

/// A task's sort key in its lane: the higher priority first, and then the lower sequence number.
pub(crate) type Place = (Reverse<u8>, u64);

/// The tasks that have the same demand.
#[derive(Debug, Default)]
struct Class {
    /// Tasks in memory with this demand, in whatever state.
    tasks: u64,
    /// The ready tasks, by terms and then by run number. No inner map or set is empty.
    ready: BTreeMap<Terms, BTreeMap<u64, BTreeSet<Place>>>,
}

impl Class {
    fn insert(&mut self, terms: Terms, run: u64, place: Place) {
        self.ready.entry(terms).or_default().entry(run).or_default().insert(place);
    }

    fn remove(&mut self, terms: &Terms, run: u64, place: Place) {
        let Some(runs) = self.ready.get_mut(terms) else { return };
        if let Some(ready) = runs.get_mut(&run) {
            ready.remove(&place);
            if ready.is_empty() {
                runs.remove(&run);
            }
        }
        if runs.is_empty() {
            self.ready.remove(terms);
        }
    }
}

/// A task that waits for its retry time.
#[derive(Debug)]
struct DelayedTask {
    demand: Arc<Demand>,
    priority: u8,
    run: u64,
    terms: Terms,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    classes: BTreeMap<Arc<Demand>, Class>,
    /// The delayed tasks, by retry time and sequence number.
    delayed: BTreeMap<(u64, u64), DelayedTask>,
    /// An index of the tasks that are in their classes, by the log time at which each became ready and its sequence
    /// number.
    waiting: BTreeSet<(u64, u64)>,
}

impl Queue {
    /// Returns the shared `Arc` for this demand, and counts one more task that uses it.
    pub(crate) fn intern(&mut self, demand: Demand) -> Arc<Demand> {
        if let Some((shared, _)) = self.classes.get_key_value(&demand) {
            let shared = Arc::clone(shared);
            if let Some(class) = self.classes.get_mut(&*shared) {
                class.tasks += 1;
            }
            return shared;
        }
        let shared = Arc::new(demand);
        self.classes.insert(Arc::clone(&shared), Class { tasks: 1, ..Class::default() });
        shared
    }

    /// Counts one task fewer that uses the demand, and removes the class when no task is left.
    pub(crate) fn release(&mut self, demand: &Demand) {
        if let Some(class) = self.classes.get_mut(demand) {
            class.tasks = class.tasks.saturating_sub(1);
            if class.tasks == 0 {
                self.classes.remove(demand);
            }
        }
    }

    /// Queues a pending task.
    pub(crate) fn push(&mut self, task: &Task, log_ms: u64) {
        let spec = &task.spec;
        let terms = task.terms();
        if task.ready_at_ms > log_ms {
            let delayed_task = DelayedTask {
                demand: Arc::clone(&spec.demand),
                priority: spec.priority,
                run: spec.run,
                terms,
            };
            self.delayed.insert((task.ready_at_ms, spec.seq), delayed_task);
        } else if let Some(class) = self.classes.get_mut(&*spec.demand) {
            class.insert(terms, spec.run, (Reverse(spec.priority), spec.seq));
            self.waiting.insert((task.ready_at_ms, spec.seq));
        }
    }

    /// Takes a pending task out, wherever it waits.
    pub(crate) fn remove(&mut self, task: &Task) {
        let spec = &task.spec;
        if self.delayed.remove(&(task.ready_at_ms, spec.seq)).is_none()
            && let Some(class) = self.classes.get_mut(&*spec.demand)
        {
            class.remove(&task.terms(), spec.run, (Reverse(spec.priority), spec.seq));
            self.waiting.remove(&(task.ready_at_ms, spec.seq));
        }
    }

    /// Moves the tasks whose retry time has come into their classes.
    pub(crate) fn promote(&mut self, log_ms: u64) {
        while let Some(entry) = self.delayed.first_entry() {
            let (ready_at_ms, seq) = *entry.key();
            if ready_at_ms > log_ms {
                break;
            }
            let DelayedTask { demand, priority, run, terms } = entry.remove();
            if let Some(class) = self.classes.get_mut(&*demand) {
                class.insert(terms, run, (Reverse(priority), seq));
                self.waiting.insert((ready_at_ms, seq));
            }
        }
    }

    /// The log time at which the longest current wait began; none if no task is due.
    pub(crate) fn waits_since_ms(&self, now_log_ms: u64) -> Option<u64> {
        let since = self.waiting.first().map(|(since, _)| *since);
        since.into_iter().chain(self.next_ready_at_ms().filter(|at| *at <= now_log_ms)).min()
    }

    /// How many tasks wait for a worker.
    pub(crate) fn waiting_len(&self) -> u64 {
        self.waiting.len() as u64
    }

    /// How many tasks wait for their retry time.
    pub(crate) fn not_due(&self, now_log_ms: u64) -> u64 {
        (self.delayed.len() - self.delayed.range(..=(now_log_ms, u64::MAX)).count()) as u64
    }

    /// The earliest retry time among the delayed tasks.
    pub(crate) fn next_ready_at_ms(&self) -> Option<u64> {
        self.delayed.first_key_value().map(|((at, _), _)| *at)
    }

    /// Counts the due tasks per demand. Examines at most `limit` classes, and at most `limit` delayed tasks.
    pub(crate) fn due_by_demand(&self, now_log_ms: u64, limit: usize) -> BTreeMap<Arc<Demand>, u64> {
        let count = |class: &Class| {
            class.ready.values().flat_map(BTreeMap::values).map(|lane| lane.len() as u64).sum()
        };
        let ready = self.classes.iter().filter(|(_, class)| !class.ready.is_empty()).take(limit);
        let mut due: BTreeMap<_, u64> =
            ready.map(|(demand, class)| (Arc::clone(demand), count(class))).collect();
        for (_, task) in self.delayed.range(..=(now_log_ms, u64::MAX)).take(limit) {
            *due.entry(Arc::clone(&task.demand)).or_default() += 1;
        }
        due
    }

    /// The ready tasks that a worker could not start.
    pub(crate) fn not_started(&self) -> impl Iterator<Item = NotStarted> {
        self.classes.iter().flat_map(|(demand, class)| {
            class.ready.iter().filter(|(terms, _)| terms.not_run).map(|(terms, runs)| NotStarted {
                demand: Arc::clone(demand),
                tried: terms.tried.clone(),
                tasks: runs.values().map(|lane| lane.len() as u64).sum(),
            })
        })
    }

    /// The classes that have something ready at `now_log_ms`.
    pub(crate) fn ready(&self, now_log_ms: u64) -> Vec<ReadyClass<'_>> {
        // Delayed tasks whose retry time has come since the last entry are ready too, but not yet in their classes.
        let mut due: BTreeMap<(&Demand, &Terms), BTreeMap<u64, Vec<Place>>> = BTreeMap::new();
        for ((_, seq), task) in self.delayed.range(..=(now_log_ms, u64::MAX)) {
            let of_class = due.entry((&task.demand, &task.terms)).or_default();
            of_class.entry(task.run).or_default().push((Reverse(task.priority), *seq));
        }

        let mut classes = Vec::new();
        for (demand, class) in &self.classes {
            for (terms, runs) in &class.ready {
                let mut due_by_run = due.remove(&(&**demand, terms)).unwrap_or_default();
                let mut lanes = Vec::with_capacity(runs.len() + due_by_run.len());
                for (run, ready) in runs {
                    lanes.push(Lane::new(*run, ready.iter(), due_by_run.remove(run).unwrap_or_default()));
                }
                lanes.extend(due_by_run.into_iter().map(|(run, due)| Lane::new(run, Iter::default(), due)));
                classes.push(ReadyClass { demand, terms, lanes });
            }
        }

        // What is left of `due` belongs to classes that have no other ready task.
        classes.extend(due.into_iter().map(|((demand, terms), runs)| {
            let lanes = runs.into_iter().map(|(run, due)| Lane::new(run, Iter::default(), due)).collect();
            ReadyClass { demand, terms, lanes }
        }));
        classes
    }
}

/// The ready tasks of one class.
pub struct ReadyClass<'a> {
    /// What every task of the class asks for.
    pub demand: &'a Demand,
    /// What each of them asks beyond that.
    pub terms: &'a Terms,
    /// Its tasks by run; there is at least one.
    pub lanes: Vec<Lane<'a>>,
}

impl ReadyClass<'_> {
    /// How many tasks it has.
    pub fn tasks(&self) -> u64 {
        self.lanes.iter().map(|lane| (lane.ready.len() + lane.due.len()) as u64).sum()
    }
}

/// The ready tasks of one run in a class. Iterating yields each task's priority and sequence number, in queue order.
/// All tasks without a run share one lane.
pub struct Lane<'a> {
    /// The run's number; 0 for none.
    pub run: u64,
    ready: Peekable<Iter<'a, Place>>,
    /// The delayed tasks that are due, in reverse order, so that `pop` gives the next one.
    due: Vec<Place>,
}

impl<'a> Lane<'a> {
    fn new(run: u64, ready: Iter<'a, Place>, mut due: Vec<Place>) -> Self {
        due.sort_unstable_by(|a, b| b.cmp(a));
        Lane { run, ready: ready.peekable(), due }
    }
}

impl Iterator for Lane<'_> {
    type Item = (u8, u64);

    fn next(&mut self) -> Option<(u8, u64)> {
        // Merge the two sorted lists: take the task with the smaller sort key.
        let place = match (self.ready.peek(), self.due.last()) {
            (Some(ready), Some(due)) if due < *ready => self.due.pop(),
            (Some(_), _) => self.ready.next().copied(),
            (None, _) => self.due.pop(),
        };
        place.map(|(Reverse(priority), seq)| (priority, seq))
    }
}
