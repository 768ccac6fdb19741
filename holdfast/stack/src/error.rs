//! The errors of a local stack, which runs a whole cluster on one machine.

use std::path::PathBuf;

/// Why a local stack, or the testbed on top of it, could not do what it was asked to.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The system refused something.
    #[error("can't {what}: {source}")]
    Io {
        /// What was tried, on what.
        what: String,
        /// What the system said.
        source: std::io::Error,
    },
    /// A port that is needed is taken.
    #[error("port {port}, needed for {purpose}, is in use{}; stop that process, or use free ports: --base-port {free_base_port}", holder.as_ref().map(|h| format!(" by {h}")).unwrap_or_default())]
    PortTaken {
        port: u16,
        /// What it is needed for.
        purpose: String,
        /// Who listens on it, if that can be seen.
        holder: Option<String>,
        /// A base port at which all ports are free.
        free_base_port: u16,
    },
    /// No free ports were found.
    #[error("no {wanted} free ports found between {from} and {to}")]
    NoFreePorts {
        /// How many were wanted.
        wanted: usize,
        /// Lowest port looked at.
        from: u16,
        /// Highest port looked at.
        to: u16,
    },
    /// A program is not built.
    #[error(
        "program `{name}` is not in {folder}; install all four programs together (the wheel holdfast_stack in place of holdfast_command, the Debian package, or in a checkout ./dev build), or name their folder in HOLDFAST_BIN_DIR"
    )]
    ProgramMissing {
        name: &'static str,
        /// Where it was looked for.
        folder: PathBuf,
    },
    /// A third-party program, such as Prometheus, is not installed.
    #[error(
        "`{name}` is not on PATH; install it (Debian package {package}), or let `./dev up --observability` fetch it in a checkout"
    )]
    ToolMissing {
        name: &'static str,
        /// The Debian package that has it.
        package: &'static str,
    },
    /// A wait reached its time limit.
    #[error("timed out after {waited_s:.1} s, waiting for {what}; last seen: {last}{}", tail_of(tail))]
    TimedOut {
        what: String,
        /// For how long, in seconds.
        waited_s: f64,
        /// What was seen instead.
        last: String,
        /// The last lines of the log in question.
        tail: Vec<String>,
    },
    /// A process ended that should have kept running.
    #[error("{name} (pid {pid}) exited unexpectedly{}", tail_of(tail))]
    Ended {
        name: String,
        pid: u32,
        /// The last lines of its log.
        tail: Vec<String>,
    },
    /// A process does not end.
    #[error("{name} (pid {pid}) does not exit, not even after SIGKILL")]
    WontEnd { name: String, pid: u32 },
    /// A cluster runs from this folder already.
    #[error(
        "a cluster is already running from {data} ({running}); stop it with: {}",
        crate::registry::command_line("down", data)
    )]
    AlreadyRunning { data: PathBuf, running: String },
    /// The folder is not empty, and `holdfast up` did not create it.
    #[error(
        "{data} is not empty and was not created by `holdfast up`: nothing was changed; choose another folder with --data"
    )]
    ForeignFolder { data: PathBuf },
    /// The data that is to be kept belongs to a cluster with another number of nodes.
    #[error(
        "{data} holds a cluster of {nodes} nodes; use --nodes {nodes}, another folder with --data, or delete its data with --fresh"
    )]
    KeptDiffers { data: PathBuf, nodes: usize },
    /// A setting, or the state of the stack, does not allow what was asked. The text is the whole message.
    #[error("{0}")]
    Setting(String),
    /// A fault was not repaired, or writes were lost.
    #[error("the drill failed: {0}")]
    DrillFailed(String),
    /// The cluster refused or did not answer.
    #[error("{what}: {source}")]
    Client {
        what: String,
        /// The client's error.
        source: client::ClientError,
    },
    /// A raw HTTP request of the testbed's benchmark failed.
    #[error("{address}: {why}")]
    Http { address: String, why: String },
    /// Fewer tasks were read back than were acknowledged.
    #[error("the cluster acknowledged {acknowledged} tasks, but holds {found}")]
    LostWrites {
        /// How many were acknowledged.
        acknowledged: u64,
        /// How many it says it has.
        found: u64,
    },
    /// Checks failed after faults were injected.
    #[error("{count} checks failed, first: {first}; to repeat the same choices: --seed {seed}")]
    NotHeld {
        seed: u64,
        count: usize,
        /// The first of them.
        first: String,
    },
    /// A healthy cluster caused findings, alerts or repairs.
    #[error("{count} false alarms, first: {first}")]
    NotCalm {
        /// How many findings, alerts and repairs.
        count: usize,
        /// The first of them.
        first: String,
    },
    /// The user asked to stop.
    #[error("stopped by {0}")]
    Interrupted(&'static str),
}

impl Error {
    /// An error of the system, with what was tried.
    pub fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Error {
        let what = what.into();
        move |source| Error::Io { what, source }
    }

    /// Adds the tail of the responsible process's log to a timeout; other errors are unchanged.
    pub fn with_tail(self, log_file: &std::path::Path) -> Error {
        match self {
            Error::TimedOut { what, waited_s, last, .. } => {
                Error::TimedOut { what, waited_s, last, tail: crate::process::last_lines(log_file, 15) }
            }
            other => other,
        }
    }

    /// An error of a call to the cluster, with what was asked.
    pub fn client(what: impl Into<String>) -> impl FnOnce(client::ClientError) -> Error {
        let what = what.into();
        move |source| Error::Client { what, source }
    }
}

fn tail_of(tail: &[String]) -> String {
    if tail.is_empty() { String::new() } else { format!("; its log ends:\n  {}", tail.join("\n  ")) }
}
