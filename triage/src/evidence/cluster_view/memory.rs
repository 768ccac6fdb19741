//! PURE. What an observer remembers between rounds: names, times and the cluster's id.
//!
//! A remembered measurement is used only for comparison with the next round. It is never shown as the current value,
//! because it may be long out of date.
//!
//! Invariant: a cluster that is gone is not forgotten just because another cluster answers at its addresses. Nodes whose
//! data has vanished create a new, empty cluster and report that all is well. Only an observer that remembers the old
//! cluster can notice the loss. The new cluster is accepted only if it is an intended restore
//! ([`Predecessors::origin_of`]), or if the observer asks none of the old addresses any more.

use super::worker_silence::WorkerSilence;
use super::{ClusterView, NodeView, reporting};
use crate::evidence::lineage::Predecessors;
use crate::evidence::report::ScrapeFailure;
use api::cluster::{Report, Role, Status};
use api::installation::Installation;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What an observer keeps from round to round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// The node that last reported at each address.
    pub(super) nodes: BTreeMap<String, LastKnownNode>,
    /// The addresses at which a new process may be starting, each with the time since which that process has given no
    /// report. The time is `None` if nothing listened at the address when last asked: whatever listens there next is new.
    #[serde(default)]
    pub(super) starting: BTreeMap<String, Option<Timestamp>>,
    /// Rounds in a row in which an address took a connection and gave no answer.
    #[serde(default)]
    unresponsive: BTreeMap<String, u32>,
    /// The addresses at which no connection was made in the last round, though not because of a full listen queue.
    #[serde(default)]
    pub(super) unconnected: Vec<String>,
    /// The last round in which no node reported.
    #[serde(default)]
    pub(super) no_reports_at: Option<Timestamp>,
    /// When a view last named a leader.
    pub(super) led_at: Option<Timestamp>,
    /// When the majority's cluster last had a leader. Unlike `led_at`, it also advances during a split brain.
    #[serde(default)]
    pub(super) majority_led_at: Option<Timestamp>,
    /// The time of the observer's first round. None until that round has ended.
    pub(super) began_at: Option<Timestamp>,
    /// The last known leader's reign, and when it began if the observer saw that.
    #[serde(default, rename = "led")]
    last_reign: Option<(Reign, Option<Timestamp>)>,
    /// Whether any node reported in the last round.
    #[serde(default, rename = "heard")]
    pub(super) had_reports: bool,
    /// The cluster that the nodes are expected to belong to.
    #[serde(default)]
    cluster: Option<KnownCluster>,
    /// Nodes that the last leader did not list.
    #[serde(default)]
    pub(super) non_members: Vec<String>,
    /// What clients experienced in the last round.
    #[serde(default)]
    pub(super) service: super::ServiceState,
    #[serde(skip)]
    pub(super) outages: crate::evidence::episode::Episode,
    /// The highest commit index in the last round.
    #[serde(default)]
    pub(super) highest_commit: u64,
    #[serde(skip)]
    pub(super) commit_times: super::service::Times,
    #[serde(skip)]
    pub(super) sync_times: super::service::Times,
    /// Since when tasks wait without any worker.
    #[serde(default)]
    pub(super) workerless_since: Option<Timestamp>,
    /// Why automatic repair was paused in the last round.
    #[serde(default)]
    pub(super) repair_pause: Option<String>,
    /// Two values: the count of submitted tasks in the last round, and the time at which that count last grew.
    #[serde(default)]
    submitted: (Option<u64>, Option<Timestamp>),
    /// How each node was run when it last reported.
    #[serde(default)]
    installations: BTreeMap<String, Installation>,
    #[serde(skip)]
    pub(super) progress: super::progress::WorkProgress,
    #[serde(skip)]
    pub(super) omissions: crate::evidence::safeguards::omissions::Omissions,
    #[serde(skip)]
    pub(super) empty_starts: super::empty_starts::EmptyStarts,
    #[serde(skip)]
    pub(super) planned_stops: super::planned_stops::PlannedStops,
    #[serde(skip)]
    pub(super) worker_silence: Option<WorkerSilence>,
}

/// This many rounds with a connection but no answer rule out a network failure, which looks like that for one round at most.
const LONG_UNRESPONSIVE_ROUNDS: u32 = 3;

/// One node's time as the leader: the cluster id, the node id and the term.
type Reign = (Option<String>, String, u64);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LastKnownNode {
    pub(super) node_id: String,
    pub(super) last_report_at: Timestamp,
    /// Identifies the process that gave the last report.
    #[serde(default)]
    pub(super) boot_nonce: String,
    /// When that process said that it stops.
    #[serde(default)]
    pub(super) stopped_at: Option<Timestamp>,
    /// When that process started, by the node's clock as it was in its first report; Unix milliseconds.
    #[serde(default)]
    started_ms: Option<i64>,
}

/// When a node's process started, by its clock as it is now.
fn started_ms(report: &Report) -> i64 {
    report.now.as_millisecond().saturating_sub((report.status.uptime_seconds * 1e3) as i64)
}

/// A cluster, and where its nodes were last seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownCluster {
    pub cluster_id: String,
    /// Addresses at which a node of it reported.
    pub nodes: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Predecessors::is_empty")]
    pub predecessors: Predecessors,
    /// Whether it was last seen in maintenance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub maintenance: bool,
    /// When its nodes were stopped in that maintenance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_at: Option<Timestamp>,
}

impl KnownCluster {
    fn was_restored_as(&self, node: &NodeView, status: &Status) -> bool {
        self.predecessors.origin_of(&self.cluster_id, status, &node.facts).is_some()
    }

    /// Whether another cluster that answers in `view` may take this one's place. It may if it was restored from this
    /// one, or if the observer asks none of this one's addresses any more.
    fn may_be_replaced(&self, view: &ClusterView) -> bool {
        let is_restored = view.reporting().any(|(node, report)| self.was_restored_as(node, &report.status));
        is_restored || !self.nodes.iter().any(|address| is_asked(address, view))
    }

    /// Whether this cluster is lost: no node reports it or a restore of it, and at its addresses either some node belongs
    /// to another cluster, or all nodes have no data.
    fn is_gone(&self, nodes: &[NodeView]) -> bool {
        let is_known = |node: &NodeView, status: &Status| {
            status.cluster_id.as_ref() == Some(&self.cluster_id)
                || self.was_restored_as(node, status)
                || self.predecessors.may_be_new_restore(status, &node.facts)
        };
        if reporting(nodes).any(|(node, report)| is_known(node, &report.status)) {
            return false;
        }

        let is_blank = |node: &NodeView| {
            node.report
                .as_ref()
                .is_some_and(|r| r.status.role == Role::Uninitialised && !is_starting(&r.status))
        };
        let at_its_addresses = || nodes.iter().filter(|node| self.nodes.contains(&node.address));
        let is_in_other_cluster =
            |node: &NodeView| node.report.as_ref().is_some_and(|report| report.status.cluster_id.is_some());
        let all_are_blank = at_its_addresses().next().is_some() && at_its_addresses().all(is_blank);
        at_its_addresses().any(is_in_other_cluster) || all_are_blank
    }
}

/// Whether the observer asks this address for a report.
fn is_asked(address: &str, view: &ClusterView) -> bool {
    view.nodes.iter().any(|node| node.address == address)
}

/// The addresses of the cluster `id`, which is the only one that answers in `view`. They are those at which it answers
/// now, and those at which it has answered before and that are still asked.
fn addresses_of(id: &str, previous: Option<&KnownCluster>, view: &ClusterView) -> BTreeSet<String> {
    let members = view.reporting().filter(|(_, report)| report.status.cluster_id.is_some());
    let mut addresses: BTreeSet<String> = members.map(|(node, _)| node.address.clone()).collect();
    if let Some(previous) = previous
        && previous.cluster_id == id
    {
        addresses.extend(previous.nodes.iter().filter(|address| is_asked(address, view)).cloned());
    }
    addresses
}

/// The predecessors of the cluster `id`: the clusters from which it was restored, or which it has replaced.
fn predecessors_of(id: &str, previous: Option<KnownCluster>, view: &ClusterView) -> Predecessors {
    let mut predecessors = Predecessors::default();
    if let Some(previous) = previous {
        predecessors = previous.predecessors;
        if previous.cluster_id != id {
            predecessors.add(&previous.cluster_id);
        }
    }
    for origin in view.reporting().filter_map(|(_, report)| report.status.restored_from.as_ref()) {
        predecessors.add(origin);
    }
    predecessors
}

/// Whether the node answers, but is still loading its data.
pub(super) fn is_starting(status: &Status) -> bool {
    status.role == Role::Uninitialised && status.role_detail.as_deref() == Some(api::start::STARTING)
}

impl Memory {
    /// Remembers what later rounds need from `view`. The memory's size is bounded by the number of addresses asked.
    pub fn record_round(&mut self, view: &ClusterView) {
        self.nodes.retain(|address, _| is_asked(address, view));
        self.began_at.get_or_insert(view.at);

        // This compares the view with `highest_commit` and `last_reign`, so it must come before they are updated.
        if view.acting_leader().is_some_and(|(_, leader)| !self.is_new_and_uncommitted(view, leader)) {
            self.majority_led_at = Some(view.at);
        }

        self.omissions.clone_from(&view.omissions);
        self.empty_starts = self.empty_starts.after(view);
        self.progress.clone_from(&view.progress);
        self.installations.clone_from(&view.installations);
        self.planned_stops.clone_from(&view.planned_stops);
        self.service = view.service.state;
        self.outages = view.outages;
        self.commit_times = super::service::Times::of_commits(view);
        self.sync_times = super::service::Times::of_syncs(view);
        self.highest_commit = view.highest_commit;
        self.repair_pause.clone_from(&view.repair_pause);
        self.workerless_since =
            if view.lacks_workers() { self.workerless_since.or(Some(view.at)) } else { None };
        self.worker_silence = WorkerSilence::after(view, self.worker_silence);
        self.submitted = (view.submitted(), self.accepted_at(view));
        self.non_members.clone_from(&view.non_members);
        self.had_reports = view.reporting().next().is_some();
        if !self.had_reports {
            self.no_reports_at = Some(view.at);
        }

        if let Some(leader) = &view.leader {
            self.led_at = Some(view.at);
            let reign = (view.cluster_ids.first().cloned(), leader.clone(), view.highest_term);
            self.last_reign = Some((reign, view.leader_since));
        }

        self.starting = view.nodes.iter().filter_map(|node| self.next_starting_entry(node)).collect();
        self.unresponsive = view.nodes.iter().filter_map(|node| self.next_unresponsive_entry(node)).collect();
        let is_unconnected = |node: &&NodeView| {
            matches!(node.failure, Some(ScrapeFailure::TimedOut { connected: false, .. }))
                && !node.queue_is_full
        };
        self.unconnected =
            view.nodes.iter().filter(is_unconnected).map(|node| node.address.clone()).collect();
        for node in &view.nodes {
            self.record_node(node);
        }
    }

    /// Whether `leader` was elected since the last known reign, and has yet to commit. On slow links it may be deposed
    /// first, so it does not show that the election is over.
    fn is_new_and_uncommitted(&self, view: &ClusterView, leader: &Report) -> bool {
        let is_new = self.last_reign.as_ref().is_some_and(|((_, _, term), _)| *term < view.highest_term);
        let has_entries_to_commit = leader.status.commit_index < leader.status.last_log_index;
        is_new && has_entries_to_commit && view.highest_commit <= self.highest_commit
    }

    /// Records which node and which process were last seen at this address.
    fn record_node(&mut self, node: &NodeView) {
        let (Some(node_id), Some(last_report_at)) = (&node.node_id, node.last_report_at) else { return };

        let (boot_nonce, started_ms) = match &node.report {
            // The first start time of a process is kept, so that a later jump of its clock shows against it.
            Some(report) => {
                let first = self.first_started_ms(node, report).unwrap_or_else(|| started_ms(report));
                (report.status.boot_nonce.clone(), Some(first))
            }
            // A silent node keeps the process that it had when it last reported.
            None => {
                let known = self.nodes.get(&node.address);
                known.map(|known| (known.boot_nonce.clone(), known.started_ms)).unwrap_or_default()
            }
        };

        let kept = LastKnownNode {
            node_id: node_id.clone(),
            last_report_at,
            boot_nonce,
            stopped_at: node.stopped_at,
            started_ms,
        };
        self.nodes.insert(node.address.clone(), kept);
    }

    /// The start time that was computed from this process's first report. None if the process is new to the observer.
    fn first_started_ms(&self, node: &NodeView, report: &Report) -> Option<i64> {
        self.nodes.get(&node.address).filter(|known| known.boot_nonce == report.status.boot_nonce)?.started_ms
    }

    /// How each node is run. A silent node keeps its last entry, because that is when an operator needs it.
    pub(super) fn installations(&self, nodes: &[NodeView]) -> BTreeMap<String, Installation> {
        let of_node = |node: &NodeView| {
            let installation =
                node.facts.installation.as_ref().or_else(|| self.installations.get(node.name()))?;
            Some((node.name().to_owned(), installation.clone()))
        };
        nodes.iter().filter_map(of_node).collect()
    }

    /// By how many milliseconds each node's clock has jumped since its process first reported. A jump moves the computed
    /// start time of the process (clock minus uptime), because the uptime does not jump.
    pub(super) fn clock_steps(&self, nodes: &[NodeView]) -> BTreeMap<String, i64> {
        let step = |(node, report): (&NodeView, &Report)| {
            Some((
                node.name().to_owned(),
                started_ms(report).saturating_sub(self.first_started_ms(node, report)?),
            ))
        };
        reporting(nodes).filter_map(step).collect()
    }

    /// When a task was last seen to be accepted.
    pub(super) fn accepted_at(&self, view: &ClusterView) -> Option<Timestamp> {
        let (previous_count, accepted_at) = self.submitted;
        let has_count_grown = previous_count.is_some_and(|count| view.submitted() > Some(count));
        if has_count_grown { Some(view.at) } else { accepted_at }
    }

    /// The node's next entry in `unresponsive`, if it still accepts connections without answering.
    fn next_unresponsive_entry(&self, node: &NodeView) -> Option<(String, u32)> {
        let rounds = self.unresponsive.get(&node.address).copied().unwrap_or(0);
        node.is_unresponsive().then(|| (node.address.clone(), rounds.saturating_add(1)))
    }

    /// Whether that address has long taken connections without an answer.
    pub(super) fn has_long_been_unresponsive(&self, address: &str) -> bool {
        self.unresponsive.get(address).is_some_and(|rounds| *rounds >= LONG_UNRESPONSIVE_ROUNDS)
    }

    /// The node's next entry in `starting`. `None` if no new process is expected at its address.
    fn next_starting_entry(&self, node: &NodeView) -> Option<(String, Option<Timestamp>)> {
        let entry = |since: Option<Timestamp>| Some((node.address.clone(), since));
        match (&node.failure, node.starting_since) {
            // The node reports that it is starting. On a busy host it may then miss rounds, so it gets the same grace
            // period as a process that has not answered yet, counted from this report.
            (None, _) if node.facts.start.is_some() => entry(node.last_report_at),
            // The node has finished starting.
            (None, _) => None,
            // Nothing listens, so the next process will be new. Its grace period has not begun.
            (Some(ScrapeFailure::Refused), _) => entry(None),
            // A new process listens, and is within its grace period.
            (Some(_), Some(since)) => entry(Some(since)),
            // Any other failure tells nothing new, so the previous entry is kept.
            (Some(_), None) => self.starting.get(&node.address).copied().and_then(entry),
        }
    }

    /// Learns the cluster's identity from `view`. Call this only in an observer that lets an operator correct the
    /// remembered identity. The recovery daemon keeps the identity in its audit instead.
    pub fn record_cluster_identity(&mut self, view: &ClusterView) {
        if let Some(known) = &mut self.cluster {
            known.stopped_at = view.planned_stops.announced_at;
        }

        // Learn nothing unless exactly one cluster answers, and it is the known one or may replace it.
        let [id] = &view.cluster_ids[..] else { return };
        if let Some(known) = &self.cluster
            && known.cluster_id != *id
            && !known.may_be_replaced(view)
        {
            return;
        }

        let previous = self.cluster.take();
        self.cluster = Some(KnownCluster {
            cluster_id: id.clone(),
            nodes: addresses_of(id, previous.as_ref(), view),
            predecessors: predecessors_of(id, previous, view),
            maintenance: view.planned_stops.maintenance,
            stopped_at: view.planned_stops.announced_at,
        });
    }

    /// The cluster that the nodes belong to, as far as it is known.
    pub fn cluster(&self) -> Option<&KnownCluster> {
        self.cluster.as_ref()
    }

    /// Restores the cluster that an earlier observer process knew. With `None`, whichever cluster answers is accepted.
    pub fn set_cluster(&mut self, known: Option<KnownCluster>) {
        self.restore_maintenance(known.as_ref().is_some_and(|known| known.maintenance));
        self.planned_stops.announced_at = known.as_ref().and_then(|known| known.stopped_at);
        self.cluster = known;
    }

    /// Restores whether an earlier observer process last saw the cluster in maintenance.
    pub fn restore_maintenance(&mut self, enabled: bool) {
        self.planned_stops.maintenance = enabled;
    }

    /// The known cluster, if it is gone.
    pub(super) fn lost_cluster(&self, nodes: &[NodeView]) -> Option<String> {
        self.cluster.as_ref().filter(|known| known.is_gone(nodes)).map(|known| known.cluster_id.clone())
    }

    /// When this reign began. `None` if the observer did not see it begin.
    pub(super) fn leads_since(&self, reign: &Reign, now: Timestamp) -> Option<Timestamp> {
        match &self.last_reign {
            Some((last_reign, since)) if last_reign == reign => *since,
            // The reign is new to the observer. If no node reported in the last round, it may have begun long ago.
            _ => self.had_reports.then_some(now),
        }
    }
}
