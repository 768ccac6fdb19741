//! Answers that come from the database.
//!
//! Invariant: such an answer comes from a complete history, this node's or a peer's, or it says that it is partial.
//! Handlers answer from memory first, and come here only for what is not in memory.
//!
//! A node has a *gap* while its database may lack finished tasks. The gap is *closing* while the node copies them.

use crate::App;
use crate::problem::{ApiError, ApiResult};
use crate::relay::{PARTIAL, Relay};
use api::ErrorCode;
use axum::Json;
use axum::response::{IntoResponse, Response};
use coordinator_node::HistoryGap;
use serde::Serialize;
use std::time::{Duration, Instant};

/// How long a query waits for this node to finish copying the history that it lacks.
const COPY_WAIT: Duration = Duration::from_secs(3);
/// How often a waiting query checks the gap again.
const COPY_INTERVAL: Duration = Duration::from_millis(100);

/// What a query gets while the node migrates its database and no peer has a complete history.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WhileMigrating {
    /// A 503. A program written for an earlier version ignores the field `partial`, and would take a partial answer for
    /// a complete one.
    Refuse,
    /// What the database has, because running work needs it. A 503 takes the place of a 404.
    Answer,
}

/// A JSON answer with the field `partial`, if it may lack finished tasks.
pub(crate) fn json<T: Serialize>(answer: T, partial: Option<&str>) -> Response {
    #[derive(Serialize)]
    struct Marked<'a, T> {
        #[serde(flatten)]
        answer: T,
        #[serde(skip_serializing_if = "Option::is_none")]
        partial: Option<&'a str>,
    }
    marked(Json(Marked { answer, partial }), partial)
}

/// Any answer with the header [`PARTIAL`], if it may lack finished tasks.
pub(crate) fn marked(answer: impl IntoResponse, partial: Option<&str>) -> Response {
    (partial.map(|_| [(PARTIAL, "true")]), answer).into_response()
}

impl App {
    /// Answers with `local_query`, a query of this node's database, unless only a peer has the complete history.
    /// `render` is [`json`] or [`marked`].
    pub(crate) async fn read_history<T>(
        &self,
        relay: &Relay,
        while_migrating: WhileMigrating,
        local_query: impl Future<Output = ApiResult<T>>,
        render: fn(T, Option<&str>) -> Response,
    ) -> ApiResult<Response> {
        // While this node has a gap, prefer a peer's answer, and wait briefly if the gap is closing.
        let deadline = Instant::now() + COPY_WAIT;
        let mut gap_before = self.store_gap();
        while !relay.is_forwarded
            && let Some(gap) = gap_before.as_ref()
        {
            if let Some(answer) = Box::pin(relay.ask_any(self)).await {
                return Ok(answer);
            }
            if !gap.is_closing() || Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(COPY_INTERVAL).await;
            gap_before = self.store_gap();
        }

        // During a migration, a history with a gap gives a 503: at once, or in place of a 404 (see `WhileMigrating`).
        let migration_error = match &gap_before {
            Some(gap) if self.store.is_migrating() => {
                let why = format!("{}. Try again once the migration has ended", self.partial_note(gap));
                Some(ApiError::new(ErrorCode::Unavailable, why))
            }
            _ => None,
        };
        let answer = match migration_error {
            Some(migration_error) if while_migrating == WhileMigrating::Refuse => {
                return Err(migration_error);
            }
            Some(migration_error) => {
                let is_not_found = |ApiError(problem): &ApiError| problem.code.status() == 404;
                local_query.await.map_err(|error| if is_not_found(&error) { migration_error } else { error })
            }
            None => local_query.await,
        };

        // The database may have failed or been replaced during the query. If so, ask the peers, unless the loop above
        // has already asked them.
        let gap_after = self.store_gap();
        let has_failed =
            answer.as_ref().is_err_and(|ApiError(problem)| problem.code == ErrorCode::Unavailable);
        if gap_before.is_none()
            && (gap_after.is_some() || has_failed)
            && let Some(answer) = Box::pin(relay.ask_any(self)).await
        {
            return Ok(answer);
        }

        // A partial history can't show that something does not exist, so a 404 is marked too.
        let note = gap_after.or(gap_before).map(|gap| self.partial_note(&gap));
        match (answer, note) {
            (Err(ApiError(mut problem)), Some(note)) if problem.code.status() == 404 => {
                problem.detail = format!("{} on this node, but {note}", problem.detail);
                Ok(marked(ApiError(problem), Some(&note)))
            }
            (answer, note) => Ok(render(answer?, note.as_deref())),
        }
    }

    /// The text of the field `partial`.
    fn partial_note(&self, gap: &HistoryGap) -> String {
        format!("the history is partial: {} {gap}, and no other node gave a whole copy", self.node.node_id())
    }

    /// The gap that a query would see. A database that a full disk blocks has a gap too: it lacks the newest rows.
    fn store_gap(&self) -> Option<HistoryGap> {
        HistoryGap::new(self.store.health_in_memory().healthy, self.store.history())
    }
}
