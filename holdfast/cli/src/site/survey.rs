//! What is asked and tried before a site is changed. Nothing here changes a host or the site's folder.

use super::apply::{Run, refused};
use super::{check, network};
use crate::{CliError, print};
use site::bundle::Service;
use site::compare::Findings;
use std::collections::{BTreeMap, BTreeSet};

/// What each host would change. Fails with every reason why the site would not come up.
pub async fn survey(
    run: &mut Run,
    has_cluster_answered: bool,
) -> Result<BTreeMap<String, Findings>, CliError> {
    let listed = run.site.description.hosts();
    let is_asked = |host: &&String| !run.options.skip.contains(host);
    let mut hosts = run
        .ask(BTreeSet::from_iter(listed.iter().copied()).into_iter().filter(is_asked), "--dry-run")
        .await?;

    // A name that was corrected is gone, but its machine stays.
    let mut earlier_names = BTreeSet::new();
    for (host, found) in &hosts {
        let Some(earlier) = &found.earlier_name else { continue };
        if listed.contains(&earlier) || !earlier_names.insert(earlier.clone()) {
            return Err(refused(&[format!(
                "{host}: this machine is also in site.json under another name, and was set up as {}. List it once",
                print::name(earlier)
            )]));
        }
        print::out(&format!("{} is now called {host}.", print::name(earlier)));
    }

    // A host that was down when it was removed may be back. A member that was added by hand may have any id.
    let removed = run.options.remove.iter().filter(|host| site::description::check_host(host).is_ok());
    let mut unlisted = BTreeSet::from_iter(run.site.state.hosts.iter().chain(removed));
    unlisted.retain(|host| !listed.contains(host) && !earlier_names.contains(*host) && is_asked(host));
    hosts.extend(run.ask(unlisted.into_iter(), "--dry-run").await?);

    let mut faults = Vec::from_iter(hosts.iter().filter_map(|(host, found)| too_old(run, host, found)));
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

fn gets_monitor_certificate(found: &Findings) -> bool {
    let change = found.changes.get(&Service::Monitor);
    change.is_some_and(|change| change.files.iter().any(|path| path.ends_with("/monitor.pem")))
}

/// Why the host's package is too old for what is asked of it, if it is.
fn too_old(run: &Run, host: &String, found: &Findings) -> Option<String> {
    let has_daemon = run.site.description.nodes.contains(host);
    let lack = if run.options.overwrite && found.risks_other_monitoring() {
        "to check whether others use its Prometheus, whose metrics --overwrite could delete"
    } else if !found.is_current && has_daemon && run.site.receivers.webhook_format.is_some() {
        "for `webhook-format` in receivers.json"
    } else {
        return None;
    };
    Some(format!("{host}: its holdfast is too old {lack}. Install this version's package on that host first"))
}
