//! PURE. The clusters that came before the present one. A cluster that was restored from a backup of any of them is
//! what an operator intended, so it is not reported as a loss of data.

use api::change::ChangeKind;
use api::cluster::Status;
use api::installation::Installation;
use api::report::NodeFacts;
use serde::{Deserialize, Serialize};

/// The most predecessors that are remembered.
const MAX_CLUSTERS: usize = 64;
/// How long a process may take to load restored data and to record the restore.
const RECORDING_SECONDS: f64 = 60.0;
/// A node measures its uptime and the ages of its changes at different moments of one report.
const AGE_TOLERANCE_SECONDS: f64 = 2.0;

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
    /// On Kubernetes, that also holds for a backup of any other cluster, if the node has just been restored. A new
    /// installation there always begins as an empty cluster, and the command that restores it has the operator confirm
    /// such a backup.
    pub fn origin_of<'a>(&self, present_id: &str, status: &'a Status, facts: &NodeFacts) -> Option<&'a str> {
        let reported_id = status.cluster_id.as_ref()?;
        let origin = status.restored_from.as_deref()?;

        let was_ordered_here = is_on_kubernetes(facts) && has_just_been_restored(status, facts);
        let is_new_restore = (self.contains(origin) || was_ordered_here) && !self.contains(reported_id);
        (origin == present_id || is_new_restore).then_some(origin)
    }

    /// Whether [`Self::origin_of`] may yet accept the node's cluster, so that it is too early to report a loss.
    ///
    /// A node answers a moment before it records its restore. The maintenance that a restore turns on shows at once.
    pub fn may_be_new_restore(&self, status: &Status, facts: &NodeFacts) -> bool {
        let is_new_cluster = status.cluster_id.as_ref().is_some_and(|id| !self.contains(id));
        let is_starting_on_backup = status.restored_from.is_some()
            && status.maintenance.enabled
            && status.uptime_seconds < RECORDING_SECONDS;
        is_on_kubernetes(facts) && is_new_cluster && is_starting_on_backup
    }
}

fn is_on_kubernetes(facts: &NodeFacts) -> bool {
    facts.installation == Some(Installation::Kubernetes)
}

/// Whether the node's present process is the first that has run on the restored data.
///
/// Only that process records the restore. On a volume that another installation has used, the record is older than the
/// process, or has expired.
fn has_just_been_restored(status: &Status, facts: &NodeFacts) -> bool {
    let mut restores = facts.changes.iter().filter(|reported| reported.change.kind == ChangeKind::Restore);
    restores.any(|restore| restore.age_ms as f64 / 1e3 <= status.uptime_seconds + AGE_TOLERANCE_SECONDS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::reports::{epoch, healthy};
    use api::change::{Change, ReportedChange};

    /// A pod that has run for 100 s on a foreign backup, and has recorded the restore that long ago.
    fn restored_pod(age_ms: Option<u64>) -> (Status, NodeFacts) {
        let mut status = healthy(1, 3, 1, 1, epoch()).status;
        status.cluster_id = Some("new".into());
        status.restored_from = Some("foreign".into());
        status.uptime_seconds = 100.0;

        let mut facts = NodeFacts::default();
        facts.installation = Some(Installation::Kubernetes);
        let restore = Change::new(epoch(), ChangeKind::Restore, "node-1", "data");
        facts.changes.extend(age_ms.map(|age_ms| ReportedChange::new(restore, age_ms)));
        (status, facts)
    }

    #[test]
    fn a_foreign_backup_is_an_intended_restore_only_on_kubernetes() {
        let (status, facts) = restored_pod(Some(99_000));
        let mut elsewhere = facts.clone();
        elsewhere.installation = None;
        let mut predecessors = Predecessors::default();

        assert_eq!(predecessors.origin_of("known", &status, &elsewhere), None);
        assert_eq!(predecessors.origin_of("known", &status, &facts), Some("foreign"));

        // Nodes that have gone back to an earlier cluster's data are still reported.
        predecessors.add("new");
        assert_eq!(predecessors.origin_of("known", &status, &facts), None);
    }

    #[test]
    fn the_old_volumes_of_another_restored_cluster_are_no_intended_restore() {
        for age_ms in [Some(600_000), None] {
            let (status, facts) = restored_pod(age_ms);
            assert_eq!(Predecessors::default().origin_of("known", &status, &facts), None);
        }
    }

    #[test]
    fn only_a_new_process_in_maintenance_gets_time_to_record_its_restore() {
        let is_undecided = |is_in_maintenance: bool, uptime_seconds: f64| {
            let (mut status, facts) = restored_pod(None);
            status.maintenance.enabled = is_in_maintenance;
            status.uptime_seconds = uptime_seconds;
            Predecessors::default().may_be_new_restore(&status, &facts)
        };

        assert!(is_undecided(true, 1.0));
        assert!(!is_undecided(false, 1.0));
        assert!(!is_undecided(true, 100.0));
    }
}
