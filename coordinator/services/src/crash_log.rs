//! The node's own crashes, which it counts so that every observer sees the same number.
//!
//! A crashing process can't write anything, so the next start has to find out about the crash. For that, a running node
//! keeps the file `running` (the *mark*), and removes it before an orderly end. A start that finds the mark knows that
//! the previous process has crashed, and adds its own start time to `crashes.json`.
//!
//! These ends do not count as crashes:
//!
//! - A shutdown, or a restart by the process itself. Both remove the mark, which works on a full disk too.
//! - A drill. The mark is absent during a drill on this node.
//! - A failed start. The mark is first created once the node has had a leader. A node that can't start has its own
//!   incident, and counting its attempts would keep an incident open after the node is repaired.
//! - A kill by a recovery daemon, which leaves the mark behind as a crash does. The next start records a crash, and
//!   erases it when the daemon says that it is repairing a hang of this node.

use crate::drill::AnnouncedDrill;
use api::past::{CRASH_MEMORY_MS, MAX_CRASHES, RepeatedCrashes};
use api::service::IncidentNote;
use coordinator_node::Node;
use coordinator_node::raft::data_dir::{CRASHES, RUNNING};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time between two updates of the files.
const INTERVAL: Duration = Duration::from_millis(250);
/// How long after this node's start a recovery daemon may still say that it killed the previous process.
const DAEMON_PATIENCE: Duration = Duration::from_secs(5);
/// The causes for which a recovery daemon kills a process. Its other restarts are orderly.
const KILLED_FOR: [&str; 4] = ["hung", "thread_stuck", "disk_stalled", "stale_leader"];

/// The crashes before this start, and the mark by which the next start learns of another.
pub struct CrashLog {
    data_dir: PathBuf,
    node_id: String,
    /// When this process opened the crash log, by the monotonic clock and by the wall clock. With both, a later
    /// jump of the wall clock does not change the age of a crash.
    opened_instant: Instant,
    opened_at: Timestamp,
    /// The times of earlier crashes, the oldest first. The end of the previous process is not among them.
    earlier: Vec<Timestamp>,
    previous_end: Mutex<PreviousEnd>,
    /// Locked while the files are written. Code that builds a report must not take this lock, because the disk may
    /// hang.
    mark: Mutex<Mark>,
}

/// How the previous process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PreviousEnd {
    Orderly,
    Crash,
    /// A recovery daemon killed the process. `crashes.json` lists that as a crash until `erase_daemon_kill` corrects it.
    KilledByDaemon,
}

/// The state of the file `running`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mark {
    Absent,
    Present,
    /// The process is shutting down, and the file must not come back.
    Retired,
}

impl CrashLog {
    /// Reads the crash log, and adds a crash if the previous process left its mark. The caller must hold the data
    /// directory's lock.
    ///
    /// This module ignores failed writes. The disk's own checks report them, and they can only make the count too
    /// low.
    pub fn open(data_dir: &Path, node_id: &str) -> CrashLog {
        let opened_at = Timestamp::now();
        let stored = std::fs::read(data_dir.join(CRASHES)).unwrap_or_default();
        let mut earlier: Vec<Timestamp> = serde_json::from_slice(&stored).unwrap_or_default();

        // Forget the crashes that are too old, or that are dated in the future.
        let remembered_ages = SignedDuration::ZERO..SignedDuration::from_millis(CRASH_MEMORY_MS as i64);
        earlier.retain(|at| remembered_ages.contains(&opened_at.duration_since(*at)));

        // Drop the oldest crashes until there is room for one more.
        let excess = earlier.len().saturating_sub(MAX_CRASHES - 1);
        earlier.drain(..excess);

        // Removing the mark succeeds only if the previous process left it behind.
        let has_crashed = std::fs::remove_file(data_dir.join(RUNNING)).is_ok();
        let log = CrashLog {
            data_dir: data_dir.to_owned(),
            node_id: node_id.to_owned(),
            opened_instant: Instant::now(),
            opened_at,
            earlier,
            previous_end: Mutex::new(if has_crashed { PreviousEnd::Crash } else { PreviousEnd::Orderly }),
            mark: Mutex::new(Mark::Absent),
        };
        if has_crashed {
            log.store(&[&log.earlier[..], &[opened_at]].concat());
        }
        log
    }

    /// The crashes, if the node keeps crashing.
    pub fn repeated(&self) -> Option<RepeatedCrashes> {
        self.repeated_after(self.opened_instant.elapsed())
    }

    /// What `repeated` returns once this process has run for `uptime`.
    fn repeated_after(&self, uptime: Duration) -> Option<RepeatedCrashes> {
        // The last crash counts only after a daemon has had time to say that it killed the previous process.
        let is_crash = *self.previous_end.lock() == PreviousEnd::Crash && uptime >= DAEMON_PATIENCE;
        let times = self.earlier.iter().copied().chain(is_crash.then_some(self.opened_at));

        // A crash's age is its age at this process's start, plus the uptime.
        let ages = times.map(|at| self.opened_at.duration_since(at).unsigned_abs() + uptime);
        RepeatedCrashes::among(ages.map(|age| age.as_millis() as u64))
    }

    /// Stops counting the previous process's end as a crash if a daemon killed it. That is the case if the daemon
    /// checks in right after the start, and says that it is repairing a hang of this node.
    pub fn excuse_kill_by_daemon(&self, notes: &[IncidentNote]) {
        let is_kill = |note: &IncidentNote| {
            note.repairing && note.nodes.contains(&self.node_id) && KILLED_FOR.contains(&note.cause.as_str())
        };
        let mut previous_end = self.previous_end.lock();
        if *previous_end == PreviousEnd::Crash
            && self.opened_instant.elapsed() < DAEMON_PATIENCE
            && notes.iter().any(is_kill)
        {
            *previous_end = PreviousEnd::KilledByDaemon;
        }
    }

    /// Keeps the files current, until it is aborted.
    pub async fn run(self: Arc<Self>, node: Node, drill: AnnouncedDrill) {
        while node.view().leader.is_none() {
            tokio::time::sleep(INTERVAL).await;
        }
        loop {
            self.update_on_blocking_thread(&drill).await;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Removes the mark at once if a drill on this node is announced. The next periodic update would be too late,
    /// because the drill kills the process as soon as the node answers the announcement.
    pub async fn expect_drill(self: &Arc<Self>, drill: &AnnouncedDrill) {
        if self.is_drilled(drill) {
            self.update_on_blocking_thread(drill).await;
        }
    }

    /// Records that this process is ending in good order. It may block on the disk.
    pub fn retire(&self) {
        let mut mark = self.mark.lock();
        *mark = Mark::Retired;
        let _ = std::fs::remove_file(self.data_dir.join(RUNNING));
        self.erase_daemon_kill();
    }

    /// Whether a drill on this node is under way.
    fn is_drilled(&self, drill: &AnnouncedDrill) -> bool {
        drill.current().is_some_and(|drill| drill.node == self.node_id)
    }

    async fn update_on_blocking_thread(self: &Arc<Self>, drill: &AnnouncedDrill) {
        let log = Arc::clone(self);
        let drill = drill.clone();
        let _ = tokio::task::spawn_blocking(move || log.update(&drill)).await;
    }

    /// Creates the mark, or removes it during a drill on this node. It may block on the disk.
    fn update(&self, drill: &AnnouncedDrill) {
        let mut mark = self.mark.lock();
        let file = self.data_dir.join(RUNNING);

        // The drill is read under the lock, so that a slower caller can't put the mark back.
        let is_drilled = self.is_drilled(drill);
        if *mark == Mark::Present && is_drilled {
            let _ = std::fs::remove_file(file);
            *mark = Mark::Absent;
        } else if *mark == Mark::Absent && !is_drilled && std::fs::File::create_new(file).is_ok() {
            *mark = Mark::Present;
        }
        self.erase_daemon_kill();
    }

    /// Removes a daemon's kill from `crashes.json`. The caller must hold the lock on `mark`.
    fn erase_daemon_kill(&self) {
        let was_killed = *self.previous_end.lock() == PreviousEnd::KilledByDaemon;
        if was_killed {
            self.store(&self.earlier);
            *self.previous_end.lock() = PreviousEnd::Orderly;
        }
    }

    /// Replaces `crashes.json`.
    fn store(&self, crashes: &[Timestamp]) {
        if let Ok(json) = serde_json::to_vec(crashes) {
            let _ = program::durable::replace(&self.data_dir.join(CRASHES), &json);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Starts a node six times, lets `live` happen to each process and drops it. Returns what the next start counts.
    fn crashes_counted(live: impl Fn(&CrashLog)) -> Option<u32> {
        let folder = tempfile::tempdir().unwrap();
        for _ in 0..6 {
            live(&CrashLog::open(folder.path(), "n1"));
        }
        CrashLog::open(folder.path(), "n1").repeated_after(DAEMON_PATIENCE).map(|crashes| crashes.count)
    }

    fn serve(log: &CrashLog) {
        log.update(&AnnouncedDrill::default());
    }

    #[test]
    fn crashes_count_but_shutdowns_and_failed_starts_do_not() {
        assert_eq!(crashes_counted(serve), Some(6));
        assert_eq!(crashes_counted(|_| ()), None);

        let shut_down = |log: &CrashLog| {
            serve(log);
            log.retire();
            serve(log);
        };
        assert_eq!(crashes_counted(shut_down), None);
    }

    #[test]
    fn a_drill_excuses_only_its_own_node() {
        for (node, counted) in [("n1", None), ("n2", Some(6))] {
            let drill = AnnouncedDrill::default();
            drill.receive(
                serde_json::from_value(json!({"id": "d", "kind": "process_crash", "node": node})).unwrap(),
            );
            let drilled = |log: &CrashLog| {
                serve(log);
                log.update(&drill);
            };
            assert_eq!(crashes_counted(drilled), counted);
        }
    }

    #[test]
    fn a_daemons_kill_is_no_crash_but_its_start_after_a_crash_is() {
        for (cause, counted) in [("hung", None), ("crashed", Some(6))] {
            let note = json!({"cause": cause, "nodes": ["n1"], "repairing": true, "status": ""});
            let notes = [serde_json::from_value(note).unwrap()];
            let repaired = |log: &CrashLog| {
                log.excuse_kill_by_daemon(&notes);
                serve(log);
            };
            assert_eq!(crashes_counted(repaired), counted);
        }
    }

    #[test]
    fn a_damaged_file_and_times_in_the_future_are_ignored() {
        let future = serde_json::to_string(&["2999-01-01T00:00:00Z"; 9]).unwrap();
        for stored in ["[", &future] {
            let folder = tempfile::tempdir().unwrap();
            std::fs::write(folder.path().join(CRASHES), stored).unwrap();
            assert_eq!(CrashLog::open(folder.path(), "n1").repeated_after(DAEMON_PATIENCE), None);
        }
    }
}
