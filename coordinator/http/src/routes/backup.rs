//! `GET /api/backup`: a consistent archive, put together and then streamed, while the cluster serves.
//!
//! The archive holds the state machine and the history of finished tasks. It is put together in a temporary folder,
//! the [`Stage`].
//!
//! A node has a *gap* while its history may lack finished tasks. Such a node passes the request to a peer, or else
//! waits while it copies the missing history. If neither helps, it sends a *partial* archive.
//!
//! Each node remembers the time of the *last backup*, so that an alert can warn when that is too long ago. A complete
//! archive counts as the last backup once it is sent. But a caller may promise a *receipt*: a second request, which
//! says that it has stored and verified the archive. The archive then counts only when the receipt arrives. A partial
//! archive never counts.

use crate::App;
use crate::extract::{JsonBody, Params};
use crate::history_read::marked;
use crate::problem::{ApiError, ApiResult};
use crate::read::Consistency;
use crate::relay::Relay;
use api::ErrorCode;
use api::cluster::Operations;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::Response;
use coordinator_core::members::MemberStatus;
use coordinator_node::HistoryGap;
use coordinator_node::operations::Operation;
use coordinator_services::backup::{BackupError, Contents, Stage, last, stream};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_stream::wrappers::ReceiverStream;

/// The kind under which `/api/health/operations` lists a running backup.
const OPERATION_KIND: &str = "backup";
/// The most backups that this node serves at once. One more is allowed if it is `state_only`.
const MAX_BACKUPS: usize = 2;
/// How often an archive is begun again because the database was rebuilt.
const MAX_RESTARTS: usize = 2;
/// How long a backup waits while the copying of missing history makes no progress.
const STALL_LIMIT: Duration = Duration::from_secs(120);
/// How often the progress of a copy, or of a peer's backup, is read.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Query of `backup`.
#[derive(Debug, Clone, Copy, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct BackupQuery {
    /// How current.
    #[serde(default)]
    consistency: Consistency,
    /// Not before this entry is applied here.
    min_index: Option<u64>,
    /// Leave out the history. Such an archive does not count as the last backup.
    #[serde(default)]
    state_only: bool,
    /// Count it as the last backup only once the caller sends `POST /api/backup/receipt`.
    #[serde(default)]
    receipt: bool,
}

/// Says that a whole backup was stored and verified.
#[derive(Debug, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupReceipt {
    /// `created_at` of its manifest.
    #[schema(value_type = String, format = DateTime)]
    created_at: Timestamp,
}

/// Records that the caller has stored and verified a backup.
pub(crate) async fn receipt(
    State(app): State<App>,
    headers: HeaderMap,
    JsonBody(receipt): JsonBody<BackupReceipt>,
) -> ApiResult<Json<BackupReceipt>> {
    // Cap the time at the present, because a future time would silence the alert about old backups until then.
    let created_at = receipt.created_at.min(Timestamp::now());
    let verified = Some(last::Verified { created_at, token_expires_at: claim_token_expiry(&app, &headers) });

    let recorded = tokio::task::spawn_blocking(move || {
        last::record(&app.config.data_dir, created_at, verified, &app.telemetry)
    });
    recorded
        .await
        .map_err(|e| ApiError::new(ErrorCode::Internal, format!("the receipt was not recorded: {e}")))?;
    Ok(Json(BackupReceipt { created_at }))
}

/// Returns when the calling program's token expires, or `None` for a person's login or a call without a token.
///
/// The node sees a backup job's token only during a backup, so it stores the expiry to warn of it in between. Claiming
/// the token keeps the node from also warning of it as an ordinary client's token.
fn claim_token_expiry(app: &App, headers: &HeaderMap) -> Option<Timestamp> {
    let token = crate::layers::access::claim_program_token(&app.access, headers)?;
    Timestamp::from_second(token.expires_s.cast_signed()).ok()
}

/// Records the last backup that a peer reports.
pub(crate) async fn record_from_peer(
    State(app): State<App>,
    JsonBody(last_backup): JsonBody<last::LastBackup>,
) -> ApiResult<StatusCode> {
    tokio::task::spawn_blocking(move || {
        last::merge_peer_record(&app.config.data_dir, last_backup, &app.telemetry)
    })
    .await
    .map_err(|e| ApiError::new(ErrorCode::Internal, format!("the backup was not recorded: {e}")))?;
    Ok(StatusCode::NO_CONTENT)
}

/// Streams an archive. By default it holds every write that was acknowledged before the request.
pub(crate) async fn backup(
    State(app): State<App>,
    Params(query): Params<BackupQuery>,
    relay: Relay,
) -> ApiResult<Response> {
    app.catch_up(query.consistency, query.min_index).await?;

    let limit = if query.state_only { MAX_BACKUPS + 1 } else { MAX_BACKUPS };
    if app.node.operation_book().count(OPERATION_KIND) >= limit {
        let why = "this node is already sending other backups; try again later, or ask another node";
        return Err(ApiError::new(ErrorCode::Overloaded, why));
    }

    let operation =
        Arc::new(app.node.operation_book().begin_cancellable(OPERATION_KIND, "building the archive"));

    // If the caller disconnects, this future is dropped, and the guard cancels the operation. Once there is an answer,
    // the guard is disarmed, because the operation must go on while the archive is streamed.
    let guard = operation.token().clone().drop_guard();
    let answer = operation.token().run_until_cancelled(obtain_archive(&app, query, &relay, &operation)).await;
    guard.disarm();

    answer
        .unwrap_or_else(|| Err(ApiError::new(ErrorCode::Unavailable, "the backup was cancelled")))
        .inspect_err(|_| app.telemetry.backup_failed())
}

/// Answers with the most complete archive that this node can build or get from a peer.
async fn obtain_archive(
    app: &App,
    query: BackupQuery,
    relay: &Relay,
    operation: &Arc<Operation>,
) -> ApiResult<Response> {
    let mut restarts = 0;
    loop {
        if !query.state_only && app.node.history_gap().is_some() {
            if let Some(answer) = ask_peers(app, query, relay, operation).await {
                return Ok(answer);
            }
            wait_for_copy(app, operation).await;
        }
        let error = match build(app, query, operation).await? {
            Ok(stage) => return Ok(send(app, query, stage, Arc::clone(operation))),
            Err(error) => error,
        };

        // Begin again if the database was rebuilt meanwhile. After any other failure, only a peer can help.
        if matches!(error, BackupError::Rebuilt) && restarts < MAX_RESTARTS {
            restarts += 1;
        } else {
            let answer = ask_peers(app, query, relay, operation).await;
            return answer.ok_or_else(|| ApiError::new(ErrorCode::Unavailable, error.to_string()));
        }
    }
}

/// Returns the answer of the first peer that can send a complete archive. Asks no peer unless the read is linearizable,
/// because the other kinds of read ask for this node's own state.
async fn ask_peers(app: &App, query: BackupQuery, relay: &Relay, operation: &Operation) -> Option<Response> {
    if query.consistency != Consistency::Linearizable {
        return None;
    }
    for peer in relay.peers(app).await {
        // While the peer builds its archive, show its progress. `mirror_progress` returns only if this node has stopped
        // taking part in the cluster, and the wait for the peer then ends too.
        let answer = tokio::select! {
            answer = relay.ask(app, &peer) => answer,
            () = mirror_progress(app, &peer, operation) => None,
        };
        if answer.is_some() {
            return answer;
        }
    }
    None
}

/// Shows the progress of a peer's backup as this node's, for as long as this node takes part in the cluster.
async fn mirror_progress(app: &App, peer: &MemberStatus, operation: &Operation) {
    while let Some(transport) = app.node.transport() {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Ok(Operations { operations }) =
            transport.http().get(&peer.address, "/api/health/operations").await
            && let Some(theirs) = operations.iter().rfind(|theirs| theirs.kind == OPERATION_KIND)
        {
            operation.set_detail(format!("from {}: {}", peer.node_id, theirs.detail));
        }
    }
}

/// Waits while this node copies the history that it lacks. Gives up if the gap stays the same for [`STALL_LIMIT`].
async fn wait_for_copy(app: &App, operation: &Operation) {
    let mut last_gap = None;
    let mut progressed_at = Instant::now();
    while let Some(gap) = app.node.history_gap().filter(HistoryGap::is_closing) {
        if last_gap.as_ref() != Some(&gap) {
            operation.set_detail(format!("waiting: {} {gap}", app.node.node_id()));
            last_gap = Some(gap);
            progressed_at = Instant::now();
        } else if progressed_at.elapsed() >= STALL_LIMIT {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Builds the archive on this node. The outer error ends the request: the disk has no room, or the task was aborted.
/// After the inner error, the caller may try again or ask a peer.
async fn build(
    app: &App,
    query: BackupQuery,
    operation: &Arc<Operation>,
) -> ApiResult<Result<Stage, BackupError>> {
    let contents = if query.state_only {
        // The database is not copied, so only the disk's usual reserve must be free.
        let database_bytes = 0;
        app.node
            .capacity()
            .admit_copy(database_bytes)
            .map_err(|error| crate::problem::proposal_error(&error, None))?;
        Contents::StateOnly
    } else {
        app.admit_copy()?;
        Contents::Everything
    };

    let app = app.clone();
    let operation = Arc::clone(operation);
    let made = tokio::task::spawn_blocking(move || {
        // For a linearizable read, a majority has confirmed that this node has every acknowledged write.
        let is_confirmed = query.consistency == Consistency::Linearizable;
        let scratch = app.config.data_dir.join("tmp");
        Stage::make(&app.node, is_confirmed, &app.store, &scratch, contents, &operation)
    });
    made.await.map_err(|e| ApiError::new(ErrorCode::Internal, format!("the backup was aborted: {e}")))
}

/// Streams the archive that `stage` holds. Once a complete archive is sent, it counts as the last backup, unless the
/// caller has promised a receipt.
fn send(app: &App, query: BackupQuery, stage: Stage, operation: Arc<Operation>) -> Response {
    let manifest = stage.manifest();
    let created_at = manifest.created_at;
    let partial = manifest.partial.clone();

    let counts_when_sent = partial.is_none() && !query.receipt;
    let telemetry = app.telemetry.clone();
    let data_dir = app.config.data_dir.clone();
    let on_end = move |is_sent: bool| {
        if !is_sent {
            telemetry.backup_failed();
            return;
        }
        telemetry.backup_sent();
        if counts_when_sent {
            let verified = None;
            last::record(&data_dir, created_at, verified, &telemetry);
        }
    };

    tracing::info!(index = manifest.index, files = manifest.files.len(), partial, "sending a backup");
    let headers = [
        (header::CONTENT_TYPE, "application/x-tar".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"holdfast-{}.tar\"", manifest.index)),
    ];
    let body = Body::from_stream(ReceiverStream::new(stream(stage, operation, on_end)));
    marked((headers, body), partial.as_deref())
}
