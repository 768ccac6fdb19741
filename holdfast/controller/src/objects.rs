//! The nodes' StatefulSet and its pods. A pod's *ordinal* is the number at the end of its name, which is also its node's id.

use crate::Error;
use jiff::Timestamp;
use kubernetes::Api;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The name of the StatefulSet, and of the node's container.
pub const COORDINATOR: &str = "coordinator";
const COUNT_ANNOTATION: &str = "holdfast/replicas";
pub const MAX_COUNT: u32 = 7;
const VALID_COUNTS: RangeInclusive<u32> = 3..=MAX_COUNT;

pub fn node_name(ordinal: u32) -> String {
    format!("{COORDINATOR}-{ordinal}")
}

/// Returns `None` for a node that is not one of the StatefulSet's pods.
pub fn ordinal_of(node_id: &str) -> Option<u32> {
    let ordinal = node_id.rsplit_once('-')?.1.parse().ok()?;
    (node_name(ordinal) == node_id).then_some(ordinal)
}

/// The address of another pod's node, in the same form as the `address` of the node `node_id`.
pub fn sibling_address(node_id: &str, address: &str, ordinal: u32) -> Option<String> {
    Some(format!("{}{}", node_name(ordinal), address.strip_prefix(node_id)?))
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Metadata {
    pub uid: String,
    pub resource_version: String,
    #[serde(default)]
    pub generation: u64,
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    pub creation_timestamp: Timestamp,
    /// When a stopping pod must have ended.
    pub deletion_timestamp: Option<Timestamp>,
}

#[derive(Debug, Deserialize)]
pub struct StatefulSet {
    pub metadata: Metadata,
    pub spec: StatefulSetSpec,
    #[serde(default)]
    pub status: StatefulSetStatus,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StatefulSetSpec {
    /// How many pods run. `kubectl scale` changes this, so it says nothing about the members.
    pub replicas: u32,
    template: Value,
    #[serde(default)]
    pub update_strategy: Value,
}

/// A *revision* names one version of the pod template.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StatefulSetStatus {
    pub observed_generation: u64,
    /// The revision that the last finished rollout led to.
    pub current_revision: String,
    /// The revision of the present template.
    pub update_revision: String,
}

impl StatefulSet {
    pub fn path(api: &Api) -> Result<String, Error> {
        Ok(api.path("apps/v1", &format!("statefulsets/{COORDINATOR}"))?)
    }

    pub async fn read(api: &Api) -> Result<StatefulSet, Error> {
        let path = StatefulSet::path(api)?;
        api.get(&path).await?.ok_or_else(|| Error::Missing(format!("the StatefulSet {COORDINATOR}")))
    }

    /// How many members the operator wants.
    ///
    /// A Kustomize overlay may list more nodes in `PEERS`, and still inherit the annotation from our base.
    pub fn count(&self) -> Result<u32, Error> {
        let text = self.metadata.annotations.get(COUNT_ANNOTATION).cloned().unwrap_or_default();
        match text.parse::<u32>() {
            Ok(count) if VALID_COUNTS.contains(&count) => Ok(count.max(self.peer_count())),
            _ => Err(Error::Count(text)),
        }
    }

    /// How many nodes the variable `PEERS` of the node's container lists.
    fn peer_count(&self) -> u32 {
        let container = named(&self.spec.template["spec"]["containers"], COORDINATOR);
        let variable = container.and_then(|container| {
            named(&container["env"], "HOLDFAST_PEERS").or_else(|| named(&container["env"], "PEERS"))
        });
        let peers = variable.and_then(|variable| variable["value"].as_str()).unwrap_or_default();

        // Only the pods count. The list may also name nodes elsewhere, as `host:port` or `id=host:port`.
        let is_pod = |peer: &&str| peer.trim().split(['=', '.', ':']).next().and_then(ordinal_of).is_some();
        peers.split(',').filter(is_pod).count() as u32
    }
}

/// The last item of a JSON list that has this `name`.
fn named<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    list.as_array()?.iter().rev().find(|item| item["name"] == name)
}

#[derive(Debug, Deserialize)]
pub struct Pod {
    pub metadata: Metadata,
    #[serde(default)]
    status: PodStatus,
}

#[derive(Debug, Default, Deserialize)]
struct PodStatus {
    phase: Option<String>,
    #[serde(default)]
    conditions: Vec<Value>,
}

impl Pod {
    pub fn path(api: &Api, ordinal: u32) -> Result<String, Error> {
        Ok(api.path("v1", &format!("pods/{}", node_name(ordinal)))?)
    }

    /// Deletes the pod with this `uid`, and spares one that has taken its place meanwhile.
    pub async fn delete(api: &Api, ordinal: u32, uid: Option<&str>) -> Result<(), Error> {
        let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid}});
        Ok(api.delete(&Pod::path(api, ordinal)?, &options).await?)
    }

    pub fn revision(&self) -> Option<&String> {
        self.metadata.labels.get("controller-revision-hash")
    }

    pub fn is_ready(&self) -> bool {
        self.status
            .conditions
            .iter()
            .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
    }

    pub fn is_stopping(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Whether its init container has ended, so that its node has started.
    pub fn has_entered(&self) -> bool {
        self.status.phase.as_deref() == Some("Running")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stateful_set(annotation: Option<&str>, replicas: u32, peers: u32) -> StatefulSet {
        let peers = Vec::from_iter((0..peers).map(|n| format!("coordinator-{n}.coordinator:8080"))).join(",");
        let container = json!({"name": "coordinator", "env": [{"name": "PEERS", "value": peers}]});
        let annotations = BTreeMap::from_iter(annotation.map(|count| (COUNT_ANNOTATION, count)));
        let object = json!({
            "metadata": {"uid": "u", "resourceVersion": "1", "annotations": annotations},
            "spec": {"replicas": replicas, "template": {"spec": {"containers": [container]}}},
        });
        serde_json::from_value(object).unwrap()
    }

    #[test]
    fn the_count_follows_the_annotation_and_an_overlays_peers_but_not_the_scale() {
        assert_eq!(stateful_set(Some("5"), 1, 3).count().unwrap(), 5);
        assert_eq!(stateful_set(Some("3"), 7, 3).count().unwrap(), 3);
        assert_eq!(stateful_set(Some("3"), 5, 5).count().unwrap(), 5);

        for annotation in [None, Some("1"), Some("8"), Some("five")] {
            assert!(matches!(stateful_set(annotation, 3, 3).count(), Err(Error::Count(_))));
        }
    }

    #[test]
    fn only_the_stateful_sets_own_names_have_an_ordinal() {
        assert_eq!(ordinal_of("coordinator-4"), Some(4));
        for other in ["node-4", "coordinator-04", "coordinator-eu-4", "coordinator"] {
            assert_eq!(ordinal_of(other), None, "{other}");
        }
    }
}
