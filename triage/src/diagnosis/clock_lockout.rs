//! PURE. A *lockout*: a host's clock is so wrong that the host rejects valid certificates, and loses its links. This module
//! turns the findings about those links into symptoms of the clock offset.
//!
//! The table of causes can't express that, because it has the opposite rule: a partition explains a clock offset, since
//! a bad link spoils the measurement.

use super::Explained;
use crate::evidence::cluster_view::ClusterView;
use crate::fault::cause::{Cause, Place};
use crate::fault::finding::Finding;

/// Whether the finding is about a clock that keeps its host from connecting.
pub(super) fn is_lockout(finding: &Finding, view: &ClusterView) -> bool {
    finding.cause == Cause::ClockOffset
        && (view.are_all_certificates_postdated()
            || finding.nodes.iter().any(|node| view.is_locked_out_by_clock(node)))
}

/// Adds `lockout` to the causes, and turns those that follow from it into its symptoms.
pub(super) fn fold(lockout: Finding, causes: &mut Vec<Explained>, view: &ClusterView) {
    let follows = |finding: &Finding| {
        if view.are_all_certificates_postdated() {
            return finding.cause == Cause::Certificate;
        }

        let is_lost_contact = finding.cause.place() == Place::Network
            || matches!(finding.cause, Cause::Unguarded | Cause::Lagging | Cause::RepeatedElections);
        is_lost_contact && !finding.nodes.is_empty() && finding.nodes.iter().all(|node| lockout.names(node))
    };

    let symptoms = causes
        .extract_if(.., |(finding, _)| follows(finding))
        .flat_map(|(finding, further)| finding.evidence.into_iter().take(1).chain(further))
        .collect();
    causes.push((lockout, symptoms));
}

#[cfg(test)]
mod tests {
    use crate::fixture::{Answers, Scene, reports};
    use crate::{Cause, Incident, ScrapeFailure, diagnose};
    use api::report::LinkFault;
    use jiff::SignedDuration;

    fn after(bend: impl FnMut(&mut Answers)) -> Vec<Incident> {
        let (view, findings) = Scene::new(3).calm(2).rounds(15, bend);
        diagnose(&view, findings)
    }

    /// node-3 refuses the certificates of both peers, so none of its links is up.
    fn reject_peers(answers: &mut Answers) {
        for peer in [1, 2] {
            answers.cut(3, peer).cut(peer, 3);
            let fault = LinkFault::Certificate { fault: "is not valid before Monday".into() };
            answers.facts(3).link_faults.insert(reports::name(peer), fault);
        }
    }

    #[test]
    fn a_node_that_rejects_certificates_by_a_wrong_clock_is_one_incident() {
        for (hours, title) in [(-72, "3d behind"), (72, "3d ahead of")] {
            let incidents = after(|answers| {
                reject_peers(answers);
                answers.report(3).now += SignedDuration::from_hours(hours);
            });

            let [incident] = &incidents[..] else { panic!("{incidents:#?}") };
            assert_eq!(incident.account.title, format!("node-3's clock is {title} the others"));
            assert!(incident.symptoms.iter().any(|line| line.contains("does not hear")), "{incident:#?}");
        }
    }

    #[test]
    fn a_node_whose_clock_is_right_is_believed_about_certificates() {
        let incidents = after(reject_peers);
        assert_eq!(incidents[0].finding.cause, Cause::Certificate);
    }

    #[test]
    fn certificates_that_are_all_dated_in_the_future_are_blamed_on_a_clock() {
        let postdated = || ScrapeFailure::Certificate {
            fault: "is not valid before Monday".into(),
            hosts: Vec::new(),
            is_postdated: true,
        };

        let fail_all = |answers: &mut Answers| (1..=3).for_each(|n| _ = answers.fail(n, postdated()));
        let (view, findings) = Scene::new(3).rounds(15, fail_all);
        let incidents = diagnose(&view, findings);
        let [incident] = &incidents[..] else { panic!("{incidents:#?}") };
        assert_eq!(incident.finding.cause, Cause::ClockOffset);

        let incidents = after(fail_all);
        assert_eq!(incidents[0].finding.cause, Cause::Certificate, "this clock was good enough a moment ago");

        let incidents = after(|answers| _ = answers.kill(3).fail(3, postdated()));
        assert_eq!(incidents[0].finding.cause, Cause::Certificate, "one alone is the certificate's fault");
    }
}
