//! The Secrets by name: who holds each, which of them are supplied, and how they are read and written.

use super::Error;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubernetes::Api;
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The Secret that holds the record.
pub const AUTHORITY: &str = "holdfast-authority";
/// The optional Secret in which the operator lists users.
pub const USERS: &str = "holdfast-users";
/// The label of the Secrets that the controller has made, and its value.
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
const HOLDFAST: &str = "holdfast";

/// The content of a Secret, by key.
pub type Files = BTreeMap<String, String>;
pub type Annotations = BTreeMap<String, String>;

/// A program or a person that has its own Secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    Coordinator,
    Monitor,
    Recovery,
    Worker,
    Prometheus,
    Alertmanager,
    Admin,
    Ci,
}

impl Holder {
    pub const ALL: [Holder; 8] = [
        Holder::Coordinator,
        Holder::Monitor,
        Holder::Recovery,
        Holder::Worker,
        Holder::Prometheus,
        Holder::Alertmanager,
        Holder::Admin,
        Holder::Ci,
    ];

    /// Its Secret's name.
    pub const fn secret(self) -> &'static str {
        match self {
            Holder::Coordinator => "holdfast-coordinator",
            Holder::Monitor => "holdfast-monitor",
            Holder::Recovery => "holdfast-recovery",
            Holder::Worker => "holdfast-worker",
            Holder::Prometheus => "holdfast-prometheus",
            Holder::Alertmanager => "holdfast-alertmanager",
            Holder::Admin => "holdfast-admin",
            Holder::Ci => "holdfast-ci",
        }
    }

    /// The Secret in which the user, or cert-manager, may supply only its certificate.
    pub const fn certificate_secret(self) -> Option<&'static str> {
        match self {
            Holder::Coordinator => Some("holdfast-coordinator-tls"),
            Holder::Monitor => Some("holdfast-monitor-tls"),
            Holder::Recovery => Some("holdfast-recovery-tls"),
            _ => None,
        }
    }

    /// The keys that its Secret must have if the user supplies it.
    pub const fn required_keys(self) -> &'static [&'static str] {
        match self {
            Holder::Coordinator => {
                &["tls.crt", "tls.key", "ca.crt", "token.keyring", "cluster.keyring", "users.json"]
            }
            Holder::Monitor => &["tls.crt", "tls.key", "ca.crt", "token", "access.token", "users.json"],
            Holder::Recovery => &["tls.crt", "tls.key", "ca.crt", "token", "webhook.token", "monitor.token"],
            Holder::Worker | Holder::Ci => &["ca.crt", "token"],
            Holder::Prometheus => &["ca.crt", "token", "monitor.token"],
            Holder::Alertmanager => &["ca.crt", "webhook.token"],
            Holder::Admin => &["password"],
        }
    }
}

/// The names of the Secrets that the user may supply.
pub fn suppliable() -> Vec<&'static str> {
    let certificates = Holder::ALL.into_iter().filter_map(Holder::certificate_secret);
    Holder::ALL.into_iter().map(Holder::secret).chain(certificates).chain([USERS]).collect()
}

/// A Secret as it is stored.
#[derive(Clone, Default)]
pub struct Secret {
    pub files: Files,
    pub annotations: Annotations,
    /// Whether the controller has made it.
    pub is_managed: bool,
    pub created_s: u64,
    pub resource_version: String,
}

/// A Secret as the API server sends it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Object {
    metadata: Metadata,
    /// The values are in base64.
    data: BTreeMap<String, Option<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    labels: BTreeMap<String, String>,
    annotations: Annotations,
    creation_timestamp: jiff::Timestamp,
    resource_version: String,
}

impl From<Object> for Secret {
    fn from(Object { metadata, data }: Object) -> Secret {
        let decode = |value: Option<String>| {
            let bytes = STANDARD.decode(value.unwrap_or_default()).unwrap_or_default();
            String::from_utf8_lossy(&bytes).into_owned()
        };
        Secret {
            files: data.into_iter().map(|(key, value)| (key, decode(value))).collect(),
            annotations: metadata.annotations,
            is_managed: metadata.labels.get(MANAGED_BY).is_some_and(|manager| manager == HOLDFAST),
            created_s: metadata.creation_timestamp.as_second().unsigned_abs(),
            resource_version: metadata.resource_version,
        }
    }
}

impl Secret {
    pub async fn read(api: &Api, name: &str) -> Result<Option<Secret>, Error> {
        let object: Option<Object> = api.get(&api.path("v1", &format!("secrets/{name}"))?).await?;
        Ok(object.map(Secret::from))
    }

    /// Gives the Secret `name` these files and annotations, and returns it. `old` is the Secret as it was read, if it
    /// exists. It keeps what others have added to it.
    pub async fn write(
        api: &Api,
        name: &'static str,
        old: Option<&Secret>,
        files: &Files,
        annotations: Annotations,
    ) -> Result<Secret, Error> {
        if let Some(old) = old
            && files.iter().all(|(key, text)| old.files.get(key) == Some(text))
            && annotations.iter().all(|(key, text)| old.annotations.get(key) == Some(text))
        {
            return Ok(old.clone());
        }

        let data = Files::from_iter(files.iter().map(|(key, text)| (key.clone(), STANDARD.encode(text))));
        let written: Result<Object, _> = if let Some(old) = old {
            let metadata = json!({"resourceVersion": old.resource_version, "annotations": annotations});
            let path = api.path("v1", &format!("secrets/{name}"))?;
            api.patch(&path, &json!({"metadata": metadata, "data": data})).await
        } else {
            let metadata =
                json!({"name": name, "labels": {MANAGED_BY: HOLDFAST}, "annotations": annotations});
            let object = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data});
            api.create(&api.path("v1", "secrets")?, &object).await
        };

        match written {
            Ok(object) => Ok(object.into()),
            Err(error) if error.is_conflict() => Err(Error::Conflict { name }),
            Err(error) => {
                // The API server, or a webhook behind it, may quote the request in its refusal.
                let sent = data.values().fold(program::secrets::Secrets::default(), |all, it| all.with(it));
                Err(Error::Write { name, why: sent.hide(&error.to_string()) })
            }
        }
    }
}

/// The Secrets of the controller's namespace.
#[derive(Clone, Default)]
pub struct Found {
    pub secrets: BTreeMap<&'static str, Secret>,
    /// The Secrets that the user has promised to supply.
    pub existing: Vec<String>,
}

impl Found {
    pub async fn read(api: &Api, existing: &[String]) -> Result<Found, Error> {
        let mut found = Found { secrets: BTreeMap::new(), existing: existing.to_vec() };

        // A supplied certificate counts only if it was promised. Otherwise, losing its Secret would change the CA.
        let mut certificates = Vec::from_iter(Holder::ALL.into_iter().filter_map(Holder::certificate_secret));
        certificates.retain(|name| found.is_promised(name));

        let mut names = Vec::from(Holder::ALL.map(Holder::secret));
        names.extend(certificates);
        names.extend([USERS, AUTHORITY]);
        for name in names {
            if let Some(secret) = Secret::read(api, name).await? {
                found.secrets.insert(name, secret);
            }
        }
        Ok(found)
    }

    pub async fn write(
        &mut self,
        api: &Api,
        name: &'static str,
        files: &Files,
        annotations: Annotations,
    ) -> Result<(), Error> {
        let old = self.get(name);
        let new = Secret::write(api, name, old, files, annotations).await?;
        if name != AUTHORITY && old.is_none_or(|old| old.files != new.files) {
            tracing::info!("wrote the Secret {name}");
        }
        self.secrets.insert(name, new);
        Ok(())
    }

    pub fn get(&self, name: &str) -> Option<&Secret> {
        self.secrets.get(name)
    }

    /// The value of `key` in the Secret `name`, whoever has made that. A blank value counts as none.
    pub fn value(&self, name: &str, key: &str) -> Option<&str> {
        let text = self.get(name)?.files.get(key)?;
        (!text.trim().is_empty()).then_some(text.as_str())
    }

    fn is_promised(&self, name: &str) -> bool {
        self.existing.iter().any(|promised| promised == name)
    }

    /// Whether the Secret is the user's, even if it does not exist yet.
    pub fn is_supplied(&self, name: &str) -> bool {
        self.is_promised(name) || self.get(name).is_some_and(|secret| !secret.is_managed)
    }

    /// The supplied Secrets that hold keys or credentials.
    pub fn supplied_names(&self) -> BTreeSet<String> {
        let names = suppliable().into_iter().filter(|name| *name != USERS && self.is_supplied(name));
        names.map(str::to_owned).collect()
    }

    /// The value of `key`, if the Secret `name` is supplied. Fails if that Secret or its key is missing.
    pub fn supplied(&self, name: &'static str, key: &'static str) -> Result<Option<&str>, Error> {
        if !self.is_supplied(name) {
            return Ok(None);
        }
        if self.get(name).is_none() {
            return Err(Error::Awaited { name });
        }
        self.value(name, key).map(Some).ok_or(Error::MissingKey { name, key })
    }

    /// The programs' Secrets that the controller has made, with their names.
    pub fn managed(&self) -> impl Iterator<Item = (&'static str, &Secret)> {
        let names = Holder::ALL.into_iter().map(Holder::secret).filter(|name| !self.is_supplied(name));
        names.filter_map(|name| Some((name, self.get(name)?)))
    }
}
