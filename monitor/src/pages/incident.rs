//! PURE. The page of one incident, and what to do about it.
//!
//! An *account* is the message to operators about an incident. The page shows it as *rows*: impact, evidence, repair
//! and next step. A *story* is the incident's numbers, remarks and timeline, which the report shows too.
//!
//! An incident is *diagnosed* if this round shows its fault. Its record may stay open after the fault is gone, while a
//! node copies its history of tasks from the other nodes.

use super::format::{counted, grouped, moment};
use super::incidents::{href, row, seconds};
use super::{HistoryAnswer, PageModel, Range, button, charts, help, logs, node_href, words};
use crate::config::Links;
use crate::incidents::told::{self, Reach};
use crate::incidents::{EntryKind, IncidentRecord, IncidentReport, MARGIN, TimelineEntry};
use api::divergence::Divergence;
use jiff::Timestamp;
use triage::Incident;
use triage::account::{Account, RepairProgress, message};
use triage::evidence::cluster_view::ServiceState;
use triage::evidence::daemon_api::Plan;
use triage::evidence::report::{Span, seconds_between, shorten};
use web::fragments::{AccountRows, Button, Mark, Step, Tone};
use web::incidents::{DivergenceTable, IncidentPage, Story, TimelineRow, Told, ToldRow};
use web::pages::NavSection;

/// The actions on a daemon's plan. `back` is the page that they return to.
fn buttons(model: &PageModel, plan: &Plan, back: &str) -> Vec<Button> {
    let is_taken_over = plan.operator().is_some();
    let is_paused = super::daemon::pause_of_all(model).is_some();
    let paused_node =
        model.paused_nodes().map(|(node, _)| node.as_str()).find(|node| plan.nodes.iter().any(|n| n == node));

    let mut buttons = Vec::new();
    if is_taken_over {
        buttons.push(button("Hand back", "hand-back", &plan.id, back));
    } else {
        if plan.can_retry {
            buttons.push(button("Retry", "retry", &plan.id, back));
        }
        buttons.push(button("Take over the repair", "take-over", &plan.id, back));
    }

    if is_paused {
        buttons.push(button("Resume repairs", "resume", "", back));
    }
    if let Some(node) = paused_node {
        buttons.push(button("Resume repair of this node", "resume", node, back));
    }
    if !is_paused && paused_node.is_none() {
        buttons.push(button("Pause repairs", "pause", "", back));
    }
    buttons
}

/// The daemon's plan for the incident.
///
/// A record about several nodes has a plan for each node. Prefer a plan that no operator has taken over, so that the
/// incident shows as taken over only once all its plans are.
fn plan_of<'a>(model: &'a PageModel, record: &IncidentRecord) -> Option<&'a Plan> {
    let plans = model.daemon()?.plans.iter().flatten();
    plans.filter(|plan| record.has_id(&plan.id)).min_by_key(|plan| plan.operator().is_some())
}

/// The rows of an open incident's account. `diagnosed` is the incident if this round shows it.
pub(super) fn account_rows(
    model: &PageModel,
    record: Option<&IncidentRecord>,
    diagnosed: Option<&Incident>,
) -> AccountRows {
    let plan = record.and_then(|record| plan_of(model, record));
    let back = record.map(href).unwrap_or_default();
    let buttons = plan.map(|plan| buttons(model, plan, &back)).unwrap_or_default();
    let runbook = match diagnosed {
        Some(incident) => Some(help::runbook_of(&incident.finding)),
        None => record.map(help::runbook_of_record),
    };

    // If this round does not show the incident, there is no account, and only the state of the repair is known.
    let Some(account) = diagnosed.map(|incident| &incident.account) else {
        let progress = record.and_then(|record| record.history_progress(&model.view));
        let repair = progress.map(|text| Mark::new(Tone::Idle, text)).or_else(|| plan.and_then(plan_status));
        return AccountRows { repair, runbook, buttons, ..AccountRows::default() };
    };

    // The repair row comes from the plan if the plan has a status, and otherwise from the account.
    let from_plan = plan.and_then(plan_status);
    let names_pause = from_plan.is_none() && names_the_only_pause(model, account);
    let repair = from_plan.unwrap_or_else(|| repair_status(account));

    // Show no manual step while the daemon is repairing, because the operator would get in the daemon's way.
    let is_repairing = plan.is_some_and(|plan| plan.gate.is_none() && !plan.acknowledged);
    AccountRows {
        impact: vec![account.impact.clone()],
        repair: Some(repair),
        names_pause,
        step: (!is_repairing).then(|| step(account)),
        runbook,
        buttons,
        ..lasting_rows(account)
    }
}

/// What the account says about the repair.
fn repair_status(account: &Account) -> Mark {
    let tone = match account.repair.state {
        RepairProgress::UnderWay => Tone::Good,
        RepairProgress::Paused | RepairProgress::Failed => Tone::Warn,
        _ => Tone::Idle,
    };
    Mark::new(tone, &account.repair.text)
}

/// Whether the account says that the repair is paused, and the pause of all repairs is the only pause in force. The
/// page then need not repeat that pause elsewhere.
fn names_the_only_pause(model: &PageModel, account: &Account) -> bool {
    account.repair.state == RepairProgress::Paused
        && super::daemon::pause_of_all(model).is_some()
        && model.paused_nodes().next().is_none()
}

/// The rows that stay true after an incident has ended.
fn lasting_rows(account: &Account) -> AccountRows {
    AccountRows {
        evidence: account.evidence.clone(),
        changes: message::all_changes(account),
        ..AccountRows::default()
    }
}

/// Says who has taken the plan over, or which step is under way. The plan shows this sooner than the daemon's check-in
/// with the nodes does. None if a gate blocks the plan.
fn plan_status(plan: &Plan) -> Option<Mark> {
    if let Some(operator) = plan.operator() {
        return Some(Mark::new(Tone::Idle, format!("Taken over by {operator}")));
    }
    if plan.gate.is_some() {
        return None;
    }
    let step = shorten(plan.next_step.as_deref().unwrap_or_default(), 200);
    Some(Mark::new(Tone::Good, format!("Under way: {step}")))
}

/// The account's next step, split into its command and the text around that command.
pub(super) fn step(account: &Account) -> Step {
    let (before, after) = account.next_step.around_command();
    Step {
        label: message::step_label(account).as_str(),
        before: before.to_owned(),
        command: account.next_step.command.as_ref().map(|command| command.line.clone()),
        after: after.to_owned(),
    }
}

pub(super) fn timeline_row(entry: &TimelineEntry, now: Timestamp) -> TimelineRow {
    let (tone, label) = match entry.kind {
        EntryKind::Detection => (Tone::Warn, "detection"),
        EntryKind::Symptom => (Tone::Idle, "symptom"),
        EntryKind::Service => match entry.service {
            Some(ServiceState::NotServing) => (Tone::Bad, "service"),
            Some(state) if state.accepts_tasks() && !entry.work_stalled => (Tone::Good, "service"),
            _ => (Tone::Idle, "service"),
        },
        EntryKind::Election => (Tone::Idle, "election"),
        EntryKind::Node => (Tone::Idle, "node"),
        EntryKind::Repair if entry.is_repaired => (Tone::Good, "repair"),
        EntryKind::Repair => (Tone::Idle, "repair"),
        EntryKind::SelfRepair => (Tone::Good, "self-repair"),
        EntryKind::Operator => (Tone::Warn, "operator"),
        EntryKind::Change => (Tone::Idle, "change"),
        EntryKind::Alert => (Tone::Idle, "alert"),
    };
    TimelineRow {
        at: moment(entry.at, now),
        mark: Mark::new(tone, label),
        text: entry.text.clone(),
        by: entry.by.clone(),
    }
}

/// The table of the data that differed between two nodes, with a summary that says since when.
pub(super) fn divergence_table(divergence: &Divergence) -> DivergenceTable {
    let since = match (divergence.agreed_at_index.map(grouped), divergence.differed_at_index.map(grouped)) {
        (Some(agreed), Some(differed)) => {
            format!("The checksums last agreed at index {agreed}, and differed at {differed}.")
        }
        (Some(agreed), None) => format!(
            "The checksums still agreed at index {agreed}, so the log was applied correctly and the records changed in memory."
        ),
        (None, Some(differed)) => format!(
            "The checksums differed already at index {differed}, the oldest that both nodes remember."
        ),
        (None, None) => "The nodes remember no checksum at a common index.".into(),
    };
    let at_least = if divergence.complete { "" } else { "at least " };
    let count = counted(divergence.count, "record");
    let shown = if divergence.count > divergence.records.len() as u64 {
        format!(" The first {} are listed.", divergence.records.len())
    } else {
        String::new()
    };

    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "(none)".into());
    let rows = divergence.records.iter().flat_map(|record| {
        record.fields.iter().map(|field| {
            [record.name.clone(), field.field.clone(), value(&field.value), value(&field.reference_value)]
        })
    });

    DivergenceTable {
        summary: format!(
            "{} differed from {} in {at_least}{count}. {since}{shown}",
            divergence.node, divergence.reference
        ),
        columns: [
            "Record".into(),
            "Field".into(),
            format!("On {}", divergence.node),
            format!("On {}", divergence.reference),
        ],
        rows: rows.collect(),
    }
}

/// Sentences that add to the numbers on an incident's page: what the cause means, how long the detection took, why
/// submissions were refused, and how much time was not observed.
pub(super) fn remarks(record: &IncidentRecord) -> Vec<String> {
    let impact = &record.impact;
    let reasons: Vec<String> = impact
        .refusals
        .iter()
        .map(|(reason, count)| format!("{} ({})", words(reason), grouped(*count)))
        .collect();

    let mut remarks = Vec::new();
    if let Some(cause) = record.cause {
        remarks.push(cause.meaning().replace('`', ""));
    }
    if record.detected_at > record.started_at {
        let delay = Span(seconds_between(record.started_at, record.detected_at));
        remarks.push(format!("The monitor confirmed it {delay} after its first sign."));
    }
    if !reasons.is_empty() {
        remarks.push(format!("Submissions were refused for these reasons: {}.", reasons.join(", ")));
    }
    if impact.unobserved_seconds > 0.0 {
        let unobserved = seconds(impact.unobserved_seconds.max(1.0));
        remarks.push(format!("For {unobserved}, the monitor could not tell whether tasks were accepted."));
    }
    remarks
}

/// Names the other incidents of the same outage, so that the reader does not count the outage's time twice.
fn shared_outage(model: &PageModel, record: &IncidentRecord) -> Option<String> {
    let others = model.records.iter().filter(|other| other.id != record.id);
    let sharing = others.filter(|other| !other.impact.outages.is_disjoint(&record.impact.outages));
    let titles: Vec<String> = sharing.map(|other| format!("“{}”", other.title)).collect();
    (!titles.is_empty()).then(|| {
        format!(
            "These incidents were part of the same outage, and show the same time without writes: {}.",
            program::headline::in_words(&titles)
        )
    })
}

/// Who was told about the incident, and what set its repair off.
pub(super) fn who_was_told(report: &IncidentReport) -> Told {
    let record = &report.record;
    let tone = |reach| match reach {
        Reach::Told => Tone::Good,
        Reach::Nobody => Tone::Warn,
        Reach::NotNeeded | Reach::Unknown => Tone::Idle,
    };
    let row = |line: told::Line| ToldRow {
        at: moment(line.at, record.started_at),
        message: line.message,
        receiver: line.receiver,
        result: Mark::new(tone(line.reach), line.result),
        senders: line.senders.join(", "),
    };

    let answer = told::answer(record);
    let orders = told::orders_sentence(record, &report.timeline);
    Told {
        answer: Mark::new(tone(answer.reach), answer.text),
        rows: told::lines(record).into_iter().map(row).collect(),
        caveats: answer.caveats.join(" "),
        trigger: told::trigger_sentence(record)
            .into_iter()
            .chain(orders)
            .reduce(|first, next| format!("{first} {next}")),
    }
}

/// Replaces all but the first and the last few lines about elections by one line that counts them.
pub(super) fn fold_elections(timeline: &[TimelineEntry]) -> Vec<TimelineEntry> {
    const KEPT_AT_EACH_END: usize = 2;

    let elections =
        Vec::from_iter((0..timeline.len()).filter(|nth| timeline[*nth].kind == EntryKind::Election));
    let middle = elections.get(KEPT_AT_EACH_END..elections.len().saturating_sub(KEPT_AT_EACH_END));
    let Some(folded @ &[first, .., last]) = middle else { return timeline.to_vec() };

    let text = format!(
        "{} more lines about elections, until {}, are in the postmortem draft",
        grouped(folded.len() as u64),
        moment(timeline[last].at, timeline[first].at).text
    );
    let mut kept = timeline[..first].to_vec();
    kept.push(TimelineEntry::new(timeline[first].at, EntryKind::Election, text));
    kept.extend(timeline[first..=last].iter().filter(|entry| entry.kind != EntryKind::Election).cloned());
    kept.extend_from_slice(&timeline[last + 1..]);
    kept
}

pub(super) fn story(model: &PageModel, report: &IncidentReport) -> Story {
    let record = &report.record;
    let now = model.view.at;
    Story {
        id: record.id.clone(),
        row: row(record, now),
        ended: record.ended_at.map(|at| moment(at, now)),
        is_cooling: record.is_cooling,
        remarks: remarks(record).into_iter().chain(shared_outage(model, record)).collect(),
        runs: record.impact.runs_delayed.iter().copied().collect(),
        divergences: record.divergences.iter().map(divergence_table).collect(),
        timeline: fold_elections(&report.timeline)
            .iter()
            .map(|entry| timeline_row(entry, record.started_at))
            .collect(),
        told: who_was_told(report),
        is_timeline_cut: report.is_timeline_cut,
        truncated: report.truncated,
        evidence: first_evidence(record),
    }
}

/// The record's first lines of evidence. An incident about a fleet may have a line for each worker.
fn first_evidence(record: &IncidentRecord) -> Vec<String> {
    const SHOWN_LINES: usize = 20;

    let mut lines = Vec::from_iter(record.evidence.iter().take(SHOWN_LINES).cloned());
    let left_out = record.evidence.len() - lines.len();
    if left_out > 0 {
        lines.push(format!("And {} more, which the postmortem draft lists", grouped(left_out as u64)));
    }
    lines
}

/// The address of the incident's dashboard, if there is a Grafana.
pub(super) fn dashboard(record: &IncidentRecord, links: &Links) -> Option<String> {
    let grafana = links.grafana.as_ref()?;
    Some(triage::verdict::dashboard::around(grafana, None, record.cause, record.started_at, record.ended_at))
}

pub fn page(
    model: &PageModel,
    report: &IncidentReport,
    range: Range,
    past: &HistoryAnswer,
    links: &Links,
) -> IncidentPage {
    let record = &report.record;
    let now = model.view.at;
    let diagnosed = model.incidents.iter().find(|incident| incident.id.as_ref() == Some(&record.id));

    // The story of an incident that ended a while ago is complete, so its page stops polling.
    let mut frame = super::polling_frame(model, &record.title, NavSection::Findings);
    if record.ended_at.is_some_and(|end| now > end + MARGIN * 4) {
        frame.poll_seconds = 0;
    }

    IncidentPage {
        frame,
        story: story(model, report),
        is_outage: diagnosed.is_some_and(|incident| incident.stops_service),
        around: range.href("/report"),
        dashboard: dashboard(record, links),
        traces: record.trace_ids.iter().map(|id| (id.clone(), links.of_trace(id))).collect(),
        nodes: record.nodes.iter().map(|node| (node.clone(), node_href(node))).collect(),
        account: if record.ended_at.is_none() {
            account_rows(model, Some(record), diagnosed)
        } else {
            let rows = record.account.as_ref().map(lasting_rows).unwrap_or_default();
            AccountRows { runbook: Some(help::runbook_of_record(record)), ..rows }
        },
        charts: charts::of_incident(model, &report.record, range, past),
        logs: logs::rows(model, report.logs.iter().map(|kept| (kept.node.as_str(), &kept.line))),
    }
}
