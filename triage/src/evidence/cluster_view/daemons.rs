//! PURE. The recovery daemons, as the nodes have heard from them.

use super::{ClusterView, Memory};
use api::page::SentPage;
use api::service::CheckIn;
use api::witness::{DaemonState, HeldIncident};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A recovery daemon that has not checked in for this long is down.
pub const DAEMON_SILENCE_MS: u64 = 10_000;

/// What the other daemons need to know of a running daemon, so that only one of them sends each alert.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunningDaemon {
    /// How long ago it checked in with this.
    pub age_ms: u64,
    pub state: DaemonState,
    pub pages: Vec<SentPage>,
    /// The id of its page for each incident. A daemon of release 0.4.0 lists nothing else of its pages.
    pub alert_ids: BTreeMap<String, String>,
}

/// Why automatic repair is paused, according to the running daemons. While no node reports, the last reason is kept.
pub(super) fn repair_pause(view: &ClusterView, memory: &Memory) -> Option<String> {
    if view.reporting().next().is_none() {
        return memory.repair_pause.clone();
    }
    view.live_daemons().into_iter().map(|daemon| &daemon.pause).max()?.why.clone()
}

impl ClusterView {
    /// How to end the pauses that keep the daemons from repairing these nodes, as the words that go before the
    /// steps for a repair by hand. Returns `None` if there is no such pause.
    pub(crate) fn advice_to_resume(&self, nodes: &[String]) -> Option<String> {
        let mut commands = Vec::new();
        if self.repair_pause.is_some() {
            commands.push("`holdfast repair resume`".to_owned());
        }
        for node in nodes {
            if self.recent_daemon_facts().any(|facts| facts.paused_nodes.contains(node)) {
                commands.push(format!("`holdfast repair resume --node={}`", program::shell_word(node)));
            }
        }
        if commands.is_empty() {
            return None;
        }

        Some(format!(
            "If the pause is no longer needed, run {} on a daemon's host, and Holdfast makes the repair. \
             Otherwise, make it yourself:",
            commands.join(" and ")
        ))
    }

    /// Each recovery daemon's newest check-in at any node, with its age in milliseconds.
    pub fn daemons(&self) -> Vec<(&CheckIn, u64)> {
        let contacts =
            self.nodes.iter().filter_map(|node| node.service.as_ref()).flat_map(|service| &service.daemons);
        let mut daemons: Vec<_> = contacts.map(|contact| (&contact.check_in, contact.age_ms)).collect();
        daemons.sort_by_key(|(daemon, age_ms)| (&daemon.id, *age_ms));
        daemons.dedup_by_key(|(daemon, _)| &daemon.id);
        daemons
    }

    /// The recovery daemons that are running.
    pub fn live_daemons(&self) -> Vec<&CheckIn> {
        self.daemons()
            .into_iter()
            .filter(|(_, age_ms)| *age_ms < DAEMON_SILENCE_MS)
            .map(|(daemon, _)| daemon)
            .collect()
    }

    /// The newest state of a daemon; none if it, or every node, is of an earlier release.
    pub fn state_of(&self, daemon: &CheckIn) -> Option<&DaemonState> {
        let states = self.nodes.iter().filter_map(|node| {
            let contact =
                node.service.as_ref()?.daemons.iter().find(|contact| contact.check_in.id == daemon.id)?;
            Some((contact.age_ms, node.witness.as_ref()?.daemons.get(&daemon.id)?))
        });
        states.min_by_key(|(age_ms, _)| *age_ms).map(|(_, state)| state)
    }

    /// The running daemons whose state is known, by their ids.
    pub fn running_daemons(&self) -> BTreeMap<String, RunningDaemon> {
        let mut running = BTreeMap::new();
        for (daemon, age_ms) in self.daemons().into_iter().filter(|(_, age_ms)| *age_ms < DAEMON_SILENCE_MS) {
            let Some(state) = self.state_of(daemon) else { continue };
            let facts = self.daemon_facts(&daemon.id);
            let heard = RunningDaemon {
                age_ms,
                state: state.clone(),
                pages: facts.map(|facts| facts.pages.clone()).unwrap_or_default(),
                alert_ids: facts.map(|facts| facts.alert_ids.clone()).unwrap_or_default(),
            };
            running.insert(daemon.id.clone(), heard);
        }
        running
    }

    /// Whether the daemon can see and start the node's process.
    pub fn guards(&self, daemon: &CheckIn, node: &str) -> bool {
        self.state_of(daemon).is_some_and(|state| state.guards.iter().any(|guarded| guarded == node))
    }

    /// The open incidents of the running daemons.
    pub fn held_incidents(&self) -> Vec<(&CheckIn, &HeldIncident)> {
        let states =
            self.live_daemons().into_iter().filter_map(|daemon| Some((daemon, self.state_of(daemon)?)));
        states.flat_map(|(daemon, state)| state.incidents.iter().map(move |held| (daemon, held))).collect()
    }
}
