//! Runs `holdfast site install` on a host, through the system's `ssh`. The bundle travels on standard input.

use crate::print;
use site::bundle::Bundle;
use site::compare::Findings;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

/// No prompt can be answered, and a host that vanishes must not hang the command.
const OPTIONS: [&str; 5] =
    ["-T", "-oLogLevel=ERROR", "-oBatchMode=yes", "-oConnectTimeout=10", "-oServerAliveInterval=10"];
/// Its exit codes are read in [`install`].
const PREAMBLE: &str = "command -v holdfast >/dev/null || exit 90; holdfast site --help >/dev/null 2>&1 || exit 91; \
    as=; [ $(id -u) = 0 ] || { as=\"sudo -n\"; $as holdfast --version >/dev/null </dev/null || exit 92; }";
/// The most that is read from each of a host's outputs.
const MAX_OUTPUT_BYTES: u64 = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum HostError {
    #[error("can't run ssh on this machine: {0}. Install an OpenSSH client")]
    NoSsh(#[from] std::io::Error),
    #[error("ssh failed: {0}")]
    Unreachable(String),
    #[error("the package holdfast is not installed. Install it there")]
    NoPackage,
    #[error("its package holdfast is too old for `holdfast site`. Upgrade it there")]
    OldPackage,
    #[error(
        "the ssh user can't become root ({0}). Allow it sudo without a password, or set `ssh_user` in site.json"
    )]
    NoSudo(String),
    #[error("{0}")]
    Failed(String),
}

impl HostError {
    /// Whether the host is gone, or has been wiped.
    pub fn is_absence(&self) -> bool {
        matches!(self, HostError::Unreachable(_) | HostError::NoPackage)
    }
}

/// Returns what the host found before it made any change. `flags` go through a shell as they are.
pub async fn install(user: Option<&str>, bundle: &Bundle, flags: &str) -> Result<Findings, HostError> {
    let mut ssh = tokio::process::Command::new("ssh");
    ssh.args(OPTIONS).args(user.into_iter().flat_map(|user| ["-l", user])).args(["--", &bundle.host]);
    ssh.arg(format!("sh -c '{PREAMBLE}; exec $as holdfast site install - --json {flags}'"));
    let mut child =
        ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
    let (Some(mut input), Some(output), Some(errors)) =
        (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        unreachable!("all three are piped")
    };
    let (mut answer, mut said) = (Vec::new(), Vec::new());
    // If a pipe breaks, the exit code says why.
    let _ = tokio::join!(
        async move { input.write_all(site::json_text(bundle).as_bytes()).await },
        async { output.take(MAX_OUTPUT_BYTES).read_to_end(&mut answer).await },
        async {
            let mut lines = BufReader::new(errors.take(MAX_OUTPUT_BYTES)).split(b'\n');
            while let Ok(Some(line)) = lines.next_segment().await {
                let line = print::visible(String::from_utf8_lossy(&line).trim());
                if line.starts_with("waiting ") || line.starts_with("kept ") {
                    print::say(&format!("    {}: {line}", bundle.host));
                } else if let Some(error) = line.strip_prefix("holdfast: ") {
                    said = vec![error.to_owned()];
                } else if !line.is_empty() {
                    said.push(line);
                }
            }
        }
    );
    let (status, said) = (child.wait().await?, said.join("\n    "));
    // A login script may print before or after the answer.
    let answer = String::from_utf8_lossy(&answer);
    let findings = answer.lines().find_map(|line| serde_json::from_str(&line[line.find('{')?..]).ok());
    Err(match (status.code(), findings) {
        (Some(0), Some(findings)) => return Ok(findings),
        (Some(90), _) => HostError::NoPackage,
        (Some(91), _) => HostError::OldPackage,
        (Some(92), _) => HostError::NoSudo(said),
        (Some(255), _) if said.is_empty() => {
            HostError::Unreachable("the connection or the command was cut off".into())
        }
        (Some(255), _) => HostError::Unreachable(said),
        (Some(1 | 2), _) if !said.is_empty() => HostError::Failed(said),
        _ => HostError::Failed(format!("`holdfast site install` gave no answer ({status}) {said}")),
    })
}
