//! Creates the HTTP clients of all Holdfast programs, with their tokens and their trusted certificate authorities.
//!
//! Every client of the workspace starts from [`builder`], [`marked`] or [`Access::builder`]. These functions install
//! the crypto provider before TLS is set up, and load no certificates for a client of plain HTTP.
//!
//! An address is `host:port`, or `https://host:port` if the coordinators serve TLS. Either all nodes of a cluster serve
//! TLS or none does. So the client also uses the scheme of the given addresses for a leader that a response names.
//!
//! A request may pass through two kinds of proxy:
//!
//! - The *environment's proxy* is a forward proxy, named by variables such as `HTTPS_PROXY`.
//! - A *reverse proxy* stands in front of the coordinators, and may require a user and a password. These two are its
//!   *login*, and are written into the address: `https://user:password@host:port`.

use crate::proxy::Proxies;
use program::input::without_credentials;
use program::secrets::{Secrets, without_login};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, WebPkiServerVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, OtherError, RootCertStore,
    SignatureScheme,
};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The variable that holds a token.
pub const TOKEN_VARIABLE: &str = "HOLDFAST_TOKEN";
/// The variable that names a file with a token.
pub const TOKEN_FILE_VARIABLE: &str = "HOLDFAST_TOKEN_FILE";
/// The variable that names a file with the authorities to trust.
pub const CA_VARIABLE: &str = "HOLDFAST_CA";
/// How often the files with the token and the certificate authorities are read again.
const REREAD: Duration = Duration::from_secs(5);
/// The largest token that is read from a file.
const MAX_TOKEN_BYTES: u64 = 16 * 1024;
/// The shortest token on the later lines of a file.
const MIN_FURTHER_TOKEN_BYTES: usize = 32;

/// Why the credentials, the certificate authorities or the addresses can't be used.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// A file can't be read.
    #[error("{what} {path}: {source}{}", source.raw_os_error().map_or("", |_| "; check that it exists and that this user may read it"))]
    File {
        /// What the file is for.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// A file has invalid content.
    #[error("{what} {path}: {why}")]
    Content {
        /// What the file is for.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// The environment variable does not hold a valid token.
    #[error("{TOKEN_VARIABLE} is no token: {0}")]
    Variable(String),
    /// Some addresses are https, some are not.
    #[error("{secure} is https and {plain} is not: a cluster serves one or the other on all its nodes")]
    Mixed {
        /// One of the https addresses.
        secure: String,
        /// One of the plain http addresses.
        plain: String,
    },
    /// The client can't be made.
    #[error("the HTTP client can't be made: {0}")]
    Client(String),
}

/// Installs the crypto provider of all programs; the second call does nothing.
pub fn install_crypto() {
    program::tls::provider();
}

/// Like [`builder`], but every request carries the header [`api::BY_PROGRAM`]. That header tells the server that the
/// request is not from a web page, so the server accepts it under any host name.
pub fn marked() -> reqwest::ClientBuilder {
    use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
    let mark = (HeaderName::from_static(api::BY_PROGRAM), HeaderValue::from_static("1"));
    builder().default_headers(HeaderMap::from_iter([mark]))
}

/// Starts building a client that trusts no certificate, for plain HTTP. It uses the environment's proxy,
/// except for this machine.
#[allow(clippy::disallowed_methods)] // the one place that may
pub fn builder() -> reqwest::ClientBuilder {
    install_crypto();
    Proxies::from_environment().apply(reqwest::Client::builder().tls_certs_only(Vec::new()))
}

/// Returns a note to append to the error of a request to `url`. The note names the environment's proxy, and is empty if
/// the request used no proxy.
pub fn proxy_note(url: &str) -> String {
    Proxies::from_environment().hint(url)
}

/// A token and where it comes from.
#[derive(Debug, Clone)]
enum Token {
    Fixed(String),
    /// The tokens on the lines of a file. There is at least one.
    File(Arc<Reread<Vec<String>>>),
}

/// The parsed content of a file. The file is reread every [`REREAD`], so that renewing it needs no restart.
struct Reread<T> {
    path: PathBuf,
    /// Reads and parses the file.
    read: fn(&Path) -> Result<T, AccessError>,
    cache: Mutex<Cached<T>>,
}

/// The last valid content of a file.
struct Cached<T> {
    /// When the file was last read, whether or not its content was valid then.
    read_at: Instant,
    content: T,
}

impl<T: Clone> Reread<T> {
    fn new(path: &Path, read: fn(&Path) -> Result<T, AccessError>) -> Result<Arc<Self>, AccessError> {
        let cache = Mutex::new(Cached { read_at: Instant::now(), content: read(path)? });
        Ok(Arc::new(Reread { path: path.to_owned(), read, cache }))
    }

    /// Reads the file again if that is due, and returns its last valid content. While the file is unusable, a raised
    /// condition says so.
    fn refresh_and_get(&self) -> T {
        let mut cache = self.cache.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if cache.read_at.elapsed() >= REREAD {
            cache.read_at = Instant::now();
            let unusable = program::condition::Reason::FileUnusable.about(self.path.display());
            let failure = match (self.read)(&self.path) {
                Ok(content) => {
                    cache.content = content;
                    None
                }
                Err(error) => Some(format!("still using what the file held before: {error}")),
            };
            unusable.set(failure, "Put a valid file there. No restart is needed.");
        }
        cache.content.clone()
    }
}

impl<T> std::fmt::Debug for Reread<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Reread").field(&self.path).finish()
    }
}

/// The certificate authorities in a file. Each new connection is verified against the file's current content.
type Authorities = Reread<Trust>;

/// Verifies the certificates of servers against a set of authorities.
#[derive(Clone)]
struct Trust {
    verifier: Arc<WebPkiServerVerifier>,
    /// Whether the system's authorities are trusted too. If so, an unknown issuer is not blamed on the file, because
    /// the file may be meant only for other servers.
    includes_system: bool,
}

/// No authority in this file has signed the server's certificate. The message starts like those of the TLS library.
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid peer certificate: its certificate is signed by no authority in {}, so that file may be outdated (UnknownIssuer; if the authority was replaced, get the current file from whoever runs the cluster)",
    .0.display()
)]
struct ForeignAuthority(PathBuf);

/// Whether a request failed because no authority in this program's file has signed the server's certificate.
pub fn is_foreign_authority(error: &(dyn std::error::Error + 'static)) -> bool {
    matches!(tls_error(error), Some(rustls::Error::Other(OtherError(inner))) if inner.is::<ForeignAuthority>())
}

/// Whether a request failed because, by this host's clock, the server's certificate is not valid yet.
pub fn is_not_valid_yet(error: &(dyn std::error::Error + 'static)) -> bool {
    use CertificateError::{NotValidYet, NotValidYetContext};
    matches!(
        tls_error(error),
        Some(rustls::Error::InvalidCertificate(NotValidYet | NotValidYetContext { .. }))
    )
}

/// The hosts that the server's certificate was issued for, if a request failed because its own host is not among them.
pub fn certified_hosts(error: &(dyn std::error::Error + 'static)) -> Vec<String> {
    let Some(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext {
        presented, ..
    })) = tls_error(error)
    else {
        return Vec::new();
    };

    // The library gives each name in its debug form: `DnsName("a.example")` or `IpAddress(10.0.0.1)`.
    let host = |name: &String| Some(name.split_once('(')?.1.strip_suffix(')')?.trim_matches('"').to_owned());
    presented.iter().filter_map(host).collect()
}

/// Finds the TLS library's error among an error and its causes.
fn tls_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    if let Some(tls) = error.downcast_ref() {
        return Some(tls);
    }

    // The `source` of an IO error skips the error that it wraps.
    match error.downcast_ref::<std::io::Error>() {
        Some(io) => tls_error(io.get_ref()?),
        None => tls_error(error.source()?),
    }
}

impl ServerCertVerifier for Authorities {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let trust = self.refresh_and_get();
        match trust.verifier.verify_server_cert(certificate, chain, name, ocsp, now) {
            // `BadSignature` also means an unknown authority: if a new authority has the name of the old one, the
            // library takes the old one for the issuer, and then finds the signature wrong.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) if !trust.includes_system => {
                Err(rustls::Error::Other(OtherError(Arc::new(ForeignAuthority(self.path.clone())))))
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.refresh_and_get().verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.refresh_and_get().verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.refresh_and_get().verifier.supported_verify_schemes()
    }
}

/// The credentials that a program sends to a coordinator, and the authorities that it trusts. Cheap to clone.
#[derive(Clone, Default)]
pub struct Access {
    token: Option<Token>,
    /// The trusted certificate authorities. If `None`, the system's authorities are trusted.
    ca: Option<Arc<Authorities>>,
    /// Whether to connect directly even if the environment names a proxy.
    ignores_proxies: bool,
    /// The given addresses that contain a login, each as a URL with its user and password.
    logins: Arc<[reqwest::Url]>,
}

impl std::fmt::Debug for Access {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let token = self.token.is_some();
        let ca = self.ca.is_some();
        f.debug_struct("Access").field("token", &token).field("ca", &ca).finish()
    }
}

impl Access {
    /// Loads a token and the certificate authorities. `token_file` takes precedence over `token`. `ca` is a PEM file of
    /// authorities, which are trusted instead of the system's.
    pub fn load(
        token_file: Option<&Path>,
        token: Option<String>,
        ca: Option<&Path>,
    ) -> Result<Access, AccessError> {
        let token = match (token_file, token) {
            (Some(path), _) => {
                let token = Reread::new(path, read_tokens)?;
                program::private::warn_if_exposed("token_file", path);
                Some(Token::File(token))
            }
            (None, Some(text)) if !program::input::unquoted(&text).is_empty() => {
                let text = program::input::unquoted(&text).to_owned();
                check_token(&text).map_err(AccessError::Variable)?;
                Some(Token::Fixed(text))
            }
            _ => None,
        };

        let ca = ca.map(|path| Reread::new(path, read_ca)).transpose()?;
        Ok(Access { token, ca, ..Access::default() })
    }

    /// Like [`Access::load`], with the token from [`TOKEN_VARIABLE`] if there is no `token_file`.
    pub fn from_flags(token_file: Option<&Path>, ca: Option<&Path>) -> Result<Access, AccessError> {
        Access::load(token_file, std::env::var(TOKEN_VARIABLE).ok(), ca)
    }

    /// Remembers the logins (`user:password@`) in these addresses, which [`addresses`] removes. Each login is sent only
    /// to its own host and port.
    pub fn with_logins_of(self, given: &[String]) -> Access {
        let mut logins = Vec::new();
        for address in given.iter().flat_map(|text| program::input::list(text)) {
            if address.contains('@')
                && let Ok(url) = base_url(address)
                && let Ok(url) = url.parse::<reqwest::Url>()
            {
                logins.push(url);
            }
        }

        // The new logins come first, so they take precedence over earlier ones for the same host and port.
        logins.extend(self.logins.iter().cloned());
        Access { logins: logins.into(), ..self }
    }

    /// Adds the login that was given for the request's host and port.
    fn add_login(&self, request: reqwest::RequestBuilder) -> reqwest::RequestBuilder {
        let has_same_origin = |login: &&reqwest::Url| {
            // A `RequestBuilder` does not reveal its URL, so build a copy of the request to read it.
            let copy = request.try_clone().and_then(|copy| copy.build().ok());
            copy.is_some_and(|copy| copy.url().origin() == login.origin())
        };
        match self.logins.iter().find(has_same_origin).and_then(basic_login) {
            Some(login) => request.header(reqwest::header::AUTHORIZATION, format!("Basic {login}")),
            None => request,
        }
    }

    /// The token and all remembered logins. An error response may repeat them, so messages must hide them.
    pub fn secrets(&self) -> Secrets {
        let credentials = self.logins.iter().filter_map(basic_login).chain(self.token());
        credentials.fold(Secrets::default(), |all, value| all.with(&value))
    }

    /// Like [`Access::secrets`], but with the secrets in `url` itself in place of the remembered logins.
    pub fn secrets_sent_to(&self, url: &reqwest::Url) -> Secrets {
        let credentials = self.token().into_iter().chain(basic_login(url));
        credentials.fold(Secrets::of_url(url.as_str()), |all, value| all.with(&value))
    }

    /// Trusts the system's authorities as well as those in the file that was given as `ca`.
    pub fn with_system_authorities(self) -> Result<Access, AccessError> {
        let ca = self.ca.as_ref().map(|ca| Reread::new(&ca.path, read_ca_and_system)).transpose()?;
        Ok(Access { ca, ..self })
    }

    /// Makes clients connect directly, whatever proxy the environment names.
    pub fn without_proxy(self) -> Access {
        Access { ignores_proxies: true, ..self }
    }

    /// Like [`proxy_note`], but empty if this `Access` ignores proxies.
    pub(crate) fn proxy_note(&self, url: &str) -> String {
        if self.ignores_proxies { String::new() } else { proxy_note(url) }
    }

    /// Starts building a client. `secure` says whether it will use HTTPS.
    pub fn builder(&self, secure: bool) -> Result<reqwest::ClientBuilder, AccessError> {
        let builder = if self.ignores_proxies { marked().no_proxy() } else { marked() };
        if !secure {
            return Ok(builder);
        }
        Ok(builder.tls_backend_preconfigured(self.tls_trust()?.with_no_client_auth()))
    }

    /// Begins a TLS config that trusts this program's authorities. The caller adds a client certificate, or none.
    pub fn tls_trust(&self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, AccessError> {
        Ok(match &self.ca {
            Some(ca) => program::tls::client().dangerous().with_custom_certificate_verifier(ca.clone()),
            None => program::tls::client().with_root_certificates(system_roots()?),
        })
    }

    /// The current token.
    pub fn token(&self) -> Option<String> {
        self.accepted_tokens().into_iter().next()
    }

    /// The tokens that a server accepts, beginning with the current one. A file may list further tokens on its later
    /// lines, so that the server and its callers need not change over at the same moment.
    pub fn accepted_tokens(&self) -> Vec<String> {
        match &self.token {
            None => Vec::new(),
            Some(Token::Fixed(text)) => vec![text.clone()],
            Some(Token::File(file)) => file.refresh_and_get(),
        }
    }

    /// When the current token says that it expires, in Unix seconds. Its signature is not checked.
    pub fn token_expiry(&self) -> Option<i64> {
        self.claims()?["exp"].as_i64()
    }

    /// The only worker that the current token says it is valid for. Its signature is not checked.
    pub fn token_worker_id(&self) -> Option<String> {
        self.claims()?["worker_id"].as_str().map(str::to_owned)
    }

    /// Whether the current token is a service's, rather than a person's login. Its signature is not checked.
    pub fn has_service_token(&self) -> bool {
        self.token().is_some() && self.claims().is_none_or(|claims| claims["login"].is_null())
    }

    /// Decodes the token's payload, which is the second of the three parts of a JWT.
    fn claims(&self) -> Option<serde_json::Value> {
        use base64::Engine;
        let claims =
            base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(self.token()?.split('.').nth(1)?).ok()?;
        serde_json::from_slice(&claims).ok()
    }

    /// Adds the reverse proxy's login and the token to a request, if there are any.
    pub fn authorize(&self, request: reqwest::RequestBuilder) -> reqwest::RequestBuilder {
        let request = self.add_login(request);
        match self.token() {
            Some(token) => request.bearer_auth(token),
            None => request,
        }
    }
}

/// A URL's user and password as basic authentication sends them.
fn basic_login(url: &reqwest::Url) -> Option<String> {
    use base64::Engine;
    let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    (login != ":").then(|| base64::engine::general_purpose::STANDARD.encode(program::percent_decode(&login)))
}

/// Returns `host:port` of every address, and whether the addresses are https. Logins are removed, because messages show
/// the addresses.
pub fn addresses(given: impl IntoIterator<Item = String>) -> Result<(Vec<String>, bool), AccessError> {
    let given: Vec<String> = given.into_iter().collect();
    let mut hosts = Vec::new();
    // The first host with each scheme. The error names both if the schemes are mixed.
    let mut first_plain: Option<String> = None;
    let mut first_secure: Option<String> = None;

    for address in given.iter().flat_map(|text| program::input::list(text)) {
        let address = without_login(trimmed(address));
        if address.is_empty() {
            continue;
        }
        if let Some(host) = address.strip_prefix("https://") {
            first_secure.get_or_insert_with(|| host.to_owned());
            hosts.push(host.to_owned());
        } else {
            let host = address.strip_prefix("http://").unwrap_or(&address);
            first_plain.get_or_insert_with(|| host.to_owned());
            hosts.push(host.to_owned());
        }
    }

    if let (Some(plain), Some(secure)) = (&first_plain, &first_secure) {
        return Err(AccessError::Mixed {
            secure: without_credentials(secure),
            plain: without_credentials(plain),
        });
    }
    Ok((hosts, first_secure.is_some()))
}

/// Removes white space, quotes and trailing slashes. Quotes may be unpaired: splitting `"a,b"` gives `"a` and `b"`.
fn trimmed(address: &str) -> &str {
    address.trim().trim_matches(['"', '\'']).trim_end_matches('/')
}

/// Turns an address into the URL of a service, without a slash at the end, or explains what is wrong with the address.
/// The scheme and the port are optional, and the address may include a reverse proxy's login or path.
pub fn base_url(address: &str) -> Result<String, String> {
    let address = trimmed(address);
    let (scheme, rest) = address.split_once("://").unwrap_or(("http", address));
    let is_http = ["http", "https"].contains(&scheme.to_ascii_lowercase().as_str());
    let url = format!("{scheme}://{rest}");
    if is_http && !rest.contains("://") && has_usable_host_and_port(&url) {
        return Ok(url);
    }

    let why = api::name::fault_of_address(if is_http { rest } else { address })
        .unwrap_or("the host is not a valid IP address");
    let shown = api::name::one_line(&without_credentials(address), 100);
    Err(format!("{shown:?} is not host:port or https://host:port: {why}"))
}

/// Whether `url` is a valid URL with a host and a port to which a client could connect.
fn has_usable_host_and_port(url: &str) -> bool {
    // The URL parser allows these characters in a host. But they point to a mistake, such as a list (`a,b`), an
    // assignment (`HOST=a`) or a variable that was not expanded (`${HOST}`).
    const NOT_IN_A_HOST: [char; 5] = [';', ',', '=', '$', '{'];

    let Ok(url) = reqwest::Url::parse(url) else { return false };
    url.port() != Some(0) && url.host_str().is_some_and(|host| !host.contains(NOT_IN_A_HOST))
}

/// `http` or `https`.
pub const fn scheme(secure: bool) -> &'static str {
    if secure { "https" } else { "http" }
}

fn read_tokens(path: &Path) -> Result<Vec<String>, AccessError> {
    const WHAT: &str = "token file";
    let failed = |source| AccessError::File { what: WHAT, path: path.to_owned(), source };
    let invalid = |why| AccessError::Content { what: WHAT, path: path.to_owned(), why };
    let text = program::input::read_text(path).map_err(failed)?;

    let mut tokens = Vec::new();
    for token in text.trim().split('\n').map(program::input::unquoted) {
        check_token(token).map_err(invalid)?;
        // Each line of a token that an editor has wrapped would pass for a token, and the shortest is easy to guess.
        if !tokens.is_empty() && token.len() < MIN_FURTHER_TOKEN_BYTES {
            return Err(invalid(format!("a later line is shorter than {MIN_FURTHER_TOKEN_BYTES} bytes")));
        }
        tokens.push(token.to_owned());
    }
    Ok(tokens)
}

/// Checks that the text has the form of a token. The error explains why it does not.
fn check_token(token: &str) -> Result<(), String> {
    if token.is_empty() {
        return Err("it is empty".into());
    }
    if token.len() as u64 > MAX_TOKEN_BYTES {
        return Err(format!("it is longer than {MAX_TOKEN_BYTES} bytes"));
    }
    if !token.bytes().all(|b| b.is_ascii_graphic()) {
        return Err("it holds spaces or characters that no token has".into());
    }
    Ok(())
}

fn read_ca(path: &Path) -> Result<Trust, AccessError> {
    Ok(Trust { verifier: read_ca_with(path, Vec::new())?, includes_system: false })
}

fn read_ca_and_system(path: &Path) -> Result<Trust, AccessError> {
    let verifier = read_ca_with(path, rustls_native_certs::load_native_certs().certs)?;
    Ok(Trust { verifier, includes_system: true })
}

/// Creates a verifier that trusts the authorities in the PEM file at `path`, and also `others`.
fn read_ca_with(
    path: &Path,
    others: Vec<CertificateDer<'static>>,
) -> Result<Arc<WebPkiServerVerifier>, AccessError> {
    const WHAT: &str = "certificate authority";
    let failed = |source| AccessError::File { what: WHAT, path: path.to_owned(), source };
    let invalid = |why: String| AccessError::Content { what: WHAT, path: path.to_owned(), why };
    let pem = program::input::read(path).map_err(failed)?;
    let unreadable = || invalid(program::pem::explain(&pem, program::pem::PemContent::Certificate));

    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        let certificate = certificate.map_err(|_| unreadable())?;
        roots.add(certificate).map_err(|e| invalid(e.to_string()))?;
    }
    if roots.is_empty() {
        return Err(unreadable());
    }

    roots.add_parsable_certificates(others);
    let provider = program::tls::provider();
    let built = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
    built.map_err(|e| invalid(e.to_string()))
}

/// Loads the system's certificate authorities. Fails if there are none.
fn system_roots() -> Result<RootCertStore, AccessError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        return Err(AccessError::Client(
            "this system has no certificate authorities to trust; name one with --ca".into(),
        ));
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(list: &[&str]) -> Result<(Vec<String>, bool), AccessError> {
        addresses(list.iter().map(|a| (*a).to_owned()))
    }

    #[test]
    fn the_scheme_holds_for_the_whole_cluster() {
        assert_eq!(of(&["a:1", " http://b:2/", ""]).unwrap(), (vec!["a:1".into(), "b:2".into()], false));
        assert_eq!(of(&["https://a:1", "https://b:2"]).unwrap(), (vec!["a:1".into(), "b:2".into()], true));
        let error = of(&["https://a:1", "b:2"]).unwrap_err().to_string();
        assert!(error.contains("a:1 is https and b:2 is not"), "{error}");
    }

    #[test]
    fn a_token_comes_from_a_file_or_as_it_is() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "aaa.bbb.ccc\n").unwrap();
        let access = Access::load(Some(file.path()), Some("other".into()), None).unwrap();
        assert_eq!(access.token().as_deref(), Some("aaa.bbb.ccc"));
        assert!(!format!("{access:?}").contains("aaa"), "a token must not show");
        let access = Access::load(None, Some(" x.y.z ".into()), None).unwrap();
        assert_eq!(access.token().as_deref(), Some("x.y.z"));
        assert_eq!(Access::load(None, Some(" ".into()), None).unwrap().token(), None);
    }

    #[test]
    fn the_first_token_of_a_file_is_sent_and_all_are_accepted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let [used, other] = ["a", "b"].map(|letter| letter.repeat(32));
        std::fs::write(file.path(), format!("{used}\r\n{other}\n")).unwrap();

        let access = Access::load(Some(file.path()), None, None).unwrap();
        assert_eq!(access.token().as_ref(), Some(&used));
        assert_eq!(access.accepted_tokens(), [used, other]);
    }

    #[test]
    fn a_renewed_authority_is_trusted_without_a_restart() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let made = |_| rcgen::generate_simple_self_signed(vec!["node-1".to_owned()]).unwrap().cert;
        let [old, new] = [0, 1].map(made);
        std::fs::write(file.path(), old.pem()).unwrap();
        let authorities = Reread::new(file.path(), read_ca).unwrap();
        let trusts = |certificate: &rcgen::Certificate| {
            let name = "node-1".try_into().unwrap();
            authorities.verify_server_cert(certificate.der(), &[], &name, &[], UnixTime::now()).is_ok()
        };
        assert!(trusts(&old) && !trusts(&new));
        for renewed in [new.pem(), "half of a fi".into()] {
            std::fs::write(file.path(), renewed).unwrap();
            authorities.cache.lock().unwrap().read_at -= REREAD;
            assert!(trusts(&new) && !trusts(&old));
        }
    }

    #[test]
    fn what_is_no_token_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in ["", "two words", "ünicode", "wrapped\nline"] {
            std::fs::write(file.path(), text).unwrap();
            assert!(Access::load(Some(file.path()), None, None).is_err(), "{text:?}");
        }
        std::fs::write(file.path(), "x".repeat(20_000)).unwrap();
        assert!(Access::load(Some(file.path()), None, None).is_err());
        let missing = Access::load(Some(Path::new("/nowhere/token")), None, None).unwrap_err().to_string();
        assert!(missing.contains("/nowhere/token"), "{missing}");
        std::fs::write(file.path(), "no pem").unwrap();
        let error = Access::load(None, None, Some(file.path())).unwrap_err().to_string();
        assert!(error.contains("certificate"), "{error}");
    }

    #[test]
    fn an_address_that_can_never_work_is_refused_with_the_reason() {
        for (address, why) in [
            ("::1:13000", "brackets"),
            ("tcp://a:1", "scheme"),
            ("a:70000", "65535"),
            ("n1=a:1", "host"),
            ("${HOST}:1", "host"),
            ("10.0.0.256:1", "IP address"),
        ] {
            let error = crate::Client::new([address.to_owned()]).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        for (address, url) in [
            ("\"a:1/\r", "http://a:1"),
            ("[::1]:1", "http://[::1]:1"),
            ("https://u:p@a/b", "https://u:p@a/b"),
        ] {
            assert_eq!(base_url(address).unwrap(), url);
        }
    }

    #[test]
    fn the_dates_of_a_certificate_are_given_as_dates() {
        use rustls::CertificateError::*;
        let time = UnixTime::since_unix_epoch(Duration::from_secs(86_400));
        for (error, said) in [
            (ExpiredContext { time, not_after: time }, "expired on 1970-01-02 00:00 UTC; renew it"),
            (NotValidYetContext { time, not_before: time }, "is not valid before 1970-01-02"),
            (UnknownIssuer, "is not accepted: UnknownIssuer"),
        ] {
            let error = rustls::Error::from(error);
            for text in [error.to_string(), program::error_chain(&error)] {
                assert!(program::certificate_fault(&text).unwrap().starts_with(said), "{text}");
            }
        }
    }

    #[test]
    fn a_certificate_for_another_host_names_its_hosts() {
        let refusal = rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            expected: ServerName::try_from("a.example").unwrap(),
            presented: vec![r#"DnsName("b.example")"#.into(), "IpAddress(10.0.0.2)".into()],
        });
        assert_eq!(certified_hosts(&std::io::Error::other(refusal)), ["b.example", "10.0.0.2"]);
    }
}
