//! `holdfast node`: lets an operator check or repair one node.
//!
//! Each repair is one call to an admin route of that node. If the work takes longer than the call may, the node continues
//! it as an operation in the background, and the command follows that operation in the node's report.
//!
//! Either way, the command ends up with an *answer* in JSON. It prints the answer as it is for `--json`, and derives the
//! text for people and the exit code from it.
//!
//! The *history* is the record of finished tasks in the node's database. The *quarantine* is the folder in which a node
//! keeps the data that a repair has replaced.

pub(crate) mod forecast;

use crate::clock_jump;
use crate::dry_run::say_undo_advice;
use api::admin::AdminCall;
use api::cluster::{Report, Status};
use api::history::ImportHistory;
use api::integrity::{CheckOutcome, Verification};
use api::report::NodeFacts;
use api::service::StrayCall;
use cli_base::{CliError, ClusterArgs, EXIT_NOT_SO, EXIT_UNKNOWN, connection, long_work, node_name, print};
use client::http::scheme;
use client::{Client, ClientError};
use serde_json::{Value, json};
use std::time::Duration;
use triage::evidence::{released, storage};

/// A node answers a repair call after 300 s at the latest.
const CALL_LIMIT: Duration = Duration::from_secs(310);
/// How long a command waits for work that makes no progress.
const STALL_LIMIT: Duration = Duration::from_secs(300);
/// How long the node may take to send its status.
const STATUS_LIMIT: Duration = Duration::from_secs(5);
/// How many parts `verify` checks: the log, the state and the database.
const VERIFIED_PARTS: usize = 3;

/// Check or repair one node. Whatever is replaced goes into the node's quarantine folder.
///
/// Long work shows its progress, and continues on the node if you stop the command. Exit code 0: done, or begun in the
/// background. 1: the node refused, `verify` found damage, `cancel` left an operation running, or the history stays incomplete. 2: no answer, no progress
/// for 300 s, or a check could not run.
#[derive(Debug, clap::Args)]
pub struct NodeCommand {
    /// What to do.
    repair: Repair,
    /// The node's name, or its HOST:PORT.
    #[arg(value_name = "NODE")]
    target: String,
    /// Say what would happen, and change nothing. Exit code 0: it would be done. 1: it would not. 2: unknown.
    #[arg(long)]
    dry_run: bool,
    /// For import-history: a folder in the node's quarantine, or the `history` folder of a backup unpacked on its host.
    #[arg(long, value_name = "FOLDER", required_if_eq("repair", "import-history"))]
    from: Option<String>,
    /// Refuse if another node answers at the address, as at a loopback address on the wrong host.
    #[arg(long = "node", value_name = "ID", allow_hyphen_values = true)]
    node_id: Option<String>,
    /// For clean-up: if the node's clock has jumped ahead, keep the history that looks too old, and don't ask.
    #[arg(long)]
    distrust_clock: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Repair {
    /// Check its log, its state and its database.
    Verify,
    /// Free disk space and memory, and raise its limit of open files. If its clock has jumped ahead, this says what that date would delete, and on a terminal asks first.
    CleanUp,
    /// Cancel its long operations.
    Cancel,
    /// Rebuild its database from its state, and wait until it has copied its history.
    RebuildDb,
    /// Add the finished tasks that it lacks from the folder that --from names.
    ImportHistory,
    /// Give up the finished tasks that no member has.
    AcceptLoss,
    /// Replace its state with the majority's.
    ForceSync,
    /// Let a failed or removed node rejoin as a new member.
    Rejoin,
    /// Give up the cluster that it is in, and join that of --coordinators.
    SetAside,
    /// Let a node that was fenced as a stray accept writes in its own cluster.
    Unfence,
}

/// Tells the user what a rejoin has kept.
pub(crate) const KEPT_BY_REJOIN: &str = "Its database stays, and its old log and snapshots go into the quarantine folder in its data \
     directory. A rejoin can't be undone: the node gets the cluster's data from the other nodes.";

impl Repair {
    /// The kind of operation that this repair starts, if a node runs only one operation of that kind at a time.
    fn exclusive_operation(self) -> Option<&'static str> {
        match self {
            Repair::Verify => Some("verify"),
            Repair::CleanUp => Some("cleanup_resources"),
            Repair::RebuildDb => Some("rebuild_db"),
            Repair::ImportHistory => Some("import_history"),
            Repair::ForceSync => Some("force_sync"),
            _ => None,
        }
    }
}

/// The call to a node that starts a repair.
struct RepairCall {
    /// The last segment of the path, after `/api/admin/`.
    route: &'static str,
    body: Value,
    /// What follows the node's name in the message that reports success.
    success_text: &'static str,
}

/// What the command makes of the node's answer.
struct Outcome {
    /// The lines that explain the answer.
    lines: Vec<String>,
    exit_code: u8,
}

impl Outcome {
    /// Prints the node's name and the `summary` of what it has done, and then the lines.
    fn print(&self, node_id: &str, summary: &str) {
        // Only `verify` has this exit code, if one of its checks could not run.
        let summary = if self.exit_code == EXIT_UNKNOWN { "was not fully checked" } else { summary };
        print::out(&print::visible(&format!("{node_id} {summary}")));
        for line in &self.lines {
            print::out(&print::visible(&format!("  {line}")));
        }
    }
}

impl NodeCommand {
    /// Tells what the repair has kept and how to undo it. None for a repair that replaces and deletes nothing.
    fn undo_advice(&self, node: &Client, answer: &Value, exit_code: u8) -> Option<String> {
        let text = match self.repair {
            Repair::Verify | Repair::Cancel | Repair::ImportHistory | Repair::Unfence => return None,
            // The node has moved no database into quarantine.
            Repair::RebuildDb if answer.get("quarantined").is_none() => return None,
            // No finished task is known to be missing.
            Repair::RebuildDb if exit_code == 0 => {
                "The old database is kept in the node's quarantine folder. If you ever miss finished tasks, \
                 import-history gets them back from there; see `holdfast node --help`."
            }
            // The history is incomplete, and the old database may have the missing tasks.
            Repair::RebuildDb => {
                let folder = answer["quarantined"].as_str()?;
                return Some(format!(
                    "The old database is kept. To add the finished tasks that it still has, run:\n  \
                     holdfast node import-history {} --from {}{}",
                    program::shell::address_word(&node.addresses().concat(), node.is_secure()),
                    program::shell_word(folder),
                    connection::typed_flags(&self.cluster)
                ));
            }
            Repair::CleanUp => {
                "Unfinished tasks, and history within its retention, were kept. Deleted history can come back only \
                 from a backup."
            }
            Repair::AcceptLoss => {
                "Nothing was deleted. If a backup with the missing tasks turns up, import-history adds them; see \
                 `holdfast node --help`."
            }
            Repair::ForceSync => {
                "Nothing is replaced until the fetched state is verified. The old database and snapshot then go into \
                 the quarantine folder in the node's data directory. The old state can't rejoin the cluster, but \
                 import-history gets finished tasks back from that folder; see `holdfast node --help`."
            }
            Repair::Rejoin => KEPT_BY_REJOIN,
            Repair::SetAside => {
                "Its data goes into the quarantine folder in its data directory. The tasks of the cluster that it \
                 leaves are not carried over: submit again those that you still need."
            }
        };
        Some(text.to_owned())
    }

    pub async fn run(self) -> Result<u8, CliError> {
        if self.from.is_some() && self.repair != Repair::ImportHistory {
            return Err(CliError::Usage("--from is only for import-history".into()));
        }
        if self.distrust_clock && self.repair != Repair::CleanUp {
            return Err(CliError::Usage("--distrust-clock is only for clean-up".into()));
        }

        let node = node_name::find(&self.cluster, &self.target).await?;
        let status: Status = node.with_deadline(STATUS_LIMIT).get("/api/status").await?;
        self.check_identity(&status)?;

        if self.dry_run {
            let request = forecast::Request {
                repair: self.repair,
                from: self.from.as_deref(),
                distrust_clock: self.distrust_clock,
            };
            return Ok(request.forecast(&node, &self.cluster).await?.show(self.cluster.json));
        }

        let (mut answer, summary) = self.carry_out(&node, &status).await?;
        let mut outcome = interpret_answer(&answer);
        if matches!(self.repair, Repair::RebuildDb | Repair::ImportHistory) {
            await_history(&node, &status.node_id, &mut answer, &mut outcome).await?;
        }

        if self.cluster.json {
            print::json(&answer);
        } else {
            outcome.print(&status.node_id, &summary);
        }
        if let Some(text) = self.undo_advice(&node, &answer, outcome.exit_code) {
            say_undo_advice(&text);
        }
        Ok(outcome.exit_code)
    }

    /// Starts the repair and waits for its end. Returns the answer, and a summary that follows the node's name.
    async fn carry_out(&self, node: &Client, status: &Status) -> Result<(Value, String), CliError> {
        let RepairCall { route, body, success_text } = self.prepare_call(node, status).await?;
        let path = format!("/api/admin/{route}");

        match long_work::during(node, post_once(node, &path, &body)).await? {
            CallProgress::Done(answer) => Ok((answer, success_text.to_owned())),
            CallProgress::StillRunning { id } => {
                let (report, facts) = await_operation(node, &id).await?;
                let answer = answer_from_report(self.repair, status, &report, &facts)?;
                Ok((answer, format!("has ended {id}; its log has the details")))
            }
        }
    }

    /// Fails if the node that sent `status` is not the one that the user means.
    ///
    /// The user may name the node in two places: the target may be a name, and `--node` always is one.
    fn check_identity(&self, status: &Status) -> Result<(), CliError> {
        let error_prefix = format!("{} leads to", self.target);
        if !node_name::is_address(&self.target) {
            program::arguments::check_node(Some(&self.target), &status.node_id, &error_prefix)
                .map_err(CliError::NotSo)?;
        }
        program::arguments::check_node(self.node_id.as_deref(), &status.node_id, &error_prefix)
            .map_err(CliError::NotSo)
    }

    /// Builds the call for this repair. For a clean-up, this may ask the user a question.
    async fn prepare_call(&self, node: &Client, status: &Status) -> Result<RepairCall, CliError> {
        let manual_call =
            AdminCall { by_hand: true, cluster_id: status.cluster_id.clone(), ..AdminCall::default() };
        let call = match self.repair {
            Repair::Verify => {
                RepairCall { route: "verify", body: json!(manual_call), success_text: "was checked" }
            }
            Repair::CleanUp => {
                // The node takes `by_hand` as the operator's confirmation that its date is right.
                let by_hand = !self.distrust_clock && clock_jump::may_confirm(node, &status.node_id).await?;
                let body = json!(AdminCall { by_hand, ..manual_call });
                RepairCall { route: "cleanup_resources", body, success_text: "has cleaned up" }
            }
            Repair::Cancel => RepairCall {
                route: "cancel_operations",
                body: json!(manual_call),
                success_text: "has cancelled what it can",
            },
            Repair::RebuildDb => RepairCall {
                route: "rebuild_db",
                body: json!(manual_call),
                success_text: "has rebuilt its database from its state",
            },
            Repair::ImportHistory => {
                let from = self.from.clone().unwrap_or_default();
                RepairCall {
                    route: "import_history",
                    body: json!(ImportHistory { from }),
                    success_text: "has finished the import",
                }
            }
            Repair::AcceptLoss => RepairCall {
                route: "accept_history_loss",
                body: json!(manual_call),
                success_text: "no longer looks for missing tasks",
            },
            Repair::ForceSync => RepairCall {
                route: "force_sync",
                body: json!(manual_call),
                success_text: "is fetching the majority's state, and will restart with it",
            },
            Repair::Rejoin => RepairCall {
                route: "rejoin",
                body: json!({"node_id": status.node_id}),
                success_text: "is rejoining as a new member",
            },
            Repair::SetAside => {
                let body = set_aside_call(status, &self.cluster.client()?).await?;
                RepairCall {
                    route: "set_aside",
                    body: json!(body),
                    success_text: "is setting its data aside, and will rejoin",
                }
            }
            Repair::Unfence => RepairCall {
                route: "unfence_writes",
                body: json!(manual_call),
                success_text: "accepts writes in its own cluster",
            },
        };
        Ok(call)
    }
}

/// Waits until the node has copied its history, and adds the history's status to `answer` and `outcome`.
///
/// The exit code then says whether the history is complete.
async fn await_history(
    node: &Client,
    node_id: &str,
    answer: &mut Value,
    outcome: &mut Outcome,
) -> Result<(), CliError> {
    let history = long_work::settled_history(node, STALL_LIMIT).await?;
    let report = long_work::report(node).await?;
    if !storage::tracks_history(&report) {
        outcome.lines.push("its release does not report whether its history is complete".into());
        return Ok(());
    }

    outcome.lines.push(storage::describe(node_id, &history));
    outcome.lines.extend(history.instruction.clone());
    outcome.exit_code = if history.is_whole() { 0 } else { EXIT_NOT_SO };
    if let Some(fields) = answer.as_object_mut() {
        fields.insert("history".into(), json!(history));
    }
    Ok(())
}

/// Follows an operation that has outlasted its call, and returns the node's report after it.
async fn await_operation(node: &Client, id: &str) -> Result<(Report, NodeFacts), CliError> {
    let describe_work = |report: &Report| {
        let operation = report.operations.operations.iter().find(|operation| operation.id == id)?;
        Some(format!("{} is running {}: {}", report.status.node_id, operation.kind, operation.detail))
    };
    long_work::until_done(node, STALL_LIMIT, describe_work).await
}

/// Reconstructs the answer to a call from the node's report, for work that has outlasted the call.
///
/// `before` is the node's status from before the call.
fn answer_from_report(
    repair: Repair,
    before: &Status,
    report: &Report,
    facts: &NodeFacts,
) -> Result<Value, CliError> {
    if report.status.boot_nonce != before.boot_nonce {
        return Err(unknown_outcome(before, "restarted during the work"));
    }

    match repair {
        Repair::Verify => Ok(json!(verification_from_report(before, report, facts)?)),
        Repair::RebuildDb => match storage::write_fault(&report.db) {
            Some(fault) => Err(CliError::NotSo(format!("the database was not rebuilt: {fault}"))),
            None => Ok(json!({})),
        },
        // The report keeps no result of the other repairs.
        _ => Ok(json!({})),
    }
}

/// Reconstructs the answer to `verify`. `before` is the node's status from before the call.
fn verification_from_report(
    before: &Status,
    report: &Report,
    facts: &NodeFacts,
) -> Result<Verification, CliError> {
    // The report has the last check of each part. A check that is older than the call is not this command's.
    let seconds_since_call = report.status.uptime_seconds - before.uptime_seconds;
    let mut parts = storage::last_checks(report, facts);
    parts.retain(|part| {
        let age_seconds = report.now.duration_since(part.check.checked_at).as_secs_f64();
        age_seconds <= seconds_since_call
    });

    // `sound` means undamaged. It is false at first, because the outcome that decides it is a method of this value.
    let found = Verification { sound: false, parts };

    // One damaged part settles the answer. Any other answer needs a result for every part.
    if found.parts.len() < VERIFIED_PARTS && found.outcome() != CheckOutcome::Damaged {
        return Err(unknown_outcome(
            before,
            "has no new result for some part: the check was cancelled, or a repair followed it",
        ));
    }
    Ok(Verification { sound: found.outcome() == CheckOutcome::Sound, ..found })
}

/// The error for work whose outcome the report does not show. `why` follows the node's name.
fn unknown_outcome(node: &Status, why: &str) -> CliError {
    CliError::CouldNotTell(format!("{} {why}; run the command again", node.node_id))
}

/// The result of a call that the node has accepted.
enum CallProgress {
    /// The work is done, and this is the node's answer.
    Done(Value),
    /// The work has outlasted the call, and continues as the operation with this id.
    StillRunning { id: String },
}

/// Sends the call to this node and to no other. [`Client`] would follow a refusal to the leader, and repair the leader.
async fn post_once(node: &Client, path: &str, body: &Value) -> Result<CallProgress, CliError> {
    let access = node.access();
    let secure = node.is_secure();
    let url = format!("{}://{}{path}", scheme(secure), node.addresses().concat());
    let proxy = client::http::proxy_note(&url);

    let failed = |error: reqwest::Error| CliError::CouldNotTell(program::error_chain(&error) + &proxy);
    let http = access.builder(secure).map_err(ClientError::from)?.build().map_err(failed)?;
    let answer =
        client::order::send(access.authorize(http.post(url)).json(body), CALL_LIMIT).await.map_err(failed)?;

    let unreadable = |error: client::body::BodyError| CliError::CouldNotTell(error.to_string() + &proxy);
    if answer.status().is_success() {
        let answer = client::body::json(answer).await.map_err(unreadable)?;
        return Ok(CallProgress::Done(released::admin_answer(answer)));
    }

    // If the work continues in the background, the node also answers with an error, and a header names the operation. A
    // node of an earlier release names the operation only in the error's text.
    let id_in_header =
        answer.headers().get(api::STILL_RUNNING).and_then(|id| id.to_str().ok()).map(str::to_owned);
    let refusal = client::body::json::<api::Problem>(answer).await.map_err(unreadable)?.detail;
    match id_in_header.or_else(|| released::still_running(&refusal).map(str::to_owned)) {
        Some(id) => Ok(CallProgress::StillRunning { id }),
        None => Err(CliError::NotSo(refusal)),
    }
}

/// The body of the call for `set-aside`, which makes a *stray* node give up a cluster that it has founded by mistake.
///
/// The node then joins its *home* cluster, of which `home` is a client. Fails unless the two clusters differ.
async fn set_aside_call(node: &Status, home: &Client) -> Result<StrayCall, CliError> {
    let leader = cli_base::leader::leader_status(home).await?;
    match (node.cluster_id.clone(), leader.cluster_id) {
        (Some(cluster_id), Some(home_cluster_id)) if cluster_id != home_cluster_id => {
            Ok(StrayCall { cluster_id, home_cluster_id, peers: home.addresses().to_vec(), by_hand: true })
        }
        _ => Err(CliError::NotSo(format!(
            "{} is in no other cluster than that of --coordinators; name the nodes of the cluster to keep there",
            node.node_id
        ))),
    }
}

/// Interprets the answer to any repair. The answer to `verify` is recognized by its form.
fn interpret_answer(answer: &Value) -> Outcome {
    if let Ok(found) = serde_json::from_value::<Verification>(answer.clone()) {
        let lines =
            found.parts.iter().map(|part| format!("{}: {}", part.check.part, storage::describe_check(part)));
        let exit_code = match found.outcome() {
            CheckOutcome::Sound => 0,
            CheckOutcome::Damaged => EXIT_NOT_SO,
            CheckOutcome::CouldNotRun => EXIT_UNKNOWN,
        };
        return Outcome { lines: lines.collect(), exit_code };
    }

    // The other answers each have some of these fields.
    let list = |key: &str| answer[key].as_array().into_iter().flatten().filter_map(Value::as_str);
    let work_done = list("steps").chain(list("cancelled")).chain(answer["done"].as_str()).map(str::to_owned);
    let still_running =
        list("left").map(|id| format!("{id} can't be cancelled; if it hangs, restart the node"));
    let quarantined = answer["quarantined"].as_str().map(|folder| format!("the old file is in {folder}"));

    let is_damaged = answer["sound"] == false;
    let is_any_still_running = list("left").next().is_some();
    let exit_code = if is_damaged || is_any_still_running { EXIT_NOT_SO } else { 0 };
    Outcome { lines: work_done.chain(still_running).chain(quarantined).collect(), exit_code }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancellation_fails_if_an_operation_keeps_running() {
        assert_eq!(interpret_answer(&json!({"cancelled": ["a"], "left": []})).exit_code, 0);
        assert_eq!(interpret_answer(&json!({"cancelled": ["a"], "left": ["b"]})).exit_code, EXIT_NOT_SO);
    }
}
