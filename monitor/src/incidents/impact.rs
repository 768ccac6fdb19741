//! PURE. Works out what each incident has cost the clients.
//!
//! To *charge* an outage or a refused submission to an incident is to add it to that incident's `Impact`. If two
//! incidents stop the service together, each is charged with the whole outage. An incident that is merely open during
//! an outage is not charged.
//!
//! A *span* is a stretch of time in which the service was in one state, and an *outage* is a span in which no task was
//! accepted. An outage is identified by its start time.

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
    /// Updates the list of charged outages after several outages were merged into `outage`. If the list has any of them,
    /// it gets `outage` in their place.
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

    /// Makes the next charge count all of `outage`, which has just been extended by a blackout ([`super::blackout`]).
    ///
    /// The record may have been charged already with the parts of the outage that the monitor observed. Those seconds are
    /// subtracted from its impact, so that they don't count twice. `before_extension` has the spans as they were observed.
    pub(super) fn prepare_recharge(
        &mut self,
        record: &mut IncidentRecord,
        outage: &ServiceSpan,
        before_extension: &Availability,
    ) {
        if record.impact.outages.contains(&outage.from) && self.outages_charged_until > outage.from {
            let charged_seconds =
                before_extension.seconds(outage.from, self.outages_charged_until).not_serving;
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
        let Some(current_span) = availability.last_span() else { return };

        self.charge_outages(record, availability.spans(), runs);

        // While there are no workers, count every unfinished run as delayed. Tasks are still accepted, so there is no
        // outage through which those runs would be charged.
        if record.cause == Some(Cause::NoWorkers) && record.ended_at.is_none() {
            add_delayed_runs(&mut record.impact, runs.iter().filter(|run| run.finished_at.is_none()));
        }

        let end = record.ended_at.unwrap_or(current_span.to);
        self.charge_refusals(record, refusals, end);
        record.impact.unobserved_seconds = unobserved_seconds(record, availability, end, current_span.to);
    }

    /// Charges the outages among `spans` that belong to the incident, as far as they have not been charged yet.
    fn charge_outages(&mut self, record: &mut IncidentRecord, spans: &[ServiceSpan], runs: &[RunRecord]) {
        let charged_until = self.outages_charged_until.max(record.started_at - ONSET);
        let uncharged = &spans[spans.partition_point(|span| span.to <= charged_until)..];
        for outage in uncharged.iter().filter(|span| span.state == ServiceState::NotServing) {
            if self.outage_belongs_to(record, outage) {
                self.charge_outage(record, outage, runs);
            }
        }
    }

    /// An outage belongs to the incident if the diagnosis has blamed the incident for it. It also does if the two began
    /// together, provided that the incident's cause can stop the service or is not known.
    fn outage_belongs_to(&self, record: &IncidentRecord, outage: &ServiceSpan) -> bool {
        let is_blamed = self.blamed_outage_from == Some(outage.from);
        let began_together = outage.from.duration_since(record.started_at).abs() <= ONSET;
        let can_stop_service =
            record.cause.is_none_or(|cause| cause.is(triage::fault::cause::Property::Stops));
        is_blamed || (began_together && can_stop_service)
    }

    /// Charges the part of `outage` that has not been charged yet, and the runs that the outage delayed. This may move
    /// the record's start to an earlier time.
    fn charge_outage(&mut self, record: &mut IncidentRecord, outage: &ServiceSpan, runs: &[RunRecord]) {
        // An outage that began just before the incident was its first sign, so the incident began with the outage.
        if outage.from >= record.started_at - ONSET {
            record.started_at = record.started_at.min(outage.from);
        }

        // The outage may outlast the incident, but at most `MARGIN` of that extra time is charged.
        let from = outage.from.max(record.started_at).max(self.outages_charged_until);
        let to = record.ended_at.map_or(outage.to, |end| outage.to.min(end + MARGIN));
        self.outages_charged_until = to;

        let impact = &mut record.impact;
        let is_new = impact.outages.insert(outage.from);
        if is_new && impact.outages.len() > MAX_OUTAGES {
            impact.outages.pop_first();
        }
        let total_seconds = impact.seconds_without_writes + seconds_between(from, to);
        impact.seconds_without_writes = (total_seconds * 1e3).round() / 1e3;

        let under_way = runs
            .iter()
            .filter(|run| run.started_at < outage.to && run.finished_at.is_none_or(|at| at > outage.from));
        add_delayed_runs(impact, under_way);
    }

    /// Charges the new refusals that belong to the incident. `end` is the incident's end, or the present if it is open.
    fn charge_refusals(&mut self, record: &mut IncidentRecord, refusals: &Refusals, end: Timestamp) {
        for refusal in &refusals.recent {
            let is_new = refusal.at > self.refusals_charged_until;
            if is_new && self.refusal_belongs_to(record, refusal, end) {
                *record.impact.refusals.entry(refusal.reason.clone()).or_default() += refusal.count;
            }
        }
        if let Some(last) = refusals.recent.back() {
            self.refusals_charged_until = last.at;
        }
    }

    /// Whether the incident, which lasts until `end`, has caused the refusal. Each time limit is extended by [`ONSET`].
    fn refusal_belongs_to(&self, record: &IncidentRecord, refusal: &Refusal, end: Timestamp) -> bool {
        if refusal.at < record.started_at {
            return false;
        }

        // Only an incident about the task limit, or one of unknown cause, explains a refusal because of that limit.
        let is_for_task_limit = refusal.reason == Reason::TaskLimit.as_str();
        if is_for_task_limit && !matches!(record.cause, Some(Cause::TaskLimit | Cause::Unknown)) {
            return false;
        }

        // Any node's refusal counts at the incident's start, and until the end of the last outage that was charged.
        if refusal.at <= self.outages_charged_until.max(record.started_at) + ONSET {
            return true;
        }

        // From then until the incident's end, only the incident's own nodes count. The task limit affects every node.
        let is_by_affected_node = is_for_task_limit || record.nodes.contains(&refusal.node);
        is_by_affected_node && refusal.at <= end + ONSET
    }
}

/// Lists `runs` as delayed, as far as [`MAX_RUNS`] allows.
fn add_delayed_runs<'a>(impact: &mut Impact, runs: impl Iterator<Item = &'a RunRecord>) {
    let room = MAX_RUNS.saturating_sub(impact.runs_delayed.len());
    impact.runs_delayed.extend(runs.map(|run| run.run).take(room));
}

/// For how long the service's state was unknown during the incident, which lasts until `end`. `spans_end` is the end of
/// the last span.
fn unobserved_seconds(
    record: &IncidentRecord,
    availability: &Availability,
    end: Timestamp,
    spans_end: Timestamp,
) -> f64 {
    let seconds = availability.seconds(record.started_at.max(end - DAY), end.min(spans_end)).unknown;
    let seconds = (seconds * 10.0).round() / 10.0;

    // The spans reach back only a day, so `seconds` misses the beginning of a longer incident. Keep the previous value
    // of such an incident if it is higher.
    let is_within_spans = record.started_at > end - DAY;
    if is_within_spans { seconds } else { seconds.max(record.impact.unobserved_seconds) }
}
