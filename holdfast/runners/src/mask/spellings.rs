//! PURE. The ways in which programs print a text.
//!
//! Percent signs and backslashes before punctuation need no spelling, because a [`super::Mask`] reads through them.

use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine};

/// Longer secrets are not looked for in Base64, which takes about 150 bytes of memory for each of their bytes.
const MAX_BASE64_BYTES: usize = 4096;

/// Each of these spells a text character by character, so the parts of a value can be spelled one by one.
pub(super) const ESCAPES: [fn(&str) -> String; 13] = [
    str::to_owned,
    |text| unquoted(&format!("{text:?}")),
    json,
    |text| json(text).encode_utf16().map(as_ascii_json).collect(),
    // Go's JSON is safe to embed in HTML.
    |text| json(text).replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026"),
    // Python's bytes.
    |text| text.as_bytes().escape_ascii().to_string(),
    // The plugin records bytes as Latin-1.
    |text| text.bytes().map(char::from).collect(),
    |text| quick_xml::escape::escape(text).into_owned(),
    |text| quick_xml::escape::partial_escape(text).into_owned(),
    // The HTML of Python's library, and that of Jinja and Go.
    |text| quick_xml::escape::escape(text).replace("&apos;", "&#x27;"),
    |text| quick_xml::escape::escape(text).replace("&apos;", "&#39;").replace("&quot;", "&#34;"),
    ::program::percent_encode,
    // A field of a form.
    |text| text.replace(' ', "+"),
];

/// Returns `spelling` with each kind of quote escaped or not, because Python escapes only the kind that encloses a text.
pub(super) fn quotings(spelling: &str) -> [String; 3] {
    let bare = spelling.replace("\\\"", "\"").replace("\\'", "'");
    [spelling.to_owned(), bare.replace('\'', "\\'"), bare]
}

/// The characters that stand for `secret` wherever it lies in a text in Base64, such as a header for Basic
/// authentication.
pub(super) fn in_base64(secret: &str) -> Vec<String> {
    if secret.len() > MAX_BASE64_BYTES {
        return Vec::new();
    }

    let mut spellings = Vec::new();
    for bytes_before in 0..3_usize {
        // A character has six bits. Those at the two ends may also depend on the secret's neighbours.
        let shifted = [&[0; 2][..bytes_before], secret.as_bytes()].concat();
        let own = (bytes_before * 8).div_ceil(6)..shifted.len() * 8 / 6;
        for alphabet in [BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD] {
            spellings.push(alphabet.encode(&shifted)[own.clone()].to_owned());
        }
    }
    spellings
}

fn json(text: &str) -> String {
    unquoted(&serde_json::json!(text).to_string())
}

fn unquoted(quoted: &str) -> String {
    quoted[1..quoted.len() - 1].to_owned()
}

fn as_ascii_json(unit: u16) -> String {
    match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    }
}
