//! Conditions: what a node, a daemon, the monitor or a worker says is wrong with itself.
//!
//! A program lists its conditions in its *statement*. Each condition has a *reason*, which names the kind of trouble, a
//! *subject*, such as a file or a peer, and a *remedy*, which says what to do.
//!
//! A program publishes only trouble that has lasted, so one round is enough. Every condition is shown, even if its reason
//! is new to this version. A few reasons map to a cause of their own, because they explain what other detectors find.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::fault::finding::{Severity, StatedCondition};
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

/// The finding for one condition of the program that has made `statement`.
fn finding(now: &ClusterView, statement: &Statement, condition: &Condition) -> Finding {
    let cause = cause(now, statement, condition);
    let who = now.speaker(statement);

    let nodes = if cause == Cause::Cloned {
        // The node that reports this is only being called by the clone. The subject is the node that was cloned.
        vec![condition.subject.clone()]
    } else if statement.program == Program::Node {
        vec![statement.name.clone()]
    } else {
        Vec::new()
    };

    let mut evidence = Vec::new();
    if cause == Cause::DataRemoved {
        evidence
            .push(format!("{who} is a voter, but runs without its data, and can't rejoin without a leader"));
    }
    let since = condition.since.strftime("%Y-%m-%d %H:%M:%S UTC");
    evidence.push(format!("{who}: {} (since {since})", condition.message));

    Finding {
        severity: severity(now, statement, condition),
        condition: Some(StatedCondition {
            reason: condition.reason.clone(),
            message: condition.message.clone(),
            subjects: vec![condition.subject.clone()],
            area: condition.area,
            depends_on: depends_on(now, statement, condition),
            worker_id: (statement.program == Program::Worker).then(|| statement.name.clone()),
            remedies: vec![remedy(cause, condition, who)],
        }),
        ..Finding::first_seen(cause, nodes, evidence, now.at)
    }
}

fn severity(now: &ClusterView, statement: &Statement, condition: &Condition) -> Severity {
    let node = now.nodes.iter().find(|node| node.name() == statement.name);
    let blocks_work = node.is_some_and(|node| node.facts.blocked_callers.contains(&condition.subject));

    match Reason::parse(&condition.reason) {
        // A client with a service's token is CI, and none of its runs gets a verdict.
        Some(Reason::ClientRefused) if blocks_work => Severity::Critical,
        // Tasks that wait for stopped workers make an incident of their own, which quotes the refusal.
        Some(Reason::WorkerRefused | Reason::HandshakeFails)
            if !blocks_work || now.stopped_workers().is_some() =>
        {
            Severity::Info
        }
        _ if condition.needs_operator => Severity::Warning,
        _ => Severity::Info,
    }
}

/// The remedy's text, and the programs that it is for. That list is empty if the text already names them. `who` is the
/// program that reports the condition.
fn remedy(cause: Cause, condition: &Condition, who: String) -> (String, Vec<String>) {
    match cause {
        // The remedy is for the clone, and not for the node that reports it.
        Cause::Cloned => (condition.remedy.clone(), Vec::new()),
        // The node knows only that it can't join. The observer also knows that it is a voter, and so can advise better.
        Cause::DataRemoved => {
            let text = format!(
                "If the data directory of {who} was moved or is not mounted, stop {who}, put it back and start it. \
                 Otherwise bring back any voter that is down. Empty no other node. \
                 If a majority's data is gone for good, see `coordinator recover-quorum --help`."
            );
            (text, Vec::new())
        }
        _ => (condition.remedy.clone(), vec![who]),
    }
}

/// The cause of a condition's finding. It is `Cause::Condition`, except for a few conditions of nodes.
fn cause(now: &ClusterView, statement: &Statement, condition: &Condition) -> Cause {
    if statement.program != Program::Node {
        return Cause::Condition;
    }
    if condition.reason == Reason::Cloned.as_str() {
        return Cause::Cloned;
    }

    // `NotJoined` comes from a node without data that can neither join a cluster nor create one.
    if condition.reason == Reason::NotJoined.as_str() {
        // A voter once had data, so it has lost it. Without a majority, there is no leader to take the node back.
        if now.is_voter(&statement.name) && !now.has_majority() {
            return Cause::DataRemoved;
        }
        // No cluster exists although every node reports. If a node were missing, its absence would already explain why
        // the others create no cluster.
        if now.quorum.voters.is_empty() && now.reporting().count() == now.nodes.len() {
            return Cause::CannotStart;
        }
    }

    if condition.area == Area::Start { Cause::CannotStart } else { Cause::Condition }
}

/// The nodes whose incidents may explain the condition.
fn depends_on(now: &ClusterView, statement: &Statement, condition: &Condition) -> Vec<String> {
    let daemon = now.daemons().into_iter().find(|(daemon, _)| daemon.id == statement.name);
    let is_related = |node: &&str| match statement.program {
        // A node depends on itself, and on the peer that its condition is about.
        Program::Node => *node == statement.name || *node == condition.subject,
        // A daemon shares a host with the nodes that it guards, which are those whose process it can start.
        Program::Daemon => daemon.is_some_and(|(daemon, _)| now.guards(daemon, node)),
        // The monitor often shares a host with a node, but it is unknown with which.
        Program::Monitor => true,
        // A worker depends on the nodes only if its trouble is with the cluster.
        _ => condition.area == Area::Cluster,
    };
    now.nodes.iter().map(|node| node.name()).filter(is_related).map(str::to_owned).collect()
}
