//! The calls to the nodes' admin API that carry out repair steps.
//!
//! A repair call acts on the node that receives it. So, unlike [`client::Client`], this module never retries a call,
//! tries another node, or follows a redirect to the leader.
//!
//! The *epoch* is the number of the daemon's repair lease. It grows with each new holder, so a node can refuse a call
//! from a daemon that has lost the lease.

use crate::decide::step::{Action, Step};
use crate::error::RecoveryError;
use api::admin::AdminCall;
use api::service::{Contain, StrayCall};
use api::{ErrorCode, Problem};
use client::http::{Access, scheme};
use program::error_chain;
use serde_json::{Value, json};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use triage::ClusterView;
use triage::evidence::released;

/// How long the daemon waits for an answer. A node answers after 300 s at the latest.
const ANSWER_LIMIT: Duration = Duration::from_secs(310);
/// How long the daemon waits for the answer to a call that moves no data.
const QUICK_LIMIT: Duration = Duration::from_secs(10);
/// How many characters of an answer the audit log keeps.
const ANSWER_CHARS: usize = 400;

/// Asks nodes to repair themselves.
#[derive(Debug, Clone)]
pub struct AdminCalls {
    http: reqwest::Client,
    access: Access,
    /// Whether the nodes are called over TLS.
    secure: bool,
}

/// On what authority a step is carried out. The calls carry the epoch and the cluster's id, so that a node can refuse a
/// call that comes too late or is meant for another cluster.
#[derive(Debug, Clone, Default)]
pub struct Authority {
    /// Epoch of the lease `recovery`.
    pub epoch: Option<u64>,
    /// The cluster that is meant.
    pub cluster_id: Option<String>,
    /// The reason for the step.
    pub why: String,
    /// Cancelled when an operator pauses repairs or takes the incident over after the step began.
    pub called_off: CancellationToken,
}

impl AdminCalls {
    /// Creates a client that uses the token and CA in `access`.
    pub fn new(access: Access, secure: bool) -> Result<Self, RecoveryError> {
        let setup = |why| RecoveryError::Setup { what: "client of the nodes", why };
        let http = access.builder(secure).map_err(|e| setup(e.to_string()))?;
        let http = http.no_proxy().redirect(reqwest::redirect::Policy::none());
        let http = http.connect_timeout(Duration::from_secs(2)).build();
        Ok(AdminCalls { http: http.map_err(|e| setup(error_chain(&e)))?, access, secure })
    }

    /// Sends the step's call to its nodes or to the leader, and returns the answer as text.
    pub async fn carry_out(
        &self,
        step: &Step,
        authority: &Authority,
        cluster: &ClusterView,
    ) -> Result<String, RecoveryError> {
        let path =
            endpoint_of(step.action).ok_or_else(|| step_failed(step, "a node has no call for that"))?;
        if step.action.is_containment() {
            return self.contain(path, step, authority, cluster).await;
        }

        let node_address = address_of(&step.node, step, cluster)?;
        match step.action {
            Action::Rejoin => {
                self.post(node_address, &with_epoch(path, authority), &json!({"node_id": step.node}), step)
                    .await
            }
            Action::TransferLeadership => self.transfer_leadership(path, step, authority, cluster).await,
            Action::ReplaceMember => self.replace_member(path, step, authority, cluster).await,
            Action::FenceWrites | Action::SetAside => {
                let order = separate_cluster_call(step, authority, cluster)
                    .ok_or_else(|| step_failed(step, "a cluster id is not known"))?;
                // A node of a separate cluster knows only the epochs that it has been sent, so the real leader
                // confirms the epoch first.
                self.confirm_epoch(leader_address(step, cluster)?, step, authority).await?;
                self.post(node_address, &with_epoch(path, authority), &json!(order), step).await
            }
            _ => self.post(node_address, path, &json!(admin_call(step, authority)), step).await,
        }
    }

    /// Sends a containment order to each of the step's nodes.
    async fn contain(
        &self,
        path: &str,
        step: &Step,
        authority: &Authority,
        cluster: &ClusterView,
    ) -> Result<String, RecoveryError> {
        let mut answers = Vec::new();
        for node in step.nodes() {
            let current = cluster.service_of(node).and_then(|service| service.containment);
            // Send no epoch: a node that can't reach the leader would wait for the leader to confirm it.
            let order = Contain {
                call: AdminCall { epoch: None, ..admin_call(step, authority) },
                containment: step.containment(current),
            };
            answers.push(self.send(address_of(node, step, cluster)?, path, &json!(order), step).await);
        }

        // The answers are judged only now, so that one node's refusal does not keep the order from the others.
        combine_answers(answers, step)
    }

    /// Asks the leader to hand leadership to the step's node.
    async fn transfer_leadership(
        &self,
        path: &str,
        step: &Step,
        authority: &Authority,
        cluster: &ClusterView,
    ) -> Result<String, RecoveryError> {
        // Fall back to a leader that gives no report, because it may still accept a small request.
        let leader = cluster.acting_leader().map(|(node, _)| node.name()).or(cluster.leader.as_deref());
        let leader = leader.ok_or_else(|| step_failed(step, "there is no leader"))?;
        let encoded_leader = program::percent_encode(leader);
        let term = cluster.report_of(leader).map_or(cluster.highest_term, |report| report.status.term);

        let path_with_epoch = with_epoch(path, authority);
        let separator = if path_with_epoch.contains('?') { '&' } else { '?' };
        let full_path = format!("{path_with_epoch}{separator}leader={encoded_leader}&term={term}");
        self.post(address_of(leader, step, cluster)?, &full_path, &json!({"to": step.node}), step).await
    }

    /// Asks the leader to replace the step's node with a spare.
    async fn replace_member(
        &self,
        path: &str,
        step: &Step,
        authority: &Authority,
        cluster: &ClusterView,
    ) -> Result<String, RecoveryError> {
        let leader = leader_address(step, cluster)?;
        let spare = step.others.first().map_or("", String::as_str);
        let order = json!({"call": admin_call(step, authority), "voter": step.node, "spare": spare});
        match self.send(leader, path, &order, step).await? {
            // A leader of an earlier release lacks this endpoint, so use the call that an operator would use.
            // That call carries no epoch, so the epoch is confirmed first.
            Answer::Refused(ErrorCode::UnknownEndpoint, _) => {
                let order = json!({"address": address_of(spare, step, cluster)?, "replaces": step.node});
                self.confirm_epoch(leader, step, authority).await?;
                self.post(leader, "/api/cluster/members", &order, step).await
            }
            answer => answer.into_result(step),
        }
    }

    /// Asks the leader to confirm that no newer epoch exists, by cancelling an operation that does not exist. Fails if
    /// the leader does not answer.
    async fn confirm_epoch(
        &self,
        leader: &str,
        step: &Step,
        authority: &Authority,
    ) -> Result<(), RecoveryError> {
        let probe = json!(AdminCall { id: Some("none".into()), ..admin_call(step, authority) });
        let why = match self.send(leader, "/api/admin/cancel_operations", &probe, step).await {
            Ok(Answer::Done(_) | Answer::Refused(ErrorCode::InvalidState, _)) => return Ok(()),
            Ok(Answer::Refused(_, why) | Answer::Running(why) | Answer::Silent(why)) => why,
            Err(error) => error.to_string(),
        };
        let why = format!("the leader did not confirm the lease: {why}");
        Err(RecoveryError::CalledOff { step: step.to_string(), why })
    }

    /// Sends a call, and converts the answer into the step's result.
    async fn post(
        &self,
        address: &str,
        path: &str,
        body: &Value,
        step: &Step,
    ) -> Result<String, RecoveryError> {
        self.send(address, path, body, step).await?.into_result(step)
    }

    /// Sends a call once. Fails only if the node can't be connected to, or its error can't be parsed.
    async fn send(
        &self,
        address: &str,
        path: &str,
        body: &Value,
        step: &Step,
    ) -> Result<Answer, RecoveryError> {
        let failed = |why: String| RecoveryError::StepFailed { step: step.to_string(), why };
        let limit = if step.action.ends_with_its_answer() { QUICK_LIMIT } else { ANSWER_LIMIT };
        let url = format!("{}://{address}{path}", scheme(self.secure));
        let sent = client::order::send(self.access.authorize(self.http.post(url)).json(body), limit).await;
        let response = match sent {
            Ok(response) => response,
            Err(e) if e.is_connect() => return Err(failed(error_chain(&e.without_url()))),
            Err(e) => return Ok(Answer::Silent(error_chain(&e.without_url()))),
        };

        let is_success = response.status().is_success();
        let is_still_running = response.headers().contains_key(api::STILL_RUNNING);
        let text = String::from_utf8_lossy(&client::body::excerpt(response).await).into_owned();
        let excerpt = text.chars().take(ANSWER_CHARS).collect();
        if is_success {
            return Ok(Answer::Done(excerpt));
        }

        match serde_json::from_str::<Problem>(&text) {
            // Earlier releases say only in the text that the work continues. Later rounds show its outcome.
            Ok(problem) if is_still_running || released::still_running(&problem.detail).is_some() => {
                Ok(Answer::Running(problem.detail))
            }
            Ok(problem) => Ok(Answer::Refused(problem.code, problem.detail)),
            Err(_) => Err(failed(excerpt)),
        }
    }
}

/// What became of a call that was sent.
enum Answer {
    Done(String),
    /// The work has outlasted the call, and continues.
    Running(String),
    Refused(ErrorCode, String),
    /// No answer came. Later rounds show whether the call was carried out.
    Silent(String),
}

impl Answer {
    /// Converts the answer into the step's result. Only a refusal is an error.
    fn into_result(self, step: &Step) -> Result<String, RecoveryError> {
        match self {
            Answer::Done(text) | Answer::Running(text) => Ok(text),
            Answer::Silent(why) => Ok(format!("no answer: {why}")),
            Answer::Refused(ErrorCode::StaleEpoch, why) => Err(RecoveryError::LeaseLost { why }),
            Answer::Refused(_, why) => Err(RecoveryError::StepFailed { step: step.to_string(), why }),
        }
    }
}

/// Combines several nodes' answers into the step's result: the first error, or else the first missing answer, or else
/// success.
fn combine_answers(
    answers: Vec<Result<Answer, RecoveryError>>,
    step: &Step,
) -> Result<String, RecoveryError> {
    let mut first_unanswered = None;
    for sent in answers {
        // This fails if the call could not be delivered, or its answer could not be understood.
        let answer = sent?;
        let is_silent = matches!(answer, Answer::Silent(_));
        // This fails if the node refused the call.
        let text = answer.into_result(step)?;
        if is_silent && first_unanswered.is_none() {
            first_unanswered = Some(text);
        }
    }
    Ok(first_unanswered.unwrap_or_else(|| format!("done: {step}")))
}

fn step_failed(step: &Step, why: &str) -> RecoveryError {
    RecoveryError::StepFailed { step: step.to_string(), why: why.to_owned() }
}

/// The address of a node. Fails the step if the node is unknown, or if something else answers at its address.
fn address_of<'a>(node: &str, step: &Step, cluster: &'a ClusterView) -> Result<&'a str, RecoveryError> {
    cluster
        .node(node)
        .filter(|node| !matches!(node.failure, Some(triage::ScrapeFailure::Stranger { .. })))
        .map(|node| node.address.as_str())
        .ok_or_else(|| step_failed(step, "the node's address is not known"))
}

/// The address of the acting leader. Fails the step if there is none.
fn leader_address<'a>(step: &Step, cluster: &'a ClusterView) -> Result<&'a str, RecoveryError> {
    let (leader, _) = cluster.acting_leader().ok_or_else(|| step_failed(step, "there is no leader"))?;
    Ok(leader.address.as_str())
}

/// The path with the epoch in its query, for a call whose body has no field for it.
fn with_epoch(path: &str, authority: &Authority) -> String {
    match (authority.epoch, authority.cluster_id.as_deref().map(program::percent_encode)) {
        (Some(epoch), Some(cluster)) => format!("{path}?epoch={epoch}&cluster_id={cluster}"),
        (Some(epoch), None) => format!("{path}?epoch={epoch}"),
        (None, _) => path.to_owned(),
    }
}

/// The path of the call that carries out the action. `None` if the daemon carries it out without such a call.
const fn endpoint_of(action: Action) -> Option<&'static str> {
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
        Action::ReplaceMember => "/api/admin/replace_member",
        Action::FenceWrites => "/api/admin/fence_writes",
        Action::SetAside => "/api/admin/set_aside",
        Action::StartProcess | Action::RestartProcess | Action::Backup => return None,
    })
}

/// The fields that most admin calls have in their body.
fn admin_call(step: &Step, authority: &Authority) -> AdminCall {
    AdminCall {
        epoch: authority.epoch,
        cluster_id: authority.cluster_id.clone(),
        by_hand: false,
        why: Some(authority.why.clone()),
        id: step.operation.clone(),
    }
}

/// The request for a node that has founded a separate cluster by mistake. Its *home* is the cluster that it should be
/// in. `None` if either cluster's id is unknown.
fn separate_cluster_call(step: &Step, authority: &Authority, cluster: &ClusterView) -> Option<StrayCall> {
    let home = cluster.reporting().filter(|(_, report)| report.status.cluster_id == authority.cluster_id);
    Some(StrayCall {
        cluster_id: cluster.report_of(&step.node)?.status.cluster_id.clone()?,
        home_cluster_id: authority.cluster_id.clone()?,
        peers: home.map(|(node, _)| node.address.clone()).collect(),
        by_hand: false,
    })
}
