//! PURE. Maintenance, which is remembered while the nodes are stopped, and the stops that belong to it.
//!
//! A node that stops in order normally sends its peers a goodbye, but the last node to stop has no peer left to hear it.
//! So in maintenance, a stop that no peer could have seen also counts as planned. It counts only briefly if no node is
//! known to have stopped in order, and never if the node's host shows a crash.

use super::{ClusterView, Memory, NodeView, ServiceState};
use crate::diagnosis::host_facts::{HostFact, Process};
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
    /// By address, when each absent node was stopped; none if its peers lost it without a goodbye.
    absent: BTreeMap<String, Option<Timestamp>>,
    /// When the last node that is known to have stopped in order did so.
    pub(super) announced_at: Option<Timestamp>,
    /// The nodes whose hosts show a crash.
    crashed: Vec<String>,
}

fn is_crash(process: Process) -> bool {
    matches!(process, Process::Gone | Process::FailsToStart)
}

impl Memory {
    /// Notes that a host shows an orderly stop at this time.
    pub fn note_shutdown(&mut self, at: Timestamp) {
        self.planned_stops.announced_at.get_or_insert(at);
    }

    /// Records the crashes and orderly stops that the hosts show, for the next view.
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
        let is_reported = view.work.as_ref().is_some_and(|work| work.maintenance.enabled);
        // Remembered maintenance ends only if a leader does not report it, or if the cluster is lost. Only a leader can end
        // maintenance, and a node that has just started may not know of it yet.
        if !is_reported && (!before.maintenance || view.leader.is_some() || view.lost_cluster.is_some()) {
            return PlannedStops::default();
        }

        // A shutdown is assumed to be under way in the observer's first round, or if some node is already stopped.
        let is_under_way = memory.began_at.is_none() || before.absent.values().any(Option::is_some);
        let absence = |node: &NodeView| {
            let is_starting = view.standing(node) == super::Standing::Starting;
            let is_gone = node.failure.as_ref().is_some_and(|failure| !failure.answered())
                && !node.is_heard
                && !node.accepts_silently();
            let peers_could_see_it = view.leader.is_some()
                || view.links.iter().any(|link| link.to == node.name() && link.last_contact_ms.is_some());
            // The name of a stopped container no longer resolves.
            let has_ended =
                node.failure == Some(ScrapeFailure::Refused) || node.probe_phase() == Some(Phase::Resolve);
            let since = match before.absent.get(&node.address) {
                // The node announced its stop.
                _ if node.stopped_at.is_some() => node.stopped_at,
                // The node is still away, so the earlier judgement stands.
                Some(since) if is_gone || is_starting => *since,
                // Its peers would have heard a goodbye, so the stop was not planned.
                None if is_gone && peers_could_see_it => None,
                // No peer was left to hear a goodbye, so the stop counts as planned from this round on.
                None if is_gone && (is_under_way || has_ended) => Some(view.at),
                // The node is present, or nothing shows that it has stopped.
                _ => return None,
            };
            Some((node.address.clone(), since))
        };

        let absent: BTreeMap<_, _> = view.nodes.iter().filter_map(absence).collect();
        // An earlier announcement counts only while some node is still stopped.
        let earlier = if absent.values().any(Option::is_some) { before.announced_at } else { None };
        let announced_at = view.nodes.iter().filter_map(|node| node.stopped_at).max().max(earlier);

        let mut crashed = before.crashed.clone();
        for (daemon, held) in view.held_incidents() {
            if Process::parse(&held.cause).is_some_and(is_crash) {
                crashed.extend(held.nodes.iter().filter(|node| view.guards(daemon, node)).cloned());
            }
        }
        PlannedStops { maintenance: true, absent, announced_at, crashed }
    }
}

impl ClusterView {
    /// Whether the node was stopped in maintenance, and is not overdue.
    pub fn is_planned_stop(&self, node: &NodeView) -> bool {
        let stops = &self.planned_stops;
        let Some(Some(since)) = stops.absent.get(&node.address).copied() else { return false };
        let (since, limit_seconds) = match stops.announced_at {
            Some(announced_at) => (announced_at.min(since), PLANNED_SECONDS),
            None => (since, UNANNOUNCED_SECONDS),
        };
        seconds_between(since, self.at) < limit_seconds
            && !stops.crashed.iter().any(|name| name == node.name())
    }

    /// Whether the cluster lacks a leader only because nodes were stopped in maintenance.
    pub(super) fn is_stopped_for_maintenance(&self, memory: &Memory) -> bool {
        if !self.planned_stops.maintenance {
            return false;
        }

        // With a quorum, only a recent start or stop explains the missing leader.
        if self.quorum.is_met() {
            let is_changing = self.nodes.iter().any(|node| {
                let age = node.report.as_ref().map(|report| report.status.uptime_seconds);
                age.or(node.stopped_at.map(|at| seconds_between(at, self.at)))
                    .is_some_and(|age| age < ELECTION_SECONDS)
            });
            return memory.service == ServiceState::Maintenance && is_changing;
        }

        // Without a quorum, the stopped voters must be what is missing for a majority.
        let may_vote = |node: &&NodeView| {
            self.is_voter(node.name())
                || (self.quorum.voters.is_empty() && !self.non_members.iter().any(|name| name == node.name()))
        };
        let voters = || self.nodes.iter().filter(may_vote);
        let voting_or_stopped = voters().filter(|node| node.votes() || self.is_planned_stop(node)).count();
        voters().any(|node| self.is_planned_stop(node)) && 2 * voting_or_stopped > voters().count()
    }
}
