//! Slow writes: the leader's commits keep missing the latency objective, `commit_ms`.
//!
//! The harm alone makes a finding. The nodes' measurements decide only whom it names: the voters whose host, disk or link
//! holds the writes up, or else nobody. A recovery daemon moves leadership from a voter that is named to one that is not.
//!
//! Invariant: a voter goes unnamed beside a named leader only if it is more than twice as fast. So leadership does not
//! move among voters that are about equally slow.

use super::measures::{STARVED_PERCENT, link_delay_ms};
use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::report::{Span, seconds_between};
use crate::fault::detail::Detail;
use crate::fault::finding::Severity;
use api::performance::{Latency, Performance};

/// The fewest commits from which a period is judged.
const LEAST_COMMITS: u64 = 2;
/// The longest period. Writes that are rarer than two in this time are not judged.
const LONGEST_PERIOD_SECONDS: f64 = 90.0;
/// Without a cause, there is nothing to repair, and the misses must last this many times `lag_hold_seconds`.
const UNEXPLAINED_HOLDS: f64 = 3.0;
/// The share of a commit's time that disks and links must take to be its cause. It is below a half, because a write
/// waits for the rest of the running sync and then for its own.
const EXPLAINING_SHARE: f64 = 0.25;

/// A voter that holds the writes up.
struct Culprit<'a> {
    name: &'a str,
    cause: Cause,
    evidence: String,
}

/// One finding for each voter that holds the writes up, or one for the cluster if none does.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let Some((leader, _)) = now.acting_leader() else { return Vec::new() };
    let leader = leader.name();

    // One stall makes all waiting writes late at once. So two periods must miss, each with commits of its own.
    let starts = starts_of_missed_periods(leader, now, window, limits);
    let [_, measured_from, ..] = starts[..] else { return Vec::new() };
    let first_start = starts[starts.len() - 1];
    let first_end = starts[starts.len() - 2];
    let held = window.held(now, |then| then.round >= first_end.round);

    let commits = recorded_between(measured_from, now, leader, |performance| &performance.commit);
    let Some(commit_ms) = commits.as_ref().and_then(mean_ms) else { return Vec::new() };

    // Commits and round trips are both averages, which would go on blaming a network that has recovered.
    if has_link_eased(measured_from, now, commit_ms) && are_latest_commits_fast(leader, now, window, limits) {
        return Vec::new();
    }

    let harm = format!(
        "writes took {commit_ms:.0} ms on average in the last {}, but the objective is {:.0} ms",
        Span(seconds_between(measured_from.at, now.at)),
        limits.commit_ms
    );
    let finding = |cause, nodes, evidence| {
        Finding::new(cause, Severity::Warning, held, nodes, evidence).with_detail(Detail::SlowWrites)
    };

    // Syncs and round trips can be compared with the commits' time. A wait for CPU can't, and is common on a busy host,
    // so it is blamed only if they explain nothing.
    let mut culprits = late_voters(leader, measured_from, now, commit_ms);
    if culprits.is_empty() {
        culprits = starved_voters(leader, now);
    }
    if culprits.is_empty() {
        // An outage has its own finding, which must not be taken for this milder one.
        let is_outage = now.service.is_out() || now.service.intermittent;
        let has_lasted =
            seconds_between(first_start.at, now.at) >= UNEXPLAINED_HOLDS * limits.lag_hold_seconds;
        return Vec::from_iter(
            (has_lasted && !is_outage).then(|| finding(Cause::Unknown, Vec::new(), vec![harm])),
        );
    }

    culprits
        .into_iter()
        .map(|culprit| {
            finding(culprit.cause, vec![culprit.name.to_owned()], vec![culprit.evidence, harm.clone()])
        })
        .collect()
}

/// Divides the time before `now` into periods, and returns the first round of each one in which most of the leader's
/// commits missed the objective. The latest comes first, and the list ends at the first period that met the objective.
///
/// A period lasts half of `lag_hold_seconds`, or as long as it takes to have enough commits. So this also works with few
/// writes, and with rounds that are far apart.
fn starts_of_missed_periods<'a>(
    leader: &str,
    now: &'a ClusterView,
    window: &'a Window,
    limits: &Limits,
) -> Vec<&'a ClusterView> {
    let mut starts = Vec::new();
    let mut end = now;
    for start in window.back_from(now) {
        let seconds = seconds_between(start.at, end.at);
        if seconds > LONGEST_PERIOD_SECONDS {
            break;
        }
        if seconds < limits.lag_hold_seconds / 2.0 {
            continue;
        }

        let Some(commits) = enough_commits(start, end, leader) else { continue };
        if meets_objective(&commits, 0.5, limits) {
            break;
        }
        starts.push(start);
        end = start;
    }
    starts
}

/// Whether a voter's link was slow enough to explain `commit_ms` in the round `start`, and has lost half its delay since.
fn has_link_eased(start: &ClusterView, now: &ClusterView, commit_ms: f64) -> bool {
    let delays_ms = |voter: &String| link_delay_ms(start, voter).zip(link_delay_ms(now, voter));
    let mut delays = now.quorum.voters.iter().filter_map(delays_ms);
    delays.any(|(then_ms, now_ms)| then_ms >= commit_ms * EXPLAINING_SHARE && now_ms < then_ms / 2.0)
}

/// Whether a quarter of the latest commits meet the objective. The others may have begun before a recovery.
fn are_latest_commits_fast(leader: &str, now: &ClusterView, window: &Window, limits: &Limits) -> bool {
    let latest = window.back_from(now).find_map(|start| enough_commits(start, now, leader));
    latest.is_some_and(|commits| meets_objective(&commits, 0.25, limits))
}

/// The leader's commits between two rounds, unless they are too few to judge.
fn enough_commits(start: &ClusterView, end: &ClusterView, leader: &str) -> Option<Latency> {
    let commits = recorded_between(start, end, leader, |performance| &performance.commit);
    commits.filter(|commits| commits.count() >= LEAST_COMMITS)
}

/// Whether this `share` of the commits meets the objective.
fn meets_objective(commits: &Latency, share: f64, limits: &Limits) -> bool {
    commits.quantile(share).is_none_or(|seconds| seconds * 1e3 <= limits.commit_ms)
}

/// The durations that one process of the node recorded between two rounds.
fn recorded_between(
    start: &ClusterView,
    end: &ClusterView,
    name: &str,
    latency: fn(&Performance) -> &Latency,
) -> Option<Latency> {
    let earlier = start.report_of(name)?;
    let later = end.report_of(name)?;
    if earlier.status.boot_nonce != later.status.boot_nonce {
        return None;
    }
    latency(&later.performance).since(latency(&earlier.performance))
}

fn mean_ms(latency: &Latency) -> Option<f64> {
    let count = latency.count();
    (count > 0).then(|| latency.sum_seconds * 1e3 / count as f64)
}

/// The voters that hold the writes up for lack of CPU time.
fn starved_voters<'a>(leader: &str, now: &'a ClusterView) -> Vec<Culprit<'a>> {
    let wait_percent = |name: &str| now.service_of(name).map_or(0.0, |service| service.cpu_wait_percent);
    let culprit = |name: &'a str| Culprit {
        name,
        cause: Cause::Cpu,
        evidence: format!("{name} waits for CPU {:.0} % of the time", wait_percent(name)),
    };
    slowest_voters(leader, now, wait_percent, STARVED_PERCENT).into_iter().map(culprit).collect()
}

/// The voters whose disks or links have held the writes up since the round `start`. The larger delay decides the cause.
fn late_voters<'a>(
    leader: &str,
    start: &ClusterView,
    now: &'a ClusterView,
    commit_ms: f64,
) -> Vec<Culprit<'a>> {
    let rtt_ms = |name: &str| link_delay_ms(now, name).unwrap_or(0.0);
    let sync_ms = |name: &str| {
        let syncs = recorded_between(start, now, name, |performance| &performance.log_sync);
        syncs.as_ref().and_then(mean_ms).unwrap_or(0.0)
    };

    let culprit = |name: &'a str| {
        if rtt_ms(name) > sync_ms(name) {
            let evidence = format!("a round trip to {name} takes {:.0} ms", rtt_ms(name));
            Culprit { name, cause: Cause::SlowLink, evidence }
        } else {
            let evidence = format!("{name} takes {:.0} ms to sync its log", sync_ms(name));
            Culprit { name, cause: Cause::SlowDisk, evidence }
        }
    };
    let delay_ms = |name: &str| rtt_ms(name) + sync_ms(name);
    slowest_voters(leader, now, delay_ms, commit_ms * EXPLAINING_SHARE).into_iter().map(culprit).collect()
}

/// The voters that have at least half the `delay` that a write waits for. There are none if that is below `least_delay`.
fn slowest_voters<'a>(
    leader: &str,
    now: &'a ClusterView,
    delay: impl Fn(&str) -> f64,
    least_delay: f64,
) -> Vec<&'a str> {
    let voters = Vec::from_iter(now.quorum.copies.iter().map(String::as_str));
    let mut delays = Vec::from_iter(voters.iter().map(|voter| delay(voter)));
    delays.sort_by(f64::total_cmp);

    // A write waits for the leader itself, and for the fastest majority.
    let majority_delay = delays.get(now.quorum.majority.saturating_sub(1)).copied().unwrap_or(0.0);
    let write_delay = delay(leader).max(majority_delay);
    if write_delay < least_delay {
        return Vec::new();
    }
    voters.into_iter().filter(|voter| delay(voter) >= write_delay / 2.0).collect()
}
