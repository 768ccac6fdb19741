//! The daemon's loop: observe the cluster, decide, write the audit, and act.
//!
//! The driver owns all mutable state: the audit, the tracker and the policy. Other tasks send it commands, and read the
//! status that it publishes. Steps run in the background, so the driver keeps observing during a slow step. If the
//! audit can't be written, the driver is *halted*: it observes but repairs nothing, and retries in each round.
//!
//! A *round* is one turn of the loop, and its number is its *generation*. The *pace* says how soon the next round must
//! follow. As a daemon, the program runs rounds until it is ended ([`Driver::run`]). Otherwise it makes one *pass*, which
//! has as many rounds as the present faults need ([`Driver::one_pass`]).
//!
//! A *hold* is an operator's order that stops repairs: a pause, or the take-over of one incident.

mod alert_records;
mod drills;
mod facts;
mod orders;
mod triggers;

pub use alert_records::AlertRecords;
pub use orders::{Command, RetryReceipt};
pub use triggers::Signals;

use crate::act::Actuators;
use crate::act::admin::Authority;
use crate::act::executor::Executor;
use crate::act::lease::LeaseKeeper;
use crate::act::sender;
use crate::audit::Audit;
use crate::audit::record::{DAEMON, Event, Phase, Record};
use crate::config::LoadedConfig;
use crate::decide::holds::Relayed;
use crate::decide::plan::Plan;
use crate::decide::policy::Policy;
use crate::decide::step::{Action, Gate, Lease, Outcome, Step};
use crate::decide::timing::Timing;
use crate::decide::{CheckUrgency, Decision, PlanView, Round, Tracker, holds};
use crate::error::RecoveryError;
use crate::metrics::Metrics;
use crate::observe::crashes::RecentCrashes;
use crate::observe::observation::Observation;
use crate::observe::relay::Relay;
use crate::observe::{Clock, Observer, check_ins, monitor, pods};
use crate::reporting::{self, Report};
use crate::status::{PublishedStatus, Shared};
use crate::traces::RepairTraces;
use api::check_in::CheckInAnswer;
use api::holds::{Holds, TakeOverState};
use api::service::CheckIn;
use api::witness::DaemonState;
use otlp::context::IncidentScope;
use program::condition::Reason;
use tokio::time::Instant;
use triage::evidence::cluster_view::HeardDaemon;
use triage::incident_log::IncidentLog;
use triage::ledger::{Ledger, Role};

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::sync::CancellationToken;

/// The longest time that `one_pass` sleeps between two rounds.
const MAX_ONE_PASS_SLEEP: Duration = Duration::from_secs(2);
/// `one_pass` uses this interval between rounds if the configured one is longer.
const ONE_PASS_INTERVAL: Duration = Duration::from_secs(1);
/// How long the daemon waits for running steps when it shuts down.
const FINISH_LIMIT: Duration = Duration::from_secs(20);
/// For how long rounds follow every second after another task has signalled possible trouble. Some detectors need 10 s
/// to report a finding.
const FAST_ROUNDS_AFTER_SIGNAL: Duration = Duration::from_secs(15);
/// The most audit records that the daemon keeps in memory for its API.
pub const MAX_PUBLISHED: usize = 1_000;

/// How the daemon was asked to work.
#[derive(Debug, Clone)]
pub struct Options {
    /// The config file, read again on request.
    pub config_path: PathBuf,
    /// The time between two rounds while nothing is wrong.
    pub interval: Duration,
    /// Only observe, and take no step.
    pub dry_run: bool,
}

/// How one pass ended.
#[derive(Debug)]
pub struct Summary {
    /// The faults that are left.
    pub open: Vec<PlanView>,
    /// Faults that were repaired in this pass.
    pub repaired: Vec<Record>,
    /// How many nodes gave a report in the last round, and how many should have.
    pub reporting: (usize, usize),
    /// No node answers, and the daemon can't say why.
    pub blind: bool,
}

impl Summary {
    /// 0 healthy, 1 repaired, 2 needs an operator.
    pub fn exit_code(&self) -> u8 {
        let (reporting_nodes, expected_nodes) = self.reporting;
        let needs_operator = !self.open.is_empty() || self.blind || reporting_nodes != expected_nodes;
        if needs_operator {
            return 2;
        }
        if self.repaired.is_empty() { 0 } else { 1 }
    }
}

/// A step that was carried out.
#[derive(Debug)]
struct StepResult {
    plan: Plan,
    step: Step,
    result: Result<String, RecoveryError>,
}

/// The loop and all it owns.
#[derive(Debug)]
pub struct Driver {
    options: Options,
    clock: Clock,
    observer: Observer,
    crashes: RecentCrashes,
    /// Checks in at the nodes, which pass the holds on to the other daemons.
    relay: Relay,
    actuators: Actuators,
    executor: Executor,
    /// Cancelled by a pause, a take-over or maintenance, so that a restart that is still in its checks kills no
    /// process.
    called_off: CancellationToken,
    nodes_use_tls: bool,
    /// The steps that run in the background.
    running: JoinSet<StepResult>,
    audit: Audit,
    /// Decides each round, and remembers faults and repairs between rounds.
    tracker: Tracker,
    /// Groups the tracker's plans into incidents.
    ledger: Ledger,
    incident_log: IncidentLog,
    traces: RepairTraces,
    triggers: triggers::Triggers,
    policy: Policy,
    /// The config's keys that a reload does not apply, with the values that they had when the daemon started.
    fixed: serde_json::Map<String, serde_json::Value>,
    /// The detectors' limits that the config sets to other values than the defaults.
    changed_limits: BTreeMap<String, f64>,
    /// Keeps the cluster-wide lease that lets one daemon repair at a time.
    lease: Option<LeaseKeeper>,
    /// The drill that the nodes announced in the last round.
    drill: Option<api::drill::Drill>,
    /// The value of the label `cluster` in this cluster's alerts, if the config names it.
    cluster_label: Option<String>,
    /// By node, the pid whose exit wakes the loop, and the task that waits for that exit. `None` if exits are not
    /// watched.
    exits: Option<BTreeMap<String, (u32, AbortHandle)>>,
    /// The status, metrics and wake-up signals that the loop shares with the daemon's other tasks.
    shared: Arc<Shared>,
}

impl Driver {
    /// Creates the driver. It observes nothing until the first round.
    pub fn new(
        options: Options,
        loaded: &LoadedConfig,
        audit: Audit,
        lease: Option<LeaseKeeper>,
        clock: Clock,
    ) -> Result<Self, RecoveryError> {
        let actuators = Actuators::new(&loaded.actuators, &loaded.config.recovery_dir, !options.dry_run)
            .with_engines(loaded.engines.clone());
        let mut observer = Observer::new(&loaded.config, actuators.clone(), options.interval)?;
        observer.detector.memory.restore_maintenance(audit.history().maintenance);
        let executor = Executor::new(&loaded.config, actuators.clone())?;
        let tracker = Tracker::restore(audit.history());

        let metrics = Metrics::new()?;
        metrics.show_brake(audit.history().brake.is_some());
        metrics.show_node_pauses(loaded.config.nodes.iter().map(|node| &node.id), audit.history());
        metrics.show_last_action(audit.history().last_action_ms);

        let surplus = audit.tail().count().saturating_sub(MAX_PUBLISHED);
        let mut published = PublishedStatus {
            records: audit.tail().skip(surplus).cloned().collect(),
            brake: audit.history().brake.clone(),
            generation: audit.history().generation,
            nodes: loaded.config.nodes.len(),
            maintenance: audit.history().maintenance,
            dry_run: options.dry_run,
            policy: Some(loaded.policy.clone()),
            ..PublishedStatus::default()
        };
        published.show_orders(audit.history());
        let shared = Arc::new(Shared::new(published, metrics));

        Ok(Driver {
            options,
            clock,
            relay: Relay::new(&loaded.config, observer.members.directory())?,
            observer,
            crashes: RecentCrashes::default(),
            actuators,
            executor,
            called_off: CancellationToken::new(),
            nodes_use_tls: loaded.config.enable_tls,
            running: JoinSet::new(),
            // The daemon's detectors report a finding after one round, because the tracker does the confirming.
            ledger: Ledger::new(Role::Daemon, 1),
            incident_log: IncidentLog::default(),
            audit,
            tracker,
            policy: loaded.policy.clone(),
            fixed: loaded.fixed.clone(),
            changed_limits: loaded.config.limits.changed(),
            lease,
            drill: None,
            cluster_label: loaded.config.alerts.labels.get("cluster").cloned(),
            exits: None,
            traces: RepairTraces::default(),
            triggers: triggers::Triggers::default(),
            shared,
        })
    }

    /// Whether the daemon only observes, and takes no step.
    pub fn is_dry_run(&self) -> bool {
        self.options.dry_run
    }

    /// The client with which the daemon checks in at the nodes.
    pub fn relay(&self) -> Relay {
        self.relay.clone()
    }

    /// What the API shows.
    pub fn shared(&self) -> Arc<Shared> {
        self.shared.clone()
    }

    /// Starts checking in at the nodes as the daemon `id`, whose API is at `listen`.
    ///
    /// If `wakes_on_trouble` is set, three things also start a round early: a sign of trouble in a check-in, the exit of
    /// a node's process, and news from the monitor.
    pub fn start_check_ins(&mut self, id: String, listen: String, wakes_on_trouble: bool) {
        let host = program::machine::host_name();
        self.observer.conditions.set_daemon_id(&id);
        self.shared.published.write().conditions = self.observer.conditions.clone();
        self.shared.published.write().check_in = CheckIn { id, host, listen, ..CheckIn::default() };

        self.exits = wakes_on_trouble.then(BTreeMap::new);
        check_ins::start(&self.relay, &self.shared, wakes_on_trouble);
        if wakes_on_trouble && let Some(configured) = self.observer.monitor.clone() {
            tokio::spawn(monitor::follow(configured, self.shared.clone()));
        }
    }

    /// Starts checking the safeguards, beside the loop.
    pub fn start_checks(&self, loaded: &LoadedConfig) {
        let monitor = self.observer.monitor.clone();
        crate::safeguards::start(&self.options.config_path, loaded, &self.actuators, monitor, self.shared());
    }

    /// Starts watching this host's programs and configs for changes, beside the loop.
    pub fn watch_changes(&self, loaded: &LoadedConfig) {
        let recent = self.shared.published.read().changes.clone();
        let recovery_dir = &loaded.config.recovery_dir;
        crate::observe::changes::start(
            &self.options.config_path,
            recovery_dir,
            self.actuators.clone(),
            recent,
        );
    }

    /// Starts watching the pods of the nodes that Kubernetes runs, beside the loop.
    pub fn watch_pods(&self, loaded: &LoadedConfig) {
        let configured_ids = loaded.config.nodes.iter().map(|node| node.id.clone()).collect();
        tokio::spawn(pods::watch(self.actuators.clone(), configured_ids, self.observer.members.directory()));
    }

    /// Runs rounds until `end` is cancelled.
    pub async fn run(
        mut self,
        mut commands: mpsc::Receiver<Command>,
        reload: Arc<Notify>,
        end: CancellationToken,
    ) {
        // A separate task notices if this loop stalls, and then gives up the lease.
        let release_lease = self.lease.as_ref().map(LeaseKeeper::releaser);
        let stall_check =
            crate::stall::watch(self.shared(), self.clock, self.options.interval, release_lease);
        tokio::spawn(end.clone().run_until_cancelled_owned(stall_check));

        let mut fast_rounds_until = Instant::now();
        loop {
            let mut pace = self.round().await.pace;
            if Instant::now() < fast_rounds_until || self.shared.published.read().needs_watching() {
                pace = pace.max(CheckUrgency::Watching);
            }

            // Wait for the next round, which each `break` starts. Commands and reloads are served meanwhile, and
            // neither end nor restart the wait.
            let next_round = tokio::time::sleep(self.time_to_next_round(pace));
            tokio::pin!(next_round);
            loop {
                tokio::select! {
                    () = &mut next_round => break,
                    Some(ended) = self.running.join_next() => {
                        self.record_step_result(ended);
                        break;
                    }
                    () = self.shared.wake.notified() => {
                        fast_rounds_until = Instant::now() + FAST_ROUNDS_AFTER_SIGNAL;
                        break;
                    }
                    // `suspicion` is a weaker signal than `wake`. It starts no extra round if rounds are fast already.
                    () = self.shared.suspicion.notified() => {
                        self.shared.signals.lock().note_own_sign(std::time::Instant::now());
                        fast_rounds_until = Instant::now() + FAST_ROUNDS_AFTER_SIGNAL;
                        if pace == CheckUrgency::Calm {
                            break;
                        }
                    }
                    () = end.cancelled() => {
                        self.finish().await;
                        self.write_alert_records();
                        if let Some(lease) = self.lease.take() {
                            lease.end().await;
                        }
                        return;
                    }
                    () = self.shared.alert_records.added.notified() => self.write_alert_records(),
                    () = reload.notified() => self.reload().await,
                    Some(command) = commands.recv() => self.execute_command(command),
                }
            }
        }
    }

    /// Runs rounds until every fault is repaired or denied.
    pub async fn one_pass(&mut self) -> Summary {
        self.options.interval = self.options.interval.min(ONE_PASS_INTERVAL);
        let mut repaired = Vec::new();
        loop {
            let decision = self.round().await;
            let ended = decision.records.iter().filter(|r| r.outcome == Some(Outcome::Repaired)).cloned();
            repaired.extend(ended);

            // A round can leave a question open: a fault may be unconfirmed, or a step may wait for the lease.
            let has_open_question = decision.pace > CheckUrgency::Watching || decision.unsettled;
            let is_repairing = !decision.start.is_empty() || self.tracker.is_repairing();
            if !has_open_question && !is_repairing {
                let reporting = self.count_reporting();
                return Summary { open: decision.plans, repaired, reporting, blind: decision.blind };
            }

            tokio::time::sleep(self.time_to_next_round(decision.pace).min(MAX_ONE_PASS_SLEEP)).await;
        }
    }

    /// How many nodes gave a report in the last round, and how many should have.
    fn count_reporting(&self) -> (usize, usize) {
        let published = self.shared.published.read();
        let members = published.nodes.saturating_sub(published.non_members.len());
        (published.nodes_reporting, members.max(published.nodes_reporting))
    }

    fn time_to_next_round(&self, pace: CheckUrgency) -> Duration {
        self.timing().look_interval(pace)
    }

    fn timing(&self) -> Timing {
        Timing { interval: self.options.interval }
    }

    /// Runs one round: observe, decide, write the audit, and act.
    pub async fn round(&mut self) -> Decision {
        let tracer = otlp::Export::installed().tracer();
        match tracer.begin("recovery.round", otlp::SpanKind::Internal) {
            None => self.run_round().await,
            Some(span) => otlp::context::within(&span, self.run_round()).await,
        }
    }

    /// Observes the cluster, and at the same time checks in at the nodes that answered the last check-in.
    async fn observe_and_check_in(&mut self) -> (Observation, Vec<CheckInAnswer>) {
        let check_in = self.shared.published.read().next_check_in();
        // The detectors get this daemon's own facts in the same form as another daemon's, with an age of 0 ms. The facts
        // have no last words of nodes, because the observation collects those anew.
        let own_facts = self.facts(&self.shared.published.read(), &[]);
        let this_daemon = HeardDaemon::new(check_in.id.clone(), 0, own_facts);
        let silent = self.nodes_silent_at_last_check_in();

        // During a pause, the daemon keeps its estimate of the nodes' time, so that a jump of their clocks can't end the
        // pause early.
        let history = self.audit.history();
        self.observer.clock_skew.is_pinned =
            history.brake.is_some() || history.paused_nodes().next().is_some();

        tokio::join!(
            self.observer.look(&self.clock, this_daemon, !silent.is_empty()),
            self.relay.check_in_everywhere(&check_in, &silent)
        )
    }

    fn nodes_silent_at_last_check_in(&self) -> Vec<String> {
        let published = self.shared.published.read();
        let unanswered = published.answers.iter().filter(|(_, answer)| answer.is_none());
        unanswered.map(|(node, _)| node.clone()).collect()
    }

    /// The work of [`Driver::round`], without its trace span.
    async fn run_round(&mut self) -> Decision {
        let began = self.clock.now();
        while let Some(ended) = self.running.try_join_next() {
            self.record_step_result(ended);
        }

        // Observe.
        let looked_for = self.shared.signals.lock().reason_to_look(std::time::Instant::now());
        let (observation, answers) = self.observe_and_check_in().await;
        self.watch_exits(&observation);
        self.crashes.add_round(&observation);
        self.follow_drill(&observation.cluster);

        // Write the orders that operators gave to other daemons to the audit first, so that the decision obeys them.
        let orders_written =
            self.adopt_holds(&observation, &answers).await.and_then(|()| self.serve_retries());

        // Decide.
        let generation = self.audit.history().generation.max(self.shared.published.read().generation) + 1;
        let (mut decision, report) = self.decide(&observation, generation);
        self.publish_deferral();
        self.credit_awaited_alert(&mut decision.records);
        self.triggers.assign(&mut decision, self.audit.history(), &looked_for);
        let has_new_incident_id = self.shared.published.read().lacks_an_id_of(&decision.plans);

        // Write the audit. If either write of this round has failed, the daemon is halted.
        let decision_written = self.write_all(&decision.records);
        let audit_error = decision_written.and(orders_written).err().map(|e| e.to_string());
        self.halt_or_resume(audit_error.as_deref(), &mut decision);

        // Publish. The other observers should learn a new incident's id at once, so that all use the same one.
        self.publish(&observation, &decision, report, generation, audit_error);
        if has_new_incident_id {
            self.shared.check_in_now.notify_waiters();
        }
        let is_halted = self.shared.published.read().halted.is_some();

        // Act.
        self.carry_out(&decision.start, &observation);
        decision.unsettled |= self.follow_members(&observation);

        self.write_alert_records();
        self.record_round_metrics(began, &decision, is_halted);
        decision
    }

    /// Has the tracker plan this round's steps, and the ledger group the plans into incidents. It also tells the lease
    /// keeper whether those steps need the lease. It writes nothing to the audit.
    fn decide(&mut self, observation: &Observation, generation: u64) -> (Decision, Report) {
        let timing = self.timing();
        let round = Round {
            observation,
            policy: &self.policy,
            history: self.audit.history(),
            at: self.clock.now(),
            generation,
            max_evidence_age_ms: timing.max_evidence_age_ms(),
            round_gap_ms: timing.round_gap_ms(),
            proven_gap_ms: timing.proven_gap_ms(),
            dry_run: self.options.dry_run,
            lease: self.lease.as_ref().map_or(Lease::Asked, LeaseKeeper::lease),
        };
        let mut decision = self.tracker.round(&round, &mut || ulid::Ulid::generate().to_string());

        if let Some(lease) = &self.lease {
            let leader_address = observation.cluster.acting_leader().map(|(node, _)| node.address.clone());
            lease.want(decision.wants_lease(), leader_address);
        }

        self.shared.published.read().add_retry_commands(&mut decision.plans);
        let restored = std::mem::take(&mut self.shared.published.write().restored_alerts);
        reporting::restore(&mut self.ledger, &restored, observation.cluster.at);
        let report = reporting::report(&mut self.ledger, &round, &mut decision);
        self.incident_log.update(report.alerts.iter().filter_map(|alert| alert.standing()));
        (decision, report)
    }

    /// Halts the daemon if this round could not write the audit, and otherwise ends any halt.
    ///
    /// No step may begin before its intent is in the audit, so a halt removes this round's steps from `decision`.
    fn halt_or_resume(&mut self, audit_error: Option<&str>, decision: &mut Decision) {
        let message =
            audit_error.map(|why| format!("the audit can't be written: nothing is repaired: {why}"));
        Reason::RepairHalted.about("").set(message, "Free space in `recovery_dir`, or make it writable.");
        if audit_error.is_none() {
            return;
        }

        for plan in decision.start.drain(..) {
            self.tracker.drop_repair(&plan.id);
        }
    }

    fn record_round_metrics(&self, began: jiff::Timestamp, decision: &Decision, is_halted: bool) {
        let took = self.clock.now().duration_since(began).unsigned_abs();
        // A node that was just stopped on purpose is no fault.
        let faults = decision.plans.iter().filter(|plan| plan.gate != Some(Gate::Stopped));
        let kinds: Vec<_> = faults.map(|plan| plan.kind).collect();
        self.shared.metrics.round_ended(took, &kinds, is_halted);
    }

    /// Publishes what a round saw and decided. `halted` is why the audit can't be written.
    fn publish(
        &self,
        observation: &Observation,
        decision: &Decision,
        Report { verdict, service, mut alerts, taken_over, present }: Report,
        generation: u64,
        halted: Option<String>,
    ) {
        let history = self.audit.history();
        let why_halted =
            halted.as_ref().map(|why| format!("nothing is repaired while the audit can't be written: {why}"));
        alerts.extend(self.shared.published.write().halt.update(why_halted, self.clock.now()));
        // If an alert already reports that this host's disk is full or failing, the halt needs no alert of its own.
        sender::leave_halt_to_disk(&mut alerts, |node| self.actuators.shares_disk_with(node));
        // If no node answers, the daemons can't hear each other, so each one alerts about its own host.
        if observation.reports().next().is_none() {
            sender::keep_to_own_host(&mut alerts, &self.actuators.startable_nodes());
        }

        let mut published = self.shared.published.write();
        published.alerts = Some(alerts);
        published.verdict = Some(verdict);
        published.halted = halted;
        published.taken_over = taken_over;
        published.present = present;
        published.show_plans(&decision.plans, history, observation.at_ms);
        published.facts = self.facts(&published, &observation.cluster.own_last_words);
        published.show_state(self.own_state(), history, observation);
        published.non_members.clone_from(&history.non_members);
        published.service = service;
        published.last_round_at = Some(self.clock.now());
        published.is_stalled = false;
        published.generation = generation;
        published.show_nodes(observation);
        published.unwatched = self.observer.members.unguarded(&observation.cluster).cloned().collect();
        published.blind = decision.blind;
    }

    /// Updates the list of members. If the list has a member that this round did not ask for a report, it wakes the loop
    /// for another round, and returns true.
    fn follow_members(&mut self, observation: &Observation) -> bool {
        let Some(cluster_id) = &self.audit.history().cluster_id else { return false };
        let has_unasked_member = self.observer.members.update_from_round(&observation.cluster, cluster_id);
        if has_unasked_member {
            self.shared.wake.notify_one();
        }
        if !self.options.dry_run {
            self.observer.members.save();
        }
        has_unasked_member
    }

    /// What this daemon tells the other daemons about itself.
    fn own_state(&self) -> DaemonState {
        DaemonState {
            guards: self.actuators.startable_nodes(),
            token_expires_at: self.observer.token_expires_at(),
            limits: self.changed_limits.clone(),
            ..DaemonState::default()
        }
    }

    /// Arranges for the exit of a node's process to wake the loop.
    ///
    /// If a node runs on another host, its pid belongs to an unrelated process here, or to none. Watching that pid
    /// costs one needless round at most.
    fn watch_exits(&mut self, observation: &Observation) {
        let Some(exits) = &mut self.exits else { return };
        for (node, report) in observation.reports().filter(|(node, _)| observation.nodes[*node].startable) {
            let pid = report.status.pid;
            if exits.get(node).is_none_or(|(known, _)| *known != pid) {
                let watcher = tokio::spawn(check_ins::wake_on_exit(pid, self.shared.clone())).abort_handle();
                if let Some((_, old_watcher)) = exits.insert(node.clone(), (pid, watcher)) {
                    old_watcher.abort();
                }
            }
        }
    }

    /// Adopts the holds (pauses and take-overs) that operators gave to other daemons. The nodes relay holds in their
    /// check-in answers and their reports. For a silent node on this host, the holds are read from the node's disk.
    async fn adopt_holds(
        &mut self,
        observation: &Observation,
        answers: &[CheckInAnswer],
    ) -> Result<(), RecoveryError> {
        // From this round's check-ins, and from the last answers that the check-in tasks have published.
        let of_answer = |answer: &CheckInAnswer| Relayed {
            holds: answer.holds(),
            pauses: answer.pauses.clone().unwrap_or_default(),
        };
        let mut relayed: Vec<Relayed> = answers.iter().map(of_answer).collect();
        relayed.extend(self.shared.published.read().answers.values().flatten().map(of_answer));

        // From the reports, which give each daemon's pause as a text. That text could overtake its records, so it is
        // used only if no node relays records.
        if answers.iter().all(|answer| answer.pauses.is_none()) {
            let reported = observation.cluster.daemons().into_iter().map(|(daemon, _)| daemon.pause.clone());
            relayed.extend(reported.map(|pause| Relayed::from(Holds { pause, ..Holds::default() })));
        }

        // From the disks of silent nodes.
        for node in observation.nodes.keys().filter(|node| observation.report_of(node).is_none()) {
            relayed.extend(self.actuators.stored_holds(node).await);
        }

        let mut newest = Relayed::default();
        for orders in relayed {
            newest.merge(orders, self.clock.now_ms());
        }
        self.write_all(&holds::adopt(self.audit.history(), &newest, self.clock.now()))
    }

    /// Begins the steps of all plans at once. That is safe because they concern different nodes. It is necessary
    /// because after a power loss no node becomes ready without the others.
    fn carry_out(&mut self, plans: &[Plan], observation: &Observation) {
        for plan in plans {
            let Some(step) = plan.step().cloned() else { continue };

            // A step may copy data only from a healthy voter that the incident and the step don't name, and whose data
            // is not suspected to differ from the majority's.
            let mut trusted = observation.healthy_voters();
            trusted.retain(|node| {
                !plan.incident.nodes.contains(node) && *node != step.node && !self.tracker.is_disputed(node)
            });
            let sources = Executor::sources(&trusted, &observation.cluster, self.nodes_use_tls);

            let authority = Authority {
                epoch: self.lease.as_ref().and_then(|lease| lease.lease().epoch()),
                cluster_id: self.audit.history().cluster_id.clone(),
                why: format!("recovery daemon: {} ({})", plan.incident.kind, plan.id),
                called_off: self.called_off.clone(),
            };

            let mut span = self.traces.step(&plan.id, &step);
            let incident = self.audit.history().incident_of(&plan.id).cloned();
            let executor = self.executor.clone();
            let plan = plan.clone();
            let cluster = observation.cluster.clone();
            self.running.spawn(async move {
                let scope = IncidentScope::new(incident.as_ref().unwrap_or(&plan.id), span.as_ref());
                let result = scope.run(executor.carry_out(&step, &authority, &sources, &cluster)).await;
                if let (Some(span), Err(error)) = (&mut span, &result) {
                    span.fail(error.to_string());
                }
                StepResult { plan, step, result }
            });
        }
    }

    /// Passes the result of a step to the tracker, and writes it to the audit.
    fn record_step_result(&mut self, ended: Result<StepResult, tokio::task::JoinError>) {
        let Ok(StepResult { plan, step, result }) = ended else { return };
        if step.action == Action::StartProcess && result.is_ok() {
            self.crashes.note_restart(&step.node);
        }

        if let Some(record) = self.tracker.handle_step_result(&plan, &step, result, self.clock.now())
            && let Err(e) = self.write_all(&[record])
        {
            program::passing!(error, error = %e, "an outcome can't be written yet");
        }
    }

    /// Waits up to `FINISH_LIMIT` for the running steps before the daemon ends. Work that a node has accepted
    /// continues without the daemon.
    async fn finish(&mut self) {
        let deadline = tokio::time::Instant::now() + FINISH_LIMIT;
        while let Ok(Some(ended)) = tokio::time::timeout_at(deadline, self.running.join_next()).await {
            self.record_step_result(ended);
        }
    }

    /// Writes the records in order, and stops at the first failure. The tracker keeps unwritten outcomes for the next
    /// round.
    fn write_all(&mut self, records: &[Record]) -> Result<(), RecoveryError> {
        for (index, record) in records.iter().enumerate() {
            if let Err(e) = self.write(record.clone()) {
                self.tracker.keep_outcomes(&records[index..]);
                return Err(e);
            }
        }
        Ok(())
    }

    /// Writes, counts, logs and publishes one record.
    fn write(&mut self, mut record: Record) -> Result<(), RecoveryError> {
        record.incident =
            record.incident.take().or_else(|| self.audit.history().incident_of(&record.id).cloned());
        record.drill = record.drill.take().or_else(|| self.drill_of(&record));
        record.trace_id = self.traces.trace_id(&record, self.audit.history());

        self.audit.write(record.clone())?;
        self.shared.metrics.count_record(&record);
        self.note_drill_repair(&record);
        self.triggers.note_record(&record);
        self.traces.log(&record, || log(&record));
        self.traces.add_record(&record, self.audit.history());

        let mut published = self.shared.published.write();
        published.brake = self.audit.history().brake.clone();
        published.maintenance = self.audit.history().maintenance;
        if record.changes_orders() {
            self.shared.metrics.show_node_pauses(self.relay.nodes.borrow().keys(), self.audit.history());
            published.show_orders(self.audit.history());
            self.shared.check_in_now.notify_waiters();
        }

        // A take-over, maintenance or a pause also calls off the steps that have already begun. Later steps get the new
        // token that `take` leaves behind.
        let is_taken_over = record.take_over.as_ref().is_some_and(|new| new.state == TakeOverState::Held);
        if is_taken_over || record.maintenance == Some(true) || published.brake.is_some() {
            std::mem::take(&mut self.called_off).cancel();
        }

        if published.records.len() >= MAX_PUBLISHED {
            published.records.pop_front();
        }
        published.records.push_back(record);
        Ok(())
    }

    fn event_record(&self, event: Event, detail: String) -> Record {
        Record::of_event(self.clock.now(), DAEMON, self.shared.published.read().generation, event, detail)
    }

    /// Reads the config again, and applies only its policy. An invalid config changes nothing.
    pub async fn reload(&mut self) {
        let path = self.options.config_path.clone();
        let read = tokio::task::spawn_blocking(move || LoadedConfig::read(&path)).await;
        let read = read.map_err(|e| e.to_string()).and_then(|read| read.map_err(|e| e.to_string()));

        self.shared.published.write().config_fault = read.as_ref().err().cloned();
        self.shared.metrics.show_start_blocked(read.is_err());
        let message = read.as_ref().err().map(|why| format!("the changed config can't be used: {why}"));
        Reason::ConfigRefused
            .about("")
            .set(message, "Correct the file and send SIGHUP, or the next start fails.");

        let detail = match read {
            Ok(LoadedConfig { policy, fixed, .. }) => {
                let policy_change =
                    if policy == self.policy { "the policy is unchanged" } else { "the new policy applies" };
                self.shared.published.write().policy = Some(policy.clone());
                self.policy = policy;

                let keys: BTreeSet<&str> =
                    fixed.keys().chain(self.fixed.keys()).map(String::as_str).collect();
                let changed = keys.into_iter().filter(|key| fixed.get(*key) != self.fixed.get(*key));
                let waiting = Vec::from_iter(changed).join(", ");
                if waiting.is_empty() {
                    format!("reloaded the config: {policy_change}")
                } else {
                    format!("reloaded the config: {policy_change}; these keys need a restart: {waiting}")
                }
            }
            Err(e) => format!("refused, the last good policy stays: {e}"),
        };

        let record = self.event_record(Event::ConfigReload, detail);
        if let Err(e) = self.write(record) {
            program::passing!(error, error = %e, "the audit can't be written");
        }
    }
}

/// Logs a record. A call for an operator or a failure is an error, a step or an order is a warning, and the rest is
/// information.
fn log(record: &Record) {
    let kind = record.kind.map_or("-", |kind| kind.as_str());
    let nodes = record.nodes.join(",");
    let id = &record.id;
    let detail = &record.detail;
    let generation = record.generation;

    match (record.phase, record.outcome) {
        (Phase::NeedsPerson, _) | (_, Some(Outcome::Failed)) => {
            program::passing!(error, %id, kind, %nodes, generation, phase = ?record.phase, evidence = ?record.evidence, "{detail}");
        }
        (Phase::Intent | Phase::Taken | Phase::Outcome | Phase::Brake | Phase::Config, _) => {
            program::passing!(warn, %id, kind, %nodes, generation, phase = ?record.phase, outcome = ?record.outcome, paused = record.on, "{detail}");
        }
        _ => tracing::info!(%id, kind, %nodes, generation, phase = ?record.phase, "{detail}"),
    }
}
