//! Issues certificates and tokens, and replaces each before it expires.
//!
//! Invariant: a credential that is still good is kept, so that its holder need not load another.

use crate::certificates::{Authority, DAY_S};
use crate::keys::random;
use crate::{Error, digest};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokens::{Caller, Tokens};

/// How long a certificate or token is valid.
pub(crate) const LIFE_S: u64 = 365 * DAY_S;
/// A certificate or token is replaced once it has less than this left.
const RENEWAL_S: u64 = 120 * DAY_S;

/// A certificate or a token.
#[derive(Clone, Serialize, Deserialize)]
pub struct Credential {
    pub(crate) id: String,
    pub(crate) text: String,
    /// The digest of the key that signed it.
    signer: String,
    /// When the credential expires, in seconds since the Unix epoch.
    pub(crate) end_s: u64,
}

/// Credentials by name.
pub type Credentials = BTreeMap<String, Credential>;

/// Collects the credentials that are needed now. Each is taken from the previous ones, unless it expires soon, is
/// revoked, or was signed by another key.
pub struct Renewal<'a> {
    previous: &'a Credentials,
    /// The ids of the revoked tokens.
    revoked: &'a BTreeSet<String>,
    now_s: u64,
    renewed: Credentials,
}

impl<'a> Renewal<'a> {
    pub fn new(previous: &'a Credentials, revoked: &'a BTreeSet<String>, now_s: u64) -> Renewal<'a> {
        Renewal { previous, revoked, now_s, renewed: Credentials::new() }
    }

    /// Returns the certificate `name`, followed by its key. For other `hosts`, choose another name.
    pub fn certificate(
        &mut self,
        name: &str,
        authority: &Authority,
        hosts: &[String],
    ) -> Result<String, Error> {
        let now_s = self.now_s;
        self.keep_or_issue(name, &authority.key, |_| authority.issue(hosts, now_s, LIFE_S))
    }

    /// Returns the token of `caller`, signed with `secret`. The caller's subject is also the token's name.
    pub fn token(&mut self, caller: &Caller, secret: &str) -> Result<String, Error> {
        let now_s = self.now_s;
        let life = Duration::from_secs(LIFE_S);
        self.keep_or_issue(&caller.subject, secret, |id| sign(secret, caller, life, now_s, id))
    }

    /// The credentials that were asked for.
    pub fn finish(self) -> Credentials {
        self.renewed
    }

    /// `issue` gets the id of a new credential, and signs it with `signing_key`.
    fn keep_or_issue(
        &mut self,
        name: &str,
        signing_key: &str,
        issue: impl FnOnce(&str) -> Result<String, Error>,
    ) -> Result<String, Error> {
        // A credential that expires before this range is due for renewal. One that expires after it was issued by a
        // clock that was ahead.
        let acceptable_expiry = self.now_s + RENEWAL_S..self.now_s + LIFE_S + DAY_S / 2;
        let signer = digest(signing_key);
        let reusable = self.renewed.get(name).or(self.previous.get(name)).filter(|old| {
            old.signer == signer && acceptable_expiry.contains(&old.end_s) && !self.revoked.contains(&old.id)
        });

        let credential = match reusable {
            Some(old) => old.clone(),
            None => {
                let id = random();
                let text = issue(&id)?;
                Credential { id, text, signer, end_s: self.now_s + LIFE_S }
            }
        };
        let text = credential.text.clone();
        self.renewed.insert(name.to_owned(), credential);
        Ok(text)
    }
}

/// Signs a token with `secret`.
pub fn sign(secret: &str, caller: &Caller, life: Duration, now_s: u64, id: &str) -> Result<String, Error> {
    Ok(Tokens::new(secret.as_bytes()).issue(caller, life, now_s, id.to_owned())?.0)
}
