//! One request to one candidate, and the ways in which it can fail. A *candidate* is an address at which a node may
//! answer.

use crate::candidates::Candidate;
use crate::{Client, body, error_chain};
use api::Problem;
use api::order::Order;
use reqwest::{Method, Response, StatusCode};
use serde::de::DeserializeOwned;
use std::time::{Duration, Instant};

/// How long a member may take to confirm its cluster.
const CONFIRMATION_LIMIT: Duration = Duration::from_secs(2);

/// An HTTP request that is not yet tied to an address.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub method: &'a Method,
    /// The path with its query.
    pub path: &'a str,
    /// The body, as JSON.
    pub body: Option<&'a [u8]>,
    /// The key that the caller of [`Client::post_keyed`] has chosen.
    pub idempotency_key: Option<&'a str>,
    /// For a change, the expiry time and the key that make it take effect once and never late.
    pub order: Option<Order>,
}

impl<'a> Request<'a> {
    pub fn new(method: &'a Method, path: &'a str) -> Self {
        Request { method, path, body: None, idempotency_key: None, order: None }
    }

    /// True if every member gives the same answer to this request. False if the request is about the node that receives
    /// it, such as `/api/status`.
    pub fn suits_any_member(&self) -> bool {
        const NODE_SPECIFIC: [&str; 8] =
            ["admin", "backup", "config", "debug", "health", "logs", "report", "status"];
        // The resource is the segment after `/api/`.
        let resource = self.path.split(['/', '?']).nth(2);
        resource.is_some_and(|it| !NODE_SPECIFIC.contains(&it)) && !self.path.contains("consistency=local")
    }
}

/// Why one request has failed.
pub(crate) enum Failed {
    /// No connection to the cluster was made, so nothing was sent.
    Unconnected(String),
    /// The request may have arrived, but no complete answer did. `out_of_time` is true if the time limit ended the wait.
    Broken { why: String, out_of_time: bool },
    /// A node refused the request. `lacks_quorum` is true if that node has had no contact with a majority of the voters
    /// for several seconds.
    Problem { problem: Problem, lacks_quorum: bool },
    /// Something other than a node answered, such as a proxy.
    Foreign { status: StatusCode, why: String },
    /// The answer is too large, or is JSON of another shape.
    Unexpected(String),
}

impl Client {
    /// Sends one request and reads its answer within `limit`. If the answer's headers name the members or the
    /// leader, updates the client's candidates.
    pub(crate) async fn exchange<T: DeserializeOwned>(
        &self,
        to: &Candidate,
        request: Request<'_>,
        limit: Duration,
    ) -> Result<T, Failed> {
        let began = Instant::now();
        if let Some(cluster_id) = &to.member_of {
            Box::pin(self.confirm_member(&to.address, cluster_id, limit))
                .await
                .map_err(Failed::Unconnected)?;
        }

        let limit = limit.saturating_sub(began.elapsed());
        let path = request.path;
        let url = format!("{}://{}{path}", crate::http::scheme(self.secure), to.address);
        let response = self.build_request(to, &url, request).timeout(limit).send().await.map_err(|e| {
            let out_of_time = e.is_timeout();
            let no_connection = e.is_connect();
            // The URL is left out, because the final message already starts with the address.
            let why = error_chain(&e.without_url()) + &self.access.proxy_note(&url);
            if no_connection { Failed::Unconnected(why) } else { Failed::Broken { why, out_of_time } }
        })?;

        let status = response.status();
        let lacks_quorum = header(&response, api::NO_QUORUM).is_some();
        let has_relay_failed = header(&response, api::relay::FAILURE).is_some();
        self.update_candidates(&response);

        let read = body::read(response, max_answer_bytes(path));
        let bytes = read.await.map_err(|error| match error {
            body::BodyError::Broken(e) => {
                Failed::Broken { why: error_chain(&e), out_of_time: e.is_timeout() }
            }
            other => Failed::Unexpected(other.to_string()),
        })?;

        if status.is_success() {
            return serde_json::from_slice(&bytes)
                .map_err(|error| unparsable_success(status, &bytes, &error));
        }

        if let Ok(problem) = serde_json::from_slice::<Problem>(&bytes) {
            if has_relay_failed {
                return Err(Failed::Unconnected(problem.detail));
            }
            return Err(Failed::Problem { problem, lacks_quorum });
        }
        let why = format!(
            "status {status}, not from a coordinator (check the port, and any proxy in front of it): {}{}",
            api::name::one_line(&self.access.secrets().hide(&String::from_utf8_lossy(&bytes)), 200),
            self.access.proxy_note(&url)
        );
        Err(Failed::Foreign { status, why })
    }

    /// Takes over the members and the leader's address from the headers of a response that has them.
    fn update_candidates(&self, response: &Response) {
        let candidates = &self.shared.candidates;
        if let Some(members) = header(response, api::MEMBERS) {
            candidates.replace_members(members);
        }
        if response.status().is_success()
            && let Some(leader) = header(response, api::SERVED_BY)
        {
            candidates.follow_leader(Candidate::at(leader));
        }
    }

    /// Asks whether an address from the cluster's list of members really leads to that cluster.
    ///
    /// The cluster lists the addresses as its nodes see them. On the client's host, the same address may lead to any
    /// program, for example if the client reaches the cluster through an SSH tunnel. So the question carries no token.
    async fn confirm_member(&self, address: &str, cluster_id: &str, limit: Duration) -> Result<(), String> {
        let url = format!("{}://{address}/api/health/live", crate::http::scheme(self.secure));
        let question = self
            .http
            .get(url)
            .header(api::CLUSTER, cluster_id.as_bytes())
            .timeout(limit.min(CONFIRMATION_LIMIT));
        let answer = question.send().await.map_err(|error| error_chain(&error.without_url()))?;
        let confirms = answer.headers().get(api::CLUSTER).is_some_and(|value| value == "member");
        // Reading the body lets the real request reuse this connection.
        body::excerpt(answer).await;
        if confirms { Ok(()) } else { Err("it did not confirm that it is a member of this cluster".into()) }
    }

    /// Builds the HTTP request for a candidate, with its credentials, body and headers.
    fn build_request(&self, to: &Candidate, url: &str, request: Request<'_>) -> reqwest::RequestBuilder {
        let http = to.record.as_ref().map_or(&self.http, |(_, http)| http);
        let mut builder = self.access.authorize(http.request(request.method.clone(), url));
        if let Some(body) = request.body {
            builder = builder.header("content-type", "application/json").body(body.to_vec());
        }

        let order = request.order.map(|order| order.to_string());
        for (name, value) in [
            (api::order::HEADER, order.as_deref()),
            (api::IDEMPOTENCY_KEY, request.idempotency_key),
            // The value `?` asks the node to list the members in its answer.
            (api::MEMBERS, self.shared.candidates.wants_members().then_some("?")),
            (api::CLUSTER, to.member_of.as_deref()),
            (api::relay::FOR_NODE, self.for_node.as_deref()),
            ("traceparent", self.traceparent.as_deref()),
            ("tracestate", self.traceparent.as_ref().and(self.tracestate.as_deref())),
        ] {
            if let Some(value) = value {
                builder = builder.header(name, value.as_bytes());
            }
        }
        builder
    }
}

/// Returns the value of a response header, if it is present and is text.
fn header<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

/// Returns the size limit for the answer to a request for `path`.
fn max_answer_bytes(path: &str) -> usize {
    // A program holds the answers of all nodes in memory together, so each of those answers gets the smaller limit.
    let is_asked_of_all_nodes =
        matches!(path, "/api/status" | "/api/report") || path.starts_with("/api/health");
    if is_asked_of_all_nodes { body::MAX_BYTES } else { body::MAX_PAGE_BYTES }
}

/// Classifies an answer whose status means success, but whose body could not be parsed as the expected type.
fn unparsable_success(status: StatusCode, bytes: &[u8], error: &serde_json::Error) -> Failed {
    let is_web_page = bytes.trim_ascii_start().starts_with(b"<");
    if is_web_page {
        let why = "it is a web page; check the port, and whether a proxy asks for a login".into();
        return Failed::Foreign { status, why };
    }

    let is_json_of_another_shape = error.is_data();
    if is_json_of_another_shape {
        return Failed::Unexpected(api::name::abridged(error.to_string(), 600));
    }

    // The body is not JSON at all, so no node has written it.
    Failed::Foreign { status, why: error.to_string() }
}
