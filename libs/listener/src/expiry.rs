//! Finds out when certificates and their certificate authorities expire, and reports that in the program's checks.

use program::checks::{INTERVAL, publish_expiry};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::Path;
use x509_parser::certificate::X509Certificate;

/// The most issuers that are followed from a certificate. Cross-signed authorities can form a cycle.
const MAX_DEPTH: usize = 8;

/// A certificate authority. Authorities are ordered by their expiry, the earliest first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Authority {
    /// When the authority's certificate expires, as Unix time in seconds.
    not_after_s: i64,
    name: String,
}

impl Authority {
    fn from_certificate(certificate: &X509Certificate<'_>) -> Authority {
        Authority {
            not_after_s: certificate.validity().not_after.timestamp(),
            name: certificate.subject().to_string(),
        }
    }

    /// Follows the chain of issuers from `certificates[0]`, and returns the authority in that chain that expires first.
    ///
    /// Authorities outside the chain are ignored. If an issuer is listed both in an old and in a renewed version, only
    /// the version that expires last counts.
    pub fn first_to_expire_in_chain(certificates: &[CertificateDer<'_>]) -> Option<Authority> {
        let all = parse(certificates);
        let chain = std::iter::successors(all.first(), |issued| {
            let issuers = all[1..].iter().filter(|it| it.is_ca() && it.subject() == issued.issuer());
            issuers.max_by_key(|it| it.validity().not_after.timestamp())
        });
        chain.skip(1).take(MAX_DEPTH).map(Authority::from_certificate).min()
    }

    /// Returns the authority in a PEM file that expires last. A client can't tell which of the authorities its servers
    /// need, so only this expiry is certain to affect it.
    pub fn last_in(file: &Path) -> Option<Authority> {
        if !file.is_file() {
            return None;
        }
        let pem = program::input::read(file).ok()?;
        let certificates = Vec::from_iter(CertificateDer::pem_slice_iter(&pem).map_while(Result::ok));
        parse(&certificates).iter().map(Authority::from_certificate).max()
    }

    /// Publishes this authority's expiry in the program's checks. The entry lapses unless each round of checks repeats
    /// the call.
    pub fn publish(&self) {
        let remedy = "Renew the authority's certificate, and replace every copy of it.";
        publish_expiry(
            &format!("the certificate authority {}", self.name),
            self.not_after_s,
            remedy,
            3 * INTERVAL,
        );
    }
}

/// Parses the certificates, and leaves out those that are malformed.
fn parse<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<X509Certificate<'a>> {
    certificates.iter().filter_map(|der| Some(x509_parser::parse_x509_certificate(der).ok()?.1)).collect()
}

/// Publishes the expiry of the program's own certificate in its checks. The entry lapses unless the call is repeated.
pub fn publish_certificate(name: &str, not_after_s: i64) {
    publish_expiry(
        name,
        not_after_s,
        "Renew the certificate. No restart is needed. If holdfast site issued it, apply the site instead.",
        3 * INTERVAL,
    );
}
