//! How fast a check may go: work and rest in a fixed proportion.

use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// A proportion of work.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct DutyCycle {
    /// Of one core, above 0 and at most 1.
    share: f64,
}

impl DutyCycle {
    /// At most this share of a core.
    pub fn share(share: f64) -> DutyCycle {
        DutyCycle { share: share.clamp(0.001, 1.0) }
    }

    pub fn unpaced() -> DutyCycle {
        DutyCycle { share: 1.0 }
    }

    /// For what can't be interrupted for long: at least a quarter of a core, for a moment.
    pub fn brisk(self) -> DutyCycle {
        DutyCycle { share: self.share.max(0.25) }
    }

    /// The rest that is due after a piece of work.
    pub fn rest(self, worked: Duration) -> Duration {
        worked.mul_f64(1.0 / self.share - 1.0)
    }

    /// Rests; false if `stop` came.
    pub fn pause(self, worked: Duration, stop: &CancellationToken) -> bool {
        let rest = self.rest(worked);
        if rest.is_zero() {
            return !stop.is_cancelled();
        }
        !super::sleep(stop, rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_and_rest_are_in_proportion() {
        let worked = Duration::from_millis(10);
        assert_eq!(DutyCycle::share(0.02).rest(worked), Duration::from_millis(490));
        assert_eq!(DutyCycle::share(0.02).brisk().rest(worked), Duration::from_millis(30));
        assert_eq!(DutyCycle::unpaced().rest(worked), Duration::ZERO);
        let stop = CancellationToken::new();
        assert!(DutyCycle::unpaced().pause(worked, &stop));
        stop.cancel();
        assert!(!DutyCycle::unpaced().pause(worked, &stop));
        assert!(!DutyCycle::share(0.001).pause(Duration::from_secs(60), &stop));
    }
}
