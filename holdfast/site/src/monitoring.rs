//! PURE. A site's files for Prometheus, Alertmanager and Grafana. Their YAML is written as JSON, which is a subset.
//!
//! If site.json sets `prometheus`, the site runs Prometheus and Alertmanager itself, and their files go into the bundle
//! of the monitor's host. Otherwise the files are written into the site's folder, for the team's own servers.

use crate::bundle::Action::{Reload, Restart};
use crate::bundle::{ALERTMANAGER_PORT, DAEMON_PORT, File, MONITOR_PORT, PROMETHEUS_PORT, Readers, Service};
use crate::folder::Site;
use crate::json_text;
use crate::render::PROGRAMS_USER;
use serde_json::{Value, json};
use stack::configs;
use std::path::Path;

const FOLDER: &str = "/etc/prometheus/holdfast/";
const DASHBOARDS: &str = include_str!("../../../dashboards/provisioning/dashboards.yml");

/// The path of `name` in the folder that holds the site's files for Prometheus and Alertmanager.
fn etc(name: &str) -> String {
    format!("{FOLDER}{name}")
}

/// A file in the folder of Prometheus and Alertmanager, which their group may read.
fn file(name: &str, content: impl Into<String>) -> File {
    File::new(etc(name), Readers::Prometheus, content)
}

/// Adds to the `settings` of an HTTP client the authority that it trusts, and the token that it sends. Both files are
/// given by their names in [`FOLDER`].
fn with_credentials(mut settings: Value, authority_file: &str, token_file: Option<&str>) -> Value {
    settings["tls_config"] = json!({"ca_file": etc(authority_file)});
    if let Some(token_file) = token_file {
        let bearer_settings = configs::bearer(Path::new(&etc(token_file)));
        settings["authorization"] = bearer_settings["authorization"].clone();
    }
    settings
}

/// Adds to the `settings` of an HTTP client what it needs in order to call the monitor.
fn with_monitor_credentials(settings: Value) -> Value {
    with_credentials(settings, "monitor-ca.pem", Some("monitor.password"))
}

impl Site {
    /// The files of Prometheus.
    pub(crate) fn prometheus(&self) -> Vec<File> {
        let site = &self.description;
        let keys = &self.state.keys;
        let mut config = json!({
            "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
            "rule_files": configs::RULES.map(|(name, _)| etc(&format!("rules/{name}"))),
            "scrape_configs": self.scrape_jobs(),
        });
        let mut files = vec![
            file("nodes-ca.pem", keys.nodes_ca.text()),
            file("monitor-ca.pem", self.monitor_authorities()),
            file("nodes.token", keys.credential("prometheus", &site.name)),
            file("monitor.password", &keys.passwords.monitor),
        ];
        files.extend(configs::RULES.map(|(name, text)| file(&format!("rules/{name}"), text).needs(Reload)));

        // The address of Alertmanager is known only if the site runs it.
        if site.prometheus {
            let alertmanager = json!({
                "scheme": "https",
                "static_configs": [{"targets": [format!("{}:{ALERTMANAGER_PORT}", site.monitor_name())]}],
                "basic_auth": {"username": PROGRAMS_USER, "password": keys.passwords.programs},
            });
            let alertmanager = with_credentials(alertmanager, "monitor-ca.pem", None);
            config["alerting"] = json!({"alertmanagers": [alertmanager]});
        }

        files.push(file("prometheus.yml", json_text(&config)).needs(Reload));
        // Keep the metrics a little longer than the 30 days that the error budget covers.
        files.extend(self.server_files(Service::Prometheus, "--storage.tsdb.retention.time=32d"));
        files
    }

    /// Prometheus's jobs for scraping the nodes, the daemons and the monitor.
    fn scrape_jobs(&self) -> [Value; 3] {
        [
            self.discovered_job("holdfast-coordinator", "nodes", Some("nodes.token")),
            self.discovered_job("holdfast-recovery", "daemons", None),
            self.monitor_job(),
        ]
    }

    /// A job for which Prometheus asks the monitor for the addresses. `targets` is `nodes` or `daemons`. `token_file`
    /// holds the token that Prometheus sends to those targets.
    fn discovered_job(&self, name: &str, targets: &str, token_file: Option<&str>) -> Value {
        let url = format!("{}/api/targets/{targets}?cluster={}", self.monitor_url(), self.description.name);
        let discovery = with_monitor_credentials(json!({"url": url, "refresh_interval": "10s"}));
        let job = json!({"job_name": name, "honor_labels": true, "http_sd_configs": [discovery]});
        with_credentials(job, "nodes-ca.pem", token_file)
    }

    fn monitor_job(&self) -> Value {
        let site = &self.description;
        let address = format!("{}:{MONITOR_PORT}", site.monitor_name());
        with_monitor_credentials(json!({
            "job_name": "holdfast-monitor",
            "honor_labels": true,
            "scheme": "https",
            "static_configs": [{"targets": [address], "labels": {"cluster": site.name}}],
        }))
    }

    /// The files of Alertmanager.
    pub(crate) fn alertmanager(&self) -> Vec<File> {
        let keys = &self.state.keys;
        let config = configs::alertmanager(|name| self.receiver_settings(name));

        let mut files = vec![
            file("nodes-ca.pem", keys.nodes_ca.text()),
            file("daemons.password", &keys.passwords.daemons),
            file("holdfast.tmpl", configs::TEMPLATE).needs(Reload),
            file("alertmanager.yml", config).needs(Reload),
        ];
        // The empty address turns off Alertmanager's gossip port, which would accept silences without a login.
        files.extend(self.server_files(Service::Alertmanager, "--cluster.listen-address="));
        files
    }

    /// Returns the settings of the receiver that Alertmanager's shipped routes call `name`. The receiver `recovery` is
    /// the daemons. The others come from receivers.json.
    fn receiver_settings(&self, name: &str) -> Option<Value> {
        if name == "recovery" {
            let http_config = with_credentials(json!({}), "nodes-ca.pem", Some("daemons.password"));
            return Some(configs::daemon_receiver(&self.urls(DAEMON_PORT), &http_config));
        }

        let (_, receiver) =
            self.receivers.alertmanager_receivers().into_iter().find(|(key, _)| *key == name)?;
        match receiver.as_str() {
            Some(url) => Some(configs::webhook_receiver(url.trim())),
            None => Some(receiver.clone()),
        }
    }

    /// The files that make Debian's unit of `service` use the site's config, serve TLS and ask for a login. There are
    /// none if the site does not run the service itself.
    fn server_files(&self, service: Service, extra_flag: &str) -> Vec<File> {
        let host = self.description.monitor_name();
        let keys = &self.state.keys;
        if !self.description.prometheus {
            return Vec::new();
        }
        let Some(flags_file) = service.flags_file() else { return Vec::new() };

        let web = json!({
            "tls_server_config": {"cert_file": etc("server.pem"), "key_file": etc("server.pem")},
            "basic_auth_users": {"admin": keys.passwords.admin_bcrypt, PROGRAMS_USER: keys.passwords.programs_bcrypt},
        });
        let flags = format!(
            "ARGS=\"--config.file={} --web.config.file={} --web.external-url=https://{host}:{} {extra_flag}\"\n",
            service.config(),
            etc("web.yml"),
            service.ports()[0]
        );
        vec![
            file("server.pem", self.monitor_certificate()),
            file("web.yml", json_text(&web)),
            File::new(flags_file, Readers::Everybody, flags).needs(Restart),
        ]
    }

    /// The files for the programs that the site does not run itself, by their path in its folder.
    pub fn files_for_external_tools(&self) -> Vec<(String, String)> {
        let keys = &self.state.keys;
        let mut files = vec![("grafana/dashboards.yml".to_owned(), DASHBOARDS.to_owned())];
        if self.description.prometheus {
            let source = json!({
                "name": format!("Holdfast {}", self.description.name),
                "type": "prometheus",
                "access": "proxy",
                "url": format!("https://{}:{PROMETHEUS_PORT}", self.description.monitor_name()),
                "basicAuth": true,
                "basicAuthUser": PROGRAMS_USER,
                "jsonData": {"timeInterval": "5s", "tlsAuthWithCACert": true},
                "secureJsonData": {"basicAuthPassword": keys.passwords.programs, "tlsCACert": self.monitor_authorities()},
            });
            files.push((
                "grafana/datasources.yml".into(),
                json_text(&json!({"apiVersion": 1, "datasources": [source]})),
            ));
        } else {
            for file in self.prometheus().into_iter().chain(self.alertmanager()) {
                files.push((file.path.replacen(FOLDER, "prometheus/", 1), file.content));
            }
        }
        files
    }
}
