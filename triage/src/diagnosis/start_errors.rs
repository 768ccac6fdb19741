//! PURE. One error that keeps several nodes from starting is one incident.
//!
//! A bad file that was pushed to every host shows in three ways: a node that crashed fails at each start, one that was
//! stopped refuses to start, and one that still runs warns that its next start would fail. All quote the same error.

use super::Explained;
use crate::fault::cause::Cause;
use crate::fault::detail::Detail;
use crate::fault::finding::{Finding, Severity};
use program::condition::Reason;

/// The conditions with which a running program warns of its next start.
const WARNINGS: [Reason; 4] =
    [Reason::FilesChanged, Reason::ConfigRefused, Reason::FileUnusable, Reason::CannotStartNode];
/// The end of a chain of errors identifies a failure if it is this long. A shorter one may be a stock message of the
/// operating system or of a parser.
const SPECIFIC_CHARS: usize = 48;
/// Programs shorten long errors in different ways, so only this many characters are compared.
const COMPARED_CHARS: usize = 120;
/// The most lines of evidence that a joined incident keeps.
const MAX_LINES: usize = 12;

/// A chain of errors ("outer: inner: cause"), without digits, quotes, backslashes and dots, which differ between hosts.
#[derive(Debug, Clone)]
pub(crate) struct StartError(String);

impl StartError {
    /// The error with which a start has failed.
    pub(crate) fn of_failure(finding: &Finding) -> Option<StartError> {
        if !matches!(finding.cause, Cause::CannotStart | Cause::CrashLoop)
            || finding.severity == Severity::Info
        {
            return None;
        }
        if let Some(stated) = &finding.condition {
            return Some(StartError::new(&stated.message));
        }

        let Detail::LastWords(words) = &finding.detail else { return None };
        let words = words.first()?;
        let of_program = words.program.as_ref().map(|program| &program.error);
        Some(StartError::new(of_program.or(words.exit.last_error.as_ref())?))
    }

    /// The error with which the next start of a running program would fail.
    pub(crate) fn of_warning(finding: &Finding) -> Option<StartError> {
        let stated = finding.condition.as_ref()?;
        if !WARNINGS.iter().any(|reason| reason.as_str() == stated.reason) {
            return None;
        }
        Some(StartError::new(&stated.message))
    }

    /// The error of a failed start, or else that of a warning.
    pub(crate) fn of(finding: &Finding) -> Option<StartError> {
        StartError::of_failure(finding).or_else(|| StartError::of_warning(finding))
    }

    fn new(chain: &str) -> StartError {
        let is_incidental = |c: char| c.is_ascii_digit() || matches!(c, '"' | '\\' | '.');
        StartError(chain.replace(is_incidental, "").trim().to_owned())
    }

    /// Whether `other` quotes the same failure. Each program puts its own context in front of the error, so it is enough
    /// that `other` contains an inner part of this chain. For "a: b: c", the parts tried are "a: b: c", "b: c" and "c".
    pub(crate) fn is_same_as(&self, other: &StartError) -> bool {
        let inner = self.0.match_indices(": ").map(|(at, separator)| &self.0[at + separator.len()..]);
        std::iter::once(self.0.as_str()).chain(inner).enumerate().any(|(messages_left_out, chain)| {
            let beginning = String::from_iter(chain.chars().take(COMPARED_CHARS));

            // A short part such as "No such file or directory" is shared by failures that have nothing in common. So a
            // part counts only if it is long, or if it has several messages and lacks at most the outermost one.
            let is_whole_error = messages_left_out <= 1 && beginning.contains(": ");
            (is_whole_error || beginning.len() >= SPECIFIC_CHARS) && other.0.contains(&beginning)
        })
    }
}

/// Joins the failed starts that have one error, and adds the warnings among `conditions` that quote it.
pub(super) fn join(causes: &mut Vec<Explained>, conditions: &mut Vec<Finding>) {
    let mut joined: Vec<Explained> = Vec::new();
    for (mut next, mut next_symptoms) in causes.drain(..) {
        let Some((all, symptoms)) = with_error(&mut joined, StartError::of_failure(&next)) else {
            joined.push((next, next_symptoms));
            continue;
        };

        // The joined incident takes the crash loop as its cause, because the instruction for a crash loop has the
        // command that makes the daemon try again.
        if all.cause != Cause::CrashLoop && next.cause == Cause::CrashLoop {
            std::mem::swap(all, &mut next);
        }
        super::absorb(all, &mut next);
        all.evidence.truncate(MAX_LINES);
        symptoms.append(&mut next_symptoms);
    }

    // A warning that quotes the error of a failed start moves into that incident. The other conditions stay.
    conditions.retain(|warning| {
        let Some((all, _)) = with_error(&mut joined, StartError::of_warning(warning)) else { return true };
        // A restart would take this program down too, so the warning becomes the second line, which alerts quote.
        let second = all.evidence.len().min(1);
        all.evidence.splice(second..second, warning.evidence.iter().take(1).cloned());
        all.evidence.truncate(MAX_LINES);
        false
    });
    *causes = joined;
}

/// The first of `causes` that is a failed start with this error.
fn with_error(causes: &mut [Explained], error: Option<StartError>) -> Option<&mut Explained> {
    let error = error?;
    causes
        .iter_mut()
        .find(|(cause, _)| StartError::of_failure(cause).is_some_and(|known| known.is_same_as(&error)))
}
