//! The first sign of trouble in a node or its peers, which wakes the recovery daemon.
//!
//! Invariant: nothing here waits for the disk, the state machine's lock or another node.

use crate::admission::Admission;
use crate::health::{self, Sampler, Vitals};
use crate::probe::Probes;
use api::cluster::{HealthStatus, PeerStatus};
use api::service::Reason;
use coordinator_node::Node;

// A value above one of these limits is a sign of trouble.

/// The wait for a commit, and the time since the last contact with a peer.
const WAIT_MS: u64 = 1_000;
/// The duration of a disk sync, and of a round trip to a peer.
const LATENCY_MS: u64 = 100;
/// How far a peer's log is behind this node's log.
const LAG_ENTRIES: u64 = 500;
/// The use of file descriptors and of memory, as a share of their limits.
const USE_PERCENT: u64 = 80;
/// The share of time spent waiting for a CPU.
const CPU_WAIT_PERCENT: u64 = 50;

/// The first sign of trouble in this node or its peers; none in a healthy cluster.
pub fn first_sign(
    node: &Node,
    vitals: Vitals,
    admission: &Admission,
    probes: &Probes,
    sampler: &Sampler,
) -> Option<String> {
    let self_check = node.self_check();
    let mut obstacles =
        [node.cannot_persist(), admission.obstacle(), admission.current_failure()].into_iter().flatten();
    if let Some(obstacle) = obstacles.find(|obstacle| obstacle.reason != Reason::Maintenance) {
        return Some(format!("{}: {}", obstacle.reason.as_str(), obstacle.detail));
    }
    if let Some(check) = health::overall(&vitals).checks.iter().find(|check| check.status != HealthStatus::Ok)
    {
        return Some(format!("{}: {}", check.name, check.detail));
    }

    let used = &vitals.resources;
    let percent = |part: u64, whole: u64| part.saturating_mul(100) / whole.max(1);
    first_excess(&[
        ("commit wait", self_check.commit_wait().as_millis() as u64, WAIT_MS, "ms"),
        ("sync time", node.recent_sync().as_millis() as u64, LATENCY_MS, "ms"),
        ("descriptor use", percent(used.open_fds, used.max_fds), USE_PERCENT, "%"),
        (
            "memory use",
            percent(used.memory_bytes, vitals.max_memory_bytes).max(used.memory_usage as u64),
            USE_PERCENT,
            "%",
        ),
        ("CPU wait", sampler.cpu_wait_percent() as u64, CPU_WAIT_PERCENT, "%"),
    ])
    .or_else(|| node.peers().iter().find_map(|peer| peer_trouble(peer, vitals.view.last_index)))
    .or(vitals.not_ready)
    .or_else(|| probes.is_troubled().then(|| "requests do not get through in time".into()))
    .or_else(|| self_check.containment().map(|_| "a containment is in force".into()))
}

/// The first sign of trouble with one peer. `last_index` is the end of this node's log.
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

/// Describes the first value above its limit. Each row has a name, a value, a limit and a unit.
fn first_excess(rows: &[(&str, u64, u64, &str)]) -> Option<String> {
    let (name, value, _, unit) = rows.iter().find(|(_, value, limit, _)| value > limit)?;
    Some(format!("{name} of {value} {unit}"))
}
