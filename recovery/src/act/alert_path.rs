//! IO. Follows the alert of `holdfast drill alertmanager` from Prometheus to this daemon's webhook.
//!
//! While a repair waits for the alert ([`crate::decide::deferral`]), the daemon keeps asking its Alertmanagers what they
//! know of it. `links` turns that evidence into one check for each link of the path, and the nodes relay the checks to
//! the command.
//!
//! Invariant: no repair waits for a request to Alertmanager. The loop only reads whether the alert has arrived.

mod links;

use crate::decide::deferral::{Deferral, DeferralState};
use crate::safeguards::receiver::Endpoint;
use api::drill::{Drill, Link};
use api::protection::Safeguard;
use links::{Evidence, ListedAlert, Listing};
use parking_lot::Mutex;
use program::checks::{self, calls::SCRAPES};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The alert that the shipped rules fire at the first sign of trouble.
pub(crate) const WAKE_UP: &str = "HoldfastWakeUp";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long an Alertmanager may take to list its alerts.
const QUERY_LIMIT: Duration = Duration::from_secs(3);
/// Prometheus counts as running for this long after it has scraped the daemon.
const SCRAPE_PATIENCE: Duration = Duration::from_secs(30);

/// What is known of the present drill's alert. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct AlertPath(Arc<Mutex<Option<Followed>>>);

#[derive(Debug)]
struct Followed {
    deferral: Deferral,
    /// The value of the label `cluster` in this cluster's alerts, if the config names it.
    cluster: Option<String>,
    evidence: Evidence,
    /// Whether an alert has arrived that the loop has not taken yet.
    has_alert: bool,
}

impl Followed {
    /// Whether an alert with these labels says that the drill's node is in trouble.
    fn is_about_node(&self, labels: &BTreeMap<String, String>) -> bool {
        let clusters = labels.get("cluster").zip(self.cluster.as_ref());
        // In an alert about an unreachable peer, `node` is the one that complains.
        let subject = labels.get("peer").or(labels.get("node"));

        labels.get("alertname").is_some_and(|name| name == WAKE_UP)
            && subject == Some(&self.deferral.drill.node)
            && clusters.is_none_or(|(its, ours)| its == ours)
    }

    fn is_open(&self) -> bool {
        !matches!(self.deferral.state, DeferralState::Ended(_))
    }

    fn publish(&self) {
        for check in links::checks(&self.deferral, &self.evidence) {
            checks::publish(check, None);
        }
    }
}

impl AlertPath {
    /// Publishes the state of the deferral after a round. For a new drill, it begins to ask the `alertmanagers`.
    pub(crate) fn follow(
        &self,
        deferral: Option<&Deferral>,
        cluster: Option<&String>,
        alertmanagers: Vec<Arc<Endpoint>>,
    ) {
        let mut current = self.0.lock();
        let is_over =
            |followed: &mut Followed| deferral.is_none_or(|new| new.drill != followed.deferral.drill);
        if let Some(ended) = current.take_if(is_over) {
            for link in Link::ALL {
                checks::withdraw(Safeguard::TestAlert, &ended.deferral.drill.subject(link.as_str()));
            }
        }
        let Some(deferral) = deferral else { return };

        let followed = current.get_or_insert_with(|| {
            tokio::spawn(self.clone().gather_evidence(deferral.drill.clone(), alertmanagers));
            Followed {
                deferral: deferral.clone(),
                cluster: cluster.cloned(),
                evidence: Evidence::default(),
                has_alert: false,
            }
        });
        followed.deferral.clone_from(deferral);
        followed.publish();
    }

    /// Handles an alert that has begun to fire. The repetition of an older alert would prove nothing about Prometheus.
    pub fn on_new_alert(&self, labels: &BTreeMap<String, String>) {
        if let Some(followed) = &mut *self.0.lock() {
            followed.has_alert |= followed.is_about_node(labels);
        }
    }

    /// Notes the HTTP status with which the daemon has answered Alertmanager.
    pub fn on_answer(&self, status: u16) {
        if let Some(followed) = self.0.lock().as_mut().filter(|followed| followed.is_open()) {
            followed.evidence.refusal = (status >= 300).then_some(status);
        }
    }

    /// Notes that the daemon has verified its repair of the fault of the drill `id`.
    pub fn on_repaired(&self, id: &str) {
        if let Some(followed) = self.0.lock().as_mut().filter(|followed| followed.deferral.drill.id == id) {
            followed.evidence.is_repaired = true;
            followed.publish();
        }
    }

    /// Whether an alert about the drill's node has arrived since the last call.
    pub fn take_alert(&self) -> bool {
        self.0.lock().as_mut().is_some_and(|followed| std::mem::take(&mut followed.has_alert))
    }

    /// Keeps the evidence current until the deferral of `drill` ends.
    async fn gather_evidence(self, drill: Drill, alertmanagers: Vec<Arc<Endpoint>>) {
        // Alertmanager keeps an alert for minutes after Prometheus has stopped, so the present ones don't count.
        let earlier = list_alerts(&alertmanagers).await.unwrap_or_default();
        let last_scrape = || SCRAPES.check("", None, Instant::now()).at;
        let mut known_scrape = last_scrape();
        let mut scraped_at = None;

        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let listed = list_alerts(&alertmanagers).await;
            if known_scrape != last_scrape() {
                known_scrape = last_scrape();
                scraped_at = Some(Instant::now());
            }

            let mut current = self.0.lock();
            let Some(followed) = current.as_mut().filter(|it| it.deferral.drill == drill && it.is_open())
            else {
                return;
            };
            let is_of_fault = |alert: &ListedAlert| {
                followed.is_about_node(&alert.labels) && !earlier.iter().any(|old| old.is_same(alert))
            };
            let listing = match listed {
                Some(alerts) => Listing::Alerts(alerts.into_iter().filter(is_of_fault).collect()),
                None if alertmanagers.is_empty() => Listing::NotConfigured,
                None => Listing::NoAnswer,
            };
            followed.evidence.listing = listing;
            followed.evidence.is_scraped = scraped_at.is_some_and(|at| at.elapsed() < SCRAPE_PATIENCE);
        }
    }
}

/// The alerts [`WAKE_UP`] that the Alertmanagers list. Returns `None` if none of them answers.
async fn list_alerts(alertmanagers: &[Arc<Endpoint>]) -> Option<Vec<ListedAlert>> {
    let query = format!("?filter=alertname%3D%22{WAKE_UP}%22");
    let mut all: Option<Vec<ListedAlert>> = None;
    for alertmanager in alertmanagers {
        let Ok(Some(body)) = tokio::time::timeout(QUERY_LIMIT, alertmanager.get(&query)).await else {
            continue;
        };
        if let Ok(alerts) = serde_json::from_str::<Vec<ListedAlert>>(&body) {
            all.get_or_insert_default().extend(alerts);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wake_up_about_the_drilled_node_of_this_cluster_counts() {
        let followed = Followed {
            deferral: links::tests::deferral(DeferralState::Armed { pid: 7 }),
            cluster: Some("prod".into()),
            evidence: Evidence::default(),
            has_alert: false,
        };
        let counts = |labels: &[(&str, &str)]| {
            let labels = [("alertname", WAKE_UP), ("cluster", "prod")].iter().chain(labels);
            followed
                .is_about_node(&labels.map(|(name, value)| (name.to_string(), value.to_string())).collect())
        };

        assert!(counts(&[("node", "n3")]));
        assert!(counts(&[("node", "n1"), ("peer", "n3")]));

        assert!(!counts(&[("sign", "reminder")]));
        assert!(!counts(&[("node", "n3"), ("peer", "n1")]));
        assert!(!counts(&[("node", "n3"), ("cluster", "staging")]));
        assert!(!counts(&[("node", "n3"), ("alertname", "HoldfastNeedsOperator")]));
    }
}
