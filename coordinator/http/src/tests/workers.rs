//! The worker protocol: leases, cancellations, drains.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_call_is_served_when_work_comes_and_a_lost_answer_again() {
    let live = Live::leading().await;
    live.register("w1", 4).await;
    let waiting = live.lease("w1", 4, 20_000, &[]);
    let submit = async {
        until("the call waits", async || live.app.dispatch.waiting_calls() == 1).await;
        live.noop("late").await;
    };
    let (leased, ()) = tokio::join!(waiting, submit);
    let token = tokens(&leased)[0];
    // As if that answer had been lost: the next call does not name the token.
    assert_eq!(tokens(&live.lease("w1", 4, 10_000, &[]).await), [token]);
    let quiet = live.lease("w1", 3, 100, &[token]).await;
    assert_eq!(quiet.body, json!({"tasks": [], "cancel": [], "draining": false}));
    live.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_work_is_cancelled_at_its_worker_and_can_be_retried() {
    let live = Live::leading().await;
    live.register("w1", 1).await;
    live.noop("t").await;
    let token = tokens(&live.lease("w1", 1, 10_000, &[]).await)[0];
    assert_eq!(live.act("/api/tasks/t/cancel").await.body["state"], "cancelled");
    let twice = live.act("/api/tasks/t/cancel").await;
    assert_eq!((twice.status.as_u16(), code(&twice)), (409, "invalid_state"));
    let told = live.lease("w1", 1, 20_000, &[token]).await;
    assert_eq!(told.body["cancel"], json!([token]), "it does not wait with bad news");
    assert_eq!(live.act("/api/tasks/t/retry").await.body["state"], "pending");
    assert_ne!(tokens(&live.lease("w1", 1, 10_000, &[]).await), [token]);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draining_worker_gets_nothing_new() {
    let live = Live::leading().await;
    live.register("w1", 1).await;
    let waiting = live.lease("w1", 1, 20_000, &[]);
    let drain = async {
        until("the call waits", async || live.app.dispatch.waiting_calls() == 1).await;
        assert_eq!(live.act("/api/workers/w1/drain").await.status, 200);
    };
    let (told, ()) = tokio::join!(waiting, drain);
    assert_eq!(told.body, json!({"tasks": [], "cancel": [], "draining": true}));
    live.noop("t").await;
    assert_eq!(tokens(&live.lease("w1", 1, 500, &[]).await), [0u64; 0]);
    assert_eq!(live.get("/api/workers").await.body["workers"][0]["state"], "draining");
    assert_eq!(live.state("t").await, "pending");
    live.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_is_told_to_register() {
    let live = Live::leading().await;
    for answer in [
        live.lease("nobody", 1, 100, &[]).await,
        live.post("/api/workers/nobody/heartbeat", json!({})).await,
        live.act("/api/workers/nobody/drain").await,
    ] {
        assert_eq!((answer.status.as_u16(), code(&answer)), (404, "unknown_worker"));
    }
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancellation_reaches_a_waiting_call_at_once() {
    let live = Live::leading().await;
    live.register("w", 1).await;
    live.noop("long").await;
    let leased = live.lease("w", 1, 5_000, &[]).await;
    let token = leased.body["tasks"][0]["token"].as_u64().unwrap();
    // Every slot is taken: the call waits for news only. It would wait half a minute.
    let asked = Instant::now();
    let held = [token];
    let call = live.lease("w", 0, 30_000, &held);
    let cancel = async {
        until("the call waits", || async { live.app.dispatch.waiting_calls() == 1 }).await;
        live.act("/api/tasks/long/cancel").await
    };
    let (told, cancelled) = tokio::join!(call, cancel);
    assert_eq!(cancelled.status, 200);
    assert_eq!(told.body["cancel"], json!([token]), "{}", told.body);
    assert!(asked.elapsed() < DEADLINE);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_that_is_accepted_while_the_call_waits_makes_room_in_it() {
    let live = Live::leading().await;
    live.register("w", 1).await;
    live.noop("first").await;
    live.noop("second").await;
    let leased = live.lease("w", 1, 5_000, &[]).await;
    let token = leased.body["tasks"][0]["token"].as_u64().unwrap();
    let held = [token];
    let call = live.lease("w", 0, 30_000, &held);
    let report = async {
        until("the call waits", || async { live.app.dispatch.waiting_calls() == 1 }).await;
        let result = json!({"results": [{"task_id": "first", "token": token, "status": "completed",
            "started_at": "2026-01-01T00:00:00Z", "finished_at": "2026-01-01T00:00:01Z"}]});
        live.post("/api/workers/w/results", result).await
    };
    let (next, _) = tokio::join!(call, report);
    assert_eq!(next.body["tasks"][0]["task_id"], "second", "{}", next.body);
    assert_eq!(next.body["cancel"], json!([]));
    live.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_worker_hands_back_or_loses_by_a_restart_is_given_out_again() {
    let live = Live::leading().await;
    live.register("w1", 1).await;
    live.register("w2", 1).await;
    live.noop("t").await;
    let first = tokens(&live.lease("w1", 1, 10_000, &[]).await)[0];
    assert_eq!(live.post("/api/workers/w1/drain", json!({"hand_back": [first]})).await.status, 200);
    let second = tokens(&live.lease("w2", 1, 10_000, &[]).await)[0];
    // Its next process holds nothing, and has its own token.
    live.register("w2", 1).await;
    let third = tokens(&live.lease("w2", 1, 10_000, &[]).await)[0];
    assert!(first < second && second < third);

    let task = live.get("/api/tasks/t").await.body;
    let outcomes: Vec<_> = task["attempts"].as_array().unwrap().iter().map(|a| &a["outcome"]).collect();
    assert_eq!(outcomes, [&json!("handed_back"), &json!("lease_expired"), &json!(null)]);
    // No call has named the last lease, but its work may run.
    let running = live.get("/api/tasks?status=running").await.body;
    assert_eq!(running["tasks"][0]["state"], "assigned", "{running}");
    live.end().await;
}

/// A process of worker `w` registers.
async fn claim(live: &Live, instance: &str) -> Answer {
    let body = json!({"worker_id": "w", "slots": 1, "instance": instance, "host": "h1"});
    live.post("/api/workers/register", body).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_gets_a_workers_id_when_the_first_is_silent_and_never_its_tokens() {
    let live = Live::leading().await;
    let quick = json!({"heartbeat_interval_ms": 200});
    assert_eq!(live.post("/api/settings", quick).await.status, 200);
    live.noop("t").await;
    assert_eq!(claim(&live, "1-a").await.status, 200);
    let body = |instance: &str| json!({"slots": 1, "wait_ms": 5_000, "instance": instance});
    let held = tokens(&live.post("/api/workers/w/lease", body("1-a")).await);
    // A call of the first one waits; its process hears of nothing from now on.
    let first = live.post(
        "/api/workers/w/lease",
        json!({"slots": 0, "wait_ms": 20_000, "instance": "1-a", "tokens": held}),
    );
    let second = async {
        let refused = claim(&live, "2-b").await;
        assert_eq!((refused.status.as_u16(), code(&refused)), (409, "worker_id_taken"));
        let detail = refused.body["detail"].as_str().unwrap();
        assert!(detail.contains("process 1-a on host h1, last heard 0."), "{detail}");
        until("the first one is given up", async || claim(&live, "2-b").await.status == 200).await;
        live.post("/api/workers/w/lease", body("2-b")).await
    };
    let (first, second) = tokio::join!(first, second);
    assert!(matches!(code(&first), "worker_id_taken" | "unknown_worker"), "{}", first.body);
    assert!(tokens(&second)[0] > held[0], "the task is leased again");
    for call in ["heartbeat", "drain"] {
        let late = live.post(&format!("/api/workers/w/{call}"), json!({"instance": "1-a"})).await;
        assert_eq!((late.status.as_u16(), code(&late)), (409, "worker_id_taken"), "{call}");
    }
    assert_eq!(
        live.post("/api/workers/w/heartbeat", json!({})).await.status,
        409,
        "one that sends none is another"
    );
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_has_stopped_is_shown_so_and_leaves_its_id() {
    let live = Live::leading().await;
    assert_eq!(claim(&live, "1-a").await.status, 200);
    let end = json!({"instance": "1-a", "stopped": true});
    assert_eq!(live.post("/api/workers/w/drain", end).await.status, 200);
    assert_eq!(live.get("/api/workers").await.body["workers"][0]["state"], "stopped");
    assert_eq!(claim(&live, "2-b").await.status, 200);
    assert_eq!(live.get("/api/workers").await.body["workers"][0]["instance"], "2-b");
    live.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limited_worker_gets_only_its_tasks_and_must_have_the_label_that_limits_it() {
    let live = Live::leading().await;
    let register = async |only: &str| {
        let labels = json!({"job": "17", "holdfast/only": only, "holdfast/trees": "yes"});
        let worker = json!({"worker_id": "ci", "slots": 2, "types": ["noop"], "labels": labels});
        live.post("/api/workers/register", worker).await
    };
    for wrong in ["jbo", "", "holdfast/only"] {
        let refused = register(wrong).await;
        assert_eq!(refused.status, 422, "{}", refused.body);
        assert!(refused.body["detail"].as_str().unwrap().contains("the key of another label"));
    }
    let welcome = register("job").await.body;
    assert_eq!(welcome["respects_only_label"], true, "{welcome}");
    assert_eq!(welcome["worker_id"], "ci");

    live.noop("foreign").await;
    let own = json!({"task_id": "own", "type": "noop", "requirements": {"labels": {"job": "17"}}});
    assert_eq!(live.post("/api/tasks", own).await.status, 201);
    let leased = live.lease("ci", 2, 10_000, &[]).await;
    assert_eq!(tokens(&leased).len(), 1);
    assert_eq!(leased.body["tasks"][0]["task_id"], "own");
    live.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_heartbeat_may_say_that_the_worker_is_preparing() {
    let live = Live::leading().await;
    live.register("w", 1).await;
    for (query, status) in [("preparing=true", 200), ("of_a_later_release=1", 200), ("preparing=maybe", 422)]
    {
        let answer = live.post(&format!("/api/workers/w/heartbeat?{query}"), json!({})).await;
        assert_eq!(answer.status, status, "{query}: {}", answer.body);
    }
    live.end().await;
}
