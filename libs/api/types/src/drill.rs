//! The announcement of a drill, which `holdfast drill` sends to the nodes.
//!
//! A drill is a failure that an operator causes on purpose, or a test alert. The announcement does nothing to a node.
//! The node only shows it in its report, so that the monitor and the recovery daemons can mark their records or send
//! the test alert.

use crate::condition::line;
use crate::name::MAX_NODE_ID_BYTES;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The `kind` of a drill that sends a test alert.
pub const PAGE: &str = "page";
/// The name of the path on which a test alert goes from the nodes' metrics to Alertmanager. Every other path is named
/// after a receiver of alerts.
pub const PROMETHEUS: &str = "prometheus";

/// The announcement of a drill (`POST /api/admin/drill`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Drill {
    /// The drill's id, of up to 32 ASCII letters and digits. The node drops any other characters.
    pub id: String,
    /// The kind of failure that the drill causes, such as `deadlock`, or `page` for a test alert.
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

    /// Whether the drill accounts for a failure of this kind on these nodes.
    ///
    /// A `deadlock` drill also accounts for a crash, because the frozen process may be killed.
    pub fn explains(&self, kind: &str, nodes: &[String]) -> bool {
        let kind_matches = kind == self.kind || (self.kind == "deadlock" && kind == "process_crash");
        kind_matches && matches!(nodes, [node] if *node == self.node)
    }

    /// Returns the subject of the check in which a daemon reports how far the test alert got on `path`.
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
        } else {
            write!(f, "{} on {}", self.kind.replace('_', " "), self.node)
        }
    }
}
