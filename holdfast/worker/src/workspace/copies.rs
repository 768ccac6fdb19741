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
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::sync::OwnedRwLockReadGuard;
use tokio::task::spawn_blocking;
use trees::cache::{Cache, CacheError, Copy, Placement};
use trees::namespace::{Namespace, NamespaceError, Plan};
use trees::{Files, Index, Role};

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
    let no_namespace = why_no_namespace(workspaces).await?;
    let placement = if no_namespace.is_some() { Placement::InPlace } else { Placement::InCache };
    let positions: Vec<usize> =
        (0..sources.len()).filter(|position| sources[*position] == Source::Copy).collect();

    let claimed = claim(workspaces, run, &cache, &request.files, &positions, placement).await?;
    let (copies, files_lock) =
        claimed.map_err(|error| explain_claim_error(error, &request.files, no_namespace))?;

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
/// `positions` are indices into `files.roots`. The inner error is the cache's refusal, and the outer error means that
/// the blocking thread has failed.
async fn claim(
    workspaces: &Workspaces,
    run: &Arc<RunFiles>,
    cache: &Cache,
    files: &Arc<Files>,
    positions: &[usize],
    placement: Placement,
) -> Result<Result<(Vec<Arc<Copy>>, OwnedRwLockReadGuard<()>), CacheError>, CopyError> {
    let _only_claim = workspaces.claiming.lock().await;
    loop {
        let cache = cache.clone();
        let roots: Vec<_> = positions.iter().map(|position| files.roots[*position].clone()).collect();
        let try_claim = move || cache.claim(&Vec::from_iter(&roots), placement);
        let error = match spawn_blocking(try_claim).await.map_err(other_error)? {
            Ok(copies) => {
                let files_lock = Arc::clone(&run.users).read_owned().await;
                let copies: Vec<Arc<Copy>> = copies.into_iter().map(Arc::new).collect();
                run.copies.lock().clone_from(&copies);
                return Ok(Ok((copies, files_lock)));
            }
            Err(error) => error,
        };

        let is_in_the_way = |other_run: &&Arc<RunFiles>| match &error {
            CacheError::InUse { .. } => !other_run.copies.lock().is_empty(),
            CacheError::PlaceInUse(path) => other_run.copies.lock().iter().any(|copy| copy.root() == path),
            _ => false,
        };
        let runs_in_the_way: Vec<Arc<RunFiles>> =
            workspaces.runs.lock().values().filter(is_in_the_way).cloned().collect();
        let Some(least_recently_used) =
            runs_in_the_way.iter().min_by_key(|other_run| *other_run.last_used.lock())
        else {
            return Ok(Err(error));
        };
        workspaces.give_up_files(least_recently_used).await;
    }
}

/// Converts the cache's refusal. It becomes [`CopyError::NoPlace`] if the worker can't create a namespace, and a root's
/// own path is occupied or can't be written.
fn explain_claim_error(error: CacheError, files: &Files, no_namespace: Option<NamespaceError>) -> CopyError {
    let Some(no_namespace) = no_namespace else { return other_error(error) };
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
    let index = fetcher.content(tree).map_err(other_error)?;
    let pieces = Index::pieces_by_root(&index, files.roots.len()).map_err(other_error)?;

    let fetch = |id| fetcher.content(id);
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
        // Whether the nearest root that contains this root has the source `wanted`.
        let is_inside = |wanted: Source| {
            let mut outer = files.roots.iter().zip(sources).filter(|(outer, _)| outer.root.path != *path);
            outer
                .rfind(|(outer, _)| path.starts_with(&outer.root.path))
                .is_some_and(|(_, source)| *source == wanted)
        };

        if *source == Source::Copy && is_inside(Source::Own) {
            // Create the mount point inside the worker's own folder. Otherwise the namespace would have to cover that
            // folder with a stand-in that has the mount point.
            let _ = std::fs::create_dir_all(path);
        }
        let is_own_environment = *source == Source::Substitute && summary.root.role == Role::Environment;
        if is_own_environment && is_inside(Source::Copy) && path.is_dir() {
            // The worker's own `.venv` would otherwise be hidden by the copy of the project.
            workspace.view.copies.push((path.clone(), path.clone()));
        }
    }
    workspace.view.copies.sort();

    // Create the namespace, with a temporary folder that stays visible inside it.
    let scratch = TempDir::with_prefix("holdfast-run-").map_err(other_error)?;
    let roots = files.roots.iter().map(|summary| &summary.root);
    let single_files = roots.filter(|root| root.role == Role::Source && root.names_its_files());
    let plan = Plan {
        merged: single_files.map(|root| root.path.clone()).collect(),
        binds: workspace.view.copies.iter().map(|(root, copy)| (copy.clone(), root.clone())).collect(),
        covers: copies[0].fresh_covers().map_err(other_error)?,
        keep: std::env::var_os("HOME")
            .map(PathBuf::from)
            .into_iter()
            .chain([scratch.path().to_owned()])
            .collect(),
        hide: Some(cache.copies_folder()),
    };
    workspace.namespace = Some(Arc::new(Namespace::make(&plan).map_err(other_error)?));
    workspace.scratch = Some(scratch);
    Ok(())
}

fn other_error(cause: impl Display) -> CopyError {
    CopyError::Other(cause.to_string())
}
