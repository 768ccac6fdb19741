//! Says in one sentence what cost a run the most, and what would help.

use super::path::CriticalPath;
use super::work::Work;
use super::{seconds, totals, waits};
use api::name::one_line;
use api::run::{RunRecord, RunState};
use api::timeline::{FIXTURE_PREFIX, LARGEST_GROUP_LABEL, Part, Speedup, WaitReason};
use program::units::Span;
use std::collections::BTreeMap;

/// Reruns are named instead of the tests if they took this share of their time. A rerun that doubles a run is as long as
/// the tests, and must not lose to them by chance.
const NEARLY_AS_LONG: f64 = 0.75;
/// More workers help only if those that took part were busy for this share of the time.
const WELL_USED: f64 = 0.6;
/// A group decides the run's time if it has this share of the tests on the critical path.
const MOSTLY_ONE_GROUP: f64 = 0.75;
/// The most characters of a name in the sentence.
const NAME_CHARS: usize = 120;
/// The parts in which a worker runs a task.
const WORKING: [Part; 4] = [Part::Preparing, Part::Setup, Part::Tests, Part::Reruns];

pub(super) struct Advice {
    pub(super) sentence: String,
    pub(super) remedy: Option<Speedup>,
}

/// What the sentence is made from.
struct Evidence<'a> {
    all: &'a [Work<'a>],
    critical: Vec<&'a Work<'a>>,
    path: &'a CriticalPath,
    /// The milliseconds of each part along the critical path.
    parts: BTreeMap<Part, i64>,
    /// How many slots took part.
    slots: usize,
    is_running: bool,
    tests: u64,
    /// How many of the tests have to run one after the other.
    largest_group: u64,
}

/// Returns the advice for a run whose attempts `works` ran in this many slots.
pub(super) fn advise(run: &RunRecord, works: &[Work], path: &CriticalPath, slots: usize) -> Advice {
    let evidence = Evidence {
        all: works,
        critical: path.works.iter().map(|position| &works[*position]).collect(),
        path,
        parts: totals(&path.steps),
        slots,
        is_running: run.state == RunState::Running,
        tests: run.spec.tests.into(),
        largest_group: run
            .spec
            .labels
            .get(LARGEST_GROUP_LABEL)
            .and_then(|count| count.parse().ok())
            .unwrap_or(0),
    };

    match evidence.costliest() {
        Part::Collecting => evidence.say(
            "Collecting the tests on the client",
            evidence.millis(Part::Collecting),
            Some((Speedup::QuickerStart, "a quicker build, or fewer imports, would help")),
        ),
        Part::Sending => evidence.say(
            "Transferring files",
            evidence.millis(Part::Sending) + evidence.millis(Part::Preparing),
            Some((Speedup::FewerFiles, "workers that keep their copy, or fewer files, would help")),
        ),
        Part::Waiting => evidence.about_waiting(),
        Part::Setup => evidence.about_setup(),
        Part::Tests => evidence.about_tests(),
        Part::Reruns => evidence.about_reruns(),
        Part::Outages => evidence.say(
            "Outages of the cluster or of a worker",
            evidence.millis(Part::Outages),
            Some((Speedup::FixOutage, "fixing their cause would help, and more workers would not")),
        ),
        _ => evidence.say("Submitting tasks and reporting results", evidence.millis(Part::Other), None),
    }
}

impl Evidence<'_> {
    fn millis(&self, part: Part) -> i64 {
        self.parts.get(&part).copied().unwrap_or(0)
    }

    /// The part to talk about. Sending stands for preparing too, because a worker prepares while the files arrive.
    fn costliest(&self) -> Part {
        let weight = |part: &Part| match part {
            Part::Sending => self.millis(Part::Sending) + self.millis(Part::Preparing),
            _ => self.millis(*part),
        };
        let as_one = |part: &Part| if *part == Part::Preparing { Part::Sending } else { *part };
        let longest = self.parts.keys().map(as_one).max_by_key(weight).unwrap_or(Part::Other);

        let has_long_reruns =
            self.millis(Part::Reruns) as f64 >= NEARLY_AS_LONG * self.millis(Part::Tests) as f64;
        if longest == Part::Tests && has_long_reruns { Part::Reruns } else { longest }
    }

    /// Builds the sentence from what took `millis`, and from the remedy with the words for it.
    fn say(&self, what: &str, millis: i64, help: Option<(Speedup, &str)>) -> Advice {
        let share = Span(seconds(millis));
        let whole = Span(seconds(self.parts.values().sum()));
        let so_far = if self.is_running { " so far" } else { "" };
        let ending = help.map(|(_, words)| format!(": {words}")).unwrap_or_default();
        Advice {
            sentence: format!("{what} took {share} of the run's {whole}{so_far}{ending}."),
            remedy: help.map(|(remedy, _)| remedy),
        }
    }

    fn about_waiting(&self) -> Advice {
        let waits = waits(&self.path.steps);
        let for_slot_ms = self.millis(Part::Waiting) - waits.values().sum::<i64>();
        let longest = waits.into_iter().max_by_key(|(_, millis)| *millis);

        match longest.filter(|(_, millis)| *millis >= for_slot_ms) {
            Some((reason, millis)) => {
                let words = match reason {
                    WaitReason::Maintenance => "no task starts until maintenance ends",
                    _ => "they take tasks again once they are released",
                };
                self.say(&program::capital(reason.title()), millis, Some((Speedup::Resume, words)))
            }
            None => {
                let help = (Speedup::MoreWorkers, "more workers that suit this run would help");
                self.say("Waiting for a slot", for_slot_ms, Some(help))
            }
        }
    }

    fn about_setup(&self) -> Advice {
        let mut fixtures: BTreeMap<&str, u64> = BTreeMap::new();
        for work in &self.critical {
            for (resource, millis) in &work.attempt.used {
                if let Some(name) = resource.strip_prefix(FIXTURE_PREFIX) {
                    *fixtures.entry(name).or_default() +=
                        work.millis_of(Part::Setup).unsigned_abs().min(*millis);
                }
            }
        }

        let setup_ms = self.millis(Part::Setup);
        let fixtures_ms: u64 = fixtures.values().sum();
        match fixtures.into_iter().max_by_key(|(_, millis)| *millis) {
            Some((name, millis)) if 2 * fixtures_ms as i64 >= setup_ms => {
                let name = one_line(name, NAME_CHARS);
                let extent =
                    if 2 * millis as i64 >= setup_ms { "mostly the fixture" } else { "in fixtures such as" };
                let help = (Speedup::QuickerFixture, "a quicker fixture would help");
                self.say(&format!("Set-up, {extent} {name},"), setup_ms, Some(help))
            }
            _ => {
                let help = (Speedup::QuickerStart, "a runner that starts and ends faster would help");
                self.say("Set-up on the workers", setup_ms, Some(help))
            }
        }
    }

    fn about_tests(&self) -> Advice {
        let tests_ms = self.millis(Part::Tests);
        let longest =
            self.critical.iter().filter_map(|work| longest_unit(work)).max_by_key(|(_, millis)| *millis);
        let (one, all) = if self.tests > 0 { ("The test", "The tests") } else { ("The task", "The tasks") };

        if let Some((name, millis)) = longest
            && 2 * millis > tests_ms
        {
            let what = format!("{one} {}", one_line(name, NAME_CHARS));
            return self.say(&what, millis, Some((Speedup::SplitTest, "splitting it would help most")));
        }

        let is_one_group = self.largest_group > 1 && self.largest_group == self.tests;
        let could_share = !is_one_group && (self.slots > 1 || self.path.has_own_queue);
        if could_share && self.are_slots_well_used() {
            let help = (Speedup::MoreWorkers, "its slots were busy, so more workers would help");
            return self.say(all, tests_ms, Some(help));
        }

        let on_path: u64 = self.critical.iter().map(|work| work.attempt.verdicts.count).sum();
        let share_of_group = self.largest_group as f64 / on_path as f64;
        if is_one_group || (MOSTLY_ONE_GROUP..=1.0).contains(&share_of_group) {
            let what =
                format!("The tests, {} of which are a group that runs one at a time,", self.largest_group);
            return self.say(&what, tests_ms, Some((Speedup::SplitGroup, "smaller groups would help")));
        }
        self.say(all, tests_ms, None)
    }

    /// Whether the average slot worked for most of the time in which the critical path did.
    fn are_slots_well_used(&self) -> bool {
        let working_ms = |work: &Work| WORKING.into_iter().map(|part| work.millis_of(part)).sum::<i64>();
        let all_ms: i64 = self.all.iter().map(working_ms).sum();
        let critical_ms: i64 = self.critical.iter().map(|work| working_ms(work)).sum();
        all_ms as f64 >= WELL_USED * critical_ms as f64 * self.slots as f64
    }

    fn about_reruns(&self) -> Advice {
        let reruns_ms = self.millis(Part::Reruns);
        let longest = self.critical.iter().max_by_key(|work| work.millis_of(Part::Reruns));
        let (what, words) = match longest.map(|work| work.attempt) {
            Some(attempt) if attempt.verdicts.is_rerun => (
                format!(
                    "Reruns after failures such as {}",
                    one_line(&attempt.verdicts.longest_test, NAME_CHARS)
                ),
                "a rerun repeats the failed test's whole batch, so fixing that test would help",
            ),
            _ => ("Retries of failed tasks".to_owned(), "fixing their failures would help"),
        };
        self.say(&what, reruns_ms, Some((Speedup::FixFailures, words)))
    }
}

/// The name and the milliseconds of the attempt's longest test, or of the task itself if it is no batch.
fn longest_unit<'a>(work: &Work<'a>) -> Option<(&'a str, i64)> {
    let attempt = work.attempt;
    let tests_ms = work.millis_of(Part::Tests);
    if !attempt.is_batch {
        return Some((&attempt.task_id, tests_ms));
    }

    let verdicts = &attempt.verdicts;
    match verdicts.count {
        0 => None,
        // The only test of a batch took the batch's time, also if its runner does not time tests.
        1 => Some((&verdicts.longest_test, tests_ms)),
        _ => Some((&verdicts.longest_test, ((verdicts.longest_seconds * 1e3) as i64).min(tests_ms))),
    }
}
