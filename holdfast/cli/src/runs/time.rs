//! Where a run's time went, for `holdfast runs show` and `runs compare`.

use api::ErrorCode;
use api::timeline::{Part, RunTimeline, WaitReason};
use cli_base::print;
use cli_base::style::{Palette, Tone};
use client::Client;
use program::units::Span;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// A part that is shorter than this share of the run is not listed.
const MIN_LISTED_SHARE: f64 = 0.005;
/// A part has changed only if by this many seconds. A smaller change is noise.
const CHANGED_SECONDS: f64 = 2.0;
/// It must also have changed by this share of the longer run.
const CHANGED_SHARE: f64 = 0.1;

/// Fetches a run's timeline. The commands work without one, so a failure is only a warning.
pub async fn fetch(client: &Client, run: u64) -> Option<RunTimeline> {
    match client.get(&format!("/api/runs/{run}/timeline")).await {
        Ok(timeline) => Some(timeline),
        // Nodes of earlier releases have no timelines.
        Err(error) if error.code() == Some(ErrorCode::UnknownEndpoint) => None,
        Err(error) => {
            print::say(&format!("warning: run {run} is shown without its timeline: {error}"));
            None
        }
    }
}

/// Prints the parts on one line, and the sentence about them on the next.
pub fn show(timeline: &RunTimeline) {
    let listed = timeline
        .shares()
        .into_iter()
        .filter(|(_, _, seconds)| *seconds >= timeline.seconds * MIN_LISTED_SHARE);
    let parts = Vec::from_iter(
        listed.map(|(part, reason, seconds)| format!("{} {}", part.title_with(reason), Span(seconds))),
    );
    if !parts.is_empty() {
        print::field("time", Tone::Plain, &parts.join(", "));
    }
    print::field("why", Tone::Plain, &print::visible(&timeline.summary));
}

/// What the time of two runs was spent on.
#[derive(Debug, PartialEq, Serialize)]
pub struct TimeComparison {
    earlier: RunTime,
    later: RunTime,
}

/// A timeline without its picture.
#[derive(Debug, PartialEq, Serialize)]
struct RunTime {
    seconds: f64,
    parts: BTreeMap<Part, f64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    waits: BTreeMap<WaitReason, f64>,
    summary: String,
}

impl RunTime {
    fn of(timeline: RunTimeline) -> RunTime {
        RunTime {
            seconds: timeline.seconds,
            parts: timeline.parts,
            waits: timeline.waits,
            summary: timeline.summary,
        }
    }

    fn seconds_of(&self, part: Part) -> f64 {
        self.parts.get(&part).copied().unwrap_or(0.0)
    }
}

impl TimeComparison {
    pub fn between(earlier: RunTimeline, later: RunTimeline) -> TimeComparison {
        TimeComparison { earlier: RunTime::of(earlier), later: RunTime::of(later) }
    }

    /// Returns the lines to print, or none if the runs spent their time alike.
    pub fn describe(&self, palette: Palette) -> Vec<String> {
        let TimeComparison { earlier, later } = self;
        let noise = CHANGED_SECONDS.max(CHANGED_SHARE * earlier.seconds.max(later.seconds));
        let has_changed = |before: f64, now: f64| (now - before).abs() >= noise;
        let change = |before: f64, now: f64| format!("{}, now {}", Span(before), Span(now));

        // Against a run without parts, every part would look changed.
        let mut lines = Vec::new();
        if !earlier.parts.is_empty() && !later.parts.is_empty() {
            for part in BTreeSet::from_iter(earlier.parts.keys().chain(later.parts.keys())) {
                let before = earlier.seconds_of(*part);
                let now = later.seconds_of(*part);
                if has_changed(before, now) {
                    // The total of a part includes the waits that were not for a slot.
                    let has_reasons =
                        *part == Part::Waiting && !(earlier.waits.is_empty() && later.waits.is_empty());
                    let title = if has_reasons { part.as_str() } else { part.title() };
                    lines.push(format!("  {title}   {}", change(before, now)));
                }
            }
        }
        if lines.is_empty() && !has_changed(earlier.seconds, later.seconds) {
            return lines;
        }

        let is_slower = later.seconds - earlier.seconds >= noise;
        let tone = if is_slower { Tone::Warn } else { Tone::Strong };
        lines.insert(0, palette.paint(tone, &format!("time: {}", change(earlier.seconds, later.seconds))));
        if is_slower {
            lines.push(format!("  {}", print::visible(&later.summary)));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeline(parts: &[(Part, f64)]) -> RunTimeline {
        let mut timeline = RunTimeline::default();
        timeline.parts = parts.iter().copied().collect();
        timeline.seconds = timeline.parts.values().sum();
        timeline.summary = "Why.".to_owned();
        timeline
    }

    #[test]
    fn a_wait_is_a_difference_and_noise_is_none() {
        let quick = || timeline(&[(Part::Tests, 5.0)]);
        let describe = |later| TimeComparison::between(quick(), later).describe(Palette::Plain);

        assert_eq!(
            describe(timeline(&[(Part::Waiting, 27.0), (Part::Tests, 6.0)])),
            ["time: 5 s, now 33 s", "  waiting for a slot   0 s, now 27 s", "  Why."]
        );
        assert!(describe(timeline(&[(Part::Waiting, 0.5), (Part::Tests, 6.0)])).is_empty());
    }
}
