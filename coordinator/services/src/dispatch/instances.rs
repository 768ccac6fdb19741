//! Ties each worker id to one process.
//!
//! Two processes with the same worker id would get the same leases and run the same tasks. So every process sends
//! an id of its own (`instance`) in each call, and the log records which process registered under the worker id.
//! Another process that wants the worker id must wait until it is free.
//!
//! A worker id becomes free when its process stops or is declared lost. If another process asks for the id, the silent
//! process is declared lost after only two missed heartbeats, so that a restart after a crash takes seconds. Its leases
//! end in the log before the id is free, so a fencing token never passes to another process. If the silent process
//! comes back, its next call is refused, and it ends its work.
//!
//! Processes that send no instance can't be told apart, and count as one.

use super::{Dispatch, DispatchError};
use coordinator_core::command::{Command, WorkerSpec};
use coordinator_core::machine::{Machine, Worker};

/// Heartbeats that a process may miss before another one gets its id.
const MISSED_HEARTBEATS: u64 = 2;

/// The worker with this id, unless it has stopped or was lost.
fn active_worker<'a>(machine: &'a Machine, worker_id: &str) -> Option<&'a Worker> {
    machine.worker(worker_id).filter(|worker| !worker.standing().is_gone())
}

/// Whether the process `instance` has the worker's id.
pub(super) fn owns(machine: &Machine, worker_id: &str, instance: Option<&str>) -> bool {
    active_worker(machine, worker_id).is_some_and(|worker| worker.spec().instance.as_deref() == instance)
}

impl Dispatch {
    /// Fails unless the process `instance` has the worker's id.
    pub(super) async fn must_own(
        &self,
        worker_id: &str,
        instance: Option<&str>,
    ) -> Result<(), DispatchError> {
        if owns(&self.node().machine(), worker_id, instance) {
            return Ok(());
        }
        // This node may not have applied the registration yet, so catch up and check again.
        self.node().read_barrier().await?;
        if owns(&self.node().machine(), worker_id, instance) {
            return Ok(());
        }
        Err(self.refusal(worker_id, instance))
    }

    /// The error for a call from a process that does not have the worker's id.
    pub(super) fn refusal(&self, worker_id: &str, instance: Option<&str>) -> DispatchError {
        let worker_id = worker_id.to_owned();
        match self.describe_other_holder(&worker_id, instance) {
            Some(holder) => DispatchError::IdTaken { worker_id, holder },
            None => DispatchError::UnknownWorker { worker_id },
        }
    }

    /// Describes the process that has the worker's id, unless that is `instance`.
    fn describe_other_holder(&self, worker_id: &str, instance: Option<&str>) -> Option<String> {
        let holder = {
            let machine = self.node().machine();
            let spec = active_worker(&machine, worker_id)?.spec();
            if spec.instance.as_deref() == instance {
                return None;
            }
            let process = spec.instance.as_deref().unwrap_or("(it sends no `instance`)");
            format!("process {process} on host {}", spec.host.as_deref().unwrap_or("(not named)"))
        };
        Some(match self.contact_age_ms(worker_id) {
            Some(ms) => format!("{holder}, last heard {:.1} s ago", ms as f64 / 1000.0),
            None => holder,
        })
    }

    /// Fails if a process other than `instance` has the worker's id.
    pub async fn check_id_not_taken(
        &self,
        worker_id: &str,
        instance: Option<&str>,
    ) -> Result<(), DispatchError> {
        if self.describe_other_holder(worker_id, instance).is_none() {
            return Ok(());
        }
        // This node may not have applied the latest registration yet, so catch up and check again.
        self.node().read_barrier().await?;
        match self.describe_other_holder(worker_id, instance) {
            Some(holder) => Err(DispatchError::IdTaken { worker_id: worker_id.to_owned(), holder }),
            None => Ok(()),
        }
    }

    /// Makes the worker id available to a process that wants to register. If another process has the id and has
    /// been silent for too long, that process is declared lost. If it is still active, the call fails with
    /// `IdTaken`.
    pub async fn free_id(&self, worker: &WorkerSpec) -> Result<(), DispatchError> {
        let worker_id = worker.worker_id.as_str();
        let taken = match self.check_id_not_taken(worker_id, worker.instance.as_deref()).await {
            Err(taken @ DispatchError::IdTaken { .. }) => taken,
            free_or_not_known => return free_or_not_known,
        };

        // Read which process has the id before checking its silence. If a new process takes the id meanwhile,
        // `WorkerLost` then names the silent process and not the new one.
        let instance =
            active_worker(&self.node().machine(), worker_id).and_then(|w| w.spec().instance.clone());
        let limit_ms = MISSED_HEARTBEATS * self.node().machine().limits().heartbeat_interval_ms;
        if self.with_tracker(|tracker, now_ms| tracker.silent_ms(worker_id, now_ms))? <= limit_ms {
            return Err(taken);
        }

        program::passing!(warn, why = %taken, "the worker stopped responding; another process replaces it");
        self.node().propose(Command::WorkerLost { worker_id: worker_id.to_owned(), instance }).await?;
        Ok(())
    }

    /// Records a registration, and ends the calls of the process that had the id before.
    pub fn registered(&self, worker_id: &str) {
        // A node that does not lead has no tracker, and nothing to record.
        let _ = self.with_tracker(|tracker, now_ms| tracker.note_contact(worker_id, &[], now_ms));
        self.worker_changed(worker_id);
    }
}
