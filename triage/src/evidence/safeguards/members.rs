//! Checks the safeguards that every member or daemon should have, and compares the members with each other.
//!
//! A daemon *guards* the nodes that it can restart.

use super::{Site, omissions};
use crate::evidence::difference::difference;
use api::condition::{Program, Statement};
use api::installation::Installation;
use api::protection::Answer::{No, NotSetUp, Unknown, Yes};
use api::protection::Check;
use api::protection::Safeguard::{self, *};
use api::service::CheckIn;
use std::collections::{BTreeMap, BTreeSet};

/// The remedy for a missing recovery daemon.
const START_DAEMON: &str = "Run a recovery daemon on each voter's host, with that node in its `nodes`. With the package, \
    run `sudo systemctl enable --now holdfast-recovery` on each of those hosts.";

/// All checks that don't depend on the time.
pub(crate) fn checks(site: &Site<'_>) -> Vec<Check> {
    if site.voters().next().is_none() {
        return Vec::new();
    }

    let mut checks = Vec::new();
    for safeguard in [Restart, Reboot, Prometheus] {
        checks.extend(voter_checks(site, safeguard));
        checks.extend(non_voter_checks(site, safeguard));
    }

    // These checks are passed on as the programs reported them. For `Backup` and `Agreement`, only the failed checks are
    // passed on, because `deadlines::backup` and `agreement` decide whether the answer is `Yes`.
    checks.extend(site.checks_of(Files).chain(site.checks_of(Monitor)).cloned());
    checks.extend(
        site.checks_of(Backup).chain(site.checks_of(Agreement)).filter(|check| check.answer == No).cloned(),
    );

    checks.extend(alert_paths(site));
    checks.extend(daemons_with_less_setup(site, Receivers, "fewer receivers than another", "alerts"));
    checks.extend(daemons_with_less_setup(
        site,
        Monitor,
        "no `monitor_url`, though another has",
        "monitor_url",
    ));
    checks.extend(agreement(site));
    checks.push(spread(site));
    checks
}

/// One check of the safeguard for each voter. If a voter lacks a safeguard that other voters have, that is taken for a
/// mistake, and its answer becomes `No` after a while (see `omissions`).
fn voter_checks(site: &Site<'_>, safeguard: Safeguard) -> Vec<Check> {
    let checks = site.voters().map(|name| member_check(site, safeguard, name));
    checks.map(|check| omissions::escalate_if_omission(site, check)).collect()
}

/// One check of the safeguard for each node that is not a voter, if some program has reported on that node.
fn non_voter_checks(site: &Site<'_>, safeguard: Safeguard) -> Vec<Check> {
    let subjects = site.checks_of(safeguard).map(|check| check.subject.as_str());
    let non_voters = BTreeSet::from_iter(subjects.filter(|subject| !site.view.is_voter(subject)));
    let checks = non_voters.into_iter().filter_map(|subject| site.best_check(safeguard, subject));

    // A learner or a standby node needs no daemon, so its `Restart` check is listed only if the answer is `No`.
    checks.filter(|check| safeguard != Restart || check.answer == No).cloned().collect()
}

/// The check of one safeguard for one member. If no program has reported one, the answer is `Unknown`. The exception is
/// `Restart`, which is `NotSetUp` if it is certain that no daemon guards the member.
pub(super) fn member_check(site: &Site<'_>, safeguard: Safeguard, name: &str) -> Check {
    if let Some(check) =
        site.best_check(safeguard, name).cloned().or_else(|| site.unknown_check_of(safeguard, name))
    {
        return check;
    }
    if safeguard != Restart {
        return safeguard.check(name, Unknown, format!("{name} has not checked this yet"));
    }

    // A daemon whose state is unknown may be the one that guards this node.
    let may_guard = |daemon: &CheckIn| site.view.state_of(daemon).is_none() || site.view.guards(daemon, name);
    if site.view.daemons().into_iter().any(|(daemon, _)| may_guard(daemon)) {
        Restart.check(name, Unknown, format!("no recovery daemon has said whether it would restart {name}"))
    } else {
        Restart.check(name, NotSetUp, format!("no recovery daemon would restart {name}")).remedy(START_DAEMON)
    }
}

/// Checks the two ways in which an alert reaches a person: through Alertmanager, and from a daemon to its receivers.
fn alert_paths(site: &Site<'_>) -> Vec<Check> {
    let mut checks = Vec::from_iter(site.checks_of(Alertmanager).cloned());

    // Every daemon of this release reports a check of Alertmanager. If there are daemons but no such check, the daemons
    // have not reported on alerting at all. The answer is then unknown, for Alertmanager and for the receivers.
    let are_daemons_silent = checks.is_empty() && !site.view.daemons().is_empty();
    if are_daemons_silent {
        checks.push(Alertmanager.check("", Unknown, "no recovery daemon has said whether alerts reach it"));
    } else if checks.is_empty() {
        let evidence = "there is no recovery daemon to confirm that Alertmanager sends alerts";
        checks.push(Alertmanager.check("", NotSetUp, evidence).remedy(START_DAEMON));
    }

    let receivers = one_check_per_receiver(site);
    if receivers.is_empty() && are_daemons_silent {
        checks.push(Receivers.check("", Unknown, "no recovery daemon has said where it sends alerts"));
    } else if receivers.is_empty() {
        checks.push(Receivers.check("", NotSetUp, "no recovery daemon has a receiver for its alerts").remedy(
            "Set `alerts.webhook_url` or `alerts.alertmanager_urls` in the daemons' configs, restart them, and run \
             `holdfast drill page`.",
        ));
    }
    checks.extend(receivers.into_iter().cloned());
    checks
}

/// Picks the most telling check of each receiver. Daemons take turns at a shared receiver, so perhaps only one of them
/// has tried it. A failed delivery is preferred, then a successful one, and among equals the newest.
fn one_check_per_receiver<'a>(site: &Site<'a>) -> Vec<&'a Check> {
    let preference = |check: &Check| match check.answer {
        No => 0,
        Yes => 1,
        NotSetUp | Unknown => 2,
    };

    let mut checks = Vec::from_iter(site.checks_of(Receivers));
    checks.sort_by_key(|check| (&check.subject, preference(check), std::cmp::Reverse(check.at)));
    checks.dedup_by_key(|check| &check.subject);
    checks
}

/// A `NotSetUp` for each daemon that reports fewer checks of the safeguard than another daemon. All daemons need the
/// same setup, because any of them may be the only survivor of a failure.
///
/// `lack` completes the sentence "the daemon has ...", and `key` is the config key to correct.
fn daemons_with_less_setup(site: &Site<'_>, safeguard: Safeguard, lack: &str, key: &str) -> Vec<Check> {
    let mut daemons = site.view.statements();
    daemons.retain(|it| it.program == Program::Daemon && !it.checks.is_empty());
    let count = |daemon: &Statement| daemon.checks.iter().filter(|it| it.safeguard == safeguard).count();
    let most = daemons.iter().copied().map(count).max().unwrap_or(0);
    let lesser = daemons.into_iter().filter(|daemon| count(daemon) < most).map(|daemon| {
        let who = site.view.speaker(daemon);
        let remedy = format!("Give every daemon the same `{key}`, and restart those that you changed.");
        safeguard.check(&who, NotSetUp, format!("{who} has {lack}")).remedy(remedy)
    });
    lesser.collect()
}

/// Checks that the members run the same version.
///
/// The `Yes` also speaks of access rules and timers, which are not compared here. They have their own detectors. If one
/// of those finds a difference, `troubles::add` replaces the `Yes` with a `No`.
fn agreement(site: &Site<'_>) -> Vec<Check> {
    let members = site.view.reporting().filter(|(node, _)| node.takes_part());
    let versions = members.map(|(node, report)| (node.name(), "the version", &report.status.version));
    let mut checks = site.unknown_checks_of_voters(Agreement);
    if let Some((_, evidence)) = difference(versions) {
        checks.push(Agreement.check("", No, evidence.join("; ")).remedy("Finish the upgrade."));
    } else if checks.is_empty() {
        checks.push(Agreement.check("", Yes, "the members have the same access rules, timers and version"));
    }
    checks
}

/// Whether a majority would outlast the loss of any one host or zone.
fn spread(site: &Site<'_>) -> Check {
    let quorum = &site.view.quorum;
    let voters_to_spare = quorum.voters.len().saturating_sub(quorum.majority);
    if voters_to_spare == 0 {
        let evidence = "with fewer than three voters, the loss of one stops the cluster";
        return Spread.check("", NotSetUp, evidence).remedy("Run three voters, each on its own host.");
    }

    let mut domains = voters_by_failure_domain(site).into_iter();
    if let Some((domain, voters)) = domains.find(|(_, voters)| voters.len() > voters_to_spare) {
        let kind = domain.kind;
        // A host's name is only a fingerprint.
        let name = if kind == "host" { String::new() } else { format!(" ({})", domain.name) };
        let evidence =
            format!("{} share a {kind}{name}, whose loss would stop the cluster", voters.join(", "));
        let remedy = format!("Move voters until no {kind} has more than {voters_to_spare}.");
        return Spread.check("", NotSetUp, evidence).remedy(remedy);
    }

    // Each pod looks like a host of its own from inside.
    let is_in_pod = |name: &&str| site.view.installations.get(*name) == Some(&Installation::Kubernetes);
    if let Some(name) = site.voters().filter(is_in_pod).find(|name| site.view.pod(name).is_none()) {
        let evidence = format!("no recovery daemon has said on which machine Kubernetes runs {name}");
        let remedy = "Run a recovery daemon with the actuator `kubernetes`, and let it read the nodes' pods.";
        return Spread.check(name, Unknown, evidence).remedy(remedy);
    }

    // A silent voter may share a host or a zone with others without that being known.
    let silent = site.voters().find(|name| site.view.report_of(name).is_none());
    let unknown = silent.and_then(|name| site.unknown_check_of(Spread, name));
    unknown.unwrap_or_else(|| Spread.check("", Yes, "a majority would outlast the loss of any one host"))
}

/// A host or a zone. All nodes in it can be lost at once.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FailureDomain<'a> {
    /// "host", "machine" (of Kubernetes) or "zone".
    kind: &'static str,
    name: &'a str,
}

/// The names of the voters on each host and in each zone.
fn voters_by_failure_domain<'a>(site: &Site<'a>) -> BTreeMap<FailureDomain<'a>, Vec<&'a str>> {
    let view = site.view;
    let mut domains: BTreeMap<FailureDomain<'a>, Vec<&'a str>> = BTreeMap::new();
    for node in site.voters().filter_map(|name| view.node(name)) {
        // A node names its machine as the subject of its `Spread` check. Without that check, the host in the node's
        // address is used.
        let statements = node.stated.iter().flat_map(|stated| &stated.statements);
        let mut node_checks = statements.filter(|it| it.name == node.name()).flat_map(|it| &it.checks);
        let machine = node_checks.find(|check| check.safeguard == Spread).map(|check| check.subject.as_str());
        let pod = view.pod(node.name());
        if let Some(name) = pod.and_then(|pod| pod.machine.as_deref()) {
            domains.entry(FailureDomain { kind: "machine", name }).or_default().push(node.name());
        } else if let Some(name) = machine.or_else(|| Some(node.address.rsplit_once(':')?.0)) {
            domains.entry(FailureDomain { kind: "host", name }).or_default().push(node.name());
        }

        let configured_zone = node.report.as_ref().and_then(|report| report.config.zone.as_deref());
        if let Some(name) = pod.and_then(|pod| pod.zone.as_deref()).or(configured_zone) {
            domains.entry(FailureDomain { kind: "zone", name }).or_default().push(node.name());
        }
    }
    domains
}
