//! Puts the answers to the protection questions into words, for pages and commands alike.
//!
//! A check's *subject* is the node, program, receiver or credential that was checked.

use super::{Protection, Question};
use crate::evidence::report::{Span, seconds_between};
use api::protection::{Answer, Check, Safeguard};
use jiff::Timestamp;
use std::collections::BTreeSet;

/// If more than this many other subjects share a `Yes`, the line gives their number in place of their names.
const MAX_NAMED: usize = 4;

/// One line of text, for one check or for several that differ only in their subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub answer: Answer,
    pub text: String,
    /// What an operator can do. Empty if there is nothing to do, or if the next line has the same remedy.
    pub remedy: String,
}

/// An answer for people.
pub const fn in_words(answer: Answer) -> &'static str {
    match answer {
        Answer::NotSetUp => "not set up",
        answer => answer.as_str(),
    }
}

fn display_name(safeguard: Safeguard) -> &'static str {
    match safeguard {
        Safeguard::Restart => "automatic restart",
        Safeguard::Reboot => "start at boot",
        Safeguard::Files => "config files",
        Safeguard::Prometheus => "Prometheus",
        Safeguard::Alertmanager => "Alertmanager",
        Safeguard::Receivers => "alert receivers",
        Safeguard::Monitor => "link to the monitor",
        Safeguard::Backup => "backups",
        Safeguard::Expiry => "credentials",
        Safeguard::Disk => "disk space",
        Safeguard::Agreement => "matching settings",
        Safeguard::Spread => "separate hosts",
        other => other.as_str(),
    }
}

/// Lists the safeguards with commas, sorted and without duplicates. Returns `None` if there are none.
fn join_names(
    safeguards: impl Iterator<Item = Safeguard>,
    name_of: impl Fn(Safeguard) -> &'static str,
) -> Option<String> {
    let names = Vec::from_iter(BTreeSet::from_iter(safeguards).into_iter().map(name_of));
    (!names.is_empty()).then(|| names.join(", "))
}

/// All answers in one line. Unless the site is protected, the line names the safeguards that have the worst answer.
pub(super) fn summary(questions: &[Question], is_protected: bool) -> String {
    if is_protected {
        let left_out = questions.iter().flat_map(|question| question.left_out.iter().copied());
        return match join_names(left_out, display_name) {
            Some(names) => format!("Protected, apart from what is left out on purpose: {names}"),
            None => "Protected: restart, alerts, backup, credentials and settings are in order".to_owned(),
        };
    }

    let worst_first =
        [(Answer::No, "at risk"), (Answer::NotSetUp, "not set up"), (Answer::Unknown, "unknown")];
    for (answer, state) in worst_first {
        if let Some(named) = name_safeguards_with(answer, questions) {
            return format!("Protection {state}: {named}");
        }
    }
    "Protection unknown: the members have given no evidence".to_owned()
}

/// Lists the safeguards that have a check with this answer. Returns `None` if there are none.
fn name_safeguards_with(answer: Answer, questions: &[Question]) -> Option<String> {
    // If one check of Alertmanager says `Yes` and another says `NotSetUp`, Alertmanager itself works. It only lacks a
    // person or a daemon to send alerts to.
    let lacks_only_receiver =
        answer == Answer::NotSetUp && has_check(questions, Safeguard::Alertmanager, Answer::Yes);
    let name_of = |safeguard: Safeguard| match safeguard {
        Safeguard::Alertmanager if lacks_only_receiver => "a receiver in Alertmanager",
        _ => display_name(safeguard),
    };

    let checks = questions.iter().flat_map(|question| &question.checks);
    let safeguards = checks.filter(|check| check.answer == answer).map(|check| check.safeguard);
    join_names(safeguards, name_of)
}

/// Whether some check of the safeguard has this answer.
fn has_check(questions: &[Question], safeguard: Safeguard, answer: Answer) -> bool {
    let mut checks = questions.iter().flat_map(|question| &question.checks);
    checks.any(|check| check.safeguard == safeguard && check.answer == answer)
}

impl Protection {
    /// A hint on how to list the missing optional safeguards under `left_out`; `None` if there are none to list.
    pub fn how_to_declare(&self) -> Option<String> {
        // A safeguard with a failed check is not suggested, because `left_out` would not hide that failure.
        let is_only_missing = |safeguard: &Safeguard| {
            has_check(&self.questions, *safeguard, Answer::NotSetUp)
                && !has_check(&self.questions, *safeguard, Answer::No)
        };
        let names =
            Vec::from_iter(Safeguard::OPTIONAL.into_iter().filter(is_only_missing).map(Safeguard::as_str));
        (!names.is_empty()).then(|| {
            format!(
                "If you do without one on purpose, add its name to `left_out` in every node's config: {}.",
                names.join(", ")
            )
        })
    }
}

impl Question {
    /// The evidence, the worst first. What holds for several subjects is said once.
    pub fn lines(&self, now: Timestamp) -> Vec<Line> {
        let groups = group_checks(&self.checks);
        let mut lines = Vec::from_iter(
            groups.into_iter().map(|group| build_line(group.first, group.other_subjects, now)),
        );

        // Neighbouring lines with the same remedy show it once, after the last of them.
        for next in 1..lines.len() {
            if lines[next - 1].remedy == lines[next].remedy {
                lines[next - 1].remedy.clear();
            }
        }

        lines.extend(join_names(self.left_out.iter().copied(), display_name).map(|names| Line {
            answer: Answer::NotSetUp,
            text: format!("left out on purpose: {names}"),
            remedy: String::new(),
        }));
        lines
    }
}

/// Checks that say the same about different subjects, and so share one line.
struct CheckGroup<'a> {
    /// The check whose evidence the line shows.
    first: &'a Check,
    other_subjects: BTreeSet<&'a str>,
}

/// Groups the checks that can share a line, keeping their order. Checks without evidence are left out.
fn group_checks<'a>(checks: &'a [Check]) -> Vec<CheckGroup<'a>> {
    let mut groups: Vec<CheckGroup<'a>> = Vec::new();
    for check in checks.iter().filter(|check| !check.evidence.is_empty()) {
        let Some(group) = groups.iter_mut().find(|group| say_the_same(group.first, check)) else {
            groups.push(CheckGroup { first: check, other_subjects: BTreeSet::new() });
            continue;
        };

        // A check with exactly the same evidence as the first adds nothing to the line.
        if check.evidence != group.first.evidence {
            group.other_subjects.insert(check.subject.as_str());
        }
    }
    groups
}

/// Whether two checks can share a line: they have the same answer, and the same evidence apart from the subject. Two
/// `No` checks must also have the same remedy.
fn say_the_same(a: &Check, b: &Check) -> bool {
    let pattern = |check: &Check| check.evidence.replace(&check.subject, "");
    a.answer == b.answer && pattern(a) == pattern(b) && (a.answer != Answer::No || a.remedy == b.remedy)
}

/// The line for `check`. `others` are the subjects of the other checks that say the same.
fn build_line(check: &Check, others: BTreeSet<&str>, now: Timestamp) -> Line {
    let mut text = check.evidence.clone();
    match check.at {
        Some(at) if at > now && matches!(check.safeguard, Safeguard::Expiry | Safeguard::Disk) => {
            text += &format!(" (in {})", Span(seconds_between(now, at).round()));
        }
        Some(at) => text += &format!(" ({} ago)", Span(seconds_between(at, now).round())),
        None => {}
    }

    if check.answer == Answer::Yes && others.len() > MAX_NAMED {
        text += &format!("; the same goes for {} others", others.len());
    } else if !others.is_empty() {
        text += &format!("; the same goes for {}", Vec::from_iter(others).join(", "));
    }
    let remedy = if check.answer == Answer::Yes { String::new() } else { check.remedy.clone() };
    Line { answer: check.answer, text, remedy }
}
