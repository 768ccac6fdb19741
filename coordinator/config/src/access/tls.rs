//! The node's TLS setup: one certificate for clients and peers, which is reloaded when its files change.
//!
//! The node presents the certificate in `cert_path`, both as a server and when it calls other nodes (its peers). Which
//! certificate authorities (CAs) the node trusts depends on `ca_path`:
//!
//! - With `ca_path`, the node trusts only the CAs in that file. A peer must present a certificate signed by one of
//!   these CAs, and any caller with such a certificate counts as a peer. These CAs must therefore sign only the
//!   certificates of nodes.
//! - Without `ca_path`, the node trusts the system's CAs, and also the CAs that are appended to its own certificate in
//!   `cert_path`. A caller proves that it is a peer with the cluster secret alone.
//!
//! The node's *chain* is the content of `cert_path`: its own certificate, followed by any CAs. When the node loads the
//! chain, it verifies the chain as a peer would. An *objection* is the reason why peers would reject it.
//!
//! Invariant: a CA in `cert_path` is used only to verify the nodes that this node calls, together with their host
//! names. It never makes a caller a peer, because that CA may sign certificates for the whole company.
//!
//! Invariant: if the changed files can't be used, the node keeps its previous certificate. After a successful reload,
//! new connections get the new certificate, and existing connections stay open.

use super::AccessError;
use crate::Config;
use api::access::KeyIds;
use listener::expiry::{self, Authority};
use parking_lot::RwLock;
use program::condition::Reason;
use program::pem::{self, PemContent};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};
use tokens::key_id;

/// How often the files are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// What the operator is told to do about TLS files that can't be used.
pub(super) const REPLACE: &str = "Put a valid certificate and its key in place. No restart is needed.";

/// The paths of the TLS files, and the host name that the certificate must be valid for.
#[derive(Debug, Clone)]
struct Files {
    cert: PathBuf,
    key: PathBuf,
    ca: Option<PathBuf>,
    /// The host name by which other nodes call this node; `None` if it runs without peers.
    host: Option<String>,
}

/// A file's modification time and size, which show whether it has changed.
type FileStamp = (SystemTime, u64);

/// Everything that was built from one reading of the TLS files.
struct Material {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// When the node's certificate expires, as Unix time in seconds.
    not_after_s: i64,
    /// Of the CAs that the node's certificate depends on, the CA that expires first.
    first_ca_to_expire: Option<Authority>,
    /// Why a peer that trusts the same CAs would reject this node's certificate; `None` if it would accept it.
    objection: RwLock<Option<String>>,
    /// The ids of the node's certificate and of the CAs in `ca_path`.
    ids: KeyIds,
}

/// Which certificates the node accepts from others.
struct Trust {
    /// The CAs against which the node verifies the nodes that it calls.
    roots: Arc<RootCertStore>,
    /// Verifies the certificates of callers. Without `ca_path` this is `None`, and no caller is asked for one.
    caller_verifier: Option<Arc<dyn ClientCertVerifier>>,
}

/// The node's TLS configuration. Each new connection uses the files that were last loaded successfully.
pub struct Tls {
    files: Files,
    material: RwLock<Arc<Material>>,
    /// The number of successful reloads.
    generation: AtomicU64,
    /// The files' stamps at the last attempt to load them, whether or not it succeeded.
    last_stamps: RwLock<Vec<Option<FileStamp>>>,
}

impl Tls {
    /// Loads the TLS files that the config names. Returns `None` if `enable_tls` is off.
    pub fn from_config(config: &Config) -> Result<Option<Arc<Tls>>, AccessError> {
        if !config.enable_tls {
            return Ok(None);
        }
        let need = |key, path: &Option<PathBuf>| {
            path.clone().ok_or(AccessError::Setting { key, why: "is required with `enable_tls`".into() })
        };
        let files = Files {
            cert: need("cert_path", &config.cert_path)?,
            key: need("key_path", &config.key_path)?,
            ca: config.ca_path.clone(),
            host: config.enable_redundancy.then(|| config.advertised_host()),
        };

        let stamps = files.stamps();
        let material = Arc::new(files.load()?);
        log_if_unusable(&material);
        Ok(Some(Arc::new(Tls {
            files,
            material: RwLock::new(material),
            generation: AtomicU64::new(0),
            last_stamps: RwLock::new(stamps),
        })))
    }

    /// Returns the acceptor for the next incoming connection.
    pub fn acceptor(&self) -> tokio_rustls::TlsAcceptor {
        tokio_rustls::TlsAcceptor::from(self.material.read().server.clone())
    }

    /// Returns the client configuration for the next outgoing connection.
    pub fn client(&self) -> Arc<ClientConfig> {
        self.material.read().client.clone()
    }

    /// The number of successful reloads.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// When the node's certificate expires, as Unix time in seconds.
    pub fn not_after_s(&self) -> i64 {
        self.material.read().not_after_s
    }

    /// The ids of the node's certificate and of the CAs in `ca_path`.
    pub(super) fn key_ids(&self) -> KeyIds {
        self.material.read().ids.clone()
    }

    /// Why other nodes will reject this node's certificate, and what to do.
    pub fn objection(&self) -> Option<String> {
        self.material.read().objection.read().clone()
    }

    /// Reports when the certificate and its CAs expire, and whether peers would reject the certificate. Connections
    /// that are already open keep working, so such a problem could otherwise go unnoticed until a restart.
    pub fn publish_checks(&self, node_id: &str) {
        let material = self.material.read().clone();
        expiry::publish_certificate(&format!("the certificate of {node_id}"), material.not_after_s);
        material.first_ca_to_expire.iter().for_each(Authority::publish);
        Reason::FileUnusable.about("chain").set(self.recheck_objection(), REPLACE);
    }

    /// Returns the objection if it still holds, and forgets it otherwise. A certificate that was not yet valid when it was
    /// loaded may have become valid since.
    fn recheck_objection(&self) -> Option<String> {
        let material = self.material.read().clone();
        let earlier_objection = material.objection.read().clone()?;

        // If the files can't be loaded, the previous certificate stays in use, so its objection stays too.
        let Ok(fresh) = self.files.load() else { return Some(earlier_objection) };
        let objection = fresh.objection.into_inner();
        material.objection.write().clone_from(&objection);
        objection
    }

    /// Reads the files again, and uses them for new connections.
    pub fn reload(&self) -> Result<(), AccessError> {
        let stamps = self.files.stamps();
        let loaded = self.files.load();
        *self.last_stamps.write() = stamps;

        // Raise the node's condition about the files if loading failed, and clear the condition otherwise.
        let explain = |error| format!("can't use the new certificate; still using the previous one: {error}");
        Reason::FileUnusable.about("certificate").set(loaded.as_ref().err().map(explain), REPLACE);

        let material = Arc::new(loaded?);
        log_if_unusable(&material);
        *self.material.write() = material;
        self.generation.fetch_add(1, Ordering::AcqRel);
        Ok(())
    }

    /// Reloads the files whenever they change, until it is aborted.
    pub async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let tls = Arc::clone(&self);
            let has_reloaded = tokio::task::spawn_blocking(move || tls.reload_if_changed()).await;
            if has_reloaded.unwrap_or(false) {
                tracing::info!("reloaded the certificate; new connections use it");
            }
        }
    }

    /// Reloads the files if they have changed. Returns true only after a successful reload. The error of a failed
    /// reload is dropped, because `reload` reports it itself.
    fn reload_if_changed(&self) -> bool {
        let has_changed = self.files.stamps() != *self.last_stamps.read();
        has_changed && self.reload().is_ok()
    }
}

/// Logs an error if the certificate has expired, or if peers will reject it for another reason.
fn log_if_unusable(material: &Material) {
    let left_s = material.not_after_s - jiff::Timestamp::now().as_second();
    if left_s <= 0 {
        program::diagnosed!(
            "certificate",
            error,
            "the certificate has expired: clients and peers will reject it"
        );
    } else if let Some(why) = material.objection.read().as_deref() {
        program::diagnosed!("certificate", error, "{why}");
    }
}

impl Files {
    fn paths(&self) -> impl Iterator<Item = &Path> {
        [Some(self.cert.as_path()), Some(self.key.as_path()), self.ca.as_deref()].into_iter().flatten()
    }

    /// Returns a stamp for each file, or `None` for a file whose metadata can't be read.
    fn stamps(&self) -> Vec<Option<FileStamp>> {
        let stamp = |path: &Path| {
            let meta = std::fs::metadata(path).ok()?;
            Some((meta.modified().ok()?, meta.len()))
        };
        self.paths().map(stamp).collect()
    }

    /// Reads and checks the files, and builds the server and client configurations from them.
    fn load(&self) -> Result<Material, AccessError> {
        let chain = read_certificates("cert_path", &self.cert)?;
        let private_key = read_private_key("key_path", &self.key)?;
        let not_after_s = expiry_of(&chain[0]).map_err(|why| file_error("cert_path", &self.cert, why))?;
        let ca_certificates = match &self.ca {
            Some(path) => read_certificates("ca_path", path)?,
            None => Vec::new(),
        };

        let parsed_cas = parse_cas(&ca_certificates, &chain);
        let ids = key_ids_of(&chain, &ca_certificates, &parsed_cas);
        let first_ca_to_expire = first_ca_to_expire(&chain, &parsed_cas);

        let trust = match &self.ca {
            Some(path) => Trust::with_ca_file(path, ca_certificates)?,
            None => Trust::without_ca_file(&chain),
        };
        let objection = RwLock::new(self.objection_to(&chain, &trust));

        let server = server_config(chain.clone(), private_key.clone_key(), trust.caller_verifier)
            .map_err(|error| self.key_pair_error(error))?;
        let client =
            client_config(chain, private_key, trust.roots).map_err(|error| self.key_pair_error(error))?;
        Ok(Material { server, client, not_after_s, first_ca_to_expire, objection, ids })
    }

    /// Explains why rustls can't use the certificate together with the private key.
    fn key_pair_error(&self, error: rustls::Error) -> AccessError {
        let why = match error {
            rustls::Error::InconsistentKeys(_) => "it was issued for another key; give that one".to_owned(),
            other => other.to_string(),
        };
        file_error(
            "cert_path",
            &self.cert,
            format!("can't be used with the key {}: {why}", self.key.display()),
        )
    }

    /// Returns why a peer with the same `trust` would reject `chain`. A node without peers gets no objection.
    fn objection_to(&self, chain: &[CertificateDer<'static>], trust: &Trust) -> Option<String> {
        let host = self.host.as_deref()?;
        let error = verify_as_peer(chain, host, trust).err()?;
        Some(self.explain_rejection(&error, &chain[0], host))
    }

    /// Turns the error with which peers would reject the certificate into a message for the operator.
    fn explain_rejection(
        &self,
        error: &rustls::Error,
        certificate: &CertificateDer<'_>,
        host: &str,
    ) -> String {
        use rustls::Error::InvalidCertificate;

        let error_text = error.to_string();
        let why = match error {
            InvalidCertificate(CertificateError::UnknownIssuer) => self.explain_unknown_issuer(certificate),
            InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            ) => format!("they call this node {host}, and the certificate has no such name (subjectAltName)"),
            // rustls has no variant for this error of its certificate library, so only the text identifies it.
            _ if error_text.contains("CaUsedAsEndEntity") => {
                "it is an authority's own (CA:TRUE). Let that authority sign a certificate for each node"
                    .into()
            }
            _ => program::certificate_fault(&error_text).map_or(error_text, |fault| format!("it {fault}")),
        };

        format!("`cert_path` {}: other nodes will reject this certificate: {why}", self.cert.display())
    }

    /// Names the authority that signed `certificate`, and where peers would need that authority's own certificate.
    fn explain_unknown_issuer(&self, certificate: &CertificateDer<'_>) -> String {
        let issuer = x509_parser::parse_x509_certificate(certificate)
            .map_or_else(|e| e.to_string(), |(_, parsed)| parsed.issuer().to_string());

        match &self.ca {
            Some(ca) => {
                format!("`{issuer}` signed it, whose certificate is not in `ca_path` {}", ca.display())
            }
            None => format!(
                "they don't know its authority. Append the certificate of `{issuer}` to this file on every node, or name it in `ca_path`"
            ),
        }
    }
}

impl Trust {
    /// Trusts only the `certificates` that were read from `ca_path`, which is `path`.
    fn with_ca_file(path: &Path, certificates: Vec<CertificateDer<'static>>) -> Result<Trust, AccessError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates {
            roots.add(certificate).map_err(|e| file_error("ca_path", path, e.to_string()))?;
        }
        let roots = Arc::new(roots);

        // A caller may still connect without a certificate, because clients authenticate with tokens.
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), program::tls::provider())
            .allow_unauthenticated()
            .build()
            .map_err(|e| file_error("ca_path", path, e.to_string()))?;
        Ok(Trust { roots, caller_verifier: Some(verifier) })
    }

    /// Trusts the system's CAs, and the CAs in the node's own chain.
    fn without_ca_file(chain: &[CertificateDer<'static>]) -> Trust {
        let mut roots = system_roots();
        let own_roots = chain.iter().enumerate().filter(|(position, der)| can_be_root(*position, der));
        roots.add_parsable_certificates(own_roots.map(|(_, der)| der.clone()));
        Trust { roots: Arc::new(roots), caller_verifier: None }
    }
}

/// Builds the configuration for incoming connections.
fn server_config(
    chain: Vec<CertificateDer<'static>>,
    private_key: PrivateKeyDer<'static>,
    caller_verifier: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(program::tls::provider())
        .with_safe_default_protocol_versions()?;
    let builder = match caller_verifier {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_single_cert(chain, private_key)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Builds the configuration for outgoing connections.
fn client_config(
    chain: Vec<CertificateDer<'static>>,
    private_key: PrivateKeyDer<'static>,
    roots: Arc<RootCertStore>,
) -> Result<Arc<ClientConfig>, rustls::Error> {
    let mut config = ClientConfig::builder_with_provider(program::tls::provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, private_key)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// A CA certificate from `ca_path`.
struct ParsedCa {
    der: CertificateDer<'static>,
    subject: String,
    public_key_id: String,
    /// Whether this CA is an *issuer*, which means that it alone is enough to verify the node's chain.
    is_issuer: bool,
}

/// Parses the certificates from `ca_path`, and skips those that can't be parsed. `chain` is the node's own chain.
fn parse_cas(
    ca_certificates: &[CertificateDer<'static>],
    chain: &[CertificateDer<'static>],
) -> Vec<ParsedCa> {
    let mut cas = Vec::new();
    for der in ca_certificates {
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(der) else { continue };
        cas.push(ParsedCa {
            der: der.clone(),
            subject: parsed.subject().to_string(),
            public_key_id: key_id(parsed.public_key().raw),
            is_issuer: is_issuer_of(der, chain),
        });
    }
    cas
}

/// Returns the ids of the node's certificate, of the certificates in `ca_path`, and of the CAs' public keys.
fn key_ids_of(
    chain: &[CertificateDer<'static>],
    ca_certificates: &[CertificateDer<'static>],
    cas: &[ParsedCa],
) -> KeyIds {
    KeyIds {
        authorities: ca_certificates.iter().map(|der| key_id(der)).collect(),
        certificate: Some(key_id(&chain[0])),
        authority_keys: cas.iter().map(|ca| ca.public_key_id.clone()).collect(),
        issuer_keys: cas.iter().filter(|ca| ca.is_issuer).map(|ca| ca.public_key_id.clone()).collect(),
        ..KeyIds::default()
    }
}

/// Of the CAs that the node's certificate depends on, returns the CA that expires first.
fn first_ca_to_expire(chain: &[CertificateDer<'static>], cas: &[ParsedCa]) -> Option<Authority> {
    let issuers = Vec::from_iter(cas.iter().filter(|ca| ca.is_issuer));

    // While a CA's key is being replaced, `ca_path` may list two CAs with one name. Only one of them has signed this
    // node's certificate. `Authority::first_to_expire_in_chain` matches CAs by name, and takes the one that expires
    // last, which may be the wrong one. So leave out a CA that has an issuer's name but a different key.
    let mut certificates = chain.to_vec();
    for ca in cas {
        let has_issuer_key = issuers.iter().any(|issuer| issuer.public_key_id == ca.public_key_id);
        let has_issuer_name = issuers.iter().any(|issuer| issuer.subject == ca.subject);
        if has_issuer_key || !has_issuer_name {
            certificates.push(ca.der.clone());
        }
    }
    Authority::first_to_expire_in_chain(&certificates)
}

/// Whether a node that trusts only this CA would accept `chain` from a peer.
fn is_issuer_of(ca: &CertificateDer<'static>, chain: &[CertificateDer<'static>]) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates([ca.clone()]);
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), program::tls::provider()).build();
    verifier
        .is_ok_and(|verifier| verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()).is_ok())
}

/// Whether the certificate at this position of the node's chain can serve as a trust root. The node's own certificate
/// (position 0) can if it is self-signed. A later certificate can if it is a CA's.
fn can_be_root(position: usize, der: &CertificateDer<'_>) -> bool {
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(der) else { return false };
    if position == 0 { parsed.subject() == parsed.issuer() } else { parsed.is_ca() }
}

/// Verifies this node's chain as a peer with the same `trust` would. The peer checks it as the certificate of the
/// server `host`. If the peer verifies its callers, it also checks it as a client certificate.
fn verify_as_peer(chain: &[CertificateDer<'static>], host: &str, trust: &Trust) -> Result<(), rustls::Error> {
    if trust.roots.is_empty() {
        return Err(CertificateError::UnknownIssuer.into());
    }

    let name = ServerName::try_from(host).map_err(|e| rustls::Error::General(e.to_string()))?;
    let server_verifier =
        WebPkiServerVerifier::builder_with_provider(Arc::clone(&trust.roots), program::tls::provider())
            .build()
            .map_err(|e| rustls::Error::General(e.to_string()))?;
    server_verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now())?;

    if let Some(caller_verifier) = &trust.caller_verifier {
        caller_verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now())?;
    }
    Ok(())
}

fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// An error about the file at `path`. `config_key` is the key that names the file, such as `cert_path`.
fn file_error(config_key: &'static str, path: &Path, why: String) -> AccessError {
    AccessError::Secret { key: config_key, path: path.to_owned(), why }
}

fn read(config_key: &'static str, path: &Path) -> Result<Vec<u8>, AccessError> {
    program::input::read(path).map_err(|e| file_error(config_key, path, e.to_string()))
}

/// Reads the certificates in a PEM file. Fails if there is none.
fn read_certificates(
    config_key: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, AccessError> {
    let bytes = read(config_key, path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        _ => Err(file_error(config_key, path, pem::explain(&bytes, PemContent::Certificate))),
    }
}

fn read_private_key(config_key: &'static str, path: &Path) -> Result<PrivateKeyDer<'static>, AccessError> {
    let bytes = read(config_key, path)?;
    PrivateKeyDer::from_pem_slice(&bytes)
        .map_err(|_| file_error(config_key, path, pem::explain(&bytes, PemContent::PrivateKey)))
}

/// Returns when the certificate expires, as Unix time in seconds. Fails if it is not valid X.509 version 3.
fn expiry_of(certificate: &CertificateDer<'_>) -> Result<i64, String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate)
        .map_err(|e| format!("the first certificate can't be read: {e}"))?;
    if parsed.version() != x509_parser::x509::X509Version::V3 {
        return Err("is an X.509 version 1 certificate; issue it again with a subjectAltName (`openssl x509 -req -extfile`)".into());
    }
    Ok(parsed.validity().not_after.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// A key and its certificate, as PEM.
    fn pair(name: &str) -> (String, String) {
        let made = rcgen::generate_simple_self_signed(vec![name.to_owned()]).unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    fn tls(folder: &Path, ca: bool) -> Result<Option<Arc<Tls>>, AccessError> {
        let mut config = json!({
            "node_id": "n1", "host": "h", "data_dir": folder, "enable_tls": true,
            "cert_path": folder.join("cert.pem"), "key_path": folder.join("key.pem"),
        });
        if ca {
            config["ca_path"] = json!(folder.join("cert.pem"));
        }
        let Value::Object(config) = config else { panic!() };
        Tls::from_config(&Config::try_from(config).unwrap())
    }

    fn write(folder: &Path, pair: &(String, String)) {
        std::fs::write(folder.join("cert.pem"), &pair.0).unwrap();
        std::fs::write(folder.join("key.pem"), &pair.1).unwrap();
    }

    #[test]
    fn a_reload_takes_a_new_pair_and_refuses_a_bad_one() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), &pair("one"));
        let tls = tls(folder.path(), true).unwrap().unwrap();
        assert!(tls.not_after_s() > jiff::Timestamp::now().as_second());
        let first = tls.client();
        std::fs::write(folder.path().join("key.pem"), pair("other").1).unwrap();
        let error = tls.reload().unwrap_err().to_string();
        assert!(error.contains("can't be used with the key") && error.contains("for another key"), "{error}");
        assert!(Arc::ptr_eq(&first, &tls.client()) && tls.generation() == 0, "the old one stays");
        write(folder.path(), &pair("two"));
        tls.reload().unwrap();
        assert!(!Arc::ptr_eq(&first, &tls.client()) && tls.generation() == 1);
    }

    #[test]
    fn an_objection_outlasts_a_failed_reload() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), &pair("another-host"));
        let tls = tls(folder.path(), false).unwrap().unwrap();
        let objection = tls.objection().unwrap();

        std::fs::write(folder.path().join("key.pem"), "no pem").unwrap();
        assert!(tls.reload().is_err());
        assert_eq!(tls.recheck_objection(), Some(objection));

        write(folder.path(), &pair("h"));
        tls.reload().unwrap();
        assert_eq!(tls.recheck_objection(), None);
    }

    #[test]
    fn an_objection_that_has_ended_does_not_return_when_the_files_break() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), &pair("another-host"));
        let tls = tls(folder.path(), false).unwrap().unwrap();
        assert!(tls.objection().is_some());

        // The check passes without a reload, as it does when a certificate's first valid moment has come.
        write(folder.path(), &pair("h"));
        assert_eq!(tls.recheck_objection(), None);

        std::fs::write(folder.path().join("key.pem"), "no pem").unwrap();
        assert_eq!(tls.recheck_objection(), None);
    }

    /// An authority, and the certificate that it signs for a node of this name, as PEM.
    fn signed(name: &str, authority: &(rcgen::CertificateParams, rcgen::KeyPair)) -> (String, String) {
        let issuer = rcgen::Issuer::from_params(&authority.0, &authority.1);
        let key = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::new(vec![name.to_owned()]).unwrap();
        (params.signed_by(&key, &issuer).unwrap().pem(), key.serialize_pem())
    }

    async fn handshake(caller: &Tls, called: &Tls, name: &'static str) -> Result<bool, String> {
        let (near, far) = tokio::io::duplex(64 * 1024);
        let connector = tokio_rustls::TlsConnector::from(caller.client());
        let (near, far) = tokio::join!(
            connector.connect(ServerName::try_from(name).unwrap(), near),
            called.acceptor().accept(far)
        );
        near.map_err(|e| e.to_string())?;
        Ok(far.map_err(|e| e.to_string())?.get_ref().1.peer_certificates().is_some())
    }

    #[tokio::test]
    async fn an_authority_in_the_chain_vouches_for_the_nodes_that_are_called_and_for_no_caller() {
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, "Our own authority");
        let key = rcgen::KeyPair::generate().unwrap();
        let ca = params.self_signed(&key).unwrap().pem();
        let authority = (params, key);
        let node = |name: &str, chain: &str| {
            let folder = tempfile::tempdir().unwrap();
            let (cert, key) = signed(name, &authority);
            write(folder.path(), &(cert + chain, key));
            tls(folder.path(), false).unwrap().unwrap()
        };
        let (own, other, stranger) = (node("h", &ca), node("other", &ca), node("h", ""));
        assert_eq!(own.objection(), None);
        assert_eq!(handshake(&own, &other, "other").await, Ok(false), "the caller shows no certificate");
        assert!(handshake(&own, &other, "another").await.unwrap_err().contains("not valid for name"));
        assert!(handshake(&stranger, &other, "other").await.unwrap_err().contains("UnknownIssuer"));
        let objection = stranger.objection().unwrap();
        assert!(objection.contains("Append the certificate of `") && objection.contains("Our own authority"));
        assert!(other.objection().unwrap().contains("they call this node h"), "{:?}", other.objection());
    }

    #[tokio::test]
    async fn two_authorities_of_one_name_are_both_trusted_and_told_apart() {
        let authorities = [2090, 2095].map(|year| {
            let mut params = rcgen::CertificateParams::default();
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            params.distinguished_name.push(rcgen::DnType::CommonName, "nodes");
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            (params, rcgen::KeyPair::generate().unwrap())
        });
        let both =
            authorities.each_ref().map(|(params, key)| params.self_signed(key).unwrap().pem()).concat();
        let [old, new] = authorities.each_ref().map(|authority| {
            let folder = tempfile::tempdir().unwrap();
            write(folder.path(), &signed("h", authority));
            let [cert, key, ca] = ["cert.pem", "key.pem", "ca.pem"].map(|name| folder.path().join(name));
            std::fs::write(&ca, &both).unwrap();
            let config = json!({"node_id": "n1", "host": "h", "data_dir": "d", "enable_tls": true,
                "cert_path": cert, "key_path": key, "ca_path": ca});
            Tls::from_config(&serde_json::from_value(config).unwrap()).unwrap().unwrap()
        });
        assert_eq!(handshake(&old, &new, "h").await, Ok(true));
        assert_eq!(
            [old.key_ids().issuer_keys, new.key_ids().issuer_keys].concat(),
            old.key_ids().authority_keys
        );
        assert!(
            old.material.read().first_ca_to_expire.as_ref().unwrap()
                < new.material.read().first_ca_to_expire.as_ref().unwrap()
        );
    }

    #[test]
    fn an_authority_is_no_node() {
        let folder = tempfile::tempdir().unwrap();
        let mut params = rcgen::CertificateParams::new(vec!["h".to_owned()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let key = rcgen::KeyPair::generate().unwrap();
        write(folder.path(), &(params.self_signed(&key).unwrap().pem(), key.serialize_pem()));
        let objection = tls(folder.path(), false).unwrap().unwrap().objection().unwrap();
        assert!(objection.contains("Let that authority sign"), "{objection}");
        write(folder.path(), &pair("h"));
        assert_eq!(tls(folder.path(), false).unwrap().unwrap().objection(), None, "one that all nodes share");
    }

    #[test]
    fn what_is_missing_or_wrong_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let error = |ca| tls(folder.path(), ca).err().map(|e| e.to_string()).unwrap_or_default();
        assert!(error(false).contains("cert_path") && error(false).contains("cert.pem"), "{}", error(false));
        write(folder.path(), &("no pem".into(), "no pem".into()));
        assert!(error(false).contains("holds no certificate"), "{}", error(false));
        write(folder.path(), &(pair("one").0, "no pem".into()));
        assert!(error(false).contains("holds no private key"), "{}", error(false));
    }
}
