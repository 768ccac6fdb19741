//! Turns the state machine's effects into table rows.
//!
//! `log_index` and `place` (the effect's position in its entry) order the rows of one task. That order matters because
//! a finished task can be reopened, which makes its earlier result invalid.
//!
//! When a run's batch of tests ends, it adds one row to `results`, and one row per test to `tests`.

use super::row::{Cell, Row};
use super::table::{ATTEMPTS, EVENTS, REOPENED, RESULTS, RUNS, TASKS, TESTS, Table, WORKERS};
use coordinator_core::machine::{Demand, Effect};
use coordinator_core::verdicts::Verdicts;
use serde::Serialize;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// An entry of the log: its index and its effects.
pub(super) type Entry = (u64, Vec<Effect>);
/// An effect with its log index and its place in that entry.
pub(super) type Placed<'a> = (u64, u64, &'a Effect);

/// The assumed size of a run's or a worker's record. Measuring the real size would slow down the applier.
const RECORD_BYTES: usize = 8 << 10;

/// Lists all effects of these entries, each with its log index and its place.
pub(super) fn placed(entries: &[Entry]) -> Vec<Placed<'_>> {
    let mut placed = Vec::new();
    for (index, effects) in entries {
        placed.extend((0..).zip(effects).map(|(place, effect)| (*index, place, effect)));
    }
    placed
}

/// The bytes of text that an effect keeps in memory.
pub(super) fn text_bytes(effect: &Effect) -> u64 {
    let length = |text: Option<&str>| text.map_or(0, str::len);
    let bytes = match effect {
        Effect::TaskSubmitted { spec } => {
            let Demand { labels, any_of, resources, .. } = &*spec.demand;
            let labels =
                labels.iter().chain(any_of.iter().flatten()).map(|(key, value)| key.len() + value.len());
            spec.config.len() + labels.chain(resources.keys().map(String::len)).sum::<usize>()
        }
        Effect::AttemptEnded { attempt, result, .. } => {
            length(attempt.error.as_deref()) + length(result.as_deref())
        }
        Effect::TaskFinished { error, result, .. } => length(error.as_deref()) + length(result.as_deref()),
        Effect::RunChanged { .. } | Effect::WorkerChanged { .. } => RECORD_BYTES,
        Effect::Event { detail, .. } => detail.len(),
        Effect::Assigned { .. } | Effect::TestsCounted { .. } | Effect::TaskReopened { .. } => 0,
    };
    bytes as u64
}

/// The rows that these effects add to one table.
pub(super) fn rows<'a>(
    table: &'static Table,
    effects: &'a [Placed],
) -> Box<dyn Iterator<Item = Row<'a>> + 'a> {
    if table != TESTS {
        let of_table = effects.iter().filter(move |(.., effect)| table_of(effect) == Some(table));
        return Box::new(of_table.map(move |placed| Row::new(table, cells(placed))));
    }

    // No effect has `tests` as its table. Those rows come from the results of finished batches.
    Box::new(effects.iter().flat_map(|placed| match placed.2 {
        Effect::TaskFinished { spec, .. } if spec.is_batch_of_run() => {
            test_rows(&spec.config, spec.run, &Row::new(RESULTS, cells(placed)))
        }
        _ => Vec::new(),
    }))
}

/// The table that gets one row for this effect, or `None` if the effect is not stored.
fn table_of(effect: &Effect) -> Option<&'static Table> {
    match effect {
        Effect::TaskSubmitted { .. } => Some(TASKS),
        Effect::Assigned { .. } | Effect::TestsCounted { .. } => None,
        Effect::RunChanged { .. } => Some(RUNS),
        Effect::AttemptEnded { .. } => Some(ATTEMPTS),
        Effect::TaskFinished { .. } => Some(RESULTS),
        Effect::TaskReopened { .. } => Some(REOPENED),
        Effect::WorkerChanged { .. } => Some(WORKERS),
        Effect::Event { .. } => Some(EVENTS),
    }
}

/// Returns a row of `tests` for each verdict that [`Verdicts::read`] accepts from the result of a batch.
#[rustfmt::skip]
pub(super) fn test_rows<'a>(config: &str, run: u64, result: &Row<'a>) -> Vec<Row<'a>> {
    let Some(Verdicts { again, tests, .. }) = Verdicts::read(config, result.text("result")) else { return Vec::new() };
    let shared = ["log_index", "place", "seq", "task_id", "worker_id", "finished_at"].map(|name| result.cell(name));
    let rows = (0_u64..).zip(tests).map(|(at, test)| {
        let [index, place, seq, task_id, worker_id, finished_at] = shared.map(Cell::clone);
        let worker_id = if worker_id == Cell::Null { text("") } else { worker_id };
        Row::new(TESTS, vec![
            index, place, seq, number(at), number(run), task_id, text(test.test), text(test.outcome.as_str()),
            Cell::Bool(again.is_some()), Cell::Double(test.seconds), worker_id, finished_at, maybe(test.message),
            maybe(test.output),
        ])
    });
    rows.collect()
}

/// An effect's cells, in the order of its table's columns.
#[rustfmt::skip]
fn cells<'a>(&(index, place, effect): &Placed<'a>) -> Vec<Cell<'a>> {
    let index = number(index);
    let place = number(place);
    let time = |ms: Option<i64>| ms.map_or(Cell::Null, Cell::millis);
    match effect {
        Effect::TaskSubmitted { spec } => vec![
            index, place, number(spec.seq), text(&*spec.id), text(&*spec.demand.kind), number(spec.priority),
            text(&*spec.config), labels(&spec.demand), json_map(&spec.demand.resources), number(spec.timeout_ms),
            number(spec.max_retries), number(spec.retry_backoff_ms), Cell::millis(spec.created_wall_ms),
            number(spec.run),
        ],
        Effect::AttemptEnded { spec, attempt, result, .. } => vec![
            index, place, number(spec.seq), text(&*spec.id), number(attempt.attempt), text(&*attempt.worker_id),
            number(attempt.token), Cell::millis(attempt.assigned_wall_ms), time(attempt.started_wall_ms),
            time(attempt.finished_wall_ms), maybe(attempt.outcome.map(|outcome| outcome.as_str())),
            maybe(attempt.error.as_deref()), maybe(result.as_deref()), json(&attempt.used),
        ],
        Effect::TaskFinished { spec, state, attempt, worker_id, finished_wall_ms, error, result } => vec![
            index, place, number(spec.seq), text(&*spec.id), text(&*spec.demand.kind), text(state.as_str()),
            number(*attempt), maybe(worker_id.as_deref()), Cell::millis(*finished_wall_ms), maybe(error.as_deref()),
            maybe(result.as_deref()),
        ],
        Effect::TaskReopened { spec, wall_ms } => {
            vec![index, place, number(spec.seq), text(&*spec.id), Cell::millis(*wall_ms)]
        }
        Effect::RunChanged { run } => {
            let record = run.record(true);
            let record_json = json(&record);
            vec![
                index, place, number(run.number()), text(record.spec.run_id), maybe(record.spec.project),
                text(run.state().as_str()), record_json, Cell::millis(run.changed_wall_ms()),
            ]
        }
        Effect::WorkerChanged { worker, wall_ms } => {
            let spec = worker.spec();
            vec![
                index, place, text(worker.id()), text(worker.state().as_str()), number(spec.slots), json(&spec.labels),
                json(&spec.resources), json(&spec.types), maybe(spec.host.clone()),
                Cell::millis(worker.registered_wall_ms()), Cell::millis(*wall_ms),
            ]
        }
        Effect::Event { kind, subject, detail, wall_ms } => {
            vec![index, place, Cell::millis(*wall_ms), text(kind.as_str()), text(&**subject), text(detail)]
        }
        Effect::Assigned { .. } | Effect::TestsCounted { .. } => Vec::new(),
    }
}

fn number(value: impl Into<u64>) -> Cell<'static> {
    Cell::Number(value.into())
}

fn text<'a>(value: impl Into<Cow<'a, str>>) -> Cell<'a> {
    Cell::Text(value.into())
}

/// A text cell, or NULL if there is no value.
fn maybe<'a, T: Into<Cow<'a, str>>>(value: Option<T>) -> Cell<'a> {
    value.map_or(Cell::Null, text)
}

/// The required labels as a JSON object. If the task has alternatives (`any_of`), this is a list of objects instead:
/// first the required labels, and then each alternative.
fn labels(demand: &Demand) -> Cell<'static> {
    if demand.any_of.is_empty() {
        return json_map(&demand.labels);
    }
    json(&std::iter::once(&demand.labels).chain(&demand.any_of).collect::<Vec<_>>())
}

/// A map as JSON. Most maps are empty, and those skip the serializer.
fn json_map<V: Serialize>(map: &BTreeMap<String, V>) -> Cell<'static> {
    if map.is_empty() { text("{}") } else { json(map) }
}

fn json(value: &impl Serialize) -> Cell<'static> {
    // Serializing a map with text keys or a plain record can't fail.
    text(serde_json::to_string(value).unwrap_or_default())
}
