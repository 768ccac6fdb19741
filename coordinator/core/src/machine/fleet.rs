//! Finds a worker that would take a demand (a task's requirements), without comparing every demand with every worker.
//!
//! A worker with the label `ONLY_LABEL` is *limited*: it takes only the tasks that ask for one of its labels.
//!
//! Invariant: `apply` must use [`WorkerSpec::could_run`], which ignores that limit. Earlier versions of the program
//! don't know the label, and every node must reach the same state. The leader's planning and reports use
//! [`WorkerSpec::would_take`], which respects the limit.

use super::queue::Demand;
use crate::command::WorkerSpec;
use api::worker::{ONLY_LABEL, is_within_limit};
use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Most workers are alike, so this many are tried before an index is built.
const TRIED_FIRST: usize = 8;

/// A set of workers, indexed on demand.
pub(crate) struct Fleet<'a> {
    workers: Vec<&'a WorkerSpec>,
    /// For each trait, the positions in `workers` of the workers that have it.
    index: OnceCell<BTreeMap<Trait<'a>, Vec<usize>>>,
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
        Fleet { workers: workers.collect(), index: OnceCell::new() }
    }

    /// Returns the position of a worker that would take the demand. In a large fleet, the index narrows the search to
    /// the workers that have the rarest trait that the demand asks for.
    pub(crate) fn find(&self, demand: &'a Demand) -> Option<usize> {
        let fits = |at: &usize| self.workers[*at].would_take(demand);
        let first = (0..self.workers.len().min(TRIED_FIRST)).find(fits);
        if first.is_some() || self.workers.len() <= TRIED_FIRST {
            return first;
        }

        let index = self.index.get_or_init(|| self.build_index());

        // These two return the positions of the workers that have a trait, or enough of a resource.
        let having = |wanted: Trait<'a>| index.get(&wanted).map_or(&[][..], Vec::as_slice);
        let having_enough = |(name, amount): (&'a String, &u64)| {
            let all = having(Trait::Resource(name));
            &all[..all.partition_point(|at| self.workers[*at].resources.get(name) >= Some(amount))]
        };

        // A worker that fits is in the list of every trait that is asked for, so search only the shortest list.
        let find_with_labels = |alternative: &'a BTreeMap<String, String>| {
            let labels =
                demand.labels.iter().chain(alternative).map(|(key, value)| having(Trait::Label(key, value)));
            let lists = labels
                .chain(demand.resources.iter().map(having_enough))
                .chain([having(Trait::Type(&demand.kind))]);
            lists.min_by_key(|list| list.len())?.iter().copied().find(fits)
        };

        if demand.any_of.is_empty() {
            find_with_labels(&demand.labels)
        } else {
            demand.any_of.iter().find_map(find_with_labels)
        }
    }

    /// The workers with each trait; for a resource, those with the most of it first.
    fn build_index(&self) -> BTreeMap<Trait<'a>, Vec<usize>> {
        let mut index: BTreeMap<Trait<'a>, Vec<usize>> = BTreeMap::new();
        for (at, worker) in self.workers.iter().enumerate() {
            let types = worker.types.iter().map(|kind| Trait::Type(kind));
            let labels = worker.labels.iter().map(|(key, value)| Trait::Label(key, value));
            for offered in
                types.chain(labels).chain(worker.resources.keys().map(|name| Trait::Resource(name)))
            {
                index.entry(offered).or_default().push(at);
            }
        }
        for (offered, workers) in &mut index {
            if let Trait::Resource(name) = offered {
                workers.sort_by_cached_key(|at| Reverse(self.workers[*at].resources.get(*name)));
            }
        }
        index
    }
}

impl WorkerSpec {
    /// Whether the worker has the task type, labels and resources that the demand asks for. Resources that are in use
    /// count too.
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
