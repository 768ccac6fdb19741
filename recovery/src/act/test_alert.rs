//! IO. The test alert of `holdfast drill page`, and how far it gets on each path.
//!
//! A *receiver* is a place to which this daemon sends alerts: a webhook, a pager or an Alertmanager. An Alertmanager has
//! receivers of its own, to which it routes alerts. Comments call those *Alertmanager's receivers*.
//!
//! A *path* is one route of an alert: from this daemon to one receiver, or from Prometheus through Alertmanager. Each
//! path has an `Answer` to the question whether the test alert got through. A path is *decided* once its answer is yes
//! or no. The daemon publishes each answer as a check, which the nodes relay to the command.
//!
//! Alertmanager does not say whether it has delivered a particular alert. So the daemon compares Alertmanager's counters
//! of all notifications with their values from before the drill.

use super::alertmanager::{AlertState, LabelledAlert, Notification};
use super::alerts::AlertChannel;
use crate::safeguards::alertmanager_config::FOR_DAEMONS;
use crate::safeguards::receiver::{Endpoint, Failure};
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
    /// The answer so far for each path, by the receiver's name or `PROMETHEUS`. The path through Prometheus has the answer
    /// `NotSetUp` until the daemon sees Prometheus's alert, because a site may have no Prometheus.
    paths: BTreeMap<String, Answer>,
}

impl TestAlert {
    /// Adds a receiver for future drills. If its last drill failed, that failure is published again.
    pub(super) fn add_receiver(
        &self,
        name: String,
        channel: AlertChannel,
        endpoint: Arc<Endpoint>,
        failure_file: PathBuf,
    ) {
        let receiver = Receiver { name, channel, endpoint, failure_file };
        let saved_failure = std::fs::read_to_string(&receiver.failure_file).unwrap_or_default();
        receiver.publish_failure(&saved_failure);

        let mut state = self.0.lock();
        state.paths.insert(receiver.name.clone(), Answer::Unknown);
        state.receivers.push(receiver);
    }

    /// The clients for the receivers that are Alertmanagers.
    pub(crate) fn alertmanagers(&self) -> Vec<Arc<Endpoint>> {
        let state = self.0.lock();
        let is_alertmanager =
            |receiver: &&Receiver| matches!(receiver.channel, AlertChannel::Alertmanager { .. });
        state.receivers.iter().filter(is_alertmanager).map(|receiver| receiver.endpoint.clone()).collect()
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

    /// Publishes the answer for a path. Does nothing if the drill has ended or the path is decided already.
    fn publish_answer(&self, drill: &Drill, path: &str, answer: Answer, evidence: &str) -> Progress {
        let is_undecided = |answer: &Answer| !matches!(answer, Answer::Yes | Answer::No);
        let mut state = self.0.lock();
        if state.drill.as_ref() != Some(drill) || !state.paths.get(path).is_some_and(is_undecided) {
            return Progress::Finished;
        }

        state.paths.insert(path.to_owned(), answer);
        program::checks::publish(Safeguard::TestAlert.check(drill.subject(path), answer, evidence), None);
        if is_undecided(&answer) { Progress::Undecided } else { Progress::Finished }
    }

    /// Handles an alert that Alertmanager has sent to this daemon. If it is the drill's, the path through Prometheus works.
    pub fn on_alert_received(&self, labels: &BTreeMap<String, String>) {
        let Some(drill) = self.drill().filter(|drill| labels.get("drill") == Some(&drill.id)) else { return };
        let was_seen_before = self.0.lock().paths.get(PROMETHEUS) != Some(&Answer::NotSetUp);
        if was_seen_before {
            return;
        }

        let evidence =
            "it arrived, and came back to a daemon; whether Alertmanager notified people was not seen";
        self.publish_answer(&drill, PROMETHEUS, Answer::Unknown, evidence);

        let test_alert = self.clone();
        tokio::spawn(async move {
            // A yes may end the drill, but the alert must keep firing until Alertmanager has notified people. So wait for
            // that first. Wait five polls longer, so that a daemon which polls Alertmanager can give its answer first.
            tokio::time::sleep(NOTIFY_WAIT + 5 * POLL_INTERVAL).await;
            test_alert.publish_answer(&drill, PROMETHEUS, Answer::Yes, evidence);
        });
    }
}

/// Whether a path still waits for its final answer.
#[derive(PartialEq, Eq)]
enum Progress {
    Undecided,
    /// The path is decided, or its drill has ended.
    Finished,
}

fn description(drill: &Drill) -> String {
    let by = super::alert_messages::chat_text(&drill.by);
    format!("Nothing is wrong: {by} runs drill {} to check that alerts arrive.", drill.id)
}

/// What a chat program shows.
fn chat_message(drill: &Drill) -> String {
    let host = program::machine::host_name();
    format!("Holdfast DRILL: a test alert from the recovery daemon on {host}. {}", description(drill))
}

/// The message for a webhook, with the fields of a real one.
fn webhook_message(drill: &Drill) -> Value {
    let why = description(drill);
    let alert = json!({"id": drill.id, "incident": null, "status": "firing", "kind": "drill", "cause": null,
        "severity": "critical", "nodes": [], "why": why, "evidence": [], "since": Timestamp::now()});
    json!({"status": "firing", "drill": drill.id, "headline": null, "next_step": null, "alerts": [alert],
        "text": chat_message(drill)})
}

/// A test alert in Alertmanager's form, with the same labels as the alert of the Prometheus rule `HoldfastDrill`.
fn labelled_alert(drill: &Drill, severity: &str, labels: &BTreeMap<String, String>) -> LabelledAlert {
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
    /// Holds the reason why the last drill failed at this Alertmanager. It is empty or missing if no drill has failed.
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

    /// Publishes a drill's result, and saves it so that it survives a restart. A failure stays until another drill passes,
    /// because only a drill tests what Alertmanager does with an alert.
    fn record_result(&self, result: DrillResult) {
        let why = match result {
            DrillResult::Passed => String::new(),
            DrillResult::Failed(why) => why,
        };
        self.publish_failure(&why);

        let file = self.failure_file.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(error) = program::durable::replace(&file, why.as_bytes()) {
                program::passing!(warn, %error, "the drill's result was not saved: a restart forgets it");
            }
        });
    }

    /// Sends the test alert once, in the same way as a real alert, and publishes how far it gets.
    async fn send(self, test_alert: TestAlert, drill: Drill) {
        let mut counters_before = None;
        let sent = match &self.channel {
            AlertChannel::Webhook => self.endpoint.send(&webhook_message(&drill)).await,
            AlertChannel::Pager { labels } => self.page(&drill, labels).await,
            AlertChannel::Alertmanager { labels } => {
                counters_before = self.counters().await;
                let alerts = ["critical", "warning"].map(|severity| labelled_alert(&drill, severity, labels));
                self.endpoint.send_alerts(&alerts).await
            }
        };

        // If a webhook or a pager accepts the alert, the daemon can see no further, so the path has passed. An
        // Alertmanager that accepts the alert has yet to notify people.
        let is_alertmanager = matches!(self.channel, AlertChannel::Alertmanager { .. });
        let answer_if_accepted = if is_alertmanager { Answer::Unknown } else { Answer::Yes };
        let progress = match sent {
            Ok(()) => test_alert.publish_answer(&drill, &self.name, answer_if_accepted, "it was accepted"),
            Err(failure) => test_alert.publish_answer(&drill, &self.name, Answer::No, &failure.why),
        };
        if progress == Progress::Undecided {
            self.poll_alertmanager(test_alert, drill, counters_before).await;
        }
    }

    /// Opens an incident at a pager, and later closes it as Alertmanager would.
    async fn page(&self, drill: &Drill, labels: &BTreeMap<String, String>) -> Result<(), Failure> {
        let alert = labelled_alert(drill, "critical", labels);
        let firing = Notification {
            group_labels: alert.labels.clone(),
            alerts: vec![alert.clone()],
            text: chat_message(drill),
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

    /// Reads the counters from Alertmanager's `/metrics`.
    async fn counters(&self) -> Option<Counters> {
        // The address is relative to `/api/v2/alerts`.
        self.endpoint.get("../../metrics").await.map(|text| Counters::read(&text))
    }

    /// The alerts of this drill that Alertmanager lists. The list is empty if Alertmanager can't be asked.
    async fn listed_alerts(&self, drill: &Drill) -> Vec<Value> {
        let query = format!("?filter=drill%3D%22{}%22", drill.id);
        let body = self.endpoint.get(&query).await.unwrap_or_default();
        serde_json::from_str(&body).unwrap_or_default()
    }

    /// Polls this Alertmanager for the two paths that lead through it: this daemon's, and Prometheus's. Returns when both
    /// are decided, or when the drill ends.
    async fn poll_alertmanager(
        &self,
        test_alert: TestAlert,
        drill: Drill,
        counters_before: Option<Counters>,
    ) {
        let mut undecided = vec![
            PolledPath { name: &self.name, via: VIA_DAEMON, first_listed: None },
            PolledPath { name: PROMETHEUS, via: PROMETHEUS, first_listed: None },
        ];
        let empty_receivers = self.endpoint.empty_receivers().await.unwrap_or_default();
        let mut has_failed = false;

        while !undecided.is_empty() && test_alert.drill().as_ref() == Some(&drill) {
            tokio::time::sleep(POLL_INTERVAL).await;
            let listed = self.listed_alerts(&drill).await;
            let counters = counters_before.zip(self.counters().await);

            let mut result = None;
            for mut path in std::mem::take(&mut undecided) {
                let Some((answer, evidence)) = path.answer(&listed, &empty_receivers, counters) else {
                    undecided.push(path);
                    continue;
                };

                // A path that passes must not erase the failure of the other path.
                if answer == Answer::No {
                    has_failed = true;
                    result = Some(DrillResult::Failed(evidence.clone()));
                } else if answer == Answer::Yes && !has_failed {
                    result = Some(DrillResult::Passed);
                }

                let progress = test_alert.publish_answer(&drill, path.name, answer, &evidence);
                if progress == Progress::Undecided {
                    undecided.push(path);
                }
            }

            if let Some(result) = result {
                self.record_result(result);
            }
        }
    }
}

/// How a drill went at one Alertmanager.
enum DrillResult {
    Passed,
    /// A path has failed, for this reason.
    Failed(String),
}

/// A path whose alerts the daemon looks for in Alertmanager.
struct PolledPath<'a> {
    /// The path's key in `State::paths`.
    name: &'a str,
    /// The value of the label `via` in the path's alerts.
    via: &'a str,
    /// When Alertmanager first listed one of the path's alerts.
    first_listed: Option<Instant>,
}

impl PolledPath<'_> {
    /// The path's present answer, with its evidence. Returns `None` if none of the path's alerts is among `listed`.
    /// The first call that finds an alert starts the wait for its notification.
    fn answer(
        &mut self,
        listed: &[Value],
        empty_receivers: &[String],
        counters: Option<(Counters, Counters)>,
    ) -> Option<(Answer, String)> {
        let alerts: Vec<&Value> = listed.iter().filter(|alert| alert["labels"]["via"] == self.via).collect();
        if alerts.is_empty() {
            return None;
        }

        let first_listed = *self.first_listed.get_or_insert_with(Instant::now);
        let is_due = first_listed.elapsed() >= NOTIFY_WAIT;
        Some(dead_end(&alerts, empty_receivers).unwrap_or_else(|| judge(&alerts, counters, is_due)))
    }
}

/// What an Alertmanager has counted of all its notifications.
#[derive(Debug, Clone, Copy, Default)]
struct Counters {
    /// Notifications that Alertmanager has begun to send.
    begun: f64,
    /// Requests for those notifications that have ended, retries included.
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

/// Returns `Answer::No` if one of the alerts reaches no person. That is so if each of Alertmanager's receivers for the
/// alert either stands for the daemons or is one of `empty_receivers`, which notify nobody.
fn dead_end(alerts: &[&Value], empty_receivers: &[String]) -> Option<(Answer, String)> {
    let notifies_nobody =
        |name: &str| name == FOR_DAEMONS || empty_receivers.iter().any(|empty| empty == name);

    for alert in alerts {
        let Some(receivers) = alert["receivers"].as_array() else { continue };
        let names: Vec<&str> = receivers.iter().filter_map(|receiver| receiver["name"].as_str()).collect();
        if names.iter().copied().all(notifies_nobody) {
            let evidence = format!("it was routed to {}, where no person is notified", names.join(", "));
            return Some((Answer::No, evidence));
        }
    }
    None
}

/// Judges one path's alerts as Alertmanager lists them, and returns the answer with its evidence.
///
/// `counters` are those from before the drill and from now. `is_due` says whether Alertmanager has had enough time to
/// notify people.
fn judge(alerts: &[&Value], counters: Option<(Counters, Counters)>, is_due: bool) -> (Answer, String) {
    if let Some(silence) = alerts.iter().find_map(|alert| alert["status"]["silencedBy"][0].as_str()) {
        return (Answer::No, format!("it arrived, but the silence {silence} holds it back"));
    }
    if alerts.iter().any(|alert| alert["status"]["state"] == "suppressed") {
        return (Answer::No, "it arrived, but is inhibited or muted".into());
    }

    let receivers = alerts.iter().filter_map(|alert| alert["receivers"].as_array()).flatten();
    let receivers = BTreeSet::from_iter(receivers.filter_map(|receiver| receiver["name"].as_str()));
    let (answer, delivery) = if is_due {
        judge_delivery(counters)
    } else {
        (Answer::Unknown, "its notification may not be due yet")
    };
    (answer, format!("it was routed to {}; {delivery}", Vec::from_iter(receivers).join(", ")))
}

/// Infers from the counters, before the drill and now, whether Alertmanager has delivered its notifications.
fn judge_delivery(counters: Option<(Counters, Counters)>) -> (Answer, &'static str) {
    let Some((before, now)) = counters else {
        return (Answer::Yes, "its delivery was not seen, because Alertmanager's /metrics can't be read");
    };
    if now.failed_requests > before.failed_requests {
        return (Answer::No, "notifications have failed since, and Alertmanager's log names their receiver");
    }

    let has_open_request = now.begun - before.begun > now.requests - before.requests;
    if has_open_request {
        return (Answer::Unknown, "a receiver has not answered yet");
    }

    // In a group, another Alertmanager may have sent the notification. This one's counters then don't move.
    let is_in_group = now.members > 1.0;
    if now.requests > before.requests || is_in_group {
        (Answer::Yes, "no notification has failed since")
    } else {
        (Answer::Unknown, "Alertmanager has sent no notification since")
    }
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
