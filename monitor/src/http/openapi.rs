//! `GET /api/openapi.json`: the monitor's routes as an OpenAPI document.

use super::{Route, login, routes};
use api::ErrorCode;
use axum::Json;
use listener::route_table::openapi::{Document, Preface, Terms};
use utoipa::openapi::OpenApi;

const PREFACE: Preface = Preface {
    title: "Holdfast monitor",
    description: "What the monitor sees of its cluster now, what it has recorded, and its pages. \
        Errors under `/api/` are RFC 9457 problem documents: decide by `code` and `retryable`.",
    server: "The monitor that serves this.",
    token: "Required if the monitor has users or an `access_token_file`. A browser sends its login's cookie instead.",
    token_format: None,
};

pub(super) async fn show() -> Json<OpenApi> {
    Json(document())
}

fn document() -> OpenApi {
    let mut document = Document::default();
    routes().iter().for_each(|route| document.add(route, terms(route)));
    document.finish(&PREFACE)
}

/// What the document says about a route's group, its login, and the errors that it shares with other routes.
fn terms(route: &Route) -> Terms {
    let (tag, about) = if route.path.starts_with("/api/history") {
        ("history", "What the monitor has recorded.")
    } else if route.path.starts_with("/api/") || route.path == "/metrics" {
        ("status", "The cluster and the monitor as they are now, for programs.")
    } else {
        ("pages", "Pages and files for people.")
    };

    let needs_token = login::needs_login(route.path);
    let mut errors = vec![ErrorCode::ForbiddenOrigin, ErrorCode::Overloaded];
    let callers = if needs_token {
        errors.push(ErrorCode::Unauthorized);
        "Requires a login or a token, if the monitor has any."
    } else {
        "No authentication required."
    };
    Terms { tag, about_tag: Some(about), callers: callers.into(), needs_token, errors }
}

#[cfg(test)]
mod tests {
    use super::*;
    use listener::route_table::openapi::omissions;

    #[test]
    fn the_document_has_every_route_that_is_served() {
        assert_eq!(omissions(&document(), &routes()), [""; 0]);
    }
}
