//! Node ids that the config accepts and that mean something in a header, a URL or a shell.

use serde_json::json;
use std::process::Command;
use testbed::binaries::Binaries;
use testbed::cluster::READY_LIMIT;
use testbed::{Cluster, judge, runtime, wait};

const IDS: [&str; 3] = ["-nöde🦀-1", "n+2&a#b%41?", "it's\"$x\";`y`\\"];

async fn cluster_of_odd_ids() -> Cluster {
    let mut cluster = Cluster::prepare(3, Binaries::find().unwrap(), "coordinator").unwrap();
    let peer =
        |index: usize| json!({"id": IDS[index], "host": "127.0.0.1", "port": cluster.place(index).port});
    let peers = [0, 1, 2].map(peer);
    for (index, id) in IDS.iter().enumerate() {
        cluster.configure(index, &json!({"node_id": id, "peers": peers})).unwrap();
    }
    cluster.start_all().await.unwrap();
    cluster
}

/// Runs `holdfast` against the cluster, and returns what it printed.
fn holdfast(cluster: &Cluster, arguments: &[&str]) -> String {
    let mut command = Command::new(Binaries::find().unwrap().path("holdfast").unwrap());
    command.args(arguments).env("HOLDFAST_COORDINATORS", cluster.addresses().join(","));
    let output = command.current_dir(cluster.folder()).output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn nodes_with_any_accepted_id_join_forward_and_are_named_in_commands() {
    runtime().block_on(async {
        let cluster = cluster_of_odd_ids().await;
        let client = cluster.client().unwrap();
        for (id, address) in IDS.iter().zip(cluster.addresses()) {
            judge::write(&client.at(&address), "through this node").await;
            wait::until("the node leads", READY_LIMIT, || async {
                let said = holdfast(&cluster, &["transfer", "--to", id]);
                let status = client.at(&address).get::<api::cluster::Status>("/api/status").await;
                let leader = status.map_err(|error| error.to_string())?.current_leader;
                if leader.as_deref() == Some(id) { Ok(()) } else { Err(said) }
            })
            .await
            .unwrap();
        }
        for id in IDS {
            let script = r#"printf '%s\n' {node} '{node}' "{node}" >named; false"#;
            let said =
                holdfast(&cluster, &["rolling-restart", &format!("--nodes={id}"), "--command", script]);
            let named = std::fs::read_to_string(cluster.folder().join("named")).expect(&said);
            assert_eq!(named.lines().collect::<Vec<_>>(), [id; 3], "{said}");
        }
    });
}
