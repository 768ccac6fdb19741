//! Stalls.

use super::timed_out;
use crate::fault::finding::{FaultKind, Severity};
use crate::fixture::{Answers, Scene, only, reports};
use api::cluster::Operation;

#[test]
fn a_stuck_applier_is_told_from_a_slow_one() {
    let stuck = |a: &mut Answers, applied: u64| {
        a.report(3).status.applied_index = applied;
        a.report(3).progress.applied_entries = applied;
    };
    let mut scene = Scene::new(3);
    scene.calm(1);
    let (_, findings) = scene.rounds(2, |a| stuck(a, 1_100));
    assert!(findings.is_empty(), "{findings:#?}");
    let (_, findings) = scene.round(|a| stuck(a, 1_100));
    assert_eq!(only(&findings, FaultKind::Deadlock).nodes, ["node-3"]);
    // Slow: behind, but moving.
    let mut scene = Scene::new(3);
    scene.calm(1);
    let mut applied = 1_100;
    let (_, findings) = scene.rounds(8, |a| {
        applied += 1;
        stuck(a, applied);
    });
    assert!(findings.is_empty(), "{findings:#?}");
    // A restart is progress, whatever the counter says.
    let mut scene = Scene::new(3);
    let mut boot = 0;
    let (_, findings) = scene.rounds(8, |a| {
        boot += 1;
        stuck(a, 1_100);
        a.report(3).status.boot_nonce = format!("boot {boot}");
    });
    assert!(findings.iter().all(|f| f.kind != FaultKind::Deadlock), "{findings:#?}");
}

#[test]
fn a_frozen_process_is_no_cut_network_when_its_queue_is_full() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    let frozen = |connected| {
        move |a: &mut Answers| {
            a.fail(3, timed_out(connected)).cut(1, 3).cut(2, 3);
        }
    };
    scene.rounds(4, frozen(true));
    let (view, findings) = scene.rounds(6, frozen(false));
    let finding = only(&findings, FaultKind::Deadlock);
    assert_eq!((findings.len(), finding.severity), (1, Severity::Warning), "{findings:#?}");
    assert!(finding.evidence[0].contains("until its queue was full"), "{finding:?}");
    assert!(view.verdict.contains("node-3 not responding"), "{}", view.verdict);
}

#[test]
fn a_few_lucky_connections_to_an_unreachable_host_show_no_hung_process() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    let silent = |connected| move |a: &mut Answers| _ = a.fail(3, timed_out(connected)).cut(1, 3).cut(2, 3);
    scene.rounds(5, silent(false));

    let (_, soon) = scene.rounds(4, silent(true));
    assert!(soon.iter().all(|finding| finding.kind != FaultKind::Deadlock), "{soon:#?}");

    let (_, later) = scene.rounds(10, silent(true));
    only(&later, FaultKind::Deadlock);
}

#[test]
fn a_stuck_log_writer_a_still_raft_thread_and_an_overdue_operation() {
    let mut scene = Scene::new(3);
    let (_, findings) = scene.rounds(2, |a| {
        a.report(1).progress.log_syncs = 5;
        a.report(1).progress.log_busy_ms = 6_000;
    });
    assert!(only(&findings, FaultKind::Deadlock).evidence[0].contains("log writer"));
    let mut scene = Scene::new(3);
    let (_, findings) = scene.rounds(4, |a| a.report(2).progress.raft_turns = 5);
    assert!(only(&findings, FaultKind::Deadlock).evidence[0].contains("Raft thread"));
    let mut scene = Scene::new(3);
    let (_, findings) = scene.rounds(2, |a| {
        a.report(1).operations.operations.push(Operation {
            id: "7".into(),
            kind: "snapshot".into(),
            started_at: reports::epoch(),
            duration_seconds: 75.0,
            detail: String::new(),
        });
    });
    assert!(only(&findings, FaultKind::Deadlock).evidence[0].contains("snapshot runs for 1m 15s"));
}

#[test]
fn a_process_that_takes_connections_and_answers_nothing_is_stuck() {
    let mut scene = Scene::new(3);
    let (_, findings) = scene.rounds(2, |a| {
        a.fail(3, timed_out(true)).cut(1, 3).cut(2, 3);
    });
    assert!(findings.is_empty(), "{findings:#?}");
    let (_, findings) = scene.round(|a| {
        a.fail(3, timed_out(true)).cut(1, 3).cut(2, 3);
    });
    assert_eq!(only(&findings, FaultKind::Deadlock).nodes, ["node-3"]);
    let (_, findings) = Scene::new(3).rounds(30, |a| _ = a.fail(3, timed_out(true)));
    assert!(findings.iter().all(|f| f.kind != FaultKind::Deadlock), "its peers hear it: {findings:#?}");
}

#[test]
fn the_round_in_which_peers_last_heard_a_frozen_node_counts_as_silent() {
    let mut scene = Scene::new(3);
    scene.round(|_| {});
    scene.round(|a| _ = a.fail(3, timed_out(true)));
    let mut frozen = |rounds| scene.rounds(rounds, |a| _ = a.fail(3, timed_out(true)).cut(1, 3).cut(2, 3)).1;
    assert!(frozen(1).is_empty());
    assert_eq!(only(&frozen(1), FaultKind::Deadlock).nodes, ["node-3"]);
    let evidence = only(&frozen(297), FaultKind::Deadlock).evidence.join("; ");
    assert!(evidence.contains("has not answered for 5m"), "longer than the window reaches: {evidence}");
}

#[test]
fn saturated_is_not_dead() {
    // A node that is busy to the brim answers late, or not within the time, now and then.
    let mut scene = Scene::new(3);
    for _ in 0..10 {
        let (view, findings) = scene.round(|a| {
            a.fail(3, timed_out(true));
        });
        assert!(findings.is_empty(), "{findings:#?}");
        assert!(matches!(view.nodes[2].state, crate::evidence::cluster_view::NodeState::Unknown { .. }));
        let (_, findings) = scene.round(|a| a.report(3).resources.cpu_usage = 400.0);
        assert!(findings.is_empty(), "{findings:#?}");
    }
}

#[test]
fn live_probe_sees_stuck_raft_loop() {
    // It answers, and says that all is well: only its counter is stuck.
    let mut scene = Scene::new(3);
    let (_, findings) = scene.rounds(4, |a| a.report(2).progress.raft_turns = 77);
    let found = only(&findings, FaultKind::Deadlock);
    assert_eq!(found.nodes, ["node-2"]);
    assert!(found.evidence[0].contains("Raft thread has not turned"), "{found:?}");
}
