//! PURE. Turns a site into the ordinary files of its hosts and its operator.
//!
//! Invariant: a service gets only the credentials that it uses, and no authority's key leaves the site's folder.

use crate::bundle::Action::Restart;
use crate::bundle::Readers::{Everybody, Holdfast, Root};
use crate::bundle::{
    ALERTMANAGER_PORT, Bundle, DAEMON_PORT, File, METRICS_PORT, MONITOR_PORT, NODE_PORT, PROMETHEUS_PORT,
    Service,
};
use crate::folder::Site;
use crate::{DATA_DIR, Error, HOST_PROFILE, json_text};
use serde_json::{Map, Value, json};
use stack::configs;
use std::collections::BTreeMap;
use std::path::Path;

/// The user as which programs call Prometheus and Alertmanager.
pub(crate) const PROGRAMS_USER: &str = "holdfast";

/// The path of `name` in the folder that holds the site's credentials on a host.
fn etc(name: &str) -> String {
    format!("/etc/holdfast/site/{name}")
}

fn member(host: &str) -> configs::Node<'_> {
    configs::Node { id: host, host, port: NODE_PORT, data_dir: Path::new(DATA_DIR) }
}

impl Site {
    /// Returns the bundle of `host`. A host that site.json does not list gets an empty bundle, which stops its
    /// services.
    pub fn bundle(&self, host: &str) -> Result<Bundle, Error> {
        let site = &self.description;
        let mut services = BTreeMap::new();
        if site.nodes.iter().any(|node| node == host) {
            services
                .extend([(Service::Node, self.node_files(host)?), (Service::Recovery, self.daemon_files()?)]);
        }
        if site.monitor == host {
            services
                .extend([(Service::Monitor, self.monitor_files()?), (Service::Backup, self.backup_files())]);
            if site.prometheus {
                services.extend([
                    (Service::Prometheus, self.prometheus()),
                    (Service::Alertmanager, self.alertmanager()),
                ]);
            }
        }
        if site.workers.iter().any(|worker| worker == host) {
            services.insert(Service::Worker, self.worker_files(host));
        }

        Ok(Bundle {
            site_id: self.state.id.clone(),
            host: host.to_owned(),
            revisions: self.state.revisions.clone(),
            cluster_id: self.state.cluster_id.clone(),
            issued_s: self.state.keys.last_issue_s(),
            services,
        })
    }

    /// The address of this port on each node's host.
    pub fn urls(&self, port: u16) -> Vec<String> {
        self.description.nodes.iter().map(|host| format!("https://{host}:{port}")).collect()
    }

    pub fn monitor_url(&self) -> String {
        format!("https://{}:{MONITOR_PORT}", self.description.monitor_name())
    }

    /// The certificate and key of the servers on the monitor's host.
    pub(crate) fn monitor_certificate(&self) -> &str {
        match &self.team_certificate {
            Some(certificate) => &certificate.with_key,
            None => self.state.keys.credential("monitor.pem", &self.description.monitor),
        }
    }

    /// The authorities that clients trust when they call the servers on the monitor's host.
    pub(crate) fn monitor_authorities(&self) -> String {
        match &self.team_certificate {
            Some(certificate) => certificate.authority.clone(),
            None => self.state.keys.monitor_ca.text(),
        }
    }

    /// Whether the team's own certificate, which site.json names in `monitor_certificate`, has expired.
    pub fn has_expired_monitor_certificate(&self) -> bool {
        self.team_certificate.as_ref().is_some_and(|certificate| certificate.has_expired)
    }

    /// Whether the site's key could pose as any web site to a browser that trusts `monitor-ca.pem`.
    pub fn has_unlimited_monitor_authority(&self) -> bool {
        self.state.keys.monitor_ca.all().any(|authority| authority.only_host().is_none())
    }

    /// The credentials of the operator, by file name.
    pub fn client_files(&self) -> [(&'static str, String); 5] {
        let keys = &self.state.keys;
        [
            ("nodes-ca.pem", keys.nodes_ca.text()),
            ("monitor-ca.pem", self.monitor_authorities()),
            ("admin.token", format!("{}\n", keys.credential("admin", &self.description.name))),
            ("admin.password", format!("{}\n", keys.passwords.admin)),
            ("token.keyring", keys.tokens.text()),
        ]
    }

    /// Renders a profile for the `holdfast` command. Its paths are relative, so it must be written into the folder
    /// that holds the authorities and `token_file`.
    pub fn profile(&self, token_file: &str) -> String {
        json_text(&json!({
            "coordinators": self.urls(NODE_PORT),
            "daemons": self.urls(DAEMON_PORT),
            "ca_path": "nodes-ca.pem",
            "token_file": token_file,
            "monitor": self.monitor_url(),
            "monitor_ca_path": "monitor-ca.pem",
            "monitor_token": self.state.keys.passwords.monitor,
        }))
    }

    fn nodes_ca(&self) -> File {
        File::new(etc("nodes-ca.pem"), Everybody, self.state.keys.nodes_ca.text())
    }

    fn node_files(&self, host: &str) -> Result<Vec<File>, Error> {
        let site = &self.description;
        let keys = &self.state.keys;
        let base = configs::node(&member(host), site.nodes.iter().map(|host| member(host)), METRICS_PORT);
        let site_keys = json!({
            "enable_auth": true,
            "auth_users": self.auth_users(),
            "jwt_keyring_file": etc("token.keyring"),
            "cluster_keyring_file": etc("cluster.keyring"),
            "zone": site.zones.get(host),
        });
        let config = merged_config([base, site_keys, tls("node.pem")], "node_config", &site.node_config)?;

        Ok(vec![
            self.nodes_ca(),
            File::new(etc("node.pem"), Holdfast, keys.credential("node.pem", host)),
            File::new(etc("token.keyring"), Holdfast, keys.tokens.text()),
            File::new(etc("cluster.keyring"), Holdfast, keys.cluster.text()),
            // The checks before a restart of the node use the daemon's token.
            File::new(etc("recovery.token"), Root, keys.credential("recovery", host)),
            File::new(HOST_PROFILE, Root, self.profile("recovery.token")),
            File::new(Service::Node.config(), Holdfast, config).needs(Restart),
        ])
    }

    fn daemon_files(&self) -> Result<Vec<File>, Error> {
        let site = &self.description;
        let keys = &self.state.keys;
        let nodes = Vec::from_iter(site.nodes.iter().map(|host| member(host)));
        let folder = Path::new("/var/lib/holdfast/recovery");
        let base = configs::daemon(&nodes, folder, &format!("0.0.0.0:{DAEMON_PORT}"), &self.monitor_url());

        let mut alerts = json!({"labels": {"cluster": site.name}, "webhook_url": self.receivers.webhook});
        if let Some(format) = self.receivers.webhook_format {
            alerts["webhook_format"] = json!(format);
        }
        if site.prometheus {
            let login = format!("{PROGRAMS_USER}:{}", keys.passwords.programs);
            alerts["alertmanager_urls"] =
                json!([format!("https://{login}@{}:{ALERTMANAGER_PORT}", site.monitor_name())]);
            alerts["ca_path"] = json!(etc("monitor-ca.pem"));
        }
        alerts["cluster_view"] = json!(self.monitor_url());

        let site_keys = json!({
            "token_file": etc("recovery.token"),
            "webhook_token_file": etc("daemons.password"),
            "monitor_token_file": etc("to-monitor.password"),
            "monitor_ca_path": etc("monitor-ca.pem"),
            "alerts": alerts,
        });
        let config =
            merged_config([base, site_keys, tls("node.pem")], "recovery_config", &site.recovery_config)?;

        Ok(vec![
            File::new(etc("monitor-ca.pem"), Everybody, self.monitor_authorities()),
            File::new(etc("daemons.password"), Root, &keys.passwords.daemons),
            File::new(etc("to-monitor.password"), Root, &keys.passwords.monitor),
            File::new(Service::Recovery.config(), Root, config).needs(Restart),
        ])
    }

    fn monitor_files(&self) -> Result<Vec<File>, Error> {
        let site = &self.description;
        let keys = &self.state.keys;
        let site_keys = json!({
            "nodes": self.urls(NODE_PORT),
            "output_dir": "/var/lib/holdfast/monitor",
            "listen": format!("0.0.0.0:{MONITOR_PORT}"),
            "cluster_view": self.monitor_url(),
            "token_file": etc("monitor.token"),
            "enable_auth": true,
            "auth_users": self.auth_users(),
            "access_token_file": etc("monitor.password"),
            "host_names": site.monitor_certificate.as_ref().map(|_| [site.monitor_name()]),
        });
        let config = merged_config([site_keys, tls("monitor.pem")], "monitor_config", &site.monitor_config)?;

        Ok(vec![
            self.nodes_ca(),
            File::new(etc("monitor.pem"), Holdfast, self.monitor_certificate()),
            File::new(etc("monitor.token"), Holdfast, keys.credential("monitor", &site.monitor)),
            File::new(etc("monitor.password"), Holdfast, &keys.passwords.monitor).needs(Restart),
            File::new(etc("monitor.env"), Root, self.monitor_variables()).needs(Restart),
            File::new(Service::Monitor.config(), Holdfast, config).needs(Restart),
        ])
    }

    /// An environment file with the site's name and the addresses of its Alertmanager and Prometheus, for the monitor's pages.
    ///
    /// These values are not in the monitor's config, because an older monitor refuses to start with a key that it does
    /// not know.
    fn monitor_variables(&self) -> String {
        let site = &self.description;
        let tools = [
            ("alertmanager", "HOLDFAST_ALERTMANAGER", ALERTMANAGER_PORT),
            ("prometheus_ui", "HOLDFAST_PROMETHEUS_UI", PROMETHEUS_PORT),
        ];

        let mut text = "# What the cluster view calls the cluster, and where its links lead.\n".to_owned();
        if !site.monitor_config.contains_key("cluster_name") {
            text += &format!("HOLDFAST_CLUSTER_NAME={}\n", json!(site.name));
        }
        for (key, variable, port) in tools {
            // Set no variable for an address that the operator has put into `monitor_config`, because the variable
            // would override it.
            if site.prometheus && !site.monitor_config.contains_key(key) {
                let url = format!("https://{}:{port}", site.monitor_name());
                text += &format!("{variable}={}\n", json!(url));
            }
        }
        text
    }

    fn backup_files(&self) -> Vec<File> {
        let token = self.state.keys.credential("backup", &self.description.monitor);
        let variables = self.variables(&[("HOLDFAST_TOKEN_FILE", &etc("backup.token"))]);
        // A new token needs `Restart`, because the host then takes a backup, which shows that the token works.
        vec![
            File::new(etc("backup.token"), Holdfast, token).needs(Restart),
            File::new(Service::Backup.config(), Root, variables),
        ]
    }

    fn worker_files(&self, host: &str) -> Vec<File> {
        let arguments = self.description.worker_arguments.get(host).map_or("--slots auto", String::as_str);
        let token = self.state.keys.credential("worker", host);
        let variables = self.variables(&[("HOLDFAST_TOKEN", token), ("WORKER_ARGUMENTS", arguments)]);
        vec![self.nodes_ca(), File::new(Service::Worker.config(), Root, variables).needs(Restart)]
    }

    /// Renders an environment file for a client of the cluster. The values are quoted as JSON strings, which systemd
    /// reads correctly as long as a value has only one line.
    fn variables(&self, extra: &[(&str, &str)]) -> String {
        let nodes = self.urls(NODE_PORT).join(",");
        let authority = etc("nodes-ca.pem");
        let common = [("HOLDFAST_COORDINATORS", nodes.as_str()), ("HOLDFAST_CA", &authority)];
        common.iter().chain(extra).map(|(name, value)| format!("{name}={}\n", json!(value))).collect()
    }
}

/// The value of a variable in an environment file that was rendered here.
pub fn variable(file: &str, name: &str) -> Option<String> {
    file.lines().find_map(|line| serde_json::from_str(line.strip_prefix(name)?.strip_prefix('=')?).ok())
}

/// The config keys that turn TLS on. `file` holds both the certificate and its key.
fn tls(file: &str) -> Value {
    json!({"enable_tls": true, "cert_path": etc(file), "key_path": etc(file), "ca_path": etc("nodes-ca.pem")})
}

/// Merges the site's `parts` and the operator's `additions` into the text of one config. `key` is the name of the
/// additions in site.json, for errors.
fn merged_config(
    parts: impl IntoIterator<Item = Value>,
    key: &str,
    additions: &Map<String, Value>,
) -> Result<String, Error> {
    let mut config = json!({});
    for part in parts.into_iter().chain([json!(additions)]) {
        merge(&mut config, part, key)?;
    }
    Ok(json_text(&config))
}

/// Merges `addition` into `config`. `key` is the dotted path of both, for the error.
///
/// Objects are merged key by key, and lists other than `nodes` and `peers` are appended. Any other value that is set
/// already is an error, except for `cluster_view`, which the operator may replace.
fn merge(config: &mut Value, addition: Value, key: &str) -> Result<(), Error> {
    let name = key.rsplit('.').next().unwrap_or(key);
    match (config, addition) {
        (Value::Object(config), Value::Object(addition)) => {
            for (name, value) in addition.into_iter().filter(|(_, value)| !value.is_null()) {
                merge(config.entry(&name).or_insert(Value::Null), value, &format!("{key}.{name}"))?;
            }
        }
        (Value::Array(list), Value::Array(more)) if !matches!(name, "nodes" | "peers") => list.extend(more),
        (value, addition) if value.is_null() || name == "cluster_view" => *value = addition,
        _ => return Err(Error::Invalid(format!("the site sets `{key}` itself; remove it from site.json"))),
    }
    Ok(())
}
