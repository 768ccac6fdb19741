//! Takes a backup of the cluster's state before a repair replaces a node's data.
//!
//! The backup holds the state without the history, so that a repair does not wait longer as the history grows. Only
//! nodes up to 0.1.1 send their history too.
//!
//! `coordinator backup` fetches the backup from a healthy node and verifies the file. If that program is missing or too
//! old, [`super::download`] does the job. A failed backup leaves no file. The number and total size of the backups are
//! limited, but the newest backup always stays, and so does the newest that has a history.

use super::download;
use crate::decide::step::Step;
use crate::error::RecoveryError;
use crate::paths::{Series, number_of};
use client::Client;
use client::http::Access;
use jiff::{Timestamp, civil::DateTime, tz::TimeZone};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};

/// The most backups that are kept.
const MAX_BACKUPS: usize = 8;
/// The most bytes that all backups may take together. The newest backup is kept even if it alone is larger.
const MAX_BYTES: u64 = 16 * 1024 * 1024 * 1024;
/// How long `coordinator backup` may print no progress. If a node stalls, the program gives up sooner by itself.
const SILENCE_LIMIT: Duration = Duration::from_secs(900);

/// How backups are taken.
#[derive(Debug, Clone)]
pub struct Backups {
    pub folder: PathBuf,
    /// The program `coordinator`.
    pub program: PathBuf,
    /// The file with the access token.
    pub token_file: Option<PathBuf>,
    pub ca_path: Option<PathBuf>,
    /// The token and CA that the daemon uses when it downloads a backup itself.
    pub access: Access,
}

impl Backups {
    /// Takes a backup from the first of `sources` that provides one.
    pub async fn take(&self, step: &Step, sources: &[String]) -> Result<String, RecoveryError> {
        let failed = |why: String| RecoveryError::StepFailed { step: step.to_string(), why };
        if sources.is_empty() {
            return Err(failed("no healthy node could give one".into()));
        }
        crate::paths::folder(&self.folder)
            .map_err(|e| RecoveryError::file("can't create", &self.folder, e))?;

        let out = next_path(&self.folder, &step.node, Timestamp::now());
        let saved = match self.run_program(sources, &out).await {
            Ok(Some(summary)) => Ok(summary),
            Err(why) => Err(why),
            // The program is missing or too old.
            Ok(None) => {
                let client = Client::with_access(sources.to_vec(), self.access.clone());
                download::save(&client.map_err(|e| failed(e.to_string()))?, &out).await
            }
        };

        // Prune after a failed backup too.
        let volume_bytes = rustix::fs::statvfs(&self.folder)
            .map_or(0, |volume| volume.f_blocks.saturating_mul(volume.f_frsize));
        prune(&self.folder, MAX_BACKUPS, budget_bytes(volume_bytes));
        saved.map_err(failed)
    }

    /// Runs `coordinator backup` and returns its summary; none if the program is missing or too old.
    async fn run_program(&self, sources: &[String], out: &Path) -> Result<Option<String>, String> {
        // `HOLDFAST_PROFILE=none` makes the program ignore the addresses and tokens that this user's logins have saved.
        let mut command = tokio::process::Command::new(&self.program);
        command
            .env("HOLDFAST_PROFILE", "none")
            .args(["backup", "--state-only", "--coordinators"])
            .arg(sources.join(","))
            .arg("--out")
            .arg(out);
        for (flag, file) in [("--token-file", &self.token_file), ("--ca", &self.ca_path)] {
            if let Some(file) = file {
                command.arg(flag).arg(file);
            }
        }

        let unrunnable = |e| format!("{} can't be run: {e}", self.program.display());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = match command.spawn() {
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
            child => child.map_err(unrunnable)?,
        };

        // Each line on standard error counts as progress. The last one explains a failure.
        let mut lines = BufReader::new(child.stderr.take().ok_or("it has no standard error")?).lines();
        let stalled = |_| format!("`coordinator backup` made no progress for {} s", SILENCE_LIMIT.as_secs());
        let mut last = String::new();
        while let Ok(Some(line)) =
            tokio::time::timeout(SILENCE_LIMIT, lines.next_line()).await.map_err(stalled)?
        {
            if line.contains("unexpected argument '--state-only'") {
                return Ok(None);
            } else if !line.trim().is_empty() {
                last = line;
            }
        }

        let ended = tokio::time::timeout(SILENCE_LIMIT, child.wait_with_output()).await;
        let ended = ended.map_err(stalled)?.map_err(unrunnable)?;
        if !ended.status.success() {
            return Err(format!("`coordinator backup` ended with {}: {last}", ended.status));
        }
        Ok(Some(String::from_utf8_lossy(&ended.stdout).trim().to_owned()))
    }
}

fn finished_backups(folder: &Path) -> Series<'_> {
    Series { folder, time_in: |name| time_in(name.strip_suffix(".tar")?) }
}

/// The path of the next backup, named so that it sorts after all existing ones.
fn next_path(folder: &Path, node: &str, now: Timestamp) -> PathBuf {
    let at =
        Timestamp::from_millisecond(finished_backups(folder).next_time(now.as_millisecond())).unwrap_or(now);
    folder.join(format!("before-{}-{node}.tar", at.strftime("%Y%m%dT%H%M%S%3f")))
}

/// The milliseconds since the epoch in a name that begins like `before-20260131T023000123-`.
fn time_in(name: &str) -> Option<i64> {
    let (time, _node) = name.strip_prefix("before-")?.split_once('-')?;
    let (second, milliseconds) = time.split_at_checked("20260131T023000".len())?;
    let second = TimeZone::UTC.to_timestamp(DateTime::strptime("%Y%m%dT%H%M%S", second).ok()?).ok()?;
    Some(second.as_millisecond() + number_of(milliseconds, 3)?)
}

/// The most bytes that the backups may take: at most half of the volume, which also needs room for the next backup and
/// for the audit log. A `volume_bytes` of 0 means that the size is unknown.
fn budget_bytes(volume_bytes: u64) -> u64 {
    if volume_bytes == 0 { MAX_BYTES } else { MAX_BYTES.min(volume_bytes / 2) }
}

/// Removes the oldest backups, until at most `max_count` remain and they take at most `max_bytes`. Two backups always
/// stay: the newest one, and the newest one that has a history.
fn prune(folder: &Path, max_count: usize, max_bytes: u64) {
    // Delete all `.part` files. Backups are taken one at a time, so any such file is left from an interrupted backup.
    let unfinished = Series { folder, time_in: |name| time_in(name.strip_suffix(".part")?) };
    unfinished.keep_newest(0);

    let mut total_bytes = 0;
    for (newer_count, path) in backups_subject_to_limits(folder).iter().rev().enumerate() {
        total_bytes += std::fs::metadata(path).map_or(0, |file| file.len());
        let is_newest = newer_count == 0;
        let is_within_limits = newer_count < max_count && total_bytes <= max_bytes;
        if is_newest || is_within_limits {
            continue;
        }
        if let Err(e) = std::fs::remove_file(path) {
            program::passing!(warn, path = %path.display(), error = %e, "can't remove an old backup");
        }
    }
}

/// The backups to which the limits apply, oldest first.
///
/// The newest backup with a history is exempt, because it may hold the only copy of tasks that a repair has since lost.
/// If it is also the newest of all, it stays in the list, since `prune` keeps the newest backup anyway.
fn backups_subject_to_limits(folder: &Path) -> Vec<PathBuf> {
    let mut backups: Vec<PathBuf> =
        finished_backups(folder).oldest_first().into_iter().map(|(_, path)| path).collect();
    if let Some(index) = backups.iter().rposition(|path| download::has_history(path))
        && index + 1 < backups.len()
    {
        backups.remove(index);
    }
    backups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_take_at_most_half_of_a_small_volume() {
        assert_eq!([10, 100, 0].map(|gib| budget_bytes(gib << 30) >> 30), [5, 16, 16]);
    }

    #[test]
    fn backups_of_the_state_do_not_displace_the_last_one_with_a_history() {
        let folder = tempfile::tempdir().unwrap();
        let path = |number: usize| folder.path().join(format!("before-20260131T02300000{number}-n2.tar"));
        for (number, file) in ["history/a", "history/a", "machine", "machine"].into_iter().enumerate() {
            std::fs::copy(download::tests::archive(file, b"state", 0), path(number)).unwrap();
        }
        prune(folder.path(), 1, 10);
        assert_eq!([0, 1, 2, 3].map(|number| path(number).exists()), [false, true, false, true]);
    }

    #[test]
    fn old_backups_go_and_the_newest_stays_however_large_and_whatever_the_clock_says() {
        let folder = tempfile::tempdir().unwrap();
        let write = |path: PathBuf| {
            std::fs::write(&path, [0; 100]).unwrap();
            path
        };
        let backups = [2027, 2027, 2026, 2026, 2025].map(|year| {
            write(next_path(folder.path(), "n2", format!("{year}-01-31T02:30:00Z").parse().unwrap()))
        });
        let parts = ["part", "tar.part"].map(|ending| write(backups[0].with_extension(ending)));
        let others = ["by-hand.tar", "by-hand.tar.part", "before-upgrade-n2.tar", "before-2026-01.tar"];
        let others = others.map(|name| write(folder.path().join(name)));
        let left = || backups.each_ref().map(|path| path.exists());

        prune(folder.path(), 3, 1_000);
        assert_eq!(left(), [false, false, true, true, true]);
        prune(folder.path(), 3, 250);
        assert_eq!(left(), [false, false, false, true, true]);
        prune(folder.path(), 3, 10);
        assert_eq!(left(), [false, false, false, false, true]);
        assert!(others.iter().all(|path| path.exists()) && !parts.iter().any(|path| path.exists()));
    }
}
