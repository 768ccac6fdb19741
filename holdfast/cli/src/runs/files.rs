//! `holdfast runs files`: fetches the files that a run's batches have returned, for as long as the nodes have them.

use super::{RunArgs, fetch_record_or_last, number_of};
use crate::history_read;
use api::run::{RunRecord, RunState};
use api::task::TaskPage;
use cli_base::{CliError, EXIT_NOT_SO, EXIT_UNKNOWN, print};
use client::Client;
use engine::returned_files::{ReturnedBatch, one_line};
use program::percent_encode;
use runners::BatchReport;
use serde_json::json;
use trees::returned::RunFolder;

/// How many tasks are read at once. The result of each may have 512 KiB.
const PAGE_TASKS: usize = 20;

/// Fetches the files into the project of the working directory, and returns the exit code.
pub(super) async fn fetch(arguments: RunArgs) -> Result<u8, CliError> {
    let client = arguments.cluster.client()?;
    let run = fetch_record_or_last(&client, &arguments.run).await?;
    let number = number_of(&run);
    let cwd = std::env::current_dir()
        .map_err(|source| CliError::Io { what: "finding the working directory".into(), source })?;
    let folder = RunFolder::new(&trees::project::top_of(&cwd), number, &run.spec.run_id);

    let mut code = 0;
    let mut room_bytes = u64::MAX;
    let mut batches = Vec::new();
    for batch in returned_batches(&client, &run).await? {
        let delivery = batch.fetch(&client, &folder, &mut room_bytes).await;
        if delivery.arrived.count > 0 && !arguments.cluster.json {
            print::out(&delivery.describe());
        }
        for problem in &delivery.problems {
            print::say(&one_line(problem));
            code = code.max(if delivery.is_worth_retrying { EXIT_UNKNOWN } else { EXIT_NOT_SO });
        }
        batches.push(json!({
            "task_id": batch.task_id,
            "folder": delivery.folder.to_string_lossy(),
            "files": delivery.arrived.count,
            "problems": delivery.problems,
        }));
    }

    if run.state == RunState::Running {
        print::say(&format!("run {number} has not ended, so more files may follow"));
    } else if batches.is_empty() {
        print::say(&format!("the cluster knows of no files that run {number} returned"));
    }
    if arguments.cluster.json {
        print::json(&json!({ "run": number, "batches": batches }));
    }
    Ok(code)
}

/// Reads the receipts of a run from the history, which keeps tasks for longer than the nodes' memory does.
async fn returned_batches(client: &Client, run: &RunRecord) -> Result<Vec<ReturnedBatch>, CliError> {
    let prefix = percent_encode(&run.spec.run_id);
    let mut batches = Vec::new();
    let mut after = String::new();
    loop {
        let path = format!("/api/results?id_prefix={prefix}&limit={PAGE_TASKS}{after}");
        let page: TaskPage = history_read::get(client, &path).await?;
        for task in page.tasks.into_iter().filter(|task| task.run == Some(number_of(run))) {
            let report = task.result.and_then(|result| BatchReport::decode(result.get()));
            if let Some(receipt) = report.and_then(|report| report.supplement.returned) {
                batches.push(ReturnedBatch {
                    task_id: task.task_id,
                    worker: task.worker_id.unwrap_or_default(),
                    receipt,
                });
            }
        }

        match page.next {
            Some(next) => after = format!("&after={}", percent_encode(&next)),
            None => return Ok(batches),
        }
    }
}
