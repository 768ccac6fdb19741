//! The load of the pools of workers, through the database.

use super::*;
use crate::history::pools::{METRICS, Need, PoolUse, samples};
use serde_json::json;

fn load_of(pools: serde_json::Value) -> Vec<Sample> {
    samples(&serde_json::from_value(json!({"pools": pools})).unwrap())
}

#[tokio::test]
async fn a_pool_that_was_full_half_of_the_time_needs_more_workers() {
    let history = History::open(None, &Settings::default()).unwrap();
    for second in 0..20 {
        let full = json!({"slots": 4, "used_slots": 4, "waiting_for_slot": {"tasks": 9, "longest_ms": 100 * second}});
        let gpu = if second < 10 { full } else { json!({"slots": 4}) };
        history.record(record(after(second), load_of(json!({"gpu=yes": gpu, "gpu=no": {"slots": 2}}))));
    }
    settle(&history, 20);

    let query = Query::new(METRICS.into(), None, start(), after(20), 5).unwrap();
    let answer = history.query(query).await.unwrap();
    let uses = PoolUse::of_each(&answer);

    let gpu = uses["gpu=yes"];
    assert_eq!((gpu.used_percent, gpu.full_percent, gpu.longest_wait_for_slot_ms), (Some(50.0), 50.0, 900.0));
    assert_eq!((gpu.need(), uses["gpu=no"].need()), (Need::More, Need::Enough));

    let uneven_steps = Query::new(METRICS.into(), None, start(), after(20), 15).unwrap();
    let coarse = PoolUse::of_each(&history.query(uneven_steps).await.unwrap())["gpu=yes"];
    assert_eq!((coarse.used_percent.map(f64::round), coarse.full_percent.round()), (Some(50.0), 50.0));

    let series = &serde_json::to_value(&answer).unwrap()["series"][1];
    assert_eq!((&series["pool"], series.get("node")), (&json!("gpu=no"), None));
    history.close();
}

#[test]
fn ever_new_pools_leave_series_for_the_nodes() {
    let history = History::open(None, &Settings::default()).unwrap();
    let of_new_pool = |nth: usize| sample(&metric::POOL_SLOTS, Some(&format!("image={nth}")), 1.0);
    let mut round = Vec::from_iter((0..1_100).map(of_new_pool));
    round.push(sample(&metric::WRITES, Some("node-1"), 1.0));

    history.record(record(start(), round));
    settle(&history, 1);

    assert_eq!(history.status().series, 1_001);
    history.close();
}
