//! `holdfast runs retry`: runs the tests of an earlier run again as a new run, or queues its single tasks again.
//!
//! A retry of tests starts the runner with the earlier run's [`Origin`], which is the folder and the arguments of that
//! run. The runner lists the tests again, and a [`Choice`] narrows that list.

use super::{
    RetryCommand, fetch_record, has_only_single_tasks, listed_tests_with_verdict, number_of, runner_failures,
    tasks_in_memory, verdicts,
};
use api::run::{RunRecord, RunState, RunTest, TestBatch};
use api::task::{TaskRecord, TaskStanding, TaskState};
use cli_base::{CliError, EXIT_NOT_SO, print};
use client::{Client, Repeat};
use engine::test_run::origin::{Choice, Origin, RerunSelection};
use program::percent_encode;
use runners::{BatchContext, RunnerFailure};
use serde_json::json;
use std::collections::HashSet;
use std::path::Path;

impl RetryCommand {
    pub(super) async fn run(self) -> Result<u8, CliError> {
        let client = self.run_args.cluster.client()?;
        let run = fetch_record(&client, &self.run_args.run).await?;
        let number = number_of(&run);
        if run.state == RunState::Running {
            let cancel = engine::run_record::cancel_command(number, &self.run_args.cluster);
            return Err(CliError::NotSo(format!(
                "run {number} has not ended. Without its client it ends by itself within a minute; to end it now: \
                 {cancel}"
            )));
        }
        if has_only_single_tasks(&run) {
            return requeue_tasks(&client, &run, self.failed, self.run_args.cluster.json).await;
        }

        let origin = origin_of(&run)?;
        let mut choice = tests_to_retry(&client, &run, &origin, self.failed).await?;
        if self.failed {
            choice.identities = identities_of_failures(&client, &run).await?;
        }

        if choice.is_empty() {
            let message = format!("no test of run {number} failed");
            if self.run_args.cluster.json {
                print::say(&message);
                print::json(&run);
            } else {
                print::out(&message);
            }
            return Ok(0);
        }

        let cwd = origin.cwd.clone();
        if !Path::new(&cwd).is_dir() {
            return Err(CliError::NotSo(format!(
                "run {number} was started in {cwd}, which is not on this machine"
            )));
        }

        let command = origin.command(self.run_args.cluster, self.pages, &run.spec.name)?;

        // The new run's origin records which run it repeats, for the case that the new run is retried too.
        let repeats = RerunSelection { run: number, failed: self.failed };
        command.run_in(Path::new(&cwd), choice, Some(repeats)).await
    }
}

/// Reads the run's origin from its record.
fn origin_of(run: &RunRecord) -> Result<Origin, CliError> {
    let origin = run.spec.origin.as_ref().and_then(|text| serde_json::from_str::<Origin>(text.get()).ok());
    origin.ok_or_else(|| {
        CliError::NotSo(format!(
            "run {} was not started by `holdfast test`, or its arguments were too long to keep",
            number_of(run)
        ))
    })
}

/// Chooses the tests that a retry runs: all tests of the run or, with `failed_only`, those that failed or did not run.
///
/// The cluster does not store which tests a run was meant to run. It knows only those that got a verdict. Suppose that
/// run 8 was `retry --failed` of run 7, and was cancelled halfway. `retry --failed` of run 8 then has to start from the
/// failures of run 7, and skip the tests that run 8 got done. Run 7 may be such a retry too.
async fn tests_to_retry(
    client: &Client,
    run: &RunRecord,
    origin: &Origin,
    mut failed_only: bool,
) -> Result<Choice, CliError> {
    let mut run = run.clone();
    let mut repeats = origin.repeats;
    // The runs that lack verdicts, and whose done tests are skipped. The newest run comes first.
    let mut partly_done_runs = Vec::new();

    // Go back from each retry to the run that it repeats, until the tests of a run are known.
    let mut choice = loop {
        // Any of the tests may have caused a failure of the runner itself, so all of them run again after one.
        let skips_done_tests = failed_only && !runner_may_have_failed(client, &run).await?;
        if skips_done_tests {
            if has_all_verdicts(&run) {
                break Choice::only(names_of(verdicts::failures(client, &run).await?));
            }
            partly_done_runs.push(run.clone());
        }

        // A run that is no retry was meant to run every listed test, which is the default choice.
        let Some(repeated) = repeats else { break Choice::default() };
        if has_all_verdicts(&run) {
            break Choice::only(names_of(verdicts::all(client, &run).await?));
        }

        run = fetch_record(client, &repeated.run.to_string()).await?;
        repeats = origin_of(&run)?.repeats;
        failed_only = repeated.failed;
    };

    // Go forward again, and skip the tests that ended without a failure in each of those runs.
    for partly_done in partly_done_runs.iter().rev() {
        let failed = names_of(verdicts::failures(client, partly_done).await?);
        let with_verdict = names_of(verdicts::all(client, partly_done).await?);
        let done = with_verdict.difference(&failed).cloned().collect();
        choice = choice.skipping_done(done, failed);
    }
    Ok(choice)
}

/// Whether all tests of the run were collected, and each has a verdict.
fn has_all_verdicts(run: &RunRecord) -> bool {
    listed_tests_with_verdict(run) >= run.spec.tests && run.spec.not_collected.is_empty()
}

/// Whether a runner of the run has failed, or the cluster no longer has the tasks that would rule that out.
async fn runner_may_have_failed(client: &Client, run: &RunRecord) -> Result<bool, CliError> {
    if run.reason.as_deref().and_then(RunnerFailure::from_stored).is_some() {
        return Ok(true);
    }
    let failures = runner_failures(client, run).await?;
    Ok(!failures.errors.is_empty() || failures.missing_tasks > 0)
}

fn names_of(tests: Vec<RunTest>) -> HashSet<String> {
    tests.into_iter().map(|test| test.result.test).collect()
}

/// Returns the identities of a run's failed tests, as far as the cluster still has the batches that ran them.
///
/// An identity finds a test again after its name has changed, as when a parameter gets another number.
async fn identities_of_failures(client: &Client, run: &RunRecord) -> Result<Vec<String>, CliError> {
    let failures = verdicts::failures(client, run).await?;
    let failed_names: HashSet<&String> = failures.iter().map(|test| &test.result.test).collect();
    let task_ids: HashSet<&String> = failures.iter().map(|test| &test.task_id).collect();

    let mut identities = Vec::new();
    for task_id in task_ids {
        let task: TaskRecord = match client.get(&format!("/api/tasks/{}", percent_encode(task_id))).await {
            Err(error) if error.code() == Some(api::ErrorCode::UnknownTask) => continue,
            answer => answer?,
        };
        let Ok(batch) = serde_json::from_str::<TestBatch>(task.config.get()) else { continue };
        let context = BatchContext::of(&batch).unwrap_or_default();

        // A rerun may repeat a whole group of tests, which has more tests than the batch itself names.
        let executed_tests: Vec<&String> = if context.whole_group.is_empty() {
            batch.tests.iter().collect()
        } else {
            context.whole_group.iter().map(|listed| &listed.test).collect()
        };
        for (name, test) in executed_tests.into_iter().zip(&context.identities_and_groups) {
            if failed_names.contains(&name) {
                identities.push(test.identity.clone());
            }
        }
    }
    Ok(identities)
}

/// Retries a run of single tasks: queues its failed tasks again, and its cancelled ones unless `failed_only` is set.
async fn requeue_tasks(
    client: &Client,
    run: &RunRecord,
    failed_only: bool,
    prints_json: bool,
) -> Result<u8, CliError> {
    let number = number_of(run);
    let mut tasks = tasks_in_memory(client, run, TaskState::Failed).await?;
    let mut count_in_record = run.tasks.failed as usize;
    if !failed_only {
        tasks.extend(tasks_in_memory(client, run, TaskState::Cancelled).await?);
        count_in_record += run.tasks.cancelled as usize;
    }

    if tasks.iter().any(|task| task.requirements.labels.contains_key(api::variables::LABEL)) {
        return Err(CliError::NotSo(format!(
            "run {number} passed variables by name, whose values the cluster does not keep: submit the work again"
        )));
    }

    let mut code = 0;
    if tasks.len() < count_in_record {
        print::say(&format!(
            "{} of run {number} can't be retried, because the cluster retries a task only while it is in memory \
             (`finished_retention_ms`); submit the work again",
            print::counted(count_in_record - tasks.len(), "task")
        ));
        code = EXIT_NOT_SO;
    }

    let mut retried = 0;
    for task in tasks {
        let path = format!("/api/tasks/{}/retry", percent_encode(&task.task_id));
        match client.post::<_, TaskStanding>(&path, &json!({}), Repeat::Never).await {
            Ok(_) => retried += 1,
            Err(error) => {
                print::say(&format!("{}: {error}", print::visible(&task.task_id)));
                code = EXIT_NOT_SO;
            }
        }
    }

    if prints_json {
        print::json(&json!({ "run": number, "retried": retried }));
    } else {
        print::out(&format!("{} of run {number} wait again", print::counted(retried, "task")));
    }
    Ok(code)
}
