//! PURE. Ends a record, but not before the history of its nodes is complete.
//!
//! Here, "history" is a node's database of finished tasks and runs. A node reports its database as rebuilt while it is
//! still copying that history, and a daemon of an earlier version reports the node as repaired just as early. Such an
//! end is kept as a `PendingEnd`. If the copying turns out to be blocked or the history lost, nothing was repaired.

use super::recorder::TrackedIncident;
use super::{EntryKind, IncidentOutcome, IncidentRecord, MARGIN, TimelineEntry};
use api::history::HistoryStatus;
use jiff::Timestamp;
use triage::evidence::storage;
use triage::{Cause, ClusterView, FaultKind};

/// An end that was reported, and is not recorded yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingEnd {
    pub(super) at: Timestamp,
    pub(super) outcome: IncidentOutcome,
}

impl IncidentRecord {
    /// The nodes whose history must be complete before the incident ends.
    fn history_holders(&self) -> &[String] {
        if self.kind.endangers_history() && self.cause != Some(Cause::Stopped) { &self.nodes } else { &[] }
    }

    /// Describes how far a node has copied its history, if the incident is open and waits for that copying.
    pub fn history_progress(&self, view: &ClusterView) -> Option<String> {
        let (node, history) = view.partial_history(self.history_holders())?;
        (self.ended_at.is_none() && storage::is_copying(&history)).then(|| storage::describe(node, &history))
    }

    /// Whether the record's evidence says that a node's history is incomplete.
    fn has_lacked_history(&self) -> bool {
        self.missing_history.is_some()
    }

    /// Replaces the line of evidence that says what a node's history lacks. `None` removes the line.
    fn set_missing_history(&mut self, partial: Option<&(&str, HistoryStatus)>) {
        let earlier = self.missing_history.take();
        self.evidence.retain(|line| Some(line) != earlier.as_ref());

        // The prefix must not change: monitors up to version 0.2.0 recognize the line by it.
        self.missing_history =
            partial.map(|(node, history)| format!("not repaired: {}", storage::describe(node, history)));
        self.evidence.extend(self.missing_history.clone());
    }
}

impl TrackedIncident {
    /// Notes that the incident is reported to have ended. `apply_pending_end` applies that end later.
    ///
    /// `Resolved` says only that the fault is gone, so it never replaces another end. A repair does replace an earlier
    /// end, unless the record has ended with an incomplete history.
    pub(super) fn report_end(&mut self, at: Timestamp, outcome: IncidentOutcome) {
        let has_ended = self.record.ended_at.is_some();
        let keeps_earlier_end = if outcome == IncidentOutcome::Resolved {
            has_ended || self.pending_end.is_some()
        } else {
            has_ended && self.record.has_lacked_history()
        };
        if !keeps_earlier_end {
            self.pending_end = Some(PendingEnd { at, outcome });
        }
    }

    /// Applies the pending end if the nodes' history allows it. Returns a line for the timeline if the history is
    /// incomplete. `is_unsaved` means that the record has not been saved yet.
    pub(super) fn apply_pending_end(
        &mut self,
        view: &ClusterView,
        is_unsaved: bool,
    ) -> Option<TimelineEntry> {
        let record = &mut self.record;
        let nodes = record.history_holders().to_vec();
        let has_waited_for_history = record.has_lacked_history();

        // The audit and the logs also report old incidents, on which the present history has no bearing. So if the end
        // is older than `MARGIN` and the record is unsaved or has already ended, apply the end without checking the
        // history.
        if let Some(pending) = self.pending_end
            && (is_unsaved || record.ended_at.is_some())
            && pending.at + MARGIN < view.at
        {
            record.end(pending.at, pending.outcome);
            self.pending_end = None;
        }

        let round_shows_fault = self.seen_at == view.at;
        // Without a pending end, there is nothing to decide if the record has ended or this round still shows the
        // fault.
        if self.pending_end.is_none() && (record.ended_at.is_some() || round_shows_fault) {
            return None;
        }

        // An incomplete history keeps the record open if the node is still copying, or if the incident is about the
        // degraded database itself. Otherwise the record ends, but not as repaired.
        let partial = view.partial_history(&nodes);
        if let Some((node, history)) = &partial {
            record.set_missing_history(partial.as_ref());
            if storage::is_copying(history) || record.kind == FaultKind::DatabaseDegraded {
                record.ended_at = None;
                record.outcome = IncidentOutcome::Ongoing;
                return self.note_once(
                    view.at,
                    EntryKind::Repair,
                    format!("Waiting until the history of {node} is complete"),
                );
            }

            record.end(view.at, IncidentOutcome::Resolved);
            self.pending_end = None;
            return self.note_once(
                view.at,
                EntryKind::Repair,
                format!("Not repaired: {}", storage::describe(node, history)),
            );
        }

        let end = self.pending_end?;
        let is_self_repair = end.outcome == IncidentOutcome::SelfRepaired;

        // No history is known to be incomplete, but the end still waits in two cases:
        // - The record has waited for a history or the node has repaired itself, and some node's history is unknown.
        // - The record has waited for a history, and this round still shows the fault.
        let awaits_report = (has_waited_for_history || is_self_repair)
            && nodes.iter().any(|name| has_unknown_history(view, name, end));
        if (has_waited_for_history && round_shows_fault) || awaits_report {
            return None;
        }

        record.set_missing_history(None);
        record.end(if has_waited_for_history { view.at } else { end.at }, end.outcome);
        self.pending_end = None;
        None
    }
}

/// Whether this round can't tell if the history of the node `name` is complete. It is false for a node that has left
/// the cluster or is not watched.
fn has_unknown_history(view: &ClusterView, name: &str, end: PendingEnd) -> bool {
    if view.non_members.iter().any(|non_member| non_member == name) {
        return false;
    }
    let Some(node) = view.node(name) else { return false };

    // A report that is older than a self-repair still shows the history from before that repair.
    let is_stale = end.outcome == IncidentOutcome::SelfRepaired
        && node.report.as_ref().is_some_and(|report| report.now < end.at);
    !node.takes_part() || is_stale
}
