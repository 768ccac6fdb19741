//! `holdfast maintenance`: turns maintenance on or off. While it is on, the cluster accepts and assigns no new tasks.

use api::cluster::{Maintenance, SwitchMaintenance};
use api::task::{PAGE_MAX, TaskPage, TaskState};
use cli_base::authorship::{author, describe_since_and_by};
use cli_base::{CliError, ClusterArgs, EXIT_NOT_SO, print};
use client::{Client, Repeat};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Maintenance mode: no new tasks are accepted or assigned; running ones finish.
#[derive(Debug, clap::Subcommand)]
pub enum MaintenanceCommand {
    /// Stop accepting and assigning new tasks.
    Enable {
        #[command(flatten)]
        cluster: ClusterArgs,
        /// Wait until no task is assigned or running. Exit code 1 if some still are when the limit is
        /// reached, or if maintenance was turned off in the meantime; 2 if unknown.
        #[arg(long)]
        wait: bool,
        /// Time limit of `--wait`.
        #[arg(long, default_value_t = 600, value_name = "SECONDS")]
        wait_seconds: u64,
    },
    /// Accept and assign tasks again.
    Disable {
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Show whether maintenance is on: exit code 0 if it is, 1 if not.
    Status {
        #[command(flatten)]
        cluster: ClusterArgs,
    },
}

impl MaintenanceCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        match self {
            MaintenanceCommand::Enable { cluster, wait, wait_seconds } => {
                let client = cluster.client()?;
                let state = switch(&client, "enable").await?;
                if wait {
                    return wait_and_show(&cluster, &client, wait_seconds).await;
                }
                print_state(&cluster, &state);
                Ok(if state.enabled { 0 } else { EXIT_NOT_SO })
            }
            MaintenanceCommand::Disable { cluster } => disable(&cluster).await,
            MaintenanceCommand::Status { cluster } => {
                let state: Maintenance = cluster.client()?.get("/api/maintenance").await?;
                print_state(&cluster, &state);
                Ok(if state.enabled { 0 } else { EXIT_NOT_SO })
            }
        }
    }
}

/// For `enable --wait`: waits for the running tasks, prints the result, and returns the exit code.
async fn wait_and_show(cluster: &ClusterArgs, client: &Client, wait_seconds: u64) -> Result<u8, CliError> {
    let started = Instant::now();
    let unfinished = wait_for_running_tasks(client, Duration::from_secs(wait_seconds), cluster.json).await?;

    let state: Maintenance = client.get("/api/maintenance").await?;
    if cluster.json {
        let waited_seconds = started.elapsed().as_secs_f64();
        print::json(
            &json!({ "maintenance": state, "unfinished": unfinished, "waited_seconds": waited_seconds }),
        );
    } else {
        print_state_as_text(&state);
    }

    if !state.enabled {
        return Err(CliError::NotSo("maintenance was turned off in the meantime".into()));
    }
    if unfinished > 0 {
        let unfinished = print::counted(unfinished as usize, "task");
        print::say(&format!("{unfinished} still running after {wait_seconds} s"));
        return Ok(EXIT_NOT_SO);
    }
    Ok(0)
}

async fn disable(cluster: &ClusterArgs) -> Result<u8, CliError> {
    let client = cluster.client()?;

    // The earlier state is needed only for a remark, so a failure to read it does not stop the command.
    let reader = client.with_deadline(Duration::from_secs(1));
    let before: Maintenance = reader.get("/api/maintenance").await.unwrap_or_default();

    let state = switch(&client, "disable").await?;
    print_state(cluster, &state);

    // The user should know if they have ended somebody else's maintenance.
    if before.enabled && !state.enabled && before.by != Some(author()) {
        print::say(&format!("it was on{}", describe_since_and_by(&before)));
    }
    Ok(if state.enabled { EXIT_NOT_SO } else { 0 })
}

/// Turns maintenance on or off, and returns the state afterwards. `action` is `enable` or `disable`.
async fn switch(client: &Client, action: &str) -> Result<Maintenance, CliError> {
    let body = SwitchMaintenance { by: Some(author()) };
    let _: Value = client
        .without_waiting_for_quorum()
        .post(&format!("/api/maintenance/{action}"), &body, Repeat::Idempotent)
        .await?;
    Ok(client.get("/api/maintenance").await?)
}

/// Prints the state as JSON or as text, as the user has chosen.
fn print_state(cluster: &ClusterArgs, state: &Maintenance) {
    if cluster.json { print::json(state) } else { print_state_as_text(state) }
}

fn print_state_as_text(state: &Maintenance) {
    if state.enabled {
        print::out(&format!("maintenance is on{}", describe_since_and_by(state)));
    } else {
        print::out("maintenance is off");
    }
}

/// Waits until no task is assigned or running, or until `limit` has passed. Returns how many such tasks are left.
///
/// This reads the list of tasks, and not the count in a node's status. The list is read after the switch to maintenance
/// has been applied, so a node that lags can't end the wait too early. Failed requests are repeated until the limit, so
/// the wait survives the loss of the leader.
async fn wait_for_running_tasks(client: &Client, limit: Duration, is_quiet: bool) -> Result<u64, CliError> {
    let started = Instant::now();
    let mut waiting = print::WaitNotice::default();
    loop {
        let unfinished = count_running_tasks(client).await;
        match unfinished {
            Ok(0) => return Ok(0),
            _ if started.elapsed() >= limit => return unfinished,
            Ok(unfinished) if !is_quiet => {
                let more = if unfinished >= PAGE_MAX as u64 { " or more" } else { "" };
                waiting.print_if_changed(format!(
                    "{}{more} still running",
                    print::counted(unfinished as usize, "task")
                ));
            }
            Err(error) if !is_quiet => {
                waiting.print_if_changed(format!("can't count the running tasks: {error}"))
            }
            _ => {}
        }
        tokio::time::sleep(Duration::from_millis(500).min(limit)).await;
    }
}

/// Counts the tasks that are assigned or running. It reads one page, so the result is at most [`PAGE_MAX`].
async fn count_running_tasks(client: &Client) -> Result<u64, CliError> {
    let path = format!("/api/tasks?status={}&limit={PAGE_MAX}", TaskState::Running);
    let page: TaskPage = client.get(&path).await?;
    Ok(page.tasks.len() as u64)
}
