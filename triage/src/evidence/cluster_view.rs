//! PURE. Joins the nodes' answers of one round into one [`ClusterView`].
//!
//! A node *hears* a peer if its connection to that peer is up and the peer answers. The *spokesman* is the node whose
//! report on voters, tasks and workers is used: the leader, or else the node that is furthest ahead. A *release* is a
//! version of Holdfast.
//!
//! Invariants:
//! - "Unknown" is never "down". A node is down only when its host refused the connection *and* no
//!   reporting peer hears it. Any other node that gives no report is unknown.
//! - Counts from several replicas are never added up. Tasks and workers come from the spokesman, which the view names.
//! - The view names a leader only if no second cluster answers, and only for the highest reported term. The leader is
//!   the node that claims that term, or a node that gives no report while its followers hear it.
//! - Checksums are compared only at an index that both nodes passed.

mod absence;
mod checksums;
mod client_address;
mod clocks;
mod daemon_address;
mod daemon_facts;
mod daemons;
mod empty_starts;
mod memory;
mod new_pods;
mod places;
mod planned_stops;
mod probes;
mod progress;
mod quorum;
mod service;
mod standing;
mod statements;
mod stopped_workers;
mod summary;
mod trends;
mod worker_silence;

pub use checksums::{Agreement, Dissent, DissentIn, PairComparison, dissents};
pub use client_address::BlockedAddress;
pub(crate) use client_address::ClientAddress;
pub use daemon_address::DaemonAddress;
pub use daemon_facts::HeardDaemon;
pub use daemons::{DAEMON_SILENCE_MS, RunningDaemon};
pub use empty_starts::EmptyStart;
pub use memory::{KnownCluster, Memory};
pub(crate) use new_pods::{NewPods, SPREAD_SECONDS};
pub use quorum::Quorum;
pub(crate) use service::SILENT_MS;
pub use service::{LASTING_OUTAGE, OUTAGE_MS, ServiceHealth, ServiceState};
pub use standing::Standing;

use crate::evidence::episode::Episode;
use crate::evidence::report::{NodeReport, Probe, ScrapeFailure, seconds_between};
use crate::fault::finding::{Finding, Severity};
use api::cluster::{Maintenance, Report, Role, Slots};
use api::installation::Installation;
use api::probe::Phase;
use api::report::{LinkFault, NodeFacts};
use api::service::{Obstacle, Reason, Service};
use api::task::TaskState;
use api::witness::Witness;
use api::worker::WorkerState;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What is known of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "is")]
pub enum NodeState {
    /// The node gave its report.
    Reporting,
    /// The node gave no report, and may or may not be running.
    Unknown {
        /// What was seen instead.
        why: String,
    },
    /// Nothing listens on its port, and no reporting peer hears it.
    Down { why: String },
}

impl NodeState {
    /// The name, for labels.
    pub const fn as_str(&self) -> &'static str {
        match self {
            NodeState::Reporting => "reporting",
            NodeState::Unknown { .. } => "unknown",
            NodeState::Down { .. } => "down",
        }
    }
}

/// One node in the view.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeView {
    /// The node's id, from its report. Without a report, it is the remembered id, the id that peers give to this address,
    /// or the id that the observer expects there.
    pub node_id: Option<String>,
    /// The address at which the observer asked the node.
    pub address: String,
    /// Whether the node reports, is down, or is in an unknown state.
    pub state: NodeState,
    /// How long the node's answer took, or how long the observer waited for it.
    pub took_ms: f64,
    /// When it last gave a report; none if it never did since the observer started.
    pub last_report_at: Option<Timestamp>,
    /// Why there is no report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<crate::evidence::report::ScrapeFailure>,
    /// Whether the node's listen queue seems to be full: it accepted connections for several rounds without answering,
    /// and now accepts none. A stalled process behaves like that, and a network failure does not.
    #[serde(default)]
    pub queue_is_full: bool,
    /// Whether the node took a connection without answering, right after a round in which it took none. A network that
    /// returns during a round looks like that, so it is no sign of a stalled process yet.
    #[serde(default)]
    pub has_connected_late: bool,
    /// When the node announced an orderly stop; none while it reports, or once a newer process of the node was seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_at: Option<Timestamp>,
    /// Since when a new process listens there that has given no report yet; none if the process is
    /// not known to be new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starting_since: Option<Timestamp>,
    pub report: Option<Report>,
    /// How the node serves its clients; none from a node of an earlier release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Service>,
    /// What the node has seen of its links, the workers and the daemons; none from a node of an earlier release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<Witness>,
    /// The conditions that the node reports or relays; none from a node of an earlier release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stated: Option<api::condition::Stated>,
    /// The node's facts, whichever release it runs; empty without a report. The facts that it relays from daemons are in
    /// [`ClusterView::heard_daemons`].
    #[serde(default)]
    pub facts: NodeFacts,
    /// The node's authentication settings, if it has reported them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<crate::evidence::report::AccessRules>,
    /// The result of this round's probe of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<Probe>,
    /// Whether a reporting peer has heard from it within the last second.
    #[serde(default)]
    pub is_heard: bool,
}

impl NodeView {
    /// Its id if it is known, else its address.
    pub fn name(&self) -> &str {
        self.node_id.as_deref().unwrap_or(&self.address)
    }

    /// Whether its host takes connections, or did until the queue was full, and no report arrives.
    pub fn accepts_silently(&self) -> bool {
        let has_connected = matches!(self.failure, Some(ScrapeFailure::TimedOut { connected: true, .. }));
        self.queue_is_full || (has_connected && !self.has_connected_late)
    }

    /// Whether the node accepts connections, but answers neither the request for its report nor the probe. The silence
    /// is then not caused by the size of a request, or by the path from the node to the leader.
    pub fn answers_nothing(&self) -> bool {
        let is_answered = |probe: &Probe| !matches!(probe.phase(), Some(Phase::Answer | Phase::Connect));
        self.accepts_silently() && !self.probe.as_ref().is_some_and(is_answered)
    }

    /// Whether the process itself is stuck: it answers nothing, and no peer hears it either.
    pub fn is_unresponsive(&self) -> bool {
        self.answers_nothing() && !self.is_heard
    }

    /// The node's refusal of tasks or its failure to persist, if it reports one with this reason.
    pub fn obstacle(&self, reason: Reason) -> Option<&Obstacle> {
        let service = self.service.as_ref()?;
        service.cannot_persist.iter().chain(&service.refuses).find(|obstacle| obstacle.reason == reason)
    }

    /// Whether it reports that an entry would reach its disk, and be there after a restart.
    pub fn persists(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.log.healthy && !service::fails_check(report, "disk"))
            && self.service.as_ref().is_none_or(|service| service.cannot_persist.is_none())
    }

    /// Its role, if it reported.
    pub fn role(&self) -> Option<Role> {
        self.report.as_ref().map(|r| r.status.role)
    }

    /// Whether it reported a role that votes.
    pub fn votes(&self) -> bool {
        matches!(self.role(), Some(Role::Leader | Role::Follower | Role::Candidate))
    }

    /// Whether it reported a role that takes part in replication.
    pub fn takes_part(&self) -> bool {
        self.votes() || self.role() == Some(Role::Learner)
    }
}

/// A node's claim to lead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderClaim {
    pub node_id: String,
    pub address: String,
    pub term: u64,
    pub cluster_id: Option<String>,
    /// Identifies the process that claims to lead. A node picks a new nonce at each start.
    pub boot_nonce: String,
}

/// Tasks and workers, as one node reports them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Workload {
    /// The name of the node that reported these numbers.
    pub from: String,
    /// Whether that node is the leader. Otherwise it is the node that is furthest ahead.
    pub from_leader: bool,
    /// Live tasks by state.
    pub tasks: BTreeMap<TaskState, u64>,
    /// Workers by state.
    pub workers: BTreeMap<WorkerState, u64>,
    /// Slots of the workers that run.
    #[serde(default)]
    pub slots: Slots,
    /// Whether work gets done; empty from a node of an earlier release.
    #[serde(default)]
    pub health: api::work::Work,
    /// Totals since that process started.
    pub totals: BTreeMap<String, u64>,
    pub maintenance: Maintenance,
}

impl Workload {
    fn of(node: &NodeView, report: &Report, leader: Option<&str>) -> Self {
        Workload {
            from: node.name().to_owned(),
            from_leader: leader == Some(node.name()),
            tasks: report.status.tasks.clone(),
            workers: report.status.workers.clone(),
            slots: report.status.slots,
            health: node.stated.as_ref().map(|stated| stated.work.clone()).unwrap_or_default(),
            totals: report.totals.clone(),
            maintenance: report.status.maintenance.clone(),
        }
    }
}

/// Does one node hear another?
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hearing {
    /// Its connection is up and answers.
    Hears,
    /// Its connection is down, or the peer does not answer.
    Silent,
    Unknown,
}

/// Whether the node `from` hears the node `to`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Link {
    pub from: String,
    /// The peer at the other end.
    pub to: String,
    pub hearing: Hearing,
    /// Round trip, milliseconds.
    pub rtt_ms: Option<f64>,
    /// Milliseconds since `from` last heard from `to`.
    pub last_contact_ms: Option<u64>,
    /// Whether `from` reports that `to` has another cluster secret.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secret_differs: bool,
    /// Why `from` does not hear `to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// What is behind that error, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<LinkFault>,
}

/// The cluster in one round.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClusterView {
    /// Counts up with every round of this observer.
    pub round: u64,
    /// When the round was joined; the observer's clock.
    pub at: Timestamp,
    /// One sentence for people.
    pub verdict: String,
    /// What to do first, if that is certain.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub advice: String,
    /// The severity of `verdict`.
    pub severity: Severity,
    /// Whether the cluster accepts tasks.
    #[serde(default)]
    pub service: ServiceHealth,
    /// The recent outages, including this round's.
    #[serde(skip)]
    pub outages: Episode,
    /// Nodes that are watched, and that the leader does not list as members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub non_members: Vec<String>,
    /// Whether the nodes serve TLS.
    #[serde(skip)]
    pub secure: bool,
    /// Why the observer's configured recovery daemon does not answer.
    #[serde(skip)]
    pub daemon_error: Option<String>,
    /// The observer's own conditions, and the conditions that it got directly from a host.
    #[serde(skip)]
    pub own_statements: Vec<api::condition::Statement>,
    /// Why automatic repair is paused. While no node reports, this is the last known reason.
    #[serde(skip)]
    pub repair_pause: Option<String>,
    /// By how many milliseconds each node's clock has jumped since this observer first saw the node's process.
    #[serde(skip)]
    pub clock_steps: BTreeMap<String, i64>,
    /// Maintenance, and the nodes that were stopped in it.
    #[serde(skip)]
    pub planned_stops: planned_stops::PlannedStops,
    /// The last facts of each recovery daemon, running or not, in the order of their ids.
    #[serde(skip)]
    pub heard_daemons: Vec<HeardDaemon>,
    /// What the observer itself found out in this round about how silent nodes ended. Only a daemon inspects its host.
    #[serde(skip)]
    pub own_last_words: Vec<api::last_words::LastWords>,
    /// The last day's changes, by the observer's clock.
    #[serde(skip)]
    pub changes: super::known_changes::KnownChanges,
    /// How each node was run when it last reported, by its name. Releases up to 0.2.0 don't say.
    #[serde(skip)]
    pub installations: BTreeMap<String, Installation>,
    /// When each long operation, such as a backup, last made progress.
    #[serde(skip)]
    pub progress: progress::WorkProgress,
    /// The voters that lack a safeguard which others have.
    #[serde(skip)]
    pub omissions: crate::evidence::safeguards::omissions::Omissions,
    /// The members whose present process has started on an empty data directory, by name.
    #[serde(skip)]
    pub empty_starts: BTreeMap<String, EmptyStart>,
    /// The voter that keeps losing all its peers while it runs, if no other is known to.
    #[serde(skip)]
    pub often_isolated: Option<String>,
    /// The address that clients use, if the observer has probed it.
    #[serde(skip)]
    pub client_address: Option<String>,
    /// The address that clients use, while it fails them although the nodes serve. Only the monitor probes it.
    #[serde(skip)]
    pub blocked_address: Option<BlockedAddress>,
    /// The nodes whose pods are so new that their names may not lead to them yet.
    #[serde(skip)]
    pub awaited: new_pods::Awaited,
    /// When the observer's own token expires.
    #[serde(skip)]
    pub token_expires_at: Option<Timestamp>,
    /// The nodes, in the order in which they are configured.
    pub nodes: Vec<NodeView>,
    /// Node id of the leader, if one is certain.
    pub leader: Option<String>,
    /// Since when the leader has led; none if the observer did not see the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_since: Option<Timestamp>,
    /// Everyone who claims to lead.
    pub leaders: Vec<LeaderClaim>,
    /// Seconds since a leader was last seen; none while there is one.
    pub leaderless_seconds: Option<f64>,
    /// The time as of which tasks and workers are known: when a leader was last seen. If the observer never saw a
    /// leader, this is when the observer started.
    #[serde(default)]
    pub known_at: Timestamp,
    /// The highest term that any node reported.
    pub highest_term: u64,
    /// The highest commit index that any node reported.
    pub highest_commit: u64,
    /// Every cluster id reported. More than one is always a fault.
    pub cluster_ids: Vec<String>,
    /// The cluster that these nodes belonged to, if none of them still does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_cluster: Option<String>,
    pub quorum: Quorum,
    /// Checksums, pair by pair.
    pub checksums: Vec<PairComparison>,
    /// The tasks and workers, as the spokesman reports them. None if no node reports.
    pub work: Option<Workload>,
    /// Who hears whom: one entry for each ordered pair of nodes. With more than `MAX_PAIRED_NODES` nodes, there are
    /// entries only for the peers that a node reports.
    pub links: Vec<Link>,
    /// An index for finding nodes and links by name or address.
    #[serde(skip)]
    pub places: places::Places,
}

/// A sort key that is highest for the node that has applied the most of the cluster's log. A failed node has a lower key
/// than all others, because its log may have forked.
pub fn furthest_applied(status: &api::cluster::Status) -> (bool, u64) {
    (status.role != Role::Failed, status.applied_index)
}

/// The highest commit index among these reports. A failed node counts only if all have failed.
pub fn highest_commit<'a>(reports: impl Iterator<Item = &'a Report>) -> u64 {
    reports
        .map(|it| (it.status.role != Role::Failed, it.status.commit_index))
        .max()
        .map_or(0, |(_, index)| index)
}

impl ClusterView {
    /// Joins `reports` into one view. `memory` gives names to nodes that do not answer.
    pub fn join(reports: &[NodeReport], memory: &Memory, round: u64, at: Timestamp) -> Self {
        ClusterView::join_with_daemons(reports, &[], memory, round, at)
    }

    /// Like [`ClusterView::join`], with the facts that have come straight from `daemons`.
    pub fn join_with_daemons(
        reports: &[NodeReport],
        daemons: &[HeardDaemon],
        memory: &Memory,
        round: u64,
        at: Timestamp,
    ) -> Self {
        let nodes: Vec<NodeView> =
            reports.iter().map(|report| absence::view(report, reports, memory)).collect();
        let cluster_ids: BTreeSet<String> =
            reporting(&nodes).filter_map(|(_, r)| r.status.cluster_id.clone()).collect();
        let highest_term = reporting(&nodes).map(|(_, r)| r.status.term).max().unwrap_or(0);
        let highest_commit = highest_commit(reporting(&nodes).map(|(_, report)| report));

        // Only the highest term has a leader, and nobody counts as one while several clusters answer.
        let leaders = claims(&nodes);
        let leader = match leaders.iter().filter(|c| c.term == highest_term).collect::<Vec<_>>()[..] {
            [only] if cluster_ids.len() <= 1 => Some(only.node_id.clone()),
            [] if cluster_ids.len() <= 1 => service::unseen_leader(&nodes, highest_term),
            _ => None,
        };
        let leader_since = leader.as_deref().and_then(|leader| {
            let reign = (cluster_ids.first().cloned(), leader.to_owned(), highest_term);
            memory.leads_since(&reign, at)
        });

        let spokesman = spokesman(&nodes);
        let non_members = service::non_members(&nodes, &memory.non_members);
        let quorum = spokesman.map(|(_, report)| Quorum::of(&nodes, report)).unwrap_or_default();
        let work = spokesman.map(|(node, report)| Workload::of(node, report, leader.as_deref()));

        let known_at = match leader {
            Some(_) => at,
            None => memory.led_at.or(memory.began_at).unwrap_or(at),
        };
        let is_first_round = memory.began_at.is_none();
        let leaderless_seconds = (leader.is_none() && !is_first_round).then(|| seconds_between(known_at, at));

        let links = links(&nodes);
        let lost_cluster = memory.lost_cluster(&nodes);
        let checksums = checksums::compare_all(&nodes, spokesman.map(|(node, _)| node.name()));
        let mut view = ClusterView {
            round,
            at,
            verdict: String::new(),
            advice: String::new(),
            severity: Severity::Info,
            service: ServiceHealth::default(),
            outages: Episode::default(),
            non_members,
            secure: false,
            daemon_error: None,
            own_statements: Vec::new(),
            repair_pause: None,
            heard_daemons: Vec::new(),
            installations: memory.installations(&nodes),
            changes: Default::default(),
            own_last_words: Vec::new(),
            planned_stops: Default::default(),
            clock_steps: memory.clock_steps(&nodes),
            progress: memory.progress.after(&nodes, at),
            omissions: Default::default(),
            empty_starts: Default::default(),
            often_isolated: None,
            awaited: Default::default(),
            client_address: None,
            blocked_address: None,
            token_expires_at: None,
            nodes,
            leader,
            leader_since,
            leaders,
            leaderless_seconds,
            known_at,
            highest_term,
            highest_commit,
            cluster_ids: cluster_ids.into_iter().collect(),
            lost_cluster,
            quorum,
            checksums,
            work,
            links,
            places: places::Places::default(),
        };

        // These parts are derived from the view itself, and later ones read earlier ones.
        view.add_daemon_facts(daemon_facts::relayed(reports).into_iter().chain(daemons.iter().cloned()));
        view.repair_pause = daemons::repair_pause(&view, memory);
        view.omissions = memory.omissions.after(&view);
        view.empty_starts = memory.empty_starts.after(&view).starts;
        view.planned_stops = planned_stops::PlannedStops::of(&view, memory);
        view.service = service::judge(&view, memory);
        view.outages = service::outages(&view, memory);
        view.service.note_outages(&view.outages);
        (view.verdict, view.severity) = summary::judge(&view, &[]);
        view.advice = summary::advice(&view);
        view
    }

    /// Rewrites the headline, the verdict and its severity to include the detectors' findings.
    pub fn note_findings(&mut self, findings: &[Finding]) {
        self.service.note_findings(findings);
        (self.verdict, self.severity) = summary::judge(self, findings);
    }

    /// The nodes that reported, with their reports.
    pub fn reporting(&self) -> impl Iterator<Item = (&NodeView, &Report)> {
        reporting(&self.nodes)
    }

    /// The latest time that the clocks of more than half of the reporting nodes have reached.
    pub fn time_of_most_nodes(&self) -> Option<Timestamp> {
        let mut times = Vec::from_iter(self.reporting().map(|(_, report)| report.now));
        times.sort_unstable_by(|a, b| b.cmp(a));
        times.get(times.len() / 2).copied()
    }

    /// The node of that name (node id, else address).
    pub fn node(&self, name: &str) -> Option<&NodeView> {
        self.places.node(&self.nodes, &self.links, name)
    }

    /// The node at that address.
    pub fn node_at(&self, address: &str) -> Option<&NodeView> {
        self.places.node_at(&self.nodes, &self.links, address)
    }

    /// The report of the node of that name, if it gave one.
    pub fn report_of(&self, name: &str) -> Option<&Report> {
        self.node(name).and_then(|n| n.report.as_ref())
    }

    /// What the node of that name reports of its service.
    pub fn service_of(&self, name: &str) -> Option<&Service> {
        self.node(name)?.service.as_ref()
    }

    /// The leader that clients reach. If several clusters answer, this is the leader of the cluster that has a majority
    /// of the nodes.
    pub fn acting_leader(&self) -> Option<(&NodeView, &Report)> {
        service::acting_leader(&self.nodes)
    }

    /// The nodes that the acting leader lists as members, but that report another cluster id.
    pub fn defectors(&self) -> Vec<&NodeView> {
        let Some((_, leader)) = self.acting_leader() else { return Vec::new() };
        let is_in_other_cluster = |report: &Report| {
            report.status.cluster_id.is_some() && report.status.cluster_id != leader.status.cluster_id
        };
        self.reporting()
            .filter(|(node, report)| is_in_other_cluster(report) && service::lists(leader, node.name()))
            .map(|(node, _)| node)
            .collect()
    }

    /// The link that says whether `from` hears `to`.
    pub fn link(&self, from: &str, to: &str) -> Option<&Link> {
        self.places.link(&self.nodes, &self.links, from, to)
    }

    /// The status of a node in this view.
    pub fn standing(&self, node: &NodeView) -> Standing {
        standing::of(self, node)
    }

    /// Whether a leader reaches a majority, or enough voters report to elect one.
    pub fn has_majority(&self) -> bool {
        let hears_majority = |leader: &str| {
            let heard = |v: &&String| {
                *v == leader || self.link(leader, v).is_some_and(|l| l.hearing == Hearing::Hears)
            };
            self.quorum.voters.iter().filter(heard).count() >= self.quorum.majority
        };
        self.quorum.is_met() || self.passes_probe() || self.leader.as_deref().is_some_and(hears_majority)
    }

    /// Reporting nodes that hear `name`.
    pub fn heard_by<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.links
            .iter()
            .filter(move |l| l.to == name && l.hearing == Hearing::Hears)
            .map(|l| l.from.as_str())
    }

    /// Whether the node is a voter.
    pub fn is_voter(&self, name: &str) -> bool {
        self.quorum.voters.iter().any(|v| v == name)
    }

    /// The highest commit index in the cluster that a report is from. Indexes of two clusters can't be compared.
    pub fn commit_index_for(&self, report: &Report) -> u64 {
        let cluster = &report.status.cluster_id;
        if self.cluster_ids.len() <= 1 || cluster.is_none() {
            return self.highest_commit;
        }
        highest_commit(self.reporting().map(|(_, r)| r).filter(|r| r.status.cluster_id == *cluster))
    }

    /// How many entries a reporting node's state machine is behind its cluster's commit index.
    pub fn lag_entries(&self, name: &str) -> Option<u64> {
        self.report_of(name).map(|r| self.commit_index_for(r).saturating_sub(r.status.applied_index))
    }

    /// A smaller copy of the view, for the window of recent rounds and for files. Long lists are truncated, and details
    /// that only the current round needs are dropped.
    pub fn compact(&self) -> Self {
        let mut copy = ClusterView { progress: Default::default(), ..self.clone() };
        copy.own_statements = Vec::new();
        copy.heard_daemons = Vec::new();
        copy.changes = Default::default();
        copy.nodes.iter_mut().for_each(|node| node.facts.changes.clear());
        copy.nodes.iter_mut().for_each(|node| node.stated = None);

        if let Some(Workload { health, .. }) = &mut copy.work {
            health.bad_workers.truncate(1);
            health.held_by_operator.clear();
        }
        for service in copy.nodes.iter_mut().filter_map(|n| n.service.as_mut()) {
            service.daemons.iter_mut().for_each(|daemon| daemon.check_in.notes.clear());
        }
        for witness in copy.nodes.iter_mut().filter_map(|n| n.witness.as_mut()) {
            witness.daemons.values_mut().for_each(|daemon| daemon.incidents.clear());
        }

        for report in copy.nodes.iter_mut().filter_map(|n| n.report.as_mut()) {
            compact_report(report, self.nodes.len());
        }
        copy
    }
}

/// Reduces a report to what later rounds need. With more than [`MAX_PAIRED_NODES`] nodes, it drops even more.
fn compact_report(report: &mut Report, node_count: usize) {
    let lacks_history = !crate::evidence::storage::history(report).is_whole();
    report.db.details.retain(|key, _| lacks_history && matches!(key.as_str(), "history" | "history_wanted"));
    report.log.details.clear();

    let checkpoints = &mut report.state_checksum.checkpoints;
    let surplus = checkpoints.len().saturating_sub(2);
    checkpoints.drain(..surplus);
    report.operations.operations.truncate(16);
    report.config_differs.truncate(16);
    report.unplaceable.truncate(1);

    if node_count > MAX_PAIRED_NODES {
        report.health.checks.clear();
        report.totals.clear();
        report.config = api::cluster::ConfigStanding::default();
    }
}

fn reporting(nodes: &[NodeView]) -> impl Iterator<Item = (&NodeView, &Report)> {
    nodes.iter().filter_map(|n| n.report.as_ref().map(|r| (n, r)))
}

fn claims(nodes: &[NodeView]) -> Vec<LeaderClaim> {
    reporting(nodes)
        .filter(|(_, r)| r.status.role == Role::Leader)
        .map(|(node, r)| LeaderClaim {
            node_id: r.status.node_id.clone(),
            address: node.address.clone(),
            term: r.status.term,
            cluster_id: r.status.cluster_id.clone(),
            boot_nonce: r.status.boot_nonce.clone(),
        })
        .collect()
}

/// The node whose report on voters, tasks and workers counts: the leader, or else the node furthest
/// ahead (highest applied index, then term).
fn spokesman(nodes: &[NodeView]) -> Option<(&NodeView, &Report)> {
    service::acting_leader(nodes)
        .or_else(|| reporting(nodes).max_by_key(|(_, r)| (furthest_applied(&r.status), r.status.term)))
}

/// Up to this many nodes, every pair has a link. With more nodes, a node has links only to the peers that it reports.
const MAX_PAIRED_NODES: usize = 16;

/// One entry for each ordered pair of nodes, in configured order.
fn links(nodes: &[NodeView]) -> Vec<Link> {
    if nodes.len() > MAX_PAIRED_NODES {
        return reported_links(nodes);
    }

    let mut links = Vec::with_capacity(nodes.len() * nodes.len().saturating_sub(1));
    for from in nodes {
        for to in nodes.iter().filter(|to| to.address != from.address) {
            // A node whose id is not known can only be recognised by its address.
            let peer = from.report.as_ref().and_then(|r| {
                let of_id = r.status.peers.iter().find(|p| p.node_id == to.name());
                of_id.or_else(|| {
                    r.status.peers.iter().find(|p| to.node_id.is_none() && p.address == to.address)
                })
            });

            links.push(Link {
                from: from.name().to_owned(),
                to: to.name().to_owned(),
                hearing: match peer {
                    Some(p) if p.reachable => Hearing::Hears,
                    Some(_) => Hearing::Silent,
                    None => Hearing::Unknown,
                },
                rtt_ms: peer.and_then(|p| p.rtt_ms),
                last_contact_ms: peer.and_then(|p| p.last_contact_ms),
                error: peer.and_then(|p| p.error.clone()),
                fault: peer.and_then(|p| from.facts.link_faults.get(&p.node_id).cloned()),
                secret_differs: from.reports_other_secret(to.name()),
            });
        }
    }
    links
}

/// One link for each peer that a node reports, if the observer also watches that peer.
fn reported_links(nodes: &[NodeView]) -> Vec<Link> {
    let watched: BTreeSet<&str> = nodes.iter().map(NodeView::name).collect();
    let mut links = Vec::new();
    for (from, report) in reporting(nodes) {
        for peer in report.status.peers.iter().filter(|p| watched.contains(p.node_id.as_str())) {
            links.push(Link {
                from: from.name().to_owned(),
                to: peer.node_id.clone(),
                hearing: if peer.reachable { Hearing::Hears } else { Hearing::Silent },
                rtt_ms: peer.rtt_ms,
                last_contact_ms: peer.last_contact_ms,
                error: peer.error.clone(),
                fault: from.facts.link_faults.get(&peer.node_id).cloned(),
                secret_differs: from.reports_other_secret(&peer.node_id),
            });
        }
    }
    links
}

#[cfg(test)]
mod tests;
