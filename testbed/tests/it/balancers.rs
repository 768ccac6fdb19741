//! `status` and `doctor` from a host that reaches the cluster only through a load balancer or a tunnel.

use crate::operator::{Operator, calm_cluster};
use axum::body::Bytes;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use testbed::ports::{self, Ports};
use tokio_util::task::AbortOnDropHandle;

/// Sends each request to the next of its backends.
struct Balancer {
    backends: Vec<String>,
    turn: AtomicUsize,
    /// Each member's address, and a closed one that replaces it in answers. So no caller can go round the balancer.
    disguises: Vec<(String, String)>,
}

impl Balancer {
    /// Returns the balancer's address, and the handle that keeps it running.
    async fn start(backends: &[String], disguises: &[(String, String)]) -> (String, AbortOnDropHandle<()>) {
        let balancer = Arc::new(Balancer {
            backends: backends.to_vec(),
            turn: AtomicUsize::new(0),
            disguises: disguises.to_vec(),
        });
        let handler = move |method: Method, uri: Uri, headers: HeaderMap, body: Bytes| {
            let balancer = Arc::clone(&balancer);
            async move {
                let answer = balancer.pass_on(method, uri, headers, body).await;
                answer.unwrap_or_else(|_| StatusCode::BAD_GATEWAY.into_response())
            }
        };

        let (port, running) = ports::serve(axum::Router::new().fallback(handler)).await.unwrap();
        (format!("127.0.0.1:{port}"), running)
    }

    async fn pass_on(
        &self,
        method: Method,
        uri: Uri,
        headers: HeaderMap,
        body: Bytes,
    ) -> reqwest::Result<Response> {
        let backend = &self.backends[self.turn.fetch_add(1, Ordering::Relaxed) % self.backends.len()];
        let request = testbed::wait::http().request(method, format!("http://{backend}{uri}"));
        let answer = request.headers(headers).body(body).send().await?;

        let status = answer.status();
        let mut headers = answer.headers().clone();
        headers.remove(header::CONTENT_LENGTH);
        headers.remove(header::TRANSFER_ENCODING);

        let mut text = answer.text().await?;
        for (real, closed) in &self.disguises {
            text = text.replace(real.as_str(), closed);
        }
        Ok((status, headers, text).into_response())
    }
}

#[tokio::test]
async fn every_node_is_seen_through_a_balancer_or_a_tunnel() {
    let mut cluster = calm_cluster(3).await;
    let operator = Operator::of(&cluster);
    let members = cluster.addresses();
    let closed_ports = Ports::take(members.len()).unwrap();
    let closed = closed_ports.as_slice().iter().map(|port| format!("127.0.0.1:{port}"));
    let disguises = Vec::from_iter(members.iter().cloned().zip(closed));

    // The tunnel leads to the leader, so that the follower's crash below causes no election.
    let leader = cluster.leader(crate::node_calls::LIMIT).await.unwrap();
    let (beside, _beside) = Balancer::start(&members, &[]).await;
    let (outside, _outside) = Balancer::start(&members, &disguises).await;
    let (tunnel, _tunnel) = Balancer::start(&members[leader..=leader], &disguises).await;

    for entry in [&beside, &outside, &tunnel] {
        let status = format!("holdfast status --coordinators {entry}");
        let said = operator.sees(&status, &["Serving\n", "node-1", "node-2", "node-3"]).await.exits(0);
        assert!(!said.text.contains("no response"), "{}", said.text);
        assert_eq!(said.text.contains("asked through"), *entry != beside, "{}", said.text);
    }
    let doctor = format!("holdfast doctor --no-archive --coordinators {outside}");
    operator.sees(&doctor, &["3 of 3 nodes respond", "Serving\n"]).await;

    let follower = (leader + 1) % members.len();
    cluster.kill9(follower);
    let crash = format!("{} has crashed", cluster.place(follower).id);
    let status = format!("holdfast status --coordinators {tunnel}");
    operator.sees(&status, &["Serving without a spare", &crash]).await;
}
