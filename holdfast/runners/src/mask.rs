//! PURE. Hides the values of variables that were passed by name.
//!
//! A value seldom appears as it is. A runner escapes it, and cuts it short: pytest prints `'postgres://a...ret@db/shop'`.
//! So a [`Mask`] knows the usual *spellings* of each value, and hides every stretch of [`STRETCH_BYTES`] that a text shares
//! with one. A spelling that is shorter than that is hidden where it appears whole.

mod report;

use api::variables::PassedNames;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Shorter values, such as `1` or `true`, are not hidden: they occur by chance.
const MIN_VALUE_CHARS: usize = 8;
/// pytest keeps this much of each end of a value in an assertion. A shorter stretch would hide ordinary words, such as the
/// `localhost` of a URL, wherever they appear.
const STRETCH_BYTES: usize = 12;
const REPLACEMENT: &[u8] = b"***";

/// Replaces values with `***`. The default hides nothing.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Mask {
    /// The stretches to hide, each padded with zeros.
    stretches: HashSet<[u8; STRETCH_BYTES]>,
    lengths: BTreeSet<usize>,
    /// For each pair of bytes, whether a stretch begins with it. This spares most positions of a text the hashing.
    beginnings: Vec<bool>,
}

impl Mask {
    /// Creates the mask that hides these values.
    pub fn new<'a>(values: impl IntoIterator<Item = &'a str>) -> Mask {
        let with_passwords = values.into_iter().flat_map(Mask::secrets_in);
        let mut mask = Mask::default();
        for spelling in with_passwords.flat_map(Mask::spellings) {
            let length = spelling.len().min(STRETCH_BYTES);
            spelling.as_bytes().windows(length).for_each(|stretch| mask.add(stretch));
        }
        mask
    }

    /// Creates the mask for the variables of a batch or a process, to which the worker has added the passed values.
    pub fn of(env: &BTreeMap<String, String>) -> Mask {
        let Ok(Some(passed)) = PassedNames::from_env(env) else { return Mask::default() };
        Mask::new(passed.names.iter().filter_map(|name| env.get(name)).map(String::as_str))
    }

    /// Returns the value, and its password if it is a URL with one.
    pub fn secrets_in(value: &str) -> impl Iterator<Item = &str> {
        std::iter::once(value).chain(password_in(value))
    }

    /// Returns the ways in which programs print a value, or none if it is too short to be hidden.
    pub fn spellings(value: &str) -> BTreeSet<String> {
        if value.chars().count() < MIN_VALUE_CHARS {
            return BTreeSet::new();
        }

        let unquoted = |quoted: String| quoted[1..quoted.len() - 1].to_owned();
        let json = unquoted(serde_json::json!(value).to_string());
        let python = json.replace("\\\"", "\"");
        let python_bytes = value.as_bytes().escape_ascii().to_string().replace("\\\"", "\"");
        BTreeSet::from([
            value.to_owned(),
            unquoted(format!("{value:?}")),
            json.encode_utf16().map(as_ascii_json).collect(),
            json,
            // Python escapes a single quote only in a text that has both kinds.
            python.replace('\'', "\\'"),
            python,
            python_bytes.replace("\\'", "'"),
            python_bytes,
            // The plugin records bytes as Latin-1.
            value.bytes().map(char::from).collect(),
            quick_xml::escape::escape(value).into_owned(),
            quick_xml::escape::partial_escape(value).into_owned(),
            ::program::percent_encode(value),
        ])
    }

    fn add(&mut self, stretch: &[u8]) {
        // The indentation of a value is that of any traceback too.
        if stretch.trim_ascii().is_empty() {
            return;
        }
        self.beginnings.resize(1 << 16, false);
        self.beginnings[first_pair(stretch)] = true;
        self.lengths.insert(stretch.len());
        self.stretches.insert(padded(stretch));
    }

    /// Whether there is nothing to hide.
    pub fn is_empty(&self) -> bool {
        self.stretches.is_empty()
    }

    /// Returns `bytes` with the values hidden. The result is borrowed if there were none.
    pub fn bytes<'a>(&self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        if self.is_empty() {
            return Cow::Borrowed(bytes);
        }

        let mut masked = Vec::new();
        let mut hidden_until = 0;
        for at in 0..bytes.len().saturating_sub(1) {
            let Some(length) = self.longest_stretch(&bytes[at..]) else { continue };
            // Stretches that overlap share one replacement.
            if at >= hidden_until {
                masked.extend_from_slice(&bytes[hidden_until..at]);
                masked.extend_from_slice(REPLACEMENT);
            }
            hidden_until = hidden_until.max(at + length);
        }

        if masked.is_empty() {
            return Cow::Borrowed(bytes);
        }
        masked.extend_from_slice(&bytes[hidden_until..]);
        Cow::Owned(masked)
    }

    /// Returns `text` with the values hidden.
    pub fn text(&self, text: &str) -> String {
        String::from_utf8_lossy(&self.bytes(text.as_bytes())).into_owned()
    }

    /// Hides the values in each of these texts.
    pub fn apply<'a>(&self, texts: impl IntoIterator<Item = &'a mut String>) {
        for text in texts {
            if let Cow::Owned(masked) = self.bytes(text.as_bytes()) {
                *text = String::from_utf8_lossy(&masked).into_owned();
            }
        }
    }

    /// The length of the longest stretch with which `rest` begins.
    fn longest_stretch(&self, rest: &[u8]) -> Option<usize> {
        if !self.beginnings[first_pair(rest)] {
            return None;
        }
        let mut candidates = self.lengths.iter().rev().filter_map(|length| rest.get(..*length));
        candidates.find(|candidate| self.stretches.contains(&padded(candidate))).map(<[u8]>::len)
    }
}

/// Shows nothing of the values.
impl std::fmt::Debug for Mask {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Mask").finish_non_exhaustive()
    }
}

fn first_pair(bytes: &[u8]) -> usize {
    usize::from(u16::from_be_bytes([bytes[0], bytes[1]]))
}

fn padded(stretch: &[u8]) -> [u8; STRETCH_BYTES] {
    let mut padded = [0; STRETCH_BYTES];
    padded[..stretch.len()].copy_from_slice(stretch);
    padded
}

fn as_ascii_json(unit: u16) -> String {
    match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    }
}

/// The password of a URL, which a database driver prints without the rest.
fn password_in(url: &str) -> Option<&str> {
    let (_scheme, rest) = url.split_once("://")?;
    let (login, _host) = rest.rsplit_once('@')?;
    login.split_once(':').map(|(_user, password)| password)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_value_is_hidden_however_it_is_printed() {
        let mask = Mask::new(["postgres://ann:hunter22@localhost/shop", "pä\"ss\\w'd\n<1", "1234567"]);

        for (printed, expected) in [
            ("at postgres://ann:hunter22@localhost/shop.", "at ***."),
            ("'postgres://a...ocalhost/shop' == ''", "'***...***' == ''"),
            ("password='hunter22' host='localhost'", "password='***' host='localhost'"),
            (r#"'pä"ss\\w\'d\n<1'"#, "'***'"),
            (r#"b'p\xc3\xa4"ss\\w\'d\n<1'"#, "b'***'"),
            (r#""p\u00e4\"ss\\w'd\n<1""#, "\"***\""),
            ("p%C3%A4%22ss%5Cw%27d%0A%3C1", "***"),
            ("1234567", "1234567"),
        ] {
            assert_eq!(mask.text(printed), expected);
        }
    }

    proptest! {
        #![proptest_config(crate::seeded(64))]

        #[test]
        fn any_long_part_of_a_value_is_hidden_and_nothing_else(
            value in "[a-cé\"\\\\]{24,40}",
            cut in 0..12_usize,
            around in "[G-Z ]{0,20}",
        ) {
            let part: String = value.chars().skip(cut).collect();

            let masked = Mask::new([value.as_str()]).text(&format!("{around}{part}{around}"));

            prop_assert_eq!(masked, format!("{around}***{around}"));
        }
    }
}
