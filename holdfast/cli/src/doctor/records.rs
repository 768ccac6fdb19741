//! Fetches the monitor's incidents and the recovery daemon's audit for the archive.
//!
//! If a program gives no records, the archive gets a file `no-answer.txt` that says why.

use crate::repair::DaemonArgs;
use cli_base::monitor::MonitorArgs;
use reqwest::Method;
use serde_json::Value;
use triage::evidence::daemon_api::DaemonHealth;

/// A file of the archive: its name and its text.
pub type NamedText = (&'static str, String);

/// Returns the files with the incidents of the last week and the report on the last day. An error in `monitor` says why
/// there is no monitor to ask.
pub async fn monitor_files(monitor: &Result<MonitorArgs, String>) -> Vec<NamedText> {
    let files = match monitor {
        Ok(monitor) => fetch_monitor_files(monitor).await,
        Err(why) => Err(why.clone()),
    };
    files.unwrap_or_else(|why| vec![("monitor/no-answer.txt", why + "\n")])
}

async fn fetch_monitor_files(monitor: &MonitorArgs) -> Result<Vec<NamedText>, String> {
    let last_week = [("from", "-7d".to_owned()), ("limit", "1000".to_owned())];
    let incidents =
        monitor.get(&["api", "history", "incidents"], &last_week).await.map_err(|e| e.to_string())?;
    let mut files = vec![("monitor/incidents.json", incidents)];

    // The monitor of an earlier release has no report.
    if let Ok(html) = monitor.get(&["report.html"], &[]).await {
        files.push(("monitor/report.html", html));
    }
    Ok(files)
}

/// Returns the file with the daemon's latest audit records, if the daemon looks after one of these clusters.
pub async fn daemon_file(daemon: &DaemonArgs, cluster_ids: &[String]) -> NamedText {
    match fetch_audit(daemon, cluster_ids).await {
        Ok(audit) => ("recovery/audit.json", format!("{audit:#}")),
        Err(why) => ("recovery/no-answer.txt", why + "\n"),
    }
}

async fn fetch_audit(daemon: &DaemonArgs, cluster_ids: &[String]) -> Result<Value, String> {
    let health: DaemonHealth =
        daemon.ask(Method::GET, "/api/health", None).await.map_err(|e| e.to_string())?;

    // While no node answers, `cluster_ids` is empty, and any daemon is accepted.
    if let Some(id) = health.cluster_id
        && !cluster_ids.is_empty()
        && !cluster_ids.contains(&id)
    {
        return Err("the daemon that --recovery names looks after another cluster".to_owned());
    }

    daemon.ask::<Value>(Method::GET, "/api/audit?limit=1000", None).await.map_err(|e| e.to_string())
}
