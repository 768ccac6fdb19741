//! Runs from their start to their tests' verdicts.

use super::*;

async fn start(live: &Live, id: &str, more: Value) -> Answer {
    let mut body = json!({"run_id": id, "name": "the suite", "project": "shop", "tests": 3});
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    live.post("/api/runs", body).await
}

fn batch(id: &str, run: u64, tests: &[&str]) -> Value {
    let config = json!({"runner": "pytest", "program": "pytest", "cwd": "/", "tests": tests});
    json!({"task_id": id, "type": "tests", "run": run, "max_retries": 0, "config": config})
}

fn verdicts(worker: &str, token: u64, tests: &[(&str, &str)]) -> Value {
    let tests: Vec<Value> = (tests.iter())
        .map(|(test, outcome)| json!({"test": test, "outcome": outcome, "seconds": 0.5}))
        .collect();
    let mut report = report(token, worker);
    report["result"] = json!({"tests": tests});
    report
}

async fn with_tests_worker(slots: u32) -> Live {
    let live = Live::leading().await;
    let worker = json!({"worker_id": "w", "slots": slots, "types": ["tests", "noop"]});
    assert_eq!(live.post("/api/workers/register", worker).await.status, 200);
    live
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_counts_its_tests_and_shows_each() {
    let live = with_tests_worker(1).await;
    let origin = json!({"origin": {"arguments": ["-q"]}, "grace_seconds": 60});
    let started = start(&live, "ci/7", origin.clone()).await;
    assert_eq!((started.status.as_u16(), &started.body["run"]), (201, &json!(1)), "{}", started.body);
    let again = start(&live, "ci/7", origin).await;
    assert_eq!((again.status.as_u16(), &again.body["run"]), (200, &json!(1)));

    assert_eq!(live.post("/api/tasks", batch("b1", 1, &["a", "b", "c"])).await.status, 201);
    let token = tokens(&live.lease("w", 1, 10_000, &[]).await)[0];
    let beat = json!({"tokens": [token], "tests": {token.to_string(): "b"}});
    assert_eq!(live.post("/api/workers/w/heartbeat", beat).await.status, 200);
    let running = live.get("/api/runs/1/running").await.body;
    assert_eq!(running["batches"][0]["test"], "b", "{running}");
    assert_eq!(
        (&running["batches"][0]["tests"], &running["batches"][0]["worker_id"]),
        (&json!(3), &json!("w"))
    );
    let said = verdicts("w", token, &[("a", "passed"), ("b", "failed"), ("c", "skipped")]);
    for _ in 0..2 {
        assert_eq!(live.post("/api/tasks/b1/result", said.clone()).await.status, 200);
    }

    // The failed one runs again by itself.
    let mut repeated = batch("b2", 1, &["b"]);
    repeated["config"]["again"] = "failed".into();
    live.post("/api/tasks/batch", json!({"tasks": [repeated]})).await;
    let token = tokens(&live.lease("w", 1, 10_000, &[]).await)[0];
    let mut done = verdicts("w", token, &[("b", "passed")]);
    done["task_id"] = "b2".into();
    done.as_object_mut().unwrap().remove("worker_id");
    assert_eq!(live.post("/api/workers/w/results", json!({"results": [done]})).await.status, 200);

    let run = live.get("/api/runs/ci%2F7").await.body;
    let counts = json!({"passed": 1, "failed": 0, "errors": 0, "skipped": 1, "flaky": 1});
    assert_eq!((&run["outcomes"], &run["state"]), (&counts, &json!("running")), "{run}");
    assert_eq!(
        (&run["tasks"]["completed"], &run["spec"]["origin"]["arguments"][0]),
        (&json!(2), &json!("-q"))
    );
    let tests = live.get("/api/runs/1/tests?outcome=flaky").await.body;
    assert_eq!((&tests["total"], &tests["tests"][0]["test"]), (&json!(1), &json!("b")), "{tests}");
    for (name, total) in [("b", 1), ("B", 0)] {
        assert_eq!(live.get(&format!("/api/runs/1/tests?name={name}")).await.body["total"], total);
    }
    assert_eq!(live.get("/api/tests?find=B").await.body["tests"][0]["run"], 1);
    let history = live.get("/api/tests/history?project=shop&order=name&limit=200000").await.body;
    assert_eq!((&history["total"], &history["tests"][1]["flaky"]), (&json!(3), &json!(1)), "{history}");

    let trends = live.get("/api/tests/trends?runs=1,7").await.body;
    assert_eq!((&trends["runs"], &trends["flaky"][0]["test"]), (&json!([1]), &json!("b")), "{trends}");
    assert_eq!(trends["slowest"][0]["test"], "a", "{trends}");
    for query in ["runs=", "runs=1,x", "runs=1&limit=101"] {
        assert_eq!(code(&live.get(&format!("/api/tests/trends?{query}")).await), "validation", "{query}");
    }
    assert_eq!(live.get("/api/results/counts").await.body["tasks"], json!({"completed": 2}));
    let timeline = live.get("/api/runs/1/timeline").await.body;
    let bars = &timeline["lanes"][0]["bars"];
    assert_eq!((&bars[0]["tests"], &bars[1]["task_id"]), (&json!(3), &json!("b2")), "{timeline}");
    assert_eq!(code(&live.get("/api/runs/9/timeline").await), "unknown_run");

    assert_eq!(live.act("/api/runs/ci%2F7/attend").await.body["state"], "running");
    assert_eq!(live.act("/api/runs/1/end").await.body["state"], "finished");
    let page = live.get("/api/runs?state=finished&name=SUITE&project=shop").await.body;
    assert!(page["runs"][0]["run"] == 1 && page["runs"][0]["spec"].get("origin").is_none(), "{page}");
    let late = live.post("/api/tasks", batch("b3", 1, &["a"])).await;
    assert_eq!((late.status.as_u16(), code(&late)), (409, "invalid_state"));
    let retried = live.act("/api/tasks/b1/retry").await;
    assert_eq!((retried.status.as_u16(), code(&retried)), (409, "invalid_state"));
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_run_stops_what_runs_at_once() {
    let live = with_tests_worker(1).await;
    start(&live, "r", json!({})).await;
    let tasks: Vec<Value> = (0..20).map(|n| batch(&format!("b{n}"), 1, &["a"])).collect();
    assert_eq!(live.post("/api/tasks/batch", json!({"tasks": tasks})).await.status, 201);
    let token = tokens(&live.lease("w", 1, 10_000, &[]).await)[0];
    let held = [token];
    let call = live.lease("w", 0, 30_000, &held);
    let cancel = async {
        until("the call waits", || async { live.app.dispatch.waiting_calls() == 1 }).await;
        live.post("/api/runs/1/end", json!({"cancelled_because": "the wrong branch"})).await
    };
    let (told, cancelled) = tokio::join!(call, cancel);
    assert_eq!((&told.body["cancel"], &cancelled.body["state"]), (&json!([token]), &json!("cancelled")));
    let run = live.get("/api/runs/1").await.body;
    assert_eq!(
        (&run["reason"], &run["tasks"]["cancelled"]),
        (&json!("the wrong branch"), &json!(20)),
        "{run}"
    );
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_whose_client_is_gone_is_cancelled() {
    let live = Live::leading().await;
    start(&live, "r", json!({"grace_seconds": 1})).await;
    live.post("/api/tasks", json!({"task_id": "t", "type": "noop", "run": 1})).await;
    until("the run is cancelled", || async {
        live.get("/api/runs/1").await.body["state"] == "cancelled" && live.state("t").await == "cancelled"
    })
    .await;
    let reason = live.get("/api/runs/1").await.body["reason"].as_str().unwrap().to_owned();
    assert!(reason.contains("did not respond for 1 s"), "{reason}");
    let gone = live.act("/api/runs/1/attend").await;
    assert_eq!(gone.body["state"], "cancelled", "its client learns of it");
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_are_checked_and_unknown_ones_named() {
    let live = Live::leading().await;
    let long = "x".repeat(70_000);
    let refused = start(&live, "", json!({"grace_seconds": 0.1, "origin": long})).await;
    for field in ["run_id", "grace_seconds", "origin"] {
        assert!(refused.body["detail"].as_str().unwrap().contains(&format!("`{field}`")), "{}", refused.body);
    }
    for path in ["/api/runs/7", "/api/runs/x", "/api/runs/7/tests", "/api/runs/7/running"] {
        let answer = live.get(path).await;
        assert_eq!((answer.status.as_u16(), code(&answer)), (404, "unknown_run"), "{path}");
    }
    let lost = live.post("/api/tasks", json!({"type": "noop", "run": 7})).await;
    assert_eq!((lost.status.as_u16(), code(&lost)), (404, "unknown_run"));
    let none = live.post("/api/tasks", json!({"type": "noop", "run": 0})).await;
    assert_eq!(none.status, 422);
    live.act("/api/maintenance/enable").await;
    let refused = start(&live, "r", json!({})).await;
    assert_eq!((refused.status.as_u16(), code(&refused)), (503, "maintenance"));
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_id_names_one_run() {
    let live = Live::leading().await;
    assert_eq!(start(&live, "ci", json!({})).await.status, 201);
    assert_eq!(start(&live, "ci", json!({"grace_seconds": 9})).await.status, 200);
    let other = start(&live, "ci", json!({"commit": "beef"})).await;
    assert_eq!((other.status.as_u16(), code(&other)), (409, "invalid_state"));
    assert!(other.body["detail"].as_str().unwrap().contains("whose `commit` is a different one"));
    let number = start(&live, "7", json!({})).await;
    assert!(number.status == 422 && number.body["detail"].as_str().unwrap().contains("`run_id` is a number"));
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_of_commands_is_cancelled_and_retried_as_one() {
    let live = Live::leading().await;
    start(&live, "r", json!({"tests": 0})).await;
    let tasks: Vec<Value> =
        (0..3).map(|n| json!({"task_id": format!("t{n}"), "type": "noop", "run": 1})).collect();
    live.post("/api/tasks/batch", json!({"tasks": tasks})).await;
    live.noop("other").await;
    live.act("/api/tasks/other/cancel").await;
    for _ in 0..2 {
        assert_eq!(live.act("/api/runs/r/cancel").await.body["state"], "cancelled");
    }
    assert_eq!(live.get("/api/runs/1").await.body["reason"], "cancelled by hand");
    assert_eq!(live.act("/api/runs/r/retry").await.body["retried"], 3);
    let run = live.get("/api/runs/1").await.body;
    assert_eq!((&run["state"], &run["tasks"]["waiting"]), (&json!("running"), &json!(3)), "{run}");
    assert_eq!(live.state("other").await, "cancelled", "it is none of the run's");

    start(&live, "suite", json!({})).await;
    assert_eq!(live.act("/api/runs/suite/end").await.body["state"], "finished");
    for path in ["/api/runs/suite/cancel", "/api/runs/suite/retry"] {
        let refused = live.act(path).await;
        assert_eq!((refused.status.as_u16(), code(&refused)), (409, "invalid_state"), "{path}");
    }
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_that_is_no_entry_of_the_log_is_refused_and_the_batch_goes_on() {
    let live = with_tests_worker(1).await;
    start(&live, "r", json!({})).await;
    live.post("/api/tasks", batch("b", 1, &["a"])).await;
    let token = tokens(&live.lease("w", 1, 10_000, &[]).await)[0];
    let mut large = verdicts("w", token, &[("a", "failed")]);
    large["result"]["tests"][0]["output"] = "x".repeat(600_000).into();
    let refused = live.post("/api/tasks/b/result", large).await;
    assert!(
        refused.status == 422 && refused.body["detail"].as_str().unwrap().contains("shorten the outputs")
    );
    let fits = verdicts("w", token, &[("a", "failed")]);
    assert_eq!(live.post("/api/tasks/b/result", fits).await.status, 200);
    assert_eq!(live.get("/api/runs/1").await.body["outcomes"]["failed"], 1);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_in_memory_and_in_the_history_are_found_by_branch_user_result_and_time() {
    let live = Live::leading().await;
    assert_eq!(live.post("/api/settings", json!({"finished_runs": 1})).await.status, 200);
    for (n, branch, user) in
        [(1, "main", "ann@a"), (2, "fix", "ann@b"), (3, "main", "bob@a"), (4, "main", "ann@a")]
    {
        // The long origin makes the store pack the record. Only run 2 lists no tests.
        let tests = u32::from(n != 2);
        let run = json!({"labels": {"branch": branch}, "started_by": user, "tests": tests, "origin": "x".repeat(2_000)});
        start(&live, &format!("r{n}"), run).await;
        live.act(&format!("/api/runs/{n}/end")).await;
    }
    assert_eq!(live.get("/api/runs/1").await.body["state"], "finished");

    for (query, expected) in [
        ("branch=main&user=ann", json!([[4, 1], null])),
        ("branch=main&limit=2", json!([[4, 3], 3])),
        ("user=ann%40b", json!([[2], null])),
        ("result=nothing_ran", json!([[2], null])),
        ("since=2001-01-01&before=3", json!([[2, 1], null])),
        ("since=2999-01-01", json!([[], null])),
        ("until=2001-01-01", json!([[], null])),
    ] {
        let page = live.get(&format!("/api/runs?{query}")).await.body;
        let numbers = Vec::from_iter(page["runs"].as_array().unwrap().iter().map(|run| &run["run"]));
        assert_eq!(json!([numbers, page["next"]]), expected, "{query}: {page}");
    }
    for wrong in ["result=green", "since=yesterday"] {
        assert_eq!(live.get(&format!("/api/runs?{wrong}")).await.status, 422, "{wrong}");
    }
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_has_left_memory_is_found_by_name() {
    let live = Live::leading().await;
    assert_eq!(live.post("/api/settings", json!({"finished_runs": 1})).await.status, 200);
    for n in 1..=4 {
        start(&live, &format!("r{n}"), json!({"name": format!("Nightly \"{n}\"")})).await;
        live.act(&format!("/api/runs/{n}/end")).await;
    }
    assert_eq!(live.get("/api/runs/1").await.body["state"], "finished");
    let found = async |query: &str| {
        let page = live.get(&format!("/api/runs?{query}")).await.body;
        json!([Vec::from_iter(page["runs"].as_array().unwrap().iter().map(|run| &run["run"])), page["next"]])
    };
    assert_eq!(found("name=nightly%20%222&state=finished").await, json!([[2], null]));
    assert_eq!(found("name=night&limit=2").await, json!([[4, 3], 3]));
    assert_eq!(found("name=night&before=3").await, json!([[2, 1], null]));
    for nothing in ["name=shop", "name=night&state=running"] {
        assert_eq!(found(nothing).await, json!([[], null]));
    }
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_is_cancelled_and_cut_again_leaves_no_mark_on_the_verdicts() {
    let live = with_tests_worker(1).await;
    start(&live, "ci/8", json!({"grace_seconds": 60, "labels": {"branch": "main"}})).await;
    live.post("/api/tasks", batch("whole", 1, &["a", "b", "c"])).await;
    assert_eq!(live.act("/api/tasks/whole/cancel").await.body["state"], "cancelled");

    for test in ["a", "b", "c"] {
        assert_eq!(live.post("/api/tasks", batch(test, 1, &[test])).await.status, 201);
        let token = tokens(&live.lease("w", 1, 10_000, &[]).await)[0];
        live.post(&format!("/api/tasks/{test}/result"), verdicts("w", token, &[(test, "passed")])).await;
    }
    assert_eq!(live.post("/api/runs/1/end", json!({})).await.body["state"], "finished");

    let run = live.get("/api/runs/1").await.body;
    assert_eq!(run["outcomes"], json!({"passed": 3, "failed": 0, "errors": 0, "skipped": 0, "flaky": 0}));
    assert_eq!(run["spec"]["labels"]["branch"], "main");
    assert_eq!(live.get("/api/runs/1/tests").await.body["total"], 3);
    assert_eq!(live.get("/api/tests/history?order=flaky&only_flaky=true").await.body["total"], 0);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flaky_test_counts_against_the_worker_on_which_it_failed() {
    let live = Live::leading().await;
    start(&live, "r", json!({})).await;
    let mut rerun = batch("b2", 1, &["a"]);
    rerun["config"]["again"] = "failed".into();

    for (task, worker, outcome) in [(batch("b1", 1, &["a"]), "first", "failed"), (rerun, "second", "passed")]
    {
        let labels = json!({"name": worker});
        let registration = json!({"worker_id": worker, "slots": 1, "types": ["tests"], "labels": labels});
        assert_eq!(live.post("/api/workers/register", registration).await.status, 200);
        let mut task = task;
        task["requirements"] = json!({"labels": labels});
        let path = format!("/api/tasks/{}/result", task["task_id"].as_str().unwrap());
        assert_eq!(live.post("/api/tasks", task).await.status, 201);
        let token = tokens(&live.lease(worker, 1, 10_000, &[]).await)[0];
        assert_eq!(live.post(&path, verdicts(worker, token, &[("a", outcome)])).await.status, 200);
    }

    let expected = json!([
        {"worker_id": "first", "tests": 0, "failed": 0, "flaky": 1, "seconds": 0.0},
        {"worker_id": "second", "tests": 1, "failed": 0, "flaky": 0, "seconds": 0.5},
    ]);
    assert_eq!(live.get("/api/runs/1/workers").await.body["workers"], expected);
    live.end().await;
}
