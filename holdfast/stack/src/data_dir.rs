//! The folder of a local stack: it belongs to one stack, and only that stack's files are ever deleted from it.
//!
//! A start leaves a [`Record`] of its layout and processes in the folder. A folder with files but no record is not ours.

use crate::layout::{Layout, MAX_NODES};
use crate::process::ProcessRef;
use crate::record::Record;
use crate::{Error, generated};
use std::fs::File;
use std::path::{Path, PathBuf};

/// Fails if a stack is already running from the folder `data`.
pub(crate) fn refuse_if_running(data: &Path) -> Result<(), Error> {
    let Some(record) = Record::read(data)? else { return Ok(()) };
    let mut running = record.running();
    running.extend(record.supervisor.filter(ProcessRef::is_alive));
    if running.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = running.iter().map(|p| format!("{} pid {}", p.name, p.pid)).collect();
    Err(Error::AlreadyRunning { data: data.to_owned(), running: names.join(", ") })
}

/// Keeps other starts and drills away from the folder.
#[derive(Debug)]
pub struct FolderLock(File);

impl Drop for FolderLock {
    fn drop(&mut self) {
        // Unlock explicitly: closing the file keeps the lock while a forked child still shares the descriptor.
        let _ = self.0.unlock();
    }
}

pub(crate) fn lock(data: &Path) -> Result<FolderLock, Error> {
    let folder = File::open(data).map_err(Error::io(format!("open {}", data.display())))?;
    match folder.try_lock() {
        Err(std::fs::TryLockError::WouldBlock) => Err(Error::Setting(format!(
            "another start or drill is using {}; wait until it has finished",
            data.display()
        ))),
        // Some network file systems can't lock a folder; each node still locks its own files.
        _ => Ok(FolderLock(folder)),
    }
}

/// Creates and locks the folder. Deletes the data of the last start, unless `keep` is set.
pub(crate) fn prepare(layout: &Layout, keep: bool) -> Result<FolderLock, Error> {
    let data = &layout.data;
    let failed = || Error::io(format!("create {} (--data chooses another folder)", data.display()));
    std::fs::create_dir_all(data).map_err(failed())?;
    let lock = lock(data)?;
    refuse_if_running(data)?;

    let record = Record::read(data)?;
    if record.as_ref().is_some_and(|record| !record.keeps_baselines) {
        generated::forget_baselines(data)?;
    }

    match record {
        Some(Record { layout: Layout { nodes, .. }, .. }) if keep && nodes != layout.nodes => {
            return Err(Error::KeptDiffers { data: data.clone(), nodes });
        }
        Some(_) if keep => say!("continuing with the data in {}", data.display()),
        Some(_) => delete_last_start(layout)?,
        None if content(data).next().is_some() => return Err(Error::ForeignFolder { data: data.clone() }),
        None => {}
    }

    program::private::folder(data).map_err(failed())?;
    Ok(lock)
}

fn delete_last_start(layout: &Layout) -> Result<(), Error> {
    say!("deleting the data of the last start in {}", layout.data.display());
    say!("no copy is kept, so only a backup can bring it back; other files in that folder stay");
    for file in generated::edited_files(&layout.data) {
        let copy = generated::save_copy(&layout.data, &file)?;
        say!("your edited {} is now {}", file.display(), copy.display());
    }
    for file in configs_without_baseline(layout) {
        let copy = generated::save_copy(&layout.data, &file)?;
        say!("{} may be yours, and is now {}", file.display(), copy.display());
    }

    generated::forget_baselines(&layout.data)?;
    for path in files_of_last_start(layout) {
        let removed =
            if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) };
        removed.map_err(Error::io(format!("delete {}", path.display())))?;
    }
    Ok(())
}

/// The configs that a fresh start deletes, and that this release has not generated: the user has added them, or an
/// earlier release wrote them and the user may have edited them since.
fn configs_without_baseline(layout: &Layout) -> Vec<PathBuf> {
    let observability = layout.data.join("observability");
    let mut files = files_of_last_start(layout);
    files.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    files.extend(content(&observability).chain(content(&observability.join("rules"))));

    let has_baseline = |path: &Path| {
        let relative = path.strip_prefix(&layout.data).unwrap_or(path);
        layout.data.join(generated::BASELINES).join(relative).exists()
    };
    files.retain(|path| path.is_file() && !has_baseline(path) && !path.ends_with("webhook_token"));
    files
}

/// Returns the paths that a fresh start would delete. Fails if a fresh start would refuse the folder.
pub fn deleted_by_fresh_start(layout: &Layout) -> Result<Vec<PathBuf>, Error> {
    let data = &layout.data;
    layout.check()?;
    refuse_if_running(data)?;
    match Record::read(data)? {
        Some(_) => Ok(files_of_last_start(layout)),
        None if content(data).next().is_some() => Err(Error::ForeignFolder { data: data.clone() }),
        None => Ok(Vec::new()),
    }
}

/// The files and folders that an earlier start has left.
fn files_of_last_start(layout: &Layout) -> Vec<PathBuf> {
    // The earlier start may have had more nodes than this one, so look for the files of every possible node.
    let nodes = Layout { nodes: MAX_NODES, ..layout.clone() }.node_places();
    let others = ["logs", "monitor", "observability", "recovery"].map(|name| layout.data.join(name));
    nodes
        .into_iter()
        .flat_map(|node| [node.data_dir, node.config])
        .chain(others)
        .chain([layout.recovery_config()])
        .filter(|path| path.exists())
        .collect()
}

/// The folder's contents, except for `lost+found` and hidden files, which even a freshly mounted volume may have.
fn content(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let is_content =
        |name: std::ffi::OsString| name != "lost+found" && !name.as_encoded_bytes().starts_with(b".");
    entries.filter(move |entry| is_content(entry.file_name())).map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(data: &Path) -> Layout {
        Layout { data: data.to_owned(), nodes: 3, base_port: 8080 }
    }

    #[test]
    fn only_the_files_of_a_stack_are_deleted_and_only_on_request() {
        let folder = tempfile::tempdir().unwrap();
        let layout = layout(folder.path());
        let [foreign, node] = ["thesis.txt", "node-1"].map(|name| folder.path().join(name));
        std::fs::write(&foreign, "years of work").unwrap();
        std::fs::create_dir(&node).unwrap();
        assert!(prepare(&layout, false).unwrap_err().to_string().contains("nothing was changed"));
        Record::new(layout.clone()).write().unwrap();
        assert!(
            prepare(&Layout { nodes: 5, ..layout.clone() }, true)
                .unwrap_err()
                .to_string()
                .contains("use --nodes 3")
        );
        assert!(node.exists());
        prepare(&layout, false).unwrap();
        assert!(foreign.exists() && !node.exists());
    }

    #[test]
    fn a_fresh_start_keeps_a_copy_of_a_rule_that_the_user_has_added() {
        let folder = tempfile::tempdir().unwrap();
        let layout = layout(folder.path());
        let rules = folder.path().join("observability/rules");
        std::fs::create_dir_all(&rules).unwrap();
        std::fs::write(rules.join("mine.yml"), "groups: []").unwrap();
        Record::new(layout.clone()).write().unwrap();

        prepare(&layout, false).unwrap();

        assert!(!rules.exists());
        assert_eq!(std::fs::read_to_string(folder.path().join("replaced/mine.yml.1")).unwrap(), "groups: []");
    }

    #[test]
    fn a_running_stack_is_not_started_twice_and_a_copy_of_it_runs_nothing() {
        let [folder, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut record = Record::new(layout(folder.path()));
        record.monitor = ProcessRef::of("monitor", std::process::id());
        record.write().unwrap();
        let error = refuse_if_running(folder.path()).unwrap_err().to_string();
        assert!(error.contains(&format!("holdfast down --data {}", folder.path().display())), "{error}");
        std::fs::copy(Record::path(folder.path()), Record::path(copy.path())).unwrap();
        assert_eq!(Record::read(copy.path()).unwrap().unwrap().running(), []);
    }
}
