//! The node's HTTP API: the `route_table`, the handlers in `routes`, and the `layers` around them.
//!
//! A request passes, in this order: its clock, the guard (host, origin, content type), the access check, forwarding
//! to the leader if only the leader can answer, and its handler. `shortcut` takes a small submission through the
//! same steps without the router. Every error leaves as a `problem` document.
//!
//! Invariant: status, health, report, logs and metrics are answered from what this node knows, and
//! never wait for consensus. They have to answer when it is stuck.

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

/// The routes of the table that `is_wanted` chooses.
fn router_for(is_wanted: impl Fn(&Endpoint) -> bool) -> Router<App> {
    let rows = table().endpoints().iter().filter(|row| is_wanted(row));
    rows.fold(Router::new(), |router, row| router.route(row.path, row.handler.clone()))
}

/// The API and the peers' paths, as one port serves them.
pub fn served(app: App) -> Routes {
    // Let the node ask for the database's health. The reference is weak, so the node does not keep the checks alive.
    let health = std::sync::Arc::downgrade(&app.health);
    app.node.set_database_health(move || Some(health.upgrade()?.database()));

    // Each of the four groups of routes has its own layers.
    let is_for_peers = |row: &Endpoint| row.allowed == RouteAccess::Peers;
    let local_layer = from_fn_with_state(app.clone(), layers::around_local_route);
    let leader_routes =
        router_for(|row| row.leader_only).layer(from_fn_with_state(app.clone(), layers::around_leader_route));
    let local_routes = router_for(|row| !row.leader_only && !is_for_peers(row) && !row.moves_pieces)
        .layer(local_layer.clone());
    let pieces = router_for(|row| row.moves_pieces)
        .layer(from_fn_with_state(app.clone(), layers::pieces::on_own_threads));
    let peers = router_for(|row| is_for_peers(row) && !row.moves_pieces)
        .layer(from_fn_with_state(app.access.clone(), access::check))
        .layer(from_fn_with_state(app.clone(), guard::middleware));

    let router = leader_routes
        .merge(local_routes)
        .merge(pieces)
        .merge(peers)
        .fallback(unknown_endpoint.layer(local_layer.clone()))
        .method_not_allowed_fallback(method_not_allowed.layer(local_layer))
        .with_state(app.clone());

    let mut routes = Routes::from(router);
    routes.shortcut = shortcut::for_submissions(app);
    routes
}

/// What `prometheus_port` serves, behind the API's guard and tokens.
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
