//! What a node reports of its service, and the calls of the recovery daemon.

use super::*;
use api::service::{MAX_DAEMONS, MAX_NOTE_CHARS, MAX_NOTES, Reason};

impl Live {
    async fn service(&self) -> Value {
        self.get("/api/report").await.body["service"].take()
    }

    async fn submit(&self) -> StatusCode {
        self.post("/api/tasks", json!({"type": "noop"})).await.status
    }

    fn stray_call(&self) -> Value {
        json!({"cluster_id": self.app.node.cluster_id(), "home_cluster_id": "home", "peers": []})
    }
}

#[test]
fn reasons_have_one_name() {
    for reason in Reason::ALL {
        assert_eq!(json!(reason), reason.as_str());
    }
}

#[tokio::test]
async fn an_obstacle_is_reported_before_a_client_meets_it_and_counted_afterwards() {
    let live = Live::idle();
    assert_eq!(live.service().await["refuses"]["reason"], "not_member");
    assert_eq!(live.submit().await, 503);
    let live = live.lead().await;
    assert_eq!(live.service().await["held_client_data"], false);
    assert_eq!(live.post("/api/tasks", json!({"tipe": 1})).await.status, 422);

    live.act("/api/maintenance/enable").await;
    assert_eq!(live.service().await["refuses"]["reason"], "maintenance");
    assert_eq!(live.submit().await, 503);
    assert_ne!(live.service().await["failing_ms"], 0);
    live.act("/api/maintenance/disable").await;
    live.noop("only").await;
    assert_eq!(live.service().await["failing_ms"], 0);

    assert_eq!(live.post("/api/settings", json!({"unfinished_tasks": 1})).await.status, 200);
    assert_eq!(live.service().await["refuses"]["reason"], "task_limit");
    assert_eq!(live.submit().await, 503);
    let service = live.service().await;
    assert_eq!(service["refusals"], json!({"not_member": 1, "maintenance": 1, "task_limit": 1}));
    assert_eq!(service["held_client_data"], true);
    live.end().await;
}

#[tokio::test]
async fn check_ins_are_bounded_and_the_greatest_pause_is_kept() {
    let live = Live::idle();
    let pause = json!({"version": 2, "why": "an upgrade"});
    live.post("/api/admin/check_in", json!({"id": "first", "pause": pause})).await;
    let notes = vec![json!({"cause": "two\nlines", "status": "x".repeat(2 * MAX_NOTE_CHARS)}); MAX_NOTES + 1];
    for id in 0..MAX_DAEMONS {
        let answer = live
            .post(
                "/api/admin/check_in",
                json!({"id": id.to_string(), "notes": notes, "pause": {"version": 1}}),
            )
            .await
            .body;
        assert_eq!((&answer["pause"], &answer["daemons"][0]["check_in"]["notes"]), (&pause, &json!([])));
        assert!(answer["trouble"].as_str().unwrap().starts_with("not_member"), "{answer}");
    }
    let daemons = live.app.daemons.contacts();
    let notes = &daemons[0].check_in.notes;
    assert_eq!((daemons.len(), notes.len()), (MAX_DAEMONS, MAX_NOTES));
    assert_eq!((notes[0].cause.as_str(), notes[0].status.chars().count()), ("two lines", MAX_NOTE_CHARS));
    assert_eq!(live.post("/api/admin/check_in", json!({"pause": {"version": u64::MAX}})).await.status, 422);

    let (file, folder) = (live.app.config.data_dir.join("repair_pause.json"), tempfile::tempdir().unwrap());
    until("the pause is saved", || async {
        std::fs::copy(&file, folder.path().join("repair_pause.json")).is_ok()
    })
    .await;
    assert_eq!(Live::in_folder(folder).post("/api/admin/check_in", json!({})).await.body["pause"], pause);
}

#[tokio::test]
async fn every_pause_that_is_accepted_can_be_lifted() {
    let folder = tempfile::tempdir().unwrap();
    let stored = json!({"version": i64::MAX, "why": "stored by an earlier release"});
    std::fs::write(folder.path().join("repair_pause.json"), stored.to_string()).unwrap();
    let live = Live::in_folder(folder);
    let bring = async |pause: Value| live.post("/api/admin/check_in", json!({"pause": pause})).await;
    assert_eq!(bring(json!({})).await.body["pause"]["why"], stored["why"]);
    assert_eq!(bring(stored).await.status, 422);
    assert_eq!(bring(json!({"version": 1})).await.body["pause"]["why"], Value::Null);
    let now_ms = || jiff::Timestamp::now().as_millisecond() as u64;
    let (then_ms, highest) = (now_ms(), api::holds::max_version(now_ms()));
    assert_eq!(bring(json!({"version": highest, "why": "the highest"})).await.status, 200);
    until("the clock has moved on", || async { now_ms() > then_ms + 5 }).await;
    assert_eq!(
        bring(json!({"version": highest + 1})).await.body["pause"],
        json!({"version": highest + 1, "why": null})
    );
}

#[tokio::test]
async fn a_late_rejoin_transfer_replacement_or_set_aside_is_refused() {
    let live = Live::leading().await;
    let take = async |holder: &str, ttl_ms: u64| {
        live.post("/api/leases/recovery", json!({"holder": holder, "ttl_ms": ttl_ms})).await.body["epoch"]
            .clone()
    };
    let old = take("a", 60_000).await;
    take("a", 0).await;
    let new = take("b", 60_000).await;
    for (path, body) in [
        (format!("/api/admin/rejoin?epoch={old}"), json!({"node_id": live.app.node.node_id()})),
        (format!("/api/cluster/transfer?epoch={old}"), json!({})),
        ("/api/admin/replace_member".into(), json!({"call": {"epoch": old}, "voter": "x", "spare": "y"})),
    ] {
        assert_eq!(code(&live.post(&path, body).await), "stale_epoch", "{path}");
    }
    let at_stray = async |step: &str, epoch| {
        live.post(&format!("/api/admin/{step}?epoch={epoch}"), live.stray_call()).await
    };
    assert_eq!(at_stray("fence_writes", new).await.status, 200);
    assert_eq!(code(&at_stray("set_aside", old).await), "stale_epoch");
    live.end().await;
}

#[tokio::test]
async fn a_damaged_record_of_epochs_blocks_no_repair_once_the_leader_has_confirmed_the_lease() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("fence.json"), "{").unwrap();
    let live = Live::in_folder(folder).lead().await;
    let lease = live.post("/api/leases/recovery", json!({"holder": "a", "ttl_ms": 60_000})).await;
    let answer = live.post("/api/admin/snapshot", json!({"epoch": lease.body["epoch"]})).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    live.end().await;
}

#[tokio::test]
async fn a_containment_is_bounded_shows_in_readiness_and_expires() {
    let live = Live::leading().await;
    let contain = async |timer_factor: u32, ttl_ms: u64| {
        let containment = json!({"timer_factor": timer_factor, "avoid_leadership": true, "shed_reads": true, "ttl_ms": ttl_ms});
        live.post("/api/admin/contain", json!({"containment": containment})).await.status.as_u16()
    };
    assert_eq!([contain(0, 1).await, contain(9, 1).await, contain(1, 600_001).await], [422; 3]);
    assert_eq!(contain(8, 600_000).await, 200);
    assert_eq!(live.service().await["containment"]["timer_factor"], 8);
    for (path, status) in [("/api/health/ready", 503), ("/api/health", 200), ("/api/tasks", 200)] {
        assert_eq!(live.get(path).await.status, status, "{path}");
    }
    contain(8, 50).await;
    until("the containment expires", || async { live.get("/api/health/ready").await.status == 200 }).await;
    live.end().await;
}

#[tokio::test]
async fn a_fence_holds_until_an_operator_lifts_it_for_good() {
    let live = Live::leading().await;
    let another = json!({"cluster_id": "another", "home_cluster_id": "home", "peers": [], "by_hand": true});
    assert_eq!(live.post("/api/admin/fence_writes", another).await.status, 409);
    let set_aside = async || live.post("/api/admin/set_aside", live.stray_call()).await.body.to_string();
    assert!(set_aside().await.contains("must first be fenced"));
    assert_eq!(
        live.post("/api/admin/fence_writes", live.stray_call()).await.body["refuses"]["reason"],
        "fenced"
    );
    assert_eq!(live.submit().await, 503);
    assert!(set_aside().await.contains("no member of cluster home answers"));
    assert_eq!(live.act("/api/admin/unfence_writes").await.status, 422);
    assert_eq!(live.post("/api/admin/unfence_writes", json!({"by_hand": true})).await.status, 200);
    assert_eq!(live.post("/api/admin/fence_writes", live.stray_call()).await.status, 409);
    assert_eq!(live.submit().await, 201);
    live.end().await;
}

#[tokio::test]
async fn a_fenced_node_denies_nothing_and_shows_its_own_state_only_on_request() {
    let live = Live::leading().await;
    live.noop("own").await;
    live.register("own", 1).await;
    let mut call = live.stray_call();
    call["by_hand"] = true.into();
    assert_eq!(live.post("/api/admin/fence_writes", call).await.status, 200);
    let mut answers = Vec::new();
    for path in ["tasks", "tasks/home", "runs", "runs/1", "results", "workers", "settings", "backup"] {
        for consistency in ["linearizable", "local"] {
            answers.push(live.get(&format!("/api/{path}?consistency={consistency}")).await);
        }
    }
    let mut result = report(1, "home");
    answers.push(live.post("/api/tasks/home/result", result.clone()).await);
    result.as_object_mut().unwrap().remove("worker_id");
    result["task_id"] = "home".into();
    for worker in ["own", "home"] {
        answers.push(live.act(&format!("/api/workers/{worker}/heartbeat")).await);
        answers.push(live.lease(worker, 1, 0, &[1]).await);
        answers
            .push(live.post(&format!("/api/workers/{worker}/results"), json!({"results": [result]})).await);
    }
    for Answer { status, body, .. } in answers {
        assert!(status == 503 && body["detail"].to_string().contains("member of cluster home"), "{body}");
        assert_eq!(body["leader"], Value::Null, "the client must ask another node");
    }
    assert_eq!(live.get("/api/tasks?consistency=stray").await.body["tasks"][0]["task_id"], "own");
    assert_eq!(live.get("/api/backup?consistency=stray").await.status, 200);
    live.end().await;
}

#[tokio::test]
async fn every_write_of_a_client_is_data_even_if_it_was_undone() {
    let lease = |ttl_ms: u64| json!({"holder": "somebody", "ttl_ms": ttl_ms});
    let batch_tasks = coordinator_core::machine::Limits::default().batch_tasks;
    let cases = [
        (true, [("leases/deploy", lease(60_000)), ("leases/deploy", lease(0))]),
        (true, [("maintenance/enable", json!({})), ("maintenance/disable", json!({}))]),
        (true, [("settings", json!({"batch_tasks": 7})), ("settings", json!({"batch_tasks": batch_tasks}))]),
        (
            false,
            [("leases/recovery", lease(60_000)), ("workers/register", json!({"worker_id": "w", "slots": 1}))],
        ),
    ];
    for (is_data, writes) in cases {
        let live = Live::leading().await;
        for (path, body) in &writes {
            assert_eq!(live.post(&format!("/api/{path}"), body.clone()).await.status, 200, "{path}");
        }
        let fenced = live.post("/api/admin/fence_writes", live.stray_call()).await;
        assert_eq!(fenced.status == 409, is_data, "{writes:?}");
        // A write that the fence refuses is no data.
        live.act("/api/maintenance/disable").await;
        assert_eq!(live.service().await["held_client_data"], is_data, "{writes:?}");
        live.end().await;
    }
}

#[tokio::test]
async fn a_write_in_flight_and_a_fence_never_both_succeed() {
    let live = Live::leading().await;
    let (write, fence) = tokio::join!(live.submit(), live.post("/api/admin/fence_writes", live.stray_call()));
    assert_ne!(write.is_success(), fence.status.is_success(), "{}", fence.body);
    assert_eq!(live.submit().await, write);
    live.end().await;
}

#[tokio::test]
async fn a_stuck_applier_shows_without_the_state_machines_lock() {
    use futures_util::FutureExt;
    let live = Live::leading().await;
    {
        // Nothing yields in here, so no other task of this runtime waits for the lock.
        let _held = live.app.node.machine();
        assert!(live.app.node.propose(Command::Checkpoint).now_or_never().is_none());
        let deadline = Instant::now() + DEADLINE;
        while crate::routes::status::service(&live.app).commit_wait_ms <= 1_000 {
            assert!(Instant::now() < deadline, "the wait for a commit does not grow");
            std::thread::sleep(Duration::from_millis(20));
        }
        assert!(crate::routes::check_in::trouble(&live.app).is_some());
    }
    until("the wait ends", || async { live.service().await["commit_wait_ms"].as_u64() < Some(1_000) }).await;
    live.end().await;
}
