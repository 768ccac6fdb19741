//! The record: the keys of the cluster, and all that the controller must remember about its Secrets.

use super::Error;
use super::issuers::Issuers;
use super::restarts::{self, Version};
use super::rotation::{Completion, Rotation};
use super::secrets::{AUTHORITY, Annotations, Files, Found, Holder, Secret};
use super::users::Hashes;
use kubernetes::Api;
use serde::{Deserialize, Serialize};
use site::certificates::Authority;
use site::credentials::Credentials;
use site::keys::{Ring, random, secret};
use std::collections::{BTreeMap, BTreeSet};

/// The record's key in its Secret.
const FILE: &str = "keys.json";
/// The annotation in which a Secret has the [`Record::generation`] that it was made from.
const GENERATION: &str = "holdfast/key-generation";

#[derive(Clone, Serialize, Deserialize)]
pub struct Record {
    /// Rises with each change of the keys. It follows the Unix time, so that the record of an earlier installation is
    /// older too.
    pub generation: u64,
    /// The secret that signs tokens.
    pub tokens: Ring<String>,
    /// The secret by which the nodes know each other.
    pub cluster: Ring<String>,
    /// It signs only the nodes' certificate, because whoever has a certificate from it counts as a node.
    pub nodes_ca: Ring<Authority>,
    /// It signs the certificates of the monitor and the daemon.
    pub monitor_ca: Ring<Authority>,
    /// The token with which programs read from the monitor.
    pub monitor_token: Ring<String>,
    /// The token with which Alertmanager calls the daemon.
    pub webhook_token: Ring<String>,
    pub admin_password: String,
    pub issued: Credentials,
    pub hashes: Hashes,
    /// What the programs should have read at their start, by the name of their Secret.
    pub versions: BTreeMap<String, Version>,
    /// The names of the supplied Secrets, for `rotate`, which does not know the controller's flags.
    pub supplied: BTreeSet<String>,
    #[serde(default)]
    pub issuers: Issuers,
    /// The CI namespaces for which no rotation waits, so that `rotate` can name them.
    #[serde(default)]
    pub given_up_namespaces: Vec<String>,
    pub rotation: Option<Rotation>,
    /// The last rotation, if it is complete and no command has said so.
    pub unreported: Option<Completion>,
}

/// Creates an authority for the monitor and the daemon. It is not restricted to their names, which change with the
/// chart's values.
pub fn monitor_authority(now_s: u64) -> Result<Authority, Error> {
    Ok(Authority::new("monitor", None, now_s)?)
}

fn generation_of(secret: &Secret) -> u64 {
    secret.annotations.get(GENERATION).and_then(|text| text.parse().ok()).unwrap_or_default()
}

impl Record {
    fn new(now_s: u64) -> Result<Record, Error> {
        Ok(Record {
            generation: now_s,
            tokens: Ring::new(secret()),
            cluster: Ring::new(secret()),
            nodes_ca: Ring::new(Authority::for_nodes(now_s)?),
            monitor_ca: Ring::new(monitor_authority(now_s)?),
            monitor_token: Ring::new(secret()),
            webhook_token: Ring::new(secret()),
            admin_password: random(),
            issued: Credentials::new(),
            hashes: Hashes::new(),
            versions: BTreeMap::new(),
            supplied: BTreeSet::new(),
            issuers: Issuers::default(),
            given_up_namespaces: Vec::new(),
            rotation: None,
            unreported: None,
        })
    }

    /// Reads the record, or makes one if the controller has made no Secret yet.
    pub fn open(found: &Found, namespace: &str, now_s: u64) -> Result<Record, Error> {
        let Some(stored) = found.get(AUTHORITY) else {
            let namespace = namespace.to_owned();
            return match found.managed().next() {
                None => Record::new(now_s),
                Some(_) if found.get(Holder::Coordinator.secret()).is_none() => {
                    Err(Error::KeysLost { namespace })
                }
                Some(_) => Err(Error::RecordLost { namespace }),
            };
        };

        let record = Record::parse(stored)?;
        match found.managed().find(|(_, secret)| generation_of(secret) > record.generation) {
            Some((name, _)) => Err(Error::RecordOutdated { name }),
            None => Ok(record),
        }
    }

    pub fn parse(stored: &Secret) -> Result<Record, Error> {
        if !stored.is_managed {
            return Err(Error::RecordUnusable);
        }
        let text = stored.files.get(FILE);
        text.and_then(|text| serde_json::from_str(text).ok()).ok_or(Error::RecordUnusable)
    }

    /// Rebuilds a lost record from the other Secrets. They hold every key except those of the authorities, so a rotation
    /// of the authorities must follow.
    pub fn recover(found: &Found, now_s: u64) -> Result<Record, Error> {
        let mut record = Record::new(now_s)?;
        let generations = found.managed().map(|(_, secret)| generation_of(secret));
        record.generation = generations.fold(now_s, u64::max);

        let keyrings = [
            (&mut record.tokens, Holder::Coordinator, "token.keyring"),
            (&mut record.cluster, Holder::Coordinator, "cluster.keyring"),
            (&mut record.monitor_token, Holder::Monitor, "access.token"),
            (&mut record.webhook_token, Holder::Recovery, "webhook.token"),
        ];
        for (ring, holder, key) in keyrings {
            if let Some(text) = found.value(holder.secret(), key) {
                *ring = parse_keyring(holder, key, text)?;
            }
        }

        let authorities_of = |holder: Holder| {
            let certificates = found.value(holder.secret(), "ca.crt")?;
            Some(Ring::new(Authority::without_key(certificates.to_owned())))
        };
        if let Some(authorities) = authorities_of(Holder::Coordinator) {
            record.nodes_ca = authorities;
        }
        if let Some(authorities) =
            authorities_of(Holder::Monitor).or_else(|| authorities_of(Holder::Recovery))
        {
            record.monitor_ca = authorities;
        }
        if let Some(password) = found.value(Holder::Admin.secret(), "password") {
            record.admin_password = password.to_owned();
        }

        record.supplied = found.supplied_names();
        restarts::note_versions(&mut record, found, now_s);
        Ok(record)
    }

    /// The secret that signs new tokens.
    pub fn token_secret(&self, found: &Found) -> Result<String, Error> {
        let key = "token.keyring";
        Ok(match found.supplied(Holder::Coordinator.secret(), key)? {
            Some(text) => parse_keyring(Holder::Coordinator, key, text)?.used,
            None => self.tokens.used.clone(),
        })
    }

    /// The annotations of the Secrets that are made from this record.
    pub fn annotations(&self) -> Annotations {
        Annotations::from([(GENERATION.to_owned(), self.generation.to_string())])
    }

    /// The content of the record's own Secret.
    pub fn files(&self) -> Files {
        Files::from([(FILE.to_owned(), site::json_text(self))])
    }

    /// Stores the record if it has changed. Fails with a conflict if another process has stored one since `found` was read.
    pub async fn save(&self, api: &Api, found: &mut Found) -> Result<(), Error> {
        found.write(api, AUTHORITY, &self.files(), Annotations::new()).await
    }
}

fn parse_keyring(holder: Holder, key: &str, text: &str) -> Result<Ring<String>, Error> {
    Ring::parse(text).map_err(|why| Error::InvalidKey { name: holder.secret(), key: key.to_owned(), why })
}
