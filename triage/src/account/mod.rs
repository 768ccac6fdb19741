//! PURE. The account of an incident: what happened, what it means, what changed before it, and what to do.
//!
//! Facts travel as fields up to this module, and the sentences for people are written here. The chat, Alertmanager, the
//! commands and the monitor's pages all show one [`Account`], in the form that [`message`] gives it.
//!
//! Invariant: an account has one next step, and no other part of it tells the operator what to do.

mod client_address;
pub mod command;
mod crashes;
mod held_workers;
mod impact;
mod incident;
pub(crate) mod instruction;
mod last_words;
pub mod message;
mod next_step;
mod particulars;
mod past;
mod pods;
#[cfg(test)]
mod reference;
mod refusal;
mod repair;
pub mod resolution;
mod setbacks;
mod stalled_start;
pub mod start;
#[cfg(test)]
mod tests;
mod title;
pub mod wording;

pub use incident::{Incident, diagnose, diagnose_on_host};
pub use next_step::{Command, NextStep};
pub use wording::Wording;

use crate::evidence::cluster_view::ClusterView;
use crate::evidence::report::shorten;
use crate::fault::finding::Finding;
use crate::fault::words;
use api::change::Change;
use api::repair::Blocker;
use serde::{Deserialize, Serialize};

/// The most lines of evidence in an account.
const MAX_EVIDENCE: usize = 8;
/// The most characters of a title, of a line of evidence, and of what is said about repair.
const MAX_LINE_CHARS: usize = 500;

/// Everything that an operator reads about one incident. The cause is a string and not an enum, so that a cause
/// from a newer version can be shown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Account {
    /// The name of the [`crate::Cause`].
    pub cause: String,
    /// The nodes where it happens. Empty if it concerns the whole cluster, or another program.
    pub place: Vec<String>,
    /// The project, if the incident is about one whose runs stay red.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// What happened, as one sentence without its full stop.
    pub title: String,
    /// What it means for the cluster's users.
    pub impact: String,
    /// What was seen, the decisive fact first.
    pub evidence: Vec<String>,
    /// What changed shortly before the incident began, with the changes on its own nodes first.
    /// This shows timing, and proves no cause.
    pub changes: Vec<Change>,
    /// Whether the nodes report changes, so that an empty list means that there were none.
    pub sees_changes: bool,
    /// Whether `changes` leaves out some that were seen, such as those that were undone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub omits_changes: bool,
    pub repair: Repair,
    /// What an operator should do. While a repair is under way, it is what to do if that fails.
    pub next_step: NextStep,
}

/// What automatic repair does about an incident.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Repair {
    pub state: RepairProgress,
    /// The state in words, with the reason.
    pub text: String,
}

/// How far automatic repair has got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RepairProgress {
    /// The incident is only a note.
    NotNeeded,
    /// A recovery daemon works on it, or is about to.
    UnderWay,
    /// An operator has paused repairs, or has taken the incident over.
    Paused,
    /// No repair exists for the cause, no daemon can make it, or it would not be safe.
    NotTried,
    /// A recovery daemon has tried, and the incident remains.
    Failed,
    /// A state that only a newer version knows.
    #[default]
    #[serde(other)]
    Unknown,
}

/// What the ledger knows of an incident when its account is written.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Situation<'a> {
    pub(crate) finding: &'a Finding,
    pub(crate) view: &'a ClusterView,
    /// The program that has found it.
    pub(crate) role: crate::ledger::Role,
    /// Whether this incident is the reason that no task is accepted.
    pub(crate) stops_service: bool,
    pub(crate) needs_operator: bool,
    /// Whether only an operator can end the incident, whatever the recovery daemons say.
    pub(crate) is_beyond_daemons: bool,
    /// What each recovery daemon reports about its repair of the incident.
    pub(crate) repairs: &'a [&'a api::repair::Repair],
}

impl<'a> Situation<'a> {
    /// The most informative of the daemons' reports. In this order, it prefers a daemon that agrees with the ledger on
    /// whether an operator is needed, that can control the process, that offers a retry, and that knows the host's state.
    pub(crate) fn best_repair_report(&self) -> Option<&'a api::repair::Repair> {
        self.repairs.iter().copied().max_by_key(|repair| {
            let daemon_needs_operator = !repair.in_hand;
            let agrees = daemon_needs_operator == self.needs_operator;
            let can_act = repair.blocker != Some(Blocker::NoAccessToProcess);
            let knows_host = repair.host_evidence.is_some() || repair.must_not_restart();
            (agrees, can_act, repair.explanation.retry.is_some(), knows_host)
        })
    }
}

/// Writes the account of an incident.
pub(crate) fn of(situation: &Situation<'_>) -> Account {
    let Situation { finding, view, .. } = *situation;
    let wording = wording::of(situation);
    let changes = crate::changes::before(view, finding);

    let title = wording.title.unwrap_or_else(|| title::of(finding, view, &changes));
    let repair = repair::of(situation, wording.no_repair);

    Account {
        cause: finding.cause.as_str().to_owned(),
        place: finding.nodes.clone(),
        project: finding.project().map(str::to_owned),
        title: shorten(&title, MAX_LINE_CHARS),
        impact: wording.impact.unwrap_or_else(|| impact::of(situation)),
        evidence: evidence(finding, view),
        omits_changes: crate::changes::timely(view, finding).count() > changes.len(),
        changes,
        // A node reports changes if it reports its installation: the same versions do both.
        sees_changes: view.nodes.iter().all(|node| view.installations.contains_key(node.name())),
        repair: Repair { text: shorten(&repair.text, MAX_LINE_CHARS), ..repair },
        next_step: instruction::next_step(situation, wording.next_step),
    }
}

/// The finding's evidence, each line once and as a sentence.
fn evidence(finding: &Finding, view: &ClusterView) -> Vec<String> {
    let names = Vec::from_iter(view.nodes.iter().map(|node| node.name().to_owned()));

    let mut lines = Vec::new();
    for fact in &finding.evidence {
        let line = words::capitalized(&shorten(fact, MAX_LINE_CHARS), &names);
        if !lines.contains(&line) && lines.len() < MAX_EVIDENCE {
            lines.push(line);
        }
    }
    lines
}
