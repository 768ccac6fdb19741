//! PURE. What a page shows of the past: who led when, and what a silent node last reported.
//!
//! A *reign* is a period with one leader, or with none. A *run* here is the life of one monitor process.
//!
//! This state is bounded and in memory. The reigns of earlier runs are restored from history. Nothing was observed
//! between two runs. If the same node led the same term before and after that gap, it led throughout, since a term has
//! one leader. Otherwise the gap is marked as unseen.

use crate::change_log::ChangeLog;
use crate::history::PastEvent;
use jiff::Timestamp;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use triage::observer::Round;
use triage::{ClusterView, NodeView};

/// The most reigns that are kept.
pub const MAX_REIGNS: usize = 500;

/// Who led during a reign.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaderIdentity {
    /// This node, in this term.
    Leads { node: String, term: u64 },
    /// Nodes reported, and none of them led.
    Nobody,
    /// No node reported: the monitor does not know.
    Unseen,
}

/// A stretch of time with one leader, or none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reign {
    pub who: LeaderIdentity,
    pub from: Timestamp,
    /// The last time at which the monitor saw this reign.
    pub until: Timestamp,
}

/// The past, as far as it is kept. Cheap to clone: what is shared is copied when it changes.
#[derive(Debug, Clone, Default)]
pub struct ClusterHistory {
    /// Who led, the earliest first.
    pub reigns: Arc<VecDeque<Reign>>,
    /// What was installed, edited or ordered.
    pub changes: ChangeLog,
    /// The last known state of each node that has stopped reporting, by the node's address.
    last_known: Arc<BTreeMap<String, NodeView>>,
    /// The cluster in the previous round.
    previous_view: Option<Arc<ClusterView>>,
    /// True from the restoring of earlier runs' reigns until the first round of this run.
    awaits_first_round: bool,
}

impl ClusterHistory {
    /// Restores who led in earlier runs, from their events in order of time.
    ///
    /// `last_round(Some(time))` must return the time of the last round before `time`, and `last_round(None)` the time
    /// of the last round of all.
    pub fn restore_reigns(
        &mut self,
        events: &[PastEvent],
        last_round: impl Fn(Option<Timestamp>) -> Option<Timestamp>,
    ) {
        let mut reigns: VecDeque<Reign> = VecDeque::new();
        for event in events {
            let who = match (event.kind.as_str(), event.nodes.first(), event.leader_change) {
                ("leader_changed", Some(node), Some(change)) => {
                    LeaderIdentity::Leads { node: node.clone(), term: change.term }
                }
                ("leader_lost", ..) => LeaderIdentity::Nobody,
                _ => continue,
            };
            if let Some(last) = reigns.back_mut() {
                let is_new_run = event.leader_change.is_some_and(|change| change.is_first_sight);
                if last.who == who {
                    last.until = event.at;
                    continue;
                }
                if is_new_run {
                    // The leader changed between two runs, so the reign ends with the earlier run's last round.
                    end_reign_with_gap(&mut reigns, last_round(Some(event.at)), event.at);
                } else {
                    last.until = event.at;
                }
            }
            reigns.push_back(Reign { who, from: event.at, until: event.at });
        }

        let Some(last) = reigns.back_mut() else { return };
        last.until = last_round(None).map_or(last.until, |seen| seen.max(last.from));
        let surplus = reigns.len().saturating_sub(MAX_REIGNS);
        reigns.drain(..surplus);
        self.reigns = Arc::new(reigns);
        self.awaits_first_round = true;
    }

    /// Updates the reigns and the silent nodes from a round.
    pub fn record_round(&mut self, round: &Round) {
        self.update_reigns(&round.view);
        self.update_silent_nodes(&round.view);
    }

    /// Extends the last reign up to this round, or begins a new reign if the leader has changed.
    fn update_reigns(&mut self, view: &ClusterView) {
        let who = match &view.leader {
            Some(node) => LeaderIdentity::Leads { node: node.clone(), term: view.highest_term },
            None if view.reporting().next().is_some() => LeaderIdentity::Nobody,
            None => LeaderIdentity::Unseen,
        };
        let reigns = Arc::make_mut(&mut self.reigns);
        let is_new_run = std::mem::take(&mut self.awaits_first_round);
        if let Some(last) = reigns.back_mut() {
            if last.who == who {
                last.until = last.until.max(view.at);
                return;
            }
            if is_new_run {
                end_reign_with_gap(reigns, None, view.at);
            } else {
                last.until = last.until.max(view.at);
            }
        }

        while reigns.len() >= MAX_REIGNS {
            reigns.pop_front();
        }
        reigns.push_back(Reign { who, from: view.at, until: view.at });
    }

    /// Keeps the last state of the nodes that have just stopped reporting, and drops that of the nodes that report
    /// again or are gone.
    fn update_silent_nodes(&mut self, view: &Arc<ClusterView>) {
        let previous_view = self.previous_view.replace(Arc::clone(view));
        let is_silent = |address: &str| view.node_at(address).is_some_and(|node| node.report.is_none());
        let previous_nodes = previous_view.iter().flat_map(|previous| &previous.nodes);
        let fell_silent: Vec<&NodeView> =
            previous_nodes.filter(|node| node.report.is_some() && is_silent(&node.address)).collect();
        if fell_silent.is_empty() && self.last_known.keys().all(|address| is_silent(address)) {
            return;
        }

        let last_known = Arc::make_mut(&mut self.last_known);
        last_known.retain(|address, _| is_silent(address));
        last_known.extend(fell_silent.into_iter().map(|node| (node.address.clone(), node.clone())));
    }

    /// A silent node as it last reported; none if it reports now, or never did.
    pub fn last_known_state(&self, node: &NodeView) -> Option<&NodeView> {
        self.last_known.get(&node.address)
    }
}

/// Ends the last reign at `last_seen`, if that is given. Then marks the time from the reign's end to `gap_end` as unseen.
fn end_reign_with_gap(reigns: &mut VecDeque<Reign>, last_seen: Option<Timestamp>, gap_end: Timestamp) {
    let Some(last) = reigns.back_mut() else { return };
    last.until = last_seen.unwrap_or(last.until).clamp(last.from, gap_end.max(last.from));
    let from = last.until;
    if from < gap_end {
        reigns.push_back(Reign { who: LeaderIdentity::Unseen, from, until: gap_end });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use triage::detectors::Limits;
    use triage::{NodeReport, Observer, ScrapeFailure};

    fn refused(second: i64) -> (Vec<NodeReport>, Timestamp) {
        let at = Timestamp::from_second(1_790_000_000 + second).unwrap();
        let report = |n: u16| NodeReport {
            witness: None,
            access: None,
            stated: None,
            facts: None,
            expected: None,
            probe: None,
            goodbye: None,
            service: None,
            address: format!("127.0.0.1:{n}"),
            at,
            took_ms: 1.0,
            outcome: Err(ScrapeFailure::Refused),
        };
        ((1..=3).map(report).collect(), at)
    }

    #[test]
    fn the_monitors_own_blindness_is_no_reign_of_nobody() {
        let mut observer = Observer::new(Limits::default(), 1.0);
        let mut cluster_history = ClusterHistory::default();
        for second in 0..3 {
            let (reports, at) = refused(second);
            cluster_history.record_round(&observer.observe_reports(&reports, at));
        }
        assert_eq!(cluster_history.reigns.len(), 1);
        assert_eq!(cluster_history.reigns[0].who, LeaderIdentity::Unseen);
        assert_eq!(
            cluster_history.reigns[0].until.as_second() - cluster_history.reigns[0].from.as_second(),
            2
        );
    }

    fn told(second: i64, kind: &str, node: &str, text: &str) -> PastEvent {
        PastEvent {
            at: Timestamp::from_second(1_790_000_000 + second).unwrap(),
            kind: kind.into(),
            severity: "info".into(),
            nodes: vec![node.into()],
            text: text.into(),
            fault: None,
            leader_change: triage::evidence::released::leader_change(text),
        }
    }

    fn spans(cluster_history: &ClusterHistory) -> Vec<(String, i64, i64)> {
        let name = |who: &LeaderIdentity| match who {
            LeaderIdentity::Leads { node, term } => format!("{node} {term}"),
            LeaderIdentity::Nobody => "nobody".into(),
            LeaderIdentity::Unseen => "unseen".into(),
        };
        let second = |at: Timestamp| at.as_second() - 1_790_000_000;
        cluster_history.reigns.iter().map(|r| (name(&r.who), second(r.from), second(r.until))).collect()
    }

    #[test]
    fn who_led_in_earlier_runs_is_known_and_nothing_is_made_up() {
        let events = [
            told(0, "leader_changed", "node-2", "node-2 leads term 7"),
            told(50, "leader_lost", "node-2", "nobody leads; node-2 led term 7"),
            told(52, "leader_changed", "node-1", "node-1 leads term 8; before it node-2, term 7"),
            // The next run found the same, the one after it another.
            told(100, "leader_changed", "node-1", "node-1 leads term 8"),
            told(200, "leader_changed", "node-3", "node-3 leads term 12"),
        ];
        let last_round = |before: Option<Timestamp>| {
            let second = if before.is_some() { 150 } else { 260 };
            Timestamp::from_second(1_790_000_000 + second).ok()
        };
        let mut cluster_history = ClusterHistory::default();
        cluster_history.restore_reigns(&events, last_round);
        let mut known = vec![
            ("node-2 7".to_owned(), 0, 50),
            ("nobody".to_owned(), 50, 52),
            ("node-1 8".to_owned(), 52, 150),
            ("unseen".to_owned(), 150, 200),
            ("node-3 12".to_owned(), 200, 260),
        ];
        assert_eq!(spans(&cluster_history), known);
        assert_eq!(
            cluster_history.reigns.front().map(|reign| reign.from),
            Timestamp::from_second(1_790_000_000).ok()
        );
        // This run begins, and no node answers yet.
        let mut observer = Observer::new(Limits::default(), 1.0);
        let (reports, at) = refused(300);
        cluster_history.record_round(&observer.observe_reports(&reports, at));
        known.push(("unseen".to_owned(), 260, 300));
        known.push(("unseen".to_owned(), 300, 300));
        let merged: Vec<_> = spans(&cluster_history);
        assert_eq!(merged[..5], known[..5]);
        assert!(merged[5..].iter().all(|(who, ..)| who == "unseen"), "{merged:?}");
    }
}
