//! Revokes a token, and lists the revoked ones.
//!
//! Invariants:
//! - The token itself never goes into the log or an answer. Only its id and other claims do.
//! - A revocation is proposed only once the machine version supports revocations, because an older program could not
//!   decode the entry.

use crate::App;
use crate::extract::JsonBody;
use crate::problem::{self, ApiError, ApiResult};
use api::ErrorCode;
use api::access::{Revocation, RevocationList, RevokeToken};
use axum::extract::State;
use axum::{Extension, Json};
use coordinator_config::access::{Caller, token};
use coordinator_core::command::Command;
use coordinator_core::machine::version::REVOCATIONS_SINCE;

const MAX_ID_BYTES: usize = 64;

pub(crate) async fn list(State(app): State<App>) -> ApiResult<Json<RevocationList>> {
    app.node.read_barrier().await.map_err(|error| problem::read_error(&error, app.leader_address()))?;
    let all = app.node.revocations().borrow().clone();
    Ok(Json(RevocationList { revocations: all.ids().filter_map(|id| all.get(id)).collect() }))
}

/// Revokes a token, which the caller gives either in full or by its id.
pub(crate) async fn revoke(
    State(app): State<App>,
    Extension(caller): Extension<Caller>,
    JsonBody(body): JsonBody<RevokeToken>,
) -> ApiResult<Json<Revocation>> {
    let Some(tokens) = app.access.tokens() else {
        let why = "no token can be revoked, because none is required: `enable_auth` is not set";
        return Err(ApiError::new(ErrorCode::InvalidState, why));
    };

    let invalid = |why: &str| ApiError::new(ErrorCode::Validation, format!("nothing was revoked: {why}"));
    let (id, subject, expires_s) = match (body.token, body.id) {
        (Some(text), None) => {
            let found = tokens.identify(text.trim()).map_err(|error| match error {
                token::TokenError::Signature => {
                    invalid("none of this cluster's secrets signed that token, so it is refused already")
                }
                _ => invalid("that is not a Holdfast token; check that it is complete"),
            })?;
            (found.id, Some(found.subject), found.expires_s)
        }
        // An id does not say when its token expires, so assume the longest life that a token can have.
        (None, Some(id)) if is_valid_token_id(&id) => (id, None, token::now_s() + token::MAX_LIFE.as_secs()),
        (None, Some(_)) => {
            return Err(invalid(&format!(
                "`id` must be a token's `jti` claim: 1 to {MAX_ID_BYTES} letters, digits, `-` or `_`"
            )));
        }
        _ => return Err(invalid("give either `token` or `id`")),
    };

    raise_version(&app).await?;
    let expires_wall_ms = i64::try_from(expires_s.saturating_mul(1_000)).unwrap_or(i64::MAX);
    app.propose(Command::RevokeToken { id: id.clone(), subject, by: caller.subject, expires_wall_ms })
        .await?;

    let revocation = app.node.revocations().borrow().get(&id);
    revocation.map(Json).ok_or_else(|| {
        ApiError::new(
            ErrorCode::UnknownOutcome,
            "this node's state changed meanwhile; revoke the token again",
        )
    })
}

fn is_valid_token_id(text: &str) -> bool {
    (1..=MAX_ID_BYTES).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// Raises the machine version to one that supports revocations. Fails unless every member is known to support it.
async fn raise_version(app: &App) -> ApiResult<()> {
    // A new leader may not have applied the last change of members or of the version yet.
    app.node.read_barrier().await.map_err(|error| problem::read_error(&error, app.leader_address()))?;
    if app.node.machine().version() >= REVOCATIONS_SINCE {
        return Ok(());
    }

    let behind = app.node.members_before(REVOCATIONS_SINCE);
    if !behind.is_empty() {
        let why = format!(
            "revoking a token needs every member to run this release: upgrade or start {}",
            behind.join(", ")
        );
        return Err(ApiError::new(ErrorCode::InvalidState, why));
    }
    app.propose(Command::RaiseVersion { to: REVOCATIONS_SINCE }).await.map(drop)
}
