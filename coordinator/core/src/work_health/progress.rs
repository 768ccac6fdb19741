//! Finds work that stands still or waits long, although workers are running.
//!
//! A *demand* is what a task requires of a worker, and a *pool* is the workers that would take tasks with one demand. A
//! *limited* worker, such as that of a CI job, takes only the tasks that require one of its labels.

use crate::machine::survey::SurveyedWorker;
use crate::machine::{Demand, Survey};
use api::work::{Backlog, LongTask, Mismatch, Stall};
use api::worker::wanted;

/// A busy pool that has finished nothing for this long is worth a mention.
const STALL_MS: u64 = 30_000;
/// A task that has waited this long for its turn is worth a mention.
const BACKLOG_MS: u64 = 60_000;
/// A mismatch is reported only after this time, within which restarting workers are back.
const MISMATCH_MS: u64 = 15_000;
/// A worker that registers up to this long before another one leaves may be its replacement.
const REPLACEMENT_MS: u64 = 60_000;
/// How many of the longest-running tasks a stall lists.
const SHOWN_TASKS: usize = 3;

fn active(survey: &Survey) -> impl Iterator<Item = &SurveyedWorker> {
    survey.workers.values().filter(|worker| worker.is_active())
}

/// For how long a worker has shown no activity; none if it is idle or that is too short to matter.
fn quiet_ms(worker: &SurveyedWorker, survey: &Survey) -> Option<u64> {
    Some(survey.now_ms.saturating_sub(worker.last_activity_ms()?)).filter(|ms| *ms >= STALL_MS)
}

/// Finds a stall: tasks wait while every worker of their pool is busy and shows no activity. Prefers a stall of all
/// workers, and otherwise returns that of the pool which has been quiet longest.
pub(super) fn stall(survey: &Survey) -> Option<Stall> {
    // There is no stall unless some worker is quiet.
    active(survey).find_map(|worker| quiet_ms(worker, survey))?;

    let stalls: Vec<_> =
        survey.due.iter().filter_map(|(demand, waiting)| stall_of(demand, *waiting, survey)).collect();
    let all_waiting = stalls.iter().map(|stall| stall.waiting).sum();
    let worst = stalls.into_iter().max_by_key(|stall| (stall.requirement.is_none(), stall.quiet_ms))?;
    let is_of_all_workers = worst.requirement.is_none();
    let waiting = if is_of_all_workers { all_waiting } else { worst.waiting };
    Some(Stall { waiting, ..worst })
}

/// Returns the stall of the pool for `demand`, if there is one. `waiting` is the number of tasks with that demand.
fn stall_of(demand: &Demand, waiting: u64, survey: &Survey) -> Option<Stall> {
    // The pool is stalled only if every worker in it is quiet and has no room for the task.
    let mut least_ms = u64::MAX;
    let mut oldest = Vec::new();
    for worker in active(survey).filter(|worker| worker.spec.would_take(demand)) {
        let has_no_room = worker.is_full || !demand.resources.is_empty();
        if !has_no_room {
            return None;
        }
        least_ms = least_ms.min(quiet_ms(worker, survey)?);
        oldest.push((worker, worker.oldest.as_ref()?));
    }

    // The stall counts as one of all workers if each worker is either full and in this pool, or limited and idle.
    let is_everyone = active(survey).all(|worker| {
        let is_stalled = worker.is_full && worker.spec.would_take(demand);
        is_stalled || (worker.spec.is_limited() && worker.running == 0)
    });

    oldest.sort_by_key(|(_, attempt)| attempt.assigned_ms);
    let shown = oldest.iter().take(SHOWN_TASKS).map(|(worker, attempt)| LongTask {
        task_id: attempt.task.spec.id.to_string(),
        worker_id: worker.spec.worker_id.clone(),
        running_ms: survey.now_ms.saturating_sub(attempt.assigned_ms),
        timeout_ms: attempt.task.spec.timeout_ms,
    });
    let requirement = (!is_everyone).then(|| wanted(&demand.kind, &demand.requirements()));
    (!oldest.is_empty()).then(|| Stall { requirement, quiet_ms: least_ms, waiting, oldest: shown.collect() })
}

/// Reports a backlog if a task has waited long for its turn. Returns `None` while some task has no suitable worker,
/// because the longest wait may then be that task's.
pub(super) fn backlog(survey: &Survey) -> Option<Backlog> {
    let waited_ms = survey.now_ms.saturating_sub(survey.waits_since_ms?);
    let waiting = survey.due.values().sum();
    let has_worker = |demand| active(survey).any(|worker| worker.spec.would_take(demand));
    (waited_ms >= BACKLOG_MS && waiting > 0 && survey.due.keys().map(|demand| &**demand).all(has_worker))
        .then_some(Backlog { waiting, waited_ms, owner: None })
}

/// Finds a mismatch: all workers have been idle for a while, but none would take the newest waiting task. Only the
/// newest task counts, so that an old task with a mistyped label does not make every idle moment an outage.
///
/// Limited workers come and go with their CI jobs, so they count neither as replacements nor as former workers.
pub(super) fn mismatch(survey: &Survey) -> Option<Mismatch> {
    let demand =
        survey.newest_demand.as_ref().filter(|demand| !survey.due.is_empty() && !demand.names_workers())?;
    let is_old = |log_ms: u64| survey.now_ms.saturating_sub(log_ms) >= MISMATCH_MS;
    let is_idle = |worker: &SurveyedWorker| worker.running == 0 && is_old(worker.form.last_ended_ms);
    let unlimited = active(survey).filter(|worker| !worker.spec.is_limited());
    let last_joined_ms = unlimited.map(|worker| worker.changed_ms).max()?;
    if !is_old(survey.waits_since_ms?)
        || !survey.workers.values().all(is_idle)
        || active(survey).any(|worker| worker.spec.would_take(demand))
    {
        return None;
    }

    // Look for a worker that could run the task before it changed its registration, or before it was replaced.
    let former = survey.workers.values().find(|worker| {
        let was_replaced =
            worker.standing.is_gone() && worker.changed_ms <= last_joined_ms.saturating_add(REPLACEMENT_MS);
        let mut former_specs = worker.form.former.iter().chain(was_replaced.then_some(&worker.spec));
        former_specs.any(|spec| !spec.is_limited() && spec.could_run(demand))
    });
    Some(Mismatch {
        requirement: wanted(&demand.kind, &demand.requirements()),
        formerly_met_by: former.map(|worker| worker.spec.worker_id.clone()),
    })
}
