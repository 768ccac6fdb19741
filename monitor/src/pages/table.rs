//! PURE. The table of nodes.
//!
//! A node's *standing* is its health in one word, judged from the round's reports. A *checkpoint* is the checksum of a
//! node's state at one log index. Nodes agree if their checksums at the same index are equal.
//!
//! A *dissent* is a log index at which the nodes do not all agree. It sorts the nodes into *camps*, one for each
//! checksum. If one camp has a majority of the voters, the nodes outside that camp are the dissent's *minority*.

use super::format::{grouped, percent};
use super::{PageModel, node_colours, stale};
use api::cluster::{DISK_PLENTY_BYTES, Report, Resources, Role};
use program::percent_encode;
use triage::evidence::cluster_view::{Agreement, DissentIn, Standing, dissents, furthest_applied};
use triage::evidence::report::Span;
use triage::{ClusterView, NodeState, NodeView, Severity};
use web::fragments::{Mark, NodeFigures, NodeRow, Nodes, Share, Tone};

/// The disk or memory usage, in percent, from which it is shown as a warning, and from which it is shown as bad.
const SHARE_WARN_PERCENT: f64 = 85.0;
const SHARE_BAD_PERCENT: f64 = 95.0;
/// A node's lag is shown only if it exceeds this many log entries.
const LAG_SHOWN_ENTRIES: u64 = 1_000;
/// How many of each node's newest checkpoints are searched for a log index that the nodes have in common.
const COMPARED_CHECKPOINTS: usize = 8;
/// The most nodes whose checkpoints are searched for that index.
const COMPARED_NODES: usize = 7;

pub(super) fn nodes(model: &PageModel) -> Nodes {
    let rows = model.view.nodes.iter().map(|node| row(model, node)).collect();
    Nodes { rows, upgrade: upgrade(&model.view) }
}

/// Says how far back the cluster can go, unless it never had an upgrade to finalize.
fn upgrade(view: &ClusterView) -> Option<String> {
    let known = view.reporting().filter_map(|(node, report)| Some((report, node.facts.upgrade.as_ref()?)));
    let (_, upgrade) = known.max_by_key(|(report, _)| furthest_applied(&report.status))?;
    (!upgrade.began_finalized).then(|| upgrade.sentences().join(" "))
}

pub(super) fn row(model: &PageModel, node: &NodeView) -> NodeRow {
    let view = &*model.view;
    let why = match &node.state {
        NodeState::Reporting => None,
        NodeState::Unknown { why } | NodeState::Down { why } => Some(why.clone()),
    };
    NodeRow {
        name: node.name().to_owned(),
        href: format!("/nodes/{}", percent_encode(node.name())),
        swatch: node_colours::swatch(model, node.name()),
        address: node.address.clone(),
        state: state(model, node),
        why,
        stale: stale(view, node),
        last: model.cluster_history.last_known_state(node).map(last_known).unwrap_or_default(),
        figures: node.report.as_ref().map(|report| figures(view, node, report)),
    }
}

/// Describes a node's state at the time of its last report.
fn last_known(node: &NodeView) -> String {
    let Some(Report { status, resources, .. }) = &node.report else { return String::new() };
    let behind = status.commit_index.saturating_sub(status.applied_index);
    let lag = if behind > LAG_SHOWN_ENTRIES {
        format!("{} entries behind", grouped(behind))
    } else {
        "caught up".to_owned()
    };
    let uptime = Span(status.uptime_seconds.round());
    format!(
        "Last known: {}, {lag}, term {}, disk {}, up for {uptime}",
        status.role.as_str(),
        grouped(status.term),
        percent(resources.disk_usage)
    )
}

/// The node's health, in a few words.
fn state(model: &PageModel, node: &NodeView) -> Mark {
    let standing = model.view.standing(node);

    // A node that reports itself healthy may still have an incident, for example when its data differs from the other
    // nodes' data. The incident then takes precedence.
    let has_incident = model.findings.iter().any(|finding| {
        finding.severity > Severity::Info
            && !finding.cause.is_about_protection()
            && finding.names(node.name())
    });
    if standing == Standing::Well && has_incident {
        return Mark::new(Tone::Warn, "has an incident");
    }

    let tone = match standing {
        Standing::Well => Tone::Good,
        Standing::Failing | Standing::NotResponding | Standing::Down => Tone::Bad,
        Standing::WaitsForLeader | Standing::WaitsForMajority | Standing::Starting => Tone::Idle,
        Standing::Degraded | Standing::Apart(_) | Standing::Stopped | Standing::Unknown => Tone::Warn,
    };
    let word = if standing == Standing::Well { "healthy" } else { standing.as_str() };
    Mark::new(tone, word)
}

/// The cells that only a reporting node has.
fn figures(view: &ClusterView, node: &NodeView, report: &Report) -> NodeFigures {
    let status = &report.status;
    let behind = view.commit_index_for(report).saturating_sub(status.applied_index);
    let term_tone = if has_outdated_term(view, report) { Tone::Warn } else { Tone::Idle };
    NodeFigures {
        role: role_mark(view, node, status.role),
        agreement: agreement(view, node.name()),
        behind: if behind > LAG_SHOWN_ENTRIES {
            format!("{} entries behind", grouped(behind))
        } else {
            String::new()
        },
        disk: disk(&report.resources),
        term: Mark::new(term_tone, grouped(status.term)),
        applied: grouped(status.applied_index),
        checksum: checksum(view, report),
        memory: memory(node, &report.resources),
        uptime: Span(rounded_uptime(status.uptime_seconds)).to_string(),
    }
}

/// Whether another node of the same cluster reports a higher term. A node without a cluster is compared with all nodes.
fn has_outdated_term(view: &ClusterView, report: &Report) -> bool {
    let status = &report.status;
    view.reporting().any(|(_, other)| {
        let is_peer = status.cluster_id.is_none() || other.status.cluster_id == status.cluster_id;
        is_peer && other.status.term > status.term
    })
}

/// After the first minute, rounds an uptime down to whole minutes, so that the table does not change in every round.
fn rounded_uptime(seconds: f64) -> f64 {
    if seconds < 60.0 { seconds.round() } else { (seconds / 60.0).floor() * 60.0 }
}

/// The disk's usage. A large disk may be nearly full and still have plenty of room, and then gets no warning.
fn disk(resources: &Resources) -> Share {
    let mut usage = share(resources.disk_usage);
    if resources.disk_free_bytes >= DISK_PLENTY_BYTES {
        usage.tone = Tone::Idle;
    }
    usage
}

/// The role that the node claims. A claim to lead is marked as bad if the cluster's leader is another node, or none.
fn role_mark(view: &ClusterView, node: &NodeView, role: Role) -> Mark {
    let is_leader = view.leader.as_deref() == Some(node.name());
    let tone = match role {
        Role::Leader if is_leader => Tone::Good,
        Role::Leader | Role::Failed => Tone::Bad,
        Role::Follower | Role::Learner => Tone::Idle,
        Role::Candidate | Role::Uninitialised | Role::Joining | Role::Suspect | Role::Removed => Tone::Warn,
    };
    Mark::new(tone, role.as_str())
}

/// A usage in percent, with the tone that its size calls for.
fn share(value: f64) -> Share {
    let tone = match value {
        v if v >= SHARE_BAD_PERCENT => Tone::Bad,
        v if v >= SHARE_WARN_PERCENT => Tone::Warn,
        _ => Tone::Idle,
    };
    // The bar's length is limited to 0 to 100. The cast turns NaN into 0.
    Share { text: percent(value), percent: value.clamp(0.0, 100.0) as u8, tone }
}

/// Says whether a node's checksum agrees with those of the other nodes.
fn agreement(view: &ClusterView, name: &str) -> Mark {
    let comparisons = || view.checksums.iter().filter(|pair| pair.a == name || pair.b == name);
    let unequal = comparisons().find_map(|pair| match pair.agreement {
        Agreement::StateUnequal { index } => Some((DissentIn::State, index)),
        Agreement::LogUnequal { index } => Some((DissentIn::Log, index)),
        _ => None,
    });
    if let Some((kind, index)) = unequal {
        return disagreement(view, name, kind, index);
    }

    let has_equal = comparisons().any(|pair| matches!(pair.agreement, Agreement::Equal { .. }));
    if !has_equal || view.node(name).and_then(NodeView::role) == Some(Role::Failed) {
        Mark::new(Tone::Idle, "not compared")
    } else if !view.node(name).is_some_and(NodeView::persists) {
        Mark::new(Tone::Warn, "can't write to disk")
    } else if view.lag_entries(name).is_some_and(|lag| lag > LAG_SHOWN_ENTRIES) {
        // The node has many entries still to apply, and these could not be compared.
        Mark::new(Tone::Idle, "agrees so far")
    } else {
        Mark::new(Tone::Good, "agrees")
    }
}

/// Judges a node whose checksum differs from another node's at the log index `differs_at`.
///
/// A difference does not say which of the two nodes is wrong. This node counts as wrong if it is in a dissent's
/// minority. If a dissent has no majority, nobody knows which camp is right, so the node counts as wrong too.
fn disagreement(view: &ClusterView, name: &str, kind: DissentIn, differs_at: u64) -> Mark {
    let includes_node = |nodes: &[String]| nodes.iter().any(|other| other == name);

    let all_dissents = dissents(view, kind);
    let against_node = all_dissents.iter().find(|dissent| match &dissent.minority {
        Some(minority) => includes_node(minority.as_slice()),
        None => true,
    });
    let Some(dissent) = against_node else { return Mark::new(Tone::Good, "agrees with the majority") };

    // A dissent without a majority may concern only other nodes. Its index then says nothing about this node.
    let is_in_a_camp = dissent.camps.iter().any(|(_, nodes)| includes_node(nodes));
    let index = if is_in_a_camp { dissent.index } else { differs_at };
    Mark::new(Tone::Bad, format!("≠ unequal at {}", grouped(index)))
}

/// A node's newest checkpoints and its current checksum, each as a log index and a checksum.
fn recent_checksums(report: &Report) -> impl Iterator<Item = (u64, &str)> {
    let sums = &report.state_checksum;
    sums.checkpoints
        .iter()
        .rev()
        .take(COMPARED_CHECKPOINTS)
        .map(|checkpoint| (checkpoint.index, checkpoint.checksum.as_str()))
        .chain([(sums.applied_index, sums.checksum.as_str())])
}

/// The beginning of one of the node's checksums, with its log index.
///
/// The reader can compare the column by eye only if its rows show the same index. So this function chooses the index for
/// which the most nodes have a checksum, and the newest such index in a tie.
fn checksum(view: &ClusterView, report: &Report) -> String {
    let nodes_with_checksum_at = |wanted: u64| {
        let nodes = view.reporting().take(COMPARED_NODES);
        nodes.filter(|(_, other)| recent_checksums(other).any(|(index, _)| index == wanted)).count()
    };
    recent_checksums(report)
        .max_by_key(|(index, _)| (nodes_with_checksum_at(*index), *index))
        .map(|(index, sum)| format!("{sum:.6} at {}", grouped(index)))
        .unwrap_or_default()
}

/// The memory in use, as a share of `max_memory_mb` or of the host's memory, whichever is smaller.
fn memory(node: &NodeView, resources: &Resources) -> Share {
    let limit = node.service.as_ref().map(|service| service.memory_limit_bytes).filter(|limit| *limit > 0);
    let percent_of_limit = limit.map_or(0.0, |limit| resources.memory_bytes as f64 * 100.0 / limit as f64);
    let percent_of_host = resources.memory_usage;

    // The smaller of the two sizes gives the greater share.
    share(percent_of_limit.max(percent_of_host))
}
