//! Harm decides who is told, and blame only the wording.

use super::past::{incidents, only};
use crate::detectors::Limits;
use crate::fault::finding::Severity::{Critical, Info, Warning};
use crate::fixture::{Answers, Scene, reports};
use crate::observer::Round;
use crate::verdict::Verdict;
use crate::{Cause, Detail, Observer};
use api::cluster::Unplaceable;
use serde_json::{Value, json};

#[test]
fn a_setback_is_as_severe_as_its_harm_without_any_proof() {
    for (scope, cause) in [("fleet", Cause::RunsFailing), ("workers", Cause::WorkersDiffer)] {
        for (harm, severity) in
            [("limited", Info), ("shared", Warning), ("newer", Warning), ("blocking", Critical)]
        {
            let setback = json!({"scope": scope, "names": ["w2"], "harm": harm});

            let incident = only(incidents(json!({"trends": {"setbacks": [setback]}}), json!({})));

            assert_eq!((incident.finding.cause, incident.finding.severity), (cause, severity));
            assert_eq!(incident.needs_operator, severity > Info);
        }
    }
}

#[test]
fn shell_tasks_that_keep_failing_or_never_finish_are_a_warning() {
    let failing = json!({"failing_tasks": {"tasks": 30, "failed": 29, "harm": "shared"}});
    let stalled = json!({"is_stall_overdue": true});
    let hang = json!({"scope": "test", "outcome": "overdue", "names": ["test_queue"]});
    let stall = json!({"stall": {"waiting": 3}});

    for (trends, work, cause) in [
        (failing, json!({}), Cause::TasksFailing),
        (stalled, stall.clone(), Cause::WorkStalled),
        (json!({"is_stall_overdue": true, "setbacks": [hang]}), stall, Cause::TestHangs),
    ] {
        let incident = only(incidents(json!({"trends": trends}), work));

        assert_eq!((incident.finding.cause, incident.finding.severity), (cause, Warning));
    }
}

#[test]
fn runs_that_are_killed_behind_a_hanging_test_are_one_incident() {
    let killed = json!({"scope": "fleet", "outcome": "cancelled", "harm": "blocking"});
    let hang = json!({"scope": "test", "outcome": "overdue", "names": ["test_queue"]});
    let trends = json!({"setbacks": [killed, hang], "is_stall_overdue": true});

    let incident = only(incidents(json!({"trends": trends}), json!({"stall": {"waiting": 3}})));

    assert_eq!((incident.finding.cause, incident.finding.severity), (Cause::RunsFailing, Critical));
}

#[test]
fn a_throttled_worker_is_one_incident_that_is_as_severe_as_its_symptoms() {
    let declines = json!({"scope": "workers", "outcome": "declined", "names": ["a"], "harm": "shared"});
    let spoils_runs =
        json!({"scope": "workers", "names": ["a"], "is_fault": true, "spoiled_runs": 3, "recent_runs": 3});

    for (setback, severity) in [(declines, Warning), (spoils_runs, Critical)] {
        let (view, findings) = Scene::new(3).rounds(3, |answers| {
            for n in 1..=3 {
                answers.report(n).status.held_workers.insert("a".into(), "its disk is read-only".into());
                answers.facts(n).trends.setbacks = vec![serde_json::from_value(setback.clone()).unwrap()];
            }
        });

        let incident = only(crate::diagnose(&view, findings));

        assert_eq!((incident.finding.cause, incident.finding.severity), (Cause::WorkerHeld, severity));
    }
}

#[test]
fn the_lost_worker_is_the_news_when_only_it_could_run_the_tasks() {
    let (view, findings) = Scene::new(3).rounds(20, |answers| {
        answers.report(2).unplaceable =
            vec![Unplaceable { tasks: 9, why: "no running worker has gpu=yes".into() }];
        answers.facts(2).missed_workers = vec!["gpu-1".into()];
    });

    let incident = only(crate::diagnose(&view, findings));

    assert_eq!(incident.finding.detail, Detail::WorkersLost(vec!["gpu-1".into()]));
    assert!(
        incident.account.title.contains("gpu-1") && incident.instruction.contains("gpu-1"),
        "{incident:?}"
    );
}

/// A monitor that watches a healthy cluster.
struct Watch {
    observer: Observer,
    seconds: f64,
}

impl Watch {
    fn new() -> Watch {
        Watch { observer: Observer::new(Limits::default(), 1.0), seconds: 0.0 }
    }

    /// The last round after the nodes have reported these trends for a minute.
    fn minute(&mut self, trends: &Value) -> Round {
        let rounds = (0..60).map(|_| {
            self.seconds += 1.0;
            let mut answers = Answers::healthy(3, 1, 7, self.seconds);
            answers.facts(1).trends = serde_json::from_value(trends.clone()).unwrap();
            self.observer.observe_reports(&answers.0, reports::after(self.seconds))
        });
        Vec::from_iter(rounds).pop().unwrap()
    }
}

fn red(project: &str) -> Value {
    json!({"project": project, "branch": "main", "first_red_commit": "abc1234", "evidence": "main is red"})
}

#[test]
fn a_red_project_is_a_warning_for_its_developers_and_no_problem_of_the_cluster() {
    let round = Watch::new().minute(&json!({"red_projects": [red("shop")]}));

    let incident = &round.incidents[0];
    assert_eq!((incident.finding.project(), incident.finding.severity), (Some("shop"), Warning));
    assert!(incident.needs_person() && incident.waited_ms > 0);
    assert!(incident.account.title.contains("abc1234"), "{incident:?}");

    let verdict = Verdict::of(&round);
    assert!(verdict.service.runs_affected && !verdict.needs_operator());
    assert_eq!((round.view.severity, round.findings.len()), (Info, 0));
}

#[test]
fn a_red_project_joins_no_other_incident() {
    let no_verdict = json!({"scope": "fleet", "harm": "shared"});
    let ids_of = |round: &Round| {
        let ids = round
            .incidents
            .iter()
            .map(|it| (it.finding.project().map(str::to_owned), it.id.clone().unwrap()));
        std::collections::BTreeMap::from_iter(ids)
    };
    let mut watch = Watch::new();

    let first = ids_of(&watch.minute(&json!({"red_projects": [red("shop")]})));
    let all =
        ids_of(&watch.minute(&json!({"red_projects": [red("api"), red("shop")], "setbacks": [no_verdict]})));
    let last = ids_of(&watch.minute(&json!({"red_projects": [red("api")]})));

    let shop = Some("shop".to_owned());
    let api = Some("api".to_owned());
    assert_eq!(std::collections::BTreeSet::from_iter(all.values()).len(), 3, "{all:?}");
    assert_eq!(first[&shop], all[&shop]);
    assert_eq!(Vec::from_iter(last.values()), [&all[&api]]);
}
