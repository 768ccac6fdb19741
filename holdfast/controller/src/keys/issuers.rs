//! Follows the authorities of supplied certificates, such as cert-manager's.
//!
//! An issuer may replace a certificate and its authority in one write, but Kubernetes brings a Secret to each pod at
//! another time. So the controller passes such a change on in the steps of a rotation: everybody trusts both
//! authorities, then the server shows the new certificate, and then the old authority goes.

use super::rotation::DELIVERY_S;
use super::secrets::{Found, Holder};
use serde::{Deserialize, Serialize};
use site::keys::Phase;
use std::collections::BTreeMap;

/// The issuer of each supplied certificate, by the name of the server's Secret.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Issuers(BTreeMap<String, Issuer>);

#[derive(Clone, Serialize, Deserialize)]
struct Issuer {
    /// The supplied `ca.crt`, as it was last read.
    authorities: String,
    change: Option<Change>,
}

/// A change of the authorities that has yet to reach every pod.
#[derive(Clone, Serialize, Deserialize)]
struct Change {
    /// The authorities of the certificates that a pod may still show.
    former: String,
    phase: Phase,
    /// When this phase began.
    since_s: u64,
}

impl Issuers {
    /// Notes the supplied authorities, and takes the steps that are due.
    pub fn follow(&mut self, found: &Found, now_s: u64) {
        for server in Holder::ALL {
            let Some(source) = server.certificate_secret() else { continue };
            let name = server.secret();
            // Pods mount a server's own Secret, so the controller can't delay a change in one that is supplied whole.
            if !found.is_supplied(source) || found.is_supplied(name) {
                self.0.remove(name);
                continue;
            }

            let Some(authorities) = found.value(source, "ca.crt") else { continue };
            let first_seen = Issuer { authorities: authorities.to_owned(), change: None };
            let issuer = self.0.entry(name.to_owned()).or_insert(first_seen);
            if issuer.authorities != authorities {
                tracing::info!(
                    "{source} has a new CA, so its certificate waits {DELIVERY_S} s for every pod to trust that"
                );
                issuer.begin_change(authorities, now_s);
            }
            issuer.take_due_step(now_s);
        }
    }

    /// The authorities that the clients of `server` must trust besides the supplied ones.
    pub fn former_authorities(&self, server: Holder) -> Option<&str> {
        Some(&self.change_of(server)?.former)
    }

    /// Whether some client of `server` may not trust its supplied certificate yet.
    pub fn is_too_new(&self, server: Holder) -> bool {
        self.change_of(server).is_some_and(|change| change.phase == Phase::Add)
    }

    fn change_of(&self, server: Holder) -> Option<&Change> {
        self.0.get(server.secret())?.change.as_ref()
    }
}

impl Issuer {
    fn begin_change(&mut self, authorities: &str, now_s: u64) {
        // If a change overtakes another, pods may show a certificate from before either.
        let mut former = self.change.take().map(|change| change.former).unwrap_or_default();
        append_once(&mut former, &self.authorities);
        self.authorities = authorities.to_owned();
        self.change = Some(Change { former, phase: Phase::Add, since_s: now_s });
    }

    fn take_due_step(&mut self, now_s: u64) {
        let Some(change) = self.change.take_if(|change| now_s >= change.since_s + DELIVERY_S) else { return };
        if change.phase == Phase::Add {
            self.change = Some(Change { phase: Phase::Use, since_s: now_s, ..change });
        }
    }
}

/// Appends the PEM text `certificates` to `bundle`, unless it is there already.
pub fn append_once(bundle: &mut String, certificates: &str) {
    let certificates = certificates.trim();
    if !bundle.contains(certificates) {
        bundle.push_str(certificates);
        bundle.push('\n');
    }
}
