//! The stop mark: a file in a node's data directory which says that the node was stopped on purpose.
//!
//! A node that is asked to end (SIGTERM, SIGINT) writes the mark before anything else and removes it
//! at its next start. A crash, `kill -9`, the OOM killer and a power loss leave none, so that the
//! recovery daemon can tell a stop from a crash at any later time, with no other node to ask.
//!
//! The mark counts until the host boots again: what ran before a reboot should run after it.

use api::condition::Condition;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::SystemTime;

/// The file's name in the data directory.
pub const FILE: &str = "stopped.json";
/// Names the present boot of the host.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// What the mark says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopMark {
    /// When the node was asked to stop.
    pub at: Timestamp,
    /// The boot of the host in which that was.
    pub boot_id: String,
    /// Why the last start since then has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Condition>,
}

impl StopMark {
    /// Writes the mark durably into `data_dir`.
    pub fn leave(data_dir: &Path) -> io::Result<()> {
        let mark = StopMark { at: Timestamp::now(), boot_id: boot_id(), refusal: None };
        crate::durable::replace(&data_dir.join(FILE), &serde_json::to_vec(&mark)?)
    }

    /// Adds a failed start to the mark, if there is one. The node would otherwise still look stopped on purpose.
    pub fn note_refusal(data_dir: &Path, refusal: Condition) -> io::Result<()> {
        let mark = match StopMark::read(data_dir) {
            Ok(Some(mark)) => mark,
            Ok(None) => return Ok(()),
            // The mark is unreadable, perhaps because another user owns it, which may also be why the start failed. The
            // folder may still allow replacing the mark, so rebuild it from the file's modification time.
            Err(_) => {
                let modified = std::fs::metadata(data_dir.join(FILE))?.modified()?;
                if !is_of_this_boot(modified) {
                    return Ok(());
                }
                let at = Timestamp::try_from(modified).map_err(io::Error::other)?;
                StopMark { at, boot_id: boot_id(), refusal: None }
            }
        };

        let mark = StopMark { refusal: Some(refusal), ..mark };
        crate::durable::replace(&data_dir.join(FILE), &serde_json::to_vec(&mark)?)
    }

    /// Removes the mark, if there is one.
    pub fn remove(data_dir: &Path) -> io::Result<()> {
        match std::fs::remove_file(data_dir.join(FILE)) {
            Err(e) if e.kind() != ErrorKind::NotFound => Err(e),
            _ => Ok(()),
        }
    }

    /// The mark in `data_dir`; none if there is none, or the host has booted since.
    pub fn read(data_dir: &Path) -> io::Result<Option<StopMark>> {
        let bytes = match std::fs::read(data_dir.join(FILE)) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(e),
        };
        let mark: StopMark = serde_json::from_slice(&bytes)?;
        Ok((mark.boot_id == boot_id()).then_some(mark))
    }
}

/// Whether the host has not booted since that time. False if its uptime is unknown.
fn is_of_this_boot(time: SystemTime) -> bool {
    let age = time.elapsed().unwrap_or_default();
    crate::proc_files::uptime().is_some_and(|uptime| age < uptime)
}

/// The id of the host's current boot. It is empty if the system has none, so that all boots count as the same one.
pub(crate) fn boot_id() -> String {
    std::fs::read_to_string(BOOT_ID).unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_start_is_noted_in_a_mark_that_cannot_be_read_but_creates_none() {
        let dir = tempfile::tempdir().unwrap();
        let refusal = crate::condition::Reason::StartRefused.about("").describe(&"not ours", &"chown it");
        StopMark::note_refusal(dir.path(), refusal.clone()).unwrap();
        assert_eq!(StopMark::read(dir.path()).unwrap(), None);

        std::fs::write(dir.path().join(FILE), "{").unwrap();
        StopMark::note_refusal(dir.path(), refusal.clone()).unwrap();
        assert_eq!(StopMark::read(dir.path()).unwrap().unwrap().refusal.unwrap().message, "not ours");

        // A mark from before the boot has lapsed, and must not count again.
        std::fs::File::create(dir.path().join(FILE)).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        StopMark::note_refusal(dir.path(), refusal).unwrap();
        assert!(StopMark::read(dir.path()).is_err());
    }

    #[test]
    fn a_mark_counts_until_the_host_boots_again() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(StopMark::read(dir.path()).unwrap(), None);
        StopMark::leave(dir.path()).unwrap();
        let mark = StopMark::read(dir.path()).unwrap().unwrap();
        let before = StopMark { boot_id: "another boot".into(), ..mark };
        std::fs::write(dir.path().join(FILE), serde_json::to_vec(&before).unwrap()).unwrap();
        assert_eq!(StopMark::read(dir.path()).unwrap(), None);
        // What can't be read is neither a mark nor none.
        std::fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(StopMark::read(dir.path()).is_err());
        StopMark::remove(dir.path()).unwrap();
        StopMark::remove(dir.path()).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
