//! The route that says where a run's time went.

use super::runs::{brief_record_in_memory, number_in_memory_or_store, unknown_run, while_migrating};
use crate::App;
use crate::extract::{Id, Params};
use crate::history_read::json;
use crate::problem::ApiResult;
use crate::read::Freshness;
use crate::relay::Relay;
use api::run::TESTS;
use axum::extract::State;
use axum::response::Response;
use coordinator_core::machine::RunningTask;
use coordinator_services::timeline::timeline;
use coordinator_store::RunAttempt;
use std::collections::HashSet;

pub(crate) async fn show(
    State(app): State<App>,
    Id(run_ref): Id,
    Params(query): Params<Freshness>,
    relay: Relay,
) -> ApiResult<Response> {
    let index = app.index_for_store(query.consistency, query.min_index).await?;
    let stored = async {
        app.store_caught_up(index).await?;
        let number = number_in_memory_or_store(&app, &run_ref).await?;
        let in_memory = brief_record_in_memory(&app, number);
        let running = app.node.machine().running_of(number);
        let now_ms = jiff::Timestamp::now().as_millisecond();

        let found = app.ask_store(move |store| {
            let run = if in_memory.is_some() { in_memory } else { store.run(number)? };
            let Some(run) = run else { return Ok(None) };
            let mut work = store.run_work(&run)?;
            add_running(&mut work.attempts, &running, now_ms);
            Ok(Some(timeline(&run, &work, now_ms)))
        });
        found.await?.ok_or_else(|| unknown_run(&run_ref))
    };
    app.read_history(&relay, while_migrating(&app, &run_ref), stored, json).await
}

/// Adds the attempts that were running, except those that have reached the store since.
fn add_running(attempts: &mut Vec<RunAttempt>, running: &[RunningTask], now_ms: i64) {
    let ended: HashSet<(u64, i64)> =
        attempts.iter().map(|attempt| (attempt.seq, attempt.assigned_ms)).collect();
    for task in running.iter().filter(|task| !ended.contains(&(task.spec.seq, task.since_wall_ms))) {
        attempts.push(RunAttempt {
            seq: task.spec.seq,
            task_id: task.spec.id.to_string(),
            is_batch: task.spec.demand.kind == TESTS,
            worker_id: task.worker_id.to_string(),
            created_ms: task.spec.created_wall_ms,
            assigned_ms: task.since_wall_ms,
            finished_ms: now_ms,
            ..RunAttempt::default()
        });
    }
}
