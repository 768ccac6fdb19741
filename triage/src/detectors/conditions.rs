//! Conditions: what a node, a daemon, the monitor or a worker says is wrong with itself.
//!
//! A program publishes only trouble that has lasted, so one round is enough. Every condition is shown, even if its reason
//! is new to this version. A few reasons map to a cause of their own, because they explain what other detectors find.

use super::{Cause, Finding, Limits, Window};
use crate::detectors::finding::{Severity, StatedCondition};
use crate::evidence::cluster_view::ClusterView;
use api::condition::{Area, Condition, Program, Statement};
use program::condition::Reason;

/// One finding for each condition.
pub fn detect(now: &ClusterView, _: &Window, _: &Limits) -> Vec<Finding> {
    let mut findings = Vec::new();
    for statement in now.statements() {
        // Skip `SecretDiffers`: it is evidence about a link, and does not say which end is at fault.
        let reportable = statement
            .conditions
            .iter()
            .filter(|condition| condition.reason != Reason::SecretDiffers.as_str());
        for condition in reportable {
            if statement.program == Program::Worker {
                findings.push(finding(now, statement, &as_untrusted(condition)));
            } else {
                findings.push(finding(now, statement, condition));
            }
        }
    }
    findings
}

/// Rewrites a worker's condition so that it serves only as evidence. A worker runs other people's code, and is not trusted.
///
/// The worker's remedy is quoted, not given as an instruction. The reason gets a prefix, so that it joins no other
/// program's incident. The observer's own list of reasons, not the worker, decides whether an operator is alerted.
fn as_untrusted(condition: &Condition) -> Condition {
    let known = Reason::ALL.iter().find(|reason| reason.as_str() == condition.reason);
    Condition {
        reason: format!("worker_{}", known.map_or("other", |reason| reason.as_str())),
        message: format!("{}; it suggests {:?}", condition.message, condition.remedy),
        remedy: "Check on its host what it reports.".to_owned(),
        needs_operator: known.is_some_and(|reason| reason.needs_operator()),
        ..condition.clone()
    }
}

fn finding(now: &ClusterView, statement: &Statement, condition: &Condition) -> Finding {
    let cause = cause(now, statement, condition);
    let who = now.speaker(statement);
    let since = condition.since.strftime("%Y-%m-%d %H:%M:%S UTC");
    let mut evidence = vec![format!("{who}: {} (since {since})", condition.message)];
    let mut nodes = Vec::from_iter((statement.program == Program::Node).then(|| statement.name.clone()));

    // The remedy's text, and the programs that it is for. That list is empty if the text already names them.
    let remedy = match cause {
        Cause::Cloned => {
            nodes = vec![condition.subject.clone()];
            (condition.remedy.clone(), Vec::new())
        }
        Cause::DataRemoved => {
            evidence.insert(
                0,
                format!("{who} is a voter, but runs without its data, and can't rejoin without a leader"),
            );
            let remedy = format!(
                "If the data directory of {who} was moved or is not mounted, stop {who}, put it back and start it. \
                 Otherwise bring back any voter that is down. Empty no other node. \
                 If a majority's data is gone for good, see `coordinator recover-quorum --help`."
            );
            (remedy, Vec::new())
        }
        _ => (condition.remedy.clone(), vec![who]),
    };

    let depends_on = depends_on(now, statement, condition);
    Finding {
        severity: if condition.needs_operator { Severity::Warning } else { Severity::Info },
        condition: Some(StatedCondition {
            reason: condition.reason.clone(),
            message: condition.message.clone(),
            subjects: vec![condition.subject.clone()],
            area: condition.area,
            depends_on,
            remedies: vec![remedy],
        }),
        ..Finding::first_seen(cause, nodes, evidence, now.at)
    }
}

/// The cause of a condition's finding. It is `Cause::Condition`, except for a few conditions of nodes.
fn cause(now: &ClusterView, statement: &Statement, condition: &Condition) -> Cause {
    let is = |reason: Reason| condition.reason == reason.as_str();
    // `NotJoined` counts as a blocked start only if no cluster exists although every node reports. If a node is missing,
    // its absence already explains why the others create no cluster.
    let all_wait = || now.quorum.voters.is_empty() && now.reporting().count() == now.nodes.len();
    if statement.program != Program::Node {
        Cause::Condition
    } else if is(Reason::Cloned) {
        Cause::Cloned
    } else if is(Reason::NotJoined) && now.is_voter(&statement.name) && !now.has_majority() {
        Cause::DataRemoved
    } else if condition.area == Area::Start || (is(Reason::NotJoined) && all_wait()) {
        Cause::CannotStart
    } else {
        Cause::Condition
    }
}

/// The nodes that the program may share a fault with.
fn depends_on(now: &ClusterView, statement: &Statement, condition: &Condition) -> Vec<String> {
    let daemon = now.daemons().into_iter().find(|(daemon, _)| daemon.id == statement.name);
    let is_related = |node: &&str| match statement.program {
        Program::Node => *node == statement.name || *node == condition.subject,
        Program::Daemon => daemon.is_some_and(|(daemon, _)| now.guards(daemon, node)),
        // The monitor often shares a host with a node, but it is unknown with which.
        Program::Monitor => true,
        _ => condition.area == Area::Cluster,
    };
    now.nodes.iter().map(|node| node.name()).filter(is_related).map(str::to_owned).collect()
}
