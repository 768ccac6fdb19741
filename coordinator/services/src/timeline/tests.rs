//! Runs that are slow in one way each. Times are milliseconds since the run's start.

use super::*;
use api::task::AttemptOutcome;
use api::timeline::{LARGEST_GROUP_LABEL, LEAD_IN_LABEL, Speedup};
use coordinator_store::{BatchVerdicts, LateResult, Pause, RunAttempt};
use proptest::prelude::*;
use serde_json::json;

fn run(ended_ms: i64) -> RunRecord {
    let record = json!({
        "run": 1, "state": "finished", "spec": {"run_id": "r", "name": "pytest", "tests": 80},
        "outcomes": {"passed": 80, "failed": 0, "errors": 0, "skipped": 0, "flaky": 0},
        "tasks": {"waiting": 0, "running": 0, "completed": 0, "failed": 0, "cancelled": 0},
        "started_at": "1970-01-01T00:00:00Z", "finished_at": jiff::Timestamp::from_millisecond(ended_ms).unwrap(),
    });
    serde_json::from_str(&record.to_string()).unwrap()
}

/// A batch that was submitted at the run's start, and whose ten equal tests take all of its time.
fn batch(seq: u64, worker: &str, time: Range<i64>) -> RunAttempt {
    let test_seconds = seconds(time.end - time.start);
    RunAttempt {
        seq,
        task_id: format!("b{seq}"),
        is_batch: true,
        worker_id: worker.to_owned(),
        assigned_ms: time.start,
        started_ms: Some(time.start),
        finished_ms: time.end,
        accepted_ms: Some(time.end),
        outcome: Some(AttemptOutcome::Completed),
        verdicts: BatchVerdicts {
            count: 10,
            seconds: test_seconds,
            longest_test: format!("test_{seq}"),
            longest_seconds: test_seconds / 10.0,
            ..BatchVerdicts::default()
        },
        ..RunAttempt::default()
    }
}

fn of(ended_ms: i64, attempts: Vec<RunAttempt>) -> RunTimeline {
    timeline(&run(ended_ms), &RunWork { attempts, ..RunWork::default() }, 0)
}

fn parts(timeline: &RunTimeline) -> Vec<(Part, f64)> {
    timeline.parts.clone().into_iter().collect()
}

#[test]
fn a_wait_behind_other_work_calls_for_more_workers() {
    let found = of(33_000, vec![batch(1, "a", 28_000..33_000)]);

    assert_eq!(parts(&found), [(Part::Waiting, 28.0), (Part::Tests, 5.0)]);
    assert_eq!(found.remedy, Some(Speedup::MoreWorkers));
    assert!(found.summary.starts_with("Waiting for a slot took 28 s of the run's 33 s"), "{}", found.summary);
}

#[test]
fn a_wait_in_maintenance_or_for_a_held_worker_keeps_its_reason() {
    for (worker, reason) in [
        (None, Some(WaitReason::Maintenance)),
        (Some("a"), Some(WaitReason::HeldWorkers)),
        (Some("unsuited"), None),
    ] {
        let pause = Pause { worker_id: worker.map(str::to_owned), from_ms: -5_000, to_ms: 27_000 };
        let stored = RunWork {
            attempts: vec![batch(1, "a", 28_000..33_000)],
            pauses: vec![pause],
            ..RunWork::default()
        };

        let found = timeline(&run(33_000), &stored, 0);

        assert_eq!(parts(&found), [(Part::Waiting, 28.0), (Part::Tests, 5.0)]);
        assert_eq!(found.waits, reason.map(|reason| (reason, 27.0)).into_iter().collect());
        assert_eq!(found.path[0].reason, reason);
        assert_eq!(found.remedy, Some(reason.map_or(Speedup::MoreWorkers, |_| Speedup::Resume)));
        assert_eq!(found.shares().iter().map(|(_, _, seconds)| seconds).sum::<f64>(), 33.0);
    }
}

#[test]
fn a_group_is_named_if_it_fills_the_critical_path() {
    let stored =
        RunWork { attempts: vec![batch(1, "a", 0..20_000), batch(2, "b", 0..1_000)], ..RunWork::default() };
    for (largest_group, remedy) in [("10", Some(Speedup::SplitGroup)), ("2", None)] {
        let mut run = run(20_000);
        run.spec.labels.insert(LARGEST_GROUP_LABEL.to_owned(), largest_group.to_owned());

        assert_eq!(timeline(&run, &stored, 0).remedy, remedy);
    }
}

#[test]
fn a_wait_behind_the_runs_own_batches_is_the_time_of_their_tests() {
    let attempts = vec![batch(1, "a", 0..4_000), batch(2, "b", 0..5_000), batch(3, "a", 4_000..9_000)];
    let found = of(9_000, attempts);

    assert_eq!(parts(&found), [(Part::Tests, 9.0)]);
    assert_eq!(found.remedy, Some(Speedup::MoreWorkers));
    assert!(!found.lanes[1].bars[0].is_critical);
}

#[test]
fn a_wait_that_is_shorter_than_the_tests_is_not_the_reason() {
    let found = of(9_000, vec![batch(1, "a", 4_000..9_000)]);

    assert_eq!(found.remedy, None, "{}", found.summary);
}

#[test]
fn idle_slots_are_no_reason_for_more_workers() {
    let attempts = vec![batch(1, "a", 0..20_000), batch(2, "b", 0..1_000), batch(3, "c", 0..1_000)];

    assert_eq!(of(20_000, attempts).remedy, None);
}

#[test]
fn one_long_test_is_named() {
    let mut long = batch(1, "a", 0..26_000);
    long.verdicts.longest_seconds = 25.0;
    let found = of(26_000, vec![long, batch(2, "b", 0..3_000)]);

    assert_eq!(found.remedy, Some(Speedup::SplitTest));
    assert!(found.summary.contains("test_1 took 25 s"), "{}", found.summary);
}

#[test]
fn a_slow_fixture_is_named() {
    let mut first = batch(1, "a", 0..6_500);
    first.verdicts.seconds = 1.0;
    first.used = [("fixtures_ms", 5_000), ("fixture_ms:database", 4_900), ("preparing_ms", 200)]
        .map(|(name, millis)| (name.to_owned(), millis))
        .into();
    let found = of(6_500, vec![first]);

    assert_eq!(parts(&found), [(Part::Preparing, 0.2), (Part::Setup, 5.3), (Part::Tests, 1.0)]);
    assert_eq!(found.remedy, Some(Speedup::QuickerFixture));
    assert!(found.summary.contains("database"), "{}", found.summary);
}

#[test]
fn a_test_that_hung_is_not_set_up() {
    let mut hung = batch(1, "a", 0..600_000);
    hung.verdicts.seconds = 1.0;
    hung.verdicts.has_untimed_error = true;

    assert_eq!(parts(&of(600_000, vec![hung])), [(Part::Tests, 600.0)]);
}

#[test]
fn a_rerun_that_doubles_the_run_is_the_reason() {
    let mut rerun = RunAttempt { created_ms: 25_500, ..batch(2, "b", 25_500..50_500) };
    rerun.verdicts.is_rerun = true;
    let found = of(50_500, vec![batch(1, "a", 0..25_400), rerun]);

    assert_eq!(parts(&found), [(Part::Tests, 25.4), (Part::Reruns, 25.0), (Part::Other, 0.1)]);
    assert_eq!(found.remedy, Some(Speedup::FixFailures));
}

#[test]
fn a_late_result_is_an_outage_whatever_the_workers_clock_says() {
    for skew_ms in [0, -3_600_000, 3_600_000] {
        let late = RunAttempt {
            started_ms: Some(skew_ms),
            finished_ms: skew_ms + 2_000,
            accepted_ms: Some(14_000),
            ..batch(1, "a", 0..2_000)
        };
        let found = of(14_000, vec![late]);

        assert_eq!(parts(&found), [(Part::Tests, 2.0), (Part::Outages, 12.0)], "{skew_ms}");
        assert_eq!(found.remedy, Some(Speedup::FixOutage));
    }
}

#[test]
fn a_slot_that_an_outage_blocks_is_no_reason_for_more_workers() {
    let late = |worker: &str| LateResult { worker_id: worker.to_owned(), from_ms: 1_000, to_ms: 20_000 };
    let attempts = vec![batch(1, "a", 20_000..22_000)];

    for (worker, remedy) in [("a", Speedup::FixOutage), ("elsewhere", Speedup::MoreWorkers)] {
        let stored =
            RunWork { attempts: attempts.clone(), late_results: vec![late(worker)], ..RunWork::default() };
        assert_eq!(timeline(&run(22_000), &stored, 0).remedy, Some(remedy));
    }
}

#[test]
fn the_work_of_a_lost_worker_is_an_outage() {
    let lost = RunAttempt {
        started_ms: None,
        outcome: Some(AttemptOutcome::LeaseExpired),
        ..batch(1, "a", 0..15_000)
    };
    let again = RunAttempt { created_ms: 15_000, ..batch(2, "b", 15_000..17_000) };

    assert_eq!(parts(&of(17_000, vec![lost, again])), [(Part::Tests, 2.0), (Part::Outages, 15.0)]);
}

#[test]
fn the_time_before_the_start_counts_unless_its_label_is_nonsense() {
    let stored = RunWork { attempts: vec![batch(1, "a", 0..2_000)], ..RunWork::default() };
    let with_label = |label: &str| {
        let mut run = run(2_000);
        run.spec.labels.insert(LEAD_IN_LABEL.to_owned(), label.to_owned());
        timeline(&run, &stored, 0)
    };

    let cold = with_label(r#"{"collecting":1,"sending":4,"preparing":3}"#);
    assert_eq!((cold.seconds, cold.remedy), (10.0, Some(Speedup::FewerFiles)));
    for nonsense in ["", "[1]", r#"{"sending":-4}"#, r#"{"sending":1e300}"#] {
        assert_eq!(parts(&with_label(nonsense)), [(Part::Tests, 2.0)], "{nonsense}");
    }
}

#[test]
fn a_run_that_never_got_a_worker_has_waited() {
    for stored in [
        RunWork { unstarted_since_ms: Some(0), ..RunWork::default() },
        RunWork { worker_joined_ms: Some(9_000), ..RunWork::default() },
    ] {
        assert_eq!(parts(&timeline(&run(9_000), &stored, 0)), [(Part::Waiting, 9.0)]);
    }
}

#[test]
fn a_run_whose_tasks_were_deleted_has_no_parts() {
    let mut old = run(9_000);
    old.tasks.completed = 2;
    let stored = RunWork { tasks: 1, attempts: vec![batch(2, "a", 8_000..9_000)], ..RunWork::default() };

    let found = timeline(&old, &stored, 0);

    assert_eq!((found.seconds, found.parts.len(), found.remedy), (9.0, 0, None));
}

#[test]
fn the_picture_of_a_large_run_is_small() {
    let mut attempts = Vec::new();
    for seq in 0..20_000 {
        let from_ms = seq / 100 * 1_000;
        let mut attempt = batch(seq as u64, &format!("w{}", seq % 100), from_ms..from_ms + 990);
        attempt.verdicts.seconds = 0.5;
        attempts.push(attempt);
    }

    let found = of(200_000, attempts);

    assert_eq!((found.workers, found.slots, found.lanes.len()), (100, 100, 20));
    assert!(found.running.iter().all(|tasks| (95.0..=100.0).contains(tasks)), "{:?}", found.running);
    assert!(serde_json::to_string(&found).unwrap().len() < 100_000);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(7), ..ProptestConfig::default() })]

    #[test]
    fn the_path_covers_the_run_whatever_the_clocks_say(
        attempts in prop::collection::vec((0..40_u64, 0..3_u8, prop::array::uniform5(-2_000..12_000_i64), any::<[bool; 2]>()), 0..150),
        late in prop::collection::vec((0..9_000_i64, 1_000..3_000_i64), 0..4),
    ) {
        let attempts = attempts.into_iter().map(|(seq, worker, times, [is_reported, is_last])| RunAttempt {
            created_ms: times[0],
            started_ms: is_reported.then_some(times[1]),
            accepted_ms: is_last.then_some(times[2]),
            ..batch(seq, &worker.to_string(), times[3]..times[4])
        });
        let pauses = late.iter().map(|(from_ms, millis)| Pause {
            worker_id: (millis % 2 == 0).then(|| "0".into()),
            from_ms: from_ms - 500,
            to_ms: from_ms + 2 * millis,
        });
        let pauses = pauses.collect();
        let late = late.into_iter().map(|(from_ms, millis)| LateResult { worker_id: "0".into(), from_ms, to_ms: from_ms + millis });
        let stored = RunWork { attempts: attempts.collect(), late_results: late.collect(), pauses, ..RunWork::default() };

        let found = timeline(&run(10_000), &stored, 0);

        let mut at = 0.0;
        for stretch in &found.path {
            prop_assert!((stretch.from - at).abs() < 1e-6 && stretch.seconds > 0.0);
            at += stretch.seconds;
        }
        prop_assert!((at - 10.0).abs() < 1e-6);
        prop_assert!((found.parts.values().sum::<f64>() - 10.0).abs() < 1e-6);
    }
}
