//! PURE. Lists of incidents, and the availability of the last 24 hours.
//!
//! The availability is drawn as a *strip* of bars. Each bar covers one *slot* of time.

use super::format::{counted, grouped, moment, query};
use super::{PageModel, daemon, findings, help, incident, tone};
use crate::incidents::availability::{DAY, ServiceSeconds, resolution_seconds};
use crate::incidents::{IncidentOutcome, IncidentRecord, MAX_RECENT, TimelineEntry};
use jiff::Timestamp;
use program::percent_encode;
use triage::evidence::report::{Span, seconds_between};
use triage::fault::cause::Property;
use web::fragments::{Mark, Tone};
use web::incidents::{Day, DaySlot, IncidentRow, IncidentsPage};
use web::pages::NavSection;

/// Incidents on one page of the list.
pub const PAGE_ROWS: usize = 50;
/// Incidents on the overview.
const DAY_ROWS: usize = 10;
/// The availability strip divides its range of time into this many bars.
const DAY_SLOTS: i32 = 96;
/// The height of a bar in the strip.
const FULL_HEIGHT: u8 = 20;
/// The greatest height of a bar whose slot was only partly observed. It is clearly below [`FULL_HEIGHT`], so that even
/// a short gap in the observations is visible.
const PARTLY_OBSERVED_HEIGHT: f64 = 16.0;

pub(super) fn href(record: &IncidentRecord) -> String {
    format!("/incidents/{}", percent_encode(&record.id))
}

/// Formats a duration, rounded to whole seconds.
pub(super) fn seconds(seconds: f64) -> String {
    Span(seconds.round()).to_string()
}

pub(super) fn outcome(record: &IncidentRecord) -> Mark {
    match record.outcome {
        IncidentOutcome::Ongoing => Mark::new(tone(record.severity), "ongoing"),
        IncidentOutcome::Repaired => Mark::new(Tone::Good, "repaired"),
        IncidentOutcome::SelfRepaired => Mark::new(Tone::Good, "repaired by the node"),
        IncidentOutcome::Resolved if record.is_cooling => Mark::new(Tone::Idle, "cooling"),
        IncidentOutcome::Resolved => Mark::new(Tone::Idle, "resolved"),
    }
}

/// For how long the incident kept the cluster from accepting tasks. Words such as "at least" say how exact that is.
pub(super) fn without_writes(record: &IncidentRecord) -> Mark {
    let outage_seconds = record.impact.seconds_without_writes;
    let unobserved_seconds = record.impact.unobserved_seconds;

    // A failover may begin and end between two rounds. This is the longest outage that could have been missed that way.
    // It is 0 in the records of earlier versions.
    let missable_seconds = record.impact.resolution_seconds;

    // The monitor can't tell whether writes succeed during the round in which a leader vanishes. So under two seconds
    // without observations are normal, and are added to give an upper bound. If more time was not observed, the
    // measured outage is only a lower bound.
    let is_well_observed = unobserved_seconds < 2.0;

    if saw_outage(record) {
        let text = if !is_well_observed {
            format!("at least {}", seconds(outage_seconds))
        } else if unobserved_seconds > 0.0 {
            format!("up to {}", seconds((outage_seconds + unobserved_seconds).ceil()))
        } else {
            seconds(outage_seconds)
        };

        // A pause that could as well have been missed is no worse than one that was, so both look the same.
        let is_brief = is_well_observed && outage_seconds <= missable_seconds;
        return Mark::new(if is_brief { Tone::Idle } else { Tone::Bad }, text);
    }

    if !is_well_observed {
        Mark::new(Tone::Idle, "unknown")
    } else if missable_seconds > 0.0 && may_pause_writes(record) {
        Mark::new(Tone::Idle, format!("under {}", seconds(missable_seconds + unobserved_seconds)))
    } else {
        Mark::new(Tone::Good, "none seen")
    }
}

fn saw_outage(record: &IncidentRecord) -> bool {
    record.impact.seconds_without_writes >= 0.5
}

/// Whether the incident's cause is unknown, or is of a kind that can keep the cluster from accepting tasks.
fn may_pause_writes(record: &IncidentRecord) -> bool {
    record.cause.is_none_or(|cause| cause.is(Property::Stops))
}

/// The incident's impact on clients, such as "5s without writes, 2 runs delayed". `None` if it had no impact.
pub(super) fn impact_text(record: &IncidentRecord) -> Option<String> {
    let lost = without_writes(record);
    let refused: u64 = record.impact.refusals.values().sum();
    let runs = record.impact.runs_delayed.len() as u64;

    let parts = [
        saw_outage(record).then(|| format!("{} without writes", lost.text)),
        (refused > 0).then(|| format!("{} refused", counted(refused, "submission"))),
        (runs > 0).then(|| format!("{} delayed", counted(runs, "run"))),
    ];
    parts.into_iter().flatten().reduce(|all, part| format!("{all}, {part}"))
}

pub(crate) fn row(record: &IncidentRecord, now: Timestamp) -> IncidentRow {
    // An outage may outlast its incident, but the row must not show an incident that is shorter than its outage.
    let open_seconds = seconds_between(record.started_at, record.ended_at.unwrap_or(now));
    let lasted_seconds = open_seconds.max(record.impact.seconds_without_writes).max(1.0);
    IncidentRow {
        title: record.title.clone(),
        href: href(record),
        started: moment(record.started_at, now),
        lasted: seconds(lasted_seconds),
        without_writes: without_writes(record),
        refused: grouped(record.impact.refusals.values().sum()),
        outcome: outcome(record),
        runbook: help::runbook_of_record(record),
    }
}

/// One page of `records`, which are sorted newest first.
///
/// The link to the next page names a start time. So incidents that started in the same millisecond stay on one page,
/// even if that makes the page longer than [`PAGE_ROWS`].
pub fn page(
    model: &PageModel,
    records: &[IncidentRecord],
    actions: &[TimelineEntry],
    is_first_page: bool,
) -> IncidentsPage {
    let now = model.view.at;
    let oldest_start = records.get(PAGE_ROWS - 1).map_or(Timestamp::MIN, |record| record.started_at);
    let shown_count =
        records.partition_point(|record| record.started_at.as_millisecond() >= oldest_start.as_millisecond());
    IncidentsPage {
        frame: super::polling_frame(model, "Incidents", NavSection::Findings),
        findings: findings::current(model),
        rows: records[..shown_count].iter().map(|record| row(record, now)).collect(),
        first: (!is_first_page).then(|| "/incidents".into()),
        next: (shown_count < records.len())
            .then(|| format!("/incidents{}", query(&[("before", &oldest_start.to_string())]))),
        is_kept: model.own.history.file.is_some(),
        recovery: daemon::recovery(model),
        actions: actions.iter().map(|entry| incident::timeline_row(entry, now)).collect(),
    }
}

/// Describes the time in `spent` during which the cluster was not known to accept tasks.
fn losses(spent: ServiceSeconds) -> Vec<String> {
    let parts = [
        (spent.not_serving, "without writes"),
        (spent.maintenance, "in maintenance"),
        (spent.unknown, "not observed"),
    ];
    parts
        .into_iter()
        .filter(|(time, _)| *time >= 0.5)
        .map(|(time, how)| format!("{} {how}", seconds(time)))
        .collect()
}

/// The overview's summary of the last 24 hours.
pub(super) fn day(model: &PageModel) -> Day {
    let now = model.availability.last_span().map_or(model.view.at, |span| span.to);

    // The strip of a new monitor begins with its first round, not with a day in which nothing was observed.
    let first_observed = model.availability.spans().first().map_or(now, |span| span.from);
    let start = first_observed.clamp(now - DAY, now - jiff::SignedDuration::from_secs(1));
    let left = if start == now - DAY { "24 h ago".to_owned() } else { moment(start, now).text };

    let day = summary(model, start, now, DAY_ROWS);
    Day { ends: (left, "now".into()), has_links: true, ..day }
}

/// The bar of the strip for the time from `from` to `from + step`.
fn day_slot(model: &PageModel, from: Timestamp, step: jiff::SignedDuration) -> DaySlot {
    let spent = model.availability.seconds(from, from + step);

    // A state counts if it lasted half a second, or half of the slot if the slot is shorter than a second.
    let min_seconds = (step.as_secs_f64() / 2.0).min(0.5);
    let class = if spent.not_serving >= min_seconds {
        "bad"
    } else if spent.maintenance >= min_seconds {
        "warn"
    } else {
        "good"
    };

    let observed_share =
        if spent.unknown < min_seconds { 1.0 } else { 1.0 - spent.unknown / step.as_secs_f64() };
    // Only a good slot's bar shrinks with the share that was observed. An outage or maintenance keeps the full height.
    let height = if class != "good" || observed_share >= 1.0 {
        FULL_HEIGHT
    } else {
        (observed_share * PARTLY_OBSERVED_HEIGHT).ceil() as u8
    };

    let loss_text = losses(spent).join(", ");
    DaySlot {
        class,
        height,
        title: format!(
            "{}: {}",
            moment(from, model.view.at).text,
            if loss_text.is_empty() { "available" } else { &loss_text }
        ),
    }
}

/// Counts the model's incidents in words, such as "3 incidents, 2 repaired, 1 open".
fn incident_counts(model: &PageModel) -> String {
    let all = model.records.len();
    if all == 0 {
        return "no incidents".into();
    }

    let outcomes = model.records.iter().map(|record| record.outcome);
    let repaired = outcomes
        .clone()
        .filter(|outcome| matches!(outcome, IncidentOutcome::Repaired | IncidentOutcome::SelfRepaired))
        .count();
    let open = outcomes.filter(|outcome| *outcome == IncidentOutcome::Ongoing).count();

    // The model holds a limited number of records, so there may have been more incidents.
    let at_least = if all >= MAX_RECENT { "at least " } else { "" };
    format!("{at_least}{}, {repaired} repaired, {open} open", counted(all as u64, "incident"))
}

/// Availability between two times, and the newest `rows` of the model's incidents.
pub(super) fn summary(model: &PageModel, start: Timestamp, end: Timestamp, rows: usize) -> Day {
    let step = end.duration_since(start) / DAY_SLOTS;
    let now = model.view.at;
    let slot = |number: i32| day_slot(model, start + step * number, step);

    let spent = model.availability.seconds(start, end);
    let mut facts = losses(spent);
    facts.push(incident_counts(model));

    // No outage was seen, but an incident may have caused one that was too short to measure.
    let is_unsure = spent.not_serving <= 0.0 && model.records.iter().any(|record| may_pause_writes(record));
    let resolution = seconds(resolution_seconds(model.interval.as_secs_f64()));
    facts.extend(is_unsure.then(|| format!("outages shorter than {resolution} can't be measured")));

    let observed = seconds(spent.serving + spent.not_serving);
    let about = if is_unsure { "about " } else { "" };
    let available = spent.available_percent().map(|percent| (format!("{about}{percent} %"), observed));

    Day {
        available,
        facts,
        slots: (0..DAY_SLOTS).map(slot).collect(),
        ends: (moment(start, now).text, moment(end, now).text),
        has_links: false,
        rows: model.records.iter().take(rows).map(|record| row(record, now)).collect(),
    }
}
