//! One question to one node's repair calls.
//!
//! A repair call is about the node that is asked. So nothing is sent again, to another node, or to a leader that
//! an answer names, as [`client::Client`] does with requests of users.

use crate::decide::step::{Action, Step};
use crate::error::RecoveryError;
use api::admin::AdminCall;
use api::service::{Contain, StrayCall};
use api::{ErrorCode, Problem};
use client::http::{Access, scheme};
use monitor_observe::ClusterView;
use program::error_chain;
use serde_json::{Value, json};
use std::time::Duration;

/// How long a node may take: it answers after 300 s at the latest.
const ANSWER_LIMIT: Duration = Duration::from_secs(310);
/// How long a call may take that moves no data.
const QUICK_LIMIT: Duration = Duration::from_secs(10);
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
        let http = http.connect_timeout(Duration::from_secs(2)).build();
        Ok(AdminCalls { http: http.map_err(|e| setup(error_chain(&e)))?, access, secure })
    }

    /// Has the step's nodes, or the leader, take the step; returns the answers.
    pub async fn call(
        &self,
        step: &Step,
        by: &Authority,
        cluster: &ClusterView,
    ) -> Result<String, RecoveryError> {
        let failed = |why: &str| RecoveryError::StepFailed { step: step.to_string(), why: why.to_owned() };
        let path = path(step.action).ok_or_else(|| failed("a node has no call for that"))?;
        let address_of = |node: &str| {
            cluster
                .node(node)
                .map(|node| node.address.as_str())
                .ok_or_else(|| failed("the node is not in this daemon's config"))
        };
        let leader = || {
            cluster
                .acting_leader()
                .map(|(node, _)| node.address.as_str())
                .ok_or_else(|| failed("there is no leader"))
        };
        if step.action.is_containment() {
            let mut answers = Vec::new();
            for node in step.nodes() {
                let present = cluster.service_of(node).and_then(|service| service.containment);
                // A node that is cut off would wait for the leader to confirm an epoch.
                let order = Contain {
                    call: AdminCall { epoch: None, ..call(step, by) },
                    containment: step.containment(present),
                };
                answers.push(self.post(address_of(node)?, path, &json!(order), step).await);
            }
            let unanswered = answers
                .into_iter()
                .collect::<Result<Vec<_>, _>>()?
                .into_iter()
                .find(|text| text.starts_with("no answer"));
            return Ok(unanswered.unwrap_or_else(|| format!("done: {step}")));
        }
        let own = address_of(&step.node)?;
        let (fence, address, body) = match step.action {
            Action::Rejoin => (own, own, json!({"node_id": step.node})),
            Action::TransferLeadership => (leader()?, leader()?, json!({"to": step.node})),
            Action::ReplaceMember => {
                let spare = address_of(step.others.first().map_or("", String::as_str))?;
                (leader()?, leader()?, json!({"address": spare, "replaces": step.node}))
            }
            Action::FenceWrites | Action::SetAside => (
                leader()?,
                own,
                json!(stray_call(step, by, cluster).ok_or_else(|| failed("a cluster id is not known"))?),
            ),
            _ => return self.post(own, path, &json!(call(step, by)), step).await,
        };
        // These calls take no epoch. So the fence is asked by one that does, and that cancels nothing.
        let probe = json!(AdminCall { id: Some("none".into()), ..call(step, by) });
        match self.post(fence, "/api/admin/cancel_operations", &probe, step).await {
            Err(e @ RecoveryError::LeaseLost { .. }) => Err(e),
            _ => self.post(address, path, &body, step).await,
        }
    }

    async fn post(
        &self,
        address: &str,
        path: &str,
        body: &Value,
        step: &Step,
    ) -> Result<String, RecoveryError> {
        let failed = |why: String| RecoveryError::StepFailed { step: step.to_string(), why };
        let limit = if step.action.ends_with_its_answer() { QUICK_LIMIT } else { ANSWER_LIMIT };
        let url = format!("{}://{address}{path}", scheme(self.secure));
        let sent = self.access.authorize(self.http.post(url)).timeout(limit).json(body).send().await;
        let answer = match sent {
            Ok(answer) => answer,
            Err(e) if e.is_connect() => return Err(failed(error_chain(&e.without_url()))),
            // It may have been done; the next looks show it.
            Err(e) => return Ok(format!("no answer: {}", error_chain(&e.without_url()))),
        };
        let done = answer.status().is_success();
        let text = String::from_utf8_lossy(&client::body::excerpt(answer).await).into_owned();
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
        Action::Contain | Action::StretchTimers | Action::Release => "/api/admin/contain",
        Action::TransferLeadership => "/api/cluster/transfer",
        Action::ReplaceMember => "/api/cluster/members",
        Action::FenceWrites => "/api/admin/fence_writes",
        Action::SetAside => "/api/admin/set_aside",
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

fn stray_call(step: &Step, by: &Authority, cluster: &ClusterView) -> Option<StrayCall> {
    let home = cluster.reporting().filter(|(_, report)| report.status.cluster_id == by.cluster_id);
    Some(StrayCall {
        cluster_id: cluster.report_of(&step.node)?.status.cluster_id.clone()?,
        home_cluster_id: by.cluster_id.clone()?,
        peers: home.map(|(node, _)| node.address.clone()).collect(),
        by_hand: false,
    })
}
