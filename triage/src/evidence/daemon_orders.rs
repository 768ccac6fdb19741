//! PURE. The orders that a recovery daemon takes, and its answers to them. The daemon, the monitor and the commands all
//! use these types.
//!
//! An order pauses or resumes repairs, takes an incident over from the daemons, or retries a repair. The API calls a
//! pause the *brake*.

use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use utoipa::ToSchema;

/// The body of `POST /api/brake`.
// Daemons refuse fields that they don't know, so fields that are not set are left out of the JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PauseRequest {
    /// True pauses repairs, and false resumes them.
    pub on: bool,
    /// The reason, for the audit and for other operators.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The node that the order is for. If absent, the order is for all nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// How long the pause lasts. If absent, it lasts until repairs are resumed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u32>, minimum = 1)]
    pub for_seconds: Option<NonZeroU32>,
}

impl PauseRequest {
    /// Pauses the repair of one node or of all. An empty reason is left out.
    pub fn pause(node: Option<String>, why: &str, for_seconds: Option<NonZeroU32>) -> PauseRequest {
        let why = (!why.is_empty()).then(|| why.to_owned());
        PauseRequest { on: true, why, node, for_seconds }
    }

    /// Resumes the repair of one node, or of all nodes if `node` is `None`.
    pub fn resume(node: Option<String>) -> PauseRequest {
        PauseRequest { node, ..PauseRequest::default() }
    }
}

/// `GET /api/brake`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct PauseState {
    /// Whether the repair of all nodes is paused.
    pub on: bool,
    /// The reason for the pause.
    pub why: Option<String>,
}

impl PauseState {
    /// Creates the state from the reason for the pause. `None` means that repairs are not paused.
    pub fn new(why: Option<String>) -> PauseState {
        PauseState { on: why.is_some(), why }
    }
}

/// What became of a pause, a resume, a take-over or a retry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct OrderAnswer {
    /// After a pause or a resume: whether repairs are paused now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on: Option<bool>,
    /// The node that a pause or a resume was for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The id that a take-over or a retry named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// `acknowledged` or `retried`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// Whether a node keeps the order for the other daemons. If the order concerns only this daemon, this field,
    /// `reached` and `unreached` are absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relayed: Option<bool>,
    /// The other daemons that have confirmed the order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reached: Option<Vec<String>>,
    /// The other daemons that have not confirmed the order, and may still act as before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreached: Option<Vec<String>>,
    /// What else the operator should know.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notes: Option<Vec<String>>,
}

impl OrderAnswer {
    /// Parses a daemon's answer. A node's answer has none of these fields, and gives an empty result.
    pub fn read(answer: &serde_json::Value) -> OrderAnswer {
        OrderAnswer::deserialize(answer).unwrap_or_default()
    }

    /// The daemons that have not confirmed the order.
    pub fn unreached(&self) -> &[String] {
        self.unreached.as_deref().unwrap_or_default()
    }
}
