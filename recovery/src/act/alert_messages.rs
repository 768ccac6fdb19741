//! PURE. The text and the links of the messages that go to a webhook and to Alertmanager.
//!
//! An alert's *account* is the description of its incident for people: what happened, the impact and the next step. The
//! *shipped rules* are the Prometheus rules in `alerts/`, whose labels and annotations these alerts imitate.
//!
//! An alert is *missed* if its incident ended before the alert could be delivered. The receiver still gets it afterwards.

use super::alertmanager::{AlertState, LabelledAlert, Notification};
use super::outbox::{Alert, AlertChanges, HALTED_KIND};
use api::page::Escalation;
use jiff::{SignedDuration, Timestamp};
use program::text::without_markup;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use triage::account::message::{Label, Message, State};
use triage::account::{NextStep, Repair};
use triage::evidence::report::shorten;
use triage::fault::words::with_full_stop;
use triage::ledger::life::severity_of;
use triage::verdict::Verdict;
use triage::verdict::{dashboard, runbook};
use triage::{Cause, FaultKind};

/// Alertmanager resolves an alert that the daemon has not sent again for this long.
const EXPIRY: SignedDuration = SignedDuration::from_mins(5);
const FIRING: AlertState = AlertState::Firing { expires_in: EXPIRY };
/// The name of the daemon's alert in Alertmanager.
const ALERT_NAME: &str = "HoldfastNeedsOperator";
/// The name of its alert about a red project. With a name of its own and no `kind`, no rule lets that inhibit another.
const RED_PROJECT_NAME: &str = runbook::RED_PROJECT;
/// How many characters of evidence are shown for an alert that has no account.
const EVIDENCE_CHARS: usize = 200;
/// What a missed alert says about its incident.
const BELATED: &str = "It is over; its alert could not be delivered at the time";

/// Where the links of alerts lead, and the name of the cluster that they are about.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Links {
    pub cluster_name: Option<String>,
    /// Address of the runbooks.
    pub runbooks: Option<String>,
    pub grafana: Option<String>,
    /// Address of the monitor's pages.
    pub cluster_view: Option<String>,
}

/// How an incident has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ending {
    /// What the audit log last says about the incident.
    pub detail: String,
    /// The situation after the incident. `None` if the daemon knows only that it no longer sees the incident.
    pub resolution: Option<String>,
    pub is_repaired: bool,
    /// Whether the alert has ended because an operator has taken the incident over. The incident itself may continue.
    pub is_taken_over: bool,
}

impl From<&str> for Ending {
    fn from(detail: &str) -> Ending {
        Ending { detail: detail.to_owned(), ..Ending::default() }
    }
}

/// What all alerts of one message in Alertmanager's form have in common.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    pub verdict: Option<&'a Verdict>,
    /// The labels from the config.
    pub labels: &'a BTreeMap<String, String>,
    pub links: &'a Links,
    /// The time on the daemon's steady clock, which also dated the alerts.
    pub now_ms: u64,
}

impl Links {
    /// The incident's page in the monitor, or the list of incidents if the alert has no incident.
    fn incident_url(&self, alert: &Alert) -> Option<String> {
        let monitor = self.cluster_view.as_ref()?.trim_end_matches('/');
        Some(match &alert.incident {
            Some(id) => format!("{monitor}/incidents/{}", program::percent_encode(id)),
            None => format!("{monitor}/incidents"),
        })
    }

    /// The links of a message. The runbook is left out unless its address is configured, because a chat program opens
    /// only absolute URLs.
    fn details(&self, alert: &Alert) -> impl Iterator<Item = String> {
        let runbook = self.runbook_of(alert);
        self.incident_url(alert).into_iter().chain(runbook)
    }

    fn runbook_of(&self, alert: &Alert) -> Option<String> {
        let page = self.runbooks.as_ref()?;
        Some(match alert.project {
            Some(_) => runbook::link(page, runbook::RED_PROJECT),
            None => self.runbook(&alert.kind, alert.cause()),
        })
    }

    /// The link to the runbooks' section for an alert of this kind and cause.
    pub(super) fn runbook(&self, kind: &str, cause: Option<Cause>) -> String {
        let page = self.runbooks.as_deref().unwrap_or("docs/runbooks.md");
        match FaultKind::parse(kind) {
            Some(kind) => runbook::link(page, runbook::section(kind, cause, None)),
            // An alert about the daemon itself has a section named after its kind, such as `holdfastrecoveryhalted`.
            None => runbook::link(page, &format!("holdfast{}", kind.replace('_', ""))),
        }
    }
}

impl Alert {
    /// The cause that the alert's account names, which selects the runbook's section.
    fn cause(&self) -> Option<Cause> {
        Cause::parse(&self.account.as_ref()?.cause)
    }

    /// What happened, in a sentence.
    fn sentence(&self) -> String {
        match &self.account {
            Some(account) => account.title.clone(),
            None if self.kind == HALTED_KIND => "A recovery daemon has stopped repairing".to_owned(),
            None if self.nodes.is_empty() => program::capital(&self.title),
            None => format!("{} on {}", program::capital(&self.title), self.nodes.join(", ")),
        }
    }

    /// The message about an open incident. Two sorts of alerts have no account to build it from: an alert about the
    /// daemon itself, and an alert that an earlier release has saved.
    fn message(&self, links: &Links) -> Message {
        let message = match &self.account {
            Some(account) => Message::of(account, self.severity),
            None if self.kind == HALTED_KIND => Message::new(State::Open(self.severity), &self.sentence())
                .row(Label::Impact, ["A failure that this daemon would repair now waits for you.".to_owned()])
                .row(Label::Evidence, [program::capital(&self.why)])
                .row(Label::DoThis, ["Check the disk and the log of the daemon's host.".to_owned()]),
            None => Message::new(State::Open(self.severity), &self.sentence())
                .row(Label::Evidence, self.evidence.first().map(|fact| shorten(fact, EVIDENCE_CHARS)))
                .row(Label::DoThis, [with_full_stop(&self.why)]),
        };
        message.in_cluster(links.cluster_name.as_deref())
    }

    /// The message about the incident's end. `remark` is a further line about the incident.
    fn last_message(&self, ending: &Ending, remark: Option<String>, links: &Links) -> Message {
        let message = if ending.is_taken_over {
            Message::new(State::TakenOver, "an operator is handling this incident")
        } else {
            Message::new(State::Resolved, ending.resolution.as_deref().unwrap_or("this incident is over"))
        };

        message
            .in_cluster(links.cluster_name.as_deref())
            .row(Label::Was, [self.sentence()].into_iter().chain(remark))
            .row(Label::Repair, ending.is_repaired.then(|| "Holdfast repaired it".to_owned()))
    }

    /// The alert's texts and links, under the names that the shipped rules use.
    fn annotations(&self, context: &Context<'_>) -> BTreeMap<&'static str, String> {
        let links = context.links;
        let message = self.message(links);

        let cluster = Some(context.labels.get("cluster").map_or("", String::as_str));
        let dashboard =
            |grafana: &String| dashboard::around(grafana, cluster, self.cause, self.since(), None);

        let annotations = [
            // A receiver's template puts the severity and the cluster in front, from the labels.
            ("summary", Some(notification_text(&with_full_stop(&message.title)))),
            ("description", Some(message.body(notification_text).join("\n"))),
            ("incident", self.incident.clone()),
            ("cause", self.cause.map(|cause| cause.as_str().to_owned())),
            ("present_severity", self.present_severity.map(|severity| severity.as_str().to_owned())),
            ("runbook_url", links.runbook_of(self)),
            ("incident_url", links.incident_url(self)),
            ("dashboard_url", links.grafana.as_ref().map(dashboard)),
        ];
        annotations.into_iter().filter_map(|(name, text)| Some((name, text?))).collect()
    }

    /// The alert's escalations. A page that was taken over from release 0.4.0 has none, and stands for itself.
    fn groups(&self) -> Vec<Escalation> {
        if self.escalations.is_empty() { vec![self.escalation()] } else { self.escalations.clone() }
    }

    /// Converts one escalation into Alertmanager's form, with one alert for each node. The shipped rules do the same, so
    /// Alertmanager can match their alerts with these. Daemons that see the same fault give it the same labels.
    fn labelled(&self, group: &Escalation, state: AlertState, context: &Context<'_>) -> Vec<LabelledAlert> {
        let labels = self.shared_labels(group, context);

        // Count the age from when the incident began to need an operator, which may be long after it began. Alertmanager
        // skips `group_wait` for an old alert, and that wait gives the monitor's alert on the incident time to arrive.
        // The subtraction saturates, because an alert that was saved while the clock ran ahead begins in the future.
        let age_ms = context.now_ms.saturating_sub(self.asks_since_ms.unwrap_or(self.since_ms));
        let age = SignedDuration::from_millis(i64::try_from(age_ms).unwrap_or_default());

        let annotations = self.annotations(context);
        let alert = LabelledAlert { labels, annotations, age, state };
        if group.nodes.is_empty() {
            return vec![alert];
        }

        let of_node = |node: &String| {
            let mut alert = alert.clone();
            alert.labels.insert("node".into(), node.clone());
            alert
        };
        group.nodes.iter().map(of_node).collect()
    }

    /// The labels that do not depend on the node.
    fn shared_labels(&self, group: &Escalation, context: &Context<'_>) -> BTreeMap<String, String> {
        let mut labels = context.labels.clone();
        if let Some(project) = &self.project {
            labels.insert("alertname".into(), RED_PROJECT_NAME.into());
            labels.insert("project".into(), project.clone());
        } else {
            labels.insert("alertname".into(), ALERT_NAME.into());
            labels.insert("kind".into(), group.kind.clone());
        }
        labels.insert("severity".into(), severity_of(group).as_str().into());
        labels
    }

    /// The labels that tell one escalation from others.
    ///
    /// The severity is one of them, because a pager wakes nobody for a group that is already open.
    fn group_labels(&self, group: &Escalation, context: &Context<'_>) -> BTreeMap<String, String> {
        let mut labels = self.shared_labels(group, context);
        if !group.nodes.is_empty() {
            labels.insert("node".into(), group.nodes.join(","));
        }
        labels
    }

    /// A copy of a missed alert that says that the incident is over, and asks for no action.
    fn as_missed(&self) -> Alert {
        let mut alert = Alert { why: BELATED.to_owned(), ..self.clone() };
        if let Some(account) = &mut alert.account {
            account.impact = with_full_stop(BELATED);
            account.repair = Repair::default();
            account.next_step = NextStep::default();
        }
        alert
    }

    fn since(&self) -> Timestamp {
        timestamp(self.since_ms)
    }
}

fn timestamp(unix_ms: u64) -> Timestamp {
    i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default()
}

impl AlertChanges {
    /// What chat programs show: one message for each incident, with an empty line between them.
    fn text(
        &self,
        verdict: Option<&Verdict>,
        links: &Links,
        how_it_ended: impl Fn(&Alert) -> Ending,
    ) -> String {
        let firing = |alert: &Alert| alert.message(links).row(Label::Details, links.details(alert));
        let ended = |alert: &Alert, remark| {
            alert
                .last_message(&how_it_ended(alert), remark, links)
                .row(Label::Now, verdict.map(|verdict| verdict.service.headline.clone()))
                .row(Label::Details, links.incident_url(alert))
        };
        let missed = |alert: &Alert| {
            let since = alert.since().strftime("%Y-%m-%d %H:%M UTC");
            let mut remark = format!("It began at {since}, and its alert could not be delivered");
            if alert.cause == Some(triage::Cause::Unreachable) {
                remark.push_str(". The sender's own host may have been the one that was cut off");
            }
            ended(alert, Some(remark))
        };

        let mut messages = Vec::from_iter(self.began.iter().map(firing));
        messages.extend(self.ended.iter().map(|alert| ended(alert, None)));
        messages.extend(self.missed.iter().map(missed));

        let texts = messages.iter().map(|message| message.lines(chat_text).join("\n"));
        Vec::from_iter(texts).join("\n\n")
    }

    /// The message for a webhook, in Holdfast's own format.
    pub fn webhook(
        &self,
        verdict: Option<&Verdict>,
        links: &Links,
        how_it_ended: impl Fn(&Alert) -> Ending,
    ) -> Value {
        let began = self.began.iter().map(|alert| (alert, "firing", alert.why.clone()));
        let ended = self
            .ended
            .iter()
            .chain(&self.missed)
            .map(|alert| (alert, "resolved", how_it_ended(alert).detail));
        let alerts = began.chain(ended).map(|(alert, status, why)| {
            json!({"id": alert.id, "incident": alert.incident, "status": status, "kind": alert.kind,
                "cause": alert.cause, "severity": alert.severity, "present_severity": alert.present_severity,
                "nodes": alert.nodes, "project": alert.project, "why": why, "evidence": alert.evidence, "since": alert.since(),
                "account": alert.account})
        });
        json!({
            "status": if self.began.is_empty() { "resolved" } else { "firing" },
            "text": self.text(verdict, links, &how_it_ended),
            "headline": verdict.map(|verdict| &verdict.service.headline),
            "next_step": verdict.and_then(|verdict| verdict.next_step.as_ref()),
            "alerts": alerts.collect::<Vec<_>>(),
        })
    }

    /// The messages for a webhook that expects Alertmanager's format, in the order in which they are sent.
    pub fn notifications(
        &self,
        still_open: &[Alert],
        context: &Context<'_>,
        how_it_ended: impl Fn(&Alert) -> Ending,
    ) -> Vec<Notification> {
        let text = self.text(context.verdict, context.links, how_it_ended);
        let of_alert = |alert: &Alert, state| {
            let notification = |group: &Escalation| Notification {
                group_labels: alert.group_labels(group, context),
                alerts: alert.labelled(group, state, context),
                text: text.clone(),
            };
            Vec::from_iter(alert.groups().iter().map(notification))
        };

        // A pager ignores the end of an incident that it never heard of. So a missed alert fires, and is then resolved.
        let missed = Vec::from_iter(self.missed.iter().map(Alert::as_missed));
        let mut notifications =
            Vec::from_iter(self.began.iter().chain(&missed).flat_map(|alert| of_alert(alert, FIRING)));

        // An alert that has ended may have the same group labels as an open one. Resolving it would close the open
        // alert at the pager too, so it is skipped.
        let open =
            Vec::from_iter(self.began.iter().chain(still_open).flat_map(|alert| of_alert(alert, FIRING)));
        let over = self.ended.iter().chain(&self.withdrawn).chain(&missed);
        let resolved = over.flat_map(|alert| of_alert(alert, AlertState::Resolved));
        notifications
            .extend(resolved.filter(|end| open.iter().all(|open| open.group_labels != end.group_labels)));
        notifications
    }

    /// The alerts for Alertmanager's API. They include `still_open`, because an alert expires unless it is sent again.
    pub fn alertmanager(&self, still_open: &[Alert], context: &Context<'_>) -> Vec<LabelledAlert> {
        // An alert that arrives resolved notifies nobody. So a missed alert is sent as firing, and left to expire.
        let missed = Vec::from_iter(self.missed.iter().map(Alert::as_missed));
        let firing = self.began.iter().chain(still_open).chain(&missed).map(|alert| (alert, FIRING));
        let resolved = self.ended.iter().map(|alert| (alert, AlertState::Resolved));

        let mut alerts = Vec::new();
        for (alert, state) in firing.chain(resolved) {
            alerts.extend(alert.groups().iter().flat_map(|group| alert.labelled(group, state, context)));
        }

        for alert in &self.withdrawn {
            let ended = alert
                .escalations
                .iter()
                .flat_map(|group| alert.labelled(group, AlertState::Resolved, context));
            alerts.extend(ended.map(|mut ended| {
                ended
                    .annotations
                    .insert("continues_as", notification_text(&with_full_stop(&alert.sentence())));
                ended
            }));
        }

        // Alertmanager identifies an alert by its labels, so keep only the first alert with each set of labels. The
        // firing alerts come first, so a resolved alert never ends one that fires.
        let mut seen = BTreeSet::new();
        alerts.retain(|alert| seen.insert(alert.labels.clone()));
        alerts
    }
}

/// Makes text safe for a notification: one line, without markup that could mention a user or form a link.
fn notification_text(text: &str) -> String {
    without_markup(&api::name::one_line(text, usize::MAX))
}

/// Like [`notification_text`], but also escapes `&`, `<` and `>`, as chat programs expect from a webhook.
pub(super) fn chat_text(text: &str) -> String {
    notification_text(&text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"))
}
