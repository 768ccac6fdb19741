//! IO. The monitor, as the daemon uses it: its verdict is passed on to operators, and its findings wake the daemon.
//!
//! Invariant: no repair depends on what the monitor says, and a silent monitor is no evidence about the cluster.

use crate::config::Config;
use crate::error::RecoveryError;
use crate::status::Shared;
use client::http::Access;
use std::sync::Arc;
use std::time::Duration;
use triage::verdict::MonitorAnswer;

/// How long an observation waits for the monitor's verdict.
const ANSWER_LIMIT: Duration = Duration::from_millis(500);
/// The longest line of the monitor's stream that is read.
const MAX_LINE_BYTES: usize = 256 * 1024;
/// How long the check of the monitor waits for its verdict.
const CHECK_LIMIT: Duration = Duration::from_secs(5);
/// The pause between two attempts to open the monitor's stream.
const RECONNECT_DELAY: Duration = Duration::from_secs(5);
/// How long the stream may be silent before it is reopened. The monitor sends a keep-alive every 10 s.
const STREAM_SILENCE: Duration = Duration::from_secs(30);

/// A client of the configured monitor. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Monitor {
    http: reqwest::Client,
    access: Access,
    url: String,
}

/// Why the monitor is of no use to the daemon.
pub(crate) struct MonitorFault {
    pub(crate) why: String,
    pub(crate) kind: MonitorFaultKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MonitorFaultKind {
    /// The monitor answered with a 4xx status, or a certificate was not accepted.
    Refusal,
    /// The monitor answers, but reaches no node.
    Blind,
    Other,
}

impl MonitorFault {
    /// A fault for which there is no HTTP status. Only the error's text shows whether a certificate was not accepted.
    fn from_error(why: String) -> MonitorFault {
        let is_refusal = program::certificate_fault(&why).is_some();
        MonitorFault::unanswered(why, is_refusal)
    }

    /// The daemon got no verdict.
    fn unanswered(why: String, is_refusal: bool) -> MonitorFault {
        MonitorFault {
            why,
            kind: if is_refusal { MonitorFaultKind::Refusal } else { MonitorFaultKind::Other },
        }
    }
}

impl Monitor {
    /// None if the config names no monitor.
    pub fn new(config: &Config) -> Result<Option<Monitor>, RecoveryError> {
        let Some(url) = &config.monitor_url else { return Ok(None) };
        let setup_error = |why: String| RecoveryError::Setup { what: "client of the monitor", why };
        let ca = config.monitor_ca_path.as_deref().or(config.ca_path.as_deref());
        let access = Access::load(config.monitor_token_file.as_deref(), None, ca)
            .map_err(|e| setup_error(e.to_string()))?;
        let http = access.builder(url.starts_with("https://")).map_err(|e| setup_error(e.to_string()))?;
        let http = http.no_proxy().redirect(reqwest::redirect::Policy::none()).read_timeout(STREAM_SILENCE);
        let http = http.build().map_err(|e| setup_error(e.to_string()))?;
        Ok(Some(Monitor { http, access, url: url.trim_end_matches('/').to_owned() }))
    }

    fn get(&self, path: &str) -> reqwest::RequestBuilder {
        self.access.authorize(self.http.get(format!("{}{path}", self.url)))
    }

    /// Checks that the monitor gives a verdict on this cluster. It waits longer for the answer than `ask` does.
    pub(crate) async fn check_usable(&self, cluster_id: Option<String>) -> Result<(), MonitorFault> {
        let sent = self.get("/api/incidents").timeout(CHECK_LIMIT).send().await;
        let answer =
            sent.map_err(|error| MonitorFault::from_error(program::error_chain(&error.without_url())))?;
        let status = answer.status();
        if !status.is_success() {
            return Err(MonitorFault::unanswered(
                format!("the answer was {status}"),
                status.is_client_error(),
            ));
        }
        let read = client::body::json::<MonitorAnswer>(answer).await;
        let answer = read.map_err(|_| MonitorFault::from_error("the answer is not a monitor's".into()))?;

        let Some(id) = cluster_id else { return Ok(()) };
        if answer.is_blind() {
            let why = "that monitor gets no report from any node".to_owned();
            return Err(MonitorFault { why, kind: MonitorFaultKind::Blind });
        }
        // The monitor knows why it sees no node, and the daemon passes that on as an incident.
        if answer.sees_no_cluster() {
            return Ok(());
        }

        // Check that the verdict is fresh, and about this cluster. The clusters are compared by id, not by address.
        let no_addresses: &[String] = &[];
        match answer.verdict_on(&[id], no_addresses) {
            Ok(_) => Ok(()),
            Err(why) => Err(MonitorFault::from_error(format!("that monitor {why}"))),
        }
    }

    /// Fetches the monitor's verdict. Returns `None` if no readable answer arrives in time.
    pub async fn ask(&self) -> Option<MonitorAnswer> {
        client::body::json(self.get("/api/incidents").timeout(ANSWER_LIMIT).send().await.ok()?).await.ok()
    }
}

/// Makes the daemon observe more often whenever the monitor's count of problems changes. The monitor sees problems that
/// no single node does, such as checksums that differ.
pub async fn follow(monitor: Monitor, shared: Arc<Shared>) {
    // The monitor sends the count as text for its pages, such as "(1)". An empty text means no problems.
    let mut last_problems = serde_json::Value::from("");
    loop {
        if let Ok(stream) = monitor.get("/api/stream?page=plain").send().await {
            read_stream(stream, &mut last_problems, &shared).await;
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

/// Reads the monitor's server-sent events, and signals the main loop whenever the count of problems changes. Returns when
/// the stream ends or fails, or when a line is too long.
async fn read_stream(mut stream: reqwest::Response, last_problems: &mut serde_json::Value, shared: &Shared) {
    let mut pending = Vec::new();
    while pending.len() <= MAX_LINE_BYTES
        && let Ok(Some(chunk)) = stream.chunk().await
    {
        pending.extend_from_slice(&chunk);

        // A chunk may end in the middle of a line, which then waits for the next chunk.
        let complete_bytes = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let lines = pending[..complete_bytes].split(|byte| *byte == b'\n');
        for problems in lines.filter_map(problems_in) {
            if problems != *last_problems {
                *last_problems = problems;
                shared.suspicion.notify_one();
            }
        }
        pending.drain(..complete_bytes);
    }
}

/// The count of problems in a line such as `data: {"problems": "(1)"}`. Returns `None` for any other line.
fn problems_in(line: &[u8]) -> Option<serde_json::Value> {
    let event: serde_json::Value = serde_json::from_slice(line.strip_prefix(b"data:")?).ok()?;
    event.get("problems").cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the check finds if the monitor sees no node, and has this state of the service and an incident with this cause.
    async fn fault_of_monitor_without_nodes(state: &str, cause: triage::Cause) -> Option<MonitorFaultKind> {
        let answer = serde_json::json!({"service": {"state": state, "headline": ""}, "cluster_ids": [],
            "incidents": [{"cause": cause, "nodes": [], "severity": "warning", "summary": "", "evidence": [],
                "instruction": "", "needs_operator": true}]});
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let verdict = move || std::future::ready(axum::Json(answer.clone()));
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(verdict)).into_future());

        let http = client::http::marked().no_proxy().build().unwrap();
        let monitor = Monitor { http, access: Access::default(), url };
        monitor.check_usable(Some("a cluster".into())).await.err().map(|fault| fault.kind)
    }

    #[tokio::test]
    async fn a_monitor_that_sees_no_node_fails_the_check_unless_the_daemon_passes_its_reason_on() {
        let shut_out = fault_of_monitor_without_nodes("unknown", triage::Cause::Unreachable).await;
        assert_eq!(shut_out, Some(MonitorFaultKind::Blind));
        let rejected = fault_of_monitor_without_nodes("not_serving", triage::Cause::Crashed).await;
        assert_eq!(rejected, Some(MonitorFaultKind::Blind));
        assert_eq!(fault_of_monitor_without_nodes("unknown", triage::Cause::TokenRefused).await, None);
    }

    #[tokio::test]
    async fn a_new_problem_in_the_monitors_stream_raises_a_suspicion() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let stream = || async { "event: round\ndata: {\"problems\": \"(1)\"}\n\n" };
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(stream)).into_future());
        let shared = Arc::new(Shared::new(Default::default(), crate::metrics::Metrics::new().unwrap()));
        let http = client::http::marked().no_proxy().build().unwrap();
        tokio::spawn(follow(Monitor { http, access: Access::default(), url }, shared.clone()));
        tokio::time::timeout(STREAM_SILENCE, shared.suspicion.notified()).await.expect("a suspicion");
    }
}
