//! `holdfast kubernetes`: runs a cluster that the Helm chart has installed.
//!
//! The *controller* is one pod beside the nodes. It makes the Secrets, keeps the members in step with the chart's
//! replica count, holds rollouts that would cost the quorum, takes the nightly backups, and carries out restores. Each
//! node's pod runs `enter` before the node starts, and `leave` before it stops. They all share one ConfigMap (see `state`).
//!
//! Invariant: a member starts and serves without the controller and without Kubernetes' API.

mod backups;
mod cluster;
mod coordinator;
mod enter;
mod error;
mod events;
mod jobs;
pub mod keys;
mod leave;
mod members;
mod objects;
mod restore;
mod rollout;
mod roster;
mod state;

use cli_base::CliError;
use error::Error;
use kubernetes::Api;
use tokio::signal::unix::{SignalKind, signal};

/// The subcommands of `holdfast kubernetes`.
#[derive(Debug, clap::Subcommand)]
pub enum KubernetesCommand {
    /// List the nightly backups.
    Backups(backups::ListArguments),
    /// Replace the data of every node with a backup.
    ///
    /// It verifies the backup and asks before it changes anything. The controller then stops the nodes, and starts them
    /// as a new cluster. Their old data goes into quarantine. If this command is interrupted, the restore continues, and
    /// the same command follows it again.
    ///
    /// Exit code 0: the cluster runs on the backup. 1: it was refused or cancelled. 2: it has not finished.
    Restore(restore::command::RestoreArguments),
    /// Replace a key or the passwords, without an outage.
    Rotate(keys::RotateArguments),
    /// Run the controller. The chart does this.
    Controller(jobs::ControllerArguments),
    /// Wait until this pod's node may start, and carry out an ordered restore. The chart does this.
    Enter,
    /// Remove the members that a lowered count leaves out, before this pod's node stops. The chart does this.
    Leave,
}

impl KubernetesCommand {
    /// Runs the command, and returns its exit code.
    pub async fn run(self) -> Result<u8, CliError> {
        self.dispatch().await?;
        Ok(0)
    }

    async fn dispatch(self) -> Result<(), Error> {
        let api = Api::of_this_pod();
        if !api.account.is_dir() {
            return Err(Error::OutsidePod);
        }

        match self {
            KubernetesCommand::Backups(arguments) => arguments.run(),
            KubernetesCommand::Restore(arguments) => arguments.run(&api).await,
            KubernetesCommand::Rotate(arguments) => Ok(keys::rotate(&api, arguments).await?),
            KubernetesCommand::Controller(arguments) => {
                until_signal(arguments.run(&api)).await.unwrap_or(Ok(()))
            }
            KubernetesCommand::Enter => until_signal(enter::run(&api)).await.unwrap_or(Err(Error::Stopped)),
            KubernetesCommand::Leave => leave::run(&api).await,
        }
    }
}

/// Runs `work`, and returns `None` if SIGTERM arrives first.
///
/// The first process of a container ignores a signal that it has no handler for, so its pod would take the whole grace
/// period to end.
async fn until_signal(work: impl Future<Output = Result<(), Error>>) -> Option<Result<(), Error>> {
    let mut terminate = match signal(SignalKind::terminate()) {
        Ok(terminate) => terminate,
        Err(reason) => return Some(Err(Error::Io { what: "watch for SIGTERM".into(), reason })),
    };
    tokio::select! {
        outcome = work => Some(outcome),
        _ = terminate.recv() => None,
    }
}
