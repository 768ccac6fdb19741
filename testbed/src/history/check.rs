//! Compares each node's own history with the workload that filled it.

use super::STALL_LIMIT;
use super::workload::{Profile, TESTS_PER_TASK, Workload, failing_test, verdict};
use crate::Error;
use api::cluster::{Report, Status};
use api::history::HistoryStatus;
use api::run::{RunTest, RunTestPage};
use api::task::{PAGE_MAX, TaskPage, TaskRecord};
use client::Client;
use futures_util::future::try_join_all;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

async fn get<T: DeserializeOwned>(client: &Client, node: &str, path: &str) -> Result<T, Error> {
    client.at(node).get(path).await.map_err(Error::client(format!("GET {node}{path}")))
}

/// What a node says of its history, and the number of results in its own database.
pub async fn status(client: &Client, node: &str) -> Result<(HistoryStatus, u64), Error> {
    let Report { db, .. } = get(client, node, "/api/report").await?;
    if !db.healthy {
        return Err(Error::Setting(format!("the database of {node} is not healthy")));
    }
    let results = db.details.get("rows").and_then(|rows| rows["results"].as_u64());
    Ok((HistoryStatus::of(&db), results.unwrap_or(0)))
}

/// Waits, for as long as they make progress, until the client's nodes are whole and hold at least so many results.
pub async fn await_whole(client: &Client, results: u64) -> Result<(), Error> {
    for node in client.addresses() {
        let (mut progress, mut progressed_at) = (String::new(), Instant::now());
        loop {
            let last = match status(client, node).await {
                Ok((history, held)) if history.is_whole() && held >= results => break,
                Ok((history, held)) => {
                    let seen = format!("{} of {results} results; {history:?}", held.min(results));
                    if seen != progress {
                        (progress, progressed_at) = (seen.clone(), Instant::now());
                    }
                    seen
                }
                Err(error) => error.to_string(),
            };
            if progressed_at.elapsed() > STALL_LIMIT {
                let (what, waited_s) = (format!("a whole history on {node}"), STALL_LIMIT.as_secs_f64());
                return Err(Error::TimedOut { what, waited_s, last, tail: Vec::new() });
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}

/// Fails unless each of the client's nodes has every task once, with its state, config and result.
pub async fn check(client: &Client, workload: Workload) -> Result<(), Error> {
    // A node that is not whole may answer from a peer's copy.
    await_whole(client, workload.tasks).await?;
    let mut index = 0;
    for node in client.addresses() {
        index = index.max(get::<Status>(client, node, "/api/status").await?.commit_index);
    }
    let client = client.with_deadline(STALL_LIMIT);
    let checks = client.addresses().iter().map(|node| check_node(&client, node, workload, index));
    try_join_all(checks).await.map(drop)
}

async fn check_node(client: &Client, node: &str, workload: Workload, index: u64) -> Result<(), Error> {
    let Workload { profile, tasks } = workload;
    let list = format!("/api/results?type={}&consistency=local&min_index={index}", profile.kind());
    let (mut copies, mut tasks_by_run) = (vec![0; tasks as usize], BTreeMap::new());
    let mut next = Some("0".to_owned());
    while let Some(after) = next {
        let page: TaskPage = get(client, node, &format!("{list}&limit={PAGE_MAX}&after={after}")).await?;
        for mut task in page.tasks {
            let Some(number) = profile.number_of(&task.task_id).filter(|n| *n < tasks) else { continue };
            // A list may leave a long config out.
            if task.config.get() == "null" {
                let path = format!("/api/tasks/{}?consistency=local", task.task_id);
                task.config = get::<TaskRecord>(client, node, &path).await?.config;
            }
            if let Some(part) = differing_part(&task, profile, number) {
                return Err(Error::Setting(format!("{node} has a wrong {part} for {}", task.task_id)));
            }
            copies[number as usize] += 1;
            if let Some(run) = task.run {
                *tasks_by_run.entry(run).or_default() += 1;
            }
        }
        next = page.next;
    }
    if let Some(first) = copies.iter().position(|count| *count != 1) {
        let (missing, id) = (copies.iter().filter(|n| **n == 0).count(), profile.task_id(first as u64));
        let why =
            format!("{node} lacks {missing} of {tasks} results, and lists {id} {} times", copies[first]);
        return Err(Error::Setting(why));
    }
    for (run, tasks) in tasks_by_run {
        check_run(client, node, run, tasks).await?;
    }
    Ok(())
}

fn differing_part(task: &TaskRecord, profile: Profile, number: u64) -> Option<&'static str> {
    let parts = [
        ("state", task.state.as_str() == profile.status(number)),
        ("config", task.config.get() == profile.config(number)),
        ("result", task.result.as_ref().is_some_and(|result| result.get() == profile.result(number))),
    ];
    parts.into_iter().find_map(|(part, is_equal)| (!is_equal).then_some(part))
}

/// Counts a run's verdicts, which have a table of their own, and compares those that have output.
async fn check_run(client: &Client, node: &str, run: u64, tasks: u64) -> Result<(), Error> {
    let path = format!("/api/runs/{run}/tests?consistency=local");
    let RunTestPage { total, .. } = get(client, node, &format!("{path}&limit=1")).await?;
    let failed: RunTestPage = get(client, node, &format!("{path}&outcome=failed")).await?;
    let is_equal = |test: &&RunTest| {
        let reported = Profile::Suites.number_of(&test.task_id).map(|task| verdict(task, failing_test(task)));
        reported == serde_json::to_string(&test.result).ok()
    };
    let (equal, tests) = (failed.tests.iter().filter(is_equal).count() as u64, tasks * TESTS_PER_TASK);
    if (total, equal) == (tests, tasks) {
        return Ok(());
    }
    Err(Error::Setting(format!(
        "{node} has {total} of {tests} verdicts of run {run}, and {equal} of {tasks} failures with their output"
    )))
}
