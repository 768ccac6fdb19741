//! PURE. The connections that a site needs, and which of them are tried before it is changed.
//!
//! Only connections from or to a service that is about to be installed are tried. A fault between running services is
//! left to the monitor, because a failed check would keep the operator from applying the change that fixes the fault.
//!
//! In this module, `hosts` maps each host's name to its [`Findings`]: what the site would change on that host.

use crate::bundle::{ALERTMANAGER_PORT, DAEMON_PORT, METRICS_PORT, MONITOR_PORT, NODE_PORT, Service};
use crate::compare::Findings;
use crate::description::Description;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A caller, the service that it calls, and the port.
const CALLS: [(Service, Service, u16); 10] = [
    (Service::Node, Service::Node, NODE_PORT),
    (Service::Recovery, Service::Recovery, DAEMON_PORT),
    (Service::Recovery, Service::Monitor, MONITOR_PORT),
    (Service::Recovery, Service::Alertmanager, ALERTMANAGER_PORT),
    (Service::Monitor, Service::Node, NODE_PORT),
    (Service::Monitor, Service::Recovery, DAEMON_PORT),
    (Service::Prometheus, Service::Node, METRICS_PORT),
    (Service::Prometheus, Service::Monitor, MONITOR_PORT),
    (Service::Alertmanager, Service::Recovery, DAEMON_PORT),
    (Service::Worker, Service::Node, NODE_PORT),
];

/// Where a connection leads.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// The host's name in site.json.
    pub host: String,
    /// The name that callers use for the host.
    pub name: String,
    pub port: u16,
}

/// What an attempt to connect has shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reach {
    /// The host has answered. A refused connection counts as an answer, because the service may not be installed yet.
    Answered,
    /// The name has no IPv4 address.
    UnknownName,
    /// The name leads to the caller's own machine.
    Loopback,
    /// No answer came, for this reason.
    Blocked(String),
}

impl Target {
    pub fn address(&self) -> String {
        format!("{}:{}", self.name, self.port)
    }
}

/// The hosts that run a service.
fn hosts_of(site: &Description, service: Service) -> &[String] {
    match service {
        Service::Node | Service::Recovery => &site.nodes,
        Service::Worker => &site.workers,
        Service::Prometheus | Service::Alertmanager if !site.prometheus => &[],
        Service::Monitor | Service::Backup | Service::Prometheus | Service::Alertmanager => {
            std::slice::from_ref(&site.monitor)
        }
    }
}

fn target(site: &Description, host: &String, service: Service, port: u16) -> Target {
    let is_on_node = matches!(service, Service::Node | Service::Recovery);
    let name = if is_on_node { host } else { site.monitor_name() };
    Target { host: host.clone(), name: name.clone(), port }
}

/// Whether the service is yet to be installed, or is part of a site whose cluster has never formed.
fn is_new(hosts: &BTreeMap<String, Findings>, host: &str, service: Service) -> bool {
    let has_formed =
        hosts.values().any(|found| found.cluster_id.is_some() || found.recorded_cluster_id.is_some());
    !has_formed || hosts[host].new_services.contains(&service)
}

/// Returns, for each host, the connections that it should try. A host of `--skip` is missing from `hosts`, so no
/// connection begins or ends there.
pub fn between_hosts(
    site: &Description,
    hosts: &BTreeMap<String, Findings>,
) -> BTreeMap<String, BTreeSet<Target>> {
    let unskipped_hosts = |service| hosts_of(site, service).iter().filter(|host| hosts.contains_key(*host));

    let mut connections = BTreeMap::<_, BTreeSet<_>>::new();
    for (caller, callee, port) in CALLS {
        for from in unskipped_hosts(caller) {
            for to in
                unskipped_hosts(callee).filter(|to| is_new(hosts, from, caller) || is_new(hosts, to, callee))
            {
                connections.entry(from.clone()).or_default().insert(target(site, to, callee, port));
            }
        }
    }
    connections
}

/// Returns the connections that the operator's machine should try: to each node or monitor that is new and, if the
/// cluster has not answered, to all nodes.
pub fn from_operator(
    site: &Description,
    hosts: &BTreeMap<String, Findings>,
    has_cluster_answered: bool,
) -> Vec<Target> {
    let mut targets = Vec::new();
    for (service, port) in [(Service::Node, NODE_PORT), (Service::Monitor, MONITOR_PORT)] {
        let is_in_doubt = service == Service::Node && !has_cluster_answered;
        for host in hosts_of(site, service).iter().filter(|host| hosts.contains_key(*host)) {
            if is_in_doubt || is_new(hosts, host, service) {
                targets.push(target(site, host, service, port));
            }
        }
    }
    targets
}
