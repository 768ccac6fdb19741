//! Revoked access tokens, by their id.
//!
//! Each `RevokeToken` command also removes the revocations of tokens that expired over a day ago, by the wall clock in
//! its log entry.
//!
//! Invariants:
//! - A revocation is never removed to make room, because its token would be valid again.
//! - Revocations add nothing to the checksum or the snapshot until a token is revoked. So a cluster that revokes none
//!   stays compatible with the releases that had no revocations.

use super::checksum::Canon;
use super::effect::{Effect, EventKind};
use super::version::REVOCATIONS_SINCE;
use super::{Machine, event, refused, wall};
use crate::command::{Reply, Stamp};
use api::ErrorCode;
use api::access::Revocation;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const MAX_REVOCATIONS: usize = 10_000;
/// The longest id, subject or revoker's name. A longer id is refused, and the other two are truncated.
const MAX_TEXT_BYTES: usize = 128;
/// A revocation is kept this long after its token has expired, because a node's clock may be behind the leader's.
const KEPT_AFTER_EXPIRY_MS: i64 = 24 * 3_600_000;

/// The record of one revoked token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Revoked {
    /// To whom the token was issued, if that is known.
    subject: Option<String>,
    /// Who revoked the token.
    by: String,
    revoked_wall_ms: i64,
    /// When the token expires, in Unix milliseconds.
    expires_wall_ms: i64,
}

/// The revoked tokens. A change makes a new value, so requests can share one without locking the machine.
#[derive(Debug, Default)]
pub struct Revocations {
    by_id: BTreeMap<String, Revoked>,
    /// The sum of the revocations' hashes, which is part of the machine's checksum.
    hash: u128,
}

impl Revocations {
    /// Wraps the revocations and computes their hash.
    pub(super) fn of(by_id: BTreeMap<String, Revoked>) -> Arc<Revocations> {
        let hashes = by_id.iter().map(|(id, revoked)| {
            let mut canon = Canon::new(13);
            canon.text(id).maybe_text(revoked.subject.as_deref()).text(&revoked.by);
            canon.i64(revoked.revoked_wall_ms).i64(revoked.expires_wall_ms).hash()
        });
        let hash = hashes.fold(0, u128::wrapping_add);
        Arc::new(Revocations { by_id, hash })
    }

    pub(super) fn by_id(&self) -> &BTreeMap<String, Revoked> {
        &self.by_id
    }

    pub(super) fn hash(&self) -> u128 {
        self.hash
    }

    pub fn contains(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    /// The ids, sorted.
    pub fn ids(&self) -> impl Iterator<Item = &String> {
        self.by_id.keys()
    }

    pub fn get(&self, id: &str) -> Option<Revocation> {
        let Revoked { subject, by, revoked_wall_ms, expires_wall_ms } = self.by_id.get(id)?.clone();
        let revoked_at = wall(revoked_wall_ms);
        let expires_at = wall(expires_wall_ms);
        Some(Revocation { id: id.to_owned(), subject, by, revoked_at, expires_at })
    }
}

impl Machine {
    pub fn revocations(&self) -> &Arc<Revocations> {
        &self.revocations
    }

    /// Revokes the token `id` on behalf of `by`. Revoking a token again changes nothing.
    pub(super) fn revoke_token(
        &mut self,
        id: &str,
        subject: Option<&str>,
        by: &str,
        expires_wall_ms: i64,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        if self.version < REVOCATIONS_SINCE {
            return refused(
                ErrorCode::InvalidState,
                "tokens can't be revoked until every member is upgraded",
            );
        }
        if id.len() > MAX_TEXT_BYTES {
            return refused(
                ErrorCode::Validation,
                format!(
                    "the token's id is longer than {MAX_TEXT_BYTES} bytes; rotate the token secret instead"
                ),
            );
        }
        if self.revocations.contains(id) {
            return Reply::Done;
        }

        // Requests share the current value, so the change is made on a copy, without the expired entries.
        let mut by_id = self.revocations.by_id.clone();
        by_id.retain(|_, revoked| {
            // If the token had already expired when it was revoked, the day counts from the revocation.
            let kept_from_ms = revoked.expires_wall_ms.max(revoked.revoked_wall_ms);
            kept_from_ms.saturating_add(KEPT_AFTER_EXPIRY_MS) > at.wall_ms
        });
        if by_id.len() >= MAX_REVOCATIONS {
            return refused(
                ErrorCode::InvalidState,
                format!("{MAX_REVOCATIONS} tokens are revoked already; rotate the token secret instead"),
            );
        }

        let bounded = |text: &str| text[..text.floor_char_boundary(MAX_TEXT_BYTES)].to_owned();
        let subject = subject.map(bounded);
        let by = bounded(by);
        effects.push(event(EventKind::TokenRevoked, id, format!("by {by}"), at));
        by_id.insert(id.to_owned(), Revoked { subject, by, revoked_wall_ms: at.wall_ms, expires_wall_ms });
        self.revocations = Revocations::of(by_id);
        Reply::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Revokes a token that has a second left.
    fn revoke(machine: &mut Machine, id: &str, wall_ms: i64) -> bool {
        let at = Stamp { log_ms: 0, wall_ms };
        machine.revoke_token(id, Some("ci"), "ann", wall_ms + 1_000, at, &mut Vec::new()) == Reply::Done
    }

    #[test]
    fn a_revocation_needs_its_version_counts_once_and_is_in_the_snapshot() {
        let mut machine = Machine::new();
        assert!(!revoke(&mut machine, "a", 0));
        assert_eq!(machine.revocations.hash(), 0);
        machine.raise_version(REVOCATIONS_SINCE);
        let before = machine.checksum();
        assert!(revoke(&mut machine, "a", 0));
        let after = machine.checksum();
        assert!(revoke(&mut machine, "a", 5));
        let read = Machine::decode_snapshot(&machine.encode_snapshot()).unwrap();
        assert!(read.revocations.contains("a") && read.checksum() == after && after != before);
    }

    #[test]
    fn a_full_list_refuses_until_its_tokens_have_expired() {
        let mut machine = Machine::new();
        machine.raise_version(REVOCATIONS_SINCE);
        let entry = Revoked { subject: None, by: "ann".into(), revoked_wall_ms: 0, expires_wall_ms: 1_000 };
        machine.revocations =
            Revocations::of((0..MAX_REVOCATIONS).map(|id| (id.to_string(), entry.clone())).collect());
        assert!(!revoke(&mut machine, "a", KEPT_AFTER_EXPIRY_MS + 999));
        assert!(revoke(&mut machine, "a", KEPT_AFTER_EXPIRY_MS + 1_000));
        assert!(machine.revocations.ids().eq(["a"]));
    }
}
