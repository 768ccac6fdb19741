//! PURE. What a receiver of alerts has to hear: the difference between what is open and what it was told.
//!
//! Nothing queues up: a fault that began and ended while a receiver was away is not reported to it afterwards, and
//! what was told once is not told again.

use crate::audit::incident_history::IncidentHistory;
use crate::decide::PlanView;
use crate::observe::detection::NOTICES;
use api::witness::HeldIncident;
use jiff::{SignedDuration, Timestamp};
use monitor_observe::FaultKind::{self, *};
use monitor_observe::finding::overlap;
use monitor_observe::report::shorten;
use monitor_observe::sentences::{reason_in, title};
use monitor_observe::verdict::{IncidentSummary, Verdict};
use monitor_observe::{Cause, Severity};
use program::text::without_markup;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// How long a fault has to need an operator before one is alerted: another daemon, or the node, may be about to end it.
/// And how long it has to be away before it is over: one that comes and goes is one fault, and no news each time.
const HOLD_MS: u64 = 10_000;
/// Alerts in one message; the others follow in the next.
const MAX_ALERTS: usize = 50;
/// After this time without word from the daemon, Alertmanager takes an alert for over.
const EXPIRY: SignedDuration = SignedDuration::from_mins(5);
/// How Alertmanager calls it.
const ALERT_NAME: &str = "HoldfastNeedsOperator";
/// How long before an incident its dashboard begins.
const DASHBOARD_LEAD_MS: u64 = 600_000;
/// Characters of the evidence in an alert.
const EVIDENCE_CHARS: usize = 200;

/// Where the links of alerts lead.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Links {
    /// Address of the runbooks.
    pub runbooks: Option<String>,
    pub grafana: Option<String>,
    /// Address of the monitor's pages.
    pub cluster_view: Option<String>,
}

impl Links {
    fn incident(&self, alert: &Alert) -> Option<String> {
        let page = alert.incident.as_ref().map(|id| format!("/{}", program::percent_encode(id)));
        let page = page.unwrap_or_default();
        Some(format!("{}/incidents{page}", self.cluster_view.as_ref()?.trim_end_matches('/')))
    }

    /// The section on a kind of fault.
    fn runbook(&self, kind: &str) -> String {
        let alert = match FaultKind::parse(kind) {
            Some(ForgottenVoter) => "member_forgotten",
            Some(UnplaceableTasks) => "no_workers",
            _ => kind,
        };
        let page = self.runbooks.as_deref().unwrap_or("docs/runbooks.md");
        format!("{page}#holdfast{}", alert.replace('_', ""))
    }
}

/// A fault that is open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    pub id: String,
    /// The id of its incident, which may span several alerts.
    #[serde(default)]
    pub incident: Option<String>,
    /// Whether it comes from the verdict, and no plan stands behind it.
    #[serde(default)]
    pub is_notice: bool,
    /// The kind of fault, as the API names it.
    pub kind: String,
    /// The same in words.
    pub title: String,
    pub nodes: Vec<String>,
    /// Why it is not repaired.
    pub why: String,
    pub evidence: Vec<String>,
    /// Whether it can wait for the morning.
    pub can_wait: bool,
    /// First sight, Unix milliseconds.
    pub since_ms: u64,
    /// Since when it needs an operator; none while the daemon works on it.
    pub asks_since_ms: Option<u64>,
    /// When the fault disappeared, if operators had been alerted to it.
    #[serde(default)]
    pub away_since_ms: Option<u64>,
}

impl Alert {
    /// Whether both are about the same, which may have another id since it came back or spread to more nodes.
    pub(super) fn is_same(&self, other: &Alert) -> bool {
        self.kind == other.kind && overlap(&self.nodes, &other.nodes)
    }

    /// Whether it is about what a daemon holds open.
    pub fn is_about(&self, held: &HeldIncident) -> bool {
        Cause::parse(&held.cause).is_some_and(|cause| cause.kind().as_str() == self.kind)
            && overlap(&self.nodes, &held.nodes)
    }

    /// Whether both are the same cause in the same incident.
    fn is_sibling(&self, other: &Alert) -> bool {
        self.incident.is_some() && (&self.incident, &self.title) == (&other.incident, &other.title)
    }

    fn name(&self) -> String {
        match self.nodes.is_empty() {
            true => self.title.clone(),
            false => format!("{} ({})", self.title, self.nodes.join(", ")),
        }
    }

    /// The texts and links of the shipped rules.
    fn annotations(
        &self,
        verdict: Option<&Verdict>,
        labels: &BTreeMap<String, String>,
        links: &Links,
    ) -> BTreeMap<&'static str, String> {
        let seen = match self.evidence.is_empty() {
            true => String::new(),
            false => format!(" Seen: {}.", shorten(&self.evidence.join("; "), EVIDENCE_CHARS)),
        };
        let standing = verdict.map(|verdict| format!(" {}", standing(verdict))).unwrap_or_default();
        let cluster = labels.get("cluster").map(|name| program::percent_encode(name)).unwrap_or_default();
        let from_ms = self.since_ms.saturating_sub(DASHBOARD_LEAD_MS);
        let dashboard = |grafana: &String| {
            let grafana = grafana.trim_end_matches('/');
            format!("{grafana}/d/holdfast-recovery?var-cluster={cluster}&from={from_ms}&to=now")
        };
        let annotations = [
            (
                "summary",
                Some(format!("The recovery daemon needs an operator: {}.", notification_text(&self.name()))),
            ),
            ("description", Some(notification_text(&format!("{}.{seen}{standing}", self.why)))),
            ("incident", self.incident.clone()),
            ("runbook_url", links.runbooks.as_ref().map(|_| links.runbook(&self.kind))),
            ("incident_url", links.incident(self)),
            ("dashboard_url", links.grafana.as_ref().map(dashboard)),
        ];
        annotations.into_iter().filter_map(|(name, text)| Some((name, text?))).collect()
    }

    fn since(&self) -> Timestamp {
        timestamp(self.since_ms)
    }
}

fn timestamp(unix_ms: u64) -> Timestamp {
    i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default()
}

/// Every unacknowledged fault and, if the daemon has halted repairs, why and since when.
pub fn alerts(
    history: &IncidentHistory,
    plans: &[PlanView],
    is_serving: bool,
    halted: Option<(&str, u64)>,
) -> Vec<Alert> {
    let open = history.open.iter().filter(|(_, open)| !open.acknowledged).map(|(id, open)| {
        let plan = plans.iter().find(|plan| plan.id == *id);
        let cause = plan.and_then(|plan| plan.cause).or(open.cause);
        let evidence = plan.map_or(&[][..], |plan| &plan.evidence);
        Alert {
            id: id.clone(),
            incident: None,
            is_notice: false,
            kind: open.kind.as_str().to_owned(),
            title: cause
                .map_or_else(|| title(open.kind.as_str(), evidence), |cause| cause.title().to_owned()),
            nodes: open.nodes.clone(),
            why: open
                .asks
                .as_ref()
                .map(|asks| {
                    plan.filter(|plan| plan.needs_operator).map_or(&asks.why, |plan| &plan.why).clone()
                })
                .unwrap_or_default(),
            evidence: evidence.to_vec(),
            can_wait: open.was_stopped || can_wait(open.kind, is_serving),
            since_ms: open.seen_ms,
            asks_since_ms: open.asks.as_ref().map(|asks| asks.since_ms),
            away_since_ms: None,
        }
    });
    let halted = halted.map(|(why, since_ms)| Alert {
        id: "audit".into(),
        incident: None,
        is_notice: false,
        kind: "recovery_halted".into(),
        title: "recovery halted".into(),
        nodes: Vec::new(),
        why: format!("nothing is repaired while the audit can't be written: {why}"),
        evidence: Vec::new(),
        can_wait: false,
        since_ms,
        asks_since_ms: Some(since_ms),
        away_since_ms: None,
    });
    open.chain(halted).collect()
}

/// The verdict's incidents that need an operator and get no plan. `before` has the alerts of the last round.
pub fn notices<'a>(
    verdict: &Verdict,
    before: impl Iterator<Item = &'a Alert> + Clone,
    now_ms: u64,
) -> Vec<Alert> {
    let notice = |incident: &IncidentSummary| {
        let cause = Cause::parse(&incident.cause).filter(|cause| NOTICES.contains(cause))?;
        let id = format!("{}-{}", incident.cause, incident.nodes.join("+"));
        let since_ms = before.clone().find(|alert| alert.id == id).map_or(now_ms, |alert| alert.since_ms);
        incident.needs_operator.then(|| Alert {
            id,
            incident: incident.id.clone(),
            is_notice: true,
            kind: cause.kind().as_str().to_owned(),
            title: cause.title().to_owned(),
            nodes: incident.nodes.clone(),
            why: incident.instruction.trim_end_matches('.').to_owned(),
            evidence: incident.evidence.clone(),
            can_wait: incident.severity < Severity::Critical,
            since_ms,
            asks_since_ms: Some(since_ms),
            away_since_ms: None,
        })
    };
    verdict.incidents.iter().filter_map(notice).collect()
}

/// The headline and the next step, as pages and commands give them.
fn standing(verdict: &Verdict) -> String {
    let next_step = verdict.next_step.as_ref().map(|step| format!(" Next step: {step}")).unwrap_or_default();
    format!("{}.{next_step}", verdict.service.headline)
}

/// The alerts with one cause on several nodes as one, with the verdict's instruction for all of them.
fn joined(alerts: &[Alert], verdict: Option<&Verdict>) -> Vec<Alert> {
    let mut joined: Vec<Alert> = Vec::new();
    for alert in alerts {
        match joined.iter_mut().find(|first| first.is_sibling(alert)) {
            Some(first) => {
                first.nodes.extend(alert.nodes.iter().cloned());
                first.nodes.sort();
                let mut incidents = verdict.iter().flat_map(|verdict| &verdict.incidents);
                let is_same = |one: &&IncidentSummary| {
                    one.nodes == first.nodes
                        && Cause::parse(&one.cause).is_some_and(|c| c.title() == first.title)
                };
                if let Some(whole) = incidents.find(is_same) {
                    first.why = format!("{}. {}", reason_in(&first.why), whole.instruction);
                }
            }
            None => joined.push(alert.clone()),
        }
    }
    joined
}

/// As the monitor grades it: by what the cluster can still do, and not by who could not repair it.
const fn can_wait(kind: FaultKind, is_serving: bool) -> bool {
    match kind {
        LogCorruption | SplitBrain | StateDivergence | UnplaceableTasks => false,
        ProcessCrash | NetworkPartition | Deadlock | TermDivergence | ResourceExhaustion | ServiceOutage => {
            is_serving
        }
        _ => true,
    }
}

/// What a receiver has not heard yet.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AlertChanges {
    /// Faults that need an operator.
    pub began: Vec<Alert>,
    /// Faults that the receiver was alerted to and that have ended.
    pub ended: Vec<Alert>,
}

impl AlertChanges {
    /// The difference between what is open and what was told. `told` learns what is away.
    pub fn between(open: &[Alert], told: &mut BTreeMap<String, Alert>, now_ms: u64) -> AlertChanges {
        let has_held =
            |since_ms: Option<u64>| since_ms.is_some_and(|at| now_ms.saturating_sub(at) >= HOLD_MS);
        for alert in told.values_mut() {
            let is_away = !open.iter().any(|other| other.is_same(alert));
            alert.away_since_ms = is_away.then(|| alert.away_since_ms.unwrap_or(now_ms));
        }
        let is_due = |alert: &&Alert| {
            let mut incident = open.iter().filter(|other| other.is_sibling(alert)).chain([*alert]);
            alert.asks_since_ms.is_some()
                && incident.any(|one| has_held(one.asks_since_ms))
                && !told.values().any(|other| other.is_same(alert))
        };
        AlertChanges {
            began: open.iter().filter(is_due).take(MAX_ALERTS).cloned().collect(),
            ended: told
                .values()
                .filter(|told| has_held(told.away_since_ms))
                .take(MAX_ALERTS)
                .cloned()
                .collect(),
        }
    }

    /// Whether there is nothing to tell.
    pub fn is_empty(&self) -> bool {
        self.began.is_empty() && self.ended.is_empty()
    }

    /// The message for a webhook. `how_it_ended` says that of a fault. `text` is what chat programs show.
    pub fn webhook(
        &self,
        verdict: Option<&Verdict>,
        links: &Links,
        how_it_ended: impl Fn(&str) -> String,
    ) -> Value {
        let firing = |alert: &Alert| {
            let fact = |fact: &String| format!(" (seen: {})", chat_text(&shorten(fact, EVIDENCE_CHARS)));
            // A chat program opens whole addresses only.
            let runbook = links.runbooks.as_ref().map(|_| links.runbook(&alert.kind));
            format!(
                "Holdfast needs an operator: {}: {}{}{}",
                chat_text(&alert.name()),
                chat_text(&alert.why),
                alert.evidence.first().map(fact).unwrap_or_default(),
                [links.incident(alert), runbook]
                    .iter()
                    .flatten()
                    .flat_map(|url| [" ", url])
                    .collect::<String>()
            )
        };
        let over = |alert: &Alert| {
            format!("Holdfast: over: {}: {}", chat_text(&alert.name()), chat_text(&how_it_ended(&alert.id)))
        };
        let mut lines: Vec<String> = joined(&self.began, verdict).iter().map(firing).collect();
        lines.extend(joined(&self.ended, None).iter().map(over));
        lines.extend(verdict.map(|verdict| chat_text(&standing(verdict))));
        let began = self.began.iter().map(|alert| (alert, "firing", alert.why.clone()));
        let ended = self.ended.iter().map(|alert| (alert, "resolved", how_it_ended(&alert.id)));
        let alerts = began.chain(ended).map(|(alert, status, why)| {
            json!({"id": alert.id, "incident": alert.incident, "status": status, "kind": alert.kind,
                "nodes": alert.nodes, "why": why, "evidence": alert.evidence, "since": alert.since()})
        });
        json!({
            "status": if self.began.is_empty() { "resolved" } else { "firing" },
            "text": lines.join("\n"),
            "headline": verdict.map(|verdict| &verdict.service.headline),
            "next_step": verdict.and_then(|verdict| verdict.next_step.as_ref()),
            "alerts": alerts.collect::<Vec<_>>(),
        })
    }

    /// The body of `POST /api/v2/alerts`: an alert for each node, as the shipped rules have it, so that Alertmanager sees
    /// that both are about the same. Daemons that see the same fault send the same labels. What is still open has to be
    /// sent again before it expires.
    pub fn alertmanager(
        &self,
        still_open: &[Alert],
        verdict: Option<&Verdict>,
        labels: &BTreeMap<String, String>,
        links: &Links,
        now: Timestamp,
    ) -> Value {
        let later = now.checked_add(EXPIRY).unwrap_or(now);
        let open = self.began.iter().chain(still_open).map(|alert| (alert, later));
        let all = open.chain(self.ended.iter().map(|alert| (alert, now)));
        let of_nodes = all.flat_map(|(alert, ends_at)| {
            let nodes = alert.nodes.iter().map(|node| Some(node.as_str()));
            nodes.chain(alert.nodes.is_empty().then_some(None)).map(move |node| (alert, ends_at, node))
        });
        of_nodes
            .map(|(alert, ends_at, node)| {
                let severity = if alert.can_wait { "warning" } else { "critical" };
                let mut all = labels.clone();
                let own = [("alertname", ALERT_NAME), ("severity", severity), ("kind", &alert.kind)];
                let own = own.into_iter().chain(node.map(|node| ("node", node)));
                all.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
                // Alertmanager skips `group_wait` for an alert that began long ago, and the monitor's needs that time.
                let starts_at = timestamp(alert.asks_since_ms.unwrap_or(alert.since_ms));
                json!({"labels": all, "annotations": alert.annotations(verdict, labels, links), "startsAt": starts_at,
                    "endsAt": ends_at})
            })
            .collect()
    }
}

/// Text for one line of a notification, in which it mentions nobody and links nowhere.
fn notification_text(text: &str) -> String {
    without_markup(&api::name::one_line(text, usize::MAX))
}

/// As [`notification_text`], with the three entities that chat programs expect from a webhook.
fn chat_text(text: &str) -> String {
    notification_text(&text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"))
}

#[cfg(test)]
mod tests;
