//! IO. Alerts operators when the daemon needs one: by a webhook, and through Alertmanager's own API.
//!
//! Each receiver has its own task and its own [`Outbox`]. So a receiver that hangs, or answers 500, delays neither a
//! repair nor another receiver.
//!
//! Daemons that share a webhook decide which of them sends each alert (see [`super::sender`]). A daemon *stands in*
//! when it sends an alert for another daemon that can't reach the webhook.
//!
//! `published` is this daemon's [`PublishedStatus`]. Each round puts the open alerts there. A webhook's task writes three
//! of its fields, which the daemon's check-ins pass on to the other daemons:
//!
//! - `webhook` names the webhook while this daemon can deliver to it. `None` lets another daemon stand in.
//! - `alerted` lists the open alerts that the webhook has accepted from this daemon.
//! - `pages` lists all that this daemon knows the webhook to have, so that no daemon repeats or forgets a page.
//!
//! The outbox is kept in a file, so a restarted daemon neither repeats nor forgets an alert. The address of a webhook
//! is often a secret, so only its host is shown and logged. The tries to deliver a message are recorded in the audit.

use crate::act::alert_messages::{Context, Links};
use crate::act::halt::HaltAlert;
use crate::act::outbox::{Alert, AlertChanges, Attempt, Audience, HALTED_KIND, Outbox};
use crate::act::routing::RoutingWatch;
use crate::act::sender::{Senders, Turn};
use crate::config::{AlertsConfig, LoadedConfig, WebhookFormat};
use crate::error::RecoveryError;
use crate::observe::Clock;
use crate::safeguards::receiver::{Endpoint, Failure};
use crate::status::{PublishedStatus, Shared};
use client::http::Access;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use triage::Cause;
use triage::evidence::alerting::{AlertReceiver, DeliveryOutcome};

/// How often a receiver's task checks whether a message is due.
const TICK: Duration = Duration::from_secs(1);
/// How long a receiver may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// The first pause after a failure; doubled for each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// The limit at which the doubling stops.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// When a receiver works again after an outage, every daemon has retried it within this time.
const RETRIED_WITHIN: Duration = Duration::from_secs(75);
/// After failing for this long, a daemon lets another daemon stand in. It then pauses at least this long between tries,
/// to learn whether the other daemon succeeded.
const HAND_OVER: Duration = Duration::from_secs(12);
/// Daemons that stand in retry this far apart, so that each hears of the success of another.
const STAGGER: Duration = Duration::from_secs(7);
/// Failures in a row, about a day of them, after which a message is given up.
const MAX_FAILURES: u32 = 1_440;
/// How often open alerts are sent to Alertmanager again. After five minutes without that, it would resolve them.
const REPEAT: Duration = Duration::from_secs(60);

/// The kind of a receiver. `labels` are the labels from the config, which every alert gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AlertChannel {
    Webhook,
    /// A webhook that expects Alertmanager's notifications.
    Pager {
        labels: BTreeMap<String, String>,
    },
    Alertmanager {
        labels: BTreeMap<String, String>,
    },
}

impl AlertChannel {
    fn is_webhook(&self) -> bool {
        !matches!(self, AlertChannel::Alertmanager { .. })
    }
}

/// A webhook or an Alertmanager, with the state of the deliveries to it.
struct Receiver {
    /// The name in checks and check-ins, such as `webhook chat.example`. Daemons recognize a shared webhook by it.
    name: String,
    /// How the records of incidents name the receiver.
    recorded_as: AlertReceiver,
    channel: AlertChannel,
    links: Links,
    endpoint: Arc<Endpoint>,
    /// The file in which the outbox is saved.
    file: PathBuf,
    outbox: Outbox,
    /// The content of `file`, kept so that an unchanged outbox is not written again.
    saved: Vec<u8>,
    /// The daemons that share this webhook.
    senders: Senders,
    last_sent: Option<Instant>,
    failing: Option<Failing>,
}

/// Failures in a row.
#[derive(Clone, Copy)]
struct Failing {
    count: u32,
    since: Instant,
    retry_at: Instant,
}

/// Starts a task for each receiver that the config names.
pub fn start(
    loaded: &LoadedConfig,
    shared: &Arc<Shared>,
    clock: Clock,
    end: &CancellationToken,
) -> Result<(), RecoveryError> {
    let config = &loaded.config.alerts;
    let folder = loaded.config.recovery_dir.join("alerts");
    let setup = |why: String| RecoveryError::Setup { what: "alerts", why };
    let load_access = |token_file| {
        let access = Access::load(token_file, None, config.ca_path.as_deref());
        access.and_then(Access::with_system_authorities).map_err(|e| setup(e.to_string()))
    };
    let webhook_access = load_access(config.token_file.as_deref())?;

    let mut receivers = Vec::new();
    if let Some(url) = config.webhook().map_err(setup)? {
        let channel = match config.webhook_format {
            WebhookFormat::Holdfast => AlertChannel::Webhook,
            WebhookFormat::Alertmanager => AlertChannel::Pager { labels: config.labels.clone() },
        };
        receivers.push(Receiver::new(channel, config, url, webhook_access, &folder).map_err(setup)?);
    }
    for url in config.alertmanagers().map_err(setup)? {
        let channel = AlertChannel::Alertmanager { labels: config.labels.clone() };
        // The token is for the webhook only.
        let receiver = Receiver::new(channel, config, url, load_access(None)?, &folder);
        receivers.push(receiver.map_err(setup)?);
    }
    if !receivers.is_empty() {
        program::private::folder(&folder).map_err(|e| RecoveryError::file("can't create", &folder, e))?;
    }

    shared.published.write().receivers =
        receivers.iter().map(|receiver| receiver.recorded_as.clone()).collect();
    for receiver in receivers {
        shared.published.write().restored_alerts.extend(receiver.outbox.alerts().cloned());
        if let Some(halt) = receiver.outbox.alerts().find(|alert| alert.kind == HALTED_KIND) {
            shared.published.write().halt = HaltAlert::restore(halt);
        }
        if receiver.channel.is_webhook() {
            receiver.publish_webhook_state(&mut shared.published.write());
        } else {
            let cluster = config.labels.get("cluster").cloned();
            let routing = RoutingWatch::new(receiver.recorded_as.name.clone(), cluster);
            let asking = routing.run(receiver.endpoint.clone(), shared.clone(), clock);
            tokio::spawn(end.clone().run_until_cancelled_owned(asking));
        }
        shared.test_alert.add_receiver(
            receiver.name.clone(),
            receiver.channel.clone(),
            receiver.endpoint.clone(),
            receiver.file.with_extension("drill"),
        );

        // One task keeps the check of this receiver current, and saves its last delivery. The other sends the alerts.
        let watching = receiver.endpoint.clone().watch(receiver.file.with_extension("last"), shared.clone());
        tokio::spawn(end.clone().run_until_cancelled_owned(watching));
        tokio::spawn(receiver.run(shared.clone(), clock, end.clone()));
    }
    Ok(())
}

impl Receiver {
    fn new(
        channel: AlertChannel,
        config: &AlertsConfig,
        url: reqwest::Url,
        access: Access,
        folder: &Path,
    ) -> Result<Receiver, String> {
        let http = access.builder(url.scheme() == "https").map_err(|e| e.to_string())?;
        let http = http.redirect(reqwest::redirect::Policy::none()).timeout(ANSWER_LIMIT).build();
        let host = url.host_str().unwrap_or_default();
        let host = url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        let kind = if channel.is_webhook() { "webhook" } else { "alertmanager" };
        let file = folder.join(format!("{kind}-{}.json", host.replace(['/', ':', '[', ']'], "_")));
        let saved = std::fs::read(&file).unwrap_or_default();

        let name = format!("{kind} {host}");
        let recorded_as = if channel.is_webhook() {
            AlertReceiver { name: config.name_of_webhook(&url), is_alertmanager: false }
        } else {
            AlertReceiver { name: format!("Alertmanager at {host}"), is_alertmanager: true }
        };
        let http = http.map_err(|e| program::error_chain(&e.without_url()))?;
        Ok(Receiver {
            endpoint: Arc::new(Endpoint::new(name.clone(), channel.is_webhook(), url, http, access)),
            name,
            recorded_as,
            channel,
            links: config.links(),
            file,
            outbox: Outbox::read(&saved),
            saved,
            senders: Senders::default(),
            last_sent: None,
            failing: None,
        })
    }

    async fn run(mut self, shared: Arc<Shared>, clock: Clock, end: CancellationToken) {
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let work = async {
            loop {
                tick.tick().await;
                self.send_if_due(&shared, clock).await;
            }
        };
        end.run_until_cancelled(work).await;
    }

    /// Updates the outbox and what the other daemons are told, and returns the changes that are due to be sent. Returns
    /// `None` before the first round, when the daemon does not know what is open.
    fn collect_due_changes(&mut self, shared: &Shared, now_ms: u64) -> Option<AlertChanges> {
        let mut published = shared.published.write();
        let open = published.alerts.clone()?;
        let own_deliveries_work = self.failing.is_none() && !self.endpoint.was_broken_within(RETRIED_WITHIN);
        if !self.channel.is_webhook() {
            return Some(self.update_alertmanager_outbox(&open, own_deliveries_work, now_ms));
        }

        self.publish_webhook_state(&mut published);
        let changes = self.update_webhook_outbox(&published, own_deliveries_work, now_ms);
        self.senders.publish(&self.outbox, &mut published);
        Some(changes)
    }

    /// Tells the other daemons whether this one can reach the webhook, and which alerts it has sent there.
    fn publish_webhook_state(&self, published: &mut PublishedStatus) {
        // While deliveries fail, `note_failure` decides when another daemon may stand in.
        if self.failing.is_none() {
            let is_broken_now = self.endpoint.was_broken_within(2 * TICK);
            published.webhook = if is_broken_now { None } else { Some(self.name.clone()) };
        }
        self.senders.publish(&self.outbox, published);
    }

    /// Updates the outbox of an Alertmanager, and returns the changes that are due. Alertmanager merges the alerts of
    /// several daemons, so the daemons need not take turns.
    fn update_alertmanager_outbox(
        &mut self,
        open: &[Alert],
        own_deliveries_work: bool,
        now_ms: u64,
    ) -> AlertChanges {
        let turn = |alert: &Alert| {
            if !own_deliveries_work && is_about_receiver(alert, &self.name) {
                Turn::Others
            } else {
                Turn::Own
            }
        };
        self.outbox.update(open, Audience::Mirror, turn, now_ms)
    }

    /// Updates the outbox of a webhook, and returns the changes that are due. The daemons take turns.
    fn update_webhook_outbox(
        &mut self,
        published: &PublishedStatus,
        own_deliveries_work: bool,
        now_ms: u64,
    ) -> AlertChanges {
        // A webhook gets an alert about itself only after every daemon has had time to retry. Until then, the alert
        // may be left over from an outage of the webhook that has ended.
        let is_withheld = |alert: &Alert| {
            let all_have_retried =
                Duration::from_millis(now_ms.saturating_sub(alert.since_ms)) >= RETRIED_WITHIN;
            is_about_receiver(alert, &self.name) && !(own_deliveries_work && all_have_retried)
        };
        let audience =
            if matches!(self.channel, AlertChannel::Webhook) { Audience::People } else { Audience::Pager };
        self.senders.update_outbox(&mut self.outbox, published, &self.name, audience, is_withheld, now_ms)
    }

    /// Sends the changes that are due, unless the pause after a failure still lasts.
    async fn send_if_due(&mut self, shared: &Shared, clock: Clock) {
        let pages_before = Vec::from_iter(self.outbox.open_pages(""));
        let Some(changes) = self.collect_due_changes(shared, clock.now_ms()) else { return };
        if !self.outbox.open_pages("").eq(pages_before) {
            // A page has changed hands, or its incident has another id.
            self.save();
        }

        let accepted = self.outbox.accepted_alerts();
        let is_alertmanager = !self.channel.is_webhook();
        let is_repeat_due =
            is_alertmanager && !accepted.is_empty() && self.last_sent.is_none_or(|at| at.elapsed() >= REPEAT);
        if changes.is_empty() && !is_repeat_due {
            // The alert that failed may need no delivery any more, for example because another daemon has sent it.
            if self.failing.is_some() && !self.outbox.has_undelivered() {
                self.clear_failure(shared);
                self.save();
            }
            return;
        }
        if self.endpoint.is_paused() || self.failing.is_some_and(|failing| Instant::now() < failing.retry_at)
        {
            return;
        }

        let sent = self.send(&changes, accepted, shared, clock).await;
        shared.metrics.alerted(if is_alertmanager { "alertmanager" } else { "webhook" }, sent.is_ok());
        self.record_try(sent.as_ref().err(), shared, clock);
        match sent {
            Ok(()) => {
                self.last_sent = Some(Instant::now());
                self.outbox.delivered();
                self.clear_failure(shared);
            }
            Err(failure) => self.note_failure(shared, failure.why),
        }
        self.save();
    }

    /// Counts the try that has just ended, and has the audit record it.
    fn record_try(&mut self, failure: Option<&Failure>, shared: &Shared, clock: Clock) {
        let published = shared.published.read();
        let attempt = Attempt {
            at: clock.now(),
            sender: &published.check_in.host,
            receiver: &self.recorded_as,
            outcome: failure.map_or(DeliveryOutcome::Accepted, |failure| failure.outcome),
            is_given_up: failure.is_some() && self.is_last_try(),
            taken_over: &published.taken_over,
        };
        shared.alert_records.extend(self.outbox.count_try(&attempt));
    }

    /// Whether the message is given up if the present try fails.
    fn is_last_try(&self) -> bool {
        self.failing.is_some_and(|failing| failing.count + 1 == MAX_FAILURES)
    }

    /// Sends the changes in the receiver's format. `accepted` are the alerts that the receiver believes to be open.
    async fn send(
        &self,
        changes: &AlertChanges,
        accepted: Vec<Alert>,
        shared: &Shared,
        clock: Clock,
    ) -> Result<(), Failure> {
        let verdict = shared.published.read().verdict.clone();
        let how_it_ended = |alert: &Alert| shared.how_it_ended(alert);
        let context = |labels| Context {
            verdict: verdict.as_ref(),
            labels,
            links: &self.links,
            now_ms: clock.now_ms(),
        };

        let mut still_open = accepted;
        still_open.retain(|alert| changes.ended.iter().all(|ended| ended.id != alert.id));

        match &self.channel {
            AlertChannel::Webhook => {
                self.endpoint.send(&changes.webhook(verdict.as_ref(), &self.links, how_it_ended)).await
            }
            AlertChannel::Pager { labels } => {
                for notification in changes.notifications(&still_open, &context(labels), how_it_ended) {
                    self.endpoint.notify(&notification, self.links.cluster_view.as_deref()).await?;
                }
                Ok(())
            }
            AlertChannel::Alertmanager { labels } => {
                self.endpoint.send_alerts(&changes.alertmanager(&still_open, &context(labels))).await
            }
        }
    }

    /// Records that nothing waits for delivery, so that the other daemons count on this one again.
    fn clear_failure(&mut self, shared: &Shared) {
        self.failing = None;
        let mut published = shared.published.write();
        published.unreached.remove(&self.name);
        if self.channel.is_webhook() {
            published.webhook = Some(self.name.clone());
            self.senders.publish(&self.outbox, &mut published);
            shared.check_in_now.notify_waiters();
        }
    }

    /// Records a failed delivery and schedules the next try. Clearing `published.webhook` tells the other daemons that
    /// this one can't deliver, so that one of them stands in.
    fn note_failure(&mut self, shared: &Shared, why: String) {
        let (count, since) =
            self.failing.map_or((1, Instant::now()), |earlier| (earlier.count + 1, earlier.since));
        let mut published = shared.published.write();
        published.unreached.insert(self.name.clone(), why);

        let mut pause = (FIRST_PAUSE * 2u32.pow((count - 1).min(16))).min(MAX_PAUSE);
        if self.outbox.is_standing_in() {
            // Another daemon has already failed to deliver this message. Hand it on at once, and retry rarely.
            published.webhook = None;
            pause = MAX_PAUSE + STAGGER * self.senders.rank();
        } else if self.channel.is_webhook() && since.elapsed() >= HAND_OVER {
            published.webhook = None;
            pause = pause.max(HAND_OVER);
        }

        // To give a message up, treat it as delivered. The count then starts again for the next message.
        let gives_up = self.is_last_try();
        let count = if gives_up { 0 } else { count };
        self.failing = Some(Failing { count, since, retry_at: Instant::now() + pause });
        if gives_up {
            program::passing!(error, receiver = %self.name, "a message to operators is given up");
            self.outbox.delivered();
        }
    }

    /// Writes the outbox to its file, if it has changed.
    fn save(&mut self) {
        let text = serde_json::to_vec(&self.outbox).unwrap_or_default();
        if text == self.saved {
            return;
        }
        match program::durable::replace(&self.file, &text) {
            Ok(()) => self.saved = text,
            Err(error) => {
                program::passing!(warn, %error, "the alerts were not saved: a restart of this daemon repeats them");
            }
        }
    }
}

/// Whether the alert says only that the receiver with this name can't be reached.
///
/// A daemon sends such an alert to that receiver only if its own deliveries have been working. The alert is then about
/// another daemon's failures, which the receiver would not hear of otherwise.
fn is_about_receiver(alert: &Alert, receiver: &str) -> bool {
    alert.cause == Some(Cause::Condition)
        && !alert.evidence.is_empty()
        && alert.evidence.iter().all(|fact| fact.contains(receiver))
}
