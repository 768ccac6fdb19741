//! Scarce resources for one process: disk, CPU, descriptors, connections. No other process is affected.

use crate::Error;
use crate::layout::NodePlace;
use crate::process::{self, ProcessRef};
use rustix::fs::IFlags;
use rustix::process::{Pid, Resource, Rlimit};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

/// How often open descriptors are counted, ten times a second, before their limit is set.
const LOOKS_AT_DESCRIPTORS: u32 = 20;
/// The period of a CPU quota, and the least quota that the kernel accepts.
const PERIOD_US: u64 = 250_000;
const LEAST_QUOTA_US: u64 = 1_000;
/// Periods over which a process's use of CPU is measured.
const MEASURED_PERIODS: u64 = 8;
/// The folder beside a data directory that fills its disk.
const FILLER: &str = "files-of-another-program";

/// A small tmpfs, mounted until this is dropped.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts it on an existing folder, with `extra_mb` beyond what a new node needs, and 1 GiB at most.
    pub fn mount(at: &Path, extra_mb: u64) -> Result<SmallDisk, Error> {
        let options = format!("size={}m,nr_inodes=2000,mode=755", (96 + extra_mb).min(1_024));
        let options = ["-t", "tmpfs", "-o", &options, "holdfast"];
        process::run(Command::new("mount").args(options).arg(at)).map_err(Error::Setting)?;
        Ok(SmallDisk(at.to_owned()))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        if let Err(why) = process::run(Command::new("umount").arg("--lazy").arg(&self.0)) {
            eprintln!("{} stays mounted: {why}", self.0.display());
        }
    }
}

/// Fills the small disk of this data directory with files of this size, and takes whatever is freed
/// until the handle is dropped.
pub fn keep_full(data_dir: &Path, file_bytes: usize) -> Result<AbortOnDropHandle<()>, Error> {
    let disk = rustix::fs::statvfs(data_dir).map_err(|e| Error::io("measure a disk")(e.into()))?;
    if disk.f_blocks * disk.f_frsize > 1 << 30 {
        return Err(Error::Setting(format!("{} is not on a small disk", data_dir.display())));
    }
    let (folder, bytes, mut number) = (data_dir.with_file_name(FILLER), vec![7; file_bytes], 0);
    std::fs::create_dir(&folder).map_err(Error::io("fill a disk"))?;
    let append = move |path| File::options().create(true).append(true).open(path)?.write_all(&bytes);
    let mut fill = move || {
        while append(folder.join(number.to_string())).is_ok() {
            number += 1;
        }
    };
    fill();
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            sleep(Duration::from_millis(20)).await;
            fill();
        }
    })))
}

/// Deletes the files that filled the disk. It is an error if Holdfast has done so.
pub fn free_space(data_dir: &Path) -> Result<(), Error> {
    let (folder, trash) = (data_dir.with_file_name(FILLER), data_dir.with_file_name("trash"));
    // Once it is renamed, a last round of filling can't add to it.
    let moved = std::fs::rename(folder, &trash).and_then(|()| trash.join("0").metadata());
    moved
        .and_then(|_| std::fs::remove_dir_all(trash))
        .map_err(Error::io("delete the files that filled the disk"))
}

/// Forbids or allows creating files in a folder and those below it, even for root.
pub fn set_immutable(folder: &Path, on: bool) -> Result<(), Error> {
    let flags = if on { IFlags::IMMUTABLE } else { IFlags::empty() };
    let set = File::open(folder).and_then(|open| Ok(rustix::fs::ioctl_setflags(open, flags)?));
    let entries = set.and_then(|()| folder.read_dir());
    let entries = entries.map_err(Error::io(format!("change the attributes of {}", folder.display())))?;
    entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.is_dir())
        .try_for_each(|path| set_immutable(&path, on))
}

/// A control group with a CPU quota, for one process, until this is dropped.
#[derive(Debug)]
pub struct CpuQuota {
    group: PathBuf,
    /// The group that the process came from.
    home: PathBuf,
}

impl CpuQuota {
    /// Measures the CPU time that the process uses, and allows it half of that.
    pub async fn halve(process: &ProcessRef) -> Result<CpuQuota, Error> {
        let before_us = cpu_time_us(process);
        sleep(Duration::from_micros(MEASURED_PERIODS * PERIOD_US)).await;
        let quota_us = cpu_time_us(process).saturating_sub(before_us) / MEASURED_PERIODS / 2;
        CpuQuota::set(process.pid, quota_us.max(LEAST_QUOTA_US)).map_err(Error::io("set a CPU quota"))
    }

    fn set(pid: u32, quota_us: u64) -> std::io::Result<CpuQuota> {
        let is_v2 = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
        let (root, controller) = if is_v2 { ("/sys/fs/cgroup", "") } else { ("/sys/fs/cgroup/cpu", "cpu") };
        let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
        let mut groups = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let home = groups.find(|(names, _)| names.split(',').any(|name| name == controller));
        let home = format!("{root}{}", home.map_or("", |(_, path)| path)).into();
        let group = Path::new(root).join(format!("holdfast-trial-{pid}"));
        std::fs::create_dir(&group)?;
        let quota = CpuQuota { group, home };
        let write = |file: &str, text: String| std::fs::write(quota.group.join(file), text);
        if is_v2 {
            write("cpu.max", format!("{quota_us} {PERIOD_US}"))?;
        } else {
            write("cpu.cfs_period_us", PERIOD_US.to_string())?;
            write("cpu.cfs_quota_us", quota_us.to_string())?;
        }
        write("cgroup.procs", pid.to_string())?;
        Ok(quota)
    }
}

impl Drop for CpuQuota {
    fn drop(&mut self) {
        for pid in std::fs::read_to_string(self.group.join("cgroup.procs")).unwrap_or_default().lines() {
            let _ = std::fs::write(self.home.join("cgroup.procs"), pid);
        }
        if let Err(error) = std::fs::remove_dir(&self.group) {
            eprintln!("can't remove {}: {error}", self.group.display());
        }
    }
}

fn cpu_time_us(process: &ProcessRef) -> u64 {
    let threads = std::fs::read_dir(format!("/proc/{}/task", process.pid)).into_iter().flatten().flatten();
    let stats = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("schedstat")).ok());
    stats.filter_map(|stat| stat.split(' ').next()?.parse::<u64>().ok()).sum::<u64>() / 1_000
}

/// The resident memory of a process.
pub fn resident_mb(process: &ProcessRef) -> Result<u64, Error> {
    let text = std::fs::read_to_string(format!("/proc/{}/statm", process.pid)).unwrap_or_default();
    let pages = text.split(' ').nth(1).and_then(|pages| pages.parse::<u64>().ok());
    let pages = pages.ok_or_else(|| Error::Setting(format!("{} does not run", process.name)))?;
    Ok((pages * rustix::param::page_size() as u64) >> 20)
}

/// Sets a limit of which more than nine tenths are in use, also when connections come and go.
pub async fn limit_descriptors(process: &ProcessRef, hard: bool) -> Result<(), Error> {
    let folder = format!("/proc/{}/fd", process.pid);
    let mut fewest = u64::MAX;
    for _ in 0..LOOKS_AT_DESCRIPTORS {
        let open = std::fs::read_dir(&folder).map_err(Error::io(format!("read {folder}")))?.count();
        fewest = fewest.min(open as u64);
        sleep(Duration::from_millis(100)).await;
    }
    let current = Some(fewest + fewest / 16);
    let maximum = if hard { current } else { rustix::process::getrlimit(Resource::Nofile).maximum };
    set_limit(process, Resource::Nofile, Rlimit { current, maximum })
}

/// Raises the soft limit of descriptors to the hard one, which the process inherited from us.
pub fn restore_descriptors(process: &ProcessRef) -> Result<(), Error> {
    let maximum = rustix::process::getrlimit(Resource::Nofile).maximum;
    set_limit(process, Resource::Nofile, Rlimit { current: maximum, maximum })
}

/// Makes every write of the process to a file fail.
pub fn forbid_writes(process: &ProcessRef) -> Result<(), Error> {
    let nothing = Rlimit { current: Some(0), maximum: Some(0) };
    set_limit(process, Resource::Core, nothing)?;
    set_limit(process, Resource::Fsize, nothing)
}

fn set_limit(process: &ProcessRef, resource: Resource, limit: Rlimit) -> Result<(), Error> {
    let pid = i32::try_from(process.pid).ok().and_then(Pid::from_raw);
    let set = rustix::process::prlimit(pid, resource, limit);
    set.map(drop).map_err(|e| Error::io(format!("set a limit of {}", process.name))(e.into()))
}

/// Opens connections that each ask once and then stay idle.
pub async fn crowd(place: &NodePlace, count: usize) -> Result<Vec<TcpStream>, Error> {
    let open = async |_| {
        let mut stream = TcpStream::connect(place.address()).await?;
        stream.write_all(b"GET /api/workers HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n").await?;
        stream.read_u8().await.map(|_| stream)
    };
    let opened = futures_util::future::try_join_all((0..count).map(open)).await;
    opened.map_err(Error::io(format!("connect to {}", place.id)))
}
