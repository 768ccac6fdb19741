//! Who may view the pages: users with passwords, sessions in a cookie, a token for programs, and TLS.
//!
//! These logins grant only the right to view. To act, a user logs in to the cluster ([`crate::actions`]). If
//! `enable_auth` is set, everything but the login page and its style needs a login. Otherwise any client that
//! reaches the port may view, and the monitor says so when it starts.
//!
//! Invariants:
//! - Passwords are verified with argon2id, and the attempts are rate-limited ([`listener::passwords`]).
//! - A session's secret is 256 random bits, of which the monitor keeps only a hash, and only in memory. Sessions are
//!   limited in number and in age.
//! - A request is refused if it comes from a page of another origin, or if it asks for a host name that is not the
//!   monitor's, as in DNS rebinding ([`listener::guard`]).

mod command_logins;
pub mod guard;
mod public_url;

pub use public_url::PublicUrl;

use api::AccessRole;
use api::access::LoggedIn;
use axum::http::{Request, header};
use client::http::Access;
use command_logins::CommandLogins;
use listener::names::Names;
use listener::passwords::{self, LoginError, Passwords};
use parking_lot::Mutex;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// The cookie of a session.
pub const COOKIE: &str = "holdfast_session";
/// How long a session lasts after its last use.
const IDLE_TIMEOUT: Duration = Duration::from_secs(12 * 3_600);
/// The maximum age of a session, however often it is used.
const MAX_SESSION_AGE: Duration = Duration::from_secs(7 * 86_400);
/// The most sessions at once. The least recently used one is evicted first.
const MAX_SESSIONS: usize = 1_000;
const MAX_USERS: usize = 1_000;
/// The allowed length of the token for programs.
const TOKEN_BYTES: std::ops::RangeInclusive<usize> = 16..=4_096;

/// A user in the config file. The format is the same as in the coordinator's config.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuthUser {
    pub username: String,
    /// What `coordinator hash-password` printed.
    pub password_hash: String,
    /// Admin, operator or viewer. The monitor gives all three the same right, which is to view the pages.
    #[serde(default)]
    pub role: Option<AccessRole>,
}

/// The access settings of the config.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessConfig {
    /// Whether viewers must log in.
    pub enable_auth: bool,
    /// Who may log in.
    pub auth_users: Vec<AuthUser>,
    /// File with a token that programs show (`Authorization: Bearer …`).
    pub access_token_file: Option<PathBuf>,
    /// Whether pages are served by TLS.
    pub enable_tls: bool,
    /// The PEM file with the certificate and any intermediate certificates.
    pub cert_path: Option<PathBuf>,
    pub key_path: Option<PathBuf>,
    /// Names under which this monitor is reached, beside IP addresses, `localhost` and the name of this
    /// machine.
    pub host_names: Vec<String>,
    /// The address under which browsers reach this monitor through a reverse proxy.
    pub public_url: Option<PublicUrl>,
}

impl AccessConfig {
    /// Every fault in these settings, as the config key and the reason.
    pub fn faults(&self) -> Vec<(&'static str, String)> {
        let mut faults = Vec::new();
        if self.enable_tls {
            for (key, path) in [("cert_path", &self.cert_path), ("key_path", &self.key_path)] {
                if path.is_none() {
                    faults.push((key, "is required with `enable_tls`".to_owned()));
                }
            }
        }

        if self.enable_auth && self.auth_users.is_empty() && self.access_token_file.is_none() {
            let why = "names no user, so no one could log in; name users here, or set `access_token_file`";
            faults.push(("auth_users", why.to_owned()));
        }
        if self.auth_users.len() > MAX_USERS {
            faults.push(("auth_users", format!("{} users, at most {MAX_USERS}", self.auth_users.len())));
        }

        let mut names = BTreeSet::new();
        for user in &self.auth_users {
            let fault = if user.username.is_empty() {
                Some("has a user without a name".to_owned())
            } else if !names.insert(&user.username) {
                Some(format!("names `{}` twice", user.username))
            } else if matches!(user.role, Some(AccessRole::Worker | AccessRole::Node)) {
                Some(format!(
                    "`{}`: workers and nodes don't look; give admin, operator or viewer",
                    user.username
                ))
            } else if !passwords::is_hash(&user.password_hash) {
                let why = "`password_hash` is no argon2id hash; `coordinator hash-password` makes one";
                Some(format!("`{}`: {why}", user.username))
            } else {
                None
            };
            faults.extend(fault.map(|why| ("auth_users", why)));
        }
        faults
    }
}

/// Why access can't be set up.
#[derive(Debug, thiserror::Error)]
pub enum GateError {
    /// A file can't be used.
    #[error("`{key}` {path}: {why}")]
    File {
        /// The key of the config.
        key: &'static str,
        path: PathBuf,
        why: String,
    },
    /// The system gives no random bytes.
    #[error("the system gives no random bytes: {0}")]
    Random(String),
}

/// A browser's login.
struct Session {
    began_at: Instant,
    last_used_at: Instant,
    /// Fires when the session is gone.
    ended: CancellationToken,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

/// Decides who may view the pages.
pub struct Gate {
    /// Whether viewing needs no login.
    is_open: bool,
    /// Whether cookies get the attribute `Secure`.
    secure: bool,
    passwords: Passwords,
    /// The token of `access_token_file`, with which programs authenticate.
    program_access: Access,
    /// Issues and checks the tokens that users get from `holdfast login`.
    command_logins: CommandLogins,
    /// The sessions, by the hash of their secret.
    sessions: Mutex<HashMap<[u8; 32], Session>>,
    /// The host names that a request may ask for.
    own_names: Names,
    public_url: Option<PublicUrl>,
}

impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gate").field("is_open", &self.is_open).finish_non_exhaustive()
    }
}

impl Gate {
    /// Creates a gate from the config, and reads the token file.
    pub fn new(config: &AccessConfig) -> Result<Gate, GateError> {
        let program_access = match &config.access_token_file {
            Some(path) => load_token_file(path)?,
            None => Access::default(),
        };
        // `holdfast login` gets signed tokens from the monitor. The secret for signing them is the token in
        // `access_token_file`, or a random one if there is no such file.
        let login_secret = program_access.token().map_or_else(new_secret, Ok).map_err(GateError::Random)?;

        let users = config.auth_users.iter();
        let users = users.map(|user| (user.username.clone(), user.password_hash.clone()));
        Ok(Gate {
            is_open: !config.enable_auth,
            secure: config.enable_tls,
            passwords: Passwords::new(users),
            program_access,
            command_logins: CommandLogins::new(&login_secret, &config.auth_users),
            sessions: Mutex::default(),
            own_names: Names::new(&config.host_names),
            public_url: config.public_url.clone(),
        })
    }

    /// A gate that needs no login.
    pub fn open() -> Result<Gate, GateError> {
        Gate::new(&AccessConfig::default())
    }

    /// Whether viewing needs no login.
    pub const fn is_open(&self) -> bool {
        self.is_open
    }

    pub const fn public_url(&self) -> Option<&PublicUrl> {
        self.public_url.as_ref()
    }

    /// Refuses a request whose `Host` is not a name of this monitor, or that comes from a page of another origin.
    pub fn check_source<B>(&self, request: &Request<B>) -> Result<(), api::Problem> {
        let is_own_name =
            |name: &str| self.public_url().is_some_and(|url| url.is_host(name)) || self.own_names.has(name);
        let origin = request.headers().get(header::ORIGIN).and_then(|origin| origin.to_str().ok());
        let is_public_origin =
            self.public_url().zip(origin).is_some_and(|(url, origin)| url.is_origin(origin));

        if is_public_origin {
            // A proxy may change the `Host`, so the public origin need not match it.
            listener::guard::check_host(request.headers(), is_own_name)
        } else {
            listener::guard::check_source(request, is_own_name)
        }
    }

    /// Whether this session or token may view the pages.
    pub fn admits(&self, session: Option<&str>, bearer: Option<&str>) -> bool {
        self.is_open
            || bearer.is_some_and(|token| self.is_program_token(token))
            || bearer.is_some_and(|token| self.command_logins.admits(token))
            || session.is_some_and(|secret| self.renew_session(secret))
    }

    /// Whether `token` is one of the tokens in `access_token_file`.
    fn is_program_token(&self, token: &str) -> bool {
        // Hashes are compared, so the time that the comparison takes reveals nothing about the token.
        self.program_access.accepted_tokens().iter().any(|expected| digest(expected) == digest(token))
    }

    /// Restarts the idle timeout of the session with this secret. Returns false if there is no such session, or if it
    /// has expired. An expired session is removed.
    fn renew_session(&self, secret: &str) -> bool {
        let mut sessions = self.sessions.lock();
        let key = digest(secret);
        let Some(session) = sessions.get_mut(&key) else { return false };
        if session.last_used_at.elapsed() > IDLE_TIMEOUT || session.began_at.elapsed() > MAX_SESSION_AGE {
            sessions.remove(&key);
            return false;
        }
        session.last_used_at = Instant::now();
        true
    }

    /// Waits until this session ends: it is logged out, is evicted by newer sessions, or reaches its maximum age. Never
    /// returns if there is no such session, as when no login is needed.
    ///
    /// An event stream ends with this future. The future does not watch the idle timeout, so that a wall display, which
    /// sends no further requests, keeps its stream.
    pub fn session_over(&self, session: Option<&str>) -> impl Future<Output = ()> + Send + use<> {
        let sessions = self.sessions.lock();
        let found = session.and_then(|secret| sessions.get(&digest(secret)));
        let end = found.map(|session| (session.ended.clone(), session.began_at + MAX_SESSION_AGE));
        async move {
            match end {
                Some((ended, limit)) => {
                    tokio::select! {
                        () = ended.cancelled() => {}
                        () = tokio::time::sleep_until(limit.into()) => {}
                    }
                }
                None => std::future::pending().await,
            }
        }
    }

    /// Checks a password sent from the address `from`. Returns the cookie of a new session, or a sentence that
    /// says why the login failed.
    pub async fn log_in(&self, username: &str, password: String, from: IpAddr) -> Result<String, String> {
        self.passwords.check(username, password, from).await.map_err(|error| match error {
            LoginError::Wrong => "The name or the password is wrong.".to_owned(),
            LoginError::Paused { wait } => {
                format!("Too many failed logins; try again in {} s.", wait.as_secs().max(1))
            }
            LoginError::Busy => "Too many logins at once; try again.".to_owned(),
        })?;

        let secret = new_secret()?;
        let mut sessions = self.sessions.lock();
        if sessions.len() >= MAX_SESSIONS {
            let oldest = sessions.iter().min_by_key(|(_, session)| session.last_used_at).map(|(key, _)| *key);
            if let Some(key) = oldest {
                sessions.remove(&key);
            }
        }

        let now = Instant::now();
        sessions.insert(
            digest(&secret),
            Session { began_at: now, last_used_at: now, ended: CancellationToken::new() },
        );
        Ok(self.cookie(COOKIE, &secret, MAX_SESSION_AGE.as_secs()))
    }

    /// Checks a password sent from the address `from`, and returns a token for that user's commands.
    pub async fn log_in_command(
        &self,
        username: &str,
        password: String,
        from: IpAddr,
    ) -> Result<LoggedIn, LoginError> {
        self.passwords.check(username, password, from).await?;
        self.command_logins.issue(username).ok_or(LoginError::Wrong)
    }

    /// Ends a session, and returns the `Set-Cookie` value that deletes its cookie.
    pub fn log_out(&self, session: Option<&str>) -> String {
        if let Some(secret) = session {
            self.sessions.lock().remove(&digest(secret));
        }
        self.cookie(COOKIE, "", 0)
    }

    /// The `Set-Cookie` value for a cookie that lasts `seconds`.
    pub(crate) fn cookie(&self, name: &str, value: &str, seconds: u64) -> String {
        let secure = if self.secure { "; Secure" } else { "" };
        format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}")
    }
}

/// Loads the token for programs from `access_token_file`, after checking the token's length.
fn load_token_file(path: &Path) -> Result<Access, GateError> {
    let failed = |why: String| GateError::File { key: "access_token_file", path: path.to_owned(), why };
    let text = program::input::read_text(path).map_err(|e| failed(e.to_string()))?;
    let token = text.trim().lines().next().unwrap_or_default();
    if !TOKEN_BYTES.contains(&token.len()) {
        return Err(failed(format!(
            "holds {} bytes; a token has {} to {}: `openssl rand -hex 32` makes one",
            token.len(),
            TOKEN_BYTES.start(),
            TOKEN_BYTES.end()
        )));
    }
    Access::load(Some(path), None, None).map_err(|e| failed(e.to_string()))
}

/// Makes a random secret of 256 bits, in hex.
pub(crate) fn new_secret() -> Result<String, String> {
    let mut random = [0_u8; 32];
    getrandom::fill(&mut random).map_err(|e| format!("No session can be made: {e}"))?;
    Ok(random.iter().map(|byte| format!("{byte:02x}")).collect())
}

pub(crate) fn digest(text: &str) -> [u8; 32] {
    Sha256::digest(text.as_bytes()).into()
}

/// The session's secret in a `Cookie` header.
pub fn session_of(cookies: &str) -> Option<&str> {
    cookie_of(COOKIE, cookies)
}

/// The value of the cookie `wanted` in a `Cookie` header. An empty value counts as none.
pub(crate) fn cookie_of<'a>(wanted: &str, cookies: &'a str) -> Option<&'a str> {
    let mut pairs = cookies.split(';').filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(name, _)| *name == wanted).map(|(_, value)| value).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    /// A hash of "right" that costs little to verify.
    const RIGHT: &str = "$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$P3OLBQw3O3GiY9hpX8wpK8qO6gQccIdDXnlkdzKceqU";

    fn config() -> AccessConfig {
        let user =
            AuthUser { username: "ann".into(), password_hash: RIGHT.into(), role: Some(AccessRole::Viewer) };
        AccessConfig { enable_auth: true, auth_users: vec![user], ..AccessConfig::default() }
    }

    #[tokio::test]
    async fn a_session_begins_with_a_password_and_ends_with_a_logout() {
        let gate = Gate::new(&config()).unwrap();
        assert!(!gate.admits(None, None) && !gate.admits(Some(""), Some("")));
        let wrong = gate.log_in("ann", "wrong".into(), HERE).await.unwrap_err();
        assert_eq!(wrong, "The name or the password is wrong.");
        let cookie = gate.log_in("ann", "right".into(), HERE).await.unwrap();
        assert!(cookie.ends_with("; HttpOnly; SameSite=Strict"), "{cookie}");
        let session = session_of(cookie.split(';').next().unwrap()).unwrap().to_owned();
        assert_eq!(session.len(), 64);
        assert!(gate.admits(Some(&session), None));
        assert!(!gate.admits(None, Some(&session)), "a session is no token");
        assert!(gate.log_out(Some(&session)).contains("Max-Age=0"));
        assert!(!gate.admits(Some(&session), None));
        let secure = AccessConfig { enable_tls: true, ..config() };
        let cookie = Gate::new(&secure).unwrap().log_in("ann", "right".into(), HERE).await.unwrap();
        assert!(cookie.ends_with("; Secure"), "{cookie}");
    }

    #[tokio::test]
    async fn what_a_session_opened_ends_with_it() {
        let gate = Gate::new(&config()).unwrap();
        let mut shown = Vec::new();
        for _ in 0..2 {
            let cookie = gate.log_in("ann", "right".into(), HERE).await.unwrap();
            shown.push(session_of(cookie.split(';').next().unwrap()).unwrap().to_owned());
        }
        let over = gate.session_over(Some(&shown[0]));
        let other = gate.session_over(Some(&shown[1]));
        let open = gate.session_over(None);
        tokio::pin!(over, other, open);
        assert!(over.as_mut().now_or_never().is_none());
        gate.log_out(Some(&shown[0]));
        assert!(over.as_mut().now_or_never().is_some());
        assert!(other.now_or_never().is_none() && open.now_or_never().is_none());
    }

    #[test]
    fn programs_show_a_token() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = Some(file.path().to_owned());
        let config = AccessConfig { enable_auth: true, access_token_file: path, ..AccessConfig::default() };
        assert!(Gate::new(&config).unwrap_err().to_string().contains("holds 0 bytes"));
        std::fs::write(file.path(), "0123456789abcdef\n").unwrap();
        let gate = Gate::new(&config).unwrap();
        assert!(gate.admits(None, Some("0123456789abcdef")));
        assert!(!gate.admits(None, Some("0123456789abcdeg")) && !gate.admits(None, None));
        assert!(Gate::open().unwrap().admits(None, None));
    }

    #[test]
    fn what_can_not_work_is_named() {
        assert!(config().faults().is_empty());
        let keys = |config: AccessConfig| config.faults().into_iter().map(|(key, _)| key).collect::<Vec<_>>();
        let nobody = AccessConfig { enable_auth: true, enable_tls: true, ..AccessConfig::default() };
        assert_eq!(keys(nobody), ["cert_path", "key_path", "auth_users"]);
        let mut twice = config();
        twice.auth_users.push(twice.auth_users[0].clone());
        assert_eq!(keys(twice), ["auth_users"]);
        let mut plain = config();
        plain.auth_users[0].password_hash = "right".into();
        assert!(plain.faults()[0].1.contains("hash-password"));
        let mut worker = config();
        worker.auth_users[0].role = Some(AccessRole::Worker);
        assert_eq!(keys(worker), ["auth_users"]);
    }

    #[test]
    fn the_cookie_is_found_among_others() {
        assert_eq!(session_of("a=b; holdfast_session=xyz; c=d"), Some("xyz"));
        assert_eq!(session_of("xholdfast_session=xyz"), None);
        assert_eq!(session_of("holdfast_session="), None);
    }
}
