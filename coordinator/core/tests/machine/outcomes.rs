//! What the rule finds in a team's test runs, and what it must leave alone.

mod harm;
mod month;
mod skips;
mod team;

use crate::work_health::farm::{End, Farm};
use api::outcome::{Harm, Outcome, Scope, Setback};
use coordinator_core::command::{Command, HoldChange};
use coordinator_core::outcomes::{Attempt, Batch, Outcomes, RunTotals, RunningTest, hash_of};
use coordinator_core::work_health;
use std::collections::BTreeSet;
use team::{Team, Try};

const THREE: &[&str] = &["a", "b", "c"];
const MISSING: &str = "libledger.so: cannot open shared object file";

fn green(_: &Try) -> Option<String> {
    None
}

fn fails_if(has_failed: bool, error: &str) -> Option<String> {
    if has_failed { Some(error.to_owned()) } else { None }
}

/// A third of the tests fail on the workers whose ids begin with one of these letters.
fn broken_on(letters: &'static str) -> impl Fn(&Try) -> Option<String> {
    move |it| fails_if(letters.contains(&it.worker[..1]) && (it.test / 3).is_multiple_of(3), MISSING)
}

fn after_a_green_run(workers: &[&str]) -> Team {
    let mut team = Team::of(workers);
    team.run(1, green);
    team
}

fn only(team: &Team) -> Setback {
    let mut setbacks = team.setbacks();
    assert_eq!(setbacks.len(), 1, "{setbacks:?}");
    setbacks.remove(0)
}

fn with_a_bad_image(seed: u64) -> Team {
    let mut team = after_a_green_run(THREE);
    team.seed = seed;
    team.start("b");
    team.start("c");
    team.run(6, broken_on("bc"));
    team
}

#[test]
fn a_bad_image_on_most_workers_is_named_until_it_is_replaced() {
    for seed in 0..20 {
        let mut team = with_a_bad_image(seed);

        let setback = only(&team);
        assert_eq!(setback.names, ["b", "c"], "seed {seed}");
        assert!(setback.is_fault && setback.evidence.contains(MISSING), "{setback:?}");

        team.start("b");
        team.start("c");
        team.run(4, green);
        assert_eq!(team.setbacks(), [], "seed {seed}");
    }
}

/// Every test fails on the worker `b`.
fn b_is_broken(it: &Try) -> Option<String> {
    fails_if(it.worker == "b", MISSING)
}

fn with_a_larger_suite(workers: &[&str]) -> Team {
    let mut team = Team::of(workers);
    team.tests = 120;
    team
}

fn after_b_has_restarted_broken(workers: &[&str]) -> Team {
    let mut team = with_a_larger_suite(workers);
    team.run(1, green);
    team.start("b");
    team.run(1, b_is_broken);
    team
}

#[test]
fn a_worker_that_is_broken_from_its_start_is_held_after_one_run() {
    for workers in [THREE, &["a", "b"]] {
        let team = after_b_has_restarted_broken(workers);

        let setback = only(&team);
        assert_eq!(setback.names, ["b"]);
        assert!(setback.is_fault && setback.evidence.contains(MISSING), "{setback:?}");

        let mut farm = Farm::of(&THREE[..workers.len()]);
        farm.outcomes = team.outcomes;
        farm.run(1, 0, |_, _| End::Pass(0));
        assert_eq!(farm.verdicts(), ["b bad, held"]);
    }
}

#[test]
fn a_new_worker_of_another_pool_is_named_but_not_blamed() {
    for workers in [["a", "b labels=os:mac"], ["a labels=gpu:yes", "b"]] {
        let mut team = with_a_larger_suite(&workers);

        team.run(2, b_is_broken);

        assert_eq!(only(&team).names, ["b"]);
        assert_eq!(team.ever_at_fault, BTreeSet::new());
    }
}

#[test]
fn among_workers_that_are_all_new_one_run_may_be_a_flaky_fixture() {
    let mut team = with_a_larger_suite(THREE);

    team.run(1, b_is_broken);
    assert_eq!(only(&team).names, ["b"]);
    assert!(team.outcomes.suspect("b").is_none());

    team.run(1, b_is_broken);
    assert!(only(&team).is_fault);
}

#[test]
fn the_blame_from_one_run_ends_once_other_workers_have_the_error_too() {
    let mut team = after_b_has_restarted_broken(THREE);

    team.run(1, |_| Some(MISSING.to_owned()));

    assert!(team.outcomes.suspect("b").is_none());
}

#[test]
fn one_run_is_not_enough_against_a_worker_that_did_well_or_if_all_first_tries_fail() {
    let mut did_well = with_a_larger_suite(THREE);
    did_well.run(1, green);
    did_well.run(1, b_is_broken);
    assert_eq!(did_well.setbacks(), []);

    let mut cold = with_a_larger_suite(THREE);
    cold.run(1, |it| fails_if(!it.is_rerun, "cold cache"));
    assert_eq!(cold.setbacks(), []);
}

#[test]
fn a_fault_outlasts_the_memory_of_how_it_began() {
    let mut team = with_a_bad_image(0);

    team.run(210, broken_on("bc"));

    assert!(only(&team).is_fault);
}

#[test]
fn suspects_are_held_within_the_bounds_and_a_release_lasts_until_they_fail_again() {
    let mut farm = Farm::of(THREE);
    farm.outcomes = with_a_bad_image(0).outcomes;

    farm.run(120, 0, |_, _| End::Pass(0));
    assert_eq!(farm.verdicts(), ["c bad, more than half of the workers would be held", "b bad, held"]);

    farm.change(HoldChange::Release { worker_id: "b".into(), why: String::new() });
    farm.run(1, 0, |_, _| End::Pass(0));
    assert!(!farm.machine.is_held("b"));
}

#[test]
fn only_passed_tests_lift_the_hold_on_a_worker_that_has_spoilt_runs() {
    let mut farm =
        Farm::of(&["a types=command,noop,tests", "b types=command,noop,tests", "c types=command,noop,tests"]);
    farm.outcomes = with_a_bad_image(0).outcomes;

    farm.run(60, 2, |_, _| End::Pass(0));
    assert!(farm.machine.is_held("b"));

    farm.task = "kind=tests";
    farm.run(60, 2, |_, _| End::Tests(0));
    assert!(!farm.machine.is_held("b"));
}

#[test]
fn any_task_is_a_trial_again_if_no_tests_come() {
    let mut farm = Farm::of(THREE);
    farm.outcomes = with_a_bad_image(0).outcomes;
    let last_failure_seconds = farm.outcomes.suspect("b").unwrap().spoiled_run_ms.unwrap() / 1_000;
    farm.run(last_failure_seconds + 300, 0, |_, _| End::Pass(0));
    assert!(farm.machine.is_held("b"));

    farm.run(10, 2, |_, _| End::Pass(0));

    assert!(!farm.machine.is_held("b"));
}

#[test]
fn a_suspect_stays_listed_in_case_its_hold_ends_before_the_next_review() {
    let mut farm = Farm::of(THREE);
    farm.outcomes = with_a_bad_image(0).outcomes;
    farm.run(1, 0, |_, _| End::Pass(0));
    assert!(farm.machine.is_held("b"));

    let review = work_health::review(&farm.machine.survey(1_000), &mut farm.outcomes, None);

    assert!(review.held_for_runs.iter().any(|bad| bad.worker_id == "b" && bad.confirmed));
}

#[test]
fn a_worker_that_fails_plain_tasks_is_held_with_its_error() {
    let mut farm = Farm::of(THREE);
    farm.error = Some(MISSING.into());

    farm.run(30, 10, |worker, _| if worker == "a" { End::Fail(200) } else { End::Pass(200) });

    assert!(farm.work.bad_workers[0].evidence.contains(MISSING), "{:?}", farm.work);
}

#[test]
fn tasks_that_print_no_common_error_are_described_by_their_exit_code() {
    let mut farm = Farm::of(THREE);
    farm.error = Some("exit code 22".into());
    farm.run(10, 10, |_, task| if task < 50 { End::Pass(0) } else { End::Fail(0) });

    let mut outcomes = Outcomes::default();
    for ended in farm.machine.ended_attempts(&mut 0) {
        outcomes.record(&Attempt { error: None, ..ended.to_attempt() });
    }

    assert_eq!(outcomes.failing_tasks(10_000, |_| 3).unwrap().common_error, farm.error);
}

#[test]
fn a_large_fleet_is_judged_by_its_labels() {
    let mut team = Team::of(&[]);
    team.tests = 90;
    (0..60).for_each(|number| team.start(&format!("a{number} labels=image:old")));
    team.run(2, green);

    (0..40).for_each(|number| team.start(&format!("b{number} labels=image:new")));
    team.run(4, broken_on("b"));

    let setback = only(&team);
    assert!(setback.is_fault && setback.evidence.contains("image=new"), "{setback:?}");
}

/// The leader's verdicts on the team's workers.
fn verdicts_on(team: Team) -> Vec<String> {
    let lines = Vec::from_iter(team.workers.values().map(|worker| {
        let labels = worker.labels.iter().map(|(key, value)| format!(" labels={key}:{value}"));
        worker.worker_id.clone() + &String::from_iter(labels)
    }));

    let mut farm = Farm::of(&Vec::from_iter(lines.iter().map(String::as_str)));
    farm.outcomes = team.outcomes;
    farm.run(1, 0, |_, _| End::Pass(0));
    farm.verdicts()
}

#[test]
fn a_commit_that_breaks_on_one_pool_is_reported_and_holds_nobody_however_many_tests_it_breaks() {
    for broken_tests in [12, 18, 36] {
        let mut team = after_a_green_run(&["a", "b labels=os:mac", "c labels=os:mac"]);

        team.run(20, |it| fails_if(it.worker != "a" && it.test < broken_tests, MISSING));

        let setback = only(&team);
        assert_eq!((setback.names, setback.harm), (vec!["b".to_owned(), "c".to_owned()], Harm::Shared));
        assert_eq!(team.ever_at_fault, BTreeSet::new());
        assert_eq!(verdicts_on(team), [""; 0], "{broken_tests} tests");
    }
}

#[test]
fn a_worker_that_fails_many_tests_that_its_equals_pass_is_held() {
    for broken_tests in [12, 18, 36] {
        let mut team = after_a_green_run(THREE);

        team.run(8, |it| fails_if(it.worker == "b" && it.test < broken_tests, "the lock is taken"));

        assert!(only(&team).is_fault);
        assert_eq!(verdicts_on(team), ["b bad, held"], "{broken_tests} tests");
    }
}

#[test]
fn a_few_tests_that_break_on_a_worker_without_a_label_for_its_difference_hold_nobody() {
    let mut team = after_a_green_run(THREE);

    team.run(20, |it| fails_if(it.worker == "b" && it.test < 6, "no such system call"));

    assert_eq!(only(&team).harm, Harm::Shared);
    assert_eq!(verdicts_on(team), [""; 0]);
}

#[test]
fn a_worker_that_fails_most_batches_is_held_within_one_run_unless_it_has_no_equal() {
    for (worker, is_held) in [("b", true), ("b labels=os:mac", false)] {
        let mut team = with_a_larger_suite(&["a", worker, "c"]);
        team.run(1, green);

        team.run(1, b_is_broken);

        assert_eq!(!verdicts_on(team).is_empty(), is_held, "{worker}");
    }
}

/// The leader's verdicts on a pool that restarts this many times, and fails ever since the last of them.
fn after_restarts_of_a_pool(restarts: usize, change: impl Fn(&mut Team)) -> Farm {
    let mut team = Team::of(&["a", "b labels=os:mac", "c labels=os:mac"]);
    for _ in 0..restarts {
        team.run(2, green);
        team.start("b labels=os:mac");
        team.start("c labels=os:mac");
    }
    change(&mut team);
    team.run(8, broken_on("bc"));

    let mut farm = Farm::of(THREE);
    farm.outcomes = team.outcomes;
    farm.run(1, 0, |_, _| End::Pass(0));
    farm
}

#[test]
fn a_whole_pool_that_fails_every_commit_since_a_rare_restart_is_contained() {
    let farm = after_restarts_of_a_pool(1, |_| {});

    assert_eq!(farm.verdicts(), ["c bad, more than half of the workers would be held", "b bad, held"]);
}

#[test]
fn a_routine_restart_or_a_single_commit_neither_holds_nor_excuses_a_whole_pool() {
    let routine = after_restarts_of_a_pool(3, |_| {});
    let overnight = after_restarts_of_a_pool(1, |team| team.now_ms += 8 * 3_600_000);
    let one_commit = after_restarts_of_a_pool(1, |team| team.repeats_files = true);

    for farm in [routine, overnight, one_commit] {
        assert_eq!(farm.ever_named.len(), 2);
        assert!(farm.ever_confirmed.is_empty() && !farm.machine.is_held("b"));
    }
}

#[test]
fn a_flaky_retry_is_no_ground_against_a_pool_on_which_the_next_commit_breaks() {
    let mut team = Team::of(&["a", "b labels=os:mac"]);
    team.repeats_files = true;
    team.run(8, green);
    team.run(1, |it| fails_if(it.worker == "b" && (it.test / 3) % 3 == 1, MISSING));

    team.repeats_files = false;
    team.run(10, broken_on("b"));

    assert!(!only(&team).is_fault);
}

#[test]
fn retrying_a_red_commit_after_a_restart_of_all_workers_is_nothing() {
    let mut team = after_a_green_run(THREE);
    THREE.iter().for_each(|worker| team.start(worker));
    team.repeats_files = true;

    team.run(6, broken_on("abc"));

    assert_eq!(team.setbacks(), []);
}

#[test]
fn tests_that_slow_down_everywhere_are_a_note_until_they_are_fast_again() {
    let mut team = after_a_green_run(THREE);
    team.slowness.extend(THREE.iter().map(|worker| (*worker, 6)));

    team.run(5, green);
    let setback = only(&team);
    assert_eq!((setback.scope, setback.is_fault), (Scope::Fleet, false));
    assert!(setback.evidence.contains("6 times as long"), "{setback:?}");

    team.slowness.clear();
    team.run(1, green);
    assert_eq!(team.setbacks(), []);
}

#[test]
fn failing_on_files_that_passed_is_a_fault_of_some_workers_or_of_all() {
    for (broken, scope) in [("b", Scope::Workers), ("abc", Scope::Fleet)] {
        let mut team = Team::of(THREE);
        team.repeats_files = true;
        team.run(3, green);

        team.run(6, broken_on(broken));

        let setback = only(&team);
        assert_eq!((setback.scope, setback.is_fault), (scope, true));
    }
}

#[test]
fn the_same_files_with_variables_of_unknown_values_hold_no_whole_pool() {
    let mut team = Team::of(&["a", "b labels=os:mac"]);
    team.repeats_files = true;
    team.passes_variables_by_name = true;
    team.run(3, green);

    team.run(6, broken_on("b"));

    assert!(team.outcomes.suspect("b").unwrap().why_not_held.is_some());
}

#[test]
fn reproducing_a_failure_with_its_hash_seed_is_nothing() {
    let mut team = Team::of(THREE);
    team.repeats_files = true;
    team.run(3, green);

    team.hash_seed = Some(7);
    team.run(6, broken_on("abc"));

    assert_eq!(team.setbacks(), []);
}

#[test]
fn a_worker_that_gives_no_results_is_named_also_if_that_comes_and_goes() {
    for outcome in [Outcome::NotStarted, Outcome::Unanswered] {
        let mut team = after_a_green_run(THREE);
        for _ in 0..3 {
            team.unready.insert("b", outcome);
            team.run(1, green);
            team.unready.clear();
            team.run(1, green);
        }
        assert_eq!(only(&team).outcome, outcome);
        assert!(team.outcomes.suspect("b").unwrap().is_confirmed);

        team.run(2, green);
        assert_eq!(team.setbacks(), []);
    }
}

#[test]
fn a_worker_that_never_suited_a_project_or_was_always_slow_is_nothing() {
    let mut team = Team::of(&["a", "b", "c", "d"]);
    team.unready.insert("c", Outcome::Declined);
    team.slowness.insert("d", 8);
    team.run(12, green);
    assert_eq!(team.setbacks(), []);

    team.slowness.insert("b", 40);
    team.run(4, green);
    let setback = only(&team);
    assert_eq!(setback.names, ["b"]);
    assert_eq!((setback.outcome, setback.is_fault), (Outcome::Overdue, false));
}

#[test]
fn runs_without_a_verdict_are_a_fault_unless_one_persons_environment_explains_them() {
    for (user, expected) in [("ci", (Scope::Fleet, true)), ("ann", (Scope::Client, false))] {
        let mut team = after_a_green_run(THREE);
        team.user = user;
        team.labels = "starter=person".into();
        team.unready.extend(THREE.iter().map(|worker| (*worker, Outcome::NotStarted)));

        team.run(3, green);

        let setback = only(&team);
        assert_eq!((setback.scope, setback.is_fault), expected);
        assert!(setback.evidence.contains("No space left"));
        assert_eq!(team.totals, RunTotals { with_verdict: 1, without_verdict: 3 });
    }
}

#[test]
fn a_test_that_always_needs_a_second_try_is_a_note_about_the_test() {
    let mut team = after_a_green_run(THREE);
    team.start("b");

    team.run(30, |it| fails_if(it.test == 7 && !it.is_rerun, "cold cache"));

    assert_eq!(only(&team).names, ["test_7"]);
    assert_eq!(team.ever_at_fault, BTreeSet::new());
}

#[test]
fn a_test_is_overdue_by_its_own_past() {
    for (usual_seconds, setbacks) in [(1, 1), (30, 0)] {
        let mut team = Team::of(&["a"]);
        team.slowness.insert("a", usual_seconds);
        team.run(1, green);

        let running = RunningTest { token: 1, worker_id: "a".into(), name: "test_3".into() };
        team.outcomes.note_running(vec![running], team.now_ms);
        team.now_ms += 60_000;

        assert_eq!(team.setbacks().len(), setbacks);
    }
}

#[test]
fn a_new_test_is_overdue_once_it_fills_a_second_slot() {
    let mut team = Team::of(&["a"]);
    let running = |token| RunningTest { token, worker_id: "a".into(), name: "test_new".into() };
    team.outcomes.note_running(vec![running(1)], 0);
    team.outcomes.note_running(vec![running(1), running(2)], 40_000);

    assert_eq!(team.outcomes.setbacks(45_000), []);
    assert_eq!(team.outcomes.setbacks(50_000)[0].names, ["test_new"]);
}

#[test]
fn machines_that_keep_being_lost_are_a_fault_unless_they_did_their_work_or_went_at_once() {
    for (passes, pause_ms, setbacks) in [(1, 10_000, 1), (5, 10_000, 0), (1, 100, 0)] {
        let mut team = Team::of(&[]);
        for number in 0..8 {
            let worker = format!("spot{number}");
            team.start(&worker);
            (0..passes).for_each(|_| team.record(&worker, Outcome::Passed, Batch::default()));
            team.record(&worker, Outcome::Lost, Batch::default());
            team.now_ms += pause_ms;
        }

        team.outcomes.judge(&BTreeSet::new(), &[], team.now_ms);
        assert_eq!(team.setbacks().len(), setbacks, "{passes} passes, {pause_ms} ms apart");

        team.outcomes.judge(&BTreeSet::new(), &[], team.now_ms + 180_000);
        assert_eq!(team.setbacks(), []);
    }
}

/// Four of 200 tests are flaky, at rates from 5 % to 50 %, and a fixture of 30 tests fails in one process of 20.
fn flakiness(it: &Try, seed: u64) -> Option<String> {
    let flaky = [(10, 5, "timed out"), (60, 10, "port in use"), (110, 25, "wrong order"), (160, 50, "stale")];
    if let Some((_, percent, error)) = flaky.iter().find(|(test, ..)| *test == it.test) {
        return fails_if(hash_of((seed, it)) % 100 < *percent, error);
    }
    fails_if(
        it.test >= 170 && hash_of((seed, it.run, it.worker, it.is_rerun)).is_multiple_of(20),
        "no database",
    )
}

/// A run every 20 minutes for a week. `HOLDFAST_SEEDS` sets the number of seeds.
#[test]
fn a_week_of_red_commits_flaky_tests_scaling_and_unequal_machines_blames_nobody() {
    let weeks = std::env::var("HOLDFAST_SEEDS").map_or(1, |weeks| weeks.parse().unwrap());
    for seed in 0..weeks {
        let mut team = Team::of(&["a", "b", "c labels=os:mac", "d labels=os:mac"]);
        team.seed = seed;
        team.tests = 200;
        team.pause_ms = 20 * 60_000;
        team.slowness.extend([("b", 2), ("d", 5)]);

        for shift in 0..7 * 3 {
            team.workers.retain(|id, _| !id.starts_with("extra"));
            team.start(&format!("extra-{shift}"));
            team.repeats_files = shift % 2 == 1;
            team.run(18, |it| flakiness(it, seed));

            team.repeats_files = false;
            let red_commit = broken_on(if shift % 3 == 0 { "cd" } else { "abcde" });
            team.run(6, |it| red_commit(it).or_else(|| flakiness(it, seed)));
        }

        assert_eq!(team.ever_at_fault, BTreeSet::new(), "seed {seed}");
    }
}
