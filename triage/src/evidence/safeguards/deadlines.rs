//! Checks of the safeguards that run out over time: the backup, certificates and tokens, and free disk space.

use super::Site;
use crate::evidence::report::seconds_between;
use crate::{Cause, ClusterView};
use api::protection::Answer::{self, No, NotSetUp, Yes};
use api::protection::Safeguard::{Backup, Disk, Expiry};
use api::protection::{BACKUP_TOKEN, Check};
use jiff::{SignedDuration, Timestamp};

/// How long in advance an expiry or a full disk is reported.
const NOTICE_SECONDS: f64 = 14.0 * 86_400.0;
/// A nightly backup may be two hours late.
const MAX_BACKUP_AGE_SECONDS: f64 = 26.0 * 3_600.0;
/// How far in the future a backup's date may lie, to allow for clocks that differ. Such a backup counts as recent for
/// that much longer, so the margin must stay small.
const MAX_BACKUP_LEAD_SECONDS: f64 = 2.0 * 3_600.0;
/// The longest time that is expected between two rounds of an observer.
const SLOWEST_ROUND: SignedDuration = SignedDuration::from_mins(1);

fn format_date(at: Timestamp) -> String {
    at.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

/// The time that deadlines are compared with. The nodes' clocks are preferred, because the observer's clock may be
/// wrong, and a daemon does not follow corrections of the clock after its start.
fn cluster_time(view: &ClusterView) -> Timestamp {
    view.time_of_most_nodes().unwrap_or(view.at)
}

/// Whether a backup's date is in the past, allowing for a small clock error. A later date comes from a wrong clock, and
/// must not make the backup count as recent.
fn is_plausible_date(at: Timestamp, view: &ClusterView) -> bool {
    seconds_between(cluster_time(view), at) <= MAX_BACKUP_LEAD_SECONDS
}

fn is_recent(at: Timestamp, view: &ClusterView) -> bool {
    is_plausible_date(at, view) && seconds_between(at, cluster_time(view)) <= MAX_BACKUP_AGE_SECONDS
}

/// `Yes` if `until` is at least the notice period away, and otherwise `No`.
fn outlasts_notice(until: Timestamp, view: &ClusterView) -> Answer {
    if seconds_between(cluster_time(view), until) < NOTICE_SECONDS { No } else { Yes }
}

/// Judges the newest backup that any node knows of. A voter that is silent may know of a newer one.
pub(crate) fn backup(site: &Site<'_>) -> Vec<Check> {
    let times = site.checks_of(Backup).filter(|check| check.answer == Yes).filter_map(|check| check.at);

    // A backup with a plausible date is preferred to any that is dated in the future.
    let newest = times.max_by_key(|at| (is_plausible_date(*at, site.view), *at));
    if let Some(at) = newest.filter(|at| is_recent(*at, site.view)) {
        return vec![
            Backup.check("", Yes, format!("a backup of {} was stored and verified", format_date(at))).at(at),
        ];
    }

    // No recent backup is known. That is not reported here in three cases:
    // - A backup job is failing, which has its own incident.
    // - A voter has not reported, and it may know of a newer backup.
    // - No voter is known.
    let unknown_checks = site.unknown_checks_of_voters(Backup);
    let is_job_failing = site.checks_of(Backup).any(|check| check.answer == No);
    if is_job_failing || !unknown_checks.is_empty() || site.voters().next().is_none() {
        return unknown_checks;
    }

    vec![match newest {
        Some(at) if !site.does_without(Backup) => {
            let evidence = format!("a daily backup is expected, but the last verified one is from {}", format_date(at));
            Backup.check("", No, evidence).at(at).remedy(Cause::RestoreAtRisk.instruction())
        }
        _ => Backup.check("", NotSetUp, "no backup has been stored and verified").remedy(
            "Run `holdfast backup --out backup-$(date -I).tar` every day. With the package, fill in /etc/holdfast/backup.env on one \
             host and run `sudo systemctl enable --now holdfast-backup.timer`.",
        ),
    }]
}

/// The check of the credential `subject`, which expires at `at`.
fn expiry_check(subject: &str, at: Timestamp, view: &ClusterView) -> Check {
    let verb = if at <= cluster_time(view) { "expired" } else { "expires" };
    Expiry
        .check(subject, outlasts_notice(at, view), format!("{subject} {verb} on {}", format_date(at)))
        .at(at)
}

/// The expiry checks for the tokens of the monitor and of the running daemons. They are kept apart from [`credentials`],
/// because these tokens have their own cause of incidents, `TokenExpiring`.
pub(crate) fn observer_token_checks(view: &ClusterView) -> Vec<Check> {
    let token_check = |owner: &str, expires_at: Timestamp| {
        let subject = format!("the token of {owner}");
        expiry_check(&subject, expires_at, view).remedy(Cause::TokenExpiring.instruction())
    };
    let mut checks = Vec::new();

    // The monitor's token is checked only while some node reports. Once that token has expired, every node refuses it,
    // and the refusal is an incident of its own.
    if view.reporting().next().is_some()
        && let Some(expires_at) = view.token_expires_at
    {
        checks.push(token_check("the monitor", expires_at));
    }

    for daemon in view.live_daemons() {
        if let Some(expires_at) = view.state_of(daemon).and_then(|state| state.token_expires_at) {
            checks.push(token_check(&format!("the recovery daemon on {}", daemon.host), expires_at));
        }
    }
    checks
}

/// The check of the token that the newest backup was taken with, if that backup is recent. Nodes that served older
/// backups may remember a token that has since been replaced.
fn backup_token(view: &ClusterView) -> Option<&Check> {
    let node_statements =
        view.statements().into_iter().filter(|statement| statement.program == api::condition::Program::Node);
    let recent_backups = node_statements.filter_map(|statement| {
        let backup_at = statement.checks.iter().find(|check| check.safeguard == Backup)?.at?;
        is_recent(backup_at, view).then_some((backup_at, statement))
    });

    let (_, newest_statement) = recent_backups.max_by_key(|(backup_at, _)| *backup_at)?;
    newest_statement.checks.iter().find(|check| check.subject == BACKUP_TOKEN)
}

/// The certificates and tokens that [`observer_token_checks`] does not cover, each with the earliest expiry that any program
/// reports.
pub(crate) fn credentials(site: &Site<'_>) -> Vec<Check> {
    let others = site.checks_of(Expiry).filter(|check| check.subject != BACKUP_TOKEN);
    let mut reported = Vec::from_iter(others.chain(backup_token(site.view)));

    // Keep the earliest expiry of each credential, and order the credentials by it.
    reported.sort_by_key(|check| (&check.subject, check.at));
    reported.dedup_by_key(|check| &check.subject);
    reported.sort_by_key(|check| check.at);

    let judge = |check: &Check| match check.at {
        Some(at) => expiry_check(&check.subject, at, site.view).remedy(&check.remedy),
        None => check.clone(),
    };
    reported.into_iter().map(judge).chain(site.unknown_checks_of_voters(Expiry)).collect()
}

/// Whether a certificate or token that is in use has expired within one round (`SLOWEST_ROUND`) before or after `moment`.
/// The ledger asks this when a warning of an expiry vanishes, to tell an expired credential from a renewed one.
pub(crate) fn has_credential_expired(view: &ClusterView, moment: Timestamp) -> bool {
    let earliest = moment - SLOWEST_ROUND;
    // An expiry after the present round has not happened yet.
    let latest = view.at.min(moment + SLOWEST_ROUND);
    let period = earliest..=latest;
    credentials(&Site::new(view)).iter().any(|check| check.at.is_some_and(|at| period.contains(&at)))
}

/// The check of each disk. Its answer is `No` if the disk will be full within the notice period.
pub(crate) fn disks(site: &Site<'_>) -> Vec<Check> {
    let judge = |check: &Check| {
        let Some(at) = check.at else { return check.clone() };
        let evidence = format!(
            "at the history's present growth, the disk of {} will be full on {}",
            check.subject,
            format_date(at)
        );
        Check { answer: outlasts_notice(at, site.view), evidence, ..check.clone() }
    };
    site.checks_of(Disk).map(judge).collect()
}
