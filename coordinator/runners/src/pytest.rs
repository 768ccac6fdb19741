//! pytest, through a small plugin of ours (`holdfast_pytest.py`) that the user's own pytest loads.
//!
//! The plugin writes one JSON line for each thing it knows, as it happens. So a process that dies leaves the
//! verdicts of all tests before, and the name of the test that killed it.
//!
//! Collecting a suite often takes longer than running it. So the batches of a run can share a session: one process
//! collects, and each batch is a copy of it. A shell stands for the copy at the worker: it leads the process group
//! that the copy joins, lends it its output, and ends as the copy did.

use super::verdicts::settle;
use super::{
    Broken, Ended, ListError, Listed, Listing, Start, end_of, environment, failed_command, last_lines,
    program,
};
use api::run::{BatchResult, TestBatch, TestOutcome, TestResult};
use rustix::fs::{FileType, Mode, OFlags};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const PLUGIN: &str = include_str!("holdfast_pytest.py");
const REPORT: &str = "report.jsonl";
/// Where the process of a session hears of its batches.
const JOBS: &str = "jobs";
/// Where a copy says how it ended.
const ENDED: &str = "ended";
/// Stands for a copy: gives it the group to join and its outputs, and ends as it did. The last word is its processor
/// time. The outputs have numbers of their own, since `echo` puts the pipe in the place of the first for a moment.
const STAND_IN: &str = r#"exec 3>&1 4>&2
echo "$$ $1" >"$0/jobs"
read -r how what cpu_ms <"$1/ended"
echo "$cpu_ms" >"$1/cpu_ms"
[ "$how" = code ] && exit "$what"
ulimit -c 0
kill "-$what" $$"#;

/// Where the coverage is.
const COVERAGE: &str =
    "each batch measures its coverage; afterwards, `coverage combine .` joins it for `coverage report`";
/// Options with which pytest runs no test.
const ONLY_TELL: [&str; 8] =
    ["--collect-only", "--co", "--fixtures", "--markers", "--version", "-V", "--help", "-h"];
/// Why a test that was listed did not run.
const GONE: &str = "pytest does not find it again; a name that changes with each start can't be distributed";

/// One line of the plugin's report. Which fields are there says what it is.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Line {
    maxfail: Option<usize>,
    junit: Option<PathBuf>,
    covers: bool,
    broken: Option<String>,
    skipped: Option<String>,
    gone: Option<String>,
    unshareable: Option<String>,
    began: Option<String>,
    test: Option<String>,
    place: Option<String>,
    outcome: Option<TestOutcome>,
    seconds: f64,
    message: Option<String>,
    output: Option<String>,
}

fn lines(folder: &Path) -> Vec<Line> {
    let text = std::fs::read(folder.join(REPORT)).unwrap_or_default();
    // The last line may be cut off where the process died.
    String::from_utf8_lossy(&text).lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Writes the plugin and its job; gives the variables that make pytest find both.
fn install(folder: &Path, mut job: Value, python_path: Option<&str>) -> io::Result<BTreeMap<String, String>> {
    std::fs::write(folder.join("holdfast_pytest.py"), PLUGIN)?;
    job["folder"] = json!(folder);
    job["python_path"] = json!(python_path);
    job["report"] = json!(folder.join(REPORT));
    let file = folder.join("job.json");
    std::fs::write(&file, job.to_string())?;
    let path = match python_path {
        Some(path) => format!("{}:{path}", folder.display()),
        None => folder.display().to_string(),
    };
    Ok(BTreeMap::from([
        ("HOLDFAST_PYTEST".to_owned(), file.display().to_string()),
        ("PYTHONPATH".to_owned(), path),
    ]))
}

fn command(program: &Path, arguments: &[String]) -> Vec<String> {
    let own = ["-p".to_owned(), "holdfast_pytest".to_owned()];
    std::iter::once(program.display().to_string()).chain(own).chain(arguments.iter().cloned()).collect()
}

/// The tests that these arguments select.
pub fn list(
    program: &Path,
    arguments: &[String],
    cwd: &Path,
    folder: &Path,
    variables: Vec<(String, String)>,
) -> Result<Listing, ListError> {
    if let Some(option) = arguments.iter().find(|given| ONLY_TELL.contains(&given.as_str())) {
        return Err(ListError::Usage(format!("{option} runs no test: give it to pytest itself")));
    }
    let name = || program.display().to_string();
    let start = |source| ListError::Start { program: name(), source };
    let python_path = std::env::var("PYTHONPATH").ok();
    let env = install(folder, json!({ "does": "list" }), python_path.as_deref()).map_err(start)?;
    let command = command(program, arguments);
    let output = Command::new(&command[0])
        .args(&command[1..])
        .arg("--collect-only")
        .current_dir(cwd)
        .envs(variables)
        .envs(env)
        .stdin(Stdio::null())
        .output()
        .map_err(start)?;
    let lines = lines(folder);
    let listing = listing(lines);
    // 2: something could not be collected; 5: there is no test. Both are in the listing.
    let is_listed = matches!(output.status.code(), Some(0 | 2 | 5));
    if !is_listed
        || (listing.tests.is_empty() && listing.broken.is_empty() && output.status.code() == Some(2))
    {
        let printed = if output.stderr.is_empty() { &output.stdout } else { &output.stderr };
        let ended = output.status.to_string();
        return Err(ListError::Refused { program: name(), ended, output: end_of(printed) });
    }
    Ok(listing)
}

fn listing(lines: Vec<Line>) -> Listing {
    let mut listing = Listing::default();
    let mut places: HashMap<String, String> = HashMap::new();
    for line in lines {
        if let Some(place) = line.broken {
            let (message, output) = (line.message.unwrap_or_default(), line.output.unwrap_or_default());
            listing.broken.push(Broken { place, message, output });
        } else if let Some(test) = line.test {
            let place = line.place.unwrap_or_default();
            let first = places.entry(test.clone()).or_insert_with(|| place.clone());
            if *first == place {
                listing.tests.push(Listed { test, place });
            } else if listing.broken.iter().all(|broken| broken.place != place) {
                let message =
                    format!("its tests have the names of those in {first}: choose a --rootdir above both");
                listing.broken.push(Broken { place, message, output: String::new() });
            }
        } else if let Some(place) = line.skipped {
            listing.skipped.push((place, line.message.unwrap_or_default()));
        } else if line.covers {
            listing.remark = Some(COVERAGE);
        } else if let Some(max_failures) = line.maxfail {
            (listing.max_failures, listing.junit) = (max_failures, line.junit);
        }
    }
    listing
}

/// How to run a batch in a process of its own.
pub fn start(batch: &TestBatch, program: &Path, folder: &Path) -> io::Result<Start> {
    let mut files = batch.places.clone();
    files.dedup();
    process(batch, program, folder, json!({ "does": "run", "tests": batch.tests, "places": files }))
}

/// The process that collects for all batches with these arguments.
pub fn start_session(batch: &TestBatch, program: &Path, folder: &Path) -> io::Result<Start> {
    let jobs = folder.join(JOBS);
    fifo(&jobs)?;
    process(batch, program, folder, json!({ "does": "share", "jobs": jobs }))
}

/// How to run a batch as a copy of that process.
pub fn start_in(session: &Path, batch: &TestBatch, folder: &Path) -> io::Result<Start> {
    fifo(&folder.join(ENDED))?;
    let job = json!({ "report": folder.join(REPORT), "tests": batch.tests });
    std::fs::write(folder.join("job.json"), job.to_string())?;
    let [session, folder] = [session, folder].map(|path| path.display().to_string());
    Ok(Start {
        command: vec!["/bin/sh".into(), "-c".into(), STAND_IN.into(), session, folder],
        env: BTreeMap::new(),
    })
}

/// Asks the process of a session to end; one that is not there any more needs no word.
pub fn end_session(session: &Path) {
    let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    if let Ok(jobs) = rustix::fs::open(session.join(JOBS), flags, Mode::empty()) {
        let _ = rustix::io::write(jobs, b"end\n");
    }
}

fn fifo(at: &Path) -> io::Result<()> {
    Ok(rustix::fs::mknodat(rustix::fs::CWD, at, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?)
}

fn process(batch: &TestBatch, program: &Path, folder: &Path, job: Value) -> io::Result<Start> {
    let mut env = environment(batch);
    let around = program::environment(program, env.get("PATH").map(OsStr::new));
    env.extend(around);
    let python_path = env.get("PYTHONPATH").cloned().or_else(|| std::env::var("PYTHONPATH").ok());
    env.extend(install(folder, job, python_path.as_deref())?);
    Ok(Start { command: command(program, &batch.arguments), env })
}

/// The test that runs now: nothing is written behind the line that it has begun.
pub fn running(folder: &Path) -> Option<String> {
    let end = last_lines(&folder.join(REPORT))?;
    let line = end.strip_suffix('\n')?.rsplit('\n').next()?;
    serde_json::from_str::<Line>(line).ok()?.began
}

/// The verdicts of a batch.
pub fn read(batch: &TestBatch, folder: &Path, ended: &Ended) -> BatchResult {
    let mut tests: Vec<TestResult> = Vec::new();
    let mut failed = HashSet::new();
    let mut running = None;
    let mut broken = Vec::new();
    for line in lines(folder) {
        match line {
            Line { began: Some(test), .. } => running = Some(test),
            Line { test: Some(test), outcome: Some(outcome), .. } => {
                running = None;
                let Line { seconds, message, output, .. } = line;
                // Parameters can give two tests one name. The one that failed counts.
                if outcome.is_bad() {
                    failed.insert(test.clone());
                } else if failed.contains(&test) {
                    continue;
                }
                tests.push(TestResult { test, outcome, seconds, message, output, case: None });
            }
            Line { gone: Some(_), .. } if broken.is_empty() => broken.push(GONE.to_owned()),
            Line { broken: Some(place), .. } => {
                broken.push(format!("{place} can't be collected here: {}", line.message.unwrap_or_default()));
            }
            _ => {}
        }
    }
    tests.extend(running.map(|test| ended.while_running(test)));
    let why = if broken.is_empty() { failed_command("pytest", ended) } else { broken.join("; ") };
    let mut result = settle(batch, tests, &why);
    // Such as a search for leaks when all tests have ended.
    if result.error.is_none()
        && ended.code != Some(0)
        && !result.tests.iter().any(|test| test.outcome.is_bad())
    {
        result.error = Some(format!("no test failed, but {}", failed_command("pytest", ended)));
    }
    result
}

/// Why a session has ended before any batch could share it.
pub fn why_unshareable(session: &Path) -> Option<String> {
    lines(session).into_iter().find_map(|line| line.unshareable)
}

/// The names that pytest gives a test in its own JUnit file: class and test.
pub fn junit_names(test: &str) -> (String, String) {
    let (address, parameters) = match test.find('[') {
        Some(at) => test.split_at(at),
        None => (test, ""),
    };
    let mut names: Vec<String> = address.split("::").map(str::to_owned).collect();
    let file = names[0].replace('/', ".");
    names[0] = file.strip_suffix(".py").unwrap_or(&file).to_owned();
    let name = names.pop().unwrap_or_default() + parameters;
    (names.join("."), name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(tests: &[&str]) -> TestBatch {
        TestBatch { tests: tests.iter().map(|test| (*test).to_owned()).collect(), ..TestBatch::default() }
    }

    fn ended(text: &str) -> Ended {
        Ended { code: None, text: text.into(), output: "more\nusage\n".into() }
    }

    #[test]
    fn a_process_that_died_leaves_its_verdicts_and_the_name_of_the_culprit() {
        let folder = tempfile::tempdir().unwrap();
        let report = concat!(
            r#"{"began":"a"}"#,
            "\n",
            r#"{"test":"a","outcome":"passed","seconds":0.5,"message":null,"output":null}"#,
            "\n",
            r#"{"began":"b"}"#,
            "\n",
            r#"{"test":"b","outc"#,
        );
        std::fs::write(folder.path().join(REPORT), report).unwrap();
        let result = read(&batch(&["a", "b", "c"]), folder.path(), &ended("signal 11 (SIGSEGV)"));
        let outcomes: Vec<_> = result.tests.iter().map(|t| (t.test.as_str(), t.outcome)).collect();
        assert_eq!(outcomes, [("a", TestOutcome::Passed), ("b", TestOutcome::Error)]);
        assert!(result.tests[1].message.as_ref().unwrap().contains("SIGSEGV"));
        assert!(result.error.unwrap().starts_with("1 of 3 tests did not run"));
    }

    #[test]
    fn of_two_tests_with_one_name_the_one_that_failed_counts() {
        let folder = tempfile::tempdir().unwrap();
        let line = |outcome: &str| format!("{{\"test\":\"a\",\"outcome\":\"{outcome}\",\"seconds\":0.1}}\n");
        std::fs::write(folder.path().join(REPORT), line("failed") + &line("passed")).unwrap();
        let result = read(&batch(&["a"]), folder.path(), &ended("exit code 1"));
        assert_eq!((result.tests.len(), result.tests[0].outcome), (1, TestOutcome::Failed));
        let test = |place: &str| Line {
            test: Some("test_a.py::test".into()),
            place: Some(place.into()),
            ..Line::default()
        };
        let listed = listing(vec![test("x/test_a.py"), test("x/test_a.py"), test("y/test_a.py")]);
        assert_eq!((listed.tests.len(), listed.broken.len()), (2, 1));
        assert!(listed.broken[0].message.contains("x/test_a.py"), "{:?}", listed.broken);
    }

    #[test]
    fn an_error_after_the_last_test_is_no_success() {
        let folder = tempfile::tempdir().unwrap();
        let passed = "{\"test\":\"a\",\"outcome\":\"passed\",\"seconds\":0.1}\n";
        std::fs::write(folder.path().join(REPORT), passed).unwrap();
        let error = |code| {
            let ended = Ended { code, text: "exit code 1".into(), output: "2 files leaked".into() };
            read(&batch(&["a"]), folder.path(), &ended).error
        };
        assert_eq!(error(Some(0)), None);
        let ended = ended("signal 9 (SIGKILL)");
        let report = folder.path().join(REPORT);
        std::fs::write(&report, format!("{passed}{{\"began\":\"b\"}}\n")).unwrap();
        let result = read(&batch(&["a", "b"]), folder.path(), &ended);
        assert_eq!((result.tests.len(), result.error), (2, None), "the last test ended it");
        std::fs::write(&report, passed).unwrap();
        let said = "no test failed, but pytest: exit code 1; it said last: 2 files leaked";
        assert_eq!(error(Some(1)).as_deref(), Some(said));
    }

    #[test]
    fn a_copy_finds_its_outputs_and_its_end_becomes_that_of_its_stand_in() {
        let (session, folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fifo(&session.path().join(JOBS)).unwrap();
        let start = start_in(session.path(), &batch(&["a"]), folder.path()).unwrap();
        let mut command = Command::new(&start.command[0]);
        let mut stand_in = command.args(&start.command[1..]).stdout(Stdio::piped()).spawn().unwrap();
        let job = std::fs::read_to_string(session.path().join(JOBS)).unwrap();
        assert_eq!(job, format!("{} {}\n", stand_in.id(), folder.path().display()));
        let output = std::fs::read_link(format!("/proc/{}/fd/3", stand_in.id())).unwrap();
        assert!(output.to_string_lossy().starts_with("pipe:"), "{output:?}");
        std::fs::write(folder.path().join(ENDED), "code 3 70\n").unwrap();
        assert_eq!(stand_in.wait().unwrap().code(), Some(3));
        assert_eq!(std::fs::read_to_string(folder.path().join("cpu_ms")).unwrap(), "70\n");
    }

    #[test]
    fn the_test_that_runs_is_the_last_thing_written() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(running(folder.path()), None);
        let write = |text: &str| std::fs::write(folder.path().join(REPORT), text).unwrap();
        let long = format!("{{\"test\":\"a\",\"output\":\"{}\"}}\n", "x".repeat(20_000));
        write(&format!("{long}{{\"began\":\"b\"}}\n"));
        assert_eq!(running(folder.path()).as_deref(), Some("b"));
        write(&format!("{{\"began\":\"b\"}}\n{long}"));
        assert_eq!(running(folder.path()), None, "it has ended");
        write("{\"began\":\"b\"}\n{\"beg");
        assert_eq!(running(folder.path()), None, "half a line says nothing");
    }

    #[test]
    fn a_runner_that_never_started_gives_no_verdict() {
        let folder = tempfile::tempdir().unwrap();
        let result = read(&batch(&["a"]), folder.path(), &ended("exit code 4"));
        assert_eq!(result.tests, []);
        assert_eq!(
            result.error.unwrap(),
            "1 of 1 tests did not run, a first: pytest: exit code 4; it said last: usage"
        );
    }

    #[test]
    fn junit_has_pytests_own_names() {
        for (test, class, name) in [
            ("tests/test_cart.py::test_a", "tests.test_cart", "test_a"),
            (
                "tests/test_cart.py::TestTotals::test_a[x::y/z.py]",
                "tests.test_cart.TestTotals",
                "test_a[x::y/z.py]",
            ),
            ("README.rst::README.rst", "README.rst", "README.rst"),
        ] {
            assert_eq!(junit_names(test), (class.to_owned(), name.to_owned()), "{test}");
        }
    }
}
