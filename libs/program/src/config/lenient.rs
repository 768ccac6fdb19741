//! Reads configs leniently: accepts values whose meaning is obvious, and explains common syntax errors.
//!
//! The module has three separate parts:
//!
//! - [`Reader`] parses the text into a JSON value. It expands `~` in paths, and warns of repeated keys.
//! - [`deserialize`] turns that value into the config's type. It corrects values such as `"8080"` for a number.
//! - [`cause`] guesses why a text is not valid JSON.

use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use serde_path_to_error::Segment;

/// The maximum number of values that are corrected. Each correction costs another pass over the config.
const MAX_CORRECTIONS: usize = 500;
const MAX_WARNINGS: usize = 20;

/// Parses one JSON value, and expands the paths in it. Each nested value gets a `Reader` of its own.
pub(super) struct Reader<'a> {
    /// The key that the value belongs to. It is empty for the whole config, and for an item of a list.
    pub key: &'a str,
    /// The warnings so far, each as its key and its text.
    pub warnings: &'a mut Vec<(String, String)>,
}

impl Reader<'_> {
    fn warn(&mut self, key: &str, text: String) {
        if self.warnings.len() < MAX_WARNINGS {
            self.warnings.push((super::short(key), text));
        }
    }
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E: Error>(mut self, text: &str) -> Result<Value, E> {
        // Only paths are expanded. The last word of the key says whether its value is a path.
        let last_word = self.key.rsplit('_').next().unwrap_or_default();
        if !["dir", "directory", "path", "file", "config", "cwd", "socket"].contains(&last_word) {
            return Ok(text.into());
        }
        let (path, warning) = crate::input::path(text);
        if let Some(warning) = warning {
            self.warn(self.key, warning);
        }
        Ok(path.to_string_lossy().into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(Reader { key: "", warnings: self.warnings })? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut access: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some(key) = access.next_key::<String>()? {
            let value = access.next_value_seed(Reader { key: &key, warnings: self.warnings })?;
            if object.contains_key(&key) {
                self.warn(&key, "appears twice in the config; the last value is used".into());
            }
            object.insert(key, value);
        }
        Ok(object.into())
    }
}

/// Deserializes `T`, taking `"8080"` and `8080.0` for a number and `"true"` for a boolean where `T` wants one.
pub(super) fn deserialize<T: DeserializeOwned>(
    mut config: Value,
) -> Result<T, serde_path_to_error::Error<serde_json::Error>> {
    for _ in 0..MAX_CORRECTIONS {
        let error = match serde_path_to_error::deserialize(&config) {
            Ok(read) => return Ok(read),
            Err(error) => error,
        };

        // Find the value that serde refused, correct it, and try again.
        let refused = error.path().iter().try_fold(&mut config, |value, step| match step {
            Segment::Seq { index } => value.get_mut(*index),
            Segment::Map { key } | Segment::Enum { variant: key } => value.get_mut(key),
            Segment::Unknown => None,
        });
        let Some(refused) = refused else { return Err(error) };
        let Some(corrected) = intended_value(refused) else { return Err(error) };
        *refused = corrected;
    }
    serde_path_to_error::deserialize(&config)
}

/// The number or boolean that a refused value obviously means, such as `8080` for `"8080"` or `8080.0`.
fn intended_value(value: &Value) -> Option<Value> {
    if let Value::String(text) = value {
        let parsed: Value = serde_json::from_str(&text.to_lowercase()).ok()?;
        return (parsed.is_number() || parsed.is_boolean()).then_some(parsed);
    }

    // A float stands for an integer if it has no fraction, is not negative, and is small enough to be exact.
    let number = value.as_f64()?;
    let means_integer = value.is_f64() && number.fract() == 0.0 && (0.0..1e15).contains(&number);
    means_integer.then(|| Value::from(number as u64))
}

/// The likely cause of a syntax error in `text`, judging by the characters at the error's position.
pub(super) fn cause(text: &str, error: &serde_json::Error) -> Option<&'static str> {
    if text.trim().is_empty() {
        return Some("the file is empty");
    }

    // Split the line in front of the offending character. Serde counts lines and columns from 1.
    let line = text.split('\n').nth(error.line().checked_sub(1)?)?;
    let (before, rest) = line.split_at(line.floor_char_boundary(error.column().saturating_sub(1)));
    let offending = rest.chars().next()?;
    let rest_starts_with = |starts: &[&str]| starts.iter().any(|start| rest.starts_with(start));
    // Templates leave placeholders such as `${NAME}`, `<name>`, `%NAME%` and `{{ name }}`.
    let is_placeholder = matches!(offending, '$' | '<' | '%') || (offending == '{' && before.ends_with('{'));

    if error.is_eof() {
        Some("the file ends too early")
    } else if before.ends_with('\\') {
        Some(r"write a backslash as \\")
    } else if rest_starts_with(&["#", "//", "/*"]) {
        Some("JSON has no comments; remove this one")
    } else if matches!(offending, '\'' | '“' | '”' | '‘' | '’' | '„') {
        Some("JSON needs straight double quotes")
    } else if offending == '`' {
        Some("remove the Markdown fence around the JSON")
    } else if rest_starts_with(&["NaN", "Infinity", "True", "False", "None"]) {
        Some("JSON has no such word; write a number, true, false or null")
    } else if is_placeholder {
        Some("this looks like a placeholder that was not filled in")
    } else if matches!(offending, '\u{a0}' | '\u{200b}' | '\u{feff}' | '\u{1a}' | '\0') {
        Some("remove the invisible character or non-breaking space there")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{from_value, read_with_warnings};
    use proptest::prelude::*;
    use serde_json::{Value, json};

    fn read(text: &str) -> Result<(Value, Vec<(String, String)>), String> {
        let (file, mut warnings) = (tempfile::NamedTempFile::new().unwrap(), Vec::new());
        std::fs::write(&file, text).unwrap();
        let object = read_with_warnings(file.path(), &mut warnings).map_err(|error| error.to_string())?;
        Ok((object.into(), warnings))
    }

    #[test]
    fn the_cause_of_a_syntax_error_is_named() {
        for (text, cause) in [
            ("{\r\n // a\r\n}", "comments"),
            ("# a\n{}", "comments"),
            (r#"{"a": 1 /* b */}"#, "comments"),
            ("{“a”: 1}", "straight"),
            (r#"{"a": ${A}}"#, "placeholder"),
            (r#"{"a": {{ a }}}"#, "placeholder"),
            ("{\u{a0}}", "non-breaking"),
            (r#"{"a": "C:\data"}"#, "backslash"),
            ("\n", "empty"),
            ("```json\n{}\n```", "fence"),
            (r#"{"a": NaN}"#, "no such word"),
            (r#"{"a": True}"#, "no such word"),
        ] {
            assert!(read(text).unwrap_err().contains(cause), "{text}: {:?}", read(text));
        }
    }

    #[test]
    fn a_key_that_appears_twice_gets_a_warning_at_any_depth() {
        let (value, warnings) = read(r#"{"peers": [{"port": 1, "port": 2}, {"port": 3}]}"#).unwrap();
        assert_eq!((&value["peers"][0]["port"], warnings.len(), &*warnings[0].0), (&json!(2), 1, "port"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_number_is_read_however_it_is_spelled_and_text_stays_text(port: u16) {
            let given = json!([port.to_string(), f64::from(port), port.to_string(), "True"]);
            prop_assert_eq!(from_value::<(u16, u16, String, bool)>("k", given).unwrap(), (port, port, port.to_string(), true));
            prop_assert!(from_value::<u16>("k", json!(f64::from(port) + 0.5)).is_err());
        }

        #[test]
        fn any_text_is_read_as_plain_json_would_be(value in r#"(-?[0-9.]{1,3}|"\PC{0,3}"|null|\[true\]|[\[\]{},:/é\\\r\n]){0,3}"#) {
            let text = format!("{{\"a\": {value}}}");
            prop_assert_eq!(read(&format!("\u{feff}{text}")).ok().map(|read| read.0), serde_json::from_str(&text).ok());
        }
    }
}
