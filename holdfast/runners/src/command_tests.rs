use super::names::relative_name;
use super::*;
use api::run::TestOutcome::{self, Error, Failed, Passed, Skipped};
use std::process::Command;

fn batch(tests: &[&str], cwd: &Path) -> TestBatch {
    let (folder, names) = (cwd.display().to_string(), tests.iter().copied());
    TestBatch {
        places: names.clone().map(str::to_owned).collect(),
        arguments: ["--list", "ls", "--run", "run {tests}", "--report", "*.xml"].map(str::to_owned).into(),
        cwd: cwd.display().to_string(),
        tests: names.map(|name| relative_name(name, &folder).to_owned()).collect(),
        ..TestBatch::default()
    }
}

fn read(batch: &TestBatch, folder: &Path, ended: &RunnerExit) -> BatchResult {
    super::read(batch, folder, ended, &View::default(), &mut Supplement::default())
}

fn ended(code: i32) -> RunnerExit {
    RunnerExit { code: Some(code), signal: None, text: format!("exit code {code}"), output: "printed".into() }
}

/// The verdicts that a batch has from this report.
fn read_report(tests: &[&str], report: &str) -> BatchResult {
    let has_failure = report.contains("<failure") || report.contains("<error");
    read_ended(tests, report, i32::from(has_failure), |batch| batch)
}

/// Reads the report of a command that exited with this code.
fn read_ended(tests: &[&str], report: &str, code: i32, of: impl Fn(TestBatch) -> TestBatch) -> BatchResult {
    let (cwd, folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::write(cwd.path().join("report.xml"), report).unwrap();
    read(&of(batch(tests, cwd.path())), folder.path(), &ended(code))
}

fn outcomes(result: &BatchResult) -> Vec<(&str, TestOutcome, Option<&str>)> {
    result.tests.iter().map(|test| (test.test.as_str(), test.outcome, test.message.as_deref())).collect()
}

/// As `gotestsum --junitfile` writes it. Go itself was not there to try it.
#[test]
fn each_test_of_a_go_package_has_its_verdict() {
    let report = r#"<?xml version="1.0" encoding="UTF-8"?>
<testsuites tests="4" failures="1" errors="0" time="0.5">
	<testsuite tests="2" failures="1" time="0.300000" name="example.com/cart" timestamp="2026-01-01T00:00:00Z">
		<properties><property name="go.version" value="go1.25 linux/amd64"></property></properties>
		<testcase classname="example.com/cart" name="TestTotal" time="0.100000"></testcase>
		<testcase classname="example.com/cart" name="TestRounding/half" time="0.200000">
			<failure message="Failed" type="">=== RUN   TestRounding/half&#xA;    cart_test.go:9: 10.01 &lt; 10&#xA;</failure>
		</testcase>
	</testsuite>
	<testsuite tests="2" failures="0" time="0.2" name="example.com/mail" timestamp="2026-01-01T00:00:00Z">
		<testcase classname="example.com/mail" name="TestSend" time="0.200000"></testcase>
		<testcase classname="example.com/mail" name="TestLater" time="0.000000">
			<skipped message="no network"></skipped>
		</testcase>
	</testsuite>
</testsuites>"#;
    let result = read_report(&["example.com/cart", "example.com/mail", "example.com/none"], report);
    assert_eq!(
        outcomes(&result),
        [
            ("example.com/cart::TestTotal", Passed, None),
            ("example.com/cart::TestRounding/half", Failed, Some("cart_test.go:9: 10.01 < 10")),
            ("example.com/mail::TestSend", Passed, None),
            ("example.com/mail::TestLater", Skipped, Some("no network")),
        ]
    );
    assert!(result.tests[1].output.as_ref().unwrap().contains("cart_test.go:9: 10.01 < 10"));
    let error = result.error.unwrap();
    assert!(
        error.starts_with("1 of 3 tests did not run, example.com/none first: no report speaks"),
        "{error}"
    );
}

#[test]
fn a_case_is_found_by_each_way_in_which_a_list_may_name_it() {
    let report =
        |attributes: &str| format!(r#"<testsuite name="suite"><testcase {attributes}/></testsuite>"#);
    for (listed, attributes, test, class, name) in [
        ("TestA", r#"classname="pkg" name="TestA""#, "TestA", "pkg", "TestA"),
        ("pkg.TestA", r#"classname="pkg" name="TestA""#, "pkg.TestA", "pkg", "TestA"),
        ("pkg::a::b", r#"classname="pkg" name="a::b""#, "pkg::a::b", "pkg", "a::b"),
        ("./t/a b.js", r#"classname="x" name="y" file="t/a b.js""#, "t/a b.js::x::y", "x", "y"),
        ("t/a.ts", r#"classname="t/a.ts" name="x &gt; y""#, "t/a.ts::x > y", "t/a.ts", "x > y"),
        ("t/a.js", r#"classname="x y" name="x y" file="t/a.js""#, "t/a.js::x y", "x y", "x y"),
        ("suite", r#"classname="" name="x::y""#, "suite::x::y", "", "x::y"),
        (
            "it's \"odd\" ü🙂 [x]",
            r#"name="it's &quot;odd&quot; ü🙂 [x]""#,
            "it's \"odd\" ü🙂 [x]",
            "",
            "it's \"odd\" ü🙂 [x]",
        ),
    ] {
        let result = read_report(&[listed], &report(attributes));
        assert_eq!(outcomes(&result), [(test, Passed, None)], "{listed}");
        let names = junit_names(test, result.tests[0].case.as_ref());
        assert_eq!(names, (class.to_owned(), name.to_owned()), "{listed}");
    }
}

#[test]
fn half_a_report_gives_the_verdicts_that_it_has() {
    let report = r#"<testsuite name="s"><testcase name="a"/><testcase name="b"><error message="boom">x</error></testcase><testcase name="c"><fail"#;
    let result = read_report(&["a", "b", "c"], report);
    assert_eq!(outcomes(&result), [("a", Passed, None), ("b", Error, Some("boom"))]);
    let error = result.error.unwrap();
    assert!(error.contains("c first") && error.contains("report.xml can't be read to its end"), "{error}");
}

#[test]
fn a_file_whose_report_is_torn_has_no_verdict() {
    let report = r#"<testsuite name="f"><testcase name="a"/><testcase name="b"><fail"#;
    let result = |tests: &[&str], code| read_ended(tests, report, code, |batch| batch);
    assert_eq!(outcomes(&result(&["f", "g"], 1)), []);
    assert_eq!(outcomes(&result(&["f"], 1)), [("f", Failed, Some("exit code 1"))]);
    let silent = result(&["f"], 0);
    assert_eq!(silent.tests[0].outcome, Error);
    assert!(silent.tests[0].message.as_ref().unwrap().contains("report.xml can't be read to its end"));
}

#[test]
fn a_command_that_fails_beside_its_tests_is_not_green() {
    let report = r#"<testsuite name="f"><testcase name="a"/></testsuite><testsuite name="g"><testcase name="b"/></testsuite>"#;
    let result = |tests: &[&str]| read_ended(tests, report, 1, |batch| batch);
    let both = result(&["f", "g"]);
    assert_eq!(both.tests, [], "each runs alone");
    assert_eq!(result(&["f", "without tests"]).tests, [], "alone, the second one would pass");
    assert!(both.error.unwrap().contains("no test failed, but the command ended with exit code 1"));
    let why = Some("no test failed, but the command ended with exit code 1");
    assert_eq!(outcomes(&result(&["f"])), [("f::a", Passed, None), ("f", Error, why)]);
}

#[test]
fn a_test_of_a_file_runs_again_with_its_file() {
    let report =
        r#"<testsuite name="f"><testcase name="a"/><testcase name="b"><failure/></testcase></testsuite>"#;
    let again = |test: &str, batch| TestBatch { tests: vec![test.into()], again: Some(Failed), ..batch };
    let folder = tempfile::tempdir().unwrap();
    let start = start(&again("f::a", batch(&["f"], folder.path())), Path::new("/bin/sh"), folder.path());
    assert_eq!(start.unwrap().command.last().unwrap(), "f");
    let found = |test: &str| read_ended(&["f"], report, 1, |batch| again(test, batch));
    assert_eq!(outcomes(&found("f::a")), [("f::a", Passed, None)]);
    // It had one verdict, and gets one.
    assert_eq!(outcomes(&found("f")), [("f", Failed, Some("b: "))]);
}

#[test]
fn a_file_with_more_tests_than_a_result_holds_runs_alone_and_has_one_verdict() {
    let case = |file: &str, n: usize| format!(r#"<testcase classname="{file}" name="{n:0100}"/>"#);
    let large: String = (0..3_000).map(|n| case("large", n)).collect();
    let report = format!("<testsuite>{large}{}{}</testsuite>", case("small", 1), case("small", 2));
    let both = read_report(&["large", "small"], &report);
    assert_eq!(both.tests.len(), 2);
    assert!(both.error.unwrap().starts_with("1 of 2 tests did not run, large first"));
    assert_eq!(outcomes(&read_report(&["large"], &report)), [("large", Passed, None)]);
}

#[test]
fn without_a_report_only_a_test_that_ran_alone_has_a_verdict() {
    let folder = tempfile::tempdir().unwrap();
    let result = |tests: &[&str], ended| read(&batch(tests, folder.path()), folder.path(), &ended);
    assert_eq!(outcomes(&result(&["a"], ended(0))), [("a", Passed, None)]);
    assert_eq!(outcomes(&result(&["a"], ended(3))), [("a", Failed, Some("exit code 3"))]);
    let killed =
        RunnerExit { code: None, signal: Some(9), text: "ended by signal 9".into(), output: String::new() };
    assert_eq!(outcomes(&result(&["a"], killed)), [("a", Error, Some("ended by signal 9"))]);
    assert_eq!(result(&["a", "b"], ended(0)).tests, [], "whose exit code is it?");
    assert_eq!(outcomes(&result(&["a"], ended(127))), [], "a command that is not there is no verdict");
}

#[test]
fn a_report_of_an_earlier_run_says_nothing() {
    let cwd = tempfile::tempdir().unwrap();
    std::fs::write(cwd.path().join("old.xml"), r#"<testsuite><testcase name="a"/></testsuite>"#).unwrap();
    let an_hour_ago = std::time::SystemTime::now() - std::time::Duration::from_secs(3600);
    std::fs::File::options()
        .write(true)
        .open(cwd.path().join("old.xml"))
        .unwrap()
        .set_modified(an_hour_ago)
        .unwrap();
    let (batch, folder) = (batch(&["a", "b"], cwd.path()), tempfile::tempdir().unwrap());
    start(&batch, Path::new("/bin/sh"), folder.path()).unwrap();
    assert_eq!(read(&batch, folder.path(), &ended(0)).tests, []);
}

#[test]
fn a_skipped_test_beside_one_that_ran_does_not_hide_it() {
    let report =
        r#"<testsuite name="f"><testcase name="a"/><testcase name="b"><skipped/></testcase></testsuite>"#;
    let result = read_ended(&["f"], report, 0, |batch| TestBatch { again: Some(Failed), ..batch });
    assert_eq!(outcomes(&result), [("f", Passed, None)]);
}

#[test]
fn tests_reach_the_command_as_arguments_and_never_as_code() {
    let folder = tempfile::TempDir::with_prefix("a worker's folder ").unwrap();
    let names = ["a b", "$(touch gone)", "it's \"odd\"", "ü🙂\\", "[x]*"];
    let mut batch = batch(&names, folder.path());
    batch.arguments[3] = "printf '%s\\n' {tests} >{batch}/seen".into();
    let start = start(&batch, Path::new("/bin/sh"), folder.path()).unwrap();
    assert!(Command::new(&start.command[0]).args(&start.command[1..]).status().unwrap().success());
    let seen = std::fs::read_to_string(folder.path().join("seen")).unwrap();
    assert_eq!(seen.lines().collect::<Vec<_>>(), names);
}

#[test]
fn a_list_that_is_empty_because_of_an_error_says_so() {
    let listed = |command: &str| {
        let options = ["--list", command, "--run", "{tests}"].map(str::to_owned);
        list(Path::new("/bin/sh"), &options, Path::new("/"))
    };
    assert_eq!(listed("true").unwrap().tests, []);
    assert!(listed("cat /no/such/file | sort").unwrap_err().to_string().contains("/no/such/file"));
}

#[test]
fn what_is_missing_in_the_options_is_said() {
    let refused =
        |line: &str| Options::parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>()).unwrap_err();
    assert!(refused("--run x{tests}").contains("--list is missing"));
    assert!(refused("--list ls --run x").contains("must have {tests}"));
    assert!(refused("--list ls -v").contains("\"-v\": `command` takes"));
    assert!(Options::parse(&["--list=ls".into(), "--run=x {tests}".into()]).is_ok());
}

#[test]
fn a_name_that_could_become_an_option_is_refused() {
    for (name, run, is_taken) in [
        ("--version", "npm test -- {tests}", false),
        ("-x", "ls -- {tests}; cat {tests}", false),
        ("-x", "cat -- {tests}", true),
        ("./--version", "cat {tests}", true),
    ] {
        let options = ["--list", &format!("echo {name}"), "--run", run].map(str::to_owned);
        assert_eq!(list(Path::new("/bin/sh"), &options, Path::new("/")).is_ok(), is_taken, "{name}: {run}");
    }
}

#[test]
fn the_failure_of_a_todo_test_does_not_count() {
    let report = r#"<testsuite name="f" failures="1"><testcase name="a">
        <skipped type="todo" message="later"/><failure message="no">trace</failure></testcase></testsuite>"#;

    let result = read_ended(&["f"], report, 0, |batch| batch);
    assert_eq!(outcomes(&result), [("f::a", Skipped, Some("later"))]);
}
