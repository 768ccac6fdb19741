//! The runner for any other test framework. One command lists the tests (`--list`), another runs a set of them
//! (`--run`), and JUnit reports say how they ended (`--report`).
//!
//! A line that `--list` prints is an *entry*. An entry may be a single test. It may also be a file or a package, whose
//! tests appear only in the report. Each such test gets its own verdict, under a name that begins with the entry, such
//! as `a.test.js::adds`. To rerun one of these tests, the whole entry runs again.
//!
//! In a batch, `tests` has the names for which the batch *asks* for a verdict, and `places` has the entry of each. A batch
//! is a *rerun* if its field `again` is set. A rerun also repeats entries for which it asks for no verdict, and
//! [`BatchContext::widen`] returns the batch with all of them.
//!
//! A *case* is a `<testcase>` in a report. A batch's *own* reports are those in its `{batch}` folder. Reports elsewhere
//! may come from other batches.
//!
//! A test that is in no report gets no verdict, unless it ran alone: then the exit code is its verdict.
//!
//! A failure is *unexplained* if no failed test accounts for it, as when all tests pass but the command exits with 1.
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
    let listed = |place: String| ListedTest { test: relative_name(&place, &cwd).to_owned(), place };
    let tests: Vec<ListedTest> = lines.into_iter().map(listed).collect();

    // A name that begins with a dash is safe only if `--run` has `--` before every `{tests}`. To check that,
    // remove each ` -- {tests}`, and see whether a `{tests}` is left.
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

/// The entries of the list that this batch runs, each once. A test inside an entry is represented by that entry.
fn entries_of(batch: &TestBatch) -> Vec<&str> {
    let names = if batch.places.len() == batch.tests.len() { &batch.places } else { &batch.tests };
    let mut seen = HashSet::new();
    names.iter().map(String::as_str).filter(|name| seen.insert(*name)).collect()
}

/// Removes `cwd` and `./` from the front of a name. Lists and reports differ in whether they put these before a file.
fn relative_name<'a>(name: &'a str, cwd: &str) -> &'a str {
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
    let errors = found.read_reports(folder, view, supplement);

    let has_failed_test = !found.failures.is_empty();
    let unexplained = found.unexplained_failure(ended, &errors);
    let new_failure = found.first_new_failure();
    let report_rules_out_pass = found.rules_out_unmatched_pass();
    let mut tests = found.verdicts(supplement);

    // Decide what the command's exit adds to the reports.
    let how = describe_exit(ended);
    let mut runner_failure = None;
    let mut why_missing = why_no_verdict(ended);
    if batch.tests.is_empty() {
        // The batch asks for no verdicts. Its tests have passed one by one, and ran together again only to check the
        // exit code.
        if ended.code != Some(0) {
            runner_failure = Some(format!("tests that pass one by one fail together: the command {how}"));
        }
    } else if has_failed_test && is_signalled(ended) {
        // A failed test explains a bad exit code, but not a signal. So a signal counts as a failure of the runner.
        runner_failure = Some(format!("{}: the command {how}", crate::RUNNER_FAILED));
    } else if let [only] = &batch.tests[..]
        && tests.is_empty()
    {
        // One test ran alone and has no verdict from a report, so the exit code decides. But exit code 0 is no pass if
        // something is wrong with the reports.
        let verdict = if ended.code != Some(0) {
            verdict_after_bad_exit(only, ended, errors.report_error.as_deref())
        } else if let Some(error) = errors.report_error.clone().or(unexplained) {
            Some(ended.error(only, error))
        } else {
            verdict_after_clean_exit(batch, only, ended, report_rules_out_pass)
        };
        tests.extend(verdict);
    } else if let Some(unexplained) = unexplained {
        if batch.again.is_some() {
            // In a rerun, an unexplained failure counts as a failure of the runner.
            runner_failure = Some(unexplained);
        } else if let [only] = &batch.tests[..] {
            // A command can fail although its tests pass, for instance while it cleans up. Only one entry ran, so that
            // entry gets the error.
            blame_entry(ended.error(only, unexplained), &mut tests, supplement);
        } else if !tests.is_empty() {
            // Several entries ran, and any of them may have caused the failure. Drop their verdicts, so that each runs
            // again alone.
            supplement.joint_failure = Some(unexplained.clone());
            why_missing = unexplained;
            tests.clear();
        } else if ended.code.is_some_and(|code| code != 0 && !MISUSE_CODES.contains(&code)) {
            // Several entries ran without any verdict, and the exit code may mean that one of them has failed.
            supplement.joint_failure = Some(unexplained);
        }
    }

    if let Some(report_error) = errors.report_error {
        why_missing = format!("{why_missing}; {report_error}");
    }
    let mut result = settle(batch, tests, &why_missing);
    account_for_exit(batch, &mut result, new_failure, runner_failure, supplement);
    result
}

/// Says how the command ended, in words that can follow "the command".
fn describe_exit(ended: &RunnerExit) -> String {
    let verb = if ended.code.is_some() { "ended with" } else { "did not finish:" };
    format!("{verb} {}", ended.text)
}

/// Says why a test that is in no report has no verdict.
fn why_no_verdict(ended: &RunnerExit) -> String {
    let why = format!("no report speaks of it, and the command {}", describe_exit(ended));

    // If the worker lacks a program, the shell names that program in its last line.
    if ended.code.is_some_and(|code| RunnerExit::NOT_THERE.contains(&code))
        && let Some(last_line) = ended.output.lines().rfind(|line| !line.trim().is_empty())
    {
        return format!("{why}: {}", api::name::one_line(last_line, 200));
    }
    why
}

/// Makes `error` the verdict on the entry that it names. The tests inside that entry keep their verdicts.
fn blame_entry(error: TestResult, tests: &mut Vec<TestResult>, supplement: &mut Supplement) {
    // If the verdicts in `tests` had to be merged, the supplement holds the separate ones. It then needs the error too.
    if !supplement.verdicts.is_empty() {
        supplement.verdicts.retain(|test| test.test != error.test);
        supplement.verdicts.push(error.clone());
    }
    tests.retain(|test| test.test != error.test);
    tests.push(error);
}

/// The verdict on a test that ran alone and is in no report, after the command has failed. If a report could not be read,
/// the test's output ends with that `report_error`.
fn verdict_after_bad_exit(test: &str, ended: &RunnerExit, report_error: Option<&str>) -> Option<TestResult> {
    let output = match report_error {
        Some(error) => format!("{}\n{error}", ended.output),
        None => ended.output.clone(),
    };
    RunnerExit { output, ..ended.clone() }.verdict(test)
}

/// The verdict on a test that ran alone and is in no report, after the command has exited with code 0.
///
/// `report_rules_out_pass` says that the batch wrote a report, in which no passed case could be this test.
fn verdict_after_clean_exit(
    batch: &TestBatch,
    test: &str,
    ended: &RunnerExit,
    report_rules_out_pass: bool,
) -> Option<TestResult> {
    // The exit code shows only that the entry passed. It does not show that this test inside the entry ran at all.
    if is_inside_entry(batch, test) {
        return None;
    }
    if !report_rules_out_pass {
        return ended.verdict(test);
    }

    // According to the report, the test did not run. In a rerun, it gets no verdict, and so keeps its failure.
    if batch.again.is_some() {
        return None;
    }
    Some(TestResult {
        outcome: TestOutcome::Skipped,
        output: None,
        ..ended.error(test, "its report has no test that ran".to_owned())
    })
}

/// Whether a signal ended the command. A shell says so with 128 and the signal's number.
fn is_signalled(ended: &RunnerExit) -> bool {
    ended.code.map_or(ended.signal.is_some(), |code| (129..160).contains(&code))
}

/// Whether `test` names a test inside one of the batch's entries, as `a.test.js::adds` does.
fn is_inside_entry(batch: &TestBatch, test: &str) -> bool {
    batch.places.iter().any(|place| {
        test.strip_prefix(relative_name(place, &batch.cwd)).is_some_and(|rest| rest.starts_with("::"))
    })
}

fn read_file(file: &Path) -> io::Result<JunitReport> {
    if file.metadata()?.len() > MAX_REPORT_BYTES {
        return Err(io::Error::other(format!("it has more than {MAX_REPORT_BYTES} bytes")));
    }
    Ok(junit::parse(&std::fs::read(file)?))
}

/// The reports that were written since the batch began. An older report belongs to an earlier run, and is ignored.
fn find_reports(batch: &TestBatch, folder: &Path, view: &View) -> BTreeSet<PathBuf> {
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
    /// For each test that runs again, its name without the number: `a #2` maps to `a`. See `fail_namesakes_together`.
    unnumbered_names: HashMap<String, String>,
    /// For each name without a number, the first verdict that is not a pass.
    first_non_pass: HashMap<String, TestResult>,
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
    /// Whether a passed case got no verdict because its name matched nothing. This does not count the cases that a rerun
    /// repeats without asking for them.
    has_unmatched_pass: bool,
}

impl<'a> BatchReports<'a> {
    /// `widened` is `batch` with every test that the command ran.
    fn new(batch: &'a TestBatch, widened: &'a TestBatch) -> BatchReports<'a> {
        BatchReports {
            batch,
            entries: entries_of(widened).into_iter().map(|name| relative_name(name, &batch.cwd)).collect(),
            asked: batch.tests.iter().map(String::as_str).collect(),
            names: Numbering::default(),
            unnumbered_names: HashMap::new(),
            first_non_pass: HashMap::new(),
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
            self.entries.get(relative_name(name, &self.batch.cwd)).copied().filter(|name| !name.is_empty())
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
        let files = find_reports(self.batch, folder, view);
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
            if case.is_bad() {
                self.failures.push((test.clone(), entry));
            }
            self.note_namesake(&case, &test, name, entry);

            // Keep the verdict if the batch asks for the test, or for its whole entry.
            let verdict = verdict_of_case(&case, test.clone(), entry);
            if self.asked.contains(test.as_str()) {
                self.tests.add(verdict);
            } else if self.asked.contains(entry) {
                if report.error.is_some() {
                    self.incomplete.insert(entry);
                }
                // A rerun asks for a whole entry only if the first try gave one verdict on that entry. So the rerun merges
                // the entry's tests into one verdict too.
                self.tests.add(if is_rerun { as_verdict_on_entry(verdict, entry) } else { verdict });
            } else {
                self.has_unmatched_pass |= !is_rerun && case.outcome.is_none();
                continue;
            }
            supplement.details.insert(test, case.details);
        }
    }

    /// Notes what [`Self::fail_namesakes_together`] needs to know about a case. `test` is the case's unique name, and
    /// `name` is that name without its number.
    fn note_namesake(&mut self, case: &ReportedCase, test: &str, name: String, entry: &str) {
        // A first try asks for entries. So a batch that asks for a test, but not for its entry, runs that test again.
        let runs_again = self.batch.again.is_some() || !self.asked.contains(entry);
        if self.asked.contains(test) && runs_again {
            self.unnumbered_names.insert(test.to_owned(), name.clone());
        }

        // This verdict has an empty name, because it will take the name of each verdict that it replaces.
        let has_passed = case.outcome.is_none();
        if !has_passed {
            self.first_non_pass.entry(name).or_insert_with(|| verdict_of_case(case, String::new(), entry));
        }
    }

    /// Replaces the pass of a test that runs again, if another test with the same name did not pass.
    ///
    /// Tests with the same name are numbered in the order of the report: `a`, `a #2`. That order may differ from the first
    /// try, so `a #2` may mean another test this time. Therefore none of them passes unless all of them do.
    fn fail_namesakes_together(&mut self) {
        for test in self.tests.tests.iter_mut().filter(|test| test.outcome == TestOutcome::Passed) {
            if let Some(name) = self.unnumbered_names.get(&test.test)
                && let Some(non_pass) = self.first_non_pass.get(name)
            {
                *test = TestResult { test: test.test.clone(), ..non_pass.clone() };
            }
        }
    }

    /// Describes a sign of failure that no failed test accounts for, if there is one.
    fn unexplained_failure(&self, ended: &RunnerExit, errors: &ReadErrors) -> Option<String> {
        if !self.failures.is_empty() {
            return None;
        }
        if let Some(failure) = &self.unmatched_failure {
            return Some(format!("the report has a failure that belongs to no listed test: {failure}"));
        }
        if ended.code != Some(0) {
            return Some(format!("{NO_TEST_FAILED} the command {}", describe_exit(ended)));
        }
        if errors.may_hide_failure { errors.report_error.clone() } else { None }
    }

    /// In a rerun, returns the first failed test of which neither the test nor its entry was known to fail.
    fn first_new_failure(&self) -> Option<String> {
        let is_new = is_new_failure(self.batch);
        let (test, _) = self.failures.iter().find(|(test, entry)| is_new(test) && is_new(entry))?;
        Some(test.clone())
    }

    /// Whether the reports show that a test without a verdict has not passed under another name. They do if the batch
    /// wrote a report, and every passed case in it was matched.
    fn rules_out_unmatched_pass(&self) -> bool {
        self.has_own_report && !self.has_unmatched_pass
    }

    /// Returns the verdicts that count. An entry whose report could not be read to its end has none.
    fn verdicts(mut self, supplement: &mut Supplement) -> Vec<TestResult> {
        self.fail_namesakes_together();

        let BatchReports { tests: MergedResults { mut tests, .. }, incomplete, asked, .. } = self;
        tests.retain(|test| {
            test.asked_as(|name| asked.contains(name)).is_some_and(|name| !incomplete.contains(name))
        });

        // A single entry can't be split over batches, so it gets more room. If its verdicts still don't fit, they are
        // merged, and the supplement keeps the separate ones.
        let is_alone = asked.len() == 1;
        let limit = if is_alone { MAX_RESULT_BYTES * 5 / 6 } else { MAX_RESULT_BYTES / 2 };
        if is_alone && tests.iter().map(bare_bytes).sum::<usize>() > limit {
            supplement.verdicts.clone_from(&tests);
        }
        fit_into_limit(tests, is_alone, limit)
    }
}

/// Turns a test's verdict into one on its `entry`. The test's own name moves into the message.
fn as_verdict_on_entry(test: TestResult, entry: &str) -> TestResult {
    let name = test.test.strip_prefix(entry).map_or("", |name| name.trim_start_matches("::"));
    let message = test.message.map(|message| format!("{}: {message}", shortened_name(name)));
    TestResult { test: entry.to_owned(), message, case: None, ..test }
}

/// Keeps a result within `limit` bytes. The entries whose verdicts take the most room are left out, and so run again by
/// themselves. If the batch has only one entry (`is_alone`), its verdicts are merged into one instead.
fn fit_into_limit(tests: Vec<TestResult>, is_alone: bool, limit: usize) -> Vec<TestResult> {
    let too_large = entries_that_do_not_fit(&tests, limit);

    let mut kept = MergedResults::default();
    for test in tests {
        match entry_around(&test).filter(|entry| too_large.contains(entry)) {
            None => kept.add(test),
            Some(entry) if is_alone => kept.add(as_verdict_on_entry(test, &entry)),
            Some(_) => {}
        }
    }
    kept.tests
}

/// Chooses entries, the largest first, until the verdicts of the remaining ones take at most `limit` bytes.
fn entries_that_do_not_fit(tests: &[TestResult], limit: usize) -> HashSet<String> {
    let mut bytes_by_entry: HashMap<String, usize> = HashMap::new();
    for test in tests {
        if let Some(entry) = entry_around(test) {
            *bytes_by_entry.entry(entry).or_default() += bare_bytes(test);
        }
    }
    let mut by_size: Vec<(usize, String)> =
        bytes_by_entry.into_iter().map(|(entry, bytes)| (bytes, entry)).collect();
    by_size.sort_unstable();

    let mut remaining_bytes: usize = tests.iter().map(bare_bytes).sum();
    let mut chosen = HashSet::new();
    while remaining_bytes > limit
        && let Some((bytes, largest)) = by_size.pop()
    {
        remaining_bytes -= bytes;
        chosen.insert(largest);
    }
    chosen
}

/// Returns the entry that contains the test, or `None` if the test is an entry itself.
fn entry_around(test: &TestResult) -> Option<String> {
    test.case.as_ref().filter(|case| case.of != test.test).map(|case| case.of.clone())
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

/// The full name of a test inside the entry `case.of`. It includes the class if that adds information.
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

/// Turns a reported case into the verdict on `test`, which belongs to `entry`.
fn verdict_of_case(case: &ReportedCase, test: String, entry: &str) -> TestResult {
    let has_failed = case.is_bad() || case.details.was_rerun;
    TestResult {
        test,
        outcome: case.outcome.unwrap_or(TestOutcome::Passed),
        seconds: case.seconds,
        message: (has_failed || case.outcome.is_some()).then(|| case.reason()),
        output: (has_failed && !case.text.is_empty()).then(|| case.text.clone()),
        case: Some(Case { of: entry.to_owned(), class: case.class.clone() }),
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
