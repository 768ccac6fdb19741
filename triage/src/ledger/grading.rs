//! Grading: decides an incident's severity, and whether a daemon or an operator must act on it.
//!
//! An incident is *in hand* if a recovery daemon works on it or is about to. A [`Repair`] is what a daemon reports
//! about its work on an incident. A daemon *guards* the nodes that it can restart.

use super::accounts::{self, Claim, RepairState, Source};
use super::identity::Subject;
use super::{Incident, IncidentFacts, Role};
use crate::account::{self, Situation};
use crate::detectors::finding::{Finding, Severity};
use crate::diagnosis::cause::Cause::{self, *};
use crate::diagnosis::cause::Property;
use crate::diagnosis::{self, Explained, instruction};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::report::seconds_between;
use api::repair::Repair;

/// How long after the first sign a running daemon may take to pick an incident up.
const PICK_UP_SECONDS: f64 = 20.0;
/// How long a node that has started may take to hear from a running daemon.
const CHECK_IN_SECONDS: f64 = 3.0;
/// How long a node may be down for a repair before its absence counts as a crash.
const RESTART_SECONDS: f64 = 5.0;
/// How long an election may take before it makes anything critical.
const ELECTION_SECONDS: f64 = 3.0;

/// The repair that has got furthest. A repair that is in hand ranks first, then one that offers a retry, and then one
/// whose daemon has evidence from the node's host.
fn furthest_repair<'a>(repairs: &[&'a Repair]) -> Option<&'a Repair> {
    repairs.iter().copied().max_by_key(|repair| {
        let knows_host = repair.host_evidence.is_some() || repair.must_not_restart();
        (repair.in_hand, repair.explanation.retry.is_some(), knows_host)
    })
}

/// The inputs for grading the incidents of one round.
#[derive(Clone, Copy)]
pub(super) struct Grader<'a> {
    pub(super) role: Role,
    pub(super) view: &'a ClusterView,
    pub(super) claims: &'a [Claim],
    /// Whether a daemon makes its plans from these incidents. If so, an incident's next step must not quote a daemon's
    /// explanation, because the daemon quotes the next step in that explanation.
    pub(super) is_for_plan: bool,
}

impl<'a> Grader<'a> {
    /// Lowers the finding to `Info` if its nodes are down on purpose: they were stopped in maintenance, or a daemon is
    /// restarting them to repair a different kind of fault.
    pub(super) fn lower_if_down_on_purpose(self, finding: &mut Finding) {
        let is_planned =
            |name: &String| self.view.node(name).is_some_and(|node| self.view.is_planned_stop(node));
        if finding.cause == Stopped && finding.nodes.iter().all(is_planned) {
            finding.severity = Severity::Info;
        }

        let repairs = self.repairs_of(finding);
        let is_of_another_cause = |repair: &&Repair| {
            repair.in_hand && Cause::parse(&repair.cause).is_some_and(|cause| cause.kind() != finding.kind)
        };
        if finding.cause == Crashed
            && !repairs.is_empty()
            && repairs.iter().all(is_of_another_cause)
            && self.age_seconds(finding) < RESTART_SECONDS
        {
            finding.severity = Severity::Info;
            finding.evidence.insert(0, "it is being restarted for a repair".into());
        }
    }

    /// Builds the incident for a cause and its symptoms. The ledger assigns the id later.
    pub(super) fn grade(self, (mut finding, symptoms): Explained) -> Incident {
        let view = self.view;
        let stops_service = diagnosis::stops_service(&finding, view);

        // A short election stops the service too, but does not count as an outage.
        let is_election =
            view.quorum.is_met() && view.leaderless_seconds.is_some_and(|s| s < ELECTION_SECONDS);
        let is_outage = stops_service && !is_election;
        finding.severity = self.severity(&finding, is_outage);

        let repairs = self.repairs_of(&finding);
        let repair = furthest_repair(&repairs);
        let facts = IncidentFacts {
            repair: repair.cloned(),
            watchdog: repairs.iter().find_map(|repair| repair.explanation.watchdog.clone()),
            condition: finding.condition_reason().map(str::to_owned),
        };

        let is_beyond_daemons = self.is_beyond_daemons(&finding, is_outage);
        let needs_operator =
            finding.severity > Severity::Info && (is_beyond_daemons || !self.is_in_hand(&finding, repair));

        // The text for people also uses repairs that a daemon has reported directly rather than through a node. While
        // no node answers, nothing else is known about repairs.
        let mut reported_repairs = Vec::new();
        if !self.is_for_plan {
            reported_repairs
                .extend(view.recent_repairs().filter(|repair| self.repair_concerns(repair, &finding)));
        }
        let account = account::of(&Situation {
            finding: &finding,
            view,
            role: self.role,
            stops_service,
            needs_operator,
            is_beyond_daemons,
            repairs: &reported_repairs,
        });

        Incident {
            id: None,
            summary: diagnosis::summary(&finding, view),
            symptoms,
            impact: account.impact.clone(),
            stops_service,
            instruction: account.next_step.text.clone(),
            command: account.next_step.command.as_ref().map(|command| command.line.clone()),
            account,
            needs_operator,
            waited_ms: 0,
            is_detected: true,
            repair: repair.map(|repair| repair.explanation.to_string()),
            facts,
            finding,
        }
    }

    /// The incident's severity. `Info` stays `Info`, and some causes are always critical. Otherwise the monitor's
    /// severity wins, so that a daemon's alert agrees with the incident that it links to. Without the monitor's claim,
    /// an outage is critical and any other finding keeps its severity.
    fn severity(self, finding: &Finding, is_outage: bool) -> Severity {
        if finding.severity == Severity::Info {
            return Severity::Info;
        }
        if finding.cause.is(Property::Critical) {
            return Severity::Critical;
        }
        let own_severity = if is_outage { Severity::Critical } else { finding.severity };
        accounts::monitor_claim_on(self.claims, finding)
            .and_then(|claim| claim.severity)
            .unwrap_or(own_severity)
    }

    /// Whether only an operator can end the incident, whatever the daemons say.
    fn is_beyond_daemons(self, finding: &Finding, is_outage: bool) -> bool {
        let quorum = &self.view.quorum;
        match finding.cause {
            // Daemons don't repair a condition that a program reports about itself.
            _ if finding.condition.is_some() => true,
            // Daemons never start a node that was stopped on purpose, so an outage from a stop needs an operator.
            Stopped => is_outage,
            // Daemons try one after another to free space, which can't help if other programs have filled the disk. So
            // a lasting outage needs an operator even while a daemon is still trying.
            DiskFull => is_outage && self.age_seconds(finding) >= PICK_UP_SECONDS,
            // No step helps if all voters answer and the nodes say that they need the vote of the lost log.
            DataRemoved | LogDamaged => {
                instruction::lost_log_instruction(finding, self.view).is_some()
                    && quorum.reporting.len() == quorum.voters.len()
            }
            // A daemon can try a transfer of leadership.
            Unknown => false,
            cause => !cause.is(Property::HasSteps),
        }
    }

    /// Whether a daemon works on the incident, or is about to. The daemon nearest to the fault decides: first the
    /// daemon on the node's host, then the observer's own plans, then any other daemon.
    fn is_in_hand(self, finding: &Finding, repair: Option<&Repair>) -> bool {
        let stated_claims = || self.claims.iter().filter(|claim| claim.state != RepairState::Unstated);
        let matching_claims = || stated_claims().filter(|claim| claim.subject().is_about(finding.subject()));
        let has_given_up = |claim: &Claim| claim.state == RepairState::GivenUp;

        // If the daemon on the node's host has given up on this very cause, no other daemon can help.
        if matching_claims().any(|claim| {
            claim.is_from_guarding_daemon() && claim.cause == finding.cause && has_given_up(claim)
        }) {
            return false;
        }

        // A plan that has given up does not count while the daemon on the node's host still works on it.
        let is_host_busy = |plan: &Claim| {
            repair.is_some_and(|repair| repair.in_hand)
                && matching_claims().any(|claim| {
                    claim.is_from_guarding_daemon() && !has_given_up(claim) && claim.nodes == plan.nodes
                })
        };
        let mut plans = matching_claims().filter(|claim| claim.source == Source::Plan).peekable();
        if plans.peek().is_some() {
            return plans.all(|plan| !has_given_up(plan) || is_host_busy(plan));
        }

        // A finding on a node that is being repaired is in hand too, because it gets no plan of its own.
        let is_under_repair = stated_claims().any(|plan| {
            plan.source == Source::Plan
                && !has_given_up(plan)
                && plan.nodes.iter().any(|node| finding.names(node))
        });
        if is_under_repair {
            return true;
        }

        match repair {
            Some(repair) => repair.in_hand,
            None => self.will_be_picked_up(finding),
        }
    }

    /// Whether a daemon can still be expected to take up an incident that no daemon has mentioned yet.
    fn will_be_picked_up(self, finding: &Finding) -> bool {
        let view = self.view;
        // The observer learns of daemons through the nodes. So if all answering nodes have only just started, it
        // assumes that a daemon runs and has not checked in yet. A command does not assume that, because it can't wait
        // to find out.
        let may_not_have_checked_in = self.role != Role::Command
            && view.reporting().all(|(_, report)| report.status.uptime_seconds < CHECK_IN_SECONDS);
        let may_have_daemon =
            may_not_have_checked_in || view.live_daemons().iter().any(|daemon| daemon.pause.why.is_none());

        finding.cause.is(Property::HasSteps)
            && may_have_daemon
            && view.repair_pause.is_none()
            && self.age_seconds(finding) < PICK_UP_SECONDS
    }

    /// The running daemons' repairs that concern this finding.
    fn repairs_of(self, finding: &Finding) -> Vec<&'a Repair> {
        self.view.repairs().filter(|repair| self.repair_concerns(repair, finding)).collect()
    }

    /// Whether the repair is for the same incident, or for one of the finding's nodes that gives no report.
    fn repair_concerns(self, repair: &Repair, finding: &Finding) -> bool {
        let is_silent = |node: &String| finding.names(node) && self.view.report_of(node).is_none();
        Subject::parse(&repair.cause, &repair.nodes)
            .is_some_and(|subject| subject.is_about(finding.subject()))
            || repair.nodes.iter().any(is_silent)
    }

    fn age_seconds(self, finding: &Finding) -> f64 {
        seconds_between(finding.since, self.view.at)
    }
}
