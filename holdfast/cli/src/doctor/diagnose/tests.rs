use super::*;
use api::cluster::HealthStatus;
use api::cluster::Role;
use serde_json::json;
use triage::{NodeReport, Observer, ScrapeFailure};

/// A node of a sound cluster of three, of which node-1 leads.
fn sound(n: usize) -> NodeObservation {
    let peers: Vec<_> = (1..=3)
        .filter(|other| *other != n)
        .map(|other| {
            json!({"node_id": format!("node-{other}"), "address": format!("h{other}:8080"), "reachable": true,
                "last_contact_ms": 5, "rtt_ms": 0.3, "match_index": if n == 1 { Some(100) } else { None }})
        })
        .collect();
    let report = json!({
        "now": "2026-01-01T00:00:00Z",
        "status": {
            "node_id": format!("node-{n}"), "cluster_id": "c", "role": if n == 1 { "leader" } else { "follower" },
            "current_leader": "node-1", "term": 3, "commit_index": 100, "applied_index": 100,
            "first_log_index": 1, "last_log_index": 100, "snapshot_index": 0,
            "voters": ["node-1", "node-2", "node-3"], "learners": [], "peers": peers,
            "tasks": {}, "workers": {"active": 1}, "maintenance": {"enabled": false},
            "uptime_seconds": 7200.0, "version": "0.1.0", "leader_changes": 1,
        },
        "health": {"status": "ok", "checks": [{"name": "disk", "status": "ok", "detail": "fine"}]},
        "db": {"healthy": true, "details": {}}, "log": {"healthy": true, "details": {}},
        "state_checksum": {"checksum": "aa", "applied_index": 100, "term": 3, "log_chain": "bb",
            "checkpoints": [{"index": 64, "checksum": "11", "log_chain": "22"}]},
        "resources": {"cpu_usage": 1.0, "memory_usage": 1.0, "disk_usage": 1.0, "memory_bytes": 1, "memory_total_bytes": 1,
            "disk_free_bytes": 1, "disk_total_bytes": 1, "data_dir_bytes": 1, "open_fds": 1, "max_fds": 1024, "threads": 1},
        "operations": {"operations": []}, "progress": api::cluster::Progress::default(),
    });
    NodeObservation {
        address: format!("h{n}:8080"),
        report: Some(serde_json::from_value(report).unwrap()),
        documents: [("config.json", json!({"election_timeout_min": 150}))].into(),
        ..NodeObservation::default()
    }
}

fn cluster() -> Vec<NodeObservation> {
    (1..=3).map(sound).collect()
}

fn changed(change: impl FnOnce(&mut [NodeObservation])) -> Vec<Complaint> {
    let mut nodes = cluster();
    change(&mut nodes);
    for node in &mut nodes {
        let Some(report) = node.report.clone() else { continue };
        node.facts = triage::evidence::released::report(report.into()).1;
    }

    let at = jiff::Timestamp::UNIX_EPOCH;
    let answer = |node: &NodeObservation| {
        let failure = node.error.clone().map_or(ScrapeFailure::Refused, |text| {
            let token = Some(api::access::TokenRefusal::Invalid);
            ScrapeFailure::HttpStatus { status: 401, text, token }
        });
        NodeReport {
            witness: None,
            access: None,
            stated: None,
            facts: None,
            expected: None,
            probe: None,
            goodbye: None,
            address: node.address.clone(),
            at,
            took_ms: 1.0,
            outcome: node.report.clone().ok_or(failure),
            service: None,
        }
    };
    let answers: Vec<NodeReport> = nodes.iter().map(answer).collect();
    let mut observer = Observer::new(triage::detectors::Limits::default(), 1.0).of_running_cluster();
    observer.observe_reports(&answers, at);
    let round = observer.observe_reports(&answers, at);
    diagnose(&Verdict::of(&round), &round, &nodes)
}

fn report(nodes: &mut [NodeObservation], n: usize) -> &mut Report {
    nodes[n - 1].report.as_mut().unwrap()
}

fn lose(nodes: &mut [NodeObservation], n: usize) {
    nodes[n - 1].report = None;
}

#[test]
fn a_sound_cluster_has_no_complaint() {
    assert_eq!(changed(|_| {}), []);
}

#[test]
fn a_node_that_refuses_to_tell_is_not_taken_for_a_dead_one() {
    let found = changed(|nodes| {
        nodes[2].report = None;
        nodes[2].error = Some("the token has ended".into());
    });
    assert!(found[0].what.contains("token refused"), "{found:#?}");
    assert!(found[0].what.contains("the token has ended"), "{found:#?}");
    assert!(found[0].advice.contains("holdfast token"), "{found:#?}");
}

#[test]
fn a_node_that_is_missing_is_named_with_what_the_others_see() {
    let found = changed(|nodes| {
        lose(nodes, 3);
        for n in [1, 2] {
            let peer = report(nodes, n).status.peers.iter_mut().find(|p| p.node_id == "node-3").unwrap();
            peer.reachable = false;
        }
    });
    assert_eq!(found[0].severity, Severity::Fault);
    assert!(found[0].what.contains("process crash: h3:8080 refuses connections"), "{found:#?}");
    assert!(found[0].advice.starts_with("Start node-3 "), "{found:#?}");
    // One that the others reach is not down.
    let found = changed(|nodes| lose(nodes, 3));
    assert!(found.iter().all(|complaint| !complaint.what.contains("crash")), "{found:#?}");
}

#[test]
fn a_lost_quorum_is_told_from_an_election() {
    let found = changed(|nodes| {
        lose(nodes, 1);
        lose(nodes, 2);
        report(nodes, 3).status.current_leader = None;
        report(nodes, 3).status.role = Role::Candidate;
    });
    assert_eq!(found[0].what, "Not accepting tasks: a majority of the voters does not answer");
    let found = changed(|nodes| {
        for n in 1..=3 {
            report(nodes, n).status.role = Role::Candidate;
            report(nodes, n).status.current_leader = None;
        }
    });
    assert!(found[0].what.contains("there is no leader"), "{found:#?}");
}

#[test]
fn two_leaders_of_one_term_are_a_fault_and_of_two_terms_a_moment() {
    let found = changed(|nodes| report(nodes, 2).status.role = Role::Leader);
    assert_eq!((found[0].severity, found[0].nodes.len()), (Severity::Fault, 2));
    let found = changed(|nodes| {
        report(nodes, 2).status.role = Role::Leader;
        report(nodes, 2).status.term = 4;
    });
    assert_eq!(found, []);
}

#[test]
fn states_are_compared_at_a_common_index_only() {
    let found = changed(|nodes| {
        let sums = &mut report(nodes, 2).state_checksum;
        (sums.checksum, sums.checkpoints[0].checksum) = ("99".into(), "99".into());
    });
    assert!(found[0].what.contains("equal logs, different states at index 100"), "{found:#?}");
    assert_eq!(found[0].nodes, ["node-2"]);
    let found = changed(|nodes| {
        let point = &mut report(nodes, 3).state_checksum.checkpoints[0];
        (point.index, point.checksum) = (65, "99".into());
    });
    assert_eq!(found, []);
}

#[test]
fn a_member_that_peers_does_not_list_yet_is_only_noted() {
    let found = changed(|nodes| {
        report(nodes, 2).config_differs = vec!["node-3 is a member, but not configured".into()]
    });
    assert_eq!(Vec::from_iter(found.iter().map(|complaint| complaint.severity)), [Severity::Note]);
}

#[test]
fn every_other_complaint_has_its_trigger() {
    type Change = fn(&mut Report);
    let cases: &[(Change, &str)] = &[
        (
            |r| (r.status.role, r.status.role_detail) = (Role::Failed, Some("the log is damaged".into())),
            "is failed: the log is damaged",
        ),
        (|r| r.health.checks[0].status = HealthStatus::Degraded, "disk: fine"),
        (|r| r.status.peers[0].reachable = false, "node-2 does not hear node-1"),
        (|r| r.status.peers[0].clock_offset_ms = Some(-900), "900 ms ahead of"),
        (|r| r.status.peers[0].match_index = Some(0), ""),
        (
            |r| r.config_differs = vec!["node-4 is configured, but not a member".into()],
            "node-4 is configured,",
        ),
        (|r| r.status.peers[0].rtt_ms = Some(40.0), "more than a tenth of election_timeout_min"),
        (|r| r.status.version = "0.2.0".into(), "different versions"),
        (|r| r.status.cluster_id = Some("d".into()), "cluster d: node-2"),
    ];
    for (change, says) in cases {
        let found = changed(|nodes| change(report(nodes, 2)));
        assert!(says.is_empty() || found.iter().any(|c| c.what.contains(says)), "{says}: {found:#?}");
    }
    let found = changed(|nodes| {
        let newest = report(nodes, 1);
        newest.status.applied_index = 101;
        newest.status.maintenance.enabled = true;
        newest.status.tasks.insert(TaskState::Pending, 7);
        newest.status.workers.clear();
        newest.status.commit_index = 5000;
    });
    for says in ["maintenance is on", "7 tasks are waiting", "4900 entries behind"] {
        assert!(found.iter().any(|c| c.what.contains(says)), "{says}: {found:#?}");
    }
    let found = changed(|nodes| {
        let why = "no worker has os=linxu; closest: a os=linux".to_owned();
        let newest = report(nodes, 1);
        newest.status.applied_index = 101;
        newest.unplaceable = vec![api::cluster::Unplaceable { tasks: 1, why }];
    });
    assert_eq!(found[0].what, "1 task can't run: no worker has os=linxu; closest: a os=linux");
}

#[test]
fn a_config_that_was_not_taken_is_said() {
    let reload = |faults: &[&str], waits: &[&str]| {
        let texts = |list: &[&str]| list.iter().map(|t| (*t).to_owned()).collect();
        Some(api::cluster::ConfigReload {
            at: jiff::Timestamp::UNIX_EPOCH,
            applied: Vec::new(),
            needs_restart: texts(waits),
            faults: texts(faults),
        })
    };
    let found = changed(|nodes| report(nodes, 1).config.last_reload = reload(&["port"], &[]));
    assert_eq!(found[0].severity, Severity::Warning);
    let found = changed(|nodes| report(nodes, 1).config.last_reload = reload(&[], &["port"]));
    assert_eq!(found[0].severity, Severity::Note);
}

#[test]
fn a_node_that_misses_one_round_is_named_with_the_reason() {
    let mut answers = triage::fixture::Answers::healthy(3, 1, 3, 0.0);
    answers.fail(3, ScrapeFailure::TimedOut { connected: false, waited_ms: 800 });
    let mut observer = Observer::new(triage::detectors::Limits::default(), 1.0).of_running_cluster();
    let round = observer.observe_reports(&answers.0, answers.0[0].at);
    let found: Vec<_> = symptoms(&round, |_| false).into_iter().map(|symptom| symptom.description).collect();
    assert_eq!(found, ["gave no report: no connection within 800 ms"]);
}
