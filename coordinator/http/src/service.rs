//! What clients get from this node, and the first sign that something is wrong.
//!
//! Invariant: nothing here waits for the disk, the state machine's lock or another node.

use crate::App;
use crate::routes::status::vitals;
use api::cluster::{HealthStatus, PeerStatus};
use api::service::{Obstacle, Reason, Service};
use coordinator_services::health;

/// A limit that only some submissions hit is an obstacle once all have failed for this long.
const LASTING_MS: u64 = 1_000;
/// Signs of trouble: a wait for a commit or a peer, a round trip or a sync, lag, use of a limit, wait for a CPU.
const WAIT_MS: u64 = 1_000;
const LATENCY_MS: u64 = 100;
const LAG_ENTRIES: u64 = 500;
const USE_PERCENT: u64 = 80;
const CPU_WAIT_PERCENT: u64 = 50;

pub(crate) fn service(app: &App) -> Service {
    let (check, failures) = (app.node.self_check(), app.submissions.failures());
    Service {
        refuses: refuses(app),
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

pub(crate) fn refuses(app: &App) -> Option<Obstacle> {
    let (open, most) = (app.connections.open(), app.connections.most());
    let failures = app.submissions.failures();
    let lasts = failures.failing_ms() >= LASTING_MS;
    app.node
        .refuses()
        .or_else(|| {
            let is_full = open >= most || (failures.is_crowded() && open >= most / 2);
            is_full.then(|| Reason::Connections.because(format!("{open} of {most} connections")))
        })
        .or(failures
            .last
            .filter(|last| lasts && matches!(last.reason, Reason::TaskLimit | Reason::Overloaded)))
}

/// The first sign of trouble in this node or its peers; none in a healthy cluster.
pub(crate) fn trouble(app: &App) -> Option<String> {
    let (vitals, check, failures) = (vitals(app), app.node.self_check(), app.submissions.failures());
    let failing = failures.last.clone().filter(|_| failures.failing_ms() > 0);
    let mut obstacles = [app.node.cannot_persist(), refuses(app), failing].into_iter().flatten();
    if let Some(obstacle) = obstacles.find(|obstacle| obstacle.reason != Reason::Maintenance) {
        return Some(format!("{}: {}", obstacle.reason.as_str(), obstacle.detail));
    }
    if let Some(check) = health::overall(&vitals).checks.iter().find(|check| check.status != HealthStatus::Ok)
    {
        return Some(format!("{}: {}", check.name, check.detail));
    }
    let (used, percent) =
        (&vitals.resources, |part: u64, whole: u64| part.saturating_mul(100) / whole.max(1));
    first_excess(&[
        ("commit wait", check.commit_wait().as_millis() as u64, WAIT_MS, "ms"),
        ("sync time", app.node.recent_sync().as_millis() as u64, LATENCY_MS, "ms"),
        ("descriptor use", percent(used.open_fds, used.max_fds), USE_PERCENT, "%"),
        (
            "memory use",
            percent(used.memory_bytes, vitals.max_memory_bytes).max(used.memory_usage as u64),
            USE_PERCENT,
            "%",
        ),
        ("CPU wait", app.sampler.cpu_wait_percent() as u64, CPU_WAIT_PERCENT, "%"),
    ])
    .or_else(|| app.node.peers().iter().find_map(|peer| peer_trouble(peer, vitals.view.last_index)))
    .or(vitals.not_ready)
    .or_else(|| app.probes.is_troubled().then(|| "requests do not get through in time".into()))
    .or_else(|| check.containment().map(|_| "a containment is in force".into()))
}

fn peer_trouble(peer: &PeerStatus, last_index: u64) -> Option<String> {
    if !peer.reachable {
        return Some(format!("{} is unreachable", peer.node_id));
    }
    let excess = first_excess(&[
        ("silence", peer.last_contact_ms.unwrap_or(0), WAIT_MS, "ms"),
        ("round trip", peer.rtt_ms.unwrap_or(0.0) as u64, LATENCY_MS, "ms"),
        ("lag", peer.match_index.map_or(0, |index| last_index.saturating_sub(index)), LAG_ENTRIES, "entries"),
    ])?;
    Some(format!("{}: {excess}", peer.node_id))
}

/// Takes rows of name, value, limit and unit.
fn first_excess(rows: &[(&str, u64, u64, &str)]) -> Option<String> {
    let (name, value, _, unit) = rows.iter().find(|(_, value, limit, _)| value > limit)?;
    Some(format!("{name} of {value} {unit}"))
}
