//! PURE. One worker, as a row of the list or on its own page, with the buttons that hold and release workers.
//!
//! A *hold* takes a worker out of service until the worker is *released*. An operator or the cluster itself sets it.

use super::worker_href;
use crate::pages::format::{grouped, moment, percent_of};
use crate::pages::{PageModel, button};
use api::outcome::RecentOutcomes;
use api::worker::{ONLY_LABEL, WorkerRecord, WorkerState};
use triage::evidence::report::{Span, shorten};
use triage::workers::{ListedWorker, WorkerHealth, own_labels};
use web::fragments::{Button, Fact, Mark, Tone};
use web::workers::WorkerRow;

/// How much of a worker is shown.
struct Detail {
    /// The most labels and resources together.
    labels: usize,
    label_chars: usize,
    /// The most characters of a remark or an error.
    text_chars: usize,
}

const IN_LIST: Detail = Detail { labels: 6, label_chars: 60, text_chars: 240 };
const IN_FULL: Detail = Detail { labels: 200, label_chars: 400, text_chars: 2_000 };

pub(super) fn in_list(model: &PageModel, worker: &ListedWorker<'_>) -> WorkerRow {
    row(model, worker, &IN_LIST, "/workers")
}

pub(super) fn in_full(model: &PageModel, worker: &ListedWorker<'_>) -> WorkerRow {
    row(model, worker, &IN_FULL, &worker_href(&worker.record.worker_id))
}

fn mark(worker: &ListedWorker<'_>, has_leader: bool) -> Mark {
    let tone = match worker.health {
        // Without a leader, the worker's recorded state may be outdated.
        _ if !has_leader => Tone::Idle,
        WorkerHealth::InService => Tone::Good,
        WorkerHealth::Bad | WorkerHealth::Held | WorkerHealth::Failing | WorkerHealth::Draining => Tone::Warn,
        WorkerHealth::Lost => Tone::Bad,
        WorkerHealth::Replaced | WorkerHealth::Stopped => Tone::Idle,
    };
    Mark::new(tone, worker.state_in_words())
}

/// Whether there is a leader whose release supports holds.
///
/// The reports of older releases lack the field `stated`, so that field serves as the test.
fn can_hold(model: &PageModel) -> bool {
    model.view.acting_leader().is_some_and(|(leader, _)| leader.stated.is_some())
}

/// A sentence that says whether the cluster holds workers by itself, and the button that changes the setting.
pub(super) fn automatic_hold(model: &PageModel) -> Option<(&'static str, Button)> {
    if !can_hold(model) {
        return None;
    }

    Some(if model.view.work_health()?.automatic_hold_off {
        (
            "The automatic hold is off, so a worker that keeps failing still gets tasks.",
            button("Turn on automatic holds", "enable-auto-hold", "", "/workers"),
        )
    } else {
        (
            "A worker that fails tasks which other workers pass is put on hold automatically.",
            button("Turn off automatic holds", "disable-auto-hold", "", "/workers"),
        )
    })
}

/// The worker's Hold and Release buttons.
///
/// A worker that the cluster holds automatically gets both. Such a worker still receives trial tasks, and pressing
/// Hold stops those too.
fn buttons(model: &PageModel, worker: &WorkerRecord, back: &str) -> Vec<Button> {
    if !can_hold(model) {
        return Vec::new();
    }
    let Some(work) = model.view.work_health() else { return Vec::new() };

    let is_in_service = matches!(worker.state, WorkerState::Active | WorkerState::Busy);
    let is_held_by_operator = !is_in_service && work.held_by_operator.contains(&worker.worker_id);

    let worker_button = |label, action| button(label, action, &worker.worker_id, back);
    let hold = (!is_held_by_operator).then(|| worker_button("Hold", "hold-worker"));
    let release = (is_held_by_operator || worker.state == WorkerState::Held)
        .then(|| worker_button("Release", "release-worker"));
    hold.into_iter().chain(release).collect()
}

/// Says which tasks a worker is limited to, if it is.
fn limit(worker: &WorkerRecord) -> Option<String> {
    let key = worker.labels.get(ONLY_LABEL)?;
    let value = worker.labels.get(key)?;
    Some(format!("Takes only tasks that require {}", shorten(&format!("{key}={value}"), 80)))
}

fn last_error(recent: &RecentOutcomes, most_chars: usize) -> Option<String> {
    let error = recent.last_error.as_ref()?;
    let age = Span(recent.last_error_ago_ms? as f64 / 1_000.0);
    Some(format!("A task's last error here, {age} ago, was “{}”", shorten(error, most_chars)))
}

fn last_seen(model: &PageModel, worker: &WorkerRecord) -> String {
    match worker.last_seen_ms {
        _ if model.view.leader.is_none() => "–".into(),
        Some(ms) => format!("{} ago", Span(ms as f64 / 1_000.0)),
        None if worker.state == WorkerState::Stopped => "when it stopped".into(),
        None => "no data".into(),
    }
}

/// `back` is the page to which the buttons return.
fn row(model: &PageModel, worker: &ListedWorker<'_>, detail: &Detail, back: &str) -> WorkerRow {
    let record = worker.record;
    let labels = own_labels(record).map(|(key, value)| format!("{key}={value}"));
    let resources = record.resources.iter().map(|(name, amount)| format!("{} {name}", grouped(*amount)));
    let labels = Vec::from_iter(labels.chain(resources));
    let remark = model.view.work_health().and_then(|work| work.remark_on(record));

    WorkerRow {
        id: shorten(&record.worker_id, 120),
        href: worker_href(&record.worker_id),
        state: mark(worker, model.view.leader.is_some()),
        slots: format!("{} of {}", record.running, record.slots),
        percent: percent_of(u64::from(record.running), u64::from(record.slots)),
        labels: labels.iter().take(detail.labels).map(|label| shorten(label, detail.label_chars)).collect(),
        more_labels: labels.len().saturating_sub(detail.labels),
        limit: limit(record),
        remark: remark.map(|text| program::capital(&shorten(&text, detail.text_chars))),
        outcomes: worker.recent.map(RecentOutcomes::in_words),
        last_error: worker.recent.and_then(|recent| last_error(recent, detail.text_chars)),
        buttons: buttons(model, record, back),
        host: shorten(record.host.as_deref().unwrap_or_default(), 80),
        seen: last_seen(model, record),
    }
}

/// What only the worker's own page shows.
pub(super) fn facts(model: &PageModel, worker: &WorkerRecord) -> Vec<Fact> {
    let fact = |name: &str, value: &str| Fact { name: name.to_owned(), value: shorten(value, 400) };
    let registered = moment(worker.registered_at, model.view.at).text;
    vec![
        fact("Host", worker.host.as_deref().unwrap_or("–")),
        fact("Process", worker.instance.as_deref().unwrap_or("–")),
        fact("Task types", &worker.types.join(", ")),
        fact("Registered", &format!("{registered} UTC")),
        fact("Last seen", &last_seen(model, worker)),
    ]
}
