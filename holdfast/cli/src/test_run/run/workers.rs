//! The workers of a run: finding them, asking whether they can run its tests, and noticing those that join.

use super::{MAX_CONCURRENT, Run, cancel};
use crate::files::hints;
use crate::files::supply::Supply;
use crate::submit::screen::Screen;
use crate::submit::send::{self, OutgoingTask};
use crate::test_run::suite_files::SuiteFiles;
use crate::test_run::unfinished_batches::Batch;
use crate::{CliError, print};
use api::run::TESTS;
use api::task::{Requirements, TaskRecord, TaskState};
use api::worker::{ID_LABEL, ONLY_LABEL, WorkerList, WorkerRecord, WorkerState, satisfies};
use client::Client;
use futures_util::StreamExt;
use runners::{BatchReport, Listing, PreparedFiles, Runner};
use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::time::{Duration, Instant};

/// How long it may take to submit the questions.
const ASK_LIMIT: Duration = Duration::from_secs(2);
/// How long the run waits for the other workers' answers, once one worker is ready or none is preparing.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// Between two looks at the answers: at first, and after a while.
const ANSWER_PAUSE: Duration = Duration::from_millis(20);
const LATER_PAUSE: Duration = Duration::from_millis(200);
/// Between two lines about a worker that is still preparing.
const REMARK_EVERY: Duration = Duration::from_secs(10);
/// Workers that are asked before their first batch comes.
const MAX_ASKED: usize = 500;
/// What a task's time limit gains for fetching the files.
const PREPARING_SECONDS: f64 = 1800.0;

/// A task without tests, by which a worker gets its files ready and looks for the runner.
pub struct Question {
    task_id: String,
    pub worker: String,
    /// The task as it was last seen.
    record: Option<TaskRecord>,
}

impl Question {
    fn is_answered(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.state.is_final())
    }

    fn is_with_its_worker(&self) -> bool {
        self.record
            .as_ref()
            .is_some_and(|record| matches!(record.state, TaskState::Assigned | TaskState::Running))
    }

    fn report(&self) -> Option<BatchReport> {
        BatchReport::decode(self.record.as_ref()?.result.as_ref()?.get())
    }

    /// What the worker has answered. A worker of an earlier release can only fail the task.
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

    fn is_ready(&self) -> bool {
        matches!(self.answer(), Some(PreparedFiles::Shared | PreparedFiles::Own | PreparedFiles::Copy))
    }

    /// How long the worker has been at it.
    fn took(&self) -> Option<Duration> {
        let record = self.record.as_ref()?;
        Some(record.finished_at?.duration_since(record.assigned_at?).unsigned_abs())
    }
}

impl Run<'_> {
    /// Finds the workers that could run the tests.
    pub async fn find_workers(&mut self) -> Result<(), CliError> {
        let mut workers = testing_workers(self.client).await?;
        workers.sort_by(|a, b| a.worker_id.cmp(&b.worker_id));

        // All workers count, whatever their labels, so that runs at the same time agree on the numbers of the slots.
        let mut count = 0;
        for worker in workers {
            let numbers = count..count + u64::from(worker.slots);
            count = numbers.end;
            if satisfies(&self.requirements, &worker.labels, &worker.resources) {
                if self.command.runner == Runner::Pytest && self.workers.len() < MAX_ASKED {
                    self.context.slots.insert(worker.worker_id.clone(), numbers);
                }
                self.add_worker(worker);
            }
        }
        self.context.slot_count = count.max(self.slots() as u64);
        Ok(())
    }

    pub(super) fn add_worker(&mut self, worker: WorkerRecord) {
        // One that was started for this run waits to hear that it is over, even if it gets no batch.
        if worker.labels.contains_key(ONLY_LABEL) {
            self.holders.borrow_mut().insert(worker.worker_id.clone());
        }
        self.workers.push((worker.worker_id.clone(), worker.slots as usize));
        self.seen.insert(worker.worker_id.clone(), worker);
    }

    /// Offers the workers these files. Each gets them ready and collects the suite, while it is still being listed here.
    pub async fn ask_workers(&mut self, files: &SuiteFiles<'_>, supply: &Supply<'_>) {
        self.withdraw_questions().await;
        supply.offer(files.sendable());
        self.files = files.current.as_ref().map(|current| current.files.variable());
        self.context.environment.clone_from(&files.environment);
        self.context.preparing_seconds = if files.sendable().is_some() { PREPARING_SECONDS } else { 0.0 };

        let mut jobs: Vec<OutgoingTask> = Vec::new();
        for worker in self.names().into_iter().take(MAX_ASKED) {
            let name = format!("begin-{}", self.questions_asked);
            self.questions_asked += 1;
            let mut job =
                self.job(&name, &Batch::default(), &Listing::default(), self.command.stuck_after_seconds);
            let mut requirements = self.requirements.clone();
            requirements.labels.insert(ID_LABEL.to_owned(), worker.clone());
            job.body.requirements = Some(requirements);
            self.questions.push(Question { task_id: job.task_id.clone(), worker, record: None });
            jobs.push(job);
        }
        // It only saves time: whatever is wrong shows when the batches are sent.
        let _ = send::send(self.client, &jobs, None, ASK_LIMIT, &Screen::new(true)).await;
    }

    /// Waits until a worker is ready, and names those that can't run the tests. Returns how long the slowest one took.
    pub async fn hear_workers(
        &mut self,
        files: &SuiteFiles<'_>,
        supply: &Supply<'_>,
    ) -> Result<Duration, CliError> {
        tokio::select! {
            () = self.await_answers(supply) => {}
            error = supply.failure() => return Err(CliError::CouldNotTell(error.to_string())),
        }

        // The user may go on editing, so whatever a worker could still need is sent now.
        let own_host = Some(program::machine::host_name());
        let may_need_files = |question: &Question| match question.answer() {
            Some(answer) => answer == PreparedFiles::Copy,
            None => self.seen[&question.worker].host != own_host,
        };
        if self.workers.is_empty() || self.questions.iter().any(may_need_files) {
            supply.require();
        }

        let shares_folder = |question: &Question| question.answer() == Some(PreparedFiles::Shared);
        if let Some(current) = &files.current
            && (self.workers.is_empty() || !self.questions.iter().all(shares_folder))
        {
            let links = hints::links_leading_out(&current.snapshot, Path::new(&self.cwd));
            links.iter().for_each(|line| self.screen.remark(line));
        }

        let took = self.questions.iter().filter_map(Question::took).max().unwrap_or_default();
        let unable = self.take_answers().await;
        if unable.is_empty() {
            return Ok(took);
        }

        let why_not_sent = files.why_not_sent();
        match unable.first_key_value() {
            Some((worker, why)) if self.workers.is_empty() => {
                // The report of a CI job has this line only.
                let first = print::visible(&format!("{worker}: {why}"));
                let none_can = format!("no worker can run these tests; {first}");
                Err(CliError::CouldNotTell(match why_not_sent {
                    Some(why) => format!("{why}. Without them, {none_can}"),
                    None => none_can,
                }))
            }
            _ => {
                why_not_sent.iter().for_each(|why| self.screen.remark(why));
                Ok(took)
            }
        }
    }

    async fn await_answers(&mut self, supply: &Supply<'_>) {
        let began = Instant::now();
        let mut remarked_at = began;
        loop {
            let client = self.client;
            let open = self.questions.iter_mut().filter(|question| !question.is_answered());
            let look = async |question: &mut Question| {
                let path = format!("/api/tasks/{}", program::percent_encode(&question.task_id));
                question.record = client.get(&path).await.ok();
            };
            futures_util::stream::iter(open).for_each_concurrent(MAX_CONCURRENT, look).await;

            // A worker without a free slot answers when it has one, which may be much later.
            let is_awaited = |question: &Question| {
                let is_free = self.seen[&question.worker].state == WorkerState::Active;
                question.is_with_its_worker()
                    || (is_free && question.record.is_some() && !question.is_answered())
            };
            let preparing = self.questions.iter().find(|question| question.is_with_its_worker());
            let can_start = preparing.is_none() || self.questions.iter().any(Question::is_ready);
            let is_late = began.elapsed() >= ANSWER_LIMIT;
            if !self.questions.iter().any(is_awaited) || (is_late && can_start) {
                return;
            }

            // A transfer shows its own progress.
            if supply.is_sending() {
                remarked_at = Instant::now();
            } else if let Some(question) = preparing
                && remarked_at.elapsed() >= REMARK_EVERY
            {
                remarked_at = Instant::now();
                self.screen
                    .remark(&format!("waiting for {} to get the files", print::visible(&question.worker)));
            }
            tokio::time::sleep(if is_late { LATER_PAUSE } else { ANSWER_PAUSE }).await;
        }
    }

    /// Shows what the workers have said, and leaves out those that can't run the tests. Returns their reasons.
    async fn take_answers(&mut self) -> BTreeMap<String, String> {
        let mut unable = BTreeMap::new();
        for question in std::mem::take(&mut self.questions) {
            let worker = question.worker.clone();
            if let Some(report) = question.report() {
                if !report.supplement.repeats_batches {
                    self.outdated.insert(worker.clone());
                }
                self.notes.take(&worker, &report.supplement);
            }

            match question.answer() {
                Some(PreparedFiles::Refused(why)) => {
                    self.is_choosy = true;
                    unable.insert(worker, why);
                }
                // It still gets batches, and hands them on at no cost. That is how the cluster learns to hold it back.
                Some(PreparedFiles::Failed(why)) => drop(unable.insert(worker, why)),
                Some(_) => {}
                None if question.is_with_its_worker() && !self.command.detach => {
                    self.questions.push(question)
                }
                // It gets ready with its first batch.
                None => {
                    cancel(self.client, &question.task_id).await;
                }
            }
        }

        for (worker, why) in &unable {
            self.screen.remark(&format!("{} gets no tests: {}", print::visible(worker), print::visible(why)));
        }
        self.workers.retain(|(worker, _)| !unable.contains_key(worker));
        unable
    }

    /// Cancels the questions that are still open.
    pub(super) async fn withdraw_questions(&mut self) {
        let open = std::mem::take(&mut self.questions).into_iter().filter(|question| !question.is_answered());
        let client = self.client;
        let withdraw = async |question: Question| {
            cancel(client, &question.task_id).await;
        };
        futures_util::stream::iter(open).for_each_concurrent(MAX_CONCURRENT, withdraw).await;
    }
}

/// Returns when there are fitting workers that are not among `known`.
pub(super) async fn joiners(
    client: &Client,
    requirements: &Requirements,
    known: HashSet<String>,
    looks: &mut tokio::time::Interval,
) -> Vec<WorkerRecord> {
    loop {
        looks.tick().await;
        // If the cluster does not answer, following the batches reports that.
        let mut workers = testing_workers(client).await.unwrap_or_default();
        workers.retain(|worker| {
            !known.contains(&worker.worker_id) && satisfies(requirements, &worker.labels, &worker.resources)
        });
        if !workers.is_empty() {
            return workers;
        }
    }
}

async fn testing_workers(client: &Client) -> Result<Vec<WorkerRecord>, CliError> {
    let WorkerList { mut workers, .. } = client.get("/api/workers").await?;
    workers.retain(|worker| {
        matches!(worker.state, WorkerState::Active | WorkerState::Busy)
            && worker.types.iter().any(|kind| kind == TESTS)
    });
    Ok(workers)
}
