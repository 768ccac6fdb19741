//! PURE. The page that lists the workers.
//!
//! A *hold* takes a worker out of service until the worker is *released*. An operator or the cluster itself sets it.

use super::cluster_lookup::{ClusterLookup, NO_LIST};
use super::format::{counted, grouped, moment, percent_of, query};
use super::{PageModel, button};
use api::outcome::{RecentOutcomes, WorkerOutcomes};
use api::worker::{ID_LABEL, ONLY_LABEL, WorkerList, WorkerRecord, WorkerState};
use triage::evidence::report::{Span, shorten};
use web::fragments::{Button, Mark, Tone};
use web::listings::{Choice, WorkerRow, Workers};
use web::pages::{NavSection, WorkersPage};

/// The most workers that a page shows.
const SHOWN_WORKERS: usize = 500;
/// The most labels, and the most resources, that are shown for one worker.
const SHOWN_LABELS: usize = 24;
/// Labels that begin with this are for Holdfast's programs, not for people.
const INTERNAL_LABEL_PREFIX: &str = "holdfast/";

/// The address of the list of the workers in `state`, or of all workers.
fn href(state: Option<WorkerState>) -> String {
    format!("/workers{}", query(&[("state", state.map_or("", WorkerState::as_str))]))
}

fn mark(state: WorkerState, has_leader: bool, are_lost_replaced: bool) -> Mark {
    if state == WorkerState::Lost && are_lost_replaced {
        return Mark::new(Tone::Idle, "lost, replaced");
    }

    let tone = match state {
        // Without a leader, the worker's recorded state may be outdated.
        _ if !has_leader => Tone::Idle,
        WorkerState::Active | WorkerState::Busy => Tone::Good,
        WorkerState::Draining | WorkerState::Held => Tone::Warn,
        WorkerState::Lost => Tone::Bad,
        WorkerState::Stopped => Tone::Idle,
    };
    Mark::new(tone, state.as_str())
}

/// The workers, all or those in one state. `outcomes` is `None` if no node reports them.
pub fn workers_page(
    model: &PageModel,
    state: Option<WorkerState>,
    asked: &ClusterLookup<WorkerList>,
    outcomes: Option<&WorkerOutcomes>,
) -> WorkersPage {
    let all: &[WorkerRecord] = asked.value().map_or(&[], |list| &list.workers);
    let matching: Vec<&WorkerRecord> = all.iter().filter(|w| state.is_none_or(|s| w.state == s)).collect();
    let choice = |wanted: Option<WorkerState>| Choice {
        name: program::capital(wanted.map_or("all", WorkerState::as_str)),
        count: match asked.value() {
            Some(_) => grouped(all.iter().filter(|w| wanted.is_none_or(|s| w.state == s)).count() as u64),
            None => String::new(),
        },
        href: href(wanted),
        chosen: wanted == state,
    };
    let (empty, empty_hint) = match (asked.value(), state) {
        (None, _) => (NO_LIST.to_owned(), ""),
        (_, Some(state)) if !all.is_empty() => {
            (format!("None of {} is {}", counted(all.len() as u64, "worker"), state.as_str()), "")
        }
        _ => (
            "No workers yet".to_owned(),
            "Start one with `holdfast worker` on a host that can run your tasks.",
        ),
    };

    // The nodes report how many of the lost workers were replaced, but not which.
    let lost_count = all.iter().filter(|worker| worker.state == WorkerState::Lost).count() as u64;
    let are_lost_replaced = lost_count <= model.view.replaced_workers();
    let shown = matching.iter().take(SHOWN_WORKERS);

    let workers = Workers {
        states: std::iter::once(None).chain(WorkerState::ALL.map(Some)).map(choice).collect(),
        source: asked.source_notice(model),
        rows: shown.map(|worker| row(model, worker, outcomes, are_lost_replaced)).collect(),
        empty,
        empty_hint,
        automatic_hold: automatic_hold(model),
        more: matching.len().saturating_sub(SHOWN_WORKERS),
    };
    WorkersPage { frame: super::polling_frame(model, "Workers", NavSection::Workers), workers }
}

/// Whether there is a leader whose release supports holds.
///
/// The reports of older releases lack the field `stated`, so that field serves as the test.
fn can_hold(model: &PageModel) -> bool {
    model.view.acting_leader().is_some_and(|(leader, _)| leader.stated.is_some())
}

/// A sentence that says whether the cluster holds workers by itself, and the button that changes the setting.
fn automatic_hold(model: &PageModel) -> Option<(&'static str, Button)> {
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
fn buttons(model: &PageModel, worker: &WorkerRecord) -> Vec<Button> {
    if !can_hold(model) {
        return Vec::new();
    }
    let Some(work) = model.view.work_health() else { return Vec::new() };

    let is_in_service = matches!(worker.state, WorkerState::Active | WorkerState::Busy);
    let is_held_by_operator = !is_in_service && work.held_by_operator.contains(&worker.worker_id);

    let worker_button = |label, action| button(label, action, &worker.worker_id, "/workers");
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

fn last_error(recent: &RecentOutcomes) -> Option<String> {
    let error = recent.last_error.as_ref()?;
    let age = Span(recent.last_error_ago_ms? as f64 / 1_000.0);
    Some(format!("Last error, {age} ago: {}", shorten(error, 300)))
}

fn row(
    model: &PageModel,
    worker: &WorkerRecord,
    outcomes: Option<&WorkerOutcomes>,
    are_lost_replaced: bool,
) -> WorkerRow {
    let recent = outcomes.and_then(|outcomes| outcomes.workers.get(&worker.worker_id));
    let is_shown = |key: &str| key != ID_LABEL && !key.starts_with(INTERNAL_LABEL_PREFIX);
    let labels = worker.labels.iter().filter(|(key, _)| is_shown(key));
    let labels = labels.take(SHOWN_LABELS).map(|(k, v)| shorten(&format!("{k}={v}"), 80));
    let resources: Vec<String> =
        worker.resources.iter().take(SHOWN_LABELS).map(|(k, n)| format!("{} {k}", grouped(*n))).collect();

    WorkerRow {
        id: shorten(&worker.worker_id, 120),
        href: format!("/tasks{}", query(&[("worker", &worker.worker_id)])),
        state: mark(worker.state, model.view.leader.is_some(), are_lost_replaced),
        slots: format!("{} of {}", worker.running, worker.slots),
        percent: percent_of(u64::from(worker.running), u64::from(worker.slots)),
        types: shorten(&worker.types.join(", "), 160),
        labels: labels.collect(),
        limit: limit(worker),
        remark: model
            .view
            .work_health()
            .and_then(|work| work.remark_on(worker))
            .map(|text| shorten(&text, 600)),
        outcomes: recent.map(RecentOutcomes::in_words),
        last_error: recent.and_then(last_error),
        buttons: buttons(model, worker),
        resources: if resources.is_empty() { "–".into() } else { shorten(&resources.join(", "), 160) },
        host: shorten(worker.host.as_deref().unwrap_or_default(), 80),
        registered: moment(worker.registered_at, model.view.at),
        seen: match worker.last_seen_ms {
            _ if model.view.leader.is_none() => "–".into(),
            Some(ms) => format!("{} ago", Span(ms as f64 / 1_000.0)),
            None => "no data".into(),
        },
    }
}
