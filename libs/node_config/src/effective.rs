//! Shows the effective config, with its defaults and without its secrets. Also writes the documentation of the keys.

use super::{Config, KEYS, Reload};
use serde_json::{Map, Value};
use std::fmt::Write as _;

/// Shown instead of a secret.
pub const REMOVED: &str = "(removed)";

/// Keys whose values are secrets, at any depth.
const SECRETS: &[&str] = &["jwt_secret", "password_hash", "password", "secret", "authorization"];

/// Every key with its value, secrets removed.
pub fn effective(config: &Config) -> Map<String, Value> {
    let Ok(Value::Object(mut map)) = serde_json::to_value(config) else { return Map::new() };
    map.insert("db_path".into(), Value::from(config.db_path().display().to_string()));
    map.iter_mut().for_each(|(key, value)| remove_secrets(key, value));
    map
}

/// Replaces the secrets in `value`, at any depth. `key` is the name under which `value` is stored.
pub fn remove_secrets(key: &str, value: &mut Value) {
    match value {
        Value::Null => {}
        _ if SECRETS.contains(&key) => *value = Value::from(REMOVED),
        Value::String(url) if key == "otlp_endpoint" => *url = program::input::without_credentials(url),
        Value::String(host) if key == "host" => *host = program::secrets::without_login(host),
        Value::Object(map) => map.iter_mut().for_each(|(key, value)| remove_secrets(key, value)),
        Value::Array(list) => list.iter_mut().for_each(|value| remove_secrets(key, value)),
        _ => {}
    }
}

/// The config keys of `docs/configuration.md`. `coordinator-http` appends the replicated settings, and tests
/// that the page is current.
pub fn page() -> String {
    let mut page = String::from(INTRODUCTION);
    let defaults = defaults();
    let mut section = "";
    for key in KEYS {
        if key.section != section {
            section = key.section;
            let _ = write!(
                page,
                "\n## {section}\n\n| key | type | default | recommended | reload | meaning |\n|---|---|---|---|---|---|\n"
            );
        }

        let default = match defaults.get(key.name) {
            None => "required".to_owned(),
            Some(Value::Null) => "-".to_owned(),
            Some(Value::String(text)) => format!("`{text}`"),
            Some(value) => format!("`{value}`"),
        };
        let reload = if key.reload == Reload::Live { "yes" } else { "no" };
        let recommended = if key.recommended.is_empty() { "-" } else { key.recommended };
        let name = key.name;
        let kind = key.kind;
        let meaning = key.meaning.trim().replace('|', "\\|");
        let _ = writeln!(page, "| `{name}` | {kind} | {default} | {recommended} | {reload} | {meaning} |");
    }
    page
}

/// The value of every key that has a default.
fn defaults() -> Map<String, Value> {
    // Read a config that has only dummy values for the required keys, and then remove those keys.
    let required = [("node_id", "n"), ("host", "h"), ("data_dir", "d")];
    let mut object = required.iter().map(|(k, v)| ((*k).to_owned(), Value::from(*v))).collect();
    let config = Config::take_from(&mut object, &mut Vec::new());
    let Some(Ok(Value::Object(mut map))) = config.map(serde_json::to_value) else { return Map::new() };
    required.iter().for_each(|(key, _)| drop(map.remove(*key)));
    map
}

const INTRODUCTION: &str = "# Configuration

Each coordinator has its own config file, and the cluster as a whole has [replicated settings](#replicated-settings). The
[monitor](monitor.md#config) and the [recovery daemon](recovery.md#config) have their own keys.

A coordinator reads the JSON file that `--config` names. `coordinator --config FILE --check-config` prints the effective
config without secrets, lists all warnings, errors and keys set by the environment, and exits with 0 if a node would start.

**Environment.** `HOLDFAST_` plus the key in upper case, such as `HOLDFAST_PORT`, overrides the file. If there is no file, as in a
container, the names also work without the prefix: `NODE_ID`, `HOST`, `DATA_DIR` and `PEERS` make a complete config. Variables that
Kubernetes sets for a Service are ignored with a warning; `enableServiceLinks: false` in the pod turns them off. Quotes around a
whole value are dropped, except in `JWT_SECRET`.

**Syntax.** Files may be UTF-8, or UTF-16 with a byte order mark, and may have Windows line endings. `\"8080\"` and `8080.0` count as numbers,
and a duplicate key causes a warning. `~/` is the home directory, but data that already exists under a literal name such as
`./~/holdfast` is still used, with a warning.

**Reload.** On SIGHUP a node reloads the file. Keys marked \"yes\" take effect at once, the others after a restart, and the log says
which. If the file has an error, nothing changes. Editing `peers` changes only addresses, not the
[members](operator_guide.md#members).
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_removed_at_any_depth() {
        let mut value = serde_json::json!({"jwt_secret": "a", "x": {"password_hash": "b"}, "users": [{"password": "c", "name": "d"}], "secret": null});
        remove_secrets("", &mut value);
        let text = value.to_string();
        assert_eq!(text.matches(REMOVED).count(), 3, "{text}");
        assert!(text.contains("\"d\"") && text.contains("null"), "{text}");
    }
}
