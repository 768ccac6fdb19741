//! The runner for any other test framework. One command lists the tests (`--list`), another runs a set of them
//! (`--run`), and JUnit reports say how they ended (`--report`).
//!
//! A line that `--list` prints is an *entry*. An entry may be a single test. It may also be a file or a package, whose
//! tests appear only in the report. Each such test gets its own verdict, under a name that begins with the entry, such
//! as `a.test.js::adds`. To rerun one of these tests, the whole entry runs again.
//!
//! A *case* is a `<testcase>` in a report. A batch's *own* reports are those in its `{batch}` folder. Reports elsewhere
//! may come from other batches.
//!
//! A test that is in no report gets no verdict, unless it ran alone: then the exit code is its verdict.
//!
//! Invariant: if the command fails, the batch's result never consists only of passed tests.

use super::junit::{self, JunitReport, ReportedCase};
use super::outcomes::{Numbering, account_for_exit, is_new_failure, settle, shortened_name};
use super::result::{MAX_RESULT_BYTES, MAX_TEXT_BYTES, bare_bytes};
use super::{
    BatchContext, ListError, ListedTest, Listing, NO_TEST_FAILED, Needs, RunnerExit, Start, Supplement, View,
    command_list, environment, placeholder,
};
use api::run::{BatchResult, Case, TestBatch, TestOutcome, TestResult};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use trees::{Role, Root, Rules, Selection};

/// The placeholder in `--run` for the batch's tests, each as a separate argument.
const TESTS: &str = "{tests}";
/// The placeholder for an empty folder that belongs to the batch.
const BATCH: &str = "{batch}";
/// An empty file whose modification time marks the start of the batch.
const START_MARKER: &str = "began";
/// Where reports are looked for if `--report` says nothing.
const DEFAULT_REPORTS: &str = "{batch}/**/*.xml";
/// The separators between a test's class and its name.
const SEPARATORS: [&str; 6] = ["::", ": ", ".", " ", "#", "/"];
/// Options that only print information, and so would always pass as a test. They are refused as test names even after
/// `--`, because npm, cargo and gotestsum pass the words after `--` on as options.
const INFO_OPTIONS: [&str; 7] = ["--version", "-version", "-V", "--help", "-help", "-h", "--list"];
/// Exit codes that say nothing about the tests: a wrong command line, as when the command takes only one test, or a
/// missing program.
const MISUSE_CODES: [i32; 3] = [2, 126, 127];
/// The size of the largest report that is read.
const MAX_REPORT_BYTES: u64 = 64 * 1024 * 1024;
/// The most reports that one batch may have.
const MAX_REPORTS: usize = 10_000;

/// The values of `--list`, `--run` and each `--report`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Options {
    list: String,
    run: String,
    reports: Vec<String>,
}

/// Reads `--list CMD --run CMD --report GLOB`.
fn options(arguments: &[String]) -> Result<Options, String> {
    let mut options = Options::default();
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let (name, value) = match argument.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (argument.as_str(), None),
        };
        let is_known = matches!(name, "--list" | "--run" | "--report");
        let value = if is_known { value.or_else(|| rest.next().cloned()) } else { None };
        let Some(value) = value else {
            return Err(format!("{argument:?}: `command` takes --list CMD, --run CMD and --report GLOB"));
        };
        match name {
            "--list" => options.list = value,
            "--run" => options.run = value,
            _ => options.reports.push(value),
        }
    }

    if options.list.is_empty() {
        return Err("--list is missing: a command that prints one test a line".to_owned());
    }
    if !options.run.contains(TESTS) {
        return Err(format!(
            "--run must have {TESTS} where the tests of a batch go, and was {:?}",
            options.run
        ));
    }
    if !placeholder::is_bare(&options.run, TESTS) {
        return Err(format!(
            "--run {:?} has {TESTS} inside quotes, a comment or a here-document. Each test is quoted already, so write \
             {TESTS} without them; for another shell: sh -c 'COMMAND \"$@\"' sh {TESTS}",
            options.run
        ));
    }

    if options.reports.is_empty() {
        options.reports.push(DEFAULT_REPORTS.to_owned());
    }
    Ok(options)
}

/// One test for each line that the command prints.
pub fn list(shell: &Path, arguments: &[String], cwd: &Path) -> Result<Listing, ListError> {
    let options = options(arguments).map_err(ListError::Usage)?;
    let lines = command_list::lines(Command::new(shell).current_dir(cwd), &options.list)?;
    let cwd = cwd.display().to_string();
    let listed = |place: String| ListedTest { test: plain(&place, &cwd).to_owned(), place };
    let tests: Vec<ListedTest> = lines.into_iter().map(listed).collect();

    // A name that begins with a dash is safe only if `--run` has `--` before every `{tests}`.
    let ends_options = !options.run.replace(&format!(" -- {TESTS}"), "").contains(TESTS);
    let is_option = |name: &str| INFO_OPTIONS.contains(&name) || (name.starts_with('-') && !ends_options);
    if let Some(option) = tests.iter().find(|listed| is_option(&listed.place)) {
        return Err(ListError::Usage(format!(
            "--list names the test {:?}, which --run would take for an option: list it with ./ in front",
            shortened_name(&option.place)
        )));
    }

    let outputs =
        options.reports.iter().map(|pattern| Path::new(&cwd).join(pattern).components().collect()).collect();
    let mut listing = Listing { tests, outputs, ..Listing::default() };
    if is_serial_vitest(&options.run, Path::new(&cwd)) {
        listing.make_serial();
    }
    Ok(listing)
}

/// The `node_modules` folders of the project, without the caches that tools keep in them.
pub fn needs(project: &Path, rules: &Rules) -> Needs {
    let mut needs = Needs::default();
    for folder in trees::project::node_modules_in(project, rules) {
        needs
            .exclude
            .extend([".cache", ".vite*"].map(|cache| format!("{}/{cache}", Rules::literal(&folder))));
        needs.roots.push(Root::new(folder, Role::Environment, Selection::Everything));
    }
    needs
}

/// Whether the command line or Vitest's configuration file turns `fileParallelism` off.
fn is_serial_vitest(run: &str, cwd: &Path) -> bool {
    let turns_off = |text: &str| {
        let text = text.to_lowercase().replace([' ', '-', '"', '\''], "");
        ["nofileparallelism", "fileparallelism=false", "fileparallelism:false"]
            .iter()
            .any(|it| text.contains(it))
    };
    let pattern = format!("{}/vite*.config.*", glob::Pattern::escape(&cwd.to_string_lossy()));
    let mut configs = glob::glob(&pattern).into_iter().flatten().flatten();
    turns_off(run) || configs.any(|file| std::fs::read_to_string(file).is_ok_and(|text| turns_off(&text)))
}

/// The entries of the list that this batch runs, each once. A test that is rerun is represented by its file.
fn entries_of(batch: &TestBatch) -> Vec<&str> {
    let names = if batch.places.len() == batch.tests.len() { &batch.places } else { &batch.tests };
    let mut seen = HashSet::new();
    names.iter().map(String::as_str).filter(|name| seen.insert(*name)).collect()
}

/// A file's name without what differs between lists, reports and machines: the folder and `./`.
fn plain<'a>(name: &'a str, cwd: &str) -> &'a str {
    let inner = name.strip_prefix(cwd).and_then(|rest| rest.strip_prefix('/')).unwrap_or(name);
    inner.strip_prefix("./").unwrap_or(inner)
}

/// Builds the shell command for a batch. The tests are passed as arguments, so that none of them is read as code.
pub fn start(batch: &TestBatch, shell: &Path, folder: &Path) -> io::Result<Start> {
    let options = options(&batch.arguments).map_err(io::Error::other)?;
    let line =
        ::program::shell::fill(&options.run.replace(TESTS, "\"$@\""), BATCH, &folder.to_string_lossy());
    std::fs::write(folder.join(START_MARKER), "")?;
    let mut command = vec![shell.display().to_string(), "-c".into(), line, "holdfast".into()];
    command.extend(entries_of(&BatchContext::widen(batch)).into_iter().map(str::to_owned));
    Ok(Start { command, env: environment(batch) })
}

/// Builds the batch's result from its reports and from the way in which the command ended.
pub fn read(
    batch: &TestBatch,
    folder: &Path,
    ended: &RunnerExit,
    view: &View,
    supplement: &mut Supplement,
) -> BatchResult {
    let widened = BatchContext::widen(batch);
    let mut found = BatchReports::new(batch, &widened);
    let ReadErrors { report_error, may_hide_failure } = found.read_reports(folder, view, supplement);
    let how =
        format!("{} {}", if ended.code.is_some() { "ended with" } else { "did not finish:" }, ended.text);

    // A sign of failure that no failed test accounts for.
    let has_failure = !found.failures.is_empty();
    let unexplained = if has_failure {
        None
    } else if let Some(failure) = &found.unmatched_failure {
        Some(format!("the report has a failure that belongs to no listed test: {failure}"))
    } else if ended.code != Some(0) {
        Some(format!("{NO_TEST_FAILED} the command {how}"))
    } else if may_hide_failure {
        report_error.clone()
    } else {
        None
    };

    // True if the batch wrote a report, and that report has no passed case apart from those that got a verdict.
    let has_no_pass = found.has_own_report && !found.has_unmatched_pass;
    let is_new = is_new_failure(batch);
    let new_failure = found
        .failures
        .iter()
        .find(|(test, entry)| is_new(test) && is_new(entry))
        .map(|(test, _)| test.clone());
    let mut tests = found.verdicts(supplement);

    let mut runner_failure = None;
    let mut why_missing = format!("no report speaks of it, and the command {how}");
    if ended.code.is_some_and(|code| RunnerExit::NOT_THERE.contains(&code))
        && let Some(last_line) = ended.output.lines().rfind(|line| !line.trim().is_empty())
    {
        // That is where the shell names the program which the worker lacks.
        why_missing = format!("{why_missing}: {}", api::name::one_line(last_line, 200));
    }

    // Decide what the command's exit adds to the reports. The first case that applies counts.
    match (&batch.tests[..], unexplained) {
        // The batch asks for no verdicts. Its tests have passed one by one, and ran together again only to check the
        // exit code.
        ([], _) => {
            runner_failure = (ended.code != Some(0))
                .then(|| format!("tests that pass one by one fail together: the command {how}"))
        }
        // A failed test explains a bad exit code, but not a signal. So a signal counts as a failure of the runner.
        _ if has_failure && is_signalled(ended) => {
            runner_failure = Some(format!("{}: the command {how}", crate::RUNNER_FAILED));
        }
        // One test ran alone and has no verdict from a report, so the exit code decides, with the exceptions below.
        ([only], unexplained) if tests.is_empty() => {
            if ended.code != Some(0) {
                let output = match &report_error {
                    Some(error) => format!("{}\n{error}", ended.output),
                    None => ended.output.clone(),
                };
                tests.extend(RunnerExit { output, ..ended.clone() }.verdict(only));
            } else if let Some(error) = report_error.clone().or(unexplained) {
                tests.push(ended.error(only, error));
            } else {
                tests.extend(verdict_after_clean_exit(batch, only, ended, has_no_pass));
            }
        }
        // In a rerun (`again`), an unexplained failure counts as a failure of the runner.
        (_, Some(unexplained)) if batch.again.is_some() => runner_failure = Some(unexplained),
        // A command can fail although its tests pass, for instance while it cleans up. Only one entry ran, so that
        // entry gets the error.
        ([only], Some(unexplained)) => {
            for verdicts in [&mut tests, &mut supplement.verdicts].into_iter().filter(|all| !all.is_empty()) {
                verdicts.retain(|test| test.test != *only);
                verdicts.push(ended.error(only, unexplained.clone()));
            }
        }
        // Several entries ran, and any of them may have caused the failure. Drop their verdicts, so that each runs
        // again alone.
        (_, Some(unexplained)) if !tests.is_empty() => {
            supplement.joint_failure = Some(unexplained.clone());
            why_missing = unexplained;
            tests.clear();
        }
        // Record the failure for the entries together, unless the exit code only says that the command was misused.
        (_, unexplained) if ended.code.is_some_and(|code| code != 0 && !MISUSE_CODES.contains(&code)) => {
            supplement.joint_failure = unexplained;
        }
        _ => {}
    }

    if let Some(report_error) = report_error {
        why_missing = format!("{why_missing}; {report_error}");
    }
    let mut result = settle(batch, tests, &why_missing);
    account_for_exit(batch, &mut result, new_failure, runner_failure, supplement);
    result
}

/// The verdict on a test that ran alone and is in no report, after the command has exited with code 0. `has_no_pass`
/// says that the batch wrote a report in which no case passed.
fn verdict_after_clean_exit(
    batch: &TestBatch,
    test: &str,
    ended: &RunnerExit,
    has_no_pass: bool,
) -> Option<TestResult> {
    // Exit code 0 shows only that the entry passed, and not that a test which is missing from the report ran at all.
    if is_part_of_file(batch, test) || (batch.again.is_some() && has_no_pass) {
        return None;
    }
    if has_no_pass {
        return Some(TestResult {
            outcome: TestOutcome::Skipped,
            output: None,
            ..ended.error(test, "its report has no test that ran".to_owned())
        });
    }
    ended.verdict(test)
}

/// Whether a signal ended the command. A shell says so with 128 and the signal's number.
fn is_signalled(ended: &RunnerExit) -> bool {
    ended.code.map_or(ended.signal.is_some(), |code| (129..160).contains(&code))
}

/// Whether `test` names a test inside one of the batch's entries, as `a.test.js::adds` does.
fn is_part_of_file(batch: &TestBatch, test: &str) -> bool {
    batch
        .places
        .iter()
        .any(|place| test.strip_prefix(plain(place, &batch.cwd)).is_some_and(|rest| rest.starts_with("::")))
}

fn read_file(file: &Path) -> io::Result<JunitReport> {
    if file.metadata()?.len() > MAX_REPORT_BYTES {
        return Err(io::Error::other(format!("it has more than {MAX_REPORT_BYTES} bytes")));
    }
    Ok(junit::parse(&std::fs::read(file)?))
}

/// The reports that were written since the batch began. An older report belongs to an earlier run, and is ignored.
fn reports(batch: &TestBatch, folder: &Path, view: &View) -> BTreeSet<PathBuf> {
    let Ok(options) = options(&batch.arguments) else { return BTreeSet::new() };
    let modified = |file: &Path| file.metadata().and_then(|found| found.modified()).ok();
    let began = modified(&folder.join(START_MARKER));
    let patterns = options.reports.iter().map(|pattern| {
        let pattern = pattern.replace(BATCH, &glob::Pattern::escape(&folder.to_string_lossy()));
        view.locate(&Path::new(&batch.cwd).join(pattern)).display().to_string()
    });
    let files = patterns.flat_map(|pattern| glob::glob(&pattern).into_iter().flatten().flatten());
    files
        .filter(|file| file.starts_with(folder) || modified(file) >= began)
        .filter(|file| file.is_file())
        .take(MAX_REPORTS + 1)
        .collect()
}

/// What went wrong while a batch's reports were read.
struct ReadErrors {
    /// The first reason why the reports could not be read completely.
    report_error: Option<String>,
    /// Whether the unread part may hold a failure of this batch.
    may_hide_failure: bool,
}

/// What the reports say of a batch.
struct BatchReports<'a> {
    batch: &'a TestBatch,
    /// The entries that the command ran.
    entries: HashSet<&'a str>,
    /// The tests and entries for which the batch wants a verdict.
    asked: HashSet<&'a str>,
    /// Adds a number to a test's name if an earlier test has the same name.
    names: Numbering,
    /// For each test that runs again, its name without the number.
    repeated: HashMap<String, String>,
    /// For each name without a number, the first verdict that is not a pass.
    not_passed: HashMap<String, TestResult>,
    /// The verdicts so far.
    tests: MergedResults,
    /// Entries that appear in a report which could not be read to its end. Some of their tests may be missing.
    incomplete: HashSet<&'a str>,
    /// All failed tests, each with its entry. This includes tests for which the batch wants no verdict.
    failures: Vec<(String, &'a str)>,
    /// Whether the batch's folder holds a JUnit report.
    has_own_report: bool,
    /// A failed case in the batch's own reports that matches nothing in the list.
    unmatched_failure: Option<String>,
    /// Whether a passed case matches no entry, or (except in a rerun) nothing for which the batch wants a verdict.
    has_unmatched_pass: bool,
}

impl<'a> BatchReports<'a> {
    /// `widened` is `batch` with every test that the command ran.
    fn new(batch: &'a TestBatch, widened: &'a TestBatch) -> BatchReports<'a> {
        BatchReports {
            batch,
            entries: entries_of(widened).into_iter().map(|name| plain(name, &batch.cwd)).collect(),
            asked: batch.tests.iter().map(String::as_str).collect(),
            names: Numbering::default(),
            repeated: HashMap::new(),
            not_passed: HashMap::new(),
            tests: MergedResults::default(),
            incomplete: HashSet::new(),
            failures: Vec::new(),
            has_own_report: false,
            unmatched_failure: None,
            has_unmatched_pass: false,
        }
    }

    /// Returns the test name for a case, and the entry that the case belongs to. `None` if the case matches no entry.
    fn identify(&self, case: &ReportedCase) -> Option<(String, &'a str)> {
        let entry_named = |name: &String| {
            self.entries.get(plain(name, &self.batch.cwd)).copied().filter(|name| !name.is_empty())
        };
        let ReportedCase { class, name, details, .. } = case;

        // The entry may be the test itself, listed with or without its class.
        let joined = SEPARATORS.map(|between| format!("{class}{between}{name}"));
        if let Some(entry) = joined.iter().chain([name]).find_map(entry_named) {
            return Some((entry.to_owned(), entry));
        }

        // Otherwise the entry is the file, the class or the suite that contains the test.
        let entry = [&details.file, class, &details.suite].into_iter().find_map(entry_named)?;
        Some((name_of(&Case { of: entry.to_owned(), class: class.clone() }, name), entry))
    }

    /// Reads all of the batch's reports, and adds their cases.
    fn read_reports(&mut self, folder: &Path, view: &View, supplement: &mut Supplement) -> ReadErrors {
        let files = reports(self.batch, folder, view);
        let mut report_error =
            (files.len() > MAX_REPORTS).then(|| format!("there are more than {MAX_REPORTS} reports"));
        let mut may_hide_failure = report_error.is_some();
        for file in files {
            let report = read_file(&file)
                .unwrap_or_else(|e| JunitReport { error: Some(e.to_string()), ..JunitReport::default() });
            // A report outside of the batch's folder may have been written by another batch.
            let is_own = file.starts_with(folder);
            if let Some(why) = &report.error {
                may_hide_failure |= is_own;
                report_error.get_or_insert_with(|| {
                    format!("the report {} can't be read to its end: {why}", file.display())
                });
            }
            self.add_report(report, is_own, supplement);
        }
        ReadErrors { report_error, may_hide_failure }
    }

    /// Adds the test cases of one report.
    fn add_report(&mut self, report: JunitReport, is_own: bool, supplement: &mut Supplement) {
        self.has_own_report |= is_own && report.is_junit;
        supplement.suites.extend(report.suites);
        let is_rerun = self.batch.again.is_some();
        for case in report.cases {
            let Some((name, entry)) = self.identify(&case) else {
                self.has_unmatched_pass |= is_own && case.outcome.is_none();
                if is_own && case.is_bad() {
                    self.unmatched_failure =
                        Some(shortened_name(&format!("{}: {}", case.name, case.reason())));
                }
                continue;
            };

            let test = self.names.unique(&name);
            self.failures.extend(case.is_bad().then(|| (test.clone(), entry)));
            if self.asked.contains(test.as_str()) && (is_rerun || !self.asked.contains(entry)) {
                self.repeated.insert(test.clone(), name.clone());
            }
            if case.outcome.is_some() {
                self.not_passed.entry(name).or_insert_with(|| verdict(&case, String::new(), entry));
            }

            // Keep the verdict if the batch asks for the test, or for its whole entry.
            let verdict = verdict(&case, test.clone(), entry);
            if self.asked.contains(test.as_str()) {
                self.tests.add(verdict);
            } else if self.asked.contains(entry) {
                if report.error.is_some() {
                    self.incomplete.insert(entry);
                }
                // A file is rerun as a whole only if it had one verdict for all of its tests, so it gets one verdict
                // again.
                self.tests.add(if is_rerun { as_part_of(verdict, entry) } else { verdict });
            } else {
                self.has_unmatched_pass |= !is_rerun && case.outcome.is_none();
                continue;
            }
            supplement.details.insert(test, case.details);
        }
    }

    /// The verdicts that count. A file whose report could not be read to its end has none.
    fn verdicts(self, supplement: &mut Supplement) -> Vec<TestResult> {
        let BatchReports {
            tests: MergedResults { mut tests, .. },
            incomplete,
            asked,
            repeated,
            not_passed,
            ..
        } = self;
        // Tests with the same name are numbered in order, and that order may differ from the first try. So none of them
        // passes unless all of them do.
        for test in tests.iter_mut().filter(|test| test.outcome == TestOutcome::Passed) {
            if let Some(other) = repeated.get(&test.test).and_then(|name| not_passed.get(name)) {
                *test = TestResult { test: test.test.clone(), ..other.clone() };
            }
        }

        tests.retain(|test| {
            test.asked_as(|name| asked.contains(name)).is_some_and(|name| !incomplete.contains(name))
        });

        // A single entry can't be split over batches, so it gets more room. If its verdicts still don't fit, `fit` merges
        // them, and the supplement keeps the separate ones.
        let is_alone = asked.len() == 1;
        let limit = if is_alone { MAX_RESULT_BYTES * 5 / 6 } else { MAX_RESULT_BYTES / 2 };
        if is_alone && tests.iter().map(bare_bytes).sum::<usize>() > limit {
            supplement.verdicts.clone_from(&tests);
        }
        fit(tests, is_alone, limit)
    }
}

/// Turns a test's verdict into one for its file or package `of`. The test's own name moves into the message.
fn as_part_of(test: TestResult, of: &str) -> TestResult {
    let name = test.test.strip_prefix(of).map_or("", |name| name.trim_start_matches("::"));
    let message = test.message.map(|message| format!("{}: {message}", shortened_name(name)));
    TestResult { test: of.to_owned(), message, case: None, ..test }
}

/// Keeps a result within `limit` bytes. The files whose verdicts take the most room are left out, and so run again by
/// themselves. If the batch has only one file (`is_alone`), its verdicts are merged into one instead.
fn fit(tests: Vec<TestResult>, is_alone: bool, limit: usize) -> Vec<TestResult> {
    let mut bytes: usize = tests.iter().map(bare_bytes).sum();
    let file = |test: &TestResult| {
        test.case.as_ref().filter(|case| case.of != test.test).map(|case| case.of.clone())
    };
    let mut sizes: HashMap<String, usize> = HashMap::new();
    for (test, file) in tests.iter().filter_map(|test| Some((test, file(test)?))) {
        *sizes.entry(file).or_default() += bare_bytes(test);
    }

    let mut sizes: Vec<(usize, String)> = sizes.into_iter().map(|(file, bytes)| (bytes, file)).collect();
    sizes.sort_unstable();
    let mut left_out = HashSet::new();
    while bytes > limit
        && let Some((size, largest)) = sizes.pop()
    {
        bytes -= size;
        left_out.insert(largest);
    }

    let mut kept = MergedResults::default();
    for test in tests {
        match file(&test).filter(|file| left_out.contains(file)) {
            None => kept.add(test),
            Some(file) if is_alone => kept.add(as_part_of(test, &file)),
            Some(_) => {}
        }
    }
    kept.tests
}

/// Verdicts, one for each name: the worst one counts.
#[derive(Default)]
struct MergedResults {
    tests: Vec<TestResult>,
    /// The index in `tests` of each name.
    positions: HashMap<String, usize>,
}

impl MergedResults {
    fn add(&mut self, test: TestResult) {
        match self.positions.get(&test.test) {
            Some(at) => merge_verdict(&mut self.tests[*at], test),
            None => {
                self.positions.insert(test.test.clone(), self.tests.len());
                self.tests.push(test);
            }
        }
    }
}

/// The full name of a test that belongs to `case.of`. It includes the class if that adds information.
fn name_of(case: &Case, name: &str) -> String {
    let Case { of, class } = case;
    if class_adds_information(case, name) {
        format!("{of}::{class}::{name}")
    } else {
        format!("{of}::{name}")
    }
}

fn class_adds_information(case: &Case, name: &str) -> bool {
    !case.class.is_empty() && case.class != name && case.class != case.of
}

/// Turns a reported case into the verdict on `test`, which belongs to the entry `of`.
fn verdict(case: &ReportedCase, test: String, of: &str) -> TestResult {
    let has_failed = case.is_bad() || case.details.was_rerun;
    TestResult {
        test,
        outcome: case.outcome.unwrap_or(TestOutcome::Passed),
        seconds: case.seconds,
        message: (has_failed || case.outcome.is_some()).then(|| case.reason()),
        output: (has_failed && !case.text.is_empty()).then(|| case.text.clone()),
        case: Some(Case { of: of.to_owned(), class: case.class.clone() }),
    }
}

/// Merges `other` into `test`. The worse outcome wins, and a pass wins over a skip.
fn merge_verdict(test: &mut TestResult, other: TestResult) {
    let weight = |outcome| match outcome {
        TestOutcome::Skipped => 0,
        TestOutcome::Passed => 1,
        TestOutcome::Failed => 2,
        TestOutcome::Error => 3,
    };

    let seconds = test.seconds + other.seconds;
    if let (Some(text), Some(more)) = (&mut test.output, &other.output)
        && text.len() < MAX_TEXT_BYTES
    {
        text.push('\n');
        text.push_str(more);
    }
    if weight(other.outcome) > weight(test.outcome) {
        *test = other;
    }
    test.seconds = seconds;
}

/// The class and the name of a test in its runner's report. A test that is in no report keeps its listed name.
pub fn junit_names(test: &str, case: Option<&Case>) -> (String, String) {
    let Some(case) = case else { return ("command".to_owned(), test.to_owned()) };
    let without_prefix = |name: &str, outer: &str| {
        if outer.is_empty() {
            return None;
        }
        let rest = name.strip_prefix(outer)?;
        SEPARATORS.into_iter().find_map(|between| rest.strip_prefix(between)).map(str::to_owned)
    };

    // Undo `name_of`: take the entry off the front of the name, and then the class.
    let name = if test == case.of {
        test.to_owned()
    } else {
        without_prefix(test, &case.of).unwrap_or_else(|| test.to_owned())
    };
    let has_class = test == case.of || class_adds_information(case, &name);
    let name = if has_class { without_prefix(&name, &case.class).unwrap_or(name) } else { name };
    (case.class.clone(), name)
}

#[cfg(test)]
#[path = "command_tests.rs"]
mod tests;
