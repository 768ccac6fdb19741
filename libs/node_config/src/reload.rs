//! What a reloaded config changes in a running node. PURE.

use super::{Config, KEYS, Reload};
use serde_json::Value;

/// Keys whose values differ.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// The keys whose new values take effect at once.
    pub live: Vec<&'static str>,
    /// The keys whose new values take effect at the next start.
    pub restart: Vec<&'static str>,
}

/// Returns the config that applies after the reload, and the keys that differ between `running` and `fresh`.
///
/// A key that needs a restart keeps its old value in the returned config, so the next reload reports the key again.
pub fn merge(running: &Config, fresh: &Config) -> (Config, Changes) {
    let mut changes = Changes::default();
    // Compare the two configs as JSON objects. `merged` starts as a copy of `fresh`.
    let (Ok(Value::Object(old)), Ok(Value::Object(mut merged))) =
        (serde_json::to_value(running), serde_json::to_value(fresh))
    else {
        return (running.clone(), changes);
    };

    for key in KEYS {
        if old.get(key.name) == merged.get(key.name) {
            continue;
        }
        match key.reload {
            Reload::Live => changes.live.push(key.name),
            Reload::Restart => {
                changes.restart.push(key.name);
                merged.insert(key.name.to_owned(), old.get(key.name).cloned().unwrap_or(Value::Null));
            }
        }
    }

    match Config::take_from(&mut merged, &mut Vec::new()) {
        Some(config) => (config, changes),
        None => (running.clone(), Changes::default()),
    }
}
