//! The database check: reopens the file, reads every row, and compares the tasks with those in memory.
//!
//! The file is closed and opened first, since DuckDB checks a block when it reads it from the
//! disk, and what it has in memory would hide the damage.

use super::{DutyCycle, Outcome};
use coordinator_core::machine::Effect;
use coordinator_node::Node;
use coordinator_store::{Store, StoreError, TaskFingerprint, prints_of};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Rows read at once.
const ROWS: u64 = 20_000;
/// Tasks compared at once.
const TASKS: usize = 256;
/// How long the writer may take for a chore, and to catch up.
const LIMIT: Duration = Duration::from_secs(60);

/// Which finished tasks the database has to hold.
#[derive(Clone, Copy)]
pub(super) struct Retained<'a> {
    pub(super) days: u64,
    /// Whether finished tasks may have been deleted for their number, however young they are.
    pub(super) is_at_row_limit: &'a dyn Fn() -> bool,
}

pub(super) fn check(
    node: &Node,
    store: &Store,
    retained: Retained<'_>,
    pace: DutyCycle,
    stop: &CancellationToken,
) -> Outcome {
    let health = store.health();
    if health.blocked {
        return Outcome::Unread(0, health.detail);
    }
    // Reopening the file writes a checkpoint.
    if let Some(obstacle) = node.disk_obstacle() {
        return Outcome::Unread(0, obstacle.detail);
    }
    if !health.healthy {
        return Outcome::Damaged(0, health.detail);
    }
    let mut checked = 0;
    let read = store.reopen(LIMIT).and_then(|rows| {
        checked = rows;
        for table in Store::tables().0 {
            let mut from = 0;
            loop {
                let began = Instant::now();
                let more = store.read_rows(table, from, ROWS)?;
                from += ROWS;
                if !pace.pause(began.elapsed(), stop) {
                    return Ok(false);
                }
                if !more {
                    break;
                }
            }
        }
        Ok(true)
    });
    match read {
        Ok(true) => {}
        Ok(false) => return Outcome::Stopped,
        Err(error) => return unreadable(checked, &error),
    }
    compare(node, store, retained, pace, stop, checked)
}

/// Classifies a store error. A busy or blocked writer is no evidence of damage.
fn unreadable(checked: u64, error: &StoreError) -> Outcome {
    match error {
        StoreError::Busy { .. } => Outcome::Unread(checked, error.to_string()),
        _ if error.is_blocked() => Outcome::Unread(checked, error.to_string()),
        _ => Outcome::Damaged(checked, error.to_string()),
    }
}

fn compare(
    node: &Node,
    store: &Store,
    retained: Retained<'_>,
    pace: DutyCycle,
    stop: &CancellationToken,
    checked: u64,
) -> Outcome {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    // A day's grace: what is about to be deleted may be gone already.
    let retained_ms = i64::try_from(retained.days.saturating_sub(1)).unwrap_or(0).saturating_mul(86_400_000);
    let keep_from_ms = now_ms.saturating_sub(retained_ms);
    let mut after = 0;
    loop {
        let began = Instant::now();
        let Some((last, index, in_memory)) = read_tasks(node, after, keep_from_ms) else { break };
        match store.wait_for(index, LIMIT).and_then(|()| store.prints(after + 1, last)) {
            Ok(stored) => {
                for (seq, row) in differing(&in_memory, &stored) {
                    if row.is_none() && in_memory[&seq].result.is_some() && (retained.is_at_row_limit)() {
                        continue;
                    }
                    if let Some(why) = recheck(node, store, seq, keep_from_ms) {
                        return Outcome::Damaged(checked, why);
                    }
                }
            }
            Err(StoreError::Behind { .. }) => {
                return Outcome::Sound(
                    checked,
                    "skipped the comparison with memory: the database is behind".into(),
                );
            }
            Err(error) => return unreadable(checked, &error),
        }
        after = last;
        if !pace.pause(began.elapsed(), stop) {
            return Outcome::Stopped;
        }
    }
    Outcome::Sound(checked, String::new())
}

/// Reads the next tasks in memory. Returns the last one's number, the applied index, and the fingerprints
/// that the database must have.
fn read_tasks(
    node: &Node,
    after: u64,
    keep_from_ms: i64,
) -> Option<(u64, u64, BTreeMap<u64, TaskFingerprint>)> {
    let (last, index, mut effects) = {
        let machine = node.machine();
        let (tasks, last) = machine.tasks_after(after, TASKS);
        let mut effects = Vec::new();
        tasks.effects(&mut effects);
        (last?, machine.applied_index(), effects)
    };
    let old = |effect: &Effect| match effect {
        Effect::TaskFinished { spec, finished_wall_ms, .. } if *finished_wall_ms < keep_from_ms => {
            Some(spec.seq)
        }
        _ => None,
    };
    let leaving: Vec<u64> = effects.iter().filter_map(old).collect();
    effects.retain(|effect| match effect {
        Effect::TaskSubmitted { spec } | Effect::TaskFinished { spec, .. } => !leaving.contains(&spec.seq),
        _ => true,
    });
    Some((last, index, prints_of(&effects)))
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
fn recheck(node: &Node, store: &Store, seq: u64, keep_from_ms: i64) -> Option<String> {
    for _ in 0..3 {
        let (last, index, in_memory) = read_tasks(node, seq - 1, keep_from_ms)?;
        let in_memory = in_memory.get(&seq).filter(|_| last >= seq)?;
        store.wait_for(index, LIMIT).ok()?;
        let stored = store.prints(seq, seq).ok()?;
        let (_, _, again) = read_tasks(node, seq - 1, keep_from_ms)?;
        if again.get(&seq) != Some(in_memory) {
            continue;
        }
        let in_memory = BTreeMap::from([(seq, *in_memory)]);
        return differing(&in_memory, &stored).next().map(|(seq, row)| match row {
            None => format!("task number {seq} is in memory, but not in the database"),
            Some(row) if row.spec != in_memory[&seq].spec => {
                format!("the database has different data for the submission of task number {seq}")
            }
            Some(_) => format!("the database has a different result for task number {seq}"),
        });
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_that_had_no_time_is_no_damage() {
        assert!(matches!(unreadable(3, &StoreError::Busy { seconds: 60 }), Outcome::Unread(3, _)));
        let closed = StoreError::Absent { why: "the file is not open".into() };
        assert!(matches!(unreadable(3, &closed), Outcome::Damaged(3, _)));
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
