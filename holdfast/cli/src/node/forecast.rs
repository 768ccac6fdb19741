//! `holdfast node --dry-run`: what a repair would do, judged from what the nodes report.
//!
//! The checks here repeat those that the node's admin routes make. The test `dry_runs` compares the two.
//! A log has *forked* if it holds writes that the cluster's log does not have.
//! A *roll call* asks every node for its status.

use super::{Repair, STATUS_LIMIT, set_aside_call};
use crate::clock_jump;
use crate::dry_run::Forecast;
use api::access;
use api::cluster::{Report, Role, StateChecksum, Status};
use api::history::HistoryState;
use api::report::NodeFacts;
use cli_base::roll_call::{ANSWER_LIMIT, RollCall};
use cli_base::{CliError, ClusterArgs, long_work, print};
use client::Client;
use std::collections::{BTreeMap, BTreeSet};
use triage::evidence::storage;

/// A repair with its options.
pub struct Request<'a> {
    pub repair: Repair,
    pub from: Option<&'a str>,
    pub distrust_clock: bool,
}

impl Request<'_> {
    /// What this repair would do to `node`.
    pub async fn forecast(&self, node: &Client, cluster: &ClusterArgs) -> Result<Forecast, CliError> {
        let allowed = [access::Role::Operator, access::Role::Admin];
        if let Some(refusal) = Forecast::refusal_for_role(node, &allowed).await? {
            return Ok(refusal);
        }

        let (report, facts) = long_work::report_and_facts(&node.with_deadline(STATUS_LIMIT)).await?;
        if let Some(why) = reason_to_refuse(self.repair, &report, &facts) {
            return Ok(Forecast::Refused(why));
        }

        let status = &report.status;
        let id = &status.node_id;
        let effects = match self.repair {
            Repair::Verify => vec![format!("{id} would check its log, its state and its database.")],
            Repair::CleanUp => self.clean_up_effects(node, id).await,
            Repair::Cancel => cancel_effects(&report),
            Repair::RebuildDb => vec![
                format!(
                    "{id} would move its database into its quarantine folder, and build a new one from its state."
                ),
                "It would then copy its finished tasks from another node, or from the old database.".into(),
            ],
            Repair::ImportHistory => {
                return Ok(Forecast::Unknown(format!(
                    "only {id} can read {}. If that folder is in its quarantine and belongs to this cluster, it would \
                     add the finished tasks that it lacks. An import deletes nothing.",
                    self.from.unwrap_or_default()
                )));
            }
            Repair::AcceptLoss => vec![accept_loss_effect(&report)],
            Repair::ForceSync => return Ok(forecast_force_sync(node, status, &facts).await),
            // A node that serves in the cluster was refused above. This one neither serves nor has left, so it may be
            // in the middle of a rejoin.
            Repair::Rejoin if !is_failed_or_removed(status) => {
                return Ok(Forecast::Unknown(format!(
                    "{id} is {}. If it is already rejoining, nothing would change; otherwise it refuses.",
                    status.role
                )));
            }
            Repair::Rejoin => vec![
                format!(
                    "{id} would move its log and snapshots into its quarantine folder, and keep its database."
                ),
                "It would then join as a new member, and copy the cluster's data.".into(),
            ],
            Repair::SetAside => return forecast_set_aside(status, cluster).await,
            Repair::Unfence => {
                vec![format!("{id} would accept writes in its own cluster. No data would be replaced.")]
            }
        };
        Ok(Forecast::Proceeds(effects))
    }

    /// The effects of a clean-up, which depend on whether the node's clock has jumped ahead.
    async fn clean_up_effects(&self, node: &Client, id: &str) -> Vec<String> {
        let mut effects = vec![
            format!("{id} would take a snapshot, shorten its log, and free unused memory."),
            "It would delete for good the history that is past its retention, and the oldest quarantine folders beyond \
             their limits."
                .into(),
            "If its disk is nearly full, it would also delete cached project files and rotated log files.".into(),
        ];

        if let Some(jump) = clock_jump::reported_jump(node, id).await {
            let fate = if self.distrust_clock {
                "That history would be kept."
            } else {
                "That history would be deleted, unless you decline on a terminal or add --distrust-clock."
            };
            effects.push(format!("On {id}, {}. {fate}", jump.message));
        }
        effects
    }
}

/// Why the node would refuse, as far as its own report shows.
fn reason_to_refuse(repair: Repair, report: &Report, facts: &NodeFacts) -> Option<String> {
    let status = &report.status;
    let id = &status.node_id;

    // A node whose log has forked refuses these repairs. `facts.fork` describes the fork.
    if matches!(repair, Repair::RebuildDb | Repair::Rejoin | Repair::Unfence) && facts.fork.is_some() {
        return facts.fork.clone();
    }

    // These repairs restart the node, so it refuses them if it would not start again.
    if matches!(repair, Repair::ForceSync | Repair::SetAside)
        && let Some(why) = &facts.start_fault
    {
        return Some(format!("{id} would not start again: {why}"));
    }

    // Some kinds of operation can't run twice at the same time.
    let is_same_work = |kind: &str| repair.exclusive_operation() == Some(kind);
    if let Some(running) = report.operations.operations.iter().find(|operation| is_same_work(&operation.kind))
    {
        return Some(format!("`{}` is already running on {id}", running.id));
    }

    let is_serving = matches!(status.role, Role::Leader | Role::Follower | Role::Candidate | Role::Learner);
    match repair {
        Repair::RebuildDb if status.applied_index == 0 => {
            Some(format!("{id} has no state to rebuild the database from"))
        }
        Repair::AcceptLoss if storage::is_copying(&storage::history(report)) => {
            Some(format!("{id} has not finished copying its history"))
        }
        Repair::Rejoin if is_serving => Some(format!(
            "{id} is {} and keeps its log; only a failed or removed node can rejoin",
            status.role
        )),
        Repair::Unfence if status.cluster_id.is_none() => Some(format!("{id} has yet to join a cluster")),
        _ => None,
    }
}

/// Whether the node has left the cluster, because it has failed or was removed.
fn is_failed_or_removed(status: &Status) -> bool {
    matches!(status.role, Role::Failed | Role::Removed)
}

fn tasks_in_memory(status: &Status) -> String {
    print::counted(status.tasks.values().sum::<u64>() as usize, "recent task")
}

/// What `set-aside` would do to the node with this status.
async fn forecast_set_aside(status: &Status, cluster: &ClusterArgs) -> Result<Forecast, CliError> {
    let call = match set_aside_call(status, &cluster.client()?).await {
        Ok(call) => call,
        Err(CliError::NotSo(why)) => return Ok(Forecast::Refused(why)),
        Err(error) => return Err(error),
    };

    let id = &status.node_id;
    Ok(Forecast::Proceeds(vec![
        format!("{id} would leave cluster {}, and join cluster {}.", call.cluster_id, call.home_cluster_id),
        format!("Its data, with {}, would go into its quarantine folder.", tasks_in_memory(status)),
    ]))
}

/// The effects of `cancel`.
fn cancel_effects(report: &Report) -> Vec<String> {
    let id = &report.status.node_id;
    let running = Vec::from_iter(report.operations.operations.iter().map(|operation| operation.id.as_str()));
    if running.is_empty() {
        return vec![format!("{id} runs no long operation, so nothing would be cancelled.")];
    }
    vec![format!(
        "{id} would cancel those of these operations that can be cancelled: {}.",
        running.join(", ")
    )]
}

/// The effect of `accept-loss`.
fn accept_loss_effect(report: &Report) -> String {
    let id = &report.status.node_id;
    let history = storage::history(report);
    if history.state == HistoryState::Whole {
        return format!("{id} lacks no finished task, so nothing would be given up.");
    }
    format!("{id} would stop looking for the finished tasks that it lacks: {}", history.detail)
}

/// What `force-sync` would do to the node whose status is `target`.
///
/// The node accepts the call at once. But it replaces its state only if other nodes agree on a state, and those nodes are
/// a majority of the voters.
async fn forecast_force_sync(node: &Client, target: &Status, facts: &NodeFacts) -> Forecast {
    let id = &target.node_id;
    let roll_call = RollCall::take(node, ANSWER_LIMIT).await;

    // Collect the checksums of the other nodes. Nodes may disagree on who the voters are, so the largest count is taken.
    let mut voter_count = target.voters.len();
    let mut checksums = BTreeMap::new();
    for (address, status) in roll_call.answers.iter().filter(|(_, status)| status.node_id != *id) {
        voter_count = voter_count.max(status.voters.len());
        let peer = node.at(address).with_deadline(ANSWER_LIMIT);
        if let Ok(checksum) = peer.get::<StateChecksum>("/api/health/state_checksum").await {
            checksums.insert(status.node_id.as_str(), checksum);
        }
    }

    let agreeing = largest_agreement(&checksums);
    let quorum = voter_count / 2 + 1;
    if agreeing.len() < quorum {
        if may_reach_unasked_nodes(target, &checksums) {
            return Forecast::Unknown(format!(
                "{id} needs a majority of the voters to agree on the state, and they can't be asked from here."
            ));
        }
        return Forecast::Refused(format!(
            "{id} needs {quorum} other nodes that agree on the state, and has {}. It would keep its own state.",
            agreeing.len()
        ));
    }

    let mut effects = Vec::new();
    if target.role == Role::Leader {
        effects.push(format!("{id} would hand its leadership to another node."));
    }
    effects.push(format!(
        "{id} would fetch the state on which {} agree, and restart with it.",
        agreeing.join(" and ")
    ));
    effects.push("Its database and its snapshot would go into its quarantine folder.".into());
    let fate_of_log = if facts.fork.is_some() {
        "So would its log, which has forked. Writes that only this node has would leave the cluster."
    } else {
        "So would its log, if that is damaged or differs from theirs."
    };
    effects.push(fate_of_log.into());
    Forecast::Proceeds(effects)
}

/// Whether `target` may reach nodes that are missing from `checksums`, and so may find a majority that this command can't.
fn may_reach_unasked_nodes(target: &Status, checksums: &BTreeMap<&str, StateChecksum>) -> bool {
    let has_unasked_peer =
        target.peers.iter().any(|peer| peer.reachable && !checksums.contains_key(peer.node_id.as_str()));

    // The roll call finds other nodes through the target's list of peers. If the target has left the cluster, a roll
    // call that finds nobody does not prove that nobody is there.
    let is_roll_call_inconclusive = is_failed_or_removed(target) && checksums.is_empty();
    has_unasked_peer || is_roll_call_inconclusive
}

/// The largest group of nodes that have had the same checksums at the same log index.
///
/// The nodes are rarely at the same index at one moment. So each node also reports *checkpoints*, which are its
/// checksums at earlier indexes, and those are compared too.
fn largest_agreement<'a>(checksums: &BTreeMap<&'a str, StateChecksum>) -> Vec<&'a str> {
    let mut nodes_by_checkpoint: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
    for (node, state) in checksums {
        let earlier = state.checkpoints.iter().map(|point| (point.index, &point.checksum, &point.log_chain));
        let current = (state.applied_index, &state.checksum, &state.log_chain);
        for checkpoint in earlier.chain([current]) {
            nodes_by_checkpoint.entry(checkpoint).or_default().insert(*node);
        }
    }

    let largest = nodes_by_checkpoint.into_values().max_by_key(BTreeSet::len).unwrap_or_default();
    largest.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use triage::fixture::reports;

    #[test]
    fn a_forked_log_allows_only_a_forced_sync() {
        let mut report = reports::healthy(1, 1, 1, 7, reports::after(0.0));
        report.status.role = Role::Failed;
        let mut facts = NodeFacts::default();
        assert_eq!(reason_to_refuse(Repair::Rejoin, &report, &facts), None);

        facts.fork = Some("it has forked".into());
        for repair in [Repair::Rejoin, Repair::RebuildDb, Repair::Unfence] {
            assert_eq!(reason_to_refuse(repair, &report, &facts), facts.fork);
        }
        assert_eq!(reason_to_refuse(Repair::ForceSync, &report, &facts), None);
    }
}
