//! `holdfast workers`: lists, holds and releases workers.
//!
//! A *held* worker gets few or no new tasks. An operator can hold a worker, and the cluster automatically holds one whose
//! tasks keep failing.

use api::ErrorCode;
use api::outcome::{RecentOutcomes, WorkerOutcomes};
use api::work::{AutomaticHold, HoldWorker, Work};
use api::worker::{ID_LABEL, WorkerList, WorkerRecord, WorkerState};
use cli_base::style::Tone;
use cli_base::{CliError, ClusterArgs, print};
use client::{Client, Repeat};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

#[derive(Debug, clap::Subcommand)]
pub enum WorkersCommand {
    /// List the workers, and say why any of them gets no tasks.
    List {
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
            WorkersCommand::List { cluster } => list(&cluster).await?,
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

async fn list(cluster: &ClusterArgs) -> Result<(), CliError> {
    let client = cluster.client()?;
    let WorkerList { workers } = client.get("/api/workers").await?;
    // `Work` has the holds, and what the cluster has found out about bad workers.
    let work: Work = get_if_supported(&client, "/api/work").await?;
    let outcomes: WorkerOutcomes = get_if_supported(&client, "/api/work/outcomes").await?;

    if cluster.json {
        print::json(&serde_json::json!({"workers": workers, "work": work, "outcomes": outcomes.workers}));
        return Ok(());
    }

    if workers.is_empty() {
        print::out("no worker is registered; run `holdfast worker` on a host that can run your tasks");
    } else {
        let rows = workers.iter().map(|worker| (tone(worker.state), row(worker, &outcomes)));
        let state_column = 1;
        print::table_of_states(
            ["WORKER", "STATE", "SLOTS", "HOST", "LABELS AND RESOURCES", "RECENT OUTCOMES"],
            state_column,
            rows,
        );
    }

    // An empty line separates the notes from the table.
    let mut separator = "\n";
    let errors = workers.iter().filter_map(|worker| note_on_last_error(&worker.worker_id, &outcomes));
    for note in notes_on_holds(&workers, &work).into_iter().chain(errors) {
        print::out(&format!("{separator}{}", print::visible(&note)));
        separator = "";
    }
    Ok(())
}

/// Fetches a document, which is empty if the node is of an earlier release that lacks the route.
async fn get_if_supported<T: DeserializeOwned + Default>(client: &Client, path: &str) -> Result<T, CliError> {
    match client.get(path).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownEndpoint) => Ok(T::default()),
        answer => Ok(answer?),
    }
}

fn note_on_last_error(worker_id: &str, outcomes: &WorkerOutcomes) -> Option<String> {
    let recent = outcomes.workers.get(worker_id)?;
    let error = recent.last_error.as_ref()?;
    let age = print::duration(Duration::from_millis(recent.last_error_ago_ms?));
    Some(format!("{worker_id}: last error, {age} ago: {error}"))
}

/// Returns the notes below the table: why workers are held or count as bad, and whether the automatic hold is off.
fn notes_on_holds(workers: &[WorkerRecord], work: &Work) -> Vec<String> {
    let mut notes = Vec::new();
    for worker in workers {
        if let Some(remark) = work.remark_on(worker) {
            notes.push(format!("{}: {remark}", worker.worker_id));
        }
    }

    for id in &work.held_by_operator {
        let is_registered = workers.iter().any(|worker| worker.worker_id == *id);
        if !is_registered {
            notes.push(format!("{id}: not registered; it will be held when it returns"));
        }
    }

    if work.automatic_hold_off {
        notes.push("the automatic hold is off".to_owned());
    }
    notes
}

fn tone(state: WorkerState) -> Tone {
    match state {
        WorkerState::Active | WorkerState::Busy => Tone::Good,
        WorkerState::Draining | WorkerState::Held => Tone::Warn,
        WorkerState::Lost => Tone::Bad,
        WorkerState::Stopped => Tone::Plain,
    }
}

fn row(worker: &WorkerRecord, outcomes: &WorkerOutcomes) -> [String; 6] {
    // A worker adds these two labels itself, so the table leaves them out.
    let labels = worker
        .labels
        .iter()
        .filter(|(key, _)| ![ID_LABEL, api::tree::LABEL, api::variables::LABEL].contains(&key.as_str()))
        .map(|(key, value)| format!("{key}={value}"));
    let resources = worker.resources.iter().map(|(name, amount)| format!("{name}={amount}"));
    [
        worker.worker_id.clone(),
        worker.state.as_str().to_owned(),
        format!("{} of {}", worker.running, worker.slots),
        print::or_dash(worker.host.as_ref()),
        Vec::from_iter(labels.chain(resources)).join(","),
        print::or_dash(outcomes.workers.get(&worker.worker_id).map(RecentOutcomes::in_words)),
    ]
}
