//! PURE. A bundle: everything that one host gets from its site, which is a set of services, each with its files.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The services and files of one host.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bundle {
    pub site_id: String,
    pub host: String,
    /// Every revision of the site so far, the present one last.
    pub revisions: Vec<String>,
    /// The id of the site's cluster, once it is known. The host's node must not have the data of another cluster.
    pub cluster_id: Option<String>,
    /// When the newest credential was issued, by the operator's clock.
    pub issued_s: u64,
    pub services: BTreeMap<Service, Vec<File>>,
}

/// The units that a site manages, in the order in which they are started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Service {
    Node,
    Alertmanager,
    Monitor,
    Prometheus,
    Recovery,
    Worker,
    Backup,
}

impl Service {
    pub fn unit(self) -> &'static str {
        match self {
            Service::Node => "holdfast-coordinator@node.service",
            Service::Alertmanager => "prometheus-alertmanager.service",
            Service::Monitor => "holdfast-monitor.service",
            Service::Recovery => "holdfast-recovery.service",
            Service::Worker => "holdfast-worker.service",
            Service::Backup => "holdfast-backup.timer",
            Service::Prometheus => "prometheus.service",
        }
    }

    /// The Debian package that has the unit.
    pub fn package(self) -> &'static str {
        match self {
            Service::Alertmanager => "prometheus-alertmanager",
            Service::Prometheus => "prometheus",
            _ => "holdfast",
        }
    }

    /// The path of the service's main config file.
    pub fn config(self) -> &'static str {
        match self {
            Service::Node => "/etc/holdfast/node.json",
            Service::Alertmanager => "/etc/prometheus/holdfast/alertmanager.yml",
            Service::Monitor => "/etc/holdfast/monitor.json",
            Service::Recovery => "/etc/holdfast/recovery_config.json",
            Service::Worker => "/etc/holdfast/worker.env",
            Service::Backup => "/etc/holdfast/backup.env",
            Service::Prometheus => "/etc/prometheus/holdfast/prometheus.yml",
        }
    }

    /// The config file that Debian's package ships, and that the service stops reading once it uses the site's config.
    pub fn displaced_config(self) -> Option<&'static str> {
        match self {
            Service::Alertmanager => Some("/etc/prometheus/alertmanager.yml"),
            Service::Prometheus => Some("/etc/prometheus/prometheus.yml"),
            _ => None,
        }
    }

    /// The file from which Debian's unit takes its flags.
    pub fn flags_file(self) -> Option<&'static str> {
        match self {
            Service::Alertmanager => Some("/etc/default/prometheus-alertmanager"),
            Service::Prometheus => Some("/etc/default/prometheus"),
            _ => None,
        }
    }

    pub fn ports(self) -> &'static [u16] {
        match self {
            Service::Node => &[NODE_PORT, METRICS_PORT],
            Service::Alertmanager => &[ALERTMANAGER_PORT],
            Service::Monitor => &[MONITOR_PORT],
            Service::Recovery => &[DAEMON_PORT],
            Service::Prometheus => &[PROMETHEUS_PORT],
            Service::Worker | Service::Backup => &[],
        }
    }
}

pub const NODE_PORT: u16 = 8080;
/// The port of a node's metrics. A node's default would be 9090, which a Prometheus on the same host needs.
pub const METRICS_PORT: u16 = 8180;
pub const DAEMON_PORT: u16 = 8070;
pub const MONITOR_PORT: u16 = 8090;
pub const PROMETHEUS_PORT: u16 = 9090;
pub const ALERTMANAGER_PORT: u16 = 9093;

impl std::fmt::Display for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// What is done to a service. From `Update` to `Start`, each action makes the earlier ones unnecessary, so the maximum
/// of several needed actions satisfies them all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Write files that the program rereads by itself, and enable its unit.
    Update,
    Reload,
    Restart,
    Start,
    Stop,
}

/// Who may read a file. Root owns them all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Readers {
    Root,
    Holdfast,
    Prometheus,
    Everybody,
    /// `Monitor` and `Backup` occur in no bundle that is sent. The host sets them itself: see [`crate::accounts`].
    Monitor,
    Backup,
}

impl Readers {
    pub fn group_and_mode(self) -> (&'static str, u32) {
        match self {
            Readers::Root => ("root", 0o600),
            Readers::Holdfast => ("holdfast", 0o640),
            Readers::Prometheus => ("prometheus", 0o640),
            Readers::Everybody => ("root", 0o644),
            Readers::Monitor => ("holdfast-monitor", 0o640),
            Readers::Backup => ("holdfast-backup", 0o640),
        }
    }
}

/// A file that a host is to have.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct File {
    pub path: String,
    pub readers: Readers,
    /// The action that makes a change of the content take effect.
    pub needs: Action,
    pub content: String,
}

impl File {
    pub(crate) fn new(path: impl Into<String>, readers: Readers, content: impl Into<String>) -> File {
        File { path: path.into(), readers, needs: Action::Update, content: content.into() }
    }

    /// Returns the file with `needs` as the action that a change of it requires.
    pub(crate) fn needs(self, needs: Action) -> File {
        File { needs, ..self }
    }
}
