//! Issues a token for a name and its password, says whom a token names, and lists the node's keys.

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
    let live = app.live.clone();
    let loaded = tokio::task::spawn_blocking(move || live.next_access()).await;
    let mut next_start = match loaded.map_err(|e| ApiError::new(ErrorCode::Internal, e.to_string()))? {
        Ok(Some(next)) => {
            // Note the changed passwords as a restart would, so that the caller's token is judged as it would be then.
            if let (Some(next_users), Some(users)) = (next.logins(), app.access.logins()) {
                next_users.detect_changes_since(users);
            }
            NextStart {
                fault: next.tls().and_then(|tls| tls.objection()),
                keys: Some(next.key_ids()),
                refuses_caller: crate::layers::access::caller_from_token(&next, &headers).is_err(),
            }
        }
        Ok(None) => NextStart::default(),
        Err(error) => NextStart { fault: Some(error.to_string()), ..NextStart::default() },
    };
    next_start.fault = app.start_watch.find_fault().await.or(next_start.fault);
    Ok(Json(NodeKeys { current: app.access.key_ids(), next_start }))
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
