//! PURE. The daemon's side of the [`Ledger`]: what it enters after a round, and the alerts that follow.
//!
//! The ledger keeps the open incidents and their ids. A *claim* tells the ledger of an incident that a plan or the
//! monitor knows. The ledger runs after the round's steps are decided, so nothing in the ledger can cause a step.

use crate::act::outbox::Alert;
use crate::audit::incident_history::{IncidentHistory, OpenIncident};
use crate::audit::record::{Phase, Record};
use crate::decide::step::{Gate, Outcome};
use crate::decide::{Decision, PlanView, Round};
use crate::observe::incidents::{findings_of, host_facts};
use api::repair::Explanation;
use triage::account::Account;
use triage::account::resolution::Present;
use triage::evidence::cluster_view::ServiceState;
use triage::ledger::identity::{End, Subject};
use triage::ledger::{Accounts, Claim, Ledger, RepairState, Source, Stored};
use triage::verdict::{IncidentSummary, Verdict};
use triage::{Finding, Incident};

/// What operators are told after a round.
#[derive(Debug)]
pub struct Report {
    /// The monitor's verdict if it asks for an operator, and otherwise the daemon's own verdict.
    pub verdict: Verdict,
    /// Every open incident that no operator has taken over.
    pub alerts: Vec<Alert>,
    /// The ids of the open incidents that operators have taken over.
    pub taken_over: Vec<String>,
    /// How the cluster stands, for the messages about incidents that have ended.
    pub present: Present,
}

/// Enters a round into the ledger, and gives the decision's plans and records the ids of their incidents.
pub fn report(ledger: &mut Ledger, round: &Round<'_>, decision: &mut Decision) -> Report {
    let observation = round.observation;
    let history = round.history;

    // The claims of the plans come first and in their order, which `assign_incidents` relies on.
    let plans = decision.plans.iter().map(|plan| claim(plan, history));
    let accounts = Accounts {
        claims: plans.chain(observation.monitor.iter().flat_map(Claim::of_monitor)).collect(),
        stored: decision.records.iter().filter_map(|record| repaired(record, history)).collect(),
        host_facts: host_facts(observation),
    };
    let (planned_findings, _proofs) = findings_of(observation, history);
    let findings = [planned_findings, observation.notices.clone()].concat();
    let incidents = ledger.update(&observation.cluster, &findings, &accounts).incidents;
    assign_incidents(ledger, round, &accounts.claims, decision);

    let asks_for_operator =
        |verdict: &Verdict| verdict.service.state != ServiceState::Unknown && verdict.needs_operator();
    let verdict = observation
        .monitor
        .clone()
        .filter(asks_for_operator)
        .unwrap_or_else(|| Verdict::new(&observation.cluster, &incidents));

    let open = ledger.open().filter(|(id, finding)| !is_taken_over(id, finding, history));
    let alerts = open.map(|(id, finding)| {
        let shown = incidents.iter().find(|incident| incident.finding == *finding);
        alert(id, finding, shown, &decision.plans, round)
    });
    let taken_over = ledger.open().filter(|(id, finding)| is_taken_over(id, finding, history));

    Report {
        alerts: alerts.collect(),
        verdict,
        taken_over: taken_over.map(|(id, _)| id.clone()).collect(),
        present: Present::of(&observation.cluster),
    }
}

/// Gives each plan, and the records about it, the id of its incident. `claims` begins with one claim for each plan.
fn assign_incidents(ledger: &Ledger, round: &Round<'_>, claims: &[Claim], decision: &mut Decision) {
    for (plan, claim) in decision.plans.iter_mut().zip(claims) {
        plan.incident = ledger.id_of(claim).cloned().unwrap_or_default();
        plan.severity =
            ledger.open().filter(|(id, _)| **id == plan.incident).map(|(_, open)| open.severity).max();

        // If the incident's id is new to the audit, add a record for it. The audit learns ids only from records, and
        // this round may have no other record about the plan.
        if round.history.open.contains_key(&plan.id) && claim.id.as_ref() != Some(&plan.incident) {
            let detail = format!("the incident's id is {} from now on", plan.incident);
            let record = Record::new(round.at, &plan.id, Phase::Config, round.generation, detail);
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

/// Why the daemon has given up on a plan. The earlier reason stands while a gate keeps the plan waiting.
fn why_given_up<'a>(plan: &'a PlanView, history: &'a IncidentHistory) -> Option<&'a Explanation> {
    if plan.needs_operator {
        return Some(&plan.explanation);
    }
    if plan.gate.is_none() || plan.is_over {
        return None;
    }

    let earlier = history.open.get(&plan.id)?.asks.as_ref()?;
    Some(&earlier.explanation)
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

/// The end of an incident, if this record says that it was repaired.
fn repaired(record: &Record, history: &IncidentHistory) -> Option<Stored> {
    if record.outcome != Some(Outcome::Repaired) {
        return None;
    }

    let open = history.open.get(&record.id)?;
    let end = Some(End { at: record.at, is_repaired: true });
    Some(Stored { id: open.incident.clone()?, cause: open.cause?, nodes: open.nodes.clone(), end })
}

/// Whether operators have taken over the incident. The audit may have several open faults for one incident: it must
/// have at least one, and all of them must be taken over.
fn is_taken_over(id: &String, finding: &Finding, history: &IncidentHistory) -> bool {
    // A crash also matches a failing disk, because the daemon plans for a node that its disk has stopped as for a
    // crash.
    let has_its_kind = |open: &OpenIncident| {
        open.kind == finding.kind
            || (finding.cause == triage::Cause::DiskFailing && open.kind == triage::FaultKind::ProcessCrash)
    };
    let is_its_fault = |open: &&OpenIncident| open.incident.as_ref() == Some(id) && has_its_kind(open);
    let mut faults = history.open.values().filter(is_its_fault).peekable();
    faults.peek().is_some() && faults.all(|open| open.acknowledged)
}

/// The alert for an open incident. `shown` is that incident if this round shows it. An incident that is open only
/// because its end is not proven does not ask for an operator.
fn alert(
    id: &String,
    finding: &Finding,
    shown: Option<&Incident>,
    plans: &[PlanView],
    round: &Round<'_>,
) -> Alert {
    let observation = round.observation;
    let history = round.history;

    // If a program has reported a condition, ignore the plans: they know only that the program is silent.
    let plans = if finding.condition.is_some() { &[] } else { plans };
    let its_plans =
        || plans.iter().filter(|plan| plan.incident == *id && subject(plan).is_about(finding.subject()));

    // Of several plans, the alert speaks for the one that an operator most needs to hear of. In this order, it
    // prefers a plan that was given up, that warns against a restart, and that is about a node on this host.
    let is_local = |node: &String| observation.nodes.get(node).is_some_and(|view| view.startable);
    let plan = its_plans().rev().max_by_key(|plan| {
        (why_given_up(plan, history).is_some(), plan.must_not_restart, plan.nodes.iter().any(is_local))
    });

    // The alert asks for no operator if the policy does not escalate this kind of fault, or if all of its plans wait by
    // an operator's own order. That operator already knows why nothing happens.
    let waits_by_order = |plan: &PlanView| {
        why_given_up(plan, history).is_none()
            && (plan.acknowledged
                || matches!(plan.gate, Some(Gate::Stopped | Gate::Maintenance | Gate::DryRun)))
    };
    let is_muted =
        !round.policy.rule(finding.kind).escalate || (plan.is_some() && its_plans().all(waits_by_order));
    let asking = shown.filter(|incident| incident.needs_operator && !is_muted);

    // Prefer the plan's evidence, except for a refused token. Plans are made without the informational findings that
    // show such a refusal.
    let evidence = match plan {
        Some(plan) if !matches!(finding.detail, triage::Detail::Refused { .. }) => &plan.evidence,
        _ => &finding.evidence,
    };
    let plan_start_times_ms = its_plans().map(|plan| round.now_ms().saturating_sub(plan.age_ms));

    Alert {
        id: plan.map_or_else(|| id_without_plan(finding), |plan| plan.id.clone()),
        incident: Some(id.clone()),
        kind: finding.kind.as_str().to_owned(),
        cause: Some(finding.cause),
        is_explained: finding.detail.explains_cause(),
        title: finding.title(),
        nodes: finding.nodes.clone(),
        why: asking.map(|incident| reason_and_advice(incident, plan, round)).unwrap_or_default(),
        evidence: evidence.clone(),
        severity: finding.severity,
        since_ms: plan_start_times_ms.fold(finding.since.as_millisecond().unsigned_abs(), u64::min),
        asks_since_ms: asking.map(|incident| observation.at_ms.saturating_sub(incident.waited_ms)),
        account: shown.map(|incident| account(incident, round)),
    }
}

/// The id of an alert that has no plan to take its id from.
fn id_without_plan(finding: &Finding) -> String {
    let reason = finding.condition.as_ref().map_or(finding.cause.as_str(), |stated| &stated.reason);
    format!("{reason}-{}", finding.nodes.join("+"))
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

    // This daemon has not found an adopted incident itself, so the monitor knows more about it.
    let is_adopted = incident.finding.daemon_instruction.is_some();
    if is_adopted {
        return monitor_account.clone();
    }

    // The monitor may have watched for longer than this daemon has run.
    if account.changes.is_empty() {
        account.changes.clone_from(&monitor_account.changes);
        account.sees_changes |= monitor_account.sees_changes;
    }
    account
}

/// Why an incident is not repaired, and what to do. A plan's advice covers only the plan's own nodes. If the incident
/// has other nodes, its own instruction replaces that advice, unless the plan warns against a restart.
fn reason_and_advice(incident: &Incident, plan: Option<&PlanView>, round: &Round<'_>) -> String {
    let finding = &incident.finding;
    let from_monitor = monitor_summary(incident, round);
    let instruction = from_monitor.map_or(&incident.instruction, |summary| &summary.instruction);

    let Some((plan, why)) = plan.and_then(|plan| Some((plan, why_given_up(plan, round.history)?))) else {
        return instruction.trim_end_matches('.').to_owned();
    };

    // If the plan has no warning about systemd's watchdog, add the incident's. Only the daemon on the node's host knows
    // the watchdog, and another daemon may be the one that sends the alert.
    if plan.nodes == finding.nodes || plan.must_not_restart {
        let mut with_watchdog = why.clone();
        with_watchdog.watchdog = why.watchdog.as_ref().or(incident.facts.watchdog.as_ref()).cloned();
        return with_watchdog.to_string();
    }

    let mut for_all_nodes = Explanation::new(&why.reason).advise(instruction);
    let instruction_warns = from_monitor.map_or(&incident.facts, |summary| &summary.facts).watchdog.is_some();
    if !instruction_warns {
        for_all_nodes.watchdog.clone_from(&why.watchdog);
    }
    for_all_nodes.to_string()
}
