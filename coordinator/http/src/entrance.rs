//! The *entrance* answers on a node's port until the [`App`](crate::App) exists, which needs the data directory and the
//! database.
//!
//! Health, status and report say that the node is starting. A request for the leader waits briefly and is then refused,
//! so that its client asks another node. Every other request waits longer for the start. Connections stay open when the
//! running node takes over.
//!
//! Invariant: the guard, the tokens and the roles are those of the running node.

mod answers;

use crate::layers::{access, directions, guard};
use crate::problem::ApiError;
use crate::route_table::table;
use api::ErrorCode;
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use coordinator_config::access::Access;
use coordinator_config::access::peers::PROOF;
use coordinator_config::live::Live;
use coordinator_node::start_meter::StartMeter;
use coordinator_services::revoked_tokens;
use listener::connections::Limit;
use listener::names::Names;
use listener::routes::Routes;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// For this long after the start, even health and status requests wait for the running node. So a process that fails at
/// once is never seen as running.
const QUICK_START: Duration = Duration::from_millis(500);
/// How long a request for the leader waits for the start to end.
const CLIENT_WAIT: Duration = Duration::from_secs(1);
/// How long any other request of a client waits for the start to end.
const LONGEST_WAIT: Duration = Duration::from_secs(8);

/// The parts of a node that exist from the moment it binds its port.
pub struct Entrance {
    /// The config, which can be reloaded while the node runs.
    pub(crate) live: Live,
    /// Who may do what.
    pub access: Access,
    /// The limit on connections to this node.
    pub connections: Arc<Limit>,
    /// The host names under which this node may be called.
    pub(crate) own_names: Arc<Names>,
    /// Identifies this process in all of its reports.
    pub boot_nonce: u64,
    pub(crate) started_at: Instant,
    /// Measures the stages that come before there is a node.
    pub meter: StartMeter,
    /// The routes of the running node, once [`Entrance::open`] has set them.
    running: Arc<OnceLock<Routes>>,
    /// Wakes the waiting requests when `running` is set.
    opened: CancellationToken,
}

impl Entrance {
    /// Reads the keys, the revoked tokens and the saved changes to logins. It changes no file, because the data directory
    /// is not locked yet.
    pub fn new(live: Live, boot_nonce: u64) -> Result<Arc<Entrance>, String> {
        let config = live.config();
        let access = Access::from_config(&config).map_err(|e| e.to_string())?;
        if let Some(logins) = access.logins() {
            logins.read_changes(&config.data_dir);
        }
        let revoked = if access.requires_token() {
            revoked_tokens::read_copy(&config.data_dir)
        } else {
            Default::default()
        };

        Ok(Arc::new(Entrance {
            access: access.with_revocations(move |id| revoked.contains(id)),
            connections: Limit::new(config.max_concurrent_connections),
            own_names: Arc::new(Names::new(guard::own_names(&config))),
            started_at: Instant::now(),
            meter: StartMeter::default(),
            running: Arc::default(),
            opened: CancellationToken::new(),
            boot_nonce,
            live,
        }))
    }

    /// What the port serves, before and after [`Entrance::open`].
    pub fn routes(self: &Arc<Self>) -> Routes {
        let leader_rows = table().endpoints().iter().filter(|row| row.leader_only);
        let leader_routes = leader_rows.fold(Router::new(), |router, row| {
            router.route(row.path, row.answered_by(wait_briefly_for_start))
        });

        let router = answers::routes()
            .merge(leader_routes)
            .layer(from_fn_with_state(self.access.clone(), access::check))
            .layer(from_fn_with_state(Arc::clone(self), while_starting))
            // The fallbacks skip the checks above, because the running node checks those requests itself.
            .fallback(wait_for_start)
            .method_not_allowed_fallback(wait_for_start)
            .with_state(Arc::clone(self));
        Routes::from(router).until(Arc::clone(&self.running))
    }

    /// Hands all requests to the running node's routes, including those that wait.
    pub fn open(&self, routes: Routes) {
        let _ = self.running.set(routes);
        self.opened.cancel();
    }

    /// Waits up to `wait_limit` for the running node's routes.
    async fn wait_for_running_routes(&self, wait_limit: Duration) -> Option<&Routes> {
        let _ = tokio::time::timeout(wait_limit, self.opened.cancelled()).await;
        self.running.get()
    }
}

/// Lets the running node answer if it starts within [`QUICK_START`]. Otherwise checks the request, and passes it to the
/// entrance's own routes.
async fn while_starting(State(entrance): State<Arc<Entrance>>, request: Request, next: Next) -> Response {
    let wait_limit = QUICK_START.saturating_sub(entrance.started_at.elapsed());
    let Some(running) = entrance.wait_for_running_routes(wait_limit).await else {
        return match guard::check_names(&entrance.own_names, &request) {
            Err(refusal) => refusal.into_response(),
            Ok(()) if request.headers().contains_key(api::CLUSTER) => directions::other_cluster("none"),
            Ok(()) => next.run(request).await,
        };
    };
    running.answer_again(request).await
}

/// Handles a request that only the leader can answer. Refuses it unless the node starts within [`CLIENT_WAIT`].
async fn wait_briefly_for_start(State(entrance): State<Arc<Entrance>>, request: Request) -> Response {
    match entrance.wait_for_running_routes(CLIENT_WAIT).await {
        Some(running) => running.answer_again(request).await,
        None => {
            let why = format!(
                "{}; nothing was done. Ask another node, or try again later",
                answers::activity(&entrance)
            );
            ApiError::new(ErrorCode::Unavailable, why).into_response()
        }
    }
}

/// Handles a request for which the entrance has no route, by waiting for the running node to answer it.
async fn wait_for_start(State(entrance): State<Arc<Entrance>>, request: Request) -> Response {
    // A peer's request waits without limit, since the peer has its own timeout. A refusal from here would carry no
    // proof of the cluster secret, so the peer would conclude that this node has a different secret.
    let is_from_peer = request.uri().path().starts_with("/raft/") || request.headers().contains_key(PROOF);
    let wait_limit = if is_from_peer { Duration::MAX } else { LONGEST_WAIT };

    match entrance.wait_for_running_routes(wait_limit).await {
        Some(running) => running.answer_again(request).await,
        None => {
            let why = "this node is still starting; nothing was done. Ask another node, or try again later";
            ApiError::new(ErrorCode::Unavailable, why).into_response()
        }
    }
}
