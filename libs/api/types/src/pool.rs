//! Whether there are enough workers: the use of slots and the waiting tasks of each pool (`GET /api/pools`).
//!
//! A *pool* is the workers that have the same labels. A worker is *in service* while it is active or busy.
//!
//! Releases up to 0.3.0 answer this route with 404.

use crate::worker::{ID_LABEL, ONLY_LABEL};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// The most pools, including [`OTHER`].
pub const MAX_POOLS: usize = 16;
/// The pool of the workers that have no labels.
pub const UNLABELLED: &str = "unlabelled";
/// The pool that stands for the smallest pools, if there are too many.
pub const OTHER: &str = "other";
/// The label by which operators name a pool. Its value always counts.
const POOL_LABEL: &str = "pool";
const MAX_NAME_CHARS: usize = 200;

/// Answer to `GET /api/pools`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Pools {
    /// The load of each pool, by name. A task that several pools could take counts in each. At most 16 are listed.
    pub pools: BTreeMap<String, PoolLoad>,
    /// The load of all pools together, in which each task counts once.
    pub total: PoolLoad,
    /// The tasks that no registered worker would take. They count in no pool, and not in `total`.
    pub unmet: WaitingTasks,
    /// True in maintenance. Tasks then wait on purpose, and none is counted.
    pub maintenance: bool,
    /// The ids of the lost workers whose place another worker has taken.
    pub replaced_workers: BTreeSet<String>,
}

/// The slots of a pool, and the tasks that wait for it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct PoolLoad {
    /// How many workers are in service.
    pub workers: u64,
    /// How many workers are held, or lost without a replacement.
    pub missing_workers: u64,
    /// The slots of the workers in service.
    pub slots: u64,
    /// How many of those slots have a task.
    pub used_slots: u64,
    /// The tasks that wait because no worker that could take them has a free slot.
    pub waiting_for_slot: WaitingTasks,
    /// The tasks that wait although slots are free, for example for a resource or for one particular worker.
    pub waiting_otherwise: WaitingTasks,
}

impl PoolLoad {
    /// Counts a worker that has `slots`, and `running` tasks.
    pub fn add_worker(
        &mut self,
        state: crate::worker::WorkerState,
        slots: u32,
        running: u32,
        is_replaced: bool,
    ) {
        use crate::worker::WorkerState::{Active, Busy, Draining, Held, Lost, Stopped};
        match state {
            Active | Busy => {
                self.workers += 1;
                // A worker that has registered again with fewer slots still finishes its tasks.
                self.slots += u64::from(slots.max(running));
                self.used_slots += u64::from(running);
            }
            Held | Lost => self.missing_workers += u64::from(!is_replaced),
            Draining | Stopped => {}
        }
    }
}

/// Tasks that wait for the same reason. Tasks that wait for the time of their next attempt are not counted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct WaitingTasks {
    /// How many tasks wait.
    pub tasks: u64,
    /// For how long the oldest of them has waited.
    pub longest_ms: u64,
    /// What the oldest of them requires, for people to read. Null if no task waits.
    pub requirement: Option<String>,
}

/// Returns the name of each worker's pool, such as `gpu=a100,os=linux`, in the order of the workers' labels.
///
/// A worker's id, its host and Holdfast's own labels don't count. A label whose values tell workers apart rather than
/// pools counts without its value, as in `serial=*`. That is so if it has more than [`MAX_POOLS`] values, or if it
/// limits its worker to one CI job. If there are still too many pools, the smallest become [`OTHER`].
pub fn names<'a>(workers: impl Iterator<Item = &'a BTreeMap<String, String>> + Clone) -> Vec<String> {
    let mut values: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (key, value) in workers.clone().flat_map(shared_labels) {
        let known = values.entry(key.as_str()).or_default();
        if known.len() <= MAX_POOLS {
            known.insert(value.as_str());
        }
    }

    let name = |labels: &BTreeMap<String, String>| {
        let pair = |(key, value): (&String, &String)| {
            let is_varied = values.get(key.as_str()).is_some_and(|known| known.len() > MAX_POOLS);
            let is_limit = labels.get(ONLY_LABEL) == Some(key);
            let ignores_value = key != POOL_LABEL && (is_varied || is_limit);
            format!("{key}={}", if ignores_value { "*" } else { value.as_str() })
        };
        let pairs = Vec::from_iter(shared_labels(labels).map(pair));
        if pairs.is_empty() {
            UNLABELLED.to_owned()
        } else {
            crate::name::one_line(&pairs.join(","), MAX_NAME_CHARS)
        }
    };
    with_smallest_merged(workers.map(name).collect())
}

/// The labels that a worker may share with the others of its pool.
fn shared_labels(labels: &BTreeMap<String, String>) -> impl Iterator<Item = (&String, &String)> {
    labels
        .iter()
        .filter(|(key, _)| ![ID_LABEL, "host"].contains(&key.as_str()) && !key.starts_with("holdfast/"))
}

/// Renames the pools with the fewest workers to [`OTHER`], so that at most [`MAX_POOLS`] names remain.
fn with_smallest_merged(names: Vec<String>) -> Vec<String> {
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    for name in &names {
        *sizes.entry(name.as_str()).or_default() += 1;
    }
    if sizes.len() <= MAX_POOLS {
        return names;
    }

    let mut largest = Vec::from_iter(sizes);
    largest.sort_by_key(|(_, size)| Reverse(*size));
    largest.truncate(MAX_POOLS - 1);

    let is_kept = |name: &str| largest.iter().any(|(kept, _)| *kept == name);
    names.iter().map(|name| if is_kept(name) { name.clone() } else { OTHER.to_owned() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The distinct pools of `count` workers. `labels` gives the labels of the nth, separated by spaces.
    fn pools(count: usize, labels: impl Fn(usize) -> String) -> Vec<String> {
        let parse = |text: String| -> BTreeMap<String, String> {
            let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
            pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
        };
        let workers = Vec::from_iter((0..count).map(labels).map(parse));
        BTreeSet::from_iter(names(workers.iter())).into_iter().collect()
    }

    #[test]
    fn ids_hosts_and_holdfasts_labels_make_no_pool() {
        assert_eq!(pools(3, |n| format!("worker=w{n} host=h{n} holdfast/trees={n}")), [UNLABELLED]);
        assert_eq!(pools(4, |n| format!("os=linux zone={}", n % 2)), ["os=linux,zone=0", "os=linux,zone=1"]);
    }

    #[test]
    fn a_label_that_tells_workers_or_jobs_apart_counts_without_its_value() {
        assert_eq!(
            pools(1_000, |n| format!("gpu={} serial={n}", n % 2)),
            ["gpu=0,serial=*", "gpu=1,serial=*"]
        );
        assert_eq!(pools(2, |n| format!("holdfast/only=job job={n}")), ["job=*"]);
        assert_eq!(pools(2, |n| format!("holdfast/only=pool pool={n}")), ["pool=0", "pool=1"]);
    }

    #[test]
    fn the_smallest_of_too_many_pools_are_merged() {
        let found = pools(1_000, |n| if n < 10 { "zone=a".to_owned() } else { format!("own{n}=yes") });

        assert_eq!(found.len(), MAX_POOLS);
        assert!(found.contains(&"zone=a".to_owned()) && found.contains(&OTHER.to_owned()), "{found:?}");
    }
}
