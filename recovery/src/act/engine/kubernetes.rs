//! Probes and restarts a node that runs in a pod of a StatefulSet.
//!
//! Kubernetes restarts a crashed container by itself, with a back-off that grows to five minutes. The daemon deletes
//! the pod to skip that back-off, or to end a process that is stuck. In any other state the pod is left to Kubernetes,
//! because a new pod would fare no better.

use super::{EngineReport, Order};
use crate::observe::pods::facts::{self, Objects};
use crate::observe::pods::objects::{ContainerStatus, PodObject};
use api::last_words::Exit;
use api::pod::PodState;
use jiff::Timestamp;
use kubernetes::Api;
use serde_json::json;

/// A node in a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pod {
    pub name: String,
    /// The API server, and the pod's namespace.
    pub api: Api,
}

impl Pod {
    /// Reads the pod. Returns `None` if there is no such pod.
    pub(crate) async fn read(&self) -> Result<Option<PodObject>, kubernetes::Error> {
        self.api.get(&self.path()?).await
    }

    /// Reads the pod, and fails if there is none.
    pub(crate) async fn find(&self) -> Result<PodObject, String> {
        let found = self.read().await.map_err(|error| error.to_string())?;
        found.ok_or_else(|| format!("kubernetes has no pod {}", self.name))
    }

    pub(super) async fn inspect(&self) -> Result<EngineReport, String> {
        let found = self.read().await.map_err(|error| error.to_string())?;
        Ok(self.report(found.as_ref()))
    }

    /// How the pod's container has ended.
    pub(super) async fn last_exit(&self) -> Option<Exit> {
        let found = self.read().await.ok()??;
        Some(self.facts(Some(&found)).last_exit?.exit)
    }

    /// Deletes the pod, so that its StatefulSet makes another with the same name and data. The request names the pod's
    /// uid, so it never deletes a successor.
    ///
    /// For a plain start, the pod is deleted only if a container is waiting. Kubernetes starts a container
    /// that has just ended without help.
    pub(super) async fn order(&self, order: Order) -> Result<Option<u32>, String> {
        let found = self.find().await?;
        let waits = |container: &ContainerStatus| container.state.waiting.is_some();
        if order == Order::Start && !found.status.container_statuses.iter().any(waits) {
            return Ok(None);
        }

        // Shorten the grace period to 10 s. That is enough for a working node to transfer leadership, and a stuck node
        // would use up all of the pod's longer period.
        let options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "gracePeriodSeconds": 10,
            "preconditions": {"uid": found.metadata.uid}});
        let path = self.path().map_err(|error| error.to_string())?;
        match self.api.delete(&path, &options).await {
            Ok(()) => Ok(None),
            Err(error) if error.is_conflict() => Err("another pod has taken its place already".into()),
            Err(error) => Err(error.to_string()),
        }
    }

    fn path(&self) -> Result<String, kubernetes::Error> {
        self.api.path("v1", &format!("pods/{}", self.name))
    }

    /// The facts that the pod alone shows.
    fn facts(&self, pod: Option<&PodObject>) -> api::pod::Pod {
        let namespace = self.api.namespace().unwrap_or_default();
        facts::of(&self.name, &namespace, Objects { pod, ..Objects::default() }, Timestamp::now())
    }

    fn report(&self, pod: Option<&PodObject>) -> EngineReport {
        let facts = self.facts(pod);
        let why = triage::evidence::pods::describe(&facts);
        match facts.state {
            PodState::Running => EngineReport::Running { pid: None },
            PodState::Exited => {
                let end =
                    pod.and_then(|pod| pod.status.container_statuses.iter().find_map(ContainerStatus::end));
                EngineReport::Exited { began: end.and_then(|end| end.started_at), why }
            }
            _ => EngineReport::Pending { why },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn report_of(container: Value) -> EngineReport {
        let api = Api { server: String::new(), account: "/none".into(), namespace: Some("ci".into()) };
        let pod: PodObject =
            serde_json::from_value(json!({"status": {"containerStatuses": [container]}})).unwrap();
        Pod { name: "coordinator-0".into(), api }.report(Some(&pod))
    }

    #[test]
    fn a_pod_is_dead_only_while_a_new_one_may_help() {
        let waiting = |reason: &str, restarts: u32| {
            let end = json!({"exitCode": 137, "reason": "OOMKilled", "startedAt": "2026-01-01T10:00:00Z",
                "finishedAt": "2026-01-01T10:00:01Z"});
            let state = json!({"waiting": {"reason": reason}});
            report_of(json!({"restartCount": restarts, "state": state, "lastState": {"terminated": end}}))
        };

        assert_eq!(report_of(json!({"state": {"running": {}}})), EngineReport::Running { pid: None });
        assert!(matches!(waiting("CrashLoopBackOff", 1), EngineReport::Exited { began: Some(_), .. }));
        assert!(matches!(waiting("CrashLoopBackOff", 2), EngineReport::Pending { .. }));
        assert!(matches!(waiting("ImagePullBackOff", 1), EngineReport::Pending { .. }));
    }
}
