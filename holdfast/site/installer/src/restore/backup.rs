//! Finds the backup for a restore, copies it to the operator's machine, and has a node's host verify it.

use super::Remains;
use crate::apply::{SiteRun, refused};
use crate::shell_path;
use cli_base::{CliError, print};
use program::shell_word;
use serde::Deserialize;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Where the package's timer stores the backups.
const NIGHTLY_FOLDER: &str = "/var/backups/holdfast";
/// Prints a line for each backup in the current folder: its name, a tab, and its manifest.
const LIST_SCRIPT: &str = r#"for file in *.tar; do
    printf '%s\t' "$file"; tar -xOf "./$file" --occurrence=1 manifest.json 2>/dev/null | tr -d '\n'; echo
done"#;
/// A prefix that gives a command room for its temporary files. `/tmp` is often in memory, and too small for a backup.
const TEMP_FILES_ON_DISK: &str = "env TMPDIR=/var/tmp";
const MAX_MANIFEST_BYTES: u64 = 64 << 20;

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub struct Source {
    /// Restore the data of the nodes that have survived. They must be running. This loses the least.
    #[arg(long)]
    pub survivor: bool,
    /// Restore a nightly backup from the monitor's host: the cluster's newest, or with --nightly=NAME the one with that file name.
    #[arg(long, value_name = "NAME", num_args = 0..=1, require_equals = true)]
    nightly: Option<Option<String>>,
    /// Restore this file from your machine.
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,
}

/// The fields of a backup's `manifest.json` that a restore needs.
#[derive(Deserialize)]
struct Manifest {
    created_at: jiff::Timestamp,
    #[serde(default)]
    cluster_id: String,
    /// The log index at which the backup was taken.
    index: u64,
    /// Which history the backup lacks. `None` if its history is complete.
    partial: Option<String>,
}

/// A backup on the operator's machine.
pub struct Backup {
    pub path: PathBuf,
    manifest: Manifest,
}

impl Source {
    /// Fails if `--backup` names a file that is not a backup. No host is contacted.
    pub fn check(&self) -> Result<(), CliError> {
        if let Some(path) = &self.backup {
            Backup::read(path.clone())?;
        }
        Ok(())
    }

    /// Returns the chosen backup, after copying it to the operator's machine if it comes from a host.
    pub async fn fetch(&self, run: &SiteRun, remains: &Remains) -> Result<Backup, CliError> {
        if let Some(path) = &self.backup {
            return Backup::read(path.clone());
        }

        if let Some(given_name) = &self.nightly {
            let host = &run.site.description.monitor;
            let name = match given_name {
                Some(name) => name.clone(),
                None => newest_nightly(run, remains).await?,
            };
            let path = Path::new(NIGHTLY_FOLDER).join(name);
            print::say(&format!("{host}: copy {}", shell_path(&path)));
            return download(run, host, &format!("cat {}", shell_path(&path))).await;
        }

        // The only option that is left is `--survivor`.
        let Some(host) = remains.survivors.first() else {
            return Err(refused(&[
                "no node has the cluster's data any more. Use --nightly or --backup FILE".into(),
            ]));
        };
        print::say(&format!("{host}: take a backup of the surviving data"));
        download(run, host, &format!("{TEMP_FILES_ON_DISK} coordinator backup --allow-stale --out -")).await
    }
}

/// Returns the file name of the cluster's newest backup on the monitor's host.
async fn newest_nightly(run: &SiteRun, remains: &Remains) -> Result<String, CliError> {
    let host = &run.site.description.monitor;
    let command = format!("sh -c {}", shell_word(&format!("cd {NIGHTLY_FOLDER} || exit 1; {LIST_SCRIPT}")));
    let listing = run.remote(host).text(&command, tokio::io::empty()).await;
    let listing = listing.map_err(|error| refused(&[format!("{host}: {error}")]))?;

    let other_backups = match newest_in_listing(&listing, remains.cluster_id.as_deref()) {
        Ok(name) => return Ok(name),
        Err(other_backups) => other_backups,
    };

    let mut lines = vec![format!("{host}: {NIGHTLY_FOLDER} has no backup of this site's present cluster.")];
    if !other_backups.is_empty() {
        lines.push("To restore one of these, name it as --nightly=NAME:".into());
        lines.extend(other_backups);
    }
    Err(refused(&lines))
}

/// Returns the name of the cluster's newest backup in `listing`, which is the output of [`LIST_SCRIPT`]. If the cluster
/// has no backup there, the error has a line for each backup of another cluster.
fn newest_in_listing(listing: &str, cluster_id: Option<&str>) -> Result<String, Vec<String>> {
    let mut backups = Vec::new();
    for line in listing.lines() {
        if let Some((name, json)) = line.split_once('\t')
            && let Ok(manifest) = serde_json::from_str::<Manifest>(json)
        {
            backups.push((name, manifest));
        }
    }

    // The log index decides which is newest, because names and times come from clocks that may have been wrong.
    let of_cluster = backups.iter().filter(|(_, manifest)| Some(manifest.cluster_id.as_str()) == cluster_id);
    if let Some((name, _)) = of_cluster.max_by_key(|(_, manifest)| manifest.index) {
        return Ok((*name).to_owned());
    }

    let mut lines = Vec::new();
    for (name, manifest) in &backups {
        lines.push(print::visible(&format!("{name}, of cluster {}", manifest.cluster_id)));
    }
    Err(lines)
}

/// Runs a command that prints a backup on `host`, and stores the backup in the site's folder.
///
/// The file stays there, because a failed restore has to be repeated from it. By then, the restore may have replaced the
/// data of the surviving node from which the backup was taken.
async fn download(run: &SiteRun, host: &str, command: &str) -> Result<Backup, CliError> {
    let folder = run.options.folder.join("backups");
    let unwritable = |source| CliError::Io { what: format!("writing into {}", shell_path(&folder)), source };
    program::private::folder(&folder).map_err(unwritable)?;

    let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ-").to_string();
    let draft =
        tempfile::Builder::new().prefix(&time).suffix(".tar").tempfile_in(&folder).map_err(unwritable)?;
    let mut file = tokio::fs::File::from_std(draft.reopen().map_err(unwritable)?);
    let outcome = run.remote(host).run(command, tokio::io::empty(), &mut file, u64::MAX).await;
    file.sync_all().await.map_err(unwritable)?;

    // `coordinator backup` also fails after it has written a backup that lacks history. Such a backup is accepted,
    // because it may be all that is left.
    let is_partial =
        Backup::read(draft.path().to_owned()).is_ok_and(|backup| backup.manifest.partial.is_some());
    if !is_partial {
        outcome.map_err(|error| refused(&[format!("{host}: {error}")]))?;
    }

    let (_, path) = draft.keep().map_err(|error| unwritable(error.error))?;
    Backup::read(path)
}

impl Backup {
    /// Reads the manifest of the backup at `path`.
    fn read(path: PathBuf) -> Result<Backup, CliError> {
        let unreadable = |source| CliError::Io { what: format!("reading {}", shell_path(&path)), source };
        let mut archive = tar::Archive::new(std::fs::File::open(&path).map_err(unreadable)?);

        let mut entries = archive.entries_with_seek().map_err(unreadable)?.map_while(Result::ok);
        let entry = entries.find(|entry| entry.path_bytes().as_ref() == b"manifest.json");
        let manifest = entry.and_then(|entry| serde_json::from_reader(entry.take(MAX_MANIFEST_BYTES)).ok());

        match manifest {
            Some(manifest) => Ok(Backup { path, manifest }),
            None => Err(refused(&[format!(
                "{} is no backup from `coordinator backup`. If it is compressed, decompress it first",
                shell_path(&path)
            )])),
        }
    }

    pub async fn open(&self) -> Result<tokio::fs::File, CliError> {
        let file = tokio::fs::File::open(&self.path).await;
        file.map_err(|source| CliError::Io { what: format!("reading {}", shell_path(&self.path)), source })
    }

    /// Checks that a temporary node can serve from the backup. The check runs on the first node's host, because the
    /// operator's machine may lack the program `coordinator`.
    pub async fn verify(&self, run: &SiteRun) -> Result<(), CliError> {
        let host = &run.site.description.nodes[0];
        print::say(&format!("{host}: verify {}", shell_path(&self.path)));

        let command = format!("{TEMP_FILES_ON_DISK} sh -c 'coordinator backup verify - >&2'");
        let verified = run.remote(host).text(&command, self.open().await?).await;
        verified
            .map_err(|error| refused(&[format!("{host}: the check of the backup has failed: {error}")]))?;
        Ok(())
    }

    /// Says when the verified backup was taken, and warns if it is of another cluster or lacks history.
    pub fn describe(&self, remains: &Remains) -> String {
        let Manifest { created_at, cluster_id, partial, .. } = &self.manifest;
        let mut lines = vec![format!(
            "The backup is intact. It was taken at {}.",
            created_at.strftime("%Y-%m-%d %H:%M UTC")
        )];

        if remains.cluster_id.as_ref().is_some_and(|present_id| present_id != cluster_id) {
            lines.push(format!(
                "warning: it is of cluster {cluster_id}, which is not this site's present one. If that cluster still \
                 runs, its unfinished tasks will run in both."
            ));
        }
        if let Some(lack) = partial {
            lines.push(format!("warning: it lacks history: {lack}"));
        }

        Vec::from_iter(lines.iter().map(|line| print::visible(line))).join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_nightly_backup_is_this_clusters_with_the_highest_index() {
        let line = |name: &str, cluster: &str, index: u64| {
            let manifest = serde_json::json!({"created_at": "2026-01-01T00:00:00Z", "cluster_id": cluster, "index": index});
            format!("{name}\t{manifest}\n")
        };
        let listing =
            [line("2025.tar", "ours", 9), line("2026.tar", "theirs", 99), line("2099.tar", "ours", 5)];
        let listing = listing.concat() + "broken.tar\t\n";

        assert_eq!(newest_in_listing(&listing, Some("ours")).unwrap(), "2025.tar");
        assert_eq!(newest_in_listing(&listing, Some("new")).unwrap_err().len(), 3);
        assert_eq!(newest_in_listing("*.tar\t\n", None), Err(Vec::new()));
    }
}
