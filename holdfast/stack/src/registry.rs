//! Lets commands find a running stack without flags. A *stack* is the set of programs that one `holdfast up` runs.
//!
//! `holdfast up` puts a symbolic link to the stack's data folder into the user's state directory. The link is named
//! after the stack's base port, for example `~/.local/state/holdfast/running/8080`.

use crate::Error;
use crate::layout::Layout;
use crate::record::Record;
use std::path::{Path, PathBuf};

/// Returns Holdfast's folder in `XDG_STATE_HOME`, or else in `~/.local/state`.
fn state_dir() -> Option<PathBuf> {
    let given = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let home = || Some(std::env::home_dir().filter(|home| home.is_dir())?.join(".local/state"));
    Some(given.or_else(home)?.join("holdfast"))
}

fn links_dir() -> Option<PathBuf> {
    Some(state_dir()?.join("running"))
}

/// The folder of a stack without `--data`; `.holdfast` for a user without a home.
pub fn default_data() -> PathBuf {
    state_dir().map_or_else(|| ".holdfast".into(), |state| state.join("stack"))
}

/// The absolute path of a stack's folder, which need not exist.
pub fn resolve(data: &Path) -> Result<PathBuf, Error> {
    let found = data.canonicalize().or_else(|_| std::path::absolute(data));
    let found = found.map_err(Error::io(format!("find {}", data.display())))?;
    match found.to_str() {
        Some(_) => Ok(found),
        None => Err(Error::Setting(format!(
            "{} is not UTF-8; choose another folder with --data",
            found.display()
        ))),
    }
}

/// The running stack that this user started last.
pub fn running() -> Option<Record> {
    all_running().next()
}

/// This user's running stacks, the newest first.
pub fn all_running() -> impl Iterator<Item = Record> {
    records().filter(|record| !record.running().is_empty())
}

/// The newest stack that `holdfast down` has not stopped, even if its processes have died.
pub fn not_stopped() -> Option<Record> {
    records().find(|record| !record.coordinators.is_empty())
}

/// The records of this user's stacks, the newest first.
fn records() -> impl Iterator<Item = Record> {
    let links = links_dir().and_then(|folder| folder.read_dir().ok()).into_iter().flatten().flatten();
    let mut links: Vec<_> = links.collect();
    links.sort_by_cached_key(|link| link.metadata().and_then(|metadata| metadata.modified()).ok());

    // The default folder is tried last, in case its stack has no link.
    let folders = links.into_iter().rev().map(|link| link.path()).chain([default_data()]);
    folders.filter_map(|data| Record::read(&data).ok()?)
}

/// Registers a stack, and replaces any existing link for its base port. Such a link is stale, because the caller has
/// checked that the ports are free.
pub(crate) fn add(layout: &Layout) -> std::io::Result<()> {
    let folder = links_dir().ok_or_else(|| std::io::Error::other("this user has no home directory"))?;
    std::fs::create_dir_all(&folder)?;
    let link = folder.join(layout.base_port.to_string());
    let _ = std::fs::remove_file(&link);
    std::os::unix::fs::symlink(&layout.data, link)
}

/// Removes the link for the stack's base port, unless the link points to another stack's folder.
pub(crate) fn remove(layout: &Layout) {
    let link = links_dir().map(|folder| folder.join(layout.base_port.to_string()));
    if let Some(link) = link.filter(|link| link.read_link().is_ok_and(|data| data == layout.data)) {
        let _ = std::fs::remove_file(link);
    }
}

/// Quotes a path so that a shell reads it as one word.
pub fn quoted(path: &Path) -> String {
    program::shell_word(&path.to_string_lossy())
}

/// A command for the stack in `data` that the user can paste.
pub(crate) fn command_line(command: &str, data: &Path) -> String {
    // `uv run` and `uvx` set this variable. They find the program in a PATH that the user's shell does not have.
    let started_as = match std::env::current_exe() {
        Ok(path) if std::env::var_os("UV").is_some() => path.into_os_string(),
        _ => std::env::args_os().next().unwrap_or_default(),
    };
    let program = quoted(&Path::new(&started_as).with_file_name("holdfast"));

    if data == default_data() {
        format!("{program} {command}")
    } else {
        format!("{program} {command} --data {}", quoted(data))
    }
}
