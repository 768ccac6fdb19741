//! Notifications for a unit with `Type=notify`. Nothing is sent if no such unit runs the program.

use sd_notify::NotifyState;
use std::time::Duration;

/// Tells systemd that the program is ready for requests.
pub fn ready() {
    notify(NotifyState::Ready);
}

/// Sets the line that `systemctl status` shows.
pub(crate) fn status(line: &str) {
    notify(NotifyState::Status(line));
}

/// Tells systemd's watchdog that the program still makes progress.
pub fn feed_watchdog() {
    notify(NotifyState::Watchdog);
}

/// How often to feed the unit's watchdog, if it has one: three times per timeout.
pub fn watchdog_interval() -> Option<Duration> {
    sd_notify::watchdog_enabled().map(|limit| limit / 3)
}

/// Sends a notification. A failure raises a condition, which the next success clears.
fn notify(state: NotifyState<'_>) {
    let failure =
        sd_notify::notify(&[state]).err().map(|error| format!("systemd can't be notified: {error}"));
    crate::condition::Reason::Impaired
        .about("systemd")
        .set(failure, "Check NOTIFY_SOCKET and the unit's sandbox, or systemd may kill the process.");
}
