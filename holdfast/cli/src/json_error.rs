//! With `--json`, a command that fails prints its error as a JSON document too.
//!
//! ```json
//! {"error":{"code":"unknown_task","exit_code":1,"kind":"failed","message":"…"}}
//! ```
//!
//! Invariant: the document is the last line of standard error, after the text for people. Standard output and the exit
//! code are not affected, because existing scripts take empty output for a failure, and `jq -e` would take an error
//! document on standard output for a success.

use api::ErrorCode;
use cli_base::{CliError, EXIT_NOT_SO, EXIT_UNKNOWN, print};
use serde::Serialize;
use serde_json::json;
use std::ffi::OsString;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether the command line has asked for JSON.
static IS_JSON_WANTED: AtomicBool = AtomicBool::new(false);

#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    /// The command line or its input is wrong.
    Usage,
    /// The answer is no, or the request was refused.
    Failed,
    /// There was no answer, so the request may or may not have taken effect.
    Unknown,
}

/// An error as programs read it.
#[derive(Debug, Serialize)]
pub struct JsonError {
    kind: Kind,
    /// The API's error code, if a node has refused the request.
    code: Option<ErrorCode>,
    message: String,
    exit_code: u8,
}

impl JsonError {
    /// Describes the error that has ended a command.
    pub(crate) fn of(error: &CliError) -> JsonError {
        let exit_code = error.exit_code();
        if let CliError::NoVerdict(cause) = error {
            return JsonError { exit_code, ..JsonError::of(cause) };
        }

        let kind = match error {
            CliError::Usage(_) => Kind::Usage,
            _ if exit_code == EXIT_NOT_SO => Kind::Failed,
            _ => Kind::Unknown,
        };
        let code = match error {
            CliError::Client(error) => error.code(),
            CliError::NotSubmitted { source, .. } => source.source.code(),
            _ => None,
        };
        JsonError { kind, code, message: error.to_string(), exit_code }
    }

    /// Describes a command line that clap has refused.
    pub(crate) fn of_command_line(error: &clap::Error) -> JsonError {
        let text = error.to_string();
        let message = text.trim().trim_start_matches("error: ").to_owned();
        JsonError { kind: Kind::Usage, code: None, message, exit_code: EXIT_UNKNOWN }
    }

    /// An error that ends the program with exit code 1.
    pub fn failed(message: String) -> JsonError {
        JsonError { kind: Kind::Failed, code: None, message, exit_code: EXIT_NOT_SO }
    }

    /// Prints the document if the command line asks for JSON. Print the text for people first, so that this line is last.
    pub fn print(&self) {
        if IS_JSON_WANTED.load(Ordering::Relaxed) {
            print::say_verbatim(&json!({ "error": self }).to_string());
        }
    }
}

/// Records whether the command line `words` asks for errors as JSON. `declared` is clap's definition of the program.
pub(crate) fn note_command_line(declared: &clap::Command, words: &[OsString]) {
    IS_JSON_WANTED.store(asks_for_json(declared, words), Ordering::Relaxed);
}

fn asks_for_json(declared: &clap::Command, words: &[OsString]) -> bool {
    if !words.iter().take_while(|word| *word != "--").any(|word| word == "--json") {
        return false;
    }

    // The `--json` may be meant for a test runner, which only parsing can show. If the command line can't be parsed, the
    // flag is taken to be Holdfast's.
    let Ok(matches) = declared.clone().try_get_matches_from(words) else { return true };
    let mut innermost = &matches;
    while let Some((_, subcommand_matches)) = innermost.subcommand() {
        innermost = subcommand_matches;
    }

    let is_flag_off = matches!(innermost.try_get_one::<bool>("json"), Ok(Some(false)));
    !is_flag_off
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::HoldfastArguments;
    use clap::CommandFactory;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn only_holdfasts_own_flag_asks_for_json() {
        for (line, expected) in [
            ("holdfast runs show 1 --json", true),
            ("holdfast runs show --no-such-flag --json", true),
            ("holdfast runs show 1", false),
            ("holdfast test pytest tests --json", false),
            ("holdfast test pytest -- --json", false),
        ] {
            assert_eq!(asks_for_json(&HoldfastArguments::command(), &words(line)), expected, "{line}");
        }
    }

    #[test]
    fn an_error_has_its_kind_and_its_exit_code() {
        let document = json!(JsonError::of(&CliError::NotSo("no".into())));
        assert_eq!(document, json!({"kind": "failed", "code": null, "message": "no", "exit_code": 1}));
    }
}
