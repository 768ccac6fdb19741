//! A small submission to the leader skips the router, whose layers and extensions cost more than its handler.
//!
//! Invariant: such a submission passes the same checks and gets the same answer as it would through
//! [`crate::layers`]. A request that needs more (forwarding, a large body, a peer's proof, an order's key, the
//! sender's address) is left to the router.

use crate::App;
use crate::extract::take_body;
use crate::layers::idempotency::KeyedBody;
use crate::layers::{LARGE_BYTES, RequestScope};
use crate::layers::{access, forward, guard};
use crate::problem::ApiResult;
use crate::route_table::{Endpoint, RouteMatch, table};
use crate::routes::tasks;
use axum::body::HttpBody;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use coordinator_config::access::peers::PROOF;
use listener::routes::Shortcut;
use std::pin::pin;
use std::sync::Arc;

/// The route on which a task is submitted.
const PATH: &str = "/api/tasks";

/// Builds the shortcut, which either serves a request or returns it as `Err`, for the router to serve.
pub(crate) fn for_submissions(app: App) -> Option<Shortcut> {
    let RouteMatch::Row(row) = table().find("POST", PATH) else { return None };
    Some(Arc::new(move |mut request: Request| {
        if !can_skip_router(&app, &request) {
            return Err(request);
        }

        let app = app.clone();
        Ok(Box::pin(async move {
            let may_begin_trace = true;
            let scope = RequestScope::begin(&app, &request, PATH, may_begin_trace);
            let answer = pin!(async {
                submit(&app, row, &mut request).await.unwrap_or_else(IntoResponse::into_response)
            });
            scope.serve(answer).await
        }))
    }))
}

/// Whether this node leads, and the request is a small submission that needs nothing from the router.
fn can_skip_router(app: &App, request: &Request) -> bool {
    let is_submission = request.method() == Method::POST && request.uri().path() == PATH;
    if !is_submission {
        return false;
    }

    let headers = request.headers();
    let is_small = request.body().size_hint().upper().is_some_and(|bytes| bytes <= LARGE_BYTES);
    if !is_small || headers.contains_key(PROOF) || headers.contains_key(api::CLUSTER) {
        return false;
    }

    // The router refuses an invalid order, and recognizes the repetition of an order that has a key.
    let Ok(order) = app.orders.admit(headers, || app.node.term()) else { return false };
    let has_order_key = order.and_then(|order| order.key).is_some();
    !has_order_key && !app.admission.traces_senders() && app.node.leads()
}

/// Makes the checks of the router's layers, and then calls the route's handler. `row` is the route's entry in the route
/// table.
async fn submit(app: &App, row: &Endpoint, request: &mut Request) -> ApiResult<Response> {
    guard::check(app, request)?;
    if let Err(refusal) = access::check_token(&app.access, row, request.headers()) {
        return Ok(*refusal);
    }

    let body = take_body(request).await?;
    // Check the order again: it may have expired while the body was arriving.
    app.orders.admit(request.headers(), || app.node.term())?;

    let answer = match KeyedBody::parse(request, &body) {
        Ok(keyed) => tasks::submit(State(app.clone()), keyed).await.into_response(),
        Err(refusal) => refusal.into_response(),
    };
    forward::after_answer(app, request, &body, answer).await
}
