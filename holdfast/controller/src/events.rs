//! Tells operators what the controller does and what holds it up, in its log and in Events on the nodes' StatefulSet.

use crate::Error;
use crate::objects::{COORDINATOR, StatefulSet};
use kubernetes::Api;
use program::condition::{Reason, Trouble};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// How long a job must have failed before an Event says so. Pods need about this long to start.
const PATIENCE: Duration = Duration::from_secs(60);
/// How often that Event is repeated. Kubernetes keeps an Event for an hour.
const REPEAT: Duration = Duration::from_secs(600);
const MAX_MESSAGE_CHARS: usize = 1000;

/// Reports something that the controller has done.
pub async fn announce(api: &Api, reason: &str, message: &str) {
    tracing::info!("{message}");
    record(api, "Normal", reason, message).await;
}

/// Records an Event if it can. The log has the same message.
async fn record(api: &Api, kind: &str, reason: &str, message: &str) {
    if let Err(error) = create_event(api, kind, reason, message).await {
        tracing::debug!(%error, "can't record an Event");
    }
}

async fn create_event(api: &Api, kind: &str, reason: &str, message: &str) -> Result<(), Error> {
    let subject = json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "namespace": api.namespace()?,
        "name": COORDINATOR,
        "uid": StatefulSet::read(api).await?.metadata.uid,
    });
    let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let event = json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"generateName": format!("{COORDINATOR}-")},
        "involvedObject": subject,
        "type": kind,
        "reason": reason,
        "message": api::name::one_line(message, MAX_MESSAGE_CHARS),
        "source": {"component": "holdfast-controller"},
        "firstTimestamp": now,
        "lastTimestamp": now,
        "count": 1,
    });
    api.create::<Value>(&api.path("v1", "events")?, &event).await?;
    Ok(())
}

/// Watches the rounds of one job, and reports when they keep failing.
pub struct JobWatch {
    /// The reason of the Event.
    reason: &'static str,
    trouble: Trouble,
    /// When the next Event is due. `None` while the job succeeds.
    next_event: Option<Instant>,
}

impl JobWatch {
    pub fn new(reason: &'static str) -> JobWatch {
        JobWatch { reason, trouble: Reason::Impaired.about(reason), next_event: None }
    }

    pub async fn note(&mut self, api: &Api, outcome: Result<(), Error>) {
        let error = match outcome {
            Ok(()) => {
                self.trouble.clear();
                self.next_event = None;
                return;
            }
            Err(error) if error.is_conflict() => return,
            Err(error) => error.to_string(),
        };
        self.trouble.raise_quietly(&error, "Fix what the message names. The controller keeps trying.");

        let now = Instant::now();
        if *self.next_event.get_or_insert(now + PATIENCE) <= now {
            self.next_event = Some(now + REPEAT);
            record(api, "Warning", self.reason, &error).await;
        }
    }
}
