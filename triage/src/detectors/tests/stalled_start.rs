//! Slow starts and stuck ones.

use super::timed_out;
use crate::Cause;
use crate::evidence::cluster_view::Standing;
use crate::fault::detail::Detail;
use crate::fixture::{Answers, Scene};
use api::start::StartStage;

#[test]
fn a_start_that_makes_progress_is_no_incident_for_half_an_hour() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    for _ in 0..150 {
        let (view, findings) = scene.round(|a| a.start(3, StartStage::Database, 20_000));
        assert!(findings.is_empty(), "{findings:#?}");
        assert_eq!(view.standing(&view.nodes[2]), Standing::Starting);
    }

    let (_, findings) = scene.rounds(3, |a| {
        a.start(3, StartStage::Database, 0);
        a.report(3).status.uptime_seconds = 1_800.0;
    });
    assert_eq!(Vec::from_iter(findings.iter().map(|finding| finding.cause)), [Cause::OperationOverdue]);
}

#[test]
fn a_start_that_stands_still_is_reported_with_its_stage() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    let (_, findings) = scene.rounds(70, |a| a.start(3, StartStage::Log, 61_000));

    let [finding] = &findings[..] else { panic!("{findings:#?}") };
    assert_eq!(finding.cause, Cause::OperationOverdue);
    assert_eq!(finding.detail, Detail::StalledStart(StartStage::Log));
    assert!(finding.evidence[0].starts_with("node-3 is reading its log"), "{finding:?}");
}

#[test]
fn a_starting_node_that_falls_silent_has_a_minute_to_answer_again() {
    let silent = |a: &mut Answers| {
        a.fail(3, timed_out(true)).cut(1, 3).cut(2, 3);
    };
    let mut scene = Scene::new(3);
    scene.calm(2);
    scene.round(|a| a.start(3, StartStage::Database, 0));

    let (_, findings) = scene.rounds(30, silent);
    assert!(findings.is_empty(), "{findings:#?}");
    let (_, findings) = scene.rounds(40, silent);
    assert_eq!(Vec::from_iter(findings.iter().map(|finding| finding.cause)), [Cause::Hung]);
}
