//! PURE. The clusters that came before the present one. A cluster that was restored from a backup of any of them is
//! what an operator intended, so it is not reported as a loss of data.

use api::cluster::Status;
use api::installation::Installation;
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
    ///
    /// On Kubernetes, that also holds for a backup of any other cluster. A new installation there always begins as an
    /// empty cluster, and the command that restores it has the operator confirm such a backup.
    pub fn origin_of<'a>(
        &self,
        present_id: &str,
        status: &'a Status,
        installation: Option<&Installation>,
    ) -> Option<&'a str> {
        let reported_id = status.cluster_id.as_ref()?;
        let origin = status.restored_from.as_deref()?;

        let is_accepted_origin = self.contains(origin) || installation == Some(&Installation::Kubernetes);
        let is_new_restore = is_accepted_origin && !self.contains(reported_id);
        (origin == present_id || is_new_restore).then_some(origin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::reports::{epoch, healthy};

    #[test]
    fn a_foreign_backup_is_an_intended_restore_only_on_kubernetes() {
        let mut status = healthy(1, 3, 1, 1, epoch()).status;
        status.cluster_id = Some("new".into());
        status.restored_from = Some("foreign".into());
        let on_kubernetes = Some(&Installation::Kubernetes);
        let mut predecessors = Predecessors::default();

        assert_eq!(predecessors.origin_of("known", &status, None), None);
        assert_eq!(predecessors.origin_of("known", &status, on_kubernetes), Some("foreign"));

        // Nodes that have gone back to an earlier cluster's data are still reported.
        predecessors.add("new");
        assert_eq!(predecessors.origin_of("known", &status, on_kubernetes), None);
    }
}
