//! Clock offset: a node's wall clock is away from those of most others.
//!
//! Replication does not depend on the wall clock, so no repair follows from this. It makes the times in logs and on
//! pages wrong, and a host whose clock is far off rejects valid certificates. Each node measures the offsets
//! of its peers' clocks.
//!
//! If several pairs of nodes differ, the finding names the node that is in all those pairs. If only one pair differs, it
//! names a node only if that node's clock was seen to jump by about the same amount.

use super::{Cause, Finding, Limits, Window};
use crate::account::words::duration;
use crate::detectors::finding::Severity;
use crate::evidence::cluster_view::ClusterView;
use std::collections::BTreeMap;

/// The most pairs that the evidence lists.
const MAX_LINES: usize = 8;

/// Two nodes, and by how many milliseconds the clock of the second is ahead.
type Pair<'a> = ((&'a str, &'a str), i64);

/// The offset of each pair of nodes. If both nodes have measured it, the larger measurement counts.
fn pairs<'a>(view: &'a ClusterView) -> Vec<Pair<'a>> {
    let mut found: BTreeMap<(&str, &str), i64> = BTreeMap::new();
    let mut record_offset = |name: &'a str, other: &'a str, offset_ms: i64| {
        // The names are put in order, so that the measurements of both nodes share an entry.
        let (pair, offset_ms) =
            if name < other { ((name, other), offset_ms) } else { ((other, name), -offset_ms) };
        let known = found.entry(pair).or_insert(offset_ms);
        if offset_ms.unsigned_abs() > known.unsigned_abs() {
            *known = offset_ms;
        }
    };

    for (node, report) in view.reporting() {
        for peer in report.status.peers.iter().filter(|peer| peer.reachable) {
            let Some(offset_ms) = peer.clock_offset_ms else { continue };

            // Ignore an offset that the link's delay could explain: a link that is slow in one direction looks like an
            // offset of up to half its round trip.
            let link = node.witness.as_ref().and_then(|witness| witness.links.get(&peer.node_id));
            let rtt_ms = link.and_then(|link| link.shortest_rtt_ms);
            if rtt_ms.is_some_and(|ms| ms * 0.6 > offset_ms.unsigned_abs() as f64) {
                continue;
            }

            record_offset(node.name(), &peer.node_id, offset_ms);
        }

        // A node whose clock makes it reject its peers' certificates has no link to measure on. Compare the times in the
        // reports instead.
        if view.is_locked_out_by_clock(node.name()) {
            for (peer, of_peer) in view.reporting().filter(|(peer, _)| peer.name() != node.name()) {
                record_offset(
                    node.name(),
                    peer.name(),
                    of_peer.now.as_millisecond() - report.now.as_millisecond(),
                );
            }
        }
    }
    found.into_iter().collect()
}

/// The pairs of nodes whose clocks differ by more than `limit_ms`.
fn pairs_beyond(view: &ClusterView, limit_ms: u64) -> Vec<Pair<'_>> {
    let mut found = pairs(view);
    found.retain(|(_, offset_ms)| offset_ms.unsigned_abs() > limit_ms);
    found
}

/// One finding for all clocks that are off.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    // If no node's certificate is valid yet, either the observer's clock or the issuer's is wrong.
    let postdated = window.held(now, ClusterView::are_all_certificates_postdated);
    if postdated.at_least(limits.confirmations, 0.0) {
        let time = now.at.strftime("%Y-%m-%d %H:%M UTC");
        let evidence = vec![
            format!(
                "by the clock of the host that reports this, it is {time}, and no node's certificate is valid yet"
            ),
            "if that time is right, the certificates were issued by a wrong clock and have to be renewed"
                .to_owned(),
        ];
        return vec![Finding::new(Cause::ClockOffset, Severity::Warning, postdated, Vec::new(), evidence)];
    }

    let held = window.streak_with_hysteresis(
        now,
        limits.confirmations,
        0.0,
        |view| !pairs_beyond(view, limits.clock_offset_ms).is_empty(),
        |view| !pairs_beyond(view, limits.clock_offset_low_ms).is_empty(),
    );
    let Some(held) = held else { return Vec::new() };

    let differing = pairs_beyond(now, limits.clock_offset_low_ms);
    let evidence = differing.iter().take(MAX_LINES).map(|pair| describe(pair, limits)).collect();

    // Take the blamed nodes from the newest round of the streak whose answer still fits the present pairs. The present
    // round alone may blame nobody, because a link that has broken since hides one of the pairs.
    let is_in_every_pair = |name: &String| differing.iter().all(|((a, b), _)| a == name || b == name);
    let nodes = window
        .recent(now, held.seconds)
        .map(|then| nodes_to_blame(then, &pairs_beyond(then, limits.clock_offset_low_ms), limits))
        .find(|nodes| !nodes.is_empty() && nodes.iter().all(is_in_every_pair));
    vec![Finding::new(Cause::ClockOffset, Severity::Warning, held, nodes.unwrap_or_default(), evidence)]
}

/// The line of evidence for one pair.
fn describe(((a, b), offset_ms): &Pair<'_>, limits: &Limits) -> String {
    let direction = if *offset_ms > 0 { "ahead of" } else { "behind" };
    format!(
        "the clock of {b} is {} {direction} that of {a} (the limit is {})",
        duration(offset_ms.unsigned_abs()),
        duration(limits.clock_offset_ms)
    )
}

/// By how much a node's clock is ahead of the nearest other one; negative if it is behind.
pub(crate) fn ahead_of_others_ms(view: &ClusterView, node: &str) -> Option<i64> {
    let of_node = |((a, b), offset_ms): Pair<'_>| {
        if b == node { Some(offset_ms) } else { (a == node).then(|| offset_ms.saturating_neg()) }
    };
    pairs(view).into_iter().filter_map(of_node).min_by_key(|offset_ms| offset_ms.unsigned_abs())
}

/// The largest difference between two nodes' clocks.
pub(crate) fn widest_ms(view: &ClusterView) -> Option<u64> {
    pairs(view).into_iter().map(|(_, offset_ms)| offset_ms.unsigned_abs()).max()
}

/// The node that is in every pair of `differing` clocks, if there are at least two such pairs or its clock has jumped.
fn nodes_to_blame(now: &ClusterView, differing: &[Pair<'_>], limits: &Limits) -> Vec<String> {
    // A single pair does not show which of its two clocks is wrong, but a jump of the same size does.
    if let [((a, b), offset_ms)] = *differing {
        let has_jumped = |(name, by_ms): &(&str, i64)| {
            let step_ms = now.clock_steps.get(*name).copied().unwrap_or(0);
            step_ms.abs_diff(*by_ms) < limits.clock_offset_low_ms.min(by_ms.unsigned_abs() / 2)
        };
        // Either `b` has jumped by the offset, or `a` has jumped as far in the other direction.
        let jumped = [(b, offset_ms), (a, offset_ms.saturating_neg())].into_iter().filter(has_jumped);
        return jumped.map(|(name, _)| name.to_owned()).collect();
    }

    let is_in_every_pair = |name: &str| differing.iter().all(|((a, b), _)| *a == name || *b == name);
    let suspects: Vec<&str> =
        now.nodes.iter().map(|n| n.name()).filter(|name| is_in_every_pair(name)).collect();
    match suspects[..] {
        [only] => vec![only.to_owned()],
        _ => Vec::new(),
    }
}
