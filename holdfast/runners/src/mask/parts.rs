//! PURE. Says which parts of a value are secret.
//!
//! Invariant: a part is public only if the value is plainly a URL, and the part is plainly its scheme, user, host or
//! database. Whatever is in doubt is secret.

use std::collections::BTreeSet;

/// A user's name that is this long may be a token.
const MIN_TOKEN_CHARS: usize = 16;
/// In a query or a connection string, a key with one of these words has a secret as its value.
const SECRET_KEY_WORDS: [&str; 8] = ["pass", "pwd", "secret", "token", "key", "sig", "auth", "cred"];
/// The beginnings of schemes whose URLs end with a host and a database.
const DATABASE_SCHEMES: &str = "amqp bolt cassandra clickhouse cockroach db2 influx kafka ldap mariadb memcache mongodb mqtt \
    mssql mysql nats neo4j oracle pgsql postgis postgres redis smtp sqlserver valkey";
/// The path of such a URL may be a credential, as that of a webhook is. With any other scheme, even the host may be one.
const WEB_SCHEMES: [&str; 4] = ["http", "https", "ws", "wss"];
/// A label of a web address that has a digit and this many characters may be all that protects the address.
const MIN_RANDOM_LABEL_CHARS: usize = 12;

/// A piece of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Part<'a> {
    pub text: &'a str,
    pub is_secret: bool,
}

impl<'a> Part<'a> {
    pub fn secret(text: &'a str) -> Part<'a> {
        Part { text, is_secret: true }
    }

    fn public(text: &'a str) -> Part<'a> {
        Part { text, is_secret: false }
    }
}

/// Cuts a value into parts, which give the value when they are joined.
pub(super) fn of(value: &str) -> Vec<Part<'_>> {
    let mut parts = of_url(value).unwrap_or_else(|| vec![Part::secret(value)]);
    parts.retain(|part| !part.text.is_empty());
    parts
}

fn of_url(url: &str) -> Option<Vec<Part<'_>>> {
    let (scheme, rest) = url.split_once("://")?;
    let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let (path, query) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
    let (login, hosts) = authority.split_at(authority.rfind('@').unwrap_or(0));

    let protocol = scheme.trim_start_matches("jdbc:");
    let is_of_database = DATABASE_SCHEMES.split(' ').any(|known| protocol.starts_with(known));
    let is_random =
        |label: &str| label.len() >= MIN_RANDOM_LABEL_CHARS && label.contains(|c: char| c.is_ascii_digit());
    let is_of_site = WEB_SCHEMES.contains(&scheme) && !hosts.split(['.', ':', '-']).any(is_random);
    // An `@` behind the authority may end a password that has an unescaped slash.
    let is_clear = is_name(scheme, "+.:-") && are_hosts(hosts.trim_start_matches('@')) && !rest.contains('@');
    if !is_clear || !(is_of_database || is_of_site) {
        return None;
    }

    // A site may take a token as the user's name, with any password or none.
    let (user, password) = login.split_at(login.find(':').map_or(login.len(), |colon| colon + 1));
    let is_plain_user = is_of_database && user.len() < MIN_TOKEN_CHARS;
    let (slash, database) = path.split_at(path.len().min(1));
    let is_database = is_of_database && is_name(&database.to_ascii_lowercase(), "_.-");

    Some(vec![
        Part::public(&url[..scheme.len() + "://".len()]),
        Part { text: user, is_secret: !is_plain_user },
        Part::secret(password),
        Part::public(hosts),
        Part::public(slash),
        Part { text: database, is_secret: !is_database },
        Part::secret(query),
    ])
}

fn is_name(text: &str, punctuation: &str) -> bool {
    text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || punctuation.contains(c))
}

/// Whether this is a list such as `db-1:5432,[::1]`. A login that lacks its host is none.
fn are_hosts(text: &str) -> bool {
    text.split(',').all(|host| {
        let without_port = host.trim_end_matches(|c: char| c.is_ascii_digit()).strip_suffix(':');
        let name = without_port.unwrap_or(host);
        is_name(name, if name.starts_with('[') { "[]:." } else { "_.-" })
    })
}

/// The secrets within a value that a program may print alone, such as the password of a URL, as given and decoded.
pub(super) fn inner_secrets(value: &str) -> BTreeSet<String> {
    let mut secrets = Vec::new();
    for rest in value.split("://").skip(1) {
        // Libraries disagree about which `@` ends a login.
        for (login, _) in [rest.split_once('@'), rest.rsplit_once('@')].into_iter().flatten() {
            let (user, password) = login.split_once(':').unwrap_or((login, ""));
            secrets.push(password);
            secrets.extend((user.len() >= MIN_TOKEN_CHARS).then_some(user));
        }
    }

    let pairs = value.split([' ', '\n', ';', '&', '?', '#']).filter_map(|pair| pair.split_once('='));
    for (key, secret) in pairs {
        if SECRET_KEY_WORDS.iter().any(|word| key.to_ascii_lowercase().contains(word)) {
            secrets.push(secret.trim_matches(['\'', '"']));
        }
    }

    // Hiding the password of `postgres://postgres:postgres@db` everywhere would hide the scheme too, and give it away.
    let public = Vec::from_iter(of(value).into_iter().filter(|part| !part.is_secret));
    secrets.retain(|secret| !public.iter().any(|part| part.text.trim_matches([':', '/', '@']) == *secret));

    let decoded = |secret: &str| String::from_utf8_lossy(&::program::percent_decode(secret)).into_owned();
    let forms = |secret: &str| [secret.to_owned(), decoded(secret), decoded(&secret.replace('+', " "))];
    secrets.into_iter().flat_map(forms).collect()
}
