//! The format of `identity.json`, and reading that file without the directory's lock.

use super::renewal::Renewing;
use super::{Claim, Founding, KnownMembers, Member};
use crate::raft::{DataError, is_gone};
use coordinator_store::quarantine::unfinished;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

/// What `identity.json` holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IdentityFile {
    pub version: u32,
    pub node_id: String,
    pub incarnation: String,
    pub boot_counter: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding: Option<Founding>,
    /// True once every member has accepted the founding record.
    #[serde(default)]
    pub founded: bool,
    /// The latest members that this node has seen.
    #[serde(default)]
    pub known: KnownMembers,
    /// The boot counter of each peer's last process that took part, by Raft id.
    #[serde(default)]
    pub boots: BTreeMap<u64, u64>,
    /// The boot nonce of each process in `boots`. A peer that starts on an older copy of its data can reach the same
    /// boot counter a second time, but its nonce then differs.
    #[serde(default)]
    pub nonces: BTreeMap<u64, u64>,
    /// The cluster of an earlier incarnation. The node joins that cluster and founds no other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejoins: Option<String>,
    /// An unfinished change of incarnation, which the next start finishes first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewing: Option<Renewing>,
}

impl IdentityFile {
    /// The identity of a node that has never started and belongs to no cluster.
    pub fn new(node_id: String, incarnation: String) -> IdentityFile {
        IdentityFile { version: 1, node_id, incarnation, ..IdentityFile::default() }
    }

    /// The id of the node's cluster, and the latest members that the node knows. If it knows none, the founding members
    /// are returned. `None` if the node has no cluster.
    pub fn home(&self) -> Option<(String, Vec<Member>)> {
        let known = self.known.members.clone();
        match &self.founding {
            Some(founding) if known.is_empty() => {
                Some((founding.cluster_id.clone(), founding.members.clone()))
            }
            Some(founding) => Some((founding.cluster_id.clone(), known)),
            None => Some((self.rejoins.clone()?, known)),
        }
    }
}

/// Reads the cluster id and the latest members from a data directory on which a node may be running.
pub fn home_of(folder: &Path) -> Option<(String, Vec<Member>)> {
    peek(folder)?.home()
}

/// Reads the id of the node that a data directory belongs to. The node may be running.
pub fn node_of(folder: &Path) -> Option<String> {
    Some(peek(folder)?.node_id)
}

/// Whether opening the directory would first finish or undo a change of its files.
pub fn has_unfinished_change(folder: &Path) -> bool {
    let is_renewing = peek(folder).is_some_and(|stored| stored.renewing.is_some());
    is_renewing || !unfinished(&folder.join("quarantine")).is_empty()
}

/// Reads the identity of a member, on whose data directory a node may be running.
pub fn read_member(folder: &Path) -> Result<(Founding, Claim), DataError> {
    let path = folder.join("identity.json");
    let bytes =
        std::fs::read(&path).map_err(|source| DataError::Directory { path: folder.into(), source })?;
    let stored = parse(&path, &bytes)?;
    let claim = Claim::for_identity(&stored);

    let has_joined = stored.founded && stored.renewing.is_none();
    match stored.founding {
        Some(founding) if has_joined => Ok((founding, claim)),
        _ => Err(DataError::Damaged { path, why: "the node has not finished joining a cluster".into() }),
    }
}

/// Whether the file is gone or holds other bytes than `written`. A file that can't be read is not known to differ.
pub fn differs(file: &Path, written: &[u8]) -> bool {
    std::fs::read(file).map_or_else(|error| is_gone(&error), |found| found != written)
}

/// Reads the identity without the directory's lock. Returns `None` if it can't be read.
pub(super) fn peek(folder: &Path) -> Option<IdentityFile> {
    let path = folder.join("identity.json");
    parse(&path, &std::fs::read(&path).ok()?).ok()
}

pub(super) fn parse(path: &Path, bytes: &[u8]) -> Result<IdentityFile, DataError> {
    let damaged = |why: String| DataError::Damaged { path: path.into(), why };
    let unreadable = |e: serde_json::Error| damaged(format!("can't be read: {e}"));
    // The version is read first, because a newer program's file may have another shape.
    let Version { version } = serde_json::from_slice(bytes).map_err(unreadable)?;
    if version != 1 {
        return Err(damaged(format!("has version {version}, this program supports 1: update the program")));
    }
    serde_json::from_slice(bytes).map_err(unreadable)
}

/// The one field that `identity.json` has in every version.
#[derive(Deserialize)]
struct Version {
    version: u32,
}
