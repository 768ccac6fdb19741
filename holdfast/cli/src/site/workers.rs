//! Checks that each worker of a site can run a task on files that were sent to it.

use super::apply::Run;
use crate::files::Sources;
use crate::files::supply::Supply;
use crate::submit::screen::Screen;
use crate::submit::send::{self, OutgoingTask};
use crate::{CliError, print};
use api::task::{
    CommandConfig, CommandLine, MAX_PRIORITY, NewTask, Requirements, TaskRecord, TaskStanding, TaskState,
};
use api::worker::{ID_LABEL, ONLY_LABEL, WorkerList, WorkerRecord, WorkerState};
use client::{Client, Repeat};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use trees::{Files, Role, Root, Rules, Selection};

/// Where the task expects its file. Like a developer's project, it lies in a home that the worker does not have.
const FOLDER: &str = "/home/holdfast-site-check/project";
const FILE: &str = "sent";
/// How long a worker may take to register after its start, and then to run the task.
const LIMIT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(200);

/// Prints a line for the workers that passed, and one for each that did not.
pub async fn check(run: &Run) -> Result<(), CliError> {
    let hosts = run.site.description.workers.iter().filter(|host| !run.options.skip.contains(host));
    let hosts: Vec<&String> = hosts.collect();
    if hosts.is_empty() {
        return Ok(());
    }

    let client = run.client()?;
    let limit = LIMIT.min(run.limit());
    let outcomes = match try_each(&client, &hosts, limit).await {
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

/// For each host, what is wrong with its worker, as a sentence that follows its name.
async fn try_each(
    client: &Client,
    hosts: &[&String],
    limit: Duration,
) -> Result<Vec<Result<(), String>>, CliError> {
    let workers = registered(client, hosts, limit).await?;
    let screen = Screen::new(true);
    let run_id = format!("site-check-{}", ulid::Ulid::generate().to_string().to_lowercase());
    let files = send_files(client, &run_id, &screen).await?;

    let try_one = async |(number, host): (usize, &&String)| {
        let worker = workers
            .get(*host)
            .ok_or("has not registered: see `journalctl -u holdfast-worker` on that host")?;
        if !worker.labels.contains_key(api::tree::LABEL) {
            return Err(
                "is of an earlier release and can't take a project's files: upgrade its package".to_owned()
            );
        }
        if !matches!(worker.state, WorkerState::Active | WorkerState::Busy) {
            return Err(format!(
                "is {}, so it was not checked: see `holdfast workers`",
                worker.state.as_str()
            ));
        }
        let job = task(format!("{run_id}-{number}"), worker, &files);
        send::send(client, std::slice::from_ref(&job), None, limit, &screen)
            .await
            .map_err(|error| format!("was not checked: {error}"))?;
        outcome(client, &job.task_id, limit).await
    };
    Ok(futures_util::future::join_all(hosts.iter().enumerate().map(try_one)).await)
}

/// The workers by id, after waiting for those that have only just been started.
async fn registered(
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
            workers
                .get(*host)
                .is_some_and(|worker| !matches!(worker.state, WorkerState::Lost | WorkerState::Stopped))
        };
        if hosts.iter().all(is_up) || began.elapsed() >= limit {
            return Ok(workers);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Sends a tree of one file, and describes it as lying in [`FOLDER`].
async fn send_files(client: &Client, run_id: &str, screen: &Screen) -> Result<Files, CliError> {
    let failed = |source| CliError::Io { what: "writing a temporary file".into(), source };
    let folder = tempfile::tempdir().map_err(failed)?;
    std::fs::write(folder.path().join(FILE), run_id).map_err(failed)?;
    let root = Root::new(folder.path(), Role::Project, Selection::Everything);
    let sources = Sources { project: folder.path().to_owned(), roots: vec![root], rules: Rules::default() };
    let snapshot = sources.snapshot(screen).await?;

    let supply = Supply::new(client, screen);
    supply.offer(Some(snapshot.clone()));
    tokio::select! {
        never = supply.run() => match never {},
        delivered = supply.deliver() => delivered.map_err(|error| CliError::CouldNotTell(error.to_string()))?,
    }

    let mut files = sources.describe(run_id, &snapshot, true);
    files.roots[0].root.path = FOLDER.into();
    Ok(files)
}

fn task(task_id: String, worker: &WorkerRecord, files: &Files) -> OutgoingTask {
    let config = CommandConfig {
        command: CommandLine::Shell(format!("test -s {FILE}")),
        cwd: Some(FOLDER.to_owned()),
        env: BTreeMap::from([files.variable()]),
        output_limit_bytes: None,
    };
    let mut labels = BTreeMap::from([(ID_LABEL.to_owned(), worker.worker_id.clone())]);
    let limit = worker.labels.get(ONLY_LABEL).and_then(|key| worker.labels.get_key_value(key));
    labels.extend(limit.map(|(key, value)| (key.clone(), value.clone())));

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

async fn outcome(client: &Client, task_id: &str, limit: Duration) -> Result<(), String> {
    let path = format!("/api/tasks/{task_id}");
    let began = Instant::now();
    while began.elapsed() < limit {
        match client.get::<TaskRecord>(&path).await {
            Ok(task) if task.state == TaskState::Completed => return Ok(()),
            Ok(task) if task.state.is_final() => {
                return Err(format!("can't take a project's files: {}", task.error.unwrap_or_default()));
            }
            _ => tokio::time::sleep(PAUSE).await,
        }
    }

    // Left in the queue, the task would count as work that waits.
    let _ = client
        .post::<_, TaskStanding>(&format!("{path}/cancel"), &serde_json::json!({}), Repeat::Idempotent)
        .await;
    Err(format!("did not finish a task within {} s, so it was not checked; it may be busy", limit.as_secs()))
}
