//! What the leader's account of its work becomes.

use crate::fault::finding::Severity::{self, Critical, Info, Warning};
use crate::fixture::Scene;
use api::cluster::Unplaceable;
use serde_json::{Value, json};

/// The headline, and each finding's severity and first line.
fn shown(work: Value) -> (String, Vec<(Severity, String)>) {
    let (view, findings) = Scene::new(3).rounds(3, |answers| {
        answers.0[1].stated.get_or_insert_default().work = serde_json::from_value(work.clone()).unwrap();
        let waiting =
            work.get("mismatch").map(|_| Unplaceable { tasks: 9, why: "no worker has pool=main".into() });
        answers.report(2).unplaceable.extend(waiting);
    });
    (view.service.headline, findings.iter().map(|it| (it.severity, it.evidence[0].clone())).collect())
}

#[test]
fn only_a_confirmed_bad_worker_needs_an_operator() {
    let bad = |id, confirmed| json!({"worker_id": id, "evidence": "it failed", "confirmed": confirmed});
    assert_eq!(
        shown(json!({"bad_workers": [bad("a", false)]})).1,
        [(Info, "worker a is held on suspicion: it failed".into())]
    );
    let three = json!({"bad_workers": [bad("a", true), bad("b", true), bad("c", false)]});
    assert_eq!(shown(three).1, [(Warning, "worker a is held: it failed. Also affected: b".into())]);
    assert_eq!(shown(json!({"held_by_operator": ["a"]})).1, []);
}

#[test]
fn a_stall_is_a_fact_with_the_oldest_tasks() {
    let oldest = json!([{"task_id": "t1", "worker_id": "a", "running_ms": 50_000, "timeout_ms": 600_000}]);
    let fact = "All slots are busy; nothing has finished for 45 s. Tasks waiting: 526. Running longest: t1 on a (50 s, limit 10m)";
    assert_eq!(
        shown(json!({"stall": {"quiet_ms": 45_000, "waiting": 526, "oldest": oldest}})),
        ("Serving".into(), vec![(Info, fact.into())])
    );
}

#[test]
fn the_headline_says_that_nothing_runs_and_changed_workers_are_critical() {
    for (former, severity) in [(None, Warning), (Some("a"), Critical)] {
        let (headline, found) =
            shown(json!({"mismatch": {"requirement": "pool=main", "formerly_met_by": former}}));
        assert_eq!(headline, "No tests are running: no active worker has pool=main");
        assert_eq!(found, [(severity, "9 waiting: no worker has pool=main".into())]);
    }
}

#[test]
fn tasks_that_wait_for_held_workers_lead_to_the_holds() {
    let (view, findings) = Scene::new(3).rounds(20, |answers| {
        let why = "no running worker has type command; a has, but is held".into();
        answers.report(2).unplaceable = vec![Unplaceable { tasks: 9, why }];
        answers.report(2).status.workers.insert(api::worker::WorkerState::Held, 1);
    });
    let instruction = &crate::diagnose(&view, findings)[0].instruction;
    assert!(instruction.starts_with("Release a held worker"), "{instruction}");
}

#[test]
fn a_flood_stays_open_between_refusals_and_names_its_source() {
    let found = shown(json!({"flood": {"limit": "98 of 100", "submitter": "nightly"}})).1;
    assert_eq!(found, [(Warning, "98 of 100; most of the refused work comes from nightly".into())]);
}

#[test]
fn a_long_queue_is_a_fact_with_its_owner() {
    let backlog = json!({"waiting": 740, "waited_ms": 600_000, "owner": "720 in 12 runs started by ci"});
    let fact = "The oldest task has waited 10m. Tasks waiting: 740 (720 in 12 runs started by ci)";
    assert_eq!(shown(json!({"backlog": backlog})), ("Serving".into(), vec![(Info, fact.into())]));
}
