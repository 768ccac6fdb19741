//! PURE. Moving leadership because service fails at the leader, and the cluster's budget for such moves.
//!
//! Invariant: if a move did not restore service, no daemon moves leadership again for ten minutes. Each daemon tells
//! the other daemons in its check-ins when it last moved leadership.

use super::Round;
use super::containment::successor;
use super::step::{Action, Step};
use crate::audit::incident_history::START_WINDOW_MS;
use crate::observe::incidents::Incident;
use crate::observe::observation::Observation;
use api::probe::Phase;
use std::collections::BTreeMap;
use triage::{Cause, Detail, Finding, NodeView};

/// How long a move that did not restore service blocks the next move: ten minutes.
const MOVE_COOLDOWN_MS: u64 = START_WINDOW_MS;
/// How long a move may take to show in the reports.
const SETTLING_MS: u64 = 4_000;
/// How long submissions must have failed at a node before that counts as evidence against the leader.
const FAILING_MS: u64 = 1_500;

/// What a daemon has seen of leaders and of service.
#[derive(Debug, Default)]
pub(super) struct MoveBudget {
    /// The highest term by cluster id: a restored cluster may count from a lower one.
    highest_terms: BTreeMap<Option<String>, u64>,
    /// When this daemon last saw a new term.
    new_term_at_ms: u64,
    /// When this daemon last saw the cluster accept tasks.
    served_at_ms: u64,
}

impl MoveBudget {
    pub(super) fn update(&mut self, observation: &Observation) {
        for (_, report) in observation.reports() {
            let highest = self.highest_terms.entry(report.status.cluster_id.clone()).or_default();
            if report.status.term > *highest {
                *highest = report.status.term;
                self.new_term_at_ms = observation.at_ms;
            }
        }
        if observation.cluster.service.state.accepts_tasks() {
            self.served_at_ms = observation.at_ms;
        }
    }

    /// Whether leadership may be moved. The last move by any daemon must be ten minutes old, must have been followed by
    /// working service, or must have had no effect because it started no new term.
    pub(super) fn allows(&self, round: &Round<'_>, incident: &Incident) -> bool {
        let Some(moved_at_ms) = last_move_at_ms(round) else { return true };
        let age_ms = round.observation.at_ms.saturating_sub(moved_at_ms);

        // A leader's own load makes it wait for CPU, so slow writes of that cause may just follow the last move.
        let slows_writes =
            |finding: &Finding| finding.cause == Cause::Cpu && finding.detail == Detail::SlowWrites;
        let may_have_followed =
            incident.cause == Cause::Cpu && round.observation.findings.iter().any(slows_writes);
        let has_served_since = self.served_at_ms > moved_at_ms && !may_have_followed;
        let has_had_time_to_show = age_ms >= SETTLING_MS;
        // The time of another daemon's move is only an estimate, so a term seen shortly before it counts as its effect.
        let began_no_term = self.new_term_at_ms + SETTLING_MS < moved_at_ms;
        has_served_since || (has_had_time_to_show && began_no_term) || age_ms >= MOVE_COOLDOWN_MS
    }
}

/// When any daemon last moved leadership, in Unix milliseconds.
fn last_move_at_ms(round: &Round<'_>) -> Option<u64> {
    let view = &round.observation.cluster;
    let now_ms = round.observation.at_ms;

    // This daemon knows the time of its own move. Another daemon's check-in says how old its move was then, so the age of
    // the check-in itself must be added.
    let own_move_at_ms = round.history.moved_leadership_ms;
    let other_moves_at_ms = view.daemons().into_iter().filter_map(|(daemon, check_in_age_ms)| {
        let move_age_ms = view.state_of(daemon)?.moved_leadership_ms?;
        now_ms.checked_sub(move_age_ms.saturating_add(check_in_age_ms))
    });
    other_moves_at_ms.chain(own_move_at_ms).max()
}

/// The transfer of leadership that may end an outage of unknown cause. At least two voters must see service fail at the
/// leader, and another voter must be healthy and reach a majority.
pub(super) fn transfer_for_outage(observation: &Observation) -> Option<Step> {
    let view = &observation.cluster;
    let leader = view.leader.as_deref()?;
    if !view.service.is_out() || view.passes_probe() {
        return None;
    }

    let sees_failure = |node: &&NodeView| {
        let fails_at_leader = node.lasting_probe_failure().is_some_and(|failure| match failure.phase {
            Phase::Forward | Phase::Quorum | Phase::Commit => true,
            // These phases test only the probed node, so they count only if that node is the leader.
            // No other phase counts: a fault in this daemon's names or credentials says nothing about the leader.
            Phase::Connect | Phase::Answer | Phase::LargeRequest => node.name() == leader,
            _ => false,
        });
        let fails_clients = node
            .service
            .as_ref()
            .is_some_and(|service| service.failing_ms >= FAILING_MS && service.refuses.is_none());
        view.is_voter(node.name()) && (fails_at_leader || fails_clients)
    };
    if view.nodes.iter().filter(sees_failure).take(2).count() < 2 {
        return None;
    }

    Some(Step::new(Action::TransferLeadership, &successor(observation, leader)?))
}
