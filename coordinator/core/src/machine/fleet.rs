//! Finds a worker that would take a demand (a task's requirements), without comparing every demand with every worker.
//!
//! A worker with the label `ONLY_LABEL` is *limited*: it takes only the tasks that ask for one of its labels.
//!
//! Invariant: `apply` must use [`WorkerSpec::could_run`], which treats a limited worker like any other. Earlier
//! releases don't know the label, and every node must reach the same state. The leader's planning and reports use
//! [`WorkerSpec::would_take`], which respects the label.

use super::queue::Demand;
use crate::command::WorkerSpec;
use api::worker::{ID_LABEL, ONLY_LABEL, is_within_limit};
use std::cell::{Cell, OnceCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Most workers are alike, so this many are tried before an index is built.
const TRIED_FIRST: usize = 8;
/// Building the index costs as much as many full scans, so this many searches do without it.
const FULL_SCANS: usize = 8;

/// A list of workers, with an index that is built when a search first needs it. A worker's *position* is its place in
/// the list.
pub(crate) struct Fleet<'a> {
    workers: Vec<&'a WorkerSpec>,
    /// For each trait, the positions of the workers that have it. A resource's list is sorted by the workers' amounts
    /// of that resource, the largest first.
    index: OnceCell<BTreeMap<Trait<'a>, Vec<usize>>>,
    full_scans: Cell<usize>,
}

/// Something that a worker offers and a demand can ask for.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Trait<'a> {
    Type(&'a str),
    Label(&'a str, &'a str),
    Resource(&'a str),
}

impl<'a> Fleet<'a> {
    pub(crate) fn new(workers: impl Iterator<Item = &'a WorkerSpec>) -> Self {
        Fleet { workers: workers.collect(), index: OnceCell::new(), full_scans: Cell::new(0) }
    }

    /// Returns the position of a worker that would take the demand.
    pub(crate) fn find(&self, demand: &'a Demand) -> Option<usize> {
        let first = self.workers.iter().take(TRIED_FIRST).position(|worker| worker.would_take(demand));
        if first.is_some() || self.workers.len() <= TRIED_FIRST {
            return first;
        }

        if self.full_scans.get() < FULL_SCANS {
            self.full_scans.update(|count| count + 1);
            return self.workers.iter().position(|worker| worker.would_take(demand));
        }

        if demand.any_of.is_empty() {
            return self.find_in_index(demand, None);
        }
        demand.any_of.iter().find_map(|alternative| self.find_in_index(demand, Some(alternative)))
    }

    /// Uses the index to find a worker that would take the demand. `alternative` is one of the sets of labels in the
    /// demand's `any_of`, and narrows the search further.
    fn find_in_index(
        &self,
        demand: &'a Demand,
        alternative: Option<&'a BTreeMap<String, String>>,
    ) -> Option<usize> {
        let labels = demand.labels.iter().chain(alternative.into_iter().flatten());
        let by_label = labels.map(|(key, value)| self.workers_with(Trait::Label(key, value)));
        let by_resource =
            demand.resources.iter().map(|(name, amount)| self.workers_with_enough(name, *amount));
        let by_type = self.workers_with(Trait::Type(&demand.kind));

        // A worker that has all these traits is in each of the lists, so it is enough to search the shortest list.
        let shortest = by_label.chain(by_resource).chain([by_type]).min_by_key(|list| list.len())?;
        shortest.iter().copied().find(|position| self.workers[*position].would_take(demand))
    }

    /// The positions of the workers that have this trait.
    fn workers_with(&self, wanted: Trait<'a>) -> &[usize] {
        let index = self.index.get_or_init(|| self.build_index());
        index.get(&wanted).map_or(&[][..], Vec::as_slice)
    }

    /// The positions of the workers that have at least `amount` of the resource `name`.
    fn workers_with_enough(&self, name: &'a str, amount: u64) -> &[usize] {
        // The list begins with the largest amounts, so the workers that have enough are at its start.
        let positions = self.workers_with(Trait::Resource(name));
        let has_enough = |position: &usize| self.workers[*position].resources.get(name) >= Some(&amount);
        &positions[..positions.partition_point(has_enough)]
    }

    fn build_index(&self) -> BTreeMap<Trait<'a>, Vec<usize>> {
        let mut index: BTreeMap<Trait<'a>, Vec<usize>> = BTreeMap::new();
        for (position, worker) in self.workers.iter().enumerate() {
            let types = worker.types.iter().map(|kind| Trait::Type(kind));
            let labels = worker.labels.iter().map(|(key, value)| Trait::Label(key, value));
            let resources = worker.resources.keys().map(|name| Trait::Resource(name));
            for offered in types.chain(labels).chain(resources) {
                index.entry(offered).or_default().push(position);
            }
        }

        for (offered, positions) in &mut index {
            if let Trait::Resource(name) = offered {
                positions
                    .sort_by_cached_key(|position| Reverse(self.workers[*position].resources.get(*name)));
            }
        }
        index
    }
}

/// What workers have in common that differ only in id and host.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WorkerKind<'a> {
    labels: Vec<(&'a String, &'a String)>,
    resources: &'a BTreeMap<String, u64>,
    types: &'a [String],
}

impl super::Machine {
    /// Whether some ready task fits a worker that has a free slot. In a large fleet, this is far cheaper than a plan.
    pub fn has_task_for_free_slot(&self, now_log_ms: u64) -> bool {
        let free = self.workers.values().filter(|worker| worker.free_slots() > 0);
        let fleet = Fleet::new(free.map(|worker| worker.spec()));
        self.queue.ready(now_log_ms).iter().any(|class| fleet.find(class.demand).is_some())
    }
}

impl WorkerSpec {
    /// Whether the worker has the task type, labels and resources that the demand asks for. It does not matter whether
    /// other tasks occupy those resources at present.
    pub(crate) fn could_run(&self, demand: &Demand) -> bool {
        let carries = |wanted: &BTreeMap<String, String>| {
            wanted.iter().all(|(key, value)| self.labels.get(key) == Some(value))
        };
        self.types.contains(&demand.kind)
            && carries(&demand.labels)
            && (demand.any_of.is_empty() || demand.any_of.iter().any(carries))
            && demand.resources.iter().all(|(name, amount)| self.resources.get(name) >= Some(amount))
    }

    /// Whether it could run the demand, and is not limited to other tasks.
    pub(crate) fn would_take(&self, demand: &Demand) -> bool {
        self.could_run(demand) && is_within_limit(&demand.labels, &self.labels)
    }

    pub(crate) fn kind(&self) -> WorkerKind<'_> {
        let labels = self.labels.iter().filter(|(key, _)| ![ID_LABEL, "host"].contains(&key.as_str()));
        WorkerKind { labels: labels.collect(), resources: &self.resources, types: &self.types }
    }

    /// Whether it takes only the tasks that require one of its labels, as the worker of a CI job does.
    pub(crate) fn is_limited(&self) -> bool {
        self.labels.contains_key(ONLY_LABEL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    fn demand() -> impl Strategy<Value = Demand> {
        let labels = || btree_map("[a-c]", "[1-3]", 0..3);
        ("[xy]", labels(), btree_map("[mn]", 0..4_u64, 0..2), vec(labels(), 0..3))
            .prop_map(|(kind, labels, resources, any_of)| Demand { kind, labels, resources, any_of })
    }

    fn offering(Demand { kind, labels, resources, .. }: Demand) -> WorkerSpec {
        WorkerSpec {
            worker_id: "w".into(),
            labels,
            resources,
            slots: 1,
            types: vec![kind],
            host: None,
            instance: None,
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), cases: 48, ..ProptestConfig::default() })]

        #[test]
        fn the_index_agrees_with_a_full_scan(workers in vec(demand().prop_map(offering), 0..60), demands in vec(demand(), 30)) {
            let fleet = Fleet::new(workers.iter());
            for demand in &demands {
                prop_assert_eq!(fleet.find(demand).is_some(), workers.iter().any(|worker| worker.would_take(demand)));
            }
        }
    }
}
