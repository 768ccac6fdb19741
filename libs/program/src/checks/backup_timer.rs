//! Whether the package's nightly backup will run again. The nodes would notice only after it has missed a night.

use super::reboot;
use crate::condition::Reason;
use api::protection::{Answer, Check, Safeguard};
use std::path::Path;
use std::process::Command;

const TIMER: &str = "holdfast-backup.timer";
const SERVICE: &str = "holdfast-backup.service";
/// systemd creates this file when it first starts the timer.
const STAMP: &str = "/var/lib/systemd/timers/stamp-holdfast-backup.timer";

/// Publishes a failed check if the timer is off or the last backup has failed, and withdraws the check otherwise. A
/// host on which the timer was never started is not checked.
pub fn publish() {
    let is_set_up = reboot::is_run_by_systemd() && Path::new(STAMP).exists();
    let failed_check = if is_set_up { check_timer() } else { None };
    match failed_check {
        Some(check) => super::publish(check, Reason::BackupFailed),
        None => super::withdraw(Safeguard::Backup, TIMER),
    }
}

/// Asks systemd about the timer and its service. Returns the failed check, if anything is wrong.
fn check_timer() -> Option<Check> {
    // Without D-Bus, `systemctl` gives an ordinary user no answer. Then only `is_enabled`, which reads symlinks, is
    // checked.
    let output = Command::new("timeout").args(["5", "systemctl", "is-active", TIMER, SERVICE]).output();
    let states =
        output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    let is_enabled = reboot::check_unit(TIMER, TIMER, Path::new("/")).answer != Answer::No;
    fault(&crate::machine::host_name(), is_enabled, &states)
}

/// The failed check, if anything is wrong. `states` is the output of `systemctl is-active`: one line for the timer, and
/// one for its service.
fn fault(host: &str, is_enabled: bool, states: &str) -> Option<Check> {
    let check = |evidence: String| Safeguard::Backup.check(TIMER, Answer::No, evidence);
    let mut lines = states.lines();
    let timer_state = lines.next();
    let service_state = lines.next();

    if matches!(timer_state, Some("inactive" | "failed")) || !is_enabled {
        let state = if is_enabled { "stopped" } else { "not enabled" };
        return Some(check(format!("{TIMER} on {host} is {state}")).remedy(format!(
            "On {host}, run `sudo systemctl enable --now {TIMER}`, or `sudo rm {STAMP}` if that host no longer takes backups."
        )));
    }
    (service_state == Some("failed")).then(|| {
        check(format!("the last backup on {host} has failed")).remedy(format!(
            "On {host}, fix what `sudo journalctl -u {SERVICE}` shows, and run `sudo systemctl start {SERVICE}`."
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_that_will_not_fire_and_a_run_that_failed_are_named() {
        for (is_enabled, states, output) in [
            (true, "active\ninactive\n", None),
            (true, "", None),
            (false, "", Some("holdfast-backup.timer on ops is not enabled")),
            (true, "inactive\ninactive\n", Some("holdfast-backup.timer on ops is stopped")),
            (true, "active\nfailed\n", Some("the last backup on ops has failed")),
        ] {
            assert_eq!(fault("ops", is_enabled, states).map(|check| check.evidence).as_deref(), output);
        }
    }
}
