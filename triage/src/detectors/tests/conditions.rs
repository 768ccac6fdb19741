//! What an operator is told of the programs' own conditions.

use crate::Severity;
use crate::detectors::Limits;
use crate::fixture::{Answers, reports};
use crate::observer::{Observer, Round};
use crate::verdict::{IncidentSummary, Verdict};
use api::cluster::Role;
use api::condition::{Condition, Program, Statement};
use api::service::Obstacle;
use program::condition::Reason;

/// The incidents of three nodes, led by node-1, that were healthy and have been bent for half a minute.
fn told(bend: impl Fn(&mut Answers)) -> Vec<IncidentSummary> {
    let (mut observer, mut incidents) = (Observer::new(Limits::default(), 1.0), Vec::new());
    for second in 0..36 {
        let mut answers = Answers::healthy(3, 1, 7, second.into());
        if second > 5 {
            bend(&mut answers);
        }
        incidents =
            Verdict::of(&observer.observe_reports(&answers.0, reports::after(second.into()))).incidents;
    }
    incidents
}

#[track_caller]
fn only(mut incidents: Vec<IncidentSummary>) -> IncidentSummary {
    assert_eq!(incidents.len(), 1, "{incidents:#?}");
    incidents.remove(0)
}

/// Puts a program's condition into the report of node `via`.
fn state(answers: &mut Answers, via: usize, program: Program, name: &str, reason: Reason, subject: &str) {
    let condition = Condition {
        reason: reason.as_str().into(),
        subject: subject.into(),
        area: reason.area(),
        message: "its own words".into(),
        remedy: "Its remedy.".into(),
        needs_operator: reason.needs_operator(),
        ..Condition::default()
    };
    let statement = Statement::new(program, name.into(), vec![condition]);
    answers.0[via - 1].stated.get_or_insert_default().statements.push(statement);
}

fn node_states(answers: &mut Answers, n: usize, reason: Reason, subject: &str) {
    state(answers, n, Program::Node, &reports::name(n), reason, subject);
}

#[test]
fn a_reason_of_a_later_release_is_shown_once_however_many_nodes_relay_it() {
    let stated = serde_json::json!({"statements": [{"program": "daemon", "name": "d1", "conditions": [{
        "reason": "new", "area": "new", "since": "2026-01-02T03:04:05Z", "message": "no licence",
        "remedy": "Renew it.", "needs_operator": true}]}]});
    let incident = only(told(|answers| {
        for node in &mut answers.0 {
            node.stated = serde_json::from_value(stated.clone()).unwrap();
        }
    }));
    assert_eq!(incident.evidence, ["the recovery daemon d1: no licence (since 2026-01-02 03:04:05 UTC)"]);
    assert_eq!(
        (incident.instruction.as_str(), incident.needs_operator),
        ("For the recovery daemon d1: Renew it.", true)
    );
}

#[test]
fn one_reason_on_all_nodes_is_one_incident_and_a_note_needs_nobody() {
    let incident =
        only(told(|answers| (1..=3).for_each(|n| node_states(answers, n, Reason::ExportFailing, ""))));
    assert_eq!(
        (incident.summary.as_str(), incident.needs_operator),
        ("node-1, node-2 and node-3 can't export to the OpenTelemetry collector", false)
    );
}

#[test]
fn a_node_that_waits_for_its_volume_has_not_crashed() {
    let relay =
        |answers: &mut Answers| state(answers, 1, Program::Node, "node-3", Reason::WaitingForVolume, "");
    let incident = only(told(|answers| relay(answers.kill(3))));
    assert_eq!((incident.summary.as_str(), incident.needs_operator), ("blocked start on node-3", true));
    assert_eq!(incident.instruction, "For node-3: Its remedy.");
    assert_eq!(told(relay), [], "a node that reports speaks for itself");
}

#[test]
fn a_dead_peer_and_a_partition_explain_the_calls_that_fail() {
    let dead = told(|answers| state(answers.kill(3), 1, Program::Worker, "w1", Reason::CallsFail, "lease"));
    assert_eq!(only(dead).cause, "crashed");
    let cut_off = told(|answers| {
        answers.cut(1, 3).cut(2, 3).cut(3, 1).cut(3, 2);
        node_states(answers, 3, Reason::CannotFetch, "snapshot");
    });
    assert_eq!(only(cut_off).cause, "partition");
}

#[test]
fn a_full_disk_explains_only_failed_writes_on_its_host() {
    let causes = |n, reason| {
        let incidents = told(|answers| {
            answers.service(3).cannot_persist =
                Some(Obstacle { reason: api::service::Reason::DiskFull, detail: "no space".into() });
            node_states(answers, n, reason, "");
        });
        Vec::from_iter(incidents.into_iter().map(|incident| incident.cause))
    };
    assert_eq!(causes(3, Reason::CannotSave), ["disk_full"]);
    assert_eq!(causes(2, Reason::CannotSave), ["disk_full", "condition"]);
    assert_eq!(causes(3, Reason::FileUnusable), ["disk_full", "condition"]);
}

#[test]
fn a_clone_is_named_by_the_peers_that_refuse_it() {
    let incident =
        only(told(|answers| (1..=2).for_each(|n| node_states(answers, n, Reason::Cloned, "node-3"))));
    assert_eq!((incident.summary.as_str(), incident.needs_operator), ("duplicate process on node-3", true));
}

#[test]
fn an_emptied_voter_that_the_cluster_needs_is_named() {
    let incidents = told(|answers| {
        answers.kill(3).cut(1, 2);
        for (n, role) in [(1, Role::Candidate), (2, Role::Joining)] {
            let status = &mut answers.report(n).status;
            (status.role, status.current_leader) = (role, None);
        }
        let status = &mut answers.report(2).status;
        (status.cluster_id, status.term, status.applied_index) = (None, 0, 0);
        (status.voters, status.peers) = (Vec::new(), Vec::new());
        node_states(answers, 2, Reason::NotJoined, "");
    });
    let emptied = only(incidents.into_iter().filter(|incident| incident.cause != "crashed").collect());
    assert_eq!((emptied.summary.as_str(), emptied.needs_operator), ("data removed on node-2", true));
    assert!(emptied.instruction.contains("put it back"), "{emptied:?}");
    assert!(emptied.instruction.contains("coordinator recover-quorum"), "{emptied:?}");
}

#[test]
fn settings_that_differ_need_an_operator_once_the_roll_out_has_stopped() {
    for (uptime_seconds, severity) in [(30.0, Severity::Info), (900.0, Severity::Warning)] {
        let incident = only(told(|answers| {
            // Node 3 is of an earlier release, and states none.
            for (n, value) in [(1, 50), (2, 500)] {
                answers.0[n - 1]
                    .stated
                    .get_or_insert_default()
                    .settings
                    .insert("heartbeat_interval".into(), value);
            }
            (1..=3).for_each(|n| answers.report(n).status.uptime_seconds = uptime_seconds);
        }));
        assert_eq!(incident.evidence, ["heartbeat_interval is 50 on node-1, but 500 on node-2"]);
        assert_eq!(incident.severity, severity);
    }
}

#[test]
fn each_reason_is_its_own_incident_and_a_worker_gives_no_instruction() {
    let incidents = told(|answers| {
        state(answers, 1, Program::Daemon, "a", Reason::FileUnusable, "");
        state(answers, 1, Program::Daemon, "b", Reason::Impaired, "");
        state(answers, 1, Program::Worker, "w", Reason::Impaired, "");
    });
    assert_eq!(
        Vec::from_iter(incidents.iter().map(|incident| incident.instruction.as_str())),
        [
            "For the recovery daemon a: Its remedy.",
            "For the recovery daemon b: Its remedy.",
            "For worker w: Check on its host what it reports."
        ]
    );
    assert_ne!(incidents[0].id, incidents[1].id);
}

#[test]
fn a_remedy_for_two_nodes_is_said_once() {
    let incident = only(told(|answers| {
        state(answers.kill(2), 1, Program::Node, "node-2", Reason::WaitingForFile, "");
        state(answers.kill(3), 1, Program::Node, "node-3", Reason::WaitingForVolume, "");
        let status = &mut answers.report(1).status;
        (status.role, status.current_leader) = (Role::Candidate, None);
    }));
    assert_eq!(incident.instruction, "For node-2, node-3: Its remedy.");
}

#[test]
fn refused_tokens_are_told_with_the_lost_workers() {
    let incident = only(told(|answers| {
        answers.report(1).status.workers = [(api::worker::WorkerState::Lost, 2)].into();
        (1..=3).for_each(|n| node_states(answers, n, Reason::WorkerRefused, "10.0.0.9"));
    }));
    assert_eq!(incident.cause, "no_workers");
    assert_eq!(incident.evidence[0].matches("the nodes refuse a worker's token").count(), 1);
}

#[test]
fn a_refused_client_needs_an_operator_and_a_stale_login_does_not() {
    let refused = |reason| only(told(|answers| (1..=3).for_each(|n| node_states(answers, n, reason, "ci"))));

    assert!(refused(Reason::ClientRefused).needs_operator);
    assert_eq!(refused(Reason::LoginRefused).severity, Severity::Info);
}

#[test]
fn a_client_that_gets_nothing_through_is_critical() {
    let severity_with = |blocked: &str| {
        let incident = only(told(|answers| {
            (1..=3).for_each(|n| node_states(answers, n, Reason::ClientRefused, "ci"));
            answers.facts(2).blocked_callers = vec![blocked.to_owned()];
        }));
        incident.severity
    };

    assert_eq!(severity_with("ci"), Severity::Critical);
    assert_eq!(severity_with("nightly"), Severity::Warning);
}

#[test]
fn a_refused_worker_is_a_warning_only_until_it_is_back() {
    for reason in [Reason::WorkerRefused, Reason::HandshakeFails] {
        let severity_with = |blocked: &[&str]| {
            let incident = only(told(|answers| {
                node_states(answers, 2, reason, "10.0.0.9");
                answers.facts(2).blocked_callers = blocked.iter().map(|host| (*host).to_owned()).collect();
            }));
            incident.severity
        };

        assert_eq!(severity_with(&["10.0.0.9"]), Severity::Warning);
        assert_eq!(severity_with(&[]), Severity::Info);
    }
}

#[test]
fn a_refusal_is_no_warning_of_its_own_before_the_waiting_tasks_make_an_incident() {
    let (_, findings) = crate::fixture::Scene::new(3).round(|answers| {
        super::unplaceable_tasks::stop_workers(answers, 2, 0, 1_000);
        node_states(answers, 2, Reason::HandshakeFails, "10.0.0.9");
        answers.facts(2).blocked_callers = vec!["10.0.0.9".to_owned()];
    });

    let refusal = findings.iter().find(|finding| finding.is_refusal()).unwrap();
    assert_eq!(refusal.severity, Severity::Info);
}

#[test]
fn workers_that_fail_their_handshakes_are_not_taken_for_scaled_down() {
    let incident = only(told(|answers| {
        super::unplaceable_tasks::stop_workers(answers, 1, 3_600_000, 50_000);
        node_states(answers, 2, Reason::HandshakeFails, "10.0.0.9");
    }));

    assert_eq!(incident.severity, Severity::Critical);
    assert!(incident.evidence[0].contains("TLS") && incident.instruction.contains("--ca"), "{incident:#?}");
}

#[test]
fn a_stall_is_an_incident_if_its_workers_can_not_deliver_results() {
    let cases = [
        ("w1", None, Severity::Critical),
        ("w1", Some("gpu=yes"), Severity::Warning),
        ("w2", None, Severity::Info),
    ];

    for (cut_off, pool, severity) in cases {
        let oldest = serde_json::json!([{"task_id": "t1", "worker_id": "w1"}]);
        let work = serde_json::json!({"stall": {"waiting": 9, "requirement": pool, "oldest": oldest}});
        let incidents = told(|answers| {
            state(answers, 1, Program::Worker, cut_off, Reason::CallsFail, "results");
            answers.0[0].stated.get_or_insert_default().work = serde_json::from_value(work.clone()).unwrap();
            answers.0[0].probe.get_or_insert_default().passed = true;

            let status = &mut answers.report(1).status;
            status.workers.insert(api::worker::WorkerState::Busy, 2);
            status.tasks.insert(api::task::TaskState::Pending, 9);
        });

        assert_eq!(incidents[0].severity, severity, "{incidents:#?}");
    }
}

#[test]
fn a_workers_condition_is_part_of_the_incident_about_that_worker() {
    for (reporter, entries) in [("w1", 1), ("w2", 2)] {
        let incidents = told(|answers| {
            state(answers, 1, Program::Worker, reporter, Reason::CannotPrepare, "files");
            (1..=3).for_each(|n| {
                _ = answers.report(n).status.held_workers.insert("w1".into(), "read-only".into())
            });
        });

        assert_eq!(incidents.len(), entries, "{incidents:#?}");
    }
}

/// The rounds in which w1 is held for 12 s and then released, while `reporter` goes on stating that it can't prepare files.
fn rounds_around_a_release(reporter: &str) -> Vec<Round> {
    let mut observer = Observer::new(Limits::default(), 1.0);
    let round = |second: u32| {
        let mut answers = Answers::healthy(3, 1, 7, second.into());
        if second >= 6 {
            state(&mut answers, 1, Program::Worker, reporter, Reason::CannotPrepare, "files");
        }
        for n in (1..=3).filter(|_| (6..18).contains(&second)) {
            answers.report(n).status.held_workers.insert("w1".into(), "read-only".into());
        }
        observer.observe_reports(&answers.0, reports::after(second.into()))
    };
    (0..60).map(round).collect()
}

#[test]
fn a_released_workers_incident_cools_in_view_while_it_reports_trouble_and_pages_nobody_for_that() {
    for (reporter, end) in [("w1", 47), ("w2", 18)] {
        let rounds = rounds_around_a_release(reporter);

        let ended_at = rounds.iter().position(|round| !round.closed.is_empty());
        assert_eq!(ended_at, Some(end), "{reporter}");
        for round in &rounds[18..end] {
            let [incident] = &round.incidents[..] else { panic!("{:#?}", round.incidents) };
            assert!(incident.finding.is_probation() && incident.facts.is_cooling, "{incident:#?}");
            // Daemons adopt what needs an operator, and would page about it.
            assert!(!incident.needs_operator, "{incident:#?}");

            let mut verdict = Verdict::of(round);
            assert_eq!(verdict.claims()[0].title, None);
            verdict.service.work_stalled = true;
            assert!(verdict.needs_operator());
        }
        let mut unclosed = rounds.iter().flat_map(|round| &round.unclosed);
        assert!(unclosed.all(|incident| incident.escalations.is_empty()), "{reporter}");
        assert_eq!(rounds[49].unclosed, [], "{reporter}");
    }
}
