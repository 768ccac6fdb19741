//! Reduces a run's attempts to a picture whose size does not grow with the run.

use super::work::Work;
use super::{in_a_row, totals};
use api::timeline::{LaneBar, SlotLane};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Range;

/// The most slots that are drawn.
const MAX_LANES: usize = 20;
/// About this many bars are drawn, in all lanes together.
const BAR_BUDGET: usize = 300;
/// The number of periods for which the running tasks are counted.
const PERIODS: i64 = 60;

/// The positions of the attempts that one slot ran, in order. It is never empty.
pub(super) type Slot = Vec<usize>;

/// Gives each attempt a slot of its worker. The cluster does not record slots, so this uses as few as possible.
pub(super) fn pack(works: &[Work]) -> Vec<Slot> {
    let mut by_start = Vec::from_iter(0..works.len());
    by_start.sort_by_key(|position| works[*position].from_ms);

    // Each worker's slots, by the time at which they become free.
    let mut free_at: BTreeMap<&str, BinaryHeap<Reverse<(i64, usize)>>> = BTreeMap::new();
    let mut slots: Vec<Slot> = Vec::new();
    for position in by_start {
        let work = &works[position];
        let of_worker = free_at.entry(&work.attempt.worker_id).or_default();
        let slot = match of_worker.peek() {
            Some(&Reverse((free_ms, slot))) if free_ms <= work.from_ms => {
                of_worker.pop();
                slot
            }
            _ => {
                slots.push(Slot::new());
                slots.len() - 1
            }
        };
        slots[slot].push(position);
        of_worker.push(Reverse((work.to_ms, slot)));
    }
    slots
}

pub(super) fn count_workers(works: &[Work]) -> usize {
    BTreeSet::from_iter(works.iter().map(|work| &work.attempt.worker_id)).len()
}

/// Draws the slots that have most of the critical path, and then those that finished last. `critical` is sorted.
pub(super) fn draw(
    mut slots: Vec<Slot>,
    works: &[Work],
    critical: &[usize],
    run: &Range<i64>,
) -> Vec<SlotLane> {
    let is_critical = |position: &usize| critical.binary_search(position).is_ok();
    let worker_of = |slot: &Slot| &works[slot[0]].attempt.worker_id;

    slots.sort_by_cached_key(|slot| {
        let on_path = slot.iter().filter(|position| is_critical(position)).map(|position| &works[*position]);
        let critical_ms: i64 = on_path.map(|work| work.to_ms - work.from_ms).sum();
        Reverse((critical_ms, works[slot[slot.len() - 1]].to_ms))
    });
    slots.truncate(MAX_LANES);
    slots.sort_by(|a, b| worker_of(a).cmp(worker_of(b)));

    // Short attempts that begin in one window of time become one bar.
    let windows = (BAR_BUDGET / slots.len().max(1)) as i64;
    let window_ms = (run.end - run.start) / windows + 1;
    let window = |position: &usize| (works[*position].from_ms - run.start) / window_ms;
    let is_crowded = slots.iter().map(Vec::len).sum::<usize>() > BAR_BUDGET;
    let share_a_bar = |a: &usize, b: &usize| is_crowded && window(a) == window(b);

    let bar = |positions: &[usize]| {
        let first = &works[positions[0]];
        let steps = match positions {
            [_] => first.steps.clone(),
            _ => {
                in_a_row(first.from_ms, totals(positions.iter().flat_map(|position| &works[*position].steps)))
            }
        };

        let mut bar = LaneBar::default();
        bar.task_id = first.attempt.task_id.clone();
        bar.attempts = positions.len() as u32;
        bar.tests = positions.iter().map(|position| works[*position].attempt.verdicts.count).sum();
        bar.is_critical = positions.iter().any(is_critical);
        bar.stretches = steps.iter().map(|step| step.stretch(run.start)).collect();
        bar
    };
    let lane =
        |slot: &Slot| SlotLane::new(worker_of(slot).clone(), slot.chunk_by(share_a_bar).map(bar).collect());
    slots.iter().map(lane).collect()
}

/// The mean number of attempts that were with workers, in each of [`PERIODS`] equal periods of `run`.
pub(super) fn running(works: &[Work], run: &Range<i64>) -> Vec<f64> {
    let border_ms = |period: i64| run.start + (run.end - run.start) * period / PERIODS;
    let mean = |period: i64| {
        let from_ms = border_ms(period);
        let to_ms = border_ms(period + 1);
        let overlap_ms = |work: &Work| (work.to_ms.min(to_ms) - work.from_ms.max(from_ms)).max(0);
        let busy_ms: i64 = works.iter().map(overlap_ms).sum();
        (busy_ms as f64 / (to_ms - from_ms).max(1) as f64 * 100.0).round() / 100.0
    };
    (0..PERIODS).map(mean).collect()
}
