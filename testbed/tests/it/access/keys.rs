//! Keys rotate without an outage, a revoked token stays refused, and `rolling-restart` strands no node.

use super::{LIMIT, submit};
use crate::operator::{Operator, calm_nodes};
use client::{Client, http::Access};
use serde_json::{Value, json};
use std::cell::Cell;
use testbed::{Cluster, wait};

/// Three nodes with keyrings of their own, or with the secret files `jwt-a` and `cluster-a`, and an admin's shell.
async fn site(has_keyrings: bool) -> (Cluster, Operator) {
    let mut cluster = calm_nodes(3, "coordinator");
    let mut operator = Operator::of(&cluster);
    for kind in ["jwt", "cluster"] {
        operator.write(&format!("{kind}-a"), secret(kind, 'a'));
    }
    let files = json!({"enable_auth": true, "jwt_secret_file": operator.folder.join("jwt-a"),
        "cluster_secret_file": operator.folder.join("cluster-a")});
    for node in 0..3 {
        cluster.configure(node, &files).unwrap();
        write_keyrings(&operator, node, "a");
        if has_keyrings {
            use_keyrings(&cluster, node);
        }
    }
    let issue = "umask 077; for role in admin operator viewer; do holdfast token --role $role --config node.json >$role; done";
    operator.run(issue).await.exits(0);
    operator.variables.insert("HOLDFAST_TOKEN_FILE", "admin".into());
    cluster.start_all().await.unwrap();
    (cluster, operator)
}

fn secret(kind: &str, letter: char) -> String {
    format!("{kind}-{letter}-0123456789abcdef0123456789abcdef\n")
}

fn write_keyrings(operator: &Operator, node: usize, letters: &str) {
    for kind in ["jwt", "cluster"] {
        operator
            .write(&format!("{kind}-{node}"), String::from_iter(letters.chars().map(|it| secret(kind, it))));
    }
}

fn use_keyrings(cluster: &Cluster, node: usize) {
    let [jwt, peers] = ["jwt", "cluster"].map(|kind| cluster.folder().join(format!("{kind}-{node}")));
    cluster.configure(node, &json!({"jwt_keyring_file": jwt, "cluster_keyring_file": peers})).unwrap();
}

fn token(cluster: &Cluster, file: &str) -> String {
    std::fs::read_to_string(cluster.folder().join(file)).unwrap().trim().to_owned()
}

fn client(cluster: &Cluster, token_file: &str) -> Client {
    let access = Access::load(None, Some(token(cluster, token_file)), None).unwrap();
    Client::with_access(cluster.addresses(), access).unwrap().with_deadline(LIMIT)
}

/// Waits until the answer to a GET with this token `fits`, and returns it.
async fn answer(port: u16, path: &str, token: &str, fits: impl Fn(&str) -> bool) -> String {
    let seen = wait::until(path, LIMIT, || async {
        let request = wait::http().get(format!("http://127.0.0.1:{port}{path}")).bearer_auth(token);
        let text = async { request.send().await?.text().await }.await.map_err(|e| e.to_string())?;
        if fits(&text) { Ok(text) } else { Err(text) }
    });
    seen.await.unwrap()
}

/// Changes the keyrings one node at a time, while a client writes through every node.
async fn change_under_writes(cluster: &Cluster, operator: &Operator, letters: &str) {
    let (admin, client, is_done) = (token(cluster, "admin"), client(cluster, "admin"), Cell::new(false));
    let change = async {
        for node in 0..3 {
            let port = cluster.place(node).port;
            write_keyrings(operator, node, letters);
            let is_in_force = |text: &str| {
                let keys: Value = serde_json::from_str(text).unwrap();
                ["token", "cluster"].iter().all(|kind| {
                    keys[kind] == keys["next_start"]["keys"][kind]
                        && keys[kind].as_array().unwrap().len() == letters.len()
                })
            };
            answer(port, "/api/auth/keys", &admin, is_in_force).await;
        }
        is_done.set(true);
    };
    let write = async {
        for count in (0..usize::MAX).take_while(|_| !is_done.get()) {
            submit(&client.at(&cluster.place(count % 3).address()), &format!("{letters}-{count}")).await;
        }
    };
    tokio::join!(change, write);
}

async fn restart(cluster: &mut Cluster, node: usize) {
    cluster.stop_node(node).unwrap();
    cluster.start_node(node).unwrap();
    cluster.wait_all_ready(LIMIT).await.unwrap();
}

#[tokio::test]
async fn both_keyrings_rotate_under_writes_and_the_old_secrets_are_refused() {
    let (mut cluster, operator) = site(true).await;
    change_under_writes(&cluster, &operator, "ab").await;
    change_under_writes(&cluster, &operator, "ba").await;
    operator.run("holdfast token --role admin --jwt-keyring-file jwt-0 >admin").await.exits(0);
    change_under_writes(&cluster, &operator, "b").await;
    let (old, admin) = (token(&cluster, "viewer"), token(&cluster, "admin"));
    for port in (0..3).map(|node| cluster.place(node).port) {
        assert!(answer(port, "/api/status", &old, |_| true).await.contains("not signed with"));
        let report = answer(port, "/api/report", &admin, |_| true).await;
        assert!(!report.contains("file_unusable") && !report.contains("files_changed"), "{report}");
    }
    restart(&mut cluster, 0).await;

    operator.write("jwt-0", "# nothing\n");
    operator.write("cluster-0", secret("cluster", 'a'));
    let port = cluster.place(0).port;
    for words in ["still using the previous secrets", "first cluster secret is refused by node-"] {
        answer(port, "/api/report", &admin, |text| text.contains(words)).await;
    }
    write_keyrings(&operator, 0, "b");
    answer(port, "/api/report", &admin, |text| !text.contains("file_unusable")).await;
}

#[tokio::test]
async fn a_rolling_restart_strands_no_node_and_lets_a_site_move_to_keyrings() {
    let (mut cluster, operator) = site(false).await;
    let roll = |node: usize| format!("holdfast rolling-restart --nodes node-{} --command 'exit 7'", node + 1);
    for (kind, content, cause) in [
        ("cluster", secret("cluster", 'b'), "next cluster secret does not match"),
        ("jwt", secret("jwt", 'b'), "next token secret does not match"),
        ("jwt", String::new(), "has 0 bytes"),
    ] {
        operator.write(&format!("{kind}-a"), content);
        operator.run(&roll(0)).await.exits(1).says(&["node-1 was not restarted", cause]);
        operator.write(&format!("{kind}-a"), secret(kind, 'a'));
    }
    for node in 0..3 {
        write_keyrings(&operator, node, "ab");
        use_keyrings(&cluster, node);
        operator.run(&roll(node)).await.says(&["--command ended with exit status: 7"]);
        restart(&mut cluster, node).await;
    }
}

#[tokio::test]
async fn a_revoked_token_is_refused_everywhere_after_a_restart_and_after_a_restore() {
    let (mut cluster, operator) = site(true).await;
    let leaked = token(&cluster, "operator");
    let is_refused = |text: &str| text.contains("has been revoked");
    let events = crate::patient_http().get(format!("http://{}/api/events", cluster.place(0).address()));
    let stream = events.bearer_auth(&leaked).send().await.unwrap().error_for_status().unwrap();
    operator.run("holdfast token revoke viewer --token-file operator").await.exits(1).says(&["may not"]);
    for wrong in ["$(cat viewer)", "--id $(cat viewer)", "jwt-a", "</dev/null"] {
        let said = operator.run(&format!("holdfast token revoke {wrong}")).await;
        assert!(said.code != 0 && !said.text.contains("eyJ") && !said.text.contains("abcdef"), "{said:?}");
    }
    operator.sees("holdfast token revoke operator", &["of operator is revoked"]).await;
    operator.run("holdfast token revoke <operator").await.exits(0);
    operator.run("holdfast token revoked | grep -c operator").await.says(&["1\n"]);
    stream.text().await.expect("the stream ends");
    for place in (0..3).map(|node| cluster.place(node)) {
        answer(place.port, "/api/auth/whoami", &leaked, is_refused).await;
        answer(place.prometheus_port, "/metrics", &leaked, is_refused).await;
        let request =
            wait::http().post(format!("http://{}/api/tasks", place.address())).json(&json!({"type": "noop"}));
        assert_eq!(request.bearer_auth(&leaked).send().await.unwrap().status(), 401);
    }
    operator.run("coordinator backup --out backup.tar").await.exits(0);

    let later = operator.run("holdfast token --role viewer --config node.json --json").await.text;
    let later: Value = serde_json::from_str(&later).unwrap();
    let (id, later) = (later["id"].as_str().unwrap(), later["token"].as_str().unwrap());
    operator.run(&format!("holdfast token revoke --id {id}")).await.exits(0);
    operator.sees("cat $DATA_DIR/revoked_tokens.json", &[id]).await;
    (0..3).for_each(|node| cluster.kill9(node));
    // Alone and without its log, the node has only its copy to go by.
    operator.run("rm -r $DATA_DIR/raft").await.exits(0);
    cluster.start_node(0).unwrap();
    let port = cluster.place(0).port;
    assert!(is_refused(&answer(port, "/api/auth/whoami", later, |_| true).await));
    answer(port, "/api/auth/keys", &token(&cluster, "admin"), |text| text.contains("authorities")).await;
    cluster.kill9(0);

    let configs = [0, 1, 2].map(|node| cluster.place(node).config.display().to_string()).join(" ");
    let restore = format!("coordinator restore --backup backup.tar --quarantine-existing --config {configs}");
    operator.run(&restore).await.exits(0).says(&["revocations made after this backup are lost"]);
    cluster.start_all().await.unwrap();
    for port in (0..3).map(|node| cluster.place(node).port) {
        assert!(is_refused(&answer(port, "/api/auth/whoami", &leaked, |_| true).await));
        assert!(answer(port, "/api/auth/whoami", later, |_| true).await.contains("viewer"));
    }
}
