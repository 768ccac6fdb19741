//! Issues tickets, and runs a request that carries an order at most once and only before the order expires.
//!
//! An *order* gives a request a key and an expiry time. A *ticket* is a reading of this node's clock, from which a
//! client computes that time. See [`api::order`].

use crate::App;
use crate::extract::take_body;
use crate::problem::ApiResult;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use coordinator_node::node::orders::carry_out;

/// Issues a ticket for a change to the cluster. It is valid only in the current term.
pub(crate) async fn leader_ticket(State(app): State<App>) -> Response {
    app.orders.ticket(app.node.term(), app.node.applied_index())
}

/// Issues a ticket for a change to this process, which depends on no term or log index.
pub(crate) async fn own_ticket(State(app): State<App>) -> Response {
    let term = 0;
    let applied_index = 0;
    app.orders.ticket(term, applied_index)
}

/// Serves a request on the leader. Its body has already arrived.
pub(super) async fn as_leader(app: &App, request: Request, next: Next) -> ApiResult<Response> {
    let Some(order) = app.orders.admit(request.headers(), || app.node.term())? else {
        return Ok(next.run(request).await);
    };
    let uri = request.uri().clone();
    let work = carry_out(order, app.orders.expiry(&order), next.run(request));
    Ok(Box::pin(app.orders.once(order, &uri, work)).await)
}

/// Serves a request that is about this node. Its order belongs to no term, so the term is given as 0.
pub(super) async fn as_node(app: &App, mut request: Request, next: Next) -> ApiResult<Response> {
    // Read the whole body first, because the order may expire while the body arrives.
    if request.headers().contains_key(api::order::HEADER) {
        *request.body_mut() = take_body(&mut request).await?.into();
    }
    let Some(order) = app.orders.admit(request.headers(), || 0)? else { return Ok(next.run(request).await) };
    let uri = request.uri().clone();
    Ok(Box::pin(app.orders.once(order, &uri, next.run(request))).await)
}
