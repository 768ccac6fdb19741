//! The lists that the monitor fetches from the nodes for one request: tasks and log lines.
//!
//! The filters and notes that other lists share are here too.

use crate::fragments::{Fact, Mark, Moment};

/// Notes on where a page's data came from, and on what it lacks.
#[derive(Debug, Clone, Default)]
pub struct Source {
    /// Which node gave the data and how fresh it is, or why there is none; may be empty.
    pub text: String,
    /// A sentence for each node that did not answer, and for anything else that the data lacks.
    pub missing: Vec<String>,
}

/// One link in a row of tabs or filters.
#[derive(Debug, Clone)]
pub struct Choice {
    pub name: String,
    /// How many items the link leads to; empty if unknown.
    pub count: String,
    pub href: String,
    /// Whether this is the current choice.
    pub chosen: bool,
}

/// An option of a drop-down list.
#[derive(Debug, Clone)]
pub struct Entry {
    pub value: String,
    pub name: String,
    /// Whether this option is selected.
    pub chosen: bool,
}

/// One page of the list of tasks, with its filters.
#[derive(Debug, Clone)]
pub struct Tasks {
    /// A sentence that says in which order the tasks are listed.
    pub order: &'static str,
    /// The links that filter the list by state.
    pub states: Vec<Choice>,
    /// The current value of the filter by state.
    pub state: String,
    /// The current value of the filter by task type.
    pub kind: String,
    /// The current value of the filter by worker.
    pub worker: String,
    /// The page sizes to choose from.
    pub limits: Vec<Entry>,
    pub source: Source,
    pub rows: Vec<TaskRow>,
    /// The text that is shown if there are no rows.
    pub empty: &'static str,
    /// A hint on how to get tasks, which is shown with `empty`; may be empty.
    pub empty_hint: &'static str,
    /// The address of the first page. `None` on the first page.
    pub first: Option<String>,
    /// The address of the next page, if there is one.
    pub next: Option<String>,
}

/// A task in a list.
#[derive(Debug, Clone)]
pub struct TaskRow {
    pub id: String,
    pub href: String,
    pub state: Mark,
    pub kind: String,
    /// A short description of what the task does.
    pub what: String,
    /// The number of the task's run, if it is part of one.
    pub run: Option<u64>,
    /// How many attempts were made, and how many are allowed.
    pub attempts: String,
    /// The name of the task's worker, and the address of that worker's page.
    pub worker: Option<(String, String)>,
    /// When the task was submitted.
    pub created: Moment,
    /// How long the task waited until its last attempt.
    pub waited: String,
    /// How long the last attempt took.
    pub took: String,
    pub error: String,
}

/// An event in a task's timeline.
#[derive(Debug, Clone)]
pub struct LifeRow {
    pub at: Moment,
    /// How long after the submission the event happened.
    pub after: String,
    pub mark: Mark,
    pub text: String,
}

/// A period in which a task waited or ran, as a bar in the drawing of its timeline.
#[derive(Debug, Clone)]
pub struct LifeSpan {
    /// Where the bar starts, in thousandths of the drawing's width.
    pub x: u32,
    /// The width of the bar, in thousandths; at least 2.
    pub width: u32,
    /// The CSS class: `wait`, `good`, `bad` or `run`.
    pub class: &'static str,
    pub title: String,
}

/// The output of a task or test. The middle of a long output is left out.
#[derive(Debug, Clone)]
pub struct Output {
    pub name: String,
    /// The HTML id of the heading.
    pub id: String,
    /// The beginning of the output, or all of it if nothing is left out.
    pub head: String,
    /// A note on what is left out between `head` and `tail`.
    pub gap: Option<String>,
    /// The end of the output, if something is left out.
    pub tail: String,
    /// How long the output is, and what was removed from it.
    pub note: String,
    /// The address of a page that shows all of the output.
    pub all: Option<String>,
}

/// Everything about one task.
#[derive(Debug, Clone)]
pub struct Task {
    pub id: String,
    pub state: Mark,
    pub summary: String,
    pub source: Source,
    pub facts: Vec<Fact>,
    /// The bars in the drawing of the timeline; empty before anything has happened.
    pub bar_segments: Vec<LifeSpan>,
    /// The events of the timeline, the earliest first.
    pub timeline: Vec<LifeRow>,
    pub error: String,
    /// The task's config, which says what it does.
    pub config: Output,
    pub outputs: Vec<Output>,
    /// The text that is shown if there are no outputs.
    pub outputs_empty: String,
    /// The label and the address of each link to more information.
    pub related_links: Vec<(String, String)>,
}

/// A log line in a list.
#[derive(Debug, Clone)]
pub struct LogRow {
    /// The key by which the script recognises this row when it updates the list.
    pub key: String,
    pub at: Moment,
    pub level: Mark,
    pub node: String,
    pub href: String,
    /// The other nodes that have written the same line at about the same time.
    pub other_nodes: Vec<String>,
    /// The phase of the repair, if a recovery daemon wrote the line; otherwise empty.
    pub phase: String,
    pub message: String,
    /// The name, the value and the link of each other field. The link is empty if the value has no page.
    pub fields: Vec<(String, String, String)>,
}

/// The log lines of all nodes, with their filters.
#[derive(Debug, Clone)]
pub struct Logs {
    /// The levels to choose from.
    pub levels: Vec<Entry>,
    /// The nodes to choose from.
    pub nodes: Vec<Entry>,
    /// The numbers of lines to choose from.
    pub limits: Vec<Entry>,
    /// The text that a line must contain.
    pub text: String,
    /// Whether the page shows new lines as they are written.
    pub following: bool,
    /// The name of the chosen time range, which is empty for a range without a name.
    /// `None` if the page shows the nodes' newest lines.
    pub range: Option<&'static str>,
    /// The start and the end of the range, as values for the form's inputs.
    pub window: (String, String),
    /// The address of this page with `following` reversed.
    pub toggle: String,
    /// The address of a text file with the stored lines that match the filters.
    pub download: String,
    pub source: Source,
    /// The rows, the latest first.
    pub rows: Vec<LogRow>,
    /// The text that is shown if there are no rows.
    pub empty: String,
}
