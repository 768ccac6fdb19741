//! `coordinator tasks`: lists, shows, cancels and retries tasks.

use crate::id_prefix;
use api::task::{
    AttemptOutcome, CommandOutput, PAGE_DEFAULT, PAGE_MAX, RETRY_MAX, Retried, RetryMany, TaskPage,
    TaskRecord, TaskStanding, TaskState,
};
use cli_base::style::Tone;
use cli_base::{CliError, ClusterArgs, EXIT_UNKNOWN, print};
use client::{Client, Repeat};
use program::percent_encode;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// List, show, cancel and retry tasks.
#[derive(Debug, clap::Subcommand)]
pub enum TasksCommand {
    /// List tasks in order of submission.
    List(ListCommand),
    /// Show a task with its attempts and its result.
    Show {
        #[command(flatten)]
        cluster: ClusterArgs,
        /// The task's id, or the start of it.
        task_id: String,
    },
    /// Cancel tasks; running ones are stopped.
    Cancel(ManyCommand),
    /// Run failed or cancelled tasks again: the given ones, or all failed ones with --failed.
    Retry(RetryCommand),
}

/// Which tasks run again.
#[derive(Debug, clap::Args)]
pub struct RetryCommand {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Every failed task.
    #[arg(long, conflicts_with_all = ["task_ids", "cancelled"])]
    pub failed: bool,
    /// Every cancelled task.
    #[arg(long, conflicts_with = "task_ids")]
    pub cancelled: bool,
    /// With --failed or --cancelled: only tasks of this type.
    #[arg(long = "type", value_name = "TYPE", conflicts_with = "task_ids")]
    pub kind: Option<String>,
    /// With --failed or --cancelled: only tasks that last ran on this worker.
    #[arg(long, conflicts_with = "task_ids")]
    pub worker: Option<String>,
    /// The tasks' ids.
    #[arg(required_unless_present_any = ["failed", "cancelled"])]
    pub task_ids: Vec<String>,
}

/// List tasks in order of submission.
#[derive(Debug, clap::Args)]
pub struct ListCommand {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Only tasks in this state; `running` includes assigned ones.
    #[arg(long, value_parser = |s: &str| TaskState::parse(s).ok_or("one of pending, assigned, running, completed, failed, cancelled"))]
    pub status: Option<TaskState>,
    /// Only tasks of this type.
    #[arg(long = "type", value_name = "TYPE")]
    pub kind: Option<String>,
    /// Only tasks that run, or last ran, on this worker.
    #[arg(long)]
    pub worker: Option<String>,
    /// Maximum number of tasks.
    #[arg(long, default_value_t = PAGE_DEFAULT, value_name = "N")]
    pub limit: usize,
    /// Only tasks after this point of the list, as given by the previous page.
    #[arg(long)]
    pub after: Option<String>,
}

/// Ids of tasks.
#[derive(Debug, clap::Args)]
pub struct ManyCommand {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// The tasks' ids.
    #[arg(required = true)]
    pub task_ids: Vec<String>,
}

impl TasksCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        match self {
            TasksCommand::List(command) => command.run().await,
            TasksCommand::Show { cluster, task_id } => {
                let task = find(&cluster.client()?, &task_id).await?;
                if cluster.json {
                    print::json(&task)
                } else {
                    show(&task)
                }
                Ok(0)
            }
            TasksCommand::Cancel(command) => command.run("cancel", Repeat::Idempotent).await,
            TasksCommand::Retry(command) => command.run().await,
        }
    }
}

impl ListCommand {
    async fn run(self) -> Result<u8, CliError> {
        let client = self.cluster.client()?;

        let mut tasks: Vec<TaskRecord> = Vec::new();
        let mut next = self.after.clone();
        while tasks.len() < self.limit {
            let page = self.page(&client, self.limit - tasks.len(), next.as_deref()).await?;
            tasks.extend(page.tasks);
            next = page.next;
            if next.is_none() {
                break;
            }
        }

        if self.cluster.json {
            print::json(&TaskPage { tasks, next });
            return Ok(0);
        }

        let rows = tasks.iter().map(|task| {
            let cells = [
                task.task_id.clone(),
                task.kind.clone(),
                task.state.to_string(),
                task.priority.to_string(),
                task.attempt.to_string(),
                print::or_dash(task.worker_id.as_ref()),
                task.created_at.to_string(),
                first_line(task.error.as_deref().unwrap_or("")),
            ];
            (tone(task.state), cells)
        });
        let header = ["TASK", "TYPE", "STATE", "PRIO", "TRY", "WORKER", "CREATED", "ERROR"];
        let state_column = 2;
        print::table_of_states(header, state_column, rows);

        if let Some(next) = next {
            print::say(&format!("there are more: --after {next}"));
        }
        Ok(0)
    }

    /// Fetches one page of the tasks that pass the command's filters.
    async fn page(&self, client: &Client, limit: usize, after: Option<&str>) -> Result<TaskPage, CliError> {
        let mut path = format!("/api/tasks?limit={}", limit.clamp(1, PAGE_MAX));
        let filters = [
            ("status", self.status.map(TaskState::as_str)),
            ("type", self.kind.as_deref()),
            ("worker", self.worker.as_deref()),
            ("after", after),
        ];
        for (name, value) in filters {
            if let Some(value) = value {
                path.push_str(&format!("&{name}={}", percent_encode(value)));
            }
        }
        Ok(client.get(&path).await?)
    }
}

/// Returns the task with this id, or else the only task whose id begins with it.
async fn find(client: &Client, id: &str) -> Result<TaskRecord, CliError> {
    let path = |id: &str| format!("/api/tasks/{}", percent_encode(id));
    let not_found_error = match crate::history_read::get(client, &path(id)).await {
        Err(CliError::Client(error)) if error.code() == Some(api::ErrorCode::UnknownTask) => error,
        found => return found,
    };

    // A node of an earlier release refuses the search, which then counts as having found nothing.
    let ids = ids_with_prefix(client, id).await.unwrap_or_default();
    let full_id = id_prefix::only_match(id, &ids, not_found_error.into())?;
    crate::history_read::get(client, &path(&full_id)).await
}

/// Searches the cluster's memory and its history for task ids with this prefix.
///
/// The search stops once it has two ids, because that shows that the prefix is ambiguous.
async fn ids_with_prefix(client: &Client, prefix: &str) -> Result<BTreeSet<String>, CliError> {
    let prefix = percent_encode(prefix);
    let mut ids = BTreeSet::new();
    for route in ["tasks", "results"] {
        let mut after_parameter = String::new();
        while ids.len() < 2 {
            let path =
                format!("/api/{route}?id_prefix={prefix}&limit={}{after_parameter}", id_prefix::MAX_LISTED);
            let page: TaskPage = crate::history_read::get(client, &path).await?;
            ids.extend(page.tasks.into_iter().map(|task| task.task_id));
            let Some(next) = page.next else { break };
            after_parameter = format!("&after={}", percent_encode(&next));
        }
    }
    Ok(ids)
}

fn tone(state: TaskState) -> Tone {
    match state {
        TaskState::Completed => Tone::Good,
        TaskState::Failed => Tone::Bad,
        TaskState::Cancelled => Tone::Warn,
        TaskState::Pending | TaskState::Assigned | TaskState::Running => Tone::Plain,
    }
}

/// Returns the first line of the text, shortened to fit a table's cell.
fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or("").chars().take(80).collect()
}

/// Prints the text of `tasks show`.
fn show(task: &TaskRecord) {
    show_fields(task);
    show_attempts(task);
    show_result(task);
}

fn show_fields(task: &TaskRecord) {
    let fields = [
        ("task", task.task_id.clone()),
        ("type", task.kind.clone()),
        ("state", task.state.to_string()),
        ("priority", task.priority.to_string()),
        ("config", task.config.get().to_owned()),
        ("labels", list_pairs(&task.requirements.labels)),
        ("one of", list(task.requirements.any_of.iter().map(list_pairs))),
        ("resources", list_pairs(&task.requirements.resources)),
        ("limits", format!("{} s, {} retries", task.timeout_seconds, task.max_retries)),
        ("created", task.created_at.to_string()),
        ("finished", print::or_dash(task.finished_at)),
        ("worker", print::or_dash(task.worker_id.as_ref())),
        ("error", print::or_dash(task.error.as_ref())),
    ];

    for (name, value) in fields {
        let value_tone = if name == "state" { tone(task.state) } else { Tone::Plain };
        print::field(name, value_tone, &value);
    }
}

fn show_attempts(task: &TaskRecord) {
    if task.attempts.is_empty() {
        return;
    }

    let rows = task.attempts.iter().map(|attempt| {
        let cells = [
            attempt.attempt.to_string(),
            attempt.worker_id.clone(),
            attempt.token.to_string(),
            attempt.assigned_at.to_string(),
            print::or_dash(attempt.started_at),
            print::or_dash(attempt.finished_at),
            print::or_dash(attempt.outcome.map(|outcome| outcome.as_str())),
            first_line(attempt.error.as_deref().unwrap_or("")),
        ];
        (attempt_tone(attempt.outcome), cells)
    });
    let header = ["TRY", "WORKER", "TOKEN", "ASSIGNED", "STARTED", "FINISHED", "OUTCOME", "ERROR"];
    let outcome_column = 6;

    print::out("");
    print::table_of_states(header, outcome_column, rows);
}

fn attempt_tone(outcome: Option<AttemptOutcome>) -> Tone {
    match outcome {
        Some(AttemptOutcome::Completed) => Tone::Good,
        Some(AttemptOutcome::Failed | AttemptOutcome::TimedOut) => Tone::Bad,
        Some(_) => Tone::Warn,
        None => Tone::Plain,
    }
}

/// Prints the output of a task that ran a command, or else the task's result as JSON.
fn show_result(task: &TaskRecord) {
    let Some(result) = &task.result else { return };
    match serde_json::from_str::<CommandOutput>(result.get()) {
        Ok(output) => {
            for (name, text) in [("standard output", output.stdout), ("standard error", output.stderr)] {
                if !text.is_empty() {
                    print::verbatim(&format!("\n{name}:\n{}", print::visible(text.trim_end())));
                }
            }
        }
        Err(_) => print::verbatim(&format!("\nresult: {}", print::visible(result.get()))),
    }
}

/// Formats a map as `key=value, key=value`.
fn list_pairs<V: Display>(pairs: &BTreeMap<String, V>) -> String {
    list(pairs.iter().map(|(key, value)| format!("{key}={value}")))
}

/// Joins the items with commas, or returns `-` if there are none.
fn list(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() { "-".into() } else { items.join(", ") }
}

impl RetryCommand {
    async fn run(self) -> Result<u8, CliError> {
        if !self.failed && !self.cancelled {
            let many = ManyCommand { cluster: self.cluster, task_ids: self.task_ids };
            return many.run("retry", Repeat::Never).await;
        }

        let client = self.cluster.client()?.without_waiting_for_quorum();
        let status = if self.failed { TaskState::Failed } else { TaskState::Cancelled };
        let filter = RetryMany {
            status,
            kind: self.kind.clone(),
            worker: self.worker.clone(),
            limit: Some(RETRY_MAX),
        };

        // One request retries at most `RETRY_MAX` tasks, so it is repeated until none are left.
        let mut retried = 0;
        loop {
            let answer = retry_many(&client, &filter).await?;
            retried += answer.retried;
            if !answer.more || answer.retried == 0 {
                break;
            }
        }

        if self.cluster.json {
            print::json(&json!({ "retried": retried }));
        } else {
            print::out(&format!("{retried} {status} tasks are pending again"));
        }
        Ok(0)
    }
}

/// Sends one request that retries the tasks that pass the filter, up to the filter's limit.
async fn retry_many(client: &Client, filter: &RetryMany) -> Result<Retried, CliError> {
    // Each request has its own idempotency key, so the client can repeat it after a lost answer and nothing is done twice.
    let key = ulid::Ulid::generate().to_string();
    let answer: Retried = match client.post_keyed("/api/tasks/retry", filter, &key).await {
        // The node may have refused the request because its table of idempotency keys is full. So try once more without a key.
        Err(error) if error.code() == Some(api::ErrorCode::Overloaded) => {
            client.post("/api/tasks/retry", filter, Repeat::Never).await?
        }
        answer => answer?,
    };
    Ok(answer)
}

impl ManyCommand {
    /// Sends the request `verb`, which is `cancel` or `retry`, for each task.
    ///
    /// After a refusal, the command goes on with the other tasks. It stops if a request's outcome is unknown.
    async fn run(self, verb: &str, repeat: Repeat) -> Result<u8, CliError> {
        let client = self.cluster.client()?.without_waiting_for_quorum();

        let mut answers = Vec::new();
        let mut exit_code = 0;
        for task_id in &self.task_ids {
            let path = format!("/api/tasks/{}/{verb}", percent_encode(task_id));
            match client.post::<_, TaskStanding>(&path, &json!({}), repeat).await {
                Ok(standing) => {
                    let answer = json!(standing);
                    if !self.cluster.json {
                        print::out(&format!("{task_id}: {}", answer["state"].as_str().unwrap_or("?")));
                    }
                    answers.push(answer);
                }
                Err(error) => {
                    let error = CliError::from(error);
                    exit_code = exit_code.max(error.exit_code());
                    answers.push(json!({ "task_id": task_id, "error": error.to_string() }));
                    if !self.cluster.json {
                        print::say(&format!("{task_id}: {error}"));
                    }
                    if error.exit_code() == EXIT_UNKNOWN {
                        break;
                    }
                }
            }
        }

        if self.cluster.json {
            print::json(&json!({ "tasks": answers }));
        }
        Ok(exit_code)
    }
}
