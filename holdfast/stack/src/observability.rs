//! Runs Prometheus and Alertmanager beside a local stack, with the config files that Holdfast ships.
//!
//! The rules, the routes and the scrape config are the shipped ones, with the same labels as in production. Only
//! addresses and paths are replaced (targets, receivers and the token file). Without a pager, the intervals are
//! shortened too.
//!
//! In this module, `recovery` says whether the stack has a recovery daemon. `pager` is the local port, if any, that
//! receives the alerts for people.

use crate::Error;
use crate::configs::{self, RULES, TEMPLATE};
use crate::generated::{self, GeneratedFile};
use crate::layout::Layout;
use std::path::{Path, PathBuf};

const PROMETHEUS: &str = include_str!("../../../deploy/prometheus.yml");

/// The paths of the two programs.
#[derive(Debug, Clone)]
pub struct Tools {
    prometheus: PathBuf,
    alertmanager: PathBuf,
}

impl Tools {
    /// Finds both programs in PATH, or where `./dev` unpacks them.
    pub fn find() -> Result<Tools, Error> {
        let alertmanager = find("prometheus-alertmanager").or_else(|_| find("alertmanager"));
        Ok(Tools {
            prometheus: find("prometheus")?,
            alertmanager: alertmanager.map_err(|_| missing("alertmanager", "prometheus-alertmanager"))?,
        })
    }
}

fn missing(name: &'static str, package: &'static str) -> Error {
    Error::ToolMissing { name, package }
}

fn find(name: &'static str) -> Result<PathBuf, Error> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
    let here = std::env::current_exe().unwrap_or_default();
    folders.extend(
        here.ancestors()
            .filter(|folder| folder.join("dev").is_file())
            .map(|folder| folder.join(".tools/usr/bin")),
    );
    let found = folders.into_iter().map(|folder| folder.join(name)).find(|file| file.is_file());
    found.ok_or_else(|| missing(name, name))
}

/// A program that is to be started.
#[derive(Debug)]
pub struct Start {
    /// `prometheus` or `alertmanager`.
    pub name: &'static str,
    pub program: PathBuf,
    pub arguments: Vec<String>,
    /// The URL that answers once the program is ready.
    pub ready_url: String,
}

/// The file that holds the daemon's bearer token.
pub fn token_file(layout: &Layout) -> PathBuf {
    folder(layout).join("webhook_token")
}

fn folder(layout: &Layout) -> PathBuf {
    layout.data.join("observability")
}

/// Writes everything that the two programs, and the recovery daemon, read. Edits to those files are lost.
///
/// With a `pager`, alerts for people are sent to that local port, and the shipped intervals apply. Without one,
/// alerts only show on Alertmanager's page, and targets are scraped every second, so that tests need not wait.
pub fn write_files(layout: &Layout, recovery: bool, pager: Option<u16>) -> Result<(), Error> {
    files(layout, recovery, pager)?.iter().try_for_each(GeneratedFile::overwrite)?;
    create_token(layout)
}

/// Like [`write_files`] without a pager, but keeps the user's edits.
pub(crate) fn update_files(layout: &Layout, recovery: bool) -> Result<(), Error> {
    files(layout, recovery, None)?.iter().try_for_each(|file| file.update(&layout.data))?;
    create_token(layout)
}

/// Whether the user has edited a file of Prometheus or Alertmanager.
pub(crate) fn is_edited(layout: &Layout) -> bool {
    generated::edited_files(&layout.data).iter().any(|file| file.starts_with(folder(layout)))
}

pub(crate) fn files(
    layout: &Layout,
    recovery: bool,
    pager: Option<u16>,
) -> Result<Vec<GeneratedFile>, Error> {
    let file = |name: &str, text: String| GeneratedFile { path: folder(layout).join(name), text };

    let mut files = Vec::from(RULES.map(|(name, text)| file(&format!("rules/{name}"), text.to_owned())));
    files.push(file("holdfast.tmpl", TEMPLATE.to_owned()));
    files.push(file("prometheus.yml", prometheus_config(layout, recovery, pager)?));
    files.push(file("alertmanager.yml", alertmanager_config(layout, recovery, pager)));
    Ok(files)
}

fn create_token(layout: &Layout) -> Result<(), Error> {
    if token_file(layout).exists() {
        return Ok(());
    }
    write(&token_file(layout), &format!("{:032x}\n", rand::random::<u128>()))
}

/// Rewrites the rules and both configs by passing each file's text through `change`. Tests use this to shorten the waits.
pub fn change_files(layout: &Layout, change: impl Fn(&str) -> String) -> Result<(), Error> {
    let folder = folder(layout);
    let rules = RULES.map(|(name, _)| folder.join("rules").join(name));
    for file in rules.into_iter().chain(["prometheus.yml", "alertmanager.yml"].map(|name| folder.join(name)))
    {
        let text = std::fs::read_to_string(&file).map_err(Error::io(format!("read {}", file.display())))?;
        write(&file, &change(&text))?;
    }
    Ok(())
}

fn write(path: &Path, text: &str) -> Result<(), Error> {
    std::fs::write(path, text).map_err(Error::io(format!("write {}", path.display())))
}

/// How Alertmanager and Prometheus are started, in this order.
pub fn starts(layout: &Layout, tools: &Tools) -> [Start; 2] {
    let folder = folder(layout);
    let file = |flag: &str, name: &str| format!("--{flag}={}", folder.join(name).display());
    let url = |port: u16| format!("http://127.0.0.1:{port}/-/ready");
    // By default, the programs' links would use the machine's host name, but the programs listen only on 127.0.0.1.
    let links = |port: u16| format!("--web.external-url=http://127.0.0.1:{port}");

    [
        Start {
            name: "alertmanager",
            program: tools.alertmanager.clone(),
            arguments: vec![
                file("config.file", "alertmanager.yml"),
                file("storage.path", "alertmanager"),
                format!("--web.listen-address=127.0.0.1:{}", layout.alertmanager_port()),
                links(layout.alertmanager_port()),
                // A standalone instance: no gossip, no extra port.
                "--cluster.listen-address=".into(),
                "--log.level=warn".into(),
            ],
            ready_url: url(layout.alertmanager_port()),
        },
        Start {
            name: "prometheus",
            program: tools.prometheus.clone(),
            arguments: vec![
                file("config.file", "prometheus.yml"),
                file("storage.tsdb.path", "prometheus"),
                format!("--web.listen-address=127.0.0.1:{}", layout.prometheus_port()),
                links(layout.prometheus_port()),
                "--storage.tsdb.retention.time=7d".into(),
                "--log.level=warn".into(),
            ],
            ready_url: url(layout.prometheus_port()),
        },
    ]
}

/// How many targets Prometheus has: the nodes, the monitor and, if there is one, the recovery daemon.
pub fn target_count(layout: &Layout, recovery: bool) -> usize {
    layout.nodes + 1 + usize::from(recovery)
}

/// The shipped prometheus.yml with this stack's addresses. Fails if a text that must be replaced is missing from it.
fn prometheus_config(layout: &Layout, recovery: bool, pager: Option<u16>) -> Result<String, Error> {
    let local_address = |port: u16| format!("127.0.0.1:{port}");
    let nodes: Vec<String> =
        layout.node_places().iter().map(|node| local_address(node.prometheus_port)).collect();

    // The ports are known, so Prometheus need not wait for the monitor to find them.
    let discovery_of = |list: &str| {
        format!(
            "http_sd_configs:\n      - url: http://127.0.0.1:8090/api/targets/{list}?cluster=holdfast\n        \
             refresh_interval: 15s"
        )
    };
    let static_targets = |targets: String| {
        format!("static_configs:\n      - labels:\n          cluster: holdfast\n        targets: [{targets}]")
    };
    let node_discovery = discovery_of("nodes");
    let daemon_discovery = discovery_of("daemons");
    let interval = if pager.is_some() { "_interval: 5s" } else { "_interval: 1s" };
    let replaced = [
        (node_discovery.as_str(), static_targets(nodes.join(", "))),
        (daemon_discovery.as_str(), static_targets(local_address(layout.recovery_port()))),
        ("../alerts/rules/", "rules/".to_owned()),
        ("'127.0.0.1:9093'", format!("'{}'", local_address(layout.alertmanager_port()))),
        ("'127.0.0.1:8090'", format!("'{}'", local_address(layout.monitor_port()))),
        ("_interval: 5s", interval.to_owned()),
    ];

    let mut text = PROMETHEUS.to_owned();
    for (shipped, replacement) in replaced {
        if !text.contains(shipped) {
            return Err(Error::Setting(format!("the shipped prometheus.yml has no {shipped:?} any more")));
        }
        text = text.replace(shipped, &replacement);
    }
    // Without a daemon, cut off its job, which is the last thing in the file.
    if !recovery && let Some(at) = text.find("\n  - job_name: holdfast-recovery") {
        text.truncate(at + 1);
    }
    Ok(text)
}

/// The shipped routes and inhibitions, with receivers of this machine: the daemon, and the pager.
fn alertmanager_config(layout: &Layout, recovery: bool, pager: Option<u16>) -> String {
    configs::alertmanager(|name| match (name, pager) {
        ("recovery", _) if recovery => {
            Some(configs::daemon_receiver(&[layout.recovery_url("")], &configs::bearer(&token_file(layout))))
        }
        ("people" | "people-urgent", Some(port)) => {
            Some(configs::webhook_receiver(&format!("http://127.0.0.1:{port}/{name}")))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configs::ALERTMANAGER;
    use std::collections::BTreeSet;

    fn layout() -> Layout {
        Layout { data: "/data".into(), nodes: 3, base_port: 8080 }
    }

    fn shipped(path: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
    }

    #[test]
    fn every_shipped_rule_file_is_used() {
        let files: BTreeSet<String> = std::fs::read_dir(shipped("alerts/rules"))
            .unwrap()
            .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
            .collect();
        assert_eq!(files, RULES.iter().map(|(name, _)| (*name).to_owned()).collect());
    }

    #[test]
    fn only_addresses_differ_from_the_shipped_scrape_config() {
        let own = prometheus_config(&layout(), true, Some(1)).unwrap();
        assert!(own.contains("targets: [127.0.0.1:8180, 127.0.0.1:8181, 127.0.0.1:8182]"), "{own}");
        assert_eq!(own.matches("targets: [").count(), 4, "{own}");
        let without = |text: &str| -> Vec<String> {
            let lines =
                text.lines().filter(|line| !line.starts_with("      ") && !line.ends_with("_configs:"));
            lines.map(|line| line.replace("../alerts/rules/", "rules/")).collect()
        };
        assert_eq!(without(&own), without(PROMETHEUS));
        let alone = prometheus_config(&layout(), false, None).unwrap();
        assert!(!alone.contains("holdfast-recovery") && !alone.contains("_interval: 5s"), "{alone}");
    }

    #[test]
    fn routes_stay_and_receivers_are_of_this_machine() {
        let config = alertmanager_config(&layout(), true, None);
        let routes = |text: &str| text[..text.find("\nreceivers:").unwrap()].to_owned();
        assert_eq!(routes(&config), routes(ALERTMANAGER));
        let tail = |text: &str| text[text.find("\ninhibit_rules:").unwrap()..].to_owned();
        assert_eq!(tail(&config), tail(ALERTMANAGER));
        assert_eq!(config.matches("http://").count(), 1, "{config}");
        assert!(config.contains("http://127.0.0.1:8091/alertmanager"), "{config}");
        assert_eq!(config.matches("- name: ").count(), ALERTMANAGER.matches("- name: ").count());
        assert!(!alertmanager_config(&layout(), false, None).contains("webhook_configs"));
        let paged = alertmanager_config(&layout(), false, Some(77));
        assert_eq!(paged.matches("http://127.0.0.1:77/people").count(), 2, "{paged}");
    }
}
