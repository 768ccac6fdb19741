//! PURE. Parses the end times of pauses out of the texts that versions up to 0.2.0 send and store.
//!
//! This is the only case in which a node parses a sentence of another program. Observers do the same in
//! `triage/src/evidence/released`.

use api::check_in::PauseEnds;
use api::holds::{Holds, NODE_PAUSE};
use jiff::{Timestamp, civil::DateTime, tz::Offset};

/// The end times of the cluster-wide pause and of the pauses of single nodes.
pub(super) fn pause_ends(holds: &Holds) -> PauseEnds {
    let mut ends = PauseEnds::default();
    ends.all = holds.pause.why.as_deref().and_then(end_of);

    let pauses = holds.take_overs.iter().filter(|held| held.kind == NODE_PAUSE);
    ends.nodes =
        pauses.filter_map(|pause| Some((pause.nodes.first()?.clone(), end_of(&pause.by)?))).collect();
    ends
}

/// Parses the end time from a text such as `upgrade (until 2026-01-31 12:00:00 UTC)`.
fn end_of(text: &str) -> Option<Timestamp> {
    let (_reason, end_text) = text.rsplit_once(" (until ")?;
    let end = DateTime::strptime("%Y-%m-%d %H:%M:%S UTC)", end_text).ok()?;
    Offset::UTC.to_timestamp(end).ok()
}
