//! Bad report: a node answers, but not with a report.
//!
//! A missing endpoint or an unreadable answer is itself a fault, because no other detector can see that node.
//!
//! This detector also reports:
//! - Two addresses that lead to one process. One of them is a mistake in the observer's list of nodes.
//! - An address at which several nodes answer in turn, so that its rounds can't be compared.
//! - A node of a newer version than the observer, which can't read the new parts of its report.
//! - A node that serves no metrics.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::report::{ScrapeFailure, shorten};
use crate::fault::finding::Severity;
use std::collections::BTreeMap;

/// The fewest changes of the id at an address that show several nodes behind it. A replaced node makes one change, and a
/// mix-up of addresses and its correction make two.
const MIN_ID_CHANGES: u32 = 3;

/// The findings for all the problems that the module comment lists.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(now.nodes.iter().filter_map(|node| unreadable_answer(node, now, window, limits)));
    findings.extend(listed_twice(now, window, limits));
    findings.extend(now.nodes.iter().filter_map(|node| answers_in_turn(&node.address, now, window, limits)));
    findings.extend(newer_release(now, window, limits));
    findings.extend(now.nodes.iter().filter_map(|node| without_metrics(node, now, window, limits)));
    findings
}

/// Finds a node whose answers are not reports.
fn unreadable_answer(
    node: &NodeView,
    now: &ClusterView,
    window: &Window,
    limits: &Limits,
) -> Option<Finding> {
    let failure = node.failure.as_ref()?;
    let held = window.held(now, |view| {
        view.node_at(&node.address).is_some_and(|then| then.failure.as_ref().is_some_and(is_no_report))
    });
    if !held.at_least(limits.confirmations, 0.0) {
        return None;
    }

    let evidence = vec![format!("{} {failure}", node.address)];
    Some(Finding::new(Cause::BadReport, Severity::Warning, held, vec![node.name().to_owned()], evidence))
}

/// Whether the node answered with something other than a report. A refused token does not count: it has its own cause.
fn is_no_report(failure: &ScrapeFailure) -> bool {
    failure.answered() && !matches!(failure, ScrapeFailure::HttpStatus { status: 401 | 403, .. })
}

/// Who answers at an address.
fn node_id_at<'a>(view: &'a ClusterView, address: &str) -> Option<&'a str> {
    Some(view.node_at(address)?.report.as_ref()?.status.node_id.as_str())
}

/// Finds several nodes behind one address: the id of the node that answers there keeps changing.
fn answers_in_turn(address: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let current_id = node_id_at(now, address)?;

    // Collecting the ids is costly, so return early in the usual case that the id has never changed.
    let earlier_rounds = || window.back_from(now);
    if earlier_rounds().all(|view| node_id_at(view, address).is_none_or(|id| id == current_id)) {
        return None;
    }

    // List the ids in the order of the rounds, with one entry for each turn: a, a, b, a becomes a, b, a.
    let mut turns = vec![current_id];
    turns.extend(earlier_rounds().filter_map(|view| node_id_at(view, address)));
    turns.dedup();
    let changes = turns.len() - 1;
    if (changes as u32) < limits.confirmations.max(MIN_ID_CHANGES) {
        return None;
    }

    // The streak covers every round since the address first answered.
    let oldest = earlier_rounds().rfind(|view| node_id_at(view, address).is_some())?;
    let held = window.held(now, |view| view.round >= oldest.round);

    let mut ids: Vec<String> = turns.into_iter().map(str::to_owned).collect();
    ids.sort();
    ids.dedup();
    let evidence = vec![
        format!(
            "{address} answers as {} in turn, {changes} changes in {} rounds",
            ids.join(" and "),
            held.rounds
        ),
        "this may be a load balancer: list each node by its own address".to_owned(),
    ];
    Some(Finding::new(Cause::BadReport, Severity::Warning, held, ids, evidence))
}

/// Major and minor version.
fn release(version: &str) -> Option<(u64, u64)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

/// The name and version of each node whose release is newer than the observer's, or can't be parsed.
fn newer_nodes(view: &ClusterView) -> Vec<(String, String)> {
    let mut nodes = Vec::new();
    for (node, report) in view.reporting() {
        let version = &report.status.version;
        if release(version).is_none_or(|theirs| Some(theirs) > release(api::VERSION)) {
            nodes.push((node.name().to_owned(), shorten(version, 40)));
        }
    }
    nodes
}

/// Finds nodes that are newer than the observer. Older nodes are no problem, because it can read all older reports.
fn newer_release(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let held = window.held(now, |view| !newer_nodes(view).is_empty());
    if !held.at_least(limits.confirmations, 0.0) {
        return None;
    }

    let versions = newer_nodes(now);
    let evidence = versions
        .iter()
        .take(8)
        .map(|(name, version)| format!("{name} runs version {version}, this monitor {}", api::VERSION))
        .collect();
    let nodes = versions.into_iter().map(|(name, _)| name).collect();
    Some(Finding::new(Cause::BadReport, Severity::Info, held, nodes, evidence))
}

/// Finds the processes that are in the observer's list of nodes under more than one address.
fn listed_twice(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (node_id, addresses) in processes_at_several_addresses(now) {
        let held = window
            .held(now, |view| processes_at_several_addresses(view).iter().any(|(id, _)| *id == node_id));
        if held.at_least(limits.confirmations, 0.0) {
            let evidence =
                vec![format!("{} lead to one process, {node_id}: list it once", addresses.join(" and "))];
            findings.push(Finding::new(Cause::BadReport, Severity::Info, held, vec![node_id], evidence));
        }
    }
    findings
}

/// The node id and the addresses of each process that has answered at more than one address.
fn processes_at_several_addresses(view: &ClusterView) -> Vec<(String, Vec<String>)> {
    // A process is identified by its node id and its `boot_nonce`, a random value that changes with every start.
    let mut processes: BTreeMap<(&str, &str), Vec<String>> = BTreeMap::new();
    for (node, report) in view.reporting().filter(|(_, report)| !report.status.boot_nonce.is_empty()) {
        let process = (report.status.node_id.as_str(), report.status.boot_nonce.as_str());
        processes.entry(process).or_default().push(node.address.clone());
    }
    let twice = processes.into_iter().filter(|(_, addresses)| addresses.len() > 1);
    twice.map(|((node_id, _), addresses)| (node_id.to_owned(), addresses)).collect()
}

/// Finds a node whose metrics can't be read.
fn without_metrics(node: &NodeView, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let evidence = vec![node.facts.metrics_fault.clone()?];
    let held = window
        .held(now, |view| view.node_at(&node.address).is_some_and(|then| then.facts.metrics_fault.is_some()));
    held.at_least(limits.confirmations, 0.0)
        .then(|| Finding::new(Cause::NoMetrics, Severity::Info, held, vec![node.name().to_owned()], evidence))
}
