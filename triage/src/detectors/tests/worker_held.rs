//! A worker that can't run what others can.

use crate::fault::finding::FaultKind;
use crate::fixture::{Scene, only};
use serde_json::json;

#[test]
fn a_worker_that_is_held_back_is_named_with_the_reason() {
    let mut scene = Scene::new(3);
    let (_, findings) = scene.rounds(2, |answers| {
        for n in 1..=3 {
            let held = &mut answers.report(n).status.held_workers;
            held.insert("worker-a".into(), "exit code 127 (command not found)".into());
        }
    });
    let found = only(&findings, FaultKind::WorkerHeld);
    assert!(found.nodes.is_empty(), "no node is to blame");
    assert!(found.evidence[0].starts_with("worker worker-a is held back"), "{found:?}");
    assert!(found.evidence[0].contains("command not found"), "{found:?}");
    assert_eq!(found.look_at[0], "127.0.0.1:8001/api/workers");
    scene.calm(3);
}

#[test]
fn its_setback_is_no_second_incident() {
    let setback = json!({"scope": "workers", "outcome": "not_started", "names": ["a"], "is_fault": true});
    let (view, findings) = Scene::new(3).rounds(3, |answers| {
        for n in 1..=3 {
            answers.report(n).status.held_workers.insert("a".into(), "no space".into());
            answers.facts(n).trends.setbacks = vec![serde_json::from_value(setback.clone()).unwrap()];
        }
    });

    assert_eq!(findings.len(), 2);
    assert_eq!(crate::diagnose(&view, findings).len(), 1);
}
