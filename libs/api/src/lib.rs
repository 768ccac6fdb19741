//! What a Rust program needs to talk to a Holdfast cluster: the wire types and a client that follows the leader.
//!
//! Invariant: a path that was released stays. `testbed/tests/compatibility` compiles a client of each release.

#![warn(missing_docs)]

pub use api_types::*;
pub use client::{self, Client, ClientError, http};

/// Reads JSON config files, with the path of the key in every error.
pub mod config {
    pub use program::config::*;
    use serde_json::{Map, Value};

    /// Lays environment variables over `object`: each of `keys` in upper case.
    ///
    /// A value that reads as a JSON number, boolean, list or object is taken as that, anything else
    /// as a string. Keys in `strings` are always strings (a node id of `7` stays text).
    pub fn overlay_env(
        object: &mut Map<String, Value>,
        keys: &[&str],
        strings: &[&str],
        env: impl Fn(&str) -> Option<String>,
    ) {
        for key in keys {
            let Some(text) = env(&key.to_uppercase()) else { continue };
            let parsed = match serde_json::from_str::<Value>(&text) {
                Ok(value) if !strings.contains(key) && !value.is_string() && !value.is_null() => value,
                _ => Value::String(text),
            };
            object.insert((*key).to_owned(), parsed);
        }
    }
}
