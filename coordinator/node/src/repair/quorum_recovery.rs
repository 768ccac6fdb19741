//! Founds a new cluster from the data of a surviving node (a *survivor*), when the quorum is lost for good.
//!
//! Without a quorum, Raft can't determine what was committed, so an operator decides. The operator is shown where
//! each survivor's log ends, and the survivor with the most up-to-date log becomes the only voter of a *new*
//! cluster. Every entry in that log then counts as committed, even one that the old cluster never committed.
//! Entries that only the lost nodes had are lost.
//!
//! Invariants:
//! - Examining a survivor does not change its log, because a copy of the log is read.
//! - The new cluster gets a new id and the node a new incarnation, so that a lost node that returns can't take part
//!   in the new cluster.
//! - The old log and snapshots go into quarantine only after their replacements have been written completely. After
//!   a crash, the next start finishes the change (see [`crate::raft::identity`]).
//! - If the lost nodes may still be running behind a network partition, the new cluster begins in maintenance. The
//!   old cluster could otherwise run the same pending tasks.
//! - Fencing tokens and run numbers jump ahead, since the lost nodes may have issued some that no survivor saw.

use crate::raft::DataError;
use crate::raft::identity::{Founding, Identity, Member, STAGE, random_hex};
use crate::raft::log::RaftLog;
use crate::raft::log_end::{self, LogEnd};
use crate::raft::snapshots::{SnapshotName, Snapshots};
use crate::raft::stored_state;
use coordinator_core::machine::Machine;
use coordinator_core::replica::LogPosition;
use program::stop_mark::StopMark;
use raft::eraftpb::{ConfState, HardState, Snapshot};
use serde::Serialize;
use std::path::{Path, PathBuf};

/// How many fencing tokens the new cluster skips. This is more than the lost log entries can have issued.
const SKIPPED_TOKENS: u64 = 1_000_000;

/// What one survivor holds.
#[derive(Debug, Clone, Serialize)]
pub struct Survivor {
    pub data_dir: PathBuf,
    pub node_id: String,
    /// The id of the survivor's old cluster.
    pub cluster_id: String,
    /// The term of the last entry in the survivor's log.
    pub last_term: u64,
    /// The index of the last entry in the survivor's log.
    pub last_index: u64,
    /// The highest index that the survivor knows to be committed.
    pub commit_index: u64,
    /// Whether the log's last record was torn, so that later entries may be missing.
    pub torn: bool,
    /// The number of tasks in memory after the whole log is applied.
    pub tasks: u64,
    /// The last members that the survivor knew, each as `id=host:port`.
    pub members: Vec<String>,
}

/// Why a survivor can't be read, or why no cluster can be founded from it.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// Its files can't be used, or a process is still running on them.
    #[error(transparent)]
    Files(#[from] DataError),
    /// The content of its files can't be used.
    #[error("{path}: {why}")]
    Unusable {
        path: PathBuf,
        /// Why, and what to do.
        why: String,
    },
}

/// A survivor whose data directory is locked, with the state machine that results from its whole log.
pub struct ExaminedSurvivor {
    pub survivor: Survivor,
    identity: Identity,
    machine: Machine,
    /// The survivor as a member of the new cluster, with a new incarnation.
    founder: Member,
}

/// Reads a survivor's data directory, which must not be in use. It changes nothing, except that an interrupted
/// change in the directory is finished or undone.
pub fn examine(data_dir: &Path) -> Result<ExaminedSurvivor, RecoverError> {
    let unusable = |why: String| RecoverError::Unusable { path: data_dir.into(), why };
    // If this runs as root, the files that it creates must still belong to the node's user.
    program::owner::create_for_owner_of(|| Some(data_dir.to_owned()));
    let identity = Identity::open_for_repair(data_dir)?;
    let founding = match identity.founding() {
        Some(founding) if identity.founded() => founding.clone(),
        _ => return Err(unusable("does not belong to a cluster member: there is nothing to recover".into())),
    };

    if let Some(why) = stored_state::lost_log(data_dir, identity.has_participated()) {
        return Err(unusable(format!("{why}; use another survivor")));
    }
    let end = log_end::check_read_only(&data_dir.join("raft"))?;
    if let LogEnd::Damaged { offset, why, .. } = &end {
        return Err(unusable(format!("its log is damaged at byte {offset}: {why}; use another survivor")));
    }

    let log = stored_state::open_copy(data_dir, &end).map_err(unusable)?;
    let recovered = log.recovered(founding.membership().conf_state()).map_err(unusable)?;
    let machine = stored_state::replay(data_dir, &founding, &log, &recovered).map_err(unusable)?;

    let members = last_known_members(&identity, &founding);
    let address =
        own_address(&identity, &founding).ok_or_else(|| unusable("does not know its own address".into()))?;
    let founder = Member { node_id: identity.node_id().into(), incarnation: random_hex()?, address };

    let survivor = Survivor {
        data_dir: data_dir.into(),
        node_id: identity.node_id().into(),
        cluster_id: founding.cluster_id,
        last_term: recovered.last.term,
        last_index: recovered.last.index,
        commit_index: recovered.hard_state.commit,
        torn: end != LogEnd::Whole || data_dir.join("raft").join(log_end::SUSPECT_MARK).exists(),
        tasks: machine.task_counts().values().sum(),
        members,
    };
    Ok(ExaminedSurvivor { survivor, identity, machine, founder })
}

/// The members that the survivor last knew, each as `id=host:port`. If it recorded none, these are the founders.
fn last_known_members(identity: &Identity, founding: &Founding) -> Vec<String> {
    let known = &identity.known().members;
    let last_members = if known.is_empty() { &founding.members } else { known };
    let mut members: Vec<String> =
        last_members.iter().map(|m| format!("{}={}", m.node_id, m.address)).collect();
    members.sort();
    members
}

/// The survivor's address among the members that it last knew, or else among the founders.
fn own_address(identity: &Identity, founding: &Founding) -> Option<String> {
    let known = &identity.known().members;
    let member = known.iter().chain(&founding.members).find(|m| m.node_id == identity.node_id())?;
    Some(member.address.clone())
}

/// The position of the survivor whose log is the most up to date, by Raft's rule for elections. In a tie, the higher
/// commit index wins, and then the earlier position.
pub fn best(survivors: &[ExaminedSurvivor]) -> Option<usize> {
    (0..survivors.len()).max_by_key(|&position| {
        let survivor = &survivors[position].survivor;
        (survivor.last_term, survivor.last_index, survivor.commit_index, std::cmp::Reverse(position))
    })
}

/// Creates a new cluster whose only member is this survivor, and returns the cluster's id. The cluster begins in
/// maintenance if `others_may_run`, that is, if the lost nodes may still be running.
pub fn found(examined: ExaminedSurvivor, others_may_run: bool) -> Result<String, RecoverError> {
    let ExaminedSurvivor { survivor, mut identity, mut machine, founder } = examined;
    let data_dir = survivor.data_dir;
    let unusable = |why: String| RecoverError::Unusable { path: data_dir.clone(), why };
    // If this runs as root, the files that it creates must still belong to the node's user.
    program::owner::create_for_owner_of(|| Some(data_dir.clone()));

    let cluster_id = random_hex()?;
    let founding = Founding {
        cluster_id: cluster_id.clone(),
        members: vec![founder.clone()],
        machine_version: machine.version(),
        restored_from: Some(survivor.cluster_id),
    };

    // Turn the survivor's state into the first state of the new cluster.
    machine.skip_tokens(SKIPPED_TOKENS);
    machine.skip_lost_numbers(jiff::Timestamp::now().as_millisecond());
    if others_may_run {
        // This turns maintenance on.
        machine.hold_back();
    }
    let mut members = founding.membership();
    members.changed_index = survivor.last_index;
    let version = machine.version();
    machine.found(members.clone(), version);

    // Mark the node as stopped on purpose, so that no recovery daemon starts the new cluster before the operator does.
    StopMark::leave(&data_dir).map_err(|e| unusable(e.to_string()))?;

    // Write the new files beside the old ones. The change of identity then puts them in the old ones' place.
    let last_entry = LogPosition { index: survivor.last_index, term: survivor.last_term };
    stage_snapshot_and_log(&data_dir, &mut machine, members.conf_state(), last_entry)?;
    coordinator_store::failpoint!("recover_before_identity");
    identity.begin_recovered(
        &founder.incarnation,
        founding,
        "a new cluster was created from this node (recover-quorum)",
    )?;
    Ok(cluster_id)
}

/// Writes a snapshot of `machine`, and an empty log that begins with it, into the subfolder [`STAGE`]. `last_entry` is the
/// end of the survivor's old log.
fn stage_snapshot_and_log(
    data_dir: &Path,
    machine: &mut Machine,
    conf_state: ConfState,
    last_entry: LogPosition,
) -> Result<(), RecoverError> {
    let unusable = |why: String| RecoverError::Unusable { path: data_dir.into(), why };
    let stage = data_dir.join(STAGE);
    if stage.exists() {
        // An interrupted attempt has left this folder behind.
        std::fs::remove_dir_all(&stage).map_err(|e| unusable(e.to_string()))?;
    }

    let name = Snapshots::new(&stage).write_machine(machine).map_err(|e| unusable(e.to_string()))?;
    let snapshot = snapshot_message(&name, conf_state);

    let hard_state = HardState {
        // The new cluster begins in the term after that of the survivor's last entry.
        term: last_entry.term + 1,
        commit: last_entry.index,
        ..HardState::default()
    };
    coordinator_store::failpoint!("recover_before_log");
    let log = RaftLog::open(&stage.join("raft"))?;
    log.begin_at(&snapshot, last_entry, &hard_state).map_err(unusable)?;
    Ok(())
}

fn snapshot_message(name: &SnapshotName, conf_state: ConfState) -> Snapshot {
    let mut snapshot =
        Snapshot { data: serde_json::to_vec(name).unwrap_or_default().into(), ..Snapshot::default() };
    let metadata = snapshot.mut_metadata();
    metadata.index = name.index;
    metadata.term = name.term;
    metadata.set_conf_state(conf_state);
    snapshot
}
