//! The table of all routes. Each row has a route's handler, who may call it, and its request and response types.
//!
//! Four things are derived from it: the router, the check before every handler ([`crate::layers::access`]), the
//! API's description ([`openapi`]), and the answer to a method that a path does not take.

mod fleet_rows;
pub mod openapi;
mod peer_rows;
mod piece_rows;
mod reference;
mod rows;
mod variable_rows;

use crate::App;
use api::ErrorCode;
use api::access::Role;
use axum::handler::Handler;
use listener::route_table::{Body, Content, Describe, Route};
use std::collections::HashMap;
use std::sync::LazyLock;

/// Who may call a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteAccess {
    /// Any caller, without a token: for probes, the login and the API's description.
    Anybody,
    /// These roles.
    Roles(&'static [Role]),
    /// Nodes of the cluster, which prove themselves in each request.
    Peers,
}

impl RouteAccess {
    /// Whether a caller with this role may call the route.
    pub fn allows(self, role: Role) -> bool {
        match self {
            RouteAccess::Anybody => true,
            RouteAccess::Roles(roles) => roles.contains(&role),
            RouteAccess::Peers => role == Role::Node,
        }
    }
}

/// The roles that may read the cluster's state.
pub const VIEW: RouteAccess = RouteAccess::Roles(&[Role::Admin, Role::Operator, Role::Viewer, Role::Node]);
const ANY_ROLE: RouteAccess =
    RouteAccess::Roles(&[Role::Admin, Role::Operator, Role::Worker, Role::Viewer, Role::Node]);
const ANYBODY: RouteAccess = RouteAccess::Anybody;
const PEERS: RouteAccess = RouteAccess::Peers;
/// The roles that may submit and manage tasks, and repair nodes.
pub const OPERATE: RouteAccess = RouteAccess::Roles(&[Role::Admin, Role::Operator]);
/// The roles that may use the worker protocol.
pub const WORK: RouteAccess = RouteAccess::Roles(&[Role::Admin, Role::Worker]);
/// The roles for a call that a worker makes for itself, or that an operator makes on its behalf.
pub const WORK_OR_OPERATE: RouteAccess = RouteAccess::Roles(&[Role::Admin, Role::Operator, Role::Worker]);
/// The role that may change the members and the replicated settings.
pub const ADMINISTER: RouteAccess = RouteAccess::Roles(&[Role::Admin]);

/// The errors that a route returns if there is no leader, or if the leader does not answer.
pub(crate) const NO_LEADER_ERRORS: &[ErrorCode] =
    &[ErrorCode::NoLeader, ErrorCode::Overloaded, ErrorCode::Unavailable, ErrorCode::UnknownOutcome];

/// A row of the table: one method of one path. It adds to the generic [`Route`] what is specific to a node.
#[derive(Clone)]
pub struct Endpoint {
    route: Route<App>,
    /// Who may call the route.
    pub allowed: RouteAccess,
    /// The group in which the API reference lists the route, such as `tasks`.
    pub tag: &'static str,
    /// True if only the leader answers the route. Other nodes forward the request.
    pub leader_only: bool,
    /// True if the route moves pieces of projects. [`crate::layers::pieces`] serves such routes.
    pub moves_pieces: bool,
}

impl std::ops::Deref for Endpoint {
    type Target = Route<App>;

    fn deref(&self) -> &Route<App> {
        &self.route
    }
}

impl Describe<App> for Endpoint {
    fn route_mut(&mut self) -> &mut Route<App> {
        &mut self.route
    }
}

impl Endpoint {
    fn new(route: Route<App>, allowed: RouteAccess) -> Endpoint {
        // The tag is the part of the path after `/api/`, so `/api/tasks/{id}` has the tag `tasks`.
        let tag = match route.path.split('/').nth(2) {
            _ if route.path.starts_with("/raft/") => "peers",
            Some("docs") => "openapi",
            Some(tag) => tag.trim_end_matches(".json"),
            None => "health",
        };
        Endpoint { route, allowed, tag, leader_only: false, moves_pieces: false }
    }

    /// Marks the route as one that only the leader answers.
    pub fn leader_only(mut self) -> Endpoint {
        self.leader_only = true;
        self.refuses(NO_LEADER_ERRORS)
    }
}

/// A GET.
pub fn get<H: Handler<T, App>, T: 'static>(
    path: &'static str,
    allowed: RouteAccess,
    summary: &'static str,
    handler: H,
) -> Endpoint {
    Endpoint::new(Route::get(path, summary, handler), allowed)
}

/// A POST.
pub fn post<H: Handler<T, App>, T: 'static>(
    path: &'static str,
    allowed: RouteAccess,
    summary: &'static str,
    handler: H,
) -> Endpoint {
    Endpoint::new(Route::post(path, summary, handler), allowed)
}

/// A PUT.
pub fn put<H: Handler<T, App>, T: 'static>(
    path: &'static str,
    allowed: RouteAccess,
    summary: &'static str,
    handler: H,
) -> Endpoint {
    Endpoint::new(Route::put(path, summary, handler), allowed)
}

/// A DELETE.
pub fn delete<H: Handler<T, App>, T: 'static>(
    path: &'static str,
    allowed: RouteAccess,
    summary: &'static str,
    handler: H,
) -> Endpoint {
    Endpoint::new(Route::delete(path, summary, handler), allowed)
}

/// All rows, with an index by path.
pub struct Table {
    endpoints: Vec<Endpoint>,
    /// For each path, the positions of its rows in `endpoints`.
    by_path: HashMap<&'static str, Vec<usize>>,
}

impl Table {
    /// Every row, in the order in which they are written.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// The row of a path and method; HEAD is a GET without its body.
    pub fn find(&self, method: &str, path: &str) -> RouteMatch<'_> {
        let Some(rows) = self.by_path.get(path) else { return RouteMatch::NoSuchPath };
        let method = if method == "HEAD" { "GET" } else { method };
        let rows = || rows.iter().map(|index| &self.endpoints[*index]);
        match rows().find(|row| row.method == method) {
            Some(row) => RouteMatch::Row(row),
            None => RouteMatch::NoSuchMethod(rows().map(|row| row.method).collect()),
        }
    }

    /// Returns the table's own copy of a path such as `/api/tasks/{id}`, which outlives the request and so can label a
    /// metric. Returns `None` if no row has that path.
    pub fn template(&self, path: &str) -> Option<&'static str> {
        self.by_path.get_key_value(path).map(|(path, _)| *path)
    }
}

/// What the table says of a request.
pub enum RouteMatch<'a> {
    /// This row.
    Row(&'a Endpoint),
    /// The path takes only these methods.
    NoSuchMethod(Vec<&'static str>),
    /// No row has the path.
    NoSuchPath,
}

/// The table of this node.
pub fn table() -> &'static Table {
    static TABLE: LazyLock<Table> = LazyLock::new(|| {
        let endpoints = rows::all();
        let mut by_path: HashMap<&'static str, Vec<usize>> = HashMap::new();
        for (index, endpoint) in endpoints.iter().enumerate() {
            by_path.entry(endpoint.path).or_default().push(index);
        }
        Table { endpoints, by_path }
    });
    &TABLE
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn no_row_stands_twice_and_every_row_says_what_it_gives() {
        let mut seen = BTreeSet::new();
        for row in table().endpoints() {
            assert!(seen.insert((row.path, row.method)), "{} {} stands twice", row.method, row.path);
            assert!(row.summary.ends_with(['.', '?']), "{} {}", row.method, row.path);
            assert!(!row.answers.is_empty(), "{} {} gives nothing", row.method, row.path);
        }
    }

    #[test]
    fn only_probes_the_login_and_the_description_need_no_role() {
        let open: Vec<_> = table()
            .endpoints()
            .iter()
            .filter(|row| row.allowed == RouteAccess::Anybody)
            .map(|row| row.path)
            .collect();
        assert_eq!(
            open,
            [
                "/",
                "/api/health",
                "/api/health/live",
                "/api/health/ready",
                "/api/auth/login",
                "/api/docs",
                "/api/openapi.json",
            ]
        );
    }

    #[test]
    fn a_viewer_changes_nothing_and_a_worker_only_works() {
        for row in table().endpoints() {
            if row.allowed == RouteAccess::Anybody {
                continue;
            }
            let name = format!("{} {}", row.method, row.path);
            // A probe is a POST, as a write is, and changes nothing.
            let reads = row.method == "GET" || row.path.starts_with(api::probe::PATH);
            assert!(reads || !row.allowed.allows(Role::Viewer), "{name} is open to viewers");
            let changes_hold = row.path.ends_with("/hold") || row.path.ends_with("/release");
            let works = row.path.starts_with("/api/workers/") && !changes_hold
                || ["/api/tasks/{id}/result", api::probe::FAILOVER_PATH].contains(&row.path);
            let works = works && row.method == "POST"
                || name == "PUT /api/pieces/returned/{id}"
                || [api::order::LEADER_TICKET_PATH, "/api/workers/{id}/pieces"].contains(&row.path);
            assert_eq!(row.allowed.allows(Role::Worker), works, "{name} for workers");
            let peers = row.path.starts_with("/raft/");
            assert_eq!(row.allowed.allows(Role::Admin), !peers, "{name} for admins");
        }
    }
}
