//! Fetches the monitor's incidents and log lines, and the recovery daemon's audit for the archive.
//!
//! If a program gives no records, the archive gets a file `no-answer.txt` that says why.

use super::archive::node_folder;
use super::collect::NodeObservation;
use crate::repair::DaemonArgs;
use cli_base::monitor::MonitorArgs;
use reqwest::Method;
use serde_json::Value;
use triage::evidence::daemon_api::DaemonHealth;

/// A file of the archive: its name and its text.
pub type NamedText = (String, String);

/// Returns the files with the incidents of the last week, the report and the log lines of the last day, and the last lines
/// of each of the `nodes` that did not answer. An error in `monitor` says why there is no monitor to ask.
pub async fn monitor_files(
    monitor: &Result<MonitorArgs, String>,
    nodes: &[NodeObservation],
) -> Vec<NamedText> {
    let files = match monitor {
        Ok(monitor) => fetch_monitor_files(monitor, nodes).await,
        Err(why) => Err(why.clone()),
    };
    files.unwrap_or_else(|why| vec![("monitor/no-answer.txt".into(), why + "\n")])
}

async fn fetch_monitor_files(
    monitor: &MonitorArgs,
    nodes: &[NodeObservation],
) -> Result<Vec<NamedText>, String> {
    let last_week = [("from", "-7d".to_owned()), ("limit", "1000".to_owned())];
    let incidents =
        monitor.get(&["api", "history", "incidents"], &last_week).await.map_err(|e| e.to_string())?;
    let mut files = vec![("monitor/incidents.json".into(), incidents)];

    // The monitor of an earlier release has no report.
    if let Ok(html) = monitor.get(&["report.html"], &[]).await {
        files.push(("monitor/report.html".into(), html));
    }

    // The lines of all programs include those that a node wrote before it was restarted.
    files.push(("monitor/logs.txt".into(), stored_lines(monitor, &[]).await));
    for node in nodes.iter().filter(|node| node.report.is_none()) {
        let Some(name) = name_among_peers(&node.address, nodes) else { continue };
        let lines = stored_lines(monitor, &[("node", name.to_owned()), ("from", "-7d".to_owned())]).await;
        files.push((format!("{}/logs-from-monitor.txt", node_folder(&node.name())), lines));
    }
    Ok(files)
}

/// Returns the log lines that the monitor has stored, or else why there are none.
async fn stored_lines(monitor: &MonitorArgs, query: &[(&str, String)]) -> String {
    match monitor.get(&["logs.txt"], query).await {
        Ok(lines) if lines.is_empty() => "# The monitor has stored no lines.\n".into(),
        Ok(lines) => lines,
        Err(error) => format!("# {error}\n"),
    }
}

/// Returns the name under which the answering `nodes` know the node at `address`.
fn name_among_peers<'a>(address: &str, nodes: &'a [NodeObservation]) -> Option<&'a str> {
    let reports = nodes.iter().filter_map(|node| node.report.as_ref());
    let peer = reports.flat_map(|report| &report.status.peers).find(|peer| peer.address == address)?;
    Some(&peer.node_id)
}

/// Returns the file with the daemon's latest audit records, if the daemon looks after one of these clusters.
pub async fn daemon_file(daemon: &DaemonArgs, cluster_ids: &[String]) -> NamedText {
    match fetch_audit(daemon, cluster_ids).await {
        Ok(audit) => ("recovery/audit.json".into(), format!("{audit:#}")),
        Err(why) => ("recovery/no-answer.txt".into(), why + "\n"),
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use triage::fixture::reports;

    /// Starts a monitor whose log has one line, which repeats the request for it.
    fn monitor() -> MonitorArgs {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let monitor = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
                let body = if head[0].contains("/logs.txt") { head[0].as_str() } else { "{}" };
                let _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{body}");
            }
        });
        MonitorArgs { monitor, token_file: None, ca: None, cluster_ca: None, json: false }
    }

    #[tokio::test]
    async fn a_dead_node_gets_the_lines_that_the_monitor_has_under_its_name() {
        let report = reports::healthy(1, 3, 1, 7, reports::after(0.0));
        let peer = report.status.peers[0].clone();
        let dead = NodeObservation { address: peer.address, ..NodeObservation::default() };
        let path = format!("{}/logs-from-monitor.txt", node_folder(&dead.name()));
        let alive = NodeObservation { report: Some(report), ..NodeObservation::default() };

        let files =
            std::collections::BTreeMap::from_iter(monitor_files(&Ok(monitor()), &[alive, dead]).await);

        assert!(files[&path].contains(&format!("node={}", peer.node_id)), "{files:?}");
        assert!(files["monitor/logs.txt"].starts_with("GET /logs.txt"), "{files:?}");
    }
}
