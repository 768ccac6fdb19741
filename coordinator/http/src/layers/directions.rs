//! Tells a client where else it can go: who the members are, and whether this node is in contact with a majority.

use crate::App;
use crate::problem::{ApiError, ApiResult};
use crate::route_table::{RouteAccess, RouteMatch, table};
use api::{CLUSTER, ErrorCode, MEMBERS, NO_QUORUM};
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::response::{IntoResponse, Response};

/// How long a voter must be silent to count as gone. An election or a quick restart takes less.
const GONE_MS: u64 = 3_000;

/// Serves a request that has passed the access check, unless the request names another cluster. If the request asks for
/// the members and its route is not public, adds their addresses to the response.
pub(super) async fn with_members<F>(app: &App, request: Request, serve: impl FnOnce(Request) -> F) -> Response
where
    F: Future<Output = ApiResult<Response>>,
{
    let is_for_other_cluster = request
        .headers()
        .get(CLUSTER)
        .is_some_and(|named_id| app.node.cluster_id().is_none_or(|own| *named_id != own));
    if is_for_other_cluster {
        return other_cluster(if app.node.cluster_id().is_some() { "other" } else { "none" });
    }

    // A request that names its cluster gets a confirmation that this node is a member.
    let asks_for_confirmation = request.headers().contains_key(CLUSTER);
    let asks_for_members = request.headers().contains_key(MEMBERS) && needs_role(&request);
    let mut response = serve(request).await.unwrap_or_else(IntoResponse::into_response);
    if asks_for_confirmation {
        response.headers_mut().insert(CLUSTER, HeaderValue::from_static("member"));
    }
    if asks_for_members && let Some(members) = members_header(app) {
        response.headers_mut().insert(MEMBERS, members);
    }
    response
}

/// Refuses a request that is meant for a cluster which this node is not in. `membership` is `"other"` if the node
/// is in another cluster, and `"none"` if it is in no cluster. The caller must keep watching a node that says `"none"`,
/// because that may be a member which is starting or has lost its data.
pub(crate) fn other_cluster(membership: &'static str) -> Response {
    let why = "this node is not in the cluster that the request is meant for; nothing was done";
    ([(CLUSTER, membership)], ApiError::new(ErrorCode::Unavailable, why)).into_response()
}

/// Whether the request's route is closed to anonymous callers.
pub(super) fn needs_role(request: &Request) -> bool {
    let found = table().find(request.method().as_str(), super::route_of(request));
    matches!(found, RouteMatch::Row(row) if row.allowed != RouteAccess::Anybody)
}

/// The cluster's id and the members' addresses, separated by spaces. Returns `None` if this node knows no members, or
/// is a stray whose writes are blocked.
fn members_header(app: &App) -> Option<HeaderValue> {
    let addresses: Vec<String> = app.node.membership().records.into_values().map(|it| it.address).collect();
    let cluster_id = app.node.cluster_id()?;
    if addresses.is_empty() || app.node.fenced().is_some() {
        return None;
    }
    HeaderValue::from_bytes(format!("{cluster_id} {}", addresses.join(" ")).as_bytes()).ok()
}

/// For a node that knows no leader: returns a refusal if at least half of the voters have been silent for a while.
pub(super) fn refusal_without_quorum(app: &App) -> Option<Response> {
    let mut voters = app.node.member_standings();
    voters.retain(|member| member.voter);
    let gone: Vec<&str> =
        voters.iter().filter(|it| it.silent_ms >= GONE_MS).map(|it| it.node_id.as_str()).collect();
    if gone.is_empty() || gone.len() * 2 < voters.len() {
        return None;
    }
    let why = format!(
        "{} has no quorum: it does not hear {}, and every change needs {} of the {} voters; nothing was done. \
         Start or reconnect those nodes. If they are lost for good, see `coordinator recover-quorum --help`",
        app.node.node_id(),
        gone.join(", "),
        voters.len() / 2 + 1,
        voters.len(),
    );
    Some(([(NO_QUORUM, "true")], ApiError::new(ErrorCode::NoLeader, why)).into_response())
}
