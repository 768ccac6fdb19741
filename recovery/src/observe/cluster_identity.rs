//! PURE. Is the cluster that answers still the one that this daemon looks after?
//!
//! Nodes whose data has vanished create a new, empty cluster at their next start, and report that all is well.
//! Only an observer that remembers the old cluster can tell, so its id is kept in the audit.
//!
//! Invariant: while another cluster has replaced the known one, nothing is started or repaired. The data may
//! still be on an unmounted disk, and only an operator can know.

use crate::audit::incident_history::IncidentHistory;
use crate::observe::incidents::{Incident, Proof};
use crate::observe::observation::Observation;
use api::report::NodeFacts;
use std::collections::BTreeSet;
use triage::Cause;

/// How the cluster that answers relates to the *known* cluster, whose id is in the audit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Comparison {
    /// Nothing changes: the known cluster answers, no node reports a cluster, or none can be adopted yet.
    Known,
    /// A cluster that the daemon records in its audit as the known one.
    Adopt { id: String, why: String },
    /// Another cluster, which no operator asked for.
    Replaced(Incident),
}

/// Compares what the nodes report with what is remembered.
pub fn compare(observation: &Observation, history: &IncidentHistory) -> Comparison {
    let reported = || {
        observation.reports().filter_map(|(node, report)| Some((node, report.status.cluster_id.as_ref()?)))
    };
    let ids: BTreeSet<&String> = reported().map(|(_, id)| id).collect();
    let Some(found) = ids.first().map(|id| (*id).clone()) else { return Comparison::Known };

    let Some(known) = &history.cluster_id else {
        // The daemon knows no cluster yet. It adopts the reported cluster, with two exceptions. Several clusters are a
        // separate fault. And a cluster that lists fewer than half of the nodes may have been founded by accident, by
        // one node while the others were down.
        let why = format!("looks after cluster {found}");
        let is_plausible = observation.reports().any(|(_, report)| {
            let member_count = report.status.voters.len() + report.status.learners.len();
            2 * member_count >= observation.nodes.len()
        });
        return if ids.len() == 1 && is_plausible {
            Comparison::Adopt { id: found, why }
        } else {
            Comparison::Known
        };
    };

    let adopt_restored = |id: &String, origin: &str| Comparison::Adopt {
        id: id.clone(),
        why: format!("looks after cluster {id}, which was restored from {origin}"),
    };
    if ids.contains(known) {
        // The known cluster answers. If it was restored from a backup and the audit lacks its origin, adopt it again to
        // record the origin. Older daemons did not record origins.
        let unrecorded = origin(observation, known).filter(|origin| !history.predecessors.contains(origin));
        return unrecorded.map_or(Comparison::Known, |origin| adopt_restored(known, origin));
    }

    // Another cluster answers. Adopt it if it is an intended restore.
    let no_facts = NodeFacts::default();
    let facts_of = |node: &str| observation.cluster.node(node).map_or(&no_facts, |view| &view.facts);
    let restored = observation.reports().find_map(|(node, report)| {
        let origin = history.predecessors.origin_of(known, &report.status, facts_of(node));
        report.status.cluster_id.as_ref().zip(origin)
    });
    if let Some((id, origin)) = restored {
        return adopt_restored(id, origin);
    }

    let is_undecided = observation
        .reports()
        .any(|(node, report)| history.predecessors.may_be_new_restore(&report.status, facts_of(node)));
    if is_undecided {
        return Comparison::Known;
    }

    // The cluster is neither the known one nor restored from it, so only an operator can accept it.
    let tasks: u64 =
        observation.reports().map(|(_, report)| report.status.tasks.values().sum()).max().unwrap_or(0);
    let contents = if tasks == 0 { "is empty".to_owned() } else { format!("holds {tasks} tasks") };
    let mut evidence = vec![format!("cluster replaced: {known} is gone, {found} {contents}")];
    evidence.extend(reported().map(|(node, id)| format!("{node} reports cluster {id}")));
    let proof = Proof::Replaced { known: known.clone(), found: found.clone() };
    let incident = Incident::remembered(
        Cause::ClusterReplaced,
        observation.nodes.keys().cloned().collect(),
        evidence,
        proof,
    );

    // An operator accepts the new cluster by acknowledging this incident.
    let is_accepted = history.open.values().any(|open| {
        open.acknowledged
            && open.cause.is_none_or(|cause| cause == Cause::ClusterReplaced)
            && open.key() == incident.key()
    });
    if is_accepted {
        let why = format!("looks after cluster {found}, which an operator accepted in place of {known}");
        return Comparison::Adopt { id: found, why };
    }
    Comparison::Replaced(incident)
}

/// The cluster that the cluster `id` was restored from.
pub fn origin<'a>(observation: &'a Observation, id: &str) -> Option<&'a String> {
    let mut members =
        observation.reports().filter(|(_, report)| report.status.cluster_id.as_deref() == Some(id));
    members.find_map(|(_, report)| report.status.restored_from.as_ref())
}

/// The configured nodes that are not members, if that list differs from the audit's. Only a healthy leader of the known
/// cluster is trusted for the list.
pub fn changed_non_members<'a>(
    observation: &'a Observation,
    history: &IncidentHistory,
) -> Option<&'a [String]> {
    let (leader, report) = observation.cluster.acting_leader()?;
    let is_authority =
        report.status.cluster_id == history.cluster_id && observation.nodes.get(leader.name())?.is_healthy();
    (is_authority && observation.cluster.non_members != history.non_members)
        .then_some(&observation.cluster.non_members)
}
