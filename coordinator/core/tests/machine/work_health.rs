//! Which workers are held, which are not, and what is said of work that stands still.

pub mod farm;
mod past;
mod pools;

use api::task::TaskState::{Completed, Failed, Pending};
use coordinator_core::command::{Command, HoldChange, Reply};
use farm::End::{self, Fail, NotRun, Pass, Tests};
use farm::Farm;

const THREE: &[&str] = &["a", "b", "c"];
const LIMITED: &str = "ci labels=holdfast/only:job,job:17";

/// The workers whose ids start with `a` behave in one way, and the others in another.
fn on_a(there: End, elsewhere: End) -> impl Fn(&str, u64) -> End {
    move |worker, _| if worker.starts_with('a') { there } else { elsewhere }
}

fn broken(worker: &str, task: u64) -> End {
    on_a(Fail(0), Pass(200))(worker, task)
}

fn sound(_: &str, _: u64) -> End {
    Pass(200)
}

/// A seeded number below 100.
fn percent(seed: u64, worker: &str, task: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64(format!("{seed} {worker} {task}").as_bytes()) % 100
}

#[test]
fn a_failing_worker_is_held_at_any_load_fails_nothing_more_and_returns_when_repaired() {
    for (burst, rate) in [(100, 10), (0, 10), (0, 1)] {
        let mut farm = Farm::of(THREE);
        farm.submit(burst);
        farm.run(50, rate, broken);
        assert_eq!(farm.verdicts(), ["a bad, held"], "{burst} {rate}");
        let failed = farm.count(Failed);
        assert!(failed <= 25, "{failed}");
        farm.retries = 1;
        farm.register("a");
        farm.run(10, rate, broken);
        assert_eq!((farm.count(Failed), farm.verdicts()), (failed, vec!["a bad, held".to_owned()]));
        farm.run(30, rate, sound);
        assert!(farm.verdicts().is_empty() && farm.ever_named.len() == 1);
    }
}

#[test]
fn a_black_hole_is_stopped_before_slow_peers_have_a_result() {
    let mut farm = Farm::of(THREE);
    farm.submit(200);
    farm.run(20, 0, on_a(Fail(0), Pass(60_000)));
    assert_eq!(farm.verdicts(), ["a suspected, held"]);
    assert!(farm.count(Failed) <= 45);
}

#[test]
fn failing_some_tests_or_most_tasks_is_enough() {
    let mut farm = Farm::of(THREE);
    farm.run(20, 10, on_a(Tests(3), Tests(0)));
    assert_eq!(farm.verdicts(), ["a bad, held"]);
    let mut farm = Farm::of(THREE);
    farm.run(60, 10, |worker, task| if percent(1, "", task) < 75 { broken(worker, task) } else { Pass(200) });
    assert_eq!(Vec::from_iter(farm.ever_confirmed), ["a"]);
}

#[test]
fn a_hanging_worker_is_suspected_and_its_time_outs_confirm_it() {
    let mut farm = Farm::of(THREE);
    farm.task = "timeout=40000";
    farm.retries = 1;
    farm.submit(6);
    farm.run(35, 3, on_a(Fail(40_000), Pass(200)));
    assert_eq!(farm.verdicts(), ["a suspected, held"]);
    assert!(farm.work.bad_workers[0].evidence.starts_with("it finished none of its 2 tasks in 30 s"));
    farm.run(60, 3, on_a(Fail(40_000), Pass(200)));
    assert_eq!((farm.count(Failed), farm.verdicts()), (0, vec!["a bad, held".to_owned()]));
}

#[test]
fn a_worker_that_keeps_crashing_is_held_and_one_reboot_is_nothing() {
    let mut farm = Farm::of(THREE);
    for crashes in 0..9 {
        farm.run(3, 10, on_a(Pass(9_000), Pass(200)));
        assert!(crashes > 2 || farm.ever_named.is_empty());
        farm.register("a");
    }
    assert_eq!(farm.verdicts(), ["a bad, held"]);
    assert!(farm.work.bad_workers[0].evidence.starts_with("it went down during 3 of 3"));
}

#[test]
fn all_workers_of_a_bad_host_are_held_also_under_new_ids() {
    let mut farm = Farm::of(&["a-11111111 host=a", "a-22222222 host=a", "b host=b", "c host=c", "d host=d"]);
    farm.submit(100);
    farm.run(30, 10, broken);
    assert_eq!(farm.verdicts(), ["a-11111111 bad, held", "a-22222222 bad, held"]);
    let failed = farm.count(Failed);
    farm.retries = 1;
    farm.register("a-33333333 host=a");
    farm.lose("a-11111111");
    farm.run(5, 10, broken);
    assert_eq!(farm.verdicts(), ["a-22222222 bad, held", "a-33333333 bad, held"]);
    assert_eq!(farm.count(Failed), failed);
}

#[test]
fn most_of_a_pool_is_never_held() {
    let mut farm = Farm::of(&["a1 labels=os:mac", "a2 labels=os:mac", "b labels=os:mac", "c", "d"]);
    farm.task = "labels=os:mac";
    farm.run(40, 10, broken);
    assert_eq!(
        farm.verdicts(),
        ["a2 bad, more than half of the workers with os=mac would be held", "a1 bad, held"]
    );
}

#[test]
fn a_held_worker_returns_when_it_is_the_last_that_meets_a_requirement() {
    let mut farm = Farm::of(&["a labels=gpu:yes", "b", "c"]);
    farm.run(25, 10, broken);
    assert_eq!(farm.verdicts(), ["a bad, held"]);
    farm.task = "labels=gpu:yes";
    farm.run(2, 1, broken);
    assert_eq!(farm.verdicts(), ["a bad, it is the last worker with gpu=yes"]);
    farm.lose("b");
    farm.lose("c");
    farm.run(1, 0, broken);
    assert_eq!(farm.verdicts(), ["a bad, it is the last worker"]);
}

#[test]
fn with_the_automatic_hold_off_a_bad_worker_is_only_named() {
    let mut farm = Farm::of(THREE);
    farm.change(HoldChange::Automatic { enabled: false });
    farm.run(20, 10, broken);
    assert_eq!(farm.verdicts(), ["a bad, the automatic hold is off"]);
    farm.run(10, 10, sound);
    assert!(farm.verdicts().is_empty());
}

#[test]
fn red_commits_flaky_tests_and_long_jobs_confirm_nothing() {
    for seed in 0..9_u64 {
        let red =
            move |_: &str, task: u64| if (task / (7 + 9 * seed)) % 2 == 1 { Fail(0) } else { Pass(300) };
        let flaky = move |worker: &str, task| {
            if percent(seed, worker, task) < 5 + 5 * seed { Fail(0) } else { Pass(300) }
        };
        let periodic =
            move |_: &str, task: u64| if task % (2 + seed / 3) == 1 { Fail(200) } else { Pass(200) };
        let long = move |_: &str, task| Pass(if percent(seed, "", task) < 2 { 35_000 } else { 100 });
        for (kind, end) in
            [&red as &dyn Fn(&str, u64) -> End, &flaky, &periodic, &long].into_iter().enumerate()
        {
            let mut farm = Farm::of(THREE);
            farm.run(40, [3, 10, 30][seed as usize % 3], end);
            assert!(farm.ever_confirmed.is_empty(), "seed {seed}, kind {kind}: {:?}", farm.work);
        }
    }
}

#[test]
fn an_operators_hold_outlasts_a_restart_and_admits_only_tasks_that_name_the_worker() {
    let mut farm = Farm::of(&["a"]);
    farm.change(HoldChange::Hold { worker_id: "a".into(), why: "new disk".into() });
    farm.lose("a");
    farm.register("a labels=worker:a");
    farm.submit(3);
    farm.task = "labels=worker:a";
    farm.submit(1);
    farm.run(30, 0, sound);
    assert_eq!((farm.count(Pending), farm.count(Completed)), (3, 1));
    assert!(farm.verdicts().is_empty() && farm.machine.throttled_workers().is_empty(), "it is no incident");
    farm.change(HoldChange::Release { worker_id: "a".into(), why: String::new() });
    farm.run(1, 0, sound);
    assert_eq!(farm.count(Completed), 4);
}

#[test]
fn a_bad_worker_is_named_during_an_upgrade_and_held_after_it() {
    let mut farm = Farm::of(THREE);
    farm.obstacle = Some("upgrade node-2");
    farm.run(20, 10, broken);
    assert_eq!(farm.verdicts(), ["a bad, upgrade node-2"]);
    farm.obstacle = None;
    farm.run(1, 10, broken);
    assert_eq!(farm.verdicts(), ["a bad, held"]);
}

#[test]
fn holds_wait_for_their_machine_version() {
    let reply = Farm::default().change(HoldChange::Automatic { enabled: false });
    assert!(matches!(reply, Reply::Refused { .. }));
}

#[test]
fn a_stall_is_found_for_one_pool_or_all_and_a_busy_queue_is_none() {
    let mut farm = Farm::of(&["a labels=gpu:yes", "b"]);
    farm.task = "labels=gpu:yes";
    farm.run(40, 2, |_, _| Pass(5_000));
    assert_eq!(farm.work.stall, None);
    farm.run(31, 0, |_, _| Pass(900_000));
    assert_eq!(farm.work.stall.take().unwrap().requirement.unwrap(), "gpu=yes");
    farm.task = "";
    farm.run(35, 1, |_, _| Pass(900_000));
    let stall = farm.work.stall.take().unwrap();
    assert_eq!(
        (stall.requirement, stall.waiting, &*stall.oldest[0].worker_id),
        (None, farm.count(Pending), "a")
    );
    assert!(farm.ever_named.is_empty());
}

#[test]
fn a_long_wait_for_a_turn_is_a_backlog_and_a_wait_for_a_label_is_none() {
    for task in ["", "labels=os:linxu"] {
        let mut farm = Farm::of(&["a"]);
        farm.task = task;
        farm.submit(30);
        farm.run(59, 0, |_, _| Pass(7_000));
        assert_eq!(farm.work.backlog, None);
        farm.run(2, 0, |_, _| Pass(7_000));
        let found = farm.work.backlog.map(|backlog| (backlog.waiting, backlog.waited_ms));
        assert_eq!(found, task.is_empty().then_some((12, 61_000)));
    }
}

#[test]
fn a_worker_that_returns_with_a_wrong_label_is_remembered() {
    let mut farm = Farm::of(&["a labels=pool:main", "a labels=pool:Main"]);
    farm.task = "labels=pool:main";
    farm.run(17, 1, sound);
    assert_eq!(farm.work.mismatch.take().unwrap().formerly_met_by.unwrap(), "a");
    assert_eq!(
        farm.machine.largest_waiting_group().unwrap(),
        "17 of the newest 17 waiting tasks are like task 17"
    );
    farm.task = "";
    farm.submit(1);
    farm.run(20, 0, sound);
    assert_eq!(farm.work.mismatch, None, "newer tasks run");
}

#[test]
fn a_task_without_retries_runs_once_and_is_seldom_a_trial() {
    let mut farm = Farm::of(THREE);
    farm.run(120, 2, broken);
    assert_eq!(farm.verdicts(), ["a bad, held"]);
    assert!(farm.count(Failed) <= 12);
    assert!((1..=240).all(|id| farm.machine.task(&id.to_string()).unwrap().attempt <= 1));
    farm.run(90, 1, sound);
    assert!(farm.verdicts().is_empty());
}

#[test]
fn a_suspicion_takes_neither_free_slots_nor_most_slots() {
    let mut farm = Farm::of(&["a slots=16"]);
    farm.submit(3);
    let long_first = |_: &str, task: u64| Pass(if task <= 3 { 900_000 } else { 100 });
    farm.run(1, 0, long_first);
    farm.register("b slots=16");
    farm.run(40, 1, long_first);
    assert!(farm.ever_named.is_empty());
    let mut farm = Farm::of(&["a slots=64", "b"]);
    farm.submit(100);
    farm.run(3, 0, on_a(Fail(0), Pass(60_000)));
    assert_eq!(farm.verdicts(), ["a suspected, a suspicion would take most of the slots"]);
}

#[test]
fn a_hold_passes_only_to_the_same_kind_of_worker() {
    let mut farm = Farm::of(&["a-11111111 host=a labels=gpu:yes"]);
    farm.change(HoldChange::Hold { worker_id: "a-11111111".into(), why: String::new() });
    farm.lose("a-11111111");
    farm.register("a-22222222 host=a");
    farm.register("a-33333333 host=a labels=gpu:yes");
    assert_eq!(farm.machine.holds().held_by_operator, ["a-33333333"]);
}

#[test]
fn a_worker_that_fails_only_one_kind_of_task_is_confirmed() {
    let mut farm = Farm::of(THREE);
    for _ in 0..60 {
        for kind in ["kind=noop", "kind=command"] {
            farm.task = kind;
            farm.submit(6);
        }
        farm.run(1, 0, |worker, task| if (task - 1) % 12 < 6 { Pass(200) } else { broken(worker, task) });
    }
    assert_eq!(Vec::from_iter(farm.ever_confirmed), ["a"]);
}

#[test]
fn an_idle_limited_worker_changes_nothing_about_a_stall() {
    let mut farm = Farm::of(&["a", LIMITED]);
    farm.submit(5);
    farm.run(35, 0, |_, _| Pass(900_000));

    let stall = farm.work.stall.take().unwrap();
    assert_eq!((stall.requirement, stall.waiting), (None, 3));
    assert!(farm.work.mismatch.is_none() && farm.ever_named.is_empty());
}

#[test]
fn tasks_that_only_a_limited_worker_could_run_have_no_worker() {
    let mut farm = Farm::of(&["a", LIMITED]);
    farm.lose("a");
    farm.submit(3);
    farm.run(61, 0, sound);
    assert_eq!(farm.work, api::work::Work::default(), "the limited worker did not replace the other one");
    assert_eq!(farm.machine.backlog(0).waiting().no_worker, 3);

    let mut farm = Farm::of(&[LIMITED]);
    farm.submit(3);
    let why = &farm.machine.backlog(0).unplaceable()[0].why;
    assert!(why.ends_with("every running worker is limited to other tasks"), "{why}");
}

#[test]
fn limited_workers_that_have_left_are_not_missed() {
    let mut farm = Farm::of(&["a"]);
    farm.task = "labels=job:17";
    for number in 0..24 {
        let worker_id = format!("ci-{number}");
        farm.register(&format!("{worker_id} labels=holdfast/only:job,job:17"));
        farm.submit(2);
        farm.run(1, 0, sound);
        farm.apply(Command::DrainWorker { worker_id: worker_id.clone(), hand_back: Vec::new() });
        farm.lose(&worker_id);
    }
    assert_eq!(farm.count(Completed), 48);
    assert_eq!(farm.work, api::work::Work::default());

    // Naming a former worker would make the finding critical.
    farm.submit(1);
    farm.run(20, 0, sound);
    assert_eq!(farm.work.mismatch.take().unwrap().formerly_met_by, None);
    assert!(farm.ever_named.is_empty());
}

#[test]
fn limited_workers_do_not_count_for_the_half_that_stays_in_service() {
    let mut farm = Farm::of(&["a", "b", LIMITED]);
    farm.run(20, 10, broken);
    assert_eq!(farm.verdicts(), ["a bad, held"]);

    farm.lose("b");
    farm.run(1, 0, broken);
    assert_eq!(farm.verdicts(), ["a bad, it is the last worker"]);
}

#[test]
fn a_worker_that_is_preparing_is_neither_stalled_nor_hanging() {
    let mut farm = Farm::of(&["a"]);
    farm.preparing = &["a"];
    farm.submit(5);
    farm.run(40, 0, |_, _| Pass(900_000));
    assert_eq!(farm.work.stall, None);
    farm.preparing = &[];
    farm.run(1, 0, |_, _| Pass(900_000));
    assert!(farm.work.stall.is_some());

    let mut farm = Farm::of(THREE);
    farm.preparing = &["a"];
    farm.submit(6);
    farm.run(40, 3, on_a(Pass(900_000), Pass(200)));
    assert!(farm.ever_named.is_empty());
    farm.preparing = &[];
    farm.run(1, 3, on_a(Pass(900_000), Pass(200)));
    assert_eq!(farm.verdicts(), ["a suspected, held"]);
}

#[test]
fn quick_failures_prove_nothing_while_the_peers_are_still_preparing() {
    for preparing in [&[][..], &["b", "c"]] {
        let mut farm = Farm::of(THREE);
        farm.preparing = preparing;
        farm.submit(200);
        farm.run(4, 0, on_a(Fail(0), Fail(900_000)));
        assert_eq!(farm.ever_named.contains("a"), preparing.is_empty());
    }
}

#[test]
fn a_run_that_no_worker_can_prepare_holds_nobody() {
    let mut farm = Farm::of(&["a labels=worker:a", "b labels=worker:b", "c labels=worker:c", LIMITED]);
    farm.submit(40);
    farm.run(20, 0, |_, _| NotRun);
    assert_eq!(farm.count(Failed), 40);

    // The tasks that begin a run are pinned to a worker. They count for nothing, even if they fail on only one.
    for pinned in ["labels=worker:a", "labels=worker:b", "labels=worker:c"] {
        farm.task = pinned;
        farm.submit(20);
    }
    farm.run(20, 0, broken);
    assert_eq!(farm.count(Failed), 60);

    farm.task = "";
    farm.run(5, 10, sound);
    assert!(farm.ever_named.is_empty() && farm.machine.throttled_workers().is_empty());
}
