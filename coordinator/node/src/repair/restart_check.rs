//! Checks whether a node could restart from its files, load its complete state and vote.
//!
//! A hung process may have the only good copy of the state in its memory, so this check runs before it is killed.
//!
//! Invariants:
//! - The check changes nothing and takes no lock, so it works while the node's process is frozen.
//! - The check fails if a file can't be read, or if the outcome of a start is uncertain.

use super::force_sync;
use crate::raft::identity::{self, Claim};
use crate::raft::log_end::{self, LogEnd};
use crate::raft::snapshots::Snapshots;
use crate::raft::{data_dir, start_over, stored_state};
use coordinator_store::quarantine::unfinished;
use rustix::fs::{StatVfsMountFlags, statvfs};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Checks the data directory `folder`. Returns the index of the log's last entry, or why the node would not restart
/// with its complete state.
pub fn check(folder: &Path) -> Result<u64, String> {
    let raft = folder.join("raft");
    let has_log = log_end::files(&raft).is_ok_and(|files| !files.is_empty());
    if !has_log || !folder.join("identity.json").is_file() {
        let access_refusal = program::owner::refusal_on_the_way(&raft);
        return Err(access_refusal
            .unwrap_or_else(|| format!("{} holds no readable log and identity", folder.display())));
    }
    let paths = data_dir::opened_at_start(folder, &folder.join("coordinator.duckdb"));
    if let Some(why) = paths.iter().find_map(|path| program::owner::refusal(path)) {
        return Err(why);
    }

    let damaged = |file: PathBuf, offset, why: &str| {
        Err(format!("the log is damaged in {} at byte {offset}: {why}", file.display()))
    };
    match log_end::check_read_only(&raft).map_err(|error| error.to_string())? {
        LogEnd::Whole => {}
        LogEnd::Torn { file, offset, .. } => return damaged(file, offset, "its last record is torn"),
        LogEnd::Damaged { file, offset, why } => return damaged(file, offset, &why),
    }

    // A repair is unfinished if its plan exists, or if a move into quarantine was interrupted.
    let plans = [folder.join(start_over::PLAN), force_sync::folder(folder).join("plan.json")];
    if let Some(plan) = plans.into_iter().chain(unfinished(&folder.join("quarantine"))).find(|p| p.exists()) {
        return Err(format!(
            "a repair is unfinished, and would replace files at the next start: {}",
            plan.display()
        ));
    }

    let (founding, claim) = identity::read_member(folder).map_err(|error| error.to_string())?;
    if let Some(why) = NodeProcess::running_on(folder)
        .and_then(|process| process.reason_against_restart(folder, &paths, &claim))
    {
        return Err(why);
    }

    let is_full = statvfs(folder).is_ok_and(|disk| {
        let lacks_blocks = disk.f_blocks > 0 && disk.f_bavail == 0;
        let lacks_inodes = disk.f_files > 0 && disk.f_favail == 0;
        lacks_blocks || lacks_inodes
    });
    if is_full {
        return Err(format!(
            "the disk of {} is full, and a start has to write identity.json",
            folder.display()
        ));
    }

    // Only a replay of snapshot and log shows that a start could load the state.
    let log = stored_state::open_copy(folder, &LogEnd::Whole)?;
    let recovered = log.recovered(founding.membership().conf_state())?;
    let end = stored_state::replay(folder, &founding, &log, &recovered)?.applied_index();
    match Snapshots::new(folder).newer_than(end).first() {
        Some(file) => Err(format!("the log ends at index {end}, before {}: it lost its end", file.display())),
        None if end == 0 => Err(format!("the log in {} holds no entries", raft.display())),
        None => Ok(end),
    }
}

/// The process that runs on a data directory. It reveals what the files alone can't: whether files were deleted or
/// replaced with older copies, and which user must be able to open them.
struct NodeProcess {
    pid: i32,
    /// Its descriptors under `/proc`, each with the path that it was opened by.
    open_files: Vec<(PathBuf, PathBuf)>,
}

impl NodeProcess {
    /// Finds the process whose id is in the directory's lock file. Returns `None` if this user may not inspect that
    /// process, or if the process does not have the lock file open.
    fn running_on(folder: &Path) -> Option<NodeProcess> {
        let lock = folder.join("LOCK").canonicalize().ok()?;
        let pid = std::fs::read_to_string(&lock).ok()?.trim().parse().ok()?;
        let with_target = |entry: std::fs::DirEntry| {
            let target = entry.path().read_link().ok()?.display().to_string();
            Some((entry.path(), PathBuf::from(target.trim_end_matches(" (deleted)"))))
        };
        let open_files: Vec<_> =
            std::fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten().filter_map(with_target).collect();
        let has_lock =
            open_files.iter().any(|(descriptor, path)| *path == lock || same_file(descriptor, &lock));
        has_lock.then_some(NodeProcess { pid, open_files })
    }

    /// Why a restart would fail, judging by this process's open files and its user. `needed` lists the paths that a
    /// start opens.
    fn reason_against_restart(&self, folder: &Path, needed: &[PathBuf], claim: &Claim) -> Option<String> {
        let pid = self.pid;
        for (descriptor, path) in &self.open_files {
            if claim.contradicts(path) {
                let file = folder.join("identity.json");
                return Some(format!("{} is not the identity that process {pid} runs with", file.display()));
            }

            if !log_end::is_log_file(path) {
                continue;
            }
            let Some(name) = path.file_name() else { continue };
            let file = folder.join("raft").join(name);
            if !same_file(descriptor, &file) {
                return Some(format!(
                    "{} was deleted, moved or replaced while process {pid} had it open",
                    file.display()
                ));
            }
            // Ask through the process's descriptor, because the caller may see the directory through a read-only
            // mount.
            if statvfs(descriptor).is_ok_and(|disk| disk.f_flag.contains(StatVfsMountFlags::RDONLY)) {
                return Some(format!("{} is on a read-only file system", file.display()));
            }
        }
        self.inaccessible_path(needed)
    }

    /// Describes the first of the `needed` paths that the node's user can't open, judging by the file modes.
    ///
    /// This matters only if the check runs as root and the node does not. Root can open every file, so its own
    /// access says nothing about the node's.
    fn inaccessible_path(&self, needed: &[PathBuf]) -> Option<String> {
        let user = procfs::process::Process::new(self.pid).and_then(|process| process.status()).ok()?;
        if user.ruid == 0 || !rustix::process::getuid().is_root() {
            return None;
        }
        needed.iter().find_map(|path| {
            let found = path.metadata().ok()?;
            let in_group = found.gid() == user.rgid || user.groups.contains(&found.gid());
            // Selects the mode's bits for the owner, the group or others.
            let shift = if found.uid() == user.ruid {
                6
            } else if in_group {
                3
            } else {
                0
            };
            let needed_bits = if found.is_dir() { 0o7 } else { 0o6 };

            let path = path.display();
            let owner = found.uid();
            let mode = found.mode() & 0o777;
            let uid = user.ruid;
            ((mode >> shift) & needed_bits != needed_bits).then(|| {
                format!("{path} belongs to user {owner} (mode {mode:03o}), and the node runs as user {uid}")
            })
        })
    }
}

fn same_file(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    id(one).is_some_and(|one| Some(one) == id(other))
}
