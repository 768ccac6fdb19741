//! PURE. Alerts in Alertmanager's two formats: the body that its API accepts, and the notification that it sends to a
//! webhook. Real alerts and those of a drill both pass through here.
//!
//! Alertmanager compares an alert's times with its own clock. It refuses an alert that ends before it starts. It
//! accepts an alert that has already expired, but then notifies nobody.
//!
//! Invariant: no time that is sent to Alertmanager's API comes from this host's clock.

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The `endsAt` of a firing alert in a notification.
const NO_END: &str = "0001-01-01T00:00:00Z";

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

/// The body of `POST /api/v2/alerts`. `their_now` is the time on Alertmanager's clock, if known.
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

    fn for_webhook(&self, now: Timestamp) -> Value {
        let ends_at = if self.state == AlertState::Resolved { json!(now) } else { json!(NO_END) };
        let fingerprint = xxhash_rust::xxh3::xxh3_64(json!(self.labels).to_string().as_bytes());
        json!({
            "status": status(self.state != AlertState::Resolved),
            "labels": self.labels,
            "annotations": self.annotations,
            "startsAt": self.start(now),
            "endsAt": ends_at,
            "generatorURL": self.annotations.get("incident_url").map_or("", String::as_str),
            "fingerprint": format!("{fingerprint:016x}"),
        })
    }

    fn start(&self, now: Timestamp) -> Timestamp {
        now.checked_sub(self.age).unwrap_or(now)
    }
}

/// A message about one incident, for a webhook that expects Alertmanager's notifications.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    /// A pager identifies its own incident by these labels, so the last message must have the same labels as the first.
    pub group_labels: BTreeMap<String, String>,
    pub alerts: Vec<LabelledAlert>,
    /// What a chat program shows. Alertmanager has no such field.
    pub text: String,
}

impl Notification {
    /// The notification in version 4 of Alertmanager's format. `now` may be this host's time, because the receiver
    /// decides by `status` alone whether an alert fires.
    pub fn body(&self, external_url: Option<&str>, now: Timestamp) -> Value {
        let is_firing = self.alerts.iter().any(|alert| alert.state != AlertState::Resolved);
        let group = Vec::from_iter(self.group_labels.iter().map(|(name, value)| format!("{name}={value:?}")));

        json!({
            "version": "4",
            "groupKey": format!("{{}}:{{{}}}", group.join(", ")),
            "truncatedAlerts": 0,
            "status": status(is_firing),
            "receiver": "holdfast",
            "groupLabels": self.group_labels,
            "commonLabels": common(self.alerts.iter().map(|alert| &alert.labels)),
            "commonAnnotations": common(self.alerts.iter().map(|alert| &alert.annotations)),
            "externalURL": external_url.unwrap_or_default(),
            "alerts": Vec::from_iter(self.alerts.iter().map(|alert| alert.for_webhook(now))),
            "text": self.text,
        })
    }
}

fn status(is_firing: bool) -> &'static str {
    if is_firing { "firing" } else { "resolved" }
}

/// The entries that all maps have.
fn common<'a, K: Ord + Clone + 'a>(
    mut maps: impl Iterator<Item = &'a BTreeMap<K, String>>,
) -> BTreeMap<K, String> {
    let mut common = maps.next().cloned().unwrap_or_default();
    for map in maps {
        common.retain(|name, value| map.get(name) == Some(&*value));
    }
    common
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
