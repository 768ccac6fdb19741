//! PURE. Receipts record which orders have been applied, so that a new leader does not repeat an order whose
//! response was lost. An *order* is a request that carries a unique key, so that it takes effect at most once.
//!
//! The keys are stored in the *context* field of a Raft entry. Neither the state machine nor the hash chain reads
//! that field, so a node with older software stores and replicates the keys without diverging. Each node keeps its
//! own receipts, and knows from which index on they are complete.
//!
//! Layout of a context: `TAG`, the number of keys (4 bytes), each command's position (4) and key (8), and then the
//! entry's trace context. Numbers are little-endian.

use crate::command::Reply;
use std::collections::VecDeque;

/// The first byte of a context with keys. A trace context begins with 1.
const TAG: u8 = 2;
/// The size of one command's position and key.
const KEY_BYTES: usize = 4 + 8;
/// The most receipts that are kept. Each takes less than 100 bytes.
const MAX_RECEIPTS: usize = 16_384;

/// Puts the positions and keys of an entry's commands before its trace context.
pub fn join_context(keys: &[(u32, u64)], trace: Vec<u8>) -> Vec<u8> {
    if keys.is_empty() {
        return trace;
    }
    let mut context = vec![TAG];
    context.extend((keys.len() as u32).to_le_bytes());
    for (position, key) in keys {
        context.extend(position.to_le_bytes());
        context.extend(key.to_le_bytes());
    }
    context.extend(trace);
    context
}

/// Splits an entry's context into the (position, key) of its commands, and its trace context. A context that does not
/// have this layout is returned whole as the trace context.
pub fn split_context(context: &[u8]) -> (impl Iterator<Item = (u32, u64)>, &[u8]) {
    let split = || {
        let (count, rest) = context.strip_prefix(&[TAG])?.split_first_chunk()?;
        rest.split_at_checked((u32::from_le_bytes(*count) as usize).checked_mul(KEY_BYTES)?)
    };
    let (keys, trace) = split().unwrap_or((&[], context));
    let read = |bytes: &[u8]| {
        Some((u32::from_le_bytes(*bytes.first_chunk()?), u64::from_le_bytes(*bytes.last_chunk()?)))
    };
    (keys.chunks(KEY_BYTES).filter_map(read), trace)
}

/// What a node knows about a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Receipt {
    /// Its command was applied at this index.
    Done(u64, Reply),
    NotDone,
    /// The node can't tell, because it has skipped or forgotten entries that may contain the key.
    Unknown,
}

/// A keyed command that took effect at log index `index`.
#[derive(Debug)]
struct AppliedOrder {
    key: u64,
    index: u64,
    reply: Reply,
}

/// The newest keyed commands that this node has applied.
#[derive(Debug, Default)]
pub struct Receipts {
    /// The receipts, oldest first. They are searched only when an order is repeated.
    done: VecDeque<AppliedOrder>,
    /// `done` has a receipt for every keyed command that took effect after this index.
    complete_after: u64,
    /// The index of the last entry that was noted.
    applied: u64,
}

impl Receipts {
    /// Records a receipt for each keyed command of the entry that was applied at `index`.
    pub fn note(&mut self, index: u64, context: &[u8], replies: &[Reply]) {
        // If the index jumps, a snapshot has replaced the entries in between, and their keys are unknown.
        if index != self.applied + 1 {
            self.done.retain(|order| order.index < index);
            self.complete_after = index.saturating_sub(1);
        }
        self.applied = index;

        // A refused command did nothing, so it gets no receipt and may be repeated.
        let (keys, _trace) = split_context(context);
        for (position, key) in keys {
            let reply =
                replies.get(position as usize).filter(|reply| !matches!(reply, Reply::Refused { .. }));
            let Some(reply) = reply else { continue };
            if self.done.len() == MAX_RECEIPTS
                && let Some(forgotten) = self.done.pop_front()
            {
                self.complete_after = self.complete_after.max(forgotten.index);
            }
            self.done.push_back(AppliedOrder { key, index, reply: reply.clone() });
        }
    }

    /// Looks for a key that can only be in entries after `after_index`.
    pub fn find(&self, key: u64, after_index: u64) -> Receipt {
        match self.done.iter().rev().find(|order| order.key == key) {
            Some(order) => Receipt::Done(order.index, order.reply.clone()),
            None if after_index >= self.complete_after => Receipt::NotDone,
            None => Receipt::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xxhash_rust::xxh3::xxh3_64_with_seed;

    #[test]
    fn a_context_splits_into_its_parts_and_a_cut_one_has_no_keys() {
        for seed in 0..200 {
            let keys: Vec<_> =
                (0..seed as u8 % 9).map(|at| (at.into(), xxh3_64_with_seed(&[at], seed))).collect();
            let trace = vec![1; seed as usize % 5];
            let context = join_context(&keys, trace.clone());
            let (read, rest) = split_context(&context);
            assert_eq!((read.collect::<Vec<_>>(), rest), (keys, &trace[..]));
            (0..context.len() - trace.len())
                .for_each(|cut| assert_eq!(split_context(&context[..cut]).0.count(), 0));
        }
    }

    #[test]
    fn what_was_forgotten_or_skipped_is_unknown() {
        let (mut receipts, last) = (Receipts::default(), MAX_RECEIPTS as u64 + 1);
        for index in 1..=last {
            receipts.note(index, &join_context(&[(0, index)], Vec::new()), &[Reply::Done]);
        }
        assert_eq!(receipts.find(2, 0), Receipt::Done(2, Reply::Done));
        assert_eq!((receipts.find(1, 0), receipts.find(0, 1)), (Receipt::Unknown, Receipt::NotDone));
        receipts.note(last + 2, &[], &[]);
        assert_eq!(
            (receipts.find(0, last), receipts.find(0, last + 1)),
            (Receipt::Unknown, Receipt::NotDone)
        );
    }
}
