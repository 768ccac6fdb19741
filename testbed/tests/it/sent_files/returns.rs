//! Files that tests write come back to the developer.

use super::{Machine, Team};
use crate::verdicts::python_tools;

const FAILS_WITH_SCREENSHOT: [(&str, &str); 2] = [
    (".gitignore", "shots/\n"),
    ("page.sh", "mkdir -p shots; echo $HOLDFAST_TASK_ID >shots/page.png; false"),
];

#[test]
fn each_attempt_returns_its_files_from_every_kind_of_worker() {
    let Some(mut team) = Team::with(1, &FAILS_WITH_SCREENSHOT) else { return };
    team.write("own/disk/shop", &FAILS_WITH_SCREENSHOT);
    team.expect("git init -q && git add .", 0, &[]);

    let kinds = [("own", Machine::Host), ("namespace", Machine::Host), ("in-place", Machine::Container)];
    for (run, (name, machine)) in (1..).zip(kinds) {
        let label = format!("kind={name}");
        team.add_worker(name, machine, &["--labels", &label]);

        team.test(
            &format!("--label {label}"),
            1,
            &["       files: .holdfast-files/run-", "/batch-1/shots/page.png"],
        );
        team.expect(
            &format!("cat .holdfast-files/run-{run}-*/*/shots/page.png"),
            0,
            &["-00001\n", "-00002\n"],
        );
    }

    assert!(!team.path("home/shop/shots").exists());
    assert!(!team.expect("git status --short", 0, &[]).contains("holdfast"));
    assert!(!team.test("--list-files", 0, &[]).contains("page.png"));
}

#[test]
fn a_passing_batch_returns_only_what_is_named() {
    let writes = "mkdir -p out; echo false >out/made.sh; truncate -s 33M out/video; touch litter";
    let Some(mut team) = Team::with(1, &[("writes.sh", writes)]) else { return };
    team.add_worker("w1", Machine::Host, &[]);

    team.test("", 0, &["--bring-back"]);
    assert!(!team.path("home/shop/.holdfast-files").exists());

    team.test("--bring-back out/", 0, &["returned 1 file", "left on w1: out/video", "wrote litter in"]);
    team.expect("holdfast runs retry 2 && cat .holdfast-files/run-3-*/batch-1/out/made.sh", 0, &["false"]);

    let finds_all =
        r#"holdfast test --bring-back typo command --list 'find . -name "*.sh"' --run 'sh {tests}'"#;
    team.expect(finds_all, 0, &["1 passed", "matched no file"]);
    team.test("--bring-back ../out", 2, &["can match nothing"]);
}

#[test]
fn any_node_serves_the_files_until_all_have_lost_them() {
    let Some(mut team) = Team::with(3, &FAILS_WITH_SCREENSHOT) else { return };
    team.add_worker("w1", Machine::Host, &[]);
    team.test("--reruns 0", 1, &[]);

    for address in team.cluster.addresses() {
        let fetch = format!("rm -r .holdfast-files && cat $(holdfast runs files 1 --coordinators {address})");
        team.expect(&fetch, 0, &["-00001\n"]);
    }

    for node in 0..3 {
        let _ = std::fs::remove_dir_all(team.cluster.place(node).data_dir.join("pieces/returned"));
    }
    team.expect("holdfast runs files 1", 1, &["shots/page.png did not come back from w1"]);
}

#[test]
fn what_pytest_writes_after_its_last_batch_comes_back_too() {
    let Some(tools) = python_tools("pytest") else { return };
    let records = "import pathlib, pytest\n@pytest.fixture(scope='session', autouse=True)\n\
        def video():\n    yield\n    pathlib.Path('video.webm').write_text('frames')\n";
    let fails = "import pytest\n@pytest.mark.parametrize('n', range(100))\ndef test_page(n): assert n\n";
    let files = [("conftest.py", records), ("test_a.py", fails), ("test_b.py", fails)];
    let Some(mut team) = Team::with(1, &files) else { return };
    team.add_worker("w1", Machine::Host, &["--slots", "2"]);

    let run = format!("PATH={}:$PATH holdfast test --reruns 0 pytest", tools.display());
    team.expect(&run, 1, &["2 failed", ".holdfast-files/run-1-"]);
    team.expect("cat .holdfast-files/*/*/video.webm", 0, &["frames"]);
}
