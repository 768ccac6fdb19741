//! PURE. Sums the cluster up for people: one sentence with its severity ([`judge`]), and what to do first if too few
//! nodes run ([`advice`]).
//!
//! The sentence leads with what matters most: does any node answer, is there one leader, is there a quorum,
//! how much may still be lost. It says so when something is unknown. The sentence contains no elapsed times, because
//! it is read aloud whenever it changes, and so must not change every second.

use crate::evidence::storage;
use crate::{Cause, Finding};

use super::{ClusterView, NodeState, NodeView, Quorum, Severity, Standing};

/// How long a cluster may be without a leader before that is critical, seconds. An election takes
/// well under one.
const LEADERLESS_CRITICAL_SECONDS: f64 = 3.0;

/// Nodes that the sentence names one by one.
const MAX_CLAUSES: usize = 7;

/// The sentence and its severity, given what the detectors found: nothing is called healthy while
/// something is known to be wrong with it.
pub(super) fn judge(view: &ClusterView, findings: &[Finding]) -> (String, Severity) {
    let (mut sentence, mut severity) = of_nodes(view, findings);

    // The service's headline goes first if the state of the nodes does not already explain why no work gets done.
    let is_out_despite_leader = view.service.is_out() && view.leader.is_some() && view.has_majority();
    if is_out_despite_leader || view.service.intermittent || view.service.work_stalled {
        sentence = format!("{}; {sentence}", view.service.headline);
        severity = Severity::Critical;
    }

    // A red project says nothing about the cluster's health.
    for finding in
        findings.iter().filter(|finding| finding.severity > Severity::Info && finding.project().is_none())
    {
        severity = severity.max(finding.severity);
        if !is_already_mentioned(finding, &sentence) {
            sentence.push_str("; ");
            sentence.push_str(&finding_clause(finding));
        }
    }
    (sentence, severity)
}

/// The part of the sentence that describes the nodes, and its severity.
fn of_nodes(view: &ClusterView, findings: &[Finding]) -> (String, Severity) {
    let total = view.nodes.len() - view.non_members.len();
    let reporting = view.reporting().count();

    // In these states, a count of healthy nodes would mislead.
    if view.service.state == super::ServiceState::Maintenance && !view.has_majority() {
        return (format!("Stopped for maintenance: {reporting} of {total} nodes answer"), Severity::Warning);
    }
    if reporting == 0 {
        return without_reports(view, total);
    }
    if view.cluster_ids.len() > 1 {
        let ids = view.cluster_ids.join(", ");
        return (
            format!("{} clusters under one configuration: {ids}", view.cluster_ids.len()),
            Severity::Critical,
        );
    }
    let current_leaders: Vec<&str> =
        view.leaders.iter().filter(|c| c.term == view.highest_term).map(|c| c.node_id.as_str()).collect();
    if current_leaders.len() > 1 {
        let names = current_leaders.join(" and ");
        return (format!("Split brain: {names} both lead term {}", view.highest_term), Severity::Critical);
    }

    let (mut sentence, mut severity) = first_clause(view, findings, total);
    for clause in unhealthy_node_clauses(view) {
        sentence.push_str("; ");
        sentence.push_str(&clause);
    }
    if let Some(work) = &view.work
        && work.maintenance.enabled
    {
        sentence.push_str("; maintenance is on: nothing new starts until `holdfast maintenance disable`");
        severity = severity.max(Severity::Warning);
    }
    if !view.quorum.unwatched.is_empty() {
        sentence.push_str(&format!("; not watched: {}", view.quorum.unwatched.join(", ")));
        severity = severity.max(Severity::Warning);
    }
    (sentence, severity)
}

/// The clause on the quorum and the leader, and its severity. `total` is the number of members.
fn first_clause(view: &ClusterView, findings: &[Finding], total: usize) -> (String, Severity) {
    let quorum = &view.quorum;
    if view.leader.is_none() && quorum.voters.is_empty() {
        let reporting = view.reporting().count();
        return (format!("{reporting} of {total} report, no cluster founded yet"), Severity::Warning);
    }
    if !view.has_majority() {
        let up = quorum.reporting.len();
        let voters = quorum.voters.len();
        let clause = format!("No majority ({up} of {voters} voters up): no task is accepted or assigned");
        return (clause, Severity::Critical);
    }

    let healthy = view.nodes.iter().filter(|node| is_healthy(view, node, findings)).count();
    let Some(leader) = &view.leader else {
        let seconds = view.leaderless_seconds.unwrap_or(0.0);
        let severity =
            if seconds > LEADERLESS_CRITICAL_SECONDS { Severity::Critical } else { Severity::Warning };
        return (format!("{healthy} of {total} healthy, no leader"), severity);
    };

    let has_lost_spare = quorum.can_lose == 0 && quorum.voters.len() > 2;
    let severity = if healthy < total || has_lost_spare { Severity::Warning } else { Severity::Info };
    let since = leader_since_clause(view).unwrap_or_default();
    (format!("{healthy} of {total} healthy, leader {leader}{since}, {}", spare(quorum)), severity)
}

/// Whether the node's standing is healthy, and no problem was found on it. A missing safeguard does not count.
fn is_healthy(view: &ClusterView, node: &NodeView, findings: &[Finding]) -> bool {
    let has_problem = findings.iter().any(|finding| {
        finding.severity > Severity::Info
            && !finding.cause.is_about_protection()
            && finding.names(node.name())
    });
    view.standing(node).is_healthy() && !has_problem
}

/// How much may still fail.
fn spare(quorum: &Quorum) -> String {
    let has_lost_a_voter = quorum.copies.len() < quorum.voters.len();
    match quorum.can_lose {
        0 if has_lost_a_voter => "one more failure stops all runs".to_owned(),
        0 => "one failure stops all runs".to_owned(),
        1 => "can survive 1 more node failure".to_owned(),
        n => format!("can survive {n} more node failures"),
    }
}

/// What to do first if too few nodes run: which to start, and which to leave alone.
pub(super) fn advice(view: &ClusterView) -> String {
    if view.lost_cluster.is_some() {
        return crate::Cause::ClusterReplaced.instruction().to_owned();
    }
    if view.service.state == super::ServiceState::Maintenance {
        return String::new();
    }

    // Daemons start only the nodes that have crashed, so ending a pause does not help the others.
    let by_hand = steps_to_majority(view);
    let down = view.nodes.iter().filter(|node| view.standing(node) == Standing::Down);
    let crashed = Vec::from_iter(down.map(|node| node.name().to_owned()));
    if by_hand.is_empty() || crashed.is_empty() {
        return by_hand;
    }

    match view.advice_to_resume(&crashed) {
        Some(resume) => format!("{resume} {by_hand}"),
        None => by_hand,
    }
}

/// How an operator gets a majority running. Empty if one runs.
fn steps_to_majority(view: &ClusterView) -> String {
    let quorum = &view.quorum;
    if view.reporting().next().is_none() {
        let is_down = |n: &&NodeView| matches!(view.standing(n), Standing::Down | Standing::Stopped);
        let down: Vec<&str> = view.nodes.iter().filter(is_down).map(NodeView::name).collect();
        return if down.is_empty() { String::new() } else { format!("Start {}.", listed(&down, "and")) };
    }
    let missing = quorum.majority.saturating_sub(quorum.reporting.len());
    if missing == 0 || view.has_majority() {
        return String::new();
    }

    let mut steps = Vec::new();
    let starting = voters_with(view, &[Standing::Starting]);
    if !starting.is_empty() {
        steps.push(format!("Wait for {} to start.", listed(&starting, "and")));
    }

    // Voters that are already starting count toward the majority.
    if missing > starting.len() {
        steps.extend(steps_to_bring_back(view, missing - starting.len()));
    }

    let up: Vec<&str> = quorum.reporting.iter().map(String::as_str).collect();
    if !up.is_empty() {
        steps.push(format!("Don't restart {}.", listed(&up, "or")));
    }
    steps.join(" ")
}

/// What an operator should do to get `needed` more voters running.
fn steps_to_bring_back(view: &ClusterView, needed: usize) -> Vec<String> {
    // If more voters are down than are needed, the operator may choose among them.
    let down = voters_with(view, &[Standing::Down, Standing::Stopped]);
    if down.len() > needed {
        let step = if needed == 1 {
            format!("Start {}.", listed(&down, "or"))
        } else {
            format!("Start {needed} of {}.", listed(&down, "and"))
        };
        return vec![step];
    }

    // Otherwise all of them must start. If that is not enough, the voters that don't answer are needed too.
    let mut steps = Vec::new();
    if !down.is_empty() {
        steps.push(format!("Start {}.", listed(&down, "and")));
    }
    let silent = voters_with(view, &[Standing::NotResponding, Standing::Unknown]);
    if down.len() < needed && !silent.is_empty() {
        steps.push(format!("Check the host and the network of {}.", listed(&silent, "and")));
    }
    steps
}

/// The names of the voters that have one of these standings.
fn voters_with<'a>(view: &'a ClusterView, standings: &[Standing]) -> Vec<&'a str> {
    let is_wanted = |node: &&NodeView| view.is_voter(node.name()) && standings.contains(&view.standing(node));
    view.nodes.iter().filter(is_wanted).map(NodeView::name).collect()
}

/// `a, b and c`.
fn listed(names: &[&str], word: &str) -> String {
    match names {
        [] => String::new(),
        [only] => (*only).to_owned(),
        [most @ .., last] => format!("{} {word} {last}", most.join(", ")),
    }
}

/// ` since 14:02`, with the date if that was another day.
fn leader_since_clause(view: &ClusterView) -> Option<String> {
    let since = view.leader_since?;
    let day = |at: jiff::Timestamp| at.strftime("%Y-%m-%d").to_string();
    let form = if day(since) == day(view.at) { "%H:%M" } else { "%m-%d %H:%M" };
    Some(format!(" since {}", since.strftime(form)))
}

/// Whether the sentence already tells what the finding would add.
fn is_already_mentioned(finding: &Finding, sentence: &str) -> bool {
    // A crashed or stopped node has its own clause, and the service's headline tells of missing workers.
    if matches!(finding.cause, Cause::Crashed | Cause::Stopped | Cause::NoWorkers) {
        return true;
    }

    // Another clause may happen to have the finding's very words, such as "no leader". A finding on nodes is covered
    // only if each node's name is followed by those words.
    let title = finding.title();
    if finding.nodes.is_empty() {
        sentence.contains(&title)
    } else {
        finding.nodes.iter().all(|node| sentence.contains(&format!("{node} {title}")))
    }
}

/// The finding's title, followed by its nodes if it has any.
fn finding_clause(finding: &Finding) -> String {
    // The title of a condition is a whole sentence, which names its programs.
    let is_sentence = finding.cause == Cause::Condition && finding.condition_reason().is_some();
    if finding.nodes.is_empty() || is_sentence {
        finding.title()
    } else {
        format!("{} on {}", finding.title(), finding.nodes.join(", "))
    }
}

/// The sentence for when no node reports. A refused connection proves that a node is down, but any other failure may be
/// in the observer's own network.
fn without_reports(view: &ClusterView, total: usize) -> (String, Severity) {
    if view.runs_no_pod() {
        return (format!("Kubernetes runs none of the {total} nodes"), Severity::Critical);
    }

    let down = view.nodes.iter().filter(|n| matches!(n.state, NodeState::Down { .. })).count();
    if total > 0 && down >= total {
        return (format!("All {total} nodes are down: every connection is refused"), Severity::Critical);
    }
    if down > 0 {
        return (
            format!("No node is reporting: {down} of {total} are down, the others unknown"),
            Severity::Critical,
        );
    }
    if view.service.is_out() {
        return ("The nodes accept connections, but none answers".to_owned(), Severity::Critical);
    }
    (format!("This monitor reaches none of {total} nodes; that says nothing about them"), Severity::Warning)
}

/// A clause for each node that is not healthy, for at most [`MAX_CLAUSES`] nodes.
fn unhealthy_node_clauses(view: &ClusterView) -> Vec<String> {
    let mut clauses: Vec<String> = Vec::new();
    let mut more = 0_usize;
    for node in &view.nodes {
        let standing = view.standing(node);
        let is_copying = view.history_of(node.name()).is_some_and(|history| storage::is_copying(&history));
        let is_well = matches!(standing, Standing::Well | Standing::WaitsForLeader);
        // A node that only waits for a leader needs no clause: the sentence already says that there is none.
        if (is_well && !is_copying) || view.non_members.iter().any(|name| name == node.name()) {
            continue;
        }
        if clauses.len() == MAX_CLAUSES {
            more += 1;
            continue;
        }
        let state = if is_well { "copying its history" } else { standing.as_str() };
        clauses.push(format!("{} {state}", node.name()));
    }
    if more > 0 {
        clauses.push(format!("and {more} more"));
    }
    clauses
}
