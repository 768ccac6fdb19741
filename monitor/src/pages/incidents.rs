//! PURE. Lists of incidents, and the availability of the last 24 hours.
//!
//! The availability is drawn as a *strip* of bars. Each bar covers one *slot* of time.

use super::format::{counted, grouped, moment, query};
use super::{PageModel, daemon, findings, help, incident, tone};
use crate::incidents::availability::{DAY, ServiceSeconds, resolution_seconds};
use crate::incidents::{IncidentOutcome, IncidentRecord, MAX_RECENT, TimelineEntry};
use jiff::Timestamp;
use program::percent_encode;
use triage::diagnosis::cause::Property;
use triage::evidence::report::{Span, seconds_between};
use web::fragments::{Mark, Tone};
use web::incidents::{Day, DaySlot, IncidentRow, IncidentsPage};
use web::pages::NavSection;

/// Incidents on one page of the list.
pub const PAGE_ROWS: usize = 50;
/// Incidents on the overview.
const DAY_ROWS: usize = 10;
/// The availability strip divides its range of time into this many bars.
const DAY_SLOTS: i32 = 96;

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
        IncidentOutcome::Resolved => Mark::new(Tone::Idle, "resolved"),
    }
}

/// For how long the incident kept the cluster from accepting tasks. Words such as "at least" say how exact that is.
pub(super) fn without_writes(record: &IncidentRecord) -> Mark {
    let lost = record.impact.seconds_without_writes;
    let unobserved = record.impact.unobserved_seconds;
    // The monitor can't tell whether writes succeed during the round in which a leader vanishes. So a gap of under two
    // seconds in its observations is normal, and still allows a result. A longer gap leaves at best a lower bound.
    let is_gap_short = unobserved < 2.0;
    let saw_outage = lost >= 0.5;
    let resolution = record.impact.resolution_seconds;

    if saw_outage {
        let text = if !is_gap_short {
            format!("at least {}", seconds(lost))
        } else if unobserved > 0.0 {
            format!("up to {}", seconds((lost + unobserved).ceil()))
        } else {
            seconds(lost)
        };
        return Mark::new(Tone::Bad, text);
    }

    if !is_gap_short {
        Mark::new(Tone::Idle, "unknown")
    } else if resolution > 0.0 && may_pause_writes(record) {
        // A failover may begin and end between two rounds, so only an upper bound is known.
        Mark::new(Tone::Good, format!("under {}", seconds(resolution + unobserved)))
    } else {
        Mark::new(Tone::Good, "none seen")
    }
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
        lost.is_bad().then(|| format!("{} without writes", lost.text)),
        (refused > 0).then(|| format!("{} refused", counted(refused, "submission"))),
        (runs > 0).then(|| format!("{} delayed", counted(runs, "run"))),
    ];
    parts.into_iter().flatten().reduce(|all, part| format!("{all}, {part}"))
}

pub(crate) fn row(record: &IncidentRecord, now: Timestamp) -> IncidentRow {
    IncidentRow {
        title: record.title.clone(),
        href: href(record),
        started: moment(record.started_at, now),
        lasted: seconds(
            seconds_between(record.started_at, record.ended_at.unwrap_or(now))
                .max(record.impact.seconds_without_writes)
                .max(1.0),
        ),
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
    // A bar has the full height of 20, unless it is a good slot that was only partly observed. That bar is at most
    // 16 high, so that even a short gap is visible.
    let height =
        if class != "good" || observed_share >= 1.0 { 20 } else { (observed_share * 16.0).ceil() as u8 };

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

/// Availability between two times, and the newest `rows` of the model's incidents.
pub(super) fn summary(model: &PageModel, start: Timestamp, end: Timestamp, rows: usize) -> Day {
    let step = end.duration_since(start) / DAY_SLOTS;
    let now = model.view.at;
    let slot = |number: i32| day_slot(model, start + step * number, step);

    let spent = model.availability.seconds(start, end);
    let observed = spent.serving + spent.not_serving;
    let count = |is_meant: fn(IncidentOutcome) -> bool| {
        model.records.iter().filter(|record| is_meant(record.outcome)).count()
    };
    let repaired =
        count(|outcome| matches!(outcome, IncidentOutcome::Repaired | IncidentOutcome::SelfRepaired));
    let open = count(|outcome| outcome == IncidentOutcome::Ongoing);

    let mut facts = losses(spent);
    facts.push(match model.records.len() {
        0 => "no incidents".into(),
        all => format!(
            "{}{}, {repaired} repaired, {open} open",
            if all >= MAX_RECENT { "at least " } else { "" },
            counted(all as u64, "incident")
        ),
    });

    // No outage was seen, but an incident may have caused one that was too short to measure.
    let is_unsure = spent.not_serving <= 0.0 && model.records.iter().any(|record| may_pause_writes(record));
    let resolution = seconds(resolution_seconds(model.interval.as_secs_f64()));
    facts.extend(is_unsure.then(|| format!("outages shorter than {resolution} can't be measured")));
    let about = if is_unsure { "about " } else { "" };
    Day {
        // Rounded down, so that no outage hides in 100 %.
        available: (observed > 0.0).then(|| {
            (format!("{about}{} %", (spent.serving / observed * 1e4).floor() / 1e2), seconds(observed))
        }),
        facts,
        slots: (0..DAY_SLOTS).map(slot).collect(),
        ends: (moment(start, now).text, moment(end, now).text),
        has_links: false,
        rows: model.records.iter().take(rows).map(|record| row(record, now)).collect(),
    }
}
