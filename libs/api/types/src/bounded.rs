//! Lists that are counted while they are parsed: a short item of JSON can take a hundred times its size in memory.

use serde::de::{Deserialize, Deserializer, Error, IgnoredAny, SeqAccess, Visitor};
use std::fmt;
use std::marker::PhantomData;

/// Reads a list of at most `LIMIT` items; for `deserialize_with`.
pub(crate) fn list<'de, const LIMIT: usize, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(Items::<LIMIT, T>(PhantomData))
}

struct Items<const LIMIT: usize, T>(PhantomData<T>);

impl<'de, const LIMIT: usize, T: Deserialize<'de>> Visitor<'de> for Items<LIMIT, T> {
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
        match access.next_element::<IgnoredAny>()? {
            Some(_) => {
                Err(A::Error::custom(format_args!("has too many entries; at most {LIMIT} are allowed")))
            }
            None => Ok(items),
        }
    }
}
