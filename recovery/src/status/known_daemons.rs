//! The other daemons that have checked in at the nodes, and which of them an operator's order must reach.
//!
//! A daemon *guards* the nodes whose process it can start.
//!
//! A daemon that was uninstalled can't be told from one that is unreachable. So an order may skip a silent daemon if
//! every node that it guards is also guarded by a daemon that has the order. Without this exception, every order would
//! fail for a day after a daemon is uninstalled.

use crate::observe::observation::Observation;
use api::service::{CheckIn, DaemonContact, MAX_DAEMONS};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use triage::evidence::cluster_view::DAEMON_SILENCE_MS;

/// How long a daemon is remembered after its last check-in.
const REMEMBERED: Duration = Duration::from_secs(86_400);
/// A daemon that has not checked in for this long counts as silent.
const SILENCE: Duration = Duration::from_millis(DAEMON_SILENCE_MS);

/// A daemon's name for operators: its host and its address.
fn name_of(daemon: &CheckIn) -> String {
    format!("{} ({})", daemon.host, daemon.listen.trim_start_matches("https://"))
}

#[derive(Debug)]
struct KnownDaemon {
    /// Its host and address at its last check-in.
    name: String,
    checked_in_at: Instant,
    /// The members whose process it can start. `None` if it has never reported them; older versions do not.
    guards: Option<Vec<String>>,
}

/// The other daemons by id. They are remembered here, so that they can be listed even while no node answers.
#[derive(Debug, Default)]
pub struct KnownDaemons(BTreeMap<String, KnownDaemon>);

/// The names of the other daemons, grouped by whether an order has reached them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Confirmations {
    pub reached: Vec<String>,
    pub unreached: Vec<String>,
    /// The daemons that the order may skip: they are silent, and other daemons guard all of their nodes.
    pub excused: Vec<String>,
}

impl KnownDaemons {
    /// Records the check-ins that one node has listed, and forgets the daemons whose last check-in is too old.
    pub(super) fn note_contacts<'a>(&mut self, contacts: impl Iterator<Item = &'a DaemonContact>) {
        let now = Instant::now();
        for DaemonContact { check_in, age_ms } in contacts {
            let Some(checked_in_at) = now.checked_sub(Duration::from_millis(*age_ms)) else { continue };
            let first_sight = || KnownDaemon { name: name_of(check_in), checked_in_at, guards: None };
            let known = self.0.entry(check_in.id.clone()).or_insert_with(first_sight);
            if checked_in_at > known.checked_in_at {
                known.name = name_of(check_in);
                known.checked_in_at = checked_in_at;
            }
        }

        self.0.retain(|_, known| known.checked_in_at.elapsed() < REMEMBERED);
        while self.0.len() > MAX_DAEMONS {
            let oldest = self.0.values().map(|known| known.checked_in_at).min();
            self.0.retain(|_, known| Some(known.checked_in_at) != oldest);
        }
    }

    /// Records which members each daemon guards, and forgets the nodes that are not members any more.
    pub(super) fn note_guards(&mut self, observation: &Observation, non_members: &[String]) {
        for (daemon, _) in observation.cluster.daemons() {
            if let Some(known) = self.0.get_mut(&daemon.id)
                && let Some(state) = observation.cluster.state_of(daemon)
            {
                known.guards = Some(state.guards.clone());
            }
        }

        for guards in self.0.values_mut().filter_map(|known| known.guards.as_mut()) {
            guards.retain(|node| observation.nodes.contains_key(node) && !non_members.contains(node));
        }
    }

    /// Groups the other daemons by whether an order has reached them.
    ///
    /// `this_daemon` has received the order, and `own_guards` are the nodes that it guards. `confirmed` has
    /// the ids of the daemons that have confirmed the order.
    pub(super) fn confirmations(
        &self,
        confirmed: &BTreeSet<&String>,
        this_daemon: &CheckIn,
        own_guards: &[String],
    ) -> Confirmations {
        let mut groups = Confirmations::default();
        let mut guarded: BTreeSet<&String> = own_guards.iter().collect();
        for known in confirmed.iter().filter_map(|id| self.0.get(*id)) {
            groups.reached.push(known.name.clone());
            guarded.extend(known.guards.iter().flatten());
        }

        for (_, known) in self.0.iter().filter(|(id, _)| !confirmed.contains(id)) {
            // A daemon whose folder was emptied comes back at the same address under a new id.
            let is_replaced = known.name == name_of(this_daemon) || groups.reached.contains(&known.name);
            let is_gone = is_replaced || known.checked_in_at.elapsed() >= SILENCE;
            let is_dispensable = match &known.guards {
                Some(guards) => guards.iter().all(|node| guarded.contains(node)),
                None => is_replaced,
            };

            // The order must reach a daemon that still checks in, or that may be the only guard of a node. Any other
            // daemon is excused. A replaced one is not listed at all, because its successor has the same name.
            if !is_gone || !is_dispensable {
                groups.unreached.push(known.name.clone());
            } else if !is_replaced {
                groups.excused.push(known.name.clone());
            }
        }

        groups.reached.sort();
        groups.unreached.sort();
        groups
    }
}
