//! PURE. The two files of a site that an operator may edit: `site.json` and `receivers.json`.

use crate::Error;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use stack::layout::MAX_NODES;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// With fewer nodes than this, no node can be restarted without an outage.
const MIN_NODES: usize = 3;
/// The longest host name. It is limited because the name is also the id of the host's node and of its worker.
const MAX_HOST_BYTES: usize = 64;

/// `site.json`: which host does what.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Description {
    /// The label `cluster` of metrics and alerts.
    pub name: String,
    pub nodes: Vec<String>,
    /// The host of the monitor and the nightly backup.
    pub monitor: String,
    pub workers: Vec<String>,
    /// Whether the site runs Debian's Prometheus and Alertmanager on the monitor's host.
    pub prometheus: bool,
    pub ssh_user: Option<String>,
    /// The zone of each node that has one.
    pub zones: BTreeMap<String, String>,
    /// The options of `holdfast worker`, by host. A worker without an entry gets `--slots auto`.
    pub worker_arguments: BTreeMap<String, String>,
    /// Keys that are added to every node's config.
    pub node_config: Map<String, Value>,
    /// Keys that are added to every recovery daemon's config.
    pub recovery_config: Map<String, Value>,
    /// Keys that are added to the monitor's config.
    pub monitor_config: Map<String, Value>,
    /// A certificate for the monitor's host that the team already has. Without it, the site issues one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monitor_certificate: Option<CertificateFiles>,
}

/// PEM files on the operator's machine. A relative path begins in the site's folder.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CertificateFiles {
    /// The certificate, followed by any intermediate certificates.
    pub cert_path: PathBuf,
    pub key_path: PathBuf,
    /// The authority, which the site's programs are to trust.
    pub ca_path: PathBuf,
    /// The certificate's name for the monitor's host, if that is not the name in `monitor`.
    pub name: Option<String>,
}

/// `receivers.json`: where alerts go. It is a file of its own, because these addresses are secrets.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Receivers {
    /// A URL that the daemons call without Alertmanager.
    pub webhook: Option<String>,
    /// The format of the messages to `webhook`. By default, the daemons use Holdfast's own format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook_format: Option<WebhookFormat>,
    /// Alertmanager's receivers: each is a webhook's URL, or an object with integrations such as `slack_configs`.
    pub people: Value,
    pub people_urgent: Value,
    pub dead_mans_switch: Value,
}

/// Alerts that have no receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unheard {
    Critical,
    Warnings,
    /// The site runs no Alertmanager, and its daemons call nobody. Only a Prometheus of the team's own could alert.
    AllWithoutOwnPrometheus,
}

/// The values of the daemon's `alerts.webhook_format`.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WebhookFormat {
    Holdfast,
    Alertmanager,
}

impl Description {
    /// Every host once: the nodes, the monitor, the workers.
    pub fn hosts(&self) -> Vec<&String> {
        let mut seen = BTreeSet::new();
        self.nodes
            .iter()
            .chain([&self.monitor])
            .chain(&self.workers)
            .filter(|host| seen.insert(*host))
            .collect()
    }

    /// The name by which programs and browsers call the monitor's host.
    pub fn monitor_name(&self) -> &String {
        let of_certificate = self.monitor_certificate.as_ref().and_then(|files| files.name.as_ref());
        of_certificate.unwrap_or(&self.monitor)
    }

    pub fn check(&self) -> Result<(), Error> {
        let invalid = |why: String| Err(Error::Invalid(why));
        if !is_word(&self.name, "-_.") {
            return invalid(format!(
                "the `name` {:?} must consist of letters, digits, `-`, `_` and `.`",
                self.name
            ));
        }
        if let Some(user) = self.ssh_user.as_ref().filter(|user| !is_word(user, "-_.@")) {
            return invalid(format!("`ssh_user` {user:?} is not a user name"));
        }

        if !(MIN_NODES..=MAX_NODES).contains(&self.nodes.len()) {
            return invalid(format!(
                "a site has {MIN_NODES} to {MAX_NODES} `nodes`, not {}",
                self.nodes.len()
            ));
        }

        check_host_list("nodes", &self.nodes)?;
        check_host_list("monitor", std::slice::from_ref(&self.monitor))?;
        check_host_list("workers", &self.workers)?;
        check_host(self.monitor_name())
            .map_err(|why| Error::Invalid(format!("`monitor_certificate.name`: {why}")))?;

        check_setting_by_host("zones", &self.zones, "nodes", &self.nodes)?;
        check_setting_by_host("worker_arguments", &self.worker_arguments, "workers", &self.workers)
    }
}

/// Checks that the `hosts`, which site.json has under `key`, are valid and all differ.
fn check_host_list(key: &str, hosts: &[String]) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    for host in hosts {
        check_host(host).map_err(|why| Error::Invalid(format!("`{key}`: {why}")))?;
        if !seen.insert(host) {
            return Err(Error::Invalid(format!("`{key}` lists {host} twice")));
        }
    }
    Ok(())
}

/// Checks a setting that has a value for each host. It may name only the `hosts` that have the role which it is for: for
/// example, only a node has a zone. `key` and `hosts_key` are the names of `values` and `hosts` in site.json.
fn check_setting_by_host(
    key: &str,
    values: &BTreeMap<String, String>,
    hosts_key: &str,
    hosts: &[String],
) -> Result<(), Error> {
    for (host, value) in values {
        if !hosts.contains(host) {
            return Err(Error::Invalid(format!("`{key}` names {host:?}, which is not in `{hosts_key}`")));
        }
        if value.contains(char::is_control) {
            return Err(Error::Invalid(format!("`{key}` of {host} must be one line")));
        }
    }
    Ok(())
}

/// Whether a receiver leads anywhere. Alertmanager accepts `{}` and `{"slack_configs": []}`, and then drops the alerts.
fn names_a_target(receiver: &Value) -> bool {
    match receiver {
        Value::Object(integrations) => integrations.values().any(names_a_target),
        Value::Array(entries) => !entries.is_empty(),
        other => other.is_string(),
    }
}

impl Receivers {
    /// Alertmanager's receivers, each with its name.
    pub(crate) fn alertmanager_receivers(&self) -> [(&'static str, &Value); 3] {
        [
            ("people", &self.people),
            ("people-urgent", &self.people_urgent),
            ("dead-mans-switch", &self.dead_mans_switch),
        ]
    }

    /// Returns the alerts of this site that reach no person, as far as its files show.
    pub fn unheard_alerts(&self, site: &Description) -> Vec<Unheard> {
        // site.json may give the daemons a webhook in a file, or an Alertmanager of the team's own.
        let own_alerts = site.recovery_config.get("alerts").unwrap_or(&Value::Null);
        let has_own_path = names_a_target(&own_alerts["webhook_url_file"])
            || names_a_target(&own_alerts["alertmanager_urls"]);
        if self.webhook.is_some() || has_own_path {
            return Vec::new();
        }
        if !site.prometheus {
            return vec![Unheard::AllWithoutOwnPrometheus];
        }

        let receivers = [(Unheard::Critical, &self.people_urgent), (Unheard::Warnings, &self.people)];
        receivers
            .into_iter()
            .filter(|(_, receiver)| !names_a_target(receiver))
            .map(|(kind, _)| kind)
            .collect()
    }

    /// Checks that each receiver is unset, a URL, or an object with valid integrations.
    pub fn check(&self) -> Result<(), Error> {
        let is_url =
            |text| reqwest::Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
        // As a JSON value, the daemons' webhook can go through the same checks as Alertmanager's receivers.
        let webhook = Value::from(self.webhook.clone());
        for (key, value) in self.alertmanager_receivers().into_iter().chain([("webhook", &webhook)]) {
            if !(value.is_null() || value.is_object() || value.as_str().is_some_and(is_url)) {
                return Err(Error::Invalid(format!("the receiver `{key}` is not an http or https URL")));
            }
            if let Some(integrations) = value.as_object() {
                crate::integrations::check(integrations)
                    .map_err(|why| Error::Invalid(format!("the receiver `{key}`: {why}")))?;
            }
        }
        Ok(())
    }
}

/// Whether `text` begins with a letter or digit, and has only letters, digits and the characters in `signs`.
fn is_word(text: &str, signs: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
}

/// Accepts only a name or an address that means the same host to ssh, in a URL and in a certificate.
pub fn check_host(host: &str) -> Result<(), String> {
    let refuse = |why: &str| Err(format!("{host:?} {why}"));
    if host.contains('@') {
        return refuse("has a user; set `ssh_user` instead");
    }
    if host.contains(':') {
        return refuse(
            "must have no scheme or port; set an ssh port in ~/.ssh/config, and give an IPv6 address a name",
        );
    }
    if host.len() > MAX_HOST_BYTES {
        return refuse(&format!("is longer than {MAX_HOST_BYTES} characters"));
    }
    if host == "localhost" || host.starts_with("127.") {
        return refuse("can't be reached from the other hosts; for one machine, use `holdfast up`");
    }

    let has_valid_labels = host.split('.').all(|label| is_word(label, "-") && !label.ends_with('-'));
    // Parsing a URL rewrites some hosts. For example, `Node1` becomes `node1`, and `10.1` becomes `10.0.0.1`.
    let is_unchanged_in_url =
        reqwest::Url::parse(&format!("https://{host}")).is_ok_and(|url| url.host_str() == Some(host));
    if !has_valid_labels || !is_unchanged_in_url {
        return refuse("is not a lower-case host name or an IPv4 address");
    }
    Ok(())
}
