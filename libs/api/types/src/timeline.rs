//! Where a run's time went (`GET /api/runs/{run}/timeline`).
//!
//! A run's *critical path* is the chain of waits and tasks that ended last: had any of them been shorter, so would the
//! run. Each moment of it belongs to one [`Part`], so the parts add up to the run's duration.
//!
//! A node derives the timeline from the run's stored tasks. What it can't see reaches it in two places that every
//! release stores: the client's time before the run in the label [`LEAD_IN_LABEL`], and a batch's phases among the
//! `resources` of its result.

use crate::run::RunRecord;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The label of a run that says what its client did before it started the run. Its value is a JSON object with the
/// seconds of each [`Part`], such as `{"collecting":1.2,"sending":0.1}`.
pub const LEAD_IN_LABEL: &str = "seconds_before_start";
/// The label of a run that has the number of tests in its largest group, which run one after the other.
pub const LARGEST_GROUP_LABEL: &str = "largest_group";
/// The resource that says how long a batch took to get the run's files.
pub const PREPARING_MS: &str = "preparing_ms";
/// The resource that says how long a batch took to return the files that its tests wrote.
pub const RETURNING_MS: &str = "returning_ms";
/// The resource that says how long a batch spent in fixtures that several tests share.
pub const FIXTURES_MS: &str = "fixtures_ms";
/// The beginning of the resource that names the slowest of those fixtures, as in `fixture_ms:database`.
pub const FIXTURE_PREFIX: &str = "fixture_ms:";
/// A lead-in that claims to be longer than this is ignored.
const MAX_LEAD_IN_SECONDS: f64 = 7.0 * 86_400.0;

/// What a run spends time on.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Part {
    /// The runner builds and lists the tests on the client.
    Collecting,
    /// The client reads and sends the project's files, or a worker returns what the tests wrote.
    Sending,
    /// A task waits for a slot on a suitable worker.
    Waiting,
    /// A worker fetches and unpacks the files.
    Preparing,
    /// The runner starts or ends on a worker, or runs a fixture that several tests share.
    Setup,
    /// The first try of tests or commands.
    Tests,
    /// Later tries of what has failed.
    Reruns,
    /// The cluster or a worker is out of reach, or a worker is lost with its work.
    Outages,
    /// Submitting tasks and reporting results, and the parts that later releases add.
    #[serde(other)]
    Other,
}

impl Part {
    /// The name on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            Part::Collecting => "collecting",
            Part::Sending => "sending",
            Part::Waiting => "waiting",
            Part::Preparing => "preparing",
            Part::Setup => "setup",
            Part::Tests => "tests",
            Part::Reruns => "reruns",
            Part::Outages => "outages",
            Part::Other => "other",
        }
    }

    /// The name for people.
    pub const fn title(self) -> &'static str {
        match self {
            Part::Waiting => "waiting for a slot",
            Part::Setup => "set-up",
            other => other.as_str(),
        }
    }

    /// The name for people of a stretch that may have a reason.
    pub fn title_with(self, reason: Option<WaitReason>) -> &'static str {
        reason.map_or(self.title(), WaitReason::title)
    }
}

/// Why a run has waited, other than for a slot that was in use.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WaitReason {
    /// The cluster was in maintenance.
    Maintenance,
    /// The worker that then ran the task was held. For a task that has not run, any worker was.
    HeldWorkers,
    /// A reason that a later release has added.
    #[serde(other)]
    Other,
}

impl WaitReason {
    /// The name on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            WaitReason::Maintenance => "maintenance",
            WaitReason::HeldWorkers => "held_workers",
            WaitReason::Other => "other",
        }
    }

    /// The name of the wait for people.
    pub const fn title(self) -> &'static str {
        match self {
            WaitReason::Maintenance => "waiting in maintenance",
            WaitReason::HeldWorkers => "waiting for held workers",
            WaitReason::Other => "waiting",
        }
    }
}

impl RunRecord {
    /// The seconds that the run's client spent before `started_at`. Empty if the client did not record them.
    pub fn lead_in(&self) -> BTreeMap<Part, f64> {
        let label = self.spec.labels.get(LEAD_IN_LABEL);
        let mut parts: BTreeMap<Part, f64> =
            label.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        parts.retain(|_, seconds| (0.0..=MAX_LEAD_IN_SECONDS).contains(seconds));
        parts
    }

    /// When the run's client began to work on it. The run's duration counts from here.
    pub fn began_at(&self) -> Timestamp {
        let lead_in_ms: i64 = self.lead_in().values().map(|seconds| (seconds * 1e3).round() as i64).sum();
        Timestamp::from_millisecond(self.started_at.as_millisecond() - lead_in_ms).unwrap_or(self.started_at)
    }
}

/// Answer to `GET /api/runs/{run}/timeline`. All positions are in seconds since `began_at`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RunTimeline {
    /// When the run's client began to work on it.
    #[schema(value_type = String, format = DateTime)]
    pub began_at: Timestamp,
    /// How long the run took, or has taken so far.
    pub seconds: f64,
    /// The seconds of each part along the critical path, which add up to `seconds`. Empty if the run has too many
    /// tasks, or the history has lost some.
    #[schema(value_type = BTreeMap<String, f64>)]
    pub parts: BTreeMap<Part, f64>,
    /// The seconds of the part `waiting` that have a reason. In the rest of it, tasks waited for a slot.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, f64>)]
    pub waits: BTreeMap<WaitReason, f64>,
    /// A sentence that names what cost the most and what would help, or says why there are no parts.
    pub summary: String,
    /// What would make the run faster. Absent if the evidence shows nothing that would.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<Speedup>,
    /// The critical path. In a long one, neighbouring stretches are summed by part.
    pub path: Vec<PathStretch>,
    /// What ran in the slots that matter most: those on the critical path, and those that finished last.
    pub lanes: Vec<SlotLane>,
    /// How many workers ran tasks of the run.
    pub workers: u32,
    /// How many of their slots did.
    pub slots: u32,
    /// The mean number of the run's tasks that were with workers, in each of 60 equal periods.
    pub running: Vec<f64>,
}

impl RunTimeline {
    /// The seconds of each part, with those of [`Part::Waiting`] divided by their reason.
    pub fn shares(&self) -> Vec<(Part, Option<WaitReason>, f64)> {
        let mut shares = Vec::new();
        for (&part, &seconds) in &self.parts {
            let waits = self.waits.iter().filter(|_| part == Part::Waiting);
            shares.push((part, None, seconds - waits.clone().map(|(_, seconds)| seconds).sum::<f64>()));
            shares.extend(waits.map(|(reason, seconds)| (part, Some(*reason), *seconds)));
        }
        // The figures are whole milliseconds, so less than half of one is an error of rounding.
        shares.retain(|(_, _, seconds)| *seconds > 0.0005);
        shares
    }
}

/// What would make a run faster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Speedup {
    /// More workers, or more slots.
    MoreWorkers,
    /// Splitting one long test or command.
    SplitTest,
    /// A quicker fixture.
    QuickerFixture,
    /// A runner that starts and lists its tests faster.
    QuickerStart,
    /// Fewer files, or workers that have them already.
    FewerFiles,
    /// Fixing the tests or commands that had to run again.
    FixFailures,
    /// Fixing what cut the cluster or a worker off.
    FixOutage,
    /// Ending the maintenance, or releasing the held workers.
    Resume,
    /// Smaller groups of tests that must run one after the other.
    SplitGroup,
    /// A remedy that a later release has added.
    #[serde(other)]
    Other,
}

/// A stretch of time that belongs to one part.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
#[non_exhaustive]
pub struct PathStretch {
    /// What the time was spent on.
    pub part: Part,
    /// The reason of a wait, unless it was for a slot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<WaitReason>,
    /// Where the stretch begins.
    pub from: f64,
    /// How long it is.
    pub seconds: f64,
}

impl PathStretch {
    /// The stretch of `part` that begins at `from` and lasts for `seconds`.
    pub fn new(part: Part, from: f64, seconds: f64) -> PathStretch {
        PathStretch { part, reason: None, from, seconds }
    }
}

/// What one slot of a worker did for a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
#[non_exhaustive]
pub struct SlotLane {
    /// The worker's id.
    pub worker_id: String,
    /// The slot's tasks, in the order in which they ran.
    pub bars: Vec<LaneBar>,
}

impl SlotLane {
    /// The lane of one slot of this worker.
    pub fn new(worker_id: String, bars: Vec<LaneBar>) -> SlotLane {
        SlotLane { worker_id, bars }
    }
}

/// One attempt at a task, or several short ones that followed each other.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
#[non_exhaustive]
pub struct LaneBar {
    /// The id of the first task.
    pub task_id: String,
    /// How many attempts the bar stands for.
    pub attempts: u32,
    /// How many tests got a result in them.
    pub tests: u64,
    /// Whether any of them is on the critical path.
    pub is_critical: bool,
    /// What their time was spent on.
    pub stretches: Vec<PathStretch>,
}
