//! Config keys from the environment: each key as `HOLDFAST_` and its name in upper case.
//!
//! Shells and platforms have their own variables (`HOST`, `PORT`). So a *bare* name, without the prefix, counts only if
//! no config file is given, as in a container that is configured by its environment alone.

use crate::{Grade, KEYS, Key, Remark};
use program::config::nearest;
use program::input::{self, unquoted};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::ffi::OsString;

/// What the names of our variables begin with.
pub const PREFIX: &str = "HOLDFAST_";
/// What follows the prefix in the variables of clients and workers.
const CLIENT_VARIABLES: [&str; 6] = ["COORDINATORS", "TOKEN", "TOKEN_FILE", "CA", "MONITOR_CA", "PROFILE"];

/// The variables of a process, by name.
pub type Environment = BTreeMap<String, String>;

/// The variables of this process.
pub fn of_this_process() -> Environment {
    let text = |part: OsString| part.to_string_lossy().into_owned();
    std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
}

/// Whether the variables configure a node, so that it needs no config file.
pub fn names_a_node(environment: &Environment) -> bool {
    ["HOLDFAST_NODE_ID", "NODE_ID"].iter().any(|name| environment.contains_key(*name))
}

/// Overrides the keys in `object` with the variables. Returns each key that was set, with the name of its variable.
///
/// `has_file` says whether a config file was given. Each entry that is added to `warnings` is the name of a variable or
/// key, and the warning about it.
pub fn overlay(
    object: &mut Map<String, Value>,
    environment: &Environment,
    has_file: bool,
    warnings: &mut Vec<(String, String)>,
) -> BTreeMap<&'static str, String> {
    let mut sources = BTreeMap::new();
    for key in KEYS {
        let Some((name, raw_value)) = find_variable(key, environment, has_file) else { continue };
        let (value, warning) = parse_value(key, raw_value);
        if let Some(warning) = warning {
            warnings.push((name.clone(), warning));
        }
        object.insert(key.name.to_owned(), value);
        sources.insert(key.name, name);
    }

    // A node id keeps its quotes if the data directory was created with them. Otherwise the node's id would change.
    // This comes last, because `data_dir` may come from the environment too.
    if let Some(raw_id) = sources.get("node_id").map(|name| &environment[name])
        && raw_id != unquoted(raw_id)
        && data_dir_has_node_id(raw_id, object)
    {
        warnings.push((
            "node_id".into(),
            "keeps its quotes, because the cluster knows the node with them".into(),
        ));
        object.insert("node_id".into(), raw_id.as_str().into());
    }
    sources
}

/// Returns the name and the value of the variable that sets `key`, if there is one. The name with the prefix takes
/// precedence over the bare name. A variable sets nothing if it is empty, or if Kubernetes has set it for a Service.
fn find_variable<'a>(key: &Key, environment: &'a Environment, has_file: bool) -> Option<(String, &'a str)> {
    let mut names = vec![key.env()];
    if !has_file {
        names.push(key.name.to_uppercase());
    }

    for name in names {
        let Some(value) = environment.get(&name) else { continue };
        if !unquoted(value).is_empty() && !is_service_variable(&name, value) {
            return Some((name, value.as_str()));
        }
    }
    None
}

/// Turns a variable's value into the JSON value for `key`. Also returns a warning about the variable, if there is one.
fn parse_value(key: &Key, raw_value: &str) -> (Value, Option<String>) {
    let unquoted_value = unquoted(raw_value);

    // A JSON number, boolean, list or object is taken as that, unless the key needs text. A node id of `7` stays text.
    if !key.text
        && let Ok(json) = serde_json::from_str::<Value>(unquoted_value)
        && !json.is_string()
        && !json.is_null()
    {
        return (json, None);
    }

    if key.kind == "path" {
        let (path, warning) = input::path(raw_value);
        return (Value::from(path.to_string_lossy()), warning);
    }

    // The secret keeps its quotes and white space, so that tokens that were signed with them stay valid.
    if key.name == "jwt_secret" && unquoted_value != raw_value {
        let warning = "has quotes or white space around it, which count as part of the secret";
        return (Value::from(raw_value), Some(warning.to_owned()));
    }

    (Value::from(unquoted_value), None)
}

/// True if `identity.json` in the config's data directory contains exactly this node id.
fn data_dir_has_node_id(node_id: &str, config: &Map<String, Value>) -> bool {
    let data_dir = config.get("data_dir").and_then(Value::as_str).unwrap_or_default();
    let identity = std::fs::read_to_string(format!("{data_dir}/identity.json")).unwrap_or_default();
    identity.contains(&Value::from(node_id).to_string())
}

/// Returns warnings for variables that look like config keys but set nothing: misspelled names, and the variables that
/// Kubernetes sets for a Service.
pub(super) fn ignored(environment: &Environment, has_file: bool) -> Vec<Remark> {
    let known: Vec<String> = KEYS.iter().map(|key| key.name.to_owned()).collect();
    let warn = |key: String, text: String| Remark { grade: Grade::Warning, key, text };
    let mut service_variables = Vec::new();
    let mut remarks = Vec::new();
    for (name, value) in environment {
        let has_prefix = name.starts_with(PREFIX);
        let is_bare_key = !has_file && known.contains(&name.to_lowercase());
        if (has_prefix || is_bare_key) && is_service_variable(name, value) {
            service_variables.push(name.clone());
        } else if let Some(meant) = misspelled_key(name, &known) {
            let text = format!("sets no key; did you mean `{PREFIX}{}`?", meant.to_uppercase());
            remarks.push(warn(name.clone(), text));
        }
    }

    if !service_variables.is_empty() {
        let verb = if service_variables.len() == 1 { "is" } else { "are" };
        let text = format!(
            "{verb} ignored: Kubernetes sets such variables for a Service; `enableServiceLinks: false` in the pod's spec turns them off"
        );
        // A remark prints its key between backticks, so this gives each of the names its own pair.
        let names = service_variables.join("`, `");
        remarks.push(warn(names, text));
    }
    remarks
}

/// If the variable `name` has our prefix but is not one of our variables, returns the key that was probably meant.
fn misspelled_key(name: &str, known_keys: &[String]) -> Option<String> {
    let after_prefix = name.strip_prefix(PREFIX)?;
    let key = after_prefix.to_lowercase();
    if known_keys.contains(&key) || CLIENT_VARIABLES.contains(&after_prefix) {
        return None;
    }
    nearest(&key, known_keys)
}

/// True if Kubernetes has set this variable for a Service. Kubernetes describes each Service to every pod of the
/// namespace, in variables that begin with the Service's name. A Service called `holdfast` causes these, among others:
///
/// ```text
/// HOLDFAST_SERVICE_HOST=10.0.0.1
/// HOLDFAST_SERVICE_PORT=8080
/// HOLDFAST_PORT_8080_TCP_PORT=8080
/// HOLDFAST_PORT=tcp://10.0.0.1:8080
/// ```
fn is_service_variable(name: &str, value: &str) -> bool {
    if name.ends_with("_SERVICE_HOST") || name.contains("_SERVICE_PORT") || name.contains("_PORT_") {
        return true;
    }

    // Our own variables can end with `PORT` too, but they hold a number and not a URL.
    let is_url = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    name.ends_with("PORT") && is_url
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(variables: &[(&str, &str)]) -> Environment {
        variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_bare_name_counts_only_without_a_file_and_after_ours() {
        let variables = environment(&[
            ("PORT", "3000"),
            ("HOST", "shell"),
            ("HOLDFAST_HOST", "ours"),
            ("HOLDFAST_ZONE", " "),
        ]);
        let (mut with_file, mut without) = (Map::new(), Map::new());
        let sources = overlay(&mut with_file, &variables, true, &mut Vec::new());
        assert_eq!(Value::Object(with_file), serde_json::json!({"host": "ours"}));
        assert_eq!(sources, BTreeMap::from([("host", "HOLDFAST_HOST".to_owned())]));
        let sources = overlay(&mut without, &variables, false, &mut Vec::new());
        assert_eq!(Value::Object(without), serde_json::json!({"host": "ours", "port": 3000}));
        assert_eq!(sources["port"], "PORT");
    }

    #[test]
    fn what_kubernetes_sets_for_a_service_is_ignored_and_said() {
        let variables = environment(&[
            ("HOLDFAST_PORT", "tcp://10.0.0.1:8080"),
            ("HOLDFAST_PORT_8080_TCP_PORT", "8080"),
            ("HOLDFAST_SERVICE_HOST", "10.0.0.1"),
            ("HOLDFAST_SERVICE_PORT_HTTP", "8080"),
            ("PROMETHEUS_PORT", "tcp://10.0.0.2:9090"),
            ("KUBERNETES_SERVICE_HOST", "10.0.0.3"),
            ("PORT", "8081"),
        ]);
        let mut object = Map::new();
        assert_eq!(overlay(&mut object, &variables, true, &mut Vec::new()), BTreeMap::new());
        assert_eq!(
            overlay(&mut object, &variables, false, &mut Vec::new()).len(),
            1,
            "the guide's PORT counts: {object:?}"
        );
        for (has_file, count) in [(true, 4), (false, 5)] {
            let said = ignored(&variables, has_file);
            assert_eq!(said.len(), 1, "{said:?}");
            assert_eq!(said[0].key.split(", ").count(), count, "{said:?}");
            assert!(said[0].to_string().contains("`HOLDFAST_SERVICE_HOST`"), "{said:?}");
        }
    }

    #[test]
    fn a_misspelt_variable_is_named_and_those_of_clients_are_not() {
        let others =
            ["COORDINATORS", "TOKEN", "TOKEN_FILE", "CA", "TASK_ID", "ATTEMPT", "SEED", "BIN_DIR", "HOME"];
        let mut variables: Environment =
            others.iter().map(|name| (format!("{PREFIX}{name}"), "x".to_owned())).collect();
        assert_eq!(ignored(&variables, true), []);
        variables.insert("HOLDFAST_PEER".into(), "a:1".into());
        let said = ignored(&variables, true);
        assert_eq!(said.len(), 1, "{said:?}");
        assert_eq!(
            said[0].to_string(),
            "warning: `HOLDFAST_PEER` sets no key; did you mean `HOLDFAST_PEERS`?"
        );
    }
}
