//! Finds out why a run's pending tasks don't start, so that the command can tell the user.

use crate::verdict::VerdictArgs;
use crate::{CliError, print};
use api::cluster::Maintenance;
use api::task::Requirements;
use api::worker::{WorkerList, WorkerRecord, WorkerState, misfit, satisfies};
use client::{Client, ClientError};
use std::time::{Duration, Instant};

/// If no task starts for this long, the command reports why. A worker that restarts is back sooner.
pub const PATIENCE: Duration = Duration::from_secs(5);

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

    /// Asks the cluster about its workers and maintenance, and returns why the tasks don't start.
    pub async fn wait_reason(&self, client: &Client) -> Result<WaitReason, ClientError> {
        let workers: WorkerList = client.get("/api/workers").await?;
        if let Some(why) = misfit(&self.kind, &self.requirements, &workers.workers) {
            return Ok(WaitReason::Unplaceable(why));
        }

        let maintenance: Maintenance = client.get("/api/maintenance").await?;
        let why = if maintenance.enabled {
            format!("maintenance is on{}", crate::maintenance::describe_since_and_by(&maintenance))
        } else {
            self.describe_fitting_workers(&workers.workers)
        };
        Ok(WaitReason::Waits(why))
    }

    /// Describes what the workers that could take the tasks are doing instead.
    fn describe_fitting_workers(&self, workers: &[WorkerRecord]) -> String {
        let fits = |worker: &&WorkerRecord| {
            worker.types.contains(&self.kind)
                && satisfies(&self.requirements, &worker.labels, &worker.resources)
        };
        let fitting: Vec<&WorkerRecord> = workers.iter().filter(fits).collect();

        if let Some(free) = fitting.iter().find(|worker| worker.state == WorkerState::Active) {
            let id = &free.worker_id;
            return format!(
                "{id} has a free slot, but other tasks use its resources, or a retry is not due yet"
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
        while let Ok(WaitReason::Unplaceable(why)) = self.wait_reason(client).await {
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
