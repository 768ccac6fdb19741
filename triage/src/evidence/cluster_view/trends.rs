//! How work goes compared with the past, according to the spokesman (the leader, or else the node furthest ahead).

use super::ClusterView;
use crate::Cause;
use api::outcome::{Outcome, Scope, Setback};
use api::past::{CrashingWorker, LostCapacity, StarvedRun, WorkTrends};
use std::collections::BTreeSet;

impl ClusterView {
    /// The trends that the cluster's spokesman reports. They are empty if it runs an earlier release.
    pub(crate) fn trends(&self) -> Option<&WorkTrends> {
        Some(&self.node(&self.work.as_ref()?.from)?.facts.trends)
    }

    pub(crate) fn crashing_workers(&self) -> &[CrashingWorker] {
        self.trends().map_or(&[], |trends| &trends.crashing_workers)
    }

    pub(crate) fn lost_capacity(&self) -> Option<&LostCapacity> {
        self.trends()?.lost_capacity.as_ref()
    }

    /// How many of the lost workers have a replacement, so that nobody misses them.
    pub fn replaced_workers(&self) -> u64 {
        self.trends().map_or(0, |trends| trends.replaced_workers)
    }

    pub(crate) fn starved_runs(&self) -> &[StarvedRun] {
        self.trends().map_or(&[], |trends| &trends.starved_runs)
    }

    /// The setbacks that have this cause as their label, the worst first.
    pub(crate) fn setbacks(&self, cause: Cause) -> impl Iterator<Item = &Setback> {
        let all = self.trends().into_iter().flat_map(|trends| &trends.setbacks);
        all.filter(move |setback| self.label_of(setback) == cause)
    }

    /// Whether every worker that does worse than its peers is one that keeps crashing.
    pub(crate) fn crashes_explain_bad_workers(&self) -> bool {
        self.bad_worker_ids().all(|id| self.crashing_workers().iter().any(|worker| worker.worker_id == *id))
    }

    /// The workers that the leader lists as bad, and those that are at fault for a setback.
    pub(crate) fn bad_worker_ids(&self) -> impl Iterator<Item = &String> {
        let listed = self.work_health().into_iter().flat_map(|work| &work.bad_workers);
        let at_fault = self.setbacks(Cause::BadWorker).flat_map(|setback| &setback.names);
        listed.map(|bad| &bad.worker_id).chain(at_fault)
    }

    fn label_of(&self, setback: &Setback) -> Cause {
        // The leader may have other evidence against the same workers. That is one incident, which has both.
        let listed = self.work_health().into_iter().flat_map(|work| &work.bad_workers);
        let listed_ids = BTreeSet::from_iter(listed.map(|bad| &bad.worker_id));
        let are_listed_as_bad = listed_ids == BTreeSet::from_iter(&setback.names);

        match setback.scope {
            Scope::Workers if setback.is_fault || are_listed_as_bad => Cause::BadWorker,
            Scope::Workers => Cause::WorkersDiffer,
            Scope::Test if setback.outcome == Outcome::Overdue => Cause::TestHangs,
            Scope::Test => Cause::TestFlaky,
            _ => Cause::RunsFailing,
        }
    }
}
