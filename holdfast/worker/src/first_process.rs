//! The worker as the first process of a container.
//!
//! The kernel makes process 1 the parent of every orphan. Process 1 must reap the orphans, or their zombies fill the
//! process table. Tests leave orphans, but a worker waits only for the children that it started. So a worker that is
//! process 1 starts itself again as a child. Process 1 then only reaps orphans, forwards signals to the child, and
//! exits with the child's exit code.

use super::secrets;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use std::future::poll_fn;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::task::Poll;
use tokio::signal::unix::{SignalKind, signal};

/// The signals that process 1 forwards to the worker.
const PASSED_ON: [Signal; 6] =
    [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM, Signal::USR1, Signal::USR2];

/// If this is process 1: runs the program again as a child until it ends, and returns its exit code (128 plus
/// the signal's number if a signal ended it). None if this process is to do the work itself.
///
/// To be called before the program has threads.
pub fn supervise_if_first_process() -> Option<u8> {
    if std::process::id() != 1 {
        return None;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(supervise())) {
        Ok(code) => Some(code),
        Err(error) => {
            eprintln!(
                "coordinator: the worker is process 1 and can't start itself as a child, so orphans of tests stay as zombies: {error}"
            );
            None
        }
    }
}

/// Runs this program again as a child, passes signals on to it, and returns its exit code. Fails only before the
/// child has started.
async fn supervise() -> io::Result<u8> {
    let mut signals = Vec::new();
    for number in PASSED_ON.into_iter().chain([Signal::CHILD]) {
        signals.push((number, signal(SignalKind::from_raw(number.as_raw()))?));
    }

    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_else(|| "coordinator".into());
    // The child gets its own process group, so that a signal from the terminal reaches it only once.
    let child = Command::new("/proc/self/exe").arg0(name).args(arguments).process_group(0).spawn()?;
    let child = Pid::from_child(&child);
    // The worker's secrets are in this process's environment as well.
    secrets::close_memory();

    loop {
        if let Some(code) = reap(child) {
            return Ok(code);
        }

        let next_signals = poll_fn(|context| {
            // Every signal stream is polled, so that each of them can wake this task.
            let ready = signals
                .iter_mut()
                .filter_map(|(number, stream)| stream.poll_recv(context).is_ready().then_some(*number));
            let received: Vec<Signal> = ready.collect();
            if received.is_empty() { Poll::Pending } else { Poll::Ready(received) }
        });
        for signal in next_signals.await.into_iter().filter(|signal| *signal != Signal::CHILD) {
            // If the child has exited meanwhile, the next call to `reap` finds out.
            let _ = kill_process(child, signal);
        }
    }
}

/// Reaps all children that have ended; returns the exit code if the worker is among them.
fn reap(worker: Pid) -> Option<u8> {
    while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
        if pid == worker {
            let code = status.exit_status().or_else(|| Some(128 + status.terminating_signal()?));
            return code.map(|code| u8::try_from(code).unwrap_or(u8::MAX));
        }
    }
    None
}
