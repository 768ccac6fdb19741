//! PURE. What is wrong now, with its evidence and what is done about it.
//!
//! The page shows each incident as a *card* (a `FindingRow`). The card's *account* is the message to operators: impact,
//! evidence, repair and next step. A *notice* is a single line about slow work on storage that is not an incident.
//! A node's *standing* is its status in the round, such as well or stopped.
//!
//! An incident is *diagnosed* if this round shows its fault. Its record may stay open after the fault is gone, while a
//! node copies its history of tasks from the other nodes.

use super::format::moment;
use super::runs::pause_notice;
use super::{PageModel, help, incident, incidents, node_href, tone};
use crate::incidents::IncidentRecord;
use api::run::RunRecord;
use program::capital;
use triage::account::message::{self, Label};
use triage::evidence::cluster_view::Standing;
use triage::evidence::report::shorten;
use triage::evidence::storage;
use triage::fault::cause::Place;
use triage::{Cause, ClusterView, Finding, Incident, NodeState, NodeView, Severity};
use web::fragments::{AccountRows, FindingRow, Findings, Mark, Step, Tone};

/// The lines of evidence on an incident's card.
const SHOWN_EVIDENCE: usize = 2;
const NO_INCIDENT: &str = "No incident is open.";

/// Builds the card of one incident. `diagnosed` is the incident if this round shows it.
fn card(
    model: &PageModel,
    finding: &Finding,
    record: Option<&IncidentRecord>,
    diagnosed: Option<&Incident>,
) -> FindingRow {
    // A card without a record has no page of its own, and links to a list instead.
    let overview = if finding.cause.place() == Place::Work { "/workers" } else { "/nodes" };

    let mut account = incident::account_rows(model, record, diagnosed);
    account.impact.extend(record.and_then(incidents::impact_text));
    if let Some(incident) = diagnosed {
        account.changes = message::changes(&incident.account);
    }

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

/// The card of an incident whose fault is gone, and whose node still copies its history.
fn copying_card(model: &PageModel, record: &IncidentRecord) -> FindingRow {
    // A card is made from a finding, and this round has none for the incident. So make one from the record.
    let cause = record.cause.unwrap_or(Cause::Unknown);
    let evidence = vec!["It stays open until the history is complete.".to_owned()];
    let finding = Finding::first_seen(cause, record.nodes.clone(), evidence, record.started_at);
    FindingRow {
        mark: Mark::new(Tone::Warn, "repairing"),
        is_folded: false,
        ..card(model, &Finding { kind: record.kind, ..finding }, Some(record), None)
    }
}

/// The cards and the notices of `only_node`, or of all nodes. `empty_text` is shown if no incident is open.
pub(super) fn findings(model: &PageModel, only_node: Option<&str>, empty_text: &str) -> Findings {
    let diagnosed =
        model.incidents.iter().filter(|incident| only_node.is_none_or(|node| incident.finding.names(node)));
    let mut cards: Vec<FindingRow> = diagnosed
        .map(|incident| card(model, &incident.finding, model.record(incident), Some(incident)))
        .collect();
    let mut notices = storage_notices(&model.view, only_node);

    // An incident that is open only because a node copies its history gets a card too. That card replaces the notice
    // about the copying.
    let is_shown = |name: &String| only_node.is_none_or(|node| node == name);
    let open_records =
        model.records.iter().filter(|record| record.ended_at.is_none() && record.nodes.iter().any(is_shown));
    for record in open_records {
        if let Some(progress) = record.history_progress(&model.view)
            && cards.iter().all(|card| card.href != incidents::href(record))
        {
            notices.retain(|notice| notice.text != progress);
            cards.push(copying_card(model, record));
        }
    }

    // Do not repeat what a card shows as evidence.
    notices.retain(|notice| {
        model.incidents.iter().all(|incident| !incident.finding.evidence.contains(&notice.text))
    });

    notices
        .extend(model.cooling(only_node).iter().map(|incident| Mark::new(Tone::Idle, incident.to_string())));

    // `empty_text` may say that all is well, which would be wrong next to a warning.
    let has_warning = notices.iter().any(|notice| notice.tone == Tone::Warn);
    let empty_text = if has_warning { NO_INCIDENT } else { empty_text };

    put_outage_first(model, &mut cards);
    Findings { rows: cards, next_step: None, notices, own_faults: Vec::new(), empty: empty_text.to_owned() }
}

/// The notices about unfinished checks and other slow work on the storage of `only_node`, or of all nodes.
fn storage_notices(view: &ClusterView, only_node: Option<&str>) -> Vec<Mark> {
    let mut notices = Vec::new();
    for (node, report) in view.reporting() {
        if only_node.is_none_or(|name| name == report.status.node_id) {
            let unfinished = storage::unfinished_checks(report, &node.facts);
            notices.extend(unfinished.into_iter().map(|text| Mark::new(Tone::Warn, text)));
            notices.extend(storage::progress(report).into_iter().map(|text| Mark::new(Tone::Idle, text)));
        }
    }
    notices
}

/// What is wrong now in the whole cluster, or with the monitor itself.
pub(super) fn current(model: &PageModel) -> Findings {
    let view = &model.view;
    let mut current = findings(model, None, &text_without_incidents(view));
    current.own_faults = model.own.faults();

    if is_unexplained_loss_of_quorum(model) {
        current.rows.insert(0, no_quorum_card(model));
        put_outage_first(model, &mut current.rows);
    }

    // The card of an outage has the next step. Without an outage, show the verdict's advice separately, unless a card
    // already gives the same advice.
    let is_on_a_card = model.incidents.iter().any(|incident| incident.instruction == view.advice);
    if let Some(outage) = current.rows.first_mut().filter(|card| card.is_outage) {
        outage.account.impact.extend(waiting_tests(model));
    } else if !view.advice.is_empty() && !is_on_a_card {
        current.next_step = Some(view.advice.clone());
    }
    current
}

/// During an outage, shows its cause first and folds all other cards, so that the page has one next step.
fn put_outage_first(model: &PageModel, cards: &mut [FindingRow]) {
    cards.sort_by_key(|card| !card.is_outage);
    let Some((outage, others)) = cards.split_first_mut().filter(|(first, _)| first.is_outage) else { return };

    outage.is_folded = false;
    for other in others {
        other.is_folded = true;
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
    let diagnosed =
        model.incidents.iter().filter(|incident| incident.finding.severity > Severity::Info).count();
    let only_copies_history = |record: &IncidentRecord| {
        record.history_progress(&model.view).is_some()
            && model.incidents.iter().all(|incident| incident.id.as_ref() != Some(&record.id))
    };
    let copying = model.records.iter().filter(|record| only_copies_history(record)).count();
    match diagnosed + copying + usize::from(is_unexplained_loss_of_quorum(model)) {
        0 => String::new(),
        open => format!("({open})"),
    }
}

/// Whether it is known that too few voters are running to elect a leader.
fn is_without_majority(view: &ClusterView) -> bool {
    !view.nodes.is_empty() && can_count_running_voters(view) && view.leader.is_none() && !view.has_majority()
}

/// Whether this round shows how many voters are running.
fn can_count_running_voters(view: &ClusterView) -> bool {
    if view.reporting().next().is_none() {
        // Silence alone may be a fault of the monitor's network, so every node must be known to be down.
        return view.nodes.iter().all(|node| matches!(node.state, NodeState::Down { .. }));
    }
    // The voters must be known, and the nodes must still belong to the cluster that the monitor watches.
    !view.quorum.voters.is_empty() && view.lost_cluster.is_none()
}

/// Whether the quorum is lost and no incident explains that yet. An incident takes some rounds to confirm, and until
/// then the page shows [`no_quorum_card`].
fn is_unexplained_loss_of_quorum(model: &PageModel) -> bool {
    is_without_majority(&model.view) && !model.incidents.iter().any(|incident| incident.stops_service)
}

/// The card that says what the loss of quorum means for clients, and what to do.
fn no_quorum_card(model: &PageModel) -> FindingRow {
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

/// The text shown if no incident is open. An incident takes some rounds to confirm, and until then the page must not
/// say that all is well.
fn text_without_incidents(view: &ClusterView) -> String {
    if view.reporting().next().is_none() {
        return "No node is reporting, so nothing can be checked.".to_owned();
    }

    let is_healthy = view.severity == Severity::Info;
    if is_healthy {
        // The page warns about nodes that would fail to start again, so add no reassurance next to that warning.
        if failing_restarts(view).is_some() {
            return NO_INCIDENT.to_owned();
        }
        return match view.nodes.len() {
            1 => format!("{NO_INCIDENT} The node is reporting."),
            count => format!("{NO_INCIDENT} All {count} nodes are reporting."),
        };
    }

    // A node needs no check if it was stopped on purpose, or reports that it takes no part in replication (`Apart`).
    let is_being_checked = |node: &&NodeView| {
        let standing = view.standing(node);
        !standing.is_healthy() && !matches!(standing, Standing::Apart(_) | Standing::Stopped)
    };
    let being_checked: Vec<&str> = view.nodes.iter().filter(is_being_checked).map(NodeView::name).collect();
    let is_stopped = |node: &&NodeView| view.standing(node) == Standing::Stopped;
    let stopped: Vec<&str> = view.nodes.iter().filter(is_stopped).map(NodeView::name).collect();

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
