//! PURE. Keeps a record of each incident in the ledger, and of incidents that ended before any round confirmed them.
//!
//! The records are fed back into the ledger, so an incident keeps its id when the monitor restarts.
//!
//! A *span* is a stretch of time in which the service was in one state. A `usize` that a method returns is an index
//! into `Recorder::tracked`.

use super::availability::{Availability, DAY, resolution_seconds};
use super::blackout::Blackout;
use super::ending::PendingEnd;
use super::impact::{ImpactMeter, Refusals};
use super::log_capture::LogCapture;
use super::naming::NamingState;
use super::repairs::KnownEntries;
use super::{Changes, EntryKind, IncidentOutcome, IncidentRecord, MARGIN, NodeLine, TimelineEntry};
use crate::daemon::Daemon;
use api::divergence::Divergence;
use api::run::RunRecord;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use triage::evidence::cluster_view::ServiceState;
use triage::evidence::report::seconds_between;
use triage::ledger::identity::{self, End, FLICKER};
use triage::ledger::{Accounts, REMEMBERED_SECONDS, Stored};
use triage::observer::Round;
use triage::{Cause, ClusterView, FaultKind, Finding, Incident, Severity};

/// The most records that are kept in memory.
pub const MAX_RECENT: usize = 1_000;
/// The time between two saves of values that only grow, such as the length of an outage.
const SAVE_EVERY: SignedDuration = SignedDuration::from_secs(2);
/// An outage this long is an incident, even if it ends before anything has named a cause.
const MIN_NOTABLE_OUTAGE: SignedDuration = SignedDuration::from_secs(2);
/// The most lines that the monitor itself adds to one timeline.
const MAX_NOTES: usize = 40;

/// What the recorder needs in addition to the round.
#[derive(Debug, Default)]
pub struct Inputs<'a> {
    /// What the daemon said last, if it answers.
    pub daemon: Option<&'a Daemon>,
    /// Log lines since the last round.
    pub lines: Vec<NodeLine>,
    /// What operators did on the pages since the last round.
    pub actions: Vec<TimelineEntry>,
    /// Comparisons that nodes have saved.
    pub divergences: Vec<Divergence>,
    /// The newest runs.
    pub runs: &'a [RunRecord],
}

/// A record, and what is needed to continue it.
#[derive(Debug)]
pub(super) struct TrackedIncident {
    pub(super) record: IncidentRecord,
    /// The record as it was last handed to the history. None until the first save.
    saved: Option<Arc<IncidentRecord>>,
    /// The time of the last round that showed the incident.
    pub(super) seen_at: Timestamp,
    /// An end that was reported, and may still wait for the history of the incident's nodes.
    pub(super) pending_end: Option<PendingEnd>,
    /// Adds the cost of outages and refusals to the record's impact.
    pub(super) meter: ImpactMeter,
    pub(super) naming: NamingState,
    /// The lines that the timeline already has, reduced to their letters, so that lines which differ only in their
    /// numbers count as repeats.
    noted: BTreeSet<String>,
}

/// The text without its digits, spaces and punctuation.
fn letters_of(text: &str) -> String {
    text.replace(|c: char| !c.is_alphabetic(), "")
}

impl TrackedIncident {
    /// Returns a line for the timeline, unless it repeats an earlier one or the timeline has `MAX_NOTES` already.
    pub(super) fn note_once(
        &mut self,
        at: Timestamp,
        kind: EntryKind,
        text: String,
    ) -> Option<TimelineEntry> {
        let letters = letters_of(&text);
        if self.noted.len() >= MAX_NOTES {
            return None;
        }
        let is_new = self.noted.insert(letters);
        is_new.then(|| TimelineEntry::new(at, kind, text).for_incident(&self.record))
    }

    /// Marks an ongoing incident that the announced drill accounts for.
    fn mark_if_drill(&mut self, view: &ClusterView) -> Option<TimelineEntry> {
        let record = &mut self.record;
        if record.ended_at.is_some() {
            return None;
        }

        let drill = view.drill().filter(|drill| drill.explains(record.kind.as_str(), &record.nodes))?;
        record.mark_as_drill(&drill.id);
        self.note_once(self.record.started_at, EntryKind::Operator, program::capital(&drill.to_string()))
    }

    /// The incident's end. Until the record is first saved, a pending end counts too, so that two short incidents in a
    /// row are not merged.
    pub(super) fn end(&self) -> Option<End> {
        let pending = if self.saved.is_none() { self.pending_end.map(|end| end.at) } else { None };
        Some(End {
            at: self.record.ended_at.or(pending)?,
            is_repaired: self.record.outcome != IncidentOutcome::Resolved,
        })
    }
}

/// The records of the last 24 hours.
#[derive(Debug, Default)]
pub struct Recorder {
    pub(super) tracked: Vec<TrackedIncident>,
    pub(super) known_entries: KnownEntries,
    /// The timeline entries of this round, which the history has yet to get.
    pub(super) entries: Vec<TimelineEntry>,
    pub(super) availability: Availability,
    pub(super) refusals: Refusals,
    /// A time in which no node was seen, until it is clear whether that time was an outage.
    pub(super) blackout: Option<Blackout>,
    /// The boot nonce that each node reported last. A new nonce means a new process.
    pub(super) boot_nonces: BTreeMap<String, String>,
    logs: LogCapture,
    /// The time between two rounds.
    interval: SignedDuration,
    /// When the values that only grow were last saved.
    saved_at: Timestamp,
    /// The end of the last outage that `record_unexplained_outages` has checked.
    checked_until: Timestamp,
}

impl Recorder {
    /// Restores the recorder from what the history has stored.
    pub fn restore(stored: Changes, interval: SignedDuration, now: Timestamp) -> Self {
        let tracked = stored.records.into_iter().rev().map(|record| {
            let own_entries =
                stored.entries.iter().filter(|entry| entry.incident.as_ref() == Some(&record.id));
            // If a corrupt database's incident is still open after a self-repair, its end was pending. Restore
            // that end.
            let is_rebuilding = record.ended_at.is_none() && record.kind == FaultKind::DatabaseCorruption;
            let rebuilt =
                own_entries.clone().find(|entry| is_rebuilding && entry.kind == EntryKind::SelfRepair);
            let noted = own_entries.map(|entry| letters_of(&entry.text)).collect();
            TrackedIncident {
                record: (*record).clone(),
                seen_at: record.started_at,
                pending_end: rebuilt
                    .map(|entry| PendingEnd { at: entry.at, outcome: IncidentOutcome::SelfRepaired }),
                saved: Some(record),
                meter: ImpactMeter::resuming(now),
                naming: NamingState::default(),
                noted,
            }
        });
        Recorder {
            tracked: tracked.collect(),
            known_entries: KnownEntries::from_stored(&stored.entries),
            availability: Availability::from_spans(stored.spans),
            interval,
            checked_until: now,
            ..Recorder::default()
        }
    }

    /// The records, the newest first.
    pub fn records(&self) -> Vec<Arc<IncidentRecord>> {
        let mut records: Vec<_> = self.tracked.iter().filter_map(|tracked| tracked.saved.clone()).collect();
        records.sort_by_key(|record| std::cmp::Reverse(record.started_at));
        records
    }

    pub fn availability(&self) -> &Availability {
        &self.availability
    }

    /// What the ledger should know of the records and of the daemon's plans.
    pub fn accounts(&self, daemon: Option<&Daemon>, at: Timestamp) -> Accounts {
        let is_recent = |tracked: &&TrackedIncident| {
            tracked.end().is_none_or(|end| seconds_between(end.at, at) < REMEMBERED_SECONDS)
        };
        let stored = self.tracked.iter().filter(is_recent).map(|tracked| {
            let record = &tracked.record;
            Stored {
                id: record.id.clone(),
                cause: record.subject().cause,
                nodes: record.nodes.clone(),
                end: tracked.end(),
            }
        });
        Accounts {
            claims: daemon.map(Daemon::claims).unwrap_or_default(),
            stored: stored.collect(),
            host_facts: Vec::new(),
        }
    }

    /// Updates the records from a round, and returns what the history has to store.
    pub fn record_round(&mut self, round: &Round, inputs: Inputs<'_>) -> Changes {
        let view = &*round.view;
        let at = view.at;

        let span_began = self.record_service_state(view);
        self.refusals.update(view);
        self.entries.extend(inputs.actions);
        for incident in round.incidents.iter().filter(|incident| incident.finding.severity > Severity::Info) {
            self.record_incident(incident, round, inputs.daemon);
        }
        self.record_repairs(view, inputs.daemon, &inputs.lines);
        inputs.divergences.into_iter().for_each(|divergence| self.record_divergence(divergence));
        let blackout_outage = self.track_blackout(view, inputs.runs);
        self.record_unexplained_outages(at);

        let is_save_due =
            span_began || blackout_outage.is_some() || at.duration_since(self.saved_at).abs() >= SAVE_EVERY;
        let mut changes = Changes { spans: Vec::from_iter(blackout_outage), ..Changes::default() };
        for tracked in &mut self.tracked {
            self.entries.extend(tracked.mark_if_drill(view));
            if round.closed.contains(&tracked.record.id) {
                tracked.report_end(at, IncidentOutcome::Resolved);
            }
            self.entries.extend(tracked.apply_pending_end(view, tracked.saved.is_none()));

            // A change of state is saved at once. Values that only grow wait until a save is due.
            let record = &mut tracked.record;
            let has_changed_state = tracked.saved.as_ref().is_none_or(|saved| {
                (saved.ended_at, saved.outcome, saved.cause, &saved.nodes, &saved.drill)
                    != (record.ended_at, record.outcome, record.cause, &record.nodes, &record.drill)
            });
            if has_changed_state {
                self.logs.renew_budget(at);
            }
            // Keep updating the impact until shortly after the end, because the outage may outlast the incident.
            if has_changed_state || record.ended_at.is_none_or(|end| at <= end + MARGIN + self.interval) {
                record.add_preceding_changes(view);
                tracked.meter.charge(record, &self.availability, &self.refusals, inputs.runs);
            }
            if has_changed_state || (is_save_due && tracked.saved.as_deref() != Some(record)) {
                changes.records.push(tracked.saved.insert(Arc::new(record.clone())).clone());
            }
        }

        if is_save_due {
            self.saved_at = at;
            // Save the last span. If it has just begun, also save the span before it, whose end has moved.
            changes.spans.extend(self.availability.spans().iter().rev().take(1 + usize::from(span_began)));
        }

        self.drop_old_records(at);
        Changes {
            entries: std::mem::take(&mut self.entries),
            lines: self.logs.select(inputs.lines, inputs.daemon.map(|daemon| &daemon.records[..]), at),
            ..changes
        }
    }

    /// Drops the records that ended over a day ago, and further ended ones while there are more than [`MAX_RECENT`].
    fn drop_old_records(&mut self, at: Timestamp) {
        let mut surplus = self.tracked.len().saturating_sub(MAX_RECENT);
        self.tracked.retain(|tracked| {
            let is_dropped = tracked.record.ended_at.is_some_and(|end| end < at - DAY || surplus > 0);
            surplus = surplus.saturating_sub(usize::from(is_dropped));
            !is_dropped
        });
    }

    /// Notes a change of the service in the timeline, and returns whether a span began.
    fn record_service_state(&mut self, view: &ClusterView) -> bool {
        let before = self.availability.last_span();
        let began = self.availability.record_round(view, self.interval);
        if began && let Some((before, span)) = before.zip(self.availability.last_span()) {
            let has_gap = self.availability.seconds(before.to, span.from).unknown >= 1.0;
            if has_gap && before.state != ServiceState::Unknown {
                self.entries.push(TimelineEntry::new(
                    before.to,
                    EntryKind::Service,
                    "Not observed: the monitor was not running",
                ));
            }

            // The return of service gets the time of its round, like the election that caused it.
            let at = if span.state.accepts_tasks() { view.at } else { span.from };
            self.entries.push(TimelineEntry {
                service: Some(view.service.state),
                work_stalled: view.service.work_stalled,
                ..TimelineEntry::new(at, EntryKind::Service, &view.service.headline)
            });
        }
        began
    }

    /// When the last outage began, if it began after `earliest` and has not been charged to any incident.
    pub(super) fn start_of_last_outage(&self, earliest: Timestamp) -> Option<Timestamp> {
        let mut recent = self.availability.spans().iter().rev().take_while(|span| span.from > earliest);
        let from = recent.find(|span| span.state == ServiceState::NotServing)?.from;
        self.tracked.iter().all(|tracked| !tracked.record.impact.outages.contains(&from)).then_some(from)
    }

    /// Whether no record has this id yet. A daemon may keep using an id after its incident has ended, and that id must
    /// not be given to the next incident.
    pub(super) fn is_unused_id(&self, id: &str) -> bool {
        !id.is_empty() && self.tracked.iter().all(|tracked| !tracked.record.has_id(id))
    }

    /// Opens a record for a finding that no round has shown. The record gets the daemon's id if that id is unused.
    pub(super) fn open(&mut self, finding: &Finding, at: Timestamp, daemons_id: Option<&String>) -> usize {
        let id = identity::new_id(finding, daemons_id, |id| self.is_unused_id(id));
        self.track(IncidentRecord { id, ..IncidentRecord::new(finding, at) })
    }

    /// Starts to track a new record, and returns its index.
    fn track(&mut self, mut record: IncidentRecord) -> usize {
        record.impact.resolution_seconds = resolution_seconds(self.interval.as_secs_f64());
        self.tracked.push(TrackedIncident {
            record,
            saved: None,
            pending_end: None,
            seen_at: Timestamp::UNIX_EPOCH,
            meter: ImpactMeter::default(),
            naming: NamingState::default(),
            noted: BTreeSet::new(),
        });
        self.tracked.len() - 1
    }

    /// Finds or opens the record of the ledger's incident `id`.
    ///
    /// Returns none if the finding only shows that an unreachable host is back and has yet to start its node. The open
    /// record about that host then gets `id` as an additional id.
    fn find_or_open(&mut self, id: &String, finding: &Finding, at: Timestamp) -> Option<usize> {
        if let Some(index) = self.tracked.iter().rposition(|tracked| tracked.record.id == *id) {
            return Some(index);
        }
        if let Some(index) =
            self.index_of_returning_host(finding).filter(|index| self.tracked[*index].end().is_none())
        {
            self.tracked[index].record.add_id(id);
            return None;
        }

        // The incident gets a record of its own. If an earlier round added its id to a record about unreachable hosts,
        // remove the id there.
        for tracked in
            self.tracked.iter_mut().filter(|tracked| tracked.record.cause == Some(Cause::Unreachable))
        {
            tracked.record.repair_ids.retain(|other| other != id);
        }
        Some(self.track(IncidentRecord { id: id.clone(), ..IncidentRecord::new(finding, at) }))
    }

    /// Finds the record about unreachable hosts that explains this finding. A host that is back but has yet to
    /// start its node looks like a crash.
    pub(super) fn index_of_returning_host(&self, finding: &Finding) -> Option<usize> {
        // During a blackout, any open record about unreachable hosts explains a crash that began later. A monitor that
        // lost power too never saw the first returning hosts as unreachable, so `is_host_back` would miss them.
        let follows_blackout =
            self.blackout.as_ref().is_some_and(|blackout| finding.since > blackout.from + FLICKER);
        self.tracked.iter().rposition(|tracked| {
            let is_open = tracked.record.cause == Some(Cause::Unreachable) && tracked.end().is_none();
            tracked.is_host_back(finding) || (is_open && follows_blackout && finding.cause == Cause::Crashed)
        })
    }

    /// Updates or opens the record of one of this round's incidents, and adds lines to its timeline.
    fn record_incident(&mut self, incident: &Incident, round: &Round, daemon: Option<&Daemon>) {
        let finding = &incident.finding;
        let at = round.view.at;
        let has_audit = daemon.is_some();
        let Some(id) = &incident.id else { return };
        let Some(index) = self.find_or_open(id, finding, at) else { return };
        if let Some(other) = round.view.daemons_id(finding.subject()).filter(|id| self.is_unused_id(id)) {
            self.tracked[index].record.add_id(&other);
        }

        let tracked = &mut self.tracked[index];
        tracked.seen_at = at;
        // This round shows the fault, so drop a pending `Resolved`. Drop a pending repair only if it is older than
        // `FLICKER`: right after a repair, a round may still show the old fault.
        tracked.pending_end.take_if(|end| end.outcome == IncidentOutcome::Resolved || at > end.at + FLICKER);
        if incident.stops_service {
            tracked.meter.blamed_outage_from = self.availability.last_span().map(|span| span.from);
        }
        tracked.update_name(incident, &round.view);

        let record = &mut tracked.record;
        record.started_at = record.started_at.min(finding.since);
        if round.reopened.contains(id) {
            record.ended_at = None;
            record.outcome = IncidentOutcome::Ongoing;
        }

        let mut notes =
            vec![(EntryKind::Detection, format!("The monitor detected it: {}", incident.summary))];
        notes.extend(incident.symptoms.iter().map(|symptom| (EntryKind::Symptom, symptom.clone())));
        if !has_audit && let Some(status) = &incident.repair {
            notes.push((EntryKind::Repair, status.clone()));
        }
        if incident.needs_operator {
            record.instruction = Some(incident.instruction.clone());
            notes.push((EntryKind::Operator, "An operator is needed".into()));
        }
        self.entries.extend(notes.into_iter().filter_map(|(kind, text)| tracked.note_once(at, kind, text)));
    }

    /// Adds a node's comparison to the newest record that lacks it, unless the comparison predates that incident.
    fn record_divergence(&mut self, divergence: Divergence) {
        let mut records = self.tracked.iter_mut().map(|tracked| &mut tracked.record);
        if let Some(record) =
            records.rfind(|record| super::divergences::lacks_comparison(record, &divergence.node))
            && divergence.compared_at >= record.started_at - FLICKER
        {
            record.divergences.push(divergence);
        }
    }

    /// Opens and ends a record for each notable outage that is over, and that no incident was charged with.
    fn record_unexplained_outages(&mut self, at: Timestamp) {
        // Skip the newest span, which still lasts. Wait `MARGIN` after an outage, so that an incident can claim it.
        let spans =
            self.availability.spans().iter().rev().skip(1).take_while(|span| span.to > self.checked_until);
        let ended_outages: Vec<_> = spans
            .filter(|span| span.state == ServiceState::NotServing && span.to + MARGIN <= at)
            .copied()
            .collect();

        for outage in ended_outages {
            self.checked_until = self.checked_until.max(outage.to);
            let is_charged = self.tracked.iter().any(|tracked| {
                tracked.meter.outages_charged_until > outage.from && tracked.record.started_at <= outage.to
            });
            if !is_charged && outage.to.duration_since(outage.from) >= MIN_NOTABLE_OUTAGE {
                let evidence =
                    vec!["no task was accepted, and that ended before a cause was confirmed".into()];
                let index = self.open(
                    &Finding::first_seen(Cause::Unknown, Vec::new(), evidence, outage.from),
                    outage.to,
                    None,
                );
                self.tracked[index].record.end(outage.to, IncidentOutcome::Resolved);
            }
        }
    }
}
