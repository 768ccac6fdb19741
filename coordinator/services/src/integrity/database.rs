//! The database check: reopens the file, reads every row, compares the tasks with those in memory, and counts the others.
//!
//! The file is closed and opened first, since DuckDB checks a block when it reads it from the
//! disk, and what it has in memory would hide the damage.

use super::{DutyCycle, Outcome};
use crate::history::census;
use api::history::HistoryState;
use coordinator_node::Node;
use coordinator_node::capacity::give_memory_back;
use coordinator_store::{Store, StoreError, TaskFingerprint, prints_of};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// How long the check waits for a running transfer or migration of the history to end.
const COPY_WAIT: Duration = Duration::from_secs(5);
/// Tasks compared at once.
const TASKS_AT_ONCE: usize = 1024;
/// How long the store's writer may take to reopen the file, or to reach a log index.
const WRITER_LIMIT: Duration = Duration::from_secs(60);

/// Reports the progress after each step, and pauses. Fails if the check must stop.
type Step<'a> = &'a mut dyn FnMut(String) -> Result<(), StoreError>;

/// Checks the database at this pace. Damage does not count if the database was rebuilt during the check.
pub(super) fn check(
    node: &Node,
    store: &Store,
    pace: DutyCycle,
    stop: &CancellationToken,
    progress: &dyn Fn(String),
) -> Outcome {
    let is_copying = || matches!(store.history().state, HistoryState::Filling | HistoryState::Migrating);
    let deadline = Instant::now() + COPY_WAIT;
    while is_copying() && Instant::now() < deadline {
        let was_stopped = super::sleep(stop, Duration::from_millis(50));
        if was_stopped {
            break;
        }
    }

    let generation = store.generation();
    let health = store.health();
    if health.damaged {
        return Outcome::Damaged(0, health.detail);
    }
    // Reopening the file writes a checkpoint, so the check needs a disk and a database that take writes.
    if let Some(obstacle) = node.disk_obstacle() {
        return Outcome::CouldNotRun(0, obstacle.detail);
    }
    if !health.healthy {
        return Outcome::CouldNotRun(0, health.detail);
    }

    let mut began = Instant::now();
    let outcome = examine(node, store, &mut |text| {
        progress(text);
        let may_continue = pace.pause(began.elapsed(), stop) && generation == store.generation();
        began = Instant::now();
        if may_continue { Ok(()) } else { Err(StoreError::Interrupted) }
    });
    // Clear the store's request for a check, which this check's own reads may have set.
    store.take_check_request();

    match outcome.unwrap_or_else(|error| outcome_of_error(&error)) {
        _ if stop.is_cancelled() => Outcome::Stopped,
        Outcome::Damaged(checked, _) if generation != store.generation() => {
            Outcome::CouldNotRun(checked, "the database was rebuilt meanwhile".into())
        }
        outcome => outcome,
    }
}

fn outcome_of_error(error: &StoreError) -> Outcome {
    if error.is_damage() {
        Outcome::Damaged(0, error.to_string())
    } else {
        Outcome::CouldNotRun(0, error.to_string())
    }
}

/// Reads every row, compares the tasks in memory, and counts the tasks that have left memory.
fn examine(node: &Node, store: &Store, step: Step) -> Result<Outcome, StoreError> {
    let total = store.reopen(WRITER_LIMIT)?;
    // Reopening has freed DuckDB's cache. Return that memory to the system before another thread fills a new cache.
    give_memory_back();
    let checked =
        store.verify(|rows| step(format!("checked {rows} of {} rows of the database", total.max(rows))))?;

    if let Some(why) = compare(node, store, step)? {
        return Ok(Outcome::Damaged(checked, why));
    }

    if store.history_may_be_incomplete() {
        let why = format!("the history is incomplete: {}", store.history().detail);
        return Ok(Outcome::CouldNotRun(checked, why));
    }
    if census::can_count(node, store) {
        let absent =
            census::absent(node, store, |seq| step(format!("counted the tasks up to number {seq}")))?;
        let missing = store.coverage().missing(&absent);
        if !missing.is_empty() {
            store.doubt_history()?;
            let why = format!("{} finished tasks are missing; the node looks for them now", missing.count());
            return Ok(Outcome::CouldNotRun(checked, why));
        }
    }
    Ok(Outcome::Sound(checked))
}

/// How the database differs from memory, if it does.
fn compare(node: &Node, store: &Store, step: Step) -> Result<Option<String>, StoreError> {
    let mut after = 0;
    while let Some((last, index, in_memory)) = read_tasks(node, after, TASKS_AT_ONCE) {
        store.wait_for(index, WRITER_LIMIT)?;
        let stored = store.prints(in_memory.keys().copied())?;
        let pruned_through = store.coverage().pruned_through;
        for (seq, row) in differing(&in_memory, &stored) {
            // Retention may delete a task that is still in memory. A `spec` of 0 stands for a deleted submission.
            let is_pruned = seq <= pruned_through && row.is_none_or(|row| row.spec == 0);
            if !is_pruned && let Some(why) = recheck(node, store, seq)? {
                return Ok(Some(why));
            }
        }
        after = last;
        step(format!("compared the tasks up to number {last} with memory"))?;
    }
    Ok(None)
}

/// Reads the next tasks in memory. Returns the last one's number, the applied index, and the fingerprints
/// that the database must have.
fn read_tasks(node: &Node, after: u64, count: usize) -> Option<(u64, u64, BTreeMap<u64, TaskFingerprint>)> {
    let ((tasks, last), index) = {
        let machine = node.machine();
        (machine.tasks_after(after, count), machine.applied_index())
    };
    let mut effects = Vec::new();
    tasks.effects(&mut effects);
    Some((last?, index, prints_of(&effects)))
}

/// PURE. The tasks in memory that the database lacks or holds differently.
fn differing<'a>(
    in_memory: &'a BTreeMap<u64, TaskFingerprint>,
    stored: &'a BTreeMap<u64, TaskFingerprint>,
) -> impl Iterator<Item = (u64, Option<&'a TaskFingerprint>)> {
    in_memory.iter().filter_map(|(seq, fingerprint)| {
        let row = stored.get(seq);
        // The database may hold a result that arrived after memory was read.
        let same = row.is_some_and(|row| {
            row.spec == fingerprint.spec && (fingerprint.result.is_none() || row.result == fingerprint.result)
        });
        (!same).then_some((*seq, row))
    })
}

/// Compares one task again, with both sides at one index: the task may have changed while it was compared.
fn recheck(node: &Node, store: &Store, seq: u64) -> Result<Option<String>, StoreError> {
    for _ in 0..3 {
        let Some((_, index, in_memory)) = read_tasks(node, seq - 1, 1).filter(|(last, ..)| *last == seq)
        else {
            break;
        };
        store.wait_for(index, WRITER_LIMIT)?;
        let stored = store.prints([seq])?;
        // Try again if the database is ahead of the state machine, or if the task has changed meanwhile.
        if !census::can_count(node, store)
            || read_tasks(node, seq - 1, 1).is_none_or(|(.., again)| again != in_memory)
        {
            continue;
        }
        return Ok(differing(&in_memory, &stored).next().map(|(seq, row)| match row {
            None => format!("task number {seq} is in memory, but not in the database"),
            Some(row) if row.spec != in_memory[&seq].spec => {
                format!("the database has different data for the submission of task number {seq}")
            }
            Some(_) => format!("the database has a different result for task number {seq}"),
        }));
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wrong_content_is_damage() {
        for obstacle in [
            StoreError::Busy { seconds: 60 },
            StoreError::Behind { index: 2, applied_index: 1 },
            StoreError::Absent { why: "the file is not open".into() },
            StoreError::Open { path: "db".into(), why: "Out of Memory Error".into() },
        ] {
            assert!(matches!(unreadable(&obstacle), Outcome::CouldNotRun(..)), "{obstacle}");
        }
        assert!(matches!(
            unreadable(&StoreError::BadText { why: "its checksum".into() }),
            Outcome::Damaged(..)
        ));
    }

    #[test]
    fn what_ended_since_is_no_difference() {
        let fingerprint = |spec, result| TaskFingerprint { spec, result };
        let in_memory = BTreeMap::from([
            (1, fingerprint(1, None)),
            (2, fingerprint(2, Some(5))),
            (3, fingerprint(3, Some(5))),
            (4, fingerprint(4, None)),
            (5, fingerprint(5, None)),
        ]);
        let stored = BTreeMap::from([
            (1, fingerprint(1, Some(9))),
            (2, fingerprint(2, Some(5))),
            (3, fingerprint(3, Some(6))),
            (4, fingerprint(0, None)),
        ]);
        let found: Vec<u64> = differing(&in_memory, &stored).map(|(seq, _)| seq).collect();
        assert_eq!(found, [3, 4, 5]);
    }
}
