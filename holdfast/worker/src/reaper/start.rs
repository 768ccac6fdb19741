//! Starts a reaper: a child of the worker forks the task's first process, and then executes the worker's program afresh.
//!
//! A mere fork would keep the old content of every page that the worker changes later, which is megabytes for each task.
//! The fresh program has none of the worker's memory, secrets or preloaded libraries. It is started as `/proc/self/exe`,
//! which is the worker's own version even after an upgrade has replaced or deleted the file.
//!
//! Invariant: the task's process waits until its reaper is ready. So if the reaper can't start, nothing has run.

use super::{CONNECTION, serve};
use crate::signals;
use libc::{c_int, pid_t};
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use std::ffi::{CStr, CString};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::ptr::null;
use std::sync::atomic::{AtomicBool, Ordering};

const NAME: &CStr = c"holdfast-reaper";
/// The variable that makes the program a reaper. Its value is the pid of the task's first process.
const VARIABLE: &CStr = c"_HOLDFAST_REAPER_OF";
/// The reaper's end of the pipe on which it tells the task's process that it is ready.
const READY: c_int = 1;
/// Without `close_range` (Linux 5.9), descriptors are closed one by one up to this number.
const MAX_DESCRIPTOR: c_int = 65_535;

/// The loader calls this before `main`. So every program that contains a worker can be its reaper, test programs too.
#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = become_reaper_if_asked;

static IS_SLOW_TO_LOAD: AtomicBool = AtomicBool::new(false);

/// The process image in which a reaper runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Image {
    Fresh,
    /// The fork of the worker. It takes more memory, but needs no file.
    Inherited,
}

impl Image {
    /// The image to try first in this program.
    pub fn preferred() -> Image {
        if IS_SLOW_TO_LOAD.load(Ordering::Relaxed) { Image::Inherited } else { Image::Fresh }
    }
}

/// Makes each task's reaper a mere fork of the worker, in a program that takes too long to load for every task.
pub fn use_forks_as_reapers() {
    IS_SLOW_TO_LOAD.store(true, Ordering::Relaxed);
}

/// What the start needs. It is prepared in the worker, because a fork must not allocate.
pub(super) struct Start {
    adopts_orphans: bool,
    image: Image,
    /// The worker's `LD_LIBRARY_PATH=…`, without which its program may not load.
    library_path: Option<CString>,
}

impl Start {
    pub fn prepare(adopts_orphans: bool, image: Image) -> io::Result<Start> {
        let library_path = match std::env::var_os("LD_LIBRARY_PATH") {
            Some(folders) => Some(CString::new([b"LD_LIBRARY_PATH=", folders.as_bytes()].concat())?),
            None => None,
        };
        Ok(Start { adopts_orphans, image, library_path })
    }

    /// Returns only in the new process. The calling one becomes the reaper.
    pub fn fork_task(&self, connection: c_int) -> io::Result<()> {
        // The reaper must outlast any signal that is meant for the worker or for the task. Neither process keeps the
        // worker's handlers, with which SIGTERM would not end a start that blocks.
        signals::block_all();
        signals::restore_all_defaults();
        let (mut ready_reader, ready_writer) = io::pipe()?;

        // SAFETY: neither call takes a pointer, and this process has only one thread.
        let forked = unsafe {
            libc::prctl(libc::PR_SET_CHILD_SUBREAPER, libc::c_ulong::from(self.adopts_orphans));
            libc::fork()
        };
        match forked {
            -1 => Err(io::Error::last_os_error()),
            0 => {
                drop(ready_writer);
                ready_reader.read_exact(&mut [0])?;
                signals::unblock_all();
                Ok(rustix::process::setpgid(None, None)?)
            }
            first_process => {
                close_all_but(connection, ready_writer.as_raw_fd());
                match self.image {
                    Image::Fresh => self.execute_reaper(first_process),
                    Image::Inherited => become_reaper(first_process),
                }
            }
        }
    }

    /// Executes the worker's program as the reaper. It keeps its child, its blocked signals and its role as subreaper.
    fn execute_reaper(&self, first_process: pid_t) -> ! {
        // The buffer is longer than any such text, so a zero byte follows it.
        let mut variable = [0_u8; 64];
        let _ = write!(&mut variable[..], "{}={first_process}", VARIABLE.to_str().unwrap_or_default());

        let library_path = self.library_path.as_deref().map_or(null(), CStr::as_ptr);
        let environment = [variable.as_ptr().cast(), library_path, null()];
        let arguments = [NAME.as_ptr(), null()];
        // SAFETY: both lists end with a null pointer, and their strings are live and end with a zero byte.
        unsafe {
            libc::execve(c"/proc/self/exe".as_ptr(), arguments.as_ptr(), environment.as_ptr());
            libc::_exit(1)
        }
    }
}

/// Moves the two descriptors to [`CONNECTION`] and [`READY`], and closes all others. Otherwise the pipes, sockets and
/// locks inherited from the worker could stay open for as long as the task runs.
fn close_all_but(connection: c_int, ready: c_int) {
    // SAFETY: the reaper never returns to the code that owns these descriptors.
    unsafe {
        libc::dup2(connection, CONNECTION);
        libc::dup2(ready, READY);
        if libc::syscall(libc::SYS_close_range, READY + 1, c_int::MAX, 0) != 0 {
            for descriptor in READY + 1..=MAX_DESCRIPTOR {
                libc::close(descriptor);
            }
        }
    }
}

extern "C" fn become_reaper_if_asked() {
    // SAFETY: no other thread exists yet that could change the environment.
    let value = unsafe { libc::getenv(VARIABLE.as_ptr()) };
    if value.is_null() {
        return;
    }

    // SAFETY: `getenv` has returned a string that ends with a zero byte.
    let value = unsafe { CStr::from_ptr(value) };
    if let Ok(first_process) = value.to_str().unwrap_or_default().parse() {
        become_reaper(first_process);
    }
}

fn become_reaper(first_process: pid_t) -> ! {
    // `exec` has named the process `exe`, and has opened its memory and descriptors to the task.
    let _ = rustix::thread::set_name(NAME);
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    // SAFETY: the pointer is to a constant of at least one byte.
    unsafe { libc::write(READY, c"!".as_ptr().cast(), 1) };

    serve(first_process);
    // SAFETY: it ends the process without running any of the worker's code.
    unsafe { libc::_exit(0) }
}
