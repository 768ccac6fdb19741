//! PURE. What the other daemons have said in their check-ins, as the nodes and the monitor relay it.
//!
//! On a lossy network, each round hears other relays, and their copies differ in age.
//!
//! Invariant: an older check-in never replaces a newer one. A page that is missing from it would seem to have ended, and
//! would be sent again.

use super::observation::Observation;
use crate::act::shared_pages::{Listings, pages_from_ids};
use api::witness::DaemonState;
use std::collections::BTreeMap;
use triage::evidence::cluster_view::{DAEMON_SILENCE_MS, RunningDaemon};

/// The newest check-in of each other daemon that runs, by the daemon's id.
#[derive(Debug, Clone, Default)]
pub struct OtherDaemons(BTreeMap<String, Heard>);

#[derive(Debug, Clone)]
struct Heard {
    /// When the daemon checked in, on this daemon's clock.
    at_ms: u64,
    daemon: RunningDaemon,
}

impl OtherDaemons {
    /// Takes in what a round has heard, and forgets the daemons that have fallen silent.
    pub fn note_round(&mut self, own_id: &str, observation: &Observation) {
        let from_monitor = observation.monitor.iter().flat_map(|verdict| verdict.daemons.clone());
        for (id, daemon) in from_monitor.chain(observation.cluster.running_daemons()) {
            let at_ms = observation.at_ms.saturating_sub(daemon.age_ms);
            let is_newest = self.0.get(&id).is_none_or(|known| known.at_ms <= at_ms);
            if id != own_id && is_newest {
                self.0.insert(id, Heard { at_ms, daemon });
            }
        }

        self.0.retain(|_, heard| observation.at_ms.saturating_sub(heard.at_ms) < DAEMON_SILENCE_MS);
    }

    pub fn states(&self) -> BTreeMap<String, DaemonState> {
        self.0.iter().map(|(id, heard)| (id.clone(), heard.daemon.state.clone())).collect()
    }

    /// The pages that each of them lists.
    pub fn pages(&self) -> Listings {
        let mut listings = Listings::new();
        for (id, Heard { daemon, .. }) in &self.0 {
            let pages = if daemon.pages.is_empty() {
                pages_from_ids(id, &daemon.alert_ids)
            } else {
                daemon.pages.clone()
            };
            listings.insert(id.clone(), pages);
        }
        listings
    }
}
