//! PURE. The parts of the configs that `holdfast up` and `holdfast site` have in common.

use serde::Serialize;
use serde_json::{Value, json};
use std::path::Path;

/// The name and the text of each of Prometheus's rule files.
pub const RULES: [(&str, &str); 6] = [
    ("availability.yml", include_str!("../../../alerts/rules/availability.yml")),
    ("faults.yml", include_str!("../../../alerts/rules/faults.yml")),
    ("operations.yml", include_str!("../../../alerts/rules/operations.yml")),
    ("resources.yml", include_str!("../../../alerts/rules/resources.yml")),
    ("slo.yml", include_str!("../../../alerts/rules/slo.yml")),
    ("work.yml", include_str!("../../../alerts/rules/work.yml")),
];
pub(crate) const ALERTMANAGER: &str = include_str!("../../../alerts/alertmanager.yml");
/// The template for Alertmanager's messages.
pub const TEMPLATE: &str = include_str!("../../../alerts/holdfast.tmpl");

/// A node, as a daemon's config lists it.
#[derive(Debug, Serialize)]
pub struct Node<'a> {
    pub id: &'a str,
    pub host: &'a str,
    pub port: u16,
    pub data_dir: &'a Path,
}

/// The config of the node `own` in the cluster of `all`.
pub fn node<'a>(own: &Node, all: impl Iterator<Item = Node<'a>>, prometheus_port: u16) -> Value {
    let others = all.filter(|other| other.id != own.id);
    let peers: Vec<_> =
        others.map(|other| json!({"id": other.id, "host": other.host, "port": other.port})).collect();
    json!({
        "node_id": own.id,
        "host": own.host,
        "port": own.port,
        "data_dir": own.data_dir,
        "enable_redundancy": !peers.is_empty(),
        "peers": peers,
        "enable_prometheus": true,
        "prometheus_port": prometheus_port,
    })
}

/// The config of a daemon that repairs `nodes`.
pub fn daemon(nodes: &[impl Serialize], folder: &Path, listen: &str, monitor_url: &str) -> Value {
    json!({
        "nodes": nodes,
        "recovery_dir": folder,
        "recovery_options": {"auto_restart": true},
        "monitor_url": monitor_url,
        "listen": listen,
    })
}

/// Alertmanager's shipped routes and inhibitions. Each receiver gets the keys that `integrations` gives for its name.
pub fn alertmanager(integrations: impl Fn(&str) -> Option<Value>) -> String {
    let mut text = String::new();
    let mut in_receivers = false;
    for line in ALERTMANAGER.lines() {
        if !line.starts_with([' ', '#']) && !line.is_empty() {
            in_receivers = line == "receivers:";
        }

        // Of each shipped receiver, only the line with its name is kept.
        let name = if in_receivers { line.strip_prefix("  - name: ") } else { None };
        if in_receivers && line.starts_with("  ") && name.is_none() {
            continue;
        }

        text.extend([line, "\n"]);
        if let Some(Value::Object(keys)) = name.and_then(&integrations) {
            // JSON is valid YAML.
            text.extend(keys.iter().map(|(key, value)| format!("    {}: {value}\n", json!(key))));
        }
    }
    text
}

/// A config of Alertmanager without the integrations that a user has given to the shipped receivers for people.
pub(crate) fn without_added_integrations(config: &str) -> String {
    let mut text = String::new();
    let mut is_for_people = false;
    for line in config.lines() {
        let is_below_name = line.starts_with("    ");
        if !is_below_name && !line.trim().is_empty() && !line.trim_start().starts_with('#') {
            let name = line.strip_prefix("  - name: ").unwrap_or_default();
            is_for_people = ["people", "people-urgent", "dead-mans-switch"].contains(&name.trim());
        }
        if !(is_for_people && is_below_name) {
            text.extend([line, "\n"]);
        }
    }
    text
}

pub fn webhook_receiver(url: &str) -> Value {
    json!({"webhook_configs": [{"url": url}]})
}

/// The receiver through which Alertmanager wakes the daemons at `urls`.
pub fn daemon_receiver(urls: &[String], http_config: &Value) -> Value {
    let hook =
        |url| json!({"url": format!("{url}/alertmanager"), "max_alerts": 0, "http_config": http_config});
    json!({"webhook_configs": Vec::from_iter(urls.iter().map(hook))})
}

/// The settings with which Prometheus or Alertmanager sends the token in `file`.
pub fn bearer(file: &Path) -> Value {
    // In `http_sd_configs`, Prometheus 2.42 has no default for the type.
    json!({"authorization": {"type": "Bearer", "credentials_file": file}})
}
