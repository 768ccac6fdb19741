//! File access that is safe for root, and the question behind it: who can change what a path leads to?
//!
//! The daemon may run as root and keep its files in an ordinary user's folder. That user can replace any of them
//! with a link.
//!
//! Invariant: as root, the daemon follows a user's link only to something that the same user owns.

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::fs::{File, Metadata};
use std::io::{Error, ErrorKind, Read, Result, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// The most links in one path, as in Linux.
const MAX_LINKS: usize = 40;

// Bits of a file's mode.
const STICKY: u32 = 0o1000;
const GROUP_WRITABLE: u32 = 0o020;
const WORLD_WRITABLE: u32 = 0o002;

/// Somebody other than root who can write or redirect a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Writer {
    User(u32),
    Group(u32),
    Anyone,
}

impl std::fmt::Display for Writer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Writer::User(uid) => write!(f, "user {uid}"),
            Writer::Group(gid) => write!(f, "group {gid}"),
            Writer::Anyone => write!(f, "every user"),
        }
    }
}

pub type Writers = BTreeSet<Writer>;

/// What was found along a path.
#[derive(Default)]
struct Walk {
    /// The path without links.
    resolved: PathBuf,
    writers: Writers,
    /// The links that root does not own, with their owners.
    user_links: Vec<(PathBuf, u32)>,
    /// The last entry that exists.
    last_entry: Option<Metadata>,
    /// How many links have been followed.
    links_followed: usize,
}

impl Walk {
    /// Walks the whole path, from the root folder.
    fn along(path: &Path) -> Walk {
        let mut walk = Walk::default();
        walk.follow(&std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
        walk
    }

    /// Walks on from `resolved` along `path`, and notes who can write each entry.
    fn follow(&mut self, path: &Path) {
        for part in path.components() {
            match part {
                Component::ParentDir => drop(self.resolved.pop()),
                Component::CurDir => continue,
                part => self.resolved.push(part),
            }
            let Ok(entry) = std::fs::symlink_metadata(&self.resolved) else { continue };

            let owner = entry.uid();
            if owner != 0 {
                self.writers.insert(Writer::User(owner));
            }
            if entry.is_symlink() {
                self.follow_link(owner);
            } else {
                self.note_write_bits(&entry);
                self.last_entry = Some(entry);
            }
        }
    }

    /// Replaces the link at the end of `resolved` with its target.
    fn follow_link(&mut self, owner: u32) {
        let Ok(target) = std::fs::read_link(&self.resolved) else { return };
        if self.links_followed >= MAX_LINKS {
            return;
        }

        if owner != 0 {
            self.user_links.push((self.resolved.clone(), owner));
        }
        self.links_followed += 1;
        self.resolved.pop();
        self.follow(&target);
    }

    /// Notes whom the entry's mode allows to write, besides its owner.
    fn note_write_bits(&mut self, entry: &Metadata) {
        let mode = entry.mode();
        // In a sticky folder, such as /tmp, users can't replace each other's entries.
        if entry.is_dir() && mode & STICKY != 0 {
            return;
        }

        if mode & GROUP_WRITABLE != 0 {
            self.writers.insert(Writer::Group(entry.gid()));
        }
        if mode & WORLD_WRITABLE != 0 {
            self.writers.insert(Writer::Anyone);
        }
    }
}

/// Everybody but root who can change the file or folder, or make the path lead elsewhere.
pub fn writers(path: &Path) -> Writers {
    Walk::along(path).writers
}

/// Checks whether this process may safely use a path.
///
/// - Returns `None` if the path can be used as it is: this process is not root, or only root can change the path.
/// - Fails if the path has a user's link to something of another owner, or ends in a hard link to a file of root.
/// - Otherwise returns the path with its links resolved.
fn resolve_safely(path: &Path) -> Result<Option<PathBuf>> {
    if !rustix::process::geteuid().is_root() {
        return Ok(None);
    }
    let Walk { resolved, writers, user_links, last_entry, .. } = Walk::along(path);
    if writers.is_empty() {
        return Ok(None);
    }

    let target_owner = last_entry.as_ref().map_or(0, Metadata::uid);
    if let Some((link, uid)) = user_links.iter().find(|(_, uid)| *uid != target_owner) {
        let why = format!("{} is a link of user {uid} to something of user {target_owner}", link.display());
        return Err(refuse_link(&why));
    }

    // A hard link has no owner of its own. So if a file of root has several names, the user may have made this one.
    let is_hard_link = last_entry.is_some_and(|entry| entry.is_file() && entry.nlink() > 1);
    if is_hard_link && target_owner == 0 {
        let why = format!("{} is a hard link to a file of root in another user's folder", resolved.display());
        return Err(refuse_link(&why));
    }
    Ok(Some(resolved))
}

fn refuse_link(why: &str) -> Error {
    Error::new(ErrorKind::InvalidInput, format!("{why}, and root does not follow it; remove the link"))
}

/// Opens a file; one that is created is for its owner alone.
pub fn open(path: &Path, flags: OFlags) -> Result<File> {
    let flags = flags | OFlags::CLOEXEC;
    let mode = if flags.contains(OFlags::CREATE) { Mode::RUSR | Mode::WUSR } else { Mode::empty() };
    let Some(path) = resolve_safely(path)? else { return Ok(rustix::fs::open(path, flags, mode)?.into()) };

    // These flags refuse a link that has appeared since the check, and keep a named pipe from blocking the daemon.
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let opened = match rustix::fs::openat2(CWD, &path, flags, mode, ResolveFlags::NO_SYMLINKS) {
        // Kernels before 5.6, and some container runtimes, lack that call.
        Err(Errno::NOSYS | Errno::PERM) => rustix::fs::open(&path, flags, mode),
        opened => opened,
    };
    Ok(opened?.into())
}

/// Reads a file, up to `max_bytes`.
pub fn read(path: &Path, max_bytes: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open(path, OFlags::RDONLY)?.take(max_bytes).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Replaces a file with this document, atomically.
pub fn replace_json(path: &Path, document: &impl serde::Serialize) -> Result<()> {
    let draft = path.with_extension("new");
    let _ = std::fs::remove_file(&draft);
    let mut out = open(&draft, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?;
    out.write_all(&serde_json::to_vec(document)?)?;
    out.sync_all()?;
    std::fs::rename(&draft, path)
}

/// Creates a folder, and closes it to other users.
pub fn folder(path: &Path) -> Result<()> {
    program::private::folder(resolve_safely(path)?.as_deref().unwrap_or(path))
}

/// The default folder for the logs of the processes that the daemon starts.
pub fn logs(recovery_dir: &Path) -> PathBuf {
    recovery_dir.join("logs")
}

/// The files of one kind that the daemon keeps in a folder, each with a time in its name. Files with other names, which
/// people may have put there, are ignored.
///
/// Invariant: a new file's time is after that of all others, whatever the clock says. Otherwise a clock that was set back
/// would make the newest file the first to be deleted.
pub struct Series<'a> {
    pub folder: &'a Path,
    /// Parses the time in a file name, in whatever unit the names use. Returns `None` for a name that the daemon would
    /// not write.
    pub time_in: fn(&str) -> Option<i64>,
}

impl Series<'_> {
    /// The files, each with the time in its name.
    pub fn oldest_first(&self) -> Vec<(i64, PathBuf)> {
        let entries = std::fs::read_dir(self.folder).into_iter().flatten().flatten();
        let dated =
            entries.filter_map(|entry| Some(((self.time_in)(entry.file_name().to_str()?)?, entry.path())));
        let mut files = Vec::from_iter(dated);
        files.sort();
        files
    }

    /// The time for the name of the next file.
    pub fn next_time(&self, now: i64) -> i64 {
        self.oldest_first().last().map_or(now, |(newest, _)| now.max(newest.saturating_add(1)))
    }

    /// Deletes all files but the newest `keep`.
    pub fn keep_newest(&self, keep: usize) {
        for (_, path) in self.oldest_first().iter().rev().skip(keep) {
            if let Err(error) = std::fs::remove_file(path) {
                program::passing!(warn, path = %path.display(), %error, "can't remove an old file");
            }
        }
    }
}

/// Parses `text` as a number, if it has exactly this many digits.
pub fn number_of(text: &str, digits: usize) -> Option<i64> {
    if text.len() != digits || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_keeps_its_newest_files_when_the_clock_goes_back_and_spares_other_files() {
        let folder = tempfile::tempdir().unwrap();
        let series = Series { folder: folder.path(), time_in: |name| number_of(name, 3) };
        std::fs::write(folder.path().join("1"), "somebody's").unwrap();
        for now in [900, 901, 100, 101] {
            std::fs::write(folder.path().join(series.next_time(now).to_string()), now.to_string()).unwrap();
            series.keep_newest(2);
        }

        let read = |(_, path)| std::fs::read_to_string::<PathBuf>(path).unwrap();
        assert_eq!(Vec::from_iter(series.oldest_first().into_iter().map(read)), ["100", "101"]);
        assert!(folder.path().join("1").exists());
    }
}
