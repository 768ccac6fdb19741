//! PURE. Pauses of automatic repair, for all nodes or for one.
//!
//! An *order* is an operator's request to pause or resume. Several operators can pause the same thing, and each then
//! has a *share* of the pause, with its own reason and end.
//!
//! Invariant: the reply to an order names every other operator's share that the order ends or leaves in force.
//!
//! Invariant: all shares of a pause are stored as one value, so if two daemons write it at once, only one write
//! survives. An order therefore counts as done only when the other daemons have a value that includes the order's
//! effect ([`PauseReceipt::is_in_force`]).
//!
//! Invariant: any daemon ends a pause whose time is up, by the nodes' clocks.

mod shares;

use super::holds::{daemon_record, next_version, pause, take_over_record};
use crate::audit::incident_history::{IncidentHistory, NODE_PAUSE, paused_nodes};
use crate::audit::record::{Phase, Record};
use api::check_in::PauseEnds;
use api::holds::{Holds, TakeOver, TakeOverState};
use jiff::{SignedDuration, Timestamp};
use shares::{Scope, Share};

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
    /// The operator's name.
    pub by: String,
    /// The nodes' time minus this daemon's.
    pub clock_skew: SignedDuration,
}

/// What the operator is told of an order that was carried out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PauseReceipt {
    pub is_paused: bool,
    /// What became of the other pauses, one sentence each.
    pub notes: Vec<String>,
    /// None for all nodes.
    node: Option<String>,
    effect: Effect,
}

/// What an order has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Effect {
    Added(Share),
    Removed(Vec<Share>),
}

/// The shares of a pause after an order.
struct SharesAfter {
    /// The shares that are in force.
    kept: Vec<Share>,
    /// The shares of other operators that the order has ended.
    ended: Vec<Share>,
}

impl PauseReceipt {
    /// Whether `holds` still have the effect of the order. An order at another daemon may have overwritten it.
    pub fn is_in_force(&self, holds: &Holds) -> bool {
        let present = self.shares_in(holds);
        match &self.effect {
            Effect::Added(own) => present.iter().any(|share| share.is_like(own) && share.outlasts(own)),
            Effect::Removed(ended) => !present.iter().any(|share| ended.iter().any(|it| share.is_like(it))),
        }
    }

    /// Whether `holds` have any pause of what the order names.
    pub fn is_paused_in(&self, holds: &Holds) -> bool {
        !self.shares_in(holds).is_empty()
    }

    fn shares_in(&self, holds: &Holds) -> Vec<Share> {
        let Some(node) = &self.node else {
            return holds.pause.why.as_ref().map(|text| Scope::All.read(text)).unwrap_or_default();
        };
        let pause = paused_nodes(&holds.take_overs).find(|(paused, _)| *paused == node);
        pause.map(|(_, pause)| Scope::Node.read(&pause.by)).unwrap_or_default()
    }
}

impl PauseOrder {
    fn scope(&self) -> Scope {
        if self.node.is_some() { Scope::Node } else { Scope::All }
    }

    /// The share that this order's operator would have. Its end is given by the nodes' clocks.
    fn own_share(&self, at: Timestamp) -> Share {
        let lasts = if self.on { self.lasts } else { None };
        let until = lasts.and_then(|lasts| at.checked_add(lasts + self.clock_skew).ok());
        Share::new(&self.by, &self.why, until)
    }

    /// The pauses that are in force for what this order names.
    fn shares_in_force(&self, history: &IncidentHistory) -> Vec<Share> {
        let Some(node) = &self.node else {
            let mut all = history.brake.as_ref().map(|text| Scope::All.read(text)).unwrap_or_default();
            if let (Some(first), Some(by)) = (all.first_mut(), &history.paused_by) {
                first.by.get_or_insert_with(|| shares::name(by));
            }
            return all;
        };
        let pause = history.paused_nodes().find(|(paused, _)| *paused == node);
        pause.map(|(_, pause)| Scope::Node.read(&pause.by)).unwrap_or_default()
    }

    /// Why the order is refused, if it is. Either the new share would end before a share that is in force, or the text of
    /// all shares would be too long for the nodes to relay.
    pub fn conflict(&self, history: &IncidentHistory, at: Timestamp) -> Option<String> {
        let own = self.own_share(at);
        let present = self.shares_in_force(history);

        let longer = present.iter().find(|share| own.until.is_some_and(|until| !share.is_over(until)));
        let (other, advice) = match longer {
            Some(longer) if longer.by == own.by => {
                (longer, "That pause lasts longer; to replace it, resume first")
            }
            Some(longer) => (longer, "That pause lasts longer; to share it, pause without --for"),
            None if self.on
                && self.scope().shorten_to_fit(&self.shares_after(history, &own).kept).is_none() =>
            {
                (
                    present.last()?,
                    "There is no room for yours beside that pause; ask its owner to keep it for you",
                )
            }
            None => return None,
        };

        let of_node = self.node.as_ref().map(|node| format!(" of {node}")).unwrap_or_default();
        Some(format!("automatic repair{of_node} is paused already{other}. {advice}"))
    }

    /// Returns the shares that remain after this order, and the other operators' shares that the order ends.
    ///
    /// A pause replaces the caller's own share, and a resume removes it. If the caller has no share, a resume ends the
    /// shares without a name, or all shares if every share has a name.
    fn shares_after(&self, history: &IncidentHistory, own: &Share) -> SharesAfter {
        let mut kept = self.shares_in_force(history);
        let had_own = kept.iter().any(|share| share.by == own.by);
        kept.retain(|share| share.by != own.by);
        let mut ended = Vec::new();
        if self.on {
            // Replace a nameless share with the same reason: it is probably this order, given before at another daemon.
            ended.extend(kept.extract_if(.., |share| share.by.is_none() && share.why == own.why));
            kept.push(own.clone());
            kept = self.scope().shorten_to_fit(&kept).unwrap_or(kept);
        } else if !had_own {
            // A pause without a name may be the caller's, ordered at another daemon.
            let has_nameless = kept.iter().any(|share| share.by.is_none());
            ended.extend(kept.extract_if(.., |share| !has_nameless || share.by.is_none()));
        }
        SharesAfter { kept, ended }
    }

    /// What the operator is told, given the history before the order.
    pub fn receipt(&self, history: &IncidentHistory, at: Timestamp) -> PauseReceipt {
        let own = self.own_share(at);
        let SharesAfter { kept, ended } = self.shares_after(history, &own);
        let (verb, adverb) = if self.on { ("replaces", "already") } else { ("has ended", "still") };
        let ended_notes = ended.iter().map(|share| format!("this {verb} the pause{share}"));
        let others = kept.iter().filter(|share| share.by != own.by);
        let notes =
            ended_notes.chain(others.map(|share| format!("repair is {adverb} paused{share}"))).collect();

        let effect = if self.on {
            // Its reason may have been shortened to fit.
            Effect::Added(kept.last().cloned().unwrap_or(own))
        } else {
            Effect::Removed(
                self.shares_in_force(history).into_iter().filter(|it| !kept.contains(it)).collect(),
            )
        };
        PauseReceipt { is_paused: !kept.is_empty(), notes, node: self.node.clone(), effect }
    }

    /// The record that carries the order out.
    pub fn record(&self, history: &IncidentHistory, at: Timestamp) -> Record {
        let own = self.own_share(at);
        let SharesAfter { mut kept, ended } = self.shares_after(history, &own);
        let ended_text: String = ended.iter().map(|share| format!("; this ends the pause{share}")).collect();
        let is_paused = !kept.is_empty();
        let by = Some(self.by.clone());
        let until = own.until;

        let Some(node) = &self.node else {
            // The API must return the reason of a lone pause exactly as it was ordered, so leave the name out of the text.
            // Keep the name if `paused_by` still names another operator.
            if let [lone] = &mut kept[..]
                && self.on
                && (history.brake.is_none() || history.paused_by.is_none() || history.paused_by == by)
            {
                lone.by = None;
            }
            let detail =
                if is_paused { Scope::All.write(&kept) } else { format!("{}{ended_text}", self.why) };
            return Record { until, ..pause(history, at, is_paused, detail, by) };
        };

        let text = Scope::Node.write(&kept);
        let detail = if self.on {
            format!("paused automatic repair of {node}: {}{ended_text}", own.reason())
        } else if is_paused {
            format!("ended one pause of {node}, which is still paused by {text}")
        } else if self.shares_in_force(history).is_empty() {
            // It is recorded all the same: another daemon may hold a pause that this one has not heard of.
            format!("asked to resume automatic repair of {node}, which was not paused")
        } else {
            format!("resumed automatic repair of {node}{ended_text}")
        };

        let record = Record { by, until, ..daemon_record(history, at, Phase::Config, detail) };
        let mut pause =
            next_version(history, &record, TakeOverState::Withdrawn, NODE_PAUSE, vec![node.clone()]);
        if is_paused {
            pause.state = TakeOverState::Held;
            pause.by = text;
        }
        Record { take_over: Some(pause), ..record }
    }
}

/// The end of each pause in `holds` that has a time limit.
pub fn ends(holds: &Holds) -> PauseEnds {
    // The last share of a pause lasts longest.
    let end = |scope: Scope, text: &str| scope.read(text).last()?.until;

    let mut ends = PauseEnds::default();
    ends.all = holds.pause.why.as_ref().and_then(|text| end(Scope::All, text));
    for (node, pause) in paused_nodes(&holds.take_overs) {
        ends.nodes.extend(end(Scope::Node, &pause.by).map(|end| (node.clone(), end)));
    }
    ends
}

/// The records that end the pauses whose time is up. Each record has the version of its pause plus one, so it can't lift
/// a later pause that this daemon has not heard of yet.
pub(super) fn expire(history: &IncidentHistory, at: Timestamp, clock_skew: SignedDuration) -> Vec<Record> {
    let now = at.checked_add(clock_skew).unwrap_or(at);
    // The shares that remain of a pause, or `None` if none of its shares has expired.
    let remaining_shares = |scope: Scope, text: &str| {
        let (over, rest): (Vec<_>, _) = scope.read(text).into_iter().partition(|share| share.is_over(now));
        (!over.is_empty()).then_some(rest)
    };

    let of_all = history.brake.as_ref().and_then(|text| remaining_shares(Scope::All, text)).map(|rest| {
        let detail = if rest.is_empty() { "the pause has expired".into() } else { Scope::All.write(&rest) };
        let on = Some(!rest.is_empty());
        let pause_version = Some(history.pause_version + 1);
        Record { on, pause_version, ..daemon_record(history, at, Phase::Brake, detail) }
    });

    let of_nodes = history.paused_nodes().filter_map(|(_, pause)| {
        let mut next = TakeOver { version: pause.version + 1, ..pause.clone() };
        match &remaining_shares(Scope::Node, &pause.by)?[..] {
            [] => next.state = TakeOverState::Over,
            rest => next.by = Scope::Node.write(rest),
        }
        Some(take_over_record(history, at, next))
    });
    of_all.into_iter().chain(of_nodes).collect()
}
