//! Finds a run's critical path, by walking back from the attempt that ended last.
//!
//! An attempt started when it did for one of two reasons. Either its worker had just finished another task of the run,
//! or the client had just submitted it, in answer to the last result. The path continues with that earlier attempt.

use super::Step;
use super::idleness::{Explanation, Idleness};
use super::work::Work;
use api::timeline::{Part, WaitReason};
use coordinator_store::RunWork;
use std::collections::BTreeMap;
use std::ops::Range;

/// The chain of attempts and waits that decided when the run ended.
#[derive(Debug, Default)]
pub(super) struct CriticalPath {
    /// The steps, from the run's start to its end.
    pub(super) steps: Vec<Step>,
    /// The positions of its attempts among all, in ascending order.
    pub(super) works: Vec<usize>,
    /// Whether one of its attempts had to wait for a slot that another task of the run held.
    pub(super) has_own_queue: bool,
}

/// Returns the critical path. `works` are in the order in which they ended, within the time `run`.
pub(super) fn critical(works: &[Work], stored: &RunWork, run: Range<i64>) -> CriticalPath {
    let mut by_worker: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (position, work) in works.iter().enumerate() {
        by_worker.entry(&work.attempt.worker_id).or_default().push(position);
    }
    let idleness = Idleness::of(stored);
    let mut walk = Walk { path: CriticalPath::default(), at_ms: run.end, idleness: &idleness };

    // After the last attempt, tasks may still have been waiting, as in a run that was cancelled.
    let last_end_ms = works.last().map_or(run.start, |work| work.to_ms);
    if let Some(since_ms) = stored.unstarted_since_ms {
        walk.idle_back_to(since_ms.clamp(last_end_ms, run.end), Part::Waiting, None);
    }

    let mut next = works.len().checked_sub(1);
    while let Some(position) = next {
        let work = &works[position];
        walk.idle_back_to(work.to_ms, Part::Other, None);
        walk.path.works.push(position);
        for step in work.steps.iter().rev() {
            walk.back_to(step.from_ms, step.part, None);
        }

        // Only attempts that come earlier in the list are candidates, so the walk ends even if some took no time.
        let worker = work.attempt.worker_id.as_str();
        let of_worker = &by_worker[worker];
        let ended_before = of_worker.partition_point(|at| *at < position && works[*at].to_ms <= work.from_ms);
        let slot_holder = of_worker[..ended_before].last().filter(|at| works[**at].to_ms > work.ready_ms);

        // A retry waits for its back-off, which more slots would not shorten.
        let waiting_part = if work.is_retry { Part::Reruns } else { Part::Waiting };
        let waited_since_ms = slot_holder.map_or(work.ready_ms, |at| works[*at].to_ms);
        walk.idle_back_to(waited_since_ms, waiting_part, Some(worker));

        walk.path.has_own_queue |= slot_holder.is_some();
        let last_result =
            || works[..position].partition_point(|work| work.to_ms <= waited_since_ms).checked_sub(1);
        next = slot_holder.copied().or_else(last_result);
    }

    // A client that finds no worker may wait for one before it submits anything.
    if let Some(joined_ms) = stored.worker_joined_ms {
        walk.idle_back_to(joined_ms.max(run.start), Part::Other, None);
        walk.idle_back_to(run.start, Part::Waiting, None);
    }
    walk.idle_back_to(run.start, Part::Other, None);

    walk.path.steps.reverse();
    walk.path.works.reverse();
    walk.path
}

/// A critical path that grows from its end to its beginning.
struct Walk<'a> {
    path: CriticalPath,
    /// Where the path begins so far.
    at_ms: i64,
    idleness: &'a Idleness<'a>,
}

impl<'a> Walk<'a> {
    /// Extends the path back to `from_ms`, unless it reaches that far already.
    fn back_to(&mut self, from_ms: i64, part: Part, reason: Option<WaitReason>) {
        if from_ms < self.at_ms {
            self.path.steps.push(Step { part, reason, from_ms, to_ms: self.at_ms });
            self.at_ms = from_ms;
        }
    }

    /// Like [`Self::back_to`], for a time in which nothing on the path ran. It counts as `part` unless it has an explanation.
    fn idle_back_to(&mut self, from_ms: i64, part: Part, worker: Option<&'a str>) {
        self.explain_back_to(from_ms, part, &self.idleness.explanations(part, worker));
    }

    /// The first explanation takes its periods, and leaves the gaps between them to the others.
    fn explain_back_to(&mut self, from_ms: i64, part: Part, explanations: &[Explanation]) {
        let Some((first, others)) = explanations.split_first() else {
            return self.back_to(from_ms, part, None);
        };

        let begun = first.periods.partition_point(|period| period.start < self.at_ms);
        for period in first.periods[..begun].iter().rev().take_while(|period| period.end > from_ms) {
            self.explain_back_to(period.end, part, others);
            self.back_to(period.start.max(from_ms), first.part, first.reason);
        }
        self.explain_back_to(from_ms, part, others);
    }
}
