//! Finds out why a run's pending tasks don't start, so that the command can tell the user.

use api::cluster::Maintenance;
use api::task::{Attempt, AttemptOutcome, Requirements};
use api::worker::{WorkerList, WorkerRecord, WorkerState, misfit, satisfies};
use cli_base::verdict::VerdictArgs;
use cli_base::{CliError, print};
use client::{Client, ClientError};
use std::time::{Duration, Instant};

/// If no task starts for this long, the command reports why. A worker that restarts is back sooner.
pub const PATIENCE: Duration = Duration::from_secs(5);
/// Finding the reason reads all workers. So for each of them, it is put off by this long the next time.
const PAUSE_PER_WORKER: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// The most characters of an attempt's error that are quoted.
const MAX_ERROR_CHARS: usize = 200;

/// What the tasks of a run ask of a worker.
#[derive(Debug, Clone)]
pub struct WorkerNeeds {
    /// The type of the tasks.
    pub kind: String,
    pub requirements: Requirements,
    /// The monitor to ask about an outage, so that a waiting run gives the same reason as the monitor's pages.
    pub monitor: VerdictArgs,
}

/// Why the tasks don't start. Each variant holds a message for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WaitReason {
    /// No running worker could ever take these tasks.
    Unplaceable(String),
    /// A worker could take the tasks, but not at the moment.
    Waits(String),
}

impl WorkerNeeds {
    /// Returns the monitor's headline and next step, if the cluster accepts no tasks or runs none.
    pub async fn outage(&self, client: &Client) -> Option<String> {
        let answer = self.monitor.ask_for_verdict(&[], client.addresses(), None).await.ok()?;
        let service = &answer.verdict.service;
        let is_outage = service.is_out() || service.work_stalled;
        if !is_outage {
            return None;
        }

        let next_step = answer.next_step().map(|step| format!(". {step}")).unwrap_or_default();
        Some(print::visible(&format!("{}{next_step}", service.headline)))
    }

    /// Asks the cluster about its workers and maintenance, and returns why the tasks don't start. `attempts` are
    /// the earlier attempts of the first waiting task. Also returns the pause before asking again.
    pub async fn wait_reason(
        &self,
        client: &Client,
        attempts: &[Attempt],
    ) -> Result<(WaitReason, Duration), ClientError> {
        let workers: WorkerList = client.get("/api/workers").await?;
        let pause = LONGEST_PAUSE.min(PAUSE_PER_WORKER * workers.workers.len() as u32);
        if let Some(why) = misfit(&self.kind, &self.requirements, &workers.workers) {
            return Ok((WaitReason::Unplaceable(why), pause));
        }

        let maintenance: Maintenance = client.get("/api/maintenance").await?;
        let why = if maintenance.enabled {
            format!("maintenance is on{}", cli_base::authorship::describe_since_and_by(&maintenance))
        } else if let Some(why) = self.describe_next_attempt(attempts, &workers.workers) {
            why
        } else {
            self.describe_fitting_workers(&workers.workers)
        };
        Ok((WaitReason::Waits(why), pause))
    }

    fn fits(&self, worker: &WorkerRecord) -> bool {
        worker.types.contains(&self.kind) && satisfies(&self.requirements, &worker.labels, &worker.resources)
    }

    /// Says what a task waits for after an attempt that went wrong. Such a task may wait although a slot is free.
    fn describe_next_attempt(&self, attempts: &[Attempt], workers: &[WorkerRecord]) -> Option<String> {
        let last = attempts.last()?;
        let worker_id = &last.worker_id;
        let quote = |error| format!(" ({})", api::name::one_line(error, MAX_ERROR_CHARS));
        let error = last.error.as_deref().map(quote).unwrap_or_default();

        match last.outcome? {
            AttemptOutcome::Failed | AttemptOutcome::TimedOut => {
                Some(format!("a task has failed on {worker_id}{error}, and waits for its retry"))
            }
            AttemptOutcome::NotRun => {
                let lost = self.untried_lost_workers(attempts, workers);
                let mut why =
                    format!("{worker_id} could not run a task{error}, which now waits for another try");
                if !lost.is_empty() {
                    let template = "; NAMES could take it, but [is|are] lost";
                    why += &program::headline::fill(template, "NAMES", &lost, "");
                }
                Some(why)
            }
            _ => None,
        }
    }

    /// The ids of the lost workers that fit a task, and have not tried it.
    fn untried_lost_workers(&self, attempts: &[Attempt], workers: &[WorkerRecord]) -> Vec<String> {
        let lost = workers.iter().filter(|worker| worker.state == WorkerState::Lost && self.fits(worker));
        let ids = lost.map(|worker| worker.worker_id.clone());
        ids.filter(|id| attempts.iter().all(|attempt| attempt.worker_id != *id)).collect()
    }

    /// Describes what the workers that could take the tasks are doing instead.
    fn describe_fitting_workers(&self, workers: &[WorkerRecord]) -> String {
        let fitting: Vec<&WorkerRecord> = workers.iter().filter(|worker| self.fits(worker)).collect();

        if let Some(free) = fitting.iter().find(|worker| worker.state == WorkerState::Active) {
            let id = &free.worker_id;
            return format!(
                "{id} has a free slot, but has not been given one of these tasks; `holdfast tasks list` shows what else runs or waits"
            );
        }

        let busy_count = fitting.iter().filter(|worker| worker.state == WorkerState::Busy).count();
        let busy = print::counted(busy_count, "worker");
        format!("the workers that can run them are busy with other tasks ({busy})")
    }

    /// Waits until the cluster has a worker that could take the tasks. Fails if there is none after `patience`.
    pub async fn wait_for_fitting_worker(&self, client: &Client, patience: Duration) -> Result<(), CliError> {
        let started = Instant::now();
        // If the cluster does not answer, sending the tasks reports that.
        while let Ok((WaitReason::Unplaceable(why), _)) = self.wait_reason(client, &[]).await {
            if started.elapsed() >= patience {
                return Err(CliError::CouldNotTell(format!("nothing was submitted: {why}")));
            }
            tokio::time::sleep(PATIENCE / 10).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_that_was_tried_is_explained_by_its_last_attempt() {
        let worker = |id, state| {
            serde_json::json!({"worker_id": id, "state": state, "labels": {}, "resources": {}, "slots": 1,
                "running": 0, "types": ["command"], "registered_at": "2026-01-01T00:00:00Z"})
        };
        let workers: Vec<WorkerRecord> =
            serde_json::from_value(serde_json::json!([worker("a", "active"), worker("b", "lost")])).unwrap();
        let needs = WorkerNeeds {
            kind: "command".into(),
            requirements: Requirements::default(),
            monitor: VerdictArgs::at(None),
        };
        let after = |outcome| {
            let attempt = serde_json::json!({"attempt": 1, "worker_id": "a", "token": 1, "outcome": outcome,
                "assigned_at": "2026-01-01T00:00:00Z", "error": "pytset:\nnot found"});
            needs.describe_next_attempt(&[serde_json::from_value(attempt).unwrap()], &workers)
        };

        assert_eq!(
            after("not_run").unwrap(),
            "a could not run a task (pytset: not found), which now waits for another try; b could take it, but is lost"
        );
        assert!(after("failed").unwrap().ends_with("waits for its retry"));
        assert_eq!(after("handed_back"), None);
    }

    #[test]
    fn who_waits_for_a_turn_learns_of_the_workers_that_fit() {
        let mut workers: Vec<WorkerRecord> = serde_json::from_str(
            r#"[{"worker_id": "a", "state": "busy", "labels": {"os": "linux"}, "resources": {}, "slots": 1,
                 "running": 1, "types": ["command"], "registered_at": "2026-01-01T00:00:00Z"},
                {"worker_id": "b", "state": "active", "labels": {}, "resources": {}, "slots": 1,
                 "running": 0, "types": ["command"], "registered_at": "2026-01-01T00:00:00Z"}]"#,
        )
        .unwrap();
        let requirements = serde_json::from_str(r#"{"labels": {"os": "linux"}}"#).unwrap();
        let wanted = WorkerNeeds { kind: "command".into(), requirements, monitor: VerdictArgs::at(None) };
        assert!(
            wanted.describe_fitting_workers(&workers).ends_with("busy with other tasks (1 worker)"),
            "not b: it does not fit"
        );
        workers[0].state = WorkerState::Active;
        assert!(wanted.describe_fitting_workers(&workers).starts_with("a has a free slot"));
    }
}
