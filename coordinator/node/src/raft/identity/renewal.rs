//! Changes a node's incarnation, in steps that the next start finishes after a crash.
//!
//! Such a *renewal* moves the old log and snapshots into quarantine. It happens in two cases:
//!
//! - The node *rejoins* its cluster as a new member, with an empty log.
//! - `coordinator recover-quorum` makes the node the founder of a *recovered* cluster. That command first *stages* a new
//!   log and snapshot: it writes them to the folder [`STAGE`], from which the renewal puts them in place.

use super::{Founding, Identity, KnownMembers, random_hex};
use crate::raft::DataError;
use crate::raft::data_dir::{VOLUMES, create_volume, duplicate, own_files};
use coordinator_store::quarantine::quarantine;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// Where a repair writes the new log and snapshot before they take the old ones' place.
pub const STAGE: &str = "recovered";

/// How far a change of incarnation is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Renewing {
    /// The old log and snapshots still have to go into quarantine, for this reason.
    Quarantine(String),
    /// The recovered log and snapshot still have to be moved in from [`STAGE`].
    Place,
}

impl Identity {
    /// Begins a new incarnation, which joins the old one's cluster as a new member. Log and
    /// snapshots of the old one go into quarantine; the database stays. Raft must not run.
    ///
    /// The new incarnation is saved before the files move. After a crash in between, the next start finds `renewing`
    /// set and moves the remaining files. In the opposite order, the old incarnation could vote with an empty log.
    pub fn renew(&mut self, why: &str) -> Result<(), DataError> {
        // The new incarnation remembers the cluster's members and id, so that it can ask to join.
        if let Some((_, members)) = self.home() {
            self.stored.known.members = members;
        }
        if let Some(founding) = self.stored.founding.take() {
            self.stored.rejoins = Some(founding.cluster_id);
        }

        // It is not a member yet, and has not exchanged Raft traffic with any peer.
        self.stored.founded = false;
        self.stored.boots.clear();
        self.stored.nonces.clear();

        self.stored.incarnation = random_hex()?;
        self.stored.renewing = Some(Renewing::Quarantine(why.to_owned()));
        self.save()?;
        self.finish_renewal()
    }

    /// Begins an incarnation as the founder of a recovered cluster, whose log and snapshot are ready in [`STAGE`].
    pub fn begin_recovered(
        &mut self,
        incarnation: &str,
        founding: Founding,
        why: &str,
    ) -> Result<(), DataError> {
        self.stored.incarnation = incarnation.to_owned();
        self.stored.founding = Some(founding);
        self.stored.founded = true;
        self.stored.rejoins = None;
        self.stored.known = KnownMembers::default();
        self.stored.renewing = Some(Renewing::Quarantine(why.to_owned()));
        self.save()?;
        self.finish_renewal()
    }

    /// Carries out the remaining steps of a change of incarnation: moves the old log and snapshots into quarantine, and
    /// then moves any staged ones in. Does nothing if no change is under way.
    pub(super) fn finish_renewal(&mut self) -> Result<(), DataError> {
        let stage = self.folder.join(STAGE);
        if let Some(Renewing::Quarantine(why)) = self.stored.renewing.clone() {
            coordinator_store::failpoint!("renewal_before_quarantine");
            self.quarantine_log_and_snapshots(&why)?;
            point_after_quarantine();
            self.stored.renewing = Some(Renewing::Place);
            self.save()?;
        }

        if self.stored.renewing == Some(Renewing::Place) {
            // Only the founder of a recovered cluster moves the staged files in. A node that rejoins is not `founded`,
            // and any staged files that it has are left over from an aborted recover-quorum.
            if self.stored.founded {
                self.place_staged_files(&stage)?;
            }

            point_before_end();
            self.stored.renewing = None;
            self.save()?;
            // If this fails, the next start removes the folder.
            let _ = std::fs::remove_dir_all(&stage);
        }
        Ok(())
    }

    /// Moves the files of the log and the snapshots into quarantine, and notes `why` there.
    fn quarantine_log_and_snapshots(&self, why: &str) -> Result<(), DataError> {
        let directory_error = |source| DataError::Directory { path: self.folder.clone(), source };
        let [log, snapshots] =
            VOLUMES.map(|name| own_files(&self.folder.join(name)).map_err(directory_error));
        quarantine(&[log?, snapshots?].concat(), &self.folder.join("quarantine"), "raft", why)
            .map_err(directory_error)?;
        Ok(())
    }

    /// Puts the files from `stage` into the folders of the log and the snapshots (the *volumes*).
    fn place_staged_files(&self, stage: &Path) -> Result<(), DataError> {
        for name in VOLUMES {
            let volume = self.folder.join(name);
            let place = |file: &PathBuf| {
                create_volume(&volume)?;
                duplicate(file, &volume.join(file.file_name().unwrap_or_default()))
            };
            let placed = own_files(&stage.join(name)).and_then(|files| files.iter().try_for_each(place));
            placed.map_err(|source| DataError::Directory { path: volume, source })?;
        }
        Ok(())
    }
}

/// The failpoint after the old state is in quarantine. It is a function so that `start_over` can share it.
pub fn point_after_quarantine() {
    coordinator_store::failpoint!("renewal_after_quarantine");
}

/// The failpoint just before a renewal is marked as done. It is a function so that `start_over` can share it.
pub fn point_before_end() {
    coordinator_store::failpoint!("renewal_before_end");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_incarnation_leaves_the_old_log_in_quarantine() {
        let folder = tempfile::tempdir().unwrap();
        let mut identity = Identity::open(folder.path(), "node-1").unwrap();
        let old = identity.incarnation().to_owned();
        let founding =
            Founding { cluster_id: "c".into(), members: vec![], machine_version: 2, restored_from: None };
        identity.accept(&founding).unwrap();
        identity.set_founded().unwrap();
        std::fs::create_dir(folder.path().join("raft")).unwrap();
        std::fs::write(folder.path().join("raft/1.raftlog"), b"log").unwrap();
        // A crash after the new incarnation was written: the next start moves the log.
        identity.stored.renewing = Some(Renewing::Quarantine("rolled back".into()));
        identity.save().unwrap();
        drop(identity);
        let mut identity = Identity::open(folder.path(), "node-1").unwrap();
        assert_eq!(folder.path().join("raft").read_dir().unwrap().count(), 0);
        identity.renew("again").unwrap();
        assert_ne!(identity.incarnation(), old);
        assert_eq!((identity.rejoins(), identity.founding(), identity.founded()), (Some("c"), None, false));
        identity.renew("and again").unwrap();
        assert_eq!(identity.rejoins(), Some("c"));
        let kept =
            std::fs::read_dir(folder.path().join("quarantine")).unwrap().next().unwrap().unwrap().path();
        assert_eq!(std::fs::read(kept.join("raft/1.raftlog")).unwrap(), b"log");
        let manifest = std::fs::read_to_string(kept.join("manifest.json")).unwrap();
        assert!(manifest.contains("rolled back") && manifest.contains("1.raftlog"), "{manifest}");
    }

    #[test]
    fn a_rejoin_does_not_take_the_log_of_an_aborted_recovery() {
        let folder = tempfile::tempdir().unwrap();
        let mut identity = Identity::open(folder.path(), "node-1").unwrap();
        let stage = folder.path().join(STAGE).join("raft");
        std::fs::create_dir_all(&stage).unwrap();
        std::fs::write(stage.join("1.raftlog"), b"of a cluster that was never created").unwrap();
        identity.renew("a test").unwrap();
        assert!(!folder.path().join("raft/1.raftlog").exists() && !stage.exists());
    }
}
