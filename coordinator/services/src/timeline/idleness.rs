//! What is known about the times in which nothing on a run's critical path ran.

use api::timeline::{Part, WaitReason};
use coordinator_store::RunWork;
use std::collections::BTreeMap;
use std::ops::Range;

/// Periods in order and without overlap: by worker, and under `None` those of all workers.
type Periods<'a> = BTreeMap<Option<&'a str>, Vec<Range<i64>>>;

/// The periods that explain idle time.
pub(super) struct Idleness<'a> {
    late_results: Periods<'a>,
    maintenance: Periods<'a>,
    holds: Periods<'a>,
}

/// What idle time counts as during some periods.
pub(super) struct Explanation<'a> {
    pub(super) part: Part,
    pub(super) reason: Option<WaitReason>,
    pub(super) periods: &'a [Range<i64>],
}

impl<'a> Idleness<'a> {
    pub(super) fn of(stored: &'a RunWork) -> Idleness<'a> {
        let late =
            stored.late_results.iter().map(|late| (Some(late.worker_id.as_str()), late.from_ms..late.to_ms));
        let pauses =
            stored.pauses.iter().map(|pause| (pause.worker_id.as_deref(), pause.from_ms..pause.to_ms));
        let (holds, maintenance) = pauses.partition(|(worker, _)| worker.is_some());
        Idleness {
            late_results: merged(late.collect()),
            maintenance: merged(maintenance),
            holds: merged(holds),
        }
    }

    /// What may explain a time that otherwise counts as `part`, the strongest first. `worker` is the one that then ran
    /// the task, if that is known.
    pub(super) fn explanations(&'a self, part: Part, worker: Option<&'a str>) -> Vec<Explanation<'a>> {
        let during = |periods: &'a Periods<'a>, worker, part, reason| {
            Some(Explanation { part, reason, periods: periods.get(&worker)? })
        };

        // Maintenance also keeps a client from submitting. A hold only keeps tasks from starting.
        let outages = during(&self.late_results, worker, Part::Outages, None);
        let maintenance = during(&self.maintenance, None, Part::Waiting, Some(WaitReason::Maintenance));
        let holds = during(&self.holds, worker, Part::Waiting, Some(WaitReason::HeldWorkers));
        let is_in_queue = part == Part::Waiting;
        // The late result of just any worker does not explain the wait of a task that has not run.
        let outages = outages.filter(|_| worker.is_some() || !is_in_queue);
        [outages, maintenance, holds.filter(|_| is_in_queue)].into_iter().flatten().collect()
    }
}

fn merged(mut all: Vec<(Option<&str>, Range<i64>)>) -> Periods<'_> {
    all.sort_by_key(|(_, period)| period.start);

    let mut by_worker = Periods::new();
    for (worker, period) in all {
        for key in [None, worker] {
            let periods = by_worker.entry(key).or_default();
            match periods.last_mut() {
                Some(last) if period.start <= last.end => last.end = last.end.max(period.end),
                _ => periods.push(period.clone()),
            }
        }
    }
    by_worker
}
