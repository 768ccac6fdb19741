//! Decides who may call this node. People and programs show a token, and peers show a proof or a certificate.
//!
//! - [`settings`]: validates the config's access settings, and reads the secrets that they name.
//! - [`token`]: signed tokens that name a role, and perhaps the one worker they are for.
//! - [`login`]: checks passwords, with limits on the work that attempts can cause.
//! - `password_changes`: ends the logins from before a password change.
//! - `tokens_in_use`: tracks the tokens that clients use, to warn before they expire.
//! - [`comparison`]: whether a peer lets in the same callers.
//! - [`tls`]: the certificate, read again when it changes.
//! - `secrets`: the keyrings, read again when they change.
//! - [`outbound`]: sends requests to other nodes.
//! - [`peers`]: nodes prove to each other that they know the cluster secret.
//!
//! A *keyring* is a list of secrets: the first one signs, and all of them are accepted. A node has one keyring for
//! tokens, and one with the *cluster secrets*, which peers use for their proofs. A *credential* is the content of a
//! verified token.
//!
//! To *publish* an expiry means to add it to the node's checks (`program::checks`), so that observers can warn of it.
//! The entry *lapses*, which removes it, unless it is published again in time.
//!
//! The route table in `coordinator/http` declares what each role may do.
//!
//! Invariants:
//! - A secret never shows in a log line, an error or an answer.
//! - Being forwarded by another node grants nothing: the caller's own token travels along and is
//!   verified again by the leader.
//! - If no login is required, everything is allowed, and start-up says so.

pub mod comparison;
pub mod login;
pub mod outbound;
mod password_changes;
pub mod peers;
mod secrets;
pub mod tls;
mod tokens_in_use;

pub use node_config::access::{self as settings, AccessError};
pub use tokens::{self as token, Caller};

use crate::Config;
use api::access::KeyIds;
use login::Logins;
use node_config::keyring::Keyring;
use outbound::Outbound;
use parking_lot::Mutex;
use peers::PeerSecret;
use program::checks::files::{Drift, can_be_reread};
use secrets::{ClusterSecrets, TokenSecrets};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tls::Tls;
use token::{Credential, TokenError, Tokens};
use tokens_in_use::{TokensInUse, is_short};

/// How [`shared_rules`] describes a key that has a value.
const IS_SET: &str = "set";
/// The most client tokens whose expiry is published. A program's list of expiries is short, and must also have room for
/// its certificates.
const MAX_PUBLISHED_TOKENS: usize = 3;

type IsRevoked = dyn Fn(&str) -> bool + Send + Sync;

/// A node's access rules, and the secrets with which it checks callers and peers. Cheap to clone.
#[derive(Clone, Default)]
pub struct Access {
    /// The secrets that sign and verify tokens; `None` if callers need no token.
    token_secrets: Option<Arc<TokenSecrets>>,
    logins: Option<Arc<Logins>>,
    /// The secrets with which peers prove their membership.
    cluster_secrets: Option<Arc<ClusterSecrets>>,
    tls: Option<Arc<Tls>>,
    /// Whether a peer must present a certificate of the cluster's authority.
    certified_peers: bool,
    /// Tells whether the token with a given id was revoked.
    is_revoked: Option<Arc<IsRevoked>>,
    /// The tokens that clients have used lately.
    in_use: Arc<Mutex<TokensInUse>>,
}

impl Access {
    /// Creates the access rules that the config describes, and reads the secret files that it names.
    pub fn from_config(config: &Config) -> Result<Access, AccessError> {
        let settings = settings::Settings::read(config)?;
        Ok(Access {
            token_secrets: settings.token_keys.map(secrets::for_tokens),
            logins: config.enable_auth.then(|| Arc::new(Logins::new(settings.users))),
            cluster_secrets: settings.cluster_keys.map(secrets::for_peers).transpose()?,
            tls: Tls::from_config(config)?,
            certified_peers: config.enable_tls && config.ca_path.is_some(),
            is_revoked: None,
            in_use: Arc::default(),
        })
    }

    /// Makes these rules refuse revoked tokens. `is_revoked` is called with a token's id.
    pub fn with_revocations(self, is_revoked: impl Fn(&str) -> bool + Send + Sync + 'static) -> Access {
        Access { is_revoked: Some(Arc::new(is_revoked)), ..self }
    }

    /// Rereads the keyrings whenever their files change. Runs until its task is aborted.
    pub async fn watch_keyrings(self) {
        tokio::join!(
            secrets::watch(self.token_secrets.as_deref(), "token"),
            secrets::watch(self.cluster_secrets.as_deref(), "cluster")
        );
    }

    /// Whether the cluster secrets can change while the node runs.
    pub fn rereads_cluster_secrets(&self) -> bool {
        self.cluster_secrets.as_ref().is_some_and(|secrets| secrets.keyring().file().is_some())
    }

    /// The ids of the keys in force.
    pub fn key_ids(&self) -> KeyIds {
        KeyIds {
            token: self.token_secrets.as_ref().map(|secrets| secrets.ids()).unwrap_or_default(),
            cluster: self.cluster_secrets.as_ref().map(|secrets| secrets.ids()).unwrap_or_default(),
            ..self.tls.as_ref().map(|tls| tls.key_ids()).unwrap_or_default()
        }
    }

    /// Reports whether a restart with the secrets that `config` names would fail, or would harm access to this node.
    ///
    /// Returns `None` if a restart is harmless, or if a secret comes from a pipe and so can't be read again.
    pub fn drift(&self, config: &Config) -> Option<Drift> {
        let mut secret_files = config.secret_files().into_iter().filter_map(|(_, file)| file);
        if !secret_files.all(can_be_reread) {
            return None;
        }

        match settings::Settings::read(config) {
            Ok(next) => self.harmful_change(&next).map(|change| Drift::Harmful(change.into())),
            Err(error) => Some(Drift::Broken(error.to_string())),
        }
    }

    /// Describes the harm of a restart with the settings `next`, if there is any. The text completes the sentence "The
    /// node would start with ...".
    fn harmful_change(&self, next: &settings::Settings) -> Option<&'static str> {
        let old_token_keys = self.token_secrets.as_ref().map(|secrets| secrets.keyring());
        let old_cluster_keys = self.cluster_secrets.as_ref().map(|secrets| secrets.keyring());

        if let Some(old) = &old_token_keys {
            let Some(new) = &next.token_keys else { return Some("authentication off (`enable_auth`)") };
            if !keeps_tokens_valid(old, new) {
                return Some("another `jwt_secret`, and refuse every token");
            }
        }

        if let Some(old) = &old_cluster_keys
            && !next.cluster_keys.as_ref().is_some_and(|new| works_with_running_peers(old, new))
        {
            return Some("another cluster secret, and its running peers would refuse it");
        }
        None
    }

    /// Whether callers have to show a token.
    pub fn requires_token(&self) -> bool {
        self.token_secrets.is_some()
    }

    /// Verifies a token and returns its contents, or `None` if this node requires no token.
    ///
    /// Fails if the token is invalid or revoked, or belongs to a login that has ended.
    ///
    /// For a login, the result has the user's current role, and not the role that is written in the token.
    pub fn credential(&self, token: &str) -> Result<Option<Credential>, TokenError> {
        let Some(tokens) = self.tokens() else { return Ok(None) };
        let mut credential = tokens.credential(token)?;
        if self.is_revoked(&credential) {
            return Err(TokenError::Revoked);
        }

        if let (Some(stamp), Some(logins)) = (&credential.password_stamp, &self.logins) {
            credential.caller.role =
                logins.role_of(&credential.caller.subject, stamp, credential.issued_s)?;
        }
        Ok(Some(credential))
    }

    fn is_revoked(&self, credential: &Credential) -> bool {
        self.is_revoked.as_ref().is_some_and(|is_revoked| is_revoked(&credential.id))
    }

    /// Notes that a client has used this token.
    pub fn note_use(&self, credential: &Credential) {
        self.in_use.lock().note(credential, Instant::now());
    }

    /// Leaves this token out of [`Access::publish_tokens_in_use`], because another check already publishes its expiry
    /// under the name of the program that uses it.
    pub fn mark_checked_elsewhere(&self, credential: &Credential) {
        self.in_use.lock().mark_checked_elsewhere(&credential.id);
    }

    /// Publishes the expiry times of the client tokens that expire first. Each entry lapses after three check
    /// intervals.
    pub fn publish_tokens_in_use(&self) {
        let mut in_use = self.in_use.lock().by_expiry(Instant::now());
        in_use.retain(|credential| !self.is_revoked(credential));

        // A short-lived token was issued for two weeks or less. It is meant to expire, so its expiry opens no incident.
        // Publish at most one such token, so that they don't crowd out the long-lived ones, whose expiry matters.
        let first_short_lived = in_use.iter().find(|credential| is_short(credential));
        let long_lived = in_use.iter().filter(|credential| !is_short(credential));
        for credential in first_short_lived.into_iter().chain(long_lived).take(MAX_PUBLISHED_TOKENS) {
            publish_client_expiry(credential);
        }
    }

    /// The signer and verifier of tokens, if tokens are required. Unlike [`Access::credential`], it ignores
    /// revocations.
    pub fn tokens(&self) -> Option<Arc<Tokens>> {
        self.token_secrets.as_ref().map(|secrets| secrets.built.read().clone())
    }

    /// The users, if there is a login.
    pub fn logins(&self) -> Option<&Arc<Logins>> {
        self.logins.as_ref()
    }

    /// The cluster secret, if peers must prove that they know it.
    pub fn secret(&self) -> Option<&Arc<PeerSecret>> {
        self.cluster_secrets.as_ref().map(|secrets| &secrets.built)
    }

    /// The certificate, if TLS is served.
    pub fn tls(&self) -> Option<&Arc<Tls>> {
        self.tls.as_ref()
    }

    /// Creates a client for requests to other nodes.
    pub fn outbound(&self) -> Result<Outbound, AccessError> {
        Outbound::new(self.tls.clone(), self.secret().cloned())
            .map_err(|e| AccessError::Client(program::error_chain(&e)))
    }

    /// Whether a peer must show a certificate of the cluster's authority.
    pub fn wants_certificates(&self) -> bool {
        self.certified_peers
    }

    /// Whether anyone is accepted as a peer, because neither a cluster secret nor a certificate is required.
    pub fn peers_are_open(&self) -> bool {
        self.cluster_secrets.is_none() && !self.certified_peers
    }
}

/// Whether the tokens that the `old` keyring has signed stay valid after a restart with `new`.
fn keeps_tokens_valid(old: &Keyring, new: &Keyring) -> bool {
    is_same_file(old, new) || new.accepts(old)
}

/// Whether a node that restarts with `new` can work with peers that still have `old`. Each side must accept the other
/// side's proofs.
fn works_with_running_peers(old: &Keyring, new: &Keyring) -> bool {
    is_same_file(old, new) || (old.accepts(new) && new.accepts(old))
}

/// Whether both keyrings come from the same file. The running node rereads that file anyway, so a restart changes
/// nothing about the keyring.
fn is_same_file(old: &Keyring, new: &Keyring) -> bool {
    old.file().is_some() && old.file() == new.file()
}

/// Publishes the expiry of a client's token. That of a short-lived token is marked as planned, so it opens no incident.
fn publish_client_expiry(credential: &Credential) {
    let lapses_after = 3 * program::checks::INTERVAL;
    let if_unneeded = format!(
        " If it is no longer needed, run `holdfast token revoke --id {}` on any machine, as an admin.",
        program::shell_word(&credential.id)
    );

    if is_short(credential) {
        let expiry = expiry_of(credential, "a client's short-lived", &if_unneeded);
        program::checks::publish_planned_expiry(&expiry.name, expiry.end_s, &expiry.remedy, lapses_after);
    } else {
        publish_expiry(credential, "a client's", &if_unneeded, lapses_after);
    }
}

/// Publishes a token's expiry time, as an entry that lapses after the duration `lapses_after`.
///
/// `whose` begins the token's name, as in "a client's". `more_advice` is appended to the advice to replace the token.
pub fn publish_expiry(credential: &Credential, whose: &str, more_advice: &str, lapses_after: Duration) {
    let expiry = expiry_of(credential, whose, more_advice);
    program::checks::publish_expiry(&expiry.name, expiry.end_s, &expiry.remedy, lapses_after);
}

/// What the node's checks say about the expiry of one token.
struct TokenExpiry {
    /// The token's name for an operator, such as "a client's token (subject ci)".
    name: String,
    /// When the token expires, in Unix seconds.
    end_s: i64,
    /// How to replace the token.
    remedy: String,
}

fn expiry_of(credential: &Credential, whose: &str, more_advice: &str) -> TokenExpiry {
    let Caller { subject, role, worker_id } = &credential.caller;
    let subject = program::shell_word(subject);
    let worker =
        worker_id.as_ref().map(|id| format!(" --worker-id {}", program::shell_word(id))).unwrap_or_default();

    let name = format!("{whose} token (subject {subject})");
    let remedy = format!(
        "Replace it with one from `holdfast token --role {role} --subject {subject}{worker} --config NODE_CONFIG`, run on a node's host. If holdfast site issued it, apply the site instead.{more_advice}"
    );
    let end_s = i64::try_from(credential.expires_s).unwrap_or(i64::MAX);
    TokenExpiry { name, end_s, remedy }
}

/// Describes the settings in which members can differ and still work together, for observers to compare.
///
/// Passwords are left out: two hashes of one password differ.
pub fn shared_rules(config: &Config) -> BTreeMap<String, String> {
    let mut rules = BTreeMap::new();
    if config.enable_tls {
        rules.insert("ca_path".into(), if config.ca_path.is_some() { IS_SET } else { "not set" }.into());
    }
    if config.enable_auth {
        let users: BTreeSet<_> = config
            .auth_users
            .iter()
            .map(|user| format!("{} {}\n", user.username, settings::role_of(user)))
            .collect();
        let checksum = peers::hex(&Sha256::digest(String::from_iter(users))[..4]);
        let count = config.auth_users.len();
        rules.insert(
            "auth_users".into(),
            format!("a list of {count} (checksum of names and roles: {checksum})"),
        );
    }
    rules
}
