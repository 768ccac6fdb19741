//! The log engine's file system, in which reading past the end of a file is an error.
//!
//! raft-engine panics if a block is shorter than it remembers, so a log file that was truncated under a running
//! node would end the process. An error instead starts a check of the log, and the node reports the damage.

use raft_engine::env::{DefaultFileSystem, FileSystem, Permission};
use std::io::{Error, ErrorKind, Read, Result, Seek, SeekFrom};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The engine's default file system, with a stricter [`Reader`].
#[derive(Default)]
pub struct WholeReads {
    enforced: AtomicBool,
}

impl WholeReads {
    /// Makes a read past the end of a file an error. Call this only once the engine is open, because the engine
    /// reads ahead to the end of each file while it opens.
    pub(super) fn enforce(&self) {
        self.enforced.store(true, Ordering::Relaxed);
    }
}

impl FileSystem for WholeReads {
    type Handle = <DefaultFileSystem as FileSystem>::Handle;
    type Reader = Reader;
    type Writer = <DefaultFileSystem as FileSystem>::Writer;

    fn create<P: AsRef<Path>>(&self, path: P) -> Result<Self::Handle> {
        DefaultFileSystem.create(path)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> Result<Self::Handle> {
        DefaultFileSystem.open(path, permission)
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> Result<()> {
        DefaultFileSystem.delete(path)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> Result<()> {
        DefaultFileSystem.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<Self::Handle>) -> Result<Reader> {
        let enforced = self.enforced.load(Ordering::Relaxed);
        Ok(Reader { file: DefaultFileSystem.new_reader(handle)?, enforced })
    }

    fn new_writer(&self, handle: Arc<Self::Handle>) -> Result<Self::Writer> {
        DefaultFileSystem.new_writer(handle)
    }
}

/// Reads a log file. If `enforced` is set, reaching the end of the file is an error.
pub struct Reader {
    file: <DefaultFileSystem as FileSystem>::Reader,
    enforced: bool,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> Result<usize> {
        match self.file.read(buffer)? {
            0 if self.enforced && !buffer.is_empty() => {
                Err(Error::new(ErrorKind::UnexpectedEof, "a log file is shorter than what was written to it"))
            }
            bytes => Ok(bytes),
        }
    }
}

impl Seek for Reader {
    fn seek(&mut self, to: SeekFrom) -> Result<u64> {
        self.file.seek(to)
    }
}
