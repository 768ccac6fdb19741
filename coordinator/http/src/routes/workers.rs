//! The worker protocol: register, heartbeat, lease, drain; and the list of workers.

use super::tasks::{invalid, unexpected};
use crate::extract::{Id, JsonBody, OptionalJson, Params, check_may_act_as};
use crate::problem::{self, ApiError, ApiResult};
use crate::read::Freshness;
use crate::{App, shares, validate};
use api::ErrorCode;
use api::worker::{
    Drain, FinishedAttempt, Heartbeat, HeartbeatAnswer, LeaseAnswer, LeaseRequest, MAX_LEASE_WAIT_MS,
    MAX_RESULTS, MAX_SLOTS, Register, Registered, ResultBatch, ResultVerdict, ResultVerdicts, Welcome,
    WorkerActivities, WorkerList,
};
use axum::Extension;
use axum::Json;
use axum::extract::State;
use coordinator_config::access::Caller;
use coordinator_config::access::token::TokenError;
use coordinator_core::command::{Command, Reply, TestTally};
use coordinator_node::AppliedCommand;
use coordinator_services::dispatch::DispatchError;
use serde_json::value::RawValue;

/// The most fencing tokens in one list of a worker's request. Each fencing token stands for one lease.
const MAX_TOKENS: usize = 4 * MAX_SLOTS as usize;

pub(crate) async fn register(
    State(app): State<App>,
    Extension(caller): Extension<Caller>,
    JsonBody(body): JsonBody<Register>,
) -> ApiResult<Json<Welcome>> {
    check_may_act_as(&caller, &body.worker_id)?;
    let worker = validate::worker(body).map_err(invalid)?;
    let worker_id = worker.worker_id.clone();
    shares::check_room_for_worker(&app, &worker_id)?;

    // Another process may have this worker id. Take the id from it if it has stopped responding, and fail otherwise.
    app.dispatch.free_id(&worker).await.map_err(|e| dispatch_error(&app, e))?;
    app.propose(Command::RegisterWorker { worker }).await?;
    app.dispatch.registered(&worker_id);

    let machine = app.node.machine();
    let limits = machine.limits();
    let registered = Registered {
        worker_id,
        heartbeat_interval_ms: limits.heartbeat_interval_ms,
        lease_ttl_ms: limits.lease_ttl_ms,
        lost_after_ms: limits.worker_lost_ms,
    };
    Ok(Json(Welcome { registered, respects_only_label: true }))
}

/// Query of a heartbeat.
///
/// `preparing` is not in the body, because nodes of earlier releases refuse an unknown field there, but ignore the
/// query. This struct ignores unknown parameters too, so that workers of later releases can add more.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
pub struct HeartbeatQuery {
    /// The worker is preparing a project's files, and has made progress since its last heartbeat.
    #[serde(default)]
    preparing: bool,
}

pub(crate) async fn heartbeat(
    State(app): State<App>,
    Id(worker_id): Id,
    Params(query): Params<HeartbeatQuery>,
    OptionalJson(body): OptionalJson<Heartbeat>,
) -> ApiResult<Json<HeartbeatAnswer>> {
    check_fencing_token_count("tokens", &body.tokens)?;
    let answer = app.dispatch.heartbeat(&worker_id, &body).await.map_err(|e| dispatch_error(&app, e))?;
    if query.preparing {
        app.dispatch.worker_is_preparing(&worker_id);
    }
    Ok(Json(answer))
}

/// Waits for tasks for the worker, for at most `wait_ms`, and leases them to it.
pub(crate) async fn lease(
    State(app): State<App>,
    Id(worker_id): Id,
    headers: axum::http::HeaderMap,
    JsonBody(body): JsonBody<LeaseRequest>,
) -> ApiResult<Json<LeaseAnswer>> {
    check_fencing_token_count("tokens", &body.tokens)?;
    check_fencing_token_count("reporting", &body.reporting)?;
    let mut faults = validate::Faults::default();
    if body.slots > MAX_SLOTS {
        faults.add("slots", format!("is {}; must be 0 to {MAX_SLOTS}", body.slots));
    }
    if body.wait_ms > MAX_LEASE_WAIT_MS {
        faults.add("wait_ms", format!("is {}; must be at most {MAX_LEASE_WAIT_MS}", body.wait_ms));
    }
    faults.or(()).map_err(invalid)?;

    let mut answer = app.dispatch.lease(&worker_id, &body).await.map_err(|e| dispatch_error(&app, e))?;
    // The worker's access token may have been revoked during the wait. The worker then gets only a refusal, and its
    // leased tasks are treated as if the answer had been lost.
    if let Some(revoked @ TokenError::Revoked) =
        crate::layers::access::current_token_error(&app.access, &headers)
    {
        return Err(ApiError::new(ErrorCode::Unauthorized, revoked.to_string()));
    }
    app.telemetry.traces().leased(&mut answer.tasks, &worker_id);
    Ok(Json(answer))
}

/// Accepts the results of several attempts. Each result is a command of its own, so one can be refused while the others
/// are accepted. The commands are proposed together, so that they can share a log entry.
pub(crate) async fn results(
    State(app): State<App>,
    Id(worker_id): Id,
    JsonBody(body): JsonBody<ResultBatch>,
) -> ApiResult<Json<ResultVerdicts>> {
    if body.results.is_empty() || body.results.len() > MAX_RESULTS {
        let why = format!("`results` has {} entries; must have 1 to {MAX_RESULTS}", body.results.len());
        return Err(ApiError::new(ErrorCode::Validation, why));
    }
    for (position, attempt) in body.results.iter().enumerate() {
        let result = attempt.result.as_deref().map(RawValue::get);
        let checked = validate::attempt_end(result, attempt.error.as_deref(), attempt.resources.as_ref());
        checked.map_err(|faults| {
            ApiError::new(ErrorCode::Validation, format!("results[{position}]: {faults}"))
        })?;
    }
    app.dispatch
        .check_id_not_taken(&worker_id, body.instance.as_deref())
        .await
        .map_err(|e| dispatch_error(&app, e))?;

    let attempt_ids: Vec<(String, u64)> = body.results.iter().map(|r| (r.task_id.clone(), r.token)).collect();
    let proposals = body.results.into_iter().map(|attempt| propose_result(&app, &worker_id, attempt));
    let outcomes = futures_util::future::join_all(proposals).await;

    // If every result was refused as unavailable, fail the whole call, so that the worker asks another node.
    let is_unavailable = |ApiError(problem): &ApiError| problem.code == ErrorCode::Unavailable;
    if let Some(Err(refusal)) = outcomes.first()
        && outcomes.iter().all(|outcome| outcome.as_ref().is_err_and(is_unavailable))
    {
        return Err(refusal.clone());
    }

    let mut accepted = Vec::with_capacity(attempt_ids.len());
    let mut verdicts = Vec::with_capacity(attempt_ids.len());
    for ((task_id, token), outcome) in attempt_ids.into_iter().zip(outcomes) {
        let (state, problem) = match outcome {
            Ok(AppliedCommand { reply: Reply::Task { state }, .. }) => (Some(state), None),
            Ok(applied) => (None, Some(unexpected(&applied.reply).0)),
            Err(ApiError(problem)) => (None, Some(problem)),
        };
        if state.is_some() {
            accepted.push(token);
        }
        verdicts.push(ResultVerdict { task_id, token, state, problem });
    }
    app.dispatch.note_accepted_results(&worker_id, &accepted);
    Ok(Json(ResultVerdicts { results: verdicts }))
}

/// Proposes a result, in the trace of its task if that is sampled.
async fn propose_result(app: &App, worker_id: &str, attempt: FinishedAttempt) -> ApiResult<AppliedCommand> {
    let result = attempt.result.as_deref().map(RawValue::get);
    let tests = super::runs::tally(app, &attempt.task_id, result).await?;
    let span = app.telemetry.traces().result(&attempt);
    let proposal = app.propose(complete_command(worker_id, attempt, tests));
    match span {
        None => proposal.await,
        Some(span) => otlp::context::within(&span, proposal).await,
    }
}

fn complete_command(worker_id: &str, attempt: FinishedAttempt, tests: Option<TestTally>) -> Command {
    Command::Complete {
        task_id: attempt.task_id,
        worker_id: worker_id.to_owned(),
        token: attempt.token,
        status: attempt.status,
        result: attempt.result.map(|raw| raw.get().to_owned()),
        error: attempt.error,
        started_ms: attempt.started_at.as_millisecond(),
        finished_ms: attempt.finished_at.as_millisecond(),
        resources: attempt.resources.unwrap_or_default(),
        tests,
    }
}

/// Answer to a drain.
#[derive(Debug, serde::Serialize)]
pub(crate) struct Draining {
    worker_id: String,
    draining: bool,
    /// How many tasks the worker still has.
    running: usize,
    index: u64,
}

/// Stops giving tasks to the worker, and takes back the leases in `hand_back`. A worker that has stopped is also
/// marked as lost.
pub(crate) async fn drain(
    State(app): State<App>,
    Id(worker_id): Id,
    OptionalJson(body): OptionalJson<Drain>,
) -> ApiResult<Json<Draining>> {
    check_fencing_token_count("hand_back", &body.hand_back)?;
    if body.instance.is_some() {
        app.dispatch
            .check_id_not_taken(&worker_id, body.instance.as_deref())
            .await
            .map_err(|e| dispatch_error(&app, e))?;
    }

    let drain = Command::DrainWorker { worker_id: worker_id.clone(), hand_back: body.hand_back };
    let mut applied = app.propose(drain).await?;
    if body.stopped {
        // A stopped worker runs nothing, so hand back all its leases, including any that it never learned of.
        let hand_back: Vec<u64> = app.node.machine().leases_of(&worker_id).iter().map(|l| l.token).collect();
        if !hand_back.is_empty() {
            app.propose(Command::DrainWorker { worker_id: worker_id.clone(), hand_back }).await?;
        }
        let gone = Command::WorkerLost { worker_id: worker_id.clone(), instance: body.instance };
        applied = app.propose(gone).await?;
    }

    app.dispatch.worker_changed(&worker_id);
    let running = app.node.machine().leases_of(&worker_id).len();
    Ok(Json(Draining { worker_id, draining: true, running, index: applied.index }))
}

pub(crate) async fn list(
    State(app): State<App>,
    Params(query): Params<Freshness>,
) -> ApiResult<Json<WorkerList>> {
    app.catch_up(query.consistency, query.min_index).await?;
    let workers = app.node.machine().worker_views();
    let mut workers: Vec<_> = workers.iter().map(|worker| worker.record()).collect();
    for worker in &mut workers {
        worker.last_seen_ms = app.dispatch.contact_age_ms(&worker.worker_id);
    }
    Ok(Json(WorkerList { workers }))
}

/// Unlike the list of a run's batches, this covers the tasks with which a worker prepares before the run has started.
pub(crate) async fn activities(State(app): State<App>, Id(worker_id): Id) -> Json<WorkerActivities> {
    let leases = app.node.machine().leases_of(&worker_id);
    let mut activities = WorkerActivities::default();
    for lease in leases {
        if let Some(activity) = app.dispatch.running_test(lease.token) {
            activities.tasks.insert(lease.task_id, activity);
        }
    }
    Json(activities)
}

/// Refuses a list of fencing tokens that is too long. `field` is the name of the list in the request.
fn check_fencing_token_count(field: &str, tokens: &[u64]) -> ApiResult<()> {
    if tokens.len() <= MAX_TOKENS {
        return Ok(());
    }
    let why = format!("`{field}` has {} entries; at most {MAX_TOKENS} are allowed", tokens.len());
    Err(ApiError::new(ErrorCode::Validation, why))
}

/// The API error for a failed worker call. Such a call changed nothing, so a node error is reported as for a read.
fn dispatch_error(app: &App, error: DispatchError) -> ApiError {
    let leader = app.leader_address();
    match error {
        DispatchError::Node(error) => problem::read_error(&error, leader),
        DispatchError::UnknownWorker { .. } => ApiError::new(ErrorCode::UnknownWorker, error.to_string()),
        DispatchError::IdTaken { .. } => ApiError::new(ErrorCode::WorkerIdTaken, error.to_string()),
        DispatchError::TooManyCalls => {
            ApiError::new(ErrorCode::Overloaded, error.to_string()).with_leader(leader)
        }
    }
}
