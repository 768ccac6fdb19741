//! Notices that the loop has stopped, for instance in a write to a disk that hangs.
//!
//! The API, the check-ins and the renewal of the lease run beside the loop. Without this watch, they would go on as if
//! the loop's last round were current.
//!
//! Invariant: a stalled daemon says so, alerts operators, and leaves the lease and its incidents to the other daemons.

use crate::act::outbox::HALTED_KIND;
use crate::observe::Clock;
use crate::status::Shared;
use std::sync::Arc;
use std::time::Duration;

/// How often the watch looks whether a round has ended.
const TICK: Duration = Duration::from_secs(1);
/// How long a round may take, apart from its checks of processes.
const ROUND_LIMIT: Duration = Duration::from_secs(15);
/// How long the check of one node's process may take.
const NODE_LIMIT: Duration = Duration::from_secs(5);

/// Watches a loop that pauses for up to `interval` between rounds. It measures time by counting its own ticks, so that
/// time in which the whole process was suspended does not count as a stall.
pub async fn watch(shared: Arc<Shared>, clock: Clock, interval: Duration, release_lease: Option<impl Fn()>) {
    let limit = interval + ROUND_LIMIT + NODE_LIMIT * shared.published.read().nodes as u32;
    let mut last_round_at = None;
    let mut waited = Duration::ZERO;
    loop {
        tokio::time::sleep(TICK).await;
        let mut published = shared.published.write();
        waited = if published.last_round_at == last_round_at { waited + TICK } else { Duration::ZERO };
        last_round_at = published.last_round_at;
        if waited < limit {
            continue;
        }

        let why = format!(
            "the daemon has finished no round for over {} s, so what it shows is old; check the disks of `recovery_dir` and of its nodes, then restart it",
            limit.as_secs()
        );
        let alert = published.halt.update(Some(format!("nothing is repaired: {why}")), clock.now());
        // If the very first round stalls, the alerts from before the daemon's start must not get an all-clear.
        let restored = published.restored_alerts.clone();
        let alerts = published.alerts.get_or_insert(restored);
        alerts.retain(|other| other.kind != HALTED_KIND);
        alerts.extend(alert);
        if published.is_stalled {
            continue;
        }
        program::diagnosed!("unguarded", error, "nothing is repaired: {why}");

        // What the last round found is out of date, so the daemon stops showing it.
        published.is_stalled = true;
        published.halted = Some(why);
        published.verdict = None;
        published.service = Default::default();
        published.others = Default::default();
        shared.metrics.show_halted(true);
        if let Some(release) = &release_lease {
            release();
        }
    }
}
