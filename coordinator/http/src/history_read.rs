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

/// How a query is answered while this node has a gap because it migrates its database, and no peer has a complete history.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WhileMigrating {
    /// The query is refused with 503. A program written for an earlier version ignores the field `partial`, and would take
    /// a partial answer for a complete one.
    Refuse,
    /// The query gets what the database has, because running work needs it. If the database has nothing, the query gets
    /// 503 instead of 404, because the record may not have been migrated yet.
    Answer,
}

/// Where the answer to a query comes from.
enum Source {
    /// A peer with a complete history has given this answer.
    Peer(Response),
    /// This node must answer from its own database, which may have a gap.
    OwnDatabase(Option<HistoryGap>),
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

fn is_not_found(ApiError(problem): &ApiError) -> bool {
    problem.code.status() == 404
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
        let gap_before = match self.choose_source(relay).await {
            Source::Peer(peer_answer) => return Ok(peer_answer),
            Source::OwnDatabase(gap) => gap,
        };

        let local_answer = match self.migration_error(gap_before.as_ref()) {
            None => local_query.await,
            Some(unavailable) if while_migrating == WhileMigrating::Refuse => return Err(unavailable),
            Some(unavailable) => {
                local_query.await.map_err(|error| if is_not_found(&error) { unavailable } else { error })
            }
        };

        // The database may have failed or been replaced during the query. If so, ask the peers. If there was a gap before
        // the query, they have been asked already.
        let gap_after = self.store_gap();
        let has_failed =
            local_answer.as_ref().is_err_and(|ApiError(problem)| problem.code == ErrorCode::Unavailable);
        if gap_before.is_none()
            && (gap_after.is_some() || has_failed)
            && let Some(peer_answer) = Box::pin(relay.ask_any(self)).await
        {
            return Ok(peer_answer);
        }

        let Some(gap) = gap_after.or(gap_before) else { return Ok(render(local_answer?, None)) };
        let note = self.partial_note(&gap);
        match local_answer {
            Ok(found) => Ok(render(found, Some(&note))),
            // A partial history can't show that something does not exist, so a 404 is marked as partial too.
            Err(error) if is_not_found(&error) => {
                let ApiError(mut problem) = error;
                problem.detail = format!("{} on this node, but {note}", problem.detail);
                Ok(marked(ApiError(problem), Some(&note)))
            }
            Err(error) => Err(error),
        }
    }

    /// Asks the peers while this node has a gap. If none answers and the gap is closing, tries again for up to
    /// [`COPY_WAIT`].
    async fn choose_source(&self, relay: &Relay) -> Source {
        let deadline = Instant::now() + COPY_WAIT;
        if relay.is_forwarded {
            // A peer has passed this query on, and a query makes only one hop.
            return Source::OwnDatabase(self.store_gap());
        }

        loop {
            let Some(gap) = self.store_gap() else { return Source::OwnDatabase(None) };
            if let Some(answer) = Box::pin(relay.ask_any(self)).await {
                return Source::Peer(answer);
            }
            if !gap.is_closing() || Instant::now() >= deadline {
                return Source::OwnDatabase(Some(gap));
            }
            tokio::time::sleep(COPY_INTERVAL).await;
        }
    }

    /// The 503 of [`WhileMigrating`]. `None` unless the node has a gap and is migrating its database.
    fn migration_error(&self, gap: Option<&HistoryGap>) -> Option<ApiError> {
        let gap = gap?;
        if !self.store.is_migrating() {
            return None;
        }
        let why = format!("{}. Try again once the migration has ended", self.partial_note(gap));
        Some(ApiError::new(ErrorCode::Unavailable, why))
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
