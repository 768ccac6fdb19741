//! What the machine finds when it compares workers, results and turns with before.

use super::farm::End::{Fail, NotRun, Pass};
use super::farm::Farm;
use super::{LIMITED, THREE, broken, on_a, sound};
use api::past::{FailingTasks, WorkTrends};
use coordinator_core::command::Command;

fn trends(farm: &Farm) -> WorkTrends {
    farm.machine.trends(farm.machine.log_ms())
}

fn failing_tasks(farm: &Farm) -> Option<FailingTasks> {
    farm.outcomes.failing_tasks(farm.machine.log_ms(), |demands| farm.machine.count_workers_for(demands))
}

fn crashing(farm: &Farm) -> Vec<(String, u32)> {
    trends(farm).crashing_workers.into_iter().map(|worker| (worker.worker_id, worker.crashes.count)).collect()
}

fn lose_process(farm: &mut Farm, worker_id: &str) {
    let instance = farm.machine.worker(worker_id).unwrap().spec().instance.clone();
    farm.apply(Command::WorkerLost { worker_id: worker_id.into(), instance });
}

fn drain(farm: &mut Farm, worker_id: &str) {
    farm.apply(Command::DrainWorker { worker_id: worker_id.into(), hand_back: Vec::new() });
}

/// Three workers that have needed five of their six slots for a minute.
fn busy_farm() -> Farm {
    let mut farm = Farm::of(THREE);
    farm.run(60, 4, |_, _| Pass(1_200));
    farm
}

fn missed_after(farm: &mut Farm, seconds: u64) -> Option<Vec<String>> {
    farm.run(seconds, 4, |_, _| Pass(1_200));
    trends(farm).lost_capacity.map(|lost| lost.worker_ids)
}

#[test]
fn a_worker_that_crashes_between_many_passes_is_named_and_keeps_its_work() {
    let mut farm = Farm::of(THREE);
    farm.submit(300);
    for _ in 0..5 {
        farm.run(5, 0, |_, _| Pass(700));
        farm.register("a");
    }
    assert_eq!(crashing(&farm), [("a".to_owned(), 5)]);

    farm.run(301, 0, sound);
    assert_eq!(crashing(&farm), []);
    assert!(farm.ever_named.is_empty() && farm.machine.throttled_workers().is_empty());
}

#[test]
fn crashes_follow_a_worker_through_its_generated_ids_and_a_hosts_crash_counts_once() {
    let mut farm = Farm::default();
    for start in 0..4 {
        let ids = [format!("h-0000000{start}"), format!("h-1000000{start}")];
        ids.iter().for_each(|id| farm.register(&format!("{id} host=h instance={id}")));
        farm.run(20, 0, sound);
        ids.iter().for_each(|id| lose_process(&mut farm, id));
    }
    assert_eq!(crashing(&farm), [("h-00000003".to_owned(), 4)]);
}

#[test]
fn a_broken_link_a_shutdown_and_the_end_of_a_ci_job_are_no_crashes() {
    let mut farm = Farm::default();
    for start in 0..6 {
        farm.register("cut-off instance=same");
        farm.register(&format!("orderly instance={start}"));
        farm.register(&format!("{LIMITED} instance={start}"));
        farm.run(20, 0, sound);

        drain(&mut farm, "orderly");
        ["cut-off", "orderly", "ci"].iter().for_each(|id| lose_process(&mut farm, id));
        assert_eq!(crashing(&farm), []);
    }
}

#[test]
fn lost_workers_are_missed_for_as_long_as_the_queue_lasts_until_they_are_replaced() {
    let mut farm = busy_farm();
    farm.lose("b");
    farm.lose("c");
    assert_eq!(missed_after(&mut farm, 5), None);
    assert_eq!(missed_after(&mut farm, 40).unwrap(), ["b", "c"]);

    let lost = trends(&farm).lost_capacity.unwrap();
    assert_eq!((lost.slots_before, lost.slots_left), (6, 2));
    assert!(lost.waiting > lost.waiting_before);

    // The machine forgets a lost worker after ten minutes.
    farm.run(600, 1, |_, _| Pass(2_000));
    farm.apply(Command::Evict { before_log_ms: 0, limit: 1 });
    assert!(farm.machine.worker("b").is_none());
    assert_eq!(missed_after(&mut farm, 1).unwrap(), ["b", "c"]);

    farm.register("d slots=4");
    assert_eq!(missed_after(&mut farm, 1), None);
}

#[test]
fn workers_are_not_missed_if_their_replacements_joined_before_they_failed() {
    let mut farm = busy_farm();
    for id in ["new-a", "new-b", "new-c"] {
        farm.register(id);
    }
    farm.run(60, 0, sound);
    for id in ["a", "b", "c"] {
        farm.lose(id);
    }

    farm.submit(1_000);
    assert_eq!(missed_after(&mut farm, 40), None);
    assert_eq!(trends(&farm).replaced_workers, 3);

    farm.lose("new-b");
    farm.lose("new-c");
    farm.submit(1_000);
    assert_eq!(missed_after(&mut farm, 40).unwrap(), ["new-b", "new-c"]);
}

#[test]
fn workers_that_enlarged_the_pool_minutes_earlier_replace_nobody() {
    let mut farm = busy_farm();
    for id in ["new-a", "new-b", "new-c"] {
        farm.register(id);
    }
    farm.run(180, 0, sound);
    for id in ["a", "b", "c"] {
        farm.lose(id);
    }

    assert_eq!(trends(&farm).replaced_workers, 0);
}

#[test]
fn a_pool_is_scaled_to_zero_although_its_earlier_workers_were_lost() {
    let mut farm = Farm::of(&["old"]);
    farm.lose("old");
    farm.register("new");
    farm.run(20, 0, sound);
    drain(&mut farm, "new");
    farm.lose("new");

    farm.submit(1);
    farm.run(1, 0, sound);
    assert_eq!(trends(&farm).replaced_workers, 1);
    assert!(farm.machine.backlog(farm.machine.log_ms()).stopped_workers().is_some());

    farm.register("old");
    assert_eq!(trends(&farm).replaced_workers, 0);
}

#[test]
fn a_mistyped_command_that_waits_for_a_lost_worker_is_no_lack_of_slots() {
    let mut farm = Farm::of(THREE);
    farm.apply(Command::RaiseVersion { to: 5 });
    farm.run(30, 0, sound);
    farm.lose("c");

    farm.submit(1);
    farm.run(60, 0, |_, _| NotRun);

    assert_eq!(farm.count(api::task::TaskState::Pending), 1);
    assert_eq!(trends(&farm).lost_capacity, None);
}

#[test]
fn workers_that_left_in_order_or_long_before_the_queue_are_not_missed() {
    let mut farm = busy_farm();
    for id in ["b", "c"] {
        drain(&mut farm, id);
        farm.lose(id);
    }
    assert_eq!(missed_after(&mut farm, 60), None);

    let mut farm = busy_farm();
    farm.lose("b");
    farm.lose("c");
    farm.run(610, 0, sound);
    assert_eq!(missed_after(&mut farm, 60), None);
}

#[test]
fn a_queue_misses_neither_another_pool_nor_a_small_part_of_its_own() {
    let mut farm = Farm::of(&["a labels=os:mac slots=8", "b labels=os:mac", "c slots=8"]);
    farm.task = "labels=os:mac";
    farm.run(30, 0, sound);
    farm.lose("b");
    farm.lose("c");
    farm.submit(500);
    assert_eq!(missed_after(&mut farm, 30), None);
}

#[test]
fn failures_on_all_workers_are_noted_for_as_long_as_they_last() {
    let mut farm = Farm::of(THREE);
    farm.run(20, 4, sound);
    farm.run(300, 4, |_, task| if task % 10 == 0 { Pass(200) } else { Fail(200) });

    let failing = failing_tasks(&farm).unwrap();
    assert_eq!((failing.failed, failing.tasks, failing.workers), (27, 30, 3));

    farm.run(3, 4, sound);
    assert_eq!(failing_tasks(&farm), None);
}

#[test]
fn a_bad_worker_and_tasks_that_never_passed_are_no_change() {
    let mut farm = Farm::of(THREE);
    farm.obstacle = Some("an old node");
    farm.run(20, 4, sound);
    farm.submit(300);
    farm.run(3, 0, on_a(Fail(0), Pass(9_000)));
    assert_eq!(failing_tasks(&farm), None);

    let mut farm = Farm::of(&["a"]);
    farm.run(30, 4, broken);
    assert_eq!(failing_tasks(&farm), None);
}

/// Starts this many runs of a hundred tasks each.
fn start_runs(farm: &mut Farm, count: usize) {
    for task in &["run=1", "run=2", "run=3", "run=4", "run=5"][..count] {
        farm.apply(Command::StartRun { run: crate::script::run(&[&task.replace('=', "-")]) });
        farm.task = task;
        farm.submit(100);
    }
}

#[test]
fn every_run_advances_when_there_are_more_runs_than_slots() {
    let mut farm = Farm::of(&["a"]);
    start_runs(&mut farm, 5);
    farm.run(100, 0, |_, _| Pass(1_000));

    let completed =
        Vec::from_iter((1..=5).map(|run| farm.machine.run(run).unwrap().record(false).tasks.completed));
    assert_eq!(completed, [40; 5]);
    assert_eq!(trends(&farm).starved_runs, []);
}

#[test]
fn a_run_that_a_higher_priority_keeps_waiting_is_named() {
    let mut farm = Farm::of(&["a"]);
    start_runs(&mut farm, 1);
    farm.task = "priority=9";
    farm.submit(200);

    farm.run(55, 0, |_, _| Pass(1_000));
    assert_eq!(trends(&farm).starved_runs, []);

    farm.run(10, 0, |_, _| Pass(1_000));
    let starved = trends(&farm).starved_runs;
    assert_eq!(Vec::from_iter(starved.iter().map(|run| (run.run, run.is_outranked))), [(1, true)]);
}

#[test]
fn a_large_loss_has_its_true_size_after_many_small_ones() {
    let mut farm = Farm::of(THREE);
    for n in 0..10 {
        farm.register(&format!("spot-{n}"));
        farm.run(11, 0, sound);
        farm.lose(&format!("spot-{n}"));
    }
    for n in 0..300 {
        farm.register(&format!("w-{n}"));
    }
    farm.run(20, 0, sound);

    for n in 0..300 {
        farm.lose(&format!("w-{n}"));
    }
    farm.submit(20);
    farm.run(25, 0, |_, _| Pass(900_000));

    let lost = trends(&farm).lost_capacity.unwrap();
    assert_eq!((lost.lost_workers, lost.slots_before, lost.slots_left), (300, 606, 6));
}
