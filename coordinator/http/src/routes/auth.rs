//! The routes that issue a token for a name and its password, say whom a token names, and list the node's keys.
//!
//! A *key* is a secret or a certificate. Only the ids of keys are ever shown.

use crate::extract::JsonBody;
use crate::problem::{ApiError, ApiResult};
use crate::{App, fresh_id};
use api::ErrorCode;
use api::access::{LoggedIn, Login, NextStart, NodeAccess, NodeKeys, TokenHolder};
use api::name::one_line;
use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use coordinator_config::Config;
use coordinator_config::access::login::LoginError;
use coordinator_config::access::{Access, shared_rules, token};
use listener::connections::RemoteAddress;

pub(crate) async fn login(
    State(app): State<App>,
    RemoteAddress(from): RemoteAddress,
    JsonBody(body): JsonBody<Login>,
) -> ApiResult<Response> {
    let (Some(tokens), Some(logins)) = (app.access.tokens(), app.access.logins()) else {
        let why = "this node does not require a login: `enable_auth` is not set";
        return Err(ApiError::new(ErrorCode::InvalidState, why));
    };

    let (caller, password_stamp) = match logins.login(&body.username, body.password, from).await {
        Ok(user) => user,
        Err(error) => {
            program::passing!(warn, username = %one_line(&body.username, 64), %from, %error, "a login was refused");
            return Ok(login_refusal(&error));
        }
    };

    let (token, expires_s) = tokens
        .issue_login(&caller, password_stamp, token::now_s(), fresh_id())
        .map_err(|e| ApiError::new(ErrorCode::Internal, e.to_string()))?;
    tracing::info!(username = %caller.subject, role = %caller.role, "logged in");
    let expires_at = jiff::Timestamp::from_second(expires_s.cast_signed())
        .map_err(|e| ApiError::new(ErrorCode::Internal, e.to_string()))?;
    Ok(Json(LoggedIn { token, role: caller.role, expires_at }).into_response())
}

pub(crate) async fn whoami(State(app): State<App>, headers: axum::http::HeaderMap) -> Response {
    describe_caller(&app.access, &app.config, &headers)
}

/// Says whom the request's token names, and whom this node lets in.
pub(crate) fn describe_caller(access: &Access, config: &Config, headers: &axum::http::HeaderMap) -> Response {
    match crate::layers::access::caller_from_token(access, headers) {
        Ok(caller) => Json(NodeAccess {
            holder: TokenHolder {
                name: caller.subject,
                role: caller.role,
                verified: access.requires_token(),
            },
            rules: shared_rules(config),
        })
        .into_response(),
        Err(refusal) => *refusal,
    }
}

/// Lists the ids of the keys in use, and of the keys that the node would use after a restart. Also says whether that
/// restart would fail, or would lock the caller out.
pub(crate) async fn keys(
    State(app): State<App>,
    headers: axum::http::HeaderMap,
) -> ApiResult<Json<NodeKeys>> {
    let live_config = app.live.clone();
    let next_access = tokio::task::spawn_blocking(move || live_config.next_access())
        .await
        .map_err(|e| ApiError::new(ErrorCode::Internal, e.to_string()))?;

    let mut next_start = match next_access {
        Ok(Some(next)) => describe_next_start(&app.access, &next, &headers),
        // A key comes from a file that can be read only once, such as a pipe. So the next keys are unknown.
        Ok(None) => NextStart::default(),
        Err(error) => NextStart { fault: Some(error.to_string()), ..NextStart::default() },
    };

    // A fault in the config, or a missing program, stops the start altogether. So it is shown in place of any other.
    if let Some(fault) = app.start_watch.find_fault().await {
        next_start.fault = Some(fault);
    }
    Ok(Json(NodeKeys { current: app.access.key_ids(), next_start }))
}

/// Describes a restart that replaces the `running` access rules with `next`. `headers` has the caller's token.
fn describe_next_start(running: &Access, next: &Access, headers: &axum::http::HeaderMap) -> NextStart {
    // A restart ends the logins of users whose password has changed. Tell `next` about those changes, so that it judges
    // the caller's token as the restarted node would.
    if let (Some(next_logins), Some(running_logins)) = (next.logins(), running.logins()) {
        next_logins.detect_changes_since(running_logins);
    }

    let why_peers_reject_certificate = next.tls().and_then(|tls| tls.objection());
    NextStart {
        fault: why_peers_reject_certificate,
        keys: Some(next.key_ids()),
        refuses_caller: crate::layers::access::caller_from_token(next, headers).is_err(),
    }
}

fn login_refusal(error: &LoginError) -> Response {
    let code = match error {
        LoginError::Wrong => ErrorCode::Unauthorized,
        LoginError::Paused { .. } => ErrorCode::RateLimited,
        LoginError::Busy => ErrorCode::Overloaded,
    };
    let mut response = ApiError::new(code, error.to_string()).into_response();
    if let LoginError::Paused { wait, .. } = error {
        let seconds = wait.as_secs().max(1);
        response.headers_mut().insert(axum::http::header::RETRY_AFTER, seconds.into());
    }
    response
}
