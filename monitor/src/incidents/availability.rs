//! PURE. Whether the cluster accepted tasks during the last 24 hours.
//!
//! A *span* is a stretch of time in which the service had one state. An *outage* is a span in the state `NotServing`. A
//! gap between two spans is time that the monitor did not observe.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use triage::ClusterView;
use triage::evidence::cluster_view::{OUTAGE_MS, ServiceState};
use triage::evidence::report::seconds_between;

/// How far back the spans reach.
pub const DAY: SignedDuration = SignedDuration::from_hours(24);
/// A round that comes more than this long after it was due is late. The monitor counts as stalled before such a round.
pub(crate) const LATE: SignedDuration = SignedDuration::from_secs(4);

/// The objective for the share of submissions that succeed, as in `alerts/rules/slo.yml`.
pub const TARGET_PERCENT: f64 = 99.9;
/// The time over which the objective is to be met.
pub const TARGET_DAYS: u32 = 30;

/// How long the cluster may accept no tasks within [`TARGET_DAYS`].
pub fn allowed_downtime_seconds() -> f64 {
    let seconds = f64::from(TARGET_DAYS) * DAY.as_secs_f64();
    (seconds * (100.0 - TARGET_PERCENT) / 100.0).round()
}

/// The longest pause of writes that can go unnoticed. A pause is seen only if it has already lasted [`OUTAGE_MS`]
/// when a round takes place.
pub fn resolution_seconds(interval_seconds: f64) -> f64 {
    (interval_seconds + OUTAGE_MS as f64 / 1e3).ceil()
}

/// A stretch of time in one state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSpan {
    pub from: Timestamp,
    pub to: Timestamp,
    pub state: ServiceState,
}

/// How many seconds of a period the service spent in each state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct ServiceSeconds {
    pub serving: f64,
    /// No task was accepted.
    pub not_serving: f64,
    /// An operator had turned submissions off.
    pub maintenance: f64,
    /// The monitor was down, or could not see the leader.
    pub unknown: f64,
}

impl ServiceSeconds {
    /// The share of the observed time in which tasks were accepted. Maintenance is left out. `None` if nothing was
    /// observed.
    pub fn available_percent(&self) -> Option<f64> {
        let observed = self.serving + self.not_serving;
        // Round down to two decimals, so that a short outage never shows as 100 %.
        (observed > 0.0).then(|| (self.serving / observed * 1e4).floor() / 1e2)
    }

    /// Whether the availability reaches [`TARGET_PERCENT`]. `None` if nothing was observed.
    pub fn meets_target(&self) -> Option<bool> {
        self.available_percent().map(|percent| percent >= TARGET_PERCENT)
    }
}

/// The spans, the oldest first.
#[derive(Debug, Clone, Default)]
pub struct Availability {
    spans: Vec<ServiceSpan>,
    /// False until this process has seen a round.
    is_watching: bool,
}

impl Availability {
    /// Restores the spans that were read back from history.
    pub(crate) fn from_spans(spans: Vec<ServiceSpan>) -> Self {
        Availability { spans, is_watching: false }
    }

    /// These spans, preceded by the older ones among `stored`. The history lags some seconds behind memory, so it counts
    /// only for the time before the spans in memory.
    pub(crate) fn with_older(&self, stored: &[ServiceSpan]) -> Availability {
        let older =
            stored.iter().filter(|span| self.spans.first().is_none_or(|first| span.from < first.from));
        Availability::from_spans(older.chain(&self.spans).copied().collect())
    }

    pub(crate) fn spans(&self) -> &[ServiceSpan] {
        &self.spans
    }

    /// Extends the last span up to this round, or begins a new span. Returns whether a new span began.
    pub(super) fn record_round(&mut self, view: &ClusterView, interval: SignedDuration) -> bool {
        // Use the time of the earliest report, because a round ends only after the silent nodes have timed out.
        let at = view.reporting().filter_map(|(node, _)| node.last_report_at).min().unwrap_or(view.at);
        let state = self.state_to_record(view);

        // Drop the spans that ended over a day ago, and any that begin in the future because the clock was set back.
        self.spans.retain(|span| span.to > at - DAY && span.from <= at);

        // A round that is on time continues from the last span. A late round, or this process's first, leaves a gap.
        let was_watching = self.is_watching;
        self.is_watching = true;
        let mut from = at;
        if let Some(last) = self.spans.last_mut()
            && was_watching
            && at.duration_since(last.to) <= interval + LATE
        {
            if last.state == state {
                last.to = at;
                return false;
            }

            from = estimate_change_time(last, state, at, view);
            last.to = from;
        }

        self.spans.push(ServiceSpan { from, to: at.max(from), state });
        true
    }

    /// The service's state in this round, as a span records it.
    fn state_to_record(&self, view: &ClusterView) -> ServiceState {
        match view.service.state {
            ServiceState::ServingWithoutSpare => ServiceState::Serving,
            // A cluster that has no known voters or no commit may only be starting, together with its first monitor.
            // That is no outage. But if the monitor has known the service's state before, the cluster is not new.
            ServiceState::NotServing if view.quorum.voters.is_empty() || view.highest_commit == 0 => {
                let may_be_new = self.spans.iter().all(|span| span.state == ServiceState::Unknown);
                if may_be_new { ServiceState::Unknown } else { ServiceState::NotServing }
            }
            state => state,
        }
    }

    /// When the monitor lost sight of the service, which is the end of the last span with a known state. A blackout
    /// ([`super::blackout`]) begins at that time. None unless the state was `Serving` or `NotServing`.
    pub(super) fn unknown_since(&self) -> Option<Timestamp> {
        // If the last span is of unknown state and follows its predecessor without a gap, use the predecessor.
        let known = match &self.spans[..] {
            [.., before, last] if last.state == ServiceState::Unknown && before.to == last.from => before,
            [.., last] => last,
            [] => return None,
        };
        matches!(known.state, ServiceState::Serving | ServiceState::NotServing).then_some(known.to)
    }

    /// Records the time between `from` and `to` as an outage, and returns the new span. That span absorbs the outages
    /// that it touches, and all spans that begin within that time.
    pub(super) fn record_outage(&mut self, from: Timestamp, to: Timestamp) -> ServiceSpan {
        let is_absorbed = |span: &ServiceSpan| {
            let is_touching_outage =
                span.state == ServiceState::NotServing && span.to >= from && span.from <= to;
            let begins_within = span.from >= from && span.from < to;
            is_touching_outage || begins_within
        };

        let mut outage = ServiceSpan { from, to, state: ServiceState::NotServing };
        for span in &self.spans {
            if is_absorbed(span) {
                outage.from = outage.from.min(span.from);
                outage.to = outage.to.max(span.to);
            }
        }
        self.spans.retain(|span| !is_absorbed(span));

        let index = self.spans.partition_point(|span| span.from < outage.from);
        self.spans.insert(index, outage);
        outage
    }

    /// How many seconds between `from` and `to` the service spent in each state. Gaps count as unknown.
    pub fn seconds(&self, from: Timestamp, to: Timestamp) -> ServiceSeconds {
        let within = &self.spans[self.spans.partition_point(|span| span.to <= from)..];
        let sum = |state| {
            let spans = within.iter().take_while(|span| span.from < to).filter(|span| span.state == state);
            spans.fold(0.0, |sum, span| sum + seconds_between(span.from.max(from), span.to.min(to)))
        };
        let [serving, not_serving, maintenance] =
            [ServiceState::Serving, ServiceState::NotServing, ServiceState::Maintenance].map(sum);
        let unknown = (seconds_between(from, to) - serving - not_serving - maintenance).max(0.0);
        ServiceSeconds { serving, not_serving, maintenance, unknown }
    }

    /// The span that reaches up to the last round.
    pub fn last_span(&self) -> Option<ServiceSpan> {
        self.spans.last().copied()
    }
}

/// Estimates when the service changed from the state of the span `last` to `new_state`, which the round at `at` shows.
fn estimate_change_time(
    last: &ServiceSpan,
    new_state: ServiceState,
    at: Timestamp,
    view: &ClusterView,
) -> Timestamp {
    // The change happened between two rounds, so assume that it happened half-way.
    let half_way = last.to + at.duration_since(last.to) / 2;
    let mut changed_at = at.min(half_way);

    // An outage began earlier than that if the leader says that its writes have failed for longer.
    if new_state == ServiceState::NotServing {
        changed_at = changed_at.min(at - failing_for(view));
    }

    // Leave the last span at least 1 ms, because the history identifies a span by its start time.
    changed_at.max(last.from + SignedDuration::from_millis(1))
}

/// For how long the leader's writes have waited or failed, by its own count, up to a minute.
fn failing_for(view: &ClusterView) -> SignedDuration {
    let service = view.acting_leader().and_then(|(node, _)| node.service.as_ref());
    let failing_ms = service.map_or(0, |service| service.failing_ms.max(service.commit_wait_ms));
    SignedDuration::from_millis(failing_ms.min(60_000) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_is_that_of_the_alert_rules() {
        let rules = include_str!("../../../alerts/rules/slo.yml");
        let objective = format!("Over {TARGET_DAYS} days, {TARGET_PERCENT} % of the submissions");
        assert!(rules.contains(&objective));
    }

    #[test]
    fn exactly_the_allowed_downtime_meets_the_target() {
        let month = |not_serving: f64| ServiceSeconds {
            serving: 30.0 * 86_400.0 - not_serving,
            not_serving,
            ..ServiceSeconds::default()
        };

        assert_eq!(month(allowed_downtime_seconds()).meets_target(), Some(true));
        assert_eq!(month(allowed_downtime_seconds() + 1.0).meets_target(), Some(false));
        assert_eq!(ServiceSeconds::default().meets_target(), None);
    }
}
