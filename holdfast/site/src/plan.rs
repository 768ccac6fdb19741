//! PURE. Orders the hosts' changes so that the cluster keeps serving.
//!
//! New nodes join before old nodes leave, every program learns the new addresses before an old address disappears, and
//! the leader is restarted last. A plan depends only on what the hosts have now, so a new plan also finishes the work
//! of an interrupted plan.

use crate::bundle::{Action, Service};
use crate::compare::Findings;
use crate::folder::Site;
use api::cluster::Member;
use stack::layout::MAX_NODES;
use std::collections::{BTreeMap, BTreeSet};

/// One thing that is done on a host, or about its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Install(Service, Action),
    /// Write only the files that the node rereads while it runs.
    WriteCredentials,
    /// Wait until the node votes, and has caught up.
    AwaitVote,
    RemoveMember,
}

/// Why the changes must not be applied.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("{0}: site.json no longer lists it{1}. Put it back, or add `--remove {0}`")]
    Unlisted(String, &'static str),
    #[error("{0}: to remove it, first take it out of site.json")]
    StillListed(String),
    #[error(
        "none of the nodes in site.json has the data of cluster {0}, so they would found an empty one. To move the cluster, keep an old node until the new ones have joined. If the data is lost, use `holdfast site restore` with --nightly or --backup FILE. Only to begin again without any data, add --new-cluster"
    )]
    NoData(String),
    #[error(
        "{0} and {1} hold the data of different clusters. If a restore was interrupted, repeat `holdfast site restore` with --backup FILE"
    )]
    TwoClusters(String, String),
    #[error("{0}: it can't be removed while no leader answers. `holdfast status` shows why")]
    NoLeader(String),
    #[error(
        "new nodes join before old ones leave, and a cluster has at most {MAX_NODES} voters. First apply the removal alone"
    )]
    TooMany,
}

/// Returns the steps in order, each with its host. `members` is empty if no leader answers. Skipped hosts are missing
/// from `hosts`. `remove` has the hosts of `--remove`, and `is_new_cluster` is `--new-cluster`.
pub fn plan(
    site: &Site,
    hosts: &BTreeMap<String, Findings>,
    members: &[Member],
    remove: &[String],
    is_new_cluster: bool,
) -> Result<Vec<(String, Step)>, Refusal> {
    let action_of = |host: &String, service| Some(hosts.get(host)?.changes.get(&service)?.action);
    let member = |host: &String| members.iter().find(|member| member.node_id == *host);
    let nodes = &site.description.nodes;
    let stopping = hosts.keys().filter(|host| action_of(host, Service::Node) == Some(Action::Stop));
    let unlisted = members.iter().map(|member| &member.node_id).filter(|id| !nodes.contains(id));
    let leaving = BTreeSet::from_iter(stopping.chain(unlisted));

    // Refuse a plan that would found an empty cluster by mistake, or that can't remove or add its nodes safely.
    let has_data = has_data(hosts)?;
    let known_cluster_id = site
        .state
        .cluster_id
        .iter()
        .chain(hosts.values().flat_map(|found| &found.recorded_cluster_id))
        .next();
    if !has_data
        && !is_new_cluster
        && let Some(id) = known_cluster_id
    {
        return Err(Refusal::NoData(id.clone()));
    }
    check_removals(site, &leaving, remove)?;
    let has_lost_leader = members.is_empty() && has_data && !is_new_cluster;
    if has_lost_leader && let Some(host) = remove.first() {
        return Err(Refusal::NoLeader(host.clone()));
    }
    let leaving_voters = leaving.iter().filter(|host| member(host).is_some_and(|it| it.voter)).count();
    if nodes.len() + leaving_voters > MAX_NODES {
        return Err(Refusal::TooMany);
    }

    let install =
        |host: &String, service| Some((host.clone(), Step::Install(service, action_of(host, service)?)));
    let mut staying = Vec::from_iter(nodes.iter().filter(|host| hosts.contains_key(*host)));
    staying.sort_by_key(|host| member(host).is_some_and(|member| member.leader));

    // The nodes' steps come in three stages, with the leader last in each: first the steps that need no waiting, then
    // `joins`, then `restarts`.
    let has_leader = !members.is_empty();
    let mut steps = Vec::new();
    let mut joins = Vec::new();
    let mut restarts = Vec::new();
    for host in staying {
        let action = action_of(host, Service::Node);
        let step = install(host, Service::Node);
        match action {
            // Without a leader, every node gets its credentials before any node is restarted. The cluster may be unable
            // to elect a leader until all nodes have started and have their new certificates.
            Some(Action::Restart) if !has_leader => {
                steps.push((host.clone(), Step::WriteCredentials));
                restarts.extend(step);
            }
            Some(Action::Start) if has_leader => joins.extend(step),
            Some(Action::Reload | Action::Restart) if has_leader => restarts.extend(step),
            _ => steps.extend(step),
        }
        // Wait for the vote of a node that is started, and of a node that does not vote yet. A node that is restarted
        // is left out, because its restart comes only after these waits.
        let is_voter = member(host).is_some_and(|member| member.voter);
        if action == Some(Action::Start) || (!is_voter && action != Some(Action::Restart)) {
            joins.push((host.clone(), Step::AwaitVote));
        }
    }
    steps.extend(joins);

    // Remove the unreachable members that are leaving before any restart. As long as they are voters, they count as
    // down, and a restart could cost the quorum.
    let dead = leaving.iter().filter(|host| member(host).is_some_and(|member| !member.reachable));
    steps.extend(dead.map(|&host| (host.clone(), Step::RemoveMember)).chain(restarts));

    // Then come the services other than nodes, in their start order. Those that stop come last, in reverse order.
    let changes = hosts.iter().flat_map(|(host, found)| {
        found.changes.iter().map(move |(service, change)| (*service, host, change.action))
    });
    let (stops, others): (BTreeSet<_>, BTreeSet<_>) = changes
        .filter(|(service, ..)| *service != Service::Node)
        .partition(|(.., action)| *action == Action::Stop);
    steps.extend(
        others.iter().chain(stops.iter().rev()).filter_map(|(service, host, _)| install(host, *service)),
    );

    // Nodes leave at the end, and the leader is the last of them.
    let mut leaving = Vec::from_iter(leaving);
    leaving.sort_by_key(|host| member(host).map(|member| member.leader));
    for host in leaving {
        steps.extend(
            member(host).filter(|member| member.reachable).map(|_| (host.clone(), Step::RemoveMember)),
        );
        steps.extend(install(host, Service::Node));
    }
    Ok(steps)
}

/// Whether any node has data. Fails if two nodes have the data of different clusters.
fn has_data(hosts: &BTreeMap<String, Findings>) -> Result<bool, Refusal> {
    let mut clusters = hosts.iter().filter_map(|(host, found)| Some((host, found.cluster_id.as_ref()?)));
    let Some((host, cluster)) = clusters.next() else { return Ok(false) };
    clusters
        .find(|(_, id)| *id != cluster)
        .map_or(Ok(true), |(other, _)| Err(Refusal::TwoClusters(host.clone(), other.clone())))
}

/// Fails unless `remove` names every host and node that would be removed, so that an editing mistake or an old
/// site.json can't remove one. Also fails if `remove` names a host that is still listed as a node.
fn check_removals(site: &Site, leaving: &BTreeSet<&String>, remove: &[String]) -> Result<(), Refusal> {
    let listed = BTreeSet::from_iter(site.description.hosts());
    if let Some(host) = remove.iter().find(|host| site.description.nodes.contains(host)) {
        return Err(Refusal::StillListed(host.clone()));
    }
    let dropped = site.state.hosts.iter().filter(|host| !listed.contains(host));
    match dropped.chain(leaving.iter().copied()).find(|host| !remove.contains(host)) {
        Some(host) => {
            Err(Refusal::Unlisted(host.clone(), if listed.contains(host) { " as a node" } else { "" }))
        }
        None => Ok(()),
    }
}
