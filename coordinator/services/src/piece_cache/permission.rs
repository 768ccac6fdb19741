//! Which pieces a worker may read: those of the tree that its leased task names.
//!
//! A worker asks for thousands of pieces, so the task's config and the tree are each parsed once. The lease itself is
//! looked up every time.

use super::CacheError;
use super::memo::Memo;
use coordinator_node::Node;
use parking_lot::Mutex;
use pieces::PieceId;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most leases whose tree is remembered.
const MAX_LEASES: usize = 4096;
/// The most pieces of all remembered trees together: 8 MiB.
const MAX_LISTED_PIECES: usize = 256 * 1024;
/// A tree counts as at least this many pieces, for the memory that its entry takes.
const MIN_TREE_WEIGHT: usize = 64;

/// Identifies a lease. The fencing token alone is not enough, because tokens start over when the node joins another
/// cluster.
#[derive(Clone, PartialEq, Eq, Hash)]
struct LeaseKey {
    token: u64,
    task_id: String,
}

/// Caches the tree of each lease, and the pieces of each tree.
pub(super) struct Permissions {
    node: Node,
    tree_by_lease: Mutex<Memo<LeaseKey, Option<PieceId>>>,
    pieces_by_tree: Mutex<Memo<PieceId, Arc<[PieceId]>>>,
}

impl Permissions {
    pub(super) fn new(node: Node) -> Permissions {
        Permissions {
            node,
            tree_by_lease: Mutex::new(Memo::new(MAX_LEASES)),
            pieces_by_tree: Mutex::new(Memo::new(MAX_LISTED_PIECES)),
        }
    }

    /// The tree of the task that this worker holds under `token`; none if the task names no tree.
    pub(super) fn tree_of_lease(&self, worker_id: &str, token: u64) -> Result<Option<PieceId>, CacheError> {
        let no_lease = || CacheError::NoLease { worker_id: worker_id.to_owned(), token };
        let lease = self.node.machine().lease(token).ok_or_else(no_lease)?;
        if lease.worker_id != worker_id {
            return Err(no_lease());
        }

        let key = LeaseKey { token, task_id: lease.task_id };
        if let Some(tree) = self.tree_by_lease.lock().get(&key) {
            return Ok(tree);
        }

        let any_expiry = jiff::Timestamp::UNIX_EPOCH;
        let task = self.node.machine().leased_task(token, any_expiry).ok_or_else(no_lease)?;
        let tree = tree_in_config(task.config.get());
        self.tree_by_lease.lock().insert(key, tree, 1);
        Ok(tree)
    }

    /// The sorted pieces of a tree, if it is remembered.
    pub(super) fn pieces_of(&self, tree: PieceId) -> Option<Arc<[PieceId]>> {
        self.pieces_by_tree.lock().get(&tree)
    }

    /// Caches the sorted pieces of a tree.
    pub(super) fn remember(&self, tree: PieceId, listed: Arc<[PieceId]>) {
        let weight = listed.len().max(MIN_TREE_WEIGHT);
        self.pieces_by_tree.lock().insert(tree, listed, weight);
    }
}

/// The pieces that a tree's content lists, sorted. Content that is no tree lists none.
pub(super) fn sorted_pieces(tree: PieceId, content: &[u8]) -> Arc<[PieceId]> {
    let mut listed = pieces::listed_in(tree, content).unwrap_or_default();
    listed.sort_unstable();
    listed.into()
}

/// The tree that a task's JSON config names in its environment variables.
fn tree_in_config(config: &str) -> Option<PieceId> {
    #[derive(Deserialize)]
    struct WithEnv {
        env: BTreeMap<String, String>,
    }
    let WithEnv { env } = serde_json::from_str(config).ok()?;
    pieces::tree_named_by(env.get(api::tree::VARIABLE)?)
}
