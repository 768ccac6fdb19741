//! `coordinator backup` and `restore`.

use super::verify_backup::VerifyBackupCommand;
use coordinator_cli::{CliError, ClusterArgs, print};
use coordinator_config::Config;
use coordinator_config::environment::{Environment, of_this_process};
use coordinator_core::machine::restore::how_to_go_on;
use coordinator_http::backup::{RestoreOptions, restore, verify};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::AsyncWriteExt;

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
    /// The file to write; an existing file is not overwritten.
    #[arg(long, value_name = "FILE", required = true)]
    pub(super) out: Option<PathBuf>,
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
            (None, Some(out)) => Fetch { cluster: self.cluster, out }.run().await,
            (None, None) => Err(CliError::Usage("--out is missing".into())),
        }
    }
}

/// A backup to be written.
struct Fetch {
    cluster: ClusterArgs,
    out: PathBuf,
}

impl Fetch {
    async fn run(self) -> Result<u8, CliError> {
        let io = |path: &Path| {
            let what = path.display().to_string();
            move |source| CliError::Io { what, source }
        };
        if self.out.exists() {
            return Err(CliError::Usage(format!(
                "{} exists already; give another --out",
                self.out.display()
            )));
        }
        let mut name = self.out.as_os_str().to_owned();
        name.push(".part");
        let part = PathBuf::from(name);
        let outcome = self.fetch(&part).await;
        let verified = match outcome {
            Ok(()) => {
                let (archive, scratch) = (part.clone(), part.with_extension("verify"));
                let verified = tokio::task::spawn_blocking(move || {
                    let verified = verify(&archive, &scratch).map(|v| (v.manifest.clone(), v.tasks));
                    let _ = std::fs::remove_dir_all(&scratch);
                    verified
                });
                let verified = verified.await.map_err(|e| CliError::CouldNotTell(e.to_string()))?;
                verified.map_err(|e| CliError::NotSo(e.to_string()))
            }
            Err(error) => Err(error),
        };
        let (manifest, tasks) = match verified {
            Ok(verified) => verified,
            Err(error) => {
                let _ = std::fs::remove_file(&part);
                return Err(error);
            }
        };
        std::fs::File::open(&part).and_then(|file| file.sync_all()).map_err(io(&part))?;
        std::fs::rename(&part, &self.out).map_err(io(&self.out))?;
        let bytes = std::fs::metadata(&self.out).map_or(0, |found| found.len());
        if self.cluster.json {
            print::json(&json!({"file": self.out, "bytes": bytes, "tasks": tasks, "manifest": manifest}));
        } else {
            print::out(&format!(
                "{}: {bytes} bytes, verified: {tasks} tasks in memory and the history up to index {}",
                self.out.display(),
                manifest.index
            ));
        }
        Ok(0)
    }

    /// The first coordinator that gives one.
    async fn fetch(&self, to: &Path) -> Result<(), CliError> {
        let client = self.cluster.client()?;
        let io = |source| CliError::Io { what: to.display().to_string(), source };
        let mut answer = match client.download("/api/backup", SILENCE).await {
            // One node that was named by itself is meant, even if it is a fenced stray.
            Err(error) if error.code() == Some(api::ErrorCode::Unavailable) && is_fenced(&client).await => {
                client.download("/api/backup?consistency=stray", SILENCE).await?
            }
            answer => answer?,
        };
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
async fn is_fenced(client: &client::Client) -> bool {
    client.addresses().len() == 1
        && client.get::<serde_json::Value>("/api/report").await.is_ok_and(|report| {
            report["service"]["refuses"]["reason"] == api::service::Reason::Fenced.as_str()
        })
}

/// Create the data directories of a new cluster from a backup. Nothing is changed before the backup is
/// verified; the nodes must not be running. The new cluster starts in maintenance mode.
#[derive(Debug, clap::Args)]
pub struct RestoreCommand {
    /// The backup.
    #[arg(long, value_name = "FILE")]
    backup: PathBuf,
    /// Configs of the nodes whose directories are on this host.
    #[arg(long, required = true, num_args = 1.., value_name = "FILE")]
    config: Vec<PathBuf>,
    /// On the other hosts of the cluster: the id that the first one printed.
    #[arg(long, value_name = "ID")]
    restore_id: Option<String>,
    /// Move the files of a node that are in the directories into quarantine.
    #[arg(long)]
    quarantine_existing: bool,
    /// Print one JSON document.
    #[arg(long)]
    json: bool,
}

impl RestoreCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let mut configs = Vec::new();
        // Variables are those of one node.
        let environment = if self.config.len() == 1 { of_this_process() } else { Environment::new() };
        for path in &self.config {
            let loaded = Config::load(Some(path), &environment);
            let (config, _) = loaded.map_err(|e| CliError::Usage(format!("{}: {e}", path.display())))?;
            configs.push(config);
        }
        let options = RestoreOptions {
            archive: self.backup,
            configs,
            restore_id: self.restore_id,
            quarantine_existing: self.quarantine_existing,
        };
        let restored = tokio::task::spawn_blocking(move || restore(&options)).await;
        let restored = restored
            .map_err(|e| CliError::CouldNotTell(e.to_string()))?
            .map_err(|e| CliError::NotSo(e.to_string()))?;
        if self.json {
            print::json(&restored);
            return Ok(0);
        }
        print::out(&format!(
            "restored {} tasks at index {} as cluster {} of {}",
            restored.tasks,
            restored.index,
            restored.cluster_id,
            restored.voters.join(", ")
        ));
        for folder in &restored.quarantined {
            print::out(&format!("the previous files are in {}", folder.display()));
        }
        if restored.written.len() < restored.voters.len() {
            print::out(&format!(
                "written here: {}; on the hosts of the other nodes, run this with the same backup and --restore-id {}",
                restored.written.join(", "),
                restored.restore_id
            ));
        }
        print::out(&how_to_go_on(&restored.restored_from));
        Ok(0)
    }
}
