//! PURE. A project's flaky, slower and slowest tests.
//!
//! Invariant: a list says "no test was flaky", or the like, only if a node has searched for such tests. Otherwise an
//! empty list says why the answer is not known.
//!
//! The *covered* runs are the newest ended runs of the chosen branch, which the project's page sums up. A test's *trend*
//! is its result in each of those runs. Here, a *verdict* is one such result.

use super::{RUNS_WITHOUT_TRENDS, SHOWN_TESTS};
use crate::pages::PageModel;
use crate::pages::cluster_lookup::ClusterLookup;
use crate::pages::format::{counted, grouped, moment, without_middle};
use crate::pages::projects::STRIP_RUNS;
use crate::pages::test_results::{SHOWN_NAME_CHARS, test_href};
use api::run::{RunRecord, TestHistory, TestHistoryPage, TestOutcome};
use api::trends::{MIN_PASSES, TestTrend, TestTrends, TrendVerdict};
use triage::evidence::report::Span;
use web::fragments::{Mark, Tone};
use web::projects::{DurationRow, FlakyRow, OutcomeStrip, TestList};
use web::trend::Trend;

const SHOWN_SLOWEST: usize = 10;
const NO_ANSWER: &str = "No node answered, so this is not known";
const NO_FLAKY: &str = "No test was flaky in these runs";
const NO_RESULTS: &str = "The history no longer has the test results of these runs";
const NO_PASS: &str = "No test passed in these runs";

/// What the nodes said about a project's tests.
#[derive(Debug)]
pub enum TestFacts {
    /// No test has ended in the runs that the page covers, so the nodes were not asked.
    NoTests,
    Trends(ClusterLookup<TestTrends>),
    /// Nodes up to 0.2.0 have no trends, only totals over the last runs of all branches.
    Totals {
        flaky: ClusterLookup<TestHistoryPage>,
        slowest: ClusterLookup<TestHistoryPage>,
    },
}

/// The three lists of tests on a project's page.
pub(super) struct Lists {
    pub(super) flaky: TestList<FlakyRow>,
    /// How many tests were flaky, including those beyond the list. None if that is not known.
    pub(super) flaky_total: Option<u64>,
    pub(super) slower: TestList<DurationRow>,
    /// How many tests became slower, including those beyond the list. None if that is not known.
    pub(super) slower_total: Option<u64>,
    pub(super) slowest: TestList<DurationRow>,
    /// What the answers lack, one sentence each.
    pub(super) missing: Vec<String>,
}

impl Lists {
    /// Empty lists, each of which shows `why` in place of rows.
    fn unknown(why: &str) -> Lists {
        Lists {
            flaky: list(Vec::new(), why),
            flaky_total: None,
            slower: list(Vec::new(), why),
            slower_total: None,
            slowest: list(Vec::new(), why),
            missing: Vec::new(),
        }
    }
}

/// A list without a note. It shows the text `empty` if it has no rows.
fn list<Row>(rows: Vec<Row>, empty: &str) -> TestList<Row> {
    TestList { rows, empty: empty.to_owned(), note: String::new() }
}

pub(super) fn lists(model: &PageModel, facts: &TestFacts, covered: &[&RunRecord]) -> Lists {
    match facts {
        TestFacts::NoTests => Lists::unknown("No run has test results yet"),
        TestFacts::Totals { flaky, slowest } => from_totals(model, flaky, slowest),
        TestFacts::Trends(lookup) => {
            let mut lists = match lookup.value() {
                Some(trends) => from_trends(model, trends, covered),
                None => Lists::unknown(NO_ANSWER),
            };
            lists.missing.extend(lookup.source_notice(model).missing);
            lists
        }
    }
}

fn from_trends(model: &PageModel, trends: &TestTrends, covered: &[&RunRecord]) -> Lists {
    if trends.runs.is_empty() {
        return Lists::unknown(NO_RESULTS);
    }

    let mut missing = Vec::new();
    let with_tests = covered.iter().filter(|run| run.outcomes.ended() > 0).count();
    if trends.runs.len() < with_tests {
        missing.push(format!(
            "The lists of tests cover only {} of these runs. The history no longer has the results of the others, or \
             they are too many to read at once",
            trends.runs.len()
        ));
    }

    let flaky_rows = trends.flaky.iter().filter_map(|test| flaky_row(model, test, covered)).collect();
    let mut flaky = list(flaky_rows, NO_FLAKY);
    flaky.note = truncation_note(trends.flaky_total);

    let mut slower = list(trends.slower.iter().filter_map(duration_row).collect(), "No test became slower");
    slower.note = truncation_note(trends.slower_total);

    // A test can be compared with its earlier durations only if it has passed often enough.
    let has_compared_tests = trends.compared > 0;
    if !has_compared_tests {
        slower.empty = "Too few runs to tell".to_owned();
        slower.note = format!("A test is compared once it has passed {MIN_PASSES} times.");
    }

    Lists {
        flaky,
        flaky_total: Some(trends.flaky_total),
        slower,
        slower_total: has_compared_tests.then_some(trends.slower_total),
        slowest: list(trends.slowest.iter().take(SHOWN_SLOWEST).filter_map(duration_row).collect(), NO_PASS),
        missing,
    }
}

/// The note for a list that shows only the first of `total` tests. It is empty if all of them fit.
fn truncation_note(total: u64) -> String {
    if total <= SHOWN_TESTS as u64 {
        return String::new();
    }
    format!("The first {SHOWN_TESTS} of {} tests are shown.", grouped(total))
}

/// A flaky test's row, which links to the last run in which it was flaky. `None` if there is no such run.
fn flaky_row(model: &PageModel, test: &TestTrend, covered: &[&RunRecord]) -> Option<FlakyRow> {
    let last_flaky_run = test.verdicts.iter().rfind(|verdict| verdict.flaky)?.run;
    let run_record = covered.iter().find(|run| run.run == last_flaky_run);
    let times = test.verdicts.iter().filter(|verdict| verdict.flaky).count();

    let shown = &test.verdicts[test.verdicts.len().saturating_sub(STRIP_RUNS)..];
    let shown_times = shown.iter().filter(|verdict| verdict.flaky).count();
    let strip = OutcomeStrip {
        label: format!("Flaky in {shown_times} of the last {}", counted(shown.len() as u64, "run")),
        outcomes: shown.iter().map(outcome).collect(),
    };

    Some(FlakyRow {
        name: without_middle(&test.test, SHOWN_NAME_CHARS),
        href: test_href(&test.test, last_flaky_run),
        flaky: format!("{times} of {}", counted(test.verdicts.len() as u64, "run")),
        strip: Some(strip),
        last: run_record.map(|run| (last_flaky_run, moment(run.started_at, model.view.at))),
    })
}

fn outcome(verdict: &TrendVerdict) -> Mark {
    let (tone, word) = match verdict.outcome {
        _ if verdict.flaky => (Tone::Warn, "flaky"),
        TestOutcome::Passed => (Tone::Good, "passed"),
        TestOutcome::Failed | TestOutcome::Error => (Tone::Bad, "failed"),
        TestOutcome::Skipped => (Tone::Idle, "skipped"),
    };
    Mark::new(tone, format!("Run {}: {word}", verdict.run))
}

/// A test's row in a list of durations, which links to its last pass. `None` if it has no pass or no duration.
fn duration_row(test: &TestTrend) -> Option<DurationRow> {
    let passes: Vec<&TrendVerdict> =
        test.verdicts.iter().filter(|verdict| verdict.outcome == TestOutcome::Passed).collect();
    let seconds: Vec<Option<f64>> = passes.iter().map(|verdict| Some(verdict.seconds)).collect();

    Some(DurationRow {
        name: without_middle(&test.test, SHOWN_NAME_CHARS),
        href: test_href(&test.test, passes.last()?.run),
        takes: Span(test.seconds?).to_string(),
        before: test.earlier_seconds.map(|seconds| format!("was {}", Span(seconds))).unwrap_or_default(),
        trend: Trend::new(&seconds, "Its duration in each run that it passed"),
    })
}

/// The lists for nodes that have no trends. Such nodes can't tell which tests became slower.
fn from_totals(
    model: &PageModel,
    flaky: &ClusterLookup<TestHistoryPage>,
    slowest: &ClusterLookup<TestHistoryPage>,
) -> Lists {
    // Each list says that no node answered, until an answer replaces it below.
    let mut lists = Lists::unknown(NO_ANSWER);
    lists.slower.empty = "Upgrade the nodes to see which tests became slower".to_owned();
    lists.missing.push(format!(
        "The nodes run an older release. The lists of tests cover the last {RUNS_WITHOUT_TRENDS} runs of all \
         branches, and a test counts as flaky only if it passed in a rerun"
    ));
    lists.missing.extend(flaky.source_notice(model).missing);

    if let Some(page) = flaky.value() {
        (lists.flaky, lists.flaky_total) = flaky_list_from_totals(page);
    }
    if let Some(page) = slowest.value() {
        let rows = page.tests.iter().take(SHOWN_SLOWEST).map(duration_row_from_totals).collect();
        lists.slowest = list(rows, NO_RESULTS);
    }
    lists
}

/// The list of flaky tests, and their number if it is known.
///
/// `page` also has tests that were never flaky, and `page.total` counts those too.
fn flaky_list_from_totals(page: &TestHistoryPage) -> (TestList<FlakyRow>, Option<u64>) {
    if page.total == 0 {
        return (list(Vec::new(), NO_RESULTS), None);
    }

    let rows: Vec<FlakyRow> =
        page.tests.iter().filter(|test| test.flaky > 0).map(flaky_row_from_totals).collect();
    let row_count = rows.len();
    let mut flaky = list(rows, &format!("No test was flaky in the last {RUNS_WITHOUT_TRENDS} runs"));

    // If the list is full, there may be more flaky tests, so their number is unknown.
    if row_count == SHOWN_TESTS {
        flaky.note = format!("The first {SHOWN_TESTS} tests are shown.");
        return (flaky, None);
    }
    (flaky, Some(row_count as u64))
}

fn flaky_row_from_totals(test: &TestHistory) -> FlakyRow {
    FlakyRow {
        name: without_middle(&test.test, SHOWN_NAME_CHARS),
        href: test_href(&test.test, test.last_run),
        flaky: format!("{} of {}", test.flaky, counted(u64::from(test.runs), "run")),
        strip: None,
        last: None,
    }
}

fn duration_row_from_totals(test: &TestHistory) -> DurationRow {
    DurationRow {
        name: without_middle(&test.test, SHOWN_NAME_CHARS),
        href: test_href(&test.test, test.last_run),
        takes: Span(test.seconds).to_string(),
        before: String::new(),
        trend: None,
    }
}
