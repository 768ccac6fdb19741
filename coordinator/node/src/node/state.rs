//! Loads the state machine when the node starts, normally from the newest snapshot.
//!
//! The node can recover from an unreadable snapshot. If the log still begins with the first entry, replaying the log
//! rebuilds the state. Otherwise the state has to come from the other nodes. Term, vote and log are intact, so the
//! node keeps its identity and copies the state of the majority ([`crate::repair::force_sync`]).

use super::Node;
use crate::raft::log::RaftLog;
use crate::raft::stored_state::{self, Base, Incomplete};
use coordinator_core::replica::RecoveredLog;
use coordinator_store::quarantine::quarantine;
use coordinator_store::{Rebuild, Store};
use raft::eraftpb::ConfState;
use std::path::PathBuf;

impl Node {
    /// Loads the newest snapshot into the state machine and returns its index. Returns 0 if the state is to be built
    /// from the log alone. `founders` is the cluster's first membership, which applies if the snapshot is discarded.
    pub(super) fn load_snapshot(
        &self,
        log: &RaftLog,
        recovered: &mut RecoveredLog,
        founders: &ConfState,
        store: &Store,
    ) -> Result<u64, String> {
        let snapshots = &self.shared.snapshots;
        let (name, machine) = match stored_state::base(snapshots, log, recovered) {
            Ok(Base::Snapshot(name, machine)) => (name, *machine),
            Ok(Base::Empty(unreadable)) => {
                if let Some((name, error)) = unreadable {
                    program::passing!(error, %error, "the newest snapshot can't be read; rebuilding the state from the log, which holds every entry");
                    self.quarantine_snapshots(snapshots.path(&name.file).as_slice(), &error.to_string())?;
                    recovered.snapshot = None;
                    recovered.conf_state = founders.clone();
                }
                return self.drop_other_snapshots(None, recovered).map(|()| 0);
            }
            Err(lost @ Incomplete::Snapshot(_)) => {
                let why = format!("{lost}, so the state must be fetched from a majority of the other nodes");
                self.shared.life.stop_without_state(why.clone());
                return Err(why);
            }
            Err(Incomplete::Log(damage)) => {
                self.shared.writer.disk.lock().damage = Some(damage.clone());
                return Err(self.cannot_start(&damage));
            }
        };

        self.drop_other_snapshots(Some(&name.file), recovered)?;
        snapshots.set_newest(&name);
        self.shared.applied.send_replace(name.index);
        self.shared.settings.publish(&machine);
        *self.shared.machine.write() = machine;

        // A database that is behind the snapshot can't catch up from the log, so fill it from the state machine. A
        // database that is ahead, because the log's end was torn off, needs nothing: it holds only effects of
        // committed entries, and skips those entries when the leader sends them again.
        if store.applied_index() < name.index {
            let effects = self.shared.machine.read().effects_for_rebuild();
            store.rebuild(name.index, effects, Rebuild::Merge);
        }
        Ok(name.index)
    }

    /// Deletes every snapshot but `keep`, except that those beyond the log's end go into quarantine. Call this only
    /// after the state has loaded: until then, another snapshot may be the last good copy of the state.
    fn drop_other_snapshots(&self, keep: Option<&str>, recovered: &RecoveredLog) -> Result<(), String> {
        let snapshots = &self.shared.snapshots;
        let ahead = snapshots.newer_than(recovered.last.index);
        self.quarantine_snapshots(&ahead, "the log ends before this snapshot")?;
        snapshots.keep_only(keep).map_err(|e| format!("can't clean up the snapshot folder: {e}"))
    }

    fn quarantine_snapshots(&self, files: &[PathBuf], why: &str) -> Result<(), String> {
        let moved = quarantine(files, &self.shared.snapshots.quarantine_root(), "snapshot", why);
        moved.map(drop).map_err(|e| format!("can't move a snapshot into quarantine: {e}"))
    }

    /// Why this node can't read its own state, if its log alone does not bring it back.
    pub fn lost_state(&self) -> Option<String> {
        self.shared.life.lost_state()
    }
}
