//! What each runner needs beside the project travels too.

use super::{Machine, Team};
use crate::verdicts::{has_nextest, python_tools};

const CRATE: [(&str, &str); 5] = [
    ("Cargo.toml", "[package]\nname = \"shop\"\nversion = \"0.1.0\"\nedition = \"2021\"\n[workspace]\n"),
    (".gitignore", "target/\n"),
    ("price", "1"),
    ("src/main.rs", "fn main() { print!(\"open\") }"),
    (
        "tests/shop.rs",
        r#"#[test] fn opens() {
            assert_eq!(std::process::Command::new(env!("CARGO_BIN_EXE_shop")).output().unwrap().stdout, b"open");
        }
        #[test] fn price() {
            assert_eq!(std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/price")).unwrap(), b"1");
        }"#,
    ),
];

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
fn a_worker_runs_rust_tests_without_a_toolchain() {
    let Some(mut team) = Team::with(1, &CRATE) else { return };
    team.add_worker("w1", Machine::Host, &[]);
    let runners = if has_nextest() { &["cargo", "nextest"][..] } else { &["cargo"] };

    for runner in runners {
        let run = format!("holdfast test {runner} --offline");
        team.write("home/shop", &[("price", "1")]);
        team.expect(&run, 0, &["2 passed"]);
        team.write("home/shop", &[("price", "2")]);
        team.expect(&run, 1, &["1 passed, 1 failed"]);
    }
}

#[test]
fn a_command_gets_its_node_modules() {
    let files = [
        ("package.json", "{}"),
        (".gitignore", "node_modules\n"),
        ("node_modules/tool/index.js", ""),
        ("uses_tool.sh", "cat node_modules/tool/index.js"),
    ];
    let Some(mut team) = Team::with(1, &files) else { return };
    team.add_worker("w1", Machine::Container, &[]);

    team.test("", 0, &["1 passed"]);
}
