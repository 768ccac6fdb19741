//! What a node still serves at its connection limit, so that it can be watched and repaired.

use super::is_submission;
use axum::extract::Request;
use axum::http::Method;
use coordinator_services::submissions::Submissions;
use listener::connections::Overflow;
use std::sync::Arc;

/// Admits reports and admin calls beyond the limit, and counts the submissions that it refuses.
#[derive(Debug)]
pub struct Reserve(pub Arc<Submissions>);

impl Overflow for Reserve {
    fn admits(&self, request: &Request) -> bool {
        if is_submission(request.method(), request.uri()) {
            let Reserve(submissions) = self;
            submissions.turned_away();
        }
        let path = request.uri().path();
        let is_admin_call = request.method() == Method::POST && path.starts_with("/api/admin/");
        matches!(path, "/api/report" | api::order::OWN_TICKET_PATH) || is_admin_call
    }
}
