//! The announcement of a drill, which `holdfast drill` sends to the nodes.
//!
//! A drill is a failure that an operator causes on purpose, or a test alert. The announcement does nothing to a node.
//! The node only shows it in its report, so that the monitor and the recovery daemons can mark their records, send
//! the test alert, or wait for Alertmanager.

use crate::condition::line;
use crate::name::MAX_NODE_ID_BYTES;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The `kind` of a drill that sends a test alert.
pub const PAGE: &str = "page";
/// The name of the path on which a test alert goes from the nodes' metrics to Alertmanager. Every other path is named
/// after a receiver of alerts.
pub const PROMETHEUS: &str = "prometheus";
/// The `kind` of a drill that freezes a node, whose daemon then waits for Alertmanager's alert before it repairs it.
pub const ALERTMANAGER: &str = "alertmanager";
/// The longest that a daemon waits for that alert. It is shorter than the watchdog of the packaged unit, and than the
/// time after which the alert rules tell a person of a silent node.
pub const MAX_DELAY: Duration = Duration::from_secs(40);

/// One link of the path that an [`ALERTMANAGER`] drill tests. A daemon reports a check for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Link {
    /// The daemon holds its repair back.
    Delay,
    /// Prometheus sends Alertmanager an alert about the node.
    Prometheus,
    /// Alertmanager routes the alert to the daemons.
    Alertmanager,
    /// The daemon accepts the alert.
    Webhook,
    /// The daemon repairs the node, and verifies the repair.
    Repair,
}

impl Link {
    /// Every link, in the order of the path.
    pub const ALL: [Link; 5] =
        [Link::Delay, Link::Prometheus, Link::Alertmanager, Link::Webhook, Link::Repair];

    /// The name in a check's subject; see [`Drill::subject`].
    pub const fn as_str(self) -> &'static str {
        match self {
            Link::Delay => "delay",
            Link::Prometheus => "prometheus",
            Link::Alertmanager => "alertmanager",
            Link::Webhook => "webhook",
            Link::Repair => "repair",
        }
    }
}

/// The announcement of a drill (`POST /api/admin/drill`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Drill {
    /// The drill's id, of up to 32 ASCII letters and digits. The node drops any other characters.
    pub id: String,
    /// The kind of failure that the drill causes, such as `deadlock`, or else `page` or `alertmanager`.
    pub kind: String,
    /// The id of the node on which the drill causes the failure.
    #[serde(default)]
    pub node: String,
    /// The name that the operator has given for themselves.
    #[serde(default)]
    pub by: String,
    /// True withdraws the announcement.
    #[serde(default)]
    pub is_over: bool,
}

impl Drill {
    /// Whether the drill sends a test alert.
    pub fn is_page(&self) -> bool {
        self.kind == PAGE
    }

    /// Whether the drill tests the recovery through Alertmanager.
    pub fn tests_alertmanager(&self) -> bool {
        self.kind == ALERTMANAGER
    }

    /// Whether the drill accounts for a failure of this kind on these nodes.
    ///
    /// A drill that freezes a node also accounts for a crash, because the frozen process may be killed.
    pub fn explains(&self, kind: &str, nodes: &[String]) -> bool {
        let freezes = self.kind == "deadlock" || self.tests_alertmanager();
        let kind_matches = kind == self.kind || (freezes && matches!(kind, "deadlock" | "process_crash"));
        kind_matches && matches!(nodes, [node] if *node == self.node)
    }

    /// Returns the subject of the check in which a daemon reports how far the drill's alert got on `path`.
    pub fn subject(&self, path: &str) -> String {
        format!("{}/{path}", self.id)
    }

    /// Cuts every text to one line of bounded size.
    pub fn bound(&mut self) {
        self.id = self.id.chars().filter(char::is_ascii_alphanumeric).take(32).collect();
        for text in [&mut self.kind, &mut self.node, &mut self.by] {
            *text = line(text, MAX_NODE_ID_BYTES);
        }
    }
}

impl fmt::Display for Drill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "drill {} by {}: ", self.id, self.by)?;
        if self.is_page() {
            f.write_str("a test alert")
        } else if self.tests_alertmanager() {
            write!(f, "recovery of {} through Alertmanager", self.node)
        } else {
            write!(f, "{} on {}", self.kind.replace('_', " "), self.node)
        }
    }
}
