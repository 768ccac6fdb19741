//! Whether this node would accept a submission now.
//!
//! Invariant: nothing here waits for the disk, the state machine's lock or another node.

use crate::submissions::Submissions;
use api::service::{Obstacle, Reason};
use coordinator_node::Node;
use listener::connections::Limit;
use std::sync::Arc;

/// A limit that only some submissions hit is an obstacle once all have failed for this long.
const LASTING_MS: u64 = 1_000;

/// Judges from the node's state, its connections and the outcome of recent submissions.
pub struct Admission {
    node: Node,
    connections: Arc<Limit>,
    submissions: Arc<Submissions>,
}

impl Admission {
    pub fn new(node: Node, connections: Arc<Limit>, submissions: Arc<Submissions>) -> Admission {
        Admission { node, connections, submissions }
    }

    /// Why a submission would be refused now.
    pub fn obstacle(&self) -> Option<Obstacle> {
        let (open, most) = (self.connections.open(), self.connections.most());
        let failures = self.submissions.failures();
        let lasts = failures.failing_ms() >= LASTING_MS;
        self.node
            .refuses()
            .or_else(|| {
                let is_full = open >= most || (failures.is_crowded() && open >= most / 2);
                is_full.then(|| Reason::Connections.because(format!("{open} of {most} connections")))
            })
            .or(failures
                .last
                .filter(|last| lasts && matches!(last.reason, Reason::TaskLimit | Reason::Overloaded)))
    }

    /// The last failure of a submission, while submissions keep failing.
    pub(crate) fn current_failure(&self) -> Option<Obstacle> {
        let failures = self.submissions.failures();
        let is_failing = failures.failing_ms() > 0;
        failures.last.filter(|_| is_failing)
    }
}
