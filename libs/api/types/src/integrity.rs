//! The three outcomes of an integrity check. The types in [`crate::admin`] read the same JSON, without the outcome.

use crate::admin::IntegrityCheck;
use serde::{Deserialize, Serialize};

/// How a check ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CheckOutcome {
    /// Everything was read, and nothing is wrong.
    Sound,
    /// It lacked memory, space, time or permission, and has found nothing.
    CouldNotRun,
    /// What was read is wrong.
    Damaged,
}

/// The check of one part. Its `sound` is false only for damage, because earlier releases repair whatever is not `sound`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CheckResult {
    /// What was checked, when, and what was seen.
    #[serde(flatten)]
    pub check: IntegrityCheck,
    /// How it ended. Releases up to 0.1.1 don't report this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    outcome: Option<CheckOutcome>,
}

impl CheckResult {
    /// Adds the outcome to a check.
    pub fn new(check: IntegrityCheck, outcome: CheckOutcome) -> CheckResult {
        CheckResult { check, outcome: Some(outcome) }
    }

    /// How it ended. For a node of an earlier release, that is read from its text.
    pub fn outcome(&self) -> CheckOutcome {
        let IntegrityCheck { sound, detail, .. } = &self.check;
        match self.outcome {
            Some(outcome) => outcome,
            None if detail.starts_with("skipped") || is_out_of_memory(detail) => CheckOutcome::CouldNotRun,
            None if *sound => CheckOutcome::Sound,
            None => CheckOutcome::Damaged,
        }
    }
}

/// Whether an error of DuckDB says that it ran out of memory.
pub fn is_out_of_memory(error: &str) -> bool {
    let error = error.to_lowercase();
    ["out of memory", "failed to allocate", "could not allocate", "failed to pin block", "allocation failure"]
        .iter()
        .any(|words| error.contains(words))
}

/// Answer to `verify`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Verification {
    /// Whether every check ran and found nothing.
    pub sound: bool,
    /// Each part.
    pub parts: Vec<CheckResult>,
}

impl Verification {
    /// The worst outcome among the parts.
    pub fn outcome(&self) -> CheckOutcome {
        self.parts.iter().map(CheckResult::outcome).max().unwrap_or(CheckOutcome::CouldNotRun)
    }
}
