//! What the monitor can tell about its own safeguards: its unit, files and scrapes, and its host's backup timer.
//!
//! A *safeguard* is something that must be in place before a failure.

use crate::config::{Flags, MonitorConfig};
use api::protection::{Answer, Check, Safeguard};
use listener::expiry::Authority;
use program::checks::calls::SCRAPES;
use program::checks::files::{self, Drift, fingerprint_of_file};
use program::checks::{self, backup_timer, reboot};
use program::condition::Reason;
use std::time::Instant;

/// How the checks' messages name this program.
const WHO: &str = "the monitor";

/// Starts the periodic checks of a monitor that runs with these flags and this config.
pub(crate) fn start(flags: Flags, config: MonitorConfig) {
    if let Some(check) = unused_access_settings(&config) {
        checks::publish(check, None);
    }

    // The config, and the secret that signs command logins, are taken from these files only at start-up.
    let config_at_start = flags.config.as_deref().and_then(fingerprint_of_file);
    let token_at_start = access_tokens(&config).into_iter().next();

    // Once Prometheus is known to scrape this monitor, the units that send alerts are checked too.
    let mut has_prometheus = false;
    checks::repeat(move || {
        let scrapes =
            SCRAPES.check(WHO, Some("the token of the monitor's `access_token_file`"), Instant::now());
        has_prometheus |= scrapes.answer != Answer::NotSetUp;
        if has_prometheus {
            reboot::publish_alerting_units();
        }
        checks::publish(scrapes, Reason::MonitoringBroken);
        reboot::publish(WHO);

        // The drift is what a restart would do differently with the present files. A needed file that is unusable is
        // reported ahead of a changed token or a pending config change.
        let config_now = flags.config.as_deref().and_then(fingerprint_of_file);
        let drift = if config_now == config_at_start {
            // A file that lists the first token beside a new one is in the middle of a rotation.
            let is_replaced = token_at_start.as_ref().is_some_and(|it| !access_tokens(&config).contains(it));
            let other_token = || Drift::Harmful("another token in `access_token_file`".into());
            files::unusable(config.needed_files()).or_else(|| is_replaced.then(other_token))
        } else {
            match MonitorConfig::load(flags.clone()) {
                Ok(next) => {
                    files::unusable(next.needed_files()).or(Some(Drift::Pending("its config".into())))
                }
                Err(error) => Some(Drift::Broken(error.to_string())),
            }
        };
        files::publish(WHO, drift);

        // Check when the certificate authority expires.
        config.ca.as_deref().and_then(Authority::last_in).iter().for_each(Authority::publish);
        backup_timer::publish();
    });
}

/// The lines that `access_token_file` has now.
fn access_tokens(config: &MonitorConfig) -> Vec<String> {
    let file = config.access.access_token_file.as_deref().filter(|file| file.is_file());
    let text = file.and_then(|file| program::input::read_text(file).ok()).unwrap_or_default();
    text.split_whitespace().map(str::to_owned).collect()
}

/// A failed check if other hosts reach the monitor, and it has users or a certificate that it does not use.
fn unused_access_settings(config: &MonitorConfig) -> Option<Check> {
    if config.listen.ip().is_loopback() {
        return None;
    }

    let access = &config.access;
    let (unused, switch, effect) = if !access.enable_auth && !access.auth_users.is_empty() {
        ("auth_users", "enable_auth", "shows the cluster to anyone")
    } else if !access.enable_tls && access.cert_path.is_some() {
        ("cert_path", "enable_tls", "serves plain HTTP")
    } else {
        return None;
    };
    let evidence = format!("the monitor has `{unused}` without `{switch}`, so it {effect}");
    let remedy = format!("Set `{switch}` in its config, or remove `{unused}`. Then restart it.");
    Some(Safeguard::Agreement.check(WHO, Answer::No, evidence).remedy(remedy))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[test]
    fn a_certificate_that_is_not_switched_on_is_named_if_other_hosts_can_connect() {
        let said = ["127.0.0.1:1", "0.0.0.0:1"].map(|listen| {
            let flags = Flags::parse_from(["monitor", "--nodes", "127.0.0.1:2", "--listen", listen]);
            let mut config = MonitorConfig::load(flags).unwrap();
            config.access.cert_path = Some("cert.pem".into());
            unused_access_settings(&config).map(|check| check.evidence).unwrap_or_default()
        });
        assert_eq!(said, ["", "the monitor has `cert_path` without `enable_tls`, so it serves plain HTTP"]);
    }
}
