//! IO. What wakes the daemon between two full rounds: a check-in at every node once a second, and the exit of
//! a local process.
//!
//! A *check-in* is a small request in which the daemon announces itself to a node, and gets a summary of the node's
//! state. Neither a check-in nor an exit is evidence for a repair. They only make the daemon observe the cluster
//! sooner.
//!
//! A check-in also carries this daemon's *holds* (operators' pauses and take-overs) and its incidents. The nodes pass both
//! on to the other daemons and to the monitor, even without a quorum.
//!
//! The daemon's loop has two signals. `wake` starts a round at once. `suspicion` makes rounds follow every second for a
//! while.

use super::relay::Relay;
use crate::status::{PublishedStatus, Shared};
use api::check_in::CheckInAnswer;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{Interest, unix::AsyncFd};
use tokio::task::JoinHandle;

/// The time between two check-ins at a node.
const CHECK_IN_EVERY: Duration = Duration::from_secs(1);
/// The largest answer to a check-in.
const MAX_ANSWER_BYTES: usize = 256 * 1024;

/// Runs one check-in task for each node, and starts and stops tasks as members come and go. With `wakes_on_trouble`, a
/// sign of trouble in an answer makes the daemon observe sooner.
pub fn start(relay: &Relay, shared: &Arc<Shared>, wakes_on_trouble: bool) {
    let mut relay = relay.clone();
    let shared = shared.clone();
    tokio::spawn(async move {
        let mut running = BTreeMap::<String, JoinHandle<()>>::new();
        loop {
            let nodes: Vec<String> = relay.nodes.borrow_and_update().keys().cloned().collect();

            // Stop the tasks of the nodes that have left, and forget their answers.
            for (_, task) in running.iter().filter(|(node, _)| !nodes.contains(node)) {
                task.abort();
            }
            running.retain(|node, _| nodes.contains(node));
            shared.published.write().answers.retain(|node, _| nodes.contains(node));

            for node in nodes {
                running
                    .entry(node)
                    .or_insert_with_key(|node| spawn_task(node, &relay, &shared, wakes_on_trouble));
            }

            if relay.nodes.changed().await.is_err() {
                return;
            }
        }
    });
}

/// Spawns the task that checks in at one node, and sends it the conditions of this host's programs.
fn spawn_task(node: &str, relay: &Relay, shared: &Arc<Shared>, wakes_on_trouble: bool) -> JoinHandle<()> {
    let checking_in = check_in_at(node.to_owned(), relay.clone(), shared.clone(), wakes_on_trouble);
    let sending = super::conditions::send_statements_to(node.to_owned(), relay.clone(), shared.clone());
    tokio::spawn(async {
        tokio::join!(checking_in, sending);
    })
}

/// Checks in at one node for ever, publishes each answer, and signals the daemon's loop if an answer calls for that.
async fn check_in_at(node: String, relay: Relay, shared: Arc<Shared>, wakes_on_trouble: bool) {
    let mut ticks = tokio::time::interval(CHECK_IN_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut previous: Option<CheckInAnswer> = None;
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shared.check_in_now.notified() => {}
        }
        let check_in = shared.published.read().next_check_in();
        let answer = relay.check_in(&node, &check_in).await;

        let mut published = shared.published.write();
        let is_member = !published.non_members.contains(&node);
        if brings_new_hold_or_maintenance(answer.as_ref(), previous.as_ref(), &published) {
            // The daemon must learn of the change at once, because the nodes may be about to be stopped.
            shared.wake.notify_one();
        } else if wakes_on_trouble && is_suspicious(answer.as_ref(), previous.as_ref(), is_member) {
            shared.suspicion.notify_one();
        }

        previous.clone_from(&answer);
        published.note_check_in(&node, answer);
    }
}

/// Whether the answer has a hold or a change of maintenance that the daemon does not know yet. An answer that repeats the
/// node's previous one does not count, so that the same change wakes the loop only once.
fn brings_new_hold_or_maintenance(
    answer: Option<&CheckInAnswer>,
    previous: Option<&CheckInAnswer>,
    published: &PublishedStatus,
) -> bool {
    let Some(answer) = answer else { return false };
    let holds = answer.holds();

    let is_repeated = previous.is_some_and(|previous| {
        previous.holds() == holds
            && previous.pauses == answer.pauses
            && previous.maintenance == answer.maintenance
    });
    if is_repeated {
        return false;
    }

    let has_new_pause = answer.pauses.as_ref().is_some_and(|pauses| !published.pauses.includes(pauses));
    has_new_pause || !published.holds.includes(&holds) || answer.maintenance != published.maintenance
}

/// Whether a check-in suggests that something is wrong. `None` stands for a check-in that got no answer.
fn is_suspicious(answer: Option<&CheckInAnswer>, previous: Option<&CheckInAnswer>, is_member: bool) -> bool {
    // The node has restarted, is in another cluster or term, or has begun or ceased to answer.
    let boot_cluster_and_term =
        |answer: &CheckInAnswer| (answer.boot_nonce.clone(), answer.cluster_id.clone(), answer.term);
    if answer.map(boot_cluster_and_term) != previous.map(boot_cluster_and_term) {
        return true;
    }

    // Lasting silence and reported trouble matter only for a member.
    is_member && answer.is_none_or(|answer| answer.trouble.is_some())
}

/// Reads an answer of bounded size.
pub(crate) async fn read<T: DeserializeOwned>(answer: reqwest::Response) -> Option<T> {
    let body = client::body::read(answer, MAX_ANSWER_BYTES).await.ok()?;
    serde_json::from_slice(&body).ok()
}

/// Wakes the daemon when this process exits. If it can't be watched, the next check-in notices.
pub async fn wake_on_exit(pid: u32, shared: Arc<Shared>) {
    let handle = i32::try_from(pid)
        .ok()
        .and_then(Pid::from_raw)
        .and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
    // SAFETY: the `AsyncFd` owns the descriptor, which stays open and the same until it is dropped.
    #[allow(unsafe_code)]
    let watched = handle.map(|handle| unsafe { AsyncFd::register_with_interest(handle, Interest::READABLE) });
    if let Some(Ok(process)) = watched
        && process.readable().await.is_ok()
    {
        shared.signals.lock().note_own_sign(std::time::Instant::now());
        shared.wake.notify_one();
    }
}
