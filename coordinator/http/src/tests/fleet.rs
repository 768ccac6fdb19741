//! What keeps a run's cost independent of the fleet, and one user's excess from hurting the others.

use super::*;

async fn start_run(live: &Live, id: &str, origin: Value) {
    let run = json!({"run_id": id, "name": id, "project": "shop", "grace_seconds": 600, "origin": origin});
    assert_eq!(live.post("/api/runs", run).await.status, 201);
}

async fn submit(live: &Live, id: &str, run: u64) {
    assert_eq!(live.post("/api/tasks", json!({"task_id": id, "type": "noop", "run": run})).await.status, 201);
}

/// Checks in at a log time that no earlier change shares.
async fn check_in(live: &Live, since: &Value) -> Value {
    tokio::time::sleep(Duration::from_millis(5)).await;
    live.act("/api/runs/r/attend").await;
    live.post("/api/runs/r/check_in", json!({"since": since})).await.body
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_learns_of_changed_workers_and_their_exits_once() {
    let live = Live::leading().await;
    start_run(&live, "r", Value::Null).await;
    live.register("stays", 1).await;
    live.register("drains", 1).await;
    let first = check_in(&live, &Value::Null).await;
    assert_eq!(first["workers"].as_array().unwrap().len(), 2);

    live.act("/api/workers/drains/drain").await;
    live.post("/api/workers/drains/exits", json!({"run_id": "r", "worker_id": "stays", "result": {}})).await;
    let second = check_in(&live, &first["cursor"]).await;
    assert_eq!(second["workers"].as_array().unwrap().len(), 1);
    assert_eq!(second["exits"], json!([{"run_id": "r", "worker_id": "drains", "result": {}}]));

    let third = check_in(&live, &second["cursor"]).await;
    assert_eq!([&third["workers"], &third["exits"]], [&json!([]); 2]);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn demand_counts_running_waiting_and_unsubmitted_tasks() {
    let live = Live::leading().await;
    start_run(&live, "r", Value::Null).await;
    live.register("w", 1).await;
    live.noop("runs").await;
    live.noop("waits").await;
    live.lease("w", 1, 10_000, &[]).await;

    let labels = json!({"pool": "gpu", api::variables::LABEL: "yes"});
    live.post("/api/runs/r/check_in", json!({"requirements": {"labels": labels}, "unsubmitted": 40})).await;

    assert_eq!(live.app.dispatch.demand_by_pool(), [("any".to_owned(), 2), ("pool=gpu".to_owned(), 40)]);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_pool_shows_its_waiting_task() {
    let live = Live::leading().await;
    live.register("w", 1).await;
    live.noop("runs").await;
    live.noop("waits").await;
    live.lease("w", 1, 10_000, &[]).await;

    let pools = live.get("/api/pools").await.body;
    assert_eq!([&pools["total"]["used_slots"], &pools["total"]["waiting_for_slot"]["tasks"]], [&json!(1); 2]);
    assert_eq!(live.app.dispatch.pools_if_leading().len(), 1);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_pending_task_is_withdrawn_and_the_progress_names_it() {
    let live = Live::leading().await;
    start_run(&live, "r", Value::Null).await;
    live.register("w", 1).await;
    submit(&live, "started", 1).await;
    submit(&live, "pending", 1).await;
    live.lease("w", 1, 10_000, &[]).await;

    assert_eq!(code(&live.act("/api/tasks/started/cancel?if_pending=true").await), "invalid_state");
    assert_eq!(live.act("/api/tasks/pending/cancel?if_pending=true").await.status, 200);

    let progress = live.get("/api/runs/r/progress?since=0&waiting=1&running=1").await.body;
    assert_eq!(progress["ended"], json!(["pending"]));
    assert_eq!(progress["tasks"]["running"], 1);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_reaches_its_worker_with_only_that_workers_slot_numbers() {
    let live = Live::leading().await;
    let own = json!({"start": 4, "end": 5});
    start_run(&live, "r", json!({"slots": {"other": {"start": 0, "end": 4}, "w": own}})).await;
    live.post("/api/workers/register", json!({"worker_id": "w", "slots": 1, "types": ["tests"]})).await;
    let env = json!({api::fleet::CONTEXT_VARIABLE: r#"{"slots":{},"stays":true}"#});
    let config = json!({"runner": "pytest", "program": "pytest", "cwd": "/", "tests": ["t"], "env": env});
    live.post("/api/tasks", json!({"type": "tests", "run": 1, "config": config})).await;

    let leased = live.lease("w", 1, 10_000, &[]).await.body;

    let context = leased["tasks"][0]["config"]["env"][api::fleet::CONTEXT_VARIABLE].as_str().unwrap();
    assert_eq!(serde_json::from_str::<Value>(context).unwrap(), json!({"slots": {"w": own}, "stays": true}));
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_goes_to_the_worker_that_has_run_its_project() {
    use coordinator_core::scheduler::{Offer, plan};
    let live = Live::leading().await;
    start_run(&live, "r", Value::Null).await;
    live.register("cold", 1).await;
    live.register("warm", 1).await;
    submit(&live, "earlier", 1).await;
    live.lease("warm", 1, 10_000, &[]).await;
    live.act("/api/tasks/earlier/cancel").await;

    start_run(&live, "next", Value::Null).await;
    submit(&live, "later", 2).await;

    let offers = ["cold", "warm"].map(|id| Offer::new(id.to_owned(), 1));
    let pairs = plan(&live.app.node.machine(), u64::MAX, &offers, 1);
    assert_eq!(pairs, [("later".to_owned(), "warm".to_owned())]);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_runs_own_unfinished_tasks_count_toward_its_size() {
    let live = Live::leading().await;
    start_run(&live, "r", Value::Null).await;
    let task = |id: &str, run: u64| json!({"task_id": id, "type": "other", "run": run, "config": {"x": "x".repeat(600)}});
    let is_refused = |id, run| {
        let body = serde_json::from_value(task(id, run)).unwrap();
        let spec = crate::validate::new_task(body, &live.app.node.settings(), String::new).unwrap();
        live.app.node.machine().run_beyond(1_000, &[spec]).is_some()
    };

    live.post("/api/tasks", task("first", 1)).await;
    assert!(is_refused("second", 1));
    assert!(!is_refused("first", 1) && !is_refused("second", 2));

    live.act("/api/tasks/first/cancel").await;
    assert!(!is_refused("second", 1));
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_leave_connections_for_other_clients() {
    let live = Live::with_config(json!({"max_concurrent_connections": 8})).lead().await;
    let workers = ["a", "b", "c"];
    for worker in workers {
        live.register(worker, 1).await;
    }
    let polls = futures_util::future::join_all(workers.map(|worker| live.lease(worker, 1, 30_000, &[])));
    let one_more = async {
        while live.app.dispatch.waiting_calls() < workers.len() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        live.post("/api/workers/register", json!({"worker_id": "d", "slots": 1})).await
    };

    tokio::select! {
        _ = polls => panic!("the polls have ended"),
        answer = one_more => assert_eq!(code(&answer), "overloaded"),
    }
    live.end().await;
}
