//! What the cluster remembers of a project: how long its tests take, and what a batch costs beside them.
//!
//! A plan made without it is worse, and nothing else depends on it. So whatever fails here counts as no history.

use api::run::{BatchResult, RunPage, TestBatch, TestHistoryPage};
use api::task::{TaskPage, TaskRecord};
use client::{Client, ClientError};
use program::percent_encode;
use runners::{ListedTest, Runner};
use std::collections::{HashMap, HashSet};
use std::path::Path;

/// The time assumed for a test if none has a history. With less, a suite's first run would have so few
/// batches that its first results would take minutes.
const UNKNOWN_SECONDS: f64 = 0.03;
/// Tests that are asked for.
const MAX_TESTS: usize = 200_000;
/// Runs that a test's usual duration is taken from.
const LAST_RUNS: usize = 5;
/// Batches that are looked at for what a start costs.
const LOOKED_AT: usize = 4;
/// Bytes of the names of the tests in a listed file that was never seen.
const UNKNOWN_BYTES: usize = 2048;

/// Seconds by test.
#[derive(Debug, Default)]
pub struct History {
    seconds: HashMap<String, f64>,
    /// Bytes of the names of the tests in each listed file or package.
    bytes: HashMap<String, usize>,
    /// The list has files.
    pub has_files: bool,
    median: Option<f64>,
    /// What a batch of the last run took beside its tests.
    pub start_seconds: Option<f64>,
}

impl History {
    /// Of this project and runner.
    pub async fn of(client: &Client, project: &str, runner: Runner) -> History {
        let (tests, start_seconds) =
            tokio::join!(tests(client, project), start_seconds(client, project, runner));
        let known =
            |error: ClientError| tracing::debug!(%error, project, "no history of the project's tests");
        let seconds = tests.map_err(known).unwrap_or_default();
        History { start_seconds: start_seconds.map_err(known).unwrap_or_default(), ..History::with(seconds) }
    }

    fn with(seconds: HashMap<String, f64>) -> History {
        let mut sorted: Vec<f64> = seconds.values().copied().collect();
        sorted.sort_by(f64::total_cmp);
        let median = sorted.get(sorted.len() / 2).copied();
        History { median, seconds, ..History::default() }
    }

    /// Of this list, which may name files or packages: each takes as long as its tests.
    pub fn of_files(self, tests: &[ListedTest], cwd: &Path) -> History {
        let listed: HashSet<&str> = tests.iter().map(|test| test.test.as_str()).collect();
        let (mut seconds, mut bytes) = (HashMap::<String, f64>::new(), HashMap::<String, usize>::new());
        for (test, took) in &self.seconds {
            let Some(name) = listed_name(test, &listed) else { continue };
            *seconds.entry(name.to_owned()).or_default() += took;
            *bytes.entry(name.to_owned()).or_default() += test.len();
        }
        let has_files = tests.first().is_some_and(|first| cwd.join(&first.place).is_file());
        History { start_seconds: self.start_seconds, bytes, has_files, ..History::with(seconds) }
    }

    /// Bytes of the names that a listed test brings into the result of its batch.
    pub fn bytes_of(&self, test: &str) -> usize {
        let unknown = if self.has_files { UNKNOWN_BYTES } else { test.len() };
        self.bytes.get(test).copied().unwrap_or(unknown)
    }

    /// How long this test will probably take.
    pub fn expected(&self, test: &str) -> f64 {
        self.seconds.get(test).copied().or(self.median).unwrap_or(UNKNOWN_SECONDS)
    }

    /// Whether it knows any test: then its sum means something.
    pub fn is_known(&self) -> bool {
        self.median.is_some()
    }
}

/// The name in a list to which a test belongs: its own or that of its file.
pub fn listed_name<'a>(test: &'a str, listed: &HashSet<&str>) -> Option<&'a str> {
    let files = test.match_indices("::").map(|(end, _)| &test[..end]);
    std::iter::once(test).chain(files).find(|name| listed.contains(name))
}

async fn tests(client: &Client, project: &str) -> Result<HashMap<String, f64>, ClientError> {
    let path = format!(
        "/api/tests/history?project={}&order=name&last={LAST_RUNS}&limit={MAX_TESTS}&consistency=local",
        percent_encode(project)
    );
    let page: TestHistoryPage = client.get(&path).await?;
    Ok(page.tests.into_iter().map(|test| (test.test, test.seconds)).collect())
}

/// The least that a batch of the last run took beside its tests: one that had to wait for something took longer.
async fn start_seconds(client: &Client, project: &str, runner: Runner) -> Result<Option<f64>, ClientError> {
    let runs: RunPage =
        client.get(&format!("/api/runs?project={}&state=finished&limit=1", percent_encode(project))).await?;
    let Some(last) = runs.runs.first() else { return Ok(None) };
    let path = format!("/api/tasks?run={}&status=completed&limit={LOOKED_AT}", last.run);
    let batches: TaskPage = client.get(&path).await?;
    let mut least: Option<f64> = None;
    for batch in batches.tasks {
        let task: TaskRecord = client.get(&format!("/api/tasks/{}", percent_encode(&batch.task_id))).await?;
        let config = serde_json::from_str::<TestBatch>(task.config.get());
        if !config.is_ok_and(|batch| batch.runner == runner.name() && !batch.tests.is_empty()) {
            continue;
        }
        let result = task.result.and_then(|text| serde_json::from_str::<BatchResult>(text.get()).ok());
        let beside = result.map(|result| {
            let tests: f64 = result.tests.iter().map(|test| test.seconds).sum();
            (result.duration_seconds - tests).max(0.0)
        });
        least = beside.into_iter().chain(least).reduce(f64::min);
    }
    Ok(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_test_takes_as_long_as_the_others() {
        let seconds = [("a", 1.0), ("b", 2.0), ("c", 9.0)].map(|(test, s)| (test.to_owned(), s));
        let history = History::with(seconds.into());
        assert_eq!((history.expected("a"), history.expected("new")), (1.0, 2.0));
        assert_eq!(History::default().expected("x"), UNKNOWN_SECONDS);
    }

    #[test]
    fn a_listed_file_takes_as_long_as_its_tests() {
        let seconds = [("a.js::x", 1.0), ("a.js::B::y", 2.0), ("b.js", 5.0), ("gone.js::z", 9.0)];
        let listed =
            ["a.js", "b.js", "new.js"].map(|test| ListedTest { test: test.into(), place: test.into() });
        let folder = tempfile::tempdir().unwrap();
        let history = || History::with(seconds.map(|(test, s)| (test.to_owned(), s)).into());
        let packages = history().of_files(&listed, folder.path());
        assert_eq!(["a.js", "b.js", "new.js"].map(|test| packages.expected(test)), [3.0, 5.0, 5.0]);
        assert_eq!(["a.js", "new.js"].map(|test| packages.bytes_of(test)), [17, 6]);
        std::fs::write(folder.path().join("a.js"), "").unwrap();
        assert_eq!(history().of_files(&listed, folder.path()).bytes_of("new.js"), UNKNOWN_BYTES);
    }
}
