//! Keeps the history of finished tasks complete.
//!
//! A snapshot holds only what is in memory. Older tasks exist only in the members' databases, so a node that was rebuilt,
//! or that missed part of the log, has a gap. A *round* is one pass that counts the missing tasks and adds them: from the
//! database of an earlier release, from peers, and from a database that the node has *set aside* (moved into quarantine).
//!
//! A task is *absent* if it is neither in memory nor in the database. It is *waived* once its absence is accepted, for
//! example by an operator. The store's *coverage* records the waived tasks, and the sources that are still to be read.
//!
//! Invariants:
//! - Only missing rows are added, and no row is changed. So any step may be repeated, and two incomplete sources can
//!   together complete the history.
//! - Only a count of the tasks (`census`) can show that the history is complete. The end of a transfer does not.
//! - Raft waits for none of this.

pub(crate) mod census;
mod fetch;
mod leftovers;
mod round;
mod serve;

pub use serve::{
    DIGESTS_PATH, HISTORY_PATH, HistorySource, KeyRange, ROWS_PATH, SUMMARY_PATH, Scratch, Summary,
};

use crate::backup::Manifest;
use crate::integrity::{Integrity, Part};
use api::history::{HistoryChanged, HistoryState, HistoryStatus};
use coordinator_config::live::Live;
use coordinator_node::Node;
use coordinator_node::capacity::CapacityLimits;
use coordinator_node::operations::Operation;
use coordinator_node::raft::data_dir::quarantines;
use coordinator_store::{Store, StoreError, quarantine};
use parking_lot::Mutex;
use round::{Round, RoundMemory};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// How often the node checks whether a round is due.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long an operator's call waits for a running round.
const ROUND_WAIT_LIMIT: Duration = Duration::from_secs(15);

/// Why history was not copied or changed.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// This node's database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A peer failed. Another peer may still supply the rows.
    #[error("{0}")]
    Peer(String),
    /// The request does not apply; nothing was done.
    #[error("{0}")]
    Refused(String),
}

/// The values whose change starts a round at once.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Trigger {
    /// When the database's last integrity check ended.
    db_checked_at: Option<jiff::Timestamp>,
    /// The store's *generation*, a number that changes whenever a gap may have arisen, as in a rebuild.
    generation: u64,
}

/// Runs the rounds, and carries out an operator's commands about the history.
pub struct HistoryKeeper {
    node: Node,
    store: Arc<Store>,
    integrity: Integrity,
    live: Live,
    /// What each round leaves for the next. It is locked during a round.
    memory: Mutex<RoundMemory>,
}

impl HistoryKeeper {
    pub fn new(node: Node, store: Arc<Store>, integrity: Integrity, live: Live) -> HistoryKeeper {
        HistoryKeeper { node, store, integrity, live, memory: Mutex::default() }
    }

    /// Runs a round at the start, after each rebuild and each check of the database, and whenever the pause that the
    /// last round asked for has passed.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let scratch = self.scratch_folder();
        let _ = tokio::task::spawn_blocking(move || leftovers::delete(&scratch)).await;

        let mut handled_trigger = None;
        let mut next_round_at = Instant::now();
        while stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
            let trigger = Trigger {
                db_checked_at: self.integrity.last(Part::Db).map(|last| last.checked_at),
                generation: self.store.generation(),
            };
            let is_triggered = handled_trigger != Some(trigger);
            if !is_triggered && Instant::now() < next_round_at {
                continue;
            }
            let health = self.store.health_in_memory();
            if !health.healthy || health.rebuilding {
                continue;
            }

            let keeper = Arc::clone(&self);
            let stop = stop.clone();
            let round = tokio::task::spawn_blocking(move || {
                let mut memory = keeper.memory.lock();
                if is_triggered {
                    memory.force_comparison();
                }
                Round::new(&keeper, &mut memory, stop).run()
            });
            let Ok(pause) = round.await else { return };
            handled_trigger = Some(trigger);
            next_round_at = Instant::now() + pause;
        }
    }

    /// Adds the history in a folder of the quarantine. Blocks the calling thread.
    pub fn import(&self, from: &str, operation: &Operation) -> Result<HistoryChanged, HistoryError> {
        let folder = self.find_in_quarantine(from)?;
        let is_ours = self.check_origin(&folder, operation)?;

        let absent_before = census::absent(&self.node, &self.store, |_| Ok(()))?;
        let read = self.store.import_folder(&folder, is_ours, &mut |_, rows| {
            operation.set_detail(format!("read {rows} rows of {}", folder.display()));
            if operation.token().is_cancelled() { Err(StoreError::Interrupted) } else { self.check_reserve() }
        })?;

        let absent_after = census::absent(&self.node, &self.store, |_| Ok(()))?;
        let recovered = absent_before.without(&absent_after).count();
        // The import may also have added tasks that retention had deleted. The census does not count those as absent, but
        // the store counts their results. So report the larger number.
        let added = recovered.max(read.added_results);
        let mut done = format!("added {added} finished tasks from {}", folder.display());
        if read.unreadable_rows > 0 {
            done += &format!("; about {} of its rows are damaged", read.unreadable_rows);
        }
        tracing::info!(done, "imported history");

        // Run a round now, so that the answer shows the history's status after the import.
        if let Some(mut memory) = self.memory.try_lock_for(ROUND_WAIT_LIMIT) {
            memory.force_comparison();
            Round::new(self, &mut memory, operation.token().clone()).run();
        }
        Ok(HistoryChanged { done, history: self.store.history() })
    }

    /// Waives the tasks that are missing now, so that the history counts as complete. Blocks the calling thread.
    pub fn accept_loss(&self) -> Result<HistoryChanged, HistoryError> {
        let round_lock = self.memory.try_lock_for(ROUND_WAIT_LIMIT);
        let generation = self.store.generation();
        let history = self.store.history();
        if history.is_whole() {
            return Ok(HistoryChanged { done: "nothing is missing".into(), history });
        }

        // A loss can be accepted only after the node has tried every source that it can read. So no round may be running,
        // the last round must have asked for an operator, and no migration may be unfinished.
        let is_round_running = round_lock.is_none();
        let needs_operator = matches!(history.state, HistoryState::Blocked | HistoryState::Lost);
        if is_round_running || !needs_operator || self.store.coverage().migration.is_some() {
            let why = format!(
                "the node has not finished copying its history ({}); nothing was given up",
                history.detail
            );
            return Err(HistoryError::Refused(why));
        }

        let absent = census::absent(&self.node, &self.store, |_| Ok(()))?;
        let lost = absent.without(&self.store.coverage().waived);
        self.store.update_history(generation, HistoryStatus::default(), |coverage| {
            coverage.waived = absent;
            coverage.gap_after = None;
            coverage.set_aside.clear();
        })?;
        self.integrity.forget_unfinished(Part::Db);

        let done = format!("accepted the loss of {} finished tasks (numbers {lost})", lost.count());
        let event = api::report::LogEvent::LossAccepted.as_str();
        program::passing!(warn, event, done, "an operator gave up missing history");
        Ok(HistoryChanged { done, history: self.store.history() })
    }

    /// Finds the folder in the quarantine whose name is the last component of `from`. Only the quarantine is searched,
    /// so that an operator's token can't be used to read other files.
    fn find_in_quarantine(&self, from: &str) -> Result<PathBuf, HistoryError> {
        let config = self.live.config();
        let roots: Vec<PathBuf> =
            quarantines(&config).iter().filter_map(|root| root.canonicalize().ok()).collect();
        let name = Path::new(from).file_name();
        let found = roots.iter().filter_map(|root| Some(root.join(name?))).find(|folder| folder.is_dir());
        found.ok_or_else(|| {
            let names: Vec<String> =
                self.quarantined_databases().iter().map(|entry| name_of(entry)).collect();
            let known = if names.is_empty() {
                String::new()
            } else {
                format!("; these hold a database: {}", names.join(", "))
            };
            let root = config.data_dir.join("quarantine");
            HistoryError::Refused(format!("there is no folder `{from}` in {}{known}", root.display()))
        })
    }

    /// Returns true if `folder` is known to hold this cluster's history, and false if its origin is unknown. Fails if
    /// it holds another cluster's history, or is a damaged backup.
    fn check_origin(&self, folder: &Path, operation: &Operation) -> Result<bool, StoreError> {
        let refuse = |why: String| Err(StoreError::NotImported { path: folder.to_owned(), why });
        if quarantine::precedes_restore(folder) {
            return refuse("it is from the cluster that a restore has replaced".into());
        }

        let manifest = std::fs::read(folder.join("manifest.json")).unwrap_or_default();
        let Ok(backup) = serde_json::from_slice::<Manifest>(&manifest) else {
            // The folder is no backup. Its origin is known only if it is a database that this node has set aside.
            let set_aside = self.quarantined_databases();
            return Ok(set_aside.iter().any(|entry| entry.file_name() == folder.file_name()));
        };

        if !self.shares_log_with(&backup) {
            return refuse(format!("it is a backup of another cluster, {}", backup.cluster_id));
        }

        for file in &backup.files {
            operation.set_detail(format!("checking {}", file.name));
            match quarantine::hash_of(&folder.join(&file.name)) {
                Ok((_, hash)) if format!("{hash:032x}") == file.xxh3_128 => {}
                Ok(_) => return refuse(format!("`{}` does not match the manifest", file.name)),
                Err(error) => return refuse(format!("can't read `{}`: {error}", file.name)),
            }
        }
        Ok(true)
    }

    /// Whether the backup was made from this cluster's log.
    ///
    /// A restore creates a new cluster, which has the same log as the old cluster up to the restored index. So a backup of
    /// the old cluster counts too, unless it goes beyond that index.
    fn shares_log_with(&self, backup: &Manifest) -> bool {
        let old_cluster_id = self.node.founding().and_then(|founding| founding.restored_from);
        let precedes_restore = old_cluster_id.as_ref() == Some(&backup.cluster_id)
            && backup.index <= self.store.coverage().restored_index;
        precedes_restore || self.node.cluster_id().as_ref() == Some(&backup.cluster_id)
    }

    /// The quarantined databases that may hold what this node lacks.
    fn quarantined_databases(&self) -> Vec<PathBuf> {
        quarantines(&self.live.config()).iter().flat_map(|root| quarantine::last_copies(root)).collect()
    }

    /// Fails if the disk has less free space than the node needs to accept tasks.
    fn check_reserve(&self) -> Result<(), StoreError> {
        self.check_room(0)
    }

    /// Fails unless the database can grow by `bytes` and leave the node the space that it needs to accept tasks.
    fn check_room(&self, bytes: u64) -> Result<(), StoreError> {
        let path = self.store.path();
        let Some((free, reserved)) = CapacityLimits::of(&self.live.config()).headroom(path) else {
            return Ok(());
        };
        if free >= bytes + reserved {
            return Ok(());
        }
        Err(StoreError::NoSpace {
            path: path.to_owned(),
            needed_mb: (bytes + reserved).div_ceil(1 << 20),
            free_mb: free >> 20,
        })
    }

    fn scratch_folder(&self) -> PathBuf {
        self.live.config().data_dir.join("tmp")
    }
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
