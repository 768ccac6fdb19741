//! The folders in which a run's tasks work on this worker.
//!
//! A *root* is one of the client's folders, such as the project or its virtual environment. For each root, the worker
//! uses its *own folder* at the same path if that folder has the client's files. Otherwise it uses a *copy*: a private
//! folder that it fills with the files that the client sends.
//!
//! The first task of a run prepares a [`Workspace`] ([`prepare`]), and the run's other tasks wait for it. The workspace
//! lasts until the client says that the run is over, until no task has come for a while, or until another run needs its
//! cache space or its path. In the last case, the run's next task prepares the workspace again.
//!
//! A run *claims* its copies from the worker's cache, and *gives up* its files when it returns the copies. Whoever uses
//! a run's files holds the run's *files lock* ([`RunFiles::files_lock`]) for reading.
//!
//! Invariant: a copy is given up only when no task is using it, and after the run's waiting processes have ended.
//!
//! Invariant: a task that holds a files lock never waits for the lock [`Workspaces::claiming`]. The holder of `claiming`
//! may be waiting for that files lock, in order to evict the run, and the two would deadlock. So two runs that each need
//! the other's cache space take turns.

mod choice;
mod copies;
mod environment;
mod fetch;
mod own_files;
mod prepare;

pub use prepare::{ParsedBatch, Request};

use crate::collections::Collections;
use crate::run_remains::Remains;
use crate::{attempt, blocked_start};
use own_files::OwnFiles;
use parking_lot::Mutex;
use program::units;
use runners::{PreparedFiles, View};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::sync::{OwnedRwLockReadGuard, RwLock};
use tokio::task::spawn_blocking;
use trees::Files;
use trees::cache::{Cache, Copy};
use trees::namespace::Namespace;

/// How often we check whether a run's files are still in use.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a task can't have its files here.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PrepareError {
    /// The worker has other files or packages, and can't replace them. That stays so for the whole run.
    #[error("{0}")]
    Refused(String),
    /// Making a copy has failed. The next task tries again.
    #[error("can't prepare the files: {0}")]
    Failed(String),
}

/// The workspaces of a worker, by run.
#[derive(Debug)]
pub struct Workspaces {
    client: client::Client,
    /// None if the worker has no folder that it can write to.
    cache: Option<Cache>,
    /// The runner processes that have loaded a test suite. They must end before their files are given up.
    collections: Arc<Collections>,
    /// The processes that runs keep between their batches. They too must end before their files are given up.
    remains: Arc<Remains>,
    runs: Mutex<BTreeMap<String, Arc<RunFiles>>>,
    /// Held while one run claims copies, and perhaps takes them from others.
    claiming: tokio::sync::Mutex<()>,
    /// Set once this worker is known to be able to create a mount namespace.
    has_namespaces: std::sync::OnceLock<()>,
}

/// What this worker keeps for one run: its workspace, its copies and their locks. It outlives the run's workspaces. In
/// contrast, [`Files`] is the client's description of the files.
#[derive(Debug)]
struct RunFiles {
    name: String,
    /// The result of the last preparation. It is locked while a new one is under way.
    prepared: tokio::sync::Mutex<Option<LastPreparation>>,
    /// Each task or preparation that uses the files holds a read lock. Giving up the files takes the write lock.
    files_lock: Arc<RwLock<()>>,
    copies: Mutex<Vec<Arc<Copy>>>,
    /// Grows whenever the files are given up, which outdates the workspace.
    generation: AtomicU64,
    progress: Arc<Progress>,
    last_used: Mutex<Instant>,
}

/// The latest attempt to prepare a run's workspace.
#[derive(Debug)]
struct LastPreparation {
    /// The client's description of the files that were prepared.
    files: Arc<Files>,
    outcome: Result<Arc<Workspace>, PrepareError>,
}

/// How far the preparation of a run is.
#[derive(Debug, Default)]
pub struct Progress {
    /// Bytes of the worker's own files that were compared.
    read_bytes: AtomicU64,
    /// Bytes that were written to copies.
    written_bytes: AtomicU64,
    /// The sum of `read_bytes` and `written_bytes` at the last heartbeat.
    reported_bytes: AtomicU64,
}

/// The files of a run, ready for its tasks.
#[derive(Debug)]
pub struct Workspace {
    /// Whether the tests use the client's folders, the worker's own folders or copies.
    pub files: PreparedFiles,
    /// Says where the worker finds the files that the tests see at the paths of the client.
    pub view: View,
    /// None if the tests see the worker's own file system.
    pub namespace: Option<Arc<Namespace>>,
    /// The runner, as the tests see it.
    pub program: PathBuf,
    /// The environment variables that the tests need in this workspace.
    pub variables: BTreeMap<String, String>,
    /// What the user should know. Each note is a sentence without its subject, which is the worker. An example is "uses
    /// its own environment, because ...".
    pub notes: Vec<String>,
    /// What the client compares with its own machine.
    pub host: runners::WorkerHost,
    /// A temporary folder that is visible in the namespace, even if a mount there hides the worker's `/tmp`.
    scratch: Option<TempDir>,
    /// The value of [`RunFiles::generation`] when this workspace was prepared.
    generation: u64,
    /// Notices changes in the worker's own folders.
    own_files: OwnFiles,
}

/// One task's use of a workspace.
#[derive(Debug)]
pub struct InUse {
    pub workspace: Arc<Workspace>,
    run: Arc<RunFiles>,
    _files_lock: OwnedRwLockReadGuard<()>,
}

impl Workspaces {
    pub fn new(
        client: client::Client,
        cache: Option<Cache>,
        collections: Arc<Collections>,
        remains: Arc<Remains>,
    ) -> Workspaces {
        Workspaces {
            client,
            cache,
            collections,
            remains,
            runs: Mutex::default(),
            claiming: tokio::sync::Mutex::default(),
            has_namespaces: std::sync::OnceLock::new(),
        }
    }

    /// Returns the workspace for a task, after preparing it if need be. None if the task was stopped meanwhile.
    pub async fn enter(self: &Arc<Self>, request: &Request<'_>) -> Option<Result<InUse, PrepareError>> {
        let folders_respond = check_own_folders_respond(request).await?;
        if let Err(blocked) = folders_respond {
            return Some(Err(PrepareError::Failed(blocked)));
        }

        let run = self.find_or_create_run(&request.files.run, request.linger);
        let _preparing = request.worker.mark_as_preparing(request.task.token, Arc::clone(&run.progress));
        tokio::select! {
            biased;
            () = request.taken_back.cancelled() => None,
            () = request.worker.shutdown.kill.cancelled() => None,
            entered = self.enter_or_prepare(&run, request) => Some(entered),
        }
    }

    /// Uses the run's workspace if it is still valid, and prepares a new one otherwise.
    async fn enter_or_prepare(
        &self,
        run: &Arc<RunFiles>,
        request: &Request<'_>,
    ) -> Result<InUse, PrepareError> {
        let mut prepared = run.prepared.lock().await;
        // Reuse the last preparation only if it was for the same description of the files. A client sends a new
        // description if the files change while it lists the tests.
        if let Some(last) = prepared.as_ref()
            && last.files == request.files
        {
            match &last.outcome {
                Ok(workspace) => {
                    if let Some(in_use) = run.enter(workspace).await {
                        return Ok(in_use);
                    }
                }
                Err(refusal @ PrepareError::Refused(_)) => return Err(refusal.clone()),
                Err(PrepareError::Failed(_)) => {}
            }
        }

        // The workspace is missing or outdated, or the last preparation has failed. Start again from nothing.
        *prepared = None;
        self.give_up_files(run).await;
        let outcome = prepare::prepare_workspace(self, run, request).await;
        *run.last_used.lock() = Instant::now();
        match outcome {
            Ok((workspace, files_lock)) => {
                let workspace = Arc::new(workspace);
                *prepared = Some(LastPreparation {
                    files: Arc::clone(&request.files),
                    outcome: Ok(Arc::clone(&workspace)),
                });
                Ok(InUse { workspace, run: Arc::clone(run), _files_lock: files_lock })
            }
            Err(error) => {
                self.give_up_files(run).await;
                *prepared =
                    Some(LastPreparation { files: Arc::clone(&request.files), outcome: Err(error.clone()) });
                Err(error)
            }
        }
    }

    /// Waits for a run's current tasks, then frees its copies and forgets the run.
    pub async fn release(&self, name: &str) {
        let Some(run) = self.runs.lock().get(name).cloned() else { return };
        self.give_up_files(&run).await;
        self.runs.lock().retain(|_, other| !Arc::ptr_eq(other, &run));
    }

    /// Whether a run may still send tasks that would use its files here. A run whose preparation has failed does not count.
    pub fn has_open_run(&self) -> bool {
        self.runs.lock().values().any(|run| !run.preparation_has_failed())
    }

    /// Returns a run's entry, and creates it if necessary. The entry is freed when no task has used it for `linger`.
    fn find_or_create_run(self: &Arc<Self>, name: &str, linger: Duration) -> Arc<RunFiles> {
        let mut runs = self.runs.lock();
        if let Some(run) = runs.get(name) {
            *run.last_used.lock() = Instant::now();
            return Arc::clone(run);
        }

        let run = Arc::new(RunFiles {
            name: name.to_owned(),
            prepared: tokio::sync::Mutex::default(),
            files_lock: Arc::default(),
            copies: Mutex::default(),
            generation: AtomicU64::new(0),
            progress: Arc::default(),
            last_used: Mutex::new(Instant::now()),
        });
        runs.insert(name.to_owned(), Arc::clone(&run));

        let workspaces = Arc::clone(self);
        let weak_run = Arc::downgrade(&run);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                let Some(run) = weak_run.upgrade() else { return };
                if run.is_unused() && run.last_used.lock().elapsed() > linger {
                    return workspaces.release(&run.name).await;
                }
            }
        });
        run
    }

    /// Waits for the tasks that use a run's files, ends the processes that they have left, and frees its copies.
    async fn give_up_files(&self, run: &RunFiles) {
        let _write_lock = run.files_lock.write().await;
        let generation = run.generation.fetch_add(1, Ordering::AcqRel);
        self.collections.end(&collection_name(&run.name, generation)).await;
        self.remains.end_processes(&run.name).await;

        let had_copies = !std::mem::take(&mut *run.copies.lock()).is_empty();
        if had_copies && let Some(cache) = &self.cache {
            tokio::spawn(copies::trim_soon(cache.clone()));
        }
    }
}

impl RunFiles {
    /// Whether the last preparation has failed, and no new one is under way. One that is under way holds the lock.
    fn preparation_has_failed(&self) -> bool {
        let Ok(last) = self.prepared.try_lock() else { return false };
        matches!(*last, Some(LastPreparation { outcome: Err(_), .. }))
    }

    /// Whether no task is preparing or using the files. Such a task would hold one of these locks.
    fn is_unused(&self) -> bool {
        self.prepared.try_lock().is_ok() && self.files_lock.try_write().is_ok()
    }

    /// Starts one task's use of `workspace`. Returns `None` if the workspace must be prepared again, because its files
    /// were given up, changed or deleted.
    async fn enter(self: &Arc<Self>, workspace: &Arc<Workspace>) -> Option<InUse> {
        // The write lock is free only if no other task of the run is using the files.
        let (files_lock, is_between_tasks) = match Arc::clone(&self.files_lock).try_write_owned() {
            Ok(write_lock) => (write_lock.downgrade(), true),
            Err(_) => (Arc::clone(&self.files_lock).read_owned().await, false),
        };
        if workspace.generation != self.generation.load(Ordering::Acquire) {
            return None;
        }

        let in_use =
            InUse { workspace: Arc::clone(workspace), run: Arc::clone(self), _files_lock: files_lock };
        let workspace = Arc::clone(workspace);
        let copies = self.copies.lock().clone();
        let is_intact = move || {
            workspace.own_files.are_usable_for_next_task(is_between_tasks)
                && copies.iter().all(|copy| copy.is_there())
        };
        spawn_blocking(is_intact).await.unwrap_or(false).then_some(in_use)
    }
}

impl InUse {
    /// The name of this workspace's collection, the runner process that has loaded the test suite. The name includes
    /// the generation, so that a new workspace never uses a runner that loaded the suite from the previous files.
    pub fn collection_name(&self) -> String {
        collection_name(&self.run.name, self.workspace.generation)
    }

    /// Fails if the files were replaced under a task that has just ended, whose result then means nothing.
    pub async fn check_after_task(&self) -> Result<(), String> {
        let workspace = Arc::clone(&self.workspace);
        let copies = self.run.copies.lock().clone();
        let check = move || {
            if !copies.iter().all(|copy| copy.is_there()) {
                return Err("this worker's copy of the files was deleted while the task ran".to_owned());
            }
            workspace.own_files.check_after_task()
        };
        spawn_blocking(check).await.map_err(|error| error.to_string())?
    }

    /// The files that tasks have deleted from the copy that holds `cwd`.
    pub async fn deleted_files(&self, cwd: &Path) -> Vec<PathBuf> {
        let copy = self.run.copies.lock().iter().rfind(|copy| cwd.starts_with(copy.root())).cloned();
        let Some(copy) = copy else { return Vec::new() };
        spawn_blocking(move || copy.deleted_files()).await.unwrap_or_default()
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        *self.run.last_used.lock() = Instant::now();
    }
}

impl Workspace {
    /// The folder in which the worker makes the temporary folders that it shares with the run's processes.
    pub fn temporary_folder(&self) -> PathBuf {
        self.scratch.as_ref().map_or_else(std::env::temp_dir, |scratch| scratch.path().to_owned())
    }
}

impl Progress {
    /// Returns whether anything was read or written since the last call of this function.
    pub fn take_progress(&self) -> bool {
        let bytes = self.read_bytes.load(Ordering::Relaxed) + self.written_bytes.load(Ordering::Relaxed);
        self.reported_bytes.swap(bytes, Ordering::Relaxed) != bytes
    }

    /// What a run's page shows in place of the running test.
    pub fn describe(&self) -> String {
        format!("preparing the files, {} fetched", units::bytes(self.written_bytes.load(Ordering::Relaxed)))
    }
}

/// Fails if the worker's own folder at the path of a root hangs. Whether it exists does not matter yet. Returns
/// `None` if the task was stopped meanwhile.
async fn check_own_folders_respond(request: &Request<'_>) -> Option<Result<(), String>> {
    let Request { worker, task, taken_back, files, .. } = request;
    for summary in &files.roots {
        let folder = &summary.root.path;
        let inside = folder.join(".");
        // It only matters that this call returns, not what it returns.
        let read_metadata = move || drop(inside.metadata());
        let access = blocked_start::read_folder_within_limit(
            worker,
            folder,
            attempt::timeout_of(task),
            taken_back,
            read_metadata,
        )
        .await?;
        if access.is_err() {
            return Some(access);
        }
    }
    Some(Ok(()))
}

fn collection_name(run: &str, generation: u64) -> String {
    format!("{run}/{generation}")
}
