//! The parts of pages that the event stream keeps up to date, and the small values that all pages share.
//!
//! A *finding* is a problem that the monitor currently sees, and is shown as an open incident.

use crate::charts::Swatch;
use crate::components::KeyFigure;
use askama::Template;

/// How good or bad a status is. The tone selects a shape and a colour, and is never shown without a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    /// All is well.
    Good,
    Warn,
    Bad,
    /// The status is unknown or neutral.
    Idle,
}

impl Tone {
    /// Returns the tone's CSS class.
    pub const fn class(self) -> &'static str {
        match self {
            Tone::Good => "good",
            Tone::Warn => "warn",
            Tone::Bad => "bad",
            Tone::Idle => "idle",
        }
    }

    /// Returns the tone's shape, which tells the tones apart without colour.
    pub const fn shape(self) -> &'static str {
        match self {
            Tone::Good => "●",
            Tone::Warn => "▲",
            Tone::Bad => "■",
            Tone::Idle => "○",
        }
    }
}

/// A text with a tone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mark {
    pub tone: Tone,
    pub text: String,
}

impl Mark {
    pub fn new(tone: Tone, text: impl Into<String>) -> Self {
        Mark { tone, text: text.into() }
    }

    /// Whether something is broken.
    pub fn is_bad(&self) -> bool {
        self.tone == Tone::Bad
    }

    /// Whether the text is a quantity, and not a word like "unknown".
    pub fn has_number(&self) -> bool {
        self.text.contains(|c: char| c.is_ascii_digit())
    }
}

/// A point in time, in the two forms that a `<time>` element needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Moment {
    /// The time in the format of RFC 3339.
    pub iso: String,
    /// The time as people read it, such as `12:30:05`.
    pub text: String,
}

/// The cluster's state in a sentence, at the top of every page.
///
/// It changes only when the verdict does, because screen readers read it aloud at every change.
#[derive(Debug, Clone, Template)]
#[template(path = "verdict.html")]
pub struct SummaryLine {
    /// The headline, such as "Serving", and its tone.
    pub mark: Mark,
    pub sentence: String,
    /// Since when the cluster has accepted no tasks.
    pub since: Option<Moment>,
    /// Whether the overview says what to do.
    pub has_next_step: bool,
    /// A notice that says why repairs are paused; empty if they are not paused, or if that is unknown.
    pub paused_repair: String,
    /// The command that resumes repairs.
    pub resume: Option<Command>,
    /// The nodes that would not start again, and the reason for the first of them.
    pub next_restart: Option<(String, String)>,
}

/// How much of a resource is in use, as a text with a small bar.
#[derive(Debug, Clone, PartialEq)]
pub struct Share {
    pub text: String,
    /// How full the bar is, from 0 to 100.
    pub percent: u8,
    pub tone: Tone,
}

/// A node in the table of nodes.
#[derive(Debug, Clone)]
pub struct NodeRow {
    pub name: String,
    pub href: String,
    pub swatch: Swatch,
    /// The address at which the monitor contacts the node.
    pub address: String,
    /// Whether the node is reporting, unknown or down.
    pub state: Mark,
    /// Why the node does not report.
    pub why: Option<String>,
    /// How long the node has not reported.
    pub stale: Option<String>,
    /// What the node last reported, if it does not report now; may be empty.
    pub last: String,
    /// The figures from the node's report. `None` if it does not report.
    pub figures: Option<NodeFigures>,
}

/// What a reporting node's row shows.
#[derive(Debug, Clone)]
pub struct NodeFigures {
    pub role: Mark,
    /// Whether the node's checksum equals those of the other nodes.
    pub agreement: Mark,
    /// How many log entries the node is behind; empty if they are few.
    pub behind: String,
    /// The node's term, marked if another node's is higher.
    pub term: Mark,
    /// The last log index that the node has applied.
    pub applied: String,
    /// The beginning of the node's checksum, and the log index at which it was taken.
    pub checksum: String,
    pub memory: Share,
    pub disk: Share,
    pub uptime: String,
}

/// The table of nodes.
#[derive(Debug, Clone, Template)]
#[template(path = "nodes.html")]
pub struct Nodes {
    pub rows: Vec<NodeRow>,
    /// Whether the cluster can go back to an earlier release. Text between backticks is shown as code.
    pub upgrade: Option<String>,
}

/// A cell of [`Links`]: the connection from one node to another.
#[derive(Debug, Clone)]
pub struct LinkCell {
    /// The name of the other node. It labels the cell where the table's header is not shown.
    pub to: String,
    /// The state of the connection. `None` on the diagonal, where both nodes are the same.
    pub mark: Option<Mark>,
    /// Since when or why the other node is unreachable, or the offset between the two clocks; may be empty.
    pub detail: String,
    /// The shade of the cell, from 1 for a short round trip to 4 for a long one; 0 if there is no connection.
    pub heat: u8,
}

/// A row of [`Links`]: the connections from one node.
#[derive(Debug, Clone)]
pub struct LinkRow {
    pub from: String,
    /// One cell for each node.
    pub cells: Vec<LinkCell>,
}

/// The table of the connections between all pairs of nodes.
#[derive(Debug, Clone, Template)]
#[template(path = "links.html")]
pub struct Links {
    /// A sentence that sums up the table.
    pub summary: Mark,
    /// The names of the nodes, which head the columns.
    pub columns: Vec<String>,
    pub rows: Vec<LinkRow>,
}

/// An open incident, shown as a card.
#[derive(Debug, Clone)]
pub struct FindingRow {
    /// What happened, in a sentence.
    pub title: String,
    pub href: String,
    pub mark: Mark,
    /// The names of the affected nodes, each with the address of its page.
    pub nodes: Vec<(String, String)>,
    pub since: Moment,
    /// The incident's message: its impact, its evidence and what to do.
    pub account: AccountRows,
    /// Whether this incident is why the cluster accepts no tasks.
    pub is_outage: bool,
    /// Whether only the title shows until the reader opens the card.
    pub is_folded: bool,
}

/// The label and the address of a link that leads to an action.
pub type Button = (&'static str, String);

/// The rows of an incident's message. A row without text is left out.
#[derive(Debug, Clone, Default)]
pub struct AccountRows {
    pub impact: Vec<String>,
    pub evidence: Vec<String>,
    pub changes: Vec<String>,
    /// What the recovery daemon does, or why it does nothing.
    pub repair: Option<Mark>,
    /// Whether `repair` says that all repairs are paused, and no node has a pause of its own. The page then need not
    /// mention the pause elsewhere.
    pub names_pause: bool,
    pub step: Option<Step>,
    /// The address of the incident's runbook.
    pub runbook: Option<String>,
    /// The actions that apply.
    pub buttons: Vec<Button>,
}

impl AccountRows {
    /// Whether there is anything for the reader to do or to open.
    pub fn offers_something(&self) -> bool {
        self.step.is_some() || self.runbook.is_some() || !self.buttons.is_empty()
    }
}

/// What an operator should do.
#[derive(Debug, Clone)]
pub struct Step {
    /// "Do this", or "If needed".
    pub label: &'static str,
    /// The text before the command, or the whole text if there is no command.
    pub before: String,
    /// The command that is offered for copying.
    pub command: Option<String>,
    /// The text after the command.
    pub after: String,
}

/// The open incidents, with other notices for the operator.
#[derive(Debug, Clone, Template)]
#[template(path = "findings.html")]
pub struct Findings {
    /// The incidents, the worst first.
    pub rows: Vec<FindingRow>,
    /// What to do, if no row says it.
    pub next_step: Option<String>,
    /// The progress of slow work on the nodes' storage, and checks that could not run.
    pub notices: Vec<Mark>,
    /// What is wrong with the monitor itself.
    pub own_faults: Vec<String>,
    /// The text that is shown if there are no rows.
    pub empty: String,
}

/// The recovery daemon's state, and the actions on the whole cluster.
#[derive(Debug, Clone, Template)]
#[template(path = "recovery.html")]
pub struct Recovery {
    /// Whether anything repairs the cluster.
    pub mark: Mark,
    pub detail: String,
    /// The actions that apply.
    pub buttons: Vec<Button>,
}

/// A command for the reader's own terminal.
#[derive(Debug, Clone)]
pub struct Command {
    pub name: String,
    pub text: String,
}

/// A name and a value.
#[derive(Debug, Clone)]
pub struct Fact {
    pub name: String,
    pub value: String,
}

/// A check of a node's health.
#[derive(Debug, Clone)]
pub struct CheckRow {
    pub name: String,
    pub mark: Mark,
    pub detail: String,
}

/// A named group of facts.
#[derive(Debug, Clone)]
pub struct FactGroup {
    pub title: String,
    pub facts: Vec<Fact>,
}

/// A node's checksums at one log index, compared with those of the other nodes.
#[derive(Debug, Clone)]
pub struct CheckpointRow {
    pub index: String,
    /// The checksum of the data.
    pub checksum: String,
    /// The checksum of the log.
    pub log_chain: String,
    pub agreement: Mark,
}

/// Everything about one node.
#[derive(Debug, Clone, Template)]
#[template(path = "node.html")]
pub struct Node {
    /// The values that the table of nodes also shows.
    pub row: NodeRow,
    /// The actions that apply.
    pub buttons: Vec<Button>,
    /// The key figures; empty if the node does not report.
    pub figures: Vec<KeyFigure>,
    pub checks: Vec<CheckRow>,
    /// The remaining details of the node's report, in groups.
    pub groups: Vec<FactGroup>,
    pub links: Vec<LinkCell>,
    /// The node's newest checksums.
    pub checkpoints: Vec<CheckpointRow>,
    /// What an operator should look at, according to the node itself.
    pub warnings: Vec<Mark>,
    /// The label and the address of each link to more information.
    pub elsewhere: Vec<(String, String)>,
    /// The open incidents that affect the node.
    pub findings: Findings,
    /// The time of the last report, which the other fields come from. `None` while the node reports.
    pub as_of: Option<Moment>,
}
