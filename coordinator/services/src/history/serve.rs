//! Gives this node's history to its peers.

use super::HistoryError;
use crate::integrity::{Integrity, Part};
use coordinator_node::Node;
use coordinator_node::raft::peer_http::HASH_HEADER;
use coordinator_store::quarantine::hash_of;
use coordinator_store::{BUCKET_TASKS, Digests, Ranges, Store, StoreError};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Parquet by log index, for peers of releases up to 0.1.1.
pub const HISTORY_PATH: &str = "/raft/history/{table}";
/// The node's [`Summary`].
pub const SUMMARY_PATH: &str = "/raft/history_summary";
/// Digests of a [`KeyRange`] of tasks.
pub const DIGESTS_PATH: &str = "/raft/history_digests";
/// The first page of the rows in a [`KeyRange`], in the store's binary format; an empty body if there are none.
pub const ROWS_PATH: &str = "/raft/history_rows/{table}";
/// The header with the last log index or key whose rows an answer holds.
pub(super) const UPTO_HEADER: &str = "holdfast-upto";
/// The header that is `true` if more rows follow those in a Parquet answer.
pub(super) const MORE_HEADER: &str = "holdfast-more";
/// The header with the version of the columns.
pub(super) const SCHEMA_HEADER: &str = "holdfast-schema";
/// The most tasks whose digests are asked for at once.
pub(super) const DIGEST_TASKS: u64 = 32 * BUCKET_TASKS;
/// The most answers that are prepared at once.
const MAX_EXPORTS: usize = 2;
/// How long an answer waits for the database to reach the peer's index.
const INDEX_LIMIT: Duration = Duration::from_secs(5);

/// What a node says about its history before a peer copies it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Whether the history is complete.
    pub(super) is_whole: bool,
    /// Whether the node has yet to read an older database of its own, or to count the tasks that it got from a backup or
    /// an earlier release.
    pub(super) has_more_to_read: bool,
    pub(super) missing_tasks: Option<u64>,
    /// The task number up to which retention has deleted.
    pub(super) pruned_through: u64,
    /// The node's `db_retention_days` and `db_retention_rows`.
    pub(super) retention: (u64, u64),
    /// The tasks whose absence is known and accepted.
    pub(super) waived: Ranges,
}

/// The rows whose keys are `first` to `last`, up to log index `until`.
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct KeyRange {
    first: u64,
    last: u64,
    until: u64,
}

/// What a peer needs to check an answer and to ask for the next.
type Headers<const N: usize> = [(&'static str, String); N];

/// Answers the peers' requests for this node's history.
pub struct HistorySource {
    node: Node,
    store: Arc<Store>,
    integrity: Integrity,
    folder: PathBuf,
    /// Limits how many answers are prepared at once.
    exports: Arc<Semaphore>,
}

impl HistorySource {
    /// `folder` holds the files while they are exported.
    pub fn new(node: Node, store: Arc<Store>, integrity: Integrity, folder: PathBuf) -> HistorySource {
        HistorySource { node, store, integrity, folder, exports: Arc::new(Semaphore::new(MAX_EXPORTS)) }
    }

    pub async fn summary(&self) -> Result<Summary, HistoryError> {
        let retention = self.integrity.retention();
        self.export(0, move |store| {
            let coverage = store.coverage();
            let history = store.history();
            let has_files = coverage.migration.is_some() || !coverage.set_aside.is_empty();
            Ok(Summary {
                is_whole: history.is_whole(),
                has_more_to_read: has_files || coverage.inherited_through > 0,
                missing_tasks: history.missing_tasks,
                pruned_through: coverage.pruned_through,
                retention,
                waived: coverage.waived,
            })
        })
        .await
    }

    /// A hash of the rows in each bucket of consecutive tasks, by which the peer finds the rows that it lacks.
    pub async fn digests(&self, KeyRange { first, last, until }: KeyRange) -> Result<Digests, HistoryError> {
        self.export(until, move |store| {
            store.digests(first, last.min(first.saturating_add(DIGEST_TASKS)), until)
        })
        .await
    }

    pub async fn rows(&self, table: String, keys: KeyRange) -> Result<(Headers<2>, Vec<u8>), HistoryError> {
        self.export(keys.until, move |store| {
            let (bytes, upto) =
                store.export_packed(&table, keys.first..=keys.last, keys.until)?.unwrap_or_default();
            let hash = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(&bytes));
            Ok(([(HASH_HEADER, hash), (UPTO_HEADER, upto.to_string())], bytes))
        })
        .await
    }

    /// The rows of `table` that follow the log index `after`, as a Parquet file that is already unlinked.
    pub async fn slice(&self, table: String, after: u64) -> Result<(Headers<4>, File), HistoryError> {
        // Only peers of earlier releases ask for slices, and they assume that what they get is complete.
        if self.store.history_may_be_incomplete() {
            return Err(HistoryError::Refused("this node's history is incomplete".into()));
        }
        let scratch = Scratch::new(&self.folder).map_err(HistoryError::Refused)?;
        self.export(0, move |store| {
            let slice = store.export_slice(&table, after, u64::MAX, &scratch.path)?;
            let read_error = |source| StoreError::Io { tried: "read", path: scratch.path.clone(), source };
            let (_, hash) = hash_of(&scratch.path).map_err(read_error)?;
            let (_, schema_version) = Store::tables();
            let headers = [
                (HASH_HEADER, format!("{hash:032x}")),
                (UPTO_HEADER, slice.upto.to_string()),
                (MORE_HEADER, slice.more.to_string()),
                (SCHEMA_HEADER, schema_version.to_string()),
            ];
            Ok((headers, File::open(&scratch.path).map_err(read_error)?))
        })
        .await
    }

    /// Runs `work` once the database has reached `index`. Refuses if the node may not serve reads, or if its database
    /// is damaged or being rebuilt.
    async fn export<T: Send + 'static>(
        &self,
        index: u64,
        work: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, HistoryError> {
        self.node.check_readable().map_err(|error| HistoryError::Refused(error.to_string()))?;
        if self.store.health_in_memory().rebuilding
            || self.integrity.last(Part::Db).is_some_and(|check| !check.sound)
        {
            return Err(HistoryError::Refused("its database is damaged, or is being rebuilt".into()));
        }

        let turn = Arc::clone(&self.exports).acquire_owned().await;
        let store = Arc::clone(&self.store);
        let exported = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            store.wait_for(index, INDEX_LIMIT).and_then(|()| work(&store))
        });
        Ok(exported.await.map_err(|_| StoreError::Interrupted)??)
    }
}

/// A temporary file, deleted on drop.
pub struct Scratch {
    pub path: PathBuf,
}

impl Scratch {
    /// A unique name in `folder`.
    pub fn new(folder: &Path) -> Result<Scratch, String> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        std::fs::create_dir_all(folder).map_err(|e| format!("can't create {}: {e}", folder.display()))?;
        let name = format!("{}-{}.parquet", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        Ok(Scratch { path: folder.join(name) })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}
