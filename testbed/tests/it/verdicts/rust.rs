use super::{Project, assert_has};

fn manifest(name: &str, more: &str) -> String {
    format!("[package]\nname = \"{name}\"\nversion = \"0.1.0\"\nedition = \"2021\"\n{more}")
}

#[test]
fn programs_of_one_name_keep_their_own_verdicts() {
    let project = Project::with(&[
        ("Cargo.toml", "[workspace]\nresolver = \"2\"\nmembers = [\"mail/api\", \"shop/api\"]"),
        ("mail/api/Cargo.toml", &manifest("mail", "")),
        ("mail/api/tests/smoke.rs", "#[test] fn works() {}"),
        ("mail/api/src/main.rs", "fn main() {} #[test] fn works() {}"),
        ("mail/api/tests/mail.rs", "#[test] fn works() { panic!(\"lost\") }"),
        ("shop/api/Cargo.toml", &manifest("shop", "")),
        ("shop/api/tests/smoke.rs", "#[test] fn works() { panic!(\"closed\") }"),
    ]);
    let parts = [
        "FAILED shop::smoke works   closed",
        "FAILED mail::test/mail works   lost",
        "\n2 passed, 2 failed in ",
    ];
    project.expect("holdfast test cargo --offline", 1, &parts);
}

#[test]
fn a_program_without_a_harness_is_one_test() {
    let targets =
        ["talks", "silent", "fails"].map(|name| format!("[[test]]\nname = \"{name}\"\nharness = false\n"));
    let project = Project::with(&[
        ("Cargo.toml", &manifest("door", &targets.concat())),
        ("tests/talks.rs", "fn main() { println!(\"the door opens\") }"),
        ("tests/silent.rs", "fn main() {}"),
        ("tests/fails.rs", "fn main() { assert!(std::env::args().len() > 1, \"it jams\") }"),
    ]);
    project.expect(
        "holdfast test cargo --offline",
        1,
        &["FAILED door::fails", "it jams", "\n2 passed, 1 failed in "],
    );
}

#[test]
fn nextest_keeps_its_retries_and_its_report() {
    let version = std::process::Command::new("cargo").args(["nextest", "--version"]).output();
    if !version.is_ok_and(|version| version.status.success()) {
        return println!("SKIPPED: no cargo-nextest");
    }
    let project = Project::with(&[
        ("Cargo.toml", &manifest("door", "")),
        (".config/nextest.toml", "[profile.ci]\nretries = 1\njunit.path = \"all.xml\""),
        (
            "src/lib.rs",
            "#[test] fn flaky() { std::fs::create_dir(\"tried\").unwrap_err(); } #[test] fn same() { panic!(\"jams\") }",
        ),
        ("src/main.rs", "fn main() {} #[test] fn same() {}"),
    ]);
    let parts = ["FLAKY  door flaky", "FAILED door same   jams", "\n1 passed, 1 failed, 1 flaky in "];
    project.expect("holdfast test nextest --offline -P ci", 1, &parts);
    assert_has(
        &project.read("target/nextest/ci/all.xml"),
        &[r#"tests="3" failures="1""#, r#"<testsuite name="door::bin/door""#],
    );
}

#[test]
fn an_example_that_does_not_compile_is_not_green() {
    let project = Project::with(&[
        ("Cargo.toml", &manifest("door", "")),
        ("src/lib.rs", "#[test] fn opens() {}"),
        ("examples/knock.rs", "fn main() { door::knock() }"),
    ]);
    project.expect("holdfast test cargo --offline", 2, &["examples/knock.rs"]);
    project.expect("holdfast test cargo --offline --lib", 0, &["\n1 passed in "]);
}

#[test]
fn options_of_the_test_programs_may_come_first() {
    let tests = "#[test] fn quick() {} #[test] #[ignore] fn slow() { panic!() }";
    let project = Project::with(&[("Cargo.toml", &manifest("door", "")), ("src/lib.rs", tests)]);
    project.expect("holdfast test cargo -- --ignored", 1, &["\n1 failed in "]);
    project.expect("holdfast test cargo -- --lib -- --skip slow", 0, &["\n1 passed in "]);
}
