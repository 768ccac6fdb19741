//! PURE. Decides whether the cluster accepts tasks, from the nodes' reports and the probes. See [`judge`].
//!
//! No detector has a say in this, so an outage shows even if nothing knows its cause.
//!
//! The *state* is that of one round, because availability and repairs depend on it. The *headline* is for people. It
//! stays the same while outages come and go, and says when an incident affects runs.
//!
//! The end of the file has the functions with which the view finds its leader and its members. Terms:
//!
//! - A node *hears* a peer if its connection to that peer is up, and the peer has answered recently.
//! - The *acting leader* is the leader that clients reach, among the nodes that report.
//! - An *unseen leader* gives this observer no report, but a follower hears it.
//!
//! `view.leader` names a leader of either kind, but names none while several clusters answer.

use super::memory::is_starting;
use super::{ClusterView, Memory, NodeState, NodeView, probes, reporting};
use crate::evidence::episode::Episode;
use crate::evidence::report::{seconds_between, shorten};
use crate::fault::cause::Property;
use crate::fault::detail::Detail;
use crate::fault::finding::{Finding, Severity};
use api::cluster::{HealthStatus, Report, Role};
use api::performance::Latency;
use api::service::{Obstacle, Reason, Service};
use jiff::SignedDuration;
use serde::{Deserialize, Serialize};

/// Writes that wait or fail for this long are an outage.
pub const OUTAGE_MS: u64 = 1_500;
/// How long after the last round with a leader an election is an outage. That leader may have lasted until just before
/// the next round, usually a second later, so an earlier round does not prove [`OUTAGE_MS`] without one.
const ELECTION_MS: u64 = OUTAGE_MS + 1_000;
/// A write waits for the rest of the running sync and then for its own, so syncs this long make it late.
const LATE_SYNC_MS: u64 = OUTAGE_MS * 2 / 3;
/// An outage this long is an incident even without a known cause. So are shorter ones that add up to it.
pub const LASTING_OUTAGE: SignedDuration = SignedDuration::from_secs(8);
/// A peer that was silent for this long does not count as heard, even if its connection is still open.
pub(crate) const SILENT_MS: u64 = 1_500;
/// How the headline begins while tasks are accepted and no worker fetches them.
const NO_WORK: &str = "No tests are running";
/// How the headline begins while outages come and go.
const INTERMITTENT: &str = "Not accepting tasks reliably";
/// How the headline names writes that miss the latency objective.
const SLOW_WRITES: &str = "submissions are slow";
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
    /// Whether short outages keep returning. `state` says whether there is one at this moment.
    #[serde(default)]
    pub intermittent: bool,
    /// Whether tasks are accepted, but writes are slow, or an incident about workers, tasks or clients is open.
    #[serde(default)]
    pub runs_affected: bool,
}

impl ServiceHealth {
    /// Whether tasks are refused, or not answered, against the operator's will.
    pub fn is_out(&self) -> bool {
        self.state == ServiceState::NotServing
    }

    /// The headline without its reason.
    pub fn title(&self) -> &'static str {
        match self.state {
            _ if self.work_stalled => NO_WORK,
            _ if self.intermittent => INTERMITTENT,
            ServiceState::Serving if self.runs_affected => "Serving, but runs are affected",
            ServiceState::ServingWithoutSpare if self.runs_affected => {
                "Serving without a spare, and runs are affected"
            }
            state => state.title(),
        }
    }

    /// Gives outages that come and go one headline. An outage must last as long as a calm period to replace it.
    /// Stalled work keeps its own, graver headline.
    pub(super) fn note_outages(&mut self, outages: &Episode) {
        let is_graver = self.work_stalled || outages.spell_length() >= outages.calm_period();
        if outages.may_return_again() && !is_graver && self.state != ServiceState::Unknown {
            self.intermittent = true;
            self.headline = format!("{INTERMITTENT}: short outages keep returning");
        }
    }

    /// Names the first incident that affects runs, unless the headline says something graver. `findings` has one
    /// finding for each incident, the gravest first.
    pub fn note_findings<'a>(&mut self, findings: impl IntoIterator<Item = &'a Finding>) {
        let affects_runs = |finding: &&Finding| {
            use program::condition::Reason::{self, ClientRefused, HandshakeFails, WorkerRefused};
            let reason = finding.condition_reason().and_then(Reason::parse);
            let is_caller_refused = matches!(reason, Some(ClientRefused | WorkerRefused | HandshakeFails));
            let is_address_blocked = finding.cause == crate::Cause::ClientPath && finding.nodes.is_empty();
            let are_clients_hit =
                is_caller_refused || is_address_blocked || finding.detail == Detail::SlowWrites;
            let are_runs_hit = finding.cause.is(Property::AffectsRuns) && !finding.is_probation();
            finding.severity > Severity::Info && (are_runs_hit || are_clients_hit)
        };
        let Some(finding) = findings.into_iter().find(affects_runs) else { return };

        self.runs_affected = self.state.accepts_tasks();
        if self.runs_affected && !self.work_stalled && !self.intermittent {
            let are_writes_slow = finding.detail == Detail::SlowWrites;
            let harm = if are_writes_slow { SLOW_WRITES.to_owned() } else { finding.title() };
            self.headline = format!("{}: {harm}", self.title());
        }
    }

    fn of(state: ServiceState) -> Self {
        ServiceHealth { state, headline: state.title().to_owned(), ..ServiceHealth::default() }
    }

    fn outage(why: &str) -> Self {
        let state = ServiceState::NotServing;
        ServiceHealth { state, headline: format!("{}: {why}", state.title()), ..ServiceHealth::default() }
    }
}

impl ClusterView {
    /// Keeps the episode of outages going while the detectors still find a fault that was there during the last one.
    pub(crate) fn note_causes_of_outages(&mut self, findings: &[Finding]) {
        let may_stop_service_again = |finding: &Finding| {
            // The other nodes can do without a faulty minority.
            let spares_majority = !finding.nodes.is_empty()
                && finding.nodes.len() + self.quorum.majority <= self.quorum.voters.len();
            finding.severity > Severity::Info
                && finding.cause.is(Property::Stops)
                && finding.cause.may_flap()
                && finding.since <= self.outages.seen_at
                && !spares_majority
        };
        let has_cause = findings.iter().any(may_stop_service_again);
        self.outages.note_cause(has_cause);
    }

    /// Says in the headline that writes miss the latency objective, unless it says something graver. `findings` are the
    /// detectors' own, because the diagnosis may fold the one that shows it into another cause.
    pub(crate) fn note_slow_writes(&mut self, findings: &[Finding]) {
        let are_slow = findings.iter().any(|finding| finding.detail == Detail::SlowWrites);
        let service = &mut self.service;
        if are_slow && service.state.accepts_tasks() && !service.work_stalled && !service.intermittent {
            service.runs_affected = true;
            service.headline = format!("{}: {SLOW_WRITES}", service.title());
        }
    }

    /// This view for an observer whose own network may be what looks like an outage.
    pub fn with_outage_in_doubt(&self) -> ClusterView {
        let mut view = self.clone();
        view.outages = Episode::default();
        if view.service.is_out() || view.service.intermittent {
            view.service = ServiceHealth::of(ServiceState::Unknown);
        }
        view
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

/// The recent outages, including this round's. The wait for a cluster's first leader is none.
pub(super) fn outages(view: &ClusterView, memory: &Memory) -> Episode {
    if memory.led_at.is_none() || view.service.state == ServiceState::Maintenance {
        return Episode::default();
    }

    let mut outages = memory.outages;
    outages.record(view.service.is_out(), view.at);
    outages
}

/// The service as the nodes' reports show it.
fn by_reports(view: &ClusterView, memory: &Memory) -> ServiceHealth {
    match view.acting_leader() {
        Some((leader, report)) => with_acting_leader(view, memory, leader, report),
        None => without_acting_leader(view, memory),
    }
}

/// The service while `leader` is the acting leader, and has given `report`.
fn with_acting_leader(
    view: &ClusterView,
    memory: &Memory,
    leader: &NodeView,
    report: &Report,
) -> ServiceHealth {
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

    if let Some(why) = why_leader_takes_no_task(view, leader, report) {
        return ServiceHealth::outage(&format!("{} {why}", leader.name()));
    }
    if awaits_first_commit_after_outage(view, memory, report) {
        return ServiceHealth::outage(&format!("{} {COMMITS_NOTHING}", leader.name()));
    }
    if still_commits_late(view, memory, report) {
        return ServiceHealth::outage(&format!("{} takes too long to commit", leader.name()));
    }
    serving(view)
}

/// How often the reporting nodes have done something since they started, and how long that took in all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Times {
    count: u64,
    total_ms: u64,
}

impl Times {
    pub(super) fn of_commits(view: &ClusterView) -> Times {
        Times::sum(view.reporting().map(|(_, report)| &report.performance.commit))
    }

    pub(super) fn of_syncs(view: &ClusterView) -> Times {
        Times::sum(view.reporting().map(|(_, report)| &report.performance.log_sync))
    }

    fn sum<'a>(latencies: impl Iterator<Item = &'a Latency>) -> Times {
        let mut times = Times::default();
        for latency in latencies {
            times.count = times.count.saturating_add(latency.count());
            times.total_ms = times.total_ms.saturating_add((latency.sum_seconds * 1e3) as u64);
        }
        times
    }

    fn mean_ms_since(self, earlier: Times) -> Option<u64> {
        let count = self.count.checked_sub(earlier.count)?;
        self.total_ms.checked_sub(earlier.total_ms)?.checked_div(count)
    }
}

/// Whether the previous round was an outage, the writes since then were late too, and more are waiting. Right after each
/// late commit, the oldest waiting write is young, so its age alone would end the outage again and again.
fn still_commits_late(view: &ClusterView, memory: &Memory, leader: &Report) -> bool {
    let was_out = memory.service == ServiceState::NotServing;
    let are_more_waiting = leader.status.commit_index < leader.status.last_log_index;

    // Not every commit is timed, such as a new leader's first. So the syncs are judged too.
    let were_commits_late = Times::of_commits(view).mean_ms_since(memory.commit_times) >= Some(OUTAGE_MS);
    let were_syncs_late = Times::of_syncs(view).mean_ms_since(memory.sync_times) >= Some(LATE_SYNC_MS);
    was_out && are_more_waiting && (were_commits_late || were_syncs_late)
}

/// Whether the previous round was an outage, and the leader has entries to commit but has committed none since.
///
/// A new leader alone does not end an outage, because on slow links it may be deposed before its first commit.
fn awaits_first_commit_after_outage(view: &ClusterView, memory: &Memory, leader: &Report) -> bool {
    let was_out = memory.service == ServiceState::NotServing;
    // The commit indexes of two clusters can't be compared.
    let has_committed_nothing = view.cluster_ids.len() == 1 && view.highest_commit <= memory.highest_commit;
    let has_entries_to_commit = leader.status.commit_index < leader.status.last_log_index;
    was_out && has_committed_nothing && has_entries_to_commit
}

/// The service while there is no acting leader. An unseen leader may be serving, or an election may have just begun.
fn without_acting_leader(view: &ClusterView, memory: &Memory) -> ServiceHealth {
    // A probe goes through the leader, so a passed probe proves that the leader works.
    let has_working_leader = view.leader.is_some() && view.passes_probe();
    if has_working_leader && view.work.as_ref().is_some_and(|work| work.maintenance.enabled) {
        return ServiceHealth::of(ServiceState::Maintenance);
    }
    if has_working_leader || is_brief_election(view, memory) {
        return serving(view);
    }
    if has_just_fallen_silent(view, memory) {
        return ServiceHealth::of(memory.service);
    }
    outage_or_unknown(view)
}

/// Whether the cluster served in the last round, and now every request for a report has timed out. A firewall that cuts
/// this observer's open connections looks like hung nodes for one round, so only the next round can tell.
fn has_just_fallen_silent(view: &ClusterView, memory: &Memory) -> bool {
    let has_timed_out = |node: &NodeView| matches!(node.failure, Some(crate::ScrapeFailure::TimedOut { .. }));
    memory.service.accepts_tasks()
        && memory.had_reports
        && view.nodes.iter().all(has_timed_out)
        && view.nodes.iter().any(NodeView::accepts_silently)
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
    // The current election is then younger than it seems, so it gets longer.
    let limit_ms = if view.highest_commit > memory.highest_commit { 3 * OUTAGE_MS } else { ELECTION_MS };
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

/// The service while nothing shows that the cluster serves. It is unknown if the fault may be in the observer's own
/// network. Otherwise it is an outage.
fn outage_or_unknown(view: &ClusterView) -> ServiceHealth {
    if view.reporting().next().is_none() {
        let is_known_down =
            |node: &&NodeView| is_down_or_hung(node) || view.absent_pod(node.name()).is_some();
        return if view.nodes.iter().filter(is_known_down).count() * 2 > view.nodes.len() {
            ServiceHealth::outage("no node answers")
        } else {
            ServiceHealth::of(ServiceState::Unknown)
        };
    }

    if view.reporting().any(|(_, report)| follows_unseen_leader(view, report)) {
        return if is_unseen_leader_failing(view) {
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
    } else if view.nodes.iter().any(|node| node.report.is_none() && !is_down_or_hung(node)) {
        "a majority of the voters does not answer"
    } else {
        "a majority of the voters is not up"
    };
    ServiceHealth::outage(why)
}

fn is_down_or_hung(node: &NodeView) -> bool {
    matches!(node.state, NodeState::Down { .. }) || node.is_unresponsive()
}

/// Whether submissions keep failing at some node, or the leader's process is hung. Without such a sign, an unseen leader
/// may be serving everyone but this observer.
fn is_unseen_leader_failing(view: &ClusterView) -> bool {
    let mut services = view.nodes.iter().filter_map(|node| node.service.as_ref());
    let mut followed_leaders =
        view.reporting().filter_map(|(_, report)| view.node(report.status.current_leader.as_ref()?));
    services.any(|service| service.failing_ms >= OUTAGE_MS) || followed_leaders.any(NodeView::is_unresponsive)
}

/// Why the leader takes no task, as the words that follow its name in the headline.
fn why_leader_takes_no_task(view: &ClusterView, leader: &NodeView, report: &Report) -> Option<String> {
    let Some(service) = &leader.service else {
        // A node of an earlier release does not report on its service, so only its disk check is known.
        return fails_check(report, "disk").then(|| "has a full disk".to_owned());
    };

    let obstacle = service.refuses.as_ref().or_else(|| view.task_limit());
    if let Some(obstacle) = obstacle
        && !hurts_nobody_yet(view, service, obstacle.reason)
    {
        return Some(describe_obstacle(obstacle));
    }

    if service.commit_wait_ms >= OUTAGE_MS {
        return Some(COMMITS_NOTHING.into());
    }
    (service.failing_ms >= OUTAGE_MS).then(|| "fails every submission".into())
}

/// Whether clients still get their tasks accepted, although the leader refuses tasks for this reason.
fn hurts_nobody_yet(view: &ClusterView, leader_service: &Service, reason: Reason) -> bool {
    if leader_service.failing_ms >= OUTAGE_MS {
        return false;
    }
    match reason {
        // A client that the leader turns away asks another node. If that node accepts the connection, it forwards the
        // request over its existing connection to the leader.
        Reason::Connections => {
            view.nodes.iter().any(|node| node.takes_part() && node.obstacle(Reason::Connections).is_none())
        }
        // The leader made its report while it won or lost an election, and requests wait until the election ends.
        Reason::NoLeader => true,
        _ => false,
    }
}

/// The leader's obstacle, as the words that follow its name in the headline.
fn describe_obstacle(obstacle: &Obstacle) -> String {
    match obstacle.reason {
        Reason::Memory => "is over max_memory_mb".into(),
        Reason::DiskFull => "has a full disk".into(),
        Reason::MajorityDiskFull => "finds the disks of a majority full".into(),
        Reason::TaskLimit => "is at the cluster's task limit".into(),
        Reason::Connections => "is at its connection limit".into(),
        _ => format!("refuses them ({})", shorten(&obstacle.detail, 160)),
    }
}

impl ClusterView {
    /// The cluster-wide task limit, if tasks are refused because of it. Another node's report also counts, because the
    /// limit still applies after an election, and the new leader needs a moment to notice it.
    pub(crate) fn task_limit(&self) -> Option<&Obstacle> {
        self.node_at_task_limit()?.obstacle(Reason::TaskLimit)
    }

    /// The node that reports the task limit, preferably the leader. Another node counts only if clients are affected:
    /// its submissions fail, or it reports a flood, which is a time in which the queue is full and tasks are refused.
    pub(crate) fn node_at_task_limit(&self) -> Option<&NodeView> {
        let is_at_limit = |node: &NodeView| node.obstacle(Reason::TaskLimit).is_some();
        if let Some((leader, _)) = self.acting_leader()
            && is_at_limit(leader)
        {
            return Some(leader);
        }

        self.nodes.iter().find(|node| {
            let fails_submissions = node.service.as_ref().is_some_and(|service| service.failing_ms > 0);
            let reports_flood = node.stated.as_ref().is_some_and(|stated| stated.work.flood.is_some());
            is_at_limit(node) && (fails_submissions || reports_flood)
        })
    }
}

/// Whether the node's health check of that name is failing.
pub(super) fn fails_check(report: &Report, name: &str) -> bool {
    report.health.checks.iter().any(|check| check.name == name && check.status == HealthStatus::Failing)
}

/// Whether the node that gave `report` hears its peer `name`.
fn hears(report: &Report, name: &str) -> bool {
    let mut peers = report.status.peers.iter().filter(|peer| peer.node_id == name);
    peers.any(|peer| peer.reachable && peer.last_contact_ms.is_none_or(|ms| ms < SILENT_MS))
}

/// Whether `node` would store a copy of a new write. `spokesman` is the report of the leader, or else of the node that
/// is furthest ahead.
pub(super) fn is_copy(node: &NodeView, spokesman: &Report) -> bool {
    let status = &spokesman.status;
    let is_in_same_cluster =
        node.report.as_ref().is_some_and(|report| report.status.cluster_id == status.cluster_id);
    let is_cut_off_from_leader =
        status.role == Role::Leader && status.node_id != node.name() && !hears(spokesman, node.name());
    is_in_same_cluster && node.persists() && !is_cut_off_from_leader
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

/// The unseen leader of `term`, if there is one.
pub(super) fn unseen_leader(nodes: &[NodeView], term: u64) -> Option<String> {
    for (_, follower) in reporting(nodes).filter(|(_, report)| report.status.term == term) {
        let Some(leader) = &follower.status.current_leader else { continue };

        // If the observer does not ask the leader at all, `nodes` has no entry for it, and it is unseen too.
        let mut leader_entries = nodes.iter().filter(|node| node.name() == leader.as_str());
        let is_unseen = leader_entries.all(|node| node.report.is_none() && node.is_heard);
        if is_unseen && hears(follower, leader) {
            return Some(leader.clone());
        }
    }
    None
}

/// Whether the node of that report counts `name` as a member.
pub(super) fn lists(report: &Report, name: &str) -> bool {
    report.status.voters.iter().chain(&report.status.learners).any(|member| member == name)
}

/// The nodes that are silent or removed, and that the leader does not list as members. Without a leader, the previous
/// round's result (`before`) is used, because a follower's list may be out of date.
pub(super) fn non_members(nodes: &[NodeView], before: &[String]) -> Vec<String> {
    let silent_or_removed = nodes.iter().filter(|node| node.role().is_none_or(|role| role == Role::Removed));
    let leader = acting_leader(nodes).filter(|(_, report)| !fails_check(report, "leader"));
    let is_non_member = |node: &&NodeView| match leader {
        Some((_, report)) => is_unlisted(node, report, nodes),
        None => before.iter().any(|name| name == node.name()),
    };
    silent_or_removed.filter(is_non_member).map(|node| node.name().to_owned()).collect()
}

/// Whether `node` is certainly none of the members that the leader lists. `nodes` are all nodes of the view.
fn is_unlisted(node: &NodeView, leader: &Report, nodes: &[NodeView]) -> bool {
    if node.node_id.is_some() {
        return !lists(leader, node.name());
    }

    // This address has never answered, so any member could be behind it. That is ruled out only if the view has every
    // member at another address.
    let mut members = leader.status.voters.iter().chain(&leader.status.learners);
    members.all(|member| nodes.iter().any(|known| known.name() == member))
}
