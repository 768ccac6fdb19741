//! Lets a task wait if only lost workers are left to run it.
//!
//! Such waiting needs a newer *machine version*, the version of the rules by which all nodes apply the log. The leader
//! raises that version when the first task needs it.
//!
//! Invariant: the machine version rises only if every member supports it, and only to keep such a task from
//! failing. An earlier release would fail the task instead, so earlier releases can't run in the cluster
//! afterwards.

use super::Dispatch;
use coordinator_core::command::Command;
use coordinator_core::machine::version::{HOLDS_SINCE, WAITS_FOR_LOST_SINCE};
use std::sync::Weak;

impl Dispatch {
    /// Raises the machine version if the task of this lease needs it. Call this before proposing a report that the
    /// task could not be started. If the version can't rise, that report counts as the task's failure.
    pub async fn allow_wait_for_lost_workers(&self, token: u64) {
        if self.must_raise_version_for(token) {
            self.log(Command::RaiseVersion { to: WAITS_FOR_LOST_SINCE }).await;
        }
    }

    fn must_raise_version_for(&self, token: u64) -> bool {
        let version = self.node().machine().version();
        if version >= WAITS_FOR_LOST_SINCE || !self.node().machine().only_lost_workers_are_left(token) {
            return false;
        }

        // Don't raise the version while the operator can still return to the previous release. That is possible
        // while that release's database is kept, and no hold has raised the version.
        let store = self.inner.store.get().and_then(Weak::upgrade);
        let can_downgrade = version < HOLDS_SINCE && store.is_some_and(|store| store.original().is_some());
        !can_downgrade && self.node().members_before(WAITS_FOR_LOST_SINCE).is_empty()
    }
}
