//! Clock offset: a node's wall clock differs from those of most others.
//!
//! Replication does not depend on the wall clock, so no repair follows from this. It makes the times in logs and on
//! pages wrong, and a host whose clock is far off rejects valid certificates. Each node measures the offsets
//! of its peers' clocks.
//!
//! If several pairs of nodes differ, the finding names the node that is in all those pairs. If only one pair differs, it
//! names a node only if that node's clock was seen to jump by about the same amount.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::report::Span;
use crate::fault::finding::Severity;
use std::collections::BTreeMap;

/// The most pairs that the evidence lists.
const MAX_LINES: usize = 8;

/// A link that is slow in only one direction looks like a clock offset of up to half its round trip. This is that half,
/// with a margin.
const RTT_SHARE_MISTAKEN_FOR_OFFSET: f64 = 0.6;

/// Two nodes, and the difference between their clocks.
#[derive(Clone, Copy)]
struct Pair<'a> {
    a: &'a str,
    b: &'a str,
    /// By how much the clock of `b` is ahead of that of `a`. Negative if it is behind.
    offset_ms: i64,
}

impl Pair<'_> {
    fn includes(&self, node: &str) -> bool {
        self.a == node || self.b == node
    }

    /// By how much the clock of `node` is ahead of the other one. `None` if the node is not in this pair.
    fn ahead_ms(&self, node: &str) -> Option<i64> {
        if self.b == node {
            Some(self.offset_ms)
        } else if self.a == node {
            Some(self.offset_ms.saturating_neg())
        } else {
            None
        }
    }
}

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

            // Ignore an offset that the link's delay could explain.
            let link = node.witness.as_ref().and_then(|witness| witness.links.get(&peer.node_id));
            let rtt_ms = link.and_then(|link| link.shortest_rtt_ms);
            if rtt_ms.is_some_and(|ms| ms * RTT_SHARE_MISTAKEN_FOR_OFFSET > offset_ms.unsigned_abs() as f64) {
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
    found.into_iter().map(|((a, b), offset_ms)| Pair { a, b, offset_ms }).collect()
}

/// The pairs of nodes whose clocks differ by more than `limit_ms`.
fn pairs_beyond(view: &ClusterView, limit_ms: u64) -> Vec<Pair<'_>> {
    let mut found = pairs(view);
    found.retain(|pair| pair.offset_ms.unsigned_abs() > limit_ms);
    found
}

/// One finding for all clocks that are off.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let finding =
        postdated_certificates(now, window, limits).or_else(|| differing_clocks(now, window, limits));
    Vec::from_iter(finding)
}

/// Finds that no node's certificate is valid yet. Either the observer's clock or the issuer's is then wrong.
fn postdated_certificates(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let held = window.held(now, ClusterView::are_all_certificates_postdated);
    if !held.at_least(limits.confirmations, 0.0) {
        return None;
    }

    let time = now.at.strftime("%Y-%m-%d %H:%M UTC");
    let evidence = vec![
        format!(
            "by the clock of the host that reports this, it is {time}, and no node's certificate is valid yet"
        ),
        "if that time is right, the certificates were issued by a wrong clock and have to be renewed"
            .to_owned(),
    ];
    Some(Finding::new(Cause::ClockOffset, Severity::Warning, held, Vec::new(), evidence))
}

/// Finds nodes whose clocks differ from each other.
fn differing_clocks(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let held = window.streak_with_hysteresis(
        now,
        limits.confirmations,
        0.0,
        |view| !pairs_beyond(view, limits.clock_offset_ms).is_empty(),
        |view| !pairs_beyond(view, limits.clock_offset_low_ms).is_empty(),
    )?;

    let differing = pairs_beyond(now, limits.clock_offset_low_ms);
    let evidence = differing.iter().take(MAX_LINES).map(|pair| describe(pair, limits)).collect();

    // The present round alone may blame nobody. For example, x differs from y and z, but the link between x and z has
    // broken, so only one pair is left. So go back through the streak to the newest round that blames a node. That node
    // must still be in every pair that differs now.
    let is_in_every_pair = |name: &String| differing.iter().all(|pair| pair.includes(name));
    let nodes = window
        .recent(now, held.seconds)
        .map(|then| nodes_to_blame(then, limits))
        .find(|nodes| !nodes.is_empty() && nodes.iter().all(is_in_every_pair));
    Some(Finding::new(Cause::ClockOffset, Severity::Warning, held, nodes.unwrap_or_default(), evidence))
}

/// The line of evidence for one pair.
fn describe(pair: &Pair<'_>, limits: &Limits) -> String {
    let Pair { a, b, offset_ms } = *pair;
    let direction = if offset_ms > 0 { "ahead of" } else { "behind" };
    format!(
        "the clock of {b} is {} {direction} that of {a} (the limit is {})",
        rounded(offset_ms.unsigned_abs()),
        Span::from_millis(limits.clock_offset_ms)
    )
}

/// An offset for a message. A large one is rounded to the minute, so that an error of measurement does not turn `3h` into
/// `2h 59m` from one round to the next.
pub(crate) fn rounded(offset_ms: u64) -> Span {
    let minutes = offset_ms as f64 / 60_000.0;
    if minutes < 10.0 { Span::from_millis(offset_ms) } else { Span(minutes.round() * 60.0) }
}

/// By how much a node's clock is ahead of the nearest other one; negative if it is behind.
pub(crate) fn ahead_of_others_ms(view: &ClusterView, node: &str) -> Option<i64> {
    pairs(view).into_iter().filter_map(|pair| pair.ahead_ms(node)).min_by_key(|ms| ms.unsigned_abs())
}

/// The largest difference between two nodes' clocks.
pub(crate) fn widest_ms(view: &ClusterView) -> Option<u64> {
    pairs(view).into_iter().map(|pair| pair.offset_ms.unsigned_abs()).max()
}

/// The nodes whose clocks this round shows to be wrong. Empty if it does not show which they are.
fn nodes_to_blame(view: &ClusterView, limits: &Limits) -> Vec<String> {
    let differing = pairs_beyond(view, limits.clock_offset_low_ms);

    // A single pair does not show which of its two clocks is wrong, but a jump of the same size does. Either `b` has
    // jumped by the offset, or `a` has jumped as far in the other direction.
    if let [Pair { a, b, offset_ms }] = differing[..] {
        let mut jumped = Vec::new();
        for (name, by_ms) in [(b, offset_ms), (a, offset_ms.saturating_neg())] {
            if has_jumped(view, name, by_ms, limits) {
                jumped.push(name.to_owned());
            }
        }
        return jumped;
    }

    let is_in_every_pair = |name: &str| differing.iter().all(|pair| pair.includes(name));
    let suspects: Vec<&str> =
        view.nodes.iter().map(|node| node.name()).filter(|name| is_in_every_pair(name)).collect();
    match suspects[..] {
        [only] => vec![only.to_owned()],
        _ => Vec::new(),
    }
}

/// Whether the node's clock was seen to jump by about `by_ms`.
fn has_jumped(view: &ClusterView, name: &str, by_ms: i64, limits: &Limits) -> bool {
    let jump_ms = view.clock_steps.get(name).copied().unwrap_or(0);
    // Without the jump, the clocks would have to agree. The jump must also make up more than half of the offset.
    let tolerance_ms = limits.clock_offset_low_ms.min(by_ms.unsigned_abs() / 2);
    jump_ms.abs_diff(by_ms) < tolerance_ms
}
