//! PURE. Records when a node saw each user's password change, so that it can refuse the logins from before the change.
//!
//! A login's token carries a *stamp*: a fingerprint of the password hash that the login was checked against. It is not
//! enough to compare that stamp with the user's current stamp, for two reasons:
//!
//! - Nodes may have different hashes of one password, so a different stamp does not prove a change.
//! - A user who is removed and added again may get the old hash back, so an equal stamp does not rule out a change.
//!
//! So a node records a *loss*, with the stamp and the time, whenever it starts without a stamp that it had before.

use super::token::{LEEWAY_SECONDS, LOGIN_LIFE};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most losses that are remembered for one user. The oldest is forgotten first.
const MAX_LOSSES: usize = 8;

/// The users' current stamps on this node, and the stamps that they have lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordChanges {
    /// The stamp of each user's password hash.
    stamps: BTreeMap<String, String>,
    /// The stamps that each user has lost, the oldest first.
    losses: BTreeMap<String, Vec<Loss>>,
}

/// A stamp that a user had until a start of the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Loss {
    stamp: String,
    /// When the node started without this stamp, in Unix seconds.
    at_s: u64,
}

impl PasswordChanges {
    /// The record of a node that has these stamps, and knows of no earlier ones.
    pub(super) fn new(stamps: BTreeMap<String, String>) -> PasswordChanges {
        PasswordChanges { stamps, losses: BTreeMap::new() }
    }

    /// Returns the record for a node that starts at `now_s` with the stamps of `self`. Each stamp of the `earlier`
    /// record that is gone becomes a loss.
    pub(super) fn after(&self, earlier: &PasswordChanges, now_s: u64) -> PasswordChanges {
        let mut losses = earlier.losses.clone();
        for (user, stamp) in &earlier.stamps {
            if self.stamps.get(user) != Some(stamp) {
                losses.entry(user.clone()).or_default().push(Loss { stamp: stamp.clone(), at_s: now_s });
            }
        }

        // A loss matters only until every login from before it has expired.
        let kept_s = LOGIN_LIFE.as_secs() + 2 * LEEWAY_SECONDS;
        for user_losses in losses.values_mut() {
            user_losses.retain(|loss| now_s <= loss.at_s.saturating_add(kept_s));
            let surplus = user_losses.len().saturating_sub(MAX_LOSSES);
            user_losses.drain(..surplus);

            // Move a loss that is dated in the future back to now. It was recorded while the clock was ahead, and would
            // also end new logins.
            for loss in user_losses {
                loss.at_s = loss.at_s.min(now_s);
            }
        }
        losses.retain(|_, user_losses| !user_losses.is_empty());

        PasswordChanges { stamps: self.stamps.clone(), losses }
    }

    /// The stamp for a new login of this user.
    pub(super) fn stamp(&self, user: &str) -> Option<&str> {
        self.stamps.get(user).map(String::as_str)
    }

    /// Whether the login with this stamp, made at `issued_s`, is from before a change.
    pub(super) fn has_ended(&self, user: &str, stamp: &str, issued_s: u64) -> bool {
        let mut losses = self.losses.get(user).into_iter().flatten();

        if self.stamp(user) == Some(stamp) {
            // The login has the current stamp. It has ended only if this same stamp was lost after the login was made.
            // The loss of another stamp does not count, because the login may come from a node that got the new
            // password sooner.
            losses.any(|loss| loss.stamp == stamp && issued_s <= loss.at_s)
        } else {
            // The login has a former stamp, or another node's. It has ended if this node has lost that stamp, or if the
            // login is older than any one of the user's losses.
            losses.any(|loss| loss.stamp == stamp || issued_s <= loss.at_s)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The record after starts at these times, each with Ann's stamp or without her.
    fn after(starts: &[(u64, Option<&str>)]) -> PasswordChanges {
        starts.iter().fold(PasswordChanges::default(), |earlier, (now_s, stamp)| {
            let stamps = stamp.iter().map(|stamp| ("ann".to_owned(), (*stamp).to_owned())).collect();
            PasswordChanges::new(stamps).after(&earlier, *now_s)
        })
    }

    #[test]
    fn a_restart_ends_no_login_even_of_a_node_with_another_hash() {
        let record = after(&[(100, Some("a")), (200, Some("a"))]);
        assert!(!record.has_ended("ann", "a", 150));
        assert!(!record.has_ended("ann", "another node's", 150));
    }

    #[test]
    fn a_new_password_ends_the_logins_with_the_old_one() {
        let record = after(&[(100, Some("a")), (200, Some("b")), (300, Some("b"))]);
        assert!(record.has_ended("ann", "a", 150));
        assert!(record.has_ended("ann", "another node's", 150));
        assert!(record.has_ended("ann", "a", 250), "made at a node that still had the old password");
        assert!(!record.has_ended("ann", "b", 150), "made at a node that had the new password sooner");
        assert!(!record.has_ended("ann", "another node's", 250));
    }

    #[test]
    fn a_user_who_is_added_again_does_not_get_old_logins_back() {
        let record = after(&[(100, Some("a")), (200, None), (300, Some("a"))]);
        assert!(record.has_ended("ann", "a", 150));
        assert!(!record.has_ended("ann", "a", 350));
    }

    #[test]
    fn losses_are_bounded_and_a_clock_that_was_ahead_locks_nobody_out() {
        assert!(after(&[(100, Some("a")), (200, None), (100_000, None)]).losses.is_empty());

        let starts = Vec::from_iter((0..40).map(|at_s| (at_s, Some(["a", "b"][at_s as usize % 2]))));
        assert_eq!(after(&starts).losses["ann"].len(), MAX_LOSSES);

        let corrected = after(&[(100, Some("a")), (9_000_000, None), (300, Some("a"))]);
        assert!(corrected.has_ended("ann", "a", 150) && !corrected.has_ended("ann", "a", 350));
    }
}
