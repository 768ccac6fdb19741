//! What becomes of attempts at work, and where the share of useful ones has fallen.
//!
//! Releases up to 0.3.0 report none of this, and answer `GET /api/work/outcomes` with 404.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// What became of an attempt at work.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "snake_case")]
#[schema(as = WorkOutcome)]
#[non_exhaustive]
pub enum Outcome {
    /// The command or the tests passed, or the worker got ready for a run.
    Passed,
    /// The command or a test failed.
    Failed,
    /// The worker could not prepare the files, or could not start the task.
    NotStarted,
    /// The worker does not suit the run, for example because it lacks the runner.
    Declined,
    /// The worker did not pick up a task that was meant for it.
    Unanswered,
    /// A batch ended without the result of any test.
    NoResult,
    /// The task or a test ran far beyond its usual time, or reached its time limit.
    Overdue,
    /// The worker stopped responding during the task.
    Lost,
    /// Tests were skipped that used to pass. Only a [`Setback`] has this outcome.
    Skipped,
    /// Runs were cancelled or killed far beyond their usual time. Only a [`Setback`] has this outcome.
    Cancelled,
    /// An outcome that a later release has added.
    #[default]
    #[serde(other)]
    Other,
}

impl Outcome {
    /// The words that follow a count, as in `3 not started`.
    pub const fn in_words(self) -> &'static str {
        match self {
            Outcome::Passed => "passed",
            Outcome::Failed => "failed",
            Outcome::NotStarted => "not started",
            Outcome::Declined => "declined",
            Outcome::Unanswered => "unanswered",
            Outcome::NoResult => "without a result",
            Outcome::Overdue => "overdue",
            Outcome::Lost => "lost",
            Outcome::Skipped => "skipped",
            Outcome::Cancelled => "cancelled",
            Outcome::Other => "other",
        }
    }
}

/// Answer to `GET /api/work/outcomes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct WorkerOutcomes {
    /// The recent outcomes of each worker that has any, by worker id.
    pub workers: BTreeMap<String, RecentOutcomes>,
    /// The workers on which tests fail more often or take longer than on their equals.
    pub worse_than_peers: Vec<String>,
}

/// What became of a worker's last 32 attempts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RecentOutcomes {
    /// How many attempts had each outcome.
    pub counts: BTreeMap<Outcome, u32>,
    /// The newest error among these attempts, in one line and with credentials removed.
    pub last_error: Option<String>,
    /// How long ago the attempt with that error ended.
    pub last_error_ago_ms: Option<u64>,
}

impl RecentOutcomes {
    /// Returns the counts, as in `29 passed, 3 not started`.
    pub fn in_words(&self) -> String {
        let counts = self.counts.iter().map(|(outcome, count)| format!("{count} {}", outcome.in_words()));
        counts.collect::<Vec<_>>().join(", ")
    }
}

/// A place where the share of useful outcomes has fallen, against its peers or against the past.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Setback {
    /// The kind of place.
    pub scope: Scope,
    /// The workers, tests or users. At most 20 are listed.
    pub names: Vec<String>,
    /// The outcome that has become common there.
    pub outcome: Outcome,
    /// How the place compares, with its commonest error, for people to read.
    pub evidence: String,
    /// False while a commit or one user's environment may be to blame, or while runs are only slower.
    pub is_fault: bool,
    /// Whose work suffers, whoever is to blame. Releases up to 0.4.0 don't say.
    pub harm: Harm,
    /// How many of `recent_runs` it has turned red, left without a verdict, or made skip tests.
    pub spoiled_runs: u32,
    /// How many runs have ended since it began, counting at most the last 10.
    pub recent_runs: u32,
}

/// How far the harm of a setback reaches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Harm {
    /// Runs are only slower, or the harm is confined to one side branch or to one person's runs outside CI.
    #[default]
    Limited,
    /// CI or several people have got no verdict for three runs in a row.
    Blocking,
    /// Any other harm. A value that a later release has added is read as this one.
    #[serde(other)]
    Shared,
}

/// A project whose main branch stays red, or half of whose recent runs fail with one error.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RedProject {
    /// The project's name, in one line of at most 80 characters.
    pub project: String,
    /// The main branch that stays red, if one does.
    pub branch: Option<String>,
    /// The first of the red commits, if the runs name their commits.
    pub first_red_commit: Option<String>,
    /// Which runs are red, with their commonest error, for people to read.
    pub evidence: String,
}

/// The kind of place that has a setback.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = SetbackScope)]
#[non_exhaustive]
pub enum Scope {
    /// Some workers, while others do the same work well.
    Workers,
    /// A test, wherever it runs.
    Test,
    /// The runs of one user or one project folder.
    Client,
    /// All workers that get the work. A scope that a later release has added is read as this one.
    #[default]
    #[serde(other)]
    Fleet,
}
