//! The state that a node's files hold: its snapshot, and the log after it.
//!
//! A start, `coordinator check-log` and `coordinator recover-quorum` all read it here, so that none of them
//! accepts files that another would refuse.

use super::identity::Founding;
use super::log::RaftLog;
use super::log_end::{self, LogEnd};
use super::snapshots::{SnapshotError, SnapshotName, Snapshots};
use coordinator_core::command::Batch;
use coordinator_core::machine::Machine;
use coordinator_core::machine::members::MemberChange;
use coordinator_core::machine::version::admit_founding;
use coordinator_core::replica::RecoveredLog;
use raft::eraftpb::EntryType;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Entries read at a time.
const PAGE_ENTRIES: usize = 1_000;

/// What the log's entries are applied to.
pub enum Base {
    /// The snapshot that the log names, and the state in it.
    Snapshot(SnapshotName, Box<Machine>),
    /// An empty state, because the log holds every entry. If the log names a snapshot that can't be read, this has its
    /// name and the error.
    Empty(Option<(SnapshotName, SnapshotError)>),
}

/// Why the files don't hold the whole state.
#[derive(Debug, thiserror::Error)]
pub enum Incomplete {
    /// The snapshot can't be read. The log is intact, so a state from other nodes can take the snapshot's place.
    #[error("{0}; the log before it is gone")]
    Snapshot(SnapshotError),
    /// The log itself is unreadable or lacks entries.
    #[error("{0}")]
    Log(String),
}

/// Returns an error message if the node's log has disappeared. A missing log counts only if the node is known to have had
/// one: a snapshot proves that, and so does an earlier contact with a peer (`has_participated`).
pub fn lost_log(data_dir: &Path, has_participated: bool) -> Option<String> {
    let folder = data_dir.join("raft");
    let had_one = has_participated || !Snapshots::new(data_dir).complete_files().is_empty();
    let has_none = log_end::files(&folder).is_ok_and(|files| files.is_empty());
    (had_one && has_none).then(|| format!("the log in {} is gone", folder.display()))
}

/// Reads and verifies the snapshot that the log names, and checks that the log continues where it ends.
pub fn base(snapshots: &Snapshots, log: &RaftLog, recovered: &RecoveredLog) -> Result<Base, Incomplete> {
    let name =
        recovered.snapshot.as_ref().map(|named| serde_json::from_slice::<SnapshotName>(named.get_data()));
    let name = name
        .transpose()
        .map_err(|e| Incomplete::Log(format!("the snapshot's name in the log can't be read: {e}")))?;
    // Without a readable snapshot, the state can be rebuilt only from a log that was never compacted.
    let is_uncompacted = recovered.truncated.index == 0;
    let (index, base) = match name.map(|name| (snapshots.read(&name), name)) {
        None => (0, Base::Empty(None)),
        Some((Ok(machine), name)) => (name.index, Base::Snapshot(name, Box::new(machine))),
        Some((Err(error), name)) if is_uncompacted => (0, Base::Empty(Some((name, error)))),
        Some((Err(error), _)) => return Err(Incomplete::Snapshot(error)),
    };

    let (first_on_disk, _) = log.bounds();
    let first = first_on_disk.max(recovered.truncated.index + 1);
    if first > index + 1 {
        let from = index + 1;
        let to = first - 1;
        return Err(Incomplete::Log(format!(
            "the log lacks entries {from} to {to}, and no snapshot holds them"
        )));
    }
    Ok(base)
}

/// The state at the end of the log, uncommitted entries included. Its members are those of the snapshot.
pub fn replay(
    data_dir: &Path,
    founding: &Founding,
    log: &RaftLog,
    recovered: &RecoveredLog,
) -> Result<Machine, String> {
    admit_founding(founding.machine_version)?;
    let mut machine = match base(&Snapshots::new(data_dir), log, recovered).map_err(|e| e.to_string())? {
        Base::Snapshot(_, machine) => *machine,
        Base::Empty(_) => {
            let mut machine = Machine::new();
            machine.found(founding.membership(), founding.machine_version);
            machine
        }
    };

    let begin = machine.applied_index();
    let end = recovered.last.index;
    if begin > end {
        return Err(format!("the snapshot is at index {begin}, but the log ends at {end}"));
    }

    while machine.applied_index() < end {
        let next = machine.applied_index() + 1;
        let entries =
            log.page(next, PAGE_ENTRIES).map_err(|e| format!("reading the log from entry {next} on: {e}"))?;
        if entries.first().is_none_or(|entry| entry.index != next) {
            return Err(format!("entry {next} of the log is missing"));
        }

        for entry in entries {
            let unusable = |why: String| format!("entry {} of the log: {why}", entry.index);
            if entry.get_entry_type() != EntryType::EntryNormal {
                MemberChange::decode(&entry.data).map_err(unusable)?;
            } else if !entry.data.is_empty() {
                let batch = Batch::decode(&entry.data).map_err(|e| unusable(e.to_string()))?;
                for command in &batch.commands {
                    machine.admit(command).map_err(unusable)?;
                    machine.apply_logged(entry.index, entry.term, &batch, command, &mut Vec::new());
                }
            }
            machine.finish_entry(entry.index, entry.term, &entry.data);
        }
    }
    Ok(machine)
}

/// Opens the log for reading, without its lock and without changing it. A torn end is left out.
///
/// The engine locks its folder and writes to the newest files, so it gets a scratch folder with copies of those
/// and links to the rest. That folder is removed at once; the engine keeps the files open.
pub fn open_copy(data_dir: &Path, end: &LogEnd) -> Result<RaftLog, String> {
    let folder = data_dir.join("raft");
    let copy_into = |place: &Path| {
        let private = std::fs::Permissions::from_mode(0o700);
        let scratch = tempfile::Builder::new().prefix(".log-copy-").permissions(private).tempdir_in(place)?;
        log_end::mirror(&folder, scratch.path()).map(|()| scratch)
    };
    // A container may have no writable /tmp, so two more places are tried. If all fail, the first error is reported.
    let scratch = copy_into(&std::env::temp_dir())
        .or_else(|error| copy_into(Path::new("/dev/shm")).or_else(|_| copy_into(data_dir)).map_err(|_| error))
        .map_err(|e| {
            format!("can't copy the log in {} to a temporary folder (TMPDIR): {e}", folder.display())
        })?;
    if matches!(end, LogEnd::Torn { .. }) {
        log_end::check_and_cut(scratch.path(), &scratch.path().join("cut")).map_err(|e| e.to_string())?;
    }

    // Errors name the real folder, because the scratch folder is gone by the time they are read.
    let copy = scratch.path().display().to_string();
    let original = folder.display().to_string();
    RaftLog::open(scratch.path()).map_err(|error| error.to_string().replace(&copy, &original))
}
