//! Commands of the operator's own, run without a shell.
//!
//! `probe` prints what `systemctl is-active` prints: `active`, `inactive` (stopped on purpose) or `failed`. Everything
//! else, an error and silence are unclear.

use super::EngineReport;
use std::process::{Output, Stdio};

/// How one node is looked at, started and restarted: programs with their arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Commands {
    /// Says how its process is.
    pub probe: Vec<String>,
    /// Starts it, and changes nothing if it runs.
    pub start: Vec<String>,
    /// Ends it and starts it again.
    pub restart: Vec<String>,
}

impl Commands {
    pub(super) async fn look(&self) -> Result<EngineReport, String> {
        let run = run(&self.probe).await?;
        let said = String::from_utf8_lossy(&run.stdout);
        let why = format!("`{}` says {}", self.probe.join(" "), said.trim());
        match said.trim() {
            "active" => Ok(EngineReport::Running { pid: None }),
            "inactive" => Ok(EngineReport::Stopped { at: None, why }),
            "failed" => Ok(EngineReport::Exited { began: None, why }),
            _ => Err(format!("{why} {}", last_line(&run))),
        }
    }

    pub(super) async fn order(&self, ends_it: bool) -> Result<Option<u32>, String> {
        let run = run(if ends_it { &self.restart } else { &self.start }).await?;
        if run.status.success() { Ok(None) } else { Err(format!("{}: {}", run.status, last_line(&run))) }
    }
}

fn last_line(run: &Output) -> String {
    String::from_utf8_lossy(&run.stderr).lines().last().unwrap_or_default().to_owned()
}

/// Ends with its caller's patience.
async fn run(command: &[String]) -> Result<Output, String> {
    let Some((program, arguments)) = command.split_first() else {
        return Err("no command is set for this".into());
    };
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    command.output().await.map_err(|e| format!("{program} can't be run: {e}"))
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
        assert_eq!(says("echo active").look().await, Ok(EngineReport::Running { pid: None }));
        assert!(matches!(says("echo failed; exit 3").look().await, Ok(EngineReport::Exited { .. })));
        assert!(matches!(says("echo inactive; exit 3").look().await, Ok(EngineReport::Stopped { .. })));
        let refused = says("echo 'ssh: no route to host' >&2; exit 255").look().await;
        assert!(refused.unwrap_err().ends_with("ssh: no route to host"));
        assert!(says("echo activating").look().await.is_err());
        assert_eq!(says("").order(false).await, Ok(None));
        assert!(says("").order(true).await.is_err());
        assert!(Commands { start: Vec::new(), ..says("") }.order(false).await.is_err());
    }
}
