//! What the loop publishes for the API, the alerts and the check-ins, and how they wake it.

use crate::act::alert_changes::Alert;
use crate::audit::record::Record;
use crate::decide::PlanView;
use crate::decide::step::Gate;
use crate::metrics::Metrics;
use crate::observe::observation::Observation;
use api::name::one_line;
use api::service::{CheckIn, CheckedIn, IncidentNote, MAX_NOTE_CHARS, MAX_NOTES, RepairPause};
use jiff::Timestamp;
use monitor_observe::Cause;
use monitor_observe::cluster_view::ServiceHealth;
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tokio::sync::Notify;

/// How long a note outlives its incident: the monitor may see the end a little later.
const NOTE_LINGER_MS: u64 = 5_000;

/// What the API shows.
#[derive(Debug, Default)]
pub struct PublishedStatus {
    /// The newest records, oldest first.
    pub records: VecDeque<Record>,
    /// What would be done now.
    pub plans: Vec<PlanView>,
    /// Why the brake is on.
    pub brake: Option<String>,
    /// Why no repair is made at all, beside the brake.
    pub halted: Option<String>,
    /// When the last round ended.
    pub last_round_at: Option<Timestamp>,
    pub generation: u64,
    /// Nodes that gave a report in the last round.
    pub nodes_reporting: usize,
    /// Nodes whose process this daemon can start; none before the first round.
    pub nodes_startable: Option<usize>,
    /// Nodes that are configured.
    pub nodes: usize,
    /// Voters that are not watched, and so are never repaired.
    pub unwatched: BTreeSet<String>,
    /// No node answers, and the daemon can't say why.
    pub blind: bool,
    /// What operators may have to hear of; none before the first round.
    pub alerts: Option<Vec<Alert>>,
    /// Receivers of alerts that can't be reached, with the reason.
    pub unreached: BTreeMap<String, String>,
    /// Configured nodes that are not members.
    pub non_members: Vec<String>,
    /// What clients experienced in the last round.
    pub service: ServiceHealth,
    /// What this daemon tells the nodes.
    pub check_in: CheckIn,
    /// Each node's answer to the last probe; none if it gave none.
    pub probes: BTreeMap<String, Option<CheckedIn>>,
    /// The notes of the check-in, with the time at which each was last true.
    pub notes: Vec<(IncidentNote, u64)>,
}

impl PublishedStatus {
    /// The newest pause that this daemon or any node knows.
    pub fn newest_pause(&self) -> RepairPause {
        self.probes
            .values()
            .flatten()
            .map(|answer| &answer.pause)
            .fold(&self.check_in.pause, Ord::max)
            .clone()
    }

    /// The other daemons, each with whether it has confirmed this daemon's pause.
    pub fn other_daemons(&self) -> BTreeMap<String, bool> {
        let mut daemons = BTreeMap::new();
        let contacts = self.probes.values().flatten().flat_map(|answer| &answer.daemons);
        for other in contacts.map(|contact| &contact.check_in).filter(|other| other.id != self.check_in.id) {
            *daemons.entry(format!("{} ({})", other.host, other.listen)).or_default() |=
                other.pause >= self.check_in.pause;
        }
        daemons
    }

    /// Whether a node holds this daemon's pause for the others.
    pub fn is_pause_relayed(&self) -> bool {
        self.probes.values().flatten().any(|answer| answer.pause >= self.check_in.pause)
    }

    fn retry_command(&self, plan: &PlanView) -> Option<String> {
        let listen = self.check_in.listen.replace("0.0.0.0:", "127.0.0.1:").replace("[::]:", "[::1]:");
        let listen = if listen.contains('[') { format!("'{listen}'") } else { listen };
        (plan.can_retry && !listen.is_empty())
            .then(|| format!("holdfast repair retry {} --recovery {listen}", plan.id))
    }

    /// Adds the command that makes the daemon try again to the plans that wait for it.
    pub fn add_retry_commands(&self, plans: &mut [PlanView]) {
        for plan in plans {
            if let Some(command) = self.retry_command(plan) {
                plan.why.push_str(&format!(". Once that is fixed: `{command}`"));
            }
        }
    }

    /// Publishes what a look shows of the nodes.
    pub fn show_nodes(&mut self, look: &Observation) {
        self.nodes_reporting = look.reports().count();
        self.nodes_startable = Some(look.nodes.values().filter(|view| view.startable).count());
        let voters = look.reports().flat_map(|(_, report)| &report.status.voters);
        self.unwatched = voters.filter(|voter| !look.nodes.contains_key(*voter)).cloned().collect();
    }

    /// Publishes the plans of a round.
    pub fn show_plans(&mut self, plans: &[PlanView], now_ms: u64) {
        let mut notes: Vec<_> = plans.iter().filter_map(|plan| Some((self.note(plan)?, now_ms))).collect();
        self.notes.retain(|(old, at_ms)| {
            now_ms < at_ms + NOTE_LINGER_MS && notes.iter().all(|(new, _)| new.nodes != old.nodes)
        });
        notes.append(&mut self.notes);
        notes.truncate(MAX_NOTES);
        self.check_in.notes = notes.iter().map(|(note, _)| note.clone()).collect();
        (self.notes, self.plans) = (notes, plans.to_vec());
    }

    fn note(&self, plan: &PlanView) -> Option<IncidentNote> {
        use Gate::{Acknowledged, Actuator, Brake, Budget, Maintenance, Policy};
        let cause = plan.cause?;
        let is_left_alone =
            matches!(plan.gate, Some(Acknowledged | Actuator | Brake | Budget | Maintenance | Policy));
        let from_host =
            plan.evidence.first().filter(|_| matches!(cause, Cause::CrashLoop | Cause::Cpu | Cause::Stopped));
        Some(IncidentNote {
            cause: cause.as_str().to_owned(),
            nodes: plan.nodes.clone(),
            host_evidence: from_host.map(|text| one_line(text, MAX_NOTE_CHARS - 1)),
            repairing: !plan.needs_operator
                && !is_left_alone
                && cause != Cause::CrashLoop
                && self.halted.is_none(),
            status: one_line(&plan.why, MAX_NOTE_CHARS - 1),
            retry: self.retry_command(plan),
        })
    }
}

/// What is shared with the API.
#[derive(Debug)]
pub struct Shared {
    /// What the last round left.
    pub published: RwLock<PublishedStatus>,
    pub wake: Notify,
    /// Makes the loop look every second for a while.
    pub suspicion: Notify,
    /// Makes the probes check in at once.
    pub check_in_now: Notify,
    pub metrics: Metrics,
}

impl Shared {
    /// Before the first round.
    pub fn new(published: PublishedStatus, metrics: Metrics) -> Self {
        Shared {
            published: RwLock::new(published),
            wake: Notify::new(),
            suspicion: Notify::new(),
            check_in_now: Notify::new(),
            metrics,
        }
    }

    /// What was last written about a fault.
    pub fn how_it_ended(&self, id: &str) -> String {
        let published = self.published.read();
        let last = published.records.iter().rev().find(|record| record.id == id);
        last.map_or_else(|| "it is no longer open".to_owned(), |record| record.detail.clone())
    }
}
