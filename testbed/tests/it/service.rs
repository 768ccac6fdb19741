//! Real nodes notice what keeps them from serving, and get out of the way.

mod lost_logs;
mod verdict;

use crate::node_calls::{LIMIT, all_have, post, reports, shows, submit};
use serde_json::{Value, json};
use testbed::process::ProcessRef;
use testbed::{Cluster, wait};

#[tokio::test]
async fn a_leader_over_its_memory_limit_hands_over_to_a_voter_with_room() {
    let cluster = Cluster::start(3).await.unwrap();
    wait::until("a check-in without trouble", LIMIT, || async {
        let (_, answer) = post(&cluster, 0, "/api/admin/check_in", json!({})).await;
        // The disk of the machine that runs this test may be nearly full.
        answer["trouble"]
            .as_str()
            .filter(|why| !why.starts_with("disk:"))
            .map_or(Ok(()), |why| Err(why.to_owned()))
    })
    .await
    .unwrap();
    let leader = cluster.leader(LIMIT).await.unwrap();
    for node in [(leader + 1) % 3, leader] {
        cluster.reload(node, &json!({"max_memory_mb": 64})).await.unwrap();
        wait::until("tasks to fill the memory", LIMIT, || async {
            post(
                &cluster,
                node,
                "/api/tasks",
                json!({"type": "noop", "config": {"pad": "x".repeat(50_000)}}),
            )
            .await;
            let report: Value = wait::get(&wait::http(), &cluster.place(node).url("/api/report")).await?;
            (report["service"]["refuses"]["reason"] == "memory")
                .then_some(())
                .ok_or(report["resources"].to_string())
        })
        .await
        .unwrap();
    }
    reports(&cluster, (leader + 2) % 3, "/status/role", "leader").await;
    submit(&cluster, "after").await;
}

#[tokio::test]
async fn a_node_whose_data_is_removed_votes_while_it_is_needed_and_then_rejoins() {
    let mut cluster = Cluster::start(3).await.unwrap();
    submit(&cluster, "before").await;
    cluster.stop_node(2).unwrap();
    std::fs::rename(&cluster.place(1).data_dir, cluster.folder().join("moved")).unwrap();
    reports(&cluster, 1, "/service/cannot_persist/reason", "data_removed").await;
    lost_logs::refuses_writes(&cluster, 0, "node-2 has lost its log, node-3 does not answer").await;
    assert!(lost_logs::instruction(&cluster, 1).await.contains("Then bring node-3 back"));
    cluster.start_node(2).unwrap();
    reports(&cluster, 1, "/status/role", "failed").await;
    shows(&cluster, 0, "/api/cluster/can_lose?node=node-3", "/can_lose", false).await;
    assert_eq!(post(&cluster, 1, "/api/admin/rejoin", json!({"node_id": "node-2"})).await.0, 202);
    all_have(&cluster, "before").await;
    assert_eq!(reports(&cluster, 1, "/service/cannot_persist", Value::Null).await["db"]["healthy"], true);

    // Nor does a restart let it vote with an empty log.
    cluster.kill9(1);
    std::fs::remove_dir_all(cluster.place(1).data_dir.join("raft")).unwrap();
    cluster.start_node(1).unwrap();
    assert_eq!(
        reports(&cluster, 1, "/status/role", "failed").await["service"]["cannot_persist"]["reason"],
        "data_removed"
    );
}

#[tokio::test]
async fn a_node_with_altered_records_names_them_all_and_serves_no_reads() {
    let cluster = Cluster::start(3).await.unwrap();
    for id in ["genuine-1", "genuine-2", "genuine-3"] {
        submit(&cluster, id).await;
    }
    all_have(&cluster, "genuine-3").await;
    let node = cluster.leader(LIMIT).await.unwrap();
    let process = ProcessRef::of("node", cluster.pid(node).unwrap()).unwrap();
    testbed::chaos::memory::replace(&process, b"genuine-", b"altered-").unwrap();
    let (_, verified) = post(&cluster, node, "/api/admin/verify", json!({})).await;
    assert_eq!(verified["parts"][1]["detail"].to_string().matches(", found ").count(), 3, "{verified}");
    reports(&cluster, node, "/status/role", "follower").await;
    shows(&cluster, node, "/api/tasks?consistency=local", "/code", "unavailable").await;
    shows(&cluster, node, "/api/health/ready", "/status", "failing").await;
}

#[tokio::test]
async fn a_node_at_its_connection_limit_still_reports_and_cleans_up() {
    use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
    let cluster = Cluster::start(1).await.unwrap();
    cluster.reload(0, &json!({"max_concurrent_connections": 8})).await.unwrap();
    let crowd = [(); 10].map(|()| std::net::TcpStream::connect(cluster.place(0).address()).unwrap());
    assert_eq!(post(&cluster, 0, "/api/tasks", json!({"type": "noop"})).await.0, 503);
    let report = reports(&cluster, 0, "/service/refuses/reason", "connections").await;
    assert_eq!(report["service"]["refusals"], json!({"connections": 1}));
    let detail = report["service"]["refuses"]["detail"].as_str().unwrap();
    assert!(detail.ends_with("of them from 127.0.0.1; the limit is max_concurrent_connections"), "{detail}");

    let (pid, own) = (Pid::from_raw(cluster.pid(0).unwrap() as i32), getrlimit(Resource::Nofile));
    prlimit(pid, Resource::Nofile, Rlimit { current: Some(100), ..own }).unwrap();
    assert_eq!(post(&cluster, 0, "/api/admin/cleanup_resources", json!({})).await.0, 200);
    assert_eq!(prlimit(pid, Resource::Nofile, own).unwrap().current, own.maximum);
    drop(crowd);
    reports(&cluster, 0, "/service/refuses", Value::Null).await;
}

#[tokio::test]
async fn a_spare_without_a_vote_notices_isolation_and_replaces_a_dead_voter() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let spare = cluster.lay_out_node().unwrap();
    let address = cluster.place(spare).address();
    cluster.start_node(spare).unwrap();
    reports(&cluster, spare, "/status/role", "follower").await;
    assert_eq!(
        post(&cluster, 0, "/api/cluster/members", json!({"address": address, "learner": true})).await.0,
        201
    );
    reports(&cluster, spare, "/status/role", "learner").await;
    let third = json!({"address": cluster.place(2).address(), "learner": true});
    assert_eq!(post(&cluster, 0, "/api/cluster/members", third).await.0, 200, "three voters stay");

    assert!((0..3).all(|node| cluster.pause(node)));
    shows(&cluster, spare, "/api/health/ready", "/status", "failing").await;
    reports(&cluster, spare, "/service/refuses/reason", "no_leader").await;
    cluster.kill9(2);
    assert!((0..2).all(|node| cluster.resume(node)));
    submit(&cluster, "with-two").await;
    let (status, answer) =
        post(&cluster, 0, "/api/cluster/members", json!({"address": address, "replaces": "node-3"})).await;
    assert_eq!(status, 201, "{answer}");
    reports(&cluster, spare, "/status/voters", json!(["node-1", "node-2", "node-4"])).await;
}

#[tokio::test]
async fn a_node_that_the_majority_outvotes_serves_no_reads() {
    let mut cluster = Cluster::start(3).await.unwrap();
    submit(&cluster, "genuine").await;
    // A changed last entry would show in the leader's first append, before any checksum.
    submit(&cluster, "last").await;
    all_have(&cluster, "last").await;
    cluster.stop_node(2).unwrap();
    assert_ne!(
        testbed::log_tampering::text(&cluster.place(2).data_dir.join("raft"), "genuine", "altered").unwrap(),
        0
    );
    cluster.start_node(2).unwrap();
    reports(&cluster, 2, "/status/peers/0/reachable", true).await;
    let refusal = shows(&cluster, 2, "/api/tasks/altered?consistency=local", "/code", "unavailable").await;
    assert!(refusal["detail"].to_string().contains("differ"), "{refusal}");
    shows(&cluster, 0, "/api/health/ready", "/status", "ok").await;
}

#[tokio::test]
async fn a_log_that_is_emptied_under_a_running_node_is_named_and_sound_after_the_rejoin() {
    let cluster = Cluster::start(3).await.unwrap();
    submit(&cluster, "before").await;
    all_have(&cluster, "before").await;
    let node = (cluster.leader(LIMIT).await.unwrap() + 1) % 3;
    let (place, pid) = (cluster.place(node), cluster.pid(node));
    assert_eq!(post(&cluster, node, "/api/admin/snapshot", json!({})).await.0, 200);
    std::fs::write(place.data_dir.join("raft/0000000000000001.raftlog"), "").unwrap();
    let (_, found) = post(&cluster, node, "/api/admin/verify", json!({})).await;
    assert_eq!(found["sound"], false, "{found}");
    reports(&cluster, node, "/status/role", "failed").await;
    assert_eq!(post(&cluster, node, "/api/admin/rejoin", json!({"node_id": place.id})).await.0, 202);
    reports(&cluster, node, "/status/role", "follower").await;
    let (_, found) = post(&cluster, node, "/api/admin/verify", json!({})).await;
    assert_eq!(found["parts"][0]["sound"], true, "{found}");
    assert_eq!(cluster.pid(node), pid);
}
