//! Slow follower: a voter that stays behind, or acknowledges late, while its link to the leader is up.
//!
//! Lag alone proves nothing. A node that joined a minute ago lags, and a node behind a partition
//! lags. So a node is reported only if it is a voter, its link from the leader is up, its lag has lasted for
//! `lag_hold_seconds`, and it is not about to catch up.
//!
//! A voter may also keep up and yet delay every write that waits for it. That delay is the round trip from the leader
//! plus the time that the voter needs to sync its log. The sum must stay above its limit for `lag_hold_seconds` too,
//! or be above it for a large share of the time.

use super::measures::{
    SYNC_SECONDS, is_linked, link_delay_ms, sync_ms, typical_sync_ms, votes_outlast_timeout,
};
use super::{Cause, Finding, Limits, Streak, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::fault::finding::Severity;

/// A node that will have caught up within this time at its present speed is not slow.
const CATCHING_UP_SECONDS: f64 = 30.0;

/// One way in which a voter has been slow for long enough to report.
struct Slowness {
    cause: Cause,
    held: Streak,
    evidence: Vec<String>,
}

/// How long a write waits for one voter's acknowledgement.
struct AckDelay {
    /// The round trip over the network.
    rtt_ms: f64,
    /// The 99th percentile of the voter's recent log syncs.
    sync_ms: f64,
}

fn is_behind(view: &ClusterView, name: &str, lag_entries: u64) -> bool {
    is_linked(view, name) && view.lag_entries(name).is_some_and(|lag| lag > lag_entries)
}

/// A finding for each voter that has kept lagging, or has kept acknowledging late.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    // If a majority is too slow for the election timeout, no single node is to blame. `term_divergence` reports that.
    if votes_outlast_timeout(now, window).is_some() {
        return Vec::new();
    }
    now.reporting().filter_map(|(node, _)| of_voter(node.name(), now, window, limits)).collect()
}

/// The finding about this voter. It covers both its lag and its late acknowledgements.
fn of_voter(name: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let lag = lasting_lag(name, now, window, limits);
    let late_acks = lasting_ack_delay(name, now, window, limits);

    // Late acknowledgements show whether the link or the disk is slow. Lag does not, so its cause is the second choice.
    let cause = late_acks.as_ref().or(lag.as_ref())?.cause;

    let found: Vec<Slowness> = lag.into_iter().chain(late_acks).collect();
    let longest_streak = found.iter().map(|slowness| slowness.held).max_by_key(|held| held.rounds)?;
    let mut evidence: Vec<String> = found.into_iter().flat_map(|slowness| slowness.evidence).collect();
    if is_linked(now, name) {
        evidence.push("its link to the leader is up".to_owned());
    }
    Some(Finding::new(cause, Severity::Warning, longest_streak, vec![name.to_owned()], evidence))
}

/// Finds that the voter has stayed too far behind.
fn lasting_lag(name: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Slowness> {
    let held = window.streak_with_hysteresis(
        now,
        limits.confirmations,
        limits.lag_hold_seconds,
        |s| is_behind(s, name, limits.lag_entries),
        |s| is_behind(s, name, limits.lag_low_entries),
    )?;

    // A node that will soon have caught up is not slow. Its speed is measured from the first round of the streak.
    let lag = now.lag_entries(name)?;
    let earlier_rounds_of_streak = window.back_from(now).take(held.rounds as usize - 1);
    let first_lag = earlier_rounds_of_streak.last()?.lag_entries(name)?;
    let gained_per_second = first_lag.saturating_sub(lag) as f64 / held.seconds.max(0.001);
    if gained_per_second > 0.0 && lag as f64 / gained_per_second < CATCHING_UP_SECONDS {
        return None;
    }

    let applied = now.report_of(name)?.status.applied_index;
    let limit = limits.lag_entries;
    let evidence = vec![
        format!("{name} is {lag} entries behind, limit {limit}, for {}", window.describe_length(held)),
        format!("applied {applied}, committed {}", applied + lag),
    ];
    Some(Slowness { cause: Cause::Lagging, held, evidence })
}

/// How long a write waits for this voter, which may be the leader itself. `None` for a follower whose round trip from
/// the leader is unknown.
fn ack_delay(view: &ClusterView, window: &Window, name: &str) -> Option<AckDelay> {
    let rtt_ms = link_delay_ms(view, name)?;
    Some(AckDelay { rtt_ms, sync_ms: sync_ms(view, window, name, 0.99, SYNC_SECONDS).unwrap_or(0.0) })
}

/// Finds that the voter has kept acknowledging too late. The larger part of the delay decides the cause.
fn lasting_ack_delay(name: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Slowness> {
    let later_than = |view: &ClusterView, limit_ms: f64| {
        view.is_voter(name)
            && ack_delay(view, window, name).is_some_and(|delay| delay.rtt_ms + delay.sync_ms > limit_ms)
    };
    // Computing the delay of earlier rounds is costly, so skip it if the voter is fast enough in this round.
    if !later_than(now, limits.ack_low_ms) {
        return None;
    }

    // One slow sync raises the 99th percentile for a while, so a finding normally waits for `lag_hold_seconds`. If even the
    // median sync is too slow, a quarter of that time is enough.
    let is_always_late = |s: &ClusterView| {
        later_than(s, limits.ack_p99_ms)
            && typical_sync_ms(s, window, name).is_some_and(|ms| ms > limits.ack_p99_ms)
    };
    let always = window.held(now, is_always_late);

    // The share of bad time goes by the median, so that a few slow syncs don't add up to a slow disk.
    let is_typically_late = |s: &ClusterView| {
        let Some(delay) = ack_delay(s, window, name) else { return false };
        delay.rtt_ms + typical_sync_ms(s, window, name).unwrap_or(0.0) > limits.ack_p99_ms
    };
    let held = window
        .streak_with_hysteresis(
            now,
            limits.confirmations,
            limits.lag_hold_seconds,
            |s| later_than(s, limits.ack_p99_ms),
            |s| later_than(s, limits.ack_low_ms),
        )
        .or(always.at_least(limits.confirmations, limits.lag_hold_seconds / 4.0).then_some(always))
        .or_else(|| {
            window.often_held(now, limits.confirmations, limits.lag_hold_seconds, is_typically_late)
        })?;

    let AckDelay { rtt_ms, sync_ms } = ack_delay(now, window, name)?;
    let text = format!(
        "{name} acknowledges after {:.0} ms (round trip {rtt_ms:.1} ms, p99 of its log's syncs {sync_ms:.0} ms), \
         limit {:.0} ms, for {}",
        rtt_ms + sync_ms,
        limits.ack_p99_ms,
        window.describe_length(held)
    );
    let cause = if rtt_ms > sync_ms { Cause::SlowLink } else { Cause::SlowDisk };
    Some(Slowness { cause, held, evidence: vec![text] })
}
