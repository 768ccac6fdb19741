//! Config files: JSON, with errors that name the key.
//!
//! An unknown key is an error: a misspelt limit that silently keeps its default is found at
//! three in the morning. The error names the nearest known key.

mod lenient;

use crate::input::full_path;
use serde::de::{DeserializeOwned, DeserializeSeed};
use serde_json::{Map, Value, json};
use std::path::{Path, PathBuf};

/// What is wrong with a config.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file can't be read.
    #[error("config {path}: can't read it: {source}")]
    Read {
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// The file is not JSON.
    #[error("config {path}: not valid JSON at line {line}, column {column}: {message}")]
    Json {
        path: PathBuf,
        /// Line of the fault.
        line: usize,
        /// Column of the fault.
        column: usize,
        /// What is wrong there.
        message: String,
    },
    /// The file is JSON, but no object.
    #[error("config {path}: must be a JSON object")]
    NotAnObject { path: PathBuf },
    /// A key is unknown.
    #[error("config: unknown key `{}`{}", short(key), nearest.as_ref().map(|n| format!("; did you mean `{n}`?")).unwrap_or_default())]
    UnknownKey {
        /// The key, with its path.
        key: String,
        /// The nearest known one.
        nearest: Option<String>,
    },
    /// A required key is missing.
    #[error("config: `{key}` is required{}", variable.as_ref().map(|name| format!("; set it in the file or as {name} in the environment")).unwrap_or_default())]
    Missing {
        key: String,
        /// The variable that can set it as well.
        variable: Option<String>,
    },
    /// A value has the wrong type or range.
    #[error("config: `{}`: {}", short(key), short(message))]
    Invalid {
        /// The key, with its path.
        key: String,
        /// What is wrong and what is expected.
        message: String,
    },
    /// Several faults, each on its own line.
    #[error("{}", .0.iter().take(100).map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Many(Vec<ConfigError>),
}

impl ConfigError {
    /// A fault of one key's value.
    pub fn invalid(key: impl Into<String>, message: impl Into<String>) -> Self {
        ConfigError::Invalid { key: key.into(), message: message.into() }
    }
}

/// Returns an error if the relative `path` has no data in the working directory, but has data beside the config file
/// `config`. The program was then started in the wrong directory, and would begin with empty data.
pub fn misplaced(
    key: &str,
    path: &Path,
    config: &Path,
    has_data: impl Fn(&Path) -> bool,
) -> Option<ConfigError> {
    if has_data(path) {
        return None;
    }
    let configs = [full_path(config)].into_iter().chain(config.canonicalize());
    let found =
        configs.filter_map(|config| Some(config.parent()?.join(path))).find(|beside| has_data(beside))?;

    let why = format!(
        "is relative, so here it means {}, but the data is in {}; give that full path, or start the program in the directory of its config",
        full_path(path).display(),
        found.canonicalize().unwrap_or(found).display()
    );
    Some(ConfigError::invalid(key, why))
}

/// Reads the JSON object in `path`, and logs warnings about its content.
pub fn read_object(path: &Path) -> Result<Map<String, Value>, ConfigError> {
    let mut warnings = Vec::new();
    let object = read_with_warnings(path, &mut warnings);
    warnings.iter().for_each(|(key, text)| crate::passing!(warn, "`{key}` {text}"));
    object
}

/// Reads the JSON object in `path`, and adds each warning to `warnings` with its key.
pub fn read_with_warnings(
    path: &Path,
    warnings: &mut Vec<(String, String)>,
) -> Result<Map<String, Value>, ConfigError> {
    let path = &full_path(path);
    let text =
        crate::input::read_text(path).map_err(|source| ConfigError::Read { path: path.into(), source })?;

    let mut json = serde_json::Deserializer::from_str(&text);
    let read = lenient::Reader { key: "", warnings }.deserialize(&mut json);
    let value = read.and_then(|value| json.end().map(|()| value)).map_err(|e| {
        // Drop the position from serde's message, because our error has fields for it, and add the likely cause.
        let serde_message = e.to_string();
        let parts = serde_message.split(" at line").take(1).chain(lenient::cause(&text, &e));
        ConfigError::Json {
            path: path.into(),
            line: e.line(),
            column: e.column(),
            message: Vec::from_iter(parts).join(": "),
        }
    })?;

    match value {
        Value::Object(map) => Ok(map),
        _ => Err(ConfigError::NotAnObject { path: path.into() }),
    }
}

/// The object in the bytes of a config file; none if they are not valid.
pub(crate) fn parse_object(bytes: &[u8]) -> Option<Map<String, Value>> {
    let bytes = crate::input::decode(bytes).ok()?;
    let mut json = serde_json::Deserializer::from_slice(&bytes);
    let value = lenient::Reader { key: "", warnings: &mut Vec::new() }.deserialize(&mut json).ok()?;
    json.end().ok()?;
    value.as_object().cloned()
}

/// Turns an object into `T`, with the path of the key in every error.
///
/// `T` must carry `#[serde(deny_unknown_fields)]`.
pub fn from_object<T: DeserializeOwned>(object: Map<String, Value>) -> Result<T, ConfigError> {
    let object = Value::Object(object);
    check_file_names("", &object)?;
    lenient::deserialize(object).map_err(|e| {
        let path = e.path().to_string();
        let message = e.inner().to_string();
        match error_from_serde(&path, &message) {
            ConfigError::UnknownKey { key, nearest } => {
                ConfigError::UnknownKey { nearest: suggest_section::<T>(&key).or(nearest), key }
            }
            other => other,
        }
    })
}

/// Suggests `section.key` for an unknown key that `T` accepts in one of its sections.
///
/// Serde lists the known keys only in its error about an unknown key. So this function provokes that error with the key
/// `?`, first at the top level and then in each section.
fn suggest_section<T: DeserializeOwned>(path: &str) -> Option<String> {
    let known = |probe: Value| -> Vec<String> {
        let refusal = lenient::deserialize::<T>(probe).err().map(|e| e.inner().to_string());
        let refusal = refusal.filter(|message| message.starts_with("unknown field")).unwrap_or_default();
        quoted(&refusal).into_iter().skip(1).collect()
    };

    let key = path.rsplit('.').next()?.to_owned();
    let top = known(json!({"?": 0}));
    let section = top.iter().find(|section| known(json!({*section: {"?": 0}})).contains(&key));
    section.map(|section| format!("{section}.{key}"))
}

/// The parts of `text` that stand between backticks.
fn quoted(text: &str) -> Vec<String> {
    text.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Reads the value of one key, with its path in every error.
pub fn from_value<T: DeserializeOwned>(key: &str, value: Value) -> Result<T, ConfigError> {
    check_file_names(key, &value)?;
    lenient::deserialize(value).map_err(|e| {
        let inner = e.path().to_string();
        let path = match inner.as_str() {
            "." => key.to_owned(),
            inner if inner.starts_with('[') => format!("{key}{inner}"),
            inner => format!("{key}.{inner}"),
        };
        error_from_serde(&path, &e.inner().to_string())
    })
}

/// Turns serde's message into an error of ours. Serde gives unknown and missing fields only as text.
fn error_from_serde(path: &str, message: &str) -> ConfigError {
    // Builds a key's full path. Serde's `path` may end with the key already, and is `.` at the top level.
    let join = |key: &str| match path.rsplit_once(key) {
        Some((_, "")) => path.to_owned(),
        _ if path == "." => key.to_owned(),
        _ => format!("{path}.{key}"),
    };

    let names = quoted(message);
    if message.starts_with("unknown field") {
        let key = names.first().cloned().unwrap_or_default();
        let nearest = nearest(&key, names.get(1..).unwrap_or_default());
        return ConfigError::UnknownKey { key: join(&key), nearest };
    }
    if message.starts_with("missing field") {
        let key = join(names.first().map(String::as_str).unwrap_or_default());
        return ConfigError::Missing { key, variable: None };
    }
    ConfigError::invalid(path, without_value(message).as_deref().unwrap_or(message))
}

/// Removes the value, which may be a secret, from serde's "invalid type" message. Returns `None` if the message can
/// stay as it is: it is of another kind, or the key takes a number or a boolean and so holds no secret.
fn without_value(message: &str) -> Option<String> {
    let (found, expected) = message.strip_prefix("invalid type: ")?.rsplit_once(", expected ")?;
    let takes_no_secret = ["a boolean", "u8", "u16", "u32", "u64", "usize", "i64", "f64"].contains(&expected);
    let kind = found.split(['"', '`']).next()?.trim_end();
    (!takes_no_secret).then(|| format!("invalid type: {kind}, expected {expected}"))
}

/// Refuses a secret that is given where the name of its file belongs. Every later message about that file would show
/// the secret.
fn check_file_names(key: &str, value: &Value) -> Result<(), ConfigError> {
    match value {
        Value::Object(object) => object.iter().try_for_each(|(key, value)| check_file_names(key, value)),
        Value::String(name) if key.ends_with("_file") || key == "key_path" => {
            crate::secrets::fault_of_file_name(name).map_or(Ok(()), |why| Err(ConfigError::invalid(key, why)))
        }
        _ => Ok(()),
    }
}

/// The known name most like `key`, if any is like it at all.
pub fn nearest(key: &str, known: &[String]) -> Option<String> {
    if key.len() >= 200 {
        return None;
    }

    known
        .iter()
        .map(|name| (strsim::jaro_winkler(key, name), name))
        .filter(|(likeness, _)| *likeness > 0.8)
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .map(|(_, name)| name.clone())
}

/// Users' text, short enough for a message.
fn short(text: &str) -> String {
    match text.char_indices().nth(600) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    #[allow(dead_code)]
    struct Sample {
        node_id: String,
        #[serde(default)]
        heartbeat_interval: u64,
        #[serde(default)]
        peers: Vec<Peer>,
    }

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Peer {
        #[allow(dead_code)]
        id: String,
    }

    fn parse(json: &str) -> Result<Sample, String> {
        let Value::Object(map) = serde_json::from_str(json).unwrap() else { panic!() };
        from_object(map).map_err(|e| e.to_string())
    }

    #[test]
    fn an_unknown_key_names_the_nearest() {
        let error = parse(r#"{"node_id": "a", "heartbeat_intervall": 5}"#).unwrap_err();
        assert_eq!(error, "config: unknown key `heartbeat_intervall`; did you mean `heartbeat_interval`?");
        let error = parse(r#"{"node_id": "a", "peers": [{"id": "b", "hots": "x"}]}"#).unwrap_err();
        assert!(error.contains("peers[0].hots"), "{error}");
        assert_eq!(parse("{}").unwrap_err(), "config: `node_id` is required");
    }

    #[test]
    fn a_wrong_type_names_the_key() {
        let error = parse(r#"{"node_id": "a", "heartbeat_interval": "soon"}"#).unwrap_err();
        assert!(error.starts_with("config: `heartbeat_interval`: invalid type"), "{error}");
    }

    #[test]
    fn broken_json_names_line_and_column() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "{\n  \"a\": }").unwrap();
        let error = read_object(file.path()).unwrap_err().to_string();
        assert!(error.contains("line 2, column 8"), "{error}");
    }
}
