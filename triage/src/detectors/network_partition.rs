//! Network partition: nodes that run do not hear each other.
//!
//! The evidence is the matrix of which node hears which. A link has a direction: it says whether `from` hears `to`. So a
//! link may be broken one way only, and a node may reach two others that do not hear each other.
//!
//! A silent link counts as *broken* only if both its ends are known to run, because a node that nobody hears may as well
//! have lost its host. See [`is_broken`] for the exact rule.

use super::{Cause, Finding, Limits, Streak, Window, measures};
use crate::evidence::cluster_view::{ClusterView, Hearing, Link, NodeView, SILENT_MS};
use crate::evidence::report::shorten;
use crate::fault::detail::Detail;
use crate::fault::finding::Severity;
use api::cluster::Report;
use api::report::LinkFault;
use std::collections::BTreeSet;

/// The most broken links that the evidence lists.
const MAX_LISTED_LINKS: usize = 12;
/// How long a link must stay broken if one of its ends was recently away, and so may still be connecting.
const CONNECTING_SECONDS: f64 = 3.0;
/// A node counts as recently away for this long after a round in which it took no part in the cluster.
const RECENTLY_AWAY_SECONDS: f64 = 5.0;
/// The links of one node do not fail or heal at the same moment. This is how far apart they may do so.
const SPREAD_SECONDS: f64 = 5.0;

/// One finding for all broken links.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let broken_now: Vec<&Link> = now.links.iter().filter(|link| is_broken(now, link, limits)).collect();

    // A link is *confirmed* once it has been broken for long enough to report.
    let confirmed: Vec<(&Link, Streak)> = broken_now
        .iter()
        .filter_map(|link| Some((*link, confirmed_streak(link, now, window, limits)?)))
        .collect();
    let Some(longest_streak) = confirmed.iter().map(|(_, streak)| *streak).max_by_key(|streak| streak.rounds)
    else {
        return Vec::new();
    };

    let (first_link, _) = confirmed[0];
    if longest_streak.seconds < SPREAD_SECONDS && may_spread(first_link, &broken_now, now, window) {
        return Vec::new();
    }

    let mut evidence: Vec<String> =
        confirmed.iter().take(MAX_LISTED_LINKS).map(|(link, _)| describe(now, link)).collect();
    if confirmed.len() > MAX_LISTED_LINKS {
        evidence.push(format!("and {} more cuts", confirmed.len() - MAX_LISTED_LINKS));
    }

    // A link's error may show a more exact cause, such as a cluster secret that differs.
    let cause = confirmed.iter().find_map(|(link, _)| link.cause()).unwrap_or(Cause::Partition);
    let severity = if now.leader.is_some() { Severity::Warning } else { Severity::Critical };
    let nodes = nodes_still_to_blame(&broken_now, now, window, limits);
    let detail = if is_one_pair(first_link, &broken_now) { Detail::OneLink } else { Detail::None };
    vec![Finding::new(cause, severity, longest_streak, nodes, evidence).with_detail(detail)]
}

/// Whether all broken links are between the two nodes of `first`, and another link of either was interrupted lately.
///
/// Suppose that a-b is broken, and that the traffic on a-c has paused. Then a may be losing packets on all its links. A
/// finding about a-b alone would blame the healthy b too, so it is better to wait and see whether a-c breaks.
fn may_spread(first: &Link, broken: &[&Link], now: &ClusterView, window: &Window) -> bool {
    is_one_pair(first, broken) && measures::has_interrupted_neighbour(now, window, [&first.from, &first.to])
}

fn is_one_pair(first: &Link, broken: &[&Link]) -> bool {
    let pair = [&first.from, &first.to];
    broken.iter().all(|link| pair.contains(&&link.from) && pair.contains(&&link.to))
}

/// The nodes that the finding names.
///
/// They are chosen from all links that were broken in the last seconds, so that the same node stays blamed while its
/// links heal one by one. A node is left out once it has no broken link.
fn nodes_still_to_blame(
    broken_now: &[&Link],
    now: &ClusterView,
    window: &Window,
    limits: &Limits,
) -> Vec<String> {
    let broken_recently: Vec<&Link> = window
        .recent(now, SPREAD_SECONDS)
        .flat_map(|then| then.links.iter().filter(|link| is_broken(then, link, limits)))
        .collect();
    let mut nodes = nodes_to_blame(now, &broken_recently);
    nodes.retain(|node| broken_now.iter().any(|link| link.from == *node || link.to == *node));
    nodes
}

/// For how long the link has been broken. `None` if that is not yet long enough to report.
fn confirmed_streak(link: &Link, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Streak> {
    let streak =
        window.held(now, |then| then.link(&link.from, &link.to).is_some_and(|l| is_broken(then, l, limits)));
    let may_be_connecting = was_away(now, window, &link.from) || was_away(now, window, &link.to);
    let seconds = if may_be_connecting { CONNECTING_SECONDS } else { 0.0 };
    streak.at_least(limits.confirmations, seconds).then_some(streak)
}

/// Whether the node took no part in the cluster in a recent round, and so may still be connecting to its peers.
///
/// A short uptime would not show every such node: after a slow start, or after its host was frozen, the uptime is long.
fn was_away(now: &ClusterView, window: &Window, name: &str) -> bool {
    window.recent(now, RECENTLY_AWAY_SECONDS).any(|then| !then.node(name).is_some_and(NodeView::takes_part))
}

/// Whether `link.from` does not hear `link.to`, although it should.
///
/// `from` must be settled (see [`report_if_settled`]). `to` must either be settled and in the same cluster, or give no
/// report while another peer hears it.
fn is_broken(view: &ClusterView, link: &Link, limits: &Limits) -> bool {
    let is_silent = link.hearing == Hearing::Silent || link.last_contact_ms.is_some_and(|ms| ms >= SILENT_MS);
    if !is_silent || view.awaits_link(link) {
        return false;
    }

    let Some(from) = report_if_settled(view, &link.from, limits) else { return false };
    if let Some(to) = report_if_settled(view, &link.to, limits) {
        return to.status.cluster_id == from.status.cluster_id;
    }

    // Without a report, the uptime of `to` is unknown. If it has just started, `confirmed_streak` waits longer.
    view.node(&link.to).is_some_and(|node| node.report.is_none() && node.is_heard)
}

/// The node's report, if the node is *settled*: it takes part in the cluster, and has run long enough to connect to its
/// peers.
fn report_if_settled<'a>(view: &'a ClusterView, name: &str, limits: &Limits) -> Option<&'a Report> {
    let node = view.node(name)?;
    let report = node.report.as_ref()?;
    let is_settled = node.takes_part() && report.status.uptime_seconds > limits.settle_seconds;
    is_settled.then_some(report)
}

/// Picks few nodes such that every broken link ends at one of them.
///
/// The choice is greedy: blame the node with the most broken links, drop those links, and repeat until no link is left.
/// Nodes that tie are all blamed. So the links a-b and a-c blame a, while a-b alone blames both a and b.
fn nodes_to_blame(view: &ClusterView, broken: &[&Link]) -> Vec<String> {
    // The two names are sorted, so that both directions of a link count as one pair.
    let mut pairs: BTreeSet<[&str; 2]> = broken
        .iter()
        .map(|link| [(&link.from).min(&link.to).as_str(), (&link.from).max(&link.to).as_str()])
        .collect();

    let mut blamed = Vec::new();
    while !pairs.is_empty() {
        let count = |name: &str| pairs.iter().filter(|pair| pair.contains(&name)).count();
        let most = pairs.iter().flatten().map(|name| count(name)).max();
        blamed.extend(pairs.iter().flatten().filter(|name| Some(count(name)) == most).copied());
        pairs.retain(|pair| !pair.iter().any(|name| blamed.contains(name)));
    }
    view.nodes.iter().map(NodeView::name).filter(|name| blamed.contains(name)).map(str::to_owned).collect()
}

/// The line of evidence for a broken link. It says so if the opposite direction works.
fn describe(now: &ClusterView, link: &Link) -> String {
    let back = now.link(&link.to, &link.from);
    let is_heard = back.is_some_and(|l| l.hearing == Hearing::Hears) && link.hearing == Hearing::Silent;
    let way = if is_heard { " (one way: it is heard)" } else { "" };
    let why = link.error.as_ref().map(|error| format!(": {}", shorten(error, 120))).unwrap_or_default();
    format!("{} does not hear {}{way}{why}", link.from, link.to)
}

impl Link {
    /// The cause that the node gives for this link's failure.
    pub(crate) fn cause(&self) -> Option<Cause> {
        if self.secret_differs {
            return Some(Cause::SecretDiffers);
        }
        match self.fault.as_ref()? {
            LinkFault::SecretDiffers => Some(Cause::SecretDiffers),
            LinkFault::NameUnresolved => Some(Cause::Names),
            _ => None,
        }
    }
}
