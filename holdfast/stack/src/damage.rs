//! Damage to files that a process has open.

use crate::Error;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Changes bytes in all but the first quarter of a file that a process has open.
pub fn flip(path: &Path) -> std::io::Result<()> {
    let file = std::fs::File::options().read(true).write(true).open(path)?;
    let length = written(path)?;
    let mut byte = [0];
    for at in (length / 4..length).step_by(101) {
        file.read_exact_at(&mut byte, at)?;
        file.write_all_at(&[byte[0] ^ 0x11], at)?;
    }
    file.sync_all()
}

/// How much of a file was written: a log has room behind that, and what is damaged there is overwritten soon.
pub fn written(path: &Path) -> std::io::Result<u64> {
    Ok(std::fs::read(path)?.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1))
}

/// The file of the log engine with the highest number.
pub fn newest_log(folder: &Path) -> Result<PathBuf, Error> {
    let entries = std::fs::read_dir(folder).map_err(Error::io(format!("read {}", folder.display())))?;
    let files = entries.flatten().map(|entry| entry.path());
    let newest = files.filter(|path| path.extension().is_some_and(|e| e == "raftlog")).max();
    newest.ok_or_else(|| Error::Setting(format!("{} has no log file", folder.display())))
}
