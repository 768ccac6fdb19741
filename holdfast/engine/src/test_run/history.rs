//! What the cluster remembers of a project: how long its tests take, and how long its runner takes to start.
//!
//! The history only improves the plan of a run, and nothing else depends on it. A request that fails here therefore
//! counts as an empty history.
//!
//! The *listing* is the runner's list of what can be run. Its entries are single tests, or else files or packages.
//! The cluster remembers single tests. For a listing of files or packages, [`History::summed_by_listed_entry`] converts
//! the history, and each file or package then counts as one test.
//!
//! The plan also needs the length of the tests' names, because a batch's result names each test and has a size limit.

use api::run::{RunPage, TestBatch, TestHistoryPage};
use api::task::{TaskPage, TaskRecord};
use client::{Client, ClientError};
use program::percent_encode;
use runners::{BatchReport, ListedTest, Runner};
use std::collections::{HashMap, HashSet};
use std::path::Path;

/// The time assumed for a test of a suite without a history, until the run has measured some.
const UNKNOWN_SECONDS: f64 = 0.03;
/// The most tests whose durations are fetched.
const MAX_TESTS: usize = 200_000;
/// A test's usual duration is taken from this many of its latest runs.
const LAST_RUNS: usize = 5;
/// The time that the runner needs to start is estimated from this many batches of the last run.
const SAMPLED_BATCHES: usize = 4;
/// The assumed total length of the names of a file's tests, if the file has no history.
const UNKNOWN_BYTES: usize = 2048;

/// The durations of a project's tests in earlier runs.
#[derive(Debug, Default)]
pub struct History {
    /// The usual duration of each test, or of each listed file or package once the history is converted.
    seconds: HashMap<String, f64>,
    /// The total length of the test names in each listed file or package. This is empty until the history is converted.
    name_bytes: HashMap<String, usize>,
    /// Whether the listing names files instead of single tests.
    pub has_files: bool,
    /// The median of `seconds`, which is assumed for a new test.
    median: Option<f64>,
    /// The time that a batch of the last run took in addition to its tests.
    pub start_seconds: Option<f64>,
    /// Whether the last run had the same command, and its reports did not say which file a test is from.
    pub has_tests_without_file: bool,
    /// How many batches the last run had, if it had the same command. Otherwise 0.
    pub last_batch_count: usize,
}

impl History {
    /// Asks the cluster for the history of this project and runner.
    pub async fn fetch(client: &Client, project: &str, runner: Runner, arguments: &[String]) -> History {
        let (seconds, batches) =
            tokio::join!(fetch_durations(client, project), fetch_last_batches(client, project));

        let log = |error: ClientError| tracing::debug!(%error, project, "no history of the project's tests");
        let seconds = seconds.map_err(log).unwrap_or_default();
        let (batch_count, batches) = batches.map_err(log).unwrap_or_default();

        // The minimum counts, because a batch that took longer had to wait for something.
        let start_seconds = batches.iter().filter_map(|task| overhead_seconds(task, runner)).reduce(f64::min);
        let has_tests_without_file =
            runner.finds_tests() && batches.iter().any(|task| had_tests_without_file(task, arguments));
        let is_same_command = batches.iter().any(|task| had_arguments(task, arguments));
        let last_batch_count = if is_same_command { batch_count } else { 0 };
        History {
            start_seconds,
            has_tests_without_file,
            last_batch_count,
            ..History::from_durations(seconds)
        }
    }

    fn from_durations(seconds: HashMap<String, f64>) -> History {
        // A command that writes no reports gives every test a duration of zero.
        if seconds.values().all(|seconds| *seconds == 0.0) {
            return History::default();
        }

        let mut sorted: Vec<f64> = seconds.values().copied().collect();
        sorted.sort_by(f64::total_cmp);
        let median = sorted.get(sorted.len() / 2).copied();
        History { median, seconds, ..History::default() }
    }

    /// Converts the history for a listing that may name files or packages. Each takes as long as all of its tests.
    pub fn summed_by_listed_entry(self, tests: &[ListedTest], cwd: &Path) -> History {
        let listed: HashSet<&str> = tests.iter().map(|test| test.test.as_str()).collect();
        let mut seconds: HashMap<String, f64> = HashMap::new();
        let mut name_bytes: HashMap<String, usize> = HashMap::new();
        for (test, took) in &self.seconds {
            let Some(name) = listed_name(test, &listed) else { continue };
            *seconds.entry(name.to_owned()).or_default() += took;
            *name_bytes.entry(name.to_owned()).or_default() += test.len();
        }

        // The entries of a listing are assumed to be of one kind, so only the first one is checked.
        let has_files = tests.first().is_some_and(|first| cwd.join(&first.place).is_file());
        History {
            start_seconds: self.start_seconds,
            has_tests_without_file: self.has_tests_without_file,
            name_bytes,
            has_files,
            ..History::from_durations(seconds)
        }
    }

    /// Stops judging new tests by the known ones if those are a minority, as after a run of a single file.
    pub fn distrust_if_mostly_new(&mut self, tests: &[ListedTest]) {
        let known = tests.iter().filter(|listed| self.seconds.contains_key(&listed.test)).count();
        if 2 * known < tests.len() {
            self.median = None;
        }
    }

    /// How many bytes of test names an entry of the listing adds to the result of its batch.
    pub fn bytes_of(&self, test: &str) -> usize {
        let assumed = if self.has_files { UNKNOWN_BYTES } else { test.len() };
        self.name_bytes.get(test).copied().unwrap_or(assumed)
    }

    /// How many seconds this test will probably take.
    pub fn expected(&self, test: &str) -> f64 {
        self.seconds.get(test).copied().or(self.median).unwrap_or(UNKNOWN_SECONDS)
    }

    /// Whether the suite has a history. Otherwise, the expected durations are mere guesses.
    pub fn is_known(&self) -> bool {
        self.median.is_some()
    }
}

/// Returns the name in `listed` that a test belongs to: the test's own name, or that of its file.
///
/// For example, the test `a.js::Cart::adds` belongs to the listed file `a.js`.
pub fn listed_name<'a>(test: &'a str, listed: &HashSet<&str>) -> Option<&'a str> {
    let prefixes = test.match_indices("::").map(|(end, _)| &test[..end]);
    std::iter::once(test).chain(prefixes).find(|name| listed.contains(name))
}

/// Returns the usual duration of each of the project's tests, in seconds.
async fn fetch_durations(client: &Client, project: &str) -> Result<HashMap<String, f64>, ClientError> {
    let path = format!(
        "/api/tests/history?project={}&order=name&last={LAST_RUNS}&limit={MAX_TESTS}&consistency=local",
        percent_encode(project)
    );
    let page: TestHistoryPage = client.get(&path).await?;
    Ok(page.tests.into_iter().map(|test| (test.test, test.seconds)).collect())
}

/// Returns how many batches the project's last run has completed, and a few of them.
async fn fetch_last_batches(client: &Client, project: &str) -> Result<(usize, Vec<TaskRecord>), ClientError> {
    let runs: RunPage =
        client.get(&format!("/api/runs?project={}&state=finished&limit=1", percent_encode(project))).await?;
    let Some(last) = runs.runs.first() else { return Ok((0, Vec::new())) };
    let path = format!("/api/tasks?run={}&status=completed&limit={SAMPLED_BATCHES}", last.run);
    let batches: TaskPage = client.get(&path).await?;

    let mut tasks = Vec::new();
    for batch in batches.tasks {
        tasks.push(client.get(&format!("/api/tasks/{}", percent_encode(&batch.task_id))).await?);
    }
    Ok((last.tasks.completed as usize, tasks))
}

fn had_arguments(task: &TaskRecord, arguments: &[String]) -> bool {
    serde_json::from_str::<TestBatch>(task.config.get()).is_ok_and(|batch| batch.arguments == arguments)
}

/// Whether a task ran with these arguments, and reported tests that don't name their file.
fn had_tests_without_file(task: &TaskRecord, arguments: &[String]) -> bool {
    let Some(result) = &task.result else { return false };
    had_arguments(task, arguments)
        && BatchReport::decode(result.get()).is_some_and(|report| report.supplement.has_tests_without_file)
}

/// Returns the time that a task took in addition to its tests, or `None` if it ran no tests with this runner.
fn overhead_seconds(task: &TaskRecord, runner: Runner) -> Option<f64> {
    let batch: TestBatch = serde_json::from_str(task.config.get()).ok()?;
    if batch.runner != runner.name() || batch.tests.is_empty() {
        return None;
    }

    // Fixtures don't count, because a further batch need not set them up again.
    let BatchReport { result, supplement } = BatchReport::decode(task.result.as_ref()?.get())?;
    let test_seconds: f64 = result.tests.iter().map(|test| test.seconds).sum();
    let fixture_seconds: f64 = supplement.fixtures.values().sum();
    Some((result.duration_seconds - test_seconds - fixture_seconds).max(0.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_test_takes_as_long_as_the_others() {
        let seconds = [("a", 1.0), ("b", 2.0), ("c", 9.0)].map(|(test, s)| (test.to_owned(), s));
        let history = History::from_durations(seconds.into());
        assert_eq!((history.expected("a"), history.expected("new")), (1.0, 2.0));
        assert_eq!(History::default().expected("x"), UNKNOWN_SECONDS);
    }

    #[test]
    fn a_history_of_zeros_or_of_few_tests_counts_as_none() {
        let listed = ["a", "b", "c"].map(|test| ListedTest { test: test.into(), place: test.into() });
        let mut of_one = History::from_durations([("a".to_owned(), 0.001)].into());

        of_one.distrust_if_mostly_new(&listed);

        assert!(!of_one.is_known());
        assert!(!History::from_durations([("a".to_owned(), 0.0)].into()).is_known());
    }

    #[test]
    fn a_listed_file_takes_as_long_as_its_tests() {
        let seconds = [("a.js::x", 1.0), ("a.js::B::y", 2.0), ("b.js", 5.0), ("gone.js::z", 9.0)];
        let listed =
            ["a.js", "b.js", "new.js"].map(|test| ListedTest { test: test.into(), place: test.into() });
        let folder = tempfile::tempdir().unwrap();
        let history = || History::from_durations(seconds.map(|(test, s)| (test.to_owned(), s)).into());
        let packages = history().summed_by_listed_entry(&listed, folder.path());
        assert_eq!(["a.js", "b.js", "new.js"].map(|test| packages.expected(test)), [3.0, 5.0, 5.0]);
        assert_eq!(["a.js", "new.js"].map(|test| packages.bytes_of(test)), [17, 6]);
        std::fs::write(folder.path().join("a.js"), "").unwrap();
        assert_eq!(
            history().summed_by_listed_entry(&listed, folder.path()).bytes_of("new.js"),
            UNKNOWN_BYTES
        );
    }
}
