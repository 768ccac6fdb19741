//! PURE. The clusters that came before the present one. A cluster that was restored from a backup of any of them is
//! what an operator intended, so it is not reported as a loss of data.

use api::cluster::Status;
use serde::{Deserialize, Serialize};

/// The most predecessors that are remembered.
const MAX_CLUSTERS: usize = 64;

/// The ids of a cluster's predecessors, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessors(Vec<String>);

impl Predecessors {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, id: &str) -> bool {
        self.0.iter().any(|known| known == id)
    }

    /// Remembers a cluster, and forgets the oldest if there are too many.
    pub fn add(&mut self, id: &str) {
        if !self.contains(id) {
            self.0.push(id.to_owned());
            self.0.drain(..self.0.len().saturating_sub(MAX_CLUSTERS));
        }
    }

    /// The id of the cluster from which the reporting node's cluster was restored, if that restore is an intended one.
    ///
    /// A restore from the watched cluster, `present_id`, is always intended. A restore from a predecessor is intended
    /// unless the node's cluster is itself a predecessor, which means that the node runs on old data.
    pub fn origin_of<'a>(&self, present_id: &str, status: &'a Status) -> Option<&'a str> {
        let reported_id = status.cluster_id.as_ref()?;
        let origin = status.restored_from.as_deref()?;

        let is_new_restore_of_predecessor = self.contains(origin) && !self.contains(reported_id);
        (origin == present_id || is_new_restore_of_predecessor).then_some(origin)
    }
}
