//! The queue of pending tasks, grouped so that the scheduler need not look at every task.
//!
//! - A [`Demand`] is what a task requires of its worker.
//! - [`Terms`] are further requirements that come from the task's earlier attempts, such as to avoid a worker.
//! - A *class* is the set of tasks with the same demand. The scheduler sees it split by terms, as one [`ReadyClass`]
//!   each. It looks for a worker once per class, so ten thousand tasks that no worker can run cost no more than one
//!   such task.
//! - A [`Lane`] has the tasks of one run within a class, ordered by priority and then by submission. Each run has its
//!   own lane, because runs take turns. It is unrelated to a project's lanes of serial tests.
//! - A *delayed* task waits for its retry time. It is *promoted*, which moves it into its class, once the machine's log
//!   time has reached that time.
//! - The machine's log time advances only when an entry is applied, so a query can be made at a later time. A delayed
//!   task whose retry time has come by then is *unpromoted*.
//! - A task is *ready*, or *due*, if it waits only for a worker. So the ready tasks are those in the classes, and the
//!   unpromoted ones.
//! - [Errands](super::errands) are scheduled like any task, but the counts and times of waiting tasks leave them out.
//!
//! Invariant: a pending task is either in its class or among the delayed tasks, never in both. Tasks in other states
//! are in neither.

use super::tasks::Task;
use api::task::{MAX_PRIORITY, Requirements};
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

/// A group of ready tasks with the same demand and terms, which at least one of the workers in `tried` could not run
/// at all ([`Terms::not_run`]).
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
    /// The tasks that are in this class, by terms and then by run number. No inner map or set is empty.
    by_terms: BTreeMap<Terms, BTreeMap<u64, BTreeSet<Place>>>,
    /// How many of the tasks in `by_terms` are errands.
    errands: u64,
}

impl Class {
    fn insert(&mut self, terms: Terms, run: u64, place: Place) {
        self.by_terms.entry(terms).or_default().entry(run).or_default().insert(place);
    }

    fn remove(&mut self, terms: &Terms, run: u64, place: Place) {
        let Some(runs) = self.by_terms.get_mut(terms) else { return };
        if let Some(places) = runs.get_mut(&run) {
            places.remove(&place);
            if places.is_empty() {
                runs.remove(&run);
            }
        }
        if runs.is_empty() {
            self.by_terms.remove(terms);
        }
    }

    fn count_waiting(&self) -> u64 {
        let ready: usize = self.by_terms.values().flat_map(BTreeMap::values).map(BTreeSet::len).sum();
        (ready as u64).saturating_sub(self.errands)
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
    /// number. Errands are left out.
    in_classes: BTreeSet<(u64, u64)>,
    /// The sequence numbers of the pending errands.
    errands: BTreeSet<u64>,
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
        if spec.is_errand() {
            self.errands.insert(spec.seq);
        }

        let terms = task.terms();
        if task.ready_at_ms > log_ms {
            let delayed_task = DelayedTask {
                demand: Arc::clone(&spec.demand),
                priority: spec.priority,
                run: spec.run,
                terms,
            };
            self.delayed.insert((task.ready_at_ms, spec.seq), delayed_task);
        } else {
            self.enter_class(
                &spec.demand,
                terms,
                spec.run,
                (Reverse(spec.priority), spec.seq),
                task.ready_at_ms,
            );
        }
    }

    fn enter_class(&mut self, demand: &Demand, terms: Terms, run: u64, place: Place, ready_at_ms: u64) {
        let Some(class) = self.classes.get_mut(demand) else { return };
        class.insert(terms, run, place);

        let (_, seq) = place;
        if self.errands.contains(&seq) {
            class.errands += 1;
        } else {
            self.in_classes.insert((ready_at_ms, seq));
        }
    }

    /// Takes a pending task out, wherever it waits.
    pub(crate) fn remove(&mut self, task: &Task) {
        let spec = &task.spec;
        let was_errand = self.errands.remove(&spec.seq);
        let was_delayed = self.delayed.remove(&(task.ready_at_ms, spec.seq)).is_some();
        if !was_delayed && let Some(class) = self.classes.get_mut(&*spec.demand) {
            class.remove(&task.terms(), spec.run, (Reverse(spec.priority), spec.seq));
            class.errands = class.errands.saturating_sub(u64::from(was_errand));
            self.in_classes.remove(&(task.ready_at_ms, spec.seq));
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
            self.enter_class(&demand, terms, run, (Reverse(priority), seq), ready_at_ms);
        }
    }

    /// The delayed tasks whose retry time has come at `now_log_ms`, each with its key in `delayed`.
    fn unpromoted(&self, now_log_ms: u64) -> impl Iterator<Item = (&(u64, u64), &DelayedTask)> {
        self.delayed.range(..=(now_log_ms, u64::MAX))
    }

    /// The unpromoted tasks that are not errands.
    fn unpromoted_work(&self, now_log_ms: u64) -> impl Iterator<Item = (&(u64, u64), &DelayedTask)> {
        self.unpromoted(now_log_ms).filter(|((_, seq), _)| !self.errands.contains(seq))
    }

    /// The sequence numbers of the pending errands.
    pub(crate) fn errands(&self) -> impl Iterator<Item = u64> {
        self.errands.iter().copied()
    }

    pub(crate) fn errands_len(&self) -> u64 {
        self.errands.len() as u64
    }

    /// The earliest log time at which one of the ready tasks became ready. `None` if no task is ready.
    pub(crate) fn waits_since_ms(&self, now_log_ms: u64) -> Option<u64> {
        let first_in_class_ms = self.in_classes.first().map(|(ready_at_ms, _)| *ready_at_ms);
        let first_unpromoted_ms =
            self.unpromoted_work(now_log_ms).next().map(|((ready_at_ms, _), _)| *ready_at_ms);
        [first_in_class_ms, first_unpromoted_ms].into_iter().flatten().min()
    }

    /// How many tasks wait for a worker, not counting the unpromoted ones.
    pub(crate) fn waiting_len(&self) -> u64 {
        self.in_classes.len() as u64
    }

    /// How many tasks still wait for their retry time.
    pub(crate) fn not_due(&self, now_log_ms: u64) -> u64 {
        (self.delayed.len() - self.unpromoted(now_log_ms).count()) as u64
    }

    /// The earliest retry time among the delayed tasks.
    pub(crate) fn next_ready_at_ms(&self) -> Option<u64> {
        self.delayed.first_key_value().map(|((at, _), _)| *at)
    }

    /// Counts the ready tasks per demand. Examines at most `limit` classes, and at most `limit` unpromoted tasks.
    pub(crate) fn due_by_demand(&self, now_log_ms: u64, limit: usize) -> BTreeMap<Arc<Demand>, u64> {
        let mut counts: BTreeMap<Arc<Demand>, u64> = BTreeMap::new();
        let by_class = self.classes.iter().map(|(demand, class)| (demand, class.count_waiting()));
        for (demand, waiting) in by_class.filter(|(_, waiting)| *waiting > 0).take(limit) {
            counts.insert(Arc::clone(demand), waiting);
        }
        for (_, task) in self.unpromoted_work(now_log_ms).take(limit) {
            *counts.entry(Arc::clone(&task.demand)).or_default() += 1;
        }
        counts
    }

    /// The sequence number of the first task of each priority, in each lane of the demand's class. This finds the task
    /// that was submitted first without reading the whole class.
    pub(crate) fn first_of_each_priority(&self, demand: &Demand) -> Vec<u64> {
        let Some(class) = self.classes.get(demand) else { return Vec::new() };

        let mut first_tasks = Vec::new();
        for places in class.by_terms.values().flat_map(BTreeMap::values) {
            for priority in (0..=MAX_PRIORITY).map(Reverse) {
                let of_priority = places.range((priority, 0)..=(priority, u64::MAX));
                first_tasks.extend(of_priority.map(|(_, seq)| *seq).find(|seq| !self.errands.contains(seq)));
            }
        }
        first_tasks
    }

    /// The tasks in the classes that a worker could not run at all.
    pub(crate) fn not_started(&self) -> impl Iterator<Item = NotStarted> {
        self.classes.iter().flat_map(|(demand, class)| {
            class.by_terms.iter().filter(|(terms, _)| terms.not_run).map(|(terms, runs)| NotStarted {
                demand: Arc::clone(demand),
                tried: terms.tried.clone(),
                tasks: runs.values().map(|places| places.len() as u64).sum(),
            })
        })
    }

    /// All tasks that are ready at `now_log_ms`, grouped by demand and terms.
    pub(crate) fn ready(&self, now_log_ms: u64) -> Vec<ReadyClass<'_>> {
        // Group the unpromoted tasks as the classes group theirs: by demand and terms, and then by run.
        let mut unpromoted: BTreeMap<(&Demand, &Terms), BTreeMap<u64, Vec<Place>>> = BTreeMap::new();
        for ((_, seq), task) in self.unpromoted(now_log_ms) {
            let by_run = unpromoted.entry((&task.demand, &task.terms)).or_default();
            by_run.entry(task.run).or_default().push((Reverse(task.priority), *seq));
        }

        // List the tasks in the classes, and take the matching groups out of `unpromoted` to join them.
        let mut classes = Vec::new();
        for (demand, class) in &self.classes {
            for (terms, runs) in &class.by_terms {
                let mut unpromoted_by_run = unpromoted.remove(&(&**demand, terms)).unwrap_or_default();
                let mut lanes = Vec::with_capacity(runs.len() + unpromoted_by_run.len());
                for (run, in_class) in runs {
                    let unpromoted_of_run = unpromoted_by_run.remove(run).unwrap_or_default();
                    lanes.push(Lane::new(*run, in_class.iter(), unpromoted_of_run));
                }
                for (run, places) in unpromoted_by_run {
                    lanes.push(Lane::only_unpromoted(run, places));
                }
                classes.push(ReadyClass { demand, terms, lanes });
            }
        }

        // The remaining groups matched no task in a class.
        for ((demand, terms), by_run) in unpromoted {
            let lanes = by_run.into_iter().map(|(run, places)| Lane::only_unpromoted(run, places)).collect();
            classes.push(ReadyClass { demand, terms, lanes });
        }
        classes
    }
}

/// The ready tasks that have the same demand and the same terms.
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
        self.lanes.iter().map(|lane| (lane.in_class.len() + lane.unpromoted.len()) as u64).sum()
    }
}

/// The ready tasks of one run in a class. Iterating yields each task's priority and sequence number, in queue order.
/// All tasks without a run share one lane.
pub struct Lane<'a> {
    /// The run's number; 0 for none.
    pub run: u64,
    in_class: Peekable<Iter<'a, Place>>,
    /// Sorted in reverse order, so that `pop` gives the next task.
    unpromoted: Vec<Place>,
}

impl<'a> Lane<'a> {
    fn new(run: u64, in_class: Iter<'a, Place>, mut unpromoted: Vec<Place>) -> Self {
        unpromoted.sort_unstable_by(|a, b| b.cmp(a));
        Lane { run, in_class: in_class.peekable(), unpromoted }
    }

    fn only_unpromoted(run: u64, unpromoted: Vec<Place>) -> Self {
        Lane::new(run, Iter::default(), unpromoted)
    }
}

impl Iterator for Lane<'_> {
    type Item = (u8, u64);

    fn next(&mut self) -> Option<(u8, u64)> {
        // Merge the two sorted lists: take the task with the smaller sort key.
        let place = match (self.in_class.peek(), self.unpromoted.last()) {
            (Some(in_class), Some(unpromoted)) if unpromoted < *in_class => self.unpromoted.pop(),
            (Some(_), _) => self.in_class.next().copied(),
            (None, _) => self.unpromoted.pop(),
        };
        place.map(|(Reverse(priority), seq)| (priority, seq))
    }
}
