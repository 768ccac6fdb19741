//! Reads the files and variables that users provide. It tolerates what editors, Windows and templates leave in them,
//! such as byte order marks, UTF-16 and quotes.

use std::borrow::Cow;
use std::io::{Error, ErrorKind, Read, Result};
use std::path::{Path, PathBuf};

/// The largest config, list of nodes, token, secret or certificate file.
pub const MAX_FILE_BYTES: u64 = 4 << 20;

fn invalid(why: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidData, why.into())
}

/// A text without its byte order mark.
enum Encoded<'a> {
    /// UTF-8, or another superset of ASCII.
    Bytes(&'a [u8]),
    Utf16(Vec<u16>),
}

/// Recognizes the encoding by its byte order mark. UTF-16 without a mark is refused. It is recognized by the zero in
/// every other byte.
fn detect_encoding(bytes: &[u8]) -> Result<Encoded<'_>> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        Ok(Encoded::Utf16(rest.as_chunks().0.iter().copied().map(unit).collect()))
    };
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            Err(invalid("it is encoded as UTF-32; save it as UTF-8"))
        }
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [1..=255, 0, 1..=255, 0, ..] | [0, 1..=255, 0, 1..=255, ..] => {
            Err(invalid("it is encoded as UTF-16 without a byte order mark; save it as UTF-8"))
        }
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => Ok(Encoded::Bytes(rest)),
    }
}

/// Removes a byte order mark and converts UTF-16 to UTF-8. Other bytes pass unchecked.
///
/// Fails for UTF-32, and for UTF-16 that has no mark or is damaged.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, [u8]>> {
    match detect_encoding(bytes)? {
        Encoded::Bytes(rest) => Ok(rest.into()),
        Encoded::Utf16(units) => match String::from_utf16(&units) {
            Ok(text) if bytes.len().is_multiple_of(2) => Ok(text.into_bytes().into()),
            _ => Err(invalid("it begins as UTF-16, but is not valid UTF-16; save it as UTF-8")),
        },
    }
}

/// Like [`decode`], for the output of other programs, which may be cut off: invalid characters become U+FFFD.
pub fn decode_lossy(bytes: &[u8]) -> Result<Cow<'_, str>> {
    Ok(match detect_encoding(bytes)? {
        Encoded::Bytes(rest) => String::from_utf8_lossy(rest),
        Encoded::Utf16(units) => String::from_utf16_lossy(&units).into(),
    })
}

/// A file's bytes after [`decode`].
pub fn read(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(invalid(format!("it is larger than the limit of {} MiB", MAX_FILE_BYTES >> 20)));
    }
    decode(&bytes).map(Cow::into_owned)
}

/// A file's text, without a byte order mark.
pub fn read_text(path: &Path) -> Result<String> {
    String::from_utf8(read(path)?).map_err(|error| {
        let line = error.as_bytes()[..error.utf8_error().valid_up_to()].split(|byte| *byte == b'\n').count();
        invalid(format!("line {line} is not valid UTF-8; save the file as UTF-8"))
    })
}

/// A value without the line end, and without the quotes that `docker run --env-file` leaves around it.
pub fn unquoted(value: &str) -> &str {
    let value = value.trim();
    let within =
        |quote| value.strip_prefix(quote)?.strip_suffix(quote).filter(|inner: &&str| !inner.contains(quote));
    within('"').or_else(|| within('\'')).unwrap_or(value)
}

/// The file that the environment variable `name` names. An empty variable names none.
pub fn file_variable(name: &str) -> Option<PathBuf> {
    let value = std::env::var_os(name)?;
    let Some(text) = value.to_str() else { return Some(value.into()) };
    if unquoted(text).is_empty() {
        return None;
    }
    Some(path(text).0)
}

/// The items of a list that is separated by commas, semicolons or white space, each without its quotes.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    // Semicolons don't separate items if the text contains a login (`@`), because a proxy's password may contain one.
    let items = text.split(move |c: char| c.is_whitespace() || c == ',' || (c == ';' && !text.contains('@')));
    items.map(|item| item.trim_matches(['"', '\''])).filter(|item| !item.is_empty())
}

/// A URL, valid or not, for messages and pages: without the login, the path and the query, which may hold secrets.
pub fn without_credentials(url: &str) -> String {
    let scheme_end = url.find("://").filter(|at| !url[..*at].contains([':', '/', '?', '@']));
    let (scheme, rest) = url.split_at(scheme_end.map_or(0, |at| at + 3));

    // An `@` after `/`, `?` or `#` is ambiguous: either the password contains that character, or the path contains the
    // `@`. The host can't be told from the secrets, so hide everything.
    if rest.split_once(['/', '?', '#']).is_some_and(|(_, after)| after.contains('@')) {
        return format!("{scheme}***");
    }

    let (address, shown_query) = match rest.split_once(['?', '#']) {
        Some((address, _)) => (address, "?***"),
        None => (rest, ""),
    };
    let (authority, shown_path) = match address.split_once('/') {
        Some((authority, "")) => (authority, "/"),
        Some((authority, _)) => (authority, "/***"),
        None => (address, ""),
    };
    let host = authority.rsplit_once('@').map_or(authority.to_owned(), |(_, host)| format!("***@{host}"));
    format!("{scheme}{host}{shown_path}{shown_query}")
}

/// Makes a path absolute, so that messages say which file is meant. It stays relative if this user can't reach the
/// working directory by its absolute path.
pub fn full_path(path: &Path) -> PathBuf {
    let is_reachable = std::env::current_dir().is_ok_and(|folder| folder.join(".").exists());
    match std::path::absolute(path) {
        Ok(absolute) if path.is_relative() && is_reachable => absolute,
        _ => path.to_owned(),
    }
}

/// Removes the quotes around a path, and expands `~` to the home directory. The exception is a path that exists as it
/// is written, such as a folder that is really named `~`. That path is returned unchanged, together with a warning.
pub fn path(literal: &str) -> (PathBuf, Option<String>) {
    let bare = Path::new(unquoted(literal));
    let meant = match (bare.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => bare.to_owned(),
    };

    if meant == Path::new(literal) || !Path::new(literal).exists() {
        return (meant, None);
    }
    let warning = format!(
        "is taken literally as {literal:?}, because that exists; to use {}, stop the program and move it there",
        meant.display()
    );
    (literal.into(), Some(warning))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_shown_without_its_secrets() {
        for (url, shown) in [
            ("http://u:p@ss@h:1/x", "http://***@h:1/***"),
            ("u:p@h:1", "***@h:1"),
            ("http://u:p?ss@h:1", "http://***"),
            ("u:p@h/?next=http://x", "***@h/?***"),
            ("https://h/?key=k", "https://h/?***"),
            ("http://h:1/tenant/k", "http://h:1/***"),
            ("http://u:p/ss@h:1", "http://***"),
            ("http://h:1/", "http://h:1/"),
        ] {
            assert_eq!(without_credentials(url), shown);
        }
    }

    #[test]
    fn a_file_gives_its_text_or_names_its_encoding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (bytes, expected) in [
            (&b"\xef\xbb\xbfab"[..], "ab"),
            (b"\xff\xfea\0b\0", "ab"),
            (b"\xfe\xff\0a\0\xe9", "aé"),
            (b"\0a\0b", "it is encoded as UTF-16 without a byte order mark"),
            (b"a\0b\0", "it is encoded as UTF-16 without a byte order mark"),
            (b"\xff\xfea\0\n", "it begins as UTF-16, but"),
            (b"\xff\xfea\0\0\xd8", "it begins as UTF-16, but"),
            (b"\xff\xfe\0\0a\0\0\0", "it is encoded as UTF-32"),
            (b"a\n\xe9", "line 2 is not valid UTF-8"),
        ] {
            std::fs::write(&file, bytes).unwrap();
            let read = read_text(file.path()).unwrap_or_else(|error| error.to_string());
            assert!(read.starts_with(expected), "{read}");
        }
        assert!(read(Path::new("/dev/zero")).unwrap_err().to_string().contains("4 MiB"));
    }

    #[test]
    fn damaged_output_keeps_what_can_be_read() {
        assert_eq!(decode_lossy(b"a\xe9").unwrap(), "a\u{fffd}");
        assert_eq!(decode_lossy(b"\xff\xfea\0\0\xd8b").unwrap(), "a\u{fffd}");
    }

    #[test]
    fn a_path_is_what_was_meant_unless_the_literal_one_exists() {
        for literal in ["\"/a b\"", "'/a b'\r", "/a b\n"] {
            assert_eq!(path(literal), ("/a b".into(), None));
        }
        assert_eq!(path("~/a").0, std::env::home_dir().unwrap().join("a"));
        assert_eq!(path("~a").0, Path::new("~a"));
        let folder = tempfile::TempDir::with_suffix("\r").unwrap();
        let (used, warning) = path(folder.path().to_str().unwrap());
        assert!(used == folder.path() && warning.is_some());
    }
}
