//! Faulty or slow link: a node's links are up, but lose or delay packets.
//!
//! Nodes send a small message, a *pulse*, over every link ten times a second, and the peer echoes it. Each end counts the
//! *interruptions*, which are pauses in the echoes. A stalled process causes pauses too, so its stalls are subtracted.
//!
//! The node to blame is the one whose links are all affected. Its peers' counts are enough for that, since the node
//! itself may be too hard to reach.

use super::measures::{COUNTED_SECONDS, interruptions, is_slow, votes_outlast_timeout};
use super::{Cause, Finding, Limits, Window};
use crate::detectors::finding::Severity;
use crate::evidence::cluster_view::{ClusterView, Hearing};

/// A node is blamed if its links each have this many interruptions.
const NODE_INTERRUPTIONS: u64 = 3;
/// A single link is blamed if it has this many interruptions.
const LINK_INTERRUPTIONS: u64 = 7;
/// How long a node's other links must have worked before one link alone is blamed.
const PROVEN_SECONDS: f64 = 2.0 * COUNTED_SECONDS;
/// A silence of five pulses counts as a pause.
const PAUSE_MS: u64 = 500;
/// The shortest time for which links must be slow before that is reported.
const SLOW_SECONDS: f64 = 1.0;
/// How long a slow node's links must be interrupted before they count as faulty. A link that has just become slow looks
/// interrupted too, until its earlier, fast round trips have dropped out of the measurement.
const SLOWING_SECONDS: f64 = 3.5;

/// A finding for each voter whose links are all faulty or all slow, and for each other faulty link.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    if votes_outlast_timeout(now, window).is_some() {
        return Vec::new();
    }

    let voters = &now.quorum.voters;
    let mut findings: Vec<Finding> =
        voters.iter().filter_map(|name| of_node(name, now, window, limits)).collect();

    // Check each pair of voters once, unless a finding already names one of the two.
    for (a, b) in voters.iter().enumerate().flat_map(|(at, a)| voters[..at].iter().map(move |b| (b, a))) {
        if findings.iter().any(|finding| finding.names(a) || finding.names(b)) {
            continue;
        }
        let held = window.held(now, |then| {
            interruptions(then, window, a, b).is_some_and(|count| count >= LINK_INTERRUPTIONS)
        });
        // Blame this link alone only if the other links of both ends are healthy, and have been for a while. If a whole node
        // is at fault, its links may reach their counts of interruptions at different times.
        let are_other_links_healthy = |end: &String| {
            let mut others = voters.iter().filter(|other| *other != a && *other != b);
            others.all(|other| {
                let is_rarely_interrupted =
                    interruptions(now, window, end, other).is_some_and(|count| count <= 1);
                is_rarely_interrupted
                    && (held.seconds >= PROVEN_SECONDS || has_worked(now, window, end, other))
            })
        };
        if held.at_least(limits.confirmations, 0.0)
            && are_other_links_healthy(a)
            && are_other_links_healthy(b)
        {
            let evidence = vec![format!("the link between {a} and {b} keeps losing packets")];
            let nodes = vec![a.clone(), b.clone()];
            findings.push(Finding::new(Cause::FaultyLink, Severity::Warning, held, nodes, evidence));
        }
    }
    findings
}

/// Whether a link has carried its pulses for a while. A low count alone does not show that: a pause counts once however
/// long it lasts, and not at all if it ends the connection.
fn has_worked(now: &ClusterView, window: &Window, a: &str, b: &str) -> bool {
    window.recent(now, PROVEN_SECONDS).all(|then| {
        let mut directions = [then.link(a, b), then.link(b, a)].into_iter().flatten();
        directions.all(|link| {
            link.hearing != Hearing::Silent && link.last_contact_ms.is_none_or(|ms| ms < PAUSE_MS)
        }) && interruptions(then, window, a, b).is_none_or(|count| count < NODE_INTERRUPTIONS)
    })
}

/// Finds a node whose links are all slow or, failing that, all keep being interrupted.
fn of_node(name: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let peers = || now.quorum.voters.iter().filter(|peer| *peer != name);
    // The lowest value of a measurement over the node's links, if it is known for at least two of them. One link in four
    // may escape the fault by chance, so the lowest quarter is skipped.
    let lowest_over_links = |measure: &dyn Fn(&str) -> Option<u64>| {
        let mut values: Vec<u64> = peers().filter_map(|peer| measure(peer)).collect();
        if values.len() < 2 {
            return None;
        }
        values.sort_unstable();
        values.get(values.len() / 4).copied()
    };

    let delay_ms = |view: &ClusterView| lowest_over_links(&|peer| steady_delay_ms(view, name, peer));
    let is_late = |view: &ClusterView, limit_ms: f64| delay_ms(view).is_some_and(|ms| ms as f64 > limit_ms);
    // `streak_with_hysteresis` gives a streak that begins with its first test, and lasts for as long as its second test holds.
    let slow = window.streak_with_hysteresis(
        now,
        limits.confirmations,
        SLOW_SECONDS.max(limits.lag_hold_seconds / 10.0),
        |view| is_late(view, limits.ack_p99_ms),
        |view| is_late(view, limits.ack_low_ms),
    );
    let nodes = vec![name.to_owned()];
    if let Some(held) = slow {
        let evidence = format!(
            "round trips to {name} take {} ms or more, limit {} ms",
            delay_ms(now)?,
            limits.ack_p99_ms
        );
        return Some(Finding::new(Cause::SlowLink, Severity::Warning, held, nodes, vec![evidence]));
    }

    // The links are not steadily slow, but they may keep stalling.
    let count = |view: &ClusterView| lowest_over_links(&|peer| interruptions(view, window, name, peer));
    let reaches = |view: &ClusterView, least: u64| count(view).is_some_and(|count| count >= least);
    let held = window.streak_with_hysteresis(
        now,
        limits.confirmations,
        0.0,
        |view| reaches(view, NODE_INTERRUPTIONS),
        |view| reaches(view, 1),
    );
    let held = held.filter(|held| held.seconds >= SLOWING_SECONDS || !is_slow(now, name, limits))?;
    let evidence = format!(
        "all links of {name} keep stalling: {NODE_INTERRUPTIONS} times or more within {COUNTED_SECONDS} s"
    );
    Some(Finding::new(Cause::FaultyLink, Severity::Warning, held, nodes, vec![evidence]))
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
