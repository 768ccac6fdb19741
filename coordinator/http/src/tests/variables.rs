//! Who gets the values of a run's variables, and for how long.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn only_a_lease_gets_the_values_and_only_until_their_run_ends() {
    let live = Live::leading().await;
    let env = json!({api::variables::VARIABLE: json!({"run_id": "r", "names": ["KEY"]}).to_string()});
    live.register("w1", 1).await;
    live.post("/api/tasks", json!({"type": "command", "config": {"command": ["true"], "env": env}})).await;
    let token = tokens(&live.lease("w1", 1, 10_000, &[]).await)[0];
    let fetch = async |worker: &str| {
        live.app.run_variables.sweep();
        live.post(&format!("/api/workers/{worker}/variables"), json!({"token": token})).await
    };
    let offer = json!({"values": {"KEY": "value"}});
    let nothing = json!({"values": {}});
    assert_eq!(fetch("w1").await.body, nothing);

    live.post("/api/runs/r/variables", offer.clone()).await;
    assert_eq!(fetch("w1").await.body, offer);
    assert_eq!(code(&fetch("w2").await), "stale_token");

    live.post("/api/runs", json!({"run_id": "r", "name": "r", "grace_seconds": 60})).await;
    assert_eq!(fetch("w1").await.body, offer);
    live.act("/api/runs/r/end").await;
    assert_eq!(fetch("w1").await.body, nothing);

    let too_large = json!({"values": {"KEY": "x".repeat(api::variables::MAX_BYTES)}});
    assert_eq!(code(&live.post("/api/runs/r/variables", too_large).await), "validation");
    live.end().await;
}

/// The leader would remember the values in an order's answer, and an earlier release would not answer with 404.
#[test]
fn values_do_not_travel_as_orders() {
    for path in ["/api/runs/r/variables", "/api/workers/w1/variables"] {
        assert_eq!(api::order::Change::of("POST", path), None);
    }
}
