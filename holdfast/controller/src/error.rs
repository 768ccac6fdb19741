//! Why a command or one of the controller's jobs has failed.

use crate::state::CONFIG_MAP;
use cli_base::CliError;
use client::ClientError;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("run this in the controller's pod: kubectl exec -it controller-0 -- holdfast kubernetes …")]
    OutsidePod,
    #[error("stopped by SIGTERM")]
    Stopped,
    #[error("can't set up the log: {0}")]
    Log(String),
    #[error("can't {what}: {reason}")]
    Io { what: String, reason: std::io::Error },
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::Error),
    #[error(transparent)]
    Keys(#[from] crate::keys::Error),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{0} does not exist")]
    Missing(String),
    #[error("the node's config can't be used: {0}")]
    Config(String),
    #[error("the Secret holdfast-coordinator can't be used: {0}")]
    Secret(String),
    #[error(
        "the ConfigMap {CONFIG_MAP} has an unreadable `{key}`: {reason}. Delete the ConfigMap; the controller makes a new one"
    )]
    State { key: String, reason: serde_json::Error },

    #[error(
        "the annotation holdfast/replicas of the StatefulSet coordinator must be a number from 3 to 7, but it is {0:?}. No member is added or removed until it is"
    )]
    Count(String),
    #[error("the cluster has no leader{}", .0.as_ref().map(|why| format!(": {why}")).unwrap_or_default())]
    NoLeader(Option<String>),
    #[error("the count was lowered, but {node} can't be removed: {reason}")]
    Removal { node: String, reason: ClientError },
    #[error(
        "the count was lowered, but no member can be removed without a leader. If too few pods are left for a quorum, raise the count again"
    )]
    RemovalWithoutLeader,
    #[error("{node} has not joined the cluster: {why}")]
    NotJoined { node: String, why: String },
    #[error(
        "{node} is a member, but the StatefulSet has no pod for it, so the cluster has less to spare. Raise the count to include it, or run: holdfast members remove {node}"
    )]
    MemberWithoutPod { node: String },
    #[error(
        "the rollout waits for {nodes} to be ready, because stopping another node could cost the quorum. `holdfast status` says what is wrong"
    )]
    RolloutHeld { nodes: String },

    #[error("`coordinator {command}` has failed: {message}")]
    Program { command: String, message: String },
    #[error("there is no folder {}, so backups are off. The chart's value backups.enabled turns them on", .0.display())]
    NoBackups(PathBuf),
    #[error("{} can't be restored, so nothing was changed: {why}", path.display())]
    BadBackup { path: PathBuf, why: String },
    #[error("this backup was restored at {at}, so nothing was changed. To restore it once more, add --again")]
    RestoredAlready { at: String },
    #[error("there is no terminal to ask on, so nothing was changed. Add --yes, or use `kubectl exec -it`")]
    NoTerminal,
    #[error("you did not type yes, so nothing was changed")]
    Declined,
    #[error("can't fetch the backup from the controller: {0}")]
    Download(String),
    #[error("the restore has not finished: {0}")]
    Unfinished(String),
    #[error(
        "the restore was cancelled, or replaced by another. If some nodes have the backup already, restore again"
    )]
    Cancelled,
}

impl Error {
    /// Returns a function for `map_err` that says what could not be done to `path`.
    pub fn io(verb: &str, path: &Path) -> impl Fn(std::io::Error) -> Error + use<> {
        let what = format!("{verb} {}", path.display());
        move |reason| Error::Io { what: what.clone(), reason }
    }

    /// Whether another process has changed the object first. The next round reads it again.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Error::Kubernetes(error) if error.is_conflict())
    }
}

impl From<Error> for CliError {
    fn from(error: Error) -> CliError {
        let message = error.to_string();
        match error {
            Error::OutsidePod | Error::NoTerminal => CliError::Usage(message),
            Error::NoBackups(_)
            | Error::BadBackup { .. }
            | Error::RestoredAlready { .. }
            | Error::Declined
            | Error::Cancelled => CliError::NotSo(message),
            _ => CliError::CouldNotTell(message),
        }
    }
}
