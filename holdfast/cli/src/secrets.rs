//! `coordinator hash-password` and `coordinator token`.
//!
//! Hashes and tokens are computed locally. Only the subcommands for revocations talk to a cluster.

mod revocations;

use api::access::Role;
use cli_base::password::read_password;
use cli_base::{CliError, print};
use node_config::access::{secret_file, token_keys};
use node_config::keyring::Keyring;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;
use tokens::{Caller, Tokens};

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
