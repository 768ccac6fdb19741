//! pytest without any plugin, not even xdist.

use super::{Project, assert_has};

fn project(files: &[(&str, &str)]) -> Option<Project> {
    Project::with_python("pytest", files)
}

#[test]
fn a_set_of_parameters_has_one_order_in_a_run_and_its_retry() {
    let tests = r#"
import pathlib, pytest
@pytest.mark.parametrize("file", {pathlib.Path(str(n)) for n in range(12)})
def test_valid(file): assert file.name != "7"
"#;
    let Some(project) = project(&[("test_a.py", tests)]) else { return };
    project.expect("holdfast test pytest", 1, &["\n11 passed, 1 failed in "]);
    project.expect("holdfast runs retry 1 --failed", 1, &["\n1 failed in "]);
}

#[test]
fn a_numbered_parameter_keeps_its_value_on_a_worker_with_another_order() {
    let tests = r#"
import dataclasses, datetime, os, pathlib, uuid, pytest
Case = dataclasses.make_dataclass("Case", ["name", "noise"])
NAMES = ["bad", "good"] if "HOLDFAST_TASK_ID" in os.environ else ["good", "bad"]
@pytest.mark.parametrize("x", [Case(name, datetime.datetime.now()) for name in NAMES])
def test_object(x): assert x.name == "good"
@pytest.mark.parametrize("x", [(pathlib.Path(name), str(uuid.uuid4())) for name in NAMES])
def test_file(x): assert x[0].name == "good"
@pytest.mark.parametrize("x", [pathlib.Path(NAMES[0])])
def test_other_file(x): pass
"#;
    let Some(project) = project(&[("test_a.py", tests), ("good", ""), ("bad", "")]) else { return };
    let parts = [
        "FAILED test_a.py::test_object[x1]  ",
        "FAILED test_a.py::test_file[x1]  ",
        "ERROR  test_a.py::test_other_file[x0]   pytest does not find it on the worker",
        "\n2 passed, 2 failed, 1 with an error in ",
    ];
    project.expect("holdfast test pytest", 1, &parts);
    project.write("test_a.py", &tests.replace(" in os.environ", " not in os.environ"));
    project.expect("holdfast runs retry 1 --failed", 1, &["FAILED test_a.py::test_object[x0]  "]);
}

#[test]
fn two_tests_of_one_name_are_two_tests() {
    let tests = r#"
import pytest
@pytest.mark.parametrize("b", ["y-z", "z"])
@pytest.mark.parametrize("a", ["x", "x-y"])
def test_a(a, b): assert (a, b) != ("x-y", "z")
"#;
    let Some(project) = project(&[("test_a.py", tests)]) else { return };
    project.expect(
        "holdfast test pytest",
        1,
        &["FAILED test_a.py::test_a[x-y-z] #2", "\n3 passed, 1 failed in "],
    );
}

#[test]
fn a_rerun_that_proves_nothing_clears_nothing() {
    let tests = r#"
import os, pytest
def test_upload():
    if os.path.exists("../uploaded"): pytest.skip("already uploaded")
    os.mkdir("../uploaded")
    assert 0
@pytest.fixture(scope="session")
def server():
    yield
    raise OSError("it leaks")
def test_uses(server): pass
for n in range(50): globals()[f"test_{n}"] = lambda: None
"#;
    let Some(project) = project(&[("test_a.py", tests)]) else { return };
    // In a single batch the error is the last test's, and otherwise pytest's.
    project.expect("holdfast test pytest", 1, &["it leaks", " passed, 1 failed, 1 with an error in "]);
}

#[test]
fn batches_at_the_same_time_have_different_worker_ids_and_one_temporary_folder() {
    let tests = r#"
import os, time, pytest
WORKER = os.environ["PYTEST_XDIST_WORKER"]
@pytest.fixture(scope="session", autouse=True)
def meeting(request, tmp_path_factory):
    assert request.config.workerinput["workerid"] == WORKER and os.environ["PYTEST_XDIST_WORKER_COUNT"] == "2"
    shared = tmp_path_factory.getbasetemp().parent
    (shared / WORKER).touch()
    while not ((shared / "gw0").exists() and (shared / "gw1").exists()): time.sleep(0.01)
# Two such files are more than one batch holds.
for n in range(501): globals()[f"test_{n}"] = lambda: None
"#;
    let Some(project) = project(&[("test_a.py", tests), ("test_b.py", tests)]) else { return };
    project.expect("holdfast test --stuck-after-seconds 30 pytest", 0, &["\n1,002 passed in "]);
}

#[test]
fn reports_and_the_cache_are_pytests_own() {
    let tests = r#"
import os, warnings
def test_login(record_property):
    record_property("requirement", "REQ-17")
    warnings.warn("soon gone")
def test_url(): os.environ["SHOP_URL"]
"#;
    let ini =
        "[pytest]\naddopts = --continue-on-collection-errors\njunit_family = xunit1\njunit_suite_name = shop";
    let Some(project) = project(&[("test_a.py", tests), ("test_b.py", "("), ("pytest.ini", ini)]) else {
        return;
    };
    let parts =
        ["UserWarning: soon gone", "1 failed, 1 passed, 1 warning, 1 error in ", "pass --env SHOP_URL\n"];
    project.expect(
        "SHOP_URL=x holdfast test --junit ours.xml pytest --junitxml own.xml --junitprefix py",
        1,
        &parts,
    );
    for file in ["ours.xml", "own.xml"] {
        let parts = [
            "REQ-17",
            r#"<testsuite name="shop""#,
            r#"classname="py.test_a""#,
            r#"file="test_a.py" line="2""#,
        ];
        assert_has(&project.read(file), &parts);
    }
    project.expect("holdfast test --env SHOP_URL=x pytest --lf test_a.py", 0, &["\n1 passed in "]);
}

#[test]
fn a_runner_that_ends_each_time_ends_the_run() {
    let tests = |end: &str| {
        format!(
            r#"
import os, pytest
@pytest.fixture(scope="session")
def database(): {end}
@pytest.mark.parametrize("n", range(40))
def test_reads(database, n): pass
"#
        )
    };
    let Some(project) = project(&[("test_a.py", &tests("pytest.exit('run make db', returncode=0)"))]) else {
        return;
    };
    project.expect("holdfast test --junit out.xml pytest", 1, &["ended early: pytest.exit: run make db"]);
    assert_has(&project.read("out.xml"), &["run make db"]);
    project.write("test_a.py", &tests("os.write(2, b'no licence'); os._exit(9)"));
    let output =
        project.expect("holdfast test pytest -s", 1, &["it said last: no licence", "\n40 with an error in "]);
    assert!(output.matches("they run again").count() < 7, "{output}");
}

#[test]
fn output_beyond_the_limit_of_a_result_arrives() {
    let tests = r#"
import os, pytest
@pytest.mark.parametrize("size", [12_000] * 60 + [600_000])
def test_prints(size): print(os.urandom(size).hex(), "the end")
"#;
    let Some(project) = project(&[("test_a.py", tests)]) else { return };
    project.expect(
        "holdfast test pytest --junitxml out.xml -o junit_logging=system-out",
        0,
        &["\n61 passed in "],
    );
    let report = project.read("out.xml");
    assert_eq!((report.matches("the end").count(), report.contains("… cut …")), (61, false));
}

#[test]
fn batches_inherit_what_the_controller_sets_up_once() {
    let conftest = r#"
import os
def pytest_configure(config):
    if not hasattr(config, "workerinput"):
        os.mkdir("once")
        os.environ["SHOP_URL"] = "up"
"#;
    let tests = "import os\nURL = os.getenv('SHOP_URL')\ndef test_a(): assert URL == 'up'";
    let Some(project) = project(&[("conftest.py", conftest), ("test_a.py", tests)]) else { return };
    project.expect("holdfast test pytest", 0, &["\n1 passed in "]);
}

#[test]
fn what_a_module_made_at_import_belongs_to_the_process_that_runs_its_tests() {
    let Some(project) = project(&[]) else { return };
    for (at_import, check) in [
        ("made = logging.makeLogRecord({})", "made.process == os.getpid()"),
        ("random.seed(1)", "random.random() == random.Random(1).random()"),
    ] {
        project.write(
            "test_a.py",
            &format!("import logging, os, random\n{at_import}\ndef test_a(): assert {check}"),
        );
        project.expect("holdfast test pytest", 0, &["\n1 passed in "]);
    }
}

#[test]
fn the_shell_makes_a_run_as_strict_as_it_makes_pytest() {
    let tests = r#"
import os, warnings, pytest
def test_old(): warnings.warn("soon gone")
@pytest.mark.skipif(not os.getenv("SHOP_URL"), reason="no shop")
def test_shop(): pass
"#;
    let plugin = "def pytest_runtest_call(): assert 0, 'it leaks'";
    let Some(project) = project(&[("test_a.py", tests), ("leaks.py", plugin)]) else { return };
    let parts = [r#"test_shop ("no shop"), which would run here"#, "\n1 failed, 1 skipped in "];
    project.expect("SHOP_URL=x PYTHONWARNINGS=error::UserWarning holdfast test pytest", 1, &parts);
    let output = project.expect("PYTHONPATH=. PYTEST_PLUGINS=leaks holdfast test pytest", 1, &["it leaks"]);
    assert!(!output.contains("would run here"), "{output}");
}

#[test]
fn a_crash_outside_of_the_tests_is_reported() {
    let tests = r#"
import atexit, os
leaked = []
atexit.register(lambda: leaked and os._exit(7))
def test_a(): leaked.append(1)
"#;
    let Some(project) = project(&[("test_a.py", tests)]) else { return };
    project.expect("holdfast test pytest", 1, &["exit code 7"]);
    project.write("test_b.py", "import os; os._exit(0)");
    project.expect("holdfast test pytest", 2, &["began to collect: \"test_b.py\""]);
}

#[test]
fn a_name_forges_no_line_in_the_terminal() {
    let tests = r#"
import pytest
@pytest.mark.parametrize("n", [0], ids=["a\nforged\r\u202e"])
def test_a(n): assert n
"#;
    let ini = "[pytest]\ndisable_test_id_escaping_and_forfeit_all_rights_to_community_support = true";
    let Some(project) = project(&[("test_a.py", tests), ("pytest.ini", ini)]) else { return };
    for line in [
        "test pytest -v",
        "runs show 1",
        "runs slow 1",
        r"test command --list 'printf a\\342\\200\\256; false' --run {tests}",
    ] {
        let output = project.expect(&format!("holdfast {line}; true"), 0, &[r"\u{202e}"]);
        assert!(!output.contains("\nforged") && !output.contains(['\r', '\u{202e}']), "{output}");
    }
}

#[test]
fn an_older_xdist_starts_no_session_of_its_own() {
    let like_xdist = r#"
class Session:
    def pytest_sessionstart(self): raise SystemExit("no --tx")
def pytest_addoption(parser): parser.addoption("--dist", default="no")
def pytest_configure(config):
    if config.option.dist != "no": config.pluginmanager.register(Session(), "dsession")
"#;
    let Some(project) = project(&[("conftest.py", like_xdist), ("test_a.py", "def test_a(): pass")]) else {
        return;
    };
    project.expect("holdfast test pytest", 0, &["\n1 passed in "]);
}
