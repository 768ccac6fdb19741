//! PURE. What the detectors make of one round of answers.
//!
//! Of earlier rounds only so much is remembered as it takes to say for how long something has lasted.

use crate::observe::observation::Sighting;
use jiff::Timestamp;
use monitor_observe::detectors::{Limits, Window, detect_all};
use monitor_observe::{ClusterSnapshot, FaultKind, Memory, NodeReport, Severity};
use std::collections::BTreeMap;
use std::time::Duration;

/// How far back the detectors see, seconds.
const WINDOW_SECONDS: f64 = 60.0;

/// Faults of workers and tasks are no node's: nothing here could repair them.
fn is_of_work(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::UnplaceableTasks | FaultKind::WorkerHeld)
}

/// The daemon's view of its nodes over time.
#[derive(Debug)]
pub struct Detection {
    by_address: BTreeMap<String, String>,
    window: Window,
    memory: Memory,
    limits: Limits,
    round: u64,
}

impl Detection {
    /// Detection for the nodes with these ids, by the addresses at which they are asked.
    pub fn new(by_address: BTreeMap<String, String>, interval: Duration) -> Self {
        // The confirmation is counted here, over this daemon's own rounds.
        let limits = Limits { confirmations: 1, ..Limits::default() };
        let window = Window::reaching_back(WINDOW_SECONDS, interval.as_secs_f64());
        Detection { by_address, window, memory: Memory::default(), limits, round: 0 }
    }

    /// The id of the node that is asked at this address.
    pub fn node_at(&self, address: &str) -> Option<&String> {
        self.by_address.get(address)
    }

    /// Takes in one round: the cluster as it shows, and what is wrong in it.
    pub fn see(&mut self, answers: &[NodeReport], at: Timestamp) -> (ClusterSnapshot, Vec<Sighting>) {
        self.round += 1;
        let snapshot = ClusterSnapshot::join(answers, &self.memory, self.round, at);
        let findings = detect_all(&snapshot, &self.window, &self.limits);
        let sightings = findings
            .into_iter()
            // What tasks ask for is for whoever submitted them to repair.
            .filter(|f| f.severity > Severity::Info && !is_of_work(f.kind))
            .map(|finding| {
                let mut nodes: Vec<String> =
                    finding.nodes.iter().map(|name| self.node_at(name).unwrap_or(name).clone()).collect();
                nodes.sort();
                nodes.dedup();
                Sighting { kind: finding.kind, nodes, evidence: finding.evidence }
            })
            .collect();
        self.memory.learn(&snapshot);
        self.window.push(&snapshot);
        (snapshot, sightings)
    }
}
