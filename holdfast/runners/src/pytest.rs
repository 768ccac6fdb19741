//! pytest, through a plugin of ours (`python/holdfast_plugin`) that the user's own pytest loads.
//!
//! The plugin writes one JSON line for each thing it knows, as it happens. So a process that dies leaves the
//! verdicts of all tests before, and the name of the test that killed it.
//!
//! Collecting a suite often takes longer than running it. So the batches of a run can share a session: one
//! process collects, and each batch is a copy of it. A shell represents the copy to the worker: it leads the
//! process group that the copy joins, lends it its output, and ends as the copy did.
//!
//! A process that is told to stay runs batch after batch in one folder, as an xdist worker would. It keeps its session
//! fixtures in between, and its last job has no tests.

pub mod controller;

use super::outcomes::conclude;
use super::result::MAX_RESULT_BYTES;
use super::skips::SkipClues;
use super::{
    BatchContext, IdentityAndGroup, ListRequest, ListedTest, RunnerExit, Start, Supplement, environment,
    failed_command, last_lines, program,
};
use api::run::{BatchResult, TestBatch, TestResult};
use rustix::fs::{FileType, Mode, OFlags};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashSet};
use std::ffi::OsStr;
use std::io;
use std::path::Path;

macro_rules! sources {
    ($($file:literal),* $(,)?) => { &[$(($file, include_str!(concat!("../python/", $file)))),*] };
}

const PLUGIN: &[(&str, &str)] = sources![
    "holdfast_pytest.py",
    "holdfast_plugin/__init__.py",
    "holdfast_plugin/artifacts.py",
    "holdfast_plugin/batch.py",
    "holdfast_plugin/controller.py",
    "holdfast_plugin/environment.py",
    "holdfast_plugin/fixtures.py",
    "holdfast_plugin/groups.py",
    "holdfast_plugin/identity.py",
    "holdfast_plugin/interruption.py",
    "holdfast_plugin/junit.py",
    "holdfast_plugin/lifetime.py",
    "holdfast_plugin/nodes.py",
    "holdfast_plugin/passed.py",
    "holdfast_plugin/reads.py",
    "holdfast_plugin/reports.py",
    "holdfast_plugin/sharing.py",
    "holdfast_plugin/skips.py",
    "holdfast_plugin/wire.py"
];
/// Bytes of a result that a recording leaves free: in all, and for each verdict besides its name.
const RESERVED_BYTES: usize = 80 * 1024;
const VERDICT_BYTES: usize = 90;
const REPORT: &str = "report.jsonl";
/// Where the process of a session hears of its batches.
const JOBS: &str = "jobs";
/// Where a copy says how it ended.
const ENDED: &str = "ended";
/// The pipe, in its folder, to which a process that stays writes a byte after each batch.
pub const PAUSED: &str = "paused";
/// The pipe from which that process then waits to read a byte.
pub const RESUME: &str = "resume";
/// The file, in its folder, with the id of a process that tears its fixtures down and exits on SIGURG.
pub const PID_FILE: &str = "pid";
/// pytest's exit code for an internal error.
const INTERNAL_ERROR: i32 = 3;
/// The proxy for a copy: passes it the group to join and its outputs, and exits as it did. The last word is
/// its processor time. The outputs have separate descriptors, since `echo` briefly replaces the first with
/// the pipe.
const STAND_IN: &str = r#"exec 3>&1 4>&2
echo "$$ $1" >"$0/jobs"
read -r how what cpu_ms <"$1/ended"
echo "$cpu_ms" >"$1/cpu_ms"
[ "$how" = code ] && exit "$what"
ulimit -c 0
kill "-$what" $$"#;

/// One line of a batch's journal.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum BatchEvent {
    Began(String),
    /// The running test has not failed, and now tears down fixtures that it shares with earlier tests.
    EndsScope(String),
    Ended(Option<TestResult>),
    /// The test that is about to end was skipped.
    Skipping(SkipClues),
    /// The seconds that shared fixtures took during the test that is about to end, or after the last test.
    Fixtures(BTreeMap<String, f64>),
    Recorded(String),
    Read(crate::VariableReads),
    Deferred(bool),
    /// Why tests can't run.
    Trouble(String),
    /// `pytest.exit` or an interrupt.
    Exited(String),
    Unshareable(String),
    /// The session is over, and pytest means to exit with this code.
    Finished(i32),
}

fn journal<Event: DeserializeOwned>(folder: &Path) -> Vec<Event> {
    let text = std::fs::read(folder.join(REPORT)).unwrap_or_default();
    // The last line may be cut off if the process died.
    String::from_utf8_lossy(&text).lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Writes the plugin and its job; returns the variables that make pytest find both.
fn install(folder: &Path, mut job: Value, python_path: Option<&str>) -> io::Result<BTreeMap<String, String>> {
    std::fs::create_dir(folder.join("holdfast_plugin"))?;
    PLUGIN.iter().try_for_each(|(file, source)| std::fs::write(folder.join(file), source))?;
    job["folder"] = json!(folder);
    job["python_path"] = json!(python_path);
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

/// What the plugin needs to run a batch.
fn job(batch: &TestBatch, folder: &Path, slot: u64) -> io::Result<Value> {
    let BatchContext { from_controller, whole_group: mut tests, identities_and_groups, stays, .. } =
        BatchContext::of(batch).map_err(io::Error::other)?;
    let is_repeat = !tests.is_empty();
    if tests.is_empty() {
        let places = if batch.places.is_empty() { &batch.tests } else { &batch.places };
        tests.extend(
            batch
                .tests
                .iter()
                .zip(places)
                .map(|(test, place)| ListedTest { test: test.clone(), place: place.clone() }),
        );
    }

    let asked: HashSet<&String> = batch.tests.iter().collect();
    let identities_and_groups =
        identities_and_groups.into_iter().chain(std::iter::repeat_with(IdentityAndGroup::default));
    let tests = tests.iter().zip(identities_and_groups).map(|(listed, IdentityAndGroup { identity, group })| {
        let ListedTest { test, place } = listed;
        json!({ "name": test, "place": place, "identity": identity, "group": group, "is_asked": asked.contains(test) })
    });

    let verdicts = json!(batch.tests).to_string().len() + batch.tests.len() * VERDICT_BYTES;
    Ok(json!({
        "role": "batch",
        "folder": folder,
        "tests": tests.collect::<Value>(),
        "run": from_controller,
        "worker_number": slot,
        "stays": stays,
        "is_repeat": is_repeat,
        // Base64 takes the rest.
        "recording_bytes": (MAX_RESULT_BYTES - RESERVED_BYTES).saturating_sub(verdicts) * 7 / 10,
    }))
}

/// How to run a batch in its own process.
pub fn start(batch: &TestBatch, program: &Path, folder: &Path, slot: u64) -> io::Result<Start> {
    process(batch, program, folder, job(batch, folder, slot)?)
}

/// The process that collects for all batches with these arguments.
pub fn start_session(batch: &TestBatch, program: &Path, folder: &Path) -> io::Result<Start> {
    fifo(&folder.join(JOBS))?;
    let has_controller = BatchContext::of(batch).map_err(io::Error::other)?.slot_count > 0;
    process(batch, program, folder, json!({ "role": "shared", "has_controller": has_controller }))
}

/// The process that describes the client's environment.
pub fn describe_on_client(request: &ListRequest, folder: &Path) -> io::Result<Start> {
    let job = json!({ "role": "describe", "modules": null });
    let env = install(folder, job, request.variable("PYTHONPATH").as_deref())?;
    Ok(Start { command: command(&request.program, &request.arguments), env })
}

/// The process that describes a worker's environment, and says where it finds these modules.
pub fn describe_on_worker(
    batch: &TestBatch,
    program: &Path,
    modules: Vec<&String>,
    folder: &Path,
) -> io::Result<Start> {
    process(batch, program, folder, json!({ "role": "describe", "modules": modules }))
}

/// How to run a batch as a copy of the process that has collected.
pub fn start_in(session: &Path, batch: &TestBatch, folder: &Path, slot: u64) -> io::Result<Start> {
    fifo(&folder.join(ENDED))?;
    let job = job(batch, folder, slot)?;
    std::fs::write(folder.join("job.json"), job.to_string())?;
    let [session, folder] = [session, folder].map(|path| path.display().to_string());
    Ok(Start {
        command: vec!["/bin/sh".into(), "-c".into(), STAND_IN.into(), session, folder],
        env: BTreeMap::new(),
    })
}

/// Replaces the job and the journal of a process that has paused.
pub fn resume(
    batch: &TestBatch,
    folder: &Path,
    slot: u64,
    variables: &BTreeMap<String, String>,
) -> io::Result<()> {
    let mut job = job(batch, folder, slot)?;
    job["variables"] = json!(variables);
    std::fs::write(folder.join(REPORT), "")?;
    std::fs::write(folder.join("job.json"), job.to_string())
}

/// Asks the process of a session to end. Does nothing if it has already ended.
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

/// The test that is running now, if the journal's last line says that one has begun.
pub fn running(folder: &Path) -> Option<String> {
    let end = last_lines(&folder.join(REPORT))?;
    let line = end.strip_suffix('\n')?.rsplit('\n').next()?;
    match serde_json::from_str(line).ok()? {
        BatchEvent::Began(test) | BatchEvent::EndsScope(test) => Some(test),
        _ => None,
    }
}

/// Whether the batch has come as far as its first test. Before that, its journal has at most one record about the worker.
pub fn has_begun(folder: &Path) -> bool {
    last_lines(&folder.join(REPORT)).is_some_and(|end| end.lines().count() > 1)
}

/// The verdicts of a batch.
pub(crate) fn read(
    batch: &TestBatch,
    folder: &Path,
    ended: &RunnerExit,
    supplement: &mut Supplement,
    skip_clues: &mut Vec<SkipClues>,
) -> BatchResult {
    let mut tests = Vec::new();
    let mut failed = HashSet::new();
    let mut running = None;
    let mut trouble = None;
    let mut finished = None;
    // Whether the process ended under a test, or on a test's request.
    let mut is_explained = false;

    for event in journal(folder) {
        match event {
            BatchEvent::Began(test) => running = Some(test),
            BatchEvent::EndsScope(test) => supplement.no_rerun.push(test),
            BatchEvent::Ended(verdict) => {
                running = None;
                // An older client lists namesakes as one test. The one that failed counts.
                let Some(verdict) = verdict.filter(|verdict| !failed.contains(&verdict.test)) else {
                    continue;
                };
                failed.extend(verdict.outcome.is_bad().then(|| verdict.test.clone()));
                tests.push(verdict);
            }
            BatchEvent::Skipping(clues) => skip_clues.push(clues),
            BatchEvent::Fixtures(spent) => {
                for (name, seconds) in spent {
                    *supplement.fixtures.entry(name).or_default() += seconds;
                }
            }
            BatchEvent::Recorded(chunk) => supplement.recording.push(chunk),
            BatchEvent::Read(reads) => supplement.reads.merge(&reads),
            BatchEvent::Deferred(has_deferred) => supplement.has_deferred = has_deferred,
            BatchEvent::Trouble(why) | BatchEvent::Unshareable(why) => {
                is_explained |= running.is_some();
                tests.extend(running.take().map(|test| ended.died_in(test, &why, supplement)));
                trouble.get_or_insert(why);
            }
            BatchEvent::Exited(why) => {
                tests.extend(running.take().map(|test| ended.error(&test, why.clone())));
                // Before the first test, it may concern this worker alone.
                supplement.stop_reason = (!tests.is_empty()).then(|| why.clone());
                is_explained |= !tests.is_empty();
                trouble = Some(why);
            }
            BatchEvent::Finished(code) => finished = Some(code),
        }
    }

    is_explained |= running.is_some() || ended.code == Some(0);
    is_explained |=
        !failed.is_empty() && finished.is_some_and(|code| ended.code == Some(code) && code != INTERNAL_ERROR);
    tests.extend(running.map(|test| ended.while_running(test, supplement)));

    let how = trouble.unwrap_or_else(|| failed_command("pytest", ended));
    // If no test began, the trouble may be this worker's alone.
    let never_began = tests.is_empty() && !batch.tests.is_empty();
    conclude(batch, tests, &how, (!is_explained && !never_began).then(|| how.clone()), supplement)
}

/// Why a session has ended before any batch could share it.
pub fn why_unshareable(session: &Path) -> Option<String> {
    journal(session).into_iter().find_map(|event| match event {
        BatchEvent::Unshareable(why) => Some(why),
        _ => None,
    })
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
    use api::run::TestOutcome;
    use std::process::{Command, Stdio};

    fn read(batch: &TestBatch, folder: &Path, ended: &RunnerExit) -> BatchResult {
        super::read(batch, folder, ended, &mut Supplement::default(), &mut Vec::new())
    }

    fn line(outcome: &str) -> String {
        format!("{}\n", json!({"ended": {"test": "a", "outcome": outcome, "seconds": 0.1}}))
    }

    fn batch(tests: &[&str]) -> TestBatch {
        TestBatch { tests: tests.iter().map(|test| (*test).to_owned()).collect(), ..TestBatch::default() }
    }

    fn ended(text: &str) -> RunnerExit {
        RunnerExit { code: None, signal: None, text: text.into(), output: "more\nusage\n".into() }
    }

    #[test]
    fn a_process_that_died_leaves_its_verdicts_and_the_name_of_the_culprit() {
        let folder = tempfile::tempdir().unwrap();
        let report = concat!(
            r#"{"began":"a"}"#,
            "\n",
            r#"{"ended":{"test":"a","outcome":"passed","seconds":0.5}}"#,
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
    fn a_batch_names_its_only_test_only_while_that_runs() {
        let folder = tempfile::tempdir().unwrap();
        let mut journal = String::new();

        for (event, expected) in [
            (json!({"recorded": ""}), "starting pytest and collecting the tests"),
            (json!({"began": "a"}), "a"),
            (json!({"ended": null}), "between two tests, or ending pytest"),
        ] {
            journal += &format!("{event}\n");
            std::fs::write(folder.path().join(REPORT), &journal).unwrap();
            assert_eq!(crate::Runner::Pytest.activity(&batch(&["a"]), folder.path()), expected);
        }
    }

    #[test]
    fn of_two_tests_with_one_name_the_one_that_failed_counts() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(REPORT), line("failed") + &line("passed")).unwrap();
        let result = read(&batch(&["a"]), folder.path(), &ended("exit code 1"));
        assert_eq!((result.tests.len(), result.tests[0].outcome), (1, TestOutcome::Failed));
    }

    #[test]
    fn an_error_after_the_last_test_is_no_success() {
        let folder = tempfile::tempdir().unwrap();
        let passed = &line("passed");
        std::fs::write(folder.path().join(REPORT), passed).unwrap();
        let error = |code| {
            let ended = RunnerExit {
                code,
                signal: None,
                text: "exit code 1".into(),
                output: "2 files leaked".into(),
            };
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
        let start = start_in(session.path(), &batch(&["a"]), folder.path(), 0).unwrap();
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
    fn a_crash_is_described_by_its_error_and_not_by_its_stack() {
        let output =
            "..Fatal Python error: Aborted\n\nCurrent thread 0x7f:\n  File \"pytest\", line 3\n".into();
        let exit = RunnerExit { output, ..ended("signal 6") };

        assert_eq!(exit.describe(), "signal 6; Python's fatal error: Aborted");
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
