//! The JUnit report: every task of the run once, in the order of the input.
//!
//! It has to be right however the run ends, and must never be yesterday's. So the old one is overwritten before
//! anything else is done, with one that holds an error, and the real one takes its place at the end. Cases wait
//! in an unnamed spool file, so that memory holds one offset a task however much they printed.
//!
//! The readers are strict: Jenkins' xUnit plugin takes no attribute that its schema does not know. So `file`, `line`
//! and the properties of a case appear only if the runner's own report has them.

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

/// Bytes of each output stream that a case carries, head and tail; the task's own record has more.
pub const MAX_OUTPUT_BYTES: usize = 64 * 1024;

/// Messages and outputs are cut to keep the file within this size. GitLab ignores a report of 30 MB.
const MAX_FILE_BYTES: usize = 25_000_000;
/// No text is cut to less than this.
const MIN_TEXT_BYTES: usize = 64;
/// Jenkins finds the history of a test by the name of its suite, so that is the same in every run.
const DEFAULT_SUITE: &str = "holdfast";

const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// The report to be.
#[derive(Debug)]
pub struct Junit {
    target: Target,
    spool: BufWriter<File>,
    end: u64,
    cases: BTreeMap<usize, SpooledCase>,
    /// The properties of the runner's suites.
    pub suites: BTreeMap<String, Properties>,
    /// Why the spool takes no more; the run is followed to its end all the same.
    broken: Option<io::Error>,
}

/// A case's position in the spool, and how it counts.
#[derive(Debug, Clone)]
struct SpooledCase {
    at: u64,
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
    /// It passed after it had failed; the message and text are those of the failure.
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
    /// Why it did not pass, in a line.
    pub message: &'a str,
    /// What readers of the report show of a failure first.
    pub text: &'a str,
    pub out: &'a str,
    pub err: &'a str,
    pub details: Option<&'a TestDetails>,
}

/// The contents of the report's header.
#[derive(Debug)]
pub struct Head<'a> {
    pub run_id: &'a str,
    pub started_at: jiff::Timestamp,
    /// How long it took.
    pub took: Duration,
}

impl Junit {
    /// A report for `path`. Fails if it could not be written later.
    pub async fn open(path: &Path) -> io::Result<Junit> {
        let target = Target::open(path).await?;
        match target.is_file() {
            true => refuse(&target, "the run has not ended, or was killed")?,
            // A stream takes only one document: its first line shows whether it takes anything.
            false => target.write(|to| to.write_all(DECLARATION.as_bytes()))?,
        }
        let spool = tempfile::tempfile().or_else(|_| tempfile::tempfile_in("."))?;
        let (end, cases, broken) = (0, BTreeMap::new(), None);
        Ok(Junit { target, spool: BufWriter::new(spool), end, cases, broken, suites: BTreeMap::new() })
    }

    /// Whether nothing else may be printed on standard output.
    pub fn is_on_standard_output(&self) -> bool {
        matches!(self.target, Target::StandardOutput(_))
    }

    /// Adds the case of task `number`; a second one for the same task changes nothing.
    pub fn add(&mut self, number: usize, line: &str, verdict: &TaskOutcome) {
        self.add_test(number, &test(line, verdict));
    }

    /// Adds test `number`; a second one of that number changes nothing.
    pub fn add_test(&mut self, number: usize, test: &Test<'_>) {
        if self.broken.is_some() || self.cases.contains_key(&number) {
            return;
        }
        let (case, text) = test.render(self.end);
        self.broken = self.spool.write_all(text.as_bytes()).err();

        self.end += case.bytes;
        self.cases.insert(number, case);
    }

    pub fn finish(mut self, head: &Head<'_>) -> io::Result<()> {
        let (written, begun) = match self.broken.take() {
            Some(error) => (Err(error), false),
            None => (self.write(head), true),
        };
        if let Err(error) = &written
            && (self.target.is_file() || !begun)
        {
            // The short one may fit where the long one did not.
            let _ = self.fail(&format!("the report can't be written: {error}"));
        }
        written
    }

    /// Writes a report that holds this error and nothing else.
    pub fn fail(&self, why: &str) -> io::Result<()> {
        refuse(&self.target, why)
    }

    fn write(&mut self, head: &Head<'_>) -> io::Result<()> {
        self.spool.flush()?;
        let (spool, cases) = (self.spool.get_mut(), self.cases.values().collect::<Vec<_>>());
        let sizes: Vec<usize> = cases.iter().flat_map(|case| &case.texts).map(Range::len).collect();
        let markup = self.end as usize - sizes.iter().sum::<usize>();
        let limit = fair_share(sizes, MAX_FILE_BYTES.saturating_sub(markup)).max(MIN_TEXT_BYTES);
        document(&self.target, head, &cases, &self.suites, |case, to| {
            let (mut xml, mut written) = (String::new(), 0);
            spool.seek(SeekFrom::Start(case.at))?;
            Read::take(&mut *spool, case.bytes).read_to_string(&mut xml)?;
            for long in case.texts.iter().filter(|text| text.len() > limit) {
                write!(to, "{}{}", &xml[written..long.start], shorten_escaped(&xml[long.clone()], limit))?;
                written = long.end;
            }
            to.write_all(&xml.as_bytes()[written..])
        })
    }
}

/// Removes the middle of escaped text that is longer than `limit`, without tearing an entity apart.
fn shorten_escaped(xml: &str, limit: usize) -> String {
    let outside_entity = |at: usize| {
        let before = &xml[..xml.floor_char_boundary(at)];
        before.rfind('&').filter(|start| !before[*start..].contains(';')).unwrap_or(before.len())
    };
    let half = (limit - CUT.len()) / 2;
    format!("{}{CUT}{}", &xml[..outside_entity(half)], &xml[outside_entity(xml.len() - half)..])
}

/// Overwrites an old report when the command line itself is refused, before there is a run.
pub fn refuse_old(path: PathBuf, why: &str) -> io::Result<()> {
    if path.is_file() { refuse(&Target::File(path), why) } else { Ok(()) }
}

/// One error instead of tests.
fn refuse(target: &Target, why: &str) -> io::Result<()> {
    let verdict = TaskOutcome { kind: Kind::Error("not_run"), ..TaskOutcome::unknown(why) };
    let test = test("holdfast", &verdict);
    let (case, text) = test.render(0);
    let head = Head { run_id: "holdfast", started_at: jiff::Timestamp::now(), took: Duration::ZERO };
    document(target, &head, &[&case], &BTreeMap::new(), |_, to| to.write_all(text.as_bytes()))
}

/// Writes a whole document, with a `<testsuite>` around the cases of each suite.
fn document(
    target: &Target,
    head: &Head<'_>,
    cases: &[&SpooledCase],
    of_suites: &BTreeMap<String, Properties>,
    mut write: impl FnMut(&SpooledCase, &mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let mut suites: BTreeMap<&str, Vec<&SpooledCase>> = BTreeMap::new();
    cases.iter().for_each(|case| suites.entry(&case.suite).or_default().push(case));
    if suites.is_empty() {
        suites.insert(DEFAULT_SUITE, Vec::new());
    }
    let of_run = [
        ("wall_seconds".to_owned(), format!("{:.3}", head.took.as_secs_f64())),
        ("run_id".to_owned(), head.run_id.to_owned()),
    ];
    let host = attribute(&program::machine::host_name());
    target.write(|to| {
        if target.is_file() {
            to.write_all(DECLARATION.as_bytes())?;
        }
        writeln!(to, r#"<testsuites name="holdfast" {}>"#, totals(cases))?;
        for (name, cases) in suites {
            writeln!(
                to,
                r#"<testsuite name="{}" timestamp="{}" hostname="{host}" skipped="{}" {}>"#,
                attribute(name),
                head.started_at.strftime("%Y-%m-%dT%H:%M:%SZ"),
                cases.iter().filter(|case| case.outcome == Outcome::Skipped).count(),
                totals(&cases),
            )?;
            writeln!(to, "{}", properties(of_run.iter().chain(of_suites.get(name).into_iter().flatten())))?;
            cases.iter().try_for_each(|case| write(case, to))?;
            writeln!(to, "</testsuite>")?;
        }
        writeln!(to, "</testsuites>")
    })
}

fn totals(cases: &[&SpooledCase]) -> String {
    let failures = cases.iter().filter(|case| matches!(case.outcome, Outcome::Failed(_))).count();
    let errors = cases.iter().filter(|case| matches!(case.outcome, Outcome::Error(_))).count();
    let seconds = cases.iter().fold(0.0, |sum, case| sum + case.seconds);
    format!(r#"tests="{}" failures="{failures}" errors="{errors}" time="{seconds:.3}""#, cases.len())
}

fn properties<'a>(all: impl Iterator<Item = &'a (String, String)>) -> String {
    let each = all.map(|(name, value)| {
        format!(r#"<property name="{}" value="{}"/>"#, attribute(name), attribute(value))
    });
    format!("<properties>{}</properties>", each.collect::<String>())
}

/// A task's line and verdict as a test.
fn test<'a>(line: &'a str, verdict: &'a TaskOutcome) -> Test<'a> {
    let (out, err) = (verdict.output.stdout.as_str(), verdict.output.stderr.as_str());
    Test {
        class: class_name(line),
        name: line,
        seconds: verdict.seconds,
        outcome: match verdict.kind {
            Kind::Passed => Outcome::Passed,
            Kind::Failed(kind) => Outcome::Failed(kind),
            Kind::Error(kind) => Outcome::Error(kind),
            Kind::Unknown => Outcome::Error("unknown"),
        },
        message: &verdict.message,
        text: if out.trim().is_empty() { err } else { out },
        out,
        err,
        details: None,
    }
}

impl Test<'_> {
    /// The case as XML, for the offset `at` of the spool.
    fn render(&self, at: u64) -> (SpooledCase, String) {
        let none = TestDetails::default();
        let details = self.details.unwrap_or(&none);
        let (name, class) = (attribute(self.name), attribute(&self.class));
        let mut xml = format!(r#"<testcase name="{name}" classname="{class}" time="{:.3}""#, self.seconds);
        for (key, value) in [("file", &details.file), ("line", &details.line)] {
            if !value.is_empty() {
                xml.push_str(&format!(r#" {key}="{}""#, attribute(value)));
            }
        }
        xml.push('>');
        if !details.properties.is_empty() {
            xml.push_str(&properties(details.properties.iter()));
        }
        let mut texts = Vec::new();
        let mut add = |before: &str, text: String, after: &str| {
            xml.push_str(before);
            texts.push(xml.len()..xml.len() + text.len());
            xml.extend([&text, after]);
        };
        let shown = |raw: &str| text(&output::shorten(raw, MAX_OUTPUT_BYTES).text);
        let failure = match self.outcome {
            Outcome::Passed | Outcome::Skipped => None,
            Outcome::Flaky => Some(("flakyFailure", "flaky")),
            Outcome::Failed(kind) => Some(("failure", kind)),
            Outcome::Error(kind) => Some(("error", kind)),
        };
        if let Some((element, kind)) = failure {
            add(&format!("<{element} message=\""), attribute(self.message), "\"");
            add(&format!(" type=\"{kind}\">"), shown(self.text), &format!("</{element}>"));
        } else if self.outcome == Outcome::Skipped {
            add("<skipped message=\"", attribute(self.message), "\"/>");
        }
        for (element, stream) in [("system-out", self.out), ("system-err", self.err)] {
            let is_in_failure = failure.is_some() && stream == self.text;
            if !stream.is_empty() && !is_in_failure {
                add(&format!("<{element}>"), shown(stream), &format!("</{element}>"));
            }
        }
        xml.push_str("</testcase>\n");
        let suite = if details.suite.is_empty() { DEFAULT_SUITE } else { &details.suite }.to_owned();
        (
            SpooledCase {
                at,
                bytes: xml.len() as u64,
                suite,
                texts,
                outcome: self.outcome,
                seconds: self.seconds,
            },
            xml,
        )
    }
}

/// The class that a pytest id names, file and classes joined by dots; `command` for other lines.
fn class_name(line: &str) -> String {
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

/// XML 1.0 has no way to write most control characters; they become `#x1B`, as pytest writes them.
fn allowed(c: char) -> bool {
    matches!(c, '\t' | '\n' | '\r' | ' '..='\u{7e}' | '\u{85}' | '\u{a0}'..='\u{fdcf}' | '\u{fdf0}'..='\u{fffd}')
        || (c >= '\u{10000}' && (u32::from(c) & 0xFFFE) != 0xFFFE)
}

fn text(raw: &str) -> String {
    escape(raw, false)
}

fn attribute(raw: &str) -> String {
    escape(raw, true)
}

fn escape(raw: &str, in_attribute: bool) -> String {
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
            c if allowed(c) => xml.push(c),
            c => xml.push_str(&format!("#x{:02X}", u32::from(c))),
        }
    }
    xml
}

#[cfg(test)]
#[path = "junit_tests.rs"]
mod tests;
