//! Asks the workers that a run is likely to use whether they can run its tests.
//!
//! Before the first batch, each of them gets a [`Question`]. The worker prepares the run's files and looks for the
//! runner, and the result of that task is its *answer*. The [`Supply`] sends the files to the workers that lack them.
//!
//! There are two answers with which a worker says that it can't run the tests. [`PreparedFiles::Refused`] means that the
//! worker is healthy but does not suit this run. [`PreparedFiles::Failed`] means that it tried to copy the files and failed.

use super::{Cancel, MAX_CONCURRENT, MAX_NAMED_WORKERS, Run, cancel};
use crate::files::supply::Supply;
use crate::submit::screen::Screen;
use crate::submit::send::{self, OutgoingTask};
use crate::test_run::activities;
use crate::test_run::suite_files::SuiteFiles;
use crate::test_run::unfinished_batches::Batch;
use api::task::{TaskRecord, TaskState};
use api::worker::{ID_LABEL, WorkerRecord, WorkerState};
use cli_base::{CliError, print};
use futures_util::StreamExt;
use runners::{BatchReport, Listing, PreparedFiles};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How long it may take to submit the questions.
const ASK_LIMIT: Duration = Duration::from_secs(2);
/// How long the run waits for the answers of all workers. After that, it waits on only while no worker is ready and some
/// worker is still preparing.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// A poll costs one request for each open question. With few of them it comes sooner, since the first test waits for it.
const PAUSE_PER_QUESTION: Duration = Duration::from_millis(5);
/// The longest pause between two polls for answers, until [`ANSWER_LIMIT`] has passed.
const EARLY_POLL_PAUSE: Duration = Duration::from_millis(20);
/// The longest pause between two polls for answers, after [`ANSWER_LIMIT`] has passed.
const LATE_POLL_PAUSE: Duration = Duration::from_millis(200);
/// The time between two remarks about a worker that is still preparing.
const REMARK_EVERY: Duration = Duration::from_secs(10);
/// How many workers get a question before the run's size is known.
const FIRST_ASKED: usize = 4;
/// The most workers that get a question. The others prepare when they get their first batch.
const MAX_ASKED: usize = 500;
/// The time that is added to a task's time limit for fetching the files.
const PREPARING_SECONDS: f64 = 1800.0;

/// A task without tests, which makes one worker prepare the run's files and look for the runner.
pub struct Question {
    task_id: String,
    pub worker: String,
    /// The task at the last poll. `None` before the first poll, or if the last one failed.
    record: Option<TaskRecord>,
}

impl Question {
    fn has_ended(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.state.is_final())
    }

    fn is_in_progress(&self) -> bool {
        self.record
            .as_ref()
            .is_some_and(|record| matches!(record.state, TaskState::Assigned | TaskState::Running))
    }

    fn report(&self) -> Option<BatchReport> {
        let result = self.record.as_ref()?.result.as_ref()?;
        BatchReport::decode(result.get())
    }

    /// Returns the worker's answer. A worker of an earlier release reports no preparation: it refuses by failing the
    /// task, and otherwise uses its own files.
    fn answer(&self) -> Option<PreparedFiles> {
        let record = self.record.as_ref()?;
        match record.state {
            TaskState::Failed => Some(PreparedFiles::Refused(record.error.clone().unwrap_or_default())),
            TaskState::Completed => {
                let preparation = self.report().and_then(|report| report.supplement.preparation);
                Some(preparation.map_or(PreparedFiles::Own, |preparation| preparation.files))
            }
            _ => None,
        }
    }

    /// Whether the worker has answered that it can run the tests.
    fn is_worker_ready(&self) -> bool {
        matches!(self.answer(), Some(PreparedFiles::Shared | PreparedFiles::Own | PreparedFiles::Copy))
    }

    /// Returns how long the worker took to answer, or `None` if it has not finished.
    fn took(&self) -> Option<Duration> {
        let record = self.record.as_ref()?;
        Some(record.finished_at?.duration_since(record.assigned_at?).unsigned_abs())
    }
}

impl Run<'_> {
    /// Reads the files, and returns whether they differ from the last time.
    ///
    /// Files that are too large to send are worth reading only for a worker that may have the same. So this first asks
    /// the workers whether they have the folders at all, and fails if none has.
    pub async fn read_files(
        &mut self,
        files: &mut SuiteFiles<'_>,
        supply: &Supply<'_>,
    ) -> Result<bool, CliError> {
        let has_new_files = files.read(self.client, &self.run_id, self.screen).await?;
        let is_unread = files.current.as_ref().is_some_and(|current| current.snapshot.is_unread);
        if !is_unread {
            return Ok(has_new_files);
        }

        self.ask_workers(files, supply).await;
        self.find_able_workers(1, supply).await;
        let mut refusals = Vec::new();
        for question in &self.questions {
            if let Some(PreparedFiles::Refused(why)) = question.answer() {
                refusals.push((&question.worker, why));
            }
        }
        if refusals.len() == self.workers.usable().count()
            && let Some((worker, why)) = refusals.first()
        {
            return Err(no_worker_error(worker, why, files.why_not_sent()));
        }

        files.lift_read_limits();
        files.read(self.client, &self.run_id, self.screen).await
    }

    /// Offers these files, and sends the first workers a question in place of any earlier one.
    ///
    /// With pytest, the workers can then prepare the files and collect the suite while the client still lists it.
    pub async fn ask_workers(&mut self, files: &SuiteFiles<'_>, supply: &Supply<'_>) {
        let count = self.questions.len().max(FIRST_ASKED);
        self.withdraw_questions().await;

        supply.offer(files.sendable());
        self.files_variable = files.current.as_ref().map(|current| current.files.variable());
        self.runner_variables.clone_from(&files.variables);
        self.context.environment.clone_from(&files.environment);
        self.context.preparing_seconds = if files.sendable().is_some() { PREPARING_SECONDS } else { 0.0 };
        self.ask_up_to(count).await;
    }

    /// Asks those of the `count` likeliest workers that have no question yet.
    pub async fn ask_up_to(&mut self, count: usize) {
        let mut chosen =
            BTreeSet::from_iter(self.workers.ids_by_likelihood().into_iter().take(count.min(MAX_ASKED)));
        // A worker that can't receive files notices edits in its own checkout only when it answers a question.
        let without_copies =
            self.workers.usable().filter(|worker| !worker.labels.contains_key(api::tree::LABEL));
        chosen.extend(without_copies.take(MAX_ASKED).map(|worker| worker.worker_id.clone()));
        for question in &self.questions {
            chosen.remove(&question.worker);
        }

        let mut tasks: Vec<OutgoingTask> = Vec::new();
        for worker in chosen {
            let task = self.next_question_task(&worker);
            self.questions.push(Question { task_id: task.task_id.clone(), worker, record: None });
            tasks.push(task);
        }

        // Errors are ignored, because asking only saves time. Whatever is wrong shows when the batches are sent.
        let is_quiet = true;
        let quiet_screen = Screen::new(is_quiet);
        let _ = send::send(self.client, &tasks, None, ASK_LIMIT, &quiet_screen).await;
    }

    /// Builds the task of a new question, which only this worker can take.
    fn next_question_task(&mut self, worker: &str) -> OutgoingTask {
        let name = format!("begin-{}", self.questions_asked);
        self.questions_asked += 1;

        // A question is an ordinary batch without any tests, so both the batch and the listing are empty.
        let mut task =
            self.build_task(&name, &Batch::default(), &Listing::default(), self.command.stuck_after_seconds);
        let mut requirements = self.requirements.clone();
        requirements.labels.insert(ID_LABEL.to_owned(), worker.to_owned());
        task.body.requirements = Some(requirements);
        task
    }

    /// Waits for the workers' answers, and leaves out the workers that can't run the tests.
    ///
    /// Returns how long the slowest answer took. Fails if no worker is left.
    pub async fn wait_until_prepared(
        &mut self,
        batch_count: usize,
        files: &SuiteFiles<'_>,
        supply: &Supply<'_>,
    ) -> Result<Duration, CliError> {
        // By now a question saves no time. It only lets the batches avoid a worker, which they can in a small fleet.
        let wanted = batch_count.min(MAX_NAMED_WORKERS);
        tokio::select! {
            () = self.find_able_workers(wanted, supply) => {}
            error = supply.failure() => return Err(CliError::CouldNotTell(error.to_string())),
        }

        // Normally the files are sent only when a worker asks for them. But the user may edit them during the run. So if a
        // worker could ask later, they are sent to the nodes now.
        if self.may_need_files() {
            supply.require();
        }

        let slowest = self.questions.iter().filter_map(Question::took).max().unwrap_or_default();
        let reasons_by_unable_worker = self.apply_answers().await;
        let Some((worker, why)) = reasons_by_unable_worker.first_key_value() else { return Ok(slowest) };

        let why_not_sent = files.why_not_sent();
        if self.workers.slots() == 0 {
            return Err(no_worker_error(worker, why, why_not_sent));
        }
        if let Some(why_not_sent) = why_not_sent {
            self.screen.remark(&why_not_sent);
        }
        Ok(slowest)
    }

    /// Whether a worker may fetch files later in the run.
    fn may_need_files(&self) -> bool {
        let own_host = Some(program::machine::host_name());
        let answers: BTreeMap<&String, PreparedFiles> = self
            .questions
            .iter()
            .filter_map(|question| Some((&question.worker, question.answer()?)))
            .collect();
        // A worker that tests a copy may fetch files. So may a worker on another host that has not answered.
        let may_fetch = |worker: &WorkerRecord| match answers.get(&worker.worker_id) {
            Some(answer) => *answer == PreparedFiles::Copy,
            None => worker.host != own_host,
        };
        // If there is no worker yet, nothing is known about the ones that will join.
        self.workers.slots() == 0 || self.workers.usable().any(may_fetch)
    }

    /// Waits for answers, and asks further workers in place of those that can't run the tests, until `wanted` are left.
    async fn find_able_workers(&mut self, wanted: usize, supply: &Supply<'_>) {
        self.ask_up_to(wanted).await;
        loop {
            self.wait_for_answers(supply).await;

            let asked = self.questions.len();
            let may_be_able =
                |question: &&Question| question.answer().is_none() || question.is_worker_ready();
            let able = self.questions.iter().filter(may_be_able).count();

            // If most can't, then neither can most of the rest, and the batches need to know the few that can.
            let is_enough = able >= wanted && 2 * able > asked;
            if is_enough || asked >= self.workers.usable().count().min(MAX_ASKED) {
                return;
            }
            self.ask_up_to(2 * asked).await;
        }
    }

    /// Polls the questions until no further answer is expected, or until it is better to start without the rest.
    async fn wait_for_answers(&mut self, supply: &Supply<'_>) {
        let began = Instant::now();
        let mut remarked_at = began;
        loop {
            self.poll_questions().await;

            let expects_answers = self.questions.iter().any(|question| self.expects_answer(question));
            let in_progress = self.questions.iter().filter(|question| question.is_in_progress());
            let preparing: Vec<(&str, &str)> =
                in_progress.map(|question| (&*question.worker, &*question.task_id)).collect();
            let can_start = preparing.is_empty() || self.questions.iter().any(Question::is_worker_ready);
            let is_late = began.elapsed() >= ANSWER_LIMIT;
            if !expects_answers || (is_late && can_start) {
                return;
            }

            // A transfer shows its own progress, so it needs no remark.
            if supply.is_sending() {
                remarked_at = Instant::now();
            } else if !preparing.is_empty() && remarked_at.elapsed() >= REMARK_EVERY {
                remarked_at = Instant::now();
                self.screen.remark(&activities::describe_preparation(self.client, &preparing).await);
            }

            // The pause grows with the wait, so that polling takes little from a long transfer, and adds little to it.
            let per_question = PAUSE_PER_QUESTION.max(began.elapsed() / 50);
            let open_count = self.questions.iter().filter(|question| !question.has_ended()).count();
            let longest_pause = if is_late { LATE_POLL_PAUSE } else { EARLY_POLL_PAUSE };
            tokio::time::sleep(longest_pause.min(per_question * open_count as u32)).await;
        }
    }

    /// Fetches the task of each question that has not ended.
    async fn poll_questions(&mut self) {
        let client = self.client;
        let open = self.questions.iter_mut().filter(|question| !question.has_ended());
        let poll = async |question: &mut Question| {
            let path = format!("/api/tasks/{}", program::percent_encode(&question.task_id));
            question.record = client.get(&path).await.ok();
        };
        futures_util::stream::iter(open).for_each_concurrent(MAX_CONCURRENT, poll).await;
    }

    /// Whether the question's answer should come soon. A worker without a free slot may take the task much later.
    fn expects_answer(&self, question: &Question) -> bool {
        let has_free_slot = self.workers.present()[&question.worker].state == WorkerState::Active;
        let is_open = question.record.is_some() && !question.has_ended();
        question.is_in_progress() || (has_free_slot && is_open)
    }

    /// Shows the workers' notes, and leaves out the workers that can't run the tests. Returns their reasons by worker.
    async fn apply_answers(&mut self) -> BTreeMap<String, String> {
        let mut reasons_by_unable_worker: BTreeMap<String, String> = BTreeMap::new();
        for question in std::mem::take(&mut self.questions) {
            let worker = question.worker.clone();
            if let Some(report) = question.report() {
                // A worker of an earlier release reruns a failed test without the other tests of its batch.
                let is_outdated = !report.supplement.repeats_batches;
                if is_outdated {
                    self.outdated_workers.insert(worker.clone());
                }
                self.notes.record(&worker, &report.supplement);
            }

            match question.answer() {
                // The batches avoid this worker by naming the others.
                Some(PreparedFiles::Refused(why)) => {
                    self.must_name_workers = true;
                    reasons_by_unable_worker.insert(worker, why);
                }
                // The batches need not avoid this worker. If it gets one, it hands the batch back, which costs the run
                // nothing. The cluster counts each such failure, and then holds the worker.
                Some(PreparedFiles::Failed(why)) => {
                    reasons_by_unable_worker.insert(worker, why);
                }
                Some(_) => {}
                // The worker goes on preparing. If it never finishes, the question is withdrawn at the end of the run.
                None if question.is_in_progress() && !self.command.detach => self.questions.push(question),
                // The worker prepares when it gets its first batch.
                None => {
                    cancel(self.client, &question.task_id, Cancel::Always).await;
                }
            }
        }

        for (worker, why) in &reasons_by_unable_worker {
            self.screen.remark(&format!("{} gets no tests: {}", print::visible(worker), print::visible(why)));
            self.workers.exclude(worker);
        }
        reasons_by_unable_worker
    }

    /// Cancels the questions that are still open.
    pub(super) async fn withdraw_questions(&mut self) {
        let open = std::mem::take(&mut self.questions).into_iter().filter(|question| !question.has_ended());
        let client = self.client;
        let withdraw = async |question: Question| {
            cancel(client, &question.task_id, Cancel::Always).await;
        };
        futures_util::stream::iter(open).for_each_concurrent(MAX_CONCURRENT, withdraw).await;
    }
}

/// Returns the error for a run that no worker can take.
///
/// The error repeats the reason of one worker, because the report of a CI job shows nothing but this line.
fn no_worker_error(worker: &str, why: &str, why_not_sent: Option<String>) -> CliError {
    let first = print::visible(&format!("{worker}: {why}"));
    let none_can = format!("no worker can run these tests; {first}");
    CliError::CouldNotTell(match why_not_sent {
        Some(why) => format!("{why}. Without them, {none_can}"),
        None => none_can,
    })
}
