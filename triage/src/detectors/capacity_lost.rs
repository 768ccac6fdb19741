//! Lost capacity: workers have stopped responding, nobody has taken their place, and the queue has grown since.
//!
//! A queue that keeps shrinking is only slower than it would have been, and is no incident.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::report::Span;
use crate::fault::finding::Severity;
use api::past::LostCapacity;

/// The queue's growth must last for a number of rounds, however little time those rounds take.
const MIN_STREAK_SECONDS: f64 = 0.0;

/// One finding, which names the lost workers.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let Some(lost) = now.lost_capacity() else { return Vec::new() };

    // The finding begins when the queue has grown, and lasts for as long as the loss is reported.
    let has_grown =
        |view: &ClusterView| view.lost_capacity().is_some_and(|lost| lost.waiting > lost.waiting_before);
    let is_still_lost = |view: &ClusterView| view.lost_capacity().is_some();
    let streak = window.streak_with_hysteresis(
        now,
        limits.confirmations,
        MIN_STREAK_SECONDS,
        has_grown,
        is_still_lost,
    );
    let Some(streak) = streak else { return Vec::new() };

    let evidence = vec![
        format!(
            "{} stopped responding, which leaves {} of {} slots",
            name_workers(lost),
            lost.slots_left,
            lost.slots_before
        ),
        format!(
            "the queue has gone from {} to {} tasks since then, and tasks wait for {}",
            lost.waiting_before,
            lost.waiting,
            Span::from_millis(lost.waited_ms)
        ),
    ];
    vec![Finding::new(Cause::CapacityLost, Severity::Warning, streak, Vec::new(), evidence)]
}

/// "worker a", "workers a and b", or "30 workers, among them a, b and c,".
fn name_workers(lost: &LostCapacity) -> String {
    let names = program::headline::in_words(&lost.worker_ids);
    match lost.lost_workers {
        1 => format!("worker {names}"),
        count if count > lost.worker_ids.len() as u64 => format!("{count} workers, among them {names},"),
        _ => format!("workers {names}"),
    }
}
