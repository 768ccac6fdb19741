//! What several detectors measure, and how they word it. Nothing here makes a finding or depends on one.
//!
//! A *stall* is a pause of a node's whole process. An *interruption* is a pause in the traffic on one link.
//! `Window::recent` yields the newest round first.

use super::{Limits, Window};
use crate::evidence::cluster_view::{ClusterView, Dissent, Hearing, NodeView};
use crate::evidence::report::shorten;
use crate::fault::finding::Severity;
use api::cluster::{PartHealth, Report};
use api::outcome::{Harm, Outcome, Scope, Setback};
use api::service::Service;
use jiff::Timestamp;
use program::headline::in_words;

/// For how long votes must take longer than the election timeout before that is reported.
pub(super) const SLOW_VOTES_SECONDS: f64 = 4.0;
/// The period over which a log's syncs are measured.
pub(super) const SYNC_SECONDS: f64 = 10.0;
/// The period over which the median sync is measured. It can be shorter than `SYNC_SECONDS`, because a single slow sync
/// does not move the median.
const TYPICAL_SYNC_SECONDS: f64 = 3.5;
/// The longest period for the median during an outage. Nodes without a leader sync only their votes, which are few.
const OUTAGE_SYNC_SECONDS: f64 = 30.0;
/// The fewest syncs from which a quantile is taken.
const LEAST_SYNCS: u64 = 2;
/// Over how long interruptions are counted.
pub(super) const COUNTED_SECONDS: f64 = 8.0;
/// A node that waits for the CPU for this share of the time answers late even over a good link.
pub(super) const STARVED_PERCENT: f64 = 30.0;
/// How long a database may take to catch up after it could not be written. Until then it counts as behind, not damaged.
pub(super) const CATCH_UP_SECONDS: f64 = 20.0;
/// The most details that become evidence.
const MAX_DETAILS: usize = 8;

/// Checks whether even the fastest voter needs longer than the election timeout to collect a majority's votes.
/// If so, returns that voter's time and the timeout, both in milliseconds.
pub(super) fn votes_outlast_timeout(view: &ClusterView, window: &Window) -> Option<(f64, u64)> {
    // Round trips that were measured while a node was stalled say nothing about the network.
    if window.recent(view, SLOW_VOTES_SECONDS).any(|round| !round.quorum.is_met()) {
        return None;
    }

    let timeout_ms = view
        .nodes
        .iter()
        .filter_map(|node| Some(node.service.as_ref()?.election_timeout_ms))
        .max()
        .filter(|ms| *ms > 0)?;

    // A candidate votes for itself, so it waits for the fastest `majority - 1` of its peers. Each vote takes a round
    // trip and a sync of that peer's log.
    let time_to_majority_ms = |voter: &String| {
        let peers = view
            .report_of(voter)?
            .status
            .peers
            .iter()
            .filter(|peer| peer.reachable && view.is_voter(&peer.node_id));
        let sync = |name: &str| typical_sync_ms(view, window, name).unwrap_or(0.0);
        let mut votes: Vec<f64> = peers.filter_map(|peer| Some(peer.rtt_ms? + sync(&peer.node_id))).collect();
        votes.sort_by(f64::total_cmp);
        votes.get(view.quorum.majority.checked_sub(2)?).copied()
    };

    let best_ms = view.quorum.voters.iter().filter_map(time_to_majority_ms).min_by(f64::total_cmp)?;
    (best_ms > timeout_ms as f64).then_some((best_ms, timeout_ms))
}

/// How often a node dropped out, by kind. A stall may count as an isolation too.
pub(super) struct Dropouts {
    pub stalls: u64,
    /// How often the node lost all its peers.
    pub isolations: u64,
}

/// The node's stalls and isolations in the last `seconds`.
pub(super) fn dropouts_by_kind(view: &ClusterView, window: &Window, name: &str, seconds: f64) -> Dropouts {
    let grown = |counter| service_counter_growth(view, window, name, seconds, counter);
    Dropouts { stalls: grown(|service| service.stalls), isolations: grown(|service| service.isolations) }
}

/// How often the node stalled or lost all its peers in the last `seconds`.
pub(super) fn dropouts(view: &ClusterView, window: &Window, name: &str, seconds: f64) -> u64 {
    let Dropouts { stalls, isolations } = dropouts_by_kind(view, window, name, seconds);
    stalls.max(isolations)
}

/// The time of the first round that knew of the node's latest stall or isolation.
pub(super) fn last_dropout_at(view: &ClusterView, window: &Window, name: &str) -> Timestamp {
    let counters = |round: &ClusterView| round.service_of(name).map(|it| (it.stalls, it.isolations));
    let calm_rounds = window.back_from(view).take_while(|round| counters(round) == counters(view));
    calm_rounds.last().unwrap_or(view).at
}

/// By how much a counter of the node grew in the last `seconds`.
fn service_counter_growth(
    view: &ClusterView,
    window: &Window,
    name: &str,
    seconds: f64,
    counter: fn(&Service) -> u64,
) -> u64 {
    let mut services = window.recent(view, seconds).filter_map(|round| round.service_of(name));
    let (Some(new), Some(old)) = (services.next(), services.last()) else { return 0 };
    counter(new).saturating_sub(counter(old))
}

/// The median of the node's last log syncs, in milliseconds. If `TYPICAL_SYNC_SECONDS` covers too few rounds or syncs,
/// the median is taken over a longer period.
pub(super) fn typical_sync_ms(view: &ClusterView, window: &Window, name: &str) -> Option<f64> {
    let longest_seconds = if view.service.is_out() { OUTAGE_SYNC_SECONDS } else { SYNC_SECONDS };

    // The period grows in steps, or the many fast syncs from before a fault would outnumber the few slow ones.
    let longer = (1..).map(|step| SYNC_SECONDS + f64::from(step) * TYPICAL_SYNC_SECONDS);
    let periods = [TYPICAL_SYNC_SECONDS, SYNC_SECONDS].into_iter().chain(longer);
    periods
        .take_while(|seconds| *seconds <= longest_seconds)
        .find_map(|seconds| sync_ms(view, window, name, 0.5, seconds))
}

/// A quantile of the node's log syncs of the last `seconds`, in milliseconds.
pub(super) fn sync_ms(
    view: &ClusterView,
    window: &Window,
    name: &str,
    quantile: f64,
    seconds: f64,
) -> Option<f64> {
    let report = view.report_of(name)?;
    let earlier = window
        .recent(view, seconds)
        .filter_map(|round| round.report_of(name))
        .take_while(|earlier| earlier.status.boot_nonce == report.status.boot_nonce)
        .last()?;
    let syncs = report.performance.log_sync.since(&earlier.performance.log_sync)?;
    if syncs.count() < LEAST_SYNCS {
        return None;
    }
    Some(syncs.quantile(quantile)? * 1_000.0)
}

/// Whether the node is a voting follower that the leader hears. False unless a quorum reports, because the end of the log
/// is then unknown.
pub(super) fn is_linked(view: &ClusterView, name: &str) -> bool {
    let Some(leader) = view.leader.as_deref() else { return false };
    view.quorum.is_met()
        && leader != name
        && view.is_voter(name)
        && view.link(leader, name).is_some_and(|l| l.hearing == Hearing::Hears)
}

/// The network delay that all links of the node share, which is its shortest round trip. It is zero unless the node
/// hears several peers, because one link does not show which of its ends is slow.
fn shared_link_delay_ms(view: &ClusterView, name: &str) -> f64 {
    let peers = view.report_of(name).into_iter().flat_map(|report| &report.status.peers);
    let trips: Vec<f64> = peers.filter(|peer| peer.reachable).filter_map(|peer| peer.rtt_ms).collect();
    if trips.len() < 2 { 0.0 } else { trips.into_iter().fold(f64::MAX, f64::min) }
}

/// How long a write waits for the link of this voter, which may be the leader itself. `None` for a follower whose round
/// trip from the leader is unknown.
pub(super) fn link_delay_ms(view: &ClusterView, name: &str) -> Option<f64> {
    let from_leader_ms = match view.leader.as_deref() {
        Some(leader) if leader != name => {
            if !is_linked(view, name) {
                return None;
            }
            // The delay that all the leader's links share is not this follower's fault.
            view.link(leader, name)?.rtt_ms? - shared_link_delay_ms(view, leader)
        }
        // The voter is the leader itself, or there is no leader.
        _ => 0.0,
    };

    // A delay on all the voter's own links is its fault in any case. This is how a leader's slow link is found.
    Some(from_leader_ms.max(shared_link_delay_ms(view, name)))
}

/// How often the link was interrupted lately, minus the stalls of its two nodes. `None` if neither node reports a count.
pub(super) fn interruptions(view: &ClusterView, window: &Window, a: &str, b: &str) -> Option<u64> {
    if a == b {
        return None;
    }

    let counter_increase = |name: &str, counter: &dyn Fn(&NodeView) -> Option<u64>| {
        let mut counts = window.recent(view, COUNTED_SECONDS).filter_map(|round| counter(round.node(name)?));
        let newest = counts.next()?;
        Some(newest.saturating_sub(counts.last().unwrap_or(newest)))
    };
    let seen_by = |from: &str, to: &str| {
        counter_increase(from, &|node| Some(node.witness.as_ref()?.links.get(to)?.interruptions))
    };
    let count = seen_by(a, b).max(seen_by(b, a))?;
    if count == 0 {
        return Some(0);
    }

    // A stalled process interrupts its links too. If an end is starved of CPU, that explains every interruption.
    let process_stalls = |name: &str| match view.service_of(name) {
        Some(service) if service.cpu_wait_percent >= STARVED_PERCENT => count,
        _ => counter_increase(name, &|node| Some(node.service.as_ref()?.stalls)).unwrap_or(0),
    };
    Some(count.saturating_sub(process_stalls(a) + process_stalls(b)))
}

/// Whether a link of the node is slow or has been interrupted more than once, even if that is not a finding yet.
pub(super) fn has_doubtful_link(view: &ClusterView, window: &Window, name: &str, limits: &Limits) -> bool {
    let is_often_interrupted =
        |peer: &String| interruptions(view, window, name, peer).is_some_and(|count| count > 1);
    is_slow(view, name, limits) || view.quorum.voters.iter().any(is_often_interrupted)
}

/// Whether one end of this link has another link that was interrupted lately.
pub(super) fn has_interrupted_neighbour(view: &ClusterView, window: &Window, ends: [&str; 2]) -> bool {
    let is_interrupted =
        |end: &str, other: &str| interruptions(view, window, end, other).is_some_and(|count| count > 0);
    let mut others = view.quorum.voters.iter().filter(|other| !ends.contains(&other.as_str()));
    others.any(|other| ends.iter().any(|end| is_interrupted(end, other)))
}

/// Whether round trips on a link of the node take long.
pub(super) fn is_slow(view: &ClusterView, name: &str, limits: &Limits) -> bool {
    view.links.iter().any(|link| link.to == name && link.rtt_ms.is_some_and(|ms| ms > limits.ack_low_ms))
}

/// Lines of evidence from the health report of a node's log or database. Only text values are taken, not counters.
pub(super) fn details(part: &PartHealth) -> Vec<String> {
    let failed_check = part
        .details
        .get("integrity")
        .filter(|check| check["sound"] == false)
        .and_then(|check| check["detail"].as_str());
    let text_values = part
        .details
        .iter()
        .filter(|(key, _)| !key.starts_with("role"))
        .filter_map(|(key, value)| Some(format!("{key}: {}", value.as_str()?)));
    failed_check
        .map(str::to_owned)
        .into_iter()
        .chain(text_values)
        .take(MAX_DETAILS)
        .map(|text| shorten(&text, 300))
        .collect()
}

/// The nodes to blame for checksums that differ, and the lines of evidence. No node is blamed unless a majority agrees.
pub(super) fn blame(found: &Dissent, what: &str) -> (Vec<String>, Vec<String>) {
    let mut evidence = vec![format!("{what} at index {}", found.index)];
    for (hash, nodes) in &found.camps {
        // The text may be several hashes joined by `/`. The last one is the hash that differs.
        let differing_hash = hash.rsplit('/').next().unwrap_or(hash);
        evidence.push(format!(
            "{} by {}",
            differing_hash.chars().take(12).collect::<String>(),
            nodes.join(", ")
        ));
    }
    let nodes = match &found.minority {
        Some(minority) => minority.clone(),
        None => {
            evidence.push("no majority of the voters agrees, so it is unknown which replica is wrong".into());
            Vec::new()
        }
    };
    (nodes, evidence)
}

/// Whether the process is close to its limit of open files.
pub(super) fn lacks_descriptors(report: &Report, limits: &Limits) -> bool {
    let open = report.resources.open_fds;
    let limit = report.resources.max_fds;
    limit > 0 && open as f64 * 100.0 >= limit as f64 * limits.fds_percent
}

pub(super) fn severity_of_harm(harm: Harm) -> Severity {
    match harm {
        Harm::Limited => Severity::Info,
        Harm::Blocking => Severity::Critical,
        _ => Severity::Warning,
    }
}

/// A setback is as severe as its harm. A proven fault is never private, and is critical once it spoils at least half of
/// the runs, and more than one. Skips hold up no run.
pub(super) fn severity_of_setback(setback: &Setback) -> Severity {
    let spoils_half = setback.spoiled_runs > 1 && setback.spoiled_runs >= setback.recent_runs.div_ceil(2);
    let of_fault = if !setback.is_fault {
        Severity::Info
    } else if spoils_half && setback.outcome != Outcome::Skipped {
        Severity::Critical
    } else {
        Severity::Warning
    };
    of_fault.max(severity_of_harm(setback.harm))
}

pub(super) fn describe_setback(setback: &Setback) -> String {
    let names = in_words(&setback.names);
    let evidence = &setback.evidence;
    let plural = if setback.names.len() > 1 { "s" } else { "" };
    match setback.scope {
        Scope::Workers => format!("worker{plural} {names} {evidence}"),
        Scope::Test => format!("test{plural} {names} {evidence}"),
        Scope::Client => format!("from {names}, {evidence}"),
        _ => evidence.clone(),
    }
}
