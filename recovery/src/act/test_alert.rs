//! IO. The test alert of `holdfast drill page`, and how far it gets on each path.
//!
//! A *path* is one route of an alert: from this daemon to one receiver, or from Prometheus through Alertmanager. The
//! daemon publishes the progress on each path as a check, which the nodes relay to the command.
//!
//! Alertmanager does not say whether it has delivered a particular alert, so its counters of all notifications are the
//! evidence for that last step.

use super::alertmanager::{AlertState, LabelledAlert, Notification};
use super::alerts::AlertChannel;
use crate::safeguards::alertmanager_config::FOR_DAEMONS;
use crate::safeguards::receiver::Endpoint;
use api::drill::{Drill, PROMETHEUS};
use api::protection::{Answer, Safeguard};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use program::condition::Reason;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long Alertmanager gets to notify people: its default `group_wait`, and a little more.
const NOTIFY_WAIT: Duration = Duration::from_secs(35);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After this time, a daemon's test alert resolves.
const LIFETIME: SignedDuration = SignedDuration::from_mins(2);
/// The value of the label `via` in a daemon's own test alert.
const VIA_DAEMON: &str = "daemon";

/// The page drill that is under way. Cheap to clone.
#[derive(Clone, Default)]
pub struct TestAlert(Arc<Mutex<State>>);

impl std::fmt::Debug for TestAlert {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("TestAlert").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct State {
    drill: Option<Drill>,
    receivers: Vec<Receiver>,
    /// The answer so far for each receiver, and for Prometheus.
    paths: BTreeMap<String, Answer>,
}

impl TestAlert {
    pub(super) fn add_receiver(
        &self,
        name: String,
        channel: AlertChannel,
        endpoint: Arc<Endpoint>,
        failure_file: PathBuf,
    ) {
        let receiver = Receiver { name, channel, endpoint, failure_file };
        receiver.publish_failure(&std::fs::read_to_string(&receiver.failure_file).unwrap_or_default());
        let mut state = self.0.lock();
        state.paths.insert(receiver.name.clone(), Answer::Unknown);
        state.receivers.push(receiver);
    }

    fn drill(&self) -> Option<Drill> {
        self.0.lock().drill.clone()
    }

    /// Withdraws the checks of the last drill, and sends the alerts of the next drill.
    pub fn replace(&self, next: Option<Drill>) {
        let State { drill, receivers, paths } = &mut *self.0.lock();
        paths.values_mut().for_each(|answer| *answer = Answer::Unknown);
        paths.insert(PROMETHEUS.to_owned(), Answer::NotSetUp);
        for (path, answer) in &*paths {
            if let Some(last) = &*drill {
                program::checks::withdraw(Safeguard::TestAlert, &last.subject(path));
            }
            if let Some(next) = &next {
                program::checks::publish(
                    Safeguard::TestAlert.check(next.subject(path), *answer, "no answer yet"),
                    None,
                );
            }
        }
        if let Some(next) = &next {
            for receiver in receivers {
                tokio::spawn(receiver.clone().send(self.clone(), next.clone()));
            }
        }
        *drill = next;
    }

    /// Publishes the progress on a path, and returns whether the path is still undecided. The first yes or no is final.
    fn publish_answer(&self, drill: &Drill, path: &str, answer: Answer, evidence: &str) -> bool {
        let is_undecided = |answer: &Answer| !matches!(answer, Answer::Yes | Answer::No);
        let mut state = self.0.lock();
        if state.drill.as_ref() != Some(drill) || !state.paths.get(path).is_some_and(is_undecided) {
            return false;
        }
        state.paths.insert(path.to_owned(), answer);
        program::checks::publish(Safeguard::TestAlert.check(drill.subject(path), answer, evidence), None);
        is_undecided(&answer)
    }

    /// Handles an alert that Alertmanager has sent to this daemon. If it is the drill's, the path through Prometheus works.
    pub fn on_alert_received(&self, labels: &BTreeMap<String, String>) {
        let Some(drill) = self.drill().filter(|drill| labels.get("drill") == Some(&drill.id)) else { return };
        if self.0.lock().paths.get(PROMETHEUS) != Some(&Answer::NotSetUp) {
            return;
        }
        let evidence =
            "it arrived, and came back to a daemon; whether Alertmanager notified people was not seen";
        self.publish_answer(&drill, PROMETHEUS, Answer::Unknown, evidence);
        let test = self.clone();
        tokio::spawn(async move {
            // Answer yes only after a wait: the alert must keep firing until people are notified. The extra polls let a
            // daemon that follows the alert in Alertmanager answer first.
            tokio::time::sleep(NOTIFY_WAIT + 5 * POLL_INTERVAL).await;
            test.publish_answer(&drill, PROMETHEUS, Answer::Yes, evidence);
        });
    }
}

fn description(drill: &Drill) -> String {
    let by = super::alert_messages::chat_text(&drill.by);
    format!("Nothing is wrong: {by} runs drill {} to check that alerts arrive.", drill.id)
}

/// What a chat program shows.
fn text(drill: &Drill) -> String {
    let host = program::machine::host_name();
    format!("Holdfast DRILL: a test alert from the recovery daemon on {host}. {}", description(drill))
}

/// The message for a webhook, with the fields of a real one.
fn for_webhook(drill: &Drill) -> Value {
    let why = description(drill);
    let alert = json!({"id": drill.id, "incident": null, "status": "firing", "kind": "drill", "cause": null,
        "severity": "critical", "nodes": [], "why": why, "evidence": [], "since": Timestamp::now()});
    json!({"status": "firing", "drill": drill.id, "headline": null, "next_step": null, "alerts": [alert],
        "text": text(drill)})
}

/// A test alert with the labels of the rule `HoldfastDrill`.
fn labelled(drill: &Drill, severity: &str, labels: &BTreeMap<String, String>) -> LabelledAlert {
    let instance = format!("drill-{severity}");
    let own = [
        ("alertname", "HoldfastDrill"),
        ("severity", severity),
        ("via", VIA_DAEMON),
        ("drill", &drill.id),
        ("instance", &instance),
    ];
    let mut labels = labels.clone();
    labels.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));

    let summary = "DRILL: a test alert from the recovery daemon.".to_owned();
    let annotations = [("summary", summary), ("description", description(drill))].into();
    LabelledAlert {
        labels,
        annotations,
        age: SignedDuration::ZERO,
        state: AlertState::Firing { expires_in: LIFETIME },
    }
}

#[derive(Clone)]
struct Receiver {
    name: String,
    channel: AlertChannel,
    endpoint: Arc<Endpoint>,
    /// Says why the last drill failed at this Alertmanager. It is empty or missing otherwise.
    failure_file: PathBuf,
}

impl Receiver {
    /// Publishes why the last drill failed at this receiver. An empty `why` withdraws the failure.
    fn publish_failure(&self, why: &str) {
        if why.is_empty() {
            return program::checks::withdraw(Safeguard::Alertmanager, &self.name);
        }
        let evidence = format!("the last page drill failed at the {}: {why}", self.name);
        let check = Safeguard::Alertmanager.check(&self.name, Answer::No, evidence);
        program::checks::publish(
            check.remedy("Fix that, and run `holdfast drill page` again."),
            Reason::DeliveryFailed,
        );
    }

    /// Publishes a drill's failure and saves it to a file; an empty `why` means success. A failure stays until another
    /// drill passes, because only a drill tests what Alertmanager does with an alert.
    fn record_result(&self, why: String) {
        self.publish_failure(&why);
        let file = self.failure_file.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(error) = program::durable::replace(&file, why.as_bytes()) {
                program::passing!(warn, %error, "the drill's result was not saved: a restart forgets it");
            }
        });
    }

    /// Sends the test alert once, in the way of a real one.
    async fn send(self, test: TestAlert, drill: Drill) {
        // For a webhook, acceptance is all that can be seen. An Alertmanager must still be followed to its notification.
        let (sent, if_accepted, before) = match &self.channel {
            AlertChannel::Webhook => (self.endpoint.send(&for_webhook(&drill)).await, Answer::Yes, None),
            AlertChannel::Pager { labels } => (self.page(&drill, labels).await, Answer::Yes, None),
            AlertChannel::Alertmanager { labels } => {
                let before = self.counters().await;
                let alerts = ["critical", "warning"].map(|severity| labelled(&drill, severity, labels));
                (self.endpoint.send_alerts(&alerts).await, Answer::Unknown, before)
            }
        };

        let is_undecided = match sent {
            Ok(()) => test.publish_answer(&drill, &self.name, if_accepted, "it was accepted"),
            Err(why) => test.publish_answer(&drill, &self.name, Answer::No, &why),
        };
        if is_undecided {
            self.follow(test, drill, before).await;
        }
    }

    /// Opens an incident at a pager, and later closes it as Alertmanager would.
    async fn page(&self, drill: &Drill, labels: &BTreeMap<String, String>) -> Result<(), String> {
        let alert = labelled(drill, "critical", labels);
        let firing = Notification {
            group_labels: alert.labels.clone(),
            alerts: vec![alert.clone()],
            text: text(drill),
        };
        self.endpoint.notify(&firing, None).await?;

        let resolved = Notification {
            alerts: vec![LabelledAlert { age: LIFETIME, state: AlertState::Resolved, ..alert }],
            text: format!("Holdfast DRILL: drill {} is over.", drill.id),
            ..firing
        };
        let endpoint = self.endpoint.clone();
        tokio::spawn(async move {
            tokio::time::sleep(LIFETIME.unsigned_abs()).await;
            // The endpoint itself reports a failed delivery.
            let _ = endpoint.notify(&resolved, None).await;
        });
        Ok(())
    }

    async fn counters(&self) -> Option<Counters> {
        self.endpoint.get("../../metrics").await.map(|text| Counters::read(&text))
    }

    /// Follows the daemon's alert and Prometheus's in this Alertmanager, until both are decided or the drill ends.
    async fn follow(&self, test: TestAlert, drill: Drill, before: Option<Counters>) {
        // Each entry has the `via` label of an alert, the name of its path, and when the alert was first listed.
        let mut undecided = vec![(VIA_DAEMON, self.name.as_str(), None), (PROMETHEUS, PROMETHEUS, None)];
        let empty = self.endpoint.empty_receivers().await.unwrap_or_default();
        let mut has_failed = false;

        while !undecided.is_empty() && test.drill().as_ref() == Some(&drill) {
            tokio::time::sleep(POLL_INTERVAL).await;
            let listed =
                self.endpoint.get(&format!("?filter=drill%3D%22{}%22", drill.id)).await.unwrap_or_default();
            let alerts: Vec<Value> = serde_json::from_str(&listed).unwrap_or_default();
            let counters = before.zip(self.counters().await);

            // The reason for a failure, or an empty text once a path has passed and none has failed.
            let mut result = None;
            undecided.retain_mut(|(via, path, seen_at)| {
                let arrived = Vec::from_iter(alerts.iter().filter(|alert| alert["labels"]["via"] == *via));
                if arrived.is_empty() {
                    return true;
                }
                let is_due = seen_at.get_or_insert_with(Instant::now).elapsed() >= NOTIFY_WAIT;
                let (answer, evidence) =
                    dead_end(&arrived, &empty).unwrap_or_else(|| judge(&arrived, counters, is_due));
                if answer == Answer::No {
                    has_failed = true;
                    result = Some(evidence.clone());
                } else if answer == Answer::Yes && !has_failed {
                    result = Some(String::new());
                }
                test.publish_answer(&drill, path, answer, &evidence)
            });
            if let Some(why) = result {
                self.record_result(why);
            }
        }
    }
}

/// What an Alertmanager has counted of all its notifications.
#[derive(Debug, Clone, Copy, Default)]
struct Counters {
    begun: f64,
    /// Requests that have ended, retries included.
    requests: f64,
    failed_requests: f64,
    /// The number of Alertmanagers in its group. Only one of them sends each notification.
    members: f64,
}

impl Counters {
    fn read(metrics: &str) -> Counters {
        let sum = |name: &str| {
            let series = metrics.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
            series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
        };
        Counters {
            begun: sum("alertmanager_notifications_total"),
            requests: sum("alertmanager_notification_requests_total"),
            failed_requests: sum("alertmanager_notification_requests_failed_total"),
            members: sum("alertmanager_cluster_members"),
        }
    }
}

/// Returns `Answer::No` if one of the alerts reaches no person: it goes only to the daemons, or to the receivers in
/// `empty`, which notify nobody.
fn dead_end(alerts: &[&Value], empty: &[String]) -> Option<(Answer, String)> {
    alerts.iter().find_map(|alert| {
        let names =
            Vec::from_iter(alert["receivers"].as_array()?.iter().filter_map(|it| it["name"].as_str()));
        let is_lost = names.iter().all(|name| *name == FOR_DAEMONS || empty.iter().any(|it| it == name));
        is_lost.then(|| {
            (Answer::No, format!("it was routed to {}, where no person is notified", names.join(", ")))
        })
    })
}

/// Judges one path's alerts as Alertmanager lists them, with the counters from before the drill and from now.
fn judge(alerts: &[&Value], counters: Option<(Counters, Counters)>, is_due: bool) -> (Answer, String) {
    if let Some(silence) = alerts.iter().find_map(|alert| alert["status"]["silencedBy"][0].as_str()) {
        return (Answer::No, format!("it arrived, but the silence {silence} holds it back"));
    }
    if alerts.iter().any(|alert| alert["status"]["state"] == "suppressed") {
        return (Answer::No, "it arrived, but is inhibited or muted".into());
    }

    let receivers = alerts.iter().filter_map(|alert| alert["receivers"].as_array()).flatten();
    let receivers = BTreeSet::from_iter(receivers.filter_map(|receiver| receiver["name"].as_str()));
    let (answer, delivery) = match counters {
        _ if !is_due => (Answer::Unknown, "its notification may not be due yet"),
        None => (Answer::Yes, "its delivery was not seen, because Alertmanager's /metrics can't be read"),
        Some((before, now)) if now.failed_requests > before.failed_requests => {
            (Answer::No, "notifications have failed since, and Alertmanager's log names their receiver")
        }
        Some((before, now)) if now.begun - before.begun > now.requests - before.requests => {
            (Answer::Unknown, "a receiver has not answered yet")
        }
        Some((before, now)) if now.requests > before.requests || now.members > 1.0 => {
            (Answer::Yes, "no notification has failed since")
        }
        Some(_) => (Answer::Unknown, "Alertmanager has sent no notification since"),
    };
    (answer, format!("it was routed to {}; {delivery}", Vec::from_iter(receivers).join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alert_needs_a_receiver_that_notifies_a_person() {
        let alert = json!({"receivers": [{"name": "recovery"}, {"name": "pager"}]});
        assert_eq!(dead_end(&[&alert], &["chat".into()]), None);
        assert_eq!(dead_end(&[&alert], &["pager".into()]).unwrap().0, Answer::No);
    }

    #[test]
    fn an_alert_passes_only_once_notifications_have_gone_out_and_none_has_failed() {
        let alert = json!({"status": {"state": "active"}, "receivers": [{"name": "pager"}]});
        for ([begun, requests, failed], expected, words) in [
            ([1, 1, 0], Answer::Yes, "routed to pager; no notification has failed"),
            ([2, 5, 4], Answer::No, "notifications have failed"),
            ([2, 1, 0], Answer::Unknown, "has not answered"),
            ([0, 0, 0], Answer::Unknown, "has sent no notification"),
        ] {
            let now = Counters::read(&format!(
                "alertmanager_notifications_total{{integration=\"a b\"}} {begun}\n\
                 alertmanager_notification_requests_total {requests}\n\
                 alertmanager_notification_requests_failed_total {failed}e+00\n"
            ));
            let counters = Some((Counters::default(), now));
            let (answer, evidence) = judge(&[&alert], counters, true);
            assert!(answer == expected && evidence.contains(words), "{evidence}");
            assert_eq!(judge(&[&alert], counters, false).0, Answer::Unknown);
        }
    }
}
