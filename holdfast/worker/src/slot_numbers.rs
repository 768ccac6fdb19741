//! The numbers behind pytest's worker ids (`gw0`, `gw1`), after which projects name databases and ports.
//!
//! Two batches that run at the same time never share a number, and later batches use the same numbers again.

use parking_lot::Mutex;
use runners::BatchContext;
use std::sync::Arc;

/// The slots of this worker that batches have used so far.
#[derive(Debug, Default)]
pub struct SlotNumbers {
    /// For each slot, the fencing token of its first batch. A running batch holds a clone of the `Arc`, so a slot is
    /// free if its reference count is 1.
    first_tokens: Mutex<Vec<Arc<u64>>>,
}

/// A number that is taken until this is dropped.
pub struct SlotNumber {
    pub number: u64,
    /// Which of this worker's slots it is, counted from 0.
    pub index: usize,
    /// Keeps the slot taken.
    _slot: Arc<u64>,
}

impl SlotNumbers {
    /// Takes the free slot with the lowest `cost`, or a new slot if none is free, and returns its number.
    ///
    /// The client gives each worker a range of numbers. A slot without such a number, as on a worker that joined later,
    /// uses the run's slot count plus the fencing token of the slot's first batch. Tokens are unique in the cluster, so
    /// this number is unique too.
    pub fn take(
        &self,
        context: &BatchContext,
        worker_id: &str,
        token: u64,
        cost: impl Fn(usize) -> u8,
    ) -> SlotNumber {
        let mut first_tokens = self.first_tokens.lock();
        let free_slots =
            (0..first_tokens.len()).filter(|index| Arc::strong_count(&first_tokens[*index]) == 1);
        let index = free_slots.min_by_key(|index| cost(*index)).unwrap_or(first_tokens.len());
        if index == first_tokens.len() {
            first_tokens.push(Arc::new(token));
        }

        let number_from_client = context.slots.get(worker_id).and_then(|range| range.clone().nth(index));
        let number = number_from_client.unwrap_or(context.slot_count.saturating_add(*first_tokens[index]));
        SlotNumber { number, index, _slot: Arc::clone(&first_tokens[index]) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_differ_while_in_use_and_come_back() {
        let context =
            BatchContext { slots: [("known".into(), 2..4)].into(), slot_count: 4, ..BatchContext::default() };
        for (worker, expected) in [("known", [2, 3]), ("late", [14, 15])] {
            let slots = SlotNumbers::default();
            let [first, second] = [10, 11].map(|token| slots.take(&context, worker, token, |_| 0));
            assert_eq!([first.number, second.number], expected);
            drop(first);
            assert_eq!(slots.take(&context, worker, 12, |_| 0).number, expected[0]);
        }
    }
}
