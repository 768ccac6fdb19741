//! `coordinator backup`.

use super::verify_backup::VerifyBackupCommand;
use api::ErrorCode;
use api::cluster::Status;
use cli::submit::target::Target;
use cli::{CliError, ClusterArgs, print};
use client::Client;
use coordinator_services::backup::{Manifest, verify};
use futures_util::future::join_all;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// How long a node may take to say how far it is.
const STATUS_LIMIT: Duration = Duration::from_secs(5);
/// How long a node may send nothing during a backup; it puts the archive together first.
const SILENCE: Duration = Duration::from_secs(600);

/// Fetch a consistent backup of the serving cluster, and verify it.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct BackupCommand {
    #[command(subcommand)]
    existing: Option<ExistingBackup>,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// The file to write; an existing file is not overwritten. `-` is standard output: the backup is verified in
    /// TMPDIR first, and messages go to standard error.
    #[arg(long, value_name = "FILE", required = true)]
    pub(super) out: Option<PathBuf>,
    /// Without a quorum, take the copy of the surviving node that is furthest. It may lack the last writes, and is
    /// marked as such.
    #[arg(long)]
    allow_stale: bool,
}

/// What is done with a backup that is there.
#[derive(Debug, clap::Subcommand)]
enum ExistingBackup {
    /// Prove a backup: a throw-away node is restored from it, serves, and checks itself.
    Verify(VerifyBackupCommand),
}

impl BackupCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        match (self.existing, self.out) {
            (Some(ExistingBackup::Verify(command)), _) => command.run().await,
            (None, Some(out)) => {
                Fetch { cluster: self.cluster, out, allow_stale: self.allow_stale }.run().await
            }
            (None, None) => Err(CliError::Usage("--out is missing".into())),
        }
    }
}

/// A backup to be written.
struct Fetch {
    cluster: ClusterArgs,
    out: PathBuf,
    allow_stale: bool,
}

fn io(path: &Path) -> impl Fn(std::io::Error) -> CliError + Copy {
    |source| CliError::Io { what: program::input::full_path(path).display().to_string(), source }
}

impl Fetch {
    async fn run(self) -> Result<u8, CliError> {
        let unwritable = |source| CliError::Io { what: format!("--out {}", self.out.display()), source };
        let target = Target::open_for_archive(&self.out).await.map_err(unwritable)?;
        if target.is_file() && self.out.exists() {
            return Err(CliError::Usage(format!(
                "{} exists already; give another --out",
                self.out.display()
            )));
        }
        // What a stream has taken can't be withdrawn, so the backup waits in a file until it is verified.
        let scratch =
            (!target.is_file()).then(tempfile::tempdir).transpose().map_err(io(&std::env::temp_dir()))?;
        let mut part =
            scratch.as_ref().map_or(self.out.clone(), |folder| folder.path().join("backup")).into_os_string();
        part.push(".part");
        let part = PathBuf::from(part);
        let (manifest, tasks) =
            self.fetch_verified(&part).await.inspect_err(|_| drop(std::fs::remove_file(&part)))?;
        let mut file = std::fs::File::open(&part).map_err(io(&part))?;
        let bytes = file.metadata().map_or(0, |found| found.len());
        match target.is_file() {
            true => file.sync_all().and_then(|()| std::fs::rename(&part, &self.out)),
            false => target.write(|out| std::io::copy(&mut file, out).map(drop)),
        }
        .map_err(unwritable)?;
        warn_if_unconfirmed(manifest.unconfirmed_copy_of.as_deref());
        let show = if matches!(target, Target::StandardOutput(_)) { print::say } else { print::out };
        show(&match self.cluster.json {
            true => format!(
                "{:#}",
                json!({"file": self.out, "bytes": bytes, "tasks": tasks, "manifest": manifest})
            ),
            false => format!(
                "{}: {bytes} bytes, verified: {tasks} tasks in memory and the history up to index {}",
                self.out.display(),
                manifest.index
            ),
        });
        Ok(0)
    }

    /// Returns the backup's manifest, and the number of its tasks.
    async fn fetch_verified(&self, to: &Path) -> Result<(Manifest, u64), CliError> {
        self.fetch(to).await?;
        let (archive, scratch) = (to.to_owned(), to.with_extension("verify"));
        let verified = tokio::task::spawn_blocking(move || {
            let verified = verify(&archive, &scratch).map(|v| (v.manifest.clone(), v.tasks));
            let _ = std::fs::remove_dir_all(&scratch);
            verified
        });
        let verified = verified.await.map_err(|e| CliError::CouldNotTell(e.to_string()))?;
        verified.map_err(|e| CliError::NotSo(e.to_string()))
    }

    /// The answer of the first coordinator that gives a backup.
    async fn request(&self) -> Result<reqwest::Response, CliError> {
        let client = self.cluster.client()?;
        let error = match client.download("/api/backup", SILENCE).await {
            Err(error) if matches!(error.code(), Some(ErrorCode::Unavailable | ErrorCode::NoLeader)) => error,
            answer => return Ok(answer?),
        };
        // One node that was named by itself is meant, even if it is a fenced stray.
        if is_fenced(&client).await {
            return Ok(client.download("/api/backup?consistency=stray", SILENCE).await?);
        }
        let survivors = survivors(&client).await;
        if self.allow_stale {
            for (node, status) in &survivors {
                match node.download("/api/backup?consistency=local", SILENCE).await {
                    Ok(answer) => return Ok(answer),
                    Err(why) => print::say(&format!("{} gives no copy: {why}", print::name(&status.node_id))),
                }
            }
        } else if !survivors.is_empty() && survivors.iter().all(|(_, status)| status.current_leader.is_none())
        {
            return Err(CliError::CouldNotTell(format!(
                "no backup was taken: without a quorum, no node can confirm that its state is current ({} of {} nodes answer: {error}). Start the missing nodes, or add --allow-stale to save the copy of {}, which may lack the last writes",
                survivors.len(),
                client.addresses().len(),
                print::name(&survivors[0].1.node_id)
            )));
        }
        Err(error.into())
    }

    async fn fetch(&self, to: &Path) -> Result<(), CliError> {
        let (mut answer, io) = (self.request().await?, io(to));
        // One that another user put there would stay theirs to read.
        let _ = tokio::fs::remove_file(to).await;
        let mut out = tokio::fs::File::create_new(to).await.map_err(io)?;
        let (mut received_bytes, mut waiting) = (0, print::WaitNotice::default());
        loop {
            let piece = tokio::time::timeout(SILENCE, answer.chunk()).await;
            let piece =
                piece.map_err(|_| CliError::CouldNotTell("the node stopped sending the backup".into()))?;
            match piece.map_err(|e| CliError::CouldNotTell(format!("the backup was interrupted: {e}")))? {
                Some(piece) => {
                    received_bytes += piece.len();
                    waiting.still(&format!("{} MiB received", received_bytes >> 20));
                    out.write_all(&piece).await.map_err(io)?;
                }
                None => break,
            }
        }
        out.flush().await.map_err(io)
    }
}

/// Whether the client has one node, and that one is a fenced stray.
async fn is_fenced(client: &Client) -> bool {
    client.addresses().len() == 1
        && client.get::<serde_json::Value>("/api/report").await.is_ok_and(|report| {
            report["service"]["refuses"]["reason"] == api::service::Reason::Fenced.as_str()
        })
}

/// The nodes that answer, the one that has applied the most first.
async fn survivors(client: &Client) -> Vec<(Client, Status)> {
    let asked = client.addresses().iter().map(async |address| {
        let node = client.at(address);
        let status = node.with_deadline(STATUS_LIMIT).get::<Status>("/api/status").await.ok()?;
        Some((node, status))
    });
    let mut found: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    found.sort_by_key(|(_, status)| std::cmp::Reverse(status.applied_index));
    found
}

/// Says what a backup may lack if it is the copy of this one node.
pub(super) fn warn_if_unconfirmed(node: Option<&str>) {
    if let Some(node) = node {
        print::say(&format!(
            "warning: this backup is the copy of {} alone. No majority confirmed it, so it may lack the last acknowledged writes",
            print::name(node)
        ));
    }
}
