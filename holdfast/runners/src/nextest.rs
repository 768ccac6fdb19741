//! `cargo nextest`: lists and runs the tests itself, one process a test.
//!
//! A test is named as nextest prints it: the binary's id and the test. Each worker builds what it lacks, since
//! nextest does; on the machine where the suite was listed nothing is left to build. The events that nextest prints
//! as JSON are read, so that a batch that was ended early leaves its verdicts and the test that ran.

use super::cargo::panic_message;
use super::outcomes::{blame_runner, settle};
use super::{
    ListError, ListedTest, Listing, RunnerExit, Start, Supplement, environment, failed_command, last_lines,
    nextest_config,
};
use api::run::{BatchResult, TestBatch, TestOutcome, TestResult};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

const EVENTS: &str = "events.jsonl";
/// Between a binary's id and the test.
const SEPARATOR: char = ' ';
/// Between the id of a binary, as filters have it, and its name in the events.
const PLACE_SEPARATOR: char = '\n';
/// The longest filter; the system takes 128 KiB an argument.
const MAX_FILTER_BYTES: usize = 100 * 1024;

/// Options of `run` that `list` does not know, with their number of values.
const OF_RUN: [(&str, usize); 18] = [
    ("-j", 1),
    ("--test-threads", 1),
    ("--retries", 1),
    ("--flaky-result", 1),
    ("--fail-fast", 0),
    ("--no-fail-fast", 0),
    ("--max-fail", 1),
    ("--no-tests", 1),
    ("--no-capture", 0),
    ("--failure-output", 1),
    ("--success-output", 1),
    ("--status-level", 1),
    ("--final-status-level", 1),
    ("--no-output-indent", 0),
    ("--hide-progress-bar", 0),
    ("--no-input-handler", 0),
    ("--max-progress-running", 1),
    ("--show-progress", 1),
];
/// What a batch chooses instead: its tests, one at a time, to their end.
const OF_THE_WHOLE_RUN: [(&str, usize); 9] = [
    ("-j", 1),
    ("--test-threads", 1),
    ("--fail-fast", 0),
    ("--no-fail-fast", 0),
    ("--max-fail", 1),
    ("--no-tests", 1),
    ("-E", 1),
    ("--filterset", 1),
    ("--partition", 1),
];

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Suites {
    rust_suites: BTreeMap<String, Suite>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Suite {
    package_name: String,
    binary_name: String,
    #[serde(default)]
    testcases: BTreeMap<String, Case>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Case {
    filter_match: Match,
}

#[derive(Deserialize)]
struct Match {
    status: String,
}

#[derive(Deserialize)]
struct Event {
    #[serde(rename = "type")]
    kind: String,
    event: String,
    #[serde(default)]
    name: String,
    #[serde(default)]
    exec_time: f64,
    #[serde(default)]
    stdout: String,
    #[serde(default)]
    reason: Option<String>,
    /// Set in the events of a suite.
    nextest: Option<Binary>,
}

#[derive(Deserialize)]
struct Binary {
    #[serde(rename = "crate")]
    package: String,
    test_binary: String,
    kind: String,
}

impl Binary {
    fn id(self) -> String {
        let Binary { package, test_binary, kind } = self;
        match kind.as_str() {
            "lib" | "proc-macro" => package,
            "test" => format!("{package}::{test_binary}"),
            _ => format!("{package}::{kind}/{test_binary}"),
        }
    }
}

/// The arguments without these options.
fn without(arguments: &[String], options: &[(&str, usize)]) -> Vec<String> {
    let mut kept = Vec::new();
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        if argument == "--" {
            kept.push(argument.clone());
            kept.extend(rest.cloned());
            break;
        }
        let name = argument.split_once('=').map_or(argument.as_str(), |(name, _)| name);
        match options.iter().find(|(option, _)| *option == name) {
            // `--name=value` and `--name value`.
            Some((_, values)) if name == argument => drop(rest.by_ref().take(*values).count()),
            Some(_) => {}
            // `-j4`
            None if options
                .iter()
                .any(|(short, values)| short.len() == 2 && *values == 1 && argument.starts_with(short)) => {}
            None => kept.push(argument.clone()),
        }
    }
    kept
}

/// Builds the test binaries and lists the tests that these arguments select.
pub fn list(program: &Path, arguments: &[String], cwd: &Path) -> Result<Listing, ListError> {
    let name = || format!("{} nextest list", program.display());
    let listed = Command::new(program)
        .args(["nextest", "list", "--message-format", "json"])
        .args(without(arguments, &OF_RUN))
        .current_dir(cwd)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|source| ListError::Start { program: name(), source })?;
    let refused =
        |output: String| ListError::Refused { program: name(), ended: listed.status.to_string(), output };
    if !listed.status.success() {
        return Err(refused("nextest says above why".to_owned()));
    }
    let suites: Suites = serde_json::from_slice(&listed.stdout)
        .map_err(|e| refused(format!("its list can't be read: {e}")))?;
    let mut listing = Listing {
        max_failures: max_failures(arguments),
        junit: nextest_config::junit_path(program, arguments, cwd),
        ..Listing::default()
    };
    for (id, suite) in suites.rust_suites {
        let place = format!("{id}{PLACE_SEPARATOR}{}::{}", suite.package_name, suite.binary_name);
        let chosen = suite.testcases.iter().filter(|(_, case)| case.filter_match.status == "matches");
        let test =
            |name: &String| ListedTest { test: format!("{id}{SEPARATOR}{name}"), place: place.clone() };
        listing.tests.extend(chosen.map(|(name, _)| test(name)));
    }
    Ok(listing)
}

/// After how many failures the run is to end; 0 for none. Without a word on it everything runs, other than by nextest's
/// own default: the workers are there to find all failures at once.
fn max_failures(arguments: &[String]) -> usize {
    let ends = |(at, argument): (usize, &String)| match argument.split_once('=') {
        Some(("--max-fail", limit)) => limit.split(':').next()?.parse().ok(),
        None if argument == "--fail-fast" => Some(1),
        None if argument == "--max-fail" => arguments.get(at + 1)?.split(':').next()?.parse().ok(),
        _ => None,
    };
    arguments.iter().take_while(|argument| *argument != "--").enumerate().find_map(ends).unwrap_or(0)
}

/// Runs the batch's tests one after the other.
pub fn start(batch: &TestBatch, program: &Path, folder: &Path) -> io::Result<Start> {
    let mut command: Vec<String> = ["/bin/sh", "-c", "exec \"$@\" >\"$0\""].map(str::to_owned).into();
    command.push(folder.join(EVENTS).display().to_string());
    command.push(program.display().to_string());
    let own = [
        "nextest",
        "run",
        "--message-format",
        "libtest-json-plus",
        "--no-fail-fast",
        "-j1",
        "--no-tests=pass",
    ];
    command.extend(own.map(str::to_owned));
    for filter in filters(batch) {
        command.extend(["-E".to_owned(), filter]);
    }
    command.extend(without(&batch.arguments, &OF_THE_WHOLE_RUN));
    let mut env = environment(batch);
    env.insert("NEXTEST_EXPERIMENTAL_LIBTEST_JSON".into(), "1".into());
    Ok(Start { command, env })
}

/// Expressions that together select the tests of the batch and no other.
fn filters(batch: &TestBatch) -> Vec<String> {
    let mut filters: Vec<(String, String)> = Vec::new();
    for test in &batch.tests {
        let (binary, name) = test.split_once(SEPARATOR).unwrap_or((test, ""));
        let one = format!("test(={})", escaped(name));
        match filters.last_mut() {
            Some((last, tests)) if last == binary && tests.len() + one.len() < MAX_FILTER_BYTES => {
                tests.push_str(" | ");
                tests.push_str(&one);
            }
            _ => filters.push((binary.to_owned(), one)),
        }
    }
    filters.into_iter().map(|(id, tests)| format!("binary_id(={}) & ({tests})", escaped(&id))).collect()
}

fn escaped(name: &str) -> String {
    name.replace('\\', r"\\").replace(')', r"\)").replace(',', r"\,")
}

fn events(folder: &Path) -> Vec<Event> {
    let text = std::fs::read(folder.join(EVENTS)).unwrap_or_default();
    String::from_utf8_lossy(&text).lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// The tests by their names in the events, when a library and a program of one package look alike.
fn by_event(batch: &TestBatch) -> BTreeMap<String, Vec<&str>> {
    let mut tests: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (place, test) in batch.places.iter().zip(&batch.tests) {
        let binary = place.split_once(PLACE_SEPARATOR).map_or(place.as_str(), |(_, binary)| binary);
        let name = test.split_once(SEPARATOR).map_or("", |(_, name)| name);
        tests.entry(format!("{binary}${name}")).or_default().push(test);
    }
    tests
}

/// The test that runs now.
pub fn running(batch: &TestBatch, folder: &Path) -> Option<String> {
    let end = last_lines(&folder.join(EVENTS))?;
    let last: Event = serde_json::from_str(end.strip_suffix('\n')?.rsplit('\n').next()?).ok()?;
    by_event(batch)
        .get(&last.name)?
        .first()
        .filter(|_| last.event == "started")
        .map(|test| (*test).to_owned())
}

/// The verdicts that nextest printed.
pub fn read(
    batch: &TestBatch,
    folder: &Path,
    ended: &RunnerExit,
    supplement: &mut Supplement,
) -> BatchResult {
    let names = by_event(batch);
    let mut tests = Vec::new();
    let mut running = None;
    let mut binary = String::new();
    for event in events(folder) {
        if event.kind != "test" {
            binary = event.nextest.map(Binary::id).unwrap_or_default();
            continue;
        }
        // After a retry, the name ends with the number of the attempt.
        let retried = event.name.rsplit_once('#').filter(|_| !names.contains_key(&event.name));
        let alike =
            names.get(retried.map_or(event.name.as_str(), |(name, _)| name)).map_or(&[][..], Vec::as_slice);
        let asked =
            alike.iter().find(|test| alike.len() == 1 || test.split(SEPARATOR).next() == Some(&binary));
        let test = asked.map_or(event.name.clone(), |name| (*name).to_owned());
        if retried.is_some() {
            supplement.details.entry(test.clone()).or_default().was_rerun = true;
        }
        let outcome = match event.event.as_str() {
            "started" => {
                running = asked.map(|_| test);
                continue;
            }
            "ok" => TestOutcome::Passed,
            // Listed tests are never ignored: this is a namesake in another binary.
            "ignored" => continue,
            _ => TestOutcome::Failed,
        };
        running = None;
        let is_bad = outcome == TestOutcome::Failed;
        let message = is_bad.then(|| event.reason.unwrap_or_else(|| panic_message(&event.stdout)));
        let output = Some(event.stdout).filter(|text| is_bad && !text.is_empty());
        tests.push(TestResult { test, outcome, seconds: event.exec_time, message, output, case: None });
    }
    // Of the tests that a filter leaves out, only the beginning is printed.
    if let Some(test) = running.filter(|_| ended.code.is_none()) {
        tests.push(ended.while_running(test));
    }
    let how = failed_command("cargo nextest", ended);
    let mut result = settle(batch, tests, &how);
    if ended.code != Some(0) {
        blame_runner(&mut result, &how);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(binary: &str, tests: &[&str]) -> TestBatch {
        TestBatch {
            places: tests.iter().map(|_| format!("{binary}\n{binary}")).collect(),
            tests: tests.iter().map(|test| format!("{binary} {test}")).collect(),
            ..TestBatch::default()
        }
    }

    #[test]
    fn nextests_events_become_verdicts_and_the_test_that_ran_last_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let printed = r#"{"type":"suite","event":"started","test_count":2}
{"type":"test","event":"started","name":"sample::sample$left_out"}
{"type":"test","event":"started","name":"sample::other$a"}
{"type":"test","event":"ok","name":"sample::other$a","exec_time":0.25}
{"type":"test","event":"started","name":"sample::other$b"}
{"type":"test","event":"failed","name":"sample::other$b","exec_time":0.5,"stdout":"\nthread 'b' (2) panicked at x.rs:1:40:\nthe reason\nmore"}
{"type":"test","event":"started","name":"sample::other$c"}
{"type":"te"#;
        std::fs::write(folder.path().join(EVENTS), printed).unwrap();
        let batch = batch("sample::other", &["a", "b", "c", "d"]);
        let ended = RunnerExit { code: None, text: "ended by signal 9".into(), output: String::new() };
        let result = read(&batch, folder.path(), &ended, &mut Supplement::default());
        let seen: Vec<_> = result.tests.iter().map(|t| (t.test.as_str(), t.outcome, t.seconds)).collect();
        use TestOutcome::{Error, Failed, Passed};
        let expected = [
            ("sample::other a", Passed, 0.25),
            ("sample::other b", Failed, 0.5),
            ("sample::other c", Error, 0.0),
        ];
        assert_eq!(seen, expected);
        assert_eq!(result.tests[1].message.as_deref(), Some("the reason"));
        assert!(result.error.unwrap().starts_with("1 of 4 tests did not run, sample::other d first: "));
    }

    #[test]
    fn filters_select_by_binary_and_exact_name() {
        let mut batch = batch("p", &["a::b", "odd (x, y)\\"]);
        batch.tests.push("p::t a::b".to_owned());
        assert_eq!(
            filters(&batch),
            [r"binary_id(=p) & (test(=a::b) | test(=odd (x\, y\)\\))", "binary_id(=p::t) & (test(=a::b))"]
        );
    }

    #[test]
    fn each_command_gets_the_options_that_it_knows() {
        let all: Vec<String> =
            "--retries 2 -j4 --fail-fast -E test(x) --no-tests=pass -p a name -- --skip -j"
                .split(' ')
                .map(str::to_owned)
                .collect();
        assert_eq!(without(&all, &OF_RUN).join(" "), "-E test(x) -p a name -- --skip -j");
        assert_eq!((max_failures(&all), max_failures(&["--max-fail=3:immediate".to_owned()])), (1, 3));
        assert_eq!(without(&all, &OF_THE_WHOLE_RUN).join(" "), "--retries 2 -p a name -- --skip -j");
    }
}
