//! The id with which several hosts restore the same cluster.
//!
//! Each host computes the first state by itself, from the archive, the voters and their addresses. A host with
//! another archive or other voters would compute a different state, and must be refused. So a *bound* id has the
//! form `NAME.MEMBERS.ARCHIVE`: NAME is random or chosen by the operator, MEMBERS is a hash of the voters with
//! their addresses, and ARCHIVE is a hash of the archive.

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

/// Refuses a bound id that was made for other voters. An id that is not bound passes.
pub(super) fn check_voters(id: Option<&str>, voters: &Voters) -> Result<(), BackupError> {
    let configured = listed(voters);
    if id.and_then(hashes).is_none_or(|(members, _)| members == short_hash(configured.as_bytes())) {
        return Ok(());
    }
    Err(BackupError::Refused(format!(
        "this restore id was made for other members than the configs here name ({configured}). Make `peers` name the same voters, at the same addresses, as the first host printed. If this node is not among those, start it with an empty data directory instead, and it joins; nothing was changed"
    )))
}

/// Returns the id of this restore, given the id that the operator passed, if any.
///
/// Without a given id, a random name is bound to the voters and the archive. A given id is bound too, unless it is
/// bound already, comes from a release up to 0.1.1, or is for a single voter.
pub(super) fn bind(given: Option<&str>, voters: &Voters, archive_hash: u128) -> Result<String, BackupError> {
    let archive = short_hash(&archive_hash.to_le_bytes());
    let bound = |name: &str| format!("{name}.{}.{archive}", short_hash(listed(voters).as_bytes()));
    let Some(id) = given else {
        return Ok(bound(&random_hex().map_err(|e| BackupError::Refused(e.to_string()))?));
    };
    // An id that is already bound is kept, but it must be for this archive.
    if let Some((_, archive_in_id)) = hashes(id) {
        if archive_in_id != archive {
            return Err(BackupError::Refused(
                "this restore id was made for another backup: use the same file as on the first host; nothing was changed".into(),
            ));
        }
        return Ok(id.to_owned());
    }

    // An id that a version up to 0.1.1 printed is kept, because the first host has already derived the cluster from
    // it.
    let is_old_id = is_hex(id, OLD_ID_DIGITS);
    // A single voter's id is kept too, because no other host has to agree with it.
    let is_single_voter = voters.len() <= 1;
    if is_old_id || is_single_voter { Ok(id.to_owned()) } else { Ok(bound(id)) }
}

/// Whether an id binds the voters and the archive.
pub(super) fn is_bound(id: &str) -> bool {
    hashes(id).is_some()
}

/// Lists the voters as `node-1=host:port, node-2=host:port`.
pub(super) fn listed(voters: &Voters) -> String {
    voters.iter().map(|(id, address)| format!("{id}={address}")).collect::<Vec<_>>().join(", ")
}

/// The MEMBERS and ARCHIVE hashes of a bound id. `None` if the id is not bound.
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
