//! The node's gauges, whose values are read only when metrics are scraped or exported.
//!
//! Each gauge is a closure that owns a clone of its source, and returns a value with labels for each series. `plain`
//! makes a single series without labels. A *one-hot* gauge has a series for each state, and only the current one is 1.

use crate::admission::Admission;
use crate::dispatch::Dispatch;
use crate::health::{self, NodeHealth, Sampler};
use crate::submissions::Submissions;
use api::cluster::{Check, HealthStatus, PeerStatus, Role};
use api::metrics::{self, Metric};
use api::service::Reason;
use coordinator_config::access::Access;
use coordinator_config::live::Live;
use coordinator_node::members::member_reconciler::forgotten;
use coordinator_node::{Node, RaftView};
use coordinator_store::Store;
use coordinator_telemetry::ring::LogRing;
use instruments::observed::{counter, counter_f64, gauge, gauge_f64, plain};
use listener::connections::Limit;
use opentelemetry::KeyValue;
use opentelemetry::metrics::Meter;
use std::sync::Arc;
use std::time::Instant;

/// Registers the gauges of Raft, the members and the state machine.
pub fn node(meter: &Meter, node: &Node, live: &Live) {
    raft(meter, node);
    peers(meter, node);
    members(meter, node, live);
    machine(meter, node);
    upgrade(meter, node);
    let maintained = node.clone();
    gauge(meter, &metrics::MAINTENANCE, move || plain(u64::from(maintained.machine().maintenance().enabled)));
    let node = node.clone();
    gauge(meter, &metrics::NODE_PERSISTING, move || plain(u64::from(node.cannot_persist().is_none())));
}

/// Registers whether the upgrade is finalized. There is no series until the node has read its data.
fn upgrade(meter: &Meter, node: &Node) {
    let node = node.clone();
    gauge(meter, &metrics::UPGRADE_FINALIZED, move || {
        let Some(upgrade) = node.upgrade() else { return Vec::new() };
        let labels = vec![KeyValue::new("oldest_release", upgrade.oldest_release)];
        vec![(u64::from(upgrade.finalized), labels)]
    });
}

/// Registers the state of each health check.
pub fn health(meter: &Meter, node_health: &Arc<NodeHealth>) {
    // A strong reference would be a cycle: the integrity checks hold the meter.
    let node_health = Arc::downgrade(node_health);
    gauge(meter, &metrics::HEALTH_CHECK, move || {
        let vitals = node_health.upgrade().map(|node_health| node_health.vitals());
        let checks = vitals.map(|vitals| health::overall(&vitals).checks).unwrap_or_default();
        let one_hot = |check: &Check, state: HealthStatus| {
            let labels =
                vec![KeyValue::new("check", check.name.clone()), KeyValue::new("state", state.as_str())];
            (u64::from(check.status == state), labels)
        };
        checks.iter().flat_map(|check| HealthStatus::ALL.map(|state| one_hot(check, state))).collect()
    });
}

/// Registers whether the node accepts submissions, and how many it has refused.
pub fn admission(meter: &Meter, admission: &Arc<Admission>, submissions: &Arc<Submissions>) {
    // Weak, so that the last export of a stopping node reports that it accepts nothing.
    let admission = Arc::downgrade(admission);
    gauge(meter, &metrics::NODE_ACCEPTING, move || {
        plain(u64::from(admission.upgrade().is_some_and(|admission| admission.obstacle().is_none())))
    });
    let submissions = Arc::clone(submissions);
    counter(meter, &metrics::SUBMISSIONS_REFUSED, move || {
        let counts = submissions.failures().counts;
        let series = |reason: &Reason| {
            (counts.get(reason).copied().unwrap_or(0), vec![KeyValue::new("reason", reason.as_str())])
        };
        Reason::ALL.iter().map(series).collect()
    });
}

/// Registers the gauges of client connections and of the TLS certificate.
pub fn connections(meter: &Meter, connections: &Arc<Limit>, access: &Access) {
    let limit = Arc::clone(connections);
    gauge(meter, &metrics::HTTP_CONNECTIONS, move || plain(limit.open() as u64));
    let limit = Arc::clone(connections);
    counter(meter, &metrics::HTTP_CONNECTIONS_REFUSED, move || plain(limit.refused()));
    if let Some(tls) = access.tls().cloned() {
        gauge_f64(meter, &metrics::TLS_CERTIFICATE_END, move || plain(tls.not_after_s() as f64));
    }
}

/// Registers the gauge on which Prometheus raises a drill's test alert.
pub fn page_drill(meter: &Meter, announced: crate::drill::AnnouncedDrill) {
    gauge(meter, &metrics::PAGE_DRILL, move || {
        let drill = announced.current().filter(api::drill::Drill::is_page);
        Vec::from_iter(drill.map(|drill| (1, vec![KeyValue::new("drill", drill.id)])))
    });
}

/// Registers the gauge of a node that keeps crashing.
pub fn repeated_crashes(meter: &Meter, log: Arc<crate::crash_log::CrashLog>) {
    gauge(meter, &metrics::NODE_REPEATED_CRASHES, move || {
        plain(log.repeated().map_or(0, |crashes| u64::from(crashes.count)))
    });
}

fn raft(meter: &Meter, node: &Node) {
    let view_gauge = |metric: &'static Metric, read: fn(&RaftView) -> u64| {
        let node = node.clone();
        gauge(meter, metric, move || plain(read(&node.view())));
    };
    view_gauge(&metrics::RAFT_TERM, |view| view.term);
    view_gauge(&metrics::RAFT_HAS_LEADER, |view| u64::from(view.leader.is_some()));
    view_gauge(&metrics::RAFT_COMMIT_INDEX, |view| view.commit_index);
    view_gauge(&metrics::RAFT_LAST_INDEX, |view| view.last_index);
    view_gauge(&metrics::RAFT_SNAPSHOT_INDEX, |view| view.snapshot_index);

    let applied = node.clone();
    gauge(meter, &metrics::RAFT_APPLIED_INDEX, move || plain(applied.applied_index()));
    let changes = node.clone();
    counter(meter, &metrics::RAFT_LEADER_CHANGES, move || plain(changes.view().leader_changes));
    let roles = node.clone();
    gauge(meter, &metrics::RAFT_ROLE, move || {
        let current_role = roles.view().role;
        let one_hot =
            |role: Role| (u64::from(role == current_role), vec![KeyValue::new("state", role.as_str())]);
        Role::ALL.into_iter().map(one_hot).collect()
    });
}

fn peers(meter: &Meter, node: &Node) {
    let label = |peer: &PeerStatus| vec![KeyValue::new("peer", peer.node_id.clone())];
    let seconds = |metric: &'static Metric, read: fn(&PeerStatus) -> Option<f64>| {
        let node = node.clone();
        gauge_f64(meter, metric, move || {
            node.peers().iter().filter_map(|peer| Some((read(peer)?, label(peer)))).collect()
        });
    };
    seconds(&metrics::PEER_RTT, |peer| Some(peer.rtt_ms? / 1000.0));
    seconds(&metrics::PEER_CLOCK_OFFSET, |peer| Some(peer.clock_offset_ms? as f64 / 1000.0));
    seconds(&metrics::PEER_LAST_CONTACT, |peer| Some(peer.last_contact_ms? as f64 / 1000.0));

    let reach = node.clone();
    gauge(meter, &metrics::PEER_REACHABLE, move || {
        reach.peers().iter().map(|peer| (u64::from(peer.reachable), label(peer))).collect()
    });
    let lag = node.clone();
    gauge(meter, &metrics::PEER_LAG, move || {
        let last_index = lag.view().last_index;
        let behind = |peer: &PeerStatus| Some((last_index.saturating_sub(peer.match_index?), label(peer)));
        lag.peers().iter().filter_map(behind).collect()
    });
}

fn members(meter: &Meter, node: &Node, live: &Live) {
    let node = node.clone();
    let live = live.clone();
    gauge(meter, &metrics::MEMBERS, move || {
        let standings = node.member_standings();
        let voters = standings.iter().filter(|m| m.voter).count();
        let counts = [
            ("voter", voters),
            ("learner", standings.len() - voters),
            ("forgotten", forgotten(&live.config(), &standings).len()),
        ];
        counts.map(|(state, n)| (n as u64, vec![KeyValue::new("state", state)])).to_vec()
    });
}

fn machine(meter: &Meter, node: &Node) {
    let tasks = node.clone();
    gauge(meter, &metrics::TASKS, move || {
        let counts = tasks.machine().task_counts();
        counts.into_iter().map(|(state, n)| (n, vec![KeyValue::new("state", state.as_str())])).collect()
    });

    let runs = node.clone();
    gauge(meter, &metrics::RUNS_RUNNING, move || plain(runs.machine().running_runs()));

    let workers = node.clone();
    gauge(meter, &metrics::WORKERS, move || {
        let counts = workers.machine().worker_counts();
        counts.into_iter().map(|(state, n)| (n, vec![KeyValue::new("state", state.as_str())])).collect()
    });

    let slots = node.clone();
    gauge(meter, &metrics::WORKER_SLOTS, move || {
        let (busy, all) = slots.machine().slots();
        [("busy", busy), ("free", all - busy)]
            .map(|(state, n)| (n, vec![KeyValue::new("state", state)]))
            .to_vec()
    });

    let held = node.clone();
    gauge(meter, &metrics::WORKERS_HELD, move || {
        let held = held.machine().throttled_workers();
        held.into_keys().map(|worker| (1, vec![KeyValue::new("worker", worker)])).collect()
    });

    let newest = node.clone();
    gauge(meter, &metrics::STATE_CHECKPOINT_INDEX, move || {
        plain(newest.machine().checkpoints().last().map_or(0, |checkpoint| checkpoint.index))
    });
}

/// Registers the gauges of pending tasks.
pub fn waiting(meter: &Meter, dispatch: &Dispatch) {
    worker_pools(meter, dispatch);

    let by_reason = dispatch.clone();
    gauge(meter, &metrics::TASKS_WAITING, move || {
        let waiting = by_reason.waiting_tasks();
        let counts = [
            ("free_slot", waiting.free_slot),
            ("no_worker", waiting.no_worker),
            ("retry_time", waiting.retry_time),
            ("maintenance", waiting.maintenance),
        ];
        counts.map(|(reason, n)| (n, vec![KeyValue::new("reason", reason)])).to_vec()
    });

    let oldest = dispatch.clone();
    gauge_f64(meter, &metrics::TASKS_OLDEST_PENDING, move || {
        plain(oldest.waiting_tasks().longest_ms as f64 / 1000.0)
    });

    let pools = dispatch.clone();
    gauge(meter, &metrics::POOL_DEMAND, move || {
        pools
            .demand_by_pool()
            .into_iter()
            .map(|(pool, slots)| (slots, vec![KeyValue::new("pool", pool)]))
            .collect()
    });

    let unplaceable = dispatch.clone();
    gauge(meter, &metrics::TASKS_UNPLACEABLE, move || {
        let asked_for = unplaceable.waiting_tasks().asked_for;
        asked_for.into_iter().map(|(text, n)| (n, vec![KeyValue::new("requirement", text)])).collect()
    });
}

/// Registers the gauges of each pool's slots and waiting tasks.
fn worker_pools(meter: &Meter, dispatch: &Dispatch) {
    let slots = dispatch.clone();
    gauge(meter, &metrics::WORKER_POOL_SLOTS, move || {
        by_pool(&slots, "state", |load| [("busy", load.used_slots), ("free", load.slots - load.used_slots)])
    });

    let waiting = dispatch.clone();
    gauge(meter, &metrics::WORKER_POOL_WAITING, move || {
        by_pool(&waiting, "reason", |load| {
            [("free_slot", load.waiting_for_slot.tasks), ("other", load.waiting_otherwise.tasks)]
        })
    });

    let longest = dispatch.clone();
    gauge_f64(meter, &metrics::WORKER_POOL_LONGEST_WAIT, move || {
        by_pool(&longest, "reason", |load| {
            [("free_slot", &load.waiting_for_slot), ("other", &load.waiting_otherwise)]
                .map(|(reason, waiting)| (reason, waiting.longest_ms as f64 / 1000.0))
        })
    });
}

/// Two series for each pool. `values` gives each one's value of the label `key`, and its measurement.
fn by_pool<T>(
    dispatch: &Dispatch,
    key: &'static str,
    values: impl Fn(&api::pool::PoolLoad) -> [(&'static str, T); 2],
) -> Vec<(T, Vec<KeyValue>)> {
    let mut series = Vec::new();
    for (pool, load) in dispatch.pools_if_leading() {
        for (label, value) in values(&load) {
            series.push((value, vec![KeyValue::new("pool", pool.clone()), KeyValue::new(key, label)]));
        }
    }
    series
}

/// Registers the gauges of bad workers, holds and stalls, and the count of runs with and without a verdict.
pub fn work(meter: &Meter, node: &Node, dispatch: &Dispatch) {
    let judged = dispatch.clone();
    counter(meter, &metrics::RUNS_JUDGED, move || {
        let totals = judged.run_totals();
        let counts = [("verdict", totals.with_verdict), ("no_verdict", totals.without_verdict)];
        counts.map(|(outcome, n)| (n, vec![KeyValue::new("outcome", outcome)])).to_vec()
    });

    let failing = dispatch.clone();
    gauge(meter, &metrics::WORKERS_FAILING, move || {
        let confirmed = failing.work().bad_workers.into_iter().filter(|bad| bad.confirmed);
        confirmed.map(|bad| (u64::from(bad.failures), vec![KeyValue::new("worker", bad.worker_id)])).collect()
    });
    let node = node.clone();
    gauge(meter, &metrics::WORKER_HOLDS, move || {
        let holds = node.machine().holds();
        let confirmed = holds.bad_workers.iter().filter(|bad| bad.confirmed).count();
        let counts = [
            ("operator", holds.held_by_operator.len()),
            ("suspected", holds.bad_workers.len() - confirmed),
            ("confirmed", confirmed),
        ];
        counts.map(|(reason, n)| (n as u64, vec![KeyValue::new("reason", reason)])).to_vec()
    });
    let stalled = dispatch.clone();
    gauge_f64(meter, &metrics::TASKS_STALLED, move || {
        plain(stalled.work().stall.map_or(0.0, |stall| stall.quiet_ms as f64 / 1000.0))
    });
}

/// Registers the gauges of the database.
pub fn store(meter: &Meter, node: &Node, store: &Arc<Store>) {
    let applied = Arc::clone(store);
    gauge(meter, &metrics::STORE_APPLIED_INDEX, move || plain(applied.applied_index()));
    let behind = Arc::clone(store);
    let node = node.clone();
    gauge(meter, &metrics::STORE_LAG, move || {
        plain(node.applied_index().saturating_sub(behind.applied_index()))
    });
    let health = Arc::clone(store);
    gauge(meter, &metrics::STORE_HEALTHY, move || plain(u64::from(health.health().healthy)));
    let size = Arc::clone(store);
    gauge(meter, &metrics::STORE_BYTES, move || plain(size.health().file_bytes));
}

/// Registers the gauges of the process and its disk.
pub fn process(meter: &Meter, sampler: &Sampler, logs: &LogRing, live: &Live, started_at: Instant) {
    gauge(meter, &metrics::BUILD_INFO, || vec![(1, vec![KeyValue::new("version", api::VERSION)])]);
    gauge_f64(meter, &metrics::NODE_UPTIME, move || plain(started_at.elapsed().as_secs_f64()));
    let logs = logs.clone();
    counter(meter, &metrics::LOG_LINES_LOST, move || plain(logs.lost_lines()));
    for metric in [&metrics::PROCESS_MEMORY_LIMIT, &metrics::FORMER_PROCESS_MEMORY_LIMIT] {
        let live = live.clone();
        gauge(meter, metric, move || plain(live.config().memory_limit_bytes()));
    }
    for metric in [&metrics::PROCESS_CPU, &metrics::FORMER_PROCESS_CPU] {
        let cpu = sampler.clone();
        counter_f64(meter, metric, move || plain(cpu.cpu_seconds()));
    }
    let resource_gauge = |metric: &'static Metric, read: fn(&api::cluster::Resources) -> u64| {
        let sampler = sampler.clone();
        gauge(meter, metric, move || plain(read(&sampler.resources())));
    };
    resource_gauge(&metrics::PROCESS_MEMORY, |resources| resources.memory_bytes);
    resource_gauge(&metrics::FORMER_PROCESS_MEMORY, |resources| resources.memory_bytes);
    resource_gauge(&metrics::PROCESS_FDS, |resources| resources.open_fds);
    resource_gauge(&metrics::FORMER_PROCESS_FDS, |resources| resources.open_fds);
    resource_gauge(&metrics::PROCESS_THREADS, |resources| resources.threads);
    resource_gauge(&metrics::FORMER_PROCESS_THREADS, |resources| resources.threads);
    resource_gauge(&metrics::PROCESS_FDS_LIMIT, |resources| resources.max_fds);
    resource_gauge(&metrics::FORMER_PROCESS_FDS_LIMIT, |resources| resources.max_fds);
    resource_gauge(&metrics::DISK_FREE, |resources| resources.disk_free_bytes);
    resource_gauge(&metrics::DISK_SIZE, |resources| resources.disk_total_bytes);
    resource_gauge(&metrics::DATA_SIZE, |resources| resources.data_dir_bytes);
}
