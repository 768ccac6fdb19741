//! PURE. Adds the daemon's repairs and the nodes' self-repairs to the records. A repair may be over before the monitor
//! has confirmed the incident, so both kinds of repair can open a record.
//!
//! The *audit* is a daemon's log of what it saw and did. A `usize` that a method returns is an index into
//! `Recorder::tracked`.

use super::{EntryKind, IncidentOutcome, MARGIN, NodeLine, Recorder, TimelineEntry};
use crate::daemon::Daemon;
use api::report::LogEvent;
use jiff::{SignedDuration, Timestamp};
use program::capital;
use std::collections::BTreeSet;
use triage::evidence::daemon_api::AuditRecord;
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
            Some(daemon) => daemon.records.iter().rev().for_each(|audited| self.record_audited(audited)),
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
    /// the line is added to every `DatabaseDegraded` incident of that time.
    fn record_accepted_loss(&mut self, NodeLine { node, line }: &NodeLine) {
        let done = line.fields.get("done").map_or("", String::as_str);
        let entry = TimelineEntry::new(
            line.at,
            EntryKind::Repair,
            format!("Not repaired: on {node}, an operator {done}"),
        );
        if self.known_entries.insert(&entry) {
            let ended = self.tracked.iter().map(|tracked| &tracked.record).filter(|record| {
                record.kind == FaultKind::DatabaseDegraded
                    && record.started_at <= line.at
                    && record.ended_at.is_none_or(|end| line.at <= end + MARGIN)
            });
            self.entries.extend(ended.map(|record| entry.clone().for_incident(record)));
        }
    }

    /// Finds the newest record of the same kind that the finding continues.
    fn find_continued_record(&self, finding: &Finding) -> Option<usize> {
        self.tracked.iter().rposition(|tracked| {
            tracked.record.kind == finding.kind
                && tracked.record.subject().continuation(tracked.seen_at, tracked.end(), finding).is_some()
                && tracked.record.started_at <= finding.since + MARGIN
        })
    }

    /// Finds the record that a daemon's finding belongs to, even if the monitor has recorded another cause:
    ///
    /// - A hang that was really a slow start after a crash. This corrects the record's cause.
    /// - Unreachable hosts, unless the finding comes from a drill.
    fn find_or_correct_record(&mut self, finding: &Finding, is_drill: bool) -> Option<usize> {
        if let Some(index) = self.find_continued_record(finding) {
            return Some(index);
        }
        if let Some(index) = self.tracked.iter().rposition(|tracked| tracked.was_slow_start(finding)) {
            self.tracked[index].record.update_from_finding(finding);
            return Some(index);
        }
        if is_drill { None } else { self.index_of_returning_host(finding) }
    }

    /// Records the crashes and hangs that the daemons report when they check in with the nodes. If the monitor
    /// can't read the audit, only those check-ins reveal a quick restart.
    fn record_check_ins(&mut self, view: &ClusterView) {
        let crashes =
            view.repairs().filter(|repair| repair.in_hand && repair.cause == Cause::Crashed.as_str());
        let crashes = crashes
            .map(|repair| (Cause::Crashed, &repair.nodes, "the recovery daemon found its process gone"));

        // Count a hang only if the node's own daemon reports it, because a daemon reports a hang after one missed
        // answer.
        let hangs = view.held_incidents().into_iter().filter(|(daemon, incident)| {
            incident.cause == Cause::Hung.as_str()
                && incident.nodes.iter().all(|node| view.guards(daemon, node))
        });
        let hangs = hangs.map(|(_, incident)| (Cause::Hung, &incident.nodes, incident.evidence.as_str()));

        for (cause, nodes, evidence) in crashes.chain(hangs) {
            let since = self.start_of_last_outage(view.at - MARGIN).unwrap_or(view.at);
            let finding = Finding::first_seen(cause, nodes.clone(), vec![evidence.to_owned()], since);
            // A check-in still names an incident for some seconds after its end, so a record that has just ended
            // counts too.
            let is_recorded = self.tracked.iter().map(|tracked| &tracked.record).any(|record| {
                record.kind == finding.kind
                    && record.covers(&finding)
                    && record.ended_at.is_none_or(|end| view.at <= end + MARGIN)
            });
            if is_recorded {
                continue;
            }

            let just_before = Finding { since: view.at - SAME_CRASH_WINDOW, ..finding.clone() };
            let is_drill = view.drill().is_some();
            let related = self.find_or_correct_record(&just_before, is_drill);
            let index = related
                .unwrap_or_else(|| self.open(&finding, view.at, view.daemons_id(finding.subject()).as_ref()));
            self.tracked[index].record.add_nodes(&finding);
        }
    }

    /// Adds a new entry of the audit to the timeline, and opens, updates or ends the record of its incident.
    fn record_audited(&mut self, audited: &AuditRecord) {
        let Some(entry) = entry_of(audited) else { return };
        if !self.known_entries.insert(&entry) {
            return;
        }
        let Some(kind) = FaultKind::parse(&audited.kind) else { return self.entries.push(entry) };

        let cause = Cause::parse(&audited.cause).unwrap_or(Cause::Unknown);
        let took_ms = audited.took_ms.and_then(|ms| u32::try_from(ms).ok()).unwrap_or(0);
        let since = entry.at - SignedDuration::from_millis(took_ms.into());
        let finding = Finding {
            kind,
            detail: audited.resembles.map_or(Detail::None, Detail::Resembles),
            ..Finding::first_seen(cause, audited.nodes.clone(), audited.evidence.clone(), since)
        };

        // An audit entry opens a record if the daemon takes a step, needs an operator, or has confirmed a fault. A node
        // that was only seen to be stopped on purpose opens no record.
        let opens_record = matches!(audited.phase.as_str(), "intent" | "needs_person")
            || (audited.phase == "seen" && finding.titled_as() != Some(Cause::Stopped));
        let is_drill = !audited.drill.is_empty();
        let existing = self
            .tracked
            .iter()
            .rposition(|tracked| tracked.record.has_id(&audited.id))
            .or_else(|| self.find_or_correct_record(&finding, is_drill));
        let index = match existing {
            Some(index) => index,
            None if opens_record => self.open(&finding, entry.at, Some(&audited.incident)),
            None => return,
        };

        let is_incident_id_unused = self.is_unused_id(&audited.incident);
        let record = &mut self.tracked[index].record;
        if is_incident_id_unused {
            record.add_id(&audited.incident);
        }
        if audited.is_of_fault() {
            record.add_id(&audited.id);
        }
        record.add_trace(&audited.trace_id);
        record.mark_as_drill(&audited.drill);
        record.add_nodes(&finding);
        record.started_at = record.started_at.min(since);
        record.detected_at = record.detected_at.min(entry.at);
        let at = entry.at;
        self.entries.push(entry.for_incident(record));

        // The restart of one node must not end an incident about unreachable hosts, because other hosts may still
        // be down.
        if record.cause == Some(Cause::Unreachable) && kind == FaultKind::ProcessCrash {
            return;
        }
        let is_own_step = audited.phase == "intent" && record.kind == kind;
        self.tracked[index].naming.daemon_has_acted |= is_own_step;
        match audited.outcome.as_str() {
            "repaired" => self.tracked[index].report_end(at, IncidentOutcome::Repaired),
            "gone" => self.tracked[index].report_end(at, IncidentOutcome::Resolved),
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
        // A node also rebuilds its database after a full disk, or after its state was replaced. Such a rebuild belongs
        // to the incident that made it necessary, and gets no record of its own.
        let causing_record = self.tracked.iter().map(|tracked| &tracked.record).rfind(|record| {
            matches!(
                record.kind,
                FaultKind::ResourceExhaustion
                    | FaultKind::StateDivergence
                    | FaultKind::LogCorruption
                    | FaultKind::SplitBrain
            ) && record.nodes.contains(node)
                && record.ended_at.is_none_or(|end| line.at <= end + MARGIN)
        });
        let index = match (self.find_continued_record(&finding), causing_record) {
            (Some(index), _) => index,
            (None, Some(causing_record)) => return self.entries.push(entry.for_incident(causing_record)),
            // The database was only behind and not damaged, so add the line without opening a record.
            (None, None) if field("damaged") == "false" => return self.entries.push(entry),
            (None, None) => self.open(&finding, line.at, None),
        };

        self.tracked[index].report_end(line.at, IncidentOutcome::SelfRepaired);
        self.entries.push(entry.for_incident(&self.tracked[index].record));
    }
}

/// Converts an audit record into a line of the timeline. Returns none for the daemon's internal bookkeeping.
fn entry_of(audited: &AuditRecord) -> Option<TimelineEntry> {
    let detail = &audited.detail;
    let nodes = audited.nodes.join(", ");
    let on_nodes = if nodes.is_empty() { nodes } else { format!(" ({nodes})") };

    // The phase `brake` is a pause or its end. `by` names the operator, and is empty if the daemon acted by itself.
    let (kind, text) = match (audited.phase.as_str(), audited.outcome.as_str()) {
        ("seen", _) => (EntryKind::Detection, format!("The recovery daemon confirmed it{on_nodes}")),
        ("intent", _) => (EntryKind::Repair, format!("Step: {detail}")),
        ("denied" | "needs_person", _) => (EntryKind::Repair, format!("Held back{on_nodes}: {detail}")),
        ("outcome", outcome) => (EntryKind::Repair, format!("{}{on_nodes}: {detail}", capital(outcome))),
        ("brake", _) if audited.on == Some(true) => {
            (EntryKind::Operator, format!("Paused automatic repair: {detail}"))
        }
        ("brake", _) if audited.by.is_empty() => {
            (EntryKind::Operator, format!("Automatic repair is on: {detail}"))
        }
        ("config", _) if !audited.by.is_empty() => (EntryKind::Operator, capital(detail)),
        ("brake", _) => (EntryKind::Operator, "Resumed automatic repair".into()),
        ("acknowledged", _) => (EntryKind::Operator, "Took over from the recovery daemon".into()),
        ("cleared", _) if !audited.by.is_empty() => {
            (EntryKind::Operator, "Asked the recovery daemon to try again".into())
        }
        _ => return None,
    };

    Some(TimelineEntry {
        by: Some(audited.by.clone()).filter(|by| !by.is_empty()),
        is_repaired: audited.phase == "outcome" && audited.outcome == "repaired",
        is_order: audited.phase == "brake",
        ..TimelineEntry::new(audited.time()?, kind, text)
    })
}
