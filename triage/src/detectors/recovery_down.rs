//! Failures of the *watchers*, which are the monitor and the recovery daemons: no daemon is running, a host has lost its
//! daemon, a watcher's token is about to expire, or a daemon uses other limits than this observer.
//!
//! A daemon *guards* a node if it can see and start the node's process.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, DAEMON_SILENCE_MS};
use crate::evidence::report::Span;
use crate::evidence::safeguards::deadlines::observer_token_checks;
use crate::fault::finding::Severity;
use api::protection::Answer;
use api::service::CheckIn;
use jiff::Timestamp;

/// A node that was hung or cut off needs this long to hear from the daemons again.
const CHECK_IN_SECONDS: f64 = 2.5;

/// All findings about the watchers.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::from_iter(all_silent(now, window, limits));
    findings.extend(now.nodes.iter().filter_map(|node| unguarded(node.name(), now, window, limits)));
    findings.extend(expiring_tokens(now, window, limits));
    findings.extend(other_limits(now, window, limits));
    findings
}

/// The line of evidence that says when the daemon last checked in.
fn last_seen(daemon: &CheckIn, age_ms: u64) -> String {
    let CheckIn { host, listen, .. } = daemon;
    let is_wildcard = listen.contains("[::]") || listen.trim_start_matches("https://").starts_with("0.0.0.0");
    let at = if listen.is_empty() || is_wildcard { String::new() } else { format!(" ({listen})") };
    format!("the recovery daemon on {host}{at} last checked in {} ago", Span(age_ms as f64 / 1e3))
}

fn token_expiry(view: &ClusterView, daemon: &CheckIn) -> Option<Timestamp> {
    view.state_of(daemon)?.token_expires_at
}

/// Finds that no daemon is running. Either all daemons that the nodes know have stopped checking in, or none checks in
/// and the observer can't reach the daemon in its own config.
fn all_silent(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let silent = window.held(now, |then| then.live_daemons().is_empty() && !then.daemons().is_empty());
    let unreached = window.held(now, |then| then.daemon_error.is_some() && then.live_daemons().is_empty());
    let held = if silent.at_least(limits.confirmations, CHECK_IN_SECONDS) {
        silent
    } else if unreached.at_least(limits.confirmations, DAEMON_SILENCE_MS as f64 / 1e3) {
        unreached
    } else {
        return None;
    };

    // A daemon gets a new id with each start; only its latest start counts.
    let mut daemons = now.daemons();
    daemons.sort_by_key(|(daemon, age_ms)| (&daemon.host, &daemon.listen, *age_ms));
    daemons.dedup_by_key(|(daemon, _)| (&daemon.host, &daemon.listen));

    let expired = daemons.iter().find_map(|(daemon, _)| {
        let at = token_expiry(now, daemon).filter(|at| *at <= now.at)?;
        Some(format!("the token of the recovery daemon on {} expired at {at}", daemon.host))
    });
    let cause = if expired.is_some() { Cause::TokenRefused } else { Cause::RecoveryDown };
    let seen = daemons.iter().map(|(daemon, age_ms)| last_seen(daemon, *age_ms));
    let evidence = expired.into_iter().chain(seen).chain(now.daemon_error.clone()).collect();
    Some(Finding::new(cause, Severity::Warning, held, Vec::new(), evidence))
}

/// Finds that all daemons which guard this voter are silent, while other daemons are running.
fn unguarded(name: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    if !now.is_voter(name) {
        return None;
    }

    let evidence = vec![describe_silent_guard(now, name)?];
    let held = window.held(now, |view| describe_silent_guard(view, name).is_some());
    held.at_least(limits.confirmations, CHECK_IN_SECONDS)
        .then(|| Finding::new(Cause::Unguarded, Severity::Warning, held, vec![name.to_owned()], evidence))
}

/// The line of evidence about the last daemon that guarded the node. `None` if that daemon still checks in, or if no
/// daemon at all is running.
fn describe_silent_guard(view: &ClusterView, name: &str) -> Option<String> {
    // Report the daemon only if the node's host shows a sign of life. A host that is off explains a silent daemon.
    let node = view.node(name)?;
    let host_answers =
        node.failure.as_ref().is_none_or(|why| why.answered() || *why == crate::ScrapeFailure::Refused);
    let is_host_up = host_answers || node.is_heard || node.is_unresponsive();
    if !is_host_up {
        return None;
    }

    let guards = view.daemons().into_iter().filter(|(daemon, _)| view.guards(daemon, name));
    let (guard, age_ms) = guards.min_by_key(|(_, age_ms)| *age_ms)?;
    (age_ms >= DAEMON_SILENCE_MS && !view.live_daemons().is_empty()).then(|| last_seen(guard, age_ms))
}

/// Finds the watchers' tokens that expire soon, which are those that fail their protection check.
fn expiring_tokens(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let notices = |view: &ClusterView| -> Vec<String> {
        let soon = observer_token_checks(view).into_iter().filter(|token| token.answer == Answer::No);
        soon.filter_map(|token| Some(format!("{} expires at {}", token.subject, token.at?))).collect()
    };
    let held = window.held(now, |view| !notices(view).is_empty());
    held.at_least(limits.confirmations, 0.0)
        .then(|| Finding::new(Cause::TokenExpiring, Severity::Warning, held, Vec::new(), notices(now)))
}

/// Finds the running daemons whose limits differ from this observer's, and names one differing limit for each.
fn other_limits(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    // Both sides list only the limits that differ from the defaults.
    let ours = limits.changed();
    let differences = |view: &ClusterView| -> Vec<String> {
        let of_daemon = |daemon: &CheckIn| {
            let theirs = &view.state_of(daemon)?.limits;
            let key = ours.keys().chain(theirs.keys()).find(|key| ours.get(*key) != theirs.get(*key))?;
            let [here, there] =
                [&ours, theirs].map(|set| set.get(key).map_or("the default".into(), f64::to_string));
            Some(format!(
                "limits.{key} is {here} in the monitor, and {there} in the recovery daemon on {}",
                daemon.host
            ))
        };
        view.live_daemons().into_iter().filter_map(of_daemon).collect()
    };
    let held = window.held(now, |view| !differences(view).is_empty());
    held.at_least(limits.confirmations, 0.0)
        .then(|| Finding::new(Cause::LimitsDiffer, Severity::Info, held, Vec::new(), differences(now)))
}
