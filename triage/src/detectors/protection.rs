//! Protection: a safeguard is set up but would not work, and only a comparison of several programs shows that.
//!
//! A program that finds a broken safeguard by itself reports it as a condition, which this detector leaves alone.
//! In a `Check`, the answer `No` means that the safeguard would not work.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::safeguards::{Site, deadlines, omissions};
use crate::fault::finding::StatedCondition;
use api::condition::{Area, Program};
use api::protection::{Answer, Check, Safeguard};

/// The most lines of evidence in a finding.
const MAX_LINES: usize = 8;

/// At most one finding each for restarts, alerting, backups and expiring credentials.
pub fn detect(now: &ClusterView, _: &Window, _: &Limits) -> Vec<Finding> {
    let site = Site::new(now);
    let mut expiring = deadlines::credentials(&site);
    // Leave out credentials that have already expired: they are refused, which other detectors report.
    expiring.retain(|check| check.at > Some(now.at));
    // Leave out credentials that are short-lived on purpose, or a job with a daily token would notify a person every day.
    expiring.retain(|check| !is_short_lived_on_purpose(check, now));

    let checks = [
        (Cause::RestartAtRisk, omissions::lasting(&site, Safeguard::Restart)),
        (Cause::AlertingAtRisk, omissions::lasting(&site, Safeguard::Prometheus)),
        (Cause::RestoreAtRisk, deadlines::backup(&site)),
        (Cause::Expiring, expiring),
    ];
    checks.into_iter().filter_map(|(cause, checks)| finding(cause, checks, now)).collect()
}

/// Whether this credential is short-lived on purpose. A node marks such a credential by answering its expiry check with
/// `No` itself, instead of leaving the answer to the observer.
fn is_short_lived_on_purpose(credential: &Check, now: &ClusterView) -> bool {
    let of_nodes = now.statements().into_iter().filter(|statement| statement.program == Program::Node);
    let mut stated = of_nodes.flat_map(|statement| &statement.checks);
    stated.any(|check| {
        check.safeguard == Safeguard::Expiry
            && check.subject == credential.subject
            && check.answer == Answer::No
    })
}

/// One finding for all checks that failed, with the remedy of the first. Returns `None` if no check failed.
fn finding(cause: Cause, mut checks: Vec<Check>, now: &ClusterView) -> Option<Finding> {
    checks.retain(|check| check.answer == Answer::No);
    let remedy = &checks.first()?.remedy;
    let instruction = if remedy.is_empty() { cause.instruction() } else { remedy };
    let condition = StatedCondition {
        reason: cause.as_str().to_owned(),
        message: String::new(),
        subjects: Vec::new(),
        area: Area::Other,
        depends_on: Vec::new(),
        worker_id: None,
        remedies: vec![(instruction.to_owned(), Vec::new())],
    };
    let nodes = checks.iter().map(|check| check.subject.clone()).filter(|name| now.is_voter(name)).collect();
    let evidence = checks.into_iter().take(MAX_LINES).map(|check| check.evidence).collect();
    Some(Finding { condition: Some(condition), ..Finding::first_seen(cause, nodes, evidence, now.at) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Answers, protection, reports};
    use crate::observer::Observer;
    use crate::verdict::Verdict;

    /// The answer on expiry and the number of incidents, after a node has stated for 90 s that a token has a day left.
    fn outcome(stated_answer: Answer) -> (Answer, usize) {
        let token = Safeguard::Expiry.check("a token", stated_answer, "").at(reports::after(86_400.0));
        let mut observer = Observer::new(Limits::default(), 5.0);
        let mut last = None;
        for seconds in (5..=90).step_by(5).map(f64::from) {
            let mut answers = Answers::healthy(3, 1, 7, seconds);
            for (number, node) in (1..).zip(&mut answers.0) {
                let stated = node.stated.insert(protection::stated(number, reports::epoch()));
                stated.statements[0].checks.push(token.clone());
            }
            last = Some(observer.observe_reports(&answers.0, reports::after(seconds)));
        }

        let Verdict { protection, incidents, .. } = Verdict::of(&last.unwrap());
        let expiry = protection.unwrap().questions.into_iter().find(|question| question.id == "expiry");
        (expiry.unwrap().answer, incidents.len())
    }

    #[test]
    fn a_token_that_was_made_short_is_a_no_without_an_incident() {
        assert_eq!(outcome(Answer::No), (Answer::No, 0));
        assert_eq!(outcome(Answer::Yes), (Answer::No, 1));
    }
}
