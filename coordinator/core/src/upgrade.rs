//! PURE. Which features wait until an operator finalizes an upgrade, and when the operator may do that.
//!
//! To *finalize* is to raise the machine version to [`MACHINE_VERSION`]. Nothing else records it, so an upgrade stores
//! nothing that an earlier release could stumble over. The machine version says which releases can read the log. It
//! does not say which release the cluster ran before, because releases up to 0.3.0 raise it only when they need to.
//!
//! To store a new kind of data, or to change what an entry does:
//!
//! 1. Increase [`MACHINE_VERSION`], and add a [`Feature`] with that version to [`FEATURES`].
//! 2. Where the feature is asked for, call [`Feature::check`], and pass its error on to the user.
//! 3. If `apply` changes, keep the old rule for machine versions below the feature's.
//!
//! Invariant: only an operator's order raises a cluster's machine version to that of a [`Feature`].

use crate::machine::Machine;
use crate::machine::version::{
    MACHINE_VERSION, REPLACES_GONE_WORKERS_SINCE, SKIPS_NUMBERS_SINCE, WAITS_FOR_LOST_SINCE,
};
use crate::members::MemberStatus;
use crate::members::checks::MAX_SILENCE_MS;
use api::upgrade::Upgrade;

/// The first release that reads every machine version which a cluster reaches without being finalized.
const RELEASE_BEFORE_FEATURES: &str = "0.2.0";

/// Something that an upgraded cluster does only once it is finalized.
#[derive(Debug, Clone, Copy)]
pub struct Feature {
    name: &'static str,
    machine_version: u32,
    /// The first release that supports `machine_version`.
    release: &'static str,
}

pub const WAITING_FOR_LOST_WORKERS: Feature =
    Feature { name: "waiting for lost workers", machine_version: WAITS_FOR_LOST_SINCE, release: "0.3.0" };
pub const SKIPPING_RUN_NUMBERS: Feature = Feature {
    name: "skipping run numbers after a restore",
    machine_version: SKIPS_NUMBERS_SINCE,
    release: "0.3.0",
};
pub const REPLACING_GONE_WORKERS: Feature = Feature {
    name: "making room for new workers",
    machine_version: REPLACES_GONE_WORKERS_SINCE,
    release: "0.4.0",
};

/// Every feature, in the order of their machine versions.
pub const FEATURES: &[Feature] = &[WAITING_FOR_LOST_WORKERS, SKIPPING_RUN_NUMBERS, REPLACING_GONE_WORKERS];

/// The named feature is off, because the upgrade is not finalized.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0} is off until an admin runs `holdfast upgrade finalize`")]
pub struct NotFinalized(&'static str);

impl Feature {
    /// Fails if a cluster at this machine version lacks the feature.
    pub fn check(self, machine_version: u32) -> Result<(), NotFinalized> {
        if machine_version >= self.machine_version { Ok(()) } else { Err(NotFinalized(self.name)) }
    }
}

/// The members that keep an upgrade from being finalized.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("an earlier release still runs on {}; upgrade every node first", .0.join(", "))]
    Outdated(Vec<String>),
    #[error("there is no answer from {}; every member must be running, or be removed", .0.join(", "))]
    Silent(Vec<String>),
}

/// Describes a cluster that began at `founding_version`, and is now at `machine_version`.
pub fn describe(founding_version: u32, machine_version: u32) -> Upgrade {
    let waiting = FEATURES.iter().filter(|feature| feature.check(machine_version).is_err());

    let mut upgrade = Upgrade::default();
    upgrade.finalized = machine_version >= MACHINE_VERSION;
    upgrade.began_finalized = founding_version >= MACHINE_VERSION;
    upgrade.oldest_release = oldest_release(machine_version).to_owned();
    upgrade.oldest_release_once_finalized = oldest_release(MACHINE_VERSION).to_owned();
    upgrade.waiting_features = waiting.map(|feature| feature.name.to_owned()).collect();
    upgrade
}

fn oldest_release(machine_version: u32) -> &'static str {
    let newest_in_use = FEATURES.iter().rfind(|feature| feature.check(machine_version).is_ok());
    newest_in_use.map_or(RELEASE_BEFORE_FEATURES, |feature| feature.release)
}

/// Checks that finalizing would stop none of the `members`, as the leader sees them.
pub fn may_finalize(machine: &Machine, members: &[MemberStatus]) -> Result<(), Obstacle> {
    let mut outdated = Vec::new();
    let mut silent = Vec::new();
    for member in members {
        // A silent member may be going back to an earlier release right now, whatever it said last.
        let answers = member.reachable && member.silent_ms <= MAX_SILENCE_MS;
        match member.machine_version {
            Some(version) if version < MACHINE_VERSION => outdated.push(member.node_id.clone()),
            Some(_) if answers => {}
            _ => silent.push(member.node_id.clone()),
        }
    }
    if !outdated.is_empty() {
        return Err(Obstacle::Outdated(outdated));
    }

    // A host is often missing after a restore, and run numbers can be skipped only before that maintenance ends. If
    // the member returns with an earlier release, it stops and asks for the upgrade.
    if silent.is_empty() || machine.is_held_back() { Ok(()) } else { Err(Obstacle::Silent(silent)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::version::{BASE_VERSION, REVOCATIONS_SINCE};

    fn member(machine_version: Option<u32>, reachable: bool) -> MemberStatus {
        MemberStatus {
            raft_id: 2,
            node_id: "b".into(),
            address: "b:1".into(),
            voter: false,
            replaces: None,
            wants_vote: false,
            own: false,
            reachable,
            damaged: false,
            cannot_persist: false,
            silent_ms: 0,
            lag_entries: Some(0),
            machine_version,
            moved_to: None,
        }
    }

    #[test]
    fn every_version_above_that_of_revocations_has_a_feature() {
        let mut versions = Vec::from_iter(FEATURES.iter().map(|feature| feature.machine_version));
        versions.dedup();
        assert_eq!(versions, Vec::from_iter(REVOCATIONS_SINCE + 1..=MACHINE_VERSION));
    }

    #[test]
    fn holds_and_revocations_leave_the_way_back_as_it_is() {
        let before = describe(BASE_VERSION, BASE_VERSION);
        assert!(!before.finalized);
        assert_eq!(describe(BASE_VERSION, REVOCATIONS_SINCE), before);

        let after = describe(BASE_VERSION, MACHINE_VERSION);
        assert!(after.finalized && after.waiting_features.is_empty());
        assert_eq!(after.oldest_release, before.oldest_release_once_finalized);
        assert_ne!(after.oldest_release, before.oldest_release);
    }

    #[test]
    fn an_outdated_member_is_always_an_obstacle_and_a_silent_one_except_after_a_restore() {
        let serving = Machine::new();
        let mut restored = Machine::new();
        restored.hold_back();
        assert_eq!(may_finalize(&serving, &[member(Some(MACHINE_VERSION), true)]), Ok(()));

        for machine in [&serving, &restored] {
            let outdated = [member(Some(MACHINE_VERSION - 1), true)];
            assert_eq!(may_finalize(machine, &outdated), Err(Obstacle::Outdated(vec!["b".into()])));
        }

        for last_said in [None, Some(MACHINE_VERSION)] {
            let silent = [member(last_said, false)];
            assert_eq!(may_finalize(&serving, &silent), Err(Obstacle::Silent(vec!["b".into()])));
            assert_eq!(may_finalize(&restored, &silent), Ok(()));
        }
    }
}
