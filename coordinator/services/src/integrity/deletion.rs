//! Has a deleted database checked at once, which saves it. A restart before the next scrub would lose its history.

use super::{DutyCycle, Integrity, Part};
use api::cluster::Role;
use program::condition::Reason;
use tokio_util::sync::CancellationToken;

/// The looks, a second apart, between two attempts to save the file.
const RETRY_LOOKS: u32 = 60;

impl Integrity {
    /// Looks for the database's file. `missed` counts the looks in a row that did not find it.
    pub(super) fn watch_for_deletion(&self, missed: &mut u32, stop: &CancellationToken) {
        let (inner, trouble) = (&*self.inner, Reason::DatabaseDeleted.about(""));
        // A node that has lost its log too has other instructions.
        if !inner.store.is_unlinked() || !inner.log_folder.exists() || inner.node.view().role == Role::Failed
        {
            *missed = 0;
            return trouble.clear();
        }
        *missed += 1;
        // Not at the first look: the rest of the directory may be about to go.
        if *missed % RETRY_LOOKS != 2 {
            return;
        }
        inner.scrubbing.lock().until.cancel();
        let result = self.check(Part::Db, DutyCycle::unpaced(), stop, &drop);
        let Some(result) = result.filter(|_| inner.store.is_unlinked()) else { return };
        trouble.raise(
            format!("its database was deleted, and a restart would lose its history; the check that saves it was {}", result.check.detail),
            format!(
                "Don't restart it. A large database takes minutes to save; otherwise fix what the error names, and the node tries again. If a peer has the whole history, you can instead run `{}`.",
                inner.node.command("rebuild-db")
            ),
        );
    }
}
