//! PURE. What happened between two rounds, in sentences.
//!
//! Events only record changes. For example, a short time without a leader is an event, and the detectors decide whether
//! it is also a problem.

use crate::evidence::cluster_view::{ClusterView, NodeState, Standing};
use crate::evidence::report::{Span, seconds_between};
use crate::fault::finding::{FaultKind, Finding, Severity};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// What kind of thing happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// A node has become the leader, or the same node leads in a new term.
    LeaderChanged,
    /// There is no leader any more.
    LeaderLost,
    /// A node is down.
    NodeDown,
    /// A node gives no report, and may or may not be running.
    NodeUnknown,
    /// A node reports, after a time in which it did not, or for the first time.
    NodeReturned,
    /// A node runs in a new process.
    NodeRestarted,
    /// The observer has started to ask an address for reports.
    NodeWatched,
    /// The observer has stopped asking an address for reports.
    NodeUnwatched,
    /// Maintenance began or ended.
    Maintenance,
    /// A finding is seen for the first time.
    FindingBegun,
    /// A finding is no longer seen.
    FindingEnded,
}

impl EventKind {
    pub const fn title(self) -> &'static str {
        match self {
            EventKind::LeaderChanged => "new leader",
            EventKind::LeaderLost => "leader lost",
            EventKind::NodeDown => "node down",
            EventKind::NodeUnknown => "node unknown",
            EventKind::NodeReturned => "node reports",
            EventKind::NodeRestarted => "node restarted",
            EventKind::NodeWatched => "node watched",
            EventKind::NodeUnwatched => "node no longer watched",
            EventKind::Maintenance => "maintenance",
            EventKind::FindingBegun => "problem",
            EventKind::FindingEnded => "resolved",
        }
    }
}

/// One change that the observer saw between two rounds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When the observer saw the change.
    pub at: Timestamp,
    pub kind: EventKind,
    pub severity: Severity,
    /// The nodes that the event concerns.
    pub nodes: Vec<String>,
    /// What happened, in a sentence.
    pub text: String,
    /// The kind of the finding, if the event is about a finding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<FaultKind>,
}

/// What a stored event says of a new leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaderChange {
    pub term: u64,
    /// Whether this is the first leader that the monitor saw after it started, so that the previous leader is unknown.
    pub is_first_sight: bool,
}

/// What earlier rounds showed of the leader. [`between`] compares each round with it, and updates it.
#[derive(Debug, Clone, Default)]
pub struct LastLeader {
    /// The name and the term of the last known leader.
    name_and_term: Option<(String, u64)>,
    /// The time of the last round that had a leader.
    seen_at: Option<Timestamp>,
    /// Whether the loss of that leader has been reported, and no leader has been seen since.
    is_lost: bool,
    /// Whether the last leader that reported was in maintenance.
    was_in_maintenance: Option<bool>,
}

/// The changes among nodes and leaders from the round `before` to the round `after`. Also updates `last_leader`.
pub fn between(
    before: Option<&ClusterView>,
    after: &ClusterView,
    last_leader: &mut LastLeader,
) -> Vec<Event> {
    let mut events = Vec::new();
    if let Some(before) = before {
        events.extend(node_events(before, after));
    }
    events.extend(track_maintenance(after, last_leader));
    events.extend(track_leader(after, last_leader));
    events
}

/// Records the view's leader in `last`. Returns an event if the leader was lost, has changed, or is back.
fn track_leader(view: &ClusterView, last: &mut LastLeader) -> Option<Event> {
    let event = |kind, severity, nodes, text| Event { at: view.at, kind, severity, nodes, text, fault: None };

    // The loss of a leader is reported only once.
    let Some(leader) = &view.leader else {
        if last.is_lost {
            return None;
        }
        let (old_leader, term) = last.name_and_term.clone()?;
        last.is_lost = true;
        let text = format!("no leader; {old_leader} led term {term}");
        return Some(event(EventKind::LeaderLost, Severity::Warning, vec![old_leader], text));
    };

    let was_lost = last.is_lost;
    let leaderless_seconds =
        if was_lost { last.seen_at.map(|at| seconds_between(at, view.at)) } else { None };
    last.is_lost = false;
    last.seen_at = Some(view.at);

    let name_and_term = (leader.clone(), view.highest_term);
    let is_unchanged = last.name_and_term.as_ref() == Some(&name_and_term);
    if is_unchanged && !was_lost {
        return None;
    }

    // Keep this wording: monitors of every release parse the stored text for the term, and for a `;` after it.
    let mut text = format!("{leader} leads term {}", view.highest_term);
    match &last.name_and_term {
        Some(_) if is_unchanged => text.push_str("; as before"),
        Some((old_leader, term)) => text.push_str(&format!("; before it {old_leader}, term {term}")),
        None => {}
    }
    if let Some(seconds) = leaderless_seconds {
        text.push_str(&format!(", last seen {} ago", Span(seconds)));
    }
    last.name_and_term = Some(name_and_term);
    Some(event(EventKind::LeaderChanged, Severity::Info, vec![leader.clone()], text))
}

/// Records in `last` whether the leader is in maintenance. Returns an event if that has changed.
fn track_maintenance(view: &ClusterView, last: &mut LastLeader) -> Option<Event> {
    let (_, leader_report) = view.acting_leader()?;
    let maintenance = &leader_report.status.maintenance;
    let was_enabled = last.was_in_maintenance;
    last.was_in_maintenance = Some(maintenance.enabled);
    if was_enabled? == maintenance.enabled {
        return None;
    }

    let text = if !maintenance.enabled {
        "maintenance ended".to_owned()
    } else if let Some(operator) = &maintenance.by {
        format!("{operator} started maintenance")
    } else {
        "maintenance began".to_owned()
    };
    Some(Event {
        at: view.at,
        kind: EventKind::Maintenance,
        severity: Severity::Info,
        nodes: vec![],
        text,
        fault: None,
    })
}

/// The events of the nodes that have changed their state or have restarted.
fn node_events(before: &ClusterView, after: &ClusterView) -> Vec<Event> {
    let mut events = Vec::new();
    for node in &after.nodes {
        let Some(earlier) = before.nodes.iter().find(|n| n.address == node.address) else { continue };
        let name = node.name();
        let mut add_event = |kind, severity, text| {
            events.push(Event {
                at: after.at,
                kind,
                severity,
                nodes: vec![name.to_owned()],
                text,
                fault: None,
            });
        };

        match (&earlier.state, &node.state) {
            (NodeState::Reporting, NodeState::Reporting) => {}
            (_, NodeState::Reporting) => {
                let role = match after.standing(node) {
                    Standing::Starting => Standing::Starting.as_str(),
                    _ => node.role().map_or("", |r| r.as_str()),
                };
                let silent_seconds = earlier.last_report_at.map(|at| seconds_between(at, after.at));
                let text = match silent_seconds {
                    Some(seconds) => format!("{name} reports again after {}, {role}", Span(seconds)),
                    None => format!("{name} reports for the first time, {role}"),
                };
                add_event(EventKind::NodeReturned, Severity::Info, text);
            }
            (NodeState::Down { .. }, NodeState::Down { .. })
            | (NodeState::Unknown { .. }, NodeState::Unknown { .. }) => {}
            (_, NodeState::Down { why }) => {
                // A node that has announced its stop is no reason for a warning.
                let severity = if node.stopped_at.is_some() { Severity::Info } else { Severity::Warning };
                add_event(EventKind::NodeDown, severity, format!("{name}: {why}"));
            }
            (_, NodeState::Unknown { why }) => {
                add_event(EventKind::NodeUnknown, Severity::Info, format!("{name}: {why}"));
            }
        }

        // A restart between two rounds changes no state, and shows only in the boot nonce.
        if let (Some(old), Some(new)) = (&earlier.report, &node.report)
            && old.status.boot_nonce != new.status.boot_nonce
        {
            let pid = new.status.pid;
            add_event(
                EventKind::NodeRestarted,
                Severity::Info,
                format!("{name} is a new process, pid {pid}"),
            );
        }
    }
    events
}

/// The event of a finding that began or ended.
pub fn of_finding(finding: &Finding, kind: EventKind, at: Timestamp) -> Event {
    let mut text = finding.title();
    if !finding.nodes.is_empty() {
        text.push_str(&format!(" on {}", finding.nodes.join(", ")));
    }
    let severity = match kind {
        EventKind::FindingEnded => {
            // The text gives no duration. That is left to the incident's record.
            text.push_str(" is no longer seen");
            Severity::Info
        }
        _ => {
            match finding.evidence.first() {
                Some(first) if first.starts_with(&finding.title()) => text.clone_from(first),
                Some(first) => text.push_str(&format!(": {first}")),
                None => {}
            }
            finding.severity
        }
    };
    Event { at, kind, severity, nodes: finding.nodes.clone(), text, fault: Some(finding.kind) }
}
