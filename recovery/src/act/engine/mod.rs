//! Starts nodes through an *engine*: Docker or Podman, Kubernetes, or the operator's own commands.
//!
//! The daemon need not be on the nodes' hosts, so one daemon can serve a whole cluster. It can't see a node's lock or
//! data directory. It relies on what the engine says about the process, and on the node's *goodbye*: the message with
//! which a node tells its peers that it is stopping on purpose.
//!
//! Invariant: if the engine does not answer, the state is unclear, never dead. A process is started only if the engine
//! says that it has ended, and starting a running process changes nothing.

mod command;
mod docker;
mod kubernetes;

pub use command::Commands;
pub use docker::Docker;
pub use kubernetes::Pod;

use super::process::{StartOutcome, announced_stop};
use crate::error::RecoveryError;
use crate::observe::observation::ProcessState;
use api::last_words::Exit;
use jiff::Timestamp;
use program::shell_word;
use std::time::{Duration, Instant};

/// How long an engine may take to say how the process is.
const INSPECT_LIMIT: Duration = Duration::from_secs(5);
/// How long an engine may take to say how the process ended. The restart waits for that.
const EXIT_LIMIT: Duration = Duration::from_secs(1);
/// How long an engine may take to end a process and start it again.
const ORDER_LIMIT: Duration = Duration::from_secs(30);

/// The external program that runs one node's process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Engine {
    /// Docker, or Podman with Docker's API.
    Docker(Docker),
    /// A pod that its StatefulSet makes again.
    Kubernetes(Pod),
    /// Commands, for instance by ssh.
    Command(Commands),
}

/// What an engine is asked to do with a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    /// Start a process that has ended.
    Start,
    /// End a stuck process, and start it again.
    Restart,
}

/// What an engine says of a process.
#[derive(Debug, PartialEq, Eq)]
enum EngineReport {
    Running {
        pid: Option<i32>,
    },
    Paused {
        pid: i32,
    },
    /// It ended because it was asked to.
    Stopped {
        at: Option<Timestamp>,
        why: String,
    },
    /// It is about to be started, without this daemon.
    Pending {
        why: String,
    },
    /// It ended otherwise. `began` is its last start.
    Exited {
        began: Option<Timestamp>,
        why: String,
    },
}

impl Engine {
    /// What became of the process. `goodbye` is when the node told its peers that it stops.
    pub async fn probe(&self, goodbye: Option<Timestamp>) -> ProcessState {
        let inspecting = async {
            match self {
                Engine::Docker(docker) => docker.inspect().await,
                Engine::Kubernetes(pod) => pod.inspect().await,
                Engine::Command(commands) => commands.inspect().await,
            }
        };
        match tokio::time::timeout(INSPECT_LIMIT, inspecting).await {
            Ok(Ok(report)) => report.into_state(goodbye),
            Ok(Err(why)) => ProcessState::Unclear { why },
            Err(_) => {
                let why = format!("{self}: no answer within {} s", INSPECT_LIMIT.as_secs());
                ProcessState::Unclear { why }
            }
        }
    }

    /// How the process has ended, as far as the engine says. Always `None` for an operator's own commands.
    pub async fn last_exit(&self) -> Option<Exit> {
        let asking = async {
            match self {
                Engine::Docker(docker) => docker.last_exit().await,
                Engine::Kubernetes(pod) => pod.last_exit().await,
                Engine::Command(_) => None,
            }
        };
        tokio::time::timeout(EXIT_LIMIT, asking).await.ok()?
    }

    /// Probes the process again, and starts it only if it is still dead.
    pub async fn start(&self, node: &str) -> Result<StartOutcome, RecoveryError> {
        let not_started = |why: String| RecoveryError::NotStarted { node: node.to_owned(), why };
        match self.probe(None).await {
            ProcessState::Dead { .. } => {}
            ProcessState::Unclear { why } | ProcessState::Pending { why } => return Err(not_started(why)),
            other => return Err(not_started(format!("it is {}", describe_state(&other)))),
        }
        self.order(node, Order::Start).await
    }

    /// Ends the process, which is stuck, and starts it again.
    pub async fn restart(&self, node: &str) -> Result<StartOutcome, RecoveryError> {
        let why = match self.probe(None).await {
            ProcessState::Stopped { .. } => "it was stopped on purpose".to_owned(),
            ProcessState::Unclear { why } | ProcessState::Pending { why } => why,
            _ => return self.order(node, Order::Restart).await,
        };
        Err(RecoveryError::NotStarted { node: node.to_owned(), why })
    }

    /// What an operator runs to start the node. The operator's own commands may hold secrets, and are not shown.
    pub fn start_command(&self) -> Option<String> {
        match self {
            Engine::Docker(docker) => Some(format!("docker start {}", shell_word(&docker.container))),
            Engine::Kubernetes(pod) => {
                let namespace = pod.api.namespace().ok()?;
                Some(format!("kubectl -n {} delete pod {}", shell_word(&namespace), shell_word(&pod.name)))
            }
            Engine::Command(_) => None,
        }
    }

    /// Gives the order to the engine, and waits up to `ORDER_LIMIT` for its answer.
    async fn order(&self, node: &str, order: Order) -> Result<StartOutcome, RecoveryError> {
        let began = Instant::now();
        let ordering = async {
            match self {
                Engine::Docker(docker) => docker.order(order).await,
                Engine::Kubernetes(pod) => pod.order(order).await,
                Engine::Command(commands) => commands.order(order).await,
            }
        };
        let failed =
            |why| RecoveryError::StartFailed { node: node.to_owned(), command: self.to_string(), why };
        let late = |_| failed(format!("no answer within {} s; it may still happen", ORDER_LIMIT.as_secs()));
        let pid = tokio::time::timeout(ORDER_LIMIT, ordering).await.map_err(late)?.map_err(failed)?;

        // Docker returns no pid if something else has just started the container. The other engines never return one.
        if matches!(self, Engine::Docker(_)) && pid.is_none() {
            return Err(RecoveryError::NotStarted { node: node.to_owned(), why: "it is running".into() });
        }
        Ok(StartOutcome { pid: pid.filter(|pid| *pid > 0), took_ms: began.elapsed().as_millis() as u64 })
    }
}

/// How the node is started, for people.
impl std::fmt::Display for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Engine::Docker(docker) => write!(f, "docker start {}", docker.container),
            Engine::Kubernetes(pod) => write!(f, "kubectl delete pod {}", pod.name),
            Engine::Command(commands) => write!(f, "{} …", program::secrets::program_of(&commands.start)),
        }
    }
}

impl EngineReport {
    /// Converts the report into the process's state. `goodbye` is when the node told its peers that it was stopping.
    fn into_state(self, goodbye: Option<Timestamp>) -> ProcessState {
        match self {
            EngineReport::Running { pid } => ProcessState::Running { pid },
            EngineReport::Paused { pid } => ProcessState::Paused { pid },
            EngineReport::Pending { why } => ProcessState::Pending { why },
            EngineReport::Stopped { at, why } => {
                let at_ms = at.and_then(|at| u64::try_from(at.as_millisecond()).ok());
                ProcessState::Stopped { at_ms, proof: vec![why] }
            }
            // An exit after a goodbye is a stop on purpose, and any other exit is a crash. A goodbye from before the
            // last start is ignored, because it came from an earlier process.
            EngineReport::Exited { began, why } => {
                match goodbye.filter(|at| began.is_none_or(|began| began <= *at)) {
                    Some(at) => announced_stop(at),
                    None => ProcessState::Dead { proof: vec![why] },
                }
            }
        }
    }
}

fn describe_state(state: &ProcessState) -> &'static str {
    match state {
        ProcessState::Paused { .. } => "paused",
        ProcessState::Stopped { .. } => "stopped on purpose",
        _ => "running",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Neither Kubernetes nor a command says under which pid the process runs.
    #[tokio::test]
    async fn a_start_has_no_pid_where_nobody_says_it() {
        let says = |word: &str| vec!["echo".to_owned(), word.to_owned()];
        let commands = Commands { probe: says("failed"), start: says("ok"), restart: says("ok") };
        let started = Engine::Command(commands).start("n1").await.unwrap();
        assert!(started.to_string().starts_with("its start was ordered within "), "{started}");
    }

    #[test]
    fn a_goodbye_of_this_very_process_is_a_stop() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let ended =
            |goodbye| EngineReport::Exited { began: Some(at(100)), why: "killed".into() }.into_state(goodbye);
        assert!(matches!(ended(None), ProcessState::Dead { .. }));
        assert!(matches!(ended(Some(at(99))), ProcessState::Dead { .. }));
        assert!(matches!(ended(Some(at(101))), ProcessState::Stopped { at_ms: Some(101_000), .. }));
    }
}
