//! What follows from each batch that ends: its verdicts, and batches for the tests that it left.

use super::rounds::Rounds;
use super::worker_notes::WorkerNotes;
use super::{GIVE_UP_RUNNING, MAX_NAMED, Run, RunOutcome};
use crate::print;
use crate::submit::screen::Screen;
use crate::submit::watch::{Observer, RunningTasks, WatchOutcome};
use crate::test_run::report::Report;
use crate::test_run::unfinished_batches::Batch;
use api::run::TestResult;
use api::task::{AttemptOutcome, TaskRecord, TaskState};
use runners::{ALONE, BatchReport, Controller, Listing, RUNNER_ENDED, Runner, Supplement};
use std::collections::{BTreeSet, HashSet};
use std::rc::Rc;
use std::time::Duration;

/// Batches in a row without any verdict that end a run: nothing works.
const MAX_VAIN_BATCHES: usize = 20;
/// If no test has passed and this many starts have died in their first test, so will the others.
const MAX_DEAD_STARTS: usize = 6;
const FORGOTTEN: &str = "the cluster does not know its task any more";

/// What is known while batches run, and what follows from it.
pub struct BatchQueue<'a> {
    pub screen: &'a Screen,
    pub runner: Runner,
    pub slots: usize,
    pub report: &'a mut Report,
    pub listing: &'a Listing,
    /// By their number; none if it has ended.
    pub sent: Vec<Option<Batch>>,
    pub next: Vec<Batch>,
    vain_in_a_row: usize,
    pub is_cancelled: bool,
    /// The workers that batches wait for are gone or busy for long.
    pub is_stalled: bool,
    /// Those of them that were cancelled for that, to run anywhere.
    freed: BTreeSet<usize>,
    /// The workers that can run the tests, and whether there are others, which can't.
    workers: Vec<String>,
    is_choosy: bool,
    /// Those that rerun a test without its batch.
    outdated: HashSet<String>,
    why_idle: Option<String>,
    pub controller: Option<&'a Controller>,
    pub rounds: Rounds,
    pub notes: Rc<WorkerNotes<'a>>,
    /// Why the first batch that no worker could run was given up.
    why_not_run: Option<String>,
    /// The groups and lanes of the batches that are out, and the batches that wait for one of them.
    busy_groups: HashSet<usize>,
    waiting: Vec<Batch>,
    dead_starts: usize,
    pub stop_reason: Option<String>,
}

impl<'a> BatchQueue<'a> {
    pub fn new(
        run: &Run<'a>,
        listing: &'a Listing,
        report: &'a mut Report,
        controller: Option<&'a Controller>,
    ) -> BatchQueue<'a> {
        BatchQueue {
            screen: run.screen,
            runner: run.command.runner,
            slots: run.slots(),
            report,
            listing,
            sent: Vec::new(),
            next: Vec::new(),
            vain_in_a_row: 0,
            is_cancelled: false,
            is_stalled: false,
            freed: BTreeSet::new(),
            workers: run.names(),
            is_choosy: run.is_choosy,
            outdated: run.outdated.clone(),
            why_idle: None,
            controller,
            rounds: Rounds::new(run),
            notes: Rc::clone(&run.notes),
            why_not_run: None,
            busy_groups: HashSet::new(),
            waiting: Vec::new(),
            dead_starts: 0,
            stop_reason: None,
        }
    }

    fn groups_of(&self, batch: &Batch) -> HashSet<usize> {
        batch.runs().iter().filter_map(|listed| self.listing.company_of(&listed.test)).collect()
    }

    /// The batches to send now. Tests of one group or lane never run in two batches at once.
    pub fn take_ready(&mut self) -> Vec<Batch> {
        let mut ready = Vec::new();
        let is_idle = self.sent.iter().all(Option::is_none);
        for batch in std::mem::take(&mut self.next) {
            let groups = self.groups_of(&batch);
            let is_free = match groups.contains(&ALONE) {
                true => is_idle && ready.is_empty(),
                false => !self.busy_groups.contains(&ALONE) && groups.is_disjoint(&self.busy_groups),
            };
            if is_free {
                self.busy_groups.extend(groups);
                ready.push(batch);
            } else {
                self.waiting.push(batch);
            }
        }
        ready
    }

    pub fn has_enough_failures(&self) -> bool {
        self.listing.max_failures > 0 && self.report.failed() >= self.listing.max_failures
    }

    /// These batches may run anywhere: the workers that they waited for are not to be counted on.
    pub fn free(&mut self, freed: BTreeSet<usize>) {
        let waited_for = freed.iter().filter_map(|number| self.sent[*number].as_ref());
        let absent: HashSet<&String> = waited_for.flat_map(|batch| &batch.only).collect();
        self.workers.retain(|worker| !absent.contains(worker));
        self.freed.extend(freed);
    }

    /// Takes note of workers that have joined.
    pub fn set_workers(&mut self, workers: Vec<String>, slots: usize) {
        self.workers = workers;
        self.slots = slots;
    }

    /// Whether the batch is a first try of tests that need not stay together.
    pub fn may_be_cut(&self, number: usize) -> bool {
        self.sent[number].as_ref().is_some_and(|batch| {
            let is_first_try = batch.repeats.is_none() && batch.in_vain == 0 && !batch.tests.is_empty();
            is_first_try && self.groups_of(batch).is_empty()
        })
    }

    /// If one of these batches turns out to be cancelled, it is sent again, because the run itself has asked for that.
    pub fn expect_cancelled(&mut self, numbers: &[usize]) {
        self.freed.extend(numbers);
    }

    /// How a run ends that has no batch left.
    pub fn outcome(&self) -> RunOutcome {
        // If the runner never got as far as a test, the errors are about the workers and not about the code.
        let never_began = if self.report.has_verdicts() { None } else { self.report.why_not_run() };
        match self.why_not_run.clone().or(never_began) {
            Some(why) => RunOutcome::NotRun(why),
            None => RunOutcome::Complete,
        }
    }

    /// Whether the batch waits for certain workers, and any other could take their place.
    pub fn is_bound(&self, number: usize) -> bool {
        let batch = self.sent.get(number).and_then(Option::as_ref);
        batch
            .is_some_and(|batch| !batch.only.is_empty() && (batch.ends.is_none() || self.rounds.is_overdue()))
    }

    /// A second try goes to another worker if there is one.
    pub fn others(&self, worker: &str) -> Vec<String> {
        let others = for_rerun(&self.workers, &self.outdated, worker);
        if others.is_empty() { self.able() } else { others }
    }

    /// The workers that can run the tests; empty if all can.
    pub fn able(&self) -> Vec<String> {
        if self.is_choosy { self.workers.iter().take(MAX_NAMED).cloned().collect() } else { Vec::new() }
    }

    pub fn blame_runner(&mut self, why: &str, output: &str) {
        self.screen.say_all(self.report.blame_runner(self.runner, why, output));
    }

    fn take_verdicts(
        &mut self,
        verdicts: Vec<TestResult>,
        mut supplement: Supplement,
        worker: &str,
        is_rerun: bool,
    ) {
        // With --fail-on-flaky, pytest's reports keep the failure.
        if let Some(controller) = self.controller.filter(|_| !(is_rerun && self.report.fails_on_flaky)) {
            controller.replay(&supplement.recording, &verdicts, is_rerun);
        }
        if !is_rerun {
            self.stop_reason = self.stop_reason.take().or(supplement.stop_reason.take());
            let died =
                |test: &TestResult| test.message.as_ref().is_some_and(|why| why.starts_with(RUNNER_ENDED));
            self.dead_starts += usize::from(verdicts.first().is_some_and(died));
        }
        if supplement.is_truncated {
            self.screen.remark("a batch's report exceeds 512 KiB compressed: its properties are lost, and a file may count as one test");
        }
        self.screen.say_all(self.report.take_batch(verdicts, supplement, worker, is_rerun));
    }

    fn note_outdated(&mut self, worker: &str, batch: &Batch) {
        self.outdated.insert(worker.to_owned());
        if batch.repeats.is_some()
            && self.runner != Runner::Pytest
            && batch.whole_group.len() > batch.tests.len()
        {
            self.report.notes.insert(format!(
                "{} is of an earlier release and reran tests without their batch, so a failure that needs other tests \
                 may count as flaky: upgrade it",
                print::visible(worker)
            ));
        }
    }

    fn take(&mut self, batch: &Batch, task: TaskRecord) {
        let worker = task.worker_id.clone().unwrap_or_default();
        let result = task.result.as_ref().and_then(|text| BatchReport::decode(text.get()));
        let last = task.attempts.last().and_then(|attempt| attempt.outcome);
        let is_lost = matches!(last, Some(AttemptOutcome::LeaseExpired | AttemptOutcome::TimedOut));
        let error = match &result {
            Some(report) => report.result.error.clone(),
            None => Some(task.error.unwrap_or_else(|| format!("the batch was {}", task.state))),
        };
        // The end of a runner says nothing about the files.
        if let Some(report) = &result
            && batch.ends.is_none()
        {
            self.notes.take(&worker, &report.supplement);
        }
        if result.as_ref().is_some_and(|it| !it.supplement.repeats_batches) {
            self.note_outdated(&worker, batch);
        }
        if batch.tests.is_empty() {
            return self.take_exit(batch, result, error);
        }
        let BatchReport { result, mut supplement } = result.unwrap_or_default();
        let verdicts = result.tests;
        let asked: HashSet<&str> = batch.tests.iter().map(|test| test.test.as_str()).collect();
        let answered =
            |verdict: &TestResult| verdict.asked_as(|name| asked.contains(name)).map(str::to_owned);
        let seen: HashSet<String> = verdicts.iter().filter_map(answered).collect();
        // A command without a report gives verdicts only when its tests run alone.
        let may_be_silent =
            (self.runner == Runner::Command && batch.tests.len() > 1) || batch.repeats.is_some();
        self.vain_in_a_row =
            if seen.is_empty() { self.vain_in_a_row + usize::from(!may_be_silent) } else { 0 };
        let (ran, missing): (Vec<_>, Vec<_>) =
            batch.tests.iter().cloned().partition(|test| seen.contains(&test.test));
        self.rounds.note(batch, &worker, ran, &mut supplement);
        let (has_deferred, doubt) = (supplement.has_deferred, supplement.doubt.take());
        let runner_failure = supplement.runner_failure.take();
        self.take_verdicts(verdicts, supplement, &worker, batch.repeats.is_some());
        runner_failure.iter().for_each(|why| self.blame_runner(why, &result.output));
        if let Some((doubt, test)) = doubt.zip(batch.tests.first()) {
            let (test, doubt) = (print::name(&test.test), print::name(&doubt));
            self.report.notes.insert(format!("the rerun of {test} clears no failure: {doubt}"));
            return;
        }
        let Some(error) = error.filter(|_| !self.has_enough_failures() && self.stop_reason.is_none()) else {
            return;
        };
        if missing.is_empty() {
            // All have a verdict, and their runner ended with an error all the same.
            if batch.repeats.is_none() {
                self.blame_runner(&error, &result.output);
            }
            return;
        }
        let again = batch.again(missing.clone(), is_lost, self.runner, self.slots, self.listing);
        let always_dies = self.dead_starts >= MAX_DEAD_STARTS && self.report.counts().passed == 0;
        match again.filter(|_| self.vain_in_a_row < MAX_VAIN_BATCHES && !always_dies) {
            Some(again) if has_deferred || last == Some(AttemptOutcome::NotRun) => self.next.extend(again),
            Some(again) => {
                let place = if worker.is_empty() { String::new() } else { format!("{worker}: ") };
                self.screen.remark(&format!("{place}{}; they run again", print::name(&error)));
                self.next.extend(again);
            }
            // A test that failed keeps its first verdict.
            None if batch.repeats.is_some() => {}
            // The workers have declined these tests, which therefore get no verdict at all.
            None if last == Some(AttemptOutcome::NotRun) => {
                self.why_not_run.get_or_insert(format!("no worker can run these tests; {worker}: {error}"));
            }
            None => self.screen.say_all(self.report.give_up(&missing, runners::cause(&error))),
        }
    }
}

/// The workers to which a rerun is bound; none if any will do. One that repeats the batch matters more than another one.
fn for_rerun(workers: &[String], outdated: &HashSet<String>, failed_on: &str) -> Vec<String> {
    let rank = |id: &String| (outdated.contains(id), id == failed_on);
    let best = workers.iter().map(rank).min().filter(|_| workers.iter().any(|id| id != failed_on));
    workers.iter().filter(|id| Some(rank(id)) == best).take(MAX_NAMED).cloned().collect()
}

impl Observer for BatchQueue<'_> {
    fn ended(&mut self, number: usize, end: WatchOutcome) {
        let Some(batch) = self.sent.get_mut(number).and_then(Option::take) else { return };
        for group in self.groups_of(&batch) {
            self.busy_groups.remove(&group);
        }
        match end {
            WatchOutcome::Final(task)
                if task.state == TaskState::Cancelled && self.freed.contains(&number) =>
            {
                self.next.push(Batch { only: self.able(), ..batch });
            }
            WatchOutcome::Final(task) if task.state == TaskState::Cancelled => self.is_cancelled = true,
            WatchOutcome::Final(task) => self.take(&batch, task),
            WatchOutcome::NotThere if batch.tests.is_empty() => {
                self.take_exit(&batch, None, Some(FORGOTTEN.into()))
            }
            WatchOutcome::NotThere => {
                let again = batch.again(batch.tests.clone(), false, self.runner, self.slots, self.listing);
                match again {
                    Some(again) => self.next.extend(again),
                    None => self.screen.say_all(self.report.give_up(&batch.tests, FORGOTTEN)),
                }
            }
        }
        self.next.append(&mut self.waiting);
        self.screen.progress(&self.report.counts());
    }

    fn looked(&mut self, running: &RunningTasks, why: Option<&str>) {
        let progress = self.report.counts().progress();
        let idle = why.map(|why| format!("nothing starts: {}", print::visible(why)));
        self.screen.doing(match &idle {
            Some(idle) => format!("{progress}; {idle}"),
            None => format!("{progress}; {} running", print::counted_as(running.len(), "batch", "batches")),
        });
        self.is_stalled = idle.is_some() && (0..self.sent.len()).any(|number| self.is_bound(number));
        if let Some(idle) = idle.filter(|_| !self.is_stalled && self.why_idle.as_deref() != why) {
            self.screen.remark(&idle);
        }
        self.why_idle = why.map(str::to_owned);
    }

    fn unreachable(&mut self, silent_for: Duration, why: &str) {
        let left = print::duration(GIVE_UP_RUNNING.saturating_sub(silent_for));
        self.screen.doing(format!(
            "paused: the cluster has no leader or can't be reached; still trying for {left}: {why}"
        ));
    }

    fn is_enough(&self) -> bool {
        !self.next.is_empty()
            || self.is_stalled
            || self.stop_reason.is_some()
            || self.is_cancelled
            || self.has_enough_failures()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rerun_goes_to_another_worker_unless_that_would_make_it_easier() {
        let ids = |names: &str| names.chars().map(String::from).collect::<Vec<_>>();
        for (workers, outdated, expected) in
            [("abc", "", "bc"), ("abc", "b", "c"), ("ab", "b", "a"), ("ab", "ab", "b"), ("a", "", "")]
        {
            assert_eq!(for_rerun(&ids(workers), &ids(outdated).into_iter().collect(), "a"), ids(expected));
        }
    }
}
