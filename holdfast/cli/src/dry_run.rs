//! What `--dry-run` prints, and what a command says after it has replaced data.
//!
//! Invariant: a dry run only reads. It never sends the real request with a dry-run flag, because a node of an earlier
//! release might ignore the flag and do the work.

use api::access::{Role, TokenHolder};
use cli_base::{CliError, EXIT_NOT_SO, EXIT_UNKNOWN, print};
use client::Client;
use serde_json::json;

/// What a command would do if it were run now.
#[derive(Debug, PartialEq, Eq)]
pub enum Forecast {
    /// The command would proceed. There is one sentence for each effect.
    Proceeds(Vec<String>),
    /// The command would be refused, or would fail without changing anything, for this reason.
    Refused(String),
    /// The outcome can't be predicted, for this reason.
    Unknown(String),
}

impl Forecast {
    /// Prints the forecast, and returns the exit code: 0 if the command would proceed, 1 if not, and 2 if that is unknown.
    pub fn show(&self, as_json: bool) -> u8 {
        let (outcome, code, lines) = match self {
            Forecast::Proceeds(effects) => ("proceeds", 0, effects.clone()),
            Forecast::Refused(why) => ("refused", EXIT_NOT_SO, vec![format!("This would be refused: {why}")]),
            Forecast::Unknown(why) => ("unknown", EXIT_UNKNOWN, vec![format!("This may be refused: {why}")]),
        };

        if as_json {
            print::json(&json!({ "dry_run": true, "outcome": outcome, "details": lines }));
        } else {
            for line in &lines {
                print::out(&print::visible(line));
            }
            print::out("This was a dry run: nothing was changed.");
        }
        code
    }

    /// Returns a refusal if the client's token has none of the `allowed` roles.
    pub(crate) async fn refusal_for_role(
        client: &Client,
        allowed: &[Role],
    ) -> Result<Option<Forecast>, CliError> {
        if client.access().token().is_none() {
            return Ok(None);
        }

        let holder: TokenHolder = client.get("/api/auth/whoami").await?;
        // A token is unverified if the cluster requires no login. Its role then does not matter.
        if !holder.verified || allowed.contains(&holder.role) {
            return Ok(None);
        }

        let needed = Vec::from_iter(allowed.iter().map(|role| role.as_str())).join(" or ");
        Ok(Some(Forecast::Refused(format!(
            "it needs the role {needed}, and yours is {}",
            holder.role.as_str()
        ))))
    }
}

/// Tells the user what a command has kept, and how to undo the command.
///
/// The text goes to standard error, so that it does not change the output that scripts read.
pub fn say_undo_advice(text: &str) {
    print::say(&print::visible(text));
}
