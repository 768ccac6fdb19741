//! IO: the list of tasks, from the nodes' memory and their history.
//!
//! The list consists of several [`Part`]s, such as the running, the pending and the finished tasks. Each part takes its
//! own request. A [`Cursor`] is a position in one part.

use super::{LIST_BYTES, bad_address, last_round, or_answer, page};
use crate::pages::PageModel;
use crate::pages::cluster_lookup::{ClusterLookup, LookupAnswer};
use crate::pages::task_list::{self, Cursor, Part, TaskList, TaskQuery};
use crate::shared::Shared;
use api::history::ResultCounts;
use api::task::{TaskPage, TaskState};
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use std::sync::Arc;
use triage::evidence::report::shorten;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct TasksAddress {
    status: String,
    #[serde(rename = "type")]
    kind: String,
    worker: String,
    limit: String,
    after: String,
    from: String,
}

pub(super) async fn tasks_page(
    State(shared): State<Arc<Shared>>,
    Query(address): Query<TasksAddress>,
) -> Response {
    let model = or_answer!(last_round(&shared));
    let state = TaskState::parse(&address.status);
    if state.is_none() && !address.status.is_empty() {
        return bad_address(&shared, &format!("There is no task state {}.", shorten(&address.status, 60)));
    }

    let limit = address.limit.parse().ok().filter(|limit| task_list::LIMITS.contains(limit));
    let wanted = TaskQuery {
        state,
        kind: address.kind.trim().to_owned(),
        worker: address.worker.trim().to_owned(),
        start: Cursor { part: Part::named(&address.from), after: address.after },
        limit: limit.unwrap_or(task_list::DEFAULT_LIMIT),
    };

    let (list, stored) =
        tokio::join!(read_parts(&shared, &model, &wanted), count_stored_tasks(&shared, &model, &wanted));
    page(StatusCode::OK, &task_list::tasks_page(&model, &wanted, &list, stored.as_ref()))
}

/// The number of finished tasks in the history, if the page shows it and a node can tell.
async fn count_stored_tasks(shared: &Shared, model: &PageModel, wanted: &TaskQuery) -> Option<ResultCounts> {
    if wanted.is_narrowed() {
        return None;
    }
    let lookup = shared.reader.ask_any::<ResultCounts>(model, task_list::COUNTS_PATH, LIST_BYTES).await;
    Some(lookup.outcome.ok()?.value)
}

/// Reads one [`Part`] of the list after another until the page is full. If a later part can't be read, the tasks found
/// so far are returned as a partial answer.
async fn read_parts(shared: &Shared, model: &PageModel, wanted: &TaskQuery) -> ClusterLookup<TaskList> {
    let mut found = LookupAnswer { node: String::new(), value: TaskList::default(), partial: None };
    let mut missing = Vec::new();

    for cursor in wanted.parts() {
        let free_rows = wanted.limit.saturating_sub(found.value.tasks.len());
        if free_rows == 0 {
            found.value.next = Some(cursor);
            break;
        }

        let lookup =
            shared.reader.ask_any::<TaskPage>(model, &wanted.path(&cursor, free_rows), LIST_BYTES).await;
        missing = lookup.missing;
        let answer = match lookup.outcome {
            Ok(answer) => answer,
            Err(failure) if found.value.tasks.is_empty() => {
                return ClusterLookup { outcome: Err(failure), missing };
            }
            Err(_) => {
                // Move the nodes' errors from `missing` to `partial`, so that they are reported only once.
                found.partial = Some(format!("the rest of the list can't be read: {}", missing.join("; ")));
                missing.clear();
                break;
            }
        };

        found.node = answer.node;
        found.partial = answer.partial;
        found.value.add(cursor.part, answer.value);
        if found.value.next.is_some() {
            break;
        }
    }
    ClusterLookup { outcome: Ok(found), missing }
}
