//! Checks the config keys for authentication and TLS, and reads the secrets that they name.
//!
//! A secret may be in the config, in the environment or in a file. A file is recommended, and is used if both are set.
//! [`check`] is part of the config's validation, and works even if the files are missing. [`Settings::read`] needs the
//! files, and runs when the node starts.

use crate::findings::Findings;
use crate::keyring::Keyring;
use crate::{AuthUser, Config};
use api::access::Role;
use listener::passwords::is_hash;
use std::path::Path;

/// A shorter secret is refused.
pub const MIN_SECRET_BYTES: usize = 16;
/// A shorter secret causes a warning.
pub const GOOD_SECRET_BYTES: usize = 32;
/// The maximum length of `auth_users`.
pub const MAX_USERS: usize = 1000;
/// The placeholder for a secret in the operator guide. It is refused, because everybody knows it.
const EXAMPLE_SECRET: &str = "your-strong-secret-here";

/// Why access can't be set up.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// A secret can't be read.
    #[error("`{key}` {path}: {why}")]
    Secret {
        /// The key that names the file.
        key: &'static str,
        /// The file.
        path: std::path::PathBuf,
        /// What is wrong with the file.
        why: String,
    },
    /// A key has an invalid value.
    #[error("`{key}`: {why}")]
    Setting {
        /// The key.
        key: &'static str,
        /// What is wrong with the value.
        why: String,
    },
    /// The client to other nodes can't be made.
    #[error("can't create the client for other nodes: {0}")]
    Client(String),
    /// The system gave no random bytes.
    #[error("can't get random bytes from the system: {0}")]
    Random(String),
}

/// A user, ready for logins.
#[derive(Debug, Clone)]
pub struct User {
    /// The login name.
    pub username: String,
    /// The password's argon2id hash, in the PHC string format.
    pub password_hash: String,
    /// What the user may do.
    pub role: Role,
}

/// The config's settings for authentication, with the secrets read from their files.
pub struct Settings {
    /// The secrets that sign and verify tokens. `None` unless `enable_auth` is set.
    pub token_keys: Option<Keyring>,
    /// Who may log in.
    pub users: Vec<User>,
    /// The secrets with which nodes authenticate to each other, if any are configured.
    pub cluster_keys: Option<Keyring>,
}

impl Settings {
    /// Reads the secrets.
    pub fn read(config: &Config) -> Result<Settings, AccessError> {
        let token_keys = config.enable_auth.then(|| token_keys(config)).transpose()?;
        let cluster_keys = match (&config.cluster_keyring_file, &config.cluster_secret_file) {
            (Some(path), _) => Some(Keyring::read("cluster_keyring_file", path)?),
            (None, Some(path)) => Some(Keyring::single(secret_file("cluster_secret_file", path)?)),
            // Without a cluster secret, the nodes authenticate to each other with the token secret.
            (None, None) => token_keys.clone(),
        };
        let users = config
            .auth_users
            .iter()
            .map(|user| User {
                username: user.username.clone(),
                password_hash: user.password_hash.clone(),
                role: role_of(user),
            })
            .collect();
        Ok(Settings { token_keys, users, cluster_keys })
    }
}

/// The token secrets: the keyring, or else the single secret from its file or the config.
pub fn token_keys(config: &Config) -> Result<Keyring, AccessError> {
    match &config.jwt_keyring_file {
        Some(path) => Keyring::read("jwt_keyring_file", path),
        None => jwt_secret(config).map(Keyring::single),
    }
}

/// Returns the single token secret, from its file or else from the config. Fails if it is missing or too weak.
fn jwt_secret(config: &Config) -> Result<String, AccessError> {
    let (key, secret) = match (&config.jwt_secret_file, &config.jwt_secret) {
        (Some(path), _) => ("jwt_secret_file", secret_file("jwt_secret_file", path)?),
        (None, Some(secret)) => ("jwt_secret", secret.clone()),
        (None, None) => {
            let why = "is required with `enable_auth`: set it or name a file in `jwt_secret_file`".into();
            return Err(AccessError::Setting { key: "jwt_secret", why });
        }
    };
    fault_of_secret(&secret).map_or(Ok(secret), |why| Err(AccessError::Setting { key, why }))
}

/// Reads a secret from its file, without the surrounding white space. `key` is the config key that names the file.
pub fn secret_file(key: &'static str, path: &Path) -> Result<String, AccessError> {
    let failed = |why: String| AccessError::Secret { key, path: path.to_owned(), why };
    let text = program::input::read_text(path).map_err(|e| failed(e.to_string()))?;
    let secret = text.trim().to_owned();
    fault_of_secret(&secret).map_or(Ok(secret), |why| Err(failed(why)))
}

/// Explains why the secret is refused. Returns `None` if it is acceptable.
pub(crate) fn fault_of_secret(secret: &str) -> Option<String> {
    if secret == EXAMPLE_SECRET {
        return Some("is the example from the documentation, which everybody knows; generate one with `openssl rand -hex 32`".into());
    }
    (secret.len() < MIN_SECRET_BYTES).then(|| {
        format!(
            "has {} bytes; must have at least {MIN_SECRET_BYTES}, and a new one {GOOD_SECRET_BYTES}: generate one with `openssl rand -hex 32`",
            secret.len()
        )
    })
}

/// The user's `role`. Without one, a user who is named after a role other than `node`, such as `admin`, gets that role.
/// Any other user gets `viewer`.
pub fn role_of(user: &AuthUser) -> Role {
    user.role
        .or_else(|| Role::named(&user.username).filter(|role| *role != Role::Node))
        .unwrap_or(Role::Viewer)
}

/// The warning for a secret that is accepted, but is shorter than [`GOOD_SECRET_BYTES`].
fn too_short(secret: &str) -> String {
    format!(
        "has {} bytes, and RFC 7518 requires {GOOD_SECRET_BYTES}; it still works, but replace it: `openssl rand -hex 32`",
        secret.len()
    )
}

/// Checks the config keys for authentication and TLS, without requiring that their files exist.
pub fn check(config: &Config, found: &mut Findings) {
    check_tls(config, found);

    let verifies_peer_certificates = config.enable_tls && config.ca_path.is_some();
    let authenticates_peers = config.has_cluster_secret() || config.enable_auth || verifies_peer_certificates;
    if config.enable_redundancy && !authenticates_peers && !config.allow_insecure_network {
        found.warn(
            "cluster_secret_file",
            "is missing: anyone who can reach this port can join, read everything and take over the cluster; set a secret (or ca_path with enable_tls)",
        );
    }
    if config.cluster_keyring_file.is_some() && config.cluster_secret_file.is_some() {
        found.note("cluster_secret_file", "is ignored: `cluster_keyring_file` is set");
    }

    match config.auth_type.as_deref() {
        None | Some("jwt") => {}
        Some(other) => found.fault("auth_type", format!("is `{other}`; this version supports only `jwt`")),
    }

    if !config.enable_auth {
        let unused = [
            ("auth_users", !config.auth_users.is_empty()),
            ("jwt_secret", config.jwt_secret.is_some()),
            ("jwt_secret_file", config.jwt_secret_file.is_some()),
            ("jwt_keyring_file", config.jwt_keyring_file.is_some()),
        ];
        for (key, _) in unused.into_iter().filter(|(_, set)| *set) {
            found.warn(key, "has no effect: `enable_auth` is not true, so no token is required");
        }
        return;
    }

    match &config.jwt_keyring_file {
        Some(file) => check_token_keyring(config, file, found),
        None => check_token_secret(config, found),
    }
    check_users(&config.auth_users, found);
}

fn check_token_keyring(config: &Config, file: &Path, found: &mut Findings) {
    let single =
        [("jwt_secret", config.jwt_secret.is_some()), ("jwt_secret_file", config.jwt_secret_file.is_some())];
    for (key, _) in single.into_iter().filter(|(_, set)| *set) {
        found.note(key, "is ignored: `jwt_keyring_file` is set");
    }
    if file.is_file()
        && let Ok(keyring) = Keyring::read("jwt_keyring_file", file)
        && let Some(short) = keyring.secrets().iter().find(|secret| secret.len() < GOOD_SECRET_BYTES)
    {
        found.warn("jwt_keyring_file", format!("holds a secret that {}", too_short(short)));
    }
}

fn check_token_secret(config: &Config, found: &mut Findings) {
    match (&config.jwt_secret, &config.jwt_secret_file) {
        (None, None) => found.fault(
            "jwt_secret",
            "is required with `enable_auth`: set it or name a file in `jwt_secret_file`",
        ),
        (Some(_), Some(_)) => found.warn("jwt_secret", "is ignored: `jwt_secret_file` is set"),
        (Some(secret), None) => match fault_of_secret(secret) {
            Some(why) => found.fault("jwt_secret", why),
            None if secret.len() < GOOD_SECRET_BYTES => {
                found.warn("jwt_secret", too_short(secret));
            }
            None => {}
        },
        (None, Some(file)) => {
            // Check only a regular file. A missing file may appear later, and a pipe can be read only once.
            if file.is_file()
                && let Ok(secret) = secret_file("jwt_secret_file", file)
                && secret.len() < GOOD_SECRET_BYTES
            {
                found.warn("jwt_secret_file", too_short(&secret));
            }
        }
    }
}

fn check_tls(config: &Config, found: &mut Findings) {
    let files =
        [("cert_path", &config.cert_path), ("key_path", &config.key_path), ("ca_path", &config.ca_path)];
    if !config.enable_tls {
        for (key, _) in files.into_iter().filter(|(_, path)| path.is_some()) {
            found.warn(key, "has no effect: `enable_tls` is not true");
        }
        return;
    }
    // The certificate and the key are required. `ca_path` is optional.
    for (key, _) in files.into_iter().take(2).filter(|(_, path)| path.is_none()) {
        found.fault(key, "is required with `enable_tls`");
    }
    if config.ca_path.is_none() && config.enable_redundancy {
        found.note(
            "ca_path",
            "is missing: the system's authorities and those in `cert_path` are trusted for the certificates of other nodes, and callers can't be identified as nodes by theirs",
        );
    }
}

fn check_users(users: &[AuthUser], found: &mut Findings) {
    if users.is_empty() {
        found.note("auth_users", "is empty: no user can log in, only tokens from `coordinator token` work");
    }
    if users.len() > MAX_USERS {
        found.fault("auth_users", format!("has {} users; at most {MAX_USERS} are allowed", users.len()));
    }

    for (at, user) in users.iter().enumerate().take(MAX_USERS) {
        let key = format!("auth_users[{at}]");
        let name = &user.username;
        if let Some(why) = api::name::fault(name, 128) {
            found.fault(&format!("{key}.username"), why);
        }
        if users[..at].iter().any(|other| other.username == *name) {
            found.fault(&format!("{key}.username"), format!("`{name}` is listed twice"));
        }

        if user.role == Some(Role::Node) {
            found.fault(
                &format!("{key}.role"),
                "`node` is reserved for nodes, which authenticate differently",
            );
        }
        if user.role.is_none() && Role::named(name).is_none() {
            found.warn(
                "auth_users",
                format!("gives `{name}` no role, so it gets `viewer`; others are admin, operator, worker"),
            );
        }

        if !is_hash(&user.password_hash) {
            found.fault(
                &format!("{key}.password_hash"),
                "is not an argon2id hash; create one with `coordinator hash-password`",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const HASH: &str =
        "$argon2id$v=19$m=19456,t=2,p=1$c29tZXNhbHRzb21lc2FsdA$vsa1FzdXGT4/ZzJ6bmLqkGkJrzYj1jPKoJW6MY2o0bM";

    fn checked(extra: Value) -> (Vec<String>, Vec<String>) {
        let mut whole = json!({"node_id": "n1", "host": "h", "data_dir": "/d", "enable_auth": true});
        whole.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        let Value::Object(whole) = whole else { panic!() };
        let config = Config::try_from(whole).unwrap();
        let mut found = Findings::default();
        check(&config, &mut found);
        let faults = found.faults.iter().map(ToString::to_string).collect();
        (faults, found.remarks.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn a_whole_setting_has_no_fault() {
        let secret = "0123456789abcdef0123456789abcdef";
        let users = json!([{"username": "admin", "password_hash": HASH}]);
        let (faults, warnings) =
            checked(json!({"auth_type": "jwt", "jwt_secret": secret, "auth_users": users}));
        assert_eq!((faults, warnings), (vec![], vec![]));
    }

    #[test]
    fn every_fault_is_named() {
        let users = json!([
            {"username": "admin", "password_hash": "..."},
            {"username": "admin", "password_hash": HASH, "role": "node"},
            {"username": "", "password_hash": "$argon2i$v=19$m=16,t=2,p=1$c29tZXNhbHQ$x"},
        ]);
        let (faults, _) = checked(json!({"auth_type": "basic", "jwt_secret": "short", "auth_users": users}));
        let text = faults.join("\n");
        for part in [
            "`auth_type`: is `basic`",
            "`jwt_secret`: has 5 bytes",
            "`auth_users[0].password_hash`: is not an argon2id hash",
            "`auth_users[1].username`: `admin` is listed twice",
            "`auth_users[1].role`: `node`",
            "auth_users[2].username",
            "auth_users[2].password_hash",
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
        let (faults, _) = checked(json!({"jwt_secret": EXAMPLE_SECRET}));
        assert!(faults[0].contains("everybody knows"), "{faults:?}");
        assert!(checked(json!({})).0[0].contains("required"));
    }

    #[test]
    fn another_type_of_authentication_is_refused_whether_it_is_on_or_not() {
        for (kind, enabled) in
            [("basic", true), ("basic", false), ("JWT", false), ("", false), ("jwt ", false), ("none", false)]
        {
            let (faults, _) = checked(json!({"auth_type": kind, "enable_auth": enabled}));
            let named = format!("`auth_type`: is `{kind}`");
            assert!(faults.iter().any(|fault| fault.contains(&named)), "{named}: {faults:?}");
        }
        assert_eq!(checked(json!({"auth_type": "jwt", "enable_auth": false})).0, [""; 0]);
    }

    #[test]
    fn a_user_without_a_role_is_called_after_one_or_only_looks() {
        let role = |name: &str| {
            role_of(&AuthUser { username: name.into(), password_hash: String::new(), role: None })
        };
        assert_eq!(role("admin"), Role::Admin);
        assert_eq!(role("worker"), Role::Worker);
        assert_eq!(role("operator"), Role::Operator);
        assert_eq!(role("alice"), Role::Viewer);
        assert_eq!(role("node"), Role::Viewer, "nobody becomes a node by a name");
        let named =
            AuthUser { username: "worker".into(), password_hash: String::new(), role: Some(Role::Admin) };
        assert_eq!(role_of(&named), Role::Admin);
    }

    #[test]
    fn a_secret_file_is_trimmed_and_checked() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "0123456789abcdef0123456789abcdef\n").unwrap();
        assert_eq!(secret_file("k", file.path()).unwrap(), "0123456789abcdef0123456789abcdef");
        std::fs::write(file.path(), "\n").unwrap();
        assert!(secret_file("k", file.path()).unwrap_err().to_string().contains("has 0 bytes"));
        assert!(secret_file("k", Path::new("/nowhere")).unwrap_err().to_string().contains("/nowhere"));
    }
}
