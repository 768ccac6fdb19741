//! Makes the spans `raft.commit` and `raft.replicate`. For this, the leader's Raft thread tracks each traced entry
//! until the entry is committed and every peer has it.
//!
//! A *place* is the trace context of one of the entry's commands; see [`super::entry`].

use super::Traces;
use super::entry::{Places, replicate_id};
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

    /// Records the `raft.commit` spans of the entry at `index`. A span is recorded when it is dropped.
    pub fn committed(&mut self, traces: &Traces, index: u64) {
        for entry in self.entries.iter_mut().filter(|entry| entry.index == index && !entry.committed) {
            entry.committed = true;
            for place in entry.places.firsts() {
                let waited_ms = entry.proposed_at.duration_since(entry.arrived_at).as_secs_f64() * 1_000.0;
                let span = traces.span_from("raft.commit", SpanKind::Internal, place, entry.arrived_at);
                drop(span.map(|span| {
                    span.with("holdfast.raft.index", index as i64).with("holdfast.raft.queued_ms", waited_ms)
                }));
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
        for entry in &mut self.entries {
            for (peer, match_index) in match_indexes.iter().filter(|(peer, _)| *peer != own_raft_id) {
                if *match_index >= entry.index && !entry.acknowledged.contains(peer) {
                    entry.acknowledged.push(*peer);
                    entry.record_replicate_spans(traces, *peer, name_of(*peer), None);
                }
            }
        }

        // Keep an entry while it waits for its commit or for a peer, but no longer than `ACK_TIMEOUT`. A node that does
        // not lead gets no acknowledgements, so it keeps an entry only until the commit.
        self.entries.retain(|entry| {
            let lacks_entry = |peer: u64| peer != own_raft_id && !entry.acknowledged.contains(&peer);
            let is_overdue = entry.proposed_at.elapsed() >= ACK_TIMEOUT;
            let is_waiting = !entry.committed || match_indexes.iter().any(|(peer, _)| lacks_entry(*peer));
            if is_waiting && is_overdue {
                for (peer, _) in match_indexes.iter().filter(|(peer, _)| lacks_entry(*peer)) {
                    let why = "not acknowledged in time";
                    entry.record_replicate_spans(traces, *peer, name_of(*peer), Some(why));
                }
            }

            is_waiting && !is_overdue
        });
    }
}

impl TracedEntry {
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
        }
    }
}
