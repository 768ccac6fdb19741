//! The id with which several hosts restore the same cluster.
//!
//! Each host works out the first state by itself, and that state includes the voters and their addresses. So the id
//! is `NAME.MEMBERS.ARCHIVE`, with a hash of each, and a host that would come to another state is refused.

use super::BackupError;
use coordinator_node::raft::identity::random_hex;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

/// The hexadecimal digits of each hash in an id.
const HASH_DIGITS: usize = 12;
/// The hexadecimal digits of an id that a release up to 0.1.1 printed.
const OLD_ID_DIGITS: usize = 32;

/// The voters' addresses by node id.
pub(super) type Voters = BTreeMap<String, String>;

/// Refuses an id that was made for other voters.
pub(super) fn check_voters(id: Option<&str>, voters: &Voters) -> Result<(), BackupError> {
    let here = listed(voters);
    if id.and_then(hashes).is_none_or(|(members, _)| members == short_hash(here.as_bytes())) {
        return Ok(());
    }
    Err(BackupError::Refused(format!(
        "this restore id was made for other members than the configs here name ({here}). Make `peers` name the same voters, at the same addresses, as the first host printed. If this node is not among those, start it with an empty data directory instead, and it joins; nothing was changed"
    )))
}

/// The id of this restore: the given one if it is complete, and otherwise one that is bound to voters and archive.
pub(super) fn bind(given: Option<&str>, voters: &Voters, archive_hash: u128) -> Result<String, BackupError> {
    let archive = short_hash(&archive_hash.to_le_bytes());
    let bound = |name: &str| format!("{name}.{}.{archive}", short_hash(listed(voters).as_bytes()));
    let Some(id) = given else {
        return Ok(bound(&random_hex().map_err(|e| BackupError::Refused(e.to_string()))?));
    };
    match hashes(id) {
        Some((_, other)) if other != archive => Err(BackupError::Refused(
            "this restore id was made for another backup: use the same file as on the first host; nothing was changed".into(),
        )),
        // A host of an earlier release has already derived the cluster from the id that it printed.
        None if voters.len() > 1 && !is_hex(id, OLD_ID_DIGITS) => Ok(bound(id)),
        _ => Ok(id.to_owned()),
    }
}

/// Whether an id binds the voters and the archive.
pub(super) fn is_bound(id: &str) -> bool {
    hashes(id).is_some()
}

/// `node-1=host:port, node-2=host:port`.
pub(super) fn listed(voters: &Voters) -> String {
    voters.iter().map(|(id, address)| format!("{id}={address}")).collect::<Vec<_>>().join(", ")
}

fn hashes(id: &str) -> Option<(&str, &str)> {
    let (rest, archive) = id.rsplit_once('.')?;
    let (_, members) = rest.rsplit_once('.')?;
    (is_hex(members, HASH_DIGITS) && is_hex(archive, HASH_DIGITS)).then_some((members, archive))
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn short_hash(bytes: &[u8]) -> String {
    format!("{:016x}", xxh3_64(bytes))[..HASH_DIGITS].to_owned()
}
