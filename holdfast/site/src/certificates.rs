//! Creates certificate authorities, and the certificates of hosts.

use crate::Error;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::GeneralSubtree::{DnsName, IpAddress};
use rcgen::{BasicConstraints, CertificateParams, CidrSubnet, DnType, IsCa, Issuer, KeyPair};
use rcgen::{KeyUsagePurpose, NameConstraints};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::time::Duration;
use x509_parser::extensions::GeneralName;

pub(crate) const DAY_S: u64 = 86_400;
const AUTHORITY_LIFE_S: u64 = 3650 * DAY_S;

/// An authority's certificate and key, as PEM.
#[derive(Clone, Serialize, Deserialize)]
pub struct Authority {
    pub certificate: String,
    pub(crate) key: String,
}

impl Authority {
    pub fn for_nodes(now_s: u64) -> Result<Authority, Error> {
        Authority::new("nodes", None, now_s)
    }

    /// Creates the monitor's authority. Browsers trust it, so it is restricted to certificates for `host`.
    pub(crate) fn for_monitor(host: &str, now_s: u64) -> Result<Authority, Error> {
        Authority::new("monitor", Some(host), now_s)
    }

    /// Creates an authority with `purpose` in its name. Without `only_host`, it can vouch for any host.
    pub fn new(purpose: &str, only_host: Option<&str>, now_s: u64) -> Result<Authority, Error> {
        // Each new authority gets a unique name, because verifiers look an issuer up by its name.
        let name = format!("Holdfast {purpose} {:08x}", rand::random::<u32>());
        let mut params = parameters(&name, Vec::new(), now_s, AUTHORITY_LIFE_S)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];

        if let Some(host) = only_host {
            params.name_constraints = Some(constraints_to(host));
            // Without this restriction, the authority could still issue certificates for signing code or mail.
            params.extended_key_usages = vec![ServerAuth, ClientAuth];
        }

        let key = KeyPair::generate()?;
        Ok(Authority { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() })
    }

    /// An authority whose key is lost. It can still be trusted until another has replaced it.
    pub fn without_key(certificate: String) -> Authority {
        Authority { certificate, key: String::new() }
    }

    pub fn can_sign(&self) -> bool {
        !self.key.is_empty()
    }

    /// The only host that the authority can vouch for. None if it can vouch for any.
    pub(crate) fn only_host(&self) -> Option<String> {
        let der = CertificateDer::from_pem_slice(self.certificate.as_bytes()).ok()?;
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
        let permitted = certificate.name_constraints().ok()??.value.permitted_subtrees.as_ref()?;

        match permitted.first()?.base {
            GeneralName::DNSName(name) => Some(name.to_owned()),
            GeneralName::IPAddress(&[a, b, c, d, ..]) => Some(Ipv4Addr::new(a, b, c, d).to_string()),
            _ => None,
        }
    }

    /// Issues a certificate for `hosts`, and returns it with its key as one PEM text. They share a file, so that one
    /// rename replaces both.
    pub(crate) fn issue(&self, hosts: &[String], now_s: u64, life_s: u64) -> Result<String, Error> {
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&self.key)?)?;

        // A restricted authority leaves the host out of the subject. OpenSSL would read an IP address there as a host
        // name, which the authority's constraints forbid.
        let host = hosts.first().map_or("Holdfast", String::as_str);
        let subject = if self.only_host().is_some() { "Holdfast monitor" } else { host };
        let mut params = parameters(subject, hosts.to_vec(), now_s, life_s)?;
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        params.use_authority_key_identifier_extension = true;

        let key = KeyPair::generate()?;
        Ok(params.signed_by(&key, &issuer)?.pem() + &key.serialize_pem())
    }
}

/// Returns the constraints that restrict an authority to certificates for `host`. The host is the first permitted
/// entry, because [`Authority::only_host`] reads it from there.
///
/// Constraints on DNS names leave IP addresses unrestricted, and the other way round (RFC 5280, 4.2.1.10). So the
/// result always has entries of both kinds.
fn constraints_to(host: &str) -> NameConstraints {
    if let Ok(address) = host.parse::<Ipv4Addr>() {
        let only_address = IpAddress(CidrSubnet::from_v4_prefix(address.octets(), 32));
        // Permitting only a name that can't exist forbids all real names.
        let no_real_name = DnsName("holdfast.invalid".into());
        return NameConstraints {
            permitted_subtrees: vec![only_address, no_real_name],
            excluded_subtrees: Vec::new(),
        };
    }

    let names_below = DnsName(format!(".{host}"));
    let all_of_ipv4 = IpAddress(CidrSubnet::from_v4_prefix([0; 4], 0));
    let all_of_ipv6 = IpAddress(CidrSubnet::from_v6_prefix([0; 16], 0));
    NameConstraints {
        permitted_subtrees: vec![DnsName(host.into())],
        excluded_subtrees: vec![names_below, all_of_ipv4, all_of_ipv6],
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
    // The certificate is valid from a day ago, because a host's clock may be behind.
    params.not_before = time(now_s.saturating_sub(DAY_S));
    params.not_after = time(now_s + life_s);
    Ok(params)
}

/// When the first of the certificates in `pem` expires, as Unix time. Returns `None` if it holds none.
pub fn expiry_s(pem: &str) -> Option<u64> {
    let expiry_of = |der: CertificateDer<'_>| {
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
        u64::try_from(certificate.validity().not_after.timestamp()).ok()
    };
    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().filter_map(expiry_of).min()
}

/// The ids by which a node reports the certificates in `pem`.
pub fn ids(pem: &str) -> Vec<String> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().map(|der| tokens::key_id(&der)).collect()
}
