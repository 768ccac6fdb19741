//! Split brain: more than one leader, or more than one cluster.
//!
//! During a leader change, the old and the new leader may both claim to lead for a moment, in different terms. That is
//! normal. But these things never happen in a healthy cluster:
//!
//! - Two nodes lead the same term, even if they are seen in different rounds. Only a restore of all data directories
//!   repeats a term, and every node is stopped for that.
//! - A leader of an old term, or one that hears no majority, keeps leading for longer than an election timeout and
//!   the syncs of an election take.
//! - The watched nodes report two cluster ids. A restored backup counts as another cluster, although it has the node ids
//!   of the original.
//! - Two processes answer with the same node id and cluster id, which means that a data directory was cloned.

use super::measures::{SYNC_SECONDS, typical_sync_ms};
use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, Hearing, LeaderClaim, NodeState, NodeView};
use crate::fault::finding::Severity;
use std::collections::BTreeMap;

/// Findings for every sign of more than one leader or cluster.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(two_in_one_term(now, window));
    findings.extend(two_clusters(now, window, limits));
    findings.extend(cloned_nodes(now, window, limits));
    findings.extend(now.leaders.iter().filter_map(|claim| stale_leader(claim, now, window, limits)));
    findings
}

/// A claim, and the view in which it was first seen.
type FirstSeen<'a> = (&'a LeaderClaim, &'a ClusterView);

/// Finds two node ids that led the same term of the same cluster, now or in the window. This needs no confirmation,
/// because Raft never allows it, not even for a moment.
fn two_in_one_term(now: &ClusterView, window: &Window) -> Vec<Finding> {
    // Collect the distinct leaders of each cluster id and term, in the order in which they appeared.
    let mut led: BTreeMap<(Option<&str>, u64), Vec<FirstSeen>> = BTreeMap::new();
    let mut last_led: Option<&ClusterView> = None;
    for view in window.back_from(now).rev().chain([now]).filter(|view| !view.leaders.is_empty()) {
        // A cluster that starts afresh may be on older data, and then leads its terms again. What was proven stays.
        if last_led.is_some_and(|earlier| has_every_process_ended(earlier, view)) {
            led.retain(|_, leaders| leaders.len() > 1);
        }
        last_led = Some(view);

        for claim in &view.leaders {
            let leaders = led.entry((claim.cluster_id.as_deref(), claim.term)).or_default();
            if !leaders.iter().any(|(known, _)| known.node_id == claim.node_id) {
                leaders.push((claim, view));
            }
        }
    }

    led.into_iter()
        .filter(|((cluster, _), leaders)| cluster.is_some() && leaders.len() > 1)
        .map(|((_, term), leaders)| {
            // The fault began in the round in which the second leader appeared.
            let (_, second_appeared) = leaders[1];
            let mut held = window.held(now, |then| then.round >= second_appeared.round);
            held.rounds = held.rounds.max(1);

            let mut nodes: Vec<String> = leaders.iter().map(|(claim, _)| claim.node_id.clone()).collect();
            nodes.sort();
            let evidence = leaders
                .iter()
                .map(|(claim, view)| {
                    format!("{} led term {term} at {}", claim.node_id, view.at.strftime("%H:%M:%S%.3f"))
                })
                .collect();
            Finding::new(Cause::TwoLeaders, Severity::Critical, held, nodes, evidence)
        })
        .collect()
}

/// Whether none of the processes of the `earlier` view runs in the `later` one. A node that is merely silent may still run.
fn has_every_process_ended(earlier: &ClusterView, later: &ClusterView) -> bool {
    later.nodes.iter().all(|node| match &node.report {
        Some(report) => {
            let old_report = earlier.report_of(node.name());
            old_report.is_none_or(|old| old.status.boot_nonce != report.status.boot_nonce)
        }
        None => matches!(node.state, NodeState::Down { .. }) || node.stopped_at.is_some(),
    })
}

/// Nodes that name different clusters.
fn two_clusters(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let held = window.held(now, |s| s.cluster_ids.len() > 1);
    if held.rounds == 0 {
        return None;
    }

    // A *defector* is a node that the leader lists as a member, but that reports another cluster id.
    let defectors = now.defectors();
    let is_empty = |node: &&NodeView| node.service.as_ref().is_some_and(|service| !service.held_client_data);
    let is_stray = !defectors.is_empty() && defectors.iter().all(is_empty);
    // The other cluster is a *stray* if its nodes have never held client data. A stray is reported in its first round,
    // because a daemon may set its data aside before the next one. Its cluster id is on disk, so it is no passing error.
    if !is_stray && !held.at_least(limits.confirmations, 0.0) {
        return None;
    }

    let evidence = now.cluster_ids.iter().map(|id| {
        let members: Vec<&str> = now
            .reporting()
            .filter(|(_, r)| r.status.cluster_id.as_ref() == Some(id))
            .map(|(node, _)| node.name())
            .collect();
        format!("cluster {id}: {}", members.join(", "))
    });
    if is_stray {
        let nodes = defectors.iter().map(|node| node.name().to_owned()).collect();
        return Some(Finding::new(Cause::StrayCluster, Severity::Critical, held, nodes, evidence.collect()));
    }
    let nodes =
        now.reporting().filter(|(_, r)| r.status.cluster_id.is_some()).map(|(n, _)| n.name().to_owned());
    Some(Finding::new(Cause::TwoClusters, Severity::Critical, held, nodes.collect(), evidence.collect()))
}

/// Node ids that two processes answer to at once.
fn cloned_nodes(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    duplicate_ids(now)
        .into_iter()
        .filter_map(|(node_id, addresses)| {
            let held = window.held(now, |then| duplicate_ids(then).iter().any(|(id, _)| *id == node_id));
            held.at_least(limits.confirmations, 0.0).then(|| {
                let evidence =
                    vec![format!("two processes answer as {node_id}: {}", addresses.join(" and "))];
                Finding::new(Cause::TwoLeaders, Severity::Critical, held, vec![node_id], evidence)
            })
        })
        .collect()
}

/// Boot nonce and address of a process.
type Process<'a> = (&'a str, &'a str);

/// Each node id that several processes of one cluster report, with the addresses of those processes. The processes are
/// told apart by their boot nonce, a random value that a node picks at each start.
fn duplicate_ids(view: &ClusterView) -> Vec<(String, Vec<String>)> {
    let mut by_id: BTreeMap<(Option<&str>, &str), Vec<Process>> = BTreeMap::new();
    for (node, report) in view.reporting() {
        let id = (report.status.cluster_id.as_deref(), report.status.node_id.as_str());
        let processes = by_id.entry(id).or_default();
        if !processes.iter().any(|(nonce, _)| *nonce == report.status.boot_nonce) {
            processes.push((&report.status.boot_nonce, &node.address));
        }
    }
    by_id
        .into_iter()
        .filter(|(_, processes)| processes.len() > 1 && processes.iter().all(|(nonce, _)| !nonce.is_empty()))
        .map(|((_, id), processes)| (id.to_owned(), processes.iter().map(|(_, a)| (*a).to_owned()).collect()))
        .collect()
}

/// A leader that should have stepped down: its term is over, or it hears no majority of its voters.
fn stale_leader(claim: &LeaderClaim, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let still_claims =
        |s: &ClusterView| s.leaders.iter().any(|c| c.node_id == claim.node_id && c.term == claim.term);
    let outdated =
        window.held(now, |s| still_claims(s) && s.highest_term > claim.term && s.cluster_ids.len() <= 1);
    let alone = window.held(now, |s| still_claims(s) && hears_no_majority(s, &claim.node_id));

    if outdated.rounds == 0 && alone.rounds == 0 {
        return None;
    }

    // A leader checks its quorum once per election timeout, so it may need two to notice the loss. A third is the margin.
    let election_ms = now.service_of(&claim.node_id).map_or(0, |service| service.election_timeout_ms);
    let step_down_seconds = limits.stale_leader_seconds.max(3.0 * election_ms as f64 / 1e3);

    // A node reports its new term at once, but tells its peers only after a sync. The leader may hear nothing until the
    // candidate and then a voter have synced.
    let allowed_seconds = step_down_seconds + 2.0 * slowest_sync_seconds(now, window, limits);
    let has_lasted = |held: &super::Streak| held.at_least(limits.confirmations, allowed_seconds);
    let (held, why) = if has_lasted(&outdated) {
        (outdated, format!("still leads term {} while term {} is known", claim.term, now.highest_term))
    } else if has_lasted(&alone) {
        (alone, format!("still leads term {} without a majority of its voters", claim.term))
    } else {
        return None;
    };
    let evidence = vec![format!("{} {why}, for {}", claim.node_id, window.describe_length(held))];
    Some(Finding::new(Cause::StaleLeader, Severity::Critical, held, vec![claim.node_id.clone()], evidence))
}

/// How long the slowest voter's syncs have taken lately, including those that have not ended. A sync that takes longer
/// than `log_stall_seconds` is stuck, and counts only up to that limit.
fn slowest_sync_seconds(now: &ClusterView, window: &Window, limits: &Limits) -> f64 {
    let mut slowest_ms: f64 = 0.0;
    for voter in &now.quorum.voters {
        let reports = window.recent(now, SYNC_SECONDS).filter_map(|then| then.report_of(voter));
        let unfinished_ms = reports.map(|report| report.progress.log_busy_ms).max().unwrap_or(0);
        let finished_ms = typical_sync_ms(now, window, voter).unwrap_or(0.0);
        slowest_ms = slowest_ms.max(unfinished_ms as f64).max(finished_ms);
    }

    // Only whole tenths of a second count, so that healthy disks don't put the finding off by a round.
    ((slowest_ms / 100.0).floor() / 10.0).min(limits.log_stall_seconds)
}

fn hears_no_majority(view: &ClusterView, leader: &str) -> bool {
    let Some(report) = view.report_of(leader) else { return false };
    let voters = &report.status.voters;
    let heard = voters
        .iter()
        .filter(|v| {
            v.as_str() == leader
                || report.status.peers.iter().any(|p| p.node_id == **v && p.reachable)
                || view.link(leader, v).is_some_and(|l| l.hearing == Hearing::Hears)
        })
        .count();
    !voters.is_empty() && heard < voters.len() / 2 + 1
}
