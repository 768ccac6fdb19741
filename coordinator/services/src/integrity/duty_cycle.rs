//! Paces a check by alternating work and rest in a fixed proportion.

use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The share of its time that a check may work.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct DutyCycle {
    /// The share of one core, above 0 and at most 1.
    share: f64,
}

impl DutyCycle {
    /// Uses at most `share` of a core.
    pub fn share(share: f64) -> DutyCycle {
        DutyCycle { share: share.clamp(0.001, 1.0) }
    }

    pub fn unpaced() -> DutyCycle {
        DutyCycle { share: 1.0 }
    }

    /// Raises the share to at least a quarter of a core, for work that must end soon.
    pub fn brisk(self) -> DutyCycle {
        DutyCycle { share: self.share.max(0.25) }
    }

    /// The rest that is due after a piece of work.
    pub fn rest(self, worked: Duration) -> Duration {
        worked.mul_f64(1.0 / self.share - 1.0)
    }

    /// Rests after a piece of work. Returns false if `stop` was cancelled.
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
