//! What people have been told about an incident. Recovery daemons share this through their check-ins.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The most pages in one check-in, and the most escalations of one page.
pub const MAX_PAGES: usize = 64;

/// One reason to notify people of an incident: it needs them, has become critical, or has reached another node.
///
/// The fields are the labels of an alert. They stay as they are until the incident's all-clear.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Escalation {
    /// The incident's kind at that time.
    pub kind: String,
    /// The nodes that it concerned. Empty if it concerned the whole cluster.
    #[serde(deserialize_with = "crate::bounded::list::<MAX_PAGES, _, _>")]
    pub nodes: Vec<String>,
    /// Whether it was critical. Otherwise it was a warning.
    pub is_critical: bool,
}

/// An alert that a webhook has accepted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SentPage {
    /// The alert's `id` in the webhook's messages.
    pub id: String,
    /// When its first message was due, in Unix milliseconds. This tells apart two pages with the same `id`.
    pub opened_ms: u64,
    /// The incident's id.
    pub incident: String,
    /// The id of the daemon that answers for the page.
    pub sender: String,
    /// What the webhook has been told.
    #[serde(deserialize_with = "crate::bounded::list::<MAX_PAGES, _, _>")]
    pub escalations: Vec<Escalation>,
    /// The cause that its last message named.
    pub cause: String,
    /// When its all-clear was sent, in Unix milliseconds. Absent while the page is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolved_ms: Option<u64>,
}

impl SentPage {
    /// Whether the webhook has accepted its all-clear.
    pub fn is_resolved(&self) -> bool {
        self.resolved_ms.is_some()
    }
}
