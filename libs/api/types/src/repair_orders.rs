//! PURE. The typed records of operators' orders to the recovery daemons: pauses, and requests for a retry. A take-over
//! is a [`crate::holds::TakeOver`].
//!
//! Each operator has at most one [`Pause`] of all nodes, and one of each single node. Daemons and nodes each keep a copy
//! of the records, and merge it with every copy that they receive. Two operators never write the same record, so
//! neither can overwrite the other's pause.
//!
//! Releases up to 0.3.0 know orders only as [`crate::holds::Holds`]. Every order is also sent and stored in that form,
//! and `released_form` translates between the two.

// Public only for Holdfast's own programs, which will drop it when they stop working beside 0.3.0.
#[doc(hidden)]
pub mod released_form;

use crate::holds::max_version;
use crate::name::{MAX_NODE_ID_BYTES, one_line};
use crate::service::MAX_NOTE_CHARS;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use utoipa::ToSchema;

/// The most pauses that operators can have in force, for all nodes and for single nodes together.
pub const MAX_PAUSES: usize = 128;
/// The most bytes that those pauses can have as JSON. Only reasons with many multi-byte characters reach this limit.
pub const MAX_PAUSE_BYTES: usize = 112 << 10;
/// The most records that are kept. The surplus is for ended pauses, and for orders given at several daemons at once.
const MAX_RECORDS: usize = 2 * MAX_PAUSES;
/// The most records that are parsed. One change can end all that are kept, and add others.
const MAX_PARSED_RECORDS: usize = 2 * MAX_RECORDS;
/// The most bytes of records that are kept. Release 0.3.0 reads a node's file of holds only up to 256 KiB.
const MAX_RECORD_BYTES: usize = 160 << 10;
/// The most entries of [`Pauses::texts`].
const MAX_TEXTS: usize = 32;

/// One operator's pause of automatic repair.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Pause {
    /// A number that grows with every change. Of two records with the same `node` and `by`, the higher version counts.
    pub version: u64,
    /// How this record came about.
    pub source: PauseSource,
    /// Whether the pause was resumed or has expired. The record stays, so that an older copy can't bring the pause back.
    pub has_ended: bool,
    /// The id of the paused node. Null if all nodes are paused.
    pub node: Option<String>,
    /// The operator. Null if a daemon paused repairs by itself, or if an earlier release has not passed the name on.
    pub by: Option<String>,
    /// The operator's reason. Empty once the pause has ended.
    pub why: String,
    /// When the pause ends by itself, by the nodes' clocks. Null if it lasts until it is resumed.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub until: Option<Timestamp>,
}

/// How the record of a pause came about.
// Of two records with the same version, the later variant wins, so that a translation never replaces its original.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PauseSource {
    /// It stands for several operators' pauses, whose own records the nodes of release 0.3.0 have not passed on.
    Summary,
    /// It was read from the text in which releases up to 0.3.0 keep pauses.
    Translated,
    /// A daemon took the order.
    #[default]
    #[serde(other)]
    Order,
}

impl Pause {
    /// Whether both records are about the same operator and the same nodes.
    pub fn has_same_owner(&self, other: &Pause) -> bool {
        self.node == other.node && self.by == other.by
    }

    /// Whether this pause ends no earlier than `other`.
    pub fn outlasts(&self, other: &Pause) -> bool {
        end_or_never(self.until) >= end_or_never(other.until)
    }

    /// Whether the pause's time is up.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    /// Returns the record that ends this pause. Its version is at least `min_version`.
    #[must_use]
    pub fn ended(&self, min_version: u64) -> Pause {
        let version = self.version.saturating_add(1).max(min_version);
        Pause { version, has_ended: true, why: String::new(), ..self.clone() }
    }

    /// The reason for people, with the end if there is one: `new disk (until 2026-01-05 10:00:00 UTC)`.
    pub fn reason(&self) -> String {
        match self.until {
            Some(until) => format!("{} (until {} UTC)", self.why, until.strftime("%Y-%m-%d %H:%M:%S")),
            None => self.why.clone(),
        }
    }

    /// The size of the record as JSON.
    pub fn json_bytes(&self) -> usize {
        serde_json::to_vec(self).map_or(0, |json| json.len())
    }
}

/// Writes the words that follow "paused" or "the pause" in a message, such as ` by ann: new disk`.
impl std::fmt::Display for Pause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(by) = &self.by {
            write!(f, " by {by}")?;
        }
        write!(f, ": {}", self.reason())
    }
}

/// Makes the ends of pauses comparable.
fn end_or_never(until: Option<Timestamp>) -> Timestamp {
    until.unwrap_or(Timestamp::MAX)
}

/// The pauses of one node, or of all nodes, as the one text that releases up to 0.3.0 know.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct PauseText {
    /// A number that grows with every change of the text.
    pub version: u64,
    /// The text. Null if nobody has paused these repairs.
    pub text: Option<String>,
    /// The id of the node. Null for all nodes.
    pub node: Option<String>,
    /// How the entry begins that stands for the operators for whom the text has no room. Null if it has always had room.
    pub summary_name: Option<String>,
}

/// The records of all operators' pauses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Pauses {
    /// The pauses in force, and then those that have ended. In both groups the newest comes first.
    #[serde(deserialize_with = "crate::bounded::list::<MAX_PARSED_RECORDS, _, _>")]
    pub records: Vec<Pause>,
    /// The newest texts that `records` account for. Any newer text has an order that came through an earlier release.
    #[serde(deserialize_with = "crate::bounded::list::<MAX_TEXTS, _, _>")]
    pub texts: Vec<PauseText>,
}

impl Pauses {
    /// Whether nobody has ever paused or resumed repairs.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.texts.is_empty()
    }

    /// Adds whatever is newer in `other`.
    pub fn merge(&mut self, other: &Pauses) {
        // Each sort brings the entries of one owner together, the newest first. `dedup_by` keeps that one.
        self.records.extend(other.records.iter().cloned());
        self.records.sort_by(|a, b| (&a.node, &a.by, Reverse(a)).cmp(&(&b.node, &b.by, Reverse(b))));
        self.records.dedup_by(|a, b| a.has_same_owner(b));

        self.texts.extend(other.texts.iter().cloned());
        self.texts.sort_by(|a, b| (&a.node, Reverse(a)).cmp(&(&b.node, Reverse(b))));
        self.texts.dedup_by(|a, b| a.node == b.node);

        self.drop_oldest();
    }

    /// Drops what exceeds the limits, beginning with the oldest pause that has ended.
    fn drop_oldest(&mut self) {
        self.records.sort_by(|a, b| (a.has_ended, Reverse(a)).cmp(&(b.has_ended, Reverse(b))));
        self.records.truncate(MAX_RECORDS);
        let mut total_bytes = 0;
        self.records.retain(|record| {
            total_bytes += record.json_bytes();
            total_bytes <= MAX_RECORD_BYTES
        });

        self.texts.sort_by(|a, b| (a.node.is_some(), Reverse(a)).cmp(&(b.node.is_some(), Reverse(b))));
        self.texts.truncate(MAX_TEXTS);
    }

    /// Whether `other` has nothing that is newer than these records.
    pub fn includes(&self, other: &Pauses) -> bool {
        if self == other {
            return true;
        }
        let mut merged = self.clone();
        merged.merge(other);
        merged == *self
    }

    /// Returns the records that a higher version can supersede (see [`max_version`]), with every text on one line of
    /// bounded length. Use it on whatever another program has sent.
    #[must_use]
    pub fn sanitized(mut self, now_ms: u64) -> Pauses {
        let clean_name = |name: &mut String| *name = one_line(name, MAX_NODE_ID_BYTES);

        self.records.retain(|record| record.version <= max_version(now_ms));
        for record in &mut self.records {
            record.node.iter_mut().chain(&mut record.by).for_each(clean_name);
            record.why = one_line(&record.why, MAX_NOTE_CHARS);
        }

        self.texts.retain(|text| text.version <= max_version(now_ms));
        for PauseText { node, text, summary_name, .. } in &mut self.texts {
            let max_chars = if node.is_some() { MAX_NODE_ID_BYTES } else { MAX_NOTE_CHARS };
            *text = text.as_deref().map(|text| one_line(text, max_chars));
            node.iter_mut().chain(summary_name).for_each(clean_name);
        }
        self
    }

    /// The records about `node`, or about all nodes if it is `None`. Those of ended pauses are included.
    pub fn records_of(&self, node: Option<&str>) -> impl Iterator<Item = &Pause> {
        self.records.iter().filter(move |record| record.node.as_deref() == node)
    }
}

/// An operator's request that the daemon which can start a node tries that node's repair again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retry {
    /// A number that grows with every change. Of two records with the same `kind` and `node`, the higher version counts.
    pub version: u64,
    /// The kind of failure, such as `deadlock`.
    pub kind: String,
    /// The id of the node.
    pub node: String,
    /// How far the request has come.
    pub state: RetryState,
}

/// How far a request for a retry has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RetryState {
    /// No daemon has answered yet.
    Asked {
        /// The operator.
        by: String,
    },
    /// The daemon tries again.
    Trying,
    /// Nothing is tried.
    Refused {
        /// The reason.
        why: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_pause(operator: u64, version: u64, why: &str) -> Pauses {
        let by = Some(format!("operator-{operator}"));
        let pause = Pause { version, by, why: why.to_owned(), ..Pause::default() };
        let record = if version.is_multiple_of(3) { pause.ended(0) } else { pause };
        Pauses { records: vec![record], texts: Vec::new() }
    }

    #[test]
    fn merges_in_any_order_agree() {
        let all = Vec::from_iter((0..60).map(|i| one_pause(i % 20, i * 37 % 50, "work")));
        let merged = |stride: usize| {
            let mut pauses = Pauses::default();
            (0..all.len()).for_each(|i| pauses.merge(&all[i * stride % all.len()]));
            pauses
        };

        let in_order = merged(1);
        assert_eq!(in_order.records.len(), 20);
        assert!([7, 11, 59].into_iter().all(|stride| merged(stride) == in_order));
        assert!(all.iter().all(|one| in_order.includes(one)));
    }

    #[test]
    fn what_another_program_sends_is_bounded_and_can_be_lifted() {
        let long = "é".repeat(2_000);
        let mut sent = one_pause(999, u64::MAX - 1, "for ever");
        sent.records.extend((0..300).flat_map(|operator| one_pause(operator, 1, &long).records));

        let mut kept = Pauses::default();
        kept.merge(&sent.sanitized(1_000));

        assert!(kept.records.iter().map(Pause::json_bytes).sum::<usize>() <= MAX_RECORD_BYTES);
        assert_eq!(kept.records.iter().map(|record| record.version).max(), Some(1));
    }
}
