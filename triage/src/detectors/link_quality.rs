//! Faulty or slow link: a node's links are up, but lose or delay packets.
//!
//! Nodes send a small message, a *pulse*, over every link ten times a second, and the peer echoes it. Each end counts the
//! *interruptions*, which are gaps in the echoes. A process that stalls causes gaps too, so its stalls are subtracted.
//!
//! A link is *faulty* if it keeps being interrupted, and *slow* if all its round trips take long.
//!
//! The node to blame is the one whose links are all affected. Its peers' counts are enough for that, since the node
//! itself may be too hard to reach.

use super::measures::{COUNTED_SECONDS, dropouts_by_kind, interruptions, is_slow, votes_outlast_timeout};
use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, Hearing};
use crate::evidence::episode::RELAPSE;
use crate::evidence::report::ScrapeFailure;
use crate::fault::detail::Detail;
use crate::fault::finding::Severity;

/// A node is blamed if its links each have this many interruptions.
const NODE_INTERRUPTIONS: u64 = 3;
/// A single link is blamed if it has this many interruptions.
const LINK_INTERRUPTIONS: u64 = 7;
/// How long a node's other links must have worked before one link alone is blamed.
const PROVEN_SECONDS: f64 = 2.0 * COUNTED_SECONDS;
/// A link that has been silent for five pulses is interrupted.
const SILENCE_MS: u64 = 500;
/// The shortest time for which links must be slow before that is reported.
const SLOW_SECONDS: f64 = 1.0;
/// How long a slow node's links must be interrupted before they count as faulty. A link that has just become slow looks
/// interrupted too, until its earlier, fast round trips have dropped out of the measurement.
const SLOWING_SECONDS: f64 = 3.5;

/// A finding for each voter whose links are all faulty or all slow, and for each other faulty link.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    // If the whole network is too slow for an election, no single node or link is to blame.
    if votes_outlast_timeout(now, window).is_some() {
        return Vec::new();
    }

    let voters = &now.quorum.voters;
    let mut findings: Vec<Finding> = Vec::new();
    for name in voters {
        let finding = slow_node(name, now, window, limits).or_else(|| faulty_node(name, now, window, limits));
        findings.extend(finding);
    }

    // Check each pair of voters once, unless a finding already names one of the two.
    for (index, b) in voters.iter().enumerate() {
        for a in &voters[..index] {
            if !findings.iter().any(|finding| finding.names(a) || finding.names(b)) {
                findings.extend(faulty_link(a, b, now, window, limits));
            }
        }
    }
    findings
}

/// Finds that the link between `a` and `b` keeps being interrupted, while their other links work.
fn faulty_link(a: &str, b: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let held = window
        .held(now, |then| interruptions(then, window, a, b).is_some_and(|count| count >= LINK_INTERRUPTIONS));
    if !held.at_least(limits.confirmations, 0.0) {
        return None;
    }

    // If a whole node is at fault, one of its links may reach the count before the others do. So the other links of both
    // ends must be healthy. While the streak is short, they must also have been healthy for a while.
    let is_healthy = |end: &str, other: &str| {
        let is_rarely_interrupted = interruptions(now, window, end, other).is_some_and(|count| count <= 1);
        is_rarely_interrupted && (held.seconds >= PROVEN_SECONDS || has_worked(now, window, end, other))
    };
    let mut others = now.quorum.voters.iter().map(String::as_str).filter(|other| ![a, b].contains(other));
    if !others.all(|other| is_healthy(a, other) && is_healthy(b, other)) {
        return None;
    }

    let evidence = vec![format!("the link between {a} and {b} keeps losing packets")];
    let nodes = vec![a.to_owned(), b.to_owned()];
    Some(
        Finding::new(Cause::FaultyLink, Severity::Warning, held, nodes, evidence)
            .with_detail(Detail::Interruptions),
    )
}

/// Whether a link has carried its pulses for the last `PROVEN_SECONDS`.
///
/// A low count of interruptions does not show that. A gap counts once however long it lasts, and not at all if it ends the
/// connection. So the link must also not have been silent in any round.
fn has_worked(now: &ClusterView, window: &Window, a: &str, b: &str) -> bool {
    window.recent(now, PROVEN_SECONDS).all(|then| {
        let mut directions = [then.link(a, b), then.link(b, a)].into_iter().flatten();
        let carries_pulses = directions.all(|link| {
            link.hearing != Hearing::Silent && link.last_contact_ms.is_none_or(|ms| ms < SILENCE_MS)
        });
        carries_pulses && interruptions(then, window, a, b).is_none_or(|count| count < NODE_INTERRUPTIONS)
    })
}

/// Finds a node whose links are all slow.
fn slow_node(name: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let delay_ms =
        |view: &ClusterView| lowest_over_links(now, name, |peer| steady_delay_ms(view, name, peer));
    let is_late = |view: &ClusterView, limit_ms: f64| delay_ms(view).is_some_and(|ms| ms as f64 > limit_ms);

    // The streak begins above `ack_p99_ms`, and lasts while the delay is above `ack_low_ms`.
    let held = window.streak_with_hysteresis(
        now,
        limits.confirmations,
        SLOW_SECONDS.max(limits.lag_hold_seconds / 10.0),
        |view| is_late(view, limits.ack_p99_ms),
        |view| is_late(view, limits.ack_low_ms),
    )?;

    let evidence =
        format!("round trips to {name} take {} ms or more, limit {} ms", delay_ms(now)?, limits.ack_p99_ms);
    Some(Finding::new(Cause::SlowLink, Severity::Warning, held, vec![name.to_owned()], vec![evidence]))
}

/// Finds a node whose links all keep being interrupted.
fn faulty_node(name: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let count =
        |view: &ClusterView| lowest_over_links(now, name, |peer| interruptions(view, window, name, peer));

    // An interruption is counted when an echo ends it. Heavy loss ends in a silence, and would seem the milder fault.
    let with_present_one = |view: &ClusterView| {
        lowest_over_links(now, name, |peer| {
            Some(interruptions(view, window, name, peer)? + u64::from(is_interrupted_now(view, name, peer)))
        })
    };

    // The streak begins at `NODE_INTERRUPTIONS`, and lasts while the links are interrupted at all.
    let held = window.streak_with_hysteresis(
        now,
        limits.confirmations,
        0.0,
        |view| with_present_one(view) >= Some(NODE_INTERRUPTIONS),
        |view| count(view) >= Some(1),
    )?;

    let may_only_be_slow = held.seconds < SLOWING_SECONDS && is_slow(now, name, limits);
    if may_only_be_slow {
        return None;
    }

    let evidence = format!(
        "all links of {name} keep stalling: {NODE_INTERRUPTIONS} times or more within {COUNTED_SECONDS} s"
    );
    let finding =
        Finding::new(Cause::FaultyLink, Severity::Warning, held, vec![name.to_owned()], vec![evidence]);
    Some(finding.with_detail(Detail::Interruptions))
}

/// The only voter that has lately lost all its peers several times while it ran.
///
/// Under heavy loss, hardly an echo ends an interruption, and the peers' counts can't be read from the node's host. The
/// node's own count of isolations still rises, because each stray packet ends one.
pub(crate) fn often_isolated_voter(now: &ClusterView, window: &Window) -> Option<String> {
    let is_often_isolated = |name: &&String| {
        let dropouts = dropouts_by_kind(now, window, name, RELAPSE.as_secs_f64());
        dropouts.isolations.saturating_sub(dropouts.stalls) >= NODE_INTERRUPTIONS
    };

    let isolated = Vec::from_iter(now.quorum.voters.iter().filter(is_often_isolated));
    let [name] = isolated[..] else { return None };
    Some(name.clone())
}

/// Whether the node's links have lately stalled and resumed. A cut or a dead host only makes them fall silent.
pub(super) fn has_lost_packets(name: &str, now: &ClusterView, window: &Window) -> bool {
    window
        .recent(now, COUNTED_SECONDS)
        .any(|then| lowest_over_links(now, name, |peer| interruptions(then, window, name, peer)) >= Some(1))
}

/// Whether `peer` hears nothing from the node because of the network. A stalled process would still take connections.
fn is_interrupted_now(view: &ClusterView, name: &str, peer: &str) -> bool {
    let takes_no_connection = view.node(name).is_some_and(|node| {
        matches!(node.failure, Some(ScrapeFailure::TimedOut { .. })) && !node.accepts_silently()
    });
    takes_no_connection && view.link(peer, name).is_some_and(|link| link.last_contact_ms >= Some(SILENCE_MS))
}

/// The lowest value of a measurement over the node's links to the other voters. `measure` is called with each peer's name.
/// Returns `None` unless at least two links have a value.
///
/// One link in four may escape a node's fault by chance, so the lowest quarter of the values is skipped.
fn lowest_over_links(now: &ClusterView, name: &str, measure: impl Fn(&str) -> Option<u64>) -> Option<u64> {
    let peers = now.quorum.voters.iter().map(String::as_str).filter(|peer| *peer != name);
    let mut values: Vec<u64> = peers.filter_map(measure).collect();
    if values.len() < 2 {
        return None;
    }
    values.sort_unstable();
    values.get(values.len() / 4).copied()
}

/// The link's round-trip time, capped at three times its shortest recent one. The cap tells delay from packet loss,
/// which leaves some round trips fast.
fn steady_delay_ms(view: &ClusterView, a: &str, b: &str) -> Option<u64> {
    let one_way = |from: &str, to: &str| {
        let shortest_ms = view.node(from)?.witness.as_ref()?.links.get(to)?.shortest_rtt_ms?;
        Some(view.link(from, to)?.rtt_ms?.min(3.0 * shortest_ms) as u64)
    };
    one_way(a, b).max(one_way(b, a))
}
