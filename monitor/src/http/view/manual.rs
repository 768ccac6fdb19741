//! IO: the manual's pages and images. They ask no node, so they work in any outage.

use super::{not_found, page};
use crate::http::{Route, html_page};
use crate::pages::help;
use crate::shared::Shared;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use listener::route_table::{Content, Describe};
use std::sync::Arc;
use triage::evidence::report::shorten;

/// A diagram has its own style sheet. It may run no script and load nothing, even when it is opened by itself.
const IMAGE_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'; sandbox";

pub(super) fn routes() -> Vec<Route> {
    vec![
        html_page("/manual", "The manual's table of contents.", contents),
        html_page("/manual/{page}", "A page of the manual, such as `runbooks`.", article),
        Route::get("/manual/images/{name}", "An image of the manual.", image).answers(
            200,
            "The image.",
            Content::Other("image/*"),
        ),
    ]
}

async fn contents(State(shared): State<Arc<Shared>>) -> Response {
    let model = shared.latest_model();
    page(StatusCode::OK, &help::contents_page(model.as_deref(), shared.interval, &shared.manual))
}

async fn article(State(shared): State<Arc<Shared>>, Path(name): Path<String>) -> Response {
    let model = shared.latest_model();
    match help::article_page(model.as_deref(), shared.interval, &shared.manual, &name) {
        Some(found) => page(StatusCode::OK, &found),
        None => {
            let text = format!("The manual has no page named {}.", shorten(&name, 80));
            not_found(&shared, "No such page", &text)
        }
    }
}

async fn image(State(shared): State<Arc<Shared>>, Path(name): Path<String>) -> Response {
    let Some(image) = shared.manual.image(&name) else {
        return not_found(&shared, "No such image", "The manual has no image of that name.");
    };

    let headers = [
        (header::CONTENT_TYPE, image.content_type),
        (header::CONTENT_SECURITY_POLICY, IMAGE_POLICY),
        (header::CACHE_CONTROL, "private, max-age=3600"),
    ];
    (headers, image.bytes).into_response()
}
