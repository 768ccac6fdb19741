//! `coordinator backup verify`: a backup is proved by a node that serves from it.

use api::access::Role;
use api::admin::Verified;
use cli::{CliError, EXIT_NOT_SO, print};
use client::http::Access;
use client::{Client, ClientError, Repeat};
use coordinator_config::Config;
use coordinator_config::access::{Caller, token};
use coordinator_config::environment::{Environment, PREFIX};
use coordinator_node::raft::identity::random_hex;
use coordinator_services::backup::{RestoreOptions, restore};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};

/// How long the node may take until it serves.
const START_LIMIT: Duration = Duration::from_secs(300);
/// How long its checks may take.
const CHECK_LIMIT: Duration = Duration::from_secs(3600);
/// Between two looks.
const PAUSE: Duration = Duration::from_millis(100);

/// Restore a backup into a node that is thrown away, start it, and have it check its log, state and history.
///
/// The node lives in a directory below TMPDIR, which needs the space, and listens on this machine only. Exit code 0:
/// the backup is sound. 1: it is not, and why.
#[derive(Debug, clap::Args)]
pub struct VerifyBackupCommand {
    /// The backup; `-` is standard input.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Print one JSON document.
    #[arg(long)]
    json: bool,
}

impl VerifyBackupCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let io = |what: &str| {
            let what = what.to_owned();
            move |source| CliError::Io { what, source }
        };
        let folder = tempfile::Builder::new().prefix("holdfast-backup-").tempdir();
        let folder = folder.map_err(io("create a directory for the node"))?;
        let secret = random_hex().map_err(|e| CliError::CouldNotTell(e.to_string()))?;
        let port = free_port().map_err(io("find a free port"))?;
        let path = folder.path().join("node.json");
        std::fs::write(&path, config(folder.path(), port, &secret).to_string())
            .map_err(io("write its config"))?;
        let (config, _) =
            Config::load(Some(&path), &Environment::new()).map_err(|e| CliError::Usage(e.to_string()))?;
        let options = RestoreOptions {
            archive: self.file.clone(),
            configs: vec![config],
            restore_id: None,
            quarantine_existing: false,
        };
        let restored = tokio::task::spawn_blocking(move || restore(&options)).await;
        let restored = restored
            .map_err(|e| CliError::CouldNotTell(e.to_string()))?
            .map_err(|e| CliError::NotSo(e.to_string()))?;
        let log = folder.path().join("node.log");
        let mut node = start(&path, &log).map_err(io("start the node"))?;
        let client = client_of(port, &secret)?;
        let checked = check(&client, &mut node, &log).await;
        let _ = node.kill().await;
        let checked = checked?;
        super::backup::warn_if_unconfirmed(restored.unconfirmed_copy_of.as_deref());
        if self.json {
            print::json(&json!({"file": self.file, "restored": restored, "checked": checked}));
        } else {
            for part in &checked.parts {
                let verdict = if part.sound { "sound" } else { "DAMAGED" };
                print::out(&format!("{}: {verdict}, {} checked {}", part.part, part.checked, part.detail));
            }
            let (file, tasks, index) = (self.file.display(), restored.tasks, restored.index);
            print::out(&format!("{file}: a node serves from it, with {tasks} tasks at index {index}"));
        }
        Ok(if checked.sound { 0 } else { EXIT_NOT_SO })
    }
}

/// A single node, closed to other users of this machine.
fn config(folder: &Path, port: u16, secret: &str) -> Value {
    json!({
        "node_id": "backup", "host": "127.0.0.1", "port": port, "data_dir": folder.join("data"),
        "enable_redundancy": false, "peers": [], "enable_prometheus": false, "enable_auth": true, "jwt_secret": secret,
    })
}

fn free_port() -> std::io::Result<u16> {
    Ok(std::net::TcpListener::bind(("127.0.0.1", 0))?.local_addr()?.port())
}

/// This program as a node, without the variables that are meant for others.
fn start(config: &Path, log: &Path) -> std::io::Result<Child> {
    let log = std::fs::File::create(log)?;
    let mut command = Command::new(std::env::current_exe()?);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with(PREFIX) || name.to_string_lossy().starts_with("OTEL_") {
            command.env_remove(name);
        }
    }
    command.arg("--config").arg(config).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
    command.kill_on_drop(true).spawn()
}

fn client_of(port: u16, secret: &str) -> Result<Client, CliError> {
    let caller = Caller { subject: "backup".into(), role: Role::Operator, worker_id: None };
    let id = format!("backup-{port}");
    let issued = token::Tokens::new(secret.as_bytes()).issue(&caller, 2 * CHECK_LIMIT, token::now_s(), id);
    let (token, _) = issued.map_err(|e| CliError::CouldNotTell(e.to_string()))?;
    let access = Access::load(None, Some(token), None).map_err(ClientError::from)?;
    Ok(Client::with_access([format!("127.0.0.1:{port}")], access)?)
}

async fn check(client: &Client, node: &mut Child, log: &Path) -> Result<Verified, CliError> {
    let began = Instant::now();
    let soon = client.with_deadline(Duration::from_secs(1));
    while let Err(why) = soon.get::<Value>("/api/health/ready").await {
        let has_ended = !matches!(node.try_wait(), Ok(None));
        if has_ended || began.elapsed() > START_LIMIT {
            let log = std::fs::read_to_string(log).unwrap_or_default();
            let last = log.lines().last().unwrap_or_default();
            return Err(CliError::NotSo(format!(
                "no node serves from this backup: {why}; its last line: {last}"
            )));
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(client.with_deadline(CHECK_LIMIT).post("/api/admin/verify", &json!({}), Repeat::Never).await?)
}
