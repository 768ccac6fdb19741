//! Room on the disk and in memory: what a node does before it runs out of either.
//!
//! A disk that fills up in the middle of a write leaves a partly written file. So the node stops accepting clients'
//! writes while it still has room for what a member must write: its vote, the entries that others committed, leases
//! and clean-ups.
//!
//! The config sets two limits. The *reserve* is a number of bytes that must stay free, and the *floor* is the highest
//! percentage of the disk that may be used. A disk with 16 reserves free has *plenty* of room, and the floor does not
//! apply to it. The fullest of the node's *volumes* (the file systems that it writes to) decides the level:
//!
//! | level | when | this node |
//! |---|---|---|
//! | open | | takes everything |
//! | read-only | less than the reserve is free, or the floor is reached without plenty of room | refuses what makes the log grow (503 `disk_full`), serves reads; a leader hands over to a member with room |
//! | closed | the ballast is gone, and little is left | appends no entries of a leader either; it falls behind, and catches up later |
//!
//! The *ballast* is a file as large as the reserve. The node deletes the ballast when the disk is nearly full, so
//! that essential writes still succeed, and creates it again when there is room. If `raft` or `snapshots` is a
//! separate volume, that volume has its own level and ballast. Only the log's volume can close the node.
//!
//! Memory has one limit, `max_memory_mb`. A node that is *over* the limit refuses commands that add tasks, runs or
//! workers. A node is *short* of memory if it is near the limit, or was recently over it. Such a node does not take
//! over from a leader that hands over for lack of memory.
//!
//! Invariant: the log writer calls [`Capacity::wait_to_write`] before each batch, so that the log engine never meets
//! a full disk that was foreseeable. If there is no room at all, the writer waits instead of ending the process. The
//! wait shows as a stalled log.

use crate::error::NodeError;
use crate::raft::data_dir::VOLUMES;
use api::service::{Obstacle, Reason};
use coordinator_config::Config;
use coordinator_core::command::{Command, KeyedWrite};
use parking_lot::Mutex;
use program::condition;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// How often disk and memory are measured.
const MEASURE_EVERY: Duration = Duration::from_millis(250);
/// How often a writer that waits for disk space checks again.
const WAIT_STEP: Duration = Duration::from_millis(50);
/// What the log engine may need beyond a batch's own bytes: a file's header, padding.
const WRITE_MARGIN_BYTES: u64 = 128 * 1024;
/// How many percentage points the used space must fall below the floor before writes are accepted again.
const HYSTERESIS_PERCENT: f64 = 2.0;
/// Free space of this many reserves counts as plenty. A disk with that much room accepts writes even if its used
/// percentage is above the limit `floor_percent`.
const PLENTY_IN_RESERVES: u64 = 16;
/// The largest ballast that is created.
const MOST_BALLAST_BYTES: u64 = 256 * 1024 * 1024;
/// The smallest ballast that is worth creating.
const LEAST_BALLAST_BYTES: u64 = 256 * 1024;
/// The shortest time between two attempts to give memory back to the system.
const TRIM_EVERY: Duration = Duration::from_secs(5);
/// How long a node counts as short of memory after it was over its limit. A node's memory use drops once it stops
/// leading. Without this delay it would get leadership straight back, and go over its limit again.
const SHORT_AFTER_OVER: Duration = Duration::from_secs(60);

/// Makes the program's own allocator return unused memory to the system.
pub static TRIM_ALLOCATOR: OnceLock<fn()> = OnceLock::new();

/// How much room the disk has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskLevel {
    Open,
    /// The reserve or the floor is reached, so the node refuses clients' writes.
    ReadOnly,
    /// Almost no space is left, so the node also refuses a leader's entries.
    Closed,
}

impl DiskLevel {
    const ALL: [DiskLevel; 3] = [DiskLevel::Open, DiskLevel::ReadOnly, DiskLevel::Closed];
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CapacityLimits {
    /// Used space at which writes are refused, percent.
    pub floor_percent: f64,
    /// Free space at which writes are refused; also the ballast's size.
    pub reserve_bytes: u64,
    /// Resident memory above which new tasks, runs and workers are refused.
    pub max_memory_bytes: u64,
}

impl CapacityLimits {
    /// The limits that the config sets.
    pub fn of(config: &Config) -> CapacityLimits {
        CapacityLimits { max_memory_bytes: config.memory_limit_bytes(), ..CapacityLimits::of_disk(config) }
    }

    /// Only the limits of the disk. Memory is left unlimited, because its limit may have to be read from the cgroup's
    /// files.
    pub fn of_disk(config: &Config) -> CapacityLimits {
        CapacityLimits {
            floor_percent: config.disk_floor_percent as f64,
            reserve_bytes: config.disk_reserve_mb.saturating_mul(1 << 20),
            max_memory_bytes: u64::MAX,
        }
    }

    /// Returns the free bytes on the file system of `path`, and how many bytes must stay free so that the node keeps
    /// accepting tasks. Code that writes large files checks this.
    pub fn headroom(&self, path: &Path) -> Option<(u64, u64)> {
        let space = DiskSpace::measure(path)?;
        let reserve = self.reserve_on(space);

        // The node turns read-only when the free space falls to what the floor leaves. But at least the reserve must
        // stay free, and plenty is always enough.
        let free_at_floor = (space.usable_bytes as f64 * (1.0 - self.floor_percent / 100.0)) as u64;
        let read_only_below = free_at_floor.clamp(reserve, reserve * PLENTY_IN_RESERVES);

        let margin = reserve / 2;
        Some((space.free_bytes, read_only_below + margin))
    }

    /// The reserve that applies to this disk, in bytes. It is at most a tenth of the disk, because a small disk would
    /// otherwise be read-only even when it is empty.
    fn reserve_on(&self, space: DiskSpace) -> u64 {
        self.reserve_bytes.min(space.usable_bytes / 10)
    }
}

/// The size and the free space of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    pub free_bytes: u64,
    /// The used bytes plus the bytes that are free for an unprivileged process.
    pub usable_bytes: u64,
}

impl DiskSpace {
    fn measure(path: &Path) -> Option<DiskSpace> {
        let stat = rustix::fs::statvfs(path).ok()?;
        Some(DiskSpace {
            free_bytes: stat.f_bavail * stat.f_frsize,
            usable_bytes: (stat.f_blocks - stat.f_bfree + stat.f_bavail) * stat.f_frsize,
        })
    }

    fn used_percent(&self) -> f64 {
        let used = self.usable_bytes.saturating_sub(self.free_bytes);
        if self.usable_bytes == 0 { 0.0 } else { used as f64 / self.usable_bytes as f64 * 100.0 }
    }
}

/// What is to be done about the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DiskDecision {
    level: DiskLevel,
    /// Whether the ballast should be there.
    ballast: bool,
}

/// PURE. Decides a volume's level, and whether it should have a ballast.
/// `ballast_bytes` is the size of the current ballast, or 0 if there is none.
fn decide_disk(
    limits: &CapacityLimits,
    space: DiskSpace,
    current_level: DiskLevel,
    ballast_bytes: u64,
) -> DiskDecision {
    let reserve = limits.reserve_on(space);
    let wants_ballast = if ballast_bytes > 0 {
        // An existing ballast stays until the disk is nearly full.
        space.free_bytes >= reserve / 4
    } else {
        // A new ballast takes one reserve, and must not make the node read-only. So it must leave another reserve
        // free, plus a margin.
        space.free_bytes >= 2 * reserve + reserve / 2
    };

    // A ballast that is about to be deleted counts as free space.
    let soon_free = if wants_ballast { space.free_bytes } else { space.free_bytes + ballast_bytes };
    let is_almost_full = soon_free < reserve / 8;
    let stays_read_only = current_level != DiskLevel::Open && !has_room_to_reopen(limits, space);

    let level = if is_almost_full {
        DiskLevel::Closed
    } else if has_reached_limit(limits, space) || stays_read_only {
        DiskLevel::ReadOnly
    } else {
        DiskLevel::Open
    };
    DiskDecision { level, ballast: wants_ballast }
}

/// PURE. Whether the disk has reached the reserve or the floor. A few percent of a large disk are still a lot of room,
/// so the floor does not count while plenty is free.
fn has_reached_limit(limits: &CapacityLimits, space: DiskSpace) -> bool {
    let reserve = limits.reserve_on(space);
    let has_plenty = space.free_bytes >= reserve.saturating_mul(PLENTY_IN_RESERVES);
    let has_reached_floor = space.used_percent() >= limits.floor_percent;
    space.free_bytes < reserve || (has_reached_floor && !has_plenty)
}

/// PURE. Whether a volume that is not open may open again. The volume must be clear of each limit of
/// `has_reached_limit` by a margin, so that the level does not flap.
fn has_room_to_reopen(limits: &CapacityLimits, space: DiskSpace) -> bool {
    let reserve = limits.reserve_on(space);
    let is_clear_of_reserve = space.free_bytes >= reserve + reserve / 4;
    let is_clear_of_floor = space.used_percent() < limits.floor_percent - HYSTERESIS_PERCENT;
    let has_more_than_plenty = space.free_bytes >= reserve.saturating_mul(PLENTY_IN_RESERVES + 4);
    is_clear_of_reserve && (is_clear_of_floor || has_more_than_plenty)
}

/// One file system that the node writes to.
#[derive(Debug)]
struct Volume {
    folder: PathBuf,
    /// A [`DiskLevel`], as its number.
    level: AtomicU8,
    free_bytes: AtomicU64,
    /// The size of the ballast file, or 0 if there is none.
    ballast_bytes: AtomicU64,
}

impl Volume {
    fn new(folder: PathBuf) -> Volume {
        let existing_ballast_bytes = std::fs::metadata(folder.join("ballast")).map_or(0, |found| found.len());
        Volume {
            folder,
            level: AtomicU8::new(DiskLevel::Open as u8),
            free_bytes: AtomicU64::new(u64::MAX),
            ballast_bytes: AtomicU64::new(existing_ballast_bytes),
        }
    }

    fn ballast_path(&self) -> PathBuf {
        self.folder.join("ballast")
    }

    fn level(&self) -> DiskLevel {
        DiskLevel::ALL[usize::from(self.level.load(Ordering::Relaxed)).min(2)]
    }

    /// Deletes the ballast file. Returns true if a ballast was deleted.
    fn remove_ballast(&self) -> bool {
        let bytes = self.ballast_bytes.swap(0, Ordering::Relaxed);
        if bytes == 0 {
            return false;
        }
        match std::fs::remove_file(self.ballast_path()) {
            Ok(()) => {
                program::passing!(
                    warn,
                    bytes,
                    "the disk is nearly full; removed the ballast file so that the log can still be written"
                );
                true
            }
            Err(error) => {
                program::passing!(error, %error, path = %self.ballast_path().display(), "can't remove the ballast file");
                false
            }
        }
    }

    /// Measures the file system, updates the level, and deletes or creates the ballast.
    fn measure_disk(&self, limits: &CapacityLimits, may_create_ballast: bool) {
        // If the file system can't be measured, keep the level. The resource sampler reports that failure.
        let Some(space) = DiskSpace::measure(&self.folder) else { return };
        let before = self.level();
        let ballast_bytes = self.ballast_bytes.load(Ordering::Relaxed);
        let decision = decide_disk(limits, space, before, ballast_bytes);
        self.free_bytes.store(space.free_bytes, Ordering::Relaxed);
        self.level.store(decision.level as u8, Ordering::Relaxed);

        let has_ballast = ballast_bytes > 0;
        if has_ballast && !decision.ballast {
            self.remove_ballast();
        } else if !has_ballast && decision.ballast && may_create_ballast {
            self.create_ballast(limits, space);
        }

        let free_mb = space.free_bytes >> 20;
        let used = format!("{:.1} %", space.used_percent());
        match (before, decision.level) {
            (old, new) if old == new => {}
            (_, DiskLevel::Open) => {
                condition::forget_failures_in(api::condition::Area::Host);
                tracing::info!(free_mb, used, "free disk space is above the limit again; writes are accepted")
            }
            (_, level) => program::passing!(error, free_mb, used, ?level, folder = %self.folder.display(),
                "free disk space is below the limit; the node is read-only until space is freed"),
        }
    }

    /// Creates the ballast file by preallocating its blocks, or by writing zeros if the file system can't
    /// preallocate.
    fn create_ballast(&self, limits: &CapacityLimits, space: DiskSpace) {
        let bytes = limits.reserve_on(space).min(MOST_BALLAST_BYTES);
        if bytes < LEAST_BALLAST_BYTES {
            return;
        }
        let path = self.ballast_path();
        let fill = || -> std::io::Result<()> {
            let mut file = File::create(&path)?;
            match rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes) {
                Ok(()) => return file.sync_all(),
                Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {}
                Err(error) => return Err(error.into()),
            }

            let zeros = vec![0u8; 1 << 20];
            let mut left = bytes;
            while left > 0 {
                let step = left.min(zeros.len() as u64);
                file.write_all(&zeros[..step as usize])?;
                left -= step;
            }
            file.sync_all()
        };

        match fill() {
            Ok(()) => self.ballast_bytes.store(bytes, Ordering::Relaxed),
            Err(error) => {
                let message = format!("can't create the ballast file {}: {error}", path.display());
                condition::Reason::CannotTidy.about("ballast").recur(
                    8 * MEASURE_EVERY,
                    message,
                    "Fix what the error names.",
                );
                // Delete the partial file, which would only waste space.
                let _ = std::fs::remove_file(&path);
            }
        }
    }
}

/// The measured disk space and memory of the node, and their limits.
#[derive(Debug)]
pub struct Capacity {
    /// The data directory's file system first, then those of `raft` and `snapshots` if they differ.
    volumes: Vec<Volume>,
    /// The index in `volumes` of the file system that holds the log.
    log_volume: usize,
    limits: Mutex<CapacityLimits>,
    memory_bytes: AtomicU64,
    memory_over: AtomicBool,
    /// When memory was last over the limit, and what the limit was.
    last_over: Mutex<Option<(Instant, u64)>>,
    /// True if so many voters have full disks that nothing more could be committed.
    cluster_full: AtomicBool,
    /// Held while the volumes are measured or the ballast is removed.
    measuring: Mutex<()>,
}

impl Capacity {
    fn new(data_dir: &Path, limits: CapacityLimits) -> Capacity {
        let device = |folder: &Path| folder.metadata().ok().map(|found| found.dev());
        let index_of = |volumes: &[Volume], folder: &Path| {
            volumes.iter().position(|volume| device(&volume.folder) == device(folder))
        };
        let mut volumes = vec![Volume::new(data_dir.to_owned())];
        for folder in VOLUMES.map(|name| data_dir.join(name)) {
            if folder.is_dir() && index_of(&volumes, &folder).is_none() {
                volumes.push(Volume::new(folder));
            }
        }
        let capacity = Capacity {
            log_volume: index_of(&volumes, &data_dir.join("raft")).unwrap_or(0),
            volumes,
            limits: Mutex::new(limits),
            memory_bytes: AtomicU64::new(0),
            memory_over: AtomicBool::new(false),
            last_over: Mutex::new(None),
            cluster_full: AtomicBool::new(false),
            measuring: Mutex::new(()),
        };
        let may_create_ballast = false;
        capacity.measure_disk(may_create_ballast);
        capacity
    }

    /// Measures the disk once. A background thread then measures disk and memory until the last `Arc` is dropped.
    pub fn start(data_dir: &Path, limits: CapacityLimits) -> Arc<Capacity> {
        let capacity = Arc::new(Capacity::new(data_dir, limits));
        let weak = Arc::downgrade(&capacity);
        let watch = move || {
            let mut trimmed_at = None;
            loop {
                std::thread::sleep(MEASURE_EVERY);
                let Some(capacity) = weak.upgrade() else { return };
                let may_create_ballast = true;
                capacity.measure_disk(may_create_ballast);
                capacity.measure_memory(&mut trimmed_at);
            }
        };
        if let Err(error) = std::thread::Builder::new().name("capacity".into()).spawn(watch) {
            let message = format!("can't start the thread that watches disk and memory: {error}");
            condition::Reason::Impaired
                .about("capacity")
                .raise(message, "Raise the limit of threads, and restart.");
        }
        capacity
    }

    pub fn set_limits(&self, limits: CapacityLimits) {
        *self.limits.lock() = limits;
    }

    fn log_volume(&self) -> &Volume {
        &self.volumes[self.log_volume]
    }

    /// The volume that is nearest to stopping writes: the one with the worst level, and among those the one with the
    /// least free space.
    fn fullest(&self) -> &Volume {
        let room =
            |volume: &&Volume| (std::cmp::Reverse(volume.level()), volume.free_bytes.load(Ordering::Relaxed));
        self.volumes.iter().min_by_key(room).unwrap_or(self.log_volume())
    }

    /// A folder on the file system that is nearest to stopping writes.
    pub fn fullest_folder(&self) -> &Path {
        &self.fullest().folder
    }

    /// The node's level. Any volume can make the node read-only, but only the log's volume can close it.
    pub fn disk(&self) -> DiskLevel {
        let log_level = self.log_volume().level();
        let fullest_level = self.fullest().level();
        if log_level == DiskLevel::Closed {
            DiskLevel::Closed
        } else if log_level == DiskLevel::Open && fullest_level == DiskLevel::Open {
            DiskLevel::Open
        } else {
            DiskLevel::ReadOnly
        }
    }

    /// Whether resident memory was over its limit at the last measurement.
    pub fn memory_over(&self) -> bool {
        self.memory_over.load(Ordering::Relaxed)
    }

    /// On the leader: records whether so many voters have full disks that no write could be committed.
    pub fn set_cluster_full(&self, full: bool) {
        if self.cluster_full.swap(full, Ordering::Relaxed) != full {
            if full {
                program::diagnosed!(
                    "disk_full",
                    error,
                    "a majority of the voters have full disks; writes are refused"
                );
            } else {
                tracing::info!("a majority of the voters have free disk space again; writes are accepted");
            }
        }
    }

    /// Whether the node has too little memory to take over from a leader that is over its limit. That is so if the
    /// node uses more than 90 % of its own limit, or if it was over that limit recently and the limit has not been
    /// raised since.
    pub fn memory_short(&self) -> bool {
        let limit = self.limits.lock().max_memory_bytes;
        let is_near_limit = self.memory_bytes.load(Ordering::Relaxed) > limit - limit / 10;
        if is_near_limit {
            return true;
        }

        let last_over = *self.last_over.lock();
        last_over.is_some_and(|(at, old_limit)| limit <= old_limit && at.elapsed() < SHORT_AFTER_OVER)
    }

    /// Whether a leader should hand over for lack of memory.
    ///
    /// Being over the limit is not enough. When the limit is raised, `memory_short` turns false at once, but
    /// `memory_over` stays true until the next measurement. In between, a node would both offer to lead and hand over
    /// as soon as it led, so leadership would go round in a circle.
    pub fn memory_needs_relief(&self) -> bool {
        self.memory_over() && self.memory_short()
    }

    /// The reason to refuse work, with the measured use, if memory is over its limit.
    pub fn memory_obstacle(&self) -> Option<Obstacle> {
        self.memory_over().then(|| {
            let used_mb = self.memory_bytes.load(Ordering::Relaxed) >> 20;
            Reason::Memory.because(format!("{used_mb} of {} MiB", self.limits.lock().max_memory_bytes >> 20))
        })
    }

    /// The reason to refuse work, with the measured free space, if one of this node's disks is full.
    pub fn disk_obstacle(&self) -> Option<Obstacle> {
        let volume = self.fullest();
        (volume.level() != DiskLevel::Open).then(|| {
            Reason::DiskFull.because(format!(
                "{} MiB are free under {}, which is too little to write safely",
                volume.free_bytes.load(Ordering::Relaxed) >> 20,
                volume.folder.display()
            ))
        })
    }

    /// On the leader: whether the disks of too many voters are full.
    pub fn majority_obstacle(&self) -> Option<Obstacle> {
        let why = "free disk space is below the limit on a majority of the voters";
        self.cluster_full.load(Ordering::Relaxed).then(|| Reason::MajorityDiskFull.because(why))
    }

    /// Whether there is room for this command.
    pub fn admit(&self, command: &Command) -> Result<(), NodeError> {
        if grows_the_log(command)
            && let Some(full) = self.disk_obstacle().or_else(|| self.majority_obstacle())
        {
            return Err(NodeError::DiskFull { why: full.detail });
        }
        if self.memory_over() && grows_memory(command) {
            return Err(NodeError::OutOfMemory {
                used_mb: self.memory_bytes.load(Ordering::Relaxed) >> 20,
                limit_mb: self.limits.lock().max_memory_bytes >> 20,
            });
        }
        Ok(())
    }

    /// Fails unless the data directory has room for a temporary file of `bytes` in addition to the reserve. A
    /// client's request must not fill the disk, because that would stop the log.
    pub fn admit_copy(&self, bytes: u64) -> Result<(), NodeError> {
        let limits = *self.limits.lock();
        let data_dir = &self.volumes[0];
        let Some(space) = DiskSpace::measure(&data_dir.folder) else { return Ok(()) };
        let needed = bytes.saturating_add(limits.reserve_on(space));
        if data_dir.level() == DiskLevel::Open && space.free_bytes >= needed {
            return Ok(());
        }

        let free_mb = space.free_bytes >> 20;
        let needed_mb = needed >> 20;
        let folder = data_dir.folder.display();
        let why = format!(
            "this needs up to {needed_mb} MiB under {folder} for a while, and {free_mb} MiB are free"
        );
        Err(NodeError::DiskFull { why })
    }

    /// Returns when there is room for `bytes` of log. If there is too little room, deletes the ballast. If that is
    /// not enough, waits until space is freed.
    pub fn wait_to_write(&self, bytes: u64) {
        let mut since: Option<Instant> = None;
        let volume = self.log_volume();
        loop {
            let Some(space) = DiskSpace::measure(&volume.folder) else { return };
            if space.free_bytes >= bytes + WRITE_MARGIN_BYTES {
                if let Some(since) = since {
                    let waited_ms = since.elapsed().as_millis() as u64;
                    tracing::info!(waited_ms, "there is enough disk space for the log again");
                }
                return;
            }
            if self.drop_ballast() {
                continue;
            }
            if since.is_none() {
                since = Some(Instant::now());
                volume.level.store(DiskLevel::Closed as u8, Ordering::Relaxed);
                program::passing!(error, bytes, free_bytes = space.free_bytes, folder = %volume.folder.display(),
                    "not enough disk space to write the log; waiting. Free space on this file system");
            }
            std::thread::sleep(WAIT_STEP);
        }
    }

    /// Deletes the ballast of the log's volume, for a write that lacks room. Returns true if a ballast was deleted.
    pub fn drop_ballast(&self) -> bool {
        let _measuring = self.measuring.lock();
        self.log_volume().remove_ballast()
    }

    fn measure_disk(&self, may_create_ballast: bool) {
        let _measuring = self.measuring.lock();
        let limits = *self.limits.lock();
        self.volumes.iter().for_each(|volume| volume.measure_disk(&limits, may_create_ballast));
    }

    /// Measures resident memory and updates `memory_over`. `trimmed_at` is when memory was last given back to the
    /// system.
    fn measure_memory(&self, trimmed_at: &mut Option<Instant>) {
        let Some(mut bytes) = resident_bytes() else { return };
        let limit = self.limits.lock().max_memory_bytes;
        if bytes > limit && trimmed_at.is_none_or(|at| at.elapsed() >= TRIM_EVERY) {
            *trimmed_at = Some(Instant::now());
            give_memory_back();
            bytes = resident_bytes().unwrap_or(bytes);
        }
        self.memory_bytes.store(bytes, Ordering::Relaxed);

        // Once over the limit, memory has to fall 5 % below it, so that the state does not flap.
        let was_over = self.memory_over();
        let over = if was_over { bytes > limit - limit / 20 } else { bytes > limit };
        if over {
            *self.last_over.lock() = Some((Instant::now(), limit));
        }

        if over != was_over {
            self.memory_over.store(over, Ordering::Relaxed);
            let used_mb = bytes >> 20;
            let limit_mb = limit >> 20;
            if over {
                program::diagnosed!(
                    "memory",
                    error,
                    used_mb,
                    limit_mb,
                    "the process uses more than `max_memory_mb`; new tasks are refused"
                );
            } else {
                tracing::info!(used_mb, limit_mb, "memory is below its limit again; new tasks are accepted");
            }
        }
    }
}

/// PURE. Whether a full disk refuses this command. The exempt commands are small, and either keep the cluster working
/// or make room.
pub(crate) fn grows_the_log(command: &Command) -> bool {
    match command {
        Command::Submit { .. }
        | Command::Retry { .. }
        | Command::RetryMany { .. }
        | Command::Keyed { .. }
        | Command::RegisterWorker { .. }
        | Command::Assign { .. }
        | Command::Delivered { .. }
        | Command::StartRun { .. }
        | Command::Complete { .. } => true,
        Command::Cancel { .. }
        | Command::AttendRun { .. }
        | Command::EndRun { .. }
        | Command::DrainWorker { .. }
        | Command::Expire { .. }
        | Command::WorkerLost { .. }
        | Command::Maintenance { .. }
        | Command::Checkpoint
        | Command::Evict { .. }
        | Command::NamedLease { .. }
        | Command::ChangeHolds { .. }
        | Command::RevokeToken { .. }
        | Command::ChangeSettings { .. }
        | Command::RaiseVersion { .. } => false,
    }
}

/// PURE. Commands that make the machine larger.
fn grows_memory(command: &Command) -> bool {
    match command {
        Command::Submit { .. } | Command::RegisterWorker { .. } | Command::StartRun { .. } => true,
        Command::Keyed { write, .. } => matches!(write, KeyedWrite::Submit { .. }),
        _ => false,
    }
}

/// Resident memory of this process.
fn resident_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = text.split_ascii_whitespace().nth(1)?.parse().ok()?;
    Some(pages * procfs::page_size())
}

/// Makes the allocator return unused memory to the system.
pub fn give_memory_back() {
    if let Some(trim) = TRIM_ALLOCATOR.get() {
        trim();
    }
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: malloc_trim takes a number and touches only the allocator's own data.
    #[allow(unsafe_code)]
    unsafe {
        libc::malloc_trim(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn limits() -> CapacityLimits {
        CapacityLimits { floor_percent: 95.0, reserve_bytes: 64 * MIB, max_memory_bytes: 1 << 30 }
    }

    fn space(free_mib: u64, usable_mib: u64) -> DiskSpace {
        DiskSpace { free_bytes: free_mib * MIB, usable_bytes: usable_mib * MIB }
    }

    fn level(free_mib: u64, now: DiskLevel) -> DiskLevel {
        decide_disk(&limits(), space(free_mib, 1000), now, 64 * MIB).level
    }

    #[test]
    fn the_floor_is_a_share_or_a_reserve_whichever_comes_first() {
        assert_eq!(level(100, DiskLevel::Open), DiskLevel::Open);
        assert_eq!(level(63, DiskLevel::Open), DiskLevel::ReadOnly, "below the reserve");
        let mid = |free| decide_disk(&limits(), space(free, 10_000), DiskLevel::Open, 64 * MIB).level;
        assert_eq!((mid(501), mid(499)), (DiskLevel::Open, DiskLevel::ReadOnly), "95 % are used");
        let large = |free| decide_disk(&limits(), space(free, 1_000_000), DiskLevel::Open, 64 * MIB).level;
        assert_eq!(
            (large(1025), large(1023)),
            (DiskLevel::Open, DiskLevel::ReadOnly),
            "16 reserves are plenty"
        );
    }

    #[test]
    fn it_comes_back_only_with_some_room_to_spare() {
        assert_eq!(level(70, DiskLevel::ReadOnly), DiskLevel::ReadOnly);
        assert_eq!(level(79, DiskLevel::ReadOnly), DiskLevel::ReadOnly);
        assert_eq!(level(81, DiskLevel::ReadOnly), DiskLevel::Open);
        assert_eq!(level(81, DiskLevel::Closed), DiskLevel::Open);
    }

    #[test]
    fn the_ballast_goes_before_the_log_is_closed_and_comes_back_late() {
        let verdict =
            |free, ballast| decide_disk(&limits(), space(free, 1000), DiskLevel::ReadOnly, ballast * MIB);
        assert!(verdict(16, 64).ballast);
        // Given up, it leaves room: the log is not closed.
        assert_eq!(verdict(1, 64), DiskDecision { level: DiskLevel::ReadOnly, ballast: false });
        assert_eq!(verdict(1, 0).level, DiskLevel::Closed);
        assert_eq!(verdict(8, 0).level, DiskLevel::ReadOnly);
        // Made again too early, it would make the node read-only at once.
        assert!(!verdict(150, 0).ballast);
        assert!(verdict(161, 0).ballast);
    }

    #[test]
    fn a_small_disk_has_a_small_reserve() {
        let small = |free| decide_disk(&limits(), space(free, 50), DiskLevel::Open, 0);
        assert_eq!((small(6).level, small(4).level), (DiskLevel::Open, DiskLevel::ReadOnly));
        assert!(small(40).ballast);
    }

    #[test]
    fn what_keeps_the_cluster_or_makes_room_is_taken_on_a_full_disk() {
        let folder = tempfile::tempdir().unwrap();
        let none = CapacityLimits { floor_percent: 0.0, reserve_bytes: u64::MAX, ..limits() };
        let capacity = Capacity::new(folder.path(), none);
        assert_ne!(capacity.disk(), DiskLevel::Open);
        let refused = capacity.admit(&Command::Submit { tasks: Vec::new() }).unwrap_err();
        assert!(matches!(refused, NodeError::DiskFull { .. }), "{refused}");
        for taken in [
            Command::Evict { before_log_ms: 0, limit: 1 },
            Command::NamedLease { name: "n".into(), holder: "h".into(), ttl_ms: 1 },
            Command::WorkerLost { worker_id: "w".into(), instance: None },
        ] {
            assert_eq!(capacity.admit(&taken), Ok(()), "{}", taken.name());
        }
    }

    #[test]
    fn the_ballast_is_really_on_the_disk_and_can_be_given_up() {
        let folder = tempfile::tempdir().unwrap();
        let limits = CapacityLimits { floor_percent: 100.0, reserve_bytes: MIB, ..limits() };
        let capacity = Capacity::new(folder.path(), limits);
        capacity.measure_disk(true);
        let path = folder.path().join("ballast");
        assert_eq!(std::fs::metadata(&path).unwrap().len(), MIB);
        assert!(capacity.drop_ballast() && !path.exists());
        assert!(!capacity.drop_ballast(), "once");
    }

    #[test]
    fn memory_beyond_its_bound_refuses_what_grows_and_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        let capacity = Capacity::new(folder.path(), CapacityLimits { max_memory_bytes: MIB, ..limits() });
        capacity.measure_memory(&mut None);
        assert!(capacity.memory_over(), "this test uses more than a MiB");
        let refused = capacity.admit(&Command::Submit { tasks: Vec::new() }).unwrap_err();
        assert!(matches!(refused, NodeError::OutOfMemory { limit_mb: 1, .. }), "{refused}");
        assert_eq!(capacity.admit(&Command::Cancel { task_id: "t".into() }), Ok(()));
    }

    #[test]
    fn a_raised_memory_limit_ends_handovers_before_the_next_measurement() {
        let folder = tempfile::tempdir().unwrap();
        let capacity = Capacity::new(folder.path(), CapacityLimits { max_memory_bytes: MIB, ..limits() });
        capacity.measure_memory(&mut None);
        assert!(capacity.memory_needs_relief() && capacity.memory_short());
        capacity.limits.lock().max_memory_bytes = 1 << 40;
        assert!(!capacity.memory_needs_relief() && !capacity.memory_short());
    }
}
