//! Recovers a node whose snapshot is damaged, and whose log does not begin early enough to rebuild the state.
//!
//! The node's term, vote and log are intact. Without a state, the node does not take part in Raft, so nothing
//! relies on it. It therefore starts a `force_sync` by itself, which replaces its state with the majority's. Its
//! identity, vote, log and database stay.
//!
//! Invariant: the recovery is not repeated without end. A disk that damages one file may damage the next;
//! after [`MAX_RECOVERIES`] times in a day an operator has to decide.

use super::force_sync::{Request, read, sync_state, write};
use crate::node::Node;
use coordinator_config::Config;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

/// The most automatic recoveries within `WITHIN_HOURS`.
pub const MAX_RECOVERIES: usize = 3;
const WITHIN_HOURS: i64 = 24;
/// The pause after the first failed attempt. It doubles after each further failure, up to `MAX_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// The file in the `force_sync` folder that holds the [`SelfRepairTimes`].
const FILE: &str = "unasked.json";

/// When the node recovered its state by itself.
#[derive(Debug, Default, Serialize, Deserialize)]
struct SelfRepairTimes {
    at: Vec<jiff::Timestamp>,
}

/// Recovers the state of a node that has lost it; returns at once if it has not. Otherwise the process
/// restarts, or the log says why the state can't be recovered.
pub async fn recover_state(node: &Node, config: &Config) {
    let Some(why) = node.lost_state() else { return };
    if node.is_alone() {
        program::diagnosed!(
            "log_damaged",
            error,
            why,
            "this is the only node of its cluster, so no other node has its state: restore a backup (coordinator restore)"
        );
        return;
    }

    let force_sync_command = node.repair_command_line("force-sync");
    let mut pause = FIRST_PAUSE;
    loop {
        match may_begin(&config.data_dir, jiff::Timestamp::now()) {
            Ok(true) => {}
            Ok(false) => {
                program::diagnosed!(
                    "log_damaged",
                    error,
                    "the state was recovered {MAX_RECOVERIES} times in a day and is damaged again: check this node's disk, then run: {force_sync_command}"
                );
                return;
            }
            Err(why) => {
                program::diagnosed!(
                    "log_damaged",
                    error,
                    why,
                    "can't read when the state was last recovered; not recovering it"
                );
                return;
            }
        }

        // If another caller has already begun a forced synchronisation, wait and try again.
        if let Ok(operation) =
            node.operation_book().begin_alone_cancellable("force_sync", "recovering a damaged state")
        {
            let cancellation = operation.token().clone();
            let request = Request { why: why.clone(), keep_database: true, by_hand: false };
            if sync_state(node, config, &request, operation).await.is_ok() {
                if let Err(why) = record_recovery(&config.data_dir, jiff::Timestamp::now()) {
                    program::passing!(warn, why, "can't record that the state was recovered");
                }
                return;
            }
            if cancellation.is_cancelled() {
                program::diagnosed!(
                    "log_damaged",
                    warn,
                    "recovery of the state was cancelled; to start it again: {force_sync_command}"
                );
                return;
            }
        }

        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(MAX_PAUSE);
    }
}

/// Reads the times of the automatic recoveries within `WITHIN_HOURS` of `now`.
fn recent_recoveries(data_dir: &Path, now: jiff::Timestamp) -> Result<SelfRepairTimes, String> {
    let mut recoveries: SelfRepairTimes = read(data_dir, FILE)?.unwrap_or_default();
    // Times far in the future are dropped too, because they come from a clock that was wrong.
    recoveries.at.retain(|at| now.duration_since(*at).as_hours().abs() < WITHIN_HOURS);
    Ok(recoveries)
}

fn may_begin(data_dir: &Path, now: jiff::Timestamp) -> Result<bool, String> {
    Ok(recent_recoveries(data_dir, now)?.at.len() < MAX_RECOVERIES)
}

/// Records an automatic recovery at `now`.
fn record_recovery(data_dir: &Path, now: jiff::Timestamp) -> Result<(), String> {
    let mut recoveries = recent_recoveries(data_dir, now)?;
    recoveries.at.push(now);
    write(data_dir, FILE, &recoveries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_damages_each_new_state_ends_it() {
        let folder = tempfile::tempdir().unwrap();
        let hour = |n: i64| jiff::Timestamp::from_second(1_800_000_000 + n * 3600).unwrap();
        for n in 0..3 {
            assert_eq!(may_begin(folder.path(), hour(n)), Ok(true), "{n}");
            record_recovery(folder.path(), hour(n)).unwrap();
        }
        assert_eq!(may_begin(folder.path(), hour(3)), Ok(false));
        assert_eq!(may_begin(folder.path(), hour(23)), Ok(false));
        assert_eq!(may_begin(folder.path(), hour(24)), Ok(true), "the first was a day ago");
        std::fs::write(folder.path().join("force_sync").join(FILE), "{").unwrap();
        assert!(may_begin(folder.path(), hour(24)).is_err());
    }
}
