//! `holdfast members --dry-run`: what a removal or a replacement would do, judged from what the nodes report.
//!
//! The checks here repeat those that the leader makes. The test `dry_runs` compares the two.
//! A *roll call* asks every node for its status.

use super::fetch_from_leader;
use crate::dry_run::Forecast;
use api::access::Role;
use api::cluster::Member;
use api::history::HistoryStatus;
use api::report::FullReport;
use cli_base::CliError;
use cli_base::outage::Outage;
use cli_base::roll_call::{ANSWER_LIMIT, RollCall, status_at};
use client::Client;
use futures_util::future::join_all;

/// When it judges a removal, the leader does not count on a voter that is more than this many entries behind.
const MAX_LAG_ENTRIES: u64 = 1000;

/// A member that would stay in the cluster.
struct Remaining<'a> {
    member: &'a Member,
    /// None if this command can't get the member's report.
    report: Option<FullReport>,
}

impl Remaining<'_> {
    /// Whether the member is a voter that is up, has caught up, and can write to its disk.
    fn counts_for_quorum(&self) -> bool {
        let is_caught_up =
            self.member.reachable && self.member.lag_entries.is_some_and(|lag| lag <= MAX_LAG_ENTRIES);
        let service = self.report.as_ref().and_then(|report| report.service.as_ref());
        let can_write = service.is_none_or(|service| service.cannot_persist.is_none());
        self.member.voter && (self.member.leader || is_caught_up) && can_write
    }

    fn has_all_history(&self) -> bool {
        self.report
            .as_ref()
            .is_some_and(|report| report.db.healthy && HistoryStatus::of(&report.db).is_whole())
    }
}

/// The result of the checks that apply to every change of the members.
enum Readiness {
    /// The cluster would consider a change.
    Ready { members: Vec<Member>, roll_call: RollCall },
    /// Any change would get this forecast.
    Blocked(Forecast),
}

/// Checks that the user may change the members, that there is a leader, and that no other change is in progress.
async fn check_readiness(client: &Client) -> Result<Readiness, CliError> {
    let roll_call = RollCall::take(client, ANSWER_LIMIT).await.require_an_answer()?;
    if let Some(refusal) = Forecast::refusal_for_role(client, &[Role::Admin]).await? {
        return Ok(Readiness::Blocked(refusal));
    }
    if let Some(outage) = Outage::of(&roll_call) {
        let why = format!("the cluster has no leader: {}", outage.cause());
        return Ok(Readiness::Blocked(Forecast::Refused(why)));
    }

    let members = fetch_from_leader(client).await?;
    if members.joint {
        let why = "another change of the members is in progress".to_owned();
        return Ok(Readiness::Blocked(Forecast::Unknown(why)));
    }
    Ok(Readiness::Ready { members: members.members, roll_call })
}

fn not_a_member(name: &str, members: &[Member]) -> String {
    format!("{name} is not a member; the members are {}", names(members.iter()))
}

fn names<'a>(members: impl Iterator<Item = &'a Member>) -> String {
    Vec::from_iter(members.map(|member| member.node_id.as_str())).join(", ")
}

/// What removing the member `name` would do.
pub async fn removal(client: &Client, name: &str) -> Result<Forecast, CliError> {
    let (members, roll_call) = match check_readiness(client).await? {
        Readiness::Ready { members, roll_call } => (members, roll_call),
        Readiness::Blocked(forecast) => return Ok(forecast),
    };
    if members.iter().all(|member| member.node_id != name) {
        return Ok(Forecast::Refused(not_a_member(name, &members)));
    }

    let (leaving, others): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.node_id == name);
    let remaining = join_all(others.into_iter().map(|member| with_report(client, &roll_call, member))).await;

    // The remaining voters must be able to form a quorum.
    let voters = Vec::from_iter(remaining.iter().map(|staying| staying.member).filter(|member| member.voter));
    let working = remaining.iter().filter(|staying| staying.counts_for_quorum()).count();
    let quorum = voters.len() / 2 + 1;
    if voters.is_empty() {
        return Ok(Forecast::Refused(format!("{name} is the only voter; a cluster needs one")));
    }
    if working < quorum && leaving.iter().any(|member| member.voter) {
        return Ok(Forecast::Refused(format!(
            "only {working} of the {} remaining voters would be up and caught up, but a quorum is {quorum}",
            voters.len()
        )));
    }

    // Some remaining member must have the complete history.
    if !remaining.iter().any(Remaining::has_all_history) {
        let why =
            format!("without {name}, no member that responds has the complete history of finished tasks");
        // A member that the leader reaches, but this command does not, may have that history.
        let is_a_report_missing =
            remaining.iter().any(|staying| staying.member.reachable && staying.report.is_none());
        return Ok(if is_a_report_missing { Forecast::Unknown(why) } else { Forecast::Refused(why) });
    }

    let mut effects = Vec::new();
    if leaving.iter().any(|member| member.leader) {
        effects.push(format!("{name} would hand its leadership to another node."));
    }
    effects.push(format!("{name} would be removed from the cluster. Its data would stay on its host."));
    effects.push(format!(
        "The voters would be {}. A quorum would be {quorum}, and {working} are up.",
        names(voters.into_iter())
    ));
    Ok(Forecast::Proceeds(effects))
}

/// Fetches the member's report from the address at which it has answered the roll call.
async fn with_report<'a>(client: &Client, roll_call: &RollCall, member: &'a Member) -> Remaining<'a> {
    let Some((address, _)) = roll_call.answers.iter().find(|(_, status)| status.node_id == member.node_id)
    else {
        return Remaining { member, report: None };
    };
    let report = client.at(address).with_deadline(ANSWER_LIMIT).get("/api/report").await.ok();
    Remaining { member, report }
}

/// What replacing the member `old` with the node at `address` would do.
pub async fn replacement(client: &Client, old: &str, address: &str) -> Result<Forecast, CliError> {
    let (members, roll_call) = match check_readiness(client).await? {
        Readiness::Ready { members, roll_call } => (members, roll_call),
        Readiness::Blocked(forecast) => return Ok(forecast),
    };
    if members.iter().all(|member| member.node_id != old) {
        let why = not_a_member(old, &members);
        return Ok(Forecast::Unknown(format!(
            "{why}. If it was one before, the new node would simply be added."
        )));
    }

    // Without `--dry-run`, only the leader calls this address, so a mistyped address never gets the user's token. The
    // dry run has to call the address itself. So it first confirms, without the token, that a node is there.
    let cluster_id =
        roll_call.answers.values().find_map(|status| status.cluster_id.clone()).unwrap_or_default();
    let new_status = match client.with_deadline(ANSWER_LIMIT).confirm_peer(address, &cluster_id).await {
        Ok(()) => status_at(client, address, ANSWER_LIMIT).await.ok(),
        Err(_) => None,
    };
    let Some(new_status) = new_status else {
        return Ok(Forecast::Unknown(format!("from here, no node that could join responds at {address}")));
    };

    let id = &new_status.node_id;
    if let Some(other) = &new_status.cluster_id
        && *other != cluster_id
    {
        return Ok(Forecast::Refused(format!("{id} at {address} belongs to another cluster, {other}")));
    }
    if id == old {
        return Ok(Forecast::Unknown(format!("the node at {address} is also named {old}")));
    }
    // If the new node is a voter already, only the removal of the old node is left to do.
    if members.iter().any(|member| member.node_id == *id && member.voter) {
        return removal(client, old).await;
    }

    Ok(Forecast::Proceeds(vec![
        format!("{id} at {address} would copy the cluster's data, and then take the place of {old}."),
        format!("{old} would be removed from the cluster. Its data would stay on its host."),
    ]))
}
