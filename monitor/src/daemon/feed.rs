//! PURE. Merges the answers of all daemons, and chooses the daemon that gets an order.
//!
//! A daemon's *audit* is its log of what it saw and did. A record in it is either an *action*, which comes from a repair
//! or from an operator's order, or an *observation*, such as "node b has crashed". A record's `phase` says what happened,
//! and its `by` names the operator, if there was one. The API calls a pause of repairs a `brake`.
//!
//! Every daemon observes every fault of a node, but a timeline should show each fault once. So the merged audit has the
//! actions of all daemons, but the observations of only one daemon per fault. That *primary observer* is the daemon
//! that guards the node (can start its process), or another daemon while the guard is silent.
//!
//! A daemon *relays* some orders, such as a pause: it passes them on to the other daemons, through the nodes.

use super::Daemon;
use crate::directory::Contact;
use crate::incidents::availability::DAY;
use crate::incidents::{AlertingSetup, Coverage};
use jiff::{SignedDuration, Timestamp};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use triage::evidence::alerting::{AlertReceiver, MAX_NAME_CHARS};
use triage::evidence::cluster_view::HeardDaemon;
use triage::evidence::daemon_api::{AuditRecord, DaemonHealth, Plan};

/// How long an order may take to reach another daemon.
const RELAY_LIMIT: SignedDuration = SignedDuration::from_secs(10);

/// What one daemon said last.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reading {
    pub contact: Contact,
    /// The daemon's last answers. They are kept while it is silent, so that its records don't look new when it returns.
    pub answers: Option<Arc<Daemon>>,
    /// When the daemon last answered. If it never has, when it was first asked.
    pub at: Timestamp,
    /// Why the last request to the daemon failed; none if it succeeded.
    pub failure: Option<String>,
}

impl Reading {
    /// The daemon's answers, unless the daemon is silent.
    pub fn current_answers(&self) -> Option<&Daemon> {
        if self.failure.is_none() { self.answers.as_deref() } else { None }
    }

    pub fn health(&self) -> Option<&DaemonHealth> {
        self.current_answers()?.health.as_ref().ok()
    }

    fn plans(&self) -> impl Iterator<Item = &Plan> {
        self.current_answers().into_iter().flat_map(|daemon| daemon.plans.iter().flatten())
    }

    fn records(&self) -> impl Iterator<Item = &AuditRecord> {
        self.answers.iter().flat_map(|daemon| &daemon.records)
    }

    /// Whether the daemon could record an order and relay it: it has not halted, and it reaches a node.
    fn can_relay_orders(&self) -> bool {
        self.health().is_some_and(|health| health.halted.is_none() && health.nodes_reporting > 0)
    }
}

/// What all daemons said last.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditFeed {
    pub readings: Vec<Reading>,
    /// The merged answers; none while no daemon answers.
    pub joined: Option<Daemon>,
}

impl AuditFeed {
    pub fn new(readings: Vec<Reading>) -> Self {
        let any_answers = readings.iter().any(|reading| reading.current_answers().is_some());
        AuditFeed { joined: any_answers.then(|| merge(&readings)), readings }
    }

    /// If no daemon answers, the error of the first configured daemon. The silence of a daemon that was only discovered
    /// is not an error, because that daemon may be behind a firewall.
    pub fn error(&self) -> Option<String> {
        if self.joined.is_some() {
            return None;
        }
        let configured = self.readings.iter().find(|it| it.contact.is_configured)?;
        Some(format!("{}: {}", configured.contact.url, configured.failure.as_ref()?))
    }

    /// The facts in each daemon's last answer, with their age. They come straight from the daemon, so they are known
    /// even while no node answers.
    pub fn heard_daemons(&self, now: Timestamp) -> Vec<HeardDaemon> {
        let heard = |reading: &Reading| {
            let health = reading.answers.as_ref()?.health.as_ref().ok()?;
            let age_ms = u64::try_from(now.duration_since(reading.at).as_millis()).unwrap_or(0);
            Some(HeardDaemon::new(health.id.clone(), age_ms, health.facts.clone()?))
        };
        self.readings.iter().filter_map(heard).collect()
    }

    /// The receivers of the daemons that answer, and whether every alert would show in the merged audit.
    pub fn alerting(&self) -> AlertingSetup {
        let answering = Vec::from_iter(self.readings.iter().filter_map(Reading::health));
        let coverage = if answering.is_empty() {
            Coverage::NoDaemon
        } else if answering.iter().any(|health| health.receivers.is_none()) {
            Coverage::EarlierRelease
        } else if answering.len() < self.readings.len() || answering.iter().any(|it| it.halted.is_some()) {
            Coverage::Partial
        } else {
            Coverage::Complete
        };

        let receivers = answering.iter().flat_map(|health| health.receivers.iter().flatten());
        let bounded = |receiver: &AlertReceiver| AlertReceiver {
            name: api::name::one_line(&receiver.name, MAX_NAME_CHARS),
            is_alertmanager: receiver.is_alertmanager,
        };
        AlertingSetup { coverage, receivers: receivers.map(bounded).collect() }
    }

    /// The daemon that should get an order to pause or resume, which it relays to the others.
    ///
    /// Each criterion counts only if those before it leave a tie:
    /// 1. The daemon answers.
    /// 2. It may be sent an operator's token.
    /// 3. It can relay the order.
    /// 4. It is paused. A daemon whose health is unknown comes last.
    /// 5. It has the lowest URL.
    pub fn recipient(&self) -> Option<&Contact> {
        let best = self.readings.iter().max_by_key(|reading| {
            let contact = &reading.contact;
            let is_paused = reading.health().map(|health| health.brake.is_some());
            (
                reading.failure.is_none(),
                contact.takes_tokens(),
                reading.can_relay_orders(),
                is_paused,
                Reverse(&contact.url),
            )
        });
        best.map(|reading| &reading.contact)
    }

    /// The daemon that should get an order about the plan `id`, and that daemon's id for the plan.
    ///
    /// `is_relayed` means that the daemons relay this order, so it may go to any daemon that has a plan for the same
    /// fault. A daemon that may be sent tokens is preferred, and then the daemon that made the plan.
    pub fn recipient_for(&self, id: &str, is_relayed: bool) -> Option<(&Contact, &str)> {
        let all_plans = || {
            self.readings.iter().flat_map(|reading| reading.plans().map(move |plan| (&reading.contact, plan)))
        };
        let (_, named_plan) = all_plans().find(|(_, plan)| plan.id == id)?;
        let is_for_same_fault = |plan: &Plan| plan.kind == named_plan.kind && plan.nodes == named_plan.nodes;

        all_plans()
            .filter(|(_, plan)| plan.id == id || (is_relayed && is_for_same_fault(plan)))
            .max_by_key(|(contact, plan)| (contact.takes_tokens(), plan.id == id))
            .map(|(contact, plan)| (contact, plan.id.as_str()))
    }
}

/// The index of the primary observer of these nodes at time `at`.
///
/// The candidates are the daemons that had not fallen silent by then. The first candidate that guards one of the nodes
/// is chosen. If none guards one, the first candidate is chosen.
fn primary_observer(readings: &[Reading], nodes: &[String], at: Timestamp) -> Option<usize> {
    let was_answering = |reading: &Reading| reading.failure.is_none() || at <= reading.at;
    let guards_a_node = |reading: &Reading| nodes.iter().any(|node| reading.contact.guards.contains(node));

    let first_guard = readings.iter().position(|reading| was_answering(reading) && guards_a_node(reading));
    first_guard.or_else(|| readings.iter().position(was_answering))
}

/// Whether `record` only notes a pause or a resume that another daemon relayed to the daemon `recorded_by`.
///
/// Such a record names no operator. Another daemon has a record of the same order from about the same time, and that
/// record does name the operator.
fn is_relayed_pause(record: &AuditRecord, recorded_by: &Reading, readings: &[Reading]) -> bool {
    let is_original_order = |order: &AuditRecord| {
        let gap = || Some(order.time()?.duration_since(record.time()?).abs());
        let both_pause_or_both_resume = order.on == record.on;
        both_pause_or_both_resume && !order.by.is_empty() && gap().is_some_and(|gap| gap < RELAY_LIMIT)
    };
    let is_pause_without_operator = record.phase == "brake" && record.by.is_empty();
    let others = readings.iter().filter(|other| other.contact.url != recorded_by.contact.url);
    is_pause_without_operator && others.flat_map(Reading::records).any(is_original_order)
}

/// Decides which of one daemon's records and plans go into the merged answers.
struct Selection<'a> {
    /// The readings of all daemons.
    readings: &'a [Reading],
    /// The index of this daemon in `readings`.
    index: usize,
    /// The plans for which this daemon began a step.
    acted_plan_ids: BTreeSet<&'a String>,
    /// The open plans for which this daemon is the primary observer at present.
    primary_plan_ids: BTreeSet<&'a String>,
}

impl<'a> Selection<'a> {
    fn new(readings: &'a [Reading], index: usize) -> Self {
        let reading = &readings[index];
        // A daemon writes an `intent` record before each step.
        let intents = reading.records().filter(|record| record.phase == "intent");
        // This time is later than every answer, so no daemon that is silent at present can be chosen.
        let present = Timestamp::MAX;
        let primary_plans =
            reading.plans().filter(|plan| primary_observer(readings, &plan.nodes, present) == Some(index));

        Selection {
            readings,
            index,
            acted_plan_ids: intents.map(|record| &record.id).collect(),
            primary_plan_ids: primary_plans.map(|plan| &plan.id).collect(),
        }
    }

    fn has_acted_on(&self, plan: &Plan) -> bool {
        self.acted_plan_ids.contains(&plan.id)
    }

    fn keeps_plan(&self, plan: &Plan) -> bool {
        self.primary_plan_ids.contains(&plan.id) || self.has_acted_on(plan)
    }

    fn keeps_record(&self, record: &AuditRecord) -> bool {
        self.is_action(record) || self.primary_plan_ids.contains(&record.id) || self.keeps_observation(record)
    }

    /// Whether the record belongs to an operator's order, to an alert, or to a plan on which this daemon has acted.
    fn is_action(&self, record: &AuditRecord) -> bool {
        // Every daemon records that it has seen a fault, and that an operator has taken it over (`acknowledged`). So
        // these records always count as observations.
        if matches!(record.phase.as_str(), "seen" | "acknowledged") {
            return false;
        }
        !record.by.is_empty() || record.alert.is_some() || self.acted_plan_ids.contains(&record.id)
    }

    /// An observation is kept if it is recent, if this daemon was the primary observer at that time, and if it does
    /// not repeat another daemon's pause.
    fn keeps_observation(&self, record: &AuditRecord) -> bool {
        let reading = &self.readings[self.index];
        let at = record.time().unwrap_or(reading.at);

        // With several daemons, the primary observer can change, which brings in another daemon's observations of the
        // same faults. The incident recorder detects such duplicates only for a day, so older ones must stay out.
        let is_recent = self.readings.len() == 1 || reading.at.duration_since(at) < DAY;
        is_recent
            && primary_observer(self.readings, &record.nodes, at) == Some(self.index)
            && !is_relayed_pause(record, reading, self.readings)
    }
}

/// Merges the records, plans and health of all daemons, as if one daemon had given them.
fn merge(readings: &[Reading]) -> Daemon {
    let selections: Vec<_> = (0..readings.len()).map(|index| Selection::new(readings, index)).collect();
    Daemon {
        records: merge_records(readings, &selections),
        plans: Ok(merge_plans(readings, &selections)),
        health: merge_health(readings).ok_or_else(|| "no daemon gave its status".into()),
    }
}

/// The selected records of all daemons, the latest first.
fn merge_records(readings: &[Reading], selections: &[Selection<'_>]) -> Vec<AuditRecord> {
    let mut records = Vec::new();
    let mut known_keys = BTreeSet::new();
    for (reading, selection) in readings.iter().zip(selections) {
        for record in reading.records().filter(|record| selection.keeps_record(record)) {
            // A daemon of an older version does not report its id, so it may be polled at two URLs. Each of its
            // records then arrives twice.
            let is_new = known_keys.insert((&record.at, &record.id, &record.phase, &record.detail));
            if is_new {
                records.push(record.clone());
            }
        }
    }

    records.sort_by_cached_key(|record| Reverse(record.time()));
    records
}

/// The selected plans of all daemons. Those that were acted on come first, because a page shows only the first plan of
/// an incident.
fn merge_plans(readings: &[Reading], selections: &[Selection<'_>]) -> Vec<Plan> {
    let mut acted_on = Vec::new();
    let mut others = Vec::new();
    for (reading, selection) in readings.iter().zip(selections) {
        for plan in reading.plans().filter(|plan| selection.keeps_plan(plan)) {
            if selection.has_acted_on(plan) {
                acted_on.push(plan.clone());
            } else {
                others.push(plan.clone());
            }
        }
    }
    acted_on.into_iter().chain(others).collect()
}

/// The health of the daemon that reaches the most nodes, combined with the pauses and problems of the other daemons.
fn merge_health(readings: &[Reading]) -> Option<DaemonHealth> {
    let mut merged =
        readings.iter().filter_map(Reading::health).max_by_key(|health| health.nodes_reporting)?.clone();

    // The loop rebuilds these fields from all daemons, including the one that was just copied.
    merged.halted = None;
    merged.config_fault = None;
    merged.statements = Vec::new();

    for reading in readings {
        let Some(health) = reading.health() else { continue };
        let url = &reading.contact.url;
        let with_url = |why: &String| if readings.len() == 1 { why.clone() } else { format!("{url}: {why}") };
        merged.halted = merged.halted.or_else(|| health.halted.as_ref().map(with_url));
        merged.config_fault = merged.config_fault.or_else(|| health.config_fault.as_ref().map(with_url));
        merged.statements.extend(health.statements.iter().cloned());
        merged.watches_only &= health.watches_only;
        merged.requires_token |= health.requires_token;
        merged.nodes_startable = merged.nodes_startable.max(health.nodes_startable);

        // A daemon that reaches no node may have missed the end of a pause. So its pauses count only if no daemon
        // reaches a node.
        let no_daemon_reaches_a_node = merged.nodes_reporting == 0;
        if health.nodes_reporting > 0 || no_daemon_reaches_a_node {
            merged.brake = merged.brake.or_else(|| health.brake.clone());
            merged.paused_nodes.extend(health.paused_nodes.clone());
        }
    }
    Some(merged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The daemon of one node, which saw node `b` crash at second 10, and again at second 30.
    fn daemon_of(node: &str) -> Reading {
        let at = |second| Timestamp::from_second(second).unwrap();
        let seen = |second| json!({"at": at(second), "id": format!("{node}{second}"), "phase": "seen", "nodes": ["b"]});
        let daemon = Daemon {
            records: [30, 10].map(seen).iter().map(AuditRecord::read).collect(),
            plans: Ok(vec![Plan { id: format!("{node}30"), nodes: vec!["b".into()], ..Plan::default() }]),
            health: Ok(DaemonHealth { nodes_reporting: 1, ..DaemonHealth::default() }),
        };
        let contact =
            Contact { url: format!("http://{node}:1"), guards: vec![node.into()], ..Contact::default() };
        Reading { contact, answers: Some(daemon.into()), at: at(40), failure: None }
    }

    #[test]
    fn a_fault_is_told_by_the_daemon_of_its_node_or_else_by_one_other() {
        let told = |b: Reading| {
            let Daemon { records, plans, .. } = merge(&[daemon_of("a"), b, daemon_of("c")]);
            let plans = plans.unwrap().into_iter().map(|plan| format!("plan {}", plan.id));
            Vec::from_iter(records.into_iter().map(|record| record.id).chain(plans))
        };
        assert_eq!(told(daemon_of("b")), ["b30", "b10", "plan b30"]);
        let (at, failure) = (Timestamp::from_second(20).unwrap(), Some("no answer".into()));
        assert_eq!(told(Reading { at, failure, ..daemon_of("b") }), ["a30", "b10", "plan a30"]);
    }

    #[test]
    fn a_pause_is_told_once_with_the_name_of_its_operator() {
        let paused = |node, by, second| {
            let at = Timestamp::from_second(second).unwrap();
            let record = AuditRecord::read(&json!({"at": at, "phase": "brake", "on": true, "by": by}));
            let mut reading = daemon_of(node);
            Arc::make_mut(reading.answers.as_mut().unwrap()).records = vec![record];
            reading
        };
        let told = merge(&[paused("a", "", 11), paused("b", "ada", 10)]).records;
        assert_eq!(Vec::from_iter(told.iter().map(|record| record.by.as_str())), ["ada"]);
    }

    #[test]
    fn the_alerts_of_every_daemon_are_kept_and_a_gap_is_known() {
        let mut readings = Vec::from(["a", "b"].map(daemon_of));
        assert_eq!(AuditFeed::new(readings.clone()).alerting().coverage, Coverage::EarlierRelease);

        for reading in &mut readings {
            let alert = json!({"kind": "deadlock", "nodes": [], "event": "any"});
            let record =
                json!({"at": reading.at, "phase": "config", "detail": reading.contact.url, "alert": alert});
            let daemon = Arc::make_mut(reading.answers.as_mut().unwrap());
            daemon.records = vec![AuditRecord::read(&record)];
            daemon.health.as_mut().unwrap().receivers = Some(Vec::new());
        }
        assert_eq!(merge(&readings).records.len(), 2);
        assert_eq!(AuditFeed::new(readings.clone()).alerting().coverage, Coverage::Complete);

        readings[1].failure = Some("no answer".into());
        assert_eq!(AuditFeed::new(readings).alerting().coverage, Coverage::Partial);
    }

    #[test]
    fn an_order_goes_to_a_daemon_that_may_have_the_token() {
        let mut readings = Vec::from(["a", "b", "c"].map(daemon_of));
        readings[2].contact.is_configured = true;
        let feed = AuditFeed::new(readings);
        assert_eq!(feed.recipient().unwrap().url, "http://c:1");
        let command = |is_relayed| {
            feed.recipient_for("b30", is_relayed).map(|(daemon, id)| daemon.command(id)).unwrap()
        };
        assert_eq!(command(true), "holdfast repair c30 --recovery http://c:1");
        assert_eq!(command(false), "holdfast repair b30  # on b");
    }

    #[test]
    fn the_facts_of_a_daemon_grow_old_while_it_is_silent() {
        let health =
            DaemonHealth { id: "d1".into(), facts: Some(Default::default()), ..DaemonHealth::default() };
        let answers = Daemon { records: Vec::new(), plans: Ok(Vec::new()), health: Ok(health) };
        let reading =
            Reading { answers: Some(answers.into()), failure: Some("refused".into()), ..Reading::default() };

        let heard = AuditFeed::new(vec![reading]).heard_daemons(Timestamp::from_second(30).unwrap());
        assert_eq!(heard, [HeardDaemon::new("d1".into(), 30_000, Default::default())]);
    }
}
