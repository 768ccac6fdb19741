//! The detectors on staged rounds, by what they name.

mod access;
mod bad_report;
mod calm;
mod clock_offset;
mod conditions;
mod database;
mod deadlock;
mod divergence;
mod forgotten_voter;
mod log_growth;
mod network_partition;
mod on_purpose;
mod past;
mod process_crash;
mod resource_exhaustion;
mod shared_harm;
mod slow_follower;
mod split_brain;
mod stalled_start;
mod started_empty;
mod term_divergence;
mod unplaceable_tasks;
mod work;
mod worker_held;

use crate::evidence::report::ScrapeFailure;
use crate::{FaultKind, Finding};

fn kinds(findings: &[Finding]) -> Vec<FaultKind> {
    findings.iter().map(|f| f.kind).collect()
}

fn timed_out(connected: bool) -> ScrapeFailure {
    ScrapeFailure::TimedOut { connected, waited_ms: 1_000 }
}
