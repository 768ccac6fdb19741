//! PURE. The marks on a chart's time axis: incidents, elections, changes and outages.

use super::Axis;
use crate::cluster_history::LeaderIdentity;
use crate::pages::PageModel;
use crate::pages::format::counted;
use crate::pages::format::{grouped, moment};
use jiff::Timestamp;
use triage::evidence::cluster_view::ServiceState;
use triage::evidence::report::shorten;
use web::charts::{Icon, MarkKind, MarkedEvent, Marks, Shade};

/// Events of one kind that are closer than this share an icon, because separate icons would overlap on a phone.
const APART_PERCENT: f64 = 6.0;
/// The most events that one icon names.
const MAX_NAMED: usize = 4;
/// The most characters of an event's text in an icon's tooltip.
const MAX_NAMED_CHARS: usize = 120;
/// If one kind has more events than this, they get no vertical lines, because so many lines would hide the values.
const MAX_VERTICAL_LINES: usize = 3;
/// The most events in the list below the charts.
const MAX_LISTED: usize = 50;

struct Event {
    kind: MarkKind,
    at: Timestamp,
    /// When it ended, if it is of a kind that lasts.
    until: Option<Timestamp>,
    text: String,
}

/// What happened in the time of an axis.
pub struct Events {
    axis: Axis,
    now: Timestamp,
    /// The oldest first.
    events: Vec<Event>,
}

impl Events {
    /// Collects the events between the start of the axis and `end`. The axis may stop before `end`, at the start of its
    /// last step. Later events are marked at the end of the axis.
    pub fn within(model: &PageModel, axis: Axis, end: Timestamp) -> Events {
        let now = model.view.at;
        let incidents = model.records.iter().map(|record| Event {
            kind: MarkKind::Incident,
            at: record.started_at,
            until: Some(record.ended_at.unwrap_or(now)),
            text: record.title.clone(),
        });
        let changes = model.cluster_history.changes.between(axis.from, end).map(|change| Event {
            kind: MarkKind::Change,
            at: change.at,
            until: None,
            text: change.text.clone(),
        });

        let mut events: Vec<Event> = incidents.chain(elections(model)).chain(changes).collect();
        events.retain(|event| event.at <= end && event.until.unwrap_or(event.at) >= axis.from);
        events.sort_by_key(|event| event.at);
        Events { axis, now, events }
    }

    /// The marks of each kind that occurs.
    pub fn marks(&self) -> Vec<Marks> {
        let kinds = [MarkKind::Incident, MarkKind::Election, MarkKind::Change];
        kinds.into_iter().filter_map(|kind| self.marks_of(kind)).collect()
    }

    /// The newest events, the latest first.
    pub fn listed(&self) -> Vec<MarkedEvent> {
        let row = |event: &Event| MarkedEvent {
            kind: event.kind,
            at: moment(event.at, self.now),
            text: event.text.clone(),
        };
        self.events.iter().rev().take(MAX_LISTED).map(row).collect()
    }

    /// The icons, vertical lines (`rules`) and bars for the events of one kind. None if there is no such event.
    fn marks_of(&self, kind: MarkKind) -> Option<Marks> {
        let events: Vec<&Event> = self.events.iter().filter(|event| event.kind == kind).collect();
        if events.is_empty() {
            return None;
        }

        let position = |event: &Event| self.axis.percent(event.at);
        let mut groups: Vec<Vec<&Event>> = Vec::new();
        for event in &events {
            match groups.last_mut() {
                Some(group) if position(event) - position(group[0]) < APART_PERCENT => group.push(event),
                _ => groups.push(vec![event]),
            }
        }

        // An incident that began before the axis has a bar, but no line that would suggest its start.
        let begun = events.iter().filter(|event| event.at >= self.axis.from);
        // Each line is an SVG path from the top of the chart to its bottom.
        let rules = begun.map(|event| format!("M{:.2} 0V100", position(event)));
        let bars = events.iter().filter_map(|event| Some(self.axis.shade(event.at, event.until?)));
        Some(Marks {
            kind,
            legend: counted(events.len() as u64, kind.name()),
            icons: groups.iter().map(|group| self.icon(group)).collect(),
            rules: if events.len() <= MAX_VERTICAL_LINES { rules.collect() } else { String::new() },
            bars: merged(bars),
        })
    }

    /// One icon for a group of close events, with a tooltip that names the first few of them.
    fn icon(&self, group: &[&Event]) -> Icon {
        let line = |event: &&Event| {
            format!("{}: {}", moment(event.at, self.now).text, shorten(&event.text, MAX_NAMED_CHARS))
        };
        let mut lines: Vec<String> = group.iter().take(MAX_NAMED).map(line).collect();
        if group.len() > MAX_NAMED {
            lines.push(format!("and {} more", group.len() - MAX_NAMED));
        }
        Icon { at: format!("{:.2}", self.axis.percent(group[0].at)), text: lines.join("\n") }
    }
}

/// One event for each new leader or term. The first known leader gets no event, because its election was not seen.
fn elections(model: &PageModel) -> Vec<Event> {
    let mut before: Option<&LeaderIdentity> = None;
    let mut elections = Vec::new();
    for reign in model.cluster_history.reigns.iter() {
        let LeaderIdentity::Leads { node, term } = &reign.who else { continue };
        if before.is_some_and(|before| *before != reign.who) {
            let text = format!("{node} became the leader in term {}", grouped(*term));
            elections.push(Event { kind: MarkKind::Election, at: reign.from, until: None, text });
        }
        before = Some(&reign.who);
    }
    elections
}

/// The stretches of the axis in which no task was accepted.
pub fn outages(model: &PageModel, axis: Axis, end: Timestamp) -> Vec<Shade> {
    let outages = model.availability.spans().iter().filter(|span| span.state == ServiceState::NotServing);
    let within = outages.filter(|span| span.to >= axis.from && span.from <= end);
    merged(within.map(|span| axis.shade(span.from, span.to)))
}

/// Joins the shades that touch. They must come in the order of their starts.
fn merged(shades: impl Iterator<Item = Shade>) -> Vec<Shade> {
    let mut merged: Vec<Shade> = Vec::new();
    for shade in shades {
        match merged.last_mut() {
            Some(last) if last.to >= shade.from => last.to = last.to.max(shade.to),
            _ => merged.push(shade),
        }
    }
    merged
}
