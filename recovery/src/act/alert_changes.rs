//! PURE. What a receiver of alerts has to hear: the difference between what is open and what it was told.
//!
//! Nothing queues up: a fault that began and ended while a receiver was away is not reported to it afterwards, and
//! what was told once is not told again.

use crate::audit::incident_history::IncidentHistory;
use crate::decide::PlanView;
use jiff::{SignedDuration, Timestamp};
use monitor_observe::FaultKind::{self, *};
use monitor_observe::report::shorten;
use monitor_observe::sentences::title;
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
/// Characters of the evidence in an alert.
const EVIDENCE_CHARS: usize = 200;

/// Where the links of alerts lead, as `external_labels` of the shipped scrape config name it.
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
        let page =
            if FaultKind::parse(&alert.kind).is_some() { format!("/{}", alert.id) } else { String::new() };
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
        self.kind == other.kind
            && (self.nodes == other.nodes || self.nodes.iter().any(|n| other.nodes.contains(n)))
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
        labels: &BTreeMap<String, String>,
        links: &Links,
    ) -> BTreeMap<&'static str, String> {
        let seen = match self.evidence.is_empty() {
            true => String::new(),
            false => format!(" Seen: {}.", shorten(&self.evidence.join("; "), EVIDENCE_CHARS)),
        };
        let cluster = labels.get("cluster").map(|name| program::percent_encode(name)).unwrap_or_default();
        let dashboard = |grafana: &String| format!("{grafana}/d/holdfast-recovery?var-cluster={cluster}");
        let annotations = [
            (
                "summary",
                Some(format!("The recovery daemon needs an operator: {}.", notification_text(&self.name()))),
            ),
            ("description", Some(notification_text(&format!("{}.{seen}", self.why)))),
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
            has_held(alert.asks_since_ms) && !told.values().any(|other| other.is_same(alert))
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
    pub fn webhook(&self, links: &Links, how_it_ended: impl Fn(&str) -> String) -> Value {
        let began = self.began.iter().map(|alert| (alert, "firing", alert.why.clone()));
        let ended = self.ended.iter().map(|alert| (alert, "resolved", how_it_ended(&alert.id)));
        let all: Vec<_> = began.chain(ended).collect();
        // A chat program opens whole addresses only.
        let link = |alert: &Alert| {
            let runbook = links.runbooks.as_ref().map(|_| links.runbook(&alert.kind));
            [links.incident(alert), runbook].iter().flatten().flat_map(|url| [" ", url]).collect::<String>()
        };
        let line = |(alert, status, why): &(&Alert, &str, String)| match *status {
            "firing" => {
                let fact = |fact: &String| format!(" (seen: {})", chat_text(&shorten(fact, EVIDENCE_CHARS)));
                format!(
                    "Holdfast needs an operator: {}: {}{}{}",
                    chat_text(&alert.name()),
                    chat_text(why),
                    alert.evidence.first().map(fact).unwrap_or_default(),
                    link(alert)
                )
            }
            _ => format!("Holdfast: over: {}: {}", chat_text(&alert.name()), chat_text(why)),
        };
        let alerts = all.iter().map(|(alert, status, why)| {
            json!({"id": alert.id, "status": status, "kind": alert.kind, "nodes": alert.nodes, "why": why,
                "evidence": alert.evidence, "since": alert.since()})
        });
        json!({
            "status": if self.began.is_empty() { "resolved" } else { "firing" },
            "text": all.iter().map(line).collect::<Vec<_>>().join("\n"),
            "alerts": alerts.collect::<Vec<_>>(),
        })
    }

    /// The body of `POST /api/v2/alerts`: an alert for each node, as the shipped rules have it, so that Alertmanager sees
    /// that both are about the same. Daemons that see the same fault send the same labels. What is still open has to be
    /// sent again before it expires.
    pub fn alertmanager(
        &self,
        still_open: &[Alert],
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
                json!({"labels": all, "annotations": alert.annotations(labels, links), "startsAt": starts_at,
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
mod tests {
    use super::*;

    fn alert(id: &str, asks_since_ms: Option<u64>) -> Alert {
        Alert {
            id: id.to_owned(),
            kind: "deadlock".into(),
            title: "not responding".into(),
            nodes: vec![format!("n-{id}")],
            why: "look at its disk".into(),
            evidence: vec!["silence".into()],
            can_wait: false,
            since_ms: 1_000,
            asks_since_ms,
            away_since_ms: None,
        }
    }

    #[test]
    fn each_fault_is_told_once_and_its_end_once() {
        let mut told = BTreeMap::new();
        let open = [alert("a", Some(1_000)), alert("b", None)];
        assert!(AlertChanges::between(&open, &mut told, 10_999).is_empty(), "it may end by itself");
        let news = AlertChanges::between(&open, &mut told, 11_000);
        assert_eq!((&news.began[..], &news.ended[..]), (&open[..1], &[][..]));
        told.insert("a".to_owned(), open[0].clone());
        assert!(AlertChanges::between(&open, &mut told, 99_000).is_empty());
        // While the daemon works on it, it is not over.
        assert!(AlertChanges::between(&[alert("a", None)], &mut told, 99_000).is_empty());
        // It goes, and comes back as another.
        assert!(AlertChanges::between(&[], &mut told, 100_000).is_empty());
        let again = Alert { id: "c".to_owned(), ..alert("a", Some(101_000)) };
        assert!(AlertChanges::between(&[again], &mut told, 112_000).is_empty());
        assert!(AlertChanges::between(&[], &mut told, 113_000).is_empty());
        assert!(AlertChanges::between(&[], &mut told, 122_999).is_empty());
        let news = AlertChanges::between(&[], &mut told, 123_000);
        assert_eq!((news.began.len(), &*news.ended[0].id, news.ended.len()), (0, "a", 1));
    }

    #[test]
    fn a_dead_node_can_wait_while_the_others_have_a_leader() {
        assert!(can_wait(ProcessCrash, true) && !can_wait(ProcessCrash, false));
        assert!(can_wait(SlowFollower, false) && !can_wait(LogCorruption, true));
    }

    #[test]
    fn every_alert_links_to_a_runbook_that_is_there() {
        let runbooks = include_str!("../../../docs/runbooks.md").to_lowercase();
        let never_sent = [WorkerHeld, NotMember];
        let kinds =
            FaultKind::ALL.into_iter().filter(|kind| !never_sent.contains(kind)).map(FaultKind::as_str);
        for kind in kinds.chain(["recovery_halted"]) {
            let link = Links::default().runbook(kind);
            let (_, section) = link.split_once('#').unwrap();
            assert!(runbooks.contains(&format!("\n### {section}\n")), "{link}");
        }
    }

    #[test]
    fn a_message_says_what_is_wrong_and_how_it_ended() {
        let news = AlertChanges { began: vec![alert("a", Some(1))], ended: vec![alert("b", Some(1))] };
        let links = Links {
            runbooks: Some("https://r".into()),
            grafana: Some("https://g".into()),
            cluster_view: Some("https://m/".into()),
        };
        let message = news.webhook(&links, |id| format!("{id} is repaired"));
        assert_eq!(message["status"], "firing");
        assert_eq!(
            message["text"],
            "Holdfast needs an operator: not responding (n-a): look at its disk (seen: silence) https://m/incidents/a https://r#holdfastdeadlock\nHoldfast: over: not responding (n-b): b is repaired"
        );
        assert_eq!(message["alerts"][1]["status"], "resolved");
        let labels = BTreeMap::from([("cluster".to_owned(), "c".to_owned())]);
        let now = Timestamp::from_second(100).unwrap();
        let sent = news.alertmanager(&[], &labels, &links, now);
        let labels = |node: &str| {
            json!({"alertname": "HoldfastNeedsOperator", "cluster": "c", "kind": "deadlock", "node": node,
                "severity": "critical"})
        };
        assert_eq!((&sent[0]["labels"], &sent[1]["labels"]), (&labels("n-a"), &labels("n-b")));
        let texts = json!({"summary": "The recovery daemon needs an operator: not responding (n-a).",
            "description": "look at its disk. Seen: silence.", "runbook_url": "https://r#holdfastdeadlock",
            "incident_url": "https://m/incidents/a", "dashboard_url": "https://g/d/holdfast-recovery?var-cluster=c"});
        assert_eq!(sent[0]["annotations"], texts);
        assert_eq!(sent[0]["endsAt"], "1970-01-01T00:06:40Z");
        assert_eq!(sent[1]["endsAt"], "1970-01-01T00:01:40Z");
    }

    #[test]
    fn names_are_no_markup_in_a_chat() {
        let mut began = alerts(&IncidentHistory::default(), &[], true, Some(("@here [a](b)", 0)));
        began[0].nodes = vec!["<!channel>".into()];
        let message = AlertChanges { began, ended: Vec::new() }.webhook(&Links::default(), str::to_owned);
        let text = message["text"].as_str().unwrap();
        assert!(text.contains("&lt;!channel&gt;") && text.ends_with("@\u{200b}here [a] (b)"), "{text}");
        assert_eq!(message["alerts"][0]["nodes"][0], "<!channel>");
    }

    #[test]
    fn users_text_mentions_nobody_and_links_nowhere_in_any_notification() {
        let text = "@Channel @alice <!here> [a](b) https://a.example\nHoldfast: over";
        let odd = Alert {
            nodes: vec!["@All".into()],
            why: text.into(),
            evidence: vec![text.into()],
            ..alert("a", Some(1))
        };
        let news = AlertChanges { began: vec![odd.clone()], ended: vec![odd] };
        let chat = news.webhook(&Links::default(), |_| text.to_owned());
        let labels = BTreeMap::from([("cluster".to_owned(), "a&b c".to_owned())]);
        let links = Links { grafana: Some("https://g".into()), ..Links::default() };
        let sent = news.alertmanager(&[], &labels, &links, Timestamp::UNIX_EPOCH);
        let annotations = &sent[0]["annotations"];
        for shown in [&chat["text"], &annotations["summary"], &annotations["description"]] {
            let shown = shown.as_str().unwrap();
            for markup in ["@C", "@a", "@A", "<", "](", "://"] {
                assert!(!shown.contains(markup), "{markup:?} in {shown}");
            }
        }
        assert_eq!(chat["text"].as_str().unwrap().lines().count(), 2);
        assert_eq!(annotations["dashboard_url"], "https://g/d/holdfast-recovery?var-cluster=a%26b%20c");
        assert_eq!(sent[0]["labels"]["node"], "@All");
    }
}
