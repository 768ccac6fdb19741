//! Each runner works on each kind of worker, and what it needs beside the project travels too.

use super::{Machine, SCRIPTS, Team};
use crate::verdicts::{has_nextest, python_tools};

const CRATE: [(&str, &str); 6] = [
    ("Cargo.toml", "[package]\nname = \"shop\"\nversion = \"0.1.0\"\nedition = \"2021\"\n[workspace]\n"),
    (".gitignore", "target/\n"),
    ("price", "1"),
    ("examples/demo.rs", "fn main() {}"),
    ("src/main.rs", "fn main() { print!(\"open\") }"),
    (
        "tests/shop.rs",
        r#"#[test] fn opens() {
            assert_eq!(std::process::Command::new(env!("CARGO_BIN_EXE_shop")).output().unwrap().stdout, b"open");
            assert!(std::path::Path::new(env!("CARGO_BIN_EXE_shop")).with_file_name("examples/demo").exists());
            assert_eq!(std::env::var("INSTA_WORKSPACE_ROOT").unwrap(), env!("CARGO_MANIFEST_DIR"));
        }
        #[test] fn price() {
            assert_eq!(std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/price")).unwrap(), b"1");
        }"#,
    ),
];

/// Adds a worker of each kind. Its name says where it runs the tests, and is also its label `kind`.
fn add_each_kind_of_worker(team: &mut Team) {
    team.add_worker("namespace", Machine::Host, &["--labels", "kind=namespace"]);
    team.add_worker("in-place", Machine::Container, &["--labels", "kind=in-place"]);
    team.add_worker("own-folder", Machine::Container, &["--labels", "kind=own-folder"]);
}

/// Runs `holdfast test` from the project's root on each kind of worker. One test must pass, and one must fail.
fn expect_verdicts_on_each_kind(team: &Team, runner: &str) {
    let run_on = |kind: &str, options: &str| {
        let test = format!("holdfast test --reruns 0 --label kind={kind} {options} {runner}");
        team.expect(&format!("PATH=$PWD/.venv/bin:$PATH timeout 100 {test}"), 1, &["1 passed", "1 failed"]);
    };

    run_on("namespace", "");
    assert!(!team.path("namespace/disk/shop").exists());

    run_on("in-place", "");
    assert!(team.path("in-place/disk/shop/.holdfast-copy").exists());

    // This worker comes last, because it also needs what the runs above have built.
    team.expect("cp -a . ../../own-folder/disk/shop", 0, &[]);
    run_on("own-folder", "--no-send");
}

#[test]
fn pytest_runs_on_each_kind_of_worker() {
    let Some(tools) = python_tools("pytest") else { return };
    let tests = "def test_opens(): pass\ndef test_price(): assert 2 == 1\n";
    let Some(mut team) = Team::with(1, &[("test_shop.py", tests)]) else { return };
    let install = format!(
        r#"cp -a '{}/..' .venv && sed -i "1s|.*|#!$PWD/.venv/bin/python3|" .venv/bin/pytest"#,
        tools.display()
    );
    team.expect(&install, 0, &[]);
    add_each_kind_of_worker(&mut team);

    expect_verdicts_on_each_kind(&team, "pytest");
}

#[test]
fn a_virtual_environment_travels_with_its_editable_folders() {
    let Some(tools) = python_tools("pytest") else { return };
    let test = "import library\ndef test_price(): assert library.PRICE == 1\n";
    let Some(mut team) = Team::with(1, &[("test_shop.py", test)]) else { return };
    team.write("home/library", &[("library.py", "PRICE = 1\n")]);
    team.write("w1/disk/library", &[("library.py", "PRICE = 1\n")]);
    let install = format!(
        r#"cp -a '{}/..' ../venv && sed -i "1s|.*|#!$(realpath ../venv)/bin/python3|" ../venv/bin/pytest &&
        realpath ../library >"$(echo ../venv/lib/python*/site-packages)/library.pth""#,
        tools.display()
    );
    team.expect(&install, 0, &[]);
    team.add_worker("w1", Machine::Host, &[]);

    let run = "PATH=$(realpath ../venv/bin):$PATH holdfast test pytest";
    team.expect(run, 0, &["1 passed"]);
    team.write("home/library", &[("library.py", "PRICE = 2\n")]);
    team.expect(run, 1, &["assert 2 == 1"]);
}

#[test]
fn holdfasts_own_wheel_stays_behind() {
    let Some(tools) = python_tools("pytest") else { return };
    let test = "import os, sys
def test_environment():
    ours = ['bin/coordinator', 'bin/holdfast', 'bin/recovery', 'lib/holdfast/libduckdb.so']
    assert [file for file in ours if os.path.exists(f'{sys.prefix}/{file}')] == []
    assert os.path.exists(f'{sys.prefix}/bin/monitor')
";
    let Some(mut team) = Team::with(1, &[("test_shop.py", test)]) else { return };
    let files =
        ["bin/coordinator", "bin/holdfast", "bin/monitor", "bin/recovery", "lib/holdfast/libduckdb.so"];
    team.write("home/usr", &files.map(|file| (file, "stands for a large file")));
    let install = format!(
        r#"cp -a '{tools}/..' .venv && sed -i "1s|.*|#!$PWD/.venv/bin/python3|" .venv/bin/pytest &&
        mkdir -p ../usr/share/doc/holdfast && touch ../usr/share/doc/holdfast/THIRD-PARTY-NOTICES &&
        python3 -B '{root}/scripts/wheels.py' ../usr any .. &&
        if .venv/bin/python3 -c 'import pip'; then pip='-m pip'; else pip=$(echo '{root}'/.tools/usr/share/python-wheels/pip-*.whl)/pip; fi &&
        .venv/bin/python3 $pip install --quiet --no-index ../holdfast_stack-*.whl &&
        test -x .venv/bin/coordinator && test -f .venv/lib/holdfast/libduckdb.so"#,
        tools = tools.display(),
        root = concat!(env!("CARGO_MANIFEST_DIR"), "/.."),
    );
    team.expect(&install, 0, &[]);
    team.write("home/shop/.venv/bin", &[("monitor", "another package's program")]);
    team.add_worker("w1", Machine::Host, &[]);

    team.expect(
        r#"real=$(command -v holdfast); PATH=$PWD/.venv/bin:$PATH "$real" test pytest"#,
        0,
        &["1 passed"],
    );
}

#[test]
fn each_kind_of_worker_runs_rust_tests_without_a_toolchain() {
    let Some(mut team) = Team::with(1, &CRATE) else { return };
    add_each_kind_of_worker(&mut team);
    let runners = if has_nextest() { &["cargo", "nextest"][..] } else { &["cargo"] };

    for runner in runners {
        let run = format!("holdfast test --label kind=namespace {runner} --offline");
        team.write("home/shop", &[("price", "1")]);
        // A build script may write beside the programs.
        team.write("home/shop", &[("target/CACHEDIR.TAG", ""), ("target/debug/rates.json", "")]);
        let output = team.expect(&run, 0, &["2 passed", "pass --include target/debug/rates.json"]);
        assert_eq!(output.matches("pass --include").count(), 1, "{output}");

        team.write("home/shop", &[("price", "2")]);
        expect_verdicts_on_each_kind(&team, &format!("{runner} --offline"));
    }
}

#[test]
fn a_command_gets_its_node_modules_on_each_kind_of_worker() {
    let files = [
        ("package.json", "{}"),
        (".gitignore", "node_modules\n"),
        ("node_modules/tool/index.js", ""),
        ("uses_tool.sh", "flock --nonblock . cat node_modules/tool/index.js"),
        ("fails.sh", "false"),
    ];
    let Some(mut team) = Team::with(1, &files) else { return };
    add_each_kind_of_worker(&mut team);

    expect_verdicts_on_each_kind(&team, SCRIPTS);
}
