//! What a node says about itself before it has opened its data. The answers look like those of a running node that has
//! not started Raft yet.

use super::Entrance;
use crate::routes::health::health_response;
use crate::routes::{auth, probe};
use api::cluster::{Operations, Report, Slots, Status};
use api::report::{FullReport, NodeFacts};
use api::service::{Reason, Service};
use api::witness::Witness;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::routing::get;
use axum::{Json, Router};
use coordinator_core::machine::Machine;
use coordinator_node::RaftView;
use coordinator_services::health::{self, Vitals};
use coordinator_services::statements::Statements;
use jiff::Timestamp;
use std::sync::Arc;

type Starting = State<Arc<Entrance>>;

/// The routes that are answered at once. Each has a row in the table, which says who may call it.
pub(super) fn routes() -> Router<Arc<Entrance>> {
    let overall =
        get(async |State(entrance): Starting| health_response(health::while_starting(&vitals(&entrance))));
    let live = get(async |State(entrance): Starting| health_response(health::live(&vitals(&entrance))));
    let ready = get(async |State(entrance): Starting| health_response(health::ready(&vitals(&entrance))));
    let whoami = get(async |State(entrance): Starting, headers: HeaderMap| {
        auth::describe_caller(&entrance.access, &entrance.live.config(), &headers)
    });

    Router::new()
        .route("/", overall.clone())
        .route("/api/health", overall)
        .route("/api/health/live", live)
        .route("/api/health/ready", ready)
        .route("/api/status", get(async |State(entrance): Starting| Json(status(&entrance))))
        .route("/api/report", get(async |State(entrance): Starting| Json(report(&entrance))))
        .route("/api/auth/whoami", whoami)
        .route(api::probe::ECHO_PATH, axum::routing::post(probe::echo))
}

/// Says what the node does now.
pub(super) fn activity(entrance: &Entrance) -> String {
    let node_id = &entrance.live.config().node_id;
    match entrance.meter.progress() {
        Some(progress) => format!("{node_id} is starting, and is still {}", progress.stage.activity()),
        None => format!("{node_id} is starting"),
    }
}

fn vitals(entrance: &Entrance) -> Vitals {
    Vitals::before_start(entrance.live.config().memory_limit_bytes())
}

fn status(entrance: &Entrance) -> Status {
    let view = RaftView::begin();
    let machine = Machine::new();

    Status {
        node_id: entrance.live.config().node_id.clone(),
        cluster_id: None,
        restored_from: None,
        role: view.role,
        role_detail: view.role_detail,
        leader_address: None,
        current_leader: None,
        term: view.term,
        commit_index: view.commit_index,
        applied_index: 0,
        first_log_index: view.first_index,
        last_log_index: view.last_index,
        snapshot_index: view.snapshot_index,
        voters: Vec::new(),
        learners: Vec::new(),
        peers: Vec::new(),
        tasks: machine.task_counts(),
        workers: machine.worker_counts(),
        slots: Slots::default(),
        held_workers: machine.throttled_workers(),
        maintenance: machine.maintenance(),
        uptime_seconds: entrance.started_at.elapsed().as_secs_f64(),
        version: api::VERSION.to_owned(),
        pid: std::process::id(),
        boot_nonce: format!("{:016x}", entrance.boot_nonce),
        leader_changes: 0,
        elections: Some(0),
        forced_handovers: Default::default(),
        warnings: Vec::new(),
    }
}

/// The report of a starting node. Apart from the progress of the start, it holds mostly defaults.
fn report(entrance: &Entrance) -> FullReport {
    let config = entrance.live.config();
    let vitals = vitals(entrance);

    let mut full = FullReport::from(Report {
        now: Timestamp::now(),
        status: status(entrance),
        health: health::while_starting(&vitals),
        log: health::log(&vitals),
        state_checksum: Machine::new().state_checksum(),
        operations: Operations::default(),
        totals: Default::default(),
        performance: Default::default(),
        config: entrance.live.standing(),
        config_differs: Vec::new(),
        unplaceable: Vec::new(),
        db: vitals.db,
        resources: vitals.resources,
        progress: vitals.progress,
    });

    let mut facts = NodeFacts::default();
    facts.start = entrance.meter.progress();
    full.facts = Some(facts);

    // Fill in the remaining parts, or observers would conclude that the node runs an earlier version.
    full.service = Some(Service {
        refuses: Some(Reason::NotMember.because(activity(entrance))),
        memory_limit_bytes: vitals.max_memory_bytes,
        election_timeout_ms: config.election_timeout_min,
        ..Service::default()
    });
    full.witness = Some(Witness::default());
    let mut stated = Statements::default().stated(&config, Default::default());
    stated.metrics_port = config.enable_prometheus.then_some(config.prometheus_port);
    full.stated = Some(stated);
    full
}
