//! Questions about runs and their tests.
//!
//! A *verdict* is one row of the table `tests`: the outcome of running one test once. The verdict of an automatic rerun
//! has `again` set, and supersedes the earlier verdict. A verdict is *bad* if it is a failure or an error. A rerun
//! that passes makes its test *flaky*, or *excuses* the failure if that happened on a bad worker.
//!
//! A query over all runs takes a while, so each search uses its own connection. It finds the rows of a page by a few
//! short columns, and only then reads their texts.
//!
//! A *wide query* reads the verdicts of many runs. Several at once could leave the writer no memory, so each holds the
//! lock `wide_query`.

use super::error::StoreContext;
use super::row::{Cell, INLINE_TEST_BYTES, Row, steps, stored_test_name};
use super::select::{all, each_packed, number, one_of, unpacked_rows};
use super::table::{RUNS, TESTS};
use super::{Store, StoreError};
use api::run::{
    AFTER_BAD_WORKER, RunPage, RunRecord, RunTest, RunTestPage, RunWorker, TestHistory, TestHistoryPage,
    TestOutcome, TestResult, UNCOMMITTED_LABEL,
};
use coordinator_core::machine::RunFilter;
use duckdb::{Connection, ToSql};
use std::collections::{BTreeMap, BTreeSet};

/// How many of the newest verdicts a query over several runs reads, rounded up to whole runs. The limit keeps such
/// queries fast however long the history is.
pub(super) const RECENT_VERDICTS: u64 = 500_000;
/// The most runs whose records one request examines for a search. This keeps a search that finds nothing fast.
const SEARCHED_RUNS: usize = 10_000;
/// How many records of runs are read at a time.
const RUNS_PER_READ: usize = 500;
/// Bytes of names in one page of the history of tests; a page that would be larger ends earlier.
const HISTORY_PAGE_BYTES: usize = 32 << 20;

/// Which tests of a run are asked for, by how they ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutcomeFilter {
    /// The tests whose last verdict is this one; a flaky test has not passed.
    Outcome(TestOutcome),
    /// The tests that failed first and passed when they ran again.
    Flaky,
    /// The tests whose last verdict is a failure or an error.
    Bad,
}

/// In which order the tests of a run are given.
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
    /// Only the tests with this outcome.
    pub wanted: Option<OutcomeFilter>,
    /// Only the tests with this text in their name, in upper or lower case.
    pub find: Option<String>,
    /// Only the one with exactly this name.
    pub name: Option<String>,
    /// Only the tests that this worker ran.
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
    /// The tests that were flaky most often first, then those that both failed and passed at one commit.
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
    /// Only tests with this text in their name, in upper or lower case.
    pub find: Option<String>,
    /// Only tests that passed in a rerun, or that both failed and passed at one commit.
    pub only_flaky: bool,
    pub order: HistoryOrder,
    /// The maximum number of tests.
    pub limit: usize,
    /// How many to skip.
    pub after: u64,
}

/// The optional conditions of a query.
#[derive(Default)]
pub(super) struct Condition {
    /// The conditions, each beginning with `AND`. They are appended to a `WHERE` clause, which may be just `WHERE true`.
    sql: String,
    /// The values of all parameters of the query, in the order in which their `?` appear.
    values: Vec<Box<dyn ToSql>>,
}

impl Condition {
    /// Appends the condition `sql` with `value` as its parameter. Does nothing if there is no value.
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

/// The `FROM` and `WHERE` clauses for the verdicts of a run that no rerun has superseded. All three parameters are the
/// run's number.
///
/// As in the run's own counts, each rerun supersedes exactly one earlier row of its test, and failed rows are
/// superseded first. So if two batches have reported the same test name, two rows remain.
///
/// The query's parts, from the inside out:
///
/// - `a` has, for each test that ran again, the number of its reruns and the batch of the last one.
/// - `e` is the verdicts of those tests from earlier batches.
/// - `s` is the superseded rows: for each test, as many rows of `e` as the test has reruns.
/// - `t` is the run's verdicts that are not in `s`.
const LAST_VERDICTS: &str = "FROM tests t
     LEFT JOIN (
         SELECT e.rowid AS superseded FROM tests e
         JOIN (SELECT test, max(seq) AS seq, count(*) AS reruns FROM tests WHERE run = ? AND again GROUP BY test) a
             ON a.test = e.test AND e.seq < a.seq
         WHERE e.run = ?
         QUALIFY row_number() OVER (PARTITION BY e.test ORDER BY e.outcome NOT IN ('failed', 'error'), e.seq) <= a.reruns
     ) s ON s.superseded = t.rowid
     WHERE t.run = ? AND s.superseded IS NULL";
/// An SQL condition: the name of the test `t` contains the parameter, in upper or lower case.
const NAME_CONTAINS: &str = "contains(lower(t.test), lower(?))";
/// An SQL condition: the verdict `t` is from a run of the project in the parameter.
const OF_PROJECT: &str = "t.run IN (SELECT run FROM runs WHERE project = ?)";

/// An SQL condition: the verdict `t` makes its test flaky.
fn flaky_sql() -> String {
    format!("(t.again AND t.outcome = 'passed' AND NOT contains(t.task_id, '{AFTER_BAD_WORKER}'))")
}

/// An SQL condition: the verdict `t` excuses its test's failure.
pub(super) fn excuses_sql() -> String {
    format!("(t.again AND t.outcome = 'passed' AND contains(t.task_id, '{AFTER_BAD_WORKER}'))")
}

impl Store {
    /// A run as last recorded. A run that is in memory comes from the state machine.
    pub fn run(&self, run: u64) -> Result<Option<RunRecord>, StoreError> {
        self.on_shared_connection(|connection| {
            let newest = format!("run = {run} ORDER BY log_index DESC, place DESC LIMIT 1");
            Ok(unpacked_rows(connection, RUNS, &newest)?.first().and_then(run_record))
        })
    }

    /// Runs as they were recorded last, the newest first, without their origins.
    ///
    /// The page has a `next` only if a search has stopped at `SEARCHED_RUNS`, before the page was full.
    pub fn runs(&self, filter: &RunFilter) -> Result<RunPage, StoreError> {
        // The name is searched inside the run's JSON record, so it must be escaped as it is there.
        let json_escaped = |text: &String| {
            let quoted = serde_json::Value::from(text.as_str()).to_string();
            quoted[1..quoted.len() - 1].to_owned()
        };

        let mut condition = Condition::default();
        condition.and("run < ?", filter.before);
        condition.and("project = ?", filter.project.clone());
        condition.and(
            r#"contains(lower(regexp_extract(record, '"name":"((?:[^"\\]|\\.)*)"', 1)), lower(?))"#,
            filter.name.as_ref().map(json_escaped),
        );

        // A run has one row for each change. Its state and its record come from the newest of them. That row is known
        // only after grouping, so end the `WHERE` clause here, and append the condition on the state to `HAVING`.
        condition.sql.push_str(" GROUP BY run HAVING true");
        condition.and("arg_max(state, (log_index, place)) = ?", filter.state.map(|state| state.as_str()));

        // Most records are packed, so the search is applied as they are read. SQL can only leave out the runs that had
        // their last change before `since`.
        let search = &filter.search;
        condition.and("epoch_ms(max(changed_at)) >= ?", search.since.map(|since| since.as_millisecond()));
        let most_runs = if search.is_empty() { filter.limit } else { SEARCHED_RUNS };
        let sql = format!(
            "SELECT run, arg_max(rowid, (log_index, place)) FROM runs WHERE true{} ORDER BY run DESC LIMIT {most_runs}",
            condition.sql
        );

        self.on_own_connection(|connection| {
            let mut statement = connection.prepare(&sql).tried("prepare the search for runs")?;
            let rows =
                statement.query_map(condition.values().as_slice(), |row| Ok((row.get(0)?, row.get(1)?)));
            let candidates: Vec<(u64, u64)> = rows.and_then(Iterator::collect).tried("search for runs")?;

            let mut runs = Vec::new();
            for part in candidates.chunks(RUNS_PER_READ) {
                let row_ids = Vec::from_iter(part.iter().map(|(_, row_id)| *row_id));
                each_packed(
                    connection,
                    RUNS,
                    &format!("{} ORDER BY run DESC", one_of("rowid", &row_ids)),
                    |row| {
                        if let Some(mut run) = run_record(&row.unpacked()?).filter(|run| search.matches(run))
                        {
                            run.spec.origin = None;
                            runs.push(run);
                        }
                        Ok(())
                    },
                )?;

                if runs.len() >= filter.limit {
                    runs.truncate(filter.limit);
                    return Ok(RunPage { runs, next: None });
                }
            }

            let next = candidates.get(SEARCHED_RUNS - 1).map(|(run, _)| *run);
            Ok(RunPage { runs, next })
        })
    }

    /// The number of the last run with this id.
    pub fn run_of_id(&self, run_id: &str) -> Result<Option<u64>, StoreError> {
        self.on_shared_connection(|connection| {
            let sql = "SELECT max(run) FROM runs WHERE run_id = ?";
            connection.query_row(sql, [run_id], |row| row.get(0)).tried("find a run")
        })
    }

    /// The tests of a run, each with its last verdict.
    pub fn run_tests(&self, filter: &TestFilter) -> Result<RunTestPage, StoreError> {
        let mut condition = Condition::default();
        // `LAST_VERDICTS` has three parameters, each of which is the run.
        for _ in 0..3 {
            condition.values.push(Box::new(filter.run));
        }
        condition.and(NAME_CONTAINS, filter.find.clone());
        condition.and("t.test = ?", filter.name.as_deref().map(stored_test_name));
        condition.and("t.worker_id = ?", filter.worker.clone());
        let flaky = flaky_sql();
        condition.sql.push_str(&match filter.wanted {
            None => String::new(),
            Some(OutcomeFilter::Flaky) => format!(" AND {flaky}"),
            Some(OutcomeFilter::Bad) => " AND t.outcome IN ('failed', 'error')".to_owned(),
            Some(OutcomeFilter::Outcome(outcome)) => {
                format!(" AND t.outcome = '{}' AND NOT {flaky}", outcome.as_str())
            }
        });

        let order = match filter.order {
            TestOrder::Listed => "t.seq, t.number",
            TestOrder::Slowest => "t.seconds DESC, t.seq, t.number",
            TestOrder::Newest => "t.finished_at DESC, t.seq DESC, t.number DESC",
        };
        let from = format!("{LAST_VERDICTS}{}", condition.sql);
        let count_sql = format!("SELECT count(*) {from}");
        let page_sql = format!(
            "SELECT t.rowid, {TEXT_BYTES} {from} ORDER BY {order} LIMIT {} OFFSET {}",
            filter.limit,
            offset(filter.after)
        );
        self.on_own_connection(|connection| {
            let values = condition.values();
            let mut statement = connection.prepare(&page_sql).tried("prepare the query of tests")?;
            let sizes = statement.query_map(values.as_slice(), |row| row.try_into());
            let sizes: Vec<(u64, u64)> = sizes.and_then(Iterator::collect).tried("find tests")?;

            // A first page that is not full has all the tests, which saves a second scan.
            let total = if filter.after == 0 && sizes.len() < filter.limit {
                sizes.len() as u64
            } else {
                connection.query_row(&count_sql, values.as_slice(), |row| row.get(0)).tried("count tests")?
            };
            read_test_page(connection, &sizes, total, filter.after)
        })
    }

    /// How many verdicts of a run are stored, not counting reruns. This equals the run's own count, unless verdicts
    /// were deleted or lost.
    pub fn first_verdicts(&self, run: u64) -> Result<u64, StoreError> {
        let sql = format!("SELECT count(*) FROM tests WHERE run = {run} AND NOT again");
        self.on_own_connection(|connection| number(connection, &sql))
    }

    /// What each worker did for a run, those with the most failures first.
    pub fn run_workers(&self, run: u64, limit: usize) -> Result<Vec<RunWorker>, StoreError> {
        let flaky = flaky_sql();

        // A flaky test counts against the worker on which it failed. Its last verdict is from the one on which it passed.
        let last_verdicts = format!(
            "SELECT t.worker_id, count(*) AS ended, count(*) FILTER (t.outcome IN ('failed', 'error')) AS bad,
                 sum(t.seconds) AS total {LAST_VERDICTS} GROUP BY t.worker_id"
        );
        let flaky_failures = format!(
            "SELECT f.worker_id, count(DISTINCT f.test) AS flaky FROM tests f
             WHERE f.run = {run} AND NOT f.again AND f.outcome IN ('failed', 'error')
                 AND f.test IN (SELECT t.test FROM tests t WHERE t.run = {run} AND {flaky})
             GROUP BY f.worker_id"
        );
        let sql = format!(
            "SELECT worker_id, coalesce(ended, 0), coalesce(bad, 0), coalesce(flaky, 0), coalesce(total, 0)
             FROM ({last_verdicts}) l FULL JOIN ({flaky_failures}) f USING (worker_id)
             ORDER BY 3 DESC, 4 DESC, 1 LIMIT {limit}"
        );
        let worker = |row: &duckdb::Row| {
            Ok(RunWorker {
                worker_id: row.get(0)?,
                tests: row.get(1)?,
                failed: row.get(2)?,
                flaky: row.get(3)?,
                seconds: row.get(4)?,
            })
        };
        self.on_own_connection(|connection| {
            let mut statement = connection.prepare(&sql).tried("prepare the query of a run's workers")?;
            let rows = statement.query_map([run, run, run], worker).tried("query a run's workers")?;
            rows.collect::<Result<_, _>>().tried("read a run's workers")
        })
    }

    /// The newest verdict of each test that has `find` in its name. Only the most recent runs are searched.
    pub fn find_tests(
        &self,
        find: Option<&str>,
        project: Option<&str>,
        limit: usize,
    ) -> Result<RunTestPage, StoreError> {
        let mut condition = Condition::default();
        condition.and(NAME_CONTAINS, find.map(str::to_owned));
        condition.and(OF_PROJECT, project.map(str::to_owned));

        let _only_wide_query = self.shared.wide_query.lock();
        let recent = format!("FROM tests t WHERE t.seq >= {}", self.on_own_connection(first_recent_batch)?);

        // Reading the names is what takes the time, so one scan finds both the newest verdicts and their total.
        let newest_sql = format!(
            "SELECT arg_max(t.rowid, t.seq), count(*) OVER () {recent}{} GROUP BY t.test
             ORDER BY max(t.seq) DESC, t.test LIMIT {limit}",
            condition.sql
        );
        let page = self.on_own_connection(|connection| {
            let mut statement = connection.prepare(&newest_sql).tried("prepare the search for tests")?;
            let rows = statement.query_map(condition.values().as_slice(), |row| row.try_into());
            let newest: Vec<(u64, u64)> = rows.and_then(Iterator::collect).tried("search for tests")?;
            let total = newest.first().map_or(0, |(_, total)| *total);

            let ids: Vec<u64> = newest.iter().map(|(id, _)| *id).collect();
            let sizes_sql = format!(
                "SELECT t.rowid, {TEXT_BYTES} FROM tests t WHERE {} ORDER BY t.seq DESC, t.test",
                one_of("t.rowid", &ids)
            );
            let sizes = all(connection, &sizes_sql, |row| row.try_into())?;
            read_test_page(connection, &sizes, total, 0)
        })?;
        Ok(RunTestPage { next: None, ..page })
    }

    /// Summarizes each test over the last `filter.last` runs, or over fewer runs if they have very many verdicts.
    pub fn test_history(&self, filter: &HistoryFilter) -> Result<TestHistoryPage, StoreError> {
        let mut of_project = Condition::default();
        of_project.and(OF_PROJECT, filter.project.clone());
        let runs_sql = latest_runs_sql(&of_project, filter.last);

        // A test is also flaky if it failed in one run and passed in another run of the same code.
        let _only_wide_query = self.shared.wide_query.lock();
        let mut same_code = Vec::new();
        if filter.only_flaky || filter.order == HistoryOrder::Flaky {
            same_code =
                self.on_own_connection(|connection| runs_of_same_code(connection, &runs_sql, &of_project))?;
        }
        let verdicts_differ = verdicts_differ_within(&same_code);

        // The main query embeds `runs_sql`, so its values begin with the one for the project.
        let mut condition = Condition { sql: String::new(), values: of_project.values };
        condition.and(NAME_CONTAINS, filter.find.clone());
        let mut from = format!("FROM tests t WHERE t.run IN ({runs_sql}){} GROUP BY t.test", condition.sql);
        if filter.only_flaky {
            from += &format!(" HAVING bool_or({}) OR {verdicts_differ}", flaky_sql());
        }

        let order = match filter.order {
            HistoryOrder::Slow => "seconds DESC, test".to_owned(),
            HistoryOrder::Flaky if same_code.is_empty() => "flaky DESC, bad DESC, test".to_owned(),
            HistoryOrder::Flaky => format!("flaky DESC, ({verdicts_differ}) DESC, bad DESC, test"),
            HistoryOrder::Name => "test".to_owned(),
        };
        let sql = history_page_sql(&from, &order, filter);

        self.on_own_connection(|connection| {
            let values = condition.values();
            let mut page = read_history_page(connection, &sql, &values)?;

            // The total comes with each row, so a page past the end needs a query of its own.
            if page.tests.is_empty() && filter.after > 0 {
                let count_sql = format!("SELECT count(*) FROM (SELECT t.test {from})");
                let total = connection.query_row(&count_sql, values.as_slice(), |row| row.get(0));
                page.total = total.tried("count tests")?;
            }
            Ok(page)
        })
    }
}

/// A query for the numbers of the `last` latest runs that meet `condition`. It leaves out the runs that precede the
/// newest [`RECENT_VERDICTS`] verdicts.
fn latest_runs_sql(condition: &Condition, last: u32) -> String {
    // `newer` is the number of verdicts in the runs that are newer than this one.
    format!(
        "SELECT run FROM (
                 SELECT t.run, sum(count(*)) OVER (ORDER BY t.run DESC) - count(*) AS newer FROM tests t
                 WHERE true{} GROUP BY t.run ORDER BY t.run DESC LIMIT {})
             WHERE newer < {RECENT_VERDICTS}",
        condition.sql, last
    )
}

/// The query for one page of [`Store::test_history`], whose rows [`parse_history_row`] reads. `from` selects the
/// verdicts, and groups them by test.
fn history_page_sql(from: &str, order: &str, filter: &HistoryFilter) -> String {
    let flaky = flaky_sql();
    let excuses = excuses_sql();

    // A test has one row in a run, and another one for each time that it ran again because it had failed.
    format!(
        "SELECT t.test, count(*) FILTER (NOT t.again) AS runs,
                 greatest(0, count(*) FILTER (NOT t.again AND t.outcome IN ('failed', 'error'))
                     - count(*) FILTER ({excuses})) AS bad,
                 count(*) FILTER ({flaky}) AS flaky,
                 coalesce(median(t.seconds) FILTER (NOT t.again AND t.outcome <> 'skipped'), 0) AS seconds,
                 max(t.run), count(*) OVER (), max(t.rowid) {from} ORDER BY {order} LIMIT {} OFFSET {}",
        filter.limit,
        offset(filter.after)
    )
}

/// Runs the query of [`Store::test_history`]. The page ends early if its names would exceed [`HISTORY_PAGE_BYTES`].
fn read_history_page(
    connection: &Connection,
    sql: &str,
    values: &[&dyn ToSql],
) -> Result<TestHistoryPage, StoreError> {
    let mut statement = connection.prepare(sql).tried("prepare the query of test history")?;
    let rows = statement.query_map(values, parse_history_row);

    let mut page = TestHistoryPage { tests: Vec::new(), total: 0 };
    let mut name_bytes = 0;
    for row in rows.tried("query test history")? {
        let (mut history, total, id) = row.tried("read test history")?;
        // The column holds only the beginning of a long name, so read the full name.
        if history.test.len() > INLINE_TEST_BYTES
            && let Some(unpacked) = unpacked_rows(connection, TESTS, &format!("rowid = {id}"))?.first()
        {
            unpacked.text("test").clone_into(&mut history.test);
        }

        page.total = total;
        name_bytes += history.test.len();
        if name_bytes > HISTORY_PAGE_BYTES && !page.tests.is_empty() {
            break;
        }
        page.tests.push(history);
    }
    Ok(page)
}

/// Groups runs by the commit that they tested, and returns the groups of two or more. `runs_sql` is either a query for
/// the runs' numbers or a list of those numbers. Of `condition`, only the values are used, for its parameters.
///
/// A run with uncommitted changes, or without a commit, is in no group: nothing shows that another run had its code.
pub(super) fn runs_of_same_code(
    connection: &Connection,
    runs_sql: &str,
    condition: &Condition,
) -> Result<Vec<Vec<u64>>, StoreError> {
    // Every row of a run has the run's commit and labels, so any one row of each run will do.
    let sql = format!("SELECT max(rowid) FROM runs WHERE run IN ({runs_sql}) GROUP BY run");
    let mut statement = connection.prepare(&sql).tried("prepare the search for the last runs")?;
    let rows = statement.query_map(condition.values().as_slice(), |row| row.get(0));
    let ids: Vec<u64> = rows.and_then(Iterator::collect).tried("search for the last runs")?;

    let mut by_commit: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    each_packed(connection, RUNS, &one_of("rowid", &ids), |row| {
        if let Some(RunRecord { run, spec, .. }) = run_record(&row.unpacked()?)
            && let Some(commit) = spec.commit
            && !spec.labels.contains_key(UNCOMMITTED_LABEL)
        {
            by_commit.entry((spec.project, commit)).or_default().push(run);
        }
        Ok(())
    })?;
    Ok(by_commit.into_values().filter(|runs| runs.len() > 1).collect())
}

/// An aggregate SQL condition on the rows of one test. It is true if the test both failed and passed within one of
/// these groups of runs.
fn verdicts_differ_within(groups: &[Vec<u64>]) -> String {
    if groups.is_empty() {
        return "false".to_owned();
    }

    let excuses = excuses_sql();
    let within = |runs: &Vec<u64>| {
        let numbers: Vec<String> = runs.iter().map(u64::to_string).collect();
        let is_in_group = format!("t.run IN ({})", numbers.join(", "));
        let failures = format!("count_if({is_in_group} AND t.outcome IN ('failed', 'error'))");
        let excused = format!("count_if({is_in_group} AND {excuses})");
        let passed = format!("bool_or({is_in_group} AND t.outcome = 'passed')");
        format!("({failures} > {excused} AND {passed})")
    };
    groups.iter().map(within).collect::<Vec<_>>().join(" OR ")
}

fn run_record(row: &Row) -> Option<RunRecord> {
    serde_json::from_str(row.text("record")).ok()
}

/// The task number of the batch with which the last [`RECENT_VERDICTS`] verdicts begin. Row ids can't be used for this,
/// because an import appends old rows to the end of the table.
fn first_recent_batch(connection: &Connection) -> Result<u64, StoreError> {
    // For each run, `first` is its first batch, and `newer` is the number of verdicts in the newer runs.
    let sql = format!(
        "SELECT min(first) FROM (
             SELECT min(seq) AS first, sum(count(*)) OVER (ORDER BY run DESC) - count(*) AS newer FROM tests GROUP BY run)
         WHERE newer < {RECENT_VERDICTS}"
    );
    number(connection, &sql)
}

/// Clamps `after` for use as an `OFFSET`, which is a signed number in DuckDB.
fn offset(after: u64) -> u64 {
    after.min(i64::MAX as u64)
}

/// An SQL expression for the size of the texts of the verdict `t`.
const TEXT_BYTES: &str = "strlen(t.test) + coalesce(t.text_bytes, 0)";

/// Reads one page of tests. `sizes` has their row ids and sizes in the page's order, and `total` counts all pages. The
/// page ends early if its texts would exceed [`super::row::STEP_BYTES`].
fn read_test_page(
    connection: &Connection,
    sizes: &[(u64, u64)],
    total: u64,
    after: u64,
) -> Result<RunTestPage, StoreError> {
    let Some(fitting) = steps(sizes, |(_, bytes)| *bytes).next() else {
        return Ok(RunTestPage { tests: Vec::new(), total, next: None });
    };

    // The rows come without their ids. So read them in the order of their ids, and pair them with the sorted ids.
    let ids: Vec<u64> = fitting.iter().map(|(id, _)| *id).collect();
    let rows = unpacked_rows(connection, TESTS, &format!("{} ORDER BY rowid", one_of("rowid", &ids)))?;
    let sorted_ids = BTreeSet::from_iter(&ids);
    let mut rows_by_id: BTreeMap<_, _> = sorted_ids.into_iter().zip(rows).collect();

    // Put the rows back into the order of `sizes`.
    let tests: Vec<RunTest> = ids.iter().filter_map(|id| rows_by_id.remove(id)).map(parse_test_row).collect();
    let next_offset = after + tests.len() as u64;
    Ok(RunTestPage { tests, total, next: (next_offset < total).then_some(next_offset) })
}

fn parse_test_row(mut row: Row) -> RunTest {
    let outcome = TestOutcome::ALL.into_iter().find(|known| known.as_str() == row.text("outcome"));
    let outcome = outcome.unwrap_or(TestOutcome::Error);
    RunTest {
        run: row.number("run"),
        result: TestResult {
            test: row.take_text("test").unwrap_or_default(),
            outcome,
            seconds: if let Cell::Double(seconds) = row.cell("seconds") { *seconds } else { 0.0 },
            message: row.take_text("message"),
            output: row.take_text("output"),
            case: None,
        },
        flaky: *row.cell("again") == Cell::Bool(true)
            && outcome == TestOutcome::Passed
            && !row.text("task_id").contains(AFTER_BAD_WORKER),
        worker_id: row.text("worker_id").to_owned(),
        task_id: row.text("task_id").to_owned(),
        finished_at: row.time("finished_at").unwrap_or_default(),
    }
}

/// Parses a row of [`history_page_sql`]. Returns the test's history, the number of tests on all pages, and the id of
/// one of the test's rows.
fn parse_history_row(row: &duckdb::Row) -> duckdb::Result<(TestHistory, u64, u64)> {
    let bad: u32 = row.get(2)?;
    let flaky: u32 = row.get(3)?;
    let test = TestHistory {
        test: row.get(0)?,
        runs: row.get(1)?,
        // A bad first verdict counts as flaky instead if a rerun passed.
        failed: bad.saturating_sub(flaky),
        flaky,
        seconds: row.get(4)?,
        last_run: row.get(5)?,
    };
    Ok((test, row.get(6)?, row.get(7)?))
}
