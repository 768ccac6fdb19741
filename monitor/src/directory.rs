//! PURE. Where the recovery daemons and the nodes' metrics are, for the monitor itself and for Prometheus.
//!
//! A daemon is *configured* if the monitor's config names its URL. It is *discovered* if the monitor knows it only from
//! its check-ins at the nodes.
//!
//! Invariant: a member stays listed while it is down, and so does a daemon whose check-in a node still remembers.
//! Otherwise Prometheus would stop scraping the target that is down, and the alert about it would resolve.

use crate::config::MonitorConfig;
use api::service::{CheckIn, MAX_DAEMONS};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use triage::ClusterView;

/// The file in the output directory that keeps what was found.
pub const FILE: &str = "targets.json";
const DEFAULT_METRICS_PORT: u16 = 9090;

/// How to reach a recovery daemon.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    pub url: String,
    /// The daemon's id; empty while it is unknown.
    pub id: String,
    /// The listen address that the daemon gave in its check-in.
    pub listen: String,
    /// The nodes whose process it can start.
    pub guards: Vec<String>,
    /// Whether an operator gave the URL.
    #[serde(skip)]
    pub is_configured: bool,
}

impl Contact {
    /// Whether the daemon may be sent an operator's token. A configured daemon may. A discovered daemon must serve TLS,
    /// so that its certificate proves that it is on the member's host.
    pub fn takes_tokens(&self) -> bool {
        self.is_configured || self.url.starts_with("https://")
    }

    pub fn host(&self) -> &str {
        let address = self.url.split_once("://").map_or("", |(_, address)| address);
        address.rsplit_once(':').map_or(address, |(host, _)| host)
    }

    /// A `holdfast repair` command for this daemon. If the daemon is remote and can't be verified, the command has no
    /// URL and says on which host to run it, so that no token is sent there.
    pub fn command(&self, arguments: &str) -> String {
        if self.takes_tokens() || api::name::is_loopback(self.host()) {
            return format!("holdfast repair {arguments} --recovery {}", program::shell_word(&self.url));
        }
        format!("holdfast repair {arguments}  # on {}", self.host())
    }
}

/// The known recovery daemons, and the port on which each member serves its metrics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Directory {
    /// The configured daemons, then those that have checked in.
    pub daemons: Vec<Contact>,
    /// The port that each member last reported for its metrics, by its name. `None` means that it serves no metrics.
    metrics_ports: BTreeMap<String, Option<u16>>,
}

impl Directory {
    /// Adds the daemons that the config names.
    pub fn with_configured(mut self, config: &MonitorConfig) -> Self {
        let urls = config.recovery.iter().chain(&config.other_daemons);
        let configured =
            urls.map(|url| Contact { url: url.clone(), is_configured: true, ..Contact::default() });
        self.daemons = configured.chain(self.daemons).collect();
        self
    }

    /// The part that is saved. Configured daemons are left out, because the monitor may restart with another config.
    pub fn without_configured(mut self) -> Self {
        self.daemons.retain(|daemon| !daemon.is_configured);
        self
    }

    /// Updates the directory from one round. `is_answering` tells whether the daemon at a URL responds.
    pub fn update_from_round(&mut self, view: &ClusterView, is_answering: impl Fn(&str) -> bool) {
        let mut check_ins = view.daemons();
        // Apply the oldest check-in first, so that the later of two daemons at one address replaces the earlier.
        check_ins.sort_by_key(|(_, age_ms)| std::cmp::Reverse(*age_ms));
        let check_ins: Vec<&CheckIn> = check_ins.into_iter().map(|(check_in, _)| check_in).collect();

        self.drop_departed_daemons(view, &check_ins, is_answering);
        for check_in in check_ins {
            self.apply_check_in(view, check_in);
        }
        self.drop_duplicate_and_surplus_daemons();
        self.update_metrics_ports(view);
    }

    /// Drops the discovered daemons that are on no member's host, and those of which there is no sign any more.
    fn drop_departed_daemons(
        &mut self,
        view: &ClusterView,
        check_ins: &[&CheckIn],
        is_answering: impl Fn(&str) -> bool,
    ) {
        // Only the nodes know the check-ins. So while no node reports, a missing check-in proves nothing.
        let no_node_reports = view.reporting().next().is_none();

        self.daemons.retain(|known| {
            if known.is_configured {
                return true;
            }
            if !view.located_members().any(|node| node.host() == known.host()) {
                return false;
            }
            let has_check_in =
                check_ins.iter().any(|check_in| check_in.id == known.id && check_in.listen == known.listen);
            no_node_reports || has_check_in || is_answering(&known.url)
        });
    }

    /// Drops each discovered daemon that repeats the URL or the id of an earlier daemon, or that comes after the limit.
    /// The configured daemons come first in the list, so a daemon that is known both ways stays as configured.
    fn drop_duplicate_and_surplus_daemons(&mut self) {
        let mut urls = BTreeSet::new();
        let mut ids = BTreeSet::new();
        for known in std::mem::take(&mut self.daemons) {
            let is_new_url = urls.insert(known.url.clone());
            let is_new_id = ids.insert(known.id.clone());
            let is_within_limit = urls.len() <= 2 * MAX_DAEMONS;
            if known.is_configured || (is_new_url && is_new_id && is_within_limit) {
                self.daemons.push(known);
            }
        }
    }

    /// Takes each member's metrics port from this round, and forgets the ports of nodes that are not members.
    fn update_metrics_ports(&mut self, view: &ClusterView) {
        let mut ports = BTreeMap::new();
        for node in view.located_members() {
            if let Some(stated) = &node.stated {
                ports.insert(node.name().to_owned(), stated.metrics_port);
            } else if let Some(last_known_port) = self.metrics_ports.get(node.name()) {
                // The member has not said in this round where its metrics are.
                ports.insert(node.name().to_owned(), *last_known_port);
            }
        }
        self.metrics_ports = ports;
    }

    /// Adds the daemon that sent this check-in, or updates its contact.
    fn apply_check_in(&mut self, view: &ClusterView, check_in: &CheckIn) {
        if let Some(address) = view.daemon_address(check_in) {
            let url = address.url;
            let id = check_in.id.clone();
            let listen = check_in.listen.clone();
            match self.daemons.iter_mut().find(|known| known.url == url) {
                Some(known) => {
                    known.id = id;
                    known.listen = listen;
                }
                None => self.daemons.push(Contact { url, id, listen, ..Contact::default() }),
            }
        }

        // Update the nodes that the daemon guards. An empty list is ignored, because a daemon that has just started
        // guards nothing yet.
        let Some(state) = view.state_of(check_in).filter(|state| !state.guards.is_empty()) else { return };
        for known in self.daemons.iter_mut().filter(|known| known.id == check_in.id) {
            known.guards.clone_from(&state.guards);
        }
    }

    /// The URLs of the members' metrics, without the path; none while nothing is known of the cluster.
    pub fn node_urls(&self, view: &ClusterView) -> Option<BTreeSet<String>> {
        // A member of an older version does not report its port. Assume that it uses the same port as its peers.
        let usual_port =
            self.metrics_ports.values().flatten().next().copied().unwrap_or(DEFAULT_METRICS_PORT);
        let urls = view.located_members().filter_map(|node| {
            let port = match self.metrics_ports.get(node.name()) {
                Some(Some(port)) => *port,
                // This member serves no metrics.
                Some(None) => return None,
                None => usual_port,
            };
            Some(format!("{}://{}:{port}", client::http::scheme(view.secure), node.host()))
        });
        self.knows_members(view).then(|| urls.collect())
    }

    /// The URLs of the recovery daemons; none while neither the cluster nor any daemon is known.
    pub fn daemon_urls(&self, view: &ClusterView) -> Option<BTreeSet<String>> {
        let is_known = self.knows_members(view) || !self.daemons.is_empty();
        is_known.then(|| self.daemons.iter().map(|daemon| daemon.url.clone()).collect())
    }

    /// Whether a node reports in this round, or a member has reported its metrics port before.
    fn knows_members(&self, view: &ClusterView) -> bool {
        view.reporting().next().is_some() || !self.metrics_ports.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use triage::fixture::{Answers, Scene};

    /// The targets after a round, as the nodes' and the daemons' URLs.
    fn after(
        scene: &mut Scene,
        directory: &mut Directory,
        bend: impl FnOnce(&mut Answers),
    ) -> Option<String> {
        let (view, _) = scene.round(bend);
        directory.update_from_round(&view, |_| false);
        let urls = directory.node_urls(&view)?.into_iter().chain(directory.daemon_urls(&view)?);
        Some(Vec::from_iter(urls).join(" ").replace("//127.0.0.1:", ""))
    }

    #[test]
    fn a_target_outlasts_an_outage_and_follows_its_daemon() {
        let (mut scene, mut directory) = (Scene::new(2), Directory::default());
        let mut round = |listen: Option<&str>| {
            after(&mut scene, &mut directory, |answers| {
                let Some(listen) = listen else {
                    answers.kill(1).kill(2);
                    return;
                };
                answers.check_in("a", listen, &[1]);
                answers.0[0].stated.get_or_insert_default().metrics_port = Some(91);
                answers.0[1].stated.get_or_insert_default().metrics_port = None;
            })
        };
        assert_eq!(round(None), None, "an empty list would replace the one that Prometheus has");
        assert_eq!(round(Some("0.0.0.0:70")).unwrap(), "http:91 http:70");
        assert_eq!(round(None).unwrap(), "http:91 http:70");
        assert_eq!(round(Some("https://0.0.0.0:70")).unwrap(), "http:91 https:70");
    }

    #[test]
    fn a_configured_daemon_is_not_listed_again_under_the_name_of_its_node() {
        let url = "http://alias:70".into();
        let daemons = vec![Contact { url, id: "a".into(), is_configured: true, ..Contact::default() }];
        let mut directory = Directory { daemons, ..Directory::default() };
        let targets = after(&mut Scene::new(1), &mut directory, |it| it.check_in("a", "0.0.0.0:70", &[1]));
        assert_eq!(targets.unwrap(), "http:9090 http://alias:70");
        assert_eq!(directory.daemons[0].guards, ["node-1"]);
    }
}
