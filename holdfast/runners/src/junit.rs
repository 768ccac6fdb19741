//! PURE. Reads the JUnit reports that runners write. A truncated report yields the cases that are complete.
//!
//! A *suite* is a `<testsuite>`, which may contain other suites. A *case* is a `<testcase>`.

use crate::result::{MAX_TEXT_BYTES, Properties, TestDetails};
use crate::text::shorten;
use api::run::TestOutcome;
use program::input::decode_lossy;
use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};
use std::collections::BTreeMap;

/// The length to which a suite's name and file are shortened, because each of its cases gets a copy of both.
const MAX_SUITE_BYTES: usize = 1024;
/// The most bytes that may be copied from suites into their cases and nested suites. Without this limit, a small report
/// with a long suite name and many cases could take a lot of memory.
const MAX_COPIED_BYTES: usize = 32 << 20;
const MAX_CASES: usize = 200_000;

/// A `<testcase>`.
#[derive(Debug, Default, Clone, PartialEq)]
pub struct ReportedCase {
    pub class: String,
    pub name: String,
    pub seconds: f64,
    /// None if it passed.
    pub outcome: Option<TestOutcome>,
    /// The `message` attribute of the element that says why the case did not pass.
    pub message: String,
    /// The text inside that element, such as a stack trace.
    pub text: String,
    /// Whether the test is marked as unfinished. `node --test` runs such a test, and reports but disregards its failure.
    pub is_todo: bool,
    pub details: TestDetails,
}

impl ReportedCase {
    /// Whether the case passed. A report marks only the other outcomes.
    pub fn has_passed(&self) -> bool {
        self.outcome.is_none()
    }

    /// Whether the case failed or had an error.
    pub fn is_bad(&self) -> bool {
        self.outcome.is_some_and(TestOutcome::is_bad)
    }

    /// Returns why the case did not pass. This is normally its message. Some runners give every failure the same
    /// message, such as "failed"; then the first informative line of the text is returned.
    pub fn reason(&self) -> String {
        let is_generic =
            ["", "failed", "failure", "error"].contains(&self.message.trim().to_lowercase().as_str());

        if !is_generic {
            return self.message.clone();
        }

        let is_telling =
            |line: &&str| !line.is_empty() && !line.starts_with("=== ") && !line.starts_with("--- ");
        let line = self.text.lines().map(str::trim).find(is_telling);
        line.unwrap_or(&self.message).to_owned()
    }
}

/// The complete cases of a report.
#[derive(Debug, Default)]
pub struct JunitReport {
    pub cases: Vec<ReportedCase>,
    /// The properties of each suite, by the suite's name.
    pub suites: BTreeMap<String, Properties>,
    /// Whether the file is a JUnit report at all. It may be other XML, such as a coverage report in the same folder.
    pub is_junit: bool,
    /// Why the file could not be read to its end.
    pub error: Option<String>,
}

/// Parses a report. After an error, the result holds the error and the cases before it.
pub fn parse(bytes: &[u8]) -> JunitReport {
    let mut parser = Parser::default();
    parser.report.error =
        decode_lossy(bytes).map_err(|e| e.to_string()).and_then(|xml| parser.read(&xml)).err();
    parser.add_counted_failure();
    parser.report
}

/// The part of a case that an element's text belongs to.
#[derive(Clone, Copy, PartialEq)]
enum Part {
    /// The text is dropped.
    Ignored,
    /// The text of a failure, an error or a skip, which says why the case did not pass.
    Reason,
    /// The case's standard output.
    Out,
    /// The case's standard error.
    Err,
    /// The value of the case's latest property.
    Property,
}

/// A suite whose end tag has not come yet.
#[derive(Clone, Default)]
struct OpenSuite {
    name: String,
    file: String,
}

/// A case whose end tag has not come yet.
struct OpenCase {
    case: ReportedCase,
    /// How many elements are open around the case's element.
    depth: usize,
}

#[derive(Default)]
struct Parser {
    report: JunitReport,
    /// The open suites, with the innermost one last.
    suites: Vec<OpenSuite>,
    /// For each open element, the part of the case that its text belongs to.
    parts: Vec<Part>,
    case: Option<OpenCase>,
    /// The name of the last suite whose `failures` or `errors` attribute is above zero.
    failed_suite: Option<String>,
    /// The bytes that count towards [`MAX_COPIED_BYTES`] so far.
    copied_bytes: usize,
}

impl Parser {
    fn read(&mut self, xml: &str) -> Result<(), String> {
        if xml.trim().is_empty() {
            return Err("it is empty".to_owned());
        }

        let mut reader = Reader::from_str(xml);
        reader.config_mut().expand_empty_elements = true;
        while self.report.cases.len() <= MAX_CASES {
            match reader.read_event().map_err(|e| e.to_string())? {
                Event::Start(element) => {
                    let part = self.open(&element);
                    self.parts.push(part);
                    if self.copied_bytes > MAX_COPIED_BYTES {
                        let limit = MAX_COPIED_BYTES >> 20;
                        return Err(format!(
                            "its suite names, counted once for each case, exceed {limit} MiB"
                        ));
                    }
                }
                Event::End(element) => self.close(element.local_name().as_ref()),
                Event::Text(text) => self.append_text(&text),
                Event::CData(text) => self.append_text(&text),
                Event::GeneralRef(name) => {
                    let character = name.resolve_char_ref().ok().flatten().map(String::from);
                    self.append_text(
                        character.as_deref().or(resolve_predefined_entity(&name)).unwrap_or_default(),
                    );
                }
                Event::Eof if self.parts.is_empty() => return Ok(()),
                Event::Eof => return Err("it ends in the middle".to_owned()),
                _ => {}
            }
        }
        Err(format!("it has more than {MAX_CASES} cases"))
    }

    /// Adds an error case if a suite's attributes count a failure that nothing else in the report explains. Some
    /// runners write no case for a suite that they could not load, and only count it as failed.
    fn add_counted_failure(&mut self) {
        let may_be_counted = |case: &ReportedCase| {
            let is_failed_todo = case.is_todo && !case.text.is_empty();
            case.is_bad() || case.details.was_rerun || is_failed_todo
        };
        let is_explained = self.report.error.is_some() || self.report.cases.iter().any(may_be_counted);
        let failed_suite = self.failed_suite.take();
        if !is_explained && let Some(suite) = failed_suite {
            self.report.cases.push(ReportedCase {
                name: suite.clone(),
                outcome: Some(TestOutcome::Error),
                message: "the suite counts a failure, but has no failed case".to_owned(),
                details: TestDetails { suite, ..TestDetails::default() },
                ..ReportedCase::default()
            });
        }
    }

    /// Handles a start tag. Returns the part of the open case that the element's text belongs to.
    fn open(&mut self, element: &BytesStart<'_>) -> Part {
        let local_name = element.local_name();
        let tag: &str = local_name.as_ref();
        self.report.is_junit |= matches!(tag, "testsuites" | "testsuite" | "testcase");

        if matches!(tag, "testsuites" | "testsuite") && counts_failures(element) {
            self.failed_suite = Some(suite_attribute(element, "name"));
        }
        if tag == "testsuite" {
            self.open_suite(element);
        }
        if self.case.is_none() && matches!(tag, "testcase" | "failure" | "error") {
            self.open_case(tag, element);
        }

        if let Some(OpenCase { case, .. }) = &mut self.case {
            let is_inside_reason = self.parts.last() == Some(&Part::Reason);
            return add_to_case(case, tag, element, is_inside_reason);
        }

        // Outside of a case, only the properties of a suite are of interest.
        if tag == "property"
            && let Some(suite) = self.suites.last()
        {
            let property = (attribute(element, "name"), attribute(element, "value"));
            self.report.suites.entry(suite.name.clone()).or_default().push(property);
        }
        Part::Ignored
    }

    /// Begins a suite. If it names no file, it inherits the file of the suite around it.
    fn open_suite(&mut self, element: &BytesStart<'_>) {
        let name = suite_attribute(element, "name");
        let mut file = suite_attribute(element, "file");
        if file.is_empty()
            && let Some(outer) = self.suites.last()
        {
            file.clone_from(&outer.file);
            self.copied_bytes += file.len();
        }
        self.suites.push(OpenSuite { name, file });
    }

    /// Begins a case. A `<failure>` or `<error>` outside of any `<testcase>`, such as that of a suite's setup, becomes a
    /// case with the suite's name.
    fn open_case(&mut self, tag: &str, element: &BytesStart<'_>) {
        let attr = |name: &str| attribute(element, name);
        let suite = self.suites.last().cloned().unwrap_or_default();
        self.copied_bytes += suite.name.len() + suite.file.len();

        let name = if tag == "testcase" { attr("name") } else { suite.name.clone() };
        let own_file = attr("file");
        let file = if own_file.is_empty() { suite.file } else { own_file };
        let case = ReportedCase {
            class: attr("classname"),
            name,
            seconds: seconds(&attr("time")),
            outcome: outcome_of_status(&attr("status")),
            details: TestDetails { suite: suite.name, file, line: attr("line"), ..TestDetails::default() },
            ..ReportedCase::default()
        };
        self.case = Some(OpenCase { case, depth: self.parts.len() });
    }

    /// Handles an end tag. The end of a case's element completes the case.
    fn close(&mut self, tag: &str) {
        self.parts.pop();
        if tag == "testsuite" {
            self.suites.pop();
        }
        if let Some(OpenCase { mut case, .. }) = self.case.take_if(|open| open.depth == self.parts.len()) {
            for text in [&mut case.text, &mut case.details.out, &mut case.details.err] {
                *text = shorten(text, MAX_TEXT_BYTES, char::len_utf8);
            }
            self.report.cases.push(case);
        }
    }

    /// Appends `text` to the part of the open case that the innermost element belongs to.
    fn append_text(&mut self, text: &str) {
        let Some(OpenCase { case, .. }) = &mut self.case else { return };
        match (self.parts.last(), case.details.properties.last_mut()) {
            (Some(Part::Reason), _) => case.text.push_str(text),
            (Some(Part::Out), _) => case.details.out.push_str(text),
            (Some(Part::Err), _) => case.details.err.push_str(text),
            (Some(Part::Property), Some((_, value))) => value.push_str(text),
            _ => {}
        }
    }
}

/// Adds what a start tag says to the open case. Returns the part of the case that the element's text belongs to.
fn add_to_case(case: &mut ReportedCase, tag: &str, element: &BytesStart<'_>, is_inside_reason: bool) -> Part {
    if let Some(outcome) = outcome_of_tag(tag) {
        if !case.is_todo {
            set_outcome(case, Some(outcome), attribute(element, "message"));
            case.is_todo = tag == "skipped" && attribute(element, "type") == "todo";
        }
        return Part::Reason;
    }

    // These elements describe a failed try of a test that the runner itself ran again. They don't change the outcome.
    if matches!(tag, "flakyFailure" | "flakyError" | "rerunFailure" | "rerunError") {
        case.details.was_rerun = true;
        let unchanged_outcome = case.outcome;
        set_outcome(case, unchanged_outcome, attribute(element, "message"));
        return Part::Reason;
    }

    // Whatever is nested in one of the elements above, such as a `<stackTrace>`, is part of the reason.
    if is_inside_reason {
        return Part::Reason;
    }

    match tag {
        "system-out" => Part::Out,
        "system-err" => Part::Err,
        "property" => {
            // The value is either an attribute or the element's text.
            let value = attribute(element, "value");
            let part = if value.is_empty() { Part::Property } else { Part::Ignored };
            case.details.properties.push((attribute(element, "name"), value));
            part
        }
        _ => Part::Ignored,
    }
}

/// Replaces the outcome and the message that the case has so far, for example from its `status` attribute.
///
/// There are two exceptions for a case that has failed: it keeps its first reason, and it never becomes skipped. The new
/// message is then only appended to the case's text.
fn set_outcome(case: &mut ReportedCase, outcome: Option<TestOutcome>, message: String) {
    let has_reason = !case.message.is_empty() || !case.text.is_empty();
    let keeps_failure = case.is_bad() && (has_reason || outcome == Some(TestOutcome::Skipped));
    if keeps_failure {
        case.text.push_str(&format!("\n{message}\n"));
    } else {
        case.outcome = outcome;
        case.message = message;
    }
}

/// Whether a suite's `failures` or `errors` attribute is above zero.
fn counts_failures(suite: &BytesStart<'_>) -> bool {
    let is_above_zero = |name: &str| attribute(suite, name).parse::<u64>().is_ok_and(|count| count > 0);
    is_above_zero("failures") || is_above_zero("errors")
}

/// Returns an attribute of a suite, shortened to [`MAX_SUITE_BYTES`].
fn suite_attribute(suite: &BytesStart<'_>, name: &str) -> String {
    shorten(&attribute(suite, name), MAX_SUITE_BYTES, char::len_utf8)
}

fn outcome_of_tag(tag: &str) -> Option<TestOutcome> {
    match tag {
        "failure" => Some(TestOutcome::Failed),
        "error" => Some(TestOutcome::Error),
        "skipped" => Some(TestOutcome::Skipped),
        _ => None,
    }
}

fn outcome_of_status(status: &str) -> Option<TestOutcome> {
    match status.to_ascii_lowercase().as_str() {
        "notrun" | "disabled" | "skipped" => Some(TestOutcome::Skipped),
        "fail" | "failed" | "failure" => Some(TestOutcome::Failed),
        "error" => Some(TestOutcome::Error),
        _ => None,
    }
}

/// Parses a duration in any locale: the last point or comma begins the fraction, so `1,234.5` equals `1.234,5`. Returns
/// 0 unless the text is a positive number.
fn seconds(text: &str) -> f64 {
    let number = match text.rsplit_once(['.', ',']) {
        Some((whole, fraction)) => format!("{}.{fraction}", whole.replace(['.', ','], "")),
        None => text.to_owned(),
    };
    number.trim().parse().ok().filter(|seconds: &f64| seconds.is_finite() && *seconds > 0.0).unwrap_or(0.0)
}

fn attribute(element: &BytesStart<'_>, name: &str) -> String {
    let found = element.try_get_attribute(name).ok().flatten();
    found
        .and_then(|found| found.normalized_value(XmlVersion::default()).ok())
        .map(|value| value.into_owned())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const REPORT: &str = r#"<testsuite name="outer" file="f"><testsuite name="inner"><testcase name="é"/></testsuite>
        <testcase name="b"><failure message="one"/><failure message="two"/><skipped/></testcase>
        <error message="teardown"/></testsuite>"#;

    #[test]
    fn no_failure_is_lost_wherever_it_stands() {
        let cases = parse(REPORT.as_bytes()).cases;
        let seen: Vec<_> = cases.iter().map(|case| (case.details.suite.as_str(), case.is_bad())).collect();
        assert_eq!(seen, [("inner", false), ("outer", true), ("outer", true)]);
        assert_eq!((cases[1].message.as_str(), cases[1].text.trim()), ("one", "two"));
        let wide: Vec<u8> = format!("\u{feff}{REPORT}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(parse(&wide).cases, cases);
    }

    #[test]
    fn durations_are_read_in_any_locale() {
        let read = ["NaN", "inf", "-1", "", "0,5", "1,200.5", "1.200,5", "2e1"].map(seconds);
        assert_eq!(read, [0.0, 0.0, 0.0, 0.0, 0.5, 1200.5, 1200.5, 20.0]);
    }

    proptest! {
        #![proptest_config(crate::seeded(256))]

        #[test]
        fn a_torn_report_says_so_and_has_only_whole_cases(end in 1..REPORT.len()) {
            let torn = parse(&REPORT.as_bytes()[..end]);
            prop_assert!(torn.error.is_some() && parse(REPORT.as_bytes()).cases.starts_with(&torn.cases));
        }
    }

    #[test]
    fn a_long_suite_name_is_not_multiplied_without_a_limit() {
        let name = "n".repeat(50_000);
        let read = |inner: &str, count| {
            parse(
                format!(r#"<testsuite name="{name}" file="{name}">{}</testsuite>"#, inner.repeat(count))
                    .as_bytes(),
            )
        };
        let report = read("<testcase/>", 10_000);
        assert_eq!((report.cases.len(), report.error), (10_000, None));
        assert!(report.cases[0].details.suite.len() <= MAX_SUITE_BYTES);
        for inner in ["<testcase/>", "<testsuite>"] {
            assert!(read(inner, 40_000).error.unwrap().contains("32 MiB"));
        }
    }
}
