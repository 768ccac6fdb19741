//! Follows a long operation on one node, such as the copy of its history, and shows the progress on standard error.

use crate::CliError;
use api::cluster::Report;
use api::history::HistoryStatus;
use api::report::NodeFacts;
use client::{Client, ClientError};
use stack::progress::Progress;
use std::time::Duration;
use triage::evidence::{released, storage};

/// The pause between two requests for the node's report.
const PAUSE: Duration = Duration::from_millis(250);
/// How long the node may take to send its report.
const REPORT_LIMIT: Duration = Duration::from_secs(5);

/// Fetches the node's report, within `REPORT_LIMIT`.
pub async fn report(node: &Client) -> Result<Report, ClientError> {
    let (report, _) = report_and_facts(&node.with_deadline(REPORT_LIMIT)).await?;
    Ok(report)
}

/// Fetches the node's report and facts. The answer of an earlier release is translated into the current form.
pub async fn report_and_facts(node: &Client) -> Result<(Report, NodeFacts), ClientError> {
    node.get("/api/report").await.map(released::report)
}

/// Shows the node's progress until `call` is answered.
pub async fn during<T>(node: &Client, call: impl Future<Output = T>) -> T {
    let show_progress = async {
        let mut progress = Progress::default();
        loop {
            tokio::time::sleep(PAUSE).await;
            if let Ok(report) = report(node).await {
                progress.show(&storage::progress(&report).join("; "));
            }
        }
    };
    tokio::select! {
        answer = call => answer,
        never = show_progress => never,
    }
}

/// Polls the node's report until an operation has ended, and returns the last report.
///
/// `describe_work` returns the operation's progress, or None once it has ended. The wait fails if that text has not
/// changed for `limit`.
pub async fn until_done(
    node: &Client,
    limit: Duration,
    describe_work: impl Fn(&Report) -> Option<String>,
) -> Result<(Report, NodeFacts), CliError> {
    let mut progress = Progress::default();
    loop {
        let latest_text = match report_and_facts(&node.with_deadline(REPORT_LIMIT)).await {
            Ok((report, facts)) => {
                let Some(text) = describe_work(&report) else { return Ok((report, facts)) };
                progress.show(&text);
                text
            }
            Err(error) => error.to_string(),
        };

        if progress.unchanged_for() >= limit {
            let seconds = limit.as_secs();
            return Err(CliError::CouldNotTell(format!(
                "no progress for {seconds} s: {latest_text}; see: holdfast status"
            )));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits until the node has finished copying its history, and returns the history's status.
///
/// A node of an earlier release reports no progress, so this does not wait for it.
pub async fn settled_history(node: &Client, limit: Duration) -> Result<HistoryStatus, CliError> {
    let describe_copy = |report: &Report| {
        let history = storage::history(report);
        let is_copying = storage::tracks_history(report) && storage::is_copying(&history);
        is_copying.then(|| storage::describe(&report.status.node_id, &history))
    };
    let (report, _) = until_done(node, limit, describe_copy).await?;
    Ok(storage::history(&report))
}
