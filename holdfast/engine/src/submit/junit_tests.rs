use super::*;
use api::task::CommandOutput;
use std::process::Command;

fn verdict(kind: Kind, message: &str, stdout: &str) -> TaskOutcome {
    let output = CommandOutput { stdout: stdout.into(), ..CommandOutput::default() };
    TaskOutcome { kind, message: message.into(), output, seconds: 1.25, failed_attempts: Vec::new() }
}

fn open(path: &Path) -> io::Result<Junit> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(Junit::open(path))
}

const HEAD: Head<'_> =
    Head { run_id: "run-<1>", started_at: jiff::Timestamp::UNIX_EPOCH, took: Duration::from_millis(1500) };

fn written(cases: &[(usize, &str, TaskOutcome)]) -> String {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("out.xml");
    let mut junit = open(&path).unwrap();
    for (number, line, verdict) in cases {
        junit.add(*number, line, verdict);
    }
    junit.finish(&HEAD).unwrap();
    let left: Vec<_> = std::fs::read_dir(folder.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert_eq!(left, ["out.xml"], "nothing else is left");
    std::fs::read_to_string(&path).unwrap()
}

/// What Jenkins' xUnit plugin takes: element, where it may appear, attributes it must and may have, and
/// whether it may contain text.
const RULES: [(&str, &str, &str, &str, bool); 11] = [
    ("testsuites", "", "", "name time tests failures errors", false),
    (
        "testsuite",
        "testsuites testsuite",
        "name tests failures errors",
        "group time skipped timestamp hostname id package file log url",
        false,
    ),
    ("properties", "testsuite", "", "", false),
    ("property", "properties", "name value", "", false),
    ("testcase", "testsuite", "name", "time classname group", false),
    ("failure", "testcase", "", "type message", true),
    ("error", "testcase", "", "type message", true),
    ("skipped", "testcase", "", "type message", true),
    ("flakyFailure", "testcase", "type", "message", true),
    ("system-out", "testcase testsuite", "", "", true),
    ("system-err", "testcase testsuite", "", "", true),
];

/// Fails if the xUnit plugin would refuse the report. Every `<` in ours begins a tag.
fn assert_accepted(xml: &str) {
    let (declaration, body) = xml.split_once("?>").unwrap();
    assert!(declaration.starts_with("<?xml "), "{xml}");
    let mut open: Vec<&str> = Vec::new();
    for part in body.split('<').skip(1) {
        let (tag, text) = part.split_once('>').unwrap();
        if let Some(name) = tag.strip_prefix('/') {
            assert_eq!(open.pop(), Some(name), "{xml}");
        } else {
            let (name, attributes) = tag.trim_end_matches('/').split_once(' ').unwrap_or((tag, ""));
            let rule = RULES.iter().find(|rule| rule.0 == name);
            let (_, parents, must, may, _) = rule.unwrap_or_else(|| panic!("unknown element {name}"));
            let parent = open.last().copied().unwrap_or_default();
            assert!(parents.split(' ').any(|known| known == parent), "{name} in {parent:?}");
            let pairs: Vec<(&str, &str)> = attributes
                .split_terminator('"')
                .collect::<Vec<_>>()
                .chunks(2)
                .map(|p| (p[0], p[1]))
                .collect();
            let named: Vec<&str> = pairs.iter().map(|(key, _)| key.trim().trim_end_matches('=')).collect();
            let known = |key: &&str| must.split(' ').chain(may.split(' ')).any(|known| known == *key);
            assert!(named.iter().all(known), "{name} has one of {named:?} too many");
            assert!(must.split_terminator(' ').all(|key| named.contains(&key)), "{name} has only {named:?}");
            for (_, time) in pairs.iter().filter(|(key, _)| key.trim() == "time=") {
                let (seconds, part) = time.split_once('.').unwrap();
                assert!(
                    part.len() <= 3 && format!("{seconds}{part}").bytes().all(|b| b.is_ascii_digit()),
                    "{time}"
                );
            }
            if !tag.ends_with('/') {
                open.push(name);
            }
        }
        let takes_text = open.last().is_some_and(|name| RULES.iter().any(|rule| rule.0 == *name && rule.4));
        assert!(takes_text || text.trim().is_empty(), "text in {open:?}: {text}");
    }
    assert!(open.is_empty());
}

/// What an outside parser reads: each case's name and class name, failure and error types.
fn parsed(xml: &str) -> Option<Vec<String>> {
    const SCRIPT: &str = r#"
import sys, xml.etree.ElementTree as tree
root = tree.fromstring(sys.stdin.buffer.read())
suite = root.find("testsuite")
out = [":".join(root.get(k) for k in ("tests", "failures", "errors"))]
for case in suite.findall("testcase"):
    bad = [child.tag + "=" + child.get("type") for child in case if child.tag in ("failure", "error")]
    out.append("\x1f".join([case.get("name"), case.get("classname")] + bad))
sys.stdout.buffer.write("\x1e".join(out).encode())
"#;
    use std::process::Stdio;
    let mut python = Command::new("python3")
        .args(["-c", SCRIPT])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .ok()?;
    python.stdin.take()?.write_all(xml.as_bytes()).ok()?;
    let output = python.wait_with_output().ok()?;
    assert!(output.status.success(), "the file is not well-formed:\n{xml}");
    Some(String::from_utf8(output.stdout).unwrap().split('\x1e').map(str::to_owned).collect())
}

#[test]
fn skipped_and_flaky_tests_are_no_failures_and_say_why() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("out.xml");
    let mut junit = open(&path).unwrap();
    for (number, (outcome, message)) in
        [(Outcome::Skipped, "not <today>"), (Outcome::Flaky, "timed \u{1b}[31mout\u{1b}[0m")]
            .into_iter()
            .enumerate()
    {
        let (class, text) = ("tests.test_a".to_owned(), "assert 0");
        let test =
            Test { class, name: "a", seconds: 0.5, outcome, message, text, out: "", err: "", details: None };
        junit.add_test(number, &test);
    }
    junit.finish(&HEAD).unwrap();
    let xml = std::fs::read_to_string(&path).unwrap();
    assert_accepted(&xml);
    assert!(xml.contains(r#"skipped="1" tests="2" failures="0" errors="0""#), "{xml}");
    assert!(xml.contains(r#"<skipped message="not &lt;today&gt;"/>"#), "{xml}");
    assert!(xml.contains(r#"message="timed out" type="flaky">assert 0</flakyFailure>"#), "{xml}");
}

#[test]
fn every_task_is_there_once_in_order_with_right_totals() {
    let xml = written(&[
        (
            2,
            "tests/test_a.py::TestX::test_c[a::b]",
            verdict(Kind::Error("timeout"), "timed out after 5 s", ""),
        ),
        (0, "tests/test_a.py::test_a", verdict(Kind::Passed, "", "fine\n")),
        (1, "make 'b' && <c>", verdict(Kind::Failed("exit_code"), "exit code \"1\"\nsecond", "a < b ]]> c")),
        (1, "twice", verdict(Kind::Passed, "", "")),
        (3, "d", verdict(Kind::Unknown, "not known", "")),
    ]);
    for part in [
        r#"<testsuites name="holdfast" tests="4" failures="1" errors="2" time="5.000">"#,
        r#"<property name="run_id" value="run-&lt;1&gt;"/>"#,
        r#"<testsuite name="holdfast" timestamp="1970-01-01T00:00:00Z""#,
        r#"<testcase name="tests/test_a.py::test_a" classname="tests.test_a" time="1.250">"#,
        r#"<failure message="exit code &quot;1&quot;&#10;second" type="exit_code">a &lt; b ]]&gt; c</failure>"#,
        r#"<error message="timed out after 5 s" type="timeout"></error>"#,
        "<system-out>fine\n</system-out>",
    ] {
        assert!(xml.contains(part), "{part} is not in:\n{xml}");
    }
    assert_accepted(&xml);
    if let Some(parsed) = parsed(&xml) {
        assert_eq!(
            parsed,
            [
                "4:1:2",
                "tests/test_a.py::test_a\x1ftests.test_a",
                "make 'b' && <c>\x1fcommand\x1ffailure=exit_code",
                "tests/test_a.py::TestX::test_c[a::b]\x1ftests.test_a.TestX\x1ferror=timeout",
                "d\x1fcommand\x1ferror=unknown",
            ]
        );
    }
}

#[test]
fn characters_that_xml_has_not_are_escaped_away() {
    let nasty: String =
        (0..0x20u8).map(char::from).chain("\u{7f}\u{fffe}\u{ffff}\u{1fffe}é😀".chars()).collect();
    let xml = written(&[(0, &nasty, verdict(Kind::Failed("exit_code"), &nasty, &nasty))]);
    assert!(xml.contains("#x1B") && xml.contains("#xFFFE") && xml.contains("#x1FFFE") && xml.contains("é😀"));
    if let Some(parsed) = parsed(&xml) {
        assert_eq!(parsed[0], "1:1:0");
        assert!(parsed[1].contains("\t\n") && parsed[1].contains('\r'), "white space survives in attributes");
    }
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig::with_cases(4))]

    #[test]
    fn any_text_gives_a_well_formed_file(texts in proptest::collection::vec("\\PC{0,20}|[\\x00-\\x7f]{0,20}", 1..200)) {
        let cases: Vec<_> = texts.iter().enumerate()
            .map(|(n, t)| (n, t.as_str(), verdict(Kind::Failed("exit_code"), t, t))).collect();
        let xml = written(&cases);
        if let Some(parsed) = parsed(&xml) {
            proptest::prop_assert_eq!(parsed.len(), texts.len() + 1);
        }
    }
}

#[test]
fn long_output_is_cut() {
    let xml = written(&[(0, "a", verdict(Kind::Passed, "", &"x".repeat(10 * MAX_OUTPUT_BYTES)))]);
    assert!(xml.len() < 2 * MAX_OUTPUT_BYTES && xml.contains("bytes left out"));
}

#[test]
fn an_old_report_is_gone_before_anything_else_happens() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("out.xml");
    let holds = |text: &str| {
        let xml = std::fs::read_to_string(&path).unwrap();
        assert!(xml.contains(text) && xml.contains(r#"tests="1" failures="0" errors="1""#), "{xml}");
        assert_accepted(&xml);
    };
    std::fs::write(&path, "green".repeat(1000)).unwrap();
    let junit = open(&path).unwrap();
    holds("the run has not ended");
    junit.fail("nobody there").unwrap();
    holds("nobody there");
    overwrite_old_report(path.clone(), "wrong usage").unwrap();
    holds("wrong usage");
    overwrite_old_report(folder.path().join("new.xml"), "wrong usage").unwrap();
    assert!(!folder.path().join("new.xml").exists(), "what is no old report is left alone");
}

#[test]
fn links_are_followed_and_a_folder_that_vanished_is_made_again() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    std::fs::create_dir(at("reports")).unwrap();
    std::os::unix::fs::symlink("reports/real.xml", at("link.xml")).unwrap();
    std::fs::hard_link(
        {
            std::fs::write(at("one"), "old").unwrap();
            at("one")
        },
        at("two"),
    )
    .unwrap();
    for (named, written) in
        [("link.xml", "reports/real.xml"), ("one", "two"), ("reports/new.xml", "reports/new.xml")]
    {
        let junit = open(&at(named)).unwrap();
        if named.ends_with("new.xml") {
            std::fs::remove_dir_all(at("reports")).unwrap();
        }
        junit.finish(&HEAD).unwrap();
        assert!(std::fs::read_to_string(at(written)).unwrap().ends_with("</testsuites>\n"), "{named}");
    }
    assert!(std::fs::symlink_metadata(at("link.xml")).unwrap().is_symlink());
}

#[test]
fn pipes_and_devices_are_written_through() {
    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let reader = std::thread::spawn({
        let pipe = pipe.clone();
        move || std::fs::read_to_string(pipe).unwrap()
    });
    let mut junit = open(&pipe).unwrap();
    junit.add(0, "a", &verdict(Kind::Passed, "", &"x".repeat(MAX_OUTPUT_BYTES)));
    junit.add(1, "b", &verdict(Kind::Passed, "", &"x".repeat(MAX_OUTPUT_BYTES)));
    junit.finish(&HEAD).unwrap();
    let xml = reader.join().unwrap();
    assert_accepted(&xml);
    assert_eq!(xml.matches("<testcase ").count(), 2);
    open(Path::new("/dev/null")).unwrap().finish(&HEAD).unwrap();
    use std::os::unix::fs::FileTypeExt;
    assert!(std::fs::metadata("/dev/null").unwrap().file_type().is_char_device());
    assert!(std::fs::metadata(&pipe).unwrap().file_type().is_fifo());
}

#[test]
fn a_place_that_takes_no_report_is_refused_at_once() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("file"), "").unwrap();
    std::os::unix::fs::symlink("loop", folder.path().join("loop")).unwrap();
    std::os::unix::fs::symlink("gone/out.xml", folder.path().join("dangling")).unwrap();
    let socket = std::os::unix::net::UnixListener::bind(folder.path().join("socket")).unwrap();
    for name in
        ["", "no/such/out.xml", "file/out.xml", "loop", "dangling", "socket", "/dev/full", "/proc/version"]
    {
        assert!(open(&folder.path().join(name)).is_err(), "{name}");
    }
    drop(socket);
}

#[test]
fn a_large_report_stays_below_gitlabs_limit_and_has_each_output_once() {
    let output = format!("first{}last", "&".repeat(60_000));
    let failure = |number| (number, "a", verdict(Kind::Failed("exit_code"), "no", &output));
    let xml = written(&(0..110).map(failure).collect::<Vec<_>>());
    assert!(xml.len() < MAX_FILE_BYTES + 1_000, "{} bytes", xml.len());
    for part in ["first&amp;", &format!("&amp;{CUT}&amp;"), "&amp;last"] {
        assert_eq!(xml.matches(part).count(), 110, "{part}");
    }
}
