//! `holdfast test` with the real runners: each test once, with its runner's own verdict, whatever happens to it.

use api::run::{RunRecord, RunTestPage, TestOutcome};
use api::worker::WorkerList;
use client::{Client, Repeat};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use testbed::binaries::Binaries;
use testbed::{Cluster, runtime};

const LIMIT: Duration = Duration::from_secs(60);

/// pytest, as `./dev test` installs it. None if it is missing, which CI does not allow.
fn pytest() -> Option<PathBuf> {
    let found = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.tools/pytest/bin");
    if found.join("pytest").is_file() {
        return found.canonicalize().ok();
    }
    testbed::skip::outside_ci("pytest is missing; `./dev test` installs it");
    None
}

/// Runs a suite as a user does, in the project's folder, with this folder before everything in PATH.
fn test(cluster: &Cluster, project: &Path, first_in_path: &Path, arguments: &[&str]) -> Output {
    command(cluster, project, first_in_path, arguments).output().unwrap()
}

fn command(cluster: &Cluster, project: &Path, first_in_path: &Path, arguments: &[&str]) -> Command {
    let path = format!("{}:{}", first_in_path.display(), std::env::var("PATH").unwrap_or_default());
    let mut command = Command::new(Binaries::find().unwrap().path("holdfast").unwrap());
    command
        .args(["test", "--junit", "report.xml"])
        .args(arguments)
        .current_dir(project)
        .env("PATH", path)
        .env("HOLDFAST_COORDINATORS", cluster.addresses().join(","))
        .env("XDG_CACHE_HOME", project.join("cache"))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

const HARD: &str = r#"
import os, signal, pytest

@pytest.mark.parametrize("x", ["a b", "q'\"`$(id)", "ü🙂", "[x]::y", "z" * 10_000, ""])
def test_names(x): pass

@pytest.mark.parametrize("x", [object()], ids=repr)
def test_address(x): pass

def test_hangs():
    import time
    time.sleep(600)

def test_exits(): os._exit(0)

def test_dies(): os.kill(os.getpid(), signal.SIGSEGV)

def test_fails():
    print("seen before")
    assert 1 == 2, "the reason"

def test_flaky():
    if not os.path.exists("seen.log"):
        open("seen.log", "w").close()
        assert False, "only the first time"

@pytest.mark.skip(reason="not here")
def test_skipped(): pass

def test_environment(): assert os.environ["GREETING"] == "hi" and "PYTHONPATH" not in os.environ
"#;

#[test]
fn a_pytest_suite_has_its_runners_verdicts_whatever_happens_to_a_test() {
    runtime().block_on(async {
        let Some(folder) = pytest() else { return };
        let mut cluster = Cluster::start(1).await.unwrap();
        cluster.start_worker("", 2).await.unwrap();
        let project = tempfile::tempdir().unwrap();
        std::fs::write(project.path().join("test_hard.py"), HARD).unwrap();
        std::fs::write(project.path().join("test_broken.py"), "import nothing_of_that_name\n").unwrap();
        let ran = test(
            &cluster,
            project.path(),
            &folder,
            &["--env", "GREETING=hi", "--stuck-after-seconds", "4", "pytest", "-q"],
        );
        let (out, err) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
        assert_eq!(ran.status.code(), Some(1), "{out}{err}");
        let end = "8 passed, 1 failed, 3 with an error, 1 flaky, 1 skipped, 1 not collected in ";
        assert!(out.contains(end), "{out}{err}");
        for said in [
            "ERROR  test_broken.py   can't be collected: ModuleNotFoundError",
            "test_hard.py::test_dies   the runner ended while this test ran: ended by signal 11 (SIGSEGV)",
            "test_hard.py::test_hangs   the runner ended while this test ran: stopped after 4 s of silence",
            "test_hard.py::test_exits   the runner ended while this test ran: exit code 0",
            "FAILED test_hard.py::test_fails   AssertionError: the reason",
            "FLAKY  test_hard.py::test_flaky   passed on worker-1 after failing on the same worker",
        ] {
            assert!(err.contains(said), "{said}\nis not in\n{err}");
        }
        assert!(out.contains("seen before"), "{out}");
        let report = std::fs::read_to_string(project.path().join("report.xml")).unwrap();
        assert!(report.contains(r#"tests="15" failures="1" errors="4""#), "{report}");
        assert!(report.contains(r#"<testcase name="test_names[a b]" classname="test_hard""#), "{report}");
        assert!(report.contains(r#"<skipped message="Skipped: not here"/>"#), "{report}");
        // A selection is the runner's own, and a green one ends with 0.
        let ran =
            test(&cluster, project.path(), &folder, &["pytest", "test_hard.py", "-k", "names or skipped"]);
        let out = String::from_utf8_lossy(&ran.stdout);
        assert!(ran.status.success() && out.contains("\n6 passed, 1 skipped in "), "{out}");
    });
}

#[test]
fn a_cargo_project_is_built_once_and_its_programs_run_in_batches() {
    runtime().block_on(async {
        let mut cluster = Cluster::start(1).await.unwrap();
        cluster.start_worker("", 2).await.unwrap();
        let project = tempfile::tempdir().unwrap();
        let manifest = "[package]\nname = \"sample\"\nversion = \"0.1.0\"\nedition = \"2021\"\n[workspace]\n";
        let many = String::from_iter((0..40).map(|number| format!("#[test] fn t{number}() {{}}\n")));
        let library = format!("{many}#[test] #[ignore = \"slow\"] fn ignored() {{}}\n");
        let notes = tempfile::tempdir().unwrap();
        let count_build = format!(
            "fn main() {{ std::fs::write(format!(\"{}/{{}}\", std::process::id()), \"\").unwrap(); \
             println!(\"cargo:rerun-if-changed=build.rs\") }}\n",
            notes.path().display()
        );
        let other = "#[test] fn three() { assert_eq!(1, 2, \"the reason\") }\n#[test] #[should_panic] fn four() { panic!() }\n";
        let files = [("Cargo.toml", manifest), ("build.rs", &count_build), ("src/lib.rs", &library), ("tests/other.rs", other)];
        for (name, text) in files {
            let file = project.path().join(name);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        let ran = test(&cluster, project.path(), Path::new("."), &["cargo", "--offline"]);
        let (out, err) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
        assert_eq!(ran.status.code(), Some(1), "{out}{err}");
        assert!(out.contains("41 passed, 1 failed, 1 skipped in "), "{out}{err}");
        assert!(err.contains("::other three   "), "{err}");
        assert!(out.contains("the reason"), "{out}");

        assert_eq!(std::fs::read_dir(notes.path()).unwrap().count(), 1, "the build script's runs");
        let mut show = Command::new(Binaries::find().unwrap().path("holdfast").unwrap());
        show.args(["runs", "show", "last", "--json", "--coordinators", &cluster.addresses().join(",")]);
        let run: Value = serde_json::from_slice(&show.output().unwrap().stdout).unwrap();
        let batches = run["tasks"]["completed"].as_u64().unwrap();
        assert!((2..=21).contains(&batches), "{batches} batches for 43 tests");
    });
}

/// Runs each test for a moment. The number's last digit says how it ends.
const FAKE: &str = r#"exec >"$1"; shift
echo '<testsuite name="fake">'
for test; do
    sleep 0.02
    case $test in
        *0) echo "<testcase name=\"$test\"><failure message=\"it ends with 0\"/></testcase>" ;;
        *) echo "<testcase name=\"$test\"/>" ;;
    esac
done
echo '</testsuite>'
"#;
/// Tests of the fake suite.
const FAKE_TESTS: usize = 400;
const FAKE_SUITE: [&str; 5] =
    ["command", "--list", "seq 400", "--run", "sh fake.sh {batch}/report.xml {tests}"];

/// How the tests of a run ended, each once.
async fn verdicts(client: &Client, run: u64) -> BTreeMap<String, TestOutcome> {
    let page: RunTestPage = client.get(&format!("/api/runs/{run}/tests?limit=1000")).await.unwrap();
    let count = page.tests.len();
    let found: BTreeMap<_, _> =
        page.tests.into_iter().map(|test| (test.result.test, test.result.outcome)).collect();
    assert_eq!(found.len(), count, "a test has two verdicts");
    found
}

fn expected() -> BTreeMap<String, TestOutcome> {
    let outcome = |n: usize| if n.is_multiple_of(10) { TestOutcome::Failed } else { TestOutcome::Passed };
    (1..=FAKE_TESTS).map(|n| (n.to_string(), outcome(n))).collect()
}

async fn until_some_ended(client: &Client, run: u64) {
    testbed::wait::until("some tests to end", LIMIT, || async {
        let record: RunRecord = client.get(&format!("/api/runs/{run}")).await.map_err(|e| e.to_string())?;
        if record.outcomes.passed > 0 { Ok(()) } else { Err(format!("{:?}", record.outcomes)) }
    })
    .await
    .unwrap();
}

#[test]
fn what_a_killed_client_left_is_run_by_the_next() {
    runtime().block_on(async {
        let mut cluster = Cluster::start(1).await.unwrap();
        cluster.start_worker("", 2).await.unwrap();
        let project = tempfile::tempdir().unwrap();
        std::fs::write(project.path().join("fake.sh"), FAKE).unwrap();
        let client = cluster.client().unwrap();
        let mut first = command(&cluster, project.path(), Path::new("."), &FAKE_SUITE).spawn().unwrap();
        until_some_ended(&client, 1).await;
        first.kill().unwrap();
        first.wait().unwrap();
        let holdfast = |arguments: &[&str]| {
            let mut command = Command::new(Binaries::find().unwrap().path("holdfast").unwrap());
            command.args(["runs"]).args(arguments).args(["--coordinators", &cluster.addresses().join(",")]);
            command.output().unwrap()
        };
        let refused = holdfast(&["retry", "1", "--failed"]);
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(said.contains("run 1 has not ended") && said.contains("holdfast runs cancel 1"), "{said}");
        assert!(holdfast(&["cancel", "1"]).status.success());
        let before = verdicts(&client, 1).await;
        let ran = holdfast(&["retry", "1", "--failed"]);
        assert_eq!(ran.status.code(), Some(1), "{ran:?}");
        let after = verdicts(&client, 2).await;
        let twice = before.keys().filter(|test| after.contains_key(*test));
        assert!(twice.into_iter().all(|test| before[test] == TestOutcome::Failed));
        assert_eq!(before.into_iter().chain(after).collect::<BTreeMap<_, _>>(), expected());
    });
}

/// A worker that lacks the runner, until `ended`. Returns the tests that it was asked to run.
async fn without_the_runner(client: Client, ended: Arc<AtomicBool>) -> Vec<Value> {
    let post = async |path: &str, body: Value| -> Value {
        client
            .post(path, &body, Repeat::Idempotent)
            .await
            .unwrap_or_else(|error| panic!("POST {path}: {error}"))
    };
    post(
        "/api/workers/register",
        json!({"worker_id": "bare", "slots": 8, "types": ["tests"], "labels": {"worker": "bare"}}),
    )
    .await;
    let mut asked = Vec::new();
    while !ended.load(Ordering::Relaxed) {
        let wanted = json!({"slots": 8, "wait_ms": 200, "tokens": [], "reporting": []});
        let leased = post("/api/workers/bare/lease", wanted).await;
        for task in leased["tasks"].as_array().unwrap() {
            asked.extend(task["config"]["tests"].as_array().unwrap().clone());
            let result = json!({
                "task_id": task["task_id"], "token": task["token"], "status": "not_run", "error": "there is no sh",
                "started_at": "2026-01-02T03:04:05Z", "finished_at": "2026-01-02T03:04:06Z",
            });
            post("/api/workers/bare/results", json!({"results": [result]})).await;
        }
    }
    asked
}

#[test]
fn a_worker_without_the_runner_is_named_before_the_first_batch_and_gets_none() {
    runtime().block_on(async {
        let mut cluster = Cluster::start(1).await.unwrap();
        cluster.start_worker("", 2).await.unwrap();
        let client = cluster.client().unwrap().with_deadline(LIMIT);
        let ended = Arc::new(AtomicBool::new(false));
        let bare = tokio::spawn(without_the_runner(client.clone(), Arc::clone(&ended)));
        testbed::wait::until("two workers", LIMIT, || async {
            let list: WorkerList = client.get("/api/workers").await.map_err(|e| e.to_string())?;
            if list.workers.len() == 2 { Ok(()) } else { Err(format!("{} are there", list.workers.len())) }
        })
        .await
        .unwrap();
        let project = tempfile::tempdir().unwrap();
        std::fs::write(project.path().join("fake.sh"), FAKE).unwrap();
        let mut run =
            tokio::process::Command::from(command(&cluster, project.path(), Path::new("."), &FAKE_SUITE));
        let ran = run.output().await.unwrap();
        ended.store(true, Ordering::Relaxed);
        assert_eq!(bare.await.unwrap(), Vec::<Value>::new());
        let (out, err) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
        assert!(out.contains("360 passed, 40 failed in "), "{out}{err}");
        let named = err.find("bare gets no tests: there is no sh");
        let first_batch = err.find("on 1 worker (2 slots)");
        assert!(named.is_some() && named < first_batch, "{err}");
    });
}

mod slow {
    use super::*;

    #[test]
    fn a_second_try_does_not_wait_for_a_worker_that_is_gone() {
        runtime().block_on(async {
            let mut cluster = Cluster::start(1).await.unwrap();
            cluster.start_worker("", 2).await.unwrap();
            let client = cluster.client().unwrap().with_deadline(LIMIT);
            let gone = json!({"worker_id": "gone", "slots": 2, "types": ["tests"]});
            let _: Value = client.post("/api/workers/register", &gone, Repeat::Idempotent).await.unwrap();
            let project = tempfile::tempdir().unwrap();
            std::fs::write(project.path().join("fake.sh"), FAKE).unwrap();
            let suite = ["command", "--list", "seq 10", "--run", "sh fake.sh {batch}/report.xml {tests}"];
            let mut run =
                tokio::process::Command::from(command(&cluster, project.path(), Path::new("."), &suite));
            let ran = tokio::time::timeout(LIMIT, run.kill_on_drop(true).output()).await;
            let ran = ran.expect("the run has not ended").unwrap();
            let (out, err) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
            assert!(out.contains("9 passed, 1 failed in "), "{out}{err}");
        });
    }

    #[test]
    fn a_killed_worker_and_a_killed_leader_change_no_verdict() {
        runtime().block_on(async {
            let mut cluster = Cluster::start(3).await.unwrap();
            cluster.start_worker("", 2).await.unwrap();
            cluster.start_worker("", 2).await.unwrap();
            let project = tempfile::tempdir().unwrap();
            std::fs::write(project.path().join("fake.sh"), FAKE).unwrap();
            let client = cluster.client().unwrap().with_deadline(LIMIT);
            let run = command(&cluster, project.path(), Path::new("."), &FAKE_SUITE).spawn().unwrap();
            until_some_ended(&client, 1).await;
            cluster.kill9_worker(0);
            let leader = cluster.leader(LIMIT).await.unwrap();
            cluster.kill9(leader);
            let ran = run.wait_with_output().unwrap();
            let (out, err) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
            assert_eq!(ran.status.code(), Some(1), "{out}{err}");
            assert!(out.contains("360 passed, 40 failed in "), "{out}{err}");
            assert_eq!(verdicts(&client, 1).await, expected());
        });
    }
}
