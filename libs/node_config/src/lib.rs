//! A node's config. Keys from the coordinator's original operator guide keep their names and defaults.
//!
//! `keys` declares the keys, each of which may also come from the [`environment`]. [`check`] reports every
//! invalid value at once, and [`access`] reads the secrets. [`reload`] works out what a changed file changes in a
//! running node. [`effective`] shows the config without its secrets.
//!
//! Reading a config yields *faults*, which keep the node from starting, and *remarks*, which don't. A remark is either a
//! warning or a note.

pub mod access;
pub mod check;
mod declare;
pub mod effective;
pub mod environment;
mod findings;
pub mod keyring;
mod keys;
mod memory;
mod peer;
pub mod reload;

pub use declare::{Key, Reload};
pub use keys::{Config, KEYS};
pub use peer::{AuthUser, Peer, join_host_port};

use api::name::is_loopback;
use environment::Environment;
use program::config::{ConfigError, misplaced, nearest, read_with_warnings};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// How much a remark matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grade {
    /// The setting can cost availability or safety.
    Warning,
    /// The setting is only unusual.
    Note,
}

/// Something the config's reader should know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remark {
    /// How much the remark matters.
    pub grade: Grade,
    /// The key or variable that the remark is about.
    pub key: String,
    /// The remark, to be read after the key's name.
    pub text: String,
}

impl std::fmt::Display for Remark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let grade = match self.grade {
            Grade::Warning => "warning",
            Grade::Note => "note",
        };
        write!(f, "{grade}: `{}` {}", self.key, self.text)
    }
}

/// The result of reading a config.
#[derive(Debug)]
pub struct Reading {
    /// The config, if every key could be read; it may still have faults.
    pub config: Option<Config>,
    /// The errors that keep a node from starting.
    pub faults: Vec<ConfigError>,
    /// Warnings and notes.
    pub remarks: Vec<Remark>,
}

impl Config {
    /// Reads the file, applies the environment on top, and checks the result, reporting all findings at once.
    /// Relative paths are resolved against the working directory.
    pub fn read(path: Option<&Path>, environment: &Environment) -> Reading {
        let mut reading = Config::read_as_written(path, environment);
        reading.config.iter_mut().for_each(Config::make_paths_absolute);
        reading
    }

    /// Fails if a relative `data_dir` or `db_path` has no data in the working directory, but has data beside the config
    /// file. The node was then probably started in the wrong directory, and would start empty.
    pub fn check_working_directory(
        path: Option<&Path>,
        environment: &Environment,
    ) -> Result<(), ConfigError> {
        // A pipe can be read only once, and nothing lies beside it.
        let Some(path) = path.filter(|path| path.is_file()) else { return Ok(()) };
        let Some(config) = Config::read_as_written(Some(path), environment).config else { return Ok(()) };

        let has_own_data = |folder: &Path| holds_data_of(&config.node_id, folder);
        let is_new_node = !has_own_data(&config.data_dir);
        if let Some(error) = misplaced("data_dir", &config.data_dir, path, has_own_data) {
            return Err(error);
        }

        // `db_path` is checked only for a node that has data. A new node is expected to have no database.
        if !is_new_node
            && let Some(db_path) = &config.db_path
            && let Some(error) = misplaced("db_path", db_path, path, Path::exists)
        {
            return Err(error);
        }
        Ok(())
    }

    /// Makes every path absolute, except `-`, which stands for standard output.
    fn make_paths_absolute(&mut self) {
        let optional = [
            &mut self.db_path,
            &mut self.log_file,
            &mut self.otlp_headers_file,
            &mut self.otlp_ca_path,
            &mut self.jwt_secret_file,
            &mut self.jwt_keyring_file,
            &mut self.cert_path,
            &mut self.key_path,
            &mut self.ca_path,
            &mut self.cluster_secret_file,
            &mut self.cluster_keyring_file,
        ];
        let named = optional.into_iter().flatten().filter(|path| path.as_os_str() != "-");
        for path in named.chain([&mut self.data_dir]) {
            *path = program::input::full_path(path);
        }
    }

    /// Like [`Config::read`], but leaves relative paths as they are.
    fn read_as_written(path: Option<&Path>, environment: &Environment) -> Reading {
        // The warnings about the file and the environment, each as a key or variable and a text. They become remarks.
        let mut warnings = Vec::new();
        let object = match path.map(|path| read_with_warnings(path, &mut warnings)).transpose() {
            Ok(object) => object.unwrap_or_default(),
            Err(fault) => return Reading { config: None, faults: vec![fault], remarks: Vec::new() },
        };

        let mut reading = read_with_environment(object, environment, path.is_some(), &mut warnings);
        reading.remarks.extend(warnings.into_iter().map(|(key, text)| Remark {
            grade: Grade::Warning,
            key,
            text,
        }));
        if let Some(config) = &reading.config {
            reading.remarks.extend(exposed_files(config, path));
            reading.remarks.extend(memory::remark(config));
        }
        reading
    }

    /// Reads a config like [`Config::read`], and fails if it has a fault.
    pub fn load(
        path: Option<&Path>,
        environment: &Environment,
    ) -> Result<(Config, Vec<Remark>), ConfigError> {
        match Config::read(path, environment) {
            Reading { config: Some(config), faults, remarks } if faults.is_empty() => Ok((config, remarks)),
            Reading { mut faults, .. } if faults.len() == 1 => Err(faults.remove(0)),
            Reading { faults, .. } => Err(ConfigError::Many(faults)),
        }
    }

    /// The path of the DuckDB file.
    pub fn db_path(&self) -> PathBuf {
        self.db_path.clone().unwrap_or_else(|| self.data_dir.join("coordinator.duckdb"))
    }

    /// The settings of the OTLP export, or `None` if nothing is exported.
    pub fn export(&self, environment: &Environment) -> Result<Option<otlp::Settings>, otlp::SettingsError> {
        let preset = otlp::Preset {
            endpoint: self.otlp_endpoint.clone(),
            ratio: Some(self.trace_sample_ratio),
            interval_seconds: Some(self.otlp_metrics_interval_seconds),
            default_ratio: 0.0,
        };
        let Some(mut settings) = otlp::Environment::read(environment, &preset).settings else {
            return Ok(None);
        };

        let headers = self.otlp_headers_file.as_deref().map(otlp::settings::read_headers).transpose()?;
        settings.headers = headers.unwrap_or_default();
        settings.ca = self.otlp_ca_path.clone();
        settings.limit_to(otlp::Signals::parse(&self.otlp_signals)?);
        Ok(Some(settings))
    }

    /// The host to bind; none for all addresses of the machine.
    ///
    /// That is `listen` if it is set, or else `host` if it is written as a loopback address, such as `localhost`.
    /// `host` is not resolved for this purpose, because Debian's hosts file maps a machine's own name to a loopback
    /// address.
    pub fn bind_host(&self) -> Option<&str> {
        self.listen.as_deref().or_else(|| is_loopback(&self.host).then_some(&self.host))
    }

    /// The files that the cluster secrets and the token secrets are read from, with the keys that name them.
    pub fn secret_files(&self) -> [(&'static str, Option<&Path>); 2] {
        let of_cluster = match self.cluster_keyring_file.as_deref() {
            None => ("cluster_secret_file", self.cluster_secret_file.as_deref()),
            keyring => ("cluster_keyring_file", keyring),
        };
        let (token_key, token_file) = match self.jwt_keyring_file.as_deref() {
            None => ("jwt_secret_file", self.jwt_secret_file.as_deref()),
            keyring => ("jwt_keyring_file", keyring),
        };
        [of_cluster, (token_key, if self.enable_auth { token_file } else { None })]
    }

    /// Whether the config names a file with one or more cluster secrets.
    fn has_cluster_secret(&self) -> bool {
        self.cluster_secret_file.is_some() || self.cluster_keyring_file.is_some()
    }

    /// The files without which a node can't start, with the keys that name them.
    pub fn needed_files(&self) -> [(&'static str, Option<&Path>); 5] {
        let [of_cluster, of_tokens] = self.secret_files();
        let [cert, key, ca] = if self.enable_tls {
            [self.cert_path.as_deref(), self.key_path.as_deref(), self.ca_path.as_deref()]
        } else {
            [None; 3]
        };
        [of_cluster, of_tokens, ("cert_path", cert), ("key_path", key), ("ca_path", ca)]
    }

    /// The address that is advertised to peers and clients: `host:port`.
    ///
    /// If exactly one entry of `peers` is this node under a longer name, that entry's address is used. In a
    /// StatefulSet, a pod knows only its short name, which is also its node id. Other pods can resolve only the full
    /// name.
    pub fn address(&self) -> String {
        let mut own_entries = self.peers.iter().filter(|peer| self.is_own_full_name(peer));
        match (own_entries.next(), own_entries.next()) {
            (Some(peer), None) => peer.address(),
            _ => join_host_port(&self.host, self.port),
        }
    }

    /// The host of [`Config::address`]: a name, or an IP address without brackets.
    pub fn advertised_host(&self) -> String {
        let address = self.address();
        let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
        host.trim_start_matches('[').trim_end_matches(']').to_owned()
    }

    /// True if `peer` is this node under a longer name, such as `node-1.holdfast` for the host `node-1`.
    fn is_own_full_name(&self, peer: &Peer) -> bool {
        let host_is_short_name = self.host == self.node_id && !self.host.contains('.');
        let peer_may_be_this_node =
            peer.port == self.port && peer.id.as_ref().is_none_or(|id| *id == self.node_id);
        let suffix = peer.host.strip_prefix(self.host.as_str());
        let peer_adds_domain = suffix.is_some_and(|suffix| suffix.len() > 1 && suffix.starts_with('.'));
        host_is_short_name && peer_may_be_this_node && peer_adds_domain
    }
}

impl TryFrom<Map<String, Value>> for Config {
    type Error = ConfigError;

    /// The keys' types are checked, their values are not.
    fn try_from(mut object: Map<String, Value>) -> Result<Config, ConfigError> {
        let mut faults = Vec::new();
        let config = Config::take_from(&mut object, &mut faults);
        faults.extend(unknown_key_faults(&object));
        match config {
            Some(config) if faults.is_empty() => Ok(config),
            _ => Err(ConfigError::Many(faults)),
        }
    }
}

/// Whether `folder` holds the data of the node `node_id`. It may hold another node's data, when several nodes share one
/// config and each has its own working directory.
fn holds_data_of(node_id: &str, folder: &Path) -> bool {
    let identity_file = folder.join("identity.json");
    let Ok(bytes) = std::fs::read(&identity_file) else {
        // The identity is unreadable or missing, so the owner is unknown. Any identity or Raft log counts as this node's.
        return identity_file.exists() || folder.join("raft").exists();
    };

    match serde_json::from_slice::<Value>(&bytes) {
        Ok(identity) => identity["node_id"].as_str() == Some(node_id),
        // A damaged identity counts as this node's too.
        Err(_) => true,
    }
}

/// Returns a warning for each file that other users can read and that holds secrets or the tasks' data.
fn exposed_files<'a>(
    config: &'a Config,
    config_file: Option<&'a Path>,
) -> impl Iterator<Item = Remark> + use<'a> {
    let files = [
        ("jwt_secret", if config.jwt_secret.is_some() { config_file } else { None }),
        ("auth_users", if config.auth_users.is_empty() { None } else { config_file }),
        ("jwt_secret_file", config.jwt_secret_file.as_deref()),
        ("cluster_secret_file", config.cluster_secret_file.as_deref()),
        ("jwt_keyring_file", config.jwt_keyring_file.as_deref()),
        ("cluster_keyring_file", config.cluster_keyring_file.as_deref()),
        ("key_path", config.key_path.as_deref()),
        ("otlp_headers_file", config.otlp_headers_file.as_deref()),
        ("db_path", config.db_path.as_deref().filter(|path| !path.starts_with(&config.data_dir))),
    ];
    files.into_iter().filter_map(|(key, file)| {
        let text = program::private::exposed(file?)?;
        Some(Remark { grade: Grade::Warning, key: key.to_owned(), text })
    })
}

/// Returns a fault for each key that is left after the known keys were removed, and suggests the most similar known
/// key. To keep the list short, it has no more faults than there are known keys.
fn unknown_key_faults(left: &Map<String, Value>) -> Vec<ConfigError> {
    let known: Vec<String> = KEYS.iter().map(|key| key.name.to_owned()).collect();
    let fault = |key: &String| ConfigError::UnknownKey { key: key.clone(), nearest: nearest(key, &known) };
    left.keys().take(KEYS.len()).map(fault).collect()
}

/// Overrides the file's keys in `object` with the environment, reads the result as a config, and checks it. Warnings
/// about the environment's values are added to `warnings`, which the caller turns into remarks.
fn read_with_environment(
    mut object: Map<String, Value>,
    environment: &Environment,
    has_file: bool,
    warnings: &mut Vec<(String, String)>,
) -> Reading {
    // `sources` maps each key that the environment has set to the name of its variable.
    let mut sources = environment::overlay(&mut object, environment, has_file, warnings);
    let mut faults = Vec::new();
    peer::expand(&mut object, &mut faults);

    // OpenTelemetry's standard variables (`OTEL_*`) apply only where the config sets nothing. So find out what the
    // config sets before `take_from` removes the keys from `object` and fills in the defaults.
    let preset = explicit_otlp_settings(&object);
    let mut config = Config::take_from(&mut object, &mut faults);

    let standard_variables = otlp::Environment::read(environment, &preset);
    warnings.extend(standard_variables.ignored);
    if let (Some(config), Some(settings)) = (&mut config, standard_variables.settings) {
        sources.extend(adopt_standard_variables(config, settings));
    }
    faults.extend(unknown_key_faults(&object));

    let mut remarks = environment::ignored(environment, has_file);
    remarks.extend(sources.iter().map(|(key, variable)| {
        let text = format!("is set by {variable} in the environment");
        Remark { grade: Grade::Note, key: (*key).to_owned(), text }
    }));
    if let Some(config) = &config {
        let found = check::check(config);
        faults.extend(found.faults);
        remarks.extend(found.remarks);
    }

    for fault in &mut faults {
        name_the_source(fault, &sources);
    }
    Reading { config, faults, remarks }
}

/// The export settings that the config's keys in `object` set explicitly. A key that is not set yields `None`.
fn explicit_otlp_settings(object: &Map<String, Value>) -> otlp::Preset {
    otlp::Preset {
        endpoint: object.get("otlp_endpoint").and_then(Value::as_str).map(str::to_owned),
        ratio: object.get("trace_sample_ratio").and_then(Value::as_f64),
        interval_seconds: object.get("otlp_metrics_interval_seconds").and_then(Value::as_u64),
        default_ratio: 0.0,
    }
}

/// Copies the values that OpenTelemetry's standard variables (`OTEL_*`) have set into the config. Returns each changed
/// key with the name of its variable.
fn adopt_standard_variables(config: &mut Config, settings: otlp::Settings) -> Vec<(&'static str, String)> {
    use otlp::settings::{ENDPOINT_VARIABLE, INTERVAL_VARIABLE, RATIO_VARIABLE, SAMPLER_VARIABLE};
    let mut sources = Vec::new();
    if config.otlp_endpoint != settings.endpoint {
        config.otlp_endpoint = settings.endpoint;
        sources.push(("otlp_endpoint", ENDPOINT_VARIABLE.to_owned()));
    }
    if config.trace_sample_ratio != settings.sampler.ratio {
        config.trace_sample_ratio = settings.sampler.ratio;
        sources.push(("trace_sample_ratio", format!("{SAMPLER_VARIABLE} or {RATIO_VARIABLE}")));
    }
    let seconds = settings.metrics_interval.as_secs_f64().ceil() as u64;
    if config.otlp_metrics_interval_seconds != seconds {
        config.otlp_metrics_interval_seconds = seconds;
        sources.push(("otlp_metrics_interval_seconds", INTERVAL_VARIABLE.to_owned()));
    }
    sources
}

/// Adds to a fault which variable set the value, because the reader would otherwise search the file for it.
fn name_the_source(fault: &mut ConfigError, sources: &BTreeMap<&'static str, String>) {
    let ConfigError::Invalid { key, message } = fault else { return };
    if let Some(variable) = sources.get(key.split(['.', '[']).next().unwrap_or_default()) {
        message.push_str(&format!(" ({variable} in the environment sets it)"));
    }
}

#[cfg(test)]
mod tests;
