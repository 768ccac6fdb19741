//! PURE. The commands that instructions offer for copying, each with the machine on which it belongs.
//!
//! A page is read far from the program that wrote it. So a command names its cluster or its node, and does not depend
//! on what the reader's shell is logged in to. A loopback address is not enough for that: on another host, it leads to
//! another node.
//!
//! Invariant: a [`Command`] can't be made or shown without its place.

use crate::evidence::cluster_view::{ClusterView, NodeView};
use program::shell_word;
use std::fmt;

/// The most addresses in `--coordinators`.
const MAX_ADDRESSES: usize = 7;

/// Where a command belongs.
#[derive(Debug, Clone, PartialEq, Eq)]
enum RunOn {
    AnyMachine,
    /// The host of the node with this name.
    HostOf(String),
    /// The host of a recovery daemon, by its name if the daemon has told it.
    DaemonHost(Option<String>),
}

impl RunOn {
    /// Where the addresses of these nodes mean what they mean to the observer.
    fn reaching(nodes: &[&NodeView]) -> RunOn {
        match nodes.iter().find(|node| has_loopback_address(node)) {
            Some(node) => RunOn::HostOf(node.name().to_owned()),
            None => RunOn::AnyMachine,
        }
    }
}

impl fmt::Display for RunOn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RunOn::AnyMachine => write!(f, "any machine"),
            RunOn::HostOf(node) => write!(f, "the host of {node}"),
            RunOn::DaemonHost(Some(host)) => write!(f, "the daemon's host, {host}"),
            RunOn::DaemonHost(None) => write!(f, "the daemon's host"),
        }
    }
}

/// A line for a shell, and where to run it.
#[derive(Debug)]
pub(super) struct Command {
    line: String,
    run_on: RunOn,
}

impl Command {
    /// A command that calls the cluster. `line` gets the option that names it.
    pub(super) fn for_cluster(view: &ClusterView, line: impl FnOnce(&str) -> String) -> Command {
        Command { line: line(&cluster_option(view)), run_on: RunOn::reaching(&members(view)) }
    }

    /// `holdfast node REPAIR` for this node.
    pub(super) fn for_node(view: &ClusterView, node: &NodeView, repair: &str) -> Command {
        let address = shell_word(&url(view, node));

        // `holdfast` 0.2.0 lacks this option, so it is left out where the address alone names the node.
        let guard = match &node.node_id {
            Some(id) if has_loopback_address(node) => format!(" --node {}", shell_word(id)),
            _ => String::new(),
        };
        Command { line: format!("holdfast node {repair} {address}{guard}"), run_on: RunOn::reaching(&[node]) }
    }

    /// The command that moves a stray's data aside, and has it join the other nodes' cluster.
    pub(super) fn set_aside(view: &ClusterView, stray: &NodeView) -> Command {
        let line = Command::for_node(view, stray, "set-aside").line;
        let mut called = members(view);
        called.insert(0, stray);
        Command { line: format!("{line} {}", cluster_option(view)), run_on: RunOn::reaching(&called) }
    }

    /// The command with which a recovery daemon is told to try again. The daemon wrote it for its own host.
    pub(super) fn retry(view: &ClusterView, line: String) -> Command {
        let mut daemons = view.live_daemons().into_iter();
        let author =
            daemons.find(|daemon| daemon.notes.iter().any(|note| note.retry.as_ref() == Some(&line)));
        let host = author.map(|daemon| daemon.host.clone()).filter(|host| !host.is_empty());
        Command { line, run_on: RunOn::DaemonHost(host) }
    }

    /// The help on recovering from a lost quorum. Only an operator can choose the survivor.
    pub(super) fn lost_quorum_help() -> Command {
        Command { line: "coordinator recover-quorum --help".into(), run_on: RunOn::AnyMachine }
    }

    /// The instruction that leads up to this command with `text`, and the command alone.
    pub(super) fn after(self, text: &str) -> (String, Option<String>) {
        (format!("{text} (run on {}): `{}`", self.run_on, self.line), Some(self.line))
    }
}

/// `--coordinators` with the addresses of this cluster.
pub fn cluster_option(view: &ClusterView) -> String {
    let urls = Vec::from_iter(members(view).into_iter().map(|node| url(view, node)));
    format!("--coordinators {}", shell_word(&urls.join(",")))
}

/// The nodes that are in no other cluster. They are sorted, so that every observer prints the same command.
fn members(view: &ClusterView) -> Vec<&NodeView> {
    let defectors = view.defectors();
    let is_member = |node: &&NodeView| defectors.iter().all(|other| other.address != node.address);

    let mut members = Vec::from_iter(view.nodes.iter().filter(is_member).take(MAX_ADDRESSES));
    members.sort_by(|a, b| a.address.cmp(&b.address));
    members
}

fn url(view: &ClusterView, node: &NodeView) -> String {
    format!("{}{}", if view.secure { "https://" } else { "" }, node.address)
}

fn has_loopback_address(node: &NodeView) -> bool {
    let host = node.address.rsplit_once(':').map_or(node.address.as_str(), |(host, _)| host);
    api::name::is_loopback(host.trim_matches(['[', ']']))
}
