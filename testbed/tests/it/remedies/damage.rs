//! Remedies for damaged data, stray clusters and stuck nodes.

use super::runbook;
use crate::node_calls::{all_have, post, reports, shows, submit};
use crate::operator::{Operator, calm_cluster};
use crate::stale_config::{make_stray, with_wiped_founder};
use serde_json::{Value, json};
use testbed::{Cluster, log_tampering};

/// Three nodes with the task `kept` and a monitor. The operator attends to node-2.
async fn watched_cluster() -> (Cluster, Operator) {
    let cluster = calm_cluster(3).await;
    submit(&cluster, "kept").await;
    all_have(&cluster, "kept").await;
    let mut operator = Operator::of(&cluster);
    operator.attend_to(1);
    operator.start_monitor(json!({}));
    (cluster, operator)
}

#[tokio::test]
async fn a_damaged_log_is_found_named_and_replaced() {
    let (cluster, operator) = watched_cluster().await;
    let log = cluster.place(1).data_dir.join("raft/0000000000000001.raftlog");
    let at = std::fs::read(&log).unwrap().windows(4).position(|bytes| bytes == b"kept").unwrap();
    let file = std::fs::File::options().write(true).open(log).unwrap();
    submit(&cluster, "later").await;
    all_have(&cluster, "later").await;
    std::os::unix::fs::FileExt::write_all_at(&file, b"K", at as u64).unwrap();
    operator.run(&runbook("HoldfastIntegrityDamaged", "holdfast node verify")).await.exits(1).says(&[
        "log: ",
        "checksum",
        "db: sound",
    ]);
    reports(&cluster, 1, "/status/role", "failed").await;
    operator.run(&runbook("HoldfastLogCorruption", "holdfast status")).await.says(&["failed"]);
    operator
        .sees(
            &runbook("HoldfastNodeNotServing", "holdfast doctor"),
            &["The task data (Raft log) of node-2", "raftlog"],
        )
        .await;
    operator.follows("log_damaged", &runbook("HoldfastLogCorruption", "holdfast node rejoin")).await.exits(0);
    all_have(&cluster, "kept").await;
}

#[tokio::test]
async fn a_lost_log_whose_vote_is_needed_is_saved_and_doctor_names_the_node_to_start() {
    let (mut cluster, operator) = watched_cluster().await;
    cluster.stop_node(2).unwrap();
    operator.run(r#"rm -r "$DATA_DIR/raft""#).await.exits(0);
    operator.sees(&runbook("HoldfastLogCorruption", "holdfast doctor"), &["Then bring node-3 back"]).await;
    shows(&cluster, 0, "/api/tasks/kept", "/task_id", "kept").await;
    let backup = runbook("HoldfastLogCorruption", "coordinator backup");
    operator.follows("data_removed", &backup).await.exits(0).says(&["verified: 1 tasks"]);
    cluster.start_node(2).unwrap();
    submit(&cluster, "after").await;
}

#[tokio::test]
async fn a_database_that_can_not_be_written_is_named_and_rebuilt() {
    let (mut cluster, operator) = watched_cluster().await;
    cluster.stop_node(1).unwrap();
    operator.run(r#"cd "$DATA_DIR" && rm coordinator.duckdb* && mkdir coordinator.duckdb"#).await.exits(0);
    cluster.start_node(1).unwrap();
    operator.sees(&runbook("HoldfastStoreUnhealthy", "holdfast doctor"), &["not a regular file"]).await;
    operator.run(r#"rmdir "$DATA_DIR/coordinator.duckdb""#).await.exits(0);
    operator
        .run(&runbook("HoldfastDatabaseCorruption", "holdfast node rebuild-db"))
        .await
        .exits(0)
        .says(&["the history of node-2 is complete"]);
    assert_eq!(shows(&cluster, 1, "/api/health/db", "/details/rows/tasks", 1).await["healthy"], true);
}

#[tokio::test]
async fn a_node_that_differs_gets_the_majoritys_state() {
    let (mut cluster, operator) = watched_cluster().await;
    // A changed last entry would show in the leader's first append, before any checksum.
    submit(&cluster, "last").await;
    all_have(&cluster, "last").await;
    cluster.stop_node(1).unwrap();
    assert_ne!(log_tampering::text(&cluster.place(1).data_dir.join("raft"), "kept", "fake").unwrap(), 0);
    cluster.start_node(1).unwrap();
    operator
        .follows("log_differs", &runbook("HoldfastStateDivergence", "holdfast node force-sync"))
        .await
        .exits(0);
    all_have(&cluster, "kept").await;
}

/// A cluster with the task `kept`, and node-1 as a stray with the task `astray`.
async fn cluster_with_a_stray() -> (Cluster, Operator) {
    let mut cluster = with_wiped_founder("coordinator").await;
    make_stray(&mut cluster, &[("/api/tasks", json!({"task_id": "astray", "type": "noop"}))]).await;
    let operator = Operator::of(&cluster);
    (cluster, operator)
}

#[tokio::test]
async fn a_stray_is_set_aside_although_it_is_among_the_coordinators() {
    let (cluster, operator) = cluster_with_a_stray().await;
    operator.run(&runbook("HoldfastSplitBrain", "holdfast node set-aside")).await.exits(0);
    all_have(&cluster, "kept").await;
}

#[tokio::test]
async fn a_stray_that_is_unfenced_serves_its_own_tasks() {
    let (cluster, operator) = cluster_with_a_stray().await;
    operator.sees(&runbook("HoldfastSplitBrain", "holdfast doctor"), &["node-1", "cluster", "1 task"]).await;
    operator.run(&runbook("HoldfastSplitBrain", "holdfast node unfence")).await.exits(0);
    shows(&cluster, 0, "/api/tasks/astray", "/task_id", "astray").await;
    assert_eq!(post(&cluster, 0, "/api/tasks", json!({"type": "noop"})).await.0, 201);
}

#[tokio::test]
async fn an_operation_that_hangs_is_cancelled() {
    let cluster = calm_cluster(1).await;
    let mut operator = Operator::of(&cluster);
    // More than the buffers of a connection hold, even if it is compressed.
    for _ in 0..80 {
        let noise: String = (0..12_500).map(|_| format!("{:016x}", rand::random::<u64>())).collect();
        let task = json!({"type": "noop", "config": {"pad": noise}});
        assert_eq!(post(&cluster, 0, "/api/tasks", task).await.0, 201);
    }
    let http = client::http::builder().build().unwrap();
    let unread = http.get(cluster.place(0).url("/api/backup")).send().await.unwrap();
    operator.start_monitor(json!({"limits": {"operation_seconds": 1}}));
    let cancel = runbook("HoldfastDeadlock", "holdfast node cancel");
    operator.follows("operation_overdue", &cancel).await.exits(0).says(&["backup"]);
    shows(&cluster, 0, "/api/health/operations", "/operations", Value::Array(Vec::new())).await;
    assert!(client::body::read(unread, usize::MAX).await.is_err(), "the backup went on");
}

#[tokio::test]
async fn the_check_of_a_hung_node_passes_only_while_its_files_are_whole() {
    let cluster = calm_cluster(1).await;
    let operator = Operator::of(&cluster);
    submit(&cluster, "kept").await;
    assert!(cluster.pause(0));
    let check = runbook("HoldfastDeadlock", "coordinator check-log");
    operator.run(&check).await.exits(0).says(&["is intact"]);
    operator.run(r#"rm "$DATA_DIR"/raft/*.raftlog"#).await.exits(0);
    operator.run(&check).await.exits(1);
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn the_instruction_for_a_stray_has_it_rejoin() {
        let (cluster, mut operator) = cluster_with_a_stray().await;
        operator.start_monitor(json!({}));
        let set_aside = runbook("HoldfastSplitBrain", "holdfast node set-aside");
        operator.follows("two_clusters", &set_aside).await.exits(0);
        all_have(&cluster, "kept").await;
    }
}
