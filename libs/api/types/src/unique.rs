//! Deserializers for JSON objects in which each key may appear only once.
//!
//! If a key appears twice, some JSON parsers take the first value and others take the last. The value that one program
//! has checked might then differ from the value that another program uses. So these deserializers refuse a duplicate
//! key.

use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor};
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

/// Parsing fails if a map has more keys than this. Most maps have a lower limit, which is checked after parsing.
const MAX_KEYS: usize = 50_000;

/// A map that fails to deserialize if a key appears twice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unique<V>(pub BTreeMap<String, V>);

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Unique<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(UniqueKeysVisitor(PhantomData)).map(Unique)
    }
}

/// Deserializes a map without duplicate keys. Use it with `deserialize_with`.
pub fn map<'de, V, D>(deserializer: D) -> Result<BTreeMap<String, V>, D::Error>
where
    V: Deserialize<'de>,
    D: Deserializer<'de>,
{
    Unique::deserialize(deserializer).map(|Unique(map)| map)
}

/// Deserializes a list of maps, each without duplicate keys. Use it with `deserialize_with`.
pub fn maps<'de, V, D>(deserializer: D) -> Result<Vec<BTreeMap<String, V>>, D::Error>
where
    V: Deserialize<'de>,
    D: Deserializer<'de>,
{
    let maps = Vec::<Unique<V>>::deserialize(deserializer)?;
    Ok(maps.into_iter().map(|Unique(map)| map).collect())
}

/// Deserializes `any_of` in a task's requirements: a list of limited length whose maps have no duplicate keys.
pub(crate) fn alternatives<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<BTreeMap<String, String>>, D::Error> {
    let maps = crate::bounded::list::<{ crate::task::MAX_ALTERNATIVES }, _, _>(deserializer)?;
    Ok(maps.into_iter().map(|Unique(map)| map).collect())
}

/// The visitor for [`Unique`].
struct UniqueKeysVisitor<V>(PhantomData<V>);

impl<'de, V: Deserialize<'de>> Visitor<'de> for UniqueKeysVisitor<V> {
    type Value = BTreeMap<String, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let mut map = BTreeMap::new();
        while let Some((key, value)) = access.next_entry::<String, V>()? {
            if map.contains_key(&key) {
                return Err(A::Error::custom(format_args!("duplicate key `{}`", key.escape_debug())));
            }
            if map.len() == MAX_KEYS {
                return Err(A::Error::custom(format_args!(
                    "has more than {MAX_KEYS} entries, which is too many"
                )));
            }
            map.insert(key, value);
        }
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_may_stand_once() {
        let good: Unique<u64> = serde_json::from_str(r#"{"a": 1, "b": 2}"#).unwrap();
        assert_eq!(good.0.len(), 2);
        let error = serde_json::from_str::<Unique<u64>>(r#"{"a": 1, "\u0061": 2}"#).unwrap_err();
        assert!(error.to_string().contains("duplicate key `a`"), "{error}");
        assert!(
            serde_json::from_str::<Unique<u64>>("[]").unwrap_err().to_string().contains("expected a map")
        );
    }
}
