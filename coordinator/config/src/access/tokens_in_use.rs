//! PURE. Tracks the access tokens that this node has accepted lately, so that it can warn before they expire.
//!
//! Tokens are issued offline, so a node learns of a token only when a client uses it. The hard part is to stop warning
//! about a token that does not matter any more, because it has been replaced or a script renews it automatically.
//!
//! - A token's *caller* is its owner: a subject with a role, and possibly a worker id.
//! - A token is *replaced* when its caller begins to use a token that expires later.
//! - A token is *short* if it lasts at most 14 days. Its expiry is near enough for a warning even at its first use.
//! - A *renewal* is the replacement of a short token by a short token that was issued later.

use super::token::{Credential, LOGIN_LIFE};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The maximum number of tokens that are remembered. `make_room` decides which to drop.
const MAX_TOKENS: usize = 256;
/// How long a token is remembered after its last use: a day, plus two hours for a nightly job that is late.
const REMEMBERED_FOR: Duration = Duration::from_secs(26 * 3_600);
/// The longest lifetime of a short token.
const SHORT_LIFE_S: u64 = 14 * 86_400;
/// After this many renewals in a row, a program is assumed to renew the token, and no warning is given.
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
    /// Whether the token has been replaced since its last use.
    is_replaced: bool,
    /// Whether another check warns of this token's expiry, under the name of the program that uses the token.
    is_checked_elsewhere: bool,
    /// How many renewals in a row led to this token. If A was renewed by B, and B by C, then C has 2.
    renewals: u32,
}

/// Whether the token is short, which means that it lasts at most 14 days.
pub fn is_short(token: &Credential) -> bool {
    token.life_s() <= SHORT_LIFE_S
}

/// Whether `new` belongs to the same caller as `old`, and expires later.
fn replaces(new: &Credential, old: &Credential) -> bool {
    old.caller == new.caller && old.expires_s < new.expires_s
}

/// Whether `new` replaces `old`, both are short, and `new` was issued later.
fn renews(new: &Credential, old: &Credential) -> bool {
    replaces(new, old) && is_short(new) && is_short(old) && old.issued_s < new.issued_s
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

        // A token replaces others only at its first use. Two jobs may be the same caller, one with an older token and
        // one with a newer token. The first job's next use shows that the older token still matters, and clears its
        // mark above. The second job's later uses must not set that mark again.
        self.mark_replaced_by(token);

        let tracked = TrackedToken {
            token: token.clone(),
            used_at: now,
            is_replaced: false,
            is_checked_elsewhere: false,
            renewals: self.renewals_leading_to(token),
        };
        self.by_id.insert(token.id.clone(), tracked);
    }

    fn mark_replaced_by(&mut self, new: &Credential) {
        for tracked in self.by_id.values_mut() {
            if replaces(new, &tracked.token) {
                tracked.is_replaced = true;
            }
        }
    }

    /// Counts the renewals in a row that end with `new`. Returns 0 if `new` renews no token.
    fn renewals_leading_to(&self, new: &Credential) -> u32 {
        let renewed = self.by_id.values().filter(|tracked| renews(new, &tracked.token));
        renewed.map(|tracked| tracked.renewals.saturating_add(1)).max().unwrap_or(0)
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
    fn make_room(&mut self, new: &Credential, now: Instant) -> bool {
        self.by_id.retain(|_, tracked| now.duration_since(tracked.used_at) < REMEMBERED_FOR);
        if self.by_id.len() < MAX_TOKENS {
            return true;
        }

        let Some(to_drop) = self.token_to_drop_for(new) else { return false };
        let id = to_drop.token.id.clone();
        self.by_id.remove(&id);
        true
    }

    /// Chooses the token that must make room for `new`. Returns `None` if all tokens are at least as urgent as `new`.
    fn token_to_drop_for(&self, new: &Credential) -> Option<&TrackedToken> {
        // A replaced token gets no warning anyway. Take the one that was used longest ago.
        let replaced = self.by_id.values().filter(|tracked| tracked.is_replaced);
        if let Some(oldest) = replaced.min_by_key(|tracked| tracked.used_at) {
            return Some(oldest);
        }

        // Otherwise take the token that expires last, provided that it expires after `new`.
        let less_urgent = self.by_id.values().filter(|tracked| tracked.token.expires_s > new.expires_s);
        less_urgent.max_by_key(|tracked| tracked.token.expires_s)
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
