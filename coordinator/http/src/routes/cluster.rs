//! Members, leadership, and whether a node can be spared.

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
use coordinator_core::members::checks;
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
/// How long a transfer waits for a voter that is silent: it may have just started.
const SUCCESSOR_LIMIT: Duration = Duration::from_secs(1);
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
    Ok((if changed.index.is_some() { StatusCode::CREATED } else { StatusCode::OK }, Json(changed)))
}

/// Adds the node at an address. With `raft_id`, any other node at that address is refused.
pub(super) async fn add_member(app: &App, body: AddMember, raft_id: Option<u64>) -> ApiResult<MemberChanged> {
    let unidentified = |why: String| {
        let detail = format!(
            "the node at {} did not identify itself ({why}): start it with a config whose `peers` name members of this cluster, then try again",
            body.address
        );
        ApiError::new(ErrorCode::InvalidState, detail)
    };
    if let Some(why) = fault_of_address(&body.address) {
        let detail = format!("`address` is `{}`, but must be host:port: {why}", body.address);
        return Err(ApiError::new(ErrorCode::Validation, detail));
    }

    let peers = app.node.outbound().map_err(|why| ApiError::new(ErrorCode::Internal, why))?;
    let ask_identity = async {
        let answer = peers.get(&body.address, IDENTITY_PATH, Some(IDENTITY_LIMIT)).await?;
        Ok::<_, PeerError>(client::body::json::<IdentityCard>(answer.error_for_status()?).await?)
    };
    let card = ask_identity.await.map_err(|e| unidentified(e.to_string()))?;

    if raft_id.is_some_and(|id| id != coordinator_core::members::raft_id(&card.node_id, &card.incarnation)) {
        let why = format!("the node at {} is not the member that was named; nothing was done", body.address);
        return Err(ApiError::new(ErrorCode::InvalidState, why));
    }
    let own_cluster = app.node.cluster_id();
    if let Some(founding) = &card.founding
        && Some(&founding.cluster_id) != own_cluster.as_ref()
    {
        let why = format!(
            "node {} at {} belongs to cluster {}: start it with an empty data directory to let it join this one",
            card.node_id, body.address, founding.cluster_id
        );
        return Err(ApiError::new(ErrorCode::InvalidState, why));
    }

    // The answer has an index only if the membership changed, and not if the node was a member already.
    let before = app.node.membership().changed_index;
    let terms = JoinOptions { replaces: body.replaces, learner: body.learner };
    let taken = app.node.add_member(&JoinRequest::of(&card), &terms).await;
    taken.map_err(|e| membership_error(app, &e))?;
    let after = app.node.membership().changed_index;
    Ok(MemberChanged { node_id: card.node_id, index: (after != before).then_some(after) })
}

/// Removes a member. A leader transfers leadership first.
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

/// Removes the member that the query names. A path can't hold every node id, because clients resolve `..` in it.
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
    // Earlier findings describe the log and the state that now go into quarantine, so they no longer apply.
    [Part::Log, Part::Machine].into_iter().for_each(|part| app.integrity.forget(part));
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

/// Refuses a transfer if every voter that could become the leader lacks a protection that this node has, such as
/// requiring tokens or certificates.
async fn refuse_weaker_successor(app: &App, to: Option<&str>) -> ApiResult<()> {
    if !app.access.requires_token() && !app.access.wants_certificates() {
        return Ok(());
    }

    let mut candidates = app.node.member_standings();
    candidates.retain(|it| it.voter && !it.own && it.reachable && to.is_none_or(|to| to == it.node_id));
    let weaknesses = candidates.iter().map(|voter| async {
        let found = comparison::compare(&app.access, &app.config, &voter.address, COMPARISON_LIMIT).await?;
        let weakness = found.into_iter().find(Difference::is_weaker_peer)?;
        Some(format!("{} {weakness}", voter.node_id))
    });
    // The result is `None` as soon as one voter has no known weakness, and the transfer is then allowed.
    let weaknesses: Option<Vec<String>> = join_all(weaknesses).await.into_iter().collect();
    let Some(first) = weaknesses.as_ref().and_then(|all| all.first()) else { return Ok(()) };

    // Allow a transfer without a named target if this node is about to turn a protection off too. A rolling restart
    // that turns it off on every node has to move leadership before it restarts the last node.
    if to.is_none() && is_giving_up_protection(app).await {
        return Ok(());
    }
    let why = format!("{} remains the leader, because {first}", app.node.node_id());
    Err(ApiError::new(ErrorCode::InvalidState, why))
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

/// Waits for a voter that could take over: one that responds and has an undamaged log. Otherwise refuses the transfer.
async fn await_successor(app: &App, to: Option<&str>) -> ApiResult<()> {
    let began = Instant::now();
    let term = app.node.term();
    while app.node.leads() && app.node.term() == term {
        let mut candidates = app.node.member_standings();
        candidates.retain(|it| it.voter && !it.own && to.is_none_or(|to| to == it.node_id));
        let has_successor = candidates
            .iter()
            .any(|it| it.reachable && !it.damaged && u128::from(it.silent_ms) < SUCCESSOR_LIMIT.as_millis());
        if has_successor {
            return Ok(());
        }

        if began.elapsed() >= SUCCESSOR_LIMIT {
            let fault = |damaged| if damaged { "has a damaged log" } else { "does not respond" };
            let faults: Vec<String> =
                candidates.iter().map(|it| format!("{} {}", it.node_id, fault(it.damaged))).collect();
            let why = format!(
                "{}, so {} remains the leader. Start or repair that node first, or choose a voter that \
                 `holdfast members` shows as reachable",
                faults.join(" and "),
                app.node.node_id()
            );
            return Err(ApiError::new(ErrorCode::InvalidState, why));
        }
        tokio::time::sleep(SUCCESSOR_LIMIT / 20).await;
    }
    Err(problem::proposal_error(&NodeError::NotLeader, app.leader_address()))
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
    // A node that wrongly believes it leads must not say which nodes can be spared.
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
