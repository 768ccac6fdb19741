//! Turns every failure into an error response.
//!
//! Handlers return [`ApiResult`], and each error is sent as an RFC 9457 problem document. [`proposal_error`] and
//! [`read_error`] translate the node's errors. They differ when the outcome is unknown: a write then gets 504, because
//! it may have happened. A read has no effect, so it gets a retryable 503.

use api::{ErrorCode, Problem};
use axum::response::{IntoResponse, Response};
use coordinator_node::NodeError;

/// An error that a handler answers with.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ApiError(pub Problem);

pub type ApiResult<T> = Result<T, ApiError>;

impl ApiError {
    /// A problem of `code`.
    pub fn new(code: ErrorCode, detail: impl Into<String>) -> Self {
        ApiError(Problem::new(code, detail))
    }

    /// Adds the leader's address to the problem.
    pub fn with_leader(self, leader: Option<String>) -> Self {
        let ApiError(problem) = self;
        ApiError(problem.with_leader(leader))
    }
}

impl From<Problem> for ApiError {
    fn from(problem: Problem) -> Self {
        ApiError(problem)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        // The error and its code travel in the response's extensions. The forwarding layer reads them to decide whether
        // to offer the request to another leader.
        let mut response = listener::answer::refuse(&self.0);
        response.extensions_mut().insert(self);
        response
    }
}

/// Converts the error of a failed proposal into the error for the client. `leader` is the leader's address.
pub fn proposal_error(error: &NodeError, leader: Option<String>) -> ApiError {
    let (code, detail) = match error {
        NodeError::NotLeader => (
            ErrorCode::NoLeader,
            "this node lost leadership before it accepted the request; nothing was done, send it again".to_owned(),
        ),
        NodeError::NoLeader => (
            ErrorCode::NoLeader,
            "no leader is known at the moment; nothing was done, send it again".to_owned(),
        ),
        NodeError::Overloaded => (
            ErrorCode::Overloaded,
            "the leader's proposal queue is full; nothing was done, send it again later".to_owned(),
        ),
        NodeError::Unavailable { role, why } => {
            (ErrorCode::Unavailable, format!("this node is {role}: {why}; ask another node"))
        }
        // The leader's address is left out, because it is this node's and the client must ask another.
        NodeError::Refusing(obstacle) => {
            let why = format!("{}; nothing was done, ask another node", obstacle.detail);
            return ApiError::new(ErrorCode::Unavailable, why);
        }
        NodeError::NoDurableMajority(why) => {
            (ErrorCode::Unavailable, format!("{why}; nothing was done. `holdfast doctor` says how to repair it"))
        }
        NodeError::NotDurable => (
            ErrorCode::UnknownOutcome,
            "a voter has lost its log, and the write is not known to be in a majority of sound ones: it may last or not; check before you repeat it (a submission with the same task id is safe to repeat)".to_owned(),
        ),
        NodeError::DiskFull { why } => (
            ErrorCode::DiskFull,
            format!("free disk space is below the limit: {why}; nothing was done. Free disk space, or ask the operator to"),
        ),
        NodeError::OutOfMemory { used_mb, limit_mb } => (
            ErrorCode::Overloaded,
            format!(
                "the leader uses {used_mb} MiB of memory, more than `max_memory_mb` ({limit_mb}); nothing was done, send it again when some tasks have finished"
            ),
        ),
        NodeError::ChangePending => (
            ErrorCode::ChangePending,
            "another membership change is in progress, and only one is possible at a time; nothing was done, send it again when that one has finished (GET /api/cluster/members)".to_owned(),
        ),
        NodeError::Impossible(why) => (
            ErrorCode::InvalidState,
            format!("the current membership doesn't allow it: {why}; nothing was done"),
        ),
        NodeError::NoSuccessor(why) => (
            ErrorCode::Unavailable,
            format!("leadership was not transferred: {why}; this node remains the leader"),
        ),
        NodeError::Expired => (ErrorCode::RequestTimeout, format!("{error}; nothing was done, send it again")),
        NodeError::UnknownOutcome => (
            ErrorCode::UnknownOutcome,
            "leadership was lost or the request timed out in flight: it may have happened or not; check before you repeat it (a submission with the same task id is safe to repeat)".to_owned(),
        ),
    };
    ApiError::new(code, detail).with_leader(leader)
}

/// Converts the error of a failed read into the error for the client. A read changes nothing, so its outcome is never
/// reported as unknown.
pub fn read_error(error: &NodeError, leader: Option<String>) -> ApiError {
    match error {
        NodeError::UnknownOutcome | NodeError::NotDurable | NodeError::NotLeader => ApiError::new(
            ErrorCode::NoLeader,
            "no leader confirmed in time that this read is current; send it again, or ask with ?consistency=local",
        )
        .with_leader(leader),
        other => proposal_error(other, leader),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::cluster::Role;
    use axum::http::header;
    use listener::answer::PROBLEM_JSON;

    fn all() -> Vec<NodeError> {
        vec![
            NodeError::NotLeader,
            NodeError::NoLeader,
            NodeError::Overloaded,
            NodeError::Unavailable { role: Role::Failed, why: "its log is damaged".into() },
            NodeError::DiskFull { why: "1 MiB is free".into() },
            NodeError::OutOfMemory { used_mb: 70, limit_mb: 64 },
            NodeError::NoSuccessor("it is 5000 entries behind".into()),
            NodeError::UnknownOutcome,
        ]
    }

    #[test]
    fn only_an_unknown_outcome_is_not_retryable() {
        for error in all() {
            let problem = proposal_error(&error, Some("n2:8080".into())).0;
            assert_eq!(problem.retryable, error != NodeError::UnknownOutcome, "{error:?}");
            assert_eq!(problem.leader.as_deref(), Some("n2:8080"));
        }
    }

    #[test]
    fn a_read_never_has_an_unknown_outcome() {
        for error in all() {
            let problem = read_error(&error, None).0;
            assert_eq!(problem.status, 503, "{error:?}");
            assert!(problem.retryable, "{error:?}");
        }
    }

    #[test]
    fn the_role_and_its_reason_are_named() {
        let problem = proposal_error(&all()[3], None).0;
        assert_eq!(problem.code, ErrorCode::Unavailable);
        assert!(problem.detail.contains("failed: its log is damaged"), "{}", problem.detail);
    }

    #[test]
    fn a_503_says_when_to_come_again() {
        let response = proposal_error(&NodeError::NoLeader, None).into_response();
        assert_eq!(response.status(), 503);
        assert_eq!(response.headers()[header::RETRY_AFTER], "1");
        assert_eq!(response.headers()[header::CONTENT_TYPE], PROBLEM_JSON);
        let response = proposal_error(&NodeError::UnknownOutcome, None).into_response();
        assert_eq!(response.status(), 504);
        assert!(!response.headers().contains_key(header::RETRY_AFTER));
    }
}
