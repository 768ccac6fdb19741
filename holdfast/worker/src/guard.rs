//! Kills the tasks' processes when the worker itself is killed.
//!
//! A worker that gets SIGKILL can't clean up. Its tasks would keep running, and hold ports, devices and disk space while
//! another worker runs the same tasks again.
//!
//! So the worker starts a small shell, the *guard*, which keeps a *list* of the tasks' process groups. The worker writes
//! each change of the list to the shell's standard input. That pipe closes when the worker ends, for whatever reason. The
//! shell then kills the groups on the list, and exits.
//!
//! Two other mechanisms are not enough:
//!
//! - Linux's parent-death signal reaches only the direct child, and fires when the *thread* that started the child ends.
//! - A *reaper* is a process between the worker and one task. It kills the task's processes when the worker is gone, even
//!   those that have left the group. But `pkill holdfast` kills it together with the worker.
//!
//! Invariant: a group is on the list before its task begins ([`super::process`]). Otherwise a worker that is killed
//! between those two steps would leave the task running.
//!
//! Invariant: a group is taken off the list before its leader is reaped, so the guard never kills a group
//! whose number has been reused.

use parking_lot::Mutex;
use program::condition::Reason;
use rustix::process::{Pid, Signal, kill_process_group};
use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, Command, Stdio};

/// The guard's program. The line `+ GROUP` adds a group to its list, and `- GROUP` removes one. At the end of its
/// input, it kills the groups on the list.
const SCRIPT: &str = r#"
trap '' HUP INT QUIT TERM
groups=' '
while read -r mark group; do
  case $mark in
    +) groups="$groups$group " ;;
    -) groups="${groups%% $group *} ${groups#* $group }" ;;
  esac
done
for group in $groups; do kill -s KILL -- "-$group" 2>/dev/null; done
"#;

/// The guard's shell, and the worker's copy of its list.
#[derive(Debug, Default)]
pub struct Guard {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// The shell and the pipe to its standard input, once it has been started.
    shell: Option<(Child, ChildStdin)>,
    groups: BTreeSet<i32>,
}

/// A process group that stays on the list until this is dropped.
#[derive(Debug)]
pub struct GuardedGroup<'a> {
    guard: &'a Guard,
    group: i32,
}

impl Drop for GuardedGroup<'_> {
    fn drop(&mut self) {
        self.guard.forget(self.group);
    }
}

impl Guard {
    /// Puts a process group on the list.
    pub fn watch(&self, group: Pid) -> GuardedGroup<'_> {
        let group = group.as_raw_nonzero().get();
        let mut inner = self.inner.lock();
        inner.groups.insert(group);
        inner.send_change('+', group);
        GuardedGroup { guard: self, group }
    }

    /// Kills every group on the list at once.
    pub fn kill_all(&self) {
        for group in &self.inner.lock().groups {
            if let Some(pid) = Pid::from_raw(*group) {
                // This fails if the group has ended meanwhile, which is fine.
                let _ = kill_process_group(pid, Signal::KILL);
            }
        }
    }

    /// True when no group is on the list.
    pub fn is_idle(&self) -> bool {
        self.inner.lock().groups.is_empty()
    }

    fn forget(&self, group: i32) {
        let mut inner = self.inner.lock();
        inner.groups.remove(&group);
        inner.send_change('-', group);
    }
}

impl Inner {
    /// Tells the shell that `group` was added (`sign` is `+`) or removed (`-`). `self.groups` must already have the change.
    fn send_change(&mut self, sign: char, group: i32) {
        if let Some((_, pipe)) = &mut self.shell
            && pipe.write_all(format!("{sign} {group}\n").as_bytes()).is_ok()
        {
            return;
        }

        // The shell has exited, or was never started. A new shell gets the entire list, which includes this change.
        self.discard_shell();
        if !self.groups.is_empty() {
            self.start_shell_or_report();
        }
    }

    /// Reaps the shell, if there is one. Call this after a write to its pipe has failed.
    fn discard_shell(&mut self) {
        if let Some((mut shell, _)) = self.shell.take() {
            program::passing!(warn, "the guard process has exited; starting another");
            // The shell has almost certainly exited. Killing it makes sure that the wait returns.
            let _ = shell.kill();
            let _ = shell.wait();
        }
    }

    /// Starts a shell. A failure is reported as a condition of the worker, and a success clears that condition.
    fn start_shell_or_report(&mut self) {
        let problem = match self.start_shell() {
            Ok(shell) => {
                self.shell = Some(shell);
                None
            }
            Err(error) => {
                Some(format!("no guard process: if this worker is killed, its tasks keep running: {error}"))
            }
        };
        Reason::Impaired.about("guard").set(problem, "Make sure that the worker can run /bin/sh.");
    }

    /// Starts the shell, and sends it all groups on the list.
    fn start_shell(&self) -> std::io::Result<(Child, ChildStdin)> {
        let mut shell = super::secrets::withhold(&mut Command::new("/bin/sh"))
            .args(["-c", SCRIPT, "holdfast-guard"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        let mut pipe = shell.stdin.take().ok_or_else(|| std::io::Error::other("no pipe to the guard"))?;
        let all: String = self.groups.iter().map(|group| format!("+ {group}\n")).collect();
        pipe.write_all(all.as_bytes())?;
        Ok((shell, pipe))
    }
}

impl Drop for Inner {
    /// Closes the pipe, which makes the shell kill the groups on its list. Then waits until the shell has exited.
    fn drop(&mut self) {
        if let Some((mut shell, pipe)) = self.shell.take() {
            drop(pipe);
            let _ = shell.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeper() -> (Child, Pid) {
        let child = Command::new("sleep").arg("600").process_group(0).spawn().unwrap();
        let pid = Pid::from_child(&child);
        (child, pid)
    }

    #[test]
    fn when_the_pipe_ends_only_the_groups_on_the_list_are_killed() {
        use std::os::unix::process::ExitStatusExt;
        let guard = Guard::default();
        let (mut first, first_pid) = sleeper();
        let (mut spared, spared_pid) = sleeper();
        let (mut third, third_pid) = sleeper();
        let kept = [guard.watch(first_pid), guard.watch(third_pid)];
        drop(guard.watch(spared_pid));
        // What the kernel does to a worker that is killed: the pipe's end closes.
        drop(guard.inner.lock().shell.take().unwrap().1);
        assert_eq!(first.wait().unwrap().signal(), Some(9));
        assert_eq!(third.wait().unwrap().signal(), Some(9));
        assert!(spared.try_wait().unwrap().is_none(), "a group that was taken off the list was killed");
        spared.kill().unwrap();
        spared.wait().unwrap();
        drop(kept);
    }

    #[test]
    fn a_guard_that_was_killed_is_replaced_and_told_everything() {
        let guard = Guard::default();
        let (mut first, first_pid) = sleeper();
        let (mut second, second_pid) = sleeper();
        let one = guard.watch(first_pid);
        {
            let mut inner = guard.inner.lock();
            let (shell, _) = inner.shell.as_mut().unwrap();
            shell.kill().unwrap();
            shell.wait().unwrap();
        }
        let two = guard.watch(second_pid);
        drop(guard.inner.lock().shell.take().unwrap().1);
        first.wait().unwrap();
        second.wait().unwrap();
        drop((one, two));
    }
}
