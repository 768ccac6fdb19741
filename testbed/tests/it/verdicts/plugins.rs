//! pytest with xdist and the plugins that projects have.

use super::{Project, assert_has};

fn project(files: &[(&str, &str)]) -> Option<Project> {
    Project::with_python("pytest-xdist", files)
}

#[test]
fn what_plugins_write_covers_the_whole_run() {
    let tests = |function: &str| {
        format!(
            r#"
import logging, pytest, shop
@pytest.mark.parametrize("n", range(30))
def test_it(n, snapshot, request):
    logging.warning("ran")
    assert shop.{function}() == snapshot and request.config.workerinput["key"] == (b"\xff", 1)
    request.config.workeroutput["count"] = request.config.workeroutput.get("count", 0) + 1
"#
        )
    };
    let conftest = r#"
import logging.config
def pytest_sessionstart(): logging.config.dictConfig({"version": 1})
counts = []
def pytest_configure_node(node): node.workerinput["key"] = b"\xff", 1
def pytest_testnodedown(node): counts.append(node.workeroutput["count"])
def pytest_terminal_summary(terminalreporter): terminalreporter.line(f"counted {sum(counts)}")
"#;
    let shop = "def a():\n    return 1\ndef b():\n    return 2\n";
    let files = [
        ("test_a.py", &*tests("a")),
        ("test_b.py", &tests("b")),
        ("shop.py", shop),
        ("conftest.py", conftest),
    ];
    let Some(project) = project(&files) else { return };
    let run = "holdfast test --junit out.xml pytest -n 2 --cov shop --cov-fail-under 100";
    let all = format!(
        "{run} --snapshot-update --html out.html --log-file log --alluredir allure --clean-alluredir"
    );
    project.expect(&all, 0, &["60 snapshots generated", "Total coverage: 100.00%", "counted 60"]);
    assert_has(&project.read("out.html"), &["60 tests took"]);
    assert_eq!(project.read("log").lines().count(), 60);
    assert_eq!(project.expect("ls allure/*-result.json", 0, &[]).lines().count(), 60);
    project.expect(
        &format!("{run} test_a.py"),
        1,
        &["30 snapshots passed", "but pytest did (exit status: 1): FAIL Required"],
    );
    assert_has(&project.read("out.xml"), &[r#"errors="1""#, "Total coverage: 75.00%"]);
}

#[test]
fn a_crash_deletes_no_snapshot() {
    let tests = "import os\ndef test_a(snapshot): assert snapshot == 'kept'\ndef test_b(): os._exit(1)";
    let stored = ("__snapshots__/test_a.ambr", "# serializer version: 1\n# name: test_a\n  'kept'\n# ---\n");
    let Some(project) = project(&[("test_a.py", tests), stored]) else { return };
    project.expect(
        "holdfast test pytest --dist loadfile --snapshot-update",
        1,
        &["\n1 passed, 1 with an error in "],
    );
    assert_eq!(project.read(stored.0), stored.1);
}

#[test]
fn a_crash_that_its_rerun_clears_hides_no_unused_snapshot() {
    let tests = "import os\ndef test_a(snapshot): assert snapshot == 'kept'\n\
        def test_b():\n    if not os.path.exists('../tried'): os.mkdir('../tried'); os._exit(1)";
    let used = "# serializer version: 1\n# name: test_a\n  'kept'\n# ---\n";
    let Some(project) = project(&[("test_a.py", tests), ("__snapshots__/test_a.ambr", used)]) else { return };
    let run = "rm -rf ../tried; holdfast test pytest --dist loadfile";
    project.expect(run, 0, &["\n1 passed, 1 flaky in "]);
    project.write("__snapshots__/test_a.ambr", &format!("{used}# name: test_gone\n  'old'\n# ---\n"));
    project.expect(run, 1, &["1 snapshot unused"]);
}

#[test]
fn a_group_runs_and_reruns_in_one_process() {
    let tests = r#"
import os, pytest
@pytest.mark.xdist_group("account")
class TestAccount:
    steps = []
    @pytest.mark.parametrize("n", range(200))
    def test_step(self, n, request):
        self.steps.append(n)
        assert self.steps == list(range(n + 1))
        if n == 99 and not os.path.exists("../tried"):
            os.mkdir("../tried")
            assert 0
"#;
    let Some(project) = project(&[("test_a.py", tests)]) else { return };
    for mode in ["loadscope", "loadgroup"] {
        let line = format!("rm -rf ../tried; holdfast test --project {mode} pytest -n 2 --dist {mode}");
        project.expect(&line, 0, &["= 200 passed", "\n199 passed, 1 flaky in "]);
    }
}

#[test]
fn a_dependent_test_is_not_skipped_into_a_green_run() {
    let tests = r#"
import pytest
@pytest.mark.dependency()
def test_buy(): pass
@pytest.mark.dependency(depends=["test_buy"])
def test_refund(): assert 0
"#;
    let Some(project) = project(&[("test_a.py", tests)]) else { return };
    project.expect("holdfast test pytest", 1, &["\n1 passed, 1 failed in "]);
    project.expect("holdfast runs retry 1 --failed", 1, &["\n1 passed, 1 failed in "]);
}

#[test]
fn each_subtest_of_the_last_attempt_is_reported() {
    let tests = r#"
import pytest, unittest
def test_sizes(subtests):
    for size in 1, 2, 3, 4:
        with subtests.test(size=size): assert size % 2
class Old(unittest.TestCase):
    def test_colours(self):
        for colour in "red", "blue":
            with self.subTest(colour=colour): self.assertTrue(False)
tries = []
@pytest.mark.flaky(reruns=1)
def test_menu(subtests):
    tries.append(1)
    with subtests.test("start"): assert len(tries) > 1
"#;
    let Some(project) = project(&[("test_a.py", tests)]) else { return };
    let output =
        project.expect("holdfast test --junit out.xml pytest", 1, &["1 rerun", "\n1 passed, 2 failed in "]);
    for text in [output, project.read("out.xml")] {
        assert_has(&text, &["(size=2)", "(size=4)", "(colour='red')", "(colour='blue')"]);
    }
}

#[test]
fn warnings_count_over_the_whole_run_and_a_frozen_clock_is_not_believed() {
    let tests = r#"
import freezegun, pytest, warnings
@pytest.fixture(scope="module", autouse=True)
def new_year():
    with freezegun.freeze_time("2019-01-01"): yield
@pytest.mark.parametrize("n", range(80))
def test_warns(n): warnings.warn(str(n))
"#;
    let Some(project) = project(&[("test_a.py", tests)]) else { return };
    project.expect(
        "holdfast test --junit out.xml pytest --max-warnings 79",
        1,
        &["exceeded: 80 > 79", "\n80 passed in "],
    );
    let report = project.read("out.xml");
    let mut times =
        report.split(" time=\"").skip(1).map(|rest| rest.split('"').next().unwrap().parse().unwrap());
    assert!(times.all(|seconds: f64| (0.0..86_400.0).contains(&seconds)), "{report}");
}

#[test]
fn coverage_without_a_source_measures_only_the_project() {
    let Some(project) = project(&[("test_a.py", "def test_a(): pass\n")]) else { return };
    let output =
        project.expect("holdfast test pytest --cov --cov-fail-under 100", 0, &["Total coverage: 100.00%"]);
    assert!(!output.contains("holdfast_plugin"), "{output}");
}
