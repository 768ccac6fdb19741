//! The lock that keeps a second process out of a data directory.

use crate::raft::DataError;
use rustix::fs::{FlockOperation, flock};
use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::path::Path;

/// Locks the directory, or says which process uses it: the lock file holds that process's id.
pub fn lock(folder: &Path) -> Result<File, DataError> {
    let error = |source| DataError::Directory { path: folder.into(), source };
    let path = folder.join("LOCK");
    let mut file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path).map_err(error)?;
    if !lock_exclusively(&file) {
        let mut pid = String::new();
        let _ = file.read_to_string(&mut pid);
        let pid = if pid.trim().is_empty() { "unknown".into() } else { pid.trim().to_owned() };
        return Err(DataError::InUse { path: folder.into(), pid });
    }
    file.set_len(0).map_err(error)?;
    file.write_all(format!("{}\n", std::process::id()).as_bytes()).map_err(error)?;
    Ok(file)
}

/// Takes the exclusive lock, and returns whether that succeeded.
///
/// A recovery daemon tests the lock by sharing it for an instant, so this retries for about five seconds while the lock
/// is only shared. An exclusive holder is another node, so this then gives up at once.
fn lock_exclusively(file: &File) -> bool {
    for _ in 0..1_000 {
        if flock(file, FlockOperation::NonBlockingLockExclusive).is_ok() {
            return true;
        }
        let shared_briefly = flock(file, FlockOperation::NonBlockingLockShared)
            .and_then(|()| flock(file, FlockOperation::Unlock));
        let has_exclusive_holder = shared_briefly.is_err();
        if has_exclusive_holder {
            break;
        }
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_that_tests_the_lock_keeps_no_node_from_starting() {
        let folder = tempfile::tempdir().unwrap();
        let probe = File::create(folder.path().join("LOCK")).unwrap();
        probe.lock_shared().unwrap();
        std::thread::spawn(move || {
            std::thread::sleep(std::time::Duration::from_millis(100));
            drop(probe);
        });
        let _held = lock(folder.path()).unwrap();
        assert!(matches!(lock(folder.path()), Err(DataError::InUse { .. })));
    }
}
