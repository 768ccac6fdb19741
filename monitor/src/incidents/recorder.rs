//! PURE. Keeps a record of each incident in the ledger, and of incidents that ended before any round confirmed them.
//!
//! The *ledger* (`triage::ledger`) follows incidents from round to round, and gives them their ids. The records are fed
//! back into the ledger, so an incident keeps its id when the monitor restarts.
//!
//! - To *save* a record is to return it in [`Changes`], which the caller writes to the monitor's database.
//! - An *entry* is one line of an incident's timeline. A *note* is an entry that the monitor itself writes.
//! - A *span* is a stretch of time in which the service was in one state. An *outage* is a span in which the cluster
//!   was not serving.
//! - To *charge* an outage to an incident is to add it to that incident's impact.
//! - An end is *pending* from the time when it is reported until it is written into the record. That happens at the
//!   end of the round, or later if a node is still copying its history of tasks.
//! - A *blackout* is a time in which the monitor saw no node.
//!
//! A `usize` that a method takes or returns is an index into `Recorder::tracked`.

use super::availability::{Availability, DAY, resolution_seconds};
use super::blackout::Blackout;
use super::ending::PendingEnd;
use super::impact::{ImpactMeter, Refusals};
use super::log_capture::LogCapture;
use super::naming::NamingState;
use super::repairs::KnownEntries;
use super::{
    AlertingSetup, Changes, EntryKind, IncidentOutcome, IncidentRecord, MARGIN, NodeLine, TimelineEntry,
};
use crate::daemon::Daemon;
use api::divergence::Divergence;
use api::run::RunRecord;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use triage::evidence::cluster_view::ServiceState;
use triage::evidence::report::seconds_between;
use triage::ledger::{Accounts, End, OBSERVER_LAG, REMEMBERED_SECONDS, Stored, new_id};
use triage::observer::Round;
use triage::{Cause, ClusterView, FaultKind, Finding, Incident, Severity};

/// The most records that are kept in memory.
pub const MAX_RECENT: usize = 1_000;
/// The time between two saves of values that only grow, such as the length of an outage.
const SAVE_EVERY: SignedDuration = SignedDuration::from_secs(2);
/// An outage this long is an incident, even if it ends before anything has named a cause.
const MIN_NOTABLE_OUTAGE: SignedDuration = SignedDuration::from_secs(2);
/// The most notes in one timeline.
const MAX_NOTES: usize = 40;

/// What the recorder needs in addition to the round.
#[derive(Debug, Default)]
pub struct Inputs<'a> {
    /// The recovery daemon's last answer, if it answers.
    pub daemon: Option<&'a Daemon>,
    /// The daemons' receivers, and whether all daemons record their alerts.
    pub alerting: AlertingSetup,
    /// Log lines since the last round.
    pub lines: Vec<NodeLine>,
    /// What operators did on the pages since the last round.
    pub actions: Vec<TimelineEntry>,
    /// The results of comparisons between a diverged node's data and another node's data.
    pub divergences: Vec<Divergence>,
    /// The newest runs.
    pub runs: &'a [RunRecord],
}

/// A record, and what is needed to continue it.
#[derive(Debug)]
pub(super) struct TrackedIncident {
    pub(super) record: IncidentRecord,
    /// The record as it was last saved. None until the first save.
    saved: Option<Arc<IncidentRecord>>,
    /// The time of the last round that showed the incident.
    pub(super) seen_at: Timestamp,
    /// An end that was reported, and is not in the record yet.
    pub(super) pending_end: Option<PendingEnd>,
    /// Charges outages and refused submissions to the record.
    pub(super) meter: ImpactMeter,
    /// Decides whether the record may take another cause or other nodes.
    pub(super) naming: NamingState,
    /// The texts that the timeline already has. Only their letters are kept, so that a note counts as a repeat even if
    /// its numbers have changed.
    noted: BTreeSet<String>,
}

/// The text without its digits, spaces and punctuation.
fn letters_of(text: &str) -> String {
    text.replace(|c: char| !c.is_alphabetic(), "")
}

/// Recovers the pending end of a saved record from its `timeline`, because pending ends are not saved.
///
/// A node's self-repair reports the end of an incident about its corrupt database. So if such an incident is still
/// open although its timeline has a self-repair, its end was pending.
fn recover_pending_end(record: &IncidentRecord, timeline: &[&TimelineEntry]) -> Option<PendingEnd> {
    if record.ended_at.is_some() || record.kind != FaultKind::DatabaseCorruption {
        return None;
    }
    let self_repair = timeline.iter().find(|entry| entry.kind == EntryKind::SelfRepair)?;
    Some(PendingEnd { at: self_repair.at, outcome: IncidentOutcome::SelfRepaired })
}

impl TrackedIncident {
    /// Continues a record that the previous monitor saved. `entries` has the timelines of all incidents.
    fn restore(record: Arc<IncidentRecord>, entries: &[TimelineEntry], now: Timestamp) -> Self {
        let timeline: Vec<&TimelineEntry> =
            entries.iter().filter(|entry| entry.incident.as_ref() == Some(&record.id)).collect();
        TrackedIncident {
            record: (*record).clone(),
            seen_at: record.started_at,
            pending_end: recover_pending_end(&record, &timeline),
            saved: Some(record),
            meter: ImpactMeter::resuming(now),
            naming: NamingState::default(),
            noted: timeline.iter().map(|entry| letters_of(&entry.text)).collect(),
        }
    }

    /// Returns a note for the timeline, unless it repeats an earlier one or the timeline has `MAX_NOTES` already.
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

    /// Copies what outlasts the incident's end until the ledger closes it: its alerts, and its cooling.
    fn follow_ledger(&mut self, round: &Round) {
        let record = &mut self.record;
        let unclosed = round.unclosed.iter().find(|incident| incident.id == record.id);
        record.escalations = unclosed.map(|incident| incident.escalations.clone()).unwrap_or_default();
        record.is_cooling = record.outcome == IncidentOutcome::Resolved && unclosed.is_some();
    }

    /// Marks an open incident as a drill if the announced drill explains it, and returns a note that says so.
    fn mark_if_drill(&mut self, view: &ClusterView) -> Option<TimelineEntry> {
        let record = &mut self.record;
        if record.ended_at.is_some() {
            return None;
        }

        let drill = view.drill().filter(|drill| drill.explains(record.kind.as_str(), &record.nodes))?;
        record.mark_as_drill(&drill.id);
        self.note_once(self.record.started_at, EntryKind::Operator, program::capital(&drill.to_string()))
    }

    /// The incident's end. None while the incident is open.
    ///
    /// Until the record is first saved, a pending end counts too. In a single round, a daemon may report one short
    /// incident, its end, and a second incident. If the first one still looked open, the second would be merged into it.
    pub(super) fn end(&self) -> Option<End> {
        let pending = if self.saved.is_none() { self.pending_end.map(|end| end.at) } else { None };
        Some(End {
            at: self.record.ended_at.or(pending)?,
            is_repaired: self.record.outcome != IncidentOutcome::Resolved,
        })
    }

    /// Whether the record is new, or has changed since its last save in more than the values that only grow.
    fn has_changed_state(&self) -> bool {
        let Some(saved) = &self.saved else { return true };
        let record = &self.record;
        saved.ended_at != record.ended_at
            || saved.outcome != record.outcome
            || saved.is_cooling != record.is_cooling
            || saved.cause != record.cause
            || saved.nodes != record.nodes
            || saved.drill != record.drill
            || saved.escalations != record.escalations
    }

    /// Whether the record differs in anything from its last save.
    fn has_unsaved_changes(&self) -> bool {
        self.saved.as_deref() != Some(&self.record)
    }

    /// Remembers the record as saved, and returns the copy to write to the database.
    fn save(&mut self) -> Arc<IncidentRecord> {
        let copy = Arc::new(self.record.clone());
        self.saved = Some(copy.clone());
        copy
    }
}

/// The records of the last 24 hours.
#[derive(Debug, Default)]
pub struct Recorder {
    pub(super) tracked: Vec<TrackedIncident>,
    pub(super) known_entries: KnownEntries,
    /// The timeline entries of this round, which are not saved yet.
    pub(super) entries: Vec<TimelineEntry>,
    pub(super) availability: Availability,
    pub(super) refusals: Refusals,
    /// The last blackout, until it is clear whether it was an outage.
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
    /// Restores the recorder from what the previous monitor saved.
    pub fn restore(stored: Changes, interval: SignedDuration, now: Timestamp) -> Self {
        let oldest_first = stored.records.into_iter().rev();
        let tracked = oldest_first.map(|record| TrackedIncident::restore(record, &stored.entries, now));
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

    /// What the ledger needs in order to recognize an incident: the recent records, and the daemon's claims.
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
                project: record.project().map(str::to_owned),
                end: tracked.end(),
                escalations: record.escalations.clone(),
            }
        });
        Accounts {
            claims: daemon.map(Daemon::claims).unwrap_or_default(),
            stored: stored.collect(),
            host_facts: Vec::new(),
        }
    }

    /// Updates the records from a round, and returns what has to be saved.
    pub fn record_round(&mut self, round: &Round, inputs: Inputs<'_>) -> Changes {
        let view = &*round.view;
        let at = view.at;

        // Add what each source says to the records and their timelines.
        let span_began = self.record_service_state(view);
        self.refusals.update(view);
        self.entries.extend(inputs.actions);
        for incident in round.incidents.iter().filter(|incident| incident.finding.severity > Severity::Info) {
            self.record_incident(incident, round, inputs.daemon);
        }
        self.record_repairs(view, inputs.daemon, &inputs.lines);
        for divergence in inputs.divergences {
            self.record_divergence(divergence);
        }
        let blackout_outage = self.track_blackout(view, inputs.runs);
        self.record_unexplained_outages(at);
        self.record_alerting_setup(&inputs.alerting, at);

        // End the records that are over, and collect the records and spans to save.
        let is_save_due =
            span_began || blackout_outage.is_some() || at.duration_since(self.saved_at).abs() >= SAVE_EVERY;
        let mut records = Vec::new();
        for index in 0..self.tracked.len() {
            self.update_drill_and_end(index, round);
            self.tracked[index].follow_ledger(round);
            records.extend(self.update_impact_and_save(index, view, inputs.runs, is_save_due));
        }

        let mut spans = Vec::from_iter(blackout_outage);
        if is_save_due {
            self.saved_at = at;
            // Save the last span. If it has just begun, also save the span before it, whose end has moved.
            let changed_count = if span_began { 2 } else { 1 };
            spans.extend(self.availability.spans().iter().rev().take(changed_count));
        }

        self.drop_old_records(at);
        Changes {
            records,
            spans,
            entries: std::mem::take(&mut self.entries),
            lines: self.logs.select(inputs.lines, inputs.daemon.map(|daemon| &daemon.records[..]), at),
        }
    }

    /// Marks the record if a drill explains it, and ends it if its incident is over.
    fn update_drill_and_end(&mut self, index: usize, round: &Round) {
        let view = &*round.view;
        let tracked = &mut self.tracked[index];
        self.entries.extend(tracked.mark_if_drill(view));

        if round.closed.contains(&tracked.record.id) {
            tracked.report_end(view.at, IncidentOutcome::Resolved);
        }
        let is_unsaved = tracked.saved.is_none();
        self.entries.extend(tracked.apply_pending_end(view, is_unsaved));
    }

    /// Updates the record's impact, and returns the record if it has to be saved in this round.
    ///
    /// A change of state is saved at once. Values that only grow wait until a save is due.
    fn update_impact_and_save(
        &mut self,
        index: usize,
        view: &ClusterView,
        runs: &[RunRecord],
        is_save_due: bool,
    ) -> Option<Arc<IncidentRecord>> {
        let tracked = &mut self.tracked[index];
        let has_changed_state = tracked.has_changed_state();
        if has_changed_state {
            // Only a limited number of log lines is kept per period. Begin a new period, so that the lines about this
            // change are kept.
            self.logs.renew_budget(view.at);
        }

        // Keep updating the impact until shortly after the end, because the outage may outlast the incident.
        let record = &mut tracked.record;
        if has_changed_state || record.ended_at.is_none_or(|end| view.at <= end + MARGIN + self.interval) {
            record.add_preceding_changes(view);
            tracked.meter.charge(record, &self.availability, &self.refusals, runs);
        }

        let must_save = has_changed_state || (is_save_due && tracked.has_unsaved_changes());
        must_save.then(|| tracked.save())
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

    /// Adds an entry to the timeline if the state of the service has changed. Returns whether a span began.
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

            // If the service has returned, use the time of this round. The entry about the election that brought the
            // service back has that time too.
            let at = if span.state.accepts_tasks() { view.at } else { span.from };
            // The headline stays the same while outages come and go, but the timeline lists each of them.
            let text =
                if view.service.intermittent { view.service.state.title() } else { &view.service.headline };
            self.entries.push(TimelineEntry {
                service: Some(view.service.state),
                work_stalled: view.service.work_stalled,
                ..TimelineEntry::new(at, EntryKind::Service, text)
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
        let id = new_id(finding, daemons_id, |id| self.is_unused_id(id));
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

    /// Finds or opens the record that the ledger's incident `id` should update.
    ///
    /// Returns none if the incident is only a returning host (see `index_of_returning_host`) whose record is still
    /// open. That record then gets `id` as an additional id, and must not be updated from the finding.
    fn find_or_open(&mut self, id: &String, finding: &Finding, at: Timestamp) -> Option<usize> {
        if let Some(index) = self.tracked.iter().rposition(|tracked| tracked.record.id == *id) {
            return Some(index);
        }
        if let Some(index) = self.index_of_returning_host(finding)
            && self.tracked[index].end().is_none()
        {
            self.tracked[index].record.add_id(id);
            return None;
        }

        // The incident gets a record of its own. An earlier round may have taken it for a returning host, and added
        // its id to a record about unreachable hosts. Remove the id there, so that it leads to only one record.
        for tracked in &mut self.tracked {
            if tracked.record.cause == Some(Cause::Unreachable) {
                tracked.record.repair_ids.retain(|other| other != id);
            }
        }
        Some(self.track(IncidentRecord { id: id.clone(), ..IncidentRecord::new(finding, at) }))
    }

    /// If the finding is only a returning host, finds the record about that host's being unreachable.
    ///
    /// A *returning host* was unreachable and is back, but has yet to start its node. That looks like a crash of the
    /// node, but is a part of the same incident.
    pub(super) fn index_of_returning_host(&self, finding: &Finding) -> Option<usize> {
        // `has_host_back` recognizes only hosts that the monitor saw as unreachable. If the monitor lost power too, some
        // hosts may have returned before the monitor did. A crash that began after the start of such a blackout
        // belongs to any open record about unreachable hosts.
        let follows_blackout = self.blackout.as_ref().is_some_and(|blackout| {
            blackout.monitor_end.is_some() && finding.since > blackout.from + OBSERVER_LAG
        });
        let is_crash_after_blackout = follows_blackout && finding.cause == Cause::Crashed;

        self.tracked.iter().rposition(|tracked| {
            let is_open_and_unreachable =
                tracked.record.cause == Some(Cause::Unreachable) && tracked.end().is_none();
            tracked.recorded().has_host_back(finding) || (is_crash_after_blackout && is_open_and_unreachable)
        })
    }

    /// Updates or opens the record of one of this round's incidents, and adds notes to its timeline.
    fn record_incident(&mut self, incident: &Incident, round: &Round, daemon: Option<&Daemon>) {
        let finding = &incident.finding;
        let at = round.view.at;
        let Some(id) = &incident.id else { return };
        let Some(index) = self.find_or_open(id, finding, at) else { return };

        // The daemons may know the incident by another id, which should lead to this record too.
        if let Some(daemons_id) = round.view.daemons_id(finding.subject())
            && self.is_unused_id(&daemons_id)
        {
            self.tracked[index].record.add_id(&daemons_id);
        }

        let tracked = &mut self.tracked[index];
        tracked.seen_at = at;
        // This round shows the fault, so a pending end is wrong and is dropped. The exception is a repair within the
        // last few seconds (`OBSERVER_LAG`), because right after a repair a round may still show the old fault.
        tracked
            .pending_end
            .take_if(|end| end.outcome == IncidentOutcome::Resolved || at > end.at + OBSERVER_LAG);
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
        if incident.needs_person() {
            record.instruction = Some(incident.instruction.clone());
        }

        for (kind, text) in notes_about(incident, daemon) {
            self.entries.extend(tracked.note_once(at, kind, text));
        }
    }

    /// Adds the comparison of a diverged node's data to the newest record that lacks it. A comparison from before that
    /// record's start belongs to an earlier incident, and is ignored.
    fn record_divergence(&mut self, divergence: Divergence) {
        let mut records = self.tracked.iter_mut().map(|tracked| &mut tracked.record);
        if let Some(record) =
            records.rfind(|record| super::divergences::lacks_comparison(record, &divergence.node))
            && divergence.compared_at >= record.started_at - OBSERVER_LAG
        {
            record.divergences.push(divergence);
        }
    }

    /// Opens and ends a record for each notable outage that is over, and that no incident was charged with.
    fn record_unexplained_outages(&mut self, at: Timestamp) {
        // Skip the newest span, which still lasts. Wait `MARGIN` after an outage, because it may yet be charged to an
        // incident.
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
                // No detector has found anything, but a record is always made from a finding. So make one up.
                let evidence =
                    vec!["no task was accepted, and that ended before a cause was confirmed".into()];
                let finding = Finding::first_seen(Cause::Unknown, Vec::new(), evidence, outage.from);
                self.record_past_outage(&finding, outage.to);
            }
        }
    }

    /// Records an unexplained outage that ended at `end`. Outages that follow each other closely share a record.
    fn record_past_outage(&mut self, finding: &Finding, end: Timestamp) {
        let Some(index) = self.find_continued_record(finding) else {
            let index = self.open(finding, end, None);
            self.tracked[index].record.end(end, IncidentOutcome::Resolved);
            return;
        };

        let tracked = &mut self.tracked[index];
        tracked.meter.blamed_outage_from = Some(finding.since);
        if tracked.record.ended_at.is_some_and(|earlier| earlier < end) {
            tracked.record.end(end, IncidentOutcome::Resolved);
        }
    }
}

/// The kind and the text of each note about an incident that this round shows.
fn notes_about(incident: &Incident, daemon: Option<&Daemon>) -> Vec<(EntryKind, String)> {
    if incident.finding.is_probation() {
        return vec![(EntryKind::Detection, incident.account.title.clone())];
    }

    let mut notes = vec![(EntryKind::Detection, format!("The monitor detected it: {}", incident.summary))];
    notes.extend(incident.symptoms.iter().map(|symptom| (EntryKind::Symptom, symptom.clone())));

    // If the daemon answers, the timeline gets the repair's steps from the daemon, and needs no note about them.
    if daemon.is_none()
        && let Some(status) = &incident.repair
    {
        notes.push((EntryKind::Repair, status.clone()));
    }
    if incident.needs_operator {
        notes.push((EntryKind::Operator, "An operator is needed".into()));
    }
    notes
}
