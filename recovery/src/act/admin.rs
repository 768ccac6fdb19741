//! One question to one node's repair calls.
//!
//! A repair call is about the node that is asked. So nothing is sent again, to another node, or to a leader that
//! an answer names, as [`client::Client`] does with requests of users.

use crate::decide::plan::{Action, Step};
use crate::error::RecoveryError;
use api::admin::AdminCall;
use api::{ErrorCode, Problem};
use client::http::{Access, scheme};
use program::error_chain;
use serde_json::{Value, json};
use std::time::Duration;

/// How long a node may take: it answers after 300 s at the latest.
const ANSWER_LIMIT: Duration = Duration::from_secs(310);
/// How much of an answer the audit keeps, characters.
const ANSWER_CHARS: usize = 400;

/// OperatorRequest nodes to repair themselves.
#[derive(Debug, Clone)]
pub struct AdminCalls {
    http: reqwest::Client,
    access: Access,
    secure: bool,
}

/// What goes with every call, so that a node can refuse what comes too late or to the wrong cluster.
#[derive(Debug, Clone, Default)]
pub struct Authority {
    /// Epoch of the lease `recovery`.
    pub epoch: Option<u64>,
    /// The cluster that is meant.
    pub cluster_id: Option<String>,
    /// Why it is done.
    pub why: String,
}

impl AdminCalls {
    /// Calls that show and trust what `access` says.
    pub fn new(access: Access, secure: bool) -> Result<Self, RecoveryError> {
        let setup = |why| RecoveryError::Setup { what: "client of the nodes", why };
        let http = access.builder(secure).map_err(|e| setup(e.to_string()))?;
        let http = http.no_proxy().redirect(reqwest::redirect::Policy::none());
        let http = http.connect_timeout(Duration::from_secs(2)).timeout(ANSWER_LIMIT).build();
        Ok(AdminCalls { http: http.map_err(|e| setup(error_chain(&e)))?, access, secure })
    }

    /// Has the node at `address` take the step; what comes back is its answer.
    pub async fn call(&self, address: &str, step: &Step, by: &Authority) -> Result<String, RecoveryError> {
        let failed = |why: String| RecoveryError::StepFailed { step: step.to_string(), why };
        let path = path(step.action).ok_or_else(|| failed("a node has no call for that".into()))?;
        let mut body = serde_json::to_value(call(step, by)).unwrap_or_default();
        if step.action == Action::Rejoin {
            // This call takes no epoch. So the node's fence is asked by one that does, and cancels nothing.
            let asked = AdminCall { id: Some("none".into()), ..call(step, by) };
            let asked = serde_json::to_value(asked).unwrap_or_default();
            match self.post(address, "/api/admin/cancel_operations", &asked, &failed).await {
                Err(e @ RecoveryError::LeaseLost { .. }) => return Err(e),
                // It has no such operation.
                _ => body = json!({"node_id": step.node}),
            }
        }
        self.post(address, path, &body, &failed).await
    }

    async fn post(
        &self,
        address: &str,
        path: &str,
        body: &Value,
        failed: &(dyn Fn(String) -> RecoveryError + Sync),
    ) -> Result<String, RecoveryError> {
        let url = format!("{}://{address}{path}", scheme(self.secure));
        let sent = self.access.authorize(self.http.post(url)).json(body).send().await;
        let answer = match sent {
            Ok(answer) => answer,
            Err(e) if e.is_connect() => return Err(failed(error_chain(&e.without_url()))),
            // It may have been done; the next looks show it.
            Err(e) => return Ok(format!("no answer: {}", error_chain(&e.without_url()))),
        };
        let done = answer.status().is_success();
        let text = answer.text().await.unwrap_or_default();
        if done {
            return Ok(text.chars().take(ANSWER_CHARS).collect());
        }
        match serde_json::from_str::<Problem>(&text) {
            Ok(problem) if problem.code == ErrorCode::StaleEpoch => {
                Err(RecoveryError::LeaseLost { why: problem.detail })
            }
            Ok(problem) => Err(failed(problem.detail)),
            Err(_) => Err(failed(text.chars().take(ANSWER_CHARS).collect())),
        }
    }
}

const fn path(action: Action) -> Option<&'static str> {
    Some(match action {
        Action::CancelOperation => "/api/admin/cancel_operations",
        Action::CleanUpResources => "/api/admin/cleanup_resources",
        Action::Snapshot => "/api/admin/snapshot",
        Action::StepDown => "/api/admin/step_down",
        Action::RebuildDatabase => "/api/admin/rebuild_db",
        Action::ForceSync => "/api/admin/force_sync",
        Action::Rejoin => "/api/admin/rejoin",
        Action::StartProcess | Action::RestartProcess | Action::Backup => return None,
    })
}

fn call(step: &Step, by: &Authority) -> AdminCall {
    AdminCall {
        epoch: by.epoch,
        cluster_id: by.cluster_id.clone(),
        by_hand: false,
        why: Some(by.why.clone()),
        id: step.operation.clone(),
    }
}
