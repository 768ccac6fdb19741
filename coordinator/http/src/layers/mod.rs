//! The layer around every route: timing, request id, guard, access check, forwarding to the leader, and orders.
//!
//! All steps share one layer, because layers are costly: for every request, axum clones the stack of boxed services
//! below a layer, and boxes the layer's future. The future of the inner steps is boxed too. It is large, and would
//! otherwise be copied each time that one function passes it to the next.
//!
//! A request with a large body runs on dedicated threads, because the threads that serve connections also serve peers.
//! A request that has waited too long for a dedicated thread is refused, and its client may send it again.

pub mod access;
pub mod directions;
mod for_node;
pub mod forward;
pub mod guard;
pub mod idempotency;
pub mod orders;
mod outcomes;
pub mod overflow;
pub mod pieces;
pub mod request_id;
pub mod timing;
pub mod traced;

use crate::App;
use crate::problem::ApiError;
use crate::route_table::table;
use api::ErrorCode;
use api::service::Reason;
use axum::body::HttpBody;
use axum::extract::{MatchedPath, Request, State};
use axum::http::{Method, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use request_id::TaggedRequest;
use std::time::{Duration, Instant};
use tokio_util::task::AbortOnDropHandle;

/// A request with a larger body runs on a dedicated thread. A few tasks fit into this size.
pub(crate) const LARGE_BYTES: u64 = 16 * 1024;
/// How long a request may wait for a thread.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// Wraps the routes that any node answers itself.
pub async fn around_local_route(State(app): State<App>, request: Request, next: Next) -> Response {
    // These routes are polled all the time, so a request is traced only if the caller asks for that.
    let may_start_trace = false;
    let scope = RequestScope::begin(&app, &request, route_of(&request), may_start_trace);
    scope.serve(Box::pin(check_and_serve(&app, request, next))).await
}

/// Wraps the routes that only the leader answers.
pub async fn around_leader_route(State(app): State<App>, request: Request, next: Next) -> Response {
    // A body without an announced length counts as large.
    let bytes = request.body().size_hint().upper().unwrap_or(u64::MAX);
    let threads = if bytes > LARGE_BYTES { coordinator_node::threads::large_requests().ok() } else { None };
    let Some(threads) = threads else { return serve_leader_route(app, request, next).await };

    let queued_at = Instant::now();
    let work = threads.spawn(async move {
        if queued_at.elapsed() < LONGEST_WAIT {
            serve_leader_route(app, request, next).await
        } else {
            refuse_as_overloaded(&app, &request)
        }
    });
    // If the connection closes, this future is dropped. The spawned work must then end too, as any other request's does.
    AbortOnDropHandle::new(work).await.unwrap_or_else(|error| {
        ApiError::new(ErrorCode::UnknownOutcome, format!("the request was aborted: {error}")).into_response()
    })
}

/// Refuses a request that has waited too long for a thread, and counts it in the metrics.
fn refuse_as_overloaded(app: &App, request: &Request) -> Response {
    let why = format!(
        "too many large requests: this one was not read within {} s; nothing was done",
        LONGEST_WAIT.as_secs()
    );
    if is_submission(request.method(), request.uri()) {
        app.submissions.failed(Reason::Overloaded, &why);
    }
    let refusal = ApiError::new(ErrorCode::Overloaded, why).into_response();
    timing::Clock::start(&app.telemetry, request, route_of(request), None).stop(refusal.status());
    refusal
}

async fn serve_leader_route(app: App, request: Request, next: Next) -> Response {
    let route = route_of(&request);
    let may_start_trace = ![api::probe::PATH, api::order::LEADER_TICKET_PATH].contains(&route);
    let scope = RequestScope::begin(&app, &request, route, may_start_trace);
    scope.serve(Box::pin(check_and_forward(&app, request, next))).await
}

async fn check_and_serve(app: &App, request: Request, next: Next) -> Response {
    let serve = |request| {
        directions::with_members(app, request, |request| for_node::serve_or_relay(app, request, next))
    };
    match guard::check(app, &request) {
        Ok(()) => access::check_then_serve(&app.access, request, serve).await,
        Err(refusal) => refusal.into_response(),
    }
}

async fn check_and_forward(app: &App, request: Request, next: Next) -> Response {
    let serve =
        |request| directions::with_members(app, request, |request| forward::to_leader(app, request, next));
    match guard::check(app, &request) {
        Ok(()) => access::check_then_serve(&app.access, request, serve).await,
        Err(refusal) => refusal.into_response(),
    }
}

fn is_submission(method: &Method, uri: &Uri) -> bool {
    method == Method::POST && coordinator_telemetry::SUBMISSION_ROUTES.contains(&uri.path())
}

/// The route's template, such as `/api/tasks/{id}`. All unknown paths share one label, or a port scanner could create
/// any number of metric series.
fn route_of(request: &Request) -> &'static str {
    let matched = request.extensions().get::<MatchedPath>();
    matched.and_then(|path| table().template(path.as_str())).unwrap_or("unmatched")
}

/// A request's clock, id, span and outcome, from its arrival to its response.
pub(crate) struct RequestScope<'a> {
    clock: timing::Clock<'a>,
    /// The request's id, unless the request is one that gets no log line.
    tagged: Option<TaggedRequest>,
    span: Option<otlp::Span>,
    app: &'a App,
    call: Option<outcomes::Call>,
}

impl<'a> RequestScope<'a> {
    /// Starts the scope. `may_start_trace` allows a new trace if the caller sent none.
    pub(crate) fn begin(app: &'a App, request: &Request, route: &'static str, may_start_trace: bool) -> Self {
        let scheme = || if app.access.tls().is_some() { "https" } else { "http" };
        let span = app.telemetry.traces().request(request, route, may_start_trace);
        RequestScope {
            clock: timing::Clock::start(
                &app.telemetry,
                request,
                route,
                span.as_ref().map(otlp::Span::context),
            ),
            tagged: TaggedRequest::begin(request),
            span: span.map(|span| span.with("url.scheme", scheme())),
            app,
            call: outcomes::Call::of(app, request, route),
        }
    }

    /// Runs `work` under the id and the span of the request, and records how long the request took.
    pub(crate) async fn serve(self, work: impl Future<Output = Response>) -> Response {
        let response = match (self.span, self.tagged) {
            (None, Some(tagged)) => tagged.serve(work).await,
            (None, None) => work.await,
            (Some(span), tagged) => Box::pin(traced::serve(span, tagged, work)).await,
        };
        self.clock.stop(response.status());
        if let Some(call) = self.call {
            call.count(self.app, &response);
        }
        response
    }
}
