//! Keeps the batches of a run that wait or are under way, and handles each batch that ends: it records the verdicts,
//! and queues new batches for the tests that got none.
//!
//! A batch is *bound* if it names the workers that may run it. The run is *stalled* if nothing starts while a bound
//! batch waits. The run then cancels the bound batches, and the queue sends them again for other workers.
//!
//! A *group* is tests that have to run in one process. A *lane* is tests whose batches never run at the same time. The
//! queue treats a group as one more lane, because a group must not run in two batches at once either.
//!
//! A batch is *fruitless* if it gives no verdict at all. The *supplement* is what a worker reports to the client in
//! addition to the verdicts. A worker is *outdated* if it is of an earlier release that reruns a failed test without
//! the other tests of its batch.
//!
//! Two kinds of batch ask for no verdicts. An *errand* ends a runner process that waits for another batch. An *exit
//! check* repeats tests only to see how their runner exits. `rounds.rs` creates and handles both.

use super::rounds::Rounds;
use super::suspects::Suspects;
use super::worker_notes::WorkerNotes;
use super::{GIVE_UP_RUNNING, MAX_NAMED_WORKERS, Run, RunOutcome, first_try};
use crate::submit::screen::Screen;
use crate::submit::watch::{Observer, RunningTasks, WatchOutcome};
use crate::test_run::history::History;
use crate::test_run::planner::Planner;
use crate::test_run::report::Report;
use crate::test_run::returns::Returns;
use crate::test_run::unfinished_batches::Batch;
use api::run::{BatchResult, TestResult};
use api::task::{AttemptOutcome, TaskRecord, TaskState};
use cli_base::print;
use program::units::Span;
use runners::{ALONE, BatchReport, Controller, ListedTest, Listing, Runner, Supplement};
use std::collections::{BTreeSet, HashSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// After this many batches in a row without any verdict, nothing seems to work, and tests are not sent again.
const MAX_FRUITLESS_BATCHES: usize = 20;
/// If no test has passed and the runner has died in its first test this often, it will probably always do so.
const MAX_DEATHS_IN_FIRST_TEST: usize = 6;
/// The error of a batch whose task has vanished from the cluster.
const FORGOTTEN: &str = "the cluster does not know its task any more";
/// The note for reruns that were dropped.
const NO_TRUSTED_WORKER: &str = "failed tests were not rerun, because every worker of this run is suspected or takes no tasks: see `holdfast workers`";

/// The batches of a run, and everything that decides which ones are sent next.
pub struct BatchQueue<'a> {
    pub screen: &'a Screen,
    pub runner: Runner,
    /// The number of slots of the usable workers.
    pub slots: usize,
    /// The run's verdicts so far.
    pub report: &'a mut Report,
    /// The files that the batches return.
    pub returns: &'a mut Returns,
    pub listing: &'a Listing,
    /// pytest's controller: the pytest process on this machine that prints pytest's usual output.
    pub controller: Option<&'a Controller>,
    /// The state for the steps that follow once all batches have ended.
    pub rounds: Rounds,
    /// What the workers have reported about their files.
    pub notes: Rc<WorkerNotes<'a>>,

    /// The batches that were sent. A batch's position is its number, and its entry becomes `None` when it ends.
    pub sent: Vec<Option<Batch>>,
    /// How many of them are with workers.
    running: usize,
    /// The batches to send next.
    pub next: VecDeque<Batch>,
    /// The tests that are in no batch yet.
    planner: Planner<'a>,
    history: &'a History,
    /// The batches that have to wait for a busy lane. They return to `next` whenever a batch ends.
    blocked: Vec<Batch>,
    /// The lanes of the batches that were sent and have not ended.
    busy_lanes: HashSet<usize>,
    /// The numbers of the batches that the run itself has cancelled, and that therefore have to be sent again.
    cancelled_by_run: BTreeSet<usize>,

    /// The workers that can run the tests.
    workers: Vec<String>,
    /// Whether some other worker has refused the run, so that batches have to name the workers that may run them.
    must_name_workers: bool,
    /// The workers of an earlier release, which rerun a test without the rest of its batch.
    outdated_workers: HashSet<String>,
    pub suspects: Suspects,
    /// Whether bound batches wait for workers that are gone or have been busy for long.
    pub is_stalled: bool,
    /// The reason why nothing started at the last poll. A reason is shown only when it changes.
    why_idle: Option<String>,

    /// How many batches in a row have ended without any verdict.
    fruitless_batches: usize,
    /// How often the runner has died in the first test of a batch.
    deaths_in_first_test: usize,
    /// Why the first batch that no worker could run was given up.
    why_not_run: Option<String>,
    /// Whether somebody else has cancelled a batch, which ends the run.
    is_cancelled: bool,
    /// Why a test has asked for the run to end.
    stop_reason: Option<String>,
}

/// The tests that a batch has left without a verdict, and how that came about.
struct Unfinished {
    tests: Vec<ListedTest>,
    /// The worker that had the batch. This is empty if no worker had it.
    worker: String,
    error: String,
    /// How the task's last attempt ended.
    last_attempt: Option<AttemptOutcome>,
    /// Whether the batch left the tests to a later one on purpose.
    were_deferred: bool,
}

impl<'a> BatchQueue<'a> {
    pub fn new(
        run: &Run<'a>,
        listing: &'a Listing,
        history: &'a History,
        planner: Planner<'a>,
        report: &'a mut Report,
        returns: &'a mut Returns,
        controller: Option<&'a Controller>,
    ) -> BatchQueue<'a> {
        BatchQueue {
            screen: run.screen,
            runner: run.command.runner,
            slots: run.workers.slots(),
            report,
            returns,
            listing,
            controller,
            rounds: Rounds::new(run),
            notes: Rc::clone(&run.notes),

            sent: Vec::new(),
            running: 0,
            next: VecDeque::new(),
            planner,
            history,
            blocked: Vec::new(),
            busy_lanes: HashSet::new(),
            cancelled_by_run: BTreeSet::new(),

            workers: run.workers.ids(),
            must_name_workers: run.must_name_workers,
            outdated_workers: run.outdated_workers.clone(),
            suspects: Suspects::default(),
            is_stalled: false,
            why_idle: None,

            fruitless_batches: 0,
            deaths_in_first_test: 0,
            why_not_run: None,
            is_cancelled: false,
            stop_reason: None,
        }
    }

    /// Returns the lanes of the tests that a batch runs. A group counts as a lane.
    fn lanes_of(&self, batch: &Batch) -> HashSet<usize> {
        batch
            .executed_tests()
            .iter()
            .filter_map(|listed| self.listing.lane_or_group_of(&listed.test))
            .collect()
    }

    /// Removes and returns the batches to send now, while `open` batches are in the cluster.
    ///
    /// Tests of one lane never run in two batches at once, and a batch of the lane [`ALONE`] overlaps with no other batch.
    pub fn take_ready(&mut self, open: usize) -> Vec<Batch> {
        let mut ready = Vec::new();
        while !self.busy_lanes.contains(&ALONE)
            && let Some(batch) = self.take_next(open + ready.len())
        {
            let lanes = self.lanes_of(&batch);
            let may_start = if lanes.contains(&ALONE) {
                open + ready.len() == 0
            } else {
                lanes.is_disjoint(&self.busy_lanes)
            };

            if may_start {
                self.busy_lanes.extend(lanes);
                ready.push(batch);
            } else {
                self.blocked.push(batch);
            }
        }
        ready
    }

    /// Removes the next batch, if the window has room for it.
    fn take_next(&mut self, open: usize) -> Option<Batch> {
        // Errands and reruns wait for particular workers, so in a window they could hold each other up.
        let is_exempt =
            self.next.front().is_some_and(|batch| batch.ends_process.is_some() || batch.is_rerun());
        if open >= self.planner.window(self.running) && !is_exempt {
            return None;
        }
        if let Some(batch) = self.next.pop_front() {
            return Some(batch);
        }

        let positions = self.planner.take()?;
        Some(first_try(&positions, self.listing, self.must_name_workers, &self.workers))
    }

    /// How many more batches the run would submit if it had the slots.
    pub fn unsubmitted(&self) -> usize {
        self.next.len() + self.planner.unsent().len()
    }

    fn has_enough_failures(&self) -> bool {
        self.listing.max_failures > 0 && self.report.failed() >= self.listing.max_failures
    }

    /// Returns the run's outcome if it has to end without waiting for its remaining batches.
    pub fn take_early_end(&mut self) -> Option<RunOutcome> {
        if let Some(why) = self.stop_reason.take() {
            return Some(RunOutcome::StoppedByTest(why));
        }
        if self.has_enough_failures() {
            return Some(RunOutcome::EnoughFailures);
        }
        if self.is_cancelled {
            return Some(RunOutcome::Cancelled("one of its batches was cancelled".to_owned()));
        }
        None
    }

    /// Returns the outcome of a run that has no batch left.
    pub fn outcome(&self) -> RunOutcome {
        if let Some(why) = &self.why_not_run {
            return RunOutcome::NotRun(why.clone());
        }
        // If the runner never got as far as a test, the errors are about the workers and not about the code.
        if !self.report.has_verdicts()
            && let Some(why) = self.report.why_not_run()
        {
            return RunOutcome::NotRun(why);
        }
        RunOutcome::Complete
    }

    /// Whether the sent batch with this number counts as bound, so that the run may cancel it in a stall.
    pub fn is_bound(&self, number: usize) -> bool {
        let Some(Some(batch)) = self.sent.get(number) else { return false };
        if batch.allowed_workers.is_empty() {
            return false;
        }

        // Only the worker that has the runner process can end it. If that errand is cancelled, all tests of the process
        // have to run again. So an errand counts as bound only after the round has waited for a while.
        let is_errand = batch.ends_process.is_some();
        !is_errand || self.rounds.is_overdue()
    }

    /// Whether this sent batch is a rerun that already names every worker which it could go to, and may wait for them.
    pub fn awaits_all_trusted_workers(&self, number: usize) -> bool {
        let Some(batch) = &self.sent[number] else { return false };
        batch.is_rerun()
            && !self.rounds.has_waited_for_trusted_workers()
            && self.suspects.trusted.as_ref() == Some(&batch.allowed_workers)
    }

    /// Notes that the run has cancelled these bound batches, and stops counting on the workers that they waited for.
    pub fn unbind(&mut self, numbers: BTreeSet<usize>) {
        let batches = numbers.iter().filter_map(|number| self.sent[*number].as_ref());
        let absent: HashSet<&String> = batches.flat_map(|batch| &batch.allowed_workers).collect();
        self.workers.retain(|worker| !absent.contains(worker));
        self.cancelled_by_run.extend(numbers);
    }

    /// Notes that the run has asked to cancel these batches.
    pub fn expect_cancelled(&mut self, numbers: BTreeSet<usize>) {
        self.cancelled_by_run.extend(numbers);
    }

    /// Replaces the workers and the number of slots, after workers have come or gone.
    pub fn set_workers(&mut self, workers: Vec<String>, slots: usize) {
        self.workers = workers;
        self.slots = slots;
        self.planner.set_slots(slots);
        self.rounds.note_changed_fleet();
    }

    /// Returns the workers that a batch should name. The list is empty if any worker may run the batch.
    pub fn allowed_workers(&self) -> Vec<String> {
        if !self.must_name_workers {
            return Vec::new();
        }
        self.workers.iter().take(MAX_NAMED_WORKERS).cloned().collect()
    }

    /// Queues a rerun, if possible for other workers than the one on which its tests failed.
    pub fn push_for_other_worker(&mut self, rerun: Batch, failed_on: &str) {
        // A rerun can name only a few workers, so those go first that have shown that they can run the tests.
        let mut candidates = self.suspects.trusted.as_ref().unwrap_or(&self.workers).clone();
        candidates.sort_by_cached_key(|id| !self.notes.observed.borrow().hosts.contains_key(id));

        let best = best_for_rerun(&candidates, &self.outdated_workers, failed_on);
        if best.is_empty() {
            self.push_for_any_worker(rerun);
        } else {
            self.next.push_back(Batch { allowed_workers: best, ..rerun });
        }
    }

    /// Queues a batch for all workers that may run it. Drops a rerun that only suspected workers could run.
    fn push_for_any_worker(&mut self, batch: Batch) {
        let mut allowed_workers = self.allowed_workers();
        if batch.is_rerun()
            && let Some(trusted) = &self.suspects.trusted
        {
            if trusted.is_empty()
                || (*trusted == batch.allowed_workers && self.rounds.has_waited_for_trusted_workers())
            {
                self.report.notes.insert(NO_TRUSTED_WORKER.to_owned());
                return;
            }
            allowed_workers.clone_from(trusted);
        }
        self.next.push_back(Batch { allowed_workers, ..batch });
    }

    /// Records and shows a failure of the runner outside of its tests.
    pub fn blame_runner(&mut self, why: &str, output: &str) {
        self.screen.say_all(self.report.blame_runner(self.runner, why, output));
    }

    /// Handles a batch whose task has reached a final state.
    fn handle_ended_task(&mut self, number: usize, batch: Batch, task: TaskRecord) {
        if task.state != TaskState::Cancelled {
            self.handle_result(&batch, task);
        } else if !self.cancelled_by_run.contains(&number) {
            self.is_cancelled = true;
        } else if !self.record_known_exit(&batch) {
            self.push_for_any_worker(batch);
        }
    }

    /// Handles a batch whose task the cluster does not know.
    fn handle_forgotten_task(&mut self, batch: &Batch) {
        if batch.tests.is_empty() {
            self.handle_exit(batch, None, Some(FORGOTTEN.into()));
            return;
        }

        // A task that has vanished is no sign that one of its tests took the worker down.
        let is_lost = false;
        match batch.follow_ups(batch.tests.clone(), is_lost, self.runner, self.slots, self.listing) {
            Some(batches) => self.next.extend(batches),
            None => self.screen.say_all(self.report.give_up(&batch.tests, FORGOTTEN)),
        }
    }

    /// Handles a batch whose task has ended without being cancelled.
    fn handle_result(&mut self, batch: &Batch, task: TaskRecord) {
        let worker = task.worker_id.clone().unwrap_or_default();
        let last_attempt = task.attempts.last().and_then(|attempt| attempt.outcome);
        let mut batch_report = task.result.as_ref().and_then(|text| BatchReport::decode(text.get()));
        let error = match &batch_report {
            Some(batch_report) => batch_report.result.error.clone(),
            None => Some(task.error.unwrap_or_else(|| format!("the batch was {}", task.state))),
        };

        if batch_report.as_ref().is_none_or(BatchReport::has_any_failure) {
            self.suspects.with_failures.insert(worker.clone());
        }

        let mut place_of_files = None;
        if let Some(batch_report) = &mut batch_report {
            place_of_files = self.returns.record(&task.task_id, &worker, batch_report);
            let sends_supplements = self.notes.observed.borrow().hosts.contains_key(&worker);
            if self.report.check_supplement(batch_report, &worker, sends_supplements) {
                self.note_worker(&worker, batch, &batch_report.supplement);
            }
            batch_report.keep_counterexamples();
            if !batch.is_rerun() && batch_report.has_died_in_first_test() {
                self.deaths_in_first_test += 1;
            }
        }

        // An errand or an exit check asks for no verdicts.
        if batch.tests.is_empty() {
            self.handle_exit(batch, batch_report, error);
            return;
        }

        // Find out which tests got a verdict.
        let BatchReport { result, mut supplement } = batch_report.unwrap_or_default();
        let answered = answered_tests(batch, &result.tests);
        self.count_fruitless(batch, &answered);
        let (ran, missing): (Vec<_>, Vec<_>) =
            batch.tests.iter().cloned().partition(|test| answered.contains(&test.test));
        if !batch.is_rerun() && !ran.is_empty() {
            self.record_pace(&ran, &result);
        }
        self.rounds.record_batch(batch, &worker, ran, &mut supplement);

        // Record the verdicts. That consumes the supplement, so the fields that are needed later are taken first.
        let were_deferred = supplement.has_deferred;
        let why_rerun_is_void = supplement.doubt.take();
        let runner_failure = supplement.runner_failure.take();
        let mut lines = self.record_verdicts(result.tests, supplement, &worker, batch.is_rerun());
        if !lines.is_empty() {
            lines.extend(place_of_files);
        }
        self.screen.say_all(lines);
        if let Some(why) = runner_failure {
            self.blame_runner(&why, &result.output);
        }

        // The worker may report that this rerun proves nothing. Its tests are then not sent again.
        if let Some(why) = why_rerun_is_void {
            let test = print::name(&batch.tests[0].test);
            let why = print::name(&why);
            self.report.notes.insert(format!("the rerun of {test} clears no failure: {why}"));
            return;
        }

        // The rest deals with the batch's error. If the run is about to end early, nothing is sent again or blamed.
        let Some(error) = error else { return };
        if self.has_enough_failures() || self.stop_reason.is_some() {
            return;
        }
        if !missing.is_empty() {
            let unfinished = Unfinished { tests: missing, worker, error, last_attempt, were_deferred };
            self.resend_or_give_up(batch, unfinished);
        } else if !batch.is_rerun() {
            // Every test has a verdict, but the runner ended with an error all the same.
            self.blame_runner(&error, &result.output);
        }
    }

    fn record_pace(&mut self, ran: &[ListedTest], result: &BatchResult) {
        let expected_seconds = ran.iter().map(|listed| self.history.expected(&listed.test)).sum();
        let reported_seconds: f64 = result.tests.iter().map(|test| test.seconds).sum();

        // Not every runner times its tests.
        let seconds = if reported_seconds > 0.0 { reported_seconds } else { result.duration_seconds };
        self.planner.record(expected_seconds, seconds);
    }

    /// Records what a batch's report says about its worker: which files it tests, and whether it is outdated.
    fn note_worker(&mut self, worker: &str, batch: &Batch, supplement: &Supplement) {
        // An errand that ends a runner reports nothing about the files.
        if batch.ends_process.is_none() {
            self.notes.record(worker, supplement);
        }

        let is_outdated = !supplement.repeats_batches;
        if !is_outdated {
            return;
        }
        self.outdated_workers.insert(worker.to_owned());

        // Warn if this rerun was meant to repeat other tests besides the failed ones, because the worker left them out.
        let has_other_tests = batch.whole_group.len() > batch.tests.len();
        if batch.is_rerun() && self.runner != Runner::Pytest && has_other_tests {
            self.report.notes.insert(format!(
                "{} is of an earlier release and reran tests without their batch, so a failure that needs other tests \
                 may count as flaky: upgrade it",
                print::visible(worker)
            ));
        }
    }

    /// Counts the batches in a row that gave no verdict although they should have.
    fn count_fruitless(&mut self, batch: &Batch, answered: &HashSet<String>) {
        // With the `command` runner, a command may write no report. Its exit code then gives a verdict only if the batch
        // has a single test. So it is normal that a larger batch gives none.
        let is_command_with_several_tests = self.runner == Runner::Command && batch.tests.len() > 1;
        let expects_verdicts = !is_command_with_several_tests && !batch.is_rerun();
        if !answered.is_empty() {
            self.fruitless_batches = 0;
        } else if expects_verdicts {
            self.fruitless_batches += 1;
        }
    }

    /// Passes the verdicts of a batch to pytest's controller and to the report. Returns the lines for the new failures.
    fn record_verdicts(
        &mut self,
        verdicts: Vec<TestResult>,
        mut supplement: Supplement,
        worker: &str,
        is_rerun: bool,
    ) -> Vec<String> {
        // With --fail-on-flaky, the controller sees no reruns, so that pytest's reports keep the failure.
        let keeps_failure = is_rerun && self.report.fails_on_flaky;
        if !keeps_failure && let Some(controller) = self.controller {
            controller.replay(&supplement.recording, &verdicts, is_rerun);
        }

        if !is_rerun {
            // If several tests ask for the run to end, the first reason is kept.
            let stop_reason = supplement.stop_reason.take();
            if self.stop_reason.is_none() {
                self.stop_reason = stop_reason;
            }
        }

        if supplement.is_truncated {
            self.screen.remark("a batch's report exceeds 512 KiB compressed: its properties are lost, and a file may count as one test");
        }
        self.report.record_batch(verdicts, supplement, worker, is_rerun)
    }

    /// Queues new batches for the tests that got no verdict, or gives them up if another attempt is hopeless.
    fn resend_or_give_up(&mut self, batch: &Batch, unfinished: Unfinished) {
        let Unfinished { tests, worker, error, last_attempt, were_deferred } = unfinished;
        let is_lost = matches!(last_attempt, Some(AttemptOutcome::LeaseExpired | AttemptOutcome::TimedOut));
        // A worker declines a batch that it can't start, for example because it can't get the run's files.
        let was_declined = last_attempt == Some(AttemptOutcome::NotRun);

        if !self.is_hopeless()
            && let Some(batches) =
                batch.follow_ups(tests.clone(), is_lost, self.runner, self.slots, self.listing)
        {
            if !were_deferred && !was_declined {
                let place = if worker.is_empty() { String::new() } else { format!("{worker}: ") };
                self.screen.remark(&format!("{place}{}; they run again", print::name(&error)));
            }
            self.next.extend(batches);
            return;
        }

        // The tests of a rerun keep their first verdict.
        if batch.is_rerun() {
            return;
        }
        if was_declined {
            // Tests that the workers have declined get no verdict at all, not even an error.
            self.why_not_run.get_or_insert(format!("no worker can run these tests; {worker}: {error}"));
        } else {
            self.screen.say_all(self.report.give_up(&tests, runners::cause(&error)));
        }
    }

    /// Whether so many batches have failed that no test should be sent again.
    fn is_hopeless(&self) -> bool {
        let always_dies =
            self.deaths_in_first_test >= MAX_DEATHS_IN_FIRST_TEST && self.report.counts().passed == 0;
        always_dies || self.fruitless_batches >= MAX_FRUITLESS_BATCHES
    }
}

/// Returns the names of the batch's tests that have a verdict.
///
/// With the `command` runner, a listed test may be a whole file. A verdict on any test in that file then counts for it.
fn answered_tests(batch: &Batch, verdicts: &[TestResult]) -> HashSet<String> {
    let asked: HashSet<&str> = batch.tests.iter().map(|test| test.test.as_str()).collect();
    let mut answered = HashSet::new();
    for verdict in verdicts {
        if let Some(name) = verdict.asked_as(|name| asked.contains(name)) {
            answered.insert(name.to_owned());
        }
    }
    answered
}

/// Returns the best workers for the rerun of tests that failed on `failed_on`, or none if there is no other worker.
///
/// A worker that is not outdated is preferred, because it repeats the tests' entire batch. Among equals, a worker other
/// than `failed_on` is preferred. So `failed_on` itself is the best if all others are outdated.
fn best_for_rerun(workers: &[String], outdated: &HashSet<String>, failed_on: &str) -> Vec<String> {
    if workers.iter().all(|id| id == failed_on) {
        return Vec::new();
    }

    // The lowest rank is the best, and `false` sorts before `true`.
    let rank = |id: &String| (outdated.contains(id), id == failed_on);
    let best_rank = workers.iter().map(rank).min();
    workers.iter().filter(|id| Some(rank(id)) == best_rank).take(MAX_NAMED_WORKERS).cloned().collect()
}

impl Observer for BatchQueue<'_> {
    fn ended(&mut self, number: usize, end: WatchOutcome) {
        let Some(batch) = self.sent.get_mut(number).and_then(Option::take) else { return };
        for lane in self.lanes_of(&batch) {
            self.busy_lanes.remove(&lane);
        }

        match end {
            WatchOutcome::Final(task) => self.handle_ended_task(number, batch, task),
            WatchOutcome::NotThere => self.handle_forgotten_task(&batch),
        }

        self.next.extend(self.blocked.drain(..));
        self.screen.progress(&self.report.counts());
    }

    fn counted_running(&mut self, count: usize) {
        self.running = count;
    }

    fn sweep_succeeded(&mut self, _: &RunningTasks, why: Option<&str>) {
        let progress = self.report.counts().progress();
        let idle = why.map(|why| format!("nothing starts: {}", print::visible(why)));
        self.screen.set_activity(match &idle {
            Some(idle) => format!("{progress}; {idle}"),
            None => format!("{progress}; {} running", print::counted_as(self.running, "batch", "batches")),
        });

        // A stall needs no remark, because the run resolves it by itself, unless a rerun has nowhere else to go.
        let has_to_wait =
            idle.is_some() && (0..self.sent.len()).any(|number| self.awaits_all_trusted_workers(number));
        self.is_stalled = idle.is_some() && (0..self.sent.len()).any(|number| self.is_bound(number));
        let is_new_reason = self.why_idle.as_deref() != why;
        if let Some(idle) = &idle
            && is_new_reason
            && (has_to_wait || !self.is_stalled)
        {
            self.screen.remark(idle);
        }
        self.why_idle = why.map(str::to_owned);
    }

    fn unreachable(&mut self, silent_for: Duration, why: &str) {
        let left = Span::from(GIVE_UP_RUNNING.saturating_sub(silent_for));
        self.screen.set_activity(format!(
            "paused: the cluster has no leader or can't be reached; still trying for {left}: {why}"
        ));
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
            assert_eq!(
                best_for_rerun(&ids(workers), &ids(outdated).into_iter().collect(), "a"),
                ids(expected)
            );
        }
    }
}
