//! PURE. Lists the outages. Each outage appears once, with all the incidents that caused it.

use super::IncidentRecord;
use super::availability::Availability;
use jiff::Timestamp;
use serde::Serialize;
use std::sync::Arc;
use triage::evidence::cluster_view::ServiceState;

/// The most outages that one answer lists.
const MAX_LISTED: usize = 100;

/// A stretch of time in which no task was accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Outage<'a> {
    pub from: Timestamp,
    /// None while it lasts.
    pub to: Option<Timestamp>,
    /// The ids of the incidents that caused it.
    pub incidents: Vec<&'a str>,
}

/// The outages of the last 24 hours, the newest first.
pub fn outages<'a>(availability: &Availability, records: &'a [Arc<IncidentRecord>]) -> Vec<Outage<'a>> {
    let newest_first = availability.spans().iter().rev().enumerate();
    let without_writes =
        newest_first.filter(|(_, span)| span.state == ServiceState::NotServing).take(MAX_LISTED);
    without_writes
        .map(|(position, span)| {
            let causes = records.iter().filter(|record| record.impact.outages.contains(&span.from));
            let incidents = causes.map(|record| record.id.as_str()).collect();
            // Only the newest span still lasts.
            let has_ended = position > 0;
            Outage { from: span.from, to: has_ended.then_some(span.to), incidents }
        })
        .collect()
}
