//! PURE. The matrix of the network links between nodes, and the sentence that sums it up.
//!
//! A link has a direction. It is *silent* if the connection is down, or the node at its far end does not answer. A node
//! is *apart* if it runs but takes no part in replication.

use super::format;
use api::cluster::Role;
use triage::evidence::cluster_view::{Hearing, Link};
use triage::evidence::report::{Span, shorten};
use triage::{ClusterView, NodeView};
use web::fragments::{LinkCell, LinkRow, Links, Mark, Tone};

/// The smallest clock offset that a cell shows.
const OFFSET_SHOWN_MS: i64 = 50;
/// The longest round trip that gets the best grade from [`heat`].
const BEST_GRADE_MS: f64 = 1.0;
/// The factor between the limits of two neighbouring grades.
const GRADE_FACTOR: f64 = 5.0;
/// The most silent links that the summary names.
const NAMED_SILENT: usize = 3;

/// The most nodes that the matrix shows. Of a larger cluster, it shows only voters.
const MAX_SHOWN: usize = 16;

pub(super) fn links(view: &ClusterView) -> Links {
    let shown = shown(view);
    let rows = shown.iter().map(|from| LinkRow {
        from: from.name().to_owned(),
        cells: shown.iter().map(|to| cell(view, from, to)).collect(),
    });
    Links {
        summary: summary(view),
        rows: rows.collect(),
        columns: shown.iter().map(|n| n.name().to_owned()).collect(),
    }
}

/// The nodes whose links are shown.
pub(super) fn shown(view: &ClusterView) -> Vec<&NodeView> {
    if view.nodes.len() > MAX_SHOWN {
        let voters = view.nodes.iter().filter(|node| view.is_voter(node.name()));
        voters.take(MAX_SHOWN).collect()
    } else {
        view.nodes.iter().collect()
    }
}

/// Whether the node runs but has left replication, as after a fork. Its silence says nothing about the network.
pub(super) fn is_apart(node: &NodeView) -> bool {
    matches!(node.role(), Some(Role::Failed | Role::Removed | Role::Uninitialised))
}

/// Sums up the links by their worst problem: silent links, then nodes outside replication, then missing data.
pub(super) fn summary(view: &ClusterView) -> Mark {
    let apart: Vec<&str> = view.nodes.iter().filter(|node| is_apart(node)).map(NodeView::name).collect();
    let in_use =
        view.links.iter().filter(|link| !apart.contains(&&*link.from) && !apart.contains(&&*link.to));
    let silent: Vec<&Link> = in_use.filter(|link| link.hearing == Hearing::Silent).collect();
    let unknown = view.links.iter().filter(|link| link.hearing == Hearing::Unknown).count();

    if !silent.is_empty() {
        let named: Vec<String> = silent
            .iter()
            .take(NAMED_SILENT)
            .map(|link| format!("{} can't reach {}", link.from, link.to))
            .collect();
        let more = silent.len().saturating_sub(NAMED_SILENT);
        let more = if more > 0 { format!(", and {more} more") } else { String::new() };
        return Mark::new(Tone::Bad, format!("{}{more}", named.join(", ")));
    }
    if !apart.is_empty() {
        return Mark::new(Tone::Warn, format!("not taking part: {}", apart.join(", ")));
    }
    if unknown > 0 {
        let text = format!("no data on {unknown} of {} connections", view.links.len());
        return Mark::new(Tone::Warn, text);
    }

    let round_trips = view.links.iter().filter_map(|link| Some((link.rtt_ms?, link)));
    match round_trips.max_by(|(a_ms, _), (b_ms, _)| a_ms.total_cmp(b_ms)) {
        Some((rtt, link)) => {
            let rtt = format::milliseconds(rtt);
            let text = format!(
                "all nodes are connected, the longest round trip is {rtt} ({} to {})",
                link.from, link.to
            );
            Mark::new(Tone::Good, text)
        }
        None if view.links.is_empty() => Mark::new(Tone::Idle, "a single node has no connections"),
        None => Mark::new(Tone::Good, "all nodes are connected"),
    }
}

/// Grades a round trip from 1 to 4. It is 1 up to [`BEST_GRADE_MS`], and one more for each factor of [`GRADE_FACTOR`].
fn heat(rtt_ms: f64) -> u8 {
    let limits = [BEST_GRADE_MS, BEST_GRADE_MS * GRADE_FACTOR, BEST_GRADE_MS * GRADE_FACTOR * GRADE_FACTOR];
    1 + limits.iter().filter(|limit| rtt_ms > **limit).count() as u8
}

/// The matrix cell for the link from `from` to `to`. The cell is empty if both are the same node.
pub(super) fn cell(view: &ClusterView, from: &NodeView, to: &NodeView) -> LinkCell {
    let name = to.name().to_owned();
    let make_cell = |mark, detail, heat| LinkCell { to: name.clone(), mark, detail, heat };
    if from.address == to.address {
        return make_cell(None, String::new(), 0);
    }

    let no_data = || make_cell(Some(Mark::new(Tone::Idle, "no data")), String::new(), 0);
    let Some(link) = view.link(from.name(), to.name()) else { return no_data() };
    match link.hearing {
        Hearing::Hears => {
            let rtt = link.rtt_ms.map_or("connected".to_owned(), format::milliseconds);
            let detail = offset(from, to).unwrap_or_default();
            make_cell(Some(Mark::new(Tone::Good, rtt)), detail, link.rtt_ms.map_or(1, heat))
        }
        _ if is_apart(from) || is_apart(to) => {
            make_cell(Some(Mark::new(Tone::Idle, "not in use")), String::new(), 0)
        }
        Hearing::Silent => {
            let silence = link.last_contact_ms.map(|ms| format!("last {} ago", Span(ms as f64 / 1_000.0)));
            let detail = silence.or_else(|| link.error.as_deref().map(|e| shorten(e, 60)));
            make_cell(Some(Mark::new(Tone::Bad, "unreachable")), detail.unwrap_or_default(), 0)
        }
        Hearing::Unknown => no_data(),
    }
}

/// The offset of `to`'s clock as `from` measures it, if it is large enough to show.
fn offset(from: &NodeView, to: &NodeView) -> Option<String> {
    let peers = &from.report.as_ref()?.status.peers;
    let offset = peers.iter().find(|peer| peer.node_id == to.name())?.clock_offset_ms?;
    (offset.abs() >= OFFSET_SHOWN_MS).then(|| format!("clock {offset:+} ms"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use triage::fixture::Scene;

    #[test]
    fn the_matrix_speaks_of_the_longest_way_or_of_silence() {
        let (view, _) = Scene::new(3).round(|_| {});
        let whole = links(&view);
        assert_eq!(whole.summary.tone, Tone::Good);
        assert!(
            whole.summary.text.starts_with("all nodes are connected, the longest"),
            "{}",
            whole.summary.text
        );
        let (view, _) = Scene::new(3).round(|a| {
            a.kill(3);
        });
        let cut = links(&view);
        assert_ne!(cut.summary.tone, Tone::Good);
    }

    #[test]
    fn the_links_of_a_node_that_has_left_replication_are_not_called_broken() {
        let (view, _) = Scene::new(3).round(|a| a.cut(1, 3).cut(2, 3).report(3).status.role = Role::Failed);
        let shown = links(&view);
        assert_eq!(shown.summary.text, "not taking part: node-3");
        assert_eq!(shown.rows[0].cells[2].mark.as_ref().unwrap().text, "not in use");
    }

    #[test]
    fn of_many_nodes_the_voters_are_shown() {
        let (view, _) = Scene::new(40).round(|a| {
            for n in 1..=40 {
                a.report(n).status.voters.truncate(5);
            }
        });
        let shown = links(&view);
        assert_eq!((shown.columns.len(), shown.rows.len(), shown.rows[0].cells.len()), (5, 5, 5));
        assert_eq!(view.links.len(), 40 * 39, "what nodes say of one another is all there");
    }

    #[test]
    fn longer_ways_are_darker() {
        assert_eq!([0.2, 1.0, 3.0, 20.0, 300.0].map(heat), [1, 1, 2, 3, 4]);
    }
}
