//! A run names what stays on the developer's machine, until an option or the project's settings decide on it.

use super::{Machine, SCRIPTS, Team};
use crate::verdicts::python_tools;

const HEADING: &str = "can change a verdict";

/// Returns the options that a run has advised, ready to paste.
fn advice_in(output: &str) -> String {
    let advice = Vec::from_iter(output.lines().filter_map(|line| Some(line.split_once(": pass ")?.1)));
    assert!(!advice.is_empty(), "{output}");
    advice.join(" ")
}

#[test]
fn a_green_run_names_files_and_variables_until_the_project_decides() {
    let files = [
        (".gitignore", "*.mo\n.idea\n"),
        (".idea/x", ""),
        ("de/shop.mo", ""),
        ("fr/shop.mo", ""),
        ("words.sh", r#"! [ -e de/shop.mo -a -n "$SLOW_TESTS" ]"#),
    ];
    let Some(mut team) = Team::with(1, &files) else { return };
    team.add_worker("w1", Machine::Host, &[]);
    let shell =
        "env -i PATH=\"$PATH\" HOLDFAST_COORDINATORS=$HOLDFAST_COORDINATORS SLOW_TESTS=1 UNUSED=1 holdfast";
    let holdfast = |line: &str, code, parts: &[&str]| team.expect(&format!("{shell} {line}"), code, parts);

    let advice = advice_in(&holdfast(&format!("test {SCRIPTS}"), 0, &[HEADING]));
    assert_eq!(advice, "--include '*/shop.mo' --env SLOW_TESTS");
    holdfast(&format!("test {advice} {SCRIPTS}"), 1, &["1 failed"]);

    // The first settings decide nothing.
    holdfast(&format!("init {SCRIPTS}"), 0, &["2 commented findings"]);
    holdfast("init", 2, &["edit that file"]);
    team.expect("sed -i 's/^# strict/strict/' holdfast.toml", 0, &[]);
    holdfast("test --junit -", 2, &["1 passed", "2 undecided differences", r#"type="gate""#]);

    // Uncommenting the findings sends them, and options still win.
    team.expect("sed -i 's/^    # //' holdfast.toml", 0, &[]);
    holdfast("test", 1, &["1 failed"]);
    assert!(!holdfast("test --leave-env SLOW_TESTS", 0, &[]).contains(HEADING));

    team.expect("cd de && holdfast test shop.mo", 2, &["is a path in this folder"]);
    team.write("home/shop", &[("holdfast.toml", "\nexlude = []\n")]);
    holdfast("test --junit - pytest", 2, &["holdfast.toml, line 2", "`exclude`", "<error"]);
}

#[test]
fn pytest_names_only_the_variables_that_were_read_and_finds_its_settings_above() {
    let Some(tools) = python_tools("pytest") else { return };
    let tests = r#"
import os, shop
from unittest import mock
AT_IMPORT = os.getenv("SHOP_" + "URL")
def test_reads(monkeypatch, from_above):
    monkeypatch.setenv("SHOP_OWN", "x")
    assert os.environ["SHOP_OWN"] and os.environ["CI"] == "job"
    assert os.getcwd() not in os.getenv("PYTHONPATH", "")
    with mock.patch("builtins.len"):
        "SHOP_" + "MODE" in os.environ
"#;
    let files = [("tests/test_shop.py", tests), ("shop.py", "# SHOP_UNUSED")];
    let Some(mut team) = Team::with(1, &files) else { return };
    let conftest = "import pytest\n@pytest.fixture\ndef from_above(): pass\n";
    team.write("home", &[("pytest.ini", "[pytest]\n"), ("conftest.py", conftest)]);
    team.add_worker("w1", Machine::Host, &[]);

    let variables = "CI=job SHOP_URL=1 SHOP_MODE=1 SHOP_OWN=1 SHOP_UNUSED=1";
    let run = format!("git init -q && {variables} holdfast test '{}/python' -m pytest", tools.display());
    let output = team.expect(&run, 0, &["1 passed", "--env SHOP_MODE", "--env SHOP_URL"]);
    assert!(!output.contains("SHOP_OWN") && !output.contains("SHOP_UNUSED"), "{output}");
}

#[test]
fn the_advice_on_a_download_a_work_tree_and_another_version_works() {
    let check = r#"cat ~/.cache/models/a; git log -1 && [ -e ~/.cache/models/b -a "$(deno)" = 99.1 ]"#;
    let Some(mut team) = Team::with(1, &[("check", check)]) else { return };
    team.write(
        "home",
        &[(".cache/models/a", ""), (".cache/models/b", ""), ("v99/bin/deno", "#!/bin/sh\necho 99.1")],
    );
    let commit =
        "git init -q && git add . && git -c user.name=a -c user.email=a@example.org commit -qm first";
    team.expect(&format!("{commit} && git worktree add -q ../feature && chmod +x ../v99/bin/deno"), 0, &[]);
    team.add_worker("w1", Machine::Host, &[]);

    let test = "cd .. && export HOME=$PWD PATH=$PWD/v99/bin:$PATH && cd feature && holdfast test --reruns 0";
    let runner = "command --list 'echo check' --run ': deno; sh {tests}'";
    let output = team.expect(&format!("{test} {runner}"), 1, &["deno is 99.1 here"]);

    let output = team.expect(&format!("{test} {} {runner}", advice_in(&output)), 0, &["1 passed"]);
    assert!(!output.contains(HEADING), "{output}");
}

#[test]
fn an_exclusion_works_or_says_that_it_matches_nothing() {
    let files =
        [(".gitignore", "local.py\nbuild/\n"), ("site/local.py", ""), ("node_modules/a/index.js", "")];
    let Some(team) = Team::with(1, &files) else { return };

    let options = "--list-files --exclude local.py --exclude node_modules";
    let listed = team.test(options, 0, &["--exclude local.py matches nothing, so site/local.py is sent"]);
    assert!(!listed.contains("node_modules"), "{listed}");

    // This checkout has no `build`, which is no mistake.
    team.write("home/shop", &[("holdfast.toml", "exclude = ['local.py', '/build', 'typo.py']")]);
    let listed = team.test("--list-files", 0, &["\"typo.py\" in "]);
    assert!(!listed.contains("local.py") && !listed.contains("\"/build\""), "{listed}");

    // Nearer settings don't lift an exclusion, and one without a path holds outside the project too.
    team.write("home/shop/site", &[("holdfast.toml", "include = ['../../shared']\nexclude = ['*.pem']")]);
    team.write("home/shared", &[("key.pem", ""), ("rates", "")]);
    let list = format!("git init -q && cd site && holdfast test --list-files {SCRIPTS}");
    let listed = team.expect(&list, 0, &["shared/rates"]);
    assert!(!listed.contains("local.py") && !listed.contains(".pem"), "{listed}");
}

#[test]
fn the_advice_on_a_link_across_mounts_works() {
    let Some(mut team) = Team::with(1, &[("links.sh", "LC_ALL=C ln links.sh $(mktemp -u)")]) else { return };
    team.add_worker("w1", Machine::Host, &[]);

    let output = team.test("--reruns 0", 1, &["across mounts"]);
    team.test(&advice_in(&output), 0, &["1 passed"]);
}

#[test]
fn a_strict_run_refuses_a_skip_for_a_program_that_only_this_machine_has() {
    let Some(tools) = python_tools("pytest") else { return };
    let tests = r#"
import shutil, subprocess, sys, unittest, pytest
@pytest.fixture
def database():
    return shutil.which("shopdb") or pytest.skip("no server")
def test_query(database): assert False
@pytest.mark.skipif(sys.platform == "linux", reason="shopdb differs on Linux")
def test_elsewhere(): pass
def test_optional(): pytest.importorskip("git.extras")
class Orders(unittest.TestCase):
    def setUp(self):
        try: subprocess.run(["shop" + "db"])
        except OSError: self.skipTest("no server for orders")
    def test_total(self): assert False
"#;
    let Some(mut team) = Team::with(1, &[("test_a.py", tests), ("holdfast.toml", "strict = true")]) else {
        return;
    };
    team.add_worker("w1", Machine::Host, &[]);
    team.expect("mkdir ../bin && cp /bin/true ../bin/shopdb", 0, &[]);
    let test = |options: &str, code, parts: &[&str]| {
        let shell = format!(
            "env -i PATH=\"$PWD/../bin:{}:$PATH\" HOLDFAST_COORDINATORS=$HOLDFAST_COORDINATORS",
            tools.display()
        );
        team.expect(&format!("{shell} holdfast test {options} pytest"), code, parts)
    };

    test("", 2, &["test_query (\"no server\"), and lacks the program shopdb", "2 undecided differences"]);
    let output = test("--accept-skip 'no server'", 0, &["skipped 1 test: no server", "4 skipped"]);
    assert!(!output.contains(HEADING), "{output}");
}

#[test]
fn a_run_without_its_ignored_pytest_ini_has_no_verdict() {
    let Some(tools) = python_tools("pytest") else { return };
    let files = [
        (".gitignore", "pytest.ini\n"),
        ("pytest.ini", "[pytest]\nfilterwarnings = error\n"),
        ("test_a.py", "import warnings\ndef test_old(): warnings.warn('soon gone')\n"),
    ];
    let Some(mut team) = Team::with(1, &files) else { return };
    team.add_worker("w1", Machine::Host, &[]);
    let test = format!("PATH={}:$PATH holdfast test", tools.display());

    team.expect(
        &format!("{test} pytest"),
        2,
        &["without the settings in pytest.ini", "--include pytest.ini"],
    );
    team.expect(&format!("{test} --include pytest.ini pytest"), 1, &["1 failed"]);
    team.expect(&format!("{test} --exclude pytest.ini pytest"), 0, &["1 passed"]);
}
