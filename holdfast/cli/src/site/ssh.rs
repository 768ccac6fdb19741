//! Runs commands as root on a host, through the system's `ssh`. Secrets travel on standard input.

use crate::print;
use serde::de::DeserializeOwned;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

/// No prompt can be answered, and a host that vanishes must not hang the command.
const OPTIONS: [&str; 5] =
    ["-T", "-oLogLevel=ERROR", "-oBatchMode=yes", "-oConnectTimeout=10", "-oServerAliveInterval=10"];
/// Its exit codes are read in [`Remote::run`].
const PREAMBLE: &str = "command -v holdfast >/dev/null || exit 90; holdfast site --help >/dev/null 2>&1 || exit 91; \
    as=; [ $(id -u) = 0 ] || { as=\"sudo -n\"; $as holdfast --version >/dev/null </dev/null || exit 92; }";
/// The line before a command's output. A login script may print anything before it.
const OUTPUT_MARK: &str = "holdfast-output-begins";
/// The most that is kept of a host's messages, and of what its login script prints.
const MAX_MESSAGE_BYTES: u64 = 1 << 20;
/// The most that is read of an answer that is kept in memory.
const MAX_ANSWER_BYTES: u64 = 64 << 20;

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
    #[error("can't store its answer on this machine: {0}")]
    NotStored(std::io::Error),
    #[error("{0}")]
    Failed(String),
}

impl HostError {
    /// Whether the host is gone, or has been wiped.
    pub fn is_absence(&self) -> bool {
        matches!(self, HostError::Unreachable(_) | HostError::NoPackage)
    }
}

/// A host, and the user as whom ssh logs in there.
#[derive(Clone, Copy)]
pub struct Remote<'a> {
    pub user: Option<&'a str>,
    pub host: &'a str,
}

impl Remote<'_> {
    /// Runs a command, and returns its output.
    pub async fn text(self, command: &str, input: impl AsyncRead + Unpin) -> Result<String, HostError> {
        let mut answer = Vec::new();
        self.run(command, input, &mut answer, MAX_ANSWER_BYTES).await?;
        Ok(String::from_utf8_lossy(&answer).into_owned())
    }

    /// Runs a command that prints a JSON document. A logout script may print after it.
    pub async fn json<T: DeserializeOwned>(
        self,
        command: &str,
        input: impl AsyncRead + Unpin,
    ) -> Result<T, HostError> {
        let answer = self.text(command, input).await?;
        let document = serde_json::Deserializer::from_str(&answer).into_iter().next().and_then(Result::ok);
        document.ok_or_else(|| HostError::Failed(format!("`{command}` gave no answer that can be read")))
    }

    /// Runs a command, which goes through a shell as it is, and copies up to `limit_bytes` of its output.
    pub async fn run(
        self,
        command: &str,
        mut input: impl AsyncRead + Unpin,
        output: &mut (impl AsyncWrite + Unpin),
        limit_bytes: u64,
    ) -> Result<(), HostError> {
        let script = format!("{PREAMBLE}; echo {OUTPUT_MARK}; exec $as {command}");
        let mut ssh = tokio::process::Command::new("ssh");
        ssh.args(OPTIONS).args(self.user.into_iter().flat_map(|user| ["-l", user])).args(["--", self.host]);
        ssh.arg(format!("sh -c {}", program::shell_word(&script)));
        ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);

        let mut child = ssh.spawn()?;
        let (Some(mut stdin), Some(stdout), Some(stderr)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            unreachable!("all three are piped")
        };

        // If the input's pipe breaks, the exit code says why.
        let (_, copied, said) = tokio::join!(
            async move { tokio::io::copy(&mut input, &mut stdin).await },
            copy_after_mark(stdout, output, limit_bytes),
            self.messages(stderr),
        );
        let status = child.wait().await?;
        copied.map_err(HostError::NotStored)?;

        Err(match status.code() {
            Some(0) => return Ok(()),
            Some(90) => HostError::NoPackage,
            Some(91) => HostError::OldPackage,
            Some(92) => HostError::NoSudo(said),
            Some(255) if said.is_empty() => {
                HostError::Unreachable("the connection or the command was cut off".into())
            }
            Some(255) => HostError::Unreachable(said),
            Some(1 | 2) if !said.is_empty() => HostError::Failed(said),
            _ => HostError::Failed(format!("`{command}` has failed ({status}) {said}")),
        })
    }

    /// Shows the command's progress, and returns its other messages.
    async fn messages(self, stderr: impl AsyncRead + Unpin) -> String {
        let mut said = Vec::new();
        let mut lines = BufReader::new(stderr.take(MAX_MESSAGE_BYTES)).split(b'\n');
        while let Ok(Some(line)) = lines.next_segment().await {
            let line = print::visible(String::from_utf8_lossy(&line).trim());
            if line.starts_with("waiting ") || line.starts_with("kept ") {
                print::say(&format!("    {}: {line}", self.host));
            } else if let Some(error) = line.strip_prefix("holdfast: ").or(line.strip_prefix("coordinator: "))
            {
                said = vec![error.to_owned()];
            } else if !line.is_empty() {
                said.push(line);
            }
        }
        said.join("\n    ")
    }
}

async fn copy_after_mark(
    stdout: impl AsyncRead + Unpin,
    output: &mut (impl AsyncWrite + Unpin),
    limit_bytes: u64,
) -> std::io::Result<()> {
    let mut stdout = BufReader::new(stdout).take(MAX_MESSAGE_BYTES);
    let mut skipped = Vec::new();
    while !skipped.trim_ascii_end().ends_with(OUTPUT_MARK.as_bytes()) {
        if stdout.read_until(b'\n', &mut skipped).await? == 0 {
            return Ok(());
        }
    }

    stdout.set_limit(limit_bytes);
    tokio::io::copy(&mut stdout, output).await?;
    output.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_a_login_script_prints_is_no_part_of_the_output() {
        let printed = format!("Welcome!\n{{\"tip\": 1}} without a newline{OUTPUT_MARK}\n\0tar\n");
        let mut output = Vec::new();
        copy_after_mark(printed.as_bytes(), &mut output, u64::MAX).await.unwrap();
        assert_eq!(output, b"\0tar\n");
    }
}
