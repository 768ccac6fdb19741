//! IO. Alerts operators when the daemon needs one: by a webhook, and through Alertmanager's own API.
//!
//! Each receiver has its own task and its own [`Outbox`]. So a receiver that hangs, or answers 500, delays neither a
//! repair nor another receiver.
//!
//! Daemons that share a webhook decide which of them sends each alert (see [`super::sender`]). A daemon *stands in*
//! when it sends an alert for another daemon that can't reach the webhook.
//!
//! The outbox is kept in a file, so a restarted daemon neither repeats nor forgets an alert. The address of a webhook
//! is often a secret, so only its host is shown and logged.

use crate::act::alert_messages::{Context, Links};
use crate::act::outbox::{Alert, AlertChanges, Audience, Outbox};
use crate::act::sender::{Senders, Turn};
use crate::config::{LoadedConfig, WebhookFormat};
use crate::error::RecoveryError;
use crate::observe::Clock;
use crate::safeguards::receiver::Endpoint;
use crate::status::Shared;
use client::http::Access;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use triage::Cause;

/// How often a receiver's task checks for news.
const TICK: Duration = Duration::from_secs(1);
/// How long a receiver may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// The first pause after a failure; doubled for each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// The limit at which the doubling stops.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// Within this time after a receiver is back, every daemon has tried it again.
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
    /// The name that people see, such as `webhook chat.example`.
    name: String,
    channel: AlertChannel,
    links: Links,
    endpoint: Arc<Endpoint>,
    /// The file in which the outbox is saved.
    file: PathBuf,
    outbox: Outbox,
    /// The outbox as the file has it.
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
    let load = |token_file| {
        let access = Access::load(token_file, None, config.ca_path.as_deref());
        access.and_then(Access::with_system_authorities).map_err(|e| setup(e.to_string()))
    };
    let access = load(config.token_file.as_deref())?;

    let mut receivers = Vec::new();
    if let Some(url) = config.webhook().map_err(setup)? {
        let channel = match config.webhook_format {
            WebhookFormat::Holdfast => AlertChannel::Webhook,
            WebhookFormat::Alertmanager => AlertChannel::Pager { labels: config.labels.clone() },
        };
        receivers.push(Receiver::new(channel, config.links(), url, access, &folder).map_err(setup)?);
    }
    for url in config.alertmanagers().map_err(setup)? {
        let channel = AlertChannel::Alertmanager { labels: config.labels.clone() };
        let receiver = Receiver::new(channel, config.links(), url, load(None)?, &folder);
        receivers.push(receiver.map_err(setup)?);
    }
    if !receivers.is_empty() {
        program::private::folder(&folder).map_err(|e| RecoveryError::file("can't create", &folder, e))?;
    }

    for receiver in receivers {
        if receiver.channel.is_webhook() {
            shared.published.write().webhook = Some(receiver.name.clone());
        }
        shared.test_alert.add_receiver(
            receiver.name.clone(),
            receiver.channel.clone(),
            receiver.endpoint.clone(),
            receiver.file.with_extension("drill"),
        );
        let watching = receiver.endpoint.clone().watch(receiver.file.with_extension("last"), shared.clone());
        tokio::spawn(end.clone().run_until_cancelled_owned(watching));
        tokio::spawn(receiver.run(shared.clone(), clock, end.clone()));
    }
    Ok(())
}

impl Receiver {
    fn new(
        channel: AlertChannel,
        links: Links,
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
        let http = http.map_err(|e| program::error_chain(&e.without_url()))?;
        Ok(Receiver {
            endpoint: Arc::new(Endpoint::new(name.clone(), channel.is_webhook(), url, http, access)),
            name,
            channel,
            links,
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

    /// Updates the outbox and what the other daemons are told, and returns the message that is due. Returns `None`
    /// before the first round, when the daemon does not know what is open.
    fn collect_due_changes(&mut self, shared: &Shared, now_ms: u64) -> Option<AlertChanges> {
        let mut published = shared.published.write();
        let open = published.alerts.clone()?;

        // Matches an alert which only says that this very receiver can't be reached.
        let is_about_itself = |alert: &Alert| {
            alert.cause == Some(Cause::Condition)
                && !alert.evidence.is_empty()
                && alert.evidence.iter().all(|fact| fact.contains(&self.name))
        };
        // Such an alert is sent only by a daemon whose own deliveries have been working, since it is then about another
        // daemon's failures.
        let reaches_receiver = self.failing.is_none() && !self.endpoint.was_broken_within(RETRIED_WITHIN);

        // Alertmanager merges the alerts of several daemons, so they need not take turns.
        if !self.channel.is_webhook() {
            let turn = |alert: &Alert| {
                if !reaches_receiver && is_about_itself(alert) { Turn::Others } else { Turn::Own }
            };
            return Some(self.outbox.update(&open, Audience::Mirror, turn, now_ms));
        }

        if self.failing.is_none() {
            published.webhook = (!self.endpoint.was_broken_within(2 * TICK)).then(|| self.name.clone());
        }
        published.alerted = self.outbox.accepted_alerts();
        self.senders.update_others(&self.name, &published.other_states);
        self.senders.own_state = published.state();
        self.senders.is_halted = published.halted.is_some();
        self.senders.own_id.clone_from(&published.check_in.id);

        // A webhook gets an alert about itself only after every daemon has had time to retry. Until then, the alert may
        // be left over from an outage of the webhook that has ended.
        let turn = |alert: &Alert| {
            let has_lasted = Duration::from_millis(now_ms.saturating_sub(alert.since_ms)) >= RETRIED_WITHIN;
            if is_about_itself(alert) && !(reaches_receiver && has_lasted) {
                Turn::Others
            } else {
                self.senders.turn(alert)
            }
        };
        let audience =
            if matches!(self.channel, AlertChannel::Webhook) { Audience::People } else { Audience::Pager };
        Some(self.outbox.update(&open, audience, turn, now_ms))
    }

    /// Sends the message that is due, unless the pause after a failure still lasts.
    async fn send_if_due(&mut self, shared: &Shared, clock: Clock) {
        let Some(news) = self.collect_due_changes(shared, clock.now_ms()) else { return };
        let accepted = self.outbox.accepted_alerts();
        let is_alertmanager = !self.channel.is_webhook();
        let is_repeat_due =
            is_alertmanager && !accepted.is_empty() && self.last_sent.is_none_or(|at| at.elapsed() >= REPEAT);
        if news.is_empty() && !is_repeat_due {
            if self.failing.is_some() && !self.outbox.has_undelivered() {
                self.clear_failure(shared);
                self.save();
            }
            return;
        }
        if self.failing.is_some_and(|failing| Instant::now() < failing.retry_at) {
            return;
        }

        let sent = self.send(&news, accepted, shared, clock).await;
        shared.metrics.alerted(if is_alertmanager { "alertmanager" } else { "webhook" }, sent.is_ok());
        match sent {
            Ok(()) => {
                self.last_sent = Some(Instant::now());
                self.outbox.delivered();
                self.clear_failure(shared);
            }
            Err(why) => self.note_failure(shared, why),
        }
        self.save();
    }

    /// Sends the news in the receiver's format. `still_open` is what the receiver believes to be open.
    async fn send(
        &self,
        news: &AlertChanges,
        mut still_open: Vec<Alert>,
        shared: &Shared,
        clock: Clock,
    ) -> Result<(), String> {
        let verdict = shared.published.read().verdict.clone();
        let how_it_ended = |alert: &Alert| shared.how_it_ended(alert);
        let context = |labels| Context {
            verdict: verdict.as_ref(),
            labels,
            links: &self.links,
            now_ms: clock.now_ms(),
        };
        still_open.retain(|alert| !news.ended.contains(alert) && !news.outdated.contains(alert));

        match &self.channel {
            AlertChannel::Webhook => {
                self.endpoint.send(&news.webhook(verdict.as_ref(), &self.links, how_it_ended)).await
            }
            AlertChannel::Pager { labels } => {
                for notification in news.notifications(&still_open, &context(labels), how_it_ended) {
                    self.endpoint.notify(&notification, self.links.cluster_view.as_deref()).await?;
                }
                Ok(())
            }
            AlertChannel::Alertmanager { labels } => {
                self.endpoint.send_alerts(&news.alertmanager(&still_open, &context(labels))).await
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
            published.alerted = self.outbox.accepted_alerts();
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
            published.webhook = None;
            pause = MAX_PAUSE + STAGGER * self.senders.rank();
        } else if self.channel.is_webhook() && since.elapsed() >= HAND_OVER {
            published.webhook = None;
            pause = pause.max(HAND_OVER);
        }

        self.failing = Some(Failing { count: count % MAX_FAILURES, since, retry_at: Instant::now() + pause });
        if count == MAX_FAILURES {
            program::passing!(error, receiver = %self.name, "a message to operators is given up");
            self.outbox.delivered();
        }
    }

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
