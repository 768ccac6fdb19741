//! The one membership change that an operator's token may make: a spare takes the vote of an unreachable voter.
//!
//! A *spare* is a standby node: a learner that is kept in reserve. An admin chose the spare by adding it as a
//! learner, so the caller can bring no new node into the cluster.

use crate::App;
use crate::extract::JsonBody;
use crate::problem::{self, ApiError, ApiResult};
use api::ErrorCode;
use api::admin::AdminCall;
use api::cluster::{AddMember, MemberChanged, Role};
use axum::Json;
use axum::extract::State;
use coordinator_core::members::checks;
use serde::Deserialize;

/// `POST /api/admin/replace_member`.
#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceMember {
    /// Whose repair this is; it needs an `epoch` or `by_hand`.
    call: AdminCall,
    /// Node id of the voter that does not respond.
    voter: String,
    /// Node id of the learner that takes its place.
    spare: String,
}

pub(crate) async fn replace_member(
    State(app): State<App>,
    JsonBody(ReplaceMember { call, voter, spare }): JsonBody<ReplaceMember>,
) -> ApiResult<Json<MemberChanged>> {
    app.node.await_first_answers().await;
    if app.node.view().role != Role::Leader {
        return Err(problem::proposal_error(&coordinator_node::NodeError::NotLeader, app.leader_address()));
    }
    app.admit_destructive(&call).await?;
    let members =
        app.node.standings_as_leader().map_err(|e| problem::proposal_error(&e, app.leader_address()))?;
    let spare = checks::may_replace(&members, &voter, &spare)
        .map_err(|why| ApiError::new(ErrorCode::InvalidState, format!("{why}; nothing was done")))?;
    let request = AddMember { address: spare.address.clone(), replaces: Some(voter), learner: false };
    super::cluster::add_member(&app, request, Some(spare.raft_id)).await.map(Json)
}
