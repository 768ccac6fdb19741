//! Turns a task's error into a line that may be shown to anybody, and sent to a pager.

use super::attempts::GENERATED_VARIABLES;
use api::name::one_line;
use api::run::{BatchResult, TestOutcome};
use api::task::CommandOutput;
use program::secrets::{HIDDEN, Secrets, without_credentials};
use serde::Deserialize;
use std::collections::BTreeMap;

/// Variables that clients pass unasked. Hiding their values would hide an error's paths, and every "true" or "1".
const PLAIN_VARIABLES: [&str; 6] =
    ["CI", "PATH", "NODE_PATH", "PYTHONPATH", "LD_LIBRARY_PATH", "VIRTUAL_ENV"];
pub(super) const MAX_ERROR_CHARS: usize = 200;
/// The value of a variable, a header or an option with one of these in its name is a credential.
const CREDENTIAL_NAMES: [&str; 6] = ["token", "secret", "passw", "key", "auth", "credential"];
/// How the names of exceptions end, in the languages that write them in camel case.
const EXCEPTION_ENDINGS: [&str; 6] = ["Error", "Exception", "Warning", "Violation", "Failure", "Interrupt"];
/// Everything in a module with one of these names is an exception, as in `psycopg.errors.InvalidPassword`.
const EXCEPTION_MODULES: [&str; 4] = ["errors", "exceptions", "Errors", "Exceptions"];
/// A sequence of at least this many letters and digits is taken for a secret key, if it contains a digit.
const KEY_CHARS: usize = 20;

/// The message of a batch's first failed test, or the last line that a command printed.
pub(super) fn last_error_line(result: &str) -> Option<String> {
    let last_line = |text: &str| text.lines().rfind(|line| !line.trim().is_empty()).map(str::to_owned);

    if let Ok(batch) = serde_json::from_str::<BatchResult>(result) {
        let failed = batch
            .tests
            .into_iter()
            .find(|test| matches!(test.outcome, TestOutcome::Failed | TestOutcome::Error));
        return failed.and_then(|test| test.message).or_else(|| last_line(&batch.output));
    }
    let output: CommandOutput = serde_json::from_str(result).ok()?;
    last_line(&output.stderr).or_else(|| last_line(&output.stdout))
}

/// Quotes the errors of one task.
pub(super) struct Quoter(Secrets);

impl Quoter {
    pub(super) fn for_task(config: &str) -> Quoter {
        #[derive(Default, Deserialize)]
        struct Variables {
            env: BTreeMap<String, String>,
        }
        let Variables { mut env } = serde_json::from_str(config).unwrap_or_default();
        for name in GENERATED_VARIABLES.into_iter().chain(PLAIN_VARIABLES) {
            env.remove(name);
        }
        Quoter(env.values().fold(Secrets::default(), |secrets, value| secrets.with(value)))
    }

    /// A short form of the line, without the values of the task's variables or anything that looks like a credential.
    pub(super) fn quote(&self, line: &str) -> String {
        let line = self.0.hide(&without_credentials(line));

        let mut shown = Vec::new();
        let mut follows_credential_name = false;
        let mut previous = "";
        for word in line.split_whitespace() {
            // `KeyError:` introduces a message, and not the value of a key.
            if names_exception(word) && !follows_credential_name {
                shown.push(word.to_owned());
                previous = "";
                continue;
            }

            let is_scheme =
                ["bearer", "basic"].contains(&word.trim_matches(['"', '\'']).to_lowercase().as_str());
            let separator = word.match_indices(['=', ':']).find(|(at, _)| names_credential(&word[..*at]));
            // The credential's name with its separator, such as `token=`.
            let name = separator.map(|(at, _)| &word[..=at]);

            // Hide the whole word if it is a credential's value or looks like a key. In `token=abc`, hide only `abc`.
            if (follows_credential_name && !is_scheme) || looks_like_key(word) {
                shown.push(HIDDEN.to_owned());
            } else if let Some(name) = name
                && name != word
            {
                shown.push(format!("{name}{HIDDEN}"));
            } else {
                shown.push(word.to_owned());
            }

            // The next word is the value after `password:`, `password =`, `--token` or `Bearer`.
            let is_lone_separator = ["=", "==", ":", "=>"].contains(&word) && names_credential(previous);
            previous = word;
            follows_credential_name = is_scheme
                || is_lone_separator
                || name.is_some()
                || (word.starts_with('-') && names_credential(word));
        }
        one_line(&shown.join(" "), MAX_ERROR_CHARS)
    }
}

fn names_credential(name: &str) -> bool {
    let name = name.to_lowercase();
    CREDENTIAL_NAMES.iter().any(|part| name.contains(part))
}

/// Whether the word is an exception's name before its message, such as `KeyError:` or `Auth::TokenError:`.
fn names_exception(word: &str) -> bool {
    let Some(path) = word.trim_start_matches(['(', '[', '"', '\'']).strip_suffix(':') else { return false };
    let path = path.replace("::", ".");
    let parts = Vec::from_iter(path.split(['.', '\\', '$']));
    let Some((name, modules)) = parts.split_last() else { return false };

    let is_identifier = |part: &&str| part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let is_type = parts.iter().all(is_identifier) && name.starts_with(|c: char| c.is_ascii_uppercase());
    let ends_like_one = EXCEPTION_ENDINGS.iter().any(|ending| name.ends_with(ending));
    let is_among_them = modules.last().is_some_and(|module| EXCEPTION_MODULES.contains(module));
    is_type && (ends_like_one || is_among_them)
}

fn looks_like_key(word: &str) -> bool {
    let mut sequences = word.split(|c: char| !c.is_ascii_alphanumeric());
    sequences.any(|sequence| sequence.len() >= KEY_CHARS && sequence.contains(|c: char| c.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_error_is_a_tests_message_or_a_commands_last_line() {
        let command = json!({"exit_code": 1, "stdout": "building", "stderr": "retrying\nno mirror\n\n"});
        assert_eq!(last_error_line(&command.to_string()).unwrap(), "no mirror");

        let test =
            |outcome, message| json!({"test": "t", "outcome": outcome, "seconds": 0, "message": message});
        let batch = json!({"tests": [test("skipped", "slow"), test("failed", "no database")]});
        assert_eq!(last_error_line(&batch.to_string()).unwrap(), "no database");
    }

    #[test]
    fn the_name_of_an_exception_hides_nothing() {
        for line in [
            "KeyError: 'currency'",
            "E KeyError: 'currency'",
            "tokenize.TokenError: unexpected EOF",
            "psycopg.errors.InvalidPassword: refused",
            "ForeignKeyViolation: insert failed",
            "Caused by: com.shop.Login$InvalidPasswordException: too short",
            "org.springframework.OAuth2AuthenticationException: expired",
            "System.Collections.Generic.KeyNotFoundException: absent",
            "Auth::TokenError: expired",
            r"App\Auth\TokenException: expired",
            "failed (JsonWebTokenError: malformed)",
        ] {
            assert_eq!(Quoter::for_task("{}").quote(line), line);
        }
    }

    #[test]
    fn the_error_shows_no_secret() {
        let config = json!({"env": {"LOGIN": "hunter2hunter2"}}).to_string();
        let line = "hunter2hunter2 was refused by https://ann:pw@mirror.test/x API_TOKEN=abc";
        assert_eq!(
            Quoter::for_task(&config).quote(line),
            "*** was refused by https://mirror.test/*** API_TOKEN=***"
        );

        for line in [
            "Authorization: Bearer QZX",
            "wrong password: QZX",
            "password = QZX",
            "key: QZX",
            "Key: QZX",
            "api_key=QZX",
            "KeyError=QZX",
            "KeyError: api_key=QZX",
            "TokenError: wrong token: QZX",
            "password: QZXError:",
            "token:QZXError:",
            "errors.password: QZX",
            "login --token QZX failed",
            r#"{"user":"ann","secret":"QZX"}"#,
            "refused ghp_QZX4567890123456789012",
        ] {
            assert!(!Quoter::for_task("{}").quote(line).contains("QZX"), "{line}");
        }
    }
}
