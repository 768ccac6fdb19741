//! PURE. What the recovery daemon's API says of the daemon and of its plans, as the monitor and the command read it.
//!
//! A field that an earlier release does not send has its default.

use crate::cluster_view::ServiceHealth;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `GET /api/health`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DaemonHealth {
    /// Why repairs are paused.
    pub brake: Option<String>,
    /// Why nothing is repaired at all.
    pub halted: Option<String>,
    /// Whether no node answers, and the daemon can't say why.
    #[serde(default)]
    pub blind: bool,
    /// Whether orders need a token.
    #[serde(default)]
    pub requires_token: bool,
    pub nodes: usize,
    pub nodes_reporting: usize,
    /// Nodes whose process the daemon can start; none before its first round.
    pub nodes_startable: Option<usize>,
    pub last_round_at: Option<Timestamp>,
    /// What clients experienced then.
    #[serde(default)]
    pub service: ServiceHealth,
    pub cluster_id: Option<String>,
    /// Configured nodes that are not members.
    #[serde(default)]
    pub non_members: Vec<String>,
    /// Voters that are not in the daemon's config.
    #[serde(default)]
    pub unwatched: Vec<String>,
    /// Receivers of alerts that it can't reach, with the reason.
    #[serde(default)]
    pub unreached: BTreeMap<String, String>,
}

/// `GET /api/plans`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Plans {
    pub plans: Vec<Plan>,
}

/// An incident, and what the daemon makes of it. Names are text, so that those of a later release can be shown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    pub id: String,
    pub kind: String,
    pub cause: Option<String>,
    pub nodes: Vec<String>,
    pub standing: String,
    /// The gate that denies its step; none while a step is under way.
    pub gate: Option<String>,
    /// Why it is in that state, with the instruction if it has one.
    pub why: String,
    pub instruction: String,
    pub next_step: Option<String>,
    pub needs_operator: bool,
    pub can_retry: bool,
    /// Whether an operator has taken it over.
    pub acknowledged: bool,
    pub evidence: Vec<String>,
    pub age_ms: u64,
}

impl Plan {
    /// Why it is in that state, without the instruction.
    pub fn reason(&self) -> &str {
        match self.why.split_once(&self.instruction).filter(|(reason, _)| !reason.is_empty()) {
            Some((reason, _)) => reason.trim_end_matches(['.', ' ']),
            None => crate::sentences::reason_in(&self.why),
        }
    }
}
