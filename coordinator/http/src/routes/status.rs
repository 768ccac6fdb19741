//! Status and report: what this node knows, without asking any peer.

use crate::App;
use api::cluster::{ConfigStanding, Operations, Report, Slots, Status};
use api::condition::Stated;
use api::report::{FullReport, NodeFacts};
use api::service::Service;
use api::witness::Witness;
use axum::Json;
use axum::extract::State;
use coordinator_core::machine::Backlog;
use coordinator_node::members::member_reconciler::{forgotten, forgotten_text};
use coordinator_services::config_drift::{self, Drift};
use coordinator_services::health;
use coordinator_services::integrity::Part;
use jiff::Timestamp;

pub(crate) async fn show_status(State(app): State<App>) -> Json<Status> {
    Json(status(&app))
}

pub(crate) async fn show_report(State(app): State<App>) -> Json<FullReport> {
    // Read the config's reload status first, so that a report which shows a reload also shows the reload's effects.
    let config_status = app.live.standing();
    let backlog = app.dispatch.backlog();
    let drift = if app.config.enable_redundancy {
        config_drift::find(&app.node, &app.live.config())
    } else {
        Drift::default()
    };

    let mut full = FullReport::from(report(&app, config_status, &backlog, &drift));
    full.service = Some(service(&app));
    full.witness = Some(witness(&app));
    full.stated = Some(stated(&app));
    full.facts = Some(facts(&app, &backlog, drift));
    Json(full)
}

/// What this node tells other programs in fields, so that they need not parse its sentences.
fn facts(app: &App, backlog: &Backlog, drift: Drift) -> NodeFacts {
    let mut facts = NodeFacts::default();
    facts.link_faults = app.node.link_faults();
    facts.refusing_limit = app.admission.refusing_limit();
    facts.last_error_limit = app.submissions.failures().last_limit;
    facts.exceeds_quota = app.node.exceeds_quota();
    facts.lacks_any_worker = backlog.lacks_any_worker();
    facts.stopped_workers = backlog.stopped_workers();
    facts.missed_workers = backlog.missed_workers();
    facts.blocked_callers = app.callers.blocked(&app.node);
    facts.errands = app.node.machine().unstarted_errands();
    facts.start = app.node.start_progress();
    facts.relays = true;
    facts.installation = Some(program::installation::own());
    facts.start_fault = app.start_watch.fault();
    facts.fork = app.node.fork_explanation();
    facts.metrics_fault = app.metrics_warning.get().cloned();
    facts.lost_log_instruction = app.node.view().lost_log_instruction;
    facts.state_check = app.integrity.result(Part::Machine).map(|result| result.outcome());
    facts.unconfigured_members = drift.unconfigured_members;
    facts.configured_non_members = drift.configured_non_members;
    facts.repeated_crashes = app.crash_log.repeated();
    facts.trends = app.dispatch.trends();
    facts.changes = app.changes.report();
    facts.upgrade = app.node.upgrade();
    facts.bound();

    // `bound` has limited the size of the node's own facts. The daemons' facts were already limited when they arrived.
    facts.daemons = app.daemons.facts();
    facts
}

/// What this node has seen of its network links, the workers and the recovery daemons.
fn witness(app: &App) -> Witness {
    Witness {
        links: app.node.link_qualities(),
        workers_silent_ms: app.dispatch.workers_silent_ms(),
        daemons: app.daemons.states(),
    }
}

/// The conditions that this node reports about itself, with its metrics port and the current drill.
fn stated(app: &App) -> Stated {
    let stated = app.statements.stated(&app.live.config(), super::work::summary(app));
    let has_metrics = app.config.enable_prometheus && app.metrics_warning.get().is_none();
    let metrics_port = has_metrics.then_some(app.config.prometheus_port);
    Stated { metrics_port, drill: app.drill.current(), ..stated }
}

fn status(app: &App) -> Status {
    let view = app.node.view();
    let (voters, learners) = app.node.members();

    // These are read under one lock, so that they all describe the same applied index.
    let machine = app.node.machine();
    let tasks = machine.task_counts();
    let workers = machine.worker_counts();
    let (busy, total) = machine.slots();
    let held_workers = machine.throttled_workers();
    let maintenance = machine.maintenance();
    let applied_index = machine.applied_index();
    drop(machine);

    Status {
        node_id: app.node.node_id().to_owned(),
        cluster_id: app.node.cluster_id(),
        restored_from: app.node.restored_from(),
        role: view.role,
        role_detail: view.role_detail.clone(),
        leader_address: app.leader_address_of(&view),
        current_leader: view.leader,
        term: view.term,
        commit_index: view.commit_index,
        applied_index,
        first_log_index: view.first_index,
        last_log_index: view.last_index,
        snapshot_index: view.snapshot_index,
        voters,
        learners,
        peers: app.node.peers(),
        tasks,
        workers,
        slots: Slots { busy, total },
        held_workers,
        maintenance,
        uptime_seconds: app.started_at.elapsed().as_secs_f64(),
        version: api::VERSION.to_owned(),
        pid: std::process::id(),
        boot_nonce: app.node.boot_nonce().to_owned(),
        leader_changes: view.leader_changes,
        elections: Some(app.telemetry.elections()),
        forced_handovers: app.telemetry.forced_handovers(),
        warnings: forgotten(&app.live.config(), &app.node.member_standings())
            .iter()
            .map(|m| forgotten_text(m))
            .chain(app.node.held_back())
            .chain(app.metrics_warning.get().cloned())
            .chain(app.start_watch.warning())
            .chain(app.node.fenced().map(|fence| fence.detail))
            .collect(),
    }
}

fn report(app: &App, config: ConfigStanding, backlog: &Backlog, drift: &Drift) -> Report {
    let vitals = app.health.vitals();
    Report {
        now: Timestamp::now(),
        status: status(app),
        health: health::overall(&vitals),
        db: app.health.database(),
        log: app.health.log(&vitals),
        state_checksum: app.health.state_checksum(),
        resources: app.sampler.resources(),
        operations: Operations { operations: app.node.operations() },
        progress: vitals.progress,
        totals: app.telemetry.totals(),
        performance: app.telemetry.performance(),
        config,
        config_differs: drift.sentences(),
        unplaceable: backlog.unplaceable(),
    }
}

/// How well this node serves clients. Does not wait for the disk, the state machine's lock or another node.
pub(crate) fn service(app: &App) -> Service {
    let check = app.node.self_check();
    let failures = app.submissions.failures();
    Service {
        refuses: app.admission.obstacle(),
        cannot_persist: app.node.cannot_persist(),
        commit_wait_ms: check.commit_wait().as_millis() as u64,
        refusals: failures
            .counts
            .iter()
            .map(|(reason, count)| (reason.as_str().to_owned(), *count))
            .collect(),
        failing_ms: failures.failing_ms(),
        last_error: failures.last.map(|last| last.detail),
        memory_limit_bytes: app.live.config().memory_limit_bytes(),
        cpu_wait_percent: app.sampler.cpu_wait_percent(),
        stalls: check.stalls,
        isolations: check.isolations,
        election_timeout_ms: app.config.election_timeout_min,
        containment: check.containment(),
        held_client_data: app.node.held_client_data(),
        daemons: app.daemons.contacts(),
    }
}
