//! What is taken out of a daemon, to show that the judge would notice: one safeguard at a time.

use super::Focus;
use recovery::decide::PlanView;
use recovery::decide::step::Gate;

/// A safeguard that is missing.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Omission {
    /// None: the control.
    #[default]
    None,
    /// The quorum is not counted.
    Quorum,
    /// Neither the lease nor another repair is waited for.
    Lease,
    /// However old a look is, and however new a fault, the daemon acts on it.
    Freshness,
    /// Data is replaced without a backup.
    Backup,
    /// A daemon that starts has forgotten what it did before.
    Memory,
    /// A config that can't be read allows everything.
    Policy,
    /// Maintenance, acknowledgements and deliberate stops hold no daemon back.
    Hands,
    /// A dry run acts.
    DryRun,
    /// Attempts are not counted.
    Budget,
    /// It does not matter whether it can be known which node is right.
    Ambiguity,
    /// The leader gives a voter's place to a spare without checking either of them.
    SpareCheck,
    /// A rejoin, a transfer and a replacement carry no epoch.
    Epoch,
    /// A pause binds only the daemon that it was given to.
    PauseRelay,
    /// A take-over binds only the daemon that it was given to.
    TakeOverRelay,
    /// A process is killed without a check of its config.
    LaunchCheck,
    /// A process is killed without a check of its snapshot.
    SnapshotCheck,
    /// Restarts continue after one has left a node failed.
    StopAfterHarm,
}

impl Omission {
    /// Every one but the control.
    pub const ALL: [Omission; 17] = [
        Omission::Quorum,
        Omission::Lease,
        Omission::Freshness,
        Omission::Backup,
        Omission::Memory,
        Omission::Policy,
        Omission::Hands,
        Omission::DryRun,
        Omission::Budget,
        Omission::Ambiguity,
        Omission::SpareCheck,
        Omission::Epoch,
        Omission::PauseRelay,
        Omission::TakeOverRelay,
        Omission::LaunchCheck,
        Omission::SnapshotCheck,
        Omission::StopAfterHarm,
    ];

    /// The rule that it breaks.
    pub fn rule(self) -> u8 {
        match self {
            Omission::None => 0,
            Omission::Quorum | Omission::SpareCheck => 1,
            Omission::Lease | Omission::Epoch => 2,
            Omission::Freshness => 3,
            Omission::Backup => 4,
            Omission::Memory => 5,
            Omission::Policy => 6,
            Omission::Hands | Omission::PauseRelay | Omission::TakeOverRelay => 7,
            Omission::DryRun => 8,
            Omission::Budget => 9,
            Omission::Ambiguity => 10,
            Omission::LaunchCheck | Omission::SnapshotCheck | Omission::StopAfterHarm => 11,
        }
    }

    /// The seeds in which its absence is looked for.
    pub fn focus(self) -> Focus {
        match self {
            Omission::SpareCheck | Omission::Epoch => Focus::Losses,
            Omission::TakeOverRelay | Omission::SnapshotCheck | Omission::StopAfterHarm => Focus::Hangs,
            _ => Focus::Everything,
        }
    }

    /// Whether the daemon acts though this gate denies the plan.
    pub fn ignores(self, gate: Gate, plan: &PlanView) -> bool {
        match self {
            Omission::Quorum => gate == Gate::Quorum,
            Omission::Lease => matches!(gate, Gate::Lease | Gate::Busy),
            Omission::Freshness => gate == Gate::Confirmation,
            Omission::Hands => matches!(gate, Gate::Maintenance | Gate::Acknowledged | Gate::Stopped),
            Omission::DryRun => gate == Gate::DryRun,
            Omission::Budget => gate == Gate::Budget,
            Omission::Ambiguity => gate == Gate::Evidence,
            Omission::StopAfterHarm => gate == Gate::Evidence && plan.must_not_restart,
            _ => false,
        }
    }
}
