//! The daemon's API: the webhook, the audit, the plans and pauses.
//!
//! An alert is a hint, never an order: the webhook only wakes the loop. A resolved alert wakes it too, so
//! that the next round closes the plans whose fault is gone. Every other POST is an order. If
//! other machines can reach the daemon, or a token is configured, an order needs that token, or an
//! operator's. Every request passes [`listener::guard`] first.

mod openapi;
mod spread;
mod wire;

use crate::audit::record::Record;
use crate::callers::TokenVerifier;
use crate::decide::pauses::PauseOrder;
use crate::driver::Command;
use crate::safeguards::{WATCHDOG, WATCHDOG_REPEATS};
use crate::status::Shared;
use api::name::{MAX_REASON_CHARS, one_line};
use api::{ErrorCode, Problem};
use axum::body::Bytes;
use axum::extract::{Path, Query, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, Router};
use client::http::Access;
use listener::names::Names;
use listener::orders::OrderBook;
use listener::route_table::{self, Content, Describe, Route};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{mpsc, oneshot};
use triage::evidence::daemon_api::{DaemonHealth, OPERATOR_HEADER, Plans};
use triage::evidence::daemon_orders::{OrderAnswer, PauseRequest, PauseState};

/// The largest request body that is accepted.
const MAX_BODY_BYTES: usize = 1024 * 1024;
/// The number of records in an answer if the request sets no `limit`.
const DEFAULT_LIMIT: usize = 100;
/// The most alerts that are remembered in order to recognise a repeated delivery.
const MAX_KNOWN_ALERTS: usize = 4_096;
/// The Raft term and log index in this daemon's tickets. A node puts its own there, but a daemon has neither.
const NO_TERM: u64 = 0;
const NO_INDEX: u64 = 0;

/// What the handlers share.
#[derive(Debug, Clone)]
pub struct Api {
    shared: Arc<Shared>,
    commands: mpsc::Sender<Command>,
    /// The daemon's own token, which authorizes orders.
    access: Access,
    /// Verifies the tokens of the cluster's operators.
    verifier: Option<TokenVerifier>,
    /// The host of the address on which the API listens.
    own_host: Arc<str>,
    /// The host names to which a request may be addressed.
    own_names: Arc<Names>,
    /// Remembers recent orders, so that each takes effect once and never late.
    orders: Arc<OrderBook>,
    /// Hashes of the alerts that arrived most recently, oldest first.
    known_alerts: Arc<Mutex<VecDeque<u64>>>,
    /// The `evaluated_at` annotation of the last watchdog alert. That alert always fires, to prove that alerts arrive.
    watchdog_evaluated_at: Arc<Mutex<Option<String>>>,
}

impl Api {
    /// An API over what the driver publishes. `listen` is the address it is reached at; if `access` has a
    /// token, every POST asks for it.
    pub fn new(shared: Arc<Shared>, commands: mpsc::Sender<Command>, access: Access, listen: &str) -> Self {
        let host = listen.rsplit_once(':').map_or(listen, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        Api {
            shared,
            commands,
            access,
            verifier: None,
            own_host: host.into(),
            own_names: Arc::new(Names::new([host])),
            orders: Arc::default(),
            known_alerts: Arc::default(),
            watchdog_evaluated_at: Arc::default(),
        }
    }

    /// Makes the API answer to these host names as well.
    pub fn named(self, names: &[String]) -> Self {
        self.own_names.set(names.iter().map(String::as_str).chain([&*self.own_host]));
        self
    }

    /// Makes the API accept orders that carry the token of one of the cluster's operators.
    pub fn verifying(self, verifier: TokenVerifier) -> Self {
        Api { verifier: Some(verifier), ..self }
    }

    pub fn router(self) -> Router {
        route_table::router(routes())
            .fallback(|| async { refuse(ErrorCode::UnknownEndpoint, "this is the recovery daemon, and GET / lists its endpoints; if you meant a coordinator or the monitor, check the port") })
            .method_not_allowed_fallback(|method: Method| async move {
                refuse(ErrorCode::MethodNotAllowed, format!("this endpoint does not take {method}"))
            })
            .layer(from_fn_with_state(self.clone(), reject_stale_orders))
            .layer(from_fn_with_state(MAX_BODY_BYTES, listener::body::whole))
            .layer(from_fn_with_state(self.clone(), authorize))
            .layer(listener::compress::layer())
            .layer(axum::middleware::from_fn(listener::scrapes::note))
            .layer(from_fn_with_state(self.clone(), note_alertmanager))
            .with_state(self)
    }
}

/// Every route. The router and the OpenAPI document are both made from this list.
fn routes() -> Vec<Route<Api>> {
    use ErrorCode::{InvalidState, MalformedJson, UnknownFault, Validation};
    let records = "An object whose `records` are lines of the audit log, oldest first.";
    let done = "The order is carried out here. The answer names the daemons that have not confirmed it.";

    vec![
        Route::get("/", "Lists the endpoints.", list_endpoints).answers(
            200,
            "One line.",
            Content::Other("text/plain"),
        ),
        Route::get("/api/audit", "What the daemon did last, and why.", audit)
            .query::<AuditQuery>()
            .answers(200, records, Content::AnyJson)
            .refuses(&[Validation]),
        Route::get("/api/audit/{id}", "What the daemon did about one incident or plan.", audit_of)
            .answers(200, records, Content::AnyJson)
            .refuses(&[UnknownFault]),
        Route::get("/api/plans", "What the daemon would do now.", plans).gives::<Plans>(200, "Its plans."),
        Route::get("/api/brake", "Whether repairs are paused.", pause_state)
            .gives::<PauseState>(200, "The pause."),
        Route::get("/api/health", "The daemon's health, and what it sees of the cluster.", health)
            .gives::<DaemonHealth>(200, "It works.")
            .gives::<DaemonHealth>(503, "It repairs nothing, and `halted` says why."),
        Route::get("/api/health/live", "Whether the process answers.", async || {
            Json(json!({"status": "ok"}))
        })
        .answers(200, "It does.", Content::AnyJson),
        Route::get("/metrics", "The daemon's metrics.", metrics).answers(
            200,
            "Prometheus's text format.",
            Content::Other("text/plain"),
        ),
        Route::get(
            api::order::OWN_TICKET_PATH,
            "A ticket, which limits how late an order may take effect.",
            ticket,
        )
        .answers(200, "The ticket.", Content::AnyJson),
        Route::get(route_table::openapi::PATH, "This description.", openapi::show).answers(
            200,
            "An OpenAPI 3.1 document.",
            Content::AnyJson,
        ),
        Route::post(
            "/alertmanager",
            "Alertmanager's webhook. It only makes the daemon check the cluster.",
            alertmanager,
        )
        .takes_json()
        .answers(200, "How many alerts were `accepted`, and how many are `new`.", Content::AnyJson)
        .refuses(&[MalformedJson, Validation]),
        Route::post("/api/brake", "Pauses or resumes repairs on all daemons.", pause_or_resume)
            .takes::<PauseRequest>()
            .gives::<OrderAnswer>(200, done)
            .refuses(&[MalformedJson, Validation, InvalidState]),
        Route::post("/api/ack/{id}", "Takes an incident over, so that no daemon repairs it.", acknowledge)
            .gives::<OrderAnswer>(200, done)
            .refuses(&[UnknownFault, InvalidState]),
        Route::post("/api/retry/{id}", "Hands an incident back, and tries its repair again.", retry)
            .gives::<OrderAnswer>(200, done)
            .refuses(&[UnknownFault, InvalidState]),
    ]
}

/// A refusal, as the middleware and the handlers return it.
type Refusal = Box<Response>;

fn refuse(code: ErrorCode, detail: impl Into<String>) -> Response {
    listener::answer::refuse(&Problem::new(code, detail))
}

/// Refuses a request that is not addressed to this daemon, or whose caller may not give orders. Otherwise it attaches
/// the [`Caller`] to the request.
async fn authorize(State(api): State<Api>, mut request: Request, next: Next) -> Response {
    let source = listener::guard::check_source(&request, |name| api.own_names.has(name));
    if let Err(refusal) = source.and_then(|()| listener::guard::check_content_type(&request)) {
        return listener::answer::refuse(&refusal);
    }

    let why_unauthorized = api.why_unauthorized(&request);
    let name = if let Some(why) = why_unauthorized {
        // The daemon's own token does not authorize the request, but the token of one of the cluster's operators may.
        let Some(verifier) = &api.verifier else { return refuse(ErrorCode::Unauthorized, why) };
        let Some(token) = operator_token(&request) else { return refuse(ErrorCode::Unauthorized, why) };
        match verifier.operator(&token).await {
            Ok(name) => name,
            Err(refusal) => return listener::answer::refuse(&refusal),
        }
    } else {
        unverified_name(request.headers(), api.access.token().is_some())
    };

    request.extensions_mut().insert(Caller(name));
    next.run(request).await
}

/// Records the status of each response to Alertmanager, even if another middleware has refused the request.
async fn note_alertmanager(State(api): State<Api>, request: Request, next: Next) -> Response {
    let is_alertmanager = listener::scrapes::is_from("Alertmanager/", request.headers());
    let response = next.run(request).await;
    if is_alertmanager {
        WATCHDOG.answered(response.status().as_u16(), Instant::now());
        api.shared.alert_path.on_answer(response.status().as_u16());
    }
    response
}

/// Answers with a reading of the daemon's clock, from which a client computes when its order expires.
async fn ticket(State(api): State<Api>) -> Response {
    api.orders.ticket(NO_TERM, NO_INDEX)
}

/// Keeps a late or repeated copy of an order from undoing a newer one.
async fn reject_stale_orders(State(api): State<Api>, request: Request, next: Next) -> Response {
    match api.orders.admit(request.headers(), || NO_TERM) {
        Ok(Some(order)) => api.orders.once(order, &request.uri().clone(), next.run(request)).await,
        Ok(None) => next.run(request).await,
        Err(refusal) => listener::answer::refuse(&refusal),
    }
}

/// The audit's name for a caller without a login. A name that the caller supplies gets a remark, because nothing
/// verifies it.
fn unverified_name(headers: &HeaderMap, has_token: bool) -> String {
    let claimed =
        headers.get(OPERATOR_HEADER).map(|name| one_line(&String::from_utf8_lossy(name.as_bytes()), 32));
    match claimed.filter(|name| !name.is_empty()) {
        Some(name) if has_token => format!("{name} (with the daemon's token)"),
        Some(name) => format!("{name} (not logged in)"),
        None if has_token => "the holder of the daemon's token".to_owned(),
        None => "a local user".to_owned(),
    }
}

/// Who sent a request, as the audit names them.
#[derive(Clone)]
struct Caller(String);

/// The request's token, which may be an operator's. `None` for Alertmanager's webhook, which accepts only the daemon's
/// own token.
fn operator_token(request: &Request) -> Option<String> {
    if request.uri().path() == "/alertmanager" {
        return None;
    }
    bearer_token(request).map(str::to_owned)
}

fn bearer_token(request: &Request) -> Option<&str> {
    request.headers().get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")
}

fn parse_body<T: DeserializeOwned>(bytes: &Bytes) -> Result<T, Refusal> {
    let value: serde_json::Value = serde_json::from_slice(bytes)
        .map_err(|e| Box::new(refuse(ErrorCode::MalformedJson, e.to_string())))?;
    serde_json::from_value(value).map_err(|e| Box::new(refuse(ErrorCode::Validation, e.to_string())))
}

async fn list_endpoints() -> String {
    let routes = routes();
    let paths = |method: &str| {
        Vec::from_iter(routes.iter().filter(|it| it.method == method && it.path != "/").map(|it| it.path))
            .join(", ")
    };
    format!("Holdfast recovery daemon: GET {}; POST {}\n", paths("GET"), paths("POST"))
}

#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
struct AuditQuery {
    /// How many of the newest records; 100 by default.
    limit: Option<usize>,
}

async fn audit(
    State(api): State<Api>,
    query: Result<Query<AuditQuery>, axum::extract::rejection::QueryRejection>,
) -> Response {
    let limit = match query {
        Ok(Query(query)) => query.limit.unwrap_or(DEFAULT_LIMIT),
        Err(e) => return refuse(ErrorCode::Validation, e.body_text()),
    };
    if !(1..=crate::driver::MAX_PUBLISHED).contains(&limit) {
        let most = crate::driver::MAX_PUBLISHED;
        return refuse(ErrorCode::Validation, format!("limit: {limit} must be 1 to {most}"));
    }
    let published = api.shared.published.read();
    let surplus = published.records.len().saturating_sub(limit);
    let records: Vec<&Record> = published.records.iter().skip(surplus).collect();
    Json(json!({ "records": records })).into_response()
}

async fn audit_of(State(api): State<Api>, Path(id): Path<String>) -> Response {
    let published = api.shared.published.read();
    let records: Vec<&Record> = published
        .records
        .iter()
        .filter(|record| record.id == id || record.incident.as_ref() == Some(&id))
        .collect();
    if records.is_empty() {
        return refuse(ErrorCode::UnknownFault, format!("no record of `{id}` is kept in memory"));
    }
    Json(json!({ "records": records })).into_response()
}

async fn plans(State(api): State<Api>) -> Response {
    let published = api.shared.published.read();
    let plans = published.shown_plans().into_iter().map(Into::into).collect();
    Json(Plans { plans, generation: published.generation }).into_response()
}

async fn pause_state(State(api): State<Api>) -> Response {
    let published = api.shared.published.read();
    Json(PauseState::new(published.brake.clone())).into_response()
}

async fn pause_or_resume(
    State(api): State<Api>,
    Extension(Caller(by)): Extension<Caller>,
    bytes: Bytes,
) -> Response {
    let request: PauseRequest = match parse_body(&bytes) {
        Ok(request) => request,
        Err(refusal) => return *refusal,
    };
    // It goes into the audit and the log, so it must be one line of bounded length.
    let why = request
        .why
        .as_ref()
        .map_or_else(|| "an operator asked for it".into(), |why| one_line(why, MAX_REASON_CHARS));
    let PauseRequest { on, node, for_seconds, .. } = request;
    let lasts = for_seconds.map(|seconds| jiff::SignedDuration::from_secs(seconds.get().into()));
    let order = PauseOrder { on, node, lasts, why, by: Some(by), ..PauseOrder::default() };
    respond(spread::pause(&api, order).await)
}

async fn acknowledge(
    State(api): State<Api>,
    Extension(Caller(by)): Extension<Caller>,
    Path(id): Path<String>,
) -> Response {
    respond(spread::acknowledge(&api, id, by).await)
}

async fn retry(
    State(api): State<Api>,
    Extension(Caller(by)): Extension<Caller>,
    Path(id): Path<String>,
) -> Response {
    respond(spread::retry(&api, id, by).await)
}

fn respond(outcome: Result<OrderAnswer, Refusal>) -> Response {
    outcome.map_or_else(|refusal| *refusal, |answer| Json(answer).into_response())
}

/// Sends a command to the daemon's loop, and waits for the reply.
async fn send<T>(
    api: &Api,
    command: Command,
    answer: oneshot::Receiver<Result<T, String>>,
) -> Result<T, Refusal> {
    if api.shared.published.read().is_stalled {
        let why = "the daemon has stalled and took no order; restart it, or give the order to another daemon";
        return Err(Box::new(refuse(ErrorCode::Internal, why)));
    }
    if api.commands.try_send(command).is_err() {
        return Err(Box::new(refuse(ErrorCode::Overloaded, "the daemon is busy; try again")));
    }
    match answer.await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(why)) => Err(Box::new(refuse(ErrorCode::Internal, why))),
        Err(_) => Err(Box::new(refuse(ErrorCode::Unavailable, "the daemon is ending"))),
    }
}

async fn health(State(api): State<Api>) -> Response {
    let published = api.shared.published.read();
    let status = if published.halted.is_some() {
        "failing"
    } else if published.blind {
        "degraded"
    } else {
        "ok"
    };
    let code = if published.halted.is_some() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };

    let body = DaemonHealth {
        status: status.to_owned(),
        version: api::VERSION.to_owned(),
        generation: published.generation,
        id: published.check_in.id.clone(),
        brake: published.brake.clone(),
        paused_nodes: published.paused_nodes(),
        pauses: published.pauses_in_force.clone(),
        node_ids: published.answers.keys().cloned().collect(),
        halted: published.halted.clone(),
        watches_only: published.dry_run
            || published.policy.as_ref().is_some_and(|policy| policy.only_watches()),
        config_fault: published.config_fault.clone(),
        statements: published.conditions.statements(),
        blind: published.blind,
        requires_token: api.access.token().is_some(),
        nodes: published.nodes,
        nodes_reporting: published.nodes_reporting,
        nodes_startable: published.nodes_startable,
        last_round_at: published.last_round_at,
        service: published.service.clone(),
        next_step: published.verdict.as_ref().and_then(|verdict| verdict.next_step.clone()),
        cluster_id: published.cluster_id.clone(),
        non_members: published.non_members.clone(),
        unwatched: published.unwatched.iter().cloned().collect(),
        unreached: published.unreached.clone(),
        receivers: Some(published.receivers.clone()),
        facts: published.next_check_in().facts,
    };
    (code, Json(body)).into_response()
}

async fn metrics(State(api): State<Api>, uri: Uri, headers: HeaderMap) -> Response {
    let text = match api.shared.metrics.text() {
        Ok(text) => text,
        Err(error) => return refuse(ErrorCode::Internal, error.to_string()),
    };

    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    match api::openmetrics::answer_scrape(accept, uri.query(), text) {
        Ok((content_type, body)) => ([(header::CONTENT_TYPE, content_type)], body).into_response(),
        Err(why) => refuse(ErrorCode::Validation, why),
    }
}

/// The fields that the daemon reads from Alertmanager's webhook, version 4. Unknown fields are ignored.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Webhook {
    version: String,
    #[serde(default)]
    truncated_alerts: u64,
    #[serde(default)]
    alerts: Vec<Alert>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Alert {
    status: String,
    fingerprint: String,
    starts_at: String,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
}

impl Alert {
    fn name(&self) -> &str {
        self.labels.get("alertname").map_or("", String::as_str)
    }

    fn is_watchdog(&self) -> bool {
        self.name() == "HoldfastWatchdog"
    }
}

/// Receives Alertmanager's webhook, and wakes the loop if an alert is new.
async fn alertmanager(State(api): State<Api>, bytes: Bytes) -> Response {
    let webhook: Webhook = match parse_body(&bytes) {
        Ok(webhook) => webhook,
        Err(refusal) => return *refusal,
    };
    if webhook.version != "4" {
        let why = format!("webhook version `{}`; only 4 is understood", webhook.version);
        return refuse(ErrorCode::Validation, why);
    }
    api.note_watchdog(&webhook);
    webhook.alerts.iter().for_each(|alert| api.shared.test_alert.on_alert_received(&alert.labels));

    // Alerts that Alertmanager has truncated from the message count as new.
    let new = api.remember_new_alerts(&webhook);
    let new_alerts = webhook.truncated_alerts.saturating_add(new.len() as u64);
    if new_alerts > 0 {
        let waking = new.iter().find(|alert| alert.status == "firing").or(new.first());
        api.shared.signals.lock().note_call(waking.map_or("", |alert| alert.name()), Instant::now());
        api.shared.wake.notify_one();
    }
    Json(json!({ "accepted": webhook.alerts.len(), "new": new_alerts })).into_response()
}

impl Api {
    /// Whether other machines can reach the daemon and it has no token to authenticate them.
    pub fn refuses_orders(&self) -> bool {
        let address = self.own_host.parse::<IpAddr>();
        let is_local =
            address.map_or(&*self.own_host == "localhost", |address| address.to_canonical().is_loopback());
        self.access.token().is_none() && !is_local
    }

    /// Why the daemon's own token does not authorize the request. Returns `None` if it does, or if no token is needed.
    fn why_unauthorized(&self, request: &Request) -> Option<&'static str> {
        if matches!(*request.method(), Method::GET | Method::HEAD) {
            return None;
        }
        let accepted = self.access.accepted_tokens();
        if accepted.is_empty() {
            // An alert only wakes the daemon, so it is no order.
            let is_order = request.uri().path() != "/alertmanager";
            return (is_order && self.refuses_orders()).then_some(
                "others than this machine reach this daemon, and it has no token to know you by: name one in `webhook_token_file` of its config, or let it listen on 127.0.0.1",
            );
        }
        let given = bearer_token(request).unwrap_or_default();
        (!accepted.iter().any(|token| tokens_match(given, token))).then_some(
            "the bearer token is missing or wrong: send `Authorization: Bearer` with the token of `webhook_token_file`, or of `token_file` where the daemon's config has no other",
        )
    }

    /// Records the arrival of the watchdog alert, if Prometheus has evaluated it anew. An unchanged `evaluated_at`
    /// means that Alertmanager merely repeats the alert. The alert rules of older Holdfast versions lack that
    /// annotation, so an alert without it always counts.
    fn note_watchdog(&self, webhook: &Webhook) {
        let firing = webhook.alerts.iter().filter(|alert| alert.is_watchdog() && alert.status == "firing");
        let evaluation_times = firing.map(|alert| alert.annotations.get("evaluated_at"));
        // Return if no watchdog alert fires. Otherwise `latest` is `None` only if none of them has the annotation.
        let Some(latest) = evaluation_times.max() else { return };

        let previous = std::mem::replace(&mut *self.watchdog_evaluated_at.lock(), latest.cloned());
        if latest.is_none() || latest != previous.as_ref() {
            WATCHDOG.arrived(Instant::now());
        } else {
            WATCHDOG_REPEATS.store(true, std::sync::atomic::Ordering::Relaxed);
        }
    }

    /// Returns the alerts whose start or end is new to this daemon; Alertmanager may deliver one several times.
    fn remember_new_alerts<'a>(&self, webhook: &'a Webhook) -> Vec<&'a Alert> {
        let mut known = self.known_alerts.lock();
        let mut new_alerts = Vec::new();
        for alert in webhook.alerts.iter().filter(|alert| !alert.is_watchdog()) {
            let mut hasher = DefaultHasher::new();
            (&alert.fingerprint, &alert.starts_at, &alert.status).hash(&mut hasher);
            let hash = hasher.finish();
            if known.contains(&hash) {
                continue;
            }
            if known.len() >= MAX_KNOWN_ALERTS {
                known.pop_front();
            }
            known.push_back(hash);
            if alert.status == "firing" {
                self.shared.alert_path.on_new_alert(&alert.labels);
            }
            new_alerts.push(alert);
        }
        new_alerts
    }
}

/// Compares two tokens in a time that does not reveal how many bytes match.
fn tokens_match(given: &str, expected: &str) -> bool {
    let differences = given.bytes().zip(expected.bytes()).fold(0u8, |sum, (a, b)| sum | (a ^ b));
    differences == 0 && given.len() == expected.len()
}
