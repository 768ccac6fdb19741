//! Finds work that stands still or waits long, although workers are running.
//!
//! A *demand* is what a task requires of a worker, and a *pool* is the workers that would take tasks with one demand. A
//! *limited* worker, such as that of a CI job, takes only the tasks that require one of its labels. A worker is *quiet*
//! if it has tasks, but has not started, finished or prepared one for `STALL_MS`.

use crate::machine::survey::SurveyedWorker;
use crate::machine::{Demand, Survey};
use api::work::{Backlog, LongTask, Mismatch, Stall, Work};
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

/// Reports a stall or else a backlog, and any mismatch.
pub(super) fn report(survey: &Survey) -> Work {
    let stall = stall(survey);
    let backlog = if stall.is_none() { backlog(survey) } else { None };
    Work { stall, backlog, mismatch: mismatch(survey), ..Work::default() }
}

fn active(survey: &Survey) -> impl Iterator<Item = &SurveyedWorker> {
    survey.workers.values().filter(|worker| worker.is_active())
}

/// Whether some active worker would take a task with this demand.
fn has_worker(demand: &Demand, survey: &Survey) -> bool {
    active(survey).any(|worker| worker.spec.would_take(demand))
}

/// For how long the worker has been quiet, or `None` if it is not quiet.
fn quiet_ms(worker: &SurveyedWorker, survey: &Survey) -> Option<u64> {
    let inactive_ms = survey.now_ms.saturating_sub(worker.last_activity_ms()?);
    (inactive_ms >= STALL_MS).then_some(inactive_ms)
}

/// Finds a stall: tasks wait while every worker of their pool is quiet and has no room. Prefers a stall of all
/// workers, and otherwise returns that of the pool which has been quiet longest.
fn stall(survey: &Survey) -> Option<Stall> {
    if !active(survey).any(|worker| quiet_ms(worker, survey).is_some()) {
        return None;
    }

    // A stall without a requirement is one of all workers. It counts the waiting tasks of every stalled pool.
    let stalls: Vec<_> =
        survey.due.iter().filter_map(|(demand, waiting)| stall_of(demand, *waiting, survey)).collect();
    let all_waiting = stalls.iter().map(|stall| stall.waiting).sum();
    let worst = stalls.into_iter().max_by_key(|stall| (stall.requirement.is_none(), stall.quiet_ms))?;
    let waiting = if worst.requirement.is_none() { all_waiting } else { worst.waiting };
    Some(Stall { waiting, ..worst })
}

/// Returns the stall of the pool for `demand`, if there is one. `waiting` is the number of tasks with that demand.
fn stall_of(demand: &Demand, waiting: u64, survey: &Survey) -> Option<Stall> {
    let mut shortest_quiet_ms = u64::MAX;
    let mut oldest_attempts = Vec::new();
    for worker in active(survey).filter(|worker| worker.spec.would_take(demand)) {
        // A task that needs resources may be waiting for those, even if a slot is free. The survey does not say which
        // resources are in use, so a free slot counts as room only for a task that needs none.
        let has_room = !worker.is_full && demand.resources.is_empty();
        if has_room {
            return None;
        }
        // One worker that is not quiet also means that there is no stall.
        let worker_quiet_ms = quiet_ms(worker, survey)?;
        shortest_quiet_ms = shortest_quiet_ms.min(worker_quiet_ms);
        oldest_attempts.push((worker, worker.oldest.as_ref()?));
    }
    if oldest_attempts.is_empty() {
        return None;
    }

    oldest_attempts.sort_by_key(|(_, attempt)| attempt.assigned_ms);
    let shown = oldest_attempts.iter().take(SHOWN_TASKS).map(|(worker, attempt)| LongTask {
        task_id: attempt.task.id.to_string(),
        worker_id: worker.spec.worker_id.clone(),
        running_ms: survey.now_ms.saturating_sub(attempt.assigned_ms),
        timeout_ms: attempt.task.timeout_ms,
    });
    let requirement = if stalls_all_workers(demand, survey) {
        None
    } else {
        Some(wanted(&demand.kind, &demand.requirements()))
    };
    Some(Stall { requirement, quiet_ms: shortest_quiet_ms, waiting, oldest: shown.collect() })
}

/// Whether a stall of the pool for `demand` is one of all workers: each of them is full and in that pool. Limited
/// workers that are idle are ignored.
fn stalls_all_workers(demand: &Demand, survey: &Survey) -> bool {
    active(survey).all(|worker| {
        let is_stalled = worker.is_full && worker.spec.would_take(demand);
        is_stalled || (worker.spec.is_limited() && worker.running == 0)
    })
}

/// Reports a backlog if a task has waited long for its turn.
fn backlog(survey: &Survey) -> Option<Backlog> {
    let waited_ms = survey.now_ms.saturating_sub(survey.waits_since_ms?);
    let waiting = survey.due.values().sum();
    if waited_ms < BACKLOG_MS || waiting == 0 {
        return None;
    }
    // If some task has no suitable worker, the longest wait may be that task's, and says nothing about the load.
    if !survey.due.keys().all(|demand| has_worker(demand, survey)) {
        return None;
    }
    Some(Backlog { waiting, waited_ms, owner: None })
}

/// Finds a mismatch: all workers have been idle for a while, but none would take the newest waiting task. Only the
/// newest task counts, so that an old task with a mistyped label does not make every idle moment an outage.
fn mismatch(survey: &Survey) -> Option<Mismatch> {
    let demand = survey.newest_demand.as_ref()?;
    if survey.due.is_empty() || demand.names_workers() {
        return None;
    }

    // A mismatch needs at least one active worker. Limited workers come and go with their CI jobs, so they don't count.
    let unlimited = active(survey).filter(|worker| !worker.spec.is_limited());
    let last_joined_ms = unlimited.map(|worker| worker.changed_ms).max()?;

    let is_long_ago = |log_ms: u64| survey.now_ms.saturating_sub(log_ms) >= MISMATCH_MS;
    let is_idle = |worker: &SurveyedWorker| worker.running == 0 && is_long_ago(worker.form.last_ended_ms);
    let tasks_wait_long = survey.waits_since_ms.is_some_and(is_long_ago);
    if !tasks_wait_long || !survey.workers.values().all(is_idle) || has_worker(demand, survey) {
        return None;
    }

    let former = survey.workers.values().find(|worker| formerly_met(demand, worker, last_joined_ms));
    Some(Mismatch {
        requirement: wanted(&demand.kind, &demand.requirements()),
        formerly_met_by: former.map(|worker| worker.spec.worker_id.clone()),
    })
}

/// Whether `worker` met the demand before it changed its registration, or before it was replaced. A limited worker
/// does not count.
///
/// A worker counts as replaced if it is gone, and another worker registered after it left or shortly before.
/// `last_joined_ms` is the time of the latest registration among the active workers.
fn formerly_met(demand: &Demand, worker: &SurveyedWorker, last_joined_ms: u64) -> bool {
    let was_replaced =
        worker.standing.is_gone() && worker.changed_ms <= last_joined_ms.saturating_add(REPLACEMENT_MS);
    let mut former_specs = worker.form.former.iter().chain(was_replaced.then_some(&worker.spec));
    former_specs.any(|spec| !spec.is_limited() && spec.could_run(demand))
}
