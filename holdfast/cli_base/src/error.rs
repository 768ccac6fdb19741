//! Why a command fails, and the exit code that follows from that.

use api::ErrorCode;
use client::ClientError;

/// The exit code for when the answer is no, the request was refused, or a task failed.
pub const EXIT_NOT_SO: u8 = 1;
/// The exit code for when there was no answer, or the usage was wrong.
pub const EXIT_UNKNOWN: u8 = 2;

/// Why a command did not do what it was asked.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The command line or its input is wrong.
    #[error("{0}")]
    Usage(String),
    /// The cluster refused, or no coordinator answered.
    #[error("{0}")]
    Client(#[from] ClientError),
    /// The answer was no.
    #[error("{0}")]
    NotSo(String),
    /// The outcome is unknown, for example because no answer came in time.
    #[error("{0}")]
    CouldNotTell(String),
    /// This error has kept a run from getting a verdict.
    #[error(transparent)]
    NoVerdict(Box<CliError>),
    /// A run was not submitted, or only a part of it was.
    #[error("{run_id}: {source}. {advice}")]
    NotSubmitted {
        /// The run.
        run_id: String,
        /// How far the submission came, and what stopped it.
        source: SendError,
        /// What to do next.
        advice: String,
    },
    /// The command has stopped following a run.
    #[error("{0}")]
    Stopped(#[from] WatchError),
    /// An operation on a file or a stream failed.
    #[error("{what}: {source}")]
    Io {
        /// The operation and its object, such as "writing to standard output".
        what: String,
        /// What went wrong.
        source: std::io::Error,
    },
}

impl CliError {
    /// The exit code of a command that ends with this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            CliError::Usage(_)
            | CliError::Io { .. }
            | CliError::CouldNotTell(_)
            | CliError::NoVerdict(_)
            | CliError::Stopped(_) => EXIT_UNKNOWN,
            CliError::NotSo(_) => EXIT_NOT_SO,
            CliError::Client(error)
            | CliError::NotSubmitted { source: SendError { source: error, .. }, .. } => match error.code() {
                // Only a final refusal counts as "no". A temporary one leaves the answer open.
                Some(code) if code.retryable() || code == ErrorCode::UnknownOutcome => EXIT_UNKNOWN,
                Some(_) => EXIT_NOT_SO,
                None => EXIT_UNKNOWN,
            },
        }
    }
}

impl From<stack::Error> for CliError {
    fn from(error: stack::Error) -> CliError {
        match error {
            stack::Error::Setting(_) | stack::Error::Interrupted(_) | stack::Error::Client { .. } => {
                CliError::CouldNotTell(error.to_string())
            }
            _ => CliError::NotSo(error.to_string()),
        }
    }
}

/// How many tasks were submitted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SendOutcome {
    /// The number of tasks that the cluster has confirmed.
    pub taken: usize,
    /// The number of confirmed tasks that the cluster already had.
    pub known_before: usize,
}

/// Why sending ended early.
#[derive(Debug, thiserror::Error)]
#[error("only {} of {total} tasks were submitted: {source}", .sent.taken)]
pub struct SendError {
    /// The tasks that the cluster has confirmed. It may also have received the next batch.
    pub sent: SendOutcome,
    /// The number of tasks that were to be sent.
    pub total: usize,
    pub source: ClientError,
}

/// Why a watch has stopped before all tasks ended.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    /// No node has answered for too long.
    #[error("{0}; the tasks keep running")]
    Silent(ClientError),
    /// No worker can run the tasks, and the user chose not to wait for one.
    #[error("{0}; the tasks stay in the queue")]
    Unplaceable(String),
}

impl From<site::Error> for CliError {
    fn from(error: site::Error) -> CliError {
        CliError::Usage(error.to_string())
    }
}
