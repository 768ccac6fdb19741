//! A log that grows by itself.

use crate::fault::finding::FaultKind;
use crate::fixture::{Answers, Scene, only};

/// The cluster grows by 200 entries a second, and answers the monitor.
fn idle(answers: &mut Answers) {
    for n in 1..=3 {
        answers.report(n).performance.requests = 7;
    }
}

#[test]
fn a_log_that_grows_while_nothing_is_submitted_is_named() {
    let mut scene = Scene::new(3);
    assert!(scene.rounds(30, idle).1.is_empty(), "too short to tell");
    let (_, findings) = scene.rounds(2, idle);
    let found = only(&findings, FaultKind::ResourceExhaustion);
    assert_eq!(found.nodes, ["node-2"], "who leads writes them");
    assert!(found.evidence[0].starts_with("the log grew by 6000 entries in 30 s"), "{found:?}");
}

#[test]
fn a_log_that_grows_with_submissions_or_requests_is_none() {
    let mut submitted = 0;
    let (_, findings) = Scene::new(3).rounds(40, |answers| {
        idle(answers);
        submitted += 1;
        answers.report(2).totals.insert("submitted".into(), submitted);
    });
    assert!(findings.is_empty(), "{findings:#?}");
    Scene::new(3).calm(40);
}
