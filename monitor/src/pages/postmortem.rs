//! PURE. An incident as Markdown: the draft of a postmortem.

use super::incident::{divergence_table, remarks, timeline_row, who_was_told};
use super::incidents::row;
use crate::config::Links;
use crate::incidents::{IncidentRecord, IncidentReport};
use jiff::Timestamp;
use program::text::{Part, begins_link, parts};
use triage::Severity;
use triage::account::Account;
use triage::account::message::{Label, Message, Row, all_changes, step_label};

/// The most characters of a table cell, a paragraph or a command.
const CELL_CHARS: usize = 2_000;

/// Puts `text` on one line and escapes it, so that Markdown finds no formatting, link or `@` mention in it.
fn plain(text: &str) -> String {
    let text = api::name::one_line(text, CELL_CHARS);
    let mut escaped = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        if r"\`*_[]<>|&~#$".contains(c) || begins_link(&text[..at], c, &text[at + c.len_utf8()..]) {
            escaped.push('\\');
        }
        escaped.push(c);
        // A backslash does not prevent a mention, which is detected after unescaping. A zero-width space does.
        if c == '@' {
            escaped.push_str("&#8203;");
        }
    }
    escaped
}

/// Escapes `text` with [`plain`], and also escapes a leading `-`, `+`, `1.` or `1)`, which would start a list or a
/// horizontal rule.
fn paragraph(text: &str) -> String {
    let mut text = plain(text);
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let digits = text.len() - rest.len();
    let starts_bullet = digits == 0 && rest.starts_with(['-', '+']);
    let starts_numbered_item = matches!(rest.split(' ').next(), Some("." | ")"));
    if starts_bullet || starts_numbered_item {
        text.insert(digits, '\\');
    }
    text
}

/// An instruction, with its commands as code that can be pasted.
fn instruction(text: &str) -> String {
    let markdown = |part| match part {
        Part::Prose(prose) => with_code(prose),
        Part::Command(command) => {
            let command = api::name::one_line(command, CELL_CHARS);
            let fence = "`".repeat(command.matches('`').count() + 1);
            format!("{fence}{command}{fence}")
        }
    };
    parts(text).into_iter().map(markdown).collect::<Vec<_>>().join(" ").trim().to_owned()
}

/// Escapes `text` with [`plain`], except that the parts between backticks stay code.
fn with_code(text: &str) -> String {
    // Splitting at backticks puts prose at the even positions, and code at the odd ones.
    let render = |(place, part): (usize, &str)| {
        if place % 2 == 0 { plain(part) } else { format!("`{}`", api::name::one_line(part, CELL_CHARS)) }
    };
    text.split('`')
        .enumerate()
        .filter(|(_, part)| !part.trim().is_empty())
        .map(render)
        .collect::<Vec<_>>()
        .join(" ")
}

fn table<const N: usize>(columns: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [&str; N]| format!("| {} |", cells.map(plain).join(" | "));
    let rows = rows.into_iter().map(|cells| line(cells.each_ref().map(String::as_str)));
    [line(columns), line(["---"; N])].into_iter().chain(rows).collect::<Vec<_>>().join("\n")
}

/// The rows of the incident's last message, as a list.
fn account_list(account: &Account, has_ended: bool) -> String {
    let item = |row: &Row| {
        let is_step = matches!(row.label, Label::DoThis | Label::IfNeeded);
        // A message lists only the first changes, and refers to the incident's page for the others.
        let all_lines = if row.label == Label::Changed { all_changes(account) } else { row.lines.clone() };
        let lines = all_lines.iter().map(|line| if is_step { instruction(line) } else { plain(line) });
        format!("- **{}:** {}", row.label.as_str(), Vec::from_iter(lines).join("; "))
    };

    // Any severity will do: it only affects the message's heading, which the draft does not use.
    let message = Message::of(account, Severity::Warning);
    if !has_ended {
        return Vec::from_iter(message.rows.iter().map(item)).join("\n");
    }

    // The last message dates from before the incident ended, so its rows about an automatic repair are outdated. They
    // are left out, and the timeline shows how the repair went. All rows stay if the operator was asked to act.
    let was_left_to_operator = step_label(account) == Label::DoThis;
    let still_matters =
        |row: &&Row| was_left_to_operator || !matches!(row.label, Label::Repair | Label::IfNeeded);
    let items = Vec::from_iter(message.rows.iter().filter(still_matters).map(item));
    format!("While the incident was open, Holdfast said:\n\n{}", items.join("\n"))
}

/// The blocks of the section about the incident's alerts.
fn told_section(report: &IncidentReport) -> Vec<String> {
    let told = who_was_told(report);
    let answer = format!("{} {}", told.answer.text, told.caveats);
    let mut blocks = vec!["## Who was told".to_owned(), paragraph(&answer.replace('`', ""))];

    if !told.rows.is_empty() {
        let rows = told.rows.into_iter();
        blocks.push(table(
            ["UTC", "Message", "Receiver", "Result", "Sent from"],
            rows.map(|row| [row.at.text, row.message, row.receiver, row.result.text, row.senders]),
        ));
    }
    blocks.extend(told.trigger.as_deref().map(paragraph));
    blocks
}

/// The incident's dashboard and the traces of its repairs, as a list. A trace is linked if there is a viewer.
fn link_list(record: &IncidentRecord, links: &Links) -> Option<String> {
    let autolink =
        |url: String| format!("<{}>", url.replace(' ', "%20").replace('<', "%3C").replace('>', "%3E"));

    let dashboard =
        super::incident::dashboard(record, links).map(|url| format!("- **Dashboard:** {}", autolink(url)));
    let traces = record
        .trace_ids
        .iter()
        .map(|id| format!("- **Trace:** {}", links.of_trace(id).map_or_else(|| plain(id), autolink)));
    dashboard.into_iter().chain(traces).reduce(|all, item| format!("{all}\n{item}"))
}

/// The whole draft. It ends with empty sections for the author to fill in.
pub fn draft(report: &IncidentReport, links: &Links, now: Timestamp) -> String {
    let record = &report.record;
    let row = row(record, now);
    let time = |at: Timestamp| at.strftime("%Y-%m-%d %H:%M:%S UTC").to_string();
    let runs = record
        .impact
        .runs_delayed
        .iter()
        .map(|run| format!("run {run}"))
        .reduce(|all, run| format!("{all}, {run}"));
    let facts = [
        ("Started", time(record.started_at)),
        ("Ended", record.ended_at.map_or("not yet".into(), time)),
        ("Lasted", row.lasted),
        ("Outcome", row.outcome.text),
        ("Without writes", row.without_writes.text),
        ("Submissions refused", row.refused),
        ("Delayed", runs.unwrap_or_else(|| "no run".into())),
    ];

    let mut blocks = vec![
        format!("# {}", plain(&record.title)),
        table(["Incident", &record.id], facts.map(|(name, value)| [name.into(), value])),
        paragraph(&remarks(record).join(" ")),
    ];
    match &record.account {
        Some(account) => blocks.push(account_list(account, record.ended_at.is_some())),
        None => blocks.extend(
            record
                .instruction
                .iter()
                .map(|text| format!("The operator's instruction: {}", instruction(text))),
        ),
    }

    if let Some(list) = link_list(record, links) {
        blocks.extend(["## Links".into(), list]);
    }
    blocks.extend(told_section(report));

    for divergence in record.divergences.iter().map(divergence_table) {
        blocks.extend([
            "## Records that differed".into(),
            paragraph(&divergence.summary),
            table(divergence.columns.each_ref().map(String::as_str), divergence.rows),
        ]);
    }

    let timeline = report.timeline.iter().map(|entry| timeline_row(entry, record.started_at));
    blocks.extend([
        "## Timeline".into(),
        table(
            ["UTC", "Kind", "What", "By"],
            timeline.map(|line| [line.at.text, line.mark.text, line.text, line.by.unwrap_or_default()]),
        ),
    ]);
    blocks.extend(report.truncated.then(|| "The middle of the timeline or of the log is left out.".into()));

    blocks.extend([
        "## Evidence".into(),
        record.evidence.iter().map(|text| format!("- {}", paragraph(text))).collect::<Vec<_>>().join("\n"),
    ]);

    let logs = report.logs.iter().filter(|node_line| node_line.line.level != "INFO").map(|node_line| {
        let text = node_line
            .line
            .fields
            .iter()
            .fold(node_line.line.message.clone(), |text, (key, value)| format!("{text} {key}={value}"));
        [node_line.line.at.strftime("%H:%M:%S").to_string(), node_line.node.clone(), text]
    });
    blocks.extend(["## Warnings and errors of the nodes".into(), table(["UTC", "Node", "Line"], logs)]);

    blocks.push("## Root cause\n\n## Follow-up\n".into());
    blocks.join("\n\n")
}
