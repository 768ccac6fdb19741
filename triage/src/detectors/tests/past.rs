//! What the nodes' comparisons with the past become.

use crate::fault::finding::Severity;
use crate::fixture::Scene;
use crate::{Cause, Incident};
use serde_json::{Value, json};

/// The incidents while the leader, node-2, reports these facts and this health of work.
pub(super) fn incidents(facts: Value, work: Value) -> Vec<Incident> {
    let (view, findings) = Scene::new(3).rounds(3, |answers| {
        answers.0[1].facts = serde_json::from_value(facts.clone()).unwrap();
        answers.0[1].stated.get_or_insert_default().work = serde_json::from_value(work.clone()).unwrap();
    });
    crate::diagnose(&view, findings)
}

pub(super) fn only(mut incidents: Vec<Incident>) -> Incident {
    assert_eq!(incidents.len(), 1, "{incidents:?}");
    incidents.remove(0)
}

fn crashes() -> Value {
    json!({"count": 6, "first_ago_ms": 180_000, "last_ago_ms": 20_000})
}

#[test]
fn a_node_that_keeps_crashing_needs_an_operator() {
    let incident = only(incidents(json!({"repeated_crashes": crashes()}), json!({})));

    assert_eq!(incident.account.title, "node-2 keeps crashing");
    assert_eq!(
        incident.finding.evidence,
        ["node-2 has crashed or been killed 6 times in the last 3m, most recently 20 s ago"]
    );
    assert_eq!((incident.finding.severity, incident.needs_operator), (Severity::Warning, true));
}

#[test]
fn a_series_of_crashes_is_shown_through_the_next_crash() {
    use crate::fixture::{Answers, Scene};
    let count = |a: &mut Answers| a.facts(3).repeated_crashes = serde_json::from_value(crashes()).unwrap();
    let is_shown =
        |findings: &[crate::Finding]| findings.iter().any(|found| found.cause == Cause::KeepsCrashing);

    let mut scene = Scene::new(3);
    scene.rounds(3, count);
    assert!(is_shown(&scene.rounds(3, |a| _ = a.kill(3)).1));
    assert!(is_shown(&scene.round(|a| a.start(3, api::start::StartStage::Database, 0)).1));
    assert!(is_shown(&scene.round(|a| a.report(3).status.uptime_seconds = 1.0).1));
    assert!(is_shown(&scene.round(count).1));
    assert!(!is_shown(&scene.round(|_| {}).1));
}

/// The incidents of five nodes, of which these have ended with `exit`, one every 20 seconds.
fn after_crashes_of(nodes: &[usize], exit: &Value) -> Vec<crate::Incident> {
    let crash = |(node, turn): (&usize, u64)| json!({"node": format!("node-{node}"), "exit": exit, "ago_ms": turn * 20_000});
    let (view, findings) = crate::fixture::Scene::new(5).rounds(3, |answers| {
        answers.check_in("h1", "", &[1, 2, 3, 4, 5]);
        answers.daemon_facts("h1").crashes =
            serde_json::from_value(nodes.iter().zip(0..).map(crash).collect()).unwrap();
    });
    let mut incidents = crate::diagnose(&view, findings);
    incidents.retain(|incident| incident.finding.cause == Cause::KeepsCrashing);
    incidents
}

#[test]
fn crashes_that_move_from_node_to_node_add_up() {
    let incident = only(after_crashes_of(&[1, 2, 3, 1], &json!({"signal": 9, "out_of_memory": true})));

    assert_eq!(incident.finding.nodes, ["node-1", "node-2", "node-3"]);
    assert!(incident.needs_operator);
    assert!(incident.account.title.ends_with("for lack of memory"), "{}", incident.account.title);
}

#[test]
fn neither_unexplained_kills_nor_one_failure_of_every_node_add_up() {
    let error = json!({"status": 1, "last_error": "no such file"});

    assert_eq!(after_crashes_of(&[1, 2, 3, 1], &json!({"signal": 9})), []);
    assert_eq!(after_crashes_of(&[1, 2, 3, 4, 5], &error), []);
    assert_eq!(after_crashes_of(&[1, 2, 1], &error), []);
    assert_eq!(after_crashes_of(&[1, 2, 1, 2], &error).len(), 1);
}

#[test]
fn a_single_crash_is_another_incident_than_the_series() {
    let nodes = ["node-2".to_owned()];
    let subject = |cause| crate::ledger::Subject::new(cause, &nodes);

    assert!(!subject(Cause::KeepsCrashing).is_about(subject(Cause::Crashed)));
    assert!(!Cause::Crashed.explains(Cause::KeepsCrashing) && !Cause::KeepsCrashing.explains(Cause::Crashed));
}

#[test]
fn a_worker_that_keeps_crashing_is_one_warning_also_once_it_is_held() {
    let facts =
        json!({"trends": {"crashing_workers": [{"worker_id": "a", "host": "h", "crashes": crashes()}]}});
    let bad = |id| json!({"bad_workers": [{"worker_id": id, "evidence": "it failed", "confirmed": true}]});

    let incident = only(incidents(facts.clone(), bad("a")));
    assert_eq!((&*incident.account.title, incident.needs_operator), ("Worker a keeps crashing", true));
    assert_eq!(incidents(facts, bad("b")).len(), 2);
}

#[test]
fn lost_workers_are_named_only_if_the_queue_has_grown() {
    let lost = |waiting| {
        json!({"trends": {"lost_capacity": {
            "worker_ids": ["b", "c"], "lost_workers": 2, "slots_before": 6, "slots_left": 2,
            "waiting_before": 40, "waiting": waiting, "waited_ms": 70_000,
        }}})
    };
    let long_queue = json!({"backlog": {"waiting": 90, "waited_ms": 70_000}});

    let incident = only(incidents(lost(90), long_queue));
    assert_eq!(incident.account.title, "Workers b and c were lost, and the queue has grown");
    assert_eq!(incident.finding.evidence[0], "workers b and c stopped responding, which leaves 2 of 6 slots");
    assert!(incident.needs_operator);
    assert!(incidents(lost(30), json!({})).is_empty());
}

#[test]
fn failing_tasks_and_starved_runs_page_nobody() {
    let failing = json!({"tasks": 30, "failed": 29, "workers": 3, "common_error": "no mirror"});
    let starved = json!([{"run": 7, "run_id": "nightly", "waited_ms": 120_000, "is_outranked": true}]);

    for (trends, fact) in [
        (
            json!({"failing_tasks": failing}),
            "29 of the last 30 tasks have failed, on 3 workers. Their most common error is \"no mirror\"",
        ),
        (
            json!({"starved_runs": starved}),
            "run 7 (nightly) has had no worker for 2m, while tasks with a higher priority were started",
        ),
    ] {
        let incident = only(incidents(json!({"trends": trends}), json!({})));
        assert_eq!(incident.finding.evidence[0], fact);
        assert_eq!((incident.finding.severity, incident.needs_operator), (Severity::Info, false));
    }
}

#[test]
fn a_setbacks_severity_follows_the_runs_that_it_spoils() {
    for (is_fault, spoiled_runs, severity) in
        [(false, 10, Severity::Info), (true, 2, Severity::Warning), (true, 5, Severity::Critical)]
    {
        let setback =
            json!({"scope": "fleet", "is_fault": is_fault, "spoiled_runs": spoiled_runs, "recent_runs": 10});

        let incident = only(incidents(json!({"trends": {"setbacks": [setback]}}), json!({})));

        assert_eq!((incident.finding.cause, incident.finding.severity), (Cause::RunsFailing, severity));
    }
}

#[test]
fn a_test_that_hangs_explains_the_waiting_and_pages_nobody() {
    let hang = json!({"scope": "test", "outcome": "overdue", "names": ["test_queue[a|b]"]});
    let trends = json!({"setbacks": [hang], "starved_runs": [{"run": 7}]});

    let incident = only(incidents(json!({"trends": trends}), json!({"stall": {"waiting": 3}})));

    assert_eq!(incident.account.title, "Test test_queue[a|b] is overdue, and may hang");
    assert!(!incident.needs_operator);
}

#[test]
fn a_worker_at_fault_is_named_without_the_leaders_list() {
    let setback = json!({"scope": "workers", "outcome": "failed", "names": ["w2"], "is_fault": true});

    let incident = only(incidents(json!({"trends": {"setbacks": [setback]}}), json!({})));

    assert_eq!(incident.account.title, "Worker w2 fails tests that other workers pass");
    assert!(incident.needs_operator);
}

#[test]
fn an_incident_either_offers_a_hold_or_tells_of_it() {
    let setback = json!({"scope": "workers", "outcome": "failed", "names": ["w2"]});
    for (work, offers_hold) in [
        (json!({}), true),
        (json!({"bad_workers": [{"worker_id": "w2", "not_held_because": "it is the last worker"}]}), true),
        (json!({"bad_workers": [{"worker_id": "w2"}]}), false),
    ] {
        let incident = only(incidents(json!({"trends": {"setbacks": [setback]}}), work));

        let account = format!("{:?}", incident.account);
        assert_eq!(account.contains("holdfast workers hold w2 "), offers_hold, "{account}");
        assert_eq!(incident.account.repair.text.contains("w2 is on hold"), !offers_hold, "{account}");
    }
}

#[test]
fn the_repair_of_bad_workers_without_a_setback_names_those_on_hold() {
    let work = json!({"bad_workers": [
        {"worker_id": "w1", "confirmed": true},
        {"worker_id": "w2", "confirmed": true, "not_held_because": "it is the last worker"},
    ]});

    let incident = only(incidents(json!({}), work));

    assert_eq!(
        incident.account.repair.text,
        "Worker w1 is on hold, so runs go on without it. Nothing more is tried, because Holdfast does not repair the \
         workers' hosts"
    );
}

#[test]
fn a_suspected_worker_that_differs_is_one_incident_with_the_error() {
    let setback =
        json!({"scope": "workers", "outcome": "failed", "names": ["w2"], "evidence": "has no port"});
    let work = json!({"bad_workers": [{"worker_id": "w2", "evidence": "it failed"}]});

    let incident = only(incidents(json!({"trends": {"setbacks": [setback]}}), work));

    assert_eq!(
        incident.finding.evidence,
        ["worker w2 is held on suspicion: it failed", "worker w2 has no port"]
    );
}
