//! IO. Whether the program of a node that is down can start at all.
//!
//! A program that the system can't load leaves no trace, so the daemon can't see that an operator's start has failed.
//! The daemon therefore makes a *trial*: it runs the program with `--version`, as the node's user and with the node's
//! environment variables.
//!
//! Invariant: an upgrade that is under way is neither disturbed nor reported. A running program can't be overwritten, and
//! a half-copied one can't run. So a file is tried only once it has *settled*: it has not changed for some time.

use super::background::Background;
use crate::act::launch::Launch;
use crate::act::service::output_within;
use api::last_words::BrokenProgram;
use jiff::Timestamp;
use rustix::io::Errno;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::{Duration, Instant};

/// How long a new file must stay as it is before it is tried.
const SETTLE_CHANGED: Duration = Duration::from_secs(4);
/// The wait before the file that the node last ran from is tried. It can fail too, if a library was removed.
const SETTLE_UNCHANGED: Duration = Duration::from_secs(30);
/// How long the file may be missing, as it is between the removal of one version and the download of the next.
const SETTLE_MISSING: Duration = Duration::from_secs(120);
/// The time between two trials of a program that fails. Its library may have been installed since.
const RETRY: Duration = Duration::from_secs(5);
/// How long a program may take to print its version.
const ANSWER_LIMIT: Duration = Duration::from_secs(15);

/// Tells one version of a file from the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileVersion {
    inode: u64,
    /// When its content, its permissions or the link to it last changed.
    changed_at: Timestamp,
}

impl FileVersion {
    fn of(path: &Path) -> Option<FileVersion> {
        let changed_at =
            |found: &std::fs::Metadata| Timestamp::new(found.ctime(), found.ctime_nsec() as i32).ok();
        let file = path.metadata().ok()?;
        let link = path.symlink_metadata().ok()?;
        Some(FileVersion { inode: file.ino(), changed_at: changed_at(&file).max(changed_at(&link))? })
    }
}

/// A version of the program's file, and since when the daemon has seen it.
#[derive(Debug, Clone, Copy)]
struct SeenFile {
    /// `None` if the file is missing.
    version: Option<FileVersion>,
    since: Instant,
}

/// The trials of one node's program while the node is down.
#[derive(Debug, Default)]
pub(super) struct ProgramTrial {
    seen: Option<SeenFile>,
    /// The result of trying the version in `seen`: its error, or `None` if the trial found no fault.
    outcome: Background<Option<String>>,
}

impl ProgramTrial {
    /// The program, if it is known to fail. This never waits for a trial. `last_start` is when the node last started.
    pub(super) fn failure(&mut self, launch: Launch, last_start: Option<Timestamp>) -> Option<BrokenProgram> {
        // Never try a wrapper script: it may ignore `--version`, and start a node that was stopped on purpose.
        if !launch.is_coordinator() {
            return None;
        }
        let candidates = launch.program_paths();
        let path = candidates.iter().find(|path| path.exists()).or(candidates.first())?.clone();
        let version = FileVersion::of(&path);
        let seen_since = self.note_version(version);

        // Wait until the file has settled, so that an upgrade can finish.
        let changed_since_start_at = version
            .map(|version| version.changed_at)
            .filter(|at| last_start.is_some_and(|last_start| *at > last_start));
        let settle_time = if version.is_none() {
            SETTLE_MISSING
        } else if changed_since_start_at.is_some() {
            SETTLE_CHANGED
        } else {
            SETTLE_UNCHANGED
        };
        let has_passed_trial = self.outcome.latest().is_some_and(Option::is_none);
        if seen_since.elapsed() < settle_time || has_passed_trial {
            return None;
        }

        // The trial runs in the background, so its result usually arrives at a later call.
        let shown = path.to_string_lossy().into_owned();
        let trial = move || try_program(&launch, path, ANSWER_LIMIT);
        let last_result = self.outcome.refresh(RETRY, Duration::ZERO, trial)?;
        last_result.as_ref().map(|error| BrokenProgram::new(&shown, changed_since_start_at, error))
    }

    /// Notes the file's present version, and returns since when the daemon has seen that version. The trials of any
    /// other version are forgotten.
    fn note_version(&mut self, version: Option<FileVersion>) -> Instant {
        if self.seen.is_some_and(|seen| seen.version != version) {
            *self = ProgramTrial::default();
        }
        self.seen.get_or_insert(SeenFile { version, since: Instant::now() }).since
    }
}

/// Runs a trial, and returns why the program does not print its version. Returns `None` if it does, or if the failure is
/// not the program's fault.
fn try_program(launch: &Launch, path: PathBuf, limit: Duration) -> Option<String> {
    // Check the header first, because an empty file would pass the trial: the C library hands a file that the kernel
    // refuses to a shell, and an empty file is a valid script.
    if let Some(fault) = header_fault(&path) {
        return Some(fault.to_owned());
    }

    let mut command = launch.command(&path);
    command.arg("--version").process_group(0);
    let cwd_exists = launch.cwd.as_ref().is_none_or(|cwd| cwd.is_dir());

    // Try again after a timeout, because a busy host may keep a working program from answering once.
    let mut outcome = output_within(&mut command, limit);
    if matches!(outcome, Ok(None)) {
        outcome = output_within(&mut command, limit);
    }
    match outcome {
        Ok(Some(output)) => exit_fault(&output, &path),
        Ok(None) => {
            Some(format!("it hangs, and does not even print its version within {} seconds", limit.as_secs()))
        }
        Err(error) => spawn_fault(&error, cwd_exists),
    }
}

/// Why the system could not run the program. `None` if the error says nothing about the program.
fn spawn_fault(error: &std::io::Error, cwd_exists: bool) -> Option<String> {
    match Errno::from_io_error(error)? {
        Errno::ACCESS => Some("it is not executable for the node's user".into()),
        // The program's file exists, so what was not found is either the working directory or the loader.
        Errno::NOENT if cwd_exists => Some("the loader or interpreter that it needs is not installed".into()),
        Errno::NOEXEC | Errno::LIBBAD | Errno::IO => Some(format!("the system can't load it: {error}")),
        _ => None,
    }
}

/// Why the program at `path` has exited with a failure, in its own words if it printed any. `None` if it succeeded.
fn exit_fault(output: &Output, path: &Path) -> Option<String> {
    if output.status.success() {
        return None;
    }

    let errors = String::from_utf8_lossy(&output.stderr);
    let last_line = errors.lines().rfind(|line| !line.trim().is_empty());
    let prefix = format!("{}: ", path.display());
    Some(match last_line {
        Some(line) => line.trim_start_matches(&prefix).to_owned(),
        None => format!("it ends at once ({}), so the file may be incomplete or damaged", output.status),
    })
}

/// What the first bytes of the file show to be wrong with it.
fn header_fault(path: &Path) -> Option<&'static str> {
    /// Where an ELF header names the processor.
    const MACHINE: std::ops::Range<usize> = 18..20;
    let header = |path: &Path| {
        let mut bytes = Vec::new();
        std::fs::File::open(path).ok()?.take(MACHINE.end as u64).read_to_end(&mut bytes).ok()?;
        Some(bytes)
    };
    if !path.try_exists().ok()? {
        return Some("the file is missing");
    }
    if !path.is_file() {
        return None;
    }

    let theirs = header(path)?;
    let own = header(Path::new("/proc/self/exe"))?;
    match &theirs[..] {
        [] => Some("the file is empty"),
        [b'#', b'!', ..] => None,
        [0x7f, b'E', b'L', b'F', ..] if theirs.len() < MACHINE.end => Some("the file is incomplete"),
        [0x7f, b'E', b'L', b'F', ..] if theirs.get(MACHINE) == own.get(MACHINE) => None,
        [0x7f, b'E', b'L', b'F', ..] => Some("it was built for another processor architecture"),
        _ => Some("the file is not a Linux program"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    fn launch_of(path: &Path) -> Launch {
        let env = [("PATH".to_owned(), "/usr/bin:/bin".to_owned())].into();
        Launch { words: vec![path.display().to_string()], cwd: None, env, identity: None }
    }

    /// Tries a file with this content and mode. Another process writes it, so that no child of this one has it open.
    fn tried(content: &[u8], mode: &str, limit: Duration) -> Option<String> {
        let folder = tempfile::tempdir().unwrap();
        let source = folder.path().join("source");
        let path = folder.path().join("coordinator");
        std::fs::write(&source, content).unwrap();
        assert!(
            Command::new("install").args(["-m", mode]).arg(&source).arg(&path).status().unwrap().success()
        );
        try_program(&launch_of(&path), path.clone(), limit)
    }

    #[test]
    fn each_way_in_which_a_program_fails_is_named() {
        let program = std::fs::read("/bin/true").unwrap();
        let mut foreign = program.clone();
        foreign[18] ^= 0x55;
        let lacks_library = b"#!/bin/sh\necho \"$0: libnewer.so: cannot open\" >&2; exit 127\n";
        let limit = Duration::from_secs(60);

        assert_eq!(tried(&program, "755", limit), None);
        assert_eq!(tried(lacks_library, "755", limit).unwrap(), "libnewer.so: cannot open");
        assert!(tried(&program[..program.len() / 8], "755", limit).is_some());
        for (content, mode, expected) in [
            (&program[..], "644", "not executable"),
            (&foreign[..], "755", "another processor"),
            (b"", "755", "empty"),
            (b"<html>Not found</html>", "755", "not a Linux program"),
            (b"#!/no/such/shell\n", "755", "not installed"),
        ] {
            let error = tried(content, mode, limit).unwrap();
            assert!(error.contains(expected), "{error}");
        }
        assert!(tried(b"#!/bin/sh\nsleep 1000\n", "755", Duration::ZERO).unwrap().contains("hangs"));
    }

    #[test]
    fn a_file_is_tried_only_while_it_stays_as_it_is() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("coordinator");
        std::fs::write(&path, "").unwrap();
        let mut trial = ProgramTrial::default();
        let failure = |trial: &mut ProgramTrial| trial.failure(launch_of(&path), Some(Timestamp::UNIX_EPOCH));
        assert_eq!(failure(&mut trial), None);

        trial.seen =
            Some(SeenFile { version: FileVersion::of(&path), since: Instant::now() - SETTLE_CHANGED });
        trial.outcome.refresh(RETRY, Duration::MAX, || Some("the file is empty".into()));
        assert!(failure(&mut trial).unwrap().changed_at.is_some());

        std::fs::write(folder.path().join("next"), "").unwrap();
        std::fs::rename(folder.path().join("next"), &path).unwrap();
        assert_eq!(failure(&mut trial), None);
    }
}
