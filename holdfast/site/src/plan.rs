//! PURE. Orders the hosts' changes so that the cluster keeps serving.
//!
//! New nodes join before old nodes leave, every program learns the new addresses before an old address disappears, and
//! the leader is restarted last. A plan depends only on what the hosts have now, so a new plan also finishes the work
//! of an interrupted plan.
//!
//! A node is *listed* if site.json names it in `nodes`. It is *leaving* if its host would stop it, or if it is a member
//! of the cluster but is not listed.

use crate::bundle::{Action, Service};
use crate::compare::Findings;
use crate::folder::Site;
use api::cluster::Member;
use stack::layout::MAX_NODES;
use std::collections::{BTreeMap, BTreeSet};

/// One step of a plan. Each step concerns one host, or the node of that host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Write the service's files, and take this action.
    Install(Service, Action),
    /// Write only the files that the node rereads while it runs.
    WriteCredentials,
    /// Wait until the node is a voter, and has caught up.
    AwaitVote,
    /// Remove the node from the cluster's members.
    RemoveMember,
}

/// Why the changes must not be applied.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The second field is " as a node" if site.json still lists the host in another role, and is empty otherwise.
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

/// Returns the steps in order, each with its host.
///
/// `hosts` says what would change on each host, and lacks the hosts of `--skip`. `members` is empty if no leader
/// answers. `remove` has the hosts of `--remove`, and `is_new_cluster` is `--new-cluster`.
pub fn plan(
    site: &Site,
    hosts: &BTreeMap<String, Findings>,
    members: &[Member],
    remove: &[String],
    is_new_cluster: bool,
) -> Result<Vec<(String, Step)>, Refusal> {
    let planner = Planner { site, hosts, members };
    let leaving = planner.leaving_nodes();
    planner.check_safety(&leaving, remove, is_new_cluster)?;

    let NodeSteps { immediate, joins, restarts } = planner.steps_of_listed_nodes();
    let mut steps = Vec::new();
    steps.extend(immediate);
    steps.extend(joins);
    // Remove the unreachable members that are leaving before any restart. As long as they are voters, they count as
    // down, and a restart could cost the quorum.
    steps.extend(planner.removals_of_unreachable_members(&leaving));
    steps.extend(restarts);
    steps.extend(planner.steps_of_other_services());
    steps.extend(planner.steps_of_leaving_nodes(&leaving));
    Ok(steps)
}

/// The steps of the listed nodes, in three stages. The leader comes last in each stage.
#[derive(Default)]
struct NodeSteps {
    /// The steps that need not wait for any other node.
    immediate: Vec<(String, Step)>,
    /// The starts of nodes in a cluster that has a leader, and the waits for nodes to become voters.
    joins: Vec<(String, Step)>,
    /// The restarts, and the reloads in a cluster that has a leader.
    restarts: Vec<(String, Step)>,
}

/// What a plan is made from. See [`plan`] for the fields.
struct Planner<'a> {
    site: &'a Site,
    hosts: &'a BTreeMap<String, Findings>,
    members: &'a [Member],
}

impl Planner<'_> {
    fn has_leader(&self) -> bool {
        !self.members.is_empty()
    }

    fn member(&self, host: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.node_id == host)
    }

    fn is_voter(&self, host: &str) -> bool {
        self.member(host).is_some_and(|member| member.voter)
    }

    /// The action that `service` needs on `host`, if any.
    fn action(&self, host: &str, service: Service) -> Option<Action> {
        Some(self.hosts.get(host)?.changes.get(&service)?.action)
    }

    /// The step that takes the action which `service` needs on `host`, if it needs any.
    fn install_step(&self, host: &str, service: Service) -> Option<(String, Step)> {
        let action = self.action(host, service)?;
        Some((host.to_owned(), Step::Install(service, action)))
    }

    fn leaving_nodes(&self) -> BTreeSet<&String> {
        let listed = &self.site.description.nodes;
        let stopping =
            self.hosts.keys().filter(|host| self.action(host, Service::Node) == Some(Action::Stop));
        let unlisted = self.members.iter().map(|member| &member.node_id).filter(|id| !listed.contains(id));
        stopping.chain(unlisted).collect()
    }

    /// Refuses a plan that would found an empty cluster by mistake, or that can't remove or add its nodes safely.
    fn check_safety(
        &self,
        leaving: &BTreeSet<&String>,
        remove: &[String],
        is_new_cluster: bool,
    ) -> Result<(), Refusal> {
        check_one_cluster(self.hosts)?;

        // If the site has had a cluster but no node has its data, the nodes would found an empty one.
        let has_data = self.hosts.values().any(|findings| findings.cluster_id.is_some());
        if !has_data
            && !is_new_cluster
            && let Some(id) = self.known_cluster_id()
        {
            return Err(Refusal::NoData(id.clone()));
        }

        check_removals(self.site, leaving, remove)?;

        // Only a leader can remove a member.
        let has_lost_leader = !self.has_leader() && has_data && !is_new_cluster;
        if has_lost_leader && let Some(host) = remove.first() {
            return Err(Refusal::NoLeader(host.clone()));
        }

        // New nodes join before old ones leave, so for a while both are voters.
        let leaving_voters = leaving.iter().filter(|host| self.is_voter(host)).count();
        if self.site.description.nodes.len() + leaving_voters > MAX_NODES {
            return Err(Refusal::TooMany);
        }
        Ok(())
    }

    /// The id of the site's cluster, according to the site's folder or else to any host's record.
    fn known_cluster_id(&self) -> Option<&String> {
        let recorded = self.hosts.values().find_map(|findings| findings.recorded_cluster_id.as_ref());
        self.site.state.cluster_id.as_ref().or(recorded)
    }

    fn steps_of_listed_nodes(&self) -> NodeSteps {
        let listed = &self.site.description.nodes;
        let mut nodes = Vec::from_iter(listed.iter().filter(|host| self.hosts.contains_key(*host)));
        // Put the leader last.
        nodes.sort_by_key(|host| self.member(host).is_some_and(|member| member.leader));

        let has_leader = self.has_leader();
        let mut steps = NodeSteps::default();
        for host in nodes {
            let action = self.action(host, Service::Node);
            if let Some(install) = self.install_step(host, Service::Node) {
                match action {
                    // Without a leader, every node gets its credentials before any node is restarted. The cluster may
                    // be unable to elect a leader until all nodes have started and have their new certificates.
                    Some(Action::Restart) if !has_leader => {
                        steps.immediate.push((host.clone(), Step::WriteCredentials));
                        steps.restarts.push(install);
                    }
                    Some(Action::Start) if has_leader => steps.joins.push(install),
                    Some(Action::Reload | Action::Restart) if has_leader => steps.restarts.push(install),
                    _ => steps.immediate.push(install),
                }
            }

            let must_await_vote = match action {
                Some(Action::Start) => true,
                // Don't wait for a node that needs a restart, because the restarts come only after these waits.
                Some(Action::Restart) => false,
                _ => !self.is_voter(host),
            };
            if must_await_vote {
                steps.joins.push((host.clone(), Step::AwaitVote));
            }
        }
        steps
    }

    fn removals_of_unreachable_members(&self, leaving: &BTreeSet<&String>) -> Vec<(String, Step)> {
        let mut steps = Vec::new();
        for &host in leaving {
            if self.member(host).is_some_and(|member| !member.reachable) {
                steps.push((host.clone(), Step::RemoveMember));
            }
        }
        steps
    }

    /// The steps of the services other than nodes, in the order in which services start. The services that stop come
    /// last, in the reverse order.
    fn steps_of_other_services(&self) -> Vec<(String, Step)> {
        // These sets sort by service, which is the order of starting, and then by host.
        let mut staying = BTreeSet::new();
        let mut stopping = BTreeSet::new();
        for (host, findings) in self.hosts {
            for (&service, change) in &findings.changes {
                if service == Service::Node {
                    continue;
                }
                if change.action == Action::Stop {
                    stopping.insert((service, host));
                } else {
                    staying.insert((service, host));
                }
            }
        }

        let in_order = staying.into_iter().chain(stopping.into_iter().rev());
        in_order.filter_map(|(service, host)| self.install_step(host, service)).collect()
    }

    /// The steps that remove each leaving node from the cluster, and then stop it. An unreachable node is only stopped,
    /// because an earlier step has removed it.
    fn steps_of_leaving_nodes(&self, leaving: &BTreeSet<&String>) -> Vec<(String, Step)> {
        // Nodes that are not members (`None`) come first, then the followers, and the leader last.
        let mut nodes = Vec::from_iter(leaving.iter().copied());
        nodes.sort_by_key(|host| self.member(host).map(|member| member.leader));

        let mut steps = Vec::new();
        for host in nodes {
            if self.member(host).is_some_and(|member| member.reachable) {
                steps.push((host.clone(), Step::RemoveMember));
            }
            if let Some(stop) = self.install_step(host, Service::Node) {
                steps.push(stop);
            }
        }
        steps
    }
}

/// Fails if two nodes have the data of different clusters.
fn check_one_cluster(hosts: &BTreeMap<String, Findings>) -> Result<(), Refusal> {
    let mut with_data =
        hosts.iter().filter_map(|(host, findings)| Some((host, findings.cluster_id.as_ref()?)));
    let Some((first_host, first_id)) = with_data.next() else { return Ok(()) };
    match with_data.find(|(_, id)| *id != first_id) {
        Some((other_host, _)) => Err(Refusal::TwoClusters(first_host.clone(), other_host.clone())),
        None => Ok(()),
    }
}

/// Fails unless `remove` names every host and node that would be removed, so that an editing mistake or an old
/// site.json can't remove one. Also fails if `remove` names a host that is still listed as a node.
fn check_removals(site: &Site, leaving: &BTreeSet<&String>, remove: &[String]) -> Result<(), Refusal> {
    if let Some(host) = remove.iter().find(|host| site.description.nodes.contains(host)) {
        return Err(Refusal::StillListed(host.clone()));
    }

    // A former host may still have files of the site, but site.json gives it no role at all.
    let hosts_with_role = BTreeSet::from_iter(site.description.hosts());
    let former_hosts = site.state.hosts.iter().filter(|host| !hosts_with_role.contains(host));
    let unconfirmed = former_hosts.chain(leaving.iter().copied()).find(|host| !remove.contains(host));
    if let Some(host) = unconfirmed {
        let lost_role = if hosts_with_role.contains(host) { " as a node" } else { "" };
        return Err(Refusal::Unlisted(host.clone(), lost_role));
    }
    Ok(())
}
