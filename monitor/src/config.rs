//! The monitor's settings. Flags override the config file, which overrides the defaults. A *fault* here is an
//! invalid setting. Each check adds its faults to one list, so that all of them are reported together. A check that has
//! found a fault may return a placeholder, such as an empty string. It is never used, because loading then fails.

use crate::access::{AccessConfig, AuthUser, PublicUrl};
use crate::discovery::MAX_NODES;
use crate::history;
use client::http::{CA_VARIABLE, TOKEN_FILE_VARIABLE};
use program::config::{self, ConfigError};
use program::help::{Example, example};
use program::input::{file_variable, full_path, without_credentials};
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use triage::detectors::Limits;
use web::manual::Manual;

/// Where the monitor listens by default.
pub const DEFAULT_LISTEN: &str = "127.0.0.1:8090";
/// The shortest and the longest interval, seconds.
const INTERVAL_SECONDS: std::ops::RangeInclusive<f64> = 0.05..=3_600.0;

/// The variable that holds `auth_users` if the config file has none. A node reads the same one.
const USERS_VARIABLE: &str = "HOLDFAST_AUTH_USERS";

/// The most characters of `cluster_name`.
const MAX_NAME_CHARS: usize = 200;

const EXAMPLES: &[Example] = &[
    example(
        "Watch three nodes, and keep their history",
        "monitor --nodes host1:8080 host2:8080 host3:8080 --output-dir history",
    ),
    example("Check a config before you restart the monitor", "monitor --config monitor.json --check-config"),
];

/// What the command line may say.
#[derive(Debug, Clone, Default, clap::Parser)]
#[command(name = "monitor", version = api::BUILD, about = "Watches a Holdfast cluster and serves the cluster view.")]
#[command(after_help = program::help::section(EXAMPLES))]
pub struct Flags {
    /// The coordinators to watch, `host:port`, separated by spaces or commas.
    #[arg(long, num_args = 1.., value_delimiter = ',', value_name = "HOST:PORT")]
    pub nodes: Vec<String>,
    /// A file of further addresses, as a JSON array or separated by lines, commas or spaces; read again when it changes.
    #[arg(long, value_name = "FILE")]
    pub nodes_file: Option<PathBuf>,
    /// A DNS name that resolves to the nodes. It is looked up every 10 seconds.
    #[arg(long, value_name = "HOST:PORT")]
    pub dns: Option<String>,
    /// The address of the load balancer or Kubernetes Service that clients use. It is probed like a node.
    #[arg(long, value_name = "URL")]
    pub client_url: Option<String>,
    /// What the pages call the cluster, such as `ci-berlin`. [default: the start of its id]
    #[arg(long, value_name = "NAME", env = "HOLDFAST_CLUSTER_NAME", hide_env_values = true)]
    pub cluster_name: Option<String>,
    /// Seconds between two checks of the nodes; fractions are allowed. [default: 1]
    #[arg(long, value_name = "SECONDS")]
    pub interval: Option<f64>,
    /// Where to write history.duckdb, snapshots.jsonl, events.jsonl and, at the end, report.html.
    #[arg(long, value_name = "DIR")]
    pub output_dir: Option<PathBuf>,
    /// Where to serve the cluster view. [default: 127.0.0.1:8090]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// A recovery daemon to read and to trust with operators' tokens. Those on the members' hosts are found without it.
    #[arg(long, value_name = "URL")]
    pub recovery: Option<String>,
    /// File with the token of the daemon at --recovery. On a cluster without logins, the buttons send it for a user of this machine.
    #[arg(long, value_name = "FILE")]
    pub recovery_token_file: Option<PathBuf>,
    /// More daemons, as --recovery.
    #[arg(long, value_name = "URL", num_args = 1.., value_delimiter = ',')]
    pub other_daemons: Vec<String>,
    /// A Prometheus-compatible server that scrapes the coordinators: history is read from it.
    #[arg(long, value_name = "URL")]
    pub prometheus: Option<String>,
    /// The address under which people open the pages through a reverse proxy, such as `https://ops.example/holdfast/`.
    #[arg(long, value_name = "URL")]
    pub public_url: Option<String>,
    /// The address of this monitor's pages in the links of alerts. [default: --public-url]
    #[arg(long, value_name = "URL")]
    pub cluster_view: Option<String>,
    /// The address of Grafana: alerts, incidents and nodes link to a dashboard.
    #[arg(long, value_name = "URL")]
    pub grafana: Option<String>,
    /// The address under which people open Alertmanager: the pages link to it.
    #[arg(long, value_name = "URL", env = "HOLDFAST_ALERTMANAGER", hide_env_values = true)]
    pub alertmanager: Option<String>,
    /// The address under which people open Prometheus: the pages link to it.
    #[arg(long, value_name = "URL", env = "HOLDFAST_PROMETHEUS_UI", hide_env_values = true)]
    pub prometheus_ui: Option<String>,
    /// The address of the runbooks in the links of alerts. [default: the monitor's own copy, below --cluster-view]
    #[arg(long, value_name = "URL")]
    pub runbooks: Option<String>,
    /// The page of a trace in your trace viewer, with TRACE_ID for its id: runs and repairs link to their traces.
    #[arg(long, value_name = "URL")]
    pub traces: Option<String>,
    /// File with the token for the nodes; without it, HOLDFAST_TOKEN_FILE or HOLDFAST_TOKEN is used.
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Certificates (PEM) of the authorities to trust with https nodes; by default those of HOLDFAST_CA, or the system's.
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Check the settings and that the files which they name can be read, and exit.
    #[arg(long)]
    pub check_config: bool,
    /// A JSON file with the same keys, and `timeout_seconds`, `limits` and `history` beside them.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// What the file may say.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct InFile {
    nodes: Vec<String>,
    nodes_file: Option<PathBuf>,
    dns: Option<String>,
    client_url: Option<String>,
    follow_members: Option<bool>,
    cluster_name: Option<String>,
    interval: Option<f64>,
    timeout_seconds: Option<f64>,
    output_dir: Option<PathBuf>,
    listen: Option<String>,
    recovery: Option<String>,
    recovery_token_file: Option<PathBuf>,
    other_daemons: Vec<String>,
    prometheus: Option<String>,
    prometheus_selector: Option<String>,
    prometheus_token_file: Option<PathBuf>,
    prometheus_ca_path: Option<PathBuf>,
    public_url: Option<String>,
    cluster_view: Option<String>,
    grafana: Option<String>,
    alertmanager: Option<String>,
    prometheus_ui: Option<String>,
    runbooks: Option<String>,
    traces: Option<String>,
    token_file: Option<PathBuf>,
    ca_path: Option<PathBuf>,
    limits: Limits,
    history: history::Settings,
    enable_auth: bool,
    auth_users: Vec<AuthUser>,
    access_token_file: Option<PathBuf>,
    enable_tls: bool,
    cert_path: Option<PathBuf>,
    key_path: Option<PathBuf>,
    host_names: Vec<String>,
}

/// A Prometheus-compatible server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrometheusConfig {
    /// Its address.
    pub url: String,
    /// The labels, in PromQL, that choose the series of one cluster; all coordinators' if it is empty.
    pub selector: String,
    /// File with the token to send to the server.
    pub token_file: Option<PathBuf>,
    /// The CA certificates for the server, if they differ from those for the nodes.
    pub ca_path: Option<PathBuf>,
}

/// Where the links of alerts and incidents lead. Each is a whole URL without a slash at the end.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Links {
    /// This monitor's pages.
    pub cluster_view: Option<String>,
    pub grafana: Option<String>,
    pub alertmanager: Option<String>,
    /// Prometheus as a browser reaches it. History may be read from another address.
    pub prometheus_ui: Option<String>,
    /// The page with a section for each alert.
    pub runbooks: Option<String>,
    /// The page of a trace, with [`TRACE_ID`] for its id.
    pub traces: Option<String>,
}

/// What stands for a trace's id in [`Links::traces`].
pub const TRACE_ID: &str = "TRACE_ID";

impl Links {
    /// The page of a trace, if a trace viewer is configured.
    pub fn of_trace(&self, id: &str) -> Option<String> {
        Some(self.traces.as_ref()?.replace(TRACE_ID, &program::percent_encode(id)))
    }

    /// Takes each link from its flag, or else from the config file. An invalid link is a fault, and is left out.
    fn load(flags: &Flags, in_file: &InFile, faults: &mut Vec<ConfigError>) -> Links {
        let mut check = |key: &str, from_flag: &Option<String>, from_file: &Option<String>| {
            let text = from_flag.as_ref().or(from_file.as_ref())?;
            check_link(key, text, faults)
        };

        // By default, the monitor's pages are at `public_url`, and the runbooks are among those pages.
        let public_url = check("public_url", &flags.public_url, &in_file.public_url);
        let cluster_view = check("cluster_view", &flags.cluster_view, &in_file.cluster_view).or(public_url);
        let own_runbooks =
            cluster_view.as_ref().map(|view| format!("{view}{}", crate::pages::help::RUNBOOKS));

        Links {
            cluster_view,
            grafana: check("grafana", &flags.grafana, &in_file.grafana),
            alertmanager: check("alertmanager", &flags.alertmanager, &in_file.alertmanager),
            prometheus_ui: check("prometheus_ui", &flags.prometheus_ui, &in_file.prometheus_ui),
            runbooks: check("runbooks", &flags.runbooks, &in_file.runbooks).or(own_runbooks),
            traces: check("traces", &flags.traces, &in_file.traces),
        }
    }
}

/// Checks the URL of the setting `key`. Returns none, and adds a fault, if it is invalid.
fn check_link(key: &str, text: &str, faults: &mut Vec<ConfigError>) -> Option<String> {
    if key == "traces" && !text.contains(TRACE_ID) {
        faults.push(ConfigError::invalid(key, "must contain TRACE_ID where a trace's id goes"));
        return None;
    }

    // These two settings name one page each, so no path is appended to them.
    let may_have_query = matches!(key, "runbooks" | "traces");
    match link(text, may_have_query) {
        Ok(url) => Some(url),
        Err(why) => {
            faults.push(ConfigError::invalid(key, why));
            None
        }
    }
}

/// Parses the setting `public_url`. Returns none, and adds a fault, if the monitor can't be served under its path.
fn check_public_url(text: &str, faults: &mut Vec<ConfigError>) -> Option<PublicUrl> {
    // An invalid link adds no fault here, because `Links::load` reports it.
    let may_have_query = false;
    let url = link(text, may_have_query).ok()?;
    match PublicUrl::parse(&url) {
        Ok(public_url) => Some(public_url),
        Err(why) => {
            faults.push(ConfigError::invalid("public_url", why));
            None
        }
    }
}

/// Moves the access settings out of `in_file`, and checks them.
fn take_access_config(flags: &Flags, in_file: &mut InFile, faults: &mut Vec<ConfigError>) -> AccessConfig {
    let given_url = flags.public_url.as_ref().or(in_file.public_url.as_ref());
    let public_url = given_url.and_then(|text| check_public_url(text, faults));
    let mut auth_users = std::mem::take(&mut in_file.auth_users);
    if in_file.enable_auth && auth_users.is_empty() {
        auth_users = parse_users(&std::env::var(USERS_VARIABLE).unwrap_or_default(), faults);
    }

    let access = AccessConfig {
        enable_auth: in_file.enable_auth,
        auth_users,
        access_token_file: in_file.access_token_file.take(),
        enable_tls: in_file.enable_tls,
        cert_path: in_file.cert_path.take(),
        key_path: in_file.key_path.take(),
        host_names: std::mem::take(&mut in_file.host_names),
        public_url,
    };
    faults.extend(access.faults().into_iter().map(|(key, why)| ConfigError::invalid(key, why)));
    access
}

/// Parses the value of [`USERS_VARIABLE`]. A fault quotes nothing of it, because it holds password hashes.
fn parse_users(text: &str, faults: &mut Vec<ConfigError>) -> Vec<AuthUser> {
    let text = program::input::unquoted(text);
    if text.is_empty() {
        return Vec::new();
    }

    serde_json::from_str(text).unwrap_or_else(|_| {
        let why = "must be a JSON list of objects with `username`, `password_hash` and `role`";
        faults.push(ConfigError::invalid(USERS_VARIABLE, why));
        Vec::new()
    })
}

/// Checks a URL on which links are built, and returns it without a slash at the end.
///
/// A link may append a fragment, so the URL must have none. Most links append a path, so the URL must have no query
/// either, unless it `may_have_query`.
fn link(text: &str, may_have_query: bool) -> Result<String, &'static str> {
    let url = reqwest::Url::parse(text.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    match url {
        None => Err("must be a whole address that begins with http:// or https://"),
        Some(url) if !url.username().is_empty() || url.password().is_some() => {
            Err("must not contain a login, because metrics and notifications show it")
        }
        Some(url) if url.fragment().is_some() => Err("must end before the `#`"),
        Some(url) if url.query().is_some() && !may_have_query => Err("must end before the `?`"),
        Some(url) => Ok(url.as_str().trim_end_matches('/').to_owned()),
    }
}

/// The settings in force.
#[derive(Debug, Clone, PartialEq)]
pub struct MonitorConfig {
    /// The nodes to ask, `host:port`, each once.
    pub nodes: Vec<String>,
    /// A file of further nodes.
    pub nodes_file: Option<PathBuf>,
    /// A name whose addresses are nodes.
    pub dns: Option<String>,
    /// The address that clients use, as `scheme://host:port`.
    pub client_url: Option<String>,
    /// Whether members that the cluster's leader names are asked, too.
    pub follow_members: bool,
    /// What the pages call the cluster.
    pub cluster_name: Option<String>,
    /// Whether the nodes are asked by https.
    pub secure: bool,
    /// File with the token to send to the nodes.
    pub token_file: Option<PathBuf>,
    /// Authorities to trust in place of the system's.
    pub ca: Option<PathBuf>,
    /// The time between two rounds.
    pub interval: Duration,
    /// How long a node may take to answer.
    pub timeout: Duration,
    /// Where files go, if anywhere.
    pub output_dir: Option<PathBuf>,
    /// Where to listen.
    pub listen: SocketAddr,
    /// The recovery daemon's URL without a slash at the end.
    pub recovery: Option<String>,
    /// File with that daemon's token, for the orders of a local user.
    pub recovery_token_file: Option<PathBuf>,
    /// The URLs of the other daemons.
    pub other_daemons: Vec<String>,
    /// A server that history is read from.
    pub prometheus: Option<PrometheusConfig>,
    pub links: Links,
    /// The detectors' limits.
    pub limits: Limits,
    /// Who may view the pages, and whether they are served over TLS.
    pub access: AccessConfig,
    /// How long history keeps its data.
    pub history: history::Settings,
    /// The manual to serve. It is no setting: the program puts its own copy here.
    pub manual: Manual,
}

impl MonitorConfig {
    /// The files without which the monitor can't start, with the keys that name them.
    pub fn needed_files(&self) -> [(&'static str, Option<&Path>); 8] {
        let access = &self.access;
        let server = self.prometheus.as_ref();
        let cert_path = if access.enable_tls { access.cert_path.as_deref() } else { None };
        let key_path = if access.enable_tls { access.key_path.as_deref() } else { None };

        [
            ("token_file", self.token_file.as_deref()),
            ("ca_path", self.ca.as_deref()),
            ("recovery_token_file", self.recovery_token_file.as_deref()),
            ("prometheus_token_file", server.and_then(|server| server.token_file.as_deref())),
            ("prometheus_ca_path", server.and_then(|server| server.ca_path.as_deref())),
            ("access_token_file", access.access_token_file.as_deref()),
            ("cert_path", cert_path),
            ("key_path", key_path),
        ]
    }

    /// Merges the flags, the config file and the defaults, and checks the result.
    pub fn load(flags: Flags) -> Result<Self, ConfigError> {
        let mut in_file = read_config_file(&flags)?;

        // Every check adds to this list, so that the user learns of all faults at once.
        let mut faults = Vec::new();
        let links = Links::load(&flags, &in_file, &mut faults);
        let access = take_access_config(&flags, &mut in_file, &mut faults);
        check_output_dir(&flags, &in_file, &mut faults);

        let node_lists = if flags.nodes.is_empty() { in_file.nodes } else { flags.nodes };
        let given: Vec<String> =
            node_lists.iter().flat_map(|text| program::input::list(text)).map(Into::into).collect();
        let secure = check_node_schemes(&given, &mut faults);

        let nodes_file = flags.nodes_file.or(in_file.nodes_file).as_deref().map(full_path);
        let dns = flags.dns.or(in_file.dns);
        let dns = dns.map(|name| check_dns(&name, &mut faults));
        let has_other_source = nodes_file.is_some() || dns.is_some();
        let nodes = check_nodes(&given, has_other_source, &mut faults);
        let client_url = flags.client_url.or(in_file.client_url);
        let client_url = client_url.map(|url| check_url("client_url", &url, &mut faults));

        let cluster_name = check_name(flags.cluster_name.or(in_file.cluster_name), &mut faults);
        let (interval, timeout) =
            check_timing(flags.interval.or(in_file.interval), in_file.timeout_seconds, &mut faults);
        let listen = listen_address(flags.listen.or(in_file.listen), &mut faults);

        let others = if flags.other_daemons.is_empty() { in_file.other_daemons } else { flags.other_daemons };
        let (recovery, other_daemons) =
            check_daemon_urls(flags.recovery.or(in_file.recovery), &others, &mut faults);
        let recovery_token_file = flags.recovery_token_file.or(in_file.recovery_token_file);
        if recovery_token_file.is_some() {
            check_use_of_recovery_token(recovery.as_deref(), listen, &mut faults);
        }

        let prometheus = flags.prometheus.or(in_file.prometheus).map(|url| PrometheusConfig {
            url,
            selector: in_file.prometheus_selector.unwrap_or_default(),
            token_file: in_file.prometheus_token_file,
            ca_path: in_file.prometheus_ca_path,
        });

        for (key, why) in in_file.limits.faults() {
            faults.push(ConfigError::invalid(format!("limits.{key}"), why));
        }
        faults.extend(in_file.history.fault().map(|why| ConfigError::invalid("history", why)));

        // `listen` is none only if its check has added a fault.
        let listen = match listen {
            Some(listen) if faults.is_empty() => listen,
            _ => return Err(combine_faults(faults)),
        };
        Ok(MonitorConfig {
            nodes,
            nodes_file,
            dns,
            client_url,
            follow_members: in_file.follow_members.unwrap_or(true),
            cluster_name,
            secure,
            token_file: flags
                .token_file
                .or(in_file.token_file)
                .or_else(|| file_variable(TOKEN_FILE_VARIABLE)),
            ca: flags.ca.or(in_file.ca_path).or_else(|| file_variable(CA_VARIABLE)),
            interval,
            timeout,
            output_dir: flags.output_dir.or(in_file.output_dir).as_deref().map(full_path),
            listen,
            recovery,
            recovery_token_file,
            other_daemons,
            prometheus,
            links,
            limits: in_file.limits,
            access,
            history: in_file.history,
            manual: Manual::default(),
        })
    }
}

/// Reads the file that `--config` names, and warns if others can read password hashes in it. Without that flag, every
/// key has its default.
fn read_config_file(flags: &Flags) -> Result<InFile, ConfigError> {
    let Some(path) = &flags.config else { return Ok(InFile::default()) };
    let in_file: InFile = config::from_object(config::read_object(path)?)?;
    if !in_file.auth_users.is_empty() {
        program::private::warn_if_exposed("auth_users", path);
    }
    Ok(in_file)
}

/// One error for all faults. A single fault is returned as it is.
fn combine_faults(mut faults: Vec<ConfigError>) -> ConfigError {
    if faults.len() == 1 { faults.remove(0) } else { ConfigError::Many(faults) }
}

/// Adds a fault if the config file's `output_dir` is relative, and the history is beside that file instead of in the
/// working directory. The monitor was then started in the wrong directory, and would begin an empty history.
fn check_output_dir(flags: &Flags, in_file: &InFile, faults: &mut Vec<ConfigError>) {
    if flags.output_dir.is_none()
        && let Some(output_dir) = &in_file.output_dir
        && let Some(config_file) = &flags.config
    {
        let has_history = |folder: &Path| folder.join(history::FILE).exists();
        faults.extend(config::misplaced("output_dir", output_dir, config_file, has_history));
    }
}

/// Returns whether the given nodes are asked by https. Adds a fault if only some of them are.
fn check_node_schemes(given: &[String], faults: &mut Vec<ConfigError>) -> bool {
    match client::http::addresses(given.iter().cloned()) {
        Ok((_, is_https)) => is_https,
        Err(error) => {
            faults.push(ConfigError::invalid("nodes", error.to_string()));
            false
        }
    }
}

/// Adds a fault if the token in `recovery_token_file` could never be used. It goes only to the daemon in `recovery`,
/// and only for users without a login, who may act only if the monitor listens on loopback.
fn check_use_of_recovery_token(
    recovery: Option<&str>,
    listen: Option<SocketAddr>,
    faults: &mut Vec<ConfigError>,
) {
    // An invalid `listen` has a fault of its own, so it is not held against the token.
    let is_loopback = listen.is_none_or(|address| address.ip().is_loopback());
    if recovery.is_none() || !is_loopback {
        let why =
            "works only with `recovery`, and with a loopback address in `listen`; elsewhere operators log in";
        faults.push(ConfigError::invalid("recovery_token_file", why));
    }
}

/// The cluster's name without the spaces around it. An empty name counts as none.
fn check_name(name: Option<String>, faults: &mut Vec<ConfigError>) -> Option<String> {
    let name = name?.trim().to_owned();
    if name.chars().count() > MAX_NAME_CHARS || name.contains(char::is_control) {
        let why = format!("must be one line of at most {MAX_NAME_CHARS} characters");
        faults.push(ConfigError::invalid("cluster_name", why));
    }
    (!name.is_empty()).then_some(name)
}

/// Returns the time between two rounds, and how long a node may take to answer.
fn check_timing(
    interval: Option<f64>,
    timeout: Option<f64>,
    faults: &mut Vec<ConfigError>,
) -> (Duration, Duration) {
    let interval_seconds = interval.unwrap_or(1.0);
    if !INTERVAL_SECONDS.contains(&interval_seconds) {
        let least = INTERVAL_SECONDS.start();
        let most = INTERVAL_SECONDS.end();
        let message = format!("{interval_seconds} s is not between {least} and {most} s");
        faults.push(ConfigError::invalid("interval", message));
    }

    let timeout_seconds = timeout.unwrap_or_else(|| (interval_seconds * 0.8).clamp(0.25, 2.0));
    if !(0.01..=60.0).contains(&timeout_seconds) {
        let message = format!("{timeout_seconds} s is not between 0.01 and 60 s");
        faults.push(ConfigError::invalid("timeout_seconds", message));
    }

    // A number that is no duration, such as a negative one, has a fault already. Zero is its placeholder.
    let to_duration = |seconds: f64| Duration::try_from_secs_f64(seconds).unwrap_or_default();
    (to_duration(interval_seconds), to_duration(timeout_seconds))
}

/// Parses the address to listen on. Returns none, and adds a fault, if the address is invalid.
fn listen_address(given: Option<String>, faults: &mut Vec<ConfigError>) -> Option<SocketAddr> {
    let listen = given.unwrap_or_else(|| DEFAULT_LISTEN.to_owned());
    let parsed = listen.parse().ok();
    if parsed.is_none() {
        let message = format!("`{listen}` is not an IP address and a port, such as {DEFAULT_LISTEN}");
        faults.push(ConfigError::invalid("listen", message));
    }
    parsed
}

/// Parses the `host:port` of the setting `dns`. Returns an empty string, and adds a fault, if it is invalid.
fn check_dns(name: &str, faults: &mut Vec<ConfigError>) -> String {
    node_address(name).unwrap_or_else(|why| {
        faults.push(ConfigError::invalid("dns", format!("`{}`: {why}", without_credentials(name))));
        String::new()
    })
}

/// The valid addresses, without duplicates. `has_other_source` means that a file or a DNS name supplies nodes, so that
/// `given` may be empty.
fn check_nodes(given: &[String], has_other_source: bool, faults: &mut Vec<ConfigError>) -> Vec<String> {
    let mut nodes: Vec<String> = Vec::new();
    for text in given.iter().map(|n| n.trim()).filter(|n| !n.is_empty()) {
        match node_address(text) {
            Ok(node) if nodes.contains(&node) => {}
            Ok(node) => nodes.push(node),
            Err(why) => {
                faults.push(ConfigError::invalid("nodes", format!("`{}`: {why}", without_credentials(text))))
            }
        }
    }
    if !has_other_source && given.iter().all(|n| n.trim().is_empty()) {
        let message =
            "no node to watch; give --nodes host:port …, --nodes-file, --dns, or `nodes` in the config file";
        faults.push(ConfigError::invalid("nodes", message));
    }
    if nodes.len() > MAX_NODES {
        let message = format!("{} nodes, at most {MAX_NODES} can be watched", nodes.len());
        faults.push(ConfigError::invalid("nodes", message));
    }
    nodes
}

/// Parses `host:port`. A leading scheme and a trailing slash are removed.
pub(crate) fn node_address(text: &str) -> Result<String, &'static str> {
    let text = program::input::unquoted(text);
    let bare = text.strip_prefix("https://").or(text.strip_prefix("http://")).unwrap_or(text);
    let bare = bare.strip_suffix('/').unwrap_or(bare);
    if bare.contains('@') {
        return Err("has a login, which the monitor can't use; give the program's own host:port");
    }
    api::name::fault_of_address(bare).map_or(Ok(bare.to_owned()), Err)
}

/// Returns the URL of the daemon in `recovery`, and the URLs of the other daemons without duplicates.
fn check_daemon_urls(
    recovery: Option<String>,
    others: &[String],
    faults: &mut Vec<ConfigError>,
) -> (Option<String>, Vec<String>) {
    let recovery = recovery.map(|url| check_url("recovery", &url, faults));
    let others: std::collections::BTreeSet<_> =
        others.iter().map(|url| check_url("other_daemons", url, faults)).collect();
    let others = others.into_iter().filter(|url| Some(url) != recovery.as_ref()).collect();
    (recovery, others)
}

/// Normalizes a URL to `scheme://host:port`. Returns an empty string, and adds a fault, if it is invalid.
fn check_url(key: &str, text: &str, faults: &mut Vec<ConfigError>) -> String {
    let is_secure = program::input::unquoted(text).starts_with("https://");
    match node_address(text) {
        Ok(address) => format!("{}://{address}", client::http::scheme(is_secure)),
        Err(why) => {
            faults.push(ConfigError::invalid(key, format!("`{}`: {why}", without_credentials(text))));
            String::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    fn load(arguments: &[&str]) -> Result<MonitorConfig, String> {
        let flags = Flags::try_parse_from(["monitor"].iter().chain(arguments)).map_err(|e| e.to_string())?;
        MonitorConfig::load(flags).map_err(|e| e.to_string())
    }

    #[test]
    fn the_examples_parse_and_the_help_fits() {
        let mistakes = program::help::mistakes(<Flags as clap::CommandFactory>::command());
        assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
    }

    #[test]
    fn users_in_a_variable_are_read_and_never_quoted() {
        let mut faults = Vec::new();
        let users = parse_users(r#"[{"username": "ann", "password_hash": "hush"}]"#, &mut faults);
        assert_eq!((users[0].username.as_str(), faults.len()), ("ann", 0));

        assert!(parse_users(r#"["hush"]"#, &mut faults).is_empty());
        assert!(!faults[0].to_string().contains("hush"));
    }

    #[test]
    fn nodes_come_with_spaces_or_commas_and_each_once() {
        let config = load(&["--nodes", "a:1", "http://b:2/", "c:3,a:1 b:2", "--interval", "0.2"]).unwrap();
        assert_eq!(config.nodes, ["a:1", "b:2", "c:3"]);
        assert_eq!(config.interval, Duration::from_millis(200));
        assert_eq!(config.timeout, Duration::from_millis(250));
        assert_eq!(config.listen.port(), 8090);
    }

    #[test]
    fn every_fault_is_reported_at_once() {
        let error = load(&["--nodes", "a:0", "b", "--interval", "0", "--listen", "here", "--recovery", "x"]);
        let error = error.unwrap_err();
        for part in ["`a:0`", "`b`: has no port", "interval", "`here` is not", "`x`: has no port"] {
            assert!(error.contains(part), "{part} is missing in: {error}");
        }
    }

    #[test]
    fn other_daemons_are_read_once_each_and_keep_their_scheme() {
        let others = ["--nodes", "a:1", "--other-daemons", "a:2,https://b:2", "https://b:2/"];
        assert_eq!(load(&others).unwrap().other_daemons.len(), 2);
        assert_eq!(
            load(&[&others[..], &["--recovery", "a:2"]].concat()).unwrap().other_daemons,
            ["https://b:2"]
        );
    }

    #[test]
    fn no_node_is_an_error_that_says_what_to_do() {
        let error = load(&[]).unwrap_err();
        assert!(error.contains("give --nodes host:port"), "{error}");
        let error = load(&["--nodes", " , "]).unwrap_err();
        assert!(error.contains("no node to watch"), "{error}");
        assert!(load(&["--dns", "coordinators.internal:8080"]).unwrap().nodes.is_empty());
        assert!(load(&["--nodes-file", "nodes.txt"]).is_ok());
        assert!(load(&["--dns", "coordinators"]).unwrap_err().contains("has no port"));
    }

    #[test]
    fn a_host_with_anything_odd_in_it_is_refused() {
        for odd in ["a b:1", "a/b:1", "user@h:1", "[::g]:1", "h?:1", "h#:1", ":1", "h:99999"] {
            assert!(load(&["--nodes", odd]).is_err(), "{odd}");
        }
        assert_eq!(load(&["--nodes", "[::1]:8080"]).unwrap().nodes, ["[::1]:8080"]);
    }

    #[test]
    fn flags_lie_over_the_file_and_unknown_keys_are_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        std::fs::write(path, r#"{"nodes": ["f:1"], "interval": 5, "limits": {"confirmations": 3}}"#).unwrap();
        let config = load(&["--config", path, "--nodes", "g:1"]).unwrap();
        assert_eq!((config.nodes[0].as_str(), config.interval.as_secs()), ("g:1", 5));
        assert_eq!(config.limits.confirmations, 3);
        assert_eq!(config.timeout, Duration::from_secs(2));
        std::fs::write(path, r#"{"nodes": ["f:1"], "intervall": 5}"#).unwrap();
        let error = load(&["--config", path]).unwrap_err();
        assert!(error.contains("did you mean `interval`?"), "{error}");
    }

    #[test]
    fn alerts_link_to_the_monitors_own_runbooks_unless_others_are_named() {
        let runbooks =
            |more: &[&str]| load(&[&["--nodes", "a:1"][..], more].concat()).unwrap().links.runbooks;
        assert_eq!(runbooks(&[]), None);

        let public = ["--public-url", "https://ops.test/hf/"];
        assert_eq!(runbooks(&public).unwrap(), "https://ops.test/hf/manual/runbooks");
        let named = ["--cluster-view", "https://ops.test", "--runbooks", "https://wiki.test/r"];
        assert_eq!(runbooks(&named).unwrap(), "https://wiki.test/r");
    }

    #[test]
    fn the_address_of_a_tool_is_a_web_address_without_a_login() {
        for flag in ["--alertmanager", "--prometheus-ui"] {
            for wrong in ["javascript:alert(1)", "https://ann:s3cret@tool.test"] {
                let error = load(&["--nodes", "a:1", flag, wrong]).unwrap_err();
                assert!(!error.contains("s3cret"), "{error}");
            }
        }
    }

    #[test]
    fn only_a_monitor_on_loopback_takes_the_daemons_token() {
        let listening_on = |address: &str| {
            let daemon = ["--recovery", "http://127.0.0.1:2", "--recovery-token-file", "token"];
            load(&[&["--nodes", "a:1", "--listen", address][..], &daemon[..]].concat())
        };
        assert!(listening_on("127.0.0.1:1").is_ok());
        assert!(listening_on("0.0.0.0:1").unwrap_err().contains("recovery_token_file"));
    }

    #[test]
    fn the_clusters_name_is_one_short_line() {
        let named = |name: &str| load(&["--nodes", "a:1", "--cluster-name", name]).map(|it| it.cluster_name);
        assert_eq!(named(" ci-berlin ").unwrap().as_deref(), Some("ci-berlin"));
        assert_eq!(named("").unwrap(), None);
        assert!(named("a\nb").unwrap_err().contains("cluster_name"));
        assert!(named(&"x".repeat(MAX_NAME_CHARS + 1)).unwrap_err().contains("cluster_name"));
    }

    #[test]
    fn a_link_is_a_whole_address_that_can_be_continued() {
        assert_eq!(link(" https://ops.test/grafana/ ", false).unwrap(), "https://ops.test/grafana");
        assert_eq!(link("http://wiki.test/a b?page=7", true).unwrap(), "http://wiki.test/a%20b?page=7");
        for wrong in
            ["docs/runbooks.md", "grafana:3000", "http://u:p@g.test", "http://g.test/#a", "http://g.test/?a"]
        {
            assert!(link(wrong, false).is_err(), "{wrong}");
        }
    }
}
