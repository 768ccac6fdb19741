//! The one form in which people read an account.
//!
//! ```text
//! Warning, prod: node-3 has stopped, because its disk is read-only
//! Impact    Tasks are still accepted. One more failure would stop the cluster.
//! Evidence  Its last log line: "fdatasync: Read-only file system"
//! Changed   Holdfast saw no change in the last hour
//! Repair    Not tried, because a restart would fail in the same way
//! Do this   On node-3, find the disk error with `sudo dmesg`, then repair and remount /var/lib/holdfast.
//! Details   https://ops.example:8090/incidents/…
//! ```
//!
//! A message quotes text that can't be trusted, such as a program's last log line. Each output, such as a chat or a
//! terminal, escapes that text in its own way, with [`Message::lines`].

use super::{Account, RepairProgress};
use crate::changes::{Group, grouped};
use crate::fault::finding::Severity;
use crate::fault::words::time_of_day;
use std::fmt;

/// The most lines of evidence, and the most changes, in a message. The incident's page has the others.
const MAX_LINES: usize = 3;
/// The column at which the text of a row begins.
const LABEL_WIDTH: usize = 10;

/// A heading, and rows below it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    pub state: State,
    /// The cluster's name, where one is configured.
    pub cluster: Option<String>,
    pub title: String,
    pub rows: Vec<Row>,
}

/// The state of the incident that a message is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Open(Severity),
    /// An operator is handling the incident.
    TakenOver,
    Resolved,
}

impl State {
    /// The words with which the message begins.
    pub const fn as_str(self) -> &'static str {
        match self {
            State::Open(Severity::Info) => "Note",
            State::Open(Severity::Warning) => "Warning",
            State::Open(Severity::Critical) => "Critical",
            State::TakenOver => "Taken over",
            State::Resolved => "Resolved",
        }
    }
}

/// One part of a message, with at least one line.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Row {
    pub label: Label,
    pub lines: Vec<String>,
}

/// What a row is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Label {
    /// The title of an incident that has ended.
    Was,
    /// How the cluster stands after an incident.
    Now,
    Impact,
    Evidence,
    Changed,
    Repair,
    DoThis,
    /// The next step of an incident that needs no operator yet.
    IfNeeded,
    /// Links from the installation's config. They quote no untrusted text, and are the only lines that are not escaped.
    Details,
}

impl Label {
    pub const fn as_str(self) -> &'static str {
        match self {
            Label::Was => "Was",
            Label::Now => "Now",
            Label::Impact => "Impact",
            Label::Evidence => "Evidence",
            Label::Changed => "Changed",
            Label::Repair => "Repair",
            Label::DoThis => "Do this",
            Label::IfNeeded => "If needed",
            Label::Details => "Details",
        }
    }
}

impl Message {
    /// The message about an open incident.
    pub fn of(account: &Account, severity: Severity) -> Message {
        Message::with_evidence(account, severity, MAX_LINES)
    }

    /// The message about an open incident with all of its evidence, for a reader who has asked for it.
    pub fn in_full(account: &Account, severity: Severity) -> Message {
        Message::with_evidence(account, severity, usize::MAX)
    }

    fn with_evidence(account: &Account, severity: Severity, most_lines: usize) -> Message {
        let mut evidence = Vec::from_iter(account.evidence.iter().take(most_lines).cloned());
        let unlisted = account.evidence.len() - evidence.len();
        if unlisted > 0 {
            evidence.push(format!("And {unlisted} more, which `holdfast doctor` lists"));
        }

        Message::new(State::Open(severity), &account.title)
            .row(Label::Impact, [account.impact.clone()])
            .row(Label::Evidence, evidence)
            .row(Label::Changed, changes(account))
            .row(Label::Repair, [account.repair.text.clone()])
            .row(step_label(account), [account.next_step.text.clone()])
    }

    /// A message that has no rows yet.
    pub fn new(state: State, title: &str) -> Message {
        Message { state, cluster: None, title: title.to_owned(), rows: Vec::new() }
    }

    /// The same message with the cluster's name in its heading.
    #[must_use]
    pub fn in_cluster(self, name: Option<&str>) -> Message {
        Message { cluster: name.map(str::to_owned), ..self }
    }

    /// The same message with one more row, unless that has no text.
    #[must_use]
    pub fn row(mut self, label: Label, lines: impl IntoIterator<Item = String>) -> Message {
        let lines = Vec::from_iter(lines.into_iter().filter(|line| !line.is_empty()));
        if !lines.is_empty() {
            self.rows.push(Row { label, lines });
        }
        self
    }

    /// "Warning, prod: node-3 has crashed".
    pub fn heading(&self) -> String {
        let state = self.state.as_str();
        match &self.cluster {
            Some(cluster) => format!("{state}, {cluster}: {}", self.title),
            None => format!("{state}: {}", self.title),
        }
    }

    /// The heading and the rows. `escape` makes a text safe to show, on one line.
    pub fn lines(&self, escape: impl Fn(&str) -> String) -> Vec<String> {
        let mut lines = vec![escape(&self.heading())];
        lines.extend(self.body(escape));
        lines
    }

    /// The rows without the heading.
    pub fn body(&self, escape: impl Fn(&str) -> String) -> Vec<String> {
        let mut lines = Vec::new();
        for row in &self.rows {
            for (number, text) in row.lines.iter().enumerate() {
                let label = if number == 0 { row.label.as_str() } else { "" };
                let text = if row.label == Label::Details { text.clone() } else { escape(text) };
                lines.push(format!("{label:LABEL_WIDTH$}{text}"));
            }
        }
        lines
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = self.lines(|text| api::name::one_line(text, usize::MAX));
        f.write_str(&lines.join("\n"))
    }
}

/// Whether the next step is due now, or only if the incident needs an operator after all.
pub fn step_label(account: &Account) -> Label {
    match account.repair.state {
        RepairProgress::UnderWay | RepairProgress::NotNeeded => Label::IfNeeded,
        _ => Label::DoThis,
    }
}

/// The lines of the row "Changed" in a message.
pub fn changes(account: &Account) -> Vec<String> {
    let mut lines = all_changes(account);
    if lines.len() > MAX_LINES {
        let unlisted = lines.split_off(MAX_LINES).len();
        lines.push(format!("The incident's page lists {unlisted} more"));
    }
    lines
}

/// The lines of the row "Changed" on the incident's page, one for each group of like changes.
pub fn all_changes(account: &Account) -> Vec<String> {
    if !account.changes.is_empty() {
        return grouped(&account.changes).iter().map(with_time).collect();
    }

    // Nodes of earlier releases report no changes, and a message says only what the evidence shows.
    let nothing = if !account.sees_changes {
        "Not known"
    } else if account.omits_changes {
        "Holdfast saw only routine or undone changes in the last hour"
    } else {
        "Holdfast saw no change in the last hour"
    };
    vec![nothing.to_owned()]
}

fn with_time(group: &Group<'_>) -> String {
    let first = time_of_day(group.first_at());
    let last = time_of_day(group.last_at());
    if first == last { format!("{group} at {last}") } else { format!("{group} between {first} and {last}") }
}
