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
use crate::detectors::finding::Severity;
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::report::ScrapeFailure;
use std::collections::BTreeMap;

/// A finding for each node whose answers were no reports, and for each process listed twice.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in &now.nodes {
        let is_bad = |view: &ClusterView| {
            view.node_at(&node.address).is_some_and(|then| then.failure.as_ref().is_some_and(is_no_report))
        };
        let held = window.held(now, is_bad);
        if let Some(failure) = &node.failure
            && held.at_least(limits.confirmations, 0.0)
        {
            let evidence = vec![format!("{} {failure}", node.address)];
            let nodes = vec![node.name().to_owned()];
            findings.push(Finding::new(Cause::BadReport, Severity::Warning, held, nodes, evidence));
        }
    }

    for (node_id, addresses) in listed_twice(now) {
        let held = window.held(now, |view| listed_twice(view).iter().any(|(id, _)| *id == node_id));
        if held.at_least(limits.confirmations, 0.0) {
            let evidence =
                vec![format!("{} lead to one process, {node_id}: list it once", addresses.join(" and "))];
            findings.push(Finding::new(Cause::BadReport, Severity::Info, held, vec![node_id], evidence));
        }
    }

    findings.extend(now.nodes.iter().filter_map(|node| answers_in_turn(&node.address, now, window, limits)));
    findings.extend(newer_release(now, window, limits));
    findings.extend(now.nodes.iter().filter_map(|node| without_metrics(node, now, window, limits)));
    findings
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

    // A replaced node changes its id only once. The check is costly, so it runs only if the id changed at
    // all.
    let rounds = || window.back_from(now);
    if rounds().all(|view| node_id_at(view, address).is_none_or(|id| id == current_id)) {
        return None;
    }

    let mut ids: Vec<String> =
        rounds().filter_map(|view| node_id_at(view, address)).map(str::to_owned).collect();
    ids.insert(0, current_id.to_owned());
    ids.dedup();
    let oldest = rounds().rfind(|view| node_id_at(view, address).is_some())?;
    // Require at least three changes of the id, because a mix-up of addresses and its correction already make two.
    if (ids.len() as u32) <= limits.confirmations.max(3) {
        return None;
    }

    let held = window.held(now, |view| view.round >= oldest.round);
    let changes = ids.len() - 1;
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

/// Finds nodes whose version is newer than the observer's, or can't be parsed. The observer can read all older versions.
fn newer_release(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let newer_nodes = |view: &ClusterView| -> Vec<(String, String)> {
        view.reporting()
            .filter(|(_, report)| {
                release(&report.status.version).is_none_or(|theirs| Some(theirs) > release(api::VERSION))
            })
            .map(|(node, report)| {
                (node.name().to_owned(), crate::evidence::report::shorten(&report.status.version, 40))
            })
            .collect()
    };
    let held = window.held(now, |view| !newer_nodes(view).is_empty());
    held.at_least(limits.confirmations, 0.0).then(|| {
        let versions = newer_nodes(now);
        let evidence = versions
            .iter()
            .take(8)
            .map(|(name, version)| format!("{name} runs version {version}, this monitor {}", api::VERSION));
        let evidence = evidence.collect();
        let nodes = versions.into_iter().map(|(name, _)| name).collect();
        Finding::new(Cause::BadReport, Severity::Info, held, nodes, evidence)
    })
}

/// Node ids that one and the same process gave at more than one address.
fn listed_twice(view: &ClusterView) -> Vec<(String, Vec<String>)> {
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
