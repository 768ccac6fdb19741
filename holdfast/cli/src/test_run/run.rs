//! The batches of one run, from their submission to the last verdict.
//!
//! A batch's tests without a verdict go out again while the others still run ([`super::unfinished_batches`]). The rest
//! waits until no batch is out ([`rounds`]).

mod batch_queue;
mod recut;
mod rounds;
mod worker_notes;
mod workers;

use super::TestCommand;
use super::history::History;
use super::plan::{PlannedTest, plan, plan_in_order};
use super::report::Report;
use super::suite_files::GitState;
use super::unfinished_batches::Batch;
use crate::run_record::StartedRun;
use crate::submit::screen::Screen;
use crate::submit::send::{self, OutgoingTask};
use crate::submit::waiting::{PATIENCE, WorkerNeeds};
use crate::submit::watch::{Watch, WatchError};
use crate::verdict::VerdictArgs;
use crate::{CliError, print};
use api::run::{Checkout, TESTS, TestBatch};
use api::task::{MAX_PRIORITY, NewTask, Requirements, TaskStanding, TaskState};
use api::worker::{ID_LABEL, WorkerList, WorkerRecord, WorkerState};
use batch_queue::BatchQueue;
use client::{Client, Repeat};
use runners::{ALONE, BatchContext, Controller, Errand, ListedTest, Listing, Runner};
use serde_json::json;
use serde_json::value::to_raw_value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;
use std::time::Duration;
use worker_notes::WorkerNotes;
use workers::Question;

/// How long a cluster that does not answer is asked to start a run.
pub const GIVE_UP: Duration = Duration::from_secs(120);
/// The same once tests run: without its client, the cluster would cancel the run when it is back.
const GIVE_UP_RUNNING: Duration = Duration::from_secs(3600);
/// Between two looks for workers that have joined.
const JOINERS_EVERY: Duration = Duration::from_secs(1);
/// How long it may take to tell the workers that the run is over.
const RELEASE_LIMIT: Duration = Duration::from_millis(700);
/// How long a worker that is not told keeps what the tests left running. Nobody tells the workers of a detached run.
const LINGER_SECONDS: u64 = 600;
const DETACHED_LINGER_SECONDS: u64 = 30;
/// The shortest time that a second try may be silent.
const MIN_STUCK_SECONDS: f64 = 60.0;
/// The longest time limit that a task may have.
const MAX_TIMEOUT_SECONDS: f64 = 604_800.0;
/// The slots that a run counts on if there is no worker yet.
const EXPECTED_SLOTS: usize = 2;
/// Such a run is cut for more slots than that, because a batch that the first worker has taken can't be cut again.
const POSSIBLE_SLOTS: usize = 8;
/// Variables of the user's shell by which a runner finds, builds and judges code.
const OF_SHELL: [&str; 14] = [
    "PATH",
    "PYTHONPATH",
    "PYTHONWARNINGS",
    "PYTHONDEVMODE",
    "PYTEST_ADDOPTS",
    "PYTEST_PLUGINS",
    "PYTEST_DISABLE_PLUGIN_AUTOLOAD",
    "PYTEST_TIMEOUT",
    "GOFLAGS",
    "NODE_PATH",
    "CARGO_TARGET_DIR",
    "RUSTFLAGS",
    "NEXTEST_PROFILE",
    "NEXTEST_TEST_THREADS",
];
/// Workers that a batch may name: the cluster takes no more alternatives.
const MAX_NAMED: usize = 16;
/// Requests for single tasks under way at once.
const MAX_CONCURRENT: usize = 8;

/// What every batch of a run shares.
pub struct Run<'a> {
    pub client: &'a Client,
    /// The same for what belongs to the run's trace.
    pub traced: Client,
    pub screen: &'a Screen,
    command: &'a TestCommand,
    pub program: String,
    pub cwd: String,
    /// The files in it, if git knows them.
    pub checkout: Option<Checkout>,
    pub context: BatchContext,
    /// The variable that describes the run's files.
    files: Option<(String, String)>,
    /// Every fitting worker that was found, as it was then.
    seen: HashMap<String, WorkerRecord>,
    pub notes: Rc<WorkerNotes<'a>>,
    /// What a batch costs beside its tests.
    start_seconds: f64,
    requirements: Requirements,
    /// The client's name for it, with which its tasks begin.
    pub run_id: String,
    /// The cluster's number for it; 0 before it is started there.
    pub number: u64,
    /// The workers that can run its tests, and their slots.
    workers: Vec<(String, usize)>,
    /// The questions to the workers that may still be open, and how many were asked in all.
    questions: Vec<Question>,
    questions_asked: usize,
    /// Whether some of the workers can't run its tests.
    is_choosy: bool,
    /// The workers that are known to rerun a test without its batch.
    outdated: HashSet<String>,
    /// The tasks that were sent and have not ended, by their number.
    open: BTreeMap<usize, String>,
    /// The workers that keep processes or files of the run until they hear that it is over.
    holders: Rc<RefCell<BTreeSet<String>>>,
}

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunOutcome {
    /// Every test was tried.
    Complete,
    /// Enough tests have failed.
    Enough,
    /// A test ended it, as with `pytest.exit`: why.
    ByTest(String),
    /// It was cancelled, for this reason.
    Cancelled(String),
    /// A signal ended it, in words.
    Signal(&'static str),
    /// Some tests could not be run on any worker: why.
    NotRun(String),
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
        let linger_seconds = if command.detach { DETACHED_LINGER_SECONDS } else { LINGER_SECONDS };
        let holders = Rc::default();
        Run {
            client,
            traced: client.clone(),
            screen,
            command,
            program,
            cwd,
            checkout: None,
            context: BatchContext { linger_seconds, ..BatchContext::default() },
            files: None,
            seen: HashMap::new(),
            notes: Rc::new(WorkerNotes::new(screen, Rc::clone(&holders))),
            start_seconds: 0.0,
            requirements: Requirements { labels, ..Requirements::default() },
            run_id,
            number: 0,
            workers: Vec::new(),
            questions: Vec::new(),
            questions_asked: 0,
            is_choosy: false,
            outdated: HashSet::new(),
            open: BTreeMap::new(),
            holders,
        }
    }

    /// Notes the commit for the run's record, and for the workers of earlier releases, which compare nothing else.
    pub fn note_checkout(&mut self, git: &GitState) {
        self.checkout.clone_from(&git.checkout);
        self.context.fingerprints.clone_from(&git.fingerprints);
    }

    fn slots(&self) -> usize {
        let slots: usize = self.workers.iter().map(|(_, slots)| slots).sum();
        if slots == 0 { EXPECTED_SLOTS } else { slots }
    }

    /// The suite in batches. This also decides whether a slot's batches share one process.
    pub fn plan(&mut self, listing: &Listing, history: &History, start_seconds: f64) -> Vec<Vec<ListedTest>> {
        self.start_seconds = start_seconds;
        // A process that waits keeps its fixtures, which a serial suite must not have twice.
        self.context.stays = listing.has_session_setup && listing.lanes.is_empty() && !self.command.detach;
        let slots = if self.workers.is_empty() { POSSIBLE_SLOTS } else { self.slots() };
        let batches = self.cut(&listing.tests, listing, history, slots, self.workers.is_empty());
        self.context.stays &= batches.len() > 1;

        let mut batch_of_group = BTreeMap::new();
        let mut placed = batches
            .iter()
            .enumerate()
            .flat_map(|(number, batch)| batch.iter().map(move |listed| (number, listed)));
        let is_apart = |(number, listed): &(usize, &ListedTest)| {
            let group = listing.company_of(&listed.test);
            group.is_some_and(|group| batch_of_group.entry(group).or_insert(*number) != number)
        };
        if let Some((_, listed)) = placed.find(is_apart) {
            let test = print::name(&listed.test);
            let overlap = if self.command.detach { ", which may overlap with --detach" } else { "" };
            self.screen.remark(&format!(
                "the group of {test} is too large for one batch, so it runs in several processes{overlap}"
            ));
        }
        batches
    }

    /// Divides tests into batches for this many slots. `is_for_joiners` if workers come for the sake of this run.
    fn cut(
        &self,
        tests: &[ListedTest],
        listing: &Listing,
        history: &History,
        slots: usize,
        is_for_joiners: bool,
    ) -> Vec<Vec<ListedTest>> {
        let expected: Vec<PlannedTest<'_>> = tests
            .iter()
            .map(|test| PlannedTest {
                place: &test.place,
                seconds: history.expected(&test.test),
                bytes: history.bytes_of(&test.test),
                group: listing.company_of(&test.test),
            })
            .collect();

        // Without a history, tests are assumed to be too short to share out. But nobody starts workers for such a suite.
        let mut start_seconds = self.start_seconds;
        if is_for_joiners && !history.is_known() {
            let total_seconds: f64 = expected.iter().map(|test| test.seconds).sum();
            start_seconds = start_seconds.min(total_seconds / slots as f64);
        }

        let plan = if self.context.stays { plan_in_order } else { plan };
        let batches = plan(&expected, slots, start_seconds).into_iter();
        batches.map(|batch| batch.into_iter().map(|at| tests[at].clone()).collect()).collect()
    }

    /// Says how this many batches differ from one start of the runner.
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

    /// What is about to run, where, and how long that will take.
    pub fn describe(&self, tests: &[ListedTest], batches: usize, history: &History) -> String {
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
        let order = if self.context.stays { "" } else { ", longest first" };
        let about = match history.is_known() {
            true => format!("{order}; about {}", print::duration(Duration::from_secs_f64(seconds))),
            false => String::new(),
        };
        format!("{tests} in {batches} on {workers} ({slots}){about}")
    }

    fn names(&self) -> Vec<String> {
        self.workers.iter().map(|(worker, _)| worker.clone()).collect()
    }

    /// These workers, for a batch; none if there are too many to name.
    fn only(&self, workers: Vec<String>) -> Vec<String> {
        if workers.len() > MAX_NAMED { Vec::new() } else { workers }
    }

    /// The planned tests as batches for those who can run them.
    fn batches(&self, plan: Vec<Vec<ListedTest>>) -> Vec<Batch> {
        let only = if self.is_choosy { self.only(self.names()) } else { Vec::new() };
        plan.into_iter().map(|tests| Batch { only: only.clone(), ..Batch::of(tests) }).collect()
    }

    /// Sends the batches and leaves them to the cluster.
    pub async fn send_all(
        &mut self,
        record: &StartedRun,
        listing: &Listing,
        plan: Vec<Vec<ListedTest>>,
    ) -> Result<(), CliError> {
        let limit = self.command.stuck_after_seconds;
        let job = |(at, batch): (usize, &Batch)| self.job(&format!("{:05}", at + 1), batch, listing, limit);
        let jobs: Vec<OutgoingTask> = self.batches(plan).iter().enumerate().map(job).collect();
        let sent = send::send(&self.traced, &jobs, Some(record), GIVE_UP, self.screen).await;
        sent.map(drop).map_err(|source| CliError::NotSubmitted {
            advice: format!(
                "To end the rest: {}",
                crate::run_record::cancel_command(self.number, &self.command.cluster)
            ),
            run_id: self.run_id.clone(),
            source,
        })
    }

    /// Runs everything to its end.
    pub async fn follow(
        &mut self,
        listing: &Listing,
        history: &History,
        plan: Vec<Vec<ListedTest>>,
        report: &mut Report,
        controller: Option<&Controller>,
    ) -> RunOutcome {
        let wanted = WorkerNeeds {
            kind: TESTS.to_owned(),
            requirements: self.requirements.clone(),
            monitor: VerdictArgs::at(self.command.pages.monitor.clone()),
        };
        let patience = self.command.wait_for_workers.map(Duration::from_secs);
        let patience = patience.or(self.command.fail_if_unplaceable.then_some(PATIENCE));
        if let Some(patience) = patience {
            self.screen.doing("waiting for a worker that can run the tests");
            if let Err(error) = wanted.is_offered(self.client, patience).await {
                return RunOutcome::Unknown(error.to_string());
            }
        }

        let mut watch = Watch::new(self.client, [], wanted, patience.is_some()).of_run(self.number);
        let mut queue = BatchQueue::new(self, listing, report, controller);
        queue.next = self.batches(plan);
        let mut looks = tokio::time::interval_at(tokio::time::Instant::now() + JOINERS_EVERY, JOINERS_EVERY);
        looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            if let Err(error) = self.send(&mut watch, &mut queue).await {
                return RunOutcome::Unknown(error);
            }

            let known = self.seen.keys().cloned().collect();
            let mut joiners = Vec::new();
            let followed = tokio::select! {
                followed = watch.follow(GIVE_UP_RUNNING, &mut queue) => followed,
                found = workers::joiners(self.client, &self.requirements, known, &mut looks) => {
                    joiners = found;
                    Ok(())
                }
            };
            self.open.retain(|number, _| queue.sent[*number].is_some());
            match followed {
                Ok(()) => {}
                Err(WatchError::Silent(error)) => {
                    return RunOutcome::Unknown(format!(
                        "{error}; the cluster cancels the rest when it is back"
                    ));
                }
                Err(error) => return RunOutcome::Unknown(error.to_string()),
            }
            if let Some(why) = queue.stop_reason.take() {
                return RunOutcome::ByTest(why);
            }
            if queue.has_enough_failures() {
                return RunOutcome::Enough;
            }
            if queue.is_cancelled {
                return RunOutcome::Cancelled("one of its batches was cancelled".to_owned());
            }
            if std::mem::take(&mut queue.is_stalled) {
                let freed = self.cancel_bound(&queue).await;
                queue.free(freed);
            }
            if !joiners.is_empty() {
                self.welcome(joiners, &mut queue, history).await;
            }
            if self.open.is_empty() && queue.next.is_empty() {
                queue.next_round().await;
                if queue.next.is_empty() {
                    return queue.outcome();
                }
            }
        }
    }

    /// Tells the workers that still have processes or files of the run to free them. They also do so by themselves,
    /// much later.
    pub async fn release(&mut self) {
        self.holders.borrow_mut().extend(self.questions.iter().map(|question| question.worker.clone()));
        let _ = tokio::time::timeout(RELEASE_LIMIT, self.withdraw_questions()).await;
        let holders = self.holders.take();
        if holders.is_empty() {
            return;
        }
        // These tasks are no part of the run, which takes no more.
        self.number = 0;
        self.files = None;
        self.context =
            BatchContext { errand: Some(Errand::Release(self.run_id.clone())), ..BatchContext::default() };
        let tell = async {
            let WorkerList { workers, .. } = self.client.get("/api/workers").await.ok()?;
            let present = workers.into_iter().filter(|worker| {
                holders.contains(&worker.worker_id)
                    && matches!(worker.state, WorkerState::Active | WorkerState::Busy)
            });
            let job = |(number, worker): (usize, String)| {
                let batch = Batch { only: vec![worker], ..Batch::default() };
                self.job(
                    &format!("end-{number}"),
                    &batch,
                    &Listing::default(),
                    self.command.stuck_after_seconds,
                )
            };
            let jobs: Vec<OutgoingTask> =
                present.map(|worker| worker.worker_id).enumerate().map(job).collect();
            send::send(self.client, &jobs, None, RELEASE_LIMIT, &Screen::new(true)).await.ok()
        };
        let _ = tokio::time::timeout(RELEASE_LIMIT, tell).await;
    }

    /// Sends what is next.
    async fn send(&mut self, watch: &mut Watch, queue: &mut BatchQueue<'_>) -> Result<(), String> {
        let batches = queue.take_ready();
        let first = queue.sent.len();
        let job = |(at, batch): (usize, &Batch)| {
            let seconds =
                batch.tests.iter().chain(&batch.whole_group).map(|test| queue.report.seconds(&test.test));
            let first_try = seconds.reduce(f64::max).filter(|_| batch.repeats.is_some());
            let limit = first_try.map_or(self.command.stuck_after_seconds, |seconds| {
                (3.0 * seconds).max(MIN_STUCK_SECONDS).min(self.command.stuck_after_seconds)
            });
            self.job(&format!("{:05}", first + at + 1), batch, queue.listing, limit)
        };
        let jobs: Vec<OutgoingTask> = batches.iter().enumerate().map(job).collect();
        let ids = jobs.iter().map(|job| job.task_id.clone());
        self.open.extend(ids.clone().enumerate().map(|(at, id)| (first + at, id)));
        watch.add(ids);
        queue.sent.extend(batches.into_iter().map(Some));
        let sent = send::send(&self.traced, &jobs, None, GIVE_UP_RUNNING, self.screen).await;
        sent.map_err(|error| error.to_string())?;
        Ok(())
    }

    /// Cancels the batches that wait for certain workers, so that any may run them.
    async fn cancel_bound(&self, queue: &BatchQueue<'_>) -> BTreeSet<usize> {
        let bound: BTreeSet<usize> =
            self.open.keys().copied().filter(|number| queue.is_bound(*number)).collect();
        for id in bound.iter().filter_map(|number| self.open.get(number)) {
            cancel(self.client, id).await;
        }
        bound
    }

    fn job(&self, name: &str, batch: &Batch, listing: &Listing, stuck_after_seconds: f64) -> OutgoingTask {
        let task_id = format!("{}-{name}", self.run_id);
        let of_shell = |name: &&str| Some(((*name).to_owned(), std::env::var(name).ok()?));
        let context = self.context_of(batch, listing);
        let given =
            self.command.variables().into_iter().chain([context.variable()]).chain(self.files.clone());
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
            session: Some(self.run_id.clone()),
            stuck_after_seconds: Some(stuck_after_seconds),
            checkout: self.checkout.clone(),
        };
        let requirements = self.requirements_of(batch);
        // Each test may take its whole time; what ends a batch is that nothing happens in it.
        let timeout_seconds =
            stuck_after_seconds * (batch.runs().len() + 1) as f64 + context.preparing_seconds;
        let body = NewTask {
            task_id: Some(task_id.clone()),
            kind: TESTS.to_owned(),
            // Errands are short, and the run waits for them.
            priority: if batch.runs().is_empty() { Some(MAX_PRIORITY) } else { self.command.priority },
            config: to_raw_value(&config).ok(),
            requirements: (!requirements.is_empty()).then_some(requirements),
            timeout_seconds: Some(timeout_seconds.min(MAX_TIMEOUT_SECONDS)),
            max_retries: Some(0),
            retry_backoff_seconds: None,
            run: (self.number > 0).then_some(self.number),
        };
        OutgoingTask { task_id, line: String::new(), body }
    }

    fn context_of(&self, batch: &Batch, listing: &Listing) -> BatchContext {
        let mut context = self.context.clone();
        let tests = batch.runs();
        context.errand = batch.ends.map(Errand::End).or(context.errand);
        context.stays &= !tests.is_empty() && batch.whole_group.is_empty();
        context.is_alone = tests.iter().any(|listed| listing.company_of(&listed.test) == Some(ALONE));
        context.whole_group.clone_from(&batch.whole_group);
        context.failed.clone_from(&batch.failed);
        if tests.is_empty() {
            context.slots.clear();
            context.from_controller.clear();
        } else if self.command.runner == Runner::Pytest {
            let traits = |ListedTest { test, .. }: &ListedTest| {
                (listing.identities.get(test).cloned().unwrap_or_default(), listing.groups.get(test).copied())
            };
            context.traits = tests.iter().map(traits).collect();
        }
        context
    }

    /// Each worker carries its id as a label.
    fn requirements_of(&self, batch: &Batch) -> Requirements {
        let label = |id: &String| BTreeMap::from([(ID_LABEL.to_owned(), id.clone())]);
        Requirements { any_of: batch.only.iter().map(label).collect(), ..self.requirements.clone() }
    }
}

/// Cancels a task, and returns its state then. One that has just ended can't be cancelled, and the next look at it shows
/// that.
async fn cancel(client: &Client, task_id: &str) -> Option<TaskState> {
    let path = format!("/api/tasks/{}/cancel", program::percent_encode(task_id));
    let answer = client.post::<_, TaskStanding>(&path, &json!({}), Repeat::Idempotent).await;
    let standing = answer.inspect_err(|error| tracing::debug!(%error, task_id, "the task was not cancelled"));
    standing.ok().map(|standing| standing.state)
}
