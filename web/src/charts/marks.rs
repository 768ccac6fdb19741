//! The events that are marked on a chart's time axis: incidents, elections and changes. Each kind has its own icon.

use crate::fragments::Moment;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkKind {
    Incident,
    Election,
    Change,
}

impl MarkKind {
    /// Returns the kind's name, which is also its CSS class.
    pub fn name(&self) -> &'static str {
        match self {
            MarkKind::Incident => "incident",
            MarkKind::Election => "election",
            MarkKind::Change => "change",
        }
    }

    /// Returns the icon as an SVG path in a box of 12 by 12: a warning sign, a flag or a pencil.
    pub fn icon(&self) -> &'static str {
        match self {
            MarkKind::Incident => "M4 0h4l4 4v4l-4 4H4L0 8V4zM5.2 2.4v4.6h1.6V2.4zM5.2 8.2v1.6h1.6V8.2z",
            MarkKind::Election => "M0 0h11L8.5 3.5L11 7H1.6v5H0z",
            MarkKind::Change => "M12 12l-1-4-5.8-5.8-3 3L8 11zM1.4 4.4l3-3L3 0L0 3z",
        }
    }
}

/// A stretch of the time axis, in percent of its width.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Shade {
    pub from: f64,
    pub to: f64,
}

/// An icon in the lane of its kind. It stands for several events if their icons would cover each other.
#[derive(Debug, Clone, PartialEq)]
pub struct Icon {
    /// The position, in percent of the width.
    pub at: String,
    /// The description of the events, one on each line.
    pub text: String,
}

/// All marks of one kind.
#[derive(Debug, Clone, PartialEq)]
pub struct Marks {
    pub kind: MarkKind,
    /// The entry in the legend, such as "2 elections".
    pub legend: String,
    pub icons: Vec<Icon>,
    /// A path with a vertical line for each event; empty if there are so many that they would hide the values.
    pub rules: String,
    /// The periods that the events covered, for a kind of event that has a duration.
    pub bars: Vec<Shade>,
}

/// A marked event in the list, for readers without a pointer.
#[derive(Debug, Clone)]
pub struct MarkedEvent {
    pub kind: MarkKind,
    pub at: Moment,
    pub text: String,
}
