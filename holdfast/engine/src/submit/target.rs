//! The destination of a report: a regular file, which can be rewritten, or a stream, which takes one document.
//!
//! A file is written in place, so that links to it, its owner, its permissions and a mount on it stay as they are.
//! Pipes, devices and standard output are only written to, and never removed.

use rustix::fs::{OFlags, fcntl_setfl};
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, BufWriter, ErrorKind, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a named pipe may be without a reader.
const READER_LIMIT: Duration = Duration::from_secs(5);
/// The pause between two tries to open a pipe that has no reader.
const PAUSE: Duration = Duration::from_millis(50);

/// A destination that is ready to be written to.
#[derive(Debug)]
pub enum Target {
    /// A regular file, in which each document replaces the one before.
    File(PathBuf),
    /// A pipe, a device or standard error. It takes one document, which may be written in several parts.
    Stream(File),
    /// Standard output. It takes one document too, and the command must print nothing else there.
    StandardOutput(File),
}

impl Target {
    /// Opens the destination that `path` names; `-` is standard output.
    ///
    /// Fails if a file's folder is missing or a stream can't be opened. A regular file is not touched yet.
    pub async fn open(path: &Path) -> io::Result<Target> {
        let standard_output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        if path == Path::new("-") {
            return Ok(Target::StandardOutput(standard_output));
        }

        let metadata = match std::fs::metadata(path) {
            Ok(metadata) => metadata,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                // The file is created later, but its folder has to exist.
                std::fs::metadata(folder_of(path))?;
                return Ok(Target::File(path.to_owned()));
            }
            Err(error) => return Err(error),
        };

        // The path may be another name of a standard stream, such as /dev/stdout, and that stream may be redirected
        // to a file. Writing through the stream makes later output follow the report instead of overwriting it.
        if is_same_file(&standard_output, &metadata) {
            return Ok(Target::StandardOutput(standard_output));
        }
        let standard_error = File::from(io::stderr().as_fd().try_clone_to_owned()?);
        if is_same_file(&standard_error, &metadata) {
            return Ok(Target::Stream(standard_error));
        }

        if metadata.is_file() {
            return Ok(Target::File(path.to_owned()));
        }
        open_stream(path, &metadata).await.map(Target::Stream)
    }

    /// Like [`Target::open`], but refuses a terminal, because an archive is not text.
    pub async fn open_for_archive(path: &Path) -> io::Result<Target> {
        match Target::open(path).await? {
            Target::Stream(file) | Target::StandardOutput(file) if file.is_terminal() => Err(
                io::Error::other("an archive is not written to a terminal; redirect it to a file or a pipe"),
            ),
            target => Ok(target),
        }
    }

    /// Lets `write_document` write to the destination. A regular file is emptied first.
    pub fn write(&self, write_document: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<()> {
        let file = match self {
            Target::File(path) => &open_emptied(path)?,
            Target::Stream(file) | Target::StandardOutput(file) => file,
        };
        let mut writer = BufWriter::new(file);
        write_document(&mut writer)?;
        writer.flush()
    }

    /// Whether this is a regular file, in which a later document replaces an earlier one.
    pub fn is_file(&self) -> bool {
        matches!(self, Target::File(_))
    }
}

fn is_same_file(file: &File, other: &Metadata) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.dev() == other.dev() && metadata.ino() == other.ino())
}

/// Opens a pipe or a device for writing. For a named pipe, this waits up to [`READER_LIMIT`] for a reader.
async fn open_stream(path: &Path, metadata: &Metadata) -> io::Result<File> {
    let started = Instant::now();
    loop {
        // Without `NONBLOCK`, opening a pipe with no reader would block for ever. The flag is cleared for the writes.
        let flags = OFlags::NONBLOCK.bits() as i32;
        let error = match OpenOptions::new().write(true).custom_flags(flags).open(path) {
            Ok(file) => {
                fcntl_setfl(&file, OFlags::empty())?;
                return Ok(file);
            }
            Err(error) => error,
        };

        let may_lack_reader = metadata.file_type().is_fifo() && error.kind() != ErrorKind::PermissionDenied;
        if !may_lack_reader {
            return Err(error);
        }
        if started.elapsed() >= READER_LIMIT {
            return Err(io::Error::new(ErrorKind::BrokenPipe, "nobody reads this pipe"));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Opens the regular file at `path` for writing, and empties or creates it.
fn open_emptied(path: &Path) -> io::Result<File> {
    let create = || OpenOptions::new().write(true).truncate(true).create(true).open(path);

    // The first try must not ask to create the file. In a shared folder such as /tmp, Linux refuses that if the file
    // exists and belongs to another user.
    match OpenOptions::new().write(true).truncate(true).open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            // The tests may have removed the folder.
            std::fs::create_dir_all(folder_of(path))?;
            create()
        }
        // A container may have left another user's file in our folder. We can't write it, but we can replace it.
        Err(error)
            if error.kind() == ErrorKind::PermissionDenied
                && std::fs::symlink_metadata(path).is_ok_and(|found| found.is_file()) =>
        {
            std::fs::remove_file(path).map_err(|_| error)?;
            create()
        }
        opened => opened,
    }
}

/// Returns the folder that contains `path`, which is `.` for a bare file name.
fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
