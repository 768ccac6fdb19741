//! PURE. The commands that instructions offer for copying, each with the machine on which it belongs.
//!
//! A person reads an alert or a web page far from the program that wrote it. So a command names its cluster or its node,
//! and does not depend on what the reader's shell is logged in to. A loopback address leads to a different node on each
//! host, so a command with such an address also says on which host to run it.

use crate::account::Command;
use crate::evidence::cluster_view::{ClusterView, NodeView};
use api::repair::HostCommand;
use program::shell_word;

/// The most addresses in `--coordinators`.
const MAX_ADDRESSES: usize = 7;

/// The words that stand in for a host's name if the recovery daemon has not reported that name.
const UNNAMED_HOST: &str = "the recovery daemon's host";

impl Command {
    /// A command that calls the cluster. The closure `line` gets the `--coordinators` option, and returns the command line.
    pub fn for_cluster(view: &ClusterView, line: impl FnOnce(&str) -> String) -> Command {
        Command::reaching(&members(view), line(&cluster_option(view)))
    }

    /// `holdfast node REPAIR` for this node.
    pub(super) fn for_node(view: &ClusterView, node: &NodeView, repair: &str) -> Command {
        let address = shell_word(&url(view, node));

        // `--node` makes the command refuse any other node. `holdfast` 0.2.0 lacks this option, so it is added only for a
        // loopback address, which does not identify the node.
        let node_option = match &node.node_id {
            Some(id) if has_loopback_address(node) => format!(" --node {}", shell_word(id)),
            _ => String::new(),
        };
        Command::reaching(&[node], format!("holdfast node {repair} {address}{node_option}"))
    }

    /// The command for a node that is in another cluster. It moves the node's data aside, and has it join the others.
    pub(super) fn set_aside(view: &ClusterView, stray: &NodeView) -> Command {
        let line = Command::for_node(view, stray, "set-aside").line;
        let mut called = members(view);
        called.insert(0, stray);
        Command::reaching(&called, format!("{line} {}", cluster_option(view)))
    }

    /// The command with which a recovery daemon is told to try again. The daemon wrote it for its own host.
    pub fn retry(command: &HostCommand) -> Command {
        let host = if command.host.is_empty() { UNNAMED_HOST } else { &command.host };
        Command::on(host, command.line.clone())
    }

    /// The help on recovering from a lost quorum. Only an operator can choose the survivor.
    pub(super) fn lost_quorum_help() -> Command {
        Command::anywhere("coordinator recover-quorum --help")
    }

    /// A command that calls `nodes`. If one of them has a loopback address, the command must run on that node's host.
    fn reaching(nodes: &[&NodeView], line: String) -> Command {
        match nodes.iter().find(|node| has_loopback_address(node)) {
            Some(node) => Command::on(node.name(), line),
            None => Command::anywhere(line),
        }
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

pub(crate) fn has_loopback_address(node: &NodeView) -> bool {
    let host = node.address.rsplit_once(':').map_or(node.address.as_str(), |(host, _)| host);
    api::name::is_loopback(host.trim_matches(['[', ']']))
}
