//! Finds the tests that are overdue while they still run, since a test that hangs has no outcome for a long time.

use super::runs::{Runs, shown_name};
use api::outcome::{Outcome, Scope, Setback};
use std::collections::{BTreeMap, BTreeSet};

/// A test is overdue after this time, if that is also this many times its last duration.
const OVERDUE_MS: u64 = 45_000;
const OVERDUE_FACTOR: u64 = 10;
/// A test that has never passed is overdue only in several slots at once, or after this time.
const NEW_TEST_MS: u64 = 300_000;
/// A test fills its slot after this long. If it does so on two workers, it explains why either of them finishes nothing.
const SHARED_MS: u64 = 10_000;
const SHOWN_WORKERS: usize = 3;

/// The test that a batch is running, according to its worker's last heartbeat.
pub struct RunningTest {
    /// The batch's fencing token.
    pub token: u64,
    pub worker_id: String,
    pub name: String,
}

struct Watched {
    test: RunningTest,
    since_ms: u64,
    usual_ms: Option<u64>,
}

#[derive(Default)]
pub(super) struct Hangs {
    /// The running tests, by fencing token.
    watched: BTreeMap<u64, Watched>,
    /// The last test that was seen far beyond its usual time, and when. Its run may be killed before it is overdue.
    last_slow: Option<(String, u64)>,
}

impl Hangs {
    pub(super) fn update(&mut self, running: Vec<RunningTest>, runs: &Runs, now_ms: u64) {
        let mut earlier = std::mem::take(&mut self.watched);
        for test in running {
            let watched = match earlier.remove(&test.token) {
                Some(watched) if watched.test.name == test.name => watched,
                _ => Watched { since_ms: now_ms, usual_ms: runs.last_duration_ms(&test.name), test },
            };

            let slow_ms = SHARED_MS.max(watched.usual_ms.unwrap_or(0) * OVERDUE_FACTOR);
            if now_ms >= watched.since_ms + slow_ms {
                self.last_slow = Some((shown_name(&watched.test.name), now_ms));
            }
            self.watched.insert(watched.test.token, watched);
        }
    }

    /// The name of the last test that has run far beyond its usual time, if that was after `since_ms`.
    pub(super) fn last_slow_test(&self, since_ms: u64) -> Option<&str> {
        let (name, seen_ms) = self.last_slow.as_ref()?;
        (*seen_ms >= since_ms).then_some(name)
    }

    /// Whether the worker is stuck in a test in which another worker is stuck too.
    pub(super) fn is_shared(&self, worker_id: &str, now_ms: u64) -> bool {
        let long = || self.watched.values().filter(|it| now_ms >= it.since_ms + SHARED_MS).map(|it| &it.test);
        let own =
            BTreeSet::from_iter(long().filter(|test| test.worker_id == worker_id).map(|test| &test.name));
        long().any(|test| test.worker_id != worker_id && own.contains(&test.name))
    }

    /// Describes the overdue test that fills the most slots.
    pub(super) fn setback(&self, now_ms: u64) -> Option<Setback> {
        let running_ms = |watched: &Watched| now_ms.saturating_sub(watched.since_ms);
        let mut by_name: BTreeMap<&str, Vec<&Watched>> = BTreeMap::new();
        for watched in self.watched.values().filter(|watched| running_ms(watched) >= SHARED_MS) {
            by_name.entry(&watched.test.name).or_default().push(watched);
        }

        by_name.retain(|_, slots| {
            let limit_ms = |watched: &Watched| match watched.usual_ms {
                Some(usual_ms) => OVERDUE_MS.max(usual_ms * OVERDUE_FACTOR),
                None if slots.len() > 1 => OVERDUE_MS,
                None => NEW_TEST_MS,
            };
            slots.iter().any(|watched| running_ms(watched) >= limit_ms(watched))
        });
        let (name, slots) = by_name.into_iter().max_by_key(|(_, slots)| slots.len())?;
        let oldest = slots.iter().min_by_key(|watched| watched.since_ms)?;
        let workers = BTreeSet::from_iter(slots.iter().map(|watched| watched.test.worker_id.as_str()));

        let mut place = Vec::from_iter(workers.iter().copied().take(SHOWN_WORKERS)).join(", ");
        if workers.len() > SHOWN_WORKERS {
            place += " and others";
        }
        if slots.len() > 1 {
            place += &format!(", and fills {} slots", slots.len());
        }
        let past = match oldest.usual_ms {
            Some(usual_ms) => format!("It took {:.1} s when it last passed", usual_ms as f64 / 1e3),
            None => "It has not passed in any recent run".to_owned(),
        };

        let mut setback = Setback::default();
        setback.scope = Scope::Test;
        setback.outcome = Outcome::Overdue;
        setback.names = vec![shown_name(name)];
        setback.evidence =
            format!("has been running for {} s on {place}. {past}", running_ms(oldest) / 1_000);
        Some(setback)
    }
}
