//! PURE. Decides whether a plan that a gate has denied needs an operator, and what to tell that operator.
//!
//! In this file, `first_ms` is when the plan's fault was first seen, and `age_ms` is how long ago that was.

use super::plan::Plan;
use super::step::{Action, Gate, Lease};
use super::{Round, Tracker};
use crate::observe::incidents::Proof;
use api::repair::{Blocker, Explanation, Watchdog};
use triage::Cause;

/// How long a cluster in maintenance may lack a working leader before an operator is alerted. Only a leader can end maintenance.
const LEADERLESS_MS: u64 = 30_000;
/// How long an incident may stay contained before an operator is alerted. The cluster has less redundancy meanwhile.
const CONTAINED_MS: u64 = 60_000;
/// An outage that lasts this long needs an operator, even if its cause is contained or an election is possible.
const OUTAGE_MS: u64 = 10_000;

/// How long a plan may wait for another daemon's lease before an operator is alerted. That daemon may be stuck.
const LEASE_TAKEN_MS: u64 = 600_000;

/// A gate's denial of a plan, and what it means for an operator.
pub(super) struct Denial {
    pub(super) gate: Gate,
    /// The reason, with advice.
    pub(super) why: Explanation,
    pub(super) needs_operator: bool,
    /// Whether the node must be left running, because it might not start again.
    pub(super) must_not_restart: bool,
}

impl Tracker {
    /// Works out what it means for an operator that `gate` denies the plan. `why` is the gate's own reason.
    pub(super) fn assess_denial(
        &self,
        round: &Round<'_>,
        plan: &Plan,
        gate: Gate,
        why: Explanation,
        first_ms: u64,
    ) -> Denial {
        let mut denial = match self.warning_against_restart(round, plan, gate, first_ms) {
            Some(warning) => Denial { gate, why: warning, needs_operator: true, must_not_restart: true },
            None => self.ordinary_denial(round, plan, gate, why, round.now_ms().saturating_sub(first_ms)),
        };
        denial.why.watchdog = watchdog(round, plan, gate, first_ms);
        denial
    }

    /// Why the node of a denied plan must not be killed, and what to do instead.
    fn warning_against_restart(
        &self,
        round: &Round<'_>,
        plan: &Plan,
        gate: Gate,
        first_ms: u64,
    ) -> Option<Explanation> {
        let reason = match (gate, plan.step()) {
            // The plan has no step left. Its last step may have been a restart that was refused, because the node would
            // not start again. If so, the audit has the reason.
            (Gate::Policy, None) => round.history.open.get(&plan.id)?.refusal.clone()?,
            // The next step is a restart. The gate may have denied it because it could lose a voter or data.
            (Gate::Evidence, Some(step)) if step.action == Action::RestartProcess => {
                self.hazard(round, plan, first_ms)?
            }
            _ => return None,
        };

        let advice = if round.observation.lacks_quorum() {
            "Do not kill it: its memory may hold the only good copy of the state. Get it running again (SIGCONT, or repair \
             its disk if that hangs), take a backup, then fix the cause"
        } else {
            "Fix that before you restart it"
        };
        Some(Explanation::new(reason).advise(advice))
    }

    /// Decides whether a denial needs an operator, and adds advice to the gate's reason.
    ///
    /// As a rule, a denial needs an operator unless it ends by itself. That rule is the last arm of the `match` below. The
    /// arms before it are the exceptions.
    fn ordinary_denial(
        &self,
        round: &Round<'_>,
        plan: &Plan,
        gate: Gate,
        mut why: Explanation,
        age_ms: u64,
    ) -> Denial {
        let has_lasted = |since: Option<u64>, ms| {
            since.is_some_and(|since| round.observation.at_ms.saturating_sub(since) >= ms)
        };
        let incident = &plan.incident;
        let last_error = round.history.attempts_for(&incident.key()).last_error;

        let needs_operator = match gate {
            // The cause is gone, and only its containment is left to undo.
            _ if incident.proof == Proof::Over => false,
            // Repairs wait for the end of maintenance, but only a working leader can end it. These two arms continue the
            // gate's reason, "the cluster is in maintenance mode".
            Gate::Maintenance
                if has_lasted(self.leaderless_since_ms.or(self.outage_since_ms), LEADERLESS_MS) =>
            {
                why.reason +=
                    ", which only a leader can end, and there is none: bring a majority of its voters back";
                true
            }
            Gate::Maintenance if age_ms >= LEADERLESS_MS && round.observation.has_stuck_leader() => {
                why.reason += ", which only a leader can end, and the leader is stuck: restart its process";
                true
            }
            // A containment is no cure. Alert when it has gone on for long, or sooner if clients are not served.
            Gate::Contained => {
                age_ms >= CONTAINED_MS || (age_ms >= OUTAGE_MS && has_lasted(self.outage_since_ms, OUTAGE_MS))
            }
            // A cooldown ends by itself, so it alerts only in a crash loop. A spent budget always alerts.
            Gate::Budget | Gate::Cooldown if last_error.is_some() => {
                why.last_error = last_error;
                gate == Gate::Budget || incident.cause == Cause::CrashLoop
            }
            // The node still hangs after a failed attempt, and the policy has no further step for it.
            Gate::Policy if last_error.is_some() && incident.cause == Cause::Hung => {
                why.last_error = last_error;
                true
            }
            Gate::Lease if round.lease == Lease::Taken && age_ms >= LEASE_TAKEN_MS => {
                why = why.advise("That has lasted for 10 minutes: check that daemon");
                true
            }
            // Enough voters are there for an election, so alert only if the cluster stays without a leader.
            Gate::Quorum if self.leaderless_since_ms.is_some() && !round.observation.lacks_quorum() => {
                has_lasted(self.leaderless_since_ms, OUTAGE_MS)
            }
            // A step exists, but this daemon may not or can't take it.
            Gate::Policy | Gate::Actuator if plan.step().is_some() => {
                why = why.advise(&incident.instruction);
                true
            }
            _ => !ends_by_itself(gate, round.lease),
        };
        Denial { gate, why, needs_operator, must_not_restart: false }
    }
}

/// Says when systemd's watchdog will kill a hung node that the daemon leaves running. A hung process can't ask systemd
/// for more time.
fn watchdog(round: &Round<'_>, plan: &Plan, gate: Gate, first_ms: u64) -> Option<Watchdog> {
    if plan.incident.cause != Cause::Hung || matches!(gate, Gate::Confirmation | Gate::Busy) {
        return None;
    }
    let node = plan.patient();
    let limit = round.observation.host_of(node).watchdog?;

    let hung_at = jiff::Timestamp::from_millisecond(first_ms as i64).unwrap_or(round.at);
    Some(Watchdog::new(node, limit.as_secs(), hung_at.checked_add(limit).unwrap_or(hung_at)))
}

/// What the gate that denies a plan means to other programs.
pub(super) fn blocker(plan: &Plan, gate: Gate) -> Blocker {
    match gate {
        // `Gate::Policy` also denies a plan that has no step. The incident's proof then says why there is none.
        Gate::Policy => match plan.incident.proof {
            _ if plan.step().is_some() => Blocker::NotAllowed,
            Proof::Stopped { .. } => Blocker::StoppedOnPurpose,
            Proof::NoActuator => Blocker::NoAccessToProcess,
            _ => Blocker::NoSafeStep,
        },
        Gate::Brake => Blocker::Paused,
        Gate::Stopped => Blocker::StoppedOnPurpose,
        Gate::Maintenance => Blocker::Maintenance,
        Gate::Acknowledged => Blocker::TakenOver,
        Gate::Evidence => Blocker::Uncertain,
        Gate::Busy => Blocker::OtherRepair,
        Gate::Quorum => Blocker::Quorum,
        Gate::Cooldown => Blocker::Cooldown,
        Gate::Budget => Blocker::AttemptsSpent,
        Gate::Confirmation => Blocker::Unconfirmed,
        Gate::Lease => Blocker::NoLease,
        Gate::Actuator => Blocker::NoAccessToProcess,
        Gate::DryRun => Blocker::DryRun,
        Gate::Contained => Blocker::Contained,
    }
}

/// Whether a denial ends by itself or is lifted by whoever ordered it, so that no operator must be alerted.
fn ends_by_itself(gate: Gate, lease: Lease) -> bool {
    matches!(
        gate,
        Gate::Stopped
            | Gate::Maintenance
            | Gate::Acknowledged
            | Gate::Busy
            | Gate::Cooldown
            | Gate::Confirmation
            | Gate::DryRun
    ) || (gate == Gate::Lease && !lease.is_out_of_reach())
}
