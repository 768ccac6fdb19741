//! What a daemon learns beside the reports: its own probes, and what each node has seen of links and daemons.

use super::{STEP_MS, place_of};
use crate::world::World;
use api::cluster::{Report, Role};
use api::probe::Phase;
use api::witness::{LinkQuality, Witness};
use std::collections::BTreeMap;
use triage::ScrapeFailure;
use triage::evidence::report::Probe;

/// For each place whose probes fail: the step of the first failure, and the phase of the last.
#[derive(Debug, Default)]
pub struct ProbeStreaks(BTreeMap<usize, (u64, Phase)>);

impl ProbeStreaks {
    /// The result of a probe at the place `at`, which has passed unless it `failed` in a phase.
    pub fn record(&mut self, at: usize, failed: Option<Phase>, now: u64) -> Probe {
        let before = self.0.remove(&at);
        let Some(phase) = failed else { return Probe { passed: true, took_ms: 1, ..Probe::default() } };
        let since = before.map_or(now, |(since, _)| since);
        self.0.insert(at, (since, phase));
        Probe {
            passed: false,
            failure: Some(phase.failed("the probe did not get through")),
            took_ms: 1,
            failing_ms: (now - since) * STEP_MS,
            is_repeated: before.is_some_and(|(_, last)| last == phase),
        }
    }
}

fn reaches(from: &Report, node: &str) -> bool {
    from.status.node_id == node || from.status.peers.iter().any(|peer| peer.node_id == node && peer.reachable)
}

impl World {
    /// The phase in which a probe fails at a node that gives this answer.
    pub fn failing_phase(&self, answer: &Result<Report, ScrapeFailure>) -> Option<Phase> {
        let report = match answer {
            Ok(report) => report,
            Err(ScrapeFailure::TimedOut { connected: true, .. }) => return Some(Phase::Answer),
            Err(_) => return Some(Phase::Connect),
        };
        let named = report.status.current_leader.as_deref().filter(|leader| reaches(report, leader));
        let leader = named.and_then(place_of).and_then(|at| self.answer(at, true).ok());
        let Some(leader) = leader.filter(|leader| leader.status.role == Role::Leader) else {
            return Some(Phase::Forward);
        };
        let voters = &leader.status.voters;
        (2 * voters.iter().filter(|voter| reaches(&leader, voter)).count() <= voters.len())
            .then_some(Phase::Quorum)
    }

    /// What the node at `at`, which gives this report, has seen of the others.
    pub fn witness(&self, at: usize, report: &Report) -> Witness {
        let reached = report.status.peers.iter().filter(|peer| peer.reachable);
        let link = |shortest_rtt_ms| LinkQuality { shortest_rtt_ms, interruptions: 0 };
        Witness {
            links: reached.map(|peer| (peer.node_id.clone(), link(peer.rtt_ms))).collect(),
            workers_silent_ms: None,
            daemons: self.site.hosts[at]
                .check_ins
                .iter()
                .map(|(id, (state, _))| (id.clone(), state.clone()))
                .collect(),
        }
    }
}
