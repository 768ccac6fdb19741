//! PURE. Finds two problems for the service's headline: probes show that no new client is served, or accepted tasks get
//! no worker.
//!
//! The *spokesman* is the node whose report on tasks and workers is used: the leader, or else the node furthest ahead.

use super::service::OUTAGE_MS;
use super::{ClusterView, Memory, NodeView};
use crate::evidence::report::{Probe, seconds_between, shorten};
use api::probe::{Phase, ProbeFailure};
use api::task::TaskState;
use api::worker::WorkerState;

/// A task that was accepted this recently shows that some clients get through.
const ACCEPTED_SECONDS: f64 = 1.5;
/// Workers that were stopped in order may be back after this time.
const WORKER_RESTART_SECONDS: f64 = 15.0;
/// The reason that the headline gives while all workers are silent.
const SILENCE: &str = "no worker is calling in";

impl NodeView {
    /// The phase in which its last probe failed.
    pub fn probe_phase(&self) -> Option<Phase> {
        self.probe.as_ref().and_then(Probe::phase)
    }

    /// How its probes fail, if they have done so for long enough to fail a client.
    pub fn lasting_probe_failure(&self) -> Option<&ProbeFailure> {
        self.probe.as_ref().filter(|probe| probe.failing_ms >= OUTAGE_MS)?.failure.as_ref()
    }
}

impl ClusterView {
    /// Whether a probe has passed all its phases at a node that reports.
    pub fn passes_probe(&self) -> bool {
        self.reporting().any(|(node, _)| node.probe.as_ref().is_some_and(|probe| probe.passed))
    }

    /// The most tasks that any node has counted since its start.
    pub(super) fn submitted(&self) -> Option<u64> {
        self.total_of("submitted")
    }

    /// The highest count that any node reports for one of its totals.
    pub(super) fn total_of(&self, name: &str) -> Option<u64> {
        self.reporting().filter_map(|(_, report)| report.totals.get(name)).max().copied()
    }
}

/// Why no new client gets a task accepted, if the probes prove that.
pub(super) fn refusal(view: &ClusterView, memory: &Memory) -> Option<String> {
    let members =
        || view.nodes.iter().filter(|node| !view.non_members.iter().any(|name| name == node.name()));
    // The probes of every member must have kept failing.
    let failures: Vec<&ProbeFailure> =
        members().map(NodeView::lasting_probe_failure).collect::<Option<_>>()?;
    let all_fail_in = |phase: Phase| failures.iter().all(|failure| failure.phase == phase);

    // The probes prove nothing if the observer itself may be at fault: its token is refused, it has never had a report,
    // or no node reports and the failures suggest the observer's own TLS setting or network.
    let none_reports = view.reporting().next().is_none();
    let any_fails_in = |phase: Phase| failures.iter().any(|failure| failure.phase == phase);
    let never_had_report = members().all(|node| node.last_report_at.is_none());
    // The nodes may have turned TLS on or off, and their clients may know that.
    let tls_may_differ =
        members().any(|node| matches!(node.failure, Some(crate::ScrapeFailure::Malformed { .. })));
    let is_in_doubt = any_fails_in(Phase::Authenticate)
        || never_had_report
        || (none_reports && (tls_may_differ || any_fails_in(Phase::Connect)));

    let accepted_at = memory.accepted_at(view);
    if is_in_doubt || accepted_at.is_some_and(|at| seconds_between(at, view.at) < ACCEPTED_SECONDS) {
        return None;
    }

    // A probe that got past the connection to its node says most about the reason.
    let behind_the_node = failures.iter().find(|failure| {
        matches!(failure.phase, Phase::Admit | Phase::Forward | Phase::Quorum | Phase::Commit)
    });
    Some(match behind_the_node.map(|failure| failure.phase) {
        Some(Phase::Forward) => "requests do not get through to the leader".to_owned(),
        Some(Phase::Quorum) => "no majority answers the leader".to_owned(),
        Some(Phase::Commit) => "the leader commits nothing".to_owned(),
        Some(_) => format!("the nodes refuse them ({})", shorten(&behind_the_node?.detail, 160)),
        None if all_fail_in(Phase::Resolve) => "the nodes' names do not resolve".to_owned(),
        None if all_fail_in(Phase::Handshake) => "the nodes' certificates are not accepted".to_owned(),
        None => "a new client gets through to no node".to_owned(),
    })
}

impl ClusterView {
    /// Whether work gets done, according to the spokesman.
    pub fn work_health(&self) -> Option<&api::work::Work> {
        self.work.as_ref().map(|work| &work.health)
    }

    /// How many workers are in one of these states.
    pub(crate) fn workers(&self, states: &[WorkerState]) -> u64 {
        states.iter().filter_map(|state| self.work.as_ref()?.workers.get(state)).sum()
    }

    /// How many tasks are in one of these states.
    pub(crate) fn tasks(&self, states: &[TaskState]) -> u64 {
        states.iter().filter_map(|state| self.work.as_ref()?.tasks.get(state)).sum()
    }

    /// Whether tasks wait, and no worker is registered that would take one.
    pub(super) fn lacks_workers(&self) -> bool {
        self.tasks(&[TaskState::Pending]) > 0 && self.workers(&[WorkerState::Active, WorkerState::Busy]) == 0
    }

    /// Whether the leader has missed two heartbeats of every worker.
    pub(super) fn are_workers_silent(&self) -> bool {
        self.workers_silent_ms().is_some()
    }

    /// For how long no worker has called the leader; none until that exceeds two heartbeats.
    pub(super) fn workers_silent_ms(&self) -> Option<u64> {
        let spokesman = self.node(&self.work.as_ref()?.from)?;
        spokesman.witness.as_ref()?.workers_silent_ms
    }

    /// What became of the workers, if there are tasks to run and the workers are gone without having said so.
    pub(crate) fn lost_workers(&self) -> Option<String> {
        if self.tasks(&[TaskState::Pending, TaskState::Assigned, TaskState::Running]) == 0 {
            return None;
        }

        let present = self.workers(&[WorkerState::Active, WorkerState::Busy]);
        Some(match (present, self.workers(&[WorkerState::Lost])) {
            (1.., _) if self.are_workers_silent() => SILENCE.to_owned(),
            (1.., 1..) if self.has_only_failing_workers(present) => {
                "workers were lost, and those that are left can't run the tasks".to_owned()
            }
            (1.., _) | (0, 0) => return None,
            (0, 1) => "the only worker was lost".to_owned(),
            (0, 2) => "both workers were lost".to_owned(),
            (0, lost) => format!("all {lost} workers were lost"),
        })
    }

    /// Whether all of the `present` workers are named as bad, while tasks wait that none of them can run.
    fn has_only_failing_workers(&self, present: u64) -> bool {
        let Some(work) = &self.work else { return false };
        let failing = work.health.bad_workers.iter().filter(|bad| bad.not_held_because.is_some());
        let tasks_wait = self.report_of(&work.from).is_some_and(|report| !report.unplaceable.is_empty());
        tasks_wait && failing.count() as u64 >= present
    }
}

/// Why the tasks that were accepted are not run.
pub(super) fn stalled_work(view: &ClusterView, memory: &Memory) -> Option<String> {
    if let Some(why) = view.lost_workers() {
        return Some(why);
    }
    if memory.worker_silence.is_some_and(|silence| silence.outlasts_election(view)) {
        return Some(SILENCE.into());
    }

    // Workers that were stopped in order get some time to come back.
    let has_waited =
        |since| view.lacks_workers() && seconds_between(since, view.at) >= WORKER_RESTART_SECONDS;
    if memory.workerless_since.is_some_and(has_waited) {
        let why = if view.workers(&[WorkerState::Held]) > 0 {
            "every worker is held"
        } else {
            "no worker is running"
        };
        return Some(why.into());
    }

    let mismatch = view.work_health()?.mismatch.as_ref()?;
    Some(format!("no active worker has {}", mismatch.requirement))
}
