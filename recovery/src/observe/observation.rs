//! PURE. One observation of the cluster: every node's report, its process, and the findings.

use api::cluster::{Report, Role};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use triage::ScrapeFailure;
use triage::verdict::Verdict;
use triage::{ClusterView, FaultKind, Finding};

/// What the host knows of a node's process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProcessState {
    Running {
        /// Its pid, if it could be read.
        pid: Option<i32>,
    },
    /// The process exists but gets no processor time: it was paused (SIGSTOP).
    Paused { pid: i32 },
    /// The process is ready to run, but gets almost no CPU.
    Starved { pid: i32 },
    /// Proven dead: the node's lock file is free, its port refuses connections, and none of its processes is alive.
    Dead {
        /// What proves it, and what is known of its end.
        proof: Vec<String>,
    },
    /// Not running, and its data directory has become empty, on the same file system as before: its disk is
    /// mounted, and its data is gone.
    Emptied { proof: Vec<String> },
    /// Stopped on purpose. It stays down until an operator or its service manager starts it.
    Stopped {
        /// When it was asked to stop, Unix milliseconds; none if only the service manager knows.
        at_ms: Option<u64>,
        proof: Vec<String>,
    },
    /// Not running, but its service manager is about to start it.
    Pending {
        /// What the service manager says.
        why: String,
    },
    /// Unknown: a contradiction, or an error while looking. Never taken for dead.
    Unclear { why: String },
    /// Not inspected: the node has no actuator here.
    NoActuator,
    /// Not inspected, because the node's API answered.
    NotAsked,
}

/// How the daemon's requests get to a node's process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Route {
    /// Nothing stands between the daemon and the process, so the network can't explain the node's silence. Either the
    /// process listens at the node's address on this host, or a check inside its container gets no answer either.
    Direct,
    /// The process is on this host, but something else, such as a proxy, listens at the node's address.
    Proxied,
    /// The process can't be inspected from here, for example because it runs in a container.
    #[default]
    Unknown,
}

/// What this host shows of a process that does not answer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostView {
    pub route: Route,
    /// How long the process may hang before systemd's watchdog kills it.
    pub watchdog: Option<std::time::Duration>,
}

/// One node in one observation.
#[derive(Debug, Clone)]
pub struct NodeView {
    /// The node's report, or why there is none.
    pub report: Result<Box<Report>, ScrapeFailure>,
    pub process: ProcessState,
    /// Whether one of this daemon's actuators could start the node.
    pub startable: bool,
}

impl NodeView {
    /// Its report, if it gave one.
    pub fn reported(&self) -> Option<&Report> {
        self.report.as_ref().ok().map(|r| &**r)
    }

    /// Whether it takes part in the cluster, knows a leader, and passes its own checks.
    pub fn is_healthy(&self) -> bool {
        self.reported().is_some_and(|report| not_ready(report).is_none())
    }
}

/// Why a reporting node does not serve yet; none if it does.
pub fn not_ready(report: &Report) -> Option<String> {
    let status = &report.status;
    if !matches!(status.role, Role::Leader | Role::Follower | Role::Learner) {
        let detail = status.role_detail.as_deref().map(|d| format!(": {d}")).unwrap_or_default();
        return Some(format!("its role is {}{detail}", status.role));
    }
    if status.current_leader.is_none() {
        return Some("it knows no leader".into());
    }
    if report.health.status == api::cluster::HealthStatus::Failing {
        let failing: Vec<_> = report
            .health
            .checks
            .iter()
            .filter(|check| check.status == api::cluster::HealthStatus::Failing)
            .map(|check| format!("{}: {}", check.name, check.detail))
            .collect();
        return Some(format!("its health is failing ({})", failing.join("; ")));
    }
    None
}

/// What the daemon saw of the cluster in one round.
#[derive(Debug, Clone)]
pub struct Observation {
    /// When the observation was complete, in Unix milliseconds. It is read from the daemon's steady clock, which does not
    /// jump when the host's clock is set.
    pub at_ms: u64,
    /// Every member and every configured node, by id.
    pub nodes: BTreeMap<String, NodeView>,
    /// What this host shows of each silent node whose process is here, by node id.
    pub hosts: BTreeMap<String, HostView>,
    /// The nodes' time minus this daemon's; zero if they are close.
    pub clock_skew: jiff::SignedDuration,
    /// The detectors' findings, apart from the `notices`.
    pub findings: Vec<Finding>,
    /// The cluster as the detectors saw it.
    pub cluster: Arc<ClusterView>,
    /// The limits that the detectors went by.
    pub limits: triage::detectors::Limits,
    /// Findings that get no plan, and go only into the ledger.
    pub notices: Vec<Finding>,
    /// The monitor's verdict, if one is configured, answers and watches this cluster.
    pub monitor: Option<Verdict>,
}

impl Observation {
    /// The progress of the node's start, if the node reports that it is still loading its data.
    pub fn start_of(&self, node: &str) -> Option<api::start::StartProgress> {
        self.cluster.node(node)?.facts.start
    }

    /// Nodes that gave a report.
    pub fn reports(&self) -> impl Iterator<Item = (&String, &Report)> {
        self.nodes.iter().filter_map(|(id, view)| Some((id, view.reported()?)))
    }

    /// The report of one node, if it gave one.
    pub fn report_of(&self, node: &str) -> Option<&Report> {
        self.nodes.get(node)?.reported()
    }

    /// What this host shows of a silent node.
    pub fn host_of(&self, node: &str) -> HostView {
        self.hosts.get(node).copied().unwrap_or_default()
    }

    /// The node that leads; of several the one with the highest term.
    pub fn leader(&self) -> Option<&str> {
        let leaders = self.reports().filter(|(_, report)| report.status.role == Role::Leader);
        leaders.max_by_key(|(_, report)| report.status.term).map(|(node, _)| node.as_str())
    }

    /// Whether a node that answers knows a leader. Learners don't count: they start no election, so they keep reporting
    /// the last leader after it has gone.
    pub fn has_leader(&self) -> bool {
        self.reports()
            .any(|(_, report)| report.status.current_leader.is_some() && report.status.role != Role::Learner)
    }

    /// Whether a detector reports this kind of fault for the node.
    pub fn shows(&self, kind: FaultKind, node: &str) -> bool {
        self.findings.iter().any(|finding| finding.kind == kind && finding.names(node))
    }

    /// The highest commit index of the cluster.
    pub fn commit_index(&self) -> u64 {
        triage::evidence::cluster_view::highest_commit(self.reports().map(|(_, report)| report))
    }

    /// The commit index of each cluster, by the cluster's id. There may be several clusters, because the old nodes may
    /// still be running after a restore.
    pub fn commit_indexes(&self) -> BTreeMap<String, u64> {
        let cluster_and_index = |report: &Report| {
            Some((report.status.cluster_id.clone()?, self.cluster.commit_index_for(report)))
        };
        self.reports().filter_map(|(_, report)| cluster_and_index(report)).collect()
    }

    /// Whether the cluster is in maintenance, according to the node that has applied the most entries. A node
    /// whose applier hangs keeps reporting an old state.
    pub fn maintenance(&self) -> bool {
        let newest = self.reports().max_by_key(|(_, report)| {
            // In a tie, a node that reports maintenance wins.
            (
                triage::evidence::cluster_view::furthest_applied(&report.status),
                report.status.maintenance.enabled,
            )
        });
        newest.is_some_and(|(_, report)| report.status.maintenance.enabled)
    }

    /// Whether the daemon itself may be cut off: no node answered, and the state of at least one node's process is
    /// unknown.
    pub fn is_blind(&self) -> bool {
        !self.nodes.is_empty()
            && self.reports().next().is_none()
            && self.nodes.values().any(|view| {
                matches!(
                    view.process,
                    ProcessState::Unclear { .. } | ProcessState::NoActuator | ProcessState::NotAsked
                )
            })
    }

    /// The voters as the node with the highest term names them; the configured nodes if no node answers.
    pub fn voters(&self) -> Vec<String> {
        self.reports()
            .filter(|(_, report)| !report.status.voters.is_empty())
            .max_by_key(|(_, report)| (report.status.term, report.status.commit_index))
            .map(|(_, report)| report.status.voters.clone())
            .unwrap_or_else(|| self.nodes.keys().cloned().collect())
    }

    /// The healthy nodes that vote and can write to disk.
    ///
    /// A learner may have the same id as the voter that it will replace, so the list of voters can't show who votes. Each
    /// node's own role does.
    pub fn healthy_voters(&self) -> Vec<String> {
        let votes = |node: &String| self.report_of(node).is_some_and(|r| r.status.role != Role::Learner);
        let persists = |node: &String| {
            self.cluster.service_of(node).is_none_or(|service| service.cannot_persist.is_none())
        };
        self.healthy().into_iter().filter(votes).filter(persists).collect()
    }

    /// Whether a thread of the leader makes no progress.
    pub fn has_stuck_leader(&self) -> bool {
        self.cluster.leader.as_ref().is_some_and(|leader| {
            self.findings
                .iter()
                .any(|finding| finding.cause == triage::Cause::ThreadStuck && finding.names(leader))
        })
    }

    /// Whether too few voters can persist a write for the cluster to commit one.
    pub fn lacks_quorum(&self) -> bool {
        self.cluster.quorum.copies.len() <= self.voters().len() / 2
    }

    /// The ids of the nodes for which [`NodeView::is_healthy`] holds.
    pub fn healthy(&self) -> Vec<String> {
        self.nodes.iter().filter(|(_, view)| view.is_healthy()).map(|(id, _)| id.clone()).collect()
    }
}
