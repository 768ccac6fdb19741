//! PURE. Pauses of automatic repair, for all nodes or for one.
//!
//! An *order* is an operator's request to pause or resume. Several operators can pause the same thing, and each then
//! has a *share* of the pause, with its own reason and end.
//!
//! All shares of a pause are stored and relayed as one text, which `Scope` reads and writes. For the pause of all nodes,
//! that text is the pause's reason (`why`, or `brake` in the history). The pause of one node is stored as a take-over, and
//! the text is in its field `by`.
//!
//! A share is *nameless* if the text does not name its operator. That happens when one operator alone pauses all nodes,
//! because the text is then just the reason. Only the daemon that took the order knows the name (`paused_by`).
//!
//! Invariant: the reply to an order names every other operator's share that the order ends or leaves in force.
//!
//! Invariant: if two daemons write the text of a pause at once, only one write survives. An order therefore counts as
//! done only when the other daemons' text shows its effect ([`PauseReceipt::is_in_force`]).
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
    /// What became of the other operators' shares, one sentence each.
    pub notes: Vec<String>,
    /// The node that the order concerns. `None` means all nodes.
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
            Effect::Removed(ended) => {
                let was_ended = |share: &Share| ended.iter().any(|other| share.is_like(other));
                !present.iter().any(was_ended)
            }
        }
    }

    /// Whether `holds` still pause the order's node, or all nodes if the order names none.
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

    /// The present shares of the pause that this order concerns.
    fn shares_in_force(&self, history: &IncidentHistory) -> Vec<Share> {
        let Some(node) = &self.node else {
            let mut all = history.brake.as_ref().map(|text| Scope::All.read(text)).unwrap_or_default();
            // The first share may be nameless. If its order was given to this daemon, the history has the name.
            if let (Some(first), Some(by)) = (all.first_mut(), &history.paused_by) {
                first.by.get_or_insert_with(|| shares::name(by));
            }
            return all;
        };
        let pause = history.paused_nodes().find(|(paused, _)| *paused == node);
        pause.map(|(_, pause)| Scope::Node.read(&pause.by)).unwrap_or_default()
    }

    /// Why the order is refused, if it is.
    pub fn conflict(&self, history: &IncidentHistory, at: Timestamp) -> Option<String> {
        let own = self.own_share(at);
        let present = self.shares_in_force(history);

        // A new share goes last, and the last share must last longest. So it may not end before any present share.
        if let Some(longer) = present.iter().find(|share| !own.outlasts(share)) {
            let advice = if longer.by == own.by {
                "That pause lasts longer; to replace it, resume first"
            } else {
                "That pause lasts longer; to share it, pause without --for"
            };
            return Some(self.refusal(longer, advice));
        }

        if self.on && !self.has_room_for(history, &own) {
            let advice = "There is no room for yours beside that pause; ask its owner to keep it for you";
            return Some(self.refusal(present.last()?, advice));
        }
        None
    }

    /// Whether the text of the pause, with the share `own` added, can be made short enough for the nodes to relay.
    fn has_room_for(&self, history: &IncidentHistory, own: &Share) -> bool {
        let shares = self.shares_after(history, own).kept;
        self.scope().shorten_to_fit(&shares).is_some()
    }

    /// The reply to an order that is refused because of the share `other`.
    fn refusal(&self, other: &Share, advice: &str) -> String {
        let of_node = self.node.as_ref().map(|node| format!(" of {node}")).unwrap_or_default();
        // A share is displayed as ` by NAME: REASON`.
        format!("automatic repair{of_node} is paused already{other}. {advice}")
    }

    /// Returns the shares that remain after this order, and the other operators' shares that the order ends.
    fn shares_after(&self, history: &IncidentHistory, own: &Share) -> SharesAfter {
        // Both a pause and a resume remove the operator's earlier share.
        let mut others = self.shares_in_force(history);
        let had_own_share = others.iter().any(|share| share.by == own.by);
        others.retain(|share| share.by != own.by);

        if self.on {
            self.add_share(others, own)
        } else if had_own_share {
            SharesAfter { kept: others, ended: Vec::new() }
        } else {
            resume_without_own_share(others)
        }
    }

    /// Adds the share `own` after the other operators' shares, and shortens the reasons if the text is too long.
    fn add_share(&self, mut shares: Vec<Share>, own: &Share) -> SharesAfter {
        // Replace a nameless share with the same reason: it is probably this order, given before at another daemon.
        let ended = shares.extract_if(.., |share| share.by.is_none() && share.why == own.why).collect();
        shares.push(own.clone());
        let kept = self.scope().shorten_to_fit(&shares).unwrap_or(shares);
        SharesAfter { kept, ended }
    }

    /// What the operator is told, given the history before the order.
    pub fn receipt(&self, history: &IncidentHistory, at: Timestamp) -> PauseReceipt {
        let own = self.own_share(at);
        let SharesAfter { kept, ended } = self.shares_after(history, &own);

        let mut notes = Vec::new();
        let verb = if self.on { "replaces" } else { "has ended" };
        for share in &ended {
            notes.push(format!("this {verb} the pause{share}"));
        }
        let adverb = if self.on { "already" } else { "still" };
        for share in kept.iter().filter(|share| share.by != own.by) {
            notes.push(format!("repair is {adverb} paused{share}"));
        }

        let effect = if self.on {
            // The new share is the last one. Take it from `kept`, where its reason may have been shortened.
            Effect::Added(kept.last().cloned().unwrap_or(own))
        } else {
            let before = self.shares_in_force(history);
            Effect::Removed(before.into_iter().filter(|share| !kept.contains(share)).collect())
        };
        PauseReceipt { is_paused: !kept.is_empty(), notes, node: self.node.clone(), effect }
    }

    /// The record that carries the order out.
    pub fn record(&self, history: &IncidentHistory, at: Timestamp) -> Record {
        let own = self.own_share(at);
        match &self.node {
            None => self.record_for_all_nodes(history, at, &own),
            Some(node) => self.record_for_node(history, at, &own, node),
        }
    }

    fn record_for_all_nodes(&self, history: &IncidentHistory, at: Timestamp, own: &Share) -> Record {
        let SharesAfter { mut kept, ended } = self.shares_after(history, own);

        // If a pause has a single share, the API must return its reason exactly as the operator gave it. So make that
        // share nameless, unless it would then be taken for another operator's.
        if self.on && kept.len() == 1 && !self.was_begun_by_other_operator(history) {
            kept[0].by = None;
        }

        // While the pause lasts, the record's detail is the text of the pause.
        let is_paused = !kept.is_empty();
        let detail = if is_paused {
            Scope::All.write(&kept)
        } else {
            format!("{}{}", self.why, describe_ended(&ended))
        };
        Record { until: own.until, ..pause(history, at, is_paused, detail, Some(self.by.clone())) }
    }

    /// Whether all nodes are paused, and `paused_by` names another operator than this order's.
    fn was_begun_by_other_operator(&self, history: &IncidentHistory) -> bool {
        history.brake.is_some() && history.paused_by.as_ref().is_some_and(|name| *name != self.by)
    }

    fn record_for_node(&self, history: &IncidentHistory, at: Timestamp, own: &Share, node: &str) -> Record {
        let SharesAfter { kept, ended } = self.shares_after(history, own);
        let is_paused = !kept.is_empty();
        let text = Scope::Node.write(&kept);
        let ended_text = describe_ended(&ended);

        let detail = if self.on {
            format!("paused automatic repair of {node}: {}{ended_text}", own.reason())
        } else if is_paused {
            format!("ended one pause of {node}, which is still paused by {text}")
        } else if self.shares_in_force(history).is_empty() {
            // Record the resume all the same: another daemon may have a pause that has not reached this one.
            format!("asked to resume automatic repair of {node}, which was not paused")
        } else {
            format!("resumed automatic repair of {node}{ended_text}")
        };
        let by = Some(self.by.clone());
        let record = Record { by, until: own.until, ..daemon_record(history, at, Phase::Config, detail) };

        // While the pause lasts, the take-over's `by` is the text of the pause. Afterwards it names who resumed repairs.
        let state = if is_paused { TakeOverState::Held } else { TakeOverState::Withdrawn };
        let mut take_over = next_version(history, &record, state, NODE_PAUSE, vec![node.to_owned()]);
        if is_paused {
            take_over.by = text;
        }
        Record { take_over: Some(take_over), ..record }
    }
}

/// The effect of a resume by an operator whose name is on none of the `shares`.
///
/// A nameless share may be this operator's, ordered at another daemon. So if there are nameless shares, only they end.
/// Otherwise the operator must mean the other operators' shares, and all of them end.
fn resume_without_own_share(mut shares: Vec<Share>) -> SharesAfter {
    let nameless: Vec<Share> = shares.extract_if(.., |share| share.by.is_none()).collect();
    if nameless.is_empty() {
        SharesAfter { kept: Vec::new(), ended: shares }
    } else {
        SharesAfter { kept: shares, ended: nameless }
    }
}

/// The words that an order's record appends for the other operators' shares that the order has ended.
fn describe_ended(ended: &[Share]) -> String {
    ended.iter().map(|share| format!("; this ends the pause{share}")).collect()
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

/// The records that end the shares whose time is up. A pause ends with its last share.
///
/// Each record has the version of its pause plus one, where an order would get the present time as its version. So the
/// record can't lift a later pause that has not reached this daemon yet.
pub(super) fn expire(history: &IncidentHistory, at: Timestamp, clock_skew: SignedDuration) -> Vec<Record> {
    let now = at.checked_add(clock_skew).unwrap_or(at);
    let mut records = Vec::new();

    if let Some(text) = &history.brake
        && let Some(rest) = shares_left_after_expiry(Scope::All, text, now)
    {
        let detail = if rest.is_empty() { "the pause has expired".into() } else { Scope::All.write(&rest) };
        let on = Some(!rest.is_empty());
        let pause_version = Some(history.pause_version + 1);
        records.push(Record { on, pause_version, ..daemon_record(history, at, Phase::Brake, detail) });
    }

    for (_, pause) in history.paused_nodes() {
        let Some(rest) = shares_left_after_expiry(Scope::Node, &pause.by, now) else { continue };
        let mut next = TakeOver { version: pause.version + 1, ..pause.clone() };
        if rest.is_empty() {
            next.state = TakeOverState::Over;
        } else {
            next.by = Scope::Node.write(&rest);
        }
        records.push(take_over_record(history, at, next));
    }
    records
}

/// The shares in the text of a pause that have not expired. Returns `None` if no share has expired, so nothing changes.
fn shares_left_after_expiry(scope: Scope, text: &str, now: Timestamp) -> Option<Vec<Share>> {
    let (expired, rest): (Vec<Share>, Vec<Share>) =
        scope.read(text).into_iter().partition(|share| share.is_over(now));
    if expired.is_empty() { None } else { Some(rest) }
}
