//! Term divergence: the cluster can't elect a leader, or can't keep one. The signs are:
//!
//! - A vote takes longer than the election timeout.
//! - The leader changes too often.
//! - One voter keeps *dropping out*, which means that it stalls or loses all its peers.
//! - A majority of the voters is up, but elects no leader.
//! - A node's term stays ahead of the leader's.
//!
//! Two kinds of leader change don't count toward the limit:
//!
//! - A change after a leader's crash, because the crash is reported by itself.
//! - A change that an operator requested, or that follows the leader's shutdown. To tell these from the others, each node
//!   counts its *unrequested* events: the elections that it began because it heard no leader, and the transfers of its
//!   leadership that a stall forced. No more changes count than there were such events.

use super::measures::{
    SLOW_VOTES_SECONDS, dropouts, dropouts_by_kind, last_dropout_at, typical_sync_ms, votes_outlast_timeout,
};
use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::report::{ScrapeFailure, seconds_between};
use crate::fault::finding::Severity;
use api::cluster::Report;
use std::collections::BTreeMap;

/// How far back changes are counted.
const MINUTE_SECONDS: f64 = 60.0;
/// How long an election may take. Most take well under a second, but a few seconds with the longest timeouts.
const ELECTION_SECONDS: f64 = 15.0;

/// Elections are stable again after this long without one, and without a node that drops out.
const CALM_SECONDS: f64 = 20.0;
/// A node averages its wait for CPU, so starvation shows this much later than the stalls that it causes.
const CPU_AVERAGE_SECONDS: f64 = 5.0;

/// The findings for all signs of term divergence.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    // Slow votes explain the other signs, so they are reported alone.
    if let Some(finding) = slow_votes(now, window, limits) {
        return vec![finding];
    }
    let mut findings: Vec<Finding> = unstable_leadership(now, window, limits).into_iter().collect();
    findings.extend(elects_nobody(now, window, limits));
    findings.extend(now.reporting().filter_map(|(node, _)| runs_ahead(node.name(), now, window, limits)));
    findings
}

/// Finds an election timeout that is shorter than a vote takes, because the disks or the network are slow.
fn slow_votes(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let (vote_ms, timeout_ms) = votes_outlast_timeout(now, window)?;
    let are_votes_slow = |then: &ClusterView| votes_outlast_timeout(then, window).is_some();
    let mut held = window.held(now, are_votes_slow);
    if !held.at_least(limits.confirmations, SLOW_VOTES_SECONDS) {
        held = window.often_held(now, limits.confirmations, SLOW_VOTES_SECONDS, are_votes_slow)?;
    }

    let evidence = vec![format!(
        "a vote takes {vote_ms:.0} ms (round trip and log sync), but election_timeout_min is {timeout_ms} ms"
    )];

    // A disk is to blame if its sync takes more than half of a vote's time.
    let is_slow = |voter: &&String| typical_sync_ms(now, window, voter).is_some_and(|ms| ms > vote_ms / 2.0);
    let slow_disks: Vec<String> = now.quorum.voters.iter().filter(is_slow).cloned().collect();
    let cause = if slow_disks.is_empty() { Cause::SlowNetwork } else { Cause::SlowDisks };
    Some(Finding::new(cause, Severity::Warning, held, slow_disks, evidence))
}

/// The voter that dropped out far more often than any other in the last minute, and how often.
///
/// "Far more often" means more than twice as often, and at least three times.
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

/// Whether one voter drops out too often, and not for lack of CPU. CPU starvation is a cause of its own.
fn one_voter_keeps_dropping_out(view: &ClusterView, window: &Window, limits: &Limits) -> bool {
    let Some((name, count)) = least_stable_voter(view, window) else { return false };
    let is_too_often = count > limits.leader_changes_per_minute;
    let is_still_going_on = dropouts(view, window, name, CALM_SECONDS) > 0;
    is_too_often && is_still_going_on && is_starvation_ruled_out(name, view, window, limits)
}

/// Whether it is certain that the voter does not drop out for lack of CPU.
fn is_starvation_ruled_out(name: &str, view: &ClusterView, window: &Window, limits: &Limits) -> bool {
    // Starvation shows `CPU_AVERAGE_SECONDS` late. So the voter must have begun to drop out at least that long ago.
    let old_enough_round =
        window.back_from(view).find(|then| seconds_between(then.at, view.at) >= CPU_AVERAGE_SECONDS);
    let would_show_by_now =
        old_enough_round.is_some_and(|then| dropouts(then, window, name, MINUTE_SECONDS) > 0);

    let is_starved = |then: &ClusterView| {
        then.service_of(name).is_some_and(|service| service.cpu_wait_percent >= limits.cpu_wait_percent)
    };
    would_show_by_now && !window.recent(view, MINUTE_SECONDS).any(is_starved)
}

/// Whether the leader changed too often in the last minute, and at least once within [`CALM_SECONDS`].
fn leader_changes_too_often(view: &ClusterView, window: &Window, limits: &Limits) -> bool {
    if changes_within(MINUTE_SECONDS, view, window).toward_limit() <= limits.leader_changes_per_minute {
        return false;
    }

    // An observer with a long interval may have no earlier round in that period, and then goes by the minute alone.
    let lacks_recent_round = window.recent(view, CALM_SECONDS).nth(1).is_none();
    lacks_recent_round || changes_within(CALM_SECONDS, view, window).toward_limit() > 0
}

/// The finding for a cluster that [`is_unstable`]: a faulty link, or else repeated elections.
fn unstable_leadership(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let held = window.held(now, |s| is_unstable(s, window, limits));
    if !held.at_least(limits.confirmations, 0.0) {
        return None;
    }

    let changes = changes_within(MINUTE_SECONDS, now, window);
    let limit = limits.leader_changes_per_minute;

    // If the leader changes are within their limit, the trouble is one voter's alone, and may be its link.
    if changes.count <= limit
        && let Some((name, count)) = voter_with_faulty_link(now, window)
    {
        let evidence = vec![format!("{name} lost all its peers {count} times in the last minute")];
        let finding = Finding::new(Cause::FaultyLink, Severity::Warning, held, vec![name.clone()], evidence);
        return Some(Finding { last_event_at: Some(last_dropout_at(now, window, name)), ..finding });
    }

    let mut evidence = describe_elections(changes, limit, now);
    let mut nodes = Vec::new();
    if let Some((name, count)) = least_stable_voter(now, window) {
        evidence.insert(0, format!("{name} stalled or lost all its peers {count} times in the last minute"));
        nodes.push(name.clone());
    }
    Some(Finding::new(Cause::RepeatedElections, Severity::Warning, held, nodes, evidence))
}

/// The least stable voter and how often it dropped out, if stalls explain less than half of those dropouts. The voter
/// then lost its peers while it was running, which points to its link.
fn voter_with_faulty_link<'a>(view: &'a ClusterView, window: &Window) -> Option<(&'a String, u64)> {
    let (name, dropout_count) = least_stable_voter(view, window)?;
    let stalls = dropouts_by_kind(view, window, name, MINUTE_SECONDS).stalls;
    (stalls * 2 < dropout_count).then_some((name, dropout_count))
}

/// The lines of evidence for repeated elections. `changes` covers the last minute.
fn describe_elections(changes: LeaderChanges, limit: u64, now: &ClusterView) -> Vec<String> {
    let LeaderChanges { count, source, unrequested } = changes;
    let mut evidence = vec![format!("{count} leader changes in the last minute ({source}), limit {limit}")];
    if let Some(unrequested) = unrequested {
        evidence.push(format!(
            "{unrequested} elections or forced leadership transfers in that time that no operator requested"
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
    evidence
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
struct LeaderChanges {
    /// How often the leader changed, without the changes that a crash explains.
    count: u64,
    /// Who counted the changes, in words for the evidence.
    source: String,
    /// How many unrequested events there were. `None` if a node does not report them.
    unrequested: Option<u64>,
}

impl LeaderChanges {
    /// How many changes count toward the limit: no more than the unrequested events, if their number is known.
    fn toward_limit(&self) -> u64 {
        self.unrequested.map_or(self.count, |unrequested| unrequested.min(self.count))
    }
}

/// The leader changes in the `seconds` before `now`.
fn changes_within(seconds: f64, now: &ClusterView, window: &Window) -> LeaderChanges {
    let mut rounds: Vec<&ClusterView> = window.recent(now, seconds).collect();
    rounds.reverse();

    // This observer misses the changes between two rounds, but the nodes count them. So take the highest count.
    let mut count = changes_seen_here(&rounds);
    let mut source = "as seen from here".to_owned();
    for (node, report) in now.reporting() {
        let count_of_node = changes_seen_by(node, report, &rounds);
        if count_of_node > count {
            count = count_of_node;
            source = format!("counted by {}", node.name());
        }
    }

    let crashes = rounds.windows(2).filter(|pair| has_leader_crashed(pair[0], pair[1])).count() as u64;
    LeaderChanges { count: count.saturating_sub(crashes), source, unrequested: unrequested_events(&rounds) }
}

/// How often this observer saw a new leader, or the same leader in a new term. `rounds` has the oldest round first.
fn changes_seen_here(rounds: &[&ClusterView]) -> u64 {
    let mut leaders_and_terms: Vec<(&str, u64)> =
        rounds.iter().filter_map(|then| Some((then.leader.as_deref()?, then.highest_term))).collect();
    leaders_and_terms.dedup();
    leaders_and_terms.len().saturating_sub(1) as u64
}

/// By how much the node's own count of leader changes has grown, up to its `latest` report. `rounds` has the oldest
/// round first.
fn changes_seen_by(node: &NodeView, latest: &Report, rounds: &[&ClusterView]) -> u64 {
    // Count from the first report in which this process knew a leader: finding one after a start is no change.
    let first = rounds.iter().filter_map(|then| then.report_of(node.name())).find(|report| {
        report.status.boot_nonce == latest.status.boot_nonce && report.status.current_leader.is_some()
    });
    first.map_or(0, |first| latest.status.leader_changes.saturating_sub(first.status.leader_changes))
}

/// Whether the leader of `before` refuses connections in `after`, without having announced a stop.
fn has_leader_crashed(before: &ClusterView, after: &ClusterView) -> bool {
    let old_leader = before.leader.as_ref().and_then(|leader| after.node(leader));
    old_leader.is_some_and(|node| node.failure == Some(ScrapeFailure::Refused) && node.stopped_at.is_none())
}

/// The unrequested events of all nodes in these rounds, which come oldest first. `None` if a node does not report them.
///
/// A process's count is taken relative to its first report in these rounds, or to zero if it started during them.
fn unrequested_events(rounds: &[&ClusterView]) -> Option<u64> {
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
    let leaders = view.leaders.iter().filter(|claim| claim.cluster_id == report.status.cluster_id);
    let leader_term = leaders.map(|claim| claim.term).max();
    report.status.cluster_id.is_some() && leader_term.is_some_and(|term| report.status.term > term)
}

/// The finding for a node whose term has stayed ahead of the leader's.
fn runs_ahead(name: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let held = window.held(now, |s| is_ahead(s, name));
    if !held.at_least(limits.confirmations, limits.term_ahead_seconds) {
        return None;
    }
    let report = now.report_of(name)?;
    let leader_term = now.leaders.iter().filter(|c| c.node_id != name).map(|c| c.term).max()?;
    let evidence = vec![format!(
        "{name} ({}) is in term {}, the leader in term {leader_term}, for {}",
        report.status.role,
        report.status.term,
        window.describe_length(held)
    )];
    Some(Finding::new(Cause::RepeatedElections, Severity::Warning, held, vec![name.to_owned()], evidence))
}
