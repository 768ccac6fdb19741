//! Why tasks that wait are not started.

use crate::verdict::VerdictArgs;
use crate::{CliError, print};
use api::cluster::Maintenance;
use api::task::Requirements;
use api::worker::{WorkerList, WorkerRecord, WorkerState, misfit, satisfies};
use client::{Client, ClientError};
use std::time::{Duration, Instant};

/// How long nothing may start before the user is told why. Restarting workers take less.
pub const PATIENCE: Duration = Duration::from_secs(5);

/// What the tasks of a run ask of a worker.
#[derive(Debug, Clone)]
pub struct WorkerNeeds {
    pub kind: String,
    pub requirements: Requirements,
    /// Asked first, so that a waiting run is told what the pages say.
    pub monitor: VerdictArgs,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WaitReason {
    /// No worker that runs could ever take these tasks.
    Unplaceable(String),
    Waits(String),
}

impl WorkerNeeds {
    /// The monitor's headline and next step, while the cluster accepts no tasks or runs none.
    pub async fn outage(&self, client: &Client) -> Option<String> {
        let found = self.monitor.ask(&[], client.addresses(), None).await.ok()?;
        let service = &found.verdict.service;
        let next_step = found.next_step().map(|step| format!(". {step}")).unwrap_or_default();
        (service.is_out() || service.work_stalled)
            .then(|| print::visible(&format!("{}{next_step}", service.headline)))
    }

    pub async fn why(&self, client: &Client) -> Result<WaitReason, ClientError> {
        let workers: WorkerList = client.get("/api/workers").await?;
        if let Some(why) = misfit(&self.kind, &self.requirements, &workers.workers) {
            return Ok(WaitReason::Unplaceable(why));
        }
        let maintenance: Maintenance = client.get("/api/maintenance").await?;
        Ok(WaitReason::Waits(match maintenance.enabled {
            true => format!("maintenance is on{}", crate::maintenance::since(&maintenance)),
            false => self.turn(&workers.workers),
        }))
    }

    /// What those who could take the tasks are doing.
    fn turn(&self, workers: &[WorkerRecord]) -> String {
        let fits = |worker: &&WorkerRecord| {
            worker.types.contains(&self.kind)
                && satisfies(&self.requirements, &worker.labels, &worker.resources)
        };
        let of = |state| workers.iter().filter(fits).filter(move |worker| worker.state == state);
        if let Some(free) = of(WorkerState::Active).next() {
            let id = &free.worker_id;
            return format!(
                "{id} has a free slot, but other tasks use its resources, or a retry is not due yet"
            );
        }
        let busy = print::counted(of(WorkerState::Busy).count(), "worker");
        format!("the workers that can run them are busy with other tasks ({busy})")
    }

    /// Fails if no worker could take the tasks, and none arrives within `patience`.
    pub async fn is_offered(&self, client: &Client, patience: Duration) -> Result<(), CliError> {
        let started = Instant::now();
        // If the cluster does not answer, sending the tasks reports that.
        while let Ok(WaitReason::Unplaceable(why)) = self.why(client).await {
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
            wanted.turn(&workers).ends_with("busy with other tasks (1 worker)"),
            "not b: it does not fit"
        );
        workers[0].state = WorkerState::Active;
        assert!(wanted.turn(&workers).starts_with("a has a free slot"));
    }
}
