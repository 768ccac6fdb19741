//! The wording of the causes that label a setback, which is a place where test runs go wrong.

use super::held_workers::is_held;
use super::{Command, NextStep, Wording};
use crate::evidence::cluster_view::ClusterView;
use crate::fault::cause::Cause;
use api::outcome::{Outcome, Scope, Setback};
use program::headline::fill;
use program::shell_word;

/// Words the worst setback with this cause. Returns `None` if there is none.
pub(super) fn wording(cause: Cause, view: &ClusterView) -> Option<Wording> {
    let setback = view.setbacks(cause).next()?;
    let (purpose, subcommand) = match setback.scope {
        Scope::Test => ("list the runs with", "runs list"),
        _ if setback.outcome == Outcome::Cancelled => ("list the runs with", "runs list"),
        _ => ("see each worker's outcomes and last error with", "workers list"),
    };
    let command = Command::for_cluster(view, |cluster| format!("holdfast {subcommand} {cluster}"));

    let workers = if setback.scope == Scope::Workers { setback.names.as_slice() } else { &[] };
    let in_service = workers.iter().find(|id| !is_held(id, view));

    let mut next_step = NextStep::using(purpose, command, "").after(advice(cause, setback));
    if let Some(worker) = in_service {
        let worker = shell_word(worker);
        let hold = Command::for_cluster(view, |cluster| format!("holdfast workers hold {worker} {cluster}"));
        next_step =
            next_step.then(&format!("If a worker is at fault, take it out of service, as in {hold}."));
    }

    Some(Wording {
        title: Some(fill(title(setback), "NAMES", &setback.names, "")),
        impact: Some(impact(setback)),
        no_repair: Some("Holdfast does not repair tests, or the workers' hosts".to_owned()),
        next_step: Some(next_step),
    })
}

pub(super) fn of_red_project(project: &str, view: &ClusterView) -> Wording {
    let red = view.red_project(project);
    let branch = red.and_then(|red| red.branch.as_ref());
    let commit = red.and_then(|red| red.first_red_commit.as_ref());

    let since = commit.map(|commit| format!(", since commit {commit}")).unwrap_or_default();
    let title = match branch {
        Some(branch) => format!("Branch {branch} of {project} stays red{since}"),
        None => format!("Runs of {project} keep failing with one error{since}"),
    };

    let filters = format!("--project={} --result failed", shell_word(project));
    let command = Command::for_cluster(view, |cluster| format!("holdfast runs list {filters} {cluster}"));
    let advice = "Run a commit again that passed earlier. If it fails too, check what the error names, such as a service. \
                  Otherwise fix or revert the first red commit.";
    Wording {
        title: Some(title),
        impact: Some("Red runs can hide new failures, and hold up the project's developers.".to_owned()),
        no_repair: Some("Holdfast does not repair tests, or the services that they use".to_owned()),
        next_step: Some(NextStep::using("list the red runs with", command, "").after(advice)),
    }
}

fn title(setback: &Setback) -> &'static str {
    match (setback.scope, setback.outcome) {
        (Scope::Workers, Outcome::Failed) => {
            "[Worker|Workers] NAMES [fails|fail] tests that other workers pass"
        }
        (Scope::Workers, Outcome::Skipped) => {
            "[Worker|Workers] NAMES [skips|skip] tests that other workers pass"
        }
        (Scope::Workers, Outcome::Overdue) => "[Worker|Workers] NAMES [has|have] become slow",
        (Scope::Workers, Outcome::Unanswered) => "[Worker|Workers] NAMES [does|do] not pick up tasks",
        (Scope::Workers, _) => "[Worker|Workers] NAMES can't run tests that other workers run",
        (Scope::Test, Outcome::Overdue) => "Test NAMES is overdue, and may hang",
        (Scope::Test, _) => "[Test|Tests] NAMES [is|are] flaky",
        (Scope::Client, _) => "Runs from NAMES end without a verdict",
        (_, Outcome::Failed) => "Tests that used to pass fail on every worker",
        (_, Outcome::Skipped) => "Tests that used to pass are skipped on every worker",
        (_, Outcome::Lost) => "Workers keep being lost before their tasks end",
        (_, Outcome::Overdue) => "Tests have become slow on every worker",
        (_, Outcome::Cancelled) => "Runs take so long that they are cancelled without a verdict",
        _ => "Runs end without a verdict",
    }
}

fn impact(setback: &Setback) -> String {
    if setback.outcome == Outcome::Skipped {
        return "A commit that breaks these tests can still get a green run.".to_owned();
    }

    let Setback { spoiled_runs, recent_runs, .. } = setback;
    if *spoiled_runs > 0 {
        let how = if setback.outcome == Outcome::Failed { "red" } else { "without a verdict" };
        return format!("{spoiled_runs} of the last {recent_runs} runs ended {how} because of this.");
    }

    match (setback.scope, setback.outcome) {
        (Scope::Test, Outcome::Overdue) => "Its runs wait for it, and other runs have fewer slots.",
        (_, Outcome::Failed) => "Runs take longer, because tests need a second try.",
        (_, Outcome::Lost) => "Their tasks start over, so runs may never end.",
        _ => "Runs may take longer.",
    }
    .to_owned()
}

fn advice(cause: Cause, setback: &Setback) -> &'static str {
    match (cause, setback.outcome) {
        (_, Outcome::Skipped) => {
            "Unless the skips are intended, give the workers what the tests lack, and repeat the runs since they began."
        }
        (Cause::BadWorker, Outcome::Unanswered) => {
            "Read the worker's log, and check that large packets get from the nodes to its host."
        }
        (Cause::BadWorker | Cause::WorkersDiffer, Outcome::Overdue) => {
            "On each affected worker's host, look for tests that hang, and at the load and the limits."
        }
        (Cause::BadWorker, _) => {
            "On each affected worker's host or image, fix the quoted error, or stop the worker."
        }
        (Cause::RunsFailing, Outcome::Lost) => {
            "Find out what ends the workers' machines: read the events of your cloud or autoscaler."
        }
        (Cause::RunsFailing, Outcome::Overdue) => {
            "Run a commit again that was fast. If it is slow too, check the workers' load, and the services that the tests use."
        }
        (Cause::RunsFailing, Outcome::Cancelled) => {
            "Look for a test that hangs, a slow service that the tests use, or a long queue."
        }
        (Cause::RunsFailing, Outcome::Failed) if !setback.is_fault => {
            "Run a commit again that passed earlier. If it fails too, check what the quoted error names, such as a service."
        }
        (Cause::WorkersDiffer, Outcome::Declined | Outcome::NotStarted) => {
            "On each affected worker's host, fix the quoted error, or stop the worker."
        }
        _ => cause.instruction(),
    }
}
