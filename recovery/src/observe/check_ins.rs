//! IO. What wakes the daemon between two full rounds: a check-in at every node once a second, and the exit of
//! a local process.
//!
//! A *check-in* is a small request in which the daemon announces itself to a node, and gets a summary of the node's
//! state. Neither a check-in nor an exit is evidence for a repair. They only make the daemon observe the cluster
//! sooner.
//!
//! A check-in also carries the holds and this daemon's incidents. The nodes pass both on to the other daemons and to
//! the monitor, even without a quorum.

use super::relay::Relay;
use crate::status::Shared;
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
            running.iter().filter(|(node, _)| !nodes.contains(node)).for_each(|(_, task)| task.abort());
            running.retain(|node, _| nodes.contains(node));
            shared.published.write().answers.retain(|node, _| nodes.contains(node));

            for node in nodes {
                let begin = |node: &String| {
                    let checking_in =
                        check_in_at(node.clone(), relay.clone(), shared.clone(), wakes_on_trouble);
                    let sending =
                        super::conditions::send_statements_to(node.clone(), relay.clone(), shared.clone());
                    tokio::spawn(async {
                        tokio::join!(checking_in, sending);
                    })
                };
                running.entry(node).or_insert_with_key(begin);
            }

            if relay.nodes.changed().await.is_err() {
                return;
            }
        }
    });
}

/// Checks in at one node for ever, publishes each answer, and wakes the daemon's loop if an answer calls for that.
async fn check_in_at(node: String, relay: Relay, shared: Arc<Shared>, wakes_on_trouble: bool) {
    let mut ticks = tokio::time::interval(CHECK_IN_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut previous_identity = None;
    let mut previous_holds = None;
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shared.check_in_now.notified() => {}
        }
        let check_in = shared.published.read().next_check_in();
        let answer = relay.check_in(&node, &check_in).await;

        // A restart, another cluster, a new term, reported trouble and silence are all reasons for suspicion.
        let mut published = shared.published.write();
        let identity =
            answer.as_ref().map(|answer| (answer.boot_nonce.clone(), answer.cluster_id.clone(), answer.term));
        let has_identity_changed = identity != previous_identity;
        previous_identity = identity;
        let is_troubled = answer.as_ref().is_none_or(|answer| answer.trouble.is_some());
        let is_suspicious = has_identity_changed || (is_troubled && !published.non_members.contains(&node));

        // A hold or a change of maintenance that the daemon does not know yet wakes the loop at once, because the
        // daemon must learn of it before the nodes stop answering. The same answer wakes the loop only once.
        let holds = answer.as_ref().map(|answer| (answer.holds(), answer.maintenance));
        let is_news = holds.as_ref().is_some_and(|(holds, maintenance)| {
            !published.holds.includes(holds) || *maintenance != published.maintenance
        });
        let have_holds_changed = holds != previous_holds;
        previous_holds = holds;

        if have_holds_changed && is_news {
            shared.wake.notify_one();
        } else if wakes_on_trouble && is_suspicious {
            shared.suspicion.notify_one();
        }
        published.note_check_in(&node, answer);
    }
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
        shared.wake.notify_one();
    }
}
