//! Prometheus's HTTP service discovery for the nodes and the recovery daemons.
//!
//! The monitor never lists itself. Prometheus needs a static target for the monitor to notice that the monitor is down.

use super::Route;
use crate::directory::Directory;
use crate::shared::Shared;
use api::{ErrorCode, Problem};
use axum::Json;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use listener::answer::refuse;
use listener::route_table::{Content, Describe};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use triage::ClusterView;

/// Lists the URLs of one kind of target. Returns none while they are unknown.
type ListUrls = fn(&Directory, &ClusterView) -> Option<BTreeSet<String>>;

#[derive(serde::Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
struct Labels {
    /// The value of the label `cluster` on every target.
    cluster: Option<String>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(
            "/api/targets/nodes",
            "The nodes, for Prometheus's HTTP service discovery.",
            Directory::node_urls,
        ),
        route(
            "/api/targets/daemons",
            "The recovery daemons, for Prometheus's HTTP service discovery.",
            Directory::daemon_urls,
        ),
    ]
}

fn route(path: &'static str, summary: &'static str, list_urls: ListUrls) -> Route {
    let handler = move |State(shared): State<Arc<Shared>>, Query(labels): Query<Labels>| {
        std::future::ready(answer(&shared, list_urls, &labels))
    };
    Route::get(path, summary, handler)
        .query::<Labels>()
        .answers(200, "A group with one target for each.", Content::AnyJson)
        .refuses(&[ErrorCode::Unavailable])
}

fn answer(shared: &Shared, list_urls: ListUrls, Labels { cluster }: &Labels) -> Response {
    // While the members are unknown, answer with an error. Prometheus then keeps its targets, whereas an empty list
    // would make it drop them.
    let known_urls =
        shared.latest_model().and_then(|model| list_urls(shared.directory.read().as_ref()?, &model.view));
    let Some(urls) = known_urls else {
        return refuse(&Problem::new(ErrorCode::Unavailable, "the monitor has not learned the members yet"));
    };

    let groups = urls.iter().filter_map(|url| url.split_once("://")).map(|(scheme, address)| {
        let mut labels = json!({"__scheme__": scheme});
        if let Some(cluster) = cluster {
            labels["cluster"] = json!(cluster);
        }
        json!({"targets": [address], "labels": labels})
    });
    Json(Vec::from_iter(groups)).into_response()
}
