//! Reads a batch's JUnit reports, and matches their cases with the entries that the command ran.
//!
//! A *case* is a `<testcase>` in a report ([`ReportedCase`]). A batch's *own* reports are those in its `{batch}` folder.
//! Reports elsewhere may come from other batches.
//!
//! Some runners don't say which file a case is from. If one file has run alone, such cases are its tests.

use super::names::{SEPARATORS, full_name, relative_name};
use super::report_files::{self, MAX_REPORTS};
use super::verdicts::{MergedVerdicts, as_verdict_on_entry, verdict_of_case};
use super::{entries_of, is_rerun, size_limit};
use crate::junit::{JunitReport, ReportedCase};
use crate::outcomes::{Numbering, is_new_failure, shortened_name};
use crate::{BatchContext, Supplement, View};
use api::run::{TestBatch, TestOutcome, TestResult};
use std::collections::{HashMap, HashSet};
use std::path::Path;

/// What the reports say about a batch, regardless of how the command ended.
#[derive(Default)]
pub(super) struct Findings {
    /// The verdicts for which the batch asks, as far as the reports have them and they fit into a result.
    pub verdicts: Vec<TestResult>,
    /// Whether a test of any entry has failed, even one for which the batch asks for no verdict.
    pub has_failed_test: bool,
    /// In a rerun, the first failed test of which neither the test nor its entry was known to fail.
    pub new_failure: Option<String>,
    /// Whether the batch's folder holds a JUnit report.
    pub has_own_report: bool,
    /// A failed case in the batch's own reports that matches no entry.
    pub unmatched_failure: Option<String>,
    /// Whether a passed case got no verdict because its name matched nothing. This does not count the cases that a rerun
    /// repeats without asking for them.
    pub has_unmatched_pass: bool,
    /// Whether one of the batch's own reports has a case that matches no entry.
    pub has_unmatched_case: bool,
    /// The first reason why the reports could not be read completely.
    pub read_error: Option<String>,
    /// Whether the part that could not be read may hold a failure of this batch.
    pub may_hide_failure: bool,
}

/// Reads all reports of a batch. What they say besides the verdicts goes into the `supplement`, for the client.
pub(super) fn read(batch: &TestBatch, folder: &Path, view: &View, supplement: &mut Supplement) -> Findings {
    let widened = BatchContext::widen(batch);
    let mut reader = Reader::new(batch, &widened, view);
    reader.read_files(folder, view, supplement);
    reader.finish(supplement)
}

/// Collects the [`Findings`] of a batch, one report at a time.
struct Reader<'a> {
    batch: &'a TestBatch,
    /// The entries that the command ran.
    entries: HashSet<&'a str>,
    /// Whether the entries are files. Otherwise, a case that matches none may be a listed test under another name.
    are_entries_files: bool,
    /// The tests and entries for which the batch asks for a verdict.
    asked: HashSet<&'a str>,
    /// Adds a number to a test's name if an earlier test has the same name.
    numbering: Numbering,
    /// Hides passed values in the names of the tests inside an entry.
    mask: crate::Mask,
    namesakes: Namesakes,
    verdicts: MergedVerdicts,
    /// Entries that appear in a report which could not be read to its end. Some of their tests may be missing.
    incomplete_entries: HashSet<&'a str>,
    /// All failed tests, including those for which the batch asks for no verdict.
    failures: Vec<TestInEntry<'a>>,
    /// The findings so far. [`Self::finish`] adds those that depend on `verdicts` and `failures`.
    findings: Findings,
}

/// The name of a test, and the entry that the test belongs to.
struct TestInEntry<'a> {
    name: String,
    entry: &'a str,
}

impl<'a> Reader<'a> {
    /// `widened` is `batch` with every test that the command ran.
    fn new(batch: &'a TestBatch, widened: &'a TestBatch, view: &View) -> Reader<'a> {
        let entries = entries_of(widened);
        let is_file = |entry: &&str| view.locate(&Path::new(&batch.cwd).join(entry)).is_file();
        Reader {
            batch,
            are_entries_files: entries.iter().all(is_file),
            entries: entries.into_iter().map(|entry| relative_name(entry, &batch.cwd)).collect(),
            asked: batch.tests.iter().map(String::as_str).collect(),
            numbering: Numbering::default(),
            mask: crate::Mask::of(&batch.env),
            namesakes: Namesakes::default(),
            verdicts: MergedVerdicts::default(),
            incomplete_entries: HashSet::new(),
            failures: Vec::new(),
            findings: Findings::default(),
        }
    }

    /// Finds and adds all of the batch's reports, and notes if some can't be read.
    fn read_files(&mut self, folder: &Path, view: &View, supplement: &mut Supplement) {
        let files = report_files::find(self.batch, folder, view);
        if files.len() > MAX_REPORTS {
            self.findings.read_error = Some(format!("there are more than {MAX_REPORTS} reports"));
            self.findings.may_hide_failure = true;
        }

        for file in files {
            let report = report_files::read(&file)
                .unwrap_or_else(|e| JunitReport { error: Some(e.to_string()), ..JunitReport::default() });
            let is_own = file.starts_with(folder);
            if let Some(why) = &report.error {
                self.findings.may_hide_failure |= is_own;
                self.findings.read_error.get_or_insert_with(|| {
                    format!("the report {} can't be read to its end: {why}", file.display())
                });
            }
            self.add_report(report, is_own, supplement);
        }
    }

    /// Adds the cases of one report.
    fn add_report(&mut self, report: JunitReport, is_own: bool, supplement: &mut Supplement) {
        self.findings.has_own_report |= is_own && report.is_junit;
        supplement.suites.extend(report.suites);

        let mut default_entry = None;
        if is_own && self.has_tests_without_file(&report.cases) {
            supplement.has_tests_without_file = true;
            if self.entries.len() == 1 {
                default_entry = self.entries.iter().next().copied();
            }
        }

        let is_rerun = is_rerun(self.batch);
        for case in report.cases {
            let Some(TestInEntry { name, entry }) = self.identify(&case, default_entry) else {
                if is_own {
                    self.note_unmatched(&case);
                }
                continue;
            };

            let test = self.numbering.unique(&name);
            if case.is_bad() {
                self.failures.push(TestInEntry { name: test.clone(), entry });
            }
            self.note_namesake(&case, &test, name, entry);

            // Keep the verdict if the batch asks for the test, or for its whole entry.
            let verdict = verdict_of_case(&case, test.clone(), entry);
            if self.asked.contains(test.as_str()) {
                self.verdicts.add(verdict);
            } else if self.asked.contains(entry) {
                if report.error.is_some() {
                    self.incomplete_entries.insert(entry);
                }
                // A rerun asks for a whole entry only if the first try gave one verdict on that entry. So the rerun merges
                // the entry's tests into one verdict too.
                self.verdicts.add(if is_rerun { as_verdict_on_entry(verdict, entry) } else { verdict });
            } else {
                self.findings.has_unmatched_pass |= !is_rerun && case.has_passed();
                continue;
            }
            supplement.details.insert(test, case.details);
        }
    }

    /// Whether a report leaves open which file its cases are from.
    ///
    /// If any case names its file, the runner does name files. Cases that match no entry are then from other files.
    fn has_tests_without_file(&self, cases: &[ReportedCase]) -> bool {
        let names_file =
            |case: &ReportedCase| !case.details.file.is_empty() || self.entry_containing(case).is_some();
        self.are_entries_files
            && !cases.iter().any(names_file)
            && cases.iter().any(|case| self.identify(case, None).is_none())
    }

    fn entry_named(&self, name: &str) -> Option<&'a str> {
        self.entries.get(relative_name(name, &self.batch.cwd)).copied().filter(|name| !name.is_empty())
    }

    /// Returns the entry that is the case's file, class or suite.
    fn entry_containing(&self, case: &ReportedCase) -> Option<&'a str> {
        [&case.details.file, &case.class, &case.details.suite]
            .into_iter()
            .find_map(|name| self.entry_named(name))
    }

    /// Returns the test that a case stands for. A case that matches no entry belongs to `default_entry`, if there is one.
    fn identify(&self, case: &ReportedCase, default_entry: Option<&'a str>) -> Option<TestInEntry<'a>> {
        let ReportedCase { class, name, .. } = case;

        // The entry may be the test itself, listed with or without its class.
        let joined = SEPARATORS.map(|between| format!("{class}{between}{name}"));
        if let Some(entry) = joined.iter().chain([name]).find_map(|name| self.entry_named(name)) {
            return Some(TestInEntry { name: entry.to_owned(), entry });
        }

        let entry = self.entry_containing(case).or(default_entry)?;
        let class = if class == entry { class.clone() } else { self.mask.text(class) };
        Some(TestInEntry { name: full_name(entry, &class, &self.mask.text(name)), entry })
    }

    /// Notes a case in one of the batch's own reports that matches no entry.
    fn note_unmatched(&mut self, case: &ReportedCase) {
        self.findings.has_unmatched_case = true;
        self.findings.has_unmatched_pass |= case.has_passed();
        if case.is_bad() {
            let failure = format!("{}: {}", case.name, case.reason());
            self.findings.unmatched_failure = Some(shortened_name(&failure));
        }
    }

    /// Notes what [`Namesakes`] needs to know about a case. `test` is the case's unique name, and `unnumbered` is that
    /// name without its number.
    fn note_namesake(&mut self, case: &ReportedCase, test: &str, unnumbered: String, entry: &str) {
        // `--list` prints only entries. So if a batch asks for a test but not for its entry, as after
        // `holdfast runs retry --failed`, it has the test's name from an earlier report. So does every rerun.
        let is_named_by_earlier_report = is_rerun(self.batch) || !self.asked.contains(entry);
        if self.asked.contains(test) && is_named_by_earlier_report {
            self.namesakes.unnumbered_names.insert(test.to_owned(), unnumbered.clone());
        }

        if !case.has_passed() {
            // This verdict has an empty name, because it will take the name of each verdict that it replaces.
            let nameless_verdict = || verdict_of_case(case, String::new(), entry);
            self.namesakes.first_non_pass.entry(unnumbered).or_insert_with(nameless_verdict);
        }
    }

    /// Completes the findings after the last report.
    fn finish(self, supplement: &mut Supplement) -> Findings {
        let Reader { batch, asked, namesakes, verdicts, incomplete_entries, failures, findings, .. } = self;

        let mut verdicts = verdicts.into_vec();
        namesakes.replace_doubtful_passes(&mut verdicts);
        // An entry gets no verdicts if some of its tests may be missing.
        verdicts.retain(|verdict| {
            let asked_name = verdict.asked_as(|name| asked.contains(name));
            asked_name.is_some_and(|name| !incomplete_entries.contains(name))
        });

        let is_new = is_new_failure(batch);
        let new_failure = failures.iter().find(|test| is_new(test.name.as_str()) && is_new(test.entry));
        Findings {
            verdicts: size_limit::fit(verdicts, asked.len(), supplement),
            has_failed_test: !failures.is_empty(),
            new_failure: new_failure.map(|test| test.name.clone()),
            ..findings
        }
    }
}

/// Keeps a test from passing in the place of another test that has the same name.
///
/// Tests with the same name are numbered in the order of the report: `a`, `a #2`. That order may change between two
/// reports. So if a batch asks for `a #2` because of an earlier report, that name may mean another test this time.
/// Therefore none of these tests passes unless all of them do.
#[derive(Default)]
struct Namesakes {
    /// For each asked name that comes from an earlier report, that name without its number: `a #2` maps to `a`.
    unnumbered_names: HashMap<String, String>,
    /// For each name without a number, the first verdict that is not a pass.
    first_non_pass: HashMap<String, TestResult>,
}

impl Namesakes {
    /// Replaces the pass of each test in `unnumbered_names` with the verdict of a namesake that did not pass, if any.
    fn replace_doubtful_passes(&self, verdicts: &mut [TestResult]) {
        for verdict in verdicts.iter_mut().filter(|verdict| verdict.outcome == TestOutcome::Passed) {
            if let Some(name) = self.unnumbered_names.get(&verdict.test)
                && let Some(non_pass) = self.first_non_pass.get(name)
            {
                *verdict = TestResult { test: verdict.test.clone(), ..non_pass.clone() };
            }
        }
    }
}
