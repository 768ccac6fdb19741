//! The macro with which each config key is declared once.
//!
//! [`config_keys!`] takes the keys with their types, defaults and descriptions, and generates three things:
//!
//! - the struct `Config`,
//! - a function that reads a JSON object into `Config` and reports all faults at once,
//! - the table `KEYS`, which is the source of `docs/configuration.md` and says which keys a reload may change.

use super::environment::PREFIX;
use super::peer::{AuthUser, Peer};
use program::config::{ConfigError, from_value};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// When a changed value takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reload {
    /// At once, on SIGHUP.
    Live,
    /// At the next start.
    Restart,
}

/// One key of the config.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    /// The key's name in the config file.
    pub name: &'static str,
    /// The key's section in the documentation.
    pub section: &'static str,
    /// The value's type in words, such as "number" or "path".
    pub kind: &'static str,
    /// True if a value from the environment is always taken as text, even if it looks like a number.
    pub text: bool,
    /// When a changed value takes effect.
    pub reload: Reload,
    /// The recommended values; empty if there is nothing to recommend.
    pub recommended: &'static str,
    /// The key's description in the documentation.
    pub meaning: &'static str,
}

impl Key {
    /// The name of the environment variable that sets this key.
    pub fn env(&self) -> String {
        variable(self.name)
    }
}

fn variable(key: &str) -> String {
    format!("{PREFIX}{}", key.to_uppercase())
}

/// A type that a key may have.
pub(super) trait KeyType: DeserializeOwned {
    /// The value of [`Key::kind`] for keys of this type.
    const KIND: &'static str;
    /// The value of [`Key::text`] for keys of this type.
    const TEXT: bool = false;
}

// Implements `KeyType` from lines of the form `type: KIND;` or `type: KIND, TEXT;`.
macro_rules! key_types {
    ($($kind:ty: $name:literal $(, $text:literal)?;)+) => {
        $(impl KeyType for $kind {
            const KIND: &'static str = $name;
            $(const TEXT: bool = $text;)?
        })+
    };
}

key_types! {
    String: "text", true;
    Option<String>: "text", true;
    PathBuf: "path", true;
    Option<PathBuf>: "path", true;
    bool: "true or false";
    u16: "number";
    u32: "number";
    u64: "number";
    usize: "number";
    f64: "number";
    Vec<String>: "list of text";
    Vec<Peer>: "list of {id, host, port}";
    Vec<AuthUser>: "list of {username, password_hash, role}";
    BTreeMap<String, Value>: "object";
}

/// In a key's declaration, gives the key a default.
pub(super) fn or<T>(value: T) -> Option<T> {
    Some(value)
}

/// In a key's declaration, says that the key has no default.
pub(super) fn required<T>() -> Option<T> {
    None
}

/// Removes a key from `object`, and returns its value or else its default. If the value is invalid, or a required key
/// is missing, adds a fault and returns `None`.
pub(super) fn take<T: KeyType>(
    object: &mut Map<String, Value>,
    key: &str,
    default: Option<T>,
    faults: &mut Vec<ConfigError>,
) -> Option<T> {
    let outcome = match (object.remove(key), default) {
        (Some(value), _) => from_value(key, value),
        (None, Some(default)) => Ok(default),
        (None, None) => Err(ConfigError::Missing { key: key.to_owned(), variable: Some(variable(key)) }),
    };
    outcome.map_err(|fault| faults.push(fault)).ok()
}

/// Declares the keys, grouped by section. Each key has a description, a type, a default ([`or`] or [`required`]), a
/// variant of [`Reload`], and optionally its recommended values:
///
/// ```text
/// "The node" {
///     /// Port of the API, also used by peers.
///     port: u16 = or(8080), Restart, recommended "8080 to 8089";
/// }
/// ```
macro_rules! config_keys {
    ($($section:literal { $($(#[doc = $meaning:literal])+ $name:ident: $kind:ty = $default:expr, $reload:ident $(, recommended $recommended:literal)?;)+ })+) => {
        /// A node's config: the keys of its file, each of which may come from the environment.
        #[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
        #[serde(try_from = "serde_json::Map<String, serde_json::Value>")]
        pub struct Config {
            $($($(#[doc = $meaning])+ pub $name: $kind,)+)+
        }

        /// Every key, in the order of the documentation.
        pub const KEYS: &[Key] = &[$($(Key {
            name: stringify!($name),
            section: $section,
            kind: <$kind as KeyType>::KIND,
            text: <$kind as KeyType>::TEXT,
            reload: Reload::$reload,
            recommended: concat!($($recommended)?),
            meaning: concat!($($meaning),+),
        },)+)+];

        impl Config {
            /// Reads every key; what is left in `object` is unknown. None if one is wrong.
            pub(super) fn take_from(
                object: &mut serde_json::Map<String, serde_json::Value>,
                faults: &mut Vec<program::config::ConfigError>,
            ) -> Option<Config> {
                $($(let $name: Option<$kind> = take(object, stringify!($name), $default, faults);)+)+
                Some(Config { $($($name: $name?,)+)+ })
            }
        }
    };
}
pub(super) use config_keys;
