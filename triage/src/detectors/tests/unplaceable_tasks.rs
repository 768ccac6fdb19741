//! Tasks that no worker can run.

use crate::fault::detail::Detail;
use crate::fault::finding::{FaultKind, Severity};
use crate::fixture::{Answers, Scene, only};
use api::cluster::Unplaceable;
use api::task::TaskState;
use api::worker::WorkerState;

/// node-2 leads: its word counts.
fn mistyped(answers: &mut Answers) {
    let why = "no worker has os=linxu; closest: a os=linux".to_owned();
    answers.report(2).unplaceable = vec![Unplaceable { tasks: 7, why }];
}

#[test]
fn tasks_that_no_worker_can_run_are_named_with_the_closest_worker() {
    let mut scene = Scene::new(3);
    assert!(scene.rounds(15, mistyped).1.is_empty(), "a worker may be restarting");
    let (view, findings) = scene.round(mistyped);
    let found = only(&findings, FaultKind::UnplaceableTasks);
    assert_eq!(found.evidence, ["7 waiting: no worker has os=linxu; closest: a os=linux"]);
    assert!(found.nodes.is_empty() && view.leader.is_some(), "no node is to blame");
    scene.calm(20);
}

pub(super) fn stop_workers(answers: &mut Answers, leader: usize, idle_ms: u64, waited_ms: u64) {
    let report = answers.report(leader);
    report.status.workers = [(WorkerState::Stopped, 3)].into();
    report.unplaceable = vec![Unplaceable { tasks: 7, why: "no worker is running".to_owned() }];

    let stopped = answers.facts(leader).stopped_workers.insert(Default::default());
    stopped.waiting = 7;
    stopped.idle_ms = idle_ms;
    stopped.waited_ms = waited_ms;
}

#[test]
fn stopped_workers_get_more_time_to_return_if_they_had_no_work() {
    let cases = [
        (0, 20_000, Severity::Warning),
        (0, 45_000, Severity::Critical),
        (600_000, 200_000, Severity::Info),
        (600_000, 300_000, Severity::Critical),
    ];

    for (idle_ms, waited_ms, severity) in cases {
        let (view, findings) =
            Scene::new(3).rounds(20, |answers| stop_workers(answers, 2, idle_ms, waited_ms));

        let found = only(&findings, FaultKind::UnplaceableTasks);
        assert_eq!((found.severity, &found.detail), (severity, &Detail::WorkersStopped));
        assert_eq!(view.service.work_stalled, severity != Severity::Info);
    }
}

#[test]
fn errands_for_a_lost_worker_are_no_stalled_work() {
    let (view, findings) = Scene::new(3).rounds(20, |answers| {
        let errands = [(TaskState::Pending, 1), (TaskState::Assigned, 1)];
        answers.report(2).status.workers = [(WorkerState::Lost, 1)].into();
        answers.report(2).status.tasks = errands.into();
        answers.facts(2).errands = errands.into();
    });

    assert!(findings.is_empty() && !view.service.work_stalled, "{findings:?}");
}
