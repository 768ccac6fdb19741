//! PURE. Turns what the monitor has observed into view models for the templates of the crate `web`.
//!
//! The parts that depend only on the last round are rendered once for all viewers ([`draw`]), and are sent through the
//! event stream. The parts that depend on the URL (a list of tasks, log lines, a range of time) are rendered for each
//! request.
//!
//! A *frame* is what every page has around its content: the title, the navigation, the verdict and how the page updates.

pub mod charts;
pub mod cluster_lookup;
mod daemon;
pub mod findings;
mod format;
mod headline;
pub mod help;
pub mod incident;
pub mod incidents;
mod json_text;
mod key_figures;
mod leadership;
mod links;
mod login;
pub mod logs;
mod node;
mod node_colours;
mod output;
pub mod postmortem;
pub mod project;
pub mod projects;
pub mod protection;
pub mod report;
pub mod run;
pub mod run_time;
pub mod runs;
pub mod search;
mod table;
pub mod task_list;
pub mod tasks;
pub mod test_results;
mod time_left;
mod topology;
pub mod workers;

pub use charts::{Range, Subject};
pub use login::{login_page, refusal_page};

use crate::cluster_history::ClusterHistory;
use crate::daemon::{AuditFeed, Daemon};
use crate::history::Answer;
use crate::incidents::IncidentRecord;
use crate::incidents::availability::Availability;
use crate::self_check::OwnState;
use api::run::RunPage;
use askama::Template;
use format::moment;
use headline::verdict;
use program::percent_encode;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use triage::evidence::report::{Span, seconds_between};
use triage::verdict::{CoolingIncident, Verdict};
use triage::{ClusterView, Finding, Severity};
use web::fragments::Tone;
use web::pages::{
    CLUSTER_STREAM, ClusterPage, Connections, Frame, MessagePage, NavSection, NodePage, NodesPage,
};

/// Seconds between two polls for the parts of a page that the event stream does not carry.
const POLL_SECONDS: u64 = 2;
/// The event stream of a page that needs only the verdict and the round.
const PLAIN_STREAM: &str = "/api/stream?page=plain";
/// The event stream of the page of all nodes.
const NODES_STREAM: &str = "/api/stream?page=nodes";

/// The recorded values for a range of time, or the reason why they can't be read.
pub type HistoryAnswer = Result<Answer, String>;

/// Everything a page can show.
#[derive(Debug, Clone)]
pub struct PageModel {
    /// The name that the config gives the cluster.
    pub cluster_name: Option<String>,
    pub view: Arc<ClusterView>,
    pub findings: Vec<Finding>,
    /// The incidents that the last round shows, each with its symptoms, impact and instruction.
    pub incidents: Vec<triage::Incident>,
    /// The lasting records of the incidents of the last 24 hours, the newest first.
    pub records: Vec<Arc<IncidentRecord>>,
    /// When the cluster accepted tasks during those 24 hours.
    pub availability: Availability,
    pub cluster_history: ClusterHistory,
    /// The newest runs, from the last successful request. None if no request has succeeded yet.
    pub runs: Option<Arc<RunPage>>,
    /// What the recovery daemons said last.
    pub audit: Option<AuditFeed>,
    /// The time between two rounds.
    pub interval: Duration,
    /// The detectors' thresholds.
    pub limits: triage::detectors::Limits,
    /// The addresses of Grafana and the other tools.
    pub links: crate::config::Links,
    /// The monitor's own status.
    pub own: OwnState,
}

impl PageModel {
    /// What the recovery daemons said last, if any answers.
    pub fn daemon(&self) -> Option<&Daemon> {
        self.audit.as_ref()?.joined.as_ref()
    }

    /// The verdict, with any pause of automatic repair and the incidents that are cooling.
    pub fn verdict(&self) -> Verdict {
        let verdict = Verdict::new(&self.view, &self.incidents);
        Verdict { paused: daemon::paused_repair(self), cooling: self.cooling(None), ..verdict }
    }

    /// The cooling incidents of `only_node`, or of the whole cluster.
    fn cooling(&self, only_node: Option<&str>) -> Vec<CoolingIncident> {
        self.records
            .iter()
            .filter(|record| record.is_cooling)
            .filter(|record| only_node.is_none_or(|node| record.nodes.iter().any(|name| name == node)))
            .map(|record| CoolingIncident { id: record.id.clone(), title: record.title.clone() })
            .collect()
    }

    /// The record of an incident of this round.
    pub fn record(&self, incident: &triage::Incident) -> Option<&IncidentRecord> {
        self.records.iter().find(|record| Some(&record.id) == incident.id.as_ref()).map(Arc::as_ref)
    }
}

/// The parts of all pages, freshly rendered.
#[derive(Debug, Clone, Default)]
pub struct RenderedParts {
    /// The parts of the overview and of the page of all nodes, each as its element id and its HTML.
    pub cluster: Vec<(&'static str, String)>,
    /// The changing part of each node's page, as the node's name and the HTML.
    pub nodes: Vec<(String, String)>,
    /// The round, as JSON: `{round, at, text, problems}`.
    pub round: serde_json::Map<String, serde_json::Value>,
}

/// What the overview needs in addition to the last round.
#[derive(Debug)]
pub struct ClusterPageExtras {
    /// The recorded values for the chosen range.
    pub past: HistoryAnswer,
    /// The newest runs. None if no request for them has succeeded yet.
    pub runs: Option<Arc<RunPage>>,
}

/// The overview page.
pub fn cluster_page(model: &PageModel, range: Range, extras: &ClusterPageExtras) -> ClusterPage {
    let mut frame = frame(model, "Overview", NavSection::Cluster, CLUSTER_STREAM.into());
    frame.poll_seconds = poll_seconds(range);

    let mut figures = vec![headline::nodes_up(&model.view)];
    figures.extend(key_figures::key_figures(model, &extras.past));

    ClusterPage {
        frame,
        figures,
        runs: runs::newest(model, extras.runs.as_deref()),
        charts: charts::charts(model, Subject::Cluster, range, &extras.past),
        nodes: table::nodes(model),
        findings: findings::current(model),
        topology: topology::topology(model),
        recovery: daemon::recovery(model),
        protection: protection::line(model),
        day: incidents::day(model),
    }
}

/// The section that shows who led during `range`, and the links between the nodes.
fn connections(model: &PageModel, range: Range) -> Connections {
    let leadership = leadership::leadership(model, range.duration(), range.end(model.view.at));
    Connections { leadership, links: links::links(&model.view) }
}

/// The page of all nodes.
pub fn nodes_page(model: &PageModel, range: Range, past: &HistoryAnswer) -> NodesPage {
    let mut frame = frame(model, "Nodes", NavSection::Nodes, NODES_STREAM.into());
    frame.poll_seconds = poll_seconds(range);
    NodesPage {
        frame,
        nodes: table::nodes(model),
        connections: connections(model, range),
        charts: charts::charts(model, Subject::Nodes, range, past),
    }
}

/// The page of one node, if it is watched.
pub fn node_page(model: &PageModel, name: &str, range: Range, past: &HistoryAnswer) -> Option<NodePage> {
    let node = model.view.node(name)?;
    let stream = format!("/api/stream?node={}", percent_encode(node.name()));
    let mut frame = frame(model, node.name(), NavSection::Nodes, stream);
    frame.poll_seconds = poll_seconds(range);
    Some(NodePage {
        frame,
        node: node::page(model, node),
        charts: charts::charts(model, Subject::Node(node.name()), range, past),
    })
}

/// A page that has only a message. `model` is none until the first round has ended.
pub fn message_page(model: Option<&PageModel>, interval: Duration, heading: &str, text: &str) -> MessagePage {
    let frame = match model {
        Some(model) => frame(model, heading, NavSection::Nowhere, PLAIN_STREAM.into()),
        // Nothing is known about the cluster yet, so the frame is blank and the page only reloads itself.
        None => Frame {
            title: heading.to_owned(),
            here: NavSection::Nowhere,
            search: String::new(),
            verdict: None,
            problems: String::new(),
            cluster: String::new(),
            cluster_name: String::new(),
            tools: Vec::new(),
            at: web::fragments::Moment { iso: String::new(), text: String::new() },
            round: 0,
            interval_ms: interval.as_millis() as u64,
            refresh_seconds: Some(refresh_seconds(interval)),
            stream: String::new(),
            poll_seconds: 0,
            version: api::VERSION,
            inline_style: None,
        },
    };
    MessagePage { frame, heading: heading.to_owned(), text: text.to_owned() }
}

/// Renders the parts that the event stream carries. Of the nodes' pages, only the `watched` ones are rendered.
pub fn draw(model: &PageModel, watched: &BTreeSet<String>) -> RenderedParts {
    let view = &model.view;
    let parts: [(&'static str, askama::Result<String>); 8] = [
        ("topology", topology::topology(model).render()),
        ("repair", daemon::recovery(model).render()),
        ("protection", protection::line(model).render()),
        ("day", incidents::day(model).render()),
        ("verdict", verdict(model).render()),
        ("nodes", table::nodes(model).render()),
        ("findings", findings::current(model).render()),
        ("links", links::links(view).render()),
    ];
    let cluster = parts.into_iter().filter_map(|(id, text)| Some((id, text.ok()?))).collect();

    let nodes = view
        .nodes
        .iter()
        .filter(|node| watched.contains(node.name()))
        .filter_map(|node| Some((node.name().to_owned(), draw_node(model, node.name())?)))
        .collect();

    let at = moment(view.at, view.at);
    let problems = findings::count(model);
    let round =
        serde_json::json!({ "round": view.round, "at": at.iso, "text": at.text, "problems": problems });
    RenderedParts { cluster, nodes, round: round.as_object().cloned().unwrap_or_default() }
}

/// Renders the part of a node's page that changes from round to round.
pub fn draw_node(model: &PageModel, name: &str) -> Option<String> {
    node::page(model, model.view.node(name)?).render().ok()
}

/// The polling interval for a range. A long range changes slowly and costs more to query, so it is polled less often.
fn poll_seconds(range: Range) -> u64 {
    (range.seconds() / charts::POINTS / 2).clamp(POLL_SECONDS, 60)
}

/// How often a page reloads itself in a browser without JavaScript.
fn refresh_seconds(interval: Duration) -> u64 {
    interval.as_secs().max(2)
}

/// The frame of a page that gets its updates from the event stream at the URL `stream`, and does not poll.
fn frame(model: &PageModel, title: &str, here: NavSection, stream: String) -> Frame {
    Frame {
        title: title.to_owned(),
        here,
        search: String::new(),
        verdict: Some(verdict(model)),
        problems: findings::count(model),
        cluster: model.view.cluster_ids.join(", "),
        cluster_name: headline::cluster_name(model),
        tools: help::tools(&model.links),
        at: moment(model.view.at, model.view.at),
        round: model.view.round,
        interval_ms: model.interval.as_millis() as u64,
        refresh_seconds: Some(refresh_seconds(model.interval)),
        stream,
        poll_seconds: 0,
        version: api::VERSION,
        inline_style: None,
    }
}

/// The frame of a page that polls for updates.
fn polling_frame(model: &PageModel, title: &str, here: NavSection) -> Frame {
    let mut frame = frame(model, title, here, PLAIN_STREAM.into());
    frame.poll_seconds = POLL_SECONDS;
    frame
}

/// The frame of a page with a form, which must not reload itself.
pub fn still_frame(model: &PageModel, title: &str) -> Frame {
    Frame { refresh_seconds: None, ..frame(model, title, NavSection::Nowhere, PLAIN_STREAM.into()) }
}

/// The label and the address of a button that leads to the confirmation of an action.
fn button(label: &'static str, action: &str, target: &str, back: &str) -> web::fragments::Button {
    (label, format!("/actions/{action}{}", format::query(&[("target", target), ("back", back)])))
}

/// Turns an API name such as `task_limit` into words: `task limit`.
fn words(name: &str) -> String {
    name.replace('_', " ")
}

fn node_href(name: &str) -> String {
    format!("/nodes/{}", percent_encode(name))
}

/// How a severity looks.
fn tone(severity: Severity) -> Tone {
    match severity {
        Severity::Info => Tone::Idle,
        Severity::Warning => Tone::Warn,
        Severity::Critical => Tone::Bad,
    }
}

/// The notice that a page shows while there is no leader. It says which node the data is from and how old the data is,
/// because tasks may have continued or ended since.
fn last_known(view: &ClusterView, node: &str) -> String {
    let at = moment(view.known_at, view.at).text;
    format!("Last known state at {at} UTC, from {node}: there is no leader.")
}

/// Says for how long a node has not reported. None if it reported in this round.
fn stale(view: &ClusterView, node: &triage::NodeView) -> Option<String> {
    if node.report.is_some() {
        return None;
    }
    Some(match node.last_report_at {
        Some(at) => format!("No report for {}", Span(seconds_between(at, view.at).round())),
        None => "Has never reported".to_owned(),
    })
}

#[cfg(test)]
mod tests;
