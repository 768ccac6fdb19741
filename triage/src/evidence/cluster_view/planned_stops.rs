//! PURE. Decides which nodes were stopped as part of maintenance, so that their absence is not treated as a failure.
//!
//! Only running nodes report maintenance, so the observer remembers it while the nodes are stopped.
//!
//! A node that shuts down normally *announces* its stop. But the last node to stop has no peer left to tell, and the
//! observer may not have been listening. So in maintenance, a stop is *planned* if it was announced, or if no peer could
//! have seen it. There are two limits:
//!
//! - A stop counts as planned only for a while, and only briefly if no node at all has announced a stop.
//! - A stop never counts as planned if the node's host shows a crash.

use super::{ClusterView, Memory, NodeView, ServiceState, Standing};
use crate::evidence::host_facts::{HostFact, Process};
use crate::evidence::report::{ScrapeFailure, seconds_between};
use api::probe::Phase;
use jiff::Timestamp;
use std::collections::BTreeMap;

/// How long a stop counts as planned. After that, the operator has probably forgotten the node.
const PLANNED_SECONDS: f64 = 3_600.0;
/// How long a stop counts as planned if no node announced one. It is short, because all nodes may have crashed at once.
const UNANNOUNCED_SECONDS: f64 = 120.0;
/// How long nodes that have started again may take to elect a leader.
const ELECTION_SECONDS: f64 = 20.0;

/// Whether the cluster is in maintenance, and what is known about the nodes that stopped during it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlannedStops {
    /// Whether the cluster is in maintenance, or was when it last had a leader.
    pub(super) maintenance: bool,
    /// The nodes that are absent, by address.
    absent: BTreeMap<String, Absence>,
    /// The time of the latest announced stop. A normal shutdown that a host shows counts as an announcement too.
    pub(super) announced_at: Option<Timestamp>,
    /// The names of the nodes whose hosts show a crash.
    crashed: Vec<String>,
}

/// Why a node is absent during maintenance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Absence {
    /// The node announced its stop, or no peer could have seen the stop.
    Planned { since: Timestamp },
    /// The node's peers lost it without an announcement.
    Unplanned,
}

fn has_planned_absence(absent: &BTreeMap<String, Absence>) -> bool {
    absent.values().any(|absence| matches!(absence, Absence::Planned { .. }))
}

fn is_crash(process: Process) -> bool {
    matches!(process, Process::Gone | Process::FailsToStart)
}

impl Memory {
    /// Notes that a host shows a normal shutdown at this time, unless an announced stop is already known.
    pub fn note_shutdown(&mut self, at: Timestamp) {
        self.planned_stops.announced_at.get_or_insert(at);
    }

    /// Records the crashes and normal shutdowns that the hosts show, for the next view.
    pub(crate) fn note_host_facts(&mut self, facts: &[HostFact], now: Timestamp) {
        let crashes = facts.iter().filter(|fact| fact.is_confirmed && is_crash(fact.process));
        self.planned_stops.crashed = crashes.map(|fact| fact.node.clone()).collect();
        if facts.iter().any(|fact| fact.process == Process::ShutDown) {
            self.note_shutdown(now);
        }
    }
}

impl PlannedStops {
    /// The planned stops in the round of `view`. Outside maintenance, there are none.
    pub(super) fn of(view: &ClusterView, memory: &Memory) -> PlannedStops {
        let before = &memory.planned_stops;
        if !is_in_maintenance(view, before) {
            return PlannedStops::default();
        }

        let mut absent = BTreeMap::new();
        for node in &view.nodes {
            if let Some(absence) = absence_of(node, view, memory) {
                absent.insert(node.address.clone(), absence);
            }
        }

        // An announcement from an earlier round counts only while some node is still stopped.
        let announced_earlier = if has_planned_absence(&absent) { before.announced_at } else { None };
        let announced_in_view = view.nodes.iter().filter_map(|node| node.stopped_at).max();
        let announced_at = announced_in_view.max(announced_earlier);

        let mut crashed = before.crashed.clone();
        crashed.extend(crashes_seen_by_daemons(view));
        PlannedStops { maintenance: true, absent, announced_at, crashed }
    }
}

/// Whether the cluster is in maintenance, according to this round's reports or to the previous round (`before`).
fn is_in_maintenance(view: &ClusterView, before: &PlannedStops) -> bool {
    if view.work.as_ref().is_some_and(|work| work.maintenance.enabled) {
        return true;
    }

    // A node that has just started may not know of the maintenance yet, so its report proves nothing. Only a leader can
    // end maintenance. So the remembered maintenance lasts until there is a leader again, or the cluster is lost.
    before.maintenance && view.leader.is_none() && view.lost_cluster.is_none()
}

/// Why the node is absent. Returns `None` if it is present, or if nothing shows that it has stopped.
fn absence_of(node: &NodeView, view: &ClusterView, memory: &Memory) -> Option<Absence> {
    if let Some(announced_at) = node.stopped_at {
        return Some(Absence::Planned { since: announced_at });
    }

    // A node that was absent in the previous round stays absent for the same reason, until it has finished starting.
    let before = &memory.planned_stops;
    if let Some(earlier) = before.absent.get(&node.address) {
        let is_still_absent = gives_no_sign_of_life(node) || view.standing(node) == Standing::Starting;
        return is_still_absent.then_some(*earlier);
    }
    if !gives_no_sign_of_life(node) {
        return None;
    }

    // The node has just gone without an announcement. If its peers were running, they would have received one.
    let peers_could_see_stop = view.leader.is_some()
        || view.links.iter().any(|link| link.to == node.name() && link.last_contact_ms.is_some());
    if peers_could_see_stop {
        return Some(Absence::Unplanned);
    }

    // No peer was left to tell. But the node may be just unreachable, so one more sign of a stop is needed. The
    // observer's first round counts as such a sign, because the observer may have missed the shutdown of the cluster.
    let is_first_round = memory.began_at.is_none();
    let has_stopped = is_first_round || has_planned_absence(&before.absent) || has_process_ended(node);
    has_stopped.then_some(Absence::Planned { since: view.at })
}

/// Whether the node neither answers the observer nor accepts its connections, and no peer hears it.
fn gives_no_sign_of_life(node: &NodeView) -> bool {
    let is_unanswered = node.failure.as_ref().is_some_and(|failure| !failure.answered());
    is_unanswered && !node.is_heard && !node.accepts_silently()
}

/// Whether the node's port refuses connections, or its name does not resolve, as happens when a container stops.
fn has_process_ended(node: &NodeView) -> bool {
    node.failure == Some(ScrapeFailure::Refused) || node.probe_phase() == Some(Phase::Resolve)
}

/// The nodes for which a recovery daemon has an open incident about a crash. Only a daemon that guards the node counts,
/// because only that daemon can see the node's process.
fn crashes_seen_by_daemons(view: &ClusterView) -> Vec<String> {
    let mut crashed = Vec::new();
    for (daemon, incident) in view.held_incidents() {
        if Process::parse(&incident.cause).is_some_and(is_crash) {
            crashed.extend(incident.nodes.iter().filter(|node| view.guards(daemon, node)).cloned());
        }
    }
    crashed
}

impl ClusterView {
    /// Whether the node was stopped in maintenance, and has not been absent for too long.
    pub fn is_planned_stop(&self, node: &NodeView) -> bool {
        let stops = &self.planned_stops;
        let Some(Absence::Planned { since }) = stops.absent.get(&node.address).copied() else { return false };
        if stops.crashed.iter().any(|name| name == node.name()) {
            return false;
        }

        match stops.announced_at {
            // For an unannounced stop, `since` is only when the observer noticed it. That may be much later, as after
            // a restart of the observer. So the time counts from the last announcement if that came first.
            Some(announced_at) => seconds_between(announced_at.min(since), self.at) < PLANNED_SECONDS,
            None => seconds_between(since, self.at) < UNANNOUNCED_SECONDS,
        }
    }

    /// Whether the cluster lacks a leader only because nodes were stopped in maintenance.
    pub(super) fn is_stopped_for_maintenance(&self, memory: &Memory) -> bool {
        if !self.planned_stops.maintenance {
            return false;
        }

        if self.quorum.is_met() {
            // Enough voters run to elect a leader. So only a recent start or stop can explain a missing leader.
            memory.service == ServiceState::Maintenance
                && self.nodes.iter().any(|node| has_just_started_or_stopped(node, self.at))
        } else {
            planned_stops_would_restore_majority(self)
        }
    }
}

/// Whether the node started or stopped so recently that an election may still be going on.
fn has_just_started_or_stopped(node: &NodeView, now: Timestamp) -> bool {
    match &node.report {
        Some(report) => report.status.uptime_seconds < ELECTION_SECONDS,
        None => node.stopped_at.is_some_and(|at| seconds_between(at, now) < ELECTION_SECONDS),
    }
}

/// Whether some voters were stopped as planned, and would be a majority together with the voters that run.
fn planned_stops_would_restore_majority(view: &ClusterView) -> bool {
    // While no node reports who the voters are, every member is assumed to be one.
    let are_voters_unknown = view.quorum.voters.is_empty();
    let is_member = |node: &NodeView| !view.non_members.iter().any(|name| name == node.name());
    let may_vote = |node: &&NodeView| view.is_voter(node.name()) || (are_voters_unknown && is_member(node));
    let voters: Vec<&NodeView> = view.nodes.iter().filter(may_vote).collect();

    let has_planned_stop = voters.iter().any(|node| view.is_planned_stop(node));
    let running_or_stopped = voters.iter().filter(|node| node.votes() || view.is_planned_stop(node)).count();
    has_planned_stop && 2 * running_or_stopped > voters.len()
}
