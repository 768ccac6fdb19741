//! The state of the router: the node and its services, wired together.
//!
//! Only handlers and layers receive an [`App`]. A service receives the parts that it needs, in [`App::new`].

use crate::Entrance;
use crate::layers::overflow::Reserve;
use crate::layers::{forward, guard, request_id};
use crate::problem::{self, ApiError, ApiResult};
use crate::store_queries;
use api::ErrorCode;
use api::task::ReportedStatus;
use axum::extract::FromRef;
use axum::http::HeaderValue;
use coordinator_config::Config;
use coordinator_config::access::Access;
use coordinator_config::access::outbound::NodeClient;
use coordinator_config::live::Live;
use coordinator_core::command::{Command, Reply};
use coordinator_core::upgrade::WAITING_FOR_LOST_WORKERS;
use coordinator_node::{AppliedCommand, Node, RaftView};
use coordinator_services::admission::Admission;
use coordinator_services::callers::Callers;
use coordinator_services::clean_up::CleanUp;
use coordinator_services::crash_log::CrashLog;
use coordinator_services::daemons::Daemons;
use coordinator_services::dispatch::Dispatch;
use coordinator_services::divergence::Comparisons;
use coordinator_services::drill::AnnouncedDrill;
use coordinator_services::fence::Fence;
use coordinator_services::health::{NodeHealth, Sampler};
use coordinator_services::history::{HistoryKeeper, HistorySource};
use coordinator_services::integrity::Integrity;
use coordinator_services::piece_cache::PieceCache;
use coordinator_services::probe::Probes;
use coordinator_services::revoked_tokens::RevokedTokens;
use coordinator_services::run_variables::RunVariables;
use coordinator_services::safeguards::Safeguards;
use coordinator_services::self_repair::SelfRepair;
use coordinator_services::start_watch::StartWatch;
use coordinator_services::statements::Statements;
use coordinator_services::submissions::{self, Submissions};
use coordinator_services::{backup, gauges};
use coordinator_store::Store;
use coordinator_telemetry::ring::LogRing;
use coordinator_telemetry::{Telemetry, task_log};
use listener::connections::Limit;
use listener::names::Names;
use listener::orders::OrderBook;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// What every handler works with. Each layer clones it for each request, so a clone copies only one `Arc`.
#[derive(Clone)]
pub struct App(Arc<Parts>);

impl std::ops::Deref for App {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}

/// The parts of an [`App`]. The public ones are those that the program starts, stops or reconfigures.
pub struct Parts {
    pub(crate) node: Node,
    pub(crate) store: Arc<Store>,
    pub(crate) telemetry: Telemetry,
    /// The last log lines.
    pub(crate) logs: LogRing,
    /// The config that the node was started with.
    pub config: Arc<Config>,
    /// The effective config, and the outcome of reloads.
    pub(crate) live: Live,
    pub(crate) started_at: Instant,

    /// Decides whether this node would accept a submission.
    pub(crate) admission: Arc<Admission>,
    /// Finds the callers that this node keeps refusing.
    pub callers: Arc<Callers>,
    /// Frees descriptors, disk space and memory that the node uses.
    pub(crate) clean_up: Arc<CleanUp>,
    /// Explains a divergence by comparing this node's records with a peer's.
    pub comparisons: Arc<Comparisons>,
    /// The check-ins of the recovery daemons.
    pub(crate) daemons: Daemons,
    /// The conditions that daemons and workers have sent to this node.
    pub(crate) statements: Statements,
    /// The leader's side of the worker protocol.
    pub(crate) dispatch: Dispatch,
    /// The drill that was announced to this node.
    pub drill: AnnouncedDrill,
    /// This node's own crashes.
    pub crash_log: Arc<CrashLog>,
    /// Refuses a repair request that arrives after its sender has lost the right to repair.
    pub(crate) fence: Fence,
    pub health: Arc<NodeHealth>,
    /// Answers the peers' requests for this node's history.
    pub(crate) history: HistorySource,
    pub integrity: Integrity,
    /// Maintains this node's history, and carries out an operator's commands about it.
    pub keeper: Arc<HistoryKeeper>,
    pub piece_cache: Arc<PieceCache>,
    /// Tests whether a submission would succeed.
    pub(crate) probes: Arc<Probes>,
    pub revoked_tokens: Arc<RevokedTokens>,
    /// The values of the variables that runs pass by name.
    pub run_variables: Arc<RunVariables>,
    /// The newest measurements of this node.
    pub(crate) sampler: Sampler,
    pub self_repair: SelfRepair,
    /// Watches the config, the files and the program that the next start needs.
    pub start_watch: Arc<StartWatch>,
    /// The recent changes that this node has noticed.
    pub(crate) changes: program::changes::RecentChanges,
    /// Counts failed submissions.
    pub(crate) submissions: Arc<Submissions>,

    /// Who may do what.
    pub access: Access,
    /// The limit on connections to this node.
    pub connections: Arc<Limit>,
    /// The client that forwards to the leader.
    pub(crate) forwarding: NodeClient,
    /// Issues tickets, and remembers the answers to orders.
    pub(crate) orders: OrderBook,
    /// This node's address, as a header value.
    pub(crate) own_address: HeaderValue,
    /// The host names under which this node may be called.
    pub(crate) own_names: Arc<Names>,
    /// Why `/metrics` is not served, though it should be.
    pub metrics_warning: OnceLock<String>,
    /// The runtime that serves uploads and downloads of pieces.
    pub(crate) piece_threads: tokio::runtime::Handle,
    /// A permit for each database query that may wait or run.
    pub(crate) store_queries: Arc<Semaphore>,
}

impl FromRef<App> for Node {
    fn from_ref(app: &App) -> Node {
        app.node.clone()
    }
}

/// Completes the access rules with the saved changes to logins and with the revoked tokens. The *entrance* holds the
/// parts of a node that exist once it binds its port. Call this when the data directory is locked and the state machine
/// exists.
fn open_access(
    entrance: &Entrance,
    config: &Config,
    node: &Node,
) -> std::io::Result<(Access, Arc<RevokedTokens>)> {
    let access = entrance.access.clone();
    if let Some(logins) = access.logins() {
        logins.detect_and_save_changes(&config.data_dir)?;
    }

    let revoked = Arc::new(RevokedTokens::open(node, &config.data_dir)?);
    let revoked_for_check = Arc::clone(&revoked);
    Ok((access.with_revocations(move |id| revoked_for_check.contains(id)), revoked))
}

impl App {
    /// Keeps the node's list of changes current until it is aborted.
    pub async fn watch_changes(self) {
        let app = self.clone();
        let holds = Box::new(move || app.daemons.holds().holds);
        coordinator_services::changes::run(self.node.clone(), self.live.clone(), holds, self.changes.clone())
            .await
    }

    /// Creates the services that routes use, and registers their gauges.
    pub fn new(
        node: Node,
        store: Arc<Store>,
        dispatch: Dispatch,
        telemetry: Telemetry,
        logs: LogRing,
        sampler: Sampler,
        entrance: &Entrance,
    ) -> Result<App, String> {
        let live = entrance.live.clone();
        let config = live.config();
        let data_dir = &config.data_dir;
        let unread = |error: std::io::Error| {
            format!("{error}; check the disk and the file's owner, and start the node again")
        };
        let (access, revoked_tokens) = open_access(entrance, &config, &node).map_err(unread)?;
        let forwarding = NodeClient::new(access.tls().cloned(), forward::configure_client)
            .map_err(|e| format!("can't create the forwarding client: {e}"))?;
        let own_address = HeaderValue::from_bytes(config.address().as_bytes())
            .map_err(|e| format!("the node's address can't be used in a header: {e}"))?;
        telemetry.set_serves_tls(config.enable_tls);

        let connections = Arc::clone(&entrance.connections);
        let submissions = Arc::new(Submissions::default());
        connections.on_overflow(Arc::new(Reserve(submissions.clone())));
        let callers = Arc::new(Callers::open(data_dir));
        connections.on_failed_handshake(callers.clone());
        let admission = Arc::new(Admission::new(node.clone(), connections.clone(), submissions.clone()));
        let log_dir = data_dir.join("raft");
        let integrity = Integrity::new(node.clone(), store.clone(), telemetry.clone(), log_dir, live.clone());
        let self_repair = SelfRepair::new(
            node.clone(),
            store.clone(),
            integrity.clone(),
            telemetry.clone(),
            data_dir.clone(),
        );
        let health = NodeHealth::new(
            node.clone(),
            store.clone(),
            sampler.clone(),
            integrity.clone(),
            self_repair.clone(),
            live.clone(),
        );

        let piece_threads = coordinator_node::threads::pieces()?;
        // The piece cache gets its own client, so that no other call to a peer shares a connection that the piece threads
        // drive.
        let outbound = access.outbound().map_err(|e| format!("can't create the client for pieces: {e}"))?;
        let piece_cache = Arc::new(PieceCache::new(
            node.clone(),
            live.clone(),
            outbound,
            piece_threads.clone(),
            telemetry.meter(),
        ));
        let clean_up = CleanUp::new(
            node.clone(),
            store.clone(),
            integrity.clone(),
            sampler.clone(),
            piece_cache.clone(),
            live.clone(),
        );

        let app = App(Arc::new(Parts {
            clean_up: Arc::new(clean_up),
            comparisons: Arc::new(Comparisons::new(node.clone(), access.clone(), data_dir)),
            daemons: Daemons::open(data_dir).map_err(unread)?,
            changes: Default::default(),
            statements: Statements::default(),
            drill: AnnouncedDrill::default(),
            crash_log: Arc::new(CrashLog::open(data_dir, node.node_id())),
            fence: Fence::open(data_dir),
            health: Arc::new(health),
            history: HistorySource::new(node.clone(), store.clone(), integrity.clone(), data_dir.join("tmp")),
            keeper: HistoryKeeper::new(node.clone(), store.clone(), integrity.clone(), live.clone()).into(),
            probes: Arc::new(Probes::new(node.clone(), admission.clone())),
            run_variables: Arc::new(RunVariables::new(node.clone())),
            start_watch: Arc::new(StartWatch::new(node.node_id().to_owned(), live.clone())),
            own_names: Arc::clone(&entrance.own_names),
            orders: OrderBook::default(),
            metrics_warning: OnceLock::new(),
            store_queries: Arc::new(Semaphore::new(store_queries::MAX_QUERIES)),
            started_at: entrance.started_at,
            node,
            store,
            telemetry,
            logs,
            config,
            live,
            admission,
            callers,
            dispatch,
            integrity,
            piece_cache,
            piece_threads,
            sampler,
            self_repair,
            submissions,
            access,
            revoked_tokens,
            connections,
            forwarding,
            own_address,
        }));
        app.register_gauges();
        Ok(app)
    }

    fn register_gauges(&self) {
        let meter = self.telemetry.meter();
        gauges::page_drill(meter, self.drill.clone());
        gauges::repeated_crashes(meter, Arc::clone(&self.crash_log));
        gauges::node(meter, &self.node, &self.live);
        gauges::store(meter, &self.node, &self.store);
        gauges::process(meter, &self.sampler, &self.logs, &self.live, self.started_at);
        gauges::connections(meter, &self.connections, &self.access);
        gauges::waiting(meter, &self.dispatch);
        gauges::work(meter, &self.node, &self.dispatch);
        gauges::health(meter, &self.health);
        gauges::admission(meter, &self.admission, &self.submissions);
        backup::last::publish_saved(&self.config.data_dir, &self.telemetry);
    }

    /// The service that checks this node's safeguards.
    pub fn safeguards(&self) -> Safeguards {
        Safeguards {
            node: self.node.clone(),
            live: self.live.clone(),
            access: self.access.clone(),
            sampler: self.sampler.clone(),
            piece_cache: Arc::clone(&self.piece_cache),
            start_watch: Arc::clone(&self.start_watch),
        }
    }

    /// Applies the connection limit and the host names of each reloaded config.
    pub fn follow_config(&self) {
        let connections = Arc::clone(&self.connections);
        let own_names = Arc::clone(&self.own_names);
        self.live.on_reload(move |config| {
            connections.set(config.max_concurrent_connections);
            own_names.set(guard::own_names(config));
        });
    }

    /// Refuses an export or a backup of the database if it would leave too little disk space for the Raft log.
    pub(crate) fn admit_copy(&self) -> ApiResult<()> {
        let bytes = std::fs::metadata(self.config.db_path()).map_or(0, |found| found.len());
        self.node.capacity().admit_copy(bytes).map_err(|error| problem::proposal_error(&error, None))
    }

    /// Address of the leader of this view.
    pub(crate) fn leader_address_of(&self, view: &RaftView) -> Option<String> {
        let leader = view.leader.as_deref()?;
        if leader == self.node.node_id() {
            return Some(self.config.address());
        }
        self.node.address_of(leader)
    }

    /// Address of the leader, as this node knows it.
    pub(crate) fn leader_address(&self) -> Option<String> {
        self.leader_address_of(&self.node.view())
    }

    /// Slows a client down to the pace of the database, whose backlog would otherwise overflow on all nodes at once. The
    /// wait is bounded, so that a database that hangs does not stop the cluster.
    async fn wait_for_store(&self) {
        let deadline = Instant::now() + Duration::from_secs(2);
        while self.store.is_crowded() && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Adds a remark to the `error` of a task that could not be started, if a finalized cluster would let it wait.
    fn explain_missed_wait(&self, token: u64, error: &mut Option<String>) {
        let machine = self.node.machine();
        if let Err(why) = WAITING_FOR_LOST_WORKERS.check(machine.version())
            && machine.only_lost_workers_are_left(token)
        {
            let reported = error.as_deref().unwrap_or("the task could not be started");
            *error = Some(format!("{reported} ({why})"));
        }
    }

    /// Proposes a command and waits until it is applied. Returns an error if the proposal fails, or if the state
    /// machine refuses the command.
    pub(crate) async fn propose(&self, mut command: Command) -> ApiResult<AppliedCommand> {
        let ids = task_log::Ids::from_command(&command);
        let is_submission = submissions::submits(&command);
        let fills_database = is_submission || matches!(command, Command::Complete { .. });
        if fills_database && self.store.is_crowded() {
            Box::pin(self.wait_for_store()).await;
        }
        if let Command::Complete { token, status: ReportedStatus::NotRun, error, .. } = &mut command {
            self.explain_missed_wait(*token, error);
        }

        let outcome = self.node.propose(command).await;
        if is_submission {
            self.submissions.count(&self.node, &outcome);
        }

        let applied = outcome.map_err(|error| problem::proposal_error(&error, self.leader_address()))?;
        task_log::proposed(request_id::current().as_deref(), &ids, applied.index);
        match applied.reply {
            Reply::Refused { code, detail, .. } => {
                // Only a leader's proposal gets this far, so the leader's address is this node's own.
                let names_leader = matches!(code, ErrorCode::Overloaded | ErrorCode::Maintenance);
                Err(ApiError::new(code, detail).with_leader(names_leader.then(|| self.config.address())))
            }
            _ => Ok(applied),
        }
    }
}
