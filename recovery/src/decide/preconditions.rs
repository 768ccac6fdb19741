//! PURE. What must be true before each step. The gates and the executor take their preconditions only from this table,
//! and a test compares the table with the one in docs/recovery.md.
//!
//! Invariant: [`Preconditions::of`] has no wildcard, so a new action does not compile until it has a row.

use super::step::{Action, Lease, Restart, Step};

/// What a step needs of the lease `recovery`, the cluster-wide lock that lets one daemon repair at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseNeed {
    None,
    /// No other daemon may hold the lease. This daemon need not hold it, because a faulty leader may never grant it.
    NotTaken,
    /// This daemon must hold the lease, unless the cluster can't grant one.
    HeldIfGranted,
    Held,
}

/// Which of the other voters must be healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumNeed {
    None,
    /// A majority must be healthy. If the step takes down a node that still works, one more voter must be.
    Majority,
    AllOthers,
    /// For a backup: the voters that are needed by the step which the backup prepares.
    OfNextStep,
}

/// What the daemon must know of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Certainty {
    /// Evidence from the node's own host is enough.
    Host,
    /// Some node must answer, which shows that the daemon itself is not cut off.
    Contact,
    /// As `Contact`. Also, if the nodes' data differs, a majority must agree on which data is correct.
    NoDispute,
    /// As `NoDispute`. Also, a majority must answer, and there must be no split brain, partition or clock offset.
    Agreement,
    /// As `Contact`. Also, the leader must belong to the cluster whose id is in this daemon's audit.
    HomeLeads,
    /// Like `NoDispute`, but no node has to answer. Also, the node's log and disk must have been healthy when it last
    /// answered, and no other node may have failed to recover from a restart in this outage.
    NoHarmYet,
}

/// Whether the cluster's state is backed up first, under `backup_before_recovery`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupNeed {
    None,
    /// A backup must be tried. The step goes ahead even if the backup fails, because it replaces only damaged data.
    Attempted,
    Verified,
}

/// What the daemon must prove before it kills a node's process, so that the node is sure to start again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartProof {
    /// The step kills no process.
    None,
    /// The node's program, user and config allow a start. Its data is not checked, because the other voters have it.
    Launch,
    /// As `Launch`, and the node would load its whole state from its files and vote.
    Files,
}

/// What must be true before a step, beside the conditions of all steps: policy, no pause, fresh evidence, budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Preconditions {
    /// Whether the step must wait during maintenance, and while an operator has taken the incident over.
    pub yields_to_operator: bool,
    pub lease: LeaseNeed,
    pub quorum: QuorumNeed,
    pub certainty: Certainty,
    /// Whether the step is exclusive. Only one exclusive step may run in the whole cluster at a time.
    pub alone: bool,
    pub backup: BackupNeed,
    pub start: StartProof,
}

impl Preconditions {
    /// The preconditions of a step.
    pub const fn of(step: &Step) -> Preconditions {
        use Certainty::{Agreement, Contact, HomeLeads, Host, NoDispute, NoHarmYet};
        use LeaseNeed::{Held, HeldIfGranted, NotTaken};
        use QuorumNeed::{AllOthers, Majority, OfNextStep};
        use {BackupNeed as B, LeaseNeed as L, QuorumNeed as Q, StartProof as S};

        // One row for each step. The boolean column is `alone`: whether the step must be the only such step in the cluster.
        let (lease, quorum, certainty, alone, backup, start) = match (step.action, step.restart) {
            (Action::StartProcess, _) => (L::None, Q::None, Host, false, B::None, S::None),
            (Action::RestartProcess, None) => (Held, Majority, NoDispute, true, B::None, S::Launch),
            (Action::RestartProcess, Some(Restart::Orderly)) => {
                (Held, AllOthers, NoDispute, true, B::None, S::Launch)
            }
            (Action::RestartProcess, Some(Restart::WithoutQuorum)) => {
                (L::None, Q::None, NoHarmYet, true, B::None, S::Files)
            }
            (Action::Backup, _) => (Held, OfNextStep, Agreement, true, B::None, S::None),
            (Action::RebuildDatabase, _) => (Held, Q::None, Agreement, true, B::Attempted, S::None),
            (Action::Rejoin, _) => (Held, Majority, Agreement, true, B::Attempted, S::None),
            (Action::ForceSync, _) => (Held, Majority, Agreement, true, B::Verified, S::None),
            (Action::ReplaceMember, _) => (Held, Majority, Contact, true, B::None, S::None),
            (Action::FenceWrites, _) => (Held, Majority, HomeLeads, false, B::None, S::None),
            (Action::SetAside, _) => (Held, Majority, HomeLeads, true, B::None, S::None),
            (Action::CancelOperation | Action::CleanUpResources | Action::Snapshot, _) => {
                (Held, Q::None, Contact, false, B::None, S::None)
            }
            (Action::TransferLeadership, _) => (HeldIfGranted, Q::None, Contact, false, B::None, S::None),
            (Action::StepDown | Action::Contain | Action::StretchTimers | Action::Release, _) => {
                (NotTaken, Q::None, Contact, false, B::None, S::None)
            }
        };

        // Only the start of a dead process goes ahead regardless, because it can't take down anything that works.
        let yields_to_operator = !matches!(step.action, Action::StartProcess);
        Preconditions { yields_to_operator, lease, quorum, certainty, alone, backup, start }
    }
}

impl LeaseNeed {
    /// Why the state of the lease does not allow the step. Returns `None` if it does.
    pub const fn unmet(self, lease: Lease, has_quorum: bool) -> Option<&'static str> {
        match (self, lease) {
            (LeaseNeed::None, _)
            | (_, Lease::Held(_))
            | (LeaseNeed::NotTaken, Lease::Asked | Lease::Unavailable | Lease::Refused)
            | (LeaseNeed::HeldIfGranted, Lease::Unavailable | Lease::Refused) => None,
            (_, Lease::Asked) => Some("the cluster was asked for the lease `recovery`"),
            (_, Lease::Taken) => {
                Some("another recovery daemon holds the lease `recovery` and repairs; this one watches")
            }
            (_, Lease::Refused) => Some(
                "the cluster refuses this daemon's token for the lease `recovery`, which needs the role operator",
            ),
            (_, Lease::Unavailable) if !has_quorum => {
                Some("the cluster has no quorum, which it needs to grant the lease `recovery`")
            }
            (_, Lease::Unavailable) => Some(
                "this daemon's requests for the lease `recovery` fail, although the cluster has a quorum",
            ),
        }
    }
}

/// The conditions in the words of the manual.
impl std::fmt::Display for Preconditions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let words = [
            match self.lease {
                LeaseNeed::None => "no lease",
                LeaseNeed::NotTaken => "no other daemon has the lease",
                LeaseNeed::HeldIfGranted => "the lease, if one is granted",
                LeaseNeed::Held => "the lease",
            },
            if self.alone { "one at a time" } else { "" },
            match self.quorum {
                QuorumNeed::None => "",
                QuorumNeed::Majority => "a healthy majority without the node",
                QuorumNeed::AllOthers => "all other voters healthy",
                QuorumNeed::OfNextStep => "the voters that the next step needs",
            },
            match self.certainty {
                Certainty::Host => "proof from the node's host",
                Certainty::Contact => "",
                Certainty::NoDispute => "no data conflict",
                Certainty::Agreement => "agreement",
                Certainty::HomeLeads => "the remembered cluster has the leader",
                Certainty::NoHarmYet => "no data conflict; no failed restart",
            },
            match self.backup {
                BackupNeed::None => "",
                BackupNeed::Attempted => "a backup was tried",
                BackupNeed::Verified => "a verified backup",
            },
            match self.start {
                StartProof::None => "",
                StartProof::Launch => "the launch check",
                StartProof::Files => "the launch check and the file check",
            },
        ];
        write!(f, "{}", words.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("; "))
    }
}
