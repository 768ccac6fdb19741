//! Two leaders, two clusters, two processes.

use crate::fault::finding::FaultKind;
use crate::fixture::{Answers, Scene, only};
use api::change::{Change, ChangeKind, ReportedChange};
use api::cluster::Role;
use api::installation::Installation;

#[test]
fn two_leaders_of_one_term_are_proof_at_once() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    let (view, findings) = scene.round(|a| a.report(1).status.role = Role::Leader);
    assert_eq!(only(&findings, FaultKind::SplitBrain).nodes, ["node-1", "node-2"]);
    assert_eq!(view.leader, None);
    // Also when they led in different rounds.
    let mut scene = Scene::new(3);
    scene.calm(2);
    scene.leader = 1;
    let (_, findings) = scene.round(|_| {});
    assert_eq!(only(&findings, FaultKind::SplitBrain).nodes, ["node-1", "node-2"]);
}

#[test]
fn a_leader_that_should_have_stepped_down_is_split_brain() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    (scene.leader, scene.term) = (1, 8);
    let old_leader = |a: &mut Answers| {
        a.report(2).status.role = Role::Leader;
        a.report(2).status.term = 7;
    };
    let (_, findings) = scene.rounds(2, old_leader);
    assert!(findings.is_empty(), "it may still be going: {findings:#?}");
    let (view, findings) = scene.rounds(2, old_leader);
    assert_eq!(only(&findings, FaultKind::SplitBrain).nodes, ["node-2"]);
    assert_eq!(view.leader.as_deref(), Some("node-1"));
    // Cut off from everyone, and still leading.
    let mut scene = Scene::new(3);
    let (_, findings) = scene.rounds(4, |a| {
        a.cut(2, 1).cut(2, 3);
    });
    assert_eq!(only(&findings, FaultKind::SplitBrain).nodes, ["node-2"]);
}

#[test]
fn a_leader_gets_the_time_for_two_slow_syncs_to_learn_of_a_new_term() {
    let mut scene = Scene::new(3);
    scene.calm(2);

    // node-1 syncs its vote for 2.5 s before it tells anybody of its term, and then node-3 does.
    let mut is_stale_at = |second: u64| {
        let (_, findings) = scene.round(|a| {
            a.report(1).status.role = Role::Candidate;
            a.report(1).status.term = 8;
            a.report(if second < 3 { 1 } else { 3 }).progress.log_busy_ms = (second * 1_000 + 300) % 2_500;
        });
        findings.iter().any(|finding| finding.cause == crate::Cause::StaleLeader)
    };
    assert!(!(0..=5).any(&mut is_stale_at));
    assert!((6..=9).any(&mut is_stale_at), "it should have stepped down by now");
}

#[test]
fn the_last_node_of_a_backup_gets_its_election_timeouts_to_step_down() {
    let is_stale_after = |rounds| {
        let (_, findings) = Scene::new(3).calm(2).rounds(rounds, |a| {
            a.kill(1).kill(3).service(2).election_timeout_ms = 1_500;
        });
        findings.iter().any(|finding| finding.cause == crate::Cause::StaleLeader)
    };
    assert!(!is_stale_after(4));
    assert!(is_stale_after(6));
}

#[test]
fn a_term_may_be_led_again_only_after_every_node_was_stopped() {
    let has_two_leaders = |findings: Vec<crate::Finding>| {
        findings.iter().any(|finding| finding.cause == crate::Cause::TwoLeaders)
    };
    let restart = |a: &mut Answers, nodes: &[usize]| {
        nodes.iter().for_each(|n| a.report(*n).status.boot_nonce = format!("restored-{n}"));
    };
    // node-2 has led the term, and now node-1 does.
    let led_again = || {
        let mut scene = Scene::new(3);
        scene.calm(2).leader = 1;
        scene
    };

    let mut scene = led_again();
    assert!(!has_two_leaders(scene.round(|a| restart(a.kill(3), &[1, 2])).1), "node-3 is not up yet");
    assert!(!has_two_leaders(scene.round(|a| restart(a, &[1, 2, 3])).1));
    scene.leader = 3;
    assert!(has_two_leaders(scene.round(|a| restart(a, &[1, 2, 3])).1), "the restored cluster is watched");

    assert!(has_two_leaders(led_again().round(|a| restart(a, &[1, 2])).1), "node-3 has kept running");
    let hide_old_leader = |a: &mut Answers| restart(a.fail(2, super::timed_out(false)), &[1, 3]);
    assert!(has_two_leaders(led_again().round(hide_old_leader).1), "node-2 may still lead");
}

#[test]
fn two_clusters_under_one_configuration_and_a_cloned_node() {
    let mut scene = Scene::new(3);
    let (view, findings) = scene.rounds(2, |a| a.report(3).status.cluster_id = Some("another".into()));
    let found = only(&findings, FaultKind::SplitBrain);
    assert!(found.evidence.contains(&"cluster another: node-3".to_owned()), "{:?}", found.evidence);
    assert_eq!(view.leader, None);
    let mut scene = Scene::new(3);
    let (_, findings) = scene.rounds(2, |a| a.report(3).status.node_id = "node-1".into());
    let twins = only(&findings, FaultKind::SplitBrain);
    assert!(twins.evidence[0].starts_with("two processes answer as node-1"), "{:?}", twins.evidence);
}

#[test]
fn an_empty_stray_is_named_in_its_first_round() {
    for held_client_data in [false, true] {
        let (_, findings) = Scene::new(3).calm(2).round(|a| {
            a.report(3).status.cluster_id = Some("another".into());
            a.service(3).held_client_data = held_client_data;
        });
        let causes: Vec<_> = findings.iter().map(|finding| finding.cause.as_str()).collect();
        assert_eq!(causes, if held_client_data { vec![] } else { vec!["stray_cluster"] });
    }
}

/// Every node reports cluster `id`, which holds `tasks` tasks.
fn belong_to(a: &mut Answers, id: &str, tasks: u64) {
    for n in 1..=a.0.len() {
        let status = &mut a.report(n).status;
        status.cluster_id = Some(id.into());
        status.tasks.values_mut().for_each(|count| *count = 0);
        status.tasks.insert(api::task::TaskState::Pending, tasks);
    }
}

#[test]
fn nodes_that_lost_their_data_are_not_taken_for_a_first_start() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    let lost = scene.memory.cluster().unwrap().cluster_id.clone();
    let (_, findings) = scene.rounds(2, |a| belong_to(a, "new", 0));
    let found = only(&findings, FaultKind::SplitBrain);
    assert_eq!(found.title(), "cluster replaced");
    assert_eq!(found.evidence, [format!("cluster replaced: {lost} is gone, new is empty")]);
    assert_eq!(found.severity, crate::fault::finding::Severity::Critical);
    // That it is used does not make up for what was lost.
    let (_, findings) = scene.rounds(300, |a| belong_to(a, "new", 7));
    assert!(only(&findings, FaultKind::SplitBrain).evidence[0].ends_with("new holds 7 tasks"));
    // An observer that starts knows it from the one before.
    let known = scene.memory.cluster().cloned();
    let mut scene = Scene::new(3);
    scene.memory.set_cluster(known);
    let (_, findings) = scene.rounds(2, |a| belong_to(a, "new", 0));
    assert_eq!(only(&findings, FaultKind::SplitBrain).title(), "cluster replaced");
    // The data was put back.
    scene.calm(3);
    // Not founded yet, and no node has any data.
    let (_, findings) = scene.rounds(2, |a| {
        for n in 1..=3 {
            let status = &mut a.report(n).status;
            (status.cluster_id, status.role) = (None, Role::Uninitialised);
            status.voters.clear();
        }
    });
    assert!(only(&findings, FaultKind::SplitBrain).evidence[0].ends_with("its nodes hold no data"));
}

#[test]
fn a_restored_backup_and_other_nodes_are_no_fault() {
    let restored = |a: &mut Answers, from: &str| {
        belong_to(a, "restored", 5);
        for n in 1..=3 {
            a.report(n).status.restored_from = Some(from.into());
        }
    };
    let mut scene = Scene::new(3);
    scene.calm(20);
    let known = scene.memory.cluster().unwrap().cluster_id.clone();
    // In its first term another node leads than in that term of the old cluster.
    (scene.leader, scene.term) = (1, 7);
    for _ in 0..5 {
        let (_, findings) = scene.round(|a| restored(a, &known));
        assert!(findings.is_empty(), "{findings:#?}");
    }
    assert_eq!(scene.memory.cluster().unwrap().cluster_id, "restored");
    let (_, findings) = scene.rounds(2, |a| restored(a, "a third one"));
    assert!(findings.is_empty(), "it is known by now: {findings:#?}");
    // The list of nodes points elsewhere.
    for _ in 0..5 {
        let (_, findings) = scene.round(|a| {
            belong_to(a, "another", 0);
            a.0.iter_mut().enumerate().for_each(|(n, node)| node.address = format!("10.0.0.{n}:8080"));
        });
        assert!(findings.is_empty(), "{findings:#?}");
    }
}

#[test]
fn a_restored_cluster_beside_its_origin_has_no_twins() {
    let mut scene = Scene::new(3);
    let (_, findings) = scene.rounds(3, |a| {
        let status = &mut a.report(3).status;
        status.node_id = "node-1".into();
        status.cluster_id = Some("restored".into());
    });
    let evidence = &only(&findings, FaultKind::SplitBrain).evidence;
    assert!(evidence.iter().all(|text| !text.contains("two processes")), "{evidence:?}");
}

#[test]
fn a_backup_of_any_predecessor_may_be_restored_again() {
    let mut scene = Scene::new(3);
    let mut titles = |id: &str, origin: &str| {
        let (_, findings) = scene.rounds(3, |a| {
            belong_to(a, id, 5);
            (1..=3).for_each(|n| a.report(n).status.restored_from = Some(origin.into()));
        });
        findings.iter().map(crate::Finding::title).collect::<String>()
    };
    for (id, origin) in [("b", "a"), ("c", "a"), ("d", "c"), ("e", "b")] {
        assert_eq!(titles(id, origin), "", "{id}");
    }
    assert_eq!(titles("b", "a"), "cluster replaced", "old data is no new restore");
    assert_eq!(titles("f", "foreign"), "cluster replaced");
}

#[test]
fn on_kubernetes_a_foreign_backup_is_accepted_but_foreign_volumes_are_not() {
    let is_replaced = |scene: &mut Scene, is_in_maintenance: bool, restore_age_ms: Option<u64>| {
        let (view, _) = scene.rounds(2, |a| {
            belong_to(a, "restored", 5);
            for n in 1..=3 {
                let status = &mut a.report(n).status;
                status.restored_from = Some("foreign".into());
                status.maintenance.enabled = is_in_maintenance;
                status.uptime_seconds = 5.0;

                let restore = Change::new(jiff::Timestamp::UNIX_EPOCH, ChangeKind::Restore, "node", "data");
                let facts = a.facts(n);
                facts.installation = Some(Installation::Kubernetes);
                facts.changes.extend(restore_age_ms.map(|age_ms| ReportedChange::new(restore, age_ms)));
            }
        });
        view.lost_cluster.is_some()
    };

    assert!(is_replaced(Scene::new(3).calm(2), false, Some(3_600_000)));

    let mut scene = Scene::new(3);
    scene.calm(2);
    assert!(!is_replaced(&mut scene, true, None), "the nodes have yet to record the restore");
    assert!(!is_replaced(&mut scene, true, Some(1_000)));
    assert_eq!(scene.memory.cluster().unwrap().cluster_id, "restored");
}
