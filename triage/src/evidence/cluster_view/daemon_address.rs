//! PURE. Where an observer can reach a daemon that has checked in.
//!
//! Invariant: a check-in proves no identity, so it may choose only the port, and the host must be a member's. The
//! observer sends its token only over HTTPS, where the daemon has to show a certificate for that host.

use super::{ClusterView, NodeView};
use crate::ScrapeFailure;
use api::service::CheckIn;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// A daemon's API on a member's host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DaemonAddress {
    /// `http://host:port` or `https://host:port`.
    pub url: String,
    /// Whether it is `https`, so that a token may go there.
    pub is_secure: bool,
}

impl NodeView {
    /// Its address without the port.
    pub fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or(&self.address, |(host, _)| host)
    }
}

impl ClusterView {
    /// The members, silent ones included, unless another node or program answers at their address.
    pub fn located_members(&self) -> impl Iterator<Item = &NodeView> {
        self.nodes.iter().filter(|node| {
            node.node_id.as_ref().is_some_and(|id| !self.non_members.contains(id))
                && !matches!(node.failure, Some(ScrapeFailure::Stranger { .. }))
        })
    }

    /// Where the daemon's API is. None if it is on no member's host, or listens on another machine's loopback.
    pub fn daemon_address(&self, daemon: &CheckIn) -> Option<DaemonAddress> {
        let secure = daemon.listen.strip_prefix("https://");
        let listen: SocketAddr = secure.unwrap_or(&daemon.listen).parse().ok()?;

        // Find the one member's host that the daemon runs on: by its IP address, else by the nodes that it guards,
        // else by its host name.
        let only_host = |is_near: &dyn Fn(&NodeView) -> bool| {
            let hosts: BTreeSet<_> =
                self.located_members().filter(|node| is_near(node)).map(NodeView::host).collect();
            if hosts.len() == 1 { hosts.first().copied() } else { None }
        };
        let short = |name: &str| name.split('.').next().map(str::to_ascii_lowercase);
        let host_by_ip = if listen.ip().is_loopback() {
            None
        } else {
            only_host(&|node| node.host().trim_matches(['[', ']']).parse() == Ok(listen.ip()))
        };
        let host = host_by_ip
            .or_else(|| only_host(&|node| self.guards(daemon, node.name())))
            .or_else(|| only_host(&|node| short(node.host()) == short(&daemon.host)))?;

        let is_secure = secure.is_some();
        let url = format!("{}://{host}:{}", client::http::scheme(is_secure), listen.port());
        // A daemon that listens on a loopback address can be reached only if its host is this machine.
        let is_reachable =
            !listen.ip().is_loopback() || api::name::is_loopback(host.trim_matches(['[', ']']));
        is_reachable.then_some(DaemonAddress { url, is_secure })
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture::Scene;

    #[test]
    fn a_check_in_chooses_only_a_port_on_the_host_of_a_member() {
        for (host, listen, guards, url) in [
            ("vm7", "0.0.0.0:8070", &[1][..], Some("http://a.test:8070")),
            ("vm7", "https://[::]:1", &[2], Some("https://[fd00::2]:1")),
            ("A", "0.0.0.0:1", &[], Some("http://a.test:1")),
            ("vm7", "[fd00::2]:1", &[1, 2, 3], Some("http://[fd00::2]:1")),
            ("vm7", "127.0.0.1:1", &[3], Some("http://127.0.0.1:1")),
            ("other.test", "https://192.0.2.9:1", &[1], Some("https://a.test:1")),
            ("other.test", "https://192.0.2.9:1", &[], None),
            ("a", "other.test:1", &[1], None),
            ("a", "0.0.0.0:1@other.test", &[1], None),
            ("a", "127.0.0.1:1", &[1], None),
            ("recovery", "0.0.0.0:1", &[1, 2, 3], None),
        ] {
            let (mut view, _) = Scene::new(3).round(|answers| answers.check_in(host, listen, guards));
            (view.nodes[0].address, view.nodes[1].address) = ("a.test:80".into(), "[fd00::2]:80".into());
            let found = view.daemon_address(view.daemons()[0].0).map(|address| address.url);
            assert_eq!(found.as_deref(), url, "{host} {listen}");
        }
    }
}
