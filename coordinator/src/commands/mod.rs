//! The commands of `coordinator`.
//!
//! They are the client commands of the [`cli`] crate, and the commands in this folder, which need a node's own config,
//! files or storage code.

mod advice;
mod arguments;
mod backup;
mod backup_folder;
mod backup_source;
mod check;
mod check_log;
mod check_peers;
mod confirmation;
mod force_sync;
mod progress;
mod recover_quorum;
#[cfg(test)]
mod reference;
mod restore;
mod verify_backup;

pub use arguments::Arguments;
pub use check::check_config;
pub use check_peers::check_peers;
pub use force_sync::forecast_force_sync;

use std::path::PathBuf;
use std::process::ExitCode;

/// The subcommands.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// What asks a running cluster.
    #[command(flatten)]
    Client(cli::Command),
    /// Fetch and verify a backup of the serving cluster.
    ///
    /// Exit code 0: it is stored and verified. 1: it was refused or damaged, or it is stored but lacks history. 2: it
    /// could not be fetched or stored, or an old one could not be deleted.
    Backup(backup::BackupCommand),
    /// Create a new cluster's data directories from a backup.
    ///
    /// Nothing is changed before the backup is verified; the nodes must not be running. The new cluster starts in
    /// maintenance mode.
    ///
    /// For a site, use `holdfast site restore`, which stops, restores and starts the nodes on every host. On
    /// Kubernetes, use `holdfast kubernetes restore`.
    Restore(restore::RestoreCommand),
    /// Create a new cluster from a surviving node, when a quorum is lost for good.
    ///
    /// Without --found, it only reads, after it has finished or undone any interrupted repair. Run it on every
    /// survivor (or give it all their directories) and compare where their logs end; the best is the one with the
    /// highest last term, then index. With --found that survivor becomes the only node of a new cluster. Data that
    /// only the lost nodes had is lost. Start it, then move the others' data directories aside and start them with
    /// their configs as they are: they join it.
    ///
    /// It refuses while a member of the old cluster is running. If a host does not respond, that is unknown: the new
    /// cluster then starts in maintenance mode. Exit code 0: done. 1: refused. 2: unknown.
    RecoverQuorum(recover_quorum::RecoverQuorumCommand),
    /// Check that a node would start from its files, without changing them.
    ///
    /// Use it on a node that is stopped or hung.
    ///
    /// Exit code 0: its identity, snapshot and log are intact. 1: the node would not load all of its state and vote,
    /// or the directory is not that of --node.
    CheckLog(check_log::CheckLogCommand),
}

impl Command {
    /// Returns the file or folder that the command writes, so that a root process can create it for the right owner.
    ///
    /// Data directories are left out, because the code that writes them takes care of their owner.
    pub fn output(&self) -> Option<PathBuf> {
        match self {
            Command::Client(command) => command.output(),
            Command::Backup(command) => command.out.clone().or_else(|| command.folder.clone()),
            Command::Restore(_) | Command::CheckLog(_) | Command::RecoverQuorum(_) => None,
        }
    }

    /// Runs the command, and prints any error on standard error.
    pub async fn run(self) -> ExitCode {
        cli::exit(match self {
            Command::Client(command) => return command.run().await,
            Command::Backup(command) => command.run().await,
            Command::CheckLog(command) => command.run(),
            Command::Restore(command) => command.run().await,
            Command::RecoverQuorum(command) => command.run().await,
        })
    }
}
