//! Hides secrets when Holdfast quotes the output of a command or the answer of a server.
//!
//! A command may print its arguments, and a server may repeat the URL or a header. There is no way to know which of
//! these values is a password, so all of them count as secrets. Only letters and digits are compared, because the
//! repeated value may be quoted, escaped or truncated.

use percent_encoding::percent_decode_str;
use std::collections::BTreeSet;
use std::path::Path;

/// Stands for what is hidden.
pub const HIDDEN: &str = "***";
/// This many consecutive letters of a secret are hidden anywhere. A shorter secret is hidden only as a separate word.
const RUN_CHARS: usize = 8;
/// Variables and parts of a value that are shorter than this are not treated as secrets, because they would match
/// ordinary words and numbers.
const MIN_PART_BYTES: usize = 3;
/// The most that is kept of a text.
const MAX_TEXT_BYTES: usize = 16 << 10;
/// What separates a password from its neighbours in a script, an option or a URL.
const SEPARATORS: &str = " \t\r\n=:@/?&,;'\"";
/// Variables whose values error messages need, and that hold no secret.
const PUBLIC_VARIABLES: [&str; 7] =
    ["PATH", "LD_LIBRARY_PATH", "USER", "LOGNAME", "HOSTNAME", "LANG", "RUST_LOG"];

/// Values that must not be quoted.
#[derive(Clone, Default)]
pub struct Secrets {
    /// The letters and digits of each value, and of each of its parts.
    letters: BTreeSet<String>,
    /// Values that contain no letter or digit.
    symbols: BTreeSet<String>,
}

impl Secrets {
    /// A command's arguments and variables, except the names of options and of existing files.
    pub fn of_command(words: &[String], variables: impl IntoIterator<Item = (String, String)>) -> Secrets {
        let is_option = |word: &str| {
            word.starts_with("--") && word.bytes().all(|byte| byte == b'-' || byte.is_ascii_lowercase())
        };
        let is_file = |word: &str| word.starts_with('/') && Path::new(word).exists();
        let values = variables
            .into_iter()
            .filter(|(name, value)| {
                value.len() >= MIN_PART_BYTES && !PUBLIC_VARIABLES.contains(&name.as_str())
            })
            .map(|(_, value)| value);

        let arguments = words.iter().filter(|word| *word != program_of(words) && !is_option(word)).cloned();
        arguments
            .chain(values)
            .filter(|value| !is_file(value))
            .fold(Secrets::default(), |all, value| all.with(&value))
    }

    /// The login, the path and the query of a URL.
    pub fn of_url(url: &str) -> Secrets {
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        let (authority, path) = rest.split_once(['/', '?']).unwrap_or((rest, ""));
        Secrets::default().with(authority.rsplit_once('@').unwrap_or_default().0).with(path)
    }

    /// Adds a secret value and each of its parts, all in three forms: as given, percent-decoded and percent-encoded.
    #[must_use]
    pub fn with(mut self, value: &str) -> Secrets {
        let parts = value.split(|c| SEPARATORS.contains(c));
        // A short option may have its value attached, as in `-pPASSWORD`.
        let attached = parts.clone().filter_map(|part| part.strip_prefix('-')?.get(1..));
        for part in parts.chain(attached).filter(|part| part.len() >= MIN_PART_BYTES).chain([value]) {
            for form in [part, &percent_decode_str(part).decode_utf8_lossy(), &crate::percent_encode(part)] {
                let letters: String = form.chars().filter(|c| c.is_alphanumeric()).collect();
                if !letters.is_empty() {
                    self.letters.insert(letters);
                } else if form.len() >= MIN_PART_BYTES {
                    self.symbols.insert(form.to_owned());
                }
            }
        }
        self
    }

    /// Replaces each word of `text` that shows some of a secret. Call it before shortening the text.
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

        // Try every run of up to `RUN_CHARS` letters and digits in the text, skipping the characters between them.
        let letters: Vec<_> = text.char_indices().filter(|(_, c)| c.is_alphanumeric()).collect();
        for (index, &(start, _)) in letters.iter().enumerate() {
            let mut run = String::new();
            for (length, &(at, letter)) in (1..=RUN_CHARS).zip(&letters[index..]) {
                run.push(letter);
                let end = at + letter.len_utf8();
                let stands_alone = !text[..start].ends_with(char::is_alphanumeric)
                    && !text[end..].starts_with(char::is_alphanumeric);
                let is_whole_secret = stands_alone && self.letters.contains(&run);
                let is_part_of_secret =
                    length == RUN_CHARS && self.letters.iter().any(|secret| secret.contains(&run));
                if is_whole_secret || is_part_of_secret {
                    is_secret[start..end].fill(true);
                }
            }
        }
        is_secret
    }
}

/// The part of a command that may be shown. The first word may be a whole command line or `NAME=value` by mistake.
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
    let hide = |piece: &str| {
        let word = piece.trim_end().trim_end_matches([')', '`', '"', '\'', ':', ';', ',', '.']);
        let shown = match word.split_once("eyJ") {
            Some((before, token)) if token.contains('.') => format!("{}{HIDDEN}", url_origin(before)),
            // `--coordinators` takes several URLs in one word.
            _ if word.split(',').all(|url| url.contains("://")) => {
                Vec::from_iter(word.split(',').map(url_origin)).join(",")
            }
            _ => url_origin(word),
        };
        shown + &piece[word.len()..]
    };
    text.split_inclusive(char::is_whitespace).map(hide).collect()
}

/// Cuts a URL down to its scheme, host and port. Another word stays as it is.
fn url_origin(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
    match rest.split_once(['/', '?', '#']) {
        // The `@` suggests that the separator is part of a password, so the text before it may be secret too.
        Some((_, path)) if path.contains('@') => format!("{scheme}://{HIDDEN}"),
        Some((authority, _)) => format!("{scheme}://{}/{HIDDEN}", without_login(authority)),
        None => without_login(word),
    }
}

/// The complaint about a token, a key or a URL that was given in place of its file's name.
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
