//! PURE. Test results: the rows of a list, failures grouped by their error, and the page of one test.
//!
//! The URL of a test's page holds the test's name. A name that is too long for a URL is *cut*: the URL then holds the
//! name's beginning, and a hash of the full name, which is called its *fingerprint*.

use super::PageModel;
use super::cluster_lookup::ClusterLookup;
use super::format::{LOCAL, grouped, moment, query, without_middle};
use super::output::{ending, output};
use super::projects::project_href;
use super::runs::run_href;
use super::tasks::task_href;
use api::run::{RunRecord, RunTest, RunTestPage, TestBatch, TestHistory, TestHistoryPage, TestOutcome};
use api::task::TaskRecord;
use serde::Deserialize;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use triage::evidence::report::{Span, shorten};
use web::fingerprint;
use web::fragments::{Command, Mark, Tone};
use web::pages::NavSection;
use web::runs::{Failure, TestPage, TestRow};

/// The most characters of a test's name that a list shows.
pub(super) const SHOWN_NAME_CHARS: usize = 240;
/// The most bytes of a test's name that go into a URL. A longer name is cut.
const ADDRESS_BYTES: usize = 300;
/// How many groups of failures are shown with their output.
const SHOWN_OUTPUTS: usize = 25;
/// Only the end of such an output is shown: at most this many lines, and at most [`OUTPUT_BYTES`].
const OUTPUT_LINES: usize = 60;
const OUTPUT_BYTES: usize = 6 * 1024;
/// How many more tests of a group are named after its first.
const SHOWN_OTHERS: usize = 50;
/// The longest path or test name, in bytes, that may appear in a suggested command.
const COMMAND_BYTES: usize = 2_000;
/// How many tests are requested from a node when one test is looked for among them.
const CANDIDATES: &str = "200";

/// What the rows of a list of tests need besides the tests.
pub(super) struct Context<'a> {
    pub model: &'a PageModel,
    /// Whether the list covers several runs, so that each row must name its run.
    pub covers_several_runs: bool,
}

/// Which test is wanted, from the query string.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct TestQuery {
    /// The test's name, or its beginning if the name was cut.
    pub name: String,
    /// The fingerprint of the full name if the name was cut, and otherwise empty.
    pub key: String,
}

impl TestQuery {
    /// The query for the test with this full name, which is cut if it is too long for a URL.
    fn for_test(name: &str) -> TestQuery {
        let mut end = ADDRESS_BYTES.min(name.len());
        while !name.is_char_boundary(end) {
            end -= 1;
        }
        let key = if end < name.len() { fingerprint(name) } else { String::new() };
        TestQuery { name: name[..end].to_owned(), key }
    }

    /// Whether the test with this full name is the wanted one.
    fn matches_name(&self, name: &str) -> bool {
        if self.key.is_empty() { self.name == name } else { self.key == fingerprint(name) }
    }

    fn href(&self, run: u64) -> String {
        format!("{}/test{}", run_href(run), query(&[("name", &self.name), ("key", &self.key)]))
    }

    /// The coordinator's API path that lists the run's tests whose names contain `name`.
    pub fn path_in(&self, run: u64) -> String {
        let fields = [("find", self.name.as_str()), ("limit", CANDIDATES), LOCAL];
        format!("/api/runs/{run}/tests{}", query(&fields))
    }

    /// The API path that looks the test up by its whole name, which is much quicker than a search. `None` if the name
    /// was cut.
    pub fn exact_path_in(&self, run: u64) -> Option<String> {
        self.key.is_empty().then(|| format!("/api/runs/{run}/tests{}", query(&[("name", &self.name), LOCAL])))
    }

    /// The API path of the search's next page, if `page` lacks the test and is not the last page.
    pub fn path_after(&self, run: u64, page: &RunTestPage) -> Option<String> {
        let next = page.next?;
        self.pick(page).is_none().then(|| format!("{}&after={next}", self.path_in(run)))
    }

    /// The coordinator's API path for this test's results in the project's last runs.
    pub fn path_of_history(&self, project: &str) -> String {
        let fields = [
            ("find", self.name.as_str()),
            ("project", project),
            ("order", "name"),
            ("limit", CANDIDATES),
            LOCAL,
        ];
        format!("/api/tests/history{}", query(&fields))
    }

    /// Finds the wanted test in `page`.
    pub fn pick<'a>(&self, page: &'a RunTestPage) -> Option<&'a RunTest> {
        page.tests.iter().find(|test| self.matches_name(&test.result.test))
    }
}

/// The page of a test in a run.
pub(super) fn test_href(name: &str, run: u64) -> String {
    TestQuery::for_test(name).href(run)
}

fn outcome(test: &RunTest) -> Mark {
    match test.result.outcome {
        TestOutcome::Passed if test.flaky => Mark::new(Tone::Warn, "flaky"),
        TestOutcome::Passed => Mark::new(Tone::Good, "passed"),
        TestOutcome::Failed => Mark::new(Tone::Bad, "failed"),
        TestOutcome::Error => Mark::new(Tone::Bad, "error"),
        TestOutcome::Skipped => Mark::new(Tone::Idle, "skipped"),
    }
}

/// A test's row. Its bar shows its duration as a share of `longest_seconds`.
fn test_row(context: &Context<'_>, test: &RunTest, longest_seconds: f64) -> TestRow {
    let result = &test.result;
    let key = fingerprint(&result.test);
    TestRow {
        key: if context.covers_several_runs { format!("{key}-{}", test.run) } else { key },
        name: without_middle(&result.test, SHOWN_NAME_CHARS),
        href: test_href(&result.test, test.run),
        outcome: outcome(test),
        message: shorten(result.message.as_deref().unwrap_or_default(), 300),
        took: Span(result.seconds).to_string(),
        percent: (result.seconds / longest_seconds.max(0.001) * 100.0).clamp(0.0, 100.0) as u8,
        worker: shorten(&test.worker_id, 60),
        run: context.covers_several_runs.then(|| (test.run, run_href(test.run))),
        at: moment(test.finished_at, context.model.view.at),
    }
}

/// The row of a test that is shown outside a list. It has no other test to be compared with, so it is the longest.
fn single_test_row(context: &Context<'_>, test: &RunTest) -> TestRow {
    test_row(context, test, test.result.seconds)
}

/// A row for each test, in the given order.
pub(super) fn test_rows(context: &Context<'_>, tests: &[RunTest]) -> Vec<TestRow> {
    let longest = tests.iter().map(|test| test.result.seconds).fold(0.0, f64::max);
    tests.iter().map(|test| test_row(context, test, longest)).collect()
}

/// The test's error message or, if it has none, the last non-empty line of its output.
fn error_of(test: &RunTest) -> &str {
    let message = test.result.message.as_deref().map(str::trim).filter(|message| !message.is_empty());
    let output = || test.result.output.as_deref()?.lines().map(str::trim).rfind(|line| !line.is_empty());
    message.or_else(output).unwrap_or_default()
}

/// Removes the digits of memory addresses such as `0x7f3a10`, which differ between two occurrences of the same error.
fn without_addresses(error: &str) -> String {
    let mut parts = error.split("0x");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        plain.push_str("0x");
        plain.push_str(part.trim_start_matches(|c: char| c.is_ascii_hexdigit()));
    }
    plain
}

/// Groups failed tests by their error. The first test of each group represents it.
pub(super) fn failures(context: &Context<'_>, tests: &[RunTest]) -> Vec<Failure> {
    let mut index_by_error: HashMap<String, usize> = HashMap::new();
    let mut groups: Vec<Vec<&RunTest>> = Vec::new();
    for test in tests {
        let error = error_of(test);
        // A test without an error text forms its own group, because two such tests need not have the same cause.
        let error = if error.is_empty() { test.result.test.clone() } else { without_addresses(error) };
        match index_by_error.entry(error) {
            Entry::Occupied(known) => groups[*known.get()].push(test),
            Entry::Vacant(new) => {
                new.insert(groups.len());
                groups.push(vec![test]);
            }
        }
    }

    groups.iter().enumerate().map(|(nth, group)| failure(context, group, nth < SHOWN_OUTPUTS)).collect()
}

/// Describes a group of tests with the same error. `group` must not be empty.
fn failure(context: &Context<'_>, group: &[&RunTest], with_output: bool) -> Failure {
    let first = group[0];
    let others = &group[1..];

    let mut test = single_test_row(context, first);
    test.message = shorten(error_of(first), 400);
    let text = if with_output { first.result.output.as_deref().unwrap_or_default() } else { "" };
    let (output, is_cut) = ending(text, OUTPUT_LINES, OUTPUT_BYTES);

    let named = others.iter().take(SHOWN_OTHERS).map(|other| {
        let name = &other.result.test;
        (without_middle(name, SHOWN_NAME_CHARS), test_href(name, other.run))
    });
    let others_count = match others.len() {
        0 => String::new(),
        n @ ..=SHOWN_OTHERS => format!("the same error in {n} more"),
        n => format!("the same error in {n} more, of which {SHOWN_OTHERS} are named"),
    };
    Failure { test, output, is_cut, others: named.collect(), others_count }
}

/// What a test's page shows besides the result itself, as far as the nodes could supply it.
#[derive(Debug)]
pub struct TestBackground {
    /// The test's results in earlier runs, the newest first.
    pub past: Vec<RunTest>,
    /// The test's totals over the project's last runs.
    pub history: ClusterLookup<TestHistoryPage>,
    /// All failed tests of the run, if this test is one of them.
    pub failed: Option<RunTestPage>,
    /// The task that ran the test.
    pub task: Option<TaskRecord>,
}

/// Where a coordinator lists the failures of a run.
pub fn path_of_failures(run: u64) -> String {
    let fields = [("outcome", "bad"), ("order", "listed"), ("limit", CANDIDATES), LOCAL];
    format!("/api/runs/{run}/tests{}", query(&fields))
}

/// A test's own page.
pub fn test_page(
    model: &PageModel,
    run: &RunRecord,
    test: &RunTest,
    background: &TestBackground,
) -> TestPage {
    let name = &test.result.test;
    // The list of past results covers several runs.
    let context = Context { model, covers_several_runs: true };
    let text = test.result.output.as_deref().filter(|text| !text.trim().is_empty());

    let mut frame = super::frame(model, &shorten(name, 120), NavSection::Runs, super::PLAIN_STREAM.into());
    frame.refresh_seconds = None;

    // A failed test's page says where the test stands among the run's failures, and links to its two neighbours.
    let failed = background.failed.as_ref().map_or(&[][..], |page| &page.tests);
    let position = failed.iter().position(|other| other.result.test == *name);
    let failure_href = |nth: usize| failed.get(nth).map(|other| test_href(&other.result.test, run.run));

    TestPage {
        frame,
        // The next field names the run, so the test's own row leaves it out.
        test: TestRow { run: None, ..single_test_row(&context, test) },
        run: (shorten(&run.spec.name, 120), run.run, run_href(run.run)),
        project: run.spec.project.as_ref().map(|project| (shorten(project, 80), project_href(project, ""))),
        task_href: task_href(&test.task_id),
        output: text.map(|text| output("Output", "output-title", text, None)),
        history: history_sentence(run, name, &background.history),
        past: test_rows(&context, &background.past),
        place: match (position, &background.failed) {
            (Some(nth), Some(page)) => format!("Failure {} of {}", nth + 1, grouped(page.total)),
            _ => String::new(),
        },
        previous: position.and_then(|nth| failure_href(nth.checked_sub(1)?)),
        next: position.and_then(|nth| failure_href(nth + 1)),
        commands: background.task.as_ref().and_then(|task| rerun_command(task, name)).into_iter().collect(),
    }
}

/// A shell command that runs this test alone, built from the config of its batch. Only pytest is supported.
fn rerun_command(task: &TaskRecord, test: &str) -> Option<Command> {
    let batch: TestBatch = serde_json::from_str(task.config.get()).ok()?;
    if batch.runner != "pytest" {
        return None;
    }

    let nth = batch.tests.iter().position(|other| other == test)?;
    // For pytest, a batch's `places` has the file of each test. It replaces the part of the name before `::`.
    let (_, name_in_file) = test.split_once("::")?;
    let file = batch.places.get(nth).filter(|place| !place.is_empty())?;

    let cwd = shell_word(&batch.cwd)?;
    let program = shell_word(&batch.program)?;
    let selector = shell_word(&format!("{file}::{name_in_file}"))?;
    let text = format!("cd {cwd} && {program} {selector}");
    Some(Command { name: "Run this test alone".to_owned(), text })
}

/// Quotes `text` as one shell word. `None` if it is too long, or has characters that the page would display
/// differently.
fn shell_word(text: &str) -> Option<String> {
    let is_shown = text.len() <= COMMAND_BYTES && web::escape::is_shown_as_it_is(text);
    is_shown.then(|| program::shell_word(text))
}

/// Sums up the test's results in the project's last runs, or says why they are not known.
fn history_sentence(run: &RunRecord, name: &str, history: &ClusterLookup<TestHistoryPage>) -> String {
    let totals = history.value().and_then(|page| page.tests.iter().find(|other| other.test == name));
    if let Some(totals) = totals {
        describe_history(totals)
    } else if run.spec.project.is_none() {
        "This run belongs to no project, so there is no history.".into()
    } else if history.value().is_some() {
        "The project's last runs don't have this test.".into()
    } else {
        "No node answered, so its history is unknown.".into()
    }
}

/// Describes how often a test failed or was flaky in the project's last runs, and how long it usually takes.
fn describe_history(totals: &TestHistory) -> String {
    if totals.runs == 1 {
        return "No other of the last runs has this test.".to_owned();
    }
    let runs = format!("{} runs", grouped(u64::from(totals.runs)));
    let bad = match (totals.failed, totals.flaky) {
        (0, 0) => "never failed".to_owned(),
        (failed, 0) => format!("failed in {failed}"),
        (0, flaky) => format!("was flaky in {flaky}"),
        (failed, flaky) => format!("failed in {failed} and was flaky in {flaky}"),
    };
    format!("Of the last {runs} that have it, it {bad}. It usually takes {}.", Span(totals.seconds))
}
