//! What the loop publishes for the API, the alerts and the check-ins, and the signals with which they wake the loop.
//!
//! A `HeldIncident` is an incident as a daemon shares it in a check-in. It has nothing to do with an operator's holds.
//!
//! A daemon *guards* the nodes whose process it can start. Methods that begin with `show_` write to the published status.

mod known_daemons;

pub use known_daemons::{Confirmations, KnownDaemons};

use crate::act::alert_messages::Ending;
use crate::act::outbox::Alert;
use crate::act::test_alert::TestAlert;
use crate::audit::incident_history::IncidentHistory;
use crate::audit::record::Record;
use crate::decide::step::Outcome;
use crate::decide::{PlanView, pauses};
use crate::metrics::Metrics;
use crate::observe::observation::Observation;
use api::check_in::{CheckInAnswer, DaemonFacts, FullCheckIn};
use api::holds::Holds;
use api::name::one_line;
use api::repair::{Blocker, Explanation, HostCommand, Repair};
use api::service::{CheckIn, DaemonContact, MAX_NOTE_CHARS, MAX_NOTES, RepairPause};
use api::witness::{DaemonState, HeldIncident};
use jiff::Timestamp;
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;
use tokio::sync::Notify;
use triage::Cause;
use triage::account::resolution::Present;
use triage::evidence::cluster_view::ServiceHealth;
use triage::ledger::identity::Subject;
use triage::verdict::Verdict;

/// How long check-ins still list a repair after its incident has ended. The monitor may see the end a little later.
const REPAIR_LINGER_MS: u64 = 5_000;

/// The part of the holds that an order changes.
#[derive(Debug, Clone, Copy)]
pub enum HoldsPart {
    Pause,
    TakeOvers,
}

/// The part of a check-in that follows from the plans: the confirmed incidents and the suspected ones.
pub fn incidents_to_share(plans: &[PlanView], history: &IncidentHistory) -> DaemonState {
    let lasting = plans.iter().filter(|plan| !plan.is_over);
    let (confirmed, suspected): (Vec<_>, _) = lasting.partition(|plan| history.open.contains_key(&plan.id));

    let in_full = |plan: &PlanView| {
        let instruction =
            if plan.needs_operator && plan.instruction.is_empty() { &plan.why } else { &plan.instruction };
        Some(HeldIncident {
            id: plan.incident.clone(),
            cause: plan.cause?.as_str().to_owned(),
            nodes: plan.nodes.clone(),
            evidence: one_line(plan.evidence.first()?, MAX_NOTE_CHARS - 1),
            instruction: one_line(instruction, MAX_NOTE_CHARS - 1),
            needs_operator: plan.needs_operator,
            alerted: false,
        })
    };
    let name_only = |plan: &PlanView| {
        let id = plan.incident.clone();
        let cause = plan.cause?.as_str().to_owned();
        Some(HeldIncident { id, cause, nodes: plan.nodes.clone(), ..HeldIncident::default() })
    };

    let incidents = confirmed.into_iter().filter_map(in_full).take(MAX_NOTES).collect();
    let suspected = suspected.into_iter().filter_map(name_only).take(MAX_NOTES).collect();
    DaemonState { incidents, suspected, ..DaemonState::default() }
}

/// Why the plan's node is down, if the alert's incident knows more of that than the plan.
fn deeper_cause(plan: &PlanView, alert: &Alert) -> Option<Cause> {
    let is_its_incident = alert.incident.as_ref() == Some(&plan.incident);
    // If several nodes fail with the same error, they share one incident, but only one of their plans has its id. The
    // other plans are matched by their node.
    let names_its_node =
        alert.account.is_some() && plan.nodes.first().is_some_and(|node| alert.nodes.contains(node));
    let is_stopped = plan.cause == Some(Cause::Stopped);

    match alert.cause? {
        Cause::CannotStart if is_its_incident => Some(Cause::CannotStart),
        Cause::CannotStart | Cause::CrashLoop if is_stopped && names_its_node => Some(Cause::CannotStart),
        Cause::DiskFailing if is_its_incident && plan.kind == triage::FaultKind::ProcessCrash => {
            Some(Cause::DiskFailing)
        }
        _ => None,
    }
}

/// What the API shows.
#[derive(Debug, Default)]
pub struct PublishedStatus {
    /// The newest records, oldest first.
    pub records: VecDeque<Record>,
    /// The plans of the last round.
    pub plans: Vec<PlanView>,
    /// Why automatic repair is paused.
    pub brake: Option<String>,
    /// Why the daemon is unable to repair anything, whether or not repairs are paused.
    pub halted: Option<String>,
    /// Whether the loop has stopped, so that the other fields are out of date.
    pub is_stalled: bool,
    /// The conditions of this daemon and of the nodes on its host.
    pub conditions: crate::observe::conditions::HostConditions,
    /// Why the last reload was refused.
    pub config_fault: Option<String>,
    /// When the last round ended.
    pub last_round_at: Option<Timestamp>,
    pub generation: u64,
    /// Nodes that gave a report in the last round.
    pub nodes_reporting: usize,
    /// Nodes whose process this daemon can start; none before the first round.
    pub nodes_startable: Option<usize>,
    /// Nodes that are watched.
    pub nodes: usize,
    /// Voters whose process no daemon is known to start.
    pub unwatched: BTreeSet<String>,
    /// No node answers, and the daemon can't say why.
    pub blind: bool,
    /// The open alerts. `None` before the first round.
    pub alerts: Option<Vec<Alert>>,
    /// The headline and the next step that are sent with the alerts.
    pub verdict: Option<Verdict>,
    /// The ids of the open incidents that operators have taken over.
    pub taken_over: Vec<String>,
    /// How the cluster stood in the last round.
    pub present: Present,
    /// Receivers of alerts that can't be reached, with the reason.
    pub unreached: BTreeMap<String, String>,
    /// Configured nodes that are not members.
    pub non_members: Vec<String>,
    /// What clients experienced in the last round.
    pub service: ServiceHealth,
    /// Who this daemon is, as it tells the nodes.
    pub check_in: CheckIn,
    /// The pause and the take-overs that are in this daemon's audit.
    pub holds: Holds,
    /// Whether this daemon knows the cluster to be in maintenance.
    pub maintenance: bool,
    pub dry_run: bool,
    /// The policy in force.
    pub policy: Option<crate::decide::policy::Policy>,
    /// The pid and address of each node that gave a report in the last round.
    pub processes: BTreeMap<String, (u32, String)>,
    /// The other daemons that have checked in at the nodes.
    pub daemons: KnownDaemons,
    /// Each node's answer to the last check-in; none if it gave none.
    pub answers: BTreeMap<String, Option<CheckInAnswer>>,
    /// What the daemon does about each incident, with the time of the last round that had a plan for the incident.
    pub repairs: Vec<(Repair, u64)>,
    /// The facts that the last round left.
    pub facts: DaemonFacts,
    /// What has changed on this host.
    pub changes: program::changes::RecentChanges,
    /// The id of the cluster that this daemon looks after.
    pub cluster_id: Option<String>,
    /// The state for the check-ins as of the last round, and when it was published. [`PublishedStatus::state`]
    /// completes it.
    pub round_state: Option<(DaemonState, Instant)>,
    /// What the other running daemons have said, by their ids.
    pub other_states: BTreeMap<String, DaemonState>,
    /// The name of this daemon's webhook. `None` if other daemons should send the alerts in its place.
    pub webhook: Option<String>,
    /// The open alerts that have been sent to the webhook.
    pub alerted: Vec<Alert>,
}

impl PublishedStatus {
    /// The next check-in. It is empty for a dry run or a stalled daemon, so that no other program relies on this
    /// daemon.
    pub fn next_check_in(&self) -> FullCheckIn {
        let mut check_in = FullCheckIn::default();
        if self.dry_run || self.is_stalled {
            return check_in;
        }

        check_in.id.clone_from(&self.check_in.id);
        check_in.host.clone_from(&self.check_in.host);
        check_in.listen.clone_from(&self.check_in.listen);

        check_in.pause.clone_from(&self.holds.pause);
        check_in.take_overs.clone_from(&self.holds.take_overs);
        check_in.pause_ends = Some(pauses::ends(&self.holds));

        check_in.state = Some(self.state());

        // The last round may be some time ago, and the ages of changes count from the moment they are sent.
        let mut facts = self.facts.clone();
        facts.changes = self.changes.report();
        facts.bound();
        check_in.facts = Some(facts);

        check_in.notes = self.repairs.iter().map(|(repair, _)| repair.note()).collect();
        check_in
    }

    /// The state that this daemon shares with the monitor and the other daemons: that of the last round, completed with
    /// the start commands and the alerts.
    pub fn state(&self) -> DaemonState {
        let Some((mut state, published_at)) = self.round_state.clone() else { return DaemonState::default() };
        state.moved_leadership_ms =
            state.moved_leadership_ms.map(|age_ms| age_ms + published_at.elapsed().as_millis() as u64);

        // Put the start command into the instruction's text too. Older nodes do not relay `facts`, and older observers
        // do not read them.
        for shared in state.incidents.iter_mut().filter(|shared| shared.cause == Cause::Crashed.as_str()) {
            if let [node] = &shared.nodes[..]
                && let Some(command) = self.facts.start_commands.get(node)
            {
                shared.instruction = HeldIncident::start_instruction(node, command);
            }
        }

        // Alerts that ask for an operator come first in `suspected`, which has a limited length. That is how the other
        // daemons learn of the incidents that have no plan.
        let alerts = self.alerts.iter().flatten().filter(|alert| alert.asks_since_ms.is_some());
        let asking = alerts.filter_map(|alert| {
            let id = alert.incident.clone()?;
            let cause = alert.cause?.as_str().to_owned();
            Some(HeldIncident {
                id,
                cause,
                nodes: alert.nodes.clone(),
                needs_operator: true,
                ..HeldIncident::default()
            })
        });

        // Also list the alerts that were sent about a node that this daemon is repairing. Such an alert stops asking
        // for an operator while the node is down or restarts, and another daemon would then send it again.
        let has_plan_here = |node: &String| {
            state.guards.contains(node) && self.repairs.iter().any(|(repair, _)| repair.nodes.contains(node))
        };
        let under_repair =
            self.alerted.iter().filter(|sent| matches!(&sent.nodes[..], [node] if has_plan_here(node)));
        // These entries get no id, because a later incident could inherit it.
        let under_repair = under_repair.filter_map(|sent| {
            Some(HeldIncident {
                cause: sent.cause?.as_str().to_owned(),
                nodes: sent.nodes.clone(),
                ..HeldIncident::default()
            })
        });
        state.suspected = asking.chain(state.suspected).chain(under_repair).take(MAX_NOTES).collect();

        for shared in state.incidents.iter_mut().chain(&mut state.suspected) {
            let Some(subject) = Subject::parse(&shared.cause, &shared.nodes) else { continue };
            let mut sent_subjects = self.alerted.iter().filter_map(Alert::subject);
            shared.alerted = sent_subjects
                .any(|sent| sent.cause.kind() == subject.cause.kind() && sent.likeness(subject).is_some());
            // Match by id as well. If an incident's cause has changed, the daemon that sent its alert must still be the
            // one that updates the alert.
            shared.alerted |= self.alerted.iter().any(|sent| sent.incident.as_ref() == Some(&shared.id));
        }

        // A halted daemon announces no webhook. It opens no incident, so the other daemons must not wait for its
        // alerts.
        state.webhook = if self.halted.is_some() { None } else { self.webhook.clone() };
        state
    }

    /// The plans as operators read them. A plan knows only that a node is silent; the ledger may know the node's reason.
    pub fn shown_plans(&self) -> Vec<PlanView> {
        let mut plans = self.plans.clone();
        for plan in &mut plans {
            let mut alerts = self.alerts.iter().flatten();
            let Some((alert, cause)) = alerts.find_map(|alert| Some((alert, deeper_cause(plan, alert)?)))
            else {
                continue;
            };
            plan.cause = Some(cause);
            plan.evidence.clone_from(&alert.evidence);

            if cause == Cause::CannotStart && plan.gate.is_some() && alert.asks_since_ms.is_some() {
                plan.needs_operator = true;
                plan.instruction.clone_from(&alert.why);
                plan.explain(Explanation::new(&alert.title).advise(&alert.why));
            }
        }
        plans
    }

    /// Whether so few members answer that this host's own network may be at fault.
    pub fn may_be_cut_off(&self) -> bool {
        2 * self.nodes_reporting + self.non_members.len() < self.nodes
    }

    /// Whether a plan or an alert needs frequent observations.
    pub fn has_incidents(&self) -> bool {
        !self.repairs.is_empty() || self.alerts.iter().flatten().any(|alert| alert.asks_since_ms.is_some())
    }

    /// Whether one of these plans has an incident id that is not published yet.
    pub fn lacks_an_id_of(&self, plans: &[PlanView]) -> bool {
        plans
            .iter()
            .any(|new| self.plans.iter().all(|old| (&old.id, &old.incident) != (&new.id, &new.incident)))
    }

    /// Publishes the daemon's state after a round. The caller's `state` supplies the fields that don't depend on the
    /// round.
    pub fn show_state(&mut self, state: DaemonState, history: &IncidentHistory, observation: &Observation) {
        let DaemonState { incidents, suspected, .. } = incidents_to_share(&self.plans, history);
        // The history has the time of the move, but the check-in carries its age.
        let move_age_ms = history.moved_leadership_ms.map(|at_ms| observation.at_ms.saturating_sub(at_ms));
        self.round_state = Some((
            DaemonState { incidents, suspected, moved_leadership_ms: move_age_ms, ..state },
            Instant::now(),
        ));

        let others =
            observation.cluster.live_daemons().into_iter().filter(|daemon| daemon.id != self.check_in.id);
        self.other_states = others
            .filter_map(|daemon| Some((daemon.id.clone(), observation.cluster.state_of(daemon)?.clone())))
            .collect();
        self.cluster_id.clone_from(&history.cluster_id);
        self.daemons.note_guards(observation, &history.non_members);
    }

    /// Keeps a node's answer to a check-in, and the daemons that it names.
    pub fn note_check_in(&mut self, node: &str, answer: Option<CheckInAnswer>) {
        let contacts = answer.iter().flat_map(|answer| &answer.daemons);
        self.daemons.note_contacts(contacts.filter(|other| other.check_in.id != self.check_in.id));
        self.answers.insert(node.to_owned(), answer);
    }

    /// The members whose process this daemon can't start. Each may have a daemon on its own host.
    pub fn unguarded_members(&self) -> impl Iterator<Item = &String> {
        let is_guarded =
            |node| self.round_state.as_ref().is_some_and(|(state, _)| state.guards.contains(node));
        self.answers.keys().filter(move |node| !is_guarded(*node) && !self.non_members.contains(node))
    }

    /// Which other daemons have confirmed the holds that `part` selects. A daemon confirms only by having exactly the
    /// same holds, because newer holds may have overwritten this daemon's order.
    pub fn other_daemons(&self, part: HoldsPart) -> Confirmations {
        let mut confirmed = BTreeSet::new();
        for answer in self.relaying(part) {
            let has_confirmed = |other: &&DaemonContact| match part {
                HoldsPart::Pause => other.check_in.pause == self.holds.pause,
                HoldsPart::TakeOvers => {
                    answer.take_overs == self.holds.take_overs && answer.informed.contains(&other.check_in.id)
                }
            };
            let others = answer.daemons.iter().filter(has_confirmed);
            confirmed.extend(others.map(|other| &other.check_in.id));
        }

        let own_guards = self.round_state.as_ref().map_or(&[][..], |(state, _)| &state.guards[..]);
        let mut daemons = self.daemons.confirmations(&confirmed, &self.check_in, own_guards);
        // If no node relays the holds, no silent daemon is excused. This daemon hears of the others only through the
        // nodes, so they may be running.
        if self.relaying(part).next().is_none() {
            daemons.unreached.append(&mut daemons.excused);
        }
        daemons
    }

    /// The answers of the nodes that keep this part of the daemon's holds for the other daemons.
    pub fn relaying(&self, part: HoldsPart) -> impl Iterator<Item = &CheckInAnswer> {
        let own = match part {
            HoldsPart::Pause => Holds { take_overs: Vec::new(), ..self.holds.clone() },
            HoldsPart::TakeOvers => Holds { pause: RepairPause::default(), ..self.holds.clone() },
        };
        self.answers.values().flatten().filter(move |answer| answer.holds().includes(&own))
    }

    /// The command with which an operator makes this daemon try the plan again, if the plan allows that.
    fn retry_command(&self, plan: &PlanView) -> Option<HostCommand> {
        // Use plain HTTP, and loopback in place of a wildcard address. The command runs on this host, where it needs no
        // TLS, and the certificate may not cover the loopback address.
        let listen = self.check_in.listen.trim_start_matches("https://");
        let listen = listen.replace("0.0.0.0:", "127.0.0.1:").replace("[::]:", "[::1]:");
        if !plan.can_retry || listen.is_empty() {
            return None;
        }

        let line = format!("holdfast repair retry {} --recovery {}", plan.id, program::shell_word(&listen));
        Some(HostCommand::new(&self.check_in.host, &line))
    }

    /// Adds the command that makes the daemon try again to the plans that wait for it.
    pub fn add_retry_commands(&self, plans: &mut [PlanView]) {
        for plan in plans {
            if let Some(command) = self.retry_command(plan) {
                let mut explanation = plan.explanation.clone();
                explanation.retry = Some(command);
                plan.explain(explanation);
            }
        }
    }

    /// Publishes what an observation shows of the nodes.
    pub fn show_nodes(&mut self, observation: &Observation) {
        self.nodes_reporting = observation.reports().count();
        self.nodes_startable = Some(observation.nodes.values().filter(|view| view.startable).count());
        self.nodes = observation.nodes.len();
        let processes = observation.reports().filter_map(|(id, report)| {
            Some((id.clone(), (report.status.pid, observation.cluster.node(id)?.address.clone())))
        });
        self.processes = processes.collect();
    }

    /// Publishes the plans of a round. The repairs of earlier rounds stay listed for `REPAIR_LINGER_MS`, unless a new
    /// repair is about the same nodes.
    pub fn show_plans(&mut self, plans: &[PlanView], now_ms: u64) {
        let mut repairs = Vec::from_iter(plans.iter().filter_map(|plan| Some((self.repair(plan)?, now_ms))));
        self.repairs.retain(|(old, at_ms)| {
            now_ms < at_ms + REPAIR_LINGER_MS && repairs.iter().all(|(new, _)| new.nodes != old.nodes)
        });
        repairs.append(&mut self.repairs);
        repairs.truncate(MAX_NOTES);

        self.repairs = repairs;
        self.plans = plans.to_vec();
    }

    /// What the check-ins tell other programs about a plan.
    fn repair(&self, plan: &PlanView) -> Option<Repair> {
        // Leave out a plan that only waits for the node's history to be complete. Listing it would make the node's next
        // fault look as if it were already being repaired.
        if plan.is_over && plan.steps.is_empty() && plan.gate.is_none() {
            return None;
        }
        let cause = plan.cause?;

        let mut repair = Repair::default();
        repair.incident = (!plan.incident.is_empty()).then(|| plan.incident.clone());
        repair.cause = cause.as_str().to_owned();
        repair.nodes.clone_from(&plan.nodes);
        repair.explanation.clone_from(&plan.explanation);
        if matches!(cause, Cause::CrashLoop | Cause::Cpu | Cause::Stopped) {
            repair.host_evidence = plan.evidence.first().map(|text| one_line(text, MAX_NOTE_CHARS - 1));
        }

        let is_halted = self.halted.is_some();
        repair.in_hand =
            !(plan.needs_operator || plan.is_left_alone() || cause == Cause::CrashLoop || is_halted);
        // A halt replaces the plan's blocker, unless the plan warns against a restart. That warning matters more to an
        // operator.
        repair.blocker =
            if is_halted && !plan.must_not_restart { Some(Blocker::Halted) } else { plan.blocker };
        Some(repair)
    }
}

/// What is shared with the API.
#[derive(Debug)]
pub struct Shared {
    /// What the last round left.
    pub published: RwLock<PublishedStatus>,
    /// Makes the loop start a round at once.
    pub wake: Notify,
    /// Makes the loop observe the cluster every second for a while.
    pub suspicion: Notify,
    /// Makes the daemon check in at once.
    pub check_in_now: Notify,
    pub metrics: Metrics,
    pub test_alert: TestAlert,
}

impl Shared {
    /// Creates the shared state, before the first round.
    pub fn new(published: PublishedStatus, metrics: Metrics) -> Self {
        Shared {
            published: RwLock::new(published),
            wake: Notify::new(),
            suspicion: Notify::new(),
            check_in_now: Notify::new(),
            test_alert: TestAlert::default(),
            metrics,
        }
    }

    /// How the incident of this alert has ended, according to its last audit record.
    pub fn how_it_ended(&self, alert: &Alert) -> Ending {
        let published = self.published.read();
        let last = published.records.iter().rev().find(|record| record.id == alert.id);
        Ending {
            detail: last.map_or_else(|| "it is no longer open".to_owned(), |record| record.detail.clone()),
            resolution: alert.cause.and_then(|cause| published.present.resolution(cause, &alert.nodes)),
            is_repaired: last.is_some_and(|record| record.outcome == Some(Outcome::Repaired)),
            is_taken_over: alert.incident.as_ref().is_some_and(|id| published.taken_over.contains(id)),
        }
    }
}
