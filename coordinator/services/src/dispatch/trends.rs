//! Compares how tasks do now with how they did before, and finds the error that failing tasks have in common.

use super::Dispatch;
use api::name::one_line;
use api::past::WorkTrends;
use api::run::{BatchResult, TestOutcome};
use api::task::CommandOutput;
use coordinator_core::machine::Failure;
use program::secrets::{HIDDEN, Secrets, without_credentials};
use serde::Deserialize;
use std::collections::BTreeMap;

/// How many of the newest failures are searched for a common error.
const READ_FAILURES: usize = 8;
const MAX_ERROR_CHARS: usize = 200;
/// The value of a variable, a header or an option with one of these in its name is a credential.
const CREDENTIAL_NAMES: [&str; 6] = ["token", "secret", "passw", "key", "auth", "credential"];
/// A sequence of at least this many letters and digits is taken for a secret key, if it contains a digit.
const KEY_CHARS: usize = 20;

impl Dispatch {
    /// Compares the present work with the past. Followers answer too, so that an incident about the work does not
    /// end just because there is an election.
    pub fn trends(&self) -> WorkTrends {
        let log_ms = self.node().machine().log_ms();
        let now_log_ms = self.now_log_ms(log_ms);
        let mut trends = self.node().machine().trends(now_log_ms);

        if let Some(failing) = &mut trends.failing_tasks {
            let failures = self.node().machine().recent_failures();
            failing.common_error = common_error(&failures[..failures.len().min(READ_FAILURES)]);
        }
        trends
    }
}

/// The error line that at least half of the failures printed. Without such a line, the reason that at least half of
/// them share, such as an exit code.
fn common_error(failures: &[Failure]) -> Option<String> {
    let printed = failures.iter().map(|failure| last_error_line(failure.result.as_deref()?));
    let reasons = failures.iter().map(|failure| failure.error.as_deref().map(str::to_owned));
    let (index, line) = most_common(printed.collect()).or_else(|| most_common(reasons.collect()))?;
    Some(without_secrets(&line, &failures[index].spec.config))
}

/// The index and text of the first line that matches at least half of `lines`. Words with a digit are ignored in
/// the comparison, so that ports, times and ids may differ.
fn most_common(lines: Vec<Option<String>>) -> Option<(usize, String)> {
    let shape = |line: &str| {
        let words = line.split_whitespace().filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
        Vec::from_iter(words).join(" ")
    };
    let shapes = Vec::from_iter(lines.iter().map(|line| line.as_deref().map(shape)));
    let is_common = |shape: &Option<String>| {
        shape.is_some() && shapes.iter().filter(|other| *other == shape).count() * 2 >= shapes.len()
    };
    let at = shapes.iter().position(is_common)?;
    Some((at, lines.into_iter().nth(at)??))
}

/// The message of a batch's first failed test, or the last line that a command printed.
fn last_error_line(result: &str) -> Option<String> {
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

/// A short form of the line, without the values of the task's variables or anything that looks like a credential.
fn without_secrets(line: &str, config: &str) -> String {
    #[derive(Default, Deserialize)]
    struct Variables {
        env: BTreeMap<String, String>,
    }
    let variables: Variables = serde_json::from_str(config).unwrap_or_default();
    let secrets = variables.env.values().fold(Secrets::default(), |secrets, value| secrets.with(value));
    let line = secrets.hide(&without_credentials(line));

    let mut shown = Vec::new();
    let mut follows_credential_name = false;
    for word in line.split_whitespace() {
        let is_scheme = ["bearer", "basic"].contains(&word.trim_matches(['"', '\'']).to_lowercase().as_str());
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

        // The next word is the value after `password:`, `--token` or `Bearer`.
        follows_credential_name =
            is_scheme || name.is_some() || (word.starts_with('-') && names_credential(word));
    }
    one_line(&shown.join(" "), MAX_ERROR_CHARS)
}

fn names_credential(name: &str) -> bool {
    let name = name.to_lowercase();
    CREDENTIAL_NAMES.iter().any(|part| name.contains(part))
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
    fn lines_that_differ_only_in_numbers_are_one_error() {
        let common =
            |lines: &[&str]| most_common(lines.iter().map(|line| Some((*line).to_owned())).collect());

        let refused = ["assertion failed", "10:01 connection refused", "10:02 connection refused"];
        assert_eq!(common(&refused), Some((1, refused[1].to_owned())));
        assert_eq!(common(&["one", "two", "three"]), None);
    }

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
    fn the_error_shows_no_secret() {
        let config = json!({"env": {"LOGIN": "hunter2hunter2"}}).to_string();
        let line = "hunter2hunter2 was refused by https://ann:pw@mirror.test/x API_TOKEN=abc";
        assert_eq!(
            without_secrets(line, &config),
            "*** was refused by https://mirror.test/*** API_TOKEN=***"
        );

        for line in [
            "Authorization: Bearer QZX",
            "wrong password: QZX",
            "login --token QZX failed",
            r#"{"user":"ann","secret":"QZX"}"#,
            "refused ghp_QZX4567890123456789012",
        ] {
            assert!(!without_secrets(line, "{}").contains("QZX"), "{line}");
        }
    }
}
