//! The state machine's version, which decides which commands and rules the log may use.
//!
//! A new cluster begins at the newest version that all its founders support. In an upgraded cluster, a logged command
//! raises the version once every member supports it: up to 4 when a hold or a revocation needs that, and further only
//! on an operator's order (see [`crate::upgrade`]).
//!
//! A program that finds a version that it does not support stops with an error, because its state would diverge if it
//! continued.

use super::Machine;
use crate::command::{Command, Reply};

/// The newest version that this program knows. The versions add:
///
/// 1. Tasks, workers, leases, settings and idempotency keys.
/// 2. Changes of the membership.
/// 3. Holds on workers.
/// 4. Revoked access tokens.
/// 5. A task that could not be started waits for lost workers, and a restored cluster skips run numbers.
/// 6. At the limit of workers, a new one takes the place of one that is gone.
pub const MACHINE_VERSION: u32 = 6;
/// The version that an upgraded cluster reaches by itself.
pub const BASE_VERSION: u32 = 2;
/// From this version on workers that are gone don't keep new ones from registering.
pub const REPLACES_GONE_WORKERS_SINCE: u32 = 6;
/// From this version on a task that a worker could not start waits for the workers that are lost.
pub const WAITS_FOR_LOST_SINCE: u32 = 5;
/// From this version on a restored cluster skips run numbers and tokens when its maintenance ends.
pub const SKIPS_NUMBERS_SINCE: u32 = 5;
/// From this version on access tokens may be revoked.
pub const REVOCATIONS_SINCE: u32 = 4;
/// From this version on workers may be held.
pub const HOLDS_SINCE: u32 = 3;
/// From this version on the membership may change.
pub const MEMBERS_SINCE: u32 = 2;

impl Machine {
    /// The version that the log has reached.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Refuses what this program can't apply without diverging from the other nodes.
    ///
    /// The node must call this before it applies each command, and must stop on an error.
    pub fn admit(&self, command: &Command) -> Result<(), String> {
        match command {
            Command::RaiseVersion { to } if *to > MACHINE_VERSION => Err(format!(
                "the cluster's machine version rises to {to}, but this program supports up to {MACHINE_VERSION}: update the program on this node"
            )),
            _ => Ok(()),
        }
    }

    /// Versions only rise; a lower or equal one changes nothing.
    pub(super) fn raise_version(&mut self, to: u32) -> Reply {
        self.version = self.version.max(to);
        Reply::Done
    }
}

/// Refuses a cluster that began at a version which this program lacks. No entry of its log need say so.
pub fn admit_founding(version: u32) -> Result<(), String> {
    if version > MACHINE_VERSION {
        return Err(format!(
            "the cluster began at machine version {version}, but this program supports up to {MACHINE_VERSION}: update the program on this node"
        ));
    }
    Ok(())
}

/// Returns the version to raise the cluster to, if it is above `current`. `supported` lists the newest version that
/// each member supports. The result is the lowest of these, and at most [`BASE_VERSION`].
pub fn rise_due(current: u32, supported: impl IntoIterator<Item = u32>) -> Option<u32> {
    let target = supported.into_iter().min()?.min(BASE_VERSION);
    (target > current).then_some(target)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Stamp;

    #[test]
    fn it_rises_when_the_last_one_knows_it_and_never_falls() {
        assert_eq!(rise_due(1, [2, 1, 2]), None, "one voter's program is older");
        assert_eq!(rise_due(1, [2, 2, 3]), Some(2));
        assert_eq!(rise_due(2, [3, 3]), None, "version 3 waits for the first hold");
        assert_eq!(rise_due(1, []), None, "nobody was asked");
        let mut machine = Machine::new();
        let before = machine.checksum();
        machine.apply(1, 1, Stamp::default(), &Command::RaiseVersion { to: 2 }, &mut Vec::new());
        machine.finish_entry(1, 1, &[]);
        assert_eq!(machine.version(), 2);
        assert_ne!(machine.checksum(), before);
        machine.apply(2, 1, Stamp::default(), &Command::RaiseVersion { to: 1 }, &mut Vec::new());
        machine.finish_entry(2, 1, &[]);
        assert_eq!(machine.version(), 2);
    }

    #[test]
    fn a_version_that_is_not_known_stops_the_node() {
        let why = Machine::new().admit(&Command::RaiseVersion { to: MACHINE_VERSION + 1 }).unwrap_err();
        assert!(why.contains("update the program"), "{why}");
        assert_eq!(Machine::new().admit(&Command::RaiseVersion { to: MACHINE_VERSION }), Ok(()));

        assert!(admit_founding(MACHINE_VERSION + 1).is_err());
        assert_eq!(admit_founding(MACHINE_VERSION), Ok(()));
    }
}
