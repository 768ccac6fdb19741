//! PURE. Works out what each incident has cost the clients.
//!
//! To *charge* an outage or a refused submission to an incident is to add it to that incident's `Impact`. If two
//! incidents stop the service together, each is charged with the whole outage. An incident that is merely open during
//! an outage is not charged. A *span* is a stretch of time in which the service was in one state.

use super::availability::{Availability, DAY, ServiceSpan};
use super::{Impact, IncidentRecord, MARGIN};
use api::run::RunRecord;
use api::service::Reason;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, VecDeque};
use triage::evidence::cluster_view::ServiceState;
use triage::evidence::report::seconds_between;
use triage::{Cause, ClusterView};

/// An outage or a refusal within this time of an incident's start is attributed to that incident.
const ONSET: SignedDuration = SignedDuration::from_secs(3);
/// Refusals are kept this long for an incident that has yet to be confirmed.
const KEEP_REFUSALS: SignedDuration = SignedDuration::from_secs(60);
/// The most delayed runs that a record lists.
const MAX_RUNS: usize = 100;
/// The most outages that a record lists.
const MAX_OUTAGES: usize = 100;

/// Submissions that one node refused for one reason between two rounds.
#[derive(Debug)]
struct Refusal {
    at: Timestamp,
    node: String,
    reason: String,
    count: u64,
}

/// A node's counters of refused submissions, as of one report.
#[derive(Debug)]
struct RefusalCounters {
    /// Identifies the process that counted.
    boot_nonce: String,
    by_reason: BTreeMap<String, u64>,
}

/// The recent refusals, computed from the increase of the nodes' counters between rounds.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// The counters from each node's last report.
    totals: BTreeMap<String, RefusalCounters>,
    recent: VecDeque<Refusal>,
}

impl Refusals {
    /// Adds the refusals since each node's previous report, except those because of maintenance, and drops old ones.
    pub(super) fn update(&mut self, view: &ClusterView) {
        self.recent.retain(|refusal| refusal.at > view.at - KEEP_REFUSALS);
        self.totals.retain(|node, _| view.node(node).is_some());

        for (node, report) in view.reporting() {
            let Some(service) = &node.service else { continue };
            let latest = RefusalCounters {
                boot_nonce: report.status.boot_nonce.clone(),
                by_reason: service.refusals.clone(),
            };
            let Some(previous) = self.totals.insert(node.name().into(), latest) else { continue };

            // A new process counts from zero.
            let is_same_process = previous.boot_nonce == report.status.boot_nonce;
            let reasons = Reason::ALL.iter().filter(|reason| **reason != Reason::Maintenance);
            for reason in reasons.map(|reason| reason.as_str()) {
                let counted =
                    if is_same_process { previous.by_reason.get(reason).copied().unwrap_or(0) } else { 0 };
                let count = service.refusals.get(reason).map_or(0, |total| total.saturating_sub(counted));
                if count > 0 {
                    self.recent.push_back(Refusal {
                        at: view.at,
                        node: node.name().into(),
                        reason: reason.into(),
                        count,
                    });
                }
            }
        }
    }
}

impl Impact {
    /// Replaces the start times of the outages that were merged into `outage` with the start time of `outage`.
    pub(super) fn join_outages(&mut self, outage: &ServiceSpan) {
        let count = self.outages.len();
        self.outages.retain(|from| !(outage.from..=outage.to).contains(from));
        if self.outages.len() < count {
            self.outages.insert(outage.from);
        }
    }
}

/// Up to what time an incident has been charged, so that nothing is counted twice.
#[derive(Debug, Clone, Default)]
pub(super) struct ImpactMeter {
    /// The start of the last outage that the diagnosis blamed on the incident.
    pub(super) blamed_outage_from: Option<Timestamp>,
    pub(super) outages_charged_until: Timestamp,
    refusals_charged_until: Timestamp,
}

impl ImpactMeter {
    /// Creates the meter of a stored incident. The previous monitor process has charged everything before `at`.
    pub(super) fn resuming(at: Timestamp) -> Self {
        ImpactMeter { blamed_outage_from: None, outages_charged_until: at, refusals_charged_until: at }
    }

    /// Makes the next charge count the whole of `outage`, which has just been extended by a blackout. `observed`
    /// has the spans from before that extension. Their seconds may have been charged already, so they are
    /// subtracted first.
    pub(super) fn prepare_recharge(
        &mut self,
        record: &mut IncidentRecord,
        outage: &ServiceSpan,
        observed: &Availability,
    ) {
        if record.impact.outages.contains(&outage.from) && self.outages_charged_until > outage.from {
            let charged_seconds = observed.seconds(outage.from, self.outages_charged_until).not_serving;
            record.impact.seconds_without_writes =
                (record.impact.seconds_without_writes - charged_seconds).max(0.0);
        }
        self.outages_charged_until = self.outages_charged_until.min(outage.from);
        self.blamed_outage_from = Some(outage.from);
    }

    /// Adds to the record what the incident has cost the clients since the last charge.
    pub(super) fn charge(
        &mut self,
        record: &mut IncidentRecord,
        availability: &Availability,
        refusals: &Refusals,
        runs: &[RunRecord],
    ) {
        let Some(present) = availability.last_span() else { return };

        // Charge an outage if it began with the incident and the cause can stop the service (or is not known), or
        // if the diagnosis has blamed the incident for it.
        let spans = availability.spans();
        let charged_until = self.outages_charged_until.max(record.started_at - ONSET);
        let uncharged = &spans[spans.partition_point(|span| span.to <= charged_until)..];
        for outage in uncharged.iter().filter(|span| span.state == ServiceState::NotServing) {
            let began_with_incident = outage.from.duration_since(record.started_at).abs() <= ONSET
                && record.cause.is_none_or(|cause| cause.is(triage::diagnosis::cause::Property::Stops));
            if began_with_incident || self.blamed_outage_from == Some(outage.from) {
                self.charge_outage(record, outage, runs);
            }
        }

        // While there are no workers, count every unfinished run as delayed. Tasks are still accepted, so there is no
        // outage through which those runs would be charged.
        if record.cause == Some(Cause::NoWorkers) && record.ended_at.is_none() {
            let room = MAX_RUNS.saturating_sub(record.impact.runs_delayed.len());
            let waiting = runs.iter().filter(|run| run.finished_at.is_none());
            record.impact.runs_delayed.extend(waiting.map(|run| run.run).take(room));
        }

        let end = record.ended_at.unwrap_or(present.to);
        self.charge_refusals(record, refusals, end);

        // Recompute the time that was not observed. The spans reach back only a day, so for an incident that is longer
        // than a day the number must not fall below its previous value.
        let unknown = availability.seconds(record.started_at.max(end - DAY), end.min(present.to)).unknown;
        let unknown = (unknown * 10.0).round() / 10.0;
        let is_within_spans = record.started_at > end - DAY;
        record.impact.unobserved_seconds =
            if is_within_spans { unknown } else { unknown.max(record.impact.unobserved_seconds) };
    }

    /// Charges the new refusals that belong to the incident. Each time limit below is extended by `ONSET`.
    ///
    /// - A refusal by one of the incident's nodes counts until `end`.
    /// - A refusal by another node counts until the end of the last charged outage, or else at the incident's start.
    /// - A refusal because of the task limit is treated as if one of the incident's nodes had made it, but counts only
    ///   if the incident's cause is `TaskLimit` or `Unknown`.
    fn charge_refusals(&mut self, record: &mut IncidentRecord, refusals: &Refusals, end: Timestamp) {
        for refusal in refusals
            .recent
            .iter()
            .filter(|refusal| refusal.at > self.refusals_charged_until && refusal.at >= record.started_at)
        {
            let is_at_limit = refusal.reason == Reason::TaskLimit.as_str();
            let is_by_affected_node =
                (is_at_limit || record.nodes.contains(&refusal.node)) && refusal.at <= end + ONSET;
            let fits_cause = !is_at_limit || matches!(record.cause, Some(Cause::TaskLimit | Cause::Unknown));
            let is_during_outage = refusal.at <= self.outages_charged_until.max(record.started_at) + ONSET;
            if fits_cause && (is_by_affected_node || is_during_outage) {
                *record.impact.refusals.entry(refusal.reason.clone()).or_default() += refusal.count;
            }
        }
        self.refusals_charged_until =
            refusals.recent.back().map_or(self.refusals_charged_until, |last| last.at);
    }

    /// Charges the part of `outage` that has not been charged yet, and the runs that the outage delayed.
    fn charge_outage(&mut self, record: &mut IncidentRecord, outage: &ServiceSpan, runs: &[RunRecord]) {
        // An outage that began just before the incident was its first sign.
        if outage.from >= record.started_at - ONSET {
            record.started_at = record.started_at.min(outage.from);
        }
        let from = outage.from.max(record.started_at).max(self.outages_charged_until);
        self.outages_charged_until = record.ended_at.map_or(outage.to, |end| outage.to.min(end + MARGIN));

        let impact = &mut record.impact;
        if impact.outages.insert(outage.from) && impact.outages.len() > MAX_OUTAGES {
            impact.outages.pop_first();
        }
        let total_seconds = impact.seconds_without_writes + seconds_between(from, self.outages_charged_until);
        impact.seconds_without_writes = (total_seconds * 1e3).round() / 1e3;

        let waiting = runs
            .iter()
            .filter(|run| run.started_at < outage.to && run.finished_at.is_none_or(|at| at > outage.from));
        impact
            .runs_delayed
            .extend(waiting.map(|run| run.run).take(MAX_RUNS.saturating_sub(impact.runs_delayed.len())));
    }
}
