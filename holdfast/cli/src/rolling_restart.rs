//! `coordinator rolling-restart`: restarts every coordinator once, one after another.
//!
//! Before it restarts a node, the command waits until the leader says that the cluster can lose that node.
//! The next node is restarted only after this one runs as a new process, has caught up and has its history.
//! Followers come first; the leader transfers leadership and comes last.

mod next_start;

use super::members::fetch_from_leader;
use super::{CliError, ClusterArgs, long_work, print};
use api::cluster::{CanLose, Leadership, Member, Status, Transfer};
use api::history::HistoryStatus;
use client::{Client, Repeat};
use program::shell::fill;
use serde_json::json;
use std::time::{Duration, Instant};
use triage::evidence::storage;

/// The time between two checks of a condition that the command waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long one request to one node may take.
const REQUEST_LIMIT: Duration = Duration::from_secs(3);

/// Restart the coordinators one after another, while the cluster keeps its quorum.
///
/// With --command the given shell command restarts each node; {node} and {host} in it are replaced by the
/// node's id and host, e.g. --command 'ssh {host} sudo systemctl restart holdfast-coordinator@node'. Without
/// --command, it names the node to restart by hand and waits until that has happened. Exit code 0: all were
/// restarted. 1: a command failed, a node can't complete its history, or a node was left running because it would not
/// start again or its keys would not match. 2: a node did not come back in time.
#[derive(Debug, clap::Args)]
pub struct RollingRestartCommand {
    /// Command that restarts one node; {node} and {host} are replaced.
    #[arg(long, value_name = "SHELL COMMAND")]
    command: Option<String>,
    /// The names of the nodes to restart; by default all.
    #[arg(value_name = "NODE")]
    names: Vec<String>,
    /// The same as NODE.
    #[arg(long, value_delimiter = ',', value_name = "NODE,…")]
    nodes: Vec<String>,
    /// How long a node may take: until the cluster can lose it, and until it is back. A node that migrates or
    /// copies its history may take this long without progress.
    #[arg(long, value_name = "N", default_value_t = 300)]
    timeout_seconds: u64,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl RollingRestartCommand {
    pub async fn run(mut self) -> Result<u8, CliError> {
        self.nodes.append(&mut self.names);

        let client = self.cluster.client()?;
        let nodes = self.nodes_to_restart(fetch_from_leader(&client).await?.members)?;

        let timeout = Duration::from_secs(self.timeout_seconds);
        let mut restarted = Vec::new();
        for node in &nodes {
            let seconds = restart_member(&client, node, timeout, async || self.restart(node).await).await?;
            restarted.push(json!({ "node_id": node.node_id, "seconds": seconds }));
        }

        if self.cluster.json {
            print::json(&json!({ "restarted": restarted }));
        } else {
            print::out(&format!("{} coordinators were restarted", restarted.len()));
            crate::upgrade::remind(&client).await;
        }
        Ok(0)
    }

    /// Returns the members that the user named, or else all of them. The leader comes last.
    fn nodes_to_restart(&self, mut members: Vec<Member>) -> Result<Vec<Member>, CliError> {
        for wanted in &self.nodes {
            if !members.iter().any(|member| member.node_id == *wanted) {
                let known = Vec::from_iter(members.iter().map(|member| member.node_id.as_str())).join(", ");
                let why = format!("{wanted} is not a member of this cluster; the members are {known}");
                return Err(CliError::Usage(print::name(&why)));
            }
        }

        members.retain(|member| self.nodes.is_empty() || self.nodes.contains(&member.node_id));
        members.sort_by_key(|member| member.leader);

        if members.len() == 1 && members[0].leader && self.nodes.is_empty() {
            return Err(CliError::NotSo(
                "the cluster has one node: it can't be restarted without an outage; restart the node itself"
                    .into(),
            ));
        }
        Ok(members)
    }

    /// Restarts one node with `--command`, or else asks the user to restart it.
    async fn restart(&self, node: &Member) -> Result<(), CliError> {
        let address = node.address.as_deref().unwrap_or_default();
        match &self.command {
            Some(command) => run_restart_command(command, &node.node_id, address).await?,
            None => {
                print::say(&format!("restart {} (at {address}) now; waiting until it is back", node.node_id))
            }
        }
        Ok(())
    }
}

/// Restarts one member safely, and returns the seconds from the restart until the node was back.
///
/// `restart` is called once the cluster can lose the node, the node would start again, and it has handed over any
/// leadership. `timeout` applies to each wait separately.
pub(crate) async fn restart_member(
    client: &Client,
    node: &Member,
    timeout: Duration,
    restart: impl AsyncFnOnce() -> Result<(), CliError>,
) -> Result<f64, CliError> {
    let name = &node.node_id;
    let address = node.address.clone().unwrap_or_default();

    wait_until(timeout, &format!("the cluster can lose {name}"), || can_lose(client, name)).await?;
    let before = fetch_status(client, &address).await.map_err(|why| {
        CliError::CouldNotTell(format!("{name} at {address} does not report its status: {why}"))
    })?;
    next_start::check(client, &address, &before).await?;

    if before.current_leader.as_ref() == Some(name) && before.voters.len() > 1 {
        print::say(&format!("{name} is the leader: transferring leadership first"));
        wait_until(timeout, "another node is the leader", || transfer_leadership(client, name)).await?;
    }

    let history_before = storage::history(&long_work::report(&client.at(&address)).await?);
    let started = Instant::now();
    restart().await?;

    wait_until(timeout, &format!("{name} is back and has caught up"), || is_back(client, &address, &before))
        .await?;
    await_history(timeout, &client.at(&address), name, &history_before).await?;

    let seconds = started.elapsed().as_secs_f64();
    print::say(&format!("{name} is back after {seconds:.1} s"));
    Ok(seconds)
}

/// Asks the leader to hand over its leadership. Succeeds if a node other than `old_leader` leads afterwards.
async fn transfer_leadership(client: &Client, old_leader: &str) -> Result<(), String> {
    let client = client.with_deadline(REQUEST_LIMIT);
    let leadership: Leadership = client
        .post("/api/cluster/transfer", &Transfer::default(), Repeat::Never)
        .await
        .map_err(|e| e.to_string())?;

    match leadership.leader {
        Some(leader) if leader != old_leader => Ok(()),
        other => Err(format!("leader is {other:?}")),
    }
}

/// Succeeds if the node at `address` is a newer process than the one that reported `before`, and has caught up.
async fn is_back(client: &Client, address: &str, before: &Status) -> Result<(), String> {
    let now = fetch_status(client, address).await?;
    if now.boot_nonce == before.boot_nonce {
        return Err("it has not been restarted yet".into());
    }
    has_caught_up(client, &now).await
}

/// Waits while the node copies its history, and fails if the history then needs an operator.
///
/// A history that was already blocked or lost before the restart does not stop the rolling restart.
async fn await_history(
    timeout: Duration,
    node: &Client,
    name: &str,
    before: &HistoryStatus,
) -> Result<(), CliError> {
    let history = long_work::settled_history(node, timeout).await?;
    if storage::needs_operator(&history) && history.state != before.state {
        let what = storage::describe(name, &history);
        let instruction = history.instruction.unwrap_or_default();
        return Err(CliError::NotSo(format!("{what}; the nodes after it were not restarted. {instruction}")));
    }
    Ok(())
}

/// Calls `check` until it succeeds. `what` names the awaited condition, and a timeout quotes the last error of `check`.
async fn wait_until<F>(timeout: Duration, what: &str, mut check: impl FnMut() -> F) -> Result<(), CliError>
where
    F: Future<Output = Result<(), String>>,
{
    let started = Instant::now();
    let mut waiting = print::WaitNotice::default();
    loop {
        let Err(why) = check().await else { return Ok(()) };
        waiting.print_if_changed(format!("{}until {what}: {why}", print::WAITING));

        if started.elapsed() >= timeout {
            return Err(CliError::CouldNotTell(format!(
                "timed out after {} s (--timeout-seconds), waiting until {what}: {why}",
                timeout.as_secs()
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Asks the leader whether the cluster keeps its quorum without this node. The error says why not.
pub(crate) async fn can_lose(client: &Client, node: &str) -> Result<(), String> {
    let path = format!("/api/cluster/can_lose?node={}", program::percent_encode(node));
    let verdict: CanLose = client.with_deadline(REQUEST_LIMIT).get(&path).await.map_err(|e| e.to_string())?;
    if verdict.can_lose { Ok(()) } else { Err(verdict.why) }
}

/// Asks the leader whether the node with this status has caught up with the log. The error says what is missing.
pub(crate) async fn has_caught_up(client: &Client, node: &Status) -> Result<(), String> {
    if node.current_leader.is_none() {
        return Err(format!("it is {}", node.role));
    }

    let members = fetch_from_leader(client).await.map_err(|e| e.to_string())?.members;
    let member = members.into_iter().find(|member| member.node_id == node.node_id);
    match member.and_then(|member| member.lag_entries) {
        Some(lag) if lag <= api::cluster::CAUGHT_UP_ENTRIES => Ok(()),
        Some(lag) => Err(format!("{lag} entries behind")),
        None => Err("the end of its log is unknown to the leader".into()),
    }
}

async fn fetch_status(client: &Client, address: &str) -> Result<Status, String> {
    client.at(address).with_deadline(REQUEST_LIMIT).get("/api/status").await.map_err(|e| e.to_string())
}

/// Fills the node's id and host into the user's `--command`, and runs it in a shell.
async fn run_restart_command(command: &str, node: &str, address: &str) -> Result<(), CliError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    // An IPv6 address has brackets only when a port follows, so they are removed together with the port.
    let host = host.trim_matches(['[', ']']);
    let filled = fill(&command.replace("{host}", host), "{node}", node);

    // The command is not printed, because it may hold a password and this output often goes to the log of a CI job.
    print::say(&format!("running: --command for {node}"));
    let status = tokio::process::Command::new("sh").arg("-c").arg(&filled).status().await;
    let status = status.map_err(|source| CliError::Io { what: "run --command".into(), source })?;
    if status.success() {
        return Ok(());
    }
    Err(CliError::NotSo(format!(
        "--command ended with {status}; {node} and the nodes after it were not restarted"
    )))
}
