//! Log growth: the log grows though nothing is submitted.
//!
//! A cluster that writes to itself fills its disks, and its leader has time for little else. Normally an entry
//! comes from a request of a client or a worker, and the leader adds a few entries for each submitted task. So the log
//! is reported if it gained more entries than requests were answered, while no task was submitted.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::report::{Span, seconds_between};
use crate::fault::finding::Severity;
use api::cluster::Report;

/// The period over which growth is measured. It is long enough to absorb a burst of the leader's cleanup.
const GROWTH_SECONDS: f64 = 30.0;
/// How many entries a second the log may gain beyond the number of requests.
const SPARE_PER_SECOND: f64 = 5.0;

/// A finding for the leader whose log grows by itself.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let held = window.held(now, |round| unexplained_growth(round, window).is_some());
    if !held.at_least(limits.confirmations, 0.0) {
        return Vec::new();
    }
    let Some(leader) = &now.leader else { return Vec::new() };
    let Some((entries, seconds)) = unexplained_growth(now, window) else { return Vec::new() };

    let evidence = vec![
        format!("the log grew by {entries} entries in {}, and no task was submitted", Span(seconds)),
        "fewer requests than that were answered, so the leader writes them by itself: a fault of the program. \
         Its log at level debug names the commands; `coordinator transfer` moves leadership"
            .to_owned(),
    ];
    vec![Finding::new(Cause::LogGrowth, Severity::Warning, held, vec![leader.clone()], evidence)]
}

/// By how many entries the log grew without a cause, and in how many seconds.
fn unexplained_growth(view: &ClusterView, window: &Window) -> Option<(u64, f64)> {
    let before = window.back_from(view).find(|round| seconds_between(round.at, view.at) >= GROWTH_SECONDS)?;
    let seconds = seconds_between(before.at, view.at);
    let leader = view.leader.as_deref()?;
    let now = view.report_of(leader)?;
    let then = before.report_of(leader)?;

    // Growth counts only if the leader has not restarted and no task was submitted.
    let submitted = |report: &Report| report.totals.get("submitted").copied();
    if now.status.boot_nonce != then.status.boot_nonce || submitted(now)? != submitted(then)? {
        return None;
    }
    let entries = now.status.commit_index.checked_sub(then.status.commit_index)?;

    // A restarted node counts its requests from zero again. If a count has gone down, the total is unknown.
    let answered = view.reporting().map(|(node, report)| {
        let earlier = before.report_of(node.name())?;
        report.performance.requests.checked_sub(earlier.performance.requests)
    });
    let requests = answered.sum::<Option<u64>>()?;
    (entries as f64 > requests as f64 + SPARE_PER_SECOND * seconds).then_some((entries, seconds))
}
