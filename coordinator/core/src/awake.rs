//! PURE. A clock that counts only the time in which this process was running.
//!
//! A process may blame a peer for silence only if the process itself was listening. While it is suspended, on a paused
//! virtual machine or starved of CPU, it receives nothing, but the monotonic clock keeps running. When it wakes up,
//! every peer seems to have been silent. So the owner of this clock reads it often, even when idle, and at most
//! `step_ms` counts between two readings. For example, with a step of 100 ms, a gap of 5 s advances this clock by 100
//! ms.

/// A clock that stops while this process does.
#[derive(Debug)]
pub struct Awake {
    /// The most time that counts between two readings.
    step_ms: u64,
    /// The monotonic clock at the last reading.
    last_reading_ms: u64,
    /// The total time that did not count, because the process was stopped.
    total_stopped_ms: u64,
}

impl Awake {
    /// Begins at 0. `step_ms` is the longest time that its owner lets pass between two readings while it runs.
    pub const fn new(step_ms: u64) -> Self {
        Awake { step_ms, last_reading_ms: 0, total_stopped_ms: 0 }
    }

    /// Takes a reading of the monotonic clock. Returns this clock's time, and whether the process was stopped since the
    /// last reading.
    pub fn advance(&mut self, clock_ms: u64) -> (u64, bool) {
        let passed_ms = clock_ms.saturating_sub(self.last_reading_ms);
        let stopped_ms = passed_ms.saturating_sub(self.step_ms);
        self.last_reading_ms += passed_ms;
        self.total_stopped_ms += stopped_ms;
        (self.last_reading_ms - self.total_stopped_ms, stopped_ms > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_stops_with_its_process() {
        let mut awake = Awake::new(1_000);
        assert_eq!(awake.advance(400), (400, false));
        assert_eq!(awake.advance(1_400), (1_400, false), "a busy machine");
        assert_eq!(awake.advance(26_400), (2_400, true));
        assert_eq!(awake.advance(26_300), (2_400, false), "looks of two threads may cross");
        assert_eq!(awake.advance(26_500), (2_500, false));
    }
}
