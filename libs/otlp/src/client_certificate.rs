//! The certificate with which a program proves its identity to the collector.

use parking_lot::Mutex;
use program::pem::{PemContent, explain};
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A certificate and its key. Their files are read for each new connection, so that renewing them needs no restart.
#[derive(Debug)]
pub(crate) struct ClientCertificate {
    certificate_path: PathBuf,
    key_path: PathBuf,
    /// The last pair that was valid. It stands in while only one of the files has been renewed.
    last_valid: Mutex<Arc<CertifiedKey>>,
}

impl ClientCertificate {
    /// Fails with the file that is unusable, and why.
    pub(crate) fn load(certificate_path: PathBuf, key_path: PathBuf) -> Result<ClientCertificate, String> {
        let last_valid = Mutex::new(Arc::new(read_pair(&certificate_path, &key_path)?));
        Ok(ClientCertificate { certificate_path, key_path, last_valid })
    }
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let renewed = read_pair(&self.certificate_path, &self.key_path);
        let mut last_valid = self.last_valid.lock();
        if let Ok(pair) = renewed {
            *last_valid = Arc::new(pair);
        }
        Some(last_valid.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn read_pair(certificate_path: &Path, key_path: &Path) -> Result<CertifiedKey, String> {
    let chain = read_pem(certificate_path, PemContent::Certificate, |pem| {
        let chain: Vec<_> = CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().ok()?;
        (!chain.is_empty()).then_some(chain)
    })?;
    let key = read_pem(key_path, PemContent::PrivateKey, |pem| PrivateKeyDer::from_pem_slice(pem).ok())?;

    CertifiedKey::from_der(chain, key, &program::tls::provider()).map_err(|error| {
        format!("{} is no usable key for {}: {error}", key_path.display(), certificate_path.display())
    })
}

fn read_pem<T>(path: &Path, wanted: PemContent, parse: impl Fn(&[u8]) -> Option<T>) -> Result<T, String> {
    let pem = program::input::read(path).map_err(|error| {
        format!("{}: {error}; check that it exists and that this user may read it", path.display())
    })?;
    parse(&pem).ok_or_else(|| format!("{}: {}", path.display(), explain(&pem, wanted)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewed_pair_is_used_once_both_of_its_files_are_there() {
        let folder = tempfile::tempdir().unwrap();
        let [certificate_path, key_path] = ["tls.crt", "tls.key"].map(|name| folder.path().join(name));
        let [old, new] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["worker".to_owned()]).unwrap());
        std::fs::write(&certificate_path, old.cert.pem()).unwrap();
        std::fs::write(&key_path, old.signing_key.serialize_pem()).unwrap();
        let client = ClientCertificate::load(certificate_path.clone(), key_path.clone()).unwrap();
        let presented = || client.resolve(&[], &[]).unwrap().cert[0].clone();

        std::fs::write(&certificate_path, new.cert.pem()).unwrap();
        assert_eq!(presented(), *old.cert.der());
        let mismatch = ClientCertificate::load(certificate_path.clone(), key_path.clone()).unwrap_err();
        assert!(mismatch.contains("tls.key is no usable key for"), "{mismatch}");

        std::fs::write(&key_path, new.signing_key.serialize_pem()).unwrap();
        assert_eq!(presented(), *new.cert.der());
    }
}
