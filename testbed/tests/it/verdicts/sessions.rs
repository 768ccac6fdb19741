//! What xdist does once per worker happens once per slot, however many batches a run has.

use super::{Project, assert_has};
use std::time::Duration;

/// More tests than two batches hold, so that one of the two slots runs several.
const MANY: &str = "for n in range(2001): globals()[f'test_{n}'] = lambda: None";

fn project(conftest: &str, tests: &str) -> Option<Project> {
    Project::with_python("pytest", &[("conftest.py", conftest), ("test_a.py", tests)])
}

#[test]
fn a_session_fixture_is_set_up_once_per_slot_and_its_teardown_counts() {
    let conftest = r#"
import os, pytest
@pytest.fixture(scope="session", autouse=True)
def database(record_testsuite_property):
    record_testsuite_property("engine", "sqlite")
    os.mkdir("../" + os.environ["PYTEST_XDIST_WORKER"])
    yield
    raise OSError("it leaks")
"#;
    let Some(project) = project(conftest, MANY) else { return };
    let parts =
        ["teardown of a session fixture failed: OSError: it leaks", "\n2,001 passed, 1 with an error in "];
    let output = project.expect("holdfast test --junit ours.xml pytest -q --junitxml own.xml", 1, &parts);
    assert!(!output.contains("more than once") && !output.contains("--failed"), "{output}");
    for report in ["ours.xml", "own.xml"].map(|file| project.read(file)) {
        assert_has(&report, &[r#"errors="1""#, "it leaks"]);
        assert_eq!(report.matches(r#"name="engine" value="sqlite""#).count(), 1);
    }
    project.expect("rmdir ../gw*; holdfast runs retry 1 --failed", 1, &parts);
}

#[test]
fn a_server_outlives_the_process_that_started_it_but_not_the_run() {
    let conftest = r#"
import fcntl, pathlib, subprocess, pytest
PID = pathlib.Path("../pid")
def is_up(): return bool(pathlib.Path(f"/proc/{PID.read_text()}/cmdline").read_bytes())
@pytest.fixture(scope="session", autouse=True)
def server():
    with open("../lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not PID.exists(): PID.write_text(str(subprocess.Popen(["sleep", "600"]).pid))
    return is_up
def pytest_sessionfinish(session): assert hasattr(session.config, "workerinput") or is_up()
"#;
    let flaky = "import os\ndef test_flaky(server): assert not os.system('! mkdir ../tried') and server()\n";
    let Some(project) = project(conftest, &format!("{flaky}{MANY}")) else { return };
    project.expect("holdfast test pytest -q", 0, &["\n2,001 passed, 1 flaky in "]);
    let command_line = format!("/proc/{}/cmdline", project.read("../pid"));
    let is_gone = || async {
        if std::fs::read(&command_line).unwrap_or_default().is_empty() {
            Ok(())
        } else {
            Err("it runs".to_owned())
        }
    };
    project
        .runtime
        .block_on(testbed::wait::until("the server to end", Duration::from_secs(60), is_gone))
        .unwrap();
}

#[test]
fn playwrights_folder_is_emptied_once_and_its_artifacts_allow_a_rerun() {
    let plugin = r#"
import shutil, pytest
def pytest_addoption(parser): parser.addoption("--output", default="test-results")
@pytest.fixture(scope="session", autouse=True)
def delete_output_dir(pytestconfig): shutil.rmtree(pytestconfig.getoption("--output"), ignore_errors=True)
"#;
    let tests = "import os\ndef test_page():\n    os.makedirs(f'test-results/{os.getpid()}')\n    assert os.system('mkdir ../tried')";
    let Some(project) = project("pytest_plugins = ['pytest_playwright']", tests) else { return };
    project.write("pytest_playwright.py", plugin);
    project.write("test-results/stale", "");
    project.expect("holdfast test pytest", 0, &["\n1 flaky in "]);
    assert_eq!(project.expect("ls test-results | grep -c .; ! ls test-results | grep stale", 0, &[]), "2\n");
}

#[test]
fn a_late_warning_is_an_error_only_if_a_serial_run_would_have_it() {
    let conftest = |condition: &str| {
        format!(
            "import sys, warnings\ndef pytest_unconfigure(config):\n    if {condition}: warnings.warn('too late')"
        )
    };
    let tests = "import sys\ndef test_a(): sys.leaked = True";
    let Some(project) = project(&conftest("hasattr(config, 'workerinput')"), tests) else { return };
    project.expect("holdfast test pytest -W error", 0, &["is no error: UserWarning: too late"]);
    project.write("conftest.py", &conftest("hasattr(sys, 'leaked')"));
    project.expect("holdfast test pytest -W error", 1, &["no test failed, but", "too late"]);
}

#[test]
fn a_drained_worker_reports_its_teardown_and_no_test_runs_twice() {
    let conftest = r#"
import pytest
@pytest.fixture(scope="session", autouse=True)
def database():
    yield
    raise OSError("it leaks")
"#;
    let tests = r#"
import os, time, pytest
@pytest.mark.parametrize("n", range(2))
def test_waits(n):
    with open("../ran", "a") as ran:
        ran.write("x\n")
    while not os.path.exists("../drained"):
        time.sleep(0.1)
"#;
    let Some(project) = project(conftest, tests) else { return };
    project.expect("touch ../ran; (holdfast test pytest -q; echo exit $?) >../said 2>&1 &", 0, &[]);
    project.until("test $(wc -l <../ran) = 2");

    project.runtime.block_on(async {
        let client = project.cluster.client().unwrap();
        for worker in client.get::<api::worker::WorkerList>("/api/workers").await.unwrap().workers {
            let path = format!("/api/workers/{}/drain", worker.worker_id);
            let body = serde_json::json!({});
            client.post::<_, serde_json::Value>(&path, &body, client::Repeat::Idempotent).await.unwrap();
        }
    });
    project.write("../drained", "");

    project.until("grep -q ^exit ../said");
    assert_has(&project.read("../said"), &["it leaks", "\nexit 1"]);
    assert_eq!(project.read("../ran").lines().count(), 2);
    project.expect("holdfast runs show 1 --json | grep 'it leaks'", 0, &[]);
}

mod slow {
    use super::*;

    #[test]
    fn a_worker_that_is_lost_before_its_runner_has_ended_hides_no_crash_at_exit() {
        let conftest = r#"
import atexit, os, time, pytest
@pytest.fixture(scope="session", autouse=True)
def database():
    yield
    if not os.path.exists("../lost"):
        open("../ending", "w").close()
        time.sleep(600)
    atexit.register(os._exit, 7)
"#;
        let Some(mut project) = project(conftest, MANY) else { return };
        project.expect("(holdfast test pytest -q; echo exit $?) >../said 2>&1 &", 0, &[]);
        project.until("test -e ../ending");
        (0..2).for_each(|worker| project.cluster.kill9_worker(worker));
        project.write("../lost", "");
        project.runtime.block_on(project.cluster.start_worker("", 2)).unwrap();
        project.until("grep -q ^exit ../said");
        assert_has(&project.read("../said"), &["can't tell how its runner ended", "exit code 7", "\nexit 1"]);
    }
}

#[test]
fn fixtures_are_torn_down_when_a_run_stops_early() {
    let conftest = r#"
import os, subprocess, time, pytest
@pytest.fixture(scope="module", autouse=True)
def database():
    server = subprocess.Popen(["sleep", "600"])
    os.makedirs(f"../rented/{os.getpid()}")
    yield
    time.sleep(0.2)
    assert server.poll() is None
    os.rmdir(f"../rented/{os.getpid()}")
"#;
    let tests = r#"
import os, time, pytest
@pytest.mark.parametrize("n", range(60))
def test_order(n):
    while n or len(os.listdir("../rented")) < 2: time.sleep(0.05)
    assert False
"#;
    let Some(project) = project(conftest, tests) else { return };
    let all_returned = || async {
        let left = project.folder.join("../rented").read_dir().unwrap().count();
        if left == 0 { Ok(()) } else { Err(format!("{left} are left")) }
    };
    for (line, said) in [
        ("holdfast test pytest -xq", "1 failed"),
        ("holdfast test --stuck-after-seconds 5 pytest -xq -k 59", "stopped after 5 s of silence"),
    ] {
        project.expect(line, 1, &[said]);
        let torn_down = testbed::wait::until("teardowns", Duration::from_secs(60), all_returned);
        project.runtime.block_on(torn_down).unwrap();
    }
}

#[test]
fn a_cancelled_run_ends_the_daemons_of_its_tests() {
    let tests = r#"
import os, time
def test_server():
    os.system("setsid env -i sh -c 'echo $$ > ../daemon; exec sleep 600' >/dev/null 2>&1 &")
    time.sleep(600)
"#;
    // With this hook, a batch starts pytest afresh. Otherwise it is a fork of the shared collection.
    let Some(project) = project("", tests) else { return };
    for conftest in ["", "def pytest_sessionstart(): pass"] {
        project.write("conftest.py", conftest);
        project.write("../daemon", "");
        let started = "until [ -s ../daemon ] || ! kill -0 $!; do sleep 0.05; done";
        project.expect(
            &format!("holdfast test pytest -q & {started}; kill $!; wait; test -s ../daemon"),
            0,
            &[],
        );
        project.until("! grep -qs sleep /proc/$(cat ../daemon)/cmdline");
    }
}

#[test]
fn a_daemon_outlives_a_stuck_runner_but_not_the_run() {
    // As a group, the second test gets a new process after the first one's has been stopped.
    let tests = r#"
import os, time, pytest
pytestmark = pytest.mark.xdist_group("server")
def test_stuck():
    if os.path.getsize("../daemon"): return
    os.system("setsid env -i sh -c 'echo $$ > ../daemon; exec sleep 600' &")
    time.sleep(600)
def test_client(): os.system("grep -c sleep /proc/$(cat ../daemon)/cmdline > ../seen")
"#;
    let Some(project) = project("", tests) else { return };
    for conftest in ["", "def pytest_sessionstart(): pass"] {
        project.write("conftest.py", conftest);
        project.write("../daemon", "");
        project.write("../seen", "");

        let (_, output) = project.run("holdfast test --stuck-after-seconds 5 pytest -q");
        assert_has(&output, &["stopped after 5 s of silence"]);
        assert_eq!(project.read("../seen"), "1\n", "{output}");
        project.until("! grep -qs sleep /proc/$(cat ../daemon)/cmdline");
    }
}

#[test]
fn a_file_that_the_workers_lack_fails_only_its_own_tests() {
    // The files are there for the listing alone.
    let conftest = r#"
import os
if os.environ.get("PYTEST_XDIST_WORKER"): os.system("rm -f test_new.py sub/conftest.py")
def pytest_sessionstart(): pass
"#;
    let Some(project) = project(conftest, "def test_old(): pass") else { return };
    let line = "holdfast test pytest -q test_new.py test_a.py";
    for (more, said) in [("", "test_new.py is not on"), (" sub -k 'not new'", "sub/conftest.py is not on")] {
        project.write("test_new.py", "def test_new(): pass");
        project.write("sub/conftest.py", "");
        project.write("sub/test_b.py", "def test_b(): pass");
        project.expect(&format!("{line}{more}"), 1, &[said, "\n1 passed, 1 with an error in "]);
    }
}

#[test]
fn a_shared_fixture_is_set_up_and_no_tests_own_time() {
    let conftest = r#"
import time, pytest
@pytest.fixture(scope="session", autouse=True)
def database(): time.sleep(2)
@pytest.fixture(scope="module", autouse=True)
def tables():
    time.sleep(1)
    yield
    time.sleep(1)
"#;
    let tests = "for n in range(20): globals()[f'test_{n}'] = lambda: None";
    let Some(project) = project(conftest, tests) else { return };
    project.expect("holdfast test pytest -q", 0, &["\n20 passed in "]);

    let json_of = |command: &str| -> serde_json::Value {
        let output = project.expect(&format!("holdfast runs {command} --json"), 0, &[]);
        serde_json::from_str(&output).unwrap()
    };
    let timeline = &json_of("show 1")["timeline"];
    let seconds_of = |part: &str| timeline["parts"][part].as_f64().unwrap_or(0.0);
    assert!(seconds_of("setup") >= 4.0 && seconds_of("collecting") > 0.0, "{timeline}");

    // Each test has a twentieth of the module's set-up, and none has a fixture's whole time.
    let slowest = json_of("slow 1");
    for test in slowest["tests"].as_array().unwrap() {
        assert!((0.05..1.0).contains(&test["seconds"].as_f64().unwrap()), "{slowest}");
    }
}
