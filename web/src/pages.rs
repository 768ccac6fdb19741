//! The [`Frame`] that all pages share, the navigation, and the pages about the cluster, nodes, tasks and logs.
//!
//! A script keeps an open page up to date in two ways. The monitor pushes some parts of the page through an *event
//! stream*, and the script polls for the other parts.

use crate::charts::Charts;
use crate::components::KeyFigure;
use crate::fragments::{Findings, Links, Moment, Node, Nodes, Recovery, SummaryLine, Tone};
use crate::listings::{Logs, Task, Tasks};
use crate::runs::NewestRuns;
use crate::timeline::Leadership;
use askama::Template;

/// The section of the navigation that a page belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NavSection {
    Cluster,
    Projects,
    /// Runs and their tests.
    Runs,
    Tasks,
    /// Open and past incidents, and their repairs.
    Findings,
    Report,
    Protection,
    Nodes,
    Workers,
    Logs,
    Manual,
    /// The page belongs to no section.
    Nowhere,
}

/// An entry of the navigation.
#[derive(Debug, Clone, Copy)]
pub struct Place {
    /// The section that the entry leads to.
    pub here: NavSection,
    pub href: &'static str,
    pub name: &'static str,
    /// The keyboard shortcut: pressing `g` and then this key opens the page.
    pub key: char,
}

impl Place {
    /// Returns the entry's icon, as an SVG path in a square of 16 units.
    pub fn icon(&self) -> &'static str {
        match self.here {
            NavSection::Cluster => "M2 2h5v5H2zM9 2h5v5H9zM2 9h5v5H2zM9 9h5v5H9z",
            NavSection::Runs => "M4 2.5v11L13 8z",
            NavSection::Tasks => "M2 4l1.5 1.5L6 3M8.5 4.5H14M2 11l1.5 1.5L6 10M8.5 11.5H14",
            NavSection::Findings => "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.1",
            NavSection::Report => "M2 2v12h12M5 10l3-4 2.5 2L14 4",
            NavSection::Protection => "M8 1.5l5.5 2V8c0 3-2.5 5.3-5.5 6.5C5 13.3 2.5 11 2.5 8V3.5z",
            NavSection::Nodes => "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.8h.1M4.5 11.2h.1",
            NavSection::Workers => "M4 4h8v8H4zM6.5 2v2M9.5 2v2M6.5 12v2M9.5 12v2M2 8h2M12 8h2",
            NavSection::Logs => "M2 3h12M2 6.3h8M2 9.7h12M2 13h6",
            NavSection::Manual => "M8 4L2 2.5V12l6 1.5 6-1.5V2.5zM8 4v9.5",
            NavSection::Projects => "M2 3h4l1.5 2H14v8H2z",
            NavSection::Nowhere => "",
        }
    }
}

/// The entries of the navigation, in the order in which they are shown.
pub const PLACES: [Place; 11] = [
    Place { here: NavSection::Cluster, href: "/", name: "Overview", key: 'o' },
    Place { here: NavSection::Projects, href: "/projects", name: "Projects", key: 'f' },
    Place { here: NavSection::Runs, href: "/runs", name: "Runs", key: 'r' },
    Place { here: NavSection::Tasks, href: "/tasks", name: "Tasks", key: 't' },
    Place { here: NavSection::Findings, href: "/incidents", name: "Incidents", key: 'i' },
    Place { here: NavSection::Report, href: "/report", name: "Report", key: 'p' },
    Place { here: NavSection::Protection, href: "/protection", name: "Protection", key: 's' },
    Place { here: NavSection::Nodes, href: "/nodes", name: "Nodes", key: 'n' },
    Place { here: NavSection::Workers, href: "/workers", name: "Workers", key: 'w' },
    Place { here: NavSection::Logs, href: "/logs", name: "Logs", key: 'l' },
    Place { here: NavSection::Manual, href: "/manual", name: "Manual", key: 'm' },
];

/// The address of the overview's event stream.
pub const CLUSTER_STREAM: &str = "/api/stream";

/// What every page shows around its content: the header, the navigation, the cluster's state and the footer.
#[derive(Debug, Clone)]
pub struct Frame {
    /// The title of the document, before the program's name.
    pub title: String,
    /// The section of the navigation that is highlighted.
    pub here: NavSection,
    /// The text in the header's search box.
    pub search: String,
    /// The cluster's state in a sentence. `None` until the monitor has seen the cluster.
    pub verdict: Option<SummaryLine>,
    /// How many incidents are open, such as `(2)`; empty if none are.
    pub problems: String,
    /// The cluster's id.
    pub cluster: String,
    /// The cluster's name; empty on a page that must not reveal anything about the cluster.
    pub cluster_name: String,
    /// The name and the address of Grafana and the other tools.
    pub tools: Vec<(String, String)>,
    /// When the monitor collected the data that the page shows.
    pub at: Moment,
    /// The number of the round that the data comes from. In each round, the monitor checks every node once.
    pub round: u64,
    /// Milliseconds between rounds.
    pub interval_ms: u64,
    /// Seconds until a browser without scripts reloads the page. `None` if the page is static.
    pub refresh_seconds: Option<u64>,
    /// The address of this page's event stream.
    pub stream: String,
    /// How often the script polls for the parts that are not in the event stream, in seconds. Zero turns polling off.
    pub poll_seconds: u64,
    pub version: &'static str,
    /// The text of the style sheet, for a standalone file. `None` for a served page, which links to it.
    pub inline_style: Option<&'static str>,
}

impl Frame {
    pub fn places(&self) -> &'static [Place] {
        &PLACES
    }

    /// Returns whether the page shows the navigation. A standalone file, such as a saved report, does not. Nor does a page
    /// without a verdict, as is served before a login, or before the monitor has seen the cluster.
    pub fn has_navigation(&self) -> bool {
        self.inline_style.is_none() && self.verdict.is_some()
    }

    /// Returns whether this page is the overview, where the cluster's state is shown large. The overview is recognised by
    /// its event stream, which no other page uses.
    pub fn is_cluster_view(&self) -> bool {
        self.stream == CLUSTER_STREAM
    }

    /// Returns the file name of the page's icon, which shows the cluster's status even if only the tab is visible.
    pub fn icon(&self) -> &'static str {
        match self.verdict.as_ref().map(|verdict| verdict.mark.tone) {
            Some(Tone::Bad) => "icon-bad.svg",
            Some(Tone::Warn) => "icon-warn.svg",
            _ => "icon.svg",
        }
    }

    /// Returns the prefix of the page's title: a shape if something is wrong with the cluster, and otherwise nothing.
    pub fn sign(&self) -> String {
        match self.verdict.as_ref().map(|verdict| verdict.mark.tone) {
            Some(tone @ (Tone::Bad | Tone::Warn)) => format!("{} ", tone.shape()),
            _ => String::new(),
        }
    }

    /// Returns whether this page belongs to the section of `place`.
    pub fn is_here(&self, place: &Place) -> bool {
        self.here == place.here
    }

    /// Returns whether `place` is the entry that shows the number of open incidents.
    pub fn counts_problems(&self, place: &Place) -> bool {
        place.here == NavSection::Findings
    }
}

/// The overview, which is the monitor's first page.
#[derive(Debug, Clone, Template)]
#[template(path = "cluster_page.html")]
pub struct ClusterPage {
    pub frame: Frame,
    pub figures: Vec<KeyFigure>,
    pub runs: NewestRuns,
    pub nodes: Nodes,
    pub findings: Findings,
    pub charts: Charts,
    /// The drawing of the nodes and their links.
    pub topology: crate::topology::Topology,
    /// The recovery daemon's state, and the actions on the whole cluster.
    pub recovery: Recovery,
    pub protection: crate::protection::ProtectionLine,
    /// The last 24 hours.
    pub day: crate::incidents::Day,
}

/// Which node led when, and which nodes can reach each other.
#[derive(Debug, Clone, Template)]
#[template(path = "connections.html")]
pub struct Connections {
    pub leadership: Leadership,
    pub links: Links,
}

/// The page that compares all nodes.
#[derive(Debug, Clone, Template)]
#[template(path = "nodes_page.html")]
pub struct NodesPage {
    pub frame: Frame,
    pub nodes: Nodes,
    pub connections: Connections,
    pub charts: Charts,
}

/// The page of one node.
#[derive(Debug, Clone, Template)]
#[template(path = "node_page.html")]
pub struct NodePage {
    pub frame: Frame,
    pub node: Node,
    /// The node's metrics.
    pub charts: Charts,
}

/// One page of the list of tasks.
#[derive(Debug, Clone, Template)]
#[template(path = "tasks_page.html")]
pub struct TasksPage {
    pub frame: Frame,
    pub tasks: Tasks,
}

/// The page of one task.
#[derive(Debug, Clone, Template)]
#[template(path = "task_page.html")]
pub struct TaskPage {
    pub frame: Frame,
    pub task: Task,
}

/// The log lines of all nodes.
#[derive(Debug, Clone, Template)]
#[template(path = "logs_page.html")]
pub struct LogsPage {
    pub frame: Frame,
    pub logs: Logs,
}

/// A page that has only a message.
#[derive(Debug, Clone, Template)]
#[template(path = "message_page.html")]
pub struct MessagePage {
    pub frame: Frame,
    /// The message in a few words.
    pub heading: String,
    /// The message in a sentence or two.
    pub text: String,
}
