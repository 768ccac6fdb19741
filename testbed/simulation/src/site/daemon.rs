//! A recovery daemon: the real detection, tracker, ladder and gates, in a process that looks, decides and gives orders.
//!
//! What is lost with the process and what is not is as in the program: the audit stays, all else follows from it.

use super::judge::{Glimpse, JudgedStep};
use super::omissions::Omission;
use super::operator::config;
use super::orders::Order;
use super::relay::CHECK_IN_STEPS;
use super::report::address;
use super::witness::ProbeStreaks;
use super::{Focus, STEP_MS, name, place_of, time};
use crate::clients::SITE_TAGS;
use crate::random::Random;
use crate::world::World;
use api::holds::Holds;
use api::witness::DaemonState;
use coordinator_core::command::{Command, Reply};
use coordinator_core::fence::LEASE;
use recovery::RecoveryError;
use recovery::act::lease::{REQUEST_LIMIT, RETRY, Requests, TTL};
use recovery::audit::incident_history::IncidentHistory;
use recovery::audit::record::{Phase, Record};
use recovery::decide::plan::Plan;
use recovery::decide::policy::Policy;
use recovery::decide::step::{Action, Gate, Step};
use recovery::decide::timing::Timing;
use recovery::decide::{Decision, Round, Tracker};
use recovery::observe::incidents::{detector, split_off_notices};
use recovery::observe::observation::{HostView, NodeView, Observation, ProcessState, Route};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use triage::observer::{Detector, Input};
use triage::{FaultKind, NodeReport, ScrapeFailure};

/// Steps after which an unanswered question to a node is given up.
pub const ANSWER_STEPS: u64 = 10;
/// Steps after which an unanswered order is.
const ORDER_STEPS: u64 = 3_100;
/// An order that is under way for longer is late.
const LATE_STEPS: u64 = 100;
/// Steps between two of the same steps that a gate denied and an omission takes.
const RASH_STEPS: u64 = 100;

/// A step that was taken.
#[derive(Debug)]
pub struct ExecutedStep {
    pub at: u64,
    pub fault: String,
    pub kind: FaultKind,
    pub action: Action,
    pub patient: usize,
}

#[derive(Debug)]
pub struct Daemon {
    /// The places whose processes are on its host.
    pub local: Vec<usize>,
    /// The place that its config calls a spare.
    spare: Option<usize>,
    pub interval: Duration,
    /// Its config allows it to start processes, and nothing else.
    is_strict: bool,
    /// The rules of its last valid config.
    pub rules: Policy,
    pub config_is_valid: bool,
    pub dry_run: bool,
    /// Places to which its way is cut.
    pub deaf: BTreeSet<usize>,
    /// What the nodes have relayed to this process.
    pub relayed: Holds,
    /// The holds that reached it, directly or by relay, whether or not it adopted them.
    pub told: Holds,
    pub acknowledged: BTreeSet<String>,
    pub backups: Vec<(u64, usize)>,
    pub taken: Vec<ExecutedStep>,
    audit: Vec<Record>,
    /// The disk takes no record until then.
    pub full_until: u64,
    pub stalled_until: u64,
    /// Alerts that it has not looked for yet.
    pub alerts: u64,
    back_at: u64,
    boot: u64,
    mind: Option<VolatileState>,
    ids: u64,
    pub omission: Omission,
}

/// What dies with the process.
#[derive(Debug)]
struct VolatileState {
    policy: Policy,
    history: IncidentHistory,
    tracker: Tracker,
    detector: Detector,
    probes: ProbeStreaks,
    /// The incidents that its check-ins carry.
    state: DaemonState,
    lease: Requests,
    wants_lease: bool,
    lease_call: Option<LeaseCall>,
    next_lease_call: u64,
    look: Option<Look>,
    /// A look that is complete, and how the nodes really were.
    seen: Option<(Observation, Vec<Glimpse>)>,
    next_look: u64,
    /// Orders whose end is awaited, and since when.
    orders: BTreeMap<u64, (Plan, Step, u64)>,
    answers: Vec<(u64, Result<String, RecoveryError>)>,
    generation: u64,
    /// What gates refused already, and when an omission last ignored that.
    refused: BTreeMap<(String, Gate), u64>,
}

#[derive(Debug)]
struct LeaseCall {
    tag: u64,
    asked_at: u64,
}

#[derive(Debug)]
struct Look {
    /// Whom to ask, and when.
    due: Vec<(u64, usize)>,
    answers: BTreeMap<usize, (NodeReport, Glimpse)>,
    /// A silent node is waited for until then.
    until: u64,
}

impl Daemon {
    /// What it tells the nodes in a check-in at the step `now`.
    pub fn state(&self, now: u64) -> DaemonState {
        let Some(mind) = &self.mind else { return DaemonState::default() };
        DaemonState {
            guards: self.local.iter().copied().map(name).collect(),
            moved_leadership_ms: mind
                .history
                .moved_leadership_ms
                .map(|at_ms| unix_ms(now).saturating_sub(at_ms)),
            ..mind.state.clone()
        }
    }

    /// One daemon on the host of all nodes, a second one that only looks, two that share the hosts, or one on each.
    pub fn draw(size: usize, spare: Option<usize>, omission: Omission, random: &mut Random) -> Vec<Daemon> {
        let all: Vec<usize> = (0..size).collect();
        let seconds = if random.chance(250) { 3 } else { 1 };
        let is_strict = random.chance(250);
        let new = |local: &[usize], dry_run| Daemon {
            local: local.to_vec(),
            spare,
            interval: Duration::from_secs(seconds),
            is_strict,
            rules: config(true, is_strict, spare).unwrap_or_else(|why| panic!("the config is valid: {why}")),
            config_is_valid: true,
            dry_run,
            deaf: BTreeSet::new(),
            relayed: Holds::default(),
            told: Holds::default(),
            acknowledged: BTreeSet::new(),
            backups: Vec::new(),
            taken: Vec::new(),
            audit: Vec::new(),
            full_until: 0,
            stalled_until: 0,
            alerts: 0,
            back_at: 0,
            boot: 0,
            mind: None,
            ids: 0,
            omission,
        };
        match random.below(6) {
            0 | 1 => vec![new(&all, false)],
            2 => vec![new(&all, false), new(&all, true)],
            3 => vec![new(&all[..size / 2], false), new(&all[size / 2..], false)],
            _ => all.chunks(1).map(|own| new(own, false)).collect(),
        }
    }

    /// What the running process remembers.
    pub fn history(&self) -> Option<&IncidentHistory> {
        self.mind.as_ref().map(|mind| &mind.history)
    }

    pub fn is_process(&self, boot: u64) -> bool {
        self.mind.is_some() && self.boot == boot
    }

    /// The process ends, whatever it was doing, and its service manager starts it again.
    pub fn end(&mut self, back_at: u64) {
        (self.mind, self.back_at, self.relayed) = (None, back_at, Holds::default());
    }

    fn begin(&mut self, now: u64) {
        let mut history = IncidentHistory::default();
        if self.omission != Omission::Memory {
            self.audit.iter().for_each(|record| history.apply(record));
        }
        self.boot += 1;
        self.mind = Some(VolatileState {
            policy: self.rules.clone(),
            tracker: Tracker::restore(&history),
            generation: history.generation,
            history,
            detector: detector(Default::default()),
            probes: ProbeStreaks::default(),
            state: DaemonState::default(),
            lease: Requests::default(),
            wants_lease: false,
            lease_call: None,
            next_lease_call: 0,
            look: None,
            seen: None,
            next_look: now,
            orders: BTreeMap::new(),
            answers: Vec::new(),
            refused: BTreeMap::new(),
        });
        self.read_config(self.config_is_valid);
    }

    /// Reads its config, as at SIGHUP: one with a fault changes nothing.
    pub fn read_config(&mut self, valid: bool) {
        self.config_is_valid = valid;
        let Some(mind) = &mut self.mind else { return };
        match config(valid, self.is_strict, self.spare) {
            Ok(rules) => (mind.policy, self.rules) = (rules.clone(), rules),
            Err(_) if self.omission == Omission::Policy => mind.policy = super::operator::everything(),
            Err(_) => {}
        }
        mind.policy.backup &= self.omission != Omission::Backup;
    }

    /// An order came to an end; only the process that gave it listens.
    pub fn hear(&mut self, boot: u64, number: u64, answer: Result<String, RecoveryError>) {
        if let Some(mind) = self.mind.as_mut().filter(|_| self.boot == boot) {
            mind.answers.push((number, answer));
        }
    }

    /// True while a fault of this node is open of which an operator knows.
    pub fn has_alerted(&self, node: &str) -> bool {
        let is_about = |nodes: &[String]| nodes.is_empty() || nodes.iter().any(|named| named == node);
        self.mind
            .iter()
            .flat_map(|mind| mind.history.open.values())
            .any(|open| is_about(&open.nodes) && (open.asks.is_some() || open.acknowledged))
    }

    /// The open incidents that an operator may take over. None would accept a stray in place of the cluster.
    pub fn open_faults(&self) -> Vec<String> {
        let open = self.mind.iter().flat_map(|mind| &mind.history.open);
        open.filter(|(_, open)| open.cause != Some(triage::Cause::ClusterReplaced))
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// Writes them in order, up to the first that the disk does not take; false if there is one.
    pub fn write_all(&mut self, records: &[Record], now: u64) -> bool {
        let Some(at) = records.iter().position(|record| !self.write(record.clone(), now)) else {
            return true;
        };
        self.mind.iter_mut().for_each(|mind| mind.tracker.keep_outcomes(&records[at..]));
        false
    }

    /// The rule that it breaks, if a safeguard is missing.
    pub fn breaks(&self) -> Option<u8> {
        (self.omission != Omission::None).then(|| self.omission.rule())
    }

    /// Writes something down; false if the disk took it not.
    pub fn write(&mut self, record: Record, now: u64) -> bool {
        let Some(mind) = self.mind.as_mut().filter(|_| self.full_until <= now) else { return false };
        mind.history.apply(&record);
        self.audit.push(record);
        true
    }
}

impl World {
    pub fn step_daemons(&mut self) {
        let mut daemons = std::mem::take(&mut self.site.daemons);
        for (number, daemon) in daemons.iter_mut().enumerate() {
            self.step_daemon(number, daemon);
        }
        self.site.daemons = daemons;
    }

    fn step_daemon(&mut self, number: usize, daemon: &mut Daemon) {
        let now = self.now;
        if daemon.stalled_until > now {
            return;
        }
        if daemon.mind.is_none() && daemon.back_at <= now && daemon.config_is_valid {
            daemon.begin(now);
        }
        let Some(mut mind) = daemon.mind.take() else { return };
        if daemon.alerts > 0 && mind.look.is_none() && mind.seen.is_none() {
            (daemon.alerts, mind.next_look) = (daemon.alerts - 1, now);
        }
        self.mind_lease(number, &mut mind);
        self.look(daemon, &mut mind);
        let seen = mind.seen.take();
        daemon.mind = Some(mind);
        if seen.is_some() || (now + number as u64).is_multiple_of(CHECK_IN_STEPS) {
            self.check_in(number, daemon);
        }
        if let Some((look, glimpses)) = seen {
            // Between a look and what follows from it the process may get no time.
            if !self.healed && self.random.chance(10) {
                daemon.stalled_until = now + 10 + self.random.below(800);
                daemon.mind.iter_mut().for_each(|mind| mind.seen = Some((look.clone(), glimpses.clone())));
                return;
            }
            self.act(number, daemon, &look, &glimpses);
        }
    }

    /// Asks for the lease while it is wanted, and gives it back.
    fn mind_lease(&mut self, number: usize, mind: &mut VolatileState) {
        let (now, steps) = (self.now, |limit: Duration| limit.as_millis() as u64 / STEP_MS);
        let holder = format!("recovery-{number}");
        let ask = |ttl: Duration| Command::NamedLease {
            name: LEASE.into(),
            holder: holder.clone(),
            ttl_ms: ttl.as_millis() as u64,
        };
        if let Some(call) = &mind.lease_call {
            let pause = match self.site.replies.remove(&call.tag) {
                Some(Reply::Lease { epoch }) => {
                    mind.lease.granted(epoch, call.asked_at * STEP_MS);
                    TTL / 3
                }
                None if now < call.asked_at + steps(REQUEST_LIMIT) => return,
                reply => {
                    mind.lease.failed(reply.map(|_| api::ErrorCode::LeaseHeld));
                    RETRY
                }
            };
            (mind.lease_call, mind.next_lease_call) = (None, now + steps(pause));
        }
        if !mind.wants_lease {
            if std::mem::take(&mut mind.lease).lease(now * STEP_MS).epoch().is_some() {
                let tag = SITE_TAGS + self.site.number();
                self.submit(ask(Duration::ZERO), tag);
            }
        } else if mind.next_lease_call <= now {
            let tag = SITE_TAGS + self.site.number();
            self.submit(ask(TTL), tag);
            mind.lease_call = Some(LeaseCall { tag, asked_at: now });
        }
    }

    /// Continues a look, or starts one.
    fn look(&mut self, daemon: &Daemon, mind: &mut VolatileState) {
        let now = self.now;
        if mind.seen.is_some() || (mind.look.is_none() && now < mind.next_look) {
            return;
        }
        let due = || (0..self.nodes.len()).map(|at| (now + 1 + (at as u64 & 1), at)).collect();
        let new = || Look { due: due(), answers: BTreeMap::new(), until: now };
        let mut look = mind.look.take().unwrap_or_else(new);
        for (_, at) in look.due.extract_if(.., |(when, _)| *when <= now) {
            let outcome = self.answer(at, !daemon.deaf.contains(&at));
            if matches!(outcome, Err(ScrapeFailure::TimedOut { .. })) {
                look.until = now + ANSWER_STEPS;
            }
            let glimpse = self.glimpse(at, outcome.is_ok());
            let report = NodeReport {
                witness: outcome.as_ref().ok().map(|report| self.witness(at, report)),
                access: None,
                stated: None,
                facts: Some(Default::default()),
                goodbye: None,
                expected: Some(name(at)),
                probe: Some(mind.probes.record(at, self.failing_phase(&outcome), now)),
                address: address(at),
                at: time(now),
                took_ms: 1.0,
                outcome,
                service: Some(self.service(at)),
            };
            look.answers.insert(at, (report, glimpse));
        }
        if !look.due.is_empty() || look.until > now {
            mind.look = Some(look);
            return;
        }
        let (answers, mut glimpses): (Vec<NodeReport>, Vec<Glimpse>) = look.answers.into_values().unzip();
        let input = Input { at: time(now), reports: answers, ..Input::default() };
        let (snapshot, findings) = mind.detector.detect(&input);
        let (findings, notices) = split_off_notices(findings);
        let mut nodes = BTreeMap::new();
        for (at, answer) in input.reports.into_iter().enumerate() {
            let goodbye = snapshot.nodes.get(at).and_then(|node| node.stopped_at);
            let is_local = daemon.local.contains(&at);
            let process = match &answer.outcome {
                Ok(_) => ProcessState::NotAsked,
                Err(_) if is_local => {
                    // The host is asked last, and what it says is newer than the silence of the node.
                    glimpses[at] = self.glimpse(at, false);
                    self.probe(at)
                }
                Err(_) => goodbye.map_or(ProcessState::NoActuator, |at| ProcessState::Stopped {
                    at_ms: u64::try_from(at.as_millisecond()).ok(),
                    proof: Vec::new(),
                }),
            };
            nodes.insert(
                name(at),
                NodeView { report: answer.outcome.map(Box::new), process, startable: is_local },
            );
        }
        let direct = HostView { route: Route::Direct, watchdog: None };
        let look = Observation {
            at_ms: unix_ms(now),
            hosts: nodes.keys().map(|node| (node.clone(), direct)).collect(),
            clock_skew: jiff::SignedDuration::ZERO,
            nodes,
            findings,
            cluster: snapshot.into(),
            notices,
            limits: mind.detector.limits.clone(),
            monitor: None,
        };
        mind.seen = Some((look, glimpses));
    }

    /// One round of the daemon: decide, write down, order.
    fn act(&mut self, number: usize, daemon: &mut Daemon, look: &Observation, seen: &[Glimpse]) {
        let (now, at) = (self.now, time(self.now));
        self.take_answers(daemon);
        self.adopt_holds(daemon);
        let (omission, dry_run, timing) =
            (daemon.omission, daemon.dry_run, Timing { interval: daemon.interval });
        let Some(mind) = &mut daemon.mind else { return };
        mind.generation = mind.generation.max(mind.history.generation) + 1;
        let lease = mind.lease.lease(now * STEP_MS);
        let forever = omission == Omission::Freshness;
        let round = Round {
            observation: look,
            policy: &mind.policy,
            history: &mind.history,
            at,
            generation: mind.generation,
            max_evidence_age_ms: if forever { u64::MAX / 2 } else { timing.max_evidence_age_ms() },
            round_gap_ms: timing.round_gap_ms(),
            proven_gap_ms: timing.proven_gap_ms(),
            dry_run,
            lease,
        };
        let ids = &mut daemon.ids;
        let decision = mind.tracker.round(&round, &mut || {
            *ids += 1;
            format!("f{number}-{ids:06}")
        });
        mind.state = recovery::status::incidents_to_share(&decision.plans, &mind.history);
        mind.wants_lease = decision.wants_lease() && !dry_run;
        mind.next_look = now + (timing.look_interval(decision.pace).as_millis() as u64 / STEP_MS).max(1);
        let epoch = lease.epoch();
        for record in &decision.records {
            self.site.tally.alerts += u64::from(record.phase == Phase::NeedsPerson);
            self.trace.tell(now, || {
                let kind = record.kind.map_or("", FaultKind::as_str);
                format!("daemon {number}: {:?} {kind} {:?}: {}", record.phase, record.nodes, record.detail)
            });
        }
        if daemon.write_all(&decision.records, now) {
            for plan in &decision.start {
                self.order(number, daemon, plan, seen, epoch);
            }
        } else if let Some(mind) = &mut daemon.mind {
            decision.start.iter().for_each(|plan| mind.tracker.drop_repair(&plan.id));
        }
        self.mind_refusals(number, daemon, &decision, seen, epoch);
    }

    fn take_answers(&mut self, daemon: &mut Daemon) {
        let (now, at) = (self.now, time(self.now));
        let Some(mind) = &mut daemon.mind else { return };
        let late = |since: u64| now > since + ORDER_STEPS;
        let given_up = mind.orders.iter().filter(|(_, (.., since))| late(*since)).map(|(number, _)| *number);
        let given_up: Vec<u64> = given_up.collect();
        mind.answers.extend(given_up.into_iter().map(|number| (number, Ok("no answer".to_owned()))));
        let mut records = Vec::new();
        for (number, answer) in std::mem::take(&mut mind.answers) {
            if let Some((plan, step, _)) = mind.orders.remove(&number) {
                records.extend(mind.tracker.handle_step_result(&plan, &step, answer, at));
            }
        }
        daemon.write_all(&records, now);
    }

    /// Issues an order, if it breaks no rule.
    fn order(
        &mut self,
        number: usize,
        daemon: &mut Daemon,
        plan: &Plan,
        seen: &[Glimpse],
        epoch: Option<u64>,
    ) {
        let (Some(step), Some(patient)) = (plan.step(), place_of(plan.patient())) else { return };
        let mut order = self.new_order(number, daemon, (&plan.id, plan.incident.kind), step, patient, epoch);
        // The sender of a late order stalls until its lease has expired, and has a new one when the order arrives.
        if self.site.focus == Focus::Losses && order.arrives > self.now + LATE_STEPS {
            daemon.stalled_until = self.now + TTL.as_millis() as u64 / STEP_MS + 10;
            order.arrives = order.arrives.max(daemon.stalled_until + LATE_STEPS);
        }
        self.judge(&deed(daemon, &order, &plan.id, seen));
        *self.site.tally.steps.entry(step.action.as_str()).or_default() += 1;
        let taken = ExecutedStep {
            at: self.now,
            fault: plan.id.clone(),
            kind: order.kind,
            action: step.action,
            patient,
        };
        daemon.taken.push(taken);
        if let Some(mind) = &mut daemon.mind {
            mind.orders.insert(order.number, (plan.clone(), step.clone(), self.now));
        }
        self.site.orders.push(order);
    }

    fn new_order(
        &mut self,
        daemon: usize,
        from: &Daemon,
        (_, kind): (&str, FaultKind),
        step: &Step,
        patient: usize,
        epoch: Option<u64>,
    ) -> Order {
        let travels = !step.action.needs_actuator() && step.action != Action::Backup;
        let late = travels
            && !self.healed
            && self.random.chance(if self.site.focus == Focus::Losses { 500 } else { 50 });
        let delay = if late { self.random.below(300) } else { self.random.below(3) };
        let work = if step.action == Action::Backup { 10 } else { 0 };
        Order {
            number: self.site.number(),
            daemon,
            boot: from.boot,
            kind,
            step: step.clone(),
            place: place_of(&step.node).unwrap_or(patient),
            patient,
            epoch,
            arrives: self.now + 1 + delay + work,
            answer_is_lost: !self.healed && self.random.chance(50),
            half_done: false,
        }
    }

    /// Counts what gates refused, and does it anyway if that gate is omitted.
    fn mind_refusals(
        &mut self,
        number: usize,
        daemon: &mut Daemon,
        decision: &Decision,
        seen: &[Glimpse],
        epoch: Option<u64>,
    ) {
        let now = self.now;
        for view in &decision.plans {
            let Some(gate) = view.gate else { continue };
            let key = (view.id.clone(), gate);
            let last = daemon.mind.as_ref().and_then(|mind| mind.refused.get(&key)).copied();
            let ignored =
                daemon.omission.ignores(gate, view) && (gate != Gate::Confirmation || !view.steps.is_empty());
            if last.is_some_and(|at| !ignored || at + RASH_STEPS > now) {
                continue;
            }
            if last.is_none() {
                self.note_refusal(view, gate, daemon, seen, epoch);
            }
            if let Some(mind) = &mut daemon.mind {
                mind.refused.insert(key, now);
            }
            let Some(patient) = view.nodes.first().and_then(|node| place_of(node)).filter(|_| ignored) else {
                continue;
            };
            let rash = Step::new(super::judge::rash(view.kind), &name(patient));
            let step = view.steps.first().unwrap_or(&rash);
            let order = self.new_order(number, daemon, (&view.id, view.kind), step, patient, epoch);
            self.judge(&deed(daemon, &order, &view.id, seen));
            self.site.orders.push(order);
        }
    }
}

fn deed<'a>(daemon: &'a Daemon, order: &Order, fault: &'a str, seen: &'a [Glimpse]) -> JudgedStep<'a> {
    let (kind, action, patient, epoch) = (order.kind, order.step.action, order.patient, order.epoch);
    JudgedStep { daemon, fault, kind, action, patient, epoch, seen }
}

fn unix_ms(step: u64) -> u64 {
    u64::try_from(time(step).as_millisecond()).unwrap_or_default()
}
