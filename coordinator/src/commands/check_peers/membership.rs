//! Compares the peers in the config with the cluster and the members that the data directory records.

use super::{Grade, Line};
use coordinator_config::access::Access;
use coordinator_config::{Config, Peer};
use coordinator_node::raft::bootstrap::{IdentityCard, card_at, redundancy_warning};
use coordinator_node::raft::identity::{Member, home_of};
use futures_util::future::join_all;
use std::collections::BTreeSet;

/// Returns a line for each difference. A node that does not belong to a cluster yet gets no lines.
pub(super) async fn compare(config: &Config) -> Vec<Line> {
    let outbound = Access::from_config(config).ok().and_then(|access| access.outbound().ok());
    let Some((cluster_id, members)) = home_of(&config.data_dir) else { return Vec::new() };
    let Some(outbound) = outbound.as_ref() else { return Vec::new() };

    // Both the configured addresses and the other members' recorded addresses are asked who is there.
    let configured: Vec<String> = config.peers.iter().map(Peer::address).collect();
    let others: Vec<&Member> = members.iter().filter(|member| member.node_id != config.node_id).collect();
    let mut addresses: BTreeSet<&String> = configured.iter().collect();
    for member in &others {
        addresses.insert(&member.address);
    }
    let asked = addresses.into_iter().map(|address| async move {
        let card = card_at(outbound, address).await.ok()?;
        Some((address, card))
    });

    let mut lines = Vec::new();
    if let Some(says) = redundancy_warning(config, &members) {
        lines.push(Line { grade: Grade::Warning, subject: "enable_redundancy".into(), says });
    }

    // A node of another cluster can't be a member. It is a failure only if the config names it as a peer.
    let mut found = Vec::new();
    for (address, card) in join_all(asked).await.into_iter().flatten() {
        let other_cluster = card.founding.as_ref().filter(|theirs| theirs.cluster_id != cluster_id);
        match other_cluster {
            Some(theirs) if configured.contains(address) => {
                let says = format!(
                    "{address} is in cluster {}, but this node is in cluster {cluster_id}: fix `peers`, or see `holdfast doctor`",
                    theirs.cluster_id
                );
                lines.push(Line { grade: Grade::Failure, subject: card.node_id.clone(), says });
            }
            Some(_) => {}
            None => found.push((address, card)),
        }
    }

    lines.extend(others.into_iter().filter_map(|member| judge_member(member, &configured, &found)));
    lines
}

/// Returns a line if a member has moved, or if the `configured` addresses don't lead to it.
///
/// `found` holds each address that answered, with the identity of the node there.
fn judge_member(member: &Member, configured: &[String], found: &[(&String, IdentityCard)]) -> Option<Line> {
    let recorded = &member.address;
    // If the member answers at several addresses, a configured one is preferred.
    let answer = found
        .iter()
        .filter(|(_, card)| card.node_id == member.node_id)
        .max_by_key(|(address, _)| configured.contains(address));

    let (grade, says) = match answer {
        Some((address, _)) if !configured.contains(address) => {
            (Grade::Warning, format!("is a member at {address}, which `peers` does not list: add it"))
        }
        Some((address, card)) if card.address != *recorded => {
            (Grade::Ok, format!("has moved from {recorded} to {address}, where this node will find it"))
        }
        None if !configured.contains(recorded) => (
            Grade::Unknown,
            format!(
                "is a member, but answers neither at {recorded} nor at any of `peers`: start it, or add its address"
            ),
        ),
        _ => return None,
    };
    Some(Line { grade, subject: member.node_id.clone(), says })
}
