//! PURE. What a node's report says about its database, its history and its checks, whichever release it runs.
//!
//! [`crate::evidence::released`] adds the fields that earlier releases don't send, and the report must have gone through
//! it. All reports in a [`crate::ClusterView`] have.

use crate::evidence::report::shorten;
use api::cluster::{Operation, PartHealth, Report};
use api::history::{HistoryState, HistoryStatus};
use api::integrity::{CheckOutcome, CheckResult};
use api::report::NodeFacts;
use serde::Deserialize;
use serde_json::Value;

/// The kinds of operation that take longer the more data there is. Their status text changes whenever they make progress.
const LONG_WORK: [&str; 7] =
    ["verify", "history", "migration", "import_history", "rebuild_db", "cleanup_resources", "backup"];
/// The most operations of one node that are followed and shown.
const MAX_LONG_WORK: usize = 16;
/// The length at which a text from a node is cut.
const MAX_TEXT_CHARS: usize = 400;

/// The node's running operations that report their progress.
pub fn long_work(report: &Report) -> impl Iterator<Item = &Operation> {
    let all = report.operations.operations.iter();
    all.filter(|operation| LONG_WORK.contains(&operation.kind.as_str())).take(MAX_LONG_WORK)
}

/// Whether the node tracks what its history lacks. Releases up to 0.1.1 don't, and they discard their history in a repair.
pub fn tracks_history(report: &Report) -> bool {
    report.db.details.contains_key("history")
}

/// The status of the node's history, with its detail cut to a bounded length.
pub fn history(report: &Report) -> HistoryStatus {
    let mut history = HistoryStatus::of(&report.db);
    history.detail = shorten(&history.detail, MAX_TEXT_CHARS);
    history
}

/// Whether the node is completing its history by itself.
pub fn is_copying(history: &HistoryStatus) -> bool {
    matches!(history.state, HistoryState::Filling | HistoryState::Migrating)
}

/// Whether the history stays incomplete until an operator acts.
pub fn needs_operator(history: &HistoryStatus) -> bool {
    matches!(history.state, HistoryState::Blocked | HistoryState::Lost)
}

/// A sentence about a node's history.
pub fn describe(node: &str, history: &HistoryStatus) -> String {
    let state = match history.state {
        HistoryState::Whole => return format!("the history of {node} is complete"),
        HistoryState::Migrating => "is migrating its history",
        HistoryState::Filling => "is copying its history",
        HistoryState::Blocked => "can't complete its history",
        HistoryState::Lost => "has lost history",
    };
    format!("{node} {state}: {}", history.detail)
}

/// The last check of the log or the database.
pub fn last_check(part: &PartHealth) -> Option<CheckResult> {
    CheckResult::deserialize(part.details.get("integrity")?).ok()
}

/// The last checks of the log, the state machine and the database. A part that was never checked is left out.
pub fn last_checks(report: &Report, facts: &NodeFacts) -> Vec<CheckResult> {
    // The report has the check of the state machine, and the facts have its outcome.
    let check_and_outcome = report.state_checksum.integrity.clone().zip(facts.state_check);
    let state_check = check_and_outcome.map(|(check, outcome)| CheckResult::new(check, outcome));
    [last_check(&report.log), state_check, last_check(&report.db)].into_iter().flatten().collect()
}

/// How a check ended, and why.
pub fn describe_check(result: &CheckResult) -> String {
    let detail = &result.check.detail;
    match result.outcome() {
        CheckOutcome::Sound => "sound".to_owned(),
        CheckOutcome::Damaged => format!("DAMAGED: {detail}"),
        CheckOutcome::CouldNotRun => format!("could not run: {detail}"),
    }
}

/// Why the database takes no writes; none if it does.
pub fn write_fault(database: &PartHealth) -> Option<&str> {
    let detail = database.details.get("detail").and_then(Value::as_str).unwrap_or("the node gives no reason");
    (!database.healthy && !is_set(database, "writable")).then_some(detail)
}

/// Whether damage to the database is proven. A database that is behind, locked or out of memory is unhealthy, but not damaged.
pub fn is_damaged(database: &PartHealth) -> bool {
    is_set(database, "damaged")
}

fn is_set(part: &PartHealth, flag: &str) -> bool {
    part.details.get(flag).is_some_and(|value| value == true)
}

/// One sentence for each piece of long work on the node, with its progress.
pub fn progress(report: &Report) -> Vec<String> {
    let node = &report.status.node_id;
    let history = history(report);
    let history_sentence = is_copying(&history).then(|| describe(node, &history));

    // The sentence about the history already covers these two kinds.
    let others = long_work(report).filter(|work| !matches!(work.kind.as_str(), "history" | "migration"));
    let others = others
        .map(|work| format!("{node} is running {}: {}", work.kind, shorten(&work.detail, MAX_TEXT_CHARS)));
    history_sentence.into_iter().chain(others).collect()
}

/// One sentence for each check of the node that could not run.
pub fn unfinished_checks(report: &Report, facts: &NodeFacts) -> Vec<String> {
    let sentence = |result: &CheckResult| {
        let node = &report.status.node_id;
        let part = &result.check.part;
        shorten(&format!("the last {part} check of {node} {}", describe_check(result)), MAX_TEXT_CHARS)
    };
    last_checks(report, facts)
        .iter()
        .filter(|result| result.outcome() == CheckOutcome::CouldNotRun)
        .map(sentence)
        .collect()
}
