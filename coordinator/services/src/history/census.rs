//! Counts the tasks that are neither in memory nor in the database.
//!
//! Such a task is *absent*. It is also *missing*, unless retention has deleted it or it is *waived*, which means that
//! its absence is known and accepted.

use coordinator_node::Node;
use coordinator_store::{Ranges, Store, StoreError};
use std::time::Duration;

/// Task numbers that are looked up at once.
const TASKS_AT_ONCE: u64 = 32_768;
/// How long the database may take to catch up with memory.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);

/// Whether the state machine has applied at least as much of the log as the database has. That is not the case while
/// the node replays its log or rejoins the cluster.
pub(crate) fn can_count(node: &Node, store: &Store) -> bool {
    store.applied_index().max(1) <= node.machine().applied_index()
}

/// Returns the absent tasks that retention has not deleted, including the waived tasks. `progress` gets the last task
/// number of each step.
pub(crate) fn absent(
    node: &Node,
    store: &Store,
    mut progress: impl FnMut(u64) -> Result<(), StoreError>,
) -> Result<Ranges, StoreError> {
    let last_seq = node.machine().last_seq();
    let mut absent = Ranges::default();
    for first in (store.coverage().pruned_through + 1..=last_seq).step_by(TASKS_AT_ONCE as usize) {
        let last = last_seq.min(first + TASKS_AT_ONCE - 1);
        let (index, in_memory) = {
            let machine = node.machine();
            (machine.applied_index(), machine.seqs_between(first, last))
        };
        // Only tasks that have left memory are looked up. They never change again, so their rows are final once
        // the database has reached `index`.
        let evicted = Ranges::between(first, last).without(&in_memory.into_iter().collect());
        if !evicted.is_empty() {
            store.wait_for(index, CATCH_UP_LIMIT)?;
            absent = absent.union(&store.incomplete_tasks(first, last)?.intersection(&evicted));
        }
        progress(last)?;
    }

    if !can_count(node, store) {
        return Err(StoreError::Interrupted);
    }
    // Retention may have deleted more tasks during the count.
    Ok(absent.without(&Ranges::between(1, store.coverage().pruned_through)))
}

/// Infers which tasks up to `last_seq` retention has deleted, because earlier releases did not record that. These
/// are the tasks with incomplete rows, except those that have a submission but no result.
pub(super) fn deleted_by_retention(store: &Store, last_seq: u64) -> Result<Ranges, StoreError> {
    let mut deleted = Ranges::default();
    for first in (1..=last_seq).step_by(TASKS_AT_ONCE as usize) {
        let last = last_seq.min(first + TASKS_AT_ONCE - 1);
        let incomplete = store.incomplete_tasks(first, last)?;
        let without_result = store.unfinished_tasks(first, last)?;
        deleted = deleted.union(&incomplete.without(&without_result));
    }
    Ok(deleted)
}
