//! The node's HTTP API: the `route_table`, the handlers in `routes`, and the `layers` around them.
//!
//! A request passes these steps in order:
//!
//! 1. A timer starts, for the metrics.
//! 2. The *guard* checks the request's host, origin and content type.
//! 3. The *access check* decides whether the caller may use the route.
//! 4. If only the leader can answer, any other node forwards the request to the leader.
//! 5. The handler runs. The module `problem` turns an error into the response.
//!
//! The module `shortcut` takes a small submission through the same steps without the router.
//!
//! Invariant: status, health, report, logs and metrics are answered from what this node knows, and never wait for
//! consensus. They have to answer even when consensus is stuck.

mod app;
mod entrance;
mod extract;
mod history_read;
mod layers;
mod problem;
mod read;
mod relay;
mod route_table;
mod routes;
mod shares;
mod shortcut;
mod store_queries;
mod validate;

pub use app::App;
pub use entrance::Entrance;

use api::ErrorCode;
use axum::Router;
use axum::extract::Request;
use axum::handler::Handler;
use axum::middleware::from_fn_with_state;
use layers::{access, guard};
use listener::routes::Routes;
use problem::ApiError;
use route_table::{Endpoint, RouteAccess, table};

/// Builds all that the node's main port serves: the API for clients, and the routes for peers.
pub fn served(app: App) -> Routes {
    // Give the node a way to ask for the database's health. The reference is weak, so that the node does not keep
    // `app.health` alive.
    let health = std::sync::Arc::downgrade(&app.health);
    app.node.set_database_health(move || Some(health.upgrade()?.database()));

    // The routes fall into four groups, and each group has its own layers. First, those that only the leader answers.
    let leader_routes =
        router_for(|row| row.leader_only).layer(from_fn_with_state(app.clone(), layers::around_leader_route));

    // The routes for clients that every node answers itself.
    let local_layer = from_fn_with_state(app.clone(), layers::around_local_route);
    let local_routes = router_for(is_local_route).layer(local_layer.clone());

    // The routes that transfer pieces of a project's files, for clients and peers alike.
    let piece_routes = router_for(|row| row.moves_pieces)
        .layer(from_fn_with_state(app.clone(), layers::pieces::on_own_threads));

    // The other routes for peers. The layer that is added last runs first, so the guard precedes the access check.
    let peer_routes = router_for(is_peer_route)
        .layer(from_fn_with_state(app.access.clone(), access::check))
        .layer(from_fn_with_state(app.clone(), guard::middleware));

    let router = leader_routes
        .merge(local_routes)
        .merge(piece_routes)
        .merge(peer_routes)
        .fallback(unknown_endpoint.layer(local_layer.clone()))
        .method_not_allowed_fallback(method_not_allowed.layer(local_layer))
        .with_state(app.clone());

    let mut routes = Routes::from(router);
    routes.shortcut = shortcut::for_submissions(app);
    routes
}

/// Builds a router from the rows of the route table that `is_wanted` chooses.
fn router_for(is_wanted: impl Fn(&Endpoint) -> bool) -> Router<App> {
    let rows = table().endpoints().iter().filter(|row| is_wanted(row));
    rows.fold(Router::new(), |router, row| router.route(row.path, row.handler.clone()))
}

fn is_local_route(row: &Endpoint) -> bool {
    !row.leader_only && row.allowed != RouteAccess::Peers && !row.moves_pieces
}

fn is_peer_route(row: &Endpoint) -> bool {
    row.allowed == RouteAccess::Peers && !row.moves_pieces
}

/// Builds what `prometheus_port` serves. Like an API request, a scrape must pass the guard and an access check.
pub fn served_metrics(app: &App) -> Routes {
    routes::metrics::router(app.telemetry.clone())
        .layer(from_fn_with_state(app.access.clone(), access::check_scrape))
        .layer(from_fn_with_state(app.clone(), guard::middleware))
        .layer(axum::middleware::from_fn(listener::scrapes::note))
        .into()
}

async fn unknown_endpoint(request: Request) -> ApiError {
    let method = request.method();
    let path = request.uri().path();
    ApiError::new(ErrorCode::UnknownEndpoint, format!("there is no {method} {path}"))
}

async fn method_not_allowed(request: Request) -> ApiError {
    let method = request.method();
    let path = request.uri().path();
    ApiError::new(ErrorCode::MethodNotAllowed, format!("{path} does not support {method}"))
}

/// A fresh id for a task, a lease or an operation: sorted by time, unique across nodes.
pub(crate) fn fresh_id() -> String {
    ulid::Ulid::generate().to_string()
}

#[cfg(test)]
mod tests;
