//! The IO around the replica: threads, disk, sockets, identity.
//!
//! Three terms recur here. The *owner thread* is the one that runs `driver`. A *pulse* is the status message that a
//! node sends to each peer ten times a second. A node is *suspect* if its log lost its last record in a crash; it
//! does not vote until it has caught up.
//!
//! - `driver`: the one thread that owns the replica. Everything reaches it by its `inbox`.
//! - `handover`: a leader transfers leadership if its own threads or disk fail.
//! - `self_check`: what the owner thread measures of its node. `disk_watch`: whether a write would reach the disk.
//! - `damage`: if a running node's log turns out to be damaged, the node stops voting once the leader permits it.
//! - `log`: raft-engine, and the writer thread that makes many writes durable with one sync.
//! - `whole_reads`: makes reading a truncated log file an error.
//! - `log_end`: decides, before the engine opens, whether the log is intact, torn or damaged.
//! - `applier`: applies committed entries to the machine and answers the waiters.
//! - `dial`: how a connection to a peer is opened, and what both sides prove.
//! - `transport`, `frames`, `handshake`, `pulse`: two long-lived connections with every peer, one per direction.
//! - `snapshots`: the machine as files, written in the background and fetched by peers.
//! - `stored_state`: the snapshot and the log after it, as a start reads them.
//! - `state_replacement`: makes the log begin with a state that was fetched from other nodes.
//! - `data_dir`: which files of the data directory are a node's.
//! - `identity`, `bootstrap`, `join`: who this node is, and how it founds a cluster or joins one.
//! - `start_over`: how a node leaves its whole state behind and joins a cluster.
//! - `member_directory`: the current members, as the log made them.
//! - `settings`: the replicated settings, readable without the machine's lock.

pub mod applier;
mod bell;
pub mod bootstrap;
pub mod damage;
pub mod data_dir;
pub mod dial;
pub mod disk_watch;
pub mod driver;
pub mod election_lines;
mod frames;
#[cfg(test)]
mod golden;
pub mod handover;
pub mod handshake;
pub mod identity;
pub mod inbox;
pub mod join;
pub mod limits;
pub mod log;
pub mod log_end;
pub mod log_error;
pub mod member_directory;
pub mod peer_http;
mod peer_status;
pub mod publish;
pub mod pulse;
mod queue;
pub mod self_check;
pub mod settings;
pub mod snapshots;
pub mod start_over;
mod state_replacement;
pub mod stored_state;
pub mod transport;
pub mod whole_reads;

use std::io::ErrorKind;

/// Why the node's own files can't be used.
#[derive(Debug, thiserror::Error)]
pub enum DataError {
    /// The directory can't be created or written.
    #[error("data directory {path}: {source}; {}", remedy(source))]
    Directory {
        path: std::path::PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// Something in it belongs to another user.
    #[error("{why}")]
    Closed {
        /// Which file, whose it is, and whom the process runs as.
        why: String,
    },
    /// Another process uses it.
    #[error(
        "data directory {path}: in use by process {pid}; stop that process first, or give this node its own directory"
    )]
    InUse {
        path: std::path::PathBuf,
        /// The process that holds its lock, as the lock file says.
        pid: String,
    },
    /// It belongs to another node.
    #[error(
        "data directory {path}: belongs to node `{owner}`, but this node is `{node_id}`; check data_dir and node_id"
    )]
    Foreign { path: std::path::PathBuf, owner: String, node_id: String },
    /// A file in it is damaged.
    #[error("{path}: {why}")]
    Damaged {
        path: std::path::PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// The log engine failed.
    #[error("log in {path}: {why}")]
    Engine { path: std::path::PathBuf, why: String },
}

/// Whether this error proves that a file is no longer at its path. Any other error says nothing about the file.
fn is_gone(error: &std::io::Error) -> bool {
    use ErrorKind::{IsADirectory, NotADirectory, NotFound, StaleNetworkFileHandle};
    matches!(error.kind(), NotFound | NotADirectory | IsADirectory | StaleNetworkFileHandle)
}

fn remedy(error: &std::io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::StorageFull => "the disk is full: free space or inodes on it (df -h, df -i)",
        ErrorKind::QuotaExceeded => "the disk is full for this user: free space, or raise the quota",
        ErrorKind::ReadOnlyFilesystem => "mount it read-write, and check dmesg for disk errors",
        ErrorKind::AlreadyExists => {
            "it is no directory, or a link whose target is missing (ls -l); mount or create the target"
        }
        _ => "check that it exists on a mounted disk and that this user may write to it",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_and_a_used_up_quota_are_named() {
        for errno in [rustix::io::Errno::NOSPC, rustix::io::Errno::DQUOT] {
            assert!(
                DataError::Directory { path: "d".into(), source: errno.into() }
                    .to_string()
                    .contains("the disk is full")
            );
        }
    }
}
