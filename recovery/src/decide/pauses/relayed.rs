//! PURE. Adopts the pauses that operators ordered at other daemons.
//!
//! Afterwards both forms agree again. A text from an earlier release is translated into records, and if the records of
//! several daemons have merged, their text is written anew.

use super::{describe, of_node, text_record};
use crate::audit::incident_history::IncidentHistory;
use crate::audit::record::{DAEMON, Event, Record};
use api::holds::{Holds, TakeOverState};
use api::repair_orders::released_form::{self, Entry, Translation};
use api::repair_orders::{Pause, PauseText, Pauses};
use jiff::Timestamp;
use std::collections::BTreeSet;

/// The records that bring the daemon's pauses up to date. `holds` are the daemon's own, merged with the relayed ones.
pub(in crate::decide) fn adopt(
    history: &IncidentHistory,
    holds: &Holds,
    relayed: &Pauses,
    at: Timestamp,
) -> Vec<Record> {
    let mut merged = history.pauses.clone();
    merged.merge(relayed);

    let mut scopes = BTreeSet::from([None]);
    for entry in &holds.take_overs {
        if let Entry::NodePause(node) = released_form::read_entry(entry) {
            scopes.insert(Some(node));
        }
    }
    scopes.into_iter().filter_map(|node| adopt_for(history, holds, &merged, node, at)).collect()
}

/// The record that brings the pauses of `node` up to date, or those of all nodes if it is `None`.
fn adopt_for(
    history: &IncidentHistory,
    holds: &Holds,
    merged: &Pauses,
    node: Option<&str>,
    at: Timestamp,
) -> Option<Record> {
    let entry = node.and_then(|node| {
        holds.take_overs.iter().find(|entry| released_form::read_entry(entry) == Entry::NodePause(node))
    });
    let is_text_new = match entry {
        Some(entry) => !history.take_overs.contains(entry),
        None => holds.pause != history.holds().pause,
    };
    let newest = Translation::new(merged, holds, node);
    let mut pauses = newest.in_force();

    // An earlier release left a lone operator's name out of the text, but noted it in this daemon's audit.
    if node.is_none() && newest.is_foreign() && !is_text_new {
        let is_name_free = pauses.iter().all(|pause| pause.by != history.paused_by);
        let is_unrecorded = |pause: &&mut Pause| pause.by.is_none() && !merged.records.contains(pause);
        if is_name_free && let Some(nameless) = pauses.iter_mut().find(is_unrecorded) {
            nameless.by.clone_from(&history.paused_by);
            nameless.version = newest.highest_version().saturating_add(1);
        }
    }

    let rewritten = rewrite(&newest, &pauses);
    let text = rewritten.as_ref().unwrap_or(newest.text());

    let mut changes = Pauses::default();
    changes.records.extend(merged.records_of(node).cloned());
    changes.texts.extend(merged.texts.iter().filter(|text| text.node.as_deref() == node).cloned());
    changes.records.retain(|record| !history.pauses.records.contains(record));
    changes.texts.retain(|text| !history.pauses.texts.contains(text));
    changes.merge(&newest.changes(&pauses, text, newest.text().version));

    if rewritten.is_none() && !is_text_new {
        if changes.is_empty() || history.pauses.includes(&changes) {
            return None;
        }
        let detail = format!("updated the records of who has paused automatic repair{}", of_node(node));
        return Some(Record::of_event(at, DAEMON, history.generation, Event::Pauses(changes), detail));
    }

    // Store a relayed entry unchanged. Other daemons take only an equal one as a confirmation.
    let entry = entry.filter(|_| rewritten.is_none());
    let detail = match (node, entry) {
        (None, _) => "resumed at another daemon".to_owned(),
        (Some(node), _) if !pauses.is_empty() => {
            format!("automatic repair of {node} is paused by {}", describe(&pauses))
        }
        (Some(node), Some(entry)) if entry.state == TakeOverState::Withdrawn => {
            format!("{} has resumed automatic repair of {node}", entry.by)
        }
        (Some(node), _) => format!("the pause of {node} has ended"),
    };

    let mut record = text_record(history, at, text, changes, None, detail);
    record.take_over = entry.cloned().or(record.take_over);
    Some(record)
}

/// A new text, if the newest one misstates the pauses. Its version is only one higher, so that every daemon writes the
/// same, and no order that is still on its way is overwritten.
fn rewrite(newest: &Translation, pauses: &[Pause]) -> Option<PauseText> {
    if newest.is_text_true_to(pauses) {
        return None;
    }
    let text = newest.write(pauses, newest.text().version.saturating_add(1));
    (text.text != newest.text().text).then_some(text)
}
