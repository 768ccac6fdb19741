//! Where a run's time went: a sentence, the parts, and a waterfall of the workers and their batches.
//!
//! Positions along the time axis are percentages of its width, and heights are pixels.

use crate::fragments::Moment;
use crate::timeline::Tick;

/// The section of a run's page.
#[derive(Debug, Clone, Default)]
pub struct RunTime {
    /// What cost the most and what would help, or why there is no timeline.
    pub summary: String,
    /// The parts of the critical path. They are the drawing's legend too. Empty if there is no drawing.
    pub parts: Vec<PartRow>,
    pub ticks: Vec<Tick>,
    /// The critical path.
    pub path: Vec<Block>,
    /// The incidents that were open during the run.
    pub incidents: Vec<IncidentBand>,
    pub lanes: Vec<WaterfallLane>,
    /// How many tasks ran at once. It is drawn only if some slots have no lane.
    pub fleet: Option<FleetArea>,
    /// Which slots the lanes are.
    pub note: String,
}

/// One part of the critical path.
#[derive(Debug, Clone)]
pub struct PartRow {
    /// The CSS class that colours the part.
    pub class: &'static str,
    pub name: String,
    pub took: String,
    /// The part's share of the run, such as `85 %`.
    pub share: String,
}

/// A stretch of time in one colour.
#[derive(Debug, Clone)]
pub struct Block {
    pub class: &'static str,
    pub x: String,
    pub width: String,
    /// The tooltip. Empty within a bar, which has one of its own.
    pub title: String,
    /// The text on the block; empty if it is too narrow for one.
    pub label: String,
}

/// An incident, as far as it overlaps the run.
#[derive(Debug, Clone)]
pub struct IncidentBand {
    pub title: String,
    pub href: String,
    pub started: Moment,
    pub x: String,
    pub width: String,
}

/// One slot of a worker.
#[derive(Debug, Clone)]
pub struct WaterfallLane {
    pub worker: String,
    /// The part of the worker's name that is shown; empty if the lane above belongs to the same worker.
    pub name: String,
    pub bars: Vec<WaterfallBar>,
}

/// A batch, or several short ones.
#[derive(Debug, Clone)]
pub struct WaterfallBar {
    pub title: String,
    /// The text on the bar; empty if it is too narrow for one.
    pub label: String,
    pub is_critical: bool,
    pub start: String,
    /// Where the bar ends. A line there parts it from the next.
    pub end: String,
    pub blocks: Vec<Block>,
}

/// The number of running tasks over time.
#[derive(Debug, Clone)]
pub struct FleetArea {
    /// Such as `All 500 workers`.
    pub name: String,
    /// The outline, in a box of 100 by 100.
    pub points: String,
}
