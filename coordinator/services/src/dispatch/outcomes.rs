//! Keeps this node's [`Outcomes`] up to date, whether or not it leads.

use super::{Dispatch, attempts};
use api::outcome::{Outcome, RedProject, Scope, Setback, WorkerOutcomes};
use api::past::{FailingTasks, WorkTrends};
use coordinator_core::outcomes::{Outcomes, RunTotals, RunningTest};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The shortest and the longest pause between two judgements.
const SHORTEST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// Between these bounds, the pause is this many times as long as the judgement.
const PAUSE_FACTOR: u32 = 50;
/// A younger batch is not searched for a test that hangs.
const WATCHED_AFTER_MS: u64 = 5_000;

/// A judgement can take a while, so requests read a copy of its results.
#[derive(Default)]
pub(super) struct OutcomeWatch {
    memory: Mutex<Memory>,
    published: Mutex<Published>,
}

#[derive(Default)]
struct Memory {
    outcomes: Outcomes,
    cursor: u64,
}

#[derive(Default)]
struct Published {
    setbacks: Vec<Setback>,
    red_projects: Vec<RedProject>,
    failing_tasks: Option<FailingTasks>,
    overdue_stall_ms: Option<u64>,
    workers: WorkerOutcomes,
    totals: RunTotals,
}

impl Dispatch {
    /// What became of each worker's last attempts.
    pub fn worker_outcomes(&self) -> WorkerOutcomes {
        self.inner.outcomes.published.lock().workers.clone()
    }

    /// How many test runs have ended while this node led.
    pub fn run_totals(&self) -> RunTotals {
        self.inner.outcomes.published.lock().totals
    }

    /// Compares the present work with the past. Followers answer too, so that an incident about the work does not
    /// end just because there is an election.
    pub fn trends(&self) -> WorkTrends {
        let log_ms = self.node().machine().log_ms();
        let now_ms = self.now_log_ms(log_ms);
        let mut trends = self.node().machine().trends(now_ms);

        let published = self.inner.outcomes.published.lock();
        trends.setbacks.clone_from(&published.setbacks);
        trends.red_projects.clone_from(&published.red_projects);
        trends.failing_tasks.clone_from(&published.failing_tasks);
        let overdue_stall_ms = published.overdue_stall_ms;
        drop(published);

        let quiet_ms = self.inner.reviewed.lock().stall.as_ref().map(|stall| stall.quiet_ms);
        let is_overdue =
            quiet_ms.zip(overdue_stall_ms).is_some_and(|(quiet_ms, limit_ms)| quiet_ms >= limit_ms);
        trends.is_stall_overdue = is_overdue && !self.node().machine().is_open_work_private();
        trends
    }

    /// Judges the outcomes until it is dropped.
    pub(super) async fn watch_outcomes(&self) {
        let mut led_before = false;
        loop {
            // The first judgement of a leader that has just started finds the ends of all runs in its log again.
            let leads = super::leads(&self.node().view());
            let counts_runs = leads && led_before;
            led_before = leads;

            let started = Instant::now();
            let dispatch = self.clone();
            if let Err(error) =
                tokio::task::spawn_blocking(move || dispatch.judge_outcomes(counts_runs)).await
            {
                tracing::debug!(%error, "a judgement of outcomes did not finish");
            }
            tokio::time::sleep((started.elapsed() * PAUSE_FACTOR).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
        }
    }

    /// Locks the outcomes, and adds the attempts that have ended meanwhile. Call it on a blocking thread.
    pub(super) fn current_outcomes(&self) -> MappedMutexGuard<'_, Outcomes> {
        let mut memory = self.inner.outcomes.memory.lock();
        let ended = self.node().machine().ended_attempts(&mut memory.cursor);
        for attempt in ended.iter().filter_map(attempts::read) {
            memory.outcomes.record(&attempt);
        }
        MutexGuard::map(memory, |memory| &mut memory.outcomes)
    }

    fn judge_outcomes(&self, counts_runs: bool) {
        let mut outcomes = self.current_outcomes();
        let log_ms = self.node().machine().log_ms();
        let now_ms = self.now_log_ms(log_ms);

        let ended = outcomes.settle(now_ms, |run_id| self.node().machine().progress_of_run(run_id));
        outcomes.retain_workers(|worker_id| self.node().machine().worker(worker_id).is_some());
        outcomes.note_running(self.running_tests(now_ms), now_ms);

        let present = self.node().machine().present_workers();
        let verdicts = self.node().machine().run_verdicts();
        outcomes.judge(&present, &verdicts, now_ms);
        let setbacks = outcomes.setbacks(now_ms);
        let failing_tasks =
            outcomes.failing_tasks(now_ms, |demands| self.node().machine().count_workers_for(demands));
        let mut workers = outcomes.by_worker(now_ms);
        let of_workers = setbacks.iter().filter(|setback| setback.scope == Scope::Workers);
        let of_tests =
            of_workers.filter(|setback| matches!(setback.outcome, Outcome::Failed | Outcome::Overdue));
        workers.worse_than_peers = of_tests.flat_map(|setback| setback.names.clone()).collect();

        let mut published = self.inner.outcomes.published.lock();
        published.setbacks = setbacks;
        published.red_projects = outcomes.red_projects().to_vec();
        published.failing_tasks = failing_tasks;
        published.overdue_stall_ms = Some(outcomes.overdue_stall_ms());
        published.workers = workers;
        if counts_runs {
            published.totals.with_verdict += ended.with_verdict;
            published.totals.without_verdict += ended.without_verdict;
        }
    }

    fn running_tests(&self, now_ms: u64) -> Vec<RunningTest> {
        let mut running = Vec::new();
        if !self.node().leads() {
            return running;
        }

        let leases = self.node().machine().all_leases();
        for lease in leases.into_iter().filter(|lease| now_ms >= lease.assigned_log_ms + WATCHED_AFTER_MS) {
            let Some(name) = self.running_test(lease.token) else { continue };
            let Some(task) = self.node().machine().spec(&lease.task_id) else { continue };

            // A heartbeat may name another activity, such as collecting. Only a test's name is in the batch's config.
            if task.config.contains(&serde_json::json!(name).to_string()) {
                running.push(RunningTest { token: lease.token, worker_id: lease.worker_id, name });
            }
        }
        running
    }
}
