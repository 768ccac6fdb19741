//! A node's *last words*: what its host knows about why the node has ended or can't start.
//!
//! The recovery daemon on that host collects these facts, and sends them with its check-ins for as long as the node
//! does not answer. Every field is optional, because systemd, a container engine and a plain process each reveal
//! different things.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The most characters of an error that are kept.
pub const MAX_ERROR_CHARS: usize = 300;

/// How a node's process ended, and what keeps it from starting again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LastWords {
    /// The node's id.
    pub node: String,
    /// How the node's last process ended.
    pub exit: Exit,
    /// Why the node's data directory can't be written. Absent if it can be written, or if the daemon can't tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskFault>,
    /// Why the node's program can't start. Absent if it can start, or if the daemon has not tried it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub program: Option<BrokenProgram>,
}

impl LastWords {
    /// Creates the last words of a node of which only the exit is known.
    pub fn new(node: &str, exit: Exit) -> LastWords {
        LastWords { node: node.to_owned(), exit, ..LastWords::default() }
    }

    /// Returns the disk fault if it would make the node fail again. A node can start on a disk that is merely full.
    pub fn failed_disk(&self) -> Option<&DiskFault> {
        self.disk.as_ref().filter(|disk| matches!(disk.state, DiskState::ReadOnly | DiskState::Failing))
    }
}

/// A crash that the recovery daemon has seen. Unlike [`LastWords`], it is still reported when the node is back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct PastCrash {
    /// The node's id.
    pub node: String,
    /// How the node's process ended.
    pub exit: Exit,
    /// Whether this daemon has started the node again.
    pub was_restarted: bool,
    /// How long ago the crash was. Releases up to 0.4.0 don't say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ago_ms: Option<u64>,
}

/// How a process ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Exit {
    /// The exit status, if the process ended by itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<i32>,
    /// The number of the signal that killed the process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// Whether the kernel is known to have killed the process for lack of memory.
    pub out_of_memory: bool,
    /// The error with which the process ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}

impl Exit {
    /// Creates an exit with this status or signal.
    pub fn new(status: Option<i32>, signal: Option<i32>) -> Exit {
        Exit { status, signal, ..Exit::default() }
    }

    /// Interprets a container's exit code. Like a shell, a container engine reports a signal as 128 plus the signal's
    /// number.
    pub fn of_container(code: i32) -> Exit {
        match code {
            129..=159 => Exit::new(None, Some(code - 128)),
            _ => Exit::new(Some(code), None),
        }
    }

    /// Whether the process gave up by itself. Only then does the last line of its output say why it ended.
    pub fn is_own_failure(&self) -> bool {
        const SIGABRT: i32 = 6;
        self.status.is_some_and(|status| status != 0) || self.signal == Some(SIGABRT)
    }

    /// Sets `last_error` to `error`, cut to one line. Does nothing if that line is empty.
    pub fn quote(&mut self, error: &str) {
        let line = crate::name::one_line(error.trim(), MAX_ERROR_CHARS);
        if !line.is_empty() {
            self.last_error = Some(line);
        }
    }
}

/// A write that failed in a node's data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DiskFault {
    /// The directory in which the write was tried.
    pub path: String,
    /// What the error means.
    pub state: DiskState,
    /// The operating system's error message.
    pub error: String,
}

impl DiskFault {
    /// Creates a fault of the disk that holds `path`.
    pub fn new(path: &str, state: DiskState, error: &str) -> DiskFault {
        DiskFault { path: path.to_owned(), state, error: error.to_owned() }
    }
}

/// Why a disk refuses writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DiskState {
    /// The file system is read-only.
    ReadOnly,
    /// The disk returns errors.
    Failing,
    /// The disk has no space left, or the quota is used up.
    Full,
    /// A state that a later release has added.
    #[serde(other)]
    Other,
}

/// A node's program that failed when the daemon tried to run it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct BrokenProgram {
    /// The path of the program's file.
    pub path: String,
    /// When the file was changed. Null unless that was after the node's last start.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub changed_at: Option<Timestamp>,
    /// The error with which the program fails.
    pub error: String,
}

impl BrokenProgram {
    /// Describes the program at `path`, which fails with `error`. Cuts the error to one line.
    pub fn new(path: &str, changed_at: Option<Timestamp>, error: &str) -> BrokenProgram {
        let error = crate::name::one_line(error, MAX_ERROR_CHARS);
        BrokenProgram { path: path.to_owned(), changed_at, error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_container_that_was_killed_has_a_signal() {
        assert_eq!(Exit::of_container(137), Exit::new(None, Some(9)));
        assert_eq!(Exit::of_container(127), Exit::new(Some(127), None));
        assert_eq!(Exit::of_container(255), Exit::new(Some(255), None));
    }

    #[test]
    fn a_disk_state_of_a_later_release_blocks_no_start() {
        let later = json!({"node": "n1", "new": 1, "disk": {"path": "/d", "state": "new", "error": ""}});
        let words: LastWords = serde_json::from_value(later).unwrap();
        assert_eq!(words.failed_disk(), None);
    }
}
