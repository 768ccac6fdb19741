//! How work goes compared with the past, according to the spokesman (the leader, or else the node furthest ahead).

use super::ClusterView;
use crate::Cause;
use crate::detectors::bad_worker::bad_workers;
use crate::detectors::worker_held;
use api::outcome::{Outcome, RedProject, Scope, Setback};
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

    pub(crate) fn red_projects(&self) -> &[RedProject] {
        self.trends().map_or(&[], |trends| &trends.red_projects)
    }

    pub(crate) fn red_project(&self, project: &str) -> Option<&RedProject> {
        self.red_projects().iter().find(|red| red.project == project)
    }

    /// Whether the busy workers have finished nothing for far too long, and that holds up more than private work.
    pub(crate) fn is_stall_overdue(&self) -> bool {
        self.trends().is_some_and(|trends| trends.is_stall_overdue)
    }

    /// The lost workers that could run waiting tasks which no other worker can.
    pub(crate) fn missed_workers(&self) -> &[String] {
        let spokesman = self.work.as_ref().and_then(|work| self.node(&work.from));
        spokesman.map_or(&[], |node| &node.facts.missed_workers)
    }

    /// The setbacks that have this cause as their label, the worst first.
    pub(crate) fn setbacks(&self, cause: Cause) -> impl Iterator<Item = &Setback> {
        let all = self.trends().into_iter().flat_map(|trends| &trends.setbacks);
        all.filter(move |setback| self.label_of(setback) == cause)
    }

    /// The workers that an incident with this cause blames.
    pub(crate) fn workers_named_by(&self, cause: Cause) -> BTreeSet<&String> {
        let of_workers = self.setbacks(cause).filter(|setback| setback.scope == Scope::Workers);
        let mut named = BTreeSet::from_iter(of_workers.flat_map(|setback| &setback.names));

        match cause {
            Cause::BadWorker => named.extend(bad_workers(self).iter().map(|bad| &bad.worker_id)),
            Cause::WorkerHeld => {
                named.extend(worker_held::held(self).into_iter().flat_map(|held| held.keys()))
            }
            Cause::WorkerKeepsCrashing => {
                named.extend(self.crashing_workers().iter().map(|it| &it.worker_id))
            }
            _ => {}
        }
        named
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
