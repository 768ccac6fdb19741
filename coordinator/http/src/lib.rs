//! The HTTP API: a router, one file per resource, and the layers around the handlers.
//!
//! A request passes, in this order and in one layer ([`layers`]): the clock of [`layers::timing`], the
//! [`guard`] (host, origin, content type), the check of the caller ([`access`]), for writes and worker calls the [`forward`]ing to the leader,
//! then its handler; `shortcut` takes a small submission through the same steps without the router. Whatever goes
//! wrong anywhere leaves as a [`problem`] document.
//!
//! Invariant: status, health, report, logs and metrics are answered from what this node knows, and
//! never wait for consensus. They have to answer when it is stuck.

mod check_in;
mod clean_up;
mod divergence;
pub mod event_watch;
pub mod extract;
pub mod fence;
pub mod gauges;
pub mod history;
pub mod layers;
mod probe;
pub mod problem;
pub mod read;
pub mod route_table;
pub mod routes;
mod service;
mod shortcut;
mod start_watch;
pub mod store_queries;
mod submissions;
pub mod validate;

use api::ErrorCode;
use axum::Router;
use axum::extract::{FromRef, Request};
use axum::handler::Handler;
use axum::http::HeaderValue;
use axum::middleware::from_fn_with_state;
use coordinator_config::Config;
use coordinator_config::access::Access;
use coordinator_config::access::outbound::NodeClient;
use coordinator_config::live::Live;
use coordinator_core::command::{Command, Reply};
use coordinator_node::{AppliedCommand, Node, RaftView};
use coordinator_services::dispatch::Dispatch;
use coordinator_services::health::Sampler;
use coordinator_services::integrity::Integrity;
use coordinator_services::self_repair::SelfRepair;
use coordinator_store::Store;
use coordinator_telemetry::Telemetry;
use coordinator_telemetry::ring::LogRing;
use coordinator_telemetry::task_log;
use fence::Fence;
use history::HistorySource;
use layers::{access, forward, guard, request_id};
use listener::connections::Limit;
use listener::names::Names;
use listener::routes::Routes;
use problem::{ApiError, ApiResult};
use route_table::{Endpoint, RouteAccess, table};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Semaphore;

/// What every handler works with. A clone is one reference: each layer of each request makes one.
#[derive(Clone)]
pub struct App(Arc<Parts>);

impl std::ops::Deref for App {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}

/// What an [`App`] is made of.
pub struct Parts {
    pub node: Node,
    /// DuckDB behind the applier.
    pub store: Arc<Store>,
    /// The leader's side of the worker protocol.
    pub dispatch: Dispatch,
    pub telemetry: Telemetry,
    /// The last log lines.
    pub logs: LogRing,
    /// What the process uses.
    pub sampler: Sampler,
    /// Checks of log, machine and database.
    pub integrity: Integrity,
    /// What the node repairs of itself.
    pub self_repair: SelfRepair,
    /// The highest epoch of a repair that was seen.
    pub fence: Arc<Fence>,
    /// The config that the node was started with.
    pub config: Arc<Config>,
    /// The effective config, and the outcome of reloads.
    pub live: Live,
    /// When the process started.
    pub started_at: Instant,
    /// The client that forwards to the leader.
    pub(crate) forwarding: Arc<NodeClient>,
    /// Who may do what.
    pub access: Access,
    /// The connections to this node.
    pub connections: Arc<Limit>,
    /// This node's address, as a header value.
    pub(crate) own_address: HeaderValue,
    /// The history that peers may take.
    pub(crate) history: HistorySource,
    /// Names under which this node may be asked.
    pub own_names: Names,
    /// Why `/metrics` is not served, though it should be.
    pub metrics_warning: std::sync::OnceLock<String>,
    /// Why the node would not start again.
    pub(crate) start_warning: parking_lot::Mutex<Option<String>>,
    /// Questions to the database that may wait or run at once.
    pub(crate) store_queries: Arc<Semaphore>,
    pub(crate) submissions: Arc<submissions::Submissions>,
    pub(crate) probes: probe::Probes,
    pub(crate) daemons: check_in::Daemons,
    pub(crate) last_comparison: divergence::LastComparison,
}

/// A weak link from a metric's callback to the node, so that no callback keeps the node alive.
#[derive(Clone)]
pub struct WeakApp(std::sync::Weak<Parts>);

impl WeakApp {
    /// The node, while it is there.
    pub fn get(&self) -> Option<App> {
        self.0.upgrade().map(App)
    }
}

impl FromRef<App> for Node {
    fn from_ref(app: &App) -> Node {
        app.node.clone()
    }
}

impl App {
    /// A way to the node that does not keep it alive.
    pub fn downgrade(&self) -> WeakApp {
        WeakApp(Arc::downgrade(&self.0))
    }

    /// Puts the parts together. `sampler` must be running for resources to be true.
    pub fn new(
        node: Node,
        store: Arc<Store>,
        dispatch: Dispatch,
        telemetry: Telemetry,
        logs: LogRing,
        sampler: Sampler,
        live: Live,
    ) -> Result<App, String> {
        let config = live.config();
        let access = Access::from_config(&config).map_err(|e| e.to_string())?;
        let forwarding = NodeClient::new(access.tls().cloned(), forward::tune)
            .map_err(|e| format!("can't create the forwarding client: {e}"))?;
        let forwarding = Arc::new(forwarding);
        let connections = Limit::new(config.max_concurrent_connections);
        let submissions = Arc::new(submissions::Submissions::default());
        connections.on_overflow(submissions.clone());
        let own_names = Names::new(guard::own_names(&config));
        telemetry.serves_tls(config.enable_tls);
        let started_at = Instant::now();
        let store_queries = Arc::new(Semaphore::new(store_queries::MAX_QUERIES));
        let integrity = Integrity::new(
            node.clone(),
            Arc::clone(&store),
            telemetry.clone(),
            config.data_dir.join("raft"),
            live.clone(),
        );
        let self_repair = SelfRepair::new(
            node.clone(),
            Arc::clone(&store),
            integrity.clone(),
            telemetry.clone(),
            config.data_dir.clone(),
        );
        let fence = Arc::new(Fence::open(&config.data_dir));
        let history = HistorySource::new(Arc::clone(&store), config.data_dir.join("tmp"));
        let own_address = HeaderValue::from_str(&config.address())
            .map_err(|e| format!("the node's address can't be used in a header: {e}"))?;
        let app = App(Arc::new(Parts {
            submissions,
            daemons: check_in::Daemons::open(&config.data_dir),
            probes: Default::default(),
            last_comparison: Default::default(),
            metrics_warning: Default::default(),
            start_warning: Default::default(),
            integrity,
            self_repair,
            fence,
            node,
            store,
            dispatch,
            telemetry,
            logs,
            sampler,
            config,
            live,
            started_at,
            forwarding,
            access,
            connections,
            own_address,
            history,
            own_names,
            store_queries,
        }));
        crate::gauges::register(&app);
        Ok(app)
    }

    /// Refuses a client a copy of the database if it would leave the log too little disk space.
    pub(crate) fn admit_copy(&self) -> ApiResult<()> {
        let bytes = std::fs::metadata(self.config.db_path()).map_or(0, |found| found.len());
        self.node.capacity().admit_copy(bytes).map_err(|error| problem::of_proposal(&error, None))
    }

    /// Address of the leader of this view.
    pub fn leader_address_of(&self, view: &RaftView) -> Option<String> {
        let leader = view.leader.as_deref()?;
        if leader == self.node.node_id() {
            return Some(self.config.address());
        }
        self.node.address_of(leader)
    }

    /// Address of the leader, as this node knows it.
    pub fn leader_address(&self) -> Option<String> {
        self.leader_address_of(&self.node.view())
    }

    /// Proposes a command; a failure or a refusal is a problem.
    pub async fn propose(&self, command: Command) -> ApiResult<AppliedCommand> {
        let ids = task_log::Ids::of(&command);
        let submits = submissions::submits(&command);
        let outcome = self.node.propose(command).await;
        if submits {
            self.count_submission(&outcome);
        }
        let applied = outcome.map_err(|error| problem::of_proposal(&error, self.leader_address()))?;
        task_log::proposed(request_id::current().as_deref(), &ids, applied.index);
        match applied.reply {
            Reply::Refused { code, detail } => Err(ApiError::new(code, detail).with_leader(
                matches!(code, ErrorCode::Overloaded | ErrorCode::Maintenance).then(|| self.config.address()),
            )),
            _ => Ok(applied),
        }
    }
}

/// The routes of the table that `fits` chooses.
fn routes(fits: impl Fn(&Endpoint) -> bool) -> Router<App> {
    let rows = table().endpoints().iter().filter(|row| fits(row));
    rows.fold(Router::new(), |router, row| router.route(row.path, row.handler.clone()))
}

/// The API and the peers' paths, as one port serves them.
pub fn served(app: App) -> Routes {
    let for_peers = |row: &Endpoint| row.allowed == RouteAccess::Peers;
    let around = from_fn_with_state(app.clone(), layers::of_this_node);
    let led = routes(|row| row.led).layer(from_fn_with_state(app.clone(), layers::of_the_leader));
    let own = routes(|row| !row.led && !for_peers(row)).layer(around.clone());
    let peers = routes(for_peers)
        .layer(from_fn_with_state(app.access.clone(), access::check))
        .layer(from_fn_with_state(app.clone(), guard::stand_before));
    let router = led
        .merge(own)
        .merge(peers)
        .fallback(unknown_endpoint.layer(around.clone()))
        .method_not_allowed_fallback(method_not_allowed.layer(around))
        .with_state(app.clone());
    Routes { router, shortcut: shortcut::for_submissions(app) }
}

async fn unknown_endpoint(request: Request) -> ApiError {
    let (method, path) = (request.method(), request.uri().path());
    ApiError::new(ErrorCode::UnknownEndpoint, format!("there is no {method} {path}"))
}

async fn method_not_allowed(request: Request) -> ApiError {
    let (method, path) = (request.method(), request.uri().path());
    ApiError::new(ErrorCode::MethodNotAllowed, format!("{path} does not support {method}"))
}

/// A fresh id for a task, a lease or an operation: sorted by time, unique across nodes.
pub(crate) fn fresh_id() -> String {
    ulid::Ulid::generate().to_string()
}

#[cfg(test)]
mod tests;
