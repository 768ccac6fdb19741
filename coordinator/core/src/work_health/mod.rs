//! Whether work gets done: the leader's review of its workers and its queue.
//!
//! [`crate::outcomes`] says which workers do worse than their peers, and `progress` finds work that stands still. This
//! module decides which workers to *hold*, that is, to take out of service (see `machine::worker_holds`). Its decisions
//! take effect only as logged commands.
//!
//! Terms in this module:
//!
//! - A *survey* is the state machine's summary of its workers and its queue.
//! - A [`Suspect`] is *confirmed* if the tasks can't be to blame, and is under a *suspicion* otherwise.
//! - A worker under an automatic hold gets *trials*: single tasks that test it. They can confirm the hold too.
//! - A *demand* is what a task requires of a worker. A *pool* is the workers that would take tasks with one demand.
//! - A *limited* worker, such as that of a CI job, takes only the tasks that require one of its labels.
//!
//! Invariant: automatic holds leave at least half of every pool in service, and so never take the last worker that
//! meets a requirement. They are lifted when a pool shrinks or a new requirement arrives.

mod progress;

use crate::command::HoldChange;
use crate::machine::survey::SurveyedWorker;
use crate::machine::{Demand, Survey, WorkerStatus};
use crate::outcomes::{Outcomes, Suspect};
use api::work::{BadWorker, Work};
use api::worker::wanted;
use std::collections::BTreeSet;
use std::sync::Arc;

/// For this long after a worker has spoilt a run, its trials must be tests. Without a limit, it would stay held if no
/// tests came.
const TESTS_ONLY_MS: u64 = 5 * 60_000;

/// The outcome of one review.
pub struct Review {
    /// What the leader should log.
    pub changes: Vec<HoldChange>,
    /// The bad workers that can't be held, and the work that stands still.
    pub work: Work,
    /// The workers that spoil runs, and are held or about to be. Batches that miss the fault can lift such a hold at
    /// any moment, so these are listed as bad until the next review, with or without a hold.
    pub held_for_runs: Vec<BadWorker>,
    /// The ids of those among them whose trials must be batches of tests.
    pub tried_with_tests: BTreeSet<String>,
}

/// Decides which automatic holds to place, confirm or lift, and reports on the health of the work. If the cluster can't
/// hold workers yet, `why_unsupported` says why.
pub fn review(survey: &Survey, outcomes: &mut Outcomes, why_unsupported: Option<&str>) -> Review {
    let mut review = Review {
        changes: Vec::new(),
        work: progress::report(survey),
        held_for_runs: Vec::new(),
        tried_with_tests: BTreeSet::new(),
    };
    let why_no_holds = if survey.automatic_off { Some("the automatic hold is off") } else { why_unsupported };
    let suspects = outcomes.suspects(survey);

    // `held` is updated after each decision, so that the next worker is judged by what would be left in service.
    let held = survey.workers.iter().filter(|(_, worker)| worker.standing == WorkerStatus::Held);
    let mut held: BTreeSet<&str> = held.map(|(id, _)| &**id).collect();

    for (id, worker) in &survey.workers {
        // Only an automatic hold has trials.
        let suspect = suspects.get(id);
        let has_automatic_hold = worker.standing == WorkerStatus::Held && worker.trials.is_some();
        let new_suspect = if worker.is_active() { suspect } else { None };
        if !has_automatic_hold && new_suspect.is_none() {
            continue;
        }
        if let Some(suspect) = new_suspect
            && let Some(why) = suspect.why_not_held
        {
            review.work.bad_workers.push(in_service(id, suspect, why));
            continue;
        }

        // Suppose that the worker is held, and see whether anything speaks against that.
        held.insert(id);
        let objection =
            why_no_holds.map(str::to_owned).or_else(|| why_needed(worker, suspect, &held, survey, outcomes));
        if let Some(why) = objection {
            held.remove(&**id);
            review.work.bad_workers.extend(suspect.map(|suspect| in_service(id, suspect, &why)));
            if has_automatic_hold {
                review.changes.push(HoldChange::Reprieve { worker_id: id.to_string(), why });
            }
        } else if let Some(suspect) = suspect {
            review.hold(worker, suspect, survey.now_ms);
        }
    }
    review
}

impl Review {
    /// Places the worker's hold, confirms it, or keeps it as it is.
    fn hold(&mut self, worker: &SurveyedWorker, suspect: &Suspect, now_ms: u64) {
        let worker_id = &worker.spec.worker_id;
        let confirms_hold = suspect.is_confirmed && !has_confirmed_hold(worker);
        if worker.is_active() || confirms_hold {
            self.changes.push(HoldChange::Suspect {
                worker_id: worker_id.clone(),
                why: suspect.evidence.clone(),
                failures: suspect.failures,
                confirmed: suspect.is_confirmed,
            });
        }

        let Some(spoiled_run_ms) = suspect.spoiled_run_ms else { return };
        self.held_for_runs.push(in_service(worker_id, suspect, "its hold is being reviewed"));
        if suspect.is_tried_with_tests && now_ms.saturating_sub(spoiled_run_ms) < TESTS_ONLY_MS {
            self.tried_with_tests.insert(worker_id.clone());
        }
    }
}

fn in_service(worker_id: &str, suspect: &Suspect, why_not_held: &str) -> BadWorker {
    BadWorker {
        worker_id: worker_id.to_owned(),
        evidence: suspect.evidence.clone(),
        failures: suspect.failures,
        confirmed: suspect.is_confirmed,
        not_held_because: Some(why_not_held.to_owned()),
    }
}

fn has_confirmed_hold(worker: &SurveyedWorker) -> bool {
    worker.trials.is_some_and(|trials| trials.is_confirmed())
}

/// Why the cluster can't do without this worker, given that all of `held` would be out of service.
fn why_needed(
    worker: &SurveyedWorker,
    suspect: Option<&Suspect>,
    held: &BTreeSet<&str>,
    survey: &Survey,
    outcomes: &Outcomes,
) -> Option<String> {
    let is_confirmed = has_confirmed_hold(worker) || suspect.is_some_and(|suspect| suspect.is_confirmed);

    // First treat all workers as one pool. A limited worker can't stand in for one that takes any task.
    let can_stand_in = |other: &SurveyedWorker| worker.spec.is_limited() || !other.spec.is_limited();
    if let Some(shortage) = find_shortage(can_stand_in, held, is_confirmed, survey) {
        return Some(shortage.describe(None));
    }

    // Then check each pool that the worker belongs to. A demand that names workers by id is not protected.
    for demand in &current_demands(worker, survey, outcomes) {
        if demand.names_workers() || !worker.spec.would_take(demand) {
            continue;
        }
        let would_take = |other: &SurveyedWorker| other.spec.would_take(demand);
        if let Some(shortage) = find_shortage(would_take, held, is_confirmed, survey) {
            return Some(shortage.describe(Some(demand)));
        }
    }
    None
}

/// The demands of the worker's recent and running tasks, and of all tasks that could be assigned now.
fn current_demands(worker: &SurveyedWorker, survey: &Survey, outcomes: &Outcomes) -> BTreeSet<Arc<Demand>> {
    let recent = outcomes.recent_demands(&worker.spec.worker_id);
    let running = worker.oldest.iter().chain(&worker.newest).map(|it| Arc::clone(&it.task.demand));
    recent.chain(running).chain(survey.due.keys().cloned()).collect()
}

/// The way in which holds would leave a pool too small.
enum Shortage {
    NoWorker,
    TooFewWorkers,
    TooFewSlots,
}

impl Shortage {
    /// Words the shortage as a reason not to hold a worker. Without a demand, the pool is all workers.
    fn describe(self, demand: Option<&Demand>) -> String {
        let with_requirement = match demand {
            Some(demand) => format!(" with {}", wanted(&demand.kind, &demand.requirements())),
            None => String::new(),
        };
        match self {
            Shortage::NoWorker => format!("it is the last worker{with_requirement}"),
            Shortage::TooFewWorkers => {
                format!("more than half of the workers{with_requirement} would be held")
            }
            Shortage::TooFewSlots => format!("a suspicion would take most of the slots{with_requirement}"),
        }
    }
}

/// Checks that at least as many workers of a pool stay in service as are `held`. For a hold that is not confirmed, the
/// same must be true of their slots.
fn find_shortage(
    is_in_pool: impl Fn(&SurveyedWorker) -> bool,
    held: &BTreeSet<&str>,
    is_confirmed: bool,
    survey: &Survey,
) -> Option<Shortage> {
    let counts = |worker: &SurveyedWorker| {
        is_in_pool(worker) && matches!(worker.standing, WorkerStatus::Active | WorkerStatus::Held)
    };

    let mut held_workers = 0;
    let mut held_slots = 0;
    for worker in held.iter().filter_map(|id| survey.workers.get(*id)) {
        if counts(worker) {
            held_workers += 1;
            held_slots += u64::from(worker.spec.slots);
        }
    }

    // The pool may be large, so the count stops as soon as there are enough workers in service.
    let mut serving_workers = 0;
    let mut serving_slots = 0;
    for (id, worker) in &survey.workers {
        if !counts(worker) || held.contains(&**id) {
            continue;
        }
        serving_workers += 1;
        serving_slots += u64::from(worker.spec.slots);
        if serving_workers >= held_workers && (is_confirmed || serving_slots >= held_slots) {
            return None;
        }
    }

    if serving_workers == 0 {
        Some(Shortage::NoWorker)
    } else if serving_workers < held_workers {
        Some(Shortage::TooFewWorkers)
    } else {
        Some(Shortage::TooFewSlots)
    }
}
