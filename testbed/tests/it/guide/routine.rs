//! The guide's backup, restore and removal of a node, under the eyes of a monitor and a recovery daemon. Routine work
//! is no failure, so each test reads the incident records afterwards.

use super::LIMIT;
use crate::operator::{Operator, calm_cluster};
use client::Repeat;
use serde_json::{Value, json};
use testbed::{Cluster, wait};

const NODES: [usize; 3] = [0, 1, 2];
/// More rounds of the monitor than a detector needs to confirm a fault.
const ROUNDS: u64 = 6;

struct Site {
    operator: Operator,
    cluster: Cluster,
}

impl Site {
    async fn start() -> Site {
        let cluster = calm_cluster(3).await;
        let mut operator = Operator::of(&cluster);
        operator.start_daemon(json!({})).await;
        operator.start_monitor(
            json!({"recovery": format!("http://{}", operator.variables["HOLDFAST_RECOVERY"])}),
        );

        let site = Site { operator, cluster };
        site.let_monitor_watch().await;
        site
    }

    async fn ask_monitor(&self, path: &str) -> Result<Value, String> {
        let url = format!("http://{}{path}", self.operator.variables["HOLDFAST_MONITOR"]);
        wait::get(&wait::http(), &url).await
    }

    async fn let_monitor_watch(&self) {
        let first = std::sync::OnceLock::new();
        let watched = wait::until("the monitor's rounds", LIMIT, || async {
            let answer = self.ask_monitor("/api/anomalies").await?;
            let round = answer["round"].as_u64().ok_or_else(|| answer.to_string())?;
            if round >= first.get_or_init(|| round) + ROUNDS { Ok(()) } else { Err(format!("round {round}")) }
        });
        watched.await.unwrap();
    }

    /// Stops every node, runs `command` with the name of each data directory in `$name`, and starts the nodes again.
    async fn with_nodes_stopped(&mut self, command: &str) {
        for node in NODES {
            self.cluster.stop_node(node).unwrap();
        }
        self.let_monitor_watch().await;

        for node in NODES {
            self.operator.attend_to(node);
            let line = format!(r#"cd "$DATA_DIR/.." && name=$(basename "$DATA_DIR") && {command}"#);
            self.operator.run(&line).await.exits(0);
        }
        self.cluster.start_all().await.unwrap();
    }

    /// The leader and its term.
    async fn reign(&self) -> (usize, u64) {
        let leader = self.cluster.leader(LIMIT).await.unwrap();
        (leader, self.cluster.status(leader).await.unwrap().term)
    }

    /// Begins a new term under a leader that is not `barred`.
    async fn change_leader(&self, barred: Option<usize>) {
        let (leader, _) = self.reign().await;
        let next = NODES.into_iter().find(|node| *node != leader && Some(*node) != barred).unwrap();
        let order = json!({"to": self.cluster.place(next).id});
        let client = self.cluster.client().unwrap();
        client.post::<_, Value>("/api/cluster/transfer", &order, Repeat::Never).await.unwrap();
    }

    /// Fails if a record says that a node has crashed, or that the cluster's data is in doubt. Returns the causes of all
    /// records. A busy machine may add some, such as a slow disk.
    async fn assert_no_failure_is_recorded(&self) -> Vec<Value> {
        self.let_monitor_watch().await;
        let answer = self.ask_monitor("/api/history/incidents").await.unwrap();
        let records = answer["incidents"].as_array().unwrap();

        let alarming = ["process_crash", "split_brain", "log_corruption", "state_divergence"];
        for record in records {
            let is_alarming = alarming.iter().any(|kind| record["kind"] == *kind);
            assert!(!is_alarming || record["cause"] == "stopped", "{record:#}");
        }
        records.iter().map(|record| record["cause"].clone()).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_and_the_restore_are_recorded_as_stops() {
    let mut site = Site::start().await;
    site.with_nodes_stopped("tar -czf $name.tar.gz $name").await;
    let causes = site.assert_no_failure_is_recorded().await;
    assert!(causes.contains(&json!("stopped")), "{causes:?}");

    // The monitor sees a term that the restored cluster then repeats under another leader.
    site.change_leader(None).await;
    site.let_monitor_watch().await;
    let (first_leader, term) = site.reign().await;

    site.with_nodes_stopped("rm -rf $name && tar -xzf $name.tar.gz").await;
    while site.reign().await.1 < term {
        site.change_leader(Some(first_leader)).await;
    }
    site.assert_no_failure_is_recorded().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removal_of_a_node_is_completed_by_the_command_that_status_names() {
    let mut site = Site::start().await;
    site.cluster.stop_node(2).unwrap();
    for (node, other) in [(0, 1), (1, 0)] {
        let place = site.cluster.place(other);
        let peers = json!({"peers": [{"id": place.id, "host": "127.0.0.1", "port": place.port}]});
        site.cluster.reload(node, &peers).await.unwrap();
    }

    let status = site.operator.sees("holdfast status", &["holdfast members remove", "without a spare"]).await;
    let advice = status.text.lines().find_map(|line| Some(&line[line.find("holdfast members remove")?..]));
    let command = advice.unwrap().split('`').next().unwrap();
    site.operator.run(command).await.exits(0);
    assert_eq!(site.cluster.status(site.reign().await.0).await.unwrap().voters, ["node-1", "node-2"]);

    site.assert_no_failure_is_recorded().await;
}
