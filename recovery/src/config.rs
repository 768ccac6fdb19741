//! Reads and checks `recovery_config.json`.
//!
//! "The guide" is the coordinator's original operator guide, whose config must keep working. That config has only
//! `nodes`, `recovery_dir` and `recovery_options`, from which the default policy follows.
//!
//! All errors in a file are reported together. A reload on SIGHUP makes the same checks, and changes nothing if they fail.

mod actuators;
mod alerts;
mod engines;

pub use actuators::{ActuatorConfig, ProcessSpec, is_this_host, is_this_host_within, normal};
pub use alerts::{AlertsConfig, WebhookFormat};

use crate::act::engine::Engine;
use crate::decide::policy::{Policy, Rule};
use crate::decide::step::Action;
use crate::paths::{self, Writers};
use actuators::absolute;
use client::http::{Access, AccessError};
use listener::tls::{Tls, TlsError};
use program::config::{ConfigError, from_object, nearest, read_object};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use triage::FaultKind;
use triage::detectors::Limits;

/// The maximum number of nodes in one daemon's config.
pub const MAX_NODES: usize = 64;

/// The file as it is written.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The nodes to look after.
    pub nodes: Vec<NodeConfig>,
    /// The directory for the daemon's audit, logs and locks.
    pub recovery_dir: PathBuf,
    /// The guide's options; without them, and without a policy, the daemon only observes.
    #[serde(default)]
    pub recovery_options: Option<RecoveryOptions>,
    /// The rules, by kind of failure. A setting that is left out follows from `recovery_options`.
    #[serde(default)]
    pub policy: Option<BTreeMap<String, PolicyConfig>>,
    /// The nodes serve TLS.
    #[serde(default)]
    pub enable_tls: bool,
    /// Authorities (PEM) to trust in place of the system's.
    #[serde(default)]
    pub ca_path: Option<PathBuf>,
    /// File with the token to show to the nodes; HOLDFAST_TOKEN holds one if there is no file.
    #[serde(default)]
    pub token_file: Option<PathBuf>,
    /// A monitor whose verdict and incident ids the daemon passes on.
    #[serde(default)]
    pub monitor_url: Option<String>,
    /// File with the token that the monitor expects of programs.
    #[serde(default)]
    pub monitor_token_file: Option<PathBuf>,
    /// The authorities of the monitor's certificate; `ca_path` by default.
    #[serde(default)]
    pub monitor_ca_path: Option<PathBuf>,
    /// The certificate (PEM) with which the daemon's own API serves TLS.
    #[serde(default)]
    pub cert_path: Option<PathBuf>,
    /// The private key of `cert_path`.
    #[serde(default)]
    pub key_path: Option<PathBuf>,
    /// Where the daemon's own API listens, `host:port`.
    #[serde(default)]
    pub listen: Option<String>,
    /// File with the bearer token that every POST to the daemon's API must carry, including those from Alertmanager. See
    /// [`Config::access_to_orders`].
    #[serde(default)]
    pub webhook_token_file: Option<PathBuf>,
    /// Who is alerted when the daemon needs an operator.
    #[serde(default)]
    pub alerts: AlertsConfig,
    /// Names under which the API is reached, beside those of the machine, the nodes and the certificate.
    #[serde(default)]
    pub host_names: Vec<String>,
    /// The thresholds of the detectors, as in the monitor's config.
    #[serde(default)]
    pub limits: Limits,
}

/// One entry of `nodes`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    pub id: String,
    pub host: String,
    #[serde(default = "default_port")]
    pub port: u16,
    /// Its data directory, on its host.
    pub data_dir: PathBuf,
    /// The coordinator's config file, on its host.
    #[serde(default)]
    pub config: Option<PathBuf>,
    /// The systemd unit that runs it, and through which it is started.
    #[serde(default)]
    pub unit: Option<String>,
    /// How its process is started.
    #[serde(default)]
    pub actuator: Option<ActuatorConfig>,
    /// The node's location: a rack, a zone, a region.
    #[serde(default)]
    pub zone: Option<String>,
    /// True if the node is a learner that may replace a voter that stays unreachable.
    #[serde(default)]
    pub spare: bool,
}

impl NodeConfig {
    /// `host:port`.
    pub fn address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

const fn default_port() -> u16 {
    8080
}

/// The guide's `recovery_options`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecoveryOptions {
    /// Repair: restart dead processes, and all else that is safe by the rules. False observes only.
    #[serde(default)]
    pub auto_restart: bool,
    /// Take a verified backup of the cluster's state before data of a node is replaced.
    #[serde(default = "yes")]
    pub backup_before_recovery: bool,
    /// Failed repairs in a row before the daemon stops and pages.
    #[serde(default = "default_attempts")]
    pub max_restart_attempts: u32,
    /// Seconds after a failed repair before the next; doubled for each further one.
    #[serde(default = "default_cooldown")]
    pub restart_cooldown: f64,
    /// Seconds that a node may stay down after it was stopped on purpose before an operator is alerted.
    #[serde(default = "default_stop_grace")]
    pub stop_grace_seconds: f64,
    /// Seconds that a voter has to be unreachable before a spare replaces it.
    #[serde(default = "default_dead_node")]
    pub dead_node_seconds: f64,
}

const fn default_dead_node() -> f64 {
    600.0
}

const fn yes() -> bool {
    true
}
const fn default_attempts() -> u32 {
    5
}
const fn default_cooldown() -> f64 {
    60.0
}
/// The same default as the monitor's `stop_grace_seconds`.
fn default_stop_grace() -> f64 {
    Limits::default().stop_grace_seconds
}

/// The rule of one failure.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyConfig {
    /// May it be repaired?
    #[serde(default)]
    pub enabled: Option<bool>,
    /// Rounds in a row that have to show it.
    #[serde(default)]
    pub confirmations: Option<u32>,
    /// Seconds after a failed repair before the next.
    #[serde(default)]
    pub cooldown_seconds: Option<f64>,
    /// What may be done; by default, everything that is safe.
    #[serde(default)]
    pub actions: Option<Vec<String>>,
    /// Alert an operator if it is not repaired.
    #[serde(default)]
    pub escalate: Option<bool>,
}

/// A checked config, with the policy and the actuators that follow from it.
#[derive(Debug, Clone)]
pub struct LoadedConfig {
    pub config: Config,
    /// The rules for repairs that follow from the config.
    pub policy: Policy,
    /// How each node's process is started, by node id.
    pub actuators: BTreeMap<String, Option<ProcessSpec>>,
    /// By node id, the engine of each node that Docker, Kubernetes or the operator's own commands run.
    pub engines: BTreeMap<String, Engine>,
    /// Warnings that do not stop the start.
    pub warnings: Vec<String>,
    /// The keys of the file that only a restart applies, with their values. A reload compares them to warn of changes.
    pub fixed: serde_json::Map<String, serde_json::Value>,
}

impl LoadedConfig {
    /// Reads and checks the file at `path`, and reports all of its errors together.
    pub fn read(path: &Path) -> Result<LoadedConfig, ConfigError> {
        let mut fixed = read_object(path)?;
        let mut config: Config = from_object(fixed.clone())?;
        config.complete_from_environment();
        fixed.retain(|key, _| !matches!(key.as_str(), "policy" | "recovery_options"));

        let is_used = |folder: &Path| folder.join(crate::cli::LOCK_FILE).exists();
        if let Some(error) = program::config::misplaced("recovery_dir", &config.recovery_dir, path, is_used) {
            return Err(error);
        }
        let mut loaded = LoadedConfig { fixed, ..config.check()? };

        // Whoever can change the daemon's program or config controls it anyway, and so is trusted.
        let own_files = std::env::current_exe().into_iter().chain([path.to_owned()]);
        let trusted: Writers = own_files.flat_map(|file| paths::writers(&file)).collect();
        loaded.actuators.values_mut().flatten().for_each(|spec| spec.trusted.clone_from(&trusted));
        Ok(loaded)
    }
}

impl Config {
    /// Takes the credentials that the file leaves out from the variables that the `holdfast` command reads.
    fn complete_from_environment(&mut self) {
        let files = [
            (&mut self.ca_path, client::http::CA_VARIABLE),
            (&mut self.token_file, client::http::TOKEN_FILE_VARIABLE),
            (&mut self.monitor_ca_path, "HOLDFAST_MONITOR_CA"),
            (&mut self.monitor_token_file, "HOLDFAST_MONITOR_TOKEN_FILE"),
        ];
        for (file, variable) in files {
            if file.is_none() {
                *file = program::input::file_variable(variable);
            }
        }
    }

    /// The files without which the daemon can't start, with the keys that name them.
    pub fn needed_files(&self) -> [(&'static str, Option<&Path>); 10] {
        [
            ("token_file", self.token_file.as_deref()),
            ("ca_path", self.ca_path.as_deref()),
            ("monitor_token_file", self.monitor_token_file.as_deref()),
            ("monitor_ca_path", self.monitor_ca_path.as_deref()),
            ("cert_path", self.cert_path.as_deref()),
            ("key_path", self.key_path.as_deref()),
            ("webhook_token_file", self.webhook_token_file.as_deref()),
            ("alerts.ca_path", self.alerts.ca_path.as_deref()),
            ("alerts.token_file", self.alerts.token_file.as_deref()),
            ("alerts.webhook_url_file", self.alerts.webhook_url_file.as_deref()),
        ]
    }

    /// The token that every POST to the daemon's API must carry. It defaults to the token that the daemon
    /// sends to the nodes: if changing the cluster needs a login, so does changing its repairs.
    pub fn access_to_orders(&self) -> Result<Access, AccessError> {
        match &self.webhook_token_file {
            Some(file) => Access::load(Some(file), None, None),
            None => Access::from_flags(self.token_file.as_deref(), None),
        }
    }

    /// Reads the certificate of the daemon's API, if it has one.
    pub fn tls(&self) -> Result<Option<Arc<Tls>>, TlsError> {
        self.cert_path.clone().zip(self.key_path.clone()).map(|(cert, key)| Tls::load(cert, key)).transpose()
    }

    /// The names that the API answers to. One config serves every host, so each node's name may be this host's.
    pub fn own_names(&self, tls: Option<&Tls>) -> Vec<String> {
        let configured = self.nodes.iter().map(|node| &node.host).chain(&self.host_names);
        configured.cloned().chain(tls.into_iter().flat_map(Tls::names)).collect()
    }

    /// Checks the config, and derives the policy and the actuators from it.
    pub fn check(mut self) -> Result<LoadedConfig, ConfigError> {
        let mut errors = Vec::new();
        let mut warnings = Vec::new();

        self.recovery_dir = absolute(&self.recovery_dir);
        for node in &mut self.nodes {
            node.data_dir = absolute(&node.data_dir);
            node.config = node.config.as_deref().map(absolute);
        }

        self.check_nodes(&mut errors);
        self.check_api_and_monitor(&mut errors);
        self.alerts.check(&mut errors);
        let limit_errors = self.limits.faults().into_iter();
        errors.extend(limit_errors.map(|(key, why)| ConfigError::invalid(format!("limits.{key}"), why)));
        warnings.extend(self.alerts.doubtful_labels());

        let policy = self.build_policy(&mut errors, &mut warnings);
        let mut actuators = BTreeMap::new();
        let mut engines = BTreeMap::new();
        for (i, node) in self.nodes.iter().enumerate() {
            engines.extend(node.engine(i, &mut errors).map(|engine| (node.id.clone(), engine)));
            let spec = node.process_spec(i, &self.recovery_dir, &mut errors, &mut warnings);
            actuators.insert(node.id.clone(), spec);
        }

        match errors.len() {
            0 => Ok(LoadedConfig {
                config: self,
                policy,
                actuators,
                engines,
                warnings,
                fixed: serde_json::Map::new(),
            }),
            1 => Err(errors.remove(0)),
            _ => Err(ConfigError::Many(errors)),
        }
    }

    fn check_nodes(&self, errors: &mut Vec<ConfigError>) {
        if self.nodes.is_empty() || self.nodes.len() > MAX_NODES {
            errors.push(ConfigError::invalid("nodes", format!("must name 1 to {MAX_NODES} nodes")));
        }

        let mut ids = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        let mut folders = BTreeSet::new();
        for (i, node) in self.nodes.iter().enumerate() {
            let key = |name: &str| format!("nodes[{i}].{name}");
            if let Some(why) = api::name::fault_of_node_id(&node.id) {
                errors.push(ConfigError::invalid(key("id"), why));
            }
            if let Some(why) = api::name::fault_of_host(&node.host) {
                errors.push(ConfigError::invalid(
                    key("host"),
                    format!("`{}`: {why}", program::secrets::without_login(&node.host)),
                ));
            } else if node.host == "0.0.0.0" || node.host == "::" {
                let why =
                    format!("`{}` is no host that can be asked; name the one that peers use", node.host);
                errors.push(ConfigError::invalid(key("host"), why));
            }
            if node.port == 0 {
                errors.push(ConfigError::invalid(key("port"), "must not be 0"));
            }

            if !ids.insert(&node.id) {
                errors.push(ConfigError::invalid(key("id"), format!("`{}` is named twice", node.id)));
            }
            if !addresses.insert(node.address()) {
                let why = format!("{} is the address of another node", node.address());
                errors.push(ConfigError::invalid(key("port"), why));
            }
            if !folders.insert((&node.host, &node.data_dir)) {
                let why = format!("{} is the folder of another node", node.data_dir.display());
                errors.push(ConfigError::invalid(key("data_dir"), why));
            }
        }
    }

    /// Checks the keys for the daemon's own API and for reaching the monitor.
    fn check_api_and_monitor(&self, errors: &mut Vec<ConfigError>) {
        match (&self.cert_path, &self.key_path) {
            (Some(_), None) => errors.push(ConfigError::invalid("key_path", "is required with `cert_path`")),
            (None, Some(_)) => errors.push(ConfigError::invalid("cert_path", "is required with `key_path`")),
            _ => {}
        }

        if let Some(listen) = &self.listen
            && listen.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err())
        {
            errors.push(ConfigError::invalid("listen", format!("`{listen}` is not host:port")));
        }

        if let Some(url) = &self.monitor_url
            && !url.starts_with("http://")
            && !url.starts_with("https://")
        {
            errors.push(ConfigError::invalid("monitor_url", "must start with http:// or https://"));
        }
        if let Some(Err(why)) = self.monitor_url.as_deref().map(client::http::base_url) {
            errors.push(ConfigError::invalid("monitor_url", why));
        }

        if let Some(path) = &self.webhook_token_file {
            match program::input::read_text(path) {
                Ok(text) if text.trim().is_empty() => {
                    errors.push(ConfigError::invalid("webhook_token_file", "the file is empty"));
                }
                Ok(_) => {}
                Err(e) if e.kind() == ErrorKind::NotFound => {}
                Err(e) => errors.push(ConfigError::invalid(
                    "webhook_token_file",
                    format!("can't read {}: {e}", path.display()),
                )),
            }
        }
    }

    /// Derives the policy, without checking the rest of the config.
    pub fn rules(&self) -> Result<Policy, ConfigError> {
        let mut errors = Vec::new();
        let policy = self.build_policy(&mut errors, &mut Vec::new());
        if errors.is_empty() { Ok(policy) } else { Err(ConfigError::Many(errors)) }
    }

    /// The policy: what `recovery_options` imply, overlaid by `policy`.
    fn build_policy(&self, errors: &mut Vec<ConfigError>, warnings: &mut Vec<String>) -> Policy {
        let options = self.recovery_options.clone().unwrap_or(RecoveryOptions {
            auto_restart: false,
            backup_before_recovery: true,
            max_restart_attempts: default_attempts(),
            restart_cooldown: default_cooldown(),
            stop_grace_seconds: default_stop_grace(),
            dead_node_seconds: default_dead_node(),
        });
        let cooldown_ms = checked_ms("recovery_options.restart_cooldown", options.restart_cooldown, errors)
            .unwrap_or_default();
        if options.max_restart_attempts == 0 || options.max_restart_attempts > 1000 {
            errors.push(ConfigError::invalid(
                "recovery_options.max_restart_attempts",
                "must be 1 to 1000; to restart nothing, set auto_restart to false",
            ));
        }

        let base = Rule { cooldown_ms, ..Rule::default() };
        let mut policy = Policy::observe_only(base.clone(), options.max_restart_attempts);
        for kind in FaultKind::ALL {
            policy.rule_mut(kind).enabled = options.auto_restart;
        }
        policy.backup = options.backup_before_recovery;
        let grace_ms = checked_ms("recovery_options.stop_grace_seconds", options.stop_grace_seconds, errors);
        policy.stop_grace_ms = grace_ms.unwrap_or_default();
        policy.dead_node_ms =
            checked_ms("recovery_options.dead_node_seconds", options.dead_node_seconds, errors)
                .unwrap_or(u64::MAX);
        policy.spares = self.nodes.iter().filter(|node| node.spare).map(|node| node.id.clone()).collect();

        for (name, configured) in self.policy.iter().flatten() {
            let Some(kind) = FaultKind::parse(name) else {
                let known: Vec<String> = FaultKind::ALL.iter().map(|k| k.as_str().to_owned()).collect();
                let key = format!("policy.{name}");
                errors.push(ConfigError::UnknownKey { key, nearest: nearest(name, &known) });
                continue;
            };
            overlay(policy.rule_mut(kind), kind, configured, errors);
        }

        if policy.only_watches() {
            warnings.push(
                "observing only: neither recovery_options.auto_restart nor `enabled` of any failure in policy is true"
                    .into(),
            );
        }
        policy
    }
}

/// Overrides `rule` with the settings that the config gives for this kind of failure.
fn overlay(rule: &mut Rule, kind: FaultKind, configured: &PolicyConfig, errors: &mut Vec<ConfigError>) {
    let key = |field: &str| format!("policy.{}.{field}", kind.as_str());
    rule.enabled = configured.enabled.unwrap_or(rule.enabled);
    match configured.confirmations {
        Some(n) if !(1..=100).contains(&n) => {
            errors.push(ConfigError::invalid(key("confirmations"), "must be 1 to 100 rounds"));
        }
        Some(n) => rule.confirmations_rounds = n,
        None => {}
    }
    if let Some(value) = configured.cooldown_seconds
        && let Some(ms) = checked_ms(&key("cooldown_seconds"), value, errors)
    {
        rule.cooldown_ms = ms;
    }

    if let Some(names) = &configured.actions {
        let known: Vec<String> = Action::ALL.iter().map(|action| action.as_str().to_owned()).collect();
        let mut actions = BTreeSet::new();
        for name in names {
            match Action::ALL.into_iter().find(|action| action.as_str() == name) {
                Some(action) => actions.extend([action]),
                // `restart` covers both a dead and a stuck process.
                None if name == "restart" => actions.extend([Action::StartProcess, Action::RestartProcess]),
                None => {
                    let why = format!("`{name}` is no action; there are `restart` and {}", known.join(", "));
                    errors.push(ConfigError::invalid(key("actions"), why));
                }
            }
        }
        rule.actions = Some(actions);
    }

    if let Some(escalate) = configured.escalate {
        rule.escalate = escalate;
    }
}

/// Converts seconds from the config to milliseconds. Adds an error to `errors` unless the value is between 0 and one week.
fn checked_ms(key: &str, value: f64, errors: &mut Vec<ConfigError>) -> Option<u64> {
    match Duration::try_from_secs_f64(value) {
        Ok(d) if d <= Duration::from_secs(7 * 24 * 3600) => Some(d.as_millis() as u64),
        _ => {
            errors.push(ConfigError::invalid(key, format!("{value} must be 0 to 604800 seconds")));
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn load(value: &Value) -> Result<LoadedConfig, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), value.to_string()).unwrap();
        LoadedConfig::read(file.path()).map_err(|e| e.to_string())
    }

    fn guide() -> Value {
        let node = |n: u8| {
            json!({"id": format!("node-{n}"), "host": format!("coordinator{n}.example.com"), "port": 8080,
                "data_dir": format!("/home/coordinator/distributed_testing/node{n}")})
        };
        json!({
            "nodes": [node(1), node(2), node(3)],
            "recovery_dir": "/home/coordinator/distributed_testing/recovery",
            "recovery_options": {"auto_restart": true, "backup_before_recovery": true,
                "max_restart_attempts": 5, "restart_cooldown": 60}
        })
    }

    #[test]
    fn where_the_cluster_needs_a_login_an_order_does() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, name).unwrap();
            json!(path)
        };
        let mut config = guide();
        let token = |config: &Value| load(config).unwrap().config.access_to_orders().unwrap().token();
        config["token_file"] = file("of-the-cluster");
        assert_eq!(token(&config).as_deref(), Some("of-the-cluster"));
        config["webhook_token_file"] = file("of-its-own");
        assert_eq!(token(&config).as_deref(), Some("of-its-own"));
    }

    #[test]
    fn the_guides_file_works_as_it_stands() {
        let loaded = load(&guide()).unwrap();
        let rule = loaded.policy.rule(FaultKind::ProcessCrash);
        assert!(rule.enabled);
        assert_eq!((rule.confirmations_rounds, rule.cooldown_ms, loaded.policy.max_attempts), (2, 60_000, 5));
        assert!(FaultKind::ALL.iter().all(|kind| loaded.policy.rule(*kind).enabled) && loaded.policy.backup);
        let waits = |spec: &Option<ProcessSpec>| spec.as_ref().is_some_and(|spec| spec.may_be_on_other_host);
        assert!(loaded.actuators.values().all(waits), "their data may come to be here");
        assert!(
            loaded.warnings.iter().any(|w| w.starts_with("node-1: no actuator yet")),
            "{:?}",
            loaded.warnings
        );
    }

    #[test]
    fn the_api_answers_to_the_hosts_of_the_nodes_and_to_no_stranger() {
        let names = listener::names::Names::new(load(&guide()).unwrap().config.own_names(None));
        assert!(names.has("coordinator2.example.com") && !names.has("other.example.com"));
    }

    #[test]
    fn without_a_policy_it_only_observes() {
        let mut file = guide();
        file.as_object_mut().unwrap().remove("recovery_options");
        let loaded = load(&file).unwrap();
        assert!(FaultKind::ALL.iter().all(|kind| !loaded.policy.rule(*kind).enabled));
        file["policy"] =
            json!({"process_crash": {"enabled": true, "confirmations": 3, "cooldown_seconds": 0.5}});
        let loaded = load(&file).unwrap();
        let rule = loaded.policy.rule(FaultKind::ProcessCrash);
        assert_eq!((rule.enabled, rule.confirmations_rounds, rule.cooldown_ms), (true, 3, 500));
    }

    #[test]
    fn every_fault_of_a_file_is_named_at_once() {
        let mut file = guide();
        file["nodes"][1]["id"] = json!("node-1");
        file["nodes"][2]["actuator"] = json!({"type": "dokcer"});
        file["nodes"][0]["actuator"] = json!({"type": "process"});
        file["nodes"][1]["actuator"] = json!({"type": "command", "probe": ["p"], "start": ["s"]});
        file["policy"] = json!({"proces_crash": {}, "deadlock": {"actions": ["restart", "reboot"]}});
        file["recovery_options"]["restart_cooldown"] = json!(-1);
        file["listen"] = json!("8070");
        file["cert_path"] = json!("node.pem");
        let error = load(&file).unwrap_err();
        for part in [
            "`nodes[1].id`: `node-1` is named twice",
            "`nodes[2].actuator.type`: `dokcer` is unknown; use `process`, `systemd`, `docker`, `kubernetes`, `command` or `none`",
            "`nodes[0].actuator.command`: is required",
            "`nodes[1].actuator`: of type `command` needs `probe`, `start` and `restart`",
            "unknown key `policy.proces_crash`; did you mean `process_crash`?",
            "`policy.deadlock.actions`: `reboot` is no action",
            "`recovery_options.restart_cooldown`: -1 must be 0 to 604800 seconds",
            "`listen`: `8070` is not host:port",
            "`key_path`: is required with `cert_path`",
        ] {
            assert!(error.contains(part), "{part}\nis not in\n{error}");
        }
        let mut file = guide();
        file["recovery_optoins"] = json!({});
        assert!(load(&file).unwrap_err().contains("did you mean `recovery_options`"));
        for (key, section) in [("auto_restart", "recovery_options"), ("webhook_url", "alerts")] {
            let mut file = guide();
            file[key] = json!(true);
            let error = load(&file).unwrap_err();
            assert!(error.contains(&format!("did you mean `{section}.{key}`?")), "{error}");
        }
    }

    #[test]
    fn a_node_on_this_host_with_a_config_is_run_by_the_coordinator() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("n1.json");
        let data_dir = dir.path().join("n1");
        std::fs::write(&config, json!({"node_id": "n1", "data_dir": data_dir}).to_string()).unwrap();
        let file = |id: &str, host: &str, data_dir: &Path| {
            json!({"nodes": [{"id": id, "host": host, "port": 1, "data_dir": data_dir, "config": config}],
                "recovery_dir": dir.path()})
        };
        let loaded = load(&file("n1", "127.0.0.1", &data_dir)).unwrap();
        let spec = loaded.actuators["n1"].as_ref().unwrap();
        assert!(spec.command[0].ends_with("coordinator"), "{:?}", spec.command);
        assert_eq!(spec.command[1..], ["--config".to_owned(), config.display().to_string()]);
        assert_eq!(spec.log_file, dir.path().join("logs/n1.log"));
        // A name that can't be resolved yet may turn out to be this host's.
        let loaded = load(&file("n1", "no-such-host.invalid", &data_dir)).unwrap();
        assert!(loaded.actuators["n1"].as_ref().unwrap().may_be_on_other_host);
        let warnings = loaded.warnings.join("; ");
        assert!(warnings.contains("no-such-host.invalid:1 can't be resolved"), "{warnings}");
        // 192.0.2.0/24 belongs to documentation: no host has it.
        assert!(load(&file("n1", "192.0.2.1", &data_dir)).unwrap().actuators["n1"].is_none());
        let error = load(&file("n2", "127.0.0.1", &data_dir)).unwrap_err();
        assert!(error.contains("is the config of node `n1`"), "{error}");
        let mut shared = file("n2", "127.0.0.1", dir.path());
        let env = json!({"HOLDFAST_NODE_ID": "n2", "HOLDFAST_DATA_DIR": dir.path()});
        shared["nodes"][0]["actuator"] = json!({"type": "process", "env": env});
        assert!(load(&shared).is_ok(), "its variables precede the file that nodes share");
        let error = load(&file("n1", "127.0.0.1", dir.path())).unwrap_err();
        assert!(error.contains("says data_dir"), "{error}");
    }
}
