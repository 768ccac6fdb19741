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
        return match join_names(
            questions.iter().flat_map(|question| question.left_out.iter().copied()),
            display_name,
        ) {
            Some(names) => format!("Protected, apart from what is left out on purpose: {names}"),
            None => "Protected: restart, alerts, backup, credentials and settings are in order".to_owned(),
        };
    }

    let all_checks = || questions.iter().flat_map(|question| &question.checks);
    let has_alertmanager =
        all_checks().any(|check| check.safeguard == Safeguard::Alertmanager && check.answer == Answer::Yes);

    let worst_first =
        [(Answer::No, "at risk"), (Answer::NotSetUp, "not set up"), (Answer::Unknown, "unknown")];
    let line = worst_first.into_iter().find_map(|(answer, state)| {
        let safeguards = all_checks().filter(|check| check.answer == answer).map(|check| check.safeguard);
        let named = join_names(safeguards, |safeguard| match (safeguard, answer) {
            // An Alertmanager that passes alerts on is set up. It only lacks a person or a daemon to send them to.
            (Safeguard::Alertmanager, Answer::NotSetUp) if has_alertmanager => "a receiver in Alertmanager",
            _ => display_name(safeguard),
        })?;
        Some(format!("Protection {state}: {named}"))
    });
    line.unwrap_or_else(|| "Protection unknown: the members have given no evidence".to_owned())
}

impl Protection {
    /// A hint on how to list the missing optional safeguards under `left_out`; `None` if there are none to list.
    pub fn how_to_declare(&self) -> Option<String> {
        let lacks = |safeguard: &Safeguard| {
            let checks = self.questions.iter().flat_map(|question| &question.checks);
            let has =
                |answer| checks.clone().any(|check| (check.safeguard, check.answer) == (*safeguard, answer));
            has(Answer::NotSetUp) && !has(Answer::No)
        };
        let names = Vec::from_iter(Safeguard::OPTIONAL.into_iter().filter(lacks).map(Safeguard::as_str));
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
        // Each group is the first check of a line, and the subjects of the other checks that say the same.
        let mut groups: Vec<(&Check, BTreeSet<&str>)> = Vec::new();
        for check in self.checks.iter().filter(|check| !check.evidence.is_empty()) {
            match groups.iter_mut().find(|(first, _)| say_the_same(first, check)) {
                Some((first, _)) if first.evidence == check.evidence => {}
                Some((_, other_subjects)) => {
                    other_subjects.insert(check.subject.as_str());
                }
                None => groups.push((check, BTreeSet::new())),
            }
        }

        // Neighbouring lines with the same remedy show it once, after the last of them.
        let mut lines =
            Vec::from_iter(groups.into_iter().map(|(check, others)| build_line(check, others, now)));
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
        text += &format!("; likewise {} others", others.len());
    } else if !others.is_empty() {
        text += &format!("; likewise {}", Vec::from_iter(others).join(", "));
    }
    let remedy = if check.answer == Answer::Yes { String::new() } else { check.remedy.clone() };
    Line { answer: check.answer, text, remedy }
}
