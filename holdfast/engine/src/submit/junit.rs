//! Writes the JUnit report, which has one test case for each task or test of the run, in the order of the input.
//!
//! The report has to be right however the run ends, and must never be that of an earlier run. So the old report is first
//! overwritten with one that holds an error, and the real report replaces that at the end. Until then, the XML of the
//! cases waits in an unnamed temporary file, the *spool*. Memory thus holds little more than an offset for each case,
//! however much the tasks printed.
//!
//! Programs that read the report are strict: Jenkins' xUnit plugin accepts no attribute that its schema does not know.
//! So `file`, `line` and the properties of a case appear only if the runner's own report has them.

use super::target::Target;
use super::task_outcome::{Kind, TaskOutcome};
use api::name::without_escapes;
use runners::text::{CUT, fair_share};
use runners::{Properties, TestDetails};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use worker::output;

/// The most bytes of each output stream that a case carries, from its head and tail. The task's own record has more.
pub const MAX_OUTPUT_BYTES: usize = 64 * 1024;

/// Messages and outputs are cut to keep the file within this size. GitLab ignores a report of 30 MB or more.
const MAX_FILE_BYTES: usize = 25_000_000;
/// No text is cut to less than this.
const MIN_TEXT_BYTES: usize = 64;
/// Jenkins finds the history of a test by the name of its suite, so the name must be the same in every run.
const DEFAULT_SUITE: &str = "holdfast";

const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// A report that is being collected. [`Junit::finish`] writes it.
#[derive(Debug)]
pub struct Junit {
    /// The file or stream that gets the report.
    target: Target,
    spool: BufWriter<File>,
    /// The size of the spool, which is also the offset of the next case.
    spool_bytes: u64,
    /// The cases by their number, which decides their order in the report.
    cases: BTreeMap<usize, SpooledCase>,
    /// The properties of the runner's suites, by the suite's name.
    pub suites: BTreeMap<String, Properties>,
    /// The error of a failed write to the spool. It is reported only at the end, so that the run can go on.
    spool_error: Option<io::Error>,
}

/// A case's position in the spool, and what the totals of the report need to know of it.
#[derive(Debug, Clone)]
struct SpooledCase {
    offset: u64,
    bytes: u64,
    suite: String,
    /// The ranges of its XML that hold a message or an output, which may be cut.
    texts: Vec<Range<usize>>,
    outcome: Outcome,
    seconds: f64,
}

/// How a test ended, with the type that a failure or error has in the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    /// The test passed after it had failed. Its message and text are those of the failure.
    Flaky,
    Failed(&'static str),
    Error(&'static str),
    Skipped,
}

/// One test, as the report has it.
#[derive(Debug, Clone)]
pub struct Test<'a> {
    pub class: String,
    pub name: &'a str,
    pub seconds: f64,
    pub outcome: Outcome,
    /// Why the test did not pass, in one line.
    pub message: &'a str,
    /// The body of the failure, which programs that read the report show first.
    pub text: &'a str,
    /// The test's standard output.
    pub out: &'a str,
    /// The test's standard error.
    pub err: &'a str,
    /// What the runner's own report adds, such as the test's suite, file and properties.
    pub details: Option<&'a TestDetails>,
}

/// The contents of the report's header.
#[derive(Debug)]
pub struct Head<'a> {
    pub run_id: &'a str,
    pub started_at: jiff::Timestamp,
    /// How long the run took.
    pub took: Duration,
}

impl Junit {
    /// Begins a report at `path`. It writes there at once, so that an unusable path fails before the run starts.
    pub async fn open(path: &Path) -> io::Result<Junit> {
        let target = Target::open(path).await?;
        if target.is_file() {
            write_error_report(&target, "the run has not ended, or was killed")?;
        } else {
            // A stream can't be overwritten, so it gets no error report. The real report's first line tests it instead.
            target.write(|to| to.write_all(DECLARATION.as_bytes()))?;
        }

        let spool = tempfile::tempfile().or_else(|_| tempfile::tempfile_in("."))?;
        Ok(Junit {
            target,
            spool: BufWriter::new(spool),
            spool_bytes: 0,
            cases: BTreeMap::new(),
            suites: BTreeMap::new(),
            spool_error: None,
        })
    }

    /// Whether the report goes to standard output, where nothing else may then be printed.
    pub fn is_on_standard_output(&self) -> bool {
        matches!(self.target, Target::StandardOutput(_))
    }

    /// Adds the case of task `number`. A second case with the same number is ignored.
    pub fn add(&mut self, number: usize, line: &str, outcome: &TaskOutcome) {
        self.add_test(number, &task_as_test(line, outcome));
    }

    /// Adds the case of test `number`. A second case with the same number is ignored.
    pub fn add_test(&mut self, number: usize, test: &Test<'_>) {
        if self.spool_error.is_some() || self.cases.contains_key(&number) {
            return;
        }

        let (case, xml) = test.render(self.spool_bytes);
        self.spool_error = self.spool.write_all(xml.as_bytes()).err();
        self.spool_bytes += case.bytes;
        self.cases.insert(number, case);
    }

    /// Writes the report. If that fails, it tries to write a report that holds only the error.
    pub fn finish(mut self, head: &Head<'_>) -> io::Result<()> {
        if let Some(error) = self.spool_error.take() {
            self.try_to_write_error_report(&error);
            return Err(error);
        }

        // A stream may already have a part of the report, so only a file can be written a second time.
        let written = self.write(head);
        if let Err(error) = &written
            && self.target.is_file()
        {
            self.try_to_write_error_report(error);
        }
        written
    }

    /// Writes a report that holds this error and nothing else.
    pub fn fail(&self, why: &str) -> io::Result<()> {
        write_error_report(&self.target, why)
    }

    /// Tries to report why the real report can't be written. The short report may fit where the long one did not.
    fn try_to_write_error_report(&self, error: &io::Error) {
        let _ = self.fail(&format!("the report can't be written: {error}"));
    }

    /// Writes the report with the cases from the spool.
    fn write(&mut self, head: &Head<'_>) -> io::Result<()> {
        self.spool.flush()?;
        let spool = self.spool.get_mut();
        let cases: Vec<&SpooledCase> = self.cases.values().collect();

        // The markup can't be cut, so the texts share the room that it leaves.
        let text_sizes: Vec<usize> = cases.iter().flat_map(|case| &case.texts).map(Range::len).collect();
        let markup_bytes = self.spool_bytes as usize - text_sizes.iter().sum::<usize>();
        let room_for_texts = MAX_FILE_BYTES.saturating_sub(markup_bytes);
        let text_limit = fair_share(text_sizes, room_for_texts).max(MIN_TEXT_BYTES);

        write_document(&self.target, head, &cases, &self.suites, |case, to| {
            copy_case(spool, case, text_limit, to)
        })
    }
}

/// Copies the XML of a case from the spool, and shortens each text that is longer than `text_limit`.
fn copy_case(spool: &mut File, case: &SpooledCase, text_limit: usize, to: &mut dyn Write) -> io::Result<()> {
    let mut xml = String::new();
    spool.seek(SeekFrom::Start(case.offset))?;
    Read::take(spool, case.bytes).read_to_string(&mut xml)?;

    let mut copied = 0;
    for long_text in case.texts.iter().filter(|text| text.len() > text_limit) {
        let shortened = shorten_escaped(&xml[long_text.clone()], text_limit);
        write!(to, "{}{shortened}", &xml[copied..long_text.start])?;
        copied = long_text.end;
    }
    to.write_all(&xml.as_bytes()[copied..])
}

/// Removes the middle of escaped text that is longer than `limit`.
fn shorten_escaped(xml: &str, limit: usize) -> String {
    let half = (limit - CUT.len()) / 2;
    let head_end = cut_position(xml, half);
    let tail_start = cut_position(xml, xml.len() - half);
    format!("{}{CUT}{}", &xml[..head_end], &xml[tail_start..])
}

/// Returns the last position up to `wanted` that lies neither inside a character nor inside an entity such as `&amp;`.
fn cut_position(xml: &str, wanted: usize) -> usize {
    let before = &xml[..xml.floor_char_boundary(wanted)];
    match before.rfind('&') {
        Some(entity_start) if !before[entity_start..].contains(';') => entity_start,
        _ => before.len(),
    }
}

/// Overwrites an old report when the command line itself is refused, before there is a run.
pub fn overwrite_old_report(path: PathBuf, why: &str) -> io::Result<()> {
    if path.is_file() { write_error_report(&Target::File(path), why) } else { Ok(()) }
}

/// Writes a report whose only case is an error with the message `why`.
fn write_error_report(target: &Target, why: &str) -> io::Result<()> {
    // A JUnit report can show an error only in a test case, so make up a task that has this error.
    let outcome = TaskOutcome { kind: Kind::Error("not_run"), ..TaskOutcome::unknown(why) };
    let (case, xml) = task_as_test("holdfast", &outcome).render(0);
    let head = Head { run_id: "holdfast", started_at: jiff::Timestamp::now(), took: Duration::ZERO };
    write_document(target, &head, &[&case], &BTreeMap::new(), |_, to| to.write_all(xml.as_bytes()))
}

/// Writes a complete document, with a `<testsuite>` around the cases of each suite. `write_case` writes one case's XML.
fn write_document(
    target: &Target,
    head: &Head<'_>,
    cases: &[&SpooledCase],
    suite_properties: &BTreeMap<String, Properties>,
    mut write_case: impl FnMut(&SpooledCase, &mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let mut suites: BTreeMap<&str, Vec<&SpooledCase>> = BTreeMap::new();
    for &case in cases {
        suites.entry(case.suite.as_str()).or_default().push(case);
    }
    if suites.is_empty() {
        suites.insert(DEFAULT_SUITE, Vec::new());
    }

    let run_properties = [
        ("wall_seconds".to_owned(), format!("{:.3}", head.took.as_secs_f64())),
        ("run_id".to_owned(), head.run_id.to_owned()),
    ];
    let host = escape_attribute(&program::machine::host_name());

    target.write(|to| {
        // A stream got the declaration when it was opened.
        if target.is_file() {
            to.write_all(DECLARATION.as_bytes())?;
        }
        writeln!(to, r#"<testsuites name="holdfast" {}>"#, total_attributes(cases))?;

        for (name, cases) in suites {
            writeln!(
                to,
                r#"<testsuite name="{}" timestamp="{}" hostname="{host}" skipped="{}" {}>"#,
                escape_attribute(name),
                head.started_at.strftime("%Y-%m-%dT%H:%M:%SZ"),
                cases.iter().filter(|case| case.outcome == Outcome::Skipped).count(),
                total_attributes(&cases),
            )?;

            let runner_properties = suite_properties.get(name).into_iter().flatten();
            writeln!(to, "{}", properties_element(run_properties.iter().chain(runner_properties)))?;

            for case in cases {
                write_case(case, to)?;
            }
            writeln!(to, "</testsuite>")?;
        }
        writeln!(to, "</testsuites>")
    })
}

/// Returns the attributes `tests`, `failures`, `errors` and `time` for an element that contains these cases.
fn total_attributes(cases: &[&SpooledCase]) -> String {
    let failures = cases.iter().filter(|case| matches!(case.outcome, Outcome::Failed(_))).count();
    let errors = cases.iter().filter(|case| matches!(case.outcome, Outcome::Error(_))).count();
    let seconds = cases.iter().fold(0.0, |sum, case| sum + case.seconds);
    format!(r#"tests="{}" failures="{failures}" errors="{errors}" time="{seconds:.3}""#, cases.len())
}

/// Returns a `<properties>` element with these names and values.
fn properties_element<'a>(properties: impl Iterator<Item = &'a (String, String)>) -> String {
    let elements = properties.map(|(name, value)| {
        format!(r#"<property name="{}" value="{}"/>"#, escape_attribute(name), escape_attribute(value))
    });
    format!("<properties>{}</properties>", elements.collect::<String>())
}

/// Presents a task as a test, whose name is the task's line of input.
fn task_as_test<'a>(line: &'a str, task: &'a TaskOutcome) -> Test<'a> {
    let out = task.output.stdout.as_str();
    let err = task.output.stderr.as_str();
    let outcome = match task.kind {
        Kind::Passed => Outcome::Passed,
        Kind::Failed(kind) => Outcome::Failed(kind),
        Kind::Error(kind) => Outcome::Error(kind),
        Kind::Unknown => Outcome::Error("unknown"),
    };

    Test {
        class: class_name(line),
        name: line,
        seconds: task.seconds,
        outcome,
        message: &task.message,
        text: if out.trim().is_empty() { err } else { out },
        out,
        err,
        details: None,
    }
}

/// The XML of a case while it is being built.
struct CaseXml {
    xml: String,
    /// The ranges of `xml` that hold a message or an output, which may be cut.
    texts: Vec<Range<usize>>,
}

impl CaseXml {
    /// Appends escaped text that may be cut later, with the markup before and after it.
    fn push_text(&mut self, before: &str, text: &str, after: &str) {
        self.xml.push_str(before);
        let start = self.xml.len();
        self.xml.push_str(text);
        self.texts.push(start..self.xml.len());
        self.xml.push_str(after);
    }
}

impl Test<'_> {
    /// Returns the description and the XML of this test's case, which will be written at `offset` of the spool.
    fn render(&self, offset: u64) -> (SpooledCase, String) {
        let no_details = TestDetails::default();
        let details = self.details.unwrap_or(&no_details);

        let mut case = CaseXml { xml: self.opening_markup(details), texts: Vec::new() };
        self.push_outcome_and_output(&mut case);
        case.xml.push_str("</testcase>\n");

        let suite = if details.suite.is_empty() { DEFAULT_SUITE } else { &details.suite };
        let spooled = SpooledCase {
            offset,
            bytes: case.xml.len() as u64,
            suite: suite.to_owned(),
            texts: case.texts,
            outcome: self.outcome,
            seconds: self.seconds,
        };
        (spooled, case.xml)
    }

    /// Returns the `<testcase>` tag, followed by the test's properties if it has any.
    fn opening_markup(&self, details: &TestDetails) -> String {
        let name = escape_attribute(self.name);
        let class = escape_attribute(&self.class);
        let mut xml = format!(r#"<testcase name="{name}" classname="{class}" time="{:.3}""#, self.seconds);
        for (key, value) in [("file", &details.file), ("line", &details.line)] {
            if !value.is_empty() {
                xml.push_str(&format!(r#" {key}="{}""#, escape_attribute(value)));
            }
        }
        xml.push('>');

        if !details.properties.is_empty() {
            xml.push_str(&properties_element(details.properties.iter()));
        }
        xml
    }

    /// Appends the element that says why the test did not simply pass, and the elements with its output.
    fn push_outcome_and_output(&self, case: &mut CaseXml) {
        let failure = match self.outcome {
            Outcome::Passed | Outcome::Skipped => None,
            Outcome::Flaky => Some(("flakyFailure", "flaky")),
            Outcome::Failed(kind) => Some(("failure", kind)),
            Outcome::Error(kind) => Some(("error", kind)),
        };
        if let Some((element, kind)) = failure {
            case.push_text(&format!("<{element} message=\""), &escape_attribute(self.message), "\"");
            case.push_text(&format!(" type=\"{kind}\">"), &output_text(self.text), &format!("</{element}>"));
        } else if self.outcome == Outcome::Skipped {
            case.push_text("<skipped message=\"", &escape_attribute(self.message), "\"/>");
        }

        for (element, stream) in [("system-out", self.out), ("system-err", self.err)] {
            // A stream that is already the text of the failure is not repeated.
            let is_in_failure = failure.is_some() && stream == self.text;
            if !stream.is_empty() && !is_in_failure {
                case.push_text(&format!("<{element}>"), &output_text(stream), &format!("</{element}>"));
            }
        }
    }
}

/// Returns the `classname` for a task's line.
///
/// For a pytest id such as `tests/test_a.py::TestX::test_one`, that is `tests.test_a.TestX`. For any other line, it is
/// `command`.
fn class_name(line: &str) -> String {
    // The parameters in brackets may contain anything, including `::`.
    let id = line.split('[').next().unwrap_or(line);
    let Some((file, rest)) = id.split_once("::") else { return "command".into() };
    if file.is_empty() || file.contains(char::is_whitespace) {
        return "command".into();
    }

    let module = file.strip_suffix(".py").unwrap_or(file).trim_start_matches("./").replace('/', ".");
    match rest.rsplit_once("::") {
        Some((classes, _)) => format!("{module}.{}", classes.replace("::", ".")),
        None => module,
    }
}

/// Whether the report may contain this character. XML 1.0 has no way to write most control characters.
fn is_allowed_in_xml(c: char) -> bool {
    matches!(c, '\t' | '\n' | '\r' | ' '..='\u{7e}' | '\u{85}' | '\u{a0}'..='\u{fdcf}' | '\u{fdf0}'..='\u{fffd}')
        || (c >= '\u{10000}' && (u32::from(c) & 0xFFFE) != 0xFFFE)
}

/// Shortens a test's output to [`MAX_OUTPUT_BYTES`], and escapes it as the content of an element.
fn output_text(raw: &str) -> String {
    escape(&output::shorten(raw, MAX_OUTPUT_BYTES).text, XmlContext::Element)
}

fn escape_attribute(raw: &str) -> String {
    escape(raw, XmlContext::Attribute)
}

/// Where in the XML a text stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum XmlContext {
    Element,
    Attribute,
}

/// Escapes text for XML, and removes the escape sequences of terminals.
///
/// A character that XML does not allow is spelled like `#x1B`, as pytest does.
fn escape(raw: &str, context: XmlContext) -> String {
    let in_attribute = context == XmlContext::Attribute;
    let mut xml = String::with_capacity(raw.len());
    for c in without_escapes(raw).chars() {
        match c {
            '&' => xml.push_str("&amp;"),
            '<' => xml.push_str("&lt;"),
            '>' => xml.push_str("&gt;"),
            '"' if in_attribute => xml.push_str("&quot;"),
            '\r' => xml.push_str("&#13;"),
            '\n' if in_attribute => xml.push_str("&#10;"),
            '\t' if in_attribute => xml.push_str("&#9;"),
            c if is_allowed_in_xml(c) => xml.push(c),
            c => xml.push_str(&format!("#x{:02X}", u32::from(c))),
        }
    }
    xml
}

#[cfg(test)]
#[path = "junit_tests.rs"]
mod tests;
