//! PURE. Whether the cluster accepts tasks, from what its leader would answer, what it did answer, and the probes.
//!
//! No detector has a say in this, so an outage shows even if nothing knows its cause.

use super::memory::is_starting;
use super::{ClusterView, Memory, NodeState, NodeView, probes, reporting};
use crate::evidence::report::{seconds_between, shorten};
use api::cluster::{HealthStatus, Report, Role};
use api::service::{Obstacle, Reason, Service};
use serde::{Deserialize, Serialize};

/// Writes that wait or fail for this long are an outage.
pub const OUTAGE_MS: u64 = 1_500;
/// A peer that was silent for this long does not count as heard, even if its connection is still open.
pub(crate) const SILENT_MS: u64 = 1_500;
/// How the headline begins while tasks are accepted and no worker fetches them.
const NO_WORK: &str = "No tests are running";
const COMMITS_NOTHING: &str = "leads, but commits nothing";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServiceState {
    /// Tasks are accepted, and one more voter may fail.
    Serving,
    /// Tasks are accepted, and the next failure stops that.
    ServingWithoutSpare,
    /// Tasks are refused, or not answered.
    NotServing,
    /// An operator has turned submissions off.
    Maintenance,
    /// The observer can't see the leader.
    #[default]
    Unknown,
}

impl ServiceState {
    pub const ALL: [ServiceState; 5] = [
        ServiceState::Serving,
        ServiceState::ServingWithoutSpare,
        ServiceState::NotServing,
        ServiceState::Maintenance,
        ServiceState::Unknown,
    ];

    /// Its name in labels.
    pub const fn as_str(self) -> &'static str {
        match self {
            ServiceState::Serving => "serving",
            ServiceState::ServingWithoutSpare => "serving_without_spare",
            ServiceState::NotServing => "not_serving",
            ServiceState::Maintenance => "maintenance",
            ServiceState::Unknown => "unknown",
        }
    }

    /// Whether tasks are accepted.
    pub const fn accepts_tasks(self) -> bool {
        matches!(self, ServiceState::Serving | ServiceState::ServingWithoutSpare)
    }

    /// Its name for people.
    pub const fn title(self) -> &'static str {
        match self {
            ServiceState::Serving => "Serving",
            ServiceState::ServingWithoutSpare => "Serving without a spare",
            ServiceState::NotServing => "Not accepting tasks",
            ServiceState::Maintenance => "In maintenance",
            ServiceState::Unknown => "Unknown",
        }
    }
}

/// What clients experience, and why.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ServiceHealth {
    pub state: ServiceState,
    /// The same in words, with the reason for an outage.
    pub headline: String,
    /// Whether tasks are accepted, but no worker fetches them.
    #[serde(default)]
    pub work_stalled: bool,
}

impl ServiceHealth {
    /// Whether tasks are refused, or not answered, against the operator's will.
    pub fn is_out(&self) -> bool {
        self.state == ServiceState::NotServing
    }

    /// The headline without its reason.
    pub fn title(&self) -> &'static str {
        if self.work_stalled { NO_WORK } else { self.state.title() }
    }

    fn of(state: ServiceState) -> Self {
        ServiceHealth { state, headline: state.title().to_owned(), work_stalled: false }
    }

    fn outage(why: &str) -> Self {
        let state = ServiceState::NotServing;
        ServiceHealth { state, headline: format!("{}: {why}", state.title()), work_stalled: false }
    }
}

/// Judges the service. The first of these that applies decides: maintenance, an outage that the reports show, an outage
/// that the probes show, and accepted tasks that no worker runs.
pub(super) fn judge(view: &ClusterView, memory: &Memory) -> ServiceHealth {
    if view.is_stopped_for_maintenance(memory) {
        return ServiceHealth::of(ServiceState::Maintenance);
    }

    let health = by_reports(view, memory);
    if health.is_out() || health.state == ServiceState::Maintenance {
        return health;
    }
    if let Some(why) = probes::refusal(view, memory) {
        return ServiceHealth::outage(&why);
    }

    if health.state.accepts_tasks()
        && let Some(why) = probes::stalled_work(view, memory)
    {
        return ServiceHealth { headline: format!("{NO_WORK}: {why}"), work_stalled: true, ..health };
    }
    health
}

/// The service as the nodes' reports show it. If the leader gives no report, a passed probe shows that it serves.
fn by_reports(view: &ClusterView, memory: &Memory) -> ServiceHealth {
    let Some((leader, report)) = view.acting_leader() else {
        let is_led = view.leader.is_some() && view.passes_probe();
        return if is_led && view.work.as_ref().is_some_and(|work| work.maintenance.enabled) {
            ServiceHealth::of(ServiceState::Maintenance)
        } else if is_led || is_brief_election(view, memory) {
            serving(view)
        } else {
            without_leader(view)
        };
    };

    if !view.has_majority() {
        return ServiceHealth::outage("a majority of the voters is not up");
    }
    if report.status.maintenance.enabled {
        return ServiceHealth::of(ServiceState::Maintenance);
    }

    let is_full =
        |voter: &String| view.node(voter).and_then(|node| node.obstacle(Reason::DiskFull)).is_some();
    if view.quorum.voters.len() > 1 && view.quorum.voters.iter().all(is_full) {
        return ServiceHealth::outage("the disks of all nodes are full");
    }

    // An outage continues until the leader commits something or has nothing left to commit. On slow links, a new
    // leader may be deposed before its first commit.
    let is_unproven = memory.service == ServiceState::NotServing
        && view.cluster_ids.len() == 1
        && view.highest_commit <= memory.highest_commit
        && report.status.commit_index < report.status.last_log_index;
    match refusal(view, leader, report).or_else(|| is_unproven.then(|| COMMITS_NOTHING.into())) {
        Some(why) => ServiceHealth::outage(&format!("{} {why}", leader.name())),
        None => serving(view),
    }
}

fn serving(view: &ClusterView) -> ServiceHealth {
    ServiceHealth::of(if view.quorum.can_lose == 0 {
        ServiceState::ServingWithoutSpare
    } else {
        ServiceState::Serving
    })
}

/// Whether the cluster lacks a leader only because of an election that has just begun. That is no outage, because nodes
/// keep a request waiting while they elect a leader.
fn is_brief_election(view: &ClusterView, memory: &Memory) -> bool {
    let only_waits = |service: &Service| {
        service.failing_ms < OUTAGE_MS
            && service.refuses.as_ref().is_none_or(|obstacle| obstacle.reason == Reason::NoLeader)
    };

    // A higher commit index proves that there was a leader since the last round, even if both rounds caught an election.
    // The current election is then younger than it seems, so the limit is tripled.
    let limit_ms = if view.highest_commit > memory.highest_commit { 3 * OUTAGE_MS } else { OUTAGE_MS };
    let was_serving_recently = memory.service.accepts_tasks()
        && memory.majority_led_at.is_some_and(|at| seconds_between(at, view.at) * 1e3 < limit_ms as f64);
    if !was_serving_recently {
        return false;
    }

    let voters =
        || view.quorum.reporting.iter().filter_map(|voter| view.node(voter)).filter(|node| node.persists());
    let can_elect = voters().count() >= view.quorum.majority.max(1);
    let requests_only_wait = voters().filter_map(|node| node.service.as_ref()).all(only_waits);
    // If every node follows a leader that gives no report, no election is going on.
    let all_have_a_leader = view.reporting().all(|(_, report)| follows_unseen_leader(view, report));
    can_elect && requests_only_wait && !all_have_a_leader
}

/// Whether the reporting node hears its leader, while that leader gives this observer no report.
fn follows_unseen_leader(view: &ClusterView, report: &Report) -> bool {
    let leader = report.status.current_leader.as_deref();
    leader.is_some_and(|leader| view.report_of(leader).is_none() && hears(report, leader))
}

/// The leader of the term, if it gives no report or is not watched, but a follower hears it.
pub(super) fn unseen_leader(nodes: &[NodeView], term: u64) -> Option<String> {
    let mut named =
        reporting(nodes).filter(|(_, report)| report.status.term == term).filter_map(|(_, report)| {
            report.status.current_leader.as_ref().filter(|leader| hears(report, leader))
        });
    named
        .find(|leader| nodes.iter().filter(|n| n.name() == *leader).all(|n| n.report.is_none() && n.is_heard))
        .cloned()
}

/// The service while no leader reports. It is unknown if the fault may be in the observer's own network.
fn without_leader(view: &ClusterView) -> ServiceHealth {
    let is_down_or_hung =
        |node: &&NodeView| matches!(node.state, NodeState::Down { .. }) || node.is_unresponsive();
    if view.reporting().next().is_none() {
        let most_are_out = view.nodes.iter().filter(is_down_or_hung).count() * 2 > view.nodes.len();
        return if most_are_out {
            ServiceHealth::outage("no node answers")
        } else {
            ServiceHealth::of(ServiceState::Unknown)
        };
    }

    // A leader that only this observer can't see may be serving, so an outage needs a further sign.
    if view.reporting().any(|(_, report)| follows_unseen_leader(view, report)) {
        let fails = view.nodes.iter().filter_map(|n| n.service.as_ref()).any(|s| s.failing_ms >= OUTAGE_MS);
        let mut leaders = view.reporting().filter_map(|(_, r)| view.node(r.status.current_leader.as_ref()?));
        return if fails || leaders.any(NodeView::is_unresponsive) {
            ServiceHealth::outage("the leader does not answer")
        } else {
            ServiceHealth::of(ServiceState::Unknown)
        };
    }

    let why = if view.reporting().all(|(_, report)| is_starting(&report.status)) {
        "the nodes that answer are still starting"
    } else if view.quorum.voters.is_empty() {
        "no cluster is founded yet"
    } else if view.quorum.is_met() {
        "there is no leader"
    } else if view.nodes.iter().any(|node| node.report.is_none() && !is_down_or_hung(&node)) {
        "a majority of the voters does not answer"
    } else {
        "a majority of the voters is not up"
    };
    ServiceHealth::outage(why)
}

/// Why the leader takes no task, as the words after its name.
fn refusal(view: &ClusterView, leader: &NodeView, report: &Report) -> Option<String> {
    let Some(service) = &leader.service else {
        return fails_check(report, "disk").then(|| "has a full disk".to_owned());
    };

    // The leader's connection limit is no outage while another node accepts connections. A client that is turned away
    // asks that node, which forwards the request over its existing connection to the leader.
    let has_open_node =
        view.nodes.iter().any(|node| node.takes_part() && node.obstacle(Reason::Connections).is_none());
    let hurts_nobody_yet = |reason| match reason {
        Reason::Connections => has_open_node && service.failing_ms < OUTAGE_MS,
        // The leader made its report while it won or lost an election, and requests wait until the election ends.
        Reason::NoLeader => service.failing_ms < OUTAGE_MS,
        _ => false,
    };
    if let Some(obstacle) = service.refuses.as_ref().or_else(|| view.task_limit())
        && !hurts_nobody_yet(obstacle.reason)
    {
        return Some(match obstacle.reason {
            Reason::Memory => "is over max_memory_mb".into(),
            Reason::DiskFull => "has a full disk".into(),
            Reason::MajorityDiskFull => "finds the disks of a majority full".into(),
            Reason::TaskLimit => "is at the cluster's task limit".into(),
            Reason::Connections => "is at its connection limit".into(),
            _ => format!("refuses them ({})", shorten(&obstacle.detail, 160)),
        });
    }

    if service.commit_wait_ms >= OUTAGE_MS {
        return Some(COMMITS_NOTHING.into());
    }
    (service.failing_ms >= OUTAGE_MS).then(|| "fails every submission".into())
}

impl ClusterView {
    /// The cluster-wide task limit, if tasks are refused because of it. Another node's report also counts, because the
    /// limit still applies after an election, and the new leader needs a moment to notice it.
    pub(crate) fn task_limit(&self) -> Option<&Obstacle> {
        self.node_at_task_limit()?.obstacle(Reason::TaskLimit)
    }

    /// The node that reports the task limit, preferably the leader.
    pub(crate) fn node_at_task_limit(&self) -> Option<&NodeView> {
        let refusing = self.nodes.iter().filter(|node| {
            node.service.as_ref().is_some_and(|service| service.failing_ms > 0)
                || node.stated.as_ref().is_some_and(|stated| stated.work.flood.is_some())
        });
        self.acting_leader()
            .map(|(node, _)| node)
            .into_iter()
            .chain(refusing)
            .find(|node| node.obstacle(Reason::TaskLimit).is_some())
    }
}

pub(super) fn fails_check(report: &Report, name: &str) -> bool {
    report.health.checks.iter().any(|check| check.name == name && check.status == HealthStatus::Failing)
}

fn hears(report: &Report, name: &str) -> bool {
    let mut peers = report.status.peers.iter().filter(|peer| peer.node_id == name);
    peers.any(|peer| peer.reachable && peer.last_contact_ms.is_none_or(|ms| ms < SILENT_MS))
}

/// Whether a write of the cluster that `spokesman` speaks for would reach this node's disk.
pub(super) fn is_copy(node: &NodeView, spokesman: &Report) -> bool {
    let status = &spokesman.status;
    let is_linked =
        status.role != Role::Leader || status.node_id == node.name() || hears(spokesman, node.name());
    is_linked
        && node.persists()
        && node.report.as_ref().is_some_and(|report| report.status.cluster_id == status.cluster_id)
}

/// The leader that clients reach. It has its cluster's highest term, and its cluster has most of the nodes that report
/// a cluster id.
pub(super) fn acting_leader(nodes: &[NodeView]) -> Option<(&NodeView, &Report)> {
    let nodes_in_any_cluster = reporting(nodes).filter(|(_, r)| r.status.cluster_id.is_some()).count();
    reporting(nodes).filter(|(_, r)| r.status.role == Role::Leader).find(|(_, leader)| {
        let same_cluster =
            || reporting(nodes).filter(|(_, r)| r.status.cluster_id == leader.status.cluster_id);
        let highest_term = same_cluster().map(|(_, r)| r.status.term).max();
        same_cluster().count() * 2 > nodes_in_any_cluster && highest_term == Some(leader.status.term)
    })
}

/// Whether the node of that report counts `name` as a member.
pub(super) fn lists(report: &Report, name: &str) -> bool {
    report.status.voters.iter().chain(&report.status.learners).any(|member| member == name)
}

/// The nodes that are silent or removed, and that the leader does not list as members. Without a leader, the previous
/// round's result (`before`) is used, because a follower's list may be out of date.
pub(super) fn non_members(nodes: &[NodeView], before: &[String]) -> Vec<String> {
    let absent = nodes.iter().filter(|node| node.role().is_none_or(|role| role == Role::Removed));
    let leader = acting_leader(nodes).filter(|(_, report)| !fails_check(report, "leader"));
    let is_unlisted = |node: &&NodeView| match leader {
        None => before.iter().any(|name| name == node.name()),
        Some((_, leader)) if node.node_id.is_some() => !lists(leader, node.name()),
        // An address that never answered has no known id. It is a non-member only if every member is found elsewhere.
        Some((_, leader)) => {
            let mut members = leader.status.voters.iter().chain(&leader.status.learners);
            members.all(|member| nodes.iter().any(|known| known.name() == member))
        }
    };
    absent.filter(is_unlisted).map(|node| node.name().to_owned()).collect()
}
