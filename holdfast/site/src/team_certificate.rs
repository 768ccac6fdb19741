//! A certificate for the monitor's host that the site has not issued itself.

use crate::Error;
use crate::description::CertificateFiles;
use program::pem::PemContent;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, RootCertStore};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The content of the files that `monitor_certificate` in site.json names.
#[derive(Clone, serde::Serialize)]
pub(crate) struct TeamCertificate {
    /// The chain, followed by the key.
    pub with_key: String,
    pub authority: String,
    /// Whether the certificate has expired. That is not an error, because it must not keep anyone from restoring the
    /// site or removing a user.
    #[serde(skip)]
    pub has_expired: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Validity {
    Current,
    Expired,
}

impl TeamCertificate {
    /// Reads the files, and checks that a client which calls the host `name` would accept them.
    pub fn read(folder: &Path, files: &CertificateFiles, name: &str, now_s: u64) -> Result<Self, Error> {
        let read = |path: &Path| {
            let path = folder.join(path);
            let bytes = program::input::read(&path)
                .map_err(Error::file("read `monitor_certificate`'s file", path))?;
            // A binary file fails below, with the advice to convert it.
            Ok::<_, Error>(String::from_utf8_lossy(&bytes).into_owned())
        };
        let chain = read(&files.cert_path)?;
        let key = read(&files.key_path)?;
        let authority = read(&files.ca_path)?;

        let validity = verify(&chain, &key, &authority, name, now_s).map_err(|why| {
            Error::Invalid(format!(
                "`monitor_certificate` in site.json can't be used: {why}. Correct that, or delete the entry \
                 `monitor_certificate`, and the site issues a certificate itself"
            ))
        })?;
        Ok(TeamCertificate {
            with_key: format!("{}\n{}\n", chain.trim(), key.trim()),
            authority,
            has_expired: validity == Validity::Expired,
        })
    }
}

/// Checks that `key` belongs to `chain`, and that a client which trusts `authority` would accept the chain for the host
/// `name`. All three are PEM texts. An expired certificate is not an error.
pub(crate) fn verify(
    chain: &str,
    key: &str,
    authority: &str,
    name: &str,
    now_s: u64,
) -> Result<Validity, String> {
    let provider = program::tls::provider();
    let chain = certificates("cert_path", chain)?;

    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| {
        format!("`key_path`: {}", program::pem::explain(key.as_bytes(), PemContent::PrivateKey))
    })?;
    CertifiedKey::from_der(chain.clone(), key, &provider).map_err(
        |_| "the key does not go with the first certificate in `cert_path`, which must be the server's own",
    )?;

    // The authority's file must hold no private key, because every host and every colleague gets a copy of it.
    if PrivateKeyDer::from_pem_slice(authority.as_bytes()).is_ok() {
        return Err("`ca_path` also holds a private key, and must hold only certificates".into());
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates("ca_path", authority)?);
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
    let verifier = verifier.map_err(|error| format!("`ca_path`: {error}"))?;

    let server = ServerName::try_from(name).map_err(|error| error.to_string())?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s));
    match verifier.verify_server_cert(&chain[0], &chain[1..], &server, &[], now) {
        Ok(_) => Ok(Validity::Current),
        Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { .. })) => {
            Ok(Validity::Expired)
        }
        Err(error) => Err(explain(&error, name)),
    }
}

/// Why a client that calls the host `name` refuses the certificate.
fn explain(error: &rustls::Error, name: &str) -> String {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "`ca_path` has not signed it. Name its root authority there, and put any intermediate certificates into \
             `cert_path`, after the server's"
                .into()
        }
        rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }) => {
            format!("it is not valid for {name}. Set `name` to a name that it has for the monitor's host")
        }
        other => format!("clients would refuse it ({other}). It must be a server's certificate, and no authority's"),
    }
}

/// Parses the certificates in `pem`, and fails if there is none. `key` names the entry of site.json in the error.
fn certificates(key: &str, pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
    if found.is_empty() {
        return Err(format!("`{key}`: {}", program::pem::explain(pem.as_bytes(), PemContent::Certificate)));
    }
    Ok(found)
}
