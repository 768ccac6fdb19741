//! Queries, backups and membership changes while some nodes have no history.

use super::{db_of, finish_tasks, results_of, whole_database};
use crate::operator::{Operator, calm_cluster};
use serde_json::json;
use testbed::Cluster;
use testbed::cluster::READY_LIMIT;

/// Restarts a node with a folder in its database's place, which no repair replaces.
async fn take_database(cluster: &mut Cluster, node: usize) {
    cluster.stop_node(node).unwrap();
    std::fs::remove_file(db_of(cluster, node)).unwrap();
    std::fs::create_dir(db_of(cluster, node)).unwrap();
    cluster.start_node(node).unwrap();
    cluster.wait_all_ready(READY_LIMIT).await.unwrap();
}

#[tokio::test]
async fn the_last_whole_history_answers_for_all_and_is_not_given_up() {
    let mut cluster = calm_cluster(3).await;
    finish_tasks(&mut cluster, 3).await;
    whole_database(&cluster, 2, 3).await;
    for node in [0, 1] {
        take_database(&mut cluster, node).await;
    }
    let operator = Operator::of(&cluster);
    crate::node_calls::all_have(&cluster, "old-0").await;
    assert_eq!(results_of(&cluster, 0).await, Ok(3));
    let export = crate::patient_http().get(cluster.place(0).url("/api/results?format=parquet"));
    assert!(export.send().await.unwrap().bytes().await.unwrap().ends_with(b"PAR1"));
    let backup = operator.run(r#"coordinator backup --coordinators "$NODE" --out b.tar"#).await;
    backup.exits(0).says(&["a history of 3 finished tasks"]);

    let refusal =
        ["without node-3, no member would have the whole history", "node-1 has no working database"];
    operator.run("holdfast members remove node-3").await.exits(1).says(&refusal);
    cluster.stop_node(2).unwrap();
    operator.run("holdfast runs list --name any").await.exits(0).says(&["warning: the history is partial"]);
}

#[tokio::test]
async fn a_spare_takes_the_place_of_the_last_whole_history_once_it_has_a_copy() {
    let mut cluster = calm_cluster(3).await;
    finish_tasks(&mut cluster, 3).await;
    let spare = cluster.lay_out_node().unwrap();
    cluster.start_node(spare).unwrap();
    cluster.wait_all_ready(READY_LIMIT).await.unwrap();
    let (operator, address) = (Operator::of(&cluster), cluster.place(spare).address());
    operator
        .run(&format!("holdfast members add {address} && holdfast members add --learner {address}"))
        .await
        .exits(0);
    whole_database(&cluster, 2, 3).await;
    for node in [0, 1, spare] {
        take_database(&mut cluster, node).await;
    }
    let replace = format!("holdfast members replace node-3 {address}");
    let waiting = operator.run(&format!("{replace} --wait-seconds 2")).await;
    waiting.exits(2).says(&["a remaining member needs the whole history"]);
    cluster.stop_node(spare).unwrap();
    std::fs::remove_dir(db_of(&cluster, spare)).unwrap();
    cluster.start_node(spare).unwrap();
    cluster.wait_ready(spare, READY_LIMIT).await.unwrap();
    operator.run(&replace).await.exits(0).says(&["has replaced node-3"]);
    whole_database(&cluster, spare, 3).await;
}

#[tokio::test]
async fn a_backup_counts_once_it_is_whole_stored_and_verified() {
    let mut cluster = calm_cluster(1).await;
    finish_tasks(&mut cluster, 3).await;
    let operator = Operator::of(&cluster);
    let is_counted = || cluster.place(0).data_dir.join("last_backup.json").exists();
    let without_room = async |line: &str| {
        let said = operator.run(&format!("trap '' XFSZ; ulimit -f 1; {line}")).await.exits(2);
        assert!(said.text.contains("File too large") && !said.text.contains("damaged"), "{}", said.text);
    };
    without_room("coordinator backup --out b.tar").await;
    operator.run("ls b.tar*").await.exits(2);
    operator.write(
        "new.json",
        json!({"node_id": "n", "host": "127.0.0.1", "data_dir": "new", "enable_redundancy": false}),
    );
    for line in
        ["backup --state-only --out s.tar", "backup verify s.tar", "restore --backup s.tar --config new.json"]
    {
        let said = operator.run(&format!("coordinator {line}")).await;
        said.exits(0).says(&["this backup is partial: it holds the state only"]);
    }
    assert!(!is_counted());
    for line in [
        "backup --out b.tar",
        "backup verify b.tar",
        "restore --backup b.tar --config new.json --quarantine-existing",
    ] {
        operator.run(&format!("coordinator {line}")).await.exits(0).says(&["a history of 3 finished tasks"]);
    }
    assert!(is_counted());
    without_room("coordinator backup verify b.tar").await;
    operator.run("head -c 5000 b.tar | coordinator backup verify -").await.exits(1).says(&["damaged"]);
}
