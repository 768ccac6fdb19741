//! PURE. Which section of `docs/runbooks.md` says what to do about an incident.
//!
//! The sections are named after alerts, and most alerts are named after a kind of incident. A cause or a condition has
//! its own section only if there is more to say than in the section of its kind.

use crate::{Cause, FaultKind};
use program::condition::Reason;

/// The heading of an incident's section. `cause` is `None` for a record of an earlier release, and `reason` is set only
/// for an incident about a condition.
pub fn section(kind: FaultKind, cause: Option<Cause>, reason: Option<Reason>) -> &'static str {
    let specific = match (cause, reason) {
        (Some(Cause::Condition), Some(reason)) => section_of_condition(reason),
        (Some(cause), _) => section_of_cause(cause),
        (None, _) => None,
    };
    specific.unwrap_or(section_of_kind(kind))
}

/// The section about a project whose runs stay red.
pub const RED_PROJECT: &str = "HoldfastProjectRed";

/// The link to a section of the runbooks at the address `page`.
pub fn link(page: &str, section: &str) -> String {
    format!("{page}#{}", section.to_lowercase())
}

const fn section_of_kind(kind: FaultKind) -> &'static str {
    match kind {
        FaultKind::ProcessCrash => "HoldfastProcessCrash",
        FaultKind::NetworkPartition => "HoldfastNetworkPartition",
        FaultKind::DatabaseCorruption => "HoldfastDatabaseCorruption",
        FaultKind::DatabaseDegraded => "HoldfastDatabaseDegraded",
        FaultKind::LogCorruption => "HoldfastLogCorruption",
        FaultKind::SplitBrain => "HoldfastSplitBrain",
        FaultKind::TermDivergence => "HoldfastTermDivergence",
        FaultKind::StateDivergence => "HoldfastStateDivergence",
        FaultKind::Deadlock => "HoldfastDeadlock",
        FaultKind::ResourceExhaustion => "HoldfastResourceExhaustion",
        FaultKind::SlowFollower => "HoldfastSlowFollower",
        FaultKind::BadReport => "HoldfastBadReport",
        FaultKind::ClockOffset => "HoldfastClockOffset",
        FaultKind::WorkerHeld => "HoldfastWorkerHeld",
        FaultKind::UnplaceableTasks => "HoldfastNoWorkers",
        FaultKind::ForgottenVoter => "HoldfastMemberForgotten",
        FaultKind::ServiceOutage | FaultKind::NotMember => "HoldfastServiceOutage",
        FaultKind::RecoveryDown => "HoldfastRecoveryDown",
    }
}

const fn section_of_cause(cause: Cause) -> Option<&'static str> {
    Some(match cause {
        Cause::NoLeader => "HoldfastNoLeader",
        Cause::KeepsCrashing => "HoldfastCrashLoop",
        Cause::DiskLow => "HoldfastDiskNearlyFull",
        Cause::Connections => "HoldfastConnectionsRefused",
        Cause::Descriptors => "HoldfastDescriptorsHigh",
        Cause::RestoreAtRisk => "HoldfastBackupTooOld",
        Cause::UnplaceableTasks => "HoldfastTasksUnplaceable",
        Cause::CapacityLost | Cause::WorkStalled | Cause::TestHangs => "HoldfastBacklogGrows",
        Cause::LongQueue | Cause::RunStarved => "HoldfastTasksStartLate",
        Cause::BadWorker | Cause::WorkerKeepsCrashing | Cause::TasksFailing => "HoldfastWorkerFails",
        Cause::RunsFailing | Cause::WorkersDiffer | Cause::TestFlaky => "HoldfastWorkerFails",
        _ => return None,
    })
}

const fn section_of_condition(reason: Reason) -> Option<&'static str> {
    Some(match reason {
        Reason::MonitorGone => "HoldfastMonitorGone",
        Reason::ConfigRefused => "HoldfastWouldNotStart",
        Reason::ExportFailing => "HoldfastExportFails",
        Reason::RepairHalted => "HoldfastRecoveryHalted",
        Reason::AlertsUndelivered | Reason::DeliveryFailed => "HoldfastRecoveryAlertsFail",
        _ => return None,
    })
}
