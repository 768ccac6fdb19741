//! The token secrets and cluster secrets that the node uses. They are reloaded when their keyring files change.
//!
//! A *keyring* is a list of secrets: the first one signs, and all of them are accepted.
//!
//! Invariant: if a keyring file can't be used, the node keeps its previous secrets. A change is applied only once two
//! reads in a row agree, so that reading a half-written file does not drop a secret.

use super::AccessError;
use super::peers::PeerSecret;
use node_config::keyring::Keyring;
use parking_lot::RwLock;
use program::condition::Reason;
use std::sync::Arc;
use std::time::Duration;
use tokens::{Tokens, key_id};

const READ_INTERVAL: Duration = Duration::from_millis(400);

/// A keyring, and the object that signs and verifies with its secrets (`built`).
pub(super) struct Secrets<T> {
    keyring: RwLock<Keyring>,
    pub(super) built: T,
    /// Updates `built` in place for a changed keyring.
    rebuild: fn(&T, &Keyring),
}

pub(super) type TokenSecrets = Secrets<RwLock<Arc<Tokens>>>;
pub(super) type ClusterSecrets = Secrets<Arc<PeerSecret>>;

pub(super) fn for_tokens(keyring: Keyring) -> Arc<TokenSecrets> {
    let built = RwLock::new(build_tokens(&keyring));
    Arc::new(TokenSecrets {
        keyring: RwLock::new(keyring),
        built,
        rebuild: |built, keyring| *built.write() = build_tokens(keyring),
    })
}

pub(super) fn for_peers(keyring: Keyring) -> Result<Arc<ClusterSecrets>, AccessError> {
    let built = Arc::new(PeerSecret::new(keyring.first())?);
    built.replace(&keyring);
    Ok(Arc::new(ClusterSecrets {
        keyring: RwLock::new(keyring),
        built,
        rebuild: |built, keyring| built.replace(keyring),
    }))
}

/// Builds a signer that signs with the keyring's first secret, and accepts all of its secrets.
fn build_tokens(keyring: &Keyring) -> Arc<Tokens> {
    let others = keyring.secrets().iter().skip(1).map(String::as_bytes);
    Arc::new(others.fold(Tokens::new(keyring.first().as_bytes()), Tokens::accepting))
}

impl<T> Secrets<T> {
    pub(super) fn keyring(&self) -> Keyring {
        self.keyring.read().clone()
    }

    /// The ids of the secrets in force.
    pub(super) fn ids(&self) -> Vec<String> {
        self.keyring.read().secrets().iter().map(|secret| key_id(secret.as_bytes())).collect()
    }
}

/// Reloads the secrets whenever the keyring's file changes. Returns at once if there is no keyring, or it has no file.
pub(super) async fn watch<T>(secrets: Option<&Secrets<T>>, purpose: &str) {
    let Some(secrets) = secrets else { return };
    let at_start = secrets.keyring();
    let Some((config_key, path)) = at_start.file() else { return };
    let mut previous = Ok(at_start.clone());
    loop {
        tokio::time::sleep(READ_INTERVAL).await;
        let path = path.to_owned();
        let Ok(read) = tokio::task::spawn_blocking(move || Keyring::read(config_key, &path)).await else {
            return;
        };
        let read = read.map_err(|error| {
            format!("can't use the changed keyring; still using the previous secrets: {error}")
        });

        // The file may be half written, so act only when two reads in a row agree.
        if read != previous {
            previous = read;
            continue;
        }

        Reason::FileUnusable
            .about(config_key)
            .set(read.as_ref().err(), "Correct the file. No restart is needed.");
        if let Some(keyring) = read.ok().filter(|keyring| *keyring != secrets.keyring()) {
            // Replace the keyring last, because `ids` reads it: a caller who sees a new id may rely on that secret
            // being accepted already.
            (secrets.rebuild)(&secrets.built, &keyring);
            *secrets.keyring.write() = keyring;
            tracing::info!(count = secrets.ids().len(), "reloaded the {purpose} secrets from `{config_key}`");
        }
    }
}
