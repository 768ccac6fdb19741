//! PURE. Gives the name of a new pod time to spread through Kubernetes' DNS caches.
//!
//! Each new pod has a new IP address, and for some time a cache still gives the old one, or none. Until then the node
//! looks cut off from some peers, or from the observer. Such a node is *awaited*, and those findings are dropped.
//!
//! Invariants:
//! - Only an observer that runs in a pod awaits anything.
//! - A process is awaited only until the observer and all its peers have reached it once. A fault that begins later is
//!   found as fast as anywhere else.
//! - No node is awaited during an outage of a cluster that the observer has seen with a leader.

use super::absence::HEARD_MS;
use super::{ClusterView, Hearing, Link, Memory, NodeView};
use crate::evidence::report::seconds_between;
use crate::fault::detail::Detail;
use crate::{Cause, Finding};
use api::report::LinkFault;
use jiff::{SignedDuration, Timestamp};
use program::condition::Reason;
use std::collections::BTreeMap;

/// How long a node is awaited. A cache keeps an answer for 30 s, and connecting takes some seconds more.
pub(crate) const SPREAD_SECONDS: f64 = 45.0;
/// How long the pods of a first installation may take to get their volumes and images, before their names can spread.
const INSTALL_SECONDS: f64 = 90.0;

/// What may not be reachable by its name yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Awaited {
    /// The names of the awaited nodes.
    nodes: Vec<String>,
    /// Whether the recovery daemon is awaited. It is installed and updated together with the monitor.
    daemon: bool,
}

/// Follows the nodes' processes from round to round.
#[derive(Debug, Default)]
pub(crate) struct NewPods {
    /// By address.
    arrivals: BTreeMap<String, Arrival>,
    /// When the observer began or, during a first installation, when it last saw no cluster.
    settling_since: Option<Timestamp>,
    has_seen_cluster: bool,
}

/// How far the process at one address has come with being reached.
#[derive(Debug)]
struct Arrival {
    /// Since when its name has been spreading. `None` once it was reached, or has gone again.
    since: Option<Timestamp>,
    /// The boot nonce of the last process that the observer and all its peers have reached.
    reached_process: Option<String>,
    /// Whether the node had stopped, or no peer had contact with it, when that could last be seen.
    is_away: bool,
}

impl NewPods {
    /// Takes in a round, and returns what is awaited in it.
    pub(crate) fn record_round(&mut self, view: &ClusterView, memory: &Memory) -> Awaited {
        self.has_seen_cluster |= memory.cluster().is_some() || !view.cluster_ids.is_empty();
        let observer_seconds = memory.began_at.map_or(0.0, |began_at| seconds_between(began_at, view.at));
        let is_installing = !self.has_seen_cluster && observer_seconds < INSTALL_SECONDS;
        if is_installing || self.settling_since.is_none() {
            self.settling_since = Some(view.at);
        }

        self.arrivals.retain(|address, _| view.node_at(address).is_some());
        for node in &view.nodes {
            // A silent node that is new to the observer may have just been added, or be in the middle of a rollout.
            let since = node.report.is_none().then_some(view.at);
            let unknown = Arrival { since, reached_process: None, is_away: true };
            let arrival = self.arrivals.entry(node.address.clone()).or_insert(unknown);
            arrival.update(node, view);
            if is_installing {
                arrival.since = Some(view.at);
            }
        }

        if view.service.is_out() && memory.led_at.is_some() {
            return Awaited::default();
        }
        let is_recent = |since: Timestamp| seconds_between(since, view.at) < SPREAD_SECONDS;
        let is_awaited = |node: &&NodeView| {
            self.arrivals.get(&node.address).is_some_and(|arrival| arrival.since.is_some_and(is_recent))
        };
        Awaited {
            nodes: view.nodes.iter().filter(is_awaited).map(|node| node.name().to_owned()).collect(),
            daemon: self.settling_since.is_some_and(is_recent),
        }
    }
}

impl Arrival {
    fn update(&mut self, node: &NodeView, view: &ClusterView) {
        let Some(report) = &node.report else { return self.update_without_report(node, view) };
        let status = &report.status;
        self.is_away = false;

        // The last probe may be older than this report, and still say that the name does not resolve.
        if is_linked_with_all(node, view) && node.probe_phase().is_none() {
            self.reached_process = Some(status.boot_nonce.clone());
        }
        if self.reached_process.as_ref() == Some(&status.boot_nonce) {
            self.since = None;
        } else {
            let uptime = SignedDuration::try_from_secs_f64(status.uptime_seconds).unwrap_or_default();
            self.since = self.since.max(view.at.checked_sub(uptime).ok());
        }
    }

    /// A new process calls its peers at once, so they have contact with it before anybody can call it.
    fn update_without_report(&mut self, node: &NodeView, view: &ClusterView) {
        let links =
            view.links.iter().filter(|link| link.to == node.name() && link.hearing != Hearing::Unknown);
        let Some(silent_ms) = links.map(|link| link.last_contact_ms.unwrap_or(u64::MAX)).min() else {
            return;
        };
        let has_contact = silent_ms < HEARD_MS;

        if has_contact && self.is_away {
            self.since = Some(view.at);
        } else if !has_contact && !self.is_away {
            self.since = None;
        }
        self.is_away = !has_contact || node.stopped_at.is_some();
    }
}

/// Whether the node takes part in the cluster, and it and every other node that runs hear each other.
fn is_linked_with_all(node: &NodeView, view: &ClusterView) -> bool {
    let name = node.name();
    let runs = |other: &str| view.node(other).is_some_and(|other| other.takes_part() || other.is_heard);

    let own_links = view.links.iter().filter(|link| link.from == name || link.to == name);
    let mut expected = own_links.filter(|link| runs(&link.from) && runs(&link.to));
    node.takes_part() && expected.all(|link| link.hearing != Hearing::Silent)
}

impl ClusterView {
    /// Whether the node is new, so that its name may not lead to it yet.
    pub fn awaits_name(&self, node: &str) -> bool {
        self.awaited.nodes.iter().any(|awaited| awaited == node)
    }

    /// Whether a DNS cache may be why this link is down.
    pub(crate) fn awaits_link(&self, link: &Link) -> bool {
        let has_other_cause = link.secret_differs
            || matches!(link.fault, Some(LinkFault::SecretDiffers | LinkFault::Certificate { .. }));
        !has_other_cause && (self.awaits_name(&link.from) || self.awaits_name(&link.to))
    }

    /// Whether the finding may only show that something is awaited. Partitions are judged by [`Self::awaits_link`].
    pub(crate) fn is_explained_by_new_pod(&self, finding: &Finding) -> bool {
        if finding.cause == Cause::RecoveryDown {
            return self.awaited.daemon;
        }

        let is_symptom = match finding.condition_reason() {
            Some(reason) => {
                let waits_for_name =
                    matches!(Reason::parse(reason), Some(Reason::NotJoined | Reason::NameUnresolved));
                waits_for_name && finding.cause != Cause::DataRemoved
            }
            None => matches!(
                finding.cause,
                Cause::Names | Cause::Unreachable | Cause::ClientPath | Cause::Crashed | Cause::Unknown
            ),
        };
        if !is_symptom || finding.detail == Detail::Pod {
            return false;
        }

        // An observer that reaches no node can't tell which of them are new.
        if self.reporting().next().is_none() {
            return !self.awaited.nodes.is_empty();
        }
        if finding.nodes.is_empty() {
            return self.nodes.iter().all(|node| self.awaits_name(node.name()));
        }
        finding.nodes.iter().all(|node| self.awaits_name(node))
    }
}
