//! IO. What wakes the daemon between two full rounds: a check-in at every node once a second, the exit of a
//! local process, and the monitor's event stream.
//!
//! None of these is evidence. They only make the daemon look.
//!
//! A check-in also carries the pause and this daemon's incidents. The nodes pass both on to other daemons and to
//! the monitor, which needs no quorum.

use crate::config::Config;
use crate::error::RecoveryError;
use crate::status::Shared;
use api::cluster::{Health, HealthStatus};
use api::service::CheckedIn;
use client::http::{Access, scheme};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{Interest, unix::AsyncFd};

/// Between two probes of a node, and the longest that one may take.
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// The largest answer to a probe, and the longest line of the monitor's stream that is read.
const MAX_ANSWER_BYTES: usize = 256 * 1024;
/// Between two attempts to open the monitor's stream.
const RECONNECT: Duration = Duration::from_secs(5);
/// The monitor sends a keep-alive every 10 s.
const STREAM_SILENCE: Duration = Duration::from_secs(30);

/// Probes every node for as long as the runtime lives. A dry run does not check in: it repairs nothing.
pub fn start(config: &Config, shared: &Arc<Shared>, wakes: bool, dry_run: bool) -> Result<(), RecoveryError> {
    let setup = |why: String| RecoveryError::Setup { what: "probes", why };
    let access = Access::from_flags(config.token_file.as_deref(), config.ca_path.as_deref())
        .map_err(|e| setup(e.to_string()))?;
    let http = access.builder(config.enable_tls).map_err(|e| setup(e.to_string()))?;
    let http = http
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .timeout(PROBE_EVERY)
        .build()
        .map_err(|e| setup(e.to_string()))?;
    for node in &config.nodes {
        let url = format!("{}://{}", scheme(config.enable_tls), node.address());
        let probe = Probe {
            node: node.id.clone(),
            url,
            http: http.clone(),
            access: access.clone(),
            shared: shared.clone(),
            dry_run,
        };
        tokio::spawn(probe.run(wakes));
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

struct Probe {
    node: String,
    url: String,
    http: reqwest::Client,
    access: Access,
    shared: Arc<Shared>,
    dry_run: bool,
}

impl Probe {
    async fn run(self, wakes: bool) {
        let mut ticks = tokio::time::interval(PROBE_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut before = None;
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = self.shared.check_in_now.notified() => {}
            }
            let answer = self.ask().await;
            let mut published = self.shared.published.write();
            let now = answer.as_ref().map(|a| (a.boot_nonce.clone(), a.cluster_id.clone(), a.term));
            let has_changed = std::mem::replace(&mut before, now.clone()) != now;
            let is_troubled = answer.as_ref().is_none_or(|answer| answer.trouble.is_some());
            if answer.as_ref().is_some_and(|answer| answer.pause > published.check_in.pause) {
                self.shared.wake.notify_one();
            } else if wakes && (has_changed || (is_troubled && !published.non_members.contains(&self.node))) {
                self.shared.suspicion.notify_one();
            }
            published.probes.insert(self.node.clone(), answer);
        }
    }

    /// A node of an earlier release has no check-in, and is asked for its health instead.
    async fn ask(&self) -> Option<CheckedIn> {
        if !self.dry_run {
            let check_in = self.shared.published.read().check_in.clone();
            let request = self.http.post(format!("{}/api/admin/check_in", self.url)).json(&check_in);
            let answer = self.access.authorize(request).send().await.ok()?;
            let is_known = answer.status().is_success();
            // Read in either case, so that the connection is kept.
            let checked_in = read(answer).await;
            if is_known {
                return checked_in;
            }
        }
        let request = self.access.authorize(self.http.get(format!("{}/api/health", self.url)));
        let health: Health = read(request.send().await.ok()?).await?;
        let trouble = (health.status != HealthStatus::Ok).then(|| health.status.as_str().to_owned());
        Some(CheckedIn { trouble, ..CheckedIn::default() })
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
