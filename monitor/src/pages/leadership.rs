//! PURE. The timeline and the table that show which node was the leader at which time.
//!
//! A *reign* is a period with one leader, with no leader, or without observations. The timeline draws each reign as a
//! bar (a `timeline::Span`) in a horizontal row (a *lane*).

use super::charts::Axis;
use super::format::{grouped, moment};
use super::{PageModel, node_colours};
use crate::cluster_history::{LeaderIdentity, Reign};
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeSet;
use triage::evidence::report::{Span, seconds_between};
use web::timeline::{self, LANE, Lane, Leadership};

/// A bar gets a label only if it covers this share of the axis. On a phone, a narrower bar has no room for one.
const LABEL_PERCENT: f64 = 22.0;
/// Rows of the table.
const SHOWN_REIGNS: usize = 50;

/// The drawing of the `range` up to `end`, as far as it is known who led.
pub(super) fn leadership(model: &PageModel, range: SignedDuration, end: Timestamp) -> Leadership {
    let start = end.checked_sub(range).unwrap_or(end);
    let known = model.cluster_history.reigns.iter();
    let reigns: Vec<&Reign> = known.filter(|reign| reign.until >= start && reign.from <= end).collect();

    let first_known = reigns.first().map_or(start, |reign| reign.from);
    let axis = Axis { from: start.max(first_known), until: end.min(model.view.at) };
    let lanes = if reigns.is_empty() { Vec::new() } else { lanes(model, &reigns, axis) };
    Leadership {
        summary: summary(&reigns, axis),
        height: LANE * lanes.len() as u32,
        lanes,
        ticks: axis.ticks(),
        reigns: table(model, &reigns),
    }
}

fn leader(reign: &Reign) -> Option<&str> {
    match &reign.who {
        LeaderIdentity::Leads { node, .. } => Some(node),
        LeaderIdentity::Nobody | LeaderIdentity::Unseen => None,
    }
}

/// A lane for each node that is watched or has led, and one for each kind of time without a known leader.
fn lanes(model: &PageModel, reigns: &[&Reign], axis: Axis) -> Vec<Lane> {
    let bars_where = |is_meant: &dyn Fn(&Reign) -> bool| -> Vec<timeline::Span> {
        reigns.iter().filter(|reign| is_meant(reign)).map(|reign| bar(model, reign, axis)).collect()
    };
    let mut lanes = Vec::new();

    let watched = model.view.nodes.iter().map(|node| node.name());
    let names: BTreeSet<&str> = watched.chain(reigns.iter().filter_map(|reign| leader(reign))).collect();
    for name in names {
        let swatch = node_colours::swatch(model, name);
        lanes.push(Lane {
            name: name.to_owned(),
            swatch: Some(swatch),
            class: swatch.class(),
            y: LANE * lanes.len() as u32,
            spans: bars_where(&|reign| leader(reign) == Some(name)),
        });
    }

    for (who, name, class) in [
        (LeaderIdentity::Nobody, "no leader", "no-leader"),
        (LeaderIdentity::Unseen, "not observed", "not-observed"),
    ] {
        let spans = bars_where(&|reign| reign.who == who);
        if !spans.is_empty() {
            lanes.push(Lane {
                name: name.to_owned(),
                swatch: None,
                class,
                y: LANE * lanes.len() as u32,
                spans,
            });
        }
    }
    lanes
}

fn bar(model: &PageModel, reign: &Reign, axis: Axis) -> timeline::Span {
    let (what, label) = match &reign.who {
        LeaderIdentity::Leads { node, term } => {
            let term = format!("term {}", grouped(*term));
            (format!("{node} led {term}"), term)
        }
        LeaderIdentity::Nobody => ("no leader".to_owned(), String::new()),
        LeaderIdentity::Unseen => ("no node reported".to_owned(), String::new()),
    };

    let now = model.view.at;
    let shade = axis.shade(reign.from, reign.until);
    let width = shade.to - shade.from;
    timeline::Span {
        x: format!("{:.2}", shade.from),
        width: format!("{width:.2}"),
        title: format!("{what}, {} to {}", moment(reign.from, now).text, moment(reign.until, now).text),
        label: if width >= LABEL_PERCENT { label } else { String::new() },
    }
}

/// Says how often the leader changed, and for how long there was none.
fn summary(reigns: &[&Reign], axis: Axis) -> String {
    if reigns.is_empty() {
        return "It is not known who led in this time.".to_owned();
    }

    // It does not count as a change if the same node leads again after a gap or an election.
    let mut leaders: Vec<&str> = reigns.iter().filter_map(|reign| leader(reign)).collect();
    leaders.dedup();
    let changes = match leaders.len().saturating_sub(1) {
        0 => "No change of leader".to_owned(),
        1 => "1 change of leader".to_owned(),
        count => format!("{count} changes of leader"),
    };

    let leaderless = reigns.iter().filter(|reign| reign.who == LeaderIdentity::Nobody);
    let leaderless_seconds: f64 =
        leaderless.map(|reign| seconds_between(reign.from.max(axis.from), reign.until.min(axis.until))).sum();
    let gap = if leaderless_seconds > 0.0 {
        format!(" There was no leader for {}.", Span(leaderless_seconds))
    } else {
        String::new()
    };

    format!("{changes} in {}.{gap}", Span(seconds_between(axis.from, axis.until).round()))
}

/// The rows of the table, the newest reign first. The current reign has no end.
fn table(model: &PageModel, reigns: &[&Reign]) -> Vec<timeline::Reign> {
    let now = model.view.at;
    let current_reign = model.cluster_history.reigns.back();
    let rows = reigns.iter().rev().take(SHOWN_REIGNS).map(|reign| {
        let (who, term) = match &reign.who {
            LeaderIdentity::Leads { node, term } => (node.clone(), grouped(*term)),
            LeaderIdentity::Nobody => ("nobody".to_owned(), "–".to_owned()),
            LeaderIdentity::Unseen => ("unknown: no node reported".to_owned(), "–".to_owned()),
        };
        timeline::Reign {
            from: moment(reign.from, now),
            until: (Some(*reign) != current_reign).then(|| moment(reign.until, now)),
            who,
            term,
            lasted: Span(seconds_between(reign.from, reign.until)).to_string(),
        }
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::charts::tests::{at, seen_at};

    fn model() -> PageModel {
        let reign = |who, from, until| Reign { who, from: at(from), until: at(until) };
        let leads = |node: &str, term| LeaderIdentity::Leads { node: node.into(), term };
        let reigns = [
            reign(leads("node-1", 1), 0, 50),
            reign(LeaderIdentity::Nobody, 50, 60),
            reign(leads("node-2", 2), 60, 100),
        ];

        let mut model = seen_at(100);
        model.cluster_history.reigns = std::sync::Arc::new(reigns.into());
        model
    }

    #[test]
    fn the_strip_fits_what_is_known_and_has_the_colours_of_the_nodes() {
        let model = model();

        let drawn = leadership(&model, SignedDuration::from_hours(24), at(100));

        assert_eq!(drawn.summary, "1 change of leader in 1m 40s. There was no leader for 10 s.");
        assert_eq!(drawn.lanes[0].spans[0].width, "50.00");
        assert_eq!(drawn.lanes[1].swatch, Some(node_colours::swatch(&model, "node-2")));
        assert_eq!(drawn.lanes[3].name, "no leader");
    }

    #[test]
    fn a_range_in_the_past_claims_nothing_about_now() {
        let minute = SignedDuration::from_mins(1);

        assert!(leadership(&model(), minute, at(40)).reigns[0].until.is_some());
        assert!(leadership(&model(), minute, at(-10)).lanes.is_empty());
    }
}
