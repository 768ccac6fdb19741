//! Term divergence: leaders change too often unasked, a node's term runs ahead of the leader's, or enough voters
//! for a leader are up and elect none.
//!
//! One failover is one change and one term; the limit allows for several. Changes are counted in
//! two ways and the larger is taken: by the leaders this observer saw, and by what the nodes count
//! themselves, which includes those between two rounds.
//!
//! A leader change that an operator requested, or that follows the leader's shutdown, is never a fault. So each node counts
//! the *unasked* events: elections that it began because it heard no leader, and transfers of its leadership because it
//! had failed. At most that many changes count toward the limit. If a node does not report these counts, all changes do.

use super::measures::{
    SLOW_VOTES_SECONDS, dropouts, service_counter_growth, typical_sync_ms, votes_outlast_timeout,
};
use super::{Cause, Finding, Limits, Window};
use crate::detectors::finding::Severity;
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::report::{ScrapeFailure, seconds_between};
use std::collections::BTreeMap;

/// How far back changes are counted.
const MINUTE_SECONDS: f64 = 60.0;
/// How long an election may take. Most take well under a second, but a few seconds with the longest timeouts.
const ELECTION_SECONDS: f64 = 15.0;

/// Elections are stable again after this long without one, and without a node that drops out.
const CALM_SECONDS: f64 = 20.0;
/// A node averages its wait for CPU, so starvation shows this much later than the stalls that it causes.
const CPU_AVERAGE_SECONDS: f64 = 5.0;

/// Repeated elections, elections without an end, and terms that run ahead.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    if let Some(finding) = short_timers(now, window, limits) {
        return vec![finding];
    }
    let mut findings: Vec<Finding> = unstable_leadership(now, window, limits).into_iter().collect();
    findings.extend(elects_nobody(now, window, limits));
    findings.extend(now.reporting().filter_map(|(node, _)| runs_ahead(node.name(), now, window, limits)));
    findings
}

/// Finds an election timeout that is shorter than a vote takes, because the disks or the network are slow.
fn short_timers(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let (vote_ms, timeout_ms) = votes_outlast_timeout(now, window)?;
    let held = window.held(now, |s| votes_outlast_timeout(s, window).is_some());
    let evidence = vec![format!(
        "a vote takes {vote_ms:.0} ms (round trip and log sync), but election_timeout_min is {timeout_ms} ms"
    )];

    // A disk is to blame if its sync takes more than half of a vote's time.
    let is_slow = |voter: &&String| typical_sync_ms(now, window, voter).is_some_and(|ms| ms > vote_ms / 2.0);
    let slow_disks: Vec<String> = now.quorum.voters.iter().filter(is_slow).cloned().collect();
    let cause = if slow_disks.is_empty() { Cause::SlowNetwork } else { Cause::SlowDisks };
    held.at_least(limits.confirmations, SLOW_VOTES_SECONDS)
        .then(|| Finding::new(cause, Severity::Warning, held, slow_disks, evidence))
}

/// The voter that dropped out far more often than any other in the last minute, and how often. A voter *drops out* when
/// it stalls or loses all its peers.
fn least_stable_voter<'a>(view: &'a ClusterView, window: &Window) -> Option<(&'a String, u64)> {
    let mut counts: Vec<_> = view
        .quorum
        .voters
        .iter()
        .map(|voter| (voter, dropouts(view, window, voter, MINUTE_SECONDS)))
        .collect();
    counts.sort_by_key(|(_, count)| *count);
    let (voter, most) = counts.pop()?;
    let (_, second_most) = counts.pop()?;
    (most > 2 * second_most.max(1)).then_some((voter, most))
}

/// Whether one voter keeps dropping out, or the leader changes too often.
fn is_unstable(view: &ClusterView, window: &Window, limits: &Limits) -> bool {
    one_voter_keeps_dropping_out(view, window, limits) || leader_changes_too_often(view, window, limits)
}

/// Whether one voter drops out too often, and has done so recently.
///
/// CPU starvation has its own cause. So the voter must not be starved, and must have begun to drop out long enough ago
/// for starvation to show.
fn one_voter_keeps_dropping_out(view: &ClusterView, window: &Window, limits: &Limits) -> bool {
    let Some((name, count)) = least_stable_voter(view, window) else { return false };
    let is_starved = |then: &ClusterView| {
        then.service_of(name).is_some_and(|service| service.cpu_wait_percent >= limits.cpu_wait_percent)
    };
    let earlier =
        window.back_from(view).find(|then| seconds_between(then.at, view.at) >= CPU_AVERAGE_SECONDS);

    count > limits.leader_changes_per_minute
        && earlier.is_some_and(|then| dropouts(then, window, name, MINUTE_SECONDS) > 0)
        && !window.recent(view, MINUTE_SECONDS).any(is_starved)
        && dropouts(view, window, name, CALM_SECONDS) > 0
}

/// Whether the leader changed too often in the last minute, and at least once within [`CALM_SECONDS`].
fn leader_changes_too_often(view: &ClusterView, window: &Window, limits: &Limits) -> bool {
    if changes_within(MINUTE_SECONDS, view, window).counted() <= limits.leader_changes_per_minute {
        return false;
    }

    // An observer with a long interval may have no earlier round in that period, and then goes by the minute alone.
    let lacks_recent_round = window.recent(view, CALM_SECONDS).nth(1).is_none();
    lacks_recent_round || changes_within(CALM_SECONDS, view, window).counted() > 0
}

/// The finding for a cluster that [`is_unstable`]: a faulty link, or else repeated elections.
fn unstable_leadership(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let held = window.held(now, |s| is_unstable(s, window, limits));
    if !held.at_least(limits.confirmations, 0.0) {
        return None;
    }

    let Changes { changes, source, unasked } = changes_within(MINUTE_SECONDS, now, window);
    let limit = limits.leader_changes_per_minute;

    // A node that keeps losing its peers while it runs, and causes no elections, has a faulty link.
    if let Some((name, count)) = least_stable_voter(now, window)
        && changes <= limit
        && service_counter_growth(now, window, name, MINUTE_SECONDS, |service| service.stalls) * 2 < count
    {
        let evidence = vec![format!("{name} lost all its peers {count} times in the last minute")];
        return Some(Finding::new(Cause::FaultyLink, Severity::Warning, held, vec![name.clone()], evidence));
    }

    let mut evidence = vec![format!("{changes} leader changes in the last minute ({source}), limit {limit}")];
    if let Some(unasked) = unasked {
        evidence.push(format!(
            "{unasked} elections or forced leadership transfers in that time that no operator requested"
        ));
    }
    evidence.push(format!("term {} now", now.highest_term));
    let candidates: Vec<String> = now
        .reporting()
        .filter(|(_, r)| r.status.role == api::cluster::Role::Candidate)
        .map(|(n, _)| n.name().to_owned())
        .collect();
    if !candidates.is_empty() {
        evidence.push(format!("candidates now: {}", candidates.join(", ")));
    }

    let mut nodes = Vec::new();
    if let Some((name, count)) = least_stable_voter(now, window) {
        evidence.insert(0, format!("{name} stalled or lost all its peers {count} times in the last minute"));
        nodes.push(name.clone());
    }
    Some(Finding::new(Cause::RepeatedElections, Severity::Warning, held, nodes, evidence))
}

/// Finds a cluster that has no leader although a majority of its voters is up. A node that is down may still be the reason,
/// because an unfinished membership change needs a majority of the old members too.
fn elects_nobody(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let held = window.held(now, |s| s.quorum.is_met() && s.leaders.is_empty() && s.leader.is_none());
    if !held.at_least(limits.confirmations, ELECTION_SECONDS) {
        return None;
    }

    let up = now.quorum.reporting.len();
    let voters = now.quorum.voters.len();
    let evidence = vec![
        format!("no leader for {}, though {up} of {voters} voters are up", window.describe_length(held)),
        format!("term {} now", now.highest_term),
    ];
    Some(Finding::new(Cause::NoLeader, Severity::Critical, held, Vec::new(), evidence))
}

/// The leader changes within some period.
struct Changes {
    /// How often the leader changed, without the changes that a crash explains.
    changes: u64,
    /// Who counted the changes, in words for the evidence.
    source: String,
    /// Unrequested elections, and hand-overs by failed leaders; none if a node does not report them.
    unasked: Option<u64>,
}

impl Changes {
    /// The number of changes that count toward the limit.
    fn counted(&self) -> u64 {
        self.unasked.map_or(self.changes, |unasked| unasked.min(self.changes))
    }
}

/// Leader changes in the `seconds` before `now`.
fn changes_within(seconds: f64, now: &ClusterView, window: &Window) -> Changes {
    let mut rounds: Vec<&ClusterView> = window.recent(now, seconds).collect();
    rounds.reverse();

    // Take the highest count: this observer's, or that of a node, which includes changes between two rounds.
    let mut leaders_and_terms: Vec<(&str, u64)> =
        rounds.iter().filter_map(|then| Some((then.leader.as_deref()?, then.highest_term))).collect();
    leaders_and_terms.dedup();
    let mut changes = leaders_and_terms.len().saturating_sub(1) as u64;
    let mut source = "as seen from here".to_owned();
    for (node, report) in now.reporting() {
        // Count from the first report in which this process knew a leader: finding one after a start is no change.
        let oldest_of_this_process = rounds.iter().find_map(|then| {
            then.report_of(node.name()).filter(|r| {
                r.status.boot_nonce == report.status.boot_nonce && r.status.current_leader.is_some()
            })
        });
        let counted = oldest_of_this_process
            .map_or(0, |old| report.status.leader_changes.saturating_sub(old.status.leader_changes));
        if counted > changes {
            changes = counted;
            source = format!("counted by {}", node.name());
        }
    }

    // Subtract one change for each crash of a leader, because the crash is reported by itself.
    let crashes = rounds.windows(2).filter(|pair| has_leader_crashed(pair[0], pair[1])).count() as u64;
    Changes { changes: changes.saturating_sub(crashes), source, unasked: unasked_in(&rounds) }
}

/// Whether the leader of `before` refuses connections in `after`, without having announced a stop.
fn has_leader_crashed(before: &ClusterView, after: &ClusterView) -> bool {
    let old_leader = before.leader.as_ref().and_then(|leader| after.node(leader));
    old_leader.is_some_and(|node| node.failure == Some(ScrapeFailure::Refused) && node.stopped_at.is_none())
}

/// Elections that nodes began by themselves in these rounds, and forced hand-overs.
///
/// A process's count is taken relative to its first report in these rounds, or to zero if it started during them.
fn unasked_in(rounds: &[&ClusterView]) -> Option<u64> {
    // The first and the last count of each process, by its boot nonce.
    let mut processes: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    let began = rounds.first()?.at;
    for view in rounds {
        for (_, report) in view.reporting() {
            let count = report.status.elections? + report.status.forced_handovers;
            let is_new = report.status.uptime_seconds < seconds_between(began, view.at);
            let first = if is_new { 0 } else { count };
            let (_, last) = processes.entry(&report.status.boot_nonce).or_insert((first, count));
            *last = count;
        }
    }
    Some(processes.values().map(|(first, last)| last.saturating_sub(*first)).sum())
}

/// Whether the node's term is higher than that of every leader in its cluster.
fn is_ahead(view: &ClusterView, name: &str) -> bool {
    let Some(report) = view.report_of(name) else { return false };
    let led = view.leaders.iter().filter(|c| c.cluster_id == report.status.cluster_id).map(|c| c.term).max();
    report.status.cluster_id.is_some() && led.is_some_and(|term| report.status.term > term)
}

/// The finding for a node whose term has stayed ahead of the leader's.
fn runs_ahead(name: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let held = window.held(now, |s| is_ahead(s, name));
    if !held.at_least(limits.confirmations, limits.term_ahead_seconds) {
        return None;
    }
    let report = now.report_of(name)?;
    let led = now.leaders.iter().filter(|c| c.node_id != name).map(|c| c.term).max()?;
    let evidence = vec![format!(
        "{name} ({}) is in term {}, the leader in term {led}, for {}",
        report.status.role,
        report.status.term,
        window.describe_length(held)
    )];
    Some(Finding::new(Cause::RepeatedElections, Severity::Warning, held, vec![name.to_owned()], evidence))
}
