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

/// A keyring, and the object of type `T` that signs and verifies with its secrets.
pub(super) struct Secrets<T> {
    keyring: RwLock<Keyring>,
    /// The *signer*, which is built from the keyring. It signs and verifies either tokens or peers' proofs.
    pub(super) built: T,
    /// Makes the signer use the secrets of a changed keyring.
    update_signer: fn(&T, &Keyring),
}

pub(super) type TokenSecrets = Secrets<RwLock<Arc<Tokens>>>;
pub(super) type ClusterSecrets = Secrets<Arc<PeerSecret>>;

pub(super) fn for_tokens(keyring: Keyring) -> Arc<TokenSecrets> {
    let signer = RwLock::new(build_tokens(&keyring));
    Arc::new(TokenSecrets {
        keyring: RwLock::new(keyring),
        built: signer,
        update_signer: |signer, keyring| *signer.write() = build_tokens(keyring),
    })
}

pub(super) fn for_peers(keyring: Keyring) -> Result<Arc<ClusterSecrets>, AccessError> {
    // `PeerSecret::new` takes only one secret, so the whole keyring is put in afterwards.
    let signer = Arc::new(PeerSecret::new(keyring.first())?);
    signer.replace(&keyring);
    Ok(Arc::new(ClusterSecrets {
        keyring: RwLock::new(keyring),
        built: signer,
        update_signer: |signer, keyring| signer.replace(keyring),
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

    /// Starts to use the secrets of `keyring`.
    fn switch_to(&self, keyring: Keyring) {
        // Update the signer first. `ids` reads the keyring, and a caller who sees a new id there may rely on that
        // secret being accepted already.
        (self.update_signer)(&self.built, &keyring);
        *self.keyring.write() = keyring;
    }
}

/// Reloads the secrets whenever the keyring's file changes. Returns at once if there is no keyring, or it has no file.
///
/// `purpose` names the secrets in log lines: "token" or "cluster".
pub(super) async fn watch<T>(secrets: Option<&Secrets<T>>, purpose: &str) {
    let Some(secrets) = secrets else { return };
    let at_start = secrets.keyring();
    let Some((config_key, path)) = at_start.file() else { return };

    let mut previous_read = Ok(at_start.clone());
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
        if read != previous_read {
            previous_read = read;
            continue;
        }

        // Raise the node's condition about this file if the read failed, and clear the condition otherwise.
        let error = read.as_ref().err();
        Reason::FileUnusable.about(config_key).set(error, "Correct the file. No restart is needed.");

        if let Ok(keyring) = read
            && keyring != secrets.keyring()
        {
            secrets.switch_to(keyring);
            tracing::info!(count = secrets.ids().len(), "reloaded the {purpose} secrets from `{config_key}`");
        }
    }
}
