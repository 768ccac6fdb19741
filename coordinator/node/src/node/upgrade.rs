//! What this node knows about its cluster's upgrade. The rules are in [`coordinator_core::upgrade`].

use super::Node;
use api::upgrade::Upgrade;
use coordinator_core::upgrade::{describe, may_finalize};

impl Node {
    /// The state of the upgrade, as far as this node has applied the log. `None` until the node has read its data.
    pub fn upgrade(&self) -> Option<Upgrade> {
        let founding_version = self.founding()?.machine_version;
        let members = self.standings_as_leader();
        let is_starting = members.is_err() && self.start_progress().is_some();

        let machine = self.machine();
        if is_starting || machine.applied_index() == 0 {
            return None;
        }

        let mut upgrade = describe(founding_version, machine.version());
        if !upgrade.finalized
            && let Ok(members) = members
        {
            upgrade.obstacle = may_finalize(&machine, &members).err().map(|why| why.to_string());
        }
        Some(upgrade)
    }
}
