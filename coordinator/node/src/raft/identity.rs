//! A node's identity, which it keeps in its locked data directory.
//!
//! `identity.json` holds node id, incarnation (random, made at first start), boot counter and,
//! once the cluster is founded, the founding record. Each change replaces the file atomically
//! and durably.
//!
//! The *founding record* ([`Founding`]) names the cluster and its first members. A node first *accepts* the record, and
//! the cluster is *founded* once every member has accepted it. A *renewal* is a change to a new incarnation.
//!
//! Invariant: an incarnation is never used again once its log is lost; the Raft id is derived
//! from it, so a wiped node can't vote under its old name.

mod claim;
mod file;
mod founding;
mod lock;
mod renewal;

pub use claim::Claim;
pub(super) use file::differs;
pub use file::{has_unfinished_change, home_of, node_of, read_member};
pub use founding::{Founding, KnownMembers, Member};
pub use lock::lock;
pub use renewal::STAGE;
pub(super) use renewal::{point_after_quarantine, point_before_end};

use super::DataError;
use super::data_dir::own_files;
use coordinator_store::quarantine::{put_back, quarantine};
use file::{IdentityFile, parse, peek};
use program::stop_mark::StopMark;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// This node's identity, and the lock that keeps a second process away.
#[derive(Debug)]
pub struct Identity {
    folder: PathBuf,
    /// The identity, in the form in which `identity.json` stores it.
    stored: IdentityFile,
    /// Random, new with every start of the process.
    pub boot_nonce: u64,
    /// The open `LOCK` file, which holds the directory's lock.
    lock: File,
    /// What `identity.json` held when it was last written. After a failed write, `stored` is ahead of it.
    written: Vec<u8>,
    /// Shows other processes which identity this process runs with.
    claim: Claim,
}

impl Identity {
    fn new(folder: &Path, stored: IdentityFile, boot_nonce: u64, lock: File) -> Identity {
        Identity {
            folder: folder.into(),
            stored,
            boot_nonce,
            lock,
            written: Vec::new(),
            claim: Claim::default(),
        }
    }

    /// Locks the data directory and counts a start. Creates the directory and the identity at the first start.
    pub fn open(folder: &Path, node_id: &str) -> Result<Identity, DataError> {
        let directory_error = |source| DataError::Directory { path: folder.into(), source };
        program::private::folder(folder).map_err(directory_error)?;
        Identity::open_locked(folder, node_id, lock(folder)?)
    }

    /// Works like [`Identity::open`], for a caller that holds the directory's lock.
    pub(super) fn open_locked(folder: &Path, node_id: &str, lock: File) -> Result<Identity, DataError> {
        let directory_error = |source| DataError::Directory { path: folder.into(), source };
        // A move into quarantine that a crash interrupted is undone first.
        if put_back(&folder.join("quarantine")).map_err(directory_error)? > 0 {
            program::passing!(warn, folder = %folder.display(), "files were being replaced when a process ended; the old ones are back");
        }

        let path = folder.join("identity.json");
        let mut stored = match std::fs::read(&path) {
            Ok(bytes) => parse(&path, &bytes)?,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
                if !own_files(&folder.join("raft")).map_err(directory_error)?.is_empty() {
                    return Err(DataError::Damaged {
                        path,
                        why: "is missing, but there is a log: the node's identity is lost; move the directory away and start the node with an empty one".into(),
                    });
                }
                IdentityFile::new(node_id.into(), random_hex()?)
            }
            Err(source) => return Err(directory_error(source)),
        };
        if stored.node_id != node_id {
            return Err(DataError::Foreign {
                path: folder.into(),
                owner: stored.node_id,
                node_id: node_id.into(),
            });
        }

        stored.boot_counter += 1;
        let boot_nonce = new_boot_nonce()?;
        let mut identity = Identity::new(folder, stored, boot_nonce, lock);
        identity.finish_renewal()?;
        identity.save()?;
        StopMark::remove(folder).map_err(directory_error)?;
        Ok(identity)
    }

    /// Writes the identity of a node whose log and state were restored, as a founded member. The caller has the
    /// directory's lock.
    pub fn write_restored(
        folder: &Path,
        lock: &File,
        member: &Member,
        founding: &Founding,
    ) -> Result<(), DataError> {
        let lock = lock.try_clone().map_err(|source| DataError::Directory { path: folder.into(), source })?;
        let stored = IdentityFile {
            founding: Some(founding.clone()),
            founded: true,
            ..IdentityFile::new(member.node_id.clone(), member.incarnation.clone())
        };
        // This `Identity` exists only to be saved. The file does not hold the boot nonce, so 0 will do.
        Identity::new(folder, stored, 0, lock).save()
    }

    /// Locks an existing data directory for a repair, without counting a start.
    pub fn open_for_repair(folder: &Path) -> Result<Identity, DataError> {
        let path = folder.join("identity.json");
        if let Some(why) = program::owner::refusal_on_the_way(&path) {
            return Err(DataError::Closed { why });
        }
        if matches!(path.try_exists(), Ok(false)) {
            return Err(DataError::Damaged {
                path,
                why: "is missing: this is not a node's data directory".into(),
            });
        }

        let lock = lock(folder)?;
        let directory_error = |source| DataError::Directory { path: folder.into(), source };
        put_back(&folder.join("quarantine")).map_err(directory_error)?;
        let stored = parse(&path, &std::fs::read(&path).map_err(directory_error)?)?;
        // A repair is not a start of the node, so it needs no real boot nonce.
        let mut identity = Identity::new(folder, stored, 0, lock);
        identity.finish_renewal()?;
        Ok(identity)
    }

    pub fn node_id(&self) -> &str {
        &self.stored.node_id
    }

    pub fn incarnation(&self) -> &str {
        &self.stored.incarnation
    }

    /// How often the node was started on this directory.
    pub fn boot_counter(&self) -> u64 {
        self.stored.boot_counter
    }

    /// The founding record that this node has accepted. Other members may not have accepted it yet.
    pub fn founding(&self) -> Option<&Founding> {
        self.stored.founding.as_ref()
    }

    /// True once every member has accepted the founding record.
    pub fn founded(&self) -> bool {
        self.stored.founded
    }

    /// Durably accepts a founding record. Refuses one that differs from the record accepted before.
    pub fn accept(&mut self, founding: &Founding) -> Result<(), String> {
        match &self.stored.founding {
            Some(accepted) if accepted == founding => Ok(()),
            Some(accepted) => Err(format!(
                "node {} has already accepted the bootstrap record of cluster {}",
                self.stored.node_id, accepted.cluster_id
            )),
            None => {
                self.stored.founding = Some(founding.clone());
                coordinator_store::failpoint!("founding_before_accept");
                self.save().map_err(|e| {
                    self.stored.founding = None;
                    e.to_string()
                })?;
                coordinator_store::failpoint!("founding_after_accept");
                Ok(())
            }
        }
    }

    /// The cluster that an earlier incarnation of this node was in.
    pub fn rejoins(&self) -> Option<&str> {
        self.stored.rejoins.as_deref()
    }

    /// Binds a node without a cluster to `cluster_id`: it joins through `members`, and founds no cluster.
    pub fn bind_to_cluster(&mut self, cluster_id: &str, members: Vec<Member>) -> Result<(), DataError> {
        self.stored.rejoins = Some(cluster_id.into());
        self.stored.known = KnownMembers { index: 0, members };
        self.save()
    }

    /// Whether this incarnation has exchanged Raft traffic with a peer. That proves that it once had a log.
    pub fn has_participated(&self) -> bool {
        self.stored.founded && !self.stored.boots.is_empty()
    }

    /// Creates and locks the data directory again if it was removed or replaced. Returns whether it was.
    pub fn retake_directory(&mut self) -> Result<bool, DataError> {
        let id =
            |found: std::io::Result<std::fs::Metadata>| found.ok().map(|found| (found.dev(), found.ino()));
        if id(self.folder.join("LOCK").metadata()) == id(self.lock.metadata()) {
            return Ok(false);
        }

        let path = self.folder.clone();
        let node_id = self.stored.node_id.clone();
        if let Some(other) = peek(&path).filter(|found| found.node_id != node_id) {
            return Err(DataError::Foreign { path, owner: other.node_id, node_id });
        }
        program::private::folder(&path).map_err(|source| DataError::Directory { path, source })?;
        self.lock = lock(&self.folder)?;
        Ok(true)
    }

    /// The node's cluster and its members, as they were seen last.
    pub fn home(&self) -> Option<(String, Vec<Member>)> {
        self.stored.home()
    }

    /// The latest members that this node has seen.
    pub fn known(&self) -> &KnownMembers {
        &self.stored.known
    }

    /// Durably notes the members.
    pub fn set_known(&mut self, known: KnownMembers) -> Result<(), DataError> {
        if self.stored.known == known {
            return Ok(());
        }
        // The Raft id of a removed member never comes back, so its boot counter and nonce can be forgotten.
        self.stored.boots.retain(|id, _| known.members.iter().any(|m| m.raft_id() == *id));
        self.stored.nonces.retain(|id, _| self.stored.boots.contains_key(id));
        self.stored.known = known;
        self.save()
    }

    /// The boot counter and nonce of the peer's last process that took part in Raft. They survive this node's restarts.
    pub fn boot_of(&self, raft_id: u64) -> Option<(u64, Option<u64>)> {
        let counter = self.stored.boots.get(&raft_id).copied()?;
        Some((counter, self.stored.nonces.get(&raft_id).copied()))
    }

    /// Durably records the boot counter and nonce of a peer's process.
    pub fn note_boot(&mut self, raft_id: u64, (counter, nonce): (u64, u64)) -> Result<(), DataError> {
        if self.boot_of(raft_id) == Some((counter, Some(nonce))) {
            return Ok(());
        }
        self.stored.boots.insert(raft_id, counter);
        self.stored.nonces.insert(raft_id, nonce);
        self.save()
    }

    /// Durably notes that the cluster is founded.
    pub fn set_founded(&mut self) -> Result<(), DataError> {
        self.stored.founded = true;
        coordinator_store::failpoint!("founding_before_founded");
        self.save()?;
        coordinator_store::failpoint!("founding_after_founded");
        Ok(())
    }

    /// What `identity.json` should hold.
    pub fn written(&self) -> &[u8] {
        &self.written
    }

    /// Writes `identity.json` again if it was deleted or changed, and keeps a changed one in quarantine.
    pub fn rewrite(&mut self) -> Result<(), DataError> {
        let path = self.folder.join("identity.json");
        if !differs(&path, &self.written) {
            return Ok(());
        }
        self.retake_directory()?;
        let why = "it was changed while the node ran";
        quarantine(std::slice::from_ref(&path), &self.folder.join("quarantine"), "identity", why)
            .map_err(|source| DataError::Directory { path: self.folder.clone(), source })?;
        self.save()?;
        program::passing!(warn, file = %path.display(), "the node's identity was deleted or changed; rewrote it from memory");
        Ok(())
    }

    /// Replaces `identity.json` with `stored`, atomically and durably.
    fn save(&mut self) -> Result<(), DataError> {
        let error = |source| DataError::Directory { path: self.folder.clone(), source };
        let bytes = serde_json::to_vec_pretty(&self.stored).map_err(|e| error(e.into()))?;
        coordinator_store::failpoint!("identity_before_write");
        let draft = program::durable::draft(&self.folder.join("identity.json"), &bytes).map_err(error)?;
        coordinator_store::failpoint!("identity_before_rename");
        draft.take_place().map_err(error)?;
        coordinator_store::failpoint!("identity_after_rename");
        self.written = bytes;
        self.claim.publish(&self.stored);
        Ok(())
    }
}

/// 32 random hex digits.
pub fn random_hex() -> Result<String, DataError> {
    let mut bytes = [0u8; 16];
    getrandom::fill(&mut bytes).map_err(|e| DataError::Damaged {
        path: "/dev/urandom".into(),
        why: format!("can't get random bytes from the system: {e}"),
    })?;
    Ok(bytes.iter().map(|b| format!("{b:02x}")).collect())
}

/// A random number that tells one process of a node from the next.
pub fn new_boot_nonce() -> Result<u64, DataError> {
    Ok(u64::from_str_radix(&random_hex()?[..16], 16).unwrap_or(1).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_keeps_the_incarnation_and_counts() {
        let folder = tempfile::tempdir().unwrap();
        let first = Identity::open(folder.path(), "node-1").unwrap();
        let (incarnation, nonce) = (first.incarnation().to_owned(), first.boot_nonce);
        StopMark::leave(folder.path()).unwrap();
        drop(first);
        let second = Identity::open(folder.path(), "node-1").unwrap();
        assert_eq!(second.incarnation(), incarnation);
        assert_eq!(second.boot_counter(), 2);
        assert_eq!(StopMark::read(folder.path()).unwrap(), None, "it is no longer stopped");
        assert_ne!(second.boot_nonce, nonce);
    }

    #[test]
    fn a_second_process_is_refused_with_the_firsts_id() {
        let folder = tempfile::tempdir().unwrap();
        let _first = Identity::open(folder.path(), "node-1").unwrap();
        let error = Identity::open(folder.path(), "node-1").unwrap_err().to_string();
        assert!(error.contains(&format!("in use by process {}", std::process::id())), "{error}");
    }

    #[test]
    fn a_foreign_directory_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        drop(Identity::open(folder.path(), "node-1").unwrap());
        let error = Identity::open(folder.path(), "node-2").unwrap_err().to_string();
        assert!(error.contains("belongs to node `node-1`"), "{error}");
    }

    #[test]
    fn a_second_founding_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let mut identity = Identity::open(folder.path(), "node-1").unwrap();
        let mut founding =
            Founding { cluster_id: "a".into(), members: vec![], machine_version: 1, restored_from: None };
        identity.accept(&founding).unwrap();
        identity.accept(&founding).unwrap();
        founding.cluster_id = "b".into();
        assert!(identity.accept(&founding).unwrap_err().contains("cluster a"));
        drop(identity);
        assert_eq!(Identity::open(folder.path(), "node-1").unwrap().founding().unwrap().cluster_id, "a");
    }

    #[test]
    fn a_damaged_identity_is_named() {
        let folder = tempfile::tempdir().unwrap();
        drop(Identity::open(folder.path(), "node-1").unwrap());
        std::fs::write(folder.path().join("identity.json"), "{\"version\": 1, ").unwrap();
        let error = Identity::open(folder.path(), "node-1").unwrap_err().to_string();
        assert!(error.contains("identity.json: can't be read"), "{error}");
    }

    #[test]
    fn an_identity_of_a_newer_program_is_named_whatever_its_shape() {
        let folder = tempfile::tempdir().unwrap();
        drop(Identity::open(folder.path(), "node-1").unwrap());
        std::fs::write(folder.path().join("identity.json"), r#"{"version": 9, "node": {"name": "node-1"}}"#)
            .unwrap();
        let error = Identity::open(folder.path(), "node-1").unwrap_err().to_string();
        assert!(error.contains("has version 9") && error.contains("update the program"), "{error}");
    }

    #[test]
    fn a_read_error_puts_no_identity_into_quarantine() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("identity.json");
        let mut identity = Identity::open(folder.path(), "node-1").unwrap();

        // Reading the start of a process's memory fails with EIO.
        std::fs::remove_file(&file).unwrap();
        std::os::unix::fs::symlink("/proc/self/mem", &file).unwrap();
        identity.rewrite().unwrap();
        assert!(file.is_symlink());
        assert!(!folder.path().join("quarantine").exists());

        std::fs::remove_file(&file).unwrap();
        identity.rewrite().unwrap();
        assert_eq!(std::fs::read(&file).unwrap(), identity.written());
    }

    #[test]
    fn a_read_error_on_a_mark_keeps_the_node_from_starting_without_it() {
        use crate::raft::data_dir::{CLIENT_DATA, WRITE_FENCE};

        for mark in ["fork.json", WRITE_FENCE, CLIENT_DATA] {
            let folder = tempfile::tempdir().unwrap();
            let config = serde_json::json!({"node_id": "n1", "host": "127.0.0.1", "port": 8080, "data_dir": folder.path()});
            let identity = Identity::open(folder.path(), "n1").unwrap();
            std::os::unix::fs::symlink("/proc/self/mem", folder.path().join(mark)).unwrap();

            let error = crate::Node::new(identity, &serde_json::from_value(config).unwrap()).err().unwrap();

            assert!(error.to_string().contains(mark), "{error}");
        }
    }
}
