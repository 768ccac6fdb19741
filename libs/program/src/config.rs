//! Config files: JSON, with errors that name the key.
//!
//! An unknown key is an error, because a misspelt key would otherwise leave its setting at the default without anybody
//! noticing. The error names the nearest known key.

mod lenient;

use crate::input::full_path;
use serde::de::{DeserializeOwned, DeserializeSeed};
use serde_json::{Map, Value, json};
use std::path::{Path, PathBuf};

/// An unknown key of this length or more gets no suggestion.
const MAX_COMPARED_BYTES: usize = 200;
/// A known key is suggested only if its Jaro-Winkler similarity to the unknown key is above this. Equal keys have 1.
const MIN_SIMILARITY: f64 = 0.8;
/// How much of a user's text an error message quotes.
const MAX_QUOTED_CHARS: usize = 600;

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
        /// The line of the syntax error.
        line: usize,
        /// The column of the syntax error.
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
    /// Several errors, each on its own line.
    #[error("{}", .0.iter().take(100).map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Many(Vec<ConfigError>),
}

impl ConfigError {
    /// An error in one key's value.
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

    // The config may be a symlink, so look beside the link first, and then beside its target.
    let mut configs = vec![full_path(config)];
    if let Ok(target) = config.canonicalize() {
        configs.push(target);
    }
    let config_folders = configs.iter().filter_map(|config| config.parent());
    let found = config_folders.map(|folder| folder.join(path)).find(|beside| has_data(beside))?;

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
    let to_config_error = |error: serde_json::Error| syntax_error(path, &text, &error);
    let value = lenient::Reader { key: "", warnings }.deserialize(&mut json).map_err(to_config_error)?;
    // Only white space may follow the value.
    json.end().map_err(to_config_error)?;

    match value {
        Value::Object(map) => Ok(map),
        _ => Err(ConfigError::NotAnObject { path: path.into() }),
    }
}

/// Describes a syntax error in `text`, the content of the file `path`, and adds its likely cause.
fn syntax_error(path: &Path, text: &str, error: &serde_json::Error) -> ConfigError {
    // Drop the position from serde's message, because our error has fields for it.
    let serde_message = error.to_string();
    let problem = serde_message.split(" at line").next().unwrap_or_default();
    let message = match lenient::cause(text, error) {
        Some(cause) => format!("{problem}: {cause}"),
        None => problem.to_owned(),
    };
    ConfigError::Json { path: path.into(), line: error.line(), column: error.column(), message }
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
fn suggest_section<T: DeserializeOwned>(path: &str) -> Option<String> {
    let key = path.rsplit('.').next()?.to_owned();
    let top_level_keys = known_keys::<T>(json!({"?": 0}));
    let has_key = |section: &&String| known_keys::<T>(json!({*section: {"?": 0}})).contains(&key);
    let section = top_level_keys.iter().find(has_key)?;
    Some(format!("{section}.{key}"))
}

/// The keys that `T` accepts in the place where `probe` has the made-up key `?`.
///
/// Serde lists the known keys only in its error about an unknown key, so `probe` provokes that error. The error's text
/// is like "unknown field `?`, expected `host` or `port`".
fn known_keys<T: DeserializeOwned>(probe: Value) -> Vec<String> {
    let Err(error) = lenient::deserialize::<T>(probe) else { return Vec::new() };
    let message = error.inner().to_string();
    if !message.starts_with("unknown field") {
        return Vec::new();
    }
    quoted(&message).into_iter().skip(1).collect()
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
    // The message names the offending key first. For an unknown key, the known keys follow.
    let names = quoted(message);
    if message.starts_with("unknown field") {
        let key = names.first().cloned().unwrap_or_default();
        let nearest = nearest(&key, names.get(1..).unwrap_or_default());
        // Serde's path usually ends with the unknown key already.
        let path_has_key = path == key || path.ends_with(&format!(".{key}"));
        let key = if path_has_key { path.to_owned() } else { key_with_path(path, &key) };
        return ConfigError::UnknownKey { key, nearest };
    }
    if message.starts_with("missing field") {
        let key = key_with_path(path, names.first().map(String::as_str).unwrap_or_default());
        return ConfigError::Missing { key, variable: None };
    }
    ConfigError::invalid(path, without_value(message).as_deref().unwrap_or(message))
}

/// The full name of `key`, such as `policy.retry_limit`. `path` leads to the key's object, and is `.` at the top level.
fn key_with_path(path: &str, key: &str) -> String {
    if path == "." { key.to_owned() } else { format!("{path}.{key}") }
}

/// Removes the value, which may be a secret, from serde's "invalid type" message. Returns `None` if the message can
/// stay as it is: it is of another kind, or the key takes a number or a boolean and so holds no secret.
fn without_value(message: &str) -> Option<String> {
    let (found, expected) = message.strip_prefix("invalid type: ")?.rsplit_once(", expected ")?;
    let takes_no_secret = ["a boolean", "u8", "u16", "u32", "u64", "usize", "i64", "f64"].contains(&expected);
    // `found` is the value's type followed by the quoted value, such as `string "swordfish"`.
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
    if key.len() >= MAX_COMPARED_BYTES {
        return None;
    }

    known
        .iter()
        .map(|name| (strsim::jaro_winkler(key, name), name))
        .filter(|(similarity, _)| *similarity > MIN_SIMILARITY)
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .map(|(_, name)| name.clone())
}

/// Shortens a user's text for an error message.
fn short(text: &str) -> String {
    match text.char_indices().nth(MAX_QUOTED_CHARS) {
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
    fn a_key_is_not_taken_for_the_end_of_its_section_name() {
        let missing = from_value::<Peer>("grid", json!({})).unwrap_err();
        assert_eq!(missing.to_string(), "config: `grid.id` is required");
        let unknown = error_from_serde("grid", "unknown field `id`, there are no fields");
        assert_eq!(unknown.to_string(), "config: unknown key `grid.id`");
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
