//! What the daemon's main loop publishes for the API, the alerts and the check-ins, and the signals with which they wake
//! the loop.
//!
//! Each daemon checks in at every node, and the nodes *relay* what it has said to the other daemons
//! and to the monitor. A check-in carries three things:
//!
//! - The *holds*: the pause of repairs, and the incidents that operators have taken over. An operator changes them by
//!   giving one daemon an *order*.
//! - The *state* ([`DaemonState`]): the daemon's incidents, its webhook, and the nodes that it *guards*, which are those
//!   whose process it can start. The state lists each incident as a [`HeldIncident`], which is unrelated to the holds.
//! - The *facts* ([`DaemonFacts`]), such as the commands that start the nodes, and the changes on the daemon's host.
//!
//! A *plan* is what the daemon will do about one fault. A [`Repair`] is the summary of a plan for other programs.
//!
//! Methods that begin with `show_` or `note_` write to the published status.

mod known_daemons;

pub use known_daemons::{Confirmations, KnownDaemons};

use crate::act::alert_messages::Ending;
use crate::act::alert_path::AlertPath;
use crate::act::halt::HaltAlert;
use crate::act::outbox::Alert;
use crate::act::test_alert::TestAlert;
use crate::audit::incident_history::IncidentHistory;
use crate::audit::record::Record;
use crate::decide::step::Outcome;
use crate::decide::{PlanView, pauses};
use crate::driver::{AlertRecords, Signals};
use crate::metrics::Metrics;
use crate::observe::observation::Observation;
use crate::observe::other_daemons::OtherDaemons;
use api::check_in::{CheckInAnswer, DaemonFacts, FullCheckIn};
use api::holds::Holds;
use api::name::one_line;
use api::page::SentPage;
use api::repair::{Blocker, Explanation, HostCommand, Repair};
use api::repair_orders::{Pause, Pauses, Retry, released_form};
use api::service::{CheckIn, DaemonContact, MAX_NOTE_CHARS, MAX_NOTES, RepairPause};
use api::witness::{DaemonState, HeldIncident};
use jiff::Timestamp;
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;
use tokio::sync::Notify;
use triage::Cause;
use triage::account::resolution::Present;
use triage::evidence::alerting::AlertReceiver;
use triage::evidence::cluster_view::ServiceHealth;
use triage::ledger::Subject;
use triage::verdict::Verdict;

/// How long check-ins still list a repair after its incident has ended. The monitor may see the end a little later.
const REPAIR_LINGER_MS: u64 = 5_000;

/// The part of the holds that an order changes.
#[derive(Debug, Clone, Copy)]
pub enum HoldsPart {
    Pause,
    TakeOvers,
}

/// A state that has only the incidents of these plans, divided into confirmed and suspected ones. An incident is
/// confirmed once the audit lists its plan as open.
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

/// Why the plan's node is down, if the alert explains that better than the plan does. Returns `None` if the alert is
/// about something else, or adds nothing.
fn better_cause(plan: &PlanView, alert: &Alert) -> Option<Cause> {
    let is_same_incident = alert.incident.as_ref() == Some(&plan.incident);
    // If several nodes fail with the same error, they share one incident, but only one of their plans has its id. The
    // other plans are matched by their node.
    let is_same_node =
        alert.account.is_some() && plan.nodes.first().is_some_and(|node| alert.nodes.contains(node));
    let looks_stopped = plan.cause == Some(Cause::Stopped);
    let looks_crashed = plan.kind == triage::FaultKind::ProcessCrash;

    match alert.cause? {
        Cause::CannotStart if is_same_incident => Some(Cause::CannotStart),
        // The plan says that the node was stopped on purpose, but the alert knows that the node's starts fail.
        Cause::CannotStart | Cause::CrashLoop if looks_stopped && is_same_node => Some(Cause::CannotStart),
        // The plan sees only a dead process, but the alert knows that a failing disk has stopped it.
        Cause::DiskFailing if is_same_incident && looks_crashed => Some(Cause::DiskFailing),
        _ => None,
    }
}

/// What the daemon knows, for the API, the alerts and the check-ins. The main loop writes most of it after each round.
#[derive(Debug, Default)]
pub struct PublishedStatus {
    /// The newest audit records, oldest first.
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
    /// The number of the last round.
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
    /// The alerts of the incidents that have not closed. `None` before the first round.
    pub alerts: Option<Vec<Alert>>,
    /// The alerts that the receivers' outboxes had at the daemon's start. The first round takes them into the ledger.
    pub restored_alerts: Vec<Alert>,
    /// The alert about the daemon itself.
    pub halt: HaltAlert,
    /// The headline and the next step that are sent with the alerts.
    pub verdict: Option<Verdict>,
    /// The ids of the open incidents that operators have taken over.
    pub taken_over: Vec<String>,
    /// How the cluster stood in the last round.
    pub present: Present,
    /// The receivers that the config names.
    pub receivers: Vec<AlertReceiver>,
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
    /// The records of the operators' pauses, as the check-ins carry them.
    pub pauses: Pauses,
    /// Each operator's pause that is in force.
    pub pauses_in_force: Vec<Pause>,
    /// The requests for a retry, whether open or answered.
    pub retries: Vec<Retry>,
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
    /// The facts for the check-ins, as of the last round.
    pub facts: DaemonFacts,
    /// What has changed on this host.
    pub changes: program::changes::RecentChanges,
    /// The id of the cluster that this daemon looks after.
    pub cluster_id: Option<String>,
    /// The state for the check-ins as of the last round, and when it was published. [`PublishedStatus::state`]
    /// completes it.
    pub round_state: Option<(DaemonState, Instant)>,
    /// What the other running daemons have said.
    pub others: OtherDaemons,
    /// The name of this daemon's webhook. `None` if other daemons should send the alerts in its place.
    pub webhook: Option<String>,
    /// The open alerts that have been sent to the webhook.
    pub alerted: Vec<Alert>,
    /// The pages that this daemon lists in its check-ins.
    pub pages: Vec<SentPage>,
}

impl PublishedStatus {
    /// Publishes the operators' orders that are in the audit.
    pub fn show_orders(&mut self, history: &IncidentHistory) {
        self.holds = history.holds();
        self.pauses.clone_from(&history.pauses);
        self.pauses_in_force = history.pauses_in_force();
        self.retries = history.retries().collect();
    }

    /// Whether anybody has paused `node` singly, or all nodes if it is `None`.
    pub fn is_paused(&self, node: Option<&str>) -> bool {
        self.pauses_in_force.iter().any(|pause| pause.node.as_deref() == node)
    }

    /// The nodes that are paused singly, each with who has paused it and why.
    pub fn paused_nodes(&self) -> BTreeMap<String, String> {
        let mut by_node: BTreeMap<String, Vec<Pause>> = BTreeMap::new();
        for pause in &self.pauses_in_force {
            if let Some(node) = &pause.node {
                by_node.entry(node.clone()).or_default().push(pause.clone());
            }
        }
        by_node.into_iter().map(|(node, of_node)| (node, pauses::describe(&of_node))).collect()
    }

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
        check_in.pause_ends = Some(released_form::pause_ends(&self.holds));
        check_in.pauses = Some(self.pauses.clone());

        check_in.state = Some(self.state());

        // A change is reported with its age. Compute the ages now, because the last round may be some time ago.
        let mut facts = self.facts.clone();
        facts.changes = self.changes.report();
        facts.alert_ids = self
            .alerted
            .iter()
            .filter_map(|alert| Some((alert.incident.clone()?, alert.id.clone())))
            .collect();
        facts.pages.clone_from(&self.pages);
        facts.bound();
        check_in.facts = Some(facts);

        check_in.notes = self.repairs.iter().map(|(repair, _)| repair.note()).collect();
        check_in
    }

    /// The state that this daemon shares with the monitor and the other daemons: that of the last round, completed with
    /// the start commands and the alerts.
    pub fn state(&self) -> DaemonState {
        let Some((mut state, published_at)) = self.round_state.clone() else { return DaemonState::default() };

        // This field is an age, which has grown since the round.
        state.moved_leadership_ms =
            state.moved_leadership_ms.map(|age_ms| age_ms + published_at.elapsed().as_millis() as u64);

        self.write_start_instructions(&mut state.incidents);

        // Despite its name, `suspected` also lists this daemon's alerts. That is how the other daemons learn of incidents
        // that have no plan. The list has a limited length, so the alerts that ask for an operator come first.
        let asking = self.alerts_asking_for_operator();
        let under_repair = self.sent_alerts_under_repair(&state.guards);
        state.suspected =
            asking.into_iter().chain(state.suspected).chain(under_repair).take(MAX_NOTES).collect();

        for incident in state.incidents.iter_mut().chain(&mut state.suspected) {
            if let Some(subject) = Subject::parse(&incident.cause, &incident.nodes) {
                incident.alerted = self.has_sent_alert(&incident.id, subject);
            }
        }

        // A halted daemon announces no webhook. It opens no incident, so the other daemons must not wait for its
        // alerts.
        state.webhook = if self.halted.is_some() { None } else { self.webhook.clone() };
        state
    }

    /// Replaces the instruction for each crashed node with one that has the node's start command. The facts have that
    /// command too, but older nodes do not relay the facts, and older observers do not read them.
    fn write_start_instructions(&self, incidents: &mut [HeldIncident]) {
        for incident in incidents {
            if incident.cause == Cause::Crashed.as_str()
                && let [node] = &incident.nodes[..]
                && let Some(command) = self.facts.start_commands.get(node)
            {
                incident.instruction = HeldIncident::start_instruction(node, command);
            }
        }
    }

    /// An entry for each open alert that asks for a person, with the red projects last.
    fn alerts_asking_for_operator(&self) -> Vec<HeldIncident> {
        let mut asking =
            Vec::from_iter(self.alerts.iter().flatten().filter(|alert| alert.asks_since_ms.is_some()));
        asking.sort_by_key(|alert| alert.project.is_some());

        let entries = asking.into_iter().filter_map(|alert| {
            Some(HeldIncident {
                id: alert.incident.clone()?,
                cause: alert.subject()?.name(),
                nodes: alert.nodes.clone(),
                needs_operator: true,
                ..HeldIncident::default()
            })
        });
        entries.collect()
    }

    /// An entry for each alert that this daemon has sent about one of its `guarded` nodes, while it repairs that node.
    ///
    /// Such an alert stops asking for an operator while the node is down or restarts. Without this entry, daemons of
    /// release 0.4.0 would no longer see that the alert was sent, and one of them would send it again.
    fn sent_alerts_under_repair(&self, guarded: &[String]) -> Vec<HeldIncident> {
        let is_under_repair = |node: &String| {
            guarded.contains(node) && self.repairs.iter().any(|(repair, _)| repair.nodes.contains(node))
        };

        let mut entries = Vec::new();
        for sent in &self.alerted {
            if let [node] = &sent.nodes[..]
                && is_under_repair(node)
                && let Some(cause) = sent.cause
            {
                // The entry gets no id, because a later incident could inherit it.
                entries.push(HeldIncident {
                    cause: cause.as_str().to_owned(),
                    nodes: sent.nodes.clone(),
                    ..HeldIncident::default()
                });
            }
        }
        entries
    }

    /// Whether this daemon has sent an alert about the incident that has this id or this subject.
    ///
    /// The id is needed when an incident's cause has changed. The subjects then differ, but the daemon that sent the alert
    /// must still be the one that updates it.
    fn has_sent_alert(&self, incident_id: &str, subject: Subject<'_>) -> bool {
        let mut sent_subjects = self.alerted.iter().filter_map(Alert::subject);
        let matches_subject =
            sent_subjects.any(|sent| sent.cause.kind() == subject.cause.kind() && sent.is_about(subject));
        matches_subject || self.alerted.iter().any(|sent| sent.incident.as_deref() == Some(incident_id))
    }

    /// The plans as operators read them. A plan knows only that a node is silent. If an alert knows why, the plan is
    /// shown with the alert's cause and evidence.
    pub fn shown_plans(&self) -> Vec<PlanView> {
        let mut plans = self.plans.clone();
        for plan in &mut plans {
            let mut alerts = self.alerts.iter().flatten().filter(|alert| !alert.has_ended);
            let Some((alert, cause)) = alerts.find_map(|alert| Some((alert, better_cause(plan, alert)?)))
            else {
                continue;
            };
            plan.cause = Some(cause);
            plan.evidence.clone_from(&alert.evidence);

            // A gate keeps the daemon from acting, and the alert asks for an operator. Make the plan say the same.
            if cause == Cause::CannotStart && plan.gate.is_some() && alert.asks_since_ms.is_some() {
                plan.needs_operator = true;
                plan.instruction.clone_from(&alert.why);
                plan.explain(Explanation::new(&alert.title).advise(&alert.why));
            }
        }
        plans
    }

    /// Whether fewer than half of the members answer, so that this host's own network may be at fault.
    pub fn may_be_cut_off(&self) -> bool {
        let members = self.nodes.saturating_sub(self.non_members.len());
        2 * self.nodes_reporting < members
    }

    /// Whether a plan or an alert needs frequent observations.
    pub fn has_incidents(&self) -> bool {
        !self.repairs.is_empty() || self.alerts.iter().flatten().any(|alert| alert.asks_since_ms.is_some())
    }

    /// Whether there is an incident, or a member's pod does not run. Such a pod has no plan while Kubernetes may still
    /// replace it, but the other observers need fresh facts about it.
    pub fn needs_watching(&self) -> bool {
        let mut members = self.facts.pods.iter().filter(|pod| !self.non_members.contains(&pod.node));
        self.has_incidents() || members.any(|pod| pod.state != api::pod::PodState::Running)
    }

    /// Whether one of these plans is not published yet, or is published with another incident id.
    pub fn lacks_an_id_of(&self, plans: &[PlanView]) -> bool {
        let is_published =
            |new: &PlanView| self.plans.iter().any(|old| old.id == new.id && old.incident == new.incident);
        !plans.iter().all(is_published)
    }

    /// Publishes the daemon's state after a round. The caller's `state` supplies the fields that don't depend on the
    /// round.
    pub fn show_state(&mut self, state: DaemonState, history: &IncidentHistory, observation: &Observation) {
        let DaemonState { incidents, suspected, .. } = incidents_to_share(&self.plans, history);
        // The history has the time at which the daemon last moved the leadership, but the check-in carries an age.
        let move_age_ms = history.moved_leadership_ms.map(|at_ms| observation.at_ms.saturating_sub(at_ms));
        self.round_state = Some((
            DaemonState { incidents, suspected, moved_leadership_ms: move_age_ms, ..state },
            Instant::now(),
        ));

        self.others.note_round(&self.check_in.id, observation);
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

    /// Which other daemons an order has reached. `part` is the part of the holds that the order has changed.
    ///
    /// A daemon confirms the order by checking in with exactly the same part as this daemon has. A newer version does not
    /// count, because it may have overwritten the order.
    pub fn other_daemons(&self, part: HoldsPart) -> Confirmations {
        let mut confirmed = BTreeSet::new();
        for answer in self.relaying(part) {
            let has_confirmed = |other: &&DaemonContact| match part {
                HoldsPart::Pause => other.check_in.pause == self.holds.pause,
                // A node does not list each daemon's take-overs. It lists its own, and the daemons that have them all.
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

    /// The answers of the nodes that have this part of the daemon's holds, and so relay it to the other daemons.
    pub fn relaying(&self, part: HoldsPart) -> impl Iterator<Item = &CheckInAnswer> {
        // `includes` compares whole holds. Leave the other part empty, so that it has no effect on the comparison.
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
    pub fn show_plans(&mut self, plans: &[PlanView], history: &IncidentHistory, now_ms: u64) {
        // A containment that outlasts its cause must not make a present fault of its nodes look as if it were in hand.
        let is_superseded = |plan: &PlanView| {
            let shares_node = |other: &PlanView| {
                plan.nodes.is_empty() || other.nodes.iter().any(|node| plan.nodes.contains(node))
            };
            plan.is_over && plans.iter().any(|other| !other.is_over && shares_node(other))
        };
        let listed = plans.iter().filter(|plan| !is_superseded(plan));

        let mut repairs =
            Vec::from_iter(listed.filter_map(|plan| Some((self.repair(plan, history)?, now_ms))));
        self.repairs.retain(|(old, at_ms)| {
            now_ms < at_ms + REPAIR_LINGER_MS && repairs.iter().all(|(new, _)| new.nodes != old.nodes)
        });
        repairs.append(&mut self.repairs);
        repairs.truncate(MAX_NOTES);

        self.repairs = repairs;
        self.plans = plans.to_vec();
    }

    /// What the check-ins tell other programs about a plan.
    fn repair(&self, plan: &PlanView, history: &IncidentHistory) -> Option<Repair> {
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
        repair.taken = history.open.get(&plan.id).map(|open| open.ended_steps()).unwrap_or_default();

        // For these causes, the first line of evidence comes from the node's host, which other programs can't inspect.
        if matches!(cause, Cause::CrashLoop | Cause::Cpu | Cause::Stopped) {
            repair.host_evidence = plan.evidence.first().map(|text| one_line(text, MAX_NOTE_CHARS - 1));
        }

        // A repair is *in hand* if the daemon still has a step that it may take.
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

/// What the main loop shares with the daemon's other tasks.
#[derive(Debug)]
pub struct Shared {
    /// The status as of the last round.
    pub published: RwLock<PublishedStatus>,
    /// Makes the loop start a round at once.
    pub wake: Notify,
    /// Makes the loop observe the cluster every second for a while.
    pub suspicion: Notify,
    /// Why the loop was last woken.
    pub signals: Mutex<Signals>,
    /// Makes the daemon check in at once.
    pub check_in_now: Notify,
    pub alert_records: AlertRecords,
    pub metrics: Metrics,
    pub test_alert: TestAlert,
    pub alert_path: AlertPath,
}

impl Shared {
    /// Creates the shared state, before the first round.
    pub fn new(published: PublishedStatus, metrics: Metrics) -> Self {
        Shared {
            published: RwLock::new(published),
            wake: Notify::new(),
            suspicion: Notify::new(),
            signals: Mutex::default(),
            check_in_now: Notify::new(),
            alert_records: AlertRecords::default(),
            test_alert: TestAlert::default(),
            alert_path: AlertPath::default(),
            metrics,
        }
    }

    /// How the incident of this alert has ended, according to its last audit record.
    pub fn how_it_ended(&self, alert: &Alert) -> Ending {
        let published = self.published.read();

        // An id that was adopted from another daemon is in none of this daemon's records.
        let newest_first = || published.records.iter().rev();
        let of_incident = || {
            newest_first().find(|record| {
                record.outcome.is_some() && record.incident.is_some() && record.incident == alert.incident
            })
        };
        let last = newest_first().find(|record| record.id == alert.id).or_else(of_incident);

        Ending {
            detail: last.map_or_else(|| "it is no longer open".to_owned(), |record| record.detail.clone()),
            resolution: alert.cause.and_then(|cause| published.present.resolution(cause, &alert.nodes)),
            is_repaired: last.is_some_and(|record| record.outcome == Some(Outcome::Repaired)),
            is_taken_over: alert.incident.as_ref().is_some_and(|id| published.taken_over.contains(id)),
        }
    }
}
