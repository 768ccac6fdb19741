//! Runs the program `coordinator`, which has the code that reads and writes backups.

use crate::Error;
use std::process::Stdio;
use tokio::process::Command;

/// How many of the last lines on standard error explain a failure.
const QUOTED_LINES: usize = 2;

/// One call of `coordinator`. It inherits this pod's variables.
pub struct Coordinator {
    subcommand: &'static str,
    pub command: Command,
}

impl Coordinator {
    pub fn new(subcommand: &'static str) -> Coordinator {
        let mut command = Command::new("coordinator");
        command.args(subcommand.split(' ')).stdin(Stdio::null()).kill_on_drop(true);
        Coordinator { subcommand, command }
    }

    /// Waits for the program, and returns its standard output.
    pub async fn run(mut self) -> Result<String, Error> {
        let started = self.command.output().await;
        let output = started.map_err(|reason| Error::Io { what: "start `coordinator`".into(), reason })?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        }

        // With `--json`, the last line repeats the error as a document.
        let errors = String::from_utf8_lossy(&output.stderr);
        let lines = Vec::from_iter(errors.lines().filter(|line| !line.starts_with('{')));
        let last_lines = lines[lines.len().saturating_sub(QUOTED_LINES)..].join("; ");
        let message = format!("{last_lines} ({})", output.status).trim_start().to_owned();
        Err(Error::Program { command: self.subcommand.to_owned(), message })
    }
}
