//! Probes and restarts a node that runs in a pod of a StatefulSet.
//!
//! Kubernetes restarts a crashed container by itself, with a back-off that grows to five minutes. The daemon deletes
//! the pod to skip that back-off, or to end a process that is stuck.

use super::{EngineReport, Order};
use api::last_words::Exit;
use jiff::Timestamp;
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde_json::json;
use std::path::{Path, PathBuf};

/// The folder in which a pod finds its service account.
pub const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// A pod that outlives its grace period by this long is on a machine that is gone.
const OVERDUE: jiff::SignedDuration = jiff::SignedDuration::from_secs(60);

/// A node in a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pod {
    pub name: String,
    /// Its namespace; this daemon's own by default.
    pub namespace: Option<String>,
    /// The folder of this daemon's service account, with its token, CA certificate and namespace.
    pub account: PathBuf,
    /// The API, `https://host:port`.
    pub server: String,
}

#[derive(Debug, Deserialize)]
struct PodDescription {
    metadata: Metadata,
    #[serde(default)]
    status: Status,
    #[serde(default)]
    spec: Spec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    node_name: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    uid: String,
    deletion_timestamp: Option<Timestamp>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    phase: String,
    reason: String,
    container_statuses: Vec<Container>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Container {
    state: State,
    last_state: State,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct State {
    running: Option<serde_json::Value>,
    waiting: Option<Waiting>,
    terminated: Option<Terminated>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Waiting {
    reason: String,
    message: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Terminated {
    exit_code: i32,
    reason: String,
    /// The end of its log, with `terminationMessagePolicy: FallbackToLogsOnError`.
    message: String,
    started_at: Option<Timestamp>,
}

impl Pod {
    /// The URL of the API server of the Kubernetes cluster in which this daemon runs.
    pub fn server_of_this_pod() -> String {
        let variable = |name: &str, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
        let host = variable("KUBERNETES_SERVICE_HOST", "kubernetes.default.svc");
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        format!("https://{host}:{}", variable("KUBERNETES_SERVICE_PORT", "443"))
    }

    pub(super) async fn inspect(&self) -> Result<EngineReport, String> {
        match self.describe().await? {
            Some(found) => Ok(found.to_report(&self.name)),
            None => Ok(EngineReport::Pending { why: self.missing_pod_message() }),
        }
    }

    /// How the pod's container has ended.
    pub(super) async fn last_exit(&self) -> Option<Exit> {
        self.describe().await.ok()??.last_exit()
    }

    /// Deletes the pod, so that its StatefulSet makes another with the same name and data. The request names the pod's
    /// uid, so it never deletes a successor.
    ///
    /// For a plain start, the pod is deleted only if a container is waiting. Kubernetes starts a container
    /// that has just ended without help.
    pub(super) async fn order(&self, order: Order) -> Result<Option<u32>, String> {
        let found = self.describe().await?.ok_or_else(|| self.missing_pod_message())?;
        let waits = |container: &Container| container.state.waiting.is_some();
        if order == Order::Start && !found.status.container_statuses.iter().any(waits) {
            return Ok(None);
        }

        // Shorten the grace period to 10 s. That is enough for a working node to transfer leadership, and a stuck node
        // would use up all of the pod's longer period.
        let body = json!({"kind": "DeleteOptions", "apiVersion": "v1", "gracePeriodSeconds": 10,
            "preconditions": {"uid": found.metadata.uid}});
        self.send(Method::DELETE, Some(body)).await.map(|_| None)
    }

    fn missing_pod_message(&self) -> String {
        format!("kubernetes has no pod {}: its StatefulSet makes one, unless it was scaled down", self.name)
    }

    /// None if there is no such pod.
    async fn describe(&self) -> Result<Option<PodDescription>, String> {
        let response = self.send(Method::GET, None).await?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        client::body::json(response)
            .await
            .map(Some)
            .map_err(|e| format!("kubernetes: {}", program::error_chain(&e)))
    }

    async fn send(
        &self,
        method: Method,
        body: Option<serde_json::Value>,
    ) -> Result<reqwest::Response, String> {
        let proxy = client::http::proxy_note(&self.server);
        let failed = |e: &dyn std::error::Error| {
            format!("kubernetes at {}: {}{proxy}", self.server, program::error_chain(e))
        };

        // Read the token for each request, because Kubernetes renews it every hour.
        let token = read(&self.account.join("token"))?;
        let is_secure = self.server.starts_with("https://");
        let ca = is_secure.then(|| self.account.join("ca.crt"));
        let access = client::http::Access::load(None, Some(token), ca.as_deref());
        let access = access.map_err(|e| failed(&e))?;
        let http = access.builder(is_secure).map_err(|e| failed(&e))?.build().map_err(|e| failed(&e))?;

        let namespace = match &self.namespace {
            Some(name) => name.clone(),
            None => read(&self.account.join("namespace"))?,
        };
        let url = format!("{}/api/v1/namespaces/{namespace}/pods/{}", self.server, self.name);
        let mut request = access.authorize(http.request(method, url));
        if let Some(body) = body {
            request = request.json(&body);
        }

        let response = request.send().await.map_err(|e| failed(&e))?;
        match response.status() {
            status if status.is_success() || status == StatusCode::NOT_FOUND => Ok(response),
            StatusCode::CONFLICT => Err("another pod has taken its place already".into()),
            _ => Err(format!("kubernetes: {}{proxy}", client::body::refusal(response).await)),
        }
    }
}

fn read(path: &Path) -> Result<String, String> {
    let text = std::fs::read_to_string(path).map_err(|e| format!("can't read {}: {e}", path.display()))?;
    Ok(text.trim().to_owned())
}

impl Container {
    /// How the container last ended; `None` while it runs, although `last_state` may then still describe an earlier
    /// crash.
    fn end(&self) -> Option<&Terminated> {
        if self.state.running.is_some() {
            return None;
        }
        self.state.terminated.as_ref().or(self.last_state.terminated.as_ref())
    }
}

impl PodDescription {
    fn last_exit(&self) -> Option<Exit> {
        let end = self.status.container_statuses.iter().find_map(Container::end)?;
        let mut exit = Exit::of_container(end.exit_code);
        exit.out_of_memory = end.reason == "OOMKilled";
        if exit.is_own_failure() {
            exit.quote(end.message.trim_end().lines().last().unwrap_or_default());
        }
        Some(exit)
    }

    /// Translates the pod's state into a report. `name` is the pod's name.
    fn to_report(&self, name: &str) -> EngineReport {
        // The pod is being deleted, and `due` is the end of its grace period. Kubernetes removes the pod only when the
        // pod's machine confirms that it has ended, so a pod on a dead machine stays.
        if let Some(due) = self.metadata.deletion_timestamp {
            let why = if Timestamp::now().duration_since(due) < OVERDUE {
                format!("kubernetes: {name} is being deleted; its StatefulSet makes another one")
            } else {
                format!(
                    "kubernetes: {name} is stuck in Terminating, and is not replaced while its machine does not answer; bring the machine back or, once it is certainly powered off, run: kubectl delete node {}",
                    self.spec.node_name
                )
            };
            return EngineReport::Pending { why };
        }

        // All containers must be running, because a running sidecar alone says nothing about the node.
        let all = &self.status.container_statuses;
        if !all.is_empty() && all.iter().all(|container| container.state.running.is_some()) {
            return EngineReport::Running { pid: None };
        }

        let ended = all.iter().find_map(|container| {
            let last = container.end()?;
            let wait_reason = match &container.state.waiting {
                Some(waiting) => format!("; {} {}", waiting.reason, waiting.message),
                None => String::new(),
            };
            let why = format!(
                "kubernetes: {name} ended ({}, exit code {}){wait_reason}",
                last.reason, last.exit_code
            );
            Some(EngineReport::Exited { began: last.started_at, why })
        });
        let waiting = all.iter().find_map(|container| container.state.waiting.as_ref());
        let detail = waiting.map_or(&*self.status.reason, |waiting| &*waiting.reason);
        ended.unwrap_or_else(|| EngineReport::Pending {
            why: format!("kubernetes: {name} has not started: {} {detail}", self.status.phase),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_says_how_its_container_ended() {
        let exit_of = |terminated: serde_json::Value| {
            let status = json!({"containerStatuses": [{"lastState": {"terminated": terminated}}]});
            PodDescription::deserialize(json!({"metadata": {"uid": "u"}, "status": status}))
                .unwrap()
                .last_exit()
        };
        let killed =
            exit_of(json!({"exitCode": 137, "reason": "OOMKilled", "message": "listening"})).unwrap();
        assert!(killed.out_of_memory && killed.last_error.is_none(), "{killed:?}");
        let failed = exit_of(json!({"exitCode": 1, "message": "listening\nno disk\n"})).unwrap();
        assert_eq!(failed.last_error.as_deref(), Some("no disk"));
    }

    fn seen(status: serde_json::Value) -> EngineReport {
        let pod = json!({"metadata": {"uid": "u"}, "status": status});
        serde_json::from_value::<PodDescription>(pod).unwrap().to_report("coordinator-0")
    }

    #[test]
    fn only_a_container_that_ended_is_dead() {
        let one = |state| json!({"phase": "Running", "containerStatuses": [state]});
        let running = json!({"state": {"running": {"startedAt": "2026-01-01T10:00:00Z"}}});
        assert_eq!(seen(one(running)), EngineReport::Running { pid: None });
        let loops = json!({"state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": 137, "reason": "OOMKilled", "startedAt": "2026-01-01T10:00:00Z"}}});
        let EngineReport::Exited { began: Some(_), why } = seen(one(loops)) else { panic!() };
        assert!(why.contains("OOMKilled, exit code 137") && why.contains("CrashLoopBackOff"), "{why}");
        let pulls = json!({"state": {"waiting": {"reason": "ImagePullBackOff"}}});
        let waits_for = |status, reason: &str| {
            let EngineReport::Pending { why } = seen(status) else { panic!("{reason}") };
            assert!(why.contains(reason), "{why}");
        };
        waits_for(one(pulls), "ImagePullBackOff");
        waits_for(json!({"phase": "Pending"}), "Pending");
        let deleted = json!({"metadata": {"uid": "u", "deletionTimestamp": "2026-01-01T10:00:00Z"}});
        let deleted = serde_json::from_value::<PodDescription>(deleted).unwrap().to_report("x");
        assert!(matches!(deleted, EngineReport::Pending { .. }), "another one follows");
    }

    #[test]
    fn a_pod_on_a_dead_machine_says_what_to_do() {
        for (due, said) in
            [(Timestamp::now(), "makes another one"), (Timestamp::now() - OVERDUE, "kubectl delete node m-2")]
        {
            let pod =
                json!({"metadata": {"uid": "u", "deletionTimestamp": due}, "spec": {"nodeName": "m-2"}});
            assert!(
                matches!(PodDescription::deserialize(pod).unwrap().to_report("p"), EngineReport::Pending { why } if why.ends_with(said))
            );
        }
    }
}
