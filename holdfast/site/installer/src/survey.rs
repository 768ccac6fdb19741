//! The survey: a dry run on every host and a check of the network, which both come before any change to a site.
//!
//! Nothing here changes a host or the site's folder.

use super::apply::{SiteRun, refused};
use super::{check, network};
use cli_base::{CliError, print};
use site::bundle::Service;
use site::compare::{Findings, names_of_one_machine};
use std::collections::{BTreeMap, BTreeSet};

/// Returns what each host would change. Fails with every reason why the site would not come up.
///
/// Also sets `run.outdated_hosts`, and removes the earlier names of renamed hosts from the site's state in memory.
pub async fn survey(
    run: &mut SiteRun,
    has_cluster_answered: bool,
) -> Result<BTreeMap<String, Findings>, CliError> {
    let mut listed = BTreeSet::from_iter(run.site.description.hosts());
    listed.retain(|host| !run.options.skip.contains(host));
    let mut hosts = run.install_on_hosts(listed.into_iter(), "--dry-run").await?;

    check_aliases(&hosts)?;
    let earlier_names = check_renames(run, &hosts)?;
    let unlisted = unlisted_hosts(run, &earlier_names);
    hosts.extend(run.install_on_hosts(unlisted.into_iter(), "--dry-run").await?);

    let mut faults = Vec::from_iter(hosts.iter().filter_map(|(host, found)| why_too_old(run, host, found)));
    if run.site.has_expired_monitor_certificate() && hosts.values().any(gets_monitor_certificate) {
        faults.push(check::EXPIRED_CERTIFICATE.into());
    }
    if !run.options.no_network_check {
        faults.extend(network::faults(run, &hosts, has_cluster_answered).await);
    }
    if !faults.is_empty() {
        return Err(refused(&faults));
    }

    run.site.state.hosts.retain(|host| !earlier_names.contains(host));
    run.outdated_hosts =
        hosts.iter().filter(|(_, found)| !found.is_current).map(|(host, _)| host.clone()).collect();
    Ok(hosts)
}

/// Fails if several of the `hosts` are one machine. A machine takes the bundle of only one name.
fn check_aliases(hosts: &BTreeMap<String, Findings>) -> Result<(), CliError> {
    let faults = Vec::from_iter(names_of_one_machine(hosts).into_iter().map(|names| {
        format!(
            "{} are one machine. Use one name for it everywhere in site.json: a host may run a node, the monitor and a \
             worker at once",
            names.join(" and ")
        )
    }));
    if faults.is_empty() { Ok(()) } else { Err(refused(&faults)) }
}

/// Announces each host whose name the operator has corrected, and returns the earlier names. Fails if site.json lists
/// one machine under two names.
fn check_renames(run: &SiteRun, hosts: &BTreeMap<String, Findings>) -> Result<BTreeSet<String>, CliError> {
    let listed = run.site.description.hosts();
    let mut earlier_names = BTreeSet::new();

    for (host, found) in hosts {
        let Some(earlier) = &found.earlier_name else { continue };
        if listed.contains(&earlier) || earlier_names.contains(earlier) {
            return Err(refused(&[format!(
                "{host}: this machine is also in site.json under another name, and was set up as {}. List it once",
                print::name(earlier)
            )]));
        }
        earlier_names.insert(earlier.clone());
        print::out(&format!("{} is now called {host}.", print::name(earlier)));
    }
    Ok(earlier_names)
}

/// Returns the hosts that are missing from site.json, but may still run the site's services. Omits skipped hosts.
fn unlisted_hosts<'a>(run: &'a SiteRun, earlier_names: &BTreeSet<String>) -> BTreeSet<&'a String> {
    // `--remove` counts too, because a host that was down when it was removed may be back. But that option can also
    // name a member that was added by hand, whose id need not be a host name.
    let removed = run.options.remove.iter().filter(|host| site::description::check_host(host).is_ok());
    let mut unlisted = BTreeSet::from_iter(run.site.state.hosts.iter().chain(removed));

    // An earlier name is not a host that leaves: its machine stays in the site under the corrected name.
    let listed = run.site.description.hosts();
    unlisted.retain(|host| {
        !listed.contains(host) && !earlier_names.contains(*host) && !run.options.skip.contains(host)
    });
    unlisted
}

/// Returns true if the host would write the monitor's certificate.
fn gets_monitor_certificate(found: &Findings) -> bool {
    let Some(change) = found.changes.get(&Service::Monitor) else { return false };
    change.files.iter().any(|path| path.ends_with("/monitor.pem"))
}

/// Returns a message if the host's package is too old for this apply. A package is *current* if it is later than 0.2.0.
fn why_too_old(run: &SiteRun, host: &String, found: &Findings) -> Option<String> {
    let has_recovery_daemon = run.site.description.nodes.contains(host);
    let needed_for = if run.options.overwrite && found.risks_other_monitoring() {
        "to check whether others use its Prometheus, whose metrics --overwrite could delete"
    } else if !found.is_current && has_recovery_daemon && run.site.receivers.webhook_format.is_some() {
        "for `webhook-format` in receivers.json"
    } else {
        return None;
    };
    Some(format!(
        "{host}: its holdfast is too old {needed_for}. Install this version's package on that host first"
    ))
}
