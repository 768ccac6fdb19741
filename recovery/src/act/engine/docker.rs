//! A client of Docker's API, over its Unix socket. Podman serves the same API.

use super::{EngineReport, Order};
use api::last_words::Exit;
use jiff::Timestamp;
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::path::PathBuf;

/// The base URL. It names no API version, because no single version is supported by all engines. Each engine then uses
/// its own version.
const API: &str = "http://localhost";
/// How long a stuck process may take to end before it is killed, seconds.
const GRACE_SECONDS: u64 = 10;

/// The most that is read of a container's last line.
const MAX_LOG_BYTES: usize = 64 << 10;

/// A failed health check counts as timed out if it took at least this long (`holdfast health` waits for 3 s). A check
/// that fails sooner got an answer, or is set up wrongly.
const CHECK_TIMED_OUT_AFTER: jiff::SignedDuration = jiff::SignedDuration::from_secs(2);

/// A node in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Docker {
    pub socket: PathBuf,
    /// Name or id of the container.
    pub container: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerInspection {
    state: State,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct State {
    status: String,
    running: bool,
    paused: bool,
    #[serde(rename = "OOMKilled")]
    oom_killed: bool,
    pid: i32,
    exit_code: i32,
    error: String,
    started_at: String,
    finished_at: String,
    /// Left unparsed until it is needed, because its format differs between engines.
    health: serde_json::Value,
}

/// A container's last health checks, oldest first.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Health {
    status: String,
    log: Vec<HealthCheck>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HealthCheck {
    start: Timestamp,
    end: Timestamp,
    exit_code: i32,
}

impl Docker {
    pub(super) async fn inspect(&self) -> Result<EngineReport, String> {
        let found: ContainerInspection = self.ask(Method::GET, "json").await?;
        found.state.to_report(&self.container)
    }

    /// How the container has ended.
    pub(super) async fn last_exit(&self) -> Option<Exit> {
        let found: ContainerInspection = self.ask(Method::GET, "json").await.ok()?;
        let mut exit = found.state.exit();
        if exit.is_own_failure() && exit.last_error.is_none() {
            exit.quote(&self.last_error_line().await.unwrap_or_default());
        }
        Some(exit)
    }

    /// The last line of the container's output; `None` if its logging driver does not support reading.
    async fn last_error_line(&self) -> Option<String> {
        let response = self.send(Method::GET, "logs?stderr=true&stdout=true&tail=1").await.ok()?;
        Some(text_of_log(&client::body::read(response, MAX_LOG_BYTES).await.ok()?))
    }

    /// Whether the container's own health checks time out. No proxy lies between them and the node.
    pub async fn is_silent_inside(&self) -> bool {
        let found =
            tokio::time::timeout(super::INSPECT_LIMIT, self.ask::<ContainerInspection>(Method::GET, "json"))
                .await;
        matches!(found, Ok(Ok(found)) if found.state.checks_time_out())
    }

    /// Asks the engine to start or restart the container, and returns the pid. Returns
    /// `None` if something else, such as the restart policy, has just started the container.
    pub(super) async fn order(&self, order: Order) -> Result<Option<u32>, String> {
        if order == Order::Restart {
            // Unpause first, because a paused container can't be restarted. If it is not paused, the error is harmless.
            let _ = self.send(Method::POST, "unpause").await;
            self.send(Method::POST, &format!("restart?t={GRACE_SECONDS}")).await?;
        } else if self.send(Method::POST, "start").await?.status() == StatusCode::NOT_MODIFIED {
            return Ok(None);
        }

        let inspection: ContainerInspection = self.ask(Method::GET, "json").await?;
        if inspection.state.running {
            Ok(Some(inspection.state.pid.unsigned_abs()))
        } else {
            Err(format!("it ended again: {}", inspection.state.describe_end()))
        }
    }

    /// Sends a request about the container, and parses the JSON answer.
    async fn ask<T: DeserializeOwned>(&self, method: Method, path: &str) -> Result<T, String> {
        let response = self.send(method, path).await?;
        client::body::json(response).await.map_err(|e| format!("docker: {}", program::error_chain(&e)))
    }

    async fn send(&self, method: Method, path: &str) -> Result<reqwest::Response, String> {
        let failed = |e: reqwest::Error| {
            format!("docker, asked through {}: {}", self.socket.display(), program::error_chain(&e))
        };
        let http = client::http::builder().unix_socket(self.socket.clone()).build().map_err(failed)?;
        let url = format!("{API}/containers/{}/{path}", self.container);
        let response = http.request(method, url).send().await.map_err(failed)?;
        match response.status() {
            // Not modified: it was started already.
            status if status.is_success() || status == StatusCode::NOT_MODIFIED => Ok(response),
            StatusCode::NOT_FOUND => Err(format!("docker has no container {}", self.container)),
            _ => Err(format!("docker: {}", client::body::refusal(response).await)),
        }
    }
}

/// Extracts the text from a container's log. Unless the container has a terminal, the log comes in frames: the stream's
/// number, three zeros, a length and the text.
fn text_of_log(mut log: &[u8]) -> String {
    let mut text = Vec::new();
    while let [0..=2, 0, 0, 0, a, b, c, d, rest @ ..] = log {
        let length = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
        let (frame, later) = rest.split_at(length.min(rest.len()));
        text.extend_from_slice(frame);
        log = later;
    }
    text.extend_from_slice(log);
    String::from_utf8_lossy(&text).into_owned()
}

impl State {
    fn exit(&self) -> Exit {
        let mut exit = Exit::of_container(self.exit_code);
        exit.out_of_memory = self.oom_killed;
        exit.quote(&self.error);
        exit
    }

    /// Translates Docker's state into a report. Fails for a container that was never started.
    fn to_report(&self, container: &str) -> Result<EngineReport, String> {
        let time = |text: &str| text.parse::<Timestamp>().ok().filter(|at| at.as_second() > 0);
        let began = time(&self.started_at);
        if self.paused || self.status == "paused" {
            return Ok(EngineReport::Paused { pid: self.pid });
        }
        if self.running && self.status != "restarting" {
            return Ok(EngineReport::Running { pid: Some(self.pid) });
        }
        let why = format!("docker: {container} {}", self.describe_end());
        match (&*self.status, began) {
            ("removing" | "stopping", _) => Ok(EngineReport::Stopped { at: None, why }),
            (_, None) => Err(format!("docker: {container} was never started: start it once")),
            // A node that is asked to stop ends with 0, and a crash never does.
            ("exited" | "stopped", _) if self.exit_code == 0 => {
                Ok(EngineReport::Stopped { at: time(&self.finished_at), why })
            }
            _ => Ok(EngineReport::Exited { began, why }),
        }
    }

    /// Whether the container is unhealthy, and its last two health checks timed out.
    fn checks_time_out(&self) -> bool {
        let Ok(health) = Health::deserialize(&self.health) else { return false };
        let timed_out = |check: &HealthCheck| {
            check.exit_code != 0 && check.end.duration_since(check.start) >= CHECK_TIMED_OUT_AFTER
        };
        health.status == "unhealthy"
            && health.log.last_chunk::<2>().is_some_and(|last| last.iter().all(timed_out))
    }

    /// Describes how the container ended, in words that follow its name.
    fn describe_end(&self) -> String {
        let memory = if self.oom_killed { ", by the OOM killer" } else { "" };
        let error = if self.error.is_empty() { String::new() } else { format!(": {}", self.error) };
        format!("is {} (exit code {}{memory}) since {}{error}", self.status, self.exit_code, self.finished_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::RecoveryError;
    use serde_json::json;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    fn seen(state: serde_json::Value) -> Result<EngineReport, String> {
        let mut whole = json!({"Status": "exited", "StartedAt": "2026-01-01T10:00:00.123456789Z",
            "FinishedAt": "2026-01-01T11:00:00+01:00", "Pid": 0, "ExitCode": 137});
        whole.as_object_mut().unwrap().extend(state.as_object().unwrap().clone());
        serde_json::from_value::<State>(whole).unwrap().to_report("n1")
    }

    #[test]
    fn what_ended_with_zero_was_stopped_and_all_else_crashed() {
        let running = json!({"Status": "running", "Running": true, "Pid": 7});
        assert_eq!(seen(running), Ok(EngineReport::Running { pid: Some(7) }));
        let paused = json!({"Status": "paused", "Running": true, "Paused": true, "Pid": 7});
        assert_eq!(seen(paused), Ok(EngineReport::Paused { pid: 7 }));
        assert!(matches!(seen(json!({"ExitCode": 0})), Ok(EngineReport::Stopped { at: Some(_), .. })));
        for crash in [
            json!({}),
            json!({"ExitCode": 1, "OOMKilled": true}),
            json!({"Status": "restarting", "Running": true, "ExitCode": 0}),
            json!({"Status": "dead"}),
        ] {
            assert!(
                matches!(seen(crash.clone()), Ok(EngineReport::Exited { began: Some(_), .. })),
                "{crash}"
            );
        }
        let new = json!({"Status": "created", "ExitCode": 0, "StartedAt": "0001-01-01T00:00:00Z"});
        assert!(seen(new).unwrap_err().contains("never started"));
    }

    #[test]
    fn a_container_says_how_it_ended() {
        let exit = State::deserialize(json!({"ExitCode": 137, "OOMKilled": true})).unwrap().exit();
        assert!(exit.out_of_memory && exit.signal == Some(9), "{exit:?}");
        assert_eq!(text_of_log(b"\x02\0\0\0\0\0\0\x03no \x02\0\0\0\0\0\0\x04disk"), "no disk");
        assert_eq!(text_of_log(b"from a terminal"), "from a terminal");
    }

    #[test]
    fn only_health_checks_that_time_out_show_a_hang() {
        for (status, seconds, hangs) in
            [("unhealthy", 3, true), ("unhealthy", 0, false), ("starting", 3, false)]
        {
            let end = format!("2026-01-01T11:00:0{seconds}.1+01:00");
            let check = json!({"Start": "2026-01-01T10:00:00Z", "End": end, "ExitCode": 2});
            let state =
                State::deserialize(json!({"Health": {"Status": status, "Log": [check, check]}})).unwrap();
            assert_eq!(state.checks_time_out(), hangs, "{status} after {seconds} s");
        }
        assert!(!State::default().checks_time_out());
    }

    /// An engine that refuses old versions of the API, as Docker 29 does, and answers a start with this status.
    async fn start_with(status: StatusCode) -> Result<Option<u32>, RecoveryError> {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("docker.sock");
        let looks = Arc::new(AtomicBool::new(false));
        let inspect = async move || {
            axum::Json(
                serde_json::json!({"State": {"Status": "exited", "ExitCode": 137, "Pid": 7, "Running": looks.swap(true, Ordering::Relaxed), "StartedAt": "2026-01-01T00:00:00Z"}}),
            )
        };
        let engine = axum::Router::new()
            .route("/containers/c/json", axum::routing::get(inspect))
            .route("/containers/c/start", axum::routing::post(async move || status))
            .fallback(async || StatusCode::BAD_REQUEST);
        tokio::spawn(axum::serve(tokio::net::UnixListener::bind(&socket).unwrap(), engine).into_future());
        crate::act::engine::Engine::Docker(Docker { socket, container: "c".into() })
            .start("n1")
            .await
            .map(|started| started.pid)
    }

    #[tokio::test]
    async fn a_container_is_started_at_any_api_version_and_only_our_own_start_counts() {
        assert_eq!(start_with(StatusCode::NO_CONTENT).await.unwrap(), Some(7));
        assert!(matches!(start_with(StatusCode::NOT_MODIFIED).await, Err(RecoveryError::NotStarted { .. })));
    }
}
