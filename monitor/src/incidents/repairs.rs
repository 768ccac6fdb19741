//! PURE. Adds the daemon's repairs and the nodes' self-repairs to the records. A repair may be over before the monitor
//! has confirmed the incident, so both kinds of repair can open a record.
//!
//! The *audit* is a daemon's log of what it saw and did. Three similar things occur here:
//!
//! - A *record* is the monitor's lasting account of one incident.
//! - An *entry* is one line of an incident's timeline.
//! - An *event* is one line of the audit (an [`AuditRecord`]). Most events become entries.
//!
//! The recorder finds and opens records by a [`Finding`]. So this module makes a finding from each event, check-in or
//! log line, although no detector has reported it. A `usize` that a method takes or returns is an index into
//! `Recorder::tracked`.

use super::{EntryKind, IncidentOutcome, MARGIN, NodeLine, Recorder, TimelineEntry};
use crate::daemon::Daemon;
use api::report::LogEvent;
use jiff::{SignedDuration, Timestamp};
use program::capital;
use std::collections::BTreeSet;
use triage::evidence::daemon_api::AuditRecord;
use triage::evidence::report::seconds_between;
use triage::fault::finding::overlap;
use triage::ledger::{End, REMEMBERED_SECONDS};
use triage::{Cause, ClusterView, Detail, FaultKind, Finding};

/// Crashes that daemons report within this time of each other belong to one incident.
const SAME_CRASH_WINDOW: SignedDuration = SignedDuration::from_secs(2);
/// The most timeline entries that [`KnownEntries`] holds.
const MAX_KNOWN: usize = crate::history::MAX_ENTRIES;

/// The time, kind and text of the newest timeline entries. The audit and the nodes' logs are read repeatedly, and this
/// set keeps an entry from being added twice.
#[derive(Debug, Default)]
pub(super) struct KnownEntries {
    keys: BTreeSet<EntryKey>,
}

/// Identifies a timeline entry. Keys sort by time first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct EntryKey {
    at: Timestamp,
    kind: u8,
    /// None stands for any text.
    text: Option<String>,
}

impl EntryKey {
    fn with_any_text(entry: &TimelineEntry) -> Self {
        EntryKey { at: entry.at, kind: entry.kind as u8, text: None }
    }
}

impl KnownEntries {
    /// Remembers stored entries by time and kind alone, because another version may have worded them differently.
    pub(super) fn from_stored(entries: &[TimelineEntry]) -> Self {
        KnownEntries { keys: entries.iter().map(EntryKey::with_any_text).collect() }
    }

    /// Remembers the entry, and returns whether it is new.
    fn insert(&mut self, entry: &TimelineEntry) -> bool {
        let stored_key = EntryKey::with_any_text(entry);
        if self.keys.contains(&stored_key) {
            return false;
        }
        let key = EntryKey { text: Some(entry.text.clone()), ..stored_key };
        if !self.keys.insert(key.clone()) {
            return false;
        }
        if self.keys.len() <= MAX_KNOWN {
            return true;
        }

        // The set is full. If the entry is itself the oldest, it may have been seen and dropped before, so it does not
        // count as new.
        let dropped = self.keys.pop_first();
        dropped != Some(key)
    }
}

impl Recorder {
    /// Records the repairs in the daemon's audit, or in the check-ins if there is no audit, and those in the nodes' log
    /// `lines`.
    pub(super) fn record_repairs(&mut self, view: &ClusterView, daemon: Option<&Daemon>, lines: &[NodeLine]) {
        match daemon {
            Some(daemon) => {
                // The daemon lists its newest event first.
                for event in daemon.records.iter().rev() {
                    self.record_event(event);
                }
                for alert in daemon.records.iter().rev().filter_map(|event| event.alert.as_ref()) {
                    self.record_alert(alert);
                }
            }
            None => self.record_check_ins(view),
        }

        for node_line in lines.iter().filter(|node_line| LogEvent::SelfRepair.is_in(&node_line.line)) {
            self.record_self_repair(node_line);
        }
        for node_line in lines.iter().filter(|node_line| LogEvent::LossAccepted.is_in(&node_line.line)) {
            self.record_accepted_loss(node_line);
        }
    }

    /// Notes that an operator has accepted a loss of history. One acceptance ends the incidents of all nodes, so
    /// the entry is added to every `DatabaseDegraded` incident of that time.
    fn record_accepted_loss(&mut self, NodeLine { node, line }: &NodeLine) {
        let done = line.fields.get("done").map_or("", String::as_str);
        let entry = TimelineEntry::new(
            line.at,
            EntryKind::Repair,
            format!("Not repaired: on {node}, an operator {done}"),
        );
        if self.known_entries.insert(&entry) {
            let affected = self.tracked.iter().map(|tracked| &tracked.record).filter(|record| {
                record.kind == FaultKind::DatabaseDegraded
                    && record.started_at <= line.at
                    && record.ended_at.is_none_or(|end| line.at <= end + MARGIN)
            });
            self.entries.extend(affected.map(|record| entry.clone().for_incident(record)));
        }
    }

    /// Finds the newest record that the finding continues.
    pub(super) fn find_continued_record(&self, finding: &Finding) -> Option<usize> {
        self.tracked.iter().rposition(|tracked| tracked.recorded().is_continued_by(finding))
    }

    /// Finds the record that a daemon's finding belongs to. A crash may also belong to a record with another cause:
    ///
    /// - The monitor recorded a hang, but the node was only slow to start after the crash. This corrects the record's
    ///   cause.
    /// - The monitor recorded unreachable hosts, and one of them is back but has yet to start its node. This does not
    ///   apply if a drill caused the crash.
    fn find_or_correct_record(&mut self, finding: &Finding, is_drill: bool) -> Option<usize> {
        if let Some(index) = self.find_continued_record(finding) {
            return Some(index);
        }
        if let Some(index) =
            self.tracked.iter().rposition(|tracked| tracked.recorded().was_slow_start(finding))
        {
            self.tracked[index].record.update_from_finding(finding);
            return Some(index);
        }
        if is_drill { None } else { self.index_of_returning_host(finding) }
    }

    /// Records the crashes and hangs that the daemons report when they check in with the nodes. If the monitor
    /// can't read the audit, only those check-ins reveal a quick restart.
    fn record_check_ins(&mut self, view: &ClusterView) {
        for repair in view.repairs() {
            if repair.in_hand && repair.cause == Cause::Crashed.as_str() {
                let evidence = "the recovery daemon found its process gone";
                self.record_reported_fault(view, Cause::Crashed, &repair.nodes, evidence);
            }
        }

        // A daemon reports a hang after a single missed answer, which the network could cause too. So believe only the
        // node's own daemon, which can see the node's process.
        for (daemon, incident) in view.held_incidents() {
            if incident.cause == Cause::Hung.as_str()
                && incident.nodes.iter().all(|node| view.guards(daemon, node))
            {
                self.record_reported_fault(view, Cause::Hung, &incident.nodes, incident.evidence.as_str());
            }
        }
    }

    /// Makes sure that a record covers a fault from a daemon's check-in.
    fn record_reported_fault(&mut self, view: &ClusterView, cause: Cause, nodes: &[String], evidence: &str) {
        // Take a recent outage that no incident explains as the fault's first sign.
        let since = self.start_of_last_outage(view.at - MARGIN).unwrap_or(view.at);
        let finding = Finding::first_seen(cause, nodes.to_vec(), vec![evidence.to_owned()], since);

        // A check-in still names an incident for some seconds after its end, so a record that has just ended counts
        // too.
        let is_recorded = self.tracked.iter().map(|tracked| &tracked.record).any(|record| {
            record.kind == finding.kind
                && record.covers(&finding)
                && record.ended_at.is_none_or(|end| view.at <= end + MARGIN)
        });
        if is_recorded {
            return;
        }

        // Search as if the fault had begun `SAME_CRASH_WINDOW` ago. Then it also joins the record of another node's
        // crash that has ended within that time.
        let backdated = Finding { since: view.at - SAME_CRASH_WINDOW, ..finding.clone() };
        let is_drill = view.drill().is_some();
        let index = match self.find_or_correct_record(&backdated, is_drill) {
            Some(index) => index,
            None => self.open(&finding, view.at, view.daemons_id(finding.subject()).as_ref()),
        };
        self.tracked[index].record.add_nodes(&finding);
    }

    /// Adds a new event to the timeline, and opens, updates or ends the record of its incident.
    fn record_event(&mut self, event: &AuditRecord) {
        let Some(entry) = entry_of(event) else { return };
        if !self.known_entries.insert(&entry) {
            return;
        }
        let Some(kind) = FaultKind::parse(&event.kind) else {
            // The event names no known kind of fault, so it belongs to no incident. A pause is an example.
            self.entries.push(entry);
            return;
        };

        let at = entry.at;
        let finding = finding_of(event, kind, at);
        let Some(index) = self.find_or_open_for_event(event, &finding, at) else { return };
        self.update_from_event(index, event, &finding, at);
        self.record_trigger(index, event, at);
        self.entries.push(entry.for_incident(&self.tracked[index].record));
        self.follow_repair(index, event, kind, at);
    }

    /// Notes what set the event's step off, unless the step before it had the same trigger.
    fn record_trigger(&mut self, index: usize, event: &AuditRecord, at: Timestamp) {
        let record = &mut self.tracked[index].record;
        if let Some(trigger) = &event.trigger
            && record.trigger != event.trigger
        {
            record.trigger = Some(trigger.clone());
            let entry = TimelineEntry::new(at, EntryKind::Repair, format!("Triggered by {trigger}"));
            self.entries.push(entry.for_incident(record));
        }
    }

    /// Finds the record of the event's incident, or opens one if the event is important enough.
    fn find_or_open_for_event(
        &mut self,
        event: &AuditRecord,
        finding: &Finding,
        at: Timestamp,
    ) -> Option<usize> {
        if let Some(index) = self.tracked.iter().rposition(|tracked| tracked.record.has_id(&event.id)) {
            return Some(index);
        }

        // The event names the incident that the daemon's ledger has joined it to.
        let named = self.tracked.iter().rposition(|tracked| {
            // The monitor may have found the fault to be over, and would then give one on another node a new record.
            let is_on_its_nodes = finding.nodes.iter().all(|node| tracked.record.nodes.contains(node));
            let is_current = |end: End| {
                !end.is_repaired && is_on_its_nodes && seconds_between(end.at, at) < REMEMBERED_SECONDS
            };
            tracked.record.id == event.incident
                && tracked.recorded().may_describe(finding)
                && tracked.end().is_none_or(is_current)
        });
        if named.is_some() {
            return named;
        }

        let is_drill = !event.drill.is_empty();
        if let Some(index) = self.find_or_correct_record(finding, is_drill) {
            return Some(index);
        }

        // A daemon's plans rest on no memory. So while a known fault pauses, they take its outages for unexplained.
        let explaining = self.tracked.iter().rposition(|tracked| {
            tracked.end().is_none() && explains_outage(tracked.record.cause, finding.kind, &event.cause)
        });
        if explaining.is_some() {
            return explaining;
        }

        if opens_record(event, finding) { Some(self.open(finding, at, Some(&event.incident))) } else { None }
    }

    /// Adds the event's ids, nodes and times to the record.
    fn update_from_event(&mut self, index: usize, event: &AuditRecord, finding: &Finding, at: Timestamp) {
        // An event has two ids: `incident` names the incident, and `id` names the daemon's plan to repair it. Both
        // should lead to the record.
        let is_incident_id_unused = self.is_unused_id(&event.incident);
        let record = &mut self.tracked[index].record;
        if is_incident_id_unused {
            record.add_id(&event.incident);
        }
        if event.is_of_fault() {
            record.add_id(&event.id);
        }

        record.add_trace(&event.trace_id);
        record.mark_as_drill(&event.drill);
        record.add_nodes(finding);
        record.started_at = record.started_at.min(finding.since);
        record.detected_at = record.detected_at.min(at);
    }

    /// Remembers that the daemon has taken a step against the incident, or reports the incident's end if the event
    /// says that the fault is over. `kind` is the kind of fault that the event is about.
    fn follow_repair(&mut self, index: usize, event: &AuditRecord, kind: FaultKind, at: Timestamp) {
        let tracked = &mut self.tracked[index];

        // The restart of one node must not end an incident about unreachable hosts, because other hosts may still
        // be down.
        if tracked.record.cause == Some(Cause::Unreachable) && kind == FaultKind::ProcessCrash {
            return;
        }

        // The record may have gone on to other nodes.
        let nodes = &tracked.record.nodes;
        if !nodes.is_empty() && !event.nodes.is_empty() && !overlap(nodes, &event.nodes) {
            return;
        }

        // The end of one outage is not the end of its cause.
        if explains_outage(tracked.record.cause, kind, &event.cause) {
            return;
        }

        if event.phase == "intent" && tracked.record.kind == kind {
            tracked.naming.daemon_has_acted = true;
        }
        match event.outcome.as_str() {
            "repaired" => tracked.report_end(at, IncidentOutcome::Repaired),
            "gone" => tracked.report_end(at, IncidentOutcome::Resolved),
            _ => {}
        }
    }

    /// Adds a node's log line about a self-repair to the timeline, and reports the end of the incident that was
    /// repaired.
    fn record_self_repair(&mut self, NodeLine { node, line }: &NodeLine) {
        let field = |name| line.fields.get(name).map_or("", String::as_str);
        let (cause, action) = if field("part") == "snapshot" {
            (Cause::LogDamaged, "repaired itself")
        } else {
            (Cause::DatabaseDamaged, "rebuilt its database")
        };
        let entry =
            TimelineEntry::new(line.at, EntryKind::SelfRepair, format!("{node} {action}: {}", field("done")));
        if !self.known_entries.insert(&entry) {
            return;
        }

        let finding = Finding::first_seen(cause, vec![node.clone()], vec![entry.text.clone()], line.at);
        let index = if let Some(index) = self.find_continued_record(&finding) {
            index
        } else if let Some(index) = self.find_reason_for_rebuild(node, line.at) {
            // The rebuild is only a part of that incident, so it does not end the incident.
            self.entries.push(entry.for_incident(&self.tracked[index].record));
            return;
        } else if field("damaged") == "false" {
            // The database was only behind and not damaged, so add the entry without opening a record.
            self.entries.push(entry);
            return;
        } else {
            self.open(&finding, line.at, None)
        };

        self.tracked[index].report_end(line.at, IncidentOutcome::SelfRepaired);
        self.entries.push(entry.for_incident(&self.tracked[index].record));
    }

    /// Finds the record of another incident that made `node` rebuild its database at the time `at`. A node also
    /// rebuilds its database after a full disk, or after its state was replaced.
    fn find_reason_for_rebuild(&self, node: &String, at: Timestamp) -> Option<usize> {
        self.tracked.iter().rposition(|tracked| {
            let record = &tracked.record;
            let leads_to_rebuild = matches!(
                record.kind,
                FaultKind::ResourceExhaustion
                    | FaultKind::StateDivergence
                    | FaultKind::LogCorruption
                    | FaultKind::SplitBrain
            );
            leads_to_rebuild
                && record.nodes.contains(node)
                && record.ended_at.is_none_or(|end| at <= end + MARGIN)
        })
    }
}

/// Describes the fault of an event at the time `at` as a finding.
fn finding_of(event: &AuditRecord, kind: FaultKind, at: Timestamp) -> Finding {
    let cause = Cause::parse(&event.cause).unwrap_or(Cause::Unknown);
    // The event that ends a fault says how long ago the daemon first saw that fault.
    let took_ms = event.took_ms.and_then(|ms| u32::try_from(ms).ok()).unwrap_or(0);
    let since = at - SignedDuration::from_millis(took_ms.into());
    Finding {
        kind,
        detail: event.resembles.map_or(Detail::None, Detail::Resembles),
        ..Finding::first_seen(cause, event.nodes.clone(), event.evidence.clone(), since)
    }
}

/// Whether an event of this kind and cause is about an unexplained outage, and a record's cause can explain that.
fn explains_outage(record_cause: Option<Cause>, kind: FaultKind, event_cause: &str) -> bool {
    let is_unexplained = Cause::parse(event_cause).is_none_or(|cause| cause == Cause::Unknown);
    kind == FaultKind::ServiceOutage
        && is_unexplained
        && record_cause.is_some_and(|cause| cause.explains(Cause::Unknown))
}

/// Whether the event opens a record if its incident has none yet.
fn opens_record(event: &AuditRecord, finding: &Finding) -> bool {
    match event.phase.as_str() {
        // The daemon takes a step, or needs an operator.
        "intent" | "needs_person" => true,
        // The daemon has confirmed a fault. A node that was stopped on purpose is not worth a record.
        "seen" => finding.titled_as() != Some(Cause::Stopped),
        _ => false,
    }
}

/// Converts an event into an entry of the timeline. Returns none for the daemon's internal bookkeeping.
fn entry_of(event: &AuditRecord) -> Option<TimelineEntry> {
    let detail = &event.detail;
    let nodes = event.nodes.join(", ");
    let on_nodes = if nodes.is_empty() { nodes } else { format!(" ({nodes})") };

    // The phase `brake` is a pause or its end. `by` names the operator, and is empty if the daemon acted by itself.
    let (kind, text) = match (event.phase.as_str(), event.outcome.as_str()) {
        ("seen", _) => (EntryKind::Detection, format!("The recovery daemon confirmed it{on_nodes}")),
        ("intent", _) => (EntryKind::Repair, format!("Step: {detail}")),
        ("denied" | "needs_person", _) => (EntryKind::Repair, format!("Held back{on_nodes}: {detail}")),
        ("outcome", "gone") => (EntryKind::Repair, format!("The fault is gone{on_nodes}: {detail}")),
        ("outcome", outcome) => (EntryKind::Repair, format!("{}{on_nodes}: {detail}", capital(outcome))),
        ("brake", _) if event.on == Some(true) => {
            // `detail` has every operator's pause, so it is the fallback for a record that does not tell them apart.
            let text = match &event.own_pause {
                Some(own) if own.has_ended => format!("Resumed, but automatic repair stays paused: {detail}"),
                Some(own) => format!("Paused automatic repair: {}", own.reason()),
                None => format!("Paused automatic repair: {detail}"),
            };
            (EntryKind::Operator, text)
        }
        ("brake", _) if event.by.is_empty() => {
            (EntryKind::Operator, format!("Automatic repair is on: {detail}"))
        }
        ("brake", _) => (EntryKind::Operator, "Resumed automatic repair".into()),
        ("config", _) if !event.by.is_empty() => (EntryKind::Operator, capital(detail)),
        ("acknowledged", _) => (EntryKind::Operator, "Took over from the recovery daemon".into()),
        ("cleared", _) if !event.by.is_empty() => {
            (EntryKind::Operator, "Asked the recovery daemon to try again".into())
        }
        _ => return None,
    };

    Some(TimelineEntry {
        by: Some(event.by.clone()).filter(|by| !by.is_empty()),
        is_repaired: event.phase == "outcome" && event.outcome == "repaired",
        is_order: event.phase == "brake",
        ..TimelineEntry::new(event.time()?, kind, text)
    })
}
