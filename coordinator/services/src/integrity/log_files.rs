//! The log check: every record's checksum on disk, the snapshot's hash, and the hash chain over the entries.
//!
//! The *chain* is a running hash, to which each entry is added in turn. The state machine computes it while it applies the
//! log, and keeps its value at some recent indexes, the *checkpoints*. Hashing the stored entries must give the same values.
//!
//! The check can find three kinds of problem:
//! - A bad record means that the log is damaged. The node stops voting if it may ([`Node::log_checked`]).
//! - A bad snapshot file leaves the log intact. The node replaces the snapshot by itself.
//! - A file that can't be opened, for lack of descriptors or permissions, may still be intact. The check reports that
//!   it skipped the file.

use super::{DutyCycle, Outcome};
use api::cluster::Role;
use coordinator_core::machine::checksum::chain;
use coordinator_node::Node;
use coordinator_node::raft::log_end;
use coordinator_node::raft::log_error::LogReadError;
use coordinator_node::raft::snapshots::SnapshotError;
use rustix::io::Errno;
use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// A record may still be half written, so it is read up to this many times.
const MAX_READS: u32 = 10;
const REREAD_PAUSE: Duration = Duration::from_millis(100);
/// Entries read at once.
const ENTRIES_AT_ONCE: usize = 256;
/// Stands in for a bad record's offset when the disk returns an I/O error. Two such errors in a row then count as damage,
/// like two reads that fail at the same record.
const IO_ERROR_OFFSET: usize = usize::MAX;

/// The result of reading a log file.
#[derive(Debug, PartialEq, Eq)]
enum Content {
    /// The number of records, all of which are valid.
    Sound(u64),
    /// A completely written record is invalid, even when it is read from the disk again.
    Damaged(String),
    /// The file could not be read, so its content is unknown.
    Unread(String),
}

/// Checks the log's files in `folder`, then the newest snapshot, and then the chain.
pub(super) fn check(folder: &Path, node: &Node, pace: DutyCycle, stop: &CancellationToken) -> Outcome {
    let mut checked = 0;
    // The reason for each file that could not be read.
    let mut unread = Vec::new();

    let files = log_end::files(folder).unwrap_or_else(|error| {
        unread.push(format!("{}: {error}", folder.display()));
        Vec::new()
    });
    for file in files {
        let began = Instant::now();
        let write_duration = || Duration::from_millis(node.progress().log_busy_ms);
        match read(&file, write_duration, stop) {
            Content::Sound(records) => checked += records,
            Content::Damaged(why) => {
                node.log_checked(Some(format!("the log is damaged in {}: {why}", file.display())));
                let why = format!("{}: {why}; `role_detail` in /api/status says what to do", file.display());
                return Outcome::Damaged(checked, why);
            }
            Content::Unread(why) => unread.push(format!("{}: {why}", file.display())),
        }
        if !pace.pause(began.elapsed(), stop) {
            return Outcome::Stopped;
        }
    }
    if unread.is_empty() {
        // Every file was read, so tell the node that its log has no damage.
        node.log_checked(None);
    }

    let began = Instant::now();
    if let Err(why) = check_snapshot(node, &mut unread) {
        return Outcome::Damaged(checked, why);
    }
    if !pace.pause(began.elapsed(), stop) {
        return Outcome::Stopped;
    }

    match follow_chain(node, pace, stop) {
        Ok(Some(entries)) if unread.is_empty() => Outcome::Sound(checked + entries),
        Ok(Some(entries)) => Outcome::CouldNotRun(checked + entries, unread.join("; ")),
        Ok(None) => Outcome::Stopped,
        // If a file could not be read, that may also be why the chain failed. So the failure proves no damage.
        Err(why) if !unread.is_empty() => {
            Outcome::CouldNotRun(checked, format!("{}; {why}", unread.join("; ")))
        }
        Err(LogReadError::Unavailable(why)) => Outcome::CouldNotRun(checked, why),
        Err(LogReadError::Damaged(why)) => Outcome::Damaged(
            checked,
            format!("{why}; to replace the log: {}", node.repair_command_line("force-sync")),
        ),
    }
}

/// Checks the newest snapshot's hash, and fails if the file is damaged. The node is then told to replace the file. If the
/// file can't be opened, the reason is added to `unread`.
fn check_snapshot(node: &Node, unread: &mut Vec<String>) -> Result<(), String> {
    let Some(name) = node.snapshots().newest() else { return Ok(()) };
    let Err(error) = node.snapshots().check(&name) else { return Ok(()) };
    let was_replaced_meanwhile = node.snapshots().newest().as_ref() != Some(&name);
    if was_replaced_meanwhile {
        return Ok(());
    }

    match &error {
        SnapshotError::Io { source, .. } if may_be_sound(source) => {
            unread.push(error.to_string());
            Ok(())
        }
        _ => {
            node.snapshots().note_damaged(&name);
            Err(format!("{error}; the node takes a new one by itself"))
        }
    }
}

/// Whether a file may be intact despite this error. False if the file is gone, or the disk can't read it back.
fn may_be_sound(error: &std::io::Error) -> bool {
    error.kind() != ErrorKind::NotFound && error.raw_os_error() != Some(Errno::IO.raw_os_error())
}

/// Reads the records of a file. `write_duration` returns how long the log's current write has taken.
///
/// A record may look bad only because it is half written. So the file counts as damaged only if a second read, from
/// the disk, fails at the same offset, and any write that was running at the first read has ended.
fn read(file: &Path, write_duration: impl Fn() -> Duration, stop: &CancellationToken) -> Content {
    let mut last_bad_offset = None;
    for _ in 0..MAX_READS {
        // The previous read was at least `REREAD_PAUSE` ago. If the current write has run for less time than that, it
        // began after that read. So the write that was running then has ended.
        let earlier_write_ended = write_duration() < REREAD_PAUSE;
        let bypass_page_cache = last_bad_offset.is_some();
        // The outer error means that the file could not be read, and the inner error that a record is invalid.
        let (bad_offset, why) = match log_end::count_records(file, bypass_page_cache) {
            Ok(Ok(records)) => return Content::Sound(records),
            Ok(Err((offset, why))) => (offset, format!("the record at byte {offset} is invalid: {why}")),
            // The log has purged the file meanwhile, so none of its records are needed.
            Err(error) if error.kind() == ErrorKind::NotFound => return Content::Sound(0),
            Err(error) if may_be_sound(&error) => return Content::Unread(error.to_string()),
            Err(error) => (IO_ERROR_OFFSET, format!("the disk can't read it back: {error}")),
        };

        if earlier_write_ended && last_bad_offset == Some(bad_offset) {
            return Content::Damaged(why);
        }
        last_bad_offset = Some(bad_offset);
        if stop.is_cancelled() {
            break;
        }
        std::thread::sleep(REREAD_PAUSE);
    }
    Content::Unread("its last record is still being written".into())
}

/// Recomputes the log's hash chain, and compares it with the state machine's checkpoints. Returns the number of
/// entries that were hashed, or `None` if `stop` was cancelled. If the log does not have the next entry, the comparison
/// ends there without an error.
fn follow_chain(node: &Node, pace: DutyCycle, stop: &CancellationToken) -> Result<Option<u64>, LogReadError> {
    // The chain can continue from a checkpoint only if the log still has the entry after it.
    let first_index = node.view().first_index;
    let checkpoints: Vec<_> = {
        let machine = node.machine();
        machine.checkpoints().filter(|checkpoint| checkpoint.index + 1 >= first_index).copied().collect()
    };
    let (Some(oldest), Some(newest)) = (checkpoints.first(), checkpoints.last()) else { return Ok(Some(0)) };

    let mut hashed_through = oldest.index;
    let mut hash = oldest.log_chain;
    let mut entries = 0;
    while hashed_through < newest.index {
        let began = Instant::now();
        let next_index = hashed_through + 1;
        let page = match node.log_entries(next_index, ENTRIES_AT_ONCE) {
            Ok(page) => page,
            // The error is no sign of damage if the entries were compacted meanwhile, or if Raft has ended.
            Err(_) if node.view().first_index > next_index || node.view().role == Role::Failed => break,
            Err(LogReadError::Damaged(why)) => {
                return Err(LogReadError::Damaged(format!(
                    "entries from {next_index} on can't be read: {why}"
                )));
            }
            Err(unavailable) => return Err(unavailable),
        };
        let has_next_entry = page.first().is_some_and(|(index, ..)| *index == next_index);
        if !has_next_entry {
            break;
        }

        for (index, term, _, data) in page {
            hash = chain(hash, index, term, &data);
            hashed_through = index;
            entries += 1;
            if checkpoints.iter().any(|checkpoint| checkpoint.index == index && checkpoint.log_chain != hash)
            {
                return Err(LogReadError::Damaged(format!(
                    "the entries up to index {index} are not those that were applied: their log chain does not match"
                )));
            }
        }
        if !pace.pause(began.elapsed(), stop) {
            return Ok(None);
        }
    }
    Ok(Some(entries))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coordinator_node::raft::log::{open_engine, write_entries_for_test};

    fn read_idle(file: &Path) -> Content {
        read(file, || Duration::ZERO, &CancellationToken::new())
    }

    #[test]
    fn only_a_bad_record_is_damage() {
        let folder = tempfile::tempdir().unwrap();
        let engine = open_engine(folder.path()).unwrap();
        (1..=10).for_each(|index| write_entries_for_test(&engine, index));
        drop(engine);
        let file = log_end::files(folder.path()).unwrap().pop().unwrap();
        assert_eq!(read_idle(&file), Content::Sound(10));
        assert_eq!(read_idle(&file.with_extension("purged")), Content::Sound(0));
        // Whatever can't be opened: a folder can't be read, even by root.
        assert!(matches!(read_idle(folder.path()), Content::Unread(_)));
        for errno in [Errno::MFILE, Errno::NFILE, Errno::ACCESS] {
            assert!(may_be_sound(&errno.into()), "{errno}");
        }
        let mut bytes = std::fs::read(&file).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(&file, &bytes).unwrap();
        assert!(matches!(read_idle(&file), Content::Damaged(why) if why.contains("at byte")));
        let hangs = read(&file, || REREAD_PAUSE, &CancellationToken::new());
        assert!(matches!(hangs, Content::Unread(_)), "the same write goes on all the time: {hangs:?}");
        for length in [0, 4096] {
            std::fs::write(&file, vec![0; length]).unwrap();
            assert!(matches!(read_idle(&file), Content::Damaged(why) if why.contains("at byte 0")));
        }
    }
}
