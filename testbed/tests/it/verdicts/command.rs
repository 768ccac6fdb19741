use super::{Project, assert_has};

/// Reports `first.xml` at the first try and `second.xml` afterwards.
const REPORTING: &str = "rm -rf ../tried; holdfast test --junit out.xml $OPTION command --list 'echo f' \
    --run 'if mkdir ../tried; then cp first.xml {batch}; else cp second.xml {batch}; fi; : {tests}'";
const PASSES: &str = r#"<testcase name="a"/>"#;
const FAILS: &str = r#"<testcase name="a"><failure message="no"/></testcase>"#;

fn report(project: &Project, first: &str, second: &str) {
    for (file, cases) in [("first.xml", first), ("second.xml", second)] {
        project.write(file, &format!(r#"<testsuite name="f">{cases}</testsuite>"#));
    }
}

#[test]
fn only_a_pass_of_the_same_test_clears_a_failure() {
    let project = Project::with(&[]);
    for second in [r#"<testcase name="a"><skipped/></testcase>"#, r#"<testcase name="b"/>"#, ""] {
        report(&project, FAILS, second);
        project.expect(REPORTING, 1, &["\n1 failed in "]);
    }
    report(&project, &[FAILS, PASSES].concat(), &[PASSES, FAILS].concat());
    project.expect(REPORTING, 1, &["\n1 passed, 1 failed in "]);
    report(&project, FAILS, PASSES);
    project.expect(REPORTING, 0, &["\n1 flaky in "]);
    project.expect(&format!("OPTION=--fail-on-flaky; {REPORTING}"), 1, &["\n1 flaky in "]);
}

#[test]
fn a_counterexample_or_a_setting_keeps_a_failure() {
    let project = Project::with(&[]);
    report(&project, &FAILS.replace("no", "Counterexample: [7]"), PASSES);
    project.expect(REPORTING, 1, &["\n1 failed in ", "is not rerun"]);

    report(&project, FAILS, PASSES);
    project.write("holdfast.toml", "reruns = 0");
    project.expect(REPORTING, 1, &["\n1 failed in "]);
    project.write("holdfast.toml", "fail-on-flaky = true");
    project.expect(REPORTING, 1, &["\n1 flaky in "]);
    project.expect(&format!("OPTION=--no-fail-on-flaky; {REPORTING}"), 0, &["\n1 flaky in "]);
}

#[test]
fn neither_a_missing_report_nor_a_file_of_hooks_passes_a_strict_run() {
    let files = [
        ("exits.t", ""),
        ("hooks.t", "<testsuites/>"),
        ("a.t", r#"<testsuite><testcase name="a"/></testsuite>"#),
    ];
    let project = Project::with(&files);
    let line = |options: &str, list: &str| {
        let run = "set -- {tests}; [ $# = 1 ] || exit 2; [ ! -s $1 ] || cp $1 {batch}/junit.xml";
        format!("holdfast test --fail-on-difference {options} command --list 'ls {list}' --run '{run}'")
    };

    project.expect(&line("", "a.t exits.t"), 1, &["wrote no JUnit report"]);
    project.expect(&line("", "a.t hooks.t"), 2, &["hooks.t holds no test"]);
    project.expect(&line("--accept-skip 'holds no test'", "a.t hooks.t"), 0, &["1 passed, 1 skipped"]);
}

#[test]
fn a_file_that_vitest_lists_for_two_projects_runs_once() {
    let project = Project::with(&[("a.test.js", "echo ran >>../ran")]);
    let line = r#"holdfast test command --list 'printf "[%s] a.test.js\n" unit browser' --run 'sh {tests}'"#;

    project.expect(line, 0, &["\n1 passed in "]);
    assert_eq!(project.read("../ran"), "ran\n");
}

#[test]
fn a_coverage_minimum_gets_a_warning_while_it_applies_to_each_batch() {
    let config = r#"{"jest": {"collectCoverage": true, "coverageThreshold": {"global": {"lines": 90}}}}"#;
    let project = Project::with(&[("package.json", config)]);
    let line = |option| format!("holdfast test command --list 'echo a' --run ': jest {option} {{tests}}'");

    project.expect(&line(""), 0, &["add --no-coverage"]);
    assert!(!project.expect(&line("--no-coverage"), 0, &[]).contains("coverageThreshold"));
}

#[test]
fn a_failure_that_matches_no_listed_test_is_not_green() {
    let project = Project::with(&[]);
    let cases = format!(r#"{PASSES}<testsuite name="other">{FAILS}</testsuite>"#);
    report(&project, &cases, &cases);
    project.expect(REPORTING, 1, &["belongs to no listed test: a: no"]);
}

/// Notes its files in `../ran`, and joins their contents into one report that names no file, as Node 20 does.
const JOINING_RUNNER: &str = r#"report=$2/report.xml; shift 2
printf '%s\n' "$@" >>../ran
{ echo '<testsuites>'; cat "$@"; echo '</testsuites>'; } >"$report"
! grep -q failure "$report"
"#;

/// Returns a project with twelve files of two tests each, and the command line that runs them.
fn project_with_joining_runner(program: &str) -> (Project, String) {
    let project = Project::with(&[]);
    project.write(program, JOINING_RUNNER);
    for number in 0..12 {
        project
            .write(&format!("{number}.t"), r#"<testcase name="a"/><testcase name="b"><skipped/></testcase>"#);
    }

    let run = format!("sh {program} --test {{batch}} {{tests}}");
    (project, format!("rm -f ../ran; holdfast test command --list 'ls *.t' --run '{run}'"))
}

#[test]
fn node_runs_each_file_once_and_each_test_has_its_verdict() {
    let (project, line) = project_with_joining_runner("node");
    project.expect(&line, 0, &["12 passed, 12 skipped in "]);
    assert_eq!(project.read("../ran").lines().count(), 12);

    project.write("3.t", FAILS);
    project.expect(&line, 1, &["FAILED 3.t::a", "11 passed, 1 failed, 11 skipped in "]);
}

#[test]
fn a_run_learns_from_the_last_one_that_reports_name_no_files() {
    let (project, line) = project_with_joining_runner("wrapper");
    project.expect(&line, 0, &["they run again", "12 passed, 12 skipped in "]);

    project.expect(&line, 0, &["12 passed, 12 skipped in "]);
    assert_eq!(project.read("../ran").lines().count(), 12);
}

#[test]
fn a_file_does_not_get_the_tests_of_another_file() {
    let project = Project::with(&[]);
    project.write("f", "");
    report(&project, &format!(r#"{PASSES}<testsuite name="other">{PASSES}</testsuite>"#), "");

    project.expect(REPORTING, 0, &["\n1 passed in "]);
}

#[test]
fn names_stay_names() {
    let project = Project::with(&[]);
    project.expect(
        r#"holdfast test command --list 'echo false' --run "sh -c '{tests}'""#,
        2,
        &["inside quotes"],
    );
    project.expect(
        "holdfast test command --list 'echo --version' --run 'cat {tests}'",
        2,
        &["\"--version\""],
    );
    project.expect(
        "holdfast test command --list 'echo a; echo a' --run 'true {tests}'",
        0,
        &["\n2 passed in "],
    );
    let forged = r#"<testcase name="a&#10;9 passed&#x202E;"><failure/></testcase>"#;
    report(&project, forged, forged);
    project.expect(REPORTING, 1, &[r"FAILED f::a\n9 passed\u{202e}"]);
}

#[test]
fn many_tests_without_a_report_all_get_their_exit_code() {
    Project::with(&[]).expect(
        "holdfast test command --list 'seq 500' --run 'true {tests}'",
        0,
        &["\n500 passed in "],
    );
}

#[test]
fn a_report_arrives_whole() {
    let project = Project::with(&[]);
    let cases = r#"<properties><property name="go" value="1"/></properties><testcase name="n" time="NaN"/>
        <testcase name="a" time="0,5" file="a.go" line="7"><properties><property name="k" value="v"/></properties>
        <system-out>said</system-out></testcase>"#;
    report(&project, cases, "");
    project.expect(REPORTING, 0, &["\n2 passed in "]);
    let case = r#"time="0.500" file="a.go" line="7"><properties><property name="k" value="v"/></properties><system-out>said<"#;
    assert_has(&project.read("out.xml"), &[r#"<testsuite name="f""#, r#"name="go" value="1""#, case]);
    for (count, end) in [(2_000, "\n1,996 passed, 4 failed in "), (9_000, "\n8,996 passed, 4 failed in ")] {
        let case =
            |n| format!(r#"<testcase name="{n:040}">{}</testcase>"#, if n < 4 { "<failure/>" } else { "" });
        let cases: String = (0..count).map(case).collect();
        report(&project, &cases, &cases);
        project.expect(REPORTING, 1, &[end]);
    }
}

#[test]
fn exit_code_zero_does_not_overrule_the_report() {
    let project = Project::with(&[]);
    let status = |inner| format!(r#"<testcase name="f" status="fail">{inner}</testcase>"#);
    for (xml, code, part) in [
        ("", 1, "it is empty"),
        (r#"<testsuite errors="1"><testcase name="f"/></testsuite>"#, 1, "counts a failure"),
        (&status(""), 1, "\n1 failed in "),
        (&status(r#"<failure message="why"/>"#), 1, "FAILED f   why"),
        ("<testsuites/>", 2, "found no test in anything that --list printed"),
        (r#"<testcase name="g"><skipped/></testcase>"#, 0, "\n1 skipped in "),
        ("<coverage/>", 0, "\n1 passed in "),
    ] {
        project.write("first.xml", xml);
        project.write("second.xml", xml);
        project.expect(REPORTING, code, &[part]);
    }
}

#[test]
fn a_worker_warns_only_if_it_runs_as_root() {
    let line = "echo uid=$(id -u); holdfast worker >log 2>&1 & \
        timeout 60 sh -c 'until grep -qs registered log; do sleep 0.02; done'; kill $!; wait; cat log";
    let output = Project::with(&[]).expect(line, 0, &["registered"]);
    assert_eq!(output.contains("run it as an unprivileged user"), output.starts_with("uid=0\n"), "{output}");
}
