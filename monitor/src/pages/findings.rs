//! PURE. What is wrong now, with its evidence and what is done about it.
//!
//! Each incident is one *row*, which the page draws as a card. The card's *account* is the message to operators: impact,
//! evidence, repair and next step. A node's *standing* is its status in the round, such as well or stopped.

use super::format::moment;
use super::runs::pause_notice;
use super::{PageModel, help, incident, incidents, node_href, tone};
use crate::incidents::IncidentRecord;
use program::capital;

use api::run::RunRecord;

use triage::account::message::Label;
use triage::diagnosis::cause::Place;
use triage::evidence::cluster_view::Standing;
use triage::evidence::report::shorten;
use triage::evidence::storage;
use triage::{Cause, ClusterView, Finding, Incident, NodeState, NodeView, Severity};
use web::fragments::{AccountRows, FindingRow, Findings, Mark, Step, Tone};

/// The lines of evidence on an incident's card.
const SHOWN_EVIDENCE: usize = 2;
const NO_INCIDENT: &str = "No incident is open.";

/// Builds the row that shows one incident as a card. `diagnosed` is the incident if this round shows it.
fn row(
    model: &PageModel,
    finding: &Finding,
    record: Option<&IncidentRecord>,
    diagnosed: Option<&Incident>,
) -> FindingRow {
    let overview = if finding.cause.place() == Place::Work { "/workers" } else { "/nodes" };

    let mut account = incident::account_rows(model, record, diagnosed);
    account.impact.extend(record.and_then(incidents::impact_text));

    // A card normally shows only the first lines of evidence, and the incident's page has the rest. There are two
    // exceptions. In a list of conditions or safeguards, each line is a separate problem.
    let is_list = finding.cause == Cause::Condition || finding.cause.is_about_protection();
    // With several nodes, the evidence is ordered by node, so its first lines would cover only one node.
    let has_several_nodes = finding.nodes.len() > 1;
    if diagnosed.is_none() {
        account.evidence.clone_from(&finding.evidence);
    } else if !is_list && !has_several_nodes {
        account.evidence.truncate(SHOWN_EVIDENCE);
    }

    FindingRow {
        title: diagnosed.map_or_else(|| title_of(record, finding), |incident| incident.account.title.clone()),
        href: record.map_or(overview.into(), incidents::href),
        mark: Mark::new(tone(finding.severity), finding.severity.as_str()),
        nodes: finding.nodes.iter().map(|node| (node.clone(), node_href(node))).collect(),
        since: moment(record.map_or(finding.since, |record| record.started_at), model.view.at),
        account,
        is_outage: diagnosed.is_some_and(|incident| incident.stops_service),
        is_folded: finding.severity == Severity::Info,
    }
}

fn title_of(record: Option<&IncidentRecord>, finding: &Finding) -> String {
    record.map_or_else(|| capital(&finding.title()), |record| record.title.clone())
}

/// The row of an incident whose fault is gone, and whose node still copies its history.
fn waiting_row(model: &PageModel, record: &IncidentRecord) -> FindingRow {
    let cause = record.cause.unwrap_or(Cause::Unknown);
    let evidence = vec!["It stays open until the history is complete.".to_owned()];
    let finding = Finding::first_seen(cause, record.nodes.clone(), evidence, record.started_at);
    FindingRow {
        mark: Mark::new(Tone::Warn, "repairing"),
        is_folded: false,
        ..row(model, &Finding { kind: record.kind, ..finding }, Some(record), None)
    }
}

/// The open incidents of `node`, or of all nodes, with notices about unfinished checks and other slow work on storage.
/// `empty` is the text to show if no incident is open.
pub(super) fn findings(model: &PageModel, node: Option<&str>, empty_text: &str) -> Findings {
    let concerns = |name: &String| node.is_none_or(|node| node == name);
    let found =
        model.incidents.iter().filter(|incident| node.is_none_or(|node| incident.finding.names(node)));
    let mut rows: Vec<FindingRow> =
        found.map(|incident| row(model, &incident.finding, model.record(incident), Some(incident))).collect();

    let mut notices = Vec::new();
    for (node, report) in model.view.reporting().filter(|(_, report)| concerns(&report.status.node_id)) {
        let unfinished = storage::unfinished_checks(report, &node.facts);
        notices.extend(unfinished.into_iter().map(|text| Mark::new(Tone::Warn, text)));
        notices.extend(storage::progress(report).into_iter().map(|text| Mark::new(Tone::Idle, text)));
    }

    // An incident that only waits for a node's history gets a row, which replaces the notice about that copying.
    for record in
        model.records.iter().filter(|record| record.ended_at.is_none() && record.nodes.iter().any(concerns))
    {
        if let Some(progress) = record.history_progress(&model.view)
            && rows.iter().all(|row| row.href != incidents::href(record))
        {
            notices.retain(|notice| notice.text != progress);
            rows.push(waiting_row(model, record));
        }
    }

    // Do not repeat what a card shows as evidence, and do not say that all is well next to a warning.
    notices.retain(|notice| {
        model.incidents.iter().all(|incident| !incident.finding.evidence.contains(&notice.text))
    });
    let empty_text =
        if notices.iter().any(|notice| notice.tone == Tone::Warn) { NO_INCIDENT } else { empty_text };

    put_outage_first(model, &mut rows);
    Findings { rows, next_step: None, notices, own_faults: Vec::new(), empty: empty_text.to_owned() }
}

/// What is wrong now, for the cluster view.
pub(super) fn current(model: &PageModel) -> Findings {
    let view = &model.view;
    let mut current = findings(model, None, &text_without_incidents(view));
    current.own_faults = model.own.faults();

    if is_unexplained_loss_of_quorum(model) {
        current.rows.insert(0, no_quorum(model));
        put_outage_first(model, &mut current.rows);
    }

    // Without an outage, show the verdict's advice separately, unless a card already gives the same advice.
    let is_on_a_card = model.incidents.iter().any(|incident| incident.instruction == view.advice);
    if let Some(outage) = current.rows.first_mut().filter(|row| row.is_outage) {
        outage.account.impact.extend(waiting_tests(model));
    } else if !view.advice.is_empty() && !is_on_a_card {
        current.next_step = Some(view.advice.clone());
    }
    current
}

/// During an outage, shows its cause first and folds all other rows, so that the page has one next step.
fn put_outage_first(model: &PageModel, rows: &mut [FindingRow]) {
    rows.sort_by_key(|row| !row.is_outage);
    let Some((outage, others)) = rows.split_first_mut().filter(|(first, _)| first.is_outage) else { return };

    outage.is_folded = false;
    for row in others {
        row.is_folded = true;
    }

    // If the verdict's advice is to start a missing recovery daemon, show that step on the outage's card, so that the
    // page agrees with `holdfast status`.
    let missing_daemon = model.incidents.iter().find(|incident| {
        matches!(incident.finding.cause, Cause::RecoveryDown | Cause::Unguarded)
            && incident.instruction == model.view.advice
    });
    if let Some(daemon) = missing_daemon {
        outage.account.step = Some(incident::step(&daemon.account));
    }
}

/// Says that the tests of open runs wait and are not lost, if there are any.
fn waiting_tests(model: &PageModel) -> Option<String> {
    let runs: Vec<&RunRecord> = model.runs.iter().flat_map(|page| &page.runs).collect();
    Some(pause_notice(&model.view, &runs)).filter(|text| !text.is_empty())
}

/// The names of the running nodes that would fail to start again, and the first node's reason.
pub(super) fn failing_restarts(view: &ClusterView) -> Option<(String, String)> {
    let start_faults =
        view.nodes.iter().filter_map(|node| Some((node.name(), node.facts.start_fault.as_deref()?)));
    let (nodes, reasons): (Vec<&str>, Vec<&str>) = start_faults.unzip();
    let why = shorten(reasons.first()?, 400);
    let is_every_node = nodes.len() > 1 && nodes.len() == view.nodes.len();
    let names = if is_every_node { "all nodes".into() } else { nodes.join(", ") };
    Some((names, why))
}

/// How many incidents are open, as the navigation shows it.
pub(super) fn count(model: &PageModel) -> String {
    let found = model.incidents.iter().filter(|incident| incident.finding.severity > Severity::Info).count();
    let is_waiting = |record: &IncidentRecord| {
        record.history_progress(&model.view).is_some()
            && model.incidents.iter().all(|incident| incident.id.as_ref() != Some(&record.id))
    };
    let waiting = model.records.iter().filter(|record| is_waiting(record)).count();
    match found + waiting + usize::from(is_unexplained_loss_of_quorum(model)) {
        0 => String::new(),
        open => format!("({open})"),
    }
}

/// Whether it is known that too few voters are running to elect a leader.
fn is_without_majority(view: &ClusterView) -> bool {
    let is_down = |node: &NodeView| matches!(node.state, NodeState::Down { .. });
    let is_known = if view.reporting().next().is_some() {
        !view.quorum.voters.is_empty() && view.lost_cluster.is_none()
    } else {
        // Silence alone may be a fault of the monitor's network, so every node must be known to be down.
        view.nodes.iter().all(is_down)
    };
    !view.nodes.is_empty() && is_known && view.leader.is_none() && !view.has_majority()
}

/// Whether the quorum is lost and no incident explains that yet. An incident takes some rounds to confirm, and until
/// then the page shows the row from `no_quorum`.
fn is_unexplained_loss_of_quorum(model: &PageModel) -> bool {
    is_without_majority(&model.view) && !model.incidents.iter().any(|incident| incident.stops_service)
}

/// The row that says what the loss of quorum means for clients, and what to do.
fn no_quorum(model: &PageModel) -> FindingRow {
    let view = &model.view;
    let quorum = &view.quorum;

    let mut evidence = Vec::new();
    if !quorum.voters.is_empty() {
        let up = quorum.reporting.len();
        let all = quorum.voters.len();
        evidence.push(format!("{up} of {all} voters up; it takes {} to elect a leader", quorum.majority));
    }

    let step = (!view.advice.is_empty()).then(|| Step {
        label: Label::DoThis.as_str(),
        before: view.advice.clone(),
        command: None,
        after: String::new(),
    });

    FindingRow {
        title: "The cluster has no quorum".to_owned(),
        href: "/nodes".to_owned(),
        mark: Mark::new(Tone::Bad, Severity::Critical.as_str()),
        nodes: Vec::new(),
        since: moment(view.known_at, view.at),
        account: AccountRows {
            impact: vec![
                "No task is accepted or started. Tasks that were already accepted are kept.".to_owned(),
            ],
            evidence,
            step,
            runbook: Some(help::NO_QUORUM_RUNBOOK.to_owned()),
            ..AccountRows::default()
        },
        is_outage: true,
        is_folded: false,
    }
}

/// The text shown if nothing is found. A finding takes some rounds, and until then the page must not say that
/// all is well.
fn text_without_incidents(view: &ClusterView) -> String {
    if view.reporting().next().is_none() {
        return "No node is reporting, so nothing can be checked.".to_owned();
    }
    let is_being_checked = |node: &&NodeView| {
        let standing = view.standing(node);
        !standing.is_healthy() && !matches!(standing, Standing::Apart(_) | Standing::Stopped)
    };
    let being_checked: Vec<&str> = view.nodes.iter().filter(is_being_checked).map(NodeView::name).collect();
    let is_stopped = |node: &&NodeView| view.standing(node) == Standing::Stopped;
    let stopped: Vec<&str> = view.nodes.iter().filter(is_stopped).map(NodeView::name).collect();

    if view.severity == Severity::Info {
        if failing_restarts(view).is_some() {
            return NO_INCIDENT.to_owned();
        }
        return match view.nodes.len() {
            1 => format!("{NO_INCIDENT} The node is reporting."),
            count => format!("{NO_INCIDENT} All {count} nodes are reporting."),
        };
    }

    if !being_checked.is_empty() {
        format!("Checking {} …", being_checked.join(", "))
    } else if view.leader.is_none() {
        "Checking the cluster …".to_owned()
    } else if !stopped.is_empty() {
        format!("Stopped on purpose: {}. Start it again when you are done.", stopped.join(", "))
    } else {
        NO_INCIDENT.to_owned()
    }
}

/// The text shown on a node's page if nothing is found on that node.
pub(super) fn node_text_without_incidents(view: &ClusterView, node: &NodeView) -> String {
    match view.standing(node) {
        Standing::Well => "No incident is open on this node.".to_owned(),
        Standing::Stopped | Standing::Apart(_) | Standing::WaitsForLeader | Standing::WaitsForMajority => {
            "No incident is open on this node itself.".to_owned()
        }
        _ => format!("Checking {} …", node.name()),
    }
}
