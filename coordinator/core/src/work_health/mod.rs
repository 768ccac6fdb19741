//! Whether work gets done: the leader's review of its workers and its queue.
//!
//! `records` keeps each worker's last results, `outliers` compares them with those of other workers, and `progress`
//! finds work that stands still. This module decides which workers to *hold*, that is, to take out of service (see
//! `machine::worker_holds`). Its decisions take effect only as logged commands.
//!
//! A *charge* is the evidence that a worker does worse than the others. A *pool* is the workers that would take
//! tasks with a given *demand*, which is what a task requires of a worker. A *survey* is the state machine's summary of
//! its workers and its queue. A worker under an automatic hold gets *trials*: single tasks that test it.
//!
//! Invariant: automatic holds leave at least half of every pool in service, and so never take the last worker that
//! meets a requirement. They are lifted when a pool shrinks or a new requirement arrives.

mod outliers;
mod progress;
mod records;

use crate::command::HoldChange;
use crate::machine::survey::SurveyedWorker;
use crate::machine::{Demand, Survey, WorkerStatus};
use api::work::{BadWorker, Work};
use api::worker::wanted;
use records::{Record, Records};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The leader's memory of its workers' results.
#[derive(Default)]
pub struct Reviewer {
    records: Records,
    /// How many ended attempts the earlier surveys have reported.
    endings_seen: u64,
}

/// The outcome of one review.
pub struct Review {
    /// What the leader should log.
    pub changes: Vec<HoldChange>,
    /// The bad workers that can't be held, and the work that stands still.
    pub work: Work,
}

impl Reviewer {
    /// The argument for the next [`crate::machine::Machine::survey`].
    pub fn endings_seen(&self) -> u64 {
        self.endings_seen
    }

    /// Decides which automatic holds to place, confirm or lift, and reports on the health of the work. If the
    /// cluster can't hold workers yet, `why_unsupported` says why.
    pub fn review(&mut self, survey: &Survey, why_unsupported: Option<&str>) -> Review {
        self.endings_seen = survey.endings_seen;
        records::update(&mut self.records, survey);
        for (worker_id, charge) in outliers::find(&self.records, survey) {
            self.records.entry(worker_id).or_default().accuse(charge);
        }

        let why_no_holds =
            if survey.automatic_off { Some("the automatic hold is off") } else { why_unsupported };
        let stall = progress::stall(survey);
        let backlog = if stall.is_none() { progress::backlog(survey) } else { None };
        let work = Work { stall, backlog, mismatch: progress::mismatch(survey), ..Work::default() };
        let mut review = Review { changes: Vec::new(), work };

        // `held` is updated after each decision, so that the next worker is judged by what would be left in
        // service.
        let held = survey.workers.iter().filter(|(_, worker)| worker.standing == WorkerStatus::Held);
        let mut held: BTreeSet<&str> = held.map(|(id, _)| &**id).collect();
        for (id, worker) in &survey.workers {
            let record = self.records.get(id);
            let charge = record.and_then(|record| record.charge.as_ref());
            let trials = if worker.standing == WorkerStatus::Held { worker.trials } else { None };
            let has_automatic_hold = trials.is_some();
            let is_newly_charged = worker.is_active() && charge.is_some();
            if !has_automatic_hold && !is_newly_charged {
                continue;
            }

            held.insert(id);
            let objection =
                why_no_holds.map(str::to_owned).or_else(|| why_needed(worker, record, &held, survey));
            let worker_id = id.to_string();
            if let Some(why) = objection {
                // The worker must be in service. Report any charge against it, and lift its hold if it has one.
                held.remove(&**id);
                review.work.bad_workers.extend(charge.map(|charge| BadWorker {
                    worker_id: worker_id.clone(),
                    evidence: charge.evidence.clone(),
                    failures: charge.failures,
                    confirmed: charge.confirmed,
                    not_held_because: Some(why.clone()),
                }));
                review.changes.extend(trials.map(|_| HoldChange::Reprieve { worker_id, why }));
            } else if let Some(charge) = charge
                && trials.is_none_or(|trials| charge.confirmed && !trials.is_confirmed())
            {
                // Place a new hold, or confirm the existing one because the charge is confirmed.
                review.changes.push(HoldChange::Suspect {
                    worker_id,
                    why: charge.evidence.clone(),
                    failures: charge.failures,
                    confirmed: charge.confirmed,
                });
            }
        }
        review
    }
}

/// Why the cluster can't do without this worker, given that all of `held` would be out of service.
fn why_needed(
    worker: &SurveyedWorker,
    record: Option<&Record>,
    held: &BTreeSet<&str>,
    survey: &Survey,
) -> Option<String> {
    let is_confirmed = worker.trials.is_some_and(|trials| trials.is_confirmed())
        || record.and_then(|record| record.charge.as_ref()).is_some_and(|charge| charge.confirmed);

    // Says why the pool for `demand` would be too small. Without a demand, the pool is all comparable workers.
    let shortage = |demand: Option<&Demand>| {
        let fits = |other: &SurveyedWorker| {
            let is_in_pool = match demand {
                Some(demand) => other.spec.would_take(demand),
                // A limited worker can't stand in for one that takes any task.
                None => worker.spec.is_limited() || !other.spec.is_limited(),
            };
            is_in_pool && matches!(other.standing, WorkerStatus::Active | WorkerStatus::Held)
        };

        // At least as many workers must stay in service as are held. Unless the hold is confirmed, the same must be
        // true of their slots.
        let mut held_count = 0;
        let mut in_service_count = 0;
        let mut spare_slots = 0_i64;
        for other in held.iter().filter_map(|id| survey.workers.get(*id)).filter(|other| fits(other)) {
            held_count += 1;
            spare_slots -= i64::from(other.spec.slots);
        }
        for (_, other) in survey.workers.iter().filter(|(id, other)| fits(other) && !held.contains(&***id)) {
            in_service_count += 1;
            spare_slots += i64::from(other.spec.slots);
            if in_service_count >= held_count && (is_confirmed || spare_slots >= 0) {
                return None;
            }
        }

        let with_requirement =
            || demand.map(|it| format!(" with {}", wanted(&it.kind, &it.requirements()))).unwrap_or_default();
        match in_service_count {
            0 => Some(format!("it is the last worker{}", with_requirement())),
            _ if in_service_count < held_count => {
                Some(format!("more than half of the workers{} would be held", with_requirement()))
            }
            _ => Some(format!("a suspicion would take most of the slots{}", with_requirement())),
        }
    };

    // The demands to check are those of the worker's recent and running tasks, and of the tasks that are due.
    let recent =
        record.into_iter().flat_map(|record| &record.samples).filter_map(|sample| sample.demand.upgrade());
    let running = worker.oldest.iter().chain(&worker.newest).map(|it| Arc::clone(&it.task.spec.demand));
    let demands: BTreeSet<Arc<Demand>> = recent.chain(running).chain(survey.due.keys().cloned()).collect();
    let mut demands =
        demands.iter().filter(|demand| !demand.names_workers() && worker.spec.would_take(demand));
    shortage(None).or_else(|| demands.find_map(|demand| shortage(Some(demand))))
}
