//! Requests to one node of a test cluster.

use serde_json::{Value, json};
use std::time::Duration;
use testbed::{Cluster, judge, wait};

pub const LIMIT: Duration = Duration::from_secs(60);

pub async fn post(cluster: &Cluster, node: usize, path: &str, body: Value) -> (u16, Value) {
    let answer =
        wait::http().post(cluster.place(node).url(path)).timeout(LIMIT).json(&body).send().await.unwrap();
    (answer.status().as_u16(), answer.json().await.unwrap())
}

/// Waits until the answer to `path`, whatever its status, has `wanted` at `pointer`.
pub async fn shows(
    cluster: &Cluster,
    node: usize,
    path: &str,
    pointer: &str,
    wanted: impl Into<Value>,
) -> Value {
    let (http, url, wanted) = (wait::http(), cluster.place(node).url(path), wanted.into());
    wait::until(&format!("{pointer} of {url} to be {wanted}"), LIMIT, || async {
        let answer: Value =
            async { http.get(&url).send().await?.json().await }.await.map_err(|e| e.to_string())?;
        if answer.pointer(pointer) == Some(&wanted) { Ok(answer) } else { Err(answer.to_string()) }
    })
    .await
    .unwrap()
}

pub async fn reports(cluster: &Cluster, node: usize, pointer: &str, wanted: impl Into<Value>) -> Value {
    shows(cluster, node, "/api/report", pointer, wanted).await
}

pub async fn submit(cluster: &Cluster, id: &str) {
    let task = json!({"task_id": id, "type": "noop"});
    let _: Value = cluster
        .client()
        .unwrap()
        .with_deadline(LIMIT)
        .post("/api/tasks", &task, client::Repeat::Idempotent)
        .await
        .unwrap();
}

/// Waits until three voters reach each other and agree, and all have this task.
pub async fn all_have(cluster: &Cluster, id: &str) {
    for node in 0..3 {
        shows(cluster, node, &format!("/api/tasks/{id}"), "/task_id", id).await;
        for peer in 0..2 {
            reports(cluster, node, &format!("/status/peers/{peer}/reachable"), true).await;
        }
        reports(cluster, node, "/status/learners", json!([])).await;
    }
    judge::await_all_equal(cluster).await.unwrap();
}
