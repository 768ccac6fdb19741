//! What the cache counts. Every series starts at 0, so that a rate sees its first event.

use api::metrics::{self, Metric};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Meter};

/// Who sent a piece to this node, or got a piece from it.
#[derive(Clone, Copy)]
pub(super) enum Direction {
    FromClient,
    ToWorker,
    FromPeer,
    ToPeer,
}

/// Why a piece was removed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    Expired,
    Full,
    /// The cache was full, and a run still needed the piece.
    FullInUse,
    Damaged,
    DiskLow,
}

/// Why a piece was not stored.
#[derive(Clone, Copy)]
pub(super) enum Refusal {
    Damaged,
    NoRoom,
}

// The values of each label, in the order of its enum.
const DIRECTIONS: [&str; 4] = ["from_client", "to_worker", "from_peer", "to_peer"];
const REMOVALS: [&str; 5] = ["expired", "full", "full_in_use", "damaged", "disk_low"];
const REFUSALS: [&str; 2] = ["damaged", "no_room"];

#[derive(Clone)]
pub(super) struct Counters {
    traffic: Counter<u64>,
    dropped: Counter<u64>,
    refused: Counter<u64>,
}

impl Counters {
    pub(super) fn new(meter: &Meter) -> Counters {
        let at_zero = |metric: &Metric, label: &'static str, values: &[&'static str]| {
            let counter = instruments::counter(meter, metric);
            for value in values {
                counter.add(0, &[KeyValue::new(label, *value)]);
            }
            counter
        };
        Counters {
            traffic: at_zero(&metrics::PIECE_TRAFFIC, "direction", &DIRECTIONS),
            dropped: at_zero(&metrics::PIECES_DROPPED, "reason", &REMOVALS),
            refused: at_zero(&metrics::PIECES_REFUSED, "reason", &REFUSALS),
        }
    }

    pub(super) fn moved(&self, direction: Direction, bytes: u64) {
        self.traffic.add(bytes, &[KeyValue::new("direction", DIRECTIONS[direction as usize])]);
    }

    pub(super) fn dropped(&self, reason: Removal) {
        self.dropped.add(1, &[KeyValue::new("reason", REMOVALS[reason as usize])]);
    }

    pub(super) fn refused(&self, reason: Refusal) {
        self.refused.add(1, &[KeyValue::new("reason", REFUSALS[reason as usize])]);
    }
}
