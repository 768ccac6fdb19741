//! Repeated crashes: a node or a worker comes back after each crash, and soon crashes again.
//!
//! The nodes do the counting, so a command that has only just started sees as much as the monitor. These findings stand
//! beside those of the single crashes, and no repair step follows from them.
//!
//! A crash may also move with the leadership, as when a request exhausts the memory of whichever node serves it. No node
//! then counts enough, so the crashes that the daemons have seen are added up across the nodes.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::exits::{describe_latest_crashes, latest_crashes};
use crate::evidence::report::Span;
use crate::fault::finding::Severity;
use api::last_words::PastCrash;
use api::past::{CrashingWorker, MAX_CRASHES, RepeatedCrashes};
use program::headline::in_words;

/// How long a crashed node may be away before its last count is too old to show.
const RESTART_SECONDS: f64 = 30.0;
/// A new process waits five seconds before it counts the end of the previous one, which may have been a repair.
const COUNTING_SECONDS: f64 = 6.0;
/// An older crash is not added to those of other nodes.
const SHARED_WITHIN_MS: u64 = 30 * 60_000;

/// A finding for each such node, and one for all such workers.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::from_iter(crashing_workers(now, window, limits));

    let shared = crashing_in_turn(now, window);
    let is_in_shared = |node: &&NodeView| shared.as_ref().is_some_and(|finding| finding.names(node.name()));
    for node in now.nodes.iter().filter(|node| !is_in_shared(node)) {
        // Each crash silences the node that does the counting, so use its last count until it is back.
        let mut sightings =
            window.recent(now, RESTART_SECONDS).filter_map(|view| view.node_at(&node.address));
        let last_counting = sightings.find(|node| can_count(node));
        let Some(crashes) = last_counting.and_then(|node| node.facts.repeated_crashes.as_ref()) else {
            continue;
        };

        let held = window.held(now, |view| {
            view.node_at(&node.address)
                .is_some_and(|node| node.facts.repeated_crashes.is_some() || !can_count(node))
        });
        if held.at_least(limits.confirmations, 0.0) {
            let mut evidence = vec![describe(node.name(), crashes)];
            evidence.extend(describe_latest_crashes(node.name(), now));
            let nodes = vec![node.name().to_owned()];
            findings.push(Finding::new(Cause::KeepsCrashing, Severity::Warning, held, nodes, evidence));
        }
    }
    findings.extend(shared);
    findings
}

/// One finding for the nodes that share a series of crashes. It needs no confirmation, because the crashes are past.
fn crashing_in_turn(now: &ClusterView, window: &Window) -> Option<Finding> {
    let (nodes, crashes) = shared_series(now)?;
    let held = window.held(now, |view| shared_series(view).is_some());

    let mut evidence = vec![format!(
        "{} have crashed {} times between them in the last {}, most recently {} ago",
        in_words(&nodes),
        crashes.count,
        Span::from_millis(crashes.first_ago_ms),
        Span::from_millis(crashes.last_ago_ms),
    )];
    evidence.extend(nodes.iter().flat_map(|node| describe_latest_crashes(node, now)));
    Some(Finding::new(Cause::KeepsCrashing, Severity::Warning, held, nodes, evidence))
}

/// The nodes whose crashes of one sort add up to a series, if there are several. A crash without a known reason does not
/// count: two kills on different hosts need have nothing in common.
fn shared_series(view: &ClusterView) -> Option<(Vec<String>, RepeatedCrashes)> {
    series_of(view, |crash| crash.exit.out_of_memory)
        .or_else(|| series_of(view, |crash| crash.exit.is_own_failure()))
}

fn series_of(
    view: &ClusterView,
    is_of_sort: fn(&PastCrash) -> bool,
) -> Option<(Vec<String>, RepeatedCrashes)> {
    let mut nodes = Vec::new();
    let mut ages_ms = Vec::new();
    for node in &view.nodes {
        let crashes = latest_crashes(node.name(), view).into_iter().filter(|crash| is_of_sort(crash));
        let own_ages_ms =
            Vec::from_iter(crashes.filter_map(|crash| crash.ago_ms).filter(|ms| *ms <= SHARED_WITHIN_MS));
        if !own_ages_ms.is_empty() {
            nodes.push(node.name().to_owned());
            ages_ms.extend(own_ages_ms);
        }
    }

    // One crash on each node is a single event, such as a broken config that has reached them all.
    let has_node_crashed_again = ages_ms.len() > nodes.len();
    if nodes.len() < 2 || !has_node_crashed_again {
        return None;
    }
    Some((nodes, RepeatedCrashes::among(ages_ms)?))
}

/// Whether the node's report can be trusted about crashes: it has a count, or the process has run long enough to have one.
fn can_count(node: &NodeView) -> bool {
    let Some(report) = &node.report else { return false };
    let has_settled = node.facts.start.is_none() && report.status.uptime_seconds >= COUNTING_SECONDS;
    has_settled || node.facts.repeated_crashes.is_some()
}

/// One finding for all workers that keep crashing.
fn crashing_workers(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let held = window.held(now, |view| !view.crashing_workers().is_empty());
    if !held.at_least(limits.confirmations, 0.0) {
        return None;
    }

    let line = |worker: &CrashingWorker| {
        let other_name = worker.host.as_ref().filter(|host| **host != worker.worker_id);
        let host = other_name.map(|host| format!(" on host {host}")).unwrap_or_default();
        describe(&format!("worker {}{host}", worker.worker_id), &worker.crashes)
    };
    let mut evidence = Vec::from_iter(now.crashing_workers().iter().map(line));
    if evidence.len() >= api::work::MAX_NAMED_WORKERS {
        evidence.insert(
            0,
            format!("at least {} workers keep crashing, and only the worst are listed", evidence.len()),
        );
    }
    Some(Finding::new(Cause::WorkerKeepsCrashing, Severity::Warning, held, Vec::new(), evidence))
}

fn describe(program: &str, crashes: &RepeatedCrashes) -> String {
    let at_least = if crashes.count as usize >= MAX_CRASHES { "at least " } else { "" };
    format!(
        "{program} has crashed or been killed {at_least}{} times in the last {}, most recently {} ago",
        crashes.count,
        Span::from_millis(crashes.first_ago_ms),
        Span::from_millis(crashes.last_ago_ms),
    )
}
