//! A file of lines that is rotated by size.
//!
//! `name` becomes `name.1`, `name.1` becomes `name.2`, and so on. At most `backup_count` older files are kept.
//!
//! Only a plain file is rotated. A device such as `/dev/stdout` is shared with others, and a link may lead anywhere.

use crate::owner::explained;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

/// The limits of a [`RotatingFile`]. Another thread may change them while the file is in use.
#[derive(Debug)]
pub struct FileLimits {
    max_bytes: AtomicU64,
    backup_count: AtomicU32,
    /// Tells the writer to reopen the file before the next line.
    reopen: AtomicBool,
}

impl FileLimits {
    /// A file of up to `max_bytes`, with `backup_count` older ones.
    pub fn new(max_bytes: u64, backup_count: u32) -> Arc<FileLimits> {
        Arc::new(FileLimits {
            max_bytes: AtomicU64::new(max_bytes),
            backup_count: AtomicU32::new(backup_count),
            reopen: AtomicBool::new(false),
        })
    }

    /// Changes the limits from the next line on. The file is reopened, because it may have been moved away.
    pub fn set(&self, max_bytes: u64, backup_count: u32) {
        self.max_bytes.store(max_bytes, Ordering::Relaxed);
        self.backup_count.store(backup_count, Ordering::Relaxed);
        self.reopen.store(true, Ordering::Relaxed);
    }
}

/// A file of lines.
#[derive(Debug)]
pub struct RotatingFile {
    path: PathBuf,
    limits: Arc<FileLimits>,
    open: Option<OpenFile>,
}

#[derive(Debug)]
struct OpenFile {
    file: File,
    /// The file's size. It stays 0 unless this is a plain file, so that other files are never rotated.
    bytes: u64,
    /// Whether the path names a regular file, and not a link, a pipe or a device.
    is_plain: bool,
}

impl RotatingFile {
    /// Creates a writer that opens or creates the file at its first line, and appends to it.
    pub fn new(path: &Path, limits: Arc<FileLimits>) -> Self {
        RotatingFile { path: path.to_owned(), limits, open: None }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Fails at once if the file can't be written.
    pub fn check(&mut self) -> io::Result<()> {
        self.ensure_open().map(drop)
    }

    /// Returns the open file, for a process that writes to it directly. A full file is rotated first.
    pub fn into_file(mut self) -> io::Result<File> {
        if self.ensure_open()?.bytes > self.limits.max_bytes.load(Ordering::Relaxed) {
            self.rotate()?;
        }
        self.ensure_open()?;
        self.open.map(|opened| opened.file).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Writes one line completely or not at all. Rotates the file first if the line would not fit.
    pub fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        if self.limits.reopen.swap(false, Ordering::Relaxed) {
            self.open = None;
        }

        let bytes = self.ensure_open()?.bytes;
        if bytes > 0 && bytes + line.len() as u64 > self.limits.max_bytes.load(Ordering::Relaxed) {
            self.rotate()?;
        }

        let opened = self.ensure_open()?;
        if let Err(error) = opened.file.write_all(line) {
            // Truncate the partly written line, which would corrupt the next one. The next write reopens the file and
            // reads its size again.
            if opened.is_plain {
                let _ = opened.file.set_len(opened.bytes);
            }
            self.open = None;
            return Err(error);
        }
        if opened.is_plain {
            opened.bytes += line.len() as u64;
        }
        Ok(())
    }

    fn ensure_open(&mut self) -> io::Result<&mut OpenFile> {
        if self.open.is_none() {
            if let Some(parent) = self.path.parent().filter(|p| !p.as_os_str().is_empty()) {
                std::fs::create_dir_all(parent)?;
            }
            let file = OpenOptions::new().create(true).append(true).open(&self.path);
            let file = file.map_err(|error| explained(&self.path, error))?;
            let is_plain = std::fs::symlink_metadata(&self.path)?.is_file();
            let bytes = if is_plain { file.metadata()?.len() } else { 0 };
            self.open = Some(OpenFile { file, bytes, is_plain });
        }
        self.open.as_mut().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.open = None;
        let backup_count = self.limits.backup_count.load(Ordering::Relaxed);
        if backup_count == 0 {
            return OpenOptions::new().write(true).truncate(true).open(&self.path).map(drop);
        }

        for number in (1..backup_count).rev() {
            match std::fs::rename(self.backup_path(number), self.backup_path(number + 1)) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
                _ => {}
            }
        }
        std::fs::rename(&self.path, self.backup_path(1))
    }

    fn backup_path(&self, number: u32) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(format!(".{number}"));
        name.into()
    }
}

#[cfg(test)]
#[path = "../../../testbed/src/skip.rs"]
mod skip;

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &Path, max_bytes: u64, backup_count: u32) -> RotatingFile {
        RotatingFile::new(path, FileLimits::new(max_bytes, backup_count))
    }

    fn lengths(folder: &Path) -> Vec<(String, u64)> {
        let mut files: Vec<_> = std::fs::read_dir(folder)
            .unwrap()
            .map(|entry| {
                let entry = entry.unwrap();
                (entry.file_name().into_string().unwrap(), entry.metadata().unwrap().len())
            })
            .collect();
        files.sort();
        files
    }

    #[test]
    fn files_rotate_by_size_and_the_oldest_goes() {
        let folder = tempfile::tempdir().unwrap();
        let mut file = super::tests::file(&folder.path().join("n.log"), 100, 2);
        for _ in 0..10 {
            file.write_line(&[b'x'; 40]).unwrap();
        }
        let expected = [("n.log", 80), ("n.log.1", 80), ("n.log.2", 80)];
        assert_eq!(lengths(folder.path()), expected.map(|(name, bytes)| (name.to_owned(), bytes)));
    }

    #[test]
    fn a_restart_goes_on_in_the_same_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deep/n.log");
        file(&path, 100, 1).write_line(&[b'x'; 60]).unwrap();
        file(&path, 100, 1).write_line(&[b'y'; 60]).unwrap();
        let expected = [("n.log".to_owned(), 60), ("n.log.1".to_owned(), 60)];
        assert_eq!(lengths(path.parent().unwrap()), expected);
    }

    #[test]
    fn without_backups_the_file_starts_anew() {
        let folder = tempfile::tempdir().unwrap();
        let mut file = super::tests::file(&folder.path().join("n.log"), 100, 0);
        for _ in 0..5 {
            file.write_line(&[b'x'; 40]).unwrap();
        }
        assert_eq!(lengths(folder.path()), [("n.log".to_owned(), 40)]);
    }

    #[test]
    fn a_file_that_was_moved_away_is_made_anew_after_a_reload() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("n.log");
        let mut file = file(&path, 1 << 20, 1);
        file.write_line(b"one\n").unwrap();
        std::fs::rename(&path, folder.path().join("moved")).unwrap();
        file.limits.set(1 << 20, 1);
        file.write_line(b"two\n").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "two\n");
    }

    #[test]
    fn only_a_plain_file_is_rotated() {
        let folder = tempfile::tempdir().unwrap();
        let (link, target) = (folder.path().join("stdout"), folder.path().join("elsewhere"));
        std::os::unix::fs::symlink(&target, &link).unwrap();
        let mut file = super::tests::file(&link, 50, 2);
        (0..3).for_each(|_| file.write_line(&[b'x'; 40]).unwrap());
        assert!(link.is_symlink());
        assert_eq!(
            lengths(folder.path()),
            [
                ("elsewhere".to_owned(), 120),
                ("stdout".to_owned(), 9 + folder.path().as_os_str().len() as u64 + 1)
            ]
        );
    }

    #[test]
    fn a_full_disk_leaves_no_half_line() {
        let Ok(full) = OpenOptions::new().append(true).open("/dev/full") else {
            skip::because("this system has no /dev/full");
            return;
        };
        let mut file = file(Path::new("/dev/full"), 1 << 20, 1);
        file.open = Some(OpenFile { file: full, bytes: 0, is_plain: false });
        assert!(file.write_line(b"x\n").is_err());
        assert!(file.open.is_none(), "it is looked at again before the next line");
    }

    #[test]
    fn a_full_file_is_rotated_before_a_process_gets_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("n.log");
        std::fs::write(&path, [b'x'; 101]).unwrap();
        file(&path, 100, 1).into_file().unwrap().write_all(b"new").unwrap();
        file(&path, 100, 1).into_file().unwrap().write_all(b"er").unwrap();
        let expected = [("n.log".to_owned(), 5), ("n.log.1".to_owned(), 101)];
        assert_eq!(lengths(folder.path()), expected);
    }
}
