//! Creates certificate authorities, and the certificates of hosts.

use crate::Error;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub(crate) const DAY_S: u64 = 86_400;
const AUTHORITY_LIFE_S: u64 = 3650 * DAY_S;

/// An authority's certificate and key, as PEM.
#[derive(Clone, Serialize, Deserialize)]
pub struct Authority {
    pub certificate: String,
    pub(crate) key: String,
}

impl Authority {
    pub(crate) fn new(purpose: &str, now_s: u64) -> Result<Authority, Error> {
        // Verifiers look an issuer up by its name, so each generation has its own.
        let name = format!("Holdfast {purpose} {:08x}", rand::random::<u32>());
        let mut params = parameters(&name, Vec::new(), now_s, AUTHORITY_LIFE_S)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        Ok(Authority { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() })
    }

    /// A new certificate and its key. They share a file, so that one rename replaces both.
    pub(crate) fn issue(&self, host: &str, now_s: u64, life_s: u64) -> Result<String, Error> {
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&self.key)?)?;
        let mut params = parameters(host, vec![host.to_owned()], now_s, life_s)?;
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        Ok(params.signed_by(&key, &issuer)?.pem() + &key.serialize_pem())
    }
}

fn parameters(
    subject: &str,
    hosts: Vec<String>,
    now_s: u64,
    life_s: u64,
) -> Result<CertificateParams, Error> {
    let time = |seconds| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, subject);
    // A host's clock may be behind.
    params.not_before = time(now_s.saturating_sub(DAY_S));
    params.not_after = time(now_s + life_s);
    Ok(params)
}

/// The ids by which a node reports the certificates in `pem`.
pub(crate) fn ids(pem: &str) -> Vec<String> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().map(|der| tokens::key_id(&der)).collect()
}
