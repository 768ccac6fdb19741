//! A run submits batches for as long as it lasts, and the cluster may refuse them in the middle of it.

use super::{Project, assert_has};

/// Too many tests for one batch on each of the two slots, so a first run begins with two samples of eight tests. The
/// first test of each waits for a file, and fails if that is not empty.
const TESTS: &str = r#"
import pathlib, time, pytest
@pytest.mark.parametrize("n", range(2001))
def test_waits(n):
    if n in (0, 8):
        pathlib.Path(f"../began-{n}").touch()
        order = pathlib.Path(f"../order-{n}")
        while not order.exists():
            time.sleep(0.1)
        assert order.read_text() == ""
"#;

/// Starts a run, and returns when maintenance has refused its third batch while the second still runs.
fn refused_run() -> Option<Project> {
    let project = Project::with_python("pytest", &[("test_a.py", TESTS)])?;
    project.expect("(holdfast test --reruns 0 pytest -q -x; echo exit $?) >../said 2>&1 &", 0, &[]);
    project.until("test -e ../began-0 -a -e ../began-8");

    project.expect("holdfast maintenance enable && touch ../order-0", 0, &[]);
    project.until("grep -q \"not submitted yet\" ../said");
    Some(project)
}

#[test]
fn a_failure_ends_a_run_whose_next_batches_are_refused() {
    let Some(project) = refused_run() else { return };

    project.expect("echo fail >../order && mv ../order ../order-8", 0, &[]);

    project.until("grep -q ^exit ../said");
    assert_has(&project.read("../said"), &["test_waits[8]", "\nexit 1"]);
}

#[test]
fn a_run_submits_the_rest_after_maintenance() {
    let Some(project) = refused_run() else { return };

    project.expect("touch ../order-8 && holdfast maintenance disable", 0, &[]);

    project.until("grep -q ^exit ../said");
    assert_has(&project.read("../said"), &["\n2,001 passed", "\nexit 0"]);
}
