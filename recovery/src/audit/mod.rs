//! The audit log: what the daemon saw, intended, did and denied, with one JSON record per line.
//!
//! Invariant: [`Audit::write`] returns only when the record is on disk. A step whose intent could
//! not be written is not taken.
//!
//! A crash can leave a torn (partly written) last line. The daemon saves that line to a separate file and truncates the
//! log. Any other unreadable line is *damage*. The damaged line may have recorded attempts or pauses, so the daemon starts
//! with repairs paused and says why. The same damage pauses repairs only once.
//!
//! The file's size is bounded. A full file is kept under a name with its time. The new file begins with everything
//! that the daemon remembers, so deleting old files loses no state.

pub mod incident_history;
pub mod record;

use crate::audit::incident_history::IncidentHistory;
use crate::audit::record::{DAEMON, Event, Phase, Record};
use crate::decide::holds;
use crate::error::RecoveryError;
use crate::paths;
use jiff::Timestamp;
use rustix::fs::{FallocateFlags, OFlags};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Records that are kept in memory for the API.
pub const MAX_TAIL: usize = 2_000;
/// Bytes of the file before a new one is begun.
const MAX_FILE_BYTES: u64 = 8 * 1024 * 1024;
/// Disk space that is allocated beyond the file's end: enough for about a thousand records.
const RESERVE_BYTES: u64 = 1024 * 1024;
/// How many old files are kept. The same limit applies to the files with torn lines.
const MAX_OLD_FILES: usize = 8;

const APPEND: OFlags = OFlags::WRONLY.union(OFlags::APPEND).union(OFlags::CREATE);
const REPLACE: OFlags = OFlags::WRONLY.union(OFlags::TRUNC).union(OFlags::CREATE);

/// The audit, open for appending. Without a file (a dry run) records stay in memory.
#[derive(Debug)]
pub struct Audit {
    dir: PathBuf,
    file: Option<File>,
    /// The length of the file.
    bytes: u64,
    /// The length beyond which a new file is begun.
    max_bytes: u64,
    /// The newest records, oldest first.
    tail: VecDeque<Record>,
    history: IncidentHistory,
}

impl Audit {
    /// Opens the audit in `dir` for appending, repairs a torn end, and reads the existing records.
    pub fn open(dir: &Path, now: Timestamp) -> Result<Audit, RecoveryError> {
        paths::folder(dir).map_err(|e| RecoveryError::file("can't create", dir, e))?;
        let path = log_path(dir);
        let stored = read(&path)?;

        if let Some(torn) = &stored.torn {
            save_torn_end(dir, torn, stored.bytes_before_torn_end, now)?;
        }
        let file = paths::open(&path, APPEND).map_err(|e| RecoveryError::file("can't open", &path, e))?;
        if stored.torn.is_some() {
            file.set_len(stored.bytes_before_torn_end)
                .map_err(|e| RecoveryError::file("can't cut", &path, e))?;
        }
        file.sync_all().map_err(|e| RecoveryError::file("can't sync", &path, e))?;
        sync_dir(dir)?;

        let new_damage = stored.unreported_damage();
        let mut audit = Audit::replay(dir, stored, Some(file));
        audit.history.rewind_to(u64::try_from(now.as_millisecond()).unwrap_or(0));
        audit.reserve_space();

        if let Some(damage) = new_damage {
            audit.report_damage(damage, now)?;
        }
        Ok(audit)
    }

    /// Writes a record that reports the damage. The record also pauses repairs, unless they are paused already.
    fn report_damage(&mut self, damage: Damage, now: Timestamp) -> Result<(), RecoveryError> {
        let line = damage.last_line;
        let why = format!(
            "audit line {line} can't be read, so attempts and brakes before it are not known; look, then `holdfast repair resume`"
        );
        let is_paused = self.history.brake.is_some();
        let record = if is_paused {
            Record::of_event(now, DAEMON, self.history.generation, Event::AuditDamage, why)
        } else {
            holds::pause(&self.history, now, true, why, None)
        };
        self.write(Record { damage: Some(damage.hash_text()), ..record })
    }

    /// Reads the audit in `dir` without writing to it. New records stay in memory.
    pub fn open_read_only(dir: &Path) -> Result<Audit, RecoveryError> {
        Ok(Audit::replay(dir, read(&log_path(dir))?, None))
    }

    /// Builds the audit's state by applying the file's records in order.
    fn replay(dir: &Path, stored: AuditFile, file: Option<File>) -> Audit {
        let mut history = IncidentHistory::default();
        for record in &stored.records {
            history.apply(record);
        }

        let bytes = stored.bytes_before_torn_end;
        let surplus = stored.records.len().saturating_sub(MAX_TAIL);
        let tail = stored.records.into_iter().skip(surplus).collect();
        Audit { dir: dir.to_owned(), file, bytes, max_bytes: MAX_FILE_BYTES, tail, history }
    }

    /// Appends a record and syncs it. After an error the record does not count, so the caller may write it again.
    pub fn write(&mut self, record: Record) -> Result<(), RecoveryError> {
        let path = log_path(&self.dir);
        if self.is_displaced() {
            program::passing!(warn, path = %path.display(), "the audit log was moved or cut; beginning a new one");
            paths::folder(&self.dir).map_err(|e| RecoveryError::file("can't create", &self.dir, e))?;
            self.rotate(record.at)?;
        }
        if self.file.is_some() && self.bytes > self.max_bytes {
            self.rotate(record.at)?;
        }

        if let Some(file) = &mut self.file {
            let line = line_of(&record)?;
            let before = self.bytes;
            if let Err(e) = file.write_all(&line).and_then(|()| file.sync_data()) {
                // A partly written line is cut off, or the next record would be appended to it.
                let _ = file.set_len(before);
                self.reserve_space();
                return Err(RecoveryError::file("can't write", &path, e));
            }
            self.bytes += line.len() as u64;
        }

        self.history.apply(&record);
        if self.tail.len() >= MAX_TAIL {
            self.tail.pop_front();
        }
        self.tail.push_back(record);
        self.reserve_space();
        Ok(())
    }

    /// Allocates space for the next records, so that the daemon still works once the disk is full. An error is ignored:
    /// without the reserve, a later write reports the full disk.
    fn reserve_space(&self) {
        if let Some(file) = &self.file {
            let _ = rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, self.bytes, RESERVE_BYTES);
        }
    }

    /// Whether something else, such as logrotate, has moved, deleted or truncated the file. A restart would then forget
    /// pauses and attempts.
    fn is_displaced(&self) -> bool {
        let Some(Ok(open_file)) = self.file.as_ref().map(File::metadata) else { return false };
        match std::fs::metadata(log_path(&self.dir)) {
            Ok(file_at_path) => file_at_path.ino() != open_file.ino() || open_file.len() < self.bytes,
            Err(error) => error.kind() == ErrorKind::NotFound,
        }
    }

    /// What the daemon remembers.
    pub fn history(&self) -> &IncidentHistory {
        &self.history
    }

    /// The newest records, oldest first.
    pub fn tail(&self) -> impl DoubleEndedIterator<Item = &Record> {
        self.tail.iter()
    }

    /// Begins a new file whose first record holds everything that the daemon remembers.
    fn rotate(&mut self, now: Timestamp) -> Result<(), RecoveryError> {
        let failed = |doing: &'static str, path: &Path, source: std::io::Error| RecoveryError::File {
            doing,
            path: path.to_owned(),
            source,
        };

        // Write the new file under a temporary name.
        let mut record = Record::new(now, DAEMON, Phase::State, self.history.generation, "carried over");
        record.state = Some(Box::new(self.history.clone()));
        let line = line_of(&record)?;
        let fresh = self.dir.join("audit.jsonl.new");
        let mut file = paths::open(&fresh, REPLACE).map_err(|e| failed("can't create", &fresh, e))?;
        file.write_all(&line).and_then(|()| file.sync_all()).map_err(|e| failed("can't write", &fresh, e))?;

        // Keep the old file under a name with its time. This is a hard link and no rename, so that a complete
        // `audit.jsonl` exists whenever a crash happens.
        let current = log_path(&self.dir);
        let time_in = |name: &str| paths::number_of(name.strip_prefix("audit-")?.strip_suffix(".jsonl")?, 20);
        let old_files = paths::Series { folder: &self.dir, time_in };
        let old = self.dir.join(format!("audit-{:020}.jsonl", old_files.next_time(now.as_microsecond())));
        match std::fs::hard_link(&current, &old) {
            Ok(()) => {}
            // Go on without the link if its name is taken, or if another program has moved or deleted the old file.
            Err(e) if matches!(e.kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound) => {}
            Err(e) => return Err(failed("can't keep", &old, e)),
        }

        // Put the new file in its place.
        std::fs::rename(&fresh, &current).map_err(|e| failed("can't replace", &current, e))?;
        sync_dir(&self.dir)?;
        self.file = Some(paths::open(&current, APPEND).map_err(|e| failed("can't open", &current, e))?);
        self.bytes = line.len() as u64;
        old_files.keep_newest(MAX_OLD_FILES);
        Ok(())
    }
}

fn log_path(dir: &Path) -> PathBuf {
    dir.join("audit.jsonl")
}

/// The record as a line of the file, with its newline.
fn line_of(record: &Record) -> Result<Vec<u8>, RecoveryError> {
    let mut line = serde_json::to_vec(record)
        .map_err(|e| RecoveryError::Setup { what: "audit record", why: e.to_string() })?;
    line.push(b'\n');
    Ok(line)
}

/// What was read from the audit file.
struct AuditFile {
    records: Vec<Record>,
    /// The length of the file without its torn end.
    bytes_before_torn_end: u64,
    /// The last line, if it is incomplete or unreadable.
    torn: Option<Vec<u8>>,
    damage: Option<Damage>,
}

impl AuditFile {
    /// The file's damage, unless a record reports the same damage. Such a record shows that an earlier start has dealt
    /// with the damage, and an operator may have resumed repairs since.
    fn unreported_damage(&self) -> Option<Damage> {
        let damage = self.damage?;
        let hash = damage.hash_text();
        let is_reported = self.records.iter().any(|record| record.damage.as_ref() == Some(&hash));
        if is_reported { None } else { Some(damage) }
    }
}

/// The unreadable lines of a file, other than its torn end.
#[derive(Clone, Copy)]
struct Damage {
    /// The number of the last unreadable line, counted from 1.
    last_line: usize,
    /// A hash of the contents and the positions of all unreadable lines. It tells new damage from known damage.
    hash: u64,
}

impl Damage {
    /// Adds the unreadable `line`, which has this `index` in the file, to the damage that was found before it.
    fn add_line(earlier: Option<Damage>, index: usize, line: &[u8]) -> Damage {
        // The seed brings the earlier lines and this line's position into the hash.
        let seed = earlier.map_or(0, |earlier| earlier.hash) ^ index as u64;
        Damage { last_line: index + 1, hash: xxhash_rust::xxh3::xxh3_64_with_seed(line, seed) }
    }

    /// The hash as a record stores it.
    fn hash_text(&self) -> String {
        format!("{:016x}", self.hash)
    }
}

/// Reads the audit file. A missing file counts as empty.
fn read(path: &Path) -> Result<AuditFile, RecoveryError> {
    let bytes = match paths::read(path, u64::MAX) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == ErrorKind::NotFound => Vec::new(),
        Err(e) => return Err(RecoveryError::file("can't read", path, e)),
    };

    let mut stored = AuditFile { records: Vec::new(), bytes_before_torn_end: 0, torn: None, damage: None };
    for (index, line) in bytes.split_inclusive(|b| *b == b'\n').enumerate() {
        let has_newline = line.last() == Some(&b'\n');
        let is_last = stored.bytes_before_torn_end as usize + line.len() == bytes.len();
        match serde_json::from_slice::<Record>(line) {
            Ok(record) if has_newline => stored.records.push(record),
            _ if is_last => {
                stored.torn = Some(line.to_vec());
                break;
            }
            _ => stored.damage = Some(Damage::add_line(stored.damage, index, line)),
        }
        stored.bytes_before_torn_end += line.len() as u64;
    }
    Ok(stored)
}

/// The time in a file name of the form `audit.torn-TIME-at-OFFSET`. Returns `None` for any other name.
fn time_of_torn_end(name: &str) -> Option<i64> {
    let (time, offset) = name.strip_prefix("audit.torn-")?.split_once("-at-")?;
    offset.parse::<u64>().ok()?;
    time.parse().ok()
}

/// Saves the torn end to a separate file before the log is truncated.
fn save_torn_end(dir: &Path, torn: &[u8], offset: u64, now: Timestamp) -> Result<(), RecoveryError> {
    let torn_ends = paths::Series { folder: dir, time_in: time_of_torn_end };
    let path = dir.join(format!("audit.torn-{}-at-{offset}", torn_ends.next_time(now.as_microsecond())));
    program::passing!(warn, kept = %path.display(), bytes = torn.len(), "the audit's last line is torn; kept aside");
    torn_ends.keep_newest(MAX_OLD_FILES - 1);
    let mut file = paths::open(&path, REPLACE).map_err(|e| RecoveryError::file("can't create", &path, e))?;
    file.write_all(torn)
        .and_then(|()| file.sync_all())
        .map_err(|e| RecoveryError::file("can't write", &path, e))
}

fn sync_dir(dir: &Path) -> Result<(), RecoveryError> {
    File::open(dir).and_then(|d| d.sync_all()).map_err(|e| RecoveryError::file("can't sync", dir, e))
}

#[cfg(test)]
#[path = "../../../testbed/src/skip.rs"]
mod skip;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::step::Outcome;
    use triage::FaultKind;

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_millisecond(ms).unwrap()
    }

    fn crash(ms: i64, phase: Phase) -> Record {
        let mut record = Record::new(at(ms), "f1", phase, ms as u64, "a");
        record.kind = Some(FaultKind::ProcessCrash);
        record.nodes = vec!["n1".into()];
        record
    }

    #[test]
    fn an_outcome_that_is_written_again_after_a_failed_rotation_counts_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut audit = Audit::open(dir.path(), at(1)).unwrap();
        audit.write(crash(1, Phase::Seen)).unwrap();
        audit.write(crash(2, Phase::Intent)).unwrap();
        let failed = Record { outcome: Some(Outcome::Failed), ..crash(3, Phase::Outcome) };

        // The file is full, and its successor can't be created.
        audit.max_bytes = audit.bytes - 1;
        let obstacle = dir.path().join("audit.jsonl.new");
        std::fs::create_dir(&obstacle).unwrap();
        audit.write(failed.clone()).unwrap_err();
        assert_eq!(audit.history().attempts_for("process_crash/n1").failures, 0);

        std::fs::remove_dir(&obstacle).unwrap();
        audit.write(failed).unwrap();
        assert_eq!(audit.history().attempts_for("process_crash/n1").failures, 1);
    }

    #[test]
    fn a_torn_last_line_is_kept_aside_and_the_rest_survives() {
        let dir = tempfile::tempdir().unwrap();
        let mut audit = Audit::open(dir.path(), at(1)).unwrap();
        audit.write(crash(1, Phase::Seen)).unwrap();
        audit.write(crash(2, Phase::Intent)).unwrap();
        drop(audit);
        let file = log_path(dir.path());
        let whole = std::fs::read(&file).unwrap();
        for cut in [1, 10, 40] {
            std::fs::write(&file, &whole[..whole.len() - cut]).unwrap();
            let mut audit = Audit::open(dir.path(), at(3 + cut as i64)).unwrap();
            assert_eq!(audit.tail().count(), 1, "cut {cut}");
            assert!(audit.history().brake.is_none());
            assert_eq!(audit.history().open["f1"].intent_ms, None);
            audit.write(crash(9, Phase::Intent)).unwrap();
            let again = Audit::open_read_only(dir.path()).unwrap();
            assert_eq!(again.history().open["f1"].intent_ms, Some(9));
        }
        let kept = std::fs::read_dir(dir.path())
            .unwrap()
            .filter(|e| e.as_ref().unwrap().file_name().to_string_lossy().starts_with("audit.torn-"))
            .count();
        assert_eq!(kept, 3);
        for start in 100..120 {
            std::fs::write(&file, "torn").unwrap();
            Audit::open(dir.path(), at(start)).unwrap();
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), MAX_OLD_FILES + 1);
    }

    #[test]
    fn space_for_the_next_records_is_allocated_ahead() {
        let dir = tempfile::tempdir().unwrap();
        let probe = tempfile::tempfile_in(&dir).unwrap();
        let _ = rustix::fs::fallocate(&probe, FallocateFlags::KEEP_SIZE, 0, RESERVE_BYTES);
        if probe.metadata().unwrap().blocks() * 512 < RESERVE_BYTES {
            skip::because("the file system of the temporary folder can't allocate space ahead");
            return;
        }
        let mut audit = Audit::open(dir.path(), at(1)).unwrap();
        audit.max_bytes = 4_000;
        for ms in 1..60 {
            let file = log_path(dir.path()).metadata().unwrap();
            assert_eq!(file.len(), audit.bytes);
            assert!(file.blocks() * 512 >= file.len() + RESERVE_BYTES, "before record {ms}");
            audit.write(crash(ms, Phase::Seen)).unwrap();
        }
    }

    #[test]
    fn damage_in_the_middle_puts_the_brake_on() {
        let dir = tempfile::tempdir().unwrap();
        let mut audit = Audit::open(dir.path(), at(1)).unwrap();
        audit.write(crash(1, Phase::Seen)).unwrap();
        audit.write(crash(2, Phase::Intent)).unwrap();
        drop(audit);
        let file = log_path(dir.path());
        let mut bytes = std::fs::read(&file).unwrap();
        bytes[3] ^= 0xff;
        std::fs::write(&file, bytes).unwrap();
        let audit = Audit::open(dir.path(), at(3)).unwrap();
        assert!(audit.history().brake.as_ref().unwrap().contains("audit line 1"));
        drop(audit);
        let audit = Audit::open(dir.path(), at(4)).unwrap();
        assert!(audit.history().brake.is_some(), "it stays on until a person takes it off");
        let mut audit = audit;
        audit.write(holds::pause(audit.history(), at(5), false, "looked".into(), None)).unwrap();
        drop(audit);
        assert_eq!(Audit::open(dir.path(), at(6)).unwrap().history().brake, None, "the resume lasts");
        let mut bytes = std::fs::read(&file).unwrap();
        bytes[4] ^= 0xff;
        std::fs::write(&file, bytes).unwrap();
        assert!(Audit::open(dir.path(), at(7)).unwrap().history().brake.is_some(), "new damage pauses again");
    }

    #[test]
    fn a_phase_or_an_event_of_a_later_release_is_no_damage() {
        let dir = tempfile::tempdir().unwrap();
        let later = r#"{"at":"2030-01-01T00:00:00Z","id":"daemon","phase":"new","generation":1,"detail":"","event":{"type":"new","x":1}}"#;
        std::fs::write(log_path(dir.path()), format!("{later}\n{later}\n")).unwrap();

        let audit = Audit::open(dir.path(), at(1)).unwrap();

        assert_eq!(audit.history().brake, None);
        assert_eq!(Vec::from_iter(audit.tail().map(|record| record.phase)), [Phase::Unknown; 2]);
    }

    #[test]
    fn a_file_that_is_moved_deleted_or_cut_restarts_with_what_is_remembered() {
        let displacements: [fn(&Path) -> std::io::Result<()>; 4] = [
            |file| std::fs::rename(file, file.with_extension("1")),
            |file| std::fs::remove_file(file).and_then(|()| std::fs::write(file, "")),
            |file| std::fs::write(file, ""),
            |file| std::fs::remove_dir_all(file.parent().unwrap()),
        ];
        for displace in displacements {
            let dir = tempfile::tempdir().unwrap();
            let mut audit = Audit::open(dir.path(), at(1)).unwrap();
            audit.write(holds::pause(audit.history(), at(1), true, "swap".into(), None)).unwrap();
            displace(&log_path(dir.path())).unwrap();
            audit.write(crash(2, Phase::Seen)).unwrap();
            assert_eq!(Audit::open_read_only(dir.path()).unwrap().history(), audit.history());
        }
    }

    #[test]
    fn what_a_clock_that_was_ahead_has_dated_delays_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let mut audit = Audit::open(dir.path(), at(9_000)).unwrap();
        audit.write(crash(9_000, Phase::Seen)).unwrap();
        audit.write(crash(9_000, Phase::Intent)).unwrap();
        audit.write(Record { outcome: Some(Outcome::Failed), ..crash(9_000, Phase::Outcome) }).unwrap();
        audit.write(crash(9_000, Phase::NeedsPerson)).unwrap();
        drop(audit);

        let audit = Audit::open(dir.path(), at(5)).unwrap();
        let history = audit.history();
        assert_eq!(history.last_action_ms, 5);
        assert_eq!(history.attempts_for("process_crash/n1").last_failed_ms, Some(5));
        assert_eq!(history.open["f1"].seen_ms, 5);
        assert_eq!(history.open["f1"].asks.as_ref().unwrap().since_ms, 5);
    }

    #[test]
    fn a_clock_that_is_set_back_does_not_cost_the_newest_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let mut audit = Audit::open(dir.path(), at(9_000)).unwrap();
        (9_000..9_020).for_each(|ms| audit.rotate(at(ms)).unwrap());
        audit.write(Record::new(at(5), DAEMON, Phase::Config, 1, "the latest")).unwrap();
        audit.rotate(at(5)).unwrap();

        let mut texts =
            dir.path().read_dir().unwrap().map(|file| std::fs::read_to_string(file.unwrap().path()));
        assert!(texts.any(|text| text.unwrap().contains("the latest")));
    }

    #[test]
    fn a_new_file_begins_with_what_is_remembered() {
        let dir = tempfile::tempdir().unwrap();
        let mut audit = Audit::open(dir.path(), at(1)).unwrap();
        audit.max_bytes = 4_000;
        for ms in 1..100 {
            audit.write(crash(ms, Phase::Seen)).unwrap();
            audit.write(crash(ms, Phase::Intent)).unwrap();
            let mut failed = crash(ms, Phase::Outcome);
            failed.outcome = Some(Outcome::Failed);
            audit.write(failed).unwrap();
        }
        let before = audit.history().clone();
        assert_eq!(before.attempts_for("process_crash/n1").failures, 99);
        drop(audit);
        let audit = Audit::open(dir.path(), at(200)).unwrap();
        assert_eq!(audit.history(), &before);
        assert!(std::fs::metadata(log_path(dir.path())).unwrap().len() < 6_000);
        let old = std::fs::read_dir(dir.path()).unwrap().count() - 1;
        assert!((1..=MAX_OLD_FILES).contains(&old), "{old}");
    }
}
