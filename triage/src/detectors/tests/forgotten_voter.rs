//! A voter that is not expected back.

use crate::fault::finding::{FaultKind, Severity};
use crate::fixture::{Answers, Scene, only};
use crate::{Cause, Finding};
use api::cluster::{Goodbye, NOT_CONFIGURED};

/// node-3 is gone for `silent_ms`, and the configs of `forgetful` do not name it.
fn gone(answers: &mut Answers, silent_ms: u64, forgetful: &[usize]) {
    answers.kill(3);
    for n in [1, 2] {
        let report = answers.report(n);
        let peer = report.status.peers.iter_mut().find(|peer| peer.node_id == "node-3").unwrap();
        (peer.reachable, peer.last_contact_ms) = (false, Some(silent_ms));
        if forgetful.contains(&n) {
            report.config_differs = vec![format!("node-3 {NOT_CONFIGURED}")];
        }
    }
}

#[test]
fn a_silent_voter_that_no_config_names_is_forgotten() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    let found = |scene: &mut Scene, silent_ms, forgetful: &[usize]| {
        let (_, findings) = scene.rounds(3, |a| gone(a, silent_ms, forgetful));
        findings.iter().find(|finding| finding.cause == Cause::ForgottenVoter).map(|finding| finding.severity)
    };
    assert_eq!(found(&mut scene, 29_000, &[1, 2]), Some(Severity::Info), "it may be restarting");
    assert_eq!(found(&mut scene, 60_000, &[2]), None, "node-1 expects it back");
    assert_eq!(found(&mut scene, 60_000, &[1, 2]), Some(Severity::Warning));
    let (view, mut findings) = scene.round(|a| gone(a, 60_000, &[1, 2]));
    findings.retain(|finding| finding.kind == FaultKind::ForgottenVoter);
    let finding = only(&findings, FaultKind::ForgottenVoter);
    assert_eq!(finding.nodes, ["node-3"]);
    assert_eq!(finding.evidence[1], "it still counts toward the quorum: 2 of 3 voters are up");
    assert!(view.leader.is_some());
}

fn graded(findings: &[Finding]) -> Vec<(Cause, Severity)> {
    findings.iter().map(|finding| (finding.cause, finding.severity)).collect()
}

#[test]
fn a_stopped_voter_that_was_taken_out_is_only_ever_a_forgotten_one() {
    for (ago_ms, severity) in
        [(1_000, Severity::Info), (60_000, Severity::Info), (121_000, Severity::Warning)]
    {
        let (view, findings) = Scene::new(3).calm(2).rounds(2, |a| {
            gone(a, ago_ms, &[1, 2]);
            a.report(1).status.peers[1].goodbye = Some(Goodbye { boot_nonce: "boot-3".into(), ago_ms });
        });
        assert_eq!(graded(&findings), [(Cause::ForgottenVoter, severity)]);

        // A daemon finds the stop on the node's host, and gives the same advice.
        let stop = Finding::first_seen(Cause::Stopped, vec!["node-3".into()], Vec::new(), view.at);
        let command = |findings| crate::diagnose(&view, findings).remove(0).command.unwrap();
        assert_eq!(command(vec![stop]), command(findings));
    }
}

#[test]
fn a_voter_that_no_config_names_has_crashed_only_if_a_peer_saw_that() {
    let forgotten = (Cause::ForgottenVoter, Severity::Info);
    let (_, findings) = Scene::new(3).calm(2).rounds(2, |a| gone(a, 1_000, &[1, 2]));
    assert_eq!(graded(&findings), [(Cause::Crashed, Severity::Warning), forgotten]);

    // The others were restarted with their new configs, and know nothing of a goodbye.
    let (_, findings) = Scene::new(3).rounds(2, |a| {
        gone(a, 0, &[1, 2]);
        for n in [1, 2] {
            let status = &mut a.report(n).status;
            status.peers[1].last_contact_ms = None;
            status.uptime_seconds = 5.0;
        }
    });
    assert_eq!(graded(&findings), [forgotten]);
}

#[test]
fn a_host_that_stays_down_after_a_power_cut_is_no_removal() {
    let (view, _) = Scene::new(3).rounds(2, |a| {
        gone(a, 0, &[1, 2]);
        a.fail(3, crate::ScrapeFailure::TimedOut { connected: false, waited_ms: 900 });
        for n in [1, 2] {
            a.report(n).status.peers[1].last_contact_ms = None;
        }
    });

    assert!(view.is_forgotten("node-3") && !view.is_being_removed("node-3"));
}

#[test]
fn a_cluster_whose_configs_name_nobody_says_nothing() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    let (_, findings) = scene.rounds(3, |a| {
        gone(a, 60_000, &[1, 2]);
        a.report(1).config_differs.push(format!("node-2 {NOT_CONFIGURED}"));
        a.report(2).config_differs.push(format!("node-1 {NOT_CONFIGURED}"));
    });
    assert!(findings.iter().all(|finding| finding.kind != FaultKind::ForgottenVoter), "{findings:?}");
}

#[test]
fn no_removal_is_advised_without_a_majority() {
    let (view, findings) = Scene::new(3).calm(2).rounds(3, |a| {
        gone(a, 60_000, &[1, 2]);
        a.kill(2);
    });
    let incidents = crate::diagnose(&view, findings);
    let forgotten = incidents.iter().find(|it| it.finding.kind == FaultKind::ForgottenVoter).unwrap();
    assert!(forgotten.instruction.ends_with("`coordinator recover-quorum --help`."), "{forgotten:?}");
}
