//! PURE. Turns what the doctor has collected into complaints. A complaint has one of three sources:
//!
//! - an incident in the verdict, which the detectors in `triage` have diagnosed;
//! - a *symptom*, which shows that a node is unhealthy although no incident explains why;
//! - a check of the set-up, such as configs, timeouts and versions, which no detector judges.
//!
//! The *verdict* is the summary of the cluster's state and its open incidents, from the monitor or from this command.
//! A *round* is one pass in which this command collected the nodes' reports and ran the detectors on them. A *finding* is
//! what one detector saw in that round.

use super::collect::NodeObservation;
use api::cluster::{Report, Status};
use api::report::NodeFacts;
use api::task::TaskState;
use api::worker::WorkerState;
use cli_base::symptoms::{can_explain_symptoms, symptoms};
use serde::Serialize;
use std::collections::BTreeSet;
use triage::account::message::{Label, Message, State};
use triage::evidence::storage;
use triage::fault::cause::Property;
use triage::fault::words::capitalized;
use triage::observer::Round;
use triage::verdict::{IncidentSummary, Verdict};
use triage::{Cause, ClusterView};

/// How serious a complaint is. The most serious variant sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The cluster does not serve, or may lose or contradict something.
    Fault,
    /// The cluster serves, but something needs attention.
    Warning,
    /// Information that does not change the exit code.
    Note,
}

/// One problem that the doctor reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Complaint {
    pub severity: Severity,
    /// The nodes concerned. Empty if the complaint is about the cluster.
    pub nodes: Vec<String>,
    /// What is wrong.
    pub what: String,
    /// What the operator should do. It may be empty.
    pub advice: String,
    /// The incident's message, if the complaint comes from an incident.
    #[serde(skip)]
    pub incident: Option<Message>,
}

impl Complaint {
    /// Returns the message that shows this complaint to an operator.
    pub fn message(&self) -> Message {
        if let Some(message) = &self.incident {
            return message.clone();
        }

        let state = State::Open(match self.severity {
            Severity::Fault => triage::Severity::Critical,
            Severity::Warning => triage::Severity::Warning,
            Severity::Note => triage::Severity::Info,
        });
        let title = if self.nodes.is_empty() {
            self.what.clone()
        } else {
            format!("{}: {}", self.nodes.join(", "), self.what)
        };
        Message::new(state, &title).row(Label::DoThis, [capitalized(&self.advice, &self.nodes)])
    }
}

/// Creates a complaint that does not come from an incident.
fn new_complaint(severity: Severity, nodes: &[&str], what: impl Into<String>, advice: &str) -> Complaint {
    let nodes = nodes.iter().map(|n| (*n).to_owned()).collect();
    Complaint { severity, nodes, what: what.into(), advice: advice.to_owned(), incident: None }
}

/// Returns all complaints, the worst first. `round` and `nodes` hold what the command has observed itself.
pub fn diagnose(verdict: &Verdict, round: &Round, nodes: &[NodeObservation]) -> Vec<Complaint> {
    let mut complaints = Vec::new();

    if verdict.service.is_out() {
        let next_step = verdict.next_step.as_deref().unwrap_or_default();
        complaints.push(new_complaint(Severity::Fault, &[], &verdict.service.headline, next_step));
    }
    complaints.extend(verdict.incidents.iter().map(|incident| incident_complaint(incident, &round.view)));

    // A node's symptom becomes a complaint only if no incident explains it. An unknown cause counts as an explanation.
    let explaining_incidents: Vec<&IncidentSummary> = verdict
        .incidents
        .iter()
        .filter(|incident| Cause::parse(&incident.cause).is_none_or(can_explain_symptoms))
        .collect();
    let is_explained = |name: &str| {
        explaining_incidents.iter().any(|incident| incident.nodes.iter().any(|node| node == name))
    };
    for symptom in symptoms(round, is_explained) {
        complaints.push(new_complaint(Severity::Warning, &[symptom.node.name()], symptom.description, ""));
    }

    for node in nodes {
        let Some(report) = &node.report else { continue };
        complaints.extend(check_membership(report, &node.facts));
        complaints.extend(check_config(report, &node.facts));
        complaints.extend(check_storage(report, &node.facts, verdict));
        // During an incident, a slow round trip may be its effect, and says nothing about the timeouts.
        if explaining_incidents.is_empty() {
            complaints.extend(check_election_timeout(node, report));
        }
    }

    complaints.extend(check_cluster(nodes, verdict));

    complaints.sort_by_key(|complaint| complaint.severity);
    complaints
}

/// Runs the checks that concern the cluster as a whole.
fn check_cluster(nodes: &[NodeObservation], verdict: &Verdict) -> Vec<Complaint> {
    let reports: Vec<&Report> = nodes.iter().filter_map(|node| node.report.as_ref()).collect();
    let mut complaints = Vec::from_iter(check_versions(&reports));

    // The node that has applied the most of the log has the newest state of the cluster.
    let newest =
        reports.iter().max_by_key(|report| triage::evidence::cluster_view::furthest_applied(&report.status));
    if let Some(newest) = newest {
        complaints.extend(check_maintenance(&newest.status));
        complaints.extend(check_waiting_tasks(newest, verdict));
        complaints.extend(check_voter_count(&newest.status));
    }
    complaints
}

/// Returns the complaint about a fault of the monitor itself, such as a damaged history.
pub fn monitor_complaint(fault: &str) -> Complaint {
    new_complaint(Severity::Warning, &[], format!("the monitor: {fault}"), "")
}

/// Converts an incident of the verdict into a complaint.
fn incident_complaint(incident: &IncidentSummary, view: &ClusterView) -> Complaint {
    let cause = Cause::parse(&incident.cause);
    let severity = incident_severity(incident, cause, view);

    let advice = match &incident.repair {
        Some(status) if !incident.needs_operator => {
            format!("follow the recovery daemon, which says: {status}")
        }
        _ => incident.instruction.clone(),
    };

    let what = describe_incident(incident, cause);
    let message = Message::in_full(&incident.account(), incident.severity);
    Complaint { severity, nodes: incident.nodes.clone(), what, advice, incident: Some(message) }
}

/// Returns the severity of the complaint about an incident.
///
/// It is the incident's own severity, with two exceptions. A red project is no problem of the cluster. And if one of the
/// incident's nodes gives no report, that is a fault, unless the node was stopped or is not a member.
fn incident_severity(incident: &IncidentSummary, cause: Option<Cause>, view: &ClusterView) -> Severity {
    if incident.project().is_some() {
        return Severity::Note;
    }

    let has_silent_node = incident.nodes.iter().any(|node| view.report_of(node).is_none());
    let is_silence_expected = matches!(cause, Some(Cause::Stopped | Cause::NotMember));
    if has_silent_node && !is_silence_expected {
        return Severity::Fault;
    }

    match incident.severity {
        triage::Severity::Critical => Severity::Fault,
        triage::Severity::Warning => Severity::Warning,
        triage::Severity::Info => Severity::Note,
    }
}

/// Returns an incident's title and evidence. If it needs an operator although its cause has an automatic repair, the
/// text also says why it was not repaired.
fn describe_incident(incident: &IncidentSummary, cause: Option<Cause>) -> String {
    let title = match cause {
        None | Some(Cause::Condition) => incident.summary.as_str(),
        Some(_) if incident.is_probation() => incident.summary.as_str(),
        Some(cause) => cause.title(),
    };
    let mut what = format!("{title}: {}", incident.evidence.join("; "));

    let has_automatic_repair = cause.is_some_and(|cause| cause.is(Property::HasSteps));
    if incident.needs_operator
        && has_automatic_repair
        && let Some(repair) = &incident.facts.repair
    {
        what.push_str(&format!("; not repaired: {}", repair.explanation.reason));
    }
    what
}

/// Warns of each storage check that could not run, unless an incident already reports that check. Notes the progress of
/// the node's long-running work.
fn check_storage(report: &Report, facts: &NodeFacts, verdict: &Verdict) -> Vec<Complaint> {
    let node = [report.status.node_id.as_str()];
    let advice = "this says nothing about damage; fix what stopped the check, then run it again with `holdfast node verify`";
    let mut complaints = Vec::new();

    for check in storage::unfinished_checks(report, facts) {
        let is_in_verdict = verdict.incidents.iter().any(|incident| incident.evidence.contains(&check));
        if !is_in_verdict {
            complaints.push(new_complaint(Severity::Warning, &node, check, advice));
        }
    }
    for progress in storage::progress(report) {
        complaints.push(new_complaint(Severity::Note, &node, progress, ""));
    }
    complaints
}

/// Reports each difference between the peers in a node's config and the cluster's members.
fn check_membership(report: &Report, facts: &NodeFacts) -> Vec<Complaint> {
    let node = report.status.node_id.as_str();
    let differs = |severity, how: String| {
        let advice = "add or remove members with `holdfast members`, or fix `peers` and send SIGHUP";
        new_complaint(severity, &[node], format!("its config and the membership differ: {how}"), advice)
    };

    let mut complaints = Vec::new();
    for peer in &facts.configured_non_members {
        complaints.push(differs(Severity::Warning, format!("{peer} is configured, but not a member")));
    }
    // This is only a note: nodes remember the members, so `peers` need not keep up when the cluster grows.
    for member in &facts.unconfigured_members {
        complaints.push(differs(Severity::Note, format!("{member} is a member, but not configured")));
    }
    complaints
}

/// Reports a node that would not start again, or whose last reload of its config did not take full effect.
fn check_config(report: &Report, facts: &NodeFacts) -> Option<Complaint> {
    let node = report.status.node_id.as_str();
    if let Some(why) = &facts.start_fault {
        let what = format!("it would not start again: {why}");
        return Some(new_complaint(Severity::Warning, &[node], what, "fix this before the node restarts"));
    }

    let reload = report.config.last_reload.as_ref()?;
    if !reload.faults.is_empty() {
        let what = format!("its config file has errors and was not loaded: {}", reload.faults.join("; "));
        let advice = "fix the file and send SIGHUP; with these errors the node would not start again";
        return Some(new_complaint(Severity::Warning, &[node], what, advice));
    }
    if !reload.needs_restart.is_empty() {
        let what = format!("changed keys take effect after a restart: {}", reload.needs_restart.join(", "));
        return Some(new_complaint(Severity::Note, &[node], what, ""));
    }
    None
}

/// Warns if the round trip to a node's slowest peer takes more than a tenth of the shortest election timeout.
fn check_election_timeout(node: &NodeObservation, report: &Report) -> Option<Complaint> {
    let timeout_min_ms = node.config_number("election_timeout_min")?;
    let round_trips = report.status.peers.iter().filter_map(|peer| Some((peer.rtt_ms?, &peer.node_id)));
    let (rtt_ms, slowest_peer) = round_trips.max_by(|(a_ms, _), (b_ms, _)| a_ms.total_cmp(b_ms))?;
    let is_too_slow = rtt_ms > timeout_min_ms / 10.0;
    if !is_too_slow {
        return None;
    }

    let what = format!(
        "the round trip to {} takes {:.1} ms, more than a tenth of election_timeout_min ({timeout_min_ms} ms)",
        slowest_peer, rtt_ms
    );
    let advice = "raise election_timeout_min, election_timeout_max and heartbeat_interval on every node; docs/configuration.md has the ranges";
    Some(new_complaint(Severity::Warning, &[report.status.node_id.as_str()], what, advice))
}

/// Notes that the nodes run different versions, if they do.
fn check_versions(reports: &[&Report]) -> Option<Complaint> {
    let versions: BTreeSet<&str> = reports.iter().map(|report| report.status.version.as_str()).collect();
    if versions.len() < 2 {
        return None;
    }

    let what = format!("the nodes run different versions: {}", Vec::from_iter(versions).join(", "));
    Some(new_complaint(Severity::Note, &[], what, "finish the update"))
}

/// Warns while maintenance is on.
fn check_maintenance(status: &Status) -> Option<Complaint> {
    if !status.maintenance.enabled {
        return None;
    }

    let since = cli_base::authorship::describe_since_and_by(&status.maintenance);
    let what = format!("maintenance is on{since}: no new tasks are accepted or assigned");
    Some(new_complaint(Severity::Warning, &[], what, "to end it, run `holdfast maintenance disable`"))
}

/// Warns of tasks that wait because there are no workers, or because no worker meets their requirements.
fn check_waiting_tasks(report: &Report, verdict: &Verdict) -> Vec<Complaint> {
    let status = &report.status;
    let pending: u64 = status.tasks.get(&TaskState::Pending).copied().unwrap_or(0);
    let workers: u64 =
        [WorkerState::Active, WorkerState::Busy].iter().filter_map(|state| status.workers.get(state)).sum();

    if pending > 0 && workers == 0 {
        let is_in_verdict = verdict.incidents.iter().any(|incident| {
            matches!(Cause::parse(&incident.cause), Some(Cause::NoWorkers | Cause::UnplaceableTasks))
        });
        if is_in_verdict {
            return Vec::new();
        }
        let what = format!("{pending} tasks are waiting, but there are no workers");
        let advice =
            "run `holdfast worker --coordinators …` on a host that has the tasks' programs and folders";
        return vec![new_complaint(Severity::Warning, &[], what, advice)];
    }

    let advice = "start a worker that has it; `holdfast test` moves tests that wait for a lost worker by itself; cancel other tasks and submit them with the right label";
    let mut complaints = Vec::new();
    for group in &report.unplaceable {
        let what =
            format!("{} can't run: {}", cli_base::print::counted(group.tasks as usize, "task"), group.why);
        complaints.push(new_complaint(Severity::Warning, &[], what, advice));
    }
    complaints
}

/// Notes an even number of voters, which survives no more failures than one voter fewer would.
fn check_voter_count(status: &Status) -> Option<Complaint> {
    let voters = status.voters.len();
    if voters < 2 || !voters.is_multiple_of(2) {
        return None;
    }

    let what = format!("{} voters survive no more failures than {}", voters, voters - 1);
    Some(new_complaint(Severity::Note, &[], what, ""))
}

#[cfg(test)]
mod tests;
