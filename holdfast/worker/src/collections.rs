//! Lets the batches of a run share the work of collecting (finding and loading) a test suite.
//!
//! A *collection* is a runner process that has collected a suite, and forks for each batch. It belongs to no task. The
//! first batch that needs the collection starts it. It ends when no batch has used it for a while, or when the worker
//! ends. In the methods of [`Runner`], in folder names and in log lines, a collection is called a *session*.
//!
//! A collection is only an optimization. If it ends early or was never usable, each batch starts its own runner.

use super::guard::Guard;
use super::process::{self, Spec, Stop};
use parking_lot::Mutex;
use runners::Runner;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

/// The number of collections is limited, because each collection keeps a suite in memory.
const MAX_COLLECTIONS: usize = 8;
/// How often we check whether a batch uses a collection.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A collection ends after this many checks in a row that find it unused.
const UNUSED_CHECKS: u32 = 4;
/// How long a collection may take to exit by itself before it is stopped with a signal.
const END_LIMIT: Duration = Duration::from_secs(5);

/// The collections of a worker, by name. Batches with the same name share one collection.
#[derive(Debug)]
pub struct Collections {
    by_name: Mutex<BTreeMap<String, Arc<Collection>>>,
    guard: Arc<Guard>,
    /// Cancelled when the worker has to end at once.
    kill: CancellationToken,
}

/// One collection. It is in use while a reference to it is held.
#[derive(Debug)]
pub struct Collection {
    folder: TempDir,
    /// Cancelled to end the collection even if it was used a moment ago.
    unwanted: CancellationToken,
    ended: CancellationToken,
}

/// The reference count of a collection that no batch uses: one for the table, and one for its `run_until_unused` task.
const REFERENCES_WHEN_UNUSED: usize = 2;

impl Collection {
    /// The folder through which batches reach the collection's process.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns when the collection's process has ended.
    pub async fn ended(&self) {
        self.ended.cancelled().await;
    }

    /// Whether the collection's process has ended, so that each batch needs its own runner.
    pub fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }
}

impl Collections {
    pub fn new(guard: Arc<Guard>, kill: CancellationToken) -> Collections {
        Collections { by_name: Mutex::default(), guard, kill }
    }

    /// Returns the collection with this name, and starts it if there is none. `make_spec` describes its process, given a
    /// new folder inside `temporary`. Returns `None` if there are too many collections or the setup fails.
    pub fn join(
        self: &Arc<Self>,
        name: &str,
        runner: Runner,
        temporary: &Path,
        make_spec: impl FnOnce(&Path) -> Result<Spec, String>,
    ) -> Option<Arc<Collection>> {
        let mut all = self.by_name.lock();
        if let Some(known) = all.get(name) {
            return Some(known.clone());
        }
        if all.len() >= MAX_COLLECTIONS {
            return None;
        }

        let (spec, folder) = match create_folder_and_spec(temporary, make_spec) {
            Ok(created) => created,
            Err(error) => {
                program::passing!(warn, error, "can't collect a suite for several batches");
                return None;
            }
        };

        let collection = Arc::new(Collection {
            folder,
            unwanted: CancellationToken::new(),
            ended: CancellationToken::new(),
        });
        all.insert(name.to_owned(), collection.clone());
        tokio::spawn(run_until_unused(self.clone(), name.to_owned(), runner, collection.clone(), spec));
        Some(collection)
    }

    /// Ends the collection with this name, if there is one, and waits until its process has ended.
    pub async fn end(&self, name: &str) {
        let Some(collection) = self.by_name.lock().get(name).cloned() else { return };
        collection.unwanted.cancel();
        collection.ended().await;
    }
}

/// Creates the folder of a new collection inside `temporary`, and describes the collection's process.
fn create_folder_and_spec(
    temporary: &Path,
    make_spec: impl FnOnce(&Path) -> Result<Spec, String>,
) -> Result<(Spec, TempDir), String> {
    let folder = tempfile::Builder::new()
        .prefix("holdfast-session-")
        .tempdir_in(temporary)
        .map_err(|e| e.to_string())?;
    let spec = make_spec(folder.path())?;
    Ok((spec, folder))
}

/// Runs a collection's process until the collection is unused or unwanted, and then removes it from the table.
async fn run_until_unused(
    collections: Arc<Collections>,
    name: String,
    runner: Runner,
    collection: Arc<Collection>,
    spec: Spec,
) {
    let stop = Stop { kill: collections.kill.clone(), ..Stop::default() };
    let run_process = async {
        let outcome = process::run(&spec, &collections.guard, &stop).await;
        collection.ended.cancel();
        let why =
            runner.why_unshareable(collection.folder()).map(|why| runners::Mask::of(&spec.env).text(&why));
        tracing::debug!(
            session = name,
            exit_code = outcome.exit_code,
            why,
            "a runner that had collected a suite ended"
        );
    };
    tokio::pin!(run_process);
    let unused_or_unwanted = collection.unwanted.run_until_cancelled(wait_until_unused(&collection));
    tokio::pin!(unused_or_unwanted);

    tokio::select! {
        () = &mut run_process => {
            // The process has ended early. Its entry stays in the table for as long as batches ask for it. Otherwise
            // every batch would try to start the collection again.
            unused_or_unwanted.await;
            collections.by_name.lock().remove(&name);
        }
        _ = &mut unused_or_unwanted => {
            // The process still runs. Remove its entry at once, so that no batch joins it while it ends.
            collections.by_name.lock().remove(&name);

            // Ask the process to exit, and stop it with a signal if it takes too long.
            runner.end_session(collection.folder());
            if tokio::time::timeout(END_LIMIT, &mut run_process).await.is_err() {
                stop.cancel.cancel();
                run_process.await;
            }
        }
    }
}

/// Returns after [`UNUSED_CHECKS`] checks in a row at which no batch held the collection.
async fn wait_until_unused(collection: &Arc<Collection>) {
    let mut unused_checks = 0;
    while unused_checks < UNUSED_CHECKS {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let is_in_use = Arc::strong_count(collection) > REFERENCES_WHEN_UNUSED;
        unused_checks = if is_in_use { 0 } else { unused_checks + 1 };
    }
}
