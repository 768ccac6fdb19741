//! IO. What wakes the daemon between two full rounds: a check-in at every node once a second, the exit of a
//! local process, and the monitor's event stream.
//!
//! None of these is evidence. They only make the daemon look.
//!
//! A check-in also carries the holds and this daemon's incidents. The nodes pass both on to other daemons and to
//! the monitor, which needs no quorum.

use super::relay::Relay;
use crate::config::Config;
use crate::error::RecoveryError;
use crate::status::Shared;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{Interest, unix::AsyncFd};

/// Between two probes of a node.
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// The largest answer to a probe, and the longest line of the monitor's stream that is read.
const MAX_ANSWER_BYTES: usize = 256 * 1024;
/// Between two attempts to open the monitor's stream.
const RECONNECT: Duration = Duration::from_secs(5);
/// The monitor sends a keep-alive every 10 s.
const STREAM_SILENCE: Duration = Duration::from_secs(30);

/// Probes every node for as long as the runtime lives.
pub fn start(config: &Config, relay: &Relay, shared: &Arc<Shared>, wakes: bool) -> Result<(), RecoveryError> {
    let setup = |why: String| RecoveryError::Setup { what: "probes", why };
    for node in relay.urls.keys() {
        tokio::spawn(probe(node.clone(), relay.clone(), shared.clone(), wakes));
    }
    if let Some(url) = config.monitor_url.as_ref().filter(|_| wakes) {
        let http = client::http::marked()
            .no_proxy()
            .read_timeout(STREAM_SILENCE)
            .build()
            .map_err(|e| setup(e.to_string()))?;
        tokio::spawn(follow_monitor(
            http,
            format!("{}/api/stream?page=plain", url.trim_end_matches('/')),
            shared.clone(),
        ));
    }
    Ok(())
}

async fn probe(node: String, relay: Relay, shared: Arc<Shared>, wakes: bool) {
    let mut ticks = tokio::time::interval(PROBE_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut before, mut holds_before) = (None, None);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shared.check_in_now.notified() => {}
        }
        let check_in = shared.published.read().next_check_in();
        let answer = relay.check_in(&relay.urls[&node], &check_in).await;
        let mut published = shared.published.write();
        let told = answer.as_ref().map(|answer| &answer.checked_in);
        let now = told.map(|told| (told.boot_nonce.clone(), told.cluster_id.clone(), told.term));
        let has_changed = std::mem::replace(&mut before, now.clone()) != now;
        let is_troubled = told.is_none_or(|told| told.trouble.is_some());
        // The daemon has to know of a hold, or of maintenance, before the nodes stop answering.
        let holds = answer.as_ref().map(|answer| (answer.holds(), answer.maintenance));
        let is_news = holds.as_ref().is_some_and(|(holds, maintenance)| {
            !published.holds.includes(holds) || *maintenance != published.maintenance
        });
        if std::mem::replace(&mut holds_before, holds) != holds_before && is_news {
            shared.wake.notify_one();
        } else if wakes && (has_changed || (is_troubled && !published.non_members.contains(&node))) {
            shared.suspicion.notify_one();
        }
        published.note_probe(&node, answer);
    }
}

/// Reads an answer of bounded size.
pub(crate) async fn read<T: DeserializeOwned>(answer: reqwest::Response) -> Option<T> {
    let body = client::body::read(answer, MAX_ANSWER_BYTES).await.ok()?;
    serde_json::from_slice(&body).ok()
}

/// Wakes the daemon when this process exits. If it can't be watched, the next probe notices.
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

/// Raises a suspicion whenever the monitor's count of problems changes. It sees what no single node does, such
/// as checksums that differ.
async fn follow_monitor(http: reqwest::Client, url: String, shared: Arc<Shared>) {
    let mut problems = serde_json::Value::from("");
    loop {
        if let Ok(mut stream) = http.get(&url).send().await {
            let mut pending = Vec::new();
            while pending.len() <= MAX_ANSWER_BYTES
                && let Ok(Some(chunk)) = stream.chunk().await
            {
                pending.extend_from_slice(&chunk);
                let whole = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
                let lines = pending[..whole].split(|byte| *byte == b'\n');
                let rounds = lines.filter_map(|line| {
                    serde_json::from_slice::<serde_json::Value>(line.strip_prefix(b"data:")?).ok()
                });
                for now in rounds.filter_map(|round| round.get("problems").cloned()) {
                    if std::mem::replace(&mut problems, now) != problems {
                        shared.suspicion.notify_one();
                    }
                }
                pending.drain(..whole);
            }
        }
        tokio::time::sleep(RECONNECT).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_new_problem_in_the_monitors_stream_raises_a_suspicion() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let stream = || async { "event: round\ndata: {\"problems\": \"(1)\"}\n\n" };
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(stream)).into_future());
        let shared = Arc::new(Shared::new(Default::default(), crate::metrics::Metrics::new().unwrap()));
        tokio::spawn(follow_monitor(client::http::marked().no_proxy().build().unwrap(), url, shared.clone()));
        tokio::time::timeout(STREAM_SILENCE, shared.suspicion.notified()).await.expect("a suspicion");
    }
}
