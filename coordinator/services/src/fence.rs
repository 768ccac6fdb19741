//! Fencing of repairs: refuses a late repair call from a sender that has since lost the right to repair.
//!
//! The sender must hold the named lease `recovery` in the cluster's log, and sends the lease's *epoch*, a number
//! that grows with each new holder. The node keeps the highest epoch that it has seen in a synced file, so that it
//! refuses an older epoch even after a restart or without a cluster. The lease's epoch in the node's state machine
//! also counts as seen.
//!
//! The epoch in the file is the *remembered* epoch. The rules for refusing a call are in [`judge`].

use api::ErrorCode;
use api::admin::AdminCall;
use api::cluster::Role;
use coordinator_core::fence::{EPOCH_BOUND, Knowledge, LEASE, judge};
use coordinator_node::Node;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The content of `fence.json`: the highest epoch seen, and the cluster that issued it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct HighestEpoch {
    cluster_id: Option<String>,
    epoch: u64,
}

/// The highest epoch this node has seen.
#[derive(Debug)]
pub struct Fence {
    path: PathBuf,
    highest: Mutex<HighestEpoch>,
}

impl Fence {
    /// Reads the fence of a data directory.
    pub fn open(data_dir: &Path) -> Fence {
        let path = data_dir.join("fence.json");
        // If the file can't be read, any epoch may have been in it. So assume one above every real epoch, which makes
        // every call's epoch stale until `admit_current` finds that the cluster never issued it.
        let unreadable = HighestEpoch { cluster_id: None, epoch: EPOCH_BOUND };
        let highest = match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).unwrap_or(unreadable),
            Err(e) if e.kind() == ErrorKind::NotFound => HighestEpoch::default(),
            Err(_) => unreadable,
        };
        Fence { path, highest: Mutex::new(highest) }
    }

    /// Admits or refuses a call by what `node` knows of the lease. A node that may be behind catches up with the leader
    /// first. `destructive` says that the call replaces data.
    pub async fn admit_current(
        &self,
        node: &Node,
        call: &AdminCall,
        destructive: bool,
    ) -> Result<(), (ErrorCode, String)> {
        let is_serving = matches!(node.view().role, Role::Leader | Role::Follower | Role::Learner);
        let mut known = read_knowledge(node, is_serving);

        let remembered = self.highest.lock().epoch;
        if may_be_behind(call, remembered, &known) {
            match node.read_barrier().await {
                Ok(_) => known = read_knowledge(node, is_serving),
                // The node could not catch up, so it does not know which epoch was issued last.
                Err(_) => known.last_epoch = None,
            }
            // If the remembered epoch is still too high after catching up, the cluster never issued it.
            if known.last_epoch.is_some_and(|last_issued| remembered > last_issued) {
                self.forget(remembered);
            }
        }

        self.admit(call, &known, destructive)
    }

    /// Forgets `epoch`, which the cluster never issued: it came from a wrong call or a damaged file, and would
    /// block every repair. The next admitted call replaces the file.
    fn forget(&self, epoch: u64) {
        let mut highest = self.highest.lock();
        if highest.epoch == epoch {
            *highest = HighestEpoch::default();
        }
    }

    /// Admits or refuses a call, given what is `known` of the lease. A newer epoch is remembered durably first.
    pub fn admit(
        &self,
        call: &AdminCall,
        known: &Knowledge,
        destructive: bool,
    ) -> Result<(), (ErrorCode, String)> {
        let mut highest = self.highest.lock();
        // Each cluster counts its own epochs, so an epoch from another cluster is ignored. If either cluster id is
        // unknown, the clusters count as the same.
        let is_same_cluster = highest.cluster_id.is_none()
            || known.cluster_id.is_none()
            || highest.cluster_id == known.cluster_id;
        let remembered = if is_same_cluster { highest.epoch } else { 0 };
        let Some(epoch) = judge(call, known, remembered, destructive)? else {
            // The call is admitted, and has no epoch to remember.
            return Ok(());
        };

        if !is_same_cluster || epoch > highest.epoch {
            let next = HighestEpoch { cluster_id: known.cluster_id.clone(), epoch };
            match self.save(&next) {
                Ok(()) => *highest = next,
                Err(e) if destructive => {
                    let why = format!("can't save the epoch in {}: {e}", self.path.display());
                    return Err((ErrorCode::Unavailable, why));
                }
                // A call that is not destructive is admitted anyway: a node without disk space or descriptors must
                // still be able to hand over its leadership.
                Err(error) => program::passing!(warn, %error, epoch, "the epoch of a repair can't be saved"),
            }
        }
        Ok(())
    }

    fn save(&self, highest: &HighestEpoch) -> std::io::Result<()> {
        let draft = program::durable::draft(&self.path, &serde_json::to_vec(highest)?)?;
        coordinator_store::failpoint!("fence_before_rename");
        draft.take_place()?;
        coordinator_store::failpoint!("fence_after_rename");
        Ok(())
    }
}

/// Reads what `node` knows about the lease.
///
/// Epochs come from the same counter as fencing tokens, so no real epoch is above the last number that the counter has
/// issued. That number is left out unless the node is serving, because its state machine may otherwise be outdated.
fn read_knowledge(node: &Node, is_serving: bool) -> Knowledge {
    let (lease_epoch, last_issued) = node.machine().lease_epoch(LEASE);
    Knowledge { cluster_id: node.cluster_id(), lease_epoch, last_epoch: is_serving.then_some(last_issued) }
}

/// Whether the call's epoch or the remembered epoch is above the last one that this node knows to be issued. Such an
/// epoch is either wrong, or was issued by a log entry that this node has yet to apply.
fn may_be_behind(call: &AdminCall, remembered: u64, known: &Knowledge) -> bool {
    let Some(call_epoch) = call.epoch else { return false };
    let Some(last_issued) = known.last_epoch else { return false };
    call_epoch > last_issued || remembered > last_issued
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(epoch: u64) -> AdminCall {
        AdminCall { epoch: Some(epoch), ..AdminCall::default() }
    }

    fn known(lease_epoch: u64, last: u64) -> Knowledge {
        Knowledge { cluster_id: Some("c".into()), lease_epoch: Some(lease_epoch), last_epoch: Some(last) }
    }

    fn code(result: Result<(), (ErrorCode, String)>) -> Option<ErrorCode> {
        result.err().map(|(code, _)| code)
    }

    #[test]
    fn an_old_epoch_is_refused_also_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let fence = Fence::open(folder.path());
        let blind = Knowledge { cluster_id: Some("c".into()), ..Knowledge::default() };
        fence.admit(&call(7), &blind, true).unwrap();
        fence.admit(&call(7), &blind, true).unwrap();
        assert_eq!(code(fence.admit(&call(6), &blind, true)), Some(ErrorCode::StaleEpoch));
        drop(fence);
        let fence = Fence::open(folder.path());
        assert_eq!(code(fence.admit(&call(6), &blind, false)), Some(ErrorCode::StaleEpoch));
        fence.admit(&call(8), &blind, true).unwrap();
        // A restored cluster counts from the start.
        let other = Knowledge { cluster_id: Some("d".into()), ..Knowledge::default() };
        fence.admit(&call(2), &other, true).unwrap();
    }

    #[test]
    fn what_the_machine_knows_counts_as_seen() {
        let folder = tempfile::tempdir().unwrap();
        let fence = Fence::open(folder.path());
        assert_eq!(code(fence.admit(&call(6), &known(9, 20), true)), Some(ErrorCode::StaleEpoch));
        assert_eq!(code(fence.admit(&call(21), &known(9, 20), true)), Some(ErrorCode::Validation));
        fence.admit(&call(9), &known(9, 20), true).unwrap();
    }

    #[test]
    fn a_destructive_call_needs_an_epoch_or_a_person() {
        let folder = tempfile::tempdir().unwrap();
        let fence = Fence::open(folder.path());
        let plain = AdminCall::default();
        assert_eq!(code(fence.admit(&plain, &known(9, 20), true)), Some(ErrorCode::Validation));
        fence.admit(&plain, &known(9, 20), false).unwrap();
        fence.admit(&AdminCall { by_hand: true, ..plain.clone() }, &known(9, 20), true).unwrap();
        let other = AdminCall { cluster_id: Some("x".into()), ..call(9) };
        assert_eq!(code(fence.admit(&other, &known(9, 20), true)), Some(ErrorCode::InvalidState));
    }

    #[test]
    fn a_node_that_can_save_no_epoch_gives_its_leadership_away_and_replaces_nothing() {
        let fence = Fence::open(Path::new("/nowhere"));
        fence.admit(&call(9), &known(9, 20), false).unwrap();
        assert_eq!(code(fence.admit(&call(9), &known(9, 20), true)), Some(ErrorCode::Unavailable));
    }

    #[test]
    fn a_damaged_fence_lets_nothing_old_through() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("fence.json")).unwrap();
        let fence = Fence::open(folder.path());
        assert_eq!(code(fence.admit(&call(9), &known(9, 20), true)), Some(ErrorCode::StaleEpoch));
        std::fs::remove_dir(folder.path().join("fence.json")).unwrap();
        std::fs::write(folder.path().join("fence.json"), "{").unwrap();
        let fence = Fence::open(folder.path());
        assert_eq!(code(fence.admit(&call(9), &known(9, 20), true)), Some(ErrorCode::StaleEpoch));
    }
}
