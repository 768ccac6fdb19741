//! Prepares a workspace: compares the worker's own folders, copies those that differ, and checks the environment.
//!
//! A *root* is one of the client's folders, such as the project or its virtual environment. The worker's *own folder*
//! is whatever it has at the root's path. A *copy* is a private folder with the files that the client sends.
//! A *substitute* is an environment of the worker that takes the place of the client's.

use super::choice::{self, Source};
use super::copies::{self, CopyError};
use super::own_files::OwnFiles;
use super::{PrepareError, RunFiles, Workspace, Workspaces, environment};
use crate::state::WorkerState;
use api::run::TestBatch;
use api::worker::LeasedTask;
use program::condition::Reason;
use runners::{BatchContext, PreparedFiles, Runner, View};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::OwnedRwLockReadGuard;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use trees::compare::{self, OwnFolder};
use trees::{Files, Role};

/// How long a failed preparation is reported, unless another one succeeds.
const FAILURE_SHOWN_FOR: Duration = Duration::from_secs(600);

/// A task that needs files.
pub struct Request<'a> {
    pub worker: &'a WorkerState,
    pub task: &'a LeasedTask,
    /// Cancelled if the cluster takes the lease back.
    pub taken_back: &'a CancellationToken,
    /// The client's description of the run's files.
    pub files: Arc<Files>,
    /// None for a shell command.
    pub suite: Option<Suite>,
    /// How long the files are kept for the run's next task.
    pub linger: Duration,
}

/// What a batch of tests says about its runner.
#[derive(Clone)]
pub struct Suite {
    pub runner: Runner,
    pub batch: Arc<TestBatch>,
    pub context: Arc<BatchContext>,
}

/// A workspace, with the lock that keeps other runs from taking its copies.
type Prepared = (Workspace, OwnedRwLockReadGuard<()>);

/// Why one choice of sources did not work.
enum AttemptError {
    /// The client's environment can't be used here, for this reason. The worker's own environment may work.
    Environment(String),
    /// Another choice of sources would not help.
    Final(PrepareError),
}

/// Prepares a run's workspace, and records the outcome in the worker's metrics and conditions.
pub(super) async fn prepare_workspace(
    workspaces: &Workspaces,
    run: &Arc<RunFiles>,
    request: &Request<'_>,
) -> Result<Prepared, PrepareError> {
    let began = Instant::now();
    let outcome = compare_and_copy(workspaces, run, request).await;

    let metrics = &request.worker.metrics;
    let condition = Reason::CannotPrepare.about("");
    match &outcome {
        Ok((Workspace { files: PreparedFiles::Copy, .. }, _)) => {
            metrics.prepared("copy", began.elapsed());
            condition.clear();
        }
        Ok(_) => metrics.prepared("own", began.elapsed()),
        Err(PrepareError::Refused(_)) => metrics.prepared("failed", began.elapsed()),
        Err(failure @ PrepareError::Failed(_)) => {
            metrics.prepared("failed", began.elapsed());
            let remedy = "Fix what the message names. Meanwhile, other workers run the tests if they can.";
            condition.recur(FAILURE_SHOWN_FOR, failure, remedy);
        }
    }
    outcome
}

/// Compares the worker's own folders with the client's, and then makes at most two attempts to prepare the workspace.
async fn compare_and_copy(
    workspaces: &Workspaces,
    run: &Arc<RunFiles>,
    request: &Request<'_>,
) -> Result<Prepared, PrepareError> {
    let files = Arc::clone(&request.files);
    let suite = request.suite.clone();
    let progress = Arc::clone(&run.progress);
    let cache_folder = workspaces.cache.as_ref().map(|cache| cache.folder.clone());
    let compare_folders = move || {
        let own_folder =
            |summary| compare::own_folder(&files, summary, cache_folder.as_deref(), &progress.read_bytes);
        let own_folders: Vec<OwnFolder> = files.roots.iter().map(own_folder).collect();
        (own_folders, suite.as_ref().and_then(environment::why_incompatible))
    };
    let (own_folders, incompatibility) = blocking(compare_folders).await?;

    // Try the client's environment first, unless it is known not to run here. If it fails, try the worker's own.
    let mut why_own_environment = incompatibility;
    loop {
        match try_to_prepare(workspaces, run, request, &own_folders, why_own_environment.as_deref()).await {
            Ok(prepared) => return Ok(prepared),
            Err(AttemptError::Final(error)) => return Err(error),
            Err(AttemptError::Environment(why)) if why_own_environment.is_some() => {
                return Err(PrepareError::Failed(why));
            }
            Err(AttemptError::Environment(why)) => why_own_environment = Some(why),
        }
        workspaces.give_up_files(run).await;
    }
}

/// Makes one attempt to prepare the workspace. `why_own_environment` is set if the client's environment is known not to
/// work here. The worker then substitutes its own environment where it can.
async fn try_to_prepare(
    workspaces: &Workspaces,
    run: &Arc<RunFiles>,
    request: &Request<'_>,
    own_folders: &[OwnFolder],
    why_own_environment: Option<&str>,
) -> Result<Prepared, AttemptError> {
    let files = &request.files;
    let sources = choice::sources(files, own_folders, request.suite.as_ref(), why_own_environment.is_some());
    let copied_roots = || files.roots.iter().zip(&sources).filter(|(_, source)| **source == Source::Copy);
    let copies_replaceable_environment =
        copied_roots().any(|(summary, _)| choice::has_substitute(&summary.root, request.suite.as_ref()));

    // Refuse the run if a root needs a copy, but the client sends no files.
    if files.tree.is_none()
        && let Some(position) = sources.iter().position(|source| *source == Source::Copy)
    {
        return Err(explain_refusal(request, own_folders, position, None).await.into());
    }

    // Make the copies, if any root needs one.
    let (mut workspace, files_lock) = if copied_roots().next().is_none() {
        let files_lock = Arc::clone(&run.users).read_owned().await;
        let prepared =
            if own_folders.contains(&OwnFolder::Shared) { PreparedFiles::Shared } else { PreparedFiles::Own };
        (Workspace::on_own_file_system(run, files, prepared), files_lock)
    } else {
        match copies::make(workspaces, run, request, &sources).await {
            Ok(prepared) => prepared,
            Err(CopyError::NoPlace { why, .. }) if copies_replaceable_environment => {
                return Err(AttemptError::Environment(why));
            }
            Err(CopyError::NoPlace { occupied: Some(position), why }) => {
                return Err(explain_refusal(request, own_folders, position, Some(why)).await.into());
            }
            Err(CopyError::NoPlace { why, .. } | CopyError::Other(why)) => {
                return Err(PrepareError::Failed(why).into());
            }
        }
    };
    check_and_watch_own_folders(&mut workspace, request, own_folders, &sources).await?;

    // Check the environment. If a copy of the client's environment fails the check, the caller can try a substitute.
    // Any other failure is final.
    if let Some(suite) = &request.suite {
        let uses_substitute = sources.contains(&Source::Substitute);
        let checked = environment::check(&mut workspace, request, suite, &sources).await;
        let why_substitute = if uses_substitute { why_own_environment } else { None };
        match (checked, why_substitute) {
            (Ok(()), Some(why)) => {
                workspace.notes.insert(0, format!("uses its own environment, because {why}"))
            }
            (Ok(()), None) => {}
            (Err(why), _) if copies_replaceable_environment => return Err(AttemptError::Environment(why)),
            (Err(why), Some(cause)) => {
                return Err(PrepareError::Refused(format!(
                    "it can't use your environment, because {cause}. With its own, {why}"
                ))
                .into());
            }
            (Err(why), None) => return Err(PrepareError::Refused(why).into()),
        }
    }
    Ok((workspace, files_lock))
}

/// Starts watching the worker's own folders that the run uses. Adds a note for the user if a folder was not compared,
/// or if a copy replaces the worker's own project. Fails if git shows that an uncompared folder differs from the
/// client's.
async fn check_and_watch_own_folders(
    workspace: &mut Workspace,
    request: &Request<'_>,
    own_folders: &[OwnFolder],
    sources: &[Source],
) -> Result<(), PrepareError> {
    let mut equal_roots = Vec::new();
    for ((summary, own_folder), source) in request.files.roots.iter().zip(own_folders).zip(sources) {
        let root = summary.root.clone();
        let path = summary.root.path.display();
        match (own_folder, source) {
            (OwnFolder::Equal(stamps), Source::Own) if workspace.files != PreparedFiles::Shared => {
                equal_roots.push((root, stamps.clone()));
            }
            (OwnFolder::NotCompared, Source::Own) if workspace.files != PreparedFiles::Shared => {
                let suite = request.suite.clone();
                if let Some(difference) = blocking(move || choice::difference_in_git(suite.as_ref()?)).await?
                {
                    return Err(PrepareError::Refused(difference));
                }
                workspace
                    .notes
                    .push(format!("tests its own {path}, whose files were not compared with yours"));
            }
            (OwnFolder::Different, Source::Copy) if root.role == Role::Project => {
                let files = Arc::clone(&request.files);
                let copy = workspace.view.locate(&root.path);
                let file = blocking(move || compare::file_that_differs(&files, &root, &copy)).await?;
                let example = file.map(|file| format!(", such as {}", file.display())).unwrap_or_default();
                workspace.notes.push(format!(
                    "has other files in {path}{example}, so it tests a copy of yours, without .git and ignored files. \
                     With --no-send, workers use only their own folders"
                ));
            }
            _ => {}
        }
    }

    let mut own_files = OwnFiles::new(Arc::clone(&request.files));
    let watch = move || {
        equal_roots.into_iter().for_each(|(root, stamps)| own_files.watch(&root, stamps));
        own_files
    };
    workspace.own_files = blocking(watch).await?;
    Ok(())
}

/// Says what is wrong with the worker's own folder for a root that can't be copied.
async fn explain_refusal(
    request: &Request<'_>,
    own_folders: &[OwnFolder],
    position: usize,
    why_no_copy: Option<String>,
) -> PrepareError {
    let files = Arc::clone(&request.files);
    let suite = request.suite.clone();
    let own_folder = own_folders[position].clone();
    let explain = move || choice::difference(&files, &files.roots[position], &own_folder, suite.as_ref());
    match (blocking(explain).await, why_no_copy) {
        (Ok(difference), Some(why)) => PrepareError::Refused(format!("{difference}; {why}")),
        (Ok(difference), None) => PrepareError::Refused(difference),
        (Err(error), _) => error,
    }
}

/// Runs `work` on a blocking thread, because reading folders would delay the worker's heartbeats.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, PrepareError> {
    spawn_blocking(work).await.map_err(|error| PrepareError::Failed(error.to_string()))
}

impl Workspace {
    /// A workspace on the worker's own file system. The caller must hold a read lock on [`RunFiles::users`].
    pub(super) fn on_own_file_system(
        run: &RunFiles,
        described: &Arc<Files>,
        files: PreparedFiles,
    ) -> Workspace {
        Workspace {
            files,
            view: View::default(),
            namespace: None,
            program: PathBuf::new(),
            variables: BTreeMap::new(),
            notes: Vec::new(),
            scratch: None,
            generation: run.generation.load(Ordering::Acquire),
            own_files: OwnFiles::new(Arc::clone(described)),
        }
    }
}

impl From<PrepareError> for AttemptError {
    fn from(error: PrepareError) -> AttemptError {
        AttemptError::Final(error)
    }
}
