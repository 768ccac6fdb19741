//! The five questions on a real cluster, as commands, pages and metrics show them.

use crate::operator::{Operator, calm_cluster};
use serde_json::json;

const BACKUP: &str = "holdfast backup --out backup-$(date -I).tar";
const STRICT: &str = "holdfast doctor --no-archive --require-protection";

#[tokio::test]
async fn a_bare_cluster_is_calm_and_is_protected_once_it_declares_what_it_lacks() {
    let mut cluster = calm_cluster(1).await;
    let mut operator = Operator::of(&cluster);
    operator.start_monitor(json!({}));
    let lacking =
        ["no problems found", "not set up  Could we restore?", "no recovery daemon would restart node-1"];
    operator.sees("holdfast doctor --no-archive", &lacking).await.exits(0);
    operator.sees(STRICT, &lacking).await.exits(1);
    operator.sees("holdfast status --check", &["Serving", "Protection not set up: automatic"]).await.exits(0);
    operator.monitor_shows("/", &["Protection not set up"]).await;
    operator.monitor_shows("/protection", &[BACKUP, "left_out"]).await;

    let left_out = ["restart", "reboot", "prometheus", "alertmanager", "receivers", "spread"];
    cluster.stop_node(0).unwrap();
    cluster.configure(0, &json!({ "left_out": left_out })).unwrap();
    cluster.start_node(0).unwrap();
    operator.sees(STRICT, &["no problems found", "Protection not set up: backups\n"]).await.exits(1);
    operator.run(BACKUP).await.exits(0);
    operator
        .sees(STRICT, &["no problems found", "Protected, apart from", "was stored and verified"])
        .await
        .exits(0);
    let answer = r#"holdfast health "$HOLDFAST_MONITOR/metrics" | grep 'question="restore".* 1$'"#;
    operator.sees(answer, &["holdfast_monitor_protection", r#"answer="yes""#]).await;
}

#[tokio::test]
async fn a_backup_is_remembered_when_each_node_loses_its_data_in_turn() {
    let mut cluster = calm_cluster(3).await;
    let operator = Operator::of(&cluster);
    operator.run(BACKUP).await.exits(0);
    let records =
        [0, 1, 2].map(|node| format!("'{}/last_backup.json'", cluster.place(node).data_dir.display()));
    let count = format!("echo $(grep -ls verified {} | wc -l) nodes", records.join(" "));
    for node in 0..3 {
        operator.sees(&count, &["3 nodes"]).await;
        operator
            .sees(
                "echo $(holdfast members | grep -c voter) of $(holdfast members | grep -c 'voter\\|learner')",
                &["3 of 3"],
            )
            .await;
        cluster.stop_node(node).unwrap();
        std::fs::remove_dir_all(&cluster.place(node).data_dir).unwrap();
        cluster.start_node(node).unwrap();
        cluster.wait_all_ready(testbed::cluster::READY_LIMIT).await.unwrap();
    }
    operator.sees(STRICT, &["was stored and verified"]).await;
}
