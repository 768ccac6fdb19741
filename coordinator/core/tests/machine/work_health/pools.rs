//! Which pool a waiting task counts in, and whether it waits for a slot.

use super::farm::End::Pass;
use super::farm::Farm;
use api::pool::Pools;

/// Submits tasks that never end, and returns the pools ten seconds later.
fn pools_after(farm: &mut Farm, count: u64, options: &'static str) -> Pools {
    farm.task = options;
    farm.submit(count);
    farm.run(10, 0, |_, _| Pass(3_600_000));
    farm.machine.pool_survey(farm.machine.log_ms()).pools()
}

#[test]
fn tasks_wait_only_for_the_pool_that_could_take_them() {
    let mut farm = Farm::of(&["a labels=gpu:yes", "b labels=gpu:no"]);
    let pools = pools_after(&mut farm, 5, "labels=gpu:yes");

    let full = &pools.pools["gpu=yes"];
    assert_eq!((full.slots, full.used_slots, full.waiting_for_slot.tasks), (2, 2, 3));
    assert!(full.waiting_for_slot.longest_ms > 9_000, "{full:?}");
    let idle = &pools.pools["gpu=no"];
    assert_eq!((idle.used_slots, idle.waiting_for_slot.tasks), (0, 0));
}

#[test]
fn a_task_that_two_pools_could_take_counts_once_in_the_total() {
    let mut farm = Farm::of(&["a labels=gpu:yes", "b labels=gpu:no"]);
    let pools = pools_after(&mut farm, 5, "");

    assert!(pools.pools.values().all(|load| load.waiting_for_slot.tasks == 1), "{pools:?}");
    assert_eq!(pools.total.waiting_for_slot.tasks, 1);
}

#[test]
fn slots_between_two_short_tasks_are_no_room_unless_a_resource_is_scarcer() {
    for (options, lacks_slots) in [("", true), ("resources=db:1", false)] {
        let mut farm = Farm::of(&["a resources=db:1"]);
        farm.task = options;
        farm.submit(100);
        // Each step of the farm ends after the results, and before the next assignment.
        farm.run(1, 0, |_, _| Pass(50));

        let total = farm.machine.pool_survey(farm.machine.log_ms()).pools().total;
        assert_eq!(total.used_slots, 0);
        assert_eq!(total.waiting_for_slot.tasks > 0, lacks_slots, "{total:?}");
    }
}

#[test]
fn a_mistyped_label_is_no_lack_of_slots() {
    let mut farm = Farm::of(&["a labels=gpu:yes"]);
    let pools = pools_after(&mut farm, 3, "labels=gpu:yse");

    assert_eq!((pools.unmet.tasks, pools.total.waiting_for_slot.tasks), (3, 0));
    assert!(pools.unmet.requirement.unwrap().contains("gpu=yse"));
}

#[test]
fn waiting_for_a_resource_or_for_one_worker_is_no_lack_of_slots() {
    for options in ["resources=db:1", "labels=worker:a"] {
        let mut farm = Farm::of(&["a resources=db:1 labels=worker:a", "b"]);
        let total = pools_after(&mut farm, 3, options).total;

        assert_eq!(total.waiting_for_slot.tasks, 0, "{options}");
        assert_eq!(total.waiting_otherwise.tasks, 3 - total.used_slots, "{options}");
    }
}

#[test]
fn tasks_wait_for_a_pool_whose_workers_are_lost_until_one_is_replaced() {
    let mut farm = Farm::of(&["old labels=gpu:yes"]);
    farm.lose("old");
    let load = pools_after(&mut farm, 1, "labels=gpu:yes").total;
    assert_eq!((load.slots, load.missing_workers, load.waiting_for_slot.tasks), (0, 1, 1));

    farm.register("new labels=gpu:yes");
    let pools = pools_after(&mut farm, 0, "");
    assert_eq!((pools.total.missing_workers, pools.total.waiting_for_slot.tasks), (0, 0));
    assert!(pools.replaced_workers.contains("old"));
}
