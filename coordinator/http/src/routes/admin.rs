//! The repair calls. Each acts on the node that receives it, in every role, and is never forwarded.
//!
//! A recovery daemon sends the *epoch* of its `recovery` lease with a call. The *fence* refuses an outdated epoch, so a
//! daemon that has lost the lease can't act.
//!
//! A node whose log has *forked* has committed entries that differ from a peer's. It may hold the only copy of some
//! writes, so no daemon may replace its data.
//!
//! Long work runs as an *operation*: a background task that `/api/health/operations` lists, and that goes on if the
//! caller disconnects. The call waits for at most 300 s. Then it answers that the operation is still running, and says
//! where the outcome will appear.

use crate::App;
use crate::extract::OptionalJson;
use crate::problem::{ApiError, ApiResult};
use api::ErrorCode;
use api::admin::{AdminCall, Cancelled, ForceSyncStarted, SnapshotTaken};
use api::cluster::{Leadership, Role};
use api::history::{HistoryChanged, ImportHistory};
use api::integrity::{CheckOutcome, Verification};
use api::name::{MAX_REASON_CHARS, one_line};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use coordinator_node::operations::Operation;
use coordinator_node::repair::force_sync::{Request, sync_state};
use coordinator_services::clean_up::{SNAPSHOT_LIMIT, raise_descriptor_limit};
use coordinator_store::Rebuild;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinError;

/// How long a call waits for the operation that it has started.
const WAIT_LIMIT: Duration = Duration::from_secs(300);

/// The epoch of a call whose body has no field for one. Nodes of earlier releases ignore the query.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct Fencing {
    /// The epoch of the lease `recovery` under which the caller acts; an older one is refused.
    epoch: Option<u64>,
    /// The cluster that issued the epoch.
    cluster_id: Option<String>,
}

impl Fencing {
    pub(crate) fn into_call(self) -> AdminCall {
        AdminCall { epoch: self.epoch, cluster_id: self.cluster_id, ..AdminCall::default() }
    }
}

impl App {
    /// Checks a call that destroys no data against the fence.
    pub(super) async fn admit(&self, call: &AdminCall) -> ApiResult<()> {
        let destructive = false;
        self.check_fence(call, destructive).await
    }

    /// Checks a call that destroys data. Unless an operator makes the call by hand, it needs an epoch, and it is
    /// refused if this node's log has forked.
    pub(super) async fn admit_destructive(&self, call: &AdminCall) -> ApiResult<()> {
        if let Some(why) = self.node.fork_explanation()
            && !call.by_hand
        {
            return Err(ApiError::new(ErrorCode::InvalidState, why));
        }

        let destructive = true;
        self.check_fence(call, destructive).await
    }

    async fn check_fence(&self, call: &AdminCall, destructive: bool) -> ApiResult<()> {
        self.fence
            .admit_current(&self.node, call, destructive)
            .await
            .map_err(|(code, why)| ApiError::new(code, why))
    }

    /// Refuses a repair that restarts the process, if the node would not start again.
    pub(super) async fn admit_restart(&self) -> ApiResult<()> {
        match self.start_watch.obstacle().await {
            Some(why) => Err(ApiError::new(ErrorCode::InvalidState, format!("{why}; nothing was done"))),
            None => Ok(()),
        }
    }
}

/// Converts the result of an attempt to begin an operation. The attempt fails if another operation of the same kind is
/// running, and its error then names that operation.
fn refuse_if_running(attempt: Result<Operation, String>) -> ApiResult<Operation> {
    attempt.map_err(|running| {
        let why = format!("`{running}` is already running; see /api/health/operations");
        ApiError::new(ErrorCode::InvalidState, why)
    })
}

/// Spawns the work of the operation `id`, and waits up to [`WAIT_LIMIT`] for it. The work continues even if the caller
/// disconnects. `outcome_hint` is a phrase that tells a caller who has waited in vain where the outcome will appear.
async fn wait_within_limit<T: IntoResponse + Send + 'static>(
    id: String,
    outcome_hint: &str,
    work: impl Future<Output = ApiResult<T>> + Send + 'static,
) -> ApiResult<Response> {
    let Ok(ended) = tokio::time::timeout(WAIT_LIMIT, tokio::spawn(work)).await else {
        let waited_s = WAIT_LIMIT.as_secs();
        let why =
            format!("`{id}` is still running after {waited_s} s, see /api/health/operations; {outcome_hint}");
        return Ok(([(api::STILL_RUNNING, id)], ApiError::new(ErrorCode::Unavailable, why)).into_response());
    };
    ended.map_err(aborted)?.map(IntoResponse::into_response)
}

/// Runs `work` on a thread that may block. Fails only if `work` panics or is aborted.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> ApiResult<T> {
    tokio::task::spawn_blocking(work).await.map_err(aborted)
}

fn aborted(error: JoinError) -> ApiError {
    ApiError::new(ErrorCode::Internal, format!("the operation was aborted: {error}"))
}

/// Checks this node's log, state machine and database for damage.
pub(crate) async fn verify(
    State(app): State<App>,
    OptionalJson(call): OptionalJson<AdminCall>,
) -> ApiResult<Response> {
    app.admit(&call).await?;
    let operations = app.node.operation_book();
    let operation = refuse_if_running(operations.begin_alone_cancellable("verify", "waiting for its turn"))?;
    let id = operation.id();
    if app.node.view().role == Role::Leader {
        // A checkpoint is an index at which all nodes can compare their checksums. The verification works without a new
        // one, so a failure is ignored.
        let _ = app.node.propose(coordinator_core::command::Command::Checkpoint).await;
    }

    let integrity = app.integrity.clone();
    let work = async move {
        let check = move || {
            let parts = integrity.verify(&operation);
            (parts, operation.token().is_cancelled())
        };
        let (parts, cancelled) = blocking(check).await?;
        if cancelled {
            return Err(ApiError::new(ErrorCode::InvalidState, "the verification was cancelled"));
        }
        Ok(Json(Verification {
            sound: parts.iter().all(|part| part.outcome() == CheckOutcome::Sound),
            parts,
        }))
    };
    let outcome_hint =
        "its findings will be in /api/health/log, /api/health/state_checksum and /api/health/db";
    wait_within_limit(id, outcome_hint, work).await
}

/// Takes a snapshot, and truncates the log.
pub(crate) async fn snapshot(
    State(app): State<App>,
    OptionalJson(call): OptionalJson<AdminCall>,
) -> ApiResult<Json<SnapshotTaken>> {
    app.admit(&call).await?;
    let taken = app.clean_up.snapshot_and_truncate(SNAPSHOT_LIMIT).await;
    let taken = taken.map_err(|why| ApiError::new(ErrorCode::Unavailable, why))?;
    Ok(Json(SnapshotTaken { index: taken.index, term: taken.term, bytes: taken.bytes, hash: taken.hash }))
}

/// The caller's reason, shortened to one line for the log and the quarantine's manifest.
fn reason_or(call: AdminCall, otherwise: &str) -> String {
    call.why.map_or_else(|| otherwise.to_owned(), |why| one_line(&why, MAX_REASON_CHARS))
}

/// Replaces this node's database with a fresh one.
pub(crate) async fn rebuild_db(
    State(app): State<App>,
    OptionalJson(call): OptionalJson<AdminCall>,
) -> ApiResult<Response> {
    app.admit_destructive(&call).await?;
    // After a fork, `admit_destructive` still admits an operator's call. A rebuild is refused even then.
    if let Some(why) = app.node.fork_explanation() {
        return Err(ApiError::new(ErrorCode::InvalidState, why));
    }
    if app.node.applied_index() == 0 {
        let why = "this node has no state to rebuild the database from";
        return Err(ApiError::new(ErrorCode::InvalidState, why));
    }

    let operation = refuse_if_running(app.self_repair.begin_rebuild())?;
    let why = reason_or(call, "a rebuild was requested");
    let id = operation.id();
    let self_repair = app.self_repair.clone();
    let work = async move {
        let rebuilt = blocking(move || self_repair.rebuild(Rebuild::Fresh { why }, &operation)).await?;
        rebuilt.map(Json).map_err(|why| ApiError::new(ErrorCode::Unavailable, why))
    };
    wait_within_limit(id, "its outcome will be in /api/health/db", work).await
}

/// Imports finished tasks into the history, from the folder of the quarantine that the call names.
pub(crate) async fn import_history(
    State(app): State<App>,
    OptionalJson(call): OptionalJson<ImportHistory>,
) -> ApiResult<Response> {
    let operation =
        refuse_if_running(app.node.operation_book().begin_alone_cancellable("import_history", "opening it"))?;
    let id = operation.id();
    let work = async move {
        let imported = blocking(move || app.keeper.import(&call.from, &operation)).await?;
        Ok(Json(imported?))
    };
    wait_within_limit(id, "its outcome will be in /api/health/db", work).await
}

/// Gives up the finished tasks that the history lacks, so that the history counts as complete again.
pub(crate) async fn accept_history_loss(
    State(app): State<App>,
    OptionalJson(call): OptionalJson<AdminCall>,
) -> ApiResult<Json<HistoryChanged>> {
    app.admit_destructive(&call).await?;
    Ok(Json(blocking(move || app.keeper.accept_loss()).await??))
}

/// Replaces this node's state with the majority's. The call answers at once. In the background, the node fetches and
/// verifies that state, and then restarts with it.
pub(crate) async fn force_sync(
    State(app): State<App>,
    OptionalJson(call): OptionalJson<AdminCall>,
) -> ApiResult<(StatusCode, Json<ForceSyncStarted>)> {
    app.admit_destructive(&call).await?;
    if app.node.is_alone() {
        let why = "this is a single-node cluster (`enable_redundancy` is false): there is no majority to fetch the state from";
        return Err(ApiError::new(ErrorCode::InvalidState, why));
    }
    app.admit_restart().await?;

    let by_hand = call.by_hand;
    let why = reason_or(call, "requested");
    let operation =
        refuse_if_running(app.node.operation_book().begin_alone_cancellable("force_sync", "beginning"))?;
    let started = ForceSyncStarted { operation: operation.id() };
    let request = Request { why, keep_database: false, by_hand };
    tokio::spawn(async move {
        // If this node's state differs from its peers', save the differences before the state is replaced.
        if app.node.self_check().divergence().is_some() {
            operation.set_detail("saving which records differ");
            app.comparisons.compare_with_peer().await;
        }
        // The caller already has its answer, and `sync_state` logs a failure itself.
        drop(sync_state(&app.node, &app.config, &request, operation).await);
    });
    Ok((StatusCode::ACCEPTED, Json(started)))
}

/// Frees disk space and other resources. The answer lists the steps that were taken.
pub(crate) async fn cleanup_resources(
    State(app): State<App>,
    OptionalJson(call): OptionalJson<AdminCall>,
) -> ApiResult<Response> {
    app.admit(&call).await?;
    // Raise the limit on open files first, even if an earlier clean-up still runs, because every other step opens
    // files.
    let steps_taken = raise_descriptor_limit().into_iter().collect();
    let operation =
        refuse_if_running(app.node.operation_book().begin_alone("cleanup_resources", "taking a snapshot"))?;
    let id = operation.id();
    let clean_up = Arc::clone(&app.clean_up);
    let work =
        async move { clean_up.run(operation, steps_taken, call.by_hand).await.map(Json).map_err(aborted) };
    wait_within_limit(id, "the node's log will say what was done", work).await
}

/// Cancels the operation that the call names, or else all that can be cancelled. In the answer, `left` lists
/// the operations that can't be cancelled and so keep running.
pub(crate) async fn cancel_operations(
    State(app): State<App>,
    OptionalJson(call): OptionalJson<AdminCall>,
) -> ApiResult<Json<Cancelled>> {
    app.admit(&call).await?;
    let (cancelled, left) = app.node.operation_book().cancel(call.id.as_deref());
    if let Some(id) = call.id
        && cancelled.is_empty()
        && left.is_empty()
    {
        let why = format!("no operation `{id}` is running; /api/health/operations lists them");
        return Err(ApiError::new(ErrorCode::InvalidState, why));
    }
    Ok(Json(Cancelled { cancelled, left }))
}

/// Transfers this node's leadership. The call is never forwarded, because it would then make another node step down.
pub(crate) async fn step_down(
    State(app): State<App>,
    OptionalJson(call): OptionalJson<AdminCall>,
) -> ApiResult<Json<Leadership>> {
    app.admit(&call).await?;
    let view = app.node.view();
    if view.role != Role::Leader {
        let why = format!("{} is {}, so it has no leadership to transfer", app.node.node_id(), view.role);
        return Err(ApiError::new(ErrorCode::InvalidState, why).with_leader(app.leader_address()));
    }
    super::cluster::transfer_to(&app, None).await
}
