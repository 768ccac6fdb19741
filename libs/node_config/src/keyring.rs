//! A keyring is a list of secrets. A node accepts all of them, and uses the first to sign tokens or to authenticate
//! itself.
//!
//! The file has one secret per line. A `#` at the start of a line or after white space begins a comment.
//!
//! Invariant: a keyring is never empty, and no error quotes a line.

use crate::access::{AccessError, fault_of_secret};
use std::path::{Path, PathBuf};

/// The most secrets in a keyring. A wrong token is checked against each of them.
pub const MAX_SECRETS: usize = 8;

/// One or more secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct Keyring {
    secrets: Vec<String>,
    /// The config key that names the keyring's file, and the path. `None` if the keyring can't be reread.
    file: Option<(&'static str, PathBuf)>,
}

impl Keyring {
    /// A single secret, which is never reread.
    pub fn single(secret: String) -> Keyring {
        Keyring { secrets: vec![secret], file: None }
    }

    /// Reads the file that the config key `key` names.
    pub fn read(key: &'static str, path: &Path) -> Result<Keyring, AccessError> {
        let failed = |why: String| AccessError::Secret { key, path: path.to_owned(), why };
        let text = program::input::read_text(path).map_err(|e| failed(e.to_string()))?;
        // Only a regular file is remembered for rereading. A pipe can be read only once.
        let file = path.is_file().then(|| (key, path.to_owned()));
        Ok(Keyring { secrets: parse(&text).map_err(failed)?, file })
    }

    /// The secret with which the node signs tokens or authenticates itself.
    pub fn first(&self) -> &str {
        &self.secrets[0]
    }

    /// Every secret, in the file's order.
    pub fn secrets(&self) -> &[String] {
        &self.secrets
    }

    /// True if this keyring contains the secret that `other` signs with.
    pub fn accepts(&self, other: &Keyring) -> bool {
        self.secrets.contains(&other.secrets[0])
    }

    /// The config key and the file from which it can be reread.
    pub fn file(&self) -> Option<(&'static str, &Path)> {
        self.file.as_ref().map(|(key, path)| (*key, path.as_path()))
    }
}

/// Returns the distinct secrets in the text of a keyring file.
pub fn parse(text: &str) -> Result<Vec<String>, String> {
    let mut secrets = Vec::new();
    for (line_index, line) in text.lines().enumerate() {
        // Files that were joined with `cat` may each bring a byte order mark.
        let line = line.trim_start_matches('\u{feff}');
        let comment =
            line.match_indices('#').find(|(at, _)| *at == 0 || line[..*at].ends_with(char::is_whitespace));
        let secret = comment.map_or(line, |(at, _)| &line[..at]).trim().to_owned();
        if secret.is_empty() || secrets.contains(&secret) {
            continue;
        }

        if let Some(why) = fault_of_secret(&secret) {
            return Err(format!("the secret on line {} {why}", line_index + 1));
        }
        if secrets.len() == MAX_SECRETS {
            return Err(format!("has more than {MAX_SECRETS} secrets; remove those that are no longer used"));
        }
        secrets.push(secret);
    }

    if secrets.is_empty() {
        return Err("has no secret; generate one with `openssl rand -hex 32`".into());
    }
    Ok(secrets)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn a_bad_line_is_named_and_not_quoted() {
        let why = parse("# old\n0123456789abcdef\nhush\n").unwrap_err();
        assert!(why.contains("line 3 has 4 bytes") && !why.contains("hush"), "{why}");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn layout_and_repetition_change_nothing(
            lines in prop::collection::vec(
                ("\u{feff}?[ \t]{0,2}", "[a-z][a-zü0-9#+/=]{15,40}", "([ \t]#[ -~]{0,20})?\r?\n((#[ -~]{0,20})?\r?\n){0,2}"),
                0..12,
            ),
            copies in 1..3_usize,
        ) {
            let text: String = lines.iter().map(|(before, secret, after)| format!("{before}{secret}{after}")).collect();
            let secrets: Vec<_> = lines.into_iter().map(|(_, secret, _)| secret).collect();
            let expected = (1..=MAX_SECRETS).contains(&secrets.len()).then_some(secrets);
            prop_assert_eq!(parse(&text.repeat(copies)).ok(), expected);
        }

        #[test]
        fn any_text_gives_usable_secrets_or_an_error(text in "(\\PC{0,40}[\r\n# ]){0,6}") {
            if let Ok(secrets) = parse(&text) {
                prop_assert!(!secrets.is_empty() && secrets.iter().all(|it| fault_of_secret(it).is_none()));
            }
        }
    }
}
