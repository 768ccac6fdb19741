//! Damage to files that a process has open.

use crate::Error;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Tells a file from another of the same name; a number alone may be given out again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileMark(u64, Option<SystemTime>);

impl FileMark {
    pub(super) fn of(path: &Path) -> std::io::Result<FileMark> {
        let file = path.metadata()?;
        Ok(FileMark(file.ino(), file.created().ok()))
    }
}

/// What happens to a file that a process has open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// Bits flip.
    Flipped,
    /// Its end is cut off.
    Cut,
    /// It is deleted.
    Deleted,
}

impl Damage {
    /// Does it.
    pub(super) fn does(self, path: &Path) -> Result<(), Error> {
        let done = match self {
            Damage::Flipped => flip(path),
            Damage::Cut => cut(path),
            Damage::Deleted => std::fs::remove_file(path),
        };
        done.map_err(Error::io(format!("damage {}", path.display())))
    }
}

/// Changes bytes in all but the first quarter of a file that a process has open.
fn flip(path: &Path) -> std::io::Result<()> {
    let file = std::fs::File::options().read(true).write(true).open(path)?;
    let length = written(path)?;
    let mut byte = [0];
    for at in (length / 4..length).step_by(101) {
        file.read_exact_at(&mut byte, at)?;
        file.write_all_at(&[byte[0] ^ 0x11], at)?;
    }
    file.sync_all()
}

/// Cuts off the second half.
fn cut(path: &Path) -> std::io::Result<()> {
    std::fs::File::options().write(true).open(path)?.set_len(written(path)? / 2)
}

/// How much of a file was written: a log has room behind that, and what is damaged there is overwritten soon.
fn written(path: &Path) -> std::io::Result<u64> {
    Ok(std::fs::read(path)?.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1))
}

/// The file of the log engine with the highest number.
pub fn newest_log(folder: &Path) -> Result<PathBuf, Error> {
    let entries = std::fs::read_dir(folder).map_err(Error::io(format!("read {}", folder.display())))?;
    let files = entries.flatten().map(|entry| entry.path());
    let newest = files.filter(|path| path.extension().is_some_and(|e| e == "raftlog")).max();
    newest.ok_or_else(|| Error::Setting(format!("{} has no log file", folder.display())))
}
