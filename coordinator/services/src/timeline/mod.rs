//! PURE. Works out where a run's time went, from the attempts at its tasks.
//!
//! `work` divides each attempt into parts, `path` follows the chain of attempts and waits that ended last, `advice`
//! says what cost the most, `idleness` why nothing ran, and `lanes` reduces the rest to a picture of bounded size.
//!
//! Times are Unix milliseconds by the leader's clock. A worker's clock may be off, so it measures only durations.
//!
//! Invariant: the critical path covers the run without gap or overlap, whatever the clocks and the workers have said.

mod advice;
mod idleness;
mod lanes;
mod path;
#[cfg(test)]
mod tests;
mod work;

use api::run::{RunRecord, RunState};
use api::timeline::{Part, PathStretch, RunTimeline, WaitReason};
use coordinator_store::{MAX_RUN_ATTEMPTS, RunWork};
use std::collections::BTreeMap;
use std::ops::Range;

/// A critical path with more stretches than this is summed in windows.
const MAX_PATH_STRETCHES: usize = 120;
/// The number of those windows.
const PATH_WINDOWS: i64 = 24;

/// A period that belongs to one part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Step {
    part: Part,
    reason: Option<WaitReason>,
    from_ms: i64,
    to_ms: i64,
}

impl Step {
    fn millis(&self) -> i64 {
        self.to_ms - self.from_ms
    }

    fn stretch(&self, began_ms: i64) -> PathStretch {
        let mut stretch =
            PathStretch::new(self.part, seconds(self.from_ms - began_ms), seconds(self.millis()));
        stretch.reason = self.reason;
        stretch
    }
}

fn seconds(millis: i64) -> f64 {
    millis as f64 / 1e3
}

/// Lays out parts of the given lengths one after the other. Empty ones are left out.
fn in_a_row(from_ms: i64, lengths: impl IntoIterator<Item = (Part, i64)>) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut at_ms = from_ms;
    for (part, millis) in lengths.into_iter().filter(|(_, millis)| *millis > 0) {
        steps.push(Step { part, reason: None, from_ms: at_ms, to_ms: at_ms + millis });
        at_ms += millis;
    }
    steps
}

/// The milliseconds of each part.
fn totals<'a>(steps: impl IntoIterator<Item = &'a Step>) -> BTreeMap<Part, i64> {
    let mut totals = BTreeMap::new();
    for step in steps {
        *totals.entry(step.part).or_default() += step.millis();
    }
    totals
}

/// The milliseconds of the waits that have a reason.
fn waits(steps: &[Step]) -> BTreeMap<WaitReason, i64> {
    let mut waits = BTreeMap::new();
    for step in steps {
        if let Some(reason) = step.reason {
            *waits.entry(reason).or_default() += step.millis();
        }
    }
    waits
}

/// The timeline of `run`. `stored` includes the attempts that are running, which end at `now_ms`.
pub fn timeline(run: &RunRecord, stored: &RunWork, now_ms: i64) -> RunTimeline {
    let began_ms = run.began_at().as_millisecond();
    let started_ms = run.started_at.as_millisecond();
    let ended_ms = run.finished_at.map_or(now_ms, |at| at.as_millisecond()).max(started_ms);

    let mut timeline = RunTimeline::default();
    timeline.began_at = run.began_at();
    timeline.seconds = seconds(ended_ms - began_ms);
    if let Some(why) = why_unaccountable(run, stored) {
        timeline.summary = why;
        return timeline;
    }

    let works = work::of_attempts(&stored.attempts, started_ms..ended_ms);
    let mut path = path::critical(&works, stored, started_ms..ended_ms);
    let lead_in = run.lead_in().into_iter().map(|(part, seconds)| (part, (seconds * 1e3).round() as i64));
    path.steps.splice(..0, in_a_row(began_ms, lead_in));

    let slots = lanes::pack(&works);
    let advice = advice::advise(run, &works, &path, slots.len());
    timeline.summary = advice.sentence;
    timeline.remedy = advice.remedy;
    timeline.parts = totals(&path.steps).into_iter().map(|(part, millis)| (part, seconds(millis))).collect();
    timeline.waits =
        waits(&path.steps).into_iter().map(|(reason, millis)| (reason, seconds(millis))).collect();

    let whole_run = began_ms..ended_ms;
    timeline.path = simplified(&path.steps, &whole_run).iter().map(|step| step.stretch(began_ms)).collect();
    timeline.workers = lanes::count_workers(&works) as u32;
    timeline.slots = slots.len() as u32;
    timeline.running = lanes::running(&works, &whole_run);
    timeline.lanes = lanes::draw(slots, &works, &path.works, &whole_run);
    timeline
}

/// Why the attempts in `stored` are not all of the run's, if they are not.
fn why_unaccountable(run: &RunRecord, stored: &RunWork) -> Option<String> {
    if stored.is_too_large {
        return Some(format!("A timeline covers at most {MAX_RUN_ATTEMPTS} tasks, and this run has more."));
    }

    // The store may be a moment behind the record of a run that is still going on.
    let ended_tasks = [run.tasks.completed, run.tasks.failed, run.tasks.cancelled].map(u64::from);
    let has_lost_tasks = run.state != RunState::Running && stored.tasks < ended_tasks.iter().sum();
    has_lost_tasks
        .then(|| "The history no longer has all tasks of this run, so it has no timeline.".to_owned())
}

/// Joins neighbours of one part. If too many steps remain, those within each window of time are summed by part.
fn simplified(steps: &[Step], whole_run: &Range<i64>) -> Vec<Step> {
    let join = |same: &[Step]| Step { to_ms: same[same.len() - 1].to_ms, ..same[0] };
    let joined: Vec<Step> =
        steps.chunk_by(|a, b| (a.part, a.reason) == (b.part, b.reason)).map(join).collect();
    if joined.len() <= MAX_PATH_STRETCHES {
        return joined;
    }

    // A step that is longer than a window stays where it is.
    let window_ms = (whole_run.end - whole_run.start) / PATH_WINDOWS + 1;
    let window = |step: &Step| (step.from_ms - whole_run.start) / window_ms;
    let share_a_window = |a: &Step, b: &Step| window(a) == window(b) && b.millis() < window_ms;
    let summed = |steps: &[Step]| match steps {
        [only] => vec![*only],
        _ => in_a_row(steps[0].from_ms, totals(steps)),
    };
    joined.chunk_by(share_a_window).flat_map(summed).collect()
}
