//! Runs commands as root on a host, through the system's `ssh`. Secrets travel on standard input.

use cli_base::print::{self, KEPT, WAITING};
use serde::de::DeserializeOwned;
use std::process::{ExitStatus, Stdio};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

/// The options for `ssh`. Nobody can answer a prompt, and a host that vanishes must not hang the command.
const OPTIONS: [&str; 5] =
    ["-T", "-oLogLevel=ERROR", "-oBatchMode=yes", "-oConnectTimeout=10", "-oServerAliveInterval=10"];
/// The script that runs before every command. It checks that the host has a recent enough `holdfast`, and sets `$as` to
/// the prefix that runs a command as root. [`check_exit`] interprets its exit codes 90 to 92.
const PREAMBLE: &str = "command -v holdfast >/dev/null || exit 90; holdfast site --help >/dev/null 2>&1 || exit 91; \
    as=; [ $(id -u) = 0 ] || { as=\"sudo -n\"; $as holdfast --version >/dev/null </dev/null || exit 92; }";
/// The line that marks the start of a command's output. A login script may print anything before this line.
const OUTPUT_MARK: &str = "holdfast-output-begins";
/// The limit on a host's standard error, and on the output of its login script.
const MAX_MESSAGE_BYTES: u64 = 1 << 20;
/// The limit on a command's output, where that output is kept in memory.
const MAX_ANSWER_BYTES: u64 = 64 << 20;

/// Why a command on a host has failed. The caller puts the host's name before the message.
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
    /// Returns true if the host is gone, or has been wiped.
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

    /// Runs a command that prints a JSON document, and parses that document. Ignores what follows the document, because
    /// a logout script may print something.
    pub async fn json<T: DeserializeOwned>(
        self,
        command: &str,
        input: impl AsyncRead + Unpin,
    ) -> Result<T, HostError> {
        let answer = self.text(command, input).await?;
        let document = serde_json::Deserializer::from_str(&answer).into_iter().next().and_then(Result::ok);
        document.ok_or_else(|| HostError::Failed(format!("`{command}` gave no answer that can be read")))
    }

    /// Runs a command, and copies up to `limit_bytes` of its output into `output`.
    ///
    /// A shell on the host interprets `command`, so the caller must quote its arguments.
    pub async fn run(
        self,
        command: &str,
        mut input: impl AsyncRead + Unpin,
        output: &mut (impl AsyncWrite + Unpin),
        limit_bytes: u64,
    ) -> Result<(), HostError> {
        let mut child = self.ssh_command(command).spawn()?;
        let (Some(mut stdin), Some(stdout), Some(stderr)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            unreachable!("all three are piped")
        };

        // The result of sending the input is ignored: if that pipe breaks, the exit code says why.
        let (_, copied, messages) = tokio::join!(
            async move { tokio::io::copy(&mut input, &mut stdin).await },
            copy_after_mark(stdout, output, limit_bytes),
            self.read_messages(stderr),
        );
        let status = child.wait().await?;

        copied.map_err(HostError::NotStored)?;
        check_exit(command, status, messages)
    }

    /// Builds the call of `ssh` that runs [`PREAMBLE`] and then `command`.
    fn ssh_command(self, command: &str) -> tokio::process::Command {
        let script = format!("{PREAMBLE}; echo {OUTPUT_MARK}; exec $as {command}");

        let mut ssh = tokio::process::Command::new("ssh");
        ssh.args(OPTIONS);
        if let Some(user) = self.user {
            ssh.args(["-l", user]);
        }
        ssh.args(["--", self.host]);
        ssh.arg(format!("sh -c {}", program::shell_word(&script)));
        ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        ssh
    }

    /// Reads the command's standard error. Prints the lines that report progress, and returns the other lines.
    async fn read_messages(self, stderr: impl AsyncRead + Unpin) -> String {
        let mut messages = Vec::new();
        let mut lines = BufReader::new(stderr.take(MAX_MESSAGE_BYTES)).split(b'\n');

        while let Ok(Some(line)) = lines.next_segment().await {
            let line = print::visible(String::from_utf8_lossy(&line).trim());
            if line.starts_with(WAITING) || line.starts_with(KEPT) {
                print::say(&format!("    {}: {line}", self.host));
            } else if let Some(error) = line.strip_prefix("holdfast: ").or(line.strip_prefix("coordinator: "))
            {
                // The error that ends the program replaces all earlier messages.
                messages = vec![error.to_owned()];
            } else if !line.is_empty() && !is_error_document(&line) {
                messages.push(line);
            }
        }
        messages.join("\n    ")
    }
}

/// Whether the line is the JSON document with which a command that was given `--json` repeats its error.
fn is_error_document(line: &str) -> bool {
    serde_json::from_str::<serde_json::Value>(line).is_ok_and(|document| document["error"].is_object())
}

/// Turns the exit status of `ssh` into a result. `messages` holds the messages from standard error.
fn check_exit(command: &str, status: ExitStatus, messages: String) -> Result<(), HostError> {
    match status.code() {
        Some(0) => Ok(()),

        // These codes come from `PREAMBLE`.
        Some(90) => Err(HostError::NoPackage),
        Some(91) => Err(HostError::OldPackage),
        Some(92) => Err(HostError::NoSudo(messages)),

        // `ssh` exits with 255 for its own errors.
        Some(255) if messages.is_empty() => {
            Err(HostError::Unreachable("the connection or the command was cut off".into()))
        }
        Some(255) => Err(HostError::Unreachable(messages)),

        Some(1 | 2) if !messages.is_empty() => Err(HostError::Failed(messages)),
        _ => Err(HostError::Failed(format!("`{command}` has failed ({status}) {messages}"))),
    }
}

/// Skips everything up to [`OUTPUT_MARK`], and copies at most `limit_bytes` of what follows into `output`.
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
    async fn a_hosts_error_is_quoted_once() {
        let stderr = b"holdfast: no systemd\n{\"error\":{\"message\":\"no systemd\"}}\n";
        assert_eq!(Remote { user: None, host: "a" }.read_messages(&stderr[..]).await, "no systemd");
    }

    #[tokio::test]
    async fn what_a_login_script_prints_is_no_part_of_the_output() {
        let printed = format!("Welcome!\n{{\"tip\": 1}} without a newline{OUTPUT_MARK}\n\0tar\n");
        let mut output = Vec::new();
        copy_after_mark(printed.as_bytes(), &mut output, u64::MAX).await.unwrap();
        assert_eq!(output, b"\0tar\n");
    }
}
