//! Runs the planner and the follow-ups of lost batches against a simulated fleet.

use super::*;
use crate::test_run::unfinished_batches::Batch;
use runners::{ListedTest, Listing, Runner};

const START_SECONDS: f64 = 0.1;
/// The time between two polls of the client.
const TICK_SECONDS: f64 = 0.05;

struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }
}

#[derive(Default)]
struct Slot {
    /// Its batch, and when that ends.
    work: Option<(Batch, f64)>,
    is_draining: bool,
}

struct Simulation {
    planner: Planner<'static>,
    seconds: Vec<f64>,
    slots: Vec<Slot>,
    waiting: VecDeque<Batch>,
    /// How many verdicts each test has got.
    verdicts: Vec<u32>,
    most_open: usize,
    now: f64,
}

fn positions(batch: &Batch) -> Vec<usize> {
    batch.tests.iter().map(|listed| listed.test.parse().unwrap()).collect()
}

fn suite(seconds: &[f64], has_history: bool) -> Suite<'static> {
    let test = |seconds: &f64| {
        let seconds = if has_history { *seconds } else { 0.03 };
        PlannedTest { place: "file", seconds, bytes: 40, group: None }
    };
    Suite {
        tests: seconds.iter().map(test).collect(),
        has_history,
        start_seconds: START_SECONDS,
        ..Suite::default()
    }
}

impl Simulation {
    fn new(suite: Suite<'static>, seconds: &[f64], slots: usize) -> Simulation {
        Simulation {
            planner: Planner::new(suite, slots).with_samples(),
            seconds: seconds.to_vec(),
            slots: (0..slots).map(|_| Slot::default()).collect(),
            waiting: VecDeque::new(),
            verdicts: vec![0; seconds.len()],
            most_open: 0,
            now: 0.0,
        }
    }

    /// Lets one tick pass. Returns false once the run is over.
    fn tick(&mut self) -> bool {
        let sum = |batch: &Batch| positions(batch).iter().map(|at| self.seconds[*at]).sum::<f64>();
        for slot in &mut self.slots {
            if let Some((batch, _)) = slot.work.take_if(|(_, end)| *end <= self.now) {
                let expected = positions(&batch).iter().map(|at| self.planner.suite.tests[*at].seconds).sum();
                self.planner.record(expected, sum(&batch));
                positions(&batch).into_iter().for_each(|at| self.verdicts[at] += 1);
            }
            if slot.work.is_none()
                && !slot.is_draining
                && let Some(batch) = self.waiting.pop_front()
            {
                let end = self.now + START_SECONDS + sum(&batch);
                slot.work = Some((batch, end));
            }
        }
        self.slots.retain(|slot| slot.work.is_some() || !slot.is_draining);

        self.planner.set_slots(self.slots.iter().filter(|slot| !slot.is_draining).count());
        let running = self.slots.iter().filter(|slot| slot.work.is_some()).count();
        while running + self.waiting.len() < self.planner.window(running)
            && let Some(positions) = self.planner.take()
        {
            let tests = positions.iter().map(|at| ListedTest { test: at.to_string(), place: String::new() });
            self.waiting.push_back(Batch::of(tests.collect()));
        }

        self.most_open = self.most_open.max(running + self.waiting.len());
        self.now += TICK_SECONDS;
        running + self.waiting.len() > 0
    }

    fn lose(&mut self, slot: usize) {
        let Some((batch, _)) = self.slots.swap_remove(slot).work else { return };
        match batch.follow_ups(
            batch.tests.clone(),
            true,
            Runner::Pytest,
            self.slots.len(),
            &Listing::default(),
        ) {
            Some(batches) => self.waiting.extend(batches),
            // A test that keeps losing its worker ends as an error.
            None => positions(&batch).into_iter().for_each(|at| self.verdicts[at] += 1),
        }
    }

    /// Runs to the end, and returns the run's duration as a multiple of the shortest possible.
    fn finish(&mut self) -> f64 {
        while self.tick() {}
        self.now / (START_SECONDS + self.seconds.iter().sum::<f64>() / self.slots.len() as f64)
    }
}

#[test]
fn every_test_gets_one_verdict_while_workers_join_drain_and_vanish() {
    for seed in 0..100 {
        let mut dice = Dice(seed);
        let seconds = Vec::from_iter((0..dice.below(1_000)).map(|_| dice.below(1_000) as f64 / 1e3));
        let mut suite = Suite { keeps_order: seed % 3 == 0, ..suite(&seconds, seed % 2 == 0) };
        for test in suite.tests.iter_mut().step_by(20) {
            test.group = Some(dice.below(5));
        }
        let mut run = Simulation::new(suite, &seconds, dice.below(20));

        while run.tick() {
            let count = run.slots.len();
            match dice.below(30) {
                0 => run.slots.resize_with(count + dice.below(12), Slot::default),
                1 | 2 if count > 0 => run.slots[dice.below(count)].is_draining = true,
                3 | 4 if count > 0 => run.lose(dice.below(count)),
                _ => {}
            }
        }

        assert_eq!(run.verdicts, vec![1; seconds.len()], "seed {seed}");
    }
}

#[test]
fn a_run_keeps_500_slots_busy_with_a_bounded_window() {
    let mut dice = Dice(1);
    let uneven = Vec::from_iter((0..30_000).map(|_| dice.below(100).pow(2) as f64 / 3e3));
    for seconds in [vec![15.0; 500], vec![5.0; 2_000], uneven] {
        for (has_history, limit) in [(false, 1.3), (true, 1.1)] {
            let mut run = Simulation::new(suite(&seconds, has_history), &seconds, 500);

            let ratio = run.finish();

            assert!(ratio <= limit, "{} tests, history {has_history}: {ratio:.2}", seconds.len());
            assert!(run.most_open <= 1_000);
        }
    }
}

#[test]
fn workers_that_join_a_first_run_get_their_share() {
    let seconds = vec![5.0; 1_000];
    let mut run = Simulation::new(suite(&seconds, false), &seconds, 2);
    run.tick();

    run.slots.resize_with(100, Slot::default);

    assert!(run.finish() <= 1.3);
}

#[test]
fn a_small_suite_on_two_slots_takes_one_batch_each() {
    let planner = Planner::new(suite(&[1.0; 12], false), 2).with_samples();

    assert_eq!(planner.unsent().len(), 2);
}

#[test]
fn samples_split_a_small_file_only_to_fill_the_slots() {
    let mut suite = suite(&[1.0; 100], false);
    for (at, test) in suite.tests.iter_mut().enumerate() {
        test.place = ["a", "b"][at / 5 % 2];
    }

    let on_few_slots = Planner::new(suite.clone(), 8).with_samples();
    let on_many_slots = Planner::new(suite, 100).with_samples();

    assert!(on_few_slots.is_sampling());
    assert_eq!(on_few_slots.unsent()[1], [5, 6, 7, 8, 9]);
    assert_eq!(on_many_slots.unsent().len(), 100);
}

#[test]
fn a_run_that_gets_few_of_many_slots_submits_little() {
    let planner = Planner::new(suite(&[1.0; 10_000], true), 5_000);

    assert_eq!(planner.window(10), 2 * FIRST_SLOTS);
}
