//! PURE. Alerts in the form that Alertmanager takes. Real alerts and those of a drill both pass through here.
//!
//! Alertmanager compares an alert's times with its own clock. It refuses one that ends before it starts, and accepts one
//! that has expired without notifying anybody.
//!
//! Invariant: no time that is sent to Alertmanager comes from this host's clock.

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// An alert whose times are relative to the moment at which it is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LabelledAlert {
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<&'static str, String>,
    /// How long ago it began.
    pub age: SignedDuration,
    pub state: AlertState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlertState {
    /// It resolves by itself unless it is sent again in time.
    Firing {
        expires_in: SignedDuration,
    },
    Resolved,
}

/// The body of `POST /api/v2/alerts`. `their_now` is the time on Alertmanager's clock, if it has told it.
pub fn api_body(alerts: &[LabelledAlert], their_now: Option<Timestamp>) -> Value {
    alerts.iter().map(|alert| alert.for_api(their_now)).collect()
}

impl LabelledAlert {
    fn for_api(&self, their_now: Option<Timestamp>) -> Value {
        let mut alert = json!({"labels": self.labels, "annotations": self.annotations});
        match (their_now, self.state) {
            (Some(now), AlertState::Firing { expires_in }) => {
                alert["startsAt"] = json!(self.start(now));
                alert["endsAt"] = json!(now.checked_add(expires_in).unwrap_or(now));
            }
            (Some(now), AlertState::Resolved) => {
                alert["startsAt"] = json!(self.start(now));
                alert["endsAt"] = json!(now);
            }
            // Alertmanager starts an alert without times at once, and ends it after its `resolve_timeout`.
            (None, AlertState::Firing { .. }) => {}
            // This end is in the past on any clock.
            (None, AlertState::Resolved) => alert["endsAt"] = json!(Timestamp::UNIX_EPOCH),
        }
        alert
    }

    fn start(&self, now: Timestamp) -> Timestamp {
        now.checked_sub(self.age).unwrap_or(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_on_alertmanagers_clock_or_are_left_to_it() {
        let alerts = [AlertState::Firing { expires_in: SignedDuration::from_mins(5) }, AlertState::Resolved]
            .map(|state| LabelledAlert {
                labels: [].into(),
                annotations: [].into(),
                age: SignedDuration::from_secs(10),
                state,
            });
        let times = |their_now| {
            let body = api_body(&alerts, their_now);
            json!([0, 1].map(|at| [&body[at]["startsAt"], &body[at]["endsAt"]]))
        };

        assert_eq!(
            times("2001-01-01T12:00:00Z".parse().ok()),
            json!([
                ["2001-01-01T11:59:50Z", "2001-01-01T12:05:00Z"],
                ["2001-01-01T11:59:50Z", "2001-01-01T12:00:00Z"]
            ])
        );
        assert_eq!(times(None), json!([[null, null], [null, "1970-01-01T00:00:00Z"]]));
    }
}
