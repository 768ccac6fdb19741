use super::*;
use crate::evidence::report::ScrapeFailure;
use crate::fault::finding::FaultKind;
use crate::fixture::{Answers, Scene, address, reports};
use api::cluster::HealthStatus;

#[test]
fn a_healthy_cluster_in_one_sentence() {
    let (view, _) = Scene::new(3).round(|_| {});
    assert_eq!(view.verdict, "3 of 3 healthy, leader node-2, can survive 1 more node failure");
    assert_eq!(view.severity, Severity::Info);
    assert_eq!((view.leader.as_deref(), view.highest_term), (Some("node-2"), 7));
    assert_eq!(view.links.len(), 6);
    assert!(view.checksums.iter().all(|p| matches!(p.agreement, Agreement::Equal { .. })));
    let (view, _) = Scene::new(5).round(|_| {});
    assert!(view.verdict.ends_with("can survive 2 more node failures"), "{}", view.verdict);
}

#[test]
fn no_node_lags_behind_the_longer_log_of_a_failed_one() {
    let (calm, _) = Scene::new(3).round(|_| {});
    let (view, _) = Scene::new(3).round(|a| {
        a.report(3).status.role = Role::Failed;
        a.report(3).status.commit_index += 5_000;
    });
    assert_eq!(view.lag_entries("node-1"), calm.lag_entries("node-1"));
}

#[test]
fn unknown_is_never_down() {
    let failures = [
        ScrapeFailure::TimedOut { connected: false, waited_ms: 9 },
        ScrapeFailure::TimedOut { connected: true, waited_ms: 9 },
        ScrapeFailure::unreachable("no route to host"),
        ScrapeFailure::http_status(503, ""),
        ScrapeFailure::Malformed { why: "eof".into() },
    ];
    for failure in failures {
        let (view, _) = Scene::new(3).round(|a| {
            a.kill(3).fail(3, failure.clone());
        });
        assert_eq!(view.nodes[2].state.as_str(), "unknown", "{failure}");
    }
    let (view, _) = Scene::new(3).round(|a| {
        a.kill(3);
    });
    assert_eq!(view.nodes[2].state.as_str(), "down");
    let (view, _) = Scene::new(3).round(|a| {
        a.fail(3, ScrapeFailure::Refused);
    });
    let NodeState::Unknown { why } = &view.nodes[2].state else { panic!("{:?}", view.nodes[2].state) };
    assert_eq!(why, "connection refused; node-1, node-2 are still connected to it");
}

#[test]
fn a_silent_node_keeps_its_name() {
    let mut scene = Scene::new(3);
    // Never seen, but its peers know who is at that address.
    let (view, _) = scene.round(|a| {
        a.kill(3);
    });
    assert_eq!(view.nodes[2].name(), "node-3");
    assert_eq!(view.nodes[2].last_report_at, None);
    // Seen, then gone together with everyone who could name it.
    let mut scene = Scene::new(3);
    scene.calm(1);
    let (view, _) = scene.round(|a| {
        a.kill(1).kill(2).kill(3);
    });
    assert_eq!(view.nodes[2].name(), "node-3");
    assert_eq!(view.nodes[2].last_report_at, Some(reports::after(1.0)));
    assert_eq!(view.verdict, "All 3 nodes are down: every connection is refused");
    // Neither: it goes by its address.
    let (view, _) = Scene::new(3).round(|a| {
        a.kill(1).kill(2).kill(3);
    });
    assert_eq!(view.nodes[2].name(), address(3));
}

#[test]
fn a_replaced_node_goes_by_its_new_name() {
    let mut scene = Scene::new(3);
    scene.calm(1);
    let (view, _) = scene.round(|a| a.report(3).status.node_id = "node-9".into());
    assert_eq!(view.nodes[2].name(), "node-9");
}

#[test]
fn replicas_are_never_added_up() {
    // metrics_are_measured: the figures are one node's, not the sum over three.
    let (view, _) = Scene::new(3).round(|a| {
        a.report(1).status.tasks.insert(TaskState::Pending, 9);
    });
    let work = view.work.unwrap();
    assert_eq!(
        (work.from.as_str(), work.from_leader, work.tasks[&TaskState::Pending]),
        ("node-2", true, 412)
    );
    // Without a leader: the node furthest ahead, and it says so.
    let (view, _) = Scene::new(3).round(|a| {
        a.report(2).status.role = Role::Follower;
        a.report(3).status.applied_index += 50;
        a.report(3).status.tasks.insert(TaskState::Pending, 5);
    });
    let work = view.work.unwrap();
    assert_eq!((work.from.as_str(), work.from_leader, work.tasks[&TaskState::Pending]), ("node-3", false, 5));
}

#[test]
fn a_leader_is_named_only_by_itself_and_only_in_the_highest_term() {
    // recovery_forgets_old_observations: followers still naming a dead leader make it no leader.
    let mut scene = Scene::new(3);
    scene.calm(3);
    let (view, _) = scene.round(|a| {
        a.kill(2);
    });
    assert_eq!(view.leader, None);
    assert_eq!(view.verdict, "2 of 3 healthy, no leader; node-2 down");
    assert_eq!(view.severity, Severity::Warning);
    let (view, _) = scene.rounds(4, |a| {
        a.kill(2);
    });
    assert_eq!((view.severity, view.leaderless_seconds), (Severity::Critical, Some(5.0)));
    let (view, _) = Scene::new(3).round(|a| a.report(1).status.term = 8);
    assert_eq!((view.leader, view.leaders.len()), (None, 1));
}

#[test]
fn a_lost_quorum_is_critical() {
    let (view, _) = Scene::new(3).round(|a| {
        a.kill(1).kill(2);
    });
    let verdict = "No majority (1 of 3 voters up): no task is accepted or assigned; node-1 down; node-2 down; node-3 \
         waiting for a majority";
    assert_eq!(view.verdict, verdict);
    assert_eq!(view.severity, Severity::Critical);
    assert!(!view.quorum.is_met());
}

/// What a node says of itself that is sound and knows no leader.
fn lacks_a_leader(report: &mut Report) {
    report.status.role = Role::Follower;
    report.status.current_leader = None;
    report.health.status = HealthStatus::Failing;
    let leader = report.health.checks.iter_mut().find(|check| check.name == "leader").unwrap();
    leader.status = HealthStatus::Failing;
}

#[test]
fn the_survivor_waits_for_a_majority_and_is_left_alone() {
    let alone = |a: &mut Answers| {
        a.kill(1).kill(3);
        lacks_a_leader(a.report(2));
    };
    let mut scene = Scene::new(3);
    scene.calm(2);
    let (view, _) = scene.rounds(3, alone);
    let standings: Vec<&str> = view.nodes.iter().map(|n| view.standing(n).as_str()).collect();
    assert_eq!(standings, ["down", "waiting for a majority", "down"]);
    assert!(!view.verdict.contains("failing"), "{}", view.verdict);
    assert_eq!(view.advice, "Start node-1 or node-3. Don't restart node-2.");
    // Another fault than the missing leader is one.
    let (view, _) = scene.round(|a| {
        alone(a);
        a.report(2).health.checks[0].status = HealthStatus::Failing;
    });
    assert_eq!(view.standing(&view.nodes[1]), Standing::Failing);
    // One of them was started, and does not answer yet.
    let (view, _) = scene.round(|a| {
        alone(a);
        a.fail(1, ScrapeFailure::TimedOut { connected: true, waited_ms: 9 });
    });
    assert_eq!(view.advice, "Wait for node-1 to start. Don't restart node-2.");
    assert!(view.verdict.contains("node-1 starting"), "{}", view.verdict);
    // Of five, two are missing.
    let (view, _) = Scene::new(5).round(|a| {
        a.kill(1).kill(3).kill(4).kill(5);
    });
    assert_eq!(view.advice, "Start 2 of node-1, node-3, node-4 and node-5. Don't restart node-2.");
    let (view, _) = Scene::new(5).round(|a| {
        a.kill(1).kill(3).kill(4);
    });
    assert_eq!(view.advice, "Start node-1, node-3 or node-4. Don't restart node-2 or node-5.");
    // No node is left: any of them helps.
    let (view, _) = scene.round(|a| {
        a.kill(1).kill(2).kill(3);
    });
    assert_eq!(view.advice, "Start node-1, node-2 and node-3.");
    assert!(scene.round(|_| {}).0.advice.is_empty());
}

#[test]
fn a_leader_that_a_majority_hears_leads_whoever_reaches_this_observer() {
    let away = |a: &mut Answers| {
        for n in [1, 3] {
            a.fail(n, ScrapeFailure::TimedOut { connected: false, waited_ms: 9 });
        }
    };
    let (view, _) = Scene::new(3).round(away);
    assert!(view.verdict.starts_with("1 of 3 healthy, leader node-2"), "{}", view.verdict);
    assert!(view.advice.is_empty(), "{}", view.advice);
    let (view, _) = Scene::new(3).round(|a| {
        away(a);
        a.cut(2, 1).cut(2, 3);
    });
    assert!(view.verdict.starts_with("No majority"), "{}", view.verdict);
}

#[test]
fn a_node_that_starts_is_told_from_one_that_stands_still() {
    let silent = ScrapeFailure::TimedOut { connected: true, waited_ms: 9 };
    let mut scene = Scene::new(3);
    scene.calm(2);
    let standing = |scene: &mut Scene, failure: &ScrapeFailure| {
        let (view, findings) = scene.round(|a| {
            a.kill(3).fail(3, failure.clone());
        });
        (view.standing(&view.nodes[2]).as_str(), findings.iter().any(|f| f.kind == FaultKind::Deadlock))
    };
    // The same process as before answers no more.
    assert_eq!(standing(&mut scene, &silent), ("not responding", false));
    // It is ended and started again.
    assert_eq!(standing(&mut scene, &ScrapeFailure::Refused), ("down", false));
    for _ in 0..60 {
        assert_eq!(standing(&mut scene, &silent), ("starting", false));
    }
    // It had its time.
    for _ in 0..2 {
        assert_eq!(standing(&mut scene, &silent), ("not responding", false));
    }
    assert_eq!(standing(&mut scene, &silent), ("not responding", true));
    // It answers, and reads its data.
    let (view, _) = scene.round(|a| {
        a.report(3).status.role = Role::Uninitialised;
        a.report(3).status.role_detail = Some("starting".into());
    });
    assert_eq!(view.standing(&view.nodes[2]), Standing::Starting);
}

#[test]
fn a_node_without_a_vote_does_not_count_for_the_quorum() {
    let (view, _) = Scene::new(3).round(|a| a.report(3).status.role = Role::Suspect);
    assert_eq!(view.quorum.can_lose, 0);
    assert_eq!(
        view.verdict,
        "2 of 3 healthy, leader node-2, one more failure stops all runs; node-3 suspect"
    );
}

#[test]
fn leader_is_found_by_id_not_substring() {
    let mut scene = Scene::new(3);
    scene.leader = 1;
    let (view, _) = scene.round(|a| {
        a.report(3).status.node_id = "node-10".into();
        for n in [1, 2] {
            a.report(n).status.voters[2] = "node-10".into();
            a.report(n).status.peers.iter_mut().find(|p| p.node_id == "node-3").unwrap().node_id =
                "node-10".into();
        }
    });
    assert_eq!(view.leader.as_deref(), Some("node-1"));
    assert_eq!(view.report_of("node-1").unwrap().status.role, Role::Leader);
}

#[test]
fn a_voter_nobody_watches_is_named() {
    let (view, _) = Scene::new(3).round(|a| a.report(2).status.voters.push("node-4".into()));
    assert_eq!(view.quorum.unwatched, ["node-4"]);
    assert!(view.verdict.ends_with("not watched: node-4"), "{}", view.verdict);
}

#[test]
fn checksums_are_compared_only_where_both_passed() {
    // recovery_checks_quorum: never at different indexes.
    let (view, _) = Scene::new(3).round(|a| {
        for n in [1, 3] {
            a.report(n).state_checksum.checkpoints.clear();
        }
        a.report(3).state_checksum.applied_index += 1;
    });
    let of = |a: &str, b: &str| {
        view.checksums.iter().find(|p| p.a == a && p.b == b).map(|p| p.agreement.clone()).unwrap()
    };
    assert!(
        matches!(of("node-1", "node-3"), Agreement::NotComparable { .. }),
        "{:?}",
        of("node-1", "node-3")
    );
    let (view, _) = Scene::new(3).round(|a| a.report(3).status.cluster_id = Some("other".into()));
    assert!(matches!(view.checksums[1].agreement, Agreement::NotComparable { .. }));
}

#[test]
fn a_difference_that_was_repaired_is_none() {
    let (view, _) =
        Scene::new(3).round(|a| a.report(3).state_checksum.checkpoints[0].checksum = "old".into());
    assert!(view.checksums.iter().all(|p| matches!(p.agreement, Agreement::Equal { .. })));
    assert!(dissents(&view, DissentIn::State).is_empty());
}

#[test]
fn nothing_is_called_healthy_while_something_is_wrong() {
    let mut scene = Scene::new(3);
    let (mut view, findings) = scene.rounds(2, |a| a.report(3).resources.disk_usage = 97.0);
    view.note_findings(&findings);
    assert_eq!(
        view.verdict,
        "2 of 3 healthy, leader node-2, can survive 1 more node failure; disk full on node-3"
    );
    assert_eq!(view.severity, Severity::Critical);
}

#[test]
fn maintenance_is_said() {
    let (view, _) = Scene::new(3).round(|a| a.report(2).status.maintenance.enabled = true);
    assert!(view.verdict.contains("; maintenance is on: "), "{}", view.verdict);
}

#[test]
fn a_snapshot_survives_the_wire_and_shrinks_for_keeping() {
    let (view, _) = Scene::new(3).round(|a| {
        a.fail(3, ScrapeFailure::HttpStatus { status: 500, text: "<b>".into(), token: None });
    });
    let json = serde_json::to_string(&view).unwrap();
    assert_eq!(serde_json::from_str::<ClusterView>(&json).unwrap(), view);
    let kept = view.compact();
    assert!(kept.reporting().all(|(_, r)| r.state_checksum.checkpoints.len() <= 2));
}

#[test]
fn nobody_at_all_is_no_cluster() {
    let view = ClusterView::join(&[], &Memory::default(), 1, reports::epoch());
    assert_eq!((view.leader, view.severity), (None, Severity::Warning));
    let answers = Answers::healthy(1, 1, 1, 0.0);
    let view = ClusterView::join(&answers.0, &Memory::default(), 1, reports::epoch());
    assert_eq!(view.verdict, "1 of 1 healthy, leader node-1, one failure stops all runs");
    assert_eq!(view.severity, Severity::Info);
}
