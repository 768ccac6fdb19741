//! `coordinator hash-password` and `coordinator token`.
//!
//! Hashes and tokens are computed locally. Only the subcommands for revocations talk to a cluster.

mod revocations;

use super::{CliError, print};
use api::access::Role;
use node_config::access::{secret_file, token_keys};
use node_config::keyring::Keyring;
use serde_json::json;
use std::io::{IsTerminal, Read, Write};
use std::path::PathBuf;
use std::time::Duration;
use tokens::{Caller, Tokens};

/// The most bytes that are read from standard input for a password or a token.
const MAX_INPUT_BYTES: u64 = 64 * 1024;

/// Hash a password (argon2id) for `auth_users`. It is read from standard input.
#[derive(Debug, clap::Args)]
pub struct HashPasswordCommand {}

impl HashPasswordCommand {
    pub fn run(self) -> Result<u8, CliError> {
        let password = read_password()?;
        let hash = listener::passwords::hash(&password).map_err(CliError::Usage)?;
        print::out(&hash);
        Ok(0)
    }
}

/// Reads a password from the first line of standard input. On a terminal, it prompts and does not echo the input.
pub(crate) fn read_password() -> Result<String, CliError> {
    let failed = |source| CliError::Io { what: "read the password from standard input".into(), source };
    let mut text = String::new();
    let stdin = std::io::stdin();

    if stdin.is_terminal() {
        eprint!("Password: ");
        std::io::stderr().flush().map_err(failed)?;

        let hidden = HiddenInput::begin();
        let read = stdin.read_line(&mut text);
        drop(hidden);

        // The terminal has not echoed the user's line feed either.
        eprintln!();
        read.map_err(failed)?;
    } else {
        stdin.lock().take(MAX_INPUT_BYTES).read_to_string(&mut text).map_err(failed)?;
    }

    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// A guard that turns off the terminal's echo of standard input until it is dropped.
struct HiddenInput {
    /// The terminal's earlier settings. None if they could not be changed.
    settings_to_restore: Option<rustix::termios::Termios>,
}

impl HiddenInput {
    fn begin() -> HiddenInput {
        let stdin = std::io::stdin();
        let Ok(before) = rustix::termios::tcgetattr(&stdin) else {
            return HiddenInput { settings_to_restore: None };
        };

        let mut without_echo = before.clone();
        without_echo.local_modes.remove(rustix::termios::LocalModes::ECHO);
        let immediately = rustix::termios::OptionalActions::Now;
        let is_changed = rustix::termios::tcsetattr(&stdin, immediately, &without_echo).is_ok();
        HiddenInput { settings_to_restore: is_changed.then_some(before) }
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        if let Some(before) = &self.settings_to_restore {
            let immediately = rustix::termios::OptionalActions::Now;
            let _ = rustix::termios::tcsetattr(std::io::stdin(), immediately, before);
        }
    }
}

/// Create a token for a worker, the monitor, the recovery daemon or a script.
///
/// It needs the nodes' secret, so run it where that is stored.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct TokenCommand {
    #[command(subcommand)]
    revocations: Option<revocations::RevocationCommand>,
    /// What it allows: admin, operator, worker or viewer. The monitor needs viewer, the recovery
    /// daemon operator.
    #[arg(long, value_parser = role, required = true)]
    pub role: Option<Role>,
    /// Name of the token's owner in logs and errors; by default the worker's id or the role.
    #[arg(long)]
    pub subject: Option<String>,
    /// With --role worker: valid only for this worker id.
    #[arg(long, value_name = "ID")]
    pub worker_id: Option<String>,
    /// Days until the token expires.
    #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u64).range(1..=3650))]
    pub days: u64,
    /// File with the secret, as a node's `jwt_secret_file`.
    #[arg(long, value_name = "FILE", required_unless_present_any = ["config", "jwt_keyring_file"])]
    pub jwt_secret_file: Option<PathBuf>,
    /// File with several secrets, as a node's `jwt_keyring_file`. The first signs.
    #[arg(long, value_name = "FILE", conflicts_with = "jwt_secret_file")]
    pub jwt_keyring_file: Option<PathBuf>,
    /// A node's config, from which the secret is taken.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Print one JSON document.
    #[arg(long)]
    pub json: bool,
}

/// Parses the value of `--role`, and refuses the role that no token can have.
fn role(text: &str) -> Result<Role, String> {
    match Role::named(text) {
        Some(Role::Node) => Err("nodes authenticate by certificate or cluster secret".into()),
        Some(role) => Ok(role),
        None => Err("not one of admin, operator, worker, viewer".into()),
    }
}

impl TokenCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        if let Some(command) = self.revocations {
            return command.run().await;
        }

        let role = self.role.ok_or_else(|| CliError::Usage("--role is required".into()))?;
        if self.worker_id.is_some() && role != Role::Worker {
            return Err(CliError::Usage("--worker-id requires --role worker".into()));
        }

        let issuer = Tokens::new(self.signing_secret()?.as_bytes());
        let subject = self.subject.or(self.worker_id.clone()).unwrap_or_else(|| role.to_string());
        let caller = Caller { subject, role, worker_id: self.worker_id };
        let lifetime = Duration::from_secs(self.days * 24 * 3600);
        let id = ulid::Ulid::generate().to_string();
        let (token, expires_at_s) = issuer
            .issue(&caller, lifetime, tokens::now_s(), id.clone())
            .map_err(|e| CliError::Usage(e.to_string()))?;

        if self.json {
            let expires_at = jiff::Timestamp::from_second(expires_at_s.cast_signed()).ok();
            print::json(&json!({
                "token": token, "id": id, "role": caller.role, "subject": caller.subject,
                "worker_id": caller.worker_id, "expires_at": expires_at,
            }));
        } else {
            print::out(&token);
        }
        Ok(0)
    }

    /// Reads the secret that signs the token: from the keyring, the secret's file, or else a node's config.
    fn signing_secret(&self) -> Result<String, CliError> {
        if let Some(path) = &self.jwt_keyring_file {
            let keyring = Keyring::read("jwt_keyring_file", path).map_err(usage_error)?;
            return Ok(keyring.first().to_owned());
        }
        if let Some(path) = &self.jwt_secret_file {
            return secret_file("jwt_secret_file", path).map_err(usage_error);
        }

        let path = self.config.as_deref();
        let environment = node_config::environment::of_this_process();
        let (config, _) = node_config::Config::load(path, &environment).map_err(usage_error)?;
        let keyring = token_keys(&config).map_err(usage_error)?;
        Ok(keyring.first().to_owned())
    }
}

fn usage_error(error: impl ToString) -> CliError {
    CliError::Usage(error.to_string())
}
