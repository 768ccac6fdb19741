//! Checks that each worker of a site can run a task on files that were sent to it.

use super::apply::SiteRun;
use api::task::{
    CommandConfig, CommandLine, MAX_PRIORITY, NewTask, Requirements, TaskRecord, TaskStanding, TaskState,
};
use api::worker::{ID_LABEL, ONLY_LABEL, WorkerList, WorkerRecord, WorkerState};
use cli_base::{CliError, print};
use client::{Client, Repeat};
use engine::files::Sources;
use engine::files::supply::Supply;
use engine::submit::screen::Screen;
use engine::submit::send::{self, OutgoingTask};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use trees::{Files, Role, Root, Selection};

/// The folder in which the task expects its file. Like a developer's project, it lies in a home directory that the
/// worker does not have.
const FOLDER: &str = "/home/holdfast-site-check/project";
/// The name of the one file that is sent.
const FILE: &str = "sent";
/// How long a worker may take to register after its start, and then to run the task.
const LIMIT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs a task on each worker. Prints one line for all workers that passed, and a warning for each other worker.
pub async fn check(run: &SiteRun) -> Result<(), CliError> {
    let hosts: Vec<&String> =
        run.site.description.workers.iter().filter(|host| !run.options.skip.contains(host)).collect();
    if hosts.is_empty() {
        return Ok(());
    }

    let client = run.client()?;
    let limit = LIMIT.min(run.timeout());
    let outcomes = match try_workers(&client, &hosts, limit).await {
        Ok(outcomes) => outcomes,
        Err(error) => {
            print::out(&format!("The workers were not checked: {error}"));
            return Ok(());
        }
    };

    let passed = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
    if passed > 0 {
        let all = print::counted(hosts.len(), "worker");
        print::out(&format!(
            "{passed} of {all} ran a task on files sent from here. In your project, try `holdfast test pytest`."
        ));
    }
    for (host, outcome) in hosts.iter().zip(outcomes) {
        if let Err(why) = outcome {
            print::out(&format!("warning: the worker {host} {}", print::visible(&why)));
        }
    }
    Ok(())
}

/// Tries the workers of all `hosts` at once. Returns the result of [`try_worker`] for each host, in order.
async fn try_workers(
    client: &Client,
    hosts: &[&String],
    limit: Duration,
) -> Result<Vec<Result<(), String>>, CliError> {
    let workers = await_registration(client, hosts, limit).await?;
    let quiet = true;
    let screen = Screen::new(quiet);
    let run_id = format!("site-check-{}", ulid::Ulid::generate().to_string().to_lowercase());
    let files = send_files(client, &run_id, &screen).await?;

    let mut attempts = Vec::new();
    for (number, host) in hosts.iter().enumerate() {
        let task_id = format!("{run_id}-{number}");
        attempts.push(try_worker(client, workers.get(*host), task_id, &files, limit, &screen));
    }
    Ok(futures_util::future::join_all(attempts).await)
}

/// Runs the task on one worker. The error completes a sentence that begins with the worker's name.
async fn try_worker(
    client: &Client,
    worker: Option<&WorkerRecord>,
    task_id: String,
    files: &Files,
    limit: Duration,
    screen: &Screen,
) -> Result<(), String> {
    let worker = worker.ok_or("has not registered: see `journalctl -u holdfast-worker` on that host")?;
    if !worker.labels.contains_key(api::tree::LABEL) {
        return Err(
            "is of an earlier release and can't take a project's files: upgrade its package".to_owned()
        );
    }
    if !matches!(worker.state, WorkerState::Active | WorkerState::Busy) {
        return Err(format!("is {}, so it was not checked: see `holdfast workers`", worker.state.as_str()));
    }

    let task = task_for(worker, task_id, files);
    send::send(client, std::slice::from_ref(&task), None, limit, screen)
        .await
        .map_err(|error| format!("was not checked: {error}"))?;
    await_task(client, &task.task_id, limit).await
}

/// Waits until the workers of `hosts` are up, or until `limit` has passed. Returns all the cluster's workers by id.
async fn await_registration(
    client: &Client,
    hosts: &[&String],
    limit: Duration,
) -> Result<BTreeMap<String, WorkerRecord>, CliError> {
    let began = Instant::now();
    loop {
        let list: WorkerList = client.get("/api/workers").await?;
        let workers: BTreeMap<_, _> =
            list.workers.into_iter().map(|worker| (worker.worker_id.clone(), worker)).collect();

        let is_up = |host: &&String| {
            let Some(worker) = workers.get(*host) else { return false };
            !matches!(worker.state, WorkerState::Lost | WorkerState::Stopped)
        };
        if hosts.iter().all(is_up) || began.elapsed() >= limit {
            return Ok(workers);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Sends a tree of one file to the cluster. Returns the description of that tree, which places it in [`FOLDER`].
async fn send_files(client: &Client, run_id: &str, screen: &Screen) -> Result<Files, CliError> {
    let failed = |source| CliError::Io { what: "writing a temporary file".into(), source };
    let folder = tempfile::tempdir().map_err(failed)?;
    std::fs::write(folder.path().join(FILE), run_id).map_err(failed)?;

    let root = Root::new(folder.path(), Role::Project, Selection::Everything);
    let sources = Sources::of_root(root);
    let snapshot = sources.snapshot(screen).await?;

    // The supply uploads the files. It makes progress only while `run` is polled.
    let supply = Supply::new(client, screen);
    supply.offer(Some(snapshot.clone()));
    tokio::select! {
        never = supply.run() => match never {},
        delivered = supply.deliver() => delivered.map_err(|error| CliError::CouldNotTell(error.to_string()))?,
    }

    let may_be_sent = true;
    let mut files = sources.describe(run_id, &snapshot, may_be_sent);
    // The worker is to put the file in `FOLDER`, and not at the path of the temporary folder.
    files.roots[0].root.path = FOLDER.into();
    Ok(files)
}

/// Builds a task that only `worker` can take, and that succeeds if the file has arrived.
fn task_for(worker: &WorkerRecord, task_id: String, files: &Files) -> OutgoingTask {
    let config = CommandConfig {
        command: CommandLine::Shell(format!("test -s {FILE}")),
        cwd: Some(FOLDER.to_owned()),
        env: BTreeMap::from([files.variable()]),
        output_limit_bytes: None,
    };

    let mut labels = BTreeMap::from([(ID_LABEL.to_owned(), worker.worker_id.clone())]);

    // A worker may take only the tasks that require one of its labels. Its `ONLY_LABEL` then holds that label's key.
    if let Some(key) = worker.labels.get(ONLY_LABEL)
        && let Some(value) = worker.labels.get(key)
    {
        labels.insert(key.clone(), value.clone());
    }

    let body = NewTask {
        task_id: Some(task_id.clone()),
        kind: "command".to_owned(),
        priority: Some(MAX_PRIORITY),
        config: serde_json::value::to_raw_value(&config).ok(),
        requirements: Some(Requirements { labels, ..Requirements::default() }),
        timeout_seconds: Some(LIMIT.as_secs_f64()),
        max_retries: Some(0),
        retry_backoff_seconds: None,
        run: None,
    };
    OutgoingTask { task_id, line: String::new(), body }
}

/// Waits until the task has ended, and cancels it after `limit`. Fails unless the task has succeeded.
async fn await_task(client: &Client, task_id: &str, limit: Duration) -> Result<(), String> {
    let path = format!("/api/tasks/{task_id}");
    let began = Instant::now();
    while began.elapsed() < limit {
        match client.get::<TaskRecord>(&path).await {
            Ok(task) if task.state == TaskState::Completed => return Ok(()),
            Ok(task) if task.state.is_final() => {
                return Err(format!("can't take a project's files: {}", task.error.unwrap_or_default()));
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }

    // If the task stayed in the queue, it would count as waiting work.
    let _ = client
        .post::<_, TaskStanding>(&format!("{path}/cancel"), &serde_json::json!({}), Repeat::Idempotent)
        .await;
    Err(format!("did not finish a task within {} s, so it was not checked; it may be busy", limit.as_secs()))
}
