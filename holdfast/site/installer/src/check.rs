//! `holdfast site check`: finds mistakes in a site's folder without contacting a host.

use super::configs::{self, ConfigFault, Place};
use super::shell_path;
use cli_base::{CliError, print};
use site::bundle::Service;
use site::description::Unheard;
use site::folder::{Folder, Site};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The message for an expired certificate that the team itself has supplied for the monitor.
pub const EXPIRED_CERTIFICATE: &str = "the certificate in `monitor_certificate` has expired. Replace its files and apply, \
    or delete that entry from site.json, and the site issues a certificate itself";

#[derive(Debug, clap::Args)]
pub struct CheckCommand {
    /// The site's folder.
    folder: PathBuf,
}

impl CheckCommand {
    pub fn run(self) -> Result<u8, CliError> {
        let (folder, site) = Folder::open(&self.folder, tokens::now_s())?;
        let unchecked = check(&folder, &site)?;
        if site.has_expired_monitor_certificate() {
            return Err(CliError::Usage(EXPIRED_CERTIFICATE.into()));
        }
        if !unchecked.is_empty() {
            let reasons = Vec::from_iter(unchecked).join("\n  ");
            return Err(CliError::CouldNotTell(format!(
                "the check is incomplete:\n  {reasons}\nInstall the whole package here, or let the hosts check with \
                 `holdfast site apply {} --dry-run`",
                shell_path(&self.folder)
            )));
        }

        let folder = shell_path(&self.folder);
        let warnings = receiver_warnings(&self.folder, &site);
        let reservation = if warnings.is_empty() { "" } else { ", but some alerts have no receiver" };
        print::out(&format!("The files in {folder} are valid{reservation}."));
        warnings.iter().for_each(|warning| print::out(warning));
        print_advice(&self.folder, &site);

        print::out(&format!(
            "To check the hosts and the network too: holdfast site apply {folder} --dry-run"
        ));
        Ok(0)
    }
}

/// Checks the config of each service. Fails with a message that lists every invalid config. Otherwise returns the
/// reasons why some configs could not be checked on this machine, if there are any.
pub fn check(folder: &Folder, site: &Site) -> Result<BTreeSet<String>, CliError> {
    let mut invalid = BTreeSet::new();
    let mut unchecked = BTreeSet::new();
    let mut covered_settings = BTreeSet::new();

    for host in site.description.hosts() {
        let bundle = site.bundle(host)?;
        for &service in bundle.services.keys() {
            // Only the host checks this config, because an `amtool` on this machine may be of another release.
            if service == Service::Alertmanager {
                continue;
            }

            // Hosts differ only in these settings, so one check covers all hosts that have the same settings.
            let host_settings = match service {
                Service::Node => site.description.zones.get(host),
                Service::Worker => site.description.worker_arguments.get(host),
                _ => None,
            };
            if !covered_settings.insert((service, host_settings)) {
                continue;
            }

            match configs::check(&bundle, service, Place::OperatorsMachine, &folder.path) {
                Ok(()) => {}
                Err(fault @ ConfigFault::Invalid(..)) => {
                    let prefix = if service == Service::Worker { format!("{host}: ") } else { String::new() };
                    invalid.insert(format!("{prefix}{fault}"));
                }
                Err(other) => {
                    unchecked.insert(other.to_string());
                }
            }
        }
    }

    if !invalid.is_empty() {
        return Err(CliError::Usage(Vec::from_iter(invalid).join("\n")));
    }
    Ok(unchecked)
}

/// Returns a warning for each kind of alert that has no receiver.
pub fn receiver_warnings(folder: &Path, site: &Site) -> Vec<String> {
    let file = shell_path(&folder.join("receivers.json"));
    let warning = |kind| match kind {
        Unheard::Critical => format!("warning: critical alerts reach nobody. Set `people-urgent` in {file}."),
        Unheard::Warnings => format!("warning: warnings reach nobody. Set `people` in {file}."),
        Unheard::AllWithoutOwnPrometheus => format!(
            "warning: alerts reach nobody, unless a Prometheus and an Alertmanager of your own watch this site. To have \
             the daemons page you, set `webhook` in {file}."
        ),
    };
    site.receivers.unheard_alerts(&site.description).into_iter().map(warning).collect()
}

/// Prints a warning for each unsafe setting in the site's folder. These warnings do not stop an apply.
pub fn print_advice(folder: &Path, site: &Site) {
    if site.has_expired_monitor_certificate() {
        print::out(&format!("warning: {EXPIRED_CERTIFICATE}."));
    }

    if site.has_unlimited_monitor_authority() && site.state.rotation.is_none() {
        print::out(&format!(
            "warning: a browser that trusts {} would accept this site's key for any web site. Replace that authority \
             with `holdfast site rotate {} monitor-ca`, and delete the old one from every browser.",
            shell_path(&folder.join("client/monitor-ca.pem")),
            shell_path(folder)
        ));
    }

    let names =
        BTreeSet::from_iter(site.users_in_description().into_iter().map(|(name, _)| print::name(name)));
    if !names.is_empty() {
        print::out(&format!(
            "warning: site.json is meant for git, but has the password hashes of {}. Delete `auth_users` there, and add \
             each user with `holdfast site user add {} NAME --role ROLE`.",
            Vec::from_iter(names).join(", "),
            shell_path(folder)
        ));
    }
}
