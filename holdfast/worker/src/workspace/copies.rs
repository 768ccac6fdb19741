//! Makes the worker's copies of a run's roots: claims folders in the cache, fetches the missing files, and makes each
//! copy appear at the path that the root has on the client.
//!
//! A mount namespace shows a copy at that path. If the worker can't create namespaces, the copy is stored at the path
//! itself.
//!
//! A *root* is one of the client's folders, such as the project or its virtual environment. The worker's *own folder*
//! is whatever it has at the root's path. A *copy* is a private folder with the files that the client sends.

use super::choice::Source;
use super::fetch::Fetcher;
use super::prepare::Request;
use super::{RunFiles, Workspace, Workspaces};
use runners::PreparedFiles;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;
use tokio::sync::OwnedRwLockReadGuard;
use tokio::task::spawn_blocking;
use trees::cache::{Cache, CacheError, Copy, Placement};
use trees::namespace::{Namespace, NamespaceError, Plan};
use trees::{Files, Role, times};

/// The time from a run's end until its copies are measured. A run that reuses them sooner saves that work.
const TRIM_DELAY: Duration = Duration::from_secs(5);

/// Why the worker could not make the copies.
pub enum CopyError {
    /// There are no namespaces, and a copy can't be put at its real path either.
    NoPlace {
        /// The root's index in `Files::roots`, if the reason is that the worker has other files at the root's path.
        occupied: Option<usize>,
        why: String,
    },
    /// Any other failure, with its message.
    Other(String),
}

/// Copies each root whose source is [`Source::Copy`]. Returns the workspace, and the read lock that keeps other runs
/// from taking its copies.
pub async fn make(
    workspaces: &Workspaces,
    run: &Arc<RunFiles>,
    request: &Request<'_>,
    sources: &[Source],
) -> Result<(Workspace, OwnedRwLockReadGuard<()>), CopyError> {
    let Some(cache) = workspaces.cache.clone() else {
        return Err(other_error("this worker has no folder for its copies: start it with --cache-dir"));
    };
    let namespace_error = why_no_namespace(workspaces).await?;
    let placement = if namespace_error.is_some() { Placement::InPlace } else { Placement::InCache };
    let positions: Vec<usize> =
        (0..sources.len()).filter(|position| sources[*position] == Source::Copy).collect();

    let (copies, files_lock) =
        claim(workspaces, run, &cache, &request.files, &positions, placement, namespace_error).await?;

    // The blocking thread owns the read lock `files_lock`. So if this task is stopped, the run's next task waits until the
    // thread has stopped writing.
    let fetcher = Fetcher::new(workspaces.client.clone(), request);
    let _stops_fetching = fetcher.stop_on_drop();
    let files = Arc::clone(&request.files);
    let sources = sources.to_vec();
    let run = Arc::clone(run);
    let work = move || {
        update_copies(&copies, &positions, &files, &fetcher, &run)?;

        let mut workspace = Workspace::on_own_file_system(&run, &files, PreparedFiles::Copy);
        workspace.view.copies = copies.iter().map(|copy| (copy.root().to_owned(), copy.files())).collect();
        if placement == Placement::InCache {
            show_in_namespace(&mut workspace, &copies, &cache, &files, &sources)?;
        }
        Ok((workspace, files_lock))
    };
    spawn_blocking(work).await.map_err(other_error)?
}

/// Brings the cache back within its limit, after a run has given up copies into which its tasks may have written.
pub async fn trim_soon(cache: Cache) {
    tokio::time::sleep(TRIM_DELAY).await;
    if let Ok(Err(error)) = spawn_blocking(move || cache.trim()).await {
        program::passing!(warn, %error, "can't check the size of the copies; the next run checks it again");
    }
}

/// Returns why this worker can't create a namespace, or `None` if it can. Only success is cached, because an operator
/// may allow namespaces while the worker runs.
async fn why_no_namespace(workspaces: &Workspaces) -> Result<Option<NamespaceError>, CopyError> {
    if workspaces.has_namespaces.get().is_some() {
        return Ok(None);
    }
    let refusal = spawn_blocking(|| Namespace::make(&Plan::default())).await.map_err(other_error)?.err();
    if refusal.is_none() {
        let _ = workspaces.has_namespaces.set(());
    }
    Ok(refusal)
}

/// Claims a copy for each root in `positions`. If other runs occupy the cache space or the path, evicts them, the least
/// recently used run first. An eviction waits for that run's current tasks to end.
///
/// `positions` are indices into `files.roots`. `namespace_error` serves only to explain a failure. Returns the copies,
/// and the read lock that keeps other runs from taking them.
async fn claim(
    workspaces: &Workspaces,
    run: &Arc<RunFiles>,
    cache: &Cache,
    files: &Arc<Files>,
    positions: &[usize],
    placement: Placement,
    namespace_error: Option<NamespaceError>,
) -> Result<(Vec<Arc<Copy>>, OwnedRwLockReadGuard<()>), CopyError> {
    let _only_claim = workspaces.claiming.lock().await;
    loop {
        let cache = cache.clone();
        let roots: Vec<_> = positions.iter().map(|position| files.roots[*position].clone()).collect();
        let try_claim = move || cache.claim(&Vec::from_iter(&roots), placement);
        let error = match spawn_blocking(try_claim).await.map_err(other_error)? {
            Ok(copies) => {
                let files_lock = Arc::clone(&run.files_lock).read_owned().await;
                let copies: Vec<Arc<Copy>> = copies.into_iter().map(Arc::new).collect();
                run.copies.lock().clone_from(&copies);
                return Ok((copies, files_lock));
            }
            Err(error) => error,
        };

        let Some(other_run) = run_to_evict(workspaces, &error) else {
            return Err(explain_claim_error(error, files, namespace_error));
        };
        workspaces.give_up_files(&other_run).await;
    }
}

/// Returns the least recently used run among those whose copies cause the cache's refusal. Returns `None` if no eviction
/// would help.
fn run_to_evict(workspaces: &Workspaces, refusal: &CacheError) -> Option<Arc<RunFiles>> {
    let is_in_the_way = |run: &&Arc<RunFiles>| match refusal {
        // The cache is full, so any run with copies can make room.
        CacheError::InUse { .. } => !run.copies.lock().is_empty(),
        CacheError::PlaceInUse(path) => run.copies.lock().iter().any(|copy| copy.root() == path),
        _ => false,
    };
    let runs_in_the_way: Vec<Arc<RunFiles>> =
        workspaces.runs.lock().values().filter(is_in_the_way).cloned().collect();
    runs_in_the_way.iter().min_by_key(|run| *run.last_used.lock()).cloned()
}

/// Converts the cache's refusal. It becomes [`CopyError::NoPlace`] if the worker can't create a namespace, and a root's
/// own path is occupied or can't be written.
fn explain_claim_error(
    error: CacheError,
    files: &Files,
    namespace_error: Option<NamespaceError>,
) -> CopyError {
    let Some(no_namespace) = namespace_error else { return other_error(error) };
    let position_of = |path: &PathBuf| files.roots.iter().position(|summary| summary.root.path == *path);
    match &error {
        CacheError::Occupied(path) => CopyError::NoPlace {
            occupied: position_of(path),
            why: format!("{no_namespace}, and so can't show a copy in place of its own {}", path.display()),
        },
        CacheError::Io { path, .. } if position_of(path).is_some() => CopyError::NoPlace {
            occupied: None,
            why: format!(
                "{no_namespace}, and {error}. Allow user namespaces there, or keep the project below a folder that the \
                 worker may write to"
            ),
        },
        _ => other_error(error),
    }
}

/// Makes each copy match the client's files, and fetches the pieces that this needs.
fn update_copies(
    copies: &[Arc<Copy>],
    positions: &[usize],
    files: &Files,
    fetcher: &Fetcher,
    run: &RunFiles,
) -> Result<(), CopyError> {
    let tree = files.tree.ok_or_else(|| other_error("the files were not sent"))?;
    let fetch = |id| fetcher.content(id);
    let pieces = times::dated_pieces(tree, files, &fetch, SystemTime::now()).map_err(other_error)?;

    for (copy, &position) in copies.iter().zip(positions) {
        let summary = &files.roots[position];
        copy.update(files, summary, &pieces[position], &fetch, &run.progress.written_bytes)
            .map_err(other_error)?;
    }
    Ok(())
}

/// Gives the workspace a mount namespace in which each copy appears at its root's path.
fn show_in_namespace(
    workspace: &mut Workspace,
    copies: &[Arc<Copy>],
    cache: &Cache,
    files: &Files,
    sources: &[Source],
) -> Result<(), CopyError> {
    for (summary, source) in files.roots.iter().zip(sources) {
        let path = &summary.root.path;
        let outer_source = source_of_outer_root(path, files, sources);

        // A copy inside the worker's own folder needs a mount point there. If that is missing, the namespace has to
        // mount a folder of its own over the worker's folder. Creating the mount point avoids that detour.
        if *source == Source::Copy && outer_source == Some(Source::Own) {
            let _ = std::fs::create_dir_all(path);
        }

        // A copy of the project would hide the worker's own environment inside it, such as `.venv`. To keep that folder
        // visible, list it as a copy of itself. It is then mounted on top of the project's copy.
        let is_own_environment = *source == Source::Substitute && summary.root.role == Role::Environment;
        if is_own_environment && outer_source == Some(Source::Copy) && path.is_dir() {
            workspace.view.copies.push((path.clone(), path.clone()));
        }
    }
    // A folder must be mounted before the folders inside it.
    workspace.view.copies.sort();

    // The worker's home and the run's temporary folder must stay visible inside the namespace.
    let scratch = TempDir::with_prefix("holdfast-run-").map_err(other_error)?;
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let visible_folders = home.into_iter().chain([scratch.path().to_owned()]).collect();

    // Some roots consist only of single files. Their copies are merged with the worker's folder, instead of hiding it.
    let roots = files.roots.iter().map(|summary| &summary.root);
    let single_file_roots = roots.filter(|root| root.role == Role::Source && root.names_its_files());

    let plan = Plan {
        merged: single_file_roots.map(|root| root.path.clone()).collect(),
        binds: workspace.view.copies.iter().map(|(root, copy)| (copy.clone(), root.clone())).collect(),
        // The namespace needs an empty folder for the mount points that it can't create at their real paths. Any copy
        // can provide one.
        covers: copies[0].fresh_covers().map_err(other_error)?,
        keep: visible_folders,
        hide: Some(cache.copies_folder()),
    };
    workspace.namespace = Some(Arc::new(Namespace::make(&plan).map_err(other_error)?));
    workspace.scratch = Some(scratch);
    Ok(())
}

/// Returns the source of the nearest other root that contains the root at `path`, if there is such a root.
fn source_of_outer_root(path: &Path, files: &Files, sources: &[Source]) -> Option<Source> {
    // Outer roots come first, so the last match is the nearest.
    for (summary, source) in files.roots.iter().zip(sources).rev() {
        let outer_path = summary.root.path.as_path();
        if outer_path != path && path.starts_with(outer_path) {
            return Some(*source);
        }
    }
    None
}

fn other_error(cause: impl Display) -> CopyError {
    CopyError::Other(cause.to_string())
}
