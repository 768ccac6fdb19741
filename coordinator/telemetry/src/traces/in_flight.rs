//! Makes the spans `raft.commit` and `raft.replicate`. For this, the leader's Raft thread tracks each traced entry
//! until the entry is committed and every peer has it.
//!
//! A *place* is the trace context of one of the entry's commands; see [`super::entry`].

use super::entry::{Places, replicate_id};
use super::{Traces, record};
use otlp::SpanKind;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The most entries that are tracked at one time. Further entries get neither span.
const MAX_ENTRIES: usize = 1_024;
/// How long a peer may take to acknowledge an entry, before its span is marked as failed.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);

/// The traced entries that are not yet committed or not yet on every peer. While there are none, tracking costs one
/// check per turn of the Raft loop.
#[derive(Debug, Default)]
pub struct InFlight {
    /// The entries in the order in which they were proposed.
    entries: VecDeque<TracedEntry>,
}

#[derive(Debug)]
struct TracedEntry {
    index: u64,
    places: Places,
    /// When the entry's first command arrived.
    arrived_at: Instant,
    /// When the entry went into the log and to the peers.
    proposed_at: Instant,
    committed: bool,
    /// The Raft ids of the peers that have the entry.
    acknowledged: Vec<u64>,
}

impl InFlight {
    /// Whether no entry is tracked.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Starts to track the entry that was proposed at `index`. Its first command arrived at `arrived_at`.
    pub fn proposed(&mut self, index: u64, places: Places, arrived_at: Instant) {
        if self.entries.len() < MAX_ENTRIES {
            let proposed_at = Instant::now();
            self.entries.push_back(TracedEntry {
                index,
                places,
                arrived_at,
                proposed_at,
                committed: false,
                acknowledged: Vec::new(),
            });
        }
    }

    /// Records the `raft.commit` spans of the entry at `index`.
    pub fn committed(&mut self, traces: &Traces, index: u64) {
        for entry in self.entries.iter_mut().filter(|entry| entry.index == index && !entry.committed) {
            entry.committed = true;
            for place in entry.places.firsts() {
                let waited_ms = entry.proposed_at.duration_since(entry.arrived_at).as_secs_f64() * 1_000.0;
                let span = traces.span_from("raft.commit", SpanKind::Internal, place, entry.arrived_at);
                let Some(span) = span else { continue };
                record(
                    span.with("holdfast.raft.index", index as i64).with("holdfast.raft.queued_ms", waited_ms),
                );
            }
        }
    }

    /// Records the spans of the peers that have caught up, and forgets the entries that are done or overdue.
    ///
    /// `match_indexes` has each member's Raft id and match index. It is empty if this node does not lead.
    pub fn record_acknowledgements(
        &mut self,
        traces: &Traces,
        own_raft_id: u64,
        match_indexes: &[(u64, u64)],
        name_of: impl Fn(u64) -> Option<String>,
    ) {
        let peers = || match_indexes.iter().copied().filter(move |(raft_id, _)| *raft_id != own_raft_id);

        for entry in &mut self.entries {
            for (peer, match_index) in peers() {
                if match_index >= entry.index && entry.waits_for(peer) {
                    entry.acknowledged.push(peer);
                    entry.record_replicate_spans(traces, peer, name_of(peer), None);
                }
            }
        }

        // Give up on the overdue entries, which are the oldest. Each peer that still lacks one gets a failed span.
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.is_overdue()) {
            for (peer, _) in peers().filter(|(peer, _)| entry.waits_for(*peer)) {
                let why = "not acknowledged in time";
                entry.record_replicate_spans(traces, peer, name_of(peer), Some(why));
            }
        }

        // Keep an entry while it waits for its commit or for a peer. A node that does not lead has no peers in
        // `match_indexes`, so it keeps an entry only until the commit.
        self.entries.retain(|entry| !entry.committed || peers().any(|(peer, _)| entry.waits_for(peer)));
    }
}

impl TracedEntry {
    /// Whether `peer` has not acknowledged this entry yet.
    fn waits_for(&self, peer: u64) -> bool {
        !self.acknowledged.contains(&peer)
    }

    fn is_overdue(&self) -> bool {
        self.proposed_at.elapsed() >= ACK_TIMEOUT
    }

    /// Records the `raft.replicate` spans for one peer, as failed if `failure` gives a reason.
    fn record_replicate_spans(
        &self,
        traces: &Traces,
        peer: u64,
        name: Option<String>,
        failure: Option<&'static str>,
    ) {
        let name = name.unwrap_or_else(|| format!("{peer:016x}"));
        for place in self.places.firsts() {
            let begin = || traces.span_from("raft.replicate", SpanKind::Client, place, self.proposed_at);
            let Some(span) = otlp::with_span_id(replicate_id(place.span, peer), begin) else { return };
            let mut span = span
                .with("holdfast.raft.index", self.index as i64)
                .with("holdfast.peer.node.id", name.clone());
            if let Some(why) = failure {
                span.fail(why);
            }
            record(span);
        }
    }
}
