//! A month of a team's work must send nothing but one warning each time that main stays red for three commits.

use super::harm::{CI_ON_MAIN, ci_on};
use super::*;

const WORKERS: [&str; 4] = ["a", "b", "c labels=os:mac", "d labels=os:mac"];
const PEOPLE: [&str; 10] = ["ann", "bob", "cem", "dia", "eva", "fay", "gus", "hal", "ida", "jon"];
const TESTS: u64 = 100;
/// Two tests in a hundred are flaky, each in this share of its tries.
const FLAKY_TESTS: [u64; 2] = [17, 71];
const FLAKY_PERCENT: u64 = 10;
const WORKING_DAYS: u64 = 22;
const PUSHES_A_DAY: u64 = 24;
const USUAL_RUN_MS: u64 = 4 * 60_000;
const HOUR_MS: u64 = 3_600_000;
/// Unrelated mistakes often end in the same words.
const ERRORS: [&str; 3] = ["assert False", "KeyError: 'currency'", "assert 1 == 2"];
/// More mistakes than are made in the life of a side branch.
const RECENT_MISTAKES: usize = 20;

/// A mistake in a commit, which breaks a few tests on all workers or only on the Macs.
#[derive(Clone, Copy)]
struct Mistake {
    first_test: u64,
    error: &'static str,
    needs_mac: bool,
}

/// A side branch, which is merged after a few pushes.
#[derive(Default, Clone)]
struct Topic {
    name: String,
    mistake: Option<Mistake>,
    pushes_left: u64,
}

struct Month {
    team: Team,
    farm: Farm,
    seed: u64,
    draws: u64,
    topics: [Topic; PEOPLE.len()],
    mistakes: Vec<Mistake>,
    mistake_on_main: Option<Mistake>,
    red_commits_on_main: u64,
    /// How often main has become red for three commits, and how often a warning has begun.
    lasting_breakages: u64,
    warnings: u64,
}

impl Month {
    fn new(seed: u64) -> Month {
        let mut team = Team::of(&WORKERS);
        team.seed = seed;
        team.tests = TESTS;
        team.pause_ms = 5 * 60_000;
        team.slowness.extend([("b", 2), ("d", 5)]);

        Month {
            team,
            farm: Farm::of(&WORKERS),
            seed,
            draws: 0,
            topics: Default::default(),
            mistakes: Vec::new(),
            mistake_on_main: None,
            red_commits_on_main: 0,
            lasting_breakages: 0,
            warnings: 0,
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.draws += 1;
        hash_of((self.seed, self.draws)) % bound
    }

    /// Two recent mistakes never break the same test in the same words. Nothing could tell that from a shared cause.
    fn new_mistake(&mut self, needs_mac: bool) -> Mistake {
        loop {
            let first_test = self.below(TESTS - 3);
            let error = ERRORS[self.below(3) as usize];
            let mut recent = self.mistakes.iter().rev().take(RECENT_MISTAKES);
            if !recent.any(|other| other.error == error && other.first_test.abs_diff(first_test) < 3) {
                let mistake = Mistake { first_test, error, needs_mac };
                self.mistakes.push(mistake);
                return mistake;
            }
        }
    }

    /// A person edits a side branch, runs the tests, and pushes. A third of the branches are red.
    fn work_on_a_branch(&mut self) {
        let person = self.below(PEOPLE.len() as u64) as usize;
        if self.topics[person].pushes_left == 0 {
            let needs_mac = self.below(4) == 0;
            let mistake = if self.below(3) == 0 { Some(self.new_mistake(needs_mac)) } else { None };
            let name = format!("{}/{}", PEOPLE[person], self.draws);
            self.topics[person] = Topic { name, mistake, pushes_left: 1 + self.below(6) };
        }
        self.topics[person].pushes_left -= 1;
        let Topic { name, mistake, .. } = self.topics[person].clone();

        // Some people edit on their own main.
        let own_branch =
            if person < 3 { "main branch_role=main" } else { &format!("{name} branch_role=side") };
        self.run(PEOPLE[person], format!("starter=person uncommitted=cart.py branch={own_branch}"), mistake);

        // A newer push cancels the run of the one before it, at any time within a slow day's run.
        if self.below(4) == 0 {
            self.team.cancelled_after = Some(self.below(TESTS));
            self.run("ci", ci_on(&name), mistake);
            self.team.cancelled_after = None;
        }
        self.run("ci", ci_on(&name), mistake);
    }

    /// One merge in eight breaks main, and each later one has an even chance to mend it.
    fn merge(&mut self) {
        if self.mistake_on_main.is_none() && self.below(8) == 0 {
            self.mistake_on_main = Some(self.new_mistake(false));
        } else if self.below(2) == 0 {
            self.mistake_on_main = None;
        }

        // CI's checkout has a generated file.
        self.run("ci", format!("{CI_ON_MAIN} uncommitted=version.py"), self.mistake_on_main);
    }

    fn run(&mut self, user: &'static str, labels: String, mistake: Option<Mistake>) {
        let is_on_main = labels.starts_with(CI_ON_MAIN);
        let had_warning = !self.team.outcomes.red_projects().is_empty();
        self.team.user = user;
        self.team.labels = labels;
        self.team.run_ms = USUAL_RUN_MS * (70 + self.below(70)) / 100;

        let seed = self.seed;
        self.team.run(1, |it| {
            let is_flake = FLAKY_TESTS.contains(&it.test) && hash_of((seed, it)) % 100 < FLAKY_PERCENT;
            let is_hit = |mistake: &Mistake| {
                let is_on_mac = matches!(it.worker, "c" | "d");
                (mistake.first_test..mistake.first_test + 3).contains(&it.test)
                    && (is_on_mac || !mistake.needs_mac)
            };
            mistake.filter(is_hit).map(|mistake| mistake.error.to_owned()).or(fails_if(is_flake, "timed out"))
        });

        if is_on_main {
            let is_red = self.team.verdicts.last().is_some_and(|verdict| verdict.is_red);
            self.red_commits_on_main = if is_red { self.red_commits_on_main + 1 } else { 0 };
            self.lasting_breakages += u64::from(self.red_commits_on_main == 3);
        }
        self.warnings += u64::from(!had_warning && !self.team.outcomes.red_projects().is_empty());
        self.check();
    }

    fn check(&mut self) {
        let seed = self.seed;
        let red_projects = self.team.outcomes.red_projects();
        assert_eq!(self.warnings, self.lasting_breakages, "seed {seed}: {red_projects:?}");

        for setback in self.team.setbacks() {
            assert!(!setback.is_fault && setback.harm == Harm::Limited, "seed {seed}: {setback:?}");
        }

        // A wrong green needs a hold, or a confirmed suspect whose failures a rerun would excuse.
        let survey = self.farm.machine.survey(self.team.now_ms);
        let review = work_health::review(&survey, &mut self.team.outcomes, None);
        assert_eq!((review.changes, review.work.bad_workers), (Vec::new(), Vec::new()), "seed {seed}");
    }
}

/// `HOLDFAST_SEED` sets the first seed, and `HOLDFAST_SEEDS` their number.
#[test]
fn a_month_of_a_teams_work_warns_only_of_a_main_that_stays_red() {
    let number =
        |name, default| std::env::var(name).map_or(default, |number: String| number.parse().unwrap());
    let first_seed = number("HOLDFAST_SEED", 0);

    for seed in first_seed..first_seed + number("HOLDFAST_SEEDS", 8) {
        let mut month = Month::new(seed);
        for day in 1..=WORKING_DAYS {
            for _ in 0..PUSHES_A_DAY {
                if month.below(4) == 0 { month.merge() } else { month.work_on_a_branch() }
            }

            let days_off = if day % 5 == 0 { 2 } else { 0 };
            month.team.now_ms += (15 + 24 * days_off) * HOUR_MS;
            month.team.judge();
        }

        println!(
            "seed {seed}: {} runs with a verdict, {} warnings",
            month.team.verdicts.len(),
            month.warnings
        );
        assert!(seed != 0 || month.warnings > 0, "main never stayed red");
    }
}
