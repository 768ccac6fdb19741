//! How work goes compared with the past, according to the spokesman (the leader, or else the node furthest ahead).

use super::ClusterView;
use api::outcome::RedProject;
use api::past::{CrashingWorker, LostCapacity, StarvedRun, WorkTrends};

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
}
