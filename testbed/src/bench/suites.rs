//! Whole test suites: the runners that people have, and Holdfast with the same runner, in turns.
//!
//! The suites are published packages of fixed versions; `suites.sh` fetches them once. Each tool runs each suite once a
//! round on two slots, so that what else the machine does hits all alike: compare the ratios. All must report the same
//! tests with the same verdicts, or the bench fails.
//!
//! A last suite is made here: 3,000 tests of known, uneven durations on four workers. They sleep, so that it shows how
//! well the work is spread, whatever the processor does.

use super::report::Figure;
use super::{Arguments, Findings, HOLDFAST};
use crate::binaries::Binaries;
use crate::{Cluster, Error};
use quick_xml::Reader;
use quick_xml::events::{BytesStart, Event};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

/// Fetches the suites into the folder that it is given.
const FETCH: &str = include_str!("suites.sh");
/// Slots that every tool has.
const SLOTS: u32 = 2;
/// Workers, and tests, of the suite with known durations.
const UNEVEN_WORKERS: usize = 4;
const UNEVEN_TESTS: usize = 3_000;
const UNEVEN_FILES: usize = 60;

/// A test's name and how it ended.
type Verdicts = Vec<(String, String)>;

/// Something that runs a suite.
struct Tool {
    name: &'static str,
    command: Vec<String>,
    /// Its JUnit file; without one, it prints what libtest does.
    report: Option<PathBuf>,
}

/// Measures all of them.
pub async fn measure(arguments: &Arguments, findings: &mut Findings) -> Result<(), Error> {
    let folder = fetch().await?;
    let reports = tempfile::tempdir().map_err(Error::io("make a temporary folder"))?;
    let mut cluster = Cluster::start(arguments.nodes).await?;
    cluster.start_worker("", SLOTS).await?;
    for package in ["itsdangerous-2.2.0", "jinja2-3.1.6", "attrs-26.1.0"] {
        let tools = python_tools(reports.path())?;
        compare(&cluster, package, &folder.join(package), &tools, arguments.runs, findings).await?;
    }
    let tools = rust_tools(reports.path())?;
    compare(&cluster, "typenum-1.20.1", &folder.join("typenum"), &tools, arguments.runs, findings).await?;
    drop(cluster);
    uneven(arguments, findings).await
}

/// The folder with the suites and the environment for them.
async fn fetch() -> Result<PathBuf, Error> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.tools/suites");
    if !folder.join("complete").is_file() {
        println!("fetching the suites into .tools/suites");
        let _ = std::fs::remove_dir_all(&folder);
        std::fs::create_dir_all(&folder).map_err(Error::io("make .tools/suites"))?;
        let arguments = ["-c", FETCH, "sh"].map(str::to_owned);
        let fetched = tokio::process::Command::new("sh").args(arguments).arg(&folder).status().await;
        if !fetched.map_err(Error::io("start sh"))?.success() {
            return Err(Error::Setting("the suites could not be fetched: see above".into()));
        }
    }
    folder.canonicalize().map_err(Error::io("find .tools/suites"))
}

fn holdfast(report: &Path, runner: &[&str]) -> Result<Vec<String>, Error> {
    let program = Binaries::find()?.path("holdfast")?.display().to_string();
    let own = [program, "test".into(), "--junit".into(), report.display().to_string()];
    Ok(own.into_iter().chain(runner.iter().map(|word| (*word).to_owned())).collect())
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

fn python_tools(reports: &Path) -> Result<Vec<Tool>, Error> {
    let report = |name: &str| reports.join(format!("{name}.xml"));
    let plain = format!("pytest -q --junit-xml {}", report("pytest").display());
    let spread = format!("pytest -q -n {SLOTS} --junit-xml {}", report("xdist").display());
    Ok(vec![
        Tool { name: "pytest", command: words(&plain), report: Some(report("pytest")) },
        Tool { name: "xdist", command: words(&spread), report: Some(report("xdist")) },
        Tool {
            name: HOLDFAST,
            command: holdfast(&report(HOLDFAST), &["pytest", "-q"])?,
            report: Some(report(HOLDFAST)),
        },
    ])
}

fn rust_tools(reports: &Path) -> Result<Vec<Tool>, Error> {
    let report = |name: &str| reports.join(format!("{name}.xml"));
    let config = reports.join("nextest.toml");
    let text = format!("[profile.default.junit]\npath = {:?}\n", report("nextest"));
    std::fs::write(&config, text).map_err(Error::io("write a configuration for nextest"))?;
    let nextest = format!("cargo nextest run --tool-config-file bench:{}", config.display());
    let ours = |runner: &'static str| -> Result<Vec<String>, Error> { holdfast(&report(runner), &[runner]) };
    Ok(vec![
        Tool { name: "cargo test", command: words("cargo test --tests"), report: None },
        Tool { name: "nextest", command: words(&nextest), report: Some(report("nextest")) },
        Tool { name: "holdfast, cargo", command: ours("cargo")?, report: Some(report("cargo")) },
        Tool { name: "holdfast, nextest", command: ours("nextest")?, report: Some(report("nextest")) },
    ])
}

/// Runs the suite with each tool in turns; an uncounted first round fills caches and histories.
async fn compare(
    cluster: &Cluster,
    name: &str,
    suite: &Path,
    tools: &[Tool],
    rounds: usize,
    findings: &mut Findings,
) -> Result<(), Error> {
    let mut seconds = vec![Vec::new(); tools.len()];
    let mut expected: Option<Verdicts> = None;
    // Libtest prints none.
    let has_classes = tools.iter().all(|tool| tool.report.is_some());
    for round in 0..=rounds {
        for (tool, seconds) in tools.iter().zip(&mut seconds) {
            let (took, printed) = run(cluster, suite, &tool.command).await?;
            let found = match &tool.report {
                Some(file) => junit(file, has_classes)?,
                None => libtest(&printed),
            };
            let expected = expected.get_or_insert_with(|| found.clone());
            if *expected != found {
                return Err(differ(name, tool.name, expected, &found));
            }
            if round > 0 {
                println!("round {round} of {rounds}: {name}, {}: {took:.1} s", tool.name);
                seconds.push(took);
            }
        }
    }
    let tests = expected.map_or(0, |verdicts| verdicts.len());
    for (tool, seconds) in tools.iter().zip(&seconds) {
        findings.figures.push(Figure::of(tool.name, format!("{name}, {tests} tests"), "s", seconds));
    }
    let is_ours = |tool: &Tool| tool.name.starts_with(HOLDFAST);
    for (tool, own) in tools.iter().zip(&seconds).filter(|(tool, _)| is_ours(tool)) {
        let others = |round: usize| {
            let others = tools.iter().zip(&seconds).filter(|(tool, _)| !is_ours(tool));
            others.map(|(_, seconds)| seconds[round]).fold(f64::INFINITY, f64::min)
        };
        let more: Vec<f64> = own.iter().enumerate().map(|(round, own)| own - others(round)).collect();
        findings.figures.push(Figure::of(
            tool.name,
            format!("{name}, beside the best other"),
            "s more",
            &more,
        ));
    }
    Ok(())
}

/// Runs a command in the suite's folder, with the fetched environment active; how long it took and what it printed.
async fn run(cluster: &Cluster, suite: &Path, command: &[String]) -> Result<(f64, String), Error> {
    let environment = suite.with_file_name("environment");
    let path = format!("{}/bin:{}", environment.display(), std::env::var("PATH").unwrap_or_default());
    let began = Instant::now();
    let ran = tokio::process::Command::new(&command[0])
        .args(&command[1..])
        .current_dir(suite)
        .env("PATH", path)
        .env("HOLDFAST_COORDINATORS", cluster.addresses().join(","))
        .stdin(Stdio::null())
        .output()
        .await
        .map_err(Error::io(format!("start {}", command[0])))?;
    Ok((began.elapsed().as_secs_f64(), String::from_utf8_lossy(&ran.stdout).into_owned()))
}

fn differ(suite: &str, tool: &str, expected: &Verdicts, found: &Verdicts) -> Error {
    let other = expected
        .iter()
        .find(|test| !found.contains(test))
        .or(found.iter().find(|test| !expected.contains(test)));
    let first = other.map(|(name, outcome)| format!(", first {name} ({outcome})")).unwrap_or_default();
    let (one, all) = (found.len(), expected.len());
    Error::Setting(format!(
        "{suite}: {tool} reports {one} tests otherwise than the first tool its {all}{first}"
    ))
}

/// The cases of a JUnit file, by class and name or by name alone.
fn junit(file: &Path, with_class: bool) -> Result<Verdicts, Error> {
    let text = std::fs::read_to_string(file).map_err(Error::io(format!("read {}", file.display())))?;
    let mut reader = Reader::from_str(&text);
    let mut verdicts = Verdicts::new();
    loop {
        match reader.read_event() {
            Ok(Event::Start(element) | Event::Empty(element)) => match element.local_name().as_ref() {
                "testcase" => {
                    let class =
                        if with_class { attribute(&element, "classname") + " " } else { String::new() };
                    verdicts.push((class + &attribute(&element, "name"), "passed".to_owned()));
                }
                outcome @ ("failure" | "error" | "skipped") => {
                    if let Some(last) = verdicts.last_mut() {
                        last.1 = outcome.to_owned();
                    }
                }
                _ => {}
            },
            Ok(Event::Eof) => break,
            Ok(_) => {}
            Err(error) => return Err(Error::Setting(format!("{}: {error}", file.display()))),
        }
    }
    verdicts.sort();
    Ok(verdicts)
}

fn attribute(element: &BytesStart<'_>, name: &str) -> String {
    let found = element.try_get_attribute(name).ok().flatten();
    found
        .and_then(|found| found.normalized_value(quick_xml::XmlVersion::default()).ok())
        .unwrap_or_default()
        .into_owned()
}

/// What the programs of `cargo test` print.
fn libtest(printed: &str) -> Verdicts {
    let verdict = |line: &str| {
        let (name, outcome) = line.strip_prefix("test ")?.split_once(" ... ")?;
        let outcome = match outcome {
            "ok" => "passed",
            "FAILED" => "failure",
            _ => "skipped",
        };
        Some((name.strip_suffix(" - should panic").unwrap_or(name).to_owned(), outcome.to_owned()))
    };
    let mut verdicts: Verdicts = printed.lines().filter_map(verdict).collect();
    verdicts.sort();
    verdicts
}

/// Seconds of test `number`: most are short, one in fifty takes 30 times as long.
fn seconds(number: usize) -> f64 {
    let part = (number * 7919 % 1000) as f64 / 1000.0;
    if number % 50 == 7 { 1.5 + part } else { 0.02 + 0.08 * part }
}

/// The suite with known durations: without a history of it, with one, and with a small suite behind it.
async fn uneven(arguments: &Arguments, findings: &mut Findings) -> Result<(), Error> {
    let folder = fetch().await?;
    let made = tempfile::tempdir_in(&folder).map_err(Error::io("make a folder for a suite"))?;
    let per_file = UNEVEN_TESTS / UNEVEN_FILES;
    for file in 0..UNEVEN_FILES {
        let mut text = String::from("import time, pytest\n");
        let durations: Vec<f64> = (0..per_file).map(|test| seconds(file * per_file + test)).collect();
        let _ = write!(text, "@pytest.mark.parametrize('s', {durations:?})\ndef test(s): time.sleep(s)\n");
        let file = made.path().join(format!("test_{file}.py"));
        std::fs::write(&file, text).map_err(Error::io("write a suite"))?;
    }
    let small = tempfile::tempdir_in(&folder).map_err(Error::io("make a folder for a suite"))?;
    let text = "import pathlib\ndef test_1(): pathlib.Path('began').touch()\ndef test_2(): pass\ndef test_3(): pass\n";
    std::fs::write(small.path().join("test_small.py"), text).map_err(Error::io("write a suite"))?;

    let mut cluster = Cluster::start(arguments.nodes).await?;
    for _ in 0..UNEVEN_WORKERS {
        cluster.start_worker("", SLOTS).await?;
    }
    let least = (0..UNEVEN_TESTS).map(seconds).sum::<f64>() / (UNEVEN_WORKERS * SLOTS as usize) as f64;
    let report = made.path().join("report.xml");
    // The other suites need Hypothesis, which takes a second or two to load; here it would only blur what is measured.
    let command = holdfast(&report, &["pytest", "-q", "-p", "no:hypothesispytest"])?;
    let name = format!("{UNEVEN_TESTS} uneven tests on {UNEVEN_WORKERS} workers");
    let mut took = Vec::new();
    for round in 0..=arguments.runs {
        let (seconds, printed) = run(&cluster, made.path(), &command).await?;
        let passed = junit(&report, true)?.iter().filter(|(_, outcome)| outcome == "passed").count();
        if passed != UNEVEN_TESTS {
            return Err(Error::Setting(format!("{name}: only {passed} passed: {printed}")));
        }
        println!("{name}, run {round}: {seconds:.1} s of at least {least:.1}");
        let ratio = seconds / least;
        match round {
            0 => findings.figures.push(Figure::of(
                HOLDFAST,
                format!("{name}, never seen before"),
                "x least",
                &[ratio],
            )),
            _ => took.push(ratio),
        }
    }
    findings.figures.push(Figure::of(HOLDFAST, name, "x least", &took));
    let behind = holdfast(&small.path().join("report.xml"), &["pytest", "-q", "-p", "no:hypothesispytest"])?;
    let (large, waited) = tokio::join!(run(&cluster, made.path(), &command), async {
        tokio::time::sleep(Duration::from_secs_f64(least / 3.0)).await;
        let began = std::time::SystemTime::now();
        run(&cluster, small.path(), &behind).await?;
        let first = small.path().join("began").metadata().and_then(|file| file.modified());
        let first = first.map_err(Error::io("see when the small suite began"))?;
        Ok::<_, Error>(first.duration_since(began).unwrap_or_default().as_secs_f64())
    });
    large?;
    let name = "3 tests behind 3,000: from the command to the first test";
    findings.figures.push(Figure::of(HOLDFAST, name, "s", &[waited?]));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_of_both_kinds_are_read_alike() {
        let printed = "running 3 tests\ntest a::b ... ok\ntest c - should panic ... ok\ntest d ... ignored, why\ntest e ... FAILED\n";
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("r.xml");
        let report = r#"<s><testcase classname="x" name="a::b"/><testcase name="c"></testcase><testcase name="d"><skipped/></testcase><testcase name="e"><failure>x</failure></testcase></s>"#;
        std::fs::write(&file, report).unwrap();
        assert_eq!(junit(&file, false).unwrap(), libtest(printed));
        assert_eq!(junit(&file, true).unwrap()[3].0, "x a::b");
    }
}
