//! `holdfast workers`: lists, holds and releases workers.
//!
//! A *held* worker gets few or no new tasks. An operator can hold a worker, and the cluster automatically holds one whose
//! tasks keep failing.

mod list;

use api::ErrorCode;
use api::work::{AutomaticHold, HoldWorker, Work};
use api::worker::{WorkerList, WorkerRecord, WorkerState};
use cli_base::{CliError, ClusterArgs, print};
use client::Repeat;
use serde::Serialize;

#[derive(Debug, clap::Subcommand)]
pub enum WorkersCommand {
    /// List the workers, and say why any of them gets no tasks.
    List {
        #[command(flatten)]
        choice: list::Choice,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Give a worker no new tasks until it is released, even if it restarts. Its running tasks finish.
    Hold {
        #[command(flatten)]
        cluster: ClusterArgs,
        /// The worker's id.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        worker: String,
        /// The reason, for other operators.
        #[arg(long)]
        why: Option<String>,
    },
    /// End any hold on a worker. Its earlier failures no longer count against it.
    Release {
        #[command(flatten)]
        cluster: ClusterArgs,
        /// The worker's id.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        worker: String,
    },
    /// Turn the automatic hold of bad workers on or off. They are reported either way.
    AutoHold {
        #[command(flatten)]
        cluster: ClusterArgs,
        /// `off` also releases the workers that are held automatically.
        #[arg(value_parser = ["on", "off"])]
        state: String,
    },
}

impl WorkersCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let path =
            |worker: &str, verb: &str| format!("/api/workers/{}/{verb}", program::percent_encode(worker));
        let author = Some(cli_base::authorship::author());

        match self {
            WorkersCommand::List { choice, cluster } => list::run(&cluster, &choice).await?,
            WorkersCommand::Hold { cluster, worker, why } => {
                let message =
                    format!("worker {worker} is held until you release it; its running tasks finish");
                send_change(&cluster, &path(&worker, "hold"), &HoldWorker { by: author, why }, &message)
                    .await?;
                warn_if_none_is_active(&cluster).await?;
            }
            WorkersCommand::Release { cluster, worker } => {
                let message = format!("worker {worker} is released");
                let body = HoldWorker { by: author, why: None };
                send_change(&cluster, &path(&worker, "release"), &body, &message).await?;
            }
            WorkersCommand::AutoHold { cluster, state } => {
                let message = format!("the automatic hold is {state}");
                let body = AutomaticHold { enabled: state == "on" };
                send_change(&cluster, "/api/work/automatic_hold", &body, &message).await?;
            }
        }
        Ok(0)
    }
}

/// Prints a warning if no worker takes tasks. Prints nothing if the cluster does not list its workers.
async fn warn_if_none_is_active(cluster: &ClusterArgs) -> Result<(), CliError> {
    let client = cluster.client()?;
    let Ok(WorkerList { workers }) = client.get::<WorkerList>("/api/workers").await else { return Ok(()) };

    let takes_tasks = |worker: &WorkerRecord| matches!(worker.state, WorkerState::Active | WorkerState::Busy);
    if !workers.iter().any(takes_tasks) {
        print::say("warning: no other worker is active, so new tasks wait");
    }
    Ok(())
}

/// Posts a change to the holds, and prints `message` or, with `--json`, the cluster's answer.
async fn send_change(
    cluster: &ClusterArgs,
    path: &str,
    body: &impl Serialize,
    message: &str,
) -> Result<(), CliError> {
    let client = cluster.client()?.without_waiting_for_quorum();
    match client.post::<_, Work>(path, body, Repeat::Idempotent).await {
        Ok(work) if cluster.json => print::json(&work),
        Ok(_) => print::out(&print::visible(message)),
        Err(error) if error.code() == Some(ErrorCode::UnknownEndpoint) => {
            return Err(CliError::NotSo(
                "a node of an earlier release can't hold workers: upgrade every node first".into(),
            ));
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}
