//! PURE. Tracks the access tokens that this node has accepted lately, so that it can warn before they expire.
//!
//! Tokens are issued offline, so a node learns of a token only when a client uses it. The hard part is to stop warning
//! about a token that does not matter any more, because it has been replaced or a script renews it automatically.

use super::token::{Credential, LOGIN_LIFE};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The maximum number of tokens that are remembered. `make_room` decides which to drop.
const MAX_TOKENS: usize = 256;
/// How long a token is remembered after its last use: a day, plus two hours for a nightly job that is late.
const REMEMBERED_FOR: Duration = Duration::from_secs(26 * 3_600);
/// A token with at most this lifetime is *short*: its expiry is near enough for a warning from its first use on.
const SHORT_LIFE_S: u64 = 14 * 86_400;
/// After a short token has been renewed this many times in a row, a program is assumed to renew it, and no warning is
/// given.
const AUTOMATIC_RENEWALS: u32 = 2;

/// The tokens in use, by id.
#[derive(Default)]
pub struct TokensInUse {
    by_id: HashMap<String, TrackedToken>,
}

/// A token that a client has used, and what decides whether its expiry deserves a warning.
struct TrackedToken {
    token: Credential,
    used_at: Instant,
    /// Whether a token with the same subject and role and a later expiry has appeared since this token's last use.
    is_replaced: bool,
    /// Whether another check warns of this token's expiry, under the name of the program that uses the token.
    is_checked_elsewhere: bool,
    /// For a short token, the number of short tokens that came before it in a row of renewals. Otherwise 0.
    renewals: u32,
}

/// Whether the token's whole lifetime is within the warning period before its expiry.
pub fn is_short(token: &Credential) -> bool {
    token.life_s() <= SHORT_LIFE_S
}

impl TokensInUse {
    /// Records a use of the token. Ignores tokens that last no longer than a login, because they are meant to expire
    /// soon.
    pub fn note(&mut self, token: &Credential, now: Instant) {
        if token.life_s() <= LOGIN_LIFE.as_secs() {
            return;
        }
        if let Some(tracked) = self.by_id.get_mut(&token.id) {
            tracked.used_at = now;
            tracked.is_replaced = false;
            return;
        }
        if !self.make_room(token, now) {
            return;
        }

        // This is the token's first use, so mark the caller's tokens that expire earlier as replaced. Later uses mark
        // nothing, because two jobs may share a subject: the job with the older token clears the mark by using that
        // token again, and the mark must then stay cleared.
        let mut renewals = 0;
        for tracked in self.by_id.values_mut() {
            if tracked.token.caller == token.caller && tracked.token.expires_s < token.expires_s {
                tracked.is_replaced = true;
                if is_short(token) && is_short(&tracked.token) && tracked.token.issued_s < token.issued_s {
                    renewals = renewals.max(tracked.renewals.saturating_add(1));
                }
            }
        }

        let tracked = TrackedToken {
            token: token.clone(),
            used_at: now,
            is_replaced: false,
            is_checked_elsewhere: false,
            renewals,
        };
        self.by_id.insert(token.id.clone(), tracked);
    }

    /// Excludes a token from `by_expiry`, because another check warns of its expiry.
    pub fn mark_checked_elsewhere(&mut self, id: &str) {
        if let Some(tracked) = self.by_id.get_mut(id) {
            tracked.is_checked_elsewhere = true;
        }
    }

    /// Returns the tokens whose expiry deserves a warning, sorted by expiry.
    pub fn by_expiry(&self, now: Instant) -> Vec<Credential> {
        let deserves_warning = |tracked: &&TrackedToken| {
            now.duration_since(tracked.used_at) < REMEMBERED_FOR
                && !tracked.is_replaced
                && !tracked.is_checked_elsewhere
                && tracked.renewals < AUTOMATIC_RENEWALS
        };

        let mut tokens =
            Vec::from_iter(self.by_id.values().filter(deserves_warning).map(|tracked| tracked.token.clone()));
        tokens.sort_by(|a, b| (a.expires_s, &a.id).cmp(&(b.expires_s, &b.id)));
        tokens
    }

    /// Makes room for the token `new`, and returns whether there is room.
    ///
    /// If the list is full, this drops the replaced token that was used longest ago, or else the token that expires
    /// last. It returns false if no token is replaced and none expires after `new`.
    fn make_room(&mut self, new: &Credential, now: Instant) -> bool {
        self.by_id.retain(|_, tracked| now.duration_since(tracked.used_at) < REMEMBERED_FOR);
        if self.by_id.len() < MAX_TOKENS {
            return true;
        }

        let replaced =
            self.by_id.values().filter(|tracked| tracked.is_replaced).min_by_key(|tracked| tracked.used_at);
        let later = self.by_id.values().filter(|tracked| tracked.token.expires_s > new.expires_s);
        let Some(to_drop) = replaced.or_else(|| later.max_by_key(|tracked| tracked.token.expires_s)) else {
            return false;
        };

        let id = to_drop.token.id.clone();
        self.by_id.remove(&id);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Caller;
    use api::access::Role;

    const DAY_S: u64 = 86_400;

    fn token(subject: &str, issued_s: u64, life_s: u64) -> Credential {
        Credential {
            caller: Caller { subject: subject.into(), role: Role::Operator, worker_id: None },
            id: format!("{subject}@{issued_s}"),
            issued_s,
            expires_s: issued_s + life_s,
            password_stamp: None,
        }
    }

    fn after<'a>(uses: impl IntoIterator<Item = &'a Credential>) -> Vec<String> {
        let mut list = TokensInUse::default();
        let now = Instant::now();
        uses.into_iter().for_each(|token| list.note(token, now));

        assert!(list.by_id.len() <= MAX_TOKENS);
        assert!(list.by_expiry(now + REMEMBERED_FOR).is_empty());
        list.by_expiry(now).into_iter().map(|token| token.id).collect()
    }

    #[test]
    fn a_token_counts_until_it_is_replaced_and_again_if_it_is_still_used() {
        let old = token("ci", 0, DAY_S);
        let new = token("ci", 9, 90 * DAY_S);
        assert_eq!(after([&old]), ["ci@0"]);
        assert_eq!(after([&old, &new]), ["ci@9"]);
        assert_eq!(after([&old, &new, &old, &new]), ["ci@0", "ci@9"]);
    }

    #[test]
    fn logins_and_tokens_that_a_script_renews_do_not_count() {
        assert!(after(&[token("ann", 0, LOGIN_LIFE.as_secs()), token("job", 0, 600)]).is_empty());

        let daily = Vec::from_iter((0..1_000).map(|issued_s| token("job", issued_s, DAY_S)));
        assert_eq!(after(&daily[..2]), ["job@1"]);
        assert!(after(&daily[..3]).is_empty() && after(&daily).is_empty());
    }

    #[test]
    fn a_crowd_of_tokens_does_not_hide_the_one_that_expires_first() {
        let crowd = Vec::from_iter((0..1_000).map(|n| token(&format!("job-{n}"), n, 90 * DAY_S)));
        let soon = token("ci", 0, DAY_S);
        assert_eq!(after(crowd.iter().chain([&soon]).chain(&crowd))[0], "ci@0");
    }
}
