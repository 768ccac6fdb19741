//! Collects each node's report, diagnostic documents and metrics. Every node answers for itself, so no leader is needed.

use crate::peers::{Answered, Routes};
use api::cluster::{Report, Status};
use client::Client;
use futures_util::future::join_all;
use node_config::effective::remove_secrets;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long one request to one node may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// A node's metrics are left out if they are larger than this.
const MAX_METRICS_BYTES: usize = 8 * 1024 * 1024;

/// The documents that go into the archive beside a node's report, each as its file name and its route.
const DOCUMENTS: &[(&str, &str)] = &[
    ("health.json", "/api/health"),
    ("config.json", "/api/config"),
    ("members.json", "/api/cluster/members?consistency=local"),
    ("workers.json", "/api/workers?consistency=local"),
    ("worker_outcomes.json", "/api/work/outcomes"),
    ("logs.json", "/api/logs?limit=2000"),
    ("raft_log.json", "/api/debug/raft_log?limit=200"),
];

/// Everything that was collected from one node.
#[derive(Debug, Clone, Default)]
pub struct NodeObservation {
    /// The node's address, as `host:port`.
    pub address: String,
    /// The node's report. `None` if the node did not answer.
    pub report: Option<Report>,
    /// The facts that came with the report. Empty if the node did not answer.
    pub facts: api::report::NodeFacts,
    /// Why there is no report.
    pub error: Option<String>,
    /// The node's other documents, by file name.
    pub documents: BTreeMap<&'static str, Value>,
    /// The error for each document that could not be fetched, by file name.
    pub missing: BTreeMap<&'static str, String>,
    pub metrics: Option<String>,
}

impl NodeObservation {
    /// Returns the node's id, if the node has answered.
    pub fn node_id(&self) -> Option<&str> {
        self.report.as_ref().map(|report| report.status.node_id.as_str())
    }

    /// Returns the node's id, or else its address.
    pub fn name(&self) -> String {
        self.node_id().unwrap_or(&self.address).to_owned()
    }

    /// Returns the value of a numeric key in the node's config.
    pub fn config_number(&self, key: &str) -> Option<f64> {
        self.documents.get("config.json")?.get(key)?.as_f64()
    }
}

impl crate::peers::Answer for NodeObservation {
    fn status(&self) -> Option<&Status> {
        self.report.as_ref().map(|report| &report.status)
    }

    fn failed(address: String, why: String) -> Self {
        NodeObservation { address, error: Some(why), ..NodeObservation::default() }
    }
}

/// Collects from the nodes at the client's addresses, and then from the peers that those nodes name.
pub async fn collect(client: &Client) -> (Vec<NodeObservation>, Routes) {
    let mut given: Vec<String> = client.addresses().to_vec();
    given.sort();
    given.dedup();
    let mut nodes = join_all(given.iter().map(|address| observe(client.at(address), address))).await;

    let answered = Vec::from_iter(nodes.iter().filter_map(|node| {
        let status = &node.report.as_ref()?.status;
        Some(Answered { address: &node.address, status, relays: node.facts.relays })
    }));
    let routes = Routes::find(client, &answered).await;

    let observe_peer = |peer: Client, address: String| async move { observe(peer, &address).await };
    let peers =
        crate::peers::visit(&client.with_deadline(REQUEST_TIMEOUT), &answered, &routes, observe_peer).await;

    nodes.extend(peers);
    (nodes, routes)
}

/// Collects from the one node that `client` calls, which is shown under `address`. If the node gives no report, it is not
/// asked for anything else.
async fn observe(client: Client, address: &str) -> NodeObservation {
    let mut node = NodeObservation { address: address.to_owned(), ..NodeObservation::default() };
    let mut client = client.with_deadline(REQUEST_TIMEOUT);

    match cli_base::long_work::report_and_facts(&client).await {
        Ok((report, facts)) => {
            // A balancer may send the next requests to other nodes.
            client = client.for_node(&report.status.node_id);
            node.report = Some(report);
            node.facts = facts;
        }
        Err(error) => {
            let why = match &error {
                client::ClientError::Unreachable { last, .. } => last.clone(),
                other => other.to_string(),
            };
            node.error = Some(why);
            return node;
        }
    }

    let requests = DOCUMENTS.iter().map(|(file, path)| {
        let client = client.clone();
        async move { (*file, client.get::<Value>(path).await) }
    });
    for (file, answer) in join_all(requests).await {
        match answer {
            Ok(mut document) => {
                redact(file, &mut document);
                node.documents.insert(file, document);
            }
            Err(error) => {
                node.missing.insert(file, error.to_string());
            }
        }
    }

    // Metrics have a port of their own, and no node passes them on.
    if client.addresses() == [address] {
        node.metrics = fetch_metrics(&client, &node).await;
    }
    node
}

/// Removes what must stay private from a document: secrets, and the payloads of tasks in the Raft log.
fn redact(file: &str, document: &mut Value) {
    remove_secrets("", document);
    if file != "raft_log.json" {
        return;
    }

    let Some(entries) = document["entries"].as_array_mut() else { return };
    for entry in entries {
        let Some(commands) = entry["commands"].as_array_mut() else { continue };
        for command in commands {
            command["body"] = Value::from(node_config::effective::REMOVED);
        }
    }
}

/// Fetches the node's Prometheus metrics, if its config enables them.
async fn fetch_metrics(client: &Client, node: &NodeObservation) -> Option<String> {
    let config = node.documents.get("config.json")?;
    if config["enable_prometheus"] != true {
        return None;
    }
    let (host, _) = node.address.rsplit_once(':')?;
    let port = config["prometheus_port"].as_u64()?;

    // The API's client works here too, because the metrics endpoint uses the same token and the same certificate.
    let answer = client.at(&format!("{host}:{port}")).download("/metrics", REQUEST_TIMEOUT).await.ok()?;
    let text = tokio::time::timeout(REQUEST_TIMEOUT, answer.text()).await.ok()?.ok()?;
    (text.len() <= MAX_METRICS_BYTES).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_tasks_carry_stays_where_it_is() {
        let mut document = json!({"entries": [{"index": 3, "commands": [{"command": "submit", "body": {"Submit": {"env": "TOKEN=x"}}}]}]});
        redact("raft_log.json", &mut document);
        let text = document.to_string();
        assert!(!text.contains("TOKEN") && text.contains("submit"), "{text}");
    }
}
