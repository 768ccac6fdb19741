//! Generated projects end as under their plain runner, but for differences that the manual lists and the run prints.
//!
//! A seed picks a runner, a few tests of each [`Kind`] among passing ones, and a batching. `HOLDFAST_SEED` repeats one
//! project; `HOLDFAST_SEEDS` and `HOLDFAST_FROM_SEED` choose a range. The plain runner is serial and starts on a fresh
//! checkout, with the flaky tests on their good day.

use super::{Project, has_nextest};
use Kind::{Baseline, Crashes, Dependent, ExitHook, Fails, Fixture, Flaky, Passes, Polluter, Serial, Victim};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;

/// What the run prints of each difference. The manual quotes the same words.
const SEPARATE: &str = "batches run in separate processes";
const RUN_AGAIN: &str = "they run again";
const NOT_RERUN: &str = "failed tests were not rerun";
const NOT_CLEARED: &str = "clears no failure";
const BLAMED: &str = "no test failed, but";
const FLAKY: &str = "FLAKY";
const MANUAL: &str = include_str!("../../../../docs/differences.md");

/// Tests of the cargo project, which is compiled once and has two programs.
const RUST_TESTS: usize = 16;
const CONFTEST: &str = r#"
import os, pytest
@pytest.fixture(scope="session")
def database():
    own = "../state/" + os.environ.get("PYTEST_XDIST_WORKER", "main")
    os.mkdir(own)
    yield
    os.rmdir(own)
"#;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Passes,
    Fails,
    /// Fails once, whatever the checkout.
    Flaky,
    /// Fails on a fresh checkout, and writes the file with which it passes.
    Baseline,
    Polluter,
    /// Fails after a polluter in its process.
    Victim,
    /// Fails unless it comes after a polluter in its process.
    Dependent,
    Crashes,
    /// Passes, and makes its process exit with the code for a failed test.
    ExitHook,
    /// Fails if another of its kind runs at the same time. The project declares that.
    Serial,
    /// Uses a session fixture, in pytest.
    Fixture,
}

/// Each adds its tests at random places.
const INGREDIENTS: [&[Kind]; 11] = [
    &[Fails],
    &[Flaky],
    &[Flaky],
    &[Flaky, Flaky],
    &[Baseline],
    &[Polluter, Victim],
    &[Polluter, Dependent],
    &[Crashes],
    &[ExitHook, Flaky],
    &[Serial; 4],
    &[Fixture; 4],
];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Runner {
    Pytest,
    Command,
    Cargo,
    Nextest,
}

struct Generated {
    seed: u64,
    runner: Runner,
    kinds: Vec<Kind>,
    has_reruns: bool,
    /// Whether earlier runs tell the plan that the tests are short, which makes few batches.
    has_history: bool,
}

fn name(at: usize) -> String {
    format!("test_{at:03}")
}

/// Whether the test passed under the plain runner; none if a crash kept it from running.
fn passed_plainly(output: &str, test: &str) -> Option<bool> {
    let line = output.lines().find(|line| line.contains(test))?;
    Some(line.contains("PASS") || line.ends_with("... ok"))
}

impl Generated {
    fn new(seed: u64) -> Generated {
        let mut random = StdRng::seed_from_u64(seed);
        let runner = [Runner::Pytest, Runner::Command, Runner::Cargo, Runner::Nextest][seed as usize % 4];
        // Without a history, the number of tests decides the number of batches.
        let count = match runner {
            Runner::Pytest => [6, 24, 200][random.random_range(0..3)],
            Runner::Command => [3, 8, 24][random.random_range(0..3)],
            Runner::Cargo | Runner::Nextest => RUST_TESTS,
        };
        let mut kinds = vec![Passes; count];
        for _ in 0..random.random_range(1..=3) {
            for kind in INGREDIENTS[random.random_range(0..INGREDIENTS.len())] {
                kinds[random.random_range(0..count)] = *kind;
            }
        }
        Generated {
            seed,
            runner,
            kinds,
            has_reruns: random.random_ratio(7, 8),
            has_history: random.random_ratio(1, 3),
        }
    }

    fn has(&self, kind: Kind) -> bool {
        self.kinds.contains(&kind)
    }

    fn names(&self, kind: Kind) -> Vec<String> {
        (0..self.kinds.len()).filter(|at| self.kinds[*at] == kind).map(name).collect()
    }

    /// The plain runner's command, and the arguments of `holdfast test`.
    fn commands(&self) -> (String, String) {
        let if_serial = |text| if self.has(Serial) { text } else { "" };
        let list = format!("seq -f test_%03g 0 {}", self.kinds.len() - 1);
        match self.runner {
            Runner::Pytest => {
                ("pytest -v test_a.py test_b.py".into(), "pytest -q test_a.py test_b.py".into())
            }
            Runner::Command => {
                let run = format!(
                    "sh suite.sh {{batch}}/report.xml {{tests}} {}",
                    if_serial("--no-file-parallelism")
                );
                (
                    format!("sh suite.sh ../plain.xml $({list})"),
                    format!("command --list '{list}' --run '{run}'"),
                )
            }
            Runner::Cargo => (
                "cargo test --offline --no-fail-fast -- --test-threads=1".into(),
                format!("cargo --offline {}", if_serial("-- --test-threads=1")),
            ),
            Runner::Nextest => {
                ("cargo nextest run --offline --no-fail-fast".into(), "nextest --offline".into())
            }
        }
    }

    /// Runs the project both ways. Returns what the run printed to explain each difference, or what is wrong.
    fn compare(&self, project: &Project) -> Result<Vec<&'static str>, String> {
        project.write("../kinds", &self.kinds.iter().map(|kind| format!("{kind:?}\n")).collect::<String>());
        let serial: String = self.names(Serial).iter().map(|test| format!(" | test({test})")).collect();
        let overrides =
            format!("profile.default.overrides = [{{ filter = 'none(){serial}', test-group = 'serial' }}]");
        project.write(".config/nextest.toml", &format!("test-groups.serial.max-threads = 1\n{overrides}"));
        let (plain, arguments) = self.commands();
        let fresh = "rm -rf baselines ../state; mkdir baselines ../state";
        let good_day: String =
            self.names(Flaky).iter().map(|test| format!("mkdir ../state/{test}; ")).collect();
        let (plain_code, plain) = project.run(&format!("{fresh}; {good_day}{plain}"));
        let history = if self.has_history { format!("{:?}", self.runner) } else { self.seed.to_string() };
        let options = format!("--junit out.xml --project {history} --reruns {}", u8::from(self.has_reruns));
        let (code, output) = project.run(&format!("{fresh}; holdfast test {options} {arguments}"));
        let wrong = |what: String| format!("{what}\n--- plain\n{plain}\n--- holdfast\n{output}");
        let report = project.read("out.xml");
        let (mut differences, mut has_failure) = (Vec::new(), false);
        for (at, kind) in self.kinds.iter().enumerate() {
            let test = name(at);
            let case = report.split("<testcase ").find(|case| case.starts_with(&format!("name=\"{test}\"")));
            let case = case.ok_or_else(|| wrong(format!("{test} is not in the report")))?;
            let failed = case.contains("<failure") || case.contains("<error");
            let is_flaky = output.lines().any(|line| line.starts_with(FLAKY) && line.contains(&test));
            has_failure |= failed;
            let excuses = match passed_plainly(&plain, &test) {
                Some(passed) if passed != failed && !is_flaky => continue,
                passed => self.excuses(*kind, passed, is_flaky),
            };
            let printed = excuses.into_iter().find(|words| output.contains(words));
            differences.push(printed.ok_or_else(|| wrong(format!("{test} ({kind:?}) ends differently")))?);
        }
        // Only a test that ends differently may change the exit code, and never that of a process that fails at its exit.
        let is_red =
            if differences.is_empty() { plain_code != Some(0) } else { has_failure || self.has(ExitHook) };
        if code != Some(i32::from(is_red)) {
            return Err(wrong(format!("the exit code is {code:?}, and the plain runner's {plain_code:?}")));
        }
        Ok(differences)
    }

    /// The words of which the run must print one if a test of this kind ends differently.
    fn excuses(&self, kind: Kind, passed_plainly: Option<bool>, is_flaky: bool) -> Vec<&'static str> {
        let if_has = |kind, words| self.has(kind).then_some(words);
        match (kind, passed_plainly) {
            (Flaky, _) if is_flaky => vec![FLAKY],
            (_, None) if self.has(Crashes) && !is_flaky => vec![RUN_AGAIN, SEPARATE],
            // Only a crash puts a test behind one that follows it in the listing.
            (Victim, _) if is_flaky && self.has(Crashes) => vec![FLAKY],
            _ if is_flaky => Vec::new(),
            (ExitHook, _) if self.runner == Runner::Command => vec![BLAMED],
            (Flaky, _) if !self.has_reruns => vec!["FAILED"],
            (Flaky, _) => {
                // A crash skips the teardown of the session fixture, which then fails in the rerun.
                let stale_fixture = if_has(Crashes, NOT_CLEARED).filter(|_| self.has(Fixture));
                [if_has(Baseline, NOT_RERUN), if_has(ExitHook, NOT_CLEARED), stale_fixture]
                    .into_iter()
                    .flatten()
                    .collect()
            }
            // The command writes its report last, so a crash loses the verdicts before it.
            (Baseline, _) if self.runner == Runner::Command && self.has(Crashes) => vec![RUN_AGAIN],
            (Victim | Dependent, _) if self.runner != Runner::Nextest => vec![SEPARATE, RUN_AGAIN],
            _ => Vec::new(),
        }
    }
}

/// One folder with a project for each runner, whose tests all read `../kinds`.
fn project() -> Option<Project> {
    let rust = |half: usize| {
        let test = |at| format!("#[test] fn {}() {{ act({at}) }}\n", name(at));
        let tests: String = (half * RUST_TESTS / 2..(half + 1) * RUST_TESTS / 2).map(test).collect();
        format!("{}{tests}", include_str!("differential/suite.rs"))
    };
    let files = [
        ("Cargo.toml", "[package]\nname = \"shop\"\nedition = \"2024\"\n[workspace]"),
        ("tests/a.rs", &rust(0)),
        ("tests/b.rs", &rust(1)),
        ("suite.sh", include_str!("differential/suite.sh")),
        ("suite.py", include_str!("differential/suite.py")),
        ("test_a.py", "import suite\nglobals().update(suite.tests(0))"),
        ("test_b.py", "import suite\nglobals().update(suite.tests(1))"),
    ];
    Project::with_python("pytest", &files)
}

fn compare(count: u64) {
    let Some(project) = project() else { return };
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    let from = number("HOLDFAST_FROM_SEED").unwrap_or(1);
    let seeds = number("HOLDFAST_SEED")
        .map_or(from..from + number("HOLDFAST_SEEDS").unwrap_or(count), |it| it..it + 1);
    let has_nextest = has_nextest();
    let (mut explained, mut wrong) = (BTreeMap::<&str, usize>::new(), Vec::new());
    for generated in seeds.map(Generated::new).filter(|it| has_nextest || it.runner != Runner::Nextest) {
        let Generated { seed, runner, kinds, .. } = &generated;
        let special: Vec<_> = kinds.iter().enumerate().filter(|(_, kind)| **kind != Passes).collect();
        println!("HOLDFAST_SEED={seed}: {runner:?}, {} tests, {special:?}", kinds.len());
        project.write("conftest.py", if generated.has(Fixture) { CONFTEST } else { "" });
        match generated.compare(&project) {
            Ok(mut differences) => {
                differences.sort_unstable();
                differences.dedup();
                let kinds =
                    differences.iter().copied().chain(differences.is_empty().then_some("no difference"));
                kinds.for_each(|words| *explained.entry(words).or_default() += 1);
            }
            Err(what) => {
                println!("{what}");
                wrong.push(*seed);
            }
        }
    }
    println!("projects by what they printed: {explained:?}");
    assert!(wrong.is_empty(), "these seeds differ: {wrong:?}");
}

#[test]
fn generated_projects_end_as_under_their_plain_runner() {
    for words in [SEPARATE, RUN_AGAIN, NOT_RERUN, NOT_CLEARED, BLAMED, FLAKY] {
        assert!(MANUAL.contains(words), "the manual does not list {words:?}");
    }
    compare(16);
}

mod slow {
    #[test]
    fn five_hundred_generated_projects_end_as_under_their_plain_runner() {
        super::compare(500);
    }
}
