//! Pairs each worker that has gone with the worker that has taken its place under another id.
//!
//! A Kubernetes Deployment or an autoscaler starts the new worker before the old one ends, or after it. So a worker that
//! goes looks for a *newcomer*, which has lately joined and replaces nobody yet. If there is none, it leaves a *vacancy*
//! for the next worker that joins.
//!
//! Invariant: every entry is about a worker that has a record in the machine, which bounds their number.

use crate::command::WorkerSpec;
use crate::machine::checksum::Canon;
use crate::machine::{Worker, WorkerStatus};
use api::worker::ID_LABEL;
use std::collections::{BTreeMap, BTreeSet};

/// A replacement may join this long before a draining predecessor ends, because that one first finishes its tasks.
const DRAIN_OVERLAP_MS: u64 = 5 * 60_000;
/// The same for a predecessor that fails. A worker that joined earlier has enlarged the pool, so the failure is a loss.
const FAILURE_OVERLAP_MS: u64 = 60_000;
/// Workers that join within this time were started together, so none of them replaces another.
const TOGETHER_MS: u64 = 10_000;

/// Sorts workers by their pool, and then by when they joined.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    pool: u128,
    joined_ms: u64,
    worker_id: String,
}

impl Key {
    fn of(worker: &Worker) -> Key {
        Key {
            pool: pool_of(&worker.spec),
            joined_ms: worker.form.joined_ms,
            worker_id: worker.id().to_owned(),
        }
    }
}

/// A hash of the worker's types and labels. Resources are left out, because a replacement may get another machine.
fn pool_of(spec: &WorkerSpec) -> u128 {
    let mut labels = spec.labels.clone();
    labels.remove(ID_LABEL);
    labels.remove("host");
    Canon::new(14).texts(&labels).text(&spec.types.join(",")).hash()
}

/// Whether a worker with `new_slots` is large enough to replace one with `old_slots`.
fn is_large_enough(new_slots: u32, old_slots: u32) -> bool {
    new_slots >= old_slots.div_ceil(2)
}

/// Removes and returns the first worker of the pool that joined at `since_ms` or later, and whose slots `fit`.
fn take_first(
    workers: &mut BTreeMap<Key, u32>,
    pool: u128,
    since_ms: u64,
    fit: impl Fn(u32) -> bool,
) -> Option<Key> {
    let from = Key { pool, joined_ms: since_ms, worker_id: String::new() };
    let mut of_pool = workers.range(from..).take_while(|(key, _)| key.pool == pool);
    let found = of_pool.find(|(_, slots)| fit(**slots))?.0.clone();
    workers.remove(&found);
    Some(found)
}

#[derive(Debug, Default)]
pub(in crate::machine) struct Replacements {
    /// The newcomers, with their slots.
    newcomers: BTreeMap<Key, u32>,
    /// The workers that have left a vacancy, with their slots.
    vacancies: BTreeMap<Key, u32>,
    /// The ids of the workers that are gone and have a replacement.
    replaced: BTreeSet<String>,
}

impl Replacements {
    /// Notes a worker whose id is new.
    pub(in crate::machine) fn note_arrival(&mut self, worker: &Worker) {
        let key = Key::of(worker);
        let slots = worker.spec.slots;
        if let Some(gone) = take_first(&mut self.vacancies, key.pool, 0, |old| is_large_enough(slots, old)) {
            self.replaced.insert(gone.worker_id);
        } else {
            self.newcomers.insert(key, slots);
        }
    }

    /// Notes that a known worker registers again, as `spec`.
    pub(in crate::machine) fn note_return(&mut self, known: &Worker, spec: &WorkerSpec) {
        if known.standing.is_gone() || pool_of(&known.spec) != pool_of(spec) {
            self.forget(known);
        }
    }

    /// Notes that a worker has stopped or failed at `ended_ms`. Returns whether its replacement had joined by then.
    pub(super) fn note_departure(&mut self, worker: &Worker, ended_ms: u64) -> bool {
        let key = Key::of(worker);
        let slots = worker.spec.slots;
        self.newcomers.remove(&key);

        let is_draining = worker.standing == WorkerStatus::Draining;
        let overlap_ms = if is_draining { DRAIN_OVERLAP_MS } else { FAILURE_OVERLAP_MS };
        let since_ms = ended_ms.saturating_sub(overlap_ms).max(key.joined_ms + TOGETHER_MS);
        let Some(newcomer) =
            take_first(&mut self.newcomers, key.pool, since_ms, |new| is_large_enough(new, slots))
        else {
            self.vacancies.insert(key, slots);
            return false;
        };
        self.replaced.insert(key.worker_id);
        newcomer.joined_ms <= ended_ms
    }

    pub(in crate::machine) fn forget(&mut self, worker: &Worker) {
        let key = Key::of(worker);
        self.newcomers.remove(&key);
        self.vacancies.remove(&key);
        self.replaced.remove(worker.id());
    }

    /// The ids of the workers that are gone and have a replacement.
    pub(in crate::machine) fn replaced(&self) -> &BTreeSet<String> {
        &self.replaced
    }
}
