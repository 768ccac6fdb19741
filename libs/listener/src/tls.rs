//! Loads a listener's TLS certificate and key, and reads them again when their files change.
//!
//! Invariant: if the new files can't be used, the previous certificate stays in use. Otherwise, new connections get the
//! new certificate.

use parking_lot::RwLock;
use program::condition::Reason;
use program::pem::PemContent;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use x509_parser::extensions::GeneralName;

/// How often the files are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A certificate or key that can't be used.
#[derive(Debug, thiserror::Error)]
#[error("`{config_key}` {path}: {why}")]
pub struct TlsError {
    /// The config key that names the file.
    config_key: &'static str,
    path: PathBuf,
    why: String,
}

/// The paths of a certificate and its private key, and what was last loaded from them.
#[derive(Debug)]
pub struct Tls {
    cert: PathBuf,
    key: PathBuf,
    /// The files' stamps from before they were first read.
    first_stamps: Stamps,
    material: RwLock<Material>,
}

/// The modification time and size of both files, by which a change is detected.
type Stamps = [Option<(SystemTime, u64)>; 2];

/// A loaded certificate and key, with the facts that were read from the certificate.
#[derive(Debug, Clone)]
struct Material {
    config: Arc<ServerConfig>,
    /// The earliest expiry in the chain, as Unix time.
    not_after_s: i64,
    /// The host names that the certificate was issued for.
    names: Vec<String>,
}

impl Tls {
    /// Reads certificate and key.
    pub fn load(cert: PathBuf, key: PathBuf) -> Result<Arc<Tls>, TlsError> {
        let first_stamps = stamps(&cert, &key);
        let material = RwLock::new(read(&cert, &key)?);
        Ok(Arc::new(Tls { cert, key, first_stamps, material }))
    }

    /// Returns the source of TLS acceptors for a listener. Starts a task that reloads changed files until `end` is
    /// cancelled.
    pub fn start(self: Arc<Self>, end: CancellationToken) -> crate::connections::Tls {
        tokio::spawn(self.clone().watch(end));
        Arc::new(move || TlsAcceptor::from(self.material.read().config.clone()))
    }

    /// The host names that the certificate was issued for.
    pub fn names(&self) -> Vec<String> {
        self.material.read().names.clone()
    }

    /// When the certificate in use expires, as Unix time in seconds.
    pub fn not_after_s(&self) -> i64 {
        self.material.read().not_after_s
    }

    /// Reads the files again whenever they changed, until `end`.
    async fn watch(self: Arc<Self>, end: CancellationToken) {
        let mut last_stamps = self.first_stamps;
        let name = format!("the certificate {} on {}", self.cert.display(), program::machine::host_name());
        while tokio::time::timeout(CHECK_INTERVAL, end.cancelled()).await.is_err() {
            crate::expiry::publish_certificate(&name, self.not_after_s());
            let stamps = stamps(&self.cert, &self.key);
            if stamps == last_stamps {
                continue;
            }
            last_stamps = stamps;

            let unusable = Reason::FileUnusable.about("certificate");
            match read(&self.cert, &self.key) {
                Ok(material) => {
                    *self.material.write() = material;
                    unusable.clear();
                    tracing::info!("the certificate was read again");
                }
                Err(error) => unusable.raise(
                    format!("can't use the new certificate; still using the previous one: {error}"),
                    "Put a valid certificate and its key in place. No restart is needed.",
                ),
            }
        }
    }
}

/// Follows links each time, because Kubernetes replaces the files of a Secret by pointing a link at a new folder.
fn stamps(cert: &Path, key: &Path) -> Stamps {
    [cert, key].map(|path| {
        let found = std::fs::metadata(path).ok()?;
        Some((found.modified().ok()?, found.len()))
    })
}

/// Reads the certificate chain and the private key from their PEM files, and checks that they belong together.
fn read(cert: &Path, key: &Path) -> Result<Material, TlsError> {
    let file_error = |config_key: &'static str, path: &Path, why: String| TlsError {
        config_key,
        path: path.to_owned(),
        why,
    };
    let cert_error = |why: String| file_error("cert_path", cert, why);
    let key_error = |why: String| file_error("key_path", key, why);

    let pem = program::input::read(cert).map_err(|e| cert_error(e.to_string()))?;
    let chain: Vec<CertificateDer<'static>> =
        CertificateDer::pem_slice_iter(&pem).collect::<Result<_, _>>().unwrap_or_default();
    let Some(first) = chain.first() else {
        return Err(cert_error(program::pem::explain(&pem, PemContent::Certificate)));
    };
    let (_, server_certificate) = x509_parser::parse_x509_certificate(first)
        .map_err(|e| cert_error(format!("its first certificate can't be read: {e}")))?;

    // The chain is valid only until the first of its certificates expires.
    let not_after_s = chain
        .iter()
        .filter_map(|der| {
            Some(x509_parser::parse_x509_certificate(der).ok()?.1.validity().not_after.timestamp())
        })
        .fold(i64::MAX, i64::min);

    let mut names = Vec::new();
    if let Ok(Some(extension)) = server_certificate.subject_alternative_name() {
        for alternative in &extension.value.general_names {
            if let GeneralName::DNSName(name) = alternative {
                names.push((*name).to_owned());
            }
        }
    }

    program::private::warn_if_exposed("key_path", key);
    let pem = program::input::read(key).map_err(|e| key_error(e.to_string()))?;
    let private = PrivateKeyDer::from_pem_slice(&pem)
        .map_err(|_| key_error(program::pem::explain(&pem, PemContent::PrivateKey)))?;

    let mut config = program::tls::server()
        .with_no_client_auth()
        .with_single_cert(chain, private)
        .map_err(|e| key_error(format!("does not go with the certificate {}: {e}", cert.display())))?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Material { config: Arc::new(config), not_after_s, names })
}
