//! PURE. The steps that a repair can take, what can deny one, and how one ends.
//!
//! Plans, the policy, the audit and the actuators all use these types, so this file imports none of them.

use api::service::{Containment, MAX_CONTAINMENT_MS};
use serde::{Deserialize, Serialize};

/// What can be done to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Start the process of a node that is proven dead.
    StartProcess,
    /// Save a verified backup of the cluster's state, before data of a node is replaced.
    Backup,
    /// Cancel an operation that takes too long.
    CancelOperation,
    /// Snapshot, purge the log, prune history, drop caches.
    CleanUpResources,
    /// Have the leader take a snapshot. A node that is far behind then gets that snapshot instead of many entries.
    Snapshot,
    /// Move leadership to another voter.
    StepDown,
    /// Replace the node's database by one made from its state.
    RebuildDatabase,
    /// Replace the node's state by that of the majority.
    ForceSync,
    /// Have a node whose log is damaged come back as a new member.
    Rejoin,
    /// End a stuck process and start it again.
    RestartProcess,
    /// Give leadership to the voter that hears most others.
    TransferLeadership,
    /// Keep leadership and reads away from the node for a while.
    Contain,
    /// Lengthen the election timeouts of all nodes for a while.
    StretchTimers,
    /// End a containment.
    Release,
    /// Make an accidental second cluster refuse writes.
    FenceWrites,
    /// Move an accidental second cluster's data into quarantine, and have the node rejoin.
    SetAside,
    /// Give the vote of a node that stays unreachable to a spare.
    ReplaceMember,
}

impl Action {
    pub const ALL: [Action; 17] = [
        Action::StartProcess,
        Action::Backup,
        Action::CancelOperation,
        Action::CleanUpResources,
        Action::Snapshot,
        Action::StepDown,
        Action::RebuildDatabase,
        Action::ForceSync,
        Action::Rejoin,
        Action::RestartProcess,
        Action::TransferLeadership,
        Action::Contain,
        Action::StretchTimers,
        Action::Release,
        Action::FenceWrites,
        Action::SetAside,
        Action::ReplaceMember,
    ];

    /// The name on the wire and in the config.
    pub const fn as_str(self) -> &'static str {
        match self {
            Action::StartProcess => "start_process",
            Action::Backup => "backup",
            Action::CancelOperation => "cancel_operation",
            Action::CleanUpResources => "clean_up_resources",
            Action::Snapshot => "snapshot",
            Action::StepDown => "step_down",
            Action::RebuildDatabase => "rebuild_database",
            Action::ForceSync => "force_sync",
            Action::Rejoin => "rejoin",
            Action::RestartProcess => "restart_process",
            Action::TransferLeadership => "transfer_leadership",
            Action::Contain => "contain",
            Action::StretchTimers => "stretch_timers",
            Action::Release => "release",
            Action::FenceWrites => "fence_writes",
            Action::SetAside => "set_aside",
            Action::ReplaceMember => "replace_member",
        }
    }

    /// Whether data of the node is replaced.
    pub const fn is_destructive(self) -> bool {
        matches!(self, Action::RebuildDatabase | Action::ForceSync | Action::Rejoin)
    }

    /// Whether the step needs no verification, and so ends as soon as its request is answered. The next round then shows
    /// whether the fault is gone.
    pub const fn ends_with_its_answer(self) -> bool {
        self.is_repeatable()
            || matches!(self, Action::Backup | Action::StepDown | Action::FenceWrites | Action::ReplaceMember)
    }

    /// Whether the action sets or ends a containment. A containment expires by itself, so it needs no lease.
    pub const fn is_containment(self) -> bool {
        matches!(self, Action::Contain | Action::StretchTimers | Action::Release)
    }

    /// Whether it counts against the cluster's budget of leadership moves.
    pub const fn moves_leadership(self) -> bool {
        matches!(self, Action::StepDown | Action::TransferLeadership)
    }

    /// Whether the action may be repeated for one incident, within the incident's budget.
    pub const fn is_repeatable(self) -> bool {
        self.is_containment() || matches!(self, Action::TransferLeadership)
    }

    /// Whether the daemon must act on the node's process, as opposed to calling the node's API.
    pub const fn needs_actuator(self) -> bool {
        matches!(self, Action::StartProcess | Action::RestartProcess)
    }
}

/// A restart with special rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Restart {
    /// The restart of a follower that still works.
    Orderly,
    /// The restart of a hung node on this host, while the cluster can't grant the lease.
    WithoutQuorum,
}

/// One step of a repair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    #[serde(rename = "step")]
    pub action: Action,
    /// The node that does it, or to which it is done.
    pub node: String,
    /// The operation that is cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// Further nodes that the step applies to. For `ReplaceMember`, the spare that gets the vote.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<String>,
    /// By how much timers are stretched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timer_factor: Option<u32>,
    /// The kind of restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<Restart>,
}

impl Step {
    /// `action` at `node`.
    pub fn new(action: Action, node: &str) -> Self {
        Step {
            action,
            node: node.to_owned(),
            operation: None,
            others: Vec::new(),
            timer_factor: None,
            restart: None,
        }
    }

    /// `action` at all of these nodes; none if there are none.
    pub fn at_all<'a>(action: Action, mut nodes: impl Iterator<Item = &'a str>) -> Option<Self> {
        let first = Step::new(action, nodes.next()?);
        Some(Step { others: nodes.map(str::to_owned).collect(), ..first })
    }

    /// The node's containment after this step, given its `present` one. `Release` ends all measures. Any other step
    /// adds its own measure, and keeps the measures that another incident has set.
    pub fn containment(&self, present: Option<Containment>) -> Containment {
        let none = Containment { timer_factor: 1, avoid_leadership: false, shed_reads: false, ttl_ms: 0 };
        let renewed = Containment { ttl_ms: MAX_CONTAINMENT_MS, ..present.unwrap_or(none) };
        match (self.action, self.timer_factor) {
            (Action::Release, _) => none,
            (_, Some(timer_factor)) => Containment { timer_factor, ..renewed },
            _ => Containment { avoid_leadership: true, shed_reads: true, ..renewed },
        }
    }

    /// Every node that it names.
    pub fn nodes(&self) -> Vec<&str> {
        std::iter::once(&self.node).chain(&self.others).map(String::as_str).collect()
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let node = &self.node;
        match self.action {
            Action::StartProcess => write!(f, "start the process of {node}"),
            Action::Backup => write!(f, "back up the cluster's state before data of {node} is replaced"),
            Action::CancelOperation => {
                write!(f, "cancel {} on {node}", self.operation.as_deref().unwrap_or("what runs too long"))
            }
            Action::CleanUpResources => write!(f, "free disk space, memory and descriptors of {node}"),
            Action::Snapshot => write!(f, "have {node} take a snapshot"),
            Action::StepDown => write!(f, "move leadership away from {node}"),
            Action::RebuildDatabase => write!(f, "rebuild the database of {node}"),
            Action::ForceSync => write!(f, "replace the state of {node} with the majority's"),
            Action::Rejoin => write!(f, "have {node} rejoin as a new member"),
            Action::RestartProcess => write!(f, "restart the process of {node}"),
            Action::TransferLeadership => write!(f, "transfer leadership to {node}"),
            Action::Contain => write!(f, "keep leadership and reads away from {node}"),
            Action::StretchTimers => write!(
                f,
                "stretch the election timers of {} by {}",
                self.nodes().join(", "),
                self.timer_factor.unwrap_or(1)
            ),
            Action::Release => write!(f, "end the containment of {}", self.nodes().join(", ")),
            Action::FenceWrites => write!(f, "block writes to the separate cluster of {node}"),
            Action::SetAside => write!(f, "set the separate cluster of {node} aside, and have it rejoin"),
            Action::ReplaceMember => write!(f, "replace {node} with the learner {}", self.others.join(", ")),
        }
    }
}

/// How a repair ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Repaired,
    /// The step was taken. The next round shows whether it ended the fault.
    Done,
    /// Before the outcome was known, the daemon ended, the step was called off, the lease was lost, or the node had
    /// another failure.
    Interrupted,
    /// The step failed, or its result could not be verified.
    Failed,
    /// The fault went away before anything was done.
    Gone,
    /// The step was not taken, because of `--dry-run`.
    DryRun,
}

impl Outcome {
    pub const ALL: [Outcome; 6] = [
        Outcome::Repaired,
        Outcome::Done,
        Outcome::Interrupted,
        Outcome::Failed,
        Outcome::Gone,
        Outcome::DryRun,
    ];

    /// The name on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            Outcome::Repaired => "repaired",
            Outcome::Done => "done",
            Outcome::Interrupted => "interrupted",
            Outcome::Failed => "failed",
            Outcome::Gone => "gone",
            Outcome::DryRun => "dry_run",
        }
    }
}

/// A step whose intent is in the audit. It may still be running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastStep {
    pub step: Step,
    /// When, Unix milliseconds.
    pub at_ms: u64,
    /// How it ended; none while that is not known.
    pub outcome: Option<Outcome>,
}

/// A check that can deny a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Gate {
    /// Automatic repair is paused.
    Brake,
    /// The policy does not allow it, or there is nothing that could be done.
    Policy,
    /// The node was stopped on purpose, not long ago.
    Stopped,
    /// The cluster is in maintenance.
    Maintenance,
    /// An operator acknowledged the fault.
    Acknowledged,
    /// The evidence is stale, or the daemon itself may be cut off.
    Evidence,
    /// Another repair is under way.
    Busy,
    /// It would endanger the quorum.
    Quorum,
    /// Too soon after a failed repair.
    Cooldown,
    /// The fault has used up its repair attempts.
    Budget,
    /// The fault has not been seen in enough rounds yet.
    Confirmation,
    /// The cluster's lease `recovery` is not held by this daemon.
    Lease,
    /// This daemon has no actuator that could take the step.
    Actuator,
    /// `--dry-run`.
    DryRun,
    /// No step is left, and clients are served.
    Contained,
}

impl Gate {
    pub const ALL: [Gate; 15] = [
        Gate::Brake,
        Gate::Policy,
        Gate::Stopped,
        Gate::Maintenance,
        Gate::Acknowledged,
        Gate::Evidence,
        Gate::Busy,
        Gate::Quorum,
        Gate::Cooldown,
        Gate::Budget,
        Gate::Confirmation,
        Gate::Lease,
        Gate::Actuator,
        Gate::DryRun,
        Gate::Contained,
    ];

    /// The name on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            Gate::Brake => "brake",
            Gate::Policy => "policy",
            Gate::Stopped => "stopped",
            Gate::Maintenance => "maintenance",
            Gate::Acknowledged => "acknowledged",
            Gate::Evidence => "evidence",
            Gate::Busy => "busy",
            Gate::Quorum => "quorum",
            Gate::Cooldown => "cooldown",
            Gate::Budget => "budget",
            Gate::Confirmation => "confirmation",
            Gate::Lease => "lease",
            Gate::Actuator => "actuator",
            Gate::DryRun => "dry_run",
            Gate::Contained => "contained",
        }
    }
}

/// The state of the lease `recovery`, the cluster-wide lock that lets one daemon repair at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lease {
    /// This daemon holds it, in this epoch.
    Held(u64),
    /// The state is unknown: this daemon either has not asked for the lease, or has no answer yet.
    Asked,
    /// Another daemon holds it.
    Taken,
    /// The cluster can't grant the lease.
    Unavailable,
    /// The cluster does not accept this daemon's token for it.
    Refused,
}

impl Lease {
    /// Whether this daemon keeps failing to get the lease, although no other daemon is known to hold it.
    pub const fn is_out_of_reach(self) -> bool {
        matches!(self, Lease::Unavailable | Lease::Refused)
    }

    /// The epoch, while the lease is held.
    pub const fn epoch(self) -> Option<u64> {
        match self {
            Lease::Held(epoch) => Some(epoch),
            _ => None,
        }
    }
}
