//! Addresses of pages that an earlier release had.

use crate::http::Route;
use axum::extract::Query;
use axum::response::Redirect;
use listener::route_table::{Content, Describe};
use program::percent_encode;

#[derive(serde::Deserialize)]
struct TaskSearch {
    id: Option<String>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::get("/recovery", "An earlier address of `/incidents`.", async || Redirect::to("/incidents"))
            .answers(303, "Leads to the new address.", Content::Empty),
        Route::get("/tasks/find", "An earlier way to find a task by its `id`.", find_task).answers(
            303,
            "Leads to the task.",
            Content::Empty,
        ),
    ]
}

/// Redirects `/tasks/find?id=ID` to that task. Without an `id`, the path itself names the task `find`.
async fn find_task(Query(search): Query<TaskSearch>) -> Redirect {
    match search.id.as_deref().map_or("find", str::trim) {
        "" => Redirect::to("/tasks"),
        // Routes match before decoding, so this reaches a task that is called `find`.
        "find" => Redirect::to("/tasks/%66ind"),
        id => Redirect::to(&format!("/tasks/{}", percent_encode(id))),
    }
}
