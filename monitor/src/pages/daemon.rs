//! PURE. Shows the recovery daemon's status, its pauses and the buttons that control it.
//!
//! In the daemon's API, `brake` is the reason for a pause of all repairs.

use super::{PageModel, button};
use triage::evidence::daemon_api::DaemonHealth;
use triage::evidence::report::shorten;
use web::fragments::{Command, Mark, Recovery, Tone};

const PAUSED: &str = "Automatic repair is paused";

/// The command that lets the daemon repair again.
pub(super) fn resume(model: &PageModel) -> Option<Command> {
    // A pause of all nodes must be lifted first, so the command names a node only if there is no such pause.
    let first_paused = model.paused_nodes().next();
    let node = if pause_of_all(model).is_none() { first_paused } else { None };
    let node = node.map(|(node, _)| format!(" --node {}", program::shell_word(node))).unwrap_or_default();
    let text = model.audit.as_ref()?.recipient()?.command(&format!("resume{node}"));
    Some(Command { name: "To resume it".into(), text })
}

impl PageModel {
    /// The nodes whose repair is paused, each with the operator who paused it.
    pub(crate) fn paused_nodes(&self) -> impl Iterator<Item = (&String, &String)> {
        self.daemon().into_iter().flat_map(|daemon| &daemon.health).flat_map(|health| &health.paused_nodes)
    }
}

/// The pauses that are in force, in words.
pub(super) fn paused_repair(model: &PageModel) -> Option<String> {
    let of_nodes =
        model.paused_nodes().map(|(node, by)| format!("Automatic repair of {node} is paused by {by}"));
    pause_of_all(model).into_iter().chain(of_nodes).reduce(|all, pause| format!("{all}. {pause}"))
}

/// A sentence that says why an operator has paused the repair of all nodes, if one has.
pub(super) fn pause_of_all(model: &PageModel) -> Option<String> {
    let why = match model.daemon().and_then(|daemon| daemon.health.as_ref().ok()) {
        Some(health) => health.brake.as_ref(),
        // Without an answer from a daemon, rely on what the daemons told the nodes. The greatest pause is the newest.
        None => model.view.live_daemons().into_iter().map(|daemon| &daemon.pause).max()?.why.as_ref(),
    };
    why.map(|why| format!("{PAUSED}: {}", shorten(why, 200)))
}

/// Describes the daemons that the monitor can't read. If nothing is wrong and the monitor reads exactly one
/// daemon, says how many nodes that daemon reaches.
fn connection_detail(model: &PageModel) -> String {
    let Some(feed) = &model.audit else { return String::new() };
    let silent = feed.readings.iter().filter_map(|reading| {
        Some(format!(
            "{} does not answer the monitor: {}",
            reading.contact.url,
            shorten(reading.failure.as_ref()?, 200)
        ))
    });
    let mut faults = Vec::from_iter(silent);

    let live = model.view.live_daemons();
    let without_address = live.iter().filter(|daemon| {
        model.view.daemon_address(daemon).is_none()
            && feed.readings.iter().all(|reading| reading.contact.id != daemon.id)
    });
    let hosts = Vec::from_iter(without_address.map(|daemon| daemon.host.as_str()));
    // A daemon of an earlier version reports no id to the monitor. So the monitor may be reading one of these hosts'
    // daemons without knowing which. Complain only if there are more such hosts than daemons without an id.
    if hosts.len() > feed.readings.iter().filter(|reading| reading.contact.id.is_empty()).count() {
        faults.push(format!(
            "The monitor can't show repairs on {}. Let each daemon listen on its node's address, or name it with --other-daemons",
            hosts.join(", ")
        ));
    }

    if !faults.is_empty() {
        return faults.join(". ");
    }
    match &feed.readings[..] {
        [reading] => reading
            .health()
            .map(|health| format!("The daemon reaches {} of {} nodes", health.nodes_reporting, health.nodes))
            .unwrap_or_default(),
        _ => String::new(),
    }
}

/// Whether anything repairs the cluster, and what an operator can do to the cluster as a whole.
pub(super) fn recovery(model: &PageModel) -> Recovery {
    let health = model.daemon().and_then(|daemon| daemon.health.as_ref().ok());
    let hosts: Vec<&str> = model.view.live_daemons().into_iter().map(|daemon| daemon.host.as_str()).collect();
    let is_paused = pause_of_all(model).is_some();
    let unguarded = model.findings.iter().find(|finding| finding.cause == triage::Cause::Unguarded);
    let voters_without_restart = model.view.merely_watched_voters().join(", ");

    // The first arm that applies wins, so their order decides which problem is shown.
    let mark = match health {
        Some(DaemonHealth { halted: Some(why), .. }) => {
            Mark::new(Tone::Bad, format!("The recovery daemon repairs nothing: {}", shorten(why, 200)))
        }
        Some(DaemonHealth { blind: true, .. }) => {
            Mark::new(Tone::Warn, "The recovery daemon reaches no node")
        }
        _ if is_paused => Mark::new(Tone::Idle, "No repairs until they are resumed"),
        Some(DaemonHealth { config_fault: Some(why), .. }) => {
            Mark::new(Tone::Warn, format!("The recovery daemon would not start again: {}", shorten(why, 200)))
        }
        Some(DaemonHealth { watches_only: true, .. }) => {
            Mark::new(Tone::Warn, "The recovery daemon only watches, and repairs nothing")
        }
        Some(DaemonHealth { nodes_startable: Some(0), .. }) => Mark::new(
            Tone::Warn,
            "The recovery daemon can restart no node (recovery --check-config says why)",
        ),
        _ if let Some(finding) = unguarded => {
            Mark::new(Tone::Warn, format!("No recovery daemon is watching {}", finding.nodes.join(", ")))
        }
        _ if !voters_without_restart.is_empty() => {
            Mark::new(Tone::Warn, format!("No recovery daemon would restart {voters_without_restart}"))
        }
        None if hosts.is_empty() => Mark::new(Tone::Warn, "No recovery daemon has checked in"),
        _ if hosts.len() > 1 => {
            Mark::new(Tone::Good, format!("{} recovery daemons are watching", hosts.len()))
        }
        _ => Mark::new(Tone::Good, "The recovery daemon is watching"),
    };

    // Each action is a button's label and the action's name in URLs.
    let mut actions = Vec::new();
    if health.is_some() {
        actions.push(if is_paused { ("Resume repairs", "resume") } else { ("Pause repairs", "pause") });
    }
    if let Some((_, leader)) = model.view.acting_leader() {
        if leader.status.voters.len() > 1 {
            actions.push(("Transfer leadership", "transfer"));
        }
        actions.push(("Verify data", "verify"));
        actions.push(if leader.status.maintenance.enabled {
            ("End maintenance", "end-maintenance")
        } else {
            ("Start maintenance", "start-maintenance")
        });
    }

    Recovery {
        mark,
        detail: connection_detail(model),
        buttons: actions.into_iter().map(|(label, action)| button(label, action, "", "")).collect(),
    }
}
