//! `holdfast token revoke` and `holdfast token revoked`: add to and show the cluster's list of revoked tokens.

use api::ErrorCode;
use api::access::{Revocation, RevocationList, RevokeToken};
use cli_base::password::{HiddenInput, MAX_INPUT_BYTES};
use cli_base::{CliError, ClusterArgs, print};
use client::{ClientError, Repeat};
use std::io::{BufRead, IsTerminal, Read};
use std::path::{Path, PathBuf};

const PATH: &str = "/api/auth/revocations";

#[derive(Debug, clap::Subcommand)]
pub enum RevocationCommand {
    /// Make every node refuse one token. This needs the admin role, and can't be undone.
    Revoke {
        /// File with the token to revoke; without it, or with `-`, standard input.
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
        /// The token's id instead: its `jti` claim, which `token --json` prints as `id`.
        #[arg(long, conflicts_with = "file")]
        id: Option<String>,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// List the revoked tokens.
    Revoked {
        #[command(flatten)]
        cluster: ClusterArgs,
    },
}

impl RevocationCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        match self {
            RevocationCommand::Revoke { file, id, cluster } => revoke(&cluster, file.as_deref(), id).await?,
            RevocationCommand::Revoked { cluster } => list(&cluster).await?,
        }
        Ok(0)
    }
}

/// Revokes the token with this id or, without an id, the token in `file` or on standard input.
async fn revoke(cluster: &ClusterArgs, file: Option<&Path>, id: Option<String>) -> Result<(), CliError> {
    let client = cluster.client()?;
    let token = if id.is_some() { None } else { Some(read_token(file)?) };
    let request = RevokeToken { token, id };
    let revocation: Revocation =
        client.post(PATH, &request, Repeat::Idempotent).await.map_err(with_upgrade_advice)?;

    if cluster.json {
        print::json(&revocation);
    } else {
        let owner = revocation.subject.map(|subject| format!(" of {subject}")).unwrap_or_default();
        print::out(&print::visible(&format!("token {}{owner} is revoked", revocation.id)));
    }
    Ok(())
}

async fn list(cluster: &ClusterArgs) -> Result<(), CliError> {
    let list: RevocationList = cluster.client()?.get(PATH).await.map_err(with_upgrade_advice)?;

    if cluster.json {
        print::json(&list);
    } else if list.revocations.is_empty() {
        print::out("no token is revoked");
    } else {
        print::table(["ID", "SUBJECT", "REVOKED", "BY", "EXPIRES"], list.revocations.into_iter().map(row));
    }
    Ok(())
}

fn row(Revocation { id, subject, by, revoked_at, expires_at }: Revocation) -> [String; 5] {
    // If a token was revoked by its id, the cluster knows neither its subject nor when it really expires.
    let expires = if subject.is_some() { format!("{expires_at:.0}") } else { "-".to_owned() };
    [id, print::or_dash(subject), format!("{revoked_at:.0}"), by, expires]
}

/// Converts a client's error, and tells the user to upgrade if the node has no route for revocations.
fn with_upgrade_advice(error: ClientError) -> CliError {
    match error.code() {
        Some(ErrorCode::UnknownEndpoint) => CliError::NotSo(
            "a node of an earlier release can't revoke tokens: upgrade every node first".into(),
        ),
        _ => error.into(),
    }
}

/// Reads the token to revoke from `file`, or from standard input if the file is `-` or not given.
fn read_token(file: Option<&Path>) -> Result<String, CliError> {
    let file = file.filter(|file| *file != Path::new("-"));
    let (place, text) = match file {
        // Every token begins with `eyJ`. If the argument contains that and names no file, it is probably the token itself.
        // The usual error for a missing file would then print the token.
        Some(file) if file.to_string_lossy().contains("eyJ") && !file.exists() => {
            return Err(CliError::Usage(
                "give the token in a file or on standard input: other users can see arguments".into(),
            ));
        }
        Some(file) => (file.display().to_string(), program::input::read_text(file)),
        None => ("standard input".into(), read_standard_input()),
    };
    let text =
        text.map_err(|source| CliError::Io { what: format!("read the token from {place}"), source })?;

    match program::input::unquoted(&text) {
        "" => Err(CliError::Usage(format!("{place} is empty: give the token to revoke, or its --id"))),
        token => Ok(token.to_owned()),
    }
}

/// Reads all of standard input or, on a terminal, prompts for one line and does not echo it.
fn read_standard_input() -> std::io::Result<String> {
    let mut input = std::io::stdin().lock().take(MAX_INPUT_BYTES);
    let mut bytes = Vec::new();
    if input.get_ref().is_terminal() {
        print::say("Paste the token to revoke, and press Enter:");
        let _hidden = HiddenInput::begin();
        input.read_until(b'\n', &mut bytes)?;
    } else {
        input.read_to_end(&mut bytes)?;
    }
    Ok(program::input::decode_lossy(&bytes)?.into_owned())
}
