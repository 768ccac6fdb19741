//! PURE. The picture of nodes and links: nodes on a circle, a line for each pair.

use super::format::without_middle;
use super::{PageModel, links, node_href};
use std::f64::consts::TAU;
use triage::evidence::cluster_view::Hearing;
use triage::{NodeState, NodeView, Severity};
use web::fragments::Tone;
use web::topology::{Edge, Topology, Vertex};

/// The centre and the radii, in the picture's 300 by 190 units.
const CENTRE: (f64, f64) = (150.0, 95.0);
const RADII: (f64, f64) = (100.0, 58.0);

pub(super) fn topology(model: &PageModel) -> Topology {
    let view = &model.view;
    let nodes = links::shown(view);
    let place = |number: usize| {
        let (sin, cos) = (TAU * number as f64 / nodes.len() as f64).sin_cos();
        // With three nodes, the lower two would be only halfway down from the centre, so move them to the bottom.
        let stretch = if nodes.len() == 3 && cos < 0.0 { 2.0 } else { 1.0 };
        ((CENTRE.0 + RADII.0 * sin).round() as i32, (CENTRE.1 - RADII.1 * cos * stretch).round() as i32)
    };

    let hearing = |from: &NodeView, to: &NodeView| {
        view.link(from.name(), to.name()).map_or(Hearing::Unknown, |link| link.hearing)
    };
    let pairs = (0..nodes.len()).flat_map(|b| (0..b).map(move |a| (a, b)));
    let edges = pairs.map(|(a, b)| {
        let ways = [hearing(nodes[a], nodes[b]), hearing(nodes[b], nodes[a])];
        let is_dead_or_hung =
            |node: &NodeView| matches!(node.state, NodeState::Down { .. }) || node.is_unresponsive();
        let is_silent = ways.contains(&Hearing::Silent);
        let is_heard = ways.contains(&Hearing::Hears);
        // A link is grey if one end is dead, is hung or has left replication, because its silence is then no
        // network fault.
        let is_excused = is_dead_or_hung(nodes[a])
            || is_dead_or_hung(nodes[b])
            || (is_silent && (links::is_apart(nodes[a]) || links::is_apart(nodes[b])));

        let (tone, label) = if is_excused {
            (Tone::Idle, "")
        } else if is_silent {
            (Tone::Bad, if is_heard { "one way" } else { "cut" })
        } else if is_heard {
            (Tone::Good, "")
        } else {
            (Tone::Idle, "")
        };
        Edge { from: place(a), to: place(b), tone, label }
    });

    let vertices = nodes.iter().enumerate().map(|(number, node)| {
        let is_named = model
            .findings
            .iter()
            .any(|finding| finding.severity > Severity::Info && finding.names(node.name()));
        let is_leader = view.leaders.iter().any(|claim| claim.address == node.address);
        let has_problem = is_named || !view.standing(node).is_healthy();
        let (tone, sign) = if node.report.is_none() {
            (Tone::Bad, "✕")
        } else if has_problem {
            (Tone::Warn, "!")
        } else {
            (Tone::Good, "")
        };
        let at = place(number);
        Vertex {
            name: without_middle(node.name(), 14),
            href: node_href(node.name()),
            at,
            label_y: at.1 + if f64::from(at.1) < CENTRE.1 { -22 } else { 31 },
            tone,
            sign: if is_leader { "★" } else { sign },
        }
    });

    Topology { edges: edges.collect(), vertices: vertices.collect(), summary: links::summary(view) }
}
