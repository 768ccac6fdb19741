//! Limits on the size of the values that other programs send.
//!
//! [`list`] counts a list's items while it parses them, because a short JSON item can take a hundred times its size in
//! memory. [`fit`] shrinks a value of any type, so a field that is added to that type needs no code of its own.

use crate::name::one_line;
use crate::service::MAX_NOTE_CHARS;
use serde::Serialize;
use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error, IgnoredAny, SeqAccess, Visitor};
use serde_json::Value;
use std::fmt;
use std::marker::PhantomData;

/// The most items of a list, and the most entries of a map, that [`fit`] keeps.
const MAX_ITEMS: usize = 64;

/// Shrinks `value` until its JSON has at most `most_bytes`.
///
/// Every text becomes one line of bounded length, and the lists lose items from their ends. A value that is too large
/// even with empty lists is replaced by its default.
pub(crate) fn fit<T: Serialize + DeserializeOwned + Default>(value: &mut T, most_bytes: usize) {
    let mut json = serde_json::to_value(&*value).unwrap_or_default();
    let mut most_items = MAX_ITEMS;
    cut(&mut json, most_items);

    // Texts are not shortened any further: some are commands, and half a command can be dangerous.
    while json.to_string().len() > most_bytes {
        if most_items == 0 {
            *value = T::default();
            return;
        }
        most_items /= 2;
        cut(&mut json, most_items);
    }
    *value = serde_json::from_value(json).unwrap_or_default();
}

/// Cuts every text in `json` to one line, every list to `most_items`, and every map to [`MAX_ITEMS`].
fn cut(json: &mut Value, most_items: usize) {
    match json {
        Value::String(text) => *text = one_line(text, MAX_NOTE_CHARS),
        Value::Array(items) => {
            items.truncate(most_items);
            items.iter_mut().for_each(|item| cut(item, most_items));
        }
        // In JSON a struct looks like a map. So `most_items` does not apply here, because it would drop fields.
        Value::Object(entries) => {
            for (key, mut value) in std::mem::take(entries).into_iter().take(MAX_ITEMS) {
                cut(&mut value, most_items);
                entries.insert(one_line(&key, MAX_NOTE_CHARS), value);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Deserializes a list, and fails if it has more than `LIMIT` items. Use it with `deserialize_with`.
pub(crate) fn list<'de, const LIMIT: usize, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(BoundedListVisitor::<LIMIT, T>(PhantomData))
}

/// The visitor for [`list`].
struct BoundedListVisitor<const LIMIT: usize, T>(PhantomData<T>);

impl<'de, const LIMIT: usize, T: Deserialize<'de>> Visitor<'de> for BoundedListVisitor<LIMIT, T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Vec<T>, A::Error> {
        let mut items = Vec::new();
        while items.len() < LIMIT {
            let Some(item) = access.next_element()? else { return Ok(items) };
            items.push(item);
        }

        // The list is full, so any further item is one too many.
        if access.next_element::<IgnoredAny>()?.is_some() {
            return Err(A::Error::custom(format_args!("has too many entries; at most {LIMIT} are allowed")));
        }
        Ok(items)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn texts_become_short_lines_and_lists_keep_their_beginning() {
        let mut texts = vec!["two\nlines".to_owned(), "x".repeat(5_000)];
        fit(&mut texts, 2_000);
        assert_eq!((texts[0].as_str(), texts[1].chars().count()), ("two lines", MAX_NOTE_CHARS));

        let mut numbers = Vec::from_iter(1_000..9_000);
        fit(&mut numbers, 50);
        assert_eq!(numbers, Vec::from_iter(1_000..1_008));
    }

    #[test]
    fn what_does_not_fit_without_its_lists_is_dropped() {
        let mut map = BTreeMap::from_iter((0..100).map(|key| (key.to_string(), "x".repeat(900))));
        fit(&mut map, 10_000);
        assert!(map.is_empty());
    }
}
