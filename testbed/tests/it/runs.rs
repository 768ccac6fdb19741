//! A suite's worth of batches on a real cluster that loses its leader: each test has one verdict, and the right one.

use api::run::{NewRun, RunRecord, RunStarted, RunState, RunTestPage};
use client::{Client, Repeat};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use testbed::binaries::Binaries;
use testbed::{Cluster, wait};

const BATCHES: usize = 60;
const TESTS_A_BATCH: usize = 50;
/// Batches that have ended when the leader dies.
const BEFORE_THE_KILL: usize = 15;
const LIMIT: Duration = Duration::from_secs(60);

fn name(batch: usize, test: usize) -> String {
    format!("tests/test_{batch}.py::test_ü[{test}]")
}

/// What the runner says of a test.
fn outcome(test: &str) -> &'static str {
    match test.bytes().map(usize::from).sum::<usize>() % 11 {
        0 => "failed",
        1 => "skipped",
        2 => "error",
        _ => "passed",
    }
}

async fn post(client: &Client, path: &str, body: Value) -> Value {
    client.post(path, &body, Repeat::Idempotent).await.unwrap_or_else(|error| panic!("POST {path}: {error}"))
}

fn result(task: &Value) -> Value {
    let tests = task["config"]["tests"]
        .as_array()
        .unwrap()
        .iter()
        .map(|test| json!({"test": test, "outcome": outcome(test.as_str().unwrap()), "seconds": 0.01}));
    json!({
        "task_id": task["task_id"], "token": task["token"], "status": "completed",
        "result": {"tests": tests.collect::<Vec<_>>()},
        "started_at": "2026-01-02T03:04:05Z", "finished_at": "2026-01-02T03:04:06Z",
    })
}

async fn register(client: &Client, worker: &str) {
    let body = json!({"worker_id": worker, "slots": 2, "types": ["tests"]});
    post(client, "/api/workers/register", body).await;
}

async fn lease(client: &Client, worker: &str) -> Vec<Value> {
    let body = json!({"slots": 2, "wait_ms": 500, "tokens": [], "reporting": []});
    let leased = post(client, &format!("/api/workers/{worker}/lease"), body).await;
    leased["tasks"].as_array().unwrap().clone()
}

/// A worker that runs whatever it gets, until all batches have ended.
async fn work(client: Client, worker: String, ended: Arc<AtomicUsize>) {
    register(&client, &worker).await;
    while ended.load(Ordering::Relaxed) < BATCHES {
        let results: Vec<Value> = lease(&client, &worker).await.iter().map(result).collect();
        if results.is_empty() {
            continue;
        }
        let path = format!("/api/workers/{worker}/results");
        let answer = post(&client, &path, json!({"results": results})).await;
        let accepted =
            answer["results"].as_array().unwrap().iter().filter(|result| result["state"] == "completed");
        ended.fetch_add(accepted.count(), Ordering::Relaxed);
    }
}

/// Each test with its verdict, as this node has them.
async fn verdicts(client: &Client, run: u64) -> BTreeMap<String, String> {
    let (mut found, mut after) = (BTreeMap::new(), Some(0));
    while let Some(from) = after {
        let path = format!("/api/runs/{run}/tests?limit=1000&after={from}");
        let page: RunTestPage = client.get(&path).await.unwrap();
        for test in page.tests {
            let (test, outcome) = (test.result.test, test.result.outcome.as_str().to_owned());
            assert!(found.insert(test.clone(), outcome).is_none(), "{test} has two verdicts");
        }
        after = page.next;
    }
    found
}

#[test]
fn every_test_has_its_one_verdict_though_the_leader_dies() {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut cluster = Cluster::start(3).await.unwrap();
        let client = cluster.client().unwrap().with_deadline(LIMIT);
        let new = NewRun {
            run_id: "suite".into(),
            name: "suite".into(),
            tests: (BATCHES * TESTS_A_BATCH) as u32,
            grace_seconds: Some(600.0),
            ..NewRun::default()
        };
        let RunStarted { run, .. } = client.post("/api/runs", &new, Repeat::Idempotent).await.unwrap();
        let batch = |batch: usize| {
            let tests: Vec<String> = (0..TESTS_A_BATCH).map(|test| name(batch, test)).collect();
            let config = json!({"runner": "pytest", "program": "pytest", "cwd": "/", "tests": tests});
            json!({"task_id": format!("b{batch}"), "type": "tests", "run": run, "max_retries": 0, "config": config})
        };
        let tasks: Vec<Value> = (0..BATCHES).map(batch).collect();
        post(&client, "/api/tasks/batch", json!({"tasks": tasks})).await;

        // One worker is started again with work in its hands, and what it did before is reported after all.
        register(&client, "restarted").await;
        let before = lease(&client, "restarted").await;
        assert!(!before.is_empty());
        register(&client, "restarted").await;

        let ended = Arc::new(AtomicUsize::new(0));
        let workers = ["w1", "w2", "restarted"].map(|worker| {
            tokio::spawn(work(client.clone(), worker.to_owned(), Arc::clone(&ended)))
        });
        let late: Vec<Value> = before.iter().map(result).collect();
        let answer = post(&client, "/api/workers/restarted/results", json!({"results": late})).await;
        assert_eq!(answer["results"][0]["problem"]["code"], "stale_token", "{answer}");

        wait::until("some batches to end", LIMIT, || async {
            let count = ended.load(Ordering::Relaxed);
            if count >= BEFORE_THE_KILL { Ok(()) } else { Err(format!("{count} have")) }
        })
        .await
        .unwrap();
        let leader = cluster.leader(LIMIT).await.unwrap();
        cluster.kill9(leader);
        for worker in workers {
            worker.await.unwrap();
        }

        let expected: BTreeMap<String, String> = (0..BATCHES)
            .flat_map(|batch| (0..TESTS_A_BATCH).map(move |test| name(batch, test)))
            .map(|test| (test.clone(), outcome(&test).to_owned()))
            .collect();
        let count = |outcome: &str| expected.values().filter(|found| *found == outcome).count() as u32;
        let record: RunRecord = client.get(&format!("/api/runs/{run}")).await.unwrap();
        let found = record.outcomes;
        assert_eq!(
            (found.passed, found.failed, found.errors, found.skipped, found.flaky),
            (count("passed"), count("failed"), count("error"), count("skipped"), 0)
        );
        cluster.start_node(leader).unwrap();
        cluster.wait_ready(leader, LIMIT).await.unwrap();
        for address in cluster.addresses() {
            assert!(verdicts(&client.at(&address), run).await == expected, "{address} has other verdicts");
        }
    });
}

#[tokio::test]
async fn a_submission_that_was_held_up_resumes_its_run_unless_someone_ended_it() {
    let cluster = Cluster::start(1).await.unwrap();
    let (client, list) = (cluster.client().unwrap(), cluster.folder().join("tasks.txt"));
    std::fs::write(&list, "true\ntrue\n").unwrap();
    for (run, end) in [(1, None), (2, Some(json!({}))), (3, Some(json!({"cancelled_because": "a mistake"})))]
    {
        let path = format!("/api/runs/{run}");
        let record = || async { client.get::<RunRecord>(&path).await.map_err(|error| error.to_string()) };
        post(&client, "/api/settings", json!({"unfinished_tasks": 1})).await;
        let mut submit = tokio::process::Command::new(Binaries::find().unwrap().path("holdfast").unwrap());
        submit.arg("submit").arg(&list).env("HOLDFAST_COORDINATORS", &cluster.addresses()[0]);
        let mut submit = submit.kill_on_drop(true).spawn().unwrap();
        let pid = Pid::from_raw(submit.id().unwrap() as i32).unwrap();
        wait::until("the run", LIMIT, record).await.unwrap();
        // A running client keeps its run from ending.
        kill_process(pid, Signal::STOP).unwrap();
        if let Some(end) = &end {
            post(&client, &format!("{path}/end"), end.clone()).await;
        }
        wait::until("its end", LIMIT, || async {
            (record().await?.state != RunState::Running).then_some(()).ok_or("it runs".to_owned())
        })
        .await
        .unwrap();
        post(&client, "/api/settings", json!({"unfinished_tasks": 100})).await;
        kill_process(pid, Signal::CONT).unwrap();
        let outcome = (submit.wait().await.unwrap().success(), record().await.unwrap().tasks.waiting);
        assert_eq!(outcome, if end.is_none() { (true, 2) } else { (false, 0) }, "{end:?}");
    }
}
