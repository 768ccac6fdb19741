//! Reads a program's files for its [`Journal`](super::Journal).
//!
//! A node and the recovery daemon on its host both use these functions, so they describe one change in the same words.
//!
//! Invariant: a config value is shown only if it is known to be harmless. A secret under a misspelt key stays hidden.

use super::{Item, Reading};
use api::change::ChangeKind;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// The maximum number of keys that are compared per config.
const MAX_KEYS: usize = 256;
/// How much of a config, a key or a certificate is compared.
const MAX_CONTENT_BYTES: u64 = 1 << 20;
/// The longest text that counts as a number with a unit, such as `200ms`.
const MAX_QUANTITY_CHARS: usize = 6;

/// A key that contains one of these words holds a credential, unless it names a file.
const CREDENTIAL_WORDS: [&str; 5] = ["secret", "password", "token", "users", "key"];
/// In these sections of a config, users choose the names of the keys, so any value may be secret.
const FREE_FORM_SECTIONS: [&str; 3] = ["env", "headers", "db_pragma"];
/// The keys whose values are not secret.
const PUBLIC_KEYS: [&str; 7] = ["node_id", "host", "listen", "zone", "log_level", "log_format", "auth_type"];
/// A key with one of these words holds a number. Under any other key, digits may be a password.
const NUMBER_WORDS: &str = "mb ms seconds days percent ratio rows verdicts size count limit max min port timeout \
                            interval threshold";
/// The endings of keys that name a file or folder.
const PATH_ENDINGS: [&str; 3] = ["_file", "_path", "_dir"];
/// The keys that name a file with a key, a certificate or a token.
const CREDENTIAL_FILES: [&str; 8] = [
    "jwt_secret_file",
    "jwt_keyring_file",
    "cluster_secret_file",
    "cluster_keyring_file",
    "cert_path",
    "key_path",
    "ca_path",
    "token_file",
];

/// The file that the next start of this program would run.
pub fn own_program() -> Option<PathBuf> {
    // Prefer the path in `argv[0]`, unless it is a bare name. After an upgrade the running file is deleted, but that
    // path leads to the new file.
    let called = std::env::args_os().next().map(PathBuf::from).filter(|name| name.components().count() > 1);
    let running = || {
        let path = std::env::current_exe().ok()?;
        Some(PathBuf::from(path.to_string_lossy().trim_end_matches(" (deleted)")))
    };
    std::path::absolute(called.or_else(running)?).ok()
}

/// Reads the metadata of a program's executable. Its size, date and permissions are compared instead of its content,
/// which is too large to read each time.
pub fn program(path: &Path) -> Option<Reading> {
    let metadata = match path.metadata() {
        Ok(metadata) => Some(metadata),
        // A missing file still gives a reading, so that its removal counts as a change.
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(_) => return None,
    };

    let attributes = metadata.as_ref().map(|file| (file.len(), file.mtime(), file.mtime_nsec(), file.mode()));
    let subject = format!("program file {}", PathBuf::from_iter(path.components()).display());
    let item = Item::hidden(ChangeKind::Program, &subject, format!("{attributes:?}").as_bytes());
    Some(Reading { written_ago: metadata.as_ref().and_then(written_ago), ..Reading::of("program", item) })
}

/// Where a program's config comes from.
pub struct ConfigSource<'a> {
    /// Its file, if it has one.
    pub file: Option<&'a Path>,
    /// The folder to which the paths in it are relative.
    pub folder: &'a Path,
    /// Adds the keys that the program takes from its environment.
    pub overlay: &'a dyn Fn(&mut Map<String, Value>),
    /// Opens a file with no more rights than that program has.
    pub open: &'a dyn Fn(&Path) -> io::Result<File>,
}

/// What a small file holds, and how long ago it was written.
struct Content {
    bytes: Vec<u8>,
    written_ago: Option<Duration>,
}

impl ConfigSource<'_> {
    /// Reads a regular file. Returns `None` for a pipe or a device. A pipe gives its content only once, so it is not
    /// even opened.
    fn read(&self, path: &Path) -> io::Result<Option<Content>> {
        if !path.metadata()?.is_file() {
            return Ok(None);
        }

        // Check the type again on the open file, because the path may have been replaced since the first check.
        let file = (self.open)(path)?;
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Ok(None);
        }

        let mut bytes = Vec::new();
        file.take(MAX_CONTENT_BYTES).read_to_end(&mut bytes)?;
        Ok(Some(Content { bytes, written_ago: written_ago(&metadata) }))
    }
}

/// Reads a config: whether its file is usable, each key, and each key or certificate file that it names.
///
/// A broken file gives no reading of its keys. An empty reading would make the journal report every key as removed.
pub fn config(source: &ConfigSource<'_>) -> Vec<Reading> {
    let Some(file) = source.file else {
        // All keys come from the environment.
        return readings_of_keys(source, Map::new(), None);
    };

    let content = match source.read(file) {
        Ok(Some(content)) => content,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
            return vec![reading_of_file_state("missing or unreadable", None)];
        }
        // A pipe or a device is not read. Any other error, such as a lack of descriptors, says nothing about the file.
        Ok(None) | Err(_) => return Vec::new(),
    };
    let Some(keys) = crate::config::parse_object(&content.bytes) else {
        return vec![reading_of_file_state("invalid JSON", content.written_ago)];
    };

    let mut readings = vec![reading_of_file_state("valid JSON", content.written_ago)];
    readings.extend(readings_of_keys(source, keys, content.written_ago));
    readings
}

/// The reading that says whether the config file is usable.
fn reading_of_file_state(state: &str, written_ago: Option<Duration>) -> Reading {
    Reading { written_ago, ..Reading::of("config file", Item::public(ChangeKind::Config, "", state)) }
}

/// Adds the environment's keys to the file's `keys`. Returns one reading of all keys, and one of each credential file
/// that they name.
fn readings_of_keys(
    source: &ConfigSource<'_>,
    mut keys: Map<String, Value>,
    written_ago: Option<Duration>,
) -> Vec<Reading> {
    (source.overlay)(&mut keys);

    let mut items = BTreeMap::new();
    add_keys("", &keys, &mut items);
    let mut readings = vec![Reading { group: "config".to_owned(), items, written_ago }];

    for key in CREDENTIAL_FILES {
        if let Some(file_name) = keys.get(key).and_then(Value::as_str) {
            readings.extend(credential(source, key, file_name));
        }
    }
    readings
}

/// Reads the credential file `name`, which is the value of the config key `key`. A missing file gives no reading, and
/// so no change, because systemd removes a unit's credentials whenever the unit stops.
fn credential(source: &ConfigSource<'_>, key: &str, name: &str) -> Option<Reading> {
    let content = source.read(&source.folder.join(name)).ok()??;
    let item = Item::hidden(ChangeKind::Credential, &format!("content of the {key} file"), &content.bytes);
    Some(Reading { written_ago: content.written_ago, ..Reading::of(key, item) })
}

/// Adds an item for each key. The keys of a section are named `section.key`.
fn add_keys(section: &str, keys: &Map<String, Value>, items: &mut BTreeMap<String, Item>) {
    for (name, value) in keys {
        if items.len() >= MAX_KEYS {
            return;
        }

        let key = format!("{section}{name}");
        match value {
            Value::Null => {}
            Value::Object(inner) => add_keys(&format!("{key}."), inner, items),
            _ => {
                let item = item_of_key(&key, value);
                items.insert(api::name::one_line(&key, api::change::MAX_CHANGE_CHARS), item);
            }
        }
    }
}

/// The item for one config key. Its value is hidden, unless the key's name and the value's type show that it is
/// harmless.
fn item_of_key(key: &str, value: &Value) -> Item {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    if holds_credential(key) {
        Item::hidden(ChangeKind::Credential, &format!("config key {key}"), text.as_bytes())
    } else if is_harmless(key, value) {
        Item::public(ChangeKind::Config, key, &crate::secrets::without_credentials(&text))
    } else {
        Item::hidden(ChangeKind::Config, key, text.as_bytes())
    }
}

/// Whether the key's value is itself a credential. That is true of `jwt_secret`, but not of `jwt_secret_file`.
fn holds_credential(key: &str) -> bool {
    let lower_case = key.to_lowercase();
    !holds_path(key) && CREDENTIAL_WORDS.iter().any(|word| lower_case.contains(word))
}

/// Whether the value of `key` is known not to be a secret.
fn is_harmless(key: &str, value: &Value) -> bool {
    if key.to_lowercase().split('.').any(|section| FREE_FORM_SECTIONS.contains(&section)) {
        return false;
    }

    match value {
        Value::Bool(_) => true,
        Value::Number(_) => holds_number(key),
        // A secret may have been pasted instead of the path. So only absolute paths are shown, and none for credential
        // files.
        Value::String(text) if holds_path(key) => !CREDENTIAL_FILES.contains(&key) && text.starts_with('/'),
        Value::String(text) if holds_number(key) && is_quantity(text) => true,
        // An `@` may follow a login, as in `user:password@host`.
        Value::String(text) => PUBLIC_KEYS.contains(&key) && !text.contains('@'),
        _ => false,
    }
}

fn holds_path(key: &str) -> bool {
    PATH_ENDINGS.iter().any(|ending| key.ends_with(ending))
}

fn holds_number(key: &str) -> bool {
    key.split(['_', '.']).any(|word| NUMBER_WORDS.split(' ').any(|number_word| number_word == word))
}

/// Whether `text` looks like a number with an optional unit, such as `200ms`.
fn is_quantity(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit()) && text.len() <= MAX_QUANTITY_CHARS
}

/// How long ago the file was written. This uses the inode's change time, because a package manager sets the
/// modification time to the date of the build.
fn written_ago(metadata: &Metadata) -> Option<Duration> {
    let since_epoch =
        Duration::new(u64::try_from(metadata.ctime()).ok()?, u32::try_from(metadata.ctime_nsec()).ok()?);
    SystemTime::UNIX_EPOCH.checked_add(since_epoch)?.elapsed().ok()
}
