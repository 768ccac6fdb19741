//! Grading: decides an incident's severity, and whether a daemon or an operator must act on it.
//!
//! An incident is *in hand* if a recovery daemon works on it or is about to. A daemon *guards* the nodes that it can
//! restart. The grader learns what the daemons do from two sources:
//!
//! - A [`Claim`] says whether a daemon has an incident in hand, or has given up on it. The claim comes from a daemon's
//!   check-in, or from a repair *plan* that this observer knows directly.
//! - A [`Repair`] is a daemon's detailed report on its work on an incident.

use super::accounts::{self, Claim, RepairState, Source};
use super::entry::Entry;
use super::flapping::Flapping;
use super::key::Subject;
use super::{Assessment, IncidentFacts, Role};
use crate::diagnosis::{self, Explained};
use crate::evidence::cluster_view::{ClusterView, ServiceState};
use crate::evidence::report::seconds_between;
use crate::fault::cause::Cause::{self, *};
use crate::fault::cause::{Place, Property};
use crate::fault::finding::{Finding, Severity};
use api::repair::{Blocker, Repair};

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

/// Whether one of `claims` says that a daemon which guards one of `nodes` has the incident on those nodes in hand.
fn is_guard_at_work(claims: &[&Claim], nodes: &[String]) -> bool {
    claims.iter().any(|claim| {
        claim.is_from_guarding_daemon() && claim.state == RepairState::InHand && claim.nodes == nodes
    })
}

/// The inputs for grading the incidents of one round.
#[derive(Clone, Copy)]
pub(super) struct Grader<'a> {
    pub(super) role: Role,
    pub(super) view: &'a ClusterView,
    pub(super) claims: &'a [Claim],
    /// What the detectors have found in this round. It is read only for incidents that have an entry.
    pub(super) detected: &'a [Finding],
    /// Whether a daemon makes its plans from these incidents. The daemon's explanation of a repair quotes the incident's
    /// next step. So that next step must not quote the explanation, or each text would contain the other.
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

        // The daemons on other hosts take the restart for a crash too, so the word of the node's own daemon comes first.
        let repairs_of_guards = self.repairs_by_guards(finding);
        let repairs = if repairs_of_guards.is_empty() { self.repairs_of(finding) } else { repairs_of_guards };
        let repairs_another_fault = |repair: &&Repair| {
            repair.in_hand && Cause::parse(&repair.cause).is_some_and(|cause| cause.kind() != finding.kind)
        };
        let is_being_restarted = !repairs.is_empty() && repairs.iter().all(repairs_another_fault);
        if finding.cause == Crashed && is_being_restarted && self.age_seconds(finding) < RESTART_SECONDS {
            finding.severity = Severity::Info;
            finding.evidence.insert(0, "it is being restarted for a repair".into());
        }
    }

    /// Assesses the incident for a cause and its symptoms. `entry` is the incident as of the previous round, unless it is
    /// new, or is graded for a plan. The ledger assigns the id later.
    pub(super) fn grade(self, (mut finding, symptoms): Explained, entry: Option<&Entry>) -> Assessment {
        let view = self.view;
        let unsteady = entry.filter(|entry| {
            finding.cause.may_flap() && (entry.is_flapping(view) || entry.is_host_still_silent(view))
        });
        let flapping = unsteady.filter(|entry| entry.is_flapping(view)).map(|entry| &entry.flapping);
        let keeps_stopping_service = finding.cause.is(Property::Stops)
            && flapping.is_some_and(|flapping| flapping.keeps_stopping_service(view));
        let stops_service = keeps_stopping_service || diagnosis::stops_service(&finding, view);

        // A short election stops the service too, but does not count as an outage, unless it continues one.
        let was_critical =
            entry.is_some_and(|entry| entry.is_shown() && entry.finding.severity == Severity::Critical);
        let is_election = !was_critical
            && view.quorum.is_met()
            && view.leaderless_seconds.is_some_and(|s| s < ELECTION_SECONDS);
        let is_outage = keeps_stopping_service || (stops_service && !is_election);
        finding.severity = self.severity(&finding, is_outage);

        let repairs = self.repairs_of(&finding);
        let repair = furthest_repair(&repairs);
        let facts = IncidentFacts {
            repair: repair.cloned(),
            watchdog: repairs.iter().find_map(|repair| repair.explanation.watchdog.clone()),
            condition: finding.condition_reason().map(str::to_owned),
            is_cooling: false,
        };

        let is_beyond_daemons = self.is_beyond_daemons(&finding, is_outage);
        let is_overdue = flapping.is_some_and(Flapping::is_overdue) && !self.waits_by_order(repair);
        let is_in_hand = match unsteady {
            Some(entry) if self.is_harmless_pause(&finding, entry, flapping) => !entry.has_needed_operator(),
            _ => self.is_in_hand(&finding, repair),
        };
        let is_for_operators =
            finding.severity > Severity::Info && finding.project().is_none() && !finding.is_probation();
        let needs_operator = is_for_operators && (is_beyond_daemons || is_overdue || !is_in_hand);

        Assessment {
            id: None,
            symptoms,
            role: self.role,
            stops_service,
            needs_operator,
            is_beyond_daemons,
            is_overdue,
            waited_ms: 0,
            is_detected: true,
            facts,
            monitors_title: self.monitors_title(&finding),
            quotable_repairs: self.quotable_repairs(&finding).into_iter().cloned().collect(),
            finding,
        }
    }

    /// Whether the fault pauses, so that daemons have no plan for it, and that is no reason to call an operator. A link
    /// that has failed again is reported even if it works at the moment.
    fn is_harmless_pause(self, finding: &Finding, entry: &Entry, flapping: Option<&Flapping>) -> bool {
        let is_found = self
            .detected
            .iter()
            .any(|found| entry.is_spell(found) || found.subject().shares_key(finding.subject()));
        let has_link_failed_again =
            finding.cause.place() == Place::Network && flapping.is_some_and(Flapping::has_returned);
        !is_found && !has_link_failed_again
    }

    /// Whether an operator already attends to the incident, by a take-over or in maintenance.
    fn waits_by_order(self, repair: Option<&Repair>) -> bool {
        self.view.service.state == ServiceState::Maintenance
            || repair.is_some_and(|repair| repair.blocker == Some(Blocker::TakenOver))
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

    /// The monitor's title, so that a page reads like the record that it links to.
    fn monitors_title(self, finding: &Finding) -> Option<String> {
        let claim = accounts::monitor_claim_on(self.claims, finding)?;
        let is_same = claim.cause == finding.cause
            && claim.nodes == finding.nodes
            && claim.condition.as_deref() == finding.condition_reason();
        // This observer may have learned why the fault has come about before the monitor has.
        if is_same && !finding.detail.explains_cause() { claim.title.clone() } else { None }
    }

    /// Whether only an operator can end the incident, whatever the daemons say.
    fn is_beyond_daemons(self, finding: &Finding, is_outage: bool) -> bool {
        // Daemons repair neither a condition that a program reports about itself, nor a pod that Kubernetes can't run.
        if finding.condition.is_some() || finding.detail == crate::Detail::Pod {
            return true;
        }

        let quorum = &self.view.quorum;
        match finding.cause {
            // Daemons never start a node that was stopped on purpose, so an outage from a stop needs an operator.
            Stopped => is_outage,
            // Daemons try one after another to free space, which can't help if other programs have filled the disk. So
            // a lasting outage needs an operator even while a daemon is still trying.
            DiskFull => is_outage && self.age_seconds(finding) >= PICK_UP_SECONDS,
            // The nodes give an instruction if the cluster needs the vote of the node that has lost its log. If all
            // voters already run, a daemon has no other voter to start in order to get that vote.
            DataRemoved | LogDamaged => {
                diagnosis::advice_on_lost_log(finding, self.view).is_some()
                    && quorum.reporting.len() == quorum.voters.len()
            }
            // A daemon can try a transfer of leadership.
            Unknown => false,
            // Any other cause is beyond the daemons if they have no repair steps for it.
            cause => !cause.is(Property::HasSteps),
        }
    }

    /// Whether a daemon works on the incident, or is about to. `repair` is the repair that has got furthest. The first
    /// of the rules below that applies decides.
    fn is_in_hand(self, finding: &Finding, repair: Option<&Repair>) -> bool {
        let claims = self.repair_claims_about(finding);

        // If the daemon that guards the node has given up on this very cause, no other daemon can help.
        let has_guard_given_up = claims.iter().any(|claim| {
            claim.is_from_guarding_daemon()
                && claim.cause == finding.cause
                && claim.state == RepairState::GivenUp
        });
        if has_guard_given_up {
            return false;
        }

        // If the incident has plans, each must be in hand. A plan that was given up still counts as in hand while the
        // daemon that guards its nodes goes on with the repair.
        let is_repair_in_hand = repair.is_some_and(|repair| repair.in_hand);
        let plans: Vec<&Claim> =
            claims.iter().copied().filter(|claim| claim.source == Source::Plan).collect();
        if !plans.is_empty() {
            return plans.iter().all(|plan| {
                plan.state == RepairState::InHand
                    || (is_repair_in_hand && is_guard_at_work(&claims, &plan.nodes))
            });
        }

        // A finding on a node that is being repaired is in hand too, because it gets no plan of its own.
        if self.has_plan_on_node_of(finding) {
            return true;
        }

        match repair {
            Some(repair) => repair.in_hand,
            None => self.will_be_picked_up(finding),
        }
    }

    /// The claims that are about the finding's incident, and say how far its repair has got.
    fn repair_claims_about(self, finding: &Finding) -> Vec<&'a Claim> {
        let with_state = self.claims.iter().filter(|claim| claim.state != RepairState::Unstated);
        with_state.filter(|claim| claim.subject().is_about(finding.subject())).collect()
    }

    /// Whether a plan for any cause is in hand on one of the finding's nodes.
    fn has_plan_on_node_of(self, finding: &Finding) -> bool {
        self.claims.iter().any(|claim| {
            claim.source == Source::Plan
                && claim.state == RepairState::InHand
                && claim.nodes.iter().any(|node| finding.names(node))
        })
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

    /// Those of [`Self::repairs_of`] whose daemon guards all of the finding's nodes.
    fn repairs_by_guards(self, finding: &Finding) -> Vec<&'a Repair> {
        let mut guards = self.view.live_daemons();
        guards.retain(|daemon| finding.nodes.iter().all(|node| self.view.guards(daemon, node)));

        let repairs = guards.into_iter().flat_map(|daemon| self.view.repairs_of(daemon));
        repairs.filter(|repair| self.repair_concerns(repair, finding)).collect()
    }

    /// The repairs that the incident's description for people may quote.
    ///
    /// Unlike [`Self::repairs_of`], this includes repairs that a daemon has reported directly rather than through a
    /// node. While no node answers, those are the only repairs that the observer knows.
    fn quotable_repairs(self, finding: &Finding) -> Vec<&'a Repair> {
        if self.is_for_plan {
            return Vec::new();
        }
        self.view.recent_repairs().filter(|repair| self.repair_concerns(repair, finding)).collect()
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
