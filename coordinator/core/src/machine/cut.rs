//! A *cut* is a consistent view of the state machine at one log index, which can be read while the machine keeps
//! changing. Snapshots and integrity checks read the state through a cut.
//!
//! Encoding a million tasks takes seconds, and must not block the machine. So everything but the tasks is copied when
//! the cut begins. The tasks are read afterwards, a few at a time under a short lock. If a task changes or is removed
//! before the reader has reached it, the cut keeps the old version (copy on write). The extra memory is therefore
//! limited to the tasks that change during the reading.
//!
//! Invariant: a cut yields exactly the tasks that the machine had when the cut began, each once, in the order of their
//! sequence numbers. Code that changes or removes a task must first call `TaskCut::keep`, as `Tasks::change` and
//! `Tasks::remove` do. Otherwise the hashes of the snapshot's records don't add up to the cut's checksum, and the
//! snapshot is refused.

use super::Machine;
use super::records::Head;
use super::run::Run;
use super::tasks::Task;
use super::workers::Worker;
use raft::eraftpb::ConfState;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::sync::atomic::{AtomicU64, Ordering};

/// One read stops once the texts of its tasks have reached this size.
const READ_BYTES: u64 = 4 << 20;

/// How far the tasks of a cut have been read, and the old versions that the reader still needs.
#[derive(Debug)]
pub(crate) struct TaskCut {
    id: u64,
    /// The sequence number of the newest task when the cut began.
    last_seq: u64,
    /// All tasks up to this sequence number have been read.
    cursor: u64,
    /// The old versions of unread tasks that have changed or left since the cut.
    kept: BTreeMap<u64, Task>,
}

impl TaskCut {
    pub(crate) fn new(id: u64, last_seq: u64) -> Self {
        TaskCut { id, last_seq, cursor: 0, kept: BTreeMap::new() }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Saves the task's current version if the reader still needs it. To be called before the task changes or is
    /// removed.
    pub(crate) fn keep(&mut self, seq: u64, task: &Task) {
        if seq > self.cursor && seq <= self.last_seq {
            self.kept.entry(seq).or_insert_with(|| task.clone());
        }
    }

    /// Returns the next `max` tasks, or fewer if they are large. `live_tasks` are the tasks as the machine has them.
    pub(crate) fn read(&mut self, live_tasks: &BTreeMap<u64, Box<Task>>, max: usize) -> Vec<Task> {
        if self.cursor >= self.last_seq {
            return Vec::new();
        }

        // Merge the live tasks with the kept ones by number. Where both have a task, the kept version counts.
        let range = (Excluded(self.cursor), Included(self.last_seq));
        let mut live = live_tasks.range(range).peekable();
        let mut tasks = Vec::with_capacity(max.min(4096));
        let mut bytes = 0;
        while tasks.len() < max && bytes < READ_BYTES {
            let next_kept = self.kept.first_key_value().map(|(seq, _)| *seq);
            let next = match (live.peek().map(|(seq, _)| **seq), next_kept) {
                (None, None) => break,
                (Some(live_seq), Some(kept_seq)) => live_seq.min(kept_seq),
                (Some(seq), None) | (None, Some(seq)) => seq,
            };
            let live_task = live.next_if(|(seq, _)| **seq == next);
            match self.kept.remove(&next) {
                Some(task) => tasks.push(task),
                None => tasks.extend(live_task.map(|(_, task)| Task::clone(task))),
            }
            bytes += tasks.last().map_or(0, Task::text_bytes);
            self.cursor = next;
        }

        // The last numbers may belong to tasks that were evicted before the cut. Then nothing is left to read.
        if tasks.is_empty() {
            self.cursor = self.last_seq;
        }
        tasks
    }
}

/// The parts of the state that were copied when the cut began. The tasks are read with [`Machine::read_cut`].
#[derive(Debug)]
pub struct Cut {
    pub(crate) id: u64,
    pub(crate) head: Head,
    pub(crate) workers: Vec<Worker>,
    pub(crate) runs: Vec<Run>,
    pub(crate) holds: super::worker_holds::Holds,
    pub(crate) revocations: std::sync::Arc<super::Revocations>,
    migrating: bool,
}

impl Cut {
    /// Whether a snapshot that is written from this cut will replace files of format 1.
    pub fn is_migrating(&self) -> bool {
        self.migrating
    }

    /// Index of the last entry in it.
    pub fn index(&self) -> u64 {
        self.head.applied_index
    }

    /// Term of that entry.
    pub fn term(&self) -> u64 {
        self.head.applied_term
    }

    /// The voters and learners at the cut's index.
    pub fn conf_state(&self) -> ConfState {
        self.head.members.conf_state()
    }

    /// Returns the state without its members, for an archive that belongs to no cluster.
    pub fn without_members(mut self) -> Cut {
        let members_hash = self.head.members.hash();
        self.head.members = Default::default();
        self.head.checksum = self.head.checksum.wrapping_sub(members_hash);
        self.head.cluster_state_hash = self.head.cluster_state_hash.wrapping_sub(members_hash);
        self
    }

    /// The checksum of the state.
    pub fn checksum(&self) -> u128 {
        self.head.checksum
    }
}

/// The tasks that one call of [`Machine::read_cut`] returns.
#[derive(Debug)]
pub struct CutTasks(pub(crate) Vec<Task>);

impl CutTasks {
    /// True at the end of the cut.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }
}

/// Adds up the hashes of a cut's records, to compare the sum with the checksum that the machine keeps incrementally.
#[derive(Debug)]
pub struct CutSum {
    expected: u128,
    sum: u128,
    /// The id of the first task whose cached hash does not match its content.
    damaged_task_id: Option<String>,
}

impl CutSum {
    /// Begins with everything but the tasks.
    pub fn new(cut: &Cut) -> Self {
        let mut sum = cut.head.cluster_state_hash;
        for (name, lease) in &cut.head.named {
            sum = sum.wrapping_add(lease.compute_hash(name));
        }
        for (key, done) in &cut.head.keys {
            sum = sum.wrapping_add(done.compute_hash(key));
        }
        for worker in &cut.workers {
            sum = sum.wrapping_add(worker.compute_hash());
        }
        for run in &cut.runs {
            sum = sum.wrapping_add(run.recompute_hash());
        }
        CutSum { expected: cut.head.checksum, sum, damaged_task_id: None }
    }

    /// Adds tasks, recomputing their hashes.
    pub fn add(&mut self, tasks: &CutTasks) {
        for task in &tasks.0 {
            let hash = task.recompute_hash();
            if hash != task.hash && self.damaged_task_id.is_none() {
                self.damaged_task_id = Some(task.spec.id.to_string());
            }
            self.sum = self.sum.wrapping_add(hash);
        }
    }

    /// Fails if a task was damaged, or if the sum differs from the cut's checksum.
    pub fn finish(self) -> Result<(), String> {
        if let Some(id) = self.damaged_task_id {
            return Err(format!("the record of task `{id}` does not match its hash"));
        }
        if self.sum != self.expected {
            return Err(format!(
                "the records add up to checksum {:032x}, but the machine has {:032x}",
                self.sum, self.expected
            ));
        }
        Ok(())
    }
}

impl Machine {
    /// Begins a cut at the present index. Only the newest cut can be read.
    pub fn begin_cut(&mut self) -> Cut {
        // Cut ids are unique in the process, not only in this machine. Installing a snapshot replaces the machine, and
        // the reader of an old cut must not match a cut of the new machine.
        static CUTS: AtomicU64 = AtomicU64::new(1);
        let id = CUTS.fetch_add(1, Ordering::Relaxed);
        self.tasks.begin_cut(id, self.last_seq);
        self.cut_of(id)
    }

    /// Copies everything but the tasks into a cut with this id.
    pub(super) fn cut_of(&self, id: u64) -> Cut {
        let workers = self.workers.values().cloned().collect();
        let runs = self.runs.all().cloned().collect();
        Cut {
            id,
            head: Head::of(self),
            workers,
            runs,
            holds: self.holds.clone(),
            revocations: self.revocations.clone(),
            migrating: self.migrating,
        }
    }

    /// Returns the next tasks of a cut. The list is empty at the cut's end. Returns `None` if a newer cut has replaced
    /// this cut.
    pub fn read_cut(&mut self, cut: &Cut, max: usize) -> Option<CutTasks> {
        self.tasks.read_cut(cut.id, max).map(CutTasks)
    }

    /// Forgets a cut that was read, or is not wanted any more.
    pub fn end_cut(&mut self, cut: &Cut) {
        self.tasks.end_cut(cut.id);
    }
}
