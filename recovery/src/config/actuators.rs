//! How each node's process is started, as far as the config says it.
//!
//! A node on this host needs no `actuator` key. What the config leaves open is learned from the running process
//! ([`crate::act::launch_record`]).

use super::NodeConfig;
use crate::act::executor::coordinator_program;
use crate::act::identity::Identity;
use crate::act::launch_record::FileSystem;
use crate::paths::Writers;
use program::config::{ConfigError, read_object};
use program::shell_word;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Long enough for the system's resolver to give up on one name server and ask the next.
const LONGEST_LOOKUP: Duration = Duration::from_secs(15);

/// How a node's process is started. `type` is a string and not an enum, so that the config check can name an unknown
/// type in its error.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ActuatorConfig {
    /// `process`, `systemd`, `docker`, `kubernetes`, `command` or `none`.
    #[serde(rename = "type")]
    pub kind: String,
    /// For the type `systemd`: the unit; the node's own `unit` by default.
    #[serde(default)]
    pub unit: Option<String>,
    /// For the type `process`: program and arguments; `coordinator --config <config>` by default.
    #[serde(default)]
    pub command: Vec<String>,
    /// Working directory; the daemon's own by default.
    #[serde(default)]
    pub cwd: Option<PathBuf>,
    /// Variables of the process, beside the few that every process gets.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// Receives its standard output and error; `{recovery_dir}/logs/<id>.log` by default.
    #[serde(default)]
    pub log_file: Option<PathBuf>,
    /// For the type `docker`: the container; the first part of the node's host name by default.
    #[serde(default)]
    pub container: Option<String>,
    /// For the type `docker`: the engine's socket.
    #[serde(default)]
    pub socket: Option<PathBuf>,
    /// For the type `kubernetes`: the pod; the first part of the node's host name by default.
    #[serde(default)]
    pub pod: Option<String>,
    /// For the type `kubernetes`: the pod's namespace; the daemon's own by default.
    #[serde(default)]
    pub namespace: Option<String>,
    /// For the type `command`: the command that reports the state of the node's process.
    #[serde(default)]
    pub probe: Vec<String>,
    /// For the type `command`: the command that starts the process.
    #[serde(default)]
    pub start: Vec<String>,
    /// For the type `command`: the command that ends the process and starts it again.
    #[serde(default)]
    pub restart: Vec<String>,
}

/// Everything the process actuator has to know of a node.
#[derive(Clone, PartialEq, Eq)]
pub struct ProcessSpec {
    pub node: String,
    /// `host:port` of its API.
    pub address: String,
    /// Its data directory, absolute.
    pub data_dir: PathBuf,
    /// Its config file, absolute, if it is known.
    pub config: Option<PathBuf>,
    /// The systemd unit that runs it, if it is known.
    pub unit: Option<String>,
    /// True if the node may be on another host, so that the daemon must check again before it acts. The node's name could
    /// not be resolved, or its data directory did not exist.
    pub may_be_on_other_host: bool,
    /// True if the node must be started through `unit`, and never directly.
    pub by_unit: bool,
    /// True if the config names neither a type of actuator nor a unit. The daemon then learns from the running process
    /// whether to start the node through a unit, directly, or not at all.
    pub learns_start_method: bool,
    /// Why this daemon can't start the node, if something else runs its process, such as a container.
    pub run_by_other: Option<String>,
    /// The file system that held the node's data, if the daemon has read that from a running process.
    pub file_system: Option<FileSystem>,
    /// The user and groups of the node's process, if the daemon has read them from a running process.
    pub identity: Option<Identity>,
    /// The users who can change the daemon's own program or config. They control the daemon anyway, so it trusts other
    /// files that they can write.
    pub trusted: Writers,
    /// Program and arguments; empty while they are not known.
    pub command: Vec<String>,
    pub cwd: Option<PathBuf>,
    /// Variables of the process.
    pub env: BTreeMap<String, String>,
    pub log_file: PathBuf,
}

/// Omits the command and the environment variables, because they may contain secrets.
impl std::fmt::Debug for ProcessSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut text = f.debug_struct("ProcessSpec");
        text.field("node", &self.node).field("data_dir", &self.data_dir).field("unit", &self.unit);
        text.finish_non_exhaustive()
    }
}

impl ProcessSpec {
    /// Whether it is known how to start the process.
    pub fn is_startable(&self) -> bool {
        self.run_by_other.is_none() && (self.by_unit || !self.command.is_empty())
    }

    /// Whether the daemon learns the command, working directory and variables from the node's process, as well as the
    /// start method. It does so only if it is not given the node's config file either.
    pub fn learns_command(&self) -> bool {
        self.learns_start_method && self.config.is_none()
    }

    /// How it is started, for people: without its arguments, unless they only name its config.
    pub fn shown(&self) -> String {
        match (&self.unit, &self.command[..]) {
            (Some(unit), _) if self.by_unit => format!("systemctl start {}", shell_word(unit)),
            (_, [program, flag, file])
                if flag == "--config" && self.config.as_deref() == Some(Path::new(file)) =>
            {
                format!("{} --config {}", shell_word(program), shell_word(file))
            }
            _ => format!("{} …", program::secrets::program_of(&self.command)),
        }
    }
}

impl NodeConfig {
    /// How this node's process is started; none if it is on another host or must not be started.
    pub(super) fn process_spec(
        &self,
        position: usize,
        recovery_dir: &Path,
        errors: &mut Vec<ConfigError>,
        warnings: &mut Vec<String>,
    ) -> Option<ProcessSpec> {
        let key = |name: &str| format!("nodes[{position}].actuator.{name}");
        let configured = self.actuator.clone().unwrap_or_default();
        let mut spec = ProcessSpec {
            node: self.id.clone(),
            address: self.address(),
            data_dir: self.data_dir.clone(),
            config: self.config.clone(),
            unit: configured.unit.clone().or_else(|| self.unit.clone()),
            may_be_on_other_host: false,
            by_unit: false,
            learns_start_method: false,
            run_by_other: None,
            file_system: None,
            identity: None,
            trusted: Writers::new(),
            command: if configured.command.is_empty() { self.default_command() } else { configured.command },
            cwd: configured.cwd.as_deref().map(absolute),
            env: configured.env,
            log_file: match configured.log_file {
                Some(file) => absolute(&file),
                None => crate::paths::logs(recovery_dir).join(format!("{}.log", self.id)),
            },
        };

        match self.actuator.as_ref().map(|actuator| actuator.kind.as_str()) {
            Some("none" | "docker" | "kubernetes" | "command") => return None,
            Some("process") => {
                if spec.command.first().is_none_or(String::is_empty) {
                    let why = "is required: program and arguments (or give the node's `config`)";
                    errors.push(ConfigError::invalid(key("command"), why));
                    return None;
                }
            }
            Some("systemd") => {
                spec.by_unit = true;
                if spec.unit.as_ref().is_none_or(String::is_empty) {
                    errors
                        .push(ConfigError::invalid(key("unit"), "is required: the unit that runs the node"));
                    return None;
                }
            }
            Some(other) => {
                let why = format!(
                    "`{other}` is unknown; use `process`, `systemd`, `docker`, `kubernetes`, `command` or `none`"
                );
                errors.push(ConfigError::invalid(key("type"), why));
                return None;
            }
            None => {
                // Without an `actuator`, the node is started through its unit if it has one, and directly if not.
                spec.by_unit = spec.unit.is_some();
                spec.learns_start_method = spec.unit.is_none();

                let id = &self.id;
                match self.is_here() {
                    Ok(true) => {}
                    Ok(false) => return None,
                    Err(why) => {
                        let later = format!("it is looked up again when {id} is down");
                        warnings.push(format!("{id}: no actuator yet: {why}; {later}"));
                        spec.may_be_on_other_host = true;
                    }
                }
            }
        }

        if let Err(why) = self.check_node_config(&spec.env) {
            errors.push(ConfigError::invalid(format!("nodes[{position}].config"), why));
        }
        Some(spec)
    }

    /// Whether the node is on this host. Resolving a remote name may be slow, so a host name is resolved only if the node's
    /// data directory exists here or its `config` is given. An error says why the answer is unknown.
    fn is_here(&self) -> Result<bool, String> {
        let needs_no_name_server = self.host == "localhost" || self.host.parse::<IpAddr>().is_ok();
        if needs_no_name_server || self.config.is_some() || self.data_dir.exists() {
            is_this_host(&self.address())
        } else {
            Err(format!("{} does not exist here", self.data_dir.display()))
        }
    }

    /// `coordinator --config F`, with the program beside this one, else from PATH.
    fn default_command(&self) -> Vec<String> {
        let Some(config) = &self.config else { return Vec::new() };
        let program = coordinator_program();
        [program.as_path(), Path::new("--config"), config].map(|p| p.display().to_string()).to_vec()
    }

    /// Checks that the coordinator's own config, with the overrides in `env`, has the same node id and data directory as
    /// this entry. Otherwise the daemon would watch the lock of another node.
    fn check_node_config(&self, env: &BTreeMap<String, String>) -> Result<(), String> {
        let Some(path) = &self.config else { return Ok(()) };
        let object = read_object(path).map_err(|e| e.to_string())?;
        let setting = |key: &str| {
            let from_env = env.get(&format!("HOLDFAST_{}", key.to_uppercase())).map(String::as_str);
            from_env.or_else(|| object.get(key)?.as_str())
        };
        if let Some(id) = setting("node_id")
            && id != self.id
        {
            return Err(format!("{} is the config of node `{id}`", path.display()));
        }
        if let Some(folder) = setting("data_dir")
            && Path::new(folder).is_absolute()
            && normal(Path::new(folder)) != normal(&self.data_dir)
        {
            let expected = self.data_dir.display();
            return Err(format!("{} says data_dir {folder}, this file says {expected}", path.display()));
        }
        Ok(())
    }
}

pub(super) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// The path with its links resolved. A path that does not exist is only made absolute.
pub fn normal(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| absolute(path))
}

/// Whether `host:port` is on this machine, which means that one of its IP addresses can be bound here. Fails if the name
/// can't be resolved, as may happen while the machine boots.
pub fn is_this_host(address: &str) -> Result<bool, String> {
    is_this_host_within(address, LONGEST_LOOKUP)
}

/// Like [`is_this_host`], for a caller that can wait only `limit` for the name server.
pub fn is_this_host_within(address: &str, limit: Duration) -> Result<bool, String> {
    let found = client::names::lookup_blocking(address, limit);
    let found = found.map_err(|e| format!("{address} can't be resolved: {e}"))?;
    Ok(found.iter().any(|address| UdpSocket::bind((address.ip(), 0)).is_ok()))
}
