//! Measures what the process uses: processor, memory, descriptors, threads and disk.
//!
//! Two dedicated threads measure once a second: one the process, and one the disk. They are not async tasks,
//! because a stalled disk must not block a thread of the runtime. There are two, because a stalled disk must not
//! stop the measurements of the process either. Both threads end when the last [`Sampler`] is dropped.

use api::cluster::Resources;
use coordinator_node::Node;
use coordinator_node::raft::data_dir::PIECES;
use parking_lot::Mutex;
use procfs::{Current, WithCurrentSystemInfo};
use program::condition::Reason;
use std::collections::VecDeque;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The time between two measurements.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time between two walks through the data directory.
const WALK_INTERVAL: Duration = Duration::from_secs(10);
/// The most files that a walk counts.
const WALK_FILES: usize = 200_000;
/// Measurements over which the wait for a CPU is averaged.
const CPU_WAIT_SAMPLES: usize = 4;

/// The newest measurements. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Sampler {
    samples: Arc<Samples>,
}

#[derive(Debug)]
struct Samples {
    process: Mutex<ProcessSample>,
    disk: Mutex<DiskSample>,
    raft: Mutex<Turns>,
    /// The Raft thread's total wait for a CPU, as read at each of the last measurements, newest first.
    cpu_waits: Mutex<VecDeque<(Instant, Duration)>>,
}

/// One measurement of the process.
#[derive(Debug, Clone, Copy)]
struct ProcessSample {
    at: Instant,
    cpu_seconds: f64,
    cpu_percent: f64,
    memory_bytes: u64,
    memory_total_bytes: u64,
    open_fds: u64,
    max_fds: u64,
    threads: u64,
}

/// One measurement of the disk.
#[derive(Debug, Clone, Copy, Default)]
struct DiskSample {
    free_bytes: u64,
    /// The size of the file system, without the space that is reserved for root.
    usable_bytes: u64,
    data_dir_bytes: u64,
}

/// How many times the Raft thread has gone through its loop, and when that count last changed.
#[derive(Debug, Clone, Copy)]
struct Turns {
    turns: u64,
    changed_at: Instant,
}

impl Sampler {
    /// Measures once, then once a second in the background.
    pub fn start(node: Node, data_dir: PathBuf) -> std::io::Result<Sampler> {
        let process = ProcessSample::first().map_err(|e| std::io::Error::other(format!("/proc: {e}")))?;
        let samples = Arc::new(Samples {
            process: Mutex::new(process),
            cpu_waits: Mutex::default(),
            disk: Mutex::new(DiskSample::measure(node.capacity().fullest_folder(), dir_bytes(&data_dir))),
            raft: Mutex::new(Turns { turns: node.progress().raft_turns, changed_at: Instant::now() }),
        });
        let weak = Arc::downgrade(&samples);
        let node_for_disk = node.clone();

        spawn("sample-process", weak.clone(), move |samples| {
            samples.note_turns(node.progress().raft_turns);
            samples.note_cpu_wait(node.self_check().schedstat.as_deref().and_then(run_delay));
            let last = *samples.process.lock();
            match last.next() {
                Ok(next) => *samples.process.lock() = next,
                Err(error) => {
                    Reason::CannotMeasure.about("process").recur(
                        3 * INTERVAL,
                        format!("the process can't be measured: {error}"),
                        "Check that /proc is mounted and readable.",
                    );
                    if is_out_of_descriptors(&error) {
                        samples.process.lock().mark_descriptors_exhausted();
                    }
                }
            }
        })?;

        // The disk has its own thread, so that a disk that hangs does not stop the samples of the process.
        let mut walked_at = Instant::now();
        spawn("sample-disk", weak, move |samples| {
            let mut data_dir_bytes = samples.disk.lock().data_dir_bytes;
            if walked_at.elapsed() >= WALK_INTERVAL {
                data_dir_bytes = dir_bytes(&data_dir);
                walked_at = Instant::now();
            }
            let sample = DiskSample::measure(node_for_disk.capacity().fullest_folder(), data_dir_bytes);
            *samples.disk.lock() = sample;
        })?;

        Ok(Sampler { samples })
    }

    /// The newest measurements, as `/api/health/resources` shows them.
    pub fn resources(&self) -> Resources {
        resources(*self.samples.process.lock(), *self.samples.disk.lock())
    }

    /// Processor time since the process started, seconds.
    pub fn cpu_seconds(&self) -> f64 {
        self.samples.process.lock().cpu_seconds
    }

    /// Share of the last seconds in which the Raft thread was runnable, but waited for a CPU or was throttled.
    pub fn cpu_wait_percent(&self) -> f64 {
        let waits = self.samples.cpu_waits.lock();
        let Some(&(newest_at, newest_wait)) = waits.front() else { return 0.0 };
        let Some(&(oldest_at, oldest_wait)) = waits.back() else { return 0.0 };
        let waited_ms = newest_wait.saturating_sub(oldest_wait).as_millis() as u64;
        let elapsed_ms = (newest_at - oldest_at).as_millis() as u64;
        percent(waited_ms, elapsed_ms).min(100.0)
    }

    /// How long the Raft thread has not gone through its loop, accurate to a second.
    pub fn raft_still_ms(&self) -> u64 {
        self.samples.raft.lock().changed_at.elapsed().saturating_sub(INTERVAL).as_millis() as u64
    }
}

/// Measures the process now. The disk is left out, because it may be slow to answer.
pub(super) fn process_resources() -> Resources {
    resources(ProcessSample::first().unwrap_or_else(|_| ProcessSample::unknown()), DiskSample::default())
}

fn resources(process: ProcessSample, disk: DiskSample) -> Resources {
    Resources {
        cpu_usage: process.cpu_percent,
        memory_usage: percent(process.memory_bytes, process.memory_total_bytes),
        disk_usage: disk.used_percent(),
        memory_bytes: process.memory_bytes,
        memory_total_bytes: process.memory_total_bytes,
        disk_free_bytes: disk.free_bytes,
        disk_total_bytes: disk.usable_bytes,
        data_dir_bytes: disk.data_dir_bytes,
        open_fds: process.open_fds,
        max_fds: process.max_fds,
        threads: process.threads,
    }
}

impl Samples {
    /// Records the Raft thread's total wait for a CPU. `None` means that it can't be read, and clears the records.
    fn note_cpu_wait(&self, waited: Option<Duration>) {
        let mut waits = self.cpu_waits.lock();
        let Some(waited) = waited else { return waits.clear() };
        waits.push_front((Instant::now(), waited));
        waits.truncate(CPU_WAIT_SAMPLES);
    }

    fn note_turns(&self, turns: u64) {
        let mut last = self.raft.lock();
        if turns != last.turns {
            *last = Turns { turns, changed_at: Instant::now() };
        }
    }
}

/// Runs `sample` once per interval for as long as a handle to the sampler exists.
fn spawn(
    name: &str,
    samples: Weak<Samples>,
    mut sample: impl FnMut(&Samples) + Send + 'static,
) -> std::io::Result<()> {
    let run = move || {
        loop {
            std::thread::sleep(INTERVAL);
            let Some(samples) = samples.upgrade() else { return };
            sample(&samples);
        }
    };
    std::thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}

impl ProcessSample {
    /// Takes the first sample, with the processor use over the process's life so far.
    fn first() -> procfs::ProcResult<Self> {
        let stat = procfs::process::Process::myself()?.stat()?;
        let uptime = procfs::Uptime::current()?.uptime;
        let alive_seconds = (uptime - stat.starttime as f64 / procfs::ticks_per_second() as f64).max(0.01);
        let mut sample = Self::measure()?;
        sample.cpu_percent = sample.cpu_seconds / alive_seconds * 100.0;
        Ok(sample)
    }

    fn unknown() -> Self {
        ProcessSample {
            at: Instant::now(),
            cpu_seconds: 0.0,
            cpu_percent: 0.0,
            memory_bytes: 0,
            memory_total_bytes: 0,
            open_fds: 0,
            max_fds: max_fds(),
            threads: 0,
        }
    }

    /// Takes the next sample, with the processor use since `self`.
    fn next(&self) -> procfs::ProcResult<Self> {
        let mut sample = Self::measure()?;
        let interval = sample.at.duration_since(self.at).as_secs_f64().max(0.001);
        sample.cpu_percent = (sample.cpu_seconds - self.cpu_seconds).max(0.0) / interval * 100.0;
        Ok(sample)
    }

    /// Records that no descriptor is left, not even one to count them with.
    fn mark_descriptors_exhausted(&mut self) {
        self.max_fds = max_fds();
        self.open_fds = self.max_fds;
    }

    fn measure() -> procfs::ProcResult<Self> {
        let process = procfs::process::Process::myself()?;
        let stat = process.stat()?;
        Ok(ProcessSample {
            at: Instant::now(),
            cpu_seconds: (stat.utime + stat.stime) as f64 / procfs::ticks_per_second() as f64,
            cpu_percent: 0.0,
            memory_bytes: stat.rss_bytes().get(),
            memory_total_bytes: program::machine::memory_bytes().unwrap_or_default(),
            open_fds: process.fd_count()? as u64,
            max_fds: max_fds(),
            threads: stat.num_threads.max(0) as u64,
        })
    }
}

/// How long a thread has waited for a CPU in all: the second field of its `schedstat`. `None` once the thread has
/// ended.
fn run_delay(schedstat: &std::fs::File) -> Option<Duration> {
    let mut line = [0; 96];
    let length = schedstat.read_at(&mut line, 0).ok()?;
    std::str::from_utf8(&line[..length]).ok()?.split(' ').nth(1)?.parse().ok().map(Duration::from_nanos)
}

fn max_fds() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX)
}

fn is_out_of_descriptors(error: &procfs::ProcError) -> bool {
    let none_left = rustix::io::Errno::MFILE.raw_os_error();
    matches!(error, procfs::ProcError::Io(error, _) if error.raw_os_error() == Some(none_left))
}

impl DiskSample {
    /// Measures the file system at `path`. Its sizes are zero if they can't be read.
    fn measure(path: &Path, data_dir_bytes: u64) -> Self {
        match rustix::fs::statvfs(path) {
            Ok(stat) => DiskSample {
                free_bytes: stat.f_bavail * stat.f_frsize,
                // As df counts: what is reserved for root is neither used nor free.
                usable_bytes: (stat.f_blocks - stat.f_bfree + stat.f_bavail) * stat.f_frsize,
                data_dir_bytes,
            },
            Err(error) => {
                Reason::CannotMeasure.about(path.display()).recur(
                    3 * INTERVAL,
                    format!("the file system of {} can't be measured: {error}", path.display()),
                    "Check its mount and its permissions.",
                );
                DiskSample { data_dir_bytes, ..DiskSample::default() }
            }
        }
    }

    fn used_percent(&self) -> f64 {
        percent(self.usable_bytes.saturating_sub(self.free_bytes), self.usable_bytes)
    }
}

fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 * 100.0 }
}

/// The total size of the files under `path`. Files that are deleted during the walk are skipped.
///
/// The piece cache is left out: its size is reported separately, and its many files would use up [`WALK_FILES`].
fn dir_bytes(path: &Path) -> u64 {
    let piece_cache = path.join(PIECES);
    let mut folders = vec![path.to_owned()];
    let mut bytes = 0;
    let mut files = 0;

    while let Some(folder) = folders.pop() {
        let Ok(entries) = std::fs::read_dir(&folder) else { continue };
        for entry in entries.flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            files += 1;
            if files > WALK_FILES {
                return bytes;
            }
            if !metadata.is_dir() {
                bytes += metadata.len();
            } else if entry.path() != piece_cache {
                folders.push(entry.path());
            }
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_of_the_disk_is_that_of_its_bytes() {
        let disk = DiskSample::measure(Path::new("/"), 0);
        let of_bytes = 100.0 - percent(disk.free_bytes, disk.usable_bytes);
        assert!((disk.used_percent() - of_bytes).abs() < 0.001 && disk.usable_bytes > 0, "{disk:?}");
        let stat = rustix::fs::statvfs("/").unwrap();
        assert!(disk.usable_bytes <= stat.f_blocks * stat.f_frsize, "{disk:?}");
    }

    #[test]
    fn what_the_process_uses_is_measured() {
        let first = ProcessSample::first().unwrap();
        assert!(first.memory_bytes > 1 << 20 && first.memory_total_bytes > first.memory_bytes, "{first:?}");
        assert!(first.open_fds >= 3 && first.threads >= 1 && first.max_fds >= first.open_fds, "{first:?}");
        // A busy process must show: burn until the kernel has counted some ticks.
        let deadline = Instant::now() + Duration::from_secs(20);
        let mut sum = 0u64;
        loop {
            for i in 0..5_000_000u64 {
                sum = std::hint::black_box(sum.wrapping_mul(31).wrapping_add(i));
            }
            let next = first.next().unwrap();
            if next.cpu_percent > 1.0 && next.cpu_seconds > first.cpu_seconds {
                break;
            }
            assert!(Instant::now() < deadline, "no processor time was counted: {next:?}");
        }
    }

    /// Each test has its own process: only this one runs out of descriptors.
    #[test]
    fn a_process_without_a_free_descriptor_says_so() {
        let mut sample = ProcessSample::first().unwrap();
        let (before, limit) = (sample.open_fds, rustix::process::Resource::Nofile);
        let old = rustix::process::getrlimit(limit);
        rustix::process::setrlimit(limit, rustix::process::Rlimit { current: Some(3), ..old }).unwrap();
        let error = sample.next().unwrap_err();
        assert!(is_out_of_descriptors(&error), "{error}");
        sample.mark_descriptors_exhausted();
        rustix::process::setrlimit(limit, old).unwrap();
        assert_eq!((sample.open_fds, sample.max_fds), (3, 3), "{before} before");
    }

    #[test]
    fn the_disk_is_measured() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("deep")).unwrap();
        std::fs::write(folder.path().join("deep/file"), [0; 1000]).unwrap();
        std::fs::write(folder.path().join("file"), [0; 500]).unwrap();
        std::fs::create_dir(folder.path().join(PIECES)).unwrap();
        std::fs::write(folder.path().join(PIECES).join("piece"), [0; 200]).unwrap();
        assert_eq!(dir_bytes(folder.path()), 1500);
        let sample = DiskSample::measure(folder.path(), 1500);
        assert!(sample.usable_bytes > 0 && sample.free_bytes <= sample.usable_bytes, "{sample:?}");
        assert!((0.0..=100.0).contains(&sample.used_percent()), "{sample:?}");
    }

    #[test]
    fn a_file_system_that_cant_be_asked_has_no_invented_size() {
        let sample = DiskSample::measure(Path::new("/nonexistent/folder"), 0);
        assert_eq!((sample.usable_bytes, sample.free_bytes), (0, 0));
    }
}
