//! PURE. What a node's host knows about a process that does not answer.

use crate::fault::cause::Cause;
use serde::{Deserialize, Serialize};

/// The state of a process that does not answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Process {
    Gone,
    /// The process exits again whenever it is started.
    FailsToStart,
    /// The process left a record of an orderly stop.
    ShutDown,
    /// The process exists, but does nothing.
    Frozen,
    /// The process is ready to run, but gets no CPU time.
    Starved,
}

impl Process {
    /// Parses a state from a daemon's check-in, where each state has the name of the matching [`Cause`].
    pub fn parse(name: &str) -> Option<Process> {
        let all =
            [Process::Gone, Process::FailsToStart, Process::ShutDown, Process::Frozen, Process::Starved];
        all.into_iter().find(|process| process.cause().as_str() == name)
    }

    /// The cause of an incident in which the node's process has this state.
    pub(crate) const fn cause(self) -> Cause {
        match self {
            Process::Gone => Cause::Crashed,
            Process::FailsToStart => Cause::CrashLoop,
            Process::ShutDown => Cause::Stopped,
            Process::Frozen => Cause::Hung,
            Process::Starved => Cause::Cpu,
        }
    }
}

/// What one source says about one node's process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostFact {
    pub node: String,
    pub process: Process,
    /// The line to add to the finding's evidence. A fact without evidence never changes a finding's cause, but it still
    /// hides the facts from more distant sources.
    pub evidence: Option<String>,
    /// Whether the node's own host has seen this state in several checks.
    pub is_confirmed: bool,
}
