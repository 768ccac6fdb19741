//! When the last whole backup was taken through this node: kept beside the data, so that a restart does not make the
//! cluster look as if it had never been backed up.
//!
//! A backup of `coordinator backup` counts once the command has stored and verified it. A plain download counts
//! once it was sent, because the node learns nothing more about it. Only the former answers "Could we restore?".

use api::protection::{Answer, BACKUP_TOKEN, Safeguard};
use coordinator_telemetry::Telemetry;
use jiff::Timestamp;
use program::checks;
use serde::{Deserialize, Serialize};
use std::path::Path;

const FILE: &str = "last_backup.json";

#[derive(Serialize, Deserialize)]
struct LastBackup {
    created_at: Timestamp,
    /// The last backup with a receipt, which may be an earlier one.
    verified: Option<Verified>,
}

/// A backup that its taker has stored and verified.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Verified {
    pub created_at: Timestamp,
    /// When the taker's token expires. It is used only once a night, so it has to be remembered.
    pub token_expires_at: Option<Timestamp>,
}

impl Verified {
    fn state(&self) {
        checks::state(Safeguard::Backup.check("", Answer::Yes, "").at(self.created_at), None);
        let Some(end) = self.token_expires_at else {
            return checks::withdraw(Safeguard::Expiry, BACKUP_TOKEN);
        };
        let remedy = "Issue a new one with `holdfast token --role operator --subject backup --config NODE_CONFIG`, and take a backup with it. If holdfast site issued it, apply the site instead.";
        checks::state(Safeguard::Expiry.check(BACKUP_TOKEN, Answer::Yes, "").at(end).remedy(remedy), None);
    }
}

/// Restores the metric and the checks of the last backup from the file.
pub fn recall(data_dir: &Path, telemetry: &Telemetry) {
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
            last.verified.iter().for_each(Verified::state);
        }
        Err(error) => {
            program::passing!(warn, path = %path.display(), %error, "can't read when the last backup was sent");
        }
    }
}

/// Records a whole backup of the state at `created_at`.
pub fn record(data_dir: &Path, created_at: Timestamp, verified: Option<Verified>, telemetry: &Telemetry) {
    verified.iter().for_each(Verified::state);
    telemetry.backup_known(unix_ms(created_at));
    if let Err(error) = write(data_dir, created_at, verified) {
        program::passing!(warn, %error, "can't record that a backup was sent; the record is lost at the next restart");
    }
}

fn unix_ms(at: Timestamp) -> u64 {
    u64::try_from(at.as_millisecond()).unwrap_or(0)
}

fn write(data_dir: &Path, created_at: Timestamp, verified: Option<Verified>) -> std::io::Result<()> {
    // Two backups may end at once; one after the other, so that no half file gets the name.
    static WRITING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _alone = WRITING.lock();
    let path = data_dir.join(FILE);
    let verified =
        verified.or_else(|| serde_json::from_slice::<LastBackup>(&std::fs::read(&path).ok()?).ok()?.verified);
    program::durable::replace(&path, &serde_json::to_vec(&LastBackup { created_at, verified })?)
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
        recall(folder.path(), &telemetry);
        assert!(shown(&telemetry).ends_with(" 0"), "{}", shown(&telemetry));
        let at = Timestamp::from_millisecond(1_700_000_000_500).unwrap();
        record(folder.path(), at, None, &telemetry);
        let restarted = Telemetry::new("n1").unwrap();
        recall(folder.path(), &restarted);
        assert!(shown(&restarted).ends_with(" 1700000000.5"), "{}", shown(&restarted));
        assert_eq!(shown(&telemetry), shown(&restarted));
    }

    #[test]
    fn a_file_that_is_none_of_ours_is_no_backup() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(FILE), "{").unwrap();
        let telemetry = Telemetry::new("n1").unwrap();
        recall(folder.path(), &telemetry);
        assert!(shown(&telemetry).ends_with(" 0"));
    }
}
