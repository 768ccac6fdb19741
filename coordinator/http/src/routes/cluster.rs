//! The routes that list, add and remove members, transfer leadership, and say whether the cluster can lose a node.
//!
//! To a new leader, a member seems to lack the whole log until that member has answered once. So a handler that judges
//! the members' progress first waits briefly for those answers, with `await_first_answers`.

use super::admin::Fencing;
use super::peers::membership_problem;
use crate::App;
use crate::extract::{Id, JsonBody, OptionalJson, Params};
use crate::problem::{self, ApiError, ApiResult};
use crate::read::Freshness;
use api::ErrorCode;
use api::admin::AdminCall;
use api::cluster::{
    AddMember, CanLose, Leadership, Member, MemberChanged, Members, Rejoin, RejoinStarted, Transfer,
};
use api::name::fault_of_address;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use coordinator_config::access::comparison::{self, Difference};
use coordinator_config::access::outbound::PeerError;
use coordinator_core::members::{MemberStatus, checks};
use coordinator_node::members::join::JoinOptions;
use coordinator_node::raft::bootstrap::{IDENTITY_PATH, IdentityCard};
use coordinator_node::raft::join::JoinRequest;
use coordinator_node::{MembershipError, NodeError};
use coordinator_services::integrity::Part;
use futures_util::future::join_all;
use serde::Deserialize;
use std::time::{Duration, Instant};

/// How long a node may take to say who it is.
const IDENTITY_LIMIT: Duration = Duration::from_secs(3);
/// How long a transfer waits for a voter that can take over. A silent voter may have only just started.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(1);
/// A voter that has been silent for this long can't take over.
const SUCCESSOR_SILENCE_LIMIT: Duration = Duration::from_secs(1);
/// How long a transfer waits for a voter to report its access rules.
const COMPARISON_LIMIT: Duration = Duration::from_millis(500);

pub(crate) async fn members(
    State(app): State<App>,
    Params(query): Params<Freshness>,
) -> ApiResult<Json<Members>> {
    app.catch_up(query.consistency, query.min_index).await?;
    let joint = app.node.membership().joint();
    let machine_version = app.node.machine().version();
    Ok(Json(Members { members: all_members(&app), joint, machine_version }))
}

pub(crate) async fn member(
    State(app): State<App>,
    Id(node_id): Id,
    Params(query): Params<Freshness>,
) -> ApiResult<Json<Member>> {
    app.catch_up(query.consistency, query.min_index).await?;
    let found = all_members(&app).into_iter().find(|member| member.node_id == node_id);
    found.map(Json).ok_or_else(|| unknown_member(&node_id))
}

/// All members as the API shows them: first the voters and then the learners, each sorted by node id.
fn all_members(app: &App) -> Vec<Member> {
    let leader = app.node.view().leader;
    let statuses = app.node.member_standings();
    let node_id_of = |id: u64| statuses.iter().find(|m| m.raft_id == id).map(|m| m.node_id.clone());
    let mut members: Vec<Member> = statuses
        .iter()
        .map(|m| Member {
            node_id: m.node_id.clone(),
            address: Some(m.address.clone()),
            voter: m.voter,
            leader: m.voter && leader.as_ref() == Some(&m.node_id),
            reachable: m.reachable,
            // `u64::MAX` means that this node has no link to the member.
            last_contact_ms: (m.silent_ms != u64::MAX).then_some(m.silent_ms),
            lag_entries: m.lag_entries,
            takes_place_of: if m.voter { None } else { m.replaces.and_then(node_id_of) },
        })
        .collect();
    members.sort_by(|a, b| (!a.voter, &a.node_id).cmp(&(!b.voter, &b.node_id)));
    members
}

/// Adds a node as a learner; it becomes a voter once it has caught up.
pub(crate) async fn add(
    State(app): State<App>,
    JsonBody(body): JsonBody<AddMember>,
) -> ApiResult<(StatusCode, Json<MemberChanged>)> {
    app.node.await_first_answers().await;
    let changed = add_member(&app, body, None).await?;
    let status = if changed.index.is_some() { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, Json(changed)))
}

/// Adds the node at `body.address`. If `expected_raft_id` is set, the node at that address must have this id.
///
/// The answer has an index only if the membership has changed, and not if the node was already a member.
pub(super) async fn add_member(
    app: &App,
    body: AddMember,
    expected_raft_id: Option<u64>,
) -> ApiResult<MemberChanged> {
    if let Some(why) = fault_of_address(&body.address) {
        let detail = format!("`address` is `{}`, but must be host:port: {why}", body.address);
        return Err(ApiError::new(ErrorCode::Validation, detail));
    }

    let identity = fetch_identity(app, &body.address).await?;
    if let Some(expected) = expected_raft_id
        && expected != coordinator_core::members::raft_id(&identity.node_id, &identity.incarnation)
    {
        let why = format!("the node at {} is not the member that was named; nothing was done", body.address);
        return Err(ApiError::new(ErrorCode::InvalidState, why));
    }
    refuse_node_of_other_cluster(app, &identity, &body.address)?;

    let index_before = app.node.membership().changed_index;
    let options = JoinOptions { replaces: body.replaces, learner: body.learner };
    let added = app.node.add_member(&JoinRequest::of(&identity), &options).await;
    added.map_err(|e| membership_error(app, &e))?;
    let index_after = app.node.membership().changed_index;

    let index = (index_after != index_before).then_some(index_after);
    Ok(MemberChanged { node_id: identity.node_id, index })
}

/// Asks the node at `address` who it is.
async fn fetch_identity(app: &App, address: &str) -> ApiResult<IdentityCard> {
    let outbound = app.node.outbound().map_err(|why| ApiError::new(ErrorCode::Internal, why))?;
    let request = async {
        let answer = outbound.get(address, IDENTITY_PATH, Some(IDENTITY_LIMIT)).await?;
        Ok::<_, PeerError>(client::body::json::<IdentityCard>(answer.error_for_status()?).await?)
    };

    let identity = request.await;
    identity.map_err(|why| {
        let detail = format!(
            "the node at {address} did not identify itself ({why}): start it with a config whose `peers` name members of this cluster, then try again"
        );
        ApiError::new(ErrorCode::InvalidState, detail)
    })
}

/// Refuses a node that already belongs to another cluster. A node without a founding record belongs to none.
fn refuse_node_of_other_cluster(app: &App, identity: &IdentityCard, address: &str) -> ApiResult<()> {
    let own_cluster = app.node.cluster_id();
    if let Some(founding) = &identity.founding
        && Some(&founding.cluster_id) != own_cluster.as_ref()
    {
        let why = format!(
            "node {} at {address} belongs to cluster {}: start it with an empty data directory to let it join this one",
            identity.node_id, founding.cluster_id
        );
        return Err(ApiError::new(ErrorCode::InvalidState, why));
    }
    Ok(())
}

/// Removes a member. If that member is the leader, it transfers leadership first.
pub(crate) async fn remove(State(app): State<App>, Id(node_id): Id) -> ApiResult<Json<MemberChanged>> {
    app.node.await_first_answers().await;
    let index = app.node.remove_member(&node_id).await.map_err(|e| membership_error(&app, &e))?;
    Ok(Json(MemberChanged { node_id, index: Some(index) }))
}

/// Query of a removal.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct NamedMember {
    /// The member's node id, also one that no path can hold.
    node: String,
}

/// Removes the member that the query names. This is for a node id such as `..`, which an HTTP client would remove from
/// a path.
pub(crate) async fn remove_named(
    state: State<App>,
    Params(query): Params<NamedMember>,
) -> ApiResult<Json<MemberChanged>> {
    remove(state, Id(query.node)).await
}

fn membership_error(app: &App, error: &MembershipError) -> ApiError {
    membership_problem(error, app.leader_address()).into()
}

/// Makes this node, if it has failed or was removed, rejoin as a new member. The rejoin continues after the answer.
pub(crate) async fn rejoin(
    State(app): State<App>,
    Params(fencing): Params<Fencing>,
    JsonBody(body): JsonBody<Rejoin>,
) -> ApiResult<(StatusCode, Json<RejoinStarted>)> {
    if body.node_id != app.node.node_id() {
        let why = format!("this is node {}, not {}; nothing was done", app.node.node_id(), body.node_id);
        return Err(ApiError::new(ErrorCode::InvalidState, why));
    }
    app.admit(&fencing.into_call()).await?;
    // If the data directory was removed, the rejoin restarts the process, so check that the node would start again.
    if app.node.disk_obstacle().is_some_and(|obstacle| obstacle.reason == api::service::Reason::DataRemoved) {
        app.admit_restart().await?;
    }

    let begun = app.node.rejoin("an operator or the recovery daemon requested the rejoin");
    let operation = begun.map_err(|e| membership_error(&app, &e))?;
    // The rejoin moves the log and the state into quarantine, so forget what the integrity checks found in them.
    app.integrity.forget(Part::Log);
    app.integrity.forget(Part::Machine);
    Ok((StatusCode::ACCEPTED, Json(RejoinStarted { node_id: body.node_id, operation })))
}

/// What the caller of a transfer has seen. Nodes of earlier releases ignore the query.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct TransferGuard {
    /// The epoch of the lease `recovery` under which the caller acts; an older one is refused.
    epoch: Option<u64>,
    /// The cluster that issued the epoch.
    cluster_id: Option<String>,
    /// The call is refused if another node leads.
    leader: Option<String>,
    /// The call is refused in another term.
    term: Option<u64>,
}

/// Transfers leadership, unless the leader or the term differs from what the caller has seen.
pub(crate) async fn transfer(
    State(app): State<App>,
    Params(TransferGuard { epoch, cluster_id, leader, term }): Params<TransferGuard>,
    OptionalJson(body): OptionalJson<Transfer>,
) -> ApiResult<Json<Leadership>> {
    app.admit(&AdminCall { epoch, cluster_id, ..AdminCall::default() }).await?;

    let own_id = app.node.node_id();
    let own_term = app.node.view().term;
    if leader.is_some_and(|leader| leader != own_id) || term.is_some_and(|term| term != own_term) {
        let why = format!(
            "leadership has moved since the caller looked: {own_id} leads term {own_term}; nothing was done"
        );
        return Err(ApiError::new(ErrorCode::StaleEpoch, why));
    }
    if let Some(to) = &body.to {
        let (voters, _) = app.node.members();
        if !voters.contains(to) {
            let why = format!("`{to}` is not a voter of this cluster; its voters are {}", voters.join(", "));
            return Err(ApiError::new(ErrorCode::UnknownMember, why));
        }
    }
    refuse_weaker_successor(&app, body.to.as_deref()).await?;
    transfer_to(&app, body.to.as_deref()).await
}

/// Refuses a transfer if every voter that could become the leader is known to be *weaker* than this node. A voter is
/// weaker if it lacks a protection that this node has, such as requiring tokens or certificates.
async fn refuse_weaker_successor(app: &App, to: Option<&str>) -> ApiResult<()> {
    if !app.access.requires_token() && !app.access.wants_certificates() {
        return Ok(());
    }

    let mut candidates = successor_candidates(app, to);
    candidates.retain(|voter| voter.reachable);
    let weaknesses = join_all(candidates.iter().map(|voter| find_weakness(app, voter))).await;

    // One candidate without a known weakness is enough.
    if weaknesses.iter().any(Option::is_none) {
        return Ok(());
    }
    // If no candidate is reachable, leave the decision to `transfer_to`.
    let Some(Some(weakness)) = weaknesses.first() else { return Ok(()) };

    // Allow a transfer without a named target if this node is about to turn a protection off too. A rolling restart
    // that turns it off on every node has to move leadership before it restarts the last node.
    if to.is_none() && is_giving_up_protection(app).await {
        return Ok(());
    }
    let why = format!("{} remains the leader, because {weakness}", app.node.node_id());
    Err(ApiError::new(ErrorCode::InvalidState, why))
}

/// The other voters to which a transfer may go: only `to` if the caller has named it, and otherwise all of them.
fn successor_candidates(app: &App, to: Option<&str>) -> Vec<MemberStatus> {
    let mut members = app.node.member_standings();
    members.retain(|member| member.voter && !member.own && to.is_none_or(|to| to == member.node_id));
    members
}

/// Describes a protection that this node has and `voter` lacks. Returns `None` if there is none, or if the voter does
/// not report its access rules in time.
async fn find_weakness(app: &App, voter: &MemberStatus) -> Option<String> {
    let differences = comparison::compare(&app.access, &app.config, &voter.address, COMPARISON_LIMIT).await?;
    let weakness = differences.into_iter().find(Difference::is_weaker_peer)?;
    Some(format!("{} {weakness}", voter.node_id))
}

/// Whether this node's next start would lack a protection that it has now.
async fn is_giving_up_protection(app: &App) -> bool {
    let live = app.live.clone();
    let Ok(Ok(Some(next))) = tokio::task::spawn_blocking(move || live.next_access()).await else {
        return false;
    };

    let drops_tokens = app.access.requires_token() && !next.requires_token();
    let drops_certificates = app.access.wants_certificates() && !next.wants_certificates();
    drops_tokens || drops_certificates
}

/// Transfers leadership to `to`, or to the voter that the leader finds fittest.
pub(super) async fn transfer_to(app: &App, to: Option<&str>) -> ApiResult<Json<Leadership>> {
    let (voters, _) = app.node.members();
    if to != Some(app.node.node_id()) {
        if voters.len() < 2 {
            let why = "this cluster has only one voter, so no other node can lead it";
            return Err(ApiError::new(ErrorCode::InvalidState, why));
        }
        await_successor(app, to).await?;
        app.node.transfer(to).await.map_err(|e| problem::proposal_error(&e, app.leader_address()))?;
    }
    let view = app.node.view();
    Ok(Json(Leadership { leader: view.leader, term: view.term }))
}

/// Waits until a candidate can take over. Fails after [`SUCCESSOR_WAIT`], or if this node's term as the leader ends.
async fn await_successor(app: &App, to: Option<&str>) -> ApiResult<()> {
    let began = Instant::now();
    let term = app.node.term();
    while app.node.leads() && app.node.term() == term {
        let candidates = successor_candidates(app, to);
        if candidates.iter().any(can_take_over) {
            return Ok(());
        }
        if began.elapsed() >= SUCCESSOR_WAIT {
            return Err(no_successor(app, &candidates));
        }
        tokio::time::sleep(SUCCESSOR_WAIT / 20).await;
    }
    Err(problem::proposal_error(&NodeError::NotLeader, app.leader_address()))
}

/// Whether the voter responds and has an undamaged log.
fn can_take_over(voter: &MemberStatus) -> bool {
    voter.reachable && !voter.damaged && u128::from(voter.silent_ms) < SUCCESSOR_SILENCE_LIMIT.as_millis()
}

/// The error that says why none of the candidates can take over.
fn no_successor(app: &App, candidates: &[MemberStatus]) -> ApiError {
    let mut faults = Vec::new();
    for voter in candidates {
        let fault = if voter.damaged { "has a damaged log" } else { "does not respond" };
        faults.push(format!("{} {fault}", voter.node_id));
    }

    let why = format!(
        "{}, so {} remains the leader. Start or repair that node first, or choose a voter that \
         `holdfast members` shows as reachable",
        faults.join(" and "),
        app.node.node_id()
    );
    ApiError::new(ErrorCode::InvalidState, why)
}

/// Query of `can_lose`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct WithoutNode {
    node: String,
}

/// Says whether the cluster can do without the node that the query names.
pub(crate) async fn can_lose(
    State(app): State<App>,
    Params(query): Params<WithoutNode>,
) -> ApiResult<Json<CanLose>> {
    app.node.await_first_answers().await;
    // A deposed leader has an outdated view of the members. A linearizable read keeps it from answering with that view.
    app.catch_up(crate::read::Consistency::Linearizable, None).await?;
    let members = app.node.standings_as_leader().map_err(|e| membership_error(&app, &e.into()))?;
    let mut verdict = checks::can_lose(&members, &query.node).ok_or_else(|| unknown_member(&query.node))?;
    if verdict.can_lose && app.node.membership().joint() {
        verdict.can_lose = false;
        verdict.why = format!("a membership change is in progress; {}", verdict.why);
    }
    Ok(Json(verdict))
}

fn unknown_member(node_id: &str) -> ApiError {
    ApiError::new(ErrorCode::UnknownMember, format!("`{node_id}` is not a member of this cluster"))
}
