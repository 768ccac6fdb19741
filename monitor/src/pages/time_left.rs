//! PURE. How far a run is, and how long it will still take.
//!
//! There are two estimates of the time left: one from the run's own speed, and one from the duration of the previous
//! run of the same name. They are weighted by progress: when 30 % of the tests are done, the run's own speed counts for
//! 30 %. If only one estimate is available, it is used alone. With neither, no time is shown.

use api::run::{RunRecord, RunState};
use jiff::Timestamp;
use triage::evidence::report::{Span, seconds_between};

/// A run's speed is used only after it has done this share of its tests and has run for this long.
const LEAST_SHARE: f64 = 0.02;
const LEAST_SECONDS: f64 = 2.0;
/// An earlier run is used for the estimate only if the sizes differ by at most this factor.
const MOST_TIMES_AS_LARGE: f64 = 2.0;

/// How many tests of a run have ended, or tasks if it has no tests, and how many there are.
pub(super) fn progress(run: &RunRecord) -> (u64, u64) {
    let outcomes = &run.outcomes;
    let tasks = &run.tasks;
    let (done, all) = match run.spec.tests {
        0 => {
            let done = [tasks.completed, tasks.failed, tasks.cancelled].map(u64::from).iter().sum();
            (done, done + u64::from(tasks.waiting) + u64::from(tasks.running))
        }
        tests => {
            // A runner may list a file as one test, and the file's real number of tests is known only when it has
            // ended. While the run is running, assume that each remaining entry expands to as many tests as the ended
            // entries did on average.
            let ended = u64::from(outcomes.ended());
            let ended_entries = ended.saturating_sub(u64::from(run.more_tests));
            let remaining_entries = u64::from(tests).saturating_sub(ended_entries);
            let can_extrapolate = run.state == RunState::Running && ended_entries > 0;
            let remaining =
                if can_extrapolate { remaining_entries * ended / ended_entries } else { remaining_entries };
            (ended, ended + remaining)
        }
    };
    // A runner may report tests that were not requested.
    (done, all.max(done))
}

/// Estimates how many seconds a run still needs. `previous` is the previous run of the same name.
pub(super) fn seconds_left(run: &RunRecord, previous: Option<&RunRecord>, now: Timestamp) -> Option<f64> {
    let (done, all) = progress(run);
    if run.state != RunState::Running || done == all {
        return None;
    }

    let elapsed_seconds = seconds_between(run.started_at, now);
    let share = done as f64 / all as f64;
    let has_speed = share >= LEAST_SHARE && elapsed_seconds >= LEAST_SECONDS;
    let by_speed = has_speed.then(|| elapsed_seconds * (1.0 - share) / share);

    let expected_total = previous.and_then(|previous| expected_seconds(previous, all));
    let by_history = expected_total.map(|total| total - elapsed_seconds);
    match (by_speed, by_history.filter(|left| *left > 0.0)) {
        (Some(speed), Some(history)) => Some(share * speed + (1.0 - share) * history),
        (speed, history) => speed.or(history),
    }
}

/// How long a run of `all` tests takes at the speed of `previous`. `None` if that run did not finish, or if its size is
/// too different.
fn expected_seconds(previous: &RunRecord, all: u64) -> Option<f64> {
    let took = seconds_between(previous.started_at, previous.finished_at?);
    let (_, all_of_previous) = progress(previous);
    let times_as_large = all as f64 / all_of_previous.max(1) as f64;
    let is_alike = (MOST_TIMES_AS_LARGE.recip()..=MOST_TIMES_AS_LARGE).contains(&times_as_large);
    (previous.state == RunState::Finished && is_alike).then_some(took * times_as_large)
}

/// Formats an estimate, such as `about 1m 20s`. Longer times are rounded up in larger steps, which keeps the text
/// steady.
pub(super) fn about(seconds: f64) -> String {
    let step = match seconds {
        ..20.0 => 1.0,
        ..60.0 => 5.0,
        ..600.0 => 10.0,
        ..3_600.0 => 60.0,
        _ => 600.0,
    };
    format!("about {}", Span(((seconds / step).ceil() * step).max(1.0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::runs::tests::{at, run};
    use api::run::TestCounts;

    fn passed(passed: u32) -> TestCounts {
        TestCounts { passed, ..TestCounts::default() }
    }

    #[test]
    fn without_speed_or_history_nothing_is_said() {
        let mut young = run(7, 1_000);
        assert_eq!(seconds_left(&young, None, at(30.0)), None);
        young.outcomes = passed(500);
        assert_eq!(seconds_left(&young, None, at(1.0)), None, "one second shows no speed");
        assert_eq!(seconds_left(&young, None, at(30.0)), Some(30.0));
        young.outcomes = passed(1_000);
        assert_eq!(seconds_left(&young, None, at(30.0)), None, "all have ended");
    }

    #[test]
    fn of_listed_files_the_tests_are_known_when_they_have_ended() {
        let mut files = run(7, 40);
        assert_eq!(progress(&files), (0, 40));
        // Ten files had 100 tests.
        (files.outcomes, files.more_tests) = (passed(100), 90);
        assert_eq!(progress(&files), (100, 400));
        files.state = RunState::Cancelled;
        assert_eq!(progress(&files), (100, 130), "of the others, only the file is known");
        (files.outcomes, files.more_tests) = (passed(390), 350);
        assert_eq!(progress(&files), (390, 390));
    }

    #[test]
    fn the_run_before_speaks_first_and_the_own_speed_last() {
        let mut before = run(6, 2_000);
        (before.state, before.finished_at) = (RunState::Finished, Some(at(200.0)));
        let mut now = run(7, 1_000);
        assert_eq!(seconds_left(&now, Some(&before), at(10.0)), Some(90.0));
        assert_eq!(seconds_left(&now, Some(&before), at(110.0)), None, "it takes longer than the one before");
        now.outcomes = passed(900);
        let left = seconds_left(&now, Some(&before), at(90.0)).unwrap();
        assert!((left - 10.0).abs() < 0.01, "{left}");
        before.spec.tests = 20;
        now.outcomes = passed(0);
        assert_eq!(seconds_left(&now, Some(&before), at(10.0)), None, "another kind of run");
    }

    #[test]
    fn a_guess_is_no_more_exact_than_it_can_be() {
        assert_eq!(
            [0.2, 14.2, 41.0, 78.0, 700.0].map(about),
            ["about 1 s", "about 15 s", "about 45 s", "about 1m 20s", "about 12m"]
        );
    }
}
