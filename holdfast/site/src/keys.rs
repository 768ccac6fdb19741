//! A site's secrets, the credentials issued with them, and their rotation.
//!
//! A *credential* is a certificate, which one of the site's authorities signs, or a token, which the token secret
//! signs. Its name has the form `WHAT@PLACE`, such as `node.pem@HOST` or `worker@HOST`. The *place* is the host that
//! uses the credential, or the site's name if the credential belongs to no one host.

use crate::Error;
use crate::certificates::{Authority, ids};
use crate::credentials::{Credentials, LIFE_S, Renewal, sign};
use crate::description::Description;
use api::access::Role;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tokens::Caller;

/// The passwords are random, so a slow hash would add nothing.
const BCRYPT_COST: u32 = 6;

/// What can be rotated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The secret that signs tokens, and every token.
    TokenSecret,
    /// The secret by which the nodes know each other.
    ClusterSecret,
    /// Both certificate authorities, and every certificate.
    Ca,
    /// Only the authority that browsers trust, and the certificate of the monitor's host.
    MonitorCa,
    /// The admin's password, and those that the monitoring programs use with each other.
    Passwords,
}

/// A step of a rotation. `Add` makes the hosts accept a new key, `Use` makes them use it, and `Remove` drops the old
/// key. So hosts that are one step apart accept each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    Add,
    Use,
    Remove,
}

impl Phase {
    /// The step that follows `last`.
    pub fn after(last: Option<Phase>) -> Phase {
        match last {
            None | Some(Phase::Remove) => Phase::Add,
            Some(Phase::Add) => Phase::Use,
            Some(Phase::Use) => Phase::Remove,
        }
    }

    /// Announces the step to the operator.
    pub fn announcement(self) -> &'static str {
        match self {
            Phase::Add => "Step 1 of 3: accept the new key beside the old one.",
            Phase::Use => "Step 2 of 3: use the new key.",
            Phase::Remove => "Step 3 of 3: remove the old key.",
        }
    }
}

/// A keyring: the key in use and, during a rotation, a second key that is accepted too. The second key is the new one
/// after [`Phase::Add`], and the old one after [`Phase::Use`].
#[derive(Clone, Serialize, Deserialize)]
pub struct Ring<T> {
    pub used: T,
    other: Option<T>,
}

impl<T> Ring<T> {
    pub fn new(used: T) -> Self {
        Ring { used, other: None }
    }

    pub fn all(&self) -> impl Iterator<Item = &T> {
        std::iter::once(&self.used).chain(&self.other)
    }

    /// Takes one step of a rotation. Only `Add` uses the `fresh` key.
    pub fn apply_phase(&mut self, phase: Phase, fresh: T) {
        match phase {
            Phase::Add => self.other = Some(fresh),
            Phase::Use => {
                if let Some(other) = &mut self.other {
                    std::mem::swap(other, &mut self.used);
                }
            }
            Phase::Remove => self.other = None,
        }
    }
}

impl Ring<String> {
    /// The content of a keyring file: one secret on each line, beginning with the one in use.
    pub fn text(&self) -> String {
        self.all().flat_map(|secret| [secret, "\n"]).collect()
    }

    /// Reads the first two secrets of a keyring file. Fails with the reason, which quotes no secret.
    pub fn parse(text: &str) -> Result<Self, String> {
        let secrets = node_config::keyring::parse(text)?;
        Ok(Ring { used: secrets[0].clone(), other: secrets.get(1).cloned() })
    }
}

impl Ring<Authority> {
    /// The authorities' certificates as one PEM text, without their keys.
    pub fn text(&self) -> String {
        self.all().map(|authority| authority.certificate.as_str()).collect()
    }
}

/// The passwords. Their programs accept only one password at a time, so a rotation replaces them in a single step.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Passwords {
    pub admin: String,
    pub admin_argon2: String,
    pub admin_bcrypt: String,
    /// The password with which programs call Prometheus and Alertmanager.
    pub programs: String,
    pub programs_bcrypt: String,
    /// The password with which programs read from the monitor.
    pub monitor: String,
    /// The password with which Alertmanager calls the daemons.
    pub daemons: String,
}

impl Passwords {
    fn new() -> Result<Passwords, Error> {
        let bcrypt = |text: &str| bcrypt::hash(text, BCRYPT_COST).map_err(|e| Error::Password(e.to_string()));
        let admin = random();
        let programs = random();
        Ok(Passwords {
            admin_argon2: listener::passwords::hash(&admin).map_err(Error::Password)?,
            admin_bcrypt: bcrypt(&admin)?,
            programs_bcrypt: bcrypt(&programs)?,
            admin,
            programs,
            monitor: secret(),
            daemons: secret(),
        })
    }
}

/// All secrets of a site, and the credentials that were issued with them.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keys {
    /// The secret that signs tokens.
    pub(crate) tokens: Ring<String>,
    /// The secret by which the nodes know each other.
    pub(crate) cluster: Ring<String>,
    /// The nodes' authority. Whoever has a certificate from it counts as a node.
    pub(crate) nodes_ca: Ring<Authority>,
    pub(crate) monitor_ca: Ring<Authority>,
    pub(crate) passwords: Passwords,
    /// The credentials, by name.
    issued: Credentials,
}

impl Keys {
    pub fn new(monitor: &str, now_s: u64) -> Result<Keys, Error> {
        Ok(Keys {
            tokens: Ring::new(secret()),
            cluster: Ring::new(secret()),
            nodes_ca: Ring::new(Authority::for_nodes(now_s)?),
            monitor_ca: Ring::new(Authority::for_monitor(monitor, now_s)?),
            passwords: Passwords::new()?,
            issued: Credentials::new(),
        })
    }

    /// Takes the step of a rotation that follows `last`, and returns it.
    pub fn rotate(
        &mut self,
        kind: Kind,
        last: Option<Phase>,
        monitor: &str,
        now_s: u64,
    ) -> Result<Phase, Error> {
        // Passwords are replaced in one step, so their first step is also the last.
        let phase = if kind == Kind::Passwords { Phase::Remove } else { Phase::after(last) };

        // A fresh key is made in every phase, to keep this simple. Only `Add` stores it in the ring.
        match kind {
            Kind::TokenSecret => self.tokens.apply_phase(phase, secret()),
            Kind::ClusterSecret => self.cluster.apply_phase(phase, secret()),
            Kind::Ca => {
                self.nodes_ca.apply_phase(phase, Authority::for_nodes(now_s)?);
                self.monitor_ca.apply_phase(phase, Authority::for_monitor(monitor, now_s)?);
            }
            Kind::MonitorCa => self.monitor_ca.apply_phase(phase, Authority::for_monitor(monitor, now_s)?),
            Kind::Passwords => self.passwords = Passwords::new()?,
        }
        Ok(phase)
    }

    /// Issues the credentials that are missing, expire soon, are `revoked`, or were signed by a key no longer in use.
    ///
    /// Returns the ids of the old tokens that must not be accepted any more: those in `revoked`, and those whose host
    /// has lost its role.
    pub fn renew(
        &mut self,
        site: &Description,
        revoked: &BTreeSet<String>,
        now_s: u64,
    ) -> Result<Vec<String>, Error> {
        self.replace_monitor_authority_if_moved(&site.monitor, now_s)?;

        let mut renewal = Renewal::new(&self.issued, revoked, now_s);
        let nodes = site.nodes.iter().map(|host| ("node.pem", host, &self.nodes_ca.used));
        let monitor = ("monitor.pem", &site.monitor, &self.monitor_ca.used);
        for (file, host, authority) in nodes.chain([monitor]) {
            renewal.certificate(&format!("{file}@{host}"), authority, std::slice::from_ref(host))?;
        }
        for caller in token_holders(site) {
            renewal.token(&caller, &self.tokens.used)?;
        }

        let renewed = renewal.finish();
        let previous = std::mem::replace(&mut self.issued, renewed);

        let mut retired_ids = Vec::new();
        for (name, credential) in previous {
            let has_lost_role = is_host_token(&name) && !self.issued.contains_key(&name);
            if revoked.contains(&credential.id) || has_lost_role {
                retired_ids.push(credential.id);
            }
        }
        Ok(retired_ids)
    }

    /// The monitor's authority is restricted to one host, so it is replaced when the monitor moves to another host.
    fn replace_monitor_authority_if_moved(&mut self, monitor: &str, now_s: u64) -> Result<(), Error> {
        for authority in std::iter::once(&mut self.monitor_ca.used).chain(&mut self.monitor_ca.other) {
            if authority.only_host().is_some_and(|host| host != monitor) {
                *authority = Authority::for_monitor(monitor, now_s)?;
            }
        }
        Ok(())
    }

    /// When the newest credential was issued, in seconds since the Unix epoch.
    pub(crate) fn last_issue_s(&self) -> u64 {
        self.issued
            .values()
            .map(|credential| credential.end_s.saturating_sub(LIFE_S))
            .max()
            .unwrap_or_default()
    }

    /// Issues a short-lived admin token for one command. The command thus works even if the stored admin token has
    /// expired or is revoked.
    pub fn temporary_token(&self, now_s: u64) -> Result<String, Error> {
        let caller = Caller { subject: "holdfast site".into(), role: Role::Admin, worker_id: None };
        sign(&self.tokens.used, &caller, tokens::LOGIN_LIFE, now_s, &random())
    }

    /// A credential that [`Keys::renew`] has issued.
    pub(crate) fn credential(&self, name: &str, place: &str) -> &str {
        &self.issued[&format!("{name}@{place}")].text
    }

    /// Whether a node uses these keys, according to its answer to `/api/auth/keys`. If `host` is given, the node must
    /// also use the certificate that was issued for that host.
    pub fn are_in_force(&self, host: Option<&str>, answer: &serde_json::Value) -> bool {
        let files = NodeFiles {
            token_keyring: &self.tokens.text(),
            cluster_keyring: &self.cluster.text(),
            authorities: &self.nodes_ca.text(),
            certificate: host.map(|host| self.credential("node.pem", host)),
        };
        files.are_in_force(answer)
    }
}

/// The content of the files from which a node loads its keys.
pub struct NodeFiles<'a> {
    pub token_keyring: &'a str,
    pub cluster_keyring: &'a str,
    pub authorities: &'a str,
    /// None if any certificate will do.
    pub certificate: Option<&'a str>,
}

impl NodeFiles<'_> {
    /// Whether a node has loaded these files, according to its answer to `/api/auth/keys`.
    pub fn are_in_force(&self, answer: &serde_json::Value) -> bool {
        let key_ids =
            |keyring: &str| Vec::from_iter(keyring.lines().map(|secret| tokens::key_id(secret.as_bytes())));
        let lists = [
            ("token", key_ids(self.token_keyring)),
            ("cluster", key_ids(self.cluster_keyring)),
            ("authorities", ids(self.authorities)),
        ];

        let has_keys =
            lists.into_iter().all(|(field, expected)| answer[field] == serde_json::json!(expected));
        let is_served = |certificate| answer["certificate"] == serde_json::json!(ids(certificate).first());
        has_keys && self.certificate.is_none_or(is_served)
    }
}

/// Returns everyone who gets a token from the site. A holder's `subject` is also the name of its token.
fn token_holders(site: &Description) -> Vec<Caller> {
    let holder = |name: &str, place: &str, role: Role| {
        // A worker's token is valid only for the worker whose id is the host's name.
        let worker_id = (role == Role::Worker).then(|| place.to_owned());
        Caller { subject: format!("{name}@{place}"), role, worker_id }
    };

    let mut holders = vec![
        holder("admin", &site.name, Role::Admin),
        holder("prometheus", &site.name, Role::Viewer),
        holder("monitor", &site.monitor, Role::Viewer),
        holder("backup", &site.monitor, Role::Operator),
    ];
    holders.extend(site.nodes.iter().map(|host| holder("recovery", host, Role::Operator)));
    holders.extend(site.workers.iter().map(|host| holder("worker", host, Role::Worker)));
    holders
}

/// Whether the credential with this name is a token whose place is a host.
fn is_host_token(name: &str) -> bool {
    ["monitor@", "backup@", "recovery@", "worker@"].iter().any(|prefix| name.starts_with(prefix))
}

/// 128 bits from a cryptographic generator.
pub fn random() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// 256 bits from a cryptographic generator.
pub fn secret() -> String {
    random() + &random()
}
