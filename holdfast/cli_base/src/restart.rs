//! Restarts one member without risking the quorum, for `rolling-restart` and for a site's installer.

pub mod next_start;

use crate::leader::fetch_from_leader;
use crate::{CliError, long_work, print};
use api::cluster::{CanLose, Leadership, Member, Status, Transfer};
use api::history::HistoryStatus;
use client::{Client, Repeat};
use std::time::{Duration, Instant};
use triage::evidence::storage;

/// The time between two checks of a condition that the command waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long one request to one node may take.
const REQUEST_LIMIT: Duration = Duration::from_secs(3);

/// Restarts one member safely, and returns the seconds from the restart until the node was back.
///
/// `restart` is called once the cluster can lose the node, the node would start again, and it has handed over any
/// leadership. `timeout` applies to each wait separately.
pub async fn restart_member(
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
pub async fn transfer_leadership(client: &Client, old_leader: &str) -> Result<(), String> {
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
pub async fn can_lose(client: &Client, node: &str) -> Result<(), String> {
    let path = format!("/api/cluster/can_lose?node={}", program::percent_encode(node));
    let verdict: CanLose = client.with_deadline(REQUEST_LIMIT).get(&path).await.map_err(|e| e.to_string())?;
    if verdict.can_lose { Ok(()) } else { Err(verdict.why) }
}

/// Asks the leader whether the node with this status has caught up with the log. The error says what is missing.
pub async fn has_caught_up(client: &Client, node: &Status) -> Result<(), String> {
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
