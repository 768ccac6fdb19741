//! The pages about incidents: their list, one incident, the report for a range of time, and the confirmation of an
//! operator's action.

use crate::charts::{Charts, RangePicker};
use crate::fragments::{AccountRows, Findings, Mark, Moment, Nodes, Recovery};
use crate::listings::LogRow;
use crate::pages::{Connections, Frame};
use askama::Template;

/// An incident's key figures.
#[derive(Debug, Clone)]
pub struct IncidentRow {
    /// The cause and its nodes.
    pub title: String,
    pub href: String,
    /// When the first sign of the incident appeared.
    pub started: Moment,
    pub lasted: String,
    /// How long no task was accepted.
    pub without_writes: Mark,
    /// How many submissions were refused.
    pub refused: String,
    pub outcome: Mark,
    /// The address of the incident's runbook.
    pub runbook: String,
}

/// One bar of the availability strip, which stands for a period of time.
#[derive(Debug, Clone)]
pub struct DaySlot {
    /// The CSS class of the worst state in the period.
    pub class: &'static str,
    /// The height of the bar. It is 20, or less if a part of the period was not observed.
    pub height: u8,
    pub title: String,
}

/// Availability and incidents in a range of time.
#[derive(Debug, Clone, Template)]
#[template(path = "day.html")]
pub struct Day {
    /// The share of the observed time in which tasks were accepted, and the length of the observed time.
    pub available: Option<(String, String)>,
    /// What happened in the rest of the time, and how many incidents there were.
    pub facts: Vec<String>,
    /// The bars of the availability strip, the oldest first.
    pub slots: Vec<DaySlot>,
    /// The labels at the two ends of the strip.
    pub ends: (String, String),
    /// The newest incidents.
    pub rows: Vec<IncidentRow>,
    /// Whether links to the list of incidents and to the report follow the rows.
    pub has_links: bool,
}

/// A line of a timeline.
#[derive(Debug, Clone)]
pub struct TimelineRow {
    pub at: Moment,
    pub mark: Mark,
    pub text: String,
    /// Who did or reported what the line describes.
    pub by: Option<String>,
}

/// A message to a receiver of alerts, or what Alertmanager did with an alert.
#[derive(Debug, Clone)]
pub struct ToldRow {
    pub at: Moment,
    pub message: String,
    pub receiver: String,
    pub result: Mark,
    /// The hosts of the daemons that sent the message.
    pub senders: String,
}

/// Who was told about an incident.
#[derive(Debug, Clone)]
pub struct Told {
    /// Who was told, or why nobody was.
    pub answer: Mark,
    /// The messages, the oldest first.
    pub rows: Vec<ToldRow>,
    /// What the answer can't know.
    pub caveats: String,
    /// A sentence that says what set the repair off.
    pub trigger: Option<String>,
}

/// The records in which two nodes differed.
#[derive(Debug, Clone)]
pub struct DivergenceTable {
    /// How many records differed, and since which log index.
    pub summary: String,
    pub columns: [String; 4],
    /// Each row holds the record, the field, and the two nodes' values.
    pub rows: Vec<[String; 4]>,
}

/// The open incidents, and one page of the list of incidents.
#[derive(Debug, Clone, Template)]
#[template(path = "incidents_page.html")]
pub struct IncidentsPage {
    pub frame: Frame,
    /// What is wrong now.
    pub findings: Findings,
    /// One page of the list.
    pub rows: Vec<IncidentRow>,
    /// The address of the first page. `None` on the first page.
    pub first: Option<String>,
    /// The address of the next page, if there is one.
    pub next: Option<String>,
    /// Whether the list survives a restart of the monitor.
    pub is_kept: bool,
    pub recovery: Recovery,
    /// The operators' most recent actions.
    pub actions: Vec<TimelineRow>,
}

/// The details of an incident that both its own page and a report show.
#[derive(Debug, Clone)]
pub struct Story {
    pub row: IncidentRow,
    pub id: String,
    pub ended: Option<Moment>,
    /// Whether it has ended, but a relapse would still continue it.
    pub is_cooling: bool,
    /// Sentences that explain what the figures don't say.
    pub remarks: Vec<String>,
    /// The numbers of the runs that the incident delayed.
    pub runs: Vec<u64>,
    /// The records that differed.
    pub divergences: Vec<DivergenceTable>,
    pub told: Told,
    /// The events of the incident, the oldest first.
    pub timeline: Vec<TimelineRow>,
    /// Whether the middle of the timeline or of the log lines is left out.
    pub truncated: bool,
    /// Whether lines of the timeline are left out, and not only log lines.
    pub is_timeline_cut: bool,
    /// What the detector saw.
    pub evidence: Vec<String>,
}

/// The page of one incident.
#[derive(Debug, Clone, Template)]
#[template(path = "incident_page.html")]
pub struct IncidentPage {
    pub frame: Frame,
    pub story: Story,
    /// Whether this incident is why the cluster accepts no tasks now.
    pub is_outage: bool,
    /// The address of the report for the time of the incident.
    pub around: String,
    /// The address of the Grafana dashboard for the time of the incident.
    pub dashboard: Option<String>,
    /// The id of each repair's trace, with its page in a trace viewer.
    pub traces: Vec<(String, Option<String>)>,
    /// The names of the affected nodes, each with the address of its page.
    pub nodes: Vec<(String, String)>,
    /// The incident's message. It says what to do only while the incident is open.
    pub account: AccountRows,
    /// The metrics from around the time of the incident.
    pub charts: Charts,
    /// The nodes' log lines from around the time of the incident.
    pub logs: Vec<LogRow>,
}

/// The controls that lead from a report to other pages.
#[derive(Debug, Clone)]
pub struct ReportControls {
    pub picker: RangePicker,
    /// The address of the same report as a file.
    pub file: String,
    /// The address of the log lines in the report's range.
    pub logs: String,
}

/// Everything that happened in a range of time, as a page or as a file.
#[derive(Debug, Clone, Template)]
#[template(path = "report_page.html")]
pub struct ReportPage {
    pub frame: Frame,
    /// The range in words.
    pub period: String,
    /// `None` if the report is rendered as a file.
    pub controls: Option<ReportControls>,
    /// What is left out, or could not be read.
    pub notes: Vec<String>,
    pub figures: Vec<crate::components::KeyFigure>,
    /// The strip of availability, with the newest incidents.
    pub summary: Day,
    /// The other incidents, which are folded away.
    pub earlier_incidents: Vec<IncidentRow>,
    /// The incidents in detail, the oldest first, each with the HTML id of its section.
    pub stories: Vec<(String, Story)>,
    pub charts: Charts,
    pub connections: Connections,
    /// The operators' actions, the latest first, like the events and the log lines.
    pub actions: Vec<TimelineRow>,
    pub changes: Vec<TimelineRow>,
    pub events: Vec<TimelineRow>,
    pub logs: Vec<LogRow>,
    /// The cluster's current state. It is set only if the report is a file, which can't link to the pages that show it.
    pub now: Option<(Findings, Nodes)>,
}

/// The confirmation of an action, and its result.
#[derive(Debug, Clone, Template)]
#[template(path = "action_page.html")]
pub struct ActionPage {
    /// The frame's title names the action.
    pub frame: Frame,
    /// What the action does.
    pub effect: &'static str,
    /// The shell command that does the same.
    pub command: String,
    /// The node or incident that the action applies to.
    pub target: String,
    /// The page to return to.
    pub back: String,
    /// False if the action can be taken only with the shell command.
    pub can_confirm: bool,
    /// The operator's reason for the action. `None` if the action takes no reason.
    pub note: Option<String>,
    /// How long a pause of repairs lasts, where 0 means until they are resumed. `None` for other actions.
    pub minutes: Option<u16>,
    /// The name under which the action is recorded. `None` if the user has to log in.
    pub operator: Option<String>,
    /// Whether there is a session to end.
    pub is_logged_in: bool,
    /// Why the action failed.
    pub failure: Option<String>,
    /// The result, once the action has been taken.
    pub result: Option<String>,
}
