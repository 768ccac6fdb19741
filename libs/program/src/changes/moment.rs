//! A point in time on one host, which survives both a restart of the program and a step of the clock.

use crate::proc_files::uptime;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::sync::LazyLock;
use std::time::Duration;

static BOOT_ID: LazyLock<String> = LazyLock::new(crate::stop_mark::boot_id);

/// The time by the wall clock, and by the host's uptime.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// The wall clock.
    pub at: Timestamp,
    /// Empty if the system provides no boot id or no uptime.
    pub(super) boot_id: String,
    pub(super) uptime: Duration,
}

impl Moment {
    /// The present.
    pub fn now() -> Moment {
        let at = Timestamp::now();
        match uptime() {
            Some(uptime) => Moment { at, boot_id: BOOT_ID.clone(), uptime },
            None => Moment { at, boot_id: String::new(), uptime: Duration::ZERO },
        }
    }

    /// The time that has passed since an earlier moment. Within one boot it is measured by the uptime, which setting
    /// the clock does not affect. Across a reboot it is measured by the wall clock, but is at least the current uptime.
    pub(super) fn since(&self, earlier: &Moment) -> Duration {
        let by_clock = Duration::try_from(self.at.duration_since(earlier.at)).unwrap_or_default();
        if self.boot_id != earlier.boot_id {
            return by_clock.max(self.uptime);
        }

        // Fall back to the wall clock if the uptime is unknown or has gone backwards. In some containers the uptime
        // restarts with the container, while the boot id remains the host's.
        match self.uptime.checked_sub(earlier.uptime) {
            Some(by_uptime) if !self.boot_id.is_empty() => by_uptime,
            _ => by_clock,
        }
    }

    pub(super) fn earlier_by(&self, age: Duration) -> Timestamp {
        self.at.checked_sub(age).unwrap_or(self.at)
    }
}
