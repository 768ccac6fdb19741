//! The layout: folders, ports and config files of a cluster on this machine.

use crate::generated::GeneratedFile;
use crate::{Error, configs};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// The most coordinators a cluster has.
pub const MAX_NODES: usize = 7;

/// The id, ports and paths of one node of a local stack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodePlace {
    /// `node-1` and so on.
    pub id: String,
    /// API port on 127.0.0.1.
    pub port: u16,
    /// Port of its Prometheus endpoint.
    pub prometheus_port: u16,
    pub data_dir: PathBuf,
    /// Its config file. The stack recognises the node's process by this path in its command line.
    pub config: PathBuf,
    /// Standard output and error of its process.
    pub log_file: PathBuf,
}

impl NodePlace {
    /// Lays out node `index` (from 0) in the folder `root`.
    pub fn new(root: &Path, index: usize, port: u16, prometheus_port: u16) -> NodePlace {
        let id = format!("node-{}", index + 1);
        NodePlace {
            port,
            prometheus_port,
            data_dir: root.join(&id),
            config: root.join(format!("{id}.json")),
            log_file: root.join("logs").join(format!("{id}.log")),
            id,
        }
    }

    /// `host:port` of its API.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The URL of a path of its API.
    pub fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.port)
    }

    /// Writes this node's config file. `peers` may include the node itself, which is left out of its own list of peers.
    pub fn write_config(&self, peers: &[NodePlace]) -> Result<(), Error> {
        self.create_log_folder()?;
        write_json(&self.config, &self.config_json(peers))
    }

    pub(crate) fn create_log_folder(&self) -> Result<(), Error> {
        let Some(folder) = self.log_file.parent() else { return Ok(()) };
        std::fs::create_dir_all(folder).map_err(Error::io(format!("create {}", folder.display())))
    }

    pub(crate) fn config_file(&self, peers: &[NodePlace]) -> GeneratedFile {
        GeneratedFile::json(self.config.clone(), &self.config_json(peers))
    }

    fn config_json(&self, all: &[NodePlace]) -> serde_json::Value {
        configs::node(&self.member(), all.iter().map(NodePlace::member), self.prometheus_port)
    }

    fn member(&self) -> configs::Node<'_> {
        configs::Node { id: &self.id, host: "127.0.0.1", port: self.port, data_dir: &self.data_dir }
    }
}

/// Writes the config file of every node.
pub fn write_node_configs(nodes: &[NodePlace]) -> Result<(), Error> {
    nodes.iter().try_for_each(|node| node.write_config(nodes))
}

/// Writes a config file.
pub fn write_json(path: &Path, value: &serde_json::Value) -> Result<(), Error> {
    std::fs::write(path, format!("{value:#}\n")).map_err(Error::io(format!("write {}", path.display())))
}

/// The settings from which all paths and ports of `holdfast up` follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// The absolute path of the folder that holds all files of the stack.
    pub data: PathBuf,
    pub nodes: usize,
    /// The API port of the first node. Every other port is at a fixed offset from it.
    pub base_port: u16,
}

impl Layout {
    /// Checks that the number of nodes and the base port are in range.
    pub fn check(&self) -> Result<(), Error> {
        if self.nodes == 0 || self.nodes > MAX_NODES {
            return Err(Error::Setting(format!(
                "--nodes {}: a cluster has 1 to {MAX_NODES} coordinators (3, 5 or 7 survive the loss of one or more)",
                self.nodes
            )));
        }
        if self.base_port < 1024 || self.base_port > 65_000 {
            return Err(Error::Setting(format!(
                "--base-port {}: give one from 1024 to 65000",
                self.base_port
            )));
        }
        Ok(())
    }

    /// The id, ports and paths of every node.
    pub fn node_places(&self) -> Vec<NodePlace> {
        (0..self.nodes)
            .map(|i| {
                let offset = u16::try_from(i).unwrap_or(u16::MAX);
                NodePlace::new(&self.data, i, self.base_port + offset, self.base_port + 100 + offset)
            })
            .collect()
    }

    /// Port of the monitor.
    pub fn monitor_port(&self) -> u16 {
        self.base_port + 10
    }

    /// The URL of a path of the monitor.
    pub fn monitor_url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.monitor_port())
    }

    /// The URL of a path of the recovery daemon.
    pub fn recovery_url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.recovery_port())
    }

    /// Port of the recovery daemon.
    pub fn recovery_port(&self) -> u16 {
        self.base_port + 11
    }

    pub fn prometheus_port(&self) -> u16 {
        self.base_port + 20
    }

    pub fn alertmanager_port(&self) -> u16 {
        self.base_port + 21
    }

    pub fn prometheus_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.prometheus_port())
    }

    pub fn alertmanager_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.alertmanager_port())
    }

    /// Config file of the recovery daemon.
    pub fn recovery_config(&self) -> PathBuf {
        self.data.join("recovery_config.json")
    }

    /// The log of a program other than the coordinators.
    pub fn log_file(&self, name: &str) -> PathBuf {
        self.data.join("logs").join(format!("{name}.log"))
    }

    /// Every port with what it is for. `recovery` adds the daemon's port, and `observability` adds those of Prometheus
    /// and Alertmanager.
    pub fn ports(&self, recovery: bool, observability: bool) -> Vec<(u16, String)> {
        let mut ports = Vec::new();
        for node in self.node_places() {
            ports.push((node.port, node.id.clone()));
            ports.push((node.prometheus_port, format!("the metrics of {}", node.id)));
        }
        ports.push((self.monitor_port(), "the monitor".into()));
        if recovery {
            ports.push((self.recovery_port(), "the recovery daemon".into()));
        }
        if observability {
            ports.push((self.prometheus_port(), "Prometheus".into()));
            ports.push((self.alertmanager_port(), "Alertmanager".into()));
        }
        ports
    }

    /// Writes the recovery daemon's config, whatever the file holds.
    pub fn write_recovery_config(&self, coordinator: &Path, token_file: Option<&Path>) -> Result<(), Error> {
        self.recovery_config_file(coordinator, token_file).overwrite()
    }

    /// The recovery daemon's config, which lets the daemon restart each node with the program `coordinator`.
    ///
    /// With a token file, its webhook accepts only callers that send that token.
    pub(crate) fn recovery_config_file(
        &self,
        coordinator: &Path,
        token_file: Option<&Path>,
    ) -> GeneratedFile {
        let export_variables = export_variables(std::env::vars_os());
        let nodes: Vec<_> = self
            .node_places()
            .into_iter()
            .map(|node| {
                let mut entry = json!(node.member());
                entry["config"] = json!(node.config);
                entry["actuator"] = json!({
                    "type": "process",
                    "command": [coordinator, "--config", node.config],
                    "log_file": node.log_file,
                });
                if !export_variables.is_empty() {
                    entry["actuator"]["env"] = json!(export_variables);
                }
                entry
            })
            .collect();

        let listen = format!("127.0.0.1:{}", self.recovery_port());
        let mut config = configs::daemon(&nodes, &self.data.join("recovery"), &listen, &self.monitor_url(""));
        config["recovery_options"]["max_restart_attempts"] = json!(5);
        config["recovery_options"]["restart_cooldown"] = json!(5);
        if let Some(file) = token_file {
            config["webhook_token_file"] = json!(file);
            // A token file means that the stack has an Alertmanager, so the daemon also sends its own alerts there.
            let alertmanager = self.alertmanager_url();
            config["alerts"] = json!({"alertmanager_urls": [alertmanager], "labels": {"cluster": "holdfast"},
                "cluster_view": self.monitor_url("")});
        }
        GeneratedFile::json(self.recovery_config(), &config)
    }
}

/// OpenTelemetry's variables, which the nodes inherit at the start and must have again after a repair. Headers are left out,
/// because they may be secret.
fn export_variables(environment: impl Iterator<Item = (OsString, OsString)>) -> BTreeMap<String, String> {
    let all =
        environment.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    all.filter(|(name, _)| name.starts_with("OTEL_") && !name.ends_with("_HEADERS")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn layout(nodes: usize) -> Layout {
        Layout { data: "/data".into(), nodes, base_port: 8080 }
    }

    #[test]
    fn the_largest_cluster_has_no_port_twice() {
        let ports = layout(MAX_NODES).ports(true, true);
        assert_eq!(ports.iter().map(|(p, _)| p).collect::<BTreeSet<_>>().len(), ports.len());
        assert!(
            ports.contains(&(8090, "the monitor".into()))
                && ports.contains(&(8091, "the recovery daemon".into()))
        );
        assert!(ports.contains(&(8180, "the metrics of node-1".into())));
    }

    #[test]
    fn a_node_is_told_of_the_others_only() {
        let places = layout(3).node_places();
        let config = places[1].config_json(&places);
        let peers: Vec<_> = config["peers"].as_array().unwrap().iter().map(|p| p["id"].clone()).collect();
        assert_eq!(peers, ["node-1", "node-3"]);
        let alone = layout(1).node_places();
        assert_eq!(alone[0].config_json(&alone)["enable_redundancy"], false);
    }

    #[test]
    fn a_repaired_node_gets_the_variables_of_the_export_but_no_secret() {
        let names = ["OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_HEADERS", "HOLDFAST_TOKEN"];
        let kept = export_variables(names.into_iter().map(|name| (name.into(), "value".into())));
        assert_eq!(Vec::from_iter(kept.keys()), ["OTEL_EXPORTER_OTLP_ENDPOINT"]);
    }

    #[test]
    fn impossible_layouts_are_refused() {
        assert!(layout(0).check().is_err());
        assert!(layout(8).check().is_err());
        assert!(Layout { base_port: 80, ..layout(3) }.check().is_err());
        assert!(layout(3).check().is_ok());
    }
}
