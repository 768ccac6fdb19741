//! PURE. The daemon's side of the [`Ledger`]: what it enters after a round, and the alerts that follow.
//!
//! The daemon keeps two lists of what is wrong:
//!
//! - The *audit* is on disk, and `history` is what its records add up to. It lists *faults*, each as an [`OpenIncident`]
//!   under the id of the plan that deals with it (`plan.id`).
//! - The *ledger* lists *incidents*, under the ids on which all observers agree (`plan.incident`). One incident may span
//!   several faults, and so several plans.
//!
//! A *claim* tells the ledger of an incident that a plan or the monitor knows. [`Accounts`] holds the claims and the
//! ledger's other inputs. It is unrelated to [`Account`], which describes one incident for people.
//!
//! The ledger runs after the round's steps are decided, so nothing in the ledger can cause a step.

mod own_link;

use crate::act::outbox::Alert;
use crate::audit::incident_history::{IncidentHistory, OpenIncident};
use crate::audit::record::{Event, Record};
use crate::decide::step::{Gate, Outcome};
use crate::decide::{CheckUrgency, Decision, PlanView, Round};
use crate::observe::incidents::{findings_of, host_facts};
use api::repair::Explanation;
use triage::account::Account;
use triage::account::resolution::Present;
use triage::evidence::cluster_view::{ServiceHealth, ServiceState};
use triage::ledger::{Accounts, Claim, Ledger, RepairState, Source, Stored, Unclosed};
use triage::ledger::{End, Subject};
use triage::verdict::{IncidentSummary, Verdict};
use triage::{Finding, Incident};

/// What operators are told after a round.
#[derive(Debug)]
pub struct Report {
    /// The monitor's verdict if it asks for an operator, and otherwise the daemon's own verdict.
    pub verdict: Verdict,
    /// The state of the service and its headline, as the daemon itself sees them.
    pub service: ServiceHealth,
    /// Every incident that has not closed. One that an operator has taken over is listed only if it has escalated since.
    pub alerts: Vec<Alert>,
    /// The ids of the open incidents that operators have taken over, with the former ids that their pages may have.
    pub taken_over: Vec<String>,
    /// The cluster's present state, for the messages about incidents that have ended.
    pub present: Present,
}

/// Enters the alerts that the daemon had before its restart into the ledger. They would otherwise get their all-clear
/// before the detectors have found their faults again.
pub fn restore(ledger: &mut Ledger, alerts: &[Alert], at: jiff::Timestamp) {
    for alert in alerts {
        if let Some((id, subject)) = alert.incident.as_ref().zip(alert.subject()) {
            ledger.restore(id, subject, &alert.escalations, at);
        }
    }
}

/// Enters a round into the ledger, and gives the decision's plans and records the ids of their incidents.
pub fn report(ledger: &mut Ledger, round: &Round<'_>, decision: &mut Decision) -> Report {
    let observation = round.observation;
    let history = round.history;

    // The claims of the plans come first and in their order, which `assign_incidents` relies on.
    let plans = decision.plans.iter().map(|plan| claim(plan, history));
    let mut accounts = Accounts {
        claims: plans.chain(observation.monitor.iter().flat_map(Verdict::claims)).collect(),
        stored: decision.records.iter().filter_map(|record| repaired_incident(record, history)).collect(),
        host_facts: host_facts(observation),
    };

    let (planned_findings, _proofs) = findings_of(observation, history);
    let mut findings = [planned_findings, observation.notices.clone()].concat();
    let discounted = own_link::discount(observation, ledger, &mut findings);
    if discounted.is_some() {
        own_link::discount_plans(&mut accounts.claims);
    }
    let view = discounted.as_ref().unwrap_or(&observation.cluster);
    let incidents = Incident::describe_all(ledger.update(view, &findings, &accounts).incidents, view);
    assign_incidents(ledger, round, &accounts.claims, decision);

    // Keep watching during a pause of a fault, or its next spell would fall between two rounds.
    if ledger.expects_relapse(view) {
        decision.pace = decision.pace.max(CheckUrgency::Watching);
    }

    let own_verdict = Verdict::new(view, &incidents);
    let service = own_verdict.service.clone();
    let asks_for_operator =
        |verdict: &Verdict| verdict.service.state != ServiceState::Unknown && verdict.needs_operator();
    let verdict = observation.monitor.clone().filter(asks_for_operator).unwrap_or(own_verdict);

    let mut alerts = Vec::new();
    let mut taken_over = Vec::new();
    for mut unclosed in ledger.unclosed() {
        let is_taken_over = is_taken_over(&unclosed.id, &unclosed.finding, history);
        let since_take_over = ledger.escalations_since_take_over(&unclosed.id, is_taken_over);
        if is_taken_over && since_take_over.is_empty() {
            taken_over.push(unclosed.id);
            taken_over.extend(unclosed.former_ids);
            continue;
        }
        if is_taken_over {
            unclosed.escalations = since_take_over;
        }

        let seen_now =
            incidents.iter().find(|incident| !unclosed.has_ended && incident.finding == unclosed.finding);
        alerts.push(alert(unclosed, seen_now, is_taken_over, &decision.plans, round));
    }

    Report { alerts, verdict, service, taken_over, present: Present::of(&observation.cluster) }
}

/// Gives each plan, and the records about it, the id of its incident. `claims` begins with one claim for each plan.
fn assign_incidents(ledger: &Ledger, round: &Round<'_>, claims: &[Claim], decision: &mut Decision) {
    for (plan, claim) in decision.plans.iter_mut().zip(claims) {
        plan.incident = ledger.id_of(claim).cloned().unwrap_or_default();
        plan.severity =
            ledger.open().filter(|(id, _)| **id == plan.incident).map(|(_, open)| open.severity).max();

        // The audit learns an incident's id only from a record, and this round may have no record about the plan. So add
        // one if the id is new. The claim has the id that the audit knew before this round.
        let is_in_audit = round.history.open.contains_key(&plan.id);
        let is_new_id = claim.id.as_ref() != Some(&plan.incident);
        if is_in_audit && is_new_id {
            let detail = format!("the incident's id is {} from now on", plan.incident);
            let record = Record::of_event(round.at, &plan.id, round.generation, Event::IncidentId, detail);
            decision.records.insert(0, record);
        }

        for record in decision.records.iter_mut().filter(|record| record.id == plan.id) {
            record.incident = Some(plan.incident.clone());
        }
    }
}

/// The cause and the nodes by which the ledger matches a plan to an incident.
fn subject(plan: &PlanView) -> Subject<'_> {
    Subject::of_kind(plan.kind, plan.cause, &plan.nodes)
}

/// Why the daemon has given up on a plan, or `None` if it has not.
fn why_given_up<'a>(plan: &'a PlanView, history: &'a IncidentHistory) -> Option<&'a Explanation> {
    if plan.needs_operator {
        return Some(&plan.explanation);
    }
    if plan.gate.is_none() || plan.is_over {
        return None;
    }

    // A gate keeps the plan waiting. If the daemon asked for an operator in an earlier round, that request still stands.
    let earlier_request = history.open.get(&plan.id)?.asks.as_ref()?;
    Some(&earlier_request.explanation)
}

/// What a plan tells the ledger about its incident.
fn claim(plan: &PlanView, history: &IncidentHistory) -> Claim {
    let state = if why_given_up(plan, history).is_some() {
        RepairState::GivenUp
    } else if plan.is_left_alone() {
        RepairState::Unstated
    } else {
        RepairState::InHand
    };
    Claim {
        state,
        evidence: plan.evidence.clone(),
        instruction: if plan.instruction.is_empty() { &plan.why } else { &plan.instruction }.clone(),
        ..Claim::identifying(Source::Plan, history.incident_of(&plan.id), subject(plan))
    }
}

/// The incident with its end, if this record says that the incident was repaired.
fn repaired_incident(record: &Record, history: &IncidentHistory) -> Option<Stored> {
    if record.outcome != Some(Outcome::Repaired) {
        return None;
    }

    let open = history.open.get(&record.id)?;
    let end = Some(End { at: record.at, is_repaired: true });
    Some(Stored {
        id: open.incident.clone()?,
        cause: open.cause?,
        nodes: open.nodes.clone(),
        project: None,
        end,
        escalations: Vec::new(),
    })
}

/// Whether operators have taken over the incident. The audit may have several open faults for one incident: it must
/// have at least one, and all of them must be taken over.
fn is_taken_over(id: &String, finding: &Finding, history: &IncidentHistory) -> bool {
    // If a failing disk has stopped a node, the ledger lists the disk, but the audit lists a crash.
    let has_its_kind = |open: &OpenIncident| {
        open.kind == finding.kind
            || (finding.cause == triage::Cause::DiskFailing && open.kind == triage::FaultKind::ProcessCrash)
    };
    let is_its_fault = |open: &&OpenIncident| open.incident.as_ref() == Some(id) && has_its_kind(open);
    let mut faults = history.open.values().filter(is_its_fault).peekable();
    faults.peek().is_some() && faults.all(|open| open.acknowledged)
}

/// The alert for an incident that has not closed.
///
/// `seen_now` is the incident as this round has found it. It is `None` if the incident is cooling, or if its end is not
/// proven yet. Such an alert does not ask for an operator.
fn alert(
    unclosed: Unclosed,
    seen_now: Option<&Incident>,
    has_outgrown_take_over: bool,
    all_plans: &[PlanView],
    round: &Round<'_>,
) -> Alert {
    let Unclosed { id, former_ids, finding, escalations, deescalations, has_ended, .. } = unclosed;
    let finding = &finding;
    let plans = plans_for_incident(&id, finding, all_plans);
    let main_plan = most_urgent_plan(&plans, round);

    let is_muted = !round.policy.rule(finding.kind).escalate
        || (wait_by_order(&plans, round) && !has_outgrown_take_over);
    let for_operator = seen_now.filter(|incident| incident.needs_person() && !is_muted);

    // Prefer the plan's evidence, except for a refused token. Plans are made without the informational findings that
    // show such a refusal.
    let evidence = match main_plan {
        Some(plan) if !matches!(finding.detail, triage::Detail::Refused { .. }) => &plan.evidence,
        _ => &finding.evidence,
    };

    // The alert dates from the finding or from its oldest plan, whichever began first.
    let plan_start_times_ms = plans.iter().map(|plan| round.now_ms().saturating_sub(plan.age_ms));
    let since_ms = plan_start_times_ms.fold(finding.since.as_millisecond().unsigned_abs(), u64::min);

    Alert {
        id: main_plan.map_or_else(|| id_without_plan(finding), |plan| plan.id.clone()),
        incident: Some(id),
        former_ids,
        kind: finding.kind.as_str().to_owned(),
        cause: Some(finding.cause),
        is_explained: finding.detail.explains_cause(),
        is_remembered: seen_now.is_some_and(|incident| {
            incident.facts.is_cooling || (!incident.is_detected && finding.daemon_instruction.is_none())
        }),
        deescalations,
        has_ended,
        title: finding.title(),
        nodes: finding.nodes.clone(),
        project: finding.project().map(str::to_owned),
        why: for_operator.map(|incident| reason_and_advice(incident, main_plan, round)).unwrap_or_default(),
        evidence: evidence.clone(),
        severity: finding.severity,
        present_severity: None,
        escalations,
        since_ms,
        asks_since_ms: for_operator
            .map(|incident| round.observation.at_ms.saturating_sub(incident.waited_ms)),
        account: seen_now.map(|incident| account(incident, round)),
    }
}

/// The plans that an incident's alert draws on.
fn plans_for_incident<'a>(id: &str, finding: &Finding, plans: &'a [PlanView]) -> Vec<&'a PlanView> {
    // A program that reports a condition has said what is wrong. The plans know only that the program is silent.
    if finding.condition.is_some() {
        return Vec::new();
    }
    let present = finding.subject();
    plans.iter().filter(|plan| plan.incident == id && subject(plan).is_form_of(present)).collect()
}

/// The plan that an operator most needs to hear of. In this order, it prefers a plan that was given up, that warns
/// against a restart, and that is about a node on this host.
fn most_urgent_plan<'a>(plans: &[&'a PlanView], round: &Round<'_>) -> Option<&'a PlanView> {
    let is_local = |node: &String| round.observation.nodes.get(node).is_some_and(|view| view.startable);

    // `max_by_key` takes the last of equal plans, so `rev` makes it take the first.
    plans.iter().copied().rev().max_by_key(|plan| {
        let is_given_up = why_given_up(plan, round.history).is_some();
        (is_given_up, plan.must_not_restart, plan.nodes.iter().any(is_local))
    })
}

/// Whether all of an incident's plans wait because an operator has said so. That operator knows why nothing happens.
fn wait_by_order(plans: &[&PlanView], round: &Round<'_>) -> bool {
    let waits_by_order = |plan: &PlanView| {
        let is_ordered =
            plan.acknowledged || matches!(plan.gate, Some(Gate::Stopped | Gate::Maintenance | Gate::DryRun));
        is_ordered && why_given_up(plan, round.history).is_none()
    };
    !plans.is_empty() && plans.iter().copied().all(waits_by_order)
}

/// The id of an alert that has no plan to take its id from.
fn id_without_plan(finding: &Finding) -> String {
    let reason = finding.condition.as_ref().map_or(finding.cause.as_str(), |stated| &stated.reason);
    let place = finding.project().map_or_else(|| finding.nodes.join("+"), str::to_owned);
    format!("{reason}-{place}")
}

/// The monitor's view of the same incident.
fn monitor_summary<'a>(incident: &Incident, round: &Round<'a>) -> Option<&'a IncidentSummary> {
    let finding = &incident.finding;
    let mut summaries = round.observation.monitor.iter().flat_map(|verdict| &verdict.incidents);
    summaries.find(|summary| {
        summary.id == incident.id && summary.cause == finding.cause.as_str() && summary.nodes == finding.nodes
    })
}

/// What people are told of an incident: the daemon's own account, completed by what only the monitor knows.
fn account(incident: &Incident, round: &Round<'_>) -> Account {
    let mut account = incident.account.clone();
    let Some(monitor_account) = monitor_summary(incident, round).and_then(|summary| summary.account.as_ref())
    else {
        return account;
    };

    // An incident is *adopted* if this daemon has only heard of it from another observer. The monitor then knows more.
    let is_adopted = incident.finding.daemon_instruction.is_some();
    if is_adopted {
        return monitor_account.clone();
    }

    // The monitor may have watched for longer than this daemon has run.
    if account.changes.is_empty() {
        account.changes.clone_from(&monitor_account.changes);
        account.sees_changes |= monitor_account.sees_changes;
        account.omits_changes |= monitor_account.omits_changes;
    }
    account
}

/// Why an incident is not repaired, and what to do.
///
/// The text may include a *watchdog warning*: the daemon leaves a hung node running, but systemd's watchdog will kill it.
fn reason_and_advice(incident: &Incident, plan: Option<&PlanView>, round: &Round<'_>) -> String {
    let finding = &incident.finding;
    let from_monitor = monitor_summary(incident, round);
    let instruction = from_monitor.map_or(&incident.instruction, |summary| &summary.instruction);

    // Unless the daemon has given up on a plan, it has nothing to add to the incident's instruction.
    let Some((plan, why)) = plan.and_then(|plan| Some((plan, why_given_up(plan, round.history)?))) else {
        return instruction.trim_end_matches('.').to_owned();
    };

    // A plan's advice covers only the plan's own nodes. Use it if those are the incident's nodes, or if it warns against
    // a restart.
    if plan.nodes == finding.nodes || plan.must_not_restart {
        // Only the daemon on the node's host knows the watchdog, and another daemon may be the one that sends the alert.
        // So if the plan has no watchdog warning, take the incident's.
        let mut with_watchdog = why.clone();
        with_watchdog.watchdog = why.watchdog.as_ref().or(incident.facts.watchdog.as_ref()).cloned();
        return with_watchdog.to_string();
    }

    // Otherwise give the plan's reason with the incident's instruction, which covers all nodes. Keep the plan's watchdog
    // warning, unless the instruction has one already.
    let mut for_all_nodes = Explanation::new(&why.reason).advise(instruction);
    let facts = from_monitor.map_or(&incident.facts, |summary| &summary.facts);
    if facts.watchdog.is_none() {
        for_all_nodes.watchdog.clone_from(&why.watchdog);
    }
    for_all_nodes.to_string()
}
