//! Notices that the database's file was deleted while it is open, and runs the database check at once. The check
//! saves the open file back to disk. A restart before the next periodic check would otherwise lose the history.

use super::{DutyCycle, Integrity, Part};
use api::cluster::Role;
use program::condition::Reason;
use tokio_util::sync::CancellationToken;

/// The number of polls, a second apart, between two attempts to save the file.
const RETRY_POLLS: u32 = 60;

impl Integrity {
    /// Checks that the database's file exists. `missed` counts the polls in a row that did not find it.
    pub(super) fn watch_for_deletion(&self, missed: &mut u32, stop: &CancellationToken) {
        let inner = &*self.inner;
        let condition = Reason::DatabaseDeleted.about("");

        // Act only if the database alone is gone. If the log is gone too, or the node has failed, the operator gets
        // other instructions.
        if !inner.store.is_unlinked() || !inner.log_folder.exists() || inner.node.view().role == Role::Failed
        {
            *missed = 0;
            return condition.clear();
        }

        *missed += 1;
        // Try at the second poll, and then once per `RETRY_POLLS`. At the first poll, the rest of the directory may
        // be about to be deleted too.
        if *missed % RETRY_POLLS != 2 {
            return;
        }

        // Cancel the periodic check, which would otherwise make this check wait.
        inner.scrubbing.lock().current_pass.cancel();
        let result = self.check(Part::Db, DutyCycle::unpaced(), stop, &drop);
        let Some(result) = result else { return };
        if !inner.store.is_unlinked() {
            return;
        }

        condition.raise(
            format!("its database was deleted, and a restart would lose its history; the check that saves it was {}", result.check.detail),
            format!(
                "Don't restart it. A large database takes minutes to save; otherwise fix what the error names, and the node tries again. If a peer has the whole history, you can instead run `{}`.",
                inner.node.repair_command_line("rebuild-db")
            ),
        );
    }
}
