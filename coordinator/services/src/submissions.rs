//! Counts failed submissions of tasks and runs on this node. A client's own mistake (4xx) does not count.

use api::ErrorCode;
use api::name::one_line;
use api::report::ReachedLimit;
use api::service::{MAX_NOTE_CHARS, Obstacle, Reason};
use coordinator_core::command::{Command, KeyedWrite, Reply};
use coordinator_node::{AppliedCommand, Node, NodeError};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A streak of failures ends after this long without a submission.
const STREAK_GAP: Duration = Duration::from_secs(3);

/// Records the outcome of each submission.
#[derive(Debug, Default)]
pub struct Submissions(Mutex<Failures>);

/// The times of the first and the last failure in a series without a success.
#[derive(Debug, Clone, Copy)]
struct Streak {
    first_at: Instant,
    last_at: Instant,
}

/// The failed submissions since the node started.
#[derive(Debug, Clone, Default)]
pub struct Failures {
    pub counts: BTreeMap<Reason, u64>,
    /// Why the last failed submission failed.
    pub last: Option<Obstacle>,
    /// The limit at which the last failed submission was refused.
    pub last_limit: Option<ReachedLimit>,
    /// The failures since the last success.
    streak: Option<Streak>,
    /// When the connection limit last turned a client away.
    crowded_at: Option<Instant>,
}

impl Failures {
    /// Whether the connection limit refused a client just now. Comparing the number of open connections with the limit
    /// would be unreliable: that number keeps crossing the limit while clients disconnect and retry.
    pub(crate) fn is_crowded(&self) -> bool {
        self.crowded_at.is_some_and(|at| at.elapsed() < STREAK_GAP)
    }

    fn current_streak(&self) -> Option<Streak> {
        self.streak.filter(|streak| streak.last_at.elapsed() < STREAK_GAP)
    }

    /// How long submissions have been failing. Counts only up to the last failure, so that a single one never
    /// looks like an outage.
    pub fn failing_ms(&self) -> u64 {
        self.current_streak()
            .map_or(0, |streak| ((streak.last_at - streak.first_at).as_millis() as u64).max(1))
    }
}

impl Submissions {
    pub fn failures(&self) -> Failures {
        self.0.lock().clone()
    }

    pub fn succeeded(&self) {
        self.0.lock().streak = None;
    }

    pub fn failed(&self, reason: Reason, error: &str) {
        self.record(reason, error, None);
    }

    fn record(&self, reason: Reason, error: &str, limit: Option<ReachedLimit>) {
        let obstacle = reason.because(one_line(error, MAX_NOTE_CHARS));
        let mut failures = self.0.lock();
        let now = Instant::now();

        *failures.counts.entry(reason).or_default() += 1;
        failures.last = Some(obstacle);
        failures.last_limit = limit;
        let first_at = failures.current_streak().map_or(now, |streak| streak.first_at);
        failures.streak = Some(Streak { first_at, last_at: now });
    }

    /// Counts a submission that the connection limit refused.
    pub fn turned_away(&self) {
        self.failed(Reason::Connections, "the limit of open connections is reached");
        self.0.lock().crowded_at = Some(Instant::now());
    }

    /// Counts a submission that this node proposed.
    pub fn count(&self, node: &Node, outcome: &Result<AppliedCommand, NodeError>) {
        let error = match outcome.as_ref().map(|applied| &applied.reply) {
            Ok(Reply::Refused { code: ErrorCode::Maintenance, detail, .. }) => {
                return self.failed(Reason::Maintenance, detail);
            }
            Ok(Reply::Refused { code: ErrorCode::Overloaded, detail, limit }) => {
                return self.record(Reason::TaskLimit, detail, limit.as_deref().cloned());
            }
            Ok(Reply::Refused { .. }) => return,
            Ok(_) => return self.succeeded(),
            Err(error) => error,
        };

        let local_disk_reason = node.disk_obstacle().map(|obstacle| obstacle.reason);
        let reason = match error {
            // The request is passed to the next leader.
            NodeError::NotLeader | NodeError::NoLeader => return,
            NodeError::Overloaded => Reason::Overloaded,
            NodeError::Unavailable { .. } => Reason::NotMember,
            NodeError::OutOfMemory { .. } => Reason::Memory,
            NodeError::Refusing(obstacle) => obstacle.reason,
            NodeError::DiskFull { .. } => local_disk_reason.unwrap_or(Reason::MajorityDiskFull),
            _ => local_disk_reason.unwrap_or(Reason::Other),
        };
        self.failed(reason, &error.to_string());
    }
}

/// Whether a command submits tasks or starts a run.
pub fn submits(command: &Command) -> bool {
    matches!(
        command,
        Command::Submit { .. }
            | Command::StartRun { .. }
            | Command::Keyed { write: KeyedWrite::Submit { .. }, .. }
    )
}
