//! PURE. Answers five questions (`QUESTIONS`) on whether this cluster would be repaired, reported and restored after a
//! failure.
//!
//! Each program reports [`Check`]s of the safeguards that it can see ([`crate::evidence::safeguards`]), and `troubles` adds
//! what is already known to be wrong. A question gets the worst answer of its checks.
//!
//! A site can *declare* that it does without a safeguard, by listing it under `left_out` in every node's config.
//!
//! Invariants:
//! - Only evidence gives a yes. For a member that is silent or runs an earlier release, the answer is unknown.
//! - A declaration hides a safeguard that is missing, but never one that a program finds broken.

#[cfg(test)]
mod tests;
mod troubles;
mod wording;

pub use wording::{Line, in_words};

use crate::evidence::safeguards::{Site, deadlines, members};
use crate::{Cause, ClusterView, Incident};
use api::protection::{Answer, Check, Safeguard};
use serde::{Deserialize, Serialize};

/// The most checks that a question lists.
const MAX_LISTED: usize = 32;

/// The fixed part of one question.
struct QuestionDefinition {
    id: &'static str,
    title: &'static str,
    /// The cause of the incident that is opened when the question's safeguards are at risk, if there is such a cause.
    cause: Option<Cause>,
    /// The safeguards whose checks answer the question.
    safeguards: &'static [Safeguard],
}

const QUESTIONS: [QuestionDefinition; 5] = {
    use Safeguard::*;
    [
        QuestionDefinition {
            id: "restart",
            title: "Would each voter be restarted, and survive a reboot?",
            cause: Some(Cause::RestartAtRisk),
            safeguards: &[Restart, Reboot, Files],
        },
        QuestionDefinition {
            id: "alerting",
            title: "Would a person hear?",
            cause: Some(Cause::AlertingAtRisk),
            safeguards: &[Prometheus, Alertmanager, Receivers, Monitor],
        },
        QuestionDefinition {
            id: "restore",
            title: "Could we restore?",
            cause: Some(Cause::RestoreAtRisk),
            safeguards: &[Backup],
        },
        QuestionDefinition {
            id: "expiry",
            title: "Will credentials and disks last two more weeks?",
            cause: Some(Cause::Expiring),
            safeguards: &[Expiry, Disk],
        },
        QuestionDefinition {
            id: "agreement",
            title: "Do the members agree, and fail independently?",
            cause: None,
            safeguards: &[Agreement, Spread],
        },
    ]
};

/// The answers to the five questions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protection {
    /// All answers in one line.
    pub summary: String,
    /// Whether every safeguard would work, apart from those that the site has declared to do without.
    pub protected: bool,
    pub questions: Vec<Question>,
}

/// One question and its answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// The question's name in labels.
    pub id: String,
    pub title: String,
    pub answer: Answer,
    /// The safeguards that are missing, as the site has declared.
    pub left_out: Vec<Safeguard>,
    /// The checks that the declaration does not hide, the worst first.
    pub checks: Vec<Check>,
}

impl Protection {
    /// The answers that one round gives.
    pub fn new(view: &ClusterView, incidents: &[Incident]) -> Self {
        let site = Site::new(view);
        let mut checks = members::checks(&site);
        checks.extend(deadlines::backup(&site));
        checks.extend(deadlines::credentials(&site));
        checks.extend(deadlines::observer_token_checks(view));
        checks.extend(deadlines::disks(&site));
        troubles::add(&mut checks, view, incidents);

        // The worst answer comes first. Within one safeguard, the earliest time comes first, and no time comes last.
        checks.sort_by_key(|check| (rank(check.answer), check.safeguard, check.at.is_none(), check.at));

        let questions = Vec::from(QUESTIONS.map(|QuestionDefinition { id, title, safeguards, .. }| {
            let relevant = checks.iter().filter(|check| safeguards.contains(&check.safeguard));
            Question::new(id, title, relevant.cloned().collect(), &site)
        }));

        let mut listed = questions.iter().flat_map(|question| &question.checks);
        let protected = listed.all(|check| check.answer == Answer::Yes)
            && questions.iter().all(|question| question.answer != Answer::Unknown);
        Protection { summary: wording::summary(&questions, protected), protected, questions }
    }

    /// Whether some safeguard is set up and would not work.
    pub fn is_at_risk(&self) -> bool {
        self.questions.iter().any(|question| question.answer == Answer::No)
    }
}

impl Question {
    /// Answers a question from the checks of its safeguards, which must be sorted with the worst first.
    fn new(id: &str, title: &str, mut checks: Vec<Check>, site: &Site<'_>) -> Self {
        let declared = checks.extract_if(.., |check| {
            matches!(check.answer, Answer::NotSetUp | Answer::Unknown) && site.does_without(check.safeguard)
        });
        let mut left_out = Vec::from_iter(declared.map(|check| check.safeguard));
        left_out.sort();
        left_out.dedup();

        let answer = overall_answer(&checks, &left_out, site);
        checks.truncate(MAX_LISTED);
        Question { id: id.to_owned(), title: title.to_owned(), answer, left_out, checks }
    }
}

/// The answer to a question. It is that of the worst check, which is the first in `checks`, with two exceptions.
fn overall_answer(checks: &[Check], left_out: &[Safeguard], site: &Site<'_>) -> Answer {
    let worst = checks.first().map(|check| check.answer);

    // A safeguard that is left out turns a yes into "not set up". Only in alerting can one safeguard make up for
    // another, because one way to reach a person is enough.
    let reaches_person =
        checks.iter().any(|check| matches!(check.safeguard, Safeguard::Alertmanager | Safeguard::Receivers));
    if matches!(worst, Some(Answer::Yes) | None) && !left_out.is_empty() && !reaches_person {
        return Answer::NotSetUp;
    }

    // While no node answers, a yes becomes unknown.
    if worst == Some(Answer::Yes) && site.view.reporting().next().is_none() {
        return Answer::Unknown;
    }
    worst.unwrap_or(Answer::Unknown)
}

/// Orders answers, the worst first.
fn rank(answer: Answer) -> Option<usize> {
    Answer::ALL.iter().position(|other| *other == answer)
}

/// Finds the question whose incident has this cause, and returns that question's first safeguard. `None` if no question
/// has this cause.
fn safeguard_of(cause: Cause) -> Option<Safeguard> {
    QUESTIONS.iter().find(|question| question.cause == Some(cause)).map(|question| question.safeguards[0])
}
