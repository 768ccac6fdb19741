//! A node whose log has *forked*: its committed entries differ from the cluster's. The node saves a mark in
//! `fork.json`, stays out of the cluster, and keeps its files until an operator decides.
//!
//! Invariant: the mark survives a restart, because the other nodes may lose the evidence when they compact their
//! logs. The mark applies only to the incarnation that wrote it, and only an operator's `force-sync` or
//! `recover-quorum` replaces that incarnation.

use super::Node;
use crate::raft::identity::Founding;
use crate::raft::log::RaftLog;
use crate::raft::stored_state;
use coordinator_core::replica::{Fork, RecoveredLog};
use serde::{Deserialize, Serialize};
use std::path::Path;

const FILE: &str = "fork.json";

/// What a node knows about its fork.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ForkMark {
    incarnation: String,
    /// How the fork was detected.
    pub evidence: String,
    /// Describes which of this node's tasks the cluster lacks. `None` until this process has compared the tasks.
    #[serde(skip)]
    pub tasks: Option<String>,
}

impl ForkMark {
    pub(super) fn read(data_dir: &Path, incarnation: &str) -> std::io::Result<Option<ForkMark>> {
        let bytes = program::durable::read_or_empty(&data_dir.join(FILE))?;
        let mark = serde_json::from_slice::<ForkMark>(&bytes).ok();
        Ok(mark.filter(|mark| mark.incarnation == incarnation))
    }

    /// Marks the data directory. If that fails, the mark holds only for this process.
    pub(crate) fn set(data_dir: &Path, incarnation: &str, evidence: String) -> ForkMark {
        let mark = ForkMark { incarnation: incarnation.into(), evidence, tasks: None };
        let path = data_dir.join(FILE);
        let save = || program::durable::replace(&path, &serde_json::to_vec_pretty(&mark)?);
        if let Err(error) = save() {
            program::passing!(error, %error, path = %path.display(), "can't record the fork; copy the data directory before this node restarts");
        }
        mark
    }
}

impl Node {
    /// The fork that keeps this node out of its cluster.
    pub fn fork(&self) -> Option<ForkMark> {
        self.shared.fork.lock().clone()
    }

    /// Notes, for the node's report, which tasks the cluster lacks.
    pub fn describe_forked_tasks(&self, tasks: String) {
        if let Some(mark) = &mut *self.shared.fork.lock() {
            mark.tasks = Some(tasks);
        }
    }

    /// If the log has forked: why no automatic repair may replace this node's data, and what an operator can do.
    pub fn fork_explanation(&self) -> Option<String> {
        Some(format!(
            "this node's log has forked: {}. It may hold the only copy of accepted writes, so it keeps its data and does not vote or serve. To give them up, copy its data directory, then run: {}",
            self.fork()?.evidence,
            self.repair_command_line("force-sync")
        ))
    }

    pub(super) fn stop_for_fork(&self, Fork { peer, index }: Fork) {
        let peer = self.shared.directory.name_of(peer).unwrap_or_else(|| format!("member {peer}"));
        self.keep_fork(format!("its committed entries up to index {index} differ from those of {peer}"));
    }

    /// Saves the mark of a fork and stops Raft. Returns the explanation that the node reports from then on.
    pub(crate) fn keep_fork(&self, evidence: String) -> String {
        let mark = ForkMark::set(&self.shared.data_dir, &self.identity_card().incarnation, evidence);
        *self.shared.fork.lock() = Some(mark);
        let why = self.fork_explanation().unwrap_or_default();
        program::diagnosed!("log_differs", error, why, "this node is not participating");
        self.fail(why)
    }

    /// Fails the start if the node is marked as forked. Loads the node's state first, so that its tasks can be
    /// compared with the cluster's.
    pub(super) fn stay_out_if_forked(
        &self,
        founding: &Founding,
        log: &RaftLog,
        recovered: &RecoveredLog,
    ) -> Result<(), String> {
        let Some(why) = self.fork_explanation() else { return Ok(()) };
        match stored_state::replay(&self.shared.data_dir, founding, log, recovered) {
            Ok(machine) => *self.shared.machine.write() = machine,
            Err(error) => self.describe_forked_tasks(format!("its tasks can't be listed: {error}")),
        }
        Err(why)
    }
}
