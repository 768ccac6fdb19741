//! Processes that a runner has left behind, such as a server that the tests of other batches still use.
//!
//! A runner that exits by itself leaves the other members of its process group. A runner that is stopped for taking too
//! long leaves only its *detached* descendants, which are outside that group. Its *reaper*, the parent process
//! that adopts its orphans, stays alive as their ancestor.
//!
//! A small shell, the *keeper*, joins a leftover group so that the group's id is not reused. The keeper kills the group
//! when its standard input closes, so the processes also end if the worker is killed.

use super::process::Process;
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use std::process::Stdio;
use tokio::process::{Child, Command};
use tokio_util::task::AbortOnDropHandle;

/// The keeper waits until its input ends, and then kills its own process group.
const KEEPER_SCRIPT: &str = "trap '' HUP INT QUIT TERM; read -r _; kill -s KILL 0";

/// The processes that one runner has left. Dropping this kills them.
///
/// There is one exception: detached descendants survive if the runner was forked from a *collection*, which is a
/// process that has loaded the suite for several batches.
#[derive(Debug)]
pub struct Leftovers {
    kept: Kept,
    /// The tasks that read stdout and stderr. Without a reader, a process that prints would get SIGPIPE.
    _readers: [AbortOnDropHandle<()>; 2],
}

#[derive(Debug)]
enum Kept {
    Group(KeptGroup),
    Detached(Box<Process>),
}

/// The rest of a process group whose leader has ended.
#[derive(Debug)]
struct KeptGroup {
    group: Pid,
    _keeper: Child,
}

impl Leftovers {
    /// Keeps the remaining members of `group`, whose leader must have been reaped just now. Returns `None` if the group
    /// is empty. If the keeper can't start, it kills the group and returns `None`.
    pub fn adopt(group: Pid, readers: [AbortOnDropHandle<()>; 2]) -> Option<Leftovers> {
        test_kill_process_group(group).ok()?;
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", KEEPER_SCRIPT, "holdfast-leftovers"])
            .env_clear()
            .process_group(group.as_raw_nonzero().get());
        let keeper = shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        if keeper.is_err() {
            let _ = kill_process_group(group, Signal::KILL);
        }
        Some(Leftovers { kept: Kept::Group(KeptGroup { group, _keeper: keeper.ok()? }), _readers: readers })
    }

    /// The descendants of a process whose group has ended.
    pub(super) fn detached(process: Process, readers: [AbortOnDropHandle<()>; 2]) -> Leftovers {
        Leftovers { kept: Kept::Detached(Box::new(process)), _readers: readers }
    }

    /// Kills all of them.
    pub async fn end(self) {
        match self.kept {
            Kept::Group(group) => drop(group),
            Kept::Detached(process) => process.kill_detached().await,
        }
    }
}

impl Drop for KeptGroup {
    fn drop(&mut self) {
        let _ = kill_process_group(self.group, Signal::KILL);
    }
}
