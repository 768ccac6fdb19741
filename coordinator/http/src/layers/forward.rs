//! Forwards writes and worker calls to the leader, over one hop at most.
//!
//! A forwarded request carries [`api::FORWARDED_BY`]. A node that gets such a request without
//! leading answers 503 instead of passing it on, so that two nodes with different opinions of who
//! leads never pass it back and forth.
//!
//! A request that may have taken effect is never sent twice:
//!
//! - If no leader is known, the leader's port is closed, or that node says that it does not lead, nothing was done.
//!   The request waits briefly for the next leader, so that a transfer of leadership fails no write. Then it gets 503.
//! - If the connection breaks after the request was sent, the leader may have applied the request. The client gets 504.
//! - A frozen leader breaks no connection. This node stops waiting for it, with 504, once another node leads and the
//!   old leader has been silent for an election timeout. If the old leader was removed from the members, that timeout
//!   counts from when this node saw the new leader.

use super::{directions, is_submission, orders, request_id};
use crate::App;
use crate::extract::take_body;
use crate::problem::{ApiError, ApiResult, proposal_error};
use api::cluster::{PeerStatus, Role};
use api::service::Reason;
use api::{ErrorCode, FORWARDED_BY, IDEMPOTENCY_REPLAYED, Problem, SERVED_BY};
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use coordinator_node::NodeError;
use coordinator_services::probe;
use listener::connections::RemoteAddress;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// How long the leader may take to answer. A worker's long poll for a lease waits on purpose, so the limit exceeds that.
const ANSWER_LIMIT: Duration = Duration::from_millis(api::worker::MAX_LEASE_WAIT_MS + 15_000);

/// How long a request waits for a leader while there is none, or while leadership is transferred.
const LEADER_WAIT: Duration = Duration::from_millis(1_500);

/// The pause between two attempts to reach a leader; a change of leader cuts it short.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// How long a forwarded request waits before this node checks whether another node leads.
const FIRST_CHECK_DELAY: Duration = Duration::from_millis(50);

/// How long connecting to the leader may take.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);

/// Headers of the request that the leader is to see.
static REQUEST_HEADERS: [HeaderName; 6] = [
    header::AUTHORIZATION,
    header::CONTENT_TYPE,
    header::ACCEPT,
    header::USER_AGENT,
    HeaderName::from_static("idempotency-key"),
    HeaderName::from_static(api::order::HEADER),
];

/// The header in which a follower passes on the address of its client.
const FORWARDED_FOR: &str = "x-holdfast-forwarded-for";

/// Headers that link a request to a distributed trace.
const TRACE_HEADERS: [&str; 2] = [otlp::context::TRACEPARENT, otlp::context::TRACESTATE];

/// Headers of the leader's answer that the client is to see.
static ANSWER_HEADERS: [HeaderName; 6] = [
    header::CACHE_CONTROL,
    header::CONTENT_TYPE,
    header::CONTENT_LENGTH,
    header::RETRY_AFTER,
    HeaderName::from_static(SERVED_BY),
    HeaderName::from_static(IDEMPOTENCY_REPLAYED),
];

/// What is to be done with a request that only the leader can answer.
#[derive(Debug, PartialEq, Eq)]
pub enum ForwardDecision {
    Serve,
    /// Send the request to the leader at this address.
    Forward(String),
    Refuse(ApiError),
}

/// The kind of a [`ForwardDecision`], which says where an answer came from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Handling {
    /// This node leads, as far as it knows.
    ServedHere,
    /// The answer is the leader's, or an error on the way to the leader.
    Forwarded,
    /// This node could neither serve the request nor forward it.
    RefusedHere,
}

impl ForwardDecision {
    fn handling(&self) -> Handling {
        match self {
            ForwardDecision::Serve => Handling::ServedHere,
            ForwardDecision::Forward(_) => Handling::Forwarded,
            ForwardDecision::Refuse(_) => Handling::RefusedHere,
        }
    }
}

/// Decides who answers. `leader` is the leader's address if it is known. `forwarded` says whether another node has
/// forwarded the request to this one.
pub fn decide(
    role: Role,
    role_detail: Option<&str>,
    leader: Option<String>,
    forwarded: bool,
) -> ForwardDecision {
    let refuse = |code, detail: String| ForwardDecision::Refuse(ApiError::new(code, detail));
    match (role, leader) {
        (Role::Leader, _) => ForwardDecision::Serve,
        (_, Some(leader)) if forwarded => ForwardDecision::Refuse(
            ApiError::new(
                ErrorCode::NoLeader,
                "the request was forwarded to this node, but it is not the leader; nothing was done",
            )
            .with_leader(Some(leader)),
        ),
        (_, Some(leader)) => ForwardDecision::Forward(leader),
        (Role::Follower | Role::Candidate | Role::Learner, None) => ForwardDecision::Refuse(no_leader()),
        (role, None) => refuse(
            ErrorCode::Unavailable,
            format!(
                "this node is {role}: {}; ask another node",
                role_detail.unwrap_or("it is not participating")
            ),
        ),
    }
}

/// Sets the limits of the HTTP client that forwards requests. The client reuses connections and never retries.
pub fn configure_client(builder: reqwest::ClientBuilder) -> reqwest::ClientBuilder {
    builder
        // The lookup times out first, so that a name server that hangs is not mistaken for a firewall.
        .dns_resolver(client::names::resolver(CONNECT_LIMIT * 19 / 20))
        .connect_timeout(CONNECT_LIMIT)
        .pool_idle_timeout(Duration::from_secs(30))
        .pool_max_idle_per_host(256)
        .tcp_nodelay(true)
        .retry(reqwest::retry::never())
}

/// Serves the request here if this node leads, and otherwise forwards it to the leader.
///
/// Every write on the leader passes here, so the code that forwards is boxed to keep this future small.
pub async fn to_leader(app: &App, mut request: Request, next: Next) -> ApiResult<Response> {
    let body = take_body(&mut request).await?;

    // A node is fenced if it has created a second cluster by mistake. It refuses the request, because any other answer
    // would be about the wrong cluster, and would keep the client from trying another node.
    if let Some(fence) = app.node.fenced() {
        if is_submission(request.method(), request.uri()) {
            app.submissions.failed(fence.reason, &fence.detail);
        }
        return Err(proposal_error(&NodeError::Refusing(fence), None));
    }

    *request.body_mut() = Body::from(body.clone());
    let mut buffered = BufferedRequest::new(&request, body);
    if !app.node.leads() {
        buffered.keep_trace(request.headers());
        return Box::pin(offer_to_leader(app, buffered, Some((request, next)), None)).await;
    }

    let answer = serve_here(app, request, next).await;
    if answer.status() == StatusCode::SERVICE_UNAVAILABLE {
        note_refused_submission(app, &buffered);
    }
    // This node may have lost leadership meanwhile. The request then goes to the next leader, unless it has made its hop.
    if buffered.was_forwarded || !says_no_leader(&answer) {
        return Ok(answer);
    }
    Box::pin(offer_to_leader(app, buffered, None, Some(answer))).await
}

/// Finishes a request that this node has served as the leader. Returns `answer`, unless it says that this node had lost
/// leadership. In that case, offers the request to the next leader, if the request has not been forwarded before.
pub(crate) async fn after_answer(
    app: &App,
    request: &mut Request,
    body: &Bytes,
    answer: Response,
) -> ApiResult<Response> {
    let answer = with_served_by(app, answer);
    if answer.status() == StatusCode::SERVICE_UNAVAILABLE {
        note_refused_submission(app, &BufferedRequest::new(request, body.clone()));
    }
    if !says_no_leader(&answer) || request.headers().contains_key(FORWARDED_BY) {
        return Ok(answer);
    }
    let buffered = BufferedRequest::new(request, body.clone());
    Box::pin(offer_to_leader(app, buffered, None, Some(answer))).await
}

/// Records who sent a submission that the leader refused, so that a flood can be traced to its source.
fn note_refused_submission(app: &App, request: &BufferedRequest) {
    if is_submission(&request.method, &request.uri) {
        app.admission.note_refusal(|| describe_submitter(app, request), request.body.len());
    }
}

/// Names the sender of a request, as in "alice on 10.0.0.7, using curl/8.5". Unknown parts are left out.
fn describe_submitter(app: &App, request: &BufferedRequest) -> String {
    let mut headers = HeaderMap::new();
    for (name, value) in REQUEST_HEADERS.iter().zip(&request.headers) {
        if let Some(value) = value {
            headers.insert(name.clone(), value.clone());
        }
    }

    let caller = if app.access.tokens().is_some() {
        super::access::caller_from_token(&app.access, &headers).ok()
    } else {
        None
    };
    let mut name = caller.map_or("a client".into(), |caller| caller.subject);
    name.extend(request.client.map(|address| format!(" on {address}")));
    let program = headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok());
    name.extend(program.map(|program| format!(", using {program}")));
    api::name::one_line(&name, 200)
}

async fn serve_here(app: &App, request: Request, next: Next) -> Response {
    with_served_by(
        app,
        orders::as_leader(app, request, next).await.unwrap_or_else(IntoResponse::into_response),
    )
}

/// Adds the header that names this node as the one that served the request.
fn with_served_by(app: &App, mut response: Response) -> Response {
    response.headers_mut().insert(const { HeaderName::from_static(SERVED_BY) }, app.own_address.clone());
    response
}

/// Offers the request to the leader until a leader answers or [`LEADER_WAIT`] has passed.
///
/// This node may itself be the leader, but it can run the request's handler only once. So the caller passes one of two:
///
/// - `unserved`, the request with its handler, if this node has not served the request yet.
/// - `last_refusal`, if this node has served the request, and answered that it had lost leadership.
async fn offer_to_leader(
    app: &App,
    buffered: BufferedRequest,
    mut unserved: Option<(Request, Next)>,
    mut last_refusal: Option<Response>,
) -> ApiResult<Response> {
    let deadline = Instant::now() + LEADER_WAIT;
    let mut views = app.node.watch();
    loop {
        views.mark_unchanged();
        let view = app.node.view();
        let leader = app.leader_address_of(&view);
        let decision = decide(view.role, view.role_detail.as_deref(), leader, buffered.was_forwarded);
        let handling = decision.handling();

        let answer = match (decision, last_refusal.take()) {
            (ForwardDecision::Serve, earlier_refusal) => match unserved.take() {
                Some((request, next)) => serve_here(app, request, next).await,
                // This node has refused the request because it does not lead, but its view does not show that yet.
                None => earlier_refusal.ok_or_else(no_leader)?,
            },
            (ForwardDecision::Forward(leader), _) => forward(app, &buffered, &leader).await,
            (ForwardDecision::Refuse(problem), _) => problem.into_response(),
        };

        let is_wait_over = Instant::now() >= deadline;
        let quorum_refusal = if handling == Handling::RefusedHere && says_no_leader(&answer) {
            refusal_for_lost_quorum(app, &buffered, is_wait_over)
        } else {
            None
        };

        // If no leader took the request, nothing was done, so it can wait for one. Any other answer is final. A forwarded
        // request never waits here, because the node that forwarded it does the waiting.
        let may_wait = !buffered.was_forwarded && !is_wait_over && quorum_refusal.is_none();
        let tries_again = may_wait && says_no_leader(&answer);
        if !tries_again {
            let answer = quorum_refusal.unwrap_or(answer);
            if !buffered.was_forwarded && is_submission(&buffered.method, &buffered.uri) {
                count_submission(app, &answer, handling);
            }
            return Ok(answer);
        }

        last_refusal = Some(answer);
        // Try again after a short pause, or as soon as this node's view changes.
        let _ = tokio::time::timeout(RETRY_PAUSE, views.changed()).await;
    }
}

/// The refusal that replaces "no leader" if this node has lost its quorum.
///
/// Most clients get it only when their wait for a leader is over. A client that asks for a ticket has other nodes to try,
/// so that client is told at once.
fn refusal_for_lost_quorum(app: &App, buffered: &BufferedRequest, is_wait_over: bool) -> Option<Response> {
    let asks_for_ticket = buffered.uri.path() == api::order::LEADER_TICKET_PATH;
    if is_wait_over || asks_for_ticket { directions::refusal_without_quorum(app) } else { None }
}

/// Counts a submission that succeeded, or that failed without an answer from a leader.
fn count_submission(app: &App, answer: &Response, handling: Handling) {
    let Some(ApiError(problem)) = answer.extensions().get::<ApiError>() else {
        if answer.status().is_success() {
            app.submissions.succeeded();
        }
        return;
    };

    let reason = match (problem.code, handling) {
        (ErrorCode::NoLeader, _) => Reason::NoLeader,
        // The request was sent to the leader, but no answer came back.
        (ErrorCode::UnknownOutcome, Handling::Forwarded) => Reason::Other,
        // This node knows no leader because it takes no part in the cluster (see `decide`).
        (_, Handling::RefusedHere) => Reason::NotMember,
        // A leader has refused the submission, and counts that itself.
        _ => return,
    };
    app.submissions.failed(reason, &problem.detail);
}

fn no_leader() -> ApiError {
    ApiError::new(ErrorCode::NoLeader, "no leader is known at the moment; nothing was done, send it again")
}

/// Whether the answer says that no leader took the request, so that nothing was done.
fn says_no_leader(answer: &Response) -> bool {
    answer.extensions().get::<ErrorCode>() == Some(&ErrorCode::NoLeader)
}

/// The parts of a request that are forwarded. They are kept until the response, since the leader may change.
///
/// Every write creates one, also on the leader, so the fields share the request's buffers and copy no text.
struct BufferedRequest {
    method: Method,
    uri: Uri,
    /// Whether another node has already forwarded the request to this one.
    was_forwarded: bool,
    /// The values of [`REQUEST_HEADERS`], in the same order.
    headers: [Option<HeaderValue>; REQUEST_HEADERS.len()],
    /// The trace headers, as the client sent them.
    trace: [Option<HeaderValue>; TRACE_HEADERS.len()],
    body: Bytes,
    /// Where the request came from. A client can forge this, so it is only ever shown.
    client: Option<IpAddr>,
}

/// The client's address. For a forwarded request, that is the address which the follower passed on.
pub(super) fn client_address(request: &Request) -> Option<IpAddr> {
    if request.headers().contains_key(FORWARDED_BY) {
        request.headers().get(FORWARDED_FOR)?.to_str().ok()?.parse().ok()
    } else {
        request.extensions().get::<RemoteAddress>().map(|RemoteAddress(address)| address.to_canonical())
    }
}

impl BufferedRequest {
    fn new(request: &Request, body: Bytes) -> BufferedRequest {
        BufferedRequest {
            method: request.method().clone(),
            uri: request.uri().clone(),
            headers: REQUEST_HEADERS.each_ref().map(|name| request.headers().get(name).cloned()),
            was_forwarded: request.headers().contains_key(FORWARDED_BY),
            trace: Default::default(),
            client: client_address(request),
            body,
        }
    }

    /// Keeps the trace headers, which only a forwarded request needs.
    fn keep_trace(&mut self, headers: &HeaderMap) {
        self.trace = TRACE_HEADERS.map(|name| headers.get(name).cloned());
    }

    fn path(&self) -> &str {
        self.uri.path_and_query().map_or("/", |path| path.as_str())
    }
}

/// Sends a request to the leader, and returns its response or the problem that a failure means.
async fn forward(app: &App, buffered: &BufferedRequest, leader: &str) -> Response {
    let Some(_descriptor) = app.connections.begin_forward() else {
        let why = "this node has too few open files left to forward the request: ask the leader, or raise LimitNOFILE";
        return ApiError::new(ErrorCode::Overloaded, why)
            .with_leader(Some(leader.to_owned()))
            .into_response();
    };

    tokio::select! {
        answer = send(app, buffered, leader) => answer.unwrap_or_else(IntoResponse::into_response),
        new_leader = until_superseded(app, leader) => silent_leader_error(leader, &new_leader).into_response(),
        () = watch_for_slow_answer(app, buffered) => {
            let why = format!("the leader at {leader} did not answer in time");
            ApiError::new(ErrorCode::UnknownOutcome, why).into_response()
        }
    }
}

/// Tells this node's probe service if the leader is slow to answer a probe or a submission.
///
/// Returning makes `forward` give up the request. That is right only for a probe, which has failed if it is slow. Any
/// other request may still succeed, so for those this function never returns.
async fn watch_for_slow_answer(app: &App, buffered: &BufferedRequest) {
    let is_probe = buffered.uri.path() == api::probe::PATH;
    if is_probe || is_submission(&buffered.method, &buffered.uri) {
        tokio::time::sleep(probe::WAIT_LIMIT + FIRST_CHECK_DELAY).await;
        app.probes.note_trouble();
    }
    if !is_probe {
        std::future::pending().await
    }
}

/// Ends once the leader at this address is silent and another node leads. Returns the new leader's address.
async fn until_superseded(app: &App, leader: &str) -> String {
    tokio::time::sleep(FIRST_CHECK_DELAY).await;
    let limit = Duration::from_millis(app.config.election_timeout_min);
    let mut views = app.node.watch();
    let mut new_leader_seen_at = None;
    loop {
        let view = views.borrow_and_update().clone();
        if let Some(new_leader) = app.leader_address_of(&view).filter(|current| current != leader) {
            let seen_at: &Instant = new_leader_seen_at.get_or_insert_with(Instant::now);
            if is_silent(leader, &app.node.peers(), seen_at.elapsed(), limit) {
                return new_leader;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        } else if views.changed().await.is_err() {
            // The view will never change again, so no other leader can appear.
            return std::future::pending().await;
        }
    }
}

/// Whether the node at `address` has been silent for `limit`.
///
/// This node has no link to a removed member, which may still be working on the request. Such a member counts as silent
/// once another node has led for `limit`, as `superseded_for` tells.
fn is_silent(address: &str, peers: &[PeerStatus], superseded_for: Duration, limit: Duration) -> bool {
    let last_contact_age = |peer: &PeerStatus| peer.last_contact_ms.map(Duration::from_millis);
    let mut peers_at_address = peers.iter().filter(|peer| peer.address == address).peekable();
    match peers_at_address.peek() {
        Some(_) => peers_at_address.all(|peer| last_contact_age(peer).is_none_or(|ago| ago >= limit)),
        None => superseded_for >= limit,
    }
}

/// Sends the request to the leader once, and turns the leader's answer into the response for the client.
async fn send(app: &App, buffered: &BufferedRequest, leader: &str) -> ApiResult<Response> {
    let url = format!("{}://{leader}{}", app.forwarding.scheme(), buffered.path());
    let mut outgoing = app.forwarding.get().request(buffered.method.clone(), url).timeout(ANSWER_LIMIT);
    for (name, value) in REQUEST_HEADERS.iter().zip(&buffered.headers) {
        if let Some(value) = value {
            outgoing = outgoing.header(name, value);
        }
    }

    // If this node traces the request, its span is the parent of the leader's. Otherwise the client's span is.
    let span = otlp::context::child("forward", otlp::SpanKind::Client);
    let [mut traceparent, tracestate] = buffered.trace.clone();
    if let Some(span) = &span {
        traceparent = HeaderValue::from_str(&span.context().traceparent()).ok();
    }
    for (name, value) in TRACE_HEADERS.into_iter().zip([traceparent, tracestate]) {
        if let Some(value) = value {
            outgoing = outgoing.header(name, value);
        }
    }

    let own_name =
        HeaderValue::from_bytes(app.node.node_id().as_bytes()).unwrap_or(HeaderValue::from_static("?"));
    if let Some(id) = request_id::current() {
        outgoing = outgoing.header(request_id::REQUEST_ID, id.as_ref());
    }
    if let Some(client) = buffered.client {
        outgoing = outgoing.header(FORWARDED_FOR, client.to_string());
    }

    let answer = outgoing
        .header(FORWARDED_BY, own_name.clone())
        .body(buffered.body.clone())
        .send()
        .await
        .map_err(|e| send_error(&e, leader))?;
    if answer.status() == StatusCode::SERVICE_UNAVAILABLE {
        return Ok(read_refusal(answer, leader).await);
    }

    let answer = axum::http::Response::from(answer);
    let (parts, body) = answer.into_parts();
    let mut response = Response::new(Body::new(body));
    *response.status_mut() = parts.status;
    for name in &ANSWER_HEADERS {
        if let Some(value) = parts.headers.get(name) {
            response.headers_mut().insert(name.clone(), value.clone());
        }
    }
    response.headers_mut().insert(HeaderName::from_static(FORWARDED_BY), own_name);
    Ok(response)
}

/// Reads the leader's refusal, whose code decides whether to wait for another leader.
async fn read_refusal(answer: reqwest::Response, leader: &str) -> Response {
    match client::body::json::<Problem>(answer).await {
        Ok(problem) => ApiError(problem).into_response(),
        Err(error) => {
            let why = format!(
                "can't read the response of the leader at {leader} ({error}): the request may have happened or not"
            );
            ApiError::new(ErrorCode::UnknownOutcome, why).with_leader(Some(leader.to_owned())).into_response()
        }
    }
}

/// What a failure on the way to the leader means.
fn send_error(error: &reqwest::Error, leader: &str) -> ApiError {
    let why = program::error_chain(error);
    let problem = if error.is_connect() || error.is_builder() {
        ApiError::new(
            ErrorCode::NoLeader,
            format!("the leader at {leader} can't be reached ({why}); nothing was done, send it again"),
        )
    } else {
        ApiError::new(
            ErrorCode::UnknownOutcome,
            format!(
                "the connection to the leader at {leader} failed after the request was sent ({why}): it may have happened or not"
            ),
        )
    };
    problem.with_leader(Some(leader.to_owned()))
}

/// The error for a request that `leader` has not answered, while the node at `new_leader` has taken over.
fn silent_leader_error(leader: &str, new_leader: &str) -> ApiError {
    ApiError::new(
        ErrorCode::UnknownOutcome,
        format!("the leader at {leader} has not responded since the request was sent, and the node at {new_leader} leads now: it may have happened or not"),
    )
    .with_leader(Some(new_leader.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::post;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    fn client() -> reqwest::Result<reqwest::Client> {
        coordinator_config::access::outbound::NodeClient::new(None, configure_client)
            .map(|client| client.get())
    }

    fn code(verdict: ForwardDecision) -> ErrorCode {
        match verdict {
            ForwardDecision::Refuse(problem) => problem.0.code,
            other => panic!("not refused: {other:?}"),
        }
    }

    #[test]
    fn only_the_leader_serves() {
        let leader = || Some("n1:8080".to_owned());
        assert_eq!(decide(Role::Leader, None, leader(), false), ForwardDecision::Serve);
        assert_eq!(decide(Role::Leader, None, None, true), ForwardDecision::Serve);
        assert_eq!(decide(Role::Follower, None, leader(), false), ForwardDecision::Forward("n1:8080".into()));
        assert_eq!(decide(Role::Learner, None, leader(), false), ForwardDecision::Forward("n1:8080".into()));
        assert_eq!(
            decide(Role::Suspect, Some("log cut"), leader(), false),
            ForwardDecision::Forward("n1:8080".into())
        );
    }

    #[test]
    fn a_request_goes_one_hop() {
        assert_eq!(code(decide(Role::Follower, None, Some("n1:8080".into()), true)), ErrorCode::NoLeader);
    }

    #[test]
    fn without_a_leader_it_says_so() {
        assert_eq!(code(decide(Role::Candidate, None, None, false)), ErrorCode::NoLeader);
        let ForwardDecision::Refuse(problem) = decide(Role::Failed, Some("log damaged"), None, false) else {
            panic!()
        };
        assert_eq!(problem.0.code, ErrorCode::Unavailable);
        assert!(problem.0.detail.contains("log damaged"));
    }

    #[test]
    fn a_leader_is_silent_by_what_was_heard_and_one_that_was_taken_out_has_its_time() {
        let peer = |address: &str, last_contact_ms| PeerStatus {
            node_id: address.into(),
            address: address.into(),
            reachable: true,
            last_contact_ms,
            rtt_ms: None,
            match_index: None,
            clock_offset_ms: None,
            error: None,
            goodbye: None,
        };
        let (limit, none, long) = (Duration::from_millis(150), Duration::ZERO, Duration::from_secs(9));
        let silent =
            |peers: &[PeerStatus], superseded_for| is_silent("n1:8080", peers, superseded_for, limit);
        let other = peer("n2:8080", Some(9_000));
        assert!(!silent(&[peer("n1:8080", Some(149)), other.clone()], long), "it is heard");
        assert!(silent(&[peer("n1:8080", Some(150)), other.clone()], none));
        assert!(silent(&[peer("n1:8080", None)], none), "it was never heard");
        assert!(!silent(std::slice::from_ref(&other), none), "it is no member any more, and may answer");
        assert!(silent(&[other], limit));
    }

    #[tokio::test]
    async fn a_refused_connection_did_nothing() {
        // Bound and dropped: nothing listens there.
        let address = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
        let error = client().unwrap().post(format!("http://{address}/")).send().await.unwrap_err();
        let problem = send_error(&error, &address).0;
        assert_eq!((problem.code, problem.retryable), (ErrorCode::NoLeader, true), "{}", problem.detail);
    }

    #[tokio::test]
    async fn a_connection_that_breaks_later_leaves_the_outcome_unknown() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut buffer = [0u8; 1024];
            assert!(socket.read(&mut buffer).await.unwrap() > 0);
        });
        let error = client().unwrap().post(format!("http://{address}/")).body("{}").send().await.unwrap_err();
        server.await.unwrap();
        let problem = send_error(&error, &address).0;
        assert_eq!(
            (problem.code, problem.retryable),
            (ErrorCode::UnknownOutcome, false),
            "{}",
            problem.detail
        );
    }

    #[tokio::test]
    async fn the_client_never_follows_a_redirect() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let moved = || async { (axum::http::StatusCode::TEMPORARY_REDIRECT, [("location", "/elsewhere")]) };
        let router = axum::Router::new().route("/", post(moved));
        let server = tokio::spawn(async move { axum::serve(listener, router).await });
        let answer = client().unwrap().post(format!("http://{address}/")).send().await.unwrap();
        assert_eq!(answer.status(), 307);
        server.abort();
    }
}
