//! What of a data directory is a node's.
//!
//! The directory may be the top of a volume, and then holds what file systems, backups and people put there:
//! `lost+found`, `.snapshot`, `.Trash-0`, a `.gitkeep`. So only names that a node writes count.

use super::DataError;
use super::identity::STAGE;
use coordinator_config::Config;
use program::owner::refusal;
use std::path::{Path, PathBuf};

/// Whether the node is fenced against writes.
pub const WRITE_FENCE: &str = "write_fence.json";
/// The newest pause of repairs that a recovery daemon has brought.
pub const REPAIR_PAUSE: &str = "repair_pause.json";
/// What holds a node's state. The identity comes first: without it the rest is no node.
const STATE: [&str; 11] = [
    "identity.json",
    "raft",
    "snapshots",
    STAGE,
    "force_sync",
    "fence.json",
    WRITE_FENCE,
    REPAIR_PAUSE,
    super::start_over::PLAN,
    "last_backup.json",
    program::stop_mark::FILE,
];
/// What may stay when the state goes.
const WORKING: [&str; 4] = ["LOCK", "ballast", "tmp", "quarantine"];

/// Every path that a node's state is in, its database among them, whether it is there or not.
pub fn state(config: &Config) -> Vec<PathBuf> {
    let inside = STATE.iter().map(|name| config.data_dir.join(name));
    inside.chain(coordinator_store::paths_of(&config.db_path())).collect()
}

/// The same with what comes and goes beside it: every name that a node writes.
pub fn names(config: &Config) -> Vec<PathBuf> {
    WORKING.iter().map(|name| config.data_dir.join(name)).chain(state(config)).collect()
}

/// Does it hold any node state? Its folders may already exist, each as a separate volume.
pub fn holds_state(path: &Path) -> bool {
    let of_a_node = |entry: std::fs::DirEntry| {
        let name = entry.file_name();
        name != "lost+found" && !name.as_encoded_bytes().starts_with(b".")
    };
    match path.read_dir() {
        Ok(entries) => entries.flatten().any(of_a_node),
        Err(_) => path.symlink_metadata().is_ok(),
    }
}

/// `tar -C` puts a backup of `/srv/node1` into `/srv/srv/node1`. If the data directory holds nothing, that
/// one takes its place: without it the node would begin with a new, empty cluster.
pub fn take_unpacked(data_dir: &Path) -> Result<(), DataError> {
    let (Some(parent), Ok(inside)) = (data_dir.parent(), data_dir.strip_prefix("/")) else { return Ok(()) };
    let unpacked = parent.join(inside);
    if holds_state(data_dir) || !unpacked.join("identity.json").exists() {
        return Ok(());
    }
    let (from, to) = (unpacked.display(), data_dir.display());
    std::fs::rename(&unpacked, data_dir).map_err(|source| DataError::Closed {
        why: format!(
            "a backup of {to} was unpacked to {from}, and can't be moved: {source}; move it to {to}"
        ),
    })?;
    tracing::info!("a backup of {to} was unpacked to {from}; moved it to {to}");
    let emptied = unpacked.ancestors().skip(1).take_while(|folder| *folder != parent);
    let _ = emptied.map(std::fs::remove_dir).take_while(Result::is_ok).count();
    Ok(())
}

/// Names the first file that this process may not use: usually one left behind by root.
pub fn check_access(config: &Config) -> Result<(), DataError> {
    for path in std::iter::once(config.data_dir.clone()).chain(names(config)) {
        // What is in quarantine is for people, and the directory itself holds what is not ours.
        let own = path != config.data_dir && !path.ends_with("quarantine");
        let inside =
            path.read_dir().into_iter().flatten().flatten().filter(|_| own).map(|entry| entry.path());
        if let Some(why) = refusal(&path).or_else(|| inside.into_iter().find_map(|path| refusal(&path))) {
            return Err(DataError::Closed { why });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_that_was_unpacked_too_deep_takes_its_place_and_never_that_of_data() {
        let folder = tempfile::tempdir().unwrap();
        let own = folder.path().join("node1");
        let deep = folder.path().join(own.strip_prefix("/").unwrap());
        let unpack = |text: &str| {
            std::fs::create_dir_all(&deep).unwrap();
            std::fs::write(deep.join("identity.json"), text).unwrap();
        };
        let held = || std::fs::read_to_string(own.join("identity.json")).unwrap();
        take_unpacked(&own).unwrap();
        assert!(!own.exists());
        unpack("first");
        take_unpacked(&own).unwrap();
        assert_eq!((held().as_str(), std::fs::read_dir(folder.path()).unwrap().count()), ("first", 1));
        unpack("second");
        take_unpacked(&own).unwrap();
        assert_eq!(held(), "first");
    }

    #[test]
    fn what_others_put_into_a_folder_is_no_state() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("raft");
        assert!(!holds_state(&path));
        std::fs::create_dir_all(path.join("lost+found")).unwrap();
        for name in [".gitkeep", ".nfs0000000000a1b2c3"] {
            std::fs::write(path.join(name), b"").unwrap();
        }
        assert!(!holds_state(&path));
        std::fs::write(path.join("0000000000000001.raftlog"), b"").unwrap();
        assert!(holds_state(&path));
    }
}
