//! The monitor's HTTP routes. All but logins and actions are GET requests.
//!
//! The handlers in this file answer from the last round or from history. Only the pages of tasks, workers and log lines
//! (`view`) make the monitor send requests to a node, and those requests are limited.
//!
//! `shared.latest_model()` returns the result of the last round. `shared.gate` checks logins, and `shared.hub` sends
//! updates to the open pages.

pub(crate) mod history;
mod login;
mod openapi;
mod proxy;
mod targets;
pub(crate) mod view;

use crate::access::session_of;
use crate::pages::{self, PageModel};
use crate::self_check::OwnState;
use crate::shared::Shared;
use crate::stream::WatchedPage;
use api::cluster::HealthStatus;
use api::{ErrorCode, Problem};
use axum::extract::{Path, Query, Request, State};
use axum::handler::Handler;
use axum::http::header::{self, HeaderName, HeaderValue};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::sse::{KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use listener::answer::refuse;
use listener::route_table::{self, Content, Describe};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use triage::ClusterView;

/// A round that takes longer than this counts as hung.
const LONGEST_ROUND: Duration = Duration::from_secs(60);

/// Pages may load only the monitor's own files, and may not be shown in a frame.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

/// A route of the monitor.
type Route = route_table::Route<Arc<Shared>>;

const HTML: Content = Content::Other("text/html");
/// The content type of what a page's form sends.
const FORM: &str = "application/x-www-form-urlencoded";

/// A route that shows a page.
fn html_page<H: Handler<T, Arc<Shared>>, T: 'static>(
    path: &'static str,
    summary: &'static str,
    handler: H,
) -> Route {
    Route::get(path, summary, handler).answers(200, "The page.", HTML)
}

/// Every route. The router and the OpenAPI document are both made from this list.
fn routes() -> Vec<Route> {
    let of_last_round =
        |route: Route, what| route.answers(200, what, Content::AnyJson).refuses(&[ErrorCode::Unavailable]);
    let routes_of_this_file = vec![
        of_last_round(
            Route::get("/api/cluster", "The cluster as the monitor saw it last.", cluster),
            "Every node's report, and the links between them.",
        ),
        of_last_round(
            Route::get("/api/anomalies", "What each detector reports now.", anomalies),
            "The `anomalies`.",
        ),
        of_last_round(
            Route::get("/api/incidents", "Whether the cluster serves, and its open incidents.", incidents),
            "The `service`, the `incidents` and the `next_step`.",
        ),
        Route::get("/api/stream", "The updates of an open page.", stream).query::<StreamQuery>().answers(
            200,
            "Server-sent events.",
            Content::Other("text/event-stream"),
        ),
        Route::get("/api/health", "Whether the monitor itself works.", health)
            .answers(200, "It does.", Content::AnyJson)
            .answers(503, "It has stopped checking the cluster.", Content::AnyJson),
        Route::get(route_table::openapi::PATH, "This description.", openapi::show).answers(
            200,
            "An OpenAPI 3.1 document.",
            Content::AnyJson,
        ),
        Route::get("/metrics", "The monitor's metrics.", metrics).answers(
            200,
            "Prometheus's text format.",
            Content::Other("text/plain"),
        ),
        Route::get("/static/{name}", "A style sheet, a script or an image of the pages.", asset).answers(
            200,
            "The file.",
            Content::Other("*/*"),
        ),
    ];

    [routes_of_this_file, view::routes(), history::routes(), login::routes(), targets::routes()].concat()
}

/// The monitor's router, with the layers that every request passes.
pub fn router(shared: Arc<Shared>) -> Router {
    let routes = route_table::router(routes())
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
        .layer(axum::middleware::from_fn_with_state(shared.clone(), login::check))
        .layer(axum::middleware::map_response(add_security_headers))
        .with_state(shared.clone());
    // The layer that strips the public path needs an outer router, because a layer runs only after its own router has
    // chosen the route.
    Router::new()
        .fallback_service(routes)
        .layer(axum::middleware::from_fn_with_state(shared, proxy::follow_public_url))
        .layer(listener::compress::layer())
        .layer(axum::middleware::from_fn(listener::scrapes::note))
}

/// Adds the security and caching headers that go with every answer.
async fn add_security_headers(mut response: Response) -> Response {
    let fixed = [
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::REFERRER_POLICY, "same-origin"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
        (HeaderName::from_static("permissions-policy"), "camera=(), geolocation=(), microphone=()"),
    ];
    let headers = response.headers_mut();
    for (name, value) in fixed {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers
        .entry(header::CONTENT_SECURITY_POLICY)
        .or_insert(HeaderValue::from_static(CONTENT_SECURITY_POLICY));
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

/// Before the first round there is nothing to show.
fn no_round_yet() -> Problem {
    Problem::new(ErrorCode::Unavailable, "the first round is not over yet")
}

/// The cluster, and the status of the monitor that reports it.
#[derive(Serialize)]
struct ClusterAnswer<'a> {
    #[serde(flatten)]
    view: &'a ClusterView,
    monitor: &'a OwnState,
}

async fn cluster(State(shared): State<Arc<Shared>>) -> Response {
    match shared.latest_model() {
        Some(model) => Json(ClusterAnswer { view: &model.view, monitor: &model.own }).into_response(),
        None => refuse(&no_round_yet()),
    }
}

/// Tells a probe, which needs no login, whether this monitor works. The answer says nothing about the cluster.
async fn health(State(shared): State<Arc<Shared>>) -> Response {
    let since_last_round = shared.time_since_last_round();
    let has_own_troubles = shared.latest_model().is_some_and(|model| !model.own.troubles.is_empty());
    let (code, status) = if since_last_round > LONGEST_ROUND + shared.interval {
        (StatusCode::SERVICE_UNAVAILABLE, HealthStatus::Failing)
    } else if has_own_troubles {
        (StatusCode::OK, HealthStatus::Degraded)
    } else {
        (StatusCode::OK, HealthStatus::Ok)
    };
    let answer = serde_json::json!({
        "status": status,
        "seconds_since_last_round": since_last_round.as_secs(),
        "version": api::VERSION,
    });
    (code, Json(answer)).into_response()
}

/// Answers with the findings of the last round.
async fn anomalies(State(shared): State<Arc<Shared>>) -> Response {
    let Some(model) = shared.latest_model() else { return refuse(&no_round_yet()) };
    let PageModel { view, findings, .. } = model.as_ref();
    let answer = serde_json::json!({ "round": view.round, "at": view.at, "anomalies": findings });
    Json(answer).into_response()
}

/// Answers with the verdict of the last round, its open incidents, and the service's last 24 hours.
async fn incidents(State(shared): State<Arc<Shared>>) -> Response {
    let Some(model) = shared.latest_model() else { return refuse(&no_round_yet()) };
    let ClusterView { round, at, service, cluster_ids, nodes, client_address, .. } = model.view.as_ref();

    let with_start = |incident: &triage::Incident| {
        let mut fields = serde_json::json!(incident);
        if let Some(record) = model.record(incident) {
            // Use the earlier start, because the stored record also covers the time before this monitor started.
            fields["since"] = serde_json::json!(record.started_at.min(incident.finding.since));
        }
        fields
    };

    let age_ms = shared.time_since_last_round().as_millis() as u64;
    let mut daemons = model.view.running_daemons();
    for daemon in daemons.values_mut() {
        daemon.age_ms += age_ms;
    }

    let verdict = model.verdict();
    let incidents: Vec<_> = model.incidents.iter().map(with_start).collect();
    let seconds = model.availability.seconds(*at - crate::incidents::availability::DAY, *at);
    Json(serde_json::json!({
        "round": round,
        "at": at,
        "age_ms": age_ms,
        "cluster_ids": cluster_ids,
        "addresses": nodes.iter().map(|node| &node.address).chain(client_address).collect::<Vec<_>>(),
        "service": service,
        "paused": verdict.paused,
        "protection": verdict.protection,
        "incidents": incidents,
        "cooling": verdict.cooling,
        "next_step": verdict.next_step,
        "daemons": daemons,
        "monitor_faults": model.own.faults(),
        "limits": model.limits.changed(),
        "last_24h_seconds": seconds,
        "outages": crate::incidents::outages::outages(&model.availability, &model.records),
    }))
    .into_response()
}

/// Which page an event stream updates. `node` selects a node's page, and `page` selects a page by its name. The default
/// is the overview. `last` is the id of the last event that the page has received.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
struct StreamQuery {
    node: Option<String>,
    page: Option<String>,
    last: Option<String>,
}

/// Sends the updates of an open page as server-sent events, until the login's session ends or the monitor stops.
async fn stream(
    State(shared): State<Arc<Shared>>,
    Query(query): Query<StreamQuery>,
    headers: HeaderMap,
) -> Response {
    let Some(stream_slot) = shared.hub.take_slot() else {
        let full = Problem::new(ErrorCode::Overloaded, "too many open event streams");
        return (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "5")], refuse(&full))
            .into_response();
    };

    // Prefer the header: a browser that reconnects updates `Last-Event-ID`, but repeats the original URL.
    let from_header = headers.get("last-event-id").and_then(|v| v.to_str().ok());
    let last_id = from_header.or(query.last.as_deref());
    let watched = match (query.node, query.page.as_deref()) {
        (Some(node), _) => WatchedPage::Node(node),
        (None, Some("plain")) => WatchedPage::Plain,
        (None, Some("nodes")) => WatchedPage::Nodes,
        (None, _) => WatchedPage::Cluster,
    };

    // A login is checked only when the stream opens, so the stream has to end with its session.
    let session = headers.get(header::COOKIE).and_then(|value| value.to_str().ok()).and_then(session_of);
    let session_ended = shared.gate.session_over(session);
    let stopping = shared.end.clone();
    let end = async move {
        tokio::select! {
            () = session_ended => {}
            () = stopping.cancelled() => {}
        }
    };

    if let (WatchedPage::Node(name), Some(model)) = (&watched, shared.latest_model()) {
        shared.hub.offer_node(name, || pages::draw_node(&model, name));
    }
    let events = shared.hub.watch(stream_slot, watched, last_id, end);
    let keep_alive = KeepAlive::new().interval(Duration::from_secs(10));
    // nginx would otherwise hold the events back until its buffer is full.
    ([("x-accel-buffering", "no")], Sse::new(events).keep_alive(keep_alive)).into_response()
}

async fn metrics(State(shared): State<Arc<Shared>>, uri: Uri, headers: HeaderMap) -> Response {
    let text = match shared.metrics.text() {
        Ok(text) => text,
        Err(error) => return refuse(&Problem::new(ErrorCode::Internal, error.to_string())),
    };

    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    match api::openmetrics::answer_scrape(accept, uri.query(), text) {
        Ok((content_type, body)) => ([(header::CONTENT_TYPE, content_type)], body).into_response(),
        Err(why) => refuse(&Problem::new(ErrorCode::Validation, why)),
    }
}

async fn asset(State(shared): State<Arc<Shared>>, Path(name): Path<String>, headers: HeaderMap) -> Response {
    let Some(asset) = web::asset(&name) else {
        return view::message(
            &shared,
            StatusCode::NOT_FOUND,
            "No such file",
            "There is no file of that name.",
        );
    };
    let etag = asset.etag();
    let caching = [(header::CACHE_CONTROL, "no-cache".to_owned()), (header::ETAG, etag.clone())];
    if headers.get(header::IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == etag.as_bytes()) {
        return (StatusCode::NOT_MODIFIED, caching).into_response();
    }
    (caching, [(header::CONTENT_TYPE, asset.content_type)], asset.text).into_response()
}

async fn unknown_path(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    let path = triage::evidence::report::shorten(request.uri().path(), 120);
    if path.starts_with("/api/") {
        return refuse(&Problem::new(
            ErrorCode::UnknownEndpoint,
            format!(
                "{path}: this is the monitor; if you meant a coordinator or the recovery daemon, check the port"
            ),
        ));
    }
    let text = format!("There is nothing at {path}.");
    view::message(&shared, StatusCode::NOT_FOUND, "No such page", &text)
}

async fn wrong_method(request: Request) -> Response {
    let detail = format!(
        "{} {}: only /login, /logout and /actions take another method than GET",
        request.method(),
        request.uri().path()
    );
    refuse(&Problem::new(ErrorCode::MethodNotAllowed, triage::evidence::report::shorten(&detail, 160)))
}
