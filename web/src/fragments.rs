//! The parts of pages that change, each with the values it shows.

use askama::Template;

/// How something stands: it picks shape and colour, and never stands alone without a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    /// As it should be.
    Good,
    /// Needs attention.
    Warn,
    /// Broken.
    Bad,
    /// Not known, or nothing to say.
    Idle,
}

impl Tone {
    /// The class in the style sheet.
    pub const fn class(self) -> &'static str {
        match self {
            Tone::Good => "good",
            Tone::Warn => "warn",
            Tone::Bad => "bad",
            Tone::Idle => "idle",
        }
    }

    /// A shape that differs without colour.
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
    /// How it stands.
    pub tone: Tone,
    /// What it says.
    pub text: String,
}

impl Mark {
    /// A mark.
    pub fn new(tone: Tone, text: impl Into<String>) -> Self {
        Mark { tone, text: text.into() }
    }

    /// True where something is broken.
    pub fn is_bad(&self) -> bool {
        self.tone == Tone::Bad
    }
}

/// A moment: the machine-readable time and what people read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Moment {
    /// RFC 3339.
    pub iso: String,
    /// `12:30:05`.
    pub text: String,
}

/// The sentence on top. It changes only when the verdict does, since it is read aloud then.
#[derive(Debug, Clone, Template)]
#[template(path = "verdict.html")]
pub struct SummaryLine {
    /// One word and its tone.
    pub mark: Mark,
    /// The sentence.
    pub sentence: String,
    /// Since when no task is accepted.
    pub since: Option<Moment>,
    /// What to do first; empty where nothing is to be done, or that is not certain.
    pub advice: String,
    /// That nothing is repaired, and why; empty where it is, or nobody knows.
    pub paused_repair: String,
    /// The command that ends that.
    pub resume: Option<Command>,
}

/// A share with a small bar.
#[derive(Debug, Clone, PartialEq)]
pub struct Share {
    /// What it says.
    pub text: String,
    /// 0 to 100.
    pub percent: u8,
    /// How it stands.
    pub tone: Tone,
}

/// A node's row.
#[derive(Debug, Clone)]
pub struct NodeRow {
    /// Its name.
    pub name: String,
    /// Its page.
    pub href: String,
    /// Where it is asked.
    pub address: String,
    /// Reporting, unknown or down.
    pub state: Mark,
    /// Why it does not report.
    pub why: Option<String>,
    /// For how long nothing was heard of it.
    pub stale: Option<String>,
    /// What it reported last, where it does not now; may be empty.
    pub last: String,
    /// What it reported; none where it did not.
    pub figures: Option<NodeFigures>,
}

/// What a reporting node's row shows.
#[derive(Debug, Clone)]
pub struct NodeFigures {
    /// Its role.
    pub role: Mark,
    /// Equal or unequal to the others.
    pub agreement: Mark,
    /// How far it is behind; empty where that is little.
    pub behind: String,
    /// Its term, marked if another node's is higher.
    pub term: Mark,
    /// Its applied index.
    pub applied: String,
    /// The start of its checksum, and the index of that.
    pub checksum: String,
    /// Memory use.
    pub memory: Share,
    /// Disk use.
    pub disk: Share,
    /// Uptime.
    pub uptime: String,
}

/// The nodes.
#[derive(Debug, Clone, Template)]
#[template(path = "nodes.html")]
pub struct Nodes {
    /// In configured order.
    pub rows: Vec<NodeRow>,
}

/// A cell of the matrix.
#[derive(Debug, Clone)]
pub struct LinkCell {
    /// Whom it would hear; the label where there is no table head to see.
    pub to: String,
    /// None on the diagonal.
    pub mark: Option<Mark>,
    /// The silence, or the clocks' offset.
    pub detail: String,
    /// How long the round trip is beside the others, 1 (short) to 4; 0 where there is none.
    pub heat: u8,
}

/// A row of the matrix.
#[derive(Debug, Clone)]
pub struct LinkRow {
    /// Who listens.
    pub from: String,
    /// One cell a node.
    pub cells: Vec<LinkCell>,
}

/// Who hears whom.
#[derive(Debug, Clone, Template)]
#[template(path = "links.html")]
pub struct Links {
    /// The whole of it in a sentence.
    pub summary: Mark,
    /// Names of the columns.
    pub columns: Vec<String>,
    /// The rows.
    pub rows: Vec<LinkRow>,
}

/// A finding.
#[derive(Debug, Clone)]
pub struct FindingRow {
    /// Its kind, in words.
    pub title: String,
    /// Its page.
    pub href: String,
    /// How bad.
    pub mark: Mark,
    /// Whom it concerns, each with its page.
    pub nodes: Vec<(String, String)>,
    /// Since when.
    pub since: Moment,
    /// What was seen.
    pub evidence: Vec<String>,
    /// What is done about it.
    pub advice: Advice,
}

/// The label and the address of a link that leads to an action.
pub type Button = (&'static str, String);

/// What is done about an ongoing incident, and what an operator can do.
#[derive(Debug, Clone, Default)]
pub struct Advice {
    /// What the recovery daemon does, or why it does nothing.
    pub repair: Option<Mark>,
    /// Whether it waits for an operator.
    pub needs_operator: bool,
    /// What to do by hand.
    pub instruction: Option<String>,
    /// The command that ends the instruction.
    pub command: Option<String>,
    /// The actions that apply.
    pub buttons: Vec<Button>,
}

/// What is wrong.
#[derive(Debug, Clone, Template)]
#[template(path = "findings.html")]
pub struct Findings {
    /// The worst first.
    pub rows: Vec<FindingRow>,
    /// What is wrong with the monitor itself.
    pub own_faults: Vec<String>,
    /// What is said where there are none.
    pub empty: String,
}

/// An event.
#[derive(Debug, Clone)]
pub struct EventRow {
    /// When.
    pub at: Moment,
    /// What, in two words.
    pub mark: Mark,
    /// The whole of it.
    pub text: String,
}

/// What happened lately.
#[derive(Debug, Clone, Template)]
#[template(path = "events.html")]
pub struct Events {
    /// The latest first.
    pub rows: Vec<EventRow>,
    /// How many older ones are kept.
    pub older: usize,
}

/// The recovery daemon's state, and the actions on the whole cluster.
#[derive(Debug, Clone, Template)]
#[template(path = "recovery.html")]
pub struct Recovery {
    /// Whether anything repairs the cluster.
    pub mark: Mark,
    /// More about that.
    pub detail: String,
    /// The actions that apply.
    pub buttons: Vec<Button>,
}

/// A command for the reader's own terminal.
#[derive(Debug, Clone)]
pub struct Command {
    /// What it does.
    pub name: String,
    /// The command.
    pub text: String,
}

/// A name and a value.
#[derive(Debug, Clone)]
pub struct Fact {
    /// The name.
    pub name: String,
    /// The value.
    pub value: String,
}

/// A check of a node's health.
#[derive(Debug, Clone)]
pub struct CheckRow {
    /// What was checked.
    pub name: String,
    /// The verdict.
    pub mark: Mark,
    /// What was seen.
    pub detail: String,
}

/// A named group of facts.
#[derive(Debug, Clone)]
pub struct FactGroup {
    /// Its heading.
    pub title: String,
    /// What is in it.
    pub facts: Vec<Fact>,
}

/// A checkpoint beside those of the other nodes.
#[derive(Debug, Clone)]
pub struct CheckpointRow {
    /// The index.
    pub index: String,
    /// The machine's checksum.
    pub checksum: String,
    /// The chain over the log.
    pub log_chain: String,
    /// How it compares.
    pub agreement: Mark,
}

/// One node, whole.
#[derive(Debug, Clone, Template)]
#[template(path = "node.html")]
pub struct Node {
    /// The row it has in the table of nodes.
    pub row: NodeRow,
    /// The actions that apply.
    pub buttons: Vec<Button>,
    /// Its checks.
    pub checks: Vec<CheckRow>,
    /// The rest, in groups.
    pub groups: Vec<FactGroup>,
    /// Whom it hears.
    pub links: Vec<LinkCell>,
    /// Its newest checkpoints.
    pub checkpoints: Vec<CheckpointRow>,
    /// What a person should look at, by its own word.
    pub warnings: Vec<String>,
    /// Links to where more can be seen.
    pub elsewhere: Vec<(String, String)>,
    /// What is wrong with it.
    pub findings: Findings,
    /// Where it does not report: as of when the rest is.
    pub as_of: Option<Moment>,
}
