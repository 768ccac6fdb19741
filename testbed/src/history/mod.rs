//! A cluster that has been in use: a [`Workload`] says which tasks it ran, [`fill`] runs them through its API,
//! [`check`] compares every result on every node, and [`mod@bench`] measures the whole product at that size.
//!
//! Invariant: a task's config and result follow from its profile and number alone, so a check needs no record of the fill.

pub mod bench;
mod check;
mod fill;
mod workload;

pub use check::{await_whole, check, status};
pub use fill::{fill, keep_few_in_memory};
pub use workload::{Profile, Workload};

use crate::binaries::Binaries;
use crate::{Cluster, Error};
use clap::{Args, Subcommand};
use client::Client;
use client::http::Access;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a fill or a copy of the history may go without progress.
const STALL_LIMIT: Duration = Duration::from_secs(90);

/// `testbed history`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Fill a new cluster, and measure its size, memory, queries, checks, backups and repairs
    Bench(bench::Arguments),
    /// Fill a running cluster with finished tasks; this lowers its settings finished_tasks and finished_bytes
    Fill(Target),
    /// Compare every result of a fill on each of the given nodes
    Check(Target),
}

/// A running cluster, and the tasks of its history.
#[derive(Debug, Args)]
pub struct Target {
    #[command(flatten)]
    workload: Workload,
    /// The nodes
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOST:PORT,…")]
    coordinators: Vec<String>,
    /// A file with an admin's token
    #[arg(long)]
    token_file: Option<PathBuf>,
    /// The certificate authority of the nodes
    #[arg(long)]
    ca: Option<PathBuf>,
}

impl Target {
    fn client(&self) -> Result<Client, Error> {
        Access::load(self.token_file.as_deref(), None, self.ca.as_deref())
            .map_err(Into::into)
            .and_then(|access| Client::with_access(self.coordinators.clone(), access))
            .map_err(Error::client("make a client"))
    }
}

/// Runs a subcommand of `testbed history`.
pub async fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Bench(arguments) => bench::run(arguments).await,
        Command::Fill(target) => age(&target.client()?, target.workload).await,
        Command::Check(target) => check(&target.client()?, target.workload).await,
    }
}

/// Fills a cluster as if the tasks had come over weeks, and waits until every node has stored them.
pub async fn age(client: &Client, workload: Workload) -> Result<(), Error> {
    keep_few_in_memory(client).await?;
    fill(client, workload, None).await?;
    await_whole(client, workload.tasks).await
}

/// Runs one of the product's programs. Returns what it printed, as an error unless it succeeded.
pub async fn run_program(name: &'static str, arguments: &[&str]) -> Result<String, Error> {
    let mut command = tokio::process::Command::new(Binaries::find()?.path(name)?);
    command.args(arguments).stdin(std::process::Stdio::null()).kill_on_drop(true);
    let ended = command.output().await.map_err(Error::io(format!("run {name}")))?;
    let printed = String::from_utf8_lossy(&[ended.stderr, ended.stdout].concat()).trim().to_owned();
    if ended.status.success() {
        return Ok(printed);
    }
    Err(Error::Setting(format!("`{name} {}`: {}: {printed}", arguments.join(" "), ended.status)))
}

/// Saves a verified backup of the cluster as `file`.
pub async fn back_up(client: &Client, file: &Path) -> Result<(), Error> {
    let (nodes, file) = (client.addresses().join(","), file.to_string_lossy());
    run_program("coordinator", &["backup", "--coordinators", &nodes, "--out", &file]).await.map(drop)
}

/// Restores a backup into a new cluster of one node with these config keys, and starts it.
pub async fn restore(backup: &Path, keys: &serde_json::Value) -> Result<Cluster, Error> {
    let mut cluster = Cluster::prepare(1, Binaries::find()?, "coordinator")?;
    cluster.configure(0, keys)?;
    let (backup, config) = (backup.to_string_lossy(), cluster.place(0).config.to_string_lossy());
    run_program("coordinator", &["restore", "--backup", &backup, "--config", &config]).await?;
    cluster.start_all().await?;
    Ok(cluster)
}
