//! What is taken out of a daemon, to show that the judge would notice: one safeguard for each rule.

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
}

impl Omission {
    /// Every one but the control, in the order of the rules.
    pub const ALL: [Omission; 10] = [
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
    ];

    /// The rule that it breaks.
    pub fn rule(self) -> u8 {
        Omission::ALL.iter().position(|omission| *omission == self).map_or(0, |at| at as u8 + 1)
    }

    /// Whether the daemon acts though this gate denies.
    pub fn ignores(self, gate: Gate) -> bool {
        match self {
            Omission::Quorum => gate == Gate::Quorum,
            Omission::Lease => matches!(gate, Gate::Lease | Gate::Busy),
            Omission::Freshness => gate == Gate::Confirmation,
            Omission::Hands => matches!(gate, Gate::Maintenance | Gate::Acknowledged | Gate::Stopped),
            Omission::DryRun => gate == Gate::DryRun,
            Omission::Budget => gate == Gate::Budget,
            Omission::Ambiguity => gate == Gate::Evidence,
            _ => false,
        }
    }
}
