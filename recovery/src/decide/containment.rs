//! PURE. Steps for causes that are out of the daemon's reach: a broken link, a slow disk, a busy host.
//!
//! A restart cures none of these causes. The daemon *contains* them instead: it keeps the affected node from leading, or
//! stretches the election timers to fit the network. A containment expires unless it is renewed, and `Action::Release`
//! undoes it. A step is planned only while the reports show that it is not in force.

use super::remedy::{PlanInput, Remedy};
use super::step::{Action, PastStep, Restart, Step};
use crate::audit::incident_history::{IncidentHistory, OpenIncident};
use crate::observe::incidents::{Incident, Proof};
use crate::observe::observation::Observation;
use api::cluster::Role;
use api::service::{Containment, MAX_CONTAINMENT_MS, MAX_TIMER_FACTOR};
use jiff::{SignedDuration, Timestamp};
use triage::Cause;
use triage::evidence::cluster_view::Hearing;
use triage::evidence::episode::Episode;
use triage::ledger::Subject;

/// A follower gains from a snapshot only if it is at least this many entries behind.
const SNAPSHOT_LAG_ENTRIES: u64 = 1_000;
/// A stretched election timeout leaves time for this many votes in a row. It is also the smallest timer factor.
const TIMER_MARGIN: u32 = 4;
/// How long a fault must stay away before its containment is undone. Its first pause looks just like its end.
const FIRST_PAUSE: SignedDuration = SignedDuration::from_secs(15);

/// Whether the node needs a new or renewed containment. It needs none if its present containment `suffices` and has more
/// than half of the maximum time left, or if the node does not support containment.
fn needs_containment(observation: &Observation, node: &str, suffices: impl Fn(Containment) -> bool) -> bool {
    let is_adequate = |found: Containment| found.ttl_ms > MAX_CONTAINMENT_MS / 2 && suffices(found);
    observation.cluster.service_of(node).is_some_and(|service| !service.containment.is_some_and(is_adequate))
}

/// The best candidate for leader: the healthy voter with the most working links. A tie goes to the voter with the fewest
/// stalls and isolations. A candidate must pass `may_lead`, accept new tasks, and have no `AuthenticationOff` notice.
fn best_voter(observation: &Observation, may_lead: impl Fn(&str) -> bool) -> Option<String> {
    let disruptions = |voter: &str| {
        observation.cluster.service_of(voter).map_or(0, |service| service.stalls + service.isolations)
    };
    let accepts_tasks = |voter: &String| {
        observation.cluster.service_of(voter).is_none_or(|service| service.refuses.is_none())
    };
    let requires_login = |voter: &String| {
        !observation
            .notices
            .iter()
            .any(|notice| notice.cause == triage::Cause::AuthenticationOff && notice.names(voter))
    };

    let voters = observation.healthy_voters().into_iter().filter(|voter| may_lead(voter));
    let voters = voters.filter(accepts_tasks).filter(requires_login);
    voters.max_by_key(|voter| (working_links(observation, voter), std::cmp::Reverse(disruptions(voter))))
}

/// The voter that should replace `leader`: the best voter that no finding names, provided that it reaches a majority.
pub(super) fn successor(observation: &Observation, leader: &str) -> Option<String> {
    let is_untroubled =
        |voter: &str| voter != leader && observation.findings.iter().all(|finding| !finding.names(voter));
    best_voter(observation, is_untroubled)
        .filter(|voter| working_links(observation, voter) + 1 >= observation.cluster.quorum.majority)
}

/// The number of voters that this voter hears and is heard by.
fn working_links(observation: &Observation, voter: &str) -> usize {
    let hears = |from: &str, to: &str| {
        observation.cluster.link(from, to).is_some_and(|link| link.hearing == Hearing::Hears)
    };
    observation.voters().iter().filter(|other| hears(voter, other) && hears(other, voter)).count()
}

/// The steps that move leadership and reads away from a node, if another voter can take them.
pub(super) fn sideline(node: &str, observation: &Observation) -> Vec<Step> {
    let is_troubled = |voter: &String| observation.findings.iter().any(|finding| finding.names(voter));
    if observation.voters().iter().all(|voter| voter == node || is_troubled(voter)) {
        return Vec::new();
    }

    let contain = needs_containment(observation, node, |found| found.avoid_leadership)
        .then(|| Step::new(Action::Contain, node));
    let is_leader = observation.leader().or(observation.cluster.leader.as_deref()) == Some(node);
    let successor = if is_leader { successor(observation, node) } else { None };
    contain.into_iter().chain(successor.map(|to| Step::new(Action::TransferLeadership, &to))).collect()
}

/// Moves leadership to a voter with more working links than the leader, and replaces an unreachable voter with a spare.
pub(super) fn partition(incident: &Incident, input: &PlanInput<'_>) -> Remedy {
    let observation = input.observation;
    let mut steps = Vec::new();
    let Some(leader) = observation.leader() else { return Remedy::contain(steps) };

    let better = best_voter(observation, |voter| voter != leader)
        .filter(|best| working_links(observation, best) > working_links(observation, leader));
    steps.extend(better.map(|to| Step::new(Action::TransferLeadership, &to)));
    steps.extend(replacement(incident, input));
    Remedy::contain(steps)
}

/// The step that replaces an unreachable voter of the incident with a spare, unless that step was taken already.
pub(super) fn replacement(incident: &Incident, input: &PlanInput<'_>) -> Option<Step> {
    incident.nodes.iter().find_map(|node| replacement_of(node, input))
}

/// The step that gives the vote of `node` to a healthy spare. There must be a leader, and no peer may hear `node`.
fn replacement_of(node: &str, input: &PlanInput<'_>) -> Option<Step> {
    let observation = input.observation;
    let is_ready = |spare: &&String| {
        let follows = observation.report_of(spare).is_some_and(|report| report.status.role == Role::Learner);
        follows && observation.healthy().contains(spare) && !observation.cluster.is_voter(spare)
    };
    let spare = input.spares.iter().find(is_ready)?;
    let step = Step { others: vec![spare.clone()], ..Step::new(Action::ReplaceMember, node) };
    let is_lost = observation.leader().is_some()
        && observation.cluster.is_voter(node)
        && observation.cluster.heard_by(node).next().is_none();
    (is_lost && !super::plan::is_spent(&step, input)).then_some(step)
}

/// Moves leadership and reads away from the nodes that have a faulty link.
pub(super) fn faulty_link(incident: &Incident, observation: &Observation) -> Remedy {
    // Take no step if most nodes seem to be affected, because the faulty link may be that of this daemon's own host.
    if incident.nodes.len() >= observation.cluster.quorum.majority {
        return Remedy::contain(Vec::new());
    }
    Remedy::contain(incident.nodes.iter().flat_map(|node| sideline(node, observation)).collect())
}

/// The remedy for repeated elections: sideline the node that causes them, or stretch the timers if no node is to blame.
pub(super) fn elections(incident: &Incident, observation: &Observation) -> Remedy {
    if let Some(disturber) = incident.nodes.first() {
        return Remedy::contain(sideline(disturber, observation));
    }
    stretch_timers(observation)
}

/// Lengthens the election timeouts of all nodes, so that elections can finish on a slow network or slow disks.
pub(super) fn stretch_timers(observation: &Observation) -> Remedy {
    // A vote costs one round trip and one sync of the log. The node for which that takes longest, measured in
    // election timeouts, sets the factor for all nodes.
    let factors = observation.reports().filter_map(|(node, report)| {
        let rtt_ms = report.status.peers.iter().filter_map(|peer| peer.rtt_ms).fold(0.0, f64::max);
        let sync_ms = report.performance.log_sync.quantile(0.99).unwrap_or(0.0) * 1e3;
        let timeout_ms = observation.cluster.service_of(node)?.election_timeout_ms.max(1);
        Some(((rtt_ms + sync_ms) / timeout_ms as f64).ceil() as u32)
    });
    let factor =
        factors.max().unwrap_or(1).saturating_mul(TIMER_MARGIN).clamp(TIMER_MARGIN, MAX_TIMER_FACTOR);

    let nodes = observation
        .nodes
        .keys()
        .map(String::as_str)
        .filter(|node| needs_containment(observation, node, |found| found.timer_factor >= factor));
    let stretch =
        Step::at_all(Action::StretchTimers, nodes).map(|step| Step { timer_factor: Some(factor), ..step });
    Remedy::contain(Vec::from_iter(stretch))
}

/// Moves leadership and reads away from a slow node. If the node is far behind, the leader also takes a snapshot.
pub(super) fn slow_node(node: &str, cause: Cause, input: &PlanInput<'_>) -> Remedy {
    let observation = input.observation;
    let mut steps = sideline(node, observation);
    if let (Some(report), Some(leader)) =
        (observation.report_of(node), observation.leader().filter(|leader| *leader != node))
    {
        let status = &report.status;
        if observation.cluster.commit_index_for(report).saturating_sub(status.applied_index)
            >= SNAPSHOT_LAG_ENTRIES
        {
            steps.push(Step::new(Action::Snapshot, leader));
        }

        // Restart the node only if its process is to blame: it has the entries but does not apply them, and the cause is
        // not its link, its disk or its CPU.
        let is_process_at_fault = cause == Cause::Lagging
            && status.commit_index.saturating_sub(status.applied_index) >= SNAPSHOT_LAG_ENTRIES;
        if is_process_at_fault {
            steps.extend(orderly_restart(node, input));
        }
    }
    Remedy::contain(steps)
}

/// The step that restarts a node that still works, if that is safe and another node leads.
pub(super) fn orderly_restart(node: &str, input: &PlanInput<'_>) -> Option<Step> {
    let follows = input.observation.leader().is_some_and(|leader| leader != node);
    (input.may_restart && follows)
        .then(|| Step { restart: Some(Restart::Orderly), ..Step::new(Action::RestartProcess, node) })
}

/// Whether the observation shows the incident's fault, under this or another name.
pub(super) fn shows_fault(incident: &Incident, observation: &Observation) -> bool {
    let subject = Subject::new(incident.cause, &incident.nodes);
    incident.proof != Proof::Over
        || observation.findings.iter().any(|found| subject.is_form_of(found.subject()))
}

/// Whether a fault with these `signs` is over, and the service is steady enough to do without its containment.
pub(super) fn is_calm(signs: &Episode, observation: &Observation, now: Timestamp) -> bool {
    now.duration_since(signs.seen_at) >= FIRST_PAUSE
        && !signs.has_relapsed(now)
        && !observation.cluster.service.intermittent
}

/// The step that undoes what is still in force of an incident's containment.
pub(super) fn release(taken: &[PastStep], observation: &Observation) -> Option<Step> {
    let was_contained = |node: &&str| {
        taken.iter().any(|past| past.step.action.is_containment() && past.step.nodes().contains(node))
    };
    let is_contained = |node: &&str| {
        observation.cluster.service_of(node).is_some_and(|service| service.containment.is_some())
    };
    Step::at_all(
        Action::Release,
        observation.nodes.keys().map(String::as_str).filter(was_contained).filter(is_contained),
    )
}

/// Incidents whose cause is gone, and whose containment has yet to be undone.
pub(super) fn lingering(
    observation: &Observation,
    history: &IncidentHistory,
    present: &[Incident],
) -> Vec<Incident> {
    let if_lingering = |open: &OpenIncident| {
        let is_present = present.iter().any(|incident| incident.key() == open.key());
        if is_present || open.intent_ms.is_some() {
            return None;
        }

        // The incident lingers only while there is a containment left to release.
        release(&open.taken, observation)?;
        Some(Incident::remembered(
            open.cause?,
            open.nodes.clone(),
            vec!["the cause is no longer seen".into()],
            Proof::Over,
        ))
    };
    history.open.values().filter_map(if_lingering).collect()
}
