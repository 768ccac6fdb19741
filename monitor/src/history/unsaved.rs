//! Rounds that wait for the file while it is locked or its disk is full.

use super::Record;
use std::collections::VecDeque;

/// Beyond this, the oldest rounds lose their samples. Their events and incidents are kept.
const MAX_SAMPLES: usize = 200_000;
/// A day of rounds at the default interval.
const MAX_ROUNDS: usize = 86_400;

/// A bounded queue of the rounds that could not be written yet.
#[derive(Default)]
pub(super) struct UnsavedRounds {
    /// The older rounds, whose samples were dropped to save memory.
    without_samples: VecDeque<Record>,
    /// The newer rounds, which are complete.
    with_samples: VecDeque<Record>,
    /// The number of samples in `with_samples`.
    sample_count: usize,
}

impl UnsavedRounds {
    /// Adds rounds, and returns how many older ones lost their samples to make room.
    pub(super) fn add(&mut self, rounds: Vec<Record>) -> u64 {
        let mut thinned = 0;
        while (self.sample_count > MAX_SAMPLES || self.with_samples.len() > MAX_ROUNDS)
            && let Some(mut oldest) = self.with_samples.pop_front()
        {
            self.sample_count -= std::mem::take(&mut oldest.samples).len();
            self.without_samples.push_back(oldest);
            thinned += 1;
        }
        self.without_samples.drain(..self.without_samples.len().saturating_sub(MAX_ROUNDS));

        self.sample_count += rounds.iter().map(|round| round.samples.len()).sum::<usize>();
        self.with_samples.extend(rounds);
        thinned
    }

    /// Passes the rounds to `write`, oldest first and `at_once` at a time. Stops at the first error, and keeps the
    /// rounds that were not written.
    pub(super) fn save<E>(
        &mut self,
        at_once: usize,
        mut write: impl FnMut(&[Record]) -> Result<(), E>,
    ) -> Result<(), E> {
        for rounds in [&mut self.without_samples, &mut self.with_samples] {
            while !rounds.is_empty() {
                let count = rounds.len().min(at_once);
                write(&rounds.make_contiguous()[..count])?;
                self.sample_count -= rounds.drain(..count).map(|round| round.samples.len()).sum::<usize>();
            }
        }
        Ok(())
    }

    pub(super) fn len(&self) -> usize {
        self.without_samples.len() + self.with_samples.len()
    }
}
