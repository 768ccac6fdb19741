//! The routes that submit, list, show, cancel and retry tasks, and that accept the result of an attempt.
//!
//! A submission or a retry may carry an idempotency *key*. A *repeated* request, which has the key of an earlier one,
//! changes nothing and gets the first request's reply. [`idempotency`] has the details.
//!
//! The node generates an id for a task that has none. If the request has a key, the id derives from a random *salt*,
//! which is stored with the key. A repeated request draws a new salt, so it first generates ids that no task has. Its
//! write then returns the first request's salt, `original_salt`, and the handler generates the ids again from that.

use crate::extract::{Id, JsonBody, OptionalJson, Params, check_may_act_as};
use crate::history_read::{WhileMigrating, json};
use crate::layers::idempotency::{self, KeyedBody, KeyedOptional};
use crate::problem::{ApiError, ApiResult};
use crate::read::{Consistency, Freshness};
use crate::relay::Relay;
use crate::{App, shares, validate};
use api::ErrorCode;
use api::task::{
    BatchSubmitted, NewBatch, NewTask, PAGE_DEFAULT, PAGE_MAX, ResultReport, Retried, RetryMany, Submitted,
    TaskPage, TaskRecord, TaskStanding, TaskState,
};
use axum::Extension;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use coordinator_config::access::Caller;
use coordinator_core::command::{Command, KeyedWrite, Reply};
use coordinator_core::machine::{PageSoFar, TaskFilter};
use coordinator_node::AppliedCommand;
use serde::Deserialize;

pub(crate) async fn submit(
    State(app): State<App>,
    KeyedBody { key, body }: KeyedBody<NewTask>,
) -> ApiResult<Response> {
    let has_chosen_id = body.task_id.is_some();
    let salt = key.as_ref().map(|key| key.salt);
    let limits = app.node.settings();
    let spec = validate::new_task(body, &limits, idempotency::id_generator(salt)).map_err(invalid)?;
    shares::check_run_size(&app, std::slice::from_ref(&spec))?;
    let mut task_id = spec.task_id.clone();

    let written = app.write(key, KeyedWrite::Submit { tasks: vec![spec] }).await?;
    // If the request is repeated, answer with the id that was generated for the first request.
    if !has_chosen_id && written.original_salt.is_some() {
        let mut next_id = idempotency::id_generator(written.original_salt);
        task_id = next_id();
    }

    let index = written.applied.index;
    let answer = match written.applied.reply {
        Reply::Submitted { created: 1 } => {
            (StatusCode::CREATED, Json(Submitted { task_id, index })).into_response()
        }
        // A task with this id and body already existed, so answer with its record.
        Reply::Submitted { .. } => {
            let record = app.node.machine().task(&task_id);
            let submitted = Submitted { task_id, index };
            (StatusCode::OK, Json(Repeated { submitted, task: record })).into_response()
        }
        ref other => return Err(unexpected(other)),
    };
    Ok(written.mark_if_repeated(answer))
}

/// Answer to a repeated submission.
#[derive(serde::Serialize, utoipa::ToSchema)]
pub struct Repeated {
    #[serde(flatten)]
    submitted: Submitted,
    /// The first one's record; none in the moment in which it leaves memory.
    task: Option<TaskRecord>,
}

pub(crate) async fn submit_batch(
    State(app): State<App>,
    KeyedBody { key, body }: KeyedBody<NewBatch>,
) -> ApiResult<Response> {
    let chosen_ids: Vec<Option<String>> = body.tasks.iter().map(|task| task.task_id.clone()).collect();
    let salt = key.as_ref().map(|key| key.salt);
    let limits = app.node.settings();
    let specs = validate::new_batch(body.tasks, &limits, idempotency::id_generator(salt)).map_err(invalid)?;
    shares::check_run_size(&app, &specs)?;
    let mut task_ids: Vec<String> = specs.iter().map(|spec| spec.task_id.clone()).collect();

    let written = app.write(key, KeyedWrite::Submit { tasks: specs }).await?;
    // If the request is repeated, answer with the ids that were generated for the first request.
    if written.original_salt.is_some() {
        let mut next_id = idempotency::id_generator(written.original_salt);
        task_ids = chosen_ids.into_iter().map(|id| id.unwrap_or_else(&mut next_id)).collect();
    }

    let AppliedCommand { index, reply } = &written.applied;
    let Reply::Submitted { created } = reply else { return Err(unexpected(reply)) };
    let answer = BatchSubmitted { accepted: *created, task_ids, index: *index };
    Ok(written.mark_if_repeated((StatusCode::CREATED, Json(answer)).into_response()))
}

/// Body of a request that has nothing to say.
#[derive(Debug, Default, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Nothing {}

/// Query of a cancellation. Nodes of earlier releases ignore it.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
pub struct CancelQuery {
    /// Refuse if a worker has the task already.
    #[serde(default)]
    if_pending: bool,
}

pub(crate) async fn cancel(
    State(app): State<App>,
    Id(task_id): Id,
    Params(query): Params<CancelQuery>,
    OptionalJson(Nothing {}): OptionalJson<Nothing>,
) -> ApiResult<Json<TaskStanding>> {
    let cancel = app.propose(Command::Cancel { task_id: task_id.clone() });
    let applied = if query.if_pending {
        app.catch_up(Consistency::Linearizable, None).await?;
        let too_late =
            |state| ApiError::new(ErrorCode::InvalidState, format!("task `{task_id}` is already {state}"));
        app.dispatch.while_pending(&task_id, cancel).await.map_err(too_late)??
    } else {
        cancel.await?
    };

    app.dispatch.task_cancelled(&task_id);
    task_state_answer(task_id, applied)
}

pub(crate) async fn retry(
    State(app): State<App>,
    Id(task_id): Id,
    KeyedOptional { key, body: Nothing {} }: KeyedOptional<Nothing>,
) -> ApiResult<Response> {
    let written = app.write(key, KeyedWrite::Retry { task_id: task_id.clone() }).await?;
    let answer = task_state_answer(task_id, written.applied.clone())?;
    Ok(written.mark_if_repeated(answer.into_response()))
}

pub(crate) async fn retry_many(
    State(app): State<App>,
    KeyedBody { key, body }: KeyedBody<RetryMany>,
) -> ApiResult<Response> {
    let filter = validate::retry_filter(body).map_err(invalid)?;
    let written = app.write(key, KeyedWrite::RetryMany { filter }).await?;
    let AppliedCommand { index, reply } = &written.applied;
    let Reply::Retried { count, more } = reply else { return Err(unexpected(reply)) };
    let answer = Retried { retried: *count, more: *more, index: *index };
    Ok(written.mark_if_repeated(Json(answer).into_response()))
}

/// Accepts a worker's result for one attempt.
pub(crate) async fn report(
    State(app): State<App>,
    Extension(caller): Extension<Caller>,
    Id(task_id): Id,
    JsonBody(report): JsonBody<ResultReport>,
) -> ApiResult<Json<TaskStanding>> {
    check_may_act_as(&caller, &report.worker_id)?;
    validate::named("worker_id", &report.worker_id).map_err(invalid)?;
    let result = report.result.as_deref().map(serde_json::value::RawValue::get);
    validate::attempt_end(result, report.error.as_deref(), report.resources.as_ref()).map_err(invalid)?;

    let worker_id = report.worker_id.clone();
    let token = report.token;
    let tests = super::runs::tally(&app, &task_id, result).await?;
    let complete = Command::Complete {
        task_id: task_id.clone(),
        worker_id: report.worker_id,
        token: report.token,
        status: report.status,
        result: report.result.map(|raw| raw.get().to_owned()),
        error: report.error,
        started_ms: report.started_at.as_millisecond(),
        finished_ms: report.finished_at.as_millisecond(),
        resources: report.resources.unwrap_or_default(),
        tests,
    };
    let applied = app.propose(complete).await?;
    app.dispatch.note_accepted_results(&worker_id, &[token]);
    task_state_answer(task_id, applied)
}

fn task_state_answer(task_id: String, applied: AppliedCommand) -> ApiResult<Json<TaskStanding>> {
    match applied.reply {
        Reply::Task { state } => Ok(Json(TaskStanding { task_id, state, index: applied.index })),
        other => Err(unexpected(&other)),
    }
}

/// `GET /api/tasks`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct ListQuery {
    /// Only tasks in this state. `running` includes those that are `assigned`.
    status: Option<TaskState>,
    #[serde(rename = "type")]
    kind: Option<String>,
    worker: Option<String>,
    run: Option<u64>,
    /// Only tasks whose id begins with this.
    id_prefix: Option<String>,
    limit: Option<usize>,
    after: Option<u64>,
    #[serde(default)]
    order: TaskOrder,
    #[serde(default)]
    consistency: Consistency,
    min_index: Option<u64>,
}

/// The order of a list of tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TaskOrder {
    /// As they were submitted.
    #[default]
    Submitted,
    /// The last submitted one first.
    Newest,
}

pub(crate) async fn list(
    State(app): State<App>,
    Params(query): Params<ListQuery>,
) -> ApiResult<Json<TaskPage>> {
    let limit = page_limit(query.limit)?;
    app.catch_up(query.consistency, query.min_index).await?;
    let filter = TaskFilter {
        id_prefix: query.id_prefix,
        state: query.status,
        kind: query.kind,
        worker: query.worker,
        run: query.run,
        after: query.after,
        newest_first: query.order == TaskOrder::Newest,
        limit,
    };

    // Searching many tasks takes long. So build the page in steps, and release the state machine's lock between them.
    let mut page = PageSoFar::default();
    loop {
        let is_complete = app.node.machine().continue_page(&filter, &mut page);
        if is_complete {
            break;
        }
        tokio::task::yield_now().await;
    }
    Ok(Json(page.into_page()))
}

pub(crate) async fn show(
    State(app): State<App>,
    Id(task_id): Id,
    Params(query): Params<Freshness>,
    relay: Relay,
) -> ApiResult<Response> {
    let index = app.catch_up(query.consistency, query.min_index).await?;
    let in_memory = app.node.machine().task(&task_id);
    match in_memory {
        Some(record) => Ok(Json(record).into_response()),
        None => {
            app.read_history(&relay, WhileMigrating::Answer, stored_task(&app, &task_id, index), json).await
        }
    }
}

/// Reads a task that has left memory from the store. The state machine has applied `index`, but the store may be a
/// little behind. So if the task is missing, this waits for the store to reach `index` and asks again.
async fn stored_task(app: &App, task_id: &str, index: u64) -> ApiResult<TaskRecord> {
    let find_at = |index| {
        let id = task_id.to_owned();
        app.ask_store_at(index, move |store| store.task(&id))
    };
    let is_behind = app.store.applied_index() < index;
    // Every store has reached index 0, so the first query does not wait.
    let mut record = find_at(0).await?;
    if record.is_none() && is_behind {
        record = find_at(index).await?;
    }
    record.ok_or_else(|| ApiError::new(ErrorCode::UnknownTask, format!("there is no task `{task_id}`")))
}

/// Validates the page size of a query.
pub(super) fn page_limit(asked: Option<usize>) -> ApiResult<usize> {
    match asked.unwrap_or(PAGE_DEFAULT) {
        limit @ 1..=PAGE_MAX => Ok(limit),
        other => {
            Err(ApiError::new(ErrorCode::Validation, format!("`limit` is {other}; must be 1 to {PAGE_MAX}")))
        }
    }
}

/// The error for a request that has failed validation.
pub(super) fn invalid(faults: validate::Faults) -> ApiError {
    ApiError::new(ErrorCode::Validation, faults.to_string())
}

/// The error for a reply of the state machine that does not match the command. Such a reply is a bug.
pub(super) fn unexpected(reply: &Reply) -> ApiError {
    program::passing!(error, ?reply, "the state machine's reply does not match its command");
    ApiError::new(ErrorCode::Internal, "the state machine's reply does not match the request")
}
