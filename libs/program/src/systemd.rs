//! What a unit with `Type=notify` is told. Nothing is said where no such unit runs the program.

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

/// How often the unit's watchdog wants to be fed, where it has one: three times before it ends the program.
pub fn watchdog_interval() -> Option<Duration> {
    sd_notify::watchdog_enabled().map(|limit| limit / 3)
}

fn say(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "systemd can't be notified");
    }
}
