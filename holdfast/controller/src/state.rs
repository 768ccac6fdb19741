//! The ConfigMap in which the controller, the nodes' pods and the operator's commands keep what they share.
//!
//! Each key holds one JSON document, and is written apart from the others:
//!
//! - `roster`: which pods may be members ([`Roster`]).
//! - `restore`: an operator's order to restore a backup ([`Order`]).
//! - a node's name: how that restore went on the node ([`NodeReport`]).
//!
//! Invariant: losing the ConfigMap removes no member and replaces no data.

use crate::Error;
use crate::objects::{Metadata, StatefulSet, node_name};
use crate::restore::order::{NodeReport, Order};
use crate::roster::Roster;
use kubernetes::Api;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub const CONFIG_MAP: &str = "holdfast-state";
pub const ROSTER: &str = "roster";
pub const RESTORE: &str = "restore";

/// The ConfigMap as it was read.
#[derive(Debug, Deserialize)]
pub struct State {
    metadata: Metadata,
    #[serde(default)]
    data: BTreeMap<String, String>,
}

impl State {
    /// Returns `None` until the controller has created the ConfigMap.
    pub async fn read(api: &Api) -> Result<Option<State>, Error> {
        Ok(api.get(&path(api)?).await?)
    }

    pub async fn create(api: &Api) -> Result<State, Error> {
        let metadata = json!({"name": CONFIG_MAP, "labels": {"app.kubernetes.io/managed-by": "holdfast"}});
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
        Ok(api.create(&api.path("v1", "configmaps")?, &object).await?)
    }

    pub fn roster(&self) -> Result<Option<Roster>, Error> {
        self.document(ROSTER)
    }

    /// Whether there is an unfinished order, of this installation or an earlier one.
    pub fn has_unfinished_order(&self) -> Result<bool, Error> {
        Ok(self.document::<Order>(RESTORE)?.is_some_and(|order| !order.is_finished()))
    }

    /// The order to restore, unless it is left over from an installation that has been uninstalled since.
    pub fn order(&self, set: &StatefulSet) -> Result<Option<Order>, Error> {
        Ok(self.document::<Order>(RESTORE)?.filter(|order| order.installation == set.metadata.uid))
    }

    /// What a node has reported about this order.
    pub fn report(&self, order: &Order, ordinal: u32) -> Result<Option<NodeReport>, Error> {
        Ok(self.document::<NodeReport>(&node_name(ordinal))?.filter(|report| report.order_id == order.id))
    }

    fn document<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Error> {
        let parsed = self.data.get(key).map(|text| serde_json::from_str(text));
        parsed.transpose().map_err(|reason| Error::State { key: key.to_owned(), reason })
    }

    /// Replaces one document. Fails with a conflict if the ConfigMap has changed since it was read.
    pub async fn replace(&self, api: &Api, key: &str, document: Value) -> Result<(), Error> {
        let mut patch = patch_of(key, &document);
        patch["metadata"] = json!({"resourceVersion": self.metadata.resource_version});
        api.patch::<Value>(&path(api)?, &patch).await?;
        Ok(())
    }

    /// Writes one document, whatever the ConfigMap holds.
    pub async fn write(api: &Api, key: &str, document: Value) -> Result<(), Error> {
        api.patch::<Value>(&path(api)?, &patch_of(key, &document)).await?;
        Ok(())
    }
}

fn path(api: &Api) -> Result<String, Error> {
    Ok(api.path("v1", &format!("configmaps/{CONFIG_MAP}"))?)
}

fn patch_of(key: &str, document: &Value) -> Value {
    json!({"data": {key: document.to_string()}})
}
