//! When certificates, and the authorities behind them, expire.

use program::checks::{INTERVAL, state_expiry};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::Path;
use x509_parser::certificate::X509Certificate;

/// The most authorities above a certificate. Cross-signed ones can form a circle.
const MAX_DEPTH: usize = 8;

/// A certificate authority.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Authority {
    not_after_s: i64,
    name: String,
}

impl Authority {
    fn of(certificate: &X509Certificate<'_>) -> Authority {
        Authority {
            not_after_s: certificate.validity().not_after.timestamp(),
            name: certificate.subject().to_string(),
        }
    }

    /// The first to expire of the authorities that the first certificate depends on.
    ///
    /// A bundle may hold unrelated authorities, or an old one beside its renewal. Neither counts.
    pub fn behind(certificates: &[CertificateDer<'_>]) -> Option<Authority> {
        let all = parse(certificates);
        let path = std::iter::successors(all.first(), |below| {
            let issuers = all[1..].iter().filter(|it| it.is_ca() && it.subject() == below.issuer());
            issuers.max_by_key(|it| it.validity().not_after.timestamp())
        });
        path.skip(1).take(MAX_DEPTH).map(Authority::of).min()
    }

    /// The last to expire of the authorities in a file. A client can't tell which of them its servers need.
    pub fn last_in(file: &Path) -> Option<Authority> {
        let pem = file.is_file().then(|| program::input::read(file).ok())??;
        let certificates = Vec::from_iter(CertificateDer::pem_slice_iter(&pem).map_while(Result::ok));
        parse(&certificates).iter().map(Authority::of).max()
    }

    /// States its expiry until the next round of checks.
    pub fn state(&self) {
        let remedy = "Renew the authority's certificate, and replace every copy of it.";
        state_expiry(
            &format!("the certificate authority {}", self.name),
            self.not_after_s,
            remedy,
            3 * INTERVAL,
        );
    }
}

fn parse<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<X509Certificate<'a>> {
    certificates.iter().filter_map(|der| Some(x509_parser::parse_x509_certificate(der).ok()?.1)).collect()
}

/// States the expiry of a program's own certificate until the next round of checks.
pub fn state_certificate(name: &str, not_after_s: i64) {
    state_expiry(
        name,
        not_after_s,
        "Renew the certificate. No restart is needed. If holdfast site issued it, apply the site instead.",
        3 * INTERVAL,
    );
}
