//! PURE. How often the daemon looks, and how old a look may be when it acts on it.

use crate::decide::CheckUrgency;
use std::time::Duration;

/// The longest a node may take to answer.
pub const MAX_ANSWER: Duration = Duration::from_secs(2);
/// The pause between looks while something is wrong or suspected, whatever the interval.
const WATCH_PAUSE: Duration = Duration::from_secs(1);
/// The pause between looks while a repair waits for its proof.
pub const VERIFY_PAUSE: Duration = Duration::from_millis(200);
/// The shortest pause of all.
const MIN_PAUSE: Duration = Duration::from_millis(20);

/// All of it follows from the interval between two calm looks.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    pub interval: Duration,
}

impl Timing {
    /// The time from one look at the cluster to the next.
    pub fn look_interval(self, pace: CheckUrgency) -> Duration {
        let pause = match pace {
            CheckUrgency::Calm => self.interval,
            CheckUrgency::Watching => self.interval.min(WATCH_PAUSE),
            CheckUrgency::Confirming => self.look_interval(CheckUrgency::Watching) / 2,
            CheckUrgency::Verifying => VERIFY_PAUSE.min(self.interval),
        };
        pause.max(MIN_PAUSE)
    }

    /// From one look to the next it takes a pause, and as long as a silent node is waited for. Evidence may
    /// be twice as old.
    pub fn max_evidence_age_ms(self) -> u64 {
        ((self.look_interval(CheckUrgency::Watching) + MAX_ANSWER) * 2).as_millis() as u64
    }

    /// Looks closer together than this count as one round.
    pub fn round_gap_ms(self) -> u64 {
        (self.look_interval(CheckUrgency::Watching) * 4 / 5).as_millis() as u64
    }

    /// The same for a death that the host proves.
    pub fn proven_gap_ms(self) -> u64 {
        (self.look_interval(CheckUrgency::Confirming) * 4 / 5).as_millis() as u64
    }
}
