//! PURE. A site's files for Prometheus, Alertmanager and Grafana. Their YAML is written as JSON, which is a subset.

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

fn file(name: &str, content: impl Into<String>) -> File {
    File::new(etc(name), Readers::Prometheus, content)
}

/// Adds to `settings` the authority to trust, and the file with the token to send.
fn secured(mut settings: Value, authority: &str, token: Option<&str>) -> Value {
    settings["tls_config"] = json!({"ca_file": etc(authority)});
    if let Some(token) = token {
        settings["authorization"] = configs::bearer(Path::new(&etc(token)))["authorization"].take();
    }
    settings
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

        if site.prometheus {
            let alertmanager = json!({
                "scheme": "https",
                "static_configs": [{"targets": [format!("{}:{ALERTMANAGER_PORT}", site.monitor_name())]}],
                "basic_auth": {"username": PROGRAMS_USER, "password": keys.passwords.programs},
            });
            config["alerting"] = json!({"alertmanagers": [secured(alertmanager, "monitor-ca.pem", None)]});
        }

        files.push(file("prometheus.yml", json_text(&config)).needs(Reload));
        // Keep the metrics a little longer than the 30 days that the error budget covers.
        files.extend(self.server_files(Service::Prometheus, "--storage.tsdb.retention.time=32d"));
        files
    }

    /// The jobs for the nodes, the daemons and the monitor. Prometheus asks the monitor for the addresses of the first
    /// two.
    fn scrape_jobs(&self) -> [Value; 3] {
        let site = &self.description;
        let with_monitor_access = |settings| secured(settings, "monitor-ca.pem", Some("monitor.password"));
        let discovered_job = |name: &str, list: &str, token| {
            let url = format!("{}/api/targets/{list}?cluster={}", self.monitor_url(), site.name);
            let source = with_monitor_access(json!({"url": url, "refresh_interval": "10s"}));
            secured(
                json!({"job_name": name, "honor_labels": true, "http_sd_configs": [source]}),
                "nodes-ca.pem",
                token,
            )
        };

        let monitor = json!({"targets": [format!("{}:{MONITOR_PORT}", site.monitor_name())], "labels": {"cluster": site.name}});
        [
            discovered_job("holdfast-coordinator", "nodes", Some("nodes.token")),
            discovered_job("holdfast-recovery", "daemons", None),
            with_monitor_access(
                json!({"job_name": "holdfast-monitor", "honor_labels": true, "scheme": "https", "static_configs": [monitor]}),
            ),
        ]
    }

    /// The files of Alertmanager.
    pub(crate) fn alertmanager(&self) -> Vec<File> {
        let keys = &self.state.keys;
        let config = configs::alertmanager(|name| {
            if name == "recovery" {
                let access = secured(json!({}), "nodes-ca.pem", Some("daemons.password"));
                return Some(configs::daemon_receiver(&self.urls(DAEMON_PORT), &access));
            }
            let (_, given) = self.receivers.of_alertmanager().into_iter().find(|(key, _)| *key == name)?;
            Some(given.as_str().map(str::trim).map_or_else(|| given.clone(), configs::webhook_receiver))
        });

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

    /// The files that make Debian's unit use the site's config, serve TLS and ask for a login.
    fn server_files(&self, service: Service, flag: &str) -> Vec<File> {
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
            "ARGS=\"--config.file={} --web.config.file={} --web.external-url=https://{host}:{} {flag}\"\n",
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
        let mut pieces = vec![("grafana/dashboards.yml".to_owned(), DASHBOARDS.to_owned())];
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
            pieces.push((
                "grafana/datasources.yml".into(),
                json_text(&json!({"apiVersion": 1, "datasources": [source]})),
            ));
        } else {
            let files = self.prometheus().into_iter().chain(self.alertmanager());
            pieces.extend(files.map(|file| (file.path.replacen(FOLDER, "prometheus/", 1), file.content)));
        }
        pieces
    }
}
