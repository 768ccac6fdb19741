//! Undoes the signal settings that a process inherits from its launcher.
//!
//! Ignored and blocked signals survive `exec`. With SIGCHLD ignored, the kernel discards the exit status of every child.
//! With SIGTERM blocked, a worker never drains. And a shell's `&` ignores SIGINT, which fails a test of Ctrl-C.
//!
//! These functions make system calls only, so they may run between fork and exec.

#![allow(unsafe_code)] // The standard library can't change how signals are handled.

use libc::c_int;
use std::mem::zeroed;
use std::ptr::null_mut;

const LAST_SIGNAL: c_int = 64;

/// Lets this process receive signals and wait for its children. Call it before any thread is started.
///
/// Other ignored signals stay ignored, as `nohup` expects.
pub fn reset_inherited() {
    restore_default(libc::SIGCHLD);
    unblock_all();
}

/// Gives every signal its default action.
pub(crate) fn restore_all_defaults() {
    (1..=LAST_SIGNAL).for_each(restore_default);
}

fn restore_default(signal: c_int) {
    // SAFETY: it installs no handler. It fails for the signals that can't be changed.
    unsafe { libc::signal(signal, libc::SIG_DFL) };
}

pub(crate) fn block_all() {
    change_mask_of_all(libc::SIG_BLOCK);
}

pub(crate) fn unblock_all() {
    change_mask_of_all(libc::SIG_UNBLOCK);
}

fn change_mask_of_all(how: c_int) {
    // SAFETY: the pointers are to a live local.
    unsafe {
        let mut all_signals = zeroed();
        libc::sigfillset(&mut all_signals);
        libc::sigprocmask(how, &all_signals, null_mut());
    }
}
