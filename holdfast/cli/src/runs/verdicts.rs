//! Reads the verdicts of a run, which are the results of its single tests, and checks them against the run's counts.
//!
//! A run's record outlives its verdicts: retention deletes them, and a node may have lost them. A list that lacks a
//! failure looks as if that test had passed. Nodes of earlier releases do not mark such a list as partial.
//!
//! Invariant: a list that this module returns is complete.

use super::number_of;
use crate::history_read;
use api::run::{RunRecord, RunTest, RunTestPage};
use api::task::PAGE_MAX;
use cli_base::{CliError, print};
use client::Client;

/// Returns every test of a run, with its last verdict.
pub(super) async fn all(client: &Client, run: &RunRecord) -> Result<Vec<RunTest>, CliError> {
    let tests = read_all_pages(client, run, "").await?;
    require_complete(run, tests.len() as u64, run.outcomes.ended(), "result")?;
    Ok(tests)
}

/// Returns the tests of a run that failed or ended with an error.
pub(super) async fn failures(client: &Client, run: &RunRecord) -> Result<Vec<RunTest>, CliError> {
    let counted = counted_failures(run);
    if counted == 0 {
        return Ok(Vec::new());
    }

    let tests = read_all_pages(client, run, "&outcome=bad").await?;
    require_complete(run, tests.len() as u64, counted, "failure")?;
    Ok(tests)
}

/// Returns how many tests failed or ended with an error, according to the run's record.
pub(super) fn counted_failures(run: &RunRecord) -> u32 {
    run.outcomes.failed.saturating_add(run.outcomes.errors)
}

/// Fails if the history has fewer verdicts than the run counted. `noun` is the error's word for one verdict.
fn require_complete(run: &RunRecord, found: u64, counted: u32, noun: &str) -> Result<(), CliError> {
    if found >= u64::from(counted) {
        return Ok(());
    }
    Err(CliError::CouldNotTell(format!(
        "run {} counted {}, but the history has {found} of them; retention has deleted the rest, or they were lost. \
         Run the tests again with `holdfast test` in the project's folder",
        number_of(run),
        print::counted(counted as usize, noun)
    )))
}

/// Returns every test of a run that fits the query, as far as the history has them.
async fn read_all_pages(client: &Client, run: &RunRecord, query: &str) -> Result<Vec<RunTest>, CliError> {
    let mut tests = Vec::new();
    let mut after = 0;
    loop {
        let path = format!("/api/runs/{}/tests?limit={PAGE_MAX}&after={after}{query}", number_of(run));
        let page: RunTestPage = history_read::get(client, &path).await?;
        tests.extend(page.tests);
        match page.next {
            Some(next) => after = next,
            None => return Ok(tests),
        }
    }
}
