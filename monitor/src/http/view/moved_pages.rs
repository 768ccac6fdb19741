//! Addresses of pages that an earlier release had.

use axum::Router;
use axum::extract::Query;
use axum::response::Redirect;
use axum::routing::get;
use program::percent_encode;

#[derive(serde::Deserialize)]
struct TaskSearch {
    id: Option<String>,
}

pub(super) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/recovery", get(async || Redirect::to("/incidents")))
        .route("/tasks/find", get(find_task))
}

async fn find_task(Query(search): Query<TaskSearch>) -> Redirect {
    match search.id.as_deref().map_or("find", str::trim) {
        "" => Redirect::to("/tasks"),
        // Routes match before decoding, so this reaches a task that is called `find`.
        "find" => Redirect::to("/tasks/%66ind"),
        id => Redirect::to(&format!("/tasks/{}", percent_encode(id))),
    }
}
