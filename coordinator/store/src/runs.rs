//! Questions about runs and their tests.
//!
//! A test has one row for each time it ran. An automatic rerun after a failure supersedes the earlier row.
//! Each query uses its own connection, since one over all runs takes a while, and finds the rows of a page by
//! a few narrow columns before it reads their texts.

use super::error::StoreContext;
use super::{Store, StoreError};
use api::run::{
    RunRecord, RunTest, RunTestPage, RunWorker, TestHistory, TestHistoryPage, TestOutcome, TestResult,
};
use coordinator_core::machine::{RunFilter, wall};
use duckdb::{Connection, Row, ToSql};
use std::collections::BTreeMap;

/// Bytes of texts in one page of tests; a page that would be larger ends earlier.
const PAGE_BYTES: u64 = 8 << 20;
/// Verdicts, the newest ones, among which tests are found by name over all runs, and from which their history is made.
/// A question is answered in a moment however long the history is.
const RECENT_VERDICTS: u64 = 500_000;
/// Bytes of names in one page of the history of tests; a page that would be larger ends earlier.
const HISTORY_PAGE_BYTES: usize = 32 << 20;

/// Which tests of a run are asked for, by how they ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutcomeFilter {
    /// Those whose last verdict is this one; a flaky test has not passed.
    Outcome(TestOutcome),
    /// Those that failed first and passed when they ran again.
    Flaky,
    /// Those that make the run red.
    Bad,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TestOrder {
    /// As their batches were submitted, and within a batch as they ran.
    #[default]
    Listed,
    /// The longest first.
    Slowest,
    /// The last to end first.
    Newest,
}

/// Which tests of a run are asked for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TestFilter {
    pub run: u64,
    /// Only those that ended so.
    pub wanted: Option<OutcomeFilter>,
    /// Only those with this in their name, in upper or lower case.
    pub find: Option<String>,
    /// Only the one with exactly this name.
    pub name: Option<String>,
    /// Only those that this worker ran.
    pub worker: Option<String>,
    pub order: TestOrder,
    /// The page size.
    pub limit: usize,
    /// How many to skip: the `next` of the previous page.
    pub after: u64,
}

/// In which order the history of tests is given.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum HistoryOrder {
    /// The longest first.
    #[default]
    Slow,
    /// Those that were flaky most often first, then those that failed in some runs.
    Flaky,
    /// By name.
    Name,
}

/// What the history of tests is asked for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HistoryFilter {
    /// Only runs of this project.
    pub project: Option<String>,
    /// How many of the latest runs to read.
    pub last: u32,
    /// Only tests with this in their name, in upper or lower case.
    pub find: Option<String>,
    pub order: HistoryOrder,
    /// The maximum number of tests.
    pub limit: usize,
    /// How many to skip.
    pub after: u64,
}

/// SQL with the values of its parameters.
#[derive(Default)]
struct Condition {
    sql: String,
    values: Vec<Box<dyn ToSql>>,
}

impl Condition {
    fn and(&mut self, sql: &str, value: Option<impl ToSql + 'static>) {
        if let Some(value) = value {
            self.sql.push_str(" AND ");
            self.sql.push_str(sql);
            self.values.push(Box::new(value));
        }
    }

    fn values(&self) -> Vec<&dyn ToSql> {
        self.values.iter().map(|value| &**value).collect()
    }
}

/// The rows of a run that count (the run is bound twice): a test's rerun supersedes its earlier row.
const LAST_VERDICTS: &str = "FROM tests t
     LEFT JOIN (SELECT test, max(seq) AS seq FROM tests WHERE run = ? AND again GROUP BY test) a ON a.test = t.test
     WHERE t.run = ? AND (a.seq IS NULL OR a.seq = t.seq)";
const FINDS: &str = "contains(lower(t.test), lower(?))";
const OF_PROJECT: &str = "t.run IN (SELECT run FROM runs WHERE project = ?)";

impl Store {
    /// A run as last recorded. A run that is in memory comes from the state machine.
    pub fn run(&self, run: u64) -> Result<Option<RunRecord>, StoreError> {
        self.ask(|connection| {
            let sql = "SELECT record FROM runs WHERE run = ? ORDER BY log_index DESC, place DESC LIMIT 1";
            match connection.query_row(sql, [run], |row| row.get::<_, String>(0)) {
                Ok(text) => Ok(serde_json::from_str(&text).ok()),
                Err(duckdb::Error::QueryReturnedNoRows) => Ok(None),
                Err(source) => Err(StoreError::DuckDb { tried: "read a run", source }),
            }
        })
    }

    /// Runs as they were recorded last, the newest first, without their origins.
    pub fn runs(&self, filter: &RunFilter) -> Result<Vec<RunRecord>, StoreError> {
        let in_json = |text: &String| {
            let quoted = serde_json::Value::from(text.as_str()).to_string();
            quoted[1..quoted.len() - 1].to_owned()
        };
        let mut condition = Condition::default();
        condition.and("run < ?", filter.before);
        condition.and("project = ?", filter.project.clone());
        condition.and(
            r#"contains(lower(regexp_extract(record, '"name":"((?:[^"\\]|\\.)*)"', 1)), lower(?))"#,
            filter.name.as_ref().map(in_json),
        );
        condition.sql.push_str(" GROUP BY run HAVING true");
        condition.and("arg_max(state, (log_index, place)) = ?", filter.state.map(|state| state.as_str()));
        let sql = format!(
            "SELECT record FROM runs WHERE rowid IN (
                SELECT arg_max(rowid, (log_index, place)) FROM runs WHERE true{} ORDER BY run DESC LIMIT {})
             ORDER BY run DESC",
            condition.sql, filter.limit
        );
        self.apart(|connection| {
            let mut statement = connection.prepare(&sql).tried("prepare the search for runs")?;
            let rows = statement.query_map(condition.values().as_slice(), |row| row.get(0));
            let texts: Vec<String> = rows.and_then(Iterator::collect).tried("search for runs")?;
            let mut runs: Vec<RunRecord> =
                texts.iter().filter_map(|text| serde_json::from_str(text).ok()).collect();
            runs.iter_mut().for_each(|run| run.spec.origin = None);
            Ok(runs)
        })
    }

    /// The number of the last run with this id.
    pub fn run_of_id(&self, run_id: &str) -> Result<Option<u64>, StoreError> {
        self.ask(|connection| {
            let sql = "SELECT max(run) FROM runs WHERE run_id = ?";
            connection.query_row(sql, [run_id], |row| row.get(0)).tried("find a run")
        })
    }

    /// The tests of a run, each with its last verdict.
    pub fn run_tests(&self, filter: &TestFilter) -> Result<RunTestPage, StoreError> {
        let mut condition = Condition::default();
        for _ in 0..2 {
            condition.values.push(Box::new(filter.run));
        }
        condition.and(FINDS, filter.find.clone());
        condition.and("t.test = ?", filter.name.clone());
        condition.and("t.worker_id = ?", filter.worker.clone());
        condition.sql.push_str(match filter.wanted {
            None => "",
            Some(OutcomeFilter::Flaky) => " AND t.again AND t.outcome = 'passed'",
            Some(OutcomeFilter::Bad) => " AND t.outcome IN ('failed', 'error')",
            Some(OutcomeFilter::Outcome(TestOutcome::Passed)) => " AND t.outcome = 'passed' AND NOT t.again",
            Some(OutcomeFilter::Outcome(TestOutcome::Failed)) => " AND t.outcome = 'failed'",
            Some(OutcomeFilter::Outcome(TestOutcome::Error)) => " AND t.outcome = 'error'",
            Some(OutcomeFilter::Outcome(TestOutcome::Skipped)) => " AND t.outcome = 'skipped'",
        });
        let order = match filter.order {
            TestOrder::Listed => "t.seq, t.number",
            TestOrder::Slowest => "t.seconds DESC, t.seq, t.number",
            TestOrder::Newest => "t.finished_at DESC, t.seq DESC, t.number DESC",
        };
        let from = format!("{LAST_VERDICTS}{}", condition.sql);
        let count = format!("SELECT count(*) {from}");
        let found = format!(
            "SELECT t.rowid, {TEXT_BYTES} {from} ORDER BY {order} LIMIT {} OFFSET {}",
            filter.limit,
            offset(filter.after)
        );
        self.apart(|connection| page(connection, &count, &found, &condition, filter.after))
    }

    /// What each worker did for a run, those with the most failures first.
    pub fn run_workers(&self, run: u64, limit: usize) -> Result<Vec<RunWorker>, StoreError> {
        let sql = format!(
            "SELECT t.worker_id, count(*), count(*) FILTER (t.outcome IN ('failed', 'error')) AS bad,
                 count(*) FILTER (t.again AND t.outcome = 'passed'), sum(t.seconds)
             {LAST_VERDICTS} GROUP BY t.worker_id ORDER BY bad DESC, t.worker_id LIMIT {limit}"
        );
        let worker = |row: &Row| {
            Ok(RunWorker {
                worker_id: row.get(0)?,
                tests: row.get(1)?,
                failed: row.get(2)?,
                flaky: row.get(3)?,
                seconds: row.get(4)?,
            })
        };
        self.apart(|connection| {
            let mut statement = connection.prepare(&sql).tried("prepare the query of a run's workers")?;
            let rows = statement.query_map([run, run], worker).tried("query a run's workers")?;
            rows.collect::<Result<_, _>>().tried("read a run's workers")
        })
    }

    /// The newest verdict of each test with `find` in its name, among the last ones of all runs.
    pub fn find_tests(
        &self,
        find: Option<&str>,
        project: Option<&str>,
        limit: usize,
    ) -> Result<RunTestPage, StoreError> {
        let mut condition = Condition::default();
        condition.and(FINDS, find.map(str::to_owned));
        condition.and(OF_PROJECT, project.map(str::to_owned));
        let from = format!(
            "FROM tests t WHERE t.rowid > (SELECT max(rowid) FROM tests) - {RECENT_VERDICTS}{}",
            condition.sql
        );
        let count = format!("SELECT count(DISTINCT t.test) {from}");
        let found = format!(
            "SELECT t.rowid, {TEXT_BYTES} FROM tests t WHERE t.rowid IN (
                 SELECT arg_max(t.rowid, t.seq) {from} GROUP BY t.test
                 ORDER BY max(t.seq) DESC, t.test LIMIT {limit})
             ORDER BY t.seq DESC, t.test"
        );
        let page = self.apart(|connection| page(connection, &count, &found, &condition, 0))?;
        Ok(RunTestPage { next: None, ..page })
    }

    /// What the last runs say of each test: as many as asked for, fewer if those have very many verdicts.
    pub fn test_history(&self, filter: &HistoryFilter) -> Result<TestHistoryPage, StoreError> {
        let mut condition = Condition::default();
        condition.and(OF_PROJECT, filter.project.clone());
        let runs = format!(
            "SELECT run FROM (
                 SELECT t.run, sum(count(*)) OVER (ORDER BY t.run DESC) - count(*) AS newer FROM tests t
                 WHERE true{} GROUP BY t.run ORDER BY t.run DESC LIMIT {})
             WHERE newer < {RECENT_VERDICTS}",
            condition.sql, filter.last
        );
        condition.sql.clear();
        condition.and(FINDS, filter.find.clone());
        let from = format!("FROM tests t WHERE t.run IN ({runs}){}", condition.sql);
        let order = match filter.order {
            HistoryOrder::Slow => "seconds DESC, test",
            HistoryOrder::Flaky => "flaky DESC, (bad > flaky AND bad - flaky < runs) DESC, bad DESC, test",
            HistoryOrder::Name => "test",
        };
        // A test has one row in a run, and another one for each time that it ran again because it had failed.
        let sql = format!(
            "SELECT t.test, count(*) FILTER (NOT t.again) AS runs,
                 count(*) FILTER (NOT t.again AND t.outcome IN ('failed', 'error')) AS bad,
                 count(*) FILTER (t.again AND t.outcome = 'passed') AS flaky,
                 coalesce(median(t.seconds) FILTER (NOT t.again AND t.outcome <> 'skipped'), 0) AS seconds,
                 max(t.run), count(*) OVER () {from} GROUP BY t.test ORDER BY {order} LIMIT {} OFFSET {}",
            filter.limit,
            offset(filter.after)
        );
        self.apart(|connection| {
            let mut statement = connection.prepare(&sql).tried("prepare the query of test history")?;
            let values = condition.values();
            let rows = statement.query_map(values.as_slice(), history);
            let (mut page, mut bytes) = (TestHistoryPage { tests: Vec::new(), total: 0 }, 0);
            for row in rows.tried("query test history")? {
                let (test, total) = row.tried("read test history")?;
                page.total = total;
                bytes += test.test.len();
                if bytes > HISTORY_PAGE_BYTES && !page.tests.is_empty() {
                    break;
                }
                page.tests.push(test);
            }
            if page.tests.is_empty() && filter.after > 0 {
                let sql = format!("SELECT count(DISTINCT t.test) {from}");
                let total = connection.query_row(&sql, values.as_slice(), |row| row.get(0));
                page.total = total.tried("count tests")?;
            }
            Ok(page)
        })
    }
}

/// DuckDB counts rows in signed numbers.
fn offset(after: u64) -> u64 {
    after.min(i64::MAX as u64)
}

/// Bytes of the texts of a test.
const TEXT_BYTES: &str = "strlen(t.test) + coalesce(strlen(t.message), 0) + coalesce(strlen(t.output), 0)";

/// The rows that `found` names, in its order, as far as they fit; `count` says how many there are.
fn page(
    connection: &Connection,
    count: &str,
    found: &str,
    condition: &Condition,
    after: u64,
) -> Result<RunTestPage, StoreError> {
    // A row's place holds as long as the transaction, which ends with the connection.
    connection.execute_batch("BEGIN").tried("begin to read tests")?;
    let values = condition.values();
    let total = connection.query_row(count, values.as_slice(), |row| row.get(0));
    let total: u64 = total.tried("count tests")?;
    let mut statement = connection.prepare(found).tried("prepare the query of tests")?;
    let places = statement.query_map(values.as_slice(), |row| Ok((row.get(0)?, row.get(1)?)));
    let places: Result<Vec<(i64, u64)>, _> = places.tried("query tests")?.collect();
    let (mut bytes, mut places) = (0, places.tried("find tests")?);
    let fitting = places.iter().take_while(|(_, size)| {
        bytes += size;
        bytes <= PAGE_BYTES
    });
    places.truncate(fitting.count().max(1));
    if places.is_empty() {
        return Ok(RunTestPage { tests: Vec::new(), total, next: None });
    }
    let list = places.iter().map(|(place, _)| place.to_string()).collect::<Vec<_>>().join(",");
    let sql = format!(
        "SELECT rowid, run, test, outcome, seconds, message, output, again, worker_id, task_id,
                 epoch_ms(finished_at) FROM tests WHERE rowid IN ({list})"
    );
    let mut statement = connection.prepare(&sql).tried("prepare the reading of tests")?;
    let rows = statement.query_map([], test).tried("read tests")?;
    let mut rows: BTreeMap<i64, RunTest> = rows.collect::<Result<_, _>>().tried("read tests")?;
    let tests: Vec<RunTest> = places.iter().filter_map(|(place, _)| rows.remove(place)).collect();
    let read = after + tests.len() as u64;
    Ok(RunTestPage { tests, total, next: (read < total).then_some(read) })
}

fn test(row: &Row) -> duckdb::Result<(i64, RunTest)> {
    let outcome: String = row.get(3)?;
    let outcome = TestOutcome::ALL.into_iter().find(|known| known.as_str() == outcome);
    let outcome = outcome.unwrap_or(TestOutcome::Error);
    let test = RunTest {
        run: row.get(1)?,
        result: TestResult {
            test: row.get(2)?,
            outcome,
            seconds: row.get(4)?,
            message: row.get(5)?,
            output: row.get(6)?,
            case: None,
        },
        flaky: row.get::<_, bool>(7)? && outcome == TestOutcome::Passed,
        worker_id: row.get(8)?,
        task_id: row.get(9)?,
        finished_at: wall(row.get(10)?),
    };
    Ok((row.get(0)?, test))
}

fn history(row: &Row) -> duckdb::Result<(TestHistory, u64)> {
    let (bad, flaky): (u32, u32) = (row.get(2)?, row.get(3)?);
    let test = TestHistory {
        test: row.get(0)?,
        runs: row.get(1)?,
        failed: bad.saturating_sub(flaky),
        flaky,
        seconds: row.get(4)?,
        last_run: row.get(5)?,
    };
    Ok((test, row.get(6)?))
}
