//! PURE. Holds one repair back during `holdfast drill alertmanager`, until Alertmanager's alert has arrived.
//!
//! A daemon sees a frozen node long before Prometheus does. So only a repair that waits for the alert shows that the
//! alert would have led to it.
//!
//! Invariant: only the repair of one frozen process waits, and only while every other voter is dependable.
//!
//! Invariant: a deferral begins only if the daemon has seen the node answer during the drill, and is never stored. So
//! neither a restart of the daemon nor a repeated announcement can extend it. Its deadline is on the steady clock.

use super::policy::PolicyDecision;
use super::step::Gate;
use super::{Round, Tracker};
use crate::observe::incidents::Incident;
use crate::observe::observation::{Observation, ProcessState};
use api::drill::{Drill, MAX_DELAY};
use api::repair::Explanation;
use triage::Cause;

/// This daemon's part in the drill that is under way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deferral {
    pub drill: Drill,
    pub state: DeferralState,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeferralState {
    /// The node runs as the process `pid`, which the drill is about to freeze.
    Armed { pid: u32 },
    /// That process is frozen, and its repair waits.
    Waiting { pid: u32, since_ms: u64, limit_ms: u64 },
    /// Repairs go on as usual.
    Ended(DeferralEnd),
}

/// Why a repair does not wait, or no longer does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeferralEnd {
    /// The alert arrived, this long after the daemon had seen the frozen process.
    Alert { waited_ms: u64 },
    /// No alert arrived in time.
    Deadline { limit_ms: u64 },
    /// This other voter is not dependable, so the cluster can't spare the node.
    VoterLost { voter: String },
    /// The process was thawed, has died or was replaced.
    ProcessChanged,
    /// The node did not answer when the daemon learned of the drill, as after a restart of the daemon.
    JoinedLate,
    /// The policy would not let the daemon restart the node.
    NotAllowed,
}

impl Deferral {
    /// The denial that holds the incident's step back, if that step must wait for the alert. `usual` is the policy's own
    /// decision, which stands if it denies the step for longer than a moment.
    pub(super) fn denial(&self, incident: &Incident, usual: &PolicyDecision) -> Option<PolicyDecision> {
        let DeferralState::Waiting { limit_ms, .. } = self.state else { return None };
        let is_drilled = incident.cause == Cause::Hung && incident.nodes == [self.drill.node.as_str()];
        let is_due = matches!(
            usual,
            PolicyDecision::Allow | PolicyDecision::Deny { gate: Gate::Lease | Gate::Confirmation, .. }
        );
        if !is_drilled || !is_due {
            return None;
        }

        // The alert is one more confirmation. A gate of its own would look like a damaged audit to an older daemon.
        let id = &self.drill.id;
        let why =
            format!("drill {id} makes the repair wait for Alertmanager, for {} s at most", limit_ms / 1000);
        Some(PolicyDecision::Deny { gate: Gate::Confirmation, why: Explanation::new(why) })
    }
}

impl Tracker {
    /// This daemon's part in the present drill. `None` if there is no such drill, or if the daemon can't start its node.
    pub fn deferral(&self) -> Option<&Deferral> {
        self.deferral.as_ref()
    }

    /// Tells the next round that Alertmanager has delivered a new alert about the drill's node.
    pub fn note_drill_alert(&mut self) {
        self.has_drill_alert = true;
    }

    /// Begins, continues or ends the deferral, according to this round's observation.
    pub(super) fn update_deferral(&mut self, round: &Round<'_>, incidents: &[Incident]) {
        let observation = round.observation;
        let has_alert = std::mem::take(&mut self.has_drill_alert);
        let previous = self.deferral.take();

        let is_own_node = |node: &String| observation.nodes.get(node).is_some_and(|view| view.startable);
        let announced = observation.cluster.drill();
        let Some(drill) = announced.filter(|drill| drill.tests_alertmanager() && is_own_node(&drill.node))
        else {
            return;
        };

        let mut state = match previous.filter(|previous| previous.drill == *drill) {
            Some(previous) => next_state(previous.state, round, &drill.node, has_alert),
            None => first_state(round, &drill.node),
        };

        let dependable = self.dependable_voters(round, incidents, &drill.node);
        let lost = observation
            .voters()
            .into_iter()
            .find(|voter| *voter != drill.node && !dependable.contains(voter));
        if let Some(voter) = lost
            && !matches!(state, DeferralState::Ended(_))
        {
            state = DeferralState::Ended(DeferralEnd::VoterLost { voter });
        }
        self.deferral = Some(Deferral { drill: drill.clone(), state });
    }
}

/// The state in the round that first shows the drill.
fn first_state(round: &Round<'_>, node: &str) -> DeferralState {
    if round.dry_run || round.policy.forbidden_restart().is_some() {
        return DeferralState::Ended(DeferralEnd::NotAllowed);
    }
    match round.observation.report_of(node) {
        Some(report) => DeferralState::Armed { pid: report.status.pid },
        None => DeferralState::Ended(DeferralEnd::JoinedLate),
    }
}

fn next_state(state: DeferralState, round: &Round<'_>, node: &str, has_alert: bool) -> DeferralState {
    let observation = round.observation;
    match state {
        DeferralState::Armed { pid } if is_frozen(observation, node, pid) => {
            let limit_ms = limit_ms(observation, node);
            let waiting = DeferralState::Waiting { pid, since_ms: round.now_ms(), limit_ms };
            // The alert may have been quicker than this round.
            next_state(waiting, round, node, has_alert)
        }
        // An alert that arrives before the fault is not about the fault.
        DeferralState::Armed { .. } | DeferralState::Ended(_) => state,
        DeferralState::Waiting { pid, since_ms, limit_ms } => {
            let waited_ms = round.now_ms().saturating_sub(since_ms);
            if !is_frozen(observation, node, pid) {
                DeferralState::Ended(DeferralEnd::ProcessChanged)
            } else if has_alert {
                DeferralState::Ended(DeferralEnd::Alert { waited_ms })
            } else if waited_ms >= limit_ms {
                DeferralState::Ended(DeferralEnd::Deadline { limit_ms })
            } else {
                state
            }
        }
    }
}

fn is_frozen(observation: &Observation, node: &str, pid: u32) -> bool {
    let Ok(pid) = i32::try_from(pid) else { return false };
    observation.nodes.get(node).is_some_and(|view| view.process == ProcessState::Paused { pid })
}

/// How long the repair may wait. If systemd has a watchdog on the node, the daemon must get its turn before that.
fn limit_ms(observation: &Observation, node: &str) -> u64 {
    let before_watchdog = observation.host_of(node).watchdog.map_or(MAX_DELAY, |watchdog| watchdog * 2 / 3);
    before_watchdog.min(MAX_DELAY).as_millis() as u64
}
