//! PURE. The section of a run's page that says where its time went.

use super::PageModel;
use super::cluster_lookup::{ClusterLookup, LookupFailure};
use super::format::{LOCAL, counted, grouped, query};
use crate::incidents::IncidentRecord;
use api::timeline::{LaneBar, Part, PathStretch, RunTimeline, WaitReason};
use program::units::Span;
use triage::evidence::report::shorten;
use web::run_time::{Block, FleetArea, IncidentBand, PartRow, RunTime, WaterfallBar, WaterfallLane};
use web::timeline::Tick;

/// The most incidents that are marked.
pub const MAX_INCIDENTS: usize = 10;
/// A shorter part is not listed, in percent of the run.
const MIN_LISTED_PERCENT: f64 = 0.5;
/// A narrower block of a bar is not drawn, in percent of the run.
const MIN_BLOCK_PERCENT: f64 = 0.05;
/// The narrowest band of an incident.
const MIN_BAND_PERCENT: f64 = 0.4;
/// A narrower block of the critical path has no room for its name.
const MIN_LABELLED_PERCENT: f64 = 15.0;
/// The width that a character of a bar's label takes, in percent of a narrow window's waterfall.
const CHAR_PERCENT: f64 = 1.1;
/// A worker's name of this length fits beside its lane on a phone.
const SHORT_NAME_BYTES: usize = 11;
/// The round distances between ticks, in seconds.
const TICK_SECONDS: [f64; 18] = [
    0.1, 0.25, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0, 60.0, 120.0, 300.0, 600.0, 900.0, 1_800.0, 3_600.0,
    7_200.0, 21_600.0,
];
/// With more intervals, the ticks' labels would touch each other on a phone.
const MAX_INTERVALS: f64 = 5.0;

/// The API path of a run's timeline.
pub fn path_of_timeline(run: u64) -> String {
    format!("/api/runs/{run}/timeline{}", query(&[LOCAL]))
}

/// Builds the section from a node's answer to [`path_of_timeline`], and the incidents that overlap the run.
pub fn section(
    model: &PageModel,
    lookup: &ClusterLookup<RunTimeline>,
    incidents: &[IncidentRecord],
) -> RunTime {
    let timeline = match &lookup.outcome {
        Ok(answered) => &answered.value,
        Err(LookupFailure::Unsupported) => {
            return without_timeline("The nodes run a release without timelines.");
        }
        Err(_) => return without_timeline("No node answered with this run's timeline."),
    };

    let scale = Scale { seconds: timeline.seconds.max(0.001) };
    let part_row = |(part, reason, seconds): (Part, Option<WaitReason>, f64)| PartRow {
        class: part.as_str(),
        name: program::capital(part.title_with(reason)),
        took: Span(seconds).to_string(),
        share: format!("{:.0} %", scale.percent(seconds)),
    };
    let mut shares = timeline.shares();
    shares.retain(|(_, _, seconds)| scale.percent(*seconds) >= MIN_LISTED_PERCENT);
    let has_hidden_slots = timeline.slots as usize > timeline.lanes.len();

    RunTime {
        summary: shorten(&timeline.summary, 400),
        parts: shares.into_iter().map(part_row).collect(),
        ticks: scale.ticks(),
        path: timeline.path.iter().map(|stretch| scale.path_block(stretch)).collect(),
        incidents: incidents.iter().rev().map(|record| band(model, record, timeline, scale)).collect(),
        lanes: lanes(timeline, scale),
        fleet: has_hidden_slots.then(|| fleet_area(timeline)),
        note: note(timeline, has_hidden_slots),
    }
}

fn without_timeline(why: &str) -> RunTime {
    RunTime { summary: why.to_owned(), ..RunTime::default() }
}

/// The time axis, which reaches from 0 to the run's duration.
#[derive(Clone, Copy)]
struct Scale {
    seconds: f64,
}

impl Scale {
    fn percent(self, seconds: f64) -> f64 {
        (seconds / self.seconds * 100.0).clamp(0.0, 100.0)
    }

    fn position(self, seconds: f64) -> String {
        format!("{:.2}", self.percent(seconds))
    }

    fn ticks(self) -> Vec<Tick> {
        let least_step = self.seconds / MAX_INTERVALS;
        let whole_days = (least_step / 86_400.0).ceil() * 86_400.0;
        let step = TICK_SECONDS.into_iter().find(|step| *step >= least_step).unwrap_or(whole_days);

        let times =
            (0..=(self.seconds / step) as u32).map(|count| (f64::from(count) * step * 100.0).round() / 100.0);
        times.map(|at| Tick { at: self.position(at), text: Span(at).to_string() }).collect()
    }

    fn block(self, stretch: &PathStretch) -> Block {
        Block {
            class: stretch.part.as_str(),
            x: self.position(stretch.from),
            width: self.position(stretch.seconds),
            title: String::new(),
            label: String::new(),
        }
    }

    fn path_block(self, stretch: &PathStretch) -> Block {
        let name = program::capital(stretch.part.title_with(stretch.reason));
        let has_room = self.percent(stretch.seconds) >= MIN_LABELLED_PERCENT;
        Block {
            title: format!("{name}: {}", Span(stretch.seconds)),
            label: if has_room { name } else { String::new() },
            ..self.block(stretch)
        }
    }
}

fn lanes(timeline: &RunTimeline, scale: Scale) -> Vec<WaterfallLane> {
    let names = Vec::from_iter(timeline.lanes.iter().map(|lane| lane.worker_id.as_str()));
    let shared = shared_beginning(&names);

    let mut lanes = Vec::new();
    for of_worker in timeline.lanes.chunk_by(|a, b| a.worker_id == b.worker_id) {
        let id = &of_worker[0].worker_id;
        let ellipsis = if shared.is_empty() { "" } else { "…" };
        let mut name = format!("{ellipsis}{}", shorten(&id[shared.len()..], 60));
        for lane in of_worker {
            let bars = lane.bars.iter().map(|found| bar(found, scale)).collect();
            lanes.push(WaterfallLane { worker: shorten(id, 128), name: std::mem::take(&mut name), bars });
        }
    }
    lanes
}

/// The words with which all of these different, long names begin. A phone would show nothing else of them.
fn shared_beginning<'a>(names: &[&'a str]) -> &'a str {
    let Some(first) = names.first().filter(|first| first.len() > SHORT_NAME_BYTES) else { return "" };
    if names.iter().all(|name| name == first) {
        return "";
    }

    let mut beginnings = first.rmatch_indices(['-', '.', '_']).map(|(at, _)| &first[..=at]);
    beginnings.find(|beginning| names.iter().all(|name| name.starts_with(beginning))).unwrap_or_default()
}

fn bar(bar: &LaneBar, scale: Scale) -> WaterfallBar {
    let seconds: f64 = bar.stretches.iter().map(|stretch| stretch.seconds).sum();
    let what = match bar.attempts {
        1 => shorten(&bar.task_id, 60),
        attempts => counted(u64::from(attempts), "task"),
    };
    let tests = if bar.tests > 0 { format!("{}, ", counted(bar.tests, "test")) } else { String::new() };

    // The label says as much as the bar has room for.
    let content = if bar.tests > 0 { counted(bar.tests, "test") } else { what.clone() };
    let labels = [format!("{content}, {}", Span(seconds)), content, Span(seconds).to_string()];
    let fits = |label: &String| (label.chars().count() + 1) as f64 * CHAR_PERCENT <= scale.percent(seconds);

    let visible = bar.stretches.iter().filter(|stretch| scale.percent(stretch.seconds) >= MIN_BLOCK_PERCENT);
    WaterfallBar {
        title: format!("{what}: {tests}{}", Span(seconds)),
        label: labels.into_iter().find(fits).unwrap_or_default(),
        is_critical: bar.is_critical,
        start: scale.position(bar.stretches.first().map_or(0.0, |first| first.from)),
        end: scale.position(bar.stretches.last().map_or(0.0, |last| last.from + last.seconds)),
        blocks: visible.map(|stretch| scale.block(stretch)).collect(),
    }
}

fn band(model: &PageModel, record: &IncidentRecord, timeline: &RunTimeline, scale: Scale) -> IncidentBand {
    let percent = |at: jiff::Timestamp| scale.percent(at.duration_since(timeline.began_at).as_secs_f64());
    let from = percent(record.started_at).min(100.0 - MIN_BAND_PERCENT);
    let to = record.ended_at.map_or(100.0, percent);

    let row = super::incidents::row(record, model.view.at);
    IncidentBand {
        title: row.title,
        href: row.href,
        started: row.started,
        x: format!("{from:.2}"),
        width: format!("{:.2}", (to - from).max(MIN_BAND_PERCENT)),
    }
}

/// The number of running tasks over time. The area is full when all slots that took part are busy.
fn fleet_area(timeline: &RunTimeline) -> FleetArea {
    let period = 100.0 / timeline.running.len().max(1) as f64;
    let mut points = vec!["0,100".to_owned()];
    for (number, tasks) in timeline.running.iter().enumerate() {
        let y = 100.0 - (tasks / f64::from(timeline.slots.max(1)) * 100.0).clamp(0.0, 100.0);
        let x = number as f64 * period;
        points.push(format!("{x:.1},{y:.0} {:.1},{y:.0}", x + period));
    }
    points.push("100,100".to_owned());

    FleetArea { name: format!("All {} slots", grouped(u64::from(timeline.slots))), points: points.join(" ") }
}

fn note(timeline: &RunTimeline, has_hidden_slots: bool) -> String {
    const PATH: &str = "The critical path is the chain of waits and tasks that decided when the run ended.";
    if timeline.lanes.is_empty() {
        return format!("{PATH} No worker has had a task of this run.");
    }

    let workers = counted(u64::from(timeline.workers), "worker");
    if has_hidden_slots {
        let shown = timeline.lanes.len();
        format!(
            "{PATH} Pale tasks are not on it. Of the slots of {workers}, the rows show {shown} that are on the path or \
             finished last, and the area shows how many of all were busy."
        )
    } else {
        format!("{PATH} Pale tasks are not on it. Each row is one slot of a worker.")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_lose_the_words_that_they_share() {
        assert_eq!(shared_beginning(&["ci-runner-0017.eu", "ci-runner-0018.eu"]), "ci-runner-");
        assert_eq!(shared_beginning(&["ci-runner-0017.eu", "ci-runner-0017.eu"]), "");
        assert_eq!(shared_beginning(&["worker-a", "worker-b"]), "");
    }
}
