//! Recovery down: the cluster had a recovery daemon, or should have one, and none is running.

use super::{Cause, Finding, Limits, Window};
use crate::cluster_view::{ClusterView, DAEMON_SILENCE_MS};
use crate::finding::Severity;
use crate::report::Span;

/// A node that was hung or cut off needs this long to hear from the daemons again.
const CHECK_IN_SECONDS: f64 = 2.5;

/// One finding if every daemon that is known is silent.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let silent = window.held(now, |s| s.live_daemons().is_empty() && !s.daemons().is_empty());
    let unreached = window.held(now, |s| s.daemon_error.is_some() && s.live_daemons().is_empty());
    let held = match () {
        () if silent.at_least(limits.confirmations, CHECK_IN_SECONDS) => silent,
        () if unreached.at_least(limits.confirmations, DAEMON_SILENCE_MS as f64 / 1e3) => unreached,
        () => return Vec::new(),
    };
    let last_seen = now.daemons().into_iter().map(|(daemon, age_ms)| {
        format!("the recovery daemon on {} last checked in {} ago", daemon.host, Span(age_ms as f64 / 1e3))
    });
    let evidence = last_seen.chain(now.daemon_error.clone()).collect();
    vec![Finding::new(Cause::RecoveryDown, Severity::Warning, held, Vec::new(), evidence)]
}
