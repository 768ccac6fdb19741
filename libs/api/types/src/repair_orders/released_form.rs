//! PURE. Translates between the typed records of orders and the forms of releases up to 0.3.0. No other code knows those
//! forms.
//!
//! | Order | Released form |
//! |---|---|
//! | The pauses of all nodes | One text, in the `why` of [`Holds::pause`] |
//! | The pauses of one node | One text, in the `by` of a [`TakeOver`] of the kind [`NODE_PAUSE`] |
//! | A request for a retry | A [`TakeOver`] of a kind such as `retry:deadlock` |
//!
//! A released daemon obeys and changes only those forms, and a released node relays nothing else. So whoever changes
//! the records of pauses also writes their text, and notes it in [`Pauses::texts`]. That text is then *accounted for*.
//! Any other text is *foreign*: it has an order that the records lack, and it decides which pauses are in force.
//!
//! A text has a limited length. The pauses for which it has no room are *hidden* behind one *summary*, which lasts as
//! long as the longest of them. A daemon that lacks the hidden records passes the summary on like any operator's pause.
//!
//! Invariant: there is a text as long as any pause is in force, and it ends no earlier than any of them.
//!
//! Invariant: a hidden pause stays hidden as long as there is a summary. Otherwise a released daemon could end it by
//! changing a slightly older text, which does not name it.

mod shares;

use super::{Pause, PauseSource, PauseText, Pauses, Retry, RetryState, end_or_never};
use crate::check_in::PauseEnds;
use crate::holds::{Holds, NODE_PAUSE, TakeOver, TakeOverState};
use crate::name::{MAX_NODE_ID_BYTES, one_line};
use shares::{Scope, Share};
use std::cmp::Reverse;

/// Begins the `kind` of a request for a retry. The kind of the fault follows it.
const RETRY_PREFIX: &str = "retry:";
/// Begins the name of a summary, such as `others #3fa9c-b12`. By the first number, a daemon tells its own summary from
/// another daemon's. The second number changes whenever a daemon chooses anew which pauses to hide.
const SUMMARY_PREFIX: &str = "others #";
/// The reason of a summary. It is so short that no daemon shortens it.
const SUMMARY_REASON: &str = "see status";

/// What an entry of [`Holds::take_overs`] stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry<'a> {
    /// An operator's take-over of an incident.
    TakeOver(&'a TakeOver),
    /// The text of the pauses of this node.
    NodePause(&'a str),
    /// A request for a retry.
    Retry(Retry),
}

/// Returns what an entry of [`Holds::take_overs`] stands for.
pub fn read_entry(entry: &TakeOver) -> Entry<'_> {
    let node = entry.nodes.first().map_or("", String::as_str);
    if entry.kind == NODE_PAUSE {
        return Entry::NodePause(node);
    }
    let Some(kind) = entry.kind.strip_prefix(RETRY_PREFIX) else { return Entry::TakeOver(entry) };

    let state = match entry.state {
        TakeOverState::Withdrawn | TakeOverState::Held => RetryState::Asked { by: entry.by.clone() },
        TakeOverState::Over if entry.by.is_empty() => RetryState::Trying,
        TakeOverState::Over => RetryState::Refused { why: entry.by.clone() },
    };
    Entry::Retry(Retry { version: entry.version, kind: kind.to_owned(), node: node.to_owned(), state })
}

/// Returns the entry of [`Holds::take_overs`] that carries a request for a retry.
pub fn retry_entry(retry: &Retry) -> TakeOver {
    let (state, by) = match &retry.state {
        RetryState::Asked { by } => (TakeOverState::Withdrawn, by.as_str()),
        RetryState::Trying => (TakeOverState::Over, ""),
        RetryState::Refused { why } => (TakeOverState::Over, why.as_str()),
    };
    TakeOver {
        version: retry.version,
        state,
        kind: format!("{RETRY_PREFIX}{}", retry.kind),
        nodes: vec![retry.node.clone()],
        by: one_line(by, MAX_NODE_ID_BYTES),
    }
}

/// Returns the entry of [`Holds::take_overs`] that carries the text of one node's pauses, or `None` if the text is for
/// all nodes. `operator` is who has changed the text, if anybody has.
pub fn node_pause_entry(text: &PauseText, operator: Option<&str>) -> Option<TakeOver> {
    let (state, by) = match (&text.text, operator) {
        (Some(text), _) => (TakeOverState::Held, text.clone()),
        (None, Some(operator)) => (TakeOverState::Withdrawn, one_line(operator, MAX_NODE_ID_BYTES)),
        (None, None) => (TakeOverState::Over, String::new()),
    };
    let nodes = vec![text.node.clone()?];
    Some(TakeOver { version: text.version, state, kind: NODE_PAUSE.to_owned(), nodes, by })
}

/// The ids of the nodes that these entries pause singly.
pub fn paused_nodes(entries: &[TakeOver]) -> impl Iterator<Item = &String> {
    let pauses =
        entries.iter().filter(|entry| entry.kind == NODE_PAUSE && entry.state == TakeOverState::Held);
    pauses.filter_map(|pause| pause.nodes.first())
}

/// Returns the text that `holds` have for the pauses of `node`, or of all nodes if it is `None`.
pub fn text_in(holds: &Holds, node: Option<&str>) -> PauseText {
    let Some(node) = node else {
        return PauseText {
            version: holds.pause.version,
            text: holds.pause.why.clone(),
            ..PauseText::default()
        };
    };

    let entry = holds.take_overs.iter().find(|entry| read_entry(entry) == Entry::NodePause(node));
    PauseText {
        version: entry.map_or(0, |entry| entry.version),
        text: entry.filter(|entry| entry.state == TakeOverState::Held).map(|entry| entry.by.clone()),
        node: Some(node.to_owned()),
        summary_name: None,
    }
}

/// Returns the end of each pause in `holds` that has a time limit.
pub fn pause_ends(holds: &Holds) -> PauseEnds {
    // The last share of a text lasts longest.
    let end_of = |node: Option<&str>| text_in(holds, node).shares().last()?.until;

    let mut ends = PauseEnds { all: end_of(None), ..PauseEnds::default() };
    for node in paused_nodes(&holds.take_overs) {
        if let Some(end) = end_of(Some(node.as_str())) {
            ends.nodes.insert(node.clone(), end);
        }
    }
    ends
}

/// Whether the pause is this operator's. A text has each name in a shortened form.
pub fn is_owned_by(pause: &Pause, operator: Option<&str>) -> bool {
    pause.by.as_deref() == operator
        || (pause.source == PauseSource::Translated && pause.by == operator.map(shares::name))
}

impl PauseText {
    fn scope(&self) -> Scope {
        if self.node.is_some() { Scope::Node } else { Scope::All }
    }

    fn shares(&self) -> Vec<Share> {
        self.text.as_deref().map(|text| self.scope().read(text)).unwrap_or_default()
    }
}

/// How the shares of a text correspond to records.
struct Pairing {
    /// The records that the text names.
    named: Vec<Pause>,
    /// The records that it does not name.
    unnamed: Vec<Pause>,
    /// The summary, if the text has the one that hides these records.
    summary: Option<Share>,
    /// The other shares that have no record.
    unknown: Vec<Share>,
}

impl Pairing {
    fn new(text: &PauseText, records: &[Pause], summary_name: Option<&str>) -> Pairing {
        let mut candidates = Vec::from_iter(records.iter().map(|record| (Share::of(record), record)));
        let mut shares = text.shares();
        // A share without a name fits any operator. So it chooses last, and prefers an original to a translated copy.
        shares.sort_by_key(|share| share.by.is_none());
        candidates.sort_by_key(|(_, record)| (Reverse(record.source), record.by.is_none()));

        let mut named = Vec::new();
        let mut summary = None;
        let mut unknown = Vec::new();
        for share in shares {
            let is_summary =
                share.by.as_deref().zip(summary_name).is_some_and(|(by, name)| by.starts_with(name));
            if is_summary {
                summary = Some(share);
            } else if let Some(index) = candidates.iter().position(|(full, _)| share.stands_for(full)) {
                named.push(candidates.remove(index).1.clone());
            } else {
                unknown.push(share);
            }
        }

        let unnamed = candidates.into_iter().map(|(_, record)| record.clone()).collect();
        Pairing { named, unnamed, summary, unknown }
    }
}

/// The pauses of one node, or of all nodes, in both forms.
#[derive(Debug, Clone)]
pub struct Translation {
    /// The typed records, including those of ended pauses.
    records: Vec<Pause>,
    /// The text that `records` account for.
    accounted: PauseText,
    /// The newest text.
    current: PauseText,
}

impl Translation {
    /// Selects the pauses of `node`, or of all nodes if it is `None`.
    pub fn new(pauses: &Pauses, holds: &Holds, node: Option<&str>) -> Translation {
        let accounted = pauses.texts.iter().find(|text| text.node.as_deref() == node);
        let accounted = accounted.cloned().unwrap_or_else(|| text_in(&Holds::default(), node));

        let mut current = text_in(holds, node);
        if current.text.is_some() {
            current.summary_name.clone_from(&accounted.summary_name);
        }
        Translation { records: pauses.records_of(node).cloned().collect(), accounted, current }
    }

    /// The newest text.
    pub fn text(&self) -> &PauseText {
        &self.current
    }

    /// Whether the newest text has an order that the records lack.
    pub fn is_foreign(&self) -> bool {
        self.current.version != self.accounted.version || self.current.text != self.accounted.text
    }

    /// The highest version in either form.
    pub fn highest_version(&self) -> u64 {
        let of_texts = self.current.version.max(self.accounted.version);
        self.records.iter().map(|record| record.version).fold(of_texts, u64::max)
    }

    fn pair(&self, text: &PauseText, records: &[Pause]) -> Pairing {
        Pairing::new(text, records, self.accounted.summary_name.as_deref())
    }

    /// The pauses that are in force, the oldest first.
    pub fn in_force(&self) -> Vec<Pause> {
        let recorded = Vec::from_iter(self.records.iter().filter(|record| !record.has_ended).cloned());
        let before = self.pair(&self.accounted, &recorded);

        let mut pauses = if self.is_foreign() {
            self.read_foreign_text(&recorded, &before)
        } else {
            // An order that the text lacks was given to another daemon at the same time, and counts. But a translated
            // record is only a copy from some text, and ends once a later text lacks it.
            let has_summary = before.summary.is_some();
            let others = before.unnamed.into_iter();
            let others = others.filter(|pause| has_summary || pause.source == PauseSource::Order);
            before.named.into_iter().chain(others).collect()
        };
        pauses.sort();
        pauses
    }

    /// The pauses that a foreign text leaves in force. `before` pairs the `recorded` ones with the accounted text.
    fn read_foreign_text(&self, recorded: &[Pause], before: &Pairing) -> Vec<Pause> {
        let now = self.pair(&self.current, recorded);
        let mut pauses = now.named;

        // If the text names an operator twice, keep the later share, which lasts longer.
        for share in now.unknown {
            let pause = self.translate(share);
            pauses.retain(|other| !other.has_same_owner(&pause));
            pauses.push(pause);
        }

        if now.summary.is_some() {
            // Behind an unchanged summary are the same pauses as before, so any other that is missing was resumed. A
            // summary from an older or a newer text may hide any of the records.
            let hidden = if before.summary == now.summary { &before.unnamed } else { &now.unnamed };
            for pause in hidden {
                if !pauses.iter().any(|other| other.has_same_owner(pause)) {
                    pauses.push(pause.clone());
                }
            }
        }
        pauses
    }

    /// The record for a share of a foreign text. It outranks the operator's earlier record.
    fn translate(&self, share: Share) -> Pause {
        let is_summary = share.why == SUMMARY_REASON
            && share.by.as_ref().is_some_and(|name| name.starts_with(SUMMARY_PREFIX));
        let earlier = self.records.iter().find(|record| record.by == share.by);
        Pause {
            version: earlier.map_or(0, |record| record.version.saturating_add(1)).max(self.current.version),
            source: if is_summary { PauseSource::Summary } else { PauseSource::Translated },
            has_ended: false,
            node: self.current.node.clone(),
            by: share.by,
            why: share.why,
            until: share.until,
        }
    }

    /// Whether a released daemon would obey exactly these pauses if it read the newest text.
    pub fn is_text_true_to(&self, pauses: &[Pause]) -> bool {
        let Pairing { unnamed, summary, unknown, .. } = self.pair(&self.current, pauses);
        let latest_hidden_end = unnamed.iter().map(|pause| end_or_never(pause.until)).max();
        let is_rest_covered = match (summary, latest_hidden_end) {
            (Some(summary), Some(end)) => end_or_never(summary.until) >= end,
            (None, None) => true,
            _ => false,
        };
        unknown.is_empty() && is_rest_covered
    }

    /// Whether a text can be written for these pauses. It always can, unless they include another daemon's summary. Such
    /// a summary must be passed on as it is, so nothing more can be hidden.
    pub fn has_room_for(&self, pauses: &[Pause]) -> bool {
        !has_foreign_summary(pauses) || self.current.scope().fits(&shares_of(pauses), 0)
    }

    /// Writes the text for these pauses.
    pub fn write(&self, pauses: &[Pause], version: u64) -> PauseText {
        let mut text = PauseText { version, ..self.current.clone() };
        if pauses.is_empty() {
            return PauseText { text: None, summary_name: None, ..text };
        }

        let scope = text.scope();
        let mut shares = shares_of(pauses);
        if let ([only], Scope::All) = (&mut shares[..], scope) {
            // The API returns the text as the reason, so one operator's must be as that operator gave it. But once the
            // text has names, the last one stays. Without it, a daemon could take the share for that of an operator who
            // has resumed, and end the wrong pause.
            let had_names = self.current.shares().iter().any(|share| share.by.is_some());
            only.by.take_if(|_| !had_names && !has_foreign_summary(pauses));
        } else if !has_foreign_summary(pauses) && !scope.fits(&shares, scope.spare_chars()) {
            let name = text
                .summary_name
                .get_or_insert_with(|| format!("{SUMMARY_PREFIX}{:05x}", version & 0xf_ffff));
            shares = self.summarize(pauses, name, version);
        }

        text.text = Some(scope.write(shares));
        text
    }

    /// The shares of as many pauses as fit, and the summary of the others. `version` is that of the new text.
    fn summarize(&self, pauses: &[Pause], summary_name: &str, version: u64) -> Vec<Share> {
        let scope = self.current.scope();
        let now = self.pair(&self.current, pauses);
        let may_be_named = |pause: &Pause| {
            let is_hidden = now.summary.is_some() && pause.version != version && !now.named.contains(pause);
            // A node's text has room for only one share beside the summary. Keep it for an operator at a released daemon.
            let may_take_room = scope == Scope::All || pause.source == PauseSource::Translated;
            !is_hidden && may_take_room
        };

        // Operators at released daemons come first, because they can resume a pause there only if the text names it.
        let mut ranked = pauses.to_vec();
        ranked.sort_by_cached_key(|pause| (!may_be_named(pause), pause.source, Reverse(pause.version)));
        let nameable_count = ranked.iter().filter(|pause| may_be_named(pause)).count();

        let name = format!("{summary_name}-{:03x}", version & 0xfff);
        let naming = |count: usize| {
            let (named, hidden) = ranked.split_at(count);
            let until =
                hidden.iter().map(|pause| pause.until).max_by_key(|until| end_or_never(*until)).flatten();
            let mut shares = shares_of(named);
            shares.push(Share { by: Some(name.clone()), why: SUMMARY_REASON.to_owned(), until });
            shares
        };
        let counts = 1..=nameable_count.min(ranked.len() - 1);
        let fitting = counts.map(&naming).take_while(|shares| scope.fits(shares, scope.spare_chars()));
        fitting.last().unwrap_or_else(|| naming(0))
    }

    /// The changes that make the records say that exactly `pauses` are in force, and account for `text`. A pause that is
    /// missing from them is ended with a version of at least `min_end_version`.
    ///
    /// There are no changes while the pauses include another daemon's summary. The text then stays foreign, until the
    /// records that it hides arrive.
    pub fn changes(&self, pauses: &[Pause], text: &PauseText, min_end_version: u64) -> Pauses {
        if has_foreign_summary(pauses) {
            return Pauses::default();
        }

        let is_gone =
            |record: &&Pause| !record.has_ended && !pauses.iter().any(|pause| pause.has_same_owner(record));
        let ended = self.records.iter().filter(is_gone).map(|record| record.ended(min_end_version));
        let added = pauses.iter().filter(|pause| !self.records.contains(pause)).cloned();

        let texts = if *text == self.accounted { Vec::new() } else { vec![text.clone()] };
        Pauses { records: added.chain(ended).collect(), texts }
    }
}

fn has_foreign_summary(pauses: &[Pause]) -> bool {
    pauses.iter().any(|pause| pause.source == PauseSource::Summary)
}

fn shares_of(pauses: &[Pause]) -> Vec<Share> {
    pauses.iter().map(Share::of).collect()
}
