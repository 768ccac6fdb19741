//! Applies the limits of the history: its age, its number of tasks and its number of verdicts.
//!
//! Invariant: history is deleted for its age only by the *believed* time, which has passed the checks in
//! [`super::retention_clock`]. The limits by number need no clock, so they always apply.
//!
//! A *milestone* records the log index at a believed time. Entries after that index are known to be newer than that
//! time, even if their leader's clock was behind. While a milestone is within the retention period, the store deletes no
//! row after its index for its age. The store keeps the milestones and the believed time in its *coverage* file.
//!
//! For example, a milestone says that the log was at index 100 yesterday. A row from index 120 is then at most a day old,
//! even if a slow clock dated it last year.

use super::retention_clock::{JumpWatch, Reading, corrected_time, time_of_majority};
use super::{Checker, DutyCycle, Integrity};
use api::history::HistoryState;
use coordinator_core::machine::wall;
use coordinator_store::{AgeLimit, Milestone, Retention};
use program::condition::Reason;
use program::units::Span;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often old history is deleted.
pub(super) const PRUNE_INTERVAL: Duration = Duration::from_secs(60);
/// How long one batch of pruning may wait for the writer.
const PRUNE_LIMIT: Duration = Duration::from_secs(60);
/// How far the believed time moves before it is saved again.
const SAVE_STEP_MS: u64 = 600_000;
/// The process may have written history before it created this service, but not more than this long before.
const START_MARGIN_MS: i64 = 60_000;
/// The number of milestones per retention period. A task that a slow clock has dated too early is protected only by the
/// last milestone before it. So the task may be deleted too soon, by at most the time between two milestones.
const MILESTONES: i64 = 100;
/// The share of one core that pruning may use.
const PRUNE_SHARE: f64 = 0.2;
const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

/// What a node knows about the current time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Present {
    /// It is this time, in Unix milliseconds.
    Known(i64),
    /// The clocks say `wall_ms`, after a jump of `by_ms` that no operator has confirmed.
    Jumped { wall_ms: i64, by_ms: i64 },
    /// The clocks of a majority of the voters can't be read.
    Unknown,
}

/// What the store has saved about the clocks.
#[derive(Debug, Clone, Copy)]
struct SavedTime {
    /// The believed time, in Unix milliseconds. `None` if none has been saved.
    believed_ms: Option<i64>,
    /// Whether the clocks had made a jump that no operator had confirmed.
    had_jumped: bool,
}

impl Integrity {
    /// The config's `db_retention_days` and `db_retention_rows`.
    pub(crate) fn retention(&self) -> (u64, u64) {
        let config = self.inner.config.config();
        (config.db_retention_days, config.db_retention_rows)
    }

    /// The retention period: `db_retention_days` in milliseconds.
    fn retention_period_ms(&self) -> i64 {
        let days = self.inner.config.config().db_retention_days;
        i64::try_from(days).unwrap_or(i64::MAX).saturating_mul(DAY_MS)
    }

    /// Whether the history is being copied. Until all rows are there, the node can't tell which rows are the oldest.
    fn is_copying_history(&self) -> bool {
        matches!(self.inner.store.history().state, HistoryState::Filling | HistoryState::Migrating)
    }

    /// The voters' clocks that can be read, and the number of voters.
    fn voters_clocks(&self, own_ms: i64) -> (Vec<i64>, usize) {
        let node = &self.inner.node;
        let peers_ms = node.transport().map(|transport| transport.peer_clocks_ms()).unwrap_or_default();

        let mut voters = node.member_standings();
        voters.retain(|member| member.voter);
        let readings_ms = voters
            .iter()
            .filter_map(|voter| if voter.own { Some(own_ms) } else { peers_ms.get(&voter.raft_id).copied() });
        (readings_ms.collect(), voters.len())
    }

    /// Reads the time that a majority of the voters has reached. `None` if too few of their clocks can be read.
    fn read_clocks(&self) -> Option<Reading> {
        let (readings_ms, voters) = self.voters_clocks(jiff::Timestamp::now().as_millisecond());
        Some(Reading {
            wall_ms: time_of_majority(readings_ms, voters)?,
            uptime: self.inner.created_at.elapsed(),
            has_single_voter: voters == 1,
        })
    }

    /// Makes access tokens expire by the majority's time, if that contradicts this node's clock. Does nothing if there
    /// is only one voter.
    pub(super) fn share_time_of_majority(&self) {
        let own_ms = jiff::Timestamp::now().as_millisecond();
        let (readings_ms, voters) = self.voters_clocks(own_ms);
        if voters > 1
            && let Some(now_ms) = corrected_time(own_ms, readings_ms, voters)
        {
            coordinator_config::access::token::clock::follow(wall(now_ms));
        }
    }

    /// Believes the clocks' current time, because an operator has confirmed it.
    pub(crate) fn confirm_clock(&self) {
        if let Some(reading) = self.read_clocks() {
            *self.inner.jump_watch.lock() = Some(JumpWatch::believing(reading));
        }
    }

    /// Reads the voters' clocks and checks them for a jump. Also saves the believed time and a milestone, if they are due.
    pub(crate) fn check_clocks(&self) -> Present {
        let keep_ms = self.retention_period_ms();
        let mut jump_watch = self.inner.jump_watch.lock();
        let Some(reading) = self.read_clocks() else { return Present::Unknown };
        let saved = self.inner.store.read_coverage(|coverage| SavedTime {
            believed_ms: coverage.believed_ms,
            had_jumped: coverage.had_jumped,
        });

        let watch = match &mut *jump_watch {
            Some(watch) => watch,
            None => {
                let Some(watch) = self.begin_jump_watch(reading, saved, keep_ms) else {
                    return Present::Unknown;
                };
                jump_watch.insert(watch)
            }
        };
        let jump_ms = watch.jump_ms(reading, keep_ms);
        self.save_time_if_outdated(saved, reading, jump_ms);

        if let Some(by_ms) = jump_ms {
            return Present::Jumped { wall_ms: reading.wall_ms, by_ms };
        }
        // A milestone needs a time that other voters confirm, so a single voter records none.
        if !reading.has_single_voter {
            self.note_milestone(reading.wall_ms);
        }
        Present::Known(reading.wall_ms)
    }

    /// Begins to watch for jumps, with the first reading since the start. Returns `None` if the reading has to be compared
    /// with the history, and the history is not available.
    fn begin_jump_watch(&self, reading: Reading, saved: SavedTime, keep_ms: i64) -> Option<JumpWatch> {
        let last_known_ms = if reading.has_single_voter {
            // A single voter can't tell a long stop from a clock that is ahead, so it always needs an earlier time.
            Some(saved.believed_ms.or_else(|| self.last_written_ms())?)
        } else if saved.had_jumped {
            // A restart does not confirm a jump.
            saved.believed_ms
        } else {
            // Believe the majority's first reading.
            None
        };
        Some(JumpWatch::begin(reading, last_known_ms, keep_ms))
    }

    /// Saves the believed time for the next start, if it has moved far enough or a jump has begun or ended.
    fn save_time_if_outdated(&self, saved: SavedTime, reading: Reading, jump_ms: Option<i64>) {
        let store = &self.inner.store;
        let believed_ms = reading.wall_ms - jump_ms.unwrap_or(0);
        let has_jumped = jump_ms.is_some();

        let is_outdated = saved.had_jumped != has_jumped
            || saved.believed_ms.is_none_or(|saved_ms| saved_ms.abs_diff(believed_ms) >= SAVE_STEP_MS);
        if is_outdated
            && store.health_in_memory().healthy
            && let Err(error) = store.save_believed_time(believed_ms, has_jumped)
        {
            // The next call tries again.
            tracing::debug!(%error, "can't save the time for the retention of history");
        }
    }

    /// Notes from time to time how far the log has come, so that later entries count as recent even if their leader's
    /// clock is behind.
    fn note_milestone(&self, now_ms: i64) {
        let Checker { node, store, .. } = &*self.inner;
        let keep_ms = self.retention_period_ms();
        let last = store.read_coverage(|coverage| coverage.milestones.last().copied());
        if last.is_some_and(|last| now_ms.abs_diff(last.at_ms) < (keep_ms / MILESTONES).unsigned_abs()) {
            return;
        }

        // A milestone claims that all entries after its index are new. While the node is catching up, old entries still
        // follow its applied index, so it must record no milestone.
        let view = node.view();
        let applied_index = node.applied_index();
        let is_current = view.leader.is_some() && applied_index >= view.commit_index;
        if !is_current || self.is_copying_history() || !store.health_in_memory().healthy {
            return;
        }

        // A milestone protects only the entries after its index. So a new cluster's first milestone gets index 0, which
        // also protects the tasks that finished before this call.
        let is_new_cluster = last.is_none() && {
            let machine = node.machine();
            let has_had_no_task = machine.last_seq() == 0;
            // Tasks are numbered from 1.
            let has_first_task_in_memory = !machine.seqs_between(1, 1).is_empty();
            has_had_no_task || has_first_task_in_memory
        };
        let index = if is_new_cluster { 0 } else { applied_index };
        if let Err(error) = store.add_milestone(Milestone { at_ms: now_ms, index }, keep_ms) {
            // The next call tries again.
            tracing::debug!(%error, "can't save how far the log has come");
        }
    }

    /// When the history was last written before this start, or else the time of this start. This is the fallback for the
    /// saved time, which earlier releases and backups lack. `None` while the history is being copied or can't be read.
    fn last_written_ms(&self) -> Option<i64> {
        if self.is_copying_history() {
            return None;
        }

        let started_ms = self.inner.created_at_ms;
        let newest_ms = self.inner.store.newest_history_before(started_ms - START_MARGIN_MS).ok()?;
        Some(newest_ms.unwrap_or(started_ms))
    }

    /// Raises a condition while a jump of the clock keeps history that would otherwise be deleted.
    pub(super) fn report_suspension(&self, present: Present) {
        let suspended = Reason::RetentionSuspended.about("history");
        let Present::Jumped { wall_ms, by_ms } = present else { return suspended.clear() };

        let store = &self.inner.store;
        let limit_ms = wall_ms.saturating_sub(self.retention_period_ms());
        let nothing_is_too_old = matches!(store.newest_history_before(limit_ms), Ok(None));
        if nothing_is_too_old {
            return suspended.clear();
        }

        let count =
            store.tasks_ended_before(limit_ms).map(|tasks| format!(" ({tasks} in all)")).unwrap_or_default();
        let [today, limit] = [wall_ms, limit_ms].map(|at_ms| wall(at_ms).strftime("%Y-%m-%d").to_string());
        suspended.raise(
            format!(
                "history is kept beyond db_retention_days, because the clock has jumped {} ahead, or the node was stopped \
                 for that long. Its date is now {today}, by which the tasks that ended before {limit} are too old{count}",
                roughly(by_ms)
            ),
            format!(
                "Check the date on the node's host, and correct it if it is wrong. If it is right, run `{}` on any \
                 host, which deletes the history that is older than db_retention_days.",
                self.inner.node.repair_command_line("clean-up")
            ),
        );
    }

    /// Deletes history that is past its retention, as far as that is possible now.
    pub(crate) fn prune(&self, present: Present, stop: &CancellationToken, progress: impl Fn(u64)) -> Pruned {
        self.report_suspension(present);
        if self.is_copying_history() {
            return Pruned { rows: 0, obstacle: Some(PruneObstacle::CopyingHistory) };
        }

        let config = self.inner.config.config();
        // After a jump, use the clocks' time minus the jump. That time still advances, so the history stays bounded
        // even if no operator ever confirms the date.
        let now_ms = match present {
            Present::Known(now_ms) => Some(now_ms),
            Present::Jumped { wall_ms, by_ms } => Some(wall_ms - by_ms),
            Present::Unknown => None,
        };
        let age = now_ms.map(|now_ms| AgeLimit { now_ms, keep_ms: self.retention_period_ms() });
        let retention = Retention {
            age,
            keep_tasks: config.db_retention_rows,
            keep_verdicts: config.db_retention_verdicts,
        };

        let mut deleted = 0;
        let obstacle = loop {
            let health = self.inner.store.health();
            if !health.healthy {
                break Some(PruneObstacle::Unhealthy(health.detail));
            }
            if stop.is_cancelled() {
                break Some(PruneObstacle::Cancelled);
            }

            let began = std::time::Instant::now();
            match self.inner.store.prune(retention, PRUNE_LIMIT) {
                Ok(0) => break None,
                Ok(rows) => deleted += rows,
                Err(error) => {
                    Reason::CannotTidy.about("retention").recur(
                        PRUNE_INTERVAL + PRUNE_LIMIT,
                        format!("can't delete old history; retrying: {error}"),
                        "Fix what the error names.",
                    );
                    break Some(PruneObstacle::Failed(error.to_string()));
                }
            }
            progress(deleted);
            if !DutyCycle::share(PRUNE_SHARE).pause(began.elapsed(), stop) {
                break Some(PruneObstacle::Cancelled);
            }
        };

        if deleted > 0 {
            tracing::info!(rows = deleted, "deleted old history");
        }
        Pruned { rows: deleted, obstacle }
    }
}

/// How far the deletion of old history has come.
#[derive(Debug)]
pub(crate) struct Pruned {
    pub rows: u64,
    /// Why history that is past its retention may remain.
    pub obstacle: Option<PruneObstacle>,
}

/// What has kept old history from being deleted.
#[derive(Debug)]
pub(crate) enum PruneObstacle {
    /// The node is fetching or converting its history.
    CopyingHistory,
    /// The store takes no writes. The text is its state, and what to do.
    Unhealthy(String),
    /// The store has answered with this error.
    Failed(String),
    Cancelled,
}

/// A jump in the nearest whole days, or in hours if it is short.
fn roughly(jump_ms: i64) -> Span {
    let unit_ms = if jump_ms < 2 * DAY_MS { HOUR_MS } else { DAY_MS };
    let rounded_ms = (jump_ms + unit_ms / 2) / unit_ms * unit_ms;
    Span::from_millis(rounded_ms.unsigned_abs())
}
