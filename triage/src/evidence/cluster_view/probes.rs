//! PURE. Finds two problems for the service's headline: probes show that no new client is served, or accepted tasks get
//! no worker.
//!
//! The *spokesman* is the node whose report on tasks and workers is used: the leader, or else the node furthest ahead.

use super::service::OUTAGE_MS;
use super::{ClusterView, Memory, NodeView};
use crate::evidence::report::{Probe, seconds_between, shorten};
use api::condition::Program;
use api::probe::{Phase, ProbeFailure};
use api::task::TaskState;
use api::worker::WorkerState;
use program::condition::Reason;

/// A task that was accepted this recently shows that some clients get through.
const ACCEPTED_SECONDS: f64 = 1.5;
/// How long a probe takes to fail, and the next round to show that.
const PROBE_SECONDS: f64 = 3.5;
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
    let is_member = |node: &&NodeView| !view.non_members.iter().any(|name| name == node.name());
    let members: Vec<&NodeView> = view.nodes.iter().filter(is_member).collect();

    // The probes of every member must have kept failing.
    let mut failures = Vec::new();
    for member in &members {
        failures.push(member.lasting_probe_failure()?);
    }

    let has_just_accepted_task =
        memory.accepted_at(view).is_some_and(|at| seconds_between(at, view.at) < ACCEPTED_SECONDS);
    if has_just_accepted_task || may_be_observers_fault(view, memory, &members, &failures) {
        return None;
    }
    Some(describe_failures(&failures))
}

/// Whether the probes may fail only for this observer, and so prove nothing about other clients.
fn may_be_observers_fault(
    view: &ClusterView,
    memory: &Memory,
    members: &[&NodeView],
    failures: &[&ProbeFailure],
) -> bool {
    let any_fails_in = |phase: Phase| failures.iter().any(|failure| failure.phase == phase);

    let is_token_refused = any_fails_in(Phase::Authenticate);
    let never_had_report = members.iter().all(|node| node.last_report_at.is_none());
    if is_token_refused || never_had_report {
        return true;
    }

    // If no node reports either, the observer's own network or TLS setting may be wrong. For example, the nodes may have
    // turned TLS on. Their answers then look malformed to the observer, while clients that know of the change are served.
    let none_reports = view.reporting().next().is_none();
    let tls_may_differ =
        members.iter().any(|node| matches!(node.failure, Some(crate::ScrapeFailure::Malformed { .. })));
    if none_reports {
        return tls_may_differ || any_fails_in(Phase::Connect);
    }

    // A probe takes longer than a round, so its failure may date from the time in which no node reported.
    let may_be_outdated = memory.no_reports_at.is_some_and(|at| seconds_between(at, view.at) < PROBE_SECONDS);
    may_be_outdated && any_fails_in(Phase::Connect)
}

/// The reason for the headline, given how the probe of each member has failed.
fn describe_failures(failures: &[&ProbeFailure]) -> String {
    // A probe that its node has received says most about the reason, so the first such probe decides.
    for failure in failures {
        match failure.phase {
            Phase::Admit => return format!("the nodes refuse them ({})", shorten(&failure.detail, 160)),
            Phase::Forward => return "requests do not get through to the leader".to_owned(),
            Phase::Quorum => return "no majority answers the leader".to_owned(),
            Phase::Commit => return "the leader commits nothing".to_owned(),
            _ => {}
        }
    }

    let all_fail_in = |phase: Phase| failures.iter().all(|failure| failure.phase == phase);
    let why = if all_fail_in(Phase::Resolve) {
        "the nodes' names do not resolve"
    } else if all_fail_in(Phase::Handshake) {
        "the nodes' certificates are not accepted"
    } else {
        "a new client gets through to no node"
    };
    why.to_owned()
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

    /// How many of the users' tasks are in one of these states. A run's errands to its workers are left out.
    pub(crate) fn tasks(&self, states: &[TaskState]) -> u64 {
        let Some(work) = &self.work else { return 0 };
        let spokesman = self.node(&work.from);

        let all: u64 = states.iter().filter_map(|state| work.tasks.get(state)).sum();
        let errands: u64 = states.iter().filter_map(|state| spokesman?.facts.errands.get(state)).sum();
        all.saturating_sub(errands)
    }

    /// Whether tasks wait, and no worker is registered that would take one.
    pub(super) fn lacks_workers(&self) -> bool {
        self.tasks(&[TaskState::Pending]) > 0 && self.workers(&[WorkerState::Active, WorkerState::Busy]) == 0
    }

    /// Whether the leader has missed two heartbeats of every worker.
    pub(super) fn are_workers_silent(&self) -> bool {
        self.workers_silent_ms().is_some()
    }

    /// For how long no worker has called the leader. The leader reports this only once it exceeds two heartbeats.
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
        let lost = self.workers(&[WorkerState::Lost]);
        // A worker that was replaced is not to blame, even if its replacement has stopped since or fails its tasks.
        let missed = lost.saturating_sub(self.replaced_workers());
        if present == 0 {
            return match missed {
                0 => None,
                1 => Some("the only worker was lost".to_owned()),
                2 => Some("both workers were lost".to_owned()),
                _ => Some(format!("all {lost} workers were lost")),
            };
        }

        // Some workers are still registered, but they may be of no use.
        if self.are_workers_silent() {
            return Some(SILENCE.to_owned());
        }
        let stall = self.work_health().and_then(|work| work.stall.as_ref());
        if stall.is_some_and(|stall| stall.requirement.is_none() && self.are_workers_cut_off(stall)) {
            return Some(
                "no task finishes, and the workers report that their calls to the nodes fail".to_owned(),
            );
        }
        if missed > 0 && self.has_only_failing_workers(present) {
            return Some("workers were lost, and those that are left can't run the tasks".to_owned());
        }
        None
    }

    /// Whether each worker of the stall's oldest tasks says that its calls keep failing. That happens
    /// if small requests such as heartbeats get through, and results don't.
    pub(crate) fn are_workers_cut_off(&self, stall: &api::work::Stall) -> bool {
        // Unless a probe passes, the nodes may be to blame.
        if stall.oldest.is_empty() || !self.passes_probe() {
            return false;
        }

        let mut cut_off = self.statements();
        cut_off.retain(|statement| {
            statement.program == Program::Worker
                && statement.conditions.iter().any(|it| it.reason == Reason::CallsFail.as_str())
        });
        stall.oldest.iter().all(|task| cut_off.iter().any(|statement| statement.name == task.worker_id))
    }

    /// Whether the spokesman lists all `present` workers as bad, while tasks wait that none of them can run.
    fn has_only_failing_workers(&self, present: u64) -> bool {
        let Some(work) = &self.work else { return false };
        // Held workers are not among the present ones. A bad worker that is not held has a reason why it is not.
        let bad_and_present = work.health.bad_workers.iter().filter(|bad| bad.not_held_because.is_some());
        let tasks_wait = self.report_of(&work.from).is_some_and(|report| !report.unplaceable.is_empty());
        tasks_wait && bad_and_present.count() as u64 >= present
    }
}

/// Why the tasks that were accepted are not run.
pub(super) fn stalled_work(view: &ClusterView, memory: &Memory) -> Option<String> {
    if let Some(why) = view.lost_workers() {
        return Some(why);
    }
    // A new leader needs time to notice that the workers are silent. Until then, the old leader's report counts.
    if memory.worker_silence.is_some_and(|silence| silence.outlasts_election(view)) {
        return Some(SILENCE.into());
    }

    // Workers that were stopped in order get some time to come back.
    let has_waited =
        |since| view.lacks_workers() && seconds_between(since, view.at) >= WORKER_RESTART_SECONDS;
    if memory.workerless_since.is_some_and(has_waited) && !view.awaits_scale_up() {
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
