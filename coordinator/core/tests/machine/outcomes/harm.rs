//! The table of shared harm: who hears of runs and tasks that go wrong, whoever is to blame.

use super::*;
use api::outcome::RedProject;
use coordinator_core::outcomes::RunProgress;

pub const CI_ON_MAIN: &str = "starter=ci branch=main branch_role=main";
const REFUSED: &str = "HTTP Error 401: Unauthorized";

fn with_ci_on_main() -> Team {
    let mut team = Team::of(THREE);
    team.labels = CI_ON_MAIN.into();
    team.run_ms = 6_000;
    team.run(12, green);
    team
}

pub fn ci_on(branch: &str) -> String {
    format!("starter=ci branch={branch} branch_role=side")
}

/// Six tests fail on every worker.
fn refused(it: &Try) -> Option<String> {
    fails_if(it.test < 6, REFUSED)
}

/// Each run has a mistake of its own.
fn new_mistake(it: &Try) -> Option<String> {
    let error = ["KeyError", "TypeError", "ValueError", "OSError"][it.run as usize % 4];
    fails_if(it.test == it.run % 36, error)
}

fn red_project(team: &Team) -> Option<&RedProject> {
    team.outcomes.red_projects().first()
}

#[test]
fn a_main_branch_that_is_red_for_three_commits_is_reported_until_it_is_green() {
    let mut team = with_ci_on_main();

    team.run(2, new_mistake);
    assert_eq!(red_project(&team), None);

    team.run(1, new_mistake);
    let red = red_project(&team).unwrap();
    assert_eq!((red.branch.as_deref(), red.first_red_commit.as_deref()), (Some("main"), Some("commit-13")));
    assert!(red.evidence.contains("OSError"), "{red:?}");
    assert_eq!(team.setbacks(), []);

    team.run(1, green);
    assert_eq!(red_project(&team), None);
}

#[test]
fn a_green_commit_ends_a_lasting_error_unless_other_branches_have_had_it_too() {
    for (red_side_runs, is_over) in [(0, true), (1, false)] {
        let mut team = with_ci_on_main();
        team.labels = ci_on("fix");
        team.run(red_side_runs, refused);
        team.labels = CI_ON_MAIN.into();
        team.run(8, refused);
        assert!(red_project(&team).is_some());

        team.run(1, green);

        assert_eq!(red_project(&team).is_none(), is_over);
    }
}

#[test]
fn a_ninth_red_project_pushes_no_other_out() {
    let mut team = with_ci_on_main();
    team.run(3, new_mistake);
    let of_shop = team.verdicts.clone();

    for number in 0..8 {
        for verdict in &of_shop {
            let mut copy = verdict.clone();
            std::sync::Arc::make_mut(&mut copy.spec).project = Some(format!("api-{number}"));
            team.verdicts.push(copy);
        }
    }
    team.judge();

    assert_eq!(team.outcomes.red_projects().len(), 8);
    assert_eq!(red_project(&team).unwrap().project, "shop");
}

#[test]
fn a_red_branch_outlasts_a_restart_of_the_node_and_a_weekend_but_not_a_week() {
    let mut team = with_ci_on_main();
    team.run(3, refused);

    team.outcomes = Outcomes::default();
    team.now_ms += 64 * 3_600_000;
    team.judge();
    assert!(red_project(&team).is_some());

    team.now_ms += 4 * 24 * 3_600_000;
    team.judge();
    assert_eq!(red_project(&team), None);
}

#[test]
fn retries_of_one_commit_are_one_commit() {
    let mut team = with_ci_on_main();
    team.commit = Some("retried".into());

    team.run(12, refused);

    assert_eq!(red_project(&team), None);
}

#[test]
fn neither_another_suite_nor_an_earlier_commit_nor_a_persons_run_turns_the_branch_green() {
    let mut team = with_ci_on_main();
    team.run(3, new_mistake);

    team.suite = "lint";
    team.run(2, green);
    assert!(red_project(&team).is_some());

    team.suite = "";
    team.commit = Some("commit-12".into());
    team.run(1, green);
    assert!(red_project(&team).is_some());

    team.commit = None;
    team.labels = "starter=person branch=main branch_role=main".into();
    team.run(1, green);
    assert!(red_project(&team).is_some());
}

#[test]
fn one_branchs_or_one_persons_red_runs_are_private() {
    for labels in [&ci_on("fix"), "starter=person branch=main branch_role=main", "starter=person"] {
        let mut team = with_ci_on_main();
        team.labels = labels.into();

        team.run(12, refused);

        assert_eq!((red_project(&team), team.setbacks()), (None, Vec::new()), "{labels}");
    }
}

#[test]
fn one_error_in_half_of_the_runs_is_shared_across_branches_and_where_nobody_can_tell() {
    for labels_of in [|run| ci_on(&format!("fix-{run}")), |_| "starter=ci".to_owned(), |_| String::new()] {
        let mut team = with_ci_on_main();

        for run in 0..5 {
            assert_eq!(red_project(&team), None);
            team.labels = labels_of(run);
            team.run(1, refused);
        }

        let red = red_project(&team).unwrap();
        assert!(red.branch.is_none() && red.evidence.contains(REFUSED), "{red:?}");
    }
}

#[test]
fn a_mistake_that_is_made_on_a_persons_main_and_pushed_to_a_branch_is_private() {
    for (ci_labels, is_shared) in [(ci_on("fix"), false), ("starter=ci".to_owned(), true)] {
        let mut team = with_ci_on_main();

        for _ in 0..4 {
            team.user = "ann";
            team.labels = "starter=person branch=main branch_role=main".into();
            team.run(1, refused);

            team.user = "ci";
            team.labels.clone_from(&ci_labels);
            team.run(1, refused);
        }

        assert_eq!(red_project(&team).is_some(), is_shared, "{ci_labels}");
    }
}

#[test]
fn branches_that_break_different_tests_in_the_same_words_stay_private() {
    let mut team = with_ci_on_main();

    for branch in 0..10 {
        team.labels = ci_on(&format!("fix-{branch}"));
        team.run(2, |it| fails_if(it.test == branch, "assert False"));
    }

    assert_eq!(red_project(&team), None);
}

#[test]
fn a_service_that_often_refuses_makes_one_entry_and_no_test_flaky() {
    let mut team = with_ci_on_main();

    team.run(12, |it| fails_if(it.test < 24 && hash_of(it).is_multiple_of(3), "HTTP Error 429"));

    assert!(red_project(&team).unwrap().evidence.contains("429"));
    assert_eq!(team.setbacks(), []);
}

#[test]
fn red_runs_that_a_fault_of_workers_explains_are_no_second_entry() {
    let mut team = with_ci_on_main();
    THREE.iter().for_each(|worker| team.start(worker));

    team.run(5, refused);

    assert!(only(&team).is_fault);
    assert_eq!(red_project(&team), None);

    team.run(1, new_mistake);
    assert_eq!(red_project(&team), None);

    team.run(2, new_mistake);
    assert!(red_project(&team).is_some());
}

#[test]
fn a_red_branch_stays_reported_when_workers_get_the_blame_for_its_first_commit() {
    let mut team = with_ci_on_main();
    THREE.iter().for_each(|worker| team.start(worker));
    team.run(1, refused);
    team.run(2, new_mistake);
    let red = red_project(&team).cloned();
    assert!(red.is_some());

    for branch in ["a", "b", "c", "d", "e"] {
        team.labels = ci_on(branch);
        team.run(1, refused);
    }

    assert_eq!(team.setbacks().len(), 1);
    assert_eq!(red_project(&team), red.as_ref());
}

fn declined_everywhere(team: &mut Team, runs: u64) {
    team.unready.extend(THREE.iter().map(|worker| (*worker, Outcome::Declined)));
    team.run(runs, green);
    team.unready.clear();
}

#[test]
fn runs_without_a_verdict_are_as_grave_as_their_reach() {
    let ann = ("ann", "starter=person");
    let bob = ("bob", "starter=person");
    let fix = ci_on("fix");

    for (clients, harm) in [
        ([ann; 3], Harm::Limited),
        ([("ci", fix.as_str()); 3], Harm::Limited),
        ([("ci", ""); 3], Harm::Shared),
        ([("ci", CI_ON_MAIN); 3], Harm::Blocking),
        ([ann, bob, ann], Harm::Blocking),
    ] {
        let mut team = with_ci_on_main();

        for (user, labels) in clients {
            team.user = user;
            team.labels = labels.into();
            declined_everywhere(&mut team, 1);
        }

        assert_eq!(only(&team).harm, harm, "{clients:?}");
    }
}

#[test]
fn ci_that_gets_every_other_verdict_is_not_blocked() {
    let mut team = with_ci_on_main();

    for _ in 0..3 {
        team.run(1, green);
        declined_everywhere(&mut team, 1);
    }

    assert_eq!(only(&team).harm, Harm::Shared);
}

#[test]
fn peoples_green_runs_do_not_hide_that_ci_gets_no_verdict() {
    let mut team = with_ci_on_main();

    for _ in 0..3 {
        team.labels = CI_ON_MAIN.into();
        declined_everywhere(&mut team, 1);
        team.labels = "starter=person".into();
        team.run(4, green);
    }

    assert_eq!(only(&team).harm, Harm::Blocking);
}

#[test]
fn cis_green_runs_do_not_hide_that_people_get_no_verdict() {
    let mut team = with_ci_on_main();

    for user in ["ann", "bob", "cem"] {
        team.user = "ci";
        team.labels = CI_ON_MAIN.into();
        team.run(1, green);

        team.user = user;
        team.labels = "starter=person".into();
        declined_everywhere(&mut team, 1);
    }

    assert_eq!(only(&team).harm, Harm::Blocking);
}

#[test]
fn a_persons_quick_run_says_nothing_of_the_usual_time_in_ci() {
    let mut team = Team::of(THREE);
    team.labels = "starter=person".into();
    team.run(1, green);

    team.labels = CI_ON_MAIN.into();
    team.options = 1;
    team.cancelled_after = Some(9);
    team.run_ms = 60_000;
    team.run(3, green);

    assert_eq!(team.setbacks(), []);
}

#[test]
fn a_cancelled_run_counts_only_far_beyond_its_usual_time() {
    for (run_ms, expected) in [(4_000, None), (12_000, None), (50_000, Some(Harm::Blocking))] {
        let mut team = with_ci_on_main();
        team.cancelled_after = Some(9);
        team.run_ms = run_ms;

        team.run(3, green);

        assert_eq!(team.setbacks().first().map(|setback| setback.harm), expected, "{run_ms} ms");
    }
}

#[test]
fn a_worker_that_declines_a_project_that_it_ran_is_shared_harm_unless_on_one_branch() {
    for (labels, harm) in [(CI_ON_MAIN, Harm::Shared), (&ci_on("new-python"), Harm::Limited)] {
        let mut team = after_a_green_run(&["a", "b labels=os:mac"]);
        team.labels = labels.into();
        team.unready.insert("b", Outcome::Declined);

        team.run(3, green);

        let setback = only(&team);
        assert_eq!((setback.harm, setback.is_fault), (harm, false));
    }
}

#[test]
fn a_worker_that_slows_down_is_shared_harm_once_it_misses_deadlines() {
    let mut team = with_ci_on_main();
    team.slowness.insert("b", 12);
    team.run(4, green);
    assert_eq!(only(&team).harm, Harm::Limited);

    // No error repeats, so only the slowness connects these failures.
    team.run(3, |it| {
        let error = ["TimeoutError", "queue.Empty", "too late"][it.run as usize % 3];
        fails_if(it.worker == "b" && it.test % 3 == it.run % 3, error)
    });

    let setback = only(&team);
    assert_eq!((setback.outcome, setback.harm, setback.is_fault), (Outcome::Overdue, Harm::Shared, false));
    assert!(setback.evidence.contains("with the error"), "{}", setback.evidence);
}

#[test]
fn a_slow_worker_is_of_no_use_to_a_run_only_once_that_has_ended_without_its_results() {
    let mut team = with_ci_on_main();
    team.slowness.insert("b", 12);
    team.run(4, green);

    team.preparation_ms = 60_000;
    for _ in 0..3 {
        team.begin_run();
        team.record("b", Outcome::Passed, Batch::default());
        team.passes(&Try { worker: "a", run: 0, test: 0, is_rerun: false }, &green);
    }
    team.judge();
    assert_eq!(only(&team).harm, Harm::Limited);

    team.now_ms += team.pause_ms;
    team.outcomes.settle(team.now_ms, |_| RunProgress::Passed);
    team.judge();
    assert_eq!(only(&team).harm, Harm::Shared);
}

fn harm_of_failing_tasks(farm: &Farm) -> Option<Harm> {
    let failing = farm.outcomes.failing_tasks(farm.machine.log_ms(), |_| 3);
    failing.map(|failing| failing.harm)
}

#[test]
fn shell_tasks_are_shared_harm_once_they_keep_failing_with_one_error() {
    let mut farm = Farm::of(THREE);
    farm.error = Some("the mirror refuses the connection".into());
    farm.run(20, 4, |_, _| End::Pass(0));

    farm.run(10, 4, |_, _| End::Fail(0));
    assert_eq!(harm_of_failing_tasks(&farm), Some(Harm::Limited));

    farm.run(25, 4, |_, _| End::Fail(0));
    assert_eq!(harm_of_failing_tasks(&farm), Some(Harm::Shared));
}

/// Starts a run of shell commands with these labels, to which the next tasks belong.
fn start_shell_run(farm: &mut Farm, task: &'static str, starter: &str) {
    let mut run = crate::script::run(&[&task.replace('=', "-")]);
    run.labels.insert("starter".into(), starter.into());
    farm.apply(Command::StartRun { run });
    farm.task = task;
}

#[test]
fn failing_shell_tasks_of_one_run_or_one_person_are_not_shared() {
    for (runs, starter, harm) in
        [(1, "ci", Harm::Limited), (3, "person", Harm::Limited), (3, "ci", Harm::Shared)]
    {
        let mut farm = Farm::of(THREE);
        farm.error = Some("exit code 1".into());
        farm.run(20, 4, |_, _| End::Pass(0));

        for task in &["run=1", "run=2", "run=3"][..runs] {
            start_shell_run(&mut farm, task, starter);
            farm.run(40, 4, |_, _| End::Fail(0));
        }

        assert_eq!(harm_of_failing_tasks(&farm), Some(harm), "{runs} runs by {starter}");
    }
}

#[test]
fn a_stall_is_overdue_beyond_the_longest_recent_task_and_shared_once_others_wait() {
    let mut farm = Farm::of(THREE);
    assert_eq!(farm.outcomes.overdue_stall_ms(), 30 * 60_000);

    farm.run(2, 1, |_, _| End::Pass(200));
    assert_eq!(farm.outcomes.overdue_stall_ms(), 60_000);

    farm.submit(1);
    farm.run(101, 0, |_, _| End::Pass(100_000));
    assert_eq!(farm.outcomes.overdue_stall_ms(), 200_000);

    start_shell_run(&mut farm, "run=1", "person");
    farm.submit(10);
    assert!(farm.machine.is_open_work_private());

    farm.task = "";
    farm.submit(1);
    assert!(!farm.machine.is_open_work_private());
}

#[test]
fn a_lost_worker_is_missed_by_the_tasks_that_only_it_could_run() {
    let mut farm = Farm::of(&["a", "b", "gpu-1 labels=gpu:yes"]);
    farm.lose("b");
    farm.lose("gpu-1");
    farm.task = "labels=gpu:yes";
    farm.submit(1);

    assert_eq!(farm.machine.backlog(0).missed_workers(), ["gpu-1"]);
}

#[test]
fn a_cancelled_run_is_red_only_if_its_client_stops_at_failures() {
    for (label, is_red) in [("max_failures", true), ("branch", false)] {
        let mut farm = Farm::of(&["a types=tests"]);
        let mut run = crate::script::run(&["run-1"]);
        run.project = Some("shop".into());
        run.tests = 100;
        run.labels.insert(label.into(), "1".into());
        farm.apply(Command::StartRun { run });

        farm.task = "run=1 kind=tests";
        farm.submit(1);
        farm.run(1, 0, |_, _| End::Tests(1));
        farm.apply(Command::EndRun {
            run: 1,
            cancelled_because: Some("enough".into()),
            silent_since_ms: None,
        });

        assert_eq!(farm.machine.run_verdicts().iter().any(|verdict| verdict.is_red), is_red, "{label}");
    }
}
