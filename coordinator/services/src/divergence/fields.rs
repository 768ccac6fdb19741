//! PURE. The fields in which two records differ.

use api::divergence::FieldDifference;
use api::name::one_line;
use serde_json::Value;
use std::collections::BTreeSet;

/// The most differences that are listed for one record.
const MAX_FIELDS: usize = 10;
/// How many characters of a value are shown.
const VALUE_CHARS: usize = 200;
/// How many of the shown characters come before the first difference. This also limits the length of a key.
const LEAD_CHARS: usize = 60;

/// Compares this node's record with the peer's. `None` stands for a record that the node lacks.
pub(super) fn differences(own: Option<&Value>, other: Option<&Value>) -> Vec<FieldDifference> {
    let mut found = Vec::new();
    walk("", own, other, &mut found);
    found
}

/// Adds to `found` the differences at or below `path`, which has a form such as `.attempts[0].worker`.
fn walk(path: &str, own: Option<&Value>, other: Option<&Value>, found: &mut Vec<FieldDifference>) {
    match (own, other) {
        _ if own == other || found.len() == MAX_FIELDS => {}
        (Some(Value::Object(a)), Some(Value::Object(b))) => {
            for key in a.keys().chain(b.keys()).collect::<BTreeSet<_>>() {
                walk(&format!("{path}.{}", one_line(key, LEAD_CHARS)), a.get(key), b.get(key), found);
            }
        }
        (Some(Value::Array(a)), Some(Value::Array(b))) => {
            for at in 0..a.len().max(b.len()) {
                walk(&format!("{path}[{at}]"), a.get(at), b.get(at), found);
            }
        }
        _ => {
            // Long values are shown from shortly before the first character in which they differ.
            let texts = [own, other].map(|value| value.map(Value::to_string));
            let [a, b] = texts.each_ref().map(|text| text.as_deref().unwrap_or_default().chars());
            let common_chars = a.zip(b).take_while(|(a, b)| a == b).count();
            let skipped = common_chars.saturating_sub(LEAD_CHARS);
            let [value, reference_value] = texts.map(|text| text.map(|text| excerpt(&text, skipped)));
            found.push(FieldDifference {
                field: path.strip_prefix('.').unwrap_or("the whole record").into(),
                value,
                reference_value,
            });
        }
    }
}

/// Up to [`VALUE_CHARS`] characters after the first `skipped`, with an ellipsis wherever text is left out.
fn excerpt(text: &str, skipped: usize) -> String {
    let mut rest = text.chars().skip(skipped);
    let kept: String = rest.by_ref().take(VALUE_CHARS).collect();
    format!("{}{kept}{}", if skipped > 0 { "…" } else { "" }, if rest.next().is_some() { "…" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_difference_deep_in_a_long_value_is_shown_with_its_path() {
        let record = |word| json!({"same": 1, "config": {"command": ["sh", format!("{0}{word}{0}", "é".repeat(9_000))]}});
        let found = differences(Some(&record("left")), Some(&record("right")));
        let [FieldDifference { field, value: Some(own), reference_value: Some(other) }] = &found[..] else {
            panic!("{found:?}")
        };
        assert_eq!((field.as_str(), own.chars().count()), ("config.command[1]", VALUE_CHARS + 2));
        assert!(own.contains("left") && other.contains("right"));
    }

    #[test]
    fn missing_records_and_many_fields_are_bounded() {
        assert_eq!(differences(None, Some(&json!({"a": 1})))[0].field, "the whole record");
        assert_eq!(differences(Some(&json!({"a": vec![1; 99]})), Some(&json!({"a": []}))).len(), MAX_FIELDS);
    }
}
