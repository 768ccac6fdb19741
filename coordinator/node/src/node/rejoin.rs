//! Rejoining as a new incarnation: what a node does when its log can't be kept.
//!
//! The rejoin runs in the background, because the threads of the old incarnation may take long to end. Meanwhile
//! `/api/health/operations` lists it as `rejoin`. Afterwards the node has the role `joining`, and its status says
//! what the node waits for.
//!
//! The process normally keeps running, and only Raft starts again. The exception is a node whose data was deleted from
//! the disk. That node *starts over*: its whole process restarts, and then joins as a new member.
//!
//! Invariant: the steps happen in this order. The old incarnation's threads end, the new incarnation is saved
//! durably, and only then are the old incarnation's files moved.

use super::{MembershipError, Node};
use crate::operations::Operation;
use crate::raft::DataError;
use crate::raft::damage::damaged_log_message;
use crate::raft::identity::Member;
use crate::raft::publish::RaftView;
use crate::raft::start_over::StartOver;
use api::cluster::Role;
use coordinator_core::machine::Machine;

/// Why the only node of a cluster can't rejoin, and what to do instead.
const ALONE: &str = "this is the only node of its cluster, so there is nothing to rejoin: put its files back, or restore a backup (coordinator restore --quarantine-existing)";

impl Node {
    /// The message of a node that can't start on its log. It says how to bring the node back.
    pub(super) fn cannot_start(&self, damage: &str) -> String {
        if self.is_alone() {
            format!("{damage}; {ALONE}")
        } else {
            damaged_log_message(damage, &self.shared.address)
        }
    }

    /// Gives this node a new incarnation and lets it rejoin its cluster. The node must have the role `failed` or
    /// `removed`. The old log and snapshots go into quarantine, and the database stays.
    ///
    /// Returns the operation's id, while the rejoin continues in the background. A repeated call changes nothing: it
    /// returns the same id while the operation runs, and `None` once the node is asking its cluster to add it.
    pub fn rejoin(&self, why: &str) -> Result<Option<String>, MembershipError> {
        if let Some(why) = self.fork_explanation() {
            return Err(MembershipError::Refused(why));
        }
        let operation = match self.operation_book().begin_alone("rejoin", "beginning") {
            Ok(operation) => operation,
            Err(running_id) => return Ok(Some(running_id)),
        };

        let view = self.view();
        if !matches!(view.role, Role::Failed | Role::Removed) {
            // An earlier call has already made the new incarnation, which is now asking its cluster to add it.
            if self.shared.bootstrap.rejoins() {
                return Ok(None);
            }
            return Err(MembershipError::Refused(format!(
                "this node is {} and keeps its log; only a failed or removed node can rejoin",
                view.role
            )));
        }
        if self.is_alone() {
            return Err(MembershipError::Refused(ALONE.into()));
        }

        let id = operation.id();
        let node = self.clone();
        let why = why.to_owned();
        program::passing!(warn, why, "this node rejoins as a new incarnation");
        self.set_role_detail("about to rejoin: waiting for the threads of the old incarnation to end");
        tokio::task::spawn_blocking(move || node.become_new_incarnation(&why, operation));
        Ok(Some(id))
    }

    /// The background part of [`Node::rejoin`]. A failure is reported in the node's status. Blocks.
    fn become_new_incarnation(&self, why: &str, operation: Operation) {
        if let Err(error) = self.recreate_directory_if_deleted() {
            return self.report_rejoin_failure(&error);
        }

        // If the data was deleted, any open file may be a deleted one, including the database. So the whole process
        // must restart.
        let deletion = self.data_removed();
        let last_cluster = self.shared.bootstrap.home();
        if let Some(deletion) = deletion
            && let Some((cluster_id, members)) = last_cluster
        {
            if let Err(error) = self.start_over(cluster_id, members, deletion.detail) {
                self.report_rejoin_failure(&error);
            }
            return;
        }

        operation.set_detail("waiting for the threads of the old incarnation to end");
        self.shared.life.await_threads();
        operation.set_detail("writing the new incarnation, moving the old log into quarantine");
        if let Err(error) = self.shared.bootstrap.renew(why) {
            program::passing!(error, %error, "can't write the new incarnation");
            return self.report_rejoin_failure(&error);
        }

        self.forget_old_incarnation();
        self.shared.life.begin_again();
        self.shared.view.send_replace(RaftView::begin());
        self.shared.start_again.notify_one();
    }

    /// If the data directory was deleted or replaced, creates and locks it again, and records that the data is gone.
    fn recreate_directory_if_deleted(&self) -> Result<(), DataError> {
        let was_deleted = self.shared.bootstrap.retake_directory()?;
        if was_deleted {
            let mut disk = self.shared.writer.disk.lock();
            disk.removed.get_or_insert_with(|| "the data directory was removed".into());
        }
        Ok(())
    }

    /// Clears what the old incarnation has left in memory. The new one begins with an empty state, no known cluster
    /// and no known damage.
    fn forget_old_incarnation(&self) {
        *self.shared.founding.write() = None;
        self.shared.snapshots.forget_all();
        *self.shared.machine.write() = Machine::new();
        self.shared.settings.publish(&Machine::new());
        *self.shared.writer.disk.lock() = Default::default();
        self.shared.check.lock().outvoted_at = None;
        let is_undamaged = true;
        self.state_checked(is_undamaged);
        self.shared.applied.send_replace(0);
    }

    fn report_rejoin_failure(&self, error: &DataError) {
        self.set_role_detail(&format!("can't rejoin: {error}; fix that, then request it again"));
    }

    /// Restarts the process as a new member of this cluster; see [`crate::raft::start_over`].
    pub(super) fn start_over(
        &self,
        cluster_id: String,
        members: Vec<Member>,
        why: String,
    ) -> Result<(), DataError> {
        StartOver { node_id: self.node_id().into(), cluster_id, members, why }.save(&self.shared.data_dir)?;
        self.restart_token().cancel();
        Ok(())
    }

    /// Whether neither the config nor the data directory knows of another member.
    pub fn is_alone(&self) -> bool {
        !self.shared.redundant && self.other_addresses().is_empty()
    }

    /// The last known addresses of the other members. Works even if Raft never started.
    pub fn other_addresses(&self) -> Vec<String> {
        let Some((_cluster_id, members)) = self.shared.bootstrap.home() else { return Vec::new() };
        members
            .into_iter()
            .filter(|m| m.node_id != self.node_id())
            .map(|m| self.address_of(&m.node_id).unwrap_or(m.address))
            .collect()
    }

    /// Sets the explanation that the node's status shows with its role.
    fn set_role_detail(&self, detail: &str) {
        self.shared.view.send_modify(|view| view.role_detail = Some(detail.to_owned()));
    }

    /// Returns when [`Node::rejoin`] has made the new incarnation. The caller must then start the node again, within
    /// the same process.
    pub async fn wait_to_start_again(&self) {
        self.shared.start_again.notified().await;
    }
}
