//! The second step of a forced synchronisation: at the next start, the fetched state replaces the old state.
//!
//! If the node can keep its log, the fetched snapshot is *swapped* in: it becomes the snapshot that the log begins with.
//! Otherwise the node gives up its log, and joins again as a new incarnation, without the fetched snapshot.

use super::{PLAN_VERSION, Plan, SyncSummary, discard_fetched, folder, read, remove, write};
use crate::node::ForkMark;
use crate::raft::identity::Identity;
use crate::raft::log::RaftLog;
use crate::raft::log_end::{self, LogEnd};
use crate::raft::snapshots::{SnapshotName, Snapshots};
use crate::raft::stored_state::lost_log;
use coordinator_config::Config;
use coordinator_core::machine::Machine;
use coordinator_store::quarantine::quarantine;
use raft::eraftpb::Snapshot;
use std::path::Path;

/// What start-up continues with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncOutcome {
    /// There was no plan, or it failed; nothing was changed.
    Nothing,
    /// The state was replaced.
    Swapped,
    /// The node has become a new incarnation, and must join its cluster as a new member.
    NewIncarnation,
}

/// Sets aside a plan that can't be carried out, so that the node starts with its old state.
pub fn give_up(data_dir: &Path, why: &str) {
    program::passing!(error, why, "the state was not replaced; the node starts with its old state");
    let plan = folder(data_dir).join("plan.json");
    if let Err(error) = std::fs::rename(&plan, plan.with_extension("failed")) {
        program::passing!(error, %error, "can't set the plan aside; it will be retried at the next start");
    }
    discard_fetched(data_dir);
}

/// Whether the log's files allow the node to keep its log.
enum LogState {
    Intact,
    /// The log's last record was cut short, so the node must catch up before it can synchronise.
    Torn,
    /// The node must become a new incarnation.
    Unusable,
}

/// Carries out the stored plan, if any. The log and the database must not be open. `is_flag_set` says whether
/// `--force-sync` is on the command line.
pub fn finish(config: &Config, identity: &mut Identity, is_flag_set: bool) -> Result<SyncOutcome, String> {
    let data_dir = &config.data_dir;
    let Some(mut plan) = read::<Plan>(data_dir, "plan.json")? else {
        discard_fetched(data_dir);
        return Ok(SyncOutcome::Nothing);
    };
    if plan.version != PLAN_VERSION {
        return Err(format!(
            "the plan to replace the state has version {}, this program supports {PLAN_VERSION}: request it again",
            plan.version
        ));
    }

    let fetched = Snapshots::new(&folder(data_dir));
    let Some(fetched_file) = fetched.path(&plan.snapshot.file) else {
        return Err(format!("the plan names `{}`, which is not a snapshot", plan.snapshot.file));
    };

    // Swap the fetched snapshot in, if the log can stay.
    let log_state = examine_log(data_dir, &plan, identity)?;
    let outcome = match log_state {
        LogState::Intact => swap_unless_forked(data_dir, &plan, &fetched_file, identity)?,
        LogState::Unusable => SyncOutcome::NewIncarnation,
        LogState::Torn => {
            program::passing!(
                warn,
                "the end of the log was torn in the meantime; the node catches up first, then request the synchronisation again"
            );
            remove_plan(data_dir)?;
            return Ok(SyncOutcome::Nothing);
        }
    };

    // Move what is replaced into quarantine.
    let needs_new_incarnation = outcome == SyncOutcome::NewIncarnation;
    if needs_new_incarnation {
        save_need_for_new_incarnation(data_dir, &mut plan)?;
    }
    let quarantined = quarantine_old_state(config, &plan, outcome)?;
    if needs_new_incarnation {
        // Renewing the identity also moves the log and the snapshots into quarantine.
        identity.renew(&plan.why).map_err(|e| e.to_string())?;
    }

    // The plan is removed last, so that the next start resumes it after a crash.
    let summary = SyncSummary {
        flag: is_flag_set,
        snapshot_index: plan.snapshot.index,
        source: plan.source.clone(),
        quarantined,
        at: jiff::Timestamp::now(),
    };
    coordinator_store::failpoint!("sync_before_done");
    write(data_dir, "done.json", &summary)?;
    coordinator_store::failpoint!("sync_after_done");
    remove_plan(data_dir)?;
    tracing::info!(
        source = %plan.source,
        index = plan.snapshot.index,
        agreed = ?plan.majority.nodes,
        new_incarnation = needs_new_incarnation,
        "replaced the state with the majority's; the old state is in quarantine"
    );
    Ok(outcome)
}

/// Checks the log's files again, because they may have changed since the plan was saved. Changes nothing.
fn examine_log(data_dir: &Path, plan: &Plan, identity: &Identity) -> Result<LogState, String> {
    if plan.new_incarnation_reason.is_some() {
        return Ok(LogState::Unusable);
    }
    if lost_log(data_dir, identity.has_participated()).is_some() {
        // The node's vote was lost with its log, so it must not vote under its old Raft id.
        return Ok(LogState::Unusable);
    }

    Ok(match log_end::check_read_only(&data_dir.join("raft")).map_err(|e| e.to_string())? {
        LogEnd::Whole => LogState::Intact,
        LogEnd::Torn { .. } => LogState::Torn,
        LogEnd::Damaged { .. } => LogState::Unusable,
    })
}

/// Records in the plan that the node must become a new incarnation, unless the plan says so already.
///
/// This must precede the renewal of the identity. If the node crashed between the renewal and the removal of the plan,
/// the next start would otherwise find nothing wrong with the new, empty log, and would swap the fetched snapshot in.
fn save_need_for_new_incarnation(data_dir: &Path, plan: &mut Plan) -> Result<(), String> {
    if plan.new_incarnation_reason.is_some() {
        return Ok(());
    }
    // The next start checks only that there is a reason, so this text also serves for a lost or damaged log.
    plan.new_incarnation_reason = Some("its log differs from the majority's".into());
    write(data_dir, "plan.json", &*plan)
}

/// Moves the database into quarantine, unless it can stay. After a swap, the old snapshots go with it. Returns the folder
/// in quarantine, if anything was moved.
fn quarantine_old_state(
    config: &Config,
    plan: &Plan,
    outcome: SyncOutcome,
) -> Result<Option<String>, String> {
    let was_swapped = outcome == SyncOutcome::Swapped;

    // A new incarnation gives up the database even if the plan says to keep it, because the database was written from the
    // discarded log. The node fetches the history from its peers again.
    let keeps_database = plan.keep_database && was_swapped;
    let mut files = if keeps_database {
        Vec::new()
    } else {
        coordinator_store::files_of(&config.db_path()).map_err(|e| e.to_string())?
    };
    if was_swapped {
        files.extend(Snapshots::new(&config.data_dir).files_where(|file| file != plan.snapshot.file));
    }

    let root = config.data_dir.join("quarantine");
    let why =
        format!("replaced by the state from {} at index {}: {}", plan.source, plan.snapshot.index, plan.why);
    let moved = quarantine(&files, &root, "force-sync", &why).map_err(|e| format!("quarantine: {e}"))?;
    Ok(moved.map(|path| path.display().to_string()))
}

/// Deletes the plan, and the snapshots that were fetched for it.
fn remove_plan(data_dir: &Path) -> Result<(), String> {
    remove(data_dir, "plan.json")?;
    discard_fetched(data_dir);
    Ok(())
}

/// Moves the fetched snapshot into the data directory, and records it in the log.
///
/// If the log differs from the majority's, nothing is replaced. For an operator's request, the result is then
/// [`SyncOutcome::NewIncarnation`]. For an automatic request, the node is marked as forked and the call fails.
fn swap_unless_forked(
    data_dir: &Path,
    plan: &Plan,
    fetched_file: &Path,
    identity: &Identity,
) -> Result<SyncOutcome, String> {
    let name = &plan.snapshot;
    // A start that crashed may have moved the snapshot already.
    let snapshot_home = if fetched_file.exists() { folder(data_dir) } else { data_dir.to_owned() };
    let machine = Snapshots::new(&snapshot_home).read(name).map_err(|e| e.to_string())?;
    let log = RaftLog::open(&data_dir.join("raft")).map_err(|e| e.to_string())?;

    let points: Vec<_> = machine.checkpoints().map(|point| (point.index, point.log_chain)).collect();
    if let Some(why) = log.departs_from(&points)? {
        if plan.automatic {
            return Err(ForkMark::set(data_dir, identity.incarnation(), why).evidence);
        }
        program::passing!(
            error,
            why,
            "the log differs from the majority's and can't be kept; the node rejoins as a new member"
        );
        return Ok(SyncOutcome::NewIncarnation);
    }

    Snapshots::new(data_dir).take_over(fetched_file, name).map_err(|e| e.to_string())?;
    coordinator_store::failpoint!("sync_before_log");
    log.replace_state(&snapshot_message(name, &machine))?;
    coordinator_store::failpoint!("sync_after_log");
    Ok(SyncOutcome::Swapped)
}

/// Builds the Raft message that refers to the snapshot's file.
fn snapshot_message(name: &SnapshotName, machine: &Machine) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = name.index;
    metadata.term = name.term;
    metadata.set_conf_state(machine.members().conf_state());
    snapshot.data = serde_json::to_vec(name).unwrap_or_default().into();
    snapshot
}

#[cfg(test)]
mod tests {
    use super::super::agreement::MajorityState;
    use super::*;
    use crate::raft::identity::Founding;
    use coordinator_store::{Store, StoreOptions};

    /// A founded node with its own database, and a plan to replace its state.
    fn planned(data_dir: &Path, new_incarnation: Option<&str>, keep_database: bool) -> (Config, Identity) {
        let config = serde_json::json!({"node_id": "n1", "host": "127.0.0.1", "data_dir": data_dir});
        let config: Config = serde_json::from_value(config).unwrap();
        let mut identity = Identity::open(data_dir, "n1").unwrap();
        let founding =
            Founding { cluster_id: "c".into(), members: vec![], machine_version: 1, restored_from: None };
        identity.accept(&founding).unwrap();
        identity.set_founded().unwrap();
        let raft = data_dir.join("raft");
        std::fs::create_dir(&raft).unwrap();
        let log = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats/log-1.raftlog");
        std::fs::copy(log, raft.join("0000000000000001.raftlog")).unwrap();
        Store::open(config.db_path(), StoreOptions::default()).unwrap().0.close();
        let name = serde_json::json!({"file": "00000000000000000007-00.snapshot", "index": 7, "term": 7,
            "bytes": 1, "hash": "0"});
        let plan = Plan {
            version: 1,
            snapshot: serde_json::from_value(name).unwrap(),
            source: "n2".into(),
            majority: MajorityState { nodes: vec![], index: 7, checksum: "0".into(), log_chain: "0".into() },
            new_incarnation_reason: new_incarnation.map(str::to_owned),
            keep_database,
            automatic: false,
            why: "a test".into(),
        };
        write(data_dir, "plan.json", &plan).unwrap();
        (config, identity)
    }

    fn databases_in_quarantine(data_dir: &Path) -> usize {
        let folders = data_dir.join("quarantine").read_dir().into_iter().flatten().flatten();
        folders.filter(|folder| folder.path().join("coordinator.duckdb").exists()).count()
    }

    #[test]
    fn the_database_of_another_history_goes_with_its_log() {
        for keep_database in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            let data_dir = folder.path();
            let (config, mut identity) = planned(data_dir, Some("another chain"), keep_database);
            let old = identity.incarnation().to_owned();
            assert_eq!(finish(&config, &mut identity, false), Ok(SyncOutcome::NewIncarnation));
            assert_ne!(identity.incarnation(), old);
            assert!(!config.db_path().exists() && log_end::files(&data_dir.join("raft")).unwrap().is_empty());
            assert_eq!(databases_in_quarantine(data_dir), 1);
            assert_eq!(finish(&config, &mut identity, false), Ok(SyncOutcome::Nothing));
            // The one that takes its place begins at nothing, and so takes in what the peers have.
            let (store, index) = Store::open(config.db_path(), StoreOptions::default()).unwrap();
            assert_eq!(index, 0);
            store.close();
        }
    }

    #[test]
    fn a_plan_of_another_version_is_put_aside_by_name() {
        let folder = tempfile::tempdir().unwrap();
        let (config, mut identity) = planned(folder.path(), Some("another chain"), false);
        let mut plan: Plan = read(folder.path(), "plan.json").unwrap().unwrap();
        plan.version = 2;
        write(folder.path(), "plan.json", &plan).unwrap();
        let why = finish(&config, &mut identity, false).unwrap_err();
        assert!(why.contains("has version 2, this program supports 1"), "{why}");
        assert!(config.db_path().exists() && folder.path().join("raft").exists(), "nothing was touched");
        give_up(folder.path(), &why);
        assert_eq!(finish(&config, &mut identity, false), Ok(SyncOutcome::Nothing));
    }

    #[test]
    fn another_programs_file_in_the_databases_place_stays() {
        let folder = tempfile::tempdir().unwrap();
        let (config, mut identity) = planned(folder.path(), Some("another chain"), false);
        std::fs::remove_file(folder.path().join("coordinator.duckdb.owner")).unwrap();
        assert_eq!(finish(&config, &mut identity, false), Ok(SyncOutcome::NewIncarnation));
        assert!(config.db_path().exists());
    }

    #[test]
    fn a_log_found_damaged_at_the_end_is_remembered_before_anything_is_moved() {
        let folder = tempfile::tempdir().unwrap();
        let data_dir = folder.path();
        let (config, mut identity) = planned(data_dir, None, false);
        let log = data_dir.join("raft/0000000000000001.raftlog");
        let mut bytes = std::fs::read(&log).unwrap();
        bytes[100] ^= 1;
        std::fs::write(&log, bytes).unwrap();
        // Something breaks off half-way; the next start must not put the state under an empty log.
        std::fs::write(data_dir.join("quarantine"), b"in the way").unwrap();
        let old = identity.incarnation().to_owned();
        let why = finish(&config, &mut identity, false).unwrap_err();
        assert!(why.contains("quarantine"), "{why}");
        assert_eq!(identity.incarnation(), old);
        let plan: Plan = read(data_dir, "plan.json").unwrap().unwrap();
        assert!(plan.new_incarnation_reason.is_some(), "{plan:?}");
        std::fs::remove_file(data_dir.join("quarantine")).unwrap();
        assert_eq!(finish(&config, &mut identity, false), Ok(SyncOutcome::NewIncarnation));
        assert_eq!(databases_in_quarantine(data_dir), 1);
    }

    #[test]
    fn a_node_whose_log_is_gone_does_not_keep_its_name() {
        let folder = tempfile::tempdir().unwrap();
        let (config, mut identity) = planned(folder.path(), None, false);
        identity.note_boot(2, (1, 1)).unwrap();
        std::fs::remove_dir_all(folder.path().join("raft")).unwrap();
        assert_eq!(finish(&config, &mut identity, false), Ok(SyncOutcome::NewIncarnation));
    }

    #[test]
    fn a_plan_that_is_given_up_leaves_no_snapshot_behind() {
        let data_dir = tempfile::tempdir().unwrap();
        planned(data_dir.path(), None, false);
        let fetched = Snapshots::new(&folder(data_dir.path()));
        fetched.write_machine(&mut Machine::new()).unwrap();
        give_up(data_dir.path(), "a test");
        assert!(fetched.complete_files().is_empty());
    }
}
