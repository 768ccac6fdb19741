//! A daemon whose cluster exists only as looks.

use crate::sample::look;
use jiff::Timestamp;
use recovery::audit::incident_history::IncidentHistory;
use recovery::audit::record::{Phase, Record};
use recovery::decide::holds::Relayed;
use recovery::decide::policy::{Policy, Rule};
use recovery::decide::step::{Lease, Outcome};
use recovery::decide::{Decision, Round, Tracker};
use recovery::observe::observation::{NodeView, Observation};
use triage::FaultKind;

/// A daemon without a world.
pub struct Daemon {
    pub tracker: Tracker,
    pub history: IncidentHistory,
    pub policy: Policy,
    pub records: Vec<Record>,
    pub ids: u32,
    pub dry_run: bool,
    pub lease: Lease,
    /// Every step that was taken.
    pub steps: Vec<String>,
    /// Steps that begin so fail at once.
    pub fails: Option<&'static str>,
}

impl Daemon {
    pub fn new() -> Self {
        let mut policy = Policy::observe_only(Rule { cooldown_ms: 10_000, ..Rule::default() }, 3);
        policy.rule_mut(FaultKind::ProcessCrash).enabled = true;
        policy.stop_grace_ms = 60_000;
        let (tracker, mut history) = (Tracker::default(), IncidentHistory::default());
        let mut known = Record::new(Timestamp::UNIX_EPOCH, "daemon", Phase::Cluster, 0, "the nodes' cluster");
        known.cluster_id = Some("c".into());
        history.apply(&known);
        Daemon {
            tracker,
            history,
            policy,
            records: vec![known],
            ids: 0,
            dry_run: false,
            lease: Lease::Held(7),
            steps: Vec::new(),
            fails: None,
        }
    }

    /// One whose policy repairs everything.
    pub fn repairing() -> Self {
        let mut daemon = Daemon::new();
        for kind in FaultKind::ALL {
            daemon.policy.rule_mut(kind).enabled = true;
        }
        daemon
    }

    /// A daemon that starts with what this one wrote down.
    pub fn restarted(self) -> Self {
        let mut history = IncidentHistory::default();
        self.records.iter().for_each(|record| history.apply(record));
        assert_eq!(history, self.history, "what was written is what was known");
        Daemon { tracker: Tracker::restore(&history), history, ..self }
    }

    pub fn sees(&mut self, look: &Observation) -> Decision {
        self.sees_and(look, |_, _| {})
    }

    /// The same, with a call between the decision and its entry in the audit.
    pub fn sees_and(&mut self, look: &Observation, call: impl FnOnce(&Round<'_>, &mut Decision)) -> Decision {
        let round = Round {
            observation: look,
            policy: &self.policy,
            history: &self.history,
            at: Timestamp::from_millisecond(look.at_ms as i64).unwrap(),
            generation: self.history.generation + 1,
            max_evidence_age_ms: 2_000,
            round_gap_ms: 800,
            proven_gap_ms: 400,
            dry_run: self.dry_run,
            lease: self.lease,
        };
        let (at, generation) = (round.at, round.generation);
        let mut next = self.ids;
        let mut decision = self.tracker.round(&round, &mut || {
            next += 1;
            format!("f{next:04}")
        });
        call(&round, &mut decision);
        self.ids = next;
        for record in &decision.records {
            self.history.apply(record);
            self.records.push(record.clone());
        }
        // Every step succeeds at once; whether it helped, the next looks show.
        for plan in &decision.start {
            let step = plan.step().unwrap();
            self.steps.push(step.to_string());
            let fails = self.fails.is_some_and(|words| step.to_string().starts_with(words));
            if step.action.ends_with_its_answer() || fails {
                self.tracker.drop_repair(&plan.id);
                let mut record = Record::new(at, &plan.id, Phase::Outcome, generation, "answered");
                record.kind = Some(plan.incident.kind);
                record.nodes = plan.incident.nodes.clone();
                record.outcome = Some(if fails { Outcome::Failed } else { Outcome::Done });
                self.history.apply(&record);
                self.records.push(record);
            } else {
                self.tracker.start_verifying(&plan.id, look.at_ms);
            }
        }
        decision
    }

    /// Shows the daemon this look once a second.
    pub fn watch(&mut self, seconds: std::ops::Range<u64>, look: &Observation) -> Decision {
        let decisions: Vec<_> =
            seconds.map(|second| self.sees(&Observation { at_ms: second * 1_000, ..look.clone() })).collect();
        decisions.into_iter().next_back().unwrap()
    }

    /// Its orders, as a node relays them.
    pub fn relayed(&self) -> Relayed {
        Relayed { holds: self.history.holds(), pauses: self.history.pauses.clone() }
    }

    /// Appends to its audit.
    pub fn write(&mut self, records: impl IntoIterator<Item = Record>) {
        for record in records {
            self.history.apply(&record);
            self.records.push(record);
        }
    }

    /// The nodes it starts on seeing this.
    pub fn starts(&mut self, at_ms: u64, nodes: [NodeView; 3]) -> Vec<String> {
        let decision = self.sees(&look(at_ms, nodes));
        decision.start.iter().flat_map(|plan| plan.incident.nodes.clone()).collect()
    }

    /// The fault phases in the records.
    pub fn phases(&self) -> Vec<Phase> {
        self.records.iter().map(|record| record.phase).filter(|phase| *phase != Phase::Cluster).collect()
    }

    pub fn last(&self) -> &Record {
        self.records.last().unwrap()
    }
}
