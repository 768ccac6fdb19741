//! PURE. The one verdict that pages and commands show: the headline, the incidents and the next step.

pub mod dashboard;
pub mod released;
pub mod runbook;

use crate::account::{Account, Incident, NextStep, Repair, RepairProgress};
use crate::evidence::cluster_view::{ClusterView, RunningDaemon, ServiceHealth, ServiceState};
use crate::fault::cause::{Cause, Place};
use crate::fault::finding::{Finding, Severity};
use crate::ledger::Subject;
use crate::ledger::{Claim, IncidentFacts, RepairState, Source};
use crate::protection::Protection;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A command does not use the monitor's verdict if the monitor's last round is older than this.
const MAX_AGE_MS: u64 = 10_000;

/// The part of the monitor's `/api/incidents` that a command shows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Verdict {
    pub service: ServiceHealth,
    /// The incidents, the gravest first.
    pub incidents: Vec<IncidentSummary>,
    /// The step that is most likely to restore service. `None` if no operator is needed.
    #[serde(default)]
    pub next_step: Option<String>,
    /// The pauses of automatic repair that are in force, in words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<String>,
    /// Whether the safeguards would work in a failure. A monitor of an earlier release does not send this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protection: Option<Protection>,
    /// The incidents whose fault is gone, but may still return. Only the monitor has watched long enough to know them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cooling: Vec<CoolingIncident>,
    /// The daemons that the monitor hears through the nodes. It relays them to daemons that can't hear each other.
    #[serde(default, skip_serializing)]
    pub daemons: BTreeMap<String, RunningDaemon>,
}

/// An incident that has ended, and that a relapse would reopen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoolingIncident {
    pub id: String,
    pub title: String,
}

impl std::fmt::Display for CoolingIncident {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Cooling: “{}”. There is no sign of it now. It is resolved once it has stayed away.",
            self.title
        )
    }
}

/// The monitor's `/api/incidents`: its verdict, and the fields that show whether the verdict is fresh and about this
/// cluster.
#[derive(Debug, Deserialize)]
pub struct MonitorAnswer {
    #[serde(flatten)]
    verdict: Verdict,
    /// The ids of the clusters that the monitor's nodes report.
    #[serde(default)]
    cluster_ids: Vec<String>,
    /// The addresses that the monitor asks.
    #[serde(default)]
    addresses: Vec<String>,
    /// The time since the monitor's last round.
    #[serde(default)]
    age_ms: u64,
    /// What is wrong with the monitor itself.
    #[serde(default)]
    pub monitor_faults: Vec<String>,
    /// The monitor's `limits` that differ from the defaults. A monitor of an earlier release does not send this.
    pub limits: Option<BTreeMap<String, f64>>,
}

impl MonitorAnswer {
    /// Whether no node of a cluster has given the monitor its report.
    pub fn sees_no_cluster(&self) -> bool {
        self.cluster_ids.is_empty()
    }

    /// Whether the monitor sees no node, and does not know that credentials are at fault. Its word on an outage counts for
    /// nothing, because a firewall that rejects its connections looks like nodes that have crashed.
    pub fn is_blind(&self) -> bool {
        let claims = self.verdict.claims();
        self.sees_no_cluster()
            && claims.iter().all(|claim| claim.subject().cause.place() != Place::Credentials)
    }

    /// The verdict, if it is fresh and about the cluster with one of these `ids`. If either side knows no cluster id,
    /// `addresses` are compared instead. An error completes a sentence that begins with "the monitor".
    pub fn verdict_on(self, ids: &[String], addresses: &[String]) -> Result<Verdict, String> {
        let is_this_cluster = if ids.is_empty() || self.cluster_ids.is_empty() {
            self.addresses.iter().any(|address| addresses.contains(address))
        } else {
            self.cluster_ids.iter().any(|id| ids.contains(id))
        };

        if !is_this_cluster {
            return Err("is not known to watch this cluster".into());
        }
        if self.age_ms > MAX_AGE_MS {
            return Err(format!("last looked {} s ago", self.age_ms / 1_000));
        }
        Ok(self.verdict)
    }
}

/// An [`Incident`] as any release of the monitor reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentSummary {
    /// None if neither a monitor nor a recovery daemon has seen the incident.
    pub id: Option<String>,
    pub cause: String,
    pub nodes: Vec<String>,
    pub severity: Severity,
    pub summary: String,
    pub evidence: Vec<String>,
    pub instruction: String,
    pub needs_operator: bool,
    /// What a recovery daemon does about the incident, or why it does nothing.
    pub repair: Option<String>,
    #[serde(default)]
    pub facts: IncidentFacts,
    /// The incident's description for people. A monitor of an earlier release does not send this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<Account>,
}

impl IncidentSummary {
    /// Whether it is shown only in case its released workers relapse, like [`Finding::is_probation`].
    pub fn is_probation(&self) -> bool {
        self.cause == Cause::WorkerHeld.as_str() && self.facts.is_cooling && !self.needs_operator
    }

    /// The project, if the incident is about one whose runs stay red.
    pub fn project(&self) -> Option<&str> {
        self.account.as_ref()?.project.as_deref()
    }

    /// The incident's description for people. A monitor of an earlier release sends none, so it is then built from the
    /// other fields.
    pub fn account(&self) -> Account {
        if let Some(account) = &self.account {
            return account.clone();
        }

        let state = if self.needs_operator { RepairProgress::Unknown } else { RepairProgress::UnderWay };
        let reason = self.facts.repair.as_ref().map(|repair| &repair.explanation.reason);
        let text = reason.map(|reason| format!("The recovery daemon says: {reason}")).unwrap_or_default();
        Account {
            cause: self.cause.clone(),
            place: self.nodes.clone(),
            title: self.summary.clone(),
            evidence: self.evidence.clone(),
            repair: Repair { state, text },
            next_step: NextStep::by_hand(&self.instruction),
            ..Account::default()
        }
    }
}

impl Verdict {
    /// The verdict on these incidents, which have the gravest first.
    pub fn new(view: &ClusterView, incidents: &[Incident]) -> Self {
        let summarize = |incident: &Incident| {
            let finding = &incident.finding;
            IncidentSummary {
                id: incident.id.clone(),
                cause: finding.cause.as_str().to_owned(),
                nodes: finding.nodes.clone(),
                severity: finding.severity,
                summary: incident.summary.clone(),
                evidence: finding.evidence.clone(),
                instruction: incident.instruction.clone(),
                needs_operator: incident.needs_operator,
                repair: incident.repair.clone(),
                facts: incident.facts.clone(),
                account: Some(incident.account.clone()),
            }
        };

        let latest_pause = view.live_daemons().into_iter().map(|daemon| &daemon.pause).max();
        let why_paused = latest_pause.and_then(|pause| pause.why.as_ref());

        let mut service = view.service.clone();
        service.note_findings(incidents.iter().map(|incident| &incident.finding));

        Verdict {
            service,
            incidents: incidents.iter().map(summarize).collect(),
            next_step: next_step(view, incidents),
            protection: Some(Protection::new(view, incidents)),
            paused: why_paused.map(|why| format!("Automatic repair is paused: {why}")),
            cooling: Vec::new(),
            daemons: BTreeMap::new(),
        }
    }

    /// One claim for each incident in the monitor's verdict that is graver than `Info`.
    ///
    /// If the monitor does not know whether the cluster serves, its claims are bare. Claims about credentials are the
    /// exception, and are always complete.
    pub fn claims(&self) -> Vec<Claim> {
        let claim = |incident: &IncidentSummary| {
            let subject =
                Subject { project: incident.project(), ..Subject::parse(&incident.cause, &incident.nodes)? };
            let bare_claim = Claim::identifying(Source::Monitor, incident.id.as_ref(), subject);
            if self.service.state == ServiceState::Unknown && subject.cause.place() != Place::Credentials {
                return Some(bare_claim);
            }

            // A daemon that sees a relapse first must not page with the title of the release.
            let title = incident.account.as_ref().map(|account| account.title.clone());
            Some(Claim {
                state: if incident.needs_operator { RepairState::GivenUp } else { RepairState::InHand },
                severity: Some(incident.severity),
                evidence: incident.evidence.clone(),
                instruction: incident.instruction.clone(),
                condition: incident.facts.condition.clone(),
                title: if incident.is_probation() { None } else { title },
                is_cooling: incident.facts.is_cooling,
                ..bare_claim
            })
        };
        self.incidents
            .iter()
            .filter(|incident| incident.severity > Severity::Info)
            .filter_map(claim)
            .collect()
    }

    /// Whether an operator is needed: the state of the service is unknown, or service or work has stopped without an
    /// incident that explains it, or an incident asks for an operator.
    pub fn needs_operator(&self) -> bool {
        let mut incidents = self
            .incidents
            .iter()
            .filter(|incident| incident.severity > Severity::Info && incident.project().is_none())
            .filter(|incident| !incident.is_probation())
            .peekable();
        let is_unexplained =
            (self.service.is_out() || self.service.work_stalled) && incidents.peek().is_none();
        self.service.state == ServiceState::Unknown || is_unexplained || incidents.any(|i| i.needs_operator)
    }
}

/// The step that is most likely to restore service. `incidents` has the gravest first.
///
/// The step is the first of these that applies:
///
/// 1. The view's advice, if no incident needs an operator, or if nodes must be started to end an outage. The view knows
///    which of the nodes that are down would make a majority.
/// 2. Starting a missing daemon that would end the outage.
/// 3. The instruction of the gravest incident that needs an operator.
pub fn next_step(view: &ClusterView, incidents: &[Incident]) -> Option<String> {
    let first_for_operator = incidents.iter().find(|incident| incident.needs_operator);
    let outage = unattended_outage(incidents);

    let needs_starts = outage.is_some_and(|outage| matches!(outage.cause, Cause::Crashed | Cause::Stopped));
    if (first_for_operator.is_none() || needs_starts) && !view.advice.is_empty() {
        return Some(view.advice.clone());
    }

    let daemon_incident = outage.and_then(|outage| missing_daemon(outage, incidents));
    daemon_incident.or(first_for_operator).map(|incident| incident.instruction.clone())
}

/// The finding of the gravest incident that no daemon handles, if that incident stops the service. While no daemon is
/// known to run, every incident counts as unhandled.
fn unattended_outage(incidents: &[Incident]) -> Option<&Finding> {
    let is_recovery_down = incidents.iter().any(|incident| incident.finding.cause == Cause::RecoveryDown);
    let unattended = incidents.iter().find(|incident| incident.needs_operator || is_recovery_down)?;
    unattended.stops_service.then_some(&unattended.finding)
}

/// The incident about the missing daemon that would end this outage. Starting the daemon is the better next step,
/// because a daemon restarts dead and hung nodes by itself, and checks first that they would start.
fn missing_daemon<'a>(outage: &Finding, incidents: &'a [Incident]) -> Option<&'a Incident> {
    if !matches!(outage.cause, Cause::Crashed | Cause::Hung) {
        return None;
    }

    incidents.iter().find(|incident| match incident.finding.cause {
        Cause::RecoveryDown => true,
        Cause::Unguarded => outage.nodes.iter().any(|node| incident.finding.names(node)),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incident_of_an_earlier_monitor_has_an_account_too() {
        let fields = serde_json::json!({"cause": "crashed", "nodes": ["n1"], "severity": "warning",
            "summary": "process crash on n1", "evidence": ["refused"], "instruction": "Start it.", "needs_operator": true,
            "facts": {"repair": {"explanation": {"reason": "automatic repair is paused: disk swap", "advice": "Start it"}}}});
        let incident: IncidentSummary = serde_json::from_value(fields).unwrap();

        assert_eq!(
            crate::account::message::Message::of(&incident.account(), incident.severity).to_string(),
            "Warning: process crash on n1\n\
             Evidence  refused\n\
             Changed   Not known\n\
             Repair    The recovery daemon says: automatic repair is paused: disk swap\n\
             Do this   Start it."
        );
    }
}
