//! PURE. Says of each link between a drill's fault and its repair whether it has worked.
//!
//! Invariant: a link is blamed only on evidence about that link, and only once the alert has missed its deadline.

use super::WAKE_UP;
use crate::decide::deferral::{Deferral, DeferralEnd, DeferralState};
use crate::safeguards::alertmanager_config::FOR_DAEMONS;
use api::drill::{Link, MAX_DELAY};
use api::protection::{Answer, Check, Safeguard};
use serde::Deserialize;
use std::collections::BTreeMap;

/// What the daemon has seen of the path during the drill.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub(super) listing: Listing,
    /// Whether Prometheus has scraped this daemon lately.
    pub(super) is_scraped: bool,
    /// The HTTP status with which the daemon has refused Alertmanager's last call.
    pub(super) refusal: Option<u16>,
    pub(super) is_repaired: bool,
}

/// What the Alertmanagers have said last.
#[derive(Debug, Default)]
pub(super) enum Listing {
    #[default]
    NotAskedYet,
    /// The daemon's config names no Alertmanager.
    NotConfigured,
    NoAnswer,
    /// The new alerts about the drill's node.
    Alerts(Vec<ListedAlert>),
}

/// An alert in the answer to Alertmanager's `GET /api/v2/alerts`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ListedAlert {
    pub(super) labels: BTreeMap<String, String>,
    starts_at: String,
    receivers: Vec<Receiver>,
    status: Suppression,
}

#[derive(Debug, Deserialize)]
struct Receiver {
    name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Suppression {
    silenced_by: Vec<String>,
    inhibited_by: Vec<String>,
}

impl ListedAlert {
    pub(super) fn is_same(&self, other: &ListedAlert) -> bool {
        self.labels == other.labels && self.starts_at == other.starts_at
    }

    fn is_suppressed(&self) -> bool {
        !self.status.silenced_by.is_empty() || !self.status.inhibited_by.is_empty()
    }

    fn goes_to_daemons(&self) -> bool {
        !self.is_suppressed() && self.receivers.iter().any(|receiver| receiver.name == FOR_DAEMONS)
    }
}

/// One check for each link, in the order of [`Link::ALL`].
pub(super) fn checks(deferral: &Deferral, evidence: &Evidence) -> [Check; 5] {
    let node = &deferral.drill.node;
    let has_arrived = matches!(deferral.state, DeferralState::Ended(DeferralEnd::Alert { .. }));
    let is_overdue = matches!(deferral.state, DeferralState::Ended(DeferralEnd::Deadline { .. }));

    Link::ALL.map(|link| {
        let mut check = match link {
            Link::Delay => delay(&deferral.state, node),
            Link::Prometheus if has_arrived => works(format!("Prometheus fired {WAKE_UP} for {node}")),
            Link::Prometheus => prometheus(evidence, node),
            Link::Alertmanager if has_arrived => works("Alertmanager passed the alert on"),
            Link::Alertmanager => alertmanager(&evidence.listing),
            Link::Webhook if has_arrived => works("the daemon accepted the alert"),
            Link::Webhook => webhook(evidence, node),
            _ if evidence.is_repaired => {
                works(format!("the daemon restarted {node}, and verified the repair"))
            }
            _ => unknown(format!("the daemon has verified no repair of {node}")),
        };

        // Before the deadline, the alert may still get through.
        if check.answer == Answer::No && link != Link::Delay && !is_overdue {
            check.answer = Answer::Unknown;
        }
        Check { subject: deferral.drill.subject(link.as_str()), ..check }
    })
}

fn works(evidence: impl std::fmt::Display) -> Check {
    Safeguard::TestAlert.check("", Answer::Yes, evidence)
}

fn unknown(evidence: impl std::fmt::Display) -> Check {
    Safeguard::TestAlert.check("", Answer::Unknown, evidence)
}

fn broken(evidence: impl std::fmt::Display, remedy: &str) -> Check {
    Safeguard::TestAlert.check("", Answer::No, evidence).remedy(remedy)
}

fn delay(state: &DeferralState, node: &str) -> Check {
    let end = match state {
        DeferralState::Armed { .. } | DeferralState::Waiting { .. } => {
            return works(format!("the daemon waits for the alert, for {} s at most", MAX_DELAY.as_secs()));
        }
        DeferralState::Ended(end) => end,
    };

    let run_again = "Run the drill again when `holdfast status` shows a healthy cluster.";
    match end {
        DeferralEnd::Alert { waited_ms } => {
            works(format!("the daemon waited {:.1} s, until the alert arrived", *waited_ms as f64 / 1000.0))
        }
        DeferralEnd::Deadline { limit_ms } => {
            works(format!("the daemon waited {} s in vain, and then went ahead", limit_ms / 1000))
        }
        DeferralEnd::VoterLost { voter } => broken(
            format!("the daemon did not wait for the alert, because {voter} was not healthy"),
            run_again,
        ),
        DeferralEnd::ProcessChanged => {
            broken(format!("the process of {node} was thawed or ended before an alert arrived"), run_again)
        }
        DeferralEnd::JoinedLate => broken(
            format!(
                "the daemon did not wait, because {node} was silent when it learned of the drill; it may have restarted"
            ),
            run_again,
        ),
        DeferralEnd::NotAllowed => broken(
            format!("the daemon's policy allows no restart of {node}"),
            "Run `holdfast doctor`, which names the setting.",
        ),
    }
}

fn prometheus(evidence: &Evidence, node: &str) -> Check {
    match &evidence.listing {
        Listing::Alerts(alerts) if !alerts.is_empty() => {
            works(format!("Prometheus fired {WAKE_UP} for {node}"))
        }
        Listing::Alerts(_) if evidence.is_scraped => broken(
            format!("Prometheus scrapes the daemon, but Alertmanager has no new {WAKE_UP} for {node}"),
            "Check that Prometheus loads Holdfast's rules, reaches Alertmanager, and scrapes the nodes every 15 s or \
             sooner, with the label `cluster` of the daemon's `alerts.labels`.",
        ),
        Listing::Alerts(_) => broken(
            format!(
                "Prometheus has not scraped the daemon lately, and Alertmanager has no new {WAKE_UP} for {node}"
            ),
            "Check that Prometheus runs, and what its page /targets says.",
        ),
        Listing::NotAskedYet => unknown("the wait was too short to tell"),
        _ if evidence.is_scraped => unknown("Prometheus scrapes the daemon, but its alert was not seen"),
        _ => unknown("Prometheus has not scraped the daemon lately"),
    }
}

fn alertmanager(listing: &Listing) -> Check {
    let alerts = match listing {
        Listing::Alerts(alerts) => alerts,
        Listing::NotAskedYet => return unknown("Alertmanager has not been asked yet"),
        Listing::NotConfigured => {
            return unknown(
                "the daemon can't ask Alertmanager, because its config has no `alerts.alertmanager_urls`",
            );
        }
        Listing::NoAnswer => {
            return broken(
                "Alertmanager does not answer the daemon's request for its alerts",
                "Check that Alertmanager runs, and that `alerts.alertmanager_urls` in the daemon's config leads to it.",
            );
        }
    };

    if alerts.iter().any(ListedAlert::goes_to_daemons) {
        return works(format!("Alertmanager routes the alert to its receiver {FOR_DAEMONS}"));
    }
    let Some(alert) = alerts.first() else {
        return unknown("Alertmanager answers, but has no alert to route");
    };

    if let Some(silence) = alert.status.silenced_by.first() {
        return broken(
            format!("the silence {silence} mutes the alert"),
            "Expire that silence, or add the matcher alertname!=\"HoldfastWakeUp\" to it.",
        );
    }
    if alert.is_suppressed() {
        return broken(
            "another alert inhibits the alert",
            "Let no entry of `inhibit_rules` match HoldfastWakeUp.",
        );
    }
    let receivers = Vec::from_iter(alert.receivers.iter().map(|receiver| receiver.name.as_str())).join(", ");
    broken(
        format!("Alertmanager routes the alert to {receivers}, and not to {FOR_DAEMONS}"),
        "Route HoldfastWakeUp to the receiver that lists the daemons, as alerts/alertmanager.yml does.",
    )
}

fn webhook(evidence: &Evidence, node: &str) -> Check {
    let is_routed = matches!(&evidence.listing, Listing::Alerts(alerts) if alerts.iter().any(ListedAlert::goes_to_daemons));

    match evidence.refusal {
        Some(401) => broken(
            "the daemon refuses Alertmanager's token (status 401)",
            "Put the token of the daemon's `webhook_token_file` into the receiver's `credentials_file`.",
        ),
        Some(status) => broken(
            format!("the daemon refuses Alertmanager's calls with status {status}"),
            "Check that the receiver's URL ends in /alertmanager, and that its host is in the daemon's `host_names`.",
        ),
        None if is_routed => broken(
            "Alertmanager has not delivered the alert to this daemon",
            "Check that the receiver lists this daemon with the right URL and CA, and that the route has no long \
             `group_wait` or `group_interval`. Alertmanager's log has any error.",
        ),
        None => unknown(format!("no alert about {node} arrived during the wait")),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use api::drill::{ALERTMANAGER, Drill};
    use serde_json::json;

    pub(in crate::act::alert_path) fn deferral(state: DeferralState) -> Deferral {
        let drill = Drill {
            id: "d1".into(),
            kind: ALERTMANAGER.into(),
            node: "n3".into(),
            by: "ann".into(),
            is_over: false,
        };
        Deferral { drill, state }
    }

    fn listed(receiver: &str, silences: &[&str]) -> Listing {
        let alert = json!({"receivers": [{"name": receiver}], "status": {"silencedBy": silences}});
        Listing::Alerts(vec![serde_json::from_value(alert).unwrap()])
    }

    fn blamed(state: DeferralState, evidence: &Evidence) -> Vec<Link> {
        let links = Link::ALL.into_iter().zip(checks(&deferral(state), evidence));
        links.filter(|(_, check)| check.answer == Answer::No).map(|(link, _)| link).collect()
    }

    #[test]
    fn only_the_link_that_the_evidence_points_to_is_blamed_and_only_after_the_deadline() {
        let cases = [
            (Listing::Alerts(Vec::new()), None, vec![Link::Prometheus]),
            (Listing::NoAnswer, None, vec![Link::Alertmanager]),
            (listed("people", &[]), None, vec![Link::Alertmanager]),
            (listed(FOR_DAEMONS, &["s1"]), None, vec![Link::Alertmanager]),
            (listed(FOR_DAEMONS, &[]), None, vec![Link::Webhook]),
            (listed(FOR_DAEMONS, &[]), Some(401), vec![Link::Webhook]),
            (Listing::NotConfigured, Some(401), vec![Link::Webhook]),
            (Listing::NotConfigured, None, vec![]),
        ];

        for (listing, refusal, expected) in cases {
            let evidence = Evidence { listing, refusal, ..Evidence::default() };
            let overdue = DeferralState::Ended(DeferralEnd::Deadline { limit_ms: 40_000 });
            let waiting = DeferralState::Waiting { pid: 7, since_ms: 0, limit_ms: 40_000 };

            assert_eq!(blamed(overdue, &evidence), expected, "{evidence:?}");
            assert!(blamed(waiting, &evidence).is_empty(), "{evidence:?}");
        }
    }
}
