//! Decides what a run does each time that all of its batches have ended. The batches sent then are a *round*.
//!
//! A round does the first of these steps that has any work left:
//!
//! 1. It ends the runner processes that wait for another batch, to learn how they exit. A runner can still fail after
//!    its last test, for example while it tears down a session fixture.
//! 2. It reruns failed tests.
//! 3. It repeats *joint failures*: batches whose command failed although each of their tests then passed alone.
//!
//! Step 1 sends *errands*, which are batches without tests. An *exit check* is a batch that repeats tests only to see
//! how their runner exits. Step 3 sends exit checks, and so does step 1 if an errand fails.
//!
//! A *second try* is step 2 or step 3. It proves nothing if the run has changed the project's files: a test that failed
//! and wrote a missing snapshot would pass because of that file. So second tries wait for all other batches, because
//! only then is it known which files have changed.

use super::Run;
use super::batch_queue::BatchQueue;
use crate::test_run::processes::{Processes, Rerun};
use crate::test_run::roster::Roster;
use crate::test_run::unfinished_batches::Batch;
use api::fleet::RunnerExit;
use cli_base::print;
use runners::{BatchReport, ListedTest, Runner, Supplement, project_files};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

/// How long the errand that ends a runner may wait for a slot on its worker. After that, the runner's tests run again
/// on another worker.
const END_PATIENCE: Duration = Duration::from_secs(30);
/// How long a rerun may wait for a worker that is not suspected. After that, its tests stay failed.
const TRUSTED_PATIENCE: Duration = Duration::from_secs(600);
/// How often a batch is sent to see how its runner exits, before the run gives up on learning that.
const MAX_EXIT_ATTEMPTS: u32 = 3;

/// What the rounds need to know about the batches that have ended.
pub struct Rounds {
    runner: Runner,
    cwd: PathBuf,
    allows_reruns: bool,
    /// Whether each slot is meant to run all of its batches in one process. The first round checks and clears this.
    expects_one_process_per_slot: bool,
    processes: Processes,
    /// The final reports that draining workers have left, by worker and process id.
    exits: HashMap<(String, u64), BatchReport>,
    /// The failed tests that were chosen for a rerun and have not been sent yet.
    due_for_rerun: HashSet<String>,
    joint_failures: Vec<JointFailure>,
    /// When the first batch was sent, on the clock that stamps files.
    run_began_at: SystemTime,
    /// The files of the project that have changed during the run.
    changed: BTreeSet<PathBuf>,
    /// Whether a list of changed files has reached [`project_files::MAX_CHANGES`], so that `changed` may be incomplete.
    has_unnamed_changes: bool,
    /// When the current round began.
    round_began_at: Instant,
}

/// A command that ran several tests, and failed without blaming any of them.
struct JointFailure {
    tests: Vec<ListedTest>,
    /// How the command failed, in words.
    how: String,
}

impl Rounds {
    pub fn new(run: &Run<'_>) -> Rounds {
        Rounds {
            runner: run.command.runner,
            cwd: PathBuf::from(&run.cwd),
            allows_reruns: run.command.reruns != Some(0),
            expects_one_process_per_slot: run.context.stays,
            processes: Processes::default(),
            exits: HashMap::new(),
            due_for_rerun: HashSet::new(),
            joint_failures: Vec::new(),
            run_began_at: project_files::file_clock_now(),
            changed: BTreeSet::new(),
            has_unnamed_changes: false,
            round_began_at: Instant::now(),
        }
    }

    /// Notes that workers have come or gone, so that the number of processes says nothing about a single slot.
    pub fn note_changed_fleet(&mut self) {
        self.expects_one_process_per_slot = false;
    }

    /// Keeps these reports until their runners would be ended. One may arrive before its runner's last batch.
    pub fn keep_exits(&mut self, exits: Vec<RunnerExit>) {
        for exit in exits {
            if let Some(report) = BatchReport::decode(exit.result.get())
                && let Some(id) = report.supplement.process
            {
                self.exits.insert((exit.worker_id, id), report);
            }
        }
    }

    /// The report that this errand asks for, if its worker has left it.
    fn known_exit(&self, errand: &Batch) -> Option<&BatchReport> {
        let id = errand.ends_process?;
        let (worker, _) = self.processes.find(id)?;
        self.exits.get(&(worker.to_owned(), id))
    }

    /// Whether this round has waited long enough for the errands that end runners.
    pub fn is_overdue(&self) -> bool {
        self.round_began_at.elapsed() >= END_PATIENCE
    }

    /// Whether this round's reruns have waited long enough for a worker that is not suspected.
    pub fn has_waited_for_trusted_workers(&self) -> bool {
        self.round_began_at.elapsed() >= TRUSTED_PATIENCE
    }

    /// Records a batch that has ended, in which the tests `ran` got a verdict.
    pub fn record_batch(
        &mut self,
        batch: &Batch,
        worker: &str,
        ran: Vec<ListedTest>,
        supplement: &mut Supplement,
    ) {
        self.note_changes(std::mem::take(&mut supplement.changed));
        if batch.is_rerun() {
            return;
        }

        if let Some(how) = supplement.joint_failure.take() {
            self.joint_failures.push(JointFailure { tests: batch.tests.clone(), how });
        }
        if self.runner == Runner::Cargo {
            // Each test program is a process of its own, which has no id and does not wait for another batch.
            for tests in ran.chunk_by(|a, b| a.place == b.place) {
                let is_waiting = false;
                self.processes.note(worker, tests.to_vec(), None, is_waiting);
            }
        } else {
            self.processes.note(worker, ran, supplement.process, supplement.stays);
        }
    }

    fn note_changes(&mut self, changed: Vec<PathBuf>) {
        self.has_unnamed_changes |= changed.len() >= project_files::MAX_CHANGES;
        self.changed.extend(changed);
    }

    /// Adds the changes in this machine's folder to `changed`. Then returns why a second try would prove nothing, or
    /// `None` if no file that matters has changed.
    ///
    /// This machine's folder is scanned only if a worker may share it. Otherwise the user is free to edit it. Two kinds
    /// of file do not matter: `outputs`, which are the runner's reports, and the files that the shell's pipeline writes,
    /// as in `holdfast test | tee log`.
    async fn check_for_changes(&mut self, outputs: &[PathBuf], may_share_folder: bool) -> Option<String> {
        let cwd = self.cwd.clone();
        let since = self.run_began_at;
        let scan = move || {
            let changed =
                if may_share_folder { project_files::changed_since(&cwd, since) } else { Vec::new() };
            (changed, project_files::written_by_pipeline())
        };
        let (changed, mut ignored) = tokio::task::spawn_blocking(scan).await.unwrap_or_default();
        self.note_changes(changed);
        ignored.extend_from_slice(outputs);

        let files = self.describe_changes(&ignored)?;
        Some(format!(
            "failed tests were not rerun, because the run changed {files} in the project, and a second try might \
             pass only for that reason: commit what the tests need, and have git ignore what they only write"
        ))
    }

    /// Names the first changed file and counts the others. Returns `None` if only `ignored` files have changed.
    fn describe_changes(&self, ignored: &[PathBuf]) -> Option<String> {
        let mut files = self.changed.iter().filter(|file| !project_files::is_among(file, ignored));
        let first = match files.next() {
            Some(file) => file,
            // All known changes are ignored, but `changed` is incomplete, and a file that it lacks may matter. That
            // file's name is unknown, so the message names an ignored file.
            None if self.has_unnamed_changes => self.changed.first()?,
            None => return None,
        };
        let more = match files.count() {
            0 => String::new(),
            count => format!(" and {}", print::counted(count, "other file")),
        };

        let shown = match first.strip_prefix(&self.cwd) {
            Ok(relative) if !relative.as_os_str().is_empty() => relative,
            _ => first.as_path(),
        };
        Some(print::name(&shown.to_string_lossy()) + &more)
    }
}

impl BatchQueue<'_> {
    /// Puts the batches of the next round into `next`. There are none if the run is over.
    pub async fn next_round(&mut self) {
        self.rounds.round_began_at = Instant::now();
        if self.rounds.expects_one_process_per_slot {
            self.rounds.expects_one_process_per_slot = false;
            self.warn_of_extra_processes();
        }

        for errand in self.rounds.processes.take_endings() {
            if !self.record_known_exit(&errand) {
                self.next.push_back(errand);
            }
        }
        if self.next.is_empty() && self.rounds.allows_reruns {
            self.queue_reruns().await;
        }
        // A failed test explains why a command failed. So joint failures are repeated only if no test has failed.
        if self.next.is_empty() && self.report.failed() == 0 {
            self.repeat_joint_failures().await;
        }
        if self.next.is_empty() {
            self.note_files_written_in_copy();
        }
    }

    fn warn_of_extra_processes(&self) {
        let starts = self.rounds.processes.count();
        if starts > self.slots {
            let slots = print::counted(self.slots, "slot");
            self.screen.remark(&format!(
                "pytest was started {starts} times on {slots}, so session fixtures ran more than once per slot"
            ));
        }
    }

    /// Puts the reruns that can run at the same time into `next`.
    async fn queue_reruns(&mut self) {
        // Tests that are due may yield no rerun, for example if their group is too large. The next ones are then tried.
        while self.next.is_empty() {
            if self.rounds.due_for_rerun.is_empty() {
                self.rounds.due_for_rerun.extend(self.report.take_reruns());
            }
            if self.rounds.due_for_rerun.is_empty() || self.refuse_second_try_if_files_changed().await {
                return;
            }

            let reruns =
                self.rounds.processes.take_reruns(&mut self.rounds.due_for_rerun, self.report, self.listing);
            if self.listing.has_session_setup && !reruns.is_empty() {
                self.screen.remark("reruns start a new pytest, so session fixtures run again");
            }
            for rerun in reruns {
                self.push_rerun(rerun);
            }
        }
    }

    fn push_rerun(&mut self, rerun: Rerun) {
        if rerun.is_partial
            && let Some(first) = rerun.batch.tests.first()
        {
            let test = print::name(&first.test);
            self.screen.remark(&format!("the rerun of {test} repeats only the latest tests of its process"));
        }

        let is_after_bad_worker = self.report.excuse_if_on_bad_worker(&rerun.batch.tests, &rerun.worker);
        self.push_for_other_worker(Batch { is_after_bad_worker, ..rerun.batch }, &rerun.worker);
    }

    /// Returns whether changed files make a second try meaningless. If so, adds the reason to the report.
    async fn refuse_second_try_if_files_changed(&mut self) -> bool {
        let may_share_folder = self.notes.may_share_folder();
        let Some(why) = self.rounds.check_for_changes(&self.listing.outputs, may_share_folder).await else {
            return false;
        };
        self.report.notes.insert(why);
        true
    }

    /// Runs the tests of each joint failure together again. The failure is cleared only if they pass that way too.
    async fn repeat_joint_failures(&mut self) {
        let failures = std::mem::take(&mut self.rounds.joint_failures);
        let Some(JointFailure { how, .. }) = failures.first() else { return };

        // The failure stands if there can be no second try. With --fail-on-flaky, a pass would not clear it anyway.
        let wants_second_try = self.rounds.allows_reruns && !self.report.fails_on_flaky;
        if !wants_second_try || self.refuse_second_try_if_files_changed().await {
            self.blame_runner(&format!("each test passed alone, but in their batch {how}"), "");
            return;
        }

        self.screen.remark(&format!(
            "each test passed alone, but in their batch {}; they run together again, and if they pass, that was flaky",
            print::name(how)
        ));
        self.next = failures.into_iter().map(|failure| self.exit_check(failure.tests)).collect();
    }

    /// Notes in the report that the tests have written files which don't come back, if a worker tests a copy.
    ///
    /// Without this note, a run that updates snapshots in a worker's copy would look as if it had updated the user's.
    fn note_files_written_in_copy(&mut self) {
        self.rounds.changed.retain(|file| !self.returns.covers(file));
        if self.notes.has_copy()
            && let Some(files) = self.rounds.describe_changes(&self.listing.outputs)
        {
            self.report.notes.insert(format!(
                "the tests wrote {files} in a worker's copy, not in your folder: to get such files, pass \
                 --bring-back PATTERN before the runner's name"
            ));
        }
    }

    /// Returns a batch that runs tests that already have a verdict, only to see how their runner exits.
    fn exit_check(&self, whole_group: Vec<ListedTest>) -> Batch {
        Batch { whole_group, allowed_workers: self.allowed_workers(), ..Batch::default() }
    }

    /// Handles the end of a batch that asks for no verdicts: an errand that ends a runner, or an exit check.
    pub fn handle_exit(&mut self, batch: &Batch, report: Option<BatchReport>, error: Option<String>) {
        if let Some(report) = report
            && tells_how_runner_exited(batch, &report)
        {
            self.record_exit_report(report);
            return;
        }

        if self.record_known_exit(batch) {
            return;
        }

        // An errand did not find out how its process exited. So exit checks repeat the batches of that process.
        if let Some(id) = batch.ends_process
            && let Some((worker, batches)) = self.rounds.processes.find(id)
        {
            let worker = print::visible(worker);
            self.screen.remark(&format!(
                "{worker} can't tell how its runner ended, so that runner's tests run again"
            ));
            let checks: Vec<Batch> = batches.iter().map(|tests| self.exit_check(tests.clone())).collect();
            self.next.extend(checks);
            return;
        }

        // An exit check gave no report, so it is sent again, up to a limit.
        let fruitless_attempts = batch.fruitless_attempts + 1;
        if fruitless_attempts < MAX_EXIT_ATTEMPTS {
            self.next.push_back(Batch { fruitless_attempts, ..batch.clone() });
        } else {
            let why = format!("it is unknown how the runner ends: {}", error.unwrap_or_default());
            self.blame_runner(&why, "");
        }
    }

    /// Whether the sent batch with this number is an errand whose worker has left the answer, or has stopped.
    pub fn waits_in_vain(&self, number: usize, workers: &Roster) -> bool {
        let Some(batch) = &self.sent[number] else { return false };
        let Some((worker, _)) = batch.ends_process.and_then(|id| self.rounds.processes.find(id)) else {
            return false;
        };

        let awaits_stopped_worker = batch.allowed_workers == [worker] && workers.has_stopped(worker);
        awaits_stopped_worker || self.rounds.known_exit(batch).is_some()
    }

    /// Records the report that a draining worker has left, in place of this errand's. Returns false if there is none.
    pub fn record_known_exit(&mut self, errand: &Batch) -> bool {
        let Some(report) = self.rounds.known_exit(errand).cloned() else { return false };
        self.record_exit_report(report);
        true
    }

    fn record_exit_report(&mut self, report: BatchReport) {
        let BatchReport { result, supplement } = report;
        if let Some(controller) = self.controller {
            let is_rerun = false;
            controller.replay(&supplement.recording, &[], is_rerun);
        }
        if let Some(why) = &supplement.runner_failure {
            self.blame_runner(why, &result.output);
        }
        self.rounds.note_changes(supplement.changed);
    }
}

/// Whether `report` has the exit that `batch` was sent to find out.
fn tells_how_runner_exited(batch: &Batch, report: &BatchReport) -> bool {
    match batch.ends_process {
        // The report of an errand has to be about the very process that the errand was to end.
        Some(id) => report.supplement.process == Some(id),
        // An exit check starts a process of its own, so any report will do.
        None => true,
    }
}
