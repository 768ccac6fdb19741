//! The wording of the causes that show only over time, such as repeated crashes or a queue that has grown.

use super::{Command, NextStep, Wording};
use crate::evidence::cluster_view::ClusterView;
use crate::fault::cause::Cause;
use crate::fault::finding::Finding;
use api::worker::WorkerState;
use program::headline::{fill, in_words};

/// Words these causes from the view, since their findings have no `Detail`. Returns `None` for any other cause.
pub(super) fn wording(finding: &Finding, view: &ClusterView) -> Option<Wording> {
    let holdfast =
        |command: &str| Command::for_cluster(view, |cluster| format!("holdfast {command} {cluster}"));

    Some(match finding.cause {
        Cause::KeepsCrashing => super::crashes::wording(finding, view),
        Cause::WorkerKeepsCrashing => crashing_workers(view),
        Cause::CapacityLost => Wording {
            title: lost_capacity_title(view),
            impact: Some("Tasks are accepted, but wait longer for a worker.".into()),
            no_repair: Some("Holdfast does not start workers".into()),
            next_step: Some(
                NextStep::using("list the workers with", holdfast("workers list"), "")
                    .after("Check the hosts of the lost workers and start them again, or add other workers."),
            ),
        },
        Cause::TasksFailing => Wording {
            impact: Some("Tasks are accepted and run, but most of them fail.".into()),
            no_repair: Some("Holdfast does not repair tasks, or the services that they use".into()),
            next_step: Some(
                NextStep::using("see each worker's last error with", holdfast("workers list"), "").after(
                    "Check what the tasks have in common, such as a commit or a service that they use.",
                ),
            ),
            ..Wording::default()
        },
        Cause::RunStarved => Wording {
            title: starved_runs_title(view),
            impact: Some("Other tasks are running as usual.".into()),
            next_step: Some(
                NextStep::using("list the runs with", holdfast("runs list"), "")
                    .after("Nothing is broken. If the run is urgent, add workers or cancel other runs."),
            ),
            ..Wording::default()
        },
        _ => return None,
    })
}

fn crashing_workers(view: &ClusterView) -> Wording {
    let workers = view.crashing_workers();
    let mut ids = Vec::from_iter(workers.iter().map(|worker| worker.worker_id.clone()));
    ids.sort();
    let title = fill("[Worker|Workers] NAMES [keeps|keep] crashing", "NAMES", &ids, "");

    // The view has only the number of workers in each state, not their ids. So every worker counts as affected if as many
    // workers crash as the cluster has.
    let worker_count =
        view.workers(&[WorkerState::Active, WorkerState::Busy, WorkerState::Lost, WorkerState::Held]);
    let impact = if worker_count > 0 && ids.len() as u64 >= worker_count {
        "Every worker is affected, so tasks may never finish: each crash makes the worker's tasks start again."
    } else {
        "Each crash interrupts the worker's tasks, which then have to run again."
    };

    let mut hosts = Vec::from_iter(workers.iter().filter_map(|worker| worker.host.clone()));
    hosts.sort();
    hosts.dedup();
    let step = format!(
        "On {}, read the last errors in the worker's log. If there are none, look for a lack of memory on \
         that host with `sudo dmesg -T`.",
        in_words(&hosts)
    );

    Wording {
        title: (!ids.is_empty()).then_some(title),
        impact: Some(impact.into()),
        no_repair: Some("Holdfast does not manage the workers' processes".into()),
        next_step: (!hosts.is_empty()).then(|| NextStep::by_hand(step)),
    }
}

fn lost_capacity_title(view: &ClusterView) -> Option<String> {
    let lost = view.lost_capacity()?;
    if lost.lost_workers > lost.worker_ids.len() as u64 {
        return Some(format!("{} workers were lost, and the queue has grown", lost.lost_workers));
    }
    Some(fill(
        "[Worker|Workers] NAMES [was|were] lost, and the queue has grown",
        "NAMES",
        &lost.worker_ids,
        "",
    ))
}

fn starved_runs_title(view: &ClusterView) -> Option<String> {
    let numbers = Vec::from_iter(view.starved_runs().iter().map(|run| run.run.to_string()));
    if numbers.is_empty() {
        return None;
    }
    Some(fill("[Run|Runs] NAMES [is|are] not getting any worker", "NAMES", &numbers, ""))
}
