//! IO. Tests whether the disk of a node whose process has ended is still writable.
//!
//! Only a write can tell: since Linux 6.12, an ext4 file system that has turned read-only after an error is still listed
//! as writable. The write goes to a file without a name, which leaves nothing in the node's directory.
//!
//! Invariant: an error counts only if the node would get it too. The daemon may lack a permission, or run in a sandbox
//! that shows it every file system as read-only.

use crate::paths;
use api::last_words::{DiskFault, DiskState};
use rustix::fs::{OFlags, StatVfsMountFlags};
use rustix::io::Errno;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The folders in a data directory that may be on disks of their own.
const VOLUMES: [&str; 2] = ["raft", "snapshots"];

/// The first fault of the disks that hold a node's data. `shares_mounts` says whether the node would be started with
/// this daemon's view of the file systems.
pub(super) fn probe(data_dir: &Path, shares_mounts: bool) -> Option<DiskFault> {
    let folders = std::iter::once(data_dir.to_owned()).chain(VOLUMES.map(|name| data_dir.join(name)));
    folders.into_iter().find_map(|folder| {
        let error = write_block(&folder).err()?;
        let state = state_of(Errno::from_io_error(&error)?)?;

        // A read-only error may come from the daemon's own sandbox, in which the node would not run.
        let affects_node = match state {
            DiskState::ReadOnly => shares_mounts || is_read_only_for_all(&folder),
            _ => true,
        };
        affects_node.then(|| DiskFault::new(&folder.to_string_lossy(), state, &error.to_string()))
    })
}

fn write_block(folder: &Path) -> std::io::Result<()> {
    let mut file = paths::open(folder, OFlags::TMPFILE | OFlags::WRONLY)?;
    file.write_all(&[1; 4096])?;
    file.sync_data()
}

/// What an error says about the disk; none if it is about something else.
fn state_of(error: Errno) -> Option<DiskState> {
    match error {
        Errno::ROFS => Some(DiskState::ReadOnly),
        Errno::NOSPC | Errno::DQUOT => Some(DiskState::Full),
        // File systems report damage as UCLEAN or BADMSG, and a lost server as STALE or NOTCONN.
        Errno::IO
        | Errno::NXIO
        | Errno::NODEV
        | Errno::UCLEAN
        | Errno::BADMSG
        | Errno::STALE
        | Errno::NOTCONN => Some(DiskState::Failing),
        _ => None,
    }
}

/// Whether the file system itself refuses writes, and not merely the mount through which this daemon sees it.
fn is_read_only_for_all(folder: &Path) -> bool {
    // The caller's write failed as read-only. If the mount is writable, the file system must have refused the write.
    let mount = rustix::fs::statvfs(folder);
    if mount.is_ok_and(|mount| !mount.f_flag.contains(StatVfsMountFlags::RDONLY)) {
        return true;
    }

    let Ok(found) = folder.metadata() else { return false };
    let device = format!("{}:{}", rustix::fs::major(found.dev()), rustix::fs::minor(found.dev()));
    let mounts = program::proc_files::read_table("/proc/self/mountinfo");
    lists_as_read_only(&mounts, &device)
}

/// Whether `mountinfo` lists the device's file system as read-only.
fn lists_as_read_only(mountinfo: &str, device: &str) -> bool {
    let mounts = program::proc_files::mounts(mountinfo).filter(|mount| mount.majmin == device);
    let mut options = mounts.flat_map(|mount| mount.super_options.into_keys());
    options.any(|option| matches!(option.as_str(), "ro" | "emergency_ro"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_works_has_no_fault_and_keeps_no_trace() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(probe(folder.path(), true), None);
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
        assert_eq!(probe(&folder.path().join("absent"), true), None);
    }

    #[test]
    fn an_error_of_the_daemon_itself_says_nothing_about_the_disk() {
        assert_eq!([Errno::ACCESS, Errno::MFILE, Errno::OPNOTSUPP].map(state_of), [None; 3]);
        assert_eq!(state_of(Errno::IO), Some(DiskState::Failing));
    }

    #[test]
    fn a_sandbox_is_not_a_read_only_disk() {
        let mountinfo = "30 1 8:1 / / ro,relatime shared:1 - ext4 /dev/sda1 rw,errors=remount-ro\n\
            31 30 8:2 / /a ro,relatime - ext4 /dev/sda2 rw,errors=remount-ro,emergency_ro\n\
            32 30 8:3 / /b ro,relatime - xfs /dev/sda3 ro,noquota\n";
        let listed = ["8:1", "8:2", "8:3", "8:4"].map(|device| lists_as_read_only(mountinfo, device));
        assert_eq!(listed, [false, true, true, false]);
    }
}
