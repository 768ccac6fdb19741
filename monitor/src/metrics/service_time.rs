//! PURE. The time that the service has spent in each state since the monitor started.

use crate::incidents::availability::LATE;
use jiff::Timestamp;
use std::time::Duration;
use triage::evidence::cluster_view::ServiceState;
use triage::evidence::report::seconds_between;

#[derive(Debug, Default)]
pub struct ServiceTime {
    /// The state and the time of the previous round.
    last: Option<(ServiceState, Timestamp)>,
    /// The seconds spent in each state, in the order of [`ServiceState::ALL`].
    pub seconds: [f64; ServiceState::ALL.len()],
}

impl ServiceTime {
    /// Adds the time since the last round: half to that round's state, and half to `state`. If the monitor was stalled,
    /// all of the time counts as unknown.
    pub fn take(&mut self, state: ServiceState, at: Timestamp, interval: Duration) {
        let Some((previous_state, previous_at)) = self.last.replace((state, at)) else { return };
        let passed_seconds = seconds_between(previous_at, at).max(0.0);
        let was_stalled = passed_seconds > interval.as_secs_f64() + LATE.as_secs_f64();
        let halves = if was_stalled { [ServiceState::Unknown; 2] } else { [previous_state, state] };
        for half in halves {
            self.seconds[half as usize] += passed_seconds / 2.0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use triage::fixture::reports::after;

    #[test]
    fn a_change_is_split_and_a_stall_is_unknown() {
        let mut time = ServiceTime::default();
        let (up, down) = (ServiceState::Serving, ServiceState::NotServing);
        for (state, second) in [(up, 0.0), (up, 1.0), (down, 3.0), (down, 5.0), (down, 65.0), (up, 60.0)] {
            time.take(state, after(second), Duration::from_secs(1));
        }
        let named: Vec<_> =
            ServiceState::ALL.map(ServiceState::as_str).into_iter().zip(time.seconds).collect();
        assert_eq!(
            [named[0], named[2], named[4]],
            [("serving", 2.0), ("not_serving", 3.0), ("unknown", 60.0)]
        );
    }
}
