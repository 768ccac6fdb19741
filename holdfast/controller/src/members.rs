//! Brings the members in step with the [`Roster`], through the nodes' API, which refuses any change that would cost the
//! quorum.
//!
//! The controller and each stopping pod may run rounds at the same time. A round reads the ConfigMap before anything
//! else, and its write fails if another round has written since. So the roster never goes back to an older view.

use crate::Error;
use crate::cluster::Serving;
use crate::objects::{Pod, StatefulSet, node_name, ordinal_of, sibling_address};
use crate::roster::{Roster, Seat};
use crate::state::{ROSTER, State};
use api::ErrorCode;
use api::cluster::{Member, Rejoin, Role};
use api::service::StrayCall;
use cli_base::leader::{reason, status_of};
use client::{Client, Repeat};
use kubernetes::Api;
use serde_json::{Value, json};
use std::cmp::Reverse;

/// What a round has found.
pub struct Round {
    pub roster: Roster,
    /// The cluster, or why it can't be seen.
    pub serving: Result<Serving, Error>,
}

/// Brings the roster up to date, and saves it. Without a client or a leader, it still follows the count.
pub async fn update_roster(
    api: &Api,
    client: Result<&Client, Error>,
    state: &State,
    set: &StatefulSet,
) -> Result<Round, Error> {
    let count = set.count()?;
    let saved = state.roster()?;
    let serving = match client {
        Ok(client) => Serving::find(client).await,
        Err(error) => Err(error),
    };

    let mut roster = saved.clone().unwrap_or_else(|| Roster::new(&set.metadata.uid, count));
    if let Ok(serving) = &serving {
        roster.follow_members(&serving.cluster_id, &serving.ordinals());
    }
    roster.follow_count(&set.metadata.uid, count);
    for ordinal in roster.ordinals(Seat::Leaving).into_iter().filter(|ordinal| *ordinal < count) {
        if is_known_to_run(api, ordinal).await? {
            roster.follow_running_pod(ordinal);
        }
    }

    if saved.as_ref() != Some(&roster) {
        state.replace(api, ROSTER, json!(roster)).await?;
    }
    Ok(Round { roster, serving })
}

/// Whether the pod runs and is not stopping. Only the controller may read pods, so a stopping pod's round can't tell.
async fn is_known_to_run(api: &Api, ordinal: u32) -> Result<bool, Error> {
    match api.get::<Pod>(&Pod::path(api, ordinal)?).await {
        Err(error) if error.is_forbidden() => Ok(false),
        pod => Ok(pod?.is_some_and(|pod| pod.has_entered() && !pod.is_stopping())),
    }
}

/// Removes one of the members that must leave, if there is one.
pub async fn remove_next(client: &Client, roster: &Roster, serving: &Serving) -> Result<(), Error> {
    let Some(node) = next_to_remove(roster, &serving.members) else { return Ok(()) };

    let path = format!("/api/cluster/members/{node}");
    let client = client.without_waiting_for_quorum();
    match client.call::<(), Value>(reqwest::Method::DELETE, &path, None, Repeat::Idempotent).await {
        // An unknown member has just been removed by another round.
        Err(reason) if reason.code() != Some(ErrorCode::UnknownMember) => {
            Err(Error::Removal { node: node.to_owned(), reason })
        }
        _ => Ok(()),
    }
}

/// Members that are down go first, because removing them adds to the cluster's margin. The leader goes last, so that it
/// hands over only once.
fn next_to_remove<'a>(roster: &Roster, members: &'a [Member]) -> Option<&'a str> {
    let is_leaving =
        |member: &&Member| ordinal_of(&member.node_id).and_then(|at| roster.seat(at)) == Some(Seat::Leaving);
    let rank = |member: &&Member| (member.reachable, member.leader, Reverse(ordinal_of(&member.node_id)));
    members.iter().filter(is_leaving).min_by_key(rank).map(|member| member.node_id.as_str())
}

/// Helps a node that has a seat, but is no member. Returns a sentence if it has set the node's old data aside, and fails
/// if the node has to join by itself.
pub async fn bring_in(client: &Client, serving: &Serving, ordinal: u32, seat: Seat) -> Result<String, Error> {
    let node = node_name(ordinal);
    let not_joined = |why: String| Error::NotJoined { node: node.clone(), why };
    let address = sibling_address(&serving.leader.node_id, &serving.leader_address, ordinal)
        .ok_or_else(|| not_joined("its address is unknown".into()))?;
    let status = status_of(client, &address).await.map_err(|error| not_joined(reason(&error)))?;
    let detail = status.role_detail.unwrap_or_else(|| format!("its role is {}", status.role));

    let at_node = client.at(&address);
    let is_out = matches!(status.role, Role::Removed | Role::Failed);
    match status.cluster_id {
        Some(cluster_id) if cluster_id != serving.cluster_id => {
            // Unless the node was removed or a backup was restored, the serving cluster may be an accident, and this
            // node may have the only data.
            let is_outdated = status.role == Role::Removed || serving.leader.restored_from.is_some();
            if seat != Seat::Invited || !is_outdated {
                return Err(not_joined(format!(
                    "it has the data of another cluster, {cluster_id}. `holdfast status` says what to do"
                )));
            }

            let call = StrayCall {
                cluster_id,
                home_cluster_id: serving.cluster_id.clone(),
                peers: vec![serving.leader_address.clone()],
                by_hand: true,
            };
            at_node.post::<_, Value>("/api/admin/set_aside", &call, Repeat::Never).await?;
            Ok(format!("{node} rejoins, and keeps the data of its earlier cluster in quarantine"))
        }
        _ if is_out && seat == Seat::Invited => {
            let call = Rejoin { node_id: node.clone() };
            at_node.post::<_, Value>("/api/admin/rejoin", &call, Repeat::Idempotent).await?;
            Ok(format!("{node} rejoins, and keeps its old log in quarantine"))
        }
        _ => Err(not_joined(detail)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_is_down_is_removed_first_and_the_leader_last() {
        let mut roster = Roster::new("u", 7);
        roster.follow_count("u", 3);
        let member = |ordinal: u32| Member {
            node_id: node_name(ordinal),
            address: None,
            voter: true,
            leader: ordinal == 6,
            reachable: ordinal != 1 && ordinal != 3,
            last_contact_ms: None,
            lag_entries: None,
            takes_place_of: None,
        };
        let mut members = Vec::from_iter((0..7).map(member));

        let mut removed = Vec::new();
        while let Some(node) = next_to_remove(&roster, &members).map(str::to_owned) {
            members.retain(|member| member.node_id != node);
            removed.push(node);
        }

        assert_eq!(removed, [3, 5, 4, 6].map(node_name));
    }
}
