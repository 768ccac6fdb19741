//! The revoked access tokens that this node refuses. Their ids are in the state machine, and in a *copy* on disk.
//!
//! A node answers requests before it has replayed its log, and even if it can't read its log. At those times, only
//! the copy knows the revoked tokens.
//!
//! Invariant: an id is removed from the copy only if the state machine lacks that id and is at least as new as the
//! copy.

use coordinator_core::machine::Revocations;
use coordinator_node::Node;
use coordinator_node::raft::data_dir::REVOKED_TOKENS;
use parking_lot::RwLock;
use program::condition::Reason;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How soon a copy that could not be written, or was removed by a repair, is written again.
const RETRY: Duration = Duration::from_secs(5);

/// The contents of the copy on disk.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Saved {
    /// The applied index at which the ids were copied.
    index: u64,
    ids: BTreeSet<String>,
}

impl Saved {
    fn read(file: &Path) -> std::io::Result<Saved> {
        Ok(serde_json::from_slice(&program::durable::read_or_empty(file)?).unwrap_or_default())
    }
}

/// The ids in the copy, for a node that has no machine yet.
pub fn read_copy(data_dir: &Path) -> BTreeSet<String> {
    Saved::read(&data_dir.join(REVOKED_TOKENS)).unwrap_or_default().ids
}

/// Gives a restored node its copy, so that it refuses these tokens before it has read its snapshot.
pub(crate) fn write_copy(data_dir: &Path, index: u64, revocations: &Revocations) -> std::io::Result<()> {
    let saved = Saved { index, ids: revocations.ids().cloned().collect() };
    if saved.ids.is_empty() {
        return Ok(());
    }
    program::durable::replace(&data_dir.join(REVOKED_TOKENS), &serde_json::to_vec(&saved)?)
}

/// Says whether a token is revoked, and keeps the copy current.
pub struct RevokedTokens {
    /// The revocations in the state machine.
    applied: watch::Receiver<Arc<Revocations>>,
    /// The copy, as it was last read or written.
    saved: RwLock<Saved>,
    file: PathBuf,
}

impl RevokedTokens {
    /// Reads the copy. One that is damaged is ignored, and later replaced from the machine.
    pub fn open(node: &Node, data_dir: &Path) -> std::io::Result<RevokedTokens> {
        let file = data_dir.join(REVOKED_TOKENS);
        Ok(RevokedTokens { applied: node.revocations(), saved: RwLock::new(Saved::read(&file)?), file })
    }

    pub fn contains(&self, id: &str) -> bool {
        self.applied.borrow().contains(id) || self.saved.read().ids.contains(id)
    }

    /// Keeps the copy current until it is aborted.
    pub async fn run(self: Arc<Self>, node: Node) {
        let mut applied = self.applied.clone();
        loop {
            let _ = tokio::time::timeout(RETRY, applied.changed()).await;
            let tokens = Arc::clone(&self);
            let node = node.clone();
            let Ok(saved) = tokio::task::spawn_blocking(move || tokens.save(&node)).await else { return };
            Reason::CannotTidy.about("revoked tokens").set(
                saved.err().map(|error| format!("can't write {}: {error}", self.file.display())),
                "Fix what the error names. Until then, a restart admits newly revoked tokens while the log is replayed.",
            );
        }
    }

    /// Writes the copy if its ids are out of date or its file is gone.
    fn save(&self, node: &Node) -> std::io::Result<()> {
        let (index, revocations) = {
            let machine = node.machine();
            (machine.applied_index(), Arc::clone(machine.revocations()))
        };
        let old = self.saved.read().clone();

        // While the log is replayed, the copy is ahead of the machine, and none of its ids may be forgotten.
        let mut new = Saved { index: index.max(old.index), ids: revocations.ids().cloned().collect() };
        if index < old.index {
            new.ids.extend(old.ids.iter().cloned());
        }

        let is_current = new.ids == old.ids && (new.ids.is_empty() || self.file.exists());
        // Write only while the node's identity file exists. A data directory that was emptied must stay empty, or it
        // would seem to hold a node's state.
        if !is_current && self.file.with_file_name("identity.json").exists() {
            program::durable::replace(&self.file, &serde_json::to_vec(&new)?)?;
            *self.saved.write() = new;
        }
        Ok(())
    }
}
