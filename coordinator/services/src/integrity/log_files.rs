//! The log check: every record's checksum on disk, the snapshot's hash, and the hash chain over the entries.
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
        node.log_checked(None);
    }

    // A bad snapshot file is no damage of the log, so the node is told about it separately.
    let began = Instant::now();
    if let Some(name) = node.snapshots().newest()
        && let Err(error) = node.snapshots().check(&name)
        // Ignore the error if a newer snapshot has replaced this snapshot meanwhile.
        && node.snapshots().newest().as_ref() == Some(&name)
    {
        match &error {
            SnapshotError::Io { source, .. } if may_be_sound(source) => unread.push(error.to_string()),
            _ => {
                node.snapshots().note_damaged(&name);
                return Outcome::Damaged(checked, format!("{error}; the node takes a new one by itself"));
            }
        }
    }
    if !pace.pause(began.elapsed(), stop) {
        return Outcome::Stopped;
    }

    match follow_chain(node, pace, stop) {
        Ok(Some(entries)) if unread.is_empty() => Outcome::Sound(checked + entries),
        Ok(Some(entries)) => Outcome::CouldNotRun(checked + entries, unread.join("; ")),
        Ok(None) => Outcome::Stopped,
        // The files that hold the entries could not be read either.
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
        // A write that began before the last pause would have lasted longer than that pause.
        let earlier_write_ended = write_duration() < REREAD_PAUSE;
        let bypass_page_cache = last_bad_offset.is_some();
        let (bad_offset, why) = match log_end::count_records(file, bypass_page_cache) {
            Ok(Ok(records)) => return Content::Sound(records),
            Ok(Err((offset, why))) => (offset, format!("the record at byte {offset} is invalid: {why}")),
            // The log has purged the file meanwhile, so none of its records are needed.
            Err(error) if error.kind() == ErrorKind::NotFound => return Content::Sound(0),
            Err(error) if may_be_sound(&error) => return Content::Unread(error.to_string()),
            Err(error) => (usize::MAX, format!("the disk can't read it back: {error}")),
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
/// entries that were hashed, or `None` if `stop` was cancelled.
fn follow_chain(node: &Node, pace: DutyCycle, stop: &CancellationToken) -> Result<Option<u64>, LogReadError> {
    let first = node.view().first_index;
    let points: Vec<_> = {
        let machine = node.machine();
        machine.checkpoints().filter(|point| point.index + 1 >= first).copied().collect()
    };
    let (Some(begin), Some(end)) = (points.first(), points.last()) else { return Ok(Some(0)) };

    let mut index = begin.index;
    let mut hash = begin.log_chain;
    let mut entries = 0;
    while index < end.index {
        let began = Instant::now();
        let page = match node.log_entries(index + 1, ENTRIES_AT_ONCE) {
            Ok(page) => page,
            // The error is no sign of damage if the entries were compacted meanwhile, or if Raft has ended.
            Err(_) if node.view().first_index > index + 1 || node.view().role == Role::Failed => {
                return Ok(Some(entries));
            }
            Err(LogReadError::Damaged(why)) => {
                return Err(LogReadError::Damaged(format!(
                    "entries from {} on can't be read: {why}",
                    index + 1
                )));
            }
            Err(unavailable) => return Err(unavailable),
        };
        // Stop if the log does not have the next entry.
        if page.first().is_none_or(|(at, ..)| *at != index + 1) {
            return Ok(Some(entries));
        }

        for (at, term, _, data) in page {
            hash = chain(hash, at, term, &data);
            index = at;
            entries += 1;
            if points.iter().any(|point| point.index == at && point.log_chain != hash) {
                return Err(LogReadError::Damaged(format!(
                    "the entries up to index {at} are not those that were applied: their log chain does not match"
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
