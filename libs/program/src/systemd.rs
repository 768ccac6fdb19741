//! Notifications for a unit with `Type=notify`. Nothing is sent if no such unit runs the program.

use sd_notify::NotifyState;
use std::time::Duration;

/// The program takes requests.
pub fn ready() {
    say(NotifyState::Ready);
}

/// The program makes progress.
pub fn feed_watchdog() {
    say(NotifyState::Watchdog);
}

/// How often to feed the unit's watchdog, if it has one: three times per timeout.
pub fn watchdog_interval() -> Option<Duration> {
    sd_notify::watchdog_enabled().map(|limit| limit / 3)
}

fn say(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "systemd can't be notified");
    }
}
