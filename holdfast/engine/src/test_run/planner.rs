//! PURE. Keeps the tests that a run has not submitted yet, and decides when they go and in which batches.
//!
//! Only a *window* of batches is in the cluster: one for each slot, and some that wait behind those. The rest are
//! planned again when the number of slots changes, or when tests turn out faster or slower than expected. So no
//! submitted batch has to be taken back.
//!
//! A suite without a history begins with *samples*, which are small batches that show how long its tests take.
//!
//! Invariant: each test is handed out exactly once.

#[cfg(test)]
mod tests;

use super::plan::{PlannedTest, plan, plan_by_count, plan_in_order};
use std::collections::VecDeque;

/// From this many slots on, even a small suite begins with samples. On fewer, the additional start of the runner costs
/// more than an uneven split. It is also the number of slots that is assumed while there is no worker.
const MANY_SLOTS: usize = 8;
/// The most tests in a sample.
const MAX_SAMPLE_TESTS: usize = 8;
/// A sample has at most one part in this many of a slot's tests, unless it is a whole file.
const SAMPLES_PER_SLOT: usize = 8;
/// The slots that a run tries to fill at first. Other runs may have the rest, so the window grows only as batches start.
const FIRST_SLOTS: usize = 64;
/// The bounds on the number of batches that wait behind the running ones.
const MIN_AHEAD: usize = 16;
const MAX_AHEAD: usize = 2_000;
/// The rest is planned again once the slots or the pace have changed by this factor.
const REPLAN_FACTOR: f64 = 1.25;
/// The lowest pace that is believed. The first batches to end are the quickest, and say little about the others.
const MIN_PACE: f64 = 0.25;

/// What the planner knows about a suite.
#[derive(Debug, Clone, Default)]
pub struct Suite<'a> {
    pub tests: Vec<PlannedTest<'a>>,
    /// Whether the tests' durations come from earlier runs, and are not mere guesses.
    pub has_history: bool,
    /// The time that a batch takes in addition to its tests.
    pub start_seconds: f64,
    /// Whether the batches must follow the order of the listing.
    pub keeps_order: bool,
    /// Whether each file needs a batch of its own.
    pub runs_files_alone: bool,
}

/// The totals of the batches that have ended.
#[derive(Debug, Default)]
struct Seen {
    batches: usize,
    expected_seconds: f64,
    seconds: f64,
}

#[derive(Debug)]
pub struct Planner<'a> {
    suite: Suite<'a>,
    /// The batches that have not been handed out, as positions in the suite.
    unsent: VecDeque<Vec<usize>>,
    is_sampling: bool,
    /// The slots that the run can use now.
    slots: usize,
    /// The slots for which `unsent` was planned.
    planned_slots: usize,
    /// The *pace* for which `unsent` was planned: how many times longer the tests take than expected.
    planned_pace: f64,
    seen: Seen,
}

impl<'a> Planner<'a> {
    /// Plans the whole suite. `slots` is 0 if there is no worker yet.
    pub fn new(suite: Suite<'a>, slots: usize) -> Planner<'a> {
        let slots = if slots == 0 { MANY_SLOTS } else { slots };
        let mut planner = Planner {
            unsent: VecDeque::from([Vec::from_iter(0..suite.tests.len())]),
            suite,
            is_sampling: false,
            slots,
            planned_slots: slots,
            planned_pace: 1.0,
            seen: Seen::default(),
        };
        planner.plan_unsent();
        planner
    }

    /// Begins with samples if that pays. Only for a caller that reports results with [`Self::record`].
    pub fn with_samples(mut self) -> Planner<'a> {
        let is_small = self.slots < MANY_SLOTS && self.unsent.len() <= self.slots;
        self.is_sampling = !self.suite.has_history && !is_small;
        if self.is_sampling {
            self.plan_unsent();
        }
        self
    }

    pub fn is_sampling(&self) -> bool {
        self.is_sampling
    }

    /// The batches that have not been handed out, as they are planned at present.
    pub fn unsent(&self) -> &VecDeque<Vec<usize>> {
        &self.unsent
    }

    /// Notes how long the tests of a batch took, and how long the suite had said that they would.
    pub fn record(&mut self, expected_seconds: f64, seconds: f64) {
        self.seen.batches += 1;
        self.seen.expected_seconds += expected_seconds;
        self.seen.seconds += seconds;
    }

    /// Notes how many slots the run can use. If all workers are gone, their return is expected.
    pub fn set_slots(&mut self, slots: usize) {
        if slots > 0 {
            self.slots = slots;
        }
    }

    /// How many of the run's batches should be in the cluster, while this many are running.
    pub fn window(&self, running: usize) -> usize {
        // A draining worker still runs its batches, but its slots are not counted any more.
        let within_reach = self.slots.min(FIRST_SLOTS.max(2 * running)).max(running);
        if self.is_sampling {
            within_reach + within_reach / MANY_SLOTS
        } else {
            within_reach + within_reach.clamp(MIN_AHEAD, MAX_AHEAD)
        }
    }

    /// Hands out the next batch.
    pub fn take(&mut self) -> Option<Vec<usize>> {
        let has_enough_samples = self.is_sampling && self.has_seen_enough();
        if has_enough_samples {
            self.is_sampling = false;
        }

        let differs = |a: f64, b: f64| a.max(b) >= REPLAN_FACTOR * a.min(b);
        let is_outdated =
            differs(self.slots as f64, self.planned_slots as f64) || differs(self.pace(), self.planned_pace);
        if has_enough_samples || is_outdated {
            self.plan_unsent();
        }
        self.unsent.pop_front()
    }

    fn has_seen_enough(&self) -> bool {
        2 * self.seen.batches >= self.slots
    }

    fn pace(&self) -> f64 {
        let measured = self.seen.seconds / self.seen.expected_seconds;
        if self.has_seen_enough() && measured.is_finite() {
            measured.max(MIN_PACE)
        } else {
            self.planned_pace
        }
    }

    fn plan_unsent(&mut self) {
        self.planned_slots = self.slots;
        self.planned_pace = self.pace();

        let mut positions = Vec::from_iter(self.unsent.drain(..).flatten());
        positions.sort_unstable();
        let mut tests = Vec::from_iter(positions.iter().map(|at| self.suite.tests[*at].clone()));
        for test in &mut tests {
            test.seconds *= self.planned_pace;
        }

        let may_share_batch =
            |a: &usize, b: &usize| !self.suite.runs_files_alone || tests[*a].place == tests[*b].place;
        for batch in self.divide(&tests) {
            for part in batch.chunk_by(may_share_batch) {
                self.unsent.push_back(part.iter().map(|at| positions[*at]).collect());
            }
        }
    }

    /// Returns batches of these tests, as positions in `tests`.
    fn divide(&self, tests: &[PlannedTest<'_>]) -> Vec<Vec<usize>> {
        if self.is_sampling {
            // The tests of a file may rely on each other, so a small file stays whole unless that leaves slots idle.
            let tests_per_slot = tests.len() / self.slots;
            let size = (tests_per_slot / SAMPLES_PER_SLOT).clamp(1, MAX_SAMPLE_TESTS);
            let whole_file = tests_per_slot.min(MAX_SAMPLE_TESTS);
            return plan_by_count(tests, size, whole_file);
        }

        // Tests that seem too short to be worth a start may be long, if they have no history. So a start then counts as
        // no longer than one slot's share of the tests, which gives every slot a batch.
        let mut start_seconds = self.suite.start_seconds;
        if !self.suite.has_history {
            let total_seconds: f64 = tests.iter().map(|test| test.seconds).sum();
            start_seconds = start_seconds.min(total_seconds / self.slots as f64);
        }

        if self.suite.keeps_order {
            plan_in_order(tests, self.slots, start_seconds)
        } else {
            plan(tests, self.slots, start_seconds)
        }
    }
}
