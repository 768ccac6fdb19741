//! Starts one node, keeps it running, and shuts it down in order.
//!
//! A node first binds its ports, and answers requests by saying that it is starting (see [`Entrance`]). It then opens
//! its data directory and its database, starts its background tasks, serves the full API, and starts Raft.
//!
//! Two records tell others that a node has not crashed. The *goodbye* is a message to its peers. The *stop mark* is a
//! file in its data directory, which the recovery daemon on its host reads.

use crate::boot;
use api::start::StartStage;
use coordinator_config::Config;
use coordinator_config::access::Access;
use coordinator_config::live::Live;
use coordinator_http::{App, Entrance};
use coordinator_node::Node;
use coordinator_node::events::NewEvent;
use coordinator_node::raft::identity::{self, Identity};
use coordinator_node::raft::{data_dir, start_over};
use coordinator_node::repair::{force_sync, state_recovery};
use coordinator_services::dispatch::Dispatch;
use coordinator_services::health::{self, Sampler};
use coordinator_services::{backup, event_watch, keyring_watch};
use coordinator_store::{OnWritten, Store, StoreOptions};
use coordinator_telemetry::Telemetry;
use coordinator_telemetry::ring::LogRing;
use listener::{bind, connections};
use program::stop_mark::StopMark;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// How long the store may take to close, and how long the stop mark may take to be written.
const CLOSE_LIMIT: Duration = Duration::from_secs(10);
/// How long a node keeps accepting connections after it has transferred leadership.
///
/// The other nodes forward requests to it until they learn of the new leader. If a connection were closed during a
/// request, the outcome of that request would be unknown.
const LINGER_AFTER_HANDOVER: Duration = Duration::from_millis(500);
/// How long the last metrics, log lines and spans may take to reach their collector.
pub const FLUSH_LIMIT: Duration = Duration::from_secs(3);
/// How long requests in flight may take to finish after the node was asked to stop.
const STOP_DRAIN_LIMIT: Duration = Duration::from_secs(3);
/// How long requests in flight may take before a restart for a repair. Only the workers' long polls are left by then.
const RESTART_DRAIN_LIMIT: Duration = Duration::from_millis(300);

/// A node warns if its limit on open files allows fewer client connections than this, and fewer than configured.
const FEW_CONNECTIONS: usize = 1_000;
/// How many connections the Prometheus endpoint accepts at once.
const SCRAPE_CONNECTIONS: usize = 64;

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The node's files can't be used.
    #[error(transparent)]
    Files(#[from] coordinator_node::raft::DataError),
    /// A port can't be bound.
    #[error(
        "can't listen on {address} (`{key}`): {source}; is another process using the port? `ss -ltnp` shows which"
    )]
    Bind {
        address: String,
        /// The key of the config that names the port.
        key: &'static str,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The part of the node that `what` names can't be set up.
    #[error("{what}: {why}")]
    Part { what: &'static str, why: String },
}

/// Returns a function for `map_err` that attributes an error to the part `what`.
fn part_failed(what: &'static str) -> impl FnOnce(String) -> ServeError {
    move |why| ServeError::Part { what, why }
}

/// The options of a node that come from the command line, and not from its config.
#[derive(Debug, Clone, Copy, Default)]
pub struct ServeOptions {
    /// Whether the node replaces its state with that of the majority, once.
    pub force_sync: bool,
}

/// Why a node ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerExit {
    /// The node was asked to stop.
    Stopped,
    /// The process has to restart, so that it loads what has been prepared on the disk.
    Restart,
}

/// Runs a node until `stop` is cancelled or the node has to restart. The caller must have set up logging.
pub async fn serve(
    live: Live,
    logs: LogRing,
    export: otlp::Export,
    stop: CancellationToken,
    options: ServeOptions,
) -> Result<ServerExit, ServeError> {
    let config = live.config();
    program::descriptors::raise_limit();

    // This channel gives the watchdog's task the `App` for as long as the node serves.
    let (watchdog_sender, watchdog_receiver) = watch::channel(None);
    tokio::spawn(feed_watchdog(watchdog_receiver));

    // The ports come first, because a node that can't be reached must not touch its files.
    let binding = boot::showing_conditions(&config.node_id, Sockets::bind(&live));
    let Some(sockets) = stop.run_until_cancelled(binding).await.transpose()? else {
        mark_stop(&config.data_dir);
        return Ok(ServerExit::Stopped);
    };

    // Answer requests with "starting", and open the files meanwhile. Whatever waits for the disk runs on another thread.
    let boot_nonce = identity::new_boot_nonce()?;
    let entrance = run_blocking({
        let live = live.clone();
        move || Entrance::new(live, boot_nonce).map_err(part_failed("HTTP"))
    })
    .await?;
    let mut listeners = Listeners::begin(sockets.api, &entrance);
    let Opened { app, node, store, telemetry, dispatch, wants_force_sync } = run_blocking({
        let config = Arc::clone(&config);
        let entrance = Arc::clone(&entrance);
        move || open(&config, &entrance, logs, export, options)
    })
    .await?;

    // Start the background tasks. The dispatcher and the reconciler are kept apart, because they stop last.
    let dispatcher = dispatch.spawn();
    let member_reconciler = coordinator_node::members::member_reconciler::spawn(node.clone(), live.clone());
    let _ = watchdog_sender.send(Some(app.clone()));
    let shutdown = CancellationToken::new();
    let background_tasks = spawn_background_tasks(&app, &node, &store, &config, &shutdown);

    warn_of_few_files(&config, &app.connections);
    follow_config(&live, &node, &app);
    node.set_outbound(app.access.outbound().map_err(|e| part_failed("access")(e.to_string()))?);

    // The routes take `app`, and the shutdown needs these two parts of it.
    let self_repair = app.self_repair.clone();
    let crash_log = Arc::clone(&app.crash_log);

    // Serve the full API.
    listeners.serve_metrics(sockets.metrics, &app);
    entrance.open(coordinator_http::served(app));
    let bound = config.bind_host().unwrap_or("all addresses");
    tracing::info!(node_id = %config.node_id, address = %config.address(), bound, "listening");
    program::systemd::ready();

    // Run Raft until the node has to stop or to restart. Everything after this paragraph is the shutdown.
    let raft_starter = keep_raft_running(&node, &config, &store, telemetry, wants_force_sync);
    let restart = node.restart_token().clone();
    tokio::select! { () = stop.cancelled() => {}, () = restart.cancelled() => {} }
    let ended = if stop.is_cancelled() { ServerExit::Stopped } else { ServerExit::Restart };
    tracing::info!(?ended, "stopping");

    // Record at once that this is no crash, because a supervisor may kill the process before the shutdown is complete.
    // Another thread does that, because a disk that hangs must not delay the transfer of leadership.
    let data_dir = config.data_dir.clone();
    let recording_stop = tokio::task::spawn_blocking(move || {
        crash_log.retire();
        if ended == ServerExit::Stopped {
            mark_stop(&data_dir)
        }
    });

    // Stop the background tasks, so that none begins new work.
    watchdog_sender.send_replace(None);
    raft_starter.abort();
    shutdown.cancel();
    for task in background_tasks {
        task.abort();
    }

    // Hand over to the other nodes, and finish the requests in flight.
    leave_cluster(&node, &config, ended).await;
    let drain_limit = match ended {
        ServerExit::Stopped => STOP_DRAIN_LIMIT,
        ServerExit::Restart => RESTART_DRAIN_LIMIT,
    };
    listeners.drain(drain_limit).await;

    // The next start needs the newest snapshot. If it is damaged, replace it now, while the state is still in memory.
    self_repair.secure_snapshot().await;

    node.stop().await;
    dispatcher.abort();
    member_reconciler.abort();
    close_store(store).await;

    if tokio::time::timeout(CLOSE_LIMIT, recording_stop).await.is_err() {
        program::passing!(warn, "the mark of this shutdown was not written to disk in time");
    }
    tracing::info!("stopped");
    Ok(ended)
}

/// A node that has opened its data directory and its database. Raft does not run yet.
struct Opened {
    app: App,
    node: Node,
    store: Arc<Store>,
    telemetry: Telemetry,
    dispatch: Dispatch,
    /// Whether `--force-sync` was given and still has to be carried out.
    wants_force_sync: bool,
}

/// Opens the node's files, stage by stage, and creates its services.
fn open(
    config: &Config,
    entrance: &Entrance,
    logs: LogRing,
    export: otlp::Export,
    options: ServeOptions,
) -> Result<Opened, ServeError> {
    // The meter records which stage the start is in, for the node's reports.
    let meter = &entrance.meter;
    let (mut identity, wants_force_sync) =
        meter.during(StartStage::DataDirectory, || open_identity(config, options))?;

    // The boot nonce is a random number that identifies this process. The entrance has already reported its own, so
    // the node must keep that one. Observers would take a different nonce for a restart.
    identity.boot_nonce = entrance.boot_nonce;

    let telemetry = Telemetry::exporting(&config.node_id, export, config.enable_prometheus)
        .map_err(part_failed("metrics"))?;
    if let Some(founding) = identity.founding() {
        telemetry.set_cluster_id(&founding.cluster_id);
    }
    let store = Arc::new(meter.during(StartStage::Database, || open_store(config, &telemetry)));

    // Creating the services counts as work on the data directory. They read their own small files, and the sampler
    // walks through the whole directory.
    meter.during(StartStage::DataDirectory, || {
        let node = Node::new(identity, config)?;
        let sampler = Sampler::start(node.clone(), config.data_dir.clone())
            .map_err(|e| ServeError::Part { what: "resource sampling", why: e.to_string() })?;
        let dispatch = Dispatch::new(node.clone(), config.election_timeout_max);
        dispatch.postpone_holds_while_downgrade_is_possible(&store);

        let app = App::new(
            node.clone(),
            Arc::clone(&store),
            dispatch.clone(),
            telemetry.clone(),
            logs,
            sampler,
            entrance,
        )
        .map_err(part_failed("HTTP"))?;
        Ok(Opened { app, node, store, telemetry, dispatch, wants_force_sync })
    })
}

/// Runs a step of the start on a thread that may block.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ServeError> + Send + 'static,
) -> Result<T, ServeError> {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.map_err(|error| ServeError::Part { what: "the start", why: error.to_string() })?
}

async fn close_store(store: Arc<Store>) {
    let closed = tokio::task::spawn_blocking(move || store.close());
    if !matches!(tokio::time::timeout(CLOSE_LIMIT, closed).await, Ok(Ok(()))) {
        program::passing!(warn, "the store did not close cleanly; it catches up at the next start");
    }
}

/// Passes each reloaded config to the parts that can apply it without a restart.
fn follow_config(live: &Live, node: &Node, app: &App) {
    let node = node.clone();
    live.on_reload(move |config| node.apply_config(config));
    app.follow_config();
}

/// Feeds systemd's watchdog, which kills the process if the feeding stops.
///
/// The feeding stops only if the node is stuck, and has no reason to be spared, such as a quorum that depends on it.
///
/// `serving_app` is `None` while the node starts or stops. The watchdog is always fed then, because those phases have
/// time limits of their own.
async fn feed_watchdog(serving_app: watch::Receiver<Option<App>>) {
    let Some(interval) = program::systemd::watchdog_interval() else { return };
    let may_be_killed =
        |app: &App| !health::makes_progress(&app.health.vitals()) && app.why_spared().is_none();

    loop {
        if !serving_app.borrow().as_ref().is_some_and(may_be_killed) {
            program::systemd::feed_watchdog();
        }
        // Alerts say that a frozen process is killed after the watchdog's limit. But systemd counts from the last
        // feeding, not from the freeze. Feeding at least once a second keeps those two times close.
        tokio::time::sleep(interval.min(Duration::from_secs(1))).await;
    }
}

/// Warns if the limit on open files leaves room for only a few client connections.
fn warn_of_few_files(config: &Config, limit: &connections::Limit) {
    let connections = limit.most();
    let wanted = config.max_concurrent_connections;
    if connections < wanted.min(FEW_CONNECTIONS) {
        let files = program::descriptors::limit();
        program::passing!(
            warn,
            "at most {connections} client connections are served, not {wanted} (`max_concurrent_connections`): this process may open only {files} files; LimitNOFILE= of a systemd unit or --ulimit nofile= of a container raises that"
        );
    }
}

/// The sockets that a node listens on.
struct Sockets {
    api: TcpListener,
    /// `None` if Prometheus is turned off, or if another process has its default port.
    metrics: Option<TcpListener>,
}

impl Sockets {
    /// Binds the ports, after waiting for the files and addresses that a booting machine may provide late.
    async fn bind(live: &Live) -> Result<Sockets, ServeError> {
        let config = &*live.config();
        boot::wait_for_files(config).await;
        let api = listen(config, config.port, "port").await?;
        if !config.enable_prometheus {
            return Ok(Sockets { api, metrics: None });
        }

        let metrics = match listen(config, config.prometheus_port, "prometheus_port").await {
            // The default port is also that of a Prometheus server. If it is in use, the node does without it and does
            // not try again, because it would take the port from a Prometheus that is restarting.
            Err(ServeError::Bind { source, .. })
                if source.kind() == std::io::ErrorKind::AddrInUse && !live.is_set("prometheus_port") =>
            {
                None
            }
            bound => Some(bound?),
        };
        Ok(Sockets { api, metrics })
    }
}

/// Returns a function that gives the current TLS acceptor, or `None` if TLS is off.
fn tls_of(access: &Access) -> Option<connections::Tls> {
    let tls = Arc::clone(access.tls()?);
    Some(Arc::new(move || tls.acceptor()))
}

/// The tasks that answer requests.
struct Listeners {
    api: JoinHandle<()>,
    metrics: Option<JoinHandle<()>>,
    /// The task that watches the TLS certificates.
    certificates: Option<JoinHandle<()>>,
    /// Is cancelled to make the listeners stop accepting connections.
    stop_accepting: CancellationToken,
}

impl Listeners {
    /// Begins to answer on the API's port.
    fn begin(socket: TcpListener, entrance: &Arc<Entrance>) -> Listeners {
        let access = &entrance.access;
        let limit = Arc::clone(&entrance.connections);
        let stop_accepting = CancellationToken::new();

        let api = tokio::spawn(connections::serve(
            socket,
            entrance.routes(),
            limit,
            tls_of(access),
            stop_accepting.clone(),
        ));
        let certificates = access.tls().map(|tls| tokio::spawn(Arc::clone(tls).watch()));
        Listeners { api, metrics: None, certificates, stop_accepting }
    }

    /// Begins to answer Prometheus, or warns that its port was taken.
    fn serve_metrics(&mut self, socket: Option<TcpListener>, app: &App) {
        if app.config.enable_prometheus && socket.is_none() {
            let port = app.config.prometheus_port;
            let warning = format!(
                "{}: another process has port {port}; set `prometheus_port`",
                api::service::NO_METRICS
            );
            program::diagnosed!("no_metrics", warn, "{warning}");
            let _ = app.metrics_warning.set(warning);
        }

        self.metrics = socket.map(|socket| {
            let routes = coordinator_http::served_metrics(app);
            let limit = connections::Limit::new(SCRAPE_CONNECTIONS);
            tokio::spawn(connections::serve(
                socket,
                routes,
                limit,
                tls_of(&app.access),
                self.stop_accepting.clone(),
            ))
        });
    }

    /// Accepts no more connections and lets the requests in flight finish.
    async fn drain(self, limit: Duration) {
        if let Some(certificates) = self.certificates {
            certificates.abort();
        }
        self.stop_accepting.cancel();

        let all_served = async {
            let _ = self.api.await;
            if let Some(metrics) = self.metrics {
                let _ = metrics.await;
            }
        };
        if tokio::time::timeout(limit, all_served).await.is_err() {
            program::passing!(warn, "requests in flight did not finish in time and were aborted");
        }
    }
}

/// Opens this node's identity, and finishes the repairs that the previous process has prepared.
///
/// One such repair is a *forced synchronisation*, in which the node replaces its state with that of the majority. The
/// flag in the result is true if the command line asks for a new one.
fn open_identity(config: &Config, options: ServeOptions) -> Result<(Identity, bool), ServeError> {
    // If an operator has unpacked a copy of the data directory into the wrong folder, move it into place.
    data_dir::take_unpacked(&config.data_dir)?;
    data_dir::check_access(config)?;
    // If the node has decided to join as a new member, move its old state into quarantine.
    start_over::finish(config)?;

    let mut identity = Identity::open(&config.data_dir, &config.node_id)?;
    if let Err(why) = force_sync::finish(config, &mut identity, options.force_sync) {
        force_sync::give_up(&config.data_dir, &why);
    }
    data_dir::tidy(config);

    // The flag counts only once, even if it stays on the command line.
    let asked = force_sync::asked_by_flag(&config.data_dir, options.force_sync).unwrap_or_else(|why| {
        program::passing!(error, why, "can't read whether --force-sync has already been done; skipping it");
        false
    });
    // A node that is not in a cluster yet has no majority to copy from.
    let wants_force_sync = asked && identity.founded();
    Ok((identity, wants_force_sync))
}

/// Spawns the tasks with which a node checks its files, repairs itself, watches events, fetches history, and so on.
///
/// To end them all, the caller cancels `shutdown` and aborts the returned tasks.
fn spawn_background_tasks(
    app: &App,
    node: &Node,
    store: &Arc<Store>,
    config: &Arc<Config>,
    shutdown: &CancellationToken,
) -> [JoinHandle<()>; 14] {
    let scrub_interval = Duration::from_secs(config.scrub_interval_seconds);
    let scrub_cpu_share = config.scrub_cpu_percent as f64 / 100.0;
    app.integrity.spawn_scrub(scrub_interval, scrub_cpu_share, shutdown.clone());
    event_watch::spawn(node.clone(), Arc::clone(store), app.integrity.clone(), shutdown.clone());
    let fork_watch = Arc::clone(&app.comparisons).watch_for_fork(Arc::clone(store));
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(fork_watch));

    let config = Arc::clone(config);
    let name_watch = async move { boot::watch_own_name(&config).await };
    [
        tokio::spawn(app.self_repair.clone().run(shutdown.clone())),
        tokio::spawn(Arc::clone(&app.start_watch).run(shutdown.clone())),
        tokio::spawn(Arc::clone(&app.keeper).run(shutdown.clone())),
        tokio::spawn(Arc::clone(&app.crash_log).run(node.clone(), app.drill.clone())),
        tokio::spawn(Arc::clone(&app.callers).run(node.clone())),
        tokio::spawn(app.safeguards().run()),
        tokio::spawn(app.clone().watch_changes()),
        tokio::spawn(Arc::clone(&app.piece_cache).run()),
        tokio::spawn(app.access.clone().watch_keyrings()),
        tokio::spawn(backup::last::send_to_members(node.clone(), app.config.data_dir.clone())),
        tokio::spawn(keyring_watch::run(node.clone(), app.access.clone())),
        tokio::spawn(Arc::clone(&app.revoked_tokens).run(node.clone())),
        tokio::spawn(Arc::clone(&app.run_variables).run()),
        tokio::spawn(name_watch),
    ]
}

/// Spawns a task that starts Raft, and starts it again whenever the node rejoins its cluster as a new member.
fn keep_raft_running(
    node: &Node,
    config: &Arc<Config>,
    store: &Arc<Store>,
    telemetry: Telemetry,
    wants_force_sync: bool,
) -> JoinHandle<()> {
    let node = node.clone();
    let config = Arc::clone(config);
    let store = Arc::clone(store);

    tokio::spawn(async move {
        // An empty node must not found a cluster of its own if an existing cluster lists it as a member.
        node.look_for_home(&config).await;

        if wants_force_sync {
            let operation = node.operation_book().begin_cancellable("force_sync", "beginning");
            let why = "--force-sync on the command line".to_owned();
            let request = force_sync::Request { why, keep_database: false, by_hand: true };
            // If this fails, the error has been logged, and the node continues with its old state.
            let _ = force_sync::sync_state(&node, &config, &request, operation).await;
            if node.restart_token().is_cancelled() {
                return;
            }
        }

        loop {
            if let Err(why) = node.start(&config, Arc::clone(&store), telemetry.clone()).await {
                program::diagnosed!(
                    "log_damaged",
                    error,
                    why,
                    "the node is not participating; it keeps running so that it can be inspected and repaired"
                );
            }

            // Wait until the node has rejoined. Meanwhile, recover its state if it has lost that. `recover_state`
            // returns at once if there is nothing to recover, so the wait goes on after it.
            tokio::select! {
                () = node.wait_to_start_again() => {}
                () = state_recovery::recover_state(&node, &config) => node.wait_to_start_again().await,
            }
        }
    })
}

/// Transfers leadership, then tells the observers and the other nodes that this one is leaving on purpose.
async fn leave_cluster(node: &Node, config: &Config, ended: ServerExit) {
    // Leadership moves before the listeners close, so that the requests in flight here can still be answered.
    if node.hand_over().await {
        tokio::time::sleep(LINGER_AFTER_HANDOVER).await;
    }

    // The observers listen for this event, because the last node to stop has no peer left to pass its goodbye on.
    let stopping = NewEvent::new("node_stopping", node.node_id(), "the process ends on purpose");
    node.events().noticed(node.view().term, stopping);
    node.events().close();

    // The node says goodbye while it still answers, so that no peer finds it gone before learning why.
    node.say_goodbye().await;
    if ended == ServerExit::Restart {
        outdate_goodbye(&config.data_dir);
    }
}

/// Makes the lock file newer than the goodbye, so that a restart that fails counts as a crash.
///
/// The node has just said goodbye, although it means to come back. If an observer finds the node gone, it takes that
/// goodbye as proof of a deliberate stop. But it ignores a goodbye that is older than the lock file.
///
/// The file is dated one second ahead, in case the peers that received the goodbye have clocks that are ahead.
fn outdate_goodbye(data_dir: &Path) {
    let lock = std::fs::File::options().write(true).open(data_dir.join("LOCK"));
    let touched = lock.and_then(|lock| lock.set_modified(SystemTime::now() + Duration::from_secs(1)));
    if let Err(error) = touched {
        tracing::debug!(%error, "the lock file can't be touched");
    }
}

/// Marks the stop in the data directory, so that the recovery daemon does not take it for a crash.
pub fn mark_stop(data_dir: &Path) {
    if let Err(error) = StopMark::leave(data_dir) {
        let folder = data_dir.display();
        program::passing!(warn, %error, %folder, "can't record this shutdown; only the peers know that it is not a crash");
    }
}

/// Binds `port`, which the config sets under `key`.
async fn listen(config: &Config, port: u16, key: &'static str) -> Result<TcpListener, ServeError> {
    let host = config.bind_host();
    let host_key = if config.listen.is_some() { "listen" } else { "host" };
    bind::listen_when_possible(host, port, host_key).await.map_err(|source| {
        let address = coordinator_config::join_host_port(host.unwrap_or("::"), port);
        ServeError::Bind { address, key, source }
    })
}

/// Opens the node's DuckDB database.
///
/// If that fails, the node serves all the same, and reports the failure in its health. What it would have recorded in
/// the database is still in its Raft log.
fn open_store(config: &Config, telemetry: &Telemetry) -> Store {
    // These three settings are SQLite's, and are not passed to DuckDB.
    let settings: BTreeMap<String, serde_json::Value> = config
        .db_pragma
        .iter()
        .filter(|(key, _)| !["journal_mode", "synchronous", "cache_size"].contains(&key.as_str()))
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();

    // This is a closure because `Store::open` consumes the options, and `Store::broken` needs them again.
    let options = || StoreOptions {
        memory_limit_mb: config.db_memory_mb(),
        settings: settings.clone(),
        quarantine: Some(config.data_dir.join("quarantine")),
        on_batch: Some(Arc::new({
            let telemetry = telemetry.clone();
            move |effects: usize, took: Duration| telemetry.store_write(took, effects as u64)
        })),
        on_written: telemetry.traces().is_on().then(|| {
            let traces = telemetry.traces().clone();
            Arc::new(move |index| traces.written(index)) as OnWritten
        }),
        ..StoreOptions::default()
    };

    match Store::open(config.db_path(), options()) {
        Ok((store, index)) => {
            tracing::info!(index, "the database holds effects up to this index");
            store
        }
        Err(error) => {
            program::diagnosed!("database_unavailable", error, %error, "the database can't be opened; the node serves without its history");
            Store::broken(config.db_path(), options(), &error)
        }
    }
}
