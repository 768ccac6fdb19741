//! Hides secrets in text that Holdfast shows. There are two ways to find a secret:
//!
//! - [`without_credentials`] hides whatever has the form of a credential, such as a token or the login in a URL.
//! - [`Secrets`] hides known values, when Holdfast quotes the output of a command or the answer of a server.
//!
//! A command may print its arguments, and a server may repeat the URL or a header. There is no way to know which of
//! these values is a password, so [`Secrets`] treats all of them as secrets. It also splits each value into *parts*,
//! such as `user` and `password` in `user:password`, because the text may repeat only one part.
//!
//! The repeated value may be quoted, escaped or truncated, so only its letters and digits are compared. For example,
//! `p@ss-1` is compared as `pss1`.

use percent_encoding::percent_decode_str;
use std::collections::BTreeSet;
use std::path::Path;

/// Stands for what is hidden.
pub const HIDDEN: &str = "***";
/// Any stretch of a secret with this many letters and digits is hidden, wherever it appears. A shorter secret is hidden
/// only where it stands alone, so `a1` is not hidden in `sda1`.
const MIN_STRETCH_CHARS: usize = 8;
/// Variables and parts of a value that are shorter than this are not treated as secrets, because they would match
/// ordinary words and numbers.
const MIN_PART_BYTES: usize = 3;
/// The most that is kept of a text.
const MAX_TEXT_BYTES: usize = 16 << 10;
/// The characters that split a value into parts. They surround a password in a script, an option or a URL.
const SEPARATORS: &str = " \t\r\n=:@/?&,;'\"";
/// Variables whose values error messages need, and that hold no secret.
const PUBLIC_VARIABLES: [&str; 7] =
    ["PATH", "LD_LIBRARY_PATH", "USER", "LOGNAME", "HOSTNAME", "LANG", "RUST_LOG"];

/// Values that must not be quoted.
#[derive(Clone, Default)]
pub struct Secrets {
    /// The letters and digits of each value, and of each of its parts.
    alphanumerics: BTreeSet<String>,
    /// The values and parts that contain no letter or digit. They are compared as they are.
    symbols: BTreeSet<String>,
}

impl Secrets {
    /// The secrets of a command: its arguments, and the values of its variables. The program's name, the names of
    /// options and the absolute paths of existing files are no secrets.
    pub fn of_command(words: &[String], variables: impl IntoIterator<Item = (String, String)>) -> Secrets {
        let mut secrets = Secrets::default();
        for word in words {
            let is_public =
                word.as_str() == program_of(words) || is_option_name(word) || is_existing_path(word);
            if !is_public {
                secrets = secrets.with(word);
            }
        }

        for (name, value) in variables {
            let is_public = value.len() < MIN_PART_BYTES
                || PUBLIC_VARIABLES.contains(&name.as_str())
                || is_existing_path(&value);
            if !is_public {
                secrets = secrets.with(&value);
            }
        }
        secrets
    }

    /// The secrets of a URL: its login, its path and its query.
    pub fn of_url(url: &str) -> Secrets {
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        let (authority, path_and_query) = rest.split_once(['/', '?']).unwrap_or((rest, ""));
        let (login, _host) = authority.rsplit_once('@').unwrap_or_default();
        Secrets::default().with(login).with(path_and_query)
    }

    /// Adds a secret value and each of its parts.
    #[must_use]
    pub fn with(mut self, value: &str) -> Secrets {
        let parts = value.split(|c| SEPARATORS.contains(c));
        // A short option may have its value attached, as in `-pPASSWORD`.
        let attached = parts.clone().filter_map(|part| part.strip_prefix('-')?.get(1..));
        for part in parts.chain(attached).filter(|part| part.len() >= MIN_PART_BYTES) {
            self.add_all_forms(part);
        }
        self.add_all_forms(value);
        self
    }

    /// Adds `secret` in three forms: as given, percent-decoded and percent-encoded.
    fn add_all_forms(&mut self, secret: &str) {
        self.add_form(secret);
        self.add_form(&percent_decode_str(secret).decode_utf8_lossy());
        self.add_form(&crate::percent_encode(secret));
    }

    fn add_form(&mut self, form: &str) {
        let alphanumerics: String = form.chars().filter(|c| c.is_alphanumeric()).collect();
        if !alphanumerics.is_empty() {
            self.alphanumerics.insert(alphanumerics);
        } else if form.len() >= MIN_PART_BYTES {
            self.symbols.insert(form.to_owned());
        }
    }

    /// Replaces each word of `text` that shows some of a secret with [`HIDDEN`]. Call it before shortening the text,
    /// because a secret that is cut off may be too short to recognize.
    pub fn hide(&self, text: &str) -> String {
        let text = &text[..text.floor_char_boundary(MAX_TEXT_BYTES)];
        let is_secret = self.secret_bytes(text);
        let ends_word = |c: char| c.is_whitespace() || c == '"';

        let mut shown = String::new();
        let mut at = 0;
        for piece in text.split_inclusive(ends_word) {
            let word = piece.trim_end_matches(ends_word);
            shown += if is_secret[at..at + word.len()].contains(&true) { HIDDEN } else { word };
            shown += &piece[word.len()..];
            at += piece.len();
        }
        shown
    }

    /// Says for each byte of `text` whether a secret covers it.
    fn secret_bytes(&self, text: &str) -> Vec<bool> {
        let mut is_secret = vec![false; text.len()];
        for (at, found) in self.symbols.iter().flat_map(|symbols| text.match_indices(symbols)) {
            is_secret[at..at + found.len()].fill(true);
        }

        // From each letter or digit in the text, try ever longer stretches. A stretch skips all other characters, and
        // covers the bytes `start..end`.
        let characters: Vec<_> = text.char_indices().filter(|(_, c)| c.is_alphanumeric()).collect();
        for (index, &(start, _)) in characters.iter().enumerate() {
            let mut stretch = String::new();
            for &(at, character) in characters[index..].iter().take(MIN_STRETCH_CHARS) {
                stretch.push(character);
                let end = at + character.len_utf8();
                let is_entire_secret =
                    stands_alone(text, start, end) && self.alphanumerics.contains(&stretch);
                if is_entire_secret || self.is_long_stretch_of_secret(&stretch) {
                    is_secret[start..end].fill(true);
                }
            }
        }
        is_secret
    }

    /// Whether `stretch` occurs in a secret, and is long enough to be hidden wherever it appears.
    fn is_long_stretch_of_secret(&self, stretch: &str) -> bool {
        stretch.chars().count() >= MIN_STRETCH_CHARS
            && self.alphanumerics.iter().any(|secret| secret.contains(stretch))
    }
}

/// Whether the bytes `start..end` of `text` have no letter or digit directly before or after them.
fn stands_alone(text: &str, start: usize, end: usize) -> bool {
    !text[..start].ends_with(char::is_alphanumeric) && !text[end..].starts_with(char::is_alphanumeric)
}

/// Whether `word` is a long option without a value, such as `--password`.
fn is_option_name(word: &str) -> bool {
    word.starts_with("--") && word.bytes().all(|byte| byte == b'-' || byte.is_ascii_lowercase())
}

/// Whether `word` is an absolute path that exists.
fn is_existing_path(word: &str) -> bool {
    word.starts_with('/') && Path::new(word).exists()
}

/// The program's name, which is all that may be shown of a command.
///
/// By mistake, the first word may be a whole command line or `NAME=value`, with a password in it. So the word is cut at
/// its first white space or `=`, unless it names an existing file.
pub fn program_of(words: &[String]) -> &str {
    let first = words.first().map_or("", String::as_str);
    if Path::new(first).exists() {
        return first;
    }
    first.split(|c: char| c.is_whitespace() || c == '=').next().unwrap_or_default()
}

/// A valid URL without its user and password, for a link that others see.
pub fn without_login(url: &str) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + 3));
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    format!("{scheme}{}", &rest[authority.rfind('@').map_or(0, |at| at + 1)..])
}

/// Hides everything that looks like a credential: a signed token (a JWT, which begins with `eyJ`), and the login, path
/// and query of a URL.
pub fn without_credentials(text: &str) -> String {
    let mut shown = String::new();
    for piece in text.split_inclusive(char::is_whitespace) {
        // The punctuation and white space after a word stay as they are.
        let word = piece.trim_end().trim_end_matches([')', '`', '"', '\'', ':', ';', ',', '.']);
        shown.push_str(&word_without_credentials(word));
        shown.push_str(&piece[word.len()..]);
    }
    shown
}

fn word_without_credentials(word: &str) -> String {
    // A JWT has dots between its fields. Hide the word from the token's start to its end.
    if let Some((before_token, token)) = word.split_once("eyJ")
        && token.contains('.')
    {
        return format!("{}{HIDDEN}", url_origin(before_token));
    }

    // `--coordinators` takes several URLs in one word.
    if word.split(',').all(|url| url.contains("://")) {
        return Vec::from_iter(word.split(',').map(url_origin)).join(",");
    }
    url_origin(word)
}

/// Cuts a URL down to its scheme, host and port. Another word stays as it is.
fn url_origin(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
    match rest.split_once(['/', '?', '#']) {
        // As in `http://user:pass/word@host`, the `/`, `?` or `#` may be inside a password. What looks like the host
        // would then be secret too.
        Some((_, path)) if path.contains('@') => format!("{scheme}://{HIDDEN}"),
        Some((authority, _)) => format!("{scheme}://{}/{HIDDEN}", without_login(authority)),
        None => without_login(word),
    }
}

/// Returns an error message if `name` should name a file, but looks like the file's content: a token, a key or a URL.
pub(crate) fn fault_of_file_name(name: &str) -> Option<&'static str> {
    let is_content = ["eyJ", "-----BEGIN", "http://", "https://"].iter().any(|start| name.starts_with(start));
    (is_content && !Path::new(name).exists()).then_some(
        "must name a file, but looks like a token, a key or a URL; write it to a file and give that path",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn of(words: &[&str]) -> Secrets {
        Secrets::of_command(&Vec::from_iter(words.iter().map(|word| (*word).to_owned())), [])
    }

    #[test]
    fn the_reason_stays_and_the_arguments_go() {
        let secrets = of(&["ctl", "--password", "a1", "-pswordfish", "/bin/sh", "!?!"]);
        assert_eq!(
            secrets.hide("ctl --password a1: /bin/sh refused 'swordfish' and !?! on sda1"),
            "ctl --password *** /bin/sh refused *** and *** on sda1"
        );
        let secrets = Secrets::of_url("https://me:p%40ss@chat:1/T0/0123456789ab?sig=xyz");
        assert_eq!(
            secrets.hide(r#"{"chat":"no 012345678… for p@ss, xyz"}"#),
            r#"{"chat":"no *** for *** ***"}"#
        );
    }

    #[test]
    fn only_the_program_and_the_place_are_shown() {
        assert_eq!(program_of(&["ctl --password x".into()]), "ctl");
        assert_eq!(program_of(&["PASSWORD=x".into(), "ctl".into()]), "PASSWORD");
        assert_eq!(without_login("http://u:p@ss@h:1/a@b"), "http://h:1/a@b");
        assert_eq!(without_login("h:1"), "h:1");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn an_echo_is_hidden_however_it_is_quoted(secret in "[ -~é]{0,9}QZX[ -~é]{0,9}", other in "\\PC{0,20}") {
            let secrets = of(&["ctl", &secret]);
            let echoes = [secret.clone(), format!("{secret:?}"), crate::shell_word(&secret), crate::percent_encode(&secret)];
            for echo in echoes {
                let shown = secrets.hide(&format!("{other} {echo}"));
                prop_assert!(!shown.contains("QZX"), "{shown}");
            }
        }
    }
}
