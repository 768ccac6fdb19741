//! `coordinator backup`: downloads a backup from a node, verifies it, and stores it in a file or a folder.
//!
//! The download goes into a *part*, which is a temporary file whose name ends in `.part`. The backup gets its final
//! name only after it has been verified. The command then sends a *receipt*, so that the node counts the backup.
//!
//! A backup is *partial* if it lacks some of the history, and *complete* otherwise.

use super::backup_folder::{self, BackupFolder};
use super::backup_source::{BackupRequest, Download};
use super::progress::{STALL_LIMIT, printer};
use super::verify_backup::VerifyBackupCommand;
use api::integrity::CheckOutcome;
use cli::submit::target::Target;
use cli::{CliError, ClusterArgs, EXIT_NOT_SO, print};
use client::{Client, Repeat};
use coordinator_services::backup::{BackupError, Manifest, verify};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{Cursor, Read, Seek, Write};
use std::num::NonZeroUsize;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The arguments of `backup`. Its help is on [`super::Command::Backup`].
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct BackupCommand {
    #[command(subcommand)]
    existing: Option<ExistingBackup>,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// The file to write; an existing file is not overwritten. `-` is standard output: the backup is verified in
    /// TMPDIR first, and messages go to standard error.
    #[arg(long, value_name = "FILE", required_unless_present_any = ["folder", "keep"])]
    pub(super) out: Option<PathBuf>,
    /// Store the backup in this existing folder, named like 20260131T023000Z.tar, and then delete this cluster's oldest
    /// backups with such names. Other clusters' backups and other files stay.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["out", "allow_stale", "state_only"])]
    pub(super) folder: Option<PathBuf>,
    /// How many whole backups of this cluster stay in the folder.
    #[arg(long, value_name = "N", default_value = "14", conflicts_with = "out", value_parser = kept_backups)]
    keep: NonZeroUsize,
    /// Without a quorum, take the copy of the surviving node that is furthest. It may lack the last writes, and is
    /// marked as such.
    #[arg(long)]
    allow_stale: bool,
    /// Leave out the finished tasks that have left memory. This is quick, and does not count as the last backup.
    #[arg(long)]
    state_only: bool,
}

/// What is done with a backup that is there.
#[derive(Debug, clap::Subcommand)]
enum ExistingBackup {
    /// Prove a backup: a throw-away node is restored from it, serves, and checks itself.
    Verify(VerifyBackupCommand),
}

/// Parses the value of `--keep`.
fn kept_backups(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().map_err(|_| "must be a number of at least 1, because the new backup always stays")
}

impl BackupCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        if let Some(ExistingBackup::Verify(command)) = self.existing {
            return command.run().await;
        }

        let request = BackupRequest { allow_stale: self.allow_stale, state_only: self.state_only };
        let job = BackupJob { cluster: self.cluster, request };
        match (self.out, self.folder) {
            (Some(out), _) => job.write_file(&out).await,
            (None, Some(folder)) => job.add_to_folder(&folder, self.keep).await,
            (None, None) => Err(CliError::Usage(
                "--keep says how many backups stay in a folder: name that folder with --folder DIR".into(),
            )),
        }
    }
}

/// The backup to take, and the cluster to take it from.
struct BackupJob {
    cluster: ClusterArgs,
    request: BackupRequest,
}

/// A backup that has been downloaded and verified.
struct Received {
    manifest: Manifest,
    bytes: u64,
    /// The number of tasks in memory.
    tasks: u64,
    /// The node that sent the backup, if it expects a receipt.
    receipt_to: Option<Client>,
}

/// Returns a function for `map_err` that attributes an I/O error to `path`.
fn io_error(path: &Path) -> impl Fn(std::io::Error) -> CliError + Copy {
    |source| CliError::Io { what: program::input::full_path(path).display().to_string(), source }
}

impl BackupJob {
    /// Stores the backup at `out`, which may be a stream such as standard output. Returns the exit code.
    async fn write_file(&self, out: &Path) -> Result<u8, CliError> {
        let unwritable = |source| CliError::Io { what: format!("--out {}", out.display()), source };
        let target = Target::open_for_archive(out).await.map_err(unwritable)?;
        if target.is_file() && out.exists() {
            return Err(CliError::Usage(format!("{} exists already; give another --out", out.display())));
        }

        // Bytes that were written to a stream can't be taken back, so the backup waits in a file until it is verified.
        let scratch = if target.is_file() {
            None
        } else {
            Some(tempfile::tempdir().map_err(io_error(&std::env::temp_dir()))?)
        };
        let mut part = match &scratch {
            Some(folder) => folder.path().join("backup"),
            None => out.to_owned(),
        };
        part.as_mut_os_string().push(".part");

        let client = self.cluster.client()?;
        let mut file = create_part(&part).map_err(io_error(&part))?;
        let _unfinished = RemoveOnDrop(&part);
        let received = self.download(&client, &file, &part).await?;

        let stored = if target.is_file() {
            file.sync_all().and_then(|()| store_part(&file, &part, out))
        } else {
            file.rewind().and_then(|()| target.write(|stream| std::io::copy(&mut file, stream).map(drop)))
        };
        stored.map_err(unwritable)?;

        // If the archive went to standard output, the summary goes to standard error.
        let show =
            if matches!(target, Target::StandardOutput(_)) { print::say_verbatim } else { print::verbatim };
        Ok(self.announce(&received, out, show).await)
    }

    /// Stores the backup in the folder at `path`, and deletes old backups so that `keep` stay. Returns the exit code.
    async fn add_to_folder(&self, path: &Path, keep: NonZeroUsize) -> Result<u8, CliError> {
        // The folder is not created here, because it may be on a share that is not mounted.
        if path.try_exists().is_ok_and(|exists| !exists) {
            return Err(CliError::Usage(format!(
                "--folder {} does not exist on this host: create it, or mount its file system",
                path.display()
            )));
        }

        let unusable = |source| CliError::Io { what: format!("--folder {}", path.display()), source };
        let folder =
            BackupFolder::new(path.to_owned(), &program::machine::host_name(), jiff::Timestamp::now());
        let client = self.cluster.client()?;

        // The parts of interrupted runs are deleted first, because the new backup may need their space.
        // A part that can't be deleted must not prevent the backup.
        for part in folder.interrupted_parts().map_err(unusable)? {
            if let Err(error) = delete(&part) {
                print::say(&format!("warning: {error}"));
            }
        }

        let part = folder.create_part().map_err(unusable)?;
        let received = self.download(&client, part.as_file(), part.path()).await?;
        let stored = folder.store(part, &received.manifest).map_err(unusable)?;
        let code = self.announce(&received, &stored, print::verbatim).await;
        if received.manifest.partial.is_some() {
            return Ok(code);
        }

        // If a file can't be deleted, the command fails, but only after it has deleted the other files.
        let outdated = folder.outdated(&stored, &received.manifest, keep.get()).map_err(unusable)?;
        let mut first_failure: Option<CliError> = None;
        for file in &outdated {
            if let Err(error) = delete(file) {
                first_failure.get_or_insert(error);
            }
        }
        first_failure.map_or(Ok(code), Err)
    }

    /// Downloads a backup into `file`, which is open at `path`, and verifies it.
    async fn download(&self, client: &Client, file: &File, path: &Path) -> Result<Received, CliError> {
        let Download { node, response, wants_receipt } = self.request.start_download(client).await?;
        let (manifest, tasks) = receive(response, file, path).await?;
        let bytes = file.metadata().map_or(0, |found| found.len());
        Ok(Received { manifest, bytes, tasks, receipt_to: wants_receipt.then_some(node) })
    }

    /// Tells the node and the operator that the backup is stored at `out`. `show` prints the summary. Returns the exit
    /// code.
    async fn announce(&self, received: &Received, out: &Path, show: fn(&str)) -> u8 {
        let manifest = &received.manifest;
        if let Some(node) = &received.receipt_to
            && manifest.partial.is_none()
        {
            send_receipt(node, manifest).await;
        }

        warn_of_gaps(manifest.unconfirmed_copy_of.as_deref(), manifest.partial.as_deref());
        show(&self.summary(received, out));

        // The exit code keeps a script from replacing a complete backup with a partial one.
        if manifest.partial.is_some() && !self.request.state_only { EXIT_NOT_SO } else { 0 }
    }

    /// Describes the stored backup in one line, or as a JSON document with `--json`.
    fn summary(&self, received: &Received, out: &Path) -> String {
        let Received { manifest, bytes, tasks, .. } = received;
        if self.cluster.json {
            return format!(
                "{:#}",
                json!({"file": out, "bytes": bytes, "tasks": tasks, "manifest": manifest})
            );
        }

        let history = match manifest.finished_tasks {
            None => "the history".to_owned(),
            Some(_) if self.request.state_only => "no history".to_owned(),
            Some(count) => history_of(count, manifest.partial.as_deref()),
        };
        let file = out.display();
        let index = manifest.index;
        format!("{file}: {bytes} bytes, verified: {tasks} tasks in memory and {history} up to index {index}")
    }
}

/// Deletes a file, and tells the operator.
fn delete(file: &Path) -> Result<(), CliError> {
    backup_folder::delete(file)
        .map_err(|source| CliError::Io { what: format!("can't delete {}", file.display()), source })?;
    print::say(&format!("deleted {}", file.display()));
    Ok(())
}

/// Deletes the file at this path when it is dropped. A file that has been renamed by then stays.
struct RemoveOnDrop<'a>(&'a Path);

impl Drop for RemoveOnDrop<'_> {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(self.0);
    }
}

/// Creates the file for a download, and replaces any file that an interrupted run has left there.
///
/// The file is locked while it is open, so that a second backup to the same path fails.
fn create_part(part: &Path) -> std::io::Result<File> {
    // NFS grants an exclusive lock only on a file that is open for writing.
    if part.is_file()
        && let Ok(earlier) = File::options().write(true).open(part)
        && let Err(std::fs::TryLockError::WouldBlock) = earlier.try_lock()
    {
        return Err(std::io::Error::other("another backup is writing it; give another --out"));
    }

    // An existing file is not reused. If another user had put it there, that user could read the backup.
    let _ = std::fs::remove_file(part);
    let file = File::create_new(part)?;
    let _ = file.try_lock();
    Ok(file)
}

/// Gives the verified `file` its final name. Another process may have taken either name during the download.
fn store_part(file: &File, part: &Path, to: &Path) -> std::io::Result<()> {
    if part.metadata()?.ino() != file.metadata()?.ino() {
        return Err(std::io::Error::other("another backup has replaced the download; give another --out"));
    }
    if to.exists() {
        return Err(std::io::Error::other("it was created during the download; give another --out"));
    }

    std::fs::rename(part, to)?;
    // The folder may be writable without being readable. It then can't be opened, and is not synced.
    let folder = std::path::absolute(to)?.parent().and_then(|folder| File::open(folder).ok());
    folder.map_or(Ok(()), |folder| folder.sync_all())
}

/// Writes the archive to `file` and verifies it in the same pass.
///
/// Returns the archive's manifest, and its number of tasks in memory.
async fn receive(response: reqwest::Response, file: &File, path: &Path) -> Result<(Manifest, u64), CliError> {
    let file = file.try_clone().map_err(io_error(path))?;
    let mut body = SavedBody { response, file, chunk: Cursor::default() };
    let path = program::input::full_path(path);

    let verified = tokio::task::spawn_blocking(move || {
        let archive = verify(&mut body, &path, None, &printer()).map_err(failed_check)?;
        // The padding at the end of the tar belongs in the file too.
        std::io::copy(&mut body, &mut std::io::sink()).map_err(io_error(&path))?;
        let tasks = archive.tasks();
        Ok((archive.manifest, tasks))
    });
    verified.await.map_err(|e| CliError::CouldNotTell(e.to_string()))?
}

/// A reader of a response body that copies every chunk to a file. It must be read on a thread that may block.
struct SavedBody {
    response: reqwest::Response,
    file: File,
    /// The latest chunk, which is already in the file.
    chunk: Cursor<Vec<u8>>,
}

impl Read for SavedBody {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        // Fetch the next chunk once the caller has read all of the current one.
        while self.chunk.position() == self.chunk.get_ref().len() as u64 {
            let next = tokio::runtime::Handle::current()
                .block_on(tokio::time::timeout(STALL_LIMIT, self.response.chunk()))
                .map_err(|_| std::io::Error::other("the node stopped sending the backup"))?
                .map_err(|e| std::io::Error::other(format!("the backup was interrupted: {e}")))?;
            let Some(chunk) = next else { return Ok(0) };
            self.file.write_all(&chunk)?;
            self.chunk = Cursor::new(chunk.into());
        }
        self.chunk.read(buffer)
    }
}

/// Tells the node that its backup is stored. A failure is only a warning.
async fn send_receipt(node: &Client, manifest: &Manifest) {
    let receipt = json!({"created_at": manifest.created_at});
    if let Err(error) = node.post::<_, Value>("/api/backup/receipt", &receipt, Repeat::Idempotent).await {
        print::say(&format!(
            "warning: the backup is stored, but the node has not counted it, so HoldfastBackupTooOld may fire: {error}"
        ));
    }
}

/// Converts the error of a verification into the command's error.
///
/// The exit code is 1 if the archive is missing, damaged or in a format that this program does not read. It is 2 if the
/// check could not run.
pub(super) fn failed_check(error: BackupError) -> CliError {
    let is_unsupported = matches!(
        error,
        BackupError::Compressed { .. } | BackupError::Version { .. } | BackupError::Machine(_)
    );
    let is_missing = matches!(&error, BackupError::Io { source, .. }
        if matches!(source.kind(), std::io::ErrorKind::NotFound | std::io::ErrorKind::IsADirectory));

    if is_missing || is_unsupported || error.outcome() == CheckOutcome::Damaged {
        CliError::NotSo(error.to_string())
    } else {
        CliError::CouldNotTell(error.to_string())
    }
}

/// Describes a backup's history, as in `a history of 300,000 finished tasks`.
pub(super) fn history_of(finished_tasks: u64, partial: Option<&str>) -> String {
    let kind = if partial.is_some() { "partial history" } else { "history" };
    format!("a {kind} of {}", print::counted(finished_tasks as usize, "finished task"))
}

/// Warns of what a backup may lack. The arguments are the fields of [`Manifest`] with the same names.
pub(super) fn warn_of_gaps(unconfirmed_copy_of: Option<&str>, partial: Option<&str>) {
    if let Some(node) = unconfirmed_copy_of {
        print::say(&format!(
            "warning: this backup is the copy of {} alone. No majority confirmed it, so it may lack the last acknowledged writes",
            print::name(node)
        ));
    }
    if let Some(lacks) = partial {
        print::say(&format!("warning: this backup is partial: {}", print::name(lacks)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_backups_to_one_file_do_not_replace_each_other() {
        let folder = tempfile::tempdir().unwrap();
        let part = folder.path().join("a.tar.part");
        let out = folder.path().join("a.tar");
        std::fs::write(&part, "of an interrupted run").unwrap();
        let first = create_part(&part).unwrap();
        assert!(create_part(&part).is_err());

        // Releases up to 0.2.0 ignore the lock.
        std::fs::remove_file(&part).unwrap();
        let second = File::create_new(&part).unwrap();
        assert!(store_part(&first, &part, &out).is_err());

        std::fs::write(&out, "somebody's").unwrap();
        assert!(store_part(&second, &part, &out).is_err());
        assert_eq!(std::fs::read_to_string(&out).unwrap(), "somebody's");
    }
}
