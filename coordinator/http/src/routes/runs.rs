//! Routes that start, end and query runs and their tests. A client *attends* its run to show that it is still there.
//!
//! Runs are kept in two places. *Memory* means the state machine, which has the records of the recent runs. The *store*
//! is the node's database, which has the runs' tests, and also the records of runs that have left memory. Only the
//! leader knows which tests are running at the moment, because the workers report that to the leader.
//!
//! A path refers to a run either by its number or by the id that its client chose. `run_ref` is that part of the path,
//! and `run` is always a number. A *verdict* is one test's result.

use super::tasks::{Nothing, invalid, page_limit, unexpected};
use crate::extract::{Id, JsonBody, OptionalJson, Params};
use crate::history_read::{WhileMigrating, json};
use crate::problem::{ApiError, ApiResult};
use crate::read::{Consistency, Freshness};
use crate::relay::Relay;
use crate::validate::MAX_BATCH_RESULT_BYTES;
use crate::{App, validate};
use api::ErrorCode;
use api::name::{MAX_REASON_CHARS, one_line};
use api::run::{
    BatchResult, EndRun, NewRun, RunPage, RunRecord, RunStanding, RunStarted, RunState, RunWorkers,
    RunningBatch, RunningBatches, TESTS, TestOutcome,
};
use api::run_search::{self, RunSearch};
use api::task::{PAGE_MAX, RETRY_MAX, Retried, TaskState};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use coordinator_core::command::{Command, Reply, RetryFilter, TestTally};
use coordinator_core::machine::{RunFilter, RunningTask, wall};
use coordinator_core::verdicts::Verdicts;
use coordinator_node::AppliedCommand;
use coordinator_store::{HistoryFilter, HistoryOrder, OutcomeFilter, TestFilter, TestOrder};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

/// The most tests on one page of the test history. It is large because a client plans a whole suite from one page.
pub const HISTORY_MAX: usize = 200_000;
/// How many of the latest runs the test history covers by default.
const LAST_DEFAULT: u32 = 10;
/// The most runs that the test history may cover.
const LAST_MAX: u32 = 100;

pub(crate) async fn start(
    State(app): State<App>,
    JsonBody(body): JsonBody<NewRun>,
) -> ApiResult<(StatusCode, Json<RunStarted>)> {
    let run = validate::new_run(body).map_err(invalid)?;
    let AppliedCommand { index, reply } = app.propose(Command::StartRun { run }).await?;
    let Reply::Run { run, is_new, .. } = reply else { return Err(unexpected(&reply)) };
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, Json(RunStarted { run, index })))
}

pub(crate) async fn attend(
    State(app): State<App>,
    Id(run_ref): Id,
    OptionalJson(Nothing {}): OptionalJson<Nothing>,
) -> ApiResult<Json<RunStanding>> {
    let run = require_number_in_memory(&app, &run_ref).await?;
    let AppliedCommand { index, reply } = app.propose(Command::AttendRun { run }).await?;
    let Reply::Run { state, .. } = reply else { return Err(unexpected(&reply)) };
    Ok(Json(RunStanding { state, index }))
}

/// Ends a run. The run counts as cancelled if the body gives a reason for that.
pub(crate) async fn end(
    State(app): State<App>,
    Id(run_ref): Id,
    OptionalJson(body): OptionalJson<EndRun>,
) -> ApiResult<Json<RunStanding>> {
    let run = require_number_in_memory(&app, &run_ref).await?;
    end_run(&app, run, body.cancelled_because).await.map(Json)
}

/// Cancels a run, and fails if it has already finished.
pub(crate) async fn cancel(
    State(app): State<App>,
    Id(run_ref): Id,
    OptionalJson(body): OptionalJson<EndRun>,
) -> ApiResult<Json<RunStanding>> {
    let run = require_number_in_memory(&app, &run_ref).await?;
    let why = body.cancelled_because.unwrap_or_else(|| "cancelled by hand".to_owned());
    let standing = end_run(&app, run, Some(why)).await?;
    if standing.state == RunState::Finished {
        return Err(ApiError::new(ErrorCode::InvalidState, format!("run {run} is already finished")));
    }
    Ok(Json(standing))
}

/// Ends a run, or cancels it if `cancelled_because` is set.
///
/// One command cancels only a limited number of tasks, so a cancellation is proposed again until none is left. If this
/// node fails meanwhile, the next leader cancels the rest.
async fn end_run(app: &App, run: u64, cancelled_because: Option<String>) -> ApiResult<RunStanding> {
    let mut cancelled_because = cancelled_because.map(|why| one_line(&why, MAX_REASON_CHARS));
    let is_cancellation = cancelled_because.is_some();
    loop {
        // Only the first command needs the reason. It marks the run as cancelled, and later ones only cancel tasks.
        let command =
            Command::EndRun { run, cancelled_because: cancelled_because.take(), silent_since_ms: None };
        let AppliedCommand { index, reply } = app.propose(command).await?;
        let Reply::Run { state, open_tasks, .. } = reply else { return Err(unexpected(&reply)) };
        // Wake the workers whose tasks the command has cancelled, if any.
        app.dispatch.run_cancelled();

        let has_more_to_cancel = is_cancellation && state == RunState::Cancelled && open_tasks > 0;
        if !has_more_to_cancel {
            return Ok(RunStanding { state, index });
        }
    }
}

/// Retries all failed and cancelled tasks of a run. A test suite is refused.
pub(crate) async fn retry(
    State(app): State<App>,
    Id(run_ref): Id,
    OptionalJson(Nothing {}): OptionalJson<Nothing>,
) -> ApiResult<Json<Retried>> {
    let run = require_number_in_memory(&app, &run_ref).await?;
    let has_tests = brief_record_in_memory(&app, run).is_some_and(|record| record.spec.tests > 0);
    if has_tests {
        let why = format!(
            "run {run} is a test suite, whose verdicts stand; to run its tests again: holdfast runs retry {run}"
        );
        return Err(ApiError::new(ErrorCode::InvalidState, why));
    }

    let mut all = Retried { retried: 0, more: false, index: 0 };
    for state in [TaskState::Failed, TaskState::Cancelled] {
        // One command retries at most `RETRY_MAX` tasks.
        loop {
            let filter = RetryFilter { state, kind: None, worker: None, limit: RETRY_MAX, run: Some(run) };
            let AppliedCommand { index, reply } = app.propose(Command::RetryMany { filter }).await?;
            let Reply::Retried { count, more } = reply else { return Err(unexpected(&reply)) };
            all.retried += count;
            all.index = index;
            if !more {
                break;
            }
        }
    }
    Ok(Json(all))
}

/// Query of `runs`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct ListQuery {
    before: Option<u64>,
    limit: Option<usize>,
    state: Option<RunState>,
    /// Any part of the name.
    name: Option<String>,
    project: Option<String>,
    /// The git branch, in full.
    branch: Option<String>,
    /// Who started the run: `ann@laptop`, or `ann` on any host.
    user: Option<String>,
    /// `passed`, `failed`, `incomplete` or `nothing_ran`.
    result: Option<String>,
    /// Only runs that started at this time (RFC 3339) or later.
    since: Option<String>,
    /// Only runs that started before this time.
    until: Option<String>,
    #[serde(default)]
    consistency: Consistency,
    min_index: Option<u64>,
}

impl ListQuery {
    fn search(&self) -> ApiResult<RunSearch> {
        let refusal = |key: &str, expected: &str| {
            ApiError::new(ErrorCode::Validation, format!("query: `{key}` must be {expected}"))
        };
        let time_of = |key: &str, text: &str| {
            listener::time::parse(text).ok_or_else(|| refusal(key, "a time such as 2026-01-31T12:00:00Z"))
        };
        let result_of = |name: &str| {
            run_search::result_named(name)
                .ok_or_else(|| refusal("result", "passed, failed, incomplete or nothing_ran"))
        };

        let mut search = RunSearch::default();
        search.branch.clone_from(&self.branch);
        search.user.clone_from(&self.user);
        search.result = self.result.as_deref().map(result_of).transpose()?;
        search.since = self.since.as_deref().map(|text| time_of("since", text)).transpose()?;
        search.until = self.until.as_deref().map(|text| time_of("until", text)).transpose()?;
        Ok(search)
    }
}

/// Lists one page of runs, the newest first.
pub(crate) async fn list(
    State(app): State<App>,
    Params(query): Params<ListQuery>,
    relay: Relay,
) -> ApiResult<Response> {
    let limit = page_limit(query.limit)?;
    let search = query.search()?;
    app.catch_up(query.consistency, query.min_index).await?;
    let ListQuery { before, state, name, project, .. } = query;
    let filter = RunFilter { before, state, name, project, search, limit };
    let page = app.node.machine().runs(&filter);

    // A plain list shows only the runs in memory. A search continues in the store, once it has reached the last page of
    // the runs in memory.
    let is_search = filter.name.is_some() || !filter.search.is_empty();
    let continues_in_store = is_search && page.next.is_none();
    if !continues_in_store {
        return Ok(json(page, None));
    }

    let merged_page = add_stored_runs(&app, filter, page.runs.clone());
    let answer = app.read_history(&relay, WhileMigrating::Answer, merged_page, json).await;
    match answer {
        Ok(response) => Ok(response),
        // No store is available, so answer with the runs in memory, and mark the answer as partial.
        Err(ApiError(problem)) => {
            Ok(json(page, Some(&format!("the history is partial: {}", problem.detail))))
        }
    }
}

/// Makes one page from `runs`, which are in memory, and the matching runs that are only in the store.
async fn add_stored_runs(app: &App, filter: RunFilter, mut runs: Vec<RunRecord>) -> ApiResult<RunPage> {
    // Ask for one run more than the page holds, to learn whether another page follows.
    let limit = filter.limit;
    let stored = app.ask_store(move |store| store.runs(&RunFilter { limit: limit + 1, ..filter })).await?;

    // For a run that is in both places, the record in memory counts, because the store may be behind.
    runs.extend(stored.runs.into_iter().filter(|record| app.node.machine().run(record.run).is_none()));
    // If the store has stopped its search early, the older runs in memory belong to a later page.
    runs.retain(|record| stored.next.is_none_or(|last_searched| record.run >= last_searched));
    runs.sort_by_key(|record| std::cmp::Reverse(record.run));
    // A run appears twice if it left memory while the store was queried.
    runs.dedup_by_key(|record| record.run);

    // If another page follows, it continues from the last run of this page.
    let next = (runs.len() > limit).then(|| runs[limit - 1].run).or(stored.next);
    runs.truncate(limit);
    Ok(RunPage { runs, next })
}

pub(crate) async fn show(
    State(app): State<App>,
    Id(run_ref): Id,
    Params(query): Params<Freshness>,
    relay: Relay,
) -> ApiResult<Response> {
    let index = app.catch_up(query.consistency, query.min_index).await?;
    if let Some(run) = number_in_memory(&app, &run_ref)
        && let Some(record) = full_record_in_memory(&app, run)
    {
        return Ok(json(record, None));
    }

    // The run has left memory, or it never existed.
    let stored = async {
        app.store_caught_up(index).await?;
        let number = stored_number(&app, &run_ref).await?;
        let record = app.ask_store(move |store| store.run(number)).await?;
        record.ok_or_else(|| unknown_run(&run_ref))
    };
    app.read_history(&relay, WhileMigrating::Refuse, stored, json).await
}

/// The record of a run in memory, with all its fields.
fn full_record_in_memory(app: &App, run: u64) -> Option<RunRecord> {
    let with_origin = true;
    app.node.machine().run(run).map(|found| found.record(with_origin))
}

/// The record of a run in memory, without the field `spec.origin`, which can be large.
pub(super) fn brief_record_in_memory(app: &App, run: u64) -> Option<RunRecord> {
    let with_origin = false;
    app.node.machine().run(run).map(|found| found.record(with_origin))
}

/// Catches up with the leader, and returns the run's number. Fails unless the run is in memory.
pub(super) async fn require_number_in_memory(app: &App, run_ref: &str) -> ApiResult<u64> {
    app.catch_up(Consistency::Linearizable, None).await?;
    number_in_memory(app, run_ref).ok_or_else(|| unknown_run(run_ref))
}

/// Finds a run in memory, and returns its number. Tries `run_ref` first as a number, and then as a client's id.
fn number_in_memory(app: &App, run_ref: &str) -> Option<u64> {
    let machine = app.node.machine();
    let number = run_ref.parse().ok().filter(|number| machine.run(*number).is_some());
    number.or_else(|| machine.run_of_id(run_ref))
}

/// The number of a run in memory or in the store.
pub(super) async fn number_in_memory_or_store(app: &App, run_ref: &str) -> ApiResult<u64> {
    match number_in_memory(app, run_ref) {
        Some(run) => Ok(run),
        None => stored_number(app, run_ref).await,
    }
}

/// Looks up a client's id in the store. If `run_ref` is a number, returns it without checking that the run exists.
async fn stored_number(app: &App, run_ref: &str) -> ApiResult<u64> {
    if let Ok(number) = run_ref.parse() {
        return Ok(number);
    }
    let id = run_ref.to_owned();
    app.ask_store(move |store| store.run_of_id(&id)).await?.ok_or_else(|| unknown_run(run_ref))
}

/// Whether to answer a query about this run while the store is being migrated. A run that is still in memory is
/// answered, because the `holdfast` command that started the run needs to read its tests.
pub(super) fn while_migrating(app: &App, run_ref: &str) -> WhileMigrating {
    if number_in_memory(app, run_ref).is_some() { WhileMigrating::Answer } else { WhileMigrating::Refuse }
}

pub(super) fn unknown_run(run_ref: &str) -> ApiError {
    ApiError::new(ErrorCode::UnknownRun, format!("there is no run `{run_ref}`"))
}

/// How the tests of a run ended that are asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OutcomeQuery {
    /// Passed the first time.
    Passed,
    /// Failed.
    Failed,
    /// Could not be run.
    Error,
    /// Left out by the runner.
    Skipped,
    /// Failed first and passed when it ran again.
    Flaky,
    /// Failed or could not be run, and did not pass when it ran again.
    Bad,
}

impl From<OutcomeQuery> for OutcomeFilter {
    fn from(query: OutcomeQuery) -> OutcomeFilter {
        match query {
            OutcomeQuery::Passed => OutcomeFilter::Outcome(TestOutcome::Passed),
            OutcomeQuery::Failed => OutcomeFilter::Outcome(TestOutcome::Failed),
            OutcomeQuery::Error => OutcomeFilter::Outcome(TestOutcome::Error),
            OutcomeQuery::Skipped => OutcomeFilter::Outcome(TestOutcome::Skipped),
            OutcomeQuery::Flaky => OutcomeFilter::Flaky,
            OutcomeQuery::Bad => OutcomeFilter::Bad,
        }
    }
}

/// The order of a run's tests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TestOrderQuery {
    /// As their batches were submitted, and within a batch as they ran.
    #[default]
    Listed,
    /// The longest first.
    Slowest,
    /// The last to end first.
    Newest,
}

/// Query of a run's tests.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct TestsQuery {
    outcome: Option<OutcomeQuery>,
    /// Any part of the name, in upper or lower case.
    find: Option<String>,
    /// The whole name.
    name: Option<String>,
    worker: Option<String>,
    #[serde(default)]
    order: TestOrderQuery,
    limit: Option<usize>,
    after: Option<u64>,
    #[serde(default)]
    consistency: Consistency,
    min_index: Option<u64>,
}

/// Lists one page of a run's tests.
pub(crate) async fn tests(
    State(app): State<App>,
    Id(run_ref): Id,
    Params(query): Params<TestsQuery>,
    relay: Relay,
) -> ApiResult<Response> {
    let limit = page_limit(query.limit)?;
    let index = app.index_for_store(query.consistency, query.min_index).await?;
    let stored = async {
        app.store_caught_up(index).await?;
        let run = number_in_memory_or_store(&app, &run_ref).await?;
        let filter = TestFilter {
            run,
            wanted: query.outcome.map(OutcomeFilter::from),
            find: query.find,
            worker: query.worker,
            name: query.name,
            order: match query.order {
                TestOrderQuery::Listed => TestOrder::Listed,
                TestOrderQuery::Slowest => TestOrder::Slowest,
                TestOrderQuery::Newest => TestOrder::Newest,
            },
            limit,
            after: query.after.unwrap_or(0),
        };

        let page = app.ask_store(move |store| store.run_tests(&filter)).await?;

        // An empty page may mean that no test matches, or that the run does not exist.
        let is_known = page.total > 0 || number_in_memory(&app, &run_ref).is_some();
        if !is_known && app.ask_store(move |store| store.run(run)).await?.is_none() {
            return Err(unknown_run(&run_ref));
        }
        VerdictAnswer::checked(&app, run, page).await
    };
    app.read_history(&relay, while_migrating(&app, &run_ref), stored, VerdictAnswer::render).await
}

/// An answer that is made from the verdicts of one run.
struct VerdictAnswer<T> {
    answer: T,
    /// A sentence that says how many of the run's verdicts the store has. Set only if some are missing.
    shortfall: Option<String>,
}

impl<T: Serialize> VerdictAnswer<T> {
    /// Wraps `answer`. Notes a shortfall if the run has ended, and the store has fewer verdicts than the run's record
    /// counts.
    async fn checked(app: &App, run: u64, answer: T) -> ApiResult<VerdictAnswer<T>> {
        // Prefer the stored record. The counts in memory may include verdicts that have not reached the store yet.
        let stored = app.ask_store(move |store| store.run(run)).await?;
        let record = stored.or_else(|| brief_record_in_memory(app, run));
        let counted = match record {
            Some(record) if record.state != RunState::Running => u64::from(record.outcomes.ended()),
            _ => return Ok(VerdictAnswer { answer, shortfall: None }),
        };

        // The record counts each test once, so leave out the verdicts of reruns.
        let found = app.ask_store(move |store| store.first_verdicts(run)).await?;
        let shortfall = (found < counted).then(|| {
            format!(
                "the history is partial: {} has {found} of the {counted} verdicts of run {run}; retention has deleted \
                 the rest, or they were lost",
                app.node.node_id()
            )
        });
        Ok(VerdictAnswer { answer, shortfall })
    }

    /// `gap` describes what this node's history lacks as a whole. A gap explains any shortfall, so it is shown
    /// instead.
    fn render(self, gap: Option<&str>) -> Response {
        json(self.answer, gap.or(self.shortfall.as_deref()))
    }
}

/// Lists what each worker did for a run.
pub(crate) async fn workers(
    State(app): State<App>,
    Id(run_ref): Id,
    Params(query): Params<Freshness>,
    relay: Relay,
) -> ApiResult<Response> {
    let index = app.index_for_store(query.consistency, query.min_index).await?;
    let stored = async {
        app.store_caught_up(index).await?;
        let run = number_in_memory_or_store(&app, &run_ref).await?;
        let workers = app.ask_store(move |store| store.run_workers(run, PAGE_MAX)).await?;
        VerdictAnswer::checked(&app, run, RunWorkers { workers }).await
    };
    app.read_history(&relay, while_migrating(&app, &run_ref), stored, VerdictAnswer::render).await
}

/// Query of `tests`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct FindQuery {
    /// Any part of the name, in upper or lower case.
    find: Option<String>,
    project: Option<String>,
    limit: Option<usize>,
    #[serde(default)]
    consistency: Consistency,
    min_index: Option<u64>,
}

/// Searches the tests of all runs by name.
pub(crate) async fn find(
    State(app): State<App>,
    Params(query): Params<FindQuery>,
    relay: Relay,
) -> ApiResult<Response> {
    let limit = page_limit(query.limit)?;
    let index = app.index_for_store(query.consistency, query.min_index).await?;
    let FindQuery { find, project, .. } = query;
    let found =
        app.ask_store_at(index, move |store| store.find_tests(find.as_deref(), project.as_deref(), limit));
    app.read_history(&relay, WhileMigrating::Refuse, found, json).await
}

/// The order of the history of tests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HistoryOrderQuery {
    /// The longest first.
    #[default]
    Slow,
    /// Those that were flaky most often first, then those that both failed and passed at one commit.
    Flaky,
    /// By name.
    Name,
}

/// Query of the history of tests.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct HistoryQuery {
    project: Option<String>,
    #[serde(default)]
    order: HistoryOrderQuery,
    /// How many of the latest runs to read; 10 by default, at most 100.
    last: Option<u32>,
    /// Any part of the name, in upper or lower case.
    find: Option<String>,
    /// Only tests that passed in a rerun, or that both failed and passed at one commit. Runs with uncommitted changes
    /// are not compared with others.
    #[serde(default)]
    only_flaky: bool,
    /// At most 200,000.
    limit: Option<usize>,
    after: Option<u64>,
    #[serde(default)]
    consistency: Consistency,
    min_index: Option<u64>,
}

/// Lists tests with their results over the latest runs.
pub(crate) async fn history(
    State(app): State<App>,
    Params(query): Params<HistoryQuery>,
    relay: Relay,
) -> ApiResult<Response> {
    let mut faults = validate::Faults::default();
    let limit = query.limit.unwrap_or(api::task::PAGE_DEFAULT);
    if limit == 0 || limit > HISTORY_MAX {
        faults.add("limit", format!("is {limit}; must be 1 to {HISTORY_MAX}"));
    }
    let last = query.last.unwrap_or(LAST_DEFAULT);
    if last == 0 || last > LAST_MAX {
        faults.add("last", format!("is {last}; must be 1 to {LAST_MAX}"));
    }
    faults.or(()).map_err(invalid)?;

    let index = app.index_for_store(query.consistency, query.min_index).await?;
    let filter = HistoryFilter {
        project: query.project,
        last,
        find: query.find,
        only_flaky: query.only_flaky,
        order: match query.order {
            HistoryOrderQuery::Slow => HistoryOrder::Slow,
            HistoryOrderQuery::Flaky => HistoryOrder::Flaky,
            HistoryOrderQuery::Name => HistoryOrder::Name,
        },
        limit,
        after: query.after.unwrap_or(0),
    };
    let stored = app.ask_store_at(index, move |store| store.test_history(&filter));
    app.read_history(&relay, WhileMigrating::Answer, stored, json).await
}

/// Lists the run's batches that are running at the moment.
pub(crate) async fn running(State(app): State<App>, Id(run_ref): Id) -> ApiResult<Json<RunningBatches>> {
    let run = require_number_in_memory(&app, &run_ref).await?;
    let running = app.node.machine().running_of(run);
    let batch = |task: RunningTask| RunningBatch {
        task_id: task.spec.id.to_string(),
        tests: if task.spec.demand.kind == TESTS { count_tests(&task.spec.config) } else { 0 },
        worker_id: task.worker_id.to_string(),
        since: wall(task.since_wall_ms),
        test: app.dispatch.running_test(task.token),
    };
    Ok(Json(RunningBatches { batches: running.into_iter().take(PAGE_MAX).map(batch).collect() }))
}

/// How many tests a batch has.
fn count_tests(config: &str) -> u32 {
    #[derive(Deserialize)]
    struct Batch {
        tests: Vec<IgnoredAny>,
    }
    serde_json::from_str::<Batch>(config).map_or(0, |batch| batch.tests.len() as u32)
}

/// Works out how a task's result changes the test counts of its run.
///
/// Returns `None` if there is no result, or if the task is not a batch of tests in a run. Fails if a batch's result is
/// too large or malformed.
pub(crate) async fn tally(app: &App, task_id: &str, result: Option<&str>) -> ApiResult<Option<TestTally>> {
    let Some(result) = result else { return Ok(None) };
    let mut spec = app.node.machine().spec(task_id);
    if spec.is_none() {
        // A new leader may not have applied the task's submission yet. Catch up, or the verdicts would be missed.
        app.catch_up(Consistency::Linearizable, None).await?;
        spec = app.node.machine().spec(task_id);
    }

    let Some(batch) = spec.filter(|spec| spec.is_batch_of_run()) else { return Ok(None) };
    if result.len() > MAX_BATCH_RESULT_BYTES {
        let why = format!(
            "`result` has {} bytes; at most {MAX_BATCH_RESULT_BYTES} are allowed for a batch of tests: shorten the outputs",
            result.len()
        );
        return Err(ApiError::new(ErrorCode::Validation, why));
    }

    if let Some(verdicts) = Verdicts::read(&batch.config, result) {
        return Ok(Some(verdicts.tally(task_id)));
    }

    // Either the batch's config or its result can't be parsed. Parse the result alone to find out which, because only a
    // malformed result is the worker's fault.
    match serde_json::from_str::<BatchResult>(result) {
        Ok(_) => Ok(None),
        Err(error) => Err(ApiError::new(
            ErrorCode::Validation,
            format!("`result` is not that of a batch of tests, and its verdicts would be lost: {error}"),
        )),
    }
}
