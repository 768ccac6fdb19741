//! Probes, starts and restarts a node with commands that the operator has configured. They run without a shell.
//!
//! `probe` must print what `systemctl is-active` prints: `active`, `inactive` (stopped on purpose) or `failed`. Any
//! other output, an error or a timeout makes the process's state unclear.
//!
//! Invariant: no argument or environment variable appears in evidence, even if the command prints it, because it may be
//! a secret.

use super::{EngineReport, Order};
use program::secrets::{Secrets, program_of};
use std::process::{Output, Stdio};

/// The most that is quoted of a command's output.
const QUOTED_CHARS: usize = 300;

/// How one node is probed, started and restarted: programs with their arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Commands {
    /// Prints the state of the node's process.
    pub probe: Vec<String>,
    /// Starts the process, and changes nothing if it is running.
    pub start: Vec<String>,
    /// Ends the process and starts it again.
    pub restart: Vec<String>,
}

impl Commands {
    /// Runs the `probe` command, and parses what it prints.
    pub(super) async fn inspect(&self) -> Result<EngineReport, String> {
        let output = run(&self.probe).await?;
        let said = String::from_utf8_lossy(&output.stdout);
        let probe = format!("its `probe` command ({})", program_of(&self.probe));
        let why = format!("{probe} says {}", said.trim());
        match said.trim() {
            "active" => Ok(EngineReport::Running { pid: None }),
            "inactive" => Ok(EngineReport::Stopped { at: None, why }),
            "failed" => Ok(EngineReport::Exited { began: None, why }),
            _ => Err(format!(
                "{probe} says {}",
                quote(&self.probe, &format!("{said} {}", last_error_line(&output)))
            )),
        }
    }

    /// Runs the `start` or `restart` command. The pid of the new process is never known.
    pub(super) async fn order(&self, order: Order) -> Result<Option<u32>, String> {
        let command = match order {
            Order::Start => &self.start,
            Order::Restart => &self.restart,
        };
        let output = run(command).await?;
        if output.status.success() {
            Ok(None)
        } else {
            Err(format!("{}: {}", output.status, quote(command, &last_error_line(&output))))
        }
    }
}

/// What a command printed, on one line, without its arguments and the variables that it inherited.
fn quote(command: &[String], printed: &str) -> String {
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    api::name::one_line(&Secrets::of_command(command, variables).hide(printed), QUOTED_CHARS)
}

fn last_error_line(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).lines().last().unwrap_or_default().to_owned()
}

/// Runs a command. It is killed if the future is dropped, as happens when the caller times out.
async fn run(command: &[String]) -> Result<Output, String> {
    let Some((program, arguments)) = command.split_first() else {
        return Err("no command is set for this".into());
    };
    let shown = program_of(command);
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    command.output().await.map_err(|e| format!("{shown} can't be run: {e}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn says(script: &str) -> Commands {
        let probe = ["sh", "-c", script].map(str::to_owned).to_vec();
        Commands { probe, start: vec!["true".into()], restart: vec!["false".into()] }
    }

    #[tokio::test]
    async fn only_a_clear_word_counts() {
        assert_eq!(says("echo active").inspect().await, Ok(EngineReport::Running { pid: None }));
        assert!(matches!(says("echo failed; exit 3").inspect().await, Ok(EngineReport::Exited { .. })));
        assert!(matches!(says("echo inactive; exit 3").inspect().await, Ok(EngineReport::Stopped { .. })));
        let refused = says("LC_ALL=C cat /made-up-4711").inspect().await.unwrap_err();
        assert!(refused.starts_with("its `probe` command (sh) says *** *** No such"), "{refused}");
        assert!(says("echo activating").inspect().await.is_err());
        assert_eq!(says("").order(Order::Start).await, Ok(None));
        assert!(says("").order(Order::Restart).await.is_err());
        assert!(Commands { start: Vec::new(), ..says("") }.order(Order::Start).await.is_err());
    }
}
