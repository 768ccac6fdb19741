//! A site's secrets, the credentials issued with them, and their rotation.

use crate::certificates::{Authority, DAY_S};
use crate::description::Description;
use crate::{Error, digest};
use api::access::Role;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokens::{Caller, Tokens};

/// How long a certificate or token is valid.
const LIFE_S: u64 = 365 * DAY_S;
/// A certificate or token is replaced once it has less than this left.
const RENEWAL_S: u64 = 120 * DAY_S;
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

/// The key in use and, during a rotation, another that is accepted.
#[derive(Clone, Serialize, Deserialize)]
pub struct Ring<T> {
    pub used: T,
    other: Option<T>,
}

impl<T> Ring<T> {
    fn new(used: T) -> Self {
        Ring { used, other: None }
    }

    pub fn all(&self) -> impl Iterator<Item = &T> {
        std::iter::once(&self.used).chain(&self.other)
    }

    /// Takes one step of a rotation. Only `Add` uses the `fresh` key.
    fn apply_phase(&mut self, phase: Phase, fresh: T) {
        match phase {
            Phase::Add => self.other = Some(fresh),
            Phase::Use => self.other.iter_mut().for_each(|other| std::mem::swap(other, &mut self.used)),
            Phase::Remove => self.other = None,
        }
    }
}

impl Ring<String> {
    pub(crate) fn text(&self) -> String {
        self.all().flat_map(|secret| [secret, "\n"]).collect()
    }
}

impl Ring<Authority> {
    pub(crate) fn text(&self) -> String {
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

/// A certificate or a token.
#[derive(Clone, Serialize, Deserialize)]
struct Credential {
    id: String,
    text: String,
    /// The digest of the key that signed it.
    signer: String,
    /// When the credential expires, in seconds since the Unix epoch.
    end_s: u64,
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
    /// The credentials, by a name such as `node.pem@HOST` or `worker@HOST`.
    issued: BTreeMap<String, Credential>,
}

impl Keys {
    pub fn new(monitor: &str, now_s: u64) -> Result<Keys, Error> {
        Ok(Keys {
            tokens: Ring::new(secret()),
            cluster: Ring::new(secret()),
            nodes_ca: Ring::new(Authority::for_nodes(now_s)?),
            monitor_ca: Ring::new(Authority::for_monitor(monitor, now_s)?),
            passwords: Passwords::new()?,
            issued: BTreeMap::new(),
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
        let phase = match last {
            _ if kind == Kind::Passwords => Phase::Remove,
            None | Some(Phase::Remove) => Phase::Add,
            Some(Phase::Add) => Phase::Use,
            Some(Phase::Use) => Phase::Remove,
        };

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
    /// Returns the ids of the tokens that are revoked, or whose host has lost its role.
    pub fn renew(
        &mut self,
        site: &Description,
        revoked: &BTreeSet<String>,
        now_s: u64,
    ) -> Result<Vec<String>, Error> {
        // The monitor's authority is restricted to one host, so it is replaced when the monitor moves to another host.
        for authority in std::iter::once(&mut self.monitor_ca.used).chain(&mut self.monitor_ca.other) {
            if authority.only_host().is_some_and(|host| host != site.monitor) {
                *authority = Authority::for_monitor(&site.monitor, now_s)?;
            }
        }

        // A credential is kept if the key in use signed it, it is not revoked, and it expires within this range. An
        // earlier expiry is due for renewal. A later one means that the credential was issued by a clock that was
        // ahead.
        let acceptable_expiry = now_s + RENEWAL_S..now_s + LIFE_S + DAY_S / 2;
        let mut issued = BTreeMap::new();
        let mut keep_or_issue = |name: String, key: &str, issue: &dyn Fn(&str) -> Result<String, Error>| {
            let id = random();
            let signer = digest(key);
            let credential = match self.issued.get(&name) {
                Some(old)
                    if old.signer == signer
                        && acceptable_expiry.contains(&old.end_s)
                        && !revoked.contains(&old.id) =>
                {
                    old.clone()
                }
                _ => Credential { text: issue(&id)?, id, signer, end_s: now_s + LIFE_S },
            };
            issued.insert(name, credential);
            Ok::<(), Error>(())
        };

        let servers = site.nodes.iter().map(|host| ("node.pem", host, &self.nodes_ca.used));
        for (file, host, authority) in servers.chain([("monitor.pem", &site.monitor, &self.monitor_ca.used)])
        {
            keep_or_issue(format!("{file}@{host}"), &authority.key, &|_| {
                authority.issue(host, now_s, LIFE_S)
            })?;
        }

        let callers = [
            ("admin", &site.name, Role::Admin),
            ("prometheus", &site.name, Role::Viewer),
            ("monitor", &site.monitor, Role::Viewer),
            ("backup", &site.monitor, Role::Operator),
        ];
        let daemons = site.nodes.iter().map(|host| ("recovery", host, Role::Operator));
        let workers = site.workers.iter().map(|host| ("worker", host, Role::Worker));
        for (name, place, role) in callers.into_iter().chain(daemons).chain(workers) {
            let worker_id = (role == Role::Worker).then(|| place.clone());
            let caller = Caller { subject: format!("{name}@{place}"), role, worker_id };
            keep_or_issue(caller.subject.clone(), &self.tokens.used, &|id| {
                self.sign(&caller, Duration::from_secs(LIFE_S), now_s, id)
            })?;
        }

        let previous = std::mem::replace(&mut self.issued, issued);
        let has_lost_role = |name: &str| {
            let is_host_token =
                ["monitor@", "backup@", "recovery@", "worker@"].iter().any(|it| name.starts_with(it));
            is_host_token && !self.issued.contains_key(name)
        };
        let retired =
            previous.into_iter().filter(|(name, token)| revoked.contains(&token.id) || has_lost_role(name));
        Ok(retired.map(|(_, token)| token.id).collect())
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
        self.sign(&caller, tokens::LOGIN_LIFE, now_s, &random())
    }

    fn sign(&self, caller: &Caller, life: Duration, now_s: u64, id: &str) -> Result<String, Error> {
        Ok(Tokens::new(self.tokens.used.as_bytes()).issue(caller, life, now_s, id.to_owned())?.0)
    }

    /// A credential that [`Keys::renew`] has issued.
    pub(crate) fn credential(&self, name: &str, place: &str) -> &str {
        &self.issued[&format!("{name}@{place}")].text
    }

    /// Whether a node uses these keys, according to its answer to `/api/auth/keys`. If `host` is given, the node must
    /// also use the certificate that was issued for that host.
    pub fn are_in_force(&self, host: Option<&str>, answer: &serde_json::Value) -> bool {
        use crate::certificates::ids;
        let key_ids =
            |ring: &Ring<String>| Vec::from_iter(ring.all().map(|secret| tokens::key_id(secret.as_bytes())));
        let lists = [
            ("token", key_ids(&self.tokens)),
            ("cluster", key_ids(&self.cluster)),
            ("authorities", ids(&self.nodes_ca.text())),
        ];

        lists.into_iter().all(|(field, ids)| answer[field] == serde_json::json!(ids))
            && host.is_none_or(|host| {
                answer["certificate"] == serde_json::json!(ids(self.credential("node.pem", host)).first())
            })
    }
}

/// 128 bits from a cryptographic generator.
pub(crate) fn random() -> String {
    format!("{:032x}", rand::random::<u128>())
}

fn secret() -> String {
    random() + &random()
}
