//! Remembers when the last complete backup was taken. Each node stores that time and sends it to the other members, so
//! that neither a restart nor the loss of a node makes the cluster look as if it had never been backed up.
//!
//! A backup by `coordinator backup` counts once the command has stored and verified it. A plain download counts
//! once it was sent, because the node learns nothing more about it. Both update the metric, but only a verified
//! backup passes the backup check ("Could we restore?").

use api::protection::{Answer, BACKUP_TOKEN, Safeguard};
use coordinator_config::access::outbound::PeerError;
use coordinator_node::Node;
use coordinator_telemetry::Telemetry;
use jiff::{SignedDuration, Timestamp};
use program::checks;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

const FILE: &str = "last_backup.json";

/// The route at which a node receives a peer's record of the last backup.
pub const TELL_PATH: &str = "/raft/last_backup";
const SEND_INTERVAL: Duration = Duration::from_secs(1);
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// How far in the future a backup's time may lie. A later time comes from a wrong clock.
const CLOCK_MARGIN: SignedDuration = SignedDuration::from_mins(5);

/// Locked while the file is read and then replaced, so that two updates can't overwrite each other.
static WRITING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

/// A node's record of the last backup, as it is stored and sent to the other members.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct LastBackup {
    /// When the last complete backup was taken, whether or not it was verified.
    created_at: Timestamp,
    /// The last verified backup, which may be older than `created_at`.
    verified: Option<Verified>,
}

/// A backup that the client has stored and verified.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Verified {
    pub created_at: Timestamp,
    /// When the client's access token expires. The node sees that token only when a backup is taken, typically once a
    /// night. So it stores the expiry, to be able to warn of it in between.
    pub token_expires_at: Option<Timestamp>,
}

impl Verified {
    /// Publishes the checks for this backup and for the expiry of its token.
    fn publish_checks(&self) {
        checks::publish(Safeguard::Backup.check("", Answer::Yes, "").at(self.created_at), None);
        let Some(end) = self.token_expires_at else {
            return checks::withdraw(Safeguard::Expiry, BACKUP_TOKEN);
        };
        let remedy = "Issue a new one with `holdfast token --role operator --subject backup --config NODE_CONFIG` on a node's host, and take a backup with it. If holdfast site issued it, apply the site instead.";
        checks::publish(Safeguard::Expiry.check(BACKUP_TOKEN, Answer::Yes, "").at(end).remedy(remedy), None);
    }
}

/// Restores the metric and the checks of the last backup from the file.
pub fn publish_saved(data_dir: &Path, telemetry: &Telemetry) {
    let path = data_dir.join(FILE);
    let text = match std::fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return,
        Err(error) => {
            program::passing!(warn, path = %path.display(), %error, "can't read when the last backup was sent");
            return;
        }
    };
    match serde_json::from_slice::<LastBackup>(&text) {
        Ok(last) => {
            telemetry.backup_known(unix_ms(last.created_at));
            last.verified.iter().for_each(Verified::publish_checks);
        }
        Err(error) => {
            program::passing!(warn, path = %path.display(), %error, "can't read when the last backup was sent");
        }
    }
}

/// Records a complete backup of the state at `created_at`.
pub fn record(data_dir: &Path, created_at: Timestamp, verified: Option<Verified>, telemetry: &Telemetry) {
    let _writing = WRITING.lock();
    verified.iter().for_each(Verified::publish_checks);
    let verified = verified.or_else(|| read_record(data_dir)?.verified);
    publish_and_save(data_dir, LastBackup { created_at, verified }, telemetry);
}

/// Merges a peer's record of the last backup into this node's, keeping the newer times. A record with a time in the
/// future is ignored, because it would silence the alert about a missing backup.
pub fn merge_peer_record(data_dir: &Path, peer_record: LastBackup, telemetry: &Telemetry) {
    let latest = Timestamp::now() + CLOCK_MARGIN;
    let is_plausible = |record: &LastBackup| {
        record.created_at <= latest && record.verified.is_none_or(|verified| verified.created_at <= latest)
    };
    if !is_plausible(&peer_record) {
        return;
    }
    let _writing = WRITING.lock();
    let known = read_record(data_dir).filter(is_plausible);
    let merged = known.map_or(peer_record, |known| LastBackup {
        created_at: known.created_at.max(peer_record.created_at),
        verified: peer_record.verified.into_iter().chain(known.verified).max_by_key(|it| it.created_at),
    });
    if known != Some(merged) {
        merged.verified.iter().for_each(Verified::publish_checks);
        publish_and_save(data_dir, merged, telemetry);
    }
}

/// Tells each member of the last backup: once, and again after it was unreachable.
pub async fn send_to_members(node: Node, data_dir: PathBuf) {
    // The record that each member has received, by Raft id.
    let mut delivered = BTreeMap::new();
    loop {
        tokio::time::sleep(SEND_INTERVAL).await;
        let folder = data_dir.clone();
        let Ok(Some(last)) = tokio::task::spawn_blocking(move || read_record(&folder)).await else {
            continue;
        };
        let Ok(outbound) = node.outbound() else { continue };

        // A member that was unreachable, or knows only an earlier backup, is told again.
        let mut members = node.member_standings();
        members.retain(|member| member.reachable && !member.own);
        delivered.retain(|id, record| *record == last && members.iter().any(|member| member.raft_id == *id));
        members.retain(|member| !delivered.contains_key(&member.raft_id));

        for member in members {
            // A member with a version up to 0.1.1 lacks the route. It answers 404, and does not prove that it knows
            // the cluster secret. Either sign counts as done, because telling that member again would not help.
            let is_done = match outbound.post(&member.address, TELL_PATH, &last, Some(SEND_TIMEOUT)).await {
                Ok(answer) => {
                    answer.status().is_success() || answer.status() == reqwest::StatusCode::NOT_FOUND
                }
                Err(error) => matches!(error, PeerError::Unproved { .. }),
            };
            if is_done {
                delivered.insert(member.raft_id, last);
            }
        }
    }
}

fn unix_ms(at: Timestamp) -> u64 {
    u64::try_from(at.as_millisecond()).unwrap_or(0)
}

fn read_record(data_dir: &Path) -> Option<LastBackup> {
    serde_json::from_slice(&std::fs::read(data_dir.join(FILE)).ok()?).ok()
}

/// Updates the metric and replaces the file. A failure to write is only logged.
fn publish_and_save(data_dir: &Path, last: LastBackup, telemetry: &Telemetry) {
    telemetry.backup_known(unix_ms(last.created_at));
    let write = || program::durable::replace(&data_dir.join(FILE), &serde_json::to_vec(&last)?);
    if let Err(error) = write() {
        program::passing!(warn, %error, "can't record that a backup was sent; the record is lost at the next restart");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(telemetry: &Telemetry) -> String {
        let text = telemetry.render().unwrap();
        let line = text.lines().find(|line| line.starts_with("holdfast_backup_last_timestamp_seconds"));
        line.unwrap().to_owned()
    }

    #[test]
    fn the_last_backup_outlives_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let telemetry = Telemetry::new("n1").unwrap();
        publish_saved(folder.path(), &telemetry);
        assert!(shown(&telemetry).ends_with(" 0"), "{}", shown(&telemetry));
        let at = Timestamp::from_millisecond(1_700_000_000_500).unwrap();
        record(folder.path(), at, None, &telemetry);
        let restarted = Telemetry::new("n1").unwrap();
        publish_saved(folder.path(), &restarted);
        assert!(shown(&restarted).ends_with(" 1700000000.5"), "{}", shown(&restarted));
        assert_eq!(shown(&telemetry), shown(&restarted));
    }

    #[test]
    fn a_peer_s_record_counts_where_it_is_newer_and_not_in_the_future() {
        let (folder, telemetry) = (tempfile::tempdir().unwrap(), Telemetry::new("n1").unwrap());
        let at = |second| Timestamp::from_second(second).unwrap();
        let backup = |(sent, verified): (i64, Option<i64>)| LastBackup {
            created_at: at(sent),
            verified: verified.map(|second| Verified { created_at: at(second), token_expires_at: None }),
        };
        let future = Timestamp::now().as_second() + 86_400;
        record(folder.path(), at(future), None, &telemetry);
        for (told, kept) in [
            ((20, Some(20)), (20, Some(20))),
            ((10, Some(10)), (20, Some(20))),
            ((40, None), (40, Some(20))),
            ((30, Some(30)), (40, Some(30))),
            ((future, None), (40, Some(30))),
            ((50, Some(future)), (40, Some(30))),
        ] {
            merge_peer_record(folder.path(), backup(told), &telemetry);
            assert!(read_record(folder.path()) == Some(backup(kept)), "{told:?}");
        }
    }

    #[test]
    fn a_file_that_is_none_of_ours_is_no_backup() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(FILE), "{").unwrap();
        let telemetry = Telemetry::new("n1").unwrap();
        publish_saved(folder.path(), &telemetry);
        assert!(shown(&telemetry).ends_with(" 0"));
    }
}
