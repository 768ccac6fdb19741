//! The one way to start a node, or its recovery daemon, in this installation.

use super::{Command, NextStep};
use crate::account::command::has_loopback_address;
use crate::evidence::cluster_view::ClusterView;
use crate::fault::finding::Finding;
use api::installation::Installation;
use program::headline::{fill, in_words};
use program::shell_word;

/// The package runs each node in a systemd unit whose name has this prefix.
const NODE_UNIT_PREFIX: &str = "holdfast-coordinator@";
/// The package's unit for the recovery daemon. A daemon is assumed to use it only if its node uses the package's unit too.
const DAEMON_UNIT: &str = "holdfast-recovery";

/// How to start these nodes; `None` if it is not known how they are installed.
pub(crate) fn nodes(names: &[String], view: &ClusterView) -> Option<NextStep> {
    let commands: Option<Vec<Command>> = names.iter().map(|name| command(name, view)).collect();
    if let Some(commands) = commands {
        return step_for_commands(commands);
    }

    let template = match installation(names.first()?, view)? {
        Installation::Container => {
            "Start the [container|containers] of NODE again, with the same data [volume|volumes]."
        }
        Installation::Kubernetes => {
            "Find out why Kubernetes does not run NODE, with `kubectl describe pod` on a machine that manages it."
        }
        Installation::Process if view.nodes.len() > 1 && view.nodes.iter().all(has_loopback_address) => {
            "Start NODE again on the same machine and with the same command as before, such as `holdfast up`."
        }
        Installation::Process => {
            "Start NODE again on [its host|their hosts], with the same command and data directory as before."
        }
        _ => return None,
    };
    Some(NextStep::by_hand(fill(template, "NODE", names, "the nodes")))
}

/// The command that starts a node, if a recovery daemon or the node itself has told it.
pub fn command(name: &str, view: &ClusterView) -> Option<Command> {
    if let Some(known) = view.start_command(name) {
        // A unit or a container is started on the node's host. A pod has no host to log in to.
        let is_for_pod = known.line.starts_with("kubectl ");
        return Some(if is_for_pod { Command::anywhere(known.line) } else { Command::on(name, known.line) });
    }

    match installation(name, view)? {
        Installation::Systemd { unit } => {
            Some(Command::on(name, format!("sudo systemctl start {}", shell_word(unit))))
        }
        _ => None,
    }
}

/// How to start the recovery daemons that the finding reports as missing.
pub(crate) fn daemons(finding: &Finding, view: &ClusterView) -> Option<NextStep> {
    let all_nodes = Vec::from_iter(view.nodes.iter().map(|node| node.name().to_owned()));
    let hosts = if finding.nodes.is_empty() { &all_nodes } else { &finding.nodes };

    let step = match installation(hosts.first()?, view)? {
        Installation::Systemd { unit } if unit.starts_with(NODE_UNIT_PREFIX) => {
            let restart = |host: &String| Command::on(host, format!("sudo systemctl restart {DAEMON_UNIT}"));
            step_for_commands(hosts.iter().map(restart).collect())?
        }
        Installation::Process if view.nodes.iter().all(has_loopback_address) => NextStep::by_hand(
            "Start the recovery daemon again on the same machine and with the same \
             command as before, such as `holdfast up`.",
        ),
        Installation::Other => return None,
        _ => NextStep::by_hand(fill(
            "Start the recovery [daemon|daemons] of NODE.",
            "NODE",
            hosts,
            "the nodes",
        )),
    };
    Some(step.then("If it is already running, check its log and its token."))
}

/// One step that runs each command on its host. Only the first command is offered for copying.
fn step_for_commands(commands: Vec<Command>) -> Option<NextStep> {
    let first = commands.first()?.clone();
    // If the command is the same on every host, name it only once.
    if commands.len() > 1 && commands.iter().all(|command| command.line == first.line) {
        let hosts = Vec::from_iter(commands.iter().map(|command| command.machine().to_owned()));
        return Some(NextStep {
            text: format!("On {}, run {first}.", in_words(&hosts)),
            command: Some(first),
        });
    }

    let steps = commands.into_iter().map(NextStep::run);
    steps.reduce(|all, next| all.then(&next.text))
}

/// How a node is run. One that was never seen is taken to run like its peers, if they are all alike.
fn installation<'a>(name: &str, view: &'a ClusterView) -> Option<&'a Installation> {
    if let Some(known) = view.installations.get(name) {
        return Some(known);
    }

    let mut peers = view.installations.values();
    let first = peers.next()?;

    // A systemd unit may be named after its node. So one peer's unit is not enough: two must have the same name.
    let is_convincing = view.installations.len() > 1 || !matches!(first, Installation::Systemd { .. });
    (is_convincing && peers.all(|other| other == first)).then_some(first)
}
