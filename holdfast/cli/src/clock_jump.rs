//! Warns before `holdfast node clean-up` if the node's clock has jumped ahead.
//!
//! After such a jump, the node stops deleting old history, because recent records would look too old. A clean-up that an
//! operator starts confirms the new date and deletes those records. So the command first says what would be deleted and,
//! on a terminal, asks the user.

use api::condition::{Condition, Program};
use api::report::FullReport;
use cli_base::{CliError, print};
use client::Client;
use program::condition::Reason;
use std::io::IsTerminal;
use std::time::Duration;

/// How long the node may take to send its report.
const REPORT_LIMIT: Duration = Duration::from_secs(5);

/// Decides whether the clean-up may trust the node's date, and so delete the history that looks too old.
pub async fn may_confirm(node: &Client, node_id: &str) -> Result<bool, CliError> {
    let has_terminal = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    let Some(jump) = reported_jump(node, node_id).await else {
        // The node may have a jump that it did not report. A user at a terminal confirms only a jump that they were shown.
        return Ok(!has_terminal);
    };

    let today = jiff::Timestamp::now().strftime("%Y-%m-%d");
    print::say(&print::visible(&format!("On {node_id}, {}. On this host, today is {today}.", jump.message)));
    if !has_terminal {
        print::say(
            "The clean-up takes the node's date for right, and deletes that history. --distrust-clock would keep it.",
        );
        return Ok(true);
    }

    print::say(
        "Is the node's date right? Type yes to delete that history for good, or press Enter to clean up without it:",
    );
    let mut answer = String::new();
    std::io::stdin()
        .read_line(&mut answer)
        .map_err(|error| CliError::NotSo(format!("nothing was done: can't read your answer: {error}")))?;
    Ok(answer.trim().eq_ignore_ascii_case("yes"))
}

/// The condition with which the node reports a jump of its clock, if it has one.
///
/// A node that sends no report yields None too, because a node that is short of resources must still be cleaned up.
pub async fn reported_jump(node: &Client, node_id: &str) -> Option<Condition> {
    let report: FullReport = node.with_deadline(REPORT_LIMIT).get("/api/report").await.ok()?;
    let mut statements = report.stated?.statements.into_iter();
    let of_node = statements.find(|it| it.program == Program::Node && it.name == node_id)?;
    of_node.conditions.into_iter().find(|condition| condition.reason == Reason::RetentionSuspended.as_str())
}
