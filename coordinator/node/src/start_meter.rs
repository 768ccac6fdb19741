//! Measures whether a node's start makes progress, so that observers can tell a slow start from a stuck start.
//!
//! DuckDB and raft-engine don't report their progress. But the kernel counts the bytes that each thread reads and
//! writes, on any kind of file system. So a start makes progress when it enters a new stage, or when the byte count
//! of the stage's thread changes.

use api::start::{StartProgress, StartStage};
use parking_lot::Mutex;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Instant;

/// The stage of the start that is under way, if any.
#[derive(Debug, Default)]
pub struct StartMeter(Mutex<Option<RunningStage>>);

#[derive(Debug)]
struct RunningStage {
    stage: StartStage,
    /// The kernel's counters of the stage's thread. Without them, only a new stage counts as progress.
    counters: Option<File>,
    /// The thread's byte count when the stage began.
    bytes_at_begin: u64,
    /// The bytes that the thread has read and written during the stage.
    bytes: u64,
    /// When the stage began, or `bytes` last changed.
    progressed_at: Instant,
}

impl StartMeter {
    /// Runs one stage on the calling thread, and blocks that thread until the stage ends.
    pub fn during<T>(&self, stage: StartStage, work: impl FnOnce() -> T) -> T {
        let counters = File::open("/proc/thread-self/io").ok();
        // Reading the counters adds to them afterwards. Include that read here, so that it does not count as
        // progress.
        let bytes_at_begin =
            counters.as_ref().and_then(read_counters).map_or(0, |read| read.bytes + read.length);
        *self.0.lock() =
            Some(RunningStage { stage, counters, bytes_at_begin, bytes: 0, progressed_at: Instant::now() });

        let outcome = work();
        *self.0.lock() = None;
        outcome
    }

    /// How far the running stage is. Does not wait for the disk.
    pub fn progress(&self) -> Option<StartProgress> {
        let mut running = self.0.lock();
        let running = running.as_mut()?;

        if let Some(read) = running.counters.as_ref().and_then(read_counters) {
            let bytes = read.bytes.saturating_sub(running.bytes_at_begin);
            if bytes != running.bytes {
                running.bytes = bytes;
                running.progressed_at = Instant::now();
            }
        }
        Some(StartProgress::new(
            running.stage,
            running.bytes,
            running.progressed_at.elapsed().as_millis() as u64,
        ))
    }
}

/// One reading of a thread's counters.
struct Reading {
    /// The bytes that the thread has read and written since it began.
    bytes: u64,
    /// The bytes that were read from `/proc` to get this reading.
    length: u64,
}

fn read_counters(counters: &File) -> Option<Reading> {
    let mut buffer = [0; 512];
    let length = counters.read_at(&mut buffer, 0).ok()?;
    let text = std::str::from_utf8(&buffer[..length]).ok()?;

    let count =
        |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
    Some(Reading { bytes: count("rchar:")? + count("wchar:")?, length: length as u64 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn only_the_work_of_the_stages_own_thread_is_progress() {
        let meter = StartMeter::default();
        let write = || tempfile::tempfile().unwrap().write_all(&[0; 10_000]).unwrap();
        let seen_by_observer =
            || std::thread::scope(|scope| scope.spawn(|| meter.progress()).join().unwrap());

        meter.during(StartStage::Database, || {
            write();
            let first = seen_by_observer().unwrap();
            assert_eq!(first.stage, StartStage::Database);
            assert!(first.bytes >= 10_000, "{first:?}");

            std::thread::scope(|scope| drop(scope.spawn(write)));
            assert!(seen_by_observer().unwrap().bytes < first.bytes + 10_000);
        });
        assert_eq!(meter.progress(), None);
    }
}
