//! PURE. One node's *standing*: its status, in the words that every page and sentence uses for it.
//!
//! A node is not blamed for the state of the cluster. For example, the only healthy node of a cluster without a majority
//! fails its own check for a leader. It is shown as waiting and not as failing, because an operator must leave it alone.

use super::memory::is_starting;
use super::{ClusterView, NodeState, NodeView};
use api::cluster::{HealthStatus, Report, Role};

/// A node's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It takes part, and all is well with it.
    Well,
    /// It takes part and is well; there is no leader.
    WaitsForLeader,
    /// It takes part and is well; too few voters run to elect a leader.
    WaitsForMajority,
    /// It says that something needs attention.
    Degraded,
    /// It says that it does not serve.
    Failing,
    /// It reports a role that does not participate.
    Apart(Role),
    /// Its process was started and has not answered yet, or still reads its data.
    Starting,
    /// Its process accepts connections and does not answer.
    NotResponding,
    /// It was stopped on purpose.
    Stopped,
    /// Nothing listens on its port, and no reporting peer hears it.
    Down,
    /// It gives no report, and that does not say what has become of it.
    Unknown,
}

impl Standing {
    /// In a word or two.
    pub const fn as_str(self) -> &'static str {
        match self {
            Standing::Well => "reporting",
            Standing::WaitsForLeader => "waiting for a leader",
            Standing::WaitsForMajority => "waiting for a majority",
            Standing::Degraded => "degraded",
            Standing::Failing => "failing",
            Standing::Apart(role) => role.as_str(),
            Standing::Starting => "starting",
            Standing::NotResponding => "not responding",
            Standing::Stopped => "stopped on purpose",
            Standing::Down => "down",
            Standing::Unknown => "unknown",
        }
    }

    /// Whether nothing is wrong with the node itself.
    pub const fn is_healthy(self) -> bool {
        matches!(self, Standing::Well | Standing::WaitsForLeader | Standing::WaitsForMajority)
    }
}

/// The status of `node` among the others.
pub(super) fn of(view: &ClusterView, node: &NodeView) -> Standing {
    match &node.report {
        Some(report) => with_report(view, node, report),
        None => by_pod(view, node).unwrap_or_else(|| without_report(node)),
    }
}

/// The standing of a node whose pod Kubernetes does not run, or is replacing.
fn by_pod(view: &ClusterView, node: &NodeView) -> Option<Standing> {
    if view.faulty_pod(node).is_some() {
        return Some(Standing::Down);
    }
    let pod = view.absent_pod(node.name())?;
    (pod.state != api::pod::PodState::ScaledDown).then_some(Standing::Starting)
}

/// The standing of a node that reports. A failure of its own outranks a missing majority, which outranks a missing leader.
fn with_report(view: &ClusterView, node: &NodeView, report: &Report) -> Standing {
    if is_starting(&report.status) {
        return Standing::Starting;
    }
    if !node.takes_part() {
        return Standing::Apart(report.status.role);
    }

    let checks = &report.health.checks;
    let mut failing = checks.iter().filter(|check| check.status == HealthStatus::Failing).peekable();
    let lacks_only_a_leader = failing.peek().is_some() && failing.all(|check| check.name == "leader");
    match report.health.status {
        HealthStatus::Failing if !lacks_only_a_leader => Standing::Failing,
        _ if !view.has_majority() => Standing::WaitsForMajority,
        HealthStatus::Failing => Standing::WaitsForLeader,
        // Between two leaders everyone is degraded for a moment.
        HealthStatus::Degraded if view.leader.is_some() => Standing::Degraded,
        _ => Standing::Well,
    }
}

fn without_report(node: &NodeView) -> Standing {
    match &node.state {
        _ if node.starting_since.is_some() => Standing::Starting,
        _ if node.stopped_at.is_some() => Standing::Stopped,
        NodeState::Down { .. } => Standing::Down,
        _ if node.is_unresponsive() => Standing::NotResponding,
        _ => Standing::Unknown,
    }
}
