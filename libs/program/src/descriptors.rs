//! How many files and sockets this process may have open at once.
//!
//! Systems start a service with a soft limit of 1,024 for the sake of old programs, and allow it to raise that.

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit, setrlimit};
use std::fs::File;
use std::sync::{Mutex, OnceLock, PoisonError};

/// No Holdfast program needs more open files than this.
const WANTED_LIMIT: u64 = 65_536;

/// The limit that this process was started with, once it has raised it.
static ORIGINAL_LIMIT: OnceLock<Rlimit> = OnceLock::new();

/// The spare descriptor that [`with_one_free`] closes to make room.
static SPARE: Mutex<Option<File>> = Mutex::new(None);

/// Runs `work`, which needs one free descriptor right at its start. A spare descriptor is closed for it, and opened
/// again afterwards. Fails if there is no spare and none can be opened.
///
/// DuckDB needs this: whenever it starts, it opens the files of its control group, and ends the process if it can't.
pub fn with_one_free<T>(work: impl FnOnce() -> T) -> std::io::Result<T> {
    let spare = || SPARE.lock().unwrap_or_else(PoisonError::into_inner);
    let kept = spare().take();
    let placeholder = match kept {
        Some(file) => file,
        None => File::open("/dev/null")?,
    };
    drop(placeholder);

    let done = work();
    *spare() = File::open("/dev/null").ok();
    Ok(done)
}

/// Raises the soft limit to 65,536, or to the hard limit if that is lower. A higher one stays.
pub fn raise_limit() {
    let before = getrlimit(Resource::Nofile);
    let raised = before.maximum.map_or(WANTED_LIMIT, |most| most.min(WANTED_LIMIT));
    if before.current.is_none_or(|current| current >= raised) {
        return;
    }
    match setrlimit(Resource::Nofile, Rlimit { current: Some(raised), ..before }) {
        Ok(()) => drop(ORIGINAL_LIMIT.set(before)),
        Err(error) => crate::passing!(warn, %error, raised, "can't raise the limit of open files"),
    }
}

/// The soft limit on open files.
pub fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Restores for a child the limit that this process started with: some programs fail with a higher one, or
/// close every descriptor up to it.
pub fn give_back(child: Pid) -> std::io::Result<()> {
    let Some(before) = ORIGINAL_LIMIT.get() else { return Ok(()) };
    prlimit(Some(child), Resource::Nofile, *before)?;
    Ok(())
}
