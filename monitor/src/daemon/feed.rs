//! PURE. Merges the answers of all daemons, and chooses the daemon that gets an order.
//!
//! Every daemon records every fault that it sees, but a timeline should show each fault once. So the merged audit has
//! the repair steps and orders of all daemons, but the observations of only one daemon per fault. That *primary
//! observer* is the daemon that guards the node (can start its process), or another daemon while the guard is silent.
//!
//! A daemon's *audit* is its log of what it saw and did. The API calls a pause of repairs a `brake`.

use super::Daemon;
use crate::directory::Contact;
use crate::incidents::availability::DAY;
use jiff::{SignedDuration, Timestamp};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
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

    /// Whether the daemon could record an order and pass it on: it has not halted, and it reaches a node.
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
        AuditFeed { joined: any_answers.then(|| join(&readings)), readings }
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

    /// The facts that each daemon has last told the monitor itself. They are known while no node answers, too.
    pub fn heard_daemons(&self, now: Timestamp) -> Vec<HeardDaemon> {
        let heard = |reading: &Reading| {
            let health = reading.answers.as_ref()?.health.as_ref().ok()?;
            let age_ms = u64::try_from(now.duration_since(reading.at).as_millis()).unwrap_or(0);
            Some(HeardDaemon::new(health.id.clone(), age_ms, health.facts.clone()?))
        };
        self.readings.iter().filter_map(heard).collect()
    }

    /// The daemon that should get an order to pause or resume, which it passes on to the others.
    ///
    /// The criteria, in order: the daemon answers, may be sent tokens, can pass the order on, and is paused. The lowest
    /// URL breaks a tie.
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
    /// `spreads` means that the daemons pass this order on to each other, so it may go to any daemon that has a plan
    /// for the same fault. A daemon that may be sent tokens is preferred, and then the daemon that made the plan.
    pub fn recipient_for(&self, id: &str, spreads: bool) -> Option<(&Contact, &str)> {
        let all = || self.readings.iter().flat_map(|it| it.plans().map(move |plan| (&it.contact, plan)));
        let (_, named_plan) = all().find(|(_, plan)| plan.id == id)?;
        all()
            .filter(|(_, plan)| {
                plan.id == id || (spreads && plan.kind == named_plan.kind && plan.nodes == named_plan.nodes)
            })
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

/// Whether a record only notes the arrival of a pause, or of its end, that an operator ordered at another daemon.
/// `recorded_by` is the daemon that wrote the record.
fn is_relayed(record: &AuditRecord, recorded_by: &Reading, readings: &[Reading]) -> bool {
    let is_original_order = |order: &AuditRecord| {
        let gap = || Some(order.time()?.duration_since(record.time()?).abs());
        let both_pause_or_both_resume = order.on == record.on;
        both_pause_or_both_resume && !order.by.is_empty() && gap().is_some_and(|gap| gap < RELAY_LIMIT)
    };
    let is_pause_without_operator = record.phase == "brake" && record.by.is_empty();
    let others = readings.iter().filter(|other| other.contact.url != recorded_by.contact.url);
    is_pause_without_operator && others.flat_map(Reading::records).any(is_original_order)
}

/// Merges the records, plans and health of all daemons, as if one daemon had given them.
fn join(readings: &[Reading]) -> Daemon {
    let mut records = Vec::new();
    let mut plans = Vec::new();
    let mut merged_keys = BTreeSet::new();
    for (index, reading) in readings.iter().enumerate() {
        let is_primary = |nodes: &[String], at| primary_observer(readings, nodes, at) == Some(index);
        // The plans for which this daemon began a step. It writes an `intent` record before each step.
        let acted_plan_ids: BTreeSet<_> =
            reading.records().filter(|it| it.phase == "intent").map(|it| &it.id).collect();
        // The open plans for which this daemon is the primary observer at present.
        let primary_plan_ids: BTreeSet<_> = reading
            .plans()
            .filter(|plan| is_primary(&plan.nodes, Timestamp::MAX))
            .map(|plan| &plan.id)
            .collect();

        // A record is kept in three cases:
        // - It belongs to an action of this daemon, or to an operator's order.
        // - It belongs to a plan in `primary_plan_ids`.
        // - It is recent, this daemon was the primary observer then, and it does not repeat another daemon's pause.
        let is_kept = |record: &&AuditRecord| {
            let at = record.time().unwrap_or(reading.at);
            // Sightings and take-overs don't count as actions, because every daemon records them.
            let is_action = !matches!(record.phase.as_str(), "seen" | "acknowledged")
                && (!record.by.is_empty() || acted_plan_ids.contains(&record.id));
            // With several daemons, observations older than a day are dropped, because the incident recorder detects
            // duplicates only for a day.
            let is_recent = readings.len() == 1 || reading.at.duration_since(at) < DAY;
            is_action
                || primary_plan_ids.contains(&record.id)
                || (is_recent && is_primary(&record.nodes, at) && !is_relayed(record, reading, readings))
        };
        // Drop identical records. A daemon of an older version does not report its id, so it may be polled at two URLs.
        let new = reading
            .records()
            .filter(is_kept)
            .filter(|&it| merged_keys.insert((&it.at, &it.id, &it.phase, &it.detail)));
        records.extend(new.cloned());

        let shown = reading
            .plans()
            .filter(|plan| primary_plan_ids.contains(&plan.id) || acted_plan_ids.contains(&plan.id));
        plans.extend(shown.map(|plan| (acted_plan_ids.contains(&plan.id), plan)));
    }

    records.sort_by_cached_key(|record| Reverse(record.time()));
    // Put the plans that were acted on first, because a page shows only the first plan of an incident.
    plans.sort_by_key(|(has_acted, _)| !has_acted);
    let plans = Ok(plans.into_iter().map(|(_, plan)| plan.clone()).collect());
    Daemon {
        records,
        plans,
        health: joined_health(readings).ok_or_else(|| "no daemon gave its status".into()),
    }
}

/// The status of the daemon that reaches the most nodes, combined with the pauses and faults of the other daemons.
fn joined_health(readings: &[Reading]) -> Option<DaemonHealth> {
    let mut joined = readings.iter().filter_map(Reading::health).max_by_key(|it| it.nodes_reporting)?.clone();

    // These fields are rebuilt from all daemons.
    joined.halted = None;
    joined.config_fault = None;
    joined.statements = Vec::new();
    joined.watches_only = readings.iter().filter_map(Reading::health).all(|it| it.watches_only);

    for (url, health) in readings.iter().filter_map(|it| Some((&it.contact.url, it.health()?))) {
        let with_url = |why: &String| if readings.len() == 1 { why.clone() } else { format!("{url}: {why}") };
        joined.halted = joined.halted.or_else(|| health.halted.as_ref().map(with_url));
        joined.config_fault = joined.config_fault.or_else(|| health.config_fault.as_ref().map(with_url));
        joined.statements.extend(health.statements.iter().cloned());
        joined.watches_only &= health.watches_only;
        joined.requires_token |= health.requires_token;
        joined.nodes_startable = joined.nodes_startable.max(health.nodes_startable);
        // Ignore the pauses of a daemon that reaches no node while another daemon does. It may have missed their end.
        if health.nodes_reporting > 0 || joined.nodes_reporting == 0 {
            joined.brake = joined.brake.or_else(|| health.brake.clone());
            joined.paused_nodes.extend(health.paused_nodes.clone());
        }
    }
    Some(joined)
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
            let Daemon { records, plans, .. } = join(&[daemon_of("a"), b, daemon_of("c")]);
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
        let told = join(&[paused("a", "", 11), paused("b", "ada", 10)]).records;
        assert_eq!(Vec::from_iter(told.iter().map(|record| record.by.as_str())), ["ada"]);
    }

    #[test]
    fn an_order_goes_to_a_daemon_that_may_have_the_token() {
        let mut readings = Vec::from(["a", "b", "c"].map(daemon_of));
        readings[2].contact.is_configured = true;
        let feed = AuditFeed::new(readings);
        assert_eq!(feed.recipient().unwrap().url, "http://c:1");
        let command =
            |spreads| feed.recipient_for("b30", spreads).map(|(daemon, id)| daemon.command(id)).unwrap();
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
