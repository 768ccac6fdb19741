//! The batches of one run, from their submission to the last verdict.
//!
//! What follows from a batch goes out while the others still run: its tests without a verdict ([`super::again`]), and the
//! second try of those that failed.

use super::TestCommand;
use super::again::Batch;
use super::history::History;
use super::plan::{Expected, plan};
use super::report::{MAX_REPEATED, Report};
use crate::submit::screen::Screen;
use crate::submit::send::{self, Job};
use crate::submit::waiting::Wanted;
use crate::submit::watch::{End, Observer, Running, Stopped, Watch};
use crate::{CliError, print};
use api::run::{Checkout, TESTS, TestBatch, TestOutcome, TestResult};
use api::task::{AttemptOutcome, MAX_PRIORITY, NewTask, Requirements, TaskRecord, TaskStanding, TaskState};
use api::worker::{ID_LABEL, WorkerList, WorkerState, satisfies};
use client::{Client, ClientError, Repeat};
use coordinator_runners::{BatchContext, BatchReport, Listed, Listing, Runner, checkout};
use futures_util::StreamExt;
use serde_json::json;
use serde_json::value::to_raw_value;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::{Duration, Instant};

/// Batches in a row without any verdict that end a run: nothing works.
const MAX_VAIN_BATCHES: usize = 20;
/// How long a cluster that does not answer is asked to start a run.
pub const GIVE_UP: Duration = Duration::from_secs(120);
/// The same once tests run: without its client, the cluster would cancel the run when it is back.
const GIVE_UP_RUNNING: Duration = Duration::from_secs(3600);
/// How long it may take to have the workers collect a suite.
const PREPARE_LIMIT: Duration = Duration::from_secs(2);
/// How long a worker with a free slot may take to say whether it has the runner, and the time between two looks.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
const ANSWER_PAUSE: Duration = Duration::from_millis(20);
/// The shortest time that a second try may be silent.
const MIN_STUCK_SECONDS: f64 = 60.0;
/// The longest time limit that a task may have.
const MAX_TIMEOUT_SECONDS: f64 = 604_800.0;
/// Batches are planned for so many slots where no worker is there yet.
const EXPECTED_SLOTS: usize = 2;
/// Variables of the user's shell by which a runner finds and builds code.
const OF_SHELL: [&str; 7] =
    ["PATH", "PYTHONPATH", "PYTEST_ADDOPTS", "NODE_PATH", "CARGO_TARGET_DIR", "RUSTFLAGS", "NEXTEST_PROFILE"];
/// Workers that collect the suite before their first batch comes.
const MAX_PREPARED: usize = 500;
/// Workers that a batch may name: the cluster takes no more alternatives.
const MAX_NAMED: usize = 16;
/// Requests for single tasks under way at once.
const MAX_CONCURRENT: usize = 8;

/// What every batch of a run shares.
pub struct Run<'a> {
    pub client: &'a Client,
    /// The same for what belongs to the run's trace.
    pub traced: Client,
    screen: &'a Screen,
    command: &'a TestCommand,
    /// The runner's program.
    pub program: String,
    pub cwd: String,
    /// The files in it, where git knows them.
    pub checkout: Option<Checkout>,
    pub context: BatchContext,
    requirements: Requirements,
    /// The client's name for it, with which its tasks begin.
    pub run_id: String,
    /// The cluster's number for it; 0 before it is started there.
    pub number: u64,
    /// The workers that can run its tests, and their slots.
    workers: Vec<(String, usize)>,
    /// What had the workers begin.
    begun: Vec<Begun>,
    /// True where some of the workers can't run its tests.
    is_choosy: bool,
    /// The tasks that were sent and have not ended, by their number.
    open: BTreeMap<usize, String>,
}

/// A task by which a worker looks for the runner.
struct Begun {
    task_id: String,
    worker: String,
    /// It had no free slot, and will answer when it has one.
    is_busy: bool,
}

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ended {
    /// Every test was tried.
    Complete,
    /// Enough tests have failed.
    Enough,
    /// Somebody cancelled it: why.
    Cancelled(String),
    /// A signal ended it, in words.
    Signal(&'static str),
    /// The cluster did not answer.
    Unknown(String),
}

impl<'a> Run<'a> {
    /// A run of which nothing has been sent.
    pub fn new(
        command: &'a TestCommand,
        client: &'a Client,
        screen: &'a Screen,
        program: String,
        cwd: String,
        run_id: String,
    ) -> Run<'a> {
        let labels = command.labels.iter().cloned().collect();
        Run {
            client,
            traced: client.clone(),
            screen,
            command,
            program,
            cwd,
            checkout: None,
            context: BatchContext::default(),
            requirements: Requirements { labels, ..Requirements::default() },
            run_id,
            number: 0,
            workers: Vec::new(),
            begun: Vec::new(),
            is_choosy: false,
            open: BTreeMap::new(),
        }
    }

    /// Notes which files are tested, for the workers to compare.
    pub fn note_checkout(&mut self) {
        let cwd = std::path::Path::new(&self.cwd);
        self.checkout = checkout::of(cwd);
        self.context.fingerprints = checkout::fingerprints(cwd);
        if self.context.fingerprints.is_none() && checkout::work_tree(cwd).is_some() {
            self.screen
                .remark("git can't read a commit in this folder, so workers may test other files unnoticed");
        }
    }

    fn slots(&self) -> usize {
        let slots: usize = self.workers.iter().map(|(_, slots)| slots).sum();
        if slots == 0 { EXPECTED_SLOTS } else { slots }
    }

    /// The suite in batches.
    pub fn plan(&self, listing: &Listing, history: &History, start_seconds: f64) -> Vec<Vec<Listed>> {
        let tests = &listing.tests;
        let expected: Vec<Expected<'_>> = tests
            .iter()
            .map(|test| Expected {
                place: &test.place,
                seconds: history.expected(&test.test),
                bytes: history.bytes_of(&test.test),
                group: listing.groups.get(&test.test).copied(),
            })
            .collect();
        let batches = plan(&expected, self.slots(), start_seconds);
        batches.into_iter().map(|batch| batch.into_iter().map(|at| tests[at].clone()).collect()).collect()
    }

    /// What is about to run, where, and how long that will take.
    pub fn describe(&self, tests: &[Listed], batches: usize, history: &History) -> String {
        let batches = print::counted_as(batches, "batch", "batches");
        let seconds =
            tests.iter().map(|test| history.expected(&test.test)).sum::<f64>() / self.slots() as f64;
        let noun = if history.has_files { "file" } else { "test" };
        let tests = print::counted(tests.len(), noun);
        if self.workers.is_empty() {
            return format!("{tests} in {batches}; no worker can run them yet");
        }
        let (workers, slots) =
            (print::counted(self.workers.len(), "worker"), print::counted(self.slots(), "slot"));
        let about = match history.is_known() {
            true => format!(", longest first; about {}", print::duration(Duration::from_secs_f64(seconds))),
            false => String::new(),
        };
        format!("{tests} in {batches} on {workers} ({slots}){about}")
    }

    /// Finds the workers, and has each look for the runner, and collect the suite, while it is listed here.
    pub async fn prepare(&mut self) -> Result<(), CliError> {
        let list: WorkerList = self.client.get("/api/workers").await?;
        let able = list.workers.into_iter().filter(|worker| {
            matches!(worker.state, WorkerState::Active | WorkerState::Busy)
                && worker.types.iter().any(|kind| kind == TESTS)
                && satisfies(&self.requirements, &worker.labels, &worker.resources)
        });
        let able: Vec<_> = able.collect();
        let busy: Vec<bool> = able.iter().map(|worker| worker.state == WorkerState::Busy).collect();
        self.workers = able.into_iter().map(|worker| (worker.worker_id, worker.slots as usize)).collect();
        let task = |(number, (worker, _)): (usize, &(String, usize))| {
            let mut job =
                self.job(&format!("begin-{number}"), &Batch::default(), self.command.stuck_after_seconds);
            let mut requirements = self.requirements.clone();
            requirements.labels.insert(ID_LABEL.to_owned(), worker.clone());
            job.body.requirements = Some(requirements);
            job.body.priority = Some(MAX_PRIORITY);
            job
        };
        let jobs: Vec<Job> = self.workers.iter().take(MAX_PREPARED).enumerate().map(task).collect();
        let begun = jobs.iter().zip(self.names()).zip(busy);
        self.begun = begun
            .map(|((job, worker), is_busy)| Begun { task_id: job.task_id.clone(), worker, is_busy })
            .collect();
        // It only saves time: whatever is wrong shows when the batches are sent.
        let _ = send::send(self.client, &jobs, PREPARE_LIMIT, &Screen::new(true)).await;
        Ok(())
    }

    fn names(&self) -> Vec<String> {
        self.workers.iter().map(|(worker, _)| worker.clone()).collect()
    }

    /// Names the workers that say that they can't run these tests. They get no batch.
    pub async fn leave_out_unable(&mut self) -> Result<(), CliError> {
        let begun = std::mem::take(&mut self.begun);
        let (client, began) = (self.client, Instant::now());
        let asked = futures_util::stream::iter(begun).map(|Begun { task_id, worker, is_busy }| async move {
            let path = format!("/api/tasks/{}", coordinator_worker::path_segment(&task_id));
            let record = loop {
                let record = client.get::<TaskRecord>(&path).await.ok()?;
                if record.state.is_final() || is_busy || began.elapsed() >= ANSWER_LIMIT {
                    break record;
                }
                tokio::time::sleep(ANSWER_PAUSE).await;
            };
            if !record.state.is_final() {
                // Its worker is busy, and collects with its first batch.
                cancel(client, &task_id).await;
            }
            Some((worker, record.error.filter(|_| record.state == TaskState::Failed)?))
        });
        let unable: BTreeMap<String, String> =
            asked.buffer_unordered(MAX_CONCURRENT).filter_map(std::future::ready).collect().await;
        if unable.is_empty() {
            return Ok(());
        }
        for (worker, why) in &unable {
            self.screen.remark(&format!("{} gets no tests: {}", print::visible(worker), print::visible(why)));
        }
        self.workers.retain(|(worker, _)| !unable.contains_key(worker));
        self.is_choosy = true;
        match unable.first_key_value().filter(|_| self.workers.is_empty()) {
            // The report of a CI job has this line only.
            Some((worker, why)) => {
                Err(CliError::CouldNotTell(format!("no worker can run these tests; {worker}: {why}")))
            }
            None => Ok(()),
        }
    }

    /// These workers, for a batch; none where there are too many to name.
    fn only(&self, workers: Vec<String>) -> Vec<String> {
        if workers.len() > MAX_NAMED { Vec::new() } else { workers }
    }

    /// The planned tests as batches for those who can run them.
    fn batches(&self, plan: Vec<Vec<Listed>>) -> Vec<Batch> {
        let only = if self.is_choosy { self.only(self.names()) } else { Vec::new() };
        plan.into_iter().map(|tests| Batch { only: only.clone(), ..Batch::of(tests) }).collect()
    }

    /// Sends the batches and leaves them to the cluster.
    pub async fn send_all(&mut self, plan: Vec<Vec<Listed>>) -> Result<(), CliError> {
        let limit = self.command.stuck_after_seconds;
        let job = |(at, batch): (usize, &Batch)| self.job(&format!("{:05}", at + 1), batch, limit);
        let jobs: Vec<Job> = self.batches(plan).iter().enumerate().map(job).collect();
        let sent = send::send(&self.traced, &jobs, GIVE_UP, self.screen).await;
        sent.map(drop).map_err(|source| CliError::NotSubmitted {
            advice: format!("To end the rest: holdfast runs cancel {}", self.number),
            run_id: self.run_id.clone(),
            source,
        })
    }

    /// Runs everything to its end.
    pub async fn follow(&mut self, listing: &Listing, plan: Vec<Vec<Listed>>, report: &mut Report) -> Ended {
        let wanted = Wanted { kind: TESTS.to_owned(), requirements: self.requirements.clone() };
        if self.command.fail_if_unplaceable
            && let Err(error) = wanted.is_offered(self.client).await
        {
            return Ended::Unknown(error.to_string());
        }
        let mut watch =
            Watch::new(self.client, [], wanted, self.command.fail_if_unplaceable).of_run(self.number);
        let mut flow = Flow::new(self, listing, report);
        flow.next = self.batches(plan);
        loop {
            if let Err(error) = self.send(&mut watch, &mut flow).await {
                return Ended::Unknown(error);
            }
            let followed = watch.follow(GIVE_UP_RUNNING, &mut flow).await;
            self.open.retain(|number, _| flow.sent[*number].is_some());
            match followed {
                Ok(()) => {}
                Err(Stopped::Silent(error)) => {
                    return Ended::Unknown(format!("{error}; the cluster cancels the rest when it is back"));
                }
                Err(error) => return Ended::Unknown(error.to_string()),
            }
            if flow.has_enough_failures() {
                return Ended::Enough;
            }
            if flow.is_cancelled {
                return Ended::Cancelled("one of its batches was cancelled".to_owned());
            }
            if std::mem::take(&mut flow.is_stalled) {
                let freed = self.cancel_bound(&flow).await;
                flow.free(freed);
            }
            if self.open.is_empty() && flow.next.is_empty() {
                let rest = flow.report.worth_repeating();
                flow.repeat(rest);
                if flow.next.is_empty() {
                    return Ended::Complete;
                }
            }
        }
    }

    /// Sends what is next.
    async fn send(&mut self, watch: &mut Watch, flow: &mut Flow<'_>) -> Result<(), String> {
        let batches = std::mem::take(&mut flow.next);
        let first = flow.sent.len();
        let job = |(at, batch): (usize, &Batch)| {
            let first_try = batch
                .tests
                .first()
                .filter(|_| batch.repeats.is_some())
                .map(|test| flow.report.seconds(&test.test));
            let limit = first_try.map_or(self.command.stuck_after_seconds, |seconds| {
                (3.0 * seconds).max(MIN_STUCK_SECONDS).min(self.command.stuck_after_seconds)
            });
            self.job(&format!("{:05}", first + at + 1), batch, limit)
        };
        let jobs: Vec<Job> = batches.iter().enumerate().map(job).collect();
        let ids = jobs.iter().map(|job| job.task_id.clone());
        self.open.extend(ids.clone().enumerate().map(|(at, id)| (first + at, id)));
        watch.add(ids);
        flow.sent.extend(batches.into_iter().map(Some));
        let sent = send::send(&self.traced, &jobs, GIVE_UP_RUNNING, self.screen).await;
        sent.map_err(|error| error.to_string())?;
        Ok(())
    }

    /// Cancels the batches that wait for certain workers, so that any may run them.
    async fn cancel_bound(&self, flow: &Flow<'_>) -> BTreeSet<usize> {
        let bound: BTreeSet<usize> =
            self.open.keys().copied().filter(|number| flow.is_bound(*number)).collect();
        for id in bound.iter().filter_map(|number| self.open.get(number)) {
            cancel(self.client, id).await;
        }
        bound
    }

    fn job(&self, name: &str, batch: &Batch, stuck_after_seconds: f64) -> Job {
        let task_id = format!("{}-{name}", self.run_id);
        let of_shell = |name: &&str| Some(((*name).to_owned(), std::env::var(name).ok()?));
        let given = self.command.variables().into_iter().chain([self.context.variable()]);
        let has_places = batch.tests.iter().any(|listed| listed.place != listed.test);
        let config = TestBatch {
            runner: self.command.runner.name().to_owned(),
            program: self.program.clone(),
            arguments: self.command.arguments.clone(),
            cwd: self.cwd.clone(),
            env: OF_SHELL.iter().filter_map(of_shell).chain(given).collect(),
            places: if has_places {
                batch.tests.iter().map(|test| test.place.clone()).collect()
            } else {
                Vec::new()
            },
            tests: batch.tests.iter().map(|test| test.test.clone()).collect(),
            again: batch.repeats,
            session: self.command.runner.has_sessions().then(|| self.run_id.clone()),
            stuck_after_seconds: Some(stuck_after_seconds),
            checkout: self.checkout.clone(),
        };
        let requirements = self.requirements_of(batch);
        // Each test may take its whole time; what ends a batch is that nothing happens in it.
        let timeout_seconds = stuck_after_seconds * (batch.tests.len() + 1) as f64;
        let body = NewTask {
            task_id: Some(task_id.clone()),
            kind: TESTS.to_owned(),
            priority: self.command.priority,
            config: to_raw_value(&config).ok(),
            requirements: (!requirements.is_empty()).then_some(requirements),
            timeout_seconds: Some(timeout_seconds.min(MAX_TIMEOUT_SECONDS)),
            max_retries: Some(0),
            retry_backoff_seconds: None,
            run: (self.number > 0).then_some(self.number),
        };
        Job { task_id, line: String::new(), body }
    }

    /// Each worker carries its id as a label.
    fn requirements_of(&self, batch: &Batch) -> Requirements {
        let label = |id: &String| BTreeMap::from([(ID_LABEL.to_owned(), id.clone())]);
        Requirements { any_of: batch.only.iter().map(label).collect(), ..self.requirements.clone() }
    }
}

/// Cancels a task. One that has just ended can't be cancelled, and the next look at it shows that.
async fn cancel(client: &Client, task_id: &str) {
    let path = format!("/api/tasks/{}/cancel", coordinator_worker::path_segment(task_id));
    if let Err(error) = client.post::<_, TaskStanding>(&path, &json!({}), Repeat::Idempotent).await {
        tracing::debug!(%error, task_id, "the task was not cancelled");
    }
}

/// What is known while batches run, and what follows from it.
struct Flow<'a> {
    screen: &'a Screen,
    runner: Runner,
    slots: usize,
    report: &'a mut Report,
    listing: &'a Listing,
    /// By their number; none where it has ended.
    sent: Vec<Option<Batch>>,
    next: Vec<Batch>,
    vain_in_a_row: usize,
    is_cancelled: bool,
    /// The workers that batches wait for are gone or busy for long.
    is_stalled: bool,
    /// Those of them that were cancelled for that, to run anywhere.
    freed: BTreeSet<usize>,
    /// The workers that can run the tests, and whether there are others, which can't.
    workers: Vec<String>,
    is_choosy: bool,
    why_idle: Option<String>,
}

impl<'a> Flow<'a> {
    fn new(run: &Run<'a>, listing: &'a Listing, report: &'a mut Report) -> Flow<'a> {
        Flow {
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
            why_idle: None,
        }
    }

    fn has_enough_failures(&self) -> bool {
        self.listing.max_failures > 0 && self.report.failed() >= self.listing.max_failures
    }

    /// These batches may run anywhere: the workers that they waited for are not to be counted on.
    fn free(&mut self, freed: BTreeSet<usize>) {
        let waited_for = freed.iter().filter_map(|number| self.sent[*number].as_ref());
        let absent: HashSet<&String> = waited_for.flat_map(|batch| &batch.only).collect();
        self.workers.retain(|worker| !absent.contains(worker));
        self.freed.extend(freed);
    }

    fn is_bound(&self, number: usize) -> bool {
        self.sent.get(number).and_then(Option::as_ref).is_some_and(|batch| !batch.only.is_empty())
    }

    /// A second try goes to another worker where there is one.
    fn others(&self, worker: &str) -> Vec<String> {
        let others: Vec<String> =
            self.workers.iter().filter(|id| *id != worker).take(MAX_NAMED).cloned().collect();
        if others.is_empty() { self.able() } else { others }
    }

    /// Whoever can run the tests; none are named where that is everybody.
    fn able(&self) -> Vec<String> {
        if self.is_choosy { self.workers.iter().take(MAX_NAMED).cloned().collect() } else { Vec::new() }
    }

    /// These failed tests run once more, each by itself unless they are very many. The worker of each stands beside it.
    fn repeat(&mut self, failed: BTreeMap<String, String>) {
        if failed.is_empty() || self.has_enough_failures() {
            return;
        }
        // To run a test of a file again, the whole file runs again: once for all of them.
        let has_files = self.runner.finds_tests();
        let mut alike: BTreeMap<(&str, TestOutcome, &str), Vec<Listed>> = BTreeMap::new();
        for Listed { test, place } in &self.listing.tests {
            let file = if has_files { place.as_str() } else { "" };
            for test in self.report.tests_of(test) {
                if let (Some(worker), Some(outcome)) = (failed.get(test), self.report.outcome(test)) {
                    let test = Listed { test: test.to_owned(), place: place.clone() };
                    alike.entry((worker, outcome, file)).or_default().push(test);
                }
            }
        }
        let size = if has_files { failed.len() } else { failed.len().div_ceil(MAX_REPEATED) };
        for ((worker, outcome, _), tests) in alike {
            let others = self.others(worker);
            let batch = |tests: &[Listed]| Batch {
                tests: tests.to_vec(),
                repeats: Some(outcome),
                only: others.clone(),
                in_vain: 0,
            };
            self.next.extend(tests.chunks(size).map(batch));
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
        let BatchReport { result, supplement } = result.unwrap_or_default();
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
        self.report.take_batch(verdicts, supplement, &worker, batch.repeats.is_some(), self.screen);
        let new = self.report.new_causes();
        self.repeat(new);
        let Some(error) = error.filter(|_| !self.has_enough_failures()) else { return };
        let missing: Vec<Listed> =
            batch.tests.iter().filter(|test| !seen.contains(&test.test)).cloned().collect();
        if missing.is_empty() {
            // All have a verdict, and their runner ended with an error all the same.
            if batch.repeats.is_none() {
                self.report.blame_runner(self.runner, &error, self.screen);
            }
            return;
        }
        let again = batch.again(missing.clone(), is_lost, self.runner, self.slots);
        match again.filter(|_| self.vain_in_a_row < MAX_VAIN_BATCHES) {
            Some(again) => {
                let place = if worker.is_empty() { String::new() } else { format!("{worker}: ") };
                self.screen.remark(&format!("{place}{}; they run again", print::name(&error)));
                self.next.extend(again);
            }
            // A test that failed keeps its first verdict.
            None if batch.repeats.is_some() => {}
            None => self.report.give_up(&missing, coordinator_runners::cause(&error), self.screen),
        }
    }
}

impl Observer for Flow<'_> {
    fn ended(&mut self, number: usize, end: End) {
        let Some(batch) = self.sent.get_mut(number).and_then(Option::take) else { return };
        match end {
            End::Final(task) if task.state == TaskState::Cancelled && self.freed.contains(&number) => {
                self.next.push(Batch { only: self.able(), ..batch });
            }
            End::Final(task) if task.state == TaskState::Cancelled => self.is_cancelled = true,
            End::Final(task) => self.take(&batch, task),
            End::NotThere => {
                let again = batch.again(batch.tests.clone(), false, self.runner, self.slots);
                let why = "the cluster does not know its task any more";
                match again {
                    Some(again) => self.next.extend(again),
                    None => self.report.give_up(&batch.tests, why, self.screen),
                }
            }
        }
        self.screen.progress(&self.report.counts());
    }

    fn looked(&mut self, running: &Running, why: Option<&str>) {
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

    fn unreachable(&mut self, silent_for: Duration, error: &ClientError) {
        let left = print::duration(GIVE_UP_RUNNING.saturating_sub(silent_for));
        self.screen.doing(format!(
            "paused: the cluster has no leader or can't be reached; still trying for {left}: {error}"
        ));
    }

    fn is_enough(&self) -> bool {
        !self.next.is_empty() || self.is_stalled || self.is_cancelled || self.has_enough_failures()
    }
}
