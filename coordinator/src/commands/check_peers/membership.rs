//! Compares the config with what the data directory knows of the cluster.

use super::{Grade, Line};
use coordinator_config::access::Access;
use coordinator_config::{Config, Peer};
use coordinator_node::raft::bootstrap::{IdentityCard, card_at, redundancy_warning};
use coordinator_node::raft::identity::{Member, home_of};
use futures_util::future::join_all;
use std::collections::BTreeSet;

/// A line for each difference; none for a node without a cluster.
pub(super) async fn compare(config: &Config) -> Vec<Line> {
    let outbound = Access::from_config(config).ok().and_then(|access| access.outbound().ok());
    let Some(((cluster_id, members), outbound)) = home_of(&config.data_dir).zip(outbound.as_ref()) else {
        return Vec::new();
    };
    let configured: Vec<String> = config.peers.iter().map(Peer::address).collect();
    let others = || members.iter().filter(|member| member.node_id != config.node_id);
    let addresses: BTreeSet<&String> =
        configured.iter().chain(others().map(|member| &member.address)).collect();
    let asked = addresses
        .into_iter()
        .map(|address| async move { Some((address, card_at(outbound, address).await.ok()?)) });
    let mut lines = Vec::from_iter(redundancy_warning(config, &members).map(|says| Line {
        grade: Grade::Warning,
        subject: "enable_redundancy".into(),
        says,
    }));
    let mut found = Vec::new();
    for (address, card) in join_all(asked).await.into_iter().flatten() {
        match card.founding.as_ref().filter(|theirs| theirs.cluster_id != cluster_id) {
Some(theirs) if configured.contains(address) => lines.push(Line { grade: Grade::Failure, subject: card.node_id.clone(),
says: format!("{address} is in cluster {}, but this node is in cluster {cluster_id}: fix `peers`, or see `holdfast doctor`", theirs.cluster_id) }),
Some(_) => {}
None => found.push((address, card)),
}
    }
    lines.extend(others().filter_map(|member| judge_member(member, &configured, &found)));
    lines
}

fn judge_member(member: &Member, configured: &[String], found: &[(&String, IdentityCard)]) -> Option<Line> {
    let last = &member.address;
    let answers = found.iter().filter(|(_, card)| card.node_id == member.node_id);
    let (grade, says) = match answers.max_by_key(|(address, _)| configured.contains(address)) {
        Some((address, _)) if !configured.contains(address) => {
            (Grade::Warning, format!("is a member at {address}, which `peers` does not list: add it"))
        }
        Some((address, card)) if card.address != *last => {
            (Grade::Ok, format!("has moved from {last} to {address}, where this node will find it"))
        }
        None if !configured.contains(last) => (
            Grade::Unknown,
            format!(
                "is a member, but answers neither at {last} nor at any of `peers`: start it, or add its address"
            ),
        ),
        _ => return None,
    };
    Some(Line { grade, subject: member.node_id.clone(), says })
}
