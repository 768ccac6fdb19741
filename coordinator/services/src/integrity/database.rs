//! The database: the file reopened and read to its last row, then compared with memory.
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
pub(super) struct Kept<'a> {
    pub(super) days: u64,
    /// Whether finished tasks may have been deleted for their number, however young they are.
    pub(super) is_at_row_limit: &'a dyn Fn() -> bool,
}

pub(super) fn check(
    node: &Node,
    store: &Store,
    kept: Kept<'_>,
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
    compare(node, store, kept, pace, stop, checked)
}

/// What an error says of the file. A writer that had no time says nothing.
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
    kept: Kept<'_>,
    pace: DutyCycle,
    stop: &CancellationToken,
    checked: u64,
) -> Outcome {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    // A day's grace: what is about to be let go may be gone already.
    let kept_ms = i64::try_from(kept.days.saturating_sub(1)).unwrap_or(0).saturating_mul(86_400_000);
    let keep_from_ms = now_ms.saturating_sub(kept_ms);
    let mut after = 0;
    loop {
        let began = Instant::now();
        let Some((last, index, own)) = piece(node, after, keep_from_ms) else { break };
        match store.wait_for(index, LIMIT).and_then(|()| store.prints(after + 1, last)) {
            Ok(theirs) => {
                for (seq, there) in differing(&own, &theirs) {
                    if there.is_none() && own[&seq].result.is_some() && (kept.is_at_row_limit)() {
                        continue;
                    }
                    if let Some(why) = look_again(node, store, seq, keep_from_ms) {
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

/// The next tasks in memory: the last one's number, the index at which they were so, and what the
/// database has to hold of them.
fn piece(node: &Node, after: u64, keep_from_ms: i64) -> Option<(u64, u64, BTreeMap<u64, TaskFingerprint>)> {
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

/// PURE. The tasks of ours that the others do not hold like that.
fn differing<'a>(
    own: &'a BTreeMap<u64, TaskFingerprint>,
    theirs: &'a BTreeMap<u64, TaskFingerprint>,
) -> impl Iterator<Item = (u64, Option<&'a TaskFingerprint>)> {
    own.iter().filter_map(|(seq, print)| {
        let there = theirs.get(seq);
        // What ended since is ahead of us, and no fault.
        let same = there.is_some_and(|there| {
            there.spec == print.spec && (print.result.is_none() || there.result == print.result)
        });
        (!same).then_some((*seq, there))
    })
}

/// Looks at one task again, both sides at one index: it may have changed while it was compared.
fn look_again(node: &Node, store: &Store, seq: u64, keep_from_ms: i64) -> Option<String> {
    for _ in 0..3 {
        let (last, index, own) = piece(node, seq - 1, keep_from_ms)?;
        let own = own.get(&seq).filter(|_| last >= seq)?;
        store.wait_for(index, LIMIT).ok()?;
        let theirs = store.prints(seq, seq).ok()?;
        let (_, _, again) = piece(node, seq - 1, keep_from_ms)?;
        if again.get(&seq) != Some(own) {
            continue;
        }
        let own = BTreeMap::from([(seq, *own)]);
        return differing(&own, &theirs).next().map(|(seq, there)| match there {
            None => format!("task number {seq} is in memory, but not in the database"),
            Some(there) if there.spec != own[&seq].spec => {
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
        let print = |spec, result| TaskFingerprint { spec, result };
        let own = BTreeMap::from([
            (1, print(1, None)),
            (2, print(2, Some(5))),
            (3, print(3, Some(5))),
            (4, print(4, None)),
            (5, print(5, None)),
        ]);
        let theirs = BTreeMap::from([
            (1, print(1, Some(9))),
            (2, print(2, Some(5))),
            (3, print(3, Some(6))),
            (4, print(0, None)),
        ]);
        let found: Vec<u64> = differing(&own, &theirs).map(|(seq, _)| seq).collect();
        assert_eq!(found, [3, 4, 5]);
    }
}
