//! The nightly backups, and `holdfast kubernetes backups`.
//!
//! Only the folder says whether a backup is due. So a night that the controller has missed is made up for, and a new or
//! restored cluster gets its first backup at once.

use crate::Error;
use crate::cluster::Serving;
use crate::coordinator::Coordinator;
use crate::events::announce;
use crate::jobs::Context;
use crate::restore::unfinished_order;
use cli_base::print;
use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::fs::File;
use std::io::Read;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

/// Where the chart mounts the volume of the backups.
pub const FOLDER: &str = "/backups";
/// How `coordinator backup --folder` names a complete backup.
const NAME_FORMAT: &str = "%Y%m%dT%H%M%SZ.tar";
const MAX_MANIFEST_BYTES: u64 = 16 << 20;
const DAY: SignedDuration = SignedDuration::from_hours(24);
/// How far in the future a backup's name may lie. A later one comes from a wrong clock.
const CLOCK_MARGIN: SignedDuration = SignedDuration::from_mins(5);

/// When and where backups are taken.
#[derive(Debug, clap::Args)]
pub struct Schedule {
    /// Take a backup into this folder every night. Without it, none is taken.
    #[arg(long, value_name = "DIR")]
    backups: Option<PathBuf>,
    /// The time of the backup, in UTC.
    #[arg(long, value_name = "HH:MM", default_value = "02:30", value_parser = time_of_day)]
    backup_at: Time,
    /// How many backups stay.
    #[arg(long, value_name = "N", default_value = "14")]
    keep: NonZeroUsize,
}

fn time_of_day(text: &str) -> Result<Time, &'static str> {
    Time::strptime("%H:%M", text).map_err(|_| "must be a time of day, such as 02:30")
}

impl Schedule {
    pub async fn take_if_due(&self, context: &Context<'_>) -> Result<(), Error> {
        let Some(folder) = &self.backups else { return Ok(()) };
        let serving = Serving::find(context.client()?).await?;
        if !is_due(&list(folder)?, &serving.cluster_id, self.backup_at, Timestamp::now()) {
            return Ok(());
        }
        // Backups pause during a restore, but continue while Kubernetes' API is down.
        if let Ok(Some(_)) = unfinished_order(context.api).await {
            return Ok(());
        }

        let mut backup = Coordinator::new("backup");
        backup.command.arg("--folder").arg(folder).arg("--keep").arg(self.keep.to_string());
        let summary = backup.run().await?;
        announce(context.api, "BackupTaken", &summary).await;
        Ok(())
    }
}

/// Whether the cluster has had no nightly backup since the clock last showed `at`.
///
/// This goes by the files' names, which come from the same clock as `now`. A manifest has the time of a node.
fn is_due(backups: &[Backup], cluster_id: &str, at: Time, now: Timestamp) -> bool {
    let since_todays = TimeZone::UTC.to_datetime(now).time().duration_since(at);
    let since_last = if since_todays.is_negative() { since_todays + DAY } else { since_todays };
    let current = (now - since_last)..=(now + CLOCK_MARGIN);

    let of_cluster = backups.iter().filter(|backup| backup.manifest.cluster_id == cluster_id);
    !of_cluster.filter_map(Backup::named_time).any(|time| current.contains(&time))
}

/// The part of a backup's manifest that an operator needs in order to choose one.
#[derive(Debug, Serialize, Deserialize)]
pub struct Manifest {
    pub created_at: Timestamp,
    #[serde(default)]
    pub cluster_id: String,
    /// What the backup lacks of the history.
    pub partial: Option<String>,
    /// The node whose copy this is, if no majority has confirmed it.
    pub unconfirmed_copy_of: Option<String>,
}

impl Manifest {
    /// Reads the first file of the archive at `path`.
    pub fn read(path: &Path) -> std::io::Result<Manifest> {
        let mut archive = tar::Archive::new(File::open(path)?);
        let first = archive.entries()?.raw(true).next().ok_or(std::io::ErrorKind::UnexpectedEof)??;

        let mut text = Vec::new();
        first.take(MAX_MANIFEST_BYTES).read_to_end(&mut text)?;
        Ok(serde_json::from_slice(&text)?)
    }
}

#[derive(Debug, Serialize)]
struct Backup {
    /// The file's name in the folder.
    file: String,
    bytes: u64,
    #[serde(flatten)]
    manifest: Manifest,
}

impl Backup {
    /// The time in the name of a complete nightly backup.
    fn named_time(&self) -> Option<Timestamp> {
        TimeZone::UTC.to_timestamp(DateTime::strptime(NAME_FORMAT, &self.file).ok()?).ok()
    }
}

/// The backups in a folder, the newest first.
fn list(folder: &Path) -> Result<Vec<Backup>, Error> {
    let mut backups = Vec::new();
    for entry in folder.read_dir().map_err(Error::io("read", folder))?.flatten() {
        let file = entry.file_name().to_string_lossy().into_owned();
        if (file.ends_with(".tar") || file.ends_with(".partial"))
            && let Ok(metadata) = entry.metadata()
            && let Ok(manifest) = Manifest::read(&entry.path())
        {
            backups.push(Backup { file, bytes: metadata.len(), manifest });
        }
    }
    backups.sort_by_key(|backup| Reverse(backup.manifest.created_at));
    Ok(backups)
}

pub fn in_utc(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}

#[derive(Debug, clap::Args)]
pub struct ListArguments {
    /// Print one JSON document.
    #[arg(long)]
    json: bool,
}

impl ListArguments {
    pub(crate) fn run(self) -> Result<(), Error> {
        let folder = Path::new(FOLDER);
        if !folder.is_dir() {
            return Err(Error::NoBackups(folder.to_owned()));
        }

        let backups = list(folder)?;
        if self.json {
            print::json(&backups);
        } else if backups.is_empty() {
            print::out("There is no backup yet.");
        } else {
            print::table(["BACKUP", "TAKEN", "BYTES", "CLUSTER"], backups.iter().map(row));
        }
        Ok(())
    }
}

fn row(backup: &Backup) -> [String; 4] {
    [
        backup.file.clone(),
        in_utc(backup.manifest.created_at),
        print::grouped(backup.bytes as usize),
        backup.manifest.cluster_id.clone(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn write_backup(folder: &Path, name: &str, cluster_id: &str) {
        let manifest = json!({"created_at": "2026-01-30T02:30:00Z", "cluster_id": cluster_id}).to_string();
        let mut header = tar::Header::new_gnu();
        header.set_size(manifest.len() as u64);

        let mut archive = tar::Builder::new(File::create(folder.join(name)).unwrap());
        archive.append_data(&mut header, "manifest.json", manifest.as_bytes()).unwrap();
        archive.finish().unwrap();
    }

    #[test]
    fn a_backup_is_due_unless_this_cluster_has_one_of_the_last_night() {
        let folder = tempfile::tempdir().unwrap();
        write_backup(folder.path(), "20260130T023000Z.tar", "ours");
        write_backup(folder.path(), "20260131T023000Z.tar", "another");
        write_backup(folder.path(), "20990101T000000Z.tar", "ours");
        write_backup(folder.path(), "last.partial", "ours");
        std::fs::write(folder.path().join("20260131T023001Z.tar"), "no archive").unwrap();

        let backups = list(folder.path()).unwrap();
        let at = time_of_day("02:30").unwrap();
        let due = |cluster_id: &str, now: &str| is_due(&backups, cluster_id, at, now.parse().unwrap());

        assert_eq!(backups.len(), 4);
        assert!(!due("ours", "2026-01-30T02:30:05Z"));
        assert!(!due("ours", "2026-01-31T02:29:59Z"));
        assert!(due("ours", "2026-01-31T02:30:00Z"));
        assert!(due("ours", "2026-02-01T01:00:00Z"));
        assert!(due("new", "2026-01-30T12:00:00Z"));
    }
}
