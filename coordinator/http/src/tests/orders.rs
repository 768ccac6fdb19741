use super::*;
use api::order::{Change, HEADER, Order, Ticket};

async fn order(live: &Live, path: &str) -> Order {
    let answer = live.get(Change::of("POST", path).unwrap().ticket_path()).await;
    let Ticket { issuer, term, clock_ms, .. } = serde_json::from_value(answer.body).unwrap();
    Order { issuer, term, sent_ms: clock_ms, expires_ms: u64::MAX, ..Order::default() }
}

async fn send(live: &Live, path: &str, order: Order) -> Answer {
    let request = axum::http::Request::post(path).header(HEADER, order.to_string());
    live.send(request.body(Body::empty()).unwrap()).await
}

#[test]
fn clients_ask_for_a_ticket_where_the_change_is_made() {
    for row in table().endpoints() {
        if let Some(change) = Change::of(row.method, row.path) {
            assert_eq!(change != Change::Process, row.leader_only, "{}", row.path);
            assert_eq!(
                change == Change::Submission,
                coordinator_telemetry::SUBMISSION_ROUTES.contains(&row.path)
            );
        }
    }
}

#[tokio::test]
async fn every_change_refuses_an_order_that_is_late_or_from_another_leader() {
    let live = Live::leading().await;
    for row in table()
        .endpoints()
        .iter()
        .filter(|row| row.method == "POST" && Change::of("POST", row.path).is_some())
    {
        let path = row.path.replace(['{', '}'], "");
        let good = order(&live, &path).await;
        for bad in [Order { expires_ms: 0, ..good }, Order { term: 99, ..good }, Order { issuer: 0, ..good }]
        {
            let answer = send(&live, &path, bad).await;
            assert_eq!(code(&answer), "request_timeout", "{path}");
            assert!(answer.body["detail"].as_str().unwrap().contains("did nothing"));
        }
    }
    live.end().await;
}

#[tokio::test]
async fn late_copies_undo_nothing_even_with_a_full_table_of_keys() {
    let (live, path) = (Live::leading().await, "/api/tasks/t/cancel");
    live.post("/api/settings", json!({"request_keys": 1})).await;
    let keyed = axum::http::Request::post("/api/tasks").header(api::IDEMPOTENCY_KEY, "k");
    let task = Body::from(json!({"task_id": "t", "type": "noop"}).to_string());
    live.send(keyed.header(header::CONTENT_TYPE, "application/json").body(task).unwrap()).await;
    let order = order(&live, path).await;
    for state in ["cancelled", "pending"] {
        // The second order is refused at first, and must stay refused when it could succeed.
        for (key, status) in [(1, 200), (2, 409)] {
            assert_eq!(send(&live, path, Order { key: Some(key), ..order }).await.status, status);
        }
        assert_eq!(live.state("t").await, state);
        live.act("/api/tasks/t/retry").await;
    }
    live.end().await;
}

#[tokio::test]
async fn an_order_that_expires_inside_the_leader_stays_out_of_the_log() {
    let live = Live::leading().await;
    let order = Order { key: Some(1), ..order(&live, "/api/settings").await };
    let proposal = live.app.propose(Command::Maintenance { enabled: true, by: None });
    let refusal =
        coordinator_node::node::orders::carry_out(order, Instant::now(), proposal).await.unwrap_err();
    assert!(refusal.to_string().contains("expired while it waited"), "{refusal}");
    live.end().await;
}

#[tokio::test]
async fn members_are_named_behind_the_access_check_and_another_cluster_is_refused() {
    let live = Live::leading().await;
    let ask =
        |path, name| live.send(axum::http::Request::get(path).header(name, "?").body(Body::empty()).unwrap());
    assert!(
        ask("/api/tasks", api::MEMBERS).await.headers[api::MEMBERS]
            .to_str()
            .unwrap()
            .ends_with(" 127.0.0.1:8080")
    );
    for open in ["/api/health", "/nowhere"] {
        assert!(!ask(open, api::MEMBERS).await.headers.contains_key(api::MEMBERS));
    }
    assert_eq!(code(&ask("/api/tasks", api::CLUSTER).await), "unavailable");
    live.end().await;
}
