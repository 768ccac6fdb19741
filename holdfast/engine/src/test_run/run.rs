//! Submits the batches of one run as tasks, and follows them to the last verdict.
//!
//! [`Run`] makes the requests to the cluster, and [`BatchQueue`] decides what follows from each batch that ends. If a
//! batch leaves tests without a verdict, they are sent again while the other batches still run
//! ([`super::unfinished_batches`]). Everything else, such as reruns, waits until all batches have ended ([`rounds`]).
//!
//! A task without tests is an *errand*. It makes a worker prepare the files, end a runner, or release the run. The
//! errand that prepares the files is a *question*, because it also asks whether the worker can run the tests.
//!
//! The *context* is the settings that a task passes to the runner on the worker. If `stays` is set in it, the runner's
//! process stays alive after a batch and runs the next batch too.
//!
//! A batch's *number* is its position in the order of sending, counted from 0. A batch is *bound* if it names the workers
//! that may run it. A batch may execute tests for which it asks no verdict, to *repeat* what an earlier process did
//! ([`super::processes`]). Its field `whole_group` then lists all tests to execute.

mod batch_queue;
mod check_in;
mod outbox;
mod questions;
mod rounds;
mod suspects;
mod worker_notes;

use super::TestCommand;
use super::history::History;
use super::plan::PlannedTest;
use super::planner::{Planner, Suite};
use super::report::Report;
use super::returns::Returns;
use super::roster::Roster;
use super::suite_files::GitState;
use super::unfinished_batches::Batch;
use crate::differences::variables::ALWAYS_PASSED;
use crate::run_record::StartedRun;
use crate::submit::screen::Screen;
use crate::submit::send::{self, OutgoingTask};
use crate::submit::waiting::{PATIENCE, WorkerNeeds};
use crate::submit::watch::Watch;
use api::run::{AFTER_BAD_WORKER, Checkout, RunDescription, TESTS, TestBatch};
use api::task::{MAX_PRIORITY, NewTask, Requirements, TaskStanding};
use api::worker::{ID_LABEL, ONLY_LABEL};
use batch_queue::BatchQueue;
use cli_base::error::WatchError;
use cli_base::verdict::VerdictArgs;
use cli_base::{CliError, print};
use client::{Client, Repeat};
use outbox::Outbox;
use program::units::Span;
use questions::Question;
use runners::{ALONE, BatchContext, Controller, Errand, IdentityAndGroup, ListedTest, Listing, Runner};
use serde_json::json;
use serde_json::value::to_raw_value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};
pub use worker_notes::Observed;
use worker_notes::WorkerNotes;

/// How long the client keeps trying to start a run if the cluster does not answer.
pub const GIVE_UP: Duration = Duration::from_secs(120);
/// How long the client waits for a cluster that stops answering while tests run. This is long, because the cluster
/// would cancel the run if it came back and found the client gone.
const GIVE_UP_RUNNING: Duration = Duration::from_secs(3600);
/// How long it may take to tell the workers that the run is over.
const RELEASE_LIMIT: Duration = Duration::from_millis(700);
/// How long a worker keeps the processes that tests left running, if it never learns that the run is over.
const LINGER_SECONDS: u64 = 600;
/// Replaces [`LINGER_SECONDS`] in a detached run, whose workers never learn that it is over.
const DETACHED_LINGER_SECONDS: u64 = 30;
/// A rerun may be silent for this many times as long as its slowest test took at the first try.
const RERUN_STUCK_FACTOR: f64 = 3.0;
/// A rerun may be silent for at least this long, unless the user has set a lower limit.
const MIN_STUCK_SECONDS: f64 = 60.0;
/// The longest time limit that a task may have.
const MAX_TIMEOUT_SECONDS: f64 = 604_800.0;
/// The most workers that a batch may name. The cluster accepts no more alternatives in a task's requirements.
const MAX_NAMED_WORKERS: usize = 16;
/// The most requests about single tasks that are under way at once.
const MAX_CONCURRENT: usize = 8;

/// The client's side of one run: its workers, its open tasks, and the settings that all batches share.
pub struct Run<'a> {
    pub client: &'a Client,
    /// The client for requests that belong to the run's trace.
    pub traced_client: Client,
    pub screen: &'a Screen,
    command: &'a TestCommand,
    /// The path of the runner's program.
    pub program: String,
    pub cwd: String,
    /// The git checkout that `cwd` is in, if there is one.
    pub checkout: Option<Checkout>,
    /// Where the run comes from. It is empty until the checkout is noted.
    pub description: RunDescription,
    /// The part of the context that is the same for all batches.
    pub context: BatchContext,
    /// The name and value of the variable that describes the run's files to the workers.
    files_variable: Option<(String, String)>,
    /// The variables that the runner needs on a worker.
    runner_variables: BTreeMap<String, String>,
    /// The numbers of the workers' slots, if the run's record holds them in place of each batch.
    pub stored_slots: BTreeMap<String, Range<u64>>,
    /// What the workers have reported about their files.
    pub notes: Rc<WorkerNotes<'a>>,
    /// What every task of the run requires of its worker.
    pub requirements: Requirements,
    /// The id that the client gave the run. The ids of its tasks begin with this.
    pub run_id: String,
    /// The number that the cluster gave the run, or 0 before the run has started there.
    pub number: u64,
    pub workers: Roster,
    /// Up to where the cluster's changes have been read. `None` if the nodes are of an earlier release.
    cursor: Option<u64>,
    /// When `cursor` was received.
    cursor_read_at: Instant,
    /// When the run last tried to check in.
    checked_in_at: Instant,
    /// The questions to the workers that may still be open.
    questions: Vec<Question>,
    /// How many questions were asked in all. This makes their task ids unique.
    questions_asked: usize,
    /// Whether some worker has refused the run, so that batches have to name the workers that may run them.
    must_name_workers: bool,
    /// The workers of an earlier release, which rerun a test without the rest of its batch.
    outdated_workers: HashSet<String>,
    /// The ids of the tasks that were sent and have not ended, by the number of their batch.
    open_tasks: BTreeMap<usize, String>,
    /// The workers that keep processes or files of the run until they learn that it is over.
    workers_to_release: Rc<RefCell<BTreeSet<String>>>,
}

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunOutcome {
    /// Every test was tried.
    Complete,
    /// The runner's limit of failures was reached, as with pytest's `-x`.
    EnoughFailures,
    /// A test ended the run for this reason, as with `pytest.exit`.
    StoppedByTest(String),
    /// The run was cancelled for this reason.
    Cancelled(String),
    /// A signal ended the run. The text completes the sentence "the run was ...".
    Signal(&'static str),
    /// Some tests could not be run on any worker, for this reason.
    NotRun(String),
    /// The client could not learn the result for this reason, for example because the cluster did not answer.
    Unknown(String),
}

impl<'a> Run<'a> {
    /// Creates a run without contacting the cluster.
    pub fn new(
        command: &'a TestCommand,
        client: &'a Client,
        screen: &'a Screen,
        program: String,
        cwd: String,
        run_id: String,
    ) -> Run<'a> {
        let labels = command.labels.iter().cloned().chain(command.passed.worker_label()).collect();
        let linger_seconds = if command.detach { DETACHED_LINGER_SECONDS } else { LINGER_SECONDS };
        let workers_to_release = Rc::default();

        Run {
            client,
            traced_client: client.clone(),
            screen,
            command,
            program,
            cwd,
            checkout: None,
            description: RunDescription::default(),
            context: BatchContext {
                linger_seconds,
                bring_back: Some(command.bring_back.clone()),
                ..BatchContext::default()
            },
            files_variable: None,
            runner_variables: BTreeMap::new(),
            stored_slots: BTreeMap::new(),
            notes: Rc::new(WorkerNotes::new(screen, Rc::clone(&workers_to_release))),
            requirements: Requirements { labels, ..Requirements::default() },
            run_id,
            number: 0,
            workers: Roster::default(),
            cursor: None,
            cursor_read_at: Instant::now(),
            checked_in_at: Instant::now(),
            questions: Vec::new(),
            questions_asked: 0,
            must_name_workers: false,
            outdated_workers: HashSet::new(),
            open_tasks: BTreeMap::new(),
            workers_to_release,
        }
    }

    /// Notes the state of the git checkout. The run's record names its commit. Workers of earlier releases also need it,
    /// because that is their only way to compare their files with the client's.
    pub fn note_checkout(&mut self, project: &str, git: &GitState) {
        let main_branches = self.command.settings.main_branches.as_deref();
        self.description.project = Some(project.to_owned());
        self.description.started_by = crate::run_record::started_by();
        self.description.labels = crate::provenance::labels(self.client, &git.branches, main_branches);

        self.checkout.clone_from(&git.checkout);
        self.context.fingerprints.clone_from(&git.fingerprints);
    }

    /// Plans the suite for the workers that are there now.
    pub fn planner<'l>(&self, listing: &'l Listing, history: &History, start_seconds: f64) -> Planner<'l> {
        let tests = listing.tests.iter().map(|test| PlannedTest {
            place: &test.place,
            seconds: history.expected(&test.test),
            bytes: history.bytes_of(&test.test),
            group: listing.lane_or_group_of(&test.test),
        });
        let suite = Suite {
            tests: tests.collect(),
            has_history: history.is_known(),
            start_seconds,
            keeps_order: self.should_batches_share_process(listing),
            // Serial tests stay in their batch, because nothing else keeps them apart in a detached run.
            runs_files_alone: listing.runs_files_alone && listing.lanes.is_empty(),
        };

        let planner = Planner::new(suite, self.workers.slots());
        if self.command.detach { planner } else { planner.with_samples() }
    }

    /// Decides whether the batches of a slot share one runner process, and warns of a group that the plan splits.
    pub fn adopt_plan(&mut self, planner: &Planner<'_>, listing: &Listing) {
        // If there is only one batch, its process has nothing to wait for.
        self.context.stays = self.should_batches_share_process(listing) && planner.unsent().len() > 1;

        if let Some(listed) = find_split_group(planner, listing) {
            let test = print::name(&listed.test);
            let overlap = if self.command.detach { ", which may overlap with --detach" } else { "" };
            self.screen.remark(&format!(
                "the group of {test} is too large for one batch, so it runs in several processes{overlap}"
            ));
        }
    }

    /// Whether a runner's process should stay alive after a batch, so that its session fixtures are set up only once.
    fn should_batches_share_process(&self, listing: &Listing) -> bool {
        // A waiting process keeps its fixtures while another process sets up its own. A suite with serial tests must not
        // have two sets of fixtures at once.
        let has_serial_tests = !listing.lanes.is_empty();
        // A detached run has no client that would end the waiting processes.
        listing.has_session_setup && !has_serial_tests && !self.command.detach
    }

    /// Tells the user how a run in this many batches differs from a single start of the runner.
    pub fn say_differences(&self, listing: &Listing, batches: usize) {
        let serial = listing.tests.iter().filter(|listed| listing.lanes.contains_key(&listed.test)).count();
        if serial > 0 {
            let tests = print::counted(serial, "test");
            self.screen.remark(&format!(
                "the project keeps {tests} apart from others, so their batches don't overlap"
            ));
        }
        if batches > 1 {
            self.screen.remark("batches run in separate processes: tests that affect each other may end differently than in a serial run");
        }
        if batches > 1 && listing.has_session_setup && !self.context.stays {
            self.screen
                .remark("each batch of this run starts a new pytest, so session fixtures run once per batch");
        }
    }

    /// Returns a line that says what is about to run, on how many workers, and how long that will take.
    pub fn describe(&self, tests: &[ListedTest], planner: &Planner<'_>, history: &History) -> String {
        let total_seconds: f64 = tests.iter().map(|test| history.expected(&test.test)).sum();
        let noun = if history.has_files { "file" } else { "test" };
        let tests = print::counted(tests.len(), noun);
        let count = planner.unsent().len();
        let batches = if planner.is_sampling() && count > 1 {
            "batches".to_owned()
        } else {
            print::counted_as(count, "batch", "batches")
        };
        if self.workers.slots() == 0 {
            return format!("{tests} in {batches}; no worker can run them yet");
        }

        let workers = print::counted(self.workers.usable().count(), "worker");
        let slots = print::counted(self.workers.slots(), "slot");
        let estimate = if history.is_known() {
            let order = if self.context.stays { "" } else { ", longest first" };
            let duration = Duration::from_secs_f64(total_seconds / self.workers.slots() as f64);
            format!("{order}; about {}", Span::from(duration))
        } else {
            String::new()
        };
        format!("{tests} in {batches} on {workers} ({slots}){estimate}")
    }

    /// Submits all batches of a detached run, without waiting for their results.
    pub async fn send_all(
        &mut self,
        record: &StartedRun,
        listing: &Listing,
        planner: &Planner<'_>,
    ) -> Result<(), CliError> {
        let mut tasks: Vec<OutgoingTask> = Vec::new();
        let usable = self.workers.ids();
        for (number, positions) in planner.unsent().iter().enumerate() {
            let batch = &first_try(positions, listing, self.must_name_workers, &usable);
            tasks.push(self.build_task(
                &batch_name(number, batch),
                batch,
                listing,
                self.command.stuck_after_seconds,
            ));
        }

        let sent = send::send(&self.traced_client, &tasks, Some(record), GIVE_UP, self.screen).await;
        sent.map(drop).map_err(|source| CliError::NotSubmitted {
            advice: format!(
                "To end the rest: {}",
                crate::run_record::cancel_command(self.number, &self.command.cluster)
            ),
            run_id: self.run_id.clone(),
            source,
        })
    }

    /// Submits the planned batches and all that follow from them, and records their verdicts until the run is over.
    pub async fn follow(
        &mut self,
        listing: &Listing,
        history: &History,
        planner: Planner<'_>,
        report: &mut Report,
        returns: &mut Returns,
        controller: Option<&Controller>,
    ) -> RunOutcome {
        let needs = WorkerNeeds {
            kind: TESTS.to_owned(),
            requirements: self.requirements.clone(),
            monitor: VerdictArgs::at(self.command.pages.monitor.clone()),
        };
        let mut queue = BatchQueue::new(self, listing, history, planner, report, returns, controller);
        let patience = self.patience_for_workers();
        if let Some(patience) = patience
            && let Err(error) = self.wait_for_first_worker(&mut queue, &needs, patience).await
        {
            return RunOutcome::NotRun(error.to_string());
        }

        let fail_if_unplaceable = patience.is_some();
        // The watch begins without tasks. Each batch is added to it when it is sent.
        let mut watch =
            Watch::new(self.client, [], needs, fail_if_unplaceable).of_run(self.number, self.cursor);
        let mut outbox = Outbox::default();

        loop {
            if outbox.is_empty() {
                self.build_ready(&mut queue, &mut outbox);
            }
            if let Err(error) = outbox.flush(&self.traced_client, &mut watch, self.screen).await {
                return RunOutcome::Unknown(format!("can't submit further batches: {error}"));
            }

            // Once all batches have ended, the queue may have more work, such as reruns. If not, the run is over.
            if self.open_tasks.is_empty() {
                self.update_suspects(&mut queue).await;
                queue.next_round().await;
                if queue.next.is_empty() {
                    return queue.outcome();
                }
                continue;
            }

            self.check_in_if_due(&mut queue).await;
            if let Err(error) = watch.poll(GIVE_UP_RUNNING, &mut queue).await {
                return RunOutcome::Unknown(explain_watch_error(error));
            }
            // Forget the tasks that have ended meanwhile. The queue has set their batches to `None`.
            self.open_tasks.retain(|number, _| queue.sent[*number].is_some());

            if let Some(outcome) = queue.take_early_end() {
                self.update_suspects(&mut queue).await;
                return outcome;
            }

            // If bound batches wait for their workers in vain, they are withdrawn, and sent again for the other workers.
            // Those in the outbox can't be withdrawn yet.
            if queue.is_stalled && outbox.is_empty() {
                queue.is_stalled = false;
                watch.restart_idle_period();
                self.update_suspects(&mut queue).await;
                let can_move = |number| queue.is_bound(number) && !queue.awaits_all_trusted_workers(number);
                let withdrawn = self.withdraw(can_move).await;
                queue.unbind(withdrawn);
            }
        }
    }

    /// Returns how long the run waits for a suitable worker before it fails, or `None` if it waits indefinitely.
    fn patience_for_workers(&self) -> Option<Duration> {
        match self.command.wait_for_workers {
            Some(seconds) => Some(Duration::from_secs(seconds)),
            None => self.command.fail_if_unplaceable.then_some(PATIENCE),
        }
    }

    /// Moves the batches that may run now from the queue to the outbox. From then on, they count as sent.
    fn build_ready(&mut self, queue: &mut BatchQueue<'_>, outbox: &mut Outbox) {
        for batch in queue.take_ready(self.open_tasks.len()) {
            let number = queue.sent.len();
            let stuck_after_seconds = self.stuck_after_seconds(&batch, queue.report);
            let task =
                self.build_task(&batch_name(number, &batch), &batch, queue.listing, stuck_after_seconds);
            self.open_tasks.insert(number, task.task_id.clone());
            queue.sent.push(Some(batch));
            outbox.push(task);
        }
    }

    /// Returns how long the runner of this batch may be silent. A rerun may get less time, since its durations are known.
    fn stuck_after_seconds(&self, batch: &Batch, report: &Report) -> f64 {
        let limit = self.command.stuck_after_seconds;
        if !batch.is_rerun() {
            return limit;
        }

        let durations = batch.tests.iter().chain(&batch.whole_group).map(|test| report.seconds(&test.test));
        let Some(slowest) = durations.reduce(f64::max) else { return limit };
        (RERUN_STUCK_FACTOR * slowest).max(MIN_STUCK_SECONDS).min(limit)
    }

    /// Cancels the chosen batches, unless they have started. Returns the numbers of all that were chosen.
    async fn withdraw(&self, is_chosen: impl Fn(usize) -> bool) -> BTreeSet<usize> {
        let chosen = BTreeSet::from_iter(self.open_tasks.keys().copied().filter(|number| is_chosen(*number)));
        for number in &chosen {
            cancel(self.client, &self.open_tasks[number], Cancel::IfPending).await;
        }
        chosen
    }

    /// Tells the workers that still have processes or files of the run to free them.
    ///
    /// Failures are ignored, because the workers also do this by themselves, although much later.
    pub async fn release(&mut self) {
        // A worker that has not answered its question may already have some of the run's files.
        let asked_workers = self.questions.iter().map(|question| question.worker.clone());
        self.workers_to_release.borrow_mut().extend(asked_workers);
        let _ = tokio::time::timeout(RELEASE_LIMIT, self.withdraw_questions()).await;

        // A worker that was started for this run waits to learn that the run is over, even if it got no batch.
        let mut worker_ids = self.workers_to_release.take();
        let own_workers =
            self.workers.present().values().filter(|worker| worker.labels.contains_key(ONLY_LABEL));
        worker_ids.extend(own_workers.map(|worker| worker.worker_id.clone()));
        if worker_ids.is_empty() {
            return;
        }

        self.switch_to_release_errands();
        let _ = tokio::time::timeout(RELEASE_LIMIT, self.send_release_errands(&worker_ids)).await;
    }

    /// Changes the run's settings so that [`Self::build_task`] builds errands that release the run. No batch can be sent
    /// afterwards.
    fn switch_to_release_errands(&mut self) {
        // The errands can't belong to the run, because a run that has ended accepts no more tasks.
        self.number = 0;
        // The errands need neither the files nor the runner's settings.
        self.files_variable = None;
        self.context =
            BatchContext { errand: Some(Errand::Release(self.run_id.clone())), ..BatchContext::default() };
    }

    /// Sends an errand to each of these workers that is still active or busy.
    async fn send_release_errands(&mut self, worker_ids: &BTreeSet<String>) {
        if self.update_workers(self.client, 0).await.is_err() {
            return;
        }
        let present = worker_ids.iter().filter(|id| self.workers.present().contains_key(*id));

        let mut tasks: Vec<OutgoingTask> = Vec::new();
        for (number, worker) in present.enumerate() {
            let name = format!("end-{number}");
            // An errand has no tests, so its batch only names the worker, and an empty listing will do.
            let batch = Batch { allowed_workers: vec![worker.clone()], ..Batch::default() };
            tasks.push(self.build_task(&name, &batch, &Listing::default(), self.command.stuck_after_seconds));
        }

        let quiet_screen = Screen::new(true);
        let _ = send::send(self.client, &tasks, None, RELEASE_LIMIT, &quiet_screen).await;
    }

    /// Builds the task for a batch. Its id is the run's id followed by `name`.
    fn build_task(
        &self,
        name: &str,
        batch: &Batch,
        listing: &Listing,
        stuck_after_seconds: f64,
    ) -> OutgoingTask {
        let task_id = format!("{}-{name}", self.run_id);
        let context = self.context_of(batch, listing);
        let config = self.config_of(batch, &context, stuck_after_seconds);
        let requirements = self.requirements_of(batch);

        // The worker stops a runner that is silent for `stuck_after_seconds`, so the task's time limit is only a last
        // resort. It allows that much time for each test, and once more for the rest of the batch.
        let test_count = batch.executed_tests().len();
        let timeout_seconds = stuck_after_seconds * (test_count + 1) as f64 + context.preparing_seconds;

        // Errands go first, because they are short and the run waits for them.
        let is_errand = test_count == 0;
        let priority = if is_errand { Some(MAX_PRIORITY) } else { self.command.priority };

        let body = NewTask {
            task_id: Some(task_id.clone()),
            kind: TESTS.to_owned(),
            priority,
            config: to_raw_value(&config).ok(),
            requirements: (!requirements.is_empty()).then_some(requirements),
            timeout_seconds: Some(timeout_seconds.min(MAX_TIMEOUT_SECONDS)),
            max_retries: Some(0),
            retry_backoff_seconds: None,
            run: (self.number > 0).then_some(self.number),
        };
        OutgoingTask { task_id, line: String::new(), body }
    }

    /// Builds the configuration of a batch's task, which tells the worker what to run.
    fn config_of(&self, batch: &Batch, context: &BatchContext, stuck_after_seconds: f64) -> TestBatch {
        // Later variables replace earlier ones, so `--env` overrides the shell.
        let mut env: BTreeMap<String, String> = self.runner_variables.clone();
        for name in ALWAYS_PASSED {
            if let Ok(value) = std::env::var(name)
                && !self.command.leaves_by_name(name)
            {
                env.insert(name.to_owned(), value);
            }
        }
        for name in self.command.passed.names() {
            env.remove(&name);
        }
        env.extend(self.command.passed.task_variable(&self.run_id));
        env.extend(self.command.variables());
        env.extend([context.variable()]);
        env.extend(self.files_variable.clone());

        // The places are left out if they only repeat the names.
        let has_places = batch.tests.iter().any(|listed| listed.place != listed.test);
        let places =
            if has_places { batch.tests.iter().map(|test| test.place.clone()).collect() } else { Vec::new() };

        TestBatch {
            runner: self.command.runner.name().to_owned(),
            program: self.program.clone(),
            arguments: self.command.arguments.clone(),
            cwd: self.cwd.clone(),
            env,
            places,
            tests: batch.tests.iter().map(|test| test.test.clone()).collect(),
            again: batch.first_outcome,
            session: Some(self.run_id.clone()),
            stuck_after_seconds: Some(stuck_after_seconds),
            checkout: self.checkout.clone(),
        }
    }

    /// Completes the run's context for one batch.
    fn context_of(&self, batch: &Batch, listing: &Listing) -> BatchContext {
        let tests = batch.executed_tests();
        let mut context = self.context.clone();
        if let Some(process) = batch.ends_process {
            context.errand = Some(Errand::End(process));
        }

        // The process waits for another batch only after a first try of tests.
        let is_errand = tests.is_empty();
        let repeats_earlier_process = !batch.whole_group.is_empty();
        context.stays &= !is_errand && !repeats_earlier_process;

        context.is_alone = tests.iter().any(|listed| listing.lane_or_group_of(&listed.test) == Some(ALONE));
        context.whole_group.clone_from(&batch.whole_group);
        context.failed.clone_from(&batch.failed);

        // An errand needs nothing that concerns tests. pytest needs the identity and the group of each test.
        if is_errand {
            context.slots.clear();
            context.from_controller.clear();
            context.run = Some(self.description.clone());
        } else if self.command.runner == Runner::Pytest {
            let identity_and_group = |listed: &ListedTest| {
                let identity = listing.identities.get(&listed.test).cloned().unwrap_or_default();
                IdentityAndGroup { identity, group: listing.groups.get(&listed.test).copied() }
            };
            context.identities_and_groups = tests.iter().map(identity_and_group).collect();
        }
        context
    }

    /// Adds the batch's allowed workers to the run's requirements. That works because each worker has its id as a label.
    fn requirements_of(&self, batch: &Batch) -> Requirements {
        let id_label = |id: &String| BTreeMap::from([(ID_LABEL.to_owned(), id.clone())]);
        let any_of = batch.allowed_workers.iter().map(id_label).collect();
        Requirements { any_of, ..self.requirements.clone() }
    }
}

/// Returns the end of the task id for the batch with this number. Batches count from 0, and their names from 1.
fn batch_name(number: usize, batch: &Batch) -> String {
    let name = format!("{:05}", number + 1);
    if batch.is_after_bad_worker { format!("{AFTER_BAD_WORKER}-{name}") } else { name }
}

/// Returns the first test that is in another batch than an earlier test of its group or lane.
fn find_split_group<'a>(planner: &Planner<'_>, listing: &'a Listing) -> Option<&'a ListedTest> {
    let mut first_batch_of_group: BTreeMap<usize, usize> = BTreeMap::new();
    for (number, batch) in planner.unsent().iter().enumerate() {
        for listed in batch.iter().map(|at| &listing.tests[*at]) {
            let Some(group) = listing.lane_or_group_of(&listed.test) else { continue };
            let first_batch = *first_batch_of_group.entry(group).or_insert(number);
            if first_batch != number {
                return Some(listed);
            }
        }
    }
    None
}

/// Says why the tasks can't be followed any further, and what becomes of them.
fn explain_watch_error(error: WatchError) -> String {
    match error {
        // This error's own text says that the tasks keep running, which is not true of a run that loses its client.
        WatchError::Silent(error) => format!("{error}; the cluster cancels the rest when it is back"),
        other => other.to_string(),
    }
}

/// Whether a cancellation may stop a task that a worker has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cancel {
    Always,
    IfPending,
}

/// Cancels a task. It is no error if that comes too late, because the watch reports the task's end.
async fn cancel(client: &Client, task_id: &str, when: Cancel) {
    let query = if when == Cancel::IfPending { "?if_pending=true" } else { "" };
    let path = format!("/api/tasks/{}/cancel{query}", program::percent_encode(task_id));
    if let Err(error) = client.post::<_, TaskStanding>(&path, &json!({}), Repeat::Idempotent).await {
        tracing::debug!(%error, task_id, "the task was not cancelled");
    }
}

/// Turns planned positions in the listing into a batch.
///
/// If some worker has refused the run, the batch names the `usable` workers, unless those are too many to name.
fn first_try(positions: &[usize], listing: &Listing, must_name_workers: bool, usable: &[String]) -> Batch {
    let mut batch = Batch::of(positions.iter().map(|at| listing.tests[*at].clone()).collect());
    if must_name_workers && usable.len() <= MAX_NAMED_WORKERS {
        batch.allowed_workers = usable.to_vec();
    }
    batch
}
