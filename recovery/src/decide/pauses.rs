//! PURE. Pauses of automatic repair, for all nodes or for one.
//!
//! An *order* is an operator's request to pause or resume. Each operator has a [`Pause`] of their own, with its own
//! reason and end, and repairs stay off while any pause is in force.
//!
//! Every audit record here also has the *text* of the pauses, which is the form that earlier releases obey (see
//! [`api::repair_orders::released_form`]). Both forms are in one line, so a crash can't separate them.
//!
//! Invariant: the reply to an order tells of the other operators' pauses that the order ends or leaves in force.
//!
//! Invariant: an order can still be overwritten, by the same operator at another daemon or through an earlier release.
//! It therefore counts as done only if it is still in force when the other daemons have confirmed it
//! ([`PauseReceipt::is_in_force`]).
//!
//! Invariant: any daemon ends a pause whose time is up, by the nodes' clocks.

mod relayed;

pub(super) use relayed::adopt;

use super::holds::daemon_record;
use crate::audit::incident_history::IncidentHistory;
use crate::audit::record::{DAEMON, Event, Phase, Record};
use api::name::{MAX_NODE_ID_BYTES, one_line};
use api::repair_orders::released_form::{self, is_owned_by};
use api::repair_orders::{MAX_PAUSE_BYTES, MAX_PAUSES, Pause, PauseSource, PauseText, Pauses};
use jiff::{RoundMode, SignedDuration, Timestamp, TimestampRound, Unit};

/// The most pauses that a reply or a record names one by one.
const MAX_NAMED: usize = 10;
/// The most pauses that the explanation of a plan names.
const MAX_DESCRIBED: usize = 2;
/// For how long after a pause has expired its operator's resume is taken to mean that pause, and nobody else's.
const LATE_RESUME: SignedDuration = SignedDuration::from_hours(24);

/// An operator's order to pause or resume repairs.
#[derive(Debug, Clone, Default)]
pub struct PauseOrder {
    /// True for a pause, and false for a resume.
    pub on: bool,
    /// The node whose repairs the order concerns. `None` means all nodes.
    pub node: Option<String>,
    /// How long the pause lasts. `None` means until it is resumed.
    pub lasts: Option<SignedDuration>,
    /// The operator's reason.
    pub why: String,
    /// The operator's name. `None` if the daemon gives the order itself.
    pub by: Option<String>,
    /// The nodes' time minus this daemon's.
    pub clock_skew: SignedDuration,
}

/// Why an order to pause is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PauseRefusal {
    /// The order would shorten this pause of the same operator.
    #[error(
        "automatic repair{} is paused already{}. That pause lasts longer; to replace it, resume first",
        of_node(.longer.node.as_deref()), .longer
    )]
    OwnLastsLonger { longer: Pause },
    #[error(
        "your pause was not added: {count} pauses are in force, and the limit is {} pauses with {} KiB in all. \
         Ask a colleague to resume; `holdfast repair status` lists them",
        MAX_PAUSES, MAX_PAUSE_BYTES >> 10
    )]
    TooMany { count: usize },
    #[error(
        "your pause was not added: the nodes run an earlier release, which has no room for more pauses. Give the order \
         to the daemon that took the others, or upgrade one node first"
    )]
    NoRoomInReleasedText,
}

fn of_node(node: Option<&str>) -> String {
    node.map(|node| format!(" of {node}")).unwrap_or_default()
}

/// What the operator is told of an order that was carried out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PauseReceipt {
    /// What became of the other operators' pauses, one sentence each.
    pub notes: Vec<String>,
    /// Whether the order is a resume that has ended nothing, because this daemon can't tell which pause is the operator's.
    pub is_own_pause_hidden: bool,
    effect: Effect,
}

/// What an order has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Effect {
    Added(Pause),
    Ended(Vec<Pause>),
}

impl PauseReceipt {
    /// Whether the order still has its effect, given the `pauses` that are in force now.
    pub fn is_in_force(&self, pauses: &[Pause]) -> bool {
        match &self.effect {
            Effect::Added(own) => pauses.iter().any(|pause| {
                pause.node == own.node && is_owned_by(pause, own.by.as_deref()) && pause.outlasts(own)
            }),
            Effect::Ended(ended) => {
                !pauses.iter().any(|pause| ended.iter().any(|it| it.has_same_owner(pause)))
            }
        }
    }
}

/// What an order does to the pauses that it concerns.
struct Outcome {
    /// The operator's new record, which for a resume is that of an ended pause.
    own: Pause,
    /// The operator's earlier pause, which both a pause and a resume end.
    replaced: Vec<Pause>,
    /// The other operators' pauses that stay.
    kept: Vec<Pause>,
    /// The other operators' pauses that end.
    ended: Vec<Pause>,
    /// Whether the order is a resume of a pause that has expired already.
    is_late_resume: bool,
    /// Whether the order is a resume of a pause that may be hidden behind another daemon's summary.
    is_own_pause_hidden: bool,
}

impl PauseOrder {
    fn own_pause(&self, version: u64, at: Timestamp) -> Pause {
        // Earlier releases know no fractions of a second.
        let whole_second = TimestampRound::new().smallest(Unit::Second).mode(RoundMode::Ceil);
        let lasts = self.lasts.filter(|_| self.on);
        let until =
            lasts.and_then(|lasts| at.checked_add(lasts + self.clock_skew).ok()?.round(whole_second).ok());

        let mut pause = Pause::default();
        pause.version = version;
        pause.node.clone_from(&self.node);
        pause.by = self.by.as_deref().map(|by| one_line(by, MAX_NODE_ID_BYTES));
        pause.has_ended = !self.on;
        pause.why = if self.on { self.why.clone() } else { String::new() };
        pause.until = until;
        pause
    }

    fn outcome(&self, history: &IncidentHistory, at: Timestamp) -> Outcome {
        let present = history.pauses_of(self.node.as_deref());
        let now_ms = u64::try_from(at.as_millisecond()).unwrap_or(0);
        let own = self.own_pause(present.highest_version().saturating_add(1).max(now_ms), at);

        let (replaced, mut kept): (Vec<_>, Vec<_>) =
            present.in_force().into_iter().partition(|pause| is_owned_by(pause, own.by.as_deref()));
        let has_nothing_to_resume = !self.on && replaced.is_empty();
        let is_late_resume = has_nothing_to_resume && self.has_just_expired(history, &own, at);

        // Behind a summary, the operator's pause could end only with all the others. That takes a second resume.
        let has_summary = kept.iter().any(|pause| pause.source == PauseSource::Summary);
        let is_last_resume = |record: &Pause| {
            record.has_same_owner(&own) && record.has_ended && record.version == present.text().version
        };
        let is_own_pause_hidden =
            has_nothing_to_resume && has_summary && !history.pauses.records.iter().any(is_last_resume);

        let mut ended = Vec::new();
        if has_nothing_to_resume && !is_late_resume && !is_own_pause_hidden {
            // A pause without a name may be this operator's, ordered through an earlier release. If there is none, the
            // operator must mean the others' pauses.
            let has_nameless = kept.iter().any(|pause| pause.by.is_none());
            ended = kept.extract_if(.., |pause| pause.by.is_none() || !has_nameless).collect();
        }
        Outcome { own, replaced, kept, ended, is_late_resume, is_own_pause_hidden }
    }

    /// Whether the operator's last pause has expired recently, and they have not resumed since.
    fn has_just_expired(&self, history: &IncidentHistory, own: &Pause, at: Timestamp) -> bool {
        let now = at.checked_add(self.clock_skew).unwrap_or(at);
        let last = history.pauses.records.iter().find(|record| record.has_same_owner(own));
        let end = last.and_then(|record| record.until);
        end.is_some_and(|end| end <= now && now.duration_since(end) < LATE_RESUME)
    }

    /// Why the order is refused, if it is.
    pub fn refusal(&self, history: &IncidentHistory, at: Timestamp) -> Option<PauseRefusal> {
        if !self.on {
            return None;
        }
        let Outcome { own, replaced, mut kept, .. } = self.outcome(history, at);
        if let Some(longer) = replaced.iter().find(|earlier| !own.outlasts(earlier)) {
            return Some(PauseRefusal::OwnLastsLonger { longer: longer.clone() });
        }

        let mut others = history.pauses_in_force();
        let count = others.len();
        others.retain(|pause| !replaced.contains(pause));
        let total_bytes = others.iter().map(Pause::json_bytes).sum::<usize>() + own.json_bytes();
        if others.len() >= MAX_PAUSES || total_bytes > MAX_PAUSE_BYTES {
            return Some(PauseRefusal::TooMany { count });
        }

        kept.push(own);
        let has_room = history.pauses_of(self.node.as_deref()).has_room_for(&kept);
        (!has_room).then_some(PauseRefusal::NoRoomInReleasedText)
    }

    /// What the operator is told, given the history before the order.
    pub fn receipt(&self, history: &IncidentHistory, at: Timestamp) -> PauseReceipt {
        let Outcome { own, replaced, kept, ended, is_late_resume, is_own_pause_hidden } =
            self.outcome(history, at);

        let mut notes = sentences("this has ended the pause", &ended);
        notes.extend(sentences(
            if self.on { "repair is already paused" } else { "repair is still paused" },
            &kept,
        ));
        if is_late_resume && !kept.is_empty() {
            notes.push("your own pause had expired already, so this has ended nobody's".to_owned());
        }
        if !self.on && self.node.is_some() {
            notes.extend(sentences(
                "repair of all nodes is still paused",
                &history.pauses_of(None).in_force(),
            ));
        }

        let effect = if self.on { Effect::Added(own) } else { Effect::Ended([replaced, ended].concat()) };
        PauseReceipt { notes, is_own_pause_hidden, effect }
    }

    /// The record that carries the order out.
    pub fn record(&self, history: &IncidentHistory, at: Timestamp) -> Record {
        let outcome = self.outcome(history, at);
        let detail = self.detail(&outcome);
        let Outcome { own, kept: mut pauses, .. } = outcome;
        if self.on {
            pauses.push(own.clone());
        }

        let present = history.pauses_of(self.node.as_deref());
        let text = present.write(&pauses, own.version);
        let mut changes = present.changes(&pauses, &text, own.version);
        if !self.on {
            // End the operator's pause even if this daemon knows of none: it may not have arrived here yet.
            changes.records.retain(|record| !record.has_same_owner(&own));
            changes.records.push(own.clone());
        }

        let record = text_record(history, at, &text, changes, self.by.as_deref(), detail);
        Record { until: own.until, ..record }
    }

    /// The audit's words for the order.
    fn detail(&self, outcome: &Outcome) -> String {
        let Outcome { own, replaced, kept, ended, .. } = outcome;
        let ended_text = sentences("; this ends the pause", ended).concat();
        let Some(node) = &self.node else { return format!("{}{ended_text}", self.why) };

        if self.on {
            format!("paused automatic repair of {node}: {}", own.reason())
        } else if !kept.is_empty() {
            format!("ended one pause of {node}, which is still paused by {}", describe(kept))
        } else if replaced.is_empty() && ended.is_empty() {
            format!("asked to resume automatic repair of {node}, which was not paused")
        } else {
            format!("resumed automatic repair of {node}{ended_text}")
        }
    }
}

/// One sentence for each of the first pauses, and one that counts the rest. Each begins with `lead`.
fn sentences(lead: &str, pauses: &[Pause]) -> Vec<String> {
    let mut sentences = Vec::from_iter(pauses.iter().take(MAX_NAMED).map(|pause| format!("{lead}{pause}")));
    if pauses.len() > MAX_NAMED {
        sentences.push(format!("{lead} by {} more", pauses.len() - MAX_NAMED));
    }
    sentences
}

/// The words that follow "paused by" in a message, such as `ann: new disk; bob: upgrade; and 3 more`.
pub fn describe(pauses: &[Pause]) -> String {
    let describe_one =
        |pause: &Pause| format!("{}: {}", pause.by.as_deref().unwrap_or("an operator"), pause.reason());
    let mut parts = Vec::from_iter(pauses.iter().take(MAX_DESCRIBED).map(describe_one));
    if pauses.len() > MAX_DESCRIBED {
        parts.push(format!("and {} more", pauses.len() - MAX_DESCRIBED));
    }
    parts.join("; ")
}

/// The audit record that stores `changes` together with their new `text`. `by` is the operator who gave the order.
fn text_record(
    history: &IncidentHistory,
    at: Timestamp,
    text: &PauseText,
    changes: Pauses,
    by: Option<&str>,
    detail: String,
) -> Record {
    let event = Event::Pauses(changes);
    let mut record = match released_form::node_pause_entry(text, by) {
        Some(entry) => Record {
            take_over: Some(entry),
            ..Record::of_event(at, DAEMON, history.generation, event, detail)
        },
        // While all nodes are paused, the record's detail must be the text.
        None => Record {
            on: Some(text.text.is_some()),
            pause_version: Some(text.version),
            event: Some(event),
            ..daemon_record(history, at, Phase::Brake, text.text.clone().unwrap_or(detail))
        },
    };
    record.by = by.map(str::to_owned);
    record
}

/// The records that end the pauses whose time is up.
///
/// Each change raises a version by one, where an order would get the present time as its version. So it can't lift a
/// later pause that has not reached this daemon yet.
pub(super) fn expire(history: &IncidentHistory, at: Timestamp, clock_skew: SignedDuration) -> Vec<Record> {
    let now = at.checked_add(clock_skew).unwrap_or(at);

    let mut records = Vec::new();
    for node in history.paused_scopes() {
        let present = history.pauses_of(node);
        let (expired, rest): (Vec<_>, Vec<_>) =
            present.in_force().into_iter().partition(|pause| pause.has_expired(now));
        if expired.is_empty() {
            continue;
        }

        let text = present.write(&rest, present.text().version.saturating_add(1));
        let mut detail = format!("the pause{} has expired", of_node(node));
        if !rest.is_empty() {
            detail =
                format!("one pause{} has expired; it is still paused by {}", of_node(node), describe(&rest));
        }
        records.push(text_record(history, at, &text, present.changes(&rest, &text, 0), None, detail));
    }
    records
}
